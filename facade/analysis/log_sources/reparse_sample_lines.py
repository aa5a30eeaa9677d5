"""Parses the newest stored lines of a source again, so that `GET /v1/sources` can judge how well they are read.

Each line is compared in two states: as it was stored, and as the current configuration would read it. A stored message
does not record where its time came from, so that is inferred from its id, text and fields.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from common import ids
from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import Message, fields_of
from common.query.levels.log_levels import level_of
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.values.text_normalisation import GUESS_END, as_text
from common.text.durations import NS_PER_MS
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.dry_run import LineReading, read_text
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.format_from_source_name import NAMING_MEMBERS
from facade.ingest.parsing.wrong_time_zone_detection import (
    OFFSETS_MINUTES,
    ZoneShift,
    depends_on_zone,
    noted_shift,
    whole_steps_minutes,
)

JOURNAL_FIELD = "_BOOT_ID"  # Each entry of the journal has this field, and a time.
ZONE_STEP_NS = 15 * 60 * 10**9  # The offsets of all time zones are multiples of this.
SAME_TIME_NS = 10**9  # A text may have a less precise time than the shipper that has sent it.
GUESSED_TIME_LINES = 3  # If so many lines of a file share a time finer than a millisecond, that is the file's time.


class SampledLine(NamedTuple):
    """A stored line, together with what the current configuration would extract from it.

    Attributes:
        source_fields: the stored fields that select a line format, such as the service.
        reading: the result of parsing the text with the current configuration.
        has_time: the line was stored with its own timestamp, or would be if it arrived now.
        was_dated: the line was stored with its own timestamp, rather than with its time of arrival.
        level: the stored level, or else the one that is parsed now; "" for none.
        shift: set if the timestamp seems to have been read in the wrong time zone.
        topic: "" for `default`.
    """

    text: str
    time_ms: int
    stored_fields: Mapping[str, Any]
    source_fields: Mapping[str, Any]
    reading: LineReading
    level: str
    has_time: bool
    was_dated: bool
    shift: ZoneShift | None
    topic: str = ""

    @property
    def has_level(self) -> bool:
        return bool(self.level)

    @property
    def predates_format(self) -> bool:
        """True if a format reads this line now, but did not when it was stored."""
        name = self.reading.fields.get(FORMAT_FIELD)
        return name is not None and self.stored_fields.get(FORMAT_FIELD) != name

    def read_by(self, formats: FormatChoice) -> LineReading:
        return read_text(self.text, self.source_fields, formats)


def current_formats(lines: Sequence[SampledLine], catalog: FormatCatalog) -> FormatChoice:
    """Return the formats that would read a source's lines now, given its newest ones."""
    return FormatChoice(catalog, _named_format([(line.text, line.stored_fields) for line in lines], catalog))


def read_again(text: str, fields: Mapping[str, Any], formats: FormatChoice) -> LineReading:
    """Parse the text of a stored message that has these fields."""
    return read_text(text[:LINE_CHARACTERS], _source_fields(fields), formats)


def sampled_lines(messages: Sequence[Message], catalog: FormatCatalog) -> list[SampledLine]:
    """Parse stored messages with the current configuration, and infer which were stored with their own timestamp.

    `messages` are consecutive ones of one source, the newest first. A line is *dated* if it was stored with the time at
    which it was written, and not with that of its arrival or of its file. Nothing records that, so it is inferred from
    three clues: the time in its text, the way its id was made, and whether it came with structured data that would have
    had a time.
    """
    all_fields = []
    varying = set[str]()  # The fields that differ between lines, and so came with each line and not from the sender.
    for message in messages:
        checkpoint()
        all_fields.append(fields_of(message.fields))
        varying.update(name for name, value in all_fields[-1].items() if value != all_fields[0].get(name))

    # Count how many lines share each time. A time that many lines share is unlikely to be their own.
    texts = (message.msg for message in messages)
    formats = FormatChoice(catalog, _named_format(zip(texts, all_fields, strict=True), catalog))
    lines_per_ms = Counter(ids.time_ms(message.id) for message in messages)
    lines_per_ns = Counter(ids.time_ns(message.id) for message in messages)
    dated_ids = ids.with_record_times([message.id for message in messages])

    lines = []
    for message, fields in zip(messages, all_fields, strict=True):
        # Parse the line as the current configuration would.
        text = message.msg[:LINE_CHARACTERS]
        source_fields = _source_fields(fields)
        reading = read_text(text, source_fields, formats)
        stored_level = level_of(text, fields)
        time_ms = ids.time_ms(message.id)
        time_ns = ids.time_ns(message.id)
        # First clue: the text has a time. The format that reads it may have been configured later, so it counts only if
        # it is the stored time.
        is_dated_by_text = reading.has_time and _is_same_but_for_zone(reading.time_ns, time_ns)
        # Second clue: a time from JSON, a container or a shipper is not kept in the text. It is assumed for a line with
        # structured data (Docker adds `stream`), or one that is alone in its millisecond. But if several lines of a
        # collected file share a time to the nanosecond, that is the time of the file.
        has_own_fields = any(name in varying and name not in reading.fields for name in fields)
        is_structured = has_own_fields or "stream" in fields or bool(stored_level and not reading.level)
        is_shared_and_precise = lines_per_ns[time_ns] >= GUESSED_TIME_LINES and time_ns != time_ms * NS_PER_MS
        has_time_of_file = COLLECTOR_HOST in fields and is_shared_and_precise
        is_dated_by_data = (is_structured and not has_time_of_file) or lines_per_ms[time_ms] == 1
        # Either clue needs an id that was made from a record's own time. Two cases need no such id: the journal dates
        # every entry, and a time of arrival would never equal the time in the text to the microsecond.
        is_exact = is_dated_by_text and time_ns % NS_PER_MS and _is_same_but_for_zone(reading.time_ns, time_ns, 1_000)
        has_record_time = message.id in dated_ids and (is_dated_by_text or is_dated_by_data)
        was_dated = JOURNAL_FIELD in fields or bool(is_exact) or has_record_time

        # Build the result, and add the error in its time zone if there is evidence of one.
        level = stored_level or reading.level
        has_time = reading.has_time or was_dated
        line = SampledLine(
            text, time_ms, fields, source_fields, reading, level, has_time, was_dated, None, message.topic
        )
        lines.append(line._replace(shift=noted_shift(fields) or _future_shift(line, formats)))
    return lines


def _source_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name in NAMING_MEMBERS}


def _future_shift(line: SampledLine, formats: FormatChoice) -> ZoneShift | None:
    """Return the time zone error that explains why a line's timestamp was in the future, or None.

    Such a line is stored at its time of arrival, with its own timestamp in the field `time`. A wrong zone is assumed if
    the two differ by a possible zone offset, and the text of the line states no zone.
    """
    kept_ns = line.stored_fields.get("time")
    if type(kept_ns) is not int or not 0 < kept_ns < 2**63:
        return None

    # Measure how far two times are ahead of the arrival: the one that was stored, and the text's time read as UTC. The
    # second difference is the offset of the zone in which the text was written.
    arrival_ns = line.time_ms * NS_PER_MS
    ahead_minutes = whole_steps_minutes(kept_ns - arrival_ns) or 0
    offset_minutes = whole_steps_minutes(line.reading.time_ns - arrival_ns)  # The sample is read in UTC.
    if ahead_minutes <= 0 or offset_minutes is None or offset_minutes not in OFFSETS_MINUTES:
        return None
    return ZoneShift(ahead_minutes, offset_minutes) if depends_on_zone(line.text, line.source_fields, formats) else None


def _is_same_but_for_zone(first_ns: int, second_ns: int, tolerance_ns: int = SAME_TIME_NS) -> bool:
    """True if two times are equal, or differ only because they were read in different zones."""
    rest_ns = (first_ns - second_ns) % ZONE_STEP_NS
    return min(rest_ns, ZONE_STEP_NS - rest_ns) < tolerance_ns


def _named_format(
    texts_and_fields: Iterable[tuple[str, Mapping[str, Any]]], catalog: FormatCatalog
) -> CompiledFormat | None:
    """Infer the format that the sender has chosen, as with `--format`, from the newest line that has a format.

    Returns None if that format was guessed or is unknown, or if the service's configured format fits the line.
    """
    for text, fields in texts_and_fields:
        if FORMAT_FIELD not in fields:
            continue
        name = as_text(fields[FORMAT_FIELD])

        # The internal field GUESS_END shows that the format was detected, and so not chosen by the sender.
        if GUESS_END in fields or not (name in catalog.configured or name in builtins()):
            return None

        # A format that is configured for the service and fits the line is what would read it now.
        of_service = FormatChoice(catalog).of_fields(fields)
        is_replaced = of_service and of_service.fit(unwrapped(text)[0], Timestamps())
        return None if is_replaced else catalog.named(name)
    return None
