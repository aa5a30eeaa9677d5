"""Decides which archived segments a node keeps on its disk. A node deletes only what a manifest lists."""

import contextlib

import structlog

from common.errors import StoreError
from nodes.storage import keys
from nodes.storage.archive import slots
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import download, read
from nodes.storage.log import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, KEYS
from nodes.storage.tables import IN_LIST, as_list, meta

logger = structlog.get_logger()

KEY_FILES = 8  # limit on the key files that one `trim` fetches, so that a round on a new node stays short

_COPIES = f"SELECT name, size_bytes FROM segments WHERE name {IN_LIST} ORDER BY last_id"  # noqa: S608 (a constant)


def trim(log: Log, bucket: Bucket, limit_bytes: int) -> bool:
    """Delete the oldest copies while all segment files exceed a size; False if there is more to do.

    The keys of a segment stay on the disk until they expire, so that keyed posts do not need the bucket.

    Raises:
        StoreError: the bucket cannot be used, or has a damaged object.
    """
    segments = log.segments
    files = {f"{HISTORY}/{name}": size for name, size in segments.history.sizes().items()}
    keyed = catalog.select(log.sql, f"{catalog.ARCHIVED} AND keyed AND last_key_ms >= ?", keys.horizon_ms(log.sql))
    with_keys = {segment.name: segment for segment in keyed}
    copies = dict(log.sql.execute(_COPIES, (as_list(files),)))
    excess = sum(files.values()) + sum(segments.folder.sizes().values()) - limit_bytes

    def remove(name: str) -> int:
        segments.remove_copy(name)
        return files.pop(name)

    def save_keys(name: str) -> int:
        segments.write_copy(name + KEYS, data := log.file_reader(with_keys[name]).key_file())
        return files.setdefault(name + KEYS, len(data))

    excess -= sum(map(remove, files.keys() - copies.keys() - {name + KEYS for name in with_keys}))
    for name, size_bytes in copies.items():
        if excess <= 0:
            break
        if bucket.size(name) != size_bytes and not _put_back(log, bucket, name):
            continue
        if name in with_keys and name + KEYS not in files:
            excess += save_keys(name)
        excess -= remove(name)
    # A new node has no copies. With the newest one it can store late messages, and show some, without the bucket.
    for newest in catalog.select(log.sql, "last_id = ? AND " + catalog.ARCHIVED, segments.last_archived_id):
        if newest.name not in files and excess + newest.size_bytes <= 0:
            segments.write_copy(newest.name, download(bucket, newest.name))
            files[newest.name] = newest.size_bytes
    lacking = [name for name in with_keys if name not in files and name + KEYS not in files]
    for name in lacking[-KEY_FILES:]:
        save_keys(name)
    segments.history_bytes = sum(files.values())
    return len(lacking) <= KEY_FILES


def _put_back(log: Log, bucket: Bucket, name: str) -> bool:
    """Upload the copy of a missing object; False if a later manifest may have replaced it, to erase messages."""
    if read(bucket, meta(log.sql)["cluster"], slots.head(log.sql).number + 1) or name not in slots.names(log.sql):
        return False
    data = log.segments.folder.read(name)
    if not catalog.is_intact(name, data):
        raise log.segments.report(name, "its checksum is wrong")
    if not bucket.create(name, data) and bucket.size(name) != len(data):  # another node may have been faster
        raise StoreError(f"{bucket.url}/{name} is damaged: delete it, and a node that has a copy puts it back")
    logger.warning("an object was missing from the archive, and was uploaded again", name=name)
    return True


def keep(log: Log, name: str, data: bytes) -> None:
    """Store a copy of an archived segment. A full disk is no reason to stop, because adopting frees space."""
    with contextlib.suppress(OSError):
        log.segments.write_copy(name, data)
