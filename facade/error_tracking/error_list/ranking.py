"""Puts the kinds of errors in order, and chooses those that a list of `top` rows shows.

The order does not depend on `top`, so a short list has its rows in the same order as a long one.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Literal

from facade.query.pattern_rows import MEASURES, TemplateRow, cut, leaders

ErrorOrder = Literal["priority", "last", "first", "count", "users"]

SCREEN_ROWS = 10  # A service with more rows than these would push the others out of sight.
MANY_KINDS = 50  # With more kinds, the services share the places of a list that is cut, in the order "priority".
FLOOD_KINDS = 500  # With more, they do so in any order. So many kinds usually come from random text.


@dataclass(slots=True, eq=False, kw_only=True)
class CountedError(TemplateRow):
    """A row with all that decides its place. The members are those of `ErrorRow`."""

    occurrences: int
    users: int | None
    new: bool
    back: bool


MEASURE_OF: dict[str, Callable[[CountedError], Any]] = {
    "first": MEASURES["new"],
    "last": MEASURES["last"],
    "count": lambda row: row.occurrences,
    "users": lambda row: row.users or 0,
}


def ranked(rows: Iterable[CountedError], order: ErrorOrder, top: int) -> list[CountedError]:
    """Return the `top` rows of an order. The worst and the newest errors are among them."""
    ordered = sorted(rows, key=lambda row: (row.occurrences, row.first_ever_ms, row.template), reverse=True)
    if order == "priority":
        ordered = _by_priority(ordered)
    else:
        ordered.sort(key=MEASURE_OF[order], reverse=True)

    def first_rows(candidates: list[CountedError], limit: int, *, takes_turns: bool) -> list[CountedError]:
        back = [row for row in candidates if row.back and takes_turns]
        return cut(candidates, limit, leaders(candidates, limit, MEASURE_OF.values()) + back, takes_turns=takes_turns)

    # A request for the three most frequent errors must get exactly those, so services rarely share a short list.
    candidates = first_rows(ordered, max(top, FLOOD_KINDS), takes_turns=True)
    return first_rows(candidates, top, takes_turns=order == "priority" and len(ordered) > MANY_KINDS)


def _by_priority(most_frequent_first: list[CountedError]) -> list[CountedError]:
    """Order rows into three sections: those that are back, new ones and known ones.

    Each section goes by count, so that later one-off errors do not bury an outage. If one service would fill the
    screen, the services take turns in that section. In a flood, its rows beyond SCREEN_ROWS go after all sections.
    """
    places = {}  # for each row, its section and the number of rows that its services have before it in there
    rows_so_far = Counter[tuple[int, frozenset[str | None]]]()
    for row in most_frequent_first:
        section = _section_of(row)
        sender = section, frozenset(row.services)
        places[row] = section, rows_so_far[sender]
        rows_so_far[sender] += 1
    crowded_sections = {section for (section, _), count in rows_so_far.items() if count > SCREEN_ROWS}
    is_flood = len(places) > FLOOD_KINDS

    def position(row: CountedError) -> tuple[bool, int, int]:
        section, turn = places[row]
        return is_flood and turn >= SCREEN_ROWS, section, turn if section in crowded_sections else 0

    return sorted(most_frequent_first, key=position)


def _section_of(row: CountedError) -> int:
    if row.back:
        return 0
    return 1 if row.new else 2
