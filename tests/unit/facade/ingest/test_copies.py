"""Tests of facade.ingest.filters.copies: where a masked value is found without its name."""

import pytest

from facade.ingest.filters.copies import FEW_VALUES, MOST_LENGTHS, Copies
from facade.ingest.filters.escapes import MOST_LAYERS
from facade.ingest.filters.secrets import MASK, QUOTED_MASK

MANY = [f"other-{number}" for number in range(FEW_VALUES)]


def covered(edits, text):
    return {text[edit.start : edit.end] for edit in edits}


@pytest.mark.parametrize("others", [[], MANY], ids=["few", "many"])
@pytest.mark.parametrize(
    ("value", "text", "copies"),
    [
        ("12345678", "id x12345678y", {"12345678"}),
        ("1234567", "id x1234567", set()),
        ("1234567", "id 1234567y", set()),
        ("1234567", "id_1234567.", {"1234567"}),
        ("100", "from 10.0.0.100", set()),
        ("2026", "on 2026-11-24", set()),
        ("Bearer abcdefgh", "token abcdefgh", {"abcdefgh"}),
        ('say "hello"', 'a,"say ""hello"" now"', {'say ""hello""'}),
        ("x" * 300, "is " + "x" * 300, {"x" * 300}),
        ("42", "took 42 ms", set()),
        ("True", "is True", set()),
        ("x", "an x", set()),
    ],
    ids=lambda value: str(value)[:16],
)
def test_a_short_value_is_a_copy_only_as_a_word_and_a_common_one_never(others, value, text, copies):
    assert copies == covered(Copies([value, *others]).edits(text), text)


def test_the_longest_of_many_values_with_one_start_is_masked():
    text = "is abcdefgh-long"
    assert {"abcdefgh-long"} == covered(Copies(["abcdefgh", "abcdefgh-long", *MANY]).edits(text), text)


def test_each_copy_is_found():
    assert [0, 9] == sorted(edit.start for edit in Copies(["4711"]).edits("4711 and 4711"))


def test_a_common_value_is_masked_only_where_it_fills_a_cell_of_a_row():
    assert [4] == [edit.start for edit in Copies(["42"]).edits_of_cells("ada,42,took 42,420")]
    assert [] == Copies(["42"]).edits_of_cells("[1,42,3]")


def test_a_copy_is_masked_whole_among_very_many_values_with_its_start():
    values = ["abcdefgh" + "x" * length for length in range(MOST_LENGTHS + 1)]

    assert {values[5]} == covered(Copies([*values, *MANY]).edits(values[5]), values[5])


def test_a_copy_is_found_behind_escapes_and_a_blank_value_has_none():
    text = "to    ada%40corp"

    assert {"ada%40corp"} == covered(Copies(["ada@corp", "    "]).edits(text), text)


@pytest.mark.parametrize(
    ("text", "replacement"),
    [
        ('{"old":4711}', QUOTED_MASK),
        ('{"old": 4711,"n":1}', QUOTED_MASK),
        ('said "old": 4711 twice', MASK),
        ('{"n":1,"note":"was 4711, not 1"}', MASK),
    ],
)
def test_the_mask_has_quotes_only_in_place_of_a_whole_member_of_json(text, replacement):
    assert [replacement] == [edit.replacement for edit in Copies(["4711"]).edits(text)]


def test_the_search_for_copies_has_a_limit_on_layers_of_escapes():
    def edits(layers):
        return Copies(["ada@corp"]).edits("ada%" + "25" * (layers - 1) + "40corp")

    assert edits(MOST_LAYERS)
    assert not edits(MOST_LAYERS + 1)


def test_a_blank_value_is_not_searched_for():
    assert Copies(["", "  ", "Bearer "]).values <= {"Bearer "}
