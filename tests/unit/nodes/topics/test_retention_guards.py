"""The conditions under which a node appends no cut-off and no erasure."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from common import ids
from common.config import TopicSettings
from common.protocol.replication import InSyncSet, Member
from common.protocol.requests_and_replies import Code, Forget
from nodes.handlers.erasure import ErasureHandler, topic_refusal
from nodes.storage.write.retention import record_of
from nodes.topics.retention import EXPIRE_S, RetentionJob
from nodes.topics.safe_retention_clock import READINGS
from tests.support.nodes import erasure_node
from tests.support.nodes.retention_nodes import IDS, Cluster, Node
from tests.support.virtual_time import in_virtual_time

DAY_MS = 86_400_000
NOW_MS = 20_000 * DAY_MS


@pytest.mark.parametrize(("days", "age_ms"), [(1.5, 3 * DAY_MS // 2), (0, None), (30_000, None)])
@in_virtual_time
async def test_age_goes_by_the_agreed_limit_and_only_after_enough_looks_at_the_clock(days, age_ms):
    node = Node()
    node.is_lone = lambda: True
    node.topics = {"app": TopicSettings(retention_days=1)}
    node.limits = TopicSettings(retention_days=days)
    node.job = RetentionJob(node.journal, node, node, node, node.gate, now_ms=lambda: NOW_MS)
    async with node.running():
        await asyncio.sleep((READINGS - 2) * EXPIRE_S)
        assert [] == node.removed_until
        await asyncio.sleep(EXPIRE_S)
        assert ([ids.last_id(NOW_MS - age_ms)] if age_ms else []) == node.removed_until


@pytest.mark.parametrize("change", ["", "a node joins", "a node restarts", "the limit rises"])
@in_virtual_time
async def test_a_decision_is_dropped_if_its_premises_change_while_it_waits_for_confirmations(change):
    node = Node(IDS[1], peer=IDS[1])
    own, peer = node.core.in_sync.members
    node.core.replica.pending = {11: 1}
    node.journal.plan_cutoffs = AsyncMock(side_effect=[[record_of(0, 11, 1, IDS[1])], []])
    node.append = AsyncMock()
    node.append.return_value.reason = ""

    def meanwhile(_vector):
        node.excess["own"] = ""  # The next decision removes nothing.
        match change:
            case "a node joins":
                node.core.in_sync = InSyncSet(2, (own, peer, Member("new", 1, 1, listed=False)))
            case "a node restarts":
                node.core.in_sync = InSyncSet(2, (own, peer._replace(incarnation=2)))
            case "the limit rises":
                node.limits = TopicSettings(retention_gb=1)

    node.wait_until_stable = AsyncMock(side_effect=meanwhile)
    async with node.running():
        node.wait_until_stable.assert_awaited_once_with({11: 1})
        assert (0 if change else 1) == node.append.await_count


@pytest.mark.parametrize("protected", ["a", "b", "c"])
@pytest.mark.parametrize("is_declared", [True, False])
async def test_one_protected_topic_among_erasable_ones_forbids_an_erasure(protected, is_declared):
    erasable = {topic: TopicSettings(erasable=True) for topic in "abc" if topic != protected}
    agreement = erasure_node.agreement_of()
    agreement.settings.return_value = erasable | ({protected: TopicSettings(erasable=False)} if is_declared else {})

    assert await topic_refusal(["", *erasable], agreement) is None
    assert Code.INVALID == (await topic_refusal(["", "a", "b", "c"], agreement)).code


@pytest.mark.parametrize("topic", ["_own", "", "own", "my_own"])
async def test_only_an_internal_topic_is_forgotten(topic):
    node = erasure_node.Node({IDS[0]: topic})
    await ErasureHandler(node, node, node, erasure_node.agreement_of()).forget(Forget(topic=topic, position=""))
    assert ([[IDS[0]]] if topic == "_own" else []) == node.commits


@in_virtual_time
async def test_the_limit_of_a_removed_host_counts_until_it_has_left_the_in_sync_set():
    cluster = Cluster({"": TopicSettings(retention_days=1)}, {"": TopicSettings(retention_days=9)})
    cluster.peers.clear()
    assert 9 == (await cluster.agreement.settings())[""].retention_days

    cluster.kill_peer()
    assert 1 == (await cluster.agreement.settings())[""].retention_days
