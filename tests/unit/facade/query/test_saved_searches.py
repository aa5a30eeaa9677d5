"""Tests of `/v1/searches`. Those of limited tokens are in test_topics.py."""

from urllib.parse import quote

import pytest

from facade.query.saved_searches import handlers as searches
from tests.support.facade import MemorySystem


@pytest.fixture
def http():
    system = MemorySystem()
    yield system.http(topics=("audit",))
    system.scheduler.close()


@pytest.mark.parametrize("name", ["errors", "Größe > 5 % <b>?"])
def test_a_search_is_saved_replaced_and_removed(http, name):
    path = f"/v1/searches/{quote(name)}"
    search = {"query": "| stats count() by @time", "topic": ["default"], "view": {"column": ["a", "b"]}, "pinned": True}

    assert 201 == http.simulate_put(path, json={"query": "stats"}).status_code
    assert 200 == http.simulate_put(path, json=search).status_code
    answer = http.simulate_get(path)
    saved = answer.json
    assert {
        "name": name,
        "owner": None,
        "etag": answer.headers["ETag"].strip('"'),
        "may_change": True,
        **search,
    } == saved
    assert saved == http.simulate_put(path, json=saved).json
    assert [saved] == http.simulate_get("/v1/searches").json["searches"]
    assert [] == http.simulate_get("/v1/messages").json["messages"]
    assert [204, 404] == [http.simulate_delete(path).status_code for _ in range(2)]
    assert [] == http.simulate_get("/v1/searches").json["searches"]


@pytest.mark.parametrize(
    ("name", "body", "named"),
    [
        ("a" * 101, {"query": ""}, "100 characters"),
        ("a", {"q": "disk"}, "known: query"),
        ("a", {"query": "(disk"}, "position"),
        ("a", {"query": "| stats cuont()"}, "count"),
        ("a", {"query": "", "topic": "audti"}, "audit"),
        ("a", {"query": "", "topic": []}, "topic"),
        ("a", {"query": "", "view": {"topic": "audit"}}, "beside the view"),
        ("a", {"query": "", "view": {"by": "x" * searches.VIEW_BYTES}}, "limit"),
    ],
)
def test_an_invalid_search_is_refused(http, name, body, named):
    response = http.simulate_put(f"/v1/searches/{name}", json=body)

    assert 400 == response.status_code
    assert named in response.text


def test_at_the_limit_a_search_can_still_be_replaced(http, monkeypatch):
    monkeypatch.setattr(searches, "MOST_SEARCHES", 1)
    responses = [http.simulate_put(f"/v1/searches/{name}", json={"query": ""}) for name in "aba"]

    assert [201, 400, 200] == [response.status_code for response in responses]


@pytest.mark.parametrize("typed", ["x | sort took desc | limit 5", "| stats count() | fill", "x | rename a as b"])
def test_a_query_with_any_stage_is_accepted(http, typed):
    assert 201 == http.simulate_put("/v1/searches/a", json={"query": typed}).status_code


def test_a_removed_search_leaves_room_and_its_name_is_new_again(http, monkeypatch):
    monkeypatch.setattr(searches, "MOST_SEARCHES", 1)
    for name in "aba":
        assert 201 == http.simulate_put(f"/v1/searches/{name}", json={"query": ""}).status_code
        http.simulate_delete(f"/v1/searches/{name}")


def test_searches_are_listed_by_name(http):
    for name in "ba":
        http.simulate_put(f"/v1/searches/{name}", json={"query": ""})
    assert ["a", "b"] == [search["name"] for search in http.simulate_get("/v1/searches").json["searches"]]


def test_a_missing_search_and_a_mistyped_parameter_are_refused(http):
    assert http.simulate_get("/v1/searches/never").status_code == 404
    assert http.simulate_get("/v1/searches?topics=audit").status_code == 400


def test_a_view_may_have_exactly_its_limit(http):
    view = {"by": "x" * (searches.VIEW_BYTES - len('{"by":""}'))}
    assert http.simulate_put("/v1/searches/a", json={"query": "", "view": view}).status_code == 201
