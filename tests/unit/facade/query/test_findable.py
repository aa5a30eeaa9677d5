"""What a person sees in a line, they can find; or else the answer has a hint."""

import asyncio
import json
import math

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.protocol.search import Matcher, encoded_search
from common.query.syntax.parser import parse
from facade.query.advisor import missed_match_warnings
from nodes.query.alert_searches.matching import matches_of
from nodes.query.shortcuts.prefilter import SharedFilter, prefilter_of
from nodes.storage.arrow_batch_exports import MessageBatch
from nodes.storage.value_types import SegmentLimits
from tests.support.selection.cases import quick_only

RED, RESET = "\x1b[31m", "\x1b[0m"
ACCESS = '192.0.2.1 - - [24/Nov/2025:09:00:00 +0100] "GET /a HTTP/1.1" 502 5 "-" "curl"'
COLOURED = f"{RED}ERR{RESET} card declined {RED}user{RESET}=eve took {RED}12{RESET}ms"


def ingest(http, *lines, **fields):
    params = {f"field.{name}": value for name, value in fields.items()}
    assert 200 == http.simulate_post("/v1/ingest", body="\n".join(lines), params=params).status_code


def seal(system):
    for node in system.nodes.values():
        node.journal.engine.sizes = SegmentLimits(indexed_rows=0)
        node.journal.maintenance.sealing = True
        asyncio.run(node.journal.engine.sealer.seal_all())


def names(get, by="@service"):
    return dict(get("table", q=f"| stats count() by {by}")["rows"])


@pytest.mark.parametrize(
    "line",
    [
        "ERROR card declined order=7 user=eve",
        "Nov 24 08:00:00 web-1 billing[7]: ERROR card declined order=7, user=eve",
        "2025-11-24T08:00:00.1Z stderr F ERROR card declined (order=7 user=eve)",
        "2025-11-24 08:00:00 ERROR declined order=7 user=eve\n\tat a.B.c(B.java:1) user=bob",
        '{"level":"error","message":"card declined order=7 user=eve"}',
        'level=error msg="card declined order=7 user=eve"',
        f"{RED}ERROR{RESET} card declined {RED}order{RESET}=7 {RED}user={RESET}eve",
        f'{RED}level{RESET}=error {RED}msg{RESET}="declined" {RED}order{RESET}=7 {RED}user{RESET}=eve',
        json.dumps({"log": f"ERROR card declined {RED}order{RESET}=7 user=eve\n"}),
    ],
)
def test_pairs_at_the_end_of_a_line_are_fields(http, get, line):
    ingest(http, line)
    assert 1 == len(get("messages", q="user=eve order>6 level=error")["messages"])


@pytest.mark.slow
def test_long_sequences_of_lines_get_their_pairs_too(http, get):
    ingest(http, *[f'ts=2025-11-24T08:00:00Z msg="paid user=eve" job={number}' for number in range(40)])
    ingest(http, *['ts=2025-11-24T08:00:00Z msg="paid user=eve"'] * 40)

    assert {"eve": 80} == names(get, "user")
    assert {None: 80} == names(get)


def test_pairs_change_nothing_that_the_line_or_its_sender_says(http, get):
    line = "2025-11-24T08:00:00Z WARN low level=3 time=2020-01-01T00:00:00Z env=dev service=ledger host=db"
    ingest(http, line, env="prod", app="shop", instance="web-1")

    (message,) = get("messages", q="@service=shop @host=web-1 env=prod service=ledger", **{"with": "level"})["messages"]
    assert line == message["msg"]
    assert "2025-11-24T08:00:00.000Z" == message["time"]
    assert "warn" == message["level"]
    assert 3 == message["fields"]["level_2"]
    assert "dev" == message["fields"]["env_extracted"]
    assert not any(name.startswith("threefold.") for name in message["fields"])


@pytest.mark.slow
def test_the_job_of_a_line_names_a_service_if_it_is_no_id_and_no_label_does(system, http, get, store):
    lines = ["level=info job=4711", "done job=backup", '{"msg":"done","job":"mail"}', f"{ACCESS} job=7"]
    ingest(http, *lines)
    ingest(http, *lines, job="worker")
    http.simulate_post("/v1/ingest", json={"date": 1_764_057_600, "log": "done", "job": "shipped"})
    store([{"job": "stored earlier"}])
    expected = {None: 2, "backup": 1, "mail": 1, "worker": 4, "shipped": 1, "stored earlier": 1}

    assert expected == names(get)
    seal(system)
    assert expected == names(get)
    assert 2 == len(get("messages", q="job=4711")["messages"])
    labels = http.simulate_get("/loki/api/v1/label/service_name/values?start=2025-11-01T00:00:00Z").json["data"]
    assert {"unknown_service", "backup", "mail", "worker", "shipped", "stored earlier"} == set(labels)


def test_the_job_of_a_posted_object_names_a_service_unless_it_is_an_id(http, get):
    labels = ["billing", "shop/api", "node-exporter", "k8s-web-2", "facade"]
    jobs = [*labels, 7, "42", "a4711", "mail-20251124", "9f3c2ab", "f81d4fae-7dec-11d0-a765-00a0c91e6bf6"]
    records = [{"log": "done", "date": 1_764_057_600, "level": "info", "job": job} for job in jobs]
    http.simulate_post("/v1/ingest", json=records)
    http.simulate_post("/v1/ingest", body="\n".join(map(json.dumps, records)), content_type="application/x-ndjson")

    assert {None: 12, **dict.fromkeys(labels, 2)} == names(get)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 60])
@pytest.mark.parametrize(("query", "service"), [("", "mail"), ("field.collector.service=worker", "worker")])
def test_the_job_of_a_line_in_any_format_yields_to_the_path_of_its_file(http, get, count, query, service):
    for header, line in (
        ("timestamp,message,job\n", "2025-11-24T08:00:00Z,done,mail\n"),
        ("", "time=2025-11-24T08:00:00Z msg=done job=mail\n"),
        ("", '{"msg":"done","job":"mail"}\n'),
    ):
        http.simulate_post(f"/v1/ingest?{query}", body=header + line * 2 * count, content_type="text/plain")
    http.simulate_post(f"/v1/ingest?{query}", json={"lines": ['{"msg":"done","job":"mail"}'] * count})

    assert {service: 7 * count} == names(get)


@pytest.mark.slow
def test_coloured_values_are_computed_and_name_the_same_service(system, get, store):
    values = {"took": "70", "wait": "2s", "size": "1kB", "service": "shop", "host": "web"}
    store([values, {name: f"{RED}{value}{RESET}" for name, value in values.items()}])

    def check():
        q = "| math took * 2 as twice | stats sum(twice), sum(seconds(wait)), sum(bytes(size)) by @service, @host"
        assert [["shop", "web", 280, 4, 2_000]] == get("table", q=q)["rows"]
        assert {"shop": 2} == names(get)
        assert [140] == [step["stats"]["sum"] for step in get("counts", q="@host=web", of="took", step="all")["counts"]]

    check()
    seal(system)
    check()


@pytest.mark.parametrize(
    ("q", "marked"),
    [
        ('"user=eve"', f"user{RESET}=eve"),
        ('msg~"d user=e"', f"d {RED}user{RESET}=e"),
        ("us*ve", f"user{RESET}=eve"),
        (r'"\u001b[31mERR"', f"{RED}ERR"),
        ('declined | extract "took <ms>ms" | ms=12', "declined"),
    ],
)
def test_matches_are_found_and_marked_across_colours(shared_get, q, marked):
    get = shared_get([{"_msg": COLOURED}, {"_msg": "other"}])

    (message,) = get("messages", q=q, **{"with": "matches"})["messages"]
    assert COLOURED == message["msg"]
    assert [marked] == [COLOURED[start:end] for start, end in message["matches"]["msg"]]
    assert [] == get("messages", q="31m")["messages"]


@pytest.mark.parametrize(
    ("q", "hint"),
    [
        ("service=billing", "@service=billing"),
        ("service=billing level>=error", "@service=billing"),
        ("service=(api, bill*)", "@service"),
        ("user=eve", '"user=eve"'),
        ("level>=error", "@record(status) >= 500"),
        ("error", "@record(status) >= 500"),
        *((q, "") for q in ("service=api", "@service=billing", "user=ev", "level>=info")),
        ("-service=billing", "-@service=billing"),
        *((q, "") for q in ("level>=error OR status>=500", "level>=error @service=api", 'user=eve OR "user=eve"')),
    ],
)
@pytest.mark.parametrize("route", quick_only(["messages"], ["messages", "counts", "table"]))
def test_a_search_has_a_hint_if_it_misses_what_was_probably_meant(shared_get, route, q, hint):
    declined = {"_msg": "ERROR card declined user=eve", "collector.service": "billing"}
    access = {"_msg": ACCESS, "status": 502}
    get = shared_get([{"service": "api", "user": "ada"}, {"service": "billing"}, declined, access])

    answer = get(route, q=f"{q} | stats count()" if route == "table" else q)

    assert hint in answer["hint"] if hint else "hint" not in answer


@pytest.mark.slow
def test_a_search_without_omissions_needs_no_second_one(system, get, store, monkeypatch):
    store([{"service": "api", "user": "ada"}, {"service": "billing"}])
    seal(system)
    store([{"service": "api"}])
    monkeypatch.delattr(missed_match_warnings, "for_search")

    for path, q in (("messages", "service=api"), ("counts", "user=ada"), ("table", "service=api | stats count()")):
        assert "hint" not in get(path, q=q)


def test_a_rule_is_warned_of_a_service_that_has_no_match_yet(system, store):
    store([{"_msg": "INFO started", "collector.service": "billing"}, {"service": "api"}])
    http = system.http(destinations={"ops": "webhook"})
    rule = {"query": "service=billing level>=error", "notify": ["ops"]}

    assert "@service=billing" in http.simulate_put("/v1/alerts/a", json=rule).json["warning"]
    assert "@service=billing" in http.simulate_post("/v1/alerts/a/preview", json=rule).json["hint"]
    assert "warning" not in http.simulate_put("/v1/alerts/a", json=rule | {"query": "@service=billing"}).json


@pytest.mark.parametrize("q", ['"user=eve"', 'msg~"declined user"', r'"\u001b[31muser"'])
def test_rules_and_live_streams_match_across_colours(q):
    search, message = encoded_search(parse(q)), Message(ids.new_id(), COLOURED)
    rules = SharedFilter(MessageBatch([message]), prefilter_of(frozenset([search])), TimeBudget(math.inf))

    assert [True] == matches_of(rules, search, TimeBudget(60))[1].to_pylist()
    assert Matcher(search).matches(message)


def test_logql_reads_no_number_in_a_pushed_value_with_colours(http):
    values = [[f"176405760{second}000000000", f"took={took}"] for second, took in enumerate(("70", f"{RED}70{RESET}"))]
    http.simulate_post("/loki/api/v1/push", json={"streams": [{"stream": {"job": "a"}, "values": values}]})
    query = '{job="a"} | logfmt | took > 50 | __error__=""'
    params = {"query": query, "start": "2025-11-25T07:00:00Z", "end": "2025-11-25T09:00:00Z"}

    streams = http.simulate_get("/loki/api/v1/query_range", params=params).json["data"]["result"]
    assert ["took=70"] == [line for stream in streams for _, line in stream["values"]]


def test_the_hint_about_5xx_knows_other_names_of_the_status(shared_get):
    get = shared_get([{"_msg": "request completed", "res.statusCode": 502}])

    advised = get("messages", q="level>=error")["hint"].partition("write ")[2].removesuffix(".")

    assert 1 == len(get("messages", q=advised)["messages"])
