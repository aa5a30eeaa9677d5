"""Where the planner looks for merges. The catalog has entries without files, and a full segment has 100 messages."""

import asyncio

import pytest

from nodes.storage.db.metadata_tables import RECENT_AFTER, raise_meta_number
from nodes.storage.maintenance.compaction import merge_planner
from nodes.storage.maintenance.compaction.merge_planner import UNSEEN_S, MergePlanner
from nodes.storage.segments.catalog import Tier
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import ORIGIN, commit_own, range_of
from tests.support.storage.merge_plans import PAIRS, add, listing, names
from tests.support.storage.upkeep import ENTRIES, IDS
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.entries import as_object, entry, neighbours


async def planned(planner, *, eager=False, **options):
    """The names of the inputs of the next merge."""
    merge = await planner.next(eager=eager, **options)
    return names(merge.inputs) if merge else set()


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr(merge_planner, "PAGE_SEGMENTS", 2)
    monkeypatch.setattr(merge_planner, "MARGIN", 1)


@pytest.mark.usefixtures("small_pages")
@in_virtual_time
async def test_after_a_start_the_whole_catalog_is_examined_with_a_pause_after_each_page():
    overlapping = [entry(100, 200), entry(101, 200)]
    planner = MergePlanner((await listing(*neighbours(*[100] * 6), *overlapping)).engine, Tier.FILE)
    for _ in range(4):
        assert set() == await planned(planner)
    assert planner.has_unseen

    for _ in range(2):
        await asyncio.sleep(UNSEEN_S)
        inputs = await planned(planner)
    assert names(overlapping) == inputs
    assert not planner.has_unseen


@pytest.mark.usefixtures("small_pages")
async def test_compact_examines_the_whole_catalog_at_once():
    small = neighbours(10, 10, begin_s=100)
    planner = MergePlanner((await listing(*neighbours(*[100] * 8), *small)).engine, Tier.FILE)
    assert set() == await planned(planner)

    assert names(small) == await planned(planner, eager=True)
    assert not planner.has_unseen


@pytest.mark.sampled
@pytest.mark.parametrize("new", range(4))
async def test_a_new_segment_is_merged_with_its_neighbours_on_both_sides(monkeypatch, new):
    monkeypatch.setattr(merge_planner, "MARGIN", 3)
    small = neighbours(10, 10, 10, 10, begin_s=100)
    journal = await listing(*neighbours(100, 100, 100), *small[:new], *small[new + 1 :])
    planner = MergePlanner(journal.engine, Tier.FILE)
    assert set() == await planned(planner)

    await add(journal, small[new])
    assert names(small) == await planned(planner)
    assert names(small) == await planned(planner), "it stays due until it is done"


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("changes", [[(0, 9), (5, 300)], [(0, 300), (5, 9)]], ids=["overlapping", "contained"])
async def test_all_ids_of_changes_that_overlap_are_examined(changes):
    overlapping = [entry(200, 250), entry(201, 250)]
    journal = await listing(*neighbours(*[100] * 8), *overlapping)
    planner = MergePlanner(journal.engine, Tier.FILE)
    assert set() == await planned(planner)

    for first_s, last_s in changes:
        journal.engine.segments.changed[Tier.FILE].note(entry(first_s, last_s))
    assert names(overlapping) == await planned(planner)


@pytest.mark.slow
@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize("elsewhere_s", [0, 300])
async def test_a_due_merge_is_not_forgotten_for_a_change_elsewhere(elsewhere_s):
    journal = await listing(*neighbours(100, 100, 100, begin_s=20), *neighbours(100, 100, 100, begin_s=210))
    planner = MergePlanner(journal.engine, Tier.FILE)
    await planned(planner, eager=True)
    overlapping = [entry(100, 200), entry(101, 200)]
    await add(journal, *overlapping)
    assert names(overlapping) == await planned(planner)

    await add(journal, entry(elsewhere_s, elsewhere_s + 9))
    assert names(overlapping) == await planned(planner)


async def test_topics_take_turns_and_no_merge_mixes_topics_or_tiers():
    by_topic = [[entry(start, 100, topic=topic) for start in (0, 1)] for topic in ("app", "db")]
    objects = [as_object(entry(start, 100, topic="app")) for start in (2, 3)]
    journal = await listing(*by_topic[0], *by_topic[1], *objects)
    planner = MergePlanner(journal.engine, Tier.FILE)

    assert [names(files) for files in by_topic] * 2 == [await planned(planner) for _ in range(4)]
    assert names(objects) == await planned(MergePlanner(journal.engine, Tier.OBJECT))


async def test_overlapping_segments_are_merged_once_they_are_no_longer_recent():
    overlapping = [entry(start, 100, newest_arrival=5) for start in (0, 1)]
    journal = await listing(*overlapping)
    planner = MergePlanner(journal.engine, Tier.FILE)
    assert set() == await planned(planner)

    for arrival, expected in [(4, set()), (5, names(overlapping))]:
        raise_meta_number(journal.tables.connection, RECENT_AFTER, arrival)
        assert expected == await planned(planner)


async def test_segments_far_ahead_of_a_backlog_are_merged_once_it_has_ended(monkeypatch):
    monkeypatch.setattr(merge_planner, "MARGIN", 1)
    overlapping = [entry(100, 200), entry(101, 200)]
    journal = await listing(entry(0, 9, newest_arrival=5), *neighbours(100, 100, 100, begin_s=10), *overlapping)
    planner = MergePlanner(journal.engine, Tier.FILE)
    assert set() == await planned(planner)

    raise_meta_number(journal.tables.connection, RECENT_AFTER, 5)
    assert names(overlapping) == await planned(planner)


async def test_a_run_that_cannot_be_replaced_holds_back_its_whole_set_until_it_can():
    segments = [entry(0, 100, run_set="a"), entry(1, 100, run_set="a"), entry(50, 110)]
    blocked = {segments[1].name}
    journal = await listing(*segments)
    planner = MergePlanner(journal.engine, Tier.FILE, lambda segment: segment.name not in blocked)
    assert set() == await planned(planner)

    blocked.clear()
    assert names(segments) == await planned(planner)


async def test_a_file_that_cannot_be_replaced_holds_back_no_other():
    blocked, *others = (entry(start, 100) for start in range(3))
    journal = await listing(blocked, *others)

    assert names(others) == await planned(
        MergePlanner(journal.engine, Tier.FILE, lambda file: file.name != blocked.name)
    )


@pytest.mark.usefixtures("small_pages")
async def test_a_set_is_merged_whole_although_a_page_ends_within_it():
    runs = [entry(start, 100, 20, run_set="a") for start in range(6)]
    late = entry(0, 99)

    assert names([*runs, late]) == await planned(MergePlanner((await listing(late, *runs)).engine, Tier.FILE))


@pytest.mark.usefixtures("small_pages")
async def test_segments_are_merged_into_a_large_one_when_enough_newer_ones_have_arrived():
    segments = neighbours(*[100] * 6)
    journal = await listing(*segments[:3], sizes=PAIRS._replace(unmerged=4))
    planner = MergePlanner(journal.engine, Tier.FILE)
    for segment in segments[3:]:
        assert set() == await planned(planner)
        await add(journal, segment)

    assert names(segments[:2]) == await planned(planner)


async def test_only_compact_merges_the_newest_segments_of_a_topic_into_a_large_one():
    segments = neighbours(100, 100, 100)
    newer = [entry(start, start + 9, topic="app") for start in (50, 60)]
    planner = MergePlanner((await listing(*segments, *newer, sizes=PAIRS)).engine, Tier.FILE)
    assert set() == await planned(planner)

    assert names(segments[:2]) == await planned(planner, eager=True)


async def test_a_large_merge_is_passed_over_on_request():
    journal = await listing(*neighbours(*[100] * 4), sizes=PAIRS)

    assert (await MergePlanner(journal.engine, Tier.FILE).next(eager=False)).is_large
    assert set() == await planned(MergePlanner(journal.engine, Tier.FILE), allows_large=False)


async def test_with_an_archive_only_objects_are_merged_into_large_segments():
    files = neighbours(*[100] * 4)
    objects = list(map(as_object, files))
    journal = await listing(*files, *objects, sizes=PAIRS)
    journal.engine.segments.remote = object()

    assert set() == await planned(MergePlanner(journal.engine, Tier.FILE))
    assert names(objects[:2]) == await planned(MergePlanner(journal.engine, Tier.OBJECT))


async def test_the_segments_that_retention_removes_next_are_not_merged_into_a_large_one():
    segments = neighbours(*[100] * 4, begin_s=100)
    journal = await listing(*segments, sizes=PAIRS)
    await journal.commit([range_of(ENTRIES[:1])], None)
    await commit_own(journal, [record_of(0, ORIGIN, 1, IDS[0])])

    assert names(segments[2:]) == await planned(MergePlanner(journal.engine, Tier.FILE), eager=True)
