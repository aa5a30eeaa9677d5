"""The headers, members and refusals of the responses of reads."""

import gzip
import json

import pytest
from msgspec.structs import replace

from common import ids
from common.protocol.log_message import Message
from tests.support.facade import NODES
from tests.support.facades.searches import EVENTS, Arrivals

LINES = {"Accept": "application/x-ndjson"}


def test_each_read_names_its_node_and_its_media_type(system, http):
    message = system.store_message("a")

    for path in ("messages", f"messages/{message.id}", "messages?position=", "table"):
        response = http.simulate_get(f"/v1/{path}")
        assert response.headers["X-Logging-Node"] == NODES[0], path
        assert response.headers["Content-Type"] == "application/json", path
    lines = http.simulate_get("/v1/messages", headers=LINES)
    assert lines.headers["X-Logging-Node"] == NODES[0]
    assert lines.headers["Content-Type"] == LINES["Accept"]
    assert "Accept, Accept-Encoding" in lines.headers["Vary"]


def test_reads_by_position_and_events_are_never_cached(system):
    http = system.http(subscriptions=Arrivals(system))

    for params, headers in [({"position": ""}, LINES), ({"position": ""}, EVENTS), ({}, EVENTS)]:
        response = http.simulate_get("/v1/messages", params=params, headers=headers)
        assert response.headers["Content-Type"].startswith(headers["Accept"])
        assert response.headers["Cache-Control"] == "no-store"
        assert "X-Truncated" not in response.headers


def test_a_stream_is_compressed_only_on_request(system, http):
    system.store_message("a")

    plain = http.simulate_get("/v1/messages", headers=LINES)
    compressed = http.simulate_get("/v1/messages", headers=LINES | {"Accept-Encoding": "gzip"})

    assert "Content-Encoding" not in plain.headers
    assert compressed.headers["Content-Encoding"] == "gzip"
    assert gzip.decompress(compressed.content) == plain.content


def test_a_page_by_position_links_to_the_next_one_with_the_same_search(system, http):
    system.store_message("disk")

    page = http.simulate_get("/v1/messages?position=&q=disk")

    assert f"position={page.json['next']}&q=disk" in page.headers["Link"]
    assert page.json.keys() == {"messages", "next", "more"}
    assert "Link" not in http.simulate_get("/v1/messages").headers
    assert "status=500" in http.simulate_get(f"/v1/messages?position={page.json['next']}&q=status:500").json["hint"]


def test_a_read_by_position_refuses_the_parameters_that_it_would_ignore(http):
    assert http.simulate_get("/v1/messages?position=&from=1h").status_code == 400
    assert http.simulate_get("/v1/messages?position=&limit=1", headers=LINES).status_code == 400
    assert http.simulate_get("/v1/messages?position=&wait=1", headers=LINES).status_code == 400


def test_a_page_ignores_the_last_event_id(system, http, get):
    system.store_message("a")
    headers = {"Last-Event-ID": get("messages", position="now")["next"]}

    assert len(http.simulate_get("/v1/messages", headers=headers).json["messages"]) == 1
    assert len(http.simulate_get("/v1/messages?position=", headers=headers).json["messages"]) == 1


@pytest.mark.slow
def test_every_kind_of_read_selects_by_a_declared_topic(system):
    system.store([Message(ids.new_id(), "text", '{"a":1}', topic=topic) for topic in ("web", "", "")])
    http = system.http(topics=["web"])

    def get(path, headers=None, **params):
        response = http.simulate_get(f"/v1/{path}", params={"q": "@topic=web", **params}, headers=headers)
        return json.loads(response.text)

    assert [message["topic"] for message in get("messages")["messages"]] == ["web"]
    assert [message["topic"] for message in get("messages", position="")["messages"]] == ["web"]
    assert get("messages", LINES)["topic"] == "web"
    assert [step["by"] for step in get("counts", step="all", by="@topic")["counts"]] == [{"web": 1}]
    assert get("fields")["messages"] == 1
    assert get("patterns")["messages"] == 1
    assert get("table", q="@topic=web | stats count()")["rows"] == [[1]]
    assert get("table", q=["@topic=web", "| stats count()"])["rows"] == [[1]]
    assert get("compare")["range"]["matches"] == 1


@pytest.mark.slow
def test_every_summary_warns_of_a_missing_field(store, get):
    store([{"host": "a"}])

    for path in ("counts", "fields", "patterns"):
        assert "field hots" in get(path, q="hots=a")["hint"], path


@pytest.mark.slow
def test_statistics_are_told_that_a_field_has_no_number_only_if_no_step_has_one(store, get):
    store([{"n": 1}, {}], every_ms=1_000)

    assert "hint" not in get("counts", of="n", step="1s")
    assert "hint" not in get("counts", of="n", q="absent")
    assert "host=a" in get("counts", of="m", q="text OR host:a")["hint"]


@pytest.mark.slow
def test_only_the_first_and_the_last_page_look_for_missing_fields_and_omissions(store, get):
    store([{"level": "error"}] * 4 + [{"status": 500}])

    for q in ("level=error OR hots=a", "level=error"):
        first = get("messages", q=q, limit=1)
        middle = get("messages", q=q, limit=1, after=first["next"])
        last = get("messages", q=q, after=middle["next"])
        assert "hint" not in middle
        assert first["hint"] == last["hint"]


def test_a_table_has_caveats_only_if_they_apply(store, get):
    store([{"_msg": "took 5", "n": 1}])

    assert get("table", q="| stats sum(n)").keys() == {"columns", "messages", "rows"}
    assert get("table", q='| extract "took <ms>" | stats count()')["unmatched"] == 0


@pytest.mark.parametrize("path", ["messages", "counts"])
def test_no_second_search_is_made_for_what_the_nodes_have_ruled_out(system, store, get, path, monkeypatch):
    store([{"n": 1, "level": "error"}])
    scan = system.client.scan
    replies = []

    def confirming(*arguments, **options):
        replies.append(replace(scan(*arguments, **options), is_readable=True, omits_nothing=True))
        return replies[-1]

    monkeypatch.setattr(system.client, "scan", confirming)
    get(path, q="n>0 level=error", **({"of": "n"} if path == "counts" else {}))

    assert len(replies) == 1
