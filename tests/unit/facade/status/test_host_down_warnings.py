"""The survivors log a host that is down, until it is back or removed."""

from types import SimpleNamespace

from structlog.testing import capture_logs

from common.cluster.host_roster import Roster
from common.protocol.roster_exchange import HostEntry
from facade.status.host_down_warnings import PeerWatch

OWN, PEER, THIRD = "10.0.0.1:5000", "10.0.0.2:5000", "10.0.0.3:5000"
ROSTER = Roster(OWN).merged(map(HostEntry, (OWN, PEER, THIRD)))


def test_a_host_is_logged_while_it_stays_down_and_in_the_cluster():
    world = SimpleNamespace(now_s=0)
    watch = PeerWatch(lambda: world.now_s)

    def logged_during(seconds, silent, roster=ROSTER):
        with capture_logs() as lines:
            for _ in range(seconds):
                world.now_s += 1
                watch.check(roster, silent)
        return [line["cluster_host"] for line in lines if "cluster_host" in line]

    assert [OWN] == logged_during(65, [PEER])
    assert [] == logged_during(30, [])
    assert [PEER, PEER] == logged_during(120, [PEER, OWN])
    assert [] == logged_during(120, [PEER], ROSTER.without(PEER))


def test_the_lines_list_the_hosts_that_have_been_serving_with_this_one():
    world = SimpleNamespace(now_s=0)
    watch = PeerWatch(lambda: world.now_s)

    with capture_logs() as lines:
        for world.now_s in range(140):
            watch.check(ROSTER, [PEER, THIRD] if world.now_s < 100 else [PEER])

    sides = [(line.get("cluster_host"), line["serving_hosts"]) for line in lines[1:]]
    assert [(None, OWN), (PEER, OWN), (THIRD, OWN), (PEER, OWN), (PEER, f"{OWN},{THIRD}")] == sides
