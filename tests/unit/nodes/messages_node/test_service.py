"""Tests of nodes.messages_node.service: what it tells about the log of nodes in memory."""

import asyncio

import pytest

from common import ids
from common.client.discovery import Discovery
from common.errors import InvalidMessageError
from common.protocol.admin import Inspect, Report
from common.protocol.log_message import Message, VectorEntry
from common.protocol.requests_and_replies import (
    Code,
    Describe,
    Failure,
    Lookup,
    LookupResult,
    Ping,
    ReadTotal,
    State,
    Status,
)
from common.query.protocol.summary_requests import Count
from nodes.messages_node.service import MessagesNode, ago
from tests.support.memory_node import MemoryNode
from tests.support.memory_transport import AsyncMemoryTransport

NOW_MS = 1_795_507_200_000


async def list_nodes(_request):
    """A registry that lists two nodes."""
    return LookupResult(name="logging-service", values=("a:1", "b:1"))


def ask(request, entries=(), dead=()):
    """The reply of a messages node whose logging nodes have some messages."""
    node = MemoryNode("a:1")
    asyncio.run(node.store(entries))
    network = AsyncMemoryTransport({"a:1": node.handle, "b:1": node.handle, "r:1": list_nodes, "r:2": list_nodes})
    for address in dead:
        network.kill(address)
    return asyncio.run(MessagesNode(Discovery(network, ("r:1", "r:2")), lambda: NOW_MS).handle(request))


@pytest.mark.parametrize(
    ("ages_s", "text"),
    [
        ([], "no messages yet"),
        ([3], "1 message, the last one 3 s ago"),
        ([-3], "1 message, the last one 0 s ago"),
        ([9, 150], "2 messages, the last one 9 s ago"),
    ],
)
def test_it_tells_about_the_log_in_one_sentence(ages_s, text):
    """Also while a registry and a logging node are dead."""
    entries = [Message(ids.first_id(NOW_MS - 1_000 * age_s), "x") for age_s in ages_s]

    assert text == ask(Describe(), entries, dead=("r:1", "b:1")).text


def test_it_tells_only_about_the_requested_topics():
    """Neither the number nor the age of other messages shows, and internal ones count for nobody."""
    ages_s = {"audit": 9, "": 5, "_own": 1}
    entries = [Message(ids.first_id(NOW_MS - 1_000 * age_s), "x", topic=topic) for topic, age_s in ages_s.items()]

    assert "2 messages, the last one 5 s ago" == ask(Describe(), entries).text
    assert "1 message, the last one 9 s ago" == ask(Describe(topics=("audit",)), entries).text
    assert "no messages yet" == ask(Describe(topics=("debug",)), entries).text


async def cluster_of_two():
    """A messages node, and its network with two logging nodes that have one message in each of two topics."""
    node = MemoryNode("a:1")
    await node.store([Message(ids.first_id(NOW_MS - 9_000), "x", topic="audit"), Message(ids.first_id(NOW_MS), "y")])
    network = AsyncMemoryTransport(
        {"a:1": node.handle, "b:1": MemoryNode("b:1", node.tables).handle, "r:1": list_nodes}
    )
    return MessagesNode(Discovery(network, ("r:1",)), lambda: NOW_MS), network


async def test_each_sentence_takes_one_lookup_and_one_request():
    messages_node, network = await cluster_of_two()

    for _ in range(2):
        await messages_node.handle(Describe())

    assert [type(request) for _, request in network.called] == [Lookup, ReadTotal] * 2


async def test_nodes_that_are_behind_the_callers_session_are_asked_once_and_give_no_sentence():
    messages_node, network = await cluster_of_two()

    reply = await messages_node.handle(Describe(session=(VectorEntry(77, 1),)))

    assert reply.code is Code.STARTING
    assert [type(request) for _, request in network.called] == [Lookup, ReadTotal, ReadTotal]


def test_it_answers_what_the_logging_nodes_count():
    """Without any of them, it says why not."""
    entries = [Message(ids.first_id(NOW_MS - number), "x", '{"level":"info"}') for number in range(5)]
    (step,) = ask(Count(step_ms=60_000, by=("level",), before=ids.first_id(NOW_MS - 1)), entries).steps
    failure = ask(Count(step_ms=60_000), dead=("a:1", "b:1"))

    assert 3 == step.messages
    assert (("info", 3),) == step.values
    assert isinstance(failure, Failure)
    assert Code.STARTING == failure.code


def test_it_reports_its_state():
    """It answers a ping, and an operator's request for a report."""
    report = ask(Inspect())

    assert Status(service="messages-service", state=State.READY) == ask(Ping())
    assert isinstance(report, Report)
    assert "messages-service" == report.service
    assert State.READY == report.state


def test_it_refuses_requests_for_other_services():
    """A Lookup, which is for a registry, is an invalid message."""
    with pytest.raises(InvalidMessageError, match="the messages node does not answer Lookup"):
        ask(Lookup(name="x"))


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0, "0 s ago"), (59, "59 s ago"), (60, "1 minute ago"), (7_200, "2 hours ago"), (10**9, "11,574 days ago")],
)
def test_an_age_has_the_largest_unit(seconds, text):
    """As people say it."""
    assert text == ago(seconds)


def test_a_count_is_forwarded_without_its_ticket():
    """The messages node cannot resume a read."""
    node = MemoryNode("a:1")
    network = AsyncMemoryTransport({"a:1": node.handle, "b:1": node.handle, "r:1": list_nodes})
    reply = asyncio.run(MessagesNode(Discovery(network, ("r:1",))).handle(Count(step_ms=60_000, ticket=7)))

    assert () == reply.steps
    assert Count(step_ms=60_000) == network.called[-1][1]
