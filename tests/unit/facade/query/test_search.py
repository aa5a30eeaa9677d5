"""Tests of searches over HTTP, on the messages and with the examples of docs/reference/queries.md."""

import json
from contextlib import closing

import pytest

from common import ids
from common.protocol.log_message import Message
from common.telemetry.metrics import Timing
from facade.greenlet_scheduler import CONNECTION_CLOSED
from facade.query import messages_to_json, search_params, server_sent_events
from facade.query.client.live_subscriptions import Subscriptions
from facade.query.read_from_position import Feed
from tests.support.facade import MemorySystem
from tests.support.facades.searches import RECORDS, numbers, table
from tests.support.memory_node import MemoryNode


@pytest.fixture
def http(http, store):
    """A facade whose log has the messages of the manual."""
    store(RECORDS)
    return http


@pytest.mark.slow
def test_the_documented_queries_find_the_same_in_every_kind_of_read(http, get):
    """Pages, positions, lines, counts and field lists."""
    for queries, found, _ in table("| query | finds |"):
        for q in queries.split("`, `"):
            for params in ({"q": q}, {"q": q, "position": ""}):
                lines = http.simulate_get("/v1/messages", params=params, headers={"Accept": "application/x-ndjson"})
                assert found == numbers(json.loads(line) for line in lines.text.splitlines() if line), q
                assert found == numbers(get("messages", **params)["messages"]), q
            assert len(found.split()) == get("counts", q=q)["counts"][0]["messages"] == get("fields", q=q)["messages"]


@pytest.mark.slow
def test_the_documented_guesses_get_their_suggestions(get):
    for guesses, suggestion in table("| typed | suggestion |"):
        for q in guesses.split("`, `"):
            assert suggestion == get("messages", q=q)["suggestion"]


@pytest.mark.parametrize(
    ("q", "found"),
    [
        ("timeouterror", "4"),
        ("-fail*", "1 3 5"),
        ("(route OR disk) cron", "2"),
        ("host=web-1", "1"),
        ("took_ms<2.5", "3"),
        ("path~^/api", "3"),
        ("/var/log OR 10.0.0.7:8080 OR 08:15:02", "1 4 5"),
        ('| extract " at <ip>:<port>" | port>1024', "4"),
    ],
)
def test_further_queries_find_their_messages(get, q, found):
    assert found == numbers(get("messages", q=q)["messages"])


@pytest.mark.parametrize(
    ("q", "member", "advice"),
    [
        ("status in (502, 504)", "suggestion", "status=(502, 504)"),
        ("status:(502 OR 504)", "suggestion", "status=(502, 504)"),
        ("timeout or refused", "suggestion", "timeout OR refused"),
        ("*.example.com", "hint", 'write "*.example.com"'),
        ("rhost=10.0.0.7", "hint", "No message has a field rhost"),
    ],
)
def test_further_mistakes_get_advice(get, q, member, advice):
    assert advice in get("messages", q=q)[member]


def test_the_documented_mistakes_and_questions_are_answered(http, get):
    """An error has its position as a member, too."""
    for q, response in table("| query | response |"):
        for answer in (get("messages", q=q), get("messages", q=q, position=""), get("counts", q=q), get("fields", q=q)):
            assert response in answer.get("hint", answer.get("detail"))
    assert get("messages", q="a (b").items() >= {"status": 400, "position": 2}.items()
    for path, _ in table("| request | answers |"):
        answer = http.simulate_get(path).json
        assert (
            answer.get("fields")
            or answer.get("patterns")
            or answer["counts"][0].keys() & {"by", "groups", "distribution"}
        )


@pytest.mark.parametrize(
    ("q", "advice"),
    [
        *((r'"C:\temp"', "backslash"), ("exit code -9", '"-9"')),
        *(("10.0.0.0/8", "=10.0.0.0/8"), ("host=10.0.0.0/33", "10.0.0.0/8"), ("env:prod", "field env")),
        *(('{app="web"} | line_format "x"', "LogQL"), ("_time:[a,b]", "from=1h")),
    ],
)
def test_a_mistake_without_a_single_correction_gets_a_hint(shared_get, q, advice):
    """It says how to write the same here."""
    get = shared_get(RECORDS)

    assert advice in get("messages", q=q)["hint"]


def test_a_hint_judges_the_whole_range_and_nothing_else(get):
    """A correct query that finds nothing gets none."""
    last = get("messages")["messages"][-1]

    assert "hint" not in get("messages", q="host=db http://a.example 08:15", after=last["id"])
    assert "hint" not in get("messages", q='cron: OR "level:error" OR "x a=1, b=2" OR fail* OR main.go:42')
    assert "hint" not in get("messages", q="java.io.IOException:")
    assert "ends before it starts" in get("counts", **{"from": "1h", "to": "2h"})["hint"]
    assert "field host" in get("messages", q="host=db", **{"from": last["time"]})["hint"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("q", "advice"),
    [
        *(("disk OR level:error", "level=error"), ("-host:web-1", "host=web-1"), ("-status=5xx", "status=5*")),
        *(("disk OR rhost=1", "field rhost"), ("rhost!=1", "field rhost"), ('| extract "/<a>" from url', "field url")),
    ],
)
def test_a_hint_does_not_need_an_empty_result(shared_get, q, advice):
    """Under OR or a negation, a mistake changes the result silently."""
    get = shared_get(RECORDS)
    pages = [get("messages", q=q), get("messages", q=q, limit=1), get("messages", q=q, position="")]

    assert all(page["messages"] for page in pages)
    for answer in (*pages, get("counts", q=q), get("fields", q=q)):
        assert advice in answer["hint"]


@pytest.mark.slow
def test_repeated_parameters_are_combined(http, get):
    """All of `q` and `contains`, any value of a field. `contains` and `field.NAME` stay literal."""
    assert "2" == numbers(get("messages", contains=["cron", "disk"])["messages"])
    assert "1" == numbers(get("messages", q=["disk OR route", "level=error"], contains="full")["messages"])
    for literal in ({"contains": "timeouterror"}, {"field.host": "web-*"}, {"field.level": "info"}):
        assert [] == get("messages", **literal)["messages"]
    first = http.simulate_get("/v1/messages?field.host=web-2&field.host=web-1&limit=1")
    second = http.simulate_get(first.headers["Link"].partition(">")[0][1:])
    assert "1 3" == numbers(first.json["messages"] + second.json["messages"])


@pytest.mark.parametrize("params", [{"q": ["a"] * 5}, {"contains": ["a" * 999] * 99}, {"with": "colour"}])
def test_invalid_parameters_are_refused(get, params):
    """Repetition does not get around the limits."""
    assert 400 == get("messages", **params)["status"]


@pytest.mark.slow
def test_level_and_matches_are_added_on_request(store, get):
    """Spans refer to the stored text, although folding changes its length."""
    store([{"_msg": "WARN 😀 Straße cafe\u0301 x12", "city": "İzmir", "n": 1.0}])
    q = r"strasse asse café msg~\d+ izm n=1.0 -(warn absent)"
    (plain,), (extended,) = (
        get("messages", q=q)["messages"],
        get("messages", q=q, **{"with": "level,matches"})["messages"],
    )

    matches = {"msg": [[7, 13], [14, 19], [21, 23]], "fields": {"city": [[0, 3]], "n": [[0, 3]]}}
    assert plain | {"level": "warn", "matches": matches} == extended
    assert not plain.keys() & {"level", "matches"}


@pytest.mark.slow
def test_a_live_stream_is_filtered_by_a_query():
    """Both while it catches up and when it shares the facade's reader."""
    system = MemorySystem(lambda *arguments: MemoryNode(*arguments, tail_s=0.05), threaded=True)
    options = {"must_end": lambda: False, "closed": None, "timing": Timing(), "extras": frozenset({"level"})}
    feed = Feed(
        system.client, Subscriptions(system.client), "", search_params.search({"q": "level>=warn -cron"}), **options
    )
    with closing(server_sent_events.by_position(feed)) as chunks:
        for number in range(4):
            for text in ("INFO up", "ERROR cron", f"ERROR {number}"):
                system.store_message(text)
            event = json.loads(next(chunk for chunk in chunks if b"data: " in chunk).partition(b"data: ")[2])
            assert f"ERROR {number}" == event["msg"]
            assert "error" == event["level"]


@pytest.mark.usefixtures("short_scans")
@pytest.mark.parametrize("path", ["messages?q=no=1", "messages?q=no=1&position=", "counts?of=n", "fields"])
@pytest.mark.slow
def test_a_scan_stops_when_its_client_has_left(system, http, store, path):
    """The nodes get no further request."""
    store([{"n": 1}] * 3_000)
    closed = system.scheduler.event()
    closed.set()
    http.simulate_get(f"/v1/{path}", extras={CONNECTION_CLOSED: closed})
    assert 1 == len(system.attempts())
    http.simulate_get(f"/v1/{path}")
    assert len(system.attempts()) > 2


@pytest.mark.slow
def test_a_field_that_was_seen_outside_of_a_range_or_its_topics_still_gets_its_hint(system):
    system.store(
        [
            Message(ids.first_id(2_000), "text", '{"user":"ada"}', topic="audit"),
            *(Message(ids.first_id(time_ms), "text") for time_ms in (1_000, 3_000)),
        ]
    )
    http = system.http(topics=["audit"])

    def hint(**params):
        return http.simulate_get("/v1/messages", params={"q": "user=bob", **params}).json.get("hint", "")

    assert hint() == ""
    assert "field user" in hint(topic="default")
    assert "field user" in hint(to=ids.text_of_ms(1_500))
    assert "field user" in hint(**{"from": ids.text_of_ms(2_500)})


def test_the_hint_about_a_topic_names_none_that_the_request_does_not_cover(system):
    http = system.http(topics=["audit", "secret"])

    hint = http.simulate_get("/v1/messages", params={"q": "@topic=other", "topic": "audit"}).json["hint"]

    assert "audit" in hint
    assert "secret" not in hint


def test_highlights_that_take_too_long_are_marked_as_incomplete(store, get, monkeypatch):
    """A long message is searched in a thread, with the same result."""
    store([{"_msg": "tape torn"}])
    monkeypatch.setattr(messages_to_json, "INLINE_WORK", 0)
    monkeypatch.setattr(messages_to_json, "HIGHLIGHTS_WAIT_S", 600.0)

    def matches():
        return get("messages", q="torn", **{"with": "matches"})["messages"][0]["matches"]

    assert matches()["msg"] == [[5, 9]]
    monkeypatch.setattr(messages_to_json, "HIGHLIGHTS_S", -1.0)
    assert matches()["incomplete"] is True


def test_an_excluded_word_is_not_highlighted(store, get):
    store([{"_msg": "tape torn"}])

    [message] = get("messages", q="tape (tape OR -torn)", **{"with": "matches"})["messages"]

    assert message["matches"]["msg"] == [[0, 4]]
