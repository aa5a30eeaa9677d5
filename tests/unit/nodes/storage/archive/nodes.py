"""Journals with archivers, which share a folder as their bucket."""

import contextlib
import itertools
from unittest.mock import AsyncMock, patch

import pyarrow.parquet as pq

from common import ids
from common.errors import StoreError
from nodes.storage import recovery
from nodes.storage.archive import manifest_state
from nodes.storage.archive.archiver import ArchiveLimits, Archiver, ArchiveRole
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.uploader import Uploader
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.recovery import restore_from_bucket
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.unit.nodes.storage.segments.journals import BEGIN_S, TINY

GRACE_S = 30
INTERVAL_S = 3_600
_incarnations = itertools.count(1_000)


class FaultyBucket(Bucket):
    """A bucket that fails from a chosen request on, and calls `before_create` with the name of each new object."""

    def __init__(self, url, doubt=""):
        super().__init__(url, doubt)
        self.requests_left, self.before_create = float("inf"), lambda _name: None
        for name in ("get", "get_ranges", "size", "names", "create", "delete"):
            setattr(self, name, self._guarded(name, getattr(self, name)))

    def _guarded(self, name, method):
        def call(*arguments, **options):
            self.requests_left -= 1
            if self.requests_left < 0:
                self.failure = "the bucket is away"
                raise StoreError(self.failure)
            if name == "create":
                self.before_create(arguments[0])
            return method(*arguments, **options)

        return call


def without_rewrites():
    """Within this block, uploaders neither merge nor rewrite objects."""
    nothing_done = AsyncMock(return_value=False)
    return patch.multiple(Uploader, merge=nothing_done, rewrite=nothing_done, add_index=nothing_done)


class Node:
    """The journal and the archiver of a node; `now_s` is its monotonic clock."""

    def __init__(
        self, folder, name, *, leads=False, local_bytes=0, cluster="test", sizes=TINY, now_s=BEGIN_S, url="", settle_s=0
    ):
        self.url = url or f"file://{folder}/bucket"
        self.path, self.folder, self.leads, self.now_s = folder / name / "journal.sqlite", folder, leads, 0.0
        self._options = cluster, sizes, now_s, ArchiveLimits(local_bytes, INTERVAL_S, GRACE_S, settle_s)
        self.journal, self.is_in_sync, self.has_all_peers = None, True, True
        self.open()

    def open(self, doubt=""):
        """Start, or start again."""
        cluster, sizes, now_s, limits = self._options
        self.close()
        self.bucket = FaultyBucket(self.url, doubt)
        self.journal = self.open_journal(cluster, sizes=sizes, remote=self.bucket, clock=lambda: now_s)
        self.journal.maintenance.sealing = True

        async def leads(_vector):
            return self.leads

        role = ArchiveRole(lambda: self.is_in_sync, leads, lambda: self.has_all_peers)
        self.archiver = Archiver(self.journal, self.bucket, limits, role, clock=lambda: self.now_s, now_ms=self.now_ms)

    def open_journal(self, cluster, **options):
        return SqliteJournal(self.path, cluster, "a:1", **options)

    def now_ms(self):
        return ids.now_ms()

    def close(self):
        if self.journal:
            self.journal.close()

    @property
    def vector(self):
        return recovery.manifest_of(self.path).vector

    async def settle(self):
        """Archive everything, and let the grace period pass."""
        await self.archiver.flush()
        self.now_s += GRACE_S
        await self.archiver.flush()

    async def rounds(self):
        """Work as a node does by itself, until nothing is due."""
        while await self.archiver.step():
            pass

    async def head(self):
        return await self.journal.engine.in_background(lambda log: manifest_state.head(log.sql))

    async def report(self):
        return self.archiver.report(await self.journal.size())

    async def catch_up(self, source):
        """Commit the records of another node, as replication does."""
        for origin, upto in source.vector.items():
            while (after := self.vector.get(origin, 0)) < upto:
                await self.journal.commit([await source.journal.load(origin, after, upto)], None)
        with contextlib.suppress(StoreError):  # the objects that it lists may be gone
            await self.journal.engine.compactor.settle()

    def local_bytes(self):
        return sum(file.stat().st_size for file in segments_of(self.path).rglob("*.parquet*"))


class MemoryNode(Node):
    """A node whose journal is in memory, which is several times cheaper. Its time of day also follows `now_s`."""

    def __init__(self, folder, name, **options):
        self.tables = MemoryTables()
        super().__init__(folder, name, **options)

    def open_journal(self, _cluster, **options):
        return MemoryJournal(self.tables, _incarnations.__next__, **options)

    def now_ms(self):
        return round(1_000 * (BEGIN_S + self.now_s))

    @property
    def vector(self):
        return self.tables.vector

    def local_bytes(self):
        return sum(map(len, self.tables.folder.files.values()))


async def restored_journal(folder):
    """A journal in memory that is made from the bucket alone."""
    bucket = Bucket(f"file://{folder}/bucket")
    journal = MemoryJournal(MemoryTables(), _incarnations.__next__, remote=bucket)
    await restore_from_bucket.fill(journal, bucket)
    return journal


def objects(folder):
    """The files of all segments in the bucket."""
    return sorted((folder / "bucket" / "history").glob("*"))


def archived_ids(folder):
    """The ids in all of them."""
    return sorted(value for file in objects(folder) for value in pq.ParquetFile(file).read(["id"])["id"].to_pylist())
