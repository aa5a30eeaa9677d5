"""Chooses the periods that a report of changes compares, and the length of their steps (time buckets).

The *range* is the period that the user asks about. What is usual is learned from the period just before it, and from
the same hours of earlier days. A `Timeline` holds all of these.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from functools import cached_property
from typing import NamedTuple

SECOND_MS = 1_000
MINUTE_MS = 60 * SECOND_MS
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS

MAX_STEPS = 60  # of the range
EARLIER_STEP_MS = 15 * MINUTE_MS  # Earlier days are counted in steps of at least this length.
EARLIER_DAYS = (1, 7, 2, 14, 8, 3, 4, 5, 6, 21)  # The most useful ones come first, in case time runs out.
MIN_HISTORY_SHARE = 0.15  # At least this share of a young log serves as the time before the range.
SHIPPING_MS = 30 * SECOND_MS  # Newer lines may still be on their way, so their absence means nothing.

_STEPS_MS = (
    *(seconds * SECOND_MS for seconds in (5, 10, 15, 30)),
    *(minutes * MINUTE_MS for minutes in (1, 2, 5, 10, 15, 30)),
    *(hours * HOUR_MS for hours in (1, 3, 6, 12)),
)


@dataclass(frozen=True, eq=False)
class SteppedPeriod:
    """A span of time in steps. Steps begin at multiples of their length, so the first and the last may be shorter.

    Attributes:
        shift_ms: for the same hours of an earlier day, how long before the range they were.
    """

    start_ms: int
    end_ms: int
    step_ms: int
    shift_ms: int = 0

    @property
    def length_ms(self) -> int:
        return self.end_ms - self.start_ms

    @cached_property
    def edges_ms(self) -> list[int]:
        """The start of each step, and the end of the last one."""
        second_edge_ms = _rounded_down(self.start_ms, self.step_ms) + self.step_ms
        return [self.start_ms, *range(second_edge_ms, self.end_ms, self.step_ms), self.end_ms]

    def step_at(self, time_ms: int) -> int:
        """The index of the step that contains a time."""
        return time_ms // self.step_ms - self.start_ms // self.step_ms


class Timeline(NamedTuple):
    """All periods of one question.

    Attributes:
        range: the period whose changes are wanted.
        before: the time just before it, in steps of the same length.
        days: the same hours of earlier days, by the number of days back. Each has a margin at both ends.
        older: if the log has no such day, all that it has before `before`.
        margin_ms: by how much a daily event may be early or late.
        settled_ms: up to this time, the lines of the range have probably arrived.
        first_seen_ms: the time of the first known line of the service that is judged.
    """

    range: SteppedPeriod
    before: SteppedPeriod
    days: dict[int, SteppedPeriod]
    older: SteppedPeriod | None
    margin_ms: int
    settled_ms: int
    first_seen_ms: int = 0

    @property
    def history(self) -> list[SteppedPeriod]:
        return [self.before, self.older] if self.older else [self.before, *self.days.values()]

    def since(self, first_ms: int) -> "Timeline":
        """Return the timeline for a service whose first line is at `first_ms`, without the days before that line."""
        return self._replace(
            first_seen_ms=first_ms, days={days_ago: day for days_ago, day in self.days.items() if first_ms < day.end_ms}
        )


def timeline_of(since_ms: int, until_ms: int, *, oldest_ms: int, now_ms: int, zone: tzinfo) -> Timeline:
    """Choose the periods with which a range is compared, and the length of their steps (time buckets).

    For a range from 14:00 to 15:00, the steps last a minute. The range is compared with the preceding period from 12:00
    to 14:00, and with 13:30 to 15:30 on each of the EARLIER_DAYS that the log covers.

    `oldest_ms` is the start of the log, and must be at least a second before `until_ms`. `zone` defines "the same
    hours" of earlier days.
    """
    # In a young log the range starts later than requested, so that some history remains to compare it with.
    since_ms = max(since_ms, oldest_ms + int(MIN_HISTORY_SHARE * (until_ms - oldest_ms)))
    length_ms = until_ms - since_ms

    step_ms = _step_ms_for(length_ms)

    # The preceding period is six times the range, kept between 30 minutes and 2 hours, but never shorter than the
    # range.
    before_ms = max(length_ms, 30 * MINUTE_MS, min(6 * length_ms, 2 * HOUR_MS))
    before = SteppedPeriod(max(oldest_ms, _rounded_down(since_ms - before_ms, step_ms)), since_ms, step_ms)

    # A daily job may run early or late, so earlier days are read with a margin. The long margin also covers a job that
    # ignores daylight saving time.
    margin_ms = (90 if length_ms >= 6 * HOUR_MS else 30) * MINUTE_MS
    earlier_step_ms = max(step_ms, EARLIER_STEP_MS)
    since = datetime.fromtimestamp(since_ms / SECOND_MS, zone)

    # Add the same hours of each earlier day that the log covers, with a margin on both sides.
    days = {}
    for days_ago in EARLIER_DAYS:
        same_time_that_day = since - timedelta(days=days_ago)
        shift_ms = since_ms - round(same_time_that_day.timestamp() * SECOND_MS)
        is_in_log = since_ms - shift_ms >= oldest_ms
        overlaps_range = length_ms > shift_ms + 2 * HOUR_MS  # A day has 23 to 25 hours.
        if is_in_log and not overlaps_range:
            # Whole steps keep the bounds equal while the range moves on, so nodes answer from their caches.
            start_ms = _rounded_down(since_ms - shift_ms - margin_ms, earlier_step_ms)
            end_ms = _rounded_down(until_ms - shift_ms + margin_ms - 1, earlier_step_ms) + earlier_step_ms
            days[days_ago] = SteppedPeriod(max(start_ms, 0), min(end_ms, since_ms), earlier_step_ms, shift_ms)

    # Without any earlier day, up to a day before the preceding period serves as further history.
    older = None
    if not days and oldest_ms < before.start_ms:
        older = SteppedPeriod(max(oldest_ms, before.start_ms - DAY_MS), before.start_ms, earlier_step_ms)

    # The newest lines may still be on their way, so their absence after `settled_ms` means nothing.
    settled_ms = min(until_ms, now_ms - SHIPPING_MS)
    return Timeline(SteppedPeriod(since_ms, until_ms, step_ms), before, days, older, margin_ms, settled_ms)


def _step_ms_for(length_ms: int) -> int:
    """Choose the length of the time buckets (steps) for a range: one minute for a range of an hour, for example.

    It is the shortest of _STEPS_MS that fits into the range at most MAX_STEPS times. A very long range gets whole days.
    """
    for step_ms in _STEPS_MS:
        if length_ms // step_ms <= MAX_STEPS:
            return step_ms
    days_per_step = 1 + length_ms // (MAX_STEPS * DAY_MS)
    return days_per_step * DAY_MS


def _rounded_down(time_ms: int, step_ms: int) -> int:
    return time_ms - time_ms % step_ms
