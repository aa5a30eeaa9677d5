"""Tells a read which messages to leave out, because their removal is committed but not yet applied to the storage.

A commit never opens a segment, so a removal holds from its commit on, whether or not its segment can be read. The
commit only notes one of these, and the compactor applies it later:

- A *cut-off* of retention. It *covers* the records of one origin and topic with a sequence number up to `upto` and an
  id up to `bound`.
- An *unresolved* id, whose copies in sealed segments are erased or may be duplicates.

An *alias* is a second record of the same message. A message stays as long as any of its records is not covered.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable
from functools import cached_property

from nodes.storage.db.metadata_tables import IN_LIST, as_list
from nodes.storage.db.schema import CUTOFF_COLUMNS
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.reader_interface import Probe, Reader
from nodes.storage.value_types import Cutoff, Unresolved

# The topic of the alias `a`.
ALIAS_TOPIC = "coalesce((SELECT topic FROM alias_topics WHERE origin = a.origin AND sequence = a.sequence), '')"
_COVERED = """EXISTS (SELECT 1 FROM incarnations AS i CROSS JOIN cutoffs AS c ON c.target = i.incarnation
    WHERE {0} AND i.number = {1}.origin AND {1}.sequence <= c.upto AND {2} <= c.bound AND {3} = c.topic)"""
# A message stays as long as any of its records does.
_SURVIVING_ALIASES = f"""FROM aliases AS a LEFT JOIN twins AS t USING (origin, sequence)
    WHERE NOT {_COVERED.format("1", "a", "coalesce(t.id, a.id)", ALIAS_TOPIC)}"""
_UNEXPIRED = f"""(NOT {_COVERED.format("c.pending", "messages", "messages.id", "messages.topic")}
    OR EXISTS (SELECT 1 {_SURVIVING_ALIASES} AND a.id = messages.id))"""


class PendingRemovals:
    """The pending removals of one snapshot."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._sql = connection

    @cached_property
    def cutoffs(self) -> list[Cutoff]:
        """The cut-offs that may still cover rows or blocks."""
        query = f"SELECT {CUTOFF_COLUMNS} FROM cutoffs WHERE pending"  # noqa: S608 (a constant)
        return list(map(Cutoff._make, self._sql.execute(query)))

    @property
    def row_condition(self) -> str:
        """An SQL condition on the table `messages` that is false for expired rows."""
        return _UNEXPIRED if self.cutoffs else "1"

    @cached_property
    def has_unresolved(self) -> bool:
        return bool(self._sql.execute("SELECT 1 FROM unresolved").fetchone())

    def unresolved_between(self, first: str, last: str, *, only_erased: bool = False) -> list[str]:
        """Return the unresolved ids within two inclusive bounds, in their order."""
        query = "SELECT id FROM unresolved WHERE id BETWEEN ? AND ? AND is_erased >= ?"
        return [row[0] for row in self._sql.execute(query, (first, last, only_erased))] if self.has_unresolved else []

    def cutoffs_of(self, segment: Segment) -> list[Cutoff]:
        """Return the cut-offs that may cover rows which the mask of a segment still shows."""
        if segment.is_block:
            return [cutoff for cutoff in self.cutoffs if _reaches(cutoff, segment)]
        return cutoffs_within(self._sql, segment, catalog.spans(self._sql, segment.name)) if segment.stale else []

    def has_expired(self, segment: Segment) -> bool:
        """Return True if the catalog alone shows that cut-offs remove all messages of a segment."""
        if not (cutoffs := self.cutoffs_of(segment)):
            return False
        return covers_all(cutoffs, segment, catalog.spans(self._sql, segment.name)) and not self.kept_ids(segment)

    def kept_ids(self, segment: Segment) -> list[str]:
        """Return the ids within the bounds of a segment that an alias keeps, whatever happens to their own records."""
        query = f"SELECT DISTINCT a.id {_SURVIVING_ALIASES} AND a.id BETWEEN ? AND ? AND {ALIAS_TOPIC} = ?"
        return [row[0] for row in self._sql.execute(query, (segment.first_id, segment.last_id, segment.topic))]

    def covered_rows(self, reader: Reader) -> tuple[set[int], set[int]]:
        """Return two sets of row numbers for a segment: the rows that pending cut-offs remove, and those they spare.

        A cut-off of retention removes records, and a message that was sent twice has a second record, an *alias*. A row
        is spared if its own record is removed but an alias is not. Rows that no cut-off reaches are in neither set.
        """
        covered = {row for cutoff in self.cutoffs_of(reader.segment) for row in reader.covered(cutoff)}
        kept_ids = self.kept_ids(reader.segment) if covered else []
        if not kept_ids:
            return covered, set()
        kept = covered.intersection(row for _, row in reader.find("id", Probe(kept_ids)))
        return covered - kept, kept


def cutoffs_of_origins(
    connection: sqlite3.Connection, origins: Collection[int], topic: str | None = None
) -> list[Cutoff]:
    """Return the cut-offs for the records of some origins, in one topic or in all, by descending `upto`.

    A cut-off is left out if another of the same origin and topic reaches at least as far in both sequence and id.
    """
    query = f"""SELECT {CUTOFF_COLUMNS} FROM cutoffs WHERE target IN ({", ".join(map(str, origins))})
        AND topic = coalesce(?, topic) ORDER BY upto DESC, bound DESC"""  # noqa: S608 (integers)

    # The rows come by descending sequence number, so every earlier one reaches at least as far in that. A cut-off
    # therefore adds something only if its id bound is higher than all before it.
    cutoffs = []
    highest_bounds = defaultdict[tuple[int, str], str](str)
    for cutoff in map(Cutoff._make, connection.execute(query, (topic,))):
        if cutoff.bound > highest_bounds[cutoff.origin, cutoff.topic]:
            highest_bounds[cutoff.origin, cutoff.topic] = cutoff.bound
            cutoffs.append(cutoff)
    return cutoffs


def cutoffs_within(connection: sqlite3.Connection, segment: Segment, spans: Collection[Span]) -> list[Cutoff]:
    """Return the cut-offs that may remove records of a segment, judging only by the catalog.

    `spans` are the ranges (after, upto] of sequence numbers that the segment has of each origin. A cut-off qualifies if
    it has the segment's topic, reaches its first id, and reaches into a span of its own origin.
    """
    return [
        cutoff
        for cutoff in cutoffs_of_origins(connection, {span.origin for span in spans}, segment.topic)
        if _reaches(cutoff, segment)
        and any(span.origin == cutoff.origin and span.after < cutoff.upto for span in spans)
    ]


def covers_all(cutoffs: Collection[Cutoff], segment: Segment, spans: Iterable[Span]) -> bool:
    """Return True if cut-offs cover every record within the bounds of a segment."""
    beyond = [cutoff for cutoff in cutoffs if cutoff.topic == segment.topic and segment.last_id <= cutoff.bound]
    return all(any(cutoff.origin == span.origin and span.upto <= cutoff.upto for cutoff in beyond) for span in spans)


def unresolved_page(connection: sqlite3.Connection, after: str, limit: int) -> list[Unresolved]:
    """Return the first unresolved entries above an id."""
    query = "SELECT id, key, made_ms, is_erased FROM unresolved WHERE id > ? ORDER BY id LIMIT ?"
    return list(map(Unresolved._make, connection.execute(query, (after, limit))))


def unresolved_among(connection: sqlite3.Connection, message_ids: Iterable[str]) -> set[str]:
    """Return the subset of the ids that is unresolved."""
    query = f"SELECT id FROM unresolved WHERE id {IN_LIST}"  # noqa: S608 (a constant)
    return {row[0] for row in connection.execute(query, (as_list(message_ids),))}


def _reaches(cutoff: Cutoff, segment: Segment) -> bool:
    return cutoff.topic == segment.topic and segment.first_id <= cutoff.bound
