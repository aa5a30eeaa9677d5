"""Decides who gives way when a list that all services share has reached its limit: those that take most of it.

A sender is known by its service, which a Sentry DSN fixes. The lines without a service count as one sender, None.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TypeVar

RowT = TypeVar("RowT")

# A read that reaches its limit is repeated without its largest services. This is the limit on all reads together.
MOST_READS = 4
MOST_LARGEST = 10  # Each service that a read leaves out takes a term of its search.


def largest(sizes: Mapping[str | None, int]) -> list[str | None]:
    """Return the largest service, followed by those that are at least half as large."""
    ordered = sorted(sizes, key=lambda service: (-sizes[service], service or ""))
    return [service for service in ordered[:MOST_LARGEST] if 2 * sizes[service] >= sizes[ordered[0]]]


def take_by_turns(
    rows: Sequence[RowT], limit: int, services_of: Callable[[RowT], Iterable[str | None]], *, reserved: int = 0
) -> list[RowT]:
    """Select up to `limit` rows: the first one of each service, then the second, and so on. They keep their order.

    A row of several services is selected when the first of them has its turn. The first `reserved` rows need no turn.
    """
    rows_so_far = Counter[str | None]()
    turns = [0] * reserved
    for row in rows[reserved:]:
        services = list(services_of(row)) or [None]
        turns.append(min(rows_so_far[service] for service in services))
        rows_so_far.update(services)
    selected = sorted(range(len(rows)), key=turns.__getitem__)[:limit]
    return [rows[index] for index in sorted(selected)]
