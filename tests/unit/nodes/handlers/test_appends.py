"""Which messages of an append are stored, and the reply if it has several parts or known ids."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common import ids
from common.errors import InvalidMessageError, RefusedError, StoreError
from common.protocol.log_message import Message, VectorEntry
from common.protocol.requests_and_replies import Append, Appended, Code
from common.telemetry.request_context import RequestContext
from common.topics import URGENT_TOPICS
from nodes.handlers.appends import AppendHandler, combined_reply, refusal_if_ahead, vector_of, with_known
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from nodes.replication.core.state import Replica
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import Opened
from tests.support.virtual_time import in_virtual_time

A, B, C, FIRST = map(ids.last_id, (1, 2, 3, 4))
KEYED = [Message(message_id, "text")._replace(key=message_id) for message_id in (A, B, C)]


def test_the_newest_id_may_be_a_minute_ahead_of_the_clock_and_no_more():
    entries = [Message(ids.last_id(ids.AHEAD_MS + 10), "new"), Message(A, "old")]

    assert refusal_if_ahead(entries, 10, "a:1") is None
    assert Code.AHEAD is refusal_if_ahead(entries, 9, "a:1").code


def test_the_outcomes_of_the_parts_return_to_the_places_of_their_messages():
    parts = [
        ([0, 2], FinishAppend(0, AppendOutcome.STORED, origin=1, upto=9, stored_as=[A, FIRST], conflicts=[1])),
        ([1], FinishAppend(0, AppendOutcome.STORED, origin=1, upto=5, conflicts=[0])),
    ]
    reply = combined_reply("a:1", KEYED, parts)

    assert (A, B, FIRST) == reply.stored_as
    assert (1, 2) == reply.conflicts
    assert {1: 9} == dict(reply.vector)


def test_the_reply_for_the_new_messages_is_extended_to_the_known_ones():
    of_last = Appended(node="a:1", vector=(VectorEntry(1, 9),), stored_as=(FIRST,), conflicts=(0,))
    reply = with_known(of_last, KEYED, [2], (VectorEntry(1, 5), VectorEntry(3, 7)))

    assert (A, B, FIRST) == reply.stored_as
    assert (2,) == reply.conflicts
    assert {1: 9, 3: 7} == dict(reply.vector)


class Node:
    """The surroundings of a handler, whose log has the message A. `stored` has the requests that it replicates."""

    def __init__(self, why_full="", why_not_writable=""):
        replica = Replica("a:1", Opened(1), DEFAULT, now_s=0.0)
        self.core = SimpleNamespace(replica=replica, why_not_writable=lambda: why_not_writable)
        self.health = SimpleNamespace(why_full=lambda: why_full, is_in_memory=False)
        self.maintenance = AsyncMock()
        self.stored, self.finish = [], FinishAppend(0, AppendOutcome.STORED, origin=1, upto=9)
        self.wait_until_stable = AsyncMock()
        self.retention = Mock(flooded=tuple, wait_if_behind=AsyncMock())

    async def append(self, *entries, **options):
        handler = AppendHandler(self, self, self, self.retention, now_ms=lambda: 10)
        return await handler.append(Append(entries=entries, **{"ticket": 1, **options}))

    async def read(self, _request, read):
        return await read(), (VectorEntry(3, 7),)

    async def known_ids(self, message_ids):
        return {A} & {*message_ids}

    def is_above_history(self, message_id):
        return message_id > A

    async def append_request(self, request):
        self.stored.append(request)
        return [(range(len(request.messages)), self.finish)]


@in_virtual_time
async def test_a_repeated_import_stores_only_its_new_messages_and_its_session_covers_all():
    node, new = Node(), Message(B, "new")
    reply = await node.append(Message(A, "known"), new)

    assert [(new,)] == [request.entries for request in node.stored]
    assert {1: 9, 3: 7} == dict(reply.vector)


@in_virtual_time
async def test_a_node_that_cannot_write_does_not_acknowledge_a_known_message():
    assert Code.STARTING is (await Node(why_not_writable="too few nodes").append(Message(A, "known"))).code


@pytest.mark.parametrize(
    ("topics", "forwarded", "is_stored"),
    [([""], False, False), ([""], True, True), (URGENT_TOPICS, False, True), (["", *URGENT_TOPICS], False, False)],
    ids=["message", "forwarded", "urgent", "mixed"],
)
@in_virtual_time
async def test_only_forwarded_and_urgent_messages_may_use_the_reserve_of_a_full_disk(topics, forwarded, is_stored):
    node = Node(why_full="no space")
    await node.append(*(Message(B, "text", topic=topic) for topic in topics), forwarded=forwarded)

    assert is_stored == bool(node.stored)


@in_virtual_time
async def test_the_clock_of_a_sender_cannot_put_off_the_expiry_of_its_keys():
    node = Node()
    await node.append(KEYED[1], arrived_ms=100 * ids.AHEAD_MS)

    assert [10 + ids.AHEAD_MS] == [request.arrived_ms for request in node.stored]


@in_virtual_time
async def test_without_a_ticket_one_old_id_is_enough_for_a_lookup_and_the_new_message_keeps_its_context():
    node, contexts = Node(), (RequestContext("of known", ""), RequestContext("of new", ""))
    await node.append(Message(A, "known"), Message(B, "new"), ticket=0, contexts=contexts)

    assert [contexts[1:]] == [request.contexts for request in node.stored]


@in_virtual_time
async def test_old_ids_that_cannot_be_looked_up_are_refused_and_not_stored_twice():
    node = Node()
    node.known_ids = AsyncMock(side_effect=StoreError("the archive is away"))
    with pytest.raises(RefusedError):
        await node.append(Message(A, "known"))

    assert [] == node.stored


@in_virtual_time
async def test_a_known_message_does_not_hide_the_refusal_of_the_others():
    node = Node()
    node.finish = FinishAppend(0, AppendOutcome.REFUSED, reason="fenced")

    assert Code.STARTING is (await node.append(Message(A, "known"), Message(B, "new"))).code


@in_virtual_time
async def test_a_conflict_is_reported_when_the_owner_of_its_key_can_be_read_everywhere():
    node = Node()
    node.finish = FinishAppend(0, AppendOutcome.STORED, origin=1, upto=9, conflicts=[0])

    assert (0,) == (await node.append(KEYED[1])).conflicts
    node.wait_until_stable.assert_awaited()


@in_virtual_time
async def test_a_journal_that_is_only_in_memory_takes_no_urgent_record():
    node = Node(why_full="no space")
    node.health.is_in_memory = True
    await node.append(*(Message(B, "text", topic=topic) for topic in URGENT_TOPICS))

    assert [] == node.stored


@pytest.mark.parametrize(("forwarded", "waits"), [(False, True), (True, False)])
@in_virtual_time
async def test_a_batch_waits_for_retention_and_learns_of_a_flood_only_at_its_first_node(forwarded, waits):
    node = Node()
    reply = await node.append(Message(B, "b", topic="debug"), Message(C, "c", topic="debug"), forwarded=forwarded)

    assert waits == node.retention.wait_if_behind.called
    assert waits == ("debug" in reply.flooded)


@pytest.mark.parametrize(
    ("message_id", "options", "is_looked_up"),
    [
        pytest.param(B, {}, True, id="with a ticket"),
        pytest.param(B, {"ticket": 0}, False, id="a new post"),
        pytest.param(A, {"fresh": True}, False, id="fresh"),
        pytest.param(A, {"forwarded": True}, False, id="forwarded"),
    ],
)
@in_virtual_time
async def test_only_ids_that_may_be_known_wait_for_a_lookup(message_id, options, is_looked_up):
    node = Node()
    node.known_ids = AsyncMock(return_value=set())
    reply = await node.append(Message(message_id, "text"), **options)

    assert is_looked_up == node.known_ids.called
    assert {1: 9} == dict(reply.vector)


@in_virtual_time
async def test_one_message_with_invalid_fields_refuses_its_batch():
    node = Node()
    with pytest.raises(InvalidMessageError):
        await node.append(Message(B, "text"), Message(C, "text", "{bad"))

    assert [] == node.stored


@in_virtual_time
async def test_a_single_post_waits_neither_for_the_upkeep_nor_for_readers():
    node = Node()
    await node.append(Message(B, "text"))

    assert not node.maintenance.wait_for_sealer.called
    assert not node.retention.wait_if_behind.called
    assert not node.wait_until_stable.called


@in_virtual_time
async def test_a_full_disk_refuses_a_batch_without_plain_entries():
    assert Code.STARTING is (await Node(why_full="no space").append()).code


def test_the_session_of_a_client_covers_only_the_parts_that_were_stored():
    finishes = [FinishAppend(0, AppendOutcome.CONFLICT), FinishAppend(0, AppendOutcome.STORED, origin=1, upto=9)]

    assert {1: 9} == dict(vector_of(finishes))


def test_a_reply_names_no_ids_if_every_part_has_kept_its_own():
    parts = [([place], FinishAppend(0, AppendOutcome.STORED, origin=place + 1, upto=9)) for place in range(3)]

    assert () == combined_reply("a:1", KEYED, parts).stored_as


def test_one_key_is_enough_for_the_reply_to_name_the_ids_of_known_messages_too():
    of_keyed = Appended(node="a:1", vector=(), stored_as=(FIRST,))

    assert (A, FIRST) == with_known(of_keyed, [Message(A, "known"), KEYED[1]], [1], ()).stored_as
