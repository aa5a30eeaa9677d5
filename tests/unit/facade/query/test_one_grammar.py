"""A query selects the same lines wherever it is used, and stored queries are named if their meaning has changed."""

import json
import random
from asyncio import sleep

import pytest

from common import config
from common.alerts.rule_encoding import RULES
from common.alerts.rules import RuleEntry
from common.client.replicated_objects import new_version
from common.errors import QueryError
from common.query.migrations.earlier_grammar import has_new_meaning
from common.query.protocol.saved_searches import SearchEntry, StoredSearch
from common.query.protocol.search import staged_of
from common.query.syntax.parser import parse_table
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.query.migrations.changed_queries import ChangedQueries
from facade.query.saved_searches.storage import SEARCHES
from scripts.client import Client, RefusedError
from scripts.mcp_server.tools import Tools
from tests.support.alert_api import DESTINATIONS, earlier_rule
from tests.support.alert_world import AlertWorld
from tests.support.facade import MemorySystem
from tests.support.ingest import http_of
from tests.support.selection.cases import quick_only
from tests.support.servers import serving_http
from tests.support.virtual_time import in_virtual_time

RECORDS = [
    {
        "msg": ("paid", "GET | 200 | /cart", "cat x | sort key")[n % 3],
        "n": n,
        "env": ("production", "staging")[n % 2],
        "status": (200, 404, 500, 503)[n // 3],
        "took": 50 * n,
        "dur": f"{n}s",
        "path": f"/orders/{n}" if n % 4 else "/",
    }
    for n in range(12)
]
# Each filter as (name, operator, value), with the test that says what it means.
FILTERS = {
    ("@record(environment)", "=", "production"): lambda record: record["env"] == "production",
    ("@record(environment)", "!=", "production"): lambda record: record["env"] != "production",
    ("@record(environment)", "~", "^stag"): lambda record: record["env"] == "staging",
    ("@record(status)", ">=", "500"): lambda record: record["status"] >= 500,
    ("@record(status)", "=", "(200, 503)"): lambda record: record["status"] in (200, 503),
    ("@shape(path)", "=", '"/orders/*"'): lambda record: record["path"] != "/",
    ('"env"', "==", "staging"): lambda record: record["env"] == "staging",
    ("path", "=", "/orders/*"): lambda record: record["path"] != "/",
    ("took", ">", "100"): lambda record: record["took"] > 100,
    ("dur", "<", "7s"): lambda record: record["n"] < 7,
}
WORDS = {"paid": "paid", "GET | 200": "GET", '"| sort"': "sort", "*": ""}
MISTAKES = ("@record(enviroment)=production", "@record(status)>=high", "abs(took)>1", "| where", "(paid | where n=1)")


def random_query(chance):
    """A query, and the numbers of the records that it means; None if it has a mistake."""
    query = chance.choice(list(WORDS))
    meant = {record["n"] for record in RECORDS if WORDS[query] in record["msg"]}
    for name, operator, value in chance.sample(list(FILTERS), chance.randint(1, 2)):
        sign = chance.choice(["", "", "-", "NOT "])
        before, after = chance.choice([("", ""), ("", ""), (" ", " "), (" ", ""), ("", " ")])
        query += chance.choice([" ", " ", " | where ", "|where ", " | "])
        query += f"{sign}{name}{before}{operator}{after}{value}"
        meant &= {record["n"] for record in RECORDS if FILTERS[name, operator, value](record) != bool(sign)}
    if chance.random() < 0.2:
        return f"{query} {chance.choice(MISTAKES)}", None
    return chance.choice(["", "", "> "]) + query, meant


def numbers_in(messages):
    return {message["fields"]["n"] for message in messages}


@in_virtual_time
async def by_rule(query):
    async with AlertWorld() as world:
        try:
            world.define("r", query, by="n")
        except QueryError:
            return None
        await sleep(2)
        for record in RECORDS:
            world.post(record["msg"], **{name: value for name, value in record.items() if name != "msg"})
        await sleep(5)
        return set(map(int, world.told("r")))


def by_http(http, query):
    """The numbers that each route selects, or None if it refuses the query. The records must be stored."""

    def selected(response, numbers_of):
        assert response.status_code in (200, 201, 400), response.text
        return None if response.status_code == 400 else numbers_of(response.json)

    def get(path, **params):
        return http.simulate_get(f"/v1/{path}", params=params)

    def gone():
        return {record["n"] for record in RECORDS} - numbers_in(get("messages").json["messages"])

    results = {
        "search": selected(get("messages", q=query), lambda body: numbers_in(body["messages"])),
        "count": selected(
            get("counts", q=query, by="n", top=20, step="all"),
            lambda body: {int(value) for step in body["counts"] for value in step.get("by", ())},
        ),
        "table": selected(get("table", q=f"{query} | fields n"), lambda body: {int(n) for (n,) in body["rows"]}),
    }
    preview = http.simulate_post("/v1/erasures", json={"query": query})
    confirmed = {"query": query, "confirm": preview.json.get("confirmation", True)}
    results["erasure"] = selected(http.simulate_post("/v1/erasures", json=confirmed), lambda _: gone())
    return results


def by_drop(http, query):
    lines = "\n".join(map(json.dumps, RECORDS))
    if http.simulate_post("/v1/ingest", params={"drop": query}, body=lines).status_code == 400:
        return None
    return {record["n"] for record in RECORDS} - numbers_in(http.simulate_get("/v1/messages").json["messages"])


@pytest.fixture(scope="module")
def tools():
    """The tools of MCP, through the Python client, on a log with the records."""
    system = MemorySystem()
    with (
        serving_http(system.http().app, scheduler=system.scheduler) as server,
        Client(f"http://{server.address}") as client,
    ):
        for record in RECORDS:
            client.send(record["msg"], **{name: value for name, value in record.items() if name != "msg"})
        yield Tools(client)


def by_mcp(tools, query):
    try:
        return numbers_in(json.loads(tools.search(query=query))["data"]["messages"])
    except RefusedError:
        return None


@pytest.mark.sampled
@pytest.mark.parametrize("seed", quick_only(range(3), range(12)))
def test_a_query_selects_the_same_lines_at_every_door(http, tools, seed):
    query, meant = random_query(random.Random(seed))

    results = {"drop": by_drop(http, query), "rule": by_rule(query), "mcp": by_mcp(tools, query)}
    http.simulate_post("/v1/erasures", json={"query": "n=*", "confirm": True})
    http.simulate_post("/v1/messages", json=RECORDS)
    results |= by_http(http, query)

    assert dict.fromkeys(results, meant) == results, query


@pytest.mark.parametrize(
    "query",
    [
        *("level:error", "paid -env:production", "paid or failed", "paid | grep x", "paid | wher took>1", "'a b'"),
        *('"env": "staging"', "exit code -9", "client=10.0.0.0/33", "len(path)>5", "paid -10.0.0.0/8"),
    ],
)
def test_an_erasure_or_a_new_rule_is_refused_for_a_mistake_in_its_text(system, query):
    http = system.http(destinations=DESTINATIONS)
    http.simulate_post("/v1/messages", json=RECORDS)

    refusals = [
        http.simulate_post("/v1/erasures", json={"query": query, "confirm": True}),
        http.simulate_post("/v1/erasures", json={"query": query}),
        http.simulate_put("/v1/alerts/r", json={"query": query, "notify": "ops"}),
    ]

    assert [(400, True)] * 3 == [(refusal.status_code, "hint" in refusal.json) for refusal in refusals]
    assert len(RECORDS) == len(http.simulate_get("/v1/messages").json["messages"])


@pytest.mark.parametrize(
    "query",
    [
        *("staus>=500", "user:ann", "status=5xx", "took>1s", "*@example.org", "could not connect"),
        *('"level:error"', "@record(user) ~ ann|bob"),
    ],
)
def test_what_is_right_for_some_logs_is_not_refused(system, query):
    http = system.http(destinations=DESTINATIONS)
    http.simulate_post("/v1/messages", json=RECORDS)

    assert 200 == http.simulate_post("/v1/erasures", json={"query": query}).status_code
    assert 201 == http.simulate_put("/v1/alerts/r", json={"query": query, "notify": "ops"}).status_code


@pytest.mark.parametrize(
    "exclusion",
    [
        *("-env:production", "-env: production", "-(level=debug OR env:production)", '-"env": "production"'),
        *("-record(environment)=production", "-lower(env)=production", "-tags[0]=production", "-$env=production"),
        *("-env=production,staging", "env!=production|staging", "-production|staging", "- env=production"),
        *("-'production'", "-env=“production”", "-@record(environment)", "| where NOT env:production"),
    ],
)
def test_a_mistyped_exclusion_removes_nothing(http, exclusion):
    query = f"paid {exclusion}"
    http.simulate_post("/v1/messages", json=RECORDS)

    erasure = http.simulate_post("/v1/erasures", json={"query": query, "confirm": True})

    assert 400 == erasure.status_code
    assert by_drop(http, query) is None
    assert len(RECORDS) == len(http.simulate_get("/v1/messages").json["messages"])


@pytest.mark.parametrize(
    "exclusion",
    [
        *("-error:", "-https://example.org", '-"db:5432"', "-fe80::1", "-main()", "-msg~x|y", '-env="a,b"'),
        *("env!=(a,b)", "-env=a|where n>=0", "-x|where n>=0", "-@error(type)=KeyError", "-(-env=* x)"),
    ],
)
def test_an_exclusion_that_does_what_it_says_is_accepted(http, exclusion):
    assert {0, 3, 6, 9} == by_drop(http, f"paid {exclusion}")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("level >warn", "level>warn"),
        ("-env ~prod", "-env~prod"),
        ("took >298|stats count()", "took>298 | stats count()"),
        ("dur >1s|where n=1", "dur>1s | where n=1"),
        ("paid|where(took>1)", "paid | where took>1"),
    ],
)
def test_spaces_do_not_change_the_meaning(typed, meant):
    assert parse_table(meant)[:2] == parse_table(typed)[:2]
    assert has_new_meaning(typed)


@pytest.mark.parametrize(
    ("pasted", "meant"),
    [
        ('"env": "staging"', 'env="staging"'),
        ('"env":"staging",', 'env="staging"'),
        ('paid -"status": 500', "paid -status=500"),
        ('{"env":"staging","status":404}', 'env="staging" status=404'),
        ('{ "msg": "paid", "env": "staging" }', '"paid" env="staging"'),
    ],
)
def test_members_of_a_json_line_get_a_suggestion(http, get, pasted, meant):
    http.simulate_post("/v1/messages", json=RECORDS)

    assert meant == get("messages", q=pasted)["suggestion"]


@pytest.mark.parametrize(
    ("query", "has_changed"),
    [
        *((query, True) for query in ("a -@record(user)=ann", "@error(type):X", "dur >1s", "path =/a", "a | b=1")),
        *((query, True) for query in ("a | where b>1", "a|where b", "cat x | sort key", '| extract "<a>!" | b')),
        *((query, True) for query in ("| stats count() if (@record(status)>=500)", "> a|fields b")),
        *((query, False) for query in ("", "@record(user) = ann", '"@record(user)=ann"', "a | grep b", "n >5", "<b>")),
        *((query, False) for query in ("> a | where b>1", 'a | extract "<b>!" | b>1', "| stats count() as n | n >1")),
        ("a | stats count() by @record(user) | sort count", False),
    ],
)
def test_a_changed_meaning_is_recognised(query, has_changed):
    assert has_changed == has_new_meaning(query)


def test_the_status_names_changed_queries_until_they_are_saved_again(system):
    http = system.http(destinations=DESTINATIONS)
    rules = [
        earlier_rule("prod", "@record(environment)=production", '"@record(environment)=production"'),
        earlier_rule("sorted", "cat | sort key", 'cat "|" sort key'),
        earlier_rule("fine", "@record(status) >= 500", "@record(status)>=500"),
    ]
    for rule in rules:
        entry = RuleEntry(name=rule.name, version=new_version(None), rule=rule)
        replicated_objects.write(system.client, RULES, entry, Timing())
    for name, query in (("slow", "a | where took>100"), ("piped", "> a | where took>100")):
        search = StoredSearch(query=query, topics=None, view={}, pinned=False)
        replicated_objects.write(system.client, SEARCHES, SearchEntry(name, new_version(None), search), Timing())

    def named():
        part = ChangedQueries(system.client)
        part.begin((), ())({"a node": None})
        return [warning.split(" of ")[1].split(":")[0] for warning in part.warnings()]

    assert "the saved search slow" in http.simulate_get("/v1/cluster").text
    assert 200 == http.simulate_post("/v1/alerts/prod/mute", json={"for": "1h"}).status_code
    assert ["the rule prod, the rule sorted", "the saved search slow"] == named()

    http.simulate_put("/v1/alerts/prod", json={"query": rules[0].query, "notify": "ops"})
    http.simulate_put("/v1/alerts/sorted", json={"query": '"cat | sort key"', "notify": "ops"})
    http.simulate_put("/v1/searches/slow", json={"query": "a | where took>100"})
    assert [] == named()


@pytest.mark.parametrize(
    ("query", "meaning"),
    [
        ("a | where took>100", 'a "|" where took>100'),
        ("| stats count() if (@record(status)>=500) as n", '| stats count() if ("@record(status)>=500") as n'),
    ],
)
def test_a_stored_rule_gets_the_new_meaning_without_an_edit(query, meaning):
    stored = RuleEntry(name="r", version=new_version(None), rule=earlier_rule("r", query, meaning))
    current = earlier_rule("r", query, query)

    ((entry, text),) = RULES.decode([RULES.encode(stored)])

    assert (staged_of(current.search), current.plan) == (staged_of(entry.rule.search), entry.rule.plan)
    assert (stored.rule.search, stored.rule.plan) == (entry.original.search, entry.original.plan)
    assert text == RULES.encode(entry)


@pytest.mark.parametrize("drop", ["-@record(env)=production", "abs(took)>1", "@time=x", "paid|sort n", "-env:a"])
def test_a_host_starts_with_a_drop_that_was_a_word_and_now_has_a_mistake(system, tmp_path, drop):
    (tmp_path / "config.toml").write_text(f'[storage]\ndrop = ["{drop}", "@record(status)>=500"]\n')
    http = http_of(system, config.load(tmp_path / "config.toml", {}))

    http.simulate_post("/v1/messages", json=RECORDS)

    assert set(range(6)) == numbers_in(http.simulate_get("/v1/messages").json["messages"])
