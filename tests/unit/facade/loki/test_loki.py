"""Loki's read API on a log in memory: parameters, paging, lists and limits. tests/cluster/loki covers the language."""

import json
import random
import threading
from contextlib import closing
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest

from common import ids
from common.config import Config
from common.protocol.log_message import Message
from facade import regex_thread
from facade.api import websocket_handshake
from facade.greenlet_scheduler import connection_closed
from facade.loki import request_context
from facade.loki.logql import byte_volumes, label_lists
from facade.loki.logql import fetch_log_lines as lines
from facade.loki.logql.query_memory import LogqlMemory
from facade.loki.parameters import CATEGORIZE, FLAGS_HEADER, FORM_BYTES
from facade.memory_limits import MemoryPool, ServerMemory
from tests.support.facade import NODES

BEGIN_S = 1_700_000_000
BEGIN_NS = BEGIN_S * 10**9
WEB = '{job="web"}'
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def message(after_ns, text, topic="", **fields):
    return Message(ids.id_at(BEGIN_NS + after_ns, 0), text, json.dumps(fields, separators=(",", ":")), topic=topic)


def get(http, path, headers=None, **given):
    query = urlencode({"start": BEGIN_S, "end": BEGIN_S + 60, **given}, doseq=True)
    return http.simulate_get(f"/loki/api/v1/{path}?{query}", headers=headers)


def entries(response):
    return [tuple(value) for stream in response.json["data"]["result"] for value in stream["values"]]


def texts(response):
    return [text for _, text in entries(response)]


@pytest.fixture
def filled(system):
    """A facade with three lines, one second apart."""
    system.store(
        [
            message(0, "first", job="web", host="a", user="ada"),
            message(10**9, "second", job="web", host="b", env=""),
            message(2 * 10**9, "third", "audit", job="db", unit="pg"),
        ]
    )
    return system.http(topics=["audit"])


@pytest.mark.slow
@pytest.mark.parametrize("direction", ["forward", "BACKWARD"])
def test_paging_by_the_times_of_lines_returns_each_once(system, http, direction):
    """Many lines share a millisecond, as in Grafana's context view of a burst."""
    offsets = sorted(random.Random(1).sample(range(0, 3_000_000, 250), 30))
    system.store([message(offset, str(offset), job="web") for offset in offsets])
    seen, bound = [], {}
    while page := entries(get(http, "query_range", query=WEB, limit=7, direction=direction, **bound)):
        assert not {*page} & {*seen}
        seen += page
        bound = {"start": int(page[-1][0]) + 1} if direction == "forward" else {"end": page[-1][0]}

    assert sorted(offsets, reverse=direction != "forward") == [int(text) for _, text in seen]
    for time_ns, text in seen[:5]:
        assert 0 <= BEGIN_NS + int(text) - int(time_ns) < 245
        assert [text] == texts(get(http, "query_range", query=WEB, start=time_ns, end=int(time_ns) + 1))


@pytest.mark.parametrize(
    "bound",
    [
        {"start": BEGIN_NS + 1},
        {"start": f"{BEGIN_S}.5"},
        {"start": "2023-11-14T23:13:20.000000001+01:00"},
        {"start": "", "since": "59s"},
    ],
)
def test_every_form_of_a_time_is_exact(filled, bound):
    assert ["second"] == texts(get(filled, "query_range", query=WEB, **bound))


def test_a_form_adds_to_the_url(filled):
    url = f"/loki/api/v1/query_range?start={BEGIN_S}"

    assert ["second"] == texts(filled.simulate_post(url, body=urlencode({"query": WEB, "limit": 1}), headers=FORM))
    assert [] == texts(filled.simulate_post(url, body=urlencode({"query": WEB, "topic": "audit"}), headers=FORM))
    assert 415 == filled.simulate_post(url, json={"query": WEB}).status_code


@pytest.mark.parametrize(
    ("path", "given", "named"),
    [
        ("query_range", {}, "query is missing"),
        ("query_range", {"query": WEB, "limit": 5_001}, "5000"),
        ("query_range", {"query": WEB, "direction": "up"}, "direction"),
        ("query_range", {"query": WEB, "start": "soon"}, "start must"),
        ("query_range", {"query": WEB, "end": 1}, "before start"),
        ("query_range", {"query": WEB, "interval": "5s"}, "interval"),
        ("query_range", {"query": "vector(1)", "step": 0}, "step"),
        ("query_range", {"query": "vector(1)", "step": 1.0005}, "step"),
        ("query", {"query": WEB}, "query_range"),
        ("labels", {"query": f'{WEB} |= "x"'}, "pipeline"),
        ("label/a.b/values", {}, "service_name"),
        ("tail", {"query": WEB}, "built-in server"),
    ],
)
def test_a_wrong_request_is_told_why(http, path, given, named):
    response = get(http, path, **given)

    assert 400 == response.status_code
    assert named in response.json["message"]


@pytest.mark.slow
def test_lists_have_what_the_selected_lines_have(filled):
    assert ["host", "job", "service_name", "unit"] == get(filled, "labels").json["data"]
    assert ["host", "job", "service_name"] == get(filled, "labels", query=WEB).json["data"]
    assert ["a"] == get(filled, "label/host/values", end=BEGIN_S + 1).json["data"]
    assert ["ada"] == get(filled, "label/user/values", query="{}").json["data"]
    assert [{"host": host, "job": "web", "service_name": "web"} for host in "ab"] == (
        get(filled, "series", **{"match[]": ['{host="b"}', WEB]}).json["data"]
    )


def test_tenants_are_topics_once_any_is_declared(filled, http):
    def jobs(client, tenants):
        return get(client, "label/job/values", {"X-Scope-OrgID": tenants}).json

    assert ["db"] == jobs(filled, "audit")["data"]
    assert ["db"] == jobs(filled, "Audit")["data"]
    assert ["db", "web"] == jobs(filled, "AUDIT|Default")["data"]
    assert ["db", "web"] == jobs(filled, "audit|default")["data"] == jobs(http, "fake")["data"]
    assert "no topic 'fake'" in jobs(filled, "audit|fake")["message"]


@pytest.mark.slow
def test_an_answer_spans_pages(system, http):
    stored = [f"{number} {'é' * 150}" for number in range(1_100)]
    system.store([message(1_000 * number, text, job="web") for number, text in enumerate(stored)])

    assert stored[:-1_051:-1] == texts(get(http, "query_range", query=WEB, limit=1_050))


@pytest.mark.parametrize(
    ("module", "limit", "path", "query"),
    [
        (lines, "ANSWER_CHARACTERS", "query_range", WEB),
        (lines, "FORMATTED_LINES", "query_range", WEB + ' | line_format "on {{.host}}" |= "on a"'),
        (byte_volumes, "SERIES_LABELS", "index/volume", "{}"),
        (label_lists, "COMBINATIONS", "label/host/values", WEB),
    ],
)
def test_beyond_a_limit_there_is_no_partial_answer(filled, monkeypatch, module, limit, path, query):
    assert 200 == get(filled, path, query=query).status_code
    monkeypatch.setattr(module, limit, 1)

    assert 400 == get(filled, path, query=query).status_code


def test_a_query_without_an_answer_says_whether_it_has_timed_out(system, filled, monkeypatch):
    for node in NODES:
        system.transport.kill(node)
    assert 503 == get(filled, "query_range", query=WEB).status_code

    monkeypatch.setattr(request_context, "LONGEST_QUESTION_S", 0.0)
    began_s = system.now_s
    assert "timed out" in get(filled, "query_range", query=WEB).json["message"]
    assert system.now_s - began_s < 1


def test_the_deadline_ends_the_wait_behind_costly_queries(filled, monkeypatch):
    monkeypatch.setattr(request_context, "LONGEST_QUESTION_S", 0.2)
    monkeypatch.setattr(regex_thread, "INLINE_WORK", 0)
    released = threading.Event()
    costly = regex_thread._thread.submit(released.wait, 10.0)

    response = get(filled, "query_range", query=WEB + ' | line_format "on {{.host}}" |~ "on ."')
    released.set()

    assert costly.result(), "the query has waited for the thread"
    assert "timed out" in response.json["message"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "query"),
    [
        ("query_range", WEB),
        ("query_range", f"topk(1, sum by (user) (count_over_time({WEB}[5m])))"),
        ("label/user/values", WEB),
    ],
)
def test_a_query_keeps_within_the_memory_of_a_small_server(system, http, path, query):
    """A large one holds the pool until it is sent, and one that can never fit is refused."""
    system.store([message(n * 10**6, "x", job="web", user=f"{n:0300}") for n in range(300)])
    client = system.client
    for share_bytes, status in ((1_500_000, 200), (100_000, 400)):
        client.memory = ServerMemory.of(share_bytes)
        client.answers = MemoryPool(system.scheduler, client.memory.answer_bytes)
        response = get(http, path, query=query, limit=300, step=60)

        assert status == response.status_code
        with client.answers.reserved(client.memory.answer_bytes, must_end=lambda: True):  # all is free again
            pass
    assert "budget_mb" in response.text


def push(http, values, parameters=""):
    body = {"streams": [{"stream": {"job": "web"}, "values": [[str(BEGIN_NS + ns), line] for ns, line in values]}]}
    assert 204 == http.simulate_post(f"/loki/api/v1/push?{parameters}", json=body).status_code


@pytest.mark.slow
@pytest.mark.parametrize(
    ("written", "parameters", "after_ns"),
    [
        ("22:13:25Z", "", 5_750_000_000),
        ("22:13:26Z", "", 5_750_000_000),
        ("22:13:25.125Z", "", 5_125_000_000),
        ("22:13:22Z", "", 2_000_000_000),
        ("22:13:22Z", "time=sender", 5_750_000_000),
    ],
)
def test_a_pushed_time_stays_if_the_line_only_rounds_it_or_the_sender_insists(http, written, parameters, after_ns):
    lines = [f'{{"ts":"2023-11-14T{written}","msg":"paid"}}', f"ts=2023-11-14T{written} msg=paid"]
    push(http, [(5_750_000_000, line) for line in lines], parameters)

    assert {(str(BEGIN_NS + after_ns), line) for line in lines} == set(entries(get(http, "query_range", query=WEB)))


@pytest.mark.slow
def test_a_pushed_stream_is_one_series_whatever_its_lines_say(http):
    push(http, [(10**9 * n, f"level=error host=peer-{n} service=ledger") for n in range(1, 7)])

    [series] = get(http, "query", query=f"count_over_time({WEB}[1m])", time=BEGIN_S + 60).json["data"]["result"]

    assert {"job": "web", "service_name": "web", "detected_level": "error"} == series["metric"]
    assert "6" == series["value"][1]
    assert ["job", "service_name"] == get(http, "labels").json["data"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "has_warning"),
    [
        (f'{WEB} | status="500"', True),
        ('sum(rate({status="500"}[1m]))', True),
        (f"sum(rate({WEB} | status >= 500 [1m]))", True),
        (f'{WEB} |= "failed" | status="500"', True),
        (f'sum(bytes_rate({WEB} | status="500" | decolorize [1m]))', True),
        (f'{WEB} | status="404"', True),
        (f'{WEB} |= "other"', False),
        (f'{WEB} | json | status="500"', False),
    ],
)
def test_a_query_that_lacks_a_parser_says_so(http, query, has_warning):
    push(http, [(10**9, '{"msg":"failed","status":500}')])

    assert has_warning == ("needs a parser" in get(http, "query_range", query=query).text)


@pytest.mark.slow
def test_a_count_skips_a_value_that_is_no_number_also_in_a_line_with_another_error(http):
    push(http, [(10**9, "took=abc"), (2 * 10**9, "took=2s")])

    def count(stages):
        answer = get(http, "query", query=f"sum(count_over_time({WEB} {stages} [1m]))", time=BEGIN_S + 60)
        return answer.json["data"]["result"][0]["value"][1]

    assert "1" == count("| json | logfmt | took > 1s")
    assert "2" == count("| logfmt | took > 1s | drop __error__")
    assert "1" == count('| logfmt | took > 1s | __error__!=""')


@pytest.mark.parametrize("path", ["/v1/messages", "/v1/ingest"])
@pytest.mark.parametrize("fields", [{"threefold.layout": "job;;forged"}, {"threefold.layout": "two columns", "n": 1}])
def test_a_record_of_another_route_cannot_pass_for_a_pushed_one(http, path, fields):
    assert http.simulate_post(path, json={"msg": "own", "fields": fields | {"job": "web"}}).status_code < 300

    assert ["own"] == texts(get(http, "query_range", query=WEB, start="", end=""))


@pytest.mark.parametrize(
    "path",
    [
        "query_range",
        "query",
        "labels",
        "series",
        "index/stats",
        "index/volume",
        "detected_labels",
        "detected_fields",
        "detected_field/user/values",
    ],
)
def test_each_route_shows_a_tenant_nothing_of_another(filled, path):
    def answer(selector):
        query = f"count_over_time({selector}[1m])" if path == "query" else selector
        given = {"query": query, "match[]": selector, "time": BEGIN_S + 30}
        response = get(filled, path, {"X-Scope-OrgID": "audit"}, **given)
        assert response.status_code == 200
        return response.json

    assert answer(WEB) == answer('{job="none"}')


def test_a_tenant_cannot_name_another_topic_in_a_form(filled):
    body = urlencode({"topic": "default", "start": BEGIN_S})
    response = filled.simulate_post(
        "/loki/api/v1/label/job/values", body=body, headers=FORM | {"X-Scope-OrgID": "audit"}
    )

    assert "web" not in response.text


@pytest.mark.parametrize(
    ("body", "headers", "status"),
    [
        ("query", {}, 400),
        ("query=%ff", {}, 400),
        ("query={}", {"Content-Encoding": "gzip"}, 415),
        pytest.param("query={}&x=" + "x" * FORM_BYTES, {}, 413, id="too long"),
    ],
)
def test_a_form_that_cannot_be_read_whole_is_refused(http, body, headers, status):
    assert http.simulate_post("/loki/api/v1/labels", body=body, headers=FORM | headers).status_code == status


@pytest.mark.slow
@pytest.mark.parametrize("stage", ["", '| label_format user="{{.user}}!"'], ids=["table", "lines"])
def test_values_that_are_no_numbers_are_a_warning_and_absent_ones_are_not(filled, stage):
    query = f'sum_over_time({WEB} | user!="" {stage} | unwrap user [1m])'

    [warning] = get(filled, "query", query=query, time=BEGIN_S + 30).json["warnings"]

    assert "ada" in warning


def test_the_last_step_of_a_volume_is_stamped_with_the_end_of_its_range():
    periods = byte_volumes.Periods(start_ms=0, end_ms=20, step_ms=10)

    assert [periods.time_ms(start_ms) for start_ms in (0, 10)] == [9, 20]


def test_series_may_be_selected_by_match_without_brackets(filled):
    assert [labels["job"] for labels in get(filled, "series", match='{job="db"}').json["data"]] == ["db"]


def test_the_values_of_a_detected_field_are_those_of_the_newest_lines_up_to_the_limit(system, http):
    system.store([message(number * 10**9, "text", job="web", user=user) for number, user in enumerate("abc")])

    assert get(http, "detected_field/user/values", query=WEB, limit=2).json["values"] == ["b", "c"]
    assert get(http, "detected_field/user/values", query=WEB, line_limit=1).json["values"] == ["c"]


@pytest.mark.slow
def test_the_size_of_many_lines_is_extrapolated_from_a_sample(filled, monkeypatch):
    monkeypatch.setattr(byte_volumes, "SAMPLED_LINES", 1)

    assert get(filled, "index/stats").json["bytes"] == 3 * len("first")


@pytest.mark.slow
def test_a_missing_parser_is_reported_once_for_all_parts_of_a_query(http):
    push(http, [(10**9, '{"status":500}')])
    part = 'rate({status="500"}[1m])'

    assert len(get(http, "query_range", query=f"{part} + {part}", step=60).json["warnings"]) == 1


@pytest.mark.slow
def test_pushed_series_lose_their_empty_labels_only_by_without(http):
    push(http, [(10**9, '{"a":"","n":1}')])

    def labels(query):
        [series] = get(http, "query", query=query, time=BEGIN_S + 60).json["data"]["result"]
        return series["metric"]

    largest = f"max_over_time({WEB} | json | keep a, n, job | unwrap n [1m])"
    assert labels(largest) == {"a": "", "job": "web"}
    assert labels(f"{largest} without (job)") == {}
    assert labels(f"avg without (job) ({largest})") == {}


def test_answers_have_their_type_and_no_empty_warnings_and_are_not_cached(filled):
    for path, query, kind in [
        ("query_range", "vector(1)", "matrix"),
        ("query_range", WEB, "streams"),
        ("query", "1", "scalar"),
    ]:
        response = get(filled, path, query=query, step=60)

        assert response.json["data"]["resultType"] == kind
        assert "warnings" not in response.json
        assert response.headers["Cache-Control"] == "no-store"
    assert get(filled, "status/buildinfo").headers["Cache-Control"] == "no-store"


def test_a_volume_is_a_matrix_if_any_series_has_several_points_and_omits_empty_lines(system, http):
    lines_by_second = {0: "a", 1: "b", 30: "a"}
    system.store([message(at * 10**9, "x", job=job) for at, job in lines_by_second.items()])
    system.store([message(2 * 10**9, "", job="silent")])

    data = get(http, "index/volume_range", query='{job=~".+"}', step=10).json["data"]

    assert data["resultType"] == "matrix"
    assert [series["metric"]["job"] for series in data["result"]] == ["a", "b"]


@pytest.mark.slow
def test_the_size_of_lines_is_sampled_from_the_oldest_and_the_newest(filled, monkeypatch):
    monkeypatch.setattr(byte_volumes, "SAMPLED_LINES", 1)

    assert get(filled, "index/stats", query=WEB).json["bytes"] == len("first") + len("second")


def test_a_detected_field_has_its_first_path_in_the_newest_json_line_and_errors_are_no_fields(http):
    push(http, [(1, '{"a_b":1}'), (10**9, '{"a":{"b":1},"a.b":2,"job":"x"}'), (2 * 10**9, "a_b=3")])

    fields = get(http, "detected_fields", query=f'{WEB} | json | label_format job="own"').json["fields"]

    paths = {field["label"]: field.get("jsonPath") for field in fields}
    assert paths == {"a_b": ["a", "b"], "job": ["job"], "job_extracted": None, "detected_level": None}


@pytest.mark.parametrize("flags", ["", CATEGORIZE])
def test_a_tail_begins_with_the_newest_lines_in_the_order_of_time(filled, monkeypatch, flags):
    def answer_with_first_message(_request, response, messages, _streams):
        with closing(messages):
            response.data = next(messages)

    monkeypatch.setattr(websocket_handshake, "accept", answer_with_first_message)

    first = get(filled, "tail", {FLAGS_HEADER: flags}, query='{job=~".+"}', limit=2).json

    values = [value for stream in first["streams"] for value in stream["values"]]
    assert [value[1] for value in values] == ["second", "third"]
    assert {len(value) for value in values} == {3 if flags else 2}
    assert first.get("encodingFlags", [""]) == [flags]


@pytest.mark.slow
def test_the_fields_of_a_sample_count_as_memory_once_for_each_value(system, http, monkeypatch):
    counted = []
    monkeypatch.setattr(LogqlMemory, "add", lambda _, size_bytes: counted.append(size_bytes))
    system.store([message(n * 10**9, "text", job="web", user="u" * 200) for n in range(2)])

    get(http, "detected_fields", query=WEB)

    assert counted.count(lines.LABEL_BYTES + len("user") + 200) == 1


def test_a_query_learns_that_its_client_has_left_and_then_restores_the_signal(system):
    services = SimpleNamespace(client=system.client, state=lambda kind: kind(system.client, Config()))
    request = SimpleNamespace(context=SimpleNamespace(timing=None, must_end=lambda: False))
    closed = system.scheduler.event()
    token = connection_closed.set(closed)
    try:
        with request_context.reading(services, request):
            assert not connection_closed.get().is_set()
            closed.set()
            assert connection_closed.get().wait(10.0)
        assert connection_closed.get() is closed
    finally:
        connection_closed.reset(token)


def test_a_reader_by_position_gets_a_long_push_in_the_order_in_which_it_was_sent(http):
    lines = {app: [[str(BEGIN_NS + n % 7 * 10**6), f"{app} {n}"] for n in range(110)] for app in ("web", "db")}
    streams = [{"stream": {"app": app}, "values": values} for app, values in lines.items()]
    assert 204 == http.simulate_post("/loki/api/v1/push", json={"streams": streams}).status_code

    arrived = http.simulate_get("/v1/messages?position=&limit=1000").json["messages"]
    assert [text for _, text in lines["web"] + lines["db"]] == [record["msg"] for record in arrived]
