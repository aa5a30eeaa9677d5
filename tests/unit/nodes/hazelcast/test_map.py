"""Tests of the map's feeder, hot set and puts in virtual time; tests/cluster/hazelcast has real members."""

import asyncio
import random
import uuid
from contextlib import asynccontextmanager
from itertools import accumulate
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from hazelcast.errors import HazelcastError

from common import ids
from common.flow_control.async_change_signal import Notifier
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed
from nodes.hazelcast.background_requests import quiet_abandoned_calls
from nodes.hazelcast.client import MapEntry
from nodes.hazelcast.codec import Text
from nodes.hazelcast.feeder_supervisor import RETRY_S, SIZE_S, FeederSupervisor, feeder_of
from nodes.hazelcast.journal_to_map_feeder import (
    AUDIT_S,
    COUNT_S,
    FLOOD_BYTES,
    FLOOD_MESSAGES,
    NEARLY_EMPTY,
    RATE_S,
    ArrivalRate,
    Budget,
    Feeder,
    Source,
)
from nodes.hazelcast.map import MessageMap
from nodes.hazelcast.member_process import HazelcastCluster
from nodes.hazelcast.newest_messages_in_budget import ENTRY_BYTES
from tests.support.nodes.entries import map_items
from tests.support.nodes.map_client import PARTITIONS, DictClient
from tests.support.nodes.texts import new_entries
from tests.support.virtual_time import in_virtual_time

PAGE = 100  # small, so that few messages need several steps


def now_s():
    """The virtual time."""
    return asyncio.get_running_loop().time()


class ListLog:
    """The reads of a journal that the map uses. `texts` are those of `default`."""

    def __init__(self):
        self.texts, self.arrived, self.erased = {}, [], set()
        self.others = {}
        self.maintenance = SimpleNamespace(client_pages=0)
        self.on_removed = self.on_expired = lambda _: None
        self.commits, self.looked_up, self.pages = Notifier(), 0, 0

    def watch_commits(self, _on_committed):
        """Only reads need the commits; see test_reads.py."""

    def watch_removals(self, on_removed, on_expired):
        self.on_removed, self.on_expired = on_removed, on_expired

    def add(self, messages):
        self.texts |= map_items(message for message in messages if not message.topic)
        self.others |= map_items(message for message in messages if message.topic)
        self.arrived += [message.id for message in messages]
        self.commits.notify()
        return messages

    def remove(self, keys):
        for key in keys:
            del self.texts[key]
        self.on_removed(keys)

    def expire(self, keys):
        """Remove the oldest messages as retention does with sealed ones: only the bound is reported."""
        for key in keys:
            del self.texts[key]
        self.on_expired(max(keys, default=""))

    def last_arrival(self):
        return len(self.arrived)

    async def wait_for_arrival(self, after):
        while self.last_arrival() <= after:
            await self.commits.wait()

    def _within(self, topics):
        return self.texts if topics == ("",) else self.texts | self.others

    async def get(self, keys, topics=None):
        self.looked_up += len(keys)
        return await self._messages(keys, topics)

    async def _messages(self, keys, topics):
        texts = self._within(topics)
        messages = [Message(key, texts[key]) for key in keys if key in texts]
        await asyncio.sleep(0.005)  # so the result may be outdated when it is returned
        return messages

    async def arrivals(self, after, upto, topics=None):
        upto = min(upto, after + PAGE)
        return await self._messages(self.arrived[after:upto], topics), upto

    async def read(self, after, _limit, *, before, newest_first, topics=None):
        keys = sorted((key for key in self._within(topics) if after < key < before), reverse=newest_first)[:PAGE]
        self.pages += 1
        return await self._messages(keys, topics), keys[-1] if len(keys) == PAGE else None


class Node:
    """A MessageMap with its keeper, its log and its client."""

    def __init__(self, budget_bytes, elected):
        self.log, self.client, self.elected = ListLog(), DictClient(), elected
        self.confirmed = asyncio.Event()
        self.confirmed.set()
        self.source = Source(self.log, self.confirmed.wait, self.log.wait_for_arrival)
        self.changes, self.puts_s = Notifier(), []
        self.map = MessageMap(self.client, self.log, on_put=self.puts_s.append)
        self.keeper = FeederSupervisor(
            self.client,
            self.map.requests,
            self.source,
            Budget(budget_bytes),
            is_feeder=lambda _: self.elected,
            changed=self.changes.wait,
            on_put=self.puts_s.append,
        )

    def elect(self, elected):
        self.elected = elected
        self.changes.notify()


@asynccontextmanager
async def running(messages=100_000, *, elected=True):
    """A node whose budget is so many messages of one character."""
    node = Node(messages * (ENTRY_BYTES + 1), elected)
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(node.keeper.run())
        yield node
        task.cancel()


@pytest.mark.parametrize("seed", range(20))
@in_virtual_time
@pytest.mark.slow
async def test_the_map_ends_with_exactly_the_newest_messages_that_fit(seed):
    """After any mix of old and new posts, removals, tampering, failed requests and changes of the feeder."""
    chance = random.Random(seed)
    async with running(300) as node:
        log, client = node.log, node.client
        for step in range(60):
            some = chance.sample(sorted(log.texts), min(len(log.texts), chance.choice([1, 30])))
            match chance.randrange(10):
                case 0:
                    log.remove(some)
                case 1:
                    log.expire(sorted(log.texts)[: chance.randrange(400)])
                case 2:
                    for key in some:
                        client.texts[key] = None
                        client.on_overwritten(key, None)
                case 3:
                    client.texts.clear()
                case 4:
                    client.failures = chance.randrange(2)
                    node.elect(chance.random() < 0.7)
                case _:
                    made_ns = chance.choice([step, chance.randrange(60)]) * 10**9
                    keys = [ids.id_at(made_ns, chance.getrandbits(62)) for _ in range(chance.choice([1, 150]))]
                    log.add([Message(key, "é" * chance.choice([0, 10, 300])) for key in keys])
            await asyncio.sleep(chance.choice([0.003, 0.02, 2]))
        node.elect(elected=True)
        await asyncio.sleep(70)

        newest = sorted(log.texts.items(), reverse=True)
        used = accumulate(ENTRY_BYTES + len(text.encode()) for _, text in newest)
        assert dict(newest[: sum(total <= 300 * (ENTRY_BYTES + 1) for total in used)]) == client.texts
        assert len(client.texts) == node.keeper.entries() == sum(count for _, count in node.keeper.report().shares)
        assert node.keeper.report().unverified_s < 5


@pytest.mark.parametrize(("foreign", "passes"), [(0, 1), (NEARLY_EMPTY + 1, 2)])
@in_virtual_time
async def test_a_refill_reads_the_hot_set_in_order_and_looks_up_no_id(foreign, passes):
    """The rest of the log is not read, and a few missing messages cost a page each."""
    async with running(10 * PAGE, elected=False) as node:
        newest = node.log.add(new_entries(*"x" * 15 * PAGE))[-10 * PAGE :]
        node.client.texts = {f"note {number}": "x" for number in range(foreign)}
        expected = node.client.texts | map_items(newest)
        node.elect(elected=True)
        await asyncio.sleep(3)
        assert expected == node.client.texts
        assert 0 == node.log.looked_up
        assert node.log.pages <= passes * 11
        node.log.pages = 0
        del node.client.texts[newest[0].id], node.client.texts[newest[-1].id]
        await asyncio.sleep(10)
        assert expected == node.client.texts
        assert 0 == node.log.looked_up
        assert 2 == node.log.pages


@in_virtual_time
async def test_an_idle_feeder_is_woken_by_an_arrival_and_by_a_removal():
    """Neither waits for the next count of the map."""
    async with running() as node:
        await asyncio.sleep(1)
        messages = node.log.add(new_entries("a"))
        await asyncio.sleep(0.1)
        assert map_items(messages) == node.client.texts
        await asyncio.sleep(2)
        node.log.remove([messages[0].id])
        await asyncio.sleep(0.1)
        assert {} == node.client.texts


@pytest.mark.slow
@in_virtual_time
async def test_a_flood_takes_little_of_the_feeder_and_is_caught_up_by_skipping():
    """Messages that would be evicted again are never put, and the map stays near its budget."""
    async with running(1_000) as node:
        for _ in range(10):
            newest = node.log.add(new_entries(*"x" * 2_000))
            await asyncio.sleep(1)
        assert node.client.busy_s < 0.1 * 10
        await asyncio.sleep(10)
        assert map_items(newest[1_000:]) == node.client.texts
        assert node.client.puts < 7_500
        assert node.client.most < 1_300


@in_virtual_time
@pytest.mark.slow
async def test_the_feeder_yields_to_readers_and_still_catches_up():
    puts = []
    for pages in (0, 1):
        async with running() as node:
            await asyncio.sleep(10)
            node.client.delay_s = 0.3
            messages = node.log.add(new_entries(*"x" * 5_000))
            await asyncio.sleep(6)  # the flood is over
            before = node.client.puts
            for _ in range(80):
                node.log.maintenance.client_pages += pages
                await asyncio.sleep(0.1)
            puts.append(node.client.puts - before)
            await asyncio.sleep(600)
            assert map_items(messages) == node.client.texts
    assert 0 < puts[1] < puts[0] / 2


@in_virtual_time
async def test_a_new_feeder_on_a_slow_host_leaves_most_of_the_time_to_a_few_posts():
    async with running(elected=False) as node:
        messages = node.log.add(new_entries(*"x" * 5_000))
        read, reads = node.log.read, []

        async def slow_read(*bounds, **order):
            reads.append(bounds)
            await asyncio.sleep(1)
            return await read(*bounds, **order)

        node.log.read = slow_read
        node.elect(elected=True)
        for _ in range(16):
            messages += node.log.add(new_entries("new"))
            await asyncio.sleep(0.5)
        assert 0 < len(reads) <= 3
        await asyncio.sleep(60)
        assert map_items(messages) == node.client.texts


@in_virtual_time
async def test_a_new_feeder_puts_new_messages_before_it_has_loaded_the_old_ones():
    """It also follows a feeder that ended with a defect."""
    async with running() as node:
        node.log.add(new_entries(*"x" * 5_000))
        read, node.log.read = node.log.read, None
        await asyncio.sleep(1)

        async def slow_read(*bounds, **order):
            await asyncio.sleep(0.5)
            return await read(*bounds, **order)

        node.log.read = slow_read
        await asyncio.sleep(5)
        messages = node.log.add(new_entries("new"))
        await asyncio.sleep(2)
        assert map_items(messages).items() <= node.client.texts.items()
        assert len(node.client.texts) < 2_500


@in_virtual_time
async def test_a_put_that_lands_after_an_erasure_is_taken_back():
    """The feeder has removed the message already, and would not look at it again."""
    async with running(elected=False) as node:
        (message,), node.client.delay_s = new_entries("secret"), 5
        await node.map.put_if_occasional([message])
        node.log.erased.add(message.id)
        await asyncio.sleep(11)
        assert 1 == node.client.puts
        assert {} == node.client.texts


@in_virtual_time
async def test_a_copy_in_another_partition_is_removed():
    """0.0.2 put a partition hash into each key, so an erasure by id would miss its entries in the user's own map."""
    async with running(elected=False) as node:
        (message,), scan = node.log.add(new_entries("a")), node.client.scan
        node.client.texts["hashed"] = "a"

        async def with_copy(partition):
            async for page in scan(partition):
                yield [entry for entry in page if entry.key != "hashed"]
            if "hashed" in node.client.texts and partition == (Text(message.id).partition(PARTITIONS) + 1) % PARTITIONS:
                yield [MapEntry(message.id, "a", "hashed")]

        node.client.scan = with_copy
        node.elect(True)
        await asyncio.sleep(300)
        assert map_items([message]) == node.client.texts


@in_virtual_time
async def test_foreign_entries_stay_and_are_not_counted():
    """They cause no repeated work. Only a key that looks like a message id is taken for a removed message."""
    async with running() as node:
        messages, foreign = node.log.add(new_entries("a", "b")), {"note": "x", str(uuid.uuid4()): None}
        await asyncio.sleep(1)
        node.client.texts |= {**foreign, ids.new_id(): "removed from the log"}
        await asyncio.sleep(300)
        assert map_items(messages) | foreign == node.client.texts
        assert 2 == node.keeper.entries()
        assert 2 == node.client.puts
        assert node.client.busy_s < 1.5


@in_virtual_time
async def test_a_message_that_may_yet_be_lost_is_not_put():
    """The map shows nothing that a read would not show."""
    async with running() as node:
        node.confirmed.clear()
        messages = node.log.add(new_entries("a"))
        await asyncio.sleep(40)
        assert {} == node.client.texts
        assert node.keeper.report().unverified_s > 39
        node.confirmed.set()
        await asyncio.sleep(1)
        assert map_items(messages) == node.client.texts


@in_virtual_time
async def test_a_map_that_keeps_losing_messages_is_reported_and_refilled_less_and_less_often():
    """A cluster of the user's own may evict below the configured budget."""
    async with running() as node:
        node.log.add(new_entries("a"))
        node.client.texts = type("Leaky", (dict,), {"__ior__": lambda texts, _: texts})()
        await asyncio.sleep(300)
        assert node.keeper.report().unverified_s > 299
        assert 5 < node.client.puts < 15


@in_virtual_time
async def test_with_an_age_limit_messages_leave_by_the_time_in_their_ids():
    """`hot_minutes` also keeps old imports out."""
    node = Node(0, elected=False)
    old, young, new = (Message(ids.id_at(second * 10**9, 0), "x") for second in (10, 70, 100))
    node.log.add([old, young, new])
    feeder = Feeder(
        node.client, node.source, Budget(10_000, age_s=60), ArrivalRate(), now_ms=lambda: int(1_000 * (100 + now_s()))
    )
    task = asyncio.create_task(feeder.run())
    for expected in ([young, new], [new], []):
        await asyncio.sleep(25)
        assert map_items(expected) == node.client.texts
    task.cancel()


@in_virtual_time
async def test_occasional_posts_are_put_before_they_are_answered_and_frequent_ones_are_not():
    """Any node does this, not only the feeder. An erased message is never put."""
    async with running(elected=False) as node:
        for message in new_entries(*"x" * 15):
            await node.map.put_if_occasional([message])
            assert message.id in node.client.texts
        for message in new_entries(*"x" * 1_000):
            await node.map.put_if_occasional([message])
            await asyncio.sleep(0.01)
        assert node.client.puts < 20
        await asyncio.sleep(2)
        kept, erased = new_entries("kept", "erased")
        node.log.erased.add(erased.id)
        await node.map.put_if_occasional([kept, erased])
        assert {"x", "kept"} == set(node.client.texts.values())
        assert -1 == node.keeper.entries()
        assert node.keeper.report() is None
        await asyncio.sleep(1)
        assert len(node.client.texts) == node.keeper.entries()


@in_virtual_time
async def test_the_map_has_only_the_topic_default():
    """Whether a post, the start of a feeder, an arrival, a refill or a planted id would bring another one in."""

    def post():
        return node.log.add([Message(ids.new_id(), topic or "public", topic=topic) for topic in ("", "audit") * 3])

    async with running(elected=False) as node:
        await node.map.put_if_occasional(first := post())
        await node.map.put_if_occasional(Packed.of([first[1].id], ["audit"], [""], topic="audit"))
        assert node.log.texts == node.client.texts
        node.elect(elected=True)
        await asyncio.sleep(1)
        post()
        await asyncio.sleep(1)
        assert node.log.texts == node.client.texts
        node.client.texts = {first[1].id: "a guess"}
        await asyncio.sleep(20)
        assert node.log.texts == node.client.texts


@in_virtual_time
async def test_a_hung_map_delays_a_post_by_100_ms_and_then_nothing():
    """It is used again as soon as it responds."""
    async with running(elected=False) as node:
        messages, node.client.delay_s = node.log.add(new_entries("a")), 10
        for post_s in (0.1, 0):
            began_s = now_s()
            await node.map.put_if_occasional(messages)
            assert pytest.approx(post_s) == now_s() - began_s
            await asyncio.sleep(1)
        assert 2 == node.map.missed
        node.client.delay_s = 0.01
        await asyncio.sleep(10)
        await node.map.put_if_occasional(messages)
        assert 2 == node.map.missed


@pytest.mark.parametrize(
    ("listed", "visible", "feeder"),
    [
        ("123", "abc", "1"),
        ("23", "abc", "2"),
        ("123", "bc", "2"),
        ("123", "c", "3"),
        ("123", "x", "1"),
        ("", "a", None),
    ],
)
def test_each_group_of_members_has_one_feeder(listed, visible, feeder):
    """It is the first listed node whose member is in the group, or the first listed node."""
    cluster = HazelcastCluster("test", tuple("abc"), "a", dict(zip("123", "abc", strict=True)))
    assert feeder == feeder_of(cluster, list(listed), set(visible))


@in_virtual_time
async def test_an_overwritten_text_is_put_back_before_the_next_audit():
    async with running() as node:
        (message,) = node.log.add(new_entries("true"))
        await asyncio.sleep(2)
        node.client.texts[message.id] = "false"
        node.client.on_overwritten(message.id, "false")
        await asyncio.sleep(1)
        assert {message.id: "true"} == node.client.texts


@in_virtual_time
async def test_a_cut_off_by_retention_leaves_the_map_and_its_report():
    async with running() as node:
        messages = node.log.add(new_entries(*"abcd"))
        await asyncio.sleep(2)
        node.log.expire([message.id for message in messages[:2]])
        await asyncio.sleep(2)
        assert map_items(messages[2:]) == node.client.texts
        assert 2 == node.keeper.entries()
        assert 2 == sum(count for _, count in node.keeper.report().shares)


@in_virtual_time
async def test_an_erasure_outlasts_a_failure_of_the_feeder():
    async with running() as node:
        (message,) = node.log.add(new_entries("secret"))
        await asyncio.sleep(2)
        node.client.failures = 1
        node.log.erased.add(message.id)
        node.log.remove([message.id])
        await asyncio.sleep(4)
        assert {} == node.client.texts


@in_virtual_time
async def test_a_node_that_is_no_longer_elected_stops_feeding():
    async with running() as node:
        await asyncio.sleep(1)
        node.elect(elected=False)
        await asyncio.sleep(0.1)
        node.log.add(new_entries("a"))
        await asyncio.sleep(2)
        assert {} == node.client.texts
        assert node.keeper.report() is None


@pytest.mark.parametrize(
    ("per_s", "text_bytes", "load"),
    [(FLOOD_MESSAGES / 2, 1, 0.5), (10, FLOOD_BYTES / 20, 0.5), (2 * FLOOD_MESSAGES, 1, 1.0)],
)
def test_the_load_is_that_of_the_messages_or_of_their_bytes_until_they_stop(per_s, text_bytes, load):
    rate = ArrivalRate()
    rate.text_bytes = text_bytes
    rate.load(0.0, 0)
    assert pytest.approx(load) == rate.load(RATE_S, int(per_s * RATE_S))
    assert 0 == rate.load(2 * RATE_S, int(per_s * RATE_S))


@in_virtual_time
async def test_a_node_that_does_not_feed_counts_the_map_now_and_then():
    async with running(elected=False) as node:

        async def entries_soon():
            node.keeper.entries()
            await asyncio.sleep(1)
            return node.keeper.entries()

        assert 0 == await entries_soon()
        node.client.texts["key"] = "text"
        assert 0 == await entries_soon()
        await asyncio.sleep(SIZE_S)
        assert 1 == await entries_soon()
        node.client.is_connected = False
        assert -1 == node.keeper.entries()


@in_virtual_time
async def test_removed_messages_make_room_for_older_ones():
    async with running(2) as node:
        oldest, middle, newest = node.log.add(new_entries(*"abc"))
        await asyncio.sleep(2)
        node.log.remove([newest.id])
        await asyncio.sleep(2)

        assert map_items([oldest, middle]) == node.client.texts


@in_virtual_time
async def test_a_change_of_the_members_starts_an_audit_which_repairs_an_altered_text():
    async with running() as node:
        (message,) = node.log.add(new_entries("a"))
        await asyncio.sleep(2)
        node.client.texts[message.id] = "altered"
        node.client.addresses = lambda: {"a": "m:1"}
        await asyncio.sleep(10)

        assert {message.id: "a"} == node.client.texts


@in_virtual_time
async def test_a_new_feeder_removes_an_erased_message_whatever_the_form_of_its_id():
    async with running(elected=False) as node:
        node.client.texts = {"erased": "private", "foreign": "stays"}
        node.log.erased.add("erased")
        node.elect(elected=True)
        await asyncio.sleep(2)

        assert {"foreign": "stays"} == node.client.texts


@in_virtual_time
async def test_a_post_that_the_map_refuses_counts_as_missed():
    async with running(elected=False) as node:
        node.client.failures = 1
        await node.map.put_if_occasional(new_entries("a"))

        assert 1 == node.map.missed
        assert {} == node.client.texts


@in_virtual_time
async def test_each_successful_put_of_a_post_and_of_the_feeder_is_measured():
    async with running(elected=False) as node:
        await asyncio.sleep(1)
        await node.map.put_if_occasional([])
        await node.map.put_if_occasional(node.log.add(new_entries("a")))
        assert pytest.approx([node.client.delay_s]) == node.puts_s

        node.elect(elected=True)
        await asyncio.sleep(1)
        assert pytest.approx([node.client.delay_s] * 2) == node.puts_s


@in_virtual_time
async def test_an_erased_message_does_not_enter_the_map_even_for_a_moment():
    async with running(elected=False) as node:
        kept, erased = new_entries("kept", "erased")
        node.log.erased.add(erased.id)
        await node.map.put_if_occasional([kept, erased])

        assert 1 == node.client.most


@in_virtual_time
async def test_a_node_without_a_connection_neither_feeds_nor_asks_the_map():
    async with running() as node:
        node.client.is_connected = False
        messages = node.log.add(new_entries("a"))
        await node.map.put_if_occasional(messages)
        node.keeper.entries()
        await asyncio.sleep(1)
        node.client.on_overwritten(messages[0].id, "false")

        assert 0 == node.client.busy_s
        assert 1 == node.map.missed
        assert node.keeper.report() is None


@in_virtual_time
async def test_a_map_is_unverified_since_the_election_or_the_last_complete_count_of_any_feeder():
    async with running(elected=False) as node:
        await asyncio.sleep(100)
        node.elect(elected=True)
        await asyncio.sleep(0.001)
        assert pytest.approx(0.001) == node.keeper.report().unverified_s
        await asyncio.sleep(20)
        assert node.keeper.report().unverified_s < COUNT_S + 1

        node.client.failures = 100
        await asyncio.sleep(COUNT_S + 2 * RETRY_S)
        assert 2 * RETRY_S < node.keeper.report().unverified_s < 15


@in_virtual_time
async def test_the_report_has_the_messages_of_each_member():
    async with running() as node:
        messages = node.log.add([Message(ids.last_id(number), "x") for number in range(1, 10)])
        await asyncio.sleep(2)
        of_b = sum(Text(message.id).partition(PARTITIONS) == 1 for message in messages)

        assert {"a": 9 - of_b, "b": of_b} == dict(node.keeper.report().shares)


@pytest.mark.parametrize(
    ("key", "value", "lookups"),
    [
        pytest.param("0-imported", "true", 0, id="the same text"),
        pytest.param("0-imported", "false", 1, id="another text"),
        pytest.param("note", "false", 0, id="a foreign key"),
        pytest.param(ids.id_at(10**9, 0), "false", 1, id="an unknown id"),
    ],
)
@in_virtual_time
async def test_only_a_write_that_may_falsify_a_message_is_checked_against_the_journal(key, value, lookups):
    async with running() as node:
        node.log.add([Message("0-imported", "true")])
        await asyncio.sleep(2)
        node.client.on_overwritten(key, value)
        await asyncio.sleep(1)

        assert lookups == node.log.looked_up


@in_virtual_time
async def test_an_erased_message_leaves_the_map_at_once_even_if_it_is_older_than_the_hot_set():
    async with running(1) as node:
        _old, new = node.log.add(new_entries(*"ab"))
        await asyncio.sleep(2)
        older = ids.last_id(1)
        node.client.texts[older] = "secret"
        node.log.erased.add(older)
        node.log.on_removed([older])
        await asyncio.sleep(0.1)

        assert map_items([new]) == node.client.texts


@in_virtual_time
async def test_a_successor_removes_an_erased_message_without_waiting_for_its_audit():
    async with running() as node:
        (message,) = node.log.add(new_entries("secret"))
        await asyncio.sleep(2)

        async def endless_scan(_partition):
            while True:
                await asyncio.sleep(0.5)
                yield []

        node.client.scan, node.client.failures = endless_scan, 1
        node.log.erased.add(message.id)
        node.log.remove([message.id])
        await asyncio.sleep(RETRY_S + 2)
        assert {} == node.client.texts


@in_virtual_time
async def test_a_routine_audit_puts_back_only_the_text_that_was_altered_unnoticed():
    async with running() as node:
        messages = node.log.add(new_entries(*"abc"))
        await asyncio.sleep(2)
        node.client.texts[messages[-1].id], node.client.puts = "altered", 0
        await asyncio.sleep(AUDIT_S / 2)
        assert 0 == node.client.puts

        await asyncio.sleep(AUDIT_S)
        assert map_items(messages) == node.client.texts
        assert 1 == node.client.puts


@pytest.mark.parametrize(("error", "is_reported"), [(HazelcastError("closed"), False), (ValueError(), True)])
def test_only_the_late_failure_of_a_hazelcast_call_is_kept_out_of_the_error_log(error, is_reported):
    quiet_abandoned_calls(loop := Mock(), {"exception": error})

    assert is_reported == loop.default_exception_handler.called
