"""Tests of facade.status.status_collection: the status of the cluster, from the reports of its processes."""

import asyncio
import threading
from contextlib import closing

import msgspec
import pytest
from structlog.testing import capture_logs

from common import VERSION, ids
from common.cluster.settings_comparison import DROP
from common.config import TopicSettings
from common.errors import ForeignError, InvalidMessageError
from common.protocol.admin import (
    ArchiveReport,
    HazelcastMember,
    Health,
    Inspect,
    LeaseInfo,
    Leases,
    MapReport,
    Report,
    Sealing,
    TopicReport,
)
from common.protocol.cluster_identity import Profile
from common.protocol.requests_and_replies import State
from common.rpc.client import PooledTransport, WaitingTransport
from common.security.tokens import digest_of
from facade.client.client import Client
from facade.greenlet_scheduler import Scheduler
from facade.status.status_collection import (
    LATENCIES,
    QUIET_S,
    SAMPLES,
    SILENCE_S,
    STEADY_S,
    RequestRate,
    StatusCollector,
)
from tests.support.facades.status_cluster import (
    FACADE,
    MESSAGES,
    NODES,
    OTHER_REGISTRY,
    POLICY,
    REGISTRY,
    TERM,
    MemoryCluster,
    replica_report,
)
from tests.support.servers import serving
from tests.support.waiting import ManualClock, eventually


@pytest.fixture
def cluster():
    """A cluster in memory that is well."""
    return MemoryCluster()


def test_a_cluster_without_hazelcast_is_safe(cluster):
    """Each node has its own journal, so the same rules hold for both engines."""
    found = cluster.collector.collect()

    assert found.safe is True
    assert "any two nodes may die" == found.reason
    assert "embedded" == found.engine
    assert [(TERM, [*NODES], 0, "")] * 3 == [
        (one.term, one.in_sync, one.unconfirmed, one.reason) for one in found.logging_nodes
    ]


@pytest.mark.parametrize("token_digest", ["", "digest"])
def test_a_server_with_tokens_warns_of_missed_revocations_while_a_node_is_absent(cluster, token_digest):
    """It need not have restarted: it may have been frozen or cut off."""
    profile = Profile(name="logs", token_digest=token_digest)
    cluster.reports[REGISTRY] = Report(service="registry", state=State.READY, profile=profile)
    cluster.collector.collect()
    cluster.transport.kill(NODES[0])
    cluster.leases[0] = cluster.leases[0]._replace(listed=False, alive=False)

    with capture_logs() as logged:
        for _ in range(2):
            cluster.now_s += 1
            assert bool(token_digest) == any("revoked" in line for line in cluster.collector.status().warnings)
    assert bool(token_digest) == sum("revoked" in str(line) for line in logged)


def test_a_single_host_has_one_copy_while_it_is_healthy(cluster):
    """That is a fact and no fault, but only under `threefold serve`, and it never hides a fault."""
    cluster.leases = cluster.leases[:1]
    cluster.reports[NODES[0]] = replica_report(in_sync=NODES[:1])
    single = StatusCollector(cluster.client, is_single_host=lambda: True)
    assert [(False, True), (False, False)] == [
        (found.safe, found.one_copy) for found in (single.collect(), cluster.collector.collect())
    ]
    cluster.reports[NODES[0]] = replica_report(in_sync=NODES[:1], reason="the disk is full")

    assert single.collect().one_copy is False
    assert "the disk is full" in single.collect().reason


def test_a_process_that_does_not_answer_is_down(cluster):
    """A dead node and a dead registry are down, the others are up; the requests to each node are counted."""
    cluster.client.statistics.record(NODES[0], 0.001)
    cluster.transport.kill(NODES[1])
    cluster.transport.kill(OTHER_REGISTRY)
    found = cluster.collector.collect()

    assert [(REGISTRY, "up"), (OTHER_REGISTRY, "down")] == [(one.address, one.status) for one in found.registries]
    assert [(NODES[0], "up", "ready", 1), (NODES[1], "down", "down", 0), (NODES[2], "up", "ready", 0)] == [
        (one.address, one.status, one.state, one.served) for one in found.logging_nodes
    ]
    assert [(MESSAGES, "up")] == [(one.address, one.status) for one in found.messages_nodes]
    assert found.safe is False
    assert f"{NODES[1]} is down" == found.reason
    assert "embedded" == found.engine
    assert {VERSION} == {one.version for one in found.logging_nodes if one.status == "up"}
    cluster.transport.kill(REGISTRY)
    without_registry = cluster.collector.collect()
    assert without_registry.safe is False
    assert "no registry answers" == without_registry.reason
    assert [*NODES] == [one.address for one in without_registry.logging_nodes]


def test_a_replica_that_was_fenced_is_shown_with_its_reason(cluster):
    """The status of a node has its state, the reason, and the number of records that no other replica confirmed."""
    reason = "this node was fenced"
    cluster.reports[NODES[2]] = replica_report(state=State.JOINING, in_sync=(), term=13, reason=reason, unconfirmed=7)
    found = cluster.collector.collect()

    assert found.safe is False
    assert f"{NODES[2]} is joining: {reason}" == found.reason
    fenced = found.logging_nodes[2]
    assert "joining" == fenced.state
    assert reason == fenced.reason
    assert 13 == fenced.term
    assert [] == fenced.in_sync
    assert 7 == fenced.unconfirmed


def test_a_suspect_is_shown_as_one(cluster):
    """A node that did not answer a request of the facade is a suspect, although it answers the collector."""
    cluster.client.detector.suspect(NODES[0])

    assert ["suspect", "up", "up"] == [one.status for one in cluster.collector.collect().logging_nodes]


def test_the_clocks_and_disks_of_nodes_are_in_the_status(cluster):
    """Clocks are compared in the middle of the round trip; a node of an earlier version tells nothing.

    While a node is too busy to tell them, the last ones are shown.
    """
    cluster.round_trip_s = 20.0
    cluster.healths = {NODES[0]: Health(-300_000, free_bytes=10**10, full_s=9 * 86_400), NODES[1]: Health(0)}
    found = cluster.collector.collect()

    assert [(-300.0, 10**10, 9 * 86_400), (0.0, None, None), (None, None, None)] == [
        (one.clock_ahead_s, one.free_bytes, one.full_in_s) for one in found.logging_nodes
    ]
    assert [
        f"the clock of {NODES[0]} is 5 minutes behind that of this server",
        f"the disk of {NODES[0]} is full in about 9 days",
    ] == found.warnings
    assert found.safe is True
    assert "any two nodes may die" == found.reason
    cluster.healths.clear()
    assert found.warnings == cluster.collector.collect().warnings
    cluster.transport.kill(NODES[0])
    assert [] == cluster.collector.collect().warnings


def test_a_split_of_the_map_is_told_when_it_lasts(cluster):
    """Members need some seconds to find each other after a start, and after each change."""
    one, two = HazelcastMember("u1", "m:1", 271), HazelcastMember("u2", "m:2", 271)
    split = ["the Hazelcast map is split: m:1 does not see m:2"]

    def warnings(*members):
        for node, seen, own in zip(NODES, members, ("m:1", "m:2"), strict=False):
            cluster.reports[node] = replica_report(engine="hazelcast", own_member=own, members=seen, since_ms=990_000)
        return cluster.collector.collect().warnings

    assert [] == warnings((one,), (two,))
    cluster.now_s += STEADY_S
    assert split == warnings((one,), (two,))
    assert [] == warnings((one, two), (one, two))
    cluster.now_s += STEADY_S
    assert [] == warnings((one,), (two,))
    cluster.now_s += STEADY_S
    assert split == warnings((one,), (two,))


def test_the_status_combines_the_reports_of_nodes_and_registries(cluster):
    """It has leases, the sizes of journals, and Hazelcast members with their partitions and who sees them."""
    one, two = HazelcastMember("u1", "m:1", 136), HazelcastMember("u2", "m:2", 135)
    told = {"entries": 7, "messages": 9, "journal_bytes": 4_096, "synced_ms": 1, "since_ms": 1_000, "served": 5}
    cluster.reports[NODES[0]] = replica_report(engine="hazelcast", own_member="m:1", members=(one, two), **told)
    cluster.reports[NODES[1]] = replica_report(engine="hazelcast", members=(one,))
    cluster.leases = [
        LeaseInfo("logging-service", NODES[0], True, True, True, 0.24),
        LeaseInfo("logging-service", NODES[1], False, True, False, 1.0),
        LeaseInfo("facade", FACADE, True, True, False, 0.5),
    ]
    found = cluster.collector.collect()
    first, second = found.logging_nodes

    assert (0.2, True, "m:1", 2, 9, 4_096, 5) == (
        *(first.lease_age_s, first.listed, first.member, first.members),
        *(first.messages, first.journal_bytes, first.total),
    )
    assert "1970-01-01T00:00:00.001Z" == first.synced
    assert "1970-01-01T00:00:01.000Z" == first.since
    assert (1.0, False, "", 0, "") == (
        *(second.lease_age_s, second.listed, second.member, second.messages, second.synced),
    )
    assert f"{NODES[1]} is not listed by a registry" == found.reason
    assert [(FACADE, "up", 0.5)] == [(one.address, one.status, one.lease_age_s) for one in found.facades]
    assert 271 == found.hazelcast.partitions
    assert 7 == found.hazelcast.entries
    assert [("m:1", NODES[0], 136, [*NODES[:2]]), ("m:2", "", 135, [NODES[0]]), ("m:3", "", 0, [])] == [
        (one.address, one.node, one.partitions, one.seen_by) for one in found.hazelcast.members
    ]
    other = HazelcastMember("u9", "m:9", 271), HazelcastMember("u1", "m:1", 0)
    cluster.reports[NODES[1]] = replica_report(engine="hazelcast", own_member="m:9", members=other)
    split = cluster.collector.collect().hazelcast
    assert 271 == split.partitions
    assert 136 == split.members[0].partitions


@pytest.mark.parametrize("late", [NODES[:1], NODES, (REGISTRY, OTHER_REGISTRY), (MESSAGES,)])
def test_a_listed_process_is_down_only_when_its_silence_lasts(cluster, late):
    """Until then it is shown with its last report, and there are no events."""
    cluster.reports |= {node: replica_report(messages=7) for node in NODES}

    def status(after_s):
        cluster.now_s += after_s
        found = cluster.collector.status()
        return found, {
            one.address
            for one in (*found.registries, *found.logging_nodes, *found.messages_nodes)
            if one.status == "down"
        }

    for _ in range(2):
        for address in late:
            cluster.transport.revive(address)
        status(SILENCE_S)
        for address in late:
            cluster.transport.hang(address)
        found, down = status(QUIET_S)
        assert found.safe is True
        assert set() == down
        assert [] == found.events
        assert [7, 7, 7] == [node.messages for node in found.logging_nodes]
    found, down = status(SILENCE_S)

    assert (late == (MESSAGES,)) == found.safe
    assert set(late) == down


def test_a_slow_single_host_is_not_called_down(cluster):
    collector = StatusCollector(cluster.client, own=FACADE, is_single_host=lambda: True, clock=lambda: cluster.now_s)
    collector.collect()
    cluster.transport.hang(NODES[0])
    for _ in range(3):
        cluster.now_s += SILENCE_S
        status = collector.collect()

    assert "up" == status.logging_nodes[0].status


def test_a_late_node_is_down_at_once_if_it_is_not_listed_or_has_no_connection(cluster):
    """Its peers fence a node that hangs, and an old list of a late registry does not hide that."""
    assert cluster.collector.collect().safe
    cluster.transport.hang(NODES[0])
    cluster.transport.hang(OTHER_REGISTRY)
    cluster.leases[0] = cluster.leases[0]._replace(listed=False)
    assert f"{NODES[0]} is down" == cluster.collector.collect().reason
    cluster.transport.kill(NODES[1])
    assert f"{NODES[0]} and {NODES[1]} are down" == cluster.collector.collect().reason
    cluster.transport.revive(NODES[1])
    cluster.transport.hang(NODES[1])

    assert "down" == cluster.collector.collect().logging_nodes[1].state  # the report of a dead process is not used


def test_a_slow_node_is_waited_for_only_until_its_first_report():
    """Later collections end while it hangs, and do not pile up requests."""
    released, asked = threading.Event(), []

    async def slow(request):
        if not isinstance(request, Inspect):
            raise InvalidMessageError("a logging node does not answer Lookup")
        asked.append(request)
        await (asyncio.sleep(0.1) if len(asked) == 1 else asyncio.to_thread(released.wait, 60.0))
        return replica_report(messages=len(asked))

    async def registry(request):
        if isinstance(request, Inspect):
            return Report(service="registry", state=State.READY)
        return Leases(leases=(LeaseInfo("logging-service", node, True, True, True, 0.1),), members=())

    scheduler = Scheduler()
    with closing(PooledTransport(loop=scheduler.loop)) as pools, serving(slow) as node, serving(registry) as address:
        client = Client(scheduler, WaitingTransport(pools, scheduler.wait), [address], POLICY)
        collector = StatusCollector(client, answer_s=0.02, clock=lambda: 0.0)

        def messages():
            return [one.messages for one in collector.collect().logging_nodes]

        try:
            eventually(lambda: collector.collect().logging_nodes and asked)
            assert [[1]] * 3 == [messages() for _ in range(3)]
            assert len(asked) <= 2
        finally:
            released.set()
        eventually(lambda: messages() > [1])


@pytest.mark.slow
def test_without_requests_the_nodes_of_a_healthy_cluster_are_rarely_asked(cluster):
    """A change of the registries' lists is an event within a second, and so is the recovery."""

    def watch(seconds):
        cluster.transport.called.clear()
        for _ in range(seconds):
            cluster.now_s += 1.0
            cluster.collector.watch()
        return sum(
            address == NODES[0] and isinstance(request, Inspect) for address, request in cluster.transport.called
        )

    watch(1)
    assert 3 == watch(int(3 * QUIET_S))
    cluster.transport.kill(NODES[1])
    cluster.leases[1] = cluster.leases[1]._replace(listed=False)
    assert 1 == watch(1)
    assert cluster.collector.last.safe is False
    assert 5 == watch(5)
    cluster.transport.revive(NODES[1])
    cluster.leases[1] = cluster.leases[1]._replace(listed=True)

    assert 1 == watch(2)
    assert cluster.collector.last.safe is True


def test_a_status_is_shared_for_a_while_and_has_the_last_events(monkeypatch):
    """The newest event is the first, and their number is limited."""
    monkeypatch.setattr("facade.status.status_collection.EVENTS", 6)
    cluster = MemoryCluster()
    first = cluster.collector.status()
    assert first is cluster.collector.status()
    cluster.transport.kill(NODES[1])
    cluster.now_s += 1.0

    assert ["not-safe", "node-down"] == [event.kind for event in cluster.collector.status().events]
    for number in range(3):
        (cluster.transport.revive if number % 2 == 0 else cluster.transport.kill)(NODES[1])
        cluster.collector.status(max_age_s=-1)
    assert 6 == len(cluster.collector.status(max_age_s=-1).events)


@pytest.mark.parametrize(
    ("spent_s", "seconds", "expected"),
    [
        ([], 1.0, (0.0, None, None)),
        ([number / 1_000 for number in range(100)], 2.0, (50.0, 50.0, 99.0)),
        ([0.001] * LATENCIES + [1.0] * LATENCIES, 1.0, (2.0 * LATENCIES, 1.0, 1.0)),  # others are only counted
    ],
)
def test_a_sample_has_the_rate_and_latencies_since_the_last_one(spent_s, seconds, expected):
    """The samples of the last five minutes are kept."""
    clock = ManualClock()
    request_rate = RequestRate(clock)
    request_rate.last()
    for spent in spent_s:
        request_rate.record(spent)
    clock.now_s += seconds
    sample = request_rate.last()
    assert expected == (sample.requests_per_s, sample.p50_ms, sample.p99_ms)
    for _ in range(SAMPLES + 5):
        clock.now_s += 1.0
        request_rate.last()

    assert SAMPLES == len(request_rate.samples())


def test_the_most_favourable_lease_of_a_process_counts(cluster):
    lapsed = [lease._replace(listed=False, alive=False) for lease in cluster.leases]
    cluster.leases = [*lapsed, *cluster.leases, *lapsed]
    assert cluster.collector.collect().safe


def test_the_counts_of_the_map_come_from_its_feeder_and_a_member_is_described_by_its_own_node(cluster):
    def view(*partitions):
        return tuple(
            HazelcastMember(f"uuid{number}", f"m:{number}", owned) for number, owned in enumerate(partitions, 1)
        )

    feeding = MapReport(shares=(("uuid1", 7),), unverified_s=0.0)
    cluster.reports[NODES[0]] = replica_report(own_member="m:1", members=view(31), map=feeding, entries=7, messages=6)
    cluster.reports[NODES[1]] = replica_report(own_member="m:2", members=view(16, 15), entries=99, messages=99)
    hazelcast = cluster.collector.collect().hazelcast
    assert NODES[0] == hazelcast.feeder
    assert "6 of 6 messages in the map" == hazelcast.summary
    assert [31, 15, 0] == [member.partitions for member in hazelcast.members]
    assert [7, None, None] == [member.entries for member in hazelcast.members]
    assert [[*NODES[:2]], [NODES[1]], []] == [member.seen_by for member in hazelcast.members]


def test_a_member_keeps_its_node_after_that_has_died(cluster):
    members = tuple(HazelcastMember(f"uuid{number}", f"m:{number}", 15) for number in (1, 2))
    feeding = MapReport(shares=(("uuid1", 7), ("uuid2", 0)), unverified_s=0.0)
    cluster.reports[NODES[0]] = replica_report(own_member="m:1", members=members, map=feeding)
    cluster.reports[NODES[1]] = replica_report(own_member="m:2", members=members)
    cluster.collector.status()
    cluster.transport.kill(NODES[1])

    first, second, _ = cluster.collector.collect().hazelcast.members

    assert (NODES[0], 7) == (first.node, first.entries)
    assert (NODES[1], None) == (second.node, second.entries)


def test_a_busy_node_keeps_its_last_health_and_a_dead_one_does_not(cluster):
    cluster.healths[NODES[0]] = Health(0, free_bytes=10**12)
    cluster.collector.collect()
    cluster.healths.clear()
    assert 10**12 == cluster.collector.collect().logging_nodes[0].free_bytes
    cluster.transport.kill(NODES[0])
    assert cluster.collector.collect().logging_nodes[0].free_bytes is None


def test_each_figure_of_a_report_has_its_place_in_the_status(cluster):
    figures = {
        "unconfirmed": 1,
        "messages": 2,
        "journal_bytes": 3,
        "key_bytes": 4,
        "erasure_bytes": 5,
        "segments": 6,
        "sealed_messages": 7,
    }
    cluster.reports[NODES[0]] = replica_report(served=8, synced_ms=9_000, started_ms=10_000, **figures)
    node = msgspec.to_builtins(cluster.collector.collect().logging_nodes[0])
    expected = figures | {"total": 8, "synced": "1970-01-01T00:00:09.000Z", "started": "1970-01-01T00:00:10.000Z"}
    assert expected == {name: node[name] for name in expected}


def test_the_time_of_a_status_changes_only_with_that_status(cluster, monkeypatch):
    def since(now_ms):
        monkeypatch.setattr(ids, "now_ms", lambda: now_ms)
        return cluster.collector.collect().logging_nodes[0].since

    assert since(1_000) == since(2_000) == ids.text_of_ms(1_000)
    cluster.transport.kill(NODES[0])
    assert since(3_000) == since(4_000) == ids.text_of_ms(3_000)


def test_another_server_is_up_only_while_its_lease_is_alive(cluster):
    lapsed = LeaseInfo("facade", FACADE, True, True, False, 9.0)._replace(alive=False)
    cluster.leases += [lapsed, lapsed._replace(address="other:1"), lapsed._replace(address="other:2", alive=True)]

    assert [server.status for server in cluster.collector.collect().facades] == ["up", "down", "up"]


def test_a_silent_process_whose_lease_has_lapsed_is_down_at_once(cluster):
    cluster.collector.collect()
    cluster.transport.hang(MESSAGES)
    cluster.leases[-1] = cluster.leases[-1]._replace(alive=False)

    assert cluster.collector.collect().messages_nodes[0].status == "down"


def test_the_last_report_does_not_stand_in_for_a_node_whose_connection_breaks(cluster):
    cluster.collector.collect()
    cluster.transport.cut(NODES[0])

    assert not cluster.collector.collect().safe


def test_a_node_of_another_cluster_is_named_until_it_has_joined_this_one(cluster, monkeypatch):
    call = cluster.transport.call

    def refusing(address, request, **options):
        if address == NODES[0]:
            raise ForeignError(address, "it has another id")
        return call(address, request, **options)

    with monkeypatch.context() as patched:
        patched.setattr(cluster.transport, "call", refusing)
        status = cluster.collector.collect()
    assert "it has another id" in status.logging_nodes[0].reason
    assert [warning for warning in status.warnings if "it has another id" in warning]

    assert cluster.collector.collect().warnings == []


def test_a_single_host_that_another_cluster_calls_is_not_healthy(cluster):
    cluster.leases = cluster.leases[:1]
    profile = Profile(name="logs", cluster_id="own", foreign_calls="it is listed elsewhere")
    cluster.reports[NODES[0]] = replica_report(in_sync=NODES[:1], profile=profile)

    status = StatusCollector(cluster.client, is_single_host=lambda: True).collect()

    assert not status.one_copy
    assert status.reason in status.warnings
    assert status.cluster_id == "own"


@pytest.mark.parametrize("trouble", ["suspect", "late answer", "unsettled members"])
def test_a_safe_cluster_is_watched_closely_at_the_first_sign_of_trouble(cluster, trouble):
    if trouble == "unsettled members":
        cluster.reports[NODES[0]] = replica_report(engine="hazelcast", since_ms=int(1_000 * cluster.now_s))
    cluster.collector.status()
    if trouble == "suspect":
        cluster.client.detector.suspect(NODES[0])
    elif trouble == "late answer":
        cluster.transport.hang(NODES[0])
        assert cluster.collector.status(max_age_s=-1).safe
    before = cluster.collector.last

    cluster.now_s += 1.0
    cluster.collector.watch()

    assert cluster.collector.last is not before


def test_each_topic_has_its_own_limit_of_age(cluster):
    topics = tuple(
        TopicReport(topic=topic, retention_days=days, in_force=TopicSettings(retention_days=days))
        for topic, days in (("", 7.0), ("audit", 400.0))
    )
    cluster.reports |= dict.fromkeys(NODES, replica_report(topics=topics))

    assert [cluster.collector.retention_days(topic) for topic in ("", "audit", "none")] == [7, 400, 0]


def test_a_sample_has_nothing_of_the_requests_before_the_last_one():
    clock = ManualClock()
    request_rate = RequestRate(clock)
    request_rate.record(9.0)
    first = request_rate.last()
    request_rate.record(0.001)
    assert request_rate.last() is first

    clock.now_s += 1.0

    assert request_rate.last().requests_per_s == 1
    assert request_rate.last().p99_ms == 1


def test_a_full_disk_and_an_empty_map_are_not_shown_as_unknown(cluster):
    cluster.healths[NODES[0]] = Health(0, free_bytes=0, full_s=0)
    cluster.reports[NODES[0]] = replica_report(entries=0)
    status = cluster.collector.collect()
    assert status.logging_nodes[0].free_bytes == 0
    assert status.logging_nodes[0].full_in_s == 0
    assert status.hazelcast.entries == 0
    assert status.hazelcast.members == [], "no node sees a member"


def test_without_any_node_the_configured_members_are_shown_and_the_map_is_unknown(cluster):
    profile = Profile(name="logs", token_digest=digest_of("tokens"))
    cluster.reports[REGISTRY] = Report(service="x", state=State.READY, profile=profile)
    cluster.leases = [lease._replace(listed=False) for lease in cluster.leases]
    for node in NODES:
        cluster.transport.kill(node)
    status = cluster.collector.collect()
    assert [member.address for member in status.hazelcast.members] == ["m:1", "m:2", "m:3"]
    assert status.hazelcast.entries is None
    assert status.hazelcast.summary == ""
    assert status.engine == ""
    assert status.warnings == [], "no node can accept a revocation"


def test_a_node_is_shown_with_the_requests_and_latencies_of_this_server(cluster):
    for milliseconds in range(100):
        cluster.client.statistics.record(NODES[0], milliseconds / 1_000)
    cluster.client.statistics.nodes[NODES[0]].failures.update(timeout=2, unreachable=1)
    used, unused, _ = cluster.collector.collect().logging_nodes
    assert used.served == 100
    assert used.errors == 3
    assert used.p50_ms == 50
    assert used.p99_ms == 99
    assert used.round_trip_ms == 0
    assert unused.p50_ms is None


def test_a_lease_has_no_age_while_no_registry_answers_and_only_this_server_has_a_known_version(cluster):
    lease = LeaseInfo("facade", FACADE, True, True, True, 0.0)
    cluster.leases += [lease, lease._replace(address="other:1")]
    own, other = cluster.collector.collect().facades
    assert own.lease_age_s == 0
    assert own.version == VERSION
    assert other.version == ""
    assert FACADE not in [address for address, _ in cluster.transport.called]
    for registry in (REGISTRY, OTHER_REGISTRY):
        cluster.transport.kill(registry)
    assert cluster.collector.collect().facades[0].lease_age_s is None


def test_a_process_that_has_left_and_returns_is_up_since_its_return(cluster):
    cluster.reports[MESSAGES] = Report(service="x", state=State.READY, since_ms=1_000)
    cluster.collector.collect()
    lease = cluster.leases.pop()
    assert cluster.collector.collect().messages_nodes == []
    cluster.leases.append(lease)
    cluster.reports[MESSAGES] = Report(service="x", state=State.READY, since_ms=2_000)
    assert cluster.collector.collect().messages_nodes[0].since == ids.text_of_ms(2_000)


def test_the_health_of_a_dead_node_does_not_return_with_its_successor(cluster):
    cluster.healths[NODES[0]] = Health(0, free_bytes=10**12)
    cluster.collector.collect()
    cluster.healths.clear()
    cluster.transport.kill(NODES[0])
    cluster.collector.collect()
    cluster.transport.revive(NODES[0])
    assert cluster.collector.collect().logging_nodes[0].free_bytes is None


def test_the_status_has_the_warnings_of_this_server_first_and_then_those_of_every_kind(cluster):
    sizes = dict.fromkeys(("messages", "size_bytes", "copied_bytes", "waiting", "requests", "received_bytes"), 0)
    cluster.healths[NODES[0]] = Health(0, free_bytes=0)
    cluster.reports[NODES[0]] = replica_report(
        profile=Profile(name="logs", settings={DROP: "version 2"}),
        archive=ArchiveReport(**sizes, lag_s=0.0, problem="denied"),
        sealing=Sealing.ON,
        sealing_reason="no room",
        map=MapReport(shares=(), unverified_s=99.0),
    )
    own = []
    collector = StatusCollector(
        cluster.client,
        settings={DROP: "version 1"},
        warnings=own,
        auth_warnings=lambda: ["tokens are unreadable"],
        clock=lambda: cluster.now_s,
        now_ms=lambda: int(1_000 * cluster.now_s),
    )
    own.append("the port is open")
    expected = ("port is open", "version 1", "unreadable", "almost full", "local_gb", "no room", "denied", "incomplete")
    for words, warning in zip(expected, collector.collect().warnings, strict=True):
        assert words in warning


def test_a_map_without_a_feeder_is_a_warning_of_the_status(cluster):
    cluster.reports[NODES[0]] = replica_report(engine="hazelcast")
    cluster.reports[NODES[1]] = replica_report(engine="hazelcast", members=(HazelcastMember("u1", "m:1", 271),))
    assert "no node feeds" in cluster.collector.collect().warnings[-1]


def test_nodes_with_different_promises_are_not_safe(cluster):
    for node, value in zip(NODES, "122", strict=True):
        cluster.reports[node] = replica_report(profile=Profile(name="logs", settings={"[storage] min_in_sync": value}))
    status = cluster.collector.collect()
    assert not status.safe
    assert "min_in_sync" in status.reason


@pytest.mark.parametrize("change", ["none", "failed request", "lapsed lease", "own warning", "token warning"])
def test_a_healthy_single_host_is_asked_again_early_only_after_a_change(cluster, change):
    cluster.leases = [cluster.leases[0], cluster.leases[-1]]
    cluster.reports[NODES[0]] = replica_report(in_sync=NODES[:1], since_ms=ids.HIGHEST_MS)
    cluster.client.statistics.record(NODES[0], 0.001)
    warnings = {"own warning": [], "token warning": []}
    collector = StatusCollector(
        cluster.client,
        warnings=warnings["own warning"],
        auth_warnings=warnings["token warning"].copy,
        is_single_host=lambda: True,
        clock=lambda: cluster.now_s,
    )
    collector.watch()
    before = collector.last
    if change == "failed request":
        cluster.client.statistics.nodes[NODES[0]].failures["timeout"] += 1
    elif change == "lapsed lease":
        cluster.leases[-1] = cluster.leases[-1]._replace(alive=False)
    elif change in warnings:
        warnings[change].append("something is wrong")
    cluster.now_s += 1.0
    collector.watch()
    assert (collector.last is before) == (change == "none")


def test_a_new_warning_about_tokens_is_logged_also_after_the_first_status(cluster, logged):
    warnings = []
    collector = StatusCollector(cluster.client, auth_warnings=warnings.copy)
    collector.status()
    warnings.append("unreadable")
    for _ in range(2):
        collector.status(max_age_s=-1)
    assert [line["reason"] for line in logged if line["log_level"] == "warning"] == ["unreadable"]


def test_samples_have_their_times_and_the_first_one_does_not_exaggerate_the_rate():
    clock = ManualClock(0.0)
    request_rate = RequestRate(clock, now_ms=lambda: int(1_000 * clock.now_s))
    request_rate.record(0.001)
    clock.now_s = 0.5
    assert request_rate.last().requests_per_s == 1
    clock.now_s = 1.5
    request_rate.last()
    assert [sample.time for sample in request_rate.samples()] == [ids.text_of_ms(500), ids.text_of_ms(1_500)]


def test_the_request_rate_is_sampled_also_while_the_nodes_are_not_asked(cluster):
    cluster.collector.request_rate = RequestRate(lambda: cluster.now_s)
    for _ in range(3):
        cluster.now_s += 1.0
        cluster.collector.watch()
    assert len(cluster.collector.request_rate.samples()) == 3


def test_the_id_of_the_cluster_comes_from_any_node_that_has_one(cluster):
    cluster.reports[NODES[1]] = replica_report(profile=Profile(name="logs", cluster_id="own"))
    assert cluster.collector.collect().cluster_id == "own"


def test_a_process_is_up_since_this_server_noticed_it_unless_it_tells_that_at_the_first_collection(
    cluster, monkeypatch
):
    monkeypatch.setattr(ids, "now_ms", lambda: 9_000)
    cluster.transport.kill(NODES[0])
    cluster.collector.collect()
    cluster.reports[NODES[0]] = replica_report(since_ms=1_000)
    cluster.transport.revive(NODES[0])
    assert {node.since for node in cluster.collector.collect().logging_nodes} == {ids.text_of_ms(9_000)}
