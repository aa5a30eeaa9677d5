"""Combines several sources of the same type, such as all syslog listeners, into one source.

A pending request is saved with the name of its source. The name of a group stays the same when the options change, so
the next run always finds the source of that request.
"""

from collections import deque
from collections.abc import Callable, Container, Iterable
from typing import Any

from .source_interface import Batch, Source


class Group(Source):
    """Reads from its `members` in turn. `owner_of` finds the member that made a batch, possibly in the previous run."""

    def __init__(self, members: Iterable[Source], owner_of: Callable[[Batch], Source | None]) -> None:
        self._members, self._owner_of = deque(members), owner_of

    def poll(self, *, is_sending: bool) -> None:
        for member in self._members:
            member.poll(is_sending=is_sending)

    def read(self, most_bytes: int, refused: Container[str] = ()) -> Batch | None:
        """Return a batch from the next member in turn that has one, or None if none has."""
        for _ in range(len(self._members)):
            self._members.rotate(-1)
            if batch := self._members[-1].read(most_bytes, refused):
                return batch
        return None

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:
        if owner := self._owner_of(batch):
            owner.acknowledge(batch, results)

    def withdraw(self, batch: Batch) -> None:
        if owner := self._owner_of(batch):
            owner.withdraw(batch)

    def is_starting(self) -> bool:
        return any(member.is_starting() for member in self._members)

    def is_drained(self) -> bool:
        return all(member.is_drained() for member in self._members)

    def query_for(self, batch: Batch) -> str:
        owner = self._owner_of(batch)
        return owner.query_for(batch) if owner else ""

    def backlog_bytes(self) -> int:
        return sum(member.backlog_bytes() for member in self._members)

    def close(self) -> None:
        for member in self._members:
            member.close()
