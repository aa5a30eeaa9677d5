"""Which logging node uploads to the archive."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common.config import Archive
from common.protocol.replication import InSyncSet, Member
from common.protocol.requests_and_replies import State, Status
from nodes.logging_node import archiving
from nodes.storage import archive
from tests.support.virtual_time import in_virtual_time


class Node:
    """The node `b:1` and its replicator. Of its peers, `a:1` is still joining."""

    def __init__(self):
        self.core = SimpleNamespace(replica=SimpleNamespace(own="b:1"))
        self.state, self.wait_until_stable, self.use_archive = Mock(return_value=State.READY), AsyncMock(), Mock()
        self.admit("b:1", "c:1")

    def admit(self, *listed):
        members = (Member(address, 1, 1, listed=address in listed) for address in ("a:1", "b:1", "c:1"))
        self.core.in_sync = InSyncSet(1, tuple(members))

    async def archiver(self, monkeypatch, network=None, **settings):
        """The limits and the role that its archiver gets."""
        monkeypatch.setattr(archive, "Archiver", make := Mock(return_value=AsyncMock()))
        await archiving.run(Archive(**settings), Mock(), Mock(), self, self, peers=["a:1", "c:1"], network=network)
        _journal, _bucket, limits, role = make.call_args.args
        return SimpleNamespace(limits=limits, role=role)


@in_virtual_time
async def test_the_first_listed_node_uploads_while_it_is_ready(monkeypatch):
    node = Node()
    archiver = await node.archiver(monkeypatch, local_gb=2, interval_minutes=5)
    assert 2_000_000_000 == archiver.limits.local_bytes
    assert 300 == archiver.limits.interval_s
    assert await archiver.role.leads({})
    assert not archiver.role.has_all_peers()

    node.state.return_value = State.LEAVING
    assert not archiver.role.is_in_sync()
    assert not await archiver.role.leads({})

    node.state.return_value = State.READY
    node.admit("a:1", "b:1", "c:1")
    assert not await archiver.role.leads({})
    assert archiver.role.has_all_peers()


@pytest.mark.parametrize("cause", ["no confirmation", "another node is first by then"])
@in_virtual_time
async def test_a_node_uploads_only_confirmed_records_and_only_if_it_still_leads_then(cause, monkeypatch):
    node = Node()
    archiver = await node.archiver(monkeypatch)

    async def wait_for_peers(_vector):
        if cause == "no confirmation":
            await asyncio.Event().wait()
        node.admit("a:1", "b:1")

    node.wait_until_stable = wait_for_peers
    assert not await archiver.role.leads({1: 5})


@in_virtual_time
async def test_the_archiver_runs_on_the_clock_of_the_loop_and_the_node_reports_it(monkeypatch):
    node = Node()
    await node.archiver(monkeypatch)
    running = archive.Archiver.return_value

    node.use_archive.assert_called_once_with(running)
    running.run.assert_awaited_once()
    assert 0 == archive.Archiver.call_args.kwargs["clock"]()


async def test_there_is_a_bucket_only_with_a_url():
    assert await archiving.bucket_of(Archive()) is None
    bucket = await archiving.bucket_of(Archive(url="file:///logs/"), "it may be a copy")
    assert "file:///logs" == bucket.url
    assert "it may be a copy" == bucket.doubt


@in_virtual_time
async def test_the_next_node_uploads_until_a_first_one_in_doubt_has_taken_over(monkeypatch):
    replies = [Status(service="logging-service", state=State.READY, is_in_doubt=doubt) for doubt in (True, False)]
    node = Node()
    node.admit("a:1", "b:1", "c:1")
    archiver = await node.archiver(monkeypatch, Mock(call=AsyncMock(side_effect=replies)))
    assert await archiver.role.leads({})
    assert await archiver.role.leads({})

    first, *others = node.core.in_sync.members
    node.core.in_sync = InSyncSet(2, (first._replace(incarnation=2), *others))
    assert not await archiver.role.leads({})
