"""The rounds of nodes.topics.retention at one node, whose journal and peers give prepared answers."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from common import ids
from common.config import TopicSettings
from common.errors import PeerError, StoreError
from common.protocol.admin import FindExcess
from common.protocol.replication import InSyncSet, Member
from nodes.storage.value_types import Usage
from nodes.storage.write.retention import record_of
from nodes.topics import retention
from nodes.topics.retention import GB, KEY_BYTES, QUIET_S, RETRY_S, WAIT_S, RetentionJob, expire
from tests.support.nodes.retention_nodes import IDS, MB, Node
from tests.support.virtual_time import in_virtual_time

STEP = MB  # A round is due after a quarter of a segment, and the segments here have 4 MB.


@pytest.mark.parametrize("order", [(0, 1, 2), (1, 0, 2), (2, 1, 0)])
@in_virtual_time
async def test_a_size_limit_removes_only_what_every_node_finds_in_excess(order):
    own, first, second = (IDS[index] for index in order)
    node = Node(own, first=first, second=second)
    async with node.running():
        assert [IDS[0]] == node.removed_until


@pytest.mark.parametrize(("own", "peer"), [("", IDS[1]), (IDS[1], "")])
@in_virtual_time
async def test_nothing_is_removed_while_one_node_has_room(own, peer):
    node = Node(own, peer=peer)
    async with node.running():
        assert [] == node.removed_until


@pytest.mark.slow
@in_virtual_time
async def test_a_node_that_is_still_joining_has_no_say():
    node = Node(IDS[1], joining="")
    own, joining = node.core.in_sync.members
    node.core.in_sync = InSyncSet(2, (own, joining._replace(listed=False)))
    async with node.running():
        assert [IDS[1]] == node.removed_until


@in_virtual_time
async def test_a_peer_that_fails_stops_the_removal_and_is_reported_until_it_answers(logged):
    node = Node(IDS[1], peer=PeerError("peer", "it is busy"))
    async with node.running():
        await asyncio.sleep(2 * RETRY_S)
        assert [] == node.removed_until
        assert "it is busy" in node.job.problem("app")
        assert "" == node.job.problem("other")
        assert 1 == sum("could not be removed" in line["event"] for line in logged)

        node.excess["peer"] = IDS[1]
        await asyncio.sleep(RETRY_S)
        assert [IDS[1]] == node.removed_until
        assert "" == node.job.problem("app")


@in_virtual_time
async def test_a_node_that_does_not_seal_decides_only_together_with_one_that_does():
    """Its rows are much larger than the segments of the others."""
    node = Node(IDS[1], peer=IDS[1])
    node.gate.is_off = True
    node.gate.sealing_peers = frozenset({"away"})
    async with node.running():
        assert [] == node.removed_until
        assert "only away can measure" in node.job.problem("app")

        node.gate.sealing_peers = frozenset({"away", "peer"})
        await asyncio.sleep(RETRY_S)
        assert [IDS[1]] == node.removed_until
        assert node.journal.find_excess.call_args.kwargs["seals"] is False


@in_virtual_time
async def test_a_limit_that_is_not_in_force_removes_nothing():
    node = Node(IDS[1])
    node.limits = TopicSettings()
    async with node.running():
        assert [] == node.removed_until
        assert "" == (await node.job.find_excess(FindExcess(topic="app"))).until
        assert "" == (await node.job.find_excess(FindExcess(topic="unlimited"))).until


@pytest.mark.parametrize(("exact", "tolerance_bytes"), [(True, MB), (False, 3 * MB)])
@in_virtual_time
async def test_a_round_may_leave_one_percent_if_it_is_exact_and_else_most_of_a_segment(exact, tolerance_bytes):
    node = Node(IDS[1])
    assert IDS[1] == (await node.job.find_excess(FindExcess(topic="app", exact=exact))).until
    node.journal.find_excess.assert_awaited_once_with("app", 100 * MB, tolerance_bytes, seals=True)


@pytest.mark.parametrize(
    ("stored_bytes", "unsealed_bytes", "exact", "is_sealed"),
    [
        (101 * MB, 40_000, True, True),
        (101 * MB, 30_000, True, False),
        (101 * MB, 40_000, False, False),
        (101 * MB, MB, False, True),
        (100 * MB, MB, True, False),
    ],
)
@in_virtual_time
async def test_a_topic_is_sealed_for_measuring_only_if_it_is_too_large_and_that_is_worth_a_file(
    stored_bytes, unsealed_bytes, exact, is_sealed
):
    node = Node()
    node.usage = Usage(stored_bytes, unsealed_bytes, 4 * MB)
    await node.job.find_excess(FindExcess(topic="app", exact=exact))
    assert is_sealed == node.journal.maintenance.seal_topic.called


@in_virtual_time
async def test_a_full_disk_does_not_prevent_measuring():
    node = Node(IDS[1])
    node.usage = Usage(200 * MB, 10 * MB, 4 * MB)
    node.journal.maintenance.seal_topic.side_effect = StoreError("the disk is full")
    assert IDS[1] == (await node.job.find_excess(FindExcess(topic="app"))).until


@in_virtual_time
async def test_growth_by_a_step_starts_a_rough_round_and_a_pause_an_exact_one():
    node = Node()

    def tolerances():
        return [call.args[2] for call in node.journal.find_excess.call_args_list]

    async with node.running():
        node.grow_to(100 * MB + STEP)
        await asyncio.sleep(5)
        assert [MB] == tolerances()
        node.grow_to(100 * MB + 2 * STEP)
        await asyncio.sleep(QUIET_S / 2)
        assert [MB, 3 * MB] == tolerances()
        await asyncio.sleep(5)
        assert [MB, 3 * MB, MB] == tolerances()


@in_virtual_time
async def test_a_lower_limit_is_applied_without_waiting_for_the_next_round():
    node = Node()
    async with node.running():
        node.limits = TopicSettings(retention_gb=99.5 * MB / GB)
        node.journal.changes.note()
        await asyncio.sleep(0.5)
        assert pytest.approx(99.5 * MB) == node.journal.find_excess.call_args.args[1]


@pytest.mark.parametrize(("limit_bytes", "key_bytes"), [(100 * MB, 5 * MB), (2 * MB, KEY_BYTES)])
@in_virtual_time
async def test_the_keys_of_removed_messages_may_take_a_twentieth_of_the_limit_or_a_megabyte(limit_bytes, key_bytes):
    node = Node()
    node.limits = TopicSettings(retention_gb=limit_bytes / GB)
    async with node.running():
        node.journal.maintenance.forget_removed_keys.assert_awaited_with("app", pytest.approx(key_bytes))


@pytest.mark.parametrize(
    ("over_bytes", "flooded", "waited_s"), [(MB, (), 0), (4 * MB, ("app",), 0), (5 * MB, ("app",), WAIT_S)]
)
@in_virtual_time
async def test_a_batch_waits_for_a_while_only_if_its_topic_outgrows_the_rounds(over_bytes, flooded, waited_s):
    node, clock = Node(), asyncio.get_running_loop().time
    node.grow_to(100 * MB + over_bytes)
    await node.job.wait_if_behind(["other"])
    assert 0 == clock()
    await node.job.wait_if_behind(["app", "other"])
    assert waited_s == clock()
    assert flooded == node.job.flooded(["app", "other"])
    assert () == node.job.flooded(["other"])


@in_virtual_time
async def test_a_batch_does_not_wait_for_rounds_that_fail():
    node, clock = Node(IDS[1], peer=PeerError("peer", "it is busy")), asyncio.get_running_loop().time
    node.grow_to(200 * MB)
    async with node.running():
        began_s = clock()
        await node.job.wait_if_behind(["app"])
        assert began_s == clock()


def planning(*bounds, refusal=""):
    """A journal that plans a cut-off for each bound in turn, and a replicator that appends them."""
    journal, replicator = AsyncMock(), AsyncMock()
    journal.plan_cutoffs.side_effect = [[record_of(0, 11, 1, bound)] for bound in bounds] + [[]]
    replicator.core.replica.pending = {}
    replicator.append.return_value.reason = refusal
    return journal, replicator


def appended_bounds(replicator):
    return [call.args[0][0].id for call in replicator.append.call_args_list]


@in_virtual_time
async def test_a_removal_goes_in_steps_and_ends_at_its_bound():
    """Older messages that arrive afterwards need a decision of their own."""
    journal, replicator = planning(IDS[1], IDS[2], IDS[0])
    assert await expire(journal, replicator, IDS[2])
    assert IDS[1:3] == appended_bounds(replicator)
    journal.maintenance.apply_cutoffs.assert_awaited_once()


@in_virtual_time
async def test_a_removal_ends_when_its_decision_becomes_invalid_while_it_waits_for_confirmations():
    journal, replicator = planning(IDS[1], IDS[2])
    await expire(journal, replicator, IDS[2], is_valid=lambda: replicator.wait_until_stable.await_count < 2)
    assert [IDS[1]] == appended_bounds(replicator)


@in_virtual_time
async def test_a_removal_of_nothing_says_so():
    assert not await expire(*planning(), IDS[2])


@pytest.mark.parametrize(("refusal", "reason"), [("", "has not taken effect"), ("no room", "no room")])
@in_virtual_time
async def test_a_cutoff_that_is_refused_or_has_no_effect_is_not_repeated(refusal, reason):
    journal, replicator = planning(IDS[1], IDS[1], refusal=refusal)
    with pytest.raises(StoreError, match=reason):
        await expire(journal, replicator, IDS[2])
    assert [IDS[1]] == appended_bounds(replicator)


@in_virtual_time
async def test_a_decision_is_made_again_if_the_limit_changes_before_it_is_applied():
    node = Node(IDS[1], peer=IDS[1])
    node.journal.plan_cutoffs = AsyncMock(return_value=["cut-off"])
    node.append = AsyncMock()

    async def lift_the_limit(_versions):
        node.limits = TopicSettings()

    node.wait_until_stable = lift_the_limit
    async with node.running():
        node.journal.plan_cutoffs.assert_awaited()
        node.append.assert_not_awaited()


@in_virtual_time
async def test_keys_are_forgotten_neither_by_a_clock_that_no_peer_has_confirmed_nor_for_the_size_of_default():
    node = Node()
    node.topics = {"": node.limits}
    node.journal.usages = AsyncMock(return_value={"": node.usage})
    node.job = RetentionJob(node.journal, node, node, node, node.gate)
    async with node.running():
        node.journal.maintenance.forget_keys.assert_not_awaited()
        node.journal.maintenance.forget_removed_keys.assert_not_awaited()


def limited_node(monkeypatch, topics, **of_clock):
    """A node with these limits, whose agreed clock has some attributes."""
    clock = {"steady_ms": 0, "confirmed_ms": 0, "jumped_ms": 0, "needs_peer": False} | of_clock
    monkeypatch.setattr(retention, "AgreedClock", Mock(return_value=AsyncMock(**clock)))
    node = Node()
    node.topics, node.of_topic = topics, topics.get
    node.journal.usages.side_effect = lambda sizes: dict.fromkeys(sizes, node.usage)
    node.job = RetentionJob(node.journal, node, node, node, node.gate)
    return node


BY_AGE, BY_SIZE = TopicSettings(retention_days=1), TopicSettings(retention_gb=0.1)


@in_virtual_time
async def test_retention_ends_at_once_if_no_topic_has_a_limit(monkeypatch):
    await asyncio.wait_for(limited_node(monkeypatch, {"": TopicSettings()}).job.run(), 1)


@pytest.mark.parametrize("is_doubtful", [True, False])
def test_a_doubtful_clock_is_reported_only_for_topics_with_a_limit_of_age(is_doubtful, monkeypatch):
    topics = {"aging": BY_AGE, "sized": BY_SIZE}
    job = limited_node(monkeypatch, topics, jumped_ms=ids.AHEAD_MS + is_doubtful, needs_peer=is_doubtful).job

    assert is_doubtful == bool(job.problem("aging")) == job.needs_clock("aging")
    assert "" == job.problem("sized")
    assert not job.needs_clock("sized")


@pytest.mark.parametrize(("steady_ms", "trusted_s"), [(5_000, 5), (0, 9)])
@in_virtual_time
async def test_keys_expire_by_the_steady_or_else_the_confirmed_clock_also_after_a_failure(
    steady_ms, trusted_s, monkeypatch
):
    node = limited_node(monkeypatch, {"app": BY_SIZE}, steady_ms=steady_ms, confirmed_ms=9_000)
    maintenance = node.journal.maintenance
    maintenance.forget_keys.side_effect = maintenance.forget_removed_keys.side_effect = StoreError("the disk is full")
    node.journal.usages.side_effect = StoreError("the disk is busy")
    async with node.running():
        await asyncio.sleep(retention.EXPIRE_S)

        assert 2 == maintenance.forget_keys.await_count
        maintenance.forget_keys.assert_awaited_with(trusted_s)


@in_virtual_time
async def test_a_failed_removal_by_age_is_reported_until_one_succeeds(monkeypatch):
    node = limited_node(monkeypatch, {"app": BY_AGE}, steady_ms=retention.DAY_MS + 7)
    node.journal.plan_cutoffs = AsyncMock(side_effect=[StoreError("a segment is damaged"), []])

    async def look():
        await asyncio.sleep(0.1)

    retention.AgreedClock.return_value.read_clocks = look
    async with node.running():
        assert "damaged" in node.job.problem("app")
        await asyncio.sleep(RETRY_S)

        assert "" == node.job.problem("app")
        node.journal.plan_cutoffs.assert_awaited_with(ids.last_id(7), topic="app")


@in_virtual_time
async def test_a_round_waits_until_the_node_can_write():
    node = Node(IDS[1])
    node.core.why_not_writable = lambda: "this node is joining"
    async with node.running():
        assert [] == node.removed_until
        node.core.why_not_writable = str
        await asyncio.sleep(0.2)
        assert [IDS[1]] == node.removed_until


@in_virtual_time
async def test_a_node_that_seals_decides_without_the_absent_ones_that_seal():
    node = Node(IDS[1])
    node.gate.sealing_peers = frozenset({"away"})
    async with node.running():
        assert [IDS[1]] == node.removed_until


@in_virtual_time
async def test_a_node_that_has_room_troubles_no_peer():
    node = Node("", peer=PeerError("peer", "it is busy"))
    async with node.running():
        assert "" == node.job.problem("app")


@in_virtual_time
async def test_a_round_begins_again_when_a_node_joins_while_a_peer_measures():
    node = Node(IDS[2], peer=IDS[2])

    async def hang(*_request, **_timeout):
        await asyncio.Event().wait()

    node.call = hang
    async with node.running():
        del node.call
        node.excess["new"] = IDS[1]
        node.core.in_sync = InSyncSet(2, (*node.core.in_sync.members, Member("new", 1, 2, listed=True)))
        await asyncio.sleep(0.2)
        assert [IDS[1]] == node.removed_until


@in_virtual_time
async def test_one_flooded_topic_holds_up_a_batch_for_several(monkeypatch):
    node = limited_node(monkeypatch, {"app": BY_SIZE, "roomy": TopicSettings(retention_gb=9)})
    node.grow_to(200 * MB)
    await node.job.wait_if_behind(["app", "roomy"])

    assert WAIT_S == asyncio.get_running_loop().time()
    assert ("app",) == node.job.flooded(["app", "roomy"])


@in_virtual_time
async def test_without_a_limit_in_force_no_batch_waits_and_no_key_is_forgotten_early():
    node = Node()
    node.limits = TopicSettings()
    await node.job.wait_if_behind(["app"])
    assert 0 == asyncio.get_running_loop().time()
    assert () == node.job.flooded(["app"])

    async with node.running():
        node.journal.maintenance.forget_removed_keys.assert_not_awaited()


@in_virtual_time
async def test_a_batch_does_not_wait_for_an_excess_that_the_last_round_had_to_leave():
    node, clock = Node(), asyncio.get_running_loop().time
    node.grow_to(200 * MB)
    async with node.running():
        await asyncio.sleep(2 * QUIET_S)
        began_s = clock()
        await node.job.wait_if_behind(["app"])
        assert began_s == clock()


@in_virtual_time
async def test_under_a_small_limit_a_rough_round_still_leaves_most_of_a_segment():
    node = Node()
    node.limits = TopicSettings(retention_gb=MB / GB)
    await node.job.find_excess(FindExcess(topic="app", exact=False))

    assert 3 * MB == node.journal.find_excess.call_args.args[2]
    node.ask_members.assert_awaited()


@in_virtual_time
async def test_a_stored_cutoff_counts_even_if_it_cannot_be_applied_yet():
    journal, replicator = planning(IDS[2])
    journal.maintenance.apply_cutoffs.side_effect = StoreError("the disk is full")

    assert await expire(journal, replicator, IDS[2])


@in_virtual_time
async def test_far_below_the_limit_a_topic_is_measured_only_after_many_messages():
    node = Node()
    node.limits = TopicSettings(retention_gb=20)
    for _ in range(3):
        await node.job.wait_if_behind(["app"])
    assert 1 == node.journal.usages.call_count

    node.journal.last_arrival = lambda: 1_000
    node.grow_to(21 * GB)
    await node.job.wait_if_behind(["app"])
    assert ("app",) == node.job.flooded(["app"])
