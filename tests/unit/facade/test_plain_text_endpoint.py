"""Tests of facade.plain_text_endpoint: how `GET /facade` reads a log of several pages."""

import itertools

import pytest

from common import ids
from common.client.log_client import RetryPolicy
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES
from facade.client.client import Client
from tests.support.facade import NODES, REGISTRY

TEXTS = [f"text {number}" for number in range(PAGE_MESSAGES + 1)]


def read_log(system, after_page):
    """The texts of `GET /facade`. Each choice prefers another node, and `after_page` gets the node of each page."""
    system.store([Message(ids.new_id(), text) for text in TEXTS])
    favourites = itertools.cycle(NODES)

    def shuffled(addresses):
        favourite = next(favourites)
        return sorted(addresses, key=lambda address: address != favourite)

    system.client = Client(
        system.scheduler,
        system.transport,
        [REGISTRY],
        RetryPolicy(attempt_timeout_s=1.0, deadline_s=10.0),
        clock=lambda: system.now_s,
        shuffled=shuffled,
    )
    fetch = system.client.page

    def observed(*args, **options):
        page = fetch(*args, **options)
        after_page(page.node)
        return page

    system.client.page = observed
    return system.http().simulate_get("/facade").json["logs"]


def test_all_pages_come_from_one_node(system):
    nodes = []
    assert read_log(system, nodes.append) == TEXTS
    assert nodes == [nodes[0]] * 2


def test_another_node_continues_if_that_one_dies(system):
    assert read_log(system, system.transport.kill) == TEXTS


def test_the_connection_breaks_if_no_node_can_continue(system):
    def kill_all(_node):
        for node in NODES:
            system.transport.kill(node)

    with pytest.raises(ConnectionAbortedError):
        read_log(system, kill_all)
