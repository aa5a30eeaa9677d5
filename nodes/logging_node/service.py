"""Receives the requests to a logging node, passes each to its handler, and reports the node's status.

This file assembles the handlers: those of the core in `nodes.handlers`, and the `handlers` module of each feature.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, get_args

from msgspec import UNSET, json, structs

from common import ids
from common.alerts.evaluator_protocol import Match
from common.errors import InvalidMessageError, RefusedError, StoreError
from common.protocol.admin import (
    HEALTH,
    HOST_SETTINGS,
    TOPIC_SETTINGS,
    Compact,
    Compacted,
    ConfirmLimits,
    FindExcess,
    FindInMap,
    FoundInMap,
    Health,
    Inspect,
    Report,
    report,
)
from common.protocol.codec import Reply, Request
from common.protocol.log_message import VectorEntry
from common.protocol.replication import Digest, ListEntries, ListErasures, Verify
from common.protocol.requests_and_replies import (
    HOLD_S,
    LOG,
    REASON_CHARACTERS,
    Append,
    Code,
    Erase,
    Failure,
    FindErased,
    Forget,
    Lookup,
    LookupResult,
    Ping,
    Read,
    ReadKeys,
    ReadSince,
    ReadTotal,
    State,
    Status,
    Tail,
    failure,
)
from common.protocol.snapshot_transfer import FetchRecords, ReadSnapshot, TakeSnapshot
from common.query.protocol.summary_requests import ScanRequest
from common.query.protocol.tables import Tabulate, Tabulated
from common.rpc.server import IN_FLIGHT
from common.topics import ALERTS_TOPIC, GAPS_TOPIC
from nodes.alerts.new_matches_handler import MatchHandler
from nodes.handlers import disk_forecast, topic_status_reports
from nodes.handlers.appends import AppendHandler
from nodes.handlers.erasure import ErasureHandler
from nodes.handlers.read_barrier import ReadBarrier
from nodes.handlers.reads import ReadHandler
from nodes.handlers.resumable_requests import ResumableRequests
from nodes.logging_node import backup_status
from nodes.logging_node.uptime import Uptime
from nodes.query.handlers import QueryHandler
from nodes.query.query_engine import Scanner
from nodes.replication.anti_entropy import ANSWER_S, AntiEntropy
from nodes.replication.core.state import Phase
from nodes.replication.io_runtime import Replicator
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.replication.segment_repair import FETCH_S, describe_damage
from nodes.replication.snapshot_transfer import CHUNK_S, TAKE_S, SnapshotSource
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import DiskUsage
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.retention import GB, MEASURE_S, RetentionJob

if TYPE_CHECKING:
    from nodes.hazelcast.feeder_supervisor import FeederSupervisor
    from nodes.hazelcast.map import MessageMap
    from nodes.storage.archive import Archiver

# Limit of appends and reads in flight, including those that peers forward. The rest of IN_FLIGHT is for replication,
# because a node that a flood of clients keeps from answering its peers is fenced.
CLIENT_REQUESTS = IN_FLIGHT * 3 // 4


class LoggingNode:
    """Stores and reads messages; while it is not in sync, it refuses appends and reads with STARTING.

    Args:
        address: host:port of this node, included in replies and log lines.
        engine: "hazelcast" or "embedded".
        anti_entropy: compares the journal with the journals of other replicas.
        gate: decides about sealing.
        agreement: on the settings of topics.
        retention: measures topics for peers, and slows floods down.
        now_ms: returns milliseconds since 1970.

    Attributes:
        reads: the number of messages in pages that were read, by the source of their texts.
        uptime: its owner runs it.
    """

    def __init__(
        self,
        address: str,
        engine: str,
        journal: SqliteJournal,
        replicator: Replicator,
        anti_entropy: AntiEntropy,
        *,
        gate: SealingGate,
        agreement: Agreement,
        retention: RetentionJob,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._address = address
        self._engine = engine
        self._journal = journal
        self._replicator = replicator
        self._gate = gate
        self._agreement = agreement
        self._retention = retention
        self._now_ms = now_ms
        self._leaving = False
        self._last_state = State.JOINING
        self._last_state_since_ms = now_ms()
        self.uptime = Uptime(lambda: self.state() is State.READY)
        self._served = self._failed = self._serving = 0
        self._map_keeper: FeederSupervisor | None = None
        self._archiver: Archiver | None = None
        self._own_member = ""
        self._barrier = barrier = ReadBarrier(replicator)
        self._appends = AppendHandler(journal, replicator, barrier, retention, now_ms=now_ms)
        scanner = Scanner(journal)
        self._reads = ReadHandler(journal, replicator, barrier, scanner)
        queries = QueryHandler(address, scanner, barrier)
        matches = MatchHandler(scanner, replicator, barrier)
        erasures = ErasureHandler(journal, replicator, barrier, agreement)
        self.reads = self._reads.counts
        self._resumable = ResumableRequests(journal, replicator)
        # The handler of each request, and its time limit if it has no ticket.
        self._answers: dict[type[Request], tuple[Callable[[Any], Awaitable[Reply]], float | None]] = {
            Append: (self._appends.append, HOLD_S),
            Erase: (erasures.erase, HOLD_S),
            **dict.fromkeys(get_args(ScanRequest), (queries.scan, HOLD_S)),
            Read: (self._reads.read, HOLD_S),  # a scan only if it has a search
            Tabulate: (queries.tabulate, HOLD_S),
            ReadSince: (self._reads.read_since, HOLD_S),
            ReadTotal: (self._reads.total, HOLD_S),
            ReadKeys: (self._reads.read_keys, HOLD_S),
            Match: (matches.match, HOLD_S),
            Forget: (erasures.forget, HOLD_S),
            FindErased: (erasures.find_erased, HOLD_S),
            FindInMap: (self._find_in_map, HOLD_S),
            Tail: (self._reads.tail, HOLD_S),
            Ping: (self._ping, HOLD_S),
            Inspect: (lambda _: self.report(), HOLD_S),
            Lookup: (self._look_up, HOLD_S),
            Digest: (anti_entropy.handle, ANSWER_S),
            ListEntries: (anti_entropy.handle, ANSWER_S),
            ListErasures: (anti_entropy.handle, ANSWER_S),
            Verify: (anti_entropy.handle, None),  # an operator waits for it, and it may copy many messages
            FetchRecords: (anti_entropy.repair.answer, FETCH_S),
            FindExcess: (retention.find_excess, MEASURE_S),
            Compact: (self._compact, None),
            ConfirmLimits: (self._confirm_limits, None),
        }

    def offer_snapshots(self, source: SnapshotSource) -> None:
        """Let joiners copy the files of this node."""
        self._answers |= {TakeSnapshot: (source.take, TAKE_S), ReadSnapshot: (source.read, CHUNK_S)}

    def use_archive(self, archiver: "Archiver") -> None:
        """Report the state of the archive, and let a compaction upload."""
        self._archiver = archiver

    def use_map(self, message_map: "MessageMap", keeper: "FeederSupervisor", *, own_member: str) -> None:
        """Use the Hazelcast map for posts and reads; `own_member` (host:port) is this node's member."""
        self._appends.map = self._reads.map = message_map
        self._map_keeper = keeper
        self._own_member = own_member

    def leave(self) -> None:
        """Refuse new appends and reads."""
        self._leaving = True

    def state(self) -> State:
        """Return whether this node is joining, ready or leaving, and note the time if that has changed."""
        state = State.READY if self._replicator.core.phase is Phase.READY else State.JOINING
        if self._leaving:
            state = State.LEAVING
        if state is not self._last_state:
            self._last_state = state
            self._last_state_since_ms = self._now_ms()
        return state

    async def handle(self, request: Request) -> Reply:
        """Answer one request; replication requests are answered by `Replicator.direct` instead.

        Raises:
            StoreError: it failed; messages of an append may be stored.
            InvalidMessageError: it is not for a logging node.
        """
        if type(request) not in self._answers:
            raise InvalidMessageError(f"a logging node does not answer {type(request).__name__}")
        # Only the requests of clients are counted, and refused while this node cannot serve.
        is_client = request.SUBJECT == LOG
        if is_client:
            refusal = self._refusal()
            if refusal:
                return refusal
            self._serving += 1
        # A node may return while the read runs, so note before it begins whose records the log may lack.
        membership = self._replicator.core.membership
        missing_nodes = membership.missing_nodes if hasattr(request, "session") else ()
        is_isolated = membership.is_isolated
        try:
            reply = await self._answer(request)
        except RefusedError as error:
            return failure(Code(error.code), error.reason)
        except StoreError:
            if is_client:
                self._failed += 1
            raise
        finally:
            if is_client:
                self._serving -= 1
        # A client repeats a long poll, and a request that is still pending. Neither counts as served.
        if is_client and not isinstance(request, Tail) and not _is_pending(reply):
            self._served += 1
        if missing_nodes:
            return structs.replace(reply, missing_nodes=missing_nodes, is_isolated=is_isolated or UNSET)
        return reply

    async def _answer(self, request: Request) -> Reply:
        """Run the handler of a request within its time limit.

        A request with a ticket has no limit, because its client keeps asking for it; see `ResumableRequests`.
        """
        handler, limit_s = self._answers[type(request)]
        if isinstance(request, Tabulate):
            return await self._answer_table(request, partial(handler, request))
        if ticket := getattr(request, "ticket", 0):
            is_read = not isinstance(request, Append | Erase)
            return await self._resumable.answer((type(request), ticket), partial(handler, request), is_read=is_read)
        try:
            async with asyncio.timeout(limit_s):
                return await handler(request)
        except TimeoutError as error:
            raise StoreError(f"{type(request).__name__.lower()} took over {limit_s} s") from error

    async def _answer_table(self, request: Tabulate, start: Callable[[], Awaitable[Reply]]) -> Reply:
        """Answer a request for a table in a way that lets its client ask again while the work goes on.

        Only a client that uses its `job` as its ticket understands PENDING. Others get a table with `pages=0` instead.
        """
        # Retries of one page of one table share this key, and so wait for the same work. `run` names the computation.
        ticket = (Tabulate, request.table_key(), request.run, request.page)
        reply = await self._resumable.answer(ticket, start, is_read=True)
        expects_pending = request.ticket and request.ticket == request.job
        if _is_pending(reply) and not expects_pending:
            return Tabulated(rows=b"[]", run=request.run, pages=0, node=self._address)
        return reply

    def _refusal(self) -> Failure | None:
        """Return a refusal for a client's request if this node is not ready or has too many, else None."""
        if (state := self.state()) is not State.READY:
            return Failure(code=Code.STARTING, reason=f"logging node {self._address} is {state}")
        if self._serving >= CLIENT_REQUESTS:
            reason = f"{CLIENT_REQUESTS} requests of clients are in flight at {self._address}"
            return Failure(code=Code.OVERLOADED, reason=reason)
        return None

    async def _compact(self, request: Compact) -> Compacted:
        """Seal and merge everything now. With an archive, also upload, and then compact once more."""
        compacted = await self._gate.compact(request)
        if not self._archiver:
            return compacted
        await self._archiver.flush()
        return structs.replace(await self._gate.compact(request), before_bytes=compacted.before_bytes)

    async def _find_in_map(self, request: FindInMap) -> FoundInMap:
        if not self._reads.map:
            return FoundInMap(problem=f"{self._address} has no map")
        return await self._reads.map.find(request.ids)

    async def _confirm_limits(self, request: ConfirmLimits) -> Failure | Report:
        return await self._agreement.confirm(request) or await self.report()

    # Status

    async def _ping(self, request: Ping) -> Status:
        """Return this node's state. A ready node first refuses if it lacks records of the request's session."""
        held = None
        if request.session and self.state() is State.READY:
            # A read of nothing, just for the barrier's check that this node has all that the client has seen.
            await self._barrier.read(request, lambda: asyncio.sleep(0))
            vector = self._replicator.core.replica.vector
            held = tuple(VectorEntry(origin, vector.get(origin, 0)) for origin, _upto in request.session)
        members = len(self._map_keeper.members()) if self._map_keeper else 0
        uptime_s = round(self.uptime.seconds(), 3)
        return Status(
            service="logging-service",
            state=self.state(),
            members=members,
            uptime_s=uptime_s,
            is_in_doubt=bool(self._archiver and self._archiver.is_in_doubt),
            held=held,
        )

    async def _look_up(self, request: Lookup) -> LookupResult:
        """Answer a Lookup of one of the names that a logging node knows: its health, or the settings of topics."""
        if request.name == HOST_SETTINGS:
            return self._agreement.answer()
        if request.name == TOPIC_SETTINGS:  # No peer asks this, but it is a documented frame.
            return LookupResult(name=TOPIC_SETTINGS, values=(json.encode(self._agreement.topics).decode(),))
        if request.name != HEALTH:
            raise InvalidMessageError("a logging node does not answer Lookup")
        return (await self.health()).result()

    async def health(self) -> Health:
        return await disk_forecast.health(self._journal, self._now_ms(), self._agreement.known_settings())

    async def report(self) -> Report:
        """Collect everything that the cluster's status and the metrics show about this node."""
        core = self._replicator.core
        size = await self._journal.size()
        state = self.state()
        # Only a ready node vouches for the in-sync set; any other may hold an outdated one.
        in_sync = tuple(replica.address for replica in core.in_sync.listed) if state is State.READY else ()
        sealing_reason = self._gate.reason or self._journal.maintenance.error
        strays = self._journal.repairs.strays
        folder = self._journal.folder
        notes = backup_status.read(folder)
        stored_topics = await self._journal.stored_topics()

        # Paths are encoded and decoded again to replace invalid UTF-8, which could not be sent.
        return report(
            "logging-service",
            state,
            since_ms=self._last_state_since_ms,
            served=self._served,
            failed=self._failed,
            engine=self._engine,
            own_member=self._own_member,
            members=self._map_keeper.members() if self._map_keeper else (),
            entries=self._map_keeper.entries() if self._map_keeper else -1,
            map=self._map_keeper.report() if self._map_keeper else None,
            messages=size.messages,
            journal_bytes=size.bytes,
            key_bytes=self._journal.maintenance.key_bytes,
            erasure_bytes=size.erasure_bytes,
            retention_bytes=int(self._agreement.of_topic("").retention_gb * GB),
            segments=size.segments,
            sealed_messages=size.sealed_messages,
            sealed_bytes=size.sealed_bytes,
            damaged_segments=len(self._journal.repairs.damaged),
            sealing=self._gate.state,
            sealing_reason=sealing_reason[:REASON_CHARACTERS],
            inherited=self._journal.cluster.inherited,
            topics=await topic_status_reports.of_journal(self._journal, size, self._agreement, self._retention),
            has_alerts=ALERTS_TOPIC in stored_topics,
            has_gap_reports=GAPS_TOPIC in stored_topics,
            archive=self._archiver.report(size) if self._archiver else None,
            backup_ms=notes.backup_ms,
            folder=str(folder).encode(errors="replace").decode(),
            set_aside=notes.set_aside,
            unreadable=notes.unreadable,
            strays=len(strays),
            first_stray=strays[0].encode(errors="replace").decode() if strays else "",
            synced_ms=size.flushed_ms,
            slow_flush_ms=round(1_000 * self._journal.health.disk.slow_flush_s()),
            hanging_flush_ms=round(1_000 * self._journal.health.disk.hanging_flush_s()),
            term=core.in_sync.term,
            in_sync=in_sync,
            missing_nodes=core.membership.missing_nodes or UNSET,
            unconfirmed=core.replica.unconfirmed(),
            reason=describe_damage(self._journal) or self._why_not_writable(state) or self._missing_archive(size),
        )

    def _missing_archive(self, size: DiskUsage) -> str:
        if self._journal.health.has_archive or not size.archived_messages:
            return ""
        return f"it cannot read {size.archived_messages:,} archived messages, because [archive] url is not set"

    def _why_not_writable(self, state: State) -> str:
        """Return why this node is not ready or cannot write, for the status, or "" if it is healthy or leaving."""
        core = self._replicator.core
        if state is State.LEAVING:
            return ""
        if full := self._journal.health.why_full():
            return f"nothing can be written: {full}"[:REASON_CHARACTERS]
        if state is State.JOINING and not core.replica.read_only:
            return core.membership.why_joining()[:REASON_CHARACTERS]
        return core.why_not_writable()[:REASON_CHARACTERS]


def _is_pending(reply: Reply) -> bool:
    return isinstance(reply, Failure) and reply.code is Code.PENDING
