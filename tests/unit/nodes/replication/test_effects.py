"""How nodes.replication.runtime executes the effects of a core, with a scripted journal and scripted peers."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import StoreError
from common.protocol.content import Message
from common.protocol.messages import Append, Appended
from common.protocol.packed import WORTH_PACKING, wire_fields
from common.protocol.replication import Heartbeat, Lineage
from nodes.replication.core.effects import AppendOutcome, Commit, LoadRecords
from nodes.replication.core.machine import DEFAULT
from nodes.replication.runtime import FORWARD_S, Replicator, forwarded
from tests.support.nodes.driven_core import INCARNATION, A, B, C, DrivenCore, id_of, set_of, vector
from tests.support.nodes.journals import packed_of
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.replication.core.test_records import key_of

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
        self.replicator = Replicator(self.driven.core, self.journal, self.network, [])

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
    assert outcome is forwarded(A, Appended(node=A, vector=vector(versions)), 2, is_packed=is_packed).outcome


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
