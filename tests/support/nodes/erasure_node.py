"""A node that handles erasures, and the settings of its topics."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from common.config import TopicSettings
from common.protocol.replication import ERASURE, Record
from common.protocol.requests_and_replies import Erase, Forget
from nodes.handlers.erasure import ErasureHandler
from nodes.replication.core.effects import AppendOutcome, FinishAppend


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

    async def erase(self, *message_ids, **options):
        return await ErasureHandler(self, self, self, agreement_of()).erase(Erase(ids=message_ids, **options))

    async def forget(self):
        return await ErasureHandler(self, self, self, agreement_of()).forget(Forget(topic="_own", position=""))

    async def read(self, _request, read):
        return await read(), ()

    async def plan_forgetting(self, _topic, _position):
        return await self.plan_erasure(*self._topics, topics=None)

    async def plan_erasure(self, *message_ids, topics):
        known = [each for each in message_ids if each in self._topics and (not topics or self._topics[each] in topics)]
        return [Record(0, each, "", self._key, ERASURE, topic=self._topics[each]) for each in known]

    async def append(self, records):
        self.commits.append([record.id for record in records])
        return FinishAppend(0, next(self._outcomes, AppendOutcome.STORED), origin=1, upto=len(self.commits))
