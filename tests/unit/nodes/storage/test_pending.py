"""Cut-offs and erasures hold from their commit on, before the compactor has applied them, and reach no further."""

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message
from common.protocol.read_position import Position
from common.protocol.replication import ERASURE, Record
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.writer import ChangedError
from nodes.storage.segments import catalog
from nodes.storage.value_types import HOUR_MS
from nodes.storage.write import retention
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import check_journal, commit_own
from tests.support.storage.commits import cutoff
from tests.unit.nodes.storage.segments.journals import erase, everything
from tests.unit.nodes.storage.tiers import (
    LAST_ID,
    check_settles_to,
    check_shows,
    holding,
    in_each_tier,
    in_rows_and_files,
    in_topic,
    keyed,
    restarted,
    sent,
)

HOUR = 497_000
ALL = [Message(ids.first_id(HOUR * HOUR_MS + number * HOUR_MS // 2), f"text {number}") for number in range(6)]
A, B, C, D, E, F = ALL  # two in each hour


@pytest.fixture
def one_row_at_a_time(monkeypatch):
    """A commit removes one of the rows that its cut-off covers, and leaves the others pending."""
    monkeypatch.setattr(retention, "EXPIRE_MESSAGES", 1)


@in_each_tier
@pytest.mark.usefixtures("one_row_at_a_time")
async def test_every_read_applies_a_pending_cutoff(tier):
    """It ends within an hour, and spares older messages of another origin and of another topic."""
    (other_topic,) = in_topic("app", B)
    journal = await holding(tier, sent(11, C, D, E, F), sent(11, other_topic, after=4), sent(12, A))
    await commit_own(journal, [cutoff(5, E)])
    journal = restarted(journal)
    left = [A, other_topic, F]

    await check_shows(journal, left)
    assert left == bare(await journal.get([message.id for message in ALL]))
    assert {message.id for message in left} == await journal.known_ids([message.id for message in ALL])
    assert [F, other_topic, A] == bare((await journal.arrivals(0, 6))[0])
    assert other_topic.id == await journal.newest_bound(1)

    async def hourly_counts(first, last, topics=None):
        totals = await journal.short_read(lambda snapshot: snapshot.hourly_counts(first, last), topics)
        return [(hour, messages) for hour, messages, _ in totals]

    assert [(HOUR + 2, 1)] == await hourly_counts(HOUR + 2, HOUR + 2)
    assert [] == await hourly_counts(HOUR + 1, HOUR + 1)
    assert [(HOUR, 1)] == await hourly_counts(0, HOUR + 2, ("app",))
    assert 2 == await journal.count_until(HOUR, E.id)
    await check_settles_to(journal, left)
    assert 3 == (await journal.size()).messages
    await check_journal(journal)


@pytest.mark.slow
async def test_a_cutoff_reaches_a_file_that_begins_with_its_last_record():
    journal = await holding("files", sent(11, A, B), sent(11, C, D, after=2))
    await commit_own(journal, [cutoff(3, C)])

    await check_shows(journal, [D])
    await check_settles_to(journal, [D])


async def test_a_file_that_has_expired_as_a_whole_is_not_read():
    journal = await holding("files", sent(11, A, B))
    journal.tables.folder.files.clear()
    journal = restarted(journal)
    await journal.commit([sent(11, C, after=2), sent(12, cutoff(2, B))], None)

    await check_shows(journal, [C])
    assert [C] == bare((await journal.arrivals(0, 3))[0])


async def test_counts_within_an_hour_leave_out_a_sealed_message_whose_erasure_is_pending():
    later = [Message(ids.first_id(ids.time_ms(B.id) + number), "later") for number in (1, 2)]
    journal = await holding("files", sent(11, A, B), sent(11, *later, C, after=2))
    assert 2 == await journal.count_until(HOUR, B.id)
    await commit_own(journal, await journal.plan_erasure(later[0].id))

    await check_shows(journal, [A, B, later[1], C])
    assert 2 == await journal.count_until(HOUR, B.id)
    assert [4] == [record.sequence for record in (await journal.load(11, 2, 4)).records]


@pytest.mark.sampled
@in_each_tier
@pytest.mark.usefixtures("one_row_at_a_time")
@pytest.mark.parametrize("origin", [11, 12], ids=["same origin", "other origin"])
async def test_a_message_that_was_sent_again_after_a_decision_survives_it(tier, origin):
    again = sent(origin, C, after=3)
    journal = await holding(tier, sent(11, A, B, C), again)
    await commit_own(journal, [cutoff(3, C)])

    await check_shows(journal, [C])
    await check_settles_to(journal, [C])
    assert again == await journal.load(origin, 3, 4)
    await commit_own(journal, [cutoff(4, C, origin=origin)])
    await check_settles_to(journal, [])


@pytest.mark.slow
async def test_a_message_whose_alias_has_expired_first_expires_with_its_sealed_record():
    journal = await holding("files", sent(11, A, B), sent(12, A))
    await commit_own(journal, [cutoff(1, A, origin=12)])
    assert [] == [record for record in (await journal.load(12, 0, 1)).records if record.term >= 0]
    await check_shows(journal, [A, B])

    await commit_own(journal, [cutoff(1, A)])
    await check_settles_to(journal, [B])


@in_rows_and_files
async def test_a_twin_is_shown_under_its_own_id_once_its_message_has_expired(tier):
    twin = A._replace(id=C.id)
    journal = await holding(tier, sent(11, keyed(A), B), sent(12, keyed(twin)))
    await commit_own(journal, [cutoff(2, B)])

    await check_settles_to(journal, [twin])


@pytest.mark.sampled
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("in_one_commit", [False, True])
async def test_cutoffs_that_come_before_their_records_each_remove_what_they_cover(restarts, in_one_commit):
    """One reaches more records, and the other higher ids. An erasure among those records is not removed."""
    journal, bounds = await holding("rows", sent(11, B), sent(13, F)), []
    journal.watch_removals(set, bounds.append)
    decisions = [sent(12, cutoff(5, B)), sent(12, cutoff(1, E), after=1), sent(14, cutoff(1, A))]
    for ranges in [decisions] if in_one_commit else [[decision] for decision in decisions]:
        await journal.commit(ranges, None)
    assert E.id == max(bounds)

    journal = restarted(journal) if restarts else journal
    old_id = ids.first_id(1_000)
    await journal.commit([sent(11, A, C, Record(0, old_id, "", term=ERASURE), after=1)], None)
    assert 2 == (await journal.size()).messages
    await check_shows(journal, [C, F])
    assert old_id in journal.erased


async def test_a_cutoff_with_more_records_but_lower_ids_does_not_replace_an_earlier_one():
    journal = await holding("rows", sent(12, cutoff(1, C), cutoff(3, A)), sent(11, B, A, C))
    await check_shows(journal, [C])


async def test_a_reader_is_told_only_of_the_cutoffs_that_it_has_not_passed_in_its_topics():
    journal = await holding(
        "rows", sent(11, A, B, *in_topic("app", C)), sent(12, cutoff(2, B), cutoff(3, C, topic="app"))
    )

    async def gaps(got, topics):
        return await journal.short_read(lambda snapshot: snapshot.gaps_ahead([11], {11: got}), topics)

    assert [(11, 2, B.id)] == await gaps(1, ("",))
    assert [] == await gaps(2, ("",))
    assert [(11, 3, C.id)] == await gaps(1, ("app",))


# Plans


@in_rows_and_files
@pytest.mark.usefixtures("one_row_at_a_time")
async def test_retention_does_not_decide_again_about_what_is_pending(tier):
    journal = await holding(tier, sent(11, A, B, C, D))
    await commit_own(journal, [cutoff(4, C)])
    assert [] == await journal.plan_cutoffs(C.id)
    assert [cutoff(4, D)] == await journal.plan_cutoffs(D.id)


async def test_retention_passes_an_unreadable_file_and_fails_only_if_nothing_else_is_due():
    journal = await holding("files", sent(11, A, C, E))
    journal.tables.folder.files.clear()
    journal = restarted(journal)
    await commit_own(journal, [cutoff(3, A)])
    with pytest.raises(StoreError, match="missing"):
        await journal.plan_cutoffs(C.id)

    assert [cutoff(3, E)] == await journal.plan_cutoffs(E.id)


async def test_one_decision_covers_a_limited_number_of_files(monkeypatch):
    monkeypatch.setattr(retention, "EXPIRE_SEGMENTS", 2)
    journal = await holding("blocks", sent(11, A, B), sent(11, C, D, after=2), sent(11, E, F, after=4))
    assert [cutoff(4, D)] == await journal.plan_cutoffs(LAST_ID)


async def test_forgetting_reaches_what_retention_has_left_and_nothing_beyond_the_position():
    """Retention has covered all three records, but only the lowest id."""
    journal = await holding("rows", sent(11, *in_topic("app", A, B, C)), sent(12, cutoff(3, A, topic="app")))
    await commit_own(journal, await journal.plan_forgetting("app", Position({11: 2}).text()))

    assert in_topic("app", C) == await everything(journal)


# Jobs that have read a state which a removal has changed since


async def test_rows_are_not_handed_over_to_a_file_if_one_was_erased_since_they_were_read():
    journal = await holding("rows", sent(11, A, B))
    _, step = await journal.engine.in_background(lambda log: messages_still_in_sqlite.read(log, "", 0, 2))
    await erase(journal, [A])

    assert not await journal.engine.in_transaction(lambda log: log.release_rows(step))
    await check_shows(journal, [B])


async def test_a_block_that_has_changed_since_a_job_read_it_is_not_replaced():
    journal = await holding("blocks", sent(11, A, B))
    blocks = await journal.engine.in_background(lambda log: list(log.overlapping("", LAST_ID)))
    await erase(journal, [A])

    assert not await journal.engine.in_transaction(lambda log: log.release_blocks(blocks))
    with pytest.raises(ChangedError):
        await journal.engine.in_transaction(lambda log: log.require_unchanged(blocks))
    await check_shows(journal, [B])


@pytest.mark.usefixtures("one_row_at_a_time")
async def test_rows_that_are_sealed_while_their_cutoff_is_pending_stay_expired():
    journal = await holding("rows", sent(11, A, B, C, D))
    await commit_own(journal, [cutoff(4, C)])
    journal.maintenance.sealing = True
    await journal.engine.sealer.seal()

    await check_shows(journal, [D])
    await check_settles_to(journal, [D])
    assert [] == await journal.engine.in_background(lambda log: list(catalog.stale(log.sql)))
