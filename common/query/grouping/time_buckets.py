"""Parses the length of a *step*, the time bucket in which messages are counted, and finds the bounds of steps.

A step is a fixed duration, a calendar week or a month, and may follow the clocks of a time zone. Requests, nodes,
facades and commands pass a StepLength around, and only this module looks inside one.
"""

from datetime import UTC, datetime, timedelta, tzinfo
from typing import Annotated, Literal

from msgspec import Meta

from common.text import durations

HOUR_MS = 3_600_000
ALL_MS = 1_000 * 365 * 24 * HOUR_MS  # one step for the whole log
TREND_STEPS = 60  # limit on the steps of a trend
LONGEST_MS = 999_999 * 24 * HOUR_MS  # the protocol has 48 bits for a step
SHORTEST_COUNTED_MS = 1_000  # nodes refuse a Count with shorter steps
EXAMPLES = "5m, 1h30m, 1d, week or month"  # for help texts and errors

# A step is a number of milliseconds, or a unit of the calendar.
CalendarUnit = Literal["week", "month"]
StepLength = Annotated[int, Meta(ge=1, lt=2**48)] | CalendarUnit
CountedStepLength = Annotated[int, Meta(ge=SHORTEST_COUNTED_MS)] | CalendarUnit

_CALENDAR_UNITS: dict[str, CalendarUnit] = {"week": "week", "month": "month"}
_CYCLE_MS = 146_097 * 24 * HOUR_MS  # dates and weekdays repeat after these 400 years

# Each divides the next, so a trend can be made coarser exactly.
_TREND_STEPS_S = (1, 5, 10, 30, 60, 300, 600, 1_800, 3_600, 10_800, 21_600, 43_200, *(86_400 << n for n in range(20)))


def parse_step(text: str, shortest_ms: int = 1) -> StepLength:
    """Parse a step such as `5m` or `week`. Raises ValueError with advice. The caller handles `all`."""
    if text in _CALENDAR_UNITS:
        return _CALENDAR_UNITS[text]
    milliseconds = durations.typed_ms(text)
    if milliseconds is None or not shortest_ms <= milliseconds <= LONGEST_MS:
        raise ValueError(
            f"step must be all, week, month, or a duration from {durations.text_of_ms(shortest_ms)} to "
            f"{durations.text_of_ms(LONGEST_MS)} in whole milliseconds, such as {EXAMPLES}, not {text[:40]!r}"
        )
    return milliseconds


def text_of_step(step: StepLength) -> str:
    """The inverse of `parse_step`."""
    return step if isinstance(step, str) else durations.text_of_ms(step)


def even_ms(step: StepLength, zone: tzinfo | None = None) -> int | None:
    """The length that all steps have in a time zone; None if they may differ."""
    if isinstance(step, str):
        return None
    return step if zone is None or step <= HOUR_MS else None


def trend_step_ms(first_ms: int, last_ms: int) -> int:
    """The shortest step of a trend that covers two times."""
    steps_ms = (1_000 * step_s for step_s in _TREND_STEPS_S)
    return next(step_ms for step_ms in steps_ms if last_ms // step_ms - first_ms // step_ms < TREND_STEPS)


def step_at(time_ms: int, step_ms: StepLength, zone: tzinfo | None = None) -> tuple[int, int]:
    """The start and end of the step that contains a time, in milliseconds since 1970.

    Steps start at multiples of their length since 1970 on the clocks of `zone`, so a day may have 23 or 25 hours. Steps
    of up to an hour ignore daylight saving time, so that the repeated hour has steps of its own. A calendar week
    starts on Monday. The web page has a copy of these rules in facade/page/chart/steps.js.
    """
    if isinstance(step_ms, str):
        return _calendar_step_at(time_ms, step_ms, zone or UTC)
    if zone is None or step_ms <= HOUR_MS or step_ms >= ALL_MS:
        return _even_step_at(time_ms, step_ms, zone)
    return _wall_clock_step_at(time_ms, step_ms, zone)


def _even_step_at(time_ms: int, step_ms: int, zone: tzinfo | None) -> tuple[int, int]:
    """Return the start and the end of the step that contains a time, if all steps are equally long.

    Steps of up to an hour are aligned with the zone's clock, which matters for an offset such as +05:30. The offset is
    that of one fixed date, so that daylight saving time does not change the length of any step.
    """
    offset_ms = 0
    # With a zone, the only longer step that gets here is one for the whole log (ALL_MS), which needs no alignment.
    if zone and step_ms <= HOUR_MS:
        offset = datetime(2025, 1, 1, tzinfo=zone).utcoffset() or timedelta()
        offset_ms = offset // timedelta(milliseconds=1)
    begin_ms = time_ms - (time_ms + offset_ms) % step_ms
    return max(begin_ms, 0), begin_ms + step_ms


def _wall_clock_step_at(time_ms: int, step_ms: int, zone: tzinfo) -> tuple[int, int]:
    """Return the start and the end of the time bucket (step) that contains a time, by the local time of a zone.

    For example, a step of one day lasts from one local midnight to the next, even if that is 23 or 25 hours.
    """

    # Steps are numbered from 1970. Adding to a datetime with a zone moves its local time, whatever the zone's offset.
    def start_of(number: int) -> int:
        return round((datetime(1970, 1, 1, tzinfo=zone) + timedelta(milliseconds=number * step_ms)).timestamp() * 1_000)

    # The number of the step in UTC is a first guess, which the zone's offset may have moved either way.
    number = time_ms // step_ms
    while start_of(number) > time_ms:
        number -= 1
    while start_of(number + 1) <= time_ms:
        number += 1
    return max(start_of(number), 0), start_of(number + 1)


def _calendar_step_at(time_ms: int, unit: CalendarUnit, zone: tzinfo) -> tuple[int, int]:
    """Return the start and the end, in milliseconds, of the week or month that contains a time in a time zone."""
    if time_ms >= 2 * _CYCLE_MS:  # Python's dates end with the year 9999, and ids do not
        begin_ms, end_ms = _calendar_step_at(time_ms - _CYCLE_MS, unit, zone)
        return begin_ms + _CYCLE_MS, end_ms + _CYCLE_MS
    today = datetime.fromtimestamp(time_ms // 1_000, zone)

    def start_of(steps_ahead: int) -> int:
        """Return the start of the week or month that is `steps_ahead` after the one that contains `today`."""
        if unit == "week":
            day = today + timedelta(days=7 * steps_ahead - today.weekday())
            midnight = datetime(day.year, day.month, day.day, tzinfo=zone)
        else:
            # Count months from the year 0, so that adding steps carries over into the year.
            year, month = divmod(12 * today.year + today.month - 1 + steps_ahead, 12)
            midnight = datetime(year, month + 1, 1, tzinfo=zone)
        return round(midnight.timestamp() * 1_000)

    # A clock that is set back across midnight shows the old date again, although the next step has begun.
    ahead = 1 if start_of(1) <= time_ms else 0
    return max(start_of(ahead), 0), start_of(ahead + 1)
