"""`/v1/sources` notices errors that are stored as several records, and times that were not read."""

import json
import time
import tomllib

import pytest

from common.formats.lines.catalog import builtins
from tests.support.facades.continuations import ERRORS
from tests.support.sources import collect, listed, restarted

JAVA = ["java.lang.IllegalStateException: no cart", *(f"\tat shop.Cart.pay(Cart.java:{n})" for n in range(3))]
FRAMES = [f" {n} APP/Cart.php({n}): Cart->pay()" for n in range(1, 4)]
SPLIT_ERRORS = {
    "frames below an unread time": ["SEVERE # 24/11/2025 08:00:00 # no cart", "in APP/Cart.php on line 2.", *FRAMES],
    "an answer of the database": ["2025-11-24 08:00:00 ERROR bad query", "ERROR: null value", "DETAIL:  a row"],
    "a timestamp before each line": [f"2025-11-24 08:00:00: {line.expandtabs(4)}" for line in JAVA],
}


def remedy_of(http, **params):
    (source,) = listed(http, **params)
    return source["remedy"]


def stored(http, query):
    return http.simulate_get("/v1/messages", params={"q": query}).json["messages"]


def push(http, lines):
    values = [[str(time.time_ns()), line] for line in lines]
    body = {"streams": [{"stream": {"service": "shop"}, "values": values}]}
    assert 204 == http.simulate_post("/loki/api/v1/push", json=body).status_code


@pytest.mark.parametrize("name", SPLIT_ERRORS)
def test_fragments_get_a_table_that_joins_them(system, name):
    lines = SPLIT_ERRORS[name]
    http = restarted(system)
    collect(http, "shop", lines * 4)

    remedy = remedy_of(http)
    assert "fragments" == remedy["kind"]
    assert remedy["is_important"]

    http = restarted(system, remedy["config"])
    assert None is remedy_of(http)
    collect(http, "shop", lines * 4, reading="2")
    messages = stored(http, "reading=2")
    assert ["\n".join(lines)] * 4 == [message["msg"] for message in messages]
    assert {"2025-11-24T08:00:00.000Z"} == {message["time"] for message in messages}


def test_a_start_is_not_assigned_to_a_service_whose_other_log_it_would_join(system):
    http = restarted(system)
    collect(http, "shop", SPLIT_ERRORS["an answer of the database"] * 4)
    collect(http, "shop", ["INFO paid"] * 3, path="/var/log/b.log")

    remedy = listed(http)[0]["remedy"]

    assert "--format shop" in remedy["advice"]
    assert "services" not in tomllib.loads(remedy["config"])["formats"]["shop"]


def test_fragments_that_no_start_can_join_are_reported_too(system):
    http = restarted(system)
    collect(http, "shop", [f"2025-11-24 08:00:00 ERROR [stderr] {line}" for line in JAVA] * 3)

    remedy = remedy_of(http)

    assert "fragments" == remedy["kind"]
    assert "in one call" in remedy["advice"]


def test_a_shipper_that_sends_single_lines_is_told_to_join_them(system):
    http = restarted(system)
    push(http, ["ERROR payment failed", *JAVA] * 3)

    assert "multiline=true" in remedy_of(http)["advice"]


HEALTHY = {
    "joined traces": ["2025-11-24 08:00:00 ERROR payment failed", *JAVA] * 8,
    "a banner": ["  ___", " / _ \\", "| (_) |", " \\___/", "Shop 1.2", "by us", "2025-11-24 08:00:00 INFO ready"],
    "two loggers": ["2025-11-24 08:00:00 ERROR slow", "INFO:shop:paid", "WARNING:shop:no stock"] * 8,
    "places in the code": [f"2025-11-24 08:00:00 ERROR cart.go:{n}: failed at db.example:5432" for n in range(9)],
    "numbered steps": [f"#{n} [2/5] RUN make" for n in range(9)],
    "a script": ["WARNING: no cache", "copying a", "copying b", "copying c"] * 4,
    "durations": [f"backup took 00:12:3{n}" for n in range(9)],
    "addresses": [f"lease 00:11:22:33:44:5{n} renewed" for n in range(9)],
    "the time of something else": [json.dumps({"msg": "paid", "expires": "24/11/2025 08:00:00"})] * 9,
    **{name: lines * 6 for name, (_, lines) in ERRORS.items()},
}


@pytest.mark.parametrize("name", HEALTHY)
def test_a_healthy_source_raises_no_alarm(system, name):
    http = restarted(system)
    collect(http, "shop", HEALTHY[name])

    assert (remedy_of(http) or {}).get("kind") not in ("fragments", "time")


@pytest.mark.slow
def test_no_built_in_format_raises_an_alarm(system):
    http = restarted(system)
    for name, description in builtins().items():
        service = description.names[0].replace("*", "") if description.names else name
        collect(http, service, [example.text for example in description.examples] * 6, path=f"/srv/{name}")

    sources = listed(http, top=1_000)

    assert len(sources) >= len(builtins())
    assert [] == [each["file"] for each in sources if (each["remedy"] or {}).get("kind") in ("fragments", "time")]


@pytest.mark.parametrize(
    "line",
    [
        '{"time":"24.11.25 08.00.00","level":"info","msg":"paid"}',
        '{"logged_at":"2025-11-24T08:00:00Z","level":"info","msg":"paid"}',
        '{"log_time":1763971200,"level":"info","msg":"paid"}',
        'when="11/24/25 08:00:00" level=info msg=paid',
    ],
)
def test_an_unread_time_in_a_field_gets_a_table_that_reads_it(system, line):
    http = restarted(system)
    collect(http, "shop", [line] * 5)

    remedy = remedy_of(http)
    assert "time" == remedy["kind"]

    http = restarted(system, remedy["config"])
    assert None is remedy_of(http)
    collect(http, "shop", [line], reading="2")
    assert ["2025-11-24T08:00:00.000Z"] == [message["time"] for message in stored(http, "reading=2")]


@pytest.mark.parametrize("start", ["08:00:00", "24 févr. 2025 08:00:00", "2025年11月24日 08:00:00"])
def test_a_time_that_no_draft_reads_is_reported_too(system, start):
    http = restarted(system)
    collect(http, "shop", [f"{start} INFO paid"] * 5)

    assert "time" == remedy_of(http)["kind"]
