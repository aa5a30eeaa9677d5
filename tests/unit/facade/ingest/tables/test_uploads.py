"""`/v1/ingest` recognises the structure of a body: JSON, envelopes, forms, and what it refuses."""

import gzip
import json
import logging
import uuid
from urllib.parse import urlencode

from tests.support.bodies import EARLIER, FORM, JSON, LATER, MANY, PROTOBUF, TEXT, TIME, compact, post, ship, upload
from tests.support.tables import Answer, Having, Refused, Stored, table

RECORDS = [{"message": "Grüße", "time": TIME, "n": 1}, {"msg": "b", "ts": 1763971200, "fields": {"n": 2}}]
LINES = "".join(f"{json.dumps(record, ensure_ascii=False)}\n" for record in RECORDS)
LOG = f"[{TIME}] Grüße 100% a+b&c=d\njava.io.IOException: x\n\tat A.b(A.java:1)"
BOTH = Stored("Grüße", TIME, {"n": 1}), Stored("b", TIME, {"n": 2})
LAYOUTS = [
    LINES,
    LINES.replace("\n", ""),
    json.dumps(RECORDS),
    json.dumps(RECORDS, indent=2).encode("utf-16"),
    json.dumps({"logs": RECORDS}),
    json.dumps({"data": RECORDS}, indent=2),
    json.dumps([{"logs": RECORDS}]),
    json.dumps({"lines": LINES.splitlines()}),
    "\n".join(json.dumps(record, indent=2) for record in RECORDS),
    "\n".join(json.dumps({"logs": [record]}) for record in RECORDS),
]
MIXED = f'{LOG}\n\n{LINES}{{"broken'
SAVED = [
    MIXED.encode(),
    MIXED.replace("\n", "\r\n").encode("utf-8-sig"),
    MIXED.replace("\n", "\r").encode(),
    MIXED.encode("utf-16-le"),
    MIXED.encode("cp1252"),
    bytes(100) + MIXED.encode(),
    gzip.compress(MIXED.encode()),
]
LONG = "a" * 32_768  # a body with this text is decoded in pieces
A = [{"msg": "a"}]

test_the_structure_of_a_body_is_recognised = table(
    {
        "JSON in any layout": [(upload(body), *BOTH, Answer(says='{"stored":2}')) for body in LAYOUTS],
        "a file however it was saved": [
            (
                upload(body, content_type=FORM),
                Stored(LOG, TIME, {}),
                *BOTH,
                '{"broken',
                Answer(stored=4, broken_json=1, undated=None),
            )
            for body in SAVED
        ],
        "lines appended in Windows-1252": (
            upload(A, "café one\r\nsecond\r\n".encode("cp1252")),
            "a",
            "café one",
            "second",
        ),
        "text after an array": (upload(A, "plain"), "a", "plain"),
        "an array on two lines": (upload('[{"msg":"a"},', '"b"]'), "a", "b"),
        "an array of lines": (upload(["a", "b"]), "a", "b"),
        "text after JSON on its line": [
            (upload('["a"] plain'), '["a"] plain'),
            (upload('{"msg":"a"} plain\n'), '{"msg":"a"} plain'),
        ],
        "blanks between objects that are labelled as JSON": (ship('{"msg":"a"} {"msg":"b"}'), "a", "b"),
        "blanks between large objects": (upload(f'{{"msg":"{LONG}"}} {{"msg":"b"}}'), LONG, "b"),
        "a number in an array": (ship([*A, "b", 5]), "a", "b", Answer(rejected=1)),
        "an array as a line of a file": (upload("up", [*A, "b", 5]), "up", "a", "b", Answer(rejected=1)),
        "an empty array": (ship([]), Answer(stored=0)),
        "a broken line is text, unless it is a batch": (
            upload('{"msg":"a', '{"logs":[{"msg":"a'),
            '{"msg":"a',
            Answer(rejected=1),
        ),
        "a long line that only starts like JSON": (
            upload("up", "{main} " + "a" * 200_000),
            "up",
            Having("{main} a"),
            *[Having("a")] * 3,
        ),
        "verbatim lines": (
            upload("ERROR failed", " ", "\tat A.b(A.java:1)", " ", *A, query="parse=none"),
            "ERROR failed",
            "\tat A.b(A.java:1)",
            '{"msg":"a"}',
        ),
    }
)

test_the_label_of_json_does_not_matter = table(
    {label: [(upload(body, content_type=label), *BOTH) for body in LAYOUTS] for label in (FORM, JSON)}
)

BATCHES = [
    {"logs": ["a"]},
    {"items": A},
    {"level": "info", "logs": A},
    {"severity": "info", "time": TIME, "items": A},
    {"data": {"items": A}},
    {"body": {"data": {"logs": A}}},
]
NO_BATCHES = [
    {"items": [{"id": 1}]},
    {"errors": A},
    {"level": "info", "time": TIME, "items": A},
    {"severity": "info", "items": A},
    {"logs": [], "user": "ada"},
    {"data": {"items": A}, "user": "ada"},
    {"data": {"logs": A}, "time": TIME},
    {"other": {"logs": A}},
    {"result": {"body": {"data": {"logs": A}}}},
    {"data": "text"},
    {"logs": [1, 2]},
    {"order": 7, "logs": [" "]},
    {"order": 7, "items": [{"sku": 1}, {"sku": 2}]},
    {"level": 50, "errors": A * 2},
    {"severity": "error", "items": [{"sku": 1}]},
    {"user": 7, "cart": {"entries": ["a", "b"]}},
    {"time": TIME, "data": {"messages": [{"text": "hi"}, {"text": "hello"}]}},
    {"order": {"id": 7, "lines": [{"sku": 1}, {"sku": 2}]}},
    {"stats": {"events": []}},
    {"resourceLogs": [], "user": "ada"},
    {"streams": [{"values": []}], "user": "ada"},
]
DATED_WHOLE = [
    '"path":"/pay","errors":[{"message":"a","path":["cart"]},{"message":"b"}]',
    '"level":"info","comments":[{"text":"a"},{"text":"b"}]',
    '"order":7,"items":[{"sku":"a"},{"sku":"b"}]',
    '"msg":"\\n","user":"ada"',
    '"msg":"","input":"two tickets"',
    '"msg":"","version":"2.1"',
    '"message":"","log.logger":"refunds"',
    '"msg":"","host":{"name":"db","stopped_by":"zoe"}',
]
ITEMS = [
    ({"items": [{"message": "a"}, {"message": "b"}]}, ["a", "b"]),
    ({"events": [{"type": "click"}, {"type": "view"}]}, ['{"type":"click"}', '{"type":"view"}']),
    ({"lines": ["a", "b"]}, ["a", "b"]),
]

test_an_envelope_is_told_from_a_record_with_an_array = table(
    {
        "a batch": [(ship(members), "a") for members in BATCHES],
        "a record": [(upload(members), compact(members)) for members in NO_BATCHES],
        "a dated record": [
            (upload(line), Stored(line, TIME)) for line in (f'{{"time":"{TIME}",{members}}}' for members in DATED_WHOLE)
        ],
        "a record with a body": (ship({"body": {"data": {"items": A}}, "user": "ada"}), Having('"items"')),
        "a record with a text": (ship({"msg": "own", "logs": RECORDS}), "own"),
        "a large record": (upload({"msg": "own", "lines": [LONG]}), Stored("own", fields={"lines": f'["{LONG}"]'})),
        "an empty batch": (upload({"logs": []}), Answer(stored=0)),
        "a batch at the top comes first": (
            ship({"data": {"events": [{"message": "started"}]}, "logs": RECORDS}),
            "Grüße",
            "b",
        ),
        "several large envelopes": (upload(compact({"logs": [{"msg": LONG}]}) * 2), LONG, LONG),
        "the time of a record, of its text, of its envelope": (
            ship({"time": EARLIER, "logs": [{"msg": f"{TIME} a", "time": LATER}, f"{TIME} b", "c"]}),
            Stored(time=LATER),
            Stored(time=TIME),
            Stored(time=EARLIER),
        ),
        "a record contradicts its envelope": (
            upload({"time": TIME, "host": "relay", "logs": [{"msg": "a", "host": "db"}]}),
            Stored("a", TIME, {"host": "db", "host_2": "relay", "time": TIME}),
        ),
        "a dated batch": [
            (upload({"timestamp": TIME} | outer | batch), *(Stored(text, TIME, Having(**outer)) for text in texts))
            for outer in ({"host": "relay"}, {"priority": 1})
            for batch, texts in ITEMS
        ],
        "only blank lines": (ship({"host": "web", "logs": [{"msg": " "}]}), Answer(stored=0)),
        "only blank lines beside data": (ship({"order": 7, "logs": [{"msg": ""}]}), Stored(fields={"order": 7})),
        "a line carries the data": (ship({"order": 7, "logs": ["a", " "]}), Stored("a", fields={"order": 7})),
    }
)

SIZES = ([{"msg": "a"}] * 2, [{"msg": "a" * 1_200}] * MANY)  # decoded whole, and one record at a time

test_the_members_of_an_envelope_are_fields_of_each_record = table(
    {
        "wrapped once": [
            (upload({"level": "info", "logs": logs}), *(Stored(one["msg"], fields={"level": "info"}) for one in logs))
            for logs in SIZES
        ],
        "wrapped twice": [
            (
                upload({"app": "shop", name: {"page": 1, "logs": logs}}),
                *(Stored(one["msg"], fields={"app": "shop", f"{name}.page": 1}) for one in logs),
            )
            for name in ("data", "result")
            for logs in SIZES
        ],
    }
)

ORIGIN = {"log": {"offset": 1}, "source_type": "file", "container_id": "c", "file_name": "a", "k8s.pod.name": "p"}
DATA = [{"app_error": "x"}, {"job_id": 7}, {"app.order": 7}, {"source": {"ip": "10.0.0.7"}}]
EVENTS = [
    {"msg": "", "path": "/admin/x", "host": "web-1"},
    {"msg": "", "file": "plan.pdf", "source_type": "file"},
    {"message": " ", "service": "shop", "job": "backup"},
    {"message": "", "stream": "orders"},
    {"message": "", "path": "/admin/x"},
]
BLANK_LINES = [
    {"message": ""} | ORIGIN,
    {"log": "", "path": "/var/log/shop.log"},
    {"message": "", "stream": "stdout", "logtag": "F", "file": "0.log"},
    {"message": "", "@version": "1", "path": "/var/log/shop.log", "host": "web-1"},
]

test_an_event_without_a_text_is_not_a_blank_line = table(
    {
        "only what shippers add": [(upload(line), Answer(stored=0)) for line in BLANK_LINES],
        "data beside that": [(upload({"message": ""} | ORIGIN | data), Having(*data)) for data in DATA],
        "the fields of a program": [
            (upload(*[event] * count, ""), *[Stored(fields=Having(*event.keys() - {"msg", "message"}))] * count)
            for event in EVENTS
            for count in (1, 10)
        ],
    }
)

test_parameters_add_fields_a_zone_and_unusual_names = table(
    {
        "a record's own field wins": (
            upload(
                "2025-11-24 09:00:00 a",
                {"m": "b", "at": "2025-11-24 09:00:00", "service": "own"},
                query="field.service=web&tz=Europe/Berlin&msg_field=m&time_field=at",
            ),
            Stored("2025-11-24 09:00:00 a", TIME, {"service": "web"}),
            Stored("b", TIME, {"service": "own"}),
        ),
        "nested names": (
            upload(
                {"msg": "other", "r": {"m": "a", "at": "2025-11-24 09:00"}},
                query="msg_field=r.m&time_field=r.at&tz=CET",
            ),
            Stored("a", TIME, {"msg": "other"}),
        ),
        "the zone of a bare date": (
            upload({"msg": "a", "date": "2025-11-24"}, query="tz=-08:00"),
            Stored("a", TIME, {}),
        ),
        "a parameter precedes a header of syslog-ng": (
            post("/v1/ingest?field.host=query", "a", None, {"X-Syslog-Host": "header", "X-Syslog-Program": "cron"}),
            Stored("a", fields={"host": "query", "program": "cron"}),
        ),
    }
)


def form(body):
    return upload(body, content_type=FORM)


def handler_form(template, *arguments, **more):
    """What Python's HTTPHandler sends."""
    record = logging.LogRecord("shop", logging.ERROR, "shop.py", 1, template, arguments, None)
    return urlencode(vars(record) | {"created": 1763971200.0} | more)


FORMS = [
    (handler_form("100% & more"), "100% & more"),
    (handler_form("%s has %.1f", "<é>", 2), "<é> has 2.0"),
    (handler_form("%(a)d", {"a": 1}), "1"),
    (handler_form("%s %r", int, uuid.UUID(int=0)), f"{int} {uuid.UUID(int=0)!r}"),
    (handler_form("%s", 1, message="one", exc_text="Traceback"), "one\nTraceback"),
    (handler_form("%999999999d", 1), "%999999999d"),
    (handler_form("%d", "a"), "%d"),
    ("level=error&msg=disk full", "disk full"),
    ("msg=disk level=error", "msg=disk level=error"),
]

test_a_form_is_one_record = table(
    {
        "its text is formatted if that is safe": [(form(body), text) for body, text in FORMS],
        "a repeated name": (form("msg=a&tag=1&tag=2"), Stored("a", fields={"tag": "1\n2"})),
        "with its label": (form("level=error&msg=a+b"), "a b"),
        "without its label": (upload("level=error&msg=a+b", content_type=TEXT), "level=error&msg=a+b"),
        "not Python's without all its attributes": (form("msg=%25s&args=(1,)&levelname=INFO"), "%s"),
        "an empty text": (form("msg=&n=1"), Stored(fields={"n": "1"})),
        "the most placeholders": (form(handler_form("%s" * 100, *[1] * 100)), "1" * 100),
        "one placeholder more": (form(handler_form("%s" * 101, *[1] * 101)), Stored("%s" * 101, fields=Having("args"))),
        "the longest arguments": (form(handler_form("%s", "x" * 9_995)), "x" * 9_995),
        "one character more": (form(handler_form("%s", "x" * 9_996)), Stored("%s", fields=Having("args"))),
        "the largest form": (form("msg=a&".ljust(524_288, "x")), "a"),
        "one byte more": (form("msg=a&".ljust(524_289, "x")), Refused(413, "limit")),
    }
)

test_a_wrong_request_is_explained = table(
    {
        "an unknown zone": (upload("a", query="tz=Berlin"), Refused(400, "Europe/Berlin")),
        "an unknown parameter": (upload("a", query="service=web"), Refused(400, "field.NAME")),
        "a field without a name": (upload("a", query="field.=web"), Refused(400, "field.service")),
        "an unknown format": (upload("a", query="parse=no"), Refused(400, "none")),
        "a misspelled format": (upload("a", query="parse=haproxi"), Refused(400, "haproxy")),
        "a key": (post("/v1/ingest", "a", headers={"Idempotency-Key": "k"}), Refused(400, "Idempotency-Key")),
        "multipart": (upload("a", content_type="multipart/form-data; boundary=x"), Refused(415, "--data-binary")),
        "MessagePack": (upload(b"\x92", content_type="application/msgpack"), Refused(415, "format json")),
        "a binary type for verbatim lines": [
            (upload("a", query="parse=none", content_type=label), Refused(415))
            for label in ("multipart/form-data", "application/msgpack", PROTOBUF)
        ],
        "zip": (upload(b"PK\3\4"), Refused(400, "unzip")),
        "a journal": (upload(b"LPKSHHRH\0\0\n\1"), Refused(400, "journalctl")),
        "tar": (upload(b"app.log".ljust(257, b"\0") + b"ustar\x0000"), Refused(400, "binary")),
        "OTLP": [(upload({"resourceLogs": logs}), Refused(400, "/v1/logs")) for logs in ([], [{"scopeLogs": []}])],
        "a push": [
            (upload({"streams": [{"values": values}]}), Refused(400, "/loki/api/v1/push"))
            for values in ([], [["0", "a"]])
        ],
        "a truncated array": (upload('[{"msg":"a"},{"ms'), Refused(400, "JSON")),
        "a truncated envelope": (ship('{"logs":[{"msg":"a"},{"ms'), Refused(400, "JSON")),
        "a stray comma": (upload('{"logs":[{"msg":"a"},]}'), Refused(400, "JSON")),
        "many numbers": (ship([*A, *[7] * MANY]), "a", Answer(rejected=MANY)),
        "an old record": (upload(f"{TIME} old").under(retention_days=1), Refused(400, "retention")),
        "an old record beside a new one": (
            upload(*A, f"{TIME} old").under(retention_days=1),
            "a",
            Answer(says="retention", stored=1, rejected=1),
        ),
        "only dropped and invalid records": (
            ship([{"message": "noise"}, 5], "drop=noise"),
            Answer(says="record 2:", dropped=1, rejected=1),
        ),
    }
)

test_a_body_has_limits = table(
    {
        "many lines": (upload("\n" * 1_000_001), Refused(413, "lines")),
        "a long line": (upload({"a": "a" * 2_000_000}, {"logs": []}), Refused(413, "limit")),
        "exactly its bytes": [
            (upload(encode(b"a" * 65_536)).under(batch_bytes=65_536), "a" * 65_536) for encode in (bytes, gzip.compress)
        ],
        "one byte more": [
            (upload(encode(b"a" * 65_537)).under(batch_bytes=65_536), Refused(413)) for encode in (bytes, gzip.compress)
        ],
    },
)
