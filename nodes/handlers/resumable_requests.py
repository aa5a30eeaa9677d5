"""Keeps working on a slow request while its client retries, so that it neither fails nor starts over.

A client names its request with a *ticket*. If the work is not done after PENDING_S, the node answers PENDING and goes
on. The client sends the same request again, and waits for the same work. Each PENDING says whether the node is making
progress, because the client extends its deadline only while it is.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable

from common.errors import Cause, StoreError
from common.flow_control.async_change_signal import Notifier
from common.protocol.codec import Reply
from common.protocol.requests_and_replies import PENDING_S, Code, failure
from nodes.replication.io_runtime import Replicator
from nodes.storage.interface import Journal

# Work is cancelled if its client does not ask again within ABANDONED_S. For long-running work the wait grows up to
# LONGEST_ABANDONED_S, because more would be lost, and the client may be as slow as the node.
ABANDONED_S, LONGEST_ABANDONED_S = 2.0, 10.0
PENDING_READS = 64  # limit on pending reads, so that their clients leave most of a node's requests in flight to others


class _Work:
    """The task that answers a request, and the timer that ends it if its client does not ask again."""

    def __init__(self, start: Callable[[], Awaitable[Reply]]) -> None:
        self._loop = asyncio.get_running_loop()
        self._wakeups = Notifier()
        self.task = self._loop.create_task(self._run(start))
        self.began_s = self._loop.time()
        self.expiry: asyncio.TimerHandle | None = None

    async def wait(self) -> None:
        """Wait until the task has ended, but for at most PENDING_S.

        If several retries of the request are waiting at once, the timeout of the first one wakes them all.
        """
        if self.task.done():
            return
        timer = self._loop.call_later(PENDING_S, self._wakeups.notify)
        try:
            await self._wakeups.wait()
        finally:
            timer.cancel()

    async def _run(self, start: Callable[[], Awaitable[Reply]]) -> Reply:
        """Do the work that `start` begins, and wake those who wait for it as soon as it ends."""
        try:
            return await start()
        finally:
            self._wakeups.notify()  # A done callback would delay each reply by a turn of the event loop.


class ResumableRequests:
    """The running requests of one node, by their tickets."""

    def __init__(self, journal: Journal, replicator: Replicator) -> None:
        self._journal, self._core = journal, replicator.core
        self._address = replicator.core.replica.own
        self._running: dict[Hashable, _Work] = {}
        self._pending_reads: set[Hashable] = set()  # only slow reads are limited, so that they never block quick ones

    async def answer(self, ticket: Hashable, start: Callable[[], Awaitable[Reply]], *, is_read: bool) -> Reply:
        """Start the work for a ticket unless it is running. Returns its reply, or PENDING after PENDING_S.

        Raises:
            StoreError: another node should be asked, because this one is stuck. The work goes on nevertheless.
            ThreefoldError: the work has raised it.
        """
        # A retry joins the work that is running. The client is back, so the work must not expire now.
        work = self._running.get(ticket)
        if work is None:
            work = self._running[ticket] = _Work(start)
        elif work.expiry:
            work.expiry.cancel()
        try:
            await work.wait()
        except asyncio.CancelledError:  # the server stops, and the journal is closed next
            self._end(ticket)
            raise

        # The wait is over: the work was cancelled, has finished, or is still running.
        if self._running.get(ticket) is not work and not _has_outcome(work.task):
            raise StoreError("the request was cancelled")  # Another retry of this ticket has ended the work.
        if work.task.done():
            self._end(ticket)
            return work.task.result()

        # It goes on in the background until the client retries, unless too many reads do so already.
        if is_read and not self._admit_slow_read(ticket):
            self._end(ticket)
            return failure(Code.OVERLOADED, f"{PENDING_READS} slow reads are running at {self._address}")
        self._restart_expiry_timer(ticket, work)
        return self._pending_reply(is_read=is_read)

    def _admit_slow_read(self, ticket: Hashable) -> bool:
        if len(self._pending_reads) < PENDING_READS:
            self._pending_reads.add(ticket)
        return ticket in self._pending_reads

    def _restart_expiry_timer(self, ticket: Hashable, work: _Work) -> None:
        """Restart the timer that cancels the work if its client does not ask again.

        The longer the work has run, the more would be lost. So the timeout is half of that time, within bounds.
        """
        loop = asyncio.get_running_loop()
        worked_s = loop.time() - work.began_s
        timeout_s = min(max(worked_s / 2, ABANDONED_S), LONGEST_ABANDONED_S)
        if work.expiry:
            work.expiry.cancel()
        else:  # The work may fail while no client waits, and the node may stop before the timer fires.
            work.task.add_done_callback(_silence)
        work.expiry = loop.call_later(timeout_s, self._end, ticket)

    def _pending_reply(self, *, is_read: bool) -> Reply:
        """Return the PENDING reply for unfinished work, which says whether the node is making progress.

        Raises StoreError if replication is stuck here and there are other members, so that the client tries those.
        """
        now_s = asyncio.get_running_loop().time()
        stuck_reason = self._core.why_stuck(now_s)
        if stuck_reason:
            if self._core.replica.members:
                raise StoreError(stuck_reason)
            # Without other members there is nowhere else to go, so the client keeps waiting.
            return failure(Code.PENDING, f"{self._address} is waiting: {stuck_reason}")

        # Stalled reading threads matter only for reads.
        stalled_reason = self._journal.health.why_stalled(now_s) if is_read else ""
        if stalled_reason:
            return failure(Code.PENDING, f"{self._address} is waiting: {stalled_reason}")

        # Only Cause.PROGRESS lets the client extend its deadline.
        return failure(Code.PENDING, f"{self._address} is still working on the request", Cause.PROGRESS)

    def _end(self, ticket: Hashable) -> None:
        """Forget some work, and cancel it if it is still running."""
        self._pending_reads.discard(ticket)
        work = self._running.pop(ticket, None)
        if work is None:
            return
        if work.expiry:
            work.expiry.cancel()
        if work.task.cancel():  # It may still fail while it cleans up.
            work.task.add_done_callback(_silence)
        else:
            _silence(work.task)


def _silence(task: "asyncio.Future[Reply]") -> None:
    """Keep asyncio from logging an error that no client comes back for."""
    if not task.cancelled():
        task.exception()


def _has_outcome(task: "asyncio.Future[Reply]") -> bool:
    return task.done() and not task.cancelled()
