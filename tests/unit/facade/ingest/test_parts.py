"""Tests of facade.ingest.parts: how a record that does not fit a message is divided."""

import json

import pytest

from common.config import Limits
from facade.ingest.fields import CUT, DROPPED, FieldEncoder
from facade.ingest.lines import LineReader
from facade.ingest.parts import PART, Divider, word_end
from facade.ingest.records import LogRecord, RecordRun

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

    assert [RecordRun.of([record])] == [*Divider(LIMITS, {}, {}).divided([RecordRun.of([record])])]


def test_the_rest_of_a_cut_line_gives_no_fields_and_no_time():
    rest = LogRecord("end user=eve", {}, nearby_time=TIME_NS)

    cut = Divider(LIMITS, {}, {}).cut_record(LogRecord("start", {}, "soon"), 1, is_in_line=True)
    cut.continue_with(rest)
    LineReader().read(rest)

    assert 0 == cut.time_ns
    assert {} == rest.fields
    assert rest.time is None
