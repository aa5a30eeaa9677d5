"""Detects scheduled jobs, such as a nightly backup, that have not run at their usual time of the day or the week.

A job writes too few lines for a drop in its count to be significant. Instead, its schedule is inferred from the times
of its *runs* on earlier days. A run is a group of lines that follows a long pause.
"""

import bisect
import math
from collections.abc import Sequence
from operator import itemgetter
from statistics import median_low

from common.analysis.changes.baseline_periods import DAY_MS, MINUTE_MS, SteppedPeriod, Timeline
from common.analysis.changes.log_queries import CountsByGroup, LogReader, RequestGenerator
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.time_series import Deviation, LineSeries

QUIET_MS = 10 * MINUTE_MS  # A line after so long a pause starts a *run*.
GRACE_MS = 2 * MINUTE_MS  # Even a punctual job may be this late.
MIN_SPREAD_MS = 20_000  # Being more punctual than this proves no more.
MAX_P_VALUE = 0.003  # the chance that random lines are as punctual
OTHER_WORKDAYS = 4


def missed_run_of(series: LineSeries, timeline: Timeline) -> Deviation | None:
    """Infer a job's schedule from earlier days, and return the first run that became overdue in the range, if any.

    For example, if "backup done" appeared at about 03:00 on every earlier day but not today, the result is a `stopped`
    finding. A *run* is a group of lines after a long pause. The times of earlier runs are shifted to today, so that
    they can be compared directly. `timeline` must have only the days on which the service existed.
    """
    # Expect a run at each time at which the job ran a week ago, or else yesterday.
    baseline = timeline.days.get(7) or timeline.days.get(1)
    candidates_ms = _run_starts_ms(series, baseline) if baseline else []
    if not candidates_ms:
        return None

    # Estimate the usual interval between runs. Two runs count as the same within half of that, at most the margin.
    runs = {days_ago: _run_starts_ms(series, day) for days_ago, day in timeline.days.items()}
    all_runs = sum(map(len, runs.values()))
    interval_ms = sum(day.length_ms for day in timeline.days.values()) // all_runs
    tolerance_ms = min(timeline.margin_ms, interval_ms // 2)
    recent = [series.within(timeline.before), series.within(timeline.range)]
    spans = [span for active in recent for span in zip(active.firsts_ms, active.lasts_ms, strict=True)]
    # These runs of today match no expected time, so they may be expected runs that have moved.
    moved_ms = [first_ms for first_ms, _ in spans if not _within(candidates_ms, first_ms, tolerance_ms)]

    for candidate_ms in candidates_ms:
        if _is_active_near(spans, candidate_ms, tolerance_ms):
            continue  # The job has run today.
        times_ms = _runs_at_same_time_of_day(runs, candidate_ms, tolerance_ms, runs_per_day=len(candidates_ms))
        earliest_ms, latest_ms = min(times_ms.values()), max(times_ms.values())
        spread_ms = max(latest_ms - earliest_ms, MIN_SPREAD_MS)
        has_moved = any(
            abs(run_ms - candidate_ms) <= (interval_ms if run_ms >= timeline.range.start_ms else 2 * spread_ms)
            for run_ms in moved_ms
        )
        if spread_ms > GRACE_MS and has_moved:
            continue  # The job has a random delay, and has run at another time.

        # This estimates the chance that runs at random times would lie as close together on all these days.
        p_value = (2 * spread_ms / interval_ms) ** (len(times_ms) - 1)
        overdue_ms = latest_ms + max(spread_ms, GRACE_MS)
        is_in_range = timeline.range.start_ms <= overdue_ms < timeline.range.end_ms
        # If there are many runs, two or three coincide by chance. So demand this run on more than four days, or on
        # every day that had any run.
        days_with_runs = {days_ago for days_ago, starts_ms in runs.items() if starts_ms}
        has_schedule = len(times_ms) > OTHER_WORKDAYS or days_with_runs.issubset(times_ms)
        if is_in_range and has_schedule and p_value <= MAX_P_VALUE and _is_due(set(times_ms), set(runs)):
            return Deviation(
                "stopped",
                series,
                earliest_ms,
                overdue_ms,
                lines=0,
                usual=series.total(*timeline.days.values()) / all_runs,
                began_ms=median_low(times_ms.values()),
                example_ms=series.last_ms_before(earliest_ms),
                strength=-math.log(p_value),
                is_missed_run=True,
            )
    return None


def _is_active_near(spans: Sequence[tuple[int, int]], time_ms: int, tolerance_ms: int) -> bool:
    """Check whether one of the chronological (first_ms, last_ms) spans comes within `tolerance_ms` of `time_ms`."""
    # Find the first span that does not end too early, and check that it begins in time.
    index = bisect.bisect_left(spans, time_ms - tolerance_ms, key=itemgetter(1))
    if index == len(spans):
        return False
    first_ms, _last_ms = spans[index]
    return first_ms <= time_ms + tolerance_ms


def _runs_at_same_time_of_day(
    starts_by_days_ago: dict[int, list[int]], time_ms: int, tolerance_ms: int, *, runs_per_day: int
) -> dict[int, int]:
    """Find the earlier days on which a job ran at about the time of day of `time_ms`.

    `starts_by_days_ago` has the start times of each day's runs, moved forward to today's date. For 03:00, the result
    may be {1: 03:01, 7: 02:59}, with the times in milliseconds.

    A real job runs equally often each day. So a day is skipped if its number of runs differs from `runs_per_day` by
    more than a quarter.
    """
    matching_start_by_days_ago = {}
    for days_ago, starts_ms in starts_by_days_ago.items():
        has_similar_run_count = abs(len(starts_ms) - runs_per_day) <= len(starts_ms) // 4
        if has_similar_run_count:
            # If several runs of that day are close enough, the last one is kept.
            for start_ms in _within(starts_ms, time_ms, tolerance_ms):
                matching_start_by_days_ago[days_ago] = start_ms
    return matching_start_by_days_ago


def last_run_ms(missed: Deviation, reader: LogReader) -> RequestGenerator[int]:
    """Return the time of a job's last line before the run that it has missed.

    The job's series lacks the hours between the compared periods, so this queries up to a day before that run.
    """
    gap = SteppedPeriod(max(missed.example_ms, missed.start_ms - DAY_MS), missed.start_ms, DAY_MS)
    counts: CountsByGroup = {}
    yield from reader.count(counts, gap, "@service", query_of(missed.series))
    return max((steps[gap].lasts_ms[-1] for steps in counts.values()), default=missed.example_ms)


def _within(ascending_ms: list[int], time_ms: int, tolerance_ms: int) -> list[int]:
    """The times that are at most `tolerance_ms` from a time."""
    start = bisect.bisect_left(ascending_ms, time_ms - tolerance_ms)
    return ascending_ms[start : bisect.bisect_right(ascending_ms, time_ms + tolerance_ms)]


def _run_starts_ms(series: LineSeries, day: SteppedPeriod) -> list[int]:
    """The start times of a job's runs on an earlier day, shifted to the day of the range."""
    active = series.within(day)
    pauses = zip([day.start_ms, *active.lasts_ms], active.firsts_ms, strict=False)
    return [first_ms + day.shift_ms for quiet_since_ms, first_ms in pauses if first_ms - quiet_since_ms >= QUIET_MS]


def _is_due(ran: set[int], known: set[int]) -> bool:
    """Check whether a job should have run today, because it has a daily, weekly or workday schedule.

    Both sets hold numbers of days ago: `known` has the days that were read, and `ran` those on which the job ran. For
    example, `ran={7, 14, 21}` is a weekly job that is due today.
    """
    yesterday, last_week = 1, 7

    # Without last week's data the weekday's role is unknown, so only a job that ran on every day is due.
    if last_week not in known:
        return ran == known
    # The job ran eight days ago but not yesterday, which is the same weekday. So it had already stopped before today.
    if yesterday + last_week in ran and yesterday in known - ran:
        return False

    same_weekdays = {days_ago for days_ago in known if days_ago % last_week == 0}
    is_weekly = same_weekdays <= ran and 2 * last_week in ran
    is_daily = ran == known
    runs_this_week = sum(days_ago < last_week for days_ago in ran)
    runs_on_workdays = runs_this_week >= OTHER_WORKDAYS
    return is_weekly or is_daily or runs_on_workdays
