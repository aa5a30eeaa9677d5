"""Tests of facade.ingest.formats.inference and urlencoded: what is a batch, and what is the text of a record."""

import pytest

from common.errors import RequestError, TooLargeError
from common.formats.traces import LogEntry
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
