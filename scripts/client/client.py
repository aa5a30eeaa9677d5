"""The client: sends, reads and follows messages."""

import json
import math
import os
import re
import time
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from typing import Any
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

from .connection import Connection, UnavailableError

MSG, TIME, KEY = "_msg", "_time", "_key"  # members of records, beside those of any name that a program gives
URL = "http://localhost:5000"
RETRY_S = 30.0  # for which a request is sent again: longer than the restart of a facade
BATCH_MESSAGES, BATCH_BYTES = 1_000, 1_048_576  # of one request: what a facade stores within a second
PAGE_MESSAGES = 1_000  # the most that a facade has in one page
REPEATED_MS = 60_000  # age of messages that `follow` knows again: after a break a facade repeats the last 20 s
KNOWN_IDS = 10_000  # ids between two removals of older ones
LOWEST = "00000000-0000-0000-0000-000000000000"  # no message has a lower id
FOLLOW_PAUSE_S = 0.2  # before a connection that broke is made again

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
        position: the position after it, if it came from `follow(since=…)`; else "".
    """

    id: str
    time: datetime
    text: str
    fields: Mapping[str, Value] = field(default_factory=dict)
    node: str = ""
    position: str = ""

    @classmethod
    def of(cls, found: Mapping[str, Any]) -> "Message":
        """The message in the JSON of a facade."""
        made = datetime.fromisoformat(found["time"])
        return cls(
            found["id"], made, found["msg"], found.get("fields", {}), found.get("node", ""), found.get("position", "")
        )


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

    Raises:
        ValueError: a URL is not valid.
    """

    def __init__(
        self,
        urls: str | Sequence[str] = "",
        token: str | None = None,
        *,
        ca_file: str | None = None,
        retry_s: float = RETRY_S,
    ) -> None:
        urls = urls or os.environ.get("FACADE_URL") or URL
        listed = urls.replace(",", " ").split() if isinstance(urls, str) else urls
        token = (os.environ.get("FACADE_TOKEN", "") if token is None else token).strip()
        if not token.isascii() or not token.isprintable():  # the error of a library would show it
            raise ValueError("the token has characters that no token has")
        self._connection = Connection(listed, token, ca_file=ca_file, retry_s=retry_s)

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
        self, lines: Iterable[bytes], *, are_records: bool = False, may_repeat: bool = True
    ) -> Iterator[dict[str, Any]]:
        """Store messages that are lines of JSON already, and yield the result of each as `POST /v1/messages` has it.

        Args:
            lines: the messages.
            are_records: nobody can mend them, so what is too long is cut, and other members become fields. Each has its
                text under MSG, and perhaps a time under TIME and an idempotency key under KEY.
            may_repeat: a request may be sent again after a failure, because each message has a key.

        Raises: see `send_many`.
        """
        query = f"?msg_field={MSG}&time_field={TIME}&key_field={KEY}&results=all" if are_records else ""
        for body in _batches(lines):
            headers = {"Content-Type": "application/x-ndjson"}
            try:
                answer, _ = self._connection.answer(
                    "POST", f"/v1/messages{query}", body, headers, may_repeat=may_repeat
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
        **fields: Value,
    ) -> Iterator[Message]:
        """Yield the messages of the log, the oldest first.

        Args:
            contains: a part of their text, in any case.
            since: when the first of them was made: a datetime, or a text that a facade takes, such as `1h` for an hour
                ago, or `2026-11-24T08:00:00Z`.
            until: the end, which is not included.
            newest_first: the newest one first.
            limit: the most messages.
            fields: values that fields must have: `client.read(level="error")`.

        Raises:
            RefusedError: the facade refuses the request.
            UnavailableError: no facade answers it.
        """
        query = _search(contains, fields) | ({"order": "desc"} if newest_first else {})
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
        self, *, since: str | None = None, after: str = "", contains: str = "", **fields: Value
    ) -> Iterator[Message]:
        """Yield new messages as they arrive, without an end; a connection that breaks is made again.

        Args:
            since: the `position` of a message, "" for the beginning, or "now". Then no message is missed, though one
                may come twice, and each has its position.
            after: instead, the id of a message: begin with those after it; "": with those that come from now on.
            contains: a part of their text, in any case.
            fields: values that fields must have.

        Raises:
            RefusedError: the facade refuses the request.
            UnavailableError: no facade answers it.
            ValueError: both `since` and `after` are given.
        """
        if since is not None and after:
            raise ValueError("give either since, a position, or after, the id of a message")
        if since == "now":  # the moment of this call, not that of the first iteration
            since = self.page_since(since, {})["next"]
        search = _search(contains, fields)
        return map(Message.of, self.events(after, search) if since is None else self._events_since(since, search))

    def page_since(self, position: str, query: Mapping[str, str]) -> dict[str, Any]:
        """The answer of `GET /v1/messages` for a position and further parameters: `messages`, `next` and `more`."""
        return self._connection.answer("GET", f"/v1/messages?{urlencode({**query, 'since': position})}")[0]

    def _events_since(self, position: str, search: Mapping[str, str]) -> Iterator[dict[str, Any]]:
        while True:
            path, announced = f"/v1/messages?{urlencode({**search, 'since': position})}", position
            for line in self._connection.lines(path, {"Accept": "text/event-stream"}):
                if line.startswith("id: "):
                    announced = line[4:]  # it counts with the next line: the connection may break before the message
                    continue
                position = announced
                if line.startswith("data: "):
                    yield json.loads(line[6:]) | {"position": position}
            time.sleep(FOLLOW_PAUSE_S)

    def events(self, after: str = "", search: Mapping[str, str] | None = None) -> Iterator[dict[str, Any]]:
        """Yield new messages as `follow` does, each as its JSON has it; `search` has parameters of a query."""
        newest = [] if after else list(self.find({"order": "desc"}, 1))
        begin = after or (newest[0]["id"] if newest else LOWEST)  # nothing is missed if the first connection breaks
        path = f"/v1/messages?{urlencode({**(search or {}), 'after': begin})}"
        seen: set[str] = set()
        last = ""
        while True:
            headers = {"Accept": "text/event-stream"} | ({"Last-Event-ID": last} if last else {})
            for line in self._connection.lines(path, headers):
                if line.startswith("id: "):
                    last = max(last, line[4:])
                if not line.startswith("data: ") or (found := json.loads(line[6:]))["id"] in seen:
                    continue
                seen.add(found["id"])
                if len(seen) % KNOWN_IDS == 0:
                    seen = {one for one in seen if _ms_of(last) - _ms_of(one) < REPEATED_MS}
                # After a break a facade also repeats what was there before the begin.
                if "Last-Event-ID" not in headers or not 0 <= _ms_of(begin) - _ms_of(found["id"]) < REPEATED_MS:
                    yield found
            time.sleep(FOLLOW_PAUSE_S)

    def cluster(self) -> dict[str, Any]:
        """The state of the cluster, as `GET /v1/cluster` has it."""
        return self._connection.answer("GET", "/v1/cluster")[0]


def _ms_of(message_id: str) -> int:
    """The time in an id, in milliseconds since 1970; 0 for ""."""
    return int(message_id[:8] + message_id[9:13] or "0", 16)


def _line(text: str, fields: Mapping[str, Value] | None = None, key: str = "") -> bytes:
    """A message as JSON, with a key by which a retry is noticed."""
    values = {name: _field(value) for name, value in (fields or {}).items() if value is not None}
    return encoded({"msg": text, "key": key or uuid.uuid4().hex, "fields": values})


def _field(value: object) -> Value:
    """A value as a field can have it: text, a number or a boolean; others become text."""
    if isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value)):
        return value
    return (
        json.dumps(value, default=_text, ensure_ascii=False) if isinstance(value, list | dict | tuple) else _text(value)
    )


def _text(value: object) -> str:
    return value.decode("utf-8", "replace") if isinstance(value, bytes) else str(value)


def encoded(value: object) -> bytes:
    """A line of JSON; what is no JSON value becomes text."""
    return json.dumps(value, default=_text).encode() + b"\n"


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


def _search(contains: str, fields: Mapping[str, Value]) -> dict[str, str]:
    values = {name: value if isinstance(value, str) else json.dumps(value) for name, value in fields.items()}
    return ({"contains": contains} if contains else {}) | {f"field.{name}": value for name, value in values.items()}


def _time(value: str | date | timedelta) -> str:
    """A time as a facade takes it; without a zone, it is that of this machine. A timedelta is so long ago."""
    if isinstance(value, timedelta):
        value = datetime.now().astimezone() - value
    if isinstance(value, date):
        value = value if isinstance(value, datetime) else datetime(value.year, value.month, value.day)
        return value.astimezone().isoformat()
    return value
