"""Makes a journal from an archive alone. It lists the objects, and reads only small parts of some of them."""

import asyncio
import contextlib
import itertools
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from common.batches import batched
from common.cluster.ids import ClusterId
from common.errors import DamagedError, StoreError
from common.ids import previous
from common.protocol.content import content_bytes
from common.protocol.identity import Certainty
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES
from common.protocol.replication import Record
from nodes.storage.archive import copies, manifest, slots, spool
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.engine import StorageEngine
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance import backup
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Segment, Tier
from nodes.storage.segments.sums import Sums
from nodes.storage.values import Range, Unresolved, key_time_ms

AT_ONCE = 8  # objects that are compared with their neighbours at a time


async def restore_journal(bucket: Bucket, cluster: str, path: Path) -> tuple[backup.Manifest, Head]:
    """Make the journal at a path; returns what it holds, and the head of the archive. The bucket is only read.

    Raises:
        StoreError: the archive is empty, incomplete or cannot be read. Also see nodes.storage.maintenance.backup.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent, prefix=f"{path.name}.restore-") as folder:
        with contextlib.closing(SqliteJournal(Path(folder, backup.DATABASE), cluster, "", remote=bucket)) as journal:
            head = await fill(journal, bucket)
        return backup.restore(Path(folder), path), head


async def fill(journal: SqliteJournal, bucket: Bucket) -> Head:
    """Give an empty journal the content of an archive, and return the archive's head; raises StoreError."""
    if not (numbers := manifest.numbers(bucket)):
        raise StoreError(f"{bucket.url} has no manifest: expected the `url` in [archive] of the cluster")
    archive = await copies.read_sum(journal.engine, bucket, numbers[-1])
    head = archive.head
    spooled = await journal.request(partial(spool.read, bucket, head.spool)) if head.spool else {}
    ahead = spooled.pop(spool.AHEAD, [])
    ranges = [Range(origin, 0, upto, tuple(spooled.get(origin, ()))) for origin, upto in head.vector.items()]
    await journal.commit(ranges, None)
    await journal.engine.in_transaction(partial(_list_all, archive=archive, present=set(bucket.names(HISTORY))))
    await journal.maintenance.forget_keys(time.time())  # else every key that was ever used would count
    await _hide_repeated(journal.engine, [record for records in spooled.values() for record in records])
    await _merge_twins(journal.engine, archive.twins)
    # These messages and some of the removals are beyond the vector, so they become records of a new origin.
    origin, sequence = await journal.new_incarnation(), 0
    for part in batched([*ahead, *archive.removals], content_bytes, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
        records = tuple(record._replace(sequence=number) for number, record in enumerate(part, sequence + 1))
        await journal.commit([Range(origin, sequence, sequence + len(records), records)], None)
        sequence += len(records)
    await _settle(journal.engine)
    if archive.family:
        await journal.cluster.store_cluster_id(ClusterId(archive.family, Certainty.COPIED))
    return head


def _list_all(log: LogWriter, archive: ArchiveManifest, present: set[str]) -> None:
    slots.note(log, archive)
    for slot, _ in slots.pending(log):
        if segment := slot.segment:
            if segment.name not in present:
                raise StoreError(f"the object {segment.name} is missing")
            log.add(segment._replace(has_claims=not segment.keyed), slot.spans, slot.hours)
        slots.mark_followed(log.sql, slot)


async def _hide_repeated(engine: StorageEngine, spooled: Sequence[Record]) -> None:
    """Show only the later copy of a message that was uploaded or spooled again because it had changed."""

    def hide(log: LogWriter, repeated: Sequence[tuple[str, list[int], list[Sums]]]) -> None:
        for name, rows, sums in repeated:
            log.hide(name, rows, sums)

    objects = await engine.in_background(lambda log: _overlapping(catalog.in_tier(log.sql, Tier.OBJECT)))
    for start in range(0, len(objects), AT_ONCE):
        checks = (
            engine.in_background(partial(_repeated, segment=segment)) for segment in objects[start : start + AT_ONCE]
        )
        if repeated := [entry for entry in await asyncio.gather(*checks) if entry[1]]:
            await engine.in_transaction(partial(hide, repeated=repeated))
    for topic in sorted({record.topic for record in spooled}):
        message_ids = [record.id for record in spooled if record.topic == topic]
        try:
            if repeated := await engine.in_background(partial(_with_ids, topic=topic, message_ids=message_ids)):
                await engine.in_transaction(partial(hide, repeated=repeated))
        except DamagedError:
            await engine.in_transaction(partial(LogWriter.defer, entries=list(map(Unresolved, message_ids))))


def _overlapping(objects: Iterable[Segment]) -> list[Segment]:
    """The objects of the segments that overlap another one of their topic. A set of runs is one segment."""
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
    return [file for chain in chains if len(chain) > 1 for files in chain for file in files]


def _with_ids(log: Log, topic: str, message_ids: Sequence[str]) -> list[tuple[str, list[int], list[Sums]]]:
    """For each object of a topic that has some of these messages: its name, their rows, and their sums."""
    objects = log.within([topic]).containing(message_ids, [Tier.OBJECT])
    places = (place for _, place in log.find(objects, "id", message_ids, log.stored_reader))
    by_object = itertools.groupby(places, lambda place: place.reader)
    rows_of = ((reader, sorted(place.row for place in places)) for reader, places in by_object)
    return [(reader.segment.name, rows, reader.sums(rows)) for reader, rows in rows_of]


def _repeated(log: Log, segment: Segment) -> tuple[str, list[int], list[Sums]]:
    """The name of an object, its rows whose messages a later object has too, and their sums."""
    near = log.within([segment.topic]).overlapping(segment.first_id[:-1], f"{segment.last_id}~")
    near = (other for other in near if other.is_archived)
    if segment.run_set:  # a merge writes each id once, so the runs of a set share none
        near = (other for other in near if other.run_set != segment.run_set)
    if not (
        later := [other for other in near if (other.last_arrival, other.name) > (segment.last_arrival, segment.name)]
    ):
        return segment.name, [], []
    reader = log.file_reader(segment)
    after, before = min(other.first_id for other in later)[:-1], f"{max(other.last_id for other in later)}~"
    reader.require(["id"], reader.groups_of(reader.rows_between(after, before)))
    rows = list[int]()
    for groups in reader.parts:  # one at a time, which bounds the memory
        first, last = reader.footer.first_ids[groups[0]], reader.footer.last_ids[groups[-1]]
        if others := [other for other in later if other.first_id <= last and first <= other.last_id]:
            row_of = dict(reader.by_id(max(after, previous(first)), min(before, f"{last}~"), newest_first=False))
            rows += sorted({row_of[message_id] for message_id, _ in log.find(others, "id", row_of, log.stored_reader)})
    return segment.name, rows, reader.sums(rows)


async def _merge_twins(engine: StorageEngine, twin_ids: Iterable[str]) -> None:
    """Merge the messages again that the cluster merged after their upload."""
    for some in batched(sorted(twin_ids), len, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
        stored = await engine.in_background(partial(Log.get, message_ids=some))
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
