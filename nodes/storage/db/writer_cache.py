"""The state that a journal's writer keeps in memory, so that a commit need not read it from SQLite.

It includes the version vector and the ids of all erased messages. A transaction collects its effects in a `Change`,
which is applied to the `WriterCache` only after the commit.
"""

import sqlite3
from collections.abc import Collection, Iterable, Iterator, Set
from dataclasses import dataclass, field

from nodes.storage.db.metadata_tables import Version, last_arrival, meta
from nodes.storage.db.packed_erasure_records import ErasureIndex
from nodes.storage.db.schema import erasure_rows


class ErasedIds(Set[str]):
    """The set of the ids of all erased messages. One thread changes it, and any may read it.

    Recent ids are in a Python set. Older ones have been packed into pages, and are looked up in the `ErasureIndex`.
    """

    def __init__(self, packed: ErasureIndex) -> None:
        self._packed, self._unpacked, self._count = packed, set[str](), packed.distinct_ids

    def __contains__(self, message_id: object) -> bool:
        # In this order, because an id enters the index before it leaves the set.
        return message_id in self._unpacked or (isinstance(message_id, str) and message_id in self._packed)

    def __iter__(self) -> Iterator[str]:
        yield from (unpacked := self._unpacked.copy())
        yield from (message_id for message_id in self._packed if message_id not in unpacked)

    def __len__(self) -> int:
        return self._count

    def has_any(self, message_ids: Collection[str]) -> bool:
        """Return True if any of the ids is erased; fast for a batch of new ids."""
        if self._unpacked and not self._unpacked.isdisjoint(message_ids):
            return True

        # Old erasures are packed into pages, which are slower to search. New ids are usually above all of those.
        is_near = self._packed.pages and min(message_ids, default="") <= self._packed.last_id
        return bool(is_near) and any(message_id in self._packed for message_id in message_ids)

    def add(self, message_ids: Iterable[str]) -> set[str]:
        """Add ids; returns those that are new."""
        new = {message_id for message_id in message_ids if message_id not in self}
        self._unpacked |= new
        self._count += len(new)
        return new

    def note_packed(self, message_ids: Iterable[str]) -> None:
        """Free the memory of ids that the index has loaded."""
        self._unpacked.difference_update(message_ids)


@dataclass(slots=True)
class Change:
    """The effect of a transaction on the WriterCache.

    Attributes:
        removed: the ids of messages that left the log.
        announced: the ids in erasure records that were stored.
        erasure_rows, packed: the growth of the number of erasures in rows; the ids that moved into a page.
        expired_until: the highest id that its cut-offs cover in the topic `default`.
        is_deferred: it has left work for the compactor.
    """

    last_arrival: int
    expiring: bool
    swept: str = ""
    versions: dict[int, Version] = field(default_factory=dict)
    last_twin: str = ""
    expired: dict[int, int] = field(default_factory=dict)
    erased: set[str] = field(default_factory=set)
    announced: set[str] = field(default_factory=set)
    erasure_rows: int = 0
    packed: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    expired_until: str = ""
    is_deferred: bool = False


@dataclass(slots=True)
class WriterCache:
    """The part of the tables that the writer caches in memory; updated after a commit, never before.

    Attributes:
        versions: the incarnations.
        last_arrival: the highest arrival number that was given.
        last_twin: no id in the table `twins` is higher.
        expired: for each origin, the last sequence number that retention has removed.
        expiring: a cut-off still covers rows or blocks.
        erased: the ids of all erased messages.
        unannounced: those that were erased by their key, and that no erasure record names yet.
        erasure_rows: the number of erasure records that are not packed.
        superseded: the ids that were merged into unknown messages.
        old_floor: the highest id that was removed here without a replicated cut-off; see `migrations`.
        swept: the id at which a pending cut-off continues, so that it does not scan the messages that stay again.
    """

    versions: dict[int, Version]
    last_arrival: int
    last_twin: str
    expired: dict[int, int]
    expiring: bool
    erased: ErasedIds
    unannounced: set[str]
    erasure_rows: int
    superseded: frozenset[str]
    old_floor: str
    swept: str = ""

    def new_change(self) -> Change:
        """Return the change of a transaction that has done nothing yet."""
        return Change(self.last_arrival, self.expiring)

    def apply(self, change: Change) -> None:
        """Merge the effects of a committed transaction into the cache."""
        self.versions.update(change.versions)
        self.last_arrival = change.last_arrival
        self.expiring = change.expiring
        self.swept = change.swept
        self.last_twin = max(change.last_twin, self.last_twin)
        for origin, upto in change.expired.items():
            self.expired[origin] = max(upto, self.expired.get(origin, 0))
        if change.erased:
            # An id is *unannounced* if it was erased only because it shares an idempotency key with an erased message,
            # and no erasure record tells other replicas about it yet. Such a record may be in this same change.
            newly_erased = self.erased.add(change.erased)
            self.unannounced = (self.unannounced | newly_erased) - change.announced
        if change.packed:  # These erased ids have moved from rows into a compact page, which has its own index.
            self.erased.note_packed(change.packed)
        self.erasure_rows += change.erasure_rows


def read_cache(connection: sqlite3.Connection, packed: ErasureIndex) -> WriterCache:
    """Read the writer's cache from the tables of a journal that is being opened, and load the `packed` erasures."""
    rows = connection.execute("SELECT incarnation, number, upto FROM incarnations")
    packed.load(connection)
    announced = [row[0] for row in connection.execute(f"SELECT id FROM {erasure_rows(connection)}")]  # noqa: S608
    erased = ErasedIds(packed)
    erased.add(announced)
    # `add` returns the ids that are new. Here those were erased by their key, and no erasure record names them.
    unannounced = erased.add(row[0] for row in connection.execute("SELECT id FROM erased_keys"))
    return WriterCache(
        versions={incarnation: Version(number, upto) for incarnation, number, upto in rows},
        last_arrival=last_arrival(connection),
        last_twin=connection.execute("SELECT coalesce(max(id), '') FROM twins").fetchone()[0],
        expired=dict(connection.execute("SELECT target, max(upto) FROM cutoffs GROUP BY target")),
        expiring=bool(connection.execute("SELECT 1 FROM cutoffs WHERE pending").fetchone()),
        erased=erased,
        unannounced=unannounced,
        erasure_rows=len(announced),
        superseded=frozenset(message_id for (message_id,) in connection.execute("SELECT id FROM superseded")),
        old_floor=meta(connection).get("old_floor", ""),
    )
