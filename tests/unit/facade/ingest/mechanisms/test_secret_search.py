"""Tests of facade.ingest.filters.secret_search: its edits, its pre-filter, and its limit on layers."""

import functools

import pytest

from facade.ingest.filters.decoding_escapes import MOST_LAYERS
from facade.ingest.filters.secret_search import Edit, Masks, merged


@functools.cache
def masks():
    return Masks(("password", "api_key"), (r'"pin":"\d+"', r"code (?P<value>\d+)|otp\d+"))


def test_overlapping_edits_become_one_that_covers_all():
    assert [Edit(2, 9, 0), Edit(9, 10, 9)] == merged([Edit(9, 10, 9), Edit(3, 4, 0), Edit(2, 8, 2), Edit(7, 9, 7)])


def test_a_text_with_too_many_layers_is_masked_whole():
    assert [Edit(0, 4, 0)] == masks().edits("text", [], depth=MOST_LAYERS + 1)


@pytest.mark.parametrize(
    ("text", "start"),
    [
        ("see password=a", "password"),
        ("see 'password': 1", "'password'"),
        ("see <password>a", "<password>"),
        ("see ('password', 'a')", "('password'"),
        ("see code 12", "code"),
        ('see {"password":{"password":1}}', '"password":{'),
        ('see {"a":"b\\n code 12"}', "code"),
        ("see%20%20password%3Da", "password"),
    ],
)
def test_an_edit_knows_where_its_name_begins_so_that_no_cut_separates_them(text, start):
    (edit,) = merged(masks().edits(text, []))

    assert text.index(start) == edit.origin


def test_a_pattern_with_blanks_may_match_fields_that_are_encoded_without_them():
    assert Masks((), (r'"pin": "\d+"',)).may_match('{"pin":"12"}')
    assert not Masks((), (r"pin: \d+",)).may_match('{"pin":"12"}')


@pytest.mark.parametrize("text", ["\x1b[1mwrong password", '["wrong password"]', "wrong%20password"])
def test_colours_json_and_escapes_each_count_as_a_layer(text):
    assert [] == masks().edits(text, [], depth=MOST_LAYERS - 1)
    assert masks().edits(text, [], depth=MOST_LAYERS)
