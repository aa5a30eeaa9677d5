"""The suggestion for characters that a text has as JSON escapes, and for an address that a URL has with %40."""

import json
import math

import pytest

from facade.query.advisor import field_and_value_lookups, other_spellings


@pytest.fixture
def ask(system, store, monkeypatch):
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", math.inf)
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", math.inf)
    monkeypatch.setattr(other_spellings, "BRIEF_S", math.inf)
    names = ("Jo Müller", "Уфа", "😀", "Köln", "Über öl")
    escaped = [{"_msg": f"saved {json.dumps({'name': name})}"} for name in names]
    store([*escaped, {"_msg": "left Köln", "city": "Zürich"}])
    http = system.http()
    return lambda route, q: http.simulate_get(f"/v1/{route}", params={"q": q}).json


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("typed", "meant", "matches", "is_run"),
    [
        ("Müller", r"(Müller OR M\u00fcller)", 1, True),
        ("saved MÜ*ER", r"saved (MÜ*ER OR M\u00fc*ER)", 1, True),
        ("уфа", r"(уфа OR \u0423\u0444\u0430)", 1, True),
        ("😀", r"(😀 OR \ud83d\ude00)", 1, True),
        ('"über öl"', r'("über öl" OR "\\u00dcber \\u00f6l")', 1, True),
        ('msg=*"Jo Mü"*', r'(msg=*"Jo Mü"* OR msg=*"Jo M\\u00fc"*)', 1, True),
        ("Müller city!=(a, Köln)", r"(Müller OR M\u00fcller) city!=(a, Köln)", 1, True),
        ("> Müller | where saved", r"(Müller OR M\u00fcller) | where saved", 1, True),
        ("Köln", r"(Köln OR K\u00f6ln)", 2, False),
        ("saved -Köln", r"saved -(Köln OR K\u00f6ln)", 4, False),
    ],
)
def test_the_suggestion_has_both_spellings(ask, typed, meant, matches, is_run):
    answer = ask("messages", typed)
    assert meant == answer["suggestion"]
    assert is_run == answer.get("run_suggestion", False)

    corrected = ask("messages", meant)
    assert matches == len(corrected["messages"])
    assert "hint" not in corrected


@pytest.mark.parametrize("route", ["counts", "suggestion"])
@pytest.mark.parametrize(
    ("typed", "meant", "is_run"),
    [("saved Müller", r"saved (Müller OR M\u00fcller)", True), ("Köln", r"(Köln OR K\u00f6ln)", False)],
)
def test_other_routes_make_the_same_suggestion(ask, route, typed, meant, is_run):
    answer = ask(route, typed)
    assert meant == answer["suggestion"]
    assert is_run == answer.get("run_suggestion", False)


def test_a_table_keeps_its_stages(ask):
    answer = ask("table", "Müller | stats count()")

    assert answer["suggestion_is_table"]
    assert [[1]] == ask("table", answer["suggestion"])["rows"]


@pytest.mark.parametrize("typed", ["Zürich", "Straße", "left Köln", "left Müller", ["left", "Müller"], "city = Köln"])
def test_there_is_none_if_it_would_find_the_same(ask, typed):
    assert "suggestion" not in ask("messages", typed)


def test_a_word_that_is_never_escaped_costs_one_search_for_its_spelling(ask, monkeypatch):
    searches = []
    has_match = field_and_value_lookups.StoredLog.has_match

    def recorded(log, search, ends_s):
        searches.append(search)
        return has_match(log, search, ends_s)

    monkeypatch.setattr(field_and_value_lookups.StoredLog, "has_match", recorded)
    ask("messages", "Straße")

    assert [r"(Stra\u00dfe)"] == searches


@pytest.fixture
def checkouts(ask, store):
    """The same as `ask`, after a shop and its access log have noted an address."""
    access = '127.0.0.1 - - "GET /checkout?email=ada%40example.org HTTP/1.1" 500 0'
    store([{"_msg": access}, {"_msg": "checkout of ada@example.org and bob@example.org", "email": "ada@example.org"}])
    return ask


@pytest.mark.parametrize("route", ["messages", "counts", "table", "suggestion"])
@pytest.mark.parametrize("typed", ["ada@example.org", "email=ada@example.org"])
def test_a_search_for_an_address_tells_of_its_form_in_urls_although_it_has_matches(checkouts, route, typed):
    answer = checkouts(route, typed)

    assert "%40" in answer["suggestion_reasons"]
    assert "run_suggestion" not in answer
    wider = checkouts("messages", answer["suggestion"])
    assert 2 == len(wider["messages"])
    assert "hint" not in wider


@pytest.mark.parametrize("typed", ["bob@example.org", "ada@example.org bob", "checkout -ada@example.org"])
def test_there_is_none_if_no_url_would_be_found(checkouts, typed):
    assert "hint" not in checkouts("messages", typed)


def test_a_search_says_if_it_could_not_check_the_urls(checkouts, monkeypatch):
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", 0)

    answer = checkouts("messages", "bob@example.org")

    assert "not all messages were checked" in answer["hint"]
    assert "run_suggestion" not in answer
