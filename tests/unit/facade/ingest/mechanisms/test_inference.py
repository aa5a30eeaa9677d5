"""Tests of facade.ingest.parsing.json_text_and_time_inference: the path for many objects, and the limit on a line."""

from copy import deepcopy

import pytest
from msgspec.structs import replace

from common.errors import TooLargeError
from common.formats.line_joiner import LogEntry
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import gathered

TIME, TIME_NS = "2026-11-24T08:00:00Z", 1_795_507_200 * 10**9


OBJECTS = {
    "plain": {"msg": "a\n", "n": 1},
    "shipped": {"message": "a", "@timestamp": TIME},
    "shipped with a level": {"message": "a", "@timestamp": TIME, "level": "info"},
    "undated with a level": {"message": "a", "level": "info"},
    "logged": {"msg": "a", "time": TIME, "job": "web"},
    "other time": {"msg": "a", "time": "24 Nov 2026 08:00:00 +0000", "job": "sent a mail"},
    "date and clock": {"msg": "a", "date": "2026-11-24", "time": "08:00:00"},
    "docker": {"log": "a", "time": TIME},
    "data": {"body": "a", "seen": TIME},
    "nested": {"fields": {"message": "a", "n": 1}},
    "nested fields": {"msg": "a", "fields": {"n": 1, "time": TIME}},
    "bytes": {"MESSAGE": [104, 105], "time": TIME},
    "no text": {"n": 1, "time": TIME},
    "blank": {"msg": " "},
    "envelope": {"logs": [{"msg": "a"}], "fields": {"msg": "b"}, "time": TIME},
    "named": {"note": "a", "msg": "b", "seen": "soon", "": "c"},
    "named and nested": {"r": {"note": "a", "seen": TIME}, "msg": "b"},
}


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"may_be_shipped": False},
        {"msg_field": "note"},
        {"time_field": "seen"},
        {"time_field": "@timestamp"},
        {"msg_field": "r.note"},
        {"time_field": "r.seen"},
        {"time_field": "msg"},
    ],
    ids=str,
)
def test_an_object_among_many_gives_the_same_record_as_alone(options):
    def described(items):
        records = (record for batch in gathered(filter(None, items)) for record in batch.records())
        return [
            replace(record, time=ns_of(record.time), time_field=record.time and record.time_field) for record in records
        ]

    inference, values = Inference(**options), [*OBJECTS.values()]

    alone = described(item for value in deepcopy(values) for item in inference.of_value(value))

    assert alone == described(inference.of_values(deepcopy(values)))


def test_a_job_that_no_label_could_hold_is_a_member_of_its_line():
    assert Inference().of_object({"msg": "a", "job": {"id": 7}}).has_job_of_line


def test_only_a_long_line_that_starts_like_json_is_refused(monkeypatch):
    monkeypatch.setattr("facade.ingest.parsing.json_text_and_time_inference.SAFE_BYTES", 6)

    fitting, error, text = Inference().of_entries(map(LogEntry, ['{"a":1', '{"a":12', "{main} started"]))

    assert '{"a":1' == fitting.text
    assert isinstance(error, TooLargeError)
    assert "{main} started" == text.text
