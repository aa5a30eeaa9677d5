"""The diagnosis names each fault once, under a subject that stays the same while its figures change."""

import msgspec
import pytest

from common.cluster.settings_comparison import MASKS
from common.protocol.admin import ArchiveReport, Health
from common.protocol.cluster_identity import Profile
from common.protocol.requests_and_replies import State
from common.security.tokens import digest_of
from facade.status.status_collection import SLOW_S, StatusCollector
from tests.support.facades.status_cluster import FACADE, NODES, MemoryCluster, replica_report

DAY_S = 86_400
FULL = "nothing can be written: disk full"


@pytest.fixture
def cluster():
    return MemoryCluster()


def causes(collector):
    """The problems that are no side effects, by subject."""
    msgspec.json.encode(collector.collect())
    msgspec.msgpack.encode(collector.diagnosis)
    return {problem.subject: problem for problem in collector.diagnosis.problems if not problem.is_side_effect}


def test_a_safe_cluster_has_no_problem(cluster):
    assert {} == causes(cluster.collector)


def test_a_filling_disk_keeps_its_subject(cluster):
    for health in (Health(0, 10**10, 9 * DAY_S), Health(0, 10**9, 3_600), Health(0, 10**6)):
        cluster.healths = {NODES[1]: health}
        (problem,) = causes(cluster.collector).values()

        assert f"the disk of {NODES[1]}" == problem.subject
        assert "retention_gb" in problem.remedy


@pytest.mark.parametrize("state", [State.READY, State.JOINING])
def test_a_full_disk_is_one_problem_although_the_node_falls_out_of_sync(cluster, state):
    cluster.healths = {NODES[2]: Health(0, free_bytes=0, full_s=0)}
    cluster.reports |= {address: replica_report(in_sync=NODES[:2], term=13) for address in NODES[:2]}
    cluster.reports[NODES[2]] = replica_report(state=state, reason=FULL)

    (problem,) = causes(cluster.collector).values()

    assert f"the logging node {NODES[2]}" == problem.subject
    assert FULL in problem.text
    assert "Free some space" in problem.remedy


@pytest.mark.parametrize("slow", [NODES[1:2], NODES])
def test_each_slow_disk_is_named_with_its_flush_time_and_the_cluster_stays_safe(cluster, slow):
    cluster.reports |= {address: replica_report(slow_flush_ms=2_040) for address in slow}

    status = cluster.collector.collect()

    assert [f"the disk of {address} is slow: a flush takes 2.0 s" for address in slow] == status.warnings
    assert status.safe


def test_a_slow_disk_stays_one_problem_when_it_hangs_and_its_node_is_fenced(cluster):
    cluster.reports[NODES[2]] = replica_report(slow_flush_ms=200)
    (subject,) = causes(cluster.collector)

    cluster.reports |= {address: replica_report(in_sync=NODES[:2], term=13) for address in NODES[:2]}
    cluster.reports[NODES[2]] = replica_report(state=State.JOINING, slow_flush_ms=200, hanging_flush_ms=12_000)

    assert "hangs: a flush has been waiting for 12 seconds" in causes(cluster.collector)[subject].text


def test_a_slow_disk_is_still_named_while_its_fenced_node_answers_late(cluster):
    cluster.reports[NODES[2]] = replica_report(state=State.JOINING, slow_flush_ms=2_000)
    cluster.leases[2] = cluster.leases[2]._replace(listed=False)
    cluster.collector.collect()
    cluster.transport.hang(NODES[2])

    assert f"the speed of the disk of {NODES[2]}" in causes(cluster.collector)
    cluster.now_s += SLOW_S + 1
    assert f"the speed of the disk of {NODES[2]}" not in causes(cluster.collector)


def test_a_slow_disk_does_not_hide_that_it_fills_up(cluster):
    cluster.reports[NODES[1]] = replica_report(slow_flush_ms=200)
    cluster.healths = {NODES[1]: Health(0, free_bytes=10**6)}

    assert 2 == len(causes(cluster.collector))


def test_a_dead_host_is_one_problem_and_hides_no_other(cluster):
    cluster.reports[NODES[0]] = replica_report(profile=Profile(name="logs", token_digest=digest_of("admin")))
    cluster.healths = {NODES[0]: Health(0, free_bytes=10**6)}
    cluster.transport.kill(NODES[2])
    cluster.leases[2] = cluster.leases[2]._replace(listed=False, alive=False)

    found = causes(cluster.collector)

    assert [f"the host of {NODES[2]}", f"the disk of {NODES[0]}"] == list(found)
    assert [True, False] == [problem.is_host_down for problem in found.values()]
    assert (NODES[2],) == cluster.collector.diagnosis.silent


@pytest.mark.parametrize(("dead", "is_reported"), [(NODES[2:], True), (NODES[1:], False)])
def test_a_host_that_reaches_no_other_does_not_blame_the_archive(cluster, dead, is_reported):
    figures = dict.fromkeys(("messages", "size_bytes", "copied_bytes", "waiting", "requests", "received_bytes"), 0)
    cluster.reports[NODES[0]] = replica_report(archive=ArchiveReport(**figures, lag_s=0, problem="no answer"))
    for address in dead:
        cluster.transport.kill(address)

    assert is_reported == ("the archive" in causes(cluster.collector))


def test_a_node_that_catches_up_and_answers_late_is_not_taken_for_a_dead_host(cluster):
    cluster.leases[2] = cluster.leases[2]._replace(listed=False)
    cluster.reports[NODES[2]] = replica_report(state=State.JOINING)
    cluster.collector.collect()
    cluster.transport.hang(NODES[2])

    assert [f"the logging node {NODES[2]}"] == list(causes(cluster.collector))
    cluster.now_s += SLOW_S + 1
    assert [f"the host of {NODES[2]}"] == list(causes(cluster.collector))


def test_nodes_that_are_out_of_sync_for_no_known_reason_are_a_problem(cluster):
    cluster.reports[NODES[2]] = replica_report(in_sync=NODES[2:])

    assert ["the replication"] == list(causes(cluster.collector))


def test_each_setting_that_differs_is_one_problem(cluster):
    """The second is both a warning and a reason why the cluster is not safe."""
    for address, value in zip(NODES, "112", strict=True):
        settings = {MASKS: value, "[storage] min_in_sync": value}
        cluster.reports[address] = replica_report(profile=Profile(name="logs", settings=settings))

    found = causes(cluster.collector)

    assert {MASKS, "[storage] min_in_sync"} == found.keys()
    assert "the same value" in found[MASKS].remedy


def test_the_one_copy_of_a_single_host_is_no_problem_even_beside_another(cluster):
    cluster.leases = cluster.leases[:1]
    single = StatusCollector(cluster.client, is_single_host=lambda: True)
    cluster.reports[NODES[0]] = replica_report(in_sync=NODES[:1])
    assert {} == causes(single)

    cluster.reports[NODES[0]] = replica_report(in_sync=NODES[:1], reason=FULL)

    assert [f"the logging node {NODES[0]}"] == list(causes(single))
    assert "the number of hosts" in causes(cluster.collector)


def test_a_warning_of_one_server_names_it(cluster):
    collector = StatusCollector(cluster.client, own=FACADE, warnings=["the certificate expires soon: replace it"])

    assert [f"{FACADE}: the certificate expires soon"] == list(causes(collector))
