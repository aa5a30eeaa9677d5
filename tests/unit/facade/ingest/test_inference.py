"""Tests of facade.ingest.protocols.inference and urlencoded: what is a batch, and what is the text of a record."""

import json
from copy import deepcopy

import pytest
from msgspec.structs import replace

from common.errors import RequestError, TooLargeError
from common.formats.traces import LogEntry
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.protocols import urlencoded
from facade.ingest.protocols.inference import Inference
from facade.ingest.records import SHORTEST_BATCH, Dated, gathered

TIME, TIME_NS = "2026-11-24T08:00:00Z", 1_795_507_200 * 10**9
RECORDS = [{"msg": "a"}]
FORM = {"levelname": "INFO", "created": "1795507200.5"}


@pytest.mark.parametrize(
    ("members", "path"),
    [
        ({"logs": ["a"]}, ("logs",)),
        ({"items": RECORDS}, ("items",)),
        ({"items": [{"id": 1}]}, ()),
        ({"errors": RECORDS}, ()),
        ({"msg": "a", "logs": RECORDS}, ()),
        ({"level": "info", "logs": RECORDS}, ("logs",)),
        ({"level": "info", "time": TIME, "items": RECORDS}, ()),
        ({"severity": "info", "items": RECORDS}, ()),
        ({"severity": "info", "time": TIME, "items": RECORDS}, ("items",)),
        ({"logs": []}, ("logs",)),
        ({"logs": [], "user": "ada"}, ()),
        ({"data": {"items": RECORDS}}, ("data", "items")),
        ({"data": {"items": RECORDS}, "user": "ada"}, ()),
        ({"data": {"logs": RECORDS}, "time": TIME}, ()),
        ({"other": {"logs": RECORDS}}, ()),
        ({"body": {"data": {"logs": RECORDS}}}, ("body", "data", "logs")),
        ({"result": {"body": {"data": {"logs": RECORDS}}}}, ()),
    ],
)
def test_an_array_needs_more_signs_of_a_batch_if_its_object_may_be_a_record(members, path):
    assert path == Inference().batch_path(members)


def test_the_time_of_a_record_precedes_that_of_its_text_and_that_of_its_envelope():
    batch = [{"msg": "2026-11-24T08:00:01Z a", "time": "2026-11-24T08:00:02Z"}, "2026-11-24T08:00:01Z b", "c"]
    records = Inference().of_value({"time": TIME, "logs": batch})
    assert [2, 1, 0] == [(ns_of(record.time) - TIME_NS) / 10**9 for record in records]


@pytest.mark.parametrize(
    ("request_body", "path"), [({"resourceLogs": []}, "/v1/logs"), ({"streams": [{"values": []}]}, "/loki/api/v1/push")]
)
def test_a_request_of_another_protocol_is_told_its_path_unless_it_has_other_members(request_body, path):
    (error,) = Inference().of_value(request_body)
    (record,) = Inference().of_value(request_body | {"user": "ada"})
    assert path in str(error)
    assert not isinstance(record, RequestError)


def test_the_lines_in_an_array_are_records_and_other_values_are_errors():
    first, second, error = Inference().of_value([{"msg": "a"}, "b", 5])

    assert ["a", "b"] == [first.text, second.text]
    assert isinstance(error, RequestError)
    assert [None] == [*Inference().of_value([])]


def test_a_broken_line_of_json_is_text_unless_it_is_a_batch():
    record, error = Inference().of_entries([LogEntry('{"msg":"a'), LogEntry('{"logs":[{"msg":"a')])

    assert '{"msg":"a' == record.text
    assert isinstance(error, RequestError)


def test_a_form_is_that_of_python_only_with_all_its_attributes():
    assert urlencoded.is_of_handler(FORM | {"msg": "a"})
    assert not urlencoded.is_of_handler({"msg": "a", "levelname": "INFO"})


def test_a_form_may_have_exactly_its_limit():
    body = b"msg=a&" + b"x" * (urlencoded.FORM_BYTES - 6)

    assert "a" == urlencoded.parse(body)["msg"]
    with pytest.raises(TooLargeError):
        urlencoded.parse(body + b"x")


@pytest.mark.parametrize(("more", "is_formatted"), [(0, True), (1, False)])
def test_formatting_has_limits_on_placeholders_and_arguments(more, is_formatted):
    count, length = urlencoded.PLACEHOLDERS + more, urlencoded.ARGUMENT_CHARACTERS + more

    many = urlencoded.record_in(FORM | {"msg": "%s" * count, "args": repr((1,) * count)})
    long = urlencoded.record_in(FORM | {"msg": "%s", "args": repr(("x" * (length - 5),))})

    assert is_formatted == ("args" not in many)
    assert is_formatted == ("args" not in long)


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


def test_many_numbers_are_errors_like_one():
    assert [RequestError] * SHORTEST_BATCH == [*map(type, Inference().of_values([7] * SHORTEST_BATCH))]


def test_a_job_that_no_label_could_hold_is_a_member_of_its_line():
    assert Inference().of_object({"msg": "a", "job": {"id": 7}}).has_job_of_line


@pytest.mark.parametrize(
    ("name", "dated"),
    [("shipped", Dated.SHIPPED), ("shipped with a level", Dated.LOGGED), ("logged", Dated.LOGGED)],
)
def test_a_time_may_be_that_of_a_shipper_unless_it_is_named_or_its_object_is_that_of_an_application(name, dated):
    assert dated is Inference().of_object(dict(OBJECTS[name])).dated
    assert Dated.LOGGED is Inference(time_field="@timestamp").of_object(dict(OBJECTS[name])).dated


def test_a_job_may_be_a_label_in_an_object_of_a_batch_but_not_in_a_line():
    members = {"msg": "a", "job": "web"}

    of_object, of_line = Inference().of_batch([members, json.dumps(members)])

    assert not of_object.has_job_of_line
    assert of_line.has_job_of_line


def test_without_batches_an_array_or_a_broken_batch_is_a_text():
    texts = ['[{"msg":"a"},{"msg":"b"}]', '{"logs":[{"msg":"a']

    records = Inference(has_batches=False).of_entries(map(LogEntry, texts))
    (record,) = Inference(has_batches=False).of_entries([LogEntry('{"msg":"a"}')])

    assert texts == [record.text for record in records]
    assert "a" == record.text


def test_only_a_long_line_that_starts_like_json_is_refused(monkeypatch):
    monkeypatch.setattr("facade.ingest.protocols.inference.SAFE_BYTES", 6)

    fitting, error, text = Inference().of_entries(map(LogEntry, ['{"a":1', '{"a":12', "{main} started"]))

    assert '{"a":1' == fitting.text
    assert isinstance(error, TooLargeError)
    assert "{main} started" == text.text


@pytest.mark.parametrize(
    "members", [{"data": "text"}, {"body": {"data": {"items": RECORDS}}, "user": "ada"}, {"logs": [1, 2]}]
)
def test_an_object_whose_inner_value_is_no_certain_batch_is_a_record(members):
    assert () == Inference().batch_path(members)


def test_an_envelope_with_data_but_only_blank_lines_is_a_record_itself():
    assert [None] == [*Inference().of_batch([" "], {"host": "web"})]
    assert {"order": 7} == [*Inference().of_batch([" "], {"order": 7})][-1].fields
    assert 2 == len([*Inference().of_batch(["a", " "], {"order": 7})])


def test_a_form_with_an_empty_text_is_still_a_form():
    assert {"msg": "", "n": "1"} == urlencoded.parse(b"msg=&n=1")
