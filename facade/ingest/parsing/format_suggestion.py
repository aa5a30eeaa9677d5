"""Reports how well a few records of a collected file were parsed, and which built-in format would do better.

The result goes back to the collector, which tells the user about files that need a format.
"""

from collections.abc import Iterable, Sequence
from typing import Annotated

from msgspec import Meta, Struct

from common.formats.lines.builtin.access import access_line
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.compile_and_parse import CompiledFormat, LineFit
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import unwrapped
from common.query.levels.log_levels import level_of
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.add_extracted_fields import named_fields
from facade.ingest.parsing.dry_run import Gain, LineReading
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import LogRecord

SAMPLED_RECORDS = 20  # of one chunk
TRIED_CHARACTERS = 1_024  # The formats are tried on so much of a record.


class SampleReading(Struct, frozen=True, omit_defaults=True):
    """How a sample of a chunk's records was read."""

    records: Annotated[int, Meta(description="Number of records in the sample")]
    undated: Annotated[int, Meta(description="Those without a readable time")] = 0
    future: Annotated[int, Meta(description="Those whose time is in the future")] = 0
    format: Annotated[str, Meta(description="A built-in format that would read at least half of them better")] = ""
    fitting: Annotated[int, Meta(description="Those that it would read better")] = 0


def reading_of(
    records: Sequence[LogRecord], names: Iterable[str], catalog: FormatCatalog, timestamps: Timestamps, future_ns: int
) -> SampleReading:
    """Count the parsed records without a usable time, and find the built-in format that would improve most.

    A format is suggested only if it improves at least half of the records. `names` are the service, file and image
    names of their source. Times from `future_ns` on count as being in the future.
    """
    times_ns = [ns_of(record.time) for record in records]
    undated = sum(time_ns <= 0 for time_ns in times_ns)
    future = sum(time_ns >= future_ns for time_ns in times_ns)

    unread = _unparsed_lines(records)

    # Try the built-in formats. `_count_improved` gives 0 unless a format beats the best count so far.
    named_like_source = [line_format.name for line_format in FormatCatalog().detected(names)]
    best = ""
    best_count = (len(records) - 1) // 2  # To beat this, a format must improve at least half of the records.
    for name in dict.fromkeys([*named_like_source, *builtins()]):  # of equals, one that is named like the source wins
        if len(unread) <= best_count:
            break
        if name in catalog.configured:
            continue
        count = _count_improved(catalog.named(name), unread, timestamps, best_count)
        if count:
            best, best_count = name, count

    if not best:
        return SampleReading(len(records), undated, future)
    return SampleReading(len(records), undated, future, best, best_count)


def _unparsed_lines(records: Sequence[LogRecord]) -> list[tuple[str, LogRecord]]:
    """Return (start of its line, record) for each record that no format and no parser of access logs has read."""
    unparsed = []
    for record in records:
        if FORMAT_FIELD in record.fields:
            continue
        line, _ = unwrapped(record.text)
        if not access_line(line):
            unparsed.append((line[:TRIED_CHARACTERS], record))
    return unparsed


def _count_improved(
    line_format: CompiledFormat,
    unparsed_lines: Sequence[tuple[str, LogRecord]],
    timestamps: Timestamps,
    best_so_far: int,
) -> int:
    """Count the records that `line_format` would parse better, so that the best format can be suggested.

    The result is 0 as soon as it is clear that this format cannot exceed `best_so_far`.
    """
    best_possible = len(unparsed_lines)
    for line, record in unparsed_lines:
        checkpoint()
        fit = line_format.fit(line, timestamps)
        # A record improves if the format matches, and extracts enough new information to show that it is the right one.
        if fit and _gain(record, line, fit).identifies_format:
            continue
        best_possible -= 1
        if best_possible <= best_so_far:
            return 0
    return best_possible


def _gain(record: LogRecord, line: str, fit: LineFit) -> Gain:
    fields = named_fields(fit)
    reading = LineReading(fit.format.name, level_of(line, fields), fit.time_ns or 0, fields)
    return reading.gain(record.fields, has_level=bool(level_of(record.text, record.fields)), has_time=bool(record.time))
