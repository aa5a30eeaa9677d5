"""Detects that a steady series of lines has dropped (`fell`) or gone silent (`stopped`).

A series counts lines in time buckets, called steps. `fall_of` forecasts each step from the history, and finds the span
of steps that is furthest below the forecast. It reports that span only if it is also clearly below the usual lows.
"""

import itertools
import math
import operator
from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean, median_low

from common.analysis.changes.baseline_periods import MINUTE_MS, SECOND_MS, SteppedPeriod, Timeline
from common.analysis.changes.statistics import (
    dispersion,
    log_likelihood_ratio,
    max_sum_span,
    split_history,
    window_sums,
)
from common.analysis.changes.time_series import Deviation, LineSeries

MIN_FACTOR = 2.5  # A fall is below the usual low by this factor.
MIN_LOG_RATIO = 13.0
# Over hours, the number of visitors varies by itself, and the lines of each visit come together.
LONG_STEP_MS = 10 * MINUTE_MS
LONG_STEP_LOG_RATIO = 20
CHANCE_FACTOR = 1.5  # Chance puts a low this far below the typical number. Only bursts make it deeper.
LOW_SHARE = 0.45  # A step with less than this share of its usual lines may belong to a fall.
# A *heartbeat* has at least so many pauses, of which this share differ from their median by at most the jitter.
MIN_PAUSES = 5
REGULAR_SHARE = 0.8
JITTER = 0.1
MIN_PAUSE_MS = 1.5 * SECOND_MS  # Times in whole seconds make any busy log look regular.
MISSED_BEATS = 2.5


def fall_of(series: LineSeries, timeline: Timeline) -> Deviation | None:
    """Find the most significant drop of a series below its expected counts in the range; None if there is none.

    The series counts lines per step (time bucket). For each forecast of those counts, this finds the consecutive steps
    that are furthest below it, and tests whether they are also below the usual lows. `timeline` must have only the days
    on which the service existed.
    """
    # With so little history, nothing can be expected.
    if series.total(*timeline.history) <= MIN_PAUSES:
        return None
    period = timeline.range
    counts = series.counts(period)
    settled_edges_ms = [*(edge for edge in period.edges_ms if edge < timeline.settled_ms), timeline.settled_ms]
    # The fraction of a whole step that each step covers. Lines after `settled_ms` may not have arrived yet.
    lengths = [(end - start) / period.step_ms for start, end in itertools.pairwise(settled_edges_ms)]
    earlier = series.counts_before(timeline)
    # Split the preceding period into parts, so that a median can ignore one incident. Its last step may be short, and
    # is left out.
    parts = split_history(earlier[:-1] or earlier, len(counts))

    falls = []
    for expected in _expected_counts(series, timeline, parts):
        # The candidate is the span that is furthest below LOW_SHARE of the forecast.
        deficits = (
            LOW_SHARE * usual * length - count for usual, length, count in zip(expected, lengths, counts, strict=False)
        )
        span = max_sum_span(deficits)
        typical = sum(expected[step] * lengths[step] for step in span)
        if span and (fall := _confirm_fall(series, timeline, span, typical, parts)):
            _refine_bounds(fall, period, counts, span)
            falls.append(fall)
    return max(falls, key=lambda fall: fall.strength, default=None)


def heartbeat_interval_ms(series: LineSeries, period: SteppedPeriod) -> int | None:
    """Return the median interval between the lines of a series if they come at regular intervals, or else None."""
    pauses = _pauses_ms(series, period)
    if len(pauses) < MIN_PAUSES:
        return None
    usual = median_low(pauses)
    regular = sum(abs(pause - usual) <= JITTER * usual for pause in pauses)
    return usual if usual >= MIN_PAUSE_MS and regular >= max(MIN_PAUSES, REGULAR_SHARE * len(pauses)) else None


def _pauses_ms(series: LineSeries, period: SteppedPeriod) -> list[int]:
    """The gaps between the last line of each non-empty step and the first line of the next one."""
    active = series.within(period)
    return list(map(operator.sub, active.firsts_ms[1:], active.lasts_ms))


def _expected_counts(series: LineSeries, timeline: Timeline, parts: Sequence[Sequence[int]]) -> Iterator[list[float]]:
    """Yield up to two forecasts, each with the expected number of lines in every step (time bucket) of the range.

    The first follows the same hours of a week ago, or else of yesterday. The second is flat, at the usual level of the
    period just before the range, whose counts are given in several `parts`.
    """
    period = timeline.range
    starts_ms = period.edges_ms[:-1]
    if day := timeline.days.get(7) or timeline.days.get(1):
        counts = series.counts(day)

        # Smooth that day's counts with a median of three steps. Then find the step of that day for each step of the
        # range, and scale its count to the range's length of step.
        steady = [median_low(counts[max(0, step - 1) : step + 2]) for step in range(len(counts))]
        steps = (min(day.step_at(start_ms - day.shift_ms), len(counts) - 1) for start_ms in starts_ms)
        yield [steady[step] * period.step_ms / day.step_ms for step in steps]
    yield [median_low(map(fmean, parts))] * len(starts_ms)


def _confirm_fall(
    series: LineSeries, timeline: Timeline, span: range, typical: float, parts: Sequence[Sequence[int]]
) -> Deviation | None:
    """Return a finding for the steps in `span`, or None if their count is not significantly below the usual lows.

    The usual low is the lowest count that a span of this length had in the preceding period and on earlier days. A fall
    that had already happened yesterday is not reported again.

    `typical` is the number of lines forecast for the span. `parts` has the counts per step of the preceding period, cut
    into parts by `split_history`.
    """
    period = timeline.range
    start_ms, end_ms = period.edges_ms[span.start], min(period.edges_ms[span.stop], timeline.settled_ms)
    similar_pauses = sum(2 * pause >= end_ms - start_ms for pause in _pauses_ms(series, timeline.before))
    if similar_pauses >= MIN_PAUSES:
        return None  # Gaps of half this length are common for the series.

    # Compare the span's lines with the preceding period. The newest lines may not have arrived yet, so the usual low is
    # scaled to the share of the span that is complete (`covered`).
    lines = sum(series.counts(period)[span.start : span.stop])
    covered = (end_ms - start_ms) / (len(span) * period.step_ms)
    low_before = covered * median_low(min(window_sums(part, len(span))) for part in parts)

    # A regular heartbeat that is silent for several beats needs no statistical test.
    pause_ms = None if lines else heartbeat_interval_ms(series, timeline.before)
    has_missed_beats = pause_ms is not None and end_ms - start_ms >= MISSED_BEATS * pause_ms

    # Over hours, traffic varies by itself and comes in bursts, so long steps need stronger evidence.
    min_log_ratio = MIN_LOG_RATIO
    if period.step_ms >= LONG_STEP_MS:
        min_log_ratio = LONG_STEP_LOG_RATIO * dispersion(series.counts(timeline.before))

    def is_below(low: float) -> bool:
        """True if the span's count is below a baseline both by MIN_FACTOR and by more than chance explains."""
        expected = max(low, min(typical, CHANCE_FACTOR * low))
        if MIN_FACTOR * lines >= low:
            return False
        return has_missed_beats or log_likelihood_ratio(lines, expected) >= min_log_ratio

    # Earlier days are counted in long steps, which would hide a pause this short. So the preceding period must confirm
    # it.
    is_short = any(end_ms - start_ms < 2 * day.step_ms for day in timeline.days.values())
    if is_short and not is_below(low_before):
        return None

    # Then compare with earlier days, keyed by days ago. If yesterday (1) was already far below the same weekday before
    # it (8), and nothing has dropped since the preceding period, the fall is old news.
    lows = {
        days_ago: _low_on_day(series, day, start_ms, end_ms, timeline.margin_ms)
        for days_ago, day in timeline.days.items()
    }
    had_fallen_yesterday = MIN_FACTOR * lows.get(1, math.inf) < lows.get(8, 0) and not is_below(low_before)
    low = _usual_low(lows, low_before)
    if had_fallen_yesterday or not is_below(low):
        return None
    counted_until_ms = period.edges_ms[span.stop]
    return Deviation(
        "fell" if lines else "stopped",
        series,
        start_ms,
        counted_until_ms,
        lines,
        usual=max(low, typical) * (counted_until_ms - start_ms) / (end_ms - start_ms),
        began_ms=start_ms,
        example_ms=series.last_ms_before(start_ms),
        strength=log_likelihood_ratio(lines, low),
    )


def _low_on_day(series: LineSeries, day: SteppedPeriod, start_ms: int, end_ms: int, margin_ms: int) -> float:
    """Estimate how few lines the span from `start_ms` to `end_ms` had at the same time on an earlier day.

    Daily patterns drift, so the span is also shifted by half of `margin_ms` in both directions, and the lowest rate is
    used.
    """
    counts = series.counts(day)
    rates = []
    for offset_ms in (-margin_ms // 2, 0, margin_ms // 2):
        # `day.shift_ms` is how long ago that day was, so this finds the same time of day among its time buckets.
        first, last = (day.step_at(time_ms + offset_ms - day.shift_ms) for time_ms in (start_ms, end_ms - 1))
        if steps := counts[max(0, first) : last + 1]:
            rates.append(min(fmean(steps), median_low(steps)))  # The median leaves out bursts.
    return min(rates, default=0) * (end_ms - start_ms) / day.step_ms


def _usual_low(lows: Mapping[int, float], low_before: float) -> float:
    """Choose the count with which a drop is compared: that of a week ago, else of yesterday, else `low_before`.

    `lows` maps a number of days ago to how few lines the same time span had on that day. `low_before` is the same for
    the period just before the range.
    """
    baseline = next((days_ago for days_ago in (7, 1) if days_ago in lows), None)
    if baseline is None:
        return low_before

    # That one day may have been unusually busy. So its count holds only as far as a second source supports it: the
    # preceding period, the day two weeks ago, or the median of the other days.
    others = [low for days_ago, low in lows.items() if days_ago != baseline]
    return min(lows[baseline], max(low_before, lows.get(14, 0), median_low(others or [0])))


def _refine_bounds(fall: Deviation, period: SteppedPeriod, counts: Sequence[int], span: range) -> None:
    """Estimate more precisely when a fall began, and update `fall` in place.

    `counts` has the lines in each step of `period`, and `span` the steps of the fall. If the inner steps of the span
    are empty, the finding becomes `stopped`, and its bounds move to the lines just before and after the silence.
    Otherwise the start is interpolated from the counts of the two steps around it.
    """
    inner_counts = counts[span.start + 1 : span.stop - 1]
    is_silent_inside = bool(inner_counts) and not any(inner_counts)
    if not fall.lines or is_silent_inside:
        first_empty_step = span.start + 1 if counts[span.start] else span.start
        _narrow_to_silence(fall, period, time_in_silence_ms=period.edges_ms[first_empty_step])
    elif span.start > 0:
        _refine_start(fall, period, counts, first_step=span.start)


def _narrow_to_silence(fall: Deviation, period: SteppedPeriod, *, time_in_silence_ms: int) -> None:
    """Change a finding in place from "fewer lines" to "stopped", and set its bounds to those of the silence.

    The silence runs from the last line before `time_in_silence_ms` to the next line after it, but not beyond `period`.
    """
    usual_lines_per_ms = fall.usual / (fall.end_ms - fall.start_ms)
    last_line_ms = fall.series.last_ms_before(time_in_silence_ms)
    later_lines_ms = (first_ms for first_ms in fall.series.within(period).firsts_ms if first_ms > time_in_silence_ms)

    fall.type = "stopped"
    fall.lines = 0
    fall.example_ms = last_line_ms
    fall.start_ms = max(period.start_ms, last_line_ms + 1)
    fall.end_ms = next(later_lines_ms, period.end_ms)
    fall.usual = usual_lines_per_ms * (fall.end_ms - fall.start_ms)

    # The problem began when the next line was due, one usual pause after the last line. It may have been later, because
    # a gap of three such pauses can still be chance.
    fall.began_ms = max(period.start_ms, last_line_ms + int(1 / usual_lines_per_ms))
    fall.uncertainty_ms = max(int(3 / usual_lines_per_ms), min(period.step_ms, 10 * SECOND_MS))


def _refine_start(fall: Deviation, period: SteppedPeriod, lines_per_step: Sequence[int], *, first_step: int) -> None:
    """Estimate when exactly a drop in lines began, and store that in `fall.began_ms` and `fall.uncertainty_ms`.

    `lines_per_step` has the lines in each time bucket of `period`, and `first_step` is the first bucket of the drop,
    which must not be bucket 0. Suppose that the rate fell from 100 lines a minute to 10, and that this one-minute
    bucket and the one before have 155 lines together. Then the usual rate lasted for 1.5 of these 2 minutes.
    """
    length_ms = fall.end_ms - fall.start_ms
    usual_rate = fall.usual / length_ms
    low_rate = fall.lines / length_ms

    # In these two steps, the lines above the low rate show how long the usual rate lasted.
    from_ms = period.edges_ms[first_step - 1]
    to_ms = period.edges_ms[first_step + 1]
    surplus_lines = lines_per_step[first_step - 1] + lines_per_step[first_step] - low_rate * (to_ms - from_ms)
    # Each millisecond at the usual rate has added `usual_rate - low_rate` lines to that surplus.
    usual_lasted_ms = max(0, int(surplus_lines / (usual_rate - low_rate)))
    fall.began_ms = min(from_ms + usual_lasted_ms, to_ms)
    fall.uncertainty_ms = to_ms - fall.began_ms
