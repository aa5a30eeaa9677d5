"""Which erasures a node accepts, and how it stores them."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common.config import TopicSettings
from common.errors import Cause, StoreError
from common.ids import last_id
from common.protocol.messages import Code, Erase, Erased
from common.protocol.replication import ERASURE, Record
from nodes.handlers import erasure
from nodes.handlers.erasure import ErasureHandler, room_refusal, topic_refusal
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from tests.support.virtual_time import in_virtual_time

PLAIN, AUDITED, UNKNOWN = map(last_id, (1, 2, 3))


def agreement_of(*, erasable=False, dissenters=()):
    """The nodes have not agreed that `audit` is erasable; `erasable` is what this one declares."""
    topics = {"audit": TopicSettings(erasable=erasable)}
    return SimpleNamespace(settings=AsyncMock(return_value={}), topics=topics, dissenters=lambda _topic: dissenters)


class Node:
    """The journal, barrier and replicator of a handler. `commits` has the ids of each append."""

    def __init__(self, topics, key=None, outcomes=()):
        self.core = SimpleNamespace(replica=SimpleNamespace(own="a:1"))
        self.health = SimpleNamespace(why_full=str)
        self.erased = set()
        self.commits = []
        self._topics, self._key, self._outcomes = topics, key, iter(outcomes)

    async def erase(self, *message_ids):
        return await ErasureHandler(self, self, self, agreement_of()).erase(Erase(ids=message_ids))

    async def read(self, _request, read):
        return await read(), ()

    async def plan_erasure(self, *message_ids, **_options):
        known = [each for each in message_ids if each in self._topics]
        return [Record(0, each, "", self._key, ERASURE, topic=self._topics[each]) for each in known]

    async def append(self, records):
        self.commits.append([record.id for record in records])
        return FinishAppend(0, next(self._outcomes, AppendOutcome.STORED), origin=1, upto=len(self.commits))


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
        ({"erasable": True}, Code.STARTING, "not said yet"),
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
