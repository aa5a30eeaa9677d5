"""Tests of facade.ingest.protocols.otlp, and of what an exporter gets from a facade in memory."""

import json

import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsPartialSuccess,
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)

from common import ids
from common.errors import MediaTypeError, RequestError
from common.protocol.content import Message
from facade.coding import JSON, PROTOBUF
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.protocols import otlp
from facade.ingest.records import Reading
from facade.ingest.turns import SLICE_ITEMS
from tests.support.facade import NODES
from tests.support.ingest import converted

NS = 1_795_507_200_123_456_789
RECORD = {
    "timeUnixNano": str(NS),
    "severityNumber": 17,
    "severityText": "ERROR",
    "body": {"stringValue": "disk full"},
    "attributes": [
        {"key": "http.status", "value": {"intValue": "500"}},
        {"key": "ok", "value": {"boolValue": False}},
        {"key": "load", "value": {"doubleValue": 0.5}},
        {"key": "tags", "value": {"arrayValue": {"values": [{"stringValue": "a"}, {"intValue": 1}]}}},
        {"key": "k8s", "value": {"kvlistValue": {"values": [{"key": "pod", "value": {"stringValue": "p"}}]}}},
        {"key": "raw", "value": {"bytesValue": "AAE="}},
        {"key": "severity", "value": {"stringValue": "mine"}},
        {"key": "empty", "value": {}},
        {"key": "", "value": {"doubleValue": "NaN"}},
        {"key": "scope", "value": {"stringValue": "mine"}},
    ],
    "traceId": "4bf92f3577b34da6a3ce929d0e0e4736",
    "spanId": "00f067aa0ba902b7",
}


def request(*records):
    """An OTLP request in JSON."""
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
    scope_logs = [{"scope": {"name": "cart"}, "logRecords": list(records)}]
    return {"resourceLogs": [{"resource": resource, "scopeLogs": scope_logs}], "unknown": 1}


def read(body, content_type=JSON):
    """What becomes of a request."""
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return converted(otlp.parse(content_type, body))


def test_a_log_record_becomes_a_message():
    """It keeps its time, severity, trace, attributes and resource, each under a name by which it can be searched."""
    (message,) = read(request(RECORD))

    assert "disk full" == message.msg
    assert NS // 1_000_000 == ids.time_ms(message.id)
    assert {
        "severity": "ERROR",
        "severity_number": 17,
        "trace_id": "4bf92f3577b34da6a3ce929d0e0e4736",
        "span_id": "00f067aa0ba902b7",
        "http.status": 500,
        "ok": False,
        "load": 0.5,
        "tags": '["a",1]',
        "k8s.pod": "p",
        "raw": "AAE=",
        "attributes.severity": "mine",
        "attributes.scope": "mine",
        "unnamed": "NaN",
        "resource.service.name": "shop",
        "scope": "cart",
    } == json.loads(message.fields)


def test_protobuf_and_json_are_the_same():
    """Exporters send either, in the names of JSON or of protobuf; a charset or another parameter does not matter."""
    sent = json_format.ParseDict(request(RECORD), ExportLogsServiceRequest(), ignore_unknown_fields=True)
    record = sent.resource_logs[0].scope_logs[0].log_records[0]
    record.trace_id, record.span_id = bytes.fromhex(RECORD["traceId"]), bytes.fromhex(RECORD["spanId"])
    (in_json,), (in_protobuf,) = read(request(RECORD)), read(sent.SerializeToString(), PROTOBUF)
    renamed = json.dumps(request(RECORD)).replace("resourceLogs", "resource_logs").replace("ngValue", "ng_value")

    assert in_json[1:] == in_protobuf[1:]
    assert in_json[1:] == read(renamed.encode(), "application/json; charset=utf-8")[0][1:]


@pytest.mark.parametrize(
    ("record", "text"),
    [
        ({"body": {"intValue": "5"}}, "5"),
        ({"body": {"kvlistValue": {"values": [{"key": "a", "value": {"boolValue": True}}]}}}, '{"a":true}'),
        ({"eventName": "started"}, "started"),
        ({"body": {"stringValue": ""}, "attributes": [{"key": "a", "value": {"intValue": "1"}}]}, '{"a":1}'),
        ({"attributes": [{"key": "a", "value": {"intValue": "1"}}]}, '{"a":1}'),
        ({"body": {"stringValue": "half \ud800"}}, "half \N{REPLACEMENT CHARACTER}"),
        ({"body": {"stringValue": "a"}, "traceId": "xyz", "severityNumber": 1e999, "attributes": 5}, "a"),
        ({"body": {"stringValue": "a"}, "timeUnixNano": "soon"}, "a"),
    ],
)
def test_an_odd_record_is_stored_with_what_can_be_read(record, text):
    """A structured body is JSON; an event without a body has its name, and another record all that it has."""
    first, message = read(request({"body": {"stringValue": "first"}}, record))

    assert "first" == first.msg
    assert message.msg.startswith(text)


def test_a_text_that_is_not_utf_8_costs_nothing():
    """Protobuf itself would refuse the whole request."""
    sent = ExportLogsServiceRequest()
    sent.resource_logs.add().scope_logs.add().log_records.add().body.string_value = "cafe"

    assert ["café"] == [one.msg for one in read(sent.SerializeToString().replace(b"cafe", b"caf\xe9"), PROTOBUF)]


@pytest.mark.parametrize(
    ("number", "severity"),
    [(0, None), (1, "TRACE"), (4, "TRACE"), (9, "INFO"), (24, "FATAL"), (25, None), ("SEVERITY_NUMBER_WARN3", "WARN")],
)
def test_a_severity_without_a_text_has_the_name_of_its_range(number, severity):
    """Four numbers have one name."""
    (message,) = read(request({"body": {"stringValue": "a"}, "severityNumber": number}))

    assert severity == json.loads(message.fields).get("severity")


@pytest.mark.parametrize(
    ("content_type", "body", "error", "reason"),
    [
        (None, b"", MediaTypeError, "Content-Type must be application/x-protobuf or application/json, not missing"),
        ("text/plain", b"a", MediaTypeError, "not text/plain"),
        (JSON, b"{", RequestError, "the body is not an OTLP request for logs"),
        (JSON, b"[]", RequestError, "it must be a JSON object, not an array"),
        (JSON, b'{"resourceLogs":{"0":{}}}', RequestError, "resourceLogs must be a list, not an object"),
        (JSON, b"[" * 100_000, RequestError, "the body is not an OTLP request for logs"),
        (PROTOBUF, b"\xff\xff", RequestError, "the body is not an OTLP request for logs"),
    ],
)
def test_another_body_is_refused(content_type, body, error, reason):
    """With one sentence."""
    with pytest.raises(error, match=reason):
        read(body, content_type)


def test_what_is_no_record_costs_itself_alone():
    """An empty line is left out, without an error; values may be nested to any depth."""
    nested = {"stringValue": "x"}
    for _ in range(40):
        nested = {"arrayValue": {"values": [nested]}}
    texts = {"stringValue": "a"}, {"stringValue": "\n"}, nested
    good, empty, deep, wrong = read(request(*({"body": text} for text in texts), 5))

    assert isinstance(good, Message)
    assert "a log record must be a JSON object, not a number" == str(wrong)
    assert empty is None
    assert "nested too deeply" in deep.msg


def test_an_exporter_learns_what_was_not_stored(http):
    """The status is 200, as OTLP has it: it must not send the others again."""
    posted = http.simulate_post("/v1/logs", json=request({"body": {"stringValue": "a"}}, 5))

    assert 200 == posted.status_code
    assert NODES[0] == posted.headers["x-logging-node"]
    assert "1" == posted.json["partialSuccess"]["rejectedLogRecords"]
    assert "record 1: a log record must be a JSON object" in posted.json["partialSuccess"]["errorMessage"]
    assert ["a"] == http.simulate_get("/facade").json["logs"]


def test_an_exporter_of_protobuf_gets_protobuf(http):
    """Without anything to report, the message is empty."""
    found = ExportLogsServiceRequest()
    found.resource_logs.add().scope_logs.add().log_records.add().body.string_value = "a"
    posted = http.simulate_post("/v1/logs", body=found.SerializeToString(), content_type=PROTOBUF)

    assert 200 == posted.status_code
    assert PROTOBUF == posted.headers["content-type"]
    assert not ExportLogsServiceResponse.FromString(posted.content).HasField("partial_success")
    assert ["a"] == http.simulate_get("/facade").json["logs"]


@pytest.mark.slow
def test_an_exporter_tries_again_when_no_node_confirmed(system, http):
    """503 is what exporters retry."""
    for node in NODES:
        system.transport.cut(node)
    posted = http.simulate_post("/v1/logs", json=request({"body": {"stringValue": "a"}}))

    assert 503 == posted.status_code
    assert "1" == posted.headers["retry-after"]


@pytest.mark.parametrize("content_type", [JSON, PROTOBUF])
def test_an_error_is_a_status_in_the_encoding_of_the_request(http, content_type):
    """As OTLP has it: exporters log its message."""
    refused = http.simulate_post("/v1/logs", body=b"{", content_type=content_type)

    assert 400 == refused.status_code
    assert content_type == refused.headers["content-type"]
    # A `google.rpc.Status` has its text in field 2, as this message has.
    of_protobuf = ExportLogsPartialSuccess.FromString
    message = refused.json["message"] if content_type == JSON else of_protobuf(refused.content).error_message
    assert message.startswith("the body is not an OTLP request for logs")


@pytest.mark.parametrize(
    ("record", "fields"),
    [
        ({"traceId": "AB" * 16, "spanId": "CD" * 8}, {"trace_id": "ab" * 16, "span_id": "cd" * 8}),
        ({"severityNumber": "13"}, {"severity": "WARN", "severity_number": 13}),
        ({"severityNumber": "SEVERITY_NUMBER_ERROR2", "severityText": "E"}, {"severity": "E", "severity_number": 18}),
        ({"attributes": [{"key": "n", "value": {"intValue": "5e2"}}]}, {"n": 500}),
        ({"attributes": [{"key": "n", "value": {"later": 1}}]}, {"n": None, "n.later": None}),
        ({"severityNumber": 9.0}, {"severity": "INFO"}),
        ({"severityNumber": "SEVERITY_NUMBER_UNSPECIFIED"}, {"severity": None}),
        ({"body": {"stringValue": "a", "later": 1, "intValue": None}}, {}),
        ({"attributes": [{"key": "n", "value": {"doubleValue": 1}}]}, {"n": 1.0}),
        ({"attributes": [{"key": "n", "value": {"doubleValue": "1.5"}}]}, {"n": 1.5}),
        ({"attributes": [{"key": "n", "value": {"intValue": 2.0}}]}, {"n": 2}),
        ({"attributes": [{"key": "n", "value": {"intValue": None, "boolValue": None}}]}, {"n": None}),
    ],
)
def test_every_json_spelling_of_protobuf_has_the_same_meaning(record, fields):
    """Numbers may be strings, ids may be in upper case, and null or unknown members are ignored."""
    (message,) = read(request({"body": {"stringValue": "a"}} | record))

    assert "a" == message.msg
    assert repr(fields) == repr({name: json.loads(message.fields).get(name) for name in fields})


@pytest.mark.parametrize("body", [{"resourceLogs": None}, {"resourceLogs": {}}, {"later": 1}, {}])
def test_a_request_may_be_empty(body):
    """Go and Lua encode an empty list so, and unknown members are ignored."""
    assert [] == read(body)


@pytest.mark.parametrize("name", ["path", "file"])
def test_an_event_without_a_body_keeps_its_own_attributes(name):
    attributes = [{"key": name, "value": {"stringValue": "/admin/x"}}]

    assert "/admin/x" in str(read(request({"body": {"stringValue": ""}, "attributes": attributes})))


def test_a_blank_line_of_a_file_is_skipped():
    """The collector adds the name of the file to every line."""
    attributes = [{"key": "log.file.name", "value": {"stringValue": "app.log"}}]

    assert [None] == read(request({"body": {"stringValue": ""}, "attributes": attributes}))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "odd",
    [
        {},
        {"body": {"intValue": "5"}},
        {"body": {"stringValue": " "}, "attributes": []},
        {"eventName": "login", "severityText": "", "severityNumber": 0},
        {"severityText": "loud"},
        {"body": {"stringValue": ""}},
        {"attributes": [{"key": "scope", "value": {"stringValue": "mine"}}]},
        {"attributes": [{"key": "resource.service.name", "value": {"stringValue": "mine"}}]},
    ],
)
def test_a_long_list_in_protobuf_is_read_as_in_json(odd):
    """Also around a record that is unlike the others."""
    usual = {"timeUnixNano": str(NS), "severityNumber": 9, "attributes": RECORD["attributes"][:5]}
    records = [usual | {"body": {"stringValue": f"line {number}\n"}} for number in range(3 * FEWEST_ROWS)]
    records[FEWEST_ROWS] |= odd
    encoded = json_format.ParseDict(request(*records), ExportLogsServiceRequest(), ignore_unknown_fields=True)
    of_json, of_protobuf = read(request(*records)), read(encoded.SerializeToString(), PROTOBUF)

    assert [item and (item.id[:18], *item[1:]) for item in of_json] == [
        item and (item.id[:18], *item[1:]) for item in of_protobuf
    ]


def record_in_json(record, resource=()):
    request = {"resourceLogs": [{"resource": {"attributes": resource}, "scopeLogs": [{"logRecords": [record]}]}]}
    (item,) = otlp.parse("application/json", json.dumps(request).encode())
    return item


def test_the_observed_time_counts_only_without_that_of_the_event():
    record = {"body": {"stringValue": "a"}, "observedTimeUnixNano": "2"}
    assert 1 == record_in_json(record | {"timeUnixNano": "1"}).time
    assert 2 == record_in_json(record | {"timeUnixNano": "0"}).time


def test_an_attribute_replaces_neither_a_built_in_field_nor_one_of_the_resource():
    def attributes(*names):
        return [{"key": name, "value": {"stringValue": "x"}} for name in names]

    record = {"body": {"stringValue": "a"}, "severityText": "loud", "severityNumber": 17}
    fields = record_in_json(record | {"attributes": attributes("severity", "resource.app")}, attributes("app")).fields
    assert {
        "severity": "loud",
        "severity_number": 17,
        "attributes.severity": "x",
        "attributes.resource.app": "x",
    } == fields


def test_a_record_without_a_body_has_the_name_of_its_event_or_else_its_attributes_as_text():
    record = {"attributes": [{"key": "n", "value": {"intValue": "1"}}]}
    assert "login" == record_in_json(record | {"eventName": "login"}).text
    assert '{"n":1}' == record_in_json(record).text


def attributes_in_both_encodings(*pairs):
    """The fields that a record with these attributes gets from JSON, if protobuf gives the same."""
    body = request({"body": {"stringValue": "a"}, "attributes": [{"key": key, "value": value} for key, value in pairs]})
    encoded = json_format.ParseDict(body, ExportLogsServiceRequest(), ignore_unknown_fields=True).SerializeToString()
    (of_json,), (of_protobuf,) = read(body), read(encoded, PROTOBUF)
    assert of_json.fields == of_protobuf.fields
    return json.loads(of_json.fields)


def test_a_repeated_attribute_keeps_each_value():
    fields = attributes_in_both_encodings(("tag", {"stringValue": "a"}), ("tag", {"stringValue": "b"}))

    assert {"tag": "b", "tag_2": "a"}.items() <= fields.items()


@pytest.mark.parametrize(("value", "expected"), [({"doubleValue": 2**53 + 1}, 2**53 + 1), ({"intValue": "1.5"}, "1.5")])
def test_a_number_of_the_wrong_type_loses_no_digit(value, expected):
    (message,) = read(request({"body": {"stringValue": "a"}, "attributes": [{"key": "n", "value": value}]}))

    assert expected == json.loads(message.fields)["n"]


def test_a_value_that_is_nested_too_deeply_is_replaced():
    def nested(depth):
        value = {"stringValue": "core"}
        for _ in range(depth):
            value = {"arrayValue": {"values": [value]}}
        return attributes_in_both_encodings(("deep", value))["deep"]

    assert "core" in nested(otlp.DEPTH)
    assert otlp.TOO_DEEP in nested(otlp.DEPTH + 1)


def test_both_encodings_give_the_version_and_the_attributes_of_a_scope_and_the_observed_time():
    scope = {"name": "cart", "version": "1.2", "attributes": [{"key": "team", "value": {"stringValue": "pay"}}]}
    record = {"body": {"stringValue": "a"}, "observedTimeUnixNano": str(NS)}
    body = {"resourceLogs": [{"scopeLogs": [{"scope": scope, "logRecords": [record]}]}]}
    encodings = {
        JSON: json.dumps(body).encode(),
        PROTOBUF: json_format.ParseDict(body, ExportLogsServiceRequest()).SerializeToString(),
    }

    for content_type, encoded in encodings.items():
        (parsed,) = otlp.parse(content_type, encoded)
        assert {"scope.version": "1.2", "scope.team": "pay"} == parsed.shared
        assert NS == parsed.time


def test_a_long_list_of_blank_lines_in_protobuf_is_left_out_in_each_of_its_pieces():
    records = [{"body": {"stringValue": "a"}}, *[{"body": {"stringValue": " "}}] * SLICE_ITEMS]
    encoded = json_format.ParseDict(request(*records), ExportLogsServiceRequest(), ignore_unknown_fields=True)

    first, *blank = otlp.parse(PROTOBUF, encoded.SerializeToString())

    assert "a" == first.text
    assert [None] * SLICE_ITEMS == blank


def test_a_blank_record_with_a_severity_is_kept_with_its_resource_and_is_not_parsed():
    resource = [{"key": "app", "value": {"stringValue": "shop"}}]

    record = record_in_json({"body": {"stringValue": ""}, "severityText": "loud", "timeUnixNano": "7"}, resource)

    assert {"severity": "loud"} == json.loads(record.text)
    assert {"resource.app": "shop"} == record.shared
    assert 7 == record.time
    assert Reading.VERBATIM is record.reading


def test_an_attribute_with_the_name_of_a_field_of_the_resource_gets_a_prefix():
    resource, attributes = ([{"key": key, "value": {"stringValue": "x"}}] for key in ("app", "resource.app"))

    record = record_in_json({"body": {"stringValue": "a"}, "attributes": attributes}, resource)

    assert {"attributes.resource.app": "x"} == record.fields


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"stringValue": None, "intValue": "7"}, 7),
        ({"doubleValue": "high"}, "high"),
        ({"doubleValue": [1]}, [1]),
        ("bare", "bare"),
        ("", None),
    ],
    ids=["null", "word", "list", "bare", "empty"],
)
def test_a_malformed_attribute_costs_no_other_and_keeps_what_it_has(value, expected):
    record = record_in_json({"body": {"stringValue": "a"}, "attributes": [5, {"key": "n", "value": value}]})

    assert expected == record.fields.get("n")


def test_an_id_that_is_not_hexadecimal_keeps_its_case():
    assert "S/kvNXez" == record_in_json({"body": {"stringValue": "a"}, "traceId": "S/kvNXez"}).fields["trace_id"]


def test_a_scope_may_have_no_records():
    assert [] == read({"resourceLogs": [{"scopeLogs": [{"scope": {"name": "cart"}}, {"logRecords": {}}]}]})


def test_objects_count_towards_the_limit_on_nesting_as_arrays_do(monkeypatch):
    monkeypatch.setattr(otlp, "DEPTH", 1)
    value = {"stringValue": "x" * otlp.CACHED_BYTES}
    for key in ("b", ""):
        value = {"kvlistValue": {"values": [{"key": key, "value": value}]}}

    assert otlp.TOO_DEEP == attributes_in_both_encodings(("deep", value))["deep.unnamed.b"]
