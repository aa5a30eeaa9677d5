"""How a node fetches the records of its damaged segments, and serves those of a peer."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.ids import last_id
from common.protocol.replication import Record
from common.protocol.requests_and_replies import Code
from common.protocol.snapshot_transfer import FetchedRecords, FetchRecords
from nodes.replication.segment_repair import SegmentRepair, describe_damage
from nodes.storage.maintenance.job_interface import ChangeSignal
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time


def journal_of(*damaged):
    """Each damaged segment has had the first three records of one origin."""
    repairs = AsyncMock(damaged=set(damaged))
    repairs.ids.return_value = last_id(1), last_id(3)
    repairs.topics.return_value = None
    repairs.spans.return_value = [(1, 0, 3)]
    return SimpleNamespace(repairs=repairs, load=AsyncMock())


def repair_of(journal, peers):
    core = SimpleNamespace(replica=SimpleNamespace(vector={1: 5}), known_peers=lambda: [*peers.replies])
    return SegmentRepair(core, journal, peers)


def next_record(request):
    number = request.after + 1
    return FetchedRecords(upto=number, records=(Record(number, last_id(number), "text"),))


@in_virtual_time
async def test_a_segment_is_rebuilt_from_all_pages_and_a_peer_that_has_failed_is_asked_last():
    journal = journal_of("one")
    peers = ScriptedPeers({"down": None, "empty": FetchedRecords(upto=0, records=()), "good": next_record})

    assert 3 == await repair_of(journal, peers).repair_all()
    _name, ranges = journal.repairs.rebuild.call_args.args
    assert [1, 2, 3] == [record.sequence for part in ranges for record in part.records]
    assert ["down", "empty", "good", "good", "good"] == peers.asked


@in_virtual_time
async def test_a_segment_that_nobody_can_send_is_left_alone_and_the_next_is_tried():
    journal, peers = journal_of("one", "two"), ScriptedPeers({"down": None})

    assert 0 == await repair_of(journal, peers).repair_all()
    assert ["down", "down"] == peers.asked
    assert not journal.repairs.rebuild.called
    assert "one and 1 more" in describe_damage(journal)


@in_virtual_time
async def test_a_node_serves_only_the_records_that_it_has_received():
    journal = journal_of()
    journal.load.side_effect = lambda _origin, _after, upto, *_: SimpleNamespace(upto=upto, records=())
    repair = repair_of(journal, ScriptedPeers())

    assert 5 == (await repair.answer(FetchRecords(origin=1, after=4, upto=9))).upto
    assert 3 == (await repair.answer(FetchRecords(origin=1, after=0, upto=3))).upto
    assert Code.BEHIND is (await repair.answer(FetchRecords(origin=1, after=5, upto=9))).code


@pytest.mark.slow
@in_virtual_time
async def test_a_peer_reads_only_the_ids_and_the_topic_of_the_damaged_segment():
    """So its own damage elsewhere does not hold up the repair."""
    damaged, intact = journal_of("one"), journal_of()
    damaged.repairs.topics.return_value = ("app",)
    intact.load.return_value = SimpleNamespace(upto=3, records=())
    peers = ScriptedPeers({"good": None})
    peers.call = lambda _address, request, **_: repair_of(intact, peers).answer(request)
    await repair_of(damaged, peers).repair_all()

    intact.load.assert_awaited_once_with(1, 0, 3, (last_id(1), last_id(3)), ("app",))


@in_virtual_time
async def test_a_request_without_ids_gets_the_records_of_all_ids():
    journal = journal_of()
    journal.load.return_value = SimpleNamespace(upto=3, records=())
    await repair_of(journal, ScriptedPeers()).answer(FetchRecords(origin=1, after=0, upto=3))

    assert ("", ABOVE_ALL) == journal.load.call_args.args[3]


@in_virtual_time
async def test_a_failing_repair_is_repeated_less_and_less_often_and_new_damage_is_repaired_soon(logged):
    journal, peers = journal_of("one"), ScriptedPeers({"b:1": None})
    journal.changes = ChangeSignal()
    journal.repairs.rebuild.side_effect = lambda name, _ranges: journal.repairs.damaged.remove(name)
    running = asyncio.create_task(repair_of(journal, peers).run())
    await asyncio.sleep(60)
    assert 3 < len(peers.asked) < 15
    assert "b:1" in logged[-1]["first"]
    peers.replies["b:1"] = next_record
    await asyncio.sleep(60)
    assert "" == describe_damage(journal)

    journal.repairs.damaged.add("two")
    journal.changes.note()
    await asyncio.sleep(1)
    running.cancel()
    assert "" == describe_damage(journal)
