"""Tests of nodes.logging_node.service: a logging node with a journal in memory, real sockets and a real registry."""

import asyncio
import dataclasses
import json
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import Match, Watch
from common.errors import InvalidMessageError, StoreError
from common.protocol.admin import Compact, Compacted, Inspect, Report
from common.protocol.log_message import Message, VectorEntry
from common.protocol.read_position import Position
from common.protocol.requests_and_replies import (
    TAIL_S,
    Append,
    Appended,
    Code,
    Erase,
    Failure,
    FindErased,
    Forget,
    Lookup,
    Page,
    Ping,
    Read,
    ReadSince,
    State,
    Status,
    Tail,
    Tailed,
)
from common.protocol.search import NO_SEARCH
from common.telemetry.request_context import RequestContext
from nodes.handlers.appends import not_stored
from nodes.logging_node import service
from nodes.logging_node.service import CLIENT_REQUESTS
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.topics.retention import expire
from scripts.launcher.free_ports import free_addresses
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import messages_in, numbered_entries, packed_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.replicas import SETTINGS, new_journal, running, serving_registry
from tests.support.waiting import becomes

TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"


class FaultyJournal(MemoryJournal):
    """A journal whose disk can be full, and whose reads can hang."""

    full = False
    hung = False

    def __init__(self):
        super().__init__(MemoryTables(), iter(range(1, 1_000)).__next__)
        self.asked = []  # the limit of each read

    async def commit(self, ranges, in_sync, listed=()):
        """See SqliteJournal."""
        if self.full:
            raise StoreError("no space left on device")
        await super().commit(ranges, in_sync, listed)

    async def new_incarnation(self):
        """See SqliteJournal."""
        if self.full:
            raise StoreError("no space left on device")
        return await super().new_incarnation()

    async def read(self, after, limit, **bounds):
        """See SqliteJournal."""
        self.asked.append(limit)
        if self.hung:
            await asyncio.Event().wait()
        return await super().read(after, limit, **bounds)


@pytest.fixture(autouse=True)
def servers_close_at_once(monkeypatch):
    monkeypatch.setattr("common.rpc.server.LAST_REPLIES_S", 0)


@asynccontextmanager
async def on(*, journal=None, address="", min_in_sync=1):
    """A node that is ready."""
    address, settings = address or free_addresses(1)[0], dataclasses.replace(SETTINGS, min_in_sync=min_in_sync)
    with serving_registry() as registry:
        async with running(address, [address], [registry], journal=journal, settings=settings) as one:
            await becomes(State.READY, one.state)
            yield one


@asynccontextmanager
async def without_registry():
    """A node that cannot come into sync."""
    address, nobody = free_addresses(2)
    async with running(address, [address], [nobody]) as one:
        yield one


async def appended(one, *texts):
    """Append messages at a node; the messages."""
    entries = tuple(Message(ids.new_id(), text) for text in texts)
    assert isinstance(await one.node.handle(Append(entries=entries)), Appended)
    return list(entries)


def code_of(reply):
    """The code with which a request was refused."""
    assert isinstance(reply, Failure)
    return reply.code


# States


@pytest.mark.slow
async def test_a_node_goes_through_its_states_in_order():
    """A node is joining, ready and leaving, and answers a ping with its state."""
    with serving_registry() as registry:
        (address,) = free_addresses(1)
        async with running(address, [address], [registry]) as one:
            assert Status(service="logging-service", state=State.JOINING, uptime_s=0) == await one.node.handle(Ping())
            await becomes(State.READY, one.state)
            report = await one.node.report()
            assert State.READY is report.state
            one.node.leave()
            assert State.LEAVING is await one.state()
            assert Code.STARTING is code_of(await one.node.handle(Read(after="", limit=1)))


async def test_a_node_that_is_not_in_sync_refuses_clients_with_the_reason():
    """Reads, appends and followers are refused, and the report for an operator has the reason."""
    async with without_registry() as one:
        requests = [
            Append(entries=(Message(ids.new_id(), "x"),)),
            Append(entries=(Message(ids.new_id(), "x"),)),
            Read(after="", limit=1),
            Tail(journal="", after=0),
        ]
        for request in requests:
            refused = Failure(code=Code.STARTING, reason=f"logging node {one.address} is joining")
            assert refused == await one.node.handle(request)
        report = await one.node.handle(Inspect())
        assert isinstance(report, Report)
        assert State.JOINING == report.state
        assert "no registry has answered yet" == report.reason
        assert [] == await one.texts()


async def test_a_report_describes_the_node():
    """The report has counts of requests and messages, the in-sync set, and the times of the start and the state."""
    async with on() as one:
        before_ms = ids.now_ms()
        await appended(one, "a", "b")
        await one.node.handle(Read(after="", limit=10))
        report = await one.node.report()
        assert "logging-service" == report.service
        assert State.READY == report.state
        assert "embedded" == report.engine
        assert 2 == report.served
        assert 0 == report.failed
        assert 2 == report.messages
        assert (one.address,) == report.in_sync
        assert 0 == report.unconfirmed
        assert "" == report.reason
        assert report.term > 0
        assert 0 < report.started_ms < report.since_ms <= before_ms
        assert () == report.members
        assert -1 == report.entries
        assert "" == report.own_member


async def test_a_request_for_another_service_is_refused():
    """A Lookup, which is for a registry, is an invalid message."""
    async with without_registry() as one:
        with pytest.raises(InvalidMessageError, match="a logging node does not answer Lookup"):
            await one.node.handle(Lookup(name="x"))


# Appends


async def test_an_acknowledgement_has_the_place_of_the_records():
    """It names the node, its incarnation, and the sequence of the last record; an empty batch is acknowledged, too."""
    async with on() as one:
        entries, last = [], 0
        for count in (1, 500, 0):
            batch = tuple(Message(ids.new_id(), str(number)) for number in range(count))
            stored, entries, last = await one.node.handle(Append(entries=batch)), [*entries, *batch], last + count
            vector = ((one.journal.opened.incarnation, last),) if count else ()
            assert stored == Appended(node=one.address, took_ms=stored.took_ms, vector=vector)
            assert stored.took_ms > 0
        assert entries == await messages_in(one.journal)


async def test_a_message_that_is_sent_twice_is_stored_once():
    """The first text stays, and the second append is acknowledged as well."""
    async with on() as one:
        (entry,) = await appended(one, "first")
        for text in ("first", "second"):
            assert () == (await one.node.handle(Append(entries=(Message(entry.id, text),)))).stored_as
        assert [entry] == await messages_in(one.journal)


async def test_a_node_shows_a_topic_only_to_requests_for_it(logged, monkeypatch):
    """In pages, in both forms of a Tail, and never in its log lines."""
    async with on() as one:
        monkeypatch.setattr("common.telemetry.logs._shows_texts", True)
        entries = tuple(Message(ids.new_id(), f"text of {topic}", topic=topic) for topic in ("", "audit", "_own"))
        await one.node.handle(Append(entries=entries, contexts=(RequestContext("order-7", TRACEPARENT),) * 3))
        assert ["text of ", None, None] == [line.get("msg") for line in logged if line["event"] == "stored"]

        tail = Tail(journal=one.journal.name, after=0)
        prefetching = replace(tail, prefetch=Position({}).text())
        for request in (Read(after="", limit=10), tail, prefetching):
            for topics, expected in {None: ["", "audit"], ("audit",): ["audit"], ("_own",): ["_own"], (): []}.items():
                reply = await one.node.handle(replace(request, topics=topics))
                assert expected == [entry.topic for entry in reply.entries]


@pytest.mark.slow
async def test_a_node_matches_and_forgets_by_position():
    """Only an internal topic can be forgotten, and later messages stay."""
    async with on() as one:
        watch = Watch(position="", search=NO_SEARCH, topics=("_own", "audit"))
        await one.node.handle(Append(entries=tuple(Message(ids.new_id(), "old", topic=name) for name in watch.topics)))
        (before,) = (await one.node.handle(Match(watches=(watch,)))).results
        await one.node.handle(Append(entries=(Message(ids.new_id(), "new", topic="_own"),)))

        gone, kept = ids.new_id(), ids.new_id()
        await one.node.handle(Append(entries=(Message(gone, "gone"), Message(kept, "kept"))))
        await one.node.handle(Erase(id=gone))
        assert (gone,) == (await one.node.handle(FindErased(ids=(gone, kept)))).ids
        for topics, wanted in ((None, [kept]), (("other",), [])):
            page = await one.node.handle(Read(after="", limit=2, ids=(gone, kept), topics=topics))
            assert wanted == [message.id for message in page.entries]
        assert Code.INVALID is (await one.node.handle(Forget(topic="audit", position=before.next))).code
        for is_known in (True, False):
            assert is_known == (await one.node.handle(Forget(topic="_own", position=before.next))).known
        page = await one.node.handle(Read(after="", limit=10, topics=watch.topics))
        assert {("audit", "old"), ("_own", "new")} == {(entry.topic, entry.msg) for entry in page.entries}
        watches = (replace(watch, position=before.next), replace(watch, position=Position({}).text()))
        current, overtaken = (await one.node.handle(Match(watches=watches))).results
        assert [2, 1, 2] == [result.tallies[0].messages for result in (before, current, overtaken)]
        assert current.truncated is False
        assert overtaken.truncated is True


async def test_each_stored_message_is_logged(logged):
    """A line has the id, the node and the request context of the client, and by default not the text."""
    async with on() as one:
        entry, other = Message(ids.new_id(), "one\ntwo " + "x" * 1_000), Message(ids.new_id(), "another")
        await one.node.handle(Append(entries=(Message(entry.id, entry.msg),)))
        contexts = (RequestContext("order-7", TRACEPARENT), RequestContext("order-8", TRACEPARENT))
        await one.node.handle(Append(entries=(entry, other), contexts=contexts))
        lines = [line for line in logged if line["event"] == "stored"]
        assert [entry.id, entry.id, other.id] == [line["id"] for line in lines]
        assert {one.address} == {line["node"] for line in lines}
        assert "another" not in str(lines)
        assert ["order-7", "order-8"] == [line["request_id"] for line in lines[1:]]
        await one.node.handle(Append(entries=(entry, other)))
        (batch,) = [line for line in logged if line.get("messages")]
        assert 2 == batch["messages"]
        assert entry.id == batch["first"]


async def test_an_id_from_the_future_is_refused():
    """Such a message would stay the newest one; up to a minute is a difference between clocks."""
    async with on() as one:
        now_ms = ids.now_ms()
        ahead, near = (
            Message(ids.first_id(now_ms + ids.AHEAD_MS + 30_000), "x"),
            Message(ids.first_id(now_ms + 50_000), "x"),
        )
        packed = Append(entries=(), packed=packed_of([near, ahead]))
        for request in (Append(entries=(Message(ahead.id, "x"),)), Append(entries=(near, ahead)), packed):
            refused = await one.node.handle(request)
            assert isinstance(refused, Failure)
            assert Code.AHEAD is refused.code
            assert refused.reason.startswith(f"the time of id {ahead.id} is ")
            assert f"ahead of the clock of {one.address}, over the limit of 60 s: set the clocks" in refused.reason
        assert isinstance(await one.node.handle(Append(entries=(Message(near.id, "x"),))), Appended)
        assert [near] == await messages_in(one.journal)


async def test_only_batches_wait_for_the_sealer():
    """A single post is not held up when sealing is behind."""
    async with on() as one:
        room = asyncio.Event()
        one.journal.engine.sealer.wait_if_behind = room.wait
        batch = asyncio.create_task(one.node.handle(Append(entries=(), packed=packed_of(numbered_entries(2)))))
        await one.node.handle(Append(entries=(Message(ids.new_id(), "single"),)))
        assert ["single"] == await one.texts()
        room.set()
        await batch
        assert ["0 text", "1 text", "single"] == sorted(await one.texts())


async def test_the_owner_of_a_key_does_not_check_the_time_again():
    """The node that forwards the message has accepted its id; the owner's clock may be behind."""
    async with on() as one:
        entry = Message(ids.first_id(ids.now_ms() + ids.AHEAD_MS + 30_000), "x", key="order-7")
        assert Code.AHEAD is code_of(await one.node.handle(Append(entries=(entry,))))
        assert isinstance(await one.node.handle(Append(entries=(entry,), forwarded=True)), Appended)


@pytest.mark.slow
async def test_a_repeated_key_is_acknowledged_with_the_first_message():
    """Nothing is stored twice, also when the appends arrive at once."""
    async with on() as one:
        requests = [Append(entries=(Message(ids.new_id(), "a", key="order-7"),)) for _ in range(20)]
        replies = await asyncio.gather(*(one.node.handle(request) for request in requests))
        ((first,),) = {reply.stored_as for reply in replies if isinstance(reply, Appended)}
        assert [Message(first, "a")] == await messages_in(one.journal)
        assert len(replies) == sum(isinstance(reply, Appended) for reply in replies)
        late = await one.node.handle(Append(entries=(Message(ids.new_id(), "a", key="order-7"),)))
        assert isinstance(late, Appended)
        assert (first,) == late.stored_as


async def test_fields_that_are_not_compact_json_are_refused():
    """Every node searches them and passes them on as they are."""
    async with on() as one:
        for fields in ("{bad", "[]", '{"a": "b"}', '{"a":{}}', '{"a":null}', f'{{"a":"{"é" * 33_000}"}}'):
            entries = (Message(ids.new_id(), "a", fields),)
            with pytest.raises(InvalidMessageError, match="fields"):
                await one.node.handle(Append(entries=entries))
            with pytest.raises(InvalidMessageError, match="fields"):
                await one.node.handle(Append(entries=(Message(ids.new_id(), "b"), *entries), fresh=True))
            if len(fields) < 100:  # the codec limits the size of a packed one
                with pytest.raises(InvalidMessageError, match="fields"):
                    await one.node.handle(Append(entries=(), packed=packed_of(entries)))
        assert [] == await one.texts()


async def test_each_message_of_a_batch_has_its_outcome(logged):
    """In the order of the request. A conflict is not stored, and names the owner of its key."""
    async with on() as one:
        new = [Message(ids.new_id(), text, key=key) for text, key in (("a", "k"), ("b", ""), ("a", "k"), ("c", "k"))]
        contexts = tuple(RequestContext(f"order-{number}", TRACEPARENT) for number in range(4))

        reply = await one.node.handle(Append(entries=tuple(new), contexts=contexts))
        assert (new[0].id, new[1].id, new[0].id, new[0].id) == reply.stored_as
        assert (3,) == reply.conflicts
        assert {one.journal.opened.incarnation: 2} == dict(reply.vector)
        assert ["a", "b"] == await one.texts()
        assert ["order-0", "order-1", "order-2"] == [line["request_id"] for line in logged if "request_id" in line]


@pytest.mark.parametrize(
    ("outcome", "code"),
    [
        (AppendOutcome.STORED, None),
        (AppendOutcome.CONFLICT, None),
        (AppendOutcome.REFUSED, Code.STARTING),
    ],
)
def test_each_outcome_has_its_reply(outcome, code):
    """A refusal says that nothing was stored; a conflict is no refusal, because the other messages are stored."""
    failure = not_stored([FinishAppend(1, AppendOutcome.CONFLICT), FinishAppend(1, outcome, reason="why")])

    assert code == (failure.code if failure else None)
    if failure:
        assert "why" == failure.reason


@pytest.mark.parametrize("other", [AppendOutcome.STORED, AppendOutcome.REFUSED, AppendOutcome.CONFLICT])
def test_an_unknown_outcome_is_an_error(other):
    """The messages may be stored, so the client must not be told that they are not."""
    with pytest.raises(StoreError, match="why"):
        not_stored([FinishAppend(1, AppendOutcome.UNKNOWN, reason="why"), FinishAppend(1, other, reason="not this")])


def test_a_batch_that_is_stored_in_part_is_an_error():
    """A refusal would say that nothing is stored, and the client would send the stored part again under other ids."""
    with pytest.raises(StoreError, match="a part of the batch is stored: why"):
        not_stored([FinishAppend(1, AppendOutcome.STORED), FinishAppend(1, AppendOutcome.REFUSED, reason="why")])


async def test_appends_are_refused_below_min_in_sync():
    """With fewer listed replicas than min_in_sync nothing is stored, and reads are answered."""
    async with on(min_in_sync=2) as one:
        refused = await one.node.handle(Append(entries=(Message(ids.new_id(), "x"),)))
        assert Failure(code=Code.STARTING, reason="1 nodes are in sync, and min_in_sync is 2") == refused
        assert isinstance(await one.node.handle(Read(after="", limit=1)), Page)


@pytest.mark.slow
async def test_a_failed_commit_is_an_error_until_commits_succeed_again():
    """The outcome of that append is unknown; later ones are refused with the reason until the disk works."""
    journal = FaultyJournal()

    async with on(journal=journal) as one:
        journal.full = True
        with pytest.raises(StoreError, match="no space left on device"):
            await one.node.handle(Append(entries=(Message(ids.new_id(), "x"),)))
        refused = await one.node.handle(Append(entries=(Message(ids.new_id(), "x"),)))
        assert Code.STARTING is code_of(refused)
        report = await one.node.report()
        assert 1 == report.failed
        assert "nothing can be written: no space left on device" == report.reason
        journal.full = False

        async def stored():
            return isinstance(
                await one.node.handle(Append(entries=(Message(ids.new_id(), "with space again"),))), Appended
            )

        await becomes(True, stored)
        assert "" == (await one.node.report()).reason


# The map


class RecordingMap:
    """Remembers what a node puts."""

    def __init__(self):
        self.sent = []

    async def put_if_occasional(self, entries):
        self.sent += entries


async def test_the_map_gets_what_is_stored():
    """A node puts new messages, but none that is replayed, refused, or forwarded by another node."""
    journal = FaultyJournal()

    async with on(journal=journal) as one:
        one.node.use_map(recording := RecordingMap(), None, own_member="")
        plain, first, again = (Message(ids.new_id(), "a", key=key) for key in ("", "k", "k"))
        for entry in (plain, first, again):
            await one.node.handle(Append(entries=(entry,)))
        assert [plain.id, first.id] == [entry.id for entry in recording.sent]
        recording.sent.clear()

        await one.node.handle(Append(entries=(Message(ids.new_id(), "b", key="l"),), forwarded=True))
        assert Code.AHEAD is code_of(await one.node.handle(Append(entries=(Message(ids.first_id(2**47), "b"),))))
        journal.full = True
        with pytest.raises(StoreError, match="no space left on device"):
            await one.node.handle(Append(entries=(Message(ids.new_id(), "b"),)))
        assert [] == recording.sent


# Reads


@pytest.mark.slow
async def test_pages_are_complete_in_either_direction():
    """Following the cursor of each page skips and repeats nothing, within both bounds."""
    async with on() as one:
        entries = await appended(one, *map(str, range(60)))
        for newest_first in (False, True):
            found = []
            after, before = entries[4].id, entries[50].id
            while True:
                page = await one.node.handle(Read(after=after, before=before, limit=7, newest_first=newest_first))
                assert isinstance(page, Page)
                found += page.entries
                if page.next is None:
                    break
                after, before = (after, page.next) if newest_first else (page.next, before)
            assert (entries[49:4:-1] if newest_first else entries[5:50]) == bare(found)


async def test_a_page_has_the_version_vector_of_the_node():
    """A client sends the vector along with its next read, to whichever node."""
    async with on() as one:
        await appended(one, "a", "b", "c")
        page = await one.node.handle(Read(after="", limit=1))
        assert isinstance(page, Page)
        assert {one.journal.opened.incarnation: 3} == dict(page.vector)
        assert isinstance(await one.node.handle(Read(after="", limit=1, session=page.vector)), Page)


async def test_a_read_is_refused_if_the_session_has_seen_more():
    """The node answers `behind`, so that the read goes to another node."""
    async with on() as one:
        reply = await one.node.handle(Read(after="", limit=1, session=(VectorEntry(7, 1),)))
        behind = Failure(code=Code.BEHIND, reason=f"{one.address} has less than this session has seen")
        assert behind == reply


async def test_a_read_waits_briefly_for_records_its_session_has_seen(monkeypatch):
    """A record that was acknowledged a moment ago may still be on its way to this node."""
    monkeypatch.setattr("nodes.handlers.read_barrier.BEHIND_S", 20.0)  # on a busy machine, a commit takes longer
    async with on() as one:
        session = (VectorEntry(one.journal.opened.incarnation, 1),)
        read = asyncio.create_task(one.node.handle(Read(after="", limit=10, session=session)))
        (entry,) = await appended(one, "on its way")
        page = await read
        assert isinstance(page, Page)
        assert [entry] == bare(page.entries)


async def test_the_number_of_concurrent_client_requests_is_limited():
    """One client more is refused as overloaded, and requests of operators, as of peers, are still answered."""
    journal = FaultyJournal()

    async def reads_begun():
        return len(journal.asked)

    async with on(journal=journal) as one:
        journal.hung = True
        reads = [asyncio.create_task(one.node.handle(Read(after="", limit=1))) for _ in range(CLIENT_REQUESTS)]
        await becomes(CLIENT_REQUESTS, reads_begun)
        assert Code.OVERLOADED is code_of(await one.node.handle(Read(after="", limit=1)))
        assert isinstance(await one.node.handle(Inspect()), Report)
        for read in reads:
            read.cancel()
        assert CLIENT_REQUESTS == len(await asyncio.gather(*reads, return_exceptions=True))
        journal.hung = False
        assert isinstance(await one.node.handle(Read(after="", limit=1)), Page)


async def test_a_read_without_a_ticket_is_not_held_for_ever(monkeypatch):
    """The error says how long the read took, and the report counts it as failed."""
    monkeypatch.setattr(service, "HOLD_S", 0.2)
    journal = FaultyJournal()

    async with on(journal=journal) as one:
        journal.hung = True
        with pytest.raises(StoreError, match=r"read took over 0\.2 s"):
            await one.node.handle(Read(after="", limit=1))
        assert 1 == (await one.node.report()).failed


# Followers


async def test_a_follower_begins_at_the_end_of_the_log():
    """A follower that does not know the journal gets its name and its last number, and no messages."""
    async with on() as one:
        await appended(one, "a", "b")
        tailed = await one.node.handle(Tail(journal="", after=0))
        assert one.journal.name == tailed.journal
        assert () == tailed.entries
        assert 2 == tailed.next
        assert tailed.more is False


async def test_a_long_poll_also_reads_from_a_position():
    """So following by position costs one request for each batch."""
    async with on() as one:
        begin = await one.node.handle(Tail(journal="", after=0, prefetch="now"))
        entries = await appended(one, "a", "b")
        tailed = await one.node.handle(Tail(journal=begin.journal, after=begin.next, prefetch=begin.position))
        rest = await one.node.handle(Tail(journal="", after=0, prefetch=tailed.positions[0]))
        assert entries == bare(tailed.entries)
        assert entries[1:] == bare(rest.entries)


async def test_a_follower_gets_a_message_as_soon_as_it_is_stored():
    """The long poll waits for a message, and returns it with the node that accepted it."""
    async with on() as one:
        waiting = asyncio.create_task(one.node.handle(Tail(journal=one.journal.name, after=0)))
        entries = await appended(one, "a", "b")
        async with asyncio.timeout(TAIL_S / 2):
            tailed = await waiting
        assert isinstance(tailed, Tailed)
        assert entries == bare(tailed.entries)
        assert 2 == tailed.next
        assert tailed.more is False
        assert [one.address] * 2 == [entry.node for entry in tailed.entries]


async def test_a_long_poll_without_a_message_ends_after_its_timeout(monkeypatch):
    """Both sides learn that the other one is alive, and the follower continues from the same number."""
    monkeypatch.setattr("nodes.handlers.reads.TAIL_S", 0.1)
    async with on() as one:
        await appended(one, "a")
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        tailed = await one.node.handle(Tail(journal=one.journal.name, after=1))
        assert one.journal.name == tailed.journal
        assert () == tailed.entries
        assert 1 == tailed.next
        assert tailed.more is False
        assert 0.05 < loop.time() - began_s


@pytest.mark.slow
async def test_a_follower_that_is_far_behind_gets_a_page_at_a_time():
    """Each page says that there is more, except the last one."""
    async with on() as one:
        entries = [
            *await appended(one, *["x"] * 1_000),
            *await appended(one, *["y"] * 1_000),
            *await appended(one, "z"),
        ]
        found = []
        reached, more = 0, True
        while more:
            tailed = await one.node.handle(Tail(journal=one.journal.name, after=reached))
            assert isinstance(tailed, Tailed)
            assert len(tailed.entries) <= 1_000
            found += tailed.entries
            reached, more = tailed.next, tailed.more
        assert entries == bare(found)
        assert 2_001 == reached


@pytest.mark.slow
async def test_a_restarted_node_has_a_new_incarnation():
    """Its messages are still there, and the sequence of new ones begins at one again."""
    tables, origins, (address,) = MemoryTables(), [], free_addresses(1)
    for _ in range(2):
        async with on(journal=new_journal(tables), address=address) as one:
            stored = await one.node.handle(Append(entries=(Message(ids.new_id(), "x"),)))
            origins.extend(stored.vector)
            assert ["x"] * len(origins) == await one.texts()
    assert 2 == len({origin for origin, _ in origins})
    assert [1, 1] == [sequence for _, sequence in origins]


async def test_a_ping_with_a_session_tells_whether_the_node_has_what_it_has_seen():
    async with on() as one:
        assert Code.BEHIND is code_of(await one.node.handle(Ping(session=(VectorEntry(999, 1),))))


async def test_a_report_says_that_the_disk_is_full_or_that_archived_messages_cannot_be_read(monkeypatch):
    async with on() as one:
        size = (await one.journal.size())._replace(archived_messages=5)
        monkeypatch.setattr(one.journal, "size", AsyncMock(return_value=size))
        assert "[archive] url" in (await one.node.report()).reason

        monkeypatch.setattr(one.journal.health, "why_full", lambda: "no space")
        assert "no space" in (await one.node.report()).reason


async def test_a_compaction_uploads_to_the_archive(monkeypatch):
    compacted = Compacted(node="a:1", before_bytes=9, journal_bytes=5, segments=1)
    monkeypatch.setattr(SealingGate, "compact", AsyncMock(side_effect=[compacted, replace(compacted, before_bytes=5)]))
    async with on() as one:
        one.node.use_archive(archiver := AsyncMock())

        assert 9 == (await one.node.handle(Compact())).before_bytes
        archiver.flush.assert_awaited_once()


@pytest.mark.slow
async def test_a_reader_by_position_is_told_that_retention_has_removed_what_it_had_not_read():
    async with on() as one:
        await appended(one, "read")
        position = (await one.node.handle(ReadSince(position="", limit=9))).next
        (removed,) = await appended(one, "removed")
        await expire(one.journal, one.replicator, removed.id)
        tail = Tail(journal="", after=0, prefetch=position)

        assert (await one.node.handle(ReadSince(position=position, limit=9))).truncated
        assert (await one.node.handle(tail)).truncated


async def test_a_node_answers_both_documented_lookups_of_its_settings():
    async with on() as one:
        (topics,) = (await one.node.handle(Lookup(name="topic-settings"))).values
        (hosts,) = (await one.node.handle(Lookup(name="host-settings"))).values

        assert json.loads(hosts)[""]["topics"] == json.loads(topics)
