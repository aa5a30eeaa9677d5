"""Idempotency keys and repeated ids in each place of a journal: rows, blocks and files."""

import pytest

from common.protocol.replication import Record
from nodes.storage.value_types import KEY_S, ClaimWithoutMessage, Range
from nodes.storage.write import commit
from tests.support.nodes.journals import ORIGIN, check_journal, claim_of_key, expire, range_of
from tests.support.storage.commits import new_journal
from tests.unit.nodes.storage.segments.journals import BEGIN_S, erase, everything, messages
from tests.unit.nodes.storage.tiers import in_each_tier

FIRST, SECOND, THIRD, FOURTH = messages(4)
TWIN = FIRST._replace(id=FOURTH.id)  # a retry, which another replica has stored under its own id


def keyed_range(keys_by_message, origin=ORIGIN):
    pairs = enumerate(keys_by_message.items(), 1)
    records = tuple(Record.of(message._replace(key=key), sequence) for sequence, (message, key) in pairs)
    return Range(origin, 0, len(records), records)


async def with_three_keys(tier):
    journal = new_journal(tier)
    await journal.commit([keyed_range({FIRST: "a", SECOND: "b", THIRD: "c"})], None)
    return journal


@in_each_tier
async def test_a_new_key_that_occurs_twice_in_one_commit_makes_one_message(tier):
    journal = new_journal(tier)
    await journal.commit([keyed_range({TWIN: "a", SECOND: "b", FIRST: "a"})], None)
    assert [FIRST, SECOND] == await everything(journal)
    assert FIRST.id == (await claim_of_key(journal, "a")).message_id


@pytest.mark.slow
@in_each_tier
async def test_a_twin_that_arrives_later_is_merged_and_its_id_stays_known(tier):
    journal = await with_three_keys(tier)
    await journal.commit([keyed_range({TWIN: "a"}, origin=12)], None)
    await journal.engine.compactor.settle()
    assert [FIRST, SECOND, THIRD] == await everything(journal)
    assert [] == await journal.lacking([FIRST, TWIN])
    assert [TWIN.id] == [record.id for record in (await journal.load(12, 0, 1)).records]
    await check_journal(journal)


@pytest.mark.slow
async def test_erasing_a_twin_erases_both_ids_and_keeps_the_key_without_a_hash():
    journal = await with_three_keys("files")
    await journal.commit([keyed_range({TWIN: "a"}, origin=12)], None)
    await journal.engine.compactor.settle()
    await erase(journal, [TWIN])
    assert [SECOND, THIRD] == await everything(journal)
    assert [FIRST.id, TWIN.id] == [record.id for record in await journal.removals("")]
    assert [TWIN.id] == [record.id for record in await journal.removals(FIRST.id)]
    assert "" == (await claim_of_key(journal, "a")).digest


async def test_an_erased_key_erases_a_late_twin_but_not_another_text():
    journal = await with_three_keys("blocks")
    await erase(journal, [FIRST])
    other = messages(5)[-1]
    await journal.commit([keyed_range({TWIN: "a", other: "a"}, origin=12)], None)
    await journal.engine.compactor.settle()
    assert [SECOND, THIRD, other] == await everything(journal)
    assert {TWIN.id} == set(journal.maintenance.unannounced)


async def test_erasing_a_message_leaves_the_claim_of_another_text_with_its_key():
    journal = await with_three_keys("rows")
    await journal.commit([keyed_range({FOURTH: "a"}, origin=12)], None)
    await erase(journal, [FOURTH])
    assert [FIRST, SECOND, THIRD] == await everything(journal)
    assert (await claim_of_key(journal, "a")).matches(FIRST)


@in_each_tier
async def test_a_key_outlives_its_message_until_it_is_a_day_old(tier):
    journal = await with_three_keys(tier)
    await expire(journal, THIRD.id)
    await journal.maintenance.forget_keys(BEGIN_S + KEY_S + 1)
    assert {"b", "c"} == (await journal.find_keys(["a", "b", "c"])).keys()


@in_each_tier
async def test_a_claim_says_whether_its_message_is_gone_so_that_a_retry_stores_it_again(tier):
    journal = await with_three_keys(tier)
    await expire(journal, FIRST.id)
    assert isinstance(await claim_of_key(journal, "a"), ClaimWithoutMessage)
    assert not isinstance(await claim_of_key(journal, "b"), ClaimWithoutMessage)


@in_each_tier
async def test_a_message_stays_until_the_last_of_its_records_has_expired(tier):
    journal = new_journal(tier)
    await journal.commit([range_of([FIRST, SECOND, THIRD])], None)
    cutoffs = await journal.plan_cutoffs(SECOND.id)
    await journal.commit([range_of([FIRST], origin=12)], None)
    await journal.engine.compactor.settle()
    await journal.commit([Range(13, 0, 1, tuple(cutoff._replace(sequence=1) for cutoff in cutoffs))], None)
    await journal.engine.compactor.settle()
    assert [FIRST, THIRD] == await everything(journal)
    await expire(journal, SECOND.id)
    assert [THIRD] == await everything(journal)


def test_only_a_few_small_plain_new_records_are_a_short_commit():
    many = messages(commit.SHORT_RECORDS)
    assert commit.is_short([range_of(many)])
    assert not commit.is_short([range_of(many), range_of([FIRST], origin=12)])
    assert not commit.is_short([range_of([FIRST], key="a")])
    assert not commit.is_short([range_of([FIRST._replace(msg="x" * commit.SHORT_CHARACTERS)])])
    assert not commit.is_short([Range(ORIGIN, 0, 1, (Record(1, FIRST.id, "", term=-1),))])
    assert not commit.is_short([range_of([FIRST])], last_sealed_id=FIRST.id)
    assert commit.is_short([range_of([SECOND])], last_sealed_id=FIRST.id)
