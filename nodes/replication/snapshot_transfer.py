"""Lets a node that is far behind catch up by copying a peer's files, instead of receiving every record.

The joining node calls `wait_for_source` to learn when that is worthwhile, and `Download` replaces its journal with a
snapshot. The peer serves the snapshot with `SnapshotSource`. The node then joins as usual, and gets only the records
that have arrived since. If the transfer fails, the journal is unchanged, and replication sends every record.
"""

import asyncio
import contextlib
import itertools
import secrets
import shutil
import sqlite3
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import structlog

from common.errors import InvalidMessageError, PeerError, StoreError
from common.protocol.admin import Inspect, Report, report
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import Code, Ping, State, Status, failure
from common.protocol.snapshot_transfer import CHUNK_BYTES, Chunk, ReadSnapshot, SnapshotTaken, TakeSnapshot
from common.rpc.client import Network, expected
from nodes.replication.core.state import Phase, Replica
from nodes.replication.io_runtime import Replicator
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.storage.interface import Journal, JournalFiles, SnapshotContents
from nodes.storage.value_types import covers

log = structlog.get_logger()

FAR_BEHIND = 20_000  # records; replication sends fewer in about the time that a transfer needs to start
REPLAY_COST = 10  # a replicated record costs at least as many bytes and as much time as this many sealed ones
RECHECK_S = 2.0  # pause after a source turned out to have nothing that is worth copying
TAKE_S = 120.0  # timeout for the source's copy of its database
CHUNK_S = 10.0  # timeout for any other answer
IDLE_S = 15.0  # an unread snapshot is removed after one or two such pauses, because it keeps erased messages
RENEW_S = IDLE_S / 3  # a joiner that waits for its own disk reads from the snapshot at this interval, to keep it ...
RENEWALS = 24  # ... but only this often for one segment, so that a hung disk does not keep it permanently
SNAPSHOTS = 4  # limit on the snapshots that a node keeps at a time


@dataclass(slots=True)
class _Snapshot:
    files: dict[str, Path]  # by the name of the segment; the database under ""
    was_read: bool = True


class SnapshotSource:
    """Makes snapshots of the journal at a path, and serves them to joiners."""

    def __init__(self, journal: Path, files: JournalFiles) -> None:
        self._files = files
        self._journal = journal
        self._folder = Path(f"{journal}.snapshots")
        self._snapshots: dict[str, _Snapshot] = {}
        self._lock = asyncio.Lock()

    async def take(self, _request: TakeSnapshot) -> Reply:
        """Create a snapshot of the database and its segments, and reply with its name. Raises StoreError on failure."""
        async with self._lock:
            if len(self._snapshots) >= SNAPSHOTS:
                return failure(Code.OVERLOADED, f"{SNAPSHOTS} snapshots are being read")
            name = secrets.token_hex(8)
            database = self._folder / name / self._files.DATABASE
            try:
                manifest = await asyncio.to_thread(self._files.link, self._journal, database.parent)
            except (OSError, sqlite3.Error) as error:
                raise StoreError(f"no snapshot could be made: {error}") from error
            segments = {segment: self._files.segment_path(database, segment) for segment in manifest.segments}

            # A joiner asks for each file by its segment name, and for the database by the name "".
            self._snapshots[name] = _Snapshot({"": database, **segments})
        return SnapshotTaken(snapshot=name)

    async def read(self, request: ReadSnapshot) -> Chunk:
        """Read a part of a snapshot; raises InvalidMessageError if it is unknown, or StoreError."""
        snapshot = self._snapshots.get(request.snapshot)
        if not snapshot or request.segment not in snapshot.files:
            raise InvalidMessageError("there is no such snapshot or segment")
        snapshot.was_read = True
        try:
            return Chunk(data=await asyncio.to_thread(_chunk_at, snapshot.files[request.segment], request.offset))
        except OSError as error:
            raise StoreError(f"the snapshot cannot be read: {error}") from error

    async def run(self) -> None:
        """Remove unused snapshots until cancelled."""
        while True:
            await self.sweep()
            await asyncio.sleep(IDLE_S)

    async def sweep(self) -> None:
        """Remove the snapshots that nobody has read since the last call, and those that a failure has left."""
        async with self._lock:
            self._snapshots = {name: snapshot for name, snapshot in self._snapshots.items() if snapshot.was_read}
            for snapshot in self._snapshots.values():
                snapshot.was_read = False
            for folder in list(self._folder.glob("*")):
                if folder.name not in self._snapshots:
                    await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)


def _chunk_at(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(CHUNK_BYTES)


async def wait_for_source(
    replicator: Replicator,
    journal: Journal,
    transport: Network,
    gate: SealingGate,
    *,
    least_lag: int = FAR_BEHIND,
    has_copied: bool = False,
) -> str:
    """Wait until copying a peer's files is the quicker way for this node to join, and return the peer's address.

    The node must lack at least `least_lag` records, and have room for the copy. `has_copied` means that it has just
    tried a copy. It must then finish joining first, so that it also joins if copies fail or the log grows too fast.
    """
    replica = replicator.core.replica
    if has_copied:
        await replicator.until(lambda: replica.phase is Phase.READY)
    while True:
        await replicator.until_membership(lambda: _lag(replica) >= least_lag)
        source = replica.source
        with contextlib.suppress(PeerError, StoreError):
            report = expected(source, await transport.call(source, Inspect(), timeout_s=CHUNK_S), Report)
            bytes_to_copy = report.journal_bytes
            messages_to_copy = report.messages
            if report.archive:  # a snapshot only refers to what is archived
                bytes_to_copy -= report.archive.copied_bytes
                messages_to_copy = report.archive.waiting
            has_room = (await journal.size()).free_bytes > bytes_to_copy
            # A snapshot copies the whole log, and replication only what is missing, but at REPLAY_COST times the cost
            # per record. So a copy pays if more than a tenth is missing, and the source has compact segment files at
            # all.
            is_quicker = report.segments and REPLAY_COST * _lag(replica) > messages_to_copy
            if is_quicker and has_room and not report.damaged_segments and gate.accepts_segments_of(report):
                return source
        await asyncio.sleep(RECHECK_S)


def _lag(replica: Replica) -> int:
    """Return how many records a joining replica is behind the peer from which it catches up.

    The result is 0 if the replica is not joining, or if it has records that the peer lacks, because a copy of the
    peer's files would lose those.
    """
    if not replica.source or replica.member():
        return 0
    source_vector = replica.peer(replica.source).vector
    # Check that the source has all of our records, but only for origins (node processes) that are no longer members. Of
    # the running ones, it may have sent us records that are newer than its last report.
    state = replica.peer(replica.source).state
    live_origins = {member.incarnation for member in state.in_sync.members} if state else set()
    settled_vector = {origin: upto for origin, upto in replica.vector.items() if origin not in live_origins}
    return sum(source_vector.values()) - sum(replica.vector.values()) if covers(source_vector, settled_vector) else 0


class Download:
    """Replaces the closed journal at a path by a snapshot of the node at `source`."""

    def __init__(self, journal: Path, source: str, transport: Network, files: JournalFiles) -> None:
        self._files = files
        self._journal, self._source, self._transport = journal, source, transport
        self._received_bytes = 0

    async def handle(self, request: Request) -> Reply:
        """Answer requests in place of the node, so that probes and operators see that it is joining."""
        reason = f"it is copying the files of {self._source}, {self._received_bytes / 1e6:.0f} MB so far"
        match request:
            case Ping():
                return Status(service="logging-service", state=State.JOINING)
            case Inspect():
                return report("logging-service", State.JOINING, reason=reason)
        return failure(Code.STARTING, reason)

    async def run(self) -> bool:
        """Copy and install the snapshot; False if that failed."""
        try:
            with self._files.drafted(self._journal) as draft:
                manifest = await self._copy(draft)
                await self._install(draft)
        except (PeerError, StoreError, OSError, sqlite3.Error) as error:
            log.warning("the files of another node could not be copied", peer=self._source, reason=str(error))
            return False
        log.info(
            "copied the files of another node",
            peer=self._source,
            messages=manifest.messages,
            bytes=self._received_bytes,
        )
        return True

    async def _copy(self, draft: Path) -> SnapshotContents:
        """Take a snapshot at the source, download its database to `draft`, and then download each segment."""
        # Wait for the connection first, because a request would give up too soon on one that is still being opened.
        connected = asyncio.Event()
        self._transport.watch(self._source, lambda _address, _up: connected.set())
        await asyncio.wait_for(connected.wait(), CHUNK_S)
        snapshot = await self._take(TakeSnapshot())
        with draft.open("wb") as file:
            async for chunk in self._chunks(snapshot, ""):
                file.write(chunk)
        manifest = self._files.manifest_of(draft)
        for name in manifest.segments:
            data = b"".join([chunk async for chunk in self._chunks(snapshot, name)])
            renewing = asyncio.create_task(self._renew(snapshot, name, len(data)))
            try:
                await asyncio.to_thread(self._files.write_segment, self._journal, name, data)
            finally:
                renewing.cancel()
        return manifest

    async def _renew(self, snapshot: str, segment: str, size: int) -> None:
        """Keep the source from removing the snapshot as unused, by reading the empty chunk at the end of a segment."""
        request = ReadSnapshot(snapshot=snapshot, segment=segment, offset=size)
        for _ in range(RENEWALS):
            await asyncio.sleep(RENEW_S)
            with contextlib.suppress(PeerError):  # The next download fails if the source is really gone.
                await self._transport.call(self._source, request, timeout_s=CHUNK_S)

    async def _install(self, draft: Path) -> None:
        """Replace the journal in a thread. A liveness probe would end a node that is silent during these flushes."""
        installing = asyncio.create_task(asyncio.to_thread(self._files.install, draft, self._journal))
        try:
            await asyncio.shield(installing)
        except asyncio.CancelledError:
            await installing  # The thread cannot be stopped, and needs the draft and the journal's lock until it ends.
            raise

    async def _take(self, request: TakeSnapshot) -> str:
        reply = await self._transport.call(self._source, request, timeout_s=TAKE_S)
        return expected(self._source, reply, SnapshotTaken).snapshot

    async def _chunks(self, snapshot: str, segment: str) -> AsyncIterator[bytes]:
        """Download one file of a snapshot, chunk by chunk. The segment "" stands for the database."""
        for offset in itertools.count(0, CHUNK_BYTES):
            request = ReadSnapshot(snapshot=snapshot, segment=segment, offset=offset)
            reply = await self._transport.call(self._source, request, timeout_s=CHUNK_S)
            data = expected(self._source, reply, Chunk).data
            self._received_bytes += len(data)
            yield data
            if len(data) < CHUNK_BYTES:
                return
