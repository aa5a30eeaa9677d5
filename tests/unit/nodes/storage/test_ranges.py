"""Tests of how cut-offs, keys and erasures combine: every journal with the same records shows the same messages."""

import itertools
import random

import pytest

from common.ids import last_id
from common.protocol.log_message import Message
from common.protocol.replication import CUTOFF, ERASURE, Record
from common.protocol.requests_and_replies import ReadSince
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import ABOVE_ALL, KEY_S, Range, SegmentLimits
from nodes.storage.write import retention
from tests.support.nodes.journals import (
    ORIGIN,
    check_journal,
    claim_of_key,
    commit_own,
    expire,
    messages_in,
    numbered_entries,
    range_of,
)
from tests.support.nodes.memory import MemoryJournal, MemoryTables, SealingJournal
from tests.support.nodes.replicas import new_journal
from tests.support.storage.commits import pull


async def journal_of(*ranges):
    """A journal that has committed these ranges, one after the other."""
    journal = new_journal()
    for part in ranges:
        await journal.commit([part], None)
    return journal


def keyed(origin, ms, text="secret", term=1):
    """A range with one message that has the key `k`."""
    return Range(origin, 0, 1, (Record(1, last_id(ms), text, "k", term),))


async def since(journal, position, limit=1_000):
    """A page of a reader by position."""
    return await Scanner(journal).since(ReadSince(position=position, limit=limit, each=True), journal.tables.vector, [])


@pytest.mark.slow
async def test_a_cutoff_removes_only_records_that_existed_when_it_was_made():
    """A message that was stored again meanwhile stays, and so does an older one that came later."""
    late, gone, again, new = numbered_entries(4)
    decider = await journal_of(first := range_of([gone, again, new]))
    cutoff = await commit_own(decider, await decider.plan_cutoffs(again.id))
    for order in itertools.permutations([first, cutoff, range_of([again, late], origin=12)]):
        journal = await journal_of(*order)
        joiner = await pull(new_journal(), journal)
        assert [late, again, new] == sorted(journal.tables.entries.values()) == sorted(joiner.tables.entries.values())
        await check_journal(journal)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "length"), [(2_000, 1), (40, 60_000)])
async def test_a_backlog_of_cutoffs_is_applied_in_small_transactions(count, length):
    """A replica that was away needs no room for one large transaction. Cut-offs do not pile up."""
    entries, removals = numbered_entries(count, "x" * length), []
    journal = await journal_of(range_of(entries))
    journal.engine.on_removed = removals.append
    await commit_own(journal, [retention.record_of(0, ORIGIN, upto, entries[upto - 1].id) for upto in (5, count - 1)])
    assert entries[-1:] == await messages_in(journal)
    await journal.engine.compactor.settle()

    assert 3 == len(removals)
    assert [entry.id for entry in entries[:-1]] == sorted(itertools.chain(*removals))
    assert entries[-1:] == await journal.get([entries[0].id, entries[-1].id])
    assert [(1,)] == journal.tables.query("SELECT count(*) FROM cutoffs")


@pytest.mark.parametrize("text", ["", "[]", '{"origin":11,"upto":99999999999999999999}'])
async def test_a_malformed_cutoff_removes_nothing(text):
    """Nor does it fail the commit."""
    journal = await journal_of(range_of(entries := numbered_entries(1)))
    await commit_own(journal, [Record(0, entries[0].id, text, term=CUTOFF)])
    assert 1 == len(journal.tables.entries)


async def test_a_reader_is_told_once_if_retention_has_removed_what_it_had_not_read():
    """Also by a replica that has only the gap so far. A reader that starts later has missed nothing."""
    old, older, *new = numbered_entries(6)
    journal = await journal_of(range_of([*new[:3], old, older, new[3]]))
    positions = (await since(journal, "")).positions
    await expire(journal, older.id)
    for replica in (journal, await journal_of(await journal.load(ORIGIN, 0, 6))):
        assert [True] * 4 + [False] * 2 == [(await since(replica, position)).truncated for position in positions]
        told, fresh = await since(replica, positions[0], 1), await since(replica, "", 1)
        assert not fresh.truncated
        assert not any([(await since(replica, position)).truncated for position in (told.next, *fresh.positions)])
    await expire(journal, new[0].id)
    assert not (await since(journal, told.next)).truncated
    await expire(journal, new[2].id)
    assert (await since(journal, told.next)).truncated


@pytest.mark.slow
async def test_keys_do_not_count_for_the_size():
    """They outlive their messages, so that a retry still gets its first id."""
    records = [Record(0, last_id(number), "x", f"key {number:036}") for number in range(1, 2_001)]
    await commit_own(journal := new_journal(), records)
    await journal.maintenance.forget_keys(KEY_S)
    assert 400_000 < journal.maintenance.key_bytes
    assert 0 == await expire(journal, ABOVE_ALL, above_bytes=410_000)
    assert 0 < await expire(journal, ABOVE_ALL, above_bytes=300_000) < 1_000
    assert records[0].id == (await claim_of_key(journal, records[0].key)).message_id
    await journal.maintenance.forget_keys(KEY_S + 3)
    assert 0 == journal.maintenance.key_bytes
    assert await claim_of_key(journal, records[0].key) is None


@pytest.mark.slow
@pytest.mark.parametrize("kind", [MemoryJournal, SealingJournal])
async def test_duplicates_are_merged_after_their_key_has_expired(kind):
    """A replica may be away for any time."""
    await (journal := kind(MemoryTables(), lambda: 9)).commit([keyed(1, 1)], None)
    await journal.maintenance.forget_keys(30 * KEY_S)
    await journal.commit([keyed(2, 2, term=2)], None)
    assert [last_id(2)] == list(journal.tables.entries)


@pytest.mark.slow
@pytest.mark.parametrize("erased_ms", [1, 2])
@pytest.mark.parametrize("knows_both", [True, False])
async def test_an_erasure_by_either_id_removes_the_message_everywhere(erased_ms, knows_both):
    """Whether or not the erasing replica knows the other id. Other texts and later uses of the key stay."""
    twins, others = [keyed(1, 1), keyed(2, 2, term=2)], [keyed(3, 3, "another text"), keyed(4, 2_000 * KEY_S)]
    eraser = await pull(new_journal(), await journal_of(*(twins if knows_both else [twins[erased_ms - 1]])))
    erasure = await commit_own(eraser, await eraser.plan_erasure(last_id(erased_ms)))
    for order in itertools.permutations([*twins, erasure]):
        journal = await journal_of(others[0], *order, others[1])
        assert [last_id(3), last_id(2_000 * KEY_S)] == list(journal.tables.entries)
        assert {last_id(1), last_id(2)} == journal.erased
        assert knows_both != bool(journal.maintenance.unannounced)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", [MemoryJournal, SealingJournal])
@pytest.mark.parametrize("order", [1, -1])
async def test_a_replica_that_drops_an_erased_twin_passes_on_its_id(kind, order):
    """The erasing side has the twin only from an import, without its key. It is gone there with the catch-up."""
    eraser, away = await journal_of(keyed(1, 1)), kind(MemoryTables(), lambda: 9)
    erasure = await commit_own(eraser, await eraser.plan_erasure(last_id(1)))
    await eraser.commit([Range(3, 0, 1, (Record(1, last_id(2), "secret"),))], None)
    for part in [keyed(2, 2), erasure][::order]:
        await away.commit([part], None)
    assert ["secret"] == eraser.tables.texts

    assert [] == (await pull(eraser, away)).tables.texts


@pytest.mark.slow
async def test_an_erasure_of_version_5_reaches_the_other_id():
    """It carries neither key nor fingerprint."""
    erasure = Range(3, 0, 1, (Record(1, last_id(1), "", term=ERASURE),))
    for order in itertools.permutations([keyed(1, 1), keyed(2, 2, term=2), erasure]):
        await (at_once := new_journal()).commit(order, None)
        assert [] == (await journal_of(*order)).tables.texts == at_once.tables.texts


@pytest.mark.slow
@pytest.mark.parametrize(("seeds", "sealing"), [(15, 0), (2, 2)])
async def test_journals_that_were_apart_converge(seeds, sealing):
    """Three journals store, expire, erase and copy at random; some seal after each commit, and one packs erasures."""
    for seed in range(seeds):
        chance, journals, erased = random.Random(seed), [new_journal() for _ in range(3 - sealing)], set()
        journals += [SealingJournal(MemoryTables(), itertools.count(1_000 * n + 1).__next__) for n in range(sealing)]
        journals[-1].engine.sizes = SegmentLimits(block_rows=1)
        journals[1].engine.sizes = SegmentLimits(unpacked_erasures=1, page_erasures=1)
        for _ in range(25):
            await journals[1].engine.compactor.packer.pack()
            (journal, other), ms = chance.sample(journals, 2), chance.randrange(1, 13)
            message = (
                Message(last_id(ms), f"text {ms % 4}", key=f"k{ms % 4}") if ms % 4 else Message(last_id(ms), str(ms))
            )
            match chance.choice(["store"] * 4 + ["copy", "copy", "expire", "erase"]):
                case "store":
                    await commit_own(journal, [Record.of(message, 0, chance.randrange(3))])
                case "copy":
                    await pull(journal, other)
                case "expire":
                    await expire(journal, message.id)
                case "erase" if erasures := await journal.plan_erasure(message.id):
                    await commit_own(journal, erasures)
                    erased.add(message.msg)
        for journal, other in itertools.permutations(journals, 2):
            await pull(journal, other)
        for journal in journals:
            await check_journal(journal)
            assert journals[0].tables.entries == journal.tables.entries, seed
        assert sorted(journal.tables.texts) == sorted(set(journal.tables.texts) - erased), seed
