"""Retention: removes what every in-sync node finds to be too old or in excess, under limits on which all hosts agree.

A wrong removal loses the log, and a late one costs some room. So in doubt, everything is kept, and the status warns.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

import structlog

from common import ids
from common.errors import PeerError, RefusedError, StoreError
from common.protocol.admin import HEALTH, Excess, FindExcess, Health
from common.protocol.messages import Code, Lookup, LookupResult
from common.protocol.replication import Member, Record
from common.protocol.versions import HISTORY_WIRE
from common.rpc.client import Network, expected
from nodes.agreement import Agreement
from nodes.replication.runtime import Replicator
from nodes.replication.sealing import SealingGate
from nodes.storage.journal import SqliteJournal
from nodes.storage.log import totals

log = structlog.get_logger()

EXPIRE_S = 60.0  # pause between two rounds for all topics
GROWTH_S = 0.25  # pause between two looks at the sizes, while the journal changes
QUIET_S = 1.0  # the writes to a topic have paused if its size has not changed for so long
RETRY_S = 5.0  # pause after a round has failed
WAIT_S = 1.0  # limit on the time that a batch waits for a round, far below a facade's timeout
ANSWER_S, MEASURE_S = 1.0, 120.0  # timeouts for a peer that is asked for its clock, and for its excess
SMALL_BYTES = 32_000  # fewer unsealed bytes are measured in memory, because their file would be mostly its footer
KEY_SHARE, KEY_BYTES = 0.05, 1_000_000  # the keys of a declared topic's removed messages may take the larger of these
# A message must be too old in each of the last LOOKS rounds. A clock that is wrong for some minutes removes nothing,
# even if all nodes share it.
LOOKS = 10
DAY_S, DAY_MS = 86_400, 86_400_000
GB = 1_000_000_000


@dataclass
class _Schedule:
    """When the next round of a topic is due. Its sizes never decide what is removed.

    Attributes:
        next_is_exact: the next round applies the age limit, and the size limit to 1 %. Otherwise it may leave most of
            a segment in excess, so that the catalog alone decides while the topic grows.
        usage, changed_s: the size at the last look, and when that last changed.
        judged_bytes: the size that the last round has accepted.
        was_exact, problem: about the last round; `problem` is why it failed, or "".
    """

    limit_bytes: int
    due: asyncio.Event = field(default_factory=asyncio.Event)
    measuring: asyncio.Lock = field(default_factory=asyncio.Lock)
    usage: totals.Usage = totals.NO_USAGE
    changed_s: float = 0.0
    judged_bytes: int = 0
    next_is_exact: bool = False
    was_exact: bool = False
    problem: str = ""

    @property
    def step_bytes(self) -> int:
        """The growth that starts a round: a quarter of a segment, less under a small limit, more under a huge one."""
        quarter = min(self.usage.segment_bytes // 4, max(self.limit_bytes // 10, 8 * SMALL_BYTES))
        return max(quarter, self.limit_bytes // 1_000)

    @property
    def growth_bytes(self) -> int:
        """The size above the limit that no round has judged yet."""
        return self.usage.stored_bytes - max(self.limit_bytes, self.judged_bytes)

    @property
    def is_behind(self) -> bool:
        """True if the topic grows faster than its rounds trim it, although they succeed."""
        return not self.problem and self.growth_bytes > 2 * self.step_bytes

    def tolerance_bytes(self, *, exact: bool) -> int:
        """The excess that a round may leave."""
        if exact:
            return min(self.limit_bytes // 100, self.step_bytes)
        return 3 * max(self.step_bytes, self.usage.segment_bytes // 4)

    def note_size(self, usage: totals.Usage, now_s: float) -> None:
        """Note the size, and start a round if the topic has grown by a step, or has stopped above its limit."""
        if usage != self.usage:
            self.usage, self.changed_s = usage, now_s
        self.judged_bytes = min(self.judged_bytes, usage.stored_bytes)
        has_paused = now_s - self.changed_s >= QUIET_S
        over_bytes = self.growth_bytes if self.was_exact else usage.stored_bytes - self.limit_bytes
        if self.growth_bytes > self.step_bytes or (has_paused and over_bytes > self.tolerance_bytes(exact=True)):
            self.next_is_exact |= has_paused
            self.due.set()


class RetentionJob:
    """Applies the limits of each topic in a task of its own, so that none holds up another. Every node does so."""

    def __init__(
        self,
        journal: SqliteJournal,
        replicator: Replicator,
        network: Network,
        agreement: Agreement,
        gate: SealingGate,
        *,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._journal, self._replicator, self._network = journal, replicator, network
        self._agreement, self._gate = agreement, gate
        self._clock = _AgreedClock(journal, network, agreement.peers, now_ms)
        self._schedules = {
            topic: _Schedule(max(int(own.retention_gb * GB), 1) if own.retention_gb else 0)
            for topic, own in agreement.topics.items()
            if own.retention_days or own.retention_gb
        }
        self._sized = {topic: schedule for topic, schedule in self._schedules.items() if schedule.limit_bytes}

    async def run(self, pause_s: float = EXPIRE_S) -> None:
        """Work until cancelled; it returns at once if no topic has a limit."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_sizes())
            for topic in self._schedules:
                tasks.create_task(self._run_topic(topic, min(RETRY_S, pause_s)))
            while self._schedules:
                await self._until_writable()
                with contextlib.suppress(StoreError):  # the status reports a journal that fails
                    await self._journal.forget_keys(await self._clock.look() / 1_000)
                for schedule in self._schedules.values():
                    schedule.next_is_exact = True
                    schedule.due.set()
                await asyncio.sleep(pause_s)

    def problem(self, topic: str) -> str:
        """Why the limits of a topic could not be applied; "" if all is well."""
        return self._schedules[topic].problem if topic in self._schedules else ""

    async def wait_if_behind(self, topics: Iterable[str]) -> None:
        """Wait up to WAIT_S while a topic outgrows its rounds. Called before each batch, this slows a flood down."""
        schedules = [self._sized[topic] for topic in topics if topic in self._sized]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                while schedules:
                    seen = self._journal.changes.count
                    await self._note_sizes()
                    if not any(schedule.is_behind for schedule in schedules):
                        return
                    await self._journal.changes.wait(seen)

    async def find_excess(self, request: FindExcess) -> Excess:
        """Seal a topic that may exceed its limit, and measure it; raises StoreError."""
        if not (schedule := self._sized.get(request.topic)):
            return Excess()
        async with schedule.measuring:  # all nodes ask at about the same time, and the later ones find it cached
            await self._note_sizes()
            least_bytes = min(SMALL_BYTES, schedule.step_bytes) if request.exact else schedule.step_bytes // 2
            if schedule.usage.stored_bytes > schedule.limit_bytes and schedule.usage.unsealed_bytes > least_bytes:
                with contextlib.suppress(StoreError):  # on a full disk, they are measured in memory
                    await self._journal.sealer.hurry(request.topic)
            sizes = schedule.limit_bytes, schedule.tolerance_bytes(exact=request.exact)
            return Excess(until=await self._journal.find_excess(request.topic, *sizes, seals=not self._gate.is_off))

    async def _run_topic(self, topic: str, retry_s: float) -> None:
        schedule, unlogged = self._schedules[topic], ""
        while True:
            await schedule.due.wait()
            await self._until_writable()
            exact, schedule.next_is_exact = schedule.next_is_exact, False
            members = self._replicator.core.in_sync.members
            try:
                until = await self._apply(topic, exact=exact)
            except (StoreError, PeerError) as error:
                if str(error) != schedule.problem:
                    log.warning("old messages could not be removed", topic=topic or "default", reason=str(error))
                schedule.problem = str(error)
                schedule.next_is_exact |= exact
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(retry_s):
                        await self._until_changed(members)
                    schedule.problem = ""  # a peer that has died must not lift the bound on a flood
                continue
            if (unlogged := until or unlogged) and exact:
                log.info("expired", until=ids.time_text(unlogged), **({"topic": topic} if topic else {}))
                unlogged = ""
            before = schedule.usage
            await self._note_sizes()
            # After a removal there may be more to remove, because one round covers only the oldest segments.
            most_bytes = schedule.limit_bytes + schedule.tolerance_bytes(exact=exact) if until else before.stored_bytes
            schedule.judged_bytes = min(schedule.usage.stored_bytes, most_bytes)
            schedule.was_exact, schedule.problem = exact, ""
            if exact or not schedule.next_is_exact:
                schedule.next_is_exact = False
                schedule.due.clear()
            self._journal.changes.note()

    async def _apply(self, topic: str, *, exact: bool) -> str:
        """One round; returns the id up to which it has removed messages, or ""."""
        await self._agreement.ask_members()
        limits, core, removed = self._agreement.of_topic(topic), self._replicator.core, ""
        members = core.in_sync.members

        def is_valid() -> bool:
            return core.in_sync.members == members and self._agreement.of_topic(topic) == limits

        remove = partial(expire, self._journal, self._replicator, topic=topic, is_valid=is_valid)
        oldest_ms, failure = self._clock.steady_ms - int(limits.retention_days * DAY_MS), None
        try:
            if exact and limits.retention_days and oldest_ms > 0:
                removed = await remove(ids.last_id(oldest_ms))
        except StoreError as error:  # an unreadable file at the age limit must not let the disk fill up
            failure = error
        if limits.retention_gb and (until := await self._common_excess(FindExcess(topic=topic, exact=exact))):
            removed = await remove(until) or removed
        if failure:
            raise failure
        if limits.retention_gb and topic:  # keys last a day, in which those of a flood could fill the disk
            await self._journal.forget_removed_keys(topic, max(KEY_SHARE * limits.retention_gb * GB, KEY_BYTES))
        return removed if is_valid() else await self._apply(topic, exact=exact) or removed

    async def _common_excess(self, request: FindExcess) -> str:
        """The id up to which every in-sync node finds an excess; "" if one finds none, or if the members change."""
        core = self._replicator.core
        in_sync = core.in_sync
        if not (until := (await self.find_excess(request)).until):
            return ""
        peers = [member.address for member in in_sync.listed if member.address != core.replica.own]
        if self._gate.is_off and (sealers := self._gate.sealing_peers) and sealers.isdisjoint(peers):
            raise StoreError(f"this node does not seal, so only {' or '.join(sorted(sealers))} can measure the topic")
        changed = asyncio.create_task(self._until_changed(in_sync.members))
        answers = asyncio.gather(*(self._excess_at(peer, request) for peer in peers))
        try:
            await asyncio.wait([changed, answers], return_when=asyncio.FIRST_COMPLETED)  # type: ignore[type-var]
            return "" if changed.done() else min([until, *answers.result()])
        finally:
            changed.cancel()
            answers.cancel()
            answers.add_done_callback(lambda _: answers.cancelled() or answers.exception())  # or asyncio would log it

    async def _excess_at(self, peer: str, request: FindExcess) -> str:
        try:
            return expected(peer, await self._network.call(peer, request, timeout_s=MEASURE_S), Excess).until
        except RefusedError as error:
            raise StoreError(f"{peer} must be upgraded" if error.code == Code.INVALID else str(error)) from error

    async def _watch_sizes(self) -> None:
        clock, changes = asyncio.get_running_loop().time, self._journal.changes
        while self._sized:
            await asyncio.sleep(GROWTH_S)
            seen, now_s = changes.count, clock()
            await self._note_sizes()
            if all(now_s - schedule.changed_s >= QUIET_S for schedule in self._sized.values()):
                await changes.wait(seen)

    async def _note_sizes(self) -> None:
        with contextlib.suppress(StoreError):  # the next round reports it
            for topic, usage in (await self._journal.usages(self._sized)).items():
                self._sized[topic].note_size(usage, asyncio.get_running_loop().time())

    async def _until_changed(self, members: Sequence[Member]) -> None:
        await self._replicator.until(lambda: self._replicator.core.in_sync.members != members)

    async def _until_writable(self) -> None:
        await self._replicator.until(lambda: self._replicator.wire > 0 and not self._replicator.core.why_not_written())


async def expire(
    journal: SqliteJournal,
    replicator: Replicator,
    until: str,
    *,
    topic: str = "",
    is_valid: Callable[[], bool] = lambda: True,
) -> str:
    """Remove the messages of a topic up to the id `until` from all replicas, in steps, while that `is_valid`.

    Returns: the id that the last step has reached; "" if there was none. Raises StoreError.
    """
    last: list[Record] = []
    while cutoffs := await journal.plan_cutoffs(until, topic=topic):
        if replicator.wire < HISTORY_WIRE:  # earlier versions remove a large cut-off message by message, in a commit
            raise StoreError("retention waits until every process is upgraded")
        if cutoffs == last:
            raise StoreError("the last cut-off has not taken effect")
        await replicator.may_be_shown(dict(replicator.core.replica.pending))  # only confirmed records are removed
        if not is_valid():
            break
        if reason := (await replicator.append(cutoffs)).reason:
            raise StoreError(reason)
        last = cutoffs
        if cutoffs[0].id == until:  # what arrives from now on needs a decision of its own
            with contextlib.suppress(StoreError):  # the compactor reports it
                await journal.compactor.expire()
            break
    return last[0].id if last else ""


class _AgreedClock:
    """The time by which messages expire. A decision reaches every disk, so one wrong clock must not advance it."""

    def __init__(
        self, journal: SqliteJournal, transport: Network, peers: Sequence[str], now_ms: Callable[[], int]
    ) -> None:
        self._journal, self._transport, self._peers, self._now_ms = journal, transport, peers, now_ms
        self._offset_ms: int | None = None  # the last time that a peer confirmed, minus the monotonic clock
        self._looks: deque[int] = deque(maxlen=LOOKS)

    @property
    def steady_ms(self) -> int:
        """The earliest time of the last LOOKS looks, in milliseconds since 1970; 0 until there were so many."""
        return min(self._looks) if len(self._looks) == LOOKS else 0

    async def look(self) -> int:
        """Read the time, and return the earliest of the last looks; raises StoreError if the journal cannot be read."""
        self._looks.append(await self._read())
        return min(self._looks)

    async def _read(self) -> int:
        """The time by the slowest clock of this node and its peers, in milliseconds since 1970; 0 if it is unknown.

        While no peer answers, the last confirmed time advances with the monotonic clock. A node that has no peers takes
        the time of its newest message as the second clock.

        Raises:
            StoreError: the journal cannot be read.
        """
        now_ms, monotonic_ms = self._now_ms(), int(1_000 * asyncio.get_running_loop().time())
        if not self._peers:
            newest, _ = await self._journal.read("", 1, newest_first=True)
            return min([now_ms, *(ids.time_ms(message.id) for message in newest)])
        peers = tuple(self._peers)  # `threefold serve` may change the list while they answer
        answers = await asyncio.gather(*(_clock_of(self._transport, peer) for peer in peers))
        if clocks := [(ms, peer) for peer, ms in zip(peers, answers, strict=True) if ms is not None]:
            slowest_ms, peer = min(clocks)
            if abs(ahead_ms := now_ms - slowest_ms) > ids.AHEAD_MS:
                log.warning("clocks differ, and retention goes by the slowest", peer=peer, ahead_s=ahead_ms // 1_000)
            self._offset_ms = min(now_ms, slowest_ms) - monotonic_ms
        if self._offset_ms is None:
            log.warning("retention by age waits until another logging node confirms the time")
            return 0
        return min(now_ms, self._offset_ms + monotonic_ms)


async def _clock_of(transport: Network, peer: str) -> int | None:
    """The clock of a peer, in milliseconds since 1970; None if it does not answer, or has another version."""
    try:
        reply = await transport.call(peer, Lookup(name=HEALTH), timeout_s=ANSWER_S)
        return Health.of(reply).now_ms if isinstance(reply, LookupResult) else None
    except (PeerError, ValueError):
        return None
