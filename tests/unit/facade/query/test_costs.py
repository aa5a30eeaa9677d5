"""Tests of costly queries over HTTP; tests/interface/http/test_costly_queries.py has them with real processes."""

import itertools

import pytest

from common.errors import CostlyQueryError
from common.protocol.requests_and_replies import Code, failure
from common.query.conditions.condition_tree import compiled
from common.query.syntax.parser import parse
from facade.greenlet_scheduler import CONNECTION_CLOSED
from facade.query import search_params
from tests.support.costly import COSTLY_QUERY, long_text
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode


@pytest.mark.slow
@pytest.mark.parametrize("path", ["messages", "messages?position=", "counts", "fields"])
def test_one_node_refuses_a_costly_search_for_all(system, http, store, monkeypatch, path):
    """Another node would do the same work in vain."""
    monkeypatch.setattr("nodes.query.resources.scan_time_limits.BATCH_S", 0.01)
    store([{"_msg": long_text()}])
    response = http.simulate_get(f"/v1/{path}{'&' if '?' in path else '?'}q={COSTLY_QUERY}")

    assert 400 == response.status_code
    assert 1 == len(system.attempts())
    assert response.json["type"].endswith(":costly-query")


@pytest.mark.slow
def test_many_patterns_work_on_ordinary_messages(get, store):
    """A query is refused only for the time that it takes."""
    store([{"_msg": "0" * 260 + "z"}, {"_msg": "disk full"}])
    (message,) = get("messages", q=COSTLY_QUERY, **{"with": "matches"})["messages"]

    assert {"msg": [[0, 261]], "fields": {}} == message["matches"]


@pytest.mark.slow
def test_the_limit_on_highlighting_is_for_the_whole_page(get, store):
    """All messages are returned, and those whose highlights are incomplete say so."""
    store([{"_msg": long_text()[:3_000]}] * 50)
    messages = get("messages", q=f"blob OR {COSTLY_QUERY}", **{"with": "matches"})["messages"]

    assert 50 == len(messages)
    assert messages[-1]["matches"]["incomplete"] is True


def test_a_slow_search_is_not_resumed_when_its_client_has_left(logged):
    """Then the node cancels it, which is no failure of ours."""

    class SlowNode(MemoryNode):
        async def read(self, _request):
            system.advance(0.6)
            return failure(Code.PENDING, "still reading")

    system = MemorySystem(SlowNode)
    closed = system.scheduler.event()
    closed.set()
    http = system.http()
    http.simulate_get("/v1/messages?q=disk", extras={CONNECTION_CLOSED: closed})
    assert 1 == len(system.attempts())
    assert '"499"' in http.simulate_get("/metrics").text
    system.http().simulate_get("/v1/messages?q=disk")
    assert len(system.attempts()) > 10
    assert [line["status"] for line in logged if "status" in line] == [499, 503]


@pytest.mark.slow
def test_the_time_for_compiling_is_shared_by_the_queries_of_a_request():
    """The facade compiles patterns in its only thread. One query is always parsed."""
    assert search_params.search({"q": COSTLY_QUERY}, parse_s=0.0)
    with pytest.raises(CostlyQueryError, match="compile"):
        search_params.search({"q": [COSTLY_QUERY, "msg~a"]}, parse_s=0.0)


def test_long_words_and_wildcards_are_found(get, store):
    """They are not left to RE2, which needs seconds for them on a repetitive text."""
    store([{"_msg": "a" * 60_000, "n": 1}, {"_msg": "a" * 60_000 + "Z", "n": 2}])
    for typed in ("msg=" + "a*" * 1_900 + "z", "a" * 3_900 + "z"):
        assert [2] == [message["fields"]["n"] for message in get("messages", q=typed)["messages"]]


def test_a_wildcard_matches_as_its_regular_expression_does():
    """Facades use the first, and nodes mostly the second."""
    texts = ["".join(letters) for length in range(6) for letters in itertools.product("ab", repeat=length)]
    for term in map(parse, ["msg=a*a", "msg=*ab*", "msg=ab*ba*b", "msg=*a*b*a", "msg=aa*"]):
        assert [bool(compiled(term.expression).search(text)) for text in texts] == list(map(term.accepts, texts))
