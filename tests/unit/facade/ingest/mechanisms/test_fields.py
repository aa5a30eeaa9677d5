"""Tests of facade.ingest.encoding.fields: each of its paths writes the same bytes, and ordinary records stay fast."""

import json
import random

import pytest

from common.config import Limits
from common.formats.lossless_values import number
from common.protocol.log_message import NAME_CHARACTERS, canonical, check_fields
from common.query.values.text_normalisation import SPELLINGS
from facade.ingest.encoding.fields import COLUMNS, FEWEST_ROWS, FieldEncoder, by_column, json_of

VALUES = [0, -0.0, 1.0, 1e-4, 9e-5, 1e15, 1e16, 1.5e300, 2**64, -(10**30), True, "", '\0\b\x1f\x7f\n"\\/é\u2028😀']
USUAL_NAMES = ["a", "b", "c", "a.b", "b.c.a", "é", "field_0", "level"]
ODD_NAMES = ["", 'q"', "\\", "\n", "\ud800", "n" * 126, "n" * 128, "n" * 129]
ODD_VALUES = [float("nan"), float("inf"), "\udc00", "x" * 400, {}, {"a": {}}, [], [1e-7, {"a": None}], None, "{}"]


def similar_records(draw, count, depth=0):
    """Objects of one layout, in which some members are missing, in another order, or odd."""
    records = [{} for _ in range(count)]
    for name in draw.sample(USUAL_NAMES + ODD_NAMES * (draw.random() < 0.1), draw.randint(0, 5)):
        if depth < 2 and draw.random() < 0.3:
            column = similar_records(draw, count, depth + 1)
        else:
            column = draw.choices(draw.sample(VALUES + ODD_VALUES * (draw.random() < 0.3), 2), k=count)
        share = draw.choice([1, 1, 0.5])
        for record, value in zip(records, column, strict=True):
            if draw.random() < share:
                record[name] = value
    if draw.random() < 0.1:
        records[0] = dict(reversed(records[0].items()))
    if draw.random() < 0.1:
        records[-1][draw.choice(USUAL_NAMES)] = draw.choice(VALUES + ODD_VALUES)
    return records


def refuse(_records):
    """Stands for a way of flattening that takes no record."""
    raise ValueError


def test_fields_are_written_as_the_standard_library_writes_them():
    """Earlier releases did so, and idempotency keys compare the bytes."""
    draw = random.Random(1)
    values = VALUES + [draw.uniform(-1, 1) * 10 ** draw.randint(-6, 18) for _ in range(500)]
    records = [{"z": value, "k": {"b": value, "a": {"c": 1}, "none": None}, "a": "x"} for value in values]
    flats = [{"z": value, "k.b": value, "k.a.c": 1, "a": "x"} for value in values]
    expected = [json.dumps(flat, ensure_ascii=False, separators=(",", ":")) for flat in flats]

    assert expected == FieldEncoder(Limits()).encode(["a"] * len(records), records)[1]
    assert expected == list(map(canonical, flats))


@pytest.mark.slow
def test_a_record_has_the_same_bytes_by_column_alone_and_repaired(monkeypatch):
    """A retry may be part of another batch, and idempotency keys compare the bytes."""
    draw, flattened = random.Random(2), 0
    monkeypatch.setattr("facade.ingest.encoding.fields.FEWEST_ROWS", 2)
    for _ in range(750):
        records, texts = similar_records(draw, 6), draw.choices(["a", "é", "\ud800", "x" * 99], [50, 9, 1, 1], k=6)
        limits = draw.choice([Limits(), Limits(fields=5, fields_bytes=400, message_bytes=60)])
        encoder = FieldEncoder(limits, draw.choice([None, {"host": "h"}, {"a": {"b": 1}}]))
        flattened += by_column(records) is not None
        together = list(zip(*encoder.encode(texts, records), strict=True))

        assert together == list(map(encoder.encode_one, texts, records))
        with monkeypatch.context() as patch:
            patch.setattr("facade.ingest.encoding.fields.by_record", refuse)
            assert together == list(map(encoder.encode_one, texts, records))
    assert 200 < flattened < 700


def test_a_name_that_is_too_long_gets_no_column():
    """The names of columns are cached, outside of any request's memory limit."""
    assert by_column([{"n" * 1_000: 1}] * FEWEST_ROWS) is None


LONGEST_NAME = "n" * NAME_CHARACTERS


@pytest.mark.parametrize(
    ("members", "shared"),
    [
        ({LONGEST_NAME: 1}, None),
        ({LONGEST_NAME + "n": 1}, None),
        ({LONGEST_NAME: {"a": 1}}, None),
        ({LONGEST_NAME: 1}, {LONGEST_NAME: 2}),
        ({"": {"a": 1}}, None),
        ({"a.b": 1, "a": {"b": 2}}, None),
        ({"n": 1e-7}, None),
        ({"n": [1e-7, "\ud800"]}, None),
        ({"n": number("1.50"), SPELLINGS: "x"}, None),
        ({"n": 1}, {"price": number("1.50")}),
        ({"n": number("1.50")}, {SPELLINGS: "x"}),
    ],
    ids=range(11),
)
def test_odd_fields_are_valid_and_have_the_same_bytes_alone_and_among_many(members, shared):
    encoder = FieldEncoder(Limits(), shared)

    _, alone = encoder.encode_one("a", members)
    _, together = encoder.encode(["a"] * FEWEST_ROWS, [members] * FEWEST_ROWS)

    check_fields(alone)
    assert [alone] * FEWEST_ROWS == together
    assert max(map(len, json.loads(alone))) <= NAME_CHARACTERS


@pytest.mark.parametrize("text", ["a" * 20, "é" * 10])
def test_texts_and_fields_at_their_limits_are_whole(text):
    encoded = canonical({"a": text})
    encoder = FieldEncoder(Limits(message_bytes=20, fields_bytes=len(encoded.encode())))

    assert [encoded] * 2 == encoder.encode_ordinary([text] * 2, [{"a": text}] * 2)
    assert [] == encoder.encode_ordinary([text, f"{text}a"], [{}, {}])
    assert [] == encoder.encode_ordinary([text, text], [{}, {"ab": text}])


@pytest.mark.slow
def test_a_list_that_is_nested_very_deeply_keeps_its_json():
    nested = []
    for _ in range(2_000):
        nested = [nested]

    assert "[" * 2_001 + "]" * 2_001 == json_of(nested)


def test_nested_objects_lists_and_null_need_no_repair():
    members = {"a": {"b": 1, "c": {"d": True}}, "list": [1], "none": None, "x": 0.5}
    encoded = '{"a.b":1,"a.c.d":true,"list":"[1]","x":0.5}'

    assert [encoded] == FieldEncoder(Limits()).encode_ordinary(["a"], [members])
    assert ["a.b", "a.c.d", "list", "x"] == [*by_column([members] * FEWEST_ROWS).names]


@pytest.mark.parametrize("odd", [{"n" * (NAME_CHARACTERS + 1): 1, "a": 1}, dict.fromkeys("abcd", 1), {"": 1}])
def test_one_record_that_needs_repair_is_noticed_beside_an_ordinary_one(odd):
    assert [] == FieldEncoder(Limits(fields=4), {"app": "web"}).encode_ordinary(["a", "b"], [{"a": 1}, odd])


def test_the_limit_of_fields_applies_to_each_record_and_not_to_the_names_of_all():
    records = [{f"f{number}": 1} for number in range(FEWEST_ROWS)]

    assert [*map(canonical, records)] == FieldEncoder(Limits(fields=4)).encode_ordinary(["a"] * FEWEST_ROWS, records)


@pytest.mark.parametrize(
    "odd", [{"k": {"a": "1"}}, {"k": {"b": 1}}, {"k": {}}, {"k": None}, {"k": {"a": 1}, "n": None}]
)
def test_records_have_one_signature_only_if_their_names_and_types_agree_at_all_depths(odd):
    flat = by_column([{"k": {"a": number}} for number in range(FEWEST_ROWS)] + [odd])

    first, *_, last, of_odd = zip(*flat.signatures, strict=True)

    assert first == last
    assert first != of_odd


def test_records_with_too_many_different_members_get_no_columns():
    def records(width):
        return [{"k": {f"f{number}": 1 for number in range(width - 2)}, "z": {"a": 1}}] * FEWEST_ROWS

    assert by_column(records(COLUMNS - 1))
    assert by_column(records(COLUMNS)) is None


def test_added_pairs_stand_between_the_fields_of_their_record_and_the_shared_ones():
    encoder = FieldEncoder(Limits(), {"app": "web"})
    flat = encoder.flattened([{"a": 1}, {}, {"a": 3}])

    encoded = encoder.encode_flat([*"abc"], flat, {1: {"p": 2}, 0: {"p": 1.5}})

    assert ['{"a":1,"p":1.5,"app":"web"}', '{"p":2,"app":"web"}', '{"a":3,"app":"web"}'] == encoded
    with pytest.raises(ValueError, match="number"):
        encoder.encode_flat([*"abc"], flat, {0: {"p": 1.5, "q": 1e-7}})


@pytest.mark.parametrize("written", ["[1e-05]", "[1e-07]", "[1e+16]", "[NaN]", '{"a":[1.5,null]}'])
def test_a_list_or_an_object_is_written_as_the_standard_library_writes_it(written):
    assert written == json_of(json.loads(written))


def test_a_number_keeps_its_spelling_without_a_repair():
    (encoded,) = FieldEncoder(Limits()).encode_ordinary(["a"], [{"price": number("1.50")}])

    assert {"price": 1.5, SPELLINGS: "1.50"} == json.loads(encoded)


@pytest.mark.parametrize(
    "shared", [{"dump": "x" * 4_000}, {f"f{number}": 1 for number in range(40)}], ids=["large", "many"]
)
def test_shared_fields_over_a_limit_take_three_quarters_of_it(shared):
    encoded = FieldEncoder(Limits(fields=32, fields_bytes=2_048), shared).shared_json

    assert len(encoded) <= 1_536
    assert len(json.loads(encoded)) <= 24


def test_no_decimal_is_respelled():
    """Also at the limits of a float's precision."""
    source = random.Random(1)
    for _ in range(3_000):
        fraction = "".join(source.choices("000123456789", k=source.randint(1, 18)))
        text = f"{source.randrange(10 ** source.randrange(17))}.{fraction}"
        assert text == json_of(number(text))
