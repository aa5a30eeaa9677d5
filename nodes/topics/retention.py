"""Deletes the messages that exceed a topic's limit on age or size, but only if every in-sync node agrees.

Each limit is applied in *rounds*. A round finds the id up to which messages must go, and appends a *cut-off*, a record
that removes them on all replicas. The limit *in force* is the most generous one among all hosts. For a size limit, a
round starts whenever the topic has grown by a *step*. While writes continue, a round may leave some excess, which is
cheaper. When they pause, an *exact* round follows.

A wrong removal loses the log, and a late one only costs some space. So in doubt everything is kept, and the status
warns.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import TypeVar

import structlog

from common import ids
from common.errors import PeerError, StoreError
from common.flow_control.async_change_signal import Notifier
from common.protocol.admin import Excess, FindExcess
from common.protocol.replication import Member, Record
from common.rpc.client import Network, expected
from common.telemetry import logs
from nodes.replication.io_runtime import Replicator
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.storage.interface import Journal
from nodes.storage.value_types import Usage
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.safe_retention_clock import AgreedClock

log = structlog.get_logger()

EXPIRE_S = 60.0  # longest pause between two rounds of a limit
GROWTH_S = 0.25  # pause between two looks at the sizes, while the journal changes
AMPLE_BYTES = 250_000_000  # A topic that is this far below its limit has ample room.
UNMEASURED_MESSAGES = 200  # This many messages cannot fill that room, so they may arrive between two measurements.
AMPLE_S = 2.0  # replaces GROWTH_S while all topics have ample room
QUIET_S = 1.0  # the writes to a topic have paused if its size has not changed for so long
RETRY_S = 5.0  # pause after a round has failed, or has found no size limit in force
WAIT_S = 4.0  # limit on a batch's wait for a round, which takes seconds if times are unordered
MEASURE_S = 120.0  # timeout for a peer that is asked for its excess
SMALL_BYTES = 32_000  # fewer unsealed bytes are measured in memory, because their file would be mostly its footer
KEY_SHARE, KEY_BYTES = 0.05, 1_000_000  # the keys of a declared topic's removed messages may take the larger of these
DAY_S, DAY_MS = 86_400, 86_400_000
GB = 1_000_000_000
AGE, SIZE = "retention_days", "retention_gb"

T = TypeVar("T")


class _RoughSize:
    """The estimated size of a topic. It decides when the topic is measured, but never what is removed."""

    def __init__(self) -> None:
        self.limit_bytes = 0  # the limit in force; 0 for none
        self.usage = Usage(0, 0, 0)
        self.accepted_bytes = 0  # the size that the last round has left
        self.measuring, self._changed = asyncio.Lock(), Notifier()

    @property
    def step_bytes(self) -> int:
        """The growth that starts a round: a quarter of a segment, less under a small limit, more under a huge one."""
        quarter = min(self.usage.segment_bytes // 4, max(self.limit_bytes // 10, 8 * SMALL_BYTES))
        return max(quarter, self.limit_bytes // 1_000)

    @property
    def new_bytes(self) -> int:
        """The size above the limit that no round has seen yet."""
        return self.usage.stored_bytes - max(self.limit_bytes, self.accepted_bytes)

    @property
    def is_round_due(self) -> bool:
        return self.limit_bytes > 0 and self.new_bytes > self.step_bytes

    @property
    def is_behind(self) -> bool:
        """True if a round is due or running, and the topic is a step larger than a round may leave it."""
        untolerated_bytes = self.usage.stored_bytes - self.limit_bytes - self.tolerance_bytes(exact=False)
        return self.is_round_due and untolerated_bytes > self.step_bytes

    def tolerance_bytes(self, *, exact: bool) -> int:
        """The excess that a round may leave: 1 %, or most of a segment, so that the catalog alone can decide."""
        if exact:
            return min(self.limit_bytes // 100, self.step_bytes)
        return 3 * max(self.step_bytes, self.usage.segment_bytes // 4)

    def note(self, usage: Usage) -> None:
        """Record the current size, and wake `wait_for_growth` if it has changed."""
        if usage != self.usage:
            self.usage, self.accepted_bytes = usage, min(self.accepted_bytes, usage.stored_bytes)
            self._changed.notify()

    def use_limit(self, limit_gb: float) -> None:
        """Record the limit in force, and wake `wait_for_growth` if it has changed."""
        limit_bytes = max(int(limit_gb * GB), 1) if limit_gb else 0
        if limit_bytes != self.limit_bytes:
            self.limit_bytes = limit_bytes
            self.accepted_bytes = 0
            self._changed.notify()

    async def wait_for_growth(self, timeout_s: float, *, was_exact: bool) -> bool:
        """Wait until retention should check this topic against its size limit again.

        During writes, a check is due whenever the topic has grown by `step_bytes`. Such a check is cheap, but may leave
        the topic somewhat too large. When the writes pause, an *exact* check removes that excess.

        Args:
            timeout_s: the longest wait.
            was_exact: the last check was exact, so only the bytes since then count as excess.

        Returns:
            True if the topic has grown by a step. False after the timeout, if the limit has changed, or if the writes
            pause while the topic is over its limit.
        """
        limit_bytes = self.limit_bytes
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self.limit_bytes == limit_bytes:
                    if self.is_round_due:
                        return True
                    # Wait for the next change of size. If the topic is noticeably over its limit, QUIET_S without one
                    # is a pause in the writes.
                    over_bytes = self.new_bytes if was_exact else self.usage.stored_bytes - limit_bytes
                    is_over = limit_bytes > 0 and over_bytes > self.tolerance_bytes(exact=True)
                    async with asyncio.timeout(QUIET_S if is_over else None):  # Its TimeoutError leaves the loop.
                        await self._changed.wait()
        return False


class RetentionJob:
    """Applies each limit of each topic in a task of its own, so that none holds up another. Every node does so."""

    def __init__(
        self,
        journal: Journal,
        replicator: Replicator,
        network: Network,
        agreement: Agreement,
        gate: SealingGate,
        *,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._journal, self._replicator, self._network = journal, replicator, network
        self._agreement, self._gate = agreement, gate
        self._clock = AgreedClock(network, agreement.peers, agreement.is_lone, now_ms)
        self._clocks_read = Notifier()
        # A limit that this node lacks is never in force, so it needs no task.
        self._aging = [topic for topic, own in agreement.topics.items() if own.retention_days]
        self._sizes = {topic: _RoughSize() for topic, own in agreement.topics.items() if own.retention_gb}
        self._arrival_when_measured: int | None = None  # the last arrival number that the sizes include
        self._problems: dict[tuple[str, str], str] = {}  # why the last round has failed, by topic and setting

    async def run(self, *, pause_s: float = EXPIRE_S) -> None:
        """Start a task for each limit, then read the clocks and expire idempotency keys every `pause_s`.

        This runs until cancelled, but returns at once if no topic has a limit.
        """
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_sizes())
            for topic in self._sizes:
                tasks.create_task(self._limit_size(topic, pause_s))
            for topic in self._aging:
                tasks.create_task(self._limit_age(topic, pause_s))

            while self._sizes or self._aging:
                await self._until_writable()
                await self._clock.read_clocks()
                await self._expire_keys()
                self._clocks_read.notify()
                await asyncio.sleep(pause_s)

    async def _expire_keys(self) -> None:
        """Forget old idempotency keys, judging their age by a time that a wrong clock cannot have advanced.

        `steady_ms` is the earliest of several readings of the time, and `confirmed_ms` is a time that a peer has
        confirmed. Each is 0 until it is known, and without either, no key is forgotten.
        """
        trusted_ms = self._clock.steady_ms or self._clock.confirmed_ms
        if trusted_ms:
            with contextlib.suppress(StoreError):  # the status reports a journal that fails
                await self._journal.maintenance.forget_keys(trusted_ms / 1_000)

    def problem(self, topic: str) -> str:
        """Return why a limit of a topic could not be applied, or "" if all is well."""
        if problem := self._problems.get((topic, SIZE)) or self._problems.get((topic, AGE)):
            return problem
        if self._clock.jumped_ms > ids.AHEAD_MS and self._agreement.of_topic(topic).retention_days:
            return (
                f"its clock has jumped ahead by {self._clock.jumped_ms // 1_000:,} s, and the jump is ignored for a "
                "day: correct the clock, or restart the host if the clock is right"
            )
        return ""

    def needs_clock(self, topic: str) -> bool:
        """True if the limit of age of a topic has to wait until a peer confirms the time."""
        return topic in self._aging and self._clock.needs_peer

    def flooded(self, topics: Iterable[str]) -> tuple[str, ...]:
        """The topics that have grown enough for a round of retention, so that their next batches may have to wait."""
        return tuple(topic for topic in sorted(self._sizes.keys() & topics) if self._sizes[topic].is_round_due)

    async def wait_if_behind(self, topics: Iterable[str]) -> None:
        """Wait up to WAIT_S while any of these topics grows faster than retention can trim it.

        This is called before each batch, and so slows a flood of writes down.
        """
        limited = self._sizes.keys() & topics
        if not limited or self._has_ample_room():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                while True:
                    seen = self._journal.changes.count
                    await self._refresh_sizes()
                    self._refresh_limits(limited)
                    # Do not wait for a topic whose last round has failed, because waiting would not help.
                    if not any(self._sizes[name].is_behind and (name, SIZE) not in self._problems for name in limited):
                        return
                    await self._journal.changes.wait(seen)

    async def find_excess(self, request: FindExcess) -> Excess:
        """Find the id up to which a topic's messages exceed its size limit on this node. Raises StoreError.

        If the topic is over its limit, its recent messages are first sealed into a segment, which gives their real
        size.
        """
        size = self._sizes.get(request.topic)
        if not size:
            return Excess()
        await self._agreement.ask_members()
        async with size.measuring:  # all nodes ask at about the same time, and the later ones find it cached
            await self._refresh_sizes()
            self._refresh_limits([request.topic])
            limit_bytes = size.limit_bytes
            if not limit_bytes:
                return Excess()

            # Each sealing makes a file, so skip it if only a little is unsealed. An exact round, which must leave
            # almost no excess, seals smaller amounts than a round during writes.
            tolerance_bytes = size.tolerance_bytes(exact=request.exact)
            least_bytes = min(SMALL_BYTES, size.step_bytes) if request.exact else size.step_bytes // 2
            if size.usage.stored_bytes > limit_bytes and size.usage.unsealed_bytes > least_bytes:
                with contextlib.suppress(StoreError):  # on a full disk, they are measured in memory
                    await self._journal.maintenance.seal_topic(request.topic)

            seals = not self._gate.is_off
            until = await self._journal.find_excess(request.topic, limit_bytes, tolerance_bytes, seals=seals)
            return Excess(until=until)

    async def _limit_age(self, topic: str, pause_s: float) -> None:
        """Remove the messages of a topic that are too old, after each reading of the clocks, until cancelled."""

        async def find() -> str:
            # `steady_ms` is a time that one wrong clock cannot advance. It is 0 until known, and then nothing expires.
            oldest_ms = self._clock.steady_ms - int(self._agreement.of_topic(topic).retention_days * DAY_MS)
            return ids.last_id(oldest_ms) if oldest_ms > 0 else ""

        while True:
            await self._clocks_read.wait()
            await self._round(topic, AGE, find, pause_s)

    async def _limit_size(self, topic: str, pause_s: float) -> None:
        """Keep a topic within its size limit until cancelled, by running a round of removal whenever one is due.

        While writes continue, a round may leave the topic somewhat above its limit, which is cheaper. Once they pause,
        an *exact* round removes that excess too.

        After each round, `size.accepted_bytes` is set as the baseline for measuring growth. The next round starts when
        the topic has grown enough beyond that baseline, or after a timeout.
        """
        size = self._sizes[topic]
        exact = True
        while True:
            self._refresh_limits([topic])
            limit_bytes = size.limit_bytes
            max_baseline_bytes = size.usage.stored_bytes
            find_excess = partial(self._common_excess, FindExcess(topic=topic, exact=exact))

            # If the round removes nothing, the baseline is at most the size before the round. If it removes something,
            # more may be due, because a round covers only the oldest segments. So cap the baseline at the limit plus
            # the tolerance: any remaining excess then counts as growth, which starts the next round.
            if await self._round(topic, SIZE, find_excess, pause_s):
                max_baseline_bytes = limit_bytes + size.tolerance_bytes(exact=exact)
            self._refresh_limits([topic])
            await self._limit_removed_keys(topic, size.limit_bytes)

            # Set the baseline. But if the limit has changed meanwhile, run another round at once instead.
            await self._refresh_sizes()
            if size.limit_bytes != limit_bytes:  # the round may have used the earlier limit
                continue
            size.accepted_bytes = min(size.usage.stored_bytes, max_baseline_bytes)
            self._journal.changes.note()  # wakes the batches that wait

            # Wait for growth. If none comes, the next round is an exact one.
            timeout_s = pause_s if limit_bytes else min(RETRY_S, pause_s)
            is_growing = await size.wait_for_growth(timeout_s, was_exact=exact)
            exact = not is_growing

    async def _limit_removed_keys(self, topic: str, limit_bytes: int) -> None:
        """Keep the idempotency keys of a topic's removed messages from filling the disk, by deleting the oldest ones.

        Keys outlive their messages. They may take the share KEY_SHARE of the topic's size limit, `limit_bytes`, or
        KEY_BYTES if that is more. The topic `default` is exempt.
        """
        if topic and limit_bytes:  # The topic `default` is "", and a limit of 0 means none.
            key_bytes = max(KEY_SHARE * limit_bytes, KEY_BYTES)
            with contextlib.suppress(StoreError):  # the status reports a journal that fails
                await self._journal.maintenance.forget_removed_keys(topic, key_bytes)

    async def _round(self, topic: str, setting: str, find: Callable[[], Awaitable[str]], pause_s: float) -> bool:
        """Remove a topic's messages up to the id that `find` returns, and return whether any were removed.

        `setting` names the limit, "retention_days" or "retention_gb". Nothing is removed if it is not in force. The
        attempt is repeated until it succeeds without a change of the in-sync set or of the limit. After a failure it
        pauses for at most `pause_s`.
        """
        core = self._replicator.core
        removed = False

        def is_valid() -> bool:
            """True while the members and the limit are still those that the loop below has read for this attempt."""
            return core.in_sync.members == members and getattr(self._agreement.of_topic(topic), setting) == limit

        while True:
            await self._until_writable()

            # Note the members and the limit under which this attempt decides.
            members = core.in_sync.members
            await self._agreement.ask_members()
            limit = getattr(self._agreement.of_topic(topic), setting)
            try:
                if limit and is_valid():  # a limit of 0 is none
                    until = await find()
                    if until:
                        removed |= await expire(self._journal, self._replicator, until, topic=topic, is_valid=is_valid)
            except (StoreError, PeerError) as error:
                # Log a problem only when it is new. Then pause, unless the in-sync set changes.
                if str(error) != self._problems.get((topic, setting)):
                    log.warning("old messages could not be removed", topic=topic or "default", reason=str(error))
                self._problems[topic, setting] = str(error)
                await self._unless_changed(members, asyncio.sleep(min(RETRY_S, pause_s)))
                if core.in_sync.members != members:  # the failed peer may have left, so batches wait again
                    del self._problems[topic, setting]
            else:
                self._problems.pop((topic, setting), None)
                if is_valid():
                    return removed

    async def _common_excess(self, request: FindExcess) -> str:
        """Return the id up to which all in-sync nodes find a topic over its size limit: the lowest of their answers.

        Return "" if any node finds no excess, or if the in-sync set changes meanwhile.
        """
        in_sync = self._replicator.core.in_sync
        until = (await self.find_excess(request)).until
        if not until:
            return ""
        peers = [member.address for member in in_sync.listed if member.address != self._replicator.core.replica.own]

        # A node that does not seal messages into compressed segments finds the topic far larger than one that does. The
        # lowest answer wins, so if some nodes seal, at least one of them must be asked.
        sealers = self._gate.sealing_peers
        if self._gate.is_off and sealers and sealers.isdisjoint(peers):
            raise StoreError(f"this node does not seal, so only {' or '.join(sorted(sealers))} can measure the topic")

        async def lowest() -> str:
            answers = await asyncio.gather(*(self._excess_at(peer, request) for peer in peers))
            return min([until, *answers])

        return await self._unless_changed(in_sync.members, lowest()) or ""

    async def _excess_at(self, peer: str, request: FindExcess) -> str:
        return expected(peer, await self._network.call(peer, request, timeout_s=MEASURE_S), Excess).until

    async def _unless_changed(self, members: Sequence[Member], work: Awaitable[T]) -> T | None:
        """Await `work`; returns None if the in-sync set changes first."""
        changed = asyncio.create_task(self._replicator.until(lambda: self._replicator.core.in_sync.members != members))
        task = asyncio.ensure_future(work)
        try:
            await asyncio.wait([changed, task], return_when=asyncio.FIRST_COMPLETED)
            return task.result() if task.done() else None
        finally:
            changed.cancel()
            task.cancel()
            # Fetch a late exception, or asyncio would log it as never retrieved.
            task.add_done_callback(lambda _: task.cancelled() or task.exception())

    async def _watch_sizes(self) -> None:
        """Refresh the estimated sizes and the limits of the topics whenever the journal changes, until cancelled."""
        while self._sizes:
            seen = self._journal.changes.count
            if not self._has_ample_room():
                await self._refresh_sizes()
            self._refresh_limits(self._sizes)
            await asyncio.sleep(AMPLE_S if self._has_ample_room() else GROWTH_S)
            await self._journal.changes.wait(seen)

    def _has_ample_room(self) -> bool:
        """Check whether all topics are far below their limits, with too few new messages to have changed that."""
        if self._arrival_when_measured is None:
            return False
        if self._journal.last_arrival() - self._arrival_when_measured >= UNMEASURED_MESSAGES:
            return False
        return all(size.limit_bytes - size.usage.stored_bytes > AMPLE_BYTES for size in self._sizes.values())

    async def _refresh_sizes(self) -> None:
        """Read the current sizes of the topics that have a size limit from the journal."""
        # Note the number of the latest message first, to know later how many messages the sizes do not include.
        arrival = self._journal.last_arrival()

        # After an error the old sizes stay. That can delay a removal, but cannot cause a wrong one: `_limit_size`
        # still checks each topic after a pause of EXPIRE_S, and that check measures anew what must be removed.
        with contextlib.suppress(StoreError):
            for topic, usage in (await self._journal.usages(self._sizes)).items():
                self._sizes[topic].note(usage)
            self._arrival_when_measured = arrival

    def _refresh_limits(self, topics: Iterable[str]) -> None:
        """Take over each topic's size limit in force. A changed limit wakes that topic's `wait_for_growth`."""
        for topic in topics:
            self._sizes[topic].use_limit(self._agreement.of_topic(topic).retention_gb)

    async def _until_writable(self) -> None:
        await self._replicator.until(lambda: not self._replicator.core.why_not_writable())


async def expire(
    journal: Journal,
    replicator: Replicator,
    until: str,
    *,
    topic: str = "",
    is_valid: Callable[[], bool] = lambda: True,
) -> bool:
    """Remove a topic's messages up to the id `until` from all replicas, by appending cut-off records in steps.

    It stops early if `is_valid` returns False. Return whether any cut-off was appended. Raises StoreError.
    """
    last_cutoffs: list[Record] = []
    while cutoffs := await journal.plan_cutoffs(until, topic=topic):
        # The same plan twice in a row would make this loop forever.
        if cutoffs == last_cutoffs:
            raise StoreError("the last cut-off has not taken effect")
        # Wait until all replicas have the records that this plan may cover.
        await replicator.wait_until_stable(dict(replicator.core.replica.pending))
        if not is_valid():
            break
        outcome = await replicator.append(cutoffs)
        if outcome.reason:
            raise StoreError(outcome.reason)
        last_cutoffs = cutoffs
        # The last step has reached `until`. Stop without planning again: older messages that arrive from now on need a
        # decision of their own.
        if cutoffs[0].id == until:
            with contextlib.suppress(StoreError):  # the compactor reports it
                await journal.maintenance.apply_cutoffs()
            break
    # If Threefold collects its own log, each such line could cause another expiry, so it is optional.
    if last_cutoffs and logs.shows_writes():
        log.info("expired", until=ids.time_text(last_cutoffs[0].id), **({"topic": topic} if topic else {}))
    return bool(last_cutoffs)
