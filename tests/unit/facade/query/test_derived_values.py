"""Services, hosts, and words that are numbers, as clients see them."""

import pytest

from common.alerts.destinations.web_ui_links import group_query
from common.query.conditions import condition_tree, numeric_search_terms
from common.query.migrations.stored_searches import upgraded_search
from facade.query import search_params
from tests.support.facades.logged_copies import Shop

SHIPPED = [
    {"resource.service.name": "shop", "resource.host.name": "web-1", "host": "shop.example"},
    {"resource.service.name": "unknown_service:java", "resource.k8s.container.name": "shop", "host.name": "web-1"},
    {"_SYSTEMD_UNIT": "shop.service", "_COMM": "python3", "_HOSTNAME": "web-1"},
    {"_SYSTEMD_UNIT": "docker.service", "SYSLOG_IDENTIFIER": "4bf92f35", "CONTAINER_NAME": "shop", "HOST": "web-1"},
    {"syslogtag": "shop[7]:", "app-name": "-", "fromhost": "web-1"},
    {"container_name": "/shop", "service": "", "collector.host": "web-1"},
    {"kubernetes.container_name": "shop", "kubernetes.host": "web-1", "hostname": "shop-5d8f"},
    {"job": "shop", "unit": "ms", "host": "web-1", "collector.host": "relay"},
]


@pytest.fixture
def found(get):
    """The texts that a query finds."""
    return lambda q, **params: "".join(message["msg"] for message in get("messages", q=q, **params)["messages"])


def test_all_shippers_have_one_service_and_host(store, get, found):
    """A stored field of that name comes first, and is all that its quoted name means."""
    store([*SHIPPED, {"_msg": "a", "@service": "-", "service": "shop"}, {"_msg": "b"}])

    assert found("@service=SHOP @host=web-*") == "text" * 8
    assert found("@service!=shop") == "ab"
    assert found("-@service=*") == "b"
    assert found('"@service"=*') == "a"
    assert found(group_query("", {"@service": "-", "@host": None})) == "a"
    assert get("counts", step="all", by="@service")["counts"][0]["by"] == {"shop": 8, "-": 1}
    assert get("counts", step="all", group="@service,@host")["counts"][0]["groups"][0]["messages"] == 8
    assert get("fields", name="@host")["fields"][0]["values"] == [{"value": "web-1", "messages": 8}]
    marked = get("messages", q="@service~^sho", **{"with": "matches"})["messages"][2]["matches"]
    assert marked["fields"] == {"_SYSTEMD_UNIT": [[0, 12]]}


@pytest.mark.slow
def test_the_level_is_also_a_filter_by_the_name_of_its_dimension(store, get, found):
    """A stored field of that name keeps its meaning."""
    store([{"_msg": "a", "level": 50}, {"_msg": "b"}])
    assert "hint" not in get("messages", q="@level=fatal")
    store([{"_msg": "c", "@level": "ERROR"}, {"_msg": "d", "@level": "err"}, {"_msg": "e", "@level": 30}])
    expected = {"=error": "ac", "!=error": "bde", ">=warn": "acd", "=30": "e", ">20": "e", "=*": "acde"}

    assert {rest: "".join(sorted(found(f"@level{rest}"))) for rest in expected} == expected
    assert found('"@level"=error') == "c"


@pytest.mark.parametrize("q", ["", "disk n=7", 'a OR -"502"', 'n!=19.90 | extract "<a>" | where "7"'])
def test_a_rule_of_0_3_0_finds_numbers(q, monkeypatch):
    """It need not be saved again."""
    current = search_params.search({"q": q})
    with monkeypatch.context() as patch:
        patch.setattr(
            numeric_search_terms, "word", lambda text: condition_tree.Contains(condition_tree.Builtin.ANY_TEXT, text)
        )
        patch.setattr(numeric_search_terms, "equality", condition_tree.Equals)
        patch.setattr("common.query.conditions.array_element_terms.widened", lambda equality: equality)
        stored = search_params.search({"q": q})

    assert upgraded_search(stored) == upgraded_search(current) == current


@pytest.mark.slow
def test_a_word_finds_the_numbers_that_equal_it(store, get, found):
    """A part of a number is no match, and strings are never compared by value."""
    values = [48213377, "48213377", 482133770, 48213377.0, 19.9, "19.90", "19.9", -5, 7, 1e-07, 2.0**53, 0.0]
    store({"_msg": letter, "n": value} for letter, value in zip("abcdefghijkl", values, strict=True))
    expected = {
        "48213377": "abd",
        '"48213377"': "abd",
        "n>99 -48213377": "ck",
        "4821": "",
        "*4821*": "b",
        "n=48213377": "ab",
        "19.90": "ef",
        "n=19.90": "ef",
        "n=19.9": "eg",
        "n=1* n!=19.90": "gj",
        "n=0.0000001": "j",
        '"-5"': "h",
        "5": "",
        "007": "",
        "7.00": "i",
        "n=7.00": "",
        str(2**53 + 1): "",
        "0e12": "",
        "1e999": "",
        '| extract "z<n>" | n=19.90': "ef",
        '| extract "<n>" from n | n=19.90': "f",
        "9" * 2_000: "",
        f'"{"9" * 3_000}"': "",
    }

    assert {q: found(q) for q in expected} == expected
    assert "put it in quotes" in get("messages", q="9" * 3_000)["detail"]
    assert found("", **{"field.n": "19.90"}) == "ef"
    assert get("messages", q="19.90", **{"with": "matches"})["messages"][0]["matches"]["fields"] == {"n": [[0, 4]]}


def test_the_name_of_a_derived_value_is_not_corrected_to_the_field_that_gives_it(store, get):
    store([{"collector.environment": "production", "level": "error"}])

    table = get("table", q="levl=error | stats count() by @record(environment)")

    assert "level=error | stats count() by @record(environment)" == table["suggestion"]


def test_the_search_of_a_notification_finds_its_kind_without_the_parts(system, http):
    refused = "Error: connect ECONNREFUSED\n    at call (/app/http.js:1:1)"
    texts = [refused, refused + "\n    at pay (/app/cart.js:1:1)"]
    shop = Shop(system, http)
    for text in texts:
        shop.log(-60, text)
    kinds = sorted(row["kind"] for row in shop.rows())
    assert kinds[1].startswith(kinds[0] + "; Caller: ")

    for kind, text in zip(kinds, texts, strict=True):
        found = http.simulate_get("/v1/messages", params={"q": group_query("", {"@record(kind)": kind})}).json
        assert [message["msg"] for message in found["messages"]] == [text]
