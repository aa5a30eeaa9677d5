"""What a journal reports about its content, wherever it stores the messages."""

import pytest

from common import ids
from common.cluster.cluster_ids import ClusterId
from common.protocol.read_position import Position
from nodes.storage.db.metadata_tables import NEAR_ROWS, set_meta
from nodes.storage.log import message_totals
from nodes.storage.log.writer import LogWriter
from nodes.storage.value_types import HOUR_MS, Retention, SegmentLimits, TopicSize, Usage, hour_of
from nodes.storage.write import retention
from tests.support.nodes.journals import ORIGIN, commit_own, expire, opened, range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.storage.commits import new_journal
from tests.unit.nodes.storage.segments.entries import entry
from tests.unit.nodes.storage.segments.journals import erase, everything, messages
from tests.unit.nodes.storage.tiers import in_rows_and_files

TOPICS = 3 * ["app"] + 4 * [""] + 3 * ["_alerts"]
ENTRIES = [message._replace(topic=topic) for message, topic in zip(messages(10), TOPICS, strict=True)]
APP, DEFAULT, INTERNAL = ENTRIES[:3], ENTRIES[3:7], ENTRIES[7:]
HOUR = hour_of(ENTRIES[0].id)


async def filled(tier):
    journal = new_journal(tier)
    await journal.commit([range_of(ENTRIES)], None)
    return journal


@pytest.mark.slow
@in_rows_and_files
async def test_internal_messages_count_only_for_the_comparison_of_replicas(tier):
    journal = await filled(tier)
    size = await journal.size()
    assert 7 == size.messages
    assert size.sealed_messages in (0, 7)
    assert 7 == await journal.count_until(HOUR, ENTRIES[-1].id)
    assert 10 == (await journal.hours(HOUR, ENTRIES[-1].id))[HOUR].messages
    assert 5 == await journal.count_until(HOUR, ENTRIES[4].id)
    assert 0 == await journal.count_until(HOUR + 1, ENTRIES[-1].id)


@pytest.mark.slow
@in_rows_and_files
async def test_each_topic_has_its_own_count_size_and_oldest_time(tier):
    journal = await filled(tier)
    await erase(journal, APP[:1])
    sizes = await journal.topic_sizes()
    assert {"": 4, "app": 2, "_alerts": 3} == {topic: size.messages for topic, size in sizes.items()}
    assert ids.time_ms(APP[1].id) == sizes["app"].oldest_ms
    assert ids.time_ms(DEFAULT[0].id) == sizes[""].oldest_ms

    usages = await journal.usages(["", "app", "unused"])
    assert 0 < sizes["app"].bytes == usages["app"].stored_bytes
    assert pytest.approx(sizes[""].bytes, rel=0.2) == usages[""].stored_bytes
    assert 0 == usages["unused"].stored_bytes
    growth = await journal.topic_growth(HOUR)
    assert {"app": 2, "_alerts": 3} == {topic: count for topic, (count, _) in growth.items()}


async def test_of_the_empty_topics_only_default_is_listed():
    journal = await filled("rows")
    await commit_own(journal, await journal.plan_cutoffs(ENTRIES[-1].id, topic="app"))
    await expire(journal, ENTRIES[-1].id)
    sizes = await journal.topic_sizes()
    assert {"", "_alerts"} == sizes.keys()
    assert TopicSize() == sizes[""]


async def test_forgetting_removes_a_topic_up_to_a_position_and_is_not_planned_twice():
    journal = await filled("rows")
    position = Position({ORIGIN: 2}).text()
    assert [] == await journal.plan_forgetting("_alerts", position)
    await commit_own(journal, await journal.plan_forgetting("app", position))
    assert ENTRIES[2:] == await everything(journal)
    assert [] == await journal.plan_forgetting("app", position)


async def test_loads_and_erasures_keep_to_the_topics_that_they_are_given():
    journal = await filled("rows")
    loaded = await journal.load(ORIGIN, 0, 10, topics=["app"])
    assert [1, 2, 3] == [record.sequence for record in loaded.records]
    assert 10 == loaded.upto
    planned = await journal.plan_erasure(APP[0].id, DEFAULT[0].id, INTERNAL[0].id, topics=["app"])
    assert {APP[0].id: "app"} == {erasure.id: erasure.topic for erasure in planned}
    assert [] == await journal.plan_erasure(INTERNAL[0].id)


@pytest.mark.slow
async def test_the_newest_bound_lies_just_below_a_number_of_messages_of_some_topics():
    journal = await filled("files")
    assert ENTRIES[-3].id == await journal.newest_bound(2)
    assert APP[0].id == await journal.newest_bound(2, ("app",))
    assert "" == await journal.newest_bound(3, ("app",))


@pytest.mark.parametrize(("limit", "value", "last"), [("EXPIRE_MESSAGES", 2, 1), ("EXPIRE_BYTES", 1, 0)])
async def test_one_decision_of_retention_covers_a_limited_batch_of_rows(monkeypatch, limit, value, last):
    monkeypatch.setattr(retention, limit, value)
    journal = new_journal()
    await journal.commit([range_of(DEFAULT)], None)
    assert [retention.record_of(0, ORIGIN, last + 1, DEFAULT[last].id)] == await journal.plan_cutoffs(DEFAULT[-1].id)


@pytest.mark.slow
async def test_a_watcher_learns_of_erased_ids_and_of_cutoffs_only_in_default():
    journal, removed, bounds = await filled("rows"), set(), []
    journal.watch_removals(removed.update, bounds.append)
    await erase(journal, DEFAULT[-1:])
    assert {DEFAULT[-1].id} == removed
    await commit_own(journal, await journal.plan_cutoffs(ENTRIES[-1].id, topic="app"))
    await expire(journal, DEFAULT[0].id)
    assert [DEFAULT[0].id] == bounds


@pytest.mark.slow
async def test_the_notes_about_the_cluster_survive_a_restart(path):
    with opened(path) as journal:
        assert not journal.cluster.inherited
        await journal.cluster.store_peer_topics("settings")
        await journal.cluster.store_sealing_peers(frozenset({"b:1", "c:1"}))
        await journal.cluster.mark_inherited()
    with opened(path) as reopened:
        for notes in (journal.cluster, reopened.cluster):
            assert "settings" == notes.peer_topics
            assert {"b:1", "c:1"} == notes.sealing_peers
            assert notes.inherited


async def test_a_copy_of_a_journal_names_the_holder_of_its_cluster_id_until_it_stores_one_itself():
    original = MemoryJournal(MemoryTables(), lambda: 1, address="a:1")
    await original.cluster.store_cluster_id(ClusterId("a" * 16))
    copy = MemoryJournal(original.tables, lambda: 2, address="b:1")
    assert "a:1" == copy.cluster.holder

    await copy.cluster.store_cluster_id(ClusterId("b" * 16))
    assert "b:1" == copy.cluster.holder
    assert ClusterId("b" * 16) == copy.cluster.cluster_id


async def test_what_an_earlier_version_has_expired_is_not_missed_in_default_while_retention_is_on():
    tables = new_journal().tables
    set_meta(tables.connection, {"old_floor": DEFAULT[0].id})
    entries = [APP[0], *DEFAULT[:2]]

    assert [APP[0], DEFAULT[1]] == await MemoryJournal(tables, lambda: 1, Retention(days=1)).lacking(entries)
    assert entries == await MemoryJournal(tables, lambda: 2).lacking(entries)


async def test_only_the_wanted_ids_of_a_long_list_are_found():
    """The stored ones lie between them."""
    entries = messages(2 * NEAR_ROWS + 4)
    journal = new_journal()
    await journal.commit([range_of(entries[1:4])], None)
    await erase(journal, entries[1:2])
    wanted = [message.id for message in entries[::2]]

    assert {entries[2].id} == await journal.known_ids(wanted)
    assert [entries[2].id] == [erasure.id for erasure in await journal.plan_erasure(*wanted)]


@pytest.mark.parametrize(
    ("limits", "segment_bytes"),
    [(SegmentLimits(segment_rows=50), 500), (SegmentLimits(segment_bytes=1_000), 250)],
    ids=["full of rows", "full of bytes"],
)
def test_the_size_of_a_full_segment_is_estimated_from_the_limit_that_it_reaches_first(limits, segment_bytes):
    journal = new_journal()
    log = LogWriter(journal.tables.connection, journal.engine.segments)
    log.add(entry(0, 9, 100, topic="app", content_bytes=4_000), [], [(HOUR, 100, 0)])
    assert {"app": Usage(1_000, 0, segment_bytes)} == message_totals.usages(log, ["app"], limits)


async def test_before_the_first_segment_its_size_is_estimated_from_the_rows():
    log = (await filled("rows")).tables.view()
    for topic, count in (("", len(DEFAULT)), ("app", len(APP))):
        usage = message_totals.usages(log, [topic], SegmentLimits(segment_rows=2 * count))[topic]
        assert usage.stored_bytes == usage.unsealed_bytes
        assert 2 * usage.stored_bytes == usage.segment_bytes


@pytest.mark.parametrize("folder", ["", "history/"], ids=["missing", "archived"])
async def test_the_oldest_time_of_an_unreadable_segment_is_the_first_hour_with_a_message(folder):
    journal = new_journal()
    log = LogWriter(journal.tables.connection, journal.engine.segments)
    segment = entry(0, 3 * 3_600, 3).hiding([0])
    log.add(segment._replace(name=folder + segment.name), [], [(HOUR + 1, 1, 0), (HOUR + 3, 1, 0)])
    assert (HOUR + 1) * HOUR_MS == (await journal.topic_sizes())[""].oldest_ms
