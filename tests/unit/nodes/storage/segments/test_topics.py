"""Each topic has blocks and segments of its own: how they are sealed, merged, measured and repaired."""

import asyncio
from collections import Counter

import duckdb
import pytest

from common import ids
from common.errors import StoreError
from common.protocol.replication import ERASURE, PackedRecords, Record
from nodes.storage.maintenance.seal import unsealed_backlog
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier
from nodes.storage.value_types import ALL_IDS, Range, SegmentLimits
from tests.support.nodes.journals import ORIGIN, check_journal, commit_own, execute, packed_of, range_of
from tests.support.selection.cases import quick_only
from tests.support.storage.jobs import meta, running
from tests.support.storage.upkeep import in_memory
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import TINY, erase, everything, files, messages, sealing

THREE = ("", "audit", "debug")


def spread(count, topics, run=1):
    """The `messages`, in runs that go to some topics in turn."""
    return [one._replace(topic=topics[n // run % len(topics)]) for n, one in enumerate(messages(count))]


async def listed(journal, tier=Tier.FILE):
    """The topic and the number of messages of each segment, in the order of arrival."""
    return await journal.engine.in_background(
        lambda log: [(s.topic, s.messages) for s in catalog.in_tier(log.sql, tier)]
    )


@pytest.mark.parametrize("count", quick_only([3], [3, 10]))
@in_virtual_time
async def test_busy_topics_get_full_segments_that_are_never_merged(count):
    """Although the segments overlap in time."""
    entries = spread(20 * count, topics := [f"t{n}" for n in range(count)], run=4)
    with running(sizes=TINY._replace(block_rows=4)) as journal:
        for after in range(0, len(entries), 20):
            await journal.commit([range_of(entries[after : after + 20], after=after)], None)
            await asyncio.sleep(1.5)
        written = set(journal.tables.folder.files)
        assert sorted((topic, 20) for topic in topics) == sorted(await listed(journal))
        await asyncio.sleep(100)
        assert written <= set(journal.tables.folder.files)
        assert entries == await everything(journal)


@pytest.mark.parametrize(
    ("place", "most"), [("rows", unsealed_backlog.MOST_ROW_SEGMENTS), ("blocks", unsealed_backlog.MOST_SEGMENTS)]
)
def test_a_hundred_topics_do_not_make_the_journal_larger(place, most):
    """The largest topic is sealed as soon as all together reach the limit, and not before."""

    def next_at(share):
        sizes = {f"t{n}": share * most / 100 * (2 if n == 7 else 1) for n in range(100)}
        backlogs = {
            topic: unsealed_backlog.Backlog(2_000, size, 0, 0)._replace(**{place: size})
            for topic, size in sizes.items()
        }
        return unsealed_backlog.SealingSchedule().next(backlogs, 0, 0, has_topics=True)

    assert (0, "t7") == next_at(1)
    assert unsealed_backlog.PAUSE_S == next_at(0.9)[0]


@pytest.mark.parametrize(
    ("count", "due_s"), [(100, unsealed_backlog.LINGER_S), (unsealed_backlog.MANY, unsealed_backlog.PAUSE_S)]
)
def test_a_pause_does_not_seal_a_few_internal_messages(count, due_s):
    """Else a cluster with alert rules would not be idle half a minute after their last change."""
    backlogs = {"_alerts": unsealed_backlog.Backlog(count, 0.1, 0.1, 0)}

    assert (due_s, "_alerts") == unsealed_backlog.SealingSchedule().next(backlogs, 0, 0, has_topics=True)


@pytest.mark.slow
@pytest.mark.parametrize("flood", [0, 20])
@in_virtual_time
async def test_a_quiet_topic_gets_one_file_an_hour(flood, monkeypatch):
    """One message a minute, alone or beside a busy topic, whose sealing it does not hold up."""
    monkeypatch.setattr("nodes.storage.maintenance.seal.sealer.TICK_S", 10.0)
    monkeypatch.setattr(unsealed_backlog, "LINGER_S", 600.0)
    entries, written = spread(8 * (flood + 1), ["audit"] + ["debug"] * flood), set()
    with running(sizes=TINY) as journal:
        for after in range(0, len(entries), flood + 1):
            await journal.commit([range_of(entries[after : after + flood + 1], after=after)], None)
            await asyncio.sleep(60)
            written |= journal.tables.folder.files.keys()
        assert Counter(audit=1, debug=8 if flood else 0) == Counter(map(catalog.topic_of, written))
        await asyncio.sleep(unsealed_backlog.LINGER_S)
        assert [("audit", 1), ("audit", 7)] == [pair for pair in await listed(journal) if pair[0] == "audit"]
        assert entries == await everything(journal)


@pytest.mark.slow
async def test_compact_seals_and_merges_each_topic_apart(path):
    """Only the files of topics have the column `topic`, and a repair takes only the records of the file's topic."""
    entries = spread(36, THREE)
    with sealing(path) as journal:
        for after in (0, 18):
            await journal.commit([range_of(entries[after : after + 18], after=after)], None)
            await journal.engine.compactor.compact()
        assert [(topic, 12) for topic in THREE] == await listed(journal)
        everything_sent = await journal.load(ORIGIN, 0, 36)
        assert everything_sent.records[1::3] == (await journal.load(ORIGIN, 0, 36, ALL_IDS, ["audit"])).records
        for file in files(path)[1:]:
            file.write_bytes(b"damaged")
        await journal.repairs.verify()
        for name in journal.engine.segments.damaged:
            await journal.repairs.rebuild(name, [everything_sent])
        assert [(topic, 12) for topic in THREE] == await listed(journal)
        assert entries == await everything(journal)
        await check_journal(journal)
    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as database:
        table = database.read_parquet(list(map(str, files(path))), union_by_name=True)
        assert {None: 12, "audit": 12, "debug": 12} == dict(table.aggregate("topic, count(*)").fetchall())


@pytest.mark.slow
@pytest.mark.parametrize("is_packed", [True, False])
async def test_a_range_of_several_topics_becomes_a_block_for_each_long_run(is_packed):
    """Short runs become rows, and all arrive in the order of their sequence numbers."""
    runs = (("audit", 5), ("", 1), ("debug", 3), ("", 4), ("audit", 1))
    packed = packed_of(messages(14)).in_topic("", runs)
    records = PackedRecords(1, packed)
    journal = in_memory(TINY._replace(block_rows=8))
    await journal.commit([Range(ORIGIN, 0, 14, records if is_packed else tuple(records))], None)
    assert [("audit", 5), ("debug", 3), ("", 4)] == await listed(journal, Tier.BLOCK)
    for _ in range(2):
        assert tuple(records) == (await journal.load(ORIGIN, 0, 14)).records
        assert list(packed) == [one._replace(node="") for one in (await journal.arrivals(0, 14))[0]]
        await check_journal(journal)
        await journal.engine.compactor.compact()


@pytest.mark.slow
async def test_the_size_of_a_topic_does_not_depend_on_the_others(path):
    """In rows, blocks and files, and after an erasure."""
    small, flood = spread(20, ["", "audit"]), spread(320, ["debug"])[20:]
    with sealing(path, SegmentLimits(block_rows=100)) as journal:
        await journal.commit([range_of(small)], None)
        before = await journal.topic_sizes()
        await journal.commit([range_of(flood[:50], after=20), range_of(flood[50:], after=70)], None)
        sizes = await journal.topic_sizes()
        assert 300 == sizes.pop("debug").messages
        assert before == sizes
        assert 10 == sizes["audit"].messages
        assert ids.time_ms(small[1].id) == sizes["audit"].oldest_ms
        assert sizes[""].bytes < 2_000
        await journal.engine.compactor.compact()
        sizes = await journal.topic_sizes()
        assert {catalog.topic_of(file.name): file.stat().st_size for file in files(path)} == {
            topic: size.bytes for topic, size in sizes.items()
        }
        await erase(journal, small[1:2])
        assert (9, ids.time_ms(small[3].id)) == (await journal.topic_sizes())["audit"][::2]


@pytest.mark.slow
async def test_a_journal_with_a_topic_keeps_format_7(path):
    """Also when its last message with a topic is gone, and its removals are settled."""
    entries = spread(2, ["", "audit"])
    with sealing(path) as journal:
        await journal.commit([range_of(entries[:1])], None)
        assert "7" > meta(path)["format"]
        await journal.commit([range_of(entries[1:], after=1)], None)
        assert "7" == meta(path)["format"]
        await commit_own(journal, [Record(0, entry.id, "", term=ERASURE) for entry in entries])
        await journal.engine.compactor.compact()
        assert [] == await everything(journal)
        assert "7" == meta(path)["format"]


@pytest.mark.parametrize("job", ["check", "seal"])
async def test_a_damaged_topic_of_a_row_is_noticed(path, job):
    """The checksum of a row leaves the topic out."""
    with sealing(path) as journal:
        await journal.commit([range_of(spread(1, ["audit"]))], None)
        execute(path, "UPDATE messages SET topic = 'audiu'")
        with pytest.raises(StoreError, match=r"broken: .* damaged"):
            await (check_journal(journal) if job == "check" else journal.engine.sealer.seal())


@pytest.mark.slow
@pytest.mark.parametrize(("first", "is_sealed"), [("audit", False), ("debug", True)])
async def test_an_id_that_two_nodes_imported_into_different_topics_stays_in_one(first, is_sealed):
    """A replica shows it once, with the content of the record that arrived first."""
    audit, debug = (spread(1, [topic])[0]._replace(msg=topic) for topic in ("audit", "debug"))
    kept, other = (audit, debug) if first == "audit" else (debug, audit)
    journal = in_memory(TINY)
    await journal.commit([range_of([kept])], None)
    if is_sealed:
        await journal.engine.compactor.compact()
    await journal.commit([range_of([other], origin=12)], None)
    await journal.engine.compactor.compact()
    await check_journal(journal)
    assert [kept] == await everything(journal)
    assert (Record.of(kept, 1),) == (await journal.load(12, 0, 1)).records
