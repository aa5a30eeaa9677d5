"""Finds sampled lines that show a timestamp which was not parsed, and drafts a format that would parse it.

Such lines were stored with their time of arrival. `GET /v1/sources` reports them. This module does no I/O.
"""

import math
import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FormatDescription
from common.formats.timestamps import Timestamps
from common.text.durations import NS_PER_MS
from facade.analysis.log_sources.line_format_guessing import first_line_of, layouts_for
from facade.analysis.log_sources.reparse_sample_lines import SampledLine
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.dry_run import PLAIN_TEXT
from facade.ingest.parsing.record_text_parser import ZONE_NS

PREFIX_CHARACTERS = 48  # A time further into the line is probably part of the message.
VALUE_CHARACTERS = 64  # No timestamp is longer.

_CLOCK = re.compile(r"(?<![\d:])[0-2]?\d:[0-5]\d:[0-5]\d(?!\d|:\w\w:)")
# A word in lower case before a clock begins a sentence, as in `backup took 00:12:31`. A month has a number before it.
_ENDS_WITH_PROSE = re.compile(r"(?<!\d[ /.-])(?<!\d\. )\b[A-Za-z][a-z]+[:=]? ?$")
_TIME_NAME = re.compile(
    r"(?i)[@_]?(?:(?:log|logged|event|record|local|utc)[._-]?)?(?:time_?stamp|date_?time|time|date|ts|dt|t|when|at)"
)
_EPOCH = re.compile(r"1\d{9}(?:\d{3}){0,3}(?:\.\d+)?")


class UnreadTimes(NamedTuple):
    """Lines with a timestamp that was not parsed. It is in the field `field`, or in the text if `field` is ""."""

    lines: list[SampledLine]
    field: str

    @property
    def example(self) -> str:
        """The value of the field in the newest line."""
        return str(self.lines[0].stored_fields[self.field])


def find_unread_times(lines: Sequence[SampledLine]) -> UnreadTimes:
    """Find the lines that show a timestamp but were stored with their time of arrival, and say where it stands.

    It may stand in a field such as `logged_at`, or at the start of the text. The place with the most lines wins. A line
    whose container, journal or shipper has given it a time does not count, because that time is good enough.
    If nothing is found, the result has no lines.
    """
    # A line with `shift` has a time, which was only read in the wrong zone.
    undated = [line for line in lines if not line.has_time and not line.shift]

    candidates = []
    time_field_counts = Counter(name for line in undated for name in line.stored_fields if _TIME_NAME.fullmatch(name))
    for name, _ in time_field_counts.most_common(3):
        with_time_in_field = [line for line in undated if _is_time(line.stored_fields.get(name))]
        candidates.append(UnreadTimes(with_time_in_field, field=name))
    with_time_in_text = [line for line in undated if _starts_with_time(line)]
    candidates.append(UnreadTimes(with_time_in_text, field=""))
    return max(candidates, key=lambda candidate: len(candidate.lines))


def guess_time_format(unread: UnreadTimes) -> FormatDescription | None:
    """Guess a line format that parses the timestamps in the field `unread.field`. Return None if none parses them all.

    A date such as 03/04 fits several layouts. The one that dates the newest line closest to its stored time wins.
    """
    closest = None
    closest_distance_ns = math.inf
    # The layout "" leaves the value to the built-in parsing of timestamps.
    for layout in ("", *layouts_for(unread.example)):
        description = FormatDescription(time=layout, time_field=unread.field)
        times_ns = parse_times_ns(CompiledFormat("draft", description), unread)
        if not times_ns:
            continue
        newest_line, newest_parsed_ns = unread.lines[0], times_ns[0]
        distance_ns = abs(newest_line.time_ms * NS_PER_MS - newest_parsed_ns)
        if distance_ns < closest_distance_ns:
            closest = description
            closest_distance_ns = distance_ns
    return closest


def parse_times_ns(line_format: CompiledFormat, unread: UnreadTimes) -> list[int]:
    """Parse the time field of each line with a format, and return the times in nanoseconds.

    Return [] if any value is unreadable, or is later than its line's arrival by more than a time zone could explain.
    """
    timestamps = line_format.timestamps(Timestamps())
    times_ns = []
    for line in unread.lines:
        checkpoint()
        time_ns = timestamps.of_value(str(line.stored_fields[unread.field]))
        if not time_ns or time_ns > line.time_ms * NS_PER_MS + ZONE_NS:
            return []
        times_ns.append(time_ns)
    return times_ns


def _starts_with_time(line: SampledLine) -> bool:
    """Check whether a plain text line shows a time of day near its start that is not part of a sentence."""
    if line.reading.format != PLAIN_TEXT:  # A format knows whether its program writes more than the time of day.
        return False
    prefix = first_line_of(line.text)[:PREFIX_CHARACTERS]
    clock = _CLOCK.search(prefix)
    return clock is not None and not _ENDS_WITH_PROSE.search(prefix[: clock.start()])


def _is_time(value: object) -> bool:
    """Check whether a field's value looks like a time: a time of day, a date with a time, or a Unix timestamp."""
    text = str(value)
    return len(text) <= VALUE_CHARACTERS and bool(_CLOCK.search(text) or _EPOCH.fullmatch(text) or layouts_for(text))
