"""Tests of nodes.replication.anti_entropy, with replicas in sync whose journals differ."""

import asyncio
import contextlib
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message
from common.protocol.replication import (
    ERASURE,
    REPEATED,
    Digest,
    Digested,
    HourDigest,
    ListedErasures,
    ListEntries,
    ListErasures,
    Record,
    Verified,
    Verify,
)
from common.protocol.requests_and_replies import PAGE_MESSAGES, Page
from common.rpc.client import PipelinedTransport
from nodes.replication import anti_entropy
from nodes.replication.anti_entropy import COMPARE_S, ERASURES_AT_ONCE, IN_FLIGHT_MS, RECENT_HOURS, AntiEntropy
from nodes.storage.value_types import HOUR_MS, Range
from nodes.topics.retention import expire
from scripts.launcher.free_ports import free_addresses
from tests.support.nodes import replicas
from tests.support.nodes.driven_core import A, B, set_of
from tests.support.nodes.journals import messages_in
from tests.support.nodes.peers import ScriptedPeers
from tests.support.nodes.replicas import new_journal, running, serving_registry
from tests.support.selection.cases import quick_only
from tests.support.virtual_time import in_virtual_time


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch):
    """Real replicas copy a difference at once, and their servers close at once."""
    monkeypatch.setattr(replicas, "AntiEntropy", partial(AntiEntropy, settle_s=0))
    monkeypatch.setattr("common.rpc.server.LAST_REPLIES_S", 0)


@contextlib.asynccontextmanager
async def on():
    """Two replicas that are in sync."""
    addresses = free_addresses(2)
    with serving_registry() as registry:
        async with (
            running(addresses[0], addresses, [registry]) as first,
            running(addresses[1], addresses, [registry]) as second,
        ):
            for one in (first, second):
                await one.serves_among(addresses)
            yield first, second


def at(time_ms, text):
    """A message whose id has this time, in milliseconds since 1970."""
    return Message(ids.last_id(time_ms)[:24] + ids.new_id()[24:], text)


def highest_id():
    """An id above every id so far."""
    return ids.last_id(ids.now_ms() + 1_000)


async def verified(one):
    """The answer of a replica that has compared its journal with the others' and repaired it."""
    reply = await one.node.handle(Verify(until=highest_id()))
    assert isinstance(reply, Verified)
    assert one.address == reply.node
    return reply


@pytest.mark.slow
async def test_a_replica_copies_the_messages_that_its_journal_lacks():
    """Messages of any hour are copied, also many of one hour; then both replicas report the same digest."""
    async with on() as (first, second):
        old = [at(number * HOUR_MS, f"old {number}") for number in (1, 2, 470_000)]
        many = [Message(ids.new_id(), "x" * 2_000) for _ in range(PAGE_MESSAGES + 400)]
        first.journal.tables.insert_all([*old, *many])
        second.journal.tables.insert_all([old[1]])
        found = await verified(second)
        assert len(many) + 3 == found.messages
        assert len(many) + 2 == found.repaired
        again = await verified(first)
        assert found.messages == again.messages
        assert found.digest == again.digest
        assert 0 == again.repaired
        assert sorted([*old, *many]) == sorted(second.journal.tables.entries.values())


@pytest.mark.slow
async def test_a_copied_message_keeps_its_topic():
    """Internal topics are compared, too."""
    async with on() as (first, second):
        lost = [at(7 * HOUR_MS, "text")._replace(topic=topic) for topic in ("", "audit", "_internal")]
        first.journal.tables.insert_all(lost)

        assert 3 == (await verified(second)).repaired
        assert sorted(lost) == await messages_in(second.journal)


@pytest.mark.slow
async def test_each_of_two_replicas_copies_what_it_lacks():
    """Both replicas have messages of one hour that the other one lacks, and end with the same."""
    async with on() as (first, second):
        one, other = at(7 * HOUR_MS, "one"), at(7 * HOUR_MS, "other")
        first.journal.tables.insert_all([one])
        second.journal.tables.insert_all([other])
        assert [1, 1] == [(await verified(replica)).repaired for replica in (first, second)]
        for replica in (first, second):
            assert sorted([one, other]) == await messages_in(replica.journal)


@pytest.mark.slow
async def test_a_joiner_gets_what_was_repaired():
    """Also from a replica that lacked it: the message has a record, which every replica sends on."""
    with serving_registry() as registry:
        addresses = free_addresses(3)
        async with contextlib.AsyncExitStack() as stack:
            lives = [await stack.enter_async_context(contextlib.AsyncExitStack()) for _ in addresses]
            first, second, _ = [
                await life.enter_async_context(running(address, addresses, [registry]))
                for life, address in zip(lives, addresses, strict=True)
            ]
            await second.serves_among(addresses)
            await lives[2].aclose()
            await second.serves_among(addresses[:2])
            first.journal.tables.insert_all([at(HOUR_MS, "one"), at(HOUR_MS, "two")])
            assert 2 == (await verified(second)).repaired
            await lives[0].aclose()
            joiner = await stack.enter_async_context(running(addresses[2], addresses, [registry]))
            await joiner.serves_among(addresses[1:])
            assert ["one", "two"] == await joiner.texts()


async def test_more_hours_than_fit_into_one_message_are_compared(monkeypatch):
    """The digests of a log of many weeks are requested in several messages."""
    monkeypatch.setattr(anti_entropy, "PAGE_MESSAGES", 3)
    async with on() as (first, second):
        entries = [at(hour * HOUR_MS, "x") for hour in range(1, 9)]
        first.journal.tables.insert_all(entries)
        second.journal.tables.insert_all(entries[:-1])
        assert 1 == (await verified(second)).repaired


@pytest.mark.slow
async def test_digests_are_by_hour_and_bounded():
    """Digests cover the hours between two bounds, and entries are listed in the order of their ids."""
    async with on() as (first, _second):
        entries = [at(hour * HOUR_MS + 90_000, "x") for hour in (3, 3, 5, 7)]
        first.journal.tables.insert_all(entries)
        reply = await first.node.handle(Digest(from_hour=4, until=ids.last_id(6 * HOUR_MS)))
        assert isinstance(reply, Digested)
        assert [(5, 1)] == [hour[:2] for hour in reply.hours]
        assert Digested(hours=()) == await first.node.handle(Digest(from_hour=8, until=highest_id()))
        copied = await first.node.handle(ListEntries(after="", until=ids.last_id(4 * HOUR_MS)))
        own = tuple(sorted(entries[:2]))
        assert Page(entries=own, next=own[-1].id, node=first.address) == copied
        done = await first.node.handle(ListEntries(after=entries[-1].id, until=highest_id()))
        assert Page(entries=(), next=None, node=first.address) == done


@pytest.mark.slow
async def test_what_retention_removed_is_not_brought_back():
    """Retention removes the same messages at both replicas."""
    async with on() as (first, second):
        entries = sorted(at(hour * HOUR_MS, "x") for hour in (3, 3, 5))
        await first.replicator.append(entries)
        await expire(second.journal, second.replicator, entries[1].id)
        assert 0 == (await verified(second)).repaired
        assert entries[2:] == await messages_in(second.journal)
        assert 0 == (await verified(first)).repaired


@pytest.mark.slow
async def test_empty_journals_are_equal():
    """Two empty journals have the same digest, and nothing is repaired."""
    async with on() as (first, _second):
        assert Verified(node=first.address, messages=0, digest=0, repaired=0) == await verified(first)


@pytest.mark.slow
async def test_internal_records_are_compared_but_not_counted():
    """The number is that of the status and of an export."""
    async with on() as (first, _second):
        await first.replicator.append([at(HOUR_MS, "x")])
        before = await verified(first)
        await first.replicator.append([Message(ids.new_id(), "rule", topic="_alerts")])
        after = await verified(first)
        assert 1 == before.messages == after.messages
        assert before.digest != after.digest


@pytest.mark.slow
async def test_a_replica_that_does_not_answer_is_skipped():
    """The journals of the other replicas are compared all the same."""
    with serving_registry() as registry:
        addresses = free_addresses(3)
        async with contextlib.AsyncExitStack() as stack:
            third = await stack.enter_async_context(contextlib.AsyncExitStack())
            first, second = [
                await stack.enter_async_context(running(one, addresses, [registry])) for one in addresses[:2]
            ]
            await third.enter_async_context(running(addresses[2], addresses, [registry]))
            for one in (first, second):
                await one.serves_among(addresses)
            second.journal.tables.insert_all([at(HOUR_MS, "x")])
            await third.aclose()
            assert 1 == (await verified(first)).repaired


async def test_a_changed_text_changes_the_digest_and_is_not_overwritten():
    """A text that changed on a disk makes the digests differ, and each replica keeps its own."""
    async with on() as (first, second):
        entry = at(HOUR_MS, "x")
        first.journal.tables.insert_all([entry])
        second.journal.tables.insert_all([entry._replace(msg="y")])
        one, other = await verified(first), await verified(second)
        assert 1 == one.messages
        assert 0 == one.repaired
        assert 1 == other.messages
        assert 0 == other.repaired
        assert one.digest != other.digest
        assert [["x"], ["y"]] == [await first.texts(), await second.texts()]


async def erase_only_at(one, messages):
    """Store erasures that replication does not know."""
    records = [Record(number, message.id, "", term=ERASURE) for number, message in enumerate(messages, 1)]
    await one.journal.commit([Range(7, 0, len(records), records)], None)


@pytest.mark.parametrize("erasures", quick_only([ERASURES_AT_ONCE + 1], [ERASURES_AT_ONCE + 1, PAGE_MESSAGES + 5]))
async def test_missing_erasures_are_copied_and_their_messages_are_not(erasures):
    """One comparison at each replica makes them equal, also with more erasures than fit an append or a page."""
    async with on() as (first, second):
        kept, *erased = [at(HOUR_MS, "x") for _ in range(1 + erasures)]
        for one in (first, second):
            one.journal.tables.insert_all([kept, *erased])
        await erase_only_at(first, erased)
        one, other = await verified(first), await verified(second)
        assert 0 == one.repaired
        assert len(erased) == other.repaired
        assert 1 == other.messages
        assert one.digest == other.digest
        assert [kept] == await messages_in(first.journal) == await messages_in(second.journal)
        assert 0 == (await verified(second)).repaired


@pytest.mark.slow
async def test_messages_are_copied_from_a_replica_that_cannot_list_its_erasures():
    """The copies are marked, because their ids may be anywhere in history."""
    async with on() as (first, second):
        del first.node._answers[ListErasures]
        first.journal.tables.insert_all([at(HOUR_MS, "x")])
        terms, commit = [], first.journal.commit

        async def noting_terms(ranges, *more):
            terms.extend(record.term for part in ranges for record in part.records)
            await commit(ranges, *more)

        first.journal.commit = noting_terms
        assert 1 == (await verified(second)).repaired
        assert [REPEATED] == terms


@pytest.mark.slow
async def test_the_daily_comparison_reaches_every_hour_in_steps(monkeypatch):
    """Also the hours that only the peer has."""
    monkeypatch.setattr(anti_entropy, "COMPARE_S", 0.01)
    monkeypatch.setattr(anti_entropy, "OLD_HOURS", 2)
    async with on() as (first, second):
        entries = [at(hour * HOUR_MS, "x") for hour in range(1, 12)]
        first.journal.tables.insert_all(entries)
        second.journal.tables.insert_all(entries[1::2])
        with contextlib.closing(PipelinedTransport()) as transport:
            comparing = asyncio.create_task(AntiEntropy(second.replicator, second.journal, transport, settle_s=0).run())
            async with asyncio.timeout(60):
                while entries != await messages_in(second.journal):
                    await asyncio.sleep(0.02)
            assert comparing.cancel()


def comparison(list_erasures, *, refusal=""):
    """The comparison of an empty journal with one peer, and the ids that it appends."""
    appended = []

    async def append(records):
        appended.extend(record.id for record in records)
        return SimpleNamespace(reason=refusal)

    def answer(request):
        return list_erasures(request.after) if isinstance(request, ListErasures) else Digested(hours=())

    core = SimpleNamespace(replica=SimpleNamespace(own=B), in_sync=set_of(1, A, B))
    journal = AsyncMock(erased=set(), **{"hours.return_value": {}, "count_until.return_value": 0})
    return AntiEntropy(AsyncMock(core=core, append=append), journal, ScriptedPeers({A: answer})), appended


def erasure_page(*numbers):
    return ListedErasures(records=tuple(Record(0, ids.last_id(number), "", term=ERASURE) for number in numbers))


@in_virtual_time
async def test_the_missing_erasures_of_all_pages_are_copied():
    pages = {"": erasure_page(1), ids.last_id(1): erasure_page(2), ids.last_id(2): erasure_page()}
    comparing, appended = comparison(pages.get)
    await comparing.verify(ids.last_id(9))

    assert [ids.last_id(1), ids.last_id(2)] == appended


@in_virtual_time
async def test_a_comparison_fails_if_a_list_of_erasures_breaks_off():
    """Otherwise it could go on to copy an erased message from another replica."""
    comparing, _appended = comparison({"": erasure_page(1)}.get)

    with pytest.raises(StoreError, match="only some"):
        await comparing.verify(ids.last_id(9))


@in_virtual_time
async def test_a_comparison_fails_if_what_is_missing_cannot_be_stored():
    pages = {"": erasure_page(1), ids.last_id(1): erasure_page()}
    comparing, _appended = comparison(pages.get, refusal="the disk is full")

    with pytest.raises(StoreError, match="full"):
        await comparing.verify(ids.last_id(9))


NOW_MS = 1_000 * HOUR_MS


def recorded_comparison(hours_of_peer=lambda: ()):
    """The comparison of an empty journal with one peer that lists no messages, its journal, and its requests."""
    requests, journal = [], new_journal()

    def answer(request):
        requests.append(request)
        return Digested(hours=hours_of_peer()) if isinstance(request, Digest) else erasure_page()

    core = SimpleNamespace(replica=SimpleNamespace(own=B), in_sync=set_of(1, A, B), known_peers=list)
    comparing = AntiEntropy(AsyncMock(core=core), journal, ScriptedPeers({A: answer}), now_ms=lambda: NOW_MS)
    return comparing, journal, requests


@pytest.mark.parametrize(("later", "is_copied"), [(1, True), (2, False)], ids=["the same", "still changing"])
@in_virtual_time
async def test_an_hour_is_copied_up_to_the_bound_and_only_if_its_difference_lasts(later, is_copied):
    counts, until = iter([1, later]), ids.last_id(3 * HOUR_MS + 5)
    comparing, _, requests = recorded_comparison(lambda: (HourDigest(3, next(counts), 0),))
    await comparing.verify(until)

    assert is_copied == (ListEntries(after=ids.last_id(3 * HOUR_MS - 1), until=until) == requests[-1])


@in_virtual_time
async def test_all_hours_are_compared_at_first_and_daily_and_else_the_recent_ones_without_messages_in_flight(
    monkeypatch,
):
    monkeypatch.setattr(anti_entropy, "COMPARISONS_A_DAY", 2)
    comparing, _, requests = recorded_comparison()
    task = asyncio.create_task(comparing.run())
    await asyncio.sleep(3.5 * COMPARE_S)
    assert task.cancel()

    digests = [request for request in requests if isinstance(request, Digest)]
    assert [0, NOW_MS // HOUR_MS - RECENT_HOURS, 0] == [request.from_hour for request in digests]
    assert {ids.last_id(NOW_MS - IN_FLIGHT_MS)} == {request.until for request in digests}


@in_virtual_time
async def test_verify_fails_while_a_segment_stays_damaged():
    comparing, journal, _ = recorded_comparison()
    journal.repairs = AsyncMock(damaged={"1-hash.parquet"}, **{"ids.return_value": ("", ""), "spans.return_value": []})

    with pytest.raises(StoreError, match="damaged"):
        await comparing.handle(Verify(until=ids.last_id(NOW_MS)))


@in_virtual_time
async def test_the_steps_of_a_daily_comparison_join_without_a_gap_and_go_on_after_a_failure(monkeypatch):
    monkeypatch.setattr(anti_entropy, "COMPARISONS_A_DAY", 1)
    comparing, journal, _ = recorded_comparison()
    recent, until = NOW_MS // HOUR_MS - RECENT_HOURS, ids.last_id(NOW_MS - IN_FLIGHT_MS)
    journal.hour_after = AsyncMock(side_effect=[5, StoreError("the disk is busy"), recent])
    comparing.verify = AsyncMock()
    task = asyncio.create_task(comparing.run())
    await asyncio.sleep(3.5 * COMPARE_S)
    assert task.cancel()

    expected = [(ids.last_id(5 * HOUR_MS - 1), 0), (until, recent), (until, 5)]
    assert expected == [call.args for call in comparing.verify.call_args_list]


@in_virtual_time
async def test_a_comparison_of_recent_hours_lists_no_erasures_and_copies_only_within_the_hour_that_differs():
    comparing, _, requests = recorded_comparison(lambda: (HourDigest(3, 1, 0),))
    await comparing.verify(ids.last_id(NOW_MS), from_hour=2)

    assert not any(isinstance(request, ListErasures) for request in requests)
    assert ListEntries(after=ids.last_id(3 * HOUR_MS - 1), until=ids.last_id(4 * HOUR_MS - 1)) == requests[-1]


@in_virtual_time
async def test_an_erasure_that_arrives_by_replication_during_a_comparison_is_not_copied():
    journal = new_journal()
    pages = {"": erasure_page(1), ids.last_id(1): erasure_page()}
    core = SimpleNamespace(replica=SimpleNamespace(own=B), in_sync=set_of(1, A, B))
    peers = ScriptedPeers(
        {A: lambda request: pages[request.after] if isinstance(request, ListErasures) else Digested(hours=())}
    )
    comparing = AntiEntropy(AsyncMock(core=core), journal, peers)
    verifying = asyncio.create_task(comparing.verify(ids.last_id(9)))
    await asyncio.sleep(anti_entropy.SETTLE_S / 2)
    await erase_only_at(SimpleNamespace(journal=journal), [Message(ids.last_id(1), "")])

    assert 0 == (await verifying).repaired
    assert {A} == set(peers.asked)


@in_virtual_time
async def test_verify_looks_for_damage_and_counts_the_rebuilt_records():
    comparing, journal, _ = recorded_comparison()
    journal.repairs = AsyncMock(damaged=set())
    comparing.repair.repair_all = AsyncMock(return_value=3)

    assert 3 == (await comparing.handle(Verify(until=ids.last_id(NOW_MS)))).repaired
    journal.repairs.verify.assert_awaited_once()
