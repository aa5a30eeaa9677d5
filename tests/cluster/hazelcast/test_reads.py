"""`GET /facade` on a real cluster takes its texts from the map, and reads none from a journal."""

import pytest

from common.protocol.requests_and_replies import PAGE_MESSAGES, Page, Read
from common.rpc.client import ask
from tests.support.clusters import running_cluster, wait_for_all_nodes
from tests.support.http_client import client
from tests.support.nodes.journals import execute
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("java")

# These words have the same CRC-32, so a journal does not notice that one has replaced the other.
POSTED, DECOY = "plumless", "buckeroo"


@pytest.fixture
def fresh_cluster(runtime, tmp_path):
    del runtime
    with running_cluster(tmp_path, engine="hazelcast", nodes=2) as running:
        wait_for_members(running, 2)
        wait_for_all_nodes(running)
        yield running


def test_ten_posts_are_served_by_the_map_on_every_node(fresh_cluster, tmp_path, transport):
    """The journals get decoys for their texts, so each text in a response shows where it was read.

    test_map.py checks the answers with a cleared, an altered and a hung map.
    """
    settings = fresh_cluster.settings
    texts = [f"{POSTED} {number}" for number in range(10)]
    decoys = [text.replace(POSTED, DECOY) for text in texts]

    def read_node(node, limit):
        return [entry.msg for entry in ask(transport, node, Read(after="", limit=limit), Page, timeout_s=10).entries]

    with client(settings.facade.address) as http, stock_map(fresh_cluster) as the_map:
        for text in texts:
            assert 200 == http.post(text).status
        the_map.clear()  # Once the feeder has refilled the map, it has no reason to copy the decoys.
        eventually(lambda: texts == sorted(the_map.values()))
        for journal in tmp_path.rglob("journal-*.sqlite"):
            execute(journal, f"UPDATE messages SET msg = replace(msg, '{POSTED}', '{DECOY}')")  # noqa: S608

        for node in settings.service_ips.logging_service:
            assert decoys == read_node(node, limit=10)  # A short page does not use the map.
            # On a busy machine, the map may be late for some reads.
            eventually(lambda node=node: texts == read_node(node, PAGE_MESSAGES))
        eventually(lambda: texts == http.read())
