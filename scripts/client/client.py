"""The client: sends, reads and follows messages."""

import contextlib
import itertools
import json
import math
import os
import re
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from typing import Any
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from .connection import EVENTS, FIRST_PAUSE_S, LINES, Connection
from .errors import BrokenStreamError, TruncatedWarning, UnavailableError
from .keys import new_key
from .records import KEY, MSG, TIME, text_of
from .urls import split_urls

URL = "http://localhost:5000"
RETRY_S = 30.0  # for which a request is sent again: longer than the restart of a facade
BATCH_MESSAGES, BATCH_BYTES = 1_000, 1_048_576  # of one request: what a facade stores within a second
PAGE_MESSAGES = 1_000  # the most that a facade has in one page
NOW = "now"  # the position at the end of the log
TRUNCATED = "retention removed messages before they were read; reading continues with those that are left"

Value = str | int | float | bool


@dataclass(frozen=True, slots=True)
class Message:
    """A message that was read.

    Attributes:
        id: its id, by which messages are sorted.
        time: when it was made, in UTC.
        text: its text.
        fields: its fields by name.
        node: host:port of the node that accepted it; "" if unknown.
        position: the position after it, if it was read by position or followed; else "".
        truncated: retention removed unread messages before this one.
    """

    id: str
    time: datetime
    text: str
    fields: Mapping[str, Value] = field(default_factory=dict)
    node: str = ""
    position: str = ""
    truncated: bool = False

    @classmethod
    def of(cls, found: Mapping[str, Any]) -> "Message":
        """The message in the JSON of a facade."""
        made = datetime.fromisoformat(found["time"])
        optional = {name: found[name] for name in ("fields", "node", "position", "truncated") if name in found}
        return cls(found["id"], made, found["msg"], **optional)


@dataclass(frozen=True, slots=True)
class Sent:
    """What became of one message of `send_many`: it is stored if it has no `error`.

    Attributes:
        id: its id; "" if it was refused.
        error: why it is not stored, or may not be; "" if it is.
    """

    id: str
    error: str = ""


class Client:
    """Sends, reads and follows messages. Several threads may use one client, also in a process that was forked.

    A request that fails is sent again, to the next facade if there are several, and never stores a message twice.

    Args:
        urls: of a facade, such as `http://localhost:5000`, or of each of several; by default those in the variable
            FACADE_URL, with blanks or commas between them, or else `http://localhost:5000`.
        token: a bearer token; by default that in FACADE_TOKEN.
        ca_file: certificates that an https server is checked against; by default those of this machine.
        retry_s: seconds for which a request is sent again before it fails.
        url: another name of `urls`. A user and password in a URL are sent as Basic authentication, unless there is a
            token.
        proxy_loopback: HTTP_PROXY and its relatives also apply to a URL on loopback, if the proxy is on loopback, too.
            They never apply to the default URL.
        on_truncated: called when retention has overtaken a reader; by default a TruncatedWarning is issued.
        pause_s: seconds before the first retry; later pauses are longer.
        sleep, clock: replace `time.sleep` and `time.monotonic`.

    Raises:
        ValueError: a URL is not valid.
    """

    def __init__(
        self,
        urls: str | Sequence[str] = "",
        token: str | None = None,
        *,
        ca_file: str | os.PathLike[str] | None = None,
        retry_s: float = RETRY_S,
        url: str | Sequence[str] = "",
        proxy_loopback: bool = True,
        on_truncated: Callable[[], object] | None = None,
        pause_s: float = FIRST_PAUSE_S,
        sleep: Callable[[float], object] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        urls = urls or url or os.environ.get("FACADE_URL", "")
        listed = split_urls(urls or URL) if isinstance(urls, str) else list(urls)
        token = (os.environ.get("FACADE_TOKEN", "") if token is None else token).strip()
        if not token.isascii() or not token.isprintable():  # the error of a library would show it
            raise ValueError("the token has characters that no token has")
        self._connection = Connection(
            listed,
            token,
            ca_file=ca_file,
            retry_s=retry_s,
            proxy_loopback=proxy_loopback and bool(urls),
            pause_s=pause_s,
            sleep=sleep,
            clock=clock,
        )
        self._on_truncated = on_truncated or _warn_truncated

    def __repr__(self) -> str:
        return f"Client({self._connection!r})"

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. The client may be used again."""
        self._connection.close()

    def send(self, text: str, /, *, key: str = "", fields: Mapping[str, Value] | None = None, **more: Value) -> str:
        """Store a message, and return its id.

        Args:
            text: its text.
            key: its idempotency key: later messages with the same key are not stored, and get the same id. By default
                each message has a new one.
            fields: its fields by name.
            more: further fields, each as an argument: `client.send("disk full", level="error")`.

        Raises:
            RefusedError: the message is not valid, and not stored.
            UnavailableError: no facade confirmed it; `may_be_stored` says whether it may be stored all the same.
        """
        body = _line(text, {**(fields or {}), **more}, key)
        stored, _ = self._connection.answer("POST", "/v1/messages", body, {"Content-Type": "application/json"})
        return str(stored["id"])

    def send_many(self, messages: Iterable[str | tuple[str, Mapping[str, Value]]]) -> list[Sent]:
        """Store any number of messages in batches, each a text, or a text and its fields; say what became of each.

        Raises:
            RefusedError: a batch is refused as a whole, such as for a wrong token.
            UnavailableError: no facade confirmed a batch. Those before it are stored, and those after it are not sent.
        """
        lines = (_line(one) if isinstance(one, str) else _line(*one) for one in messages)
        return [Sent(one.get("id", ""), one.get("message", "")) for one in self.store(lines)]

    def store(
        self,
        lines: Iterable[bytes],
        *,
        are_records: bool = False,
        may_repeat: bool = True,
        retry_s: float | None = None,
    ) -> Iterator[dict[str, Any]]:
        """Store messages that are lines of JSON already, and yield the result of each as `POST /v1/messages` has it.

        Args:
            lines: the messages.
            are_records: they are log records: long values are truncated, and other members become fields. Each has its
                text under MSG, and perhaps a time under TIME and an idempotency key under KEY.
            may_repeat: a request may be sent again after a failure, because each message has a key.
            retry_s: overrides that of the client.

        Raises: see `send_many`.
        """
        query = f"?msg_field={MSG}&time_field={TIME}&key_field={KEY}&results=all" if are_records else ""
        for body in _batches(lines):
            headers = {"Content-Type": LINES}
            try:
                answer, _ = self._connection.answer(
                    "POST", f"/v1/messages{query}", body, headers, may_repeat=may_repeat, retry_s=retry_s
                )
            except UnavailableError as error:
                yield from error.results  # it tells which messages are stored
                raise
            yield from answer["results"]

    def get(self, message_id: str) -> Message:
        """The message with an id; raises RefusedError with status 404 if there is none."""
        return Message.of(self.message(message_id))

    def message(self, message_id: str) -> dict[str, Any]:
        """The message with an id, as its JSON has it."""
        return self._connection.answer("GET", f"/v1/messages/{quote(message_id, safe='')}")[0]

    def erase(self, message_id: str) -> None:
        """Erase a message for good; raises RefusedError with status 404 if there never was one."""
        self._connection.answer("DELETE", f"/v1/messages/{quote(message_id, safe='')}")

    def read(
        self,
        *,
        contains: str = "",
        since: str | date | timedelta = "",
        until: str | date | timedelta = "",
        newest_first: bool = False,
        limit: int | None = None,
        position: str | None = None,
        fields: Mapping[str, Value] | None = None,
        **more: Value,
    ) -> Iterator[Message]:
        """Yield the messages of the log, the oldest first.

        Args:
            contains: a part of their text, in any case.
            since: when the first of them was made: a datetime, or a text that a facade takes, such as `1h` for an hour
                ago, or `2026-11-24T08:00:00Z`.
            until: the end, which is not included.
            newest_first: the newest one first.
            limit: the most messages.
            position: instead of times, read what arrived after this position, in the order of arrival; see `follow`.
            fields: values that fields must have.
            more: further fields, each as an argument: `client.read(level="error")`.

        Raises:
            RefusedError: the facade refuses the request.
            UnavailableError: no facade answers it.
            ValueError: `position` is quoted or bytes, or is combined with a time or an order.
        """
        if position is not None and not _is_position(position):  # earlier releases took it for a field
            more["position"], position = _position_field(position), None
        query = _search(contains, fields, more)
        if position is not None:
            if since or until or newest_first:
                raise ValueError("a position chooses the start and the order: leave out since, until and newest_first")
            return map(Message.of, itertools.islice(self._lines_since(position, query), limit))
        query |= {"order": "desc"} if newest_first else {}
        query |= {name: _time(value) for name, value in (("from", since), ("to", until)) if value}
        return map(Message.of, self.find(query, limit))

    def find(self, query: Mapping[str, str], limit: int | None = None) -> Iterator[dict[str, Any]]:
        """Yield the messages of a query, by the parameters of `GET /v1/messages`, each as its JSON has it."""
        left, wanted = math.inf if limit is None else limit, dict(query)
        while left > 0:
            wanted["limit"] = str(min(left, PAGE_MESSAGES))
            page, headers = self._connection.answer("GET", f"/v1/messages?{urlencode(wanted)}")
            yield from page["messages"]
            left -= len(page["messages"])
            if page["next"] is None:
                return
            # The link has the cursor, and times such as `1h` as they were at the begin.
            found = re.search("<([^>]*)>", headers.get("Link", ""))
            wanted = dict(parse_qsl(urlsplit(found[1]).query, keep_blank_values=True)) if found else wanted
            wanted["after"] = page["next"]

    def follow(
        self,
        *,
        position: str | None = None,
        after: str = "",
        contains: str = "",
        fields: Mapping[str, Value] | None = None,
        since: str | None = None,
        **more: Value,
    ) -> Iterator[Message]:
        """Yield every message that arrives after this call, whatever its time, and reconnect after a failure.

        No message is missed; after a failover one may be repeated.

        Args:
            position: start after the message that had this `position`; "" is the beginning of the log.
            after: instead, first yield the stored messages with higher ids than this one. These have no position.
            contains: a part of their text, in any case.
            fields: values that fields must have.
            since: the earlier name of `position`.
            more: further fields, each as an argument.

        Raises:
            RefusedError: the facade refuses the request.
            UnavailableError: no facade answers it.
            ValueError: more than one start is given, or `position` is bytes.
        """
        if not isinstance(position, str | None):  # earlier releases took it for a field
            more["position"], position = _position_field(position), None
        if (position is not None) + (since is not None) + bool(after) > 1:
            raise ValueError("give either position (or since, its earlier name), or after, the id of a message")
        start = next(given for given in (position, since, NOW) if given is not None)
        return map(Message.of, self._follow(start, after, _search(contains, fields, more)))

    def events(
        self, after: str = "", search: Mapping[str, str] | None = None, *, position: str = NOW
    ) -> Iterator[dict[str, Any]]:
        """As `follow`, but yield the JSON objects that a page would have; `search` has query parameters."""
        return (
            {name: value for name, value in message.items() if name not in ("position", "truncated")}
            for message in self._follow(position, after, search or {})
        )

    def position(self) -> str:
        """The position at the current end of the log."""
        return str(self._page(NOW, {})["next"])

    def page_since(self, position: str, query: Mapping[str, str]) -> dict[str, Any]:
        """The response of `GET /v1/messages` for a position and further parameters: `messages`, `next` and `more`."""
        page = self._page(position, query)
        if page.get("truncated"):
            self._on_truncated()
        return page

    def _page(self, position: str, query: Mapping[str, str]) -> dict[str, Any]:
        return self._connection.answer("GET", _path(position, query))[0]

    def _follow(self, position: str, after: str, search: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        """Not a generator, because "now" is the moment of the call, not that of the first iteration."""
        position = self.position() if str(position).strip() == NOW else position
        history = self._history(after, position, search) if after else ()
        return (message for part in (history, self._events_since(position, search)) for message in part)

    def _history(self, after: str, position: str, search: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        """Yield the messages after an id, except those that arrived after `position`: the stream will bring them."""
        newest = max((message["id"] for message in self.find({"order": "desc"}, 1)), default="")
        stored = itertools.takewhile(lambda message: message["id"] <= newest, self.find({**search, "after": after}))
        arrived: set[str] = set()
        while messages := list(itertools.islice(stored, PAGE_MESSAGES)):
            has_more = True
            while has_more:
                page = self._page(position, {**search, "limit": str(PAGE_MESSAGES)})
                arrived.update(new["id"] for new in page["messages"] if messages[0]["id"] <= new["id"] <= newest)
                position, has_more = page["next"], page["more"]
            yield from (message for message in messages if message["id"] not in arrived)

    def _events_since(self, position: str, search: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        while True:
            event: dict[str, str] = {}
            with contextlib.suppress(BrokenStreamError):
                for line in self._connection.lines(_path(position, search), {"Accept": EVENTS}):
                    if line:  # an event counts only when it is complete
                        name, _, event[name] = line.partition(": ")
                        continue
                    position = event.get("id", position)
                    if event.get("event") == "truncated":
                        self._on_truncated()
                    elif "data" in event:
                        yield json.loads(event["data"]) | {"position": position}
                    event = {}
            self._connection.pause()

    def _lines_since(self, position: str, search: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        is_told = False

        def check(is_truncated: object) -> None:
            nonlocal is_told
            if is_truncated and not is_told:
                is_told = True
                self._on_truncated()

        path = _path(position, search)
        lines = self._connection.lines(path, {"Accept": LINES}, lambda headers: check(headers.get("X-Truncated")))
        for message in map(json.loads, filter(None, lines)):
            check(message.get("truncated"))
            yield message

    def cluster(self) -> dict[str, Any]:
        """The state of the cluster, as `GET /v1/cluster` has it."""
        return self._connection.answer("GET", "/v1/cluster")[0]


def _is_position(value: object) -> bool:
    return isinstance(value, str) and bool(re.match(r"(now)?$|p\d+\.", value.strip()))


def _position_field(value: Value) -> Value:
    """A `position` argument as a field. A position in quotes or bytes is refused: it would silently match nothing."""
    if re.search(r"""\bp\d+\.|^b?["'](now)?["']$""", str(value)):
        raise ValueError(
            f"expected a position as text without quotes, such as message.position, not {value!r}; "
            'to search for a field, use fields={"position": ...}'
        )
    return value


def _path(position: str, query: Mapping[str, str]) -> str:
    return f"/v1/messages?{urlencode({**query, 'since': position})}"  # earlier facades do not know `position`


def _warn_truncated() -> None:
    # Without a registry: `warnings.warn` would show only the first gap in the life of a program.
    warnings.warn_explicit(TRUNCATED, TruncatedWarning, "threefold", 0)


def _line(text: str, fields: Mapping[str, Value] | None = None, key: str = "") -> bytes:
    """A message as JSON, with a key by which a retry is noticed."""
    values = {name: _field(value) for name, value in (fields or {}).items() if value is not None}
    return encoded({"msg": text, "key": key or new_key(), "fields": values})


def _field(value: object) -> Value:
    """A value as a field can have it: text, a number or a boolean; others become text."""
    if isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value)):
        return value
    return (
        json.dumps(value, default=text_of, ensure_ascii=False)
        if isinstance(value, list | dict | tuple)
        else text_of(value)
    )


def encoded(value: object) -> bytes:
    """A line of JSON; what is no JSON value becomes text."""
    return json.dumps(value, default=text_of).encode() + b"\n"


def _batches(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Lines joined to bodies of at most BATCH_MESSAGES and about BATCH_BYTES."""
    batch, size = list[bytes](), 0
    for line in lines:
        batch.append(line)
        size += len(line)
        if len(batch) == BATCH_MESSAGES or size >= BATCH_BYTES:
            yield b"".join(batch)
            batch, size = [], 0
    if batch:
        yield b"".join(batch)


def _search(contains: str, fields: Mapping[str, Value] | Value | None, more: Mapping[str, Value]) -> dict[str, str]:
    """Query parameters that find what `send` stores for the same fields."""
    given = {**(fields if isinstance(fields, Mapping) else {"fields": fields}), **more}
    stored = {name: _field(value) for name, value in given.items() if value is not None}
    values = {
        name: str.__str__(value) if isinstance(value, str) else json.dumps(value) for name, value in stored.items()
    }
    return ({"contains": contains} if contains else {}) | {f"field.{name}": value for name, value in values.items()}


def _time(value: str | date | timedelta) -> str:
    """A time as a facade takes it; without a zone, it is that of this machine. A timedelta is so long ago."""
    if isinstance(value, timedelta):
        value = datetime.now().astimezone() - value
    if isinstance(value, date):
        value = value if isinstance(value, datetime) else datetime(value.year, value.month, value.day)
        return value.astimezone().isoformat()
    return value
