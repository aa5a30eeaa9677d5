"""Tests of common.query.loki.parsers: what is read of a line with a mistake, and which reason Loki gives."""

import pytest

from common.query.loki import parsers
from common.query.loki.parsers import JsonType


@pytest.mark.parametrize(
    ("line", "keys", "reason"),
    [
        (' \t{ "a" : 1 , "b":false} and more', ["a", "b"], ""),
        ('{"a":[[1],"]"],"b":null}', ["a", "b"], ""),
        ('["a":1}', [], "closing '}'"),
        ("", [], "closing '}'"),
        ("{ ", [], "Malformed"),
        ('{"a":1,"b"=2}', ["a"], "Malformed"),
        ('{"a":1,"b":', ["a"], "Malformed"),
        ('{"a":1,"b', ["a"], "Malformed"),
        ('{"a":1,b:2}', ["a"], "closing '}'"),
        ('{"a":1 "b":2}', ["a"], "closing '}'"),
        (r'{"a":1,"\q":2}', ["a"], "invalid escape"),
        ('{"a":1,"b":"open}', ["a"], "is string"),
        ('{"a":1,"b":[2}', ["a"], "is array"),
        ('{"a":1,"b":["open]}', ["a"], "is array"),
        ('{"a":1', ["a"], "is array"),
        ('{"a":1,"b":nil,"c":3}', ["a"], "Unknown value"),
        ('{"a":{"b":1,c}}', ["a.b"], "closing '}'"),
        ('{"a":{"b":1,"c":{"d":2}', [], "closing '}'"),
    ],
)
def test_json_keeps_the_members_before_a_mistake_and_names_it(line, keys, reason):
    members, error = parsers.parse_json(line)

    assert [".".join(member.path) for member in members] == keys
    assert reason in error
    assert bool(error) == bool(reason)


def test_a_path_reaches_into_an_object_without_an_end():
    assert parsers.members_by_path('{"a":{"b":1,"c":2')["a", "b"].source == "1"


@pytest.mark.parametrize(
    ("value", "kind"), [("null", JsonType.NULL), ('"open', JsonType.INVALID), ("[1", JsonType.INVALID)]
)
def test_a_path_tells_null_and_an_invalid_value_from_a_missing_one(value, kind):
    assert parsers.members_by_path(f'{{"a":{value}}}')["a",].kind is kind


def test_only_strings_and_scalars_with_a_name_become_labels():
    members, _ = parsers.parse_json('{"a":[1],"b":null,"c":{" d ":"x","":1}," ":2}')

    assert list(parsers.members_by_label(members)) == ["c_d", "c"]


def test_objects_are_read_to_a_limited_depth():
    def error(depth):
        return parsers.parse_json('{"a":' * (depth + 1) + "1" + "}" * (depth + 1)).error

    assert not error(parsers.DEEPEST)
    assert error(parsers.DEEPEST + 1) == parsers.NO_OBJECT


def test_logfmt_skips_words_that_are_no_pairs():
    assert list(parsers.logfmt_pairs('"quoted" =x a=b=c k.8=1 flag')) == [("k_8", "1"), ("flag", "")]
