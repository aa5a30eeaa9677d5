"""With --founder, a new host does not start with an empty log only because its peers are unreachable for a while."""

import pytest
from click.testing import CliRunner

from common import hostport
from common.cluster.host_roster import OFFSETS, HostPorts
from common.errors import FatalError
from scripts.launcher.free_ports import free_addresses
from scripts.launcher.host_membership import JOIN_S, HostsClient
from scripts.launcher.new_or_unreachable_cluster import waiting_for
from scripts.serve import command
from tests.unit.scripts.hosts import Peers, founded


@pytest.fixture
def hosts():
    """Three hosts whose metrics ports are free. The first one is the founder."""
    offset = HostPorts(*OFFSETS).metrics
    return [hostport.join(host, port - offset) for host, port in map(hostport.split, free_addresses(3))]


@pytest.mark.parametrize(("new", "running"), [(1, [0]), (0, [0, 1, 2])], ids=["added host", "wiped founder"])
def test_a_new_host_joins_a_cluster_that_answers_late(hosts, new, running):
    peers = Peers(*(hosts[number] for number in running)).with_id("theirs")
    rosters, peers.rosters = peers.rosters, {}
    reachable_s = peers.clock() + 30

    def sleep(_seconds):
        peers.clock.now_s += 10
        if peers.clock() >= reachable_s:
            peers.rosters = rosters

    client = HostsClient(peers, "logs", clock=peers.clock, sleep=sleep)
    assert "theirs" == client.enter(hosts[new], hosts, None, founder=hosts[0]).cluster_id


def test_no_other_host_founds_a_cluster_but_each_restarts_alone(hosts):
    with pytest.raises(FatalError, match=f"only {hosts[0]} may found"):
        Peers().client.enter(hosts[1], hosts, None, founder=hosts[0])
    stored = founded(hosts[1], *hosts)
    assert stored == Peers().client.enter(hosts[1], hosts, stored, founder=hosts[0])


def test_a_founder_that_reaches_nobody_does_not_start_with_an_empty_log(hosts):
    peers = Peers()

    def sleep(_seconds):
        peers.clock.now_s += JOIN_S

    client = HostsClient(peers, "logs", clock=peers.clock, sleep=sleep)
    with pytest.raises(FatalError, match="may have the log"):
        client.enter(hosts[0], hosts, None, founder=hosts[0])


def test_the_founder_starts_at_once_only_if_all_others_wait_for_it(hosts):
    founder, peers = hosts[0], Peers()

    def seconds_to_found():
        started_s = peers.clock()
        assert founded(founder, *hosts) == peers.client.enter(founder, hosts, None, founder=founder)
        return peers.clock() - started_s

    with waiting_for(founder, hosts[1]):
        assert JOIN_S == seconds_to_found()
        with waiting_for(founder, hosts[2]):
            assert 0 == seconds_to_found()


@pytest.mark.usefixtures("host")
def test_the_founder_is_one_of_the_peers(tmp_path):
    result = CliRunner().invoke(command.main, ["--data", str(tmp_path)], env={"THREEFOLD_FOUNDER": "127.0.0.2"})

    assert 2 == result.exit_code
    assert "one of --peers" in result.output
