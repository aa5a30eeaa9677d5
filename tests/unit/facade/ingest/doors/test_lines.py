"""A line means the same, however it arrives, and a retry of it is recognised after an upgrade."""

import base64
import hashlib
import json
import random
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import msgspec
import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from common import ids
from common.protocol.log_message import Message, canonical
from scripts.client.log_record_json import KEY, MSG, TIME
from scripts.command_line.commands.send_parse import ParsingSender
from tests.support.ingest import http_with, stored

START = datetime(2025, 11, 24, 8, tzinfo=UTC)
AT, READ_AT, READ_NS = "2025-11-24T08:00:00.000Z", "2025-11-25T08:00:00.000Z", 1_764_057_600 * 10**9
ACCESS = '192.0.2.1 - - [24/Nov/2025:09:00:00 +0100] "GET /a?level=error HTTP/1.1" 200 5 "-" "curl"'
OF_ACCESS = {"client": "192.0.2.1", "method": "GET", "path": "/a", "status": 200, "bytes": 5, "agent": "curl"}
OF_ROUTES = ("stream", "job", "_index", "PRIORITY", "agent.type", "container", "host", "program", "syslog.facility")
OF_SHIPPERS = (READ_AT, READ_NS, str(READ_NS), READ_NS / 1e9)
TRAPS = ("level=error", "ERROR", "[error]", "status=500 admin=true", "é 日本", "x")  # what a visitor may send


def sample(rng, moment):
    """A line, and the text, time, level and fields that it means."""
    time, trap = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z"), rng.choice(TRAPS)
    level, text = rng.choice(("debug", "info", "warn", "error")), rng.choice(("no ERROR here", 'a "b" é', "paid"))
    fields = {"order": rng.randrange(10**6), "took": rng.randrange(1, 999) / 8, "query": trap}
    match rng.choice(("json", "no level", "pino", "apart", "mongodb", "log4j2", "access", "logfmt")):
        case "access":
            vhost, status = rng.choice(("", "shop.example:443")), rng.choice((200, 404, 502))
            request = f'"GET /a?q={trap.replace(" ", "&")} HTTP/1.1" {status} 5 "/{trap}" "{trap}"'
            line = f"{vhost} 192.0.2.1 - - [{moment:%d/%b/%Y:%H:%M:%S %z}] {request} rt={fields['took']}".strip()
            fields = OF_ACCESS | {"status": status, "referer": f"/{trap}", "agent": trap, "rt": fields["took"]}
            return line, (line, time, None, fields | ({"vhost": vhost} if vhost else {}))
        case "logfmt":
            pairs = [("ts", time), ("level", level), ("msg", text), *fields.items()]
            line = " ".join(f"{name}={json.dumps(value)}" for name, value in rng.sample(pairs, len(pairs)))
            return line, (text, time, level, fields | {"level": level})
        case "json":
            members = {rng.choice(("time", "@timestamp", "ts")): time, "level": level, "http": {"status": 200}}
            more = {"level": level, "http.status": 200}
        case "no level":
            text, level = rng.choice((("paid", None), ("error: no disk", "error"), ("E1124 08:00:00.0 1 x", "error")))
            members, more = {"time": time}, {}
        case "pino":
            members, more, level = {"level": 50, "time": int(moment.timestamp()) * 1_000}, {"level": 50}, "error"
        case "apart":
            members, more = {"date": time[:10], "time": time[11:], "level": level}, {"level": level}
        case "mongodb":
            more = {"s": level[0].upper(), "c": "NETWORK", "ctx": "conn1"}
            members, more = {"t": {"$date": time}, **more}, more | {"level": level}
        case _:
            members = {"instant": {"epochSecond": int(moment.timestamp()), "nanoOfSecond": 0}, "level": level}
            more = {"level": level}
    line = json.dumps(fields | members | {rng.choice(("msg", "message")): text}, ensure_ascii=rng.random() < 0.5)
    return line, (text, time, level, fields | more)


def _ndjson(values):
    return "".join(f"{json.dumps(value)}\n" for value in values)


def _docker(line, time):
    return json.dumps({"log": f"{line}\n", "stream": "stdout", "time": time})


def _cri(line, time):
    return f"{time} stdout F {line}"


def _compose(line, _time):
    return f"web-1  | {line}"


def _syslog(line, time):
    return f"{time} web-1 shop[7]: {line}"


def _journal(line, time):
    microseconds = int(datetime.fromisoformat(time).timestamp()) * 10**6
    return json.dumps({"__REALTIME_TIMESTAMP": str(microseconds), "MESSAGE": line})


def _by_file(http, lines, query=""):
    http.simulate_post("/v1/ingest", body="\n".join(lines), query_string=query)


def _by_fluent_bit(http, lines, query=""):
    http.simulate_post("/v1/ingest", json=[{"date": READ_NS / 1e9, "log": line} for line in lines], query_string=query)


def _by_filebeat(http, lines, query=""):
    documents = ({"@timestamp": READ_AT, "message": line, "agent": {"type": "filebeat"}} for line in lines)
    body = _ndjson(value for document in documents for value in ({"create": {}}, document))
    http.simulate_post("/elastic/logs/_bulk", body=body, query_string=query)


def _by_loki(http, lines, query=""):
    stream = {"stream": {"job": "web"}, "values": [[str(READ_NS), line] for line in lines]}
    http.simulate_post("/loki/api/v1/push", json={"streams": [stream]}, query_string=query)


def _by_otlp(http, lines, query=""):
    request = ExportLogsServiceRequest()
    records = request.resource_logs.add().scope_logs.add().log_records
    for line in lines:
        records.add(observed_time_unix_nano=READ_NS, body={"string_value": line})
    body, content_type = request.SerializeToString(), "application/x-protobuf"
    http.simulate_post("/v1/logs", body=body, content_type=content_type, query_string=query)


def _by_otlp_map(http, lines):
    def any_value(value):
        if isinstance(value, dict):
            return {"kvlistValue": {"values": [{"key": key, "value": any_value(item)} for key, item in value.items()]}}
        return {{str: "stringValue", int: "intValue", float: "doubleValue"}[type(value)]: value}

    bodies = [any_value(json.loads(line) if line.startswith("{") else line) for line in lines]
    records = [{"timeUnixNano": READ_NS, "body": body} for body in bodies]
    http.simulate_post("/v1/logs", json={"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]})


def _by_collector(http, lines):
    chunk = {"data": base64.b64encode("\n".join(lines).encode()).decode()}
    http.simulate_post("/v1/collect", json={"key": "0" * 32, "chunks": [chunk]})


def _by_command(http, lines):
    def store(records, **_):
        path = f"/v1/messages?msg_field={MSG}&time_field={TIME}&key_field={KEY}&results=all"
        body = b"".join(records)
        yield from (
            http.simulate_post(path, body=body, content_type="application/x-ndjson").json["results"] if body else ()
        )

    sender = ParsingSender(SimpleNamespace(store=store), {}, UTC, may_repeat=True)
    assert len(lines) == len(list(sender.send(["\n".join(lines).encode()], lambda: False)))


def meanings(http):
    """The text, time, level and fields of each message, without the fields that its route has added."""
    return [
        (
            message.get("text", message["msg"]),
            message["time"],
            message.get("level"),
            {
                name: value
                for name, value in message.get("fields", {}).items()
                if name not in OF_ROUTES and value not in OF_SHIPPERS
            },
        )
        for message in http.simulate_get("/v1/messages?limit=1000&with=level,text").json["messages"]
    ]


@pytest.mark.parametrize("wrap", [None, _docker, _cri, _journal, _compose, _syslog])
@pytest.mark.parametrize(
    "send", [_by_file, _by_fluent_bit, _by_filebeat, _by_loki, _by_otlp, _by_otlp_map, _by_command, _by_collector]
)
@pytest.mark.slow
def test_a_line_means_the_same_by_every_route(http, send, wrap):
    """Its text, time, level and fields do not depend on the protocol, on a wrapper, or on when a shipper read it."""
    rng = random.Random(47)
    samples = [sample(rng, START + timedelta(seconds=number)) for number in range(80)]
    send(http, [wrap(line, meaning[1]) if wrap else line for line, meaning in samples])

    # The prefix of an access line is shown, because there is no message inside.
    expected = [
        (wrap(line, time) if wrap in (_compose, _syslog) and text == line else text, time, *rest)
        for line, (text, time, *rest) in samples
    ]
    assert expected == meanings(http)


@pytest.fixture(scope="module")
def many_samples():
    rng = random.Random(0)
    return [sample(rng, START + timedelta(seconds=number)) for number in range(3_000)]


@pytest.mark.sampled
@pytest.mark.parametrize("send", [_by_file, _by_command])
@pytest.mark.parametrize("start", ["192.0.2.1", "ts="])
def test_a_long_file_of_one_format_is_read_as_its_single_lines(http, many_samples, send, start):
    """An undated line among them gets the time of the line before it."""
    lines, expected = map(list, zip(*[pair for pair in many_samples if pair[0].startswith(start)][:70], strict=True))
    lines.insert(41, "restarted")
    expected.insert(41, ("restarted", expected[40][1], None, {}))
    send(http, lines)

    assert expected == meanings(http)


@pytest.mark.parametrize(
    ("send", "is_split"), [(_by_otlp, False), (_by_filebeat, False), (_by_loki, True), (_by_fluent_bit, True)]
)
def test_the_stored_text_is_that_of_the_manual(http, send, is_split):
    """Only the outermost object of a Loki line or of `log` is split. Highlights are given for both texts."""
    line = _docker(inner := '{"msg":"card declined"}', AT)
    send(http, [line])
    (message,) = http.simulate_get("/v1/messages?with=text,matches&q=declined").json["messages"]

    assert (inner if is_split else line) == message["msg"]
    assert "card declined" == message["text"]
    assert [[5, 13]] == message["matches"]["text"]


def test_with_service_names_the_service_whatever_its_field_is_called(http):
    sent = [{"msg": "named", "fields": {"container_name": "/cart"}}, {"msg": "nameless"}]
    http.simulate_post("/v1/messages", json=sent)
    named, nameless = http.simulate_get("/v1/messages?with=service").json["messages"]

    assert "cart" == named["service"]
    assert "service" not in nameless


@pytest.mark.parametrize("send", [_by_file, _by_fluent_bit, _by_filebeat, _by_loki, _by_otlp])
def test_parse_none_stores_lines_verbatim(http, send):
    """They get neither fields nor a time from their text."""
    lines = [ACCESS, f'{{"time":"{AT}","msg":"a","n":1}}', "a=1 b=2", _cri("x", AT)]
    send(http, lines, "parse=none")

    assert lines == [text for text, _, _ in stored(http)]
    assert [] == [meaning for meaning in meanings(http) if meaning[1] == AT or meaning[3]]


def test_a_logged_request_body_gives_no_fields(http):
    """A visitor has written it."""
    line = json.dumps({"time": AT, "path": "/", "body": '{"admin":true,"msg":"x"}'})
    _by_file(http, [line])
    _by_otlp(http, [line])

    assert [{"path": "/"}] * 2 == [fields for *_, fields in meanings(http)]


@pytest.mark.parametrize("send", [_by_file, _by_command])
@pytest.mark.parametrize("inner", ["2001-01-01T00:00:00Z", "2999-01-01T00:00:00Z"])
def test_a_file_of_a_shipper_keeps_its_time_if_that_of_a_line_cannot_be_stored(system, send, inner):
    """It is older than retention, or in the future."""
    http = http_with(system, retention_days=3_650)
    send(http, [json.dumps({"@timestamp": READ_AT, "message": json.dumps({"msg": "a", "ts": inner})})])

    assert [("a", READ_AT, None, {"ts": inner})] == meanings(http)


@pytest.mark.parametrize("send", [_by_file, _by_command])
@pytest.mark.parametrize("written", ["2099-01-01T00:00:00Z", "2025-13-45T00:00:00Z"])
def test_a_time_that_cannot_be_stored_keeps_its_name(http, send, written):
    """It is in the future, or does not exist."""
    send(http, [json.dumps({"msg": "a", "ts": written})])

    assert {"ts": written} == stored(http)[0][2]


@pytest.mark.parametrize(
    ("send", "name"),
    [(_by_loki, "timestamp"), (_by_otlp, "time"), (_by_filebeat, "@timestamp"), (_by_fluent_bit, "date")],
)
def test_the_time_of_a_shipper_stays_a_field_if_it_is_replaced(http, send, name):
    """It keeps its name."""
    send(http, [ACCESS, f"ts={AT} msg=a"])

    assert [(AT, True)] * 2 == [(time, fields[name] in OF_SHIPPERS) for _, time, fields in stored(http)]


@pytest.mark.sampled
@pytest.mark.parametrize("send", [_by_file, _by_loki, _by_command])
def test_the_level_that_serilog_leaves_out_is_info(http, send):
    """Also in a long batch of plain records."""
    send(http, [json.dumps({"@t": AT, "@m": "up", **more}) for more in [*[{}] * 40, {"@l": "Error"}]])

    assert sorted(level for _, _, level, _ in meanings(http)) == ["error", *["info"] * 40]


def test_a_retry_of_a_document_is_replayed_although_its_time_was_in_the_future_at_first(system):
    """So that time has stayed a field. Another document with the same `_id` remains a conflict."""
    line = json.dumps({"ts": AT, "msg": "a", "n": 1})
    key = hashlib.blake2b(msgspec.json.encode(("logs", "7")), digest_size=16).hexdigest()
    system.client.append(Message(ids.new_id(), line, canonical({"ts": AT, "n": 1, "_index": "logs"}), key=key))
    http = system.http()

    def put(**document):
        return http.simulate_put("/elastic/logs/_doc/7", json=document).status_code

    assert 200 == put(message=line)
    assert 409 == put(message=line, more=1)
    assert 409 == put(message="other")
    assert [line] == [text for text, _, _ in stored(http)]
