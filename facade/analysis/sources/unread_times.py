"""Finds the timestamps that the lines of a sample show, but that were not read. Pure."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from common.durations import NS_PER_MS
from common.formats.lines.description import FormatDescription
from common.formats.lines.matching import CompiledFormat
from common.formats.timestamps import Timestamps
from facade.analysis.sources.drafts import first_line_of, layouts_for
from facade.analysis.sources.sample import SampledLine
from facade.ingest.parsing.lines import ZONE_NS
from facade.ingest.parsing.reading import PLAIN_TEXT
from facade.ingest.turns import checkpoint

HEAD_CHARACTERS = 48  # A time further into the line is probably part of the message.
VALUE_CHARACTERS = 64  # No timestamp is longer.

_CLOCK = re.compile(r"(?<![\d:])[0-2]?\d:[0-5]\d:[0-5]\d(?!\d|:\w\w:)")
# A word in lower case before a clock begins a sentence, as in `backup took 00:12:31`. A month has a number before it.
_SENTENCE = re.compile(r"(?<!\d[ /.-])(?<!\d\. )\b[A-Za-z][a-z]+[:=]? ?$")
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
    """The largest group of lines that show an unread time in the same place.

    A line whose container, journal or shipper has given it a time does not count, because that time is good enough.
    """
    undated = [line for line in lines if not line.has_time and not line.shift]
    groups = []
    names = Counter(name for line in undated for name in line.stored_fields if _TIME_NAME.fullmatch(name))
    for name, _ in names.most_common(3):
        groups.append(UnreadTimes([line for line in undated if _is_time(line.stored_fields.get(name))], name))
    groups.append(UnreadTimes([line for line in undated if _starts_with_time(line)], ""))
    return max(groups, key=lambda group: len(group.lines))


def draft_for_field(unread: UnreadTimes) -> FormatDescription | None:
    """A format that reads the field in all these lines. Of several layouts, the one with the nearest times wins."""
    distances = []
    for layout in ("", *layouts_for(unread.example)):
        description = FormatDescription(time=layout, time_field=unread.field)
        if times_ns := times_by(CompiledFormat("draft", description), unread):
            distances.append((abs(unread.lines[0].time_ms * NS_PER_MS - times_ns[0]), description))
    return min(distances, key=lambda pair: pair[0])[1] if distances else None


def times_by(line_format: CompiledFormat, unread: UnreadTimes) -> list[int]:
    """The times that a format parses from the field; empty if any is unreadable or later than its line's arrival."""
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
    if line.reading.format != PLAIN_TEXT:  # A format knows whether its program writes more than the time of day.
        return False
    head = first_line_of(line.text)[:HEAD_CHARACTERS]
    clock = _CLOCK.search(head)
    return clock is not None and not _SENTENCE.search(head[: clock.start()])


def _is_time(value: object) -> bool:
    text = str(value)
    return len(text) <= VALUE_CHARACTERS and bool(_CLOCK.search(text) or _EPOCH.fullmatch(text) or layouts_for(text))
