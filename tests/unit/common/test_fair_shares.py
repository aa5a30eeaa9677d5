"""At a limit that senders share, the largest gives way. In these examples, an item's letter is its sender."""

from operator import itemgetter

import pytest

from common.fair_shares import by_turns, has_its_share, within_limit

LETTER = itemgetter(0)


def test_senders_take_turns_and_each_keeps_its_order():
    assert "a1 b1 c1 a2 b2 a3" == " ".join(by_turns(["a1", "a2", "a3", "b1", "b2", "c1"], LETTER))


@pytest.mark.parametrize(
    ("limit", "kept", "surplus"),
    [
        (6, "a1 a2 a3 b1 b2 c1", ""),
        (5, "a1 a2 b1 b2 c1", "a3"),
        (3, "a1 b1 c1", "a2 a3 b2"),
        (2, "a1 b1", "a2 a3 b2 c1"),
        (0, "", "a1 a2 a3 b1 b2 c1"),
    ],
)
def test_the_largest_sender_loses_its_last_items(limit, kept, surplus):
    assert (kept.split(), surplus.split()) == within_limit(["a1", "a2", "a3", "b1", "b2", "c1"], limit, LETTER)


def test_a_full_collection_admits_only_senders_below_their_share():
    assert has_its_share("a", {"a": 9, "b": 1}, 10)
    assert not has_its_share("b", {"a": 9, "b": 1}, 10)
    assert not has_its_share("c", {"a": 9, "b": 1}, 10)
    assert has_its_share("c", {"a": 1, "b": 1}, 2)
