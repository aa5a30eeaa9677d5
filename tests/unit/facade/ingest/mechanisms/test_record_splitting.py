"""Tests of facade.ingest.encoding.record_splitting: where a text is cut, and what the next request learns of that."""

import pytest

from common.config import Limits
from facade.ingest.encoding.record_splitting import PART, CutRecord, Divider, word_end
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.record_types import Dated, LogRecord

pytestmark = pytest.mark.usefixtures("endless_turns")
LIMITS = Limits(message_bytes=1_024, fields=16, fields_bytes=4_096)
LONG = "ERROR " + "word " * 500
TIME_NS = 1_795_507_200 * 10**9


def parts(record, before=0, *, is_cut=False, drops=lambda _: False):
    return [*Divider(LIMITS, {}, {}, drops).parts(record, before, is_cut=is_cut)]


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
