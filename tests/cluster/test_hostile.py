"""Tests of attacks on the ZeroMQ port of a real node: it answers, and its memory stays flat."""

import contextlib

import pytest

from common.protocol.messages import PAGE_MESSAGES
from tests.bench import hostile
from tests.bench.hostile import Node
from tests.support.clusters import fill

GROWTH_MB = 30  # most growth of a node: 1,000 connections of libzmq take 18


@pytest.fixture
def node(embedded_cluster, transport):
    """A node that has answered a ping."""
    made = Node(embedded_cluster, transport)
    made.ping_ms()
    return made


@pytest.mark.parametrize("attack", hostile.ATTACKS[:-1])
def test_attacks_leave_memory_flat(node, attack):
    """While the attackers are connected, the node answers pings, and its memory does not grow."""
    before_mb = node.memory_mb()
    with contextlib.ExitStack() as held:
        attack(node, held)
        node.ping_ms()
        assert node.memory_mb() - before_mb < GROWTH_MB


def test_replies_that_nobody_reads_are_dropped(node, embedded_cluster):
    """A peer requests thousands of pages and reads none: a few are queued, and the others are dropped."""
    fill(embedded_cluster, [f"{number} {'x' * 200}" for number in range(2 * PAGE_MESSAGES)])
    node.ping_ms()
    before_mb = node.memory_mb()
    with contextlib.ExitStack() as held:
        hostile.unread_pages(node, held)
        node.ping_ms()
        assert node.memory_mb() - before_mb < 3 * GROWTH_MB
