"""Tests of `threefold erase` and of the client's erasures, on a facade with nodes in memory."""

import pytest

from common import ids
from scripts.client import Client, RefusedError
from tests.support.commands import threefold
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http


@pytest.fixture
def url():
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        yield f"http://{server.address}"


@pytest.fixture
def client(url):
    """A client of a log with one message of 4711 bytes, and six newer ones about the order 4711."""
    with Client(url, retry_s=0) as made:
        made.send_many([("served", {"bytes": 4711}), *[("packed", {"order": 4711})] * 6])
        yield made


def texts(client):
    return [message.text for message in client.read()]


def test_a_script_learns_where_a_number_matches_and_erases_at_most_its_limit(url, client):
    refused = threefold("erase", "--url", url, "--query", "4711", "--yes", "--at-most", 6)
    assert refused.returncode == 1
    assert "order (6), bytes (1)" in refused.stderr
    with pytest.raises(RefusedError, match="409"):
        client.erase_matching("4711", confirm=True, at_most=6)
    assert len(texts(client)) == 7

    assert threefold("erase", "--url", url, "--query", "order=4711", "--yes", "--at-most", 6).returncode == 0
    assert texts(client) == ["served"]


def test_a_list_of_ids_is_erased_only_if_all_are_valid(url, client):
    """An unknown id is no error, because a backup lacks the messages that came after it."""
    orders = [message.id for message in client.read("order=4711")]
    with pytest.raises(ValueError, match="not an id"):
        client.erase_ids([*orders, "4711"])
    assert len(texts(client)) == 7

    ended = threefold("erase", "--url", url, "--ids", "-", stdin="\n".join([*orders, ids.first_id(0)]))
    assert ended.returncode == 0
    assert "erased 6 messages" in ended.stdout
    assert texts(client) == ["served"]
