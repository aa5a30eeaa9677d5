"""What a commit leaves to the compactor: screening, unresolved ids, stale segments, and their look-up."""

import pytest

from common import ids
from common.protocol.packed_batch import Packed
from common.protocol.read_position import Position
from common.protocol.replication import REPEATED, PackedRecords
from nodes.storage.db import metadata_tables, schema
from nodes.storage.log import messages_still_in_sqlite, pending_removals
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import ChangedError, LogWriter
from nodes.storage.segments import catalog, sealed_idempotency_keys
from nodes.storage.segments.catalog import Span, Tier
from nodes.storage.value_types import SAME_USE_MS, Cutoff, IdRange, Range, SegmentLimits, Unresolved
from nodes.storage.write import (
    duplicate_records,
    duplicate_screening,
    idempotency_keys,
    resolving_duplicates,
    retention,
)
from nodes.storage.write.duplicate_screening import Suspects
from tests.support.nodes.journals import commit_own
from tests.support.storage.commits import cutoff, erasure_without_key, hide_files
from tests.unit.nodes.storage.segments.entries import entry, id_of
from tests.unit.nodes.storage.segments.journals import everything, messages
from tests.unit.nodes.storage.tiers import check_settles_to, check_shows, holding, in_topic, keyed, sent

A, B, C, D, E, F = messages(6)
SPANS = [Span(11, 10, 20), Span(12, 0, 5)]


def writer_of(journal):
    return LogWriter(journal.tables.connection, journal.engine.segments)


def unresolved_in(journal):
    return pending_removals.unresolved_page(journal.tables.connection, "", 100)


def time_of(message):
    return ids.time_ms(message.id)


# Screening


@pytest.mark.slow
async def test_only_sealed_ids_and_keys_of_messages_are_suspects():
    journal = await holding("files", sent(11, keyed(B, "b"), keyed(D, "d")))
    log = Log(journal.tables.connection, journal.engine.segments)

    def screen(*ranges, listed=()):
        return duplicate_screening.screen(log, ranges, listed)

    assert not screen(sent(12, A, keyed(C, "c"), E))
    assert Suspects({B.id}, set()) == screen(sent(12, B, C))
    assert Suspects({D.id}, set()) == screen(sent(12, F, E, D, A), listed=[12])
    assert Suspects(set(), {"d"}) == screen(sent(12, keyed(E, "d")))
    assert not screen(sent(12, erasure_without_key(B)._replace(key="b"), cutoff(1, D)))
    packed = Packed.of([D.id, E.id], ["x", "y"], ["", ""], ["new", "b"])
    assert Suspects({D.id}, {"b"}) == screen(Range(12, 0, 2, PackedRecords(1, packed)))

    metadata_tables.set_meta(log.sql, {metadata_tables.RECENT_AFTER: "100"})
    assert not screen(sent(12, B), sent(12, keyed(D, "new"), term=2), listed=[12])
    assert Suspects({B.id}, set()) == screen(sent(12, B, term=REPEATED), listed=[12])
    assert Suspects({D.id}, set()) == screen(sent(12, B), sent(13, D), listed=[12])


async def test_everything_within_the_bounds_of_an_unreadable_file_is_a_suspect_and_stays_unresolved():
    """The claims of the file are not indexed yet, as after a restore."""
    journal = await holding("blocks")
    segment = entry(10, 20, keyed=2, first_key="b", last_key="d", last_key_ms=ids.time_ms(id_of(20)))
    writer_of(journal).add(segment, SPANS, [])
    incoming = [keyed(A._replace(id=id_of(second)), key) for second, key in zip((9, 10, 20, 21), "abde", strict=True)]

    suspects = await journal.engine.look_up(lambda log: duplicate_screening.screen(log, [sent(13, *incoming)], ()))
    assert {id_of(10), id_of(20)} == suspects.ids
    assert {"b", "d"} == suspects.keys

    outside, inside = Unresolved(id_of(9)), Unresolved(id_of(10), is_erased=True)
    with_key = Unresolved(id_of(21), "c", ids.time_ms(id_of(21)))
    findings = await journal.engine.look_up(lambda log: resolving_duplicates.look_up(log, [outside, inside, with_key]))
    assert [outside] == findings.entries
    assert "missing" in findings.failure


@pytest.mark.parametrize("has_claims", [False, True], ids=["not indexed", "forgotten"])
async def test_a_file_is_searched_for_keys_only_within_their_lifetime(has_claims):
    log = writer_of(await holding("blocks"))
    first_ms, last_ms = ids.time_ms(id_of(0)), ids.time_ms(id_of(9))
    segment = entry(0, 9, keyed=2, first_key="b", last_key="d", last_key_ms=last_ms, has_claims=has_claims)
    log.add(segment, SPANS, [])
    assert ([] if has_claims else [segment]) == idempotency_keys.unindexed(log, ["c"], first_ms, first_ms)
    sealed_idempotency_keys.note_forgotten(log.sql, last_ms)

    for made_ms in (first_ms - SAME_USE_MS, first_ms, last_ms + SAME_USE_MS):
        assert [segment] == idempotency_keys.unindexed(log, ["c"], made_ms, made_ms)
    for made_ms in (first_ms - SAME_USE_MS - 1, last_ms + SAME_USE_MS + 1):
        assert [] == idempotency_keys.unindexed(log, ["c"], made_ms, made_ms)
    assert [segment] == idempotency_keys.unindexed(log, ["c"], 0, 2 * last_ms)
    for wanted, count in (("ab", 1), ("de", 1), ("ae", 1), ("a", 0), ("e", 0)):
        assert count == len(idempotency_keys.unindexed(log, list(wanted), first_ms, first_ms)), wanted


async def test_a_commit_defers_only_its_suspects_and_they_wait_as_rows():
    journal = await holding("files", sent(11, A, keyed(B)))
    twin = B._replace(id=D.id)
    await journal.commit([sent(12, A, C, keyed(twin))], None)
    assert [Unresolved(A.id), Unresolved(D.id, "key", time_of(D))] == unresolved_in(journal)

    log = journal.tables.view()
    assert {"": 2} == messages_still_in_sqlite.held_back(log)
    assert {12: 1} == messages_still_in_sqlite.first_sequences(log, {})
    assert {12: 2} == messages_still_in_sqlite.first_sequences(log, {}, only_resolved=True)
    assert {12: 3} == messages_still_in_sqlite.first_sequences(log, {12: 2})
    assert messages_still_in_sqlite.unresolved_rows_fit_segment(log, SegmentLimits(segment_rows=2))
    assert not messages_still_in_sqlite.unresolved_rows_fit_segment(log, SegmentLimits(segment_rows=1))
    assert not messages_still_in_sqlite.unresolved_rows_fit_segment(log, SegmentLimits(segment_bytes=1))

    await check_settles_to(journal, [A, B, C])
    assert [] == unresolved_in(journal)
    assert not messages_still_in_sqlite.unresolved_rows_fit_segment(journal.tables.view(), SegmentLimits())


async def test_an_erasure_above_all_segments_is_deferred_only_if_it_has_a_key():
    """A sealed twin may have that key."""
    journal = await holding("blocks", sent(11, A, B), sent(12, C), sent(13, keyed(D)))
    await commit_own(journal, await journal.plan_erasure(B.id, C.id, D.id))
    assert [Unresolved(B.id, is_erased=True), Unresolved(D.id, "key", time_of(D), True)] == unresolved_in(journal)


async def test_an_entry_that_has_grown_since_its_look_up_stays_unresolved():
    journal = await holding("rows")
    log = writer_of(journal)
    log.defer([])
    assert schema.FORMAT == metadata_tables.meta(log.sql)["format"]
    with_key, erased = Unresolved(A.id, "key", 5), Unresolved(B.id, is_erased=True)
    log.defer([with_key, erased])
    assert schema.DEFERRED_FORMAT == metadata_tables.meta(log.sql)["format"]

    log.defer([Unresolved(A.id, is_erased=True), Unresolved(B.id, "other", 7)])
    log.resolve([with_key, erased])
    grown = [Unresolved(A.id, "key", 5, True), Unresolved(B.id, "other", 7, True)]
    assert grown == unresolved_in(journal)
    log.resolve(grown[:1])
    assert grown[1:] == unresolved_in(journal)


async def test_an_erased_text_is_found_in_a_readable_file_although_another_file_holds_up_its_entry():
    journal = await holding("files", sent(11, A, B, C))
    writer_of(journal).add(entry(0, 9), [], [])
    entries = [Unresolved(B.id, is_erased=True), Unresolved(C.id)]
    findings = await journal.engine.look_up(lambda log: resolving_duplicates.look_up(log, entries))

    assert [] == findings.entries
    assert [B.id] == [copy.stored.record.id for copy in findings.copies]


async def test_a_reader_by_position_gets_a_repeated_message_while_its_sealed_copy_is_unreadable():
    journal, _ = hide_files(await holding("files", sent(11, A, C)))
    await journal.commit([sent(12, D)], None)
    writer_of(journal).defer([Unresolved(B.id)])
    await journal.commit([sent(12, B, after=1)], None)

    records = await journal.short_read(lambda snapshot: list(snapshot.records([12], {}, {12: 2})))
    assert [D.id, B.id] == [stored.record.id for *_, stored in records]


# Cut-offs


@pytest.mark.parametrize(
    ("second", "covers_all"),
    [
        (Cutoff(12, 5, id_of(9), "app"), True),
        (Cutoff(12, 4, id_of(9), "app"), False),
        (Cutoff(12, 5, id_of(8), "app"), False),
        (Cutoff(13, 5, id_of(9), "app"), False),
        (Cutoff(12, 5, id_of(9), ""), False),
    ],
)
def test_a_segment_expires_unread_only_if_each_of_its_origins_is_covered(second, covers_all):
    cutoffs = [Cutoff(11, 20, id_of(9), "app"), second]
    assert covers_all == pending_removals.covers_all(cutoffs, entry(5, 9, topic="app"), SPANS)


@pytest.mark.parametrize(
    ("decision", "reaches"),
    [
        (Cutoff(11, 11, id_of(5), "app"), True),
        (Cutoff(11, 10, id_of(5), "app"), False),
        (Cutoff(11, 11, id_of(4), "app"), False),
        (Cutoff(11, 11, id_of(5), ""), False),
    ],
)
async def test_a_cutoff_reaches_a_segment_from_its_first_record_and_id_on(decision, reaches):
    journal = await holding("rows", sent(13, retention.record_of(0, *decision)))
    cutoffs = pending_removals.cutoffs_within(journal.tables.connection, entry(5, 9, topic="app"), SPANS)
    assert ([decision] if reaches else []) == cutoffs


async def test_a_cutoff_that_another_node_has_exceeded_is_left_out_and_the_highest_bound_is_kept_by_topic():
    decisions = [cutoff(5, B), cutoff(4, B), cutoff(3, D), cutoff(2, A, topic="app"), cutoff(1, A, origin=12)]
    journal = await holding("rows", *(sent(origin, record) for origin, record in enumerate(decisions, 20)))
    sql = journal.tables.connection

    in_default = [Cutoff(11, 5, B.id), Cutoff(11, 3, D.id)]
    assert in_default == pending_removals.cutoffs_of_origins(sql, [11], "")
    assert [*in_default, Cutoff(11, 2, A.id, "app"), Cutoff(12, 1, A.id)] == pending_removals.cutoffs_of_origins(
        sql, [11, 12]
    )
    assert [D.id, A.id, ""] == [retention.highest_bound(sql, topic) for topic in ("", "app", "other")]


async def test_a_peer_gets_the_highest_of_the_cutoffs_that_end_at_one_record():
    journal = await holding("rows", sent(11, A, B), sent(12, cutoff(2, B)), sent(13, cutoff(2, C)))
    assert sent(11, cutoff(2, C), after=1).records == (await journal.load(11, 0, 2)).records


async def test_forgetting_includes_earlier_cutoffs_and_is_planned_while_any_record_is_uncovered():
    """The earlier cut-off has a higher id than the row that is left."""
    journal = await holding("blocks", sent(11, *in_topic("app", E, F)), sent(11, *in_topic("app", A), after=2))
    await commit_own(journal, [cutoff(2, F, topic="app")])

    assert [cutoff(3, F, topic="app")] == await journal.plan_forgetting("app", Position({11: 3}).text())
    assert [] == await journal.plan_forgetting("app", Position({11: 2}).text())


async def test_one_transaction_applies_a_limited_part_of_several_cutoffs(monkeypatch):
    monkeypatch.setattr(retention, "EXPIRE_MESSAGES", 2)
    journal = await holding("rows", sent(11, A, B), sent(12, C, D), sent(13, E, F))
    await commit_own(journal, [cutoff(2, F, origin=origin) for origin in (11, 12, 13)])
    assert 2 == (await journal.size()).messages
    assert journal.engine.cache.expiring
    await check_shows(journal, [])

    await journal.maintenance.apply_cutoffs()
    assert 0 == (await journal.size()).messages
    assert not journal.engine.cache.expiring
    assert [] == journal.tables.query("SELECT * FROM hours")


# The catalog


@pytest.mark.parametrize("tier", [Tier.FILE, Tier.OBJECT])
async def test_each_change_of_a_segment_updates_the_sums_and_is_noted_for_merges(tier):
    journal = await holding("blocks")
    log, segment = writer_of(journal), entry(0, 9, 4, topic="app")
    name = f"history/{segment.name}" if tier is Tier.OBJECT else segment.name

    def check(visible):
        assert {"app": {IdRange(id_of(0), id_of(9))}} == log.segments.changed[tier].take()
        assert sum(visible) == catalog.all_messages(log.sql)
        assert sum(visible) == sum(count for _, count, _ in catalog.hours(log.sql, name))
        listed = catalog.find(log.sql, name)
        assert bytes(visible) == (listed.visible() if listed else b"")

    log.add(segment._replace(name=name), SPANS, [(1, 4, 40)])
    check([1, 1, 1, 1])
    assert schema.HAS_TOPICS in metadata_tables.meta(log.sql)
    log.hide(name, [1], [(1, 1, 10)])
    check([1, 0, 1, 1])
    log.hide_all(name)
    check([0, 0, 0, 0])
    log.show(name, [range(0, 3, 2), [3]], [(1, 3, 30)])
    check([1, 0, 1, 1])
    assert not log.segments.needs_sweep
    log.drop(name)
    check([])
    assert log.segments.needs_sweep
    with pytest.raises(ChangedError, match="removed"):
        log.hide_all(name)


@pytest.mark.slow
async def test_a_segment_is_stale_until_each_of_its_cutoffs_is_applied():
    log, segment = writer_of(await holding("blocks")), entry(0, 9)
    log.add(segment, SPANS, [(1, 100, 7)])
    assert not log.flag_stale(Cutoff(13, 20, id_of(9)))
    assert log.flag_stale(Cutoff(11, 20, id_of(9)))
    log.add_stale(segment.name, 2)
    log.hide_all(segment.name)
    log.add_stale(segment.name, -1)

    assert 2 == catalog.find(log.sql, segment.name).stale
    assert [] == log.sql.execute("SELECT * FROM hours").fetchall()


# Aliases


@pytest.mark.parametrize("tier", ["rows", "blocks"])
async def test_each_record_of_a_merged_message_keeps_its_own_id_term_and_arrival_time(tier):
    twin = A._replace(id=E.id)
    sends = [
        sent(11, keyed(A), B),
        sent(12, keyed(twin), term=3, arrived_ms=time_of(F)),
        sent(13, keyed(twin), term=1, arrived_ms=time_of(F)),
        sent(14, keyed(A._replace(id=C.id)), term=2, arrived_ms=time_of(D)),
    ]
    journal = await holding(tier, *sends)

    assert [B, twin] == await everything(journal)
    for part in sends:
        assert part == await journal.load(part.origin, 0, part.upto)
    log = journal.tables.view()
    assert {part.records[0] for part in sends} == {record for _, record in duplicate_records.records_of(log, C.id)}
    assert [E.id, A.id, C.id] == duplicate_records.ids_of(log, C.id)
    assert [A.id, C.id] == duplicate_records.merged_between(log, A.id, C.id)
    assert [(13, 1)] == duplicate_records.with_id(log, E.id)
    assert E.id == duplicate_records.message_of(log, 14, 1)
    assert "" == duplicate_records.message_of(log, 11, 2)
    assert duplicate_records.exist_within(log, Span(11, 0, 1))
    assert not duplicate_records.exist_within(log, Span(11, 1, 2))
    assert duplicate_records.exist_between(log, E.id, E.id)
    assert not duplicate_records.exist_between(log, A.id, D.id)


async def test_an_import_of_a_twin_is_passed_on_with_the_arrival_time_of_its_key():
    twin = A._replace(id=E.id)
    original = sent(12, keyed(twin), arrived_ms=time_of(F))
    journal = await holding("rows", sent(11, keyed(A)), original, sent(13, twin, term=REPEATED))

    assert original.records == (await journal.load(13, 0, 1)).records
    assert 2 == journal.last_arrival()


async def test_a_commit_of_only_aliases_keeps_the_last_arrival_number():
    journal = await holding("rows", sent(11, A, B), sent(12, A))
    assert 2 == journal.last_arrival()


@pytest.mark.parametrize("extra", [{"term": REPEATED}, {"arrived_ms": 5}], ids=["term", "arrival time"])
async def test_a_message_without_a_key_is_stored_without_term_and_arrival_time(extra):
    journal = await holding("blocks", sent(11, A, B, **extra))
    assert sent(11, A, B) == await journal.load(11, 0, 2)


async def test_an_id_that_an_earlier_version_has_merged_returns_only_as_a_twin():
    journal = await holding("rows", sent(11, keyed(A)))
    twin = A._replace(id=D.id)
    journal.engine.cache.superseded = frozenset({B.id, C.id, twin.id})
    await journal.commit([sent(12, B, keyed(C, "unknown"), keyed(twin), E)], None)

    assert [A, E] == await everything(journal)
    assert [twin.id, E.id] == [record.id for record in (await journal.load(12, 0, 4)).records]


async def test_two_ranges_of_one_origin_in_a_commit_continue_each_other():
    journal = await holding("rows", sent(11, A))
    await journal.commit([sent(11, B, C, after=1), sent(11, D, after=1)], None)

    assert [A, B, C] == await everything(journal)
    assert {11: 3} == journal.tables.vector


async def test_a_removal_in_a_topic_keeps_versions_without_topics_out_although_it_has_no_row():
    journal = await holding("rows", sent(11, A, cutoff(1, A, origin=12, topic="app")))
    assert schema.DEFERRED_FORMAT == metadata_tables.meta(journal.tables.connection)["format"]
