"""Tests of common.query.arrow: columns give the same results in any encoding, also if they are empty or slices."""

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from common.query.arrow import columns, number_and_unit_parsing, strings
from common.query.pipelines.column_types import SortKey, as_shown


@pytest.mark.parametrize(
    ("read", "texts", "numbers"),
    [
        (number_and_unit_parsing.numbers, ["1.2.3", "4", "", "."], [None, 4, None, None]),
        (number_and_unit_parsing.numbers, ["inf", "nan", "4"], [None, None, 4]),
        (number_and_unit_parsing.numbers, ["\x1b[31m4\x1b[0m", None], [4, None]),
        (number_and_unit_parsing.seconds, ["0", "-1m30s", "5", "1h2m3S"], [0, -90, None, 3_723]),
        (number_and_unit_parsing.sizes, ["1,024", "7"], [1_024, 7]),
        (number_and_unit_parsing.sizes, ["1.5 KiB", "2mb", "1,2"], [1_536, 2e6, None]),
        (number_and_unit_parsing.lengths, ["é", ""], [2, 0]),
        (number_and_unit_parsing.sizes, [None], [None]),
        (number_and_unit_parsing.numbers, [], []),
    ],
)
def test_quantities_are_read_from_any_encoding(read, texts, numbers):
    plain = pa.array(texts, pa.string())
    assert read(plain).to_pylist() == numbers
    assert read(plain.dictionary_encode()).to_pylist() == numbers
    assert read(plain.dictionary_encode()[1:]).to_pylist() == numbers[1:]


def test_a_mask_makes_cells_absent_in_any_encoding():
    plain = pa.array(["a", "b"])
    for cells in plain, plain.dictionary_encode():
        assert columns.only(cells, pa.array([False, True])).to_pylist() == [None, "b"]


def test_only_whole_numbers_that_floats_hold_exactly_are_shown_as_integers():
    numbers = [2.0, 0.5, None, 2.0**53 - 1, -(2.0**53)]
    spellings = ["2", "0.5", "None", "9007199254740991", "-9007199254740992.0"]
    assert list(map(repr, columns.python_numbers(pa.array(numbers)))) == spellings
    assert [repr(as_shown(number)) for number in numbers] == spellings


@pytest.mark.parametrize(
    ("texts", "descending"),
    [(["-1", "9", "9.0", "10", "B", "a", None], False), (["a", "10", "9.0", "9", None], True), ([], False)],
)
def test_texts_that_spell_numbers_sort_by_value_and_absent_cells_are_last(texts, descending):
    cells = pa.array(texts[::-1], pa.string())
    table, order = columns.sortable(pa.table({"other": cells, "a": cells}), [SortKey("a", descending)])
    assert cells.take(pc.sort_indices(table, order)).to_pylist() == texts


@pytest.mark.parametrize(("limit", "value"), [("SLICE_ROWS", 2), ("SLICE_BYTES", 16)])
def test_a_table_is_sliced_by_rows_and_by_bytes(limit, value, monkeypatch):
    monkeypatch.setattr(columns, limit, value)
    assert list(map(len, columns.slices(pa.table({"a": [1.0] * 5})))) == [2, 2, 1]


def test_a_slice_of_strings_has_as_many_as_fit_and_at_least_one():
    values = pa.array(["skipped", "ab", "cd", "e", "too long", "f"])[1:]
    assert [part.to_pylist() for part in strings.slices(values, 4)] == [["ab", "cd"], ["e"], ["too long"], ["f"]]


def test_a_slice_has_only_the_colours_of_its_own_values():
    values = pa.array(["\x1b[31mred", "plain"])
    assert strings.has_colours(values)
    assert not strings.has_colours(values[1:])
    assert not strings.has_colours(values[:0])


@pytest.mark.parametrize("values", [[True, False, True], [0.5, 1.5, 2.5], [True, None, False]])
@pytest.mark.parametrize("hidden_index", [0, 99, -1])
def test_a_look_up_equals_a_take_whatever_a_null_hides(values, hidden_index):
    values = pa.array(values)
    validity = pa.array([True, False, True, True] * 5).buffers()[1]
    content = pa.array([2, hidden_index, 0, 1] * 5, pa.int16()).buffers()[1]
    indices = pa.Array.from_buffers(pa.int16(), 20, [validity, content])
    for start in (0, 3, 9, 18, 20):
        assert values.take(indices[start:]) == columns.looked_up(values, indices[start:])


@pytest.mark.parametrize("length", [0, 5, 65_536, 65_537])
def test_the_true_rows_of_a_mask_are_found_at_any_length(length):
    mask = pa.array([None, True, False] * 22_000).slice(1, length)
    assert pc.indices_nonzero(mask) == columns.true_rows(mask)
