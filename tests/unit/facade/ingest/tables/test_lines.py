"""A line gives the same record by each route, alone and among many; and what the layers of a line contribute."""

import json
from urllib.parse import urlencode

from tests.support.bodies import FORM, JSON, MANY, TIME_NS, collect, post, push, upload
from tests.support.tables import ARRIVAL, Stored, table

DAY = "2025-11-24"
AT_7, AT_8 = f"{DAY}T07:00:00Z", f"{DAY}T08:00:00Z"
ACCESS = '::1 - - [24/Nov/2025:07:00:00 +0000] "GET / HTTP/1.1" 200 1'
ACCESS_FIELDS = {"client": "::1", "method": "GET", "path": "/", "status": 200, "bytes": 1}
SHIPPED = {"timestamp": str(TIME_NS)}  # the pushed time, after the time in the line has replaced it
WHOLE = object()  # as the text of a record: the line as it was sent


def with_level(level, **members):
    """A row for a line with some members, which give it this level or none."""
    return json.dumps({"msg": "a"} | members), "a", members | ({"level": level} if level else {})


def repeated(name, first, last, *, keeps):
    """A row for a line that has a member twice."""
    line = f'{{"msg":"a","{name}":{json.dumps(first)},"{name}":{json.dumps(last)}}}'
    return line, "a", {name: keeps, f"{name}_2": last if keeps == first else first}


# A line, and the text and the fields of its record.
LINES = {
    "Datadog's level": with_level("error", status="Error", service="web"),
    "Datadog's level beside its source": with_level("error", status="error", ddsource="nginx"),
    "a status alone is no level": with_level(None, status="error"),
    "the status of a request is no level": with_level(None, status="error", service="web", method="GET"),
    "a usual level wins": with_level(None, status="error", service="web", severity="info"),
    "the status of an order is no level": with_level(None, status="shipped", service="web", s="x"),
    "PostgreSQL's debug": with_level("debug", error_severity="DEBUG2"),
    "PostgreSQL's log": with_level("info", error_severity="LOG"),
    "MongoDB's level": with_level("debug", s="D3", c="NETWORK", ctx="conn1"),
    "not MongoDB without ctx": with_level(None, s="E", c="NETWORK"),
    "not MongoDB without c": with_level(None, s="E", ctx="conn1"),
    "Heroku's level": with_level("error", dyno="web.1", at="error"),
    "not Heroku's level": with_level(None, dyno="web.1", at="home"),
    "zap's level": with_level("error", L="ERROR", M="a"),
    "not zap without M": with_level(None, L="ERROR"),
    "not zap with a number": with_level(None, L=3, M="a"),
    "loguru's level": (
        '{"msg":"a","record":{"level":{"name":"ERROR"}}}',
        "a",
        {"record.level.name": "ERROR", "level": "error"},
    ),
    "not loguru": with_level(None, record=7),
    "the journal's default yields": (
        '{"msg":"ERROR a","PRIORITY":"6"}',
        "ERROR a",
        {"PRIORITY": "6", "level": "error"},
    ),
    "another priority stands": ('{"msg":"ERROR a","PRIORITY":"4"}', "ERROR a", {"PRIORITY": "4"}),
    "a pair cannot write a note": ("done threefold.cut=msg user=ada", WHOLE, {"user": "ada"}),
    "a member cannot write a note": (
        '{"msg":"a","threefold.service":"db"}',
        "a",
        {"threefold.service_extracted": "db"},
    ),
    "a pair repeats a member": ('{"msg":"ok user=ada n=1","user":"ada"}', "ok user=ada n=1", {"user": "ada", "n": 1}),
    "a pair fills a null": ('{"msg":"ok user=ada","user":null}', "ok user=ada", {"user": "ada"}),
    "a pair beside an object": ('{"msg":"ok user=ada","user":{"id":7}}', "ok user=ada", {"user.id": 7, "user": "ada"}),
    "a pair would change the level": ("INFO changed level=error", WHOLE, {"level_2": "error"}),
    "a pair agrees with the level": ("ERROR changed level=error", WHOLE, {"level": "error"}),
    "a pair has no free name": ('{"msg":"INFO to level=error","level_2":1}', "INFO to level=error", {"level_2": 1}),
    "colours": ("\x1b[36mlevel\x1b[0m=info \x1b[36mmsg\x1b[0m=paid user=ada", WHOLE, {"level": "info", "user": "ada"}),
    "nested members": ('{"msg":"a","a":{"b":{"c":0},"none":null},"d":[],"e":{}}', "a", {"a.b.c": 0, "d": "[]"}),
    "the last value keeps a name": repeated("user", "ada", "bob", keeps="bob"),
    "the last level": repeated("level", "info", "error", keeps="error"),
    "a named level after a number": repeated("level", 30, "error", keeps="error"),
    "a level before another word": repeated("level", "error", "gold", keeps="error"),
    "a named level before a number": repeated("level", "error", 30, keeps="error"),
    "a level before a small number": repeated("level", 50, 3, keeps=50),
    "a time has no claim to another name": repeated("user", 1_795_507_200, "ada", keeps="ada"),
    "a level has no claim to another name": repeated("user", "error", "ada", keeps="ada"),
    "an empty value may keep a name": repeated("user", "ada", "", keeps=""),
    "an empty value gets no other name": ('{"msg":"a","user":"","user":"ada"}', "a", {"user": "ada"}),
    "null displaces nothing": ('{"msg":"a","user":"ada","user":null}', "a", {"user": "ada"}),
}


def by_each_route(line, text, fields):
    record = Stored(line if text is WHOLE else text, fields=fields)
    return [(send(*[line] * count), *[record] * count) for send in (push, upload, collect) for count in (1, MANY)]


test_a_line_gives_its_record_by_each_route_alone_and_among_many = table(
    {name: by_each_route(*row) for name, row in LINES.items()}
)


def record_of(text, clock, fields):
    """A record with a time of day, or None for the time of arrival."""
    if clock is None:
        return Stored(text, ARRIVAL, fields)
    return Stored(text, f"{DAY}T{clock}Z" if "." in clock else f"{DAY}T{clock}.000Z", fields)


def dated(time, name="time"):
    return json.dumps({"msg": "a", name: time})


# A line that is pushed at 08:00, the further arguments of `push`, and its record.
PUSHES = {
    "the line's time wins": (dated(AT_7), {}, ("a", "07:00:00", SHIPPED)),
    "the sender insists": (dated(AT_7), {"query": "time=sender"}, ("a", "08:00:00", {"time": AT_7})),
    "a time without a zone": (dated(AT_7[:-1]), {}, ("a", "08:00:00", {"time": AT_7[:-1]})),
    "a date may be that of an order": (dated(AT_7, "date"), {}, ("a", "08:00:00", {"date": AT_7})),
    "a future time": (dated("2099-01-01T00:00:00Z"), {}, ("a", "08:00:00", {"time": "2099-01-01T00:00:00Z"})),
    "a truncated time": (dated(AT_8), {"delay_ns": 999 * 10**6}, ("a", "08:00:00.999", {})),
    "a rounded time": (dated(AT_8), {"delay_ns": -500 * 10**6}, ("a", "07:59:59.500", {})),
    "a second late": (dated(AT_8), {"delay_ns": 10**9}, ("a", "08:00:00", {"timestamp": str(TIME_NS + 10**9)})),
    "under a millisecond late": (dated(f"{DAY}T07:59:59.999001Z"), {}, ("a", "07:59:59.999", {})),
    "a millisecond late": (dated(f"{DAY}T07:59:59.999Z"), {}, ("a", "07:59:59.999", SHIPPED)),
    "the replaced time displaces nothing": (
        dated(AT_7),
        {"metadata": {"timestamp": "noon"}},
        ("a", "07:00:00", {"timestamp": "noon", "timestamp_extracted": str(TIME_NS)}),
    ),
    "Serilog's default level": (dated(AT_7, "@t"), {}, ("a", "07:00:00", SHIPPED | {"level": "info"})),
    "an access line": (ACCESS, {}, (ACCESS, "07:00:00", ACCESS_FIELDS | SHIPPED)),
    "logfmt": (f"ts={AT_8} msg=a n=1", {}, (f"ts={AT_8} msg=a n=1", "08:00:00", {"n": 1})),
    "members beside labels": (
        '{"msg":"a","status":200,"app":"line"}',
        {"labels": {"status": "200", "app": "label"}},
        ("a", "08:00:00", {"status": "200", "app": "label", "app_extracted": "line"}),
    ),
    "pairs beside labels": (
        "up port=80 n=2",
        {"labels": {"port": "80", "n": "1"}},
        ("up port=80 n=2", "08:00:00", {"port": "80", "n": "1", "n_extracted": 2}),
    ),
    "an object without a text": ('{"n": 1}', {}, ('{"n": 1}', "08:00:00", {"n": 1})),
    "no parsing": (dated(AT_7), {"query": "parse=none"}, (dated(AT_7), "08:00:00", {})),
    "a blank line": ("", {}, (" ", "08:00:00", {})),
    "a blank line shows its metadata": ("", {"metadata": {"msg": "a"}}, ('{"msg":"a"}', "08:00:00", {"msg": "a"})),
}


test_a_pushed_line_gives_its_record_alone_and_among_many = table(
    {
        name: [(push(*[line] * count, **options), *[record_of(*record)] * count) for count in (1, MANY)]
        for name, (line, options, record) in PUSHES.items()
    },
)


def syslog(line, time, **fields):
    """A row for a line behind a prefix of 08:00."""
    whole = f"{AT_8} web-1 shop[7]: {line}"
    return "/v1/ingest", whole, [(whole, time, {"host": "web-1", "program": "shop"} | fields)]


def uploaded(line, time, fields, *, query=""):
    """A row for a line that is stored whole."""
    return f"/v1/ingest?{query}", line, [(line, time, fields)]


def shipped(line, time, fields, outer=None):
    """A row for a line in a shipper's record of 08:00, which may have further members."""
    return "/v1/ingest", {"@timestamp": AT_8, "message": line} | (outer or {}), [(line, time, fields)]


def form(members, text, **fields):
    """A row for a form of Python's HTTPHandler."""
    body = urlencode({"levelname": "INFO", "created": TIME_NS / 1e9} | members)
    return "/v1/ingest", body, [(text, "08:00:00", {"levelname": "INFO"} | fields)]


INNER = f"time={AT_7} msg=a"
COLLIDED = {"a.b": 1, "a.b_extracted": 2}
CRON = f"{DAY}T09:00:00.000000+01:00 pluto cron[7]: ran"
NO_COLON = f"{DAY}T09:00:00.000000+01:00 pluto billing invoice sent"
# A path, a body, and its records.
BODIES = {
    "an inner time replaces syslog's": syslog(dated(AT_7), "07:00:00"),
    "a time without a zone does not": syslog(dated(AT_7[:-1], "ts"), "08:00:00", ts=AT_7[:-1]),
    "a date does not": syslog(dated(AT_7, "date"), "08:00:00", date=AT_7),
    "a line contradicts its prefix": syslog(
        '{"msg":"a","host":"web-1","program":"cart"}', "08:00:00", program="cart", **{"prefix.program": "shop"}
    ),
    "a date is better than no time": ("/v1/ingest", dated(AT_7, "date"), [("a", "07:00:00", {})]),
    "the zone of the upload": uploaded(f'ts="{DAY} 09:00:00" msg=a', "08:00:00", {}, query="tz=Europe/Berlin"),
    "a sentence is no prefix": uploaded(f"{AT_8} backup failed: no space", "08:00:00", {}),
    "the time of a prefix stands": uploaded(
        f"web-1  | {AT_8} {dated(AT_7)}", "08:00:00", {"container": "web-1", "time": AT_7}
    ),
    "the time of a runtime stands": (
        "/v1/ingest",
        f"{AT_8} stdout F {dated(AT_7)}",
        [("a", "08:00:00", {"stream": "stdout", "time": AT_7})],
    ),
    "the innermost text gives the time and the level": (
        "/v1/ingest",
        {"PRIORITY": "6", "log": json.dumps({"msg": f"{AT_7} ERROR a"})},
        [(f"{AT_7} ERROR a", "07:00:00", {"PRIORITY": "6", "level": "error"})],
    ),
    "a prefix without a colon needs a known host": (
        "/v1/ingest",
        f"{NO_COLON}\n{CRON}\n{NO_COLON}",
        [
            (NO_COLON, "08:00:00", {}),
            (CRON, "08:00:00", {"host": "pluto", "program": "cron"}),
            (NO_COLON, "08:00:00", {"host": "pluto", "program": "billing"}),
        ],
    ),
    "a visitor's agent gives no pairs": shipped(
        f'{ACCESS} "-" "a user=eve"', "07:00:00", ACCESS_FIELDS | {"agent": "a user=eve", "@timestamp": AT_8}
    ),
    "Compose's time before a text": shipped(f"web-1  | {AT_7} paid", "08:00:00", {"container": "web-1"}),
    "Compose's time before JSON": shipped(
        f'web-1  | {AT_7} {{"msg":"a"}}', "07:00:00", {"container": "web-1", "@timestamp": AT_8}
    ),
    "a nested name meets a dotted one": shipped('{"a":{"b":2}}', "08:00:00", COLLIDED, {"a.b": 1}),
    "a dotted name meets a nested one": shipped('{"a.b":2}', "08:00:00", COLLIDED, {"a": {"b": 1}}),
    "two objects agree": shipped('{"a":{"b":1,"c":2}}', "08:00:00", {"a.b": 1, "a.c": 2}, {"a": {"b": 1}}),
    "names meet within a line": shipped('{"a":{"b":1},"a.b":2}', "08:00:00", COLLIDED | {"n": 1}, {"n": 1}),
    "names meet within a member": shipped(
        '{"k":{"a":{"b":1},"a.b":2}}', "08:00:00", {"n": 1, "k.a.b": 1, "k.a.b_extracted": 2}, {"n": 1}
    ),
    "a shipper's time yields": (
        "/v1/ingest",
        {"@timestamp": AT_8, "message": INNER},
        [(INNER, "07:00:00", {"@timestamp": AT_8})],
    ),
    "an application's time stands": (
        "/v1/ingest",
        {"ts": AT_8, "message": INNER},
        [(INNER, "08:00:00", {"time": AT_7})],
    ),
    "a level shows an application": (
        "/v1/ingest",
        {"@timestamp": AT_8, "level": "info", "message": INNER},
        [(INNER, "08:00:00", {"level": "info", "time": AT_7})],
    ),
    "a date and a time of day": ("/v1/ingest", {"msg": "a", "date": DAY, "time": "08:00:00"}, [("a", "08:00:00", {})]),
    "a time that says more": ("/v1/ingest", dated(f"{AT_8} (retry)"), [("a", "08:00:00", {"time": f"{AT_8} (retry)"})]),
    "a zone": ("/v1/ingest?tz=Europe/Berlin", dated(f"{DAY} 09:00:00"), [("a", "08:00:00", {})]),
    "a pair beside a default": (
        "/v1/ingest?field.env=prod",
        "done env=test",
        [("done env=test", None, {"env": "prod", "env_extracted": "test"})],
    ),
    "a named text is not parsed": (
        "/v1/ingest?msg_field=note",
        {"msg": "usual", "note": "a=1 b=2"},
        [("a=1 b=2", None, {"msg": "usual"})],
    ),
    "a usual text stands in": ("/v1/ingest?msg_field=note", {"msg": "usual"}, [("usual", None, {})]),
    "an unreadable named time": (
        "/v1/ingest?time_field=r.seen",
        {"msg": "a", "r": {"seen": "soon", "n": 1}},
        [("a", None, {"r.seen": "soon", "r.n": 1})],
    ),
    "an envelope": (
        "/v1/ingest",
        {"env": "prod", "logs": ["a", {"msg": "b"}]},
        [(text, None, {"env": "prod"}) for text in "ab"],
    ),
    "a form with traces": form(
        {"msg": "%s", "message": "done", "args": "(1,)", "exc_text": "trace", "stack_info": "stack"},
        "done\ntrace\nstack",
    ),
    "a form with empty attributes": form(
        {"msg": "a", "msecs": "0", "exc_info": "None", "user": "None"}, "a", user="None"
    ),
    "too few arguments": form({"msg": "%s %s", "args": "(1,)"}, "%s %s", args="(1,)"),
    "too wide a placeholder": form({"msg": "%9999d", "args": "(1,)"}, "%9999d", args="(1,)"),
    "broken arguments": form({"msg": "%s", "args": "(1,"}, "%s", args="(1,"),
    "the names of both of Loki's APIs": (
        "/loki/api/v1/push",
        {
            "streams": [
                {
                    "stream": {"app": "web"},
                    "labels": '{dir="C:\\logs"}',
                    "values": [[str(TIME_NS), "b"]],
                    "entries": [{"ts": AT_7, "line": "a", "n": 1}],
                }
            ]
        },
        [
            ("b", "08:00:00", {"app": "web", "dir": "C:\\logs"}),
            ("a", "07:00:00", {"app": "web", "dir": "C:\\logs", "n": 1}),
        ],
    ),
    "Loki's early name of the time": (
        "/loki/api/v1/push",
        {"streams": [{"entries": [{"timestamp": AT_8, "line": "a"}]}]},
        [("a", "08:00:00", {})],
    ),
    "an Elasticsearch document": (
        "/elastic/logs/_doc",
        {"@timestamp": AT_8, "message": "a n=1"},
        [("a n=1", "08:00:00", {"n": 1, "_index": "logs"})],
    ),
    "OTLP": (
        "/v1/logs",
        {
            "resourceLogs": [
                {"scopeLogs": [{"logRecords": [{"timeUnixNano": TIME_NS, "body": {"stringValue": "a n=1"}}]}]}
            ]
        },
        [("a n=1", "08:00:00", {"n": 1})],
    ),
    "a single post is not parsed": ("/facade", {"msg": INNER}, [(INNER, None, {})]),
    "our batch is not parsed": ("/v1/messages", [{"msg": INNER, "fields": {"n": 1}}], [(INNER, None, {"n": 1})]),
}


test_a_body_gives_its_records = table(
    {
        name: (post(path, body, FORM if type(body) is str else JSON), *(record_of(*record) for record in records))
        for name, (path, body, records) in BODIES.items()
    }
)
