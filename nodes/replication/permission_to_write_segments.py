"""Decides whether a node may *seal* records, which moves them from its SQLite journal into Parquet segment files.

After the first segment, a copy of the SQLite file alone is no longer a backup. So a log that was *inherited* from a
release without segments is sealed only if the operator sets `[storage] seal = true`. Being inherited is a property of
the whole cluster: a wiped or added node learns it from its peers, and notes it in its own journal.
"""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Literal

import structlog

from common.errors import PeerError, StoreError
from common.protocol.admin import Compact, Compacted, Inspect, Report, Sealing
from common.rpc.client import AsyncTransport, expected
from nodes.replication.core.state import Phase
from nodes.replication.io_runtime import Replicator
from nodes.storage.interface import Journal

log = structlog.get_logger()

DECIDE_S = 5.0  # The time between two decisions, unless the peers change earlier.
DECIDED_S = 60.0  # The pause between two decisions once every peer has answered, and nothing is awaited.
INSPECT_S = 2.0  # timeout for the report of a peer
OFF = (Sealing.OFF, Sealing.OPT_IN)


class SealingGate:
    """Switches the sealing of a journal on and off, by `[storage] seal` and the reports of the other nodes.

    Attributes:
        state: the last decision.
        reason: why this node does not seal, for operators; empty if it does.
        sealing_peers: the other nodes that sealed, or were about to, when they last reported.
    """

    def __init__(
        self,
        replicator: Replicator,
        journal: Journal,
        transport: AsyncTransport,
        setting: bool | Literal["auto"],
    ) -> None:
        self._replicator, self._journal, self._transport, self._setting = replicator, journal, transport, setting
        self._core = replicator.core
        self._began_empty = False  # this node was in sync when the log had no record
        self._is_decided = False
        self.state, self.reason = Sealing.WAITING, ""
        if not setting or (setting == "auto" and journal.cluster.inherited):  # no peer can change that
            self.state, self.reason = self._choose_state({}, [])
        self.sealing_peers = journal.cluster.sealing_peers

    @property
    def is_off(self) -> bool:
        """True if this node does not seal until an operator changes a setting."""
        return self.state in OFF

    def accepts_segments_of(self, peer: Report) -> bool:
        """True if this node may copy the segments of a peer."""
        return not (self._journal.cluster.inherited or peer.inherited) if self._setting == "auto" else self._setting

    async def run(self) -> None:
        """Repeat the decision regularly, and whenever this node's phase changes or a peer restarts, until cancelled."""
        while True:
            seen = self._membership_snapshot()
            try:
                await self.decide()
            except StoreError as error:
                log.warning("the decision about sealing could not be stored", reason=str(error))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(DECIDED_S if self._is_decided else DECIDE_S):
                    await self._replicator.until_membership(lambda: self._membership_snapshot() != seen)  # noqa: B023

    async def compact(self, _request: Compact) -> Compacted:
        """Seal and merge everything now; raises StoreError if that is not allowed, or fails."""
        await self.decide()
        if self.state is not Sealing.ON:
            raise StoreError(f"it does not seal: {self.reason}")
        before = await self._journal.size()
        await self._journal.maintenance.compact()
        await self._journal.maintenance.measure_keys()
        size, own = await self._journal.size(), self._core.replica.own
        return Compacted(node=own, before_bytes=before.bytes, journal_bytes=size.bytes, segments=size.segments)

    def _membership_snapshot(self) -> object:
        """Return a value that changes when this node's phase changes or a peer restarts, so that `run` decides anew."""
        incarnations = [peer.incarnation for peer in self._core.replica.peers.values()]
        return self._core.phase, incarnations

    async def decide(self) -> None:
        """Ask the other nodes for their reports, and switch sealing on or off accordingly.

        Raises StoreError if the journal cannot be written.
        """
        journal = self._journal
        self._is_decided = False

        # A node that serves an empty log is in a new cluster, which cannot have data of an earlier version.
        if self._core.phase is Phase.READY and not self._core.replica.vector:
            self._began_empty = True

        peers = self._core.known_peers()
        answers = await asyncio.gather(*map(self._report_of, peers))
        reports = {peer: report for peer, report in zip(peers, answers, strict=True) if report}
        silent = [peer for peer in peers if peer not in reports]

        # A log is inherited if a release without segments made it. That holds for the whole cluster, so one peer's word
        # is enough. Sealing stops before the flag is written, in case the write is slow or fails.
        if not journal.cluster.inherited and any(report.inherited for report in reports.values()):
            journal.maintenance.sealing = False
            await journal.cluster.mark_inherited()

        # Update the set of peers that seal. One that has not answered stays in it if it was there before.
        sealers = [peer for peer, report in reports.items() if report.sealing and report.sealing not in OFF]
        self.sealing_peers = self.sealing_peers.intersection(silent).union(sealers)

        state, reason = self._choose_state(reports, silent)
        if state != self.state or reason != self.reason:
            self.state = state
            self.reason = reason
            log.info("sealing", state=self.state.value, reason=self.reason)
        journal.maintenance.sealing = self.state is Sealing.ON
        if self.sealing_peers != journal.cluster.sealing_peers:
            await journal.cluster.store_sealing_peers(self.sealing_peers)

        # Once every node has answered and none waits, `run` asks less often.
        all_states = [self.state, *(report.sealing for report in reports.values())]
        self._is_decided = not silent and Sealing.WAITING not in all_states

    def _choose_state(self, reports: Mapping[str, Report], silent_peers: list[str]) -> tuple[Sealing, str]:
        """Decide whether this node may *seal*, which moves records from SQLite into segment files, and if not, why.

        The state is ON, OFF by the setting, OPT_IN if the operator must consent first, or WAITING while too little is
        known. `reports` has the peers' reports by address.
        """
        if not self._setting:
            return Sealing.OFF, "[storage] seal is false"
        if self._setting == "auto" and self._journal.cluster.inherited:
            return Sealing.OPT_IN, "an earlier version made this log: set [storage] seal = true on every node"
        # A silent node may hold a log of an earlier version, which must not be sealed without the operator's consent.
        # So wait for it, unless the question is settled: this node has sealed before, or some node is sealing now.
        states = {self.state, *(report.sealing for report in reports.values())}
        was_decided = self._journal.maintenance.has_sealed or Sealing.ON in states

        # A new cluster need not wait either. It is new if this node became ready with an empty log, and all members of
        # its in-sync set have reported.
        is_new_cluster = self._began_empty and all(peer.address in reports for peer in self._core.replica.members)
        if silent_peers and not (was_decided or is_new_cluster):
            return Sealing.WAITING, f"the version of {', '.join(silent_peers)} is unknown until it answers"
        if self._core.phase is not Phase.READY and not was_decided:  # it may not know all nodes yet
            return Sealing.WAITING, "this node is not in sync"
        return Sealing.ON, ""

    async def _report_of(self, peer: str) -> Report | None:
        """Ask a peer for its report. Return None if it does not answer, or has not opened its journal."""
        try:
            report = expected(peer, await self._transport.call(peer, Inspect(), timeout_s=INSPECT_S), Report)
        except PeerError:
            return None
        return report if report.sealing else None
