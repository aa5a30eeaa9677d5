"""Tests of nodes.storage.maintenance.compaction.merge_policy. A full segment has 100 messages here."""

import pytest

from nodes.storage.maintenance.compaction.merge_policy import (
    BUSY_OVERLAP,
    FAN_IN,
    NO_IDS,
    choose,
    fullness,
    is_large,
    rewrite_of,
)
from nodes.storage.value_types import ALL_IDS, IdRange
from tests.support.storage.merge_plans import LIMITS
from tests.unit.nodes.storage.segments.entries import entry, id_of, neighbours

DAY_S = 86_400


def next_merge(segments, *, limits=LIMITS, history=NO_IDS, eager=False):
    """Segments with a `newest_arrival` have just arrived."""
    return choose(segments, limits, 0, history, eager=eager)


def inputs(segments, **options):
    merge = next_merge(segments, **options)
    return list(merge.inputs) if merge else []


@pytest.mark.parametrize(
    ("sizes", "merged"),
    [
        pytest.param((10, 10, 10, 10), 4, id="four"),
        pytest.param((10, 10, 10), 0, id="too few"),
        pytest.param((30, 10, 10, 10), 4, id="one has half"),
        pytest.param((31, 10, 10, 10), 0, id="one has more than half"),
        pytest.param((25, 25, 25, 25, 25), 4, id="as many as fit"),
        pytest.param((10, 10, 75, 10, 10), 0, id="a full one between them"),
    ],
)
def test_four_balanced_small_neighbours_are_merged(sizes, merged):
    segments = neighbours(*sizes)
    assert segments[:merged] == inputs(segments[::-1])


def test_compact_merges_any_two_small_neighbours_but_not_one():
    segments = neighbours(70, 1)
    assert segments == inputs(segments, eager=True)
    assert [] == inputs(segments[:1], eager=True)


def test_small_neighbours_must_also_fit_by_their_bytes():
    segments = [segment._replace(content_bytes=4_000) for segment in neighbours(1, 1, 1)]
    assert segments[:2] == inputs(segments, eager=True)


def test_a_segment_without_visible_messages_is_not_merged():
    small, emptied = neighbours(10, 10)
    assert [] == inputs([small, emptied.hiding(range(10))], eager=True)


def test_no_merge_bridges_a_pause_of_over_a_day_that_dwarfs_the_rest():
    before = neighbours(10, 10)
    assert before == inputs(before + neighbours(10, begin_s=2 * DAY_S), eager=True)
    assert 3 == len(inputs(before + neighbours(10, begin_s=DAY_S // 2), eager=True))
    assert 2 == len(inputs([entry(0, DAY_S, 10), entry(3 * DAY_S, 4 * DAY_S, 10)], eager=True))


def test_stragglers_are_merged_with_each_other_and_not_with_the_full_segments_around_them():
    stragglers = [entry(10 * index + 4, 10 * index + 5, 1) for index in range(4)]
    assert stragglers == inputs(neighbours(100, 100, 100, 100) + stragglers)


def test_a_segment_is_merged_with_one_that_lies_at_least_half_within_it():
    wide = entry(0, 100)
    assert [wide, entry(90, 110)] == inputs([entry(90, 110), wide])
    assert [] == inputs([entry(91, 111), wide])


def test_a_few_late_messages_are_not_worth_rewriting_a_full_segment():
    assert [] == inputs([entry(0, 100), entry(10, 20, 24)])
    assert 2 == len(inputs([entry(0, 100), entry(10, 20, 25)]))


def test_overlapping_segments_wait_while_more_arrive_unless_they_are_many():
    arriving = [entry(index, 100, newest_arrival=1) for index in range(BUSY_OVERLAP)]
    assert [] == inputs(arriving[:-1])
    assert arriving[:-1] == inputs(arriving[:-1], eager=True)
    assert arriving == inputs(arriving)


def test_overlapping_segments_wait_for_a_backlog_that_has_not_passed_them():
    overlapping = [entry(100, 200), entry(101, 200)]
    assert [] == inputs([*overlapping, entry(0, 10, newest_arrival=1)])
    assert overlapping == inputs([*overlapping, entry(0, 10, newest_arrival=1)], eager=True)
    assert overlapping == inputs([*overlapping, entry(0, 10, 1, newest_arrival=1)])
    assert overlapping == inputs([*overlapping, entry(190, 300, newest_arrival=1)])


@pytest.mark.parametrize("others", [[], [entry(99, 200)], [entry(101, 200)]], ids=["alone", "chained", "neighbour"])
def test_compact_merges_overlapping_segments_directly_into_a_large_one(others):
    segments = [entry(0, 100), entry(1, 100), *others]
    merge = next_merge(segments, history=ALL_IDS, eager=True)
    assert merge.is_large
    assert segments == merge.inputs
    assert not next_merge(segments, history=ALL_IDS).is_large


@pytest.mark.parametrize(
    ("changed_limits", "history"),
    [
        pytest.param({"fan_in": 2}, ALL_IDS, id="too many files"),
        pytest.param({"large_parts": 2}, ALL_IDS, id="too many messages"),
        pytest.param({"large_bytes": 1}, ALL_IDS, id="too many bytes"),
        pytest.param({"segment_rows": 300, "segment_bytes": 30_000}, ALL_IDS, id="one segment is enough"),
        pytest.param({}, IdRange(id_of(1), id_of(200)), id="about to expire"),
        pytest.param({}, NO_IDS, id="no large merge may begin"),
    ],
)
def test_compact_makes_normal_segments_if_the_overlapping_ones_suit_no_large_merge(changed_limits, history):
    segments = [entry(index, 100) for index in range(3)]
    assert not next_merge(segments, limits=LIMITS._replace(**changed_limits), history=history, eager=True).is_large


def test_a_merge_of_overlapping_segments_takes_only_as_many_files_as_fit_into_memory():
    segments = [entry(index, 100) for index in range(5)]
    assert segments[:3] == inputs(segments, limits=LIMITS._replace(fan_in=3))


def test_overlapping_segments_are_merged_before_small_ones():
    overlapping = [entry(100, 200), entry(101, 200)]
    assert overlapping == inputs(neighbours(10, 10, 10, 10) + overlapping)


def test_the_runs_of_a_set_are_not_merged_with_each_other():
    runs = [entry(index, 100, run_set="a") for index in range(3)]
    assert [] == inputs(runs, history=ALL_IDS, eager=True)


def test_late_messages_join_a_set_only_if_it_stays_narrow_and_within_its_size():
    runs = [entry(index, 100, run_set="a") for index in range(2)]
    late = [*runs, entry(50, 110)]
    assert late == inputs(late, history=ALL_IDS)
    assert next_merge(late, history=ALL_IDS).is_large
    assert not next_merge(late, history=NO_IDS).is_large
    assert not next_merge(late, history=ALL_IDS, limits=LIMITS._replace(large_bytes=2_999)).is_large
    assert not next_merge([*runs, entry(50, 130)], history=ALL_IDS).is_large


def test_a_large_merge_waits_until_its_series_can_grow_no_longer():
    segments = neighbours(*[100] * 5)
    assert [] == inputs(segments[:4], history=ALL_IDS)
    assert segments[:4] == inputs(segments, history=ALL_IDS)
    assert next_merge(segments, history=ALL_IDS).is_large
    assert segments[:2] == inputs(segments[:2], history=ALL_IDS, eager=True)


def test_a_large_merge_takes_only_history():
    segments = neighbours(*[100] * 6)
    assert [] == inputs(segments, history=NO_IDS)
    assert [] == inputs(segments, history=IdRange("", id_of(38)))
    assert segments[1:5] == inputs(segments, history=IdRange(id_of(10), id_of(49)))


def test_a_large_merge_keeps_to_the_limit_on_its_files():
    segments = neighbours(*[100] * 5)
    assert segments[:3] == inputs(segments, history=ALL_IDS, limits=LIMITS._replace(large_bytes=3_000))


def test_a_large_merge_begins_and_ends_with_full_segments():
    segments = neighbours(10, 100, 10, 100, 10)
    assert segments[1:4] == inputs(segments, history=ALL_IDS, eager=True)


def test_the_newest_large_file_without_runs_is_divided_first():
    segments = neighbours(400, 400)
    assert segments[1:] == inputs(segments, history=ALL_IDS)
    assert [] == inputs(segments, history=NO_IDS)


@pytest.mark.parametrize(
    ("segment", "stays_whole"),
    [
        pytest.param(entry(0, 9).hiding([5]), False, id="normal"),
        pytest.param(entry(0, 9, 400).hiding([5]), True, id="large"),
        pytest.param(entry(0, 9, run_set="a").hiding([5]), True, id="run"),
        pytest.param(entry(0, 9, 400).hiding([0]), False, id="large and expiring"),
        pytest.param(entry(0, 9, 400, urgent=True).hiding([0]), True, id="large with its first message erased"),
    ],
)
def test_a_rewrite_keeps_a_large_file_whole_until_it_begins_to_expire(segment, stays_whole):
    merge = rewrite_of(segment, LIMITS)
    assert stays_whole == merge.is_large
    assert segment.run_set == merge.run_set


def test_a_segment_is_large_by_its_rows_or_by_its_content():
    assert not is_large(entry(0, 9, 100, content_bytes=20_000), LIMITS)
    assert is_large(entry(0, 9, 101), LIMITS)
    assert is_large(entry(0, 9, 1, content_bytes=20_001), LIMITS)


def test_only_visible_rows_fill_a_segment():
    assert 0.5 == fullness(entry(0, 9).hiding(range(50)), LIMITS)
    assert 0.4 == fullness(entry(0, 9, 10, content_bytes=8_000).hiding(range(5)), LIMITS)


def test_a_large_merge_does_not_rewrite_one_segment_for_a_much_smaller_neighbour():
    assert [] == inputs([entry(0, 9, 300, run_set="a"), *neighbours(100, 100, begin_s=10)], history=ALL_IDS)


def test_a_small_segment_that_spans_a_full_one_is_not_merged_with_its_other_neighbours():
    assert [] == inputs([entry(0, 9, 1), entry(10, 1_000, 1), entry(20, 29)], eager=True)


@pytest.mark.parametrize("late", [entry(0, 20), entry(80, 100)], ids=["at its start", "at its end"])
def test_a_set_covers_the_time_of_all_of_its_runs(late):
    runs = [entry(0, 40, run_set="a"), entry(45, 55, run_set="a"), entry(60, 100, run_set="a")]
    assert [*runs, late] == inputs([*runs, late])


def test_a_set_is_recent_while_one_of_its_runs_is():
    assert [] == inputs([entry(0, 100, run_set="a"), entry(1, 100, run_set="a", newest_arrival=1), entry(50, 110)])


@pytest.mark.parametrize(("messages", "merged"), [(24, 3), (25, 0)])
def test_only_a_recent_segment_with_a_quarter_of_the_messages_delays_a_merge(messages, merged):
    assert merged == len(inputs([entry(0, 100), entry(1, 100), entry(10, 20, messages, newest_arrival=1)]))


@pytest.mark.parametrize(
    ("last", "merged"),
    [
        pytest.param(entry(10, 35), BUSY_OVERLAP, id="a quarter of the time"),
        pytest.param(entry(10, 34), 0, id="shorter"),
        pytest.param(entry(10, 90, 25), BUSY_OVERLAP, id="a quarter of the messages"),
        pytest.param(entry(10, 90, 24), 0, id="smaller"),
        pytest.param(entry(10, 90, 400), BUSY_OVERLAP, id="four times the messages"),
        pytest.param(entry(10, 90, 401), 0, id="larger"),
    ],
)
def test_only_similar_segments_count_as_many_while_more_arrive(last, merged):
    arriving = [entry(index, 100, newest_arrival=1) for index in range(BUSY_OVERLAP - 1)]
    assert merged == len(inputs([*arriving, last]))


def test_a_merge_takes_a_limited_number_of_overlapping_segments_but_at_least_two():
    segments = [entry(index, 100) for index in range(FAN_IN + 2)]
    assert segments[:FAN_IN] == inputs(segments, limits=LIMITS._replace(fan_in=100))
    assert segments[:2] == inputs(segments, limits=LIMITS._replace(fan_in=1))


@pytest.mark.parametrize(("messages", "stays_a_set"), [(400, True), (401, False)])
def test_a_set_with_late_messages_has_at_most_twice_the_content_of_a_large_segment(messages, stays_a_set):
    segments = [entry(0, 100, 400, run_set="a"), entry(10, 90, messages)]
    assert stays_a_set == next_merge(segments, history=ALL_IDS).is_large


def test_a_large_merge_leaves_out_a_straggler_that_spans_a_full_segment():
    full = neighbours(100, 100, 100)
    assert full == inputs([*full, entry(5, 25, 1)], history=ALL_IDS, eager=True)


def test_a_file_above_the_limit_on_a_large_segment_is_left_alone():
    assert [] == inputs(neighbours(100, 100), limits=LIMITS._replace(large_bytes=999), history=ALL_IDS, eager=True)
