"""Tests of nodes.hazelcast.window: which messages belong in the map."""

import pytest

from common.protocol.content import Message
from nodes.hazelcast.window import ENTRY_BYTES, Window


def messages(names):
    return [Message(name, "x") for name in names]


def held(window):
    return "".join(sorted([*window.ids(0), *window.ids(1)]))


@pytest.fixture
def window():
    """A full window with the messages c, d and e of a log that also has b."""
    window = Window(3 * (ENTRY_BYTES + 1), partitions=2)
    window.extend(messages("edcb"), "")
    return window


def test_a_new_message_evicts_the_oldest_and_an_old_one_stays_out(window):
    assert ["a", "c"] == window.add(messages("fa"))
    assert "def" == held(window)
    assert not window.has_room


def test_a_message_that_is_added_again_takes_no_more_room(window):
    assert [] == window.add(messages("ee"))


def test_a_text_counts_with_its_bytes(window):
    assert ["c"] == window.add([Message("e", "é")])
    assert window.matches("e", "é")
    assert not window.matches("e", "è")


def test_a_removal_makes_room_for_an_older_message(window):
    window.discard("d")
    assert window.has_room
    window.extend(messages("ba"), "")
    assert "bce" == held(window)


def test_the_window_has_no_hole_until_a_message_that_does_not_fit_is_removed():
    window = Window(3 * (ENTRY_BYTES + 1), partitions=2)
    window.extend([*messages("c"), Message("b", "x" * 1_000), *messages("a")], "")
    assert "c" == held(window)
    assert not window.has_room
    window.discard("b")
    assert window.has_room


def test_expired_messages_leave_in_pages_and_do_not_return(window):
    assert ["c"] == window.expire("d", limit=1)
    assert ["d"] == window.expire("d", limit=5)
    assert not window.has_room


def test_the_ids_up_to_a_bound_include_it(window):
    assert ["c", "d"] == sorted(window.up_to("d"))
    assert [] == window.up_to("b")


def test_a_removal_above_a_message_that_does_not_fit_makes_no_room_for_it():
    window = Window(3 * (ENTRY_BYTES + 1), partitions=2)
    window.extend([*messages("dc"), Message("b", "x" * 1_000)], "")
    window.discard("d")

    assert not window.has_room


def test_after_a_removal_the_oldest_of_the_remaining_messages_is_evicted_first(window):
    window.discard("c")

    assert ["d"] == window.add(messages("fg"))
    assert "efg" == held(window)
