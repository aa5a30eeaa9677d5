"""Combines the archive's manifests into checkpoints, so that a new node or a restore need not read each of them.

A manifest lists one change to the archive. A checkpoint has the same form, and the combined effect of all manifests up
to a certain one. It is made from the bucket alone, and is only a shortcut: one that is missing, damaged, or of another
archive is ignored. All functions that take a bucket block, and raise StoreError.
"""

import contextlib
from collections.abc import Iterable, Iterator

import msgspec

from common.errors import StoreError
from common.protocol.replication import CUTOFF, Record
from nodes.storage.archive import manifest
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import CHECKPOINTS, ArchiveManifest, Slot
from nodes.storage.write.retention import Extent

LEAST_MANIFESTS = 200  # Two checkpoints are at least this many manifests apart.
OBJECTS_A_MANIFEST = 50  # A long archive waits for more manifests, so that each pays for at most this many slots.
KEPT = 2  # Two checkpoints are kept, because a restore may still be reading the one before the last.


def interval(objects: int) -> int:
    """Return the number of manifests between two checkpoints of an archive with some objects."""
    return max(LEAST_MANIFESTS, objects // OBJECTS_A_MANIFEST)


def numbers(bucket: Bucket) -> list[int]:
    """Return the numbers of the manifests that have a checkpoint, in ascending order."""
    return manifest.numbers(bucket, CHECKPOINTS)


def latest(bucket: Bucket, cluster: str) -> ArchiveManifest | None:
    """Return the newest checkpoint that is readable and agrees with the manifest of the same number, or None."""
    for number in reversed(numbers(bucket)):
        original = manifest.read(bucket, cluster, number)
        with contextlib.suppress(StoreError):
            checkpoint = manifest.read(bucket, cluster, number, CHECKPOINTS)
            if checkpoint and original and checkpoint.head == original.head:
                return checkpoint
    return None


def store(bucket: Bucket, checkpoint: ArchiveManifest) -> None:
    """Create a checkpoint, and delete old ones."""
    manifest.commit(bucket, checkpoint, CHECKPOINTS)
    for number in [number for number in numbers(bucket) if number <= checkpoint.head.number][:-KEPT]:
        bucket.delete(manifest.name_of(number, CHECKPOINTS))


def combined(manifests: Iterable[ArchiveManifest]) -> ArchiveManifest:
    """Merge consecutive manifests into one. The first must be number 1 or a checkpoint.

    A slot is the numbered entry of one object. `removals` are the erasures and retention cut-offs, and `twins` maps ids
    of duplicate messages to the ids that were kept. `family` identifies the cluster, and is empty in early manifests.
    """
    slots: dict[int, Slot] = {}
    removals: list[Record] = []
    twins: dict[str, str] = {}
    family = ""
    highest_format = 0

    # A later entry for a slot replaces an earlier one. After the loop, `last` is the last manifest.
    for last in manifests:
        slots.update((slot.number, slot) for slot in last.slots)
        removals += last.removals
        twins |= last.twins
        family = last.family or family
        highest_format = max(highest_format, last.format)
    return msgspec.structs.replace(
        last,  # The result has the head of the last manifest.
        format=highest_format,
        family=family,
        slots=[slot for slot in slots.values() if slot.segment],  # A slot without a segment has been emptied.
        removals=list(_without_outdated(dict.fromkeys(removals))),
        twins=twins,
    )


def _without_outdated(removals: Iterable[Record]) -> Iterator[Record]:
    """Yield the erasures and retention cut-offs, except for each cut-off that the next one includes.

    A cut-off removes one origin's messages in one topic, up to a sequence number (`upto`) and up to an id (that of its
    record). Retention makes new ones every minute, so a checkpoint would otherwise grow without end.
    """
    # By (origin, topic): the sequence number up to which the latest cut-off so far applies, and its record.
    latest_cutoffs: dict[tuple[int, str], tuple[int, Record]] = {}
    for record in removals:
        if record.term != CUTOFF:
            yield record
            continue

        # Hold each cut-off back until the next one of its origin and topic is known.
        extent = msgspec.json.decode(record.msg, type=Extent)
        key = (extent.origin, record.topic)
        if key in latest_cutoffs:
            earlier_upto, earlier = latest_cutoffs[key]
            reaches_further = earlier_upto > extent.upto or earlier.id > record.id
            if reaches_further:
                yield earlier
        latest_cutoffs[key] = (extent.upto, record)

    yield from (record for _, record in latest_cutoffs.values())
