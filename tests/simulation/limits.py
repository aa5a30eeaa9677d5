"""Runs that check one promise: retention removes what the most generous size limit requires, and no more.

The judge knows only what the client has sent. Each text has a known number of random bytes, which bounds the space that
it can take from both sides.
"""

import base64
import math
import random
from typing import NamedTuple

from common.config import TopicSettings
from common.protocol.admin import ConfirmedLimit, ConfirmLimits, Report
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended, Erase, Erased
from nodes.storage.archive.archiver import ArchiveLimits
from tests.simulation.cluster import DEBUG, Disk, Simulation, ending_all
from tests.simulation.faults import SLOW_NODE_S, Result

LIMIT_BYTES = 400_000
MESSAGE_BYTES, FILE_BYTES = 60, 4_000  # allowances for an id with its numbers, and for a footer
STEPS = (
    "grow",
    "backfill",
    "burst",
    "flood",
    "erase",
    "empty",
    "restart_with_typo",
    "rejoin_without_sealing",
    "lose_two",
    "flood_beside_typo",
    "lose_generous_host",
)
HOUR_MS = 3_600_000


class Sent(NamedTuple):
    """A visible message: its topic, and the least and the most space that it takes in a segment."""

    topic: str
    least_bytes: int
    most_bytes: int


class LimitRun:
    """A cluster with size limits, with or without topics and an archive, and the steps that may happen to it."""

    def __init__(self, seed, has_topics, restarts_alone):
        self._restarts_alone = restarts_alone  # a host with other settings also runs without its peers
        self.result, self._chance = Result(seed), random.Random(seed)
        archive = ArchiveLimits(self._chance.choice((0, 10**7)), 4.0, grace_s=1.0, settle_s=0.3)
        self._simulation = simulation = Simulation(
            seed, seal="auto", archive=None if seed % 3 else archive, retention_s=3.0
        )
        rows = self._chance.choice((100, 5_000))
        simulation.sizes = simulation.sizes._replace(segment_rows=rows, group_rows=1_000, step_rows=500, block_rows=50)
        self._topics, self._nodes = ("", DEBUG) if has_topics else ("",), list(simulation.nodes.values())
        self._limit_bytes = LIMIT_BYTES  # in force
        self._sent, self._dispensable, self._age_ms = {}, set(), 1_000 * HOUR_MS
        for node in self._nodes:
            node.topics = self._settings(LIMIT_BYTES)
        simulation.start()

    def play(self, steps, count):
        """Fill the topics, take some STEPS or else `count` random ones, and check at rest that the limits hold."""
        for topic in self._topics:
            self._store(topic, [4_000] * 65)
        for step in steps or self._chance.choices(STEPS, k=count):
            if not steps and self._chance.randrange(3) == 0:
                self._slow_down_one()
            self.result.faults.append(step)
            getattr(self, step)(self._chance.choice(self._topics))
            self._pass_time(self._chance.choice((0.1, 2.0, 4.0)))
        self._await_limits()
        self.result.cutoffs = len(self._simulation.history.cutoffs)
        self.result.problems += [f"defect: {defect}" for defect in self._simulation.world.defects[:3]]

    # Steps

    def grow(self, topic):
        """Messages of very different sizes."""
        self._store(topic, self._chance.choices((10, 10, 10, 500, 12_000), k=40))

    def backfill(self, topic):
        """Messages with times between those of the others."""
        self._store(topic, [2_000] * 30, spread_ms=1_000 * HOUR_MS - self._age_ms)

    def burst(self, topic):
        """More than the limit until it is sealed, and then hardly anything."""
        for _ in range(self._chance.choice((3, 8))):
            self._store(topic, [0] * 40, padding=2_000)

    def flood(self, topic):
        for _ in range(4):
            self._store(topic, [8_000] * 20)

    def erase(self, topic):
        """Erase the large messages or the small ones, as a query would, and use the space at once."""
        is_large = self._chance.random() < 0.7
        freed_bytes = self._erase(lambda sent: sent.topic == topic and is_large == (sent.least_bytes > 1_000))
        self._store(topic, [4_000] * (1 + min(freed_bytes // 5_000, 60)))

    def empty(self, topic):
        self._erase(lambda sent: sent.topic == topic)

    def restart_with_typo(self, _topic):
        """One host has a hundredth of the limit, beside the others and perhaps alone."""
        self._with_odd_node(topics=self._settings(LIMIT_BYTES // 100))

    def rejoin_without_sealing(self, topic):
        """One host has all messages as rows, beside the others and perhaps alone."""
        self.burst(topic)
        self._with_odd_node(seal=False, disk=Disk())

    def lose_two(self, topic):
        """The third host keeps the limit on its own."""
        dead = self._chance.sample(self._nodes, 2)
        self._pass_time(1.0)
        for node in dead:
            node.kill()
        self.flood(topic)
        self._await_limits()
        self._restart(dead)

    def flood_beside_typo(self, topic):
        """One host has a hundredth of the limit, and that of the others still applies."""
        odd = self._chance.choice(self._nodes)
        odd.topics = self._settings(LIMIT_BYTES // 100)
        self._restart([odd])
        self.flood(topic)
        self._await_limits()
        odd.topics = self._settings(LIMIT_BYTES)
        self._restart([odd])

    def lose_generous_host(self, topic):
        """One host has twice the limit, or none, and dies. That counts until the usual limit is confirmed for it."""
        dead, *others = self._chance.sample(self._nodes, 3)
        self._await_limits()
        self._pass_time(4.0)  # a removal that has begun under the usual limit ends
        generous_bytes = self._chance.choice((2 * LIMIT_BYTES, 0))
        dead.topics = self._settings(generous_bytes, retention_days=36_500)  # a simulated node needs some limit
        self._restart([dead])
        self._pass_time(1.0)
        dead.kill()
        self._limit_bytes = generous_bytes or math.inf
        self._dispensable.clear()
        self.flood(topic)
        self._pass_time(4.0)
        self._await_limits()

        self._limit_bytes = LIMIT_BYTES
        self._note_excess()
        limits = tuple(ConfirmedLimit(name, "retention_gb", LIMIT_BYTES / 1e9) for name in self._topics)
        for node in others:
            reply = self._simulation.reply_of(node.address, ConfirmLimits(host=dead.address, limits=limits))
            assert isinstance(reply, Report), reply
        self._await_limits()
        dead.topics = self._settings(LIMIT_BYTES)
        self._restart([dead])

    def _slow_down_one(self):
        """Let one host be 10 to 100 times slower during the next steps."""
        node, factor = self._chance.choice(self._nodes), 10 ** self._chance.uniform(1, 2)
        node.slow_down(factor)
        self._simulation.world.later(self._chance.uniform(*SLOW_NODE_S), lambda: node.slow_down(1.0))
        self.result.faults.append(f"{node.address} is {factor:.0f} times slower")

    def _with_odd_node(self, **changes):
        odd, *others = self._chance.sample(self._nodes, 3)
        odd.kill()
        vars(odd).update(changes)
        self._restart([odd])
        self._pass_time(4.0)
        if self._restarts_alone:
            for node in self._nodes:
                node.kill()
            odd.start()
            assert self._simulation.until(lambda: odd.ready, 60.0)
            self._pass_time(4.0)
            self._restart(others)
        odd.seal, odd.topics = "auto", self._settings(LIMIT_BYTES)
        self._restart([odd])

    def _restart(self, nodes):
        for node in nodes:
            node.kill()
            node.start()
        assert self._simulation.becomes_safe(60.0), self._simulation.describe()

    def _settings(self, limit_bytes, **more):
        return {topic: TopicSettings(retention_gb=limit_bytes / 1e9, **more) for topic in self._topics}

    def _store(self, topic, sizes, *, padding=0, spread_ms=0):
        entries = []
        for size in sizes:
            self._age_ms -= 61_000  # so that `default` spares only one
            message_id = self._simulation.new_id(self._age_ms + self._chance.randint(0, spread_ms))
            text = base64.b64encode(self._chance.randbytes(size)).decode() + "." * padding
            entries.append(Message(message_id, text, topic=topic))
            self._sent[message_id] = Sent(topic, size, int(1.05 * size) + MESSAGE_BYTES)
        self._simulation.ask(Append(entries=tuple(entries), fresh=True), Appended)
        self.result.acknowledged += len(entries)
        self._note_excess()

    def _erase(self, matches):
        if wanted := tuple(message_id for message_id, sent in self._sent.items() if matches(sent))[-1_000:]:
            self._simulation.ask(Erase(ids=wanted), Erased)
        self.result.erasures += len(wanted)
        return sum(self._sent.pop(message_id).least_bytes for message_id in wanted)

    # The judge

    def _disks(self):
        return [node.disk.tables for node in self._nodes if node.ready]

    def _note_excess(self):
        """Note the messages that may exceed the limit now, together with all newer ones."""
        for topic in self._topics:
            files = f"SELECT name FROM segments WHERE topic = '{topic}' AND messages AND tier <> 'block'"  # noqa: S608
            size = FILE_BYTES * (2 + max((len(disk.query(files)) for disk in self._disks()), default=0))
            for message_id, sent in sorted(self._sent.items(), reverse=True):
                if sent.topic == topic and (size := size + sent.most_bytes) > self._limit_bytes:
                    self._dispensable.add(message_id)

    def _pass_time(self, seconds):
        """Let time pass, and check that only messages in excess have gone."""
        self._simulation.until(self._note_excess, seconds, 0.1)
        for disk in self._disks():
            gone = disk.view().unknown(list(self._sent))
            if lost := gone - self._dispensable:
                self.result.problems.append(f"retention removed {len(lost)} messages that fit into the limit")
            self._sent = {message_id: sent for message_id, sent in self._sent.items() if message_id not in gone}

    def _await_limits(self):
        for _ in range(15):
            self._pass_time(2.0)
            sizes = (sum(sent.least_bytes for sent in self._sent.values() if sent.topic == t) for t in self._topics)
            if (largest := max(sizes)) <= 1.01 * self._limit_bytes:
                return
        self.result.problems.append(f"a topic keeps {largest} bytes, over its limit")


def run(seed, count=7):
    """The Result of `count` random steps."""
    return run_steps(seed, (), has_topics=seed % 2 == 1, restarts_alone=seed % 4 >= 2, count=count)


def run_steps(seed, steps, *, has_topics, restarts_alone, count=0):
    """The Result of some STEPS, or else of `count` random ones."""
    with ending_all():
        (limit_run := LimitRun(seed, has_topics, restarts_alone)).play(steps, count)
    return limit_run.result
