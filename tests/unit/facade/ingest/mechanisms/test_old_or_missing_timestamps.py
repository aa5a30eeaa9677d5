"""Tests of old_or_missing_timestamps: its margin before retention, and its requests to the cluster."""

from facade.ingest.encoding.message_maker import DAY_MS, StorableTimes
from facade.ingest.encoding.old_or_missing_timestamps import MARGIN_NS, ChunkDater
from facade.ingest.record_types import DecodedBatch, LogRecord

NOW_MS = 1_795_507_200_000  # 2026-11-24T08:00:00Z


def ago(days):
    return (NOW_MS - days * DAY_MS) * 10**6


def line(text, days):
    return LogRecord(text, {}, ago(days))


def dater(backlog, *, retention_days=90, in_force=None, is_history=True, since_ns=0):
    return ChunkDater(
        StorableTimes(NOW_MS, retention_days, in_force), backlog, is_history=is_history, since_ns=since_ns
    )


def dated(chunk, *records):
    return [record for batch in chunk.dated([DecodedBatch.of([*records])]) for record in batch.records()]


def times(chunk, *records):
    """The time of each record by its text; None stands for the time of arrival."""
    return {record.text: record.time for record in dated(chunk, *records)}


def test_a_time_that_expires_within_a_minute_is_replaced_before_it_can_be_rejected():
    safe_ns = StorableTimes(NOW_MS, 7, None).start + MARGIN_NS

    assert {"a": None} == times(dater(0, retention_days=7), LogRecord("a", {}, safe_ns - 1))
    assert {"a": safe_ns} == times(dater(0, retention_days=7), LogRecord("a", {}, safe_ns))


def test_the_cluster_is_not_asked_about_lines_that_are_within_retention_or_have_no_time():
    asked = []

    dated(dater(2, in_force=lambda: asked.append(True) or 365), line("old", 60), LogRecord("none", {}))

    assert [] == asked
