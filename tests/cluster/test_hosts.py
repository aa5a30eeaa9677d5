"""Tests of a real cluster on hosts of a simulated network."""

import random

import pytest

from common import hostport
from scripts.api import Api
from tests.chaos.faults.stage import NODES, REGISTRY_HOST, on_hosts
from tests.support.clusters import quiet
from tests.support.http_client import client
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("ip", "nft", "root")


def test_links_that_are_cut_for_good_keep_nobody_from_serving(runtime, tmp_path):
    """Members that do not see each other are named; a node without a registry serves with its peers, which restart."""
    del runtime
    with on_hosts(tmp_path, random.Random(1), 0.0) as stage, client(stage.cluster.settings.facade.address) as poster:
        members, (one, two, alone) = stage.cluster.settings.hazelcast.clients, NODES
        assert 200 == poster.post("before").status
        for number, sources in ((one, [alone]), (two, [alone]), (alone, [one, two])):
            stage.hosts.close(number, hostport.split(members[number - 1])[1], sources=sources)
        split = f"the Hazelcast map is split: {members[0]} and {members[1]} do not see {members[2]}"
        api = Api(f"http://{stage.cluster.settings.facade.address}")
        eventually(lambda: any(text.startswith(split) for text in api.cluster()["warnings"]), timeout_s=120.0)
        eventually(lambda: (status := api.cluster())["safe"] and split in str(status["warnings"]))
        api.close()

        stage.hosts.close(REGISTRY_HOST, 5005, sources=[1])
        stage.cluster.kill([2, 3])
        stage.cluster.start([2, 3], quiet)
        eventually(lambda: poster.post("after", key="after").status == 200)
        assert ["before", "after"] == poster.read()
