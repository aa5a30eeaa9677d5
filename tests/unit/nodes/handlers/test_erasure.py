"""Which erasures a node accepts, and how it stores them."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import Cause, StoreError
from common.ids import last_id
from common.protocol.requests_and_replies import Code, Erased
from nodes.handlers import erasure
from nodes.handlers.erasure import room_refusal, topic_refusal
from nodes.replication.core.effects import AppendOutcome
from tests.support.nodes.erasure_node import Node, agreement_of
from tests.support.virtual_time import in_virtual_time

PLAIN, AUDITED, UNKNOWN = map(last_id, (1, 2, 3))


@in_virtual_time
async def test_one_message_of_a_protected_topic_keeps_the_whole_batch():
    node = Node({PLAIN: "", AUDITED: "audit"})
    refusal = await node.erase(PLAIN, AUDITED)

    assert Cause.NOT_ERASABLE == refusal.cause
    assert [] == node.commits


@in_virtual_time
async def test_an_erasure_can_be_repeated_although_its_topic_is_no_longer_erasable():
    node = Node({PLAIN: "", AUDITED: "audit"})
    node.erased.add(AUDITED)
    reply = await node.erase(PLAIN, AUDITED, UNKNOWN)

    assert isinstance(reply, Erased)
    assert (UNKNOWN,) == reply.unknown
    assert [[PLAIN, AUDITED]] == node.commits


@pytest.mark.parametrize(("key", "sizes"), [(None, [3]), ("key", [2, 1])])
@in_virtual_time
async def test_erasures_with_keys_are_stored_in_smaller_commits(key, sizes, monkeypatch):
    monkeypatch.setattr(erasure, "PLAIN_AT_ONCE", 4)
    monkeypatch.setattr(erasure, "KEYED_AT_ONCE", 2)
    node = Node(dict.fromkeys([PLAIN, AUDITED, UNKNOWN], ""), key)
    reply = await node.erase(PLAIN, AUDITED, UNKNOWN)

    assert sizes == [len(commit) for commit in node.commits]
    assert {1: len(sizes)} == dict(reply.vector)


@in_virtual_time
async def test_a_batch_stops_at_its_first_refused_commit_and_is_no_success(monkeypatch):
    monkeypatch.setattr(erasure, "PLAIN_AT_ONCE", 1)
    node = Node(dict.fromkeys([PLAIN, AUDITED, UNKNOWN], ""), outcomes=[AppendOutcome.STORED, AppendOutcome.REFUSED])
    with pytest.raises(StoreError):
        await node.erase(PLAIN, AUDITED, UNKNOWN)

    assert [[PLAIN], [AUDITED]] == node.commits


@pytest.mark.parametrize(
    ("declared", "code", "words"),
    [
        ({}, Code.INVALID, "erasable = false"),
        ({"erasable": True, "dissenters": ["b:1"]}, Code.INVALID, "not every host"),
        ({"erasable": True}, Code.STARTING, "not yet reported"),
    ],
)
@in_virtual_time
async def test_a_refusal_says_who_forbids_the_erasure(declared, code, words):
    refusal = await topic_refusal(["", "audit"], agreement_of(**declared))

    assert code is refusal.code
    assert words in refusal.reason


@pytest.mark.parametrize("scrub_helps", [True, False])
@in_virtual_time
async def test_on_a_full_disk_a_batch_is_refused_only_if_a_scrub_frees_no_room(scrub_helps):
    maintenance = AsyncMock()  # its earlier batches are never settled
    health = Mock(why_full=lambda: "full", is_reserve_low=lambda: not (scrub_helps and maintenance.scrub.called))
    refusal = await room_refusal(SimpleNamespace(health=health, maintenance=maintenance))

    assert scrub_helps == (refusal is None)


@in_virtual_time
async def test_a_message_outside_the_topics_of_an_erasure_stays_and_looks_unknown():
    node = Node({PLAIN: "", AUDITED: "audit"})

    assert (AUDITED,) == (await node.erase(PLAIN, AUDITED, topics=("",))).unknown
    assert [[PLAIN]] == node.commits


@in_virtual_time
async def test_an_erasure_without_ids_tells_whether_its_topics_are_erasable():
    assert Cause.NOT_ERASABLE == (await Node({}).erase(topics=("", "audit"))).cause
    assert Cause.NOT_ERASABLE == (await topic_refusal(["undeclared"], agreement_of())).cause
    assert not (await Node({}).erase(topics=("",))).known


@in_virtual_time
async def test_the_last_room_of_a_full_disk_is_left_to_single_erasures():
    node = Node({PLAIN: "", AUDITED: ""})
    node.health, node.maintenance = Mock(why_full=lambda: "full", is_reserve_low=lambda: True), AsyncMock()

    assert Code.STARTING is (await node.erase(PLAIN, AUDITED)).code
    assert (await node.erase(id=PLAIN)).known


@in_virtual_time
async def test_a_refused_commit_is_no_success_and_a_stored_one_is_in_the_session():
    refused = [AppendOutcome.REFUSED]

    assert Code.STARTING is (await Node({PLAIN: ""}, outcomes=refused).erase(PLAIN)).code
    assert Code.STARTING is (await Node({PLAIN: "_own"}, outcomes=refused).forget()).code
    assert {1: 1} == dict((await Node({PLAIN: "_own"}).forget()).vector)
