"""The queries of the catalog and the search for merges, on entries without files. A full segment has 100 messages."""

import asyncio

import pytest

from nodes.storage.db.tables import RECENT_AFTER, raise_meta_number
from nodes.storage.maintenance.compaction import merge_planner
from nodes.storage.maintenance.compaction.merge_planner import MergePlanner
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Span, Tier
from nodes.storage.segments.topic_filter import FEW_TOPICS, TopicFilter
from nodes.storage.values import ABOVE_ALL, Cutoff, SegmentLimits
from tests.support.nodes.journals import ORIGIN
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.entries import entry, id_of, neighbours
from tests.unit.nodes.storage.segments.test_upkeep import in_memory

LIMITS = SegmentLimits(segment_rows=100, large_parts=2, unmerged=2)
SPANS = (Span(ORIGIN, 10, 20),)


async def add(journal, segments, spans=SPANS):
    await journal.engine.in_transaction(lambda log: [log.add(segment, spans, []) for segment in segments])


async def listing(*segments, **options):
    """A journal whose catalog has some entries, and its connection."""
    journal = in_memory(LIMITS)
    await add(journal, segments, **options)
    return journal, journal.tables.connection


def names(segments):
    return [segment.name for segment in segments]


@pytest.mark.parametrize("others", [0, FEW_TOPICS], ids=["few", "many"])
@pytest.mark.parametrize("chosen", [("app",), ("", "app")])
async def test_a_filter_selects_exactly_its_topics_however_many_they_are(chosen, others):
    segments = [entry(second, second, topic=topic) for second, topic in enumerate(["", "app", "apps", "app"])]
    _, sql = await listing(*segments)
    within = TopicFilter((*chosen, *(f"other{number}" for number in range(others))))
    shown = [segment for segment in segments if segment.topic in chosen]

    def selected(topic_filter):
        return [name for (name,) in sql.execute(f"SELECT name FROM segments WHERE {topic_filter.condition}")]  # noqa: S608

    assert shown == list(catalog.overlapping_within(sql, within, "", ABOVE_ALL))
    assert shown[::-1] == list(catalog.overlapping_within(sql, within, "", ABOVE_ALL, newest_first=True))
    assert names(shown) == sorted(selected(within))
    assert names(shown) == sorted(name for part in within.split() for name in selected(part))


async def test_segments_are_found_by_the_ids_at_their_bounds_and_not_by_those_around_them():
    first, between, last = neighbours(1, 1, 1)
    _, sql = await listing(first, between, last)

    assert [first, last] == catalog.containing(sql, [first.last_id, last.first_id], SEALED)
    assert [between] == list(catalog.overlapping(sql, first.last_id, last.first_id))
    assert [between] == list(catalog.overlapping(sql, first.last_id, last.first_id, newest_first=True))


async def test_a_segment_is_found_by_its_first_and_its_last_arrival_and_by_the_time_of_its_last_key():
    segment = entry(0, 9, first_arrival=5, last_arrival=8, keyed=1, last_key_ms=1_000)
    _, sql = await listing(segment)

    assert [segment] == list(catalog.arrived(sql, 0, 5))
    assert [segment] == list(catalog.arrived(sql, 7, 9))
    assert [] == list(catalog.arrived(sql, 8, 9))
    assert [segment] == catalog.keyed(sql, 1_000, ABOVE_ALL, only_without_claims=False)
    assert [] == catalog.keyed(sql, 1_001, ABOVE_ALL, only_without_claims=False)


async def test_a_segment_with_several_spans_of_an_origin_is_found_once():
    _, sql = await listing(entry(0, 9), spans=[Span(ORIGIN, 10, 20), Span(ORIGIN, 30, 40)])

    assert [(11, entry(0, 9))] == list(catalog.of_origin(sql, Span(ORIGIN, 19, 40)))
    assert [(31, entry(0, 9))] == list(catalog.of_origin(sql, Span(ORIGIN, 20, 31)))
    assert [] == list(catalog.of_origin(sql, Span(ORIGIN, 20, 30)))


async def test_the_other_runs_of_a_set_are_not_those_of_another_set():
    run, sibling = entry(0, 9, run_set="a"), entry(1, 9, run_set="a")
    _, sql = await listing(run, sibling, entry(2, 9, run_set="b"), entry(3, 9))

    assert [sibling] == catalog.other_runs(sql, run, Tier.FILE)


@pytest.mark.parametrize(
    ("cutoff", "is_reached"),
    [
        pytest.param(Cutoff(ORIGIN, 11, id_of(5)), True, id="its first record"),
        pytest.param(Cutoff(ORIGIN, 10, id_of(5)), False, id="earlier sequences"),
        pytest.param(Cutoff(ORIGIN, 11, id_of(4)), False, id="lower ids"),
        pytest.param(Cutoff(ORIGIN + 1, 11, id_of(5)), False, id="another origin"),
        pytest.param(Cutoff(ORIGIN, 11, id_of(5), "app"), False, id="another topic"),
    ],
)
async def test_a_cutoff_marks_only_the_segments_that_it_may_cover(cutoff, is_reached):
    _, sql = await listing(entry(5, 9))

    assert is_reached == catalog.mark_stale(sql, cutoff)


@pytest.mark.parametrize("second", [0, 9])
async def test_an_erasure_has_the_files_rewritten_in_which_its_message_may_be_hidden_or_expired(second):
    hiding, stale = entry(0, 9, 10).hiding([0]), entry(0, 9, 20, stale=1)
    _, sql = await listing(hiding, stale, entry(0, 9, 30), entry(10, 19).hiding([0]))
    catalog.mark_urgent(sql, [id_of(second)])

    assert {hiding.name, stale.name} == set(names(catalog.wasteful(sql, SEALED, waste=1)))


# The search for merges


async def next_inputs(planner, **options):
    merge = await planner.next(**{"eager": False} | options)
    return names(merge.inputs) if merge else []


@in_virtual_time
async def test_the_newest_segments_are_merged_into_a_large_one_when_they_have_become_history(monkeypatch):
    monkeypatch.setattr(merge_planner, "MARGIN", 2)
    segments = neighbours(*[100] * 7)
    journal = in_memory(LIMITS._replace(unmerged=5))
    await add(journal, segments[:6])
    planner = MergePlanner(journal.engine, Tier.FILE)
    assert [] == await next_inputs(planner)

    await add(journal, segments[6:])
    assert names(segments[:2]) == await next_inputs(planner)
    assert [] == await next_inputs(planner, allows_large=False)
    assert names(segments[:2]) == await next_inputs(planner, eager=True)


@in_virtual_time
async def test_files_that_are_about_to_be_uploaded_are_not_merged_into_large_ones():
    journal, _ = await listing(*neighbours(*[100] * 5))
    journal.engine.segments.remote = object()

    assert [] == await next_inputs(MergePlanner(journal.engine, Tier.FILE))


@pytest.mark.parametrize("eager", [False, True])
@in_virtual_time
async def test_after_a_start_a_merge_is_found_beyond_the_first_window(monkeypatch, eager):
    monkeypatch.setattr(merge_planner, "WINDOW", 2)
    monkeypatch.setattr(merge_planner, "MARGIN", 2)
    overlapping = [entry(100, 200), entry(101, 200)]
    journal = in_memory(LIMITS._replace(large_parts=1))
    await add(journal, [*neighbours(*[100] * 7), *overlapping])
    journal.engine.segments.changed[Tier.FILE].take()
    planner = MergePlanner(journal.engine, Tier.FILE)
    while not (inputs := await next_inputs(planner, eager=eager)) and planner.has_unseen:
        await asyncio.sleep(merge_planner.UNSEEN_S)

    assert names(overlapping) == inputs


@in_virtual_time
async def test_overlapping_segments_are_merged_once_they_are_no_longer_recent():
    overlapping = [entry(0, 100, newest_arrival=5), entry(1, 100)]
    journal, sql = await listing(*overlapping)
    planner = MergePlanner(journal.engine, Tier.FILE)
    assert [] == await next_inputs(planner)

    raise_meta_number(sql, RECENT_AFTER, 5)
    assert names(overlapping) == await next_inputs(planner)


@in_virtual_time
async def test_a_set_is_merged_only_whole_and_so_waits_for_a_run_that_cannot_be_replaced():
    segments = [entry(0, 100, run_set="a"), entry(1, 100, run_set="a"), entry(2, 100)]
    journal, _ = await listing(*segments)
    damaged = {segments[0].name}
    planner = MergePlanner(journal.engine, Tier.FILE, lambda segment: segment.name not in damaged)
    assert [] == await next_inputs(planner)

    damaged.clear()
    assert names(segments) == await next_inputs(planner)
