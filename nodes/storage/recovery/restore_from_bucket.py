"""Restores a journal from the archive's bucket alone, when no node and no backup is left.

It lists the archived objects in the new catalog, and reads only small parts of some of them, to hide messages that were
uploaded twice. It compares ids only within a topic, as merges of objects do. So an id that two nodes imported into
different topics at the same moment may appear in both.
"""

import asyncio
import contextlib
import itertools
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from common.cluster.cluster_ids import ClusterId
from common.errors import DamagedError, StoreError
from common.flow_control.batches import batched
from common.ids import previous
from common.protocol.cluster_identity import Certainty
from common.protocol.log_message import content_bytes
from common.protocol.replication import Record
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES
from nodes.storage.archive import local_segment_copies, manifest, manifest_state, recent_messages_file
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.recovery import copying_journal_files, database_inspection
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Segment, Tier
from nodes.storage.segments.hourly_checksums import Sums
from nodes.storage.transaction_runner import StorageEngine
from nodes.storage.value_types import Range, Unresolved, just_above, just_below, key_time_ms

AT_ONCE = 8  # This many objects are compared with their neighbours at a time.


class _RepeatedRows(NamedTuple):
    """The rows of an object whose messages the archive has again in a later copy, and their hourly sums."""

    object_name: str
    rows: list[int]
    sums: list[Sums]


async def restore_journal(
    bucket: Bucket, cluster: str, path: Path, *, allows_missing: bool = False
) -> tuple[database_inspection.Manifest, Head]:
    """Make the journal at a path; returns what it holds, and the head of the archive. The bucket is only read.

    Raises:
        StoreError: the archive is empty, incomplete or cannot be read.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent, prefix=f"{path.name}.restore-") as folder:
        with contextlib.closing(
            SqliteJournal(Path(folder, database_inspection.DATABASE), cluster, "", remote=bucket)
        ) as journal:
            head = await fill(journal, bucket, allows_missing=allows_missing)
        return copying_journal_files.copy_to_journal(Path(folder), path), head


async def fill(journal: SqliteJournal, bucket: Bucket, *, allows_missing: bool = False) -> Head:
    """Give an empty journal the content of an archive, and return the archive's head; raises StoreError.

    With `allows_missing`, it also lists the objects that the bucket has lost.
    """
    numbers = manifest.numbers(bucket)
    if not numbers:
        raise StoreError(f"{bucket.url} has no manifest: expected the `url` in [archive] of the cluster")

    # Read the combined manifests, and the spool with the newest messages of quiet topics.
    archive = await local_segment_copies.read_sum(journal.engine, bucket, numbers[-1])
    head = archive.head
    spooled = await journal.request(partial(recent_messages_file.read, bucket, head.spool)) if head.spool else {}

    # The AHEAD records are messages of internal topics beyond the archive's version vector. They are stored last.
    ahead = spooled.pop(recent_messages_file.AHEAD, [])
    # This commit stores the spooled messages as rows, and gives the journal the archive's version vector.
    ranges = [Range(origin, 0, upto, tuple(spooled.get(origin, ()))) for origin, upto in head.vector.items()]
    await journal.commit(ranges, None)

    # List the objects in the catalog, and hide the messages that the archive has twice: under one id, or as twins,
    # which are two ids with the same idempotency key and content.
    missing = {slot.name for slot in archive.slots}.difference(bucket.names(HISTORY))
    if missing and not allows_missing:
        raise StoreError(f"the object {min(missing)} is missing")
    await journal.engine.in_transaction(partial(_list_all, archive=archive))
    await journal.maintenance.forget_keys(time.time())  # Old idempotency keys must not count as in use.
    spooled_records = list(itertools.chain.from_iterable(spooled.values()))
    await _hide_repeated(journal.engine, spooled_records, missing)
    await _merge_twins(journal.engine, archive.twins)
    # The AHEAD messages and some of the removals are beyond the vector, so they become records of a new origin.
    await _commit_under_new_origin(journal, [*ahead, *archive.removals])

    # Apply the removals, and restore the cluster id.
    await _settle(journal.engine)
    if archive.family:
        await journal.cluster.store_cluster_id(ClusterId(archive.family, Certainty.COPIED))
    return head


async def _commit_under_new_origin(journal: SqliteJournal, records: list[Record]) -> None:
    """Number records from 1 under a new origin, and commit them page by page.

    This is for records that the archive's version vector may not cover, so that they cannot keep their own numbers.
    """
    origin = await journal.new_incarnation()
    sequence = 0
    for page in batched(records, content_bytes, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
        numbered = tuple(record._replace(sequence=number) for number, record in enumerate(page, sequence + 1))
        await journal.commit([Range(origin, sequence, sequence + len(numbered), numbered)], None)
        sequence += len(numbered)


def _list_all(log: LogWriter, archive: ArchiveManifest) -> None:
    """Add all objects of the archive to the catalog, and record that its manifests have been followed."""
    manifest_state.note(log, archive)
    for slot, _ in manifest_state.pending(log):
        if segment := slot.segment:
            # An object with idempotency keys is flagged as not indexed yet, so that the compactor indexes them.
            log.add(segment._replace(has_claims=not segment.keyed), slot.spans, slot.hours)
        manifest_state.mark_slot_applied(log.sql, slot)


async def _hide_repeated(engine: StorageEngine, spooled: Sequence[Record], missing: set[str]) -> None:
    """Hide the earlier copy of each message that the archive has twice, because it changed after its first upload.

    The later copy is in a later object, or among the `spooled` records. Objects in `missing` are skipped.
    """

    def hide(log: LogWriter, repeated: Sequence[_RepeatedRows]) -> None:
        for name, rows, sums in repeated:
            log.hide(name, rows, sums)

    # First, objects yield to later objects. Only those that overlap can share a message.
    objects = await engine.in_background(lambda log: _overlapping(catalog.in_tier(log.sql, Tier.OBJECT)))
    objects = [segment for segment in objects if segment.name not in missing]
    for start in range(0, len(objects), AT_ONCE):
        checks = (
            engine.in_background(partial(_find_repeated_rows, segment=segment, lost_objects=missing))
            for segment in objects[start : start + AT_ONCE]
        )
        repeated = [result for result in await asyncio.gather(*checks) if result.rows]
        if repeated:
            await engine.in_transaction(partial(hide, repeated=repeated))

    # Then objects yield to the spool, whose messages are rows by now.
    for topic in sorted({record.topic for record in spooled}):
        message_ids = [record.id for record in spooled if record.topic == topic]
        try:
            repeated = await engine.in_background(partial(_with_ids, topic=topic, message_ids=message_ids))
            if repeated:
                await engine.in_transaction(partial(hide, repeated=repeated))
        # An object cannot be read, so note the ids as possible duplicates. Reads then hide their archived copies, and
        # the compactor tries again later.
        except DamagedError:
            unresolved = [Unresolved(message_id) for message_id in message_ids]
            await engine.in_transaction(partial(LogWriter.defer, entries=unresolved))


def _overlapping(objects: Iterable[Segment]) -> list[Segment]:
    """Return the objects whose range of ids overlaps that of another object in the same topic.

    The files of one large segment (a set of runs) count as one object, so their overlap with each other is ignored.
    """
    by_segment = defaultdict[tuple[str, str], list[Segment]](list)
    for segment in objects:
        by_segment[segment.topic, segment.run_set or segment.name].append(segment)

    # In a chain, each segment begins before an earlier one has ended.
    chains: list[list[list[Segment]]] = []
    chain_end = ("", "")  # a topic and an id
    starts = sorted((topic, min(file.first_id for file in files), name) for (topic, name), files in by_segment.items())
    for topic, first_id, name in starts:
        files = by_segment[topic, name]
        if (topic, first_id) > chain_end:
            chains.append([])
        chains[-1].append(files)
        chain_end = max(chain_end, (topic, max(file.last_id for file in files)))

    overlapping: list[Segment] = []
    for chain in chains:
        if len(chain) > 1:
            for files in chain:
                overlapping += files
    return overlapping


def _with_ids(log: Log, topic: str, message_ids: Sequence[str]) -> list[_RepeatedRows]:
    """Find the rows with these ids in the objects of a topic."""
    objects = log.within([topic]).containing(message_ids, [Tier.OBJECT])
    places = (place for _, place in log.find(objects, "id", message_ids, log.stored_reader))
    repeated = []
    for reader, its_places in itertools.groupby(places, lambda place: place.reader):
        rows = sorted(place.row for place in its_places)
        repeated.append(_RepeatedRows(reader.segment.name, rows, reader.sums(rows)))
    return repeated


def _find_repeated_rows(log: Log, segment: Segment, lost_objects: set[str]) -> _RepeatedRows:
    """Find the rows of an archived object whose messages were uploaded again, in a later object of the same topic.

    The caller hides those rows. A copy in one of the `lost_objects`, which the bucket lacks, does not count.
    """
    later_objects = _later_overlapping_objects(log, segment, lost_objects)
    if not later_objects:
        return _RepeatedRows(segment.name, [], [])

    # Only the ids within the range of the later objects can be repeated.
    reader = log.file_reader(segment)
    after = just_below(min(other.first_id for other in later_objects))
    before = just_above(max(other.last_id for other in later_objects))
    candidate_rows = reader.rows_between(after, before)
    reader.require(["id"], reader.groups_of(candidate_rows))  # Download all their ids together.

    # Compare one part of the file (a range of row groups) at a time, which bounds the memory.
    repeated_rows = list[int]()
    for row_groups in reader.parts:
        first_id = reader.footer.first_ids[row_groups[0]]
        last_id = reader.footer.last_ids[row_groups[-1]]
        overlapping = [other for other in later_objects if other.first_id <= last_id and first_id <= other.last_id]
        if not overlapping:
            continue

        # Read this part's ids within the bounds, and look them up in the later objects that overlap the part.
        part_after = max(after, previous(first_id))
        part_before = min(before, just_above(last_id))
        row_by_id = dict(reader.by_id(part_after, part_before, newest_first=False))
        duplicates = log.find(overlapping, "id", row_by_id, log.stored_reader)
        repeated_rows += sorted({row_by_id[message_id] for message_id, _ in duplicates})
    return _RepeatedRows(segment.name, repeated_rows, reader.sums(repeated_rows))


def _later_overlapping_objects(log: Log, segment: Segment, lost_objects: set[str]) -> list[Segment]:
    """Return the objects of the same topic that were uploaded after `segment`, and may share ids with it."""
    later = []
    for other in log.within([segment.topic]).overlapping(just_below(segment.first_id), just_above(segment.last_id)):
        if not other.is_archived or other.name in lost_objects:
            continue
        if segment.run_set and other.run_set == segment.run_set:  # A merge writes each id once, so its runs share none.
            continue
        # Arrival numbers grow with each upload. The name breaks a tie, so that exactly one of two copies is hidden.
        if (other.last_arrival, other.name) > (segment.last_arrival, segment.name):
            later.append(other)
    return later


async def _merge_twins(engine: StorageEngine, twin_ids: Iterable[str]) -> None:
    """Repeat the merges of duplicates that the cluster made after their upload.

    `twin_ids` are the ids that were merged into another message with the same idempotency key and content.
    """
    for page_of_ids in batched(sorted(twin_ids), len, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
        stored = await engine.in_background(partial(Log.get, message_ids=page_of_ids))

        # Note each as a possible duplicate. The compactor then finds the other message by the key, and merges them.
        entries = [Unresolved(record.id, record.key, key_time_ms(record)) for record, *_ in stored.values()]
        await engine.in_transaction(partial(LogWriter.defer, entries=entries))
    await _settle(engine)


async def _settle(engine: StorageEngine) -> None:
    """Apply the pending removals. Those within a damaged object stay pending, so the node hides their messages."""
    try:
        await engine.compactor.settle()
        while await engine.in_background(lambda log: log.pending.has_unresolved):  # an erasure has revealed a key
            await engine.compactor.settle()
    except StoreError:
        if not engine.segments.lost:
            raise
