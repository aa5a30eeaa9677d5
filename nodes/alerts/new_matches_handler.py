"""Handles Match requests, with which the alert evaluator asks for the new matches of its rules.

This is the only part of alerts that runs on logging nodes.
"""

import time

from msgspec.structs import replace

from common.alerts.evaluator_protocol import Match, Matched, Watch, Watched
from common.telemetry.metrics import ms_since
from nodes.handlers.read_barrier import ReadBarrier
from nodes.query.query_engine import Scanner
from nodes.replication.io_runtime import Replicator


class MatchHandler:
    """Runs the searches of rules through the read barrier."""

    def __init__(self, scanner: Scanner, replicator: Replicator, barrier: ReadBarrier) -> None:
        self._scanner = scanner
        self._replicator = replicator
        self._barrier = barrier

    async def match(self, request: Match) -> Matched:
        """Run the searches of alert rules over this replica's new messages, and return their results.

        The read barrier first waits until the replica has everything that the caller has already seen or written.
        `vector` says how far the replica has got with the messages of each node, which the caller remembers for its
        next request.
        """
        began_s = time.perf_counter()
        replica = self._replicator.core.replica
        results, vector = await self._barrier.read(
            request, lambda: self._scanner.match(request, dict(replica.vector), sorted(replica.live_origins()))
        )
        results = tuple(map(_with_details_confirmed, request.watches, results))
        return Matched(results=results, node=replica.own, took_ms=ms_since(began_s), vector=vector)


def _with_details_confirmed(watch: Watch, result: Watched) -> Watched:
    """An evaluator of the previous release classifies a kind again unless its tally has `has_details`."""
    if not watch.knows_details:
        return result
    return replace(result, tallies=tuple(replace(tally, has_details=True) for tally in result.tallies))
