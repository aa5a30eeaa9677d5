"""The messages around each match, as `grep -C` shows them.

Each message is yielded once. Those that do not match get `"context": true`, and one that follows omitted messages gets
`"gap": true`.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from typing import Any

from .search import PAGE_MESSAGES, Parameters

WAIT_S = 5  # of one request for new messages

Json = dict[str, Any]


def stored_context(
    find: Callable[[Parameters, int], Iterable[Json]], matches: Iterable[Json], lines: int, *, newest_first: bool
) -> Iterator[Json]:
    """Yield sorted matches, each between its neighbours in the whole log; `find` is that of a client."""
    forward, backward = ("desc", "asc") if newest_first else ("asc", "desc")

    def precedes(first: Json, second: Json) -> bool:
        return bool(first["id"] > second["id"] if newest_first else first["id"] < second["id"])

    def excerpt() -> Iterator[tuple[Json, bool]]:
        last: Json = {}
        ahead: list[Json] = []  # the neighbours after `last`, held back because they may be matches, too
        for match in matches:
            between = [message for message in ahead if precedes(message, match)]
            if len(between) == len(ahead):  # else the match is among them
                last = between[-1] if between else last
                behind = find({"order": backward, "after": match["id"]}, lines + 1)  # one more reveals a gap
                between += [message for message in behind if not last or precedes(last, message)][::-1]
            yield from ((message, False) for message in between)
            yield match, True
            last, ahead = match, list(find({"order": forward, "after": match["id"]}, lines))
        yield from ((message, False) for message in ahead)

    return _near_matches(excerpt(), lines) if lines else iter(matches)


def arriving_context(
    page_since: Callable[[str, Parameters], Json], position: str, search: Parameters, lines: int
) -> Iterator[Json]:
    """Yield the matches that arrive after a position, each between the messages that arrived around it."""

    def arriving() -> Iterator[tuple[Json, bool]]:
        read_to = searched_to = position
        matches: dict[str, Json] = {}
        while True:
            page = page_since(read_to, {"limit": str(PAGE_MESSAGES), "wait": str(WAIT_S)})
            read_to, has_more = page["next"], bool(page["messages"])
            while has_more:  # after reading the page, so that the search covers all of it
                found = page_since(searched_to, {**search, "limit": str(PAGE_MESSAGES)})
                matches |= {match["id"]: match for match in found["messages"]}
                searched_to, has_more = found["next"], found["more"]
            for message in sorted(page["messages"], key=itemgetter("id")):  # a batch may arrive through several nodes
                match = matches.pop(message["id"], None)
                yield match or message, match is not None

    return _near_matches(arriving(), lines)


def _near_matches(messages: Iterable[tuple[Json, bool]], lines: int) -> Iterator[Json]:
    """Yield the matches and up to `lines` messages on both sides; each message comes with whether it matches."""
    held: deque[Json] = deque(maxlen=lines)
    distance = None  # messages since the last match
    for message, is_match in messages:
        if is_match:
            first, *others = *held, message
            yield first | {"gap": True} if distance and distance > 2 * lines else first
            yield from others
            held.clear()
            distance = 0
        elif distance is not None and (distance := distance + 1) <= lines:
            yield message | {"context": True}
        else:
            held.append(message | {"context": True})
