"""A message is stored once and stays erased, whichever of its records comes first and wherever the others are."""

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.replication import ERASURE, REPEATED
from nodes.storage.db import metadata_tables, schema
from nodes.storage.value_types import KEY_S
from tests.support.nodes.journals import claim_of_key, commit_own, packed_range, range_of
from tests.support.storage.commits import PACKING, erasure_without_key, hide_files
from tests.unit.nodes.storage.segments.journals import BEGIN_S, erase, everything, messages
from tests.unit.nodes.storage.tiers import (
    SIZES,
    check_settles_to,
    check_shows,
    holding,
    in_each_tier,
    in_rows_and_files,
    keyed,
    restarted,
    sent,
)

A, B, C, D, E = messages(5)
TWIN = A._replace(id=E.id)  # a retry of A, which another replica has stored under its own id
NEXT_DAY = A._replace(id=ids.first_id(1_000 * (BEGIN_S + KEY_S)))


# Repeated ids


async def test_records_up_to_the_vector_are_ignored_and_do_not_lower_it():
    journal = await holding("blocks", sent(11, A))
    await journal.commit([packed_range([E, B, C])], None)
    await journal.commit([sent(11, D)], None)

    await check_shows(journal, [A, B, C])
    assert {11: 3} == restarted(journal).opened.vector


@pytest.mark.slow
@in_each_tier
async def test_a_batch_that_repeats_an_id_adds_only_its_new_messages(tier):
    """Both origins can still be loaded whole."""
    first, second = sent(11, A, B), sent(12, B, C)
    journal = await holding(tier, first)
    await journal.commit([second], None)

    await check_shows(journal, [A, B, C])
    assert first == await journal.load(11, 0, 2)
    await check_settles_to(journal, [A, B, C])
    assert second == await journal.load(12, 0, 2)


async def test_a_listed_replica_may_repeat_a_recent_id_and_an_old_one_if_it_says_so():
    journal = await holding("files", sent(11, A, B))
    assert not journal.is_above_history(B.id)
    assert journal.is_above_history(C.id)
    await journal.commit([sent(12, B)], None, listed=[12])
    await journal.engine.update(lambda sql: metadata_tables.set_meta(sql, {metadata_tables.RECENT_AFTER: "100"}))
    await journal.commit([sent(12, A, after=1, term=REPEATED)], None, listed=[12])

    await check_settles_to(journal, [A, B])


@pytest.mark.slow
async def test_an_id_within_an_unreadable_file_is_committed_and_compared_when_the_file_is_back():
    journal, files = hide_files(await holding("files", sent(11, A, C)))
    await journal.commit([sent(12, A, B, C, D)], None)
    with pytest.raises(StoreError, match="missing"):
        await journal.engine.compactor.settle()
    await journal.engine.sealer.seal_all()
    assert 3 == (await journal.size()).sealed_messages, "only D may be sealed"

    journal.tables.folder.files.update(files)
    await check_settles_to(restarted(journal), [A, B, C, D])


async def test_a_peer_gets_every_alias_of_a_long_range():
    repeated = messages(101)
    journal = await holding("rows", range_of(repeated), sent(12, *repeated))
    assert sent(12, *repeated) == await journal.load(12, 0, 101)


# Keys


@in_each_tier
async def test_a_message_without_a_key_gets_that_of_its_second_record(tier):
    journal = await holding(tier, sent(11, A, B), sent(12, keyed(A)))
    await journal.commit([sent(13, keyed(TWIN))], None)

    await check_settles_to(journal, [A, B])
    assert "key" == (await journal.load(11, 0, 1)).records[0].key


@pytest.mark.slow
@in_each_tier
async def test_a_twin_of_a_higher_term_replaces_its_message_also_within_a_batch(tier):
    journal = await holding(tier, sent(11, keyed(A), B))
    await journal.commit([sent(12, keyed(C, "c"), keyed(TWIN), term=2)], None)

    await check_settles_to(journal, [B, C, TWIN])
    assert TWIN.id == (await claim_of_key(journal, "key")).message_id
    assert sent(11, keyed(A), B) == await journal.load(11, 0, 2)


@in_rows_and_files
async def test_a_key_joins_neither_another_text_nor_the_same_one_on_the_next_day(tier):
    """A sealed message stays in its file then."""
    journal = await holding(tier, sent(11, keyed(A)))
    sealed = (await journal.size()).sealed_messages
    await journal.commit([sent(12, keyed(B), keyed(NEXT_DAY))], None)

    await check_settles_to(journal, [A, B, NEXT_DAY])
    assert sealed == (await journal.size()).sealed_messages


@pytest.mark.slow
async def test_a_twin_is_merged_with_a_sealed_message_whose_key_is_forgotten():
    """Its replica was away for days. The merge waits while the file cannot be read."""
    journal = await holding("files", sent(11, keyed(A)))
    await journal.maintenance.forget_keys(BEGIN_S + 3 * KEY_S)
    journal, files = hide_files(journal)
    await journal.commit([sent(12, keyed(TWIN))], None)
    with pytest.raises(StoreError, match="missing"):
        await journal.engine.compactor.settle()

    journal.tables.folder.files.update(files)
    await check_settles_to(restarted(journal), [A])


async def test_an_import_of_a_merged_id_is_no_new_message_although_it_has_no_key():
    late_twin, early_twin = TWIN, B._replace(id=D.id)
    originals = sent(11, keyed(A, "a"), keyed(B, "b"))
    journal = await holding("rows", originals, sent(12, keyed(late_twin, "a")), sent(13, keyed(early_twin, "b")))
    await journal.commit([sent(14, late_twin, C)], None)
    journal = restarted(journal)
    await journal.commit([sent(15, late_twin, early_twin)], None)

    await check_shows(journal, [A, B, C])


@pytest.mark.parametrize("tier", ["rows", "blocks"])
async def test_a_batch_from_a_clock_that_is_days_ahead_makes_no_key_expire(tier):
    journal = await holding(tier, sent(11, keyed(A), B))
    ahead_ms = 1_000 * (BEGIN_S + 3 * KEY_S)
    await journal.commit([sent(12, keyed(C, "c"), keyed(D, "d"), arrived_ms=ahead_ms)], None)

    assert A.id == (await claim_of_key(journal, "key")).message_id


# Erasures


@pytest.mark.sampled
@pytest.mark.parametrize("tier", ["rows", "blocks"])
@pytest.mark.parametrize("is_erasure_first", [False, True])
async def test_a_message_and_its_erasure_may_come_in_one_commit(tier, is_erasure_first):
    journal = await holding(tier)
    ranges = [sent(11, A, B), sent(12, erasure_without_key(A))]
    await journal.commit(ranges[::-1] if is_erasure_first else ranges, None)

    await check_shows(journal, [B])


@pytest.mark.parametrize("sizes", [SIZES, PACKING], ids=["in rows", "packed"])
async def test_erasures_keep_their_messages_and_twins_out_of_later_batches(sizes):
    """Also after a restart, and when the key has expired. Each is passed on as it was made."""
    imported = keyed(A)._replace(topic="app")
    arrived_ms = 1_000 * (BEGIN_S + 2 * KEY_S)
    journal = await holding("blocks", sent(11, imported, arrived_ms=arrived_ms), sent(12, B), sizes=sizes)
    erasures = await commit_own(journal, await journal.plan_erasure(A.id, B.id))
    await journal.engine.compactor.packer.pack()
    journal = restarted(journal)
    assert erasures == await journal.load(erasures.origin, 0, 2)
    assert "" == (await claim_of_key(journal, "key")).digest

    await journal.commit([sent(13, B, C)], None)
    await journal.maintenance.forget_keys(BEGIN_S + 5 * KEY_S)
    await journal.commit([sent(14, keyed(D, "d"), keyed(TWIN), arrived_ms=arrived_ms)], None)
    await check_shows(journal, [C, D])
    assert {A.id, B.id, TWIN.id} == set(journal.erased)
    assert 3 == len(journal.erased)


async def test_an_erased_key_may_be_used_for_the_same_text_on_the_next_day():
    journal = await holding("rows", sent(11, keyed(A)))
    await erase(journal, [A])
    await journal.commit([sent(12, keyed(NEXT_DAY))], None)

    await check_shows(journal, [NEXT_DAY])


@in_each_tier
async def test_an_erasure_reaches_a_twin_that_its_maker_did_not_know(tier):
    """The twin's record becomes an erasure, so that other replicas learn its id."""
    arrived_ms = 1_000 * (BEGIN_S + 2 * KEY_S)
    maker = await holding("rows", sent(12, keyed(TWIN), arrived_ms=arrived_ms))
    journal = await holding(tier, sent(11, keyed(A), keyed(B, "b"), arrived_ms=arrived_ms))
    await commit_own(journal, await maker.plan_erasure(TWIN.id))

    await check_settles_to(journal, [B])
    assert [ERASURE, 0] == [record.term for record in (await journal.load(11, 0, 2)).records]
    assert {A.id} == set(journal.maintenance.unannounced)
    await erase(journal, [A])
    assert not journal.maintenance.unannounced


@pytest.mark.sampled
@in_rows_and_files
@pytest.mark.parametrize("erased", [A, TWIN], ids=["message", "twin"])
async def test_an_erasure_without_the_key_removes_a_merged_message_under_both_ids(tier, erased):
    journal = await holding(tier, sent(11, keyed(A), B), sent(12, keyed(TWIN)))
    await commit_own(journal, [erasure_without_key(erased)])
    assert [B] == await everything(journal)

    await check_settles_to(journal, [B])
    assert {A.id, TWIN.id} == set(journal.erased)


async def test_a_late_record_reveals_the_key_of_an_erased_id_and_so_erases_its_twins():
    """One twin is stored already, and one comes before that record in the same commit."""
    journal = await holding("rows", sent(11, keyed(TWIN), B), sent(12, erasure_without_key(A)))
    await journal.commit([sent(13, keyed(A._replace(id=D.id)), keyed(A))], None)

    await check_shows(journal, [B])


async def test_the_pages_of_claims_keep_no_hash_of_an_erased_text():
    journal = await holding("files", sent(11, keyed(A), keyed(B, "b")))
    await erase(journal, [A])

    paged = await journal.engine.look_up(lambda log: dict(log.segments.claims.find(log.sql, ["key", "b"])))
    assert "" == paged["key"].digest
    assert paged["b"].matches(B)


@pytest.mark.slow
@pytest.mark.parametrize("tier", ["blocks", "files"])
async def test_one_erased_text_among_many_is_enough_for_a_rewrite(tier):
    *others, last = messages(30)
    journal = await holding(tier, sent(11, *others, last))
    await erase(journal, [last])

    assert [(1,)] == journal.tables.query("SELECT urgent FROM segments")
    await check_shows(journal, others)


async def test_the_format_rises_with_what_earlier_versions_would_misread_and_never_falls():
    journal = await holding("rows", sent(11, A, B))

    def stored_format():
        return metadata_tables.meta(journal.tables.connection)["format"]

    assert schema.FORMAT == stored_format()
    await erase(journal, [A])
    assert schema.ERASURE_FORMAT == stored_format()
    journal.maintenance.sealing = True
    await journal.commit([sent(12, keyed(C))], None)
    assert schema.SEGMENT_FORMAT == stored_format()
    await journal.commit([sent(13, D._replace(topic="app"))], None)
    await erase(journal, [B])
    assert schema.DEFERRED_FORMAT == stored_format()
