"""Tests of nodes.storage.db: the small tables of a journal, their checksums and upgrades, and the writer's cache."""

import sqlite3
from contextlib import closing

import pytest

from common import ids
from nodes.storage.db import checksums, metadata_tables, packed_erasure_records, schema
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.metadata_tables import NEAR_ROWS, Version
from nodes.storage.db.packed_erasure_records import ErasureIndex, Tombstone
from nodes.storage.db.writer_cache import ErasedIds, read_cache
from nodes.storage.log import message_totals, tombstones
from nodes.storage.log.reader import Log
from nodes.storage.migrations import journal_upgrade
from nodes.storage.segments import catalog
from nodes.storage.segments.file_state_across_threads import Segments
from tests.support.nodes.memory import MemoryTables
from tests.unit.nodes.storage.segments.entries import entry, id_of
from tests.unit.nodes.storage.segments.journals import messages
from tests.unit.nodes.storage.tiers import holding, journal_on, sent

A, B, C, D, E = map(id_of, range(5))


@pytest.fixture(scope="module")
def empty():
    return journal_on(MemoryTables(), seals=False).tables


@pytest.fixture
def sql(empty):
    """The tables of a new journal. Changes do not maintain their checksums."""
    copy = empty.backup()
    with closing(copy.connection):
        yield copy.connection


@pytest.fixture
def plain():
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute("CREATE TABLE t (value UNIQUE)")
        yield connection


@pytest.mark.parametrize("count", [0, 1, 10, 11, 100, 123])
def test_many_rows_are_inserted_in_order_and_counted(plain, count):
    rows = [(number,) for number in range(count)]
    inserted, last_rowid = metadata_tables.insert_many(plain, "INSERT INTO t", rows)

    assert count == inserted
    assert count == last_rowid
    assert rows == plain.execute("SELECT value FROM t ORDER BY rowid").fetchall()


def test_ignored_rows_count_neither_as_inserted_nor_as_the_last(plain):
    metadata_tables.insert_many(plain, "INSERT INTO t", [("old",)])
    assert (0, 0) == metadata_tables.insert_many(plain, "INSERT OR IGNORE INTO t", [("old",)])
    assert (1, 2) == metadata_tables.insert_many(plain, "INSERT OR IGNORE INTO t", [("new",)] + [("old",)] * 15)


def test_wide_rows_stay_within_the_parameter_limit_of_old_sqlite_versions(plain):
    plain.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, 999)
    plain.execute(f"CREATE TABLE wide ({', '.join(f'c{number}' for number in range(16))})")
    assert (100, 100) == metadata_tables.insert_many(plain, "INSERT INTO wide", [range(16)] * 100)


@pytest.mark.parametrize("stored", [0, 3, NEAR_ROWS, 3 * NEAR_ROWS])
def test_only_the_wanted_values_are_selected_however_many_lie_between_them(plain, stored):
    values = [f"{number:03}" for number in range(3 * NEAR_ROWS)]
    metadata_tables.insert_many(plain, "INSERT INTO t", [(value,) for value in values[:stored]])
    rows = metadata_tables.select_among(plain, "SELECT value FROM t WHERE value", values[::2])
    assert values[:stored:2] == sorted(value for (value,) in rows)


def test_a_raised_number_never_falls(sql):
    for number, expected in ((9, 9), (10, 10), (2, 10)):
        metadata_tables.raise_meta_number(sql, "name", number)
        assert expected == metadata_tables.meta_number(sql, "name")


def test_drawn_arrival_numbers_begin_at_1_and_have_no_gaps(sql):
    assert range(1, 4) == metadata_tables.draw_arrivals(sql, 3)
    assert range(4, 6) == metadata_tables.draw_arrivals(sql, 2)
    assert 5 == metadata_tables.last_arrival(sql)
    assert 1 == len(sql.execute("SELECT * FROM sqlite_sequence").fetchall())


def test_a_new_incarnation_is_drawn_until_it_is_unknown(sql):
    draws = iter([7, 7, 8])
    assert [7, 8] == [metadata_tables.new_incarnation(sql, "a:1", lambda _: next(draws)) for _ in range(2)]


# Checksums and upgrades


def test_checksums_are_computed_again_after_a_version_that_does_not_maintain_them(sql):
    assert checksums.has_checksums(sql)
    sql.execute("INSERT INTO incarnations (incarnation, upto) VALUES (7, 3)")
    sql.execute("INSERT INTO erasures VALUES (1, 1, ?)", (A,))
    assert not checksums.has_checksums(sql)

    checksums.compute_checksums(sql)
    assert checksums.has_checksums(sql)
    checksums.check_tables(sql, checksums.SUMMED)
    sql.execute("DELETE FROM erasures")
    checksums.check_tables(sql, checksums.CATALOG)
    with pytest.raises(UnusableError, match="erasures"):
        checksums.check_tables(sql, checksums.REMOVING)


def test_checksums_follow_each_kind_of_write(sql):
    checksums.check_tables(sql, checksums.SUMMED)
    checksums.maintain(sql)
    for statement in (
        "INSERT INTO keys VALUES ('key', 'id', 'digest', 1, 0)",
        "INSERT OR REPLACE INTO keys VALUES ('key', 'other', 'digest', 2.5, 0)",
        "UPDATE keys SET term = 3",
        "DELETE FROM keys WHERE term",
    ):
        sql.execute(statement)
        checksums.check_tables(sql, ["keys"])


def test_a_wrong_total_of_the_segments_of_a_topic_is_damage(sql):
    catalog.add(sql, [catalog.Entry(entry(0, 1, topic="app"), [], [])])
    checksums.check_totals(sql)
    sql.execute("UPDATE topic_totals SET size_bytes = size_bytes + 1")
    with pytest.raises(UnusableError, match="topic_totals"):
        checksums.check_totals(sql)


def test_an_upgrade_derives_what_an_earlier_version_has_not_maintained(sql):
    segment = entry(0, 1, topic="app", last_arrival=7)
    catalog.add(sql, [catalog.Entry(segment, [], [])])
    sql.executescript("""DROP TRIGGER state_dropped; UPDATE topic_totals SET messages = 1; DELETE FROM segment_states;
        INSERT INTO segment_states VALUES ('gone', 0, 0, 0, 0); INSERT INTO meta VALUES ('floor', 'abc');
        INSERT INTO keys VALUES ('erased', 'a', '', 1.5, 0), ('stored', 'b', 'digest', 2, 0)""")
    checksums.compute_checksums(sql)
    assert not schema.is_current(sql)

    journal_upgrade.upgrade_tables(sql, schema.BLOCK_FORMAT, "name")

    assert schema.is_current(sql)
    checksums.check_totals(sql)
    assert [("a", "erased", 1_500, "")] == sql.execute("SELECT * FROM erased_keys").fetchall()
    assert "abc" == metadata_tables.meta(sql)["old_floor"]
    assert metadata_tables.meta(sql).keys().isdisjoint({"floor", schema.LACKS_STATES})
    assert segment._replace(newest_arrival=7, has_claims=True) == catalog.find(sql, segment.name)
    assert 1 == len(sql.execute("SELECT name FROM segment_states").fetchall())


async def test_the_count_of_messages_in_a_file_leaves_out_internal_topics():
    pairs = zip(messages(4), ["", "app", "_alerts", "_erasures"], strict=True)
    journal = await holding("rows", sent(11, *(message._replace(topic=topic) for message, topic in pairs)))
    assert 2 == message_totals.message_count(journal.tables.connection)


# Packed erasures


def test_packed_erasures_are_found_by_id_key_and_origin(sql):
    """The later page has the lower ids and keys, and repeats an id."""
    with_key = Tombstone(D, "app", "z", ids.time_ms(D) + 5, "ab")
    with_low_key = Tombstone(A, "", "a", ids.time_ms(A), "cd")
    ErasureIndex().add(sql, 1, [(2, Tombstone(B)), (7, with_key)])
    index = ErasureIndex()
    index.add(sql, 2, [(1, with_low_key), (2, Tombstone(B))])

    assert 2 == index.load(sql)
    assert 3 == index.distinct_ids
    assert [A, B, D] == list(index)
    assert [B, D] == list(index.ids_from(sql, B))
    assert [with_key, with_low_key] == list(index.with_ids(sql, [A, C, D, E]))
    assert [with_key, with_low_key] == list(index.with_keys(sql, ["a", "m", "z"]))
    assert [(7, D)] == list(packed_erasure_records.of_origin(sql, 1, 2, 7))
    assert [(2, B)] == list(packed_erasure_records.of_origin(sql, 1, 0, 6))
    page_bytes = sql.execute("SELECT length(ids) + length(details) FROM erasure_pages")
    assert sum(size for (size,) in page_bytes) == index.size_bytes
    assert schema.PACKED_FORMAT == metadata_tables.meta(sql)["format"]
    checksums.check_tables(sql, checksums.SUMMED)
    for other in (C, E, "", "0 no id", A[:8], A.replace("-", "", 1)):
        assert other not in index, other


def test_a_snapshot_does_not_see_the_erasures_of_later_pages(empty):
    present, index = empty.backup(), ErasureIndex()
    index.add(present.connection, 1, [(1, Tombstone(A))])
    earlier = present.backup()
    index.add(present.connection, 1, [(2, Tombstone(B, key="key", made_ms=1))])
    index.load(present.connection)

    assert [A] == list(index.ids_from(earlier.connection, ""))
    assert [Tombstone(A)] == list(index.with_ids(earlier.connection, [A, B]))
    assert [] == list(index.with_keys(earlier.connection, ["key"]))


def test_a_missing_page_of_erasures_is_damage(sql):
    for sequence, message_id in enumerate([A, B], 1):
        ErasureIndex().add(sql, 1, [(sequence, Tombstone(message_id))])
    sql.execute("DELETE FROM erasure_pages WHERE number = 1")
    with pytest.raises(UnusableError, match="damaged"):
        packed_erasure_records.check(sql)


def test_a_tombstone_has_the_first_topic_and_the_first_key_that_became_known(sql):
    log = Log(sql, Segments(None))
    packed = [Tombstone(A, "app"), Tombstone(B, "", "first", 5, "ab"), Tombstone(C, "first")]
    log.segments.erasures.add(sql, 1, list(enumerate(packed, 1)))
    metadata_tables.insert_many(
        sql, "INSERT INTO erased_keys", [(A, "late", 7, "cd"), (B, "second", 9, "ef"), (E, "e", 1, "")]
    )
    metadata_tables.insert_many(sql, "INSERT INTO erased_topics", [(B, "late"), (C, "second")])
    metadata_tables.insert_many(sql, "INSERT INTO erasure_rows", [(1, 4, A), (1, 5, D)])

    found = tombstones.find(log, [A, B, C, D, id_of(9)])
    assert [A, B, C, D] == sorted(found)
    assert Tombstone(A, "app", "late", 7, "cd") == found[A]
    assert Tombstone(B, "late", "first", 5, "ab") == found[B]
    assert Tombstone(C, "first") == found[C]
    assert Tombstone(D) == found[D]
    assert [A, B, C, D, E] == tombstones.between(log, A, E)
    assert [B] == tombstones.between(log, B, B)
    assert [B, C, D] == tombstones.announced(log, A, 9)
    assert [A, B] == tombstones.announced(log, "", 2)
    assert [] == list(tombstones.of_origin(log, 99, 0, 9))


# The writer's cache


def test_erased_ids_are_one_set_whether_they_are_packed_or_not(sql):
    index = ErasureIndex()
    index.add(sql, 1, [(1, Tombstone(B))])
    index.load(sql)
    erased = ErasedIds(index)
    assert {D} == erased.add([B, D])

    def check():
        assert [B, D] == sorted(erased)
        assert 2 == len(erased)
        assert None not in erased
        assert erased.has_any([E, B])
        assert erased.has_any([E, D])
        assert not erased.has_any([A, C, E])
        assert not erased.has_any([])

    check()
    index.add(sql, 1, [(2, Tombstone(D))])
    index.load(sql)
    check()
    erased.note_packed([D])
    check()


def test_the_cache_adds_up_changes_and_its_bounds_never_fall(sql):
    cache = read_cache(sql, ErasureIndex())
    first = cache.new_change()
    first.versions, first.expired = {11: Version(2, 5), 12: Version(3, 1)}, {11: 4}
    first.last_arrival, first.last_twin, first.expiring, first.swept = 7, D, True, B
    first.erased, first.announced, first.erasure_rows = {A, B, C}, {A}, 3
    cache.apply(first)
    assert B == cache.swept
    assert {B, C} == cache.unannounced

    second = cache.new_change()
    second.versions, second.expired, second.last_twin = {11: Version(2, 6)}, {11: 2, 12: 1}, A
    second.erased, second.announced, second.erasure_rows = {A, B}, {B}, -1
    cache.apply(second)

    assert 6 == cache.versions[11].upto
    assert 1 == cache.versions[12].upto
    assert {11: 4, 12: 1} == cache.expired
    assert 7 == cache.last_arrival
    assert D == cache.last_twin
    assert cache.expiring
    assert "" == cache.swept
    assert {C} == cache.unannounced
    assert 2 == cache.erasure_rows


def test_after_a_restart_only_the_ids_without_an_erasure_record_are_unannounced(sql):
    ErasureIndex().add(sql, 1, [(1, Tombstone(A))])
    sql.execute("INSERT INTO erasure_rows VALUES (1, 2, ?)", (B,))
    metadata_tables.insert_many(
        sql, "INSERT INTO erased_keys", [(message_id, "key", 0, "") for message_id in (A, B, C)]
    )

    cache = read_cache(sql, ErasureIndex())
    assert {A, B, C} == cache.erased
    assert {C} == cache.unannounced
    assert 1 == cache.erasure_rows
