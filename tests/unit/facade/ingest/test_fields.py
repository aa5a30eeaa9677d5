"""Tests of facade.ingest.encoding.fields: what a record keeps."""

import json
import logging
import random

import pytest

from common.config import Limits
from common.formats.values import number
from common.protocol.content import canonical, check_fields
from common.protocol.search import NAME_CHARACTERS
from common.query.text import SPELLINGS
from facade.ingest.encoding.fields import (
    COLUMNS,
    CUT,
    DROPPED,
    FEWEST_ROWS,
    GAP,
    LONG_CHARACTERS,
    NAMES,
    REST,
    SHORTEST_BYTES,
    FieldEncoder,
    by_column,
    json_of,
)
from scripts.client.records import line_of

IMPORTANT = {"level": "error", "service.name": "shop", "trace_id": "a" * 32, "spanId": "b" * 16}
LABELS = {f"label-{number}": "x" * 60 for number in range(300)}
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


def stored(fields, shared=None, limits=None):
    """The fields that a record gets."""
    return json.loads(FieldEncoder(limits or Limits(), shared).encode_one("a", fields)[1])


def test_fields_are_written_as_the_standard_library_writes_them():
    """Earlier releases did so, and idempotency keys compare the bytes."""
    draw = random.Random(1)
    values = VALUES + [draw.uniform(-1, 1) * 10 ** draw.randint(-6, 18) for _ in range(500)]
    records = [{"z": value, "k": {"b": value, "a": {"c": 1}, "none": None}, "a": "x"} for value in values]
    flats = [{"z": value, "k.b": value, "k.a.c": 1, "a": "x"} for value in values]
    expected = [json.dumps(flat, ensure_ascii=False, separators=(",", ":")) for flat in flats]

    assert expected == FieldEncoder(Limits()).encode(["a"] * len(records), records)[1]
    assert expected == list(map(canonical, flats))


def test_many_labels_and_a_long_trace_are_kept_whole():
    """Up to 128 fields and 64 kB."""
    fields = {f"label-{number}": "x" for number in range(123)} | {"trace": "frame\n" * 8_000} | IMPORTANT

    assert fields == stored(fields)


@pytest.mark.sampled
@pytest.mark.parametrize("limits", [Limits(), Limits(fields=8), Limits(fields_bytes=600)])
@pytest.mark.parametrize(
    ("own", "shared"), [(LABELS | IMPORTANT, {}), (LABELS, IMPORTANT), (IMPORTANT, LABELS), ({}, LABELS | IMPORTANT)]
)
def test_level_service_and_trace_are_dropped_last(own, shared, limits):
    """Wherever they stand; the dropped fields are counted."""
    fields = stored(own, shared, limits)

    assert IMPORTANT.items() <= fields.items()
    assert len(fields) <= limits.fields
    assert len(LABELS) == len(fields.keys() & LABELS) + fields[DROPPED]


def test_a_long_value_loses_its_middle():
    """Java names the cause of an exception first, and Python last."""
    trace = "first\n" + "é frame\n" * 20_000 + "last"
    text, encoded = FieldEncoder(Limits()).encode_one(trace, {"trace": trace})

    assert "msg,trace" == json.loads(encoded)[CUT]
    assert all(65_000 < len(part.encode()) <= 65_536 for part in (text, encoded))
    for kept in (text, json.loads(encoded)["trace"]):
        assert "first" == kept[:5]
        assert "last" == kept[-4:]
        assert 1 == kept.count(GAP)


def test_a_field_of_the_record_keeps_its_name_beside_a_shared_one():
    """Also if it is nested."""
    assert {"a.b": 1, "a.b_2": 2, "c": 3} == stored({"a": {"b": 1}}, {"a.b": 2, "c": 3})


def test_the_logging_handler_keeps_both_ends_too(http):
    """It truncates a huge text before the facade does."""
    line = line_of(logging.makeLogRecord({}), "first" + "x" * 500_000 + "last", {})
    http.simulate_post("/v1/messages?msg_field=_msg&time_field=_time", body=line, content_type="application/json")
    (text,) = http.simulate_get("/facade").json["logs"]

    assert "first" == text[:5]
    assert "last" == text[-4:]
    assert 1 == text.count(GAP)


@pytest.mark.slow
def test_a_record_has_the_same_bytes_by_column_alone_and_repaired(monkeypatch):
    """A retry may be part of another batch, and idempotency keys compare the bytes."""
    draw, flattened = random.Random(2), 0
    monkeypatch.setattr("facade.ingest.encoding.fields.FEWEST_ROWS", 2)
    for _ in range(1_500):
        records, texts = similar_records(draw, 6), draw.choices(["a", "é", "\ud800", "x" * 99], [50, 9, 1, 1], k=6)
        limits = draw.choice([Limits(), Limits(fields=5, fields_bytes=400, message_bytes=60)])
        encoder = FieldEncoder(limits, draw.choice([None, {"host": "h"}, {"a": {"b": 1}}]))
        flattened += by_column(records) is not None
        together = list(zip(*encoder.encode(texts, records), strict=True))

        assert together == list(map(encoder.encode_one, texts, records))
        with monkeypatch.context() as patch:
            patch.setattr("facade.ingest.encoding.fields.by_record", refuse)
            assert together == list(map(encoder.encode_one, texts, records))
    assert 400 < flattened < 1_400


def test_a_name_that_is_too_long_gets_no_column():
    """The names of columns are cached, outside of any request's memory limit."""
    assert by_column([{"n" * 1_000: 1}] * FEWEST_ROWS) is None


def fields_of(members, text="a", shared=None, defaults=None, **limits):
    return json.loads(FieldEncoder(Limits(**limits), shared, defaults).encode_one(text, members)[1])


def test_a_default_yields_to_a_shared_field_and_to_that_of_the_record():
    defaults = {"env": "default", "app": "default", "team": "default"}
    fields = fields_of({"env": "own"}, shared={"app": "shared"}, defaults=defaults)
    assert {"env": "own", "app": "shared", "team": "default"} == fields


def test_a_shared_field_stays_beside_that_of_the_record_although_it_has_a_default():
    fields = fields_of({"app": "own"}, shared={"app": "shared"}, defaults={"app": "default"})
    assert {"app": "own", "app_2": "shared"} == fields


def test_a_record_at_the_limit_of_fields_is_whole_and_one_beyond_it_counts_what_it_lost():
    members = {f"f{number}": number for number in range(8)}
    assert members == fields_of(members, fields=8)
    fields = fields_of(members | {"last": 8}, fields=8)
    rest = json.loads(fields.pop(REST))
    assert len(rest) == fields.pop(DROPPED)
    assert members | {"last": 8} == fields | rest


def test_the_notes_of_an_earlier_truncation_are_carried_over():
    fields = fields_of({"user": "ada", CUT: "sql", DROPPED: 2}, "a" * 2_000, message_bytes=1_024)
    assert {"user": "ada", CUT: "msg,sql", DROPPED: 2} == fields


def test_only_the_longest_values_are_truncated_and_named():
    fields = fields_of({"short": "a" * 100, "long": "b" * 900, "longer": "c" * 2_000}, fields_bytes=1_024)
    assert "a" * 100 == fields["short"]
    assert {"long", "longer"} == set(fields[CUT].split(","))


def test_fields_are_dropped_before_an_id_is_truncated():
    one_id = "x" * (SHORTEST_BYTES - 2)
    fields = fields_of({f"f{number}": one_id for number in range(30)} | {"level": "info"}, fields_bytes=1_024)
    assert {one_id} == {value for name, value in fields.items() if name.startswith("f")}
    assert "f0" in fields
    assert "info" == fields["level"]


def test_shared_fields_that_fill_the_limit_leave_room_for_those_of_a_record():
    assert "ada" == fields_of({"user": "ada"}, shared={f"f{number}": 1 for number in range(40)}, fields=32)["user"]


def test_a_nested_member_and_a_dotted_name_keep_both_values():
    assert {"a.b": 1, "a.b_2": 2, "unnamed": 3} == fields_of({"a.b": 1, "a": {"b": 2, "c": None}, "": 3})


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


def test_a_name_at_the_limit_is_whole():
    assert {LONGEST_NAME: 1} == fields_of({LONGEST_NAME: 1})


@pytest.mark.parametrize("text", ["a" * 20, "é" * 10])
def test_texts_and_fields_at_their_limits_are_whole(text):
    encoded = canonical({"a": text})
    encoder = FieldEncoder(Limits(message_bytes=20, fields_bytes=len(encoded.encode())))

    assert [encoded] * 2 == encoder.encode_ordinary([text] * 2, [{"a": text}] * 2)
    assert [] == encoder.encode_ordinary([text, f"{text}a"], [{}, {}])
    assert [] == encoder.encode_ordinary([text, text], [{}, {"ab": text}])


def test_a_repaired_record_at_the_limit_of_bytes_is_whole():
    assert {"unnamed": 1} == fields_of({"": 1}, fields_bytes=len('{"unnamed":1}'))


def test_notes_that_do_not_fit_are_left_out():
    assert "" == FieldEncoder(Limits(fields_bytes=10)).encode_one("a", {"user": "ada lovelace"})[1]


def test_a_second_truncation_keeps_the_rest_of_the_first():
    fields = fields_of({REST: "earlier"} | {f"f{number}": number for number in range(9)}, fields=8)

    assert "earlier" in fields[REST]
    assert "f8" in fields[REST]


@pytest.mark.slow
def test_a_list_that_is_nested_very_deeply_keeps_its_json():
    nested = []
    for _ in range(2_000):
        nested = [nested]

    assert "[" * 2_001 + "]" * 2_001 == json_of(nested)


@pytest.mark.parametrize(
    ("odd", "encoded"),
    [
        ({"n": 1.5, "m": 1e-7}, '{"n":1.5,"m":1e-07}'),
        ({"n": [1, None]}, '{"n":"[1,null]"}'),
        ({"n": None, "m": False}, '{"m":false}'),
        ({"n": {"a": 1, "b": {}}}, '{"n.a":1}'),
        ({"m": 2, "n": 1}, '{"m":2,"n":1}'),
        ({"n": 1e16}, '{"n":1e+16}'),
        ({"n": 1.5, "m": 2, "k": {"a": 3}}, '{"n":1.5,"m":2,"k.a":3}'),
        ({}, ""),
    ],
)
def test_one_odd_record_keeps_its_own_fields_and_changes_no_other(odd, encoded):
    encoder, records = FieldEncoder(Limits()), [{"n": 1.5, "m": 2}] * FEWEST_ROWS + [odd]

    _, together = encoder.encode(["a"] * len(records), records)

    assert ['{"n":1.5,"m":2}'] * FEWEST_ROWS + [encoded] == together
    assert encoded == encoder.encode_one("a", odd)[1]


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


def test_shared_numbers_are_written_as_nodes_expect_them():
    encoder = FieldEncoder(Limits(), {"a": 1.5, "b": 1e-7})

    assert '{"n":1,"a":1.5,"b":1e-07}' == encoder.encode_one("a", {"n": 1})[1]


@pytest.mark.parametrize("written", ["[1e-05]", "[1e-07]", "[1e+16]", "[NaN]", '{"a":[1.5,null]}'])
def test_a_list_or_an_object_is_written_as_the_standard_library_writes_it(written):
    assert written == json_of(json.loads(written))


def test_a_repair_keeps_numbers_unless_they_are_very_long():
    long = "0." + "1" * LONG_CHARACTERS

    fields = fields_of({"": True, "float": 0.5, "spelled": number("1.50"), "long": number(long)})

    assert fields["unnamed"] is True
    assert 0.5 == fields["float"]
    assert 1.5 == fields["spelled"]
    assert long == fields["long"]


def test_a_repair_notes_only_the_names_that_it_has_truncated():
    fields = fields_of({LONGEST_NAME: 1, f"{LONGEST_NAME}n": 2})

    ((short, whole),) = json.loads(fields[NAMES]).items()
    assert f"{LONGEST_NAME}n" == whole
    assert 1 == fields[LONGEST_NAME]
    assert 2 == fields[short]


def test_an_earlier_count_of_dropped_fields_that_is_no_number_is_ignored():
    assert {CUT: "msg"} == fields_of({DROPPED: "many"}, "a" * 30, message_bytes=20)


def test_large_shared_values_leave_room_for_the_fields_of_a_record():
    assert "u" * 300 == fields_of({"user": "u" * 300}, shared={"dump": "x" * 4_000}, fields_bytes=2_048)["user"]


def test_a_shared_value_is_whole_while_it_fits():
    assert {"dump": "x" * 1_900} == fields_of({}, shared={"dump": "x" * 1_900}, fields_bytes=2_048)


def test_important_fields_leave_no_room_for_the_rest():
    fields = fields_of({"level": "info", "service": "web", "a": 1, "b": 2, "c": 3}, fields=4)

    assert {"level": "info", "service": "web", DROPPED: 3} == fields


def test_only_texts_are_truncated():
    assert 10**99 == fields_of({"n": 10**99, "dump": "x" * 900}, fields_bytes=350)["n"]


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
