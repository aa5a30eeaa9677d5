"""Steps for simulated schedules with an archive."""

import asyncio

from common.protocol.admin import Compact, Compacted
from common.protocol.requests_and_replies import Read
from nodes.storage.archive.archiver import ArchiveLimits
from tests.simulation import archive
from tests.simulation.bucket import Outage
from tests.simulation.cluster import NEVER
from tests.support.simulation.steps import A

LIMITS = ArchiveLimits(local_bytes=0, interval_s=3_600.0, grace_s=1.0, settle_s=0.3)
READ = Read(after="", limit=9, ticket=7)


def flush(simulation):
    """Let the first node upload everything, and wait until all nodes have followed."""
    assert isinstance(simulation.reply_of(A, Compact()), Compacted)
    assert [] == archive.settle(simulation)


def bucket_away(simulation, address=""):
    """Let the bucket refuse all nodes, or one, until it is healed."""
    simulation.store.outages.append(Outage(simulation.world.now_s, NEVER, address))


def slow_down(simulation, method, seconds, *, error=None):
    """Delay a method of every journal; the returned list gets "began", "ended" and "cancelled" for each call."""
    events = []

    def delayed(work):
        async def call(*arguments, **options):
            events.append("began")
            try:
                await asyncio.sleep(seconds)
            except asyncio.CancelledError:
                events.append("cancelled")
                raise
            events.append("ended")
            if error:
                raise error
            return await work(*arguments, **options)

        return call

    for node in simulation.nodes.values():
        journal = node.disk.tables.journal
        setattr(journal, method, delayed(getattr(journal, method)))
    return events
