"""The reply to an append that was stored in parts, or of which some ids were known."""

from common import ids
from common.protocol.content import Message, VectorEntry
from common.protocol.messages import Appended, Code
from nodes.handlers.appends import ahead, appended, with_known
from nodes.replication.core.effects import AppendOutcome, FinishAppend

A, B, C, FIRST = map(ids.last_id, (1, 2, 3, 4))
KEYED = [Message(message_id, "text")._replace(key=message_id) for message_id in (A, B, C)]


def test_the_newest_id_may_be_a_minute_ahead_of_the_clock_and_no_more():
    entries = [Message(ids.last_id(ids.AHEAD_MS + 10), "new"), Message(A, "old")]

    assert ahead(entries, 10, "a:1") is None
    assert Code.AHEAD is ahead(entries, 9, "a:1").code


def test_the_outcomes_of_the_parts_return_to_the_places_of_their_messages():
    parts = [
        ([0, 2], FinishAppend(0, AppendOutcome.STORED, origin=1, upto=9, stored_as=[A, FIRST], conflicts=[1])),
        ([1], FinishAppend(0, AppendOutcome.STORED, origin=1, upto=5, conflicts=[0])),
    ]
    reply = appended("a:1", KEYED, parts)

    assert (A, B, FIRST) == reply.stored_as
    assert (1, 2) == reply.conflicts
    assert {1: 9} == dict(reply.vector)


def test_the_reply_for_the_new_messages_is_extended_to_the_known_ones():
    of_last = Appended(node="a:1", vector=(VectorEntry(1, 9),), stored_as=(FIRST,), conflicts=(0,))
    reply = with_known(of_last, KEYED, [2], (VectorEntry(1, 5), VectorEntry(3, 7)))

    assert (A, B, FIRST) == reply.stored_as
    assert (2,) == reply.conflicts
    assert {1: 9, 3: 7} == dict(reply.vector)
