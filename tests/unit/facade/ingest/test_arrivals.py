"""Tests of encoding.arrivals: which old records of the collector keep their times, and which get today's."""

import pytest

from common.formats.traces import FLAT_LINES
from facade.ingest.encoding.arrivals import MARGIN_NS, ChunkDater
from facade.ingest.encoding.maker import DAY_MS, StorableTimes
from facade.ingest.records import Dated, DecodedBatch, LogRecord

NOW_MS = 1_795_507_200_000  # 2026-11-24T08:00:00Z


def ago(days):
    return (NOW_MS - days * DAY_MS) * 10**6


def line(text, days):
    return LogRecord(text, {}, ago(days))


def undated(text, days):
    """A line that has only the time of a neighbour."""
    return LogRecord(text, {}, ago(days), dated=Dated.GUESSED)


def dater(backlog, *, retention_days=90, in_force=None, is_history=True, since_ns=0):
    return ChunkDater(
        StorableTimes(NOW_MS, retention_days, in_force), backlog, is_history=is_history, since_ns=since_ns
    )


def dated(chunk, *records):
    return [record for batch in chunk.dated([DecodedBatch.of([*records])]) for record in batch.records()]


def times(chunk, *records):
    """The time of each record by its text; None stands for the time of arrival."""
    return {record.text: record.time for record in dated(chunk, *records)}


@pytest.mark.parametrize("retention_days", [0, 90])
def test_an_arriving_line_keeps_its_time_for_thirty_days(retention_days):
    chunk = dater(0, retention_days=retention_days)
    assert {"late": ago(29), "old": None} == times(chunk, line("late", 29), line("old", 31))


def test_a_replaced_time_becomes_a_field_unless_it_was_a_neighbours():
    own, guessed = dated(dater(0), LogRecord("a", {}, ago(31) + 250_000_000, "ts"), undated("b", 31))
    assert {"ts": "2026-10-24T08:00:00.25Z"} == own.fields
    assert {} == guessed.fields


def test_only_the_backlog_keeps_an_old_time_that_can_be_stored():
    assert {"backlog": ago(60), "arrived": None} == times(dater(1), line("backlog", 60), line("arrived", 60))


def test_recent_lines_count_as_backlog_too():
    batches = [DecodedBatch.of([line("backlog", 1)]), DecodedBatch.of([line("arrived", 60)])]
    *_, last = dater(1, is_history=False).dated(batches)
    assert [None] == last.times


def test_expired_lines_are_left_to_be_rejected_until_the_first_recent_one():
    chunk = dater(3)
    result = times(chunk, line("history", 100), line("recent", 1), line("stray", 100))
    assert {"history": ago(100), "recent": ago(1), "stray": None} == result
    assert not chunk.is_history


@pytest.mark.parametrize(
    "record",
    [
        line("storable but old", 60),
        line("future", -1),
        undated("no time", 1),
        line("Nov 23 08:00:00 web cron: no year", 1),
    ],
)
def test_a_line_that_is_not_certainly_recent_does_not_end_the_history(record):
    chunk = dater(1)
    dated(chunk, record)
    assert chunk.is_history


def test_an_undated_line_is_history_only_if_an_expired_one_follows():
    assert ago(100) == times(dater(2), undated("banner", 100), line("old", 100))["banner"]
    assert {"banner": None, "new": ago(1)} == times(dater(2), undated("banner", 100), line("new", 1))
    assert {"banner": None} == times(dater(1), undated("banner", 100))


def test_the_longer_retention_of_the_cluster_decides_what_has_expired():
    chunk = dater(1, in_force=lambda: 365, is_history=False)
    assert {"old": ago(100)} == times(chunk, line("old", 100))


def test_since_leaves_out_the_earlier_backlog_and_nothing_that_has_arrived():
    records = line("before", 6), line("at", 5), line("arrived", 6)
    assert ["at", "arrived"] == [*times(dater(2, since_ns=ago(5)), *records)]


def test_since_leaves_out_an_undated_line_only_if_an_earlier_record_follows():
    records = undated("a", 6), line("before", 6), undated("b", 6), line("after", 1), undated("c", 6)
    assert ["b", "after", "c"] == [*times(dater(5, since_ns=ago(5)), *records)]


def test_the_lines_that_since_leaves_out_count_as_backlog():
    records = undated("banner", 80), line("before", 80), line("arrived", 60)
    assert {"arrived": None} == times(dater(2, since_ns=ago(70)), *records)


def test_a_time_that_expires_within_a_minute_is_replaced_before_it_can_be_rejected():
    safe_ns = StorableTimes(NOW_MS, 7, None).start + MARGIN_NS

    assert {"a": None} == times(dater(0, retention_days=7), LogRecord("a", {}, safe_ns - 1))
    assert {"a": safe_ns} == times(dater(0, retention_days=7), LogRecord("a", {}, safe_ns))


def test_only_backlog_can_be_history():
    assert not dater(0).is_history
    assert {"history": ago(100), "arrived": None} == times(dater(1), line("history", 100), line("arrived", 100))


def test_a_time_at_the_start_of_a_line_is_its_own():
    text = "2026-08-16T08:00:00Z old"

    assert {text: ago(100)} == times(dater(1), undated(text, 100))


def test_many_undated_lines_are_a_log_of_their_own_and_no_history():
    banners = [undated(f"banner {number}", 100) for number in range(FLAT_LINES + 1)]

    assert [None] * len(banners) + [ago(100)] == [*times(dater(1_000), *banners, line("old", 100)).values()]


def test_since_trusts_neither_the_time_of_a_neighbour_nor_an_unreadable_one():
    records = undated("banner", 1), line("before", 6), LogRecord("unreadable", {}, "soon"), LogRecord("none", {})

    assert ["unreadable", "none"] == [*times(dater(4, since_ns=ago(5)), *records)]


def test_the_history_does_not_begin_again_in_a_later_chunk():
    chunk = dater(2, is_history=False)

    assert {"stray": None, "undated": None} == times(chunk, line("stray", 100), undated("undated", 100))
    assert not chunk.is_history


def test_an_undated_line_does_not_bring_the_history_back():
    chunk = dater(2)

    dated(chunk, line("recent", 1), undated("trace", 1))

    assert not chunk.is_history


def test_a_chunk_of_only_recent_lines_ends_the_history():
    chunk = dater(1)

    assert {"recent": ago(1)} == times(chunk, line("recent", 1))
    assert not chunk.is_history


def test_a_line_of_this_month_does_not_end_the_history_if_it_has_expired():
    chunk = dater(1, retention_days=7)

    dated(chunk, line("history", 20), line("arrived", 10))

    assert chunk.is_history


def test_the_cluster_is_not_asked_about_lines_that_are_within_retention_or_have_no_time():
    asked = []

    dated(dater(2, in_force=lambda: asked.append(True) or 365), line("old", 60), LogRecord("none", {}))

    assert [] == asked


@pytest.mark.parametrize(
    ("written", "kept"), [(ago(40), "2026-10-15T08:00:00Z"), ("2026-10-15 08:00:00", "2026-10-15 08:00:00")]
)
def test_a_replaced_time_without_a_name_is_the_field_time(written, kept):
    (record,) = dated(dater(0), LogRecord("a", {"n": 1}, written, ""))

    assert {"time": kept, "n": 1} == record.fields
