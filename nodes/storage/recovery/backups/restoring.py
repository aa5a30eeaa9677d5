"""Restores a journal from a backup or from the archive's bucket, and rehearses such a restore to verify a backup.

The journal is first prepared as a *draft* in a staging folder and checked. Only then is it put in place.
"""

import asyncio
import contextlib
import itertools
import os
import shutil
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NamedTuple

from common.data_folder import set_aside_old_data
from common.errors import DamagedError, StoreError
from common.file_helpers import flush_folder
from common.protocol.replication import Record
from common.topics import is_internal
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db import disk_reserve, metadata_tables
from nodes.storage.db.connections import exclusive
from nodes.storage.db.locking_and_opening import STAGING, segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log.reader import Log
from nodes.storage.recovery import copying_journal_files, database_inspection, preserving_erasures, wiping
from nodes.storage.recovery.backups import combine_backup_and_bucket, open_copied_database
from nodes.storage.recovery.database_inspection import Gap, Manifest
from nodes.storage.recovery.restore_from_bucket import restore_journal
from nodes.storage.segments.catalog import HISTORY
from nodes.storage.transaction_runner import StorageEngine


class RestoreOptions(NamedTuple):
    """How to restore.

    Attributes:
        cluster: the name of the cluster.
        archive_url: the bucket that goes with a backup, or "".
        replace: set the present journal aside, and apply the erasures that the source lacks.
        partial: accept a source with missing or damaged files. The journal still lists them, for a repair.
    """

    cluster: str
    archive_url: str = ""
    replace: bool = False
    partial: bool = False


@dataclass(slots=True)
class Restored:
    """The outcome of a restore or of its rehearsal.

    Attributes:
        gaps: the listed files that cannot be read.
        archive_until_ms: set if the history comes from the bucket: the time up to which that is complete, or 0.
        erased: how many messages of the source were erased later, by topic.
        knows_erasures: False if damage has hidden some of the later erasures.
        aside: the folder with the replaced journal.
    """

    manifest: Manifest
    gaps: list[Gap]
    archive_until_ms: int | None = None
    erased: Counter[str] = field(default_factory=Counter)
    knows_erasures: bool = True
    aside: Path | None = None


class IncompleteError(StoreError):
    """The source lacks the files in `gaps`, so nothing was restored."""

    def __init__(self, gaps: list[Gap]) -> None:
        super().__init__(gaps[0].reason)
        self.gaps = gaps


def restore(source: Path | str, journal: Path, options: RestoreOptions) -> Restored:
    """Make a closed journal from the database of a backup, or from the URL of a bucket. The source is only read."""
    target = journal.resolve()
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    staging = Path(f"{target}{STAGING}")
    if isinstance(source, Path) and source.resolve().is_relative_to(staging):
        raise OSError(f"a restore would delete {staging}, its own working folder: move the backup elsewhere")

    # Lock the journal, and borrow its reserved disk space, so that this also works on a full disk.
    with exclusive(target), disk_reserve.borrowed(target):
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(staging)  # A killed restore may have left it.
        staging.mkdir(mode=0o700)
        try:
            draft, outcome = _prepare(source, journal, staging, options)
        except BaseException:
            shutil.rmtree(staging)
            raise
        # If this is interrupted, the staging folder stays, and keeps a host without a journal from starting empty.
        if options.replace:
            outcome.aside = _set_aside(target)
        _install(draft, target)
        shutil.rmtree(staging)
    return outcome


def restore_unchecked(source: Path, journal: Path) -> None:
    """Copy a backup whose database is damaged, as the input of a repair. A present journal is set aside."""
    target = journal.resolve()
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    saved = Folder(segments_of(source.with_name(database_inspection.DATABASE)))
    sizes = saved.sizes() | saved.sizes(f"{HISTORY}/")
    with exclusive(target), disk_reserve.borrowed(target):
        copying_journal_files.require_room(target.parent, source.stat().st_size + sum(sizes.values()))
        preserving_erasures.save(journal)
        _set_aside(target)
        target.touch(mode=0o600)
        shutil.copyfile(source, target)
        for name in sizes:
            Folder(segments_of(target)).write(name, saved.read(name))


def verify(source: Path, options: RestoreOptions) -> Restored:
    """Rehearse the restore of a backup's database. It reads every file and object, but copies only the database."""
    with tempfile.TemporaryDirectory(prefix="threefold-verify-") as staging:
        draft = Path(staging, database_inspection.DATABASE)
        _copy_database(source, draft)
        segments = segments_of(source.with_name(database_inspection.DATABASE))
        segments_of(draft).symlink_to(segments)
        unreadable: dict[str, str] = {}
        for name in database_inspection.manifest_of(draft).segments:
            _read(segments, name, unreadable)
        with open_copied_database.opened(draft, segments):  # A node must be able to open it.
            pass
        return _outcome(_with_bucket(draft, unreadable, options))


def _prepare(source: Path | str, journal: Path, staging: Path, options: RestoreOptions) -> tuple[Path, Restored]:
    """Build the restored journal in the staging folder, and return the path of its database with the outcome.

    It also deals with the erasures that happened after the source was made. Raises IncompleteError if files are
    missing, unless the options accept that.
    """
    # A string is the URL of a bucket, and a path is the database of a backup.
    data_folder = journal.parent
    url = source if isinstance(source, str) else options.archive_url
    draft = staging / database_inspection.DATABASE
    if isinstance(source, str):
        checked = asyncio.run(_from_bucket(Bucket(source), draft, options))
    else:
        _copy_database(source, draft)
        checked = _with_bucket(draft, _copy_segments(source, draft, journal), options)

    outcome = _outcome(checked)
    if outcome.gaps and not options.partial:
        raise IncompleteError(outcome.gaps)

    # Save the erasures of the journal that is being replaced. They are complete only if all kept files are intact.
    if options.replace:
        outcome.knows_erasures = preserving_erasures.save(journal)
    outcome.knows_erasures &= all(map(preserving_erasures.is_intact, preserving_erasures.files(data_folder)))

    # Count or apply the erasures that are later than the source.
    if checked.erasures or preserving_erasures.files(data_folder):
        bucket = Bucket(url) if url else None
        with open_copied_database.opened(checked.draft, segments_of(checked.draft), bucket) as opened:
            outcome.erased = asyncio.run(_later_erasures(opened.engine, data_folder, checked.erasures, options))
        outcome.manifest = database_inspection.manifest_of(checked.draft)
    return checked.draft, outcome


def _copy_database(source: Path, draft: Path) -> None:
    """Copy a backup's database to `draft` as a single file, and check the copy for damage."""
    copying_journal_files.require_room(draft.parent, source.stat().st_size)
    draft.touch(mode=0o600)
    with database_inspection.connected(source) as original, database_inspection.connected(draft, "rw") as copy:
        original.backup(copy)
        copy.execute("PRAGMA journal_mode = DELETE").fetchone()
    database_inspection.check(draft)


def _copy_segments(source: Path, draft: Path, journal: Path) -> dict[str, str]:
    """Copy the backup's segment files beside the draft, and return the reason for each one that cannot be read.

    Files that the present journal has intact are hard-linked instead, to save room.
    """
    backup_folder = segments_of(source.with_name(database_inspection.DATABASE))
    staged = Folder(segments_of(draft))
    staged.path.mkdir(mode=0o700)
    draft_manifest = database_inspection.manifest_of(draft)

    # Link what the present journal has. If that fails, the file is copied below.
    for name in draft_manifest.segments:
        with contextlib.suppress(OSError):
            if copying_journal_files.has_segment(segments_of(journal), name):
                os.link(segments_of(journal) / name, staged.path / name)

    # Copy the rest from the backup, after checking that there is room for it.
    wanted = [name for name in draft_manifest.segments if not staged.has(name)]
    # A backup has a copy of an archived object only if the bucket had lost it.
    wanted += [name for name in draft_manifest.objects if copying_journal_files.has_segment(backup_folder, name)]
    sizes = database_inspection.sizes_of(draft)
    copying_journal_files.require_room(staged.path, sum(sizes[name] for name in wanted))
    unreadable: dict[str, str] = {}
    for name in wanted:
        if data := _read(backup_folder, name, unreadable):
            staged.write(name, data)
    return unreadable


def _read(segments: Path, name: str, unreadable: dict[str, str]) -> bytes | None:
    """Return the content of a segment, or None if it cannot be read, for which it notes the reason."""
    try:
        return copying_journal_files.read_segment(segments, name)
    except FileNotFoundError:
        unreadable[name] = f"the segment {segments / name} is missing"
    except DamagedError as error:
        unreadable[name] = str(error)
    return None


def _with_bucket(
    draft: Path, unreadable: dict[str, str], options: RestoreOptions
) -> combine_backup_and_bucket.CheckedDraft:
    """Check a draft against the archive's bucket, if one is configured, and continue it from there if that is newer.

    `unreadable` has the reasons for the draft's own damaged files. The result adds those for unreadable objects.
    """
    described = database_inspection.manifest_of(draft)
    if described.needs_archive and not options.archive_url:
        raise combine_backup_and_bucket.ArchiveError("the backup refers to an archive, but [archive] url is not set")

    # Without a bucket, the draft stays as it is, with no unreadable objects and no further erasures.
    joined = combine_backup_and_bucket.CheckedDraft(draft, None, {}, [])
    try:
        if options.archive_url:
            tolerates_loss = options.partial or bool(unreadable)
            joined = asyncio.run(
                combine_backup_and_bucket.join(draft, Bucket(options.archive_url), tolerates_loss=tolerates_loss)
            )
    except combine_backup_and_bucket.ArchiveError as error:
        # A partial restore goes on without the bucket, and reports all archived objects as unreadable.
        if not (options.partial and described.objects):
            raise
        joined = joined._replace(unreadable=dict.fromkeys(described.objects, str(error)))
    return joined._replace(unreadable=unreadable | joined.unreadable)


async def _from_bucket(bucket: Bucket, draft: Path, options: RestoreOptions) -> combine_backup_and_bucket.CheckedDraft:
    """Build a draft from the bucket alone, and note which of its objects are missing. Raises ArchiveError."""
    try:
        described, head = await restore_journal(bucket, options.cluster, draft, allows_missing=True)
        missing = set(described.objects).difference(bucket.names(HISTORY))
    except StoreError as error:
        raise combine_backup_and_bucket.ArchiveError(str(error)) from error
    return combine_backup_and_bucket.CheckedDraft(
        draft, head, {name: f"the object {name} is missing" for name in sorted(missing)}, []
    )


def _outcome(joined: combine_backup_and_bucket.CheckedDraft) -> Restored:
    gaps = database_inspection.gaps_in(joined.draft, joined.unreadable)
    return Restored(database_inspection.manifest_of(joined.draft), gaps, joined.head.until_ms if joined.head else None)


async def _later_erasures(
    engine: StorageEngine, data: Path, archived: Sequence[Record], options: RestoreOptions
) -> Counter[str]:
    """Count by topic the messages in a draft that were erased after its source was made.

    The erasures come from the files kept in the data folder, and from `archived`. With `options.replace`, they are
    applied to the draft. Otherwise the messages return, and the draft records that those files no longer apply.
    """
    # A wipe or a restore saves the old journal's erasures in files in the data folder. UNDONE names those files whose
    # messages an earlier restore has brought back on purpose, so they are ignored.
    undone = engine.meta_at_opening.get(preserving_erasures.UNDONE, "").split()

    def all_erasures() -> Iterator[Record]:
        """Return a fresh iterator over the erasures that are saved in the data folder, and those of the archive."""
        return itertools.chain(preserving_erasures.read(data, ignoring=undone), archived)

    # Of the erasures that the draft lacks, count only those whose messages it has.
    topic_by_id: dict[str, str] = {}
    for page in preserving_erasures.lacking(engine, all_erasures()):
        erased_ids = [erasure.id for erasure in page]
        unknown = set[str]()
        # If the look-up fails, all count, because a repair may bring their messages back.
        with contextlib.suppress(StoreError):
            unknown = await engine.in_background(partial(Log.unknown, message_ids=erased_ids))
        topic_by_id |= {erasure.id: erasure.topic for erasure in page if erasure.id not in unknown}

    if options.replace:
        await preserving_erasures.apply(engine, all_erasures())
        with contextlib.suppress(StoreError):  # Reads hide the messages nevertheless.
            await engine.compactor.settle()
    else:
        names = " ".join(file.name for file in preserving_erasures.files(data))
        await engine.update(partial(metadata_tables.set_meta, values={preserving_erasures.UNDONE: names}))
    return Counter(topic for topic in topic_by_id.values() if not is_internal(topic))


def _set_aside(journal: Path) -> Path | None:
    """Move the files of a journal into a new folder of set-aside files, and return that; None if there are none."""
    paths = [Path(f"{journal}{suffix}") for suffix in wiping.SUFFIXES if suffix != ".lock"]
    if not any(map(os.path.lexists, paths)):
        return None
    folder = set_aside_old_data.make(journal.parent, "restore")
    set_aside_old_data.move(paths, folder)
    return folder


def _install(draft: Path, journal: Path) -> None:
    """Move the segments of a draft beside the journal, and then the draft into its place."""
    staged = Folder(segments_of(draft))
    for subfolder in ("", f"{HISTORY}/"):
        if names := list(staged.names(subfolder)):
            segments_of(journal).mkdir(mode=0o700, exist_ok=True)
            (segments_of(journal) / subfolder).mkdir(mode=0o700, exist_ok=True)
            for name in names:
                shutil.move(staged.path / name, segments_of(journal) / name)
            flush_folder(segments_of(journal) / subfolder)

    # Leaving WAL mode merges the write-ahead log, so that the database is a single file that can be renamed.
    with database_inspection.connected(draft, "rw") as connection:
        connection.execute("PRAGMA journal_mode = DELETE").fetchone()
    copying_journal_files.install(draft, journal)
