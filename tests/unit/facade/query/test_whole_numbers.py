"""A bare number finds that number, and not a longer one. Queries that were stored before keep their meaning."""

import random

import pytest

from common.alerts.rule_encoding import RULES
from common.alerts.rules import RuleEntry
from common.client.replicated_objects import new_version
from common.query.conditions import bare_numbers, numeric_search_terms
from common.query.migrations.earlier_grammar import has_new_meaning, with_quoted_numbers
from common.query.protocol.saved_searches import SearchEntry, StoredSearch
from common.query.syntax.conditions import ConditionParser
from common.query.syntax.parser import parse_table
from common.query.syntax.split_query_text import read_pipeline
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.query import counts, paging
from facade.query.saved_searches.storage import SEARCHES
from tests.support.alert_api import DESTINATIONS, earlier_rule
from tests.unit.facade.query.conftest import limit_scans

RECORDS = [
    {"_msg": "a order 4711, paid"},
    {"_msg": "b ORD4711"},
    {"_msg": "c 47110 14711"},
    {"_msg": "d 04711"},
    {"_msg": "e", "ref": "x-4711.5"},
    {"_msg": "f", "order": 4711},
    {"_msg": "g", "order": 47110},
    {"_msg": "h \u06634711 \uff14\uff17\uff11\uff11\uff10"},  # Only 0 to 9 are digits.
]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("4711", "abefh"),
        ("-4711", "cdg"),
        ("04711", "d"),
        ("| where 4711", "abefh"),
        ("\uff14\uff17\uff11\uff11", "h"),
        ("4711,", "a"),
        *((query, "abcdefh") for query in ("*4711*", "4711*", '"4711"')),
        ("msg~4711", "abcdh"),
    ],
)
def test_a_number_is_found_where_no_other_digit_touches_it(shared_get, query, expected):
    answer = shared_get(RECORDS)("messages", q=query)

    assert expected == "".join(message["msg"][0] for message in answer["messages"])
    assert "hint" not in answer


def test_only_the_whole_number_is_highlighted(store, get):
    store([{"_msg": "7 7,77 \x1b[1m7\x1b[0m é7"}])

    (message,) = get("messages", q="7", **{"with": "matches"})["messages"]

    assert [[0, 1], [2, 3], [11, 12], [18, 19]] == message["matches"]["msg"]


@pytest.mark.parametrize(
    ("path", "query"), [("messages", "471"), ("counts", "paid 471"), ("table", "471 | stats count()")]
)
def test_if_nothing_is_found_a_hint_names_the_wildcard_but_suggests_no_query(shared_get, path, query):
    answer = shared_get(RECORDS)(path, q=query)

    assert "*471*" in answer["hint"]
    assert "suggestion" not in answer


@pytest.mark.parametrize(("path", "module"), [("messages", paging), ("counts", counts)])
def test_an_empty_page_of_a_longer_search_leaves_the_hint_to_the_client(system, store, get, monkeypatch, path, module):
    store([{"_msg": "order 47110"}] * 5_000)
    limit_scans(system, 0)
    monkeypatch.setattr(module, "SEARCH_S", 0)

    first = get(path, q="4711")
    second = get(path, q="4711", after=first["next"])

    assert "*4711*" in first["hint_if_empty"]
    assert "hint" not in first
    assert not {"hint", "hint_if_empty"} & second.keys()


@pytest.mark.parametrize("query", ["absent NOT 471", "*999*", '"999"', "order=999"])
def test_other_empty_answers_have_no_such_hint(shared_get, query):
    assert "hint" not in shared_get(RECORDS)("messages", q=query)


def test_stored_queries_get_quotes_and_new_ones_do_not(system):
    http = system.http(destinations=DESTINATIONS)
    rule = earlier_rule("old", "404 -7 status=500", '"404" -"7" status=500')
    replicated_objects.write(
        system.client, RULES, RuleEntry(name="old", version=new_version(None), rule=rule), Timing()
    )
    search = StoredSearch(query="404 | stats count()", topics=None, view={}, pinned=False)
    replicated_objects.write(system.client, SEARCHES, SearchEntry("old", new_version(None), search), Timing())
    http.simulate_put("/v1/alerts/new", json={"query": "404", "notify": "ops"})
    http.simulate_put("/v1/searches/new", json={"query": "404"})
    for name in ("old", "new"):
        assert 200 == http.simulate_post(f"/v1/alerts/{name}/mute", json={"for": "1h"}).status_code

    def query_of(path):
        return http.simulate_get(f"/v1/{path}").json["query"]

    assert '"404" -"7" status=500' == query_of("alerts/old")
    assert '"404" | stats count()' == query_of("searches/old")
    assert "404" == query_of("alerts/new") == query_of("searches/new")
    assert "changed the meaning" not in http.simulate_get("/v1/cluster").text


@pytest.mark.parametrize(
    ("query", "meaning", "shown"),
    [
        ("| stats count() if (404) as n", '| stats count() if ("404") as n', '| stats count() if ("404") as n'),
        ("| stats count() if (404) as n", "| stats count() if (404) as n", "| stats count() if (404) as n"),
        ("GET | 404", 'GET "|" "404"', 'GET | AND "404"'),
    ],
)
def test_a_stored_rule_goes_on_without_a_restart(query, meaning, shown):
    stored = RuleEntry(name="r", version=new_version(None), rule=earlier_rule("r", query, meaning))

    ((entry, _),) = RULES.decode([RULES.encode(stored)])

    assert shown == entry.rule.query
    assert (stored.rule.search, stored.rule.plan) == (entry.rule.search, entry.rule.plan)
    assert stored.rule.watched == entry.rule.watched


PIECES = (
    *("7", "404", "007", "-7", "(7", "7)", "NOT", "OR", "|", "a|", "a", '"a 7"', '"a"7', "n=", "n", ">", "1.5", "7*"),
    *("n=(7, 8)", "| where", '| extract "<x> 7"', "| stats count() if (7) as n", "| limit 7", "7|top 3 n", "7|where a"),
)


def test_quotes_give_any_query_its_earlier_meaning(monkeypatch):
    rng = random.Random(1)
    queries = (" ".join(rng.choices(PIECES, k=rng.randint(1, 5))) for _ in range(600))
    valid = [query for query in queries if not read_pipeline(query, has_topics=False).mistake]
    with_numbers = list(filter(bare_numbers.spans, valid))
    assert len(with_numbers) > 100

    unchanged = [query for query in valid if not has_new_meaning(query)]
    today = {query: parse_table(with_quoted_numbers(query))[:2] for query in unchanged}
    monkeypatch.setattr(ConditionParser, "_number", lambda _parser, digits, _start: numeric_search_terms.word(digits))
    assert {query: parse_table(query)[:2] for query in unchanged} == today
