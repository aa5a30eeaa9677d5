"""When the result of a read may be shown."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.errors import RefusedError
from common.protocol.requests_and_replies import Code, Read
from nodes.handlers.read_barrier import ReadBarrier
from nodes.replication.core.state import Phase
from tests.support.virtual_time import in_virtual_time


class Replicator:
    """A record arrives during the read. The node is in some phase when its peers have confirmed what it waits for."""

    def __init__(self, phase):
        self._replica = SimpleNamespace(own="a:1", vector={}, pending={1: 4}, phase=Phase.READY, recent_of=dict)
        self.core, self.until = SimpleNamespace(replica=self._replica), AsyncMock()
        self.confirmed, self._phase = {}, phase

    async def read(self):
        self._replica.pending = {1: 5}
        return "page"

    async def wait_until_stable(self, heads):
        self.confirmed, self._replica.phase = heads, self._phase


@in_virtual_time
async def test_a_result_waits_for_the_confirmation_of_all_records_that_the_read_may_have_seen():
    replicator = Replicator(Phase.READY)
    _page, vector = await ReadBarrier(replicator).read(Read(after="", limit=1), replicator.read)

    assert {1: 5} == replicator.confirmed == vector


@in_virtual_time
async def test_a_node_that_is_fenced_during_a_read_shows_nothing():
    replicator = Replicator(Phase.JOINING)
    with pytest.raises(RefusedError) as caught:
        await ReadBarrier(replicator).read(Read(after="", limit=1), replicator.read)

    assert Code.STARTING == caught.value.code
