"""When a joiner copies the files of its source instead of its records."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.protocol.admin import ArchiveReport, report
from common.protocol.replication import NO_SET
from common.protocol.requests_and_replies import State
from nodes.replication.snapshot_transfer import REPLAY_COST, wait_for_source
from tests.support.nodes.driven_core import INCARNATION, A, B, C, DrivenCore, set_of
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time

LAG, FREE_BYTES = 100, 1_000


async def copies(*, ours=(), least_lag=LAG, accepts=True, has_copied=False, in_sync=NO_SET, **of_source):
    replica = DrivenCore().core.replica
    replica.source = A
    replica.in_sync = in_sync
    replica.peer(A).state = SimpleNamespace(in_sync=set_of(1, A, C))
    replica.peer(A).vector[1] = LAG + len(ours)
    replica.vector.update(ours)

    async def until(holds):
        if not holds():
            await asyncio.Event().wait()

    of_source = {"messages": LAG, "segments": 1, "journal_bytes": FREE_BYTES - 1, **of_source}
    waiting = wait_for_source(
        SimpleNamespace(core=SimpleNamespace(replica=replica), until=until, until_membership=until),
        SimpleNamespace(size=AsyncMock(return_value=SimpleNamespace(free_bytes=FREE_BYTES))),
        ScriptedPeers({A: report("logging-service", State.READY, **of_source)}),
        SimpleNamespace(accepts_segments_of=lambda _report: accepts),
        least_lag=least_lag,
        has_copied=has_copied,
    )
    try:
        return A == await asyncio.wait_for(waiting, 1)
    except TimeoutError:
        return False


@pytest.mark.parametrize(
    "obstacle",
    [
        pytest.param({"least_lag": LAG + 1}, id="not far behind"),
        pytest.param({"ours": {9: 1}}, id="only the joiner has a record"),
        pytest.param({"journal_bytes": FREE_BYTES}, id="no room"),
        pytest.param({"messages": REPLAY_COST * LAG}, id="replication is as quick"),
        pytest.param({"has_copied": True}, id="it has copied them for this join"),
        pytest.param({"in_sync": set_of(2, A, joining=[B])}, id="it is admitted"),
        pytest.param({"segments": 0}, id="nothing is sealed"),
        pytest.param({"damaged_segments": 1}, id="the source is damaged"),
        pytest.param({"accepts": False}, id="it must not seal"),
    ],
)
@in_virtual_time
async def test_a_joiner_copies_the_files_unless_there_is_an_obstacle(obstacle):
    assert await copies()
    assert not await copies(**obstacle)


@in_virtual_time
async def test_what_is_archived_need_not_be_copied():
    unused = dict.fromkeys(("messages", "size_bytes", "lag_s", "requests", "received_bytes"), 0)
    archive = ArchiveReport(copied_bytes=1, waiting=LAG, problem="", **unused)

    assert await copies(journal_bytes=FREE_BYTES, messages=REPLAY_COST * LAG, archive=archive)


@in_virtual_time
async def test_new_records_that_the_source_has_not_reported_yet_are_no_obstacle():
    assert await copies(ours={INCARNATION[C]: 1})
