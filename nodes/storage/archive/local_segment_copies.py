"""Downloads, keeps and trims the local copies of archived segments, which spare reads a request to the bucket.

A node deletes the copy of a listed object only after it has verified that the object in the bucket is intact.
"""

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from typing import TypeVar

import structlog

from common.errors import DamagedError
from common.flow_control.batches import batched
from nodes.storage.archive import manifest, manifest_checkpoints, manifest_state
from nodes.storage.archive.bucket import LONG_S, Bucket
from nodes.storage.archive.manifest import ArchiveManifest
from nodes.storage.db.segment_folder import DAMAGED
from nodes.storage.log.reader import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import Fetched
from nodes.storage.segments.catalog import HISTORY, Segment, Tier
from nodes.storage.transaction_runner import StorageEngine
from nodes.storage.value_types import ABOVE_ALL

logger = structlog.get_logger()

AT_ONCE = 8  # At most this many objects are downloaded or checked at a time.
VERIFIED_BYTES = 48_000_000  # A trim downloads at most this many bytes at a time.
HELD_MANIFESTS = 1_000  # This many manifests are combined into one before more are read, which bounds the memory.

T = TypeVar("T")


async def all_of(engine: StorageEngine, calls: Iterable[Callable[[], T]]) -> list[T]:
    """Make calls to the bucket in parallel. If one fails, raise its error when all have ended."""
    futures = list(map(engine.request, calls))
    await asyncio.gather(*futures, return_exceptions=True)
    return [future.result() for future in futures]


async def read_sum(engine: StorageEngine, bucket: Bucket, last: int) -> ArchiveManifest:
    """Combine the latest checkpoint with the manifests after it, at least up to `last`; raises StoreError."""
    checkpoint = await engine.request(partial(manifest_checkpoints.latest, bucket, engine.cluster_name))
    manifests = [checkpoint] if checkpoint else []

    # Fetch the later manifests, AT_ONCE at a time. They are combined along the way, to limit the memory.
    first = checkpoint.head.number + 1 if checkpoint else 1
    for start in range(first, last + 1, AT_ONCE):
        numbers = range(start, min(start + AT_ONCE, last + 1))
        requests = (partial(manifest.require, bucket, engine.cluster_name, number) for number in numbers)
        manifests += await all_of(engine, requests)
        if len(manifests) >= HELD_MANIFESTS:
            manifests = [await engine.in_thread(partial(manifest_checkpoints.combined, manifests))]
    return await engine.in_thread(partial(manifest_checkpoints.combined, manifests))


async def read(engine: StorageEngine, bucket: Bucket, objects: Sequence[Segment]) -> Fetched:
    """Return the verified content of some objects, from their copies or from the bucket; raises StoreError."""

    def content(name: str) -> bytes:
        """Return an object's bytes from its local copy if that is intact, and otherwise download them."""
        with contextlib.suppress(OSError):  # The disk need not have a copy.
            data = engine.segments.folder.read(name)
            if catalog.is_intact(name, data):
                return data
            engine.segments.report(name, "its checksum is wrong")

        # Do not download an object again that is already known to be damaged or missing in the bucket.
        known_damage = engine.segments.lost.get(name)
        if known_damage:
            raise DamagedError(known_damage)
        return download(engine, bucket, name)

    fetched: Fetched = {}
    for start in range(0, len(objects), AT_ONCE):
        batch = objects[start : start + AT_ONCE]
        contents = await all_of(engine, (partial(content, segment.name) for segment in batch))
        for segment, data in zip(batch, contents, strict=True):
            fetched[segment.name, (0, segment.size_bytes)] = data  # The byte range is the whole object.
    return fetched


def download(engine: StorageEngine, bucket: Bucket, name: str) -> bytes:
    """Return a verified object. It blocks, notes the result in `Segments.lost`, and raises StoreError."""
    try:
        data = manifest.download(bucket, name)
    except DamagedError as error:
        raise engine.segments.report_lost(name, str(error)) from error
    engine.segments.clear_damage([name])
    return data


async def keep(engine: StorageEngine, fetched: Fetched) -> None:
    """Save downloaded objects as local copies. A copy is optional, so a failure such as a full disk is ignored."""

    def write() -> None:
        for (name, _), data in fetched.items():
            with contextlib.suppress(OSError):
                if not engine.segments.folder.has(name) and engine.segments.reserve.has_room_for(len(data)):
                    engine.segments.queue_for_sweep([name])  # The sweep deletes it unless the catalog lists it by then.
                    engine.segments.folder.write(name, data)

    await engine.in_thread(write)


async def trim(engine: StorageEngine, bucket: Bucket, limit_bytes: int, verified: Collection[str] = ()) -> None:
    """Delete the oldest copies while all segment files exceed a size.

    Only topics that take more than their share lose copies, so a flood does not push out those of a small topic.
    Each object is downloaded before its copy is deleted, unless the caller has just `verified` it.

    Raises:
        StoreError: the bucket cannot be used, or an object and its copy are both damaged, which holds up no other.
    """
    segments = engine.segments
    damaged_names = await engine.in_thread(partial(segments.folder.damaged_names, f"{HISTORY}/"))
    await _delete_damaged(engine, bucket, damaged_names)

    copies, newest, used_bytes = await engine.in_background(_survey)
    segments.history_bytes = sum(segment.size_bytes for segment in copies)

    # Choose the copies to delete, oldest first, until the rest fits the limit. `share_bytes` is the size to which the
    # largest topics must shrink for that; smaller topics keep all their copies.
    share_bytes = _fair_share(used_bytes.values(), limit_bytes)
    surplus = []
    for segment in copies:
        if used_bytes[segment.topic] > share_bytes and used_bytes.total() > limit_bytes:
            surplus.append(segment)
            used_bytes[segment.topic] -= segment.size_bytes
    await _delete(engine, bucket, surplus, verified)
    # A new node has no copies. With the newest one it can show some messages without the bucket.
    if newest and newest not in copies and used_bytes.total() + newest.size_bytes <= limit_bytes:
        await keep(engine, await read(engine, bucket, [newest]))
        segments.history_bytes += newest.size_bytes


def _survey(log: Log) -> tuple[list[Segment], Segment | None, Counter[str]]:
    """Collect what `trim` needs to choose the local copies of archived objects that it deletes or downloads.

    Returns: the objects that have a local copy, oldest first; the newest object, with or without a copy, or None; and
    the bytes that each topic uses on the disk.
    """
    # The copies are the files in the subfolder HISTORY. `find` gives None for one that the catalog does not list.
    entries = [catalog.find(log.sql, name) for name in log.segments.folder.names(f"{HISTORY}/")]
    copies = sorted(filter(None, entries), key=lambda segment: segment.last_id)

    newest = None
    if catalog.totals(log.sql, Tier.OBJECT).messages:
        objects = catalog.overlapping(log.sql, "", ABOVE_ALL, newest_first=True, tiers=[Tier.OBJECT])
        newest = next(objects, None)

    # A topic uses the disk for its own segment files, and for the local copies of its objects in the bucket.
    used_bytes = Counter[str]()
    for topic, totals_by_tier in catalog.topic_totals(log.sql).items():
        if Tier.FILE in totals_by_tier:
            used_bytes[topic] = totals_by_tier[Tier.FILE].size_bytes
    for segment in copies:
        used_bytes[segment.topic] += segment.size_bytes
    return copies, newest, used_bytes


async def _delete(engine: StorageEngine, bucket: Bucket, surplus: Sequence[Segment], verified: Collection[str]) -> None:
    """Delete copies whose objects are intact in the bucket. A damaged object is first uploaded again from its copy.

    If an object and its copy are both damaged, it goes on with the others, and raises DamagedError at the end.
    """
    segments = engine.segments
    failure = None

    def is_stored(segment: Segment) -> bool:
        # An object that was just verified needs only a check of its size. Any other is downloaded.
        if segment.name in verified:
            return bucket.size(segment.name) == segment.size_bytes
        return catalog.is_intact(segment.name, bucket.get(segment.name, timeout_s=LONG_S) or b"")

    for batch in batched(surplus, lambda segment: segment.size_bytes, max_bytes=VERIFIED_BYTES, max_items=AT_ONCE):
        are_stored = await all_of(engine, (partial(is_stored, segment) for segment in batch))
        for segment, is_safe in zip(batch, are_stored, strict=True):
            try:
                if is_safe or await _put_back(engine, bucket, segment):
                    await engine.in_thread(partial(segments.folder.remove, segment.name))
                    segments.history_bytes -= segment.size_bytes
            except DamagedError as error:
                failure = error
    if failure:
        raise failure


async def _delete_damaged(engine: StorageEngine, bucket: Bucket, names: Iterable[str]) -> None:
    """Delete the copies that were set aside as damaged, if their object is intact in the bucket or no longer listed.

    The others are kept, because a repair may salvage messages from them.
    """
    for name in names:
        with contextlib.suppress(DamagedError):  # The status shows that, and names the repair.
            if await engine.in_background(partial(_is_listed, name=name)):
                if name in engine.segments.lost:
                    continue
                # This raises if the object in the bucket is damaged too, so that the copy stays.
                await engine.request(partial(download, engine, bucket, name))
            await engine.in_thread(partial(engine.segments.folder.remove, name + DAMAGED))


def _is_listed(log: Log, name: str) -> bool:
    return catalog.find(log.sql, name) is not None


def _fair_share(sizes: Collection[int], limit_bytes: int) -> float:
    """Return the size to which the largest topics must shrink so that all `sizes` fit the limit; infinity if they fit.

    This is max-min fairness: small topics keep everything, and the large ones share the rest equally. For example, with
    the sizes 10, 50 and 80 and a limit of 90, the first keeps its 10, and the result is 40.
    """
    for count, size in enumerate(sorted(sizes)):
        if size > (share := limit_bytes / (len(sizes) - count)):
            return share
        limit_bytes -= size
    return math.inf


async def _put_back(engine: StorageEngine, bucket: Bucket, segment: Segment) -> bool:
    """Upload the local copy of a damaged or missing object again, and return True once the object is verified.

    Returns False without uploading if the object was replaced, or if there is a manifest that this node has not read.
    The object may then have been deleted on purpose, to erase messages.
    """
    name = segment.name
    head, is_replaced = await engine.in_background(
        lambda log: (manifest_state.head(log.sql), manifest_state.unlisted(log.sql, [name]))
    )
    unread_manifest = await engine.request(partial(manifest.read, bucket, engine.cluster_name, head.number + 1))
    if unread_manifest or is_replaced:
        return False

    # Upload the copy. `create` never overwrites, so a damaged object must be deleted first.
    contents = await read(engine, bucket, [segment])
    (data,) = contents.values()
    is_stored = await engine.request(partial(bucket.create, name, data))  # also True if another node was faster
    if not is_stored:
        await engine.request(partial(bucket.delete, name))
        await engine.request(partial(bucket.create, name, data))

    # Read it back, which verifies its checksum.
    await engine.request(partial(download, engine, bucket, name))
    logger.warning("an object of the archive was damaged or missing, and was uploaded again", name=name)
    return True
