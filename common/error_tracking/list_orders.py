"""The orders of the list of errors, and the rows that a list keeps when it is cut."""

from collections.abc import Callable, Iterable, Sequence
from heapq import nlargest
from typing import Any, Literal, TypeVar

ErrorOrder = Literal["new", "last", "occurrences", "users"]
SHARE_OF_LEADERS = 10  # In a list that is cut, the first rows of each order get one in this many places.

_Row = TypeVar("_Row")


def leaders(rows: Sequence[_Row], limit: int, measures: Iterable[Callable[[_Row], Any]]) -> list[_Row]:
    """Return the rows that a list of `limit` rows must keep, however it is sorted: the highest by each measure.

    Otherwise a year of one-off errors would push out an old one that is raging now. A row may be returned twice, and
    one whose measure is 0 or None does not lead.
    """
    if len(rows) <= limit:
        return []
    places = limit // SHARE_OF_LEADERS
    return [row for measure in measures for row in nlargest(places, filter(measure, rows), key=measure)]
