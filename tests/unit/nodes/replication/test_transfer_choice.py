"""When a joiner copies the files of its source instead of its records."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.protocol.admin import report
from common.protocol.messages import State
from nodes.replication.transfer import REPLAY_COST, wait_for_source
from tests.support.nodes.driven_core import A, DrivenCore
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time

LAG, FREE_BYTES = 100, 1_000


async def copies(*, ours=(), least_lag=LAG, accepts=True, **of_source):
    replica = DrivenCore().core.replica
    replica.source = A
    replica.peer(A).vector[1] = LAG + len(ours)
    replica.vector.update(ours)

    async def until(holds):
        if not holds():
            await asyncio.Event().wait()

    of_source = {"messages": LAG, "segments": 1, "journal_bytes": FREE_BYTES - 1, **of_source}
    waiting = wait_for_source(
        SimpleNamespace(core=SimpleNamespace(replica=replica), until_membership=until),
        SimpleNamespace(size=AsyncMock(return_value=SimpleNamespace(free_bytes=FREE_BYTES))),
        ScriptedPeers({A: report("logging-service", State.READY, **of_source)}),
        SimpleNamespace(accepts_segments_of=lambda _report: accepts),
        least_lag=least_lag,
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
        pytest.param({"segments": 0}, id="nothing is sealed"),
        pytest.param({"damaged_segments": 1}, id="the source is damaged"),
        pytest.param({"accepts": False}, id="it must not seal"),
    ],
)
@in_virtual_time
async def test_a_joiner_copies_the_files_unless_there_is_an_obstacle(obstacle):
    assert await copies()
    assert not await copies(**obstacle)
