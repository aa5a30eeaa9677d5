"""Checks that updating a backup loses no message, and finds the old files that may then be deleted.

An update replaces a database, which has the unsealed messages, by a new one, the *draft*. It also deletes the files
that the draft does not list. That needs proof that each old message is still stored, or was erased or has expired (see
`maintenance.safe_to_delete_check`). A higher version vector is not proof, because a repair gives messages up and keeps
the vector.

Most of the proof is cheap: an hour with the same sums in both databases has the same messages, and the catalog shows
which segments have expired. Only the rest is looked up by id, which is usually the last hour of the previous backup.
"""

import asyncio
import contextlib
import itertools
import shutil
import sqlite3
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import TypeVar

from common import ids
from common.errors import DamagedError, StoreError
from common.runtime.memory_budget import MemoryShares
from nodes.storage.db import checksums, schema
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.locking_and_opening import STAGING, segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log import message_totals, pending_removals, tombstones
from nodes.storage.log.reader import Log
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery import database_inspection
from nodes.storage.recovery.backups import open_copied_database
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import Remote
from nodes.storage.segments.catalog import Segment, Span, Tier
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.transaction_runner import StorageEngine
from nodes.storage.value_types import HOUR_MS, Stored, hour_of, just_above, last_id_of

T = TypeVar("T")


class LackingError(StoreError):
    """An earlier database cannot be read, or lists messages that the new one lacks and has not removed."""


class UnprovenError(StoreError):
    """The new database may lack messages of an earlier one: the segment that should have them cannot be read."""


def redundant_files(
    draft: Path,
    replaced: Sequence[Path],
    unlisted: Collection[str],
    *,
    lost: Collection[str],
    remote: Remote | None,
    memory: MemoryShares,
) -> set[str]:
    """Check that a draft may replace some databases in its folder, and choose the files that may be deleted then.

    Args:
        draft: the new database of a backup.
        replaced: the databases that will be deleted.
        unlisted: the files in the backup that the draft does not list.
        lost: the files and objects that the draft lists, but that cannot be read.
        remote: the bucket, if it can be reached.
        memory: the limits for opening the draft.

    Raises:
        LackingError, UnprovenError: it must not replace them.
    """
    if not replaced and not unlisted:
        return set()
    segments = segments_of(draft.with_name(database_inspection.DATABASE))

    async def choose(new: StorageEngine) -> set[str]:
        """Compare each replaced database with the draft, and then examine the other unlisted files one by one."""
        redundant = set[str]()
        for database in replaced:
            try:
                with (
                    _in_current_format(database, segments) as current,
                    database_inspection.connected(current) as connection,
                ):
                    old = Log(connection, Segments(Folder(segments)))
                    redundant |= await _Comparison(old, new).check(lost)
            except (UnusableError, sqlite3.Error) as error:
                raise LackingError(f"{database} cannot be read ({error})") from error
        for name in sorted(set(unlisted) - redundant):
            with contextlib.suppress(StoreError):  # Without the bucket, the file stays until a later update.
                data = Folder(segments).read_if_exists(name)
                if await safe_to_delete_check.is_redundant(new, safe_to_delete_check.messages_in(name, data)):
                    redundant.add(name)
        return redundant.intersection(unlisted)

    with (
        _in_current_format(draft, segments) as current,
        open_copied_database.opened(current, segments, remote, memory) as opened,
        ThreadPoolExecutor(1) as thread,  # The caller's thread may have an event loop already.
    ):
        return thread.submit(asyncio.run, choose(opened.engine)).result()


class _Comparison:
    """Looks for the messages of an earlier state of a log in a later one."""

    def __init__(self, old: Log, new: StorageEngine) -> None:
        self._old = old
        self._new = new
        self._shortfall_by_hour = Counter[int]()  # how many fewer messages the new state has, erased ones aside
        self._unchecked: dict[int, StoreError] = {}  # the hours in which a look-up has failed for the bucket

    async def check(self, lost: Collection[str]) -> set[str]:
        """Verify that the new state accounts for every old message, and return the old files that are redundant.

        Only the hours whose sums have changed, or that the unreadable files `lost` touch, are examined. Raises
        LackingError or UnprovenError.
        """
        old, new = self._old, self._new

        changed = await self._compare_hourly_sums(lost)

        # Each old row in a changed hour must still be there, or have been removed.
        for rows in _batches(stored for stored in old.rows() if hour_of(stored.record.id) in changed):
            by_id = {stored.record.id: stored for stored in rows}
            unknown_ids = await self._unknown(by_id.keys())
            await self._require_removed([by_id[message_id] for message_id in unknown_ids])

        # The same goes for the old blocks and files that are no longer listed. Those that pass are redundant.
        redundant = set[str]()
        listed = await new.in_background(lambda log: catalog.file_sizes(log.sql))
        for segment in [*catalog.in_tier(old.sql, Tier.BLOCK), *catalog.in_tier(old.sql, Tier.FILE)]:
            if segment.name not in listed:
                with contextlib.suppress(DamagedError):  # Then the old file stays, if it is there at all.
                    await self._check_segment(segment, changed)
                    redundant.add(segment.name)

        # A scheduled backup often has no access to the bucket, so some hours could not be checked by id. Accept those
        # if their counts add up: `_shortfall_by_hour` has the lost messages that no erasure or expiry explains.
        for hour, error in self._unchecked.items():
            if self._shortfall_by_hour[hour] > 0:
                raise UnprovenError(str(error)) from error
        return redundant

    async def _compare_hourly_sums(self, unreadable_files: Collection[str]) -> set[int]:
        """Return the hours in which updating the backup may lose messages, so that they must be compared id by id.

        These are the hours whose count or checksum differs in the new state, and those with messages in the
        `unreadable_files`. It also notes in `_shortfall_by_hour` how many fewer messages the new state has in each
        hour.
        """
        old_sums = message_totals.stored_hours(self._old)
        new_sums = await self._new.in_background(message_totals.stored_hours)
        unreadable_sums = await self._new.in_background(lambda log: catalog.total_hours(log.sql, unreadable_files))
        # Each sum is (hour, number of messages, checksum). An hour has changed if its old sum is not among the new.
        changed = {hour for hour, _, _ in set(old_sums) - set(new_sums)}
        changed.update(hour for hour, _, _ in unreadable_sums)

        # `_shortfall_by_hour` is a Counter, so these two calls add the old counts and subtract the new ones.
        self._shortfall_by_hour.update({hour: messages for hour, messages, _ in old_sums})
        self._shortfall_by_hour.subtract({hour: messages for hour, messages, _ in new_sums})
        return changed

    async def _check_segment(self, segment: Segment, changed: set[int]) -> None:
        """Verify that the new state has, or has removed, an old segment's messages in the `changed` hours."""
        all_sums = catalog.hours(self._old.sql, segment.name)
        sums = [(hour, messages, digest) for hour, messages, digest in all_sums if hour in changed]
        if not sums:
            return

        # If the whole segment has expired since, its messages are accounted for without reading it.
        spans = catalog.spans(self._old.sql, segment.name)
        has_expired = await self._new.in_background(partial(_has_expired, segment=segment, spans=spans))
        if spans and has_expired:
            self._shortfall_by_hour.subtract({hour: messages for hour, messages, _ in sums})
            return

        # Otherwise look up its ids hour by hour. The bounds are exclusive, just below and just above the hour.
        reader = self._old.stored_reader(segment)
        for hour, _, _ in sums:
            after = ids.previous(ids.first_id(hour * HOUR_MS))
            before = just_above(last_id_of(hour))
            for batch in _batches(reader.by_id(after, before, newest_first=False)):
                row_by_id = dict(batch)
                unknown_ids = await self._unknown(row_by_id.keys())
                if unknown_ids:
                    rows = sorted(row_by_id[message_id] for message_id in unknown_ids)
                    await self._require_removed(reader.stored(rows))

    async def _unknown(self, message_ids: Collection[str]) -> set[str]:
        """Return the ids that are neither stored nor erased in the new state.

        If the look-up needs the bucket and cannot reach it, this returns none, and notes their hours in `_unchecked`.
        """
        erased = await self._new.in_background(partial(tombstones.find, message_ids=message_ids))

        # An erased message explains one of the messages that its hour has lost.
        self._shortfall_by_hour.subtract(map(hour_of, erased))
        unerased = [message_id for message_id in message_ids if message_id not in erased]
        try:
            return await self._new.in_background(partial(Log.unknown, message_ids=unerased))
        except DamagedError as error:  # The error's own text would wrongly advise a repair of the backup.
            raise UnprovenError("a segment of the journal that may have them is damaged or missing") from error
        except StoreError as error:
            # Only a bucket that is absent or has failed is tolerated. If it works, the error has another cause.
            remote = self._new.segments.remote
            if remote and not remote.failure:
                raise UnprovenError(str(error)) from error
            self._unchecked |= dict.fromkeys(map(hour_of, unerased), error)
            return set()

    async def _require_removed(self, messages: Sequence[Stored]) -> None:
        """Raise LackingError unless all these messages, which the new state lacks, are erased or expired."""
        if messages and (
            lacking := await self._new.in_background(partial(safe_to_delete_check.lacking, messages=messages))
        ):
            raise LackingError(
                f"the backup has messages that this journal lacks, such as one of {ids.time_text(lacking[0].record.id)}"
                ". A `threefold repair` without this backup may have given them up. The backup is kept"
            )

        # These messages are accounted for, so they no longer count among those that their hours have lost.
        self._shortfall_by_hour.subtract(hour_of(stored.record.id) for stored in messages)


def _has_expired(log: Log, segment: Segment, spans: Collection[Span]) -> bool:
    """Return True if the cut-offs of a log cover a whole segment, which it need not list."""
    return pending_removals.covers_all(pending_removals.cutoffs_within(log.sql, segment, spans), segment, spans)


def _batches(items: Iterable[T]) -> Iterator[list[T]]:
    remaining = iter(items)
    while batch := list(itertools.islice(remaining, safe_to_delete_check.BATCH_MESSAGES)):
        yield batch


@contextlib.contextmanager
def _in_current_format(database: Path, segments: Path) -> Iterator[Path]:
    """Provide the path of a database in the current format: the database itself, or a temporary upgraded copy.

    The original is never upgraded, so that the release which wrote it can still restore it.
    """
    copy = Path(f"{database}{STAGING}")
    copy.unlink(missing_ok=True)  # A killed command may have left it.
    with database_inspection.connected(database) as connection:
        is_current = checksums.has_checksums(connection) and schema.is_current(connection)
    if is_current:
        yield database
        return
    try:
        copy.touch(mode=0o600)
        shutil.copyfile(database, copy)

        # Opening the copy as a journal upgrades it.
        with open_copied_database.opened(copy, segments):
            pass
        yield copy
    finally:
        copy.unlink(missing_ok=True)
