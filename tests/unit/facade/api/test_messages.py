"""Tests of facade.api.messages."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common import ids
from common.config import Limits
from common.errors import RequestError, TooLargeError
from common.protocol.content import Message, check_fields
from facade.api.messages import CUT, DROPPED, MessageMaker

NOW_MS = 1_795_507_200_000
DAY_MS = 86_400_000
SMALL = Limits(message_bytes=20, fields=4, fields_bytes=300)


def maker(limits=None, **more):
    """A maker with a clock that stands still, whose ids are `new`."""
    return MessageMaker(limits, new_id=lambda: ids.first_id(NOW_MS), now_ms=lambda: NOW_MS, **more)


def posted(value, limits=None, **more):
    """Text, fields and key of the message of an object."""
    _, text, fields, key, _ = maker(limits).of_object(value, **more)
    return text, json.loads(fields or "{}"), key


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"msg": "a"}, ("a", {}, "")),
        ({"msg": "a", "fields": None}, ("a", {}, "")),
        ({"msg": "a", "fields": {"é": "x", "n": 5, "on": True}}, ("a", {"é": "x", "n": 5, "on": True}, "")),
        ({"msg": "a", "key": "order-7"}, ("a", {}, "order-7")),
        ({"msg": "a", "level": "info", "user": {"id": 7}, "none": None}, ("a", {"level": "info", "user.id": 7}, "")),
        ({"msg": "a", "level": "x", "fields": {"level": "y"}}, ("a", {"level": "y"}, "")),
    ],
)
def test_a_message_may_have_fields_and_a_key(value, expected):
    """Members that are not known become fields: nothing that a client sends is dropped in silence."""
    assert expected == posted(value)


def test_a_message_that_was_read_can_be_posted():
    """What a log returns as lines goes into another one."""
    read = {"id": ids.first_id(1), "time": "1970-01-01T00:00:00.001Z", "msg": "a", "fields": {"b": 1}, "node": "n:1"}

    assert "a" == posted(read)[0]


def test_for_the_first_interface_every_other_member_is_a_field():
    """Its first version ignored them, so none of them may be refused, or be a key."""
    value = {"msg": "a", "fields": 5, "key": "login", "x": None, "y" * 200: ["b"]}

    assert ("a", {"fields": 5, "key": "login", "y" * 128: '["b"]'}, "") == posted(value, is_legacy=True)


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        ({"fields": [1]}, "fields must be a JSON object, not an array"),
        ({"fields": {"a": None}}, "the field 'a' must be text, a number or a boolean, not null"),
        ({"fields": {"a": {"b": 1}}}, "the field 'a' must be text, a number or a boolean, not an object"),
        ({"fields": {"a": 1e999}}, "the field 'a' is not a finite number"),
        ({"fields": {"": 1}}, "the name of a field has 1 to 128 characters, not 0"),
        ({"fields": {"x" * 129: 1}}, "the name of a field has 1 to 128 characters, not 129"),
        ({"fields": {"a": "\ud800"}}, "not valid Unicode text"),
        ({"fields": {str(number): 1 for number in range(33)}}, "fields has 33 members, over the limit of 32"),
        ({"fields": {"a": "é" * 2_048}}, "fields has 4104 bytes of JSON, over the limit of 4096"),
        ({"key": 5}, "key must be a JSON string, not a number"),
        ({"key": ""}, "key must be 1 to 255 visible ASCII characters"),
        ({"key": "two words"}, "key must be 1 to 255 visible ASCII characters"),
        ({"msg": "x" * 65_537}, "msg has 65537 bytes of UTF-8, over the limit of 65536"),
    ],
)
def test_a_wrong_part_is_named(more, reason):
    """Its writer can mend it."""
    with pytest.raises(RequestError, match=reason) as caught:
        posted({"msg": "a", **more})
    assert isinstance(caught.value, TooLargeError) == ("over the limit" in reason)


@pytest.mark.parametrize(
    ("text", "fields", "expected"),
    [
        ("a", {"k": {"pod": "p", "n": {"x": 1}}, "tags": ["a", 1]}, {"k.pod": "p", "k.n.x": 1, "tags": '["a",1]'}),
        ("a", {"b.c": 1, "b": {"c": 2}}, {"b.c": 1, "b.c_2": 2}),
        (
            "a",
            {"": 1, "x": "\ud83d!", "y": float("inf"), "z": [float("nan")]},
            {"unnamed": 1, "x": "�!", "y": "Infinity", "z": "[NaN]"},
        ),
        ("é" * 11, {"a": 1}, {"a": 1, CUT: "msg"}),
        ("a", {str(number): number for number in range(9)}, {"0": 0, "1": 1, DROPPED: 7}),
        (
            "a",
            {"x" * 40_000: {str(number): 1 for number in range(20_000)}},
            {"x" * 128: 1, DROPPED: 19_999},
        ),
    ],
)
def test_a_record_is_made_to_fit(text, fields, expected):
    """Nobody can mend a record: what is too long is cut, what is too much is counted, and both are said in a field."""
    message = maker(SMALL).of_record(text, fields)

    assert text.encode()[:20].decode() == message.msg
    assert expected == json.loads(message.fields)


def test_the_longest_texts_are_cut():
    """Short ones, which people search for, stay whole."""
    message = maker(Limits(fields_bytes=1_000)).of_record("a", {"level": "error", "trace": "x\n" * 90_000, "host": "h"})
    fields = json.loads(message.fields)

    assert ("error", "h", "trace") == (fields["level"], fields["host"], fields[CUT])
    assert 500 < len(fields["trace"])
    assert 800 < len(message.fields) <= 1_000


json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters()),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(st.characters()), inner, max_size=6),
    max_leaves=20,
)


@given(st.text(st.characters(), min_size=1), st.dictionaries(st.text(st.characters()), json_values), st.booleans())
@pytest.mark.slow
def test_every_record_becomes_a_message_that_nodes_take(text, fields, is_small):
    """Whatever its values are."""
    limits = SMALL if is_small else Limits()
    message = maker(limits).of_record(text, fields)

    assert len(message.msg.encode()) <= limits.message_bytes
    assert len(message.fields.encode()) <= limits.fields_bytes
    if message.fields:
        check_fields(message.fields)
        assert len(json.loads(message.fields)) <= limits.fields


@pytest.mark.parametrize("made", [None, "", 0, "0", "0001-01-01T00:00:00Z", "1900-01-01T00:00:00Z"])
def test_a_record_without_a_time_has_that_of_its_arrival(made):
    """Zero and the year 1 mean that a program had none."""
    assert Message(ids.first_id(NOW_MS), "a") == maker().of_record("a", {}, made, "ts")


@pytest.mark.parametrize(
    "made", ["yesterday", True, -1, 46_374.33, "20261218", [], {"a": 1}, (NOW_MS + 60_001) / 1_000, 1e300]
)
def test_a_time_that_is_none_or_in_the_future_becomes_a_field(made):
    """Its text stays, and the record has the time of its arrival."""
    message = maker().of_record("a", {"b": 1}, made, "ts")

    assert NOW_MS == ids.time_ms(message.id)
    assert {"b", "ts" if not isinstance(made, dict) else "ts.a"} <= json.loads(message.fields).keys() | (
        {"ts"} if made == [] else set()
    )


def test_records_of_one_time_keep_their_order():
    """Over several requests, in batches of any size, and also when another facade takes the later ones."""
    now_ms = NOW_MS
    makers = [MessageMaker(now_ms=lambda: now_ms) for _ in range(2)]
    made = []
    for turn in range(40):
        made += [makers[turn % 2].of_record("a", {}, (NOW_MS - 1_000) / 1_000).id for _ in range(500)]
        now_ms += 250

    assert made == sorted(set(made))
    assert {NOW_MS - 1_000} == {ids.time_ms(message_id) for message_id in made}


def test_a_record_older_than_retention_is_an_error():
    """Nodes would drop it in silence."""
    with pytest.raises(RequestError, match="older than the 2 days of retention"):
        maker(retention_days=2.0).of_record("a", {}, NOW_MS - 2 * DAY_MS)


def test_keys_of_two_clients_are_different_keys():
    """With tokens. A key in the header may have quotes, and must be that in the message."""
    message = maker().of_text("a")

    assert message is maker().with_key(message, None, "alice")
    assert "k" == maker().with_key(message, '"k"', "").key
    assert maker().with_key(message, "k", "alice").key != maker().with_key(message, "k", "bob").key
    with pytest.raises(RequestError, match="Idempotency-Key and the key in the message differ"):
        maker().with_key(message._replace(key="k"), "other", "")


def test_a_record_of_any_age_keeps_its_key():
    """A key counts from its arrival."""
    maker = MessageMaker()

    assert "order-7" == maker.with_key(maker.of_record("paid", {}, "2020-01-01T00:00:00Z"), "order-7", "").key
