"""How nodes.replication.io_runtime executes the effects of a core, with a scripted journal and scripted peers."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from common.cluster.host_roster import Roster
from common.errors import StoreError, TimedOutError
from common.protocol import codec
from common.protocol.log_message import Message
from common.protocol.packed_batch import WORTH_PACKING, wire_fields
from common.protocol.replication import Heartbeat, Lineage
from common.protocol.requests_and_replies import Append, Appended, Code, Ping, failure
from common.protocol.roster_exchange import HostEntry
from nodes.replication.core.effects import AppendOutcome, Commit, LoadRecords, NewIncarnation, Send
from nodes.replication.core.state_machine import DEFAULT
from nodes.replication.io_runtime import FORWARD_S, IDLE_S, Replicator, outcome_of_forwarding
from nodes.storage.value_types import Absences
from tests.support.nodes.core_steps import key_of
from tests.support.nodes.driven_core import INCARNATION, A, B, C, DrivenCore, id_of, set_of, vector
from tests.support.nodes.journals import packed_of
from tests.support.virtual_time import in_virtual_time

KEYS = {address: key_of(address) for address in (A, B, C)}


class Runtime:
    """The runtime of B, which is in sync. Peers answer only forwarded appends, and keys cannot be looked up."""

    def __init__(self):
        self.driven = DrivenCore.in_sync()
        self.journal = AsyncMock(commit_now=Mock(return_value=True))
        self.journal.find_keys.side_effect = StoreError("the disk cannot be read")
        self.network = Mock(call=self.call)
        self.forwards = {}
        self.is_silent = False
        self.on_change = Mock()
        self.replicator = Replicator(self.driven.core, self.journal, self.network, [], on_change=self.on_change)

    async def call(self, address, request, **_options):
        self.forwards[address] = request
        if self.is_silent:
            await asyncio.Event().wait()
        return Appended(
            node=address, stored_as=tuple(entry.id for entry in request.messages), vector=vector({address: 1})
        )

    def hear_of(self, in_sync):
        """Receive a heartbeat in which C has a set."""
        _, handle = self.replicator.direct
        handle(
            Heartbeat(node=C, incarnation=INCARNATION[C], in_sync=in_sync, vector=(), pending=(), watermark=0), Mock()
        )

    async def execute(self, effect):
        """Let the core emit an effect, and wait for its end."""
        self.driven.core.replica.effects.append(effect)
        self.hear_of(self.driven.core.in_sync)
        await asyncio.sleep(0.01)


def keyed(*owners):
    return tuple(Message(id_of(number), "text", key=KEYS[owner]) for number, owner in enumerate(owners))


@pytest.mark.parametrize("is_packed", [False, True])
@in_virtual_time
async def test_each_owner_gets_just_its_messages_with_the_time_of_their_arrival(is_packed):
    runtime, entries = Runtime(), keyed(A, *[C] * WORTH_PACKING, A)
    batch = packed_of(entries).with_keys([entry.key for entry in entries])
    content = {"entries": (), **wire_fields(batch)} if is_packed else {"entries": entries}
    results = await runtime.replicator.append_request(Append(**content, arrived_ms=7))

    assert [entries[0], entries[-1]] == list(runtime.forwards[A].messages)
    assert list(entries[1:-1]) == list(runtime.forwards[C].messages)
    assert [7, 7] == [request.arrived_ms for request in runtime.forwards.values()]
    assert all(request.forwarded for request in runtime.forwards.values())
    assert [[0, len(entries) - 1], list(range(1, len(entries) - 1))] == [list(places) for places, _ in results]


@in_virtual_time
async def test_a_key_that_cannot_be_looked_up_is_not_taken_for_a_new_one():
    ((_, finish),) = await Runtime().replicator.append_request(Append(entries=keyed(B)))

    assert AppendOutcome.REFUSED is finish.outcome


@pytest.mark.parametrize(("members", "waited_s"), [((A, B, C), FORWARD_S), ((B, C), 0)], ids=["silent", "fenced"])
@in_virtual_time
async def test_an_owner_is_awaited_until_a_timeout_or_until_it_is_fenced(members, waited_s):
    runtime = Runtime()
    runtime.is_silent = True
    appending = asyncio.create_task(runtime.replicator.append_request(Append(entries=keyed(A))))
    await asyncio.sleep(0.001)
    runtime.hear_of(set_of(6, *members))
    ((_, finish),) = await appending

    assert AppendOutcome.UNKNOWN is finish.outcome
    assert waited_s == pytest.approx(asyncio.get_running_loop().time(), abs=0.01)


@pytest.mark.parametrize(
    ("is_packed", "versions", "outcome"),
    [(True, {A: 2}, AppendOutcome.STORED), (True, {}, AppendOutcome.UNKNOWN), (False, {A: 2}, AppendOutcome.UNKNOWN)],
)
def test_only_the_owner_of_a_stored_packed_batch_may_leave_out_the_ids(is_packed, versions, outcome):
    assert (
        outcome is outcome_of_forwarding(A, Appended(node=A, vector=vector(versions)), 2, is_packed=is_packed).outcome
    )


@pytest.mark.parametrize("failure", [None, StoreError("the disk is full")])
@in_virtual_time
async def test_a_lineage_is_written_before_its_set_which_is_adopted_even_if_that_fails(failure):
    runtime = Runtime()
    runtime.journal.store_lineage.side_effect = failure
    await runtime.execute(Commit((), set_of(6, B), Lineage(term=5)))

    assert ["store_lineage", "commit"] == [name for name, *_ in runtime.journal.method_calls]
    assert 6 == runtime.driven.core.in_sync.term


@in_virtual_time
async def test_records_that_could_not_be_read_for_a_peer_are_read_again_after_a_pause():
    runtime = Runtime()
    runtime.journal.load.side_effect = StoreError("a segment is damaged")
    peer = runtime.driven.core.replica.peer(A)
    peer.loading = True
    await runtime.execute(LoadRecords(A, INCARNATION[C], 0, 1))

    assert not peer.loading
    assert DEFAULT.retry_s == peer.paused_s
    assert not runtime.replicator.broken.is_set()


@pytest.mark.parametrize("effect", [LoadRecords(A, INCARNATION[C], 0, 1), Commit((), set_of(6, B))])
@in_virtual_time
async def test_an_unexpected_error_ends_the_replica(effect):
    runtime = Runtime()
    runtime.journal.load.side_effect = runtime.journal.commit_now.side_effect = ZeroDivisionError
    await runtime.execute(effect)

    assert runtime.replicator.broken.is_set()


@in_virtual_time
async def test_a_roster_replaces_the_configured_nodes_and_retires_those_of_removed_hosts():
    runtime = Runtime()
    runtime.replicator.use_roster(Roster("b:5000").merged(map(HostEntry, ("a:5000", "b:5000"))).without("a:5000"))

    assert ("b:5002",) == runtime.driven.core.membership.configured
    assert {"a:5002"} == runtime.driven.core.membership.retired


@pytest.mark.parametrize(
    "absences",
    [Absences(missing=frozenset({"a:5002"}), is_isolated=True), Absences(unmet=frozenset({"a:5002"}))],
    ids=["restarted alone", "founded alone"],
)
@in_virtual_time
async def test_a_new_host_at_the_address_of_a_removed_one_is_not_missing(absences):
    runtime = Runtime()
    membership = runtime.driven.core.membership
    membership.replica.absences = absences
    roster = Roster("b:5000").merged(map(HostEntry, ("a:5000", "b:5000")))
    runtime.replicator.use_roster(roster)
    assert ("a:5002",) == membership.missing_nodes

    roster = roster.without("a:5000")
    runtime.replicator.use_roster(roster)
    runtime.replicator.use_roster(roster.merged([HostEntry("a:5000", 1)]))

    assert "a:5002" in membership.configured
    assert () == membership.missing_nodes
    assert not membership.is_isolated


@in_virtual_time
async def test_each_change_of_the_set_is_announced_once_and_wakes_the_jobs_that_wait_for_it():
    runtime = Runtime()
    core, replicator = runtime.driven.core, runtime.replicator
    abandoned, waiting = (
        asyncio.create_task(replicator.until_membership(lambda: core.in_sync.term > 5)) for _ in range(2)
    )
    for _ in range(2):
        runtime.hear_of(core.in_sync)
        await asyncio.sleep(0.001)
    assert 1 == runtime.on_change.call_count
    assert not waiting.done()

    abandoned.cancel()
    runtime.hear_of(set_of(6, B, C))
    await asyncio.sleep(0.001)
    assert 2 == runtime.on_change.call_count
    assert waiting.done()
    assert not replicator.broken.is_set()


@in_virtual_time
async def test_a_job_that_waits_for_the_members_is_also_woken_by_a_tick():
    runtime, is_due = Runtime(), asyncio.Event()
    async with runtime.replicator.running():
        waiting = asyncio.create_task(runtime.replicator.until_membership(is_due.is_set))
        await asyncio.sleep(2 * IDLE_S)
        is_due.set()
        await asyncio.wait_for(waiting, 2 * IDLE_S)


@in_virtual_time
async def test_a_reader_of_an_unconfirmed_record_asks_its_origin_at_once_and_waits():
    runtime = Runtime()
    runtime.driven.replicates(A, term=5, origin=A, upto=1)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(runtime.replicator.wait_until_stable({INCARNATION[A]: 1}), 0.01)

    address, heartbeat = runtime.network.send.call_args.args
    assert A == address
    assert heartbeat.wants_watermark


@in_virtual_time
async def test_a_stopped_replica_ends_its_work_and_commits_nothing_more():
    runtime, ended = Runtime(), asyncio.Event()

    async def load(*_range):
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    runtime.journal.load = load
    async with runtime.replicator.running():
        await runtime.execute(LoadRecords(A, INCARNATION[C], 0, 1))
    assert ended.is_set()

    await runtime.execute(Commit((), set_of(6, B)))
    assert not runtime.journal.commit_now.called
    assert not runtime.replicator.broken.is_set()


@in_virtual_time
async def test_a_replica_that_cannot_leave_gives_up_after_its_timeout():
    runtime = Runtime()
    await runtime.replicator.leave(timeout_s=3)

    assert 3 == asyncio.get_running_loop().time()
    assert "leaving" in runtime.driven.core.why_not_writable()


@in_virtual_time
async def test_a_commit_that_is_not_quick_runs_in_the_background_and_repeats_a_lineage_that_was_not_stored():
    runtime = Runtime()
    runtime.journal.commit_now.return_value = False
    runtime.journal.store_lineage.side_effect = [StoreError("the disk is full"), None]
    await runtime.execute(Commit((), None, Lineage(term=5)))
    for in_sync in (set_of(6, B, C), set_of(7, C, B)):
        runtime.hear_of(in_sync)
        await asyncio.sleep(0.001)

    assert 2 == runtime.journal.store_lineage.await_count
    runtime.journal.commit.assert_awaited_with((), set_of(7, B, C), [INCARNATION[B], INCARNATION[C]])


@in_virtual_time
async def test_a_disk_without_room_for_a_new_incarnation_does_not_end_the_replica():
    runtime = Runtime()
    runtime.journal.new_incarnation.side_effect = StoreError("the disk is full")
    await runtime.execute(NewIncarnation())

    assert not runtime.replicator.broken.is_set()


@in_virtual_time
async def test_a_peer_of_another_version_is_reported_once_for_each_connection(logged):
    runtime, answer = Runtime(), asyncio.Future()
    answer.set_result(codec.encode(failure(Code.INVALID, "unknown message")))
    runtime.network.send.return_value = answer
    runtime.network.refuses = AsyncMock(return_value=False)

    async def warnings_after_a_request():
        await runtime.execute(Send(A, 0, Ping()))
        return sum("different version" in line["event"] for line in logged)

    assert 1 == await warnings_after_a_request() == await warnings_after_a_request()
    runtime.network.watch.assert_called_once()
    _address, on_connection = runtime.network.watch.call_args.args
    on_connection(A, False)
    assert 2 == await warnings_after_a_request()


@pytest.mark.parametrize(
    ("refuses", "reconnects", "has_ended"), [(True, False, True), (False, False, False), (True, True, False)]
)
@in_virtual_time
async def test_the_process_of_a_peer_has_ended_only_if_its_host_refuses_and_it_has_not_returned(
    refuses, reconnects, has_ended
):
    runtime = Runtime()
    runtime.network.refuses = AsyncMock(return_value=refuses)
    await runtime.execute(Send(A, 0, Ping()))
    _address, on_connection = runtime.network.watch.call_args.args
    on_connection(A, False)
    if reconnects:
        on_connection(A, True)
    await asyncio.sleep(0.001)

    assert has_ended == runtime.driven.core.replica.peer(A).refused


def test_the_conflicts_and_refusals_of_an_owner_reach_the_client():
    conflict = outcome_of_forwarding(A, Appended(node=A, stored_as=("first",), conflicts=(0,)), 1)
    assert ("first",) == conflict.stored_as
    assert (0,) == conflict.conflicts
    assert "joining" == outcome_of_forwarding(A, failure(Code.STARTING, "joining"), 1).reason
    assert "no reply" in outcome_of_forwarding(A, TimedOutError(A, "no reply"), 1).reason

    too_few_ids = Appended(node=A, stored_as=("first",), vector=vector({A: 2}))
    assert AppendOutcome.UNKNOWN is outcome_of_forwarding(A, too_few_ids, 2, is_packed=True).outcome
