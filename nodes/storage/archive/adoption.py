"""Switches a node from its own files, or from replaced objects, to new objects of the archive, in one transaction.

Nodes seal independently, so a node joins each new object with its own files by id, column by column. Which rows of an
object are visible follows from what the node has now. It never needs an object that was replaced.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import DamagedError
from nodes.storage.archive import slots
from nodes.storage.archive.manifest import SLOTS, Slot
from nodes.storage.archive.slots import PendingSlot
from nodes.storage.db.tables import ARCHIVED_ARRIVAL, raise_meta_number
from nodes.storage.log import pending, tombstones, unsealed
from nodes.storage.log.reader import Log, within
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.sums import Sums, negated, total
from nodes.storage.values import IdRange, Stored
from nodes.storage.write import aliases


class _Match(NamedTuple):
    """What a file and an object have in common.

    Attributes:
        file: its entry before the match.
        own_rows, their_rows: the rows of the file, and of the object, with the messages that the object takes over.
        different: the rows of the object whose ids the file has with another content or key. The file keeps those.
        swaps: of the messages that are taken over, those that the two hold under different records.
        last_arrival: the highest arrival number in `own_rows`.
    """

    file: Segment
    own_rows: list[int]
    their_rows: list[int]
    different: list[int]
    swaps: list[tuple[Stored, Stored]]
    last_arrival: int


class _Joined(NamedTuple):
    """What a node has of one part of an object.

    Attributes:
        matches: with its files.
        hidden: the rows of the object that it does not show.
        has_erased, has_unmatched: whether one of those is erased, and whether the node has a row in no file.
        damage: why an overlapping object could not be searched for the same messages.
    """

    matches: list[_Match]
    hidden: set[int]
    has_erased: bool
    has_unmatched: bool
    damage: DamagedError | None


class Adoption:
    """Prepares and applies the switch for one group of slots. The caller holds the compactor's lock throughout."""

    def __init__(self, group: Sequence[PendingSlot]) -> None:
        self._group = group
        self._dropped = {change.listed.name: change.listed for change in group if change.listed}
        self._added: list[tuple[Slot, Segment, list[Sums]]] = []
        self._matches: list[tuple[_Match, list[Sums]]] = []
        self._files: dict[str, Segment] = {}  # the files with a match, without the rows that objects take over
        self._damage: DamagedError | None = None  # of an overlapping object, which may have some of the same messages

    def add(self, log: Log, slot: Slot, segment: Segment) -> bool:
        """Work out which rows of a new object are visible; False if some of its messages are not sealed here yet."""
        reader = log.file_reader(segment)
        near = list(catalog.overlapping(log.sql, segment.first_id[:-1], f"{segment.last_id}~"))
        # Another topic has one of the ids only if two nodes imported it at once. Only an upload looks for that.
        foreign = [other for other in near if other.topic != segment.topic and not other.is_block and not self._dropped]
        near = [other for other in near if other.topic == segment.topic]
        files = {
            other.name: self._files.get(other.name, other)
            for other in near
            if not (other.is_block or other.is_archived)
        }
        others = [other for other in near if other.is_archived and other.name not in self._dropped]
        # One manifest has each id once, so its objects, such as the runs of a set, are not compared with each other.
        earlier = [other for added, other, _ in self._added if added.number // SLOTS != slot.number // SLOTS]
        others += [*foreign, *earlier]
        matches, hidden, has_erased, has_unmatched = list[_Match](), set[int](), False, False
        for groups in reader.parts:  # one at a time, which bounds the memory
            if not (part := _join(log, reader, reader.rows_of(groups), files.values(), others)):
                return False
            self._damage = self._damage or part.damage
            matches += part.matches
            hidden |= part.hidden
            has_erased, has_unmatched = has_erased or part.has_erased, has_unmatched or part.has_unmatched
            files |= {match.file.name: match.file.hiding(match.own_rows) for match in part.matches}

        sources = [*self._dropped.values(), *(match.file for match in matches)]
        arrivals = [*(match.last_arrival for match in matches), *(old.newest_arrival for old in self._dropped.values())]
        is_claimed = all(source.has_claims for source in sources) and bool(self._dropped or not has_unmatched)
        entry = segment.hiding(hidden)._replace(
            urgent=has_erased, newest_arrival=max(arrivals, default=0), has_claims=is_claimed or not segment.keyed
        )
        sums = total([*slot.hours, *negated(reader.sums(sorted(hidden)))])
        taken = [
            (match, [] if len(match.own_rows) == match.file.messages else reader.sums(match.their_rows))
            for match in matches
        ]
        if len(reader.parts) == 1:
            reader.hashes("id")  # commits compare retries with the cached ones
        # No fetch can repeat this method from here on.
        self._added.append((slot, entry, sums))
        self._matches += taken
        self._files |= {match.file.name: files[match.file.name] for match in matches}
        return True

    def apply(self, log: LogWriter) -> None:
        """Switch, in a transaction; raises ChangedError if the sealer has changed one of the files meanwhile.

        Beside a damaged object, it raises DamagedError unless the new objects show exactly what the old ones do.
        """
        if self._damage:
            shown = total(hour for _, _, sums in self._added for hour in sums)
            if shown != total(catalog.total_hours(log.sql, self._dropped)):
                raise self._damage
        for match, sums in self._matches:
            log.require_unchanged([match.file])
            if len(match.own_rows) == match.file.messages:
                log.drop(match.file.name)
            else:
                log.hide(match.file.name, match.own_rows, sums)
            for own, theirs in match.swaps:
                aliases.swap(log, own, theirs)
            raise_meta_number(log.sql, ARCHIVED_ARRIVAL, match.last_arrival)
        for name in self._dropped:
            log.drop(name)
        for slot, segment, sums in self._added:
            is_stale = bool(pending.cutoffs_within(log.sql, segment, slot.spans))
            log.add(segment._replace(stale=int(is_stale)), slot.spans, sums)
        for change in self._group:
            slots.mark_followed(log.sql, change.slot)


def _join(
    log: Log, reader: FileReader, rows: range, files: Iterable[Segment], others: Iterable[Segment]
) -> _Joined | None:
    """Join rows of a new object with files and other objects; None if some of their messages are not sealed here."""
    theirs = reader.identities(rows)
    bounds = theirs["id"][0].as_py(), theirs["id"][-1].as_py()
    unresolved = set(log.pending.unresolved_between(*bounds))  # the compactor decides about those later

    def rows_of(message_ids: Collection[str]) -> set[int]:
        wanted = pa.array([message_id for message_id in message_ids if message_id not in unresolved], pa.string())
        return set(theirs["row"].filter(pc.is_in(theirs["id"], wanted)).to_pylist())

    if rows_of(unsealed.ids_between(log, *bounds)):
        return None
    files = (file for file in files if file.messages and IdRange(*bounds).overlaps(file.first_id, file.last_id))
    matches = [match for file in files if (match := _match(log.file_reader(file), reader, theirs))]
    matched = {row for match in matches for row in (*match.their_rows, *match.different)}
    erased = rows_of(tombstones.between(log, *bounds)) - matched
    hidden = erased | (rows_of(aliases.merged_between(log, *bounds)) - matched)
    hidden.update(row for match in matches for row in match.different)
    unmatched = sorted(set(rows) - matched - hidden)
    others = [other for other in others if other.messages and IdRange(*bounds).overlaps(other.first_id, other.last_id)]
    damage = None
    if unmatched and others:  # the archive has a message twice if it changed after its upload
        unmatched_ids = theirs["id"].take(pc.subtract(pa.array(unmatched), rows.start)).to_pylist()
        overlapping = (other for other in others if within(other, unmatched_ids))
        try:
            hidden |= rows_of([pair[0] for pair in log.find(overlapping, "id", unmatched_ids, log.stored_reader)])
        except DamagedError as error:
            damage = error
    return _Joined(matches, hidden, bool(erased), bool(unmatched), damage)


def _match(file: FileReader, archived: FileReader, theirs: pa.RecordBatch) -> _Match | None:
    """Join a file with the `identities` of consecutive rows of an object; None if they share no id."""
    if not (rows := file.rows_between(theirs["id"][0].as_py()[:-1], f"{theirs['id'][-1].as_py()}~")):
        return None
    own = file.identities(rows)
    their_rows = pc.index_in(own["id"], theirs["id"])
    if not len(own := own.filter(their_rows.is_valid())):
        return None
    theirs = theirs.take(their_rows.drop_null())
    is_same = pc.equal(own["key"].fill_null(""), theirs["key"].fill_null(""))
    for name in ("origin", "sequence"):
        is_same = pc.and_(is_same, pc.equal(own[name], theirs[name]))
    own_rows, taken_rows = (side["row"].filter(is_same).to_pylist() for side in (own, theirs))
    different, swaps = [], []
    if is_same.false_count:
        own_odd, their_odd = (side["row"].filter(pc.invert(is_same)).to_pylist() for side in (own, theirs))
        for own_row, their_row, ours, other in zip(
            own_odd, their_odd, file.stored(own_odd), archived.stored(their_odd), strict=True
        ):
            if ours.record._replace(sequence=0, term=0) == other.record._replace(sequence=0, term=0):
                own_rows.append(own_row)
                taken_rows.append(their_row)
                swaps.append((ours, other))
            else:
                different.append(their_row)
    return _Match(file.segment, own_rows, taken_rows, different, swaps, pc.max(own["arrival"]).as_py())
