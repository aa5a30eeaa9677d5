"""The time, the level, the service and the host that a line gives."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from common.query.values.text_normalisation import HOST_NOTE, SERVICE_NAME_NOTE, SERVICE_NOTE
from tests.support.bodies import EARLIER, NDJSON, TEXT, TIME, TIME_NS, collect, compact, messages, push, ship, upload
from tests.support.tables import ARRIVAL, Having, Stored, table

ACCESS = '::1 - - [24/Nov/2025:07:00:00 +0000] "GET / HTTP/1.1" 200 1'
OF_ACCESS = {"client": "::1", "method": "GET", "path": "/", "status": 200, "bytes": 1}
UNUSUAL = [
    ({"timestamp": "2025-11-24 08:00:00.000 UTC", "error_severity": "ERROR"}, "error"),
    ({"timestamp": "2025-11-24 09:00:00.000 CET", "error_severity": "LOG"}, "info"),
    ({"t": {"$date": {"$numberLong": "1763971200000"}}, "s": "D2", "c": "-", "ctx": "main"}, "debug"),
    ({"date": TIME, "service": "shop", "status": "error"}, "error"),
    ({"date": TIME, "service": "shop", "status": "error", "severity": "info"}, "info"),
    ({"date": TIME, "job_id": 7, "status": "error", "s": "E"}, None),
    ({"date": "2025-11-24", "time": "09:00:00", "tz": "+0100"}, None),
    ({"T": TIME, "L": "WARN", "M": "a"}, "warn"),
    ({"time": TIME, "record": {"level": {"name": "ERROR", "no": 40}}}, "error"),
    ({"Date": "24.11.2025", "Time": "08:00:00,000"}, None),
    ({"timestamp": {"seconds": 1763971200, "nanos": 0}, "time": {"took": 1}}, None),
    ({"datetime": {"date": "2025-11-24 09:00:00.000000", "timezone": "+01:00"}, "level": 400}, "error"),
]
OF_SYSLOG = {"host": "web", "program": "shop", "syslog.facility": "user"}
PREFIXED = [
    (
        f"{TIME} heroku[router]: at=error dyno=web.1",
        "error",
        {"process": "router", "at": "error", "dyno": "web.1", "level": "error"},
    ),
    (
        '[24/Nov/2025 08:00:00] "GET /ERROR?level=error HTTP/1.1" 200 5',
        None,
        {"method": "GET", "path": "/ERROR", "status": 200, "bytes": 5},
    ),
    (f'<11>{TIME} web shop[7]: {{"msg":"a","n":1}}', "error", OF_SYSLOG | {"syslog.severity": "3", "n": 1}),
    (
        f'<14>1 {TIME} web shop 7 - - {{"msg":"a","level":"warn"}}',
        "warn",
        OF_SYSLOG | {"syslog.severity": "6", "level": "warn"},
    ),
    ("2025/11/24 08:00:00 msg=a status=500", None, {"status": 500}),
    (f'{TIME} ERROR app: {{"msg":"a"}}', "error", {}),
    (f"{TIME} n=1 created=2020-01-01T00:00:00Z", None, {"n": 1, "created": "2020-01-01T00:00:00Z"}),
    ('{"date":"Nov 24, 2025","time":"8:00:00 AM","msg":"a"}', None, {}),
]

test_unusual_lines_give_their_time_and_their_level = table(
    {
        "members": [(upload({"message": "a"} | members), Stored("a", TIME, level=level)) for members, level in UNUSUAL],
        "a prefix": [
            (
                ship({"message": line}),
                Stored(line, TIME, fields, level),
            )
            for line, level, fields in PREFIXED
        ],
        "Serilog means info": (upload({"@t": TIME, "@m": "paid"}), Stored(fields={"level": "info"})),
        "unless its text has a level": (upload({"@t": TIME, "@m": "ERROR failed"}), Stored(fields={}, level="error")),
        "or it names an unknown one": (
            upload({"@t": TIME, "@m": "a", "@l": "Verbose?"}),
            Stored(fields={"@l": "Verbose?"}),
        ),
        "no level without its logger": (
            upload({"msg": "a", "at": "error", "s": "x"}),
            Stored(fields={"at": "error", "s": "x"}),
        ),
        "the journal's default agrees": (
            upload({"msg": "INFO started", "PRIORITY": "6"}),
            Stored(fields={"PRIORITY": "6"}),
        ),
        "no level beside that of the envelope": (
            ship({"level": "info", "logs": [{"msg": "a", "status": "error", "service": "web"}]}),
            Stored(fields={"status": "error", "service": "web", "level": "info"}),
        ),
    }
)

NO_TIMESTAMPS = [12.5, 150_000_000, True, "08:15", "1960-01-01", "1985-01-01", "202601020815"]
DOUBTFUL = [
    {"time": "2025-11-24 07:00:00"},
    {"time": "2999-01-01T00:00:00Z"},
    {"ts": "2001-01-01T00:00:00Z"},
    {"created": EARLIER},
    {"date": EARLIER},
]
MORE_THAN_TIMES = [
    ({"t": f"[ann] {TIME}"}, {"t": f"[ann] {TIME}"}),
    ({"t": "2025-11-24 08:00:00 PST"}, {"t": "2025-11-24 08:00:00 PST"}),
    ({"t": f"{TIME} by ann"}, {"t": f"{TIME} by ann"}),
    ({"date": "2025-11-24", "time": "08:00 to 09:00"}, {"date": "2025-11-24", "time": "08:00 to 09:00"}),
    ({"t": {"$date": TIME, "by": "ann"}}, {"t.$date": TIME, "t.by": "ann"}),
]
INNER = compact({"msg": "a", "ts": EARLIER})
YESTERDAY = datetime.now(UTC) - timedelta(days=1)
SYSLOG = f"<14>{YESTERDAY:%b %d} 06:00:00 web-1 shop[7]: "

test_the_most_certain_time_wins = table(
    {
        "no timestamp": [
            (upload({"msg": "a", "time": other, "created": TIME}), Stored("a", TIME, {"time": other}))
            for other in NO_TIMESTAMPS
        ],
        "a doubtful time stays a field": [
            (push({"msg": "a"} | members).under(retention_days=3_650), Stored("a", TIME, members))
            for members in DOUBTFUL
        ],
        "more than a time stays a field": [
            (send({"msg": "a"} | members), Stored("a", fields=Having(**fields)))
            for members, fields in MORE_THAN_TIMES
            for send in (upload, push)
        ],
        "the text of an application has none": [
            (
                send({"timestamp": EARLIER, "level": "info", "message": '{"time":"2020-01-01T00:00:00Z"}'}),
                Stored(time=EARLIER),
            )
            for send in (upload, push)
        ],
        "that of a member": (ship({"message": INNER}), Stored(INNER, EARLIER, {})),
        "too early for a rounded time": (
            push({"msg": "a", "time": "2025-11-24T08:00:00Z"}, delay_ns=-501 * 10**6),
            Stored("a", TIME),
        ),
        "a replaced time belongs only to its record": (
            push(INNER, {"msg": "b"}),
            Stored("a", EARLIER, {"timestamp": str(TIME_NS)}),
            Stored("b", TIME, {}),
        ),
        "an equal inner time is no field": (
            ship({"ts": "2025-11-24T07:00:00.000999999Z", "message": INNER}),
            Stored(fields={}),
        ),
        "another one is": (ship({"ts": "2025-11-24T07:00:00.001Z", "message": INNER}), Stored(fields={"ts": EARLIER})),
        "a named time": (ship({"@timestamp": TIME, "message": INNER}, "time_field=@timestamp"), Stored(time=TIME)),
        "a named time beside an access line": (
            ship({"log": ACCESS, "date": TIME}, "time_field=date"),
            Stored(ACCESS, TIME, OF_ACCESS),
        ),
        "a named text has none": [
            (ship({"log": ACCESS, "date": TIME}, "msg_field=log"), Stored(ACCESS, TIME, {})),
            (messages({"log": ACCESS, "date": TIME}, "msg_field=log&time_field=date"), Stored(ACCESS, TIME, {})),
        ],
        "a doubtful pair after syslog's time": [
            (upload(f"{TIME} web-1 shop[7]: msg=a {pair}"), Stored(time=TIME))
            for pair in (f"date={EARLIER}", f"ts={EARLIER[:-1]}")
        ],
        "a time without a year yields to one without a zone": [
            (send(SYSLOG + INNER.replace("Z", "")), Stored(time=EARLIER))
            for send in (upload, lambda line: ship([{"message": line}]))
        ],
        "syslog's time belongs only to its record": (
            ship([{"message": f"{SYSLOG}paid"}, {"message": '{"msg":"a"}'}]),
            Stored(time=f"{YESTERDAY:%Y-%m-%d}T06:00:00.000Z", fields=Having(program="shop")),
            Stored(time=ARRIVAL),
        ),
        "it does not replace a shipper's": (push(f"{SYSLOG}paid"), Stored(time=TIME)),
        "a relayed line": (
            upload(f'{TIME} relay-1 relay[1]: {{"msg":"{EARLIER} web-1 shop[7]: paid"}}'),
            Stored(time=TIME),
        ),
        "an impossible date": (
            upload(f"{TIME} web-1 shop[7]: {ACCESS.replace('24/Nov', '31/Nov')}"),
            Stored(time=TIME),
        ),
    }
)

COLLISIONS = [
    ({"ecs": {"version": "8"}}, {"ecs.version": "1"}, {"ecs.version": "8", "ecs.version_extracted": "1"}),
    ({"ecs": {"version": "8"}}, {"ecs": {"version": "1"}}, {"ecs.version": "8", "ecs.version_extracted": "1"}),
    ({"a": 1, "a_extracted": 2}, {"a": 3}, {"a": 1, "a_extracted": 2, "a_extracted_extracted": 3}),
    (
        {"log": {"offset": 1}, "n": "1"},
        {"log": {"level": "warn", "offset": 2}, "n": 1},
        {"log.offset": 1, "n": "1", "log.level": "warn", "log.offset_extracted": 2},
    ),
    ({"n": 1, "n_extracted": "2"}, {"n": 2}, {"n": 1, "n_extracted": "2"}),
]

test_a_member_neither_replaces_an_outer_field_nor_is_lost = table(
    {
        "of a record": [
            (ship(outer | {"message": compact({"msg": "a"} | inner)}), Stored(fields=fields))
            for outer, inner, fields in COLLISIONS
        ],
        "of an envelope": [
            (ship(outer | {"logs": [{"message": compact({"msg": "a"} | inner)}]}), Stored(fields=fields))
            for outer, inner, fields in COLLISIONS[:3]
        ],
        "pairs leave room for labels and three notes": (
            ship({"env": "prod", "logs": [{"msg": "done a=1 b=1 c=1 d=1 e=1 f=1", "own": 1}]}).under(fields=7),
            Stored(fields={"own": 1, "a": 1, "b": 1, "env": "prod"}),
        ),
        "only the outermost object is split": (push({"log": '{"msg": "a"}'}), Stored('{"msg": "a"}', shown="a")),
    }
)

UNKNOWN = "unknown_service"
# The pairs in a text, the fields beside it, and the notes that the record gets.
NOTES = [
    ({"user": "ada"}, {"app": "web"}, {}),
    ({"service": "db"}, {}, {SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
    ({"service": "db"}, {"app": "web"}, {SERVICE_NOTE: "web", SERVICE_NAME_NOTE: "web"}),
    ({"service": "db"}, {"app": ""}, {SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
    ({"app": "db"}, {}, {SERVICE_NOTE: UNKNOWN, SERVICE_NAME_NOTE: UNKNOWN}),
    ({"service": "db"}, {"app": "", "container": "web"}, {SERVICE_NOTE: "web", SERVICE_NAME_NOTE: "web"}),
    ({"job": "backup"}, {}, {SERVICE_NOTE: "backup", SERVICE_NAME_NOTE: "backup"}),
    ({"job": "backup", "service": "db"}, {}, {SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
    ({"job": "backup"}, {"program": "cron"}, {SERVICE_NOTE: "cron", SERVICE_NAME_NOTE: UNKNOWN}),
    ({"program": "db"}, {}, {SERVICE_NOTE: UNKNOWN}),
    ({"host": "db-1"}, {}, {HOST_NOTE: "db-1"}),
    ({"host": "db-1"}, {"hostname": "web-1"}, {HOST_NOTE: "web-1"}),
    ({"hostname": "db-1"}, {}, {HOST_NOTE: "-"}),
    ({"host": "db-1", "service": "db"}, {}, {HOST_NOTE: "db-1", SERVICE_NOTE: "db", SERVICE_NAME_NOTE: "db"}),
]
JOB = {"msg": "a", "job": "web"}
NOTED = Stored(raw=Having(f'"{SERVICE_NOTE}":"web"'))
PLAIN = Stored(raw='{"job":"web"}')


def with_pairs(pairs, fields):
    return {"msg": " ".join(["done", *(f"{name}={value}" for name, value in pairs.items())])} | fields


def service(name):
    return Stored(raw=Having(f'"{SERVICE_NOTE}":"{name}"'))


@pytest.mark.parametrize(("pairs", "fields", "notes"), NOTES, ids=str)
def test_a_note_keeps_the_true_name_of_what_a_pair_could_pass_for(log, pairs, fields, notes):
    (record,) = log.send(ship(with_pairs(pairs, fields))).records

    assert fields | pairs | notes == json.loads(record.raw)


test_the_service_is_not_taken_from_a_text = table(
    {
        "that of the record": (
            ship({"app": "label", "logs": [{"msg": "done service=db", "app": "own"}]}, "field.app=default"),
            service("own"),
        ),
        "then of its labels": (
            ship({"app": "label", "logs": ["done service=db"]}, "field.app=default"),
            service("label"),
        ),
        "then of the defaults": (upload("done service=db", query="field.app=default"), service("default")),
        "the job of a shipper is a label": (upload(JOB, JOB, content_type=NDJSON), PLAIN, PLAIN),
        "also beside a line": (ship({"message": '{"msg":"a"}', "job": "web"}), PLAIN),
        "that in a file is not": (upload(JOB, JOB, content_type=TEXT), NOTED, NOTED),
        "nor that in a line of a batch": (ship([JOB, compact(JOB)]), PLAIN, NOTED),
        "nor that in a shipped line": (ship({"message": compact(JOB)}), NOTED),
        "nor that of the collector": (collect(JOB), NOTED),
        "nor that in a table": (upload("at,what,job", f"{TIME},a,web", query="msg_field=what&time_field=at"), NOTED),
        "a number is no service": (collect(JOB | {"job": "4711"}), service(UNKNOWN)),
        "a job beside a pair": (collect(JOB | {"msg": "done host=db-1"}), Stored(raw=Having(SERVICE_NOTE, HOST_NOTE))),
    }
)
