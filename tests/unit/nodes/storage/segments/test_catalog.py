"""The queries of the catalog, on entries without files."""

import pytest

from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Span, Tier
from nodes.storage.segments.topic_sql_conditions import FEW_TOPICS, TopicFilter
from nodes.storage.value_types import ABOVE_ALL, Cutoff
from tests.support.nodes.journals import ORIGIN
from tests.support.storage.upkeep import in_memory
from tests.unit.nodes.storage.segments.entries import entry, id_of, neighbours

SPANS = (Span(ORIGIN, 10, 20),)


async def listing(*segments, spans=SPANS):
    """A journal whose catalog has some entries, and its connection."""
    journal = in_memory()
    await journal.engine.in_transaction(lambda log: [log.add(segment, spans, []) for segment in segments])
    return journal, journal.tables.connection


def names(segments):
    return [segment.name for segment in segments]


@pytest.mark.sampled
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

    assert is_reached == catalog.flag_stale(sql, cutoff)


@pytest.mark.parametrize("second", [0, 9])
async def test_an_erasure_has_the_files_rewritten_in_which_its_message_may_be_hidden_or_expired(second):
    hiding, stale = entry(0, 9, 10).hiding([0]), entry(0, 9, 20, stale=1)
    _, sql = await listing(hiding, stale, entry(0, 9, 30), entry(10, 19).hiding([0]))
    catalog.flag_urgent(sql, [id_of(second)])

    assert {hiding.name, stale.name} == set(names(catalog.wasteful(sql, SEALED, waste=1)))
