"""Tests of the map of a whole cluster with real members, as a stock Hazelcast client and HTTP clients see it."""

import json
import subprocess
import sys
import time
import uuid
from functools import partial

import pytest

from common import ids
from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from scripts.shared.output import map_summary
from tests.support.clusters import compact_all, restore, wait_for_all_nodes
from tests.support.http_client import client
from tests.support.servers import metric_values, scrape
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("java")
patiently = partial(eventually, timeout_s=180.0, pause=partial(time.sleep, 0.5))  # for probes that read everything


@pytest.fixture
def api(cluster):
    """A client of the whole cluster, whose members have met."""
    wait_for_members(cluster, 3)
    with Client(cluster.settings.facade.address) as made:
        yield made
    restore(cluster)
    wait_for_members(cluster, 3)  # for the tests of other files


@pytest.fixture
def the_map(cluster, api):
    """The map, equal to the log."""
    with stock_map(cluster) as proxy:
        wait_until_equal(proxy, api)
        yield proxy


def wait_until_equal(the_map, api):
    """Return the texts of the log by id when the map has exactly those."""
    log = {message.id: message.text for message in api.read()}
    patiently(lambda: the_map.size() == len(log) and dict(the_map.entry_set()) == log)
    return log


def metric(cluster, name):
    """The sum of a metric over all nodes."""
    return sum(metric_values(scrape(address))[name] for address in cluster.settings.metrics.logging_service)


def read_facade(cluster):
    """The texts of `GET /facade`, and how many of them came from the map."""
    before = metric(cluster, name := 'threefold_reads_total{source="map"}')
    with client(cluster.settings.facade.address) as http:
        return http.read(), metric(cluster, name) - before


def member_of(cluster, number):
    """The Java process of a logging node."""
    (part,) = (part for part in cluster.specs if part.name == f"logging-{number}")
    (java,) = cluster.process(part).children()
    return java


def test_a_post_is_in_the_map_when_it_is_answered_and_never_expires(api, the_map):
    """On a busy machine a put may take over 0.1 s, so the ten posts are repeated after a pause."""
    eventually(
        lambda: all(the_map.get(api.send(text)) == text for text in map(str, range(10))), pause=partial(time.sleep, 2)
    )
    for key in list(wait_until_equal(the_map, api))[-10:]:
        assert 2**63 - 1 == the_map.get_entry_view(key).expiration_time


def test_get_facade_reads_the_map(cluster, api, the_map):
    """The nodes count the reads, and the members note their time."""
    compact_all(cluster)  # The map serves the large batches of earlier tests only once they are sealed.
    key = api.send("read me")
    log = wait_until_equal(the_map, api)
    accessed_ms = the_map.get_entry_view(key).last_access_time
    eventually(lambda: (list(log.values()), min(len(log), 1_000)) == read_facade(cluster))
    eventually(lambda: read_facade(cluster) and the_map.get_entry_view(key).last_access_time > accessed_ms + 1_000)


def test_old_records_and_imports_reach_the_map_and_the_status_counts_them(cluster, api, the_map):
    """The status also has the share of each member."""
    records = [{"log": f"{age_s} s old", "t": time.time() - age_s} for age_s in (120, 7_200, 10**8)]
    with client(cluster.settings.facade.address) as http:
        path, headers = "/v1/messages?msg_field=log&time_field=t", {"Content-Type": "application/json"}
        assert 200 == http.call("POST", path, json.dumps(records).encode(), headers).status
    line = json.dumps({"id": ids.id_at(10**18, 1), "msg": "imported"})
    command = [sys.executable, "-m", "scripts.cli", "import", "--config", str(cluster.path)]
    subprocess.run(command, input=line, text=True, cwd=ROOT, check=True)
    eventually(lambda: "imported" in the_map.values())
    count = len(wait_until_equal(the_map, api))
    eventually(lambda: map_summary(api.cluster()).startswith(f"{count} of {count} messages in the map: "))
    eventually(lambda: count == sum(member["entries"] or 0 for member in api.cluster()["hazelcast"]["members"]))


def test_an_erased_message_leaves_the_map(api, the_map):
    """Other messages stay there."""
    erased, kept = api.send("a password"), api.send("it stays")
    patiently(lambda: the_map.get(erased) and the_map.get(kept))
    api.erase(erased)

    eventually(lambda: (None, "it stays") == (the_map.get(erased), the_map.get(kept)))


def test_tampering_changes_no_answer_and_is_undone(cluster, api, the_map):
    """Values that are overwritten, deleted or cleared come back from disk; entries of other programs are ignored."""
    first, second, third = map(api.send, "abc")
    log = wait_until_equal(the_map, api)
    foreign = {"note": "mine", str(uuid.uuid4()): "from outside", 7: [1, 2]}
    the_map.put_all({first: "forged", second: {"not": "text"}, **foreign})
    the_map.delete(third)
    assert list(log.values()) == read_facade(cluster)[0]
    patiently(lambda: log | foreign == dict(the_map.entry_set()))
    compact_all(cluster)  # so that the map is refilled from segments
    the_map.clear()
    assert list(log.values()) == read_facade(cluster)[0]
    assert log == wait_until_equal(the_map, api)


def test_a_paused_member_changes_no_answer(cluster, api, the_map):
    """The status warns, and the map catches up when the member resumes. Unit tests check the timeouts."""
    (java := member_of(cluster, 2)).suspend()
    try:
        with client(cluster.settings.facade.address) as http:
            for text in map(str, range(20)):
                assert 200 == http.post(text).status
                assert text == http.read()[-1]
        eventually(lambda: any("map has been incomplete" in warning for warning in api.cluster()["warnings"]))
    finally:
        java.resume()
    wait_until_equal(the_map, api)
    eventually(lambda: not any("map" in warning for warning in api.cluster()["warnings"]))


def test_the_last_node_takes_over_when_the_feeder_and_another_node_die(cluster, api, the_map):
    """It also restarts its own member when that dies, and refills the map from nothing."""
    wait_for_all_nodes(cluster)
    feeder = eventually(lambda: api.cluster()["hazelcast"]["feeder"])
    number = cluster.settings.service_ips.logging_service.index(feeder) + 1
    other, last = {1, 2, 3} - {number}
    cluster.kill([number, other])
    api.send_many(map(str, range(500)))
    wait_until_equal(the_map, api)
    member_of(cluster, last).kill()
    api.send("without a member")
    wait_until_equal(the_map, api)
