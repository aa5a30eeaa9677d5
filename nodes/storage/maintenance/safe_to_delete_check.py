"""Decides whether a file may be deleted: only with proof that its messages are stored elsewhere, or were removed.

A process has that proof for a file that it has dropped from the catalog, or that it has written and never listed. Any
other unlisted file is a *stray*. A crash leaves strays that repeat the log. But after an older SQLite file was put
back, or in a folder that was copied while its host ran, a stray has the only copy of its messages. So a stray is read,
and is kept unless each of its messages is stored in the log, was erased, or has expired.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

import structlog

from common.errors import DamagedError
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log import tombstones
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED
from nodes.storage.value_types import Stored, covers
from nodes.storage.write import retention

logger = structlog.get_logger()

BATCH_MESSAGES = 8_192  # So many messages are looked up on one snapshot.
RECHECK_S = 5.0  # A kept stray is read again after this time, because peers may have sent its messages since.
RECHECK_REST = 200  # The pause is longer if need be: all kept strays together take 1/200 of the time.


def lacking(log: Log, messages: Sequence[Stored]) -> list[Stored]:
    """Return the given messages that are not stored in the log, not erased and not expired, in id order."""
    # Drop the expired messages. Retention's cut-offs apply to one origin each, so the messages are grouped by origin.
    unexpired: dict[str, Stored] = {}
    by_origin = sorted(messages, key=lambda stored: stored.origin)
    for origin, of_origin in itertools.groupby(by_origin, lambda stored: stored.origin):
        by_record = {stored.record: stored for stored in of_origin}
        unexpired |= {record.id: by_record[record] for record in retention.surviving(log.sql, origin, by_record)}

    # Drop the erased ones, and then those that the log has.
    unknown = log.unknown(unexpired.keys() - tombstones.find(log, unexpired).keys())
    return [unexpired[message_id] for message_id in sorted(unknown)]


async def is_redundant(journal: JobHost, messages: Iterable[Stored]) -> bool:
    """Return True if each message is stored intact in a journal, or was erased or has expired there.

    Raises:
        StoreError: the journal cannot be read now, as in an outage of the bucket.
    """
    remaining = iter(messages)
    verified = set[str]()

    def verify_next(log: Log, batch: Sequence[Stored]) -> bool:
        """Compare one more file or object that may have these messages with its hash; False if none is left."""
        for segment in log.containing([stored.record.id for stored in batch], SEALED):
            if segment.name not in verified:
                log.segments.verify(segment.name)
                log.segments.require_intact(segment.name)
                log.file_reader(segment).require(None)  # This downloads and checks an object without an intact copy.
                verified.add(segment.name)
                return True
        return False

    try:
        while batch := await journal.in_thread(lambda: list(itertools.islice(remaining, BATCH_MESSAGES))):
            # Finding an id does not prove that its text is intact, so first verify each segment that may have these
            # messages. Each gets a call of its own, because a call keeps all its downloads in memory.
            while await journal.in_background(partial(verify_next, batch=batch)):
                pass
            if await journal.in_background(partial(lacking, messages=batch)):
                return False
    except DamagedError:
        return False
    return True


async def may_delete_stray(journal: JobHost, location: str, read: Callable[[], Awaitable[Iterable[Stored]]]) -> bool:
    """Return True if a stray is redundant. Otherwise it is noted in `Segments.strays`, which the status shows.

    Args:
        journal: the log.
        location: the path or URL of the stray.
        read: returns its messages. It is not called while the next check of a kept stray is not due.
    """
    strays = journal.segments.strays
    clock = asyncio.get_running_loop().time
    began_s = clock()

    # `strays` has the time of the next check for each file that was kept. A new file is checked at once.
    if began_s < strays.get(location, began_s):
        return False
    if await is_redundant(journal, await read()):
        strays.pop(location, None)
        return True
    if location not in strays:
        logger.warning(
            "an unlisted file is kept, because it may have the only copy of some messages",
            path=location,
            advice=journal.segments.advice,
        )

    # Check again later, because peers may send the missing messages. The pause grows with the time that this check took
    # and with the number of strays, so that all checks together take 1/RECHECK_REST of the time.
    check_s = clock() - began_s
    pause_s = max(RECHECK_S, RECHECK_REST * (len(strays) + 1) * check_s)
    strays[location] = clock() + pause_s
    return False


def messages_in(name: str, data: bytes | None) -> Iterator[Stored]:
    """Yield the messages of a segment, lazily; raises DamagedError.

    A missing file (`data` is None) has none. Neither has a `.partial` one, because no journal ever relied on it.
    """
    if data is None or not name.endswith(".parquet"):
        return
    if not catalog.is_intact(name, data):
        raise DamagedError(f"{name} is damaged")
    from nodes.storage.segments import read_without_catalog  # noqa: PLC0415 (imports pyarrow)

    yield from read_without_catalog.all_messages(name, data)


def newer_file(folder: Folder, unlisted: Iterable[str], vector: Mapping[int, int]) -> str:
    """Return the name of the first unlisted file with records beyond a journal's version vector, or "". Raises OSError.

    Such a file proves that the SQLite file is older than the folder.
    """
    for name in unlisted:
        data = folder.read_if_exists(name) if name.endswith(".parquet") else None
        if data and catalog.is_intact(name, data):
            from nodes.storage.segments import read_without_catalog  # noqa: PLC0415 (imports pyarrow)

            if not covers(vector, read_without_catalog.vector_of(data)):
                return name
    return ""
