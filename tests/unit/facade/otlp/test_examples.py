"""What becomes of OpenTelemetry's log records, in JSON and in protobuf."""

import base64

import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from tests.support.bodies import (
    JSON,
    MANY,
    PROTOBUF,
    TEXT,
    TIME,
    TIME_NS,
    post,
)
from tests.support.ingest import field, otlp_record, otlp_request
from tests.support.tables import Answer, Having, Refused, Stored, table

NS = TIME_NS + 456_789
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
FIELDS = {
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
}
A = {"body": {"stringValue": "a"}}
X = {"stringValue": "x"}
BLANK = {"body": {"stringValue": ""}}


def attributes(*pairs):
    return {"attributes": [{"key": key, "value": value} for key, value in pairs]}


def in_json(*records, resource=None, scope=None):
    scope_logs = [{"scope": scope or {}, "logRecords": records}]
    return post("/v1/logs", {"resourceLogs": [{"resource": resource or {}, "scopeLogs": scope_logs}], "unknown": 1})


def in_protobuf(request):
    """The same request. OTLP's JSON has hexadecimal ids, and that of protobuf has URL-safe base64."""
    body = request.body.decode()
    for digits in (RECORD["traceId"], RECORD["spanId"]):
        body = body.replace(digits, base64.urlsafe_b64encode(bytes.fromhex(digits)).decode())
    message = json_format.Parse(body, ExportLogsServiceRequest(), ignore_unknown_fields=True)
    return post("/v1/logs", message.SerializeToString(), PROTOBUF)


def both(request, *expected):
    """A row for each encoding."""
    return [(request, *expected), (in_protobuf(request), *expected)]


def nested(depth):
    value = {"stringValue": "core"}
    for _ in range(depth):
        value = {"arrayValue": {"values": [value]}}
    return value


SHOP = {"resource": attributes(("service.name", {"stringValue": "shop"})), "scope": {"name": "cart"}}
FULL = in_json(RECORD, **SHOP)
SNAKE_CASE = FULL.body.replace(b"resourceLogs", b"resource_logs").replace(b"ngValue", b"ng_value")
SEVERITIES = [
    (0, None),
    (1, "TRACE"),
    (4, "TRACE"),
    (9, "INFO"),
    (24, "FATAL"),
    (25, None),
    ("SEVERITY_NUMBER_WARN3", "WARN"),
]

test_a_log_record_keeps_all_that_it_has = table(
    {
        "everything": both(FULL, Stored("disk full", TIME, FIELDS)),
        "the names of protobuf in JSON": (
            post("/v1/logs", SNAKE_CASE, f"{JSON}; charset=utf-8"),
            Stored("disk full", TIME, FIELDS),
        ),
        "a severity without a text": [
            (in_json(A | {"severityNumber": number}), Stored(fields=Having(severity=name)))
            for number, name in SEVERITIES
        ],
        "the time of the event": both(
            in_json(A | {"timeUnixNano": NS, "observedTimeUnixNano": NS + 10**9}), Stored("a", TIME)
        ),
        "the observed time": both(
            in_json(A | {"timeUnixNano": "0", "observedTimeUnixNano": str(NS)}), Stored("a", TIME)
        ),
        "a scope": both(
            in_json(A, scope={"name": "cart", "version": "1.2"} | attributes(("team", X))),
            Stored(fields={"scope": "cart", "scope.version": "1.2", "scope.team": "x"}),
        ),
        "an attribute replaces no built-in field": (
            in_json(A | {"severityText": "loud", "severityNumber": 17} | attributes(("severity", X))),
            Stored(fields={"severity": "loud", "severity_number": 17, "attributes.severity": "x"}),
        ),
        "nor one of the resource": both(
            in_json(A | attributes(("resource.app", X)), resource=attributes(("app", X))),
            Stored(fields={"attributes.resource.app": "x", "resource.app": "x"}),
        ),
        "a repeated attribute": both(
            in_json(A | attributes(("tag", X), ("tag", {"stringValue": "y"}))), Stored(raw='{"tag":"y","tag_2":"x"}')
        ),
        "the deepest value": both(
            in_json(A | attributes(("deep", nested(32)))), Stored(fields={"deep": Having("core")})
        ),
        "a deeper value": both(
            in_json(A | attributes(("deep", nested(33)))), Stored(fields={"deep": Having("nested too deeply")})
        ),
    }
)

ODD_RECORDS = [
    ({"body": {"intValue": "5"}}, "5"),
    ({"body": {"kvlistValue": {"values": [{"key": "a", "value": {"boolValue": True}}]}}}, '{"a":true}'),
    ({"eventName": "started"}, "started"),
    ({"body": {"stringValue": ""}, "attributes": [{"key": "a", "value": {"intValue": "1"}}]}, '{"a":1}'),
    ({"attributes": [{"key": "a", "value": {"intValue": "1"}}]}, '{"a":1}'),
    ({"body": {"stringValue": "half \ud800"}}, "half \N{REPLACEMENT CHARACTER}"),
    ({"body": {"stringValue": "a"}, "traceId": "xyz", "severityNumber": 1e999, "attributes": 5}, "a"),
    ({"body": {"stringValue": "a"}, "timeUnixNano": "soon"}, "a"),
    ({"eventName": "login"} | attributes(("n", X)), "login"),
    ({"body": nested(40)}, Having("nested too deeply")),
]
ODD_MEMBERS = [
    ({"traceId": "AB" * 16, "spanId": "CD" * 8}, {"trace_id": "ab" * 16, "span_id": "cd" * 8}),
    ({"severityNumber": "13"}, {"severity": "WARN", "severity_number": 13}),
    ({"severityNumber": "SEVERITY_NUMBER_ERROR2", "severityText": "E"}, {"severity": "E", "severity_number": 18}),
    ({"severityNumber": 9.0}, {"severity": "INFO"}),
    ({"severityNumber": "SEVERITY_NUMBER_UNSPECIFIED"}, {"severity": None}),
    ({"body": {"stringValue": "a", "later": 1, "intValue": None}}, {}),
    ({"traceId": "S/kvNXez"}, {"trace_id": "S/kvNXez"}),
]
# The value of an attribute, and the JSON of its field.
VALUES = [
    ({"intValue": "5e2"}, "500"),
    ({"doubleValue": 1}, "1.0"),
    ({"doubleValue": "1.5"}, "1.5"),
    ({"intValue": 2.0}, "2"),
    ({"doubleValue": 2**53 + 1}, str(2**53 + 1)),
    ({"intValue": "1.5"}, '"1.5"'),
    ({"stringValue": None, "intValue": "7"}, "7"),
    ({"doubleValue": "high"}, '"high"'),
    ({"doubleValue": [1]}, '"[1]"'),
    ("bare", '"bare"'),
]

test_an_odd_record_is_stored_with_what_can_be_read = table(
    {
        "its text": [(in_json(A, record), "a", text) for record, text in ODD_RECORDS],
        "its members": [(in_json(A | record), Stored("a", fields=Having(**fields))) for record, fields in ODD_MEMBERS],
        "an attribute": [
            (in_json(A | attributes(("n", value))), Stored(raw=f'{{"n":{written}}}')) for value, written in VALUES
        ],
        "no value": [
            (in_json(A | attributes(("n", value))), Stored(fields={}))
            for value in ({"later": 1}, {"intValue": None, "boolValue": None}, "")
        ],
        "a number among attributes": (
            in_json(A | {"attributes": [5, {"key": "n", "value": X}]}),
            Stored(fields=Having(n="x")),
        ),
        "Latin-1": (
            post("/v1/logs", otlp_request({}, otlp_record("cafe")).replace(b"cafe", b"caf\xe9"), PROTOBUF),
            "café",
        ),
        "an event without a body": [
            (in_json(BLANK | attributes((name, X))), Stored(fields={name: "x"})) for name in ("path", "file")
        ],
        "a blank line of a file": (in_json(BLANK | attributes(("log.file.name", X))), Answer(partialSuccess=None)),
        "many blank lines": (
            post("/v1/logs", otlp_request({}, otlp_record("a") + otlp_record(" ") * 500), PROTOBUF),
            "a",
        ),
        "a blank record with a severity": (
            in_json(BLANK | {"severityText": "loud", "timeUnixNano": NS}, resource=attributes(("app", X))),
            Stored('{"severity":"loud"}', TIME, {"severity": "loud", "resource.app": "x"}),
        ),
        "no record": (
            in_json(A, {"body": {"stringValue": "\n"}}, 5),
            "a",
            Answer(says="must be a JSON object, not a number", partialSuccess=Having(rejectedLogRecords="1")),
        ),
    }
)

EMPTY = [
    {"resourceLogs": None},
    {"resourceLogs": {}},
    {"later": 1},
    {},
    {"resourceLogs": [{"scopeLogs": [{"scope": {"name": "cart"}}, {"logRecords": {}}]}]},
]
MALFORMED = [
    b"\xff\xff",
    b"\x0a\x05a",
    b"\x0a",
    b"\x00\x00",
    b"\x0f",
    otlp_request({}, field(2, b"\xff")),
    b"\x0a\x02a",
    b"\x08\x80",
    b"\x02\x00",
    b"\x0b",
    b"\x08" + b"\x80" * 10 + b"\x00",
]

test_a_request_may_be_empty_but_not_malformed = table(
    {
        "empty": [(post("/v1/logs", body), Answer(partialSuccess=None)) for body in EMPTY],
        "no type": (
            post("/v1/logs", "", None),
            Refused(415, "application/x-protobuf or application/json, not missing"),
        ),
        "another type": (post("/v1/logs", "a", TEXT), Refused(415, "not text/plain")),
        "no JSON": [
            (post("/v1/logs", body), Refused(400, "not an OTLP request for logs")) for body in ("{", "[" * 100_000)
        ],
        "an array": (post("/v1/logs", []), Refused(400, "it must be a JSON object, not an array")),
        "no list": (post("/v1/logs", {"resourceLogs": {"0": {}}}), Refused(400, "must be a list, not an object")),
        "no protobuf": [(post("/v1/logs", body, PROTOBUF), Refused(400, "not valid protobuf")) for body in MALFORMED],
    }
)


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
        RECORD,
    ],
)
def test_a_long_list_has_the_same_bytes_in_both_encodings(log, odd):
    """Also around a record that is unlike the others."""
    usual = {"timeUnixNano": str(NS), "severityNumber": 9, "attributes": RECORD["attributes"][:5]}
    records = [usual | {"body": {"stringValue": f"line {number}\n"}} for number in range(2 * MANY)]
    records[MANY] |= odd
    request = in_json(*records, **SHOP)

    log.check(in_protobuf(request), *log.send(request).records)
