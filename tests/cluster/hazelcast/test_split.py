"""A test of the map across a network split, on hosts in network namespaces."""

import random
import time

import pytest

from common import hostport
from scripts.client import Client
from tests.chaos.faults.stage import on_hosts
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually


@pytest.mark.needs("ip", "nft", "root")
def test_a_split_map_is_reported_and_merges_and_brings_back_nothing_that_was_erased(runtime, tmp_path):
    """First only the members are cut apart, which leaves the log safe. Then one misses erasures, with its node.

    With Hazelcast's defaults the first attempt to merge comes after 300 s, when this test has given up.
    """
    del runtime
    with (
        on_hosts(tmp_path, random.Random(1), 0.0, facade_hosts=()) as stage,
        Client(stage.cluster.settings.facade.address) as api,
    ):
        wait_for_members(stage.cluster, 3)
        kept, *erased = map(api.send, ["kept", *["erased"] * 10])
        eventually(lambda: api.cluster()["hazelcast"]["entries"] == 11)
        members = stage.cluster.settings.hazelcast.clients
        for number, sources in ((1, [3]), (2, [3]), (3, [1, 2])):
            stage.hosts.close(number, hostport.split(members[number - 1])[1], sources=sources)
        eventually(
            lambda: [status.members for status in stage.cluster.status() if status.spec.member] == [2, 2, 1],
            timeout_s=180.0,
            pause=lambda: time.sleep(2.0),
        )
        warning = f"the Hazelcast map is split: {members[0]} and {members[1]} do not see {members[2]}"
        eventually(lambda: (status := api.cluster())["safe"] and warning in str(status["warnings"]))

        stage.hosts.split([[3], [number for number in stage.hosts.numbers if number != 3]])
        for key in erased:
            api.erase(key)
        later = api.send("later")

        stage.hosts.heal()
        wait_for_members(stage.cluster, 3)
        with stock_map(stage.cluster) as the_map:
            eventually(lambda: {kept: "kept", later: "later"} == dict(the_map.entry_set()))
