"""Implements the client's searches: builds their parameters, pages through results, and adds context messages.

Context is shown as by `grep -C`: each message is yielded once. Those that do not match get `"context": true`, and one
that follows omitted messages gets `"gap": true`.
"""

import json
import math
import re
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, date, datetime, timedelta
from operator import itemgetter
from typing import Any
from urllib.parse import parse_qs, urlencode, urlsplit

from .connection import Connection
from .messages import Message, Value, field_value
from .suggestions import NO_SUGGESTION, Suggestion

PAGE_MESSAGES = 1_000  # the server's limit on one page

Parameters = Mapping[str, str | Sequence[str]]  # of a URL; one with several values is repeated
Time = str | date | timedelta
OnProgress = Callable[[int, datetime], object]  # gets the number of matches so far, and the time that was reached
WAIT_S = 5  # of one request for new messages

Json = dict[str, Any]


class Search(Iterator[dict[str, Any]]):
    """Iterates over the messages that `GET /v1/messages` finds, as JSON objects.

    Attributes:
        count: the number of messages in the pages that have been read.
        cursor: the `after` that continues behind these pages; None at the end.
        hint: the server's warning about the query, if it has one.
        suggestion: the corrected query, if it has one.
        unmatched: the number of messages that did not fit an `extract` or `regexp` stage, in the same pages.
    """

    def __init__(
        self, connection: Connection, parameters: Parameters, limit: int | None, on_progress: OnProgress | None
    ) -> None:
        self.count = 0
        self.cursor: str | None = None
        self.hint = ""
        self.suggestion = NO_SUGGESTION
        self.unmatched = 0
        self._connection = connection
        self._next: Parameters | None = parameters  # of the next page; None at the end
        self._deadline_s = math.inf
        self._messages = self._read(math.inf if limit is None else limit, on_progress)

    def __next__(self) -> dict[str, Any]:
        return next(self._messages)

    def within(self, seconds: float) -> list[Json]:
        """The messages up to the first page that ends after this time. `cursor` then tells where to continue."""
        self._deadline_s = time.monotonic() + seconds
        return list(self)

    def close(self) -> None:
        """End the iteration."""
        self._messages.close()

    def has_more(self) -> bool:
        """After the iteration, check whether the limit has cut off further matches. This may send one more request.

        A server may end a page before it has searched everything. The answer is then True, although nothing may match.
        """
        if self._next is None:
            return False
        page, _ = self._page(self._next, 1)
        return bool(page["messages"] or page["next"])

    def _read(self, limit: float, on_progress: OnProgress | None) -> Generator[dict[str, Any], None, None]:
        """Yield up to `limit` messages page by page, and update the attributes. Stop after a page at the deadline."""
        hint_if_empty = ""
        while self._next is not None and self.count < limit:
            page, self._next = self._page(self._next, int(min(limit - self.count, PAGE_MESSAGES)))

            # Keep the first suggestion and the first hint of any page.
            if "suggestion" in page and not self.suggestion:
                self.suggestion = Suggestion.of(page)
                self.hint = ""  # Drop an earlier hint, because the hint of this page explains the suggestion.
            self.hint = self.hint or page.get("hint", "")
            hint_if_empty = page.get("hint_if_empty", hint_if_empty)
            if not (self.count or page["messages"] or page["next"]):
                self.hint = self.hint or hint_if_empty
            self.unmatched += page.get("unmatched", 0)
            yield from page["messages"]
            self.count += len(page["messages"])
            self.cursor = page["next"]
            if time.monotonic() >= self._deadline_s:
                return
            if on_progress and page["next"] and self.count < limit:
                on_progress(self.count, time_of(page["next"]))

    def _page(self, parameters: Parameters, limit: int) -> tuple[dict[str, Any], Parameters | None]:
        """A page, and the parameters of the next one."""
        page, headers = self._connection.answer("GET", path_of("messages", {**parameters, "limit": str(limit)}))
        return page, following(parameters, page["next"], headers)


class Results(Iterator[Message]):
    """The messages of `Client.read`. After the iteration, `hint` and `has_more()` say how the search ended."""

    def __init__(self, messages: Iterator[dict[str, Any]], search: Search | None = None) -> None:
        self._messages = messages
        self._search = search

    def __next__(self) -> Message:
        return Message.of(next(self._messages))

    @property
    def hint(self) -> str:
        """Why the query may not mean what was intended, if the server can tell; else ""."""
        return self._search.hint if self._search else ""

    @property
    def suggestion(self) -> Suggestion:
        """The query that was probably meant; else ""."""
        return self._search.suggestion if self._search else NO_SUGGESTION

    @property
    def unmatched(self) -> int:
        """The messages so far that did not fit an `extract` or `regexp` stage; 0 when reading by position."""
        return self._search.unmatched if self._search else 0

    def has_more(self) -> bool:
        """Whether more messages may match than the limit allowed; always true when reading by position."""
        return self._search is None or self._search.has_more()


def search_parameters(
    query: str, contains: str | Sequence[str], fields: Mapping[str, Value] | None, more: Mapping[str, Value]
) -> dict[str, str | Sequence[str]]:
    """Build the URL parameters of a search, such as {"q": "timeout", "field.status": "500"}.

    `fields` and `more` (the caller's further keyword arguments) both have values that fields must have. These are
    converted as `send` converts them, so that they are found. A value of None is left out.
    """
    parameters = {name: value for name, value in (("q", query), ("contains", contains)) if value}

    for name, value in {**(fields or {}), **more}.items():
        if value is not None:
            stored = field_value(value)
            # `str.__str__` gives the plain text of a subclass, such as an enum, whose own `__str__` may give its name.
            parameters[f"field.{name}"] = str.__str__(stored) if isinstance(stored, str) else json.dumps(stored)
    return parameters


def time_parameters(since: Time, until: Time) -> dict[str, str]:
    """The parameters of a time range. A time without a zone is local, and a timedelta is that long ago."""
    return {name: _time_text(value) for name, value in (("from", since), ("to", until)) if value}


def path_of(resource: str, parameters: Parameters) -> str:
    """The path and query string of a request."""
    return f"/v1/{resource}?{urlencode(parameters, doseq=True)}".removesuffix("?")


def following(parameters: Parameters, cursor: str | None, headers: Mapping[str, str]) -> Parameters | None:
    """Return the parameters that request the page after `cursor`, or None if there is no further page.

    Those in the Link header are preferred, because it has relative times such as `1h` fixed at the search's start.
    """
    if cursor is None:
        return None
    if link := re.search("<([^>]*)>", headers.get("Link", "")):
        parameters = parse_qs(urlsplit(link[1]).query, keep_blank_values=True)
    return {**parameters, "after": cursor}


def time_of(cursor: str) -> datetime:
    """The time in a cursor, which has the form of a UUIDv7."""
    return datetime.fromtimestamp(int(cursor[:8] + cursor[9:13], 16) / 1_000, UTC)


def _time_text(value: Time) -> str:
    """Convert a time for a URL. A timedelta means that long ago, a date its local midnight, and a text is kept."""
    if isinstance(value, timedelta):
        value = datetime.now().astimezone() - value
    if isinstance(value, date):
        value = value if isinstance(value, datetime) else datetime(value.year, value.month, value.day)
        return value.astimezone().isoformat()
    return value


def stored_context(
    find: Callable[[Parameters, int], Iterable[Json]], matches: Iterable[Json], lines: int, *, newest_first: bool
) -> Iterator[Json]:
    """Yield the sorted `matches`, each with up to `lines` messages of the whole log before and after it.

    `find` is `Client.find`. In its parameters, `after` means "next in the given order".
    """
    forward, backward = ("desc", "asc") if newest_first else ("asc", "desc")

    def precedes(first: Json, second: Json) -> bool:
        return bool(first["id"] > second["id"] if newest_first else first["id"] < second["id"])

    def excerpt() -> Iterator[tuple[Json, bool]]:
        """Yield the matches and their neighbours in order, each once, and each with whether it is a match."""
        last: Json = {}  # the last message that was yielded
        ahead: list[Json] = []  # The neighbours after `last` are held back, because they may be matches, too.
        for match in matches:
            between = [message for message in ahead if precedes(message, match)]
            if len(between) == len(ahead):
                # The match lies beyond those neighbours, so the messages before it have to be fetched.
                if between:
                    last = between[-1]
                # With one more than `lines`, `_near_matches` can tell that there is a gap.
                behind = find({"order": backward, "after": match["id"]}, lines + 1)
                unseen = [message for message in behind if not last or precedes(last, message)]
                between += reversed(unseen)
            yield from ((message, False) for message in between)
            yield match, True
            last = match
            ahead = list(find({"order": forward, "after": match["id"]}, lines))
        yield from ((message, False) for message in ahead)

    return _near_matches(excerpt(), lines) if lines else iter(matches)


def arriving_context(
    page_since: Callable[[str, Parameters], Json], position: str, search: Parameters, lines: int
) -> Iterator[Json]:
    """Yield the matches that arrive after a position, each with up to `lines` messages before and after it.

    This is `grep -C` for a live log. `page_since(position, parameters)` fetches a page of what arrived after a
    position, with the position to continue from as "next".
    """

    def arriving() -> Iterator[tuple[Json, bool]]:
        """Read the log twice: all messages, and the matches, which only the server can tell from the others."""
        read_to = searched_to = position
        matches: dict[str, Json] = {}
        while True:
            page = page_since(read_to, {"limit": str(PAGE_MESSAGES), "wait": str(WAIT_S)})
            read_to = page["next"]
            has_more = bool(page["messages"])
            while has_more:  # The search runs after the page was read, so that it covers all of the page.
                matching = page_since(searched_to, {**search, "limit": str(PAGE_MESSAGES)})
                matches |= {match["id"]: match for match in matching["messages"]}
                searched_to = matching["next"]
                has_more = matching["more"]
            for message in sorted(page["messages"], key=itemgetter("id")):  # a batch may arrive through several nodes
                match = matches.pop(message["id"], None)
                yield match or message, match is not None

    return _near_matches(arriving(), lines)


def _near_matches(messages: Iterable[tuple[Json, bool]], lines: int) -> Iterator[Json]:
    """Filter (message, is_match) pairs down to the matches and up to `lines` messages on each side of them."""
    held: deque[Json] = deque(maxlen=lines)  # the latest messages, which are the context if a match follows
    distance = None  # the number of messages since the last match; None before the first match
    for message, is_match in messages:
        if is_match:
            # Yield the held context and the match. The first of them is flagged if messages were skipped before it.
            first, *others = *held, message
            # Between two matches, `lines` messages after the one and `lines` before the other are shown.
            has_gap = distance is not None and distance > 2 * lines
            if has_gap:
                first = first | {"gap": True}
            yield first
            yield from others
            held.clear()
            distance = 0
            continue

        # Not a match: yield it at once if it closely follows one, or else hold it in case another match comes.
        if distance is not None:
            distance += 1
        if distance is not None and distance <= lines:
            yield message | {"context": True}
        else:
            held.append(message | {"context": True})


def advice_of(search: Search) -> Json:
    """Return the hint and the suggestion of a finished search, under the names that the server's JSON has for them."""
    advice = {
        "hint": search.hint,
        "suggestion": str(search.suggestion),
        "suggested_parameters": search.suggestion.parameters,
        "suggestion_is_table": search.suggestion.is_table,
        "suggestion_reasons": search.suggestion.reasons,
        "run_suggestion": search.suggestion.may_run,
    }
    return {name: value for name, value in advice.items() if value}
