"""Tests of erasures in bulk and in topics."""

import pytest

from nodes.storage.maintenance.throttling import BURST_IDS, HELD_S, QUIET_S, RewritePace
from tests.support.nodes.journals import check_journal, commit_own
from tests.support.nodes.memory import MemoryTables
from tests.support.storage.commits import records
from tests.unit.nodes.storage.segments.journals import TINY, everything, messages, sealed_ids, sealing
from tests.unit.nodes.storage.tiers import journal_on


@pytest.mark.slow
@pytest.mark.parametrize("keyed", [False, True])
@pytest.mark.parametrize("sealed", [False, True])
async def test_a_forbidden_message_looks_like_a_missing_one_also_when_it_is_erased(keyed, sealed):
    """A replica that loads the erasure learns its topic, too."""
    plain, web, internal = messages(3)
    wanted = [plain.id, web.id, internal.id]
    journal, replica = (journal_on(MemoryTables(), seals=True, sizes=TINY) for _ in range(2))
    for entry, topic in ((plain, ""), (web, "web"), (internal, "_erasures")):
        await commit_own(journal, records([entry], topic, keyed=keyed))
    if sealed:
        await journal.engine.sealer.seal_all()

    async def planned(at):
        plans = [await at.plan_erasure(*wanted, topics=topics) for topics in (None, ("",), ("web",), ())]
        return [sorted(record.id for record in plan) for plan in plans]

    expected = [[plain.id, web.id], [plain.id], [web.id], []]
    assert expected == await planned(journal)
    erased = await commit_own(journal, await journal.plan_erasure(*wanted))
    await replica.commit([await journal.load(erased.origin, 0, erased.upto)], None)
    assert expected == await planned(journal)
    assert expected == await planned(replica)


@pytest.mark.slow
async def test_one_batch_erases_messages_of_every_kind(tmp_path):
    """They may be sealed or not, and have a key, a second record or neither."""
    entries, path = messages(24), tmp_path / "journal"
    with sealing(path) as journal:
        for part in (entries[:12], entries[12:]):
            await journal.engine.sealer.seal_all()
            await commit_own(journal, records(part[:8]) + records(part[8:], keyed=True))
            await commit_own(journal, records(part[:4]))
        await commit_own(journal, await journal.plan_erasure(*(entry.id for entry in entries[::2])))

        kept = [entry.id for entry in entries[1::2]]
        assert kept == [message.id for message in await everything(journal)]
        await journal.engine.compactor.compact()
        await check_journal(journal)
        assert kept == [message.id for message in await everything(journal)]
        assert kept == sealed_ids(path)


@pytest.mark.slow
async def test_a_segment_is_rewritten_once_for_all_batches(tmp_path):
    """Background rewrites wait while batches arrive."""
    entries, path = messages(80), tmp_path / "journal"
    with sealing(path, TINY._replace(segment_rows=80, group_rows=40, step_rows=80)) as journal:
        await commit_own(journal, records(entries))
        await journal.engine.sealer.seal_all()
        for batch in (entries[0::4], entries[1::4]):
            await commit_own(journal, await journal.plan_erasure(*(entry.id for entry in batch)))
            await journal.engine.compactor.settle()
            await journal.engine.compactor.rewrite(is_background=True)
        assert 80 == len(sealed_ids(path))
        await journal.engine.compactor.compact()
        assert 40 == len(sealed_ids(path))


def test_rewrites_wait_for_a_burst_but_not_for_a_single_erasure_or_for_ever():
    """A later burst is waited for again."""
    erased = [0]
    pace = RewritePace(lambda: erased[0])

    def waits(now_s, more):
        erased[0] += more
        return pace.must_wait(now_s)

    assert [False, True, False] == [waits(0, 1), waits(1, BURST_IDS), waits(1 + QUIET_S, 0)]
    assert [True, True, False] == [waits(10 + share * HELD_S, BURST_IDS) for share in (0, 0.5, 1)]
    assert waits(10 * HELD_S, BURST_IDS)
