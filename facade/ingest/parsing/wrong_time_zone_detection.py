"""Notices newly written lines whose timestamps seem to be read in the wrong time zone.

Such a line gets a hidden field (a *note*), from which `GET /v1/sources` advises the user. A stored record does not say
when it was written, so only ingestion can tell these lines from old ones. Times are compared with the file's last
change and not with the time of arrival, which an outage delays. No time is changed, because this is only a guess.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime, timedelta, timezone
from typing import Any, NamedTuple

from common.config import Limits
from common.formats.timestamps import Timestamps
from common.query.values.text_normalisation import ZONE_NOTE
from common.text import times
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import LogRecord, ParsedBatch

MINUTE_NS = 60 * 10**9
STEP_MINUTES = 15  # The offsets of all time zones are multiples of this.
TOLERANCE_NS = 90 * 10**9  # A line may lack its seconds, and wait in its program's buffer.
MOST_FIELDS = Limits().fields // 2  # A record with more gets no note, which might make it exceed the limit.

_FRACTIONAL_HOURS = (-9.5, -3.5, -2.5, 3.5, 4.5, 5.5, 5.75, 6.5, 8.75, 9.5, 10.5, 12.75, 13.75)
OFFSETS_MINUTES = frozenset(round(60 * hours) for hours in (*range(-11, 15), *_FRACTIONAL_HOURS))  # of real zones


class ZoneShift(NamedTuple):
    """A time zone error: how far the parsed time is ahead of the true one, and the UTC offset that would fix it."""

    ahead_minutes: int
    offset_minutes: int


def noted_shift(fields: Mapping[str, Any]) -> ZoneShift | None:
    """The shift in the note of a stored record."""
    match = re.fullmatch(r"(-?\d{1,4}) (-?\d{1,3})", str(fields.get(ZONE_NOTE, "")))
    return ZoneShift(int(match[1]), int(match[2])) if match else None


def with_zone_notes(
    batches: Iterator[ParsedBatch], written_ns: int, zone: times.Zone, has_local_times: Callable[[], bool]
) -> Iterator[ParsedBatch]:
    """Yield the batches of a chunk, and add ZONE_NOTE to their records if all times suggest one wrong zone.

    That is so if they all differ from `written_ns`, the file's last change, by the same possible zone offset. `zone` is
    the zone in which they were parsed. `has_local_times` is called last, to confirm that the lines state no zone
    themselves. Batches are held back only while such an error is still possible.

    For example, lines in the local time of UTC+2 that are parsed as UTC are 120 minutes ahead, and get the note "120
    120": the error, and the offset that would fix it.
    """
    # Hold the batches back while all their times are ahead of the file's last change by the same number of minutes. A
    # shift of 0 means that the times are right, and None that no zone explains the difference.
    held = []
    shifts = set[int | None]()
    for batch in batches:
        held.append(batch)
        if times_ns := [time_ns for time_ns in batch.ns() if time_ns > 0]:
            shifts |= {whole_steps_minutes(time_ns - written_ns) for time_ns in (min(times_ns), max(times_ns))}
        has_one_shift = len(shifts) == 1 and shifts.isdisjoint({0, None})
        if not has_one_shift:  # the usual case
            yield from held
            yield from batches
            return

    # All batches agree. The lines' true offset is the one with which they were read, plus the shift.
    if ahead_minutes := next(iter(shifts), None):
        as_read = datetime.fromtimestamp(written_ns / 1e9 + 60 * ahead_minutes, UTC)
        offset_minutes = _utc_offset_minutes(zone, as_read) + ahead_minutes
        if offset_minutes in OFFSETS_MINUTES and has_local_times():
            for batch in held:
                _add_note(batch, f"{ahead_minutes} {offset_minutes}")
    yield from held


def _utc_offset_minutes(zone: times.Zone, moment: datetime) -> int:
    """Return how many minutes a zone is ahead of UTC at a given moment."""
    # A zone that is a string stands for the local zone of this machine, which `astimezone(None)` uses.
    local_time = moment.astimezone(None if isinstance(zone, str) else zone)
    offset = local_time.utcoffset() or timedelta()
    return offset // timedelta(minutes=1)


def _add_note(batch: ParsedBatch, note: str) -> None:
    """Add the field ZONE_NOTE to each record of a batch that has room for it."""
    batch.fields = [{**fields, ZONE_NOTE: note} if _has_room(fields) else fields for fields in batch.fields]
    batch.encoded = []  # The fields have changed, so they must be encoded again.


def whole_steps_minutes(difference_ns: int) -> int | None:
    """Round a time difference to a multiple of 15 minutes. Return None unless time zones could explain it."""
    minutes = STEP_MINUTES * round(difference_ns / (STEP_MINUTES * MINUTE_NS))
    is_possible = abs(minutes) <= max(OFFSETS_MINUTES) - min(OFFSETS_MINUTES)
    return minutes if is_possible and abs(difference_ns - minutes * MINUTE_NS) <= TOLERANCE_NS else None


def depends_on_zone(line: str, source_fields: Mapping[str, Any], formats: FormatChoice) -> bool:
    """True if the sender's `tz` changes the time of a line: neither the line nor its format names a zone."""
    readers = (LineReader(Timestamps(zone), formats=formats) for zone in (UTC, timezone(timedelta(hours=1))))
    first, second = (ns_of(reader.read(LogRecord(line, {}, shared=source_fields)).time) for reader in readers)
    return first != second


def _has_room(fields: Mapping[str, Any]) -> bool:
    return sum(1 for _ in leaves_of(fields)) <= MOST_FIELDS
