"""Elects the messages node that evaluates the alert rules: the healthy node with the lowest address.

The nodes ask each other, so they need no lock, and each side of a network partition finds its own evaluator.
"""

import asyncio
import contextlib

from common import hostport
from common.alerts.evaluator_protocol import AlertReport, InspectAlerts
from common.client.discovery import MESSAGES, Discovery
from common.errors import PeerError, UnavailableError
from common.rpc.client import expected
from nodes.alerts.median_clock import epoch_of
from nodes.alerts.network_side import NetworkSide

ASK_S = 1.0  # The timeout for the answer of one node.
SILENT_S = 5.0  # a listed node that does not answer keeps its rank for this long, because it may only be busy
HANDOVER_S = 8.0  # limit on the wait for the previous evaluator to stop; it may be unable to reach this node
START_S = 6.0  # limit on the wait of a new node for the others, which its host's new registry does not list at once
NO_RULE = "-"  # no rule has this name, so the report is short


class Election:
    """The view that the node at `address` has of the other messages nodes.

    Attributes:
        epochs: the clocks of the nodes that have answered at the last look; see `median_clock.py`.
        side: how many of the nodes have answered.
        predecessor_epoch_ms: the time of the last other node that evaluated, unless this one has evaluated since.
    """

    def __init__(self, address: str, discovery: Discovery) -> None:
        self.epochs: list[int] = []
        self.side = NetworkSide()
        self.predecessor_epoch_ms: int | None = None
        self._address = address
        self._discovery = discovery
        self._answers: dict[str, tuple[float, AlertReport]] = {}  # the last one of each node, with its time
        self._best_since_s: float | None = None
        self._started_s = asyncio.get_running_loop().time()

    @property
    def is_next(self) -> bool:
        """True if no other node had a better rank at the last look."""
        return self._best_since_s is not None

    async def should_evaluate(self, *, is_evaluating: bool, has_problem: bool) -> bool:
        """Ask the other nodes, and return whether this one should evaluate now."""
        listed: set[str] = set()
        with contextlib.suppress(UnavailableError):
            listed = {*await self._discovery.addresses(MESSAGES)} - {self._address}
        loop = asyncio.get_running_loop()
        asked_s = loop.time()
        self.epochs = []
        # Nodes that have answered before are asked, too, so that the election goes on without a registry.
        await asyncio.gather(*map(self._ask, listed | self._answers.keys()))
        if is_evaluating:
            self.predecessor_epoch_ms = None

        # A node counts if it has just answered. A listed one keeps its last answer for a while: it may only be busy.
        now_s = loop.time()
        self._answers = {
            address: (answered_s, report)
            for address, (answered_s, report) in self._answers.items()
            if answered_s >= asked_s or (address in listed and now_s - answered_s < SILENT_S)
        }
        reports = {address: report for address, (_answered_s, report) in self._answers.items()}
        self.side.note(len(reports) + 1, len(self._discovery.registries))

        # The lowest rank wins: first the nodes without a problem, and among them the lowest address.
        own_rank = has_problem, hostport.split(self._address)
        if any((bool(report.problem), hostport.split(address)) < own_rank for address, report in reports.items()):
            self._best_since_s = None
            return False
        if self._best_since_s is None:
            self._best_since_s = now_s
        if is_evaluating:
            return True

        # The winner waits for its predecessor to stop, up to HANDOVER_S. A node that has just started may not have
        # found its predecessor yet, so it also waits while it sees fewer messages nodes than there are registries.
        may_have_missed = len(reports) + 1 < len(self._discovery.registries) and now_s - self._started_s < START_S
        is_taken = may_have_missed or any(report.is_evaluating for report in reports.values())
        return not is_taken or now_s - self._best_since_s >= HANDOVER_S

    async def _ask(self, address: str) -> None:
        """Ask a node for its report, and remember the report and the node's clock. A failure is ignored."""
        with contextlib.suppress(PeerError):
            reply = await self._discovery.transport.call(address, InspectAlerts(name=NO_RULE), timeout_s=ASK_S)
            report = expected(address, reply, AlertReport)
            self._answers[address] = asyncio.get_running_loop().time(), report

            # `clock_ms` is that node's own clock, which votes on the median. `median_ms` is the time by which it
            # evaluates, and so the time of the stored states. Each is kept as an epoch, its offset from our event
            # loop's time.
            if report.clock_ms:
                self.epochs.append(epoch_of(report.clock_ms))
            if report.median_ms and report.is_evaluating:
                self.predecessor_epoch_ms = epoch_of(report.median_ms)
