"""Plans and applies `threefold repair`: checks all files, builds a repaired journal, and installs that when asked.

The repaired journal is first a *draft* beside the original, so the report can state exactly what the repair would do.
"""

import contextlib
import errno
import shutil
import sqlite3
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from common.errors import FatalError, StoreError
from common.runtime.memory_budget import ROOMY, MemoryShares
from common.text.plurals import counted
from nodes.storage.archive import manifest_state
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db import disk_reserve, raw_sqlite_file_parser, schema, stale_wal
from nodes.storage.db.connections import exclusive, is_damage, is_full, reason_of
from nodes.storage.db.locking_and_opening import approval_of, segments_of
from nodes.storage.db.segment_folder import DAMAGED, Folder
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery.repair import external_segment_files, segments
from nodes.storage.recovery.repair import replacement_journal as drafts
from nodes.storage.recovery.repair.archive import ArchiveRepair, is_ahead
from nodes.storage.recovery.repair.database import LOST_ERASURES, DatabaseRebuild, PeerHas
from nodes.storage.recovery.repair.records_from_newer_backup import CatchUp
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from nodes.storage.recovery.repair.report import RepairReport
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.segments import catalog, read_without_catalog
from nodes.storage.segments.catalog import HISTORY
from nodes.storage.value_types import covers


class RepairSources(NamedTuple):
    """Where a repair may look.

    Attributes:
        backups: the databases of backups.
        bucket, downloads: the archive, and whether its objects are verified instead of only listed.
        find_peer: None if the node has no peers. It is called if the database is damaged, and may raise FatalError.
        named: the folders of those backups that the operator has named. The log catches up only with these, because
            it may have been restored to an earlier state on purpose.
    """

    backups: Sequence[Path] = ()
    bucket: Bucket | None = None
    downloads: bool = True
    find_peer: Callable[[], PeerHas] | None = None
    named: Sequence[Path] = ()


@contextlib.asynccontextmanager
async def planned(
    journal: Path, cluster: str, address: str, available: RepairSources, memory: MemoryShares = ROOMY
) -> AsyncIterator["RepairPlan"]:
    """Lock a journal, finish a repair that was interrupted after its approval, and plan the next one.

    Raises:
        FatalError: the journal is in use, or belongs to another cluster or a later release.
        StoreError, OSError, sqlite3.Error: a source cannot be read, or the draft cannot be written.
    """
    journal = journal.resolve()
    with exclusive(journal), disk_reserve.borrowed(journal):
        if approval_of(journal).exists():
            drafts.install(journal)
        plan = RepairPlan(journal, cluster, address, available, memory)
        try:
            await plan.build()
            yield plan
        finally:
            if not approval_of(journal).exists():
                shutil.rmtree(drafts.path_of(journal).parent, ignore_errors=True)


class RepairPlan:
    """A repair that has changed nothing until `apply` is called.

    Attributes:
        report: what it has found, and what it would do.
        drops_objects: it removes objects from the archive, which all nodes share.
    """

    def __init__(
        self, journal: Path, cluster: str, address: str, available: RepairSources, memory: MemoryShares
    ) -> None:
        self._journal = journal
        self._cluster = cluster
        self._address = address
        self._sources = available
        self._memory = memory
        self._path = drafts.path_of(journal)
        self._archive: ArchiveRepair | None = None
        self._unused: list[str] = []
        self._is_log_stale = False
        self._is_outdated = False  # The database is intact, but older than the segments or the archive.
        self.report = RepairReport()
        self.drops_objects = False

    async def build(self) -> None:
        """Check all files, build the draft, and fill in the report. Nothing outside the draft is changed.

        There are three cases. If the SQLite file is intact, the draft is a copy of it, and only segments are mended. If
        it is damaged and the node has peers, the draft keeps only what they lack. Otherwise the draft is rebuilt from
        all sources.
        """
        # Verify the segment files, and then the database. `salvaged_database` stays None if the database is intact.
        journal, report, available = self._journal, self.report, self._sources
        names = external_segment_files.names_in(journal)
        intact = {name for name in names if catalog.is_intact(name, external_segment_files.content_of(journal, name))}
        report.damage += [f"{segments_of(journal) / name} is damaged" for name in names if name not in intact]
        backups = [Salvage(path) for path in available.backups]

        salvaged_database = None
        reason = await self._copy_database(intact)
        if reason:
            report.damage.insert(0, f"{journal}: {reason}")
            salvaged_database = self._salvage()
        with self._opened() as opened:
            draft = DraftJournal(journal, opened)
            draft.link(intact)
            if not salvaged_database:
                await self._keep_database(draft, backups, names, intact)
            elif available.find_peer:
                await self._prepare_rejoining(draft, backups, salvaged_database, intact, available.find_peer())
            else:
                await self._rebuild_database(draft, backups, salvaged_database, intact)

            # In all cases, look at unlisted objects, check the result, and note the files that it no longer uses.
            if self._archive:
                await self._archive.add_strays(has_peers=bool(available.find_peer))
            if report.damage:
                await opened.maintenance.check_database()
            listed = await draft.listed()
            self._unused = [name for name in names if name not in listed or not draft.folder.has(name)]

    async def _keep_database(
        self, draft: DraftJournal, backups: Sequence[Salvage], files_on_disk: Sequence[str], intact_files: set[str]
    ) -> None:
        """Repair a journal whose SQLite file is intact, so that only its segment files need work.

        `draft` starts as a copy of that file. It gets replacements for damaged segments, the messages of files that its
        catalog does not list, and the newer records of the backups that the operator has named.
        """
        # If listed files are missing while unlisted ones exist, the database may be outdated. Archived objects do not
        # count, nor do their local copies, whose names begin with HISTORY.
        listed = await draft.listed()
        listed_files = {name for name, segment in listed.items() if not segment.is_archived}
        has_missing_files = bool(listed_files.difference(files_on_disk))
        has_unlisted_files = any(not name.startswith(HISTORY) for name in intact_files - listed_files)
        if has_missing_files and has_unlisted_files:
            self.report.doubts.append(f"the SQLite file may be older than its segments. If so, {LOST_ERASURES}")
        await self._replace_damaged_segments(draft, backups)
        await self._add_messages_of_unlisted_files(draft, intact_files)
        await self._add_newer_records_from_backups(draft, backups, draft.journal.opened.vector)

    async def _prepare_rejoining(
        self,
        draft: DraftJournal,
        backups: Sequence[Salvage],
        old_database: Salvage,
        intact: set[str],
        peer_has: PeerHas,
    ) -> None:
        """Repair a node that will copy the log from a running peer, by keeping only the records that this peer lacks.

        `peer_has(origin, number)` tells whether the peer has an origin's records up to that sequence number.
        """
        await DatabaseRebuild(draft, old_database, intact, self.report).for_rejoining(peer_has)
        # No backup is used here. Warn if one that the operator has named has more than the peer.
        for backup in backups:
            if backup.path.parent not in self._sources.named:
                continue
            peer_has_all = all(peer_has(origin, upto) for origin, upto in backup.vector.items())
            if not peer_has_all:
                self.report.omissions.append(
                    f"the backup in {backup.path.parent} has records that the serving peer lacks: when this host is "
                    "in sync again, stop it, and repeat this command"
                )

    async def _rebuild_database(
        self, draft: DraftJournal, backups: Sequence[Salvage], old_database: Salvage, intact_files: set[str]
    ) -> None:
        """Build a new database in `draft`, for a host whose old one is unusable and that has no peer to copy from."""
        rebuild = DatabaseRebuild(draft, old_database, intact_files, self.report, is_outdated=self._is_outdated)
        backups = self._backups_of_this_log(backups, old_database, intact_files)

        # First fill the new catalog with whole segments: the archive's objects and the intact files.
        await rebuild.list_segments(self._sources.bucket, backups)
        await self._replace_damaged_segments(draft, backups)

        # Then add the messages that those segments lack, from the old database, other files and the backups.
        await rebuild.add_rest(backups)
        await self._add_newer_records_from_backups(draft, backups, old_database.vector)

    @property
    def changes_bucket(self) -> bool:
        """True if `apply` would write to the archive."""
        return bool(self._archive and self._archive.changes_bucket)

    def put_back_objects(self) -> int:
        """Do only the step of `apply` that uploads exact copies of lost objects; returns their number."""
        return self._archive.put_back() if self._archive else 0

    def apply(self) -> Path:
        """Install the draft, and mend the bucket. Returns the folder with the files that were set aside."""
        with contextlib.closing(sqlite3.connect(self._path)) as connection:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()  # Only the database itself is moved.
        self.put_back_objects()
        drafts.approve(self._journal, self._unused)
        aside = drafts.install(self._journal)
        if self._archive:
            self._archive.write_manifests()
            self._archive.move_damaged_strays(aside)
        return aside

    async def _replace_damaged_segments(self, draft: DraftJournal, backups: Sequence[Salvage]) -> None:
        """Replace the draft's missing or damaged segments by copies from backups, or else salvage their messages.

        This also examines the archive, if there is one, and sets `drops_objects` if some of its objects are lost.
        """
        listed = (await draft.listed()).values()
        damaged = []

        # The draft has links to the intact files, so a local segment that it lacks is missing or damaged.
        for segment in listed:
            if segment.is_archived or draft.folder.has(segment.name):
                continue
            file = segments_of(self._journal) / segment.name
            if not file.exists():
                self.report.damage.append(f"{file} is missing")
            if not segments.copy_from_backup(draft, segment.name, backups, self.report):
                damaged.append(segment)

        if self._sources.bucket:
            self._archive = ArchiveRepair(draft, self._sources.bucket, self.report)
            damaged += await self._archive.examine(backups, downloads=self._sources.downloads)
            self.drops_objects = bool(self._archive.emptied)
        elif any(segment.is_archived for segment in listed):
            raise StoreError("it has archived messages: set [archive] url as it was, and repeat this command")
        if damaged:
            await segments.replace(draft, damaged, self._content_of, backups, self.report)

    async def _add_messages_of_unlisted_files(self, draft: DraftJournal, intact: set[str]) -> None:
        """Take the messages that only unlisted files have."""
        strays = sorted(intact - (await draft.listed()).keys())
        for entry, data in external_segment_files.intact_files(self._journal, strays):
            if count := (await draft.absorb(read_without_catalog.messages_of(entry.segment, data))).total():
                file = segments_of(self._journal) / entry.segment.name
                self.report.damage.append(
                    f"{file} is not listed, and has {counted(count, 'record')} that the log lacks"
                )

    async def _add_newer_records_from_backups(
        self, draft: DraftJournal, backups: Sequence[Salvage], vector: Mapping[int, int]
    ) -> None:
        """Take the newer records of each backup that the operator has named, and report other backups that are newer.

        A named backup is compared with `vector`, the journal's version vector before the repair. Any other is compared
        with the draft, so it is reported only if it has records beyond those recovered so far.
        """
        for backup in backups:
            folder = backup.path.parent
            catch_up = CatchUp(draft, backup, self._sources.bucket, self._memory, self.report)
            is_related = await catch_up.is_of_this_log()

            # A backup that was only found, and not named with --from, is never merged. The report just mentions it.
            if folder not in self._sources.named:
                if is_related and not covers(await draft.vector(), backup.vector):
                    self.report.newer_backups.add(folder)
            elif is_related:
                await catch_up.run(vector)
            else:
                self.report.omissions.append(
                    f"the backup in {folder} is from another log, or unreadable, so its newer records are not taken"
                )

    def _content_of(self, name: str) -> bytes:
        """Return whatever bytes are left of a damaged segment, or b"" if there are none.

        It tries the object in the bucket, the local file, and the file that the node has set aside as damaged.
        """
        remote = self._archive.download(name) if self._archive and name.startswith(HISTORY) else b""
        return (
            remote
            or external_segment_files.content_of(self._journal, name)
            or external_segment_files.content_of(self._journal, name + DAMAGED)
        )

    async def _copy_database(self, intact: set[str]) -> str:
        """Make the draft a copy of the database, and check that. Returns what is wrong with it, or ""."""
        self._clear()
        if not self._journal.exists() or not self._journal.stat().st_size:
            return "the file is missing or empty"
        if raw_sqlite_file_parser.is_log_damaged(self._journal):
            return "its write-ahead log is damaged"
        _copy_readable(self._journal, self._path)
        for suffix in ("-wal", "-journal"):  # A crash outside WAL mode leaves the latter.
            _copy_readable(Path(f"{self._journal}{suffix}"), Path(f"{self._path}{suffix}"))

        # A write-ahead log that is older than its database is left out of the copy.
        if stale_wal.is_stale(self._path):
            self.report.damage.append(f"{self._journal}: {stale_wal.REASON}")
            self._is_log_stale = True
            for suffix in ("-wal", "-shm"):
                Path(f"{self._path}{suffix}").unlink(missing_ok=True)
        try:
            return self._check_pages() or await self._check_content(intact)
        except (FatalError, StoreError, sqlite3.Error, UnicodeDecodeError) as error:
            # Only damage is a finding. A full disk or any other failure ends the repair.
            cause = error.__cause__ or error
            if is_full(cause) or not (is_damage(cause) or isinstance(cause, sqlite3.Error | UnicodeDecodeError)):
                raise
            return reason_of(cause)

    def _check_pages(self) -> str:
        """Run SQLite's integrity check on the copied database, and return what is wrong, or "".

        It also takes over the node's address that the database has stored.
        """
        with contextlib.closing(sqlite3.connect(self._path)) as connection:
            (verdict,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
            if verdict != "ok":
                return f"the file is damaged: {verdict.splitlines()[-1]}"
            if not schema.columns(connection, "messages"):
                return "the file has lost its tables"
            _, meta = schema.format_of(connection)
        self._address = meta.get("address", self._address)
        return meta.get("damage", "")

    async def _check_content(self, intact: set[str]) -> str:
        """Open the copied database as a journal and verify it, which raises an error on damage.

        Returns a reason if it is intact but older than the segment files or the archive, and otherwise "".
        """
        with self._opened() as opened:
            await opened.maintenance.check_database()
            listed = await DraftJournal(self._journal, opened).listed()
            head = await opened.engine.in_background(lambda log: manifest_state.head(log.sql))
        bucket = self._sources.bucket
        vector = opened.opened.vector

        # An unlisted file or an archive with records beyond the vector shows that an old database was put back. A node
        # with peers may simply be behind the archive, and will catch up.
        if safe_to_delete_check.newer_file(Folder(segments_of(self._journal)), intact - listed.keys(), vector):
            newer = "segments"
        elif bucket and not self._sources.find_peer and is_ahead(bucket, self._cluster, head, vector):
            newer = "archive"
        else:
            return ""
        self._is_outdated = True
        return f"the file is older than its {newer}"

    def _salvage(self) -> Salvage:
        """Empty the draft, and open a copy of the damaged database with its log applied."""
        self._clear()
        copy = self._path.with_name("damaged.sqlite")
        _copy_readable(self._journal, copy)
        if not self._is_log_stale:
            raw_sqlite_file_parser.apply_log(self._journal, copy)
        raw_sqlite_file_parser.reset_header(copy)
        return Salvage(copy)

    def _backups_of_this_log(
        self, backups: Sequence[Salvage], old_database: Salvage, intact: set[str]
    ) -> list[Salvage]:
        """Return the backups that share an origin with the journal. Another log's messages must not be mixed in.

        The others are named in the report. The journal's origins come from its old database and its `intact` segment
        files. If neither is left, nothing can be compared, and all backups are accepted.
        """

        def is_related(backup: Salvage) -> bool:
            has_nothing_to_compare = not old_database.vector and not intact
            if has_nothing_to_compare:
                return True
            common_origins = old_database.vector.keys() & backup.vector.keys()
            if common_origins:
                return True
            files = external_segment_files.intact_files(self._journal, sorted(intact))
            return any(span.origin in backup.vector for entry, _ in files for span in entry.spans)

        related = list(filter(is_related, backups))
        self.report.doubts += [
            f"the backup in {backup.path.parent} is not used, because it has no record of this log"
            for backup in backups
            if backup not in related
        ]
        return related

    def _opened(self) -> contextlib.closing[SqliteJournal]:
        bucket = self._sources.bucket
        return contextlib.closing(
            SqliteJournal(self._path, self._cluster, self._address, remote=bucket, memory=self._memory)
        )

    def _clear(self) -> None:
        shutil.rmtree(self._path.parent, ignore_errors=True)
        self._path.parent.mkdir(mode=0o700)


def _copy_readable(source: Path, target: Path) -> None:
    """Copy a file, with zeros for the pages that the disk cannot read. The copy of a missing file is empty."""
    target.touch(mode=0o600)
    with contextlib.suppress(FileNotFoundError), source.open("rb", buffering=0) as file, target.open("wb") as copy:
        for start in range(0, source.stat().st_size, raw_sqlite_file_parser.SECTOR_BYTES):
            try:
                file.seek(start)
                page = file.read(raw_sqlite_file_parser.SECTOR_BYTES)
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                page = bytes(raw_sqlite_file_parser.SECTOR_BYTES)
            copy.write(page)
