"""Tests of nodes.hazelcast.map, with a map in memory that the test controls."""

import asyncio
import logging
from contextlib import asynccontextmanager

import pytest
from hazelcast.errors import TargetDisconnectedError

from common import ids
from common.errors import StoreError
from common.protocol.admin import HazelcastMember
from common.protocol.content import Message
from nodes.hazelcast import map as map_module
from nodes.hazelcast.map import (
    OLD_MS,
    PUT_BYTES,
    PUT_MESSAGES,
    PUT_S,
    QUEUE_BYTES,
    Projection,
    quiet_abandoned_calls,
)
from tests.support.nodes.entries import map_items
from tests.support.nodes.projection import LARGE_TEXT, new_entries
from tests.support.waiting import becomes


class Twin:
    """A map in memory that keeps what is put, fails, or hangs."""

    def __init__(self):
        self.puts = []
        self.in_flight = self.most_in_flight = 0
        self.answers = asyncio.Event()
        self.answers.set()
        self.fails = False
        self.is_connected = True
        self.uuid = "1"

    async def put(self, entries, erased=()):
        """See RecentMessages."""
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        await self.answers.wait()
        self.in_flight -= 1
        if self.fails:
            raise StoreError("broken")
        self.puts = [{key: text for key, text in one.items() if key not in erased} for one in self.puts]
        self.puts.append(map_items(entries))

    async def size(self):
        """See RecentMessages."""
        await self.answers.wait()
        return len(self.texts())

    def members(self):
        """See RecentMessages."""
        return (HazelcastMember(self.uuid, "h:1", 7),) if self.is_connected else ()

    def texts(self):
        """All texts in the map by their ids."""
        return {key: text for one in self.puts for key, text in one.items()}


class Log:
    """The messages of a journal, as a repair reads them."""

    def __init__(self, entries=()):
        self.entries = list(entries)
        self.reads = 0

    async def recent(self):
        """Yield the newest messages first."""
        self.reads += 1
        for entry in sorted(self.entries, reverse=True):
            yield entry


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    """Repairs that do not wait for long."""
    for name, seconds in (("POLL_S", 0.01), ("QUIET_S", 0.1), ("PAUSE_S", 0.05)):
        monkeypatch.setattr(map_module, name, seconds)


@asynccontextmanager
async def filling(twin, *, log=None, repairs=lambda: True, observed=lambda _seconds: None):
    """A projection that fills the twin, and repairs it from the log if there is one."""
    projection = Projection(twin, repair_bytes=10 * PUT_BYTES, observed=observed)
    works = projection.run(), projection.repair(repairs, (log or Log()).recent)
    tasks = [*map(asyncio.create_task, works)]
    try:
        yield projection
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def has(twin, entries):
    """Return when the twin has exactly these messages."""

    async def equal():
        return map_items(entries) == twin.texts()

    await becomes(True, equal)


async def test_the_map_gets_each_text_under_its_id():
    """Who stored a message learns when the map has it, and the duration of the put is observed."""
    twin, observed, entries = Twin(), [], new_entries("a", "b")
    async with filling(twin, observed=observed.append) as projection:
        await asyncio.wait_for(projection.send(entries, ids.now_ms()), 5.0)
        assert [map_items(entries)] == twin.puts
        assert 1 == len(observed)
        assert -1 == await projection.entries()

        async def counted():
            return await projection.entries()

        await becomes(2, counted)


async def test_messages_with_old_ids_are_not_put():
    """Old messages of an import would push the recent ones out of the map."""
    twin, (recent,) = Twin(), new_entries("recent")
    old = Message(ids.first_id(ids.now_ms() - OLD_MS - 1_000), "old")
    async with filling(twin) as projection:
        assert projection.send([old], ids.now_ms()) is None
        await projection.send([old, recent], ids.now_ms())
        assert [{recent.id: "recent"}] == twin.puts


async def test_members_get_one_request_at_a_time():
    """What is stored meanwhile goes together, and no request is larger than a member can hold beside its map."""
    twin = Twin()
    entries = new_entries(*["x"] * 3_000, *[LARGE_TEXT] * 40)
    twin.answers.clear()
    async with filling(twin) as projection:
        for entry in entries:
            projection.send([entry], ids.now_ms())
        twin.answers.set()
        await has(twin, entries)
        assert 1 == twin.most_in_flight
        assert len(twin.puts) < 10
        assert max(map(len, twin.puts)) <= PUT_MESSAGES
        assert max(sum(map(len, one.values())) for one in twin.puts) <= PUT_BYTES


async def test_nobody_waits_for_a_map_that_hangs():
    """The first append waits for PUT_S, as its caller chooses; the later ones get nothing to wait for."""
    twin = Twin()
    twin.answers.clear()
    async with filling(twin) as projection:
        first = projection.send(new_entries("a"), ids.now_ms())
        done, _ = await asyncio.wait([first], timeout=2 * PUT_S)
        assert not done
        assert projection.send(new_entries("b"), ids.now_ms()) is None
        twin.answers.set()
        await asyncio.wait_for(first, 5.0)
    twin.is_connected = False
    async with filling(twin) as projection:
        assert projection.send(new_entries("c"), ids.now_ms()) is None


async def test_what_a_flood_leaves_out_is_put_when_it_has_ended():
    """A node keeps QUEUE_BYTES of messages for a map that is slower than they come; the journal has the others."""
    twin, log = Twin(), Log(new_entries("before", *[LARGE_TEXT] * 200))
    before, *flood = log.entries
    twin.answers.clear()
    async with filling(twin, log=log, repairs=lambda: False) as projection:
        for entry in flood:
            projection.send([entry], ids.now_ms())
        assert len(flood) - QUEUE_BYTES // len(LARGE_TEXT) <= projection.missed < len(flood)
        twin.answers.set()
        await has(twin, flood)  # `before` is not missing, so it is not put
        assert 1 == log.reads
        assert before.id not in twin.texts()


async def test_there_is_no_repair_while_messages_are_missed(monkeypatch):
    """A repair under load would make the map miss more, and the next repair would follow."""
    monkeypatch.setattr(map_module, "QUEUE_BYTES", 0)

    twin, log = Twin(), Log()
    async with filling(twin, log=log, repairs=lambda: False) as projection:
        ends_s = asyncio.get_running_loop().time() + 0.5
        while asyncio.get_running_loop().time() < ends_s:
            log.entries += (entries := new_entries("x"))
            projection.send(entries, ids.now_ms())
            await asyncio.sleep(0.01)
        assert 0 == log.reads
        await has(twin, log.entries)
        assert 1 == log.reads


async def test_a_put_that_failed_is_repeated_from_the_journal():
    """Nothing is lost when a member takes nothing for a while."""
    twin, log = Twin(), Log(new_entries("a", "b"))
    twin.fails = True
    async with filling(twin, log=log, repairs=lambda: False) as projection:
        await projection.send(log.entries, ids.now_ms())
        assert (2, {}) == (projection.missed, twin.texts())
        twin.fails = False
        await has(twin, log.entries)


async def test_one_replica_fills_the_map_after_a_change_of_members():
    """The members may have lost everything; the other replicas do the work only when they are chosen later."""
    twin, log, chosen = Twin(), Log(new_entries("a", "b")), []
    async with filling(twin, log=log, repairs=lambda: bool(chosen)):
        await asyncio.sleep(0.3)
        assert 0 == log.reads
        chosen.append(True)
        await has(twin, log.entries)
        twin.puts.clear()
        twin.uuid = "2"
        await has(twin, log.entries)
        assert 2 == log.reads


async def test_a_repair_puts_what_the_map_has_room_for():
    """The newest messages, in requests of limited size."""
    twin, log = Twin(), Log(new_entries(*[LARGE_TEXT] * 400))
    async with filling(twin, log=log):

        async def amount():
            return sum(map(len, twin.texts().values())) > 9 * PUT_BYTES

        await becomes(True, amount)
        texts = twin.texts()
        assert map_items(log.entries[-len(texts) :]) == texts
        assert max(sum(map(len, one.values())) for one in twin.puts) <= PUT_BYTES


def test_errors_of_abandoned_calls_are_logged_as_debug_lines(logged, caplog):
    """Errors in the client's own tasks are debug lines, and any other error goes to the default handler of the loop."""
    loop = asyncio.new_event_loop()
    with caplog.at_level(logging.ERROR):
        quiet_abandoned_calls(loop, {"message": "never retrieved", "exception": TargetDisconnectedError("gone")})
        quiet_abandoned_calls(loop, {"message": "a defect", "exception": ZeroDivisionError("oops")})
    loop.close()

    assert [("debug", "gone")] == [(line["log_level"], line["reason"]) for line in logged]
    assert "a defect" in caplog.text


async def test_an_erased_message_is_removed_and_not_put_again(logged):
    """Also if the map fails at first."""
    twin, erased, (secret, kept) = Twin(), set(), new_entries("secret", "kept")
    projection = Projection(twin, repair_bytes=PUT_BYTES, erased=erased)

    async def texts():
        return list(twin.texts().values())

    async def has_warned():
        return any("erased" in line["event"] for line in logged)

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(work) for work in (projection.run(), projection.remove_erased(3_600))]
        await projection.send([secret], ids.now_ms())
        twin.fails = True
        erased.add(secret.id)
        await becomes(True, has_warned)
        twin.fails = False
        await becomes([], texts)
        projection.send([secret, kept], ids.now_ms())
        await becomes(["kept"], texts)
        for task in tasks:
            task.cancel()
