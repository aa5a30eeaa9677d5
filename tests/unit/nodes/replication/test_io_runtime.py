"""Tests of nodes.replication.io_runtime: three replicas in one event loop, over real sockets, with a real registry."""

import asyncio
import contextlib
import itertools
from contextlib import asynccontextmanager

import pytest

from common import ids
from common.errors import DisconnectedError, StoreError, TimedOutError, UnreachableError
from common.protocol.log_message import Message, VectorEntry
from common.protocol.packed_batch import Packed
from common.protocol.requests_and_replies import Append, Appended, Code, Failure, State, Status
from nodes.replication.core.effects import AppendOutcome
from nodes.replication.core.state_machine import Core
from nodes.replication.io_runtime import outcome_of_forwarding
from nodes.storage.write.duplicate_screening import NO_SUSPECTS
from scripts.launcher.free_ports import free_addresses
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.replicas import new_journal, running, serving_registry

OWNER = "b:1"


@asynccontextmanager
async def three(**first):
    """Three replicas that are in sync with each other; `first` has options of `running` for the first one."""
    addresses = free_addresses(3)
    with serving_registry() as registry:
        async with contextlib.AsyncExitStack() as stack:
            found = [
                await stack.enter_async_context(running(one, addresses, [registry], **(first if number == 0 else {})))
                for number, one in enumerate(addresses)
            ]
            for one in found:
                await one.serves_among(addresses)
            yield found[0], found[1], found[2]


async def append(one, *texts):
    """Append messages at a replica; the outcome."""
    finish = await one.replicator.append([Message(ids.new_id(), text) for text in texts])
    return finish.outcome


async def all_have(replicas, texts):
    """Return when the journal of each replica has exactly these texts."""
    for one in replicas:
        await one.has(texts)


@pytest.mark.slow
async def test_replicas_that_start_together_form_one_in_sync_set():
    """Three replicas that start at once list the same members in the same term, and serve."""
    async with three() as (first, second, third):
        reports = [await one.node.report() for one in (first, second, third)]
        assert 1 == len({(report.term, report.in_sync) for report in reports})
        assert sorted(one.address for one in (first, second, third)) == list(reports[0].in_sync)


@pytest.mark.slow
async def test_a_record_is_in_every_journal_when_it_is_acknowledged():
    """Any replica may accept it, also while the others accept records at the same time."""
    async with three() as replicas:
        for number, one in enumerate(replicas):
            assert AppendOutcome.STORED is await append(one, f"text {number}")
            assert [f"text {number}"] * 3 == [(await other.texts())[-1] for other in replicas]
        many = [append(one, *(f"{one.address} {number}" for number in range(200))) for one in replicas]
        assert [AppendOutcome.STORED] * 3 == await asyncio.gather(*many)
        assert [603] * 3 == [len(await one.texts()) for one in replicas]


class DefectiveCore(Core):
    """A core that raises on a request of a peer once it has a defect."""

    has_defect = False

    def request(self, token, message, now_s):
        """See Core."""
        if self.has_defect:
            raise ZeroDivisionError
        super().request(token, message, now_s)


class DefectiveJournal(MemoryJournal):
    """A journal that raises on a commit once it has a defect."""

    has_defect = False

    def commit_now(self, ranges, in_sync):
        """See SqliteJournal."""
        if self.has_defect:
            raise ZeroDivisionError
        return super().commit_now(ranges, in_sync)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["request", "commit"])
async def test_a_defect_ends_the_replica(where):
    """After an unexpected error nothing is certain about its state; its journal is sound."""
    journal = DefectiveJournal(MemoryTables(), itertools.count(1).__next__)
    async with three(journal=journal, make_core=DefectiveCore) as (first, second, _):
        first.replicator.core.has_defect, journal.has_defect = where == "request", where == "commit"
        storing = asyncio.create_task(append(second, "x"))
        await asyncio.wait_for(first.replicator.broken.wait(), 5.0)
        assert not first.journal.health.broken.is_set()
        storing.cancel()


@pytest.mark.slow
async def test_appends_continue_without_a_replica_that_stopped():
    """The stopped replica is fenced, and the others have every record that was acknowledged."""
    with serving_registry() as registry:
        addresses = free_addresses(3)
        async with running(addresses[0], addresses, [registry]) as first:
            async with running(addresses[1], addresses, [registry]) as second:
                async with running(addresses[2], addresses, [registry]) as third:
                    for one in (first, second, third):
                        await one.serves_among(addresses)
                    assert AppendOutcome.STORED is await append(first, "with three")
                assert AppendOutcome.STORED is await append(first, "with two")
                assert sorted(addresses[:2]) == await first.listed()
                await all_have([first, second], ["with three", "with two"])
            assert AppendOutcome.STORED is await append(first, "alone")
            assert addresses[:1] == await first.listed()


@pytest.mark.slow
async def test_a_restarted_replica_is_listed_once_it_has_everything():
    """It catches up before it is listed, with its old journal as well as with an empty one."""
    with serving_registry() as registry:
        addresses = free_addresses(2)
        kept = MemoryTables()
        async with running(addresses[0], addresses, [registry]) as first:
            async with running(addresses[1], addresses, [registry], journal=new_journal(kept)):
                await first.serves_among(addresses)
                assert AppendOutcome.STORED is await append(first, "together")
            texts = ["together"]
            for tables in (kept, MemoryTables()):
                assert AppendOutcome.STORED is await append(first, *(f"{len(texts)} {number}" for number in range(50)))
                texts = await first.texts()
                async with running(addresses[1], addresses, [registry], journal=new_journal(tables)) as second:
                    await second.serves_among(addresses)
                    assert texts == await second.texts()


class FillableJournal(MemoryJournal):
    """A journal whose disk can be full."""

    full = False

    def commit_now(self, ranges, in_sync):
        """See SqliteJournal; always commits within the call."""
        self._refuse()
        self.engine._store(self.tables.connection, ranges, in_sync, NO_SUSPECTS)
        return True

    async def new_incarnation(self):
        """See SqliteJournal."""
        self._refuse()
        return await super().new_incarnation()

    def _refuse(self):
        if self.full:
            raise StoreError("no space left on device")


async def test_a_replica_with_a_full_disk_leaves_the_set_and_returns():
    """Its client gets an unknown outcome, the others continue, and it catches up once there is space again."""
    with serving_registry() as registry:
        addresses = free_addresses(3)
        numbers = iter(range(1, 100))
        disk = FillableJournal(MemoryTables(), numbers.__next__)
        async with (
            running(addresses[0], addresses, [registry]) as first,
            running(addresses[1], addresses, [registry]) as second,
            running(addresses[2], addresses, [registry], journal=disk) as third,
        ):
            for one in (first, second, third):
                await one.serves_among(addresses)
            disk.full = True
            assert AppendOutcome.UNKNOWN is await append(third, "of the full disk")
            assert "nothing can be written: no space left on device" == (await third.node.report()).reason
            await first.serves_among(addresses[:2])
            assert AppendOutcome.STORED is await append(second, "of the others")
            assert AppendOutcome.REFUSED is await append(third, "refused")
            disk.full = False
            await first.serves_among(addresses)
            await third.serves_among(addresses)
            assert "" == (await third.node.report()).reason
            assert AppendOutcome.STORED is await append(third, "with space again")
            assert await first.texts() == await second.texts() == await third.texts()
            assert {"of the others", "with space again"} <= set(await third.texts())


@pytest.mark.slow
async def test_a_leaving_replica_finishes_its_appends_and_leaves_the_set():
    """It acknowledges what it has accepted and refuses new appends, and the others do not wait for it."""
    async with three() as (first, second, third):
        accepted = asyncio.create_task(append(third, "accepted before"))
        leaving = asyncio.create_task(third.replicator.leave(timeout_s=5.0))  # tasks begin in this order
        assert AppendOutcome.STORED is await accepted
        await leaving
        assert [] == await third.listed()
        assert AppendOutcome.REFUSED is await append(third, "too late")
        await first.serves_among([first.address, second.address])
        assert AppendOutcome.STORED is await append(first, "afterwards")
        await all_have([first, second], ["accepted before", "afterwards"])


@pytest.mark.slow
async def test_an_idempotency_key_is_one_message_wherever_it_is_sent():
    """One replica decides about each key and the others forward to it, also when all are asked at once."""
    async with three() as replicas:
        for key in ("one", "two", "three", "four"):
            requests = [(one, Append(entries=(Message(ids.new_id(), key, key=key),))) for one in replicas]
            replies = await asyncio.gather(*(one.node.handle(request) for one, request in requests))
            stored = [reply for reply in replies if isinstance(reply, Appended)]
            assert 3 == len(stored)
            assert 1 == len({reply.stored_as for reply in stored})
            other = Append(entries=(Message(ids.new_id(), "another text", key=key),))
            refused = await replicas[0].node.handle(other)
            assert isinstance(refused, Appended)
            assert (0,) == refused.conflicts
        await all_have(replicas, ["four", "one", "three", "two"])


def test_a_new_replica_does_not_serve_without_a_registry():
    """It refuses appends, and reports that no registry has answered."""

    async def run(registry):
        (address,) = free_addresses(1)
        async with running(address, [address], [registry]) as one:
            assert AppendOutcome.REFUSED is await append(one, "too early")
            assert "no registry has answered yet" == (await one.node.report()).reason

    asyncio.run(run(free_addresses(1)[0]))


@pytest.mark.slow
async def test_the_last_replica_continues_without_any_registry():
    """The peer's host refuses connections, so its process has ended, and no other replica can be listed."""
    addresses = free_addresses(2)
    async with contextlib.AsyncExitStack() as stack:
        second = await stack.enter_async_context(contextlib.AsyncExitStack())
        with serving_registry() as registry:
            first = await stack.enter_async_context(running(addresses[0], addresses, [registry]))
            await second.enter_async_context(running(addresses[1], addresses, [registry]))
            await first.serves_among(addresses)
        await second.aclose()
        assert AppendOutcome.STORED is await append(first, "alone")
        assert addresses[:1] == await first.listed()


@pytest.mark.parametrize(
    ("outcome", "answer"),
    [
        (AppendOutcome.STORED, Appended(node=OWNER, stored_as=("other", "first"), vector=(VectorEntry(3, 9),))),
        (AppendOutcome.CONFLICT, Appended(node=OWNER, stored_as=("id",) * 2, conflicts=(0, 1))),
        (AppendOutcome.UNKNOWN, Failure(code=Code.FAILED, reason="a full disk")),
        (AppendOutcome.REFUSED, Failure(code=Code.STARTING, reason="joining")),
        (AppendOutcome.UNKNOWN, Status(service="logging-service", state=State.READY)),
        (AppendOutcome.REFUSED, UnreachableError(OWNER, "no connection")),
        (AppendOutcome.UNKNOWN, DisconnectedError(OWNER, "the connection broke")),
        (AppendOutcome.UNKNOWN, TimedOutError(OWNER, "no reply")),
    ],
)
def test_a_forwarded_append_ends_as_its_owner_says(outcome, answer):
    """Only what was certainly not done is refused; no answer, or a strange one, leaves the outcome unknown."""
    finish = outcome_of_forwarding(OWNER, answer, 2)

    assert outcome is finish.outcome
    if outcome is AppendOutcome.STORED:
        assert "first" == finish.stored_as[1]
        assert 3 == finish.origin
        assert 9 == finish.upto


@pytest.mark.slow
async def test_a_keyed_batch_is_one_append_at_each_owner(logged):
    """Each message keeps its own outcome: new, replayed, in conflict, or without a key."""
    async with three() as replicas:
        new = [Message(ids.new_id(), f"text {number}", key=f"key-{number}") for number in range(90)]
        plain = Message(ids.new_id(), "plain")
        replayed = [entry._replace(id=ids.new_id()) for entry in new[:20]]
        conflicting = [entry._replace(id=ids.new_id(), msg="another") for entry in new[20:40]]
        reply = await replicas[0].node.handle(Append(entries=(plain, *new, *replayed, *conflicting)))

        assert tuple(entry.id for entry in (plain, *new, *new[:40])) == reply.stored_as
        assert tuple(range(111, 131)) == reply.conflicts
        assert 3 == len([line for line in logged if line["event"] == "stored"])
        await all_have(replicas, [entry.msg for entry in (plain, *new)])


@pytest.mark.slow
@pytest.mark.parametrize("key_form", ["key-{}", "a" * 32 + "{:08x}"])
async def test_a_packed_batch_with_keys_is_stored_once_wherever_it_is_sent(key_form):
    """Also by all replicas at the same time. A later batch has its own outcome for each key: known, taken or new."""

    async def send(replica, texts):
        message_ids, keys = [ids.new_id() for _ in texts], tuple(map(key_form.format, range(len(texts))))
        packed = Packed.of(message_ids, texts, [""] * len(texts))
        reply = await replica.node.handle(Append(entries=(), packed=packed, keys=keys, fresh=True))
        return list(reply.stored_as or message_ids), reply.conflicts

    texts = list(map(str, range(900)))
    async with three() as replicas:
        first, *others = await asyncio.gather(*(send(replica, texts) for replica in replicas))
        assert [first, first] == others
        stored_as, conflicts = await send(replicas[1], ["other", *texts[1:], "new"])

        assert first[0] == stored_as[:-1]
        assert (0,) == conflicts
        await all_have(replicas, [*texts, "new"])
