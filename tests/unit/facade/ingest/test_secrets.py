"""Tests of facade.ingest.filters.secrets and pairs: where a masked value begins and ends."""

import functools
import json

import pytest

from facade.ingest.filters.escapes import MOST_LAYERS
from facade.ingest.filters.secrets import MASK, Edit, Masks, edited, merged


@functools.cache
def masks():
    return Masks(("password", "api_key"), (r'"pin":"\d+"', r"code (?P<value>\d+)|otp\d+"))


def masked(text):
    return edited(text, merged(masks().edits(text, [])))


@pytest.mark.parametrize(
    ("name", "is_masked"),
    [
        *((name, True) for name in ("PASSWORD", "a.password", "password.old", "password_2", "password_extracted")),
        *((name, True) for name in ("apiKey", "api-key")),
        *((name, False) for name in ("passwords", "old_password", "password_hint")),
    ],
)
def test_a_name_covers_its_spellings_its_members_and_our_suffixes_but_no_longer_word(name, is_masked):
    assert is_masked == masks().names.has(name)


@pytest.mark.parametrize(("value", "is_covered"), [("1234", True), ("12ab", False)])
def test_a_pattern_for_a_member_of_json_covers_the_decoded_field(value, is_covered):
    assert is_covered == masks().match_member("card.pin", value)
    assert not masks().match_member("card.tip", value)


def test_a_pattern_masks_its_group_or_else_its_whole_match():
    assert f"code {MASK} and {MASK}" == masked("code 1234 and otp56")


def test_masked_json_stays_valid_and_keeps_null_and_the_later_members():
    text = '{"password":{"a":[1,true],"b":null},"n":1,"inner":"{\\"password\\":2}"}'
    expected = {"password": {"a": [MASK, MASK], "b": None}, "n": 1, "inner": f'{{"password":"{MASK}"}}'}
    assert expected == json.loads(masked(text))


def test_a_value_behind_many_layers_is_masked():
    assert "s3cr3t" not in masked("password%" + "25" * (MOST_LAYERS - 1) + "3Ds3cr3t")


def test_overlapping_edits_become_one_that_covers_all():
    assert [Edit(2, 9, 0), Edit(9, 10, 9)] == merged([Edit(9, 10, 9), Edit(3, 4, 0), Edit(2, 8, 2), Edit(7, 9, 7)])


def test_a_text_with_too_many_layers_is_masked_whole():
    assert [Edit(0, 4, 0)] == masks().edits("text", [], depth=MOST_LAYERS + 1)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('["password=s3cr3t', '["password=#'),
        ("password=)) n=1", "password=#) n=1"),
        ("('password', '')", "('password', '')"),
        ("%C3%A9%20password%3D%C3%A9%E2%82%AC&n=1", "%C3%A9%20password%3D#&n=1"),
    ],
)
def test_a_value_may_be_truncated_empty_or_of_unusual_characters(text, expected):
    assert expected.replace("#", MASK) == masked(text)


def test_a_value_may_go_beyond_a_string_of_what_only_resembles_json():
    assert "s3cr3t" not in masked("""{"note":"password='a","b" s3cr3t'}""")


def test_patterns_work_without_names_and_an_empty_match_masks_nothing():
    only_patterns = Masks((), (r"pin=(?P<value>\d*)",))

    assert [Edit(17, 18, 13)] == only_patterns.edits("a=1 pin= b=2 pin=7", [])
