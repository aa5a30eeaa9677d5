"""A plain example of each tool of `threefold mcp`, on a facade with nodes in memory."""

import json

import pytest

from scripts.client import Client
from scripts.mcp_server.tools import Tools
from tests.unit.scripts.fakes import message_of, page_of, scripted_client


@pytest.fixture
def ask(shop):
    """Calls a tool, and decodes its result."""
    with Client(shop) as client:
        yield lambda tool, **arguments: json.loads(getattr(Tools(client), tool)(**arguments))


def texts(result, name="messages"):
    return [message["msg"] for message in result["data"][name]]


@pytest.mark.slow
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


def test_a_search_that_does_not_fit_continues_after_its_last_listed_message():
    page = page_of(*range(40))
    for message in page["messages"]:
        message["msg"] = "x" * 900
    result = json.loads(Tools(scripted_client(page)[0]).search(limit=40))
    listed = result["data"]["messages"]
    assert 1 < len(listed) < 40
    assert listed[-1]["id"] == result["next"]


def test_a_context_that_does_not_fit_keeps_the_nearest_neighbours_of_both_sides():
    side = page_of(*range(20))
    for message in side["messages"]:
        message["msg"] = "x" * 900
    result = json.loads(Tools(scripted_client(message_of(1), side, side)[0]).context(id="a", lines=20))
    offsets = [neighbour["offset"] for neighbour in result["data"]["neighbours"]]
    assert {-5, -1, 1, 5} <= set(offsets)
    assert not {-20, 20} & set(offsets)


def test_alerts_lists_the_firing_rules_first_then_the_doubtful_ones_and_no_quiet_one():
    quiet = {"name": "quiet", "firing": 0, "error": None, "state": "ok", "groups": []}
    broken, unknown = quiet | {"name": "broken", "error": "no"}, quiet | {"name": "unknown", "state": "unknown"}
    firing = quiet | {"name": "firing", "firing": 11, "groups": list(range(11))}
    client, requests = scripted_client({"alerts": [broken, quiet, unknown, firing]}, firing, broken, unknown)
    result = json.loads(Tools(client).alerts())
    assert ["firing", "broken", "unknown"] == [request.path.rpartition("/")[2] for request in requests[1:]]
    assert result["data"].items() >= {"rules": 4, "firing_rules": 1}.items()
    assert 10 == len(result["data"]["alerts"][0]["groups"])
    assert "only 10 groups" in result["left_out"][0]


@pytest.mark.parametrize(("firing", "has_more"), [(1, False), (2, True)])
def test_one_rule_says_if_more_groups_fire_than_it_lists(firing, has_more):
    client, _ = scripted_client({"name": "a", "firing": firing, "groups": [{}]})
    assert has_more == bool(json.loads(Tools(client).alerts(name="a"))["left_out"])


def test_a_comparison_passes_on_its_options_and_names_both_kinds_of_omission():
    client, requests = scripted_client({"findings": [], "more_findings": True, "approximate": True})
    result = json.loads(Tools(client).compare(query="a", topic="t", against="others", limit=3))
    assert {"q": "a", "topic": "t", "against": "others", "top": "3"}.items() <= requests[0].query.items()
    assert 2 == len(result["left_out"])


@pytest.mark.parametrize(
    ("tool", "response"),
    [
        ("fields", {"fields": [], "approximate": True}),
        ("table", {"rows": [], "skipped": {"took": 1}}),
        ("patterns", {"patterns": [], "more_patterns": False, "approximate": True}),
    ],
)
def test_a_partial_answer_does_not_look_complete(tool, response):
    result = getattr(Tools(scripted_client(response)[0]), tool)(query="| stats count()")
    assert json.loads(result)["left_out"]


def test_a_table_is_grouped_by_its_step_in_its_zone():
    client, requests = scripted_client({"rows": []})
    Tools(client).table(query="| stats count()", step="1d", tz="Asia/Tokyo")
    assert json.loads(requests[0].body).items() >= {"step": "1d", "tz": "Asia/Tokyo"}.items()


def test_the_neighbours_of_a_message_keep_to_the_topic():
    client, requests = scripted_client(message_of(1), page_of(), page_of())
    Tools(client).context(id="a", topic="audit")
    assert ["audit", "audit"] == [request.query["topic"] for request in requests[1:]]


@pytest.mark.parametrize(("count", "has_more"), [(50, False), (51, True)])
def test_alerts_says_if_more_rules_fire_than_it_lists(count, has_more):
    rule = {"name": "a", "firing": 1, "groups": []}
    client, _ = scripted_client({"alerts": [rule] * count}, *[rule] * count)
    assert has_more == bool(json.loads(Tools(client).alerts())["left_out"])


def test_a_search_without_bookkeeping_keeps_the_service_the_host_and_the_level():
    kept = {"_HOSTNAME": "a", "SYSLOG_IDENTIFIER": "shop", "PRIORITY": "3", "order": 7}
    stored = kept | {"__CURSOR": "s=1"}
    for arguments, fields in (({"bookkeeping": True}, stored), ({}, kept)):
        client, _ = scripted_client({"messages": [{"id": "a", "msg": "paid", "fields": stored}], "next": None})
        [message] = json.loads(Tools(client).search(**arguments))["data"]["messages"]

        assert fields == message["fields"]
