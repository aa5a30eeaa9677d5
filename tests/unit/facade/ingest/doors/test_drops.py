"""Records that a drop query finds are not stored, by whichever route they come."""

import json
import time

import pytest

from common import config
from common.errors import ConfigError
from common.topics import MOST_DROP_QUERIES
from tests.support.filtering import JSON, ROUTES, collect_body, encoded, writes
from tests.support.ingest import http_of, http_with

LINES = (
    '1.2.3.4 - - [30/Dec/2025:04:00:00 +0000] "GET /healthz?a=1 HTTP/1.1" 200 2',
    '{"level":20,"msg":"cache miss","service":"shop","took":1.50}',
    "\x1b[33mWARN\x1b[0m disk \x1b[1mfull\x1b[0m",
    "Dec 30 04:00:00 web-1 CRON[7]: session opened",
)


def dropping(system, *queries):
    return http_with(system, drop=queries)


def texts(http, query=""):
    return [message["msg"] for message in http.simulate_get("/v1/messages", params={"q": query}).json["messages"]]


@pytest.mark.parametrize("route", ROUTES)
def test_every_route_drops_and_counts_without_a_failure(system, route):
    http = dropping(system, "unrelated", "healthz")
    answers = []
    for line in ("GET /healthz", "GET /cart"):
        path, body = writes(line)[route]
        answers.append(http.simulate_post(path, body=encoded(body), headers=JSON))
    assert [answer.status_code // 100 for answer in answers] == [2, 2]
    assert [answer.headers.get("X-Dropped-Records") for answer in answers] == ["1", None]
    assert '"errors":true' not in answers[0].text
    assert "rejected" not in answers[0].text
    assert texts(http) == ["GET /cart"]


@pytest.mark.slow
@pytest.mark.parametrize("query", ["path=/healthz status<400", "level<=debug", '"disk full"', "@service=cron", "-1.5"])
def test_a_query_drops_what_it_finds_in_a_search(http, query):
    http.simulate_post("/v1/ingest", body="\n".join(LINES))
    everything, found = texts(http), texts(http, query)
    answer = http.simulate_post(
        "/v1/ingest", params={"drop": [query, "unrelated"], "field.n": 2}, body="\n".join(LINES)
    )
    assert answer.json["dropped"] == len(found) > 0
    assert sorted(texts(http, "n=2") + found) == sorted(everything)


@pytest.mark.parametrize("query", ["level<=warn", "level=*", "@level=warn"])
def test_a_drop_takes_the_warnings_of_celery_and_nlog_only_by_a_named_format(system, query):
    celery = "[2025-07-04 08:00:00,049: WARNING/MainProcess] slow"
    nlog = "2025-07-04 08:00:02.2|Warn|Downloads|slow"
    http = dropping(system, query)
    http.simulate_post("/v1/ingest", body=f"{celery}\n{nlog}\n2025-07-04 08:00:03 WARN slow")
    assert texts(http, "level=warn") == [celery, nlog]
    assert http.simulate_post("/v1/ingest", params={"parse": "celery"}, body=celery).json["dropped"] == 1


def test_the_results_of_a_batch_keep_their_places_and_a_retry_stores_once(system):
    http = dropping(system, "noise")
    batch = [{"msg": "noise", "key": "1"}, {"msg": ""}, {"msg": "event", "key": "2"}]
    http.simulate_post("/v1/messages", json=batch)
    answer = http.simulate_post("/v1/messages", json=batch).json
    dropped, invalid, event = answer["results"]
    assert dropped.keys() == {"id", "time", "dropped"}
    assert invalid["index"] == 1
    assert event["replayed"]
    assert answer["dropped"] == 1
    assert texts(http) == ["event"]


def test_the_keys_of_the_collector_do_not_depend_on_what_is_dropped(http):
    body = collect_body(b"one\nnoise\ntwo\n")
    first = http.simulate_post("/v1/collect?drop=noise", json=body).json
    assert first.pop("receipt")
    assert first == {"stored": 2, "chunks": [{"taken": 14}], "cluster_id": "", "dropped": 1}
    assert http.simulate_post("/v1/collect?drop=one", json=body).json["stored"] == 2
    assert sorted(texts(http)) == ["noise", "one", "two"]


def test_a_line_that_looks_like_a_part_is_dropped_too(http):
    body = collect_body(b'{"msg":"noise","threefold.part":"1/2"}\n' * 2)
    assert http.simulate_post("/v1/collect?drop=noise", json=body).json["dropped"] == 2


@pytest.mark.parametrize(("query", "parts"), [("noise", 0), ("-noise", 3), ("unrelated", 3)])
def test_a_long_record_is_dropped_whole_or_not_at_all(http, query, parts):
    """Its first request has two parts, of which the second has the word; the second request has its rest."""
    data = b"word " * 14_000 + b"noise " + b"word " * 100 + b"\nnext noise -\n"
    params = {"drop": f"({query}) -next"}
    first = http.simulate_post("/v1/collect", params=params, json=collect_body(data[:70_100], end="limit")).json
    (result,) = first["chunks"]
    rest = collect_body(data[result["taken"] :], is_first=False, cut=result["cut"])
    second = http.simulate_post("/v1/collect", params=params, json=rest).json
    assert first.get("dropped", 0) + second.get("dropped", 0) == (0 if parts else 1)
    assert len(texts(http, "word")) == parts
    assert texts(http, "next") == ["next noise -"]


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        *((query, "every record") for query in (" ", "*", '""', "a OR *", 'msg~"health|"', "msg=*", "a OR -a")),
        *((query, "no stages") for query in ('a | extract "<b> c"', "a | math 1 as b", "a | grep b")),
        ("status>=", "not understood"),
    ],
)
def test_a_slip_is_refused(http, query, reason):
    with pytest.raises(ConfigError, match=rf"\[topics.web\] drop has .*{reason}"):
        config.check({"topics": {"web": {"drop": [query]}}})
    answer = http.simulate_post("/v1/collect", params={"drop": query}, json=collect_body(b"a\n"))
    assert answer.status_code == 400
    assert reason in answer.json["detail"]


@pytest.mark.parametrize("given", ["host=(a, b)", "['host=(a, b)']", ["host=(a, b)"]])
def test_a_single_query_is_not_split_at_its_commas(given):
    assert config.check({"storage": {"drop": given}}).filters[""].drop == ("host=(a, b)",)


@pytest.mark.parametrize(
    "line",
    [
        "[2025-07-04 08:00:00,049: ERROR/ForkPoolWorker-2] Task healthz raised unexpected",
        "Internal Server Error: /healthz",
    ],
)
def test_a_query_for_a_line_of_celery_or_django_does_not_take_its_traceback(system, line):
    entry = f'{line}\nTraceback (most recent call last):\n  File "shop.py", line 3, in pay\nKeyError: 7'
    http = dropping(system, "healthz")

    http.simulate_post("/v1/ingest", body=entry)

    assert [entry] == texts(http)


def test_a_query_for_a_warning_takes_its_source_line_but_no_other_output(system):
    with_source = "/app/a.py:3: DeprecationWarning: old\n  pay()"
    above_output = "<string>:3: DeprecationWarning: old\npayment failed\n  card declined"
    http = dropping(system, "DeprecationWarning")

    http.simulate_post("/v1/ingest", body=f"{with_source}\n{above_output}")

    assert [above_output] == texts(http)


@pytest.mark.parametrize(("query", "is_dropped"), [("level<=debug", False), ("-level=fatal PRIORITY=6", True)])
def test_the_level_of_a_journal_entry_does_not_drop_the_output_that_was_joined_to_it(system, query, is_dropped):
    text = "2025-11-24 08:00:00 DEBUG running\nSELECT 1"
    entry = {"__REALTIME_TIMESTAMP": str(time.time_ns() // 1_000), "PRIORITY": "6", "MESSAGE": text}
    http = dropping(system, query)

    http.simulate_post("/v1/ingest", body=json.dumps(entry) + "\n")

    assert texts(http) == ([] if is_dropped else [text])


@pytest.mark.parametrize(("query", "is_dropped"), [("SELECT", False), ("running OR SELECT", True)])
def test_joined_lines_are_dropped_only_if_each_part_matches(system, query, is_dropped):
    entry = "2025-11-24 08:00:00 DEBUG running\nSELECT 1"
    http = dropping(system, query)

    http.simulate_post("/v1/ingest", body=entry)

    assert texts(http) == ([] if is_dropped else [entry])


def test_a_retired_key_no_longer_lets_a_drop_take_joined_lines(system):
    drop = {"drop": ["level=debug"]}
    topics = {"web": drop | {"drop_whole_entries": True}, "shop": drop}
    http = http_of(system, config.check({"storage": drop, "topics": topics}))
    entry = "2025-11-24 08:00:00 DEBUG running\nSELECT 1"

    answers = [http.simulate_post(f"/v1/ingest?topic={topic}", body=entry).json for topic in ("default", *topics)]

    assert [None, None, None] == [answer.get("dropped") for answer in answers]


def test_a_request_has_a_limit_on_its_drop_queries(http):
    def post(count):
        return http.simulate_post("/v1/ingest", params={"drop": ["noise"] * count}, body="noise")

    assert 1 == post(MOST_DROP_QUERIES).json["dropped"]
    assert 400 == post(MOST_DROP_QUERIES + 1).status_code
