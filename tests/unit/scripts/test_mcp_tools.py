"""A plain example of each tool of `threefold mcp`, on a facade with nodes in memory."""

import json

import pytest

from scripts.client import Client
from scripts.mcp_server.tools import Tools


@pytest.fixture
def ask(shop):
    """Calls a tool, and decodes its result."""
    with Client(shop) as client:
        yield lambda tool, **arguments: json.loads(getattr(Tools(client), tool)(**arguments))


def texts(result, name="messages"):
    return [message["msg"] for message in result["data"][name]]


def test_search_begins_with_the_newest_and_continues_without_a_gap(ask):
    first = ask("search", query="payment", limit=2)
    rest = ask("search", query="payment", limit=2, after=first["next"])

    assert ["payment 11 failed", "payment 10 failed"] == texts(first)
    assert first["left_out"]
    assert ["payment 9 failed"] == texts(rest)
    assert [] == rest["left_out"]


def test_search_keeps_to_its_time_range_and_topic(ask, shop):
    in_range = ask("search", since="2024-01-01T00:02Z", until="2024-01-01T00:04Z", oldest_first=True)
    elsewhere = ask("search", query="request", topic="other")

    assert ["request 2", "request 3"] == texts(in_range)
    assert [] == texts(elsewhere)
    assert f"{shop}/?q=request&topic=other&order=desc" == elsewhere["link"]


def test_context_has_the_matching_neighbours_on_both_sides(ask):
    [message] = ask("search", query="took=40")["data"]["messages"]
    result = ask("context", id=message["id"], lines=2, query="host=a")

    assert ["request 0", "request 2", "request 6", "request 8"] == texts(result, "neighbours")
    assert [-2, -1, 1, 2] == [neighbour["offset"] for neighbour in result["data"]["neighbours"]]


def test_fields_counts_the_values_that_it_leaves_out(ask):
    result = ask("fields", query="payment", name="host", values=1)

    assert [{"name": "host", "messages": 3, "values": {"b": 2}, "others": 1}] == result["data"]["fields"]
    assert result["left_out"]


@pytest.mark.parametrize(("limit", "is_cut"), [(1, True), (2, False)])
def test_a_table_says_whether_it_has_more_rows(ask, limit, is_cut):
    result = ask("table", query="| stats count() as n by level | sort n desc", limit=limit)

    assert [["info", 9], ["error", 3]][:limit] == result["data"]["rows"]
    assert is_cut == bool(result["left_out"])


def test_patterns_can_be_limited_to_new_kinds(ask):
    [kind] = ask("patterns", new_since="2024-01-01T00:04Z")["data"]["patterns"]

    assert "payment <*> failed" == kind["pattern"]
    assert 3 == kind["messages"]


def test_a_wrong_time_is_named_with_an_example(ask):
    with pytest.raises(ValueError, match=r"until must be a time such as 1h"):
        ask("search", until="soon")
