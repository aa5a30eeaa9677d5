"""Tests of nodes.hazelcast.newest_messages_in_budget: which messages belong in the map."""

import pytest

from common.protocol.log_message import Message
from nodes.hazelcast.newest_messages_in_budget import ENTRY_BYTES, HotSet


def messages(names):
    return [Message(name, "x") for name in names]


def held(hot_set):
    return "".join(sorted([*hot_set.ids(0), *hot_set.ids(1)]))


@pytest.fixture
def hot_set():
    """A full hot set with the messages c, d and e of a log that also has b."""
    hot_set = HotSet(3 * (ENTRY_BYTES + 1), partitions=2)
    hot_set.extend(messages("edcb"), "")
    return hot_set


def test_a_new_message_evicts_the_oldest_and_an_old_one_stays_out(hot_set):
    assert ["a", "c"] == hot_set.add(messages("fa"))
    assert "def" == held(hot_set)
    assert not hot_set.has_room


def test_a_message_that_is_added_again_takes_no_more_room(hot_set):
    assert [] == hot_set.add(messages("ee"))


def test_a_text_counts_with_its_bytes(hot_set):
    assert ["c"] == hot_set.add([Message("e", "é")])
    assert hot_set.matches("e", "é")
    assert not hot_set.matches("e", "è")


def test_a_removal_makes_room_for_an_older_message(hot_set):
    hot_set.discard("d")
    assert hot_set.has_room
    hot_set.extend(messages("ba"), "")
    assert "bce" == held(hot_set)


def test_the_hot_set_has_no_hole_until_a_message_that_does_not_fit_is_removed():
    hot_set = HotSet(3 * (ENTRY_BYTES + 1), partitions=2)
    hot_set.extend([*messages("c"), Message("b", "x" * 1_000), *messages("a")], "")
    assert "c" == held(hot_set)
    assert not hot_set.has_room
    hot_set.discard("b")
    assert hot_set.has_room


def test_expired_messages_leave_in_pages_and_do_not_return(hot_set):
    assert ["c"] == hot_set.expire("d", limit=1)
    assert ["d"] == hot_set.expire("d", limit=5)
    assert not hot_set.has_room


def test_the_ids_up_to_a_bound_include_it(hot_set):
    assert ["c", "d"] == sorted(hot_set.up_to("d"))
    assert [] == hot_set.up_to("b")


def test_a_removal_above_a_message_that_does_not_fit_makes_no_room_for_it():
    hot_set = HotSet(3 * (ENTRY_BYTES + 1), partitions=2)
    hot_set.extend([*messages("dc"), Message("b", "x" * 1_000)], "")
    hot_set.discard("d")

    assert not hot_set.has_room


def test_after_a_removal_the_oldest_of_the_remaining_messages_is_evicted_first(hot_set):
    hot_set.discard("c")

    assert ["d"] == hot_set.add(messages("fg"))
    assert "efg" == held(hot_set)
