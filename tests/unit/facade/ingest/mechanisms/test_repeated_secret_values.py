"""Tests of facade.ingest.filters.repeated_secret_values: the limits of the search for a masked value."""

from facade.ingest.filters.decoding_escapes import MOST_LAYERS
from facade.ingest.filters.repeated_secret_values import FEW_VALUES, MOST_LENGTHS, Copies

MANY = [f"other-{number}" for number in range(FEW_VALUES)]


def covered(edits, text):
    return {text[edit.start : edit.end] for edit in edits}


def test_a_copy_is_masked_whole_among_very_many_values_with_its_start():
    values = ["abcdefgh" + "x" * length for length in range(MOST_LENGTHS + 1)]

    assert {values[5]} == covered(Copies([*values, *MANY]).edits(values[5]), values[5])


def test_the_search_for_copies_has_a_limit_on_layers_of_escapes():
    def edits(layers):
        return Copies(["ada@corp"]).edits("ada%" + "25" * (layers - 1) + "40corp")

    assert edits(MOST_LAYERS)
    assert not edits(MOST_LAYERS + 1)


def test_a_blank_value_is_not_searched_for():
    assert Copies(["", "  ", "Bearer "]).values <= {"Bearer "}


def test_the_longest_of_very_many_values_with_one_start_is_masked_whole_although_it_sorts_first():
    longest = "abcdefgh" + "a" * 2 * MOST_LENGTHS
    shorter = ["abcdefgh" + "x" * length for length in range(MOST_LENGTHS + 1)]

    assert {longest} == covered(Copies([longest, *shorter, *MANY]).edits(longest), longest)
