"""Defines how a mark is limited to one caller, route, remote host or host of its error.

These values come from messages, and a mark must hold no text of a message. So it stores only a hash of the value.
"""

from collections.abc import Iterable, Mapping
from typing import Literal

from msgspec import Struct

from common.error_tracking.marks.message_kind_hashes import value_hash_of
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS

LimitName = Literal["caller", "route", "remote_host", "host"]
DIMENSION_OF: dict[str, str] = {
    "caller": "@record(caller)",
    "route": "@record(route)",
    "remote_host": "@record(remote_host)",
    "host": "@host",
}

LimitValues = tuple[tuple[str, str], ...]  # what some lines have, such as (("route", "/cart"),)


class MarkLimit(Struct, frozen=True):
    """The only value for which a mark applies. `by` is a key of DIMENSION_OF."""

    by: str
    value_hash: str

    @classmethod
    def of(cls, by: str, value: str) -> "MarkLimit":
        return cls(by, value_hash_of(value))


def limit_values_in(cells: Mapping[str, object], names: Iterable[str]) -> LimitValues:
    """Pick the values of some limits from the cells of a table's row, whose columns are named like the limits."""
    return tuple((name, str(cells[name])[:VALUE_CHARACTERS]) for name in names if cells.get(name) is not None)
