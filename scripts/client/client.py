"""Defines `Client`, the Python interface to a Threefold cluster.

It sends, reads, follows, counts and erases messages, and manages alert rules, saved searches and tokens. `Connection`
does the HTTP requests, with their retries and failover.
"""

import contextlib
import copy
import itertools
import json
import os
import ssl
import time
import warnings
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from . import alerts, dsn_keys, erasures, marks, source_maps, tokens
from .alerts import Duration
from .changes import CHANGES_TIMEOUT_S, Changes
from .comparisons import COMPARISON_TIMEOUT_S, FINDINGS, Comparison
from .connection import BACKOFF, EVENTS, LINES, Connection, split_urls
from .error_lists import Errors
from .errors import BrokenStreamError, HintWarning, NoServerError, RefusedError, TruncatedWarning, UnavailableError
from .idempotency_keys import new_key, new_keys
from .log_record_json import KEY, MSG, TIME
from .marks import MadeMarks
from .messages import Lookahead, Message, Sent, Value, batches, message_line
from .search import (
    PAGE_MESSAGES,
    OnProgress,
    Parameters,
    Results,
    Search,
    Time,
    path_of,
    search_parameters,
    stored_context,
    time_parameters,
)
from .sources import SOURCES, SOURCES_TIMEOUT_S, Sources
from .summaries import (
    GROUPS,
    PATTERNS,
    PATTERNS_TIMEOUT_S,
    VALUES,
    WHOLE_RANGE,
    Counts,
    Fields,
    Patterns,
    count_parameters,
    read_counts,
    without_bookkeeping,
)
from .tables import TABLE_TIMEOUT_S, Table

URL = "http://localhost:5000"
RETRY_S = 30.0  # for which a request is sent again: longer than the restart of a server
NOW = "now"  # the position at the end of the log
TRUNCATED = "retention removed messages before they were read; reading continues with those that are left"


class Client:
    """Sends, reads and follows messages. Several threads may use one client, also in a process that was forked.

    A request that fails is sent again, to the next server if there are several, and never stores a message twice.

    Args:
        urls: of a server, such as `http://localhost:5000`, or of each of several; by default those in the variable
            FACADE_URL, with blanks or commas between them, or else `http://localhost:5000`.
        token: a bearer token; by default that in FACADE_TOKEN.
        topic: see `in_topic`. By default the client writes into the first topic of its token, or else `default`, and
            reads all topics that it may.
        ca_file: certificates that an https server is checked against; by default those in FACADE_CA_FILE, or else
            those of this machine. An `ssl.SSLContext` is used as it is.
        retry_s: seconds for which a request is sent again before it fails.
        url: another name of `urls`. A user and password in a URL are sent as Basic authentication, unless there is a
            token.
        proxy_loopback: HTTP_PROXY and its relatives also apply to a URL on loopback, if the proxy is on loopback, too.
            They never apply to the default URL.
        parse_float: as in `json.loads`; with `decimal.Decimal`, a number such as 19.90 keeps its digits.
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
        topic: str | Sequence[str] = "",
        ca_file: str | os.PathLike[str] | ssl.SSLContext | None = None,
        retry_s: float = RETRY_S,
        url: str | Sequence[str] = "",
        proxy_loopback: bool = True,
        on_truncated: Callable[[], object] | None = None,
        parse_float: Callable[[str], object] | None = None,
        pause_s: float = BACKOFF.first_s,
        sleep: Callable[[float], object] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        urls = urls or url or os.environ.get("FACADE_URL", "")
        is_default_url = not urls
        listed = split_urls(urls or URL) if isinstance(urls, str) else list(urls)
        if token is None:  # An empty token means none, even if the variable is set.
            token = os.environ.get("FACADE_TOKEN", "")
        token = token.strip()
        if not token.isascii() or not token.isprintable():  # The error of the HTTP library would reveal the token.
            raise ValueError("the token must consist of printable ASCII characters")
        self._connection = Connection(
            listed,
            token,
            ca_file=ca_file,
            retry_s=retry_s,
            proxy_loopback=proxy_loopback and not is_default_url,
            parse_float=parse_float,
            pause_s=pause_s,
            sleep=sleep,
            clock=clock,
        )
        self._on_truncated = on_truncated or _warn_truncated
        self._topics = _topic_parameter(topic) if topic else {}

    def on_incomplete(self, callback: Callable[[str], object]) -> None:
        """Pass the reason to `callback` whenever an answer may be incomplete, instead of issuing IncompleteWarning."""
        self._connection.on_incomplete = callback

    def __repr__(self) -> str:
        topic = f", topic={self._topics['topic']!r}" if self._topics else ""
        return f"Client({self._connection!r}{topic})"

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. The client may be used again."""
        self._connection.close()

    def in_topic(self, topic: str | Sequence[str]) -> "Client":
        """A client that writes into a topic and reads only that one, over the same connections.

        A client that only reads may have several topics. Raises ValueError if a name is empty.
        """
        client = copy.copy(self)
        client._topics = _topic_parameter(topic)
        return client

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
            UnavailableError: no server confirmed it; `may_be_stored` says whether it may be stored all the same.
        """
        body = message_line(key or new_key(), text, {**(fields or {}), **more})
        stored, _ = self._connection.answer("POST", self._path("messages"), body, {"Content-Type": "application/json"})
        return str(stored["id"])

    def send_many(self, messages: Iterable[str | tuple[str, Mapping[str, Value]]]) -> list[Sent]:
        """Store any number of messages in batches, each a text, or a text and its fields; say what became of each.

        Raises:
            RefusedError: a batch is refused as a whole, such as for a wrong token.
            UnavailableError: no server confirmed a batch. Those before it are stored, and those after it are not sent.
        """
        # Each message gets an idempotency key from the endless `new_keys`, so that a retry cannot store it twice.
        lines = (
            message_line(key, message) if isinstance(message, str) else message_line(key, *message)
            for key, message in zip(new_keys(), messages, strict=False)
        )
        # Our own work overlaps with the server's: the connection calls `meanwhile` after it has sent a batch, and
        # before it reads the response. That converts the results of the previous batch, and encodes the next one.
        bodies = Lookahead(batches(lines))
        results: list[dict[str, Any]] = []  # those that are not converted yet
        sent: list[Sent] = []

        def convert_results() -> None:
            sent.extend([Sent(result.get("id", ""), result.get("message", "")) for result in results])
            results.clear()

        def meanwhile() -> None:
            convert_results()
            # Only a collection is read ahead. An iterator may block, and if this batch failed, the messages that were
            # already taken from it would be lost.
            if isinstance(messages, Collection):
                bodies.prepare()

        for body in bodies:
            answer, _ = self._connection.answer(
                "POST", self._path("messages"), body, {"Content-Type": LINES}, meanwhile=meanwhile
            )
            results += answer["results"]
        convert_results()
        return sent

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
            are_records: they are log records: a long one is stored in parts, and other members become fields. Each has
                its text under MSG, and perhaps a time under TIME and an idempotency key under KEY.
            may_repeat: a request may be sent again after a failure, because each message has a key.
            retry_s: overrides that of the client.

        Raises: see `send_many`.
        """
        record_params = {"msg_field": MSG, "time_field": TIME, "key_field": KEY, "results": "all"}
        path = self._path("messages", record_params if are_records else None)
        for body in batches(lines):
            headers = {"Content-Type": LINES}
            try:
                answer, _ = self._connection.answer("POST", path, body, headers, may_repeat=may_repeat, retry_s=retry_s)
            except UnavailableError as error:
                yield from error.results  # it tells which messages are stored
                raise
            yield from answer["results"]

    def is_ready(self, timeout_s: float = 5.0) -> bool:
        """True if any of the servers says within `timeout_s` that it can store messages."""
        return self._connection.is_any_ready(timeout_s)

    def get(self, message_id: str) -> Message:
        """The message with an id; raises RefusedError with status 404 if there is none."""
        return Message.of(self.message(message_id))

    def message(self, message_id: str) -> dict[str, Any]:
        """The message with an id, as its JSON has it."""
        return self._connection.answer("GET", self._path(f"messages/{quote(message_id, safe='')}"))[0]

    def erase(self, message_id: str) -> str | None:
        """Erase a message permanently; raises RefusedError with status 404 if there never was one.

        Returns the server's warning if something of it may stay.
        """
        _, headers = self._connection.answer("DELETE", self._path(f"messages/{quote(message_id, safe='')}"))
        return headers.get("X-Warning")

    def erase_ids(
        self, message_ids: Iterable[str], *, on_progress: Callable[[int, int], object] | None = None
    ) -> dict[str, Any]:
        """Erase any number of messages permanently. The result has the number `erased`, and the `unknown` ids.

        Args:
            message_ids: the messages. One that was erased earlier counts as erased.
            on_progress: called with the number of ids that are done, and the number of all.

        Raises:
            RefusedError: a topic is not erasable. Earlier batches of 1,000 ids stay erased.
            UnavailableError: the erasure is incomplete; the same call erases the rest.
            ValueError: an item is not an id. Nothing is erased.
        """
        return erasures.erase_ids(self._connection, self._path("erasures/ids"), message_ids, on_progress)

    def preview_erasure(
        self, query: str, *, since: Time = "", until: Time = "", at_most: int | None = None
    ) -> dict[str, Any]:
        """What `erase_matching` would erase, as `POST /v1/erasures` has it: `messages`, `fields`, `sample` and more."""
        return erasures.preview(self._connection, erasures.selection(query, self._topics, since, until, at_most))

    def erase_matching(
        self,
        query: str,
        *,
        confirm: bool | str,
        since: Time = "",
        until: Time = "",
        at_most: int | None = None,
        on_progress: Callable[[int, int], object] | None = None,
    ) -> int:
        """Erase the matching messages permanently, and return their number. `in_topic` narrows them.

        Args:
            query: such as `user=ada`.
            confirm: the `confirmation` of a preview with the same arguments, or True for whatever matches now.
            since: the start, as for `read`.
            until: the end, which is not included.
            at_most: if more messages match, none is erased, and the refusal has the status 409.
            on_progress: called with the number of erased messages so far, and the number of matches.

        Raises:
            RefusedError: the server refuses the request, for example because a topic is not erasable.
            UnavailableError: the erasure is incomplete; the same call erases the rest.
            ValueError: `confirm` is false.
        """
        selected = erasures.selection(query, self._topics, since, until, at_most)
        return erasures.erase(self._connection, selected, confirm, on_progress)

    def erasures(self, *, by_id: bool = False) -> Iterator[dict[str, Any]]:
        """The records of erasures by query, or `by_id`, the newest first, as `GET /v1/erasures` has them."""
        return erasures.records(self._connection, {**self._topics, "mode": "id"} if by_id else self._topics)

    def add_token(self, name: str, scopes: Sequence[str], *, topics: Sequence[str] = ()) -> dict[str, Any]:
        """Make a token for the whole cluster. The result has it as `secret`; only its hash is sent."""
        return tokens.add(self._connection, name, scopes, topics)

    def revoke_token(self, name: str) -> dict[str, Any]:
        """Revoke a token in the whole cluster. The result has a `warning` if some server may still accept it."""
        return tokens.revoke(self._connection, name)

    def hand_over_searches(self, previous: str, name: str) -> list[str]:
        """Make the token `name` the owner of the saved searches of the token `previous`. Returns their names."""
        return tokens.hand_over(self._connection, previous, name)

    def tokens(self) -> dict[str, Any]:
        """The valid and the revoked `tokens`, and a `warning` if a revocation may be missing."""
        return tokens.list_all(self._connection)

    def add_dsn(
        self,
        service: str,
        *,
        topic: str = "default",
        origins: Sequence[str] = (),
        rate: int | None = None,
        name: str = "",
        public_url: str = "",
        key: str | None = None,
    ) -> dict[str, Any]:
        """Make a key with which Sentry's SDKs send events. The result has its `dsn`; only the key's hash is sent.

        Args:
            service: the service of all its records.
            topic: the topic of all its records.
            origins: the sites whose pages may use it. Their topic needs a size limit of its own.
            rate: events per minute that each server accepts; None for the server's default.
            name: identifies the key; by default, it is named after the service.
            public_url: where SDKs reach the cluster; by default, at the URL of this client.
            key: an existing key or its whole DSN, such as one that a restore has lost; by default, a random key.
        """
        settings = {"service": service, "topic": topic, "origins": origins, "rate": rate}
        return dsn_keys.add(self._connection, name or dsn_keys.default_name(service), settings, public_url, key)

    def revoke_dsn(self, name: str) -> dict[str, Any]:
        """Revoke a DSN key in the whole cluster. The result has a `warning` if some server may still accept it."""
        return dsn_keys.revoke(self._connection, name)

    def dsn_keys(self) -> dict[str, Any]:
        """Return the valid and the revoked DSN `keys`, and a `warning` if a host may have missed a change."""
        return dsn_keys.list_all(self._connection)

    def source_maps(self, *, service: str = "") -> dict[str, Any]:
        """Return the uploaded `source_maps` of one service or of all, the latest first, without their content."""
        return source_maps.list_all(self._connection, service)

    def delete_source_map(self, debug_id: str, *, service: str = "") -> dict[str, Any]:
        """Delete a source map in one service or in all. The result lists the deleted `source_maps`."""
        return source_maps.delete(self._connection, debug_id, service)

    def read(
        self,
        query: str = "",
        /,
        *,
        contains: str | Sequence[str] = "",
        since: Time = "",
        until: Time = "",
        newest_first: bool = False,
        limit: int | None = None,
        context_lines: int = 0,
        on_progress: OnProgress | None = None,
        position: str | None = None,
        fields: Mapping[str, Value] | None = None,
        **more: Value,
    ) -> Results:
        """Iterate over the matching messages, the oldest first. A query with a likely mistake issues a HintWarning.

        Args:
            query: such as `status>=500 -host=web-1`.
            contains: a part of their text, in any case, or several parts.
            since: when the first of them was made: a datetime, or a text that a server takes, such as `1h` for an hour
                ago, or `2026-11-24T08:00:00Z`.
            until: the end, which is not included.
            newest_first: the newest one first.
            limit: the maximum number of matches.
            context_lines: also yield this many messages before and after each match.
            on_progress: called during a long search with the number of matches so far and the time it has reached.
            position: instead of times, read what arrived after this position, in the order of arrival; see `follow`.
            fields: values that fields must have.
            more: further fields, each as an argument: `client.read(level="error")`.

        Raises:
            RefusedError: the server refuses the request.
            UnavailableError: no server answers it.
            ValueError: `position` is combined with a time or an order.
        """
        # With a position, read in the order of arrival. Otherwise search by time.
        search = search_parameters(query, contains, fields, more)
        if position is not None:
            if since or until or newest_first or context_lines:
                raise ValueError(
                    "a position chooses the start and the order: leave out since, until, newest_first and context_lines"
                )
            return Results(itertools.islice(self._lines_since(position, search), limit))

        search |= time_parameters(since, until)
        if newest_first:
            search["order"] = "desc"
        matches = self.find(search, limit, on_progress)

        def messages() -> Iterator[dict[str, Any]]:
            with_context = stored_context(self.find, matches, context_lines, newest_first=newest_first)
            # The hint arrives with the first page. It is issued before any message, because the caller may stop there.
            first = list(itertools.islice(with_context, 1))
            hint = matches.hint if query else ""
            if hint:
                warnings.warn(hint, HintWarning, stacklevel=3)
            yield from first
            yield from with_context
            # `read(query="…")` searches for a field named query, which is rarely meant.
            has_found_nothing = matches.count == 0 and limit != 0
            if has_found_nothing and not hint and ("q" in more or "query" in more):
                warnings.warn('pass the query without a name: read("status>=500")', HintWarning, stacklevel=3)

        return Results(messages(), matches)

    def count(
        self,
        query: str = "",
        *,
        since: Time = "",
        until: Time = "",
        by: str = "",
        top: int = GROUPS,
        step: str = WHOLE_RANGE,
        tz: str = "",
        of: str = "",
        percentiles: Sequence[float] = (),
        group: str | Sequence[str] = (),
        sort: str = "",
        bins: int = 0,
        on_progress: OnProgress | None = None,
    ) -> Counts:
        """Count the matching messages.

        Args:
            query: such as `level>=warn`.
            since: the start, as for `read`.
            until: the end, which is not included.
            by: a field whose values are counted, such as `service` or `@shape(path)`; `level` is the normalised level.
            top: how many groups are returned.
            step: as in the HTTP API, such as `5m` or `1d`; by default the whole range is one step.
            tz: the time zone in which days begin, such as `Europe/Berlin`; by default UTC.
            of: a numeric field whose sum, mean, maximum and percentiles are returned.
            percentiles: such as `[50, 99.9]`.
            group: instead of `by`, up to 4 dimensions at once, such as `["host", "status"]`.
            sort: the statistic that chooses and orders the groups, such as `p95`; by default their size.
            bins: also the distribution of the field `of`, in at most this many bins.
            on_progress: as for `read`.
        """
        names = group if isinstance(group, str) else ",".join(group)
        percents = ",".join(map(str, percentiles))
        asked = count_parameters(
            by=by, group=names, top=top, sort=sort, step=step, tz=tz, of=of, percentiles=percents, bins=bins
        )
        return Counts.of(self.find_counts({"q": query, **time_parameters(since, until), **asked}, on_progress))

    def table(self, query: str, *, since: Time = "", until: Time = "", step: str = "", tz: str = "") -> Table:
        """Compute a table from the matching messages.

        Args:
            query: such as `level>=warn | stats count() as n by host | sort n desc | limit 10`.
            since: the start, as for `read`.
            until: the end, which is not included.
            step: also group by time, in steps such as `100ms` or `5m`.
            tz: as for `count`.
        """
        return Table.of(self.find_table({"q": query, "step": step, "tz": tz, **time_parameters(since, until)}))

    def fields(
        self,
        query: str = "",
        *,
        since: Time = "",
        until: Time = "",
        name: str = "",
        top: int = VALUES,
        bookkeeping: bool = False,
    ) -> Fields:
        """Return the fields of the matching messages, or only `name`, each with its `top` most frequent values.

        `bookkeeping` adds the fields that say how a line was collected, such as `_PID`, even if the query lacks them.
        """
        asked = {"q": query, "top": str(top)} | ({"name": name} if name else {}) | time_parameters(since, until)
        document = self.find_fields(asked)
        return Fields.of(document if bookkeeping else without_bookkeeping(document, asked))

    def compare(
        self,
        query: str = "",
        *,
        since: Time = "",
        until: Time = "",
        against: str = "both",
        top: int = FINDINGS,
        by: str = "kind",
        bookkeeping: bool = False,
    ) -> Comparison:
        """Find the values and patterns that stand out in the matches, compared with other and earlier messages.

        With `against="others"`, or without `since`, it also lists what has always gone with the matches. `by` is as for
        `patterns`, and `bookkeeping` as for `fields`.
        """
        asked = {"q": query, "against": against, "top": str(top), "by": by, "bookkeeping": str(bookkeeping).lower()}
        return Comparison.of(self.find_comparison(asked | time_parameters(since, until)))

    def patterns(
        self,
        query: str = "",
        *,
        since: Time = "",
        until: Time = "",
        new_since: Time = "",
        top: int = PATTERNS,
        by: str = "kind",
        marks: str = "",
        sort: str = "count",
    ) -> Patterns:
        """The `top` kinds of the matching messages; with `new_since`, those that did not occur before that time.

        An exception is known by its type and frame, a request by its method, path and status, and any other message by
        its text. `marks="open"` leaves out ignored and resolved kinds, and `marks="hidden"` lists only these.
        `by="pattern"` groups all messages by their text, and knows no marks. `sort` is "count" for the most messages
        first, "new" or "last" for the latest first or last message, and with `marks` also "occurrences" or "users".
        """
        asked = {"q": query, "top": str(top), "by": by}
        if sort != "count":
            asked["sort"] = sort
        if marks:
            asked["marks"] = marks
        if new_since:
            asked["new_since"] = time_parameters(new_since, "")["from"]
        return Patterns.of(self.find_patterns(asked | time_parameters(since, until)))

    def changes(
        self, query: str = "", *, since: Time = "", until: Time = "", tz: str = "", ranked: bool = True
    ) -> Changes:
        """List what has changed in the matching messages, by default in the last hour.

        `tz` is the zone in which the same hours of earlier days are compared. The most serious change comes first, or
        with `ranked=False` the earliest.
        """
        asked = {"q": query, "tz": tz, "ranked": str(ranked).lower()}
        return Changes.of(self.find_changes(asked | time_parameters(since, until)))

    def errors(
        self,
        query: str = "",
        *,
        since: Time = "",
        until: Time = "",
        environment: str = "",
        marks: str = "open",
        sort: str = "priority",
        top: int = PATTERNS,
    ) -> Errors:
        """List the `top` kinds of the matching errors, which have the level error or fatal, or a status of 5xx.

        `marks="open"` leaves out what is ignored or resolved, "hidden" lists only that, and "off" lists all. `sort` is
        "priority" for the kinds that are back and then the new ones first, or "last", "first", "count" or "users".
        """
        asked = {"q": query, "environment": environment, "marks": marks, "sort": sort, "top": str(top)}
        return Errors.of(self.find_errors(asked | time_parameters(since, until)))

    def error(
        self,
        kind: str = "",
        *,
        service: str | None = None,
        excepted: Sequence[str] = (),
        environment: str = "",
        at: str = "",
    ) -> dict[str, Any]:
        """Return the page of one error, as `GET /v1/error` has it. Its `markdown` is the whole page as one text.

        Args:
            kind: a value of `@record(kind)`, such as `ErrorKind.kind`; by default the kind and the service of `at`.
            service: only this `@service`. An empty text selects the lines that have none, and None all services.
            excepted: kinds that fit `kind` but are left out, such as `ErrorKind.excepted`.
            environment: only this `@record(environment)`.
            at: the id of the occurrence to show; by default the newest.

        Raises:
            RefusedError: with status 404, if only `at` is given and there is no such message.
        """
        given: Parameters = {"kind": kind, "except": list(excepted), "environment": environment, "at": at}
        query = {name: value for name, value in given.items() if value}
        if service is not None:
            query["service"] = service
        return self._connection.answer("GET", self._path("error", query), timeout_s=PATTERNS_TIMEOUT_S)[0]

    def sources(self, query: str = "", *, since: Time = "", until: Time = "", top: int = SOURCES) -> Sources:
        """Each service with its files or containers, how their lines are read, and what would read them better."""
        return Sources.of(self.find_sources({"q": query, "top": str(top)} | time_parameters(since, until)))

    def find(self, query: Parameters, limit: int | None = None, on_progress: OnProgress | None = None) -> Search:
        """As `read`, with the parameters and the JSON objects of `GET /v1/messages`."""
        return Search(self._connection, {**self._topics, **query}, limit, on_progress)

    def find_counts(self, query: Parameters, on_progress: OnProgress | None = None) -> dict[str, Any]:
        """As `count`, with the parameters and the JSON of `GET /v1/counts`."""
        return read_counts(self._connection, {**self._topics, **query}, on_progress)

    def find_table(self, query: Parameters, *, timeout_s: float = TABLE_TIMEOUT_S) -> dict[str, Any]:
        """As `table`, with the parameters and the JSON of `/v1/table`."""
        body, headers = json.dumps(dict(query)).encode(), {"Content-Type": "application/json"}
        return self._connection.answer(
            "POST", self._path("table"), body, headers, timeout_s=timeout_s, is_patient=False
        )[0]

    def find_outline(self, query: str) -> dict[str, Any]:
        """The JSON of `GET /v1/outline`, which describes the stages of a query and the columns of its table."""
        return self._connection.answer("GET", self._path("outline", {"q": query}))[0]

    def find_fields(self, query: Parameters) -> dict[str, Any]:
        """As `fields`, with the parameters and the JSON of `GET /v1/fields`."""
        return self._connection.answer("GET", self._path("fields", query))[0]

    def find_comparison(self, query: Parameters) -> dict[str, Any]:
        """As `compare`, with the parameters and the JSON of `GET /v1/compare`."""
        return self._connection.answer("GET", self._path("compare", query), timeout_s=COMPARISON_TIMEOUT_S)[0]

    def find_patterns(self, query: Parameters) -> dict[str, Any]:
        """As `patterns`, with the parameters and the JSON of `GET /v1/patterns`."""
        return self._connection.answer("GET", self._path("patterns", query), timeout_s=PATTERNS_TIMEOUT_S)[0]

    def find_errors(self, query: Parameters) -> dict[str, Any]:
        """As `errors`, with the parameters and the JSON of `GET /v1/errors`."""
        try:
            return self._connection.answer("GET", self._path("errors", query), timeout_s=PATTERNS_TIMEOUT_S)[0]
        except RefusedError as error:
            if error.status != HTTPStatus.NOT_FOUND or isinstance(error.__cause__, NoServerError):
                raise
            reason = "the server is older than this client, and has no /v1/errors; upgrade it, or use its own release"
            raise RefusedError(error.status, reason) from error

    def find_changes(self, query: Parameters) -> dict[str, Any]:
        """As `changes`, with the parameters and the JSON of `GET /v1/changes`."""
        return self._connection.answer("GET", self._path("changes", query), timeout_s=CHANGES_TIMEOUT_S)[0]

    def find_sources(self, query: Parameters) -> dict[str, Any]:
        """As `sources`, with the parameters and the JSON of `GET /v1/sources`."""
        return self._connection.answer("GET", self._path("sources", query), timeout_s=SOURCES_TIMEOUT_S)[0]

    def follow(
        self,
        query: str = "",
        /,
        *,
        position: str | None = None,
        after: str = "",
        contains: str | Sequence[str] = "",
        fields: Mapping[str, Value] | None = None,
        since: str | None = None,
        **more: Value,
    ) -> Iterator[Message]:
        """Yield every message that arrives after this call, whatever its time, and reconnect after a failure.

        No message is missed; after a failover one may be repeated.

        Args:
            query: such as `level>=warn`.
            position: start after the message that had this `position`; "" is the beginning of the log.
            after: instead, first yield the stored messages with higher ids than this one. These have no position.
            contains: a part of their text, in any case, or several parts.
            fields: values that fields must have.
            since: another name of `position`.
            more: further fields, each as an argument.

        Raises:
            RefusedError: the server refuses the request.
            UnavailableError: no server answers it.
            ValueError: more than one start is given.
        """
        starts = [given for given in (position, since, after or None) if given is not None]
        if len(starts) > 1:
            raise ValueError("give either position (or since), or after, the id of a message")

        # NOW is the position at the end of the log. It also applies with `after`, where it separates the stored
        # messages from the live ones.
        start = since if position is None else position
        if start is None:
            start = NOW
        return map(Message.of, self._follow(start, after, search_parameters(query, contains, fields, more)))

    def events(
        self, after: str = "", search: Parameters | None = None, *, position: str = NOW
    ) -> Iterator[dict[str, Any]]:
        """Like `follow`, but yield each message as its JSON object. `search` has the URL's query parameters."""
        return (
            {name: value for name, value in message.items() if name not in ("position", "truncated")}
            for message in self._follow(position, after, search or {})
        )

    def position(self) -> str:
        """The position at the current end of the log."""
        return str(self._page(NOW, {})["next"])

    def page_since(self, position: str, query: Parameters) -> dict[str, Any]:
        """The response of `GET /v1/messages` for a position and further parameters: `messages`, `next` and `more`."""
        page = self._page(position, query)
        if page.get("truncated"):
            self._on_truncated()
        return page

    def _path(self, resource: str, query: Parameters | None = None) -> str:
        return path_of(resource, {**self._topics, **(query or {})})

    def _path_since(self, position: str, query: Parameters) -> str:
        return self._path("messages", {**query, "position": position})

    def _page(self, position: str, query: Parameters) -> dict[str, Any]:
        return self._connection.answer("GET", self._path_since(position, query))[0]

    def _follow(self, position: str, after: str, search: Parameters) -> Iterator[dict[str, Any]]:
        """Return an iterator over the stored messages after the id `after`, if given, and then over new ones.

        This is not a generator, because the position "now" must mean the moment of the call, not of the first
        iteration.
        """
        position = self.position() if str(position).strip() == NOW else position
        history = stored_before(self, position, self.find({**search, "after": after}), search) if after else ()
        return (message for part in (history, self._events_since(position, search)) for message in part)

    def _events_since(self, position: str, search: Parameters) -> Iterator[dict[str, Any]]:
        """Yield the matching messages that arrive after `position`, each with the position at which to resume after it.

        They come as server-sent events: lines such as "id: POSITION" and "data: JSON", ended by an empty line. The
        event "truncated" says that retention has removed unread messages. If the stream ends or breaks, this
        reconnects.
        """
        decode = json.JSONDecoder(parse_float=self._connection.parse_float).decode
        while True:
            event: dict[str, str] = {}
            with contextlib.suppress(BrokenStreamError):
                for line in self._connection.lines(self._path_since(position, search), {"Accept": EVENTS}):
                    if line:  # An event counts only at the empty line that completes it.
                        name, _, value = line.partition(": ")
                        event[name] = value
                        continue
                    position = event.get("id", position)
                    if event.get("event") == "truncated":
                        self._on_truncated()
                    elif "data" in event:
                        yield decode(event["data"]) | {"position": position}
                    event = {}
            self._connection.pause()

    def _lines_since(self, position: str, search: Parameters) -> Iterator[dict[str, Any]]:
        """Yield the matching messages that arrived after a position, from one streamed NDJSON response.

        If retention has removed some of them, `on_truncated` is called, but only once.
        """
        has_reported = False

        def report_once(is_truncated: object) -> None:
            nonlocal has_reported
            if is_truncated and not has_reported:
                has_reported = True
                self._on_truncated()

        # The server reports a loss in the header X-Truncated, or later in the stream by a flag on a message.
        path = self._path_since(position, search)
        lines = self._connection.lines(path, {"Accept": LINES}, lambda headers: report_once(headers.get("X-Truncated")))
        decoder = json.JSONDecoder(parse_float=self._connection.parse_float)
        for line in lines:
            if not line:
                continue
            message = decoder.decode(line)
            report_once(message.get("truncated"))
            yield message

    def put_alert(
        self,
        name: str,
        query: str | None = None,
        *,
        notify: str | Sequence[str],
        by: str | Sequence[str] | None = None,
        cooldown: Duration | None = None,
        above: int | None = None,
        window: Duration | None = None,
        absent: Duration | None = None,
        skip_down_hosts: bool | None = None,
        new: Duration | None = None,
        changes: str | None = None,
        tz: str | None = None,
        status: Duration | None = None,
        every: Duration | None = None,
        for_: Duration | None = None,
        delay: Duration | None = None,
        remind: Duration | None = None,
        severity: str | None = None,
        labels: dict[str, str] | None = None,
        runbook: str | None = None,
        title: str | None = None,
        topic: str | Sequence[str] | None = None,
        dry_run: bool = False,
    ) -> dict[str, Any]:
        """Make or replace an alert rule, and return it; its `change` is `created`, `changed` or `unchanged`.

        Args:
            name: such as `many-5xx`.
            query: such as `status>=500`. With `stats`, each row that it gives for a window is a firing group.
            notify: the names of destinations in the configuration of the cluster.
            by: fields or other dimensions; each group of their values fires by itself.
            cooldown: the least time between two notifications: a text such as `5m`, seconds, or a timedelta.
            above: fire when a window has more matches than this, instead of for every match.
            window: the length of these windows.
            absent: fire when nothing has matched for this time.
            new: fire once for each kind of message that has not occurred for this time, or is back after it was
                resolved. Ignored kinds are left out.
            skip_down_hosts: with `absent` by `@host`, do not report a host of the cluster while it is reported as down.
            changes: send a digest of the important changes each day at this time, such as `08:00`. It needs no query.
            tz: with `changes`, the zone of that time, such as `Europe/Berlin`; by default UTC.
            status: fire for each problem that the cluster's status has had for this time. It takes no query.
            every: a window ends this often; by default ten times per window with `above`, and otherwise once.
            for_: with a window, fire only when the condition has lasted this long, and resolve as long after its end.
            delay: with a window or `absent`, how late records may arrive.
            remind: report a group again this often while it fires.
            severity: `critical`, `error`, `warning` or `info`.
            labels: passed on to the destinations, such as `{"team": "payments"}`.
            runbook: the URL of instructions for whoever is notified.
            title: the heading in chats and e-mail, with columns as placeholders, such as `{@host}: {rate:%} fail`.
            topic: the topics that it reads; by default those of the client.
            dry_run: validate and answer as usual, but store nothing.

        Raises:
            RefusedError: the rule is not valid.
            UnavailableError: no server answers.
            ValueError: the name is not valid.
        """
        # The body of the request, in four groups. A flag that is off becomes None, which means that it is not set.
        rule = {"query": query, "notify": notify, "by": by, "cooldown": cooldown, "topic": topic}
        condition = {"above": above, "window": window, "absent": absent, "new": new, "changes": changes, "tz": tz}
        condition["skip_down_hosts"] = skip_down_hosts or None
        condition["status"] = status
        timing = {"every": every, "for": for_, "delay": delay}
        on_call = {"remind": remind, "severity": severity, "labels": labels, "runbook": runbook, "title": title}
        parameters = self._topics | ({"dry_run": "true"} if dry_run else {})
        return alerts.request(self._connection, "PUT", name, parameters, {**rule, **condition, **timing, **on_call})

    def preview_alert(self, name: str, query: str | None = None, **rule: object) -> dict[str, Any]:
        """When a rule of `put_alert` would have fired in the last day: `firings`, `notifications` and more."""
        if "for_" in rule:
            rule["for"] = rule.pop("for_")
        return alerts.request(self._connection, "POST", name, self._topics, {"query": query, **rule}, action="preview")

    def alerts(self) -> list[dict[str, Any]]:
        """The alert rules with their states, as `GET /v1/alerts` has them."""
        return list(self._connection.answer("GET", self._path("alerts"))[0]["alerts"])

    def alert(self, name: str) -> dict[str, Any]:
        """One rule with its state, `groups` and `history`; raises RefusedError with status 404 if there is none."""
        return alerts.request(self._connection, "GET", name, self._topics)

    def remove_alert(self, name: str) -> None:
        """Remove a rule; raises as `alert`."""
        alerts.request(self._connection, "DELETE", name, self._topics)

    def mute_alert(
        self, name: str, duration: Duration, *, group: dict[str, str | None] | None = None
    ) -> dict[str, Any]:
        """Hold back the notifications of a rule or one group for a time such as `2h`; 0 ends that. Returns the rule."""
        body = {"for": duration, "group": group}
        return alerts.request(self._connection, "POST", name, self._topics, body, action="mute")

    def retire_alert(self, name: str, group: dict[str, str | None]) -> dict[str, Any]:
        """Stop watching a group such as `{"host": "web-1"}` until it has a new match. Returns the rule."""
        return alerts.request(self._connection, "POST", name, self._topics, {"group": group}, action="retire")

    def test_alert(self, name: str) -> list[dict[str, Any]]:
        """Send a test notification, and return the `state` and `error` of each `destination`."""
        return list(alerts.request(self._connection, "POST", name, self._topics, action="test")["deliveries"])

    def ignore_kind(
        self,
        kind: str,
        *,
        service: str | None,
        duration: Duration | None = None,
        environment: str | None = None,
        excepted: Sequence[str] = (),
        query: str | None = None,
        only: Mapping[str, str] | None = None,
        until_surge: bool = False,
    ) -> MadeMarks:
        """Hide a kind from Errors and Changes. Returns a list with a mark for each of the client's topics.

        Args:
            kind: a value of `@record(kind)`, such as `ErrorKind.kind`.
            service: the exact `@service`; None for the lines that have none.
            duration: a text such as `7d`, seconds, or a timedelta; by default permanently.
            environment: the only `@record(environment)` in which it is hidden; by default all.
            excepted: kinds that stay visible although they fit `kind`, such as `ErrorKind.excepted`.
            query: the search that found the error. The mark is narrowed to it as far as possible, and the `note` of
                the result says if it still covers other lines.
            only: the one `caller`, `route`, `remote_host` or `host` for which it is hidden, as in `{"route": "/cart"}`.
            until_surge: it is back when an hour has ten times the lines of the past week's busiest, and at least 100.
        """
        limits = {"environment": environment, "except": marks.kinds_of(excepted), "query": query, "only": only}
        path = self._path("marks")
        return marks.post(
            self._connection,
            path,
            kind,
            service,
            "ignored",
            duration=duration,
            limits={**limits, "until_surge": until_surge},
        )

    def resolve_kind(
        self,
        kind: str,
        *,
        service: str | None,
        next_release: bool = False,
        environment: str | None = None,
        excepted: Sequence[str] = (),
        query: str | None = None,
        only: Mapping[str, str] | None = None,
    ) -> MadeMarks:
        """Hide a kind from Errors until it has a line with a later time; otherwise as `ignore_kind`.

        With `next_release`, the lines of the releases that have had the error so far do not bring it back. That raises
        RefusedError with status 400 if none of its lines has a release.
        """
        limits = {"environment": environment, "except": marks.kinds_of(excepted), "query": query, "only": only}
        path = self._path("marks")
        return marks.post(
            self._connection, path, kind, service, "resolved", limits={**limits, "next_release": next_release}
        )

    def marks(self, *, check: bool = False) -> list[dict[str, Any]]:
        """The marks of ignored and resolved kinds, as `GET /v1/marks` has them. `check` finds those without lines."""
        path = self._path("marks", {"check": "true"} if check else None)
        return list(self._connection.answer("GET", path)[0]["marks"])

    def remove_mark(self, mark_id: str) -> list[str]:
        """Remove a mark, and return the changes for `undo_marks`. Raises RefusedError (404) if there is none."""
        headers = self._connection.answer("DELETE", self._path(f"marks/{quote(mark_id, safe='')}"))[1]
        return headers.get("X-Undo", "").split()

    def mark_kinds(self, decisions: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
        """Store up to 100 decisions such as `{"kind": "disk full", "service": "shop", "state": "resolved"}`.

        The result has the `results` of those that are stored, the changes for `undo_marks` as `undo`, and the decisions
        that have `failed`, each with its `index` and a `message`.
        """
        return marks.post_each(self._connection, self._path("marks/batch"), "decisions", decisions)

    def undo_marks(self, changes: Sequence[str]) -> dict[str, Any]:
        """Put back what up to 1,000 changes of marks have replaced. They are the `undo` of an earlier result.

        The result has the restored `marks`, and the changes that have `failed`, as when a colleague's mark is newer.
        """
        return marks.post_each(self._connection, self._path("marks/undo"), "changes", changes)

    def set_note(
        self, kind: str, text: str, *, service: str | None, excepted: Sequence[str] = ()
    ) -> list[dict[str, Any]]:
        """Write or replace the note on an error. Returns a note for each of the client's topics that has the error.

        `kind`, `service` and `excepted` are as in `ignore_kind`. `text` has at most 500 characters.
        """
        note = {"kind": kind, "service": service, "text": text, "except": marks.kinds_of(excepted)}
        headers = {"Content-Type": "application/json"}
        return list(
            self._connection.answer("POST", self._path("notes"), json.dumps(note).encode(), headers)[0]["notes"]
        )

    def notes(self) -> list[dict[str, Any]]:
        """The notes on errors, as `GET /v1/notes` has them."""
        return list(self._connection.answer("GET", self._path("notes"))[0]["notes"])

    def remove_note(self, note_id: str) -> None:
        """Delete a note and erase all its versions; raises RefusedError with status 404 if there is none."""
        self._connection.answer("DELETE", self._path(f"notes/{quote(note_id, safe='')}"))

    def save_search(
        self, name: str, query: str, *, view: Mapping[str, str | list[str]] | None = None, pinned: bool = False
    ) -> dict[str, Any]:
        """Save or replace a search in the client's topics, and return it. Raises RefusedError if it is not valid.

        Args:
            name: such as `Slow checkouts`.
            query: a search, or a table query with `stats`.
            view: parameters of the page's URL, such as `{"range": "1h", "by": "host"}`.
            pinned: show it in the overview.
        """
        body = json.dumps({"query": query, "view": dict(view or {}), "pinned": pinned}).encode()
        return self._connection.answer("PUT", self._saved_path(name), body, {"Content-Type": "application/json"})[0]

    def saved_searches(self) -> list[dict[str, Any]]:
        """The saved searches, each with `name`, `query`, `topic`, `view` and `pinned`."""
        return list(self._connection.answer("GET", self._path("searches"))[0]["searches"])

    def saved_search(self, name: str) -> dict[str, Any]:
        """One saved search; raises RefusedError with status 404 if there is none."""
        return self._connection.answer("GET", self._saved_path(name))[0]

    def remove_search(self, name: str) -> None:
        """Remove a saved search; raises as `saved_search`."""
        self._connection.answer("DELETE", self._saved_path(name))

    def _saved_path(self, name: str) -> str:
        if not name or "/" in name:
            raise ValueError(f"a search needs a name without a slash, such as 'Slow checkouts', not {name[:120]!r}")
        return self._path(f"searches/{quote(name)}")

    def topics(self) -> list[str]:
        """The names of the topics that the token may read."""
        return [topic["name"] for topic in self._connection.answer("GET", "/v1/topics")[0]["topics"]]

    def cluster(self) -> dict[str, Any]:
        """The state of the cluster, as `GET /v1/cluster` has it."""
        return self._connection.answer("GET", "/v1/cluster")[0]


def stored_before(
    client: Client, position: str, matches: Iterable[dict[str, Any]], search: Parameters
) -> Iterator[dict[str, Any]]:
    """Yield those `matches` of `search`, which are sorted by id, that had arrived before `position`.

    Ids are ordered by a message's own time, while a position is a place in the order of arrival. The caller goes on to
    stream everything that arrived after `position`, so such messages are left out here, or they would come twice.
    """
    # Without an upper bound, this would never end while messages keep arriving.
    newest_id = max((message["id"] for message in client.find({"order": "desc"}, 1)), default="")
    stored = itertools.takewhile(lambda message: message["id"] <= newest_id, matches)
    arrived_ids: set[str] = set()
    while batch := list(itertools.islice(stored, PAGE_MESSAGES)):
        # A message that has just arrived may have an old time, and so be in this batch or a later one. So before the
        # batch is yielded, collect the ids of all that have arrived since `position` and may be yet to come.
        has_more = True
        while has_more:
            page = client._page(position, {**search, "limit": str(PAGE_MESSAGES)})
            ids = (message["id"] for message in page["messages"])
            arrived_ids.update(message_id for message_id in ids if batch[0]["id"] <= message_id <= newest_id)
            position, has_more = page["next"], page["more"]
        yield from (message for message in batch if message["id"] not in arrived_ids)


def connection_of(client: Client) -> Connection:
    """The connection of a client, for our own programs, which need more than the client's interface."""
    return client._connection


def _topic_parameter(topic: str | Sequence[str]) -> dict[str, str]:
    names = [topic] if isinstance(topic, str) else list(topic)
    if not names or not all(names):
        raise ValueError('a topic needs a name, such as "audit" or "default"')
    return {"topic": ",".join(names)}


def _warn_truncated() -> None:
    # Without a registry: `warnings.warn` would show only the first gap in the life of a program.
    warnings.warn_explicit(TRUNCATED, TruncatedWarning, "threefold", 0)
