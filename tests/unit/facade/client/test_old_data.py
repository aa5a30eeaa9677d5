"""Tests of how a facade asks for work on old data: fresh ids, tickets, pending reads, and the node of a scan."""

import itertools

import pytest

from common import ids
from common.errors import OutcomeUnknownError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PENDING_S, Append, Code, Failure, Read, ReadSince
from common.query.protocol.summary_requests import Classify, Count, Survey
from tests.support.facade import NODES, MemorySystem
from tests.support.memory_node import MemoryNode

NDJSON = {"Accept": "application/x-ndjson"}


class SlowNode(MemoryNode):
    """Answers PENDING `pending` times to requests with a ticket, and calls `wait` before each of these answers."""

    pending, wait = 0, None

    async def handle(self, request):
        if self.pending and getattr(request, "ticket", 0):
            self.pending -= 1
            self.wait(PENDING_S)
            return Failure(code=Code.PENDING, reason="still reading")
        return await super().handle(request)


def slow_system(pending):
    """A system whose first node answers PENDING so many times."""
    system = MemorySystem(SlowNode)
    system.nodes[NODES[0]].pending, system.nodes[NODES[0]].wait = pending, system.advance
    return system


def sent(system, kind):
    """The address and request of each call of one kind."""
    return [(address, request) for address, request in system.transport.called if isinstance(request, kind)]


def test_everything_that_is_posted_is_fresh_and_an_import_is_not(system, http):
    """Single, keyed, back-dated and packed messages need no lookup."""
    http.simulate_post("/v1/messages", json={"msg": "single"})
    http.simulate_post("/v1/messages", json={"msg": "keyed", "key": "k"})
    shipped = {"msg_field": "log", "time_field": "at"}
    for count in (2, 300):
        http.simulate_post("/v1/messages", params=shipped, json=[{"log": "x", "at": "2001-01-01T00:00:00Z"}] * count)
    system.client.append_all([Message(ids.new_id(), "imported")])

    requests = [request for _, request in sent(system, Append)]
    assert [True] * 4 + [False] == [request.fresh for request in requests]
    assert all(request.ticket for request in requests)
    assert requests[3].packed


def test_a_pending_read_is_resumed_at_the_same_node_and_is_no_failure():
    """All attempts share a ticket, which the next request does not have."""
    system = slow_system(5)
    system.client.page("")
    system.client.page("")

    *tickets, other = [request.ticket for _, request in sent(system, Read)]
    assert {NODES[0]} == set(system.attempts())
    assert 6 == len(tickets)
    assert 1 == len(set(tickets))
    assert other not in tickets
    assert pytest.approx(5 * PENDING_S) == system.now_s
    assert not system.client.statistics.nodes[NODES[0]].failures


def test_an_import_that_is_pending_at_the_deadline_may_be_stored():
    """No other node starts the same work, and the slow one is no suspect."""
    system = slow_system(1_000)
    (outcome,) = system.client.append_all([Message(ids.new_id(), "x")])

    assert isinstance(outcome, OutcomeUnknownError)
    assert 9.0 < system.now_s <= 10.0
    assert {NODES[0]} == set(system.attempts())
    assert () == system.client.detector.suspects()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "kind", "headers"),
    [
        ("messages?q=absent", Read, {}),
        ("messages?q=x", Read, NDJSON),
        ("messages?position=", ReadSince, NDJSON),
        ("counts?q=x", Count, {}),
        ("fields?q=x", Survey, {}),
        ("patterns?q=x", Classify, {}),
    ],
)
def test_a_scan_continues_at_the_node_that_began_it(system, path, kind, headers):
    """That node has read ahead, although the facade otherwise spreads its requests."""
    system.store([Message(ids.id_at(10**18 + number * 10**9, number), "x") for number in range(12_000)])
    for node in system.nodes.values():
        node.journal.scan_s = 0.0
    turns = itertools.count()
    system.client.connection.log.shuffled = lambda addresses: [addresses[next(turns) % len(addresses)], *addresses]

    assert 200 == system.http().simulate_get(f"/v1/{path}", headers=headers).status_code
    first, *following = [address for address, _ in sent(system, kind)]
    assert [first] * 2 == following[:2]
