"""Switches a node from its own files, or from replaced objects, to new objects of the archive, in one transaction.

This is called *adopting* the objects. Nodes seal independently, so their files differ. A node therefore joins each new
object with its own files by id, hides the common messages in the files, and shows them in the object. Which rows of an
object are visible follows from what the node has now. It never needs an object that was replaced.

In this file, *local* rows are those of a node's own file, and *object* rows those of the new object. A *slot* is the
numbered entry of an object in the archive's manifests.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import DamagedError
from nodes.storage.archive import manifest_state
from nodes.storage.archive.manifest import SLOTS, Slot
from nodes.storage.archive.manifest_state import PendingSlot
from nodes.storage.db.metadata_tables import ARCHIVED_ARRIVAL, raise_meta_number
from nodes.storage.log import messages_still_in_sqlite, pending_removals, tombstones
from nodes.storage.log.reader import Log, within
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.hourly_checksums import Sums, negated, total
from nodes.storage.value_types import IdRange, Stored, just_above, just_below
from nodes.storage.write import duplicate_records


class _Match(NamedTuple):
    """What a local file and an object have in common.

    Attributes:
        file: its catalog entry before the match.
        local_rows, object_rows: the rows of the file, and of the object, with the messages that the object takes over.
        different: the rows of the object whose ids the file has with another content or key. The file keeps those.
        swaps: (local, archived) pairs of the messages that are taken over, but that the two hold under different
            records. The local record becomes an alias.
        last_arrival: the highest arrival number that one of the shared ids has in the file.
    """

    file: Segment
    local_rows: list[int]
    object_rows: list[int]
    different: list[int]
    swaps: list[tuple[Stored, Stored]]
    last_arrival: int

    @property
    def empties_file(self) -> bool:
        """True if the object takes over all messages that the file still shows."""
        return len(self.local_rows) == self.file.messages


class _AddedObject(NamedTuple):
    """A new object: its slot, its catalog entry with this node's mask, and the hourly sums of its visible rows."""

    slot: Slot
    entry: Segment
    sums: list[Sums]


class _Joined(NamedTuple):
    """What a node has of one part of an object.

    Attributes:
        matches: what the part has in common with each local file.
        hidden: the rows of the object that the node must not show.
        has_erased: one of the hidden rows is erased.
        has_unmatched: the part has a message that is in no local file, and is neither erased nor merged.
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
        self._replaced_objects = {change.listed.name: change.listed for change in group if change.listed}
        self._added: list[_AddedObject] = []
        self._matches: list[tuple[_Match, list[Sums]]] = []  # each with the hourly sums that its file loses
        self._files: dict[str, Segment] = {}  # the files with a match, without the rows that objects take over
        self._damage: DamagedError | None = None  # of an overlapping object, which may have some of the same messages

    def add(self, log: Log, slot: Slot, segment: Segment) -> bool:
        """Work out which rows of a new object are visible, and which rows of local files it takes over.

        It only notes the result for `apply`. Returns False if some of the object's messages are not sealed here yet.
        """
        reader = log.file_reader(segment)
        files, others = self._neighbours(log, slot, segment)

        # Join the object with the local files. `hidden` collects the rows of the object that this node must not show.
        matches: list[_Match] = []
        hidden = set[int]()
        has_erased = False
        has_unmatched = False
        for groups in reader.parts:  # Joining one part at a time bounds the memory.
            part = _join(log, reader, reader.rows_of(groups), files.values(), others)
            if not part:
                return False
            self._damage = self._damage or part.damage
            matches += part.matches
            hidden |= part.hidden
            has_erased |= part.has_erased
            has_unmatched |= part.has_unmatched
            for match in part.matches:
                # Later parts must not match the same local rows again.
                files[match.file.name] = match.file.hiding(match.local_rows)

        entry = self._catalog_entry(segment.hiding(hidden), matches, has_erased=has_erased, has_unmatched=has_unmatched)

        # The catalog keeps a message count and a checksum for each hour, with which replicas compare their logs. These
        # sums of the visible rows are those of the whole object, minus those of the hidden rows.
        visible_sums = total([*slot.hours, *negated(reader.sums(sorted(hidden)))])
        # A file that is emptied is dropped with all of its sums, so they need not be computed.
        matches_with_sums = [(match, [] if match.empties_file else reader.sums(match.object_rows)) for match in matches]
        if len(reader.parts) == 1:
            reader.hashes("id")  # This caches the hashes, with which commits compare the ids of retries.

        # A read above may miss data in the bucket, and then this method is run again. So its results are added last.
        self._added.append(_AddedObject(slot, entry, visible_sums))
        self._matches += matches_with_sums
        self._files |= {match.file.name: files[match.file.name] for match in matches}
        return True

    def _catalog_entry(
        self, segment: Segment, matches: list[_Match], *, has_erased: bool, has_unmatched: bool
    ) -> Segment:
        """Complete the catalog entry of a new archived object with what only this node knows about its messages.

        Until now those messages were in local files, for which there are `matches`, or in older objects that the new
        one replaces. `has_erased` says that some of them are erased, and `has_unmatched` that some are in no local
        file.
        """
        replaced = list(self._replaced_objects.values())

        # The newest arrival number at this node tells whether clients may still retry the object's messages.
        arrivals = [match.last_arrival for match in matches] + [old.newest_arrival for old in replaced]

        # `has_claims` means that a segment's idempotency keys are in this node's index of keys. The object inherits
        # that only if all its messages come from segments that have it, or if it has no keys at all.
        sources = replaced + [match.file for match in matches]
        is_all_from_sources = bool(replaced) or not has_unmatched
        are_keys_indexed = is_all_from_sources and all(source.has_claims for source in sources)
        return segment._replace(
            urgent=has_erased,  # This asks for a prompt rewrite, to remove the erased text.
            newest_arrival=max(arrivals, default=0),
            has_claims=are_keys_indexed or not segment.keyed,
        )

    def _neighbours(self, log: Log, slot: Slot, segment: Segment) -> tuple[dict[str, Segment], list[Segment]]:
        """Find the segments that may have the same ids as a new object.

        Returns: the local files of its topic by name, from which it takes messages over, and the other segments, which
            keep theirs.
        """
        near = list(catalog.overlapping(log.sql, just_below(segment.first_id), just_above(segment.last_id)))
        sealed = [other for other in near if not other.is_block]
        in_topic = [other for other in sealed if other.topic == segment.topic]
        files = {file.name: self._files.get(file.name, file) for file in in_topic if not file.is_archived}
        others = [other for other in in_topic if other.is_archived and other.name not in self._replaced_objects]
        # Another topic has one of the ids only if two nodes imported it at once. Only an upload looks for that.
        is_upload = not self._replaced_objects
        if is_upload:
            others += [other for other in sealed if other.topic != segment.topic]
        # Also compare with the objects that were added earlier in this switch, unless they come from the same manifest,
        # which has each id only once. Dividing a slot's number by SLOTS gives the number of its manifest.
        manifest_number = slot.number // SLOTS
        others += [added.entry for added in self._added if added.slot.number // SLOTS != manifest_number]
        return files, others

    def apply(self, log: LogWriter) -> None:
        """Make the switch that `add` has prepared. The caller provides the transaction.

        Raises:
            ChangedError: the sealer has changed one of the local files meanwhile.
            DamagedError: a damaged object could not be searched for duplicates, and the new objects do not show
                exactly what the replaced ones do.
        """
        # Without the damaged object, duplicates could not be ruled out. Go on only if the hourly counts and checksums
        # prove that the new objects show just what the replaced ones did.
        if self._damage:
            new_sums = total(hour for added in self._added for hour in added.sums)
            if new_sums != total(catalog.total_hours(log.sql, self._replaced_objects)):
                raise self._damage

        # Take the archived messages out of the local files, and drop the replaced objects.
        for match, sums in self._matches:
            log.require_unchanged([match.file])
            if match.empties_file:
                log.drop(match.file.name)
            else:
                log.hide(match.file.name, match.local_rows, sums)

            # A message that was sent twice has two records. If the object has the other one, that now holds it.
            for local, archived in match.swaps:
                duplicate_records.swap(log, local, archived)

            # Archived messages lose their local arrival numbers, so a later read by such a number must fail.
            raise_meta_number(log.sql, ARCHIVED_ARRIVAL, match.last_arrival)
        for name in self._replaced_objects:
            log.drop(name)

        # List the new objects. One that a retention cut-off may cover is stale until the compactor has applied that.
        for slot, segment, sums in self._added:
            is_stale = bool(pending_removals.cutoffs_within(log.sql, segment, slot.spans))
            log.add(segment._replace(stale=int(is_stale)), slot.spans, sums)
        for change in self._group:
            manifest_state.mark_slot_applied(log.sql, change.slot)


def _join(
    log: Log, reader: FileReader, rows: range, files: Iterable[Segment], others: Iterable[Segment]
) -> _Joined | None:
    """Compare consecutive rows of a new object with the local `files`, and with `others` that keep their messages.

    The object must show each message that the node should have, but none that it has removed or shows elsewhere:

        the node has the row's id                        the object's row is
        in a local file, as the same message             shown, and takes over from the file
        in a local file, with another content or key     hidden, because the file keeps its message
        as erased, or merged into another message        hidden
        in one of `others`                               hidden, because that one shows it
        nowhere                                          shown

    Two messages are *merged* if they have the same idempotency key and content: only one of their ids is still shown.
    An id is *unresolved* if a commit has erased it or may have stored it twice, and the compactor has yet to look for
    its sealed copies. Such an id is compared only with the local files, and the compactor decides the rest later.

    Returns None if the node still has some of these messages in SQLite. They must be sealed first.
    """
    identities = reader.identities(rows)
    id_range = IdRange(identities["id"][0].as_py(), identities["id"][-1].as_py())
    unresolved = set(log.pending.unresolved_between(*id_range))

    def rows_of(message_ids: Collection[str]) -> set[int]:
        """Return the object's rows with these ids, except for the unresolved ones."""
        wanted = pa.array([message_id for message_id in message_ids if message_id not in unresolved], pa.string())
        return set(identities["row"].filter(pc.is_in(identities["id"], wanted)).to_pylist())

    if rows_of(messages_still_in_sqlite.ids_between(log, *id_range)):
        return None

    # Match the rows with each local file whose ids overlap theirs.
    matches: list[_Match] = []
    in_local_files = set[int]()  # the object's rows whose ids a local file has, whether they are shown or hidden
    hidden = set[int]()
    for file in files:
        if not (file.messages and id_range.overlaps(file.first_id, file.last_id)):
            continue
        match = _match(log.file_reader(file), reader, identities)
        if match:
            matches.append(match)
            in_local_files.update(match.object_rows, match.different)
            hidden.update(match.different)

    # A message that is in no local file may have been erased here, or merged into another message.
    erased = rows_of(tombstones.between(log, *id_range)) - in_local_files
    merged = rows_of(duplicate_records.merged_between(log, *id_range)) - in_local_files
    hidden |= erased | merged

    # Or another object already shows it: the archive has a message twice if it changed after its upload.
    unmatched = sorted(set(rows) - in_local_files - hidden)
    others = [other for other in others if other.messages and id_range.overlaps(other.first_id, other.last_id)]
    damage = None
    if unmatched and others:
        # `identities` begins at the object's row `rows.start`, so the row numbers are shifted to index it.
        unmatched_ids = identities["id"].take(pc.subtract(pa.array(unmatched), rows.start)).to_pylist()
        overlapping = (other for other in others if within(other, unmatched_ids))
        try:
            duplicates = log.find(overlapping, "id", unmatched_ids, log.stored_reader)
            hidden |= rows_of([message_id for message_id, _ in duplicates])
        except DamagedError as error:
            damage = error
    return _Joined(matches, hidden, has_erased=bool(erased), has_unmatched=bool(unmatched), damage=damage)


def _match(file: FileReader, new_object: FileReader, identities: pa.RecordBatch) -> _Match | None:
    """Find the messages that a local file shares with some consecutive rows of an object; None if they share no id.

    `identities` has the columns id, key, origin, sequence and row of those rows. An equal id may be the same record,
    the same message under another record because it was sent twice (a swap), or a different message.
    """
    first_id = identities["id"][0].as_py()
    last_id = identities["id"][-1].as_py()
    rows = file.rows_between(just_below(first_id), just_above(last_id))
    if not rows:
        return None

    # For each local id, find its position among the object's ids. It is null if the object lacks that id.
    local = file.identities(rows)
    positions = pc.index_in(local["id"], identities["id"])
    local = local.filter(positions.is_valid())
    if not len(local):
        return None
    archived = identities.take(positions.drop_null())  # Now `local` and `archived` have the same ids, row by row.

    is_same = _are_same_records(local, archived)
    local_rows = local["row"].filter(is_same).to_pylist()
    object_rows = archived["row"].filter(is_same).to_pylist()

    # The remaining pairs are decoded. They are one message if only their sequence numbers and terms differ.
    different = []
    swaps = []
    if is_same.false_count:
        differs = pc.invert(is_same)
        local_rest = local["row"].filter(differs).to_pylist()
        object_rest = archived["row"].filter(differs).to_pylist()
        pairs = zip(local_rest, object_rest, file.stored(local_rest), new_object.stored(object_rest), strict=True)
        for local_row, object_row, in_file, in_object in pairs:
            if in_file.record._replace(sequence=0, term=0) == in_object.record._replace(sequence=0, term=0):
                local_rows.append(local_row)
                object_rows.append(object_row)
                swaps.append((in_file, in_object))
            else:
                different.append(object_row)
    return _Match(file.segment, local_rows, object_rows, different, swaps, pc.max(local["arrival"]).as_py())


def _are_same_records(local: pa.RecordBatch, archived: pa.RecordBatch) -> pa.BooleanArray:
    """Compare two batches row by row: True where the key, the origin and the sequence number are equal.

    Nearly always they are, which proves without decoding a text that both have the very same record.
    """
    is_same = pc.equal(local["key"].fill_null(""), archived["key"].fill_null(""))
    for name in ("origin", "sequence"):
        is_same = pc.and_(is_same, pc.equal(local[name], archived[name]))
    return is_same
