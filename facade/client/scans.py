"""Divides a long scan by time among the nodes, and returns their replies in order, as if one node had sent them.

Every listed node has the whole log. The first request is brief. If it does not reach the end, its reply suggests cuts,
and the rest becomes a list of *parts*: consecutive ranges of ids, each with one request and its own failover. The rest
of a part that ends early becomes new parts in the same way. So the parts always cover the rest of the scan exactly.

The first part runs as an undivided scan does. The others run *ahead*, only on nodes at which this facade has no scan.
"""

import asyncio
import contextvars
import math
import operator
from dataclasses import dataclass
from typing import Generic, Self, TypeVar

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common import ids
from common.protocol.messages import CUT_ROUNDS, SCANNERS, Classified, Counted, Page, Read, ScanRequest, Surveyed
from common.protocol.search import stages_of
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.scheduler import connection_closed, set_from_call

AHEAD_PER_NODE = 2  # limit on the parts of one scan that run ahead or whose replies wait, for each node
MOST_AHEAD = 24  # the same for all scans of a facade; a reply has about PAGE_BYTES at most
MOST_PARTS = 100  # a scan that has so many parts asks for no further cuts
FEW_PARTS = 3  # while more have not started, a part that slightly exceeds its time is continued, not cut
BRIEF_WORK = 0.25  # of a brief request, compared with a part

ScanReply = TypeVar("ScanReply", Page, Counted, Surveyed, Classified)


@dataclass(eq=False)
class _ScanPart(Generic[ScanReply]):
    """A range of a scan.

    Attributes:
        request: with the bounds of the range.
        node: the node that is asked first; before the start, the one that may have read ahead from the bucket.
        reply: None until the part starts.
    """

    request: ScanRequest
    node: str = ""
    reply: "asyncio.Future[ScanReply] | None" = None

    @property
    def work(self) -> float:
        return BRIEF_WORK if self.request.brief else 1.0


def rest_of(request: ScanRequest, reply: Page | Counted | Surveyed | Classified) -> list[ScanRequest]:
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


class DividedScan(Generic[ScanReply]):
    """An iterator over the replies to a request and its continuations. Leaving its `with` block abandons the rest.

    The `next` of each reply continues the whole scan. The error of a part is raised when all earlier replies have been
    returned: UnavailableError or CostlyQueryError. Reads without a search and precomputed counts are not divided.

    Args:
        client: sends the requests.
        request: the whole scan.
        expect: the type of the replies.
        timing: records how long the caller waits.
        wanted: the number of messages or steps after which the caller stops.
        starts_brief: False gives the first request its whole time, so that a short scan has only one reply.

    Attributes:
        was_brief: a request had an early deadline.
    """

    def __init__(
        self,
        client: Client,
        request: ScanRequest,
        expect: type[ScanReply],
        timing: Timing | None = None,
        *,
        wanted: float = math.inf,
        starts_brief: bool = True,
    ) -> None:
        self._client, self._load, self._timing = client, client.scan_load, timing or Timing()
        self._expect: type[ScanReply] = expect
        self._parts: list[_ScanPart[ScanReply]] = [_ScanPart(replace(request, brief=starts_brief))]
        self._ahead: set[_ScanPart[ScanReply]] = set()
        self._needs_scan, self._wanted = request.needs_scan, wanted
        self._returned = self._found = 0  # messages or steps that the caller has, and those of all replies
        self._work = 0.0  # of all replies
        self._runs_ahead = self._needs_scan
        self.was_brief = False
        self._newest_first = request.newest_first
        self._unmatched: list[tuple[str | None, int]] | None = [] if stages_of(request.search) else None
        self._abandoned = client.scheduler.event()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._runs_ahead = False
        self._abandoned.set()
        for part in self._parts:
            if part.reply and part.reply.done():  # the others are released when they end
                self._release(part)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> ScanReply:
        if not self._parts:
            raise StopIteration
        part = self._parts[0]
        reply: ScanReply
        if part.reply:
            self._start_ahead()
            closed = connection_closed.get() or self._abandoned
            with self._timing.measured("node"), closed.calling(self._abandoned.set):
                reply = self._client.scheduler.wait(part.reply)  # the retry policy limits this wait
        else:
            outcome = self._claim(part, part.node or next(iter(self._idle_nodes()), ""))
            self._start_ahead()
            set_from_call(outcome, lambda: self._ask(part, self._timing))
            reply = outcome.result()
        self._release(self._parts.pop(0))
        self._returned += _length(reply)
        if self._parts:
            following = self._parts[0].request
            reply = replace(reply, next=following.before if following.newest_first else following.after)
        if self._unmatched is not None:
            self._unmatched += [(cursor or reply.next, count) for cursor, count in reply.unmatched]
        return reply

    def unmatched(self, end: str | None = None) -> int | UnsetType:
        """The number of messages that did not fit a stage, so far or up to a cursor; UNSET without stages."""
        if self._unmatched is None:
            return UNSET
        is_covered = operator.ge if self._newest_first else operator.le
        return sum(count for cursor, count in self._unmatched if not end or (cursor and is_covered(cursor, end)))

    def wind_down(self) -> bool:
        """Start no further part ahead. Returns True if the next one has started: stopping now would waste it."""
        self._runs_ahead = False
        return bool(self._parts and self._parts[0].reply)

    def _idle_nodes(self) -> list[str]:
        nodes = self._client.listed_nodes() if self._needs_scan else []
        return [node for node in nodes if not self._load.running[node]]

    def _start_ahead(self) -> None:
        """Start the earliest parts on idle nodes, unless the parts before them will probably find enough."""
        if not self._runs_ahead or not self._work:
            return
        most_ahead, expected = AHEAD_PER_NODE * len(self._client.listed_nodes()), float(self._found)
        for part in self._parts:
            if not part.reply:
                is_full = len(self._ahead) >= most_ahead or self._load.ahead >= MOST_AHEAD
                if is_full or expected >= self._wanted or not (idle := self._idle_nodes()):
                    return
                self._ahead.add(part)
                self._load.ahead += 1
                outcome = self._claim(part, part.node if part.node in idle else idle[0])
                self._client.scheduler.spawn(contextvars.copy_context().run, self._run_ahead, part, outcome)
            if part.reply and not part.reply.done():
                expected += part.work * self._found / self._work

    def _claim(self, part: _ScanPart[ScanReply], node: str) -> "asyncio.Future[ScanReply]":
        """Assign a part to a node, and complete its request.

        It asks for cuts if another node could help, and if it may be long or the other nodes will soon have no part.
        """
        is_continued, unstarted = bool(part.node), sum(not other.reply for other in self._parts)
        wants_cuts = self._runs_ahead and len(self._parts) < MOST_PARTS
        wants_cuts &= part.request.brief or is_continued or unstarted <= FEW_PARTS
        nodes = self._client.listed_nodes() if wants_cuts else []
        has_help = any(other != node and not self._load.running[other] for other in nodes) or bool(self._ahead)
        scanners = min(len(nodes), SCANNERS) if has_help else 0
        request = replace(part.request, scanners=scanners, brief=part.request.brief and bool(scanners))
        if isinstance(request, Read):
            request = replace(request, limit=int(max(1, min(request.limit, self._wanted - self._returned))))
        part.request, part.node, part.reply = request, node, self._client.scheduler.create_future()
        self._load.running[node] += self._needs_scan
        self.was_brief |= request.brief
        return part.reply

    def _run_ahead(self, part: _ScanPart[ScanReply], outcome: "asyncio.Future[ScanReply]") -> None:
        connection_closed.set(self._abandoned)  # then the client neither resumes nor repeats the request
        set_from_call(outcome, lambda: self._ask(part, Timing()))
        if self._abandoned.is_set():
            self._release(part)
        elif outcome.exception():
            self._runs_ahead = False  # the scan ends at this part
        else:
            self._start_ahead()

    def _ask(self, part: _ScanPart[ScanReply], timing: Timing) -> ScanReply:
        """The reply of any node. What it leaves of the part becomes new parts."""
        request = part.request
        try:
            reply = self._client.scan(request, self._expect, timing, first=part.node)
        finally:
            self._load.running[part.node] -= self._needs_scan
        self._found += _length(reply)
        self._work += part.work
        rest: list[_ScanPart[ScanReply]] = [_ScanPart(following) for following in rest_of(request, reply)]
        if rest:
            rest[0].node = reply.node
            if len(rest) > CUT_ROUNDS * request.scanners > 0:  # the last part is long, so its cuts are needed soon
                rest[-1].request = replace(rest[-1].request, brief=True)
        index = self._parts.index(part) + 1
        self._parts[index:index] = rest
        return reply

    def _release(self, part: _ScanPart[ScanReply]) -> None:
        self._load.ahead -= part in self._ahead
        self._ahead.discard(part)


def _length(reply: Page | Counted | Surveyed | Classified) -> int:
    """The number of messages or steps in a reply."""
    return len(reply.entries) if isinstance(reply, Page) else len(reply.steps) if isinstance(reply, Counted) else 0
