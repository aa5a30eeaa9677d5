"""Tests of common.query.records.original_number_spellings: numbers are returned as they were sent."""

import pytest

from common.query.records.original_number_spellings import MARK, as_sent, stored


@pytest.mark.parametrize("marked", ['{"user":"ada","amount":|19.90|}', '{"a":|1e3|,"b":"x,\\"y","c":|-0|,"d":1}'])
def test_a_number_is_returned_as_it_was_sent(marked):
    assert marked.replace("|", "") == as_sent(stored(marked.replace("|", MARK)))


def test_a_number_that_is_too_large_for_a_float_becomes_a_text():
    assert '{"a":"1e999"}' == stored(f'{{"a":{MARK}1e999{MARK}}}')


def test_the_note_stays_if_a_float_would_lose_digits():
    digits = "0.12345678901234567891"
    assert f'{{"a":{digits},"threefold.numbers":"{digits}"}}' == as_sent(stored(f'{{"a":{MARK}{digits}{MARK}}}'))


@pytest.mark.parametrize("note", ["2.50", ",1.50", "x"])
def test_a_note_that_does_not_fit_changes_no_number(note):
    fields = f'{{"a":1.5,"threefold.numbers":"{note}"}}'
    assert fields == as_sent(fields)
