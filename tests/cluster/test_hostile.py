"""Tests of attacks on the ZeroMQ port of a real node: it answers, and its memory stays flat."""

import contextlib

from common.protocol.requests_and_replies import PAGE_MESSAGES
from tests.support import hostile
from tests.support.clusters import fill, running_cluster
from tests.support.hostile import Node

GROWTH_MB = 30
CONNECTION_MB = 0.06  # twice what an idle connection of libzmq takes
UNREAD_MB = 200  # the pages have 900 MB, and a node that has messages may load 60 MB of Arrow meanwhile


def growth_mb(node, attack):
    """How much more memory a node has while the attackers are connected. It must answer pings meanwhile."""
    node.ping_ms()
    before_mb = node.memory_mb()
    with contextlib.ExitStack() as held:
        attack(node, held)
        node.ping_ms()
        return node.memory_mb() - before_mb


def test_attacks_leave_memory_flat(tmp_path, transport):
    """The node is new and empty, because one with messages grows by its work in the background."""
    with running_cluster(tmp_path, engine="embedded", nodes=1, forked=False) as cluster:
        node = Node(cluster, transport)
        assert growth_mb(node, hostile.garbage) < GROWTH_MB
        assert growth_mb(node, hostile.half_handshakes) < GROWTH_MB
        assert growth_mb(node, hostile.announced_gigabytes) < GROWTH_MB
        assert growth_mb(node, hostile.idle_connections) < hostile.IDLE * CONNECTION_MB


def test_replies_that_nobody_reads_are_dropped(tmp_path, transport):
    """A peer requests thousands of pages and reads none: a few are queued, and the others are dropped.

    The node is new, because in a shared log the first page has other tests' messages, whose size is unknown.
    """
    with running_cluster(tmp_path, engine="embedded", nodes=1, forked=False) as cluster:
        fill(cluster, [f"{number} {'x' * 200}" for number in range(2 * PAGE_MESSAGES)])
        assert growth_mb(Node(cluster, transport), hostile.unread_pages) < UNREAD_MB
