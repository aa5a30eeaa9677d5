"""Tests of common.formats.lossless_values and colours: what a plain decoder would lose."""

import pytest

from common.formats.ansi_colours import locator, mentions_colours
from common.formats.lossless_values import merged, number, unique
from common.text.bytes_to_text import AS_WINDOWS_1252


@pytest.mark.parametrize("text", ["19.90", "1e3", "1E3", "-0", "0.00001", "0.12345678901234567891"])
def test_a_number_keeps_a_spelling_that_a_float_lacks(text):
    assert text == number(text).text


@pytest.mark.parametrize(
    ("pairs", "expected"),
    [
        ([("a", 1), ("a", 2), ("a", 3)], {"a": 1, "a_2": 2, "a_3": 3}),
        ([("a", 1), ("a", 2), ("a_2", 3)], {"a": 1, "a_3": 2, "a_2": 3}),
        ([("a", 7), ("a", "7"), ("a", None)], {"a": 7}),
        ([("a", 1), ("a", 1.0)], {"a": 1, "a_2": 1.0}),
        ([("a", None), ("a", ""), ("a", 1)], {"a": 1}),
        ([("a", ""), ("a", None)], {"a": ""}),
        ([("a", 0), ("a", 1)], {"a": 0, "a_2": 1}),
    ],
)
def test_a_repeated_name_loses_no_value(pairs, expected):
    assert expected == unique(pairs)


def test_only_the_invalid_bytes_of_a_text_are_read_as_windows_1252():
    assert "€ é\né\x81" == b"\x80 \xc3\xa9\n\xe9\x81".decode(errors=AS_WINDOWS_1252)


def test_a_place_in_a_text_without_colours_is_found_in_the_stored_text():
    text = "a\x1b[31mb\x1b[0m\x1b[Kc"
    assert ["a", "b", "c"] == [text[locator(text)(index)] for index in range(3)]


@pytest.mark.parametrize(
    ("wanted", "mentions"), [("[31m", True), (r"\x1b", True), (r"\033", True), ("rate[5m]", False)]
)
def test_a_search_may_ask_for_colour_codes(wanted, mentions):
    assert mentions == mentions_colours(wanted)


@pytest.mark.parametrize("values", [([1], "[1]"), ("{}", {}), ([1], [1]), (number("19.90"), 19.9)])
def test_values_of_one_name_are_the_same_only_if_they_are_scalars_of_one_spelling(values):
    assert ["a", "a_2"] == [*unique([("a", value) for value in values])]


def test_the_first_of_two_objects_keeps_a_name_that_both_have():
    assert {"a": 1, "a_2": 2, "b": 3} == merged({"a": 1}, {"a": 2, "b": 3})
