"""The caveats of several batches add up, and are put into words."""

from collections import Counter

import pytest

from common.query.conditions.condition_tree import Unreadable
from common.query.hints.result_warnings import EXAMPLE_CHARACTERS, Caveats, UnreadableValue
from common.query.pipelines.column_types import INTERNAL

FAST = UnreadableValue(Unreadable("took", "number"), "fast")
SLOW = UnreadableValue(Unreadable("took", "number"), "slow")


def test_later_caveats_add_to_the_counts_and_keep_the_first_examples():
    caveats = Caveats(Counter(a=1), {"a": "first"}, {"x"}, unmatched=2, unreadable=FAST, hint="first")

    caveats.add(Caveats(Counter(a=2, b=1), {"a": "later", "b": "new"}, {"y"}, 3, SLOW, "later"))

    assert caveats.skipped == {"a": 3, "b": 1}
    assert caveats.examples == {"a": "first", "b": "new"}
    assert caveats.approximate == {"x", "y"}
    assert caveats.unmatched == 5
    assert caveats.unreadable == FAST
    assert caveats.hint == "first"


@pytest.mark.parametrize(
    "kind", [{"skipped": Counter(a=1)}, {"approximate": {"a"}}, {"unmatched": 1}, {"unreadable": FAST}, {"hint": "h"}]
)
def test_each_kind_alone_is_a_caveat_and_is_taken_in(kind):
    caveats = Caveats()
    assert not caveats
    caveats.add(Caveats(**kind))
    assert caveats


def test_a_column_counts_all_skipped_values_and_keeps_the_start_of_the_first():
    caveats = Caveats()
    caveats.skip("a", 2, "x" * 500)
    caveats.skip("a", 3, "later")
    assert caveats.skipped == {"a": 5}
    assert caveats.examples == {"a": "x" * EXAMPLE_CHARACTERS}


def test_sentences_can_keep_the_values_of_messages_secret():
    caveats = Caveats(Counter(a=1), {"a": "secret"}, {"p99"}, unreadable=FAST, hint="A hint.")

    quoting = " ".join(caveats.sentences())
    discreet = " ".join(caveats.sentences(quotes_values=False))

    for value in ("secret", "fast"):
        assert value in quoting
        assert value not in discreet
    assert "Approximate: p99" in discreet
    assert "A hint." in discreet


@pytest.mark.parametrize(("value", "advice"), [("5", "no unit"), ("250ms", "seconds("), ("3KiB", "bytes(")])
def test_a_skipped_value_gets_the_advice_for_its_kind(value, advice):
    assert advice in Caveats(Counter(a=1), {"a": value}).about_skipped("a")


@pytest.mark.parametrize(("value", "advice"), [("5", "took>100"), ("250ms", "took>1s"), ("3KiB", "took>10MB")])
def test_an_unreadable_value_gets_a_comparison_that_would_read_it(value, advice):
    [sentence] = Caveats(unreadable=FAST._replace(example=value)).sentences()
    assert advice in sentence


def test_users_get_only_the_caveats_of_their_own_columns():
    caveats = Caveats(Counter({"a": 1, f"{INTERNAL}b": 1}), approximate={"c", f"{INTERNAL}d"}).without_internal()
    assert caveats.skipped == {"a": 1}
    assert caveats.approximate == {"c"}
