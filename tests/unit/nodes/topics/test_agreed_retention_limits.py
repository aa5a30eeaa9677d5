"""Tests of nodes.topics.agreed_retention_limits, and of the retention and the report that depend on it."""

import asyncio
import random
from unittest.mock import AsyncMock

import msgspec
import pytest

from common import config, ids
from common.cluster.host_roster import Roster
from common.cluster.topic_metrics import topic_metrics
from common.config import TopicSettings
from common.config.data_folder_lookup import CONFIG, EARLIER_LIMITS
from common.errors import StoreError
from common.protocol.admin import (
    AbsentHost,
    FindExcess,
)
from common.protocol.log_message import Message
from common.protocol.replication import InSyncSet, Member
from common.protocol.requests_and_replies import Code, LookupResult, failure
from common.protocol.roster_exchange import HostEntry
from nodes.handlers import erasure, topic_status_reports
from nodes.storage.value_types import SegmentLimits
from nodes.topics import agreed_retention_limits, remembered_host_settings, retention
from nodes.topics.agreed_retention_limits import UNDECLARED, Agreement
from nodes.topics.migrations.earlier_limits import import_earlier_limits
from nodes.topics.remembered_host_settings import KnownHost
from scripts.launcher import lock_and_config_files
from scripts.serve.migrations.earlier_limits import keep_earlier_limits
from tests.support.nodes.journals import commit_own, range_of
from tests.support.nodes.retention_nodes import Cluster
from tests.support.virtual_time import in_virtual_time

DEFAULT, AUDIT = TopicSettings(retention_days=7), TopicSettings(retention_days=400, retention_gb=5)
OWN = {"": DEFAULT, "audit": AUDIT}
KEEP = TopicSettings()


@pytest.mark.parametrize(
    ("peer", "default", "audit"),
    [
        (OWN, DEFAULT, AUDIT),
        ({"": KEEP, "audit": TopicSettings(retention_days=3, retention_gb=5)}, KEEP, AUDIT),
        (
            {"": TopicSettings(retention_days=30, retention_gb=1), "audit": TopicSettings(retention_gb=9)},
            TopicSettings(retention_days=30),
            TopicSettings(retention_gb=9),
        ),
        (
            OWN | {"audit": TopicSettings(retention_days=400, erasable=False)},
            DEFAULT,
            TopicSettings(retention_days=400, erasable=False),
        ),
        ({"": DEFAULT}, DEFAULT, UNDECLARED),
        (None, KEEP, UNDECLARED),
        (failure(Code.OVERLOADED, "busy"), KEEP, UNDECLARED),
    ],
)
async def test_the_most_generous_limit_applies(peer, default, audit):
    """No limit is the most generous one. A peer that lacks the topic or does not answer allows nothing."""
    cluster = Cluster(OWN, peer)

    assert {"": default, "audit": audit} == await cluster.agreement.settings()


@pytest.mark.parametrize(("peer", "default"), [({"": DEFAULT}, DEFAULT), ({"": KEEP}, KEEP)])
async def test_default_needs_agreement_without_topics(peer, default):
    """One host's limit is not enough."""
    assert default == (await Cluster({"": DEFAULT}, peer).agreement.settings())[""]


async def test_a_host_that_has_never_answered_agrees_to_no_limit():
    """It does not forbid erasures. Its answer counts although it is not in sync, as on a full disk."""
    cluster = Cluster(OWN, OWN)
    cluster.stop_peer()
    assert {"": KEEP, "audit": KEEP} == await cluster.agreement.settings()
    assert ["b:1"] == cluster.agreement.dissenters("")

    asking = asyncio.create_task(cluster.agreement.run())
    async with asyncio.timeout(30):
        await cluster.until(lambda: cluster.agreement.known_settings() == OWN)
    asking.cancel()


async def test_a_disagreement_outlasts_the_peer():
    """It ends when the peer agrees, or is removed from the cluster. Each process is asked once, as soon as it joins."""
    cluster = Cluster(OWN, {"": DEFAULT})
    asking = asyncio.create_task(cluster.agreement.run())
    await cluster.until(lambda: cluster.agreement.dissenters("audit"))
    asking.cancel()
    cluster.stop_peer()
    assert UNDECLARED == (await cluster.agreement.settings())["audit"]
    assert 1 == cluster.calls

    cluster.start_peer(OWN)
    assert OWN == await cluster.agreement.settings()
    cluster.start_peer({"": KEEP})
    await cluster.agreement.settings()
    cluster.stop_peer()
    assert OWN != await cluster.agreement.settings()
    cluster.peers.clear()
    assert OWN == await cluster.agreement.settings()


async def test_a_node_that_restarts_alone_remembers_its_peers(monkeypatch):
    """It has a wrong limit now, and has lost `erasable = false`. The first attempt to store the answers fails."""
    monkeypatch.setattr(agreed_retention_limits, "RETRY_S", 0.001)
    right = {"": KEEP, "audit": TopicSettings(retention_days=400, erasable=False)}
    wrong = {"": KEEP, "audit": TopicSettings(retention_days=4)}
    cluster = Cluster(right, right)

    async def fail_once(_text):
        del cluster.journal.cluster.store_peer_topics
        raise StoreError("the disk is full")

    cluster.journal.cluster.store_peer_topics = fail_once
    asking = asyncio.create_task(Agreement(right, cluster, cluster, cluster.peers, cluster.journal).run())
    async with asyncio.timeout(30):
        await cluster.until(lambda: cluster.journal.cluster.peer_topics)
    asking.cancel()
    cluster.stop_peer()

    assert right == await Agreement(right, cluster, cluster, cluster.peers, cluster.journal).settings()
    restarted = Agreement(wrong, cluster, cluster, cluster.peers, cluster.journal)
    assert right["audit"] == (await restarted.settings())["audit"]
    assert ["b:1"] == restarted.dissenters("audit")
    cluster.start_peer(wrong)
    assert wrong == await restarted.settings()


async def beside_a_dead_peer(own, peer):
    """A node that has restarted with the settings `own`. Its peer had `peer`, or with None has never answered."""
    cluster = Cluster(peer or own, peer)
    if peer:
        asking = asyncio.create_task(cluster.agreement.run())
        async with asyncio.timeout(30):
            await cluster.until(lambda: cluster.journal.cluster.peer_topics)
        asking.cancel()
    cluster.kill_peer()
    cluster.restart(own)
    return cluster


LOWER = {"": TopicSettings(retention_days=2), "audit": TopicSettings(retention_days=40, retention_gb=1)}


@pytest.mark.parametrize(("peer", "unconfirmed_days"), [(OWN, 400), (None, 0)])
async def test_a_confirmation_lasts_until_the_host_returns(peer, unconfirmed_days):
    """It covers only the limits that it names, outlasts a restart, and does not excuse a later typo."""
    cluster = await beside_a_dead_peer(LOWER, peer)
    assert await cluster.confirm(("", "retention_days", 2), ("audit", "retention_gb", 1)) is None
    confirmed = {"": LOWER[""], "audit": TopicSettings(retention_days=unconfirmed_days, retention_gb=1)}
    assert confirmed == await cluster.agreement.settings()

    cluster.restart(LOWER | {"": TopicSettings(retention_days=0.2)})
    assert confirmed == await cluster.agreement.settings()
    assert cluster.agreement.is_lone()

    cluster.start_peer(OWN)
    await cluster.agreement.settings()
    cluster.kill_peer()
    assert OWN == await cluster.agreement.settings()
    assert not cluster.agreement.is_lone()


async def test_a_confirmation_allows_no_erasure():
    protected = OWN | {"audit": TopicSettings(retention_days=400, erasable=False)}
    cluster = await beside_a_dead_peer(LOWER, protected)
    await cluster.confirm(("audit", "retention_days", 40))

    assert TopicSettings(retention_days=40, erasable=False) == cluster.agreement.of_topic("audit")


async def test_nobody_confirms_for_a_running_host_a_stranger_or_an_unknown_topic():
    """A host counts as running if it answers, also while it is not in sync."""
    cluster, limit = Cluster(LOWER, OWN), ("", "retention_days", 2)
    await cluster.agreement.settings()
    assert "is running" in (await cluster.confirm(limit)).reason
    cluster.stop_peer()
    assert "is running" in (await cluster.confirm(limit)).reason
    cluster.kill_peer()
    assert "not another logging node" in (await cluster.confirm(limit, host="c:1")).reason
    assert "debug is not in its configuration" in (await cluster.confirm(limit, ("debug", "retention_gb", 1))).reason

    assert OWN == await cluster.agreement.settings()


async def test_a_confirmation_that_cannot_be_stored_has_no_effect():
    cluster = await beside_a_dead_peer(LOWER, OWN)

    async def fail(_text):
        raise StoreError("the disk is full")

    cluster.journal.cluster.store_peer_topics = fail
    with pytest.raises(StoreError):
        await cluster.confirm(("", "retention_days", 2))

    assert OWN == await cluster.agreement.settings()


async def test_the_limits_that_release_0_3_0_applied_count_for_a_host_that_is_down(tmp_path):
    """That release stored no settings of peers. A typo that comes with the upgrade still deletes nothing."""
    storage = "retention_days = 7.0\nretention_gb = 0.0\nhot_messages = 50000"
    audit = "retention_days = 400.0\nretention_gb = 5.0\nerasable = true"
    (tmp_path / CONFIG).write_text(f"[storage]\n{storage}\n[topics.audit]\n{audit}\n")
    keep_earlier_limits(tmp_path, Roster("a:5000", (HostEntry("a:5000", 0), HostEntry("b:5000", 0))))
    cluster = await beside_a_dead_peer(LOWER, None)
    cluster.peers[:] = ["b:5002"]
    await import_earlier_limits(cluster.agreement, tmp_path / EARLIER_LIMITS)
    cluster.restart(LOWER)

    assert OWN == await cluster.agreement.settings()
    assert not (tmp_path / EARLIER_LIMITS).exists()


def test_the_configuration_of_a_later_release_says_nothing_about_other_hosts(tmp_path):
    """Since 0.4.0, the limits of one host may never have been in force."""
    settings = config.check({"storage": {"retention_days": 1, "retention_gb": 1, "hot_messages": 2_000}})
    lock_and_config_files.write_config(tmp_path, settings, tmp_path / "config.toml")
    keep_earlier_limits(tmp_path, Roster("a:5000", (HostEntry("a:5000", 0), HostEntry("b:5000", 0))))

    assert not (tmp_path / EARLIER_LIMITS).exists()


@in_virtual_time
async def test_a_confirmed_size_limit_applies_at_once():
    """Until then, the limit of the dead host does, also in the report and its metrics."""
    own = {"": KEEP, "debug": TopicSettings(retention_gb=1e-5)}
    cluster = await beside_a_dead_peer(own, {"": KEEP, "debug": TopicSettings(retention_gb=5e-5)})
    await cluster.store("debug", 100)
    async with cluster.running():
        await asyncio.sleep(10)
        assert 50 == cluster.count("debug")
        size = await cluster.journal.size()
        reports = await topic_status_reports.of_journal(cluster.journal, size, cluster.agreement, cluster.retention)
        gauges = {gauge.name: gauge.samples[-1].value for gauge in topic_metrics(reports) if gauge.samples}
        assert pytest.approx(50_000) == gauges["threefold_topic_retention_bytes"]

        await cluster.confirm(("debug", "retention_gb", 1e-5))
        await asyncio.sleep(1)
        assert 10 == cluster.count("debug")


@pytest.mark.slow
@in_virtual_time
async def test_a_growing_topic_is_trimmed_at_once_unless_a_host_has_no_limit():
    """Its messages are young, and no minute passes. Another topic fails meanwhile."""
    small = TopicSettings(retention_gb=1e-5)
    own = {"": KEEP, "broken": small, "disputed": small, "debug": small}
    cluster = Cluster(own, own | {"disputed": KEEP})
    plan = cluster.journal.plan_cutoffs

    async def plan_unless_broken(until, *, topic):
        if topic == "broken":
            raise StoreError("a segment is damaged")
        return await plan(until, topic=topic)

    cluster.journal.plan_cutoffs = plan_unless_broken
    async with cluster.running():
        for _ in range(2):
            for topic in own:
                await cluster.store(topic, 20)
            await cluster.until(lambda: cluster.count("debug") == 10)

    assert [40, 40, 40, 10] == list(map(cluster.count, own))


async def overfull(limit_bytes, *, seals=False):
    """A node whose `debug` has 100 messages. They take 100 kB as rows, and a few in a segment."""
    own = {"": KEEP, "debug": TopicSettings(retention_gb=limit_bytes / 1e9)}
    cluster = Cluster(own, own)
    cluster.journal.maintenance.sealing = seals
    await cluster.store("debug", 100)
    return cluster


@pytest.mark.slow
@in_virtual_time
async def test_a_batch_waits_while_its_topic_outgrows_retention():
    """That bounds a flood. It waits for a limited time, and not at all in another topic or after the trim."""
    cluster, clock = await overfull(10_000), asyncio.get_running_loop().time
    cluster.journal.engine.sizes = cluster.journal.engine.sizes._replace(segment_rows=100)
    await cluster.store("debug", 600)

    async def waited_s(job, topic):
        began_s = clock()
        await job.wait_if_behind([topic])
        return clock() - began_s

    await cluster.agreement.settings()
    stalled = retention.RetentionJob(cluster.journal, cluster, cluster, cluster.agreement, cluster)
    assert pytest.approx([retention.WAIT_S, 0]) == [await waited_s(stalled, topic) for topic in ("debug", "")]
    assert ("debug",) == stalled.flooded(["debug", ""])
    async with cluster.running():
        await cluster.until(lambda: cluster.count("debug") < 100)
        assert 0 == await waited_s(cluster.retention, "debug")


@pytest.mark.parametrize(("topic", "measuring_s"), [("", 0.05), ("debug", 1.5)])
@in_virtual_time
@pytest.mark.slow
async def test_a_flood_stays_within_the_limit_plus_two_segments(topic, measuring_s):
    """Five times the limit arrive far faster than the peer measures, which takes long if times are unordered."""
    limit_bytes, segment_rows, row_bytes, batch_rows = 200_000, 100, 500, 20
    own = {"": KEEP, topic: TopicSettings(retention_gb=limit_bytes / 1e9)}
    cluster, draw, sizes = Cluster(own, own), random.Random(0), []
    journal, cluster.measuring_s = cluster.journal, measuring_s
    journal.maintenance.sealing, journal.engine.sizes = True, SegmentLimits.for_segments_of(segment_rows)
    async with cluster.running(limit_s=600):
        for _ in range(5 * limit_bytes // (batch_rows * row_bytes)):
            await cluster.retention.wait_if_behind([topic])
            batch = [Message(ids.new_id(), draw.randbytes(row_bytes).hex(), topic=topic) for _ in range(batch_rows)]
            await commit_own(journal, range_of(batch).records)
            sizes.append((await journal.usages([topic]))[topic].stored_bytes)
            await asyncio.sleep(0.001)

    assert limit_bytes < max(sizes) <= limit_bytes + 2 * segment_rows * row_bytes


@in_virtual_time
async def test_a_limit_applies_soon_after_the_last_host_has_got_it():
    """Nothing is written meanwhile."""
    cluster = await overfull(10_000)
    cluster.start_peer({"": KEEP})
    async with cluster.running():
        await asyncio.sleep(10)
        assert 100 == cluster.count("debug")
        cluster.start_peer(cluster.agreement.topics)
        await asyncio.sleep(retention.RETRY_S + 1)
        assert 10 == cluster.count("debug")


@in_virtual_time
async def test_a_round_is_repeated_as_soon_as_its_failed_peer_has_left():
    """Batches do not wait for a round that fails, so a flood would have no bound until the next one."""
    cluster = await overfull(10_000)
    cluster.peer_excess = failure(Code.STARTING, "it stops")
    async with cluster.running():
        await cluster.until(lambda: cluster.retention.problem("debug"))
        cluster.stop_peer()
        await asyncio.sleep(retention.RETRY_S / 10)

        assert 10 == cluster.count("debug")
        assert "" == cluster.retention.problem("debug")


async def test_the_node_that_finds_least_decides():
    """The node finds 90 messages in excess, and its peer 30."""
    cluster = await overfull(10_000)
    cluster.peer_excess = cluster.journal.tables.query("SELECT id FROM messages ORDER BY id")[29][0]
    async with cluster.running():
        await cluster.until(lambda: cluster.count("debug") < 100)

    assert 70 == cluster.count("debug")


async def test_a_peer_that_cannot_measure_keeps_everything():
    """The report says why."""
    cluster = await overfull(10_000)
    cluster.peer_excess = failure(Code.OVERLOADED, "busy")
    async with cluster.running():
        await cluster.until(lambda: cluster.retention.problem("debug"))
    size = await cluster.journal.size()
    _, report = await topic_status_reports.of_journal(cluster.journal, size, cluster.agreement, cluster.retention)

    assert 100 == report.messages
    assert "busy" in report.problem


@pytest.mark.parametrize(
    ("is_full", "limit_bytes", "has_excess"), [(False, 50_000, False), (True, 50_000, False), (True, 1_000, True)]
)
async def test_a_burst_counts_with_its_sealed_size(is_full, limit_bytes, has_excess):
    """It is sealed first, or measured in memory if the disk is full."""
    cluster = await overfull(limit_bytes, seals=True)

    async def fail(_topic):
        raise StoreError("the disk is full")

    if is_full:
        cluster.journal.engine.sealer.seal = fail
    job = retention.RetentionJob(cluster.journal, cluster, cluster, cluster.agreement, cluster)
    excess = await job.find_excess(FindExcess(topic="debug", exact=True))

    assert has_excess == bool(excess.until)
    assert 100 * is_full == cluster.count("debug")


async def test_each_topic_has_its_own_age():
    """The others have no limit, no messages, or no declaration."""
    own = {"": KEEP, **{f"topic-{days}": TopicSettings(retention_days=days) for days in range(1, 11)}}
    cluster, filled = Cluster(own, own), ["", "topic-1", "topic-3", "topic-9", "undeclared"]
    for topic in filled:
        for age_days in (4, 2, 0):
            await cluster.store(topic, 1, age_days * retention.DAY_MS)
    async with cluster.running(pause_s=0.001):
        await cluster.until(lambda: (cluster.count("topic-1"), cluster.count("topic-3")) == (1, 2))

    assert [3, 1, 2, 3, 3] == list(map(cluster.count, filled))


async def test_a_report_has_declared_and_stored_topics_but_no_internal_ones():
    """Neither do these count as messages of the node."""
    cluster = Cluster(OWN, {"": DEFAULT})
    for count, topic in enumerate(["", "former", "_erasures"], 1):
        await cluster.store(topic, count)
    await cluster.agreement.settings()
    size = await cluster.journal.size()
    job = retention.RetentionJob(cluster.journal, cluster, cluster, cluster.agreement, cluster)
    reports = await topic_status_reports.of_journal(cluster.journal, size, cluster.agreement, job)

    assert 3 == size.messages
    assert [("", 1, True), ("audit", 0, True), ("former", 2, False)] == [
        (report.topic, report.messages, report.declared) for report in reports
    ]


@pytest.mark.parametrize(("peer", "code"), [(OWN, None), (None, Code.STARTING), ({"": DEFAULT}, Code.INVALID)])
async def test_a_silent_peer_delays_an_erasure_and_does_not_forbid_it(peer, code):
    """A client repeats a request that came too early, but gives up one that is not allowed."""
    refusal = await erasure.topic_refusal(["audit"], Cluster(OWN, peer).agreement)

    assert code == (refusal and refusal.code)


async def test_a_node_is_lone_only_when_limits_are_confirmed_for_every_other_host():
    cluster = Cluster(OWN, None)
    cluster.peers.append("c:1")
    cluster.kill_peer()
    await cluster.confirm(("", "retention_days", 7))
    assert not cluster.agreement.is_lone()

    await cluster.confirm(("", "retention_days", 7), host="c:1")
    assert cluster.agreement.is_lone()


async def test_the_answer_of_a_host_replaces_a_confirmation_that_is_being_stored(monkeypatch):
    cluster = Cluster(OWN, None)
    cluster.kill_peer()

    async def store_while_the_host_returns(_text):
        cluster.start_peer({"": KEEP})
        await cluster.agreement.ask_members()

    monkeypatch.setattr(cluster.journal.cluster, "store_peer_topics", store_while_the_host_returns)

    assert Code.FORBIDDEN is (await cluster.confirm(("", "retention_days", 7))).code
    assert KEEP == cluster.agreement.of_topic("")


async def test_the_limits_of_an_earlier_release_do_not_replace_an_answer_and_stay_until_they_are_stored(
    tmp_path, monkeypatch
):
    cluster = Cluster(OWN, {"": KEEP})
    await cluster.agreement.settings()
    (path := tmp_path / EARLIER_LIMITS).write_bytes(msgspec.json.encode({"b:1": OWN}))
    monkeypatch.setattr(cluster.journal.cluster, "store_peer_topics", AsyncMock(side_effect=StoreError("full")))
    await import_earlier_limits(cluster.agreement, path)

    assert KEEP == cluster.agreement.of_topic("")
    assert path.exists()


async def test_new_settings_of_a_peer_wake_retention():
    cluster = Cluster(OWN, OWN)
    before = cluster.journal.changes.count
    await cluster.agreement.settings()

    assert before < cluster.journal.changes.count


async def test_what_a_member_says_of_another_member_does_not_replace_the_answer_of_that_one():
    cluster = Cluster(OWN, OWN)
    cluster.peers.append("c:1")
    await cluster.agreement.settings()
    hearsay = {agreed_retention_limits.OWN: KnownHost(OWN), "b:1": KnownHost({"": KEEP}, run=99)}
    cluster.call = AsyncMock(return_value=LookupResult(name="", values=(msgspec.json.encode(hearsay).decode(),)))
    cluster.core.in_sync = InSyncSet(2, (*cluster.core.in_sync.members, Member("c:1", 1, 1, True)))

    assert DEFAULT == (await cluster.agreement.settings())[""]


@in_virtual_time
async def test_the_status_says_for_each_absent_host_what_counts_in_its_name():
    cluster = Cluster(LOWER, OWN)
    await cluster.agreement.settings()
    cluster.peers.append("c:1")
    unknown = AbsentHost(address="c:1", settings=KEEP, is_known=False, is_confirmed=False)
    assert [unknown] == cluster.agreement.absent_hosts("")

    cluster.kill_peer()
    known = AbsentHost(address="b:1", settings=AUDIT, is_known=True, is_confirmed=False)
    assert [known, unknown] == cluster.agreement.absent_hosts("audit")
    await cluster.confirm(("", "retention_days", 2))
    confirmed = AbsentHost(address="b:1", settings=LOWER[""], is_known=True, is_confirmed=True)
    assert [confirmed, unknown] == cluster.agreement.absent_hosts("")


@in_virtual_time
async def test_nobody_confirms_for_a_member_that_is_only_silent():
    cluster = Cluster(LOWER, OWN)
    await cluster.agreement.settings()
    cluster.start_peer(None)

    assert Code.FORBIDDEN is (await cluster.confirm(("", "retention_days", 2))).code


@pytest.mark.parametrize("is_member", [True, False])
@in_virtual_time
async def test_a_silent_peer_is_asked_again_until_it_answers(is_member, monkeypatch):
    monkeypatch.setattr(agreed_retention_limits, "RETRY_S", 0.01)
    cluster = Cluster(OWN, None)
    if not is_member:
        cluster.stop_peer()
    asking = asyncio.create_task(cluster.agreement.run())
    await asyncio.sleep(0.005)
    cluster.call = AsyncMock(return_value=cluster.agreement.answer())
    await asyncio.sleep(0.01)
    asking.cancel()

    assert OWN == cluster.agreement.known_settings()


@in_virtual_time
async def test_a_host_that_was_added_and_removed_again_neither_counts_nor_is_passed_on():
    cluster = Cluster(OWN, {"": KEEP})
    cluster.peers.clear()
    cluster.restart(OWN)
    cluster.peers.append("b:1")
    assert KEEP == (await cluster.agreement.settings())[""]
    cluster.kill_peer()
    cluster.peers.clear()

    assert OWN == await cluster.agreement.settings()
    (answer,) = cluster.agreement.answer().values
    assert [agreed_retention_limits.OWN] == list(remembered_host_settings.decoded(answer, dict[str, KnownHost]))


@in_virtual_time
async def test_a_host_that_has_never_answered_does_not_make_a_protected_topic_erasable():
    protected = TopicSettings(erasable=False)
    cluster = Cluster({"": KEEP, "audit": protected}, None)
    cluster.kill_peer()

    assert [protected] == [host.settings for host in cluster.agreement.absent_hosts("audit")]
    assert [] == cluster.agreement.dissenters("audit")


@in_virtual_time
async def test_a_member_tells_what_an_absent_host_has_last_answered():
    cluster = Cluster(LOWER, OWN)
    cluster.peers.append("c:1")
    hosts = {agreed_retention_limits.OWN: KnownHost(LOWER), "c:1": KnownHost(OWN)}
    cluster.call = AsyncMock(return_value=LookupResult(name="", values=(msgspec.json.encode(hosts).decode(),)))

    assert OWN == await cluster.agreement.settings()


async def test_the_limits_of_an_earlier_release_may_lack_a_host(tmp_path):
    cluster = Cluster(OWN, None)
    cluster.kill_peer()
    (path := tmp_path / EARLIER_LIMITS).write_bytes(msgspec.json.encode({"removed:1": OWN}))
    await import_earlier_limits(cluster.agreement, path)

    assert KEEP == cluster.agreement.of_topic("")


@pytest.mark.parametrize(("declared", "stored"), [({"audit": AUDIT}, [""]), ({}, ["", "former"])])
@in_virtual_time
async def test_a_report_has_the_figures_of_each_topic_as_soon_as_another_is_declared_or_stored(declared, stored):
    cluster = Cluster({"": DEFAULT, **declared}, None)
    for topic in stored:
        await cluster.store(topic, 1)
    job = retention.RetentionJob(cluster.journal, cluster, cluster, cluster.agreement, cluster)
    default, _other = await topic_status_reports.of_journal(
        cluster.journal, await cluster.journal.size(), cluster.agreement, job
    )

    assert 1 == default.messages
    assert default.oldest_ms > 0
    assert 7 == default.retention_days
    assert 0 == default.in_force.retention_days
