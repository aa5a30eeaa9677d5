"""Joins stack traces that a shipper has read from a file or a container, and sends line by line through OTLP or Loki.

The joining is done by `multiline_joiner`, separately for each *stream*: the lines of one request that have the same
labels and attributes.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.multiline_joiner import StreamJoiner
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import DecodedBatch, Item, LogRecord, Reading, gathered

INTERLEAVED_LINES = 200  # limit on the lines of other streams between two lines of an entry

_FILE_ATTRIBUTES = ("log.file.path", "log.file.name", "log.iostream")  # by OpenTelemetry's conventions
_PER_LINE_FIELDS = (
    "log.file.record_number",
    "log.file.record_offset",
    "logtag",
    "time",
)  # these differ within a stream

IsLine = Callable[[Mapping[str, Any]], bool]  # takes the fields of a record


def is_line_of_file(fields: Mapping[str, Any]) -> bool:
    """True for a record of OTLP that names its file or its container's stream, and that no parser has given a level."""
    return not fields.keys().isdisjoint(_FILE_ATTRIBUTES) and not fields.get("severity")


def joined(
    items: Iterable[Item],
    is_line: IsLine = lambda _: True,
    batch_type: type[DecodedBatch] = DecodedBatch,
    formats: FormatChoice = AUTOMATIC,
) -> Iterator[Item]:
    """Yield the items in order, with the lines of each multi-line entry merged into its first record.

    `is_line` tells from a record's fields whether it is a raw line that may be joined. The records of a batch are
    gathered again into batches of `batch_type`.

    An *entry* is, for example, a stack trace that the shipper has sent line by line. The joiner keeps the order of all
    that it is given. `add_other` passes an item through it unchanged, and `pause` ends the entries that are open.
    """
    joiner = StreamJoiner[Any](
        lambda record: max(ns_of(record.time), 0),
        interleaved_lines=INTERLEAVED_LINES,
        formats_of=lambda record: formats.within(record.shared).within(record.fields),
    )
    shared: Mapping[str, Any] | None = None
    labels = ""  # `shared` as a key
    for item in items:
        # An item without lines, such as an error, passes through the joiner only to keep its place in the order.
        records = _records_with_lines(item, is_line)
        if not records:
            if item is not None:  # a blank line ends nothing
                joiner.pause()
            joiner.add_other(item)
        for record in records:
            checkpoint()
            # Consecutive records usually share one object of labels, so its key is computed only when that changes.
            if record.shared is not shared:
                shared = record.shared
                labels = repr(shared)
            if is_line(record.fields):
                # A stream is identified by its labels and by those attributes that do not change with each line.
                attributes = repr([pair for pair in record.fields.items() if pair[0] not in _PER_LINE_FIELDS])
                is_blank = record.reading is Reading.VERBATIM  # its text only stands in for an empty one
                joiner.add(record, (labels, attributes), "" if is_blank else record.text)
            else:
                joiner.pause()
                joiner.add_other(record)

        # Yield what is complete so far, as batches if the item was one.
        yield from gathered(_take_complete(joiner), batch_type) if len(records) > 1 else _take_complete(joiner)
    joiner.end()
    yield from _take_complete(joiner)


def _records_with_lines(item: Item, is_line: IsLine) -> list[LogRecord]:
    """The records of an item; none unless there is a line among them."""
    if isinstance(item, DecodedBatch):
        return list(item.records()) if any(map(is_line, item.fields)) else []
    return [item] if isinstance(item, LogRecord) and is_line(item.fields) else []


def _take_complete(joiner: StreamJoiner[Any]) -> Iterator[Item]:
    """Yield one record for each entry that the joiner has finished, such as a whole stack trace.

    `entry.sources` are the records of its lines, and the first one receives the joined text. An item that was not
    joined with anything has no such text, and is yielded unchanged.
    """
    for entry in joiner.take():
        first = entry.sources[0]
        if entry.text is not None:
            first.join(entry.text)
        yield first
