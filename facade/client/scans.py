"""Divides a long scan by time among the nodes, and merges their replies in order, as if one node had sent them.

Every listed node has the whole log. The first request is a *probe* with an early deadline. If it does not reach the
end, its reply suggests cuts, and the rest becomes a list of *splits*: consecutive ranges of ids, each with one request
and its own failover. The rest of a split that ends early is divided likewise, so the splits cover the scan exactly.

The first split runs as an undivided scan does. The others run *ahead*, only on nodes at which this facade has no scan.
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
from common.protocol.messages import CUT_ROUNDS, SCANNERS, BaseScanReply, Read, ScanRequest
from common.protocol.search import stages_of
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.scheduler import connection_closed, set_from_call

AHEAD_PER_NODE = 2  # limit on the splits of one scan that run ahead or whose replies wait, for each node
MOST_AHEAD = 24  # the same for all scans of a facade; a reply has about PAGE_BYTES at most
MOST_SPLITS = 100  # a scan that has so many splits asks for no further cuts
FEW_SPLITS = 3  # while more have not started, a split that slightly exceeds its time is continued, not cut
PROBE_WORK = 0.25  # of a probe, compared with a split

ReplyT = TypeVar("ReplyT", bound=BaseScanReply)


class Merger(ABC, Generic[ReplyT]):
    """The facade's half of a reducer: merges the replies of a scan into the state of one response."""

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
    """The requests that cover what a reply has left of its range, in the order of the scan."""
    if reply.next is None:
        return []
    after, before = (request.after, reply.next) if request.newest_first else (reply.next, request.before)
    cuts = sorted({cut for cut in reply.cuts if after < cut and (not before or cut < before)})
    if request.newest_first:
        bounds = list(zip([after, *map(ids.previous, cuts)], [*cuts, before], strict=True))[::-1]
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
        self._client, self._load, self._timing = client, client.scan_load, timing or Timing()
        self._expect: type[ReplyT] = expect
        self._splits: list[_Split[ReplyT]] = [_Split(replace(request, brief=probes))]
        self._ahead: set[_Split[ReplyT]] = set()
        self._needs_scan, self._wanted = request.needs_scan, wanted
        self._returned = self._found = 0  # results that the caller has, and those of all replies
        self._work = 0.0  # of all replies
        self._runs_ahead = self._needs_scan
        self.has_probed, self.is_readable = False, True
        self._has_no_omission = True  # in any reply so far
        self._newest_first = request.newest_first
        self._unmatched: list[tuple[str | None, int]] | None = [] if stages_of(request.search) else None
        self._abandoned = client.scheduler.event()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._runs_ahead = False
        self._abandoned.set()
        for split in self._splits:
            if split.reply and split.reply.done():  # the others are released when they end
                self._release(split)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ReplyT:
        if not self._splits:
            raise StopIteration
        split = self._splits[0]
        reply: ReplyT
        if split.reply:
            self._start_ahead()
            closed = connection_closed.get() or self._abandoned
            with self._timing.measured("node"), closed.calling(self._abandoned.set):
                reply = self._client.scheduler.wait(split.reply)  # the retry policy limits this wait
        else:
            outcome = self._claim(split, split.node or next(iter(self._idle_nodes()), ""))
            self._start_ahead()
            set_from_call(outcome, lambda: self._ask(split, self._timing))
            reply = outcome.result()
        self._release(self._splits.pop(0))
        self._returned += reply.results
        self.is_readable &= bool(reply.is_readable)
        self._has_no_omission &= bool(reply.omits_nothing)
        if self._splits:
            following = self._splits[0].request
            reply = replace(reply, next=following.before if following.newest_first else following.after)
        if self._unmatched is not None:
            self._unmatched += [(cursor or reply.next, count) for cursor, count in reply.unmatched]
        return reply

    def merge(
        self,
        merger: Merger[ReplyT],
        limit_s: float,
        must_end: Callable[[], bool],
        clock: Callable[[], float] = time.monotonic,
        *,
        drains: bool = True,
    ) -> str | None:
        """Merge at least one reply, and more until the merger is done, the client has left or `limit_s` is over.

        If it `drains`, it still waits for the splits that have started by `limit_s`, so that their work is not wasted.

        Returns: the cursor from which to continue; None if the scan is complete. The rest is abandoned.
        """
        ends_s = clock() + limit_s
        with self:
            for reply in self:
                merger.add(reply)
                if reply.next is None or merger.is_done() or must_end():
                    break
                if merger.has_answer() and clock() >= ends_s:
                    self._runs_ahead = False
                    if not (drains and self._splits[0].reply):
                        break
        return reply.next

    @property
    def omits_nothing(self) -> bool:
        """True if the scan is complete, and every reply has confirmed that its search has no omission."""
        return self._has_no_omission and not self._splits

    def unmatched(self, end: str | None = None) -> int | UnsetType:
        """The number of messages that did not fit a stage, so far or up to a cursor; UNSET without stages."""
        if self._unmatched is None:
            return UNSET
        is_covered = operator.ge if self._newest_first else operator.le
        return sum(count for cursor, count in self._unmatched if not end or (cursor and is_covered(cursor, end)))

    def _idle_nodes(self) -> list[str]:
        return self._load.idle(self._client.listed_nodes()) if self._needs_scan else []

    def _start_ahead(self) -> None:
        """Start the earliest splits on idle nodes, unless the splits before them will probably find enough."""
        if not self._runs_ahead or not self._work:
            return
        most_ahead, expected = AHEAD_PER_NODE * len(self._client.listed_nodes()), float(self._found)
        for split in self._splits:
            if not split.reply:
                is_full = len(self._ahead) >= most_ahead or self._load.ahead >= MOST_AHEAD
                if is_full or expected >= self._wanted or not (idle := self._idle_nodes()):
                    return
                self._ahead.add(split)
                self._load.ahead += 1
                outcome = self._claim(split, split.node if split.node in idle else idle[0])
                self._client.scheduler.spawn(contextvars.copy_context().run, self._run_ahead, split, outcome)
            if split.reply and not split.reply.done():
                expected += split.work * self._found / self._work

    def _claim(self, split: _Split[ReplyT], node: str) -> "asyncio.Future[ReplyT]":
        """Assign a split to a node, and complete its request.

        It asks for cuts if another node could help, and if it may be long or the other nodes will soon have no split.
        """
        is_continued, unstarted = bool(split.node), sum(not other.reply for other in self._splits)
        wants_cuts = self._runs_ahead and len(self._splits) < MOST_SPLITS
        wants_cuts &= split.request.brief or is_continued or unstarted <= FEW_SPLITS
        nodes = self._client.listed_nodes() if wants_cuts else []
        has_help = any(other != node and not self._load.running[other] for other in nodes) or bool(self._ahead)
        scanners = min(len(nodes), SCANNERS) if has_help else 0
        request = replace(split.request, scanners=scanners, brief=split.request.brief and bool(scanners))
        if isinstance(request, Read):
            request = replace(request, limit=int(max(1, min(request.limit, self._wanted - self._returned))))
        split.request, split.node, split.reply = request, node, self._client.scheduler.create_future()
        self._load.running[node] += self._needs_scan
        self.has_probed |= request.brief
        return split.reply

    def _run_ahead(self, split: _Split[ReplyT], outcome: "asyncio.Future[ReplyT]") -> None:
        connection_closed.set(self._abandoned)  # then the client neither resumes nor repeats the request
        set_from_call(outcome, lambda: self._ask(split, Timing()))
        if self._abandoned.is_set():
            self._release(split)
        elif outcome.exception():
            self._runs_ahead = False  # the scan ends at this split
        else:
            self._start_ahead()

    def _ask(self, split: _Split[ReplyT], timing: Timing) -> ReplyT:
        """The reply of any node. What it leaves of the split becomes new splits."""
        request = split.request
        try:
            reply = self._client.scan(request, self._expect, timing, first=split.node)
        finally:
            self._load.running[split.node] -= self._needs_scan
        if reply.node != split.node:
            self._load.prefer_last(split.node)
        self._found += reply.results
        self._work += split.work
        rest: list[_Split[ReplyT]] = [_Split(following) for following in rest_of(request, reply)]
        if rest:
            rest[0].node = reply.node
            if len(rest) > CUT_ROUNDS * request.scanners > 0:  # the last split is long, so its cuts are needed soon
                rest[-1].request = replace(rest[-1].request, brief=True)
        index = self._splits.index(split) + 1
        self._splits[index:index] = rest
        return reply

    def _release(self, split: _Split[ReplyT]) -> None:
        self._load.ahead -= split in self._ahead
        self._ahead.discard(split)
