"""Tests of facade.ingest.formats.inference and urlencoded: what is a batch, and what is the text of a record."""

import pytest

from common.errors import RequestError
from facade.ingest.formats import urlencoded
from facade.ingest.formats.inference import Inference
from facade.ingest.record_times import ns_of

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


def test_the_named_member_is_the_text_and_a_usual_one_stands_in_for_it():
    inference = Inference(msg_field="note")
    assert "named" == inference.of_object({"msg": "usual", "note": "named"}).text
    assert "usual" == inference.of_object({"msg": "usual"}).text


@pytest.mark.parametrize(
    ("request_body", "path"), [({"resourceLogs": []}, "/v1/logs"), ({"streams": [{"values": []}]}, "/loki/api/v1/push")]
)
def test_a_request_of_another_protocol_is_told_its_path_unless_it_has_other_members(request_body, path):
    (error,) = Inference().of_value(request_body)
    (record,) = Inference().of_value(request_body | {"user": "ada"})
    assert path in str(error)
    assert not isinstance(record, RequestError)


def test_a_form_of_python_has_its_traces_in_its_text_and_no_empty_or_redundant_attributes():
    form = {"msg": "%s", "message": "done", "args": "(1,)", "exc_text": "trace", "stack_info": "stack"}
    record = urlencoded.record_in(FORM | form | {"msecs": "500", "exc_info": "None", "user": "None"})
    assert {
        "message": "done\ntrace\nstack",
        "@timestamp": "1795507200.5",
        "levelname": "INFO",
        "user": "None",
    } == record


@pytest.mark.parametrize(("template", "arguments"), [("%s %s", "(1,)"), ("%9999d", "(1,)"), ("%s", "(1,")])
def test_arguments_that_cannot_be_formatted_stay_a_field(template, arguments):
    record = urlencoded.record_in(FORM | {"msg": template, "args": arguments})
    assert template == record["message"]
    assert arguments == record["args"]
