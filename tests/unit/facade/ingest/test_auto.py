"""Tests of `/v1/ingest`: facade.ingest.protocols.auto, with the inference and the forms that it uses."""

import gzip
import json
import logging
import uuid
from urllib.parse import urlencode

import pytest

from common.errors import MediaTypeError, TooLargeError
from common.protocol.messages import Code, Failure
from facade.ingest import jsontext
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.protocols import auto
from facade.ingest.protocols.inference import Inference
from facade.ingest.protocols.logfile import LineCounts
from facade.ingest.protocols.urlencoded import FORM_BYTES, MEDIA_TYPE
from facade.ingest.records import gathered
from facade.ingest.sending.batch import CHUNK_MESSAGES
from tests.support.facade import MemorySystem
from tests.support.ingest import stored
from tests.support.memory_node import MemoryNode

TIME, READ_AT = "2025-11-24T08:00:00.000Z", "2025-11-24T08:00:01.000Z"
RECORDS = [{"message": "Grüße", "time": TIME, "n": 1}, {"msg": "b", "ts": 1763971200, "fields": {"n": 2}}]
LINES = "".join(f"{json.dumps(record, ensure_ascii=False)}\n" for record in RECORDS)
LOG = f"[{TIME}] Grüße 100% a+b&c=d\njava.io.IOException: x\n\tat A.b(A.java:1)"


def post(http, body, query="", content_type=MEDIA_TYPE):
    """Post a body, by default as curl labels it."""
    return http.simulate_post(f"/v1/ingest?{query}", body=body, content_type=content_type)


def handler_form(template, *arguments, **more):
    """What Python's HTTPHandler sends."""
    record = logging.LogRecord("shop", logging.ERROR, "shop.py", 1, template, arguments, None)
    return urlencode(vars(record) | {"created": 1763971200.0} | more)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "content_type",
    [pytest.param(MEDIA_TYPE, marks=pytest.mark.slow), pytest.param("application/json", marks=pytest.mark.slow), None],
)
@pytest.mark.parametrize(
    "body",
    [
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
    ],
    ids=["lines", "joined", "array", "utf-16", "wrapped", "data", "in array", "strings", "indented", "wrapped lines"],
)
def test_json_is_recognised_in_every_layout(http, body, content_type):
    """The label does not matter."""
    response = post(http, body, content_type=content_type)

    assert 200 == response.status_code
    assert {"stored": 2} == response.json
    assert [("Grüße", TIME, {"n": 1}), ("b", TIME, {"n": 2})] == stored(http)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "save",
    [
        str.encode,
        lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
        lambda text: text.replace("\n", "\r").encode(),
        lambda text: text.encode("utf-16-le"),
        lambda text: text.encode("cp1252"),
        lambda text: bytes(100) + text.encode(),
        lambda text: gzip.compress(text.encode()),
    ],
)
def test_a_log_file_is_read_however_it_was_saved(http, save):
    """Text and JSON may alternate."""
    assert {"stored": 4, "broken_json": 1} == post(http, save(f'{LOG}\n\n{LINES}{{"broken')).json

    assert [(LOG, TIME, {}), ("Grüße", TIME, {"n": 1}), ("b", TIME, {"n": 2})] == stored(http)[:3]
    assert '{"broken' == stored(http)[3][0]


@pytest.mark.sampled
@pytest.mark.parametrize("count", [2, 900])
def test_the_other_members_of_a_wrapper_are_fields_of_each_record(http, count):
    """Small and large batches are read alike."""
    post(http, json.dumps({"level": "info", "logs": RECORDS[:1] * count}))

    assert [("Grüße", TIME, {"n": 1, "level": "info"})] * count == stored(http)


@pytest.mark.parametrize(
    "record",
    [
        {"msg": "a", "logs": RECORDS},
        {"order": 7, "items": [{"sku": 1}, {"sku": 2}]},
        {"level": 50, "errors": RECORDS},
        {"severity": "error", "items": [{"sku": 1}]},
        {"user": 7, "cart": {"entries": ["a", "b"]}},
    ],
)
def test_a_record_with_an_array_is_not_a_batch(http, record):
    """It stays one message."""
    assert {"stored": 1} == post(http, json.dumps(record)).json


def test_parameters_add_fields_a_zone_and_unusual_names(http):
    """A record's own field wins."""
    body = '2025-11-24 09:00:00 a\n{"m":"b","at":"2025-11-24 09:00:00","service":"own"}'
    post(http, body, "field.service=web&tz=Europe/Berlin&msg_field=m&time_field=at")

    assert [("2025-11-24 09:00:00 a", TIME, {"service": "web"}), ("b", TIME, {"service": "own"})] == stored(http)


def test_unusual_names_may_be_nested(http):
    """As at `/v1/messages`."""
    post(
        http,
        json.dumps({"msg": "other", "r": {"m": "a", "at": "2025-11-24 09:00"}}),
        "msg_field=r.m&time_field=r.at&tz=CET",
    )

    assert [("a", TIME, {"msg": "other"})] == stored(http)


@pytest.mark.sampled
@pytest.mark.parametrize("other", [12.5, 150_000_000, True, "08:15", "1960-01-01", "1985-01-01", "202601020815"])
def test_a_value_that_is_no_timestamp_stays_a_field(http, other):
    """The next member with a usual name has the time."""
    post(http, json.dumps({"msg": "a", "time": other, "created": TIME}))

    assert [("a", TIME, {"time": other})] == stored(http)


def test_the_zone_applies_to_every_form_of_time(http):
    """Also to a date without a time of day."""
    post(http, '{"msg":"a","date":"2025-11-24"}', "tz=-08:00")

    assert [("a", TIME, {})] == stored(http)


@pytest.mark.parametrize("data", [{"app_error": "x"}, {"job_id": 7}, {"app.order": 7}, {"source": {"ip": "10.0.0.7"}}])
def test_an_event_without_a_text_is_not_a_blank_line(http, data):
    """Only what shippers add to every line does not count as data."""
    origin = {"log": {"offset": 1}, "source_type": "file", "container_id": "c", "file_name": "a", "k8s.pod.name": "p"}

    assert {"stored": 0} == post(http, json.dumps({"message": "", **origin})).json
    assert {"stored": 1} == post(http, json.dumps({"message": "", **origin, **data})).json


@pytest.mark.sampled
@pytest.mark.parametrize("count", [1, 10])
@pytest.mark.parametrize(
    "event",
    [
        {"msg": "", "path": "/admin/x", "host": "web-1"},
        {"msg": "", "file": "plan.pdf", "source_type": "file"},
        {"message": " ", "service": "shop", "job": "backup"},
        {"message": "", "stream": "orders"},
        {"message": "", "path": "/admin/x"},
    ],
)
def test_the_fields_of_a_program_are_not_taken_for_those_of_a_shipper(http, event, count):
    assert count == post(http, f"{json.dumps(event)}\n" * count).json["stored"]


@pytest.mark.parametrize(
    "line",
    [
        {"log": "", "path": "/var/log/shop.log"},
        {"message": "", "stream": "stdout", "logtag": "F", "file": "0.log"},
        {"message": "", "@version": "1", "path": "/var/log/shop.log", "host": "web-1"},
    ],
)
def test_a_blank_line_of_fluent_bit_or_logstash_is_skipped(http, line):
    assert {"stored": 0} == post(http, json.dumps(line)).json


def test_a_form_keeps_every_value_of_a_repeated_name(http):
    """Each is a line of the field."""
    post(http, "msg=a&tag=1&tag=2")

    assert {"tag": "1\n2"} == stored(http)[0][2]


def test_a_503_says_how_much_is_stored():
    """Whoever sends the file again gets these records twice."""

    class FailingNode(MemoryNode):
        async def append(self, request):
            if request.messages[0].msg == "late":
                return Failure(code=Code.OVERLOADED, reason="too many requests are in flight")
            return await super().append(request)

    system = MemorySystem(FailingNode)
    response = post(system.http(), "early\n" * CHUNK_MESSAGES + "late")
    system.scheduler.close()

    assert 503 == response.status_code
    assert CHUNK_MESSAGES == response.json["stored"]
    assert f"{CHUNK_MESSAGES} records are stored" in response.json["detail"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("body", "text"),
    [
        (handler_form("100% & more"), "100% & more"),
        (handler_form("%s has %.1f", "<é>", 2), "<é> has 2.0"),
        (handler_form("%(a)d", {"a": 1}), "1"),
        (handler_form("%s %r", int, uuid.UUID(int=0)), f"{int} {uuid.UUID(int=0)!r}"),
        (handler_form("%s", 1, message="one", exc_text="Traceback"), "one\nTraceback"),
        (handler_form("%999999999d", 1), "%999999999d"),
        (handler_form("%d", "a"), "%d"),
        ("level=error&msg=disk full", "disk full"),
        ("msg=disk level=error", "msg=disk level=error"),
    ],
    ids=range(9),
)
def test_the_text_of_a_form_is_formatted(http, body, text):
    """A template that cannot be formatted safely stays as it is, and a line of logfmt is not a form."""
    post(http, body)

    assert [text] == [message[0] for message in stored(http)]


def test_only_the_http_handler_stores_by_get(http):
    """An image in another site's page stores nothing."""
    path = f"/v1/ingest?{handler_form('a')}"

    assert 403 == http.simulate_get(path, headers={"Accept-Language": "en"}).status_code
    assert 405 == http.simulate_head(path).status_code
    assert 405 == http.simulate_get("/v1/ingest?msg=a").status_code
    assert [] == stored(http)
    assert {"stored": 1} == http.simulate_get(path).json


def test_rejected_records_are_counted(system):
    """It is an error only if nothing is stored."""
    http = system.http(maker=MessageMaker(retention_days=1))
    count = post(http, f'{{"msg":"new"}}\n{TIME} old').json

    assert 1 == count["stored"]
    assert 1 == count["rejected"]
    assert "retention" in count["message"]
    assert 400 == post(http, f"{TIME} old").status_code
    assert {"stored": 0} == post(http, '{"logs":[]}').json


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("body", "query", "content_type", "status", "hint"),
    [
        ("a", "tz=Berlin", None, 400, "Europe/Berlin"),
        ("a", "service=web", None, 400, "field.NAME"),
        ("a", "field.=web", None, 400, "field.service"),
        ("a", "", "multipart/form-data; boundary=x", 415, "--data-binary"),
        (b"\x92", "", "application/msgpack", 415, "format json"),
        (b"PK\3\4", "", None, 400, "unzip"),
        (b"LPKSHHRH\0\0\n\1", "", None, 400, "journalctl"),
        (b"app.log".ljust(257, b"\0") + b"ustar\x0000", "", None, 400, "binary"),
        ('{"resourceLogs":[{"scopeLogs":[]}]}', "", None, 400, "/v1/logs"),
        ('{"streams":[{"values":[["0","a"]]}]}', "", None, 400, "/loki/api/v1/push"),
        ('[{"msg":"a"},{"ms', "", None, 400, "JSON"),
        ('{"logs":[{"msg":"a"},{"ms', "", "application/json", 400, "JSON"),
        ('{"logs":[{"msg":"a"},]}', "", None, 400, "JSON"),
        pytest.param("\n" * 1_000_001, "", None, 413, "lines", id="many lines"),
        pytest.param('{"a":"' + "a" * 2_000_000 + '"}\n{"logs":[]}', "", None, 413, "limit", id="long line"),
        pytest.param("msg=" + "a" * FORM_BYTES, "", MEDIA_TYPE, 413, "limit", id="long form"),
    ],
)
def test_a_wrong_request_is_explained(http, body, query, content_type, status, hint):
    """Nothing is stored."""
    response = post(http, body, query, content_type)

    assert status == response.status_code
    assert [] == stored(http)
    assert hint in response.json["detail"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "count"), [("data", 2), ("result", 2), ("result", 900), pytest.param("data", 900, marks=pytest.mark.slow)]
)
def test_a_batch_may_be_wrapped_twice(http, name, count):
    """The other members of both wrappers are fields of each record."""
    post(http, json.dumps({"app": "shop", name: {"page": 1, "logs": RECORDS[:1] * count}}))

    assert [("Grüße", TIME, {"n": 1, "app": "shop", f"{name}.page": 1})] * count == stored(http)


@pytest.mark.slow
def test_a_batch_that_is_wrapped_twice_is_not_limited_as_one_record(http, monkeypatch):
    """Its records are decoded one at a time."""
    monkeypatch.setattr(jsontext, "SAFE_BYTES", 1_000)
    monkeypatch.setattr(jsontext, "VALUES", 500)

    assert {"stored": 900} == post(http, json.dumps({"status": "ok", "data": {"logs": RECORDS[:1] * 900}})).json


@pytest.mark.parametrize(
    ("body", "count"),
    [
        ({"data": {"events": [{"message": "started"}]}, "logs": [{"msg": "a"}, {"msg": "b"}]}, 2),
        ({"time": TIME, "data": {"messages": [{"text": "hi"}, {"text": "hello"}]}}, 1),
        ({"order": {"id": 7, "lines": [{"sku": 1}, {"sku": 2}]}}, 1),
        ({"stats": {"events": []}}, 1),
    ],
)
def test_an_array_inside_of_a_record_is_no_batch(http, body, count):
    """A batch at the top comes first, and only some names wrap one."""
    assert {"stored": count} == post(http, json.dumps(body)).json


@pytest.mark.parametrize(
    ("line", "query", "expected"),
    [
        ({"msg": "a", "level": "error", "created": TIME}, "", ("a", READ_AT, {"level": "error", "created": TIME})),
        ({"message": "a", "stream": "orders"}, "", ("a", READ_AT, {"stream_extracted": "orders"})),
        ({"status": 200}, "", ('{"status":200}', READ_AT, {"status": 200})),
        ({"msg": "a"}, "msg_field=log", ('{"msg": "a"}', READ_AT, {})),
    ],
)
def test_json_in_a_line_of_docker_is_expanded(http, line, query, expected):
    """Docker's own members are kept, and so is its time."""
    post(http, json.dumps({"log": f"{json.dumps(line)}\n", "stream": "stdout", "time": READ_AT}), query)
    text, time, fields = expected

    assert [(text, time, {"stream": "stdout", **fields})] == stored(http)


def test_verbatim_lines_are_neither_joined_nor_decoded_and_blank_ones_are_skipped():
    lines = ["ERROR failed", "\tat A.b(A.java:1)", '{"msg":"a"}']

    records = auto.parse_none("text/plain", Inference(), "\n \n".join(lines).encode())

    assert lines == [record.text for record in records]


@pytest.mark.parametrize("content_type", ["multipart/form-data", "application/msgpack", "application/x-protobuf"])
def test_a_binary_format_is_refused_also_for_verbatim_lines(content_type):
    with pytest.raises(MediaTypeError):
        list(auto.parse_none(content_type, Inference(), b"a"))


def test_objects_count_as_undated_only_if_they_name_a_time():
    counts = LineCounts()
    objects = [{"msg": "a", "time": TIME}, {"msg": "a", "timeout": 5}, {"msg": "a", "login_time": "noon"}] * 3

    list(auto.parse(None, Inference(), json.dumps(objects).encode(), counts))

    assert 3 == counts.undated


def test_a_file_may_have_exactly_the_limit_of_lines(monkeypatch):
    monkeypatch.setattr(auto, "LINES", 2)

    assert 2 == len([*auto.parse(None, Inference(), b"a\nb\n")])
    with pytest.raises(TooLargeError):
        list(auto.parse(None, Inference(), b"a\nb\nc\n"))


def test_a_large_record_with_an_array_stays_one_record():
    members = {"msg": "imported", "lines": ["x" * 1_000] * (jsontext.CHUNK_BYTES // 1_000 + 1)}

    (record,) = auto.parse(None, Inference(), json.dumps(members).encode())

    assert "imported" == record.text
    assert members["lines"] == record.fields["lines"]


def parsed(body, content_type=None, parse=auto.parse, **options):
    """The records of a body, before their lines are read."""
    items = parse(content_type, Inference(**options), body.encode())
    return [record for batch in gathered(filter(None, items)) for record in batch.records()]


TRACE = [{"log": "ERROR failed\n"}, {"log": "\tat A.b(A.java:1)\n"}]


@pytest.mark.parametrize(
    "body",
    [json.dumps(TRACE), "\n".join(json.dumps(line, separators=",:") for line in TRACE)],
    ids=["array", "lines"],
)
def test_the_lines_of_containers_are_joined_unless_they_are_wanted_verbatim_or_their_member_is_named(body):
    assert 1 == len(parsed(body, "application/json"))
    assert 2 == len(parsed(body, "application/json", msg_field="log"))
    assert 2 == len(parsed(body, "application/json", auto.parse_none))


def test_the_export_of_a_journal_keeps_its_binary_fields_and_is_not_converted_if_it_is_wanted_verbatim():
    start = "__CURSOR=1\n"
    binary = "MESSAGE\n\x03" + "\0" * 7 + "a\nb\n"

    assert ["a\nb"] == [record.text for record in parsed(start + binary, "text/plain; charset=utf-16")]
    assert ["__CURSOR=1"] == [record.text for record in parsed(start, parse=auto.parse_none)]


def test_a_body_is_a_form_only_if_it_is_labelled_as_one():
    assert "a b" == parsed("level=error&msg=a+b", MEDIA_TYPE)[0].text
    assert "level=error&msg=a+b" == parsed("level=error&msg=a+b", "text/plain")[0].text


def test_a_job_may_be_a_label_only_in_a_body_that_is_labelled_as_json():
    body = '{"msg":"a","job":"web"}\n' * 2

    assert not parsed(body, "application/x-ndjson")[0].has_job_of_line
    assert parsed(body, "text/plain")[0].has_job_of_line


@pytest.mark.parametrize(
    ("body", "texts"),
    [
        ('[{"msg":"a"}]\nplain', ["a", "plain"]),
        ('[{"msg":"a"},\n"b"]', ["a", "b"]),
        ('["a","b"]', ["a", "b"]),
        ('["a"] plain', ['["a"] plain']),
        ('{"msg":"a"} plain\n', ['{"msg":"a"} plain']),
    ],
)
def test_text_after_json_shows_that_a_body_is_a_log_file(body, texts):
    assert texts == [record.text for record in parsed(body)]


def test_objects_on_one_line_may_have_blanks_between_them_if_they_are_labelled_as_json_or_are_many():
    long = json.dumps({"msg": "a" * jsontext.CHUNK_BYTES})

    assert 2 == len(parsed('{"msg":"a"} {"msg":"b"}', "application/json"))
    assert 2 == len(parsed(f'{long} {{"msg":"b"}}'))


def test_each_of_several_large_envelopes_gives_its_records():
    envelope = json.dumps({"logs": [{"msg": "a" * jsontext.CHUNK_BYTES}]})

    assert 2 == len(parsed(envelope * 2))


def test_the_largest_member_of_an_envelope_is_decoded_one_record_at_a_time(monkeypatch):
    monkeypatch.setattr(jsontext, "SAFE_BYTES", 1_000)
    monkeypatch.setattr(jsontext, "VALUES", 50)
    batch = [{"msg": "a" * (jsontext.CHUNK_BYTES // 50)}] * 60

    records = parsed(json.dumps({"result": "ok", "logs": batch}))

    assert [{"result": "ok"}] * 60 == [record.shared for record in records]


def test_a_single_object_is_undated_only_if_it_names_a_time_and_has_none():
    counts = LineCounts()

    for members in ({"time": TIME, "login_time": "noon"}, {"login_time": "noon"}, {"update": 1}):
        list(auto.parse(None, Inference(), json.dumps({"msg": "a"} | members).encode(), counts))

    assert 1 == counts.undated
