"""A facade's copy of an internal topic stays true while another facade writes and compacts, and nodes fail."""

import asyncio
import random
from contextlib import suppress
from types import SimpleNamespace

import pytest

from common.client.replicated_objects import CompactedTopic
from common.errors import UnavailableError
from common.protocol.requests_and_replies import Page, Read
from common.query.protocol.saved_searches import TOPIC
from common.telemetry.metrics import Timing
from facade.client.followed_topics import FollowedTopics
from tests.simulation.cluster import NODES, Node
from tests.support.simulation.steps import started


class Texts(set):
    """A view that keeps every text, so that it shows each removal that the copy has missed."""

    def add_messages(self, messages):
        self.update(message.msg for message in messages)


class Writer:
    """Stores numbers through the first facade. Its compactions keep the even ones, and leave no trace of the others."""

    def __init__(self, simulation):
        self.acknowledged, self.is_stopped = set(), False
        self._topic = CompactedTopic(TOPIC, simulation.facades[0], simulation.now_ms)
        simulation.facades[0].begin(self._run(), lambda: None)

    async def _run(self):
        number, texts = 0, set()
        while not self.is_stopped:
            number += 1
            with suppress(UnavailableError):
                await self._topic.append([str(number)])
                self.acknowledged.add(str(number))
                if number % 7 == 0:
                    await self._topic.read(texts.update)
                    await self._topic.compact(sorted(even(texts)))
            await asyncio.sleep(0.2)


def even(texts):
    return {text for text in texts if int(text) % 2 == 0}


def client_of(simulation):
    """Stand in for the `Client` of the second facade. Virtual time passes while it waits for a reply."""
    internal = SimpleNamespace(ask=lambda _role, request, expect, **_: simulation.ask(request, expect, facade=1))
    return SimpleNamespace(
        internal=lambda *_topics: internal,
        scheduler=SimpleNamespace(paced=iter),
        session=simulation.facades[1]._session,
        followed_topics={},
    )


@pytest.mark.parametrize("seed", range(3))
def test_the_copy_has_every_acknowledged_change_and_nothing_that_was_removed(seed):
    simulation, chance = started(seed, seal=seed % 2 == 1), random.Random(seed)
    writer, client, followed = Writer(simulation), client_of(simulation), FollowedTopics((TOPIC,), Texts)

    def read_for_a_while():
        for _ in range(8):
            simulation.pass_time(chance.uniform(0.0, 0.5))
            expected = even(writer.acknowledged)
            assert expected <= followed.read(client, Timing())

    for fault, repair in chance.sample([(Node.kill, Node.start), (Node.hang, Node.resume)], 2):
        victims = chance.sample(NODES[:3], 2)
        simulation.each(fault, *victims)
        read_for_a_while()
        simulation.each(repair, *victims)
        read_for_a_while()
        assert simulation.becomes_safe(60.0)
    writer.is_stopped = True
    assert simulation.until(lambda: not simulation.facades[0].waiting, 60.0)

    stored = {entry.msg for entry in simulation.ask(Read(after="", limit=1_000, topics=(TOPIC,)), Page).entries}
    assert writer.acknowledged - stored, "no compaction has removed anything"
    assert stored == followed.read(client, Timing())
