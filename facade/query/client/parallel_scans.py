"""Runs a long scan in parallel on several nodes, and returns their replies in order, as if one node had sent them.

Every listed node has the whole log, so any node can scan any part. The first request is a *probe* with an early
deadline. If it does not reach the end, its reply suggests *cuts*: ids at which to divide the rest. That gives a list of
*splits*, consecutive ranges of ids, each with one request and its own failover. A split that ends early is divided in
the same way, so the splits always cover the scan exactly.

The first split runs in the caller's greenlet. Later ones run *ahead* in the background, but only on nodes where this
facade has no other scan. Nodes that share one machine with up to four processors suggest no cuts for a filtered scan
that already uses all of those, unless they have an archive. A reply has only the most frequent values, so a sum of
replies may be approximate where a single reply would be exact.
"""

import asyncio
import contextvars
import math
import operator
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, Self, TypeVar

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common import ids
from common.protocol.requests_and_replies import CUT_ROUNDS, SCANNERS, BaseScanReply, Read
from common.query.protocol.search import stages_of
from common.query.protocol.summary_requests import ScanRequest
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.greenlet_scheduler import connection_closed, set_from_call

AHEAD_PER_NODE = 2  # For each node, this many splits of one scan may run ahead or hold an unread reply.
MOST_AHEAD = 24  # All scans of a facade together may have this many. A reply has about PAGE_BYTES at most.
MOST_SPLITS = 100  # A scan that has this many splits asks for no further cuts.
# While more splits than this have not started, one that slightly exceeds its time is continued, not cut.
FEW_SPLITS = 3
PROBE_WORK = 0.25  # A probe does this share of the work of an ordinary split.

ReplyT = TypeVar("ReplyT", bound=BaseScanReply)


class Merger(ABC, Generic[ReplyT]):
    """Accumulates the replies of a scan into the state of one response. Each type of query has a subclass."""

    @abstractmethod
    def add(self, reply: ReplyT) -> None:
        """Merge the next reply, in the order of the scan."""

    def is_done(self) -> bool:
        """True if further replies are of no use."""
        return False

    def has_answer(self) -> bool:
        """False while the replies so far make no valid response, so that the scan must outlast its time limit."""
        return True


@dataclass(eq=False)
class _Split(Generic[ReplyT]):
    """A range of a scan.

    Attributes:
        request: with the bounds of the range.
        node: the node that is asked first; before the start, the one that may have read ahead from the bucket.
        reply: None until the split starts.
    """

    request: ScanRequest
    node: str = ""
    reply: "asyncio.Future[ReplyT] | None" = None

    @property
    def work(self) -> float:
        return PROBE_WORK if self.request.brief else 1.0


def rest_of(request: ScanRequest, reply: BaseScanReply) -> list[ScanRequest]:
    """Return the requests for the part of a range that a reply did not reach, in scan order.

    A node that stops early suggests *cuts*: ids at which the rest can be divided among several nodes. If it stopped at
    10 and suggests 20 and 30, the requests cover 11 to 20, 21 to 30, and 31 to the end. The list is empty if the reply
    completed the range.
    """
    if reply.next is None:
        return []
    if request.newest_first:
        after, before = request.after, reply.next
    else:
        after, before = reply.next, request.before

    # Keep only the cuts that lie within the remaining range. An empty `before` means that it has no end.
    cuts = sorted({cut for cut in reply.cuts if after < cut and (not before or cut < before)})

    # Both bounds of a request are exclusive. The id at a cut belongs to the range that the scan reaches first.
    if request.newest_first:
        bounds = list(zip([after, *map(ids.previous, cuts)], [*cuts, before], strict=True))
        bounds.reverse()
    else:
        bounds = list(zip([after, *cuts], [*map(ids.following, cuts), before], strict=True))
    return [replace(request, after=after, before=before, brief=False) for after, before in bounds]


class DividedScan(Generic[ReplyT]):
    """An iterator over the replies to a request and its continuations. Leaving its `with` block abandons the rest.

    The `next` of each reply continues the whole scan. The error of a split is raised when all earlier replies have been
    returned: UnavailableError or CostlyQueryError. Reads without a search and precomputed counts are not divided.

    Args:
        request: the whole scan.
        expect: the type of the replies.
        timing: records how long the caller waits.
        wanted: the number of `results` after which the caller stops.
        probes: False gives the first request its whole time, so that a short scan has only one reply.

    Attributes:
        has_probed: a request had an early deadline.
        is_readable: every reply so far has confirmed that the compared values are readable.
    """

    def __init__(
        self,
        client: Client,
        request: ScanRequest,
        expect: type[ReplyT],
        timing: Timing | None = None,
        *,
        wanted: float = math.inf,
        probes: bool = True,
    ) -> None:
        self._client = client
        self._scan_load = client.scan_load  # shared by all scans of this facade
        self._timing = timing or Timing()
        self._reply_type: type[ReplyT] = expect
        # The ranges whose replies the caller has not received yet, in scan order.
        self._splits: list[_Split[ReplyT]] = [_Split(replace(request, brief=probes))]
        self._ahead: set[_Split[ReplyT]] = set()  # Those of them that were started in the background.
        self._needs_scan = request.needs_scan

        self._wanted_results = wanted
        self._returned_results = 0
        self._total_results = 0  # the results of all replies, including those that the caller has not received yet
        self._completed_work = 0.0  # An ordinary request counts as 1, and a probe as less.
        self._may_run_ahead = self._needs_scan
        self.has_probed = False
        self.is_readable = True
        self._has_no_omission = True  # No node has seen a message that the search misses but its author may want.
        self._newest_first = request.newest_first
        # The numbers of messages that did not fit a stage, each with the cursor up to which it was counted.
        self._unmatched: list[tuple[str | None, int]] | None = [] if stages_of(request.search) else None
        self._abandoned = client.scheduler.event()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._may_run_ahead = False
        self._abandoned.set()
        for split in self._splits:
            if split.reply and split.reply.done():  # the others are released when they end
                self._release(split)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ReplyT:
        """Return the reply for the next range of the scan, which is called a *split*.

        If that split was already started in the background, wait for it. Otherwise send its request now. In both cases,
        first start later splits on idle nodes, so that they work meanwhile.
        """
        if not self._splits:
            raise StopIteration
        split = self._splits[0]
        reply: ReplyT
        if split.reply:
            # This split was started ahead, so wait for it. If the client leaves meanwhile, the scan is abandoned.
            self._start_ahead()
            closed = connection_closed.get() or self._abandoned
            with self._timing.measured("node"), closed.calling(self._abandoned.set):
                reply = self._client.scheduler.wait(split.reply)  # the retry policy limits this wait
        else:
            # Run this split in the caller's greenlet. It claims its node first, so that the splits ahead take others.
            outcome = self._assign_to_node(split, self._preferred_node(split))
            self._start_ahead()
            set_from_call(outcome, lambda: self._send_split(split, self._timing))
            reply = outcome.result()

        # The split is done. Add its reply to the totals of the scan.
        self._release(self._splits.pop(0))
        self._returned_results += reply.results
        self.is_readable &= bool(reply.is_readable)
        self._has_no_omission &= bool(reply.omits_nothing)
        if self._splits:
            # The reply's own cursor is only about its split. The whole scan continues where the next split starts.
            following = self._splits[0].request
            reply = replace(reply, next=following.before if following.newest_first else following.after)

        # Keep the numbers of messages that a stage such as `extract` did not match, each with the cursor up to which it
        # was counted. One without a cursor covers this whole reply.
        if self._unmatched is not None:
            self._unmatched += [(cursor or reply.next, count) for cursor, count in reply.unmatched]
        return reply

    def prefetch(self) -> None:
        """Request the next reply now, for a caller that will want it but has other work to do first."""
        if self._splits and not self._splits[0].reply and self._scan_load.ahead < MOST_AHEAD:
            self._start_in_background(self._splits[0], self._preferred_node(self._splits[0]))
            self._client.scheduler.sleep(0.0)  # lets the request leave before the caller occupies the thread

    def merge(
        self,
        merger: Merger[ReplyT],
        limit_s: float,
        must_end: Callable[[], bool],
        clock: Callable[[], float] = time.monotonic,
        *,
        drains: bool = True,
    ) -> str | None:
        """Feed replies to `merger` until the scan is complete, the merger is done, `must_end()` or `limit_s` is over.

        At least one reply is merged. With `drains`, splits that have already started by `limit_s` are still awaited, so
        that their work is not wasted. Everything else is abandoned.

        Returns: the cursor from which to continue, or None if the scan is complete.
        """
        ends_s = clock() + limit_s
        with self:
            for reply in self:
                merger.add(reply)
                if reply.next is None or merger.is_done() or must_end():
                    break
                if merger.has_answer() and clock() >= ends_s:
                    # Time is up, so start no further splits. Go on only to collect one that is already running.
                    self._may_run_ahead = False
                    has_next_started = self._splits[0].reply is not None
                    if not (drains and has_next_started):
                        break
        return reply.next

    @property
    def omits_nothing(self) -> bool:
        """True if the scan is complete, and every reply has confirmed that its search has no omission."""
        return self._has_no_omission and not self._splits

    def unmatched(self, end: str | None = None) -> int | UnsetType:
        """Count the messages that a parsing stage such as `extract` did not match, optionally only up to a cursor.

        Returns UNSET if the search has no stages.
        """
        if self._unmatched is None:
            return UNSET
        is_covered = operator.ge if self._newest_first else operator.le
        return sum(count for cursor, count in self._unmatched if not end or (cursor and is_covered(cursor, end)))

    def _preferred_node(self, split: _Split[ReplyT]) -> str:
        return split.node or next(iter(self._idle_nodes()), "")

    def _idle_nodes(self) -> list[str]:
        return self._scan_load.idle(self._client.listed_nodes()) if self._needs_scan else []

    def _start_ahead(self) -> None:
        """Start upcoming splits in the background on idle nodes.

        It stops at the limits on such splits, or when the earlier splits will probably find all the wanted results.
        """
        if not self._may_run_ahead or not self._completed_work:  # An estimate needs a first reply.
            return
        most_ahead = AHEAD_PER_NODE * len(self._client.listed_nodes())
        expected_results = float(self._total_results)
        for split in self._splits:
            # A split without a future for its reply has not been started. Start it, on its preferred node if that is
            # idle.
            if not split.reply:
                is_full = len(self._ahead) >= most_ahead or self._scan_load.ahead >= MOST_AHEAD
                if is_full or expected_results >= self._wanted_results:
                    return
                idle = self._idle_nodes()
                if not idle:
                    return
                self._start_in_background(split, split.node if split.node in idle else idle[0])
            if split.reply and not split.reply.done():
                # Assume that a running split finds as many results for its work as the finished ones did.
                expected_results += split.work * self._total_results / self._completed_work

    def _start_in_background(self, split: _Split[ReplyT], node: str) -> None:
        self._ahead.add(split)
        self._scan_load.ahead += 1
        outcome = self._assign_to_node(split, node)
        self._client.scheduler.spawn(contextvars.copy_context().run, self._run_ahead, split, outcome)

    def _assign_to_node(self, split: _Split[ReplyT], node: str) -> "asyncio.Future[ReplyT]":
        """Prepare the request for one range of the scan (a *split*) for `node`. Return the future for its reply.

        The request is not sent yet. If it needs a scan, the node counts as busy from now on.
        """
        # `scanners` asks the node to suggest how the rest of the range can be divided among that many nodes. A `brief`
        # request stops early to get that suggestion soon, which is pointless without scanners.
        scanners = self._choose_scanner_count(split, node)
        request = replace(split.request, scanners=scanners, brief=split.request.brief and scanners > 0)
        if isinstance(request, Read):
            # Ask for no more messages than the caller still wants. That is a float, because it may be infinite.
            still_wanted = self._wanted_results - self._returned_results
            request = replace(request, limit=int(max(1, min(request.limit, still_wanted))))

        split.request = request
        split.node = node
        split.reply = self._client.scheduler.create_future()
        if self._needs_scan:
            self._scan_load.running[node] += 1
        if request.brief:
            self.has_probed = True
        return split.reply

    def _choose_scanner_count(self, split: _Split[ReplyT], node: str) -> int:
        """Decide among how many nodes the rest of a range of the scan (a *split*) is divided if `node` stops early.

        Return 0 if it should not be divided.
        """
        if not self._may_run_ahead or len(self._splits) >= MOST_SPLITS:
            return 0

        # Dividing is needed only if the split may be long, or if the other nodes will soon have no split to work on.
        is_continuation = bool(split.node)  # Only the rest of a split that ended early has a node already.
        may_be_long = split.request.brief or is_continuation
        unstarted_splits = sum(not other.reply for other in self._splits)
        if not may_be_long and unstarted_splits > FEW_SPLITS:
            return 0

        # It is useful only if another node already works ahead for this scan, or is idle.
        nodes = self._client.listed_nodes()
        has_helper = self._ahead or any(other != node and not self._scan_load.running[other] for other in nodes)
        return min(len(nodes), SCANNERS) if has_helper else 0

    def _run_ahead(self, split: _Split[ReplyT], outcome: "asyncio.Future[ReplyT]") -> None:
        """Run a split in the background, put its reply into `outcome`, and then start further splits."""
        # Once the scan is abandoned, the request is neither resumed nor retried, as if its HTTP client had left.
        connection_closed.set(self._abandoned)
        set_from_call(outcome, lambda: self._send_split(split, Timing()))
        if self._abandoned.is_set():
            self._release(split)
        elif outcome.exception():
            self._may_run_ahead = False  # the scan ends at this split
        else:
            self._start_ahead()

    def _send_split(self, split: _Split[ReplyT], timing: Timing) -> ReplyT:
        """Send the request for one range of the scan (a *split*), with failover, and return the reply.

        If the node stopped before the end of the range, the rest is added to `_splits` as one or more new splits,
        divided at the ids that the node suggests (its *cuts*).
        """
        request = split.request
        try:
            reply = self._client.scan(request, self._reply_type, timing, first=split.node)
        finally:
            if self._needs_scan:
                self._scan_load.running[split.node] -= 1
        if reply.node != split.node:  # The request has failed over to another node.
            self._scan_load.prefer_last(split.node)

        self._total_results += reply.results
        self._completed_work += split.work

        new_splits: list[_Split[ReplyT]] = [_Split(continuation) for continuation in rest_of(request, reply)]
        if new_splits:
            new_splits[0].node = reply.node  # That node may already have fetched the next part from the archive.
            # A node makes at most CUT_ROUNDS cuts for each scanner. If it has made that many, the last split has all
            # that is left, and may be long. `brief` makes its request stop early, so that it is soon divided too.
            if request.scanners > 0 and len(new_splits) > CUT_ROUNDS * request.scanners:
                new_splits[-1].request = replace(new_splits[-1].request, brief=True)

        # The new splits go right after this one, which keeps the list in scan order.
        index = self._splits.index(split) + 1
        self._splits[index:index] = new_splits
        return reply

    def _release(self, split: _Split[ReplyT]) -> None:
        """Stop counting a split among those that run ahead, if it was one."""
        if split in self._ahead:
            self._ahead.remove(split)
            self._scan_load.ahead -= 1
