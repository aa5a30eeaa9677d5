"""Tests of facade.ingest.encoding.parts: how a record that does not fit a message is divided."""

import json

import pytest

from common.config import Limits
from facade.ingest.encoding.fields import CUT, DROPPED, LONG_CHARACTERS, FieldEncoder
from facade.ingest.encoding.parts import PART, CutRecord, Divider, word_end
from facade.ingest.parsing.lines import LineReader
from facade.ingest.records import Dated, LogRecord, ParsedBatch

pytestmark = pytest.mark.usefixtures("endless_turns")
LIMITS = Limits(message_bytes=1_024, fields=16, fields_bytes=4_096)
LONG = "ERROR " + "word " * 500
TIME_NS = 1_795_507_200 * 10**9


def parts(record, before=0, *, is_cut=False, drops=lambda _: False):
    return [*Divider(LIMITS, {}, {}, drops).parts(record, before, is_cut=is_cut)]


def test_a_record_that_just_fits_is_not_divided():
    assert [LogRecord("a" * 1_024, {})] == parts(LogRecord("a" * 1_024, {}))
    assert 2 == len(parts(LogRecord("a" * 1_025, {})))


def test_the_parts_have_the_whole_text_and_keys_of_their_own():
    divided = parts(LogRecord(LONG, {}, key="k"))
    assert LONG == "".join(part.text for part in divided)
    assert ["1/3", "2/3", "3/3"] == [part.fields[PART] for part in divided]
    assert ["k", "k.2", "k.3"] == [part.key for part in divided]


def test_later_parts_have_the_time_the_small_fields_and_the_level_of_the_text():
    first, *_, last = parts(LogRecord(LONG, {"service": "web", "sql": "x" * 500}, TIME_NS))
    assert "sql" in first.fields
    assert {"service": "web", "level": "error", PART: "3/3"} == last.fields
    assert TIME_NS == last.time


def test_parts_are_numbered_across_requests():
    assert ["1/?"] == [part.fields[PART] for part in parts(LogRecord("start", {}), is_cut=True)]
    assert ["3/3"] == [part.fields[PART] for part in parts(LogRecord("end", {}), 2)]


def test_a_field_that_is_too_large_follows_as_text_and_the_smaller_ones_stay():
    first, *rest = parts(LogRecord("failed", {"dump": "x" * 5_000, "sql": "y" * 2_000, "user": "ada"}))
    assert {"sql", "user", PART} == first.fields.keys()
    assert "dump: " + "x" * 5_000 == "".join(part.text for part in rest)


def test_only_the_start_of_a_record_decides_whether_it_is_dropped():
    assert [] == parts(LogRecord(LONG, {}), drops=lambda _: True)
    assert 3 == len(parts(LogRecord(LONG, {}), 2, drops=lambda _: True))
    assert Divider(LIMITS, {}, {}).cut_record(LogRecord(LONG, {}), 0, is_in_line=True).is_dropped


def test_the_rest_of_a_cut_record_gets_its_time_and_the_fields_that_it_lacks():
    start = LogRecord(LONG, {"service": "web", "stream": "stdout"}, TIME_NS)
    rest = LogRecord("end", {"stream": "stderr"}, TIME_NS + 5)
    Divider(LIMITS, {}, {}).cut_record(start, 3, is_in_line=False).continue_with(rest)
    assert {"service": "web", "stream": "stderr", "level": "error"} == rest.fields
    assert TIME_NS == rest.time


@pytest.mark.parametrize(
    ("kept", "moved"),
    [("aaaaaaaa\n", "b c"), ("aaaaaaaa\\n", "b c"), ("a\naaaaaa ", "bc"), ("aaaa aa,", "b"), ("a aaaaaa", "€")],
)
def test_a_text_is_cut_after_a_line_or_else_a_word_in_its_second_half_and_never_in_a_character(kept, moved):
    assert len(kept) == word_end((kept + moved).encode())


@pytest.mark.parametrize(
    "fields",
    [
        {f"f{number}": f"{number}-" * 100 for number in range(30)},
        {f"f{number}": number for number in range(30)} | {"dump": "x" * 5_000},
        {"n" * 3_000: 1, "dump": "x" * 100},
    ],
    ids=["large", "many", "long name"],
)
def test_each_part_fits_a_message_and_no_field_is_lost(fields):
    divided = parts(LogRecord("failed", fields | {"level": "error"}))

    for part in divided:
        stored = json.loads(FieldEncoder(LIMITS).encode_one(part.text, part.fields)[1])
        assert stored.keys().isdisjoint((CUT, DROPPED))
        assert "error" == stored["level"]
    text = "".join(part.text for part in divided)
    assert all(f"{name}: {fields[name]}" in text for name in fields.keys() - divided[0].fields.keys())


def test_a_large_field_that_the_text_has_is_not_repeated():
    line = json.dumps({"dump": "x" * 5_000})

    assert line == "".join(part.text for part in parts(LogRecord(line, json.loads(line))))


def test_the_shared_fields_count_towards_the_limit_of_each_part():
    shared = {"pod": "p" * 3_000}

    first, *rest = Divider(LIMITS, shared, {}).parts(LogRecord("failed", {"sql": "x" * 1_500}))

    assert "sql" not in first.fields
    assert rest


def test_a_record_that_only_looks_like_a_part_is_kept_unless_it_is_dropped():
    record = LogRecord("a", {PART: "1/2"})

    assert [ParsedBatch.of([record])] == [*Divider(LIMITS, {}, {}).divided([ParsedBatch.of([record])])]


def test_the_rest_of_a_cut_line_gives_no_fields_and_no_time():
    rest = LogRecord("end user=eve", {}, nearby_time=TIME_NS)

    cut = Divider(LIMITS, {}, {}).cut_record(LogRecord("start", {}, "soon"), 1, is_in_line=True)
    cut.continue_with(rest)
    LineReader().read(rest)

    assert 0 == cut.time_ns
    assert {} == rest.fields
    assert rest.time is None


def test_the_rest_of_a_cut_record_has_a_time_of_its_own_and_ignores_invalid_fields():
    rest = LogRecord("end", {"n": 1}, dated=Dated.GUESSED)

    CutRecord(1, TIME_NS, "no json", is_in_line=False).continue_with(rest)

    assert Dated.LOGGED is rest.dated
    assert {"n": 1} == rest.fields


def test_a_record_that_is_not_divided_is_left_to_the_later_filter_unless_it_looks_like_a_part():
    assert 1 == len(parts(LogRecord("a", {}), drops=lambda _: True))
    assert [] == parts(LogRecord("a", {PART: "1/2"}), drops=lambda _: True)
    assert 1 == len(parts(LogRecord("a", {PART: "1/2"}), 1, drops=lambda _: True))


def test_a_batch_is_divided_only_where_a_record_does_not_fit():
    batch = ParsedBatch.of([LogRecord("a", {}), LogRecord(LONG, {}), LogRecord("b", {})])

    fields = [fields for divided in Divider(LIMITS, {}, {}).divided([batch]) for fields in divided.fields]

    assert [None, "1/3", "2/3", "3/3", None] == [of_part.get(PART) for of_part in fields]


def test_a_batch_that_fits_is_encoded_with_the_shared_fields_and_the_defaults():
    divider = Divider(LIMITS, {"app": "shared"}, {"app": "default", "env": "prod"})

    (batch,) = divider.divided([ParsedBatch.of([LogRecord("a", {"n": 1})])])

    assert {"n": 1, "app": "shared", "env": "prod"} == json.loads(batch.encoded[0])


def test_a_field_that_is_too_large_is_left_out_of_a_record_whose_text_has_it():
    line = json.dumps({"dump": "x" * 900, "n": 1})
    divider = Divider(Limits(fields_bytes=600), {}, {})

    assert [LogRecord(line, {"n": 1})] == [*divider.parts(LogRecord(line, json.loads(line)))]


def test_a_record_with_too_many_small_fields_is_not_divided_if_the_rest_has_room_for_them():
    record = LogRecord("a", {f"f{number}": number for number in range(20)})

    assert [record] == parts(record)


@pytest.mark.parametrize("limits", [Limits(fields=3), Limits(fields_bytes=256)])
def test_limits_without_room_for_any_field_divide_no_short_line(limits):
    record = LogRecord("a", dict.fromkeys("abcd", "x" * 100))

    assert [record] == [*Divider(limits, {}, {}).parts(record)]


def test_later_parts_get_no_second_level():
    *_, last = parts(LogRecord(LONG, {"severity": "warn"}))

    assert {"severity": "warn", PART: "3/3"} == last.fields


def test_later_parts_repeat_the_important_fields_first_and_within_an_eighth_of_a_text():
    *_, last = parts(LogRecord("x" * 1_100, {"a": "x" * 60, "b": "y" * 60, "c": 1, "service": "web"}))

    assert ["a", "c", "service", PART] == [*last.fields]


def test_a_field_with_a_long_name_follows_as_text_if_the_record_is_divided_anyway():
    name = "n" * 200

    first, *rest = parts(LogRecord("failed", {name: 1, "dump": "x" * 5_000}))

    assert [PART] == [*first.fields]
    assert rest[0].text.startswith(f"{name}: 1")


def test_a_record_whose_text_fits_but_whose_long_name_would_be_truncated_is_divided():
    name = "n" * (LONG_CHARACTERS + 1)

    divided = [*Divider(Limits(), {}, {}).parts(LogRecord("failed", {name: 1}))]

    assert ["failed", f"{name}: 1"] == [part.text for part in divided]


def test_a_record_is_divided_if_it_would_lose_fields_without_a_rest():
    fields = {f"{prefix}{name}": 1 for prefix in ("", "@", "_", "dd.") for name in ("level", "lvl", "app", "service")}

    first, last = parts(LogRecord("failed", fields | {"user": "ada"}))

    assert "user" not in first.fields
    assert "user: ada" in last.text


def test_a_long_text_keeps_all_fields_in_its_first_part_while_they_fit():
    fields = {"k": {"dump": "x" * 2_500}}

    assert fields | {PART: "1/3"} == parts(LogRecord(LONG, fields))[0].fields
