"""The service of a logging node: appends, reads, its status, and the comparison of journals."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast, get_args

import structlog
from msgspec import structs

from common import ids
from common.errors import InvalidMessageError, RefusedError, StoreError
from common.protocol.admin import (
    HEALTH,
    TOPIC_SETTINGS,
    Compact,
    Compacted,
    FindExcess,
    Health,
    Inspect,
    Report,
    report,
)
from common.protocol.alert_rules import TOPIC as ALERTS_TOPIC
from common.protocol.alerts import FindErased, Forget, FoundErased, Match, Matched
from common.protocol.codec import Reply, Request
from common.protocol.content import Message, Vector, VectorEntry, check_fields
from common.protocol.messages import (
    BATCH_S,
    PAGE_MESSAGES,
    REASON_CHARACTERS,
    TAIL_S,
    Append,
    Appended,
    Arrived,
    BaseScan,
    Code,
    Erase,
    Erased,
    Failure,
    Lookup,
    LookupResult,
    Page,
    Ping,
    Read,
    ReadSince,
    ScanReply,
    ScanRequest,
    State,
    Status,
    Tail,
    Tailed,
    failure,
)
from common.protocol.packed import ids_of, wire_fields
from common.protocol.replication import Digest, ListEntries, ListErasures, Verify
from common.protocol.transfer import FetchRecords, ReadSnapshot, TakeSnapshot
from common.rpc.server import IN_FLIGHT
from common.telemetry import logs
from common.topics import ERASURES_TOPIC, is_internal, shown_name
from nodes import erasure, forecast, retention, topic_reports
from nodes.agreement import Agreement
from nodes.query.scanner import Scanner
from nodes.replication.anti_entropy import ANSWER_S, AntiEntropy
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from nodes.replication.core.state import Phase, merge, to_wire
from nodes.replication.repair import FETCH_S, damage_of
from nodes.replication.runtime import AppendResult, Replicator
from nodes.replication.sealing import SealingGate
from nodes.replication.transfer import CHUNK_S, TAKE_S, SnapshotSource
from nodes.resumable import ResumableReads
from nodes.storage.journal import SqliteJournal
from nodes.storage.values import DiskUsage, covers

if TYPE_CHECKING:
    from nodes.hazelcast.map import MessageMap
    from nodes.storage.archive.archiver import Archiver

log = structlog.get_logger()
STEP_S = 0.9  # limit of one request; below the facade's attempt timeout (1 s), so that the reply says what was slow
# Limit of appends and reads in flight, including those that peers forward. The rest of IN_FLIGHT is for replication,
# because a node that a flood of clients keeps from answering its peers is fenced.
CLIENT_REQUESTS = IN_FLIGHT * 3 // 4
BEHIND_S = 0.05  # how long a read waits until the journal covers its session vector
REPLY_S = 0.1  # a lookup of ids ends this long before the limit of its request, so that it is refused as not stored
LOGGED_CHARACTERS = 200  # logged characters of each text: enough to recognise it

T = TypeVar("T")
ClientRequest = Append | Erase | FindErased | Forget | BaseScan | ReadSince | Match | Tail


def ahead(entries: Sequence[Message], now_ms: int, address: str) -> Failure | None:
    """The refusal of ids whose time is over ids.AHEAD_MS ahead of the node's clock, None if there are none.

    Such a message would stay the newest one until the clock reaches its time.
    """
    highest = max(ids_of(entries), default="")
    if not highest or (ahead_ms := ids.time_ms(highest) - now_ms) <= ids.AHEAD_MS:
        return None
    return Failure(
        code=Code.AHEAD,
        reason=f"the time of id {highest} is {ahead_ms // 1_000} s ahead of the clock of {address}, "
        f"over the limit of {ids.AHEAD_MS // 1_000} s: set the clocks, or import with UUIDv7 ids",
    )


def check_all_fields(request: Append) -> None:
    """Raise InvalidMessageError if the fields of a message are not valid."""
    if request.packed:
        request.packed.check_fields()
    for entry in request.entries:
        if entry.fields:
            check_fields(entry.fields)


def not_stored(finishes: Iterable[FinishAppend]) -> Failure | None:
    """The refusal of a request of which nothing was stored, None if all of it was stored, except conflicts.

    Raises:
        StoreError: some of its messages are stored, or may be, but not all of them.
    """
    reasons = {finish.outcome: finish.reason for finish in finishes}
    if AppendOutcome.UNKNOWN in reasons:
        raise StoreError(reasons[AppendOutcome.UNKNOWN])
    if AppendOutcome.REFUSED not in reasons:
        return None
    if AppendOutcome.STORED in reasons:
        raise StoreError(f"a part of the batch is stored: {reasons[AppendOutcome.REFUSED]}")
    return failure(Code.STARTING, reasons[AppendOutcome.REFUSED])


def vector_of(finishes: Iterable[FinishAppend]) -> tuple[VectorEntry, ...]:
    """The version vector that covers the messages that some appends have stored."""
    versions: dict[int, int] = {}
    for finish in finishes:
        if finish.outcome is AppendOutcome.STORED:
            versions[finish.origin] = max(finish.upto, versions.get(finish.origin, 0))
    return tuple(VectorEntry(*version) for version in versions.items())


def appended(node: str, entries: Sequence[Message], parts: Sequence[AppendResult]) -> Appended:
    """The reply to a request whose messages were appended in these parts."""
    stored_as = list(ids_of(entries)) if any(finish.stored_as for _, finish in parts) else []
    for places, finish in parts:
        for place, message_id in zip(places, finish.stored_as, strict=bool(finish.stored_as)):
            stored_as[place] = message_id
    return Appended(
        node=node,
        vector=vector_of(finish for _, finish in parts),
        stored_as=tuple(stored_as),
        conflicts=tuple(sorted(places[index] for places, finish in parts for index in finish.conflicts)),
    )


def with_known(reply: Appended, entries: Sequence[Message], places: Sequence[int], vector: Vector) -> Appended:
    """Extend the reply for the entries at `places` to all entries. The others are known, and `vector` covers them."""
    stored_as = [entry.id for entry in entries] if any(entry.key for entry in entries) else []
    for place, message_id in zip(places, reply.stored_as, strict=False):
        stored_as[place] = message_id
    versions = dict(vector)
    merge(versions, reply.vector)
    return structs.replace(
        reply,
        vector=to_wire(versions),
        stored_as=tuple(stored_as),
        conflicts=tuple(places[index] for index in reply.conflicts),
    )


def stored_places(request: Append, reply: Appended) -> Sequence[int]:
    """The indexes of the messages of a request that the reply confirms."""
    places, refused = range(len(request.messages)), set(reply.conflicts)
    return [place for place in places if place not in refused] if refused else places


class LoggingNode:
    """Stores and reads messages; while it is not in sync, it refuses appends and reads with STARTING.

    Args:
        address: host:port of this node, included in replies and log lines.
        engine: "hazelcast" or "embedded".
        anti_entropy: compares the journal with the journals of other replicas.
        gate: decides about sealing; without one, the node does not seal.
        agreement: on the settings of topics; without one, the node reports none.
        logs_texts: log lines have the start of each text that is stored in `default`; an erasure does not reach them.
        now_ms: returns milliseconds since 1970.

    Attributes:
        reads: the number of messages in pages that were read, by the source of their texts.
    """

    def __init__(
        self,
        address: str,
        engine: str,
        journal: SqliteJournal,
        replicator: Replicator,
        anti_entropy: AntiEntropy,
        *,
        gate: SealingGate | None = None,
        agreement: Agreement | None = None,
        logs_texts: bool = False,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._address = address
        self._engine = engine
        self._journal = journal
        self._scanner = Scanner(journal)
        self._replicator = replicator
        self._gate = gate
        self._agreement = agreement
        self._logs_texts = logs_texts
        self._now_ms = now_ms
        self._leaving = False
        self._changed: tuple[State, int] = (State.JOINING, now_ms())
        self._served = self._failed = self._serving = 0
        self.reads = {"map": 0, "disk": 0}
        self._map: MessageMap | None = None
        self._archiver: Archiver | None = None
        self._retention: retention.RetentionJob | None = None
        self._own_member = ""
        self._resumable = ResumableReads(address)
        self._answers: dict[type[Request], tuple[Callable[[Any], Awaitable[Reply]], float | None]] = {
            Append: (self._append, STEP_S),
            Erase: (self._erase, STEP_S),
            **dict.fromkeys(get_args(ScanRequest), (self._scan, STEP_S)),
            Read: (self._read, STEP_S),  # a scan only if it has a search
            ReadSince: (self._read_since, STEP_S),
            Match: (self._match, STEP_S),
            Forget: (self._forget, STEP_S),
            FindErased: (self._find_erased, STEP_S),
            Tail: (self._tail, TAIL_S + STEP_S),
            Ping: (self._ping, STEP_S),
            Inspect: (lambda _: self.report(), STEP_S),
            Lookup: (self._look_up, STEP_S),
            Digest: (anti_entropy.handle, ANSWER_S),
            ListEntries: (anti_entropy.handle, ANSWER_S),
            ListErasures: (anti_entropy.handle, ANSWER_S),
            Verify: (anti_entropy.handle, None),  # an operator waits for it, and it may copy many messages
            FetchRecords: (anti_entropy.repair.answer, FETCH_S),
        }
        if gate:
            self._answers[Compact] = (partial(self._compact, gate), None)

    def offer_snapshots(self, source: SnapshotSource) -> None:
        """Let joiners copy the files of this node."""
        self._answers |= {TakeSnapshot: (source.take, TAKE_S), ReadSnapshot: (source.read, CHUNK_S)}

    def use_archive(self, archiver: "Archiver") -> None:
        """Report the state of the archive, and let a compaction upload."""
        self._archiver = archiver

    def use_retention(self, job: retention.RetentionJob) -> None:
        """Measure topics for peers, report the problems of retention, and let it slow floods down."""
        self._retention = job
        self._answers[FindExcess] = (job.find_excess, retention.MEASURE_S)

    def use_map(self, message_map: "MessageMap", *, own_member: str) -> None:
        """Use the Hazelcast map for posts and reads; `own_member` (host:port) is this node's member."""
        self._map, self._own_member = message_map, own_member

    def leave(self) -> None:
        """Refuse new appends and reads."""
        self._leaving = True

    def state(self) -> State:
        state = State.READY if self._replicator.core.phase is Phase.READY else State.JOINING
        if self._leaving:
            state = State.LEAVING
        if state is not self._changed[0]:
            self._changed = state, self._now_ms()
        return state

    async def handle(self, request: Request) -> Reply:
        """Answer one request; replication requests are answered by `Replicator.direct` instead.

        Raises:
            StoreError: it failed; messages of an append may be stored.
            InvalidMessageError: it is not for a logging node.
        """
        if type(request) not in self._answers:
            raise InvalidMessageError(f"a logging node does not answer {type(request).__name__}")
        answer, limit_s = self._answers[type(request)]
        if (isinstance(request, Append) and request.is_batch) or (isinstance(request, Erase) and request.is_bulk):
            limit_s = BATCH_S
        is_client = isinstance(request, ClientRequest)
        if is_client and (refusal := self._refusal()):
            return refusal
        self._serving += is_client
        try:
            async with asyncio.timeout(limit_s):
                reply = await answer(request)
        except RefusedError as error:
            return failure(Code(error.code), error.reason)
        except (StoreError, TimeoutError) as error:
            self._failed += is_client
            if isinstance(error, StoreError):
                raise
            raise StoreError(f"{type(request).__name__.lower()} took over {limit_s} s") from error
        finally:
            self._serving -= is_client
        self._served += is_client and not isinstance(request, Tail)  # a follower repeats Tail
        return reply

    def _refusal(self) -> Failure | None:
        """The refusal of a client's request, if this node is not in sync or has too many of them."""
        if (state := self.state()) is not State.READY:
            return Failure(code=Code.STARTING, reason=f"logging node {self._address} is {state}")
        if self._serving >= CLIENT_REQUESTS:
            reason = f"{CLIENT_REQUESTS} requests of clients are in flight at {self._address}"
            return Failure(code=Code.OVERLOADED, reason=reason)
        return None

    # Appends

    async def _append(self, request: Append) -> Reply:
        began_s = time.perf_counter()
        check_all_fields(request)
        entries = request.messages
        # The node that forwards the message of a key has compared its id with its clock; two clocks may disagree.
        if not request.forwarded and (refusal := ahead(entries, self._now_ms(), self._address)):
            return refusal
        if (reason := self._journal.why_full()) and not self._may_use_reserve(request):
            return failure(Code.STARTING, f"nothing can be written: {reason}")
        known, vector = (set(), ()) if request.fresh or request.forwarded else await self._known_ids(request)
        if not known:
            return await self._store(request, began_s)
        if reason := self._replicator.core.why_not_written():
            return failure(Code.STARTING, reason)
        places = [place for place, message_id in enumerate(ids_of(entries)) if message_id not in known]
        contexts = tuple(request.contexts[place] for place in places) if request.contexts else ()
        unknown = tuple(entries[place] for place in places)
        rest = structs.replace(request, entries=unknown, contexts=contexts, **wire_fields(None))
        reply = await self._store(rest, began_s)
        return with_known(reply, entries, places, vector) if isinstance(reply, Appended) else reply

    def _may_use_reserve(self, request: Append) -> bool:
        """True for a forwarded message, which only this node can store, and for the record of an erasure."""
        is_record = bool(request.entries) and all(entry.topic == ERASURES_TOPIC for entry in request.messages)
        return request.forwarded or (is_record and not self._journal.is_in_memory)

    async def _known_ids(self, request: Append) -> tuple[set[str], Vector]:
        """The ids of a request that are stored, merged or erased, and a vector that covers their records.

        Commits do not search old history, so only this lookup keeps an old id from being stored twice.

        Raises:
            RefusedError: the lookup failed, or is pending.
        """
        message_ids = ids_of(request.messages)
        # A client of the wire need not say `fresh`, and its new posts must not wait for a lookup.
        if not message_ids or (not request.ticket and min(message_ids) > self._journal.segments.last_id):
            return set(), ()
        try:
            async with asyncio.timeout((BATCH_S if request.is_batch else STEP_S) - REPLY_S):
                return await self._consistent(request, lambda: self._journal.known_ids(message_ids))
        except (StoreError, TimeoutError) as error:
            reason = f"old ids cannot be checked for duplicates: {str(error) or 'the lookup took too long'}"
            raise RefusedError(self._address, reason, Code.STARTING) from error

    async def _store(self, request: Append, began_s: float) -> Appended | Failure:
        """Append all messages of a request that began at `began_s`, a time of `time.perf_counter`."""
        entries, flooded = request.messages, tuple[str, ...]()
        if request.is_batch and not request.forwarded:
            await self._journal.sealer.wait_if_behind()
            if self._retention:
                flooded = self._retention.flooded(request.topics_written)
                await self._retention.wait_if_behind(request.topics_written)
        arrived_ms = min(request.arrived_ms, self._now_ms() + ids.AHEAD_MS)
        if arrived_ms != request.arrived_ms:
            request = structs.replace(request, arrived_ms=arrived_ms)
        parts = await self._replicator.append_request(request)
        if refusal := not_stored(finish for _, finish in parts):
            return refusal
        reply = appended(self._address, entries, parts)
        if reply.conflicts:  # the facade may read the messages that own these keys, from any node
            await self._replicator.may_be_shown(dict(self._replicator.core.replica.pending))
        self._log_stored(request, reply)
        # A forwarded message is put by the node that forwarded it. After a slow append there is no time to wait.
        if self._map and not request.forwarded and time.perf_counter() - began_s < STEP_S / 2:
            if reply.stored_as:  # the original of a replayed message may have left the log
                places = stored_places(request, reply)
                entries = tuple([entries[place] for place in places if entries[place].id == reply.stored_as[place]])
            await self._map.put_if_occasional(entries)
        return structs.replace(reply, took_ms=ms_since(began_s), flooded=flooded)

    def _log_stored(self, request: Append, reply: Appended) -> None:
        """Log each message; for several without request contexts, such as an import, log only their number."""
        places = stored_places(request, reply)
        stored_as = reply.stored_as or ids_of(request.messages)
        if request.contexts or len(places) == 1:
            with logs.in_one_write():
                for place in places:
                    is_shown = self._logs_texts and not request.messages[place].topic
                    text = {"msg": request.messages[place].msg[:LOGGED_CHARACTERS]} if is_shown else {}
                    context = request.contexts[place].fields() if request.contexts else {}
                    log.info("stored", id=stored_as[place], node=self._address, **text, **context)
        elif places:
            log.info("stored", messages=len(places), node=self._address, first=stored_as[places[0]])

    async def _erase(self, request: Erase) -> Reply:
        """Erase messages. One that is erased already gets another record, because the first may be unconfirmed."""
        if not (message_ids := [*filter(None, [request.id]), *request.ids]):
            refusal = await erasure.topic_refusal(request.topics or (), self._agreement)
            return refusal or Erased(known=False, node=self._address)
        if request.is_bulk and (refusal := await erasure.room_refusal(self._journal)):
            return refusal
        plan = partial(self._journal.plan_erasure, *message_ids, topics=request.topics)
        erasures, _ = await self._consistent(request, plan)
        topics = {record.topic for record in erasures if record.id not in self._journal.erased}
        if refusal := await erasure.topic_refusal(topics, self._agreement):
            return refusal
        finishes = await erasure.append(erasures, self._replicator)
        return not_stored(finishes) or Erased(known=bool(erasures), node=self._address, vector=vector_of(finishes))

    async def _forget(self, request: Forget) -> Reply:
        """Remove the records of an internal topic that a position covers; `known` says whether there were any."""
        if not is_internal(request.topic):
            return failure(Code.INVALID, f"only an internal topic can be forgotten, not {shown_name(request.topic)}")
        plan = partial(self._journal.plan_forgetting, request.topic, request.position)
        cutoffs, vector = await self._consistent(request, plan)  # only confirmed records are removed
        finishes = await erasure.append(cutoffs, self._replicator)
        versions = dict(vector)
        merge(versions, vector_of(finishes))
        return not_stored(finishes) or Erased(known=bool(cutoffs), node=self._address, vector=to_wire(versions))

    async def _find_erased(self, request: FindErased) -> FoundErased:
        erased = self._journal.erased
        return FoundErased(ids=tuple(filter(erased.__contains__, request.ids)), node=self._address)

    # Reads

    async def _consistent(self, request: Request, read: Callable[[], Awaitable[T]]) -> tuple[T, Vector]:
        """Run a read of the journal for a client. Every kind of read goes through this check.

        The read starts when the journal covers the session. Its result is returned when all records that it may have
        seen are on the disks of a whole in-sync set, together with the vector to add to the session.

        With a ticket, a slow read continues for the next attempt. The waits for peers do not, so that a client leaves a
        node that is cut off.

        Raises:
            RefusedError: this node is behind the session, was fenced meanwhile, or is still reading.
        """
        replica, ticket = self._replicator.core.replica, getattr(request, "ticket", 0)
        key = (type(request), ticket)
        seen = {} if key in self._resumable else dict(getattr(request, "session", ()))  # checked when the read began
        try:
            async with asyncio.timeout(BEHIND_S):
                await self._replicator.until(lambda: covers(replica.vector, seen))
        except TimeoutError:
            reason = f"{self._address} has less than this session has seen"
            raise RefusedError(self._address, reason, Code.BEHIND) from None
        result = await (self._resumable.result(key, read) if ticket else read())
        heads = dict(replica.pending)
        await self._replicator.may_be_shown(heads)
        if replica.phase is Phase.JOINING:
            raise RefusedError(self._address, f"logging node {self._address} was fenced meanwhile", Code.STARTING)
        return result, replica.recent_of(heads)

    async def _scan(self, request: ScanRequest) -> ScanReply:
        reply, vector = await self._consistent(request, lambda: self._scanner.scan(request))
        return cast("ScanReply", structs.replace(reply, node=self._address, vector=vector))

    async def _read(self, request: Read) -> Reply:
        began_s = time.perf_counter()
        self._journal.client_pages += 1
        if request.needs_scan:
            page = await self._scan(request)
            self.reads["disk"] += page.results
            return structs.replace(page, took_ms=ms_since(began_s))
        (entries, following), vector = await self._consistent(
            request,
            lambda: self._journal.read(
                request.after,
                request.limit,
                before=request.before,
                newest_first=request.newest_first,
                topics=request.topics,
            ),
        )
        return Page(
            entries=await self._from_map(request, entries),
            next=following,
            node=self._address,
            took_ms=ms_since(began_s),
            vector=vector,
        )

    async def _from_map(self, request: Read, page: Sequence[Message]) -> tuple[Message, ...]:
        """Take the newest texts of a page from the map if the whole log is being read, as by `GET /facade`."""
        mapped = 0
        if self._map and request.limit == PAGE_MESSAGES and not (request.before or request.newest_first):
            page, mapped = await self._map.read(page)
        self.reads["map"] += mapped
        self.reads["disk"] += len(page) - mapped
        return tuple(page)

    async def _read_since(self, request: ReadSince) -> Arrived:
        began_s, replica = time.perf_counter(), self._replicator.core.replica
        page, vector = await self._consistent(
            request, lambda: self._scanner.since(request, dict(replica.vector), sorted(replica.live_origins()))
        )
        self.reads["disk"] += len(page.entries)
        return Arrived(
            entries=tuple(page.entries),
            positions=tuple(page.positions),
            next=page.next,
            more=page.more,
            node=self._address,
            took_ms=ms_since(began_s),
            vector=vector,
            truncated=page.truncated,
            unmatched=page.unmatched,
        )

    async def _match(self, request: Match) -> Matched:
        began_s, replica = time.perf_counter(), self._replicator.core.replica
        results, vector = await self._consistent(
            request, lambda: self._scanner.match(request, dict(replica.vector), sorted(replica.live_origins()))
        )
        return Matched(results=results, node=self._address, took_ms=ms_since(began_s), vector=vector)

    async def _tail(self, request: Tail) -> Tailed:
        """The messages that arrived after a number, as a long poll: wait for one at most TAIL_S."""
        journal, replica = self._journal, self._replicator.core.replica

        async def poll() -> Tailed:
            if is_known := request.journal == journal.name:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(TAIL_S):
                        await self._replicator.until(lambda: journal.last_arrival() > request.after)
            last = journal.last_arrival()
            reply = Tailed(journal=journal.name, entries=(), next=last, more=False, node=self._address)
            if request.prefetch and request.wire:  # else `codec.for_sender` may drop the positions from the reply
                await self._replicator.may_be_shown(dict(replica.pending))  # then the vector includes `last`
                wanted = ReadSince(position=request.prefetch, limit=PAGE_MESSAGES, each=True, topics=request.topics)
                page = await self._scanner.since(wanted, dict(replica.vector), sorted(replica.live_origins()))
                reply = structs.replace(reply, entries=tuple(page.entries), more=page.more, truncated=page.truncated)
                return structs.replace(reply, position=page.next, positions=tuple(page.positions))
            if is_known and last > request.after:
                entries, reached = await journal.arrivals(request.after, last, request.topics)
                return structs.replace(reply, entries=tuple(entries), next=reached, more=reached < last)
            return reply

        reply, vector = await self._consistent(request, poll)
        return structs.replace(reply, vector=vector)

    async def _compact(self, gate: SealingGate, request: Compact) -> Compacted:
        compacted = await gate.compact(request)
        if not self._archiver:
            return compacted
        await self._archiver.flush()
        return structs.replace(await gate.compact(request), before_bytes=compacted.before_bytes)

    # Status

    async def _ping(self, request: Ping) -> Status:
        if request.session and self.state() is State.READY:
            await self._consistent(request, lambda: asyncio.sleep(0))
        members = len(self._map.members()) if self._map else 0
        return Status(service="logging-service", state=self.state(), members=members)

    async def _look_up(self, request: Lookup) -> LookupResult:
        if request.name == TOPIC_SETTINGS and self._agreement:
            return self._agreement.answer()
        if request.name != HEALTH:
            raise InvalidMessageError("a logging node does not answer Lookup")
        return (await self.health()).result()

    async def health(self) -> Health:
        limits = self._agreement.known_settings() if self._agreement else None
        return await forecast.health(self._journal, self._now_ms(), limits)

    async def report(self) -> Report:
        core, size = self._replicator.core, await self._journal.size()
        state = self.state()
        return report(
            "logging-service",
            state,
            since_ms=self._changed[1],
            served=self._served,
            failed=self._failed,
            engine=self._engine,
            own_member=self._own_member,
            members=self._map.members() if self._map else (),
            entries=self._map.entries() if self._map else -1,
            map=self._map.report() if self._map else None,
            messages=size.messages,
            journal_bytes=size.bytes,
            key_bytes=self._journal.key_bytes,
            erasure_bytes=size.erasure_bytes,
            retention_bytes=int(self._journal.retention.gb * retention.GB),
            segments=size.segments,
            sealed_messages=size.sealed_messages,
            sealed_bytes=size.sealed_bytes,
            damaged_segments=len(self._journal.segments.damaged),
            sealing=self._gate.state if self._gate else None,
            sealing_reason=(self._gate.reason or self._journal.sealer.error or self._journal.compactor.error)[
                :REASON_CHARACTERS
            ]
            if self._gate
            else "",
            inherited=self._journal.inherited,
            topics=await topic_reports.of_journal(self._journal, size, self._agreement, self._retention),
            has_alerts=ALERTS_TOPIC in await self._journal.topic_totals(),
            archive=self._archiver.report(size) if self._archiver else None,
            synced_ms=size.flushed_ms,
            term=core.in_sync.term,
            in_sync=tuple(replica.address for replica in core.in_sync.listed) if state is State.READY else (),
            unconfirmed=core.replica.unconfirmed(),
            reason=damage_of(self._journal) or self._reason(state) or self._missing_archive(size),
        )

    def _missing_archive(self, size: DiskUsage) -> str:
        if self._journal.segments.remote or not size.archived_messages:
            return ""
        return f"it cannot read {size.archived_messages:,} archived messages, because [archive] url is not set"

    def _reason(self, state: State) -> str:
        core = self._replicator.core
        if state is not State.LEAVING and (full := self._journal.why_full()):
            return f"nothing can be written: {full}"[:REASON_CHARACTERS]
        if state is State.JOINING and not core.replica.read_only:
            return core.membership.why_joining()[:REASON_CHARACTERS]
        return core.why_not_written()[:REASON_CHARACTERS] if state is not State.LEAVING else ""


def ms_since(began_s: float) -> float:
    """Milliseconds since a time of `time.perf_counter`."""
    return 1_000 * (time.perf_counter() - began_s)
