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


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("password:a b", "password:# b"),
        ("password=a b, n=1", "password=# b, n=1"),
        ("User(password=a b, n=1)", "User(password=#, n=1)"),
        ("id=1, password=a b)", "id=1, password=#)"),
        ("password: a n=1", "password: # n=1"),
        ("password: a password=b", "password: # password=#"),
        ("'password'= n=1", "'password'= #"),
        ('password=" n=1', 'password="#'),
        ("a 'password': 1, 'api_key': 2", "a 'password': #, 'api_key': #"),
        (r"\u0070assword=\x61b", r"\u0070assword=#"),
        ("pass\x1b[1mword=a\x1b[0m b", "pass\x1b[1mword=#\x1b[0m b"),
        ('{"n":1,"pin":"12"}', '{"n":1,#}'),
        ('{"password":"12","a":"true"}', '{"password":"#","a":"true"}'),
        ('{"password":abc,"n":1}', '{"password":#,"n":1}'),
        ('{"password":"","n":"code 12"}', '{"password":"","n":"code #"}'),
        (r'{"a":"\n\t\u00e9 code 12\n"}', r'{"a":"\n\t\u00e9 code #\n"}'),
        (r'{"pass\u0077ord":1}', r'{"pass\u0077ord":"#"}'),
        ('password={"a":"b"} other={"a":"c"}', 'password=# other={"a":"c"}'),
        ('{"a":"b"} otp12 {"password":1}', '{"a":"b"} # {"password":"#"}'),
    ],
)
def test_the_syntax_around_a_name_tells_where_its_value_ends(text, expected):
    assert expected.replace("#", MASK) == masked(text)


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


def test_a_dotted_name_covers_the_json_after_its_first_part_or_in_a_field_of_that_name():
    nested, found = Masks(("user.email",), ()), []

    nested.edits('user={"email":"a\\u0040b"} shop={"email":"cd"}', found)

    assert "a@b" in found
    assert "cd" not in found
    assert nested.edits('{"email":"ab"}', [], "user")
    assert not nested.edits('{"email":"ab"}', [], "shop")


def test_a_number_of_json_becomes_a_string_only_if_a_part_of_it_is_masked():
    numbers, text = Masks((), (r"^47\d",)), '{"a":4711,"b":14711}'

    assert {"a": f"{MASK}1", "b": 14711} == json.loads(edited(text, merged(numbers.edits(text, []))))


@pytest.mark.parametrize(("pattern", "is_covered"), [(r'"pin": "\d+"', True), ('"pin":', False), (r':"\d+"', False)])
def test_a_pattern_covers_a_field_only_from_its_name_into_its_value(pattern, is_covered):
    assert is_covered == Masks((), (pattern,)).match_member("pin", "12")


def test_a_pattern_with_blanks_may_match_fields_that_are_encoded_without_them():
    assert Masks((), (r'"pin": "\d+"',)).may_match('{"pin":"12"}')
    assert not Masks((), (r"pin: \d+",)).may_match('{"pin":"12"}')


@pytest.mark.parametrize("text", ["\x1b[1mwrong password", '["wrong password"]', "wrong%20password"])
def test_colours_json_and_escapes_each_count_as_a_layer(text):
    assert [] == masks().edits(text, [], depth=MOST_LAYERS - 1)
    assert masks().edits(text, [], depth=MOST_LAYERS)


def test_a_pattern_may_begin_in_the_name_of_a_member():
    text = '{"n":1,"pin":"12"}'

    assert f'{{"n":1,"pin":"{MASK}"}}' == edited(text, merged(Masks((), (r'pin":"(?P<value>\d+)',)).edits(text, [])))


def test_colours_may_stand_inside_the_syntax_of_json():
    text = '{\x1b[1m"password"\x1b[0m:\x1b[1m12\x1b[0m}'

    assert text.replace("12", f'"{MASK}"') == masked(text)


def test_a_name_is_found_before_json_that_is_far_into_a_line():
    start = "word " * 20

    assert Masks(("user.email",), ()).edits(f'{start}user={{"\\u0065mail":1}}', [])
