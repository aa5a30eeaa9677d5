"""Settles the times that a line leaves open: the year of a date without one, and the repeated hour of autumn.

`Timestamps` sees one line at a time. It takes the latest year that is not in the future and the first of the two
hours, and notes such minutes in its `ambiguous`. This step corrects them by the order of the records, and by the time
at which the last one was written. Lines that have a year and a zone, or a zone without summer time, pass at no cost.
"""

import math
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import TypeVar

from common.errors import RequestError
from common.formats.time_zones import repeat_ns
from common.formats.timestamps import AHEAD_NS, EARLIEST_NS, AmbiguousMinute, Timestamps, in_latest_year
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.record_types import DecodedBatch, LogRecord

MINUTE_NS = 60 * 10**9
DAY_NS = 1_440 * MINUTE_NS
HELD_RECORDS = 10_000  # So many records are compared with each other. This bounds the memory.
KEPT_MINUTES = 2_000  # of `Timestamps.ambiguous` stay afterwards, for lines that are parsed but have not come here yet
DISORDER_NS = 2 * MINUTE_NS  # Threads may write their lines so far out of order. A longer step back is the clock's.
YEAR_DISORDER_NS = 31 * DAY_NS  # A line that is more than this ahead of the next one is from the year before.
CLOCK_RESET_NS = 2 * DAY_NS  # A step back of more than this may be a machine that has booted with a wrong date.

T = TypeVar("T")


class TimeSettler:
    """Corrects the ambiguous times in the consecutive records of one log.

    Args:
        timestamps: parses their times. It notes ambiguous minutes from now on.
        previous_ns: the `last_repeated_ns` of the records before these.

    Attributes:
        last_repeated_ns: the latest time so far, if the last record is in a repeated hour; else 0.
    """

    def __init__(self, timestamps: Timestamps, previous_ns: int = 0) -> None:
        self._minutes = timestamps.note_ambiguous_minutes()
        self._previous_ns = previous_ns
        self.last_repeated_ns = previous_ns

    def settled(self, items: Iterable[T], written_ns: int, *, reaches_end: bool = True) -> Iterator[T]:
        """Yield parsed items in order, with the times of records and batches corrected in place.

        No line was written after `written_ns`. With `reaches_end`, the last of these may have been written just then.
        """
        held: list[T] = []
        count = 0
        try:
            for item in items:
                if not self._minutes:
                    if self.last_repeated_ns:
                        self._leave_repeated_hour([item])
                    yield item
                    continue
                if count >= HELD_RECORDS:
                    yield from self._corrected(held, written_ns, reaches_end=False)
                    held = []
                    count = 0
                held.append(item)
                count += len(item.texts) if isinstance(item, DecodedBatch) else 1
        except RequestError:  # The records before a fault in the body are stored.
            yield from self._corrected(held, written_ns, reaches_end=False)
            raise
        yield from self._corrected(held, written_ns, reaches_end=reaches_end)

    def _corrected(self, items: list[T], written_ns: int, *, reaches_end: bool) -> list[T]:
        if items and not self._are_settled(written_ns):
            times_ns = [time_ns for item in items for time_ns in _times_of(item)]
            minutes = [self._minutes.get(time_ns - time_ns % MINUTE_NS) for time_ns in times_ns]
            _settle_years(times_ns, minutes, written_ns)
            self._settle_hours(times_ns, minutes, written_ns, reaches_end=reaches_end)
            remaining = iter(times_ns)
            for item in items:
                _set_times(item, remaining)
        else:
            self._leave_repeated_hour(items)
        for minute_ns in list(islice(self._minutes, max(0, len(self._minutes) - KEPT_MINUTES))):
            del self._minutes[minute_ns]
        return items

    def _leave_repeated_hour(self, items: list[T]) -> None:
        """Forget the repeated hour if one of these items, none of which is in such an hour, has a time."""
        if self.last_repeated_ns and any(any(_times_of(item)) for item in items):
            self.last_repeated_ns = 0

    def _are_settled(self, written_ns: int) -> bool:
        """True in the usual case: all ambiguous minutes are recent, and none is in a repeated hour."""
        earliest_ns = written_ns + AHEAD_NS - YEAR_DISORDER_NS
        return all(
            earliest_ns <= minute_ns <= written_ns + AHEAD_NS and not minute.is_repeated
            for minute_ns, minute in self._minutes.items()
        )

    def _settle_hours(
        self, times_ns: list[int], minutes: list[AmbiguousMinute | None], written_ns: int, *, reaches_end: bool
    ) -> None:
        """Move those times of a repeated hour to its second pass that were written after the clock was set back."""
        run: list[int] = []  # the indexes of consecutive times in one repeated hour
        shift_ns = 0  # the length of that hour
        for index, (time_ns, minute) in enumerate(zip(times_ns, minutes, strict=True)):
            if not time_ns:
                continue
            checkpoint()
            repeated_ns = repeat_ns(time_ns, minute.zone) if minute else 0
            if run and (not repeated_ns or abs(time_ns - times_ns[run[0]]) > shift_ns):
                self._settle_run(times_ns, run, shift_ns, time_ns, written_ns)
                run = []
            if repeated_ns:
                run.append(index)
                shift_ns = repeated_ns
            else:
                self._previous_ns = time_ns
                self.last_repeated_ns = 0
        if run:
            self._settle_run(times_ns, run, shift_ns, written_ns if reaches_end else 0, written_ns)
            self.last_repeated_ns = self._previous_ns

    def _settle_run(self, times_ns: list[int], run: list[int], shift_ns: int, next_ns: int, written_ns: int) -> None:
        """Settle the times at the indexes `run`, which are in one repeated hour. `next_ns` follows them, or is 0."""
        latest_possible_ns = written_ns + DISORDER_NS
        first_ns = times_ns[run[0]]

        # Where the time steps back, the clock was set back. `pauses_ns` has the silence before each line.
        previous_ns = self._previous_ns if self._previous_ns < first_ns + shift_ns + DISORDER_NS else 0
        pauses_ns = []
        has_stepped_back = False
        for index in run:
            time_ns = times_ns[index]
            if time_ns < previous_ns - DISORDER_NS <= time_ns + shift_ns <= latest_possible_ns:
                time_ns = times_ns[index] = time_ns + shift_ns
                has_stepped_back = True
            pauses_ns.append(time_ns - previous_ns if previous_ns else shift_ns // 2)
            previous_ns = max(previous_ns, time_ns)

        # Without such a step, an hour of silence lies somewhere before the next time. The longest pause most likely
        # has it. If that is the one after the run, all lines are from the first pass.
        if not has_stepped_back and previous_ns + shift_ns <= min(next_ns + DISORDER_NS, latest_possible_ns):
            longest_ns = max(pauses_ns)
            if longest_ns > next_ns - shift_ns - previous_ns:
                for index in run[pauses_ns.index(longest_ns) :]:
                    times_ns[index] += shift_ns
                previous_ns += shift_ns
        self._previous_ns = previous_ns


def _settle_years(times_ns: list[int], minutes: list[AmbiguousMinute | None], written_ns: int) -> None:
    """From the last line upwards, give each date without a year the latest one that is not after the line below."""
    latest_possible_ns = written_ns + AHEAD_NS
    below_ns = latest_possible_ns
    below_jump_ns: float = math.inf  # the time below the last long step back
    settled: dict[tuple[AmbiguousMinute, int], int] = {}  # Neighbours share their minute, and parsing it is slow.
    for index in reversed(range(len(times_ns))):
        minute = minutes[index]
        if not minute or not minute.template:
            continue
        checkpoint()
        parsed_ns = times_ns[index]

        # If this line connects to the one below the last jump, only the lines in between had a wrong date.
        limit_ns = below_ns + YEAR_DISORDER_NS
        if abs(parsed_ns - below_jump_ns) <= CLOCK_RESET_NS:
            limit_ns = parsed_ns
        limit_ns = min(limit_ns - limit_ns % DAY_NS + DAY_NS, latest_possible_ns)
        if (minute, limit_ns) not in settled:
            settled[minute, limit_ns] = parsed_ns - parsed_ns % MINUTE_NS
            with suppress(ValueError):
                settled[minute, limit_ns] = in_latest_year(minute.template, minute.zone, limit_ns)
        time_ns = times_ns[index] = settled[minute, limit_ns] + parsed_ns % MINUTE_NS
        if below_ns - time_ns > CLOCK_RESET_NS and below_ns != latest_possible_ns:
            below_jump_ns = below_ns
        below_ns = time_ns


def _times_of(item: object) -> list[int]:
    """The time of each record of an item, or 0 unless it is in nanoseconds, as all times of `Timestamps` are."""
    times = item.times if isinstance(item, DecodedBatch) else [item.time] if isinstance(item, LogRecord) else []
    return [time if type(time) is int and time >= EARLIEST_NS else 0 for time in times]


def _set_times(item: object, times_ns: Iterator[int]) -> None:
    """Give the records of an item the next of `times_ns`, except where that is 0."""
    if isinstance(item, LogRecord):
        item.time = next(times_ns) or item.time
    elif isinstance(item, DecodedBatch):
        item.times = [next(times_ns) or time for time in item.times]
        item.times_ns = []
