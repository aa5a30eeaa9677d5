"""Makes a journal from an archive alone. It lists the objects, and reads only small parts of some of them."""

import contextlib
import tempfile
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from common.batches import batched
from common.errors import StoreError
from common.protocol.content import content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES
from nodes.storage import backup, hours, rows
from nodes.storage.archive import manifest, slots
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head, Slot
from nodes.storage.contents import Change
from nodes.storage.log import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY
from nodes.storage.sqlite import SqliteJournal
from nodes.storage.values import Range


async def restore(bucket: Bucket, cluster: str, path: Path) -> tuple[backup.Manifest, Head]:
    """Make the journal at a path; returns what it holds, and the head of the archive. The bucket is only read.

    Raises:
        StoreError: the archive is empty, incomplete or cannot be read. Also see nodes.storage.backup.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent, prefix=f"{path.name}.restore-") as folder:
        with contextlib.closing(SqliteJournal(Path(folder, backup.DATABASE), cluster, "", remote=bucket)) as journal:
            head = await _fill(journal, bucket)
        return backup.restore(Path(folder), path), head


async def _fill(journal: SqliteJournal, bucket: Bucket) -> Head:
    if not (manifests := list(manifest.read_all(bucket, journal.cluster_name))):
        raise StoreError(f"{bucket.url} has no manifest: expected the `url` in [archive] of the cluster")
    head = manifests[-1].head
    removals = dict.fromkeys(record for one in manifests for record in one.removals)
    twins = {twin: message_id for one in manifests for twin, message_id in one.twins.items()}
    await journal.commit([Range(origin, 0, upto, ()) for origin, upto in head.vector.items()], None)
    await journal.in_transaction(partial(_list_all, manifests=manifests, present=set(bucket.names(HISTORY))))
    await journal.forget_keys(time.time())  # else every key that was ever used would count
    await journal.in_transaction(partial(_merge_twins, twins=twins))
    # The archive has removals that are later than its vector, so all of them become records of a new origin.
    origin, sequence = await journal.new_incarnation(), 0
    for part in batched(removals, content_bytes, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
        records = tuple(record._replace(sequence=number) for number, record in enumerate(part, sequence + 1))
        await journal.commit([Range(origin, sequence, sequence + len(records), records)], None)
        sequence += len(records)
    await journal.apply_cutoffs()
    return head


def _list_all(log: Log, manifests: Sequence[ArchiveManifest], present: set[str]) -> None:
    for new in manifests:
        slots.note(log, new)
    while pending := slots.next_pending(log, 0):
        if pending.slot.name and pending.slot.name not in present:
            raise StoreError(f"the object {pending.slot.name} is missing")
        _list(log, pending.slot)
        slots.settle(log, pending.slot)


def _list(log: Log, slot: Slot) -> None:
    """List an object. A message that was uploaded twice, by nodes that held it under different records, counts once."""
    if segment := slot.segment:
        if (last_id := log.segments.last_id) >= segment.first_id:
            overlap = log.reader(segment).by_id("", f"{last_id}~", newest_first=False)
            log.remove([message_id for message_id, _ in overlap])
        slots.list_object(log, slot, segment)
        catalog.add_hours(log.sql, segment.name, slot.hours)
        hours.add(log.sql, slot.hours)


def _merge_twins(log: Log, twins: Mapping[str, str]) -> None:
    """Merge the messages again that the cluster merged after their upload."""
    for pair in twins.items():
        first, second = (rows.records_of(log, message_id) for message_id in pair)
        if first and second and first != second:
            rows.replace(log, Change(0, expiring=False), [first[0][1].id, second[0][1].id], first + second)
