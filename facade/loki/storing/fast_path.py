"""A fast path that parses and encodes the short streams of a Loki push in a single loop.

Shippers send a few lines each of many streams. The general code for a batch has a fixed cost that a few lines cannot
repay, and that for a single record must consider every special case. A *simple* line (see `parsing.fast_path_lines`)
takes a fraction of the time here. The result is always the same as that of the general code, which gets every other
line.

Whatever depends only on a stream's labels, or on the structure of a JSON line (see `fast_json_line_encoding`), is
cached between requests. The terms *layout*, *notes* and *clock* are explained in `fields_to_restore_lines`. The *maker*
is `encoding.message_maker`.
"""

import functools
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import Any

from common.config import Limits
from common.formats.lines.compile_and_parse import first_fit
from common.formats.timestamps import is_exact
from common.formats.unwrap_inner_message import as_unicode
from common.protocol.log_message import canonical
from common.query.loki import rebuild_line_timestamps
from common.query.loki.rebuild_line_timestamps import Clock
from common.query.loki.restoring_pushed_lines import compact, escaped
from common.query.values.text_normalisation import LAYOUT
from common.text.durations import NS_PER_MS
from common.text.times import SINCE_S
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import FEWEST_ROWS, FieldEncoder, has_cut_text, may_have_lost
from facade.ingest.encoding.hidden_fields import member_start, with_commas
from facade.ingest.encoding.message_maker import SHARED_CHARACTERS
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.fast_path_lines import are_simple, simple_members
from facade.ingest.parsing.format_from_source_name import NAMING_MEMBERS
from facade.ingest.parsing.record_text_parser import SAME_TIME_NS, is_rounding, may_have_layers
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import SHORTEST_BATCH, Dated, FinalBatch, Item, Reading
from facade.ingest.stream_label_caches import LabelCache
from facade.loki.storing.fast_json_line_encoding import template_of
from facade.loki.storing.fields_to_restore_lines import SAFE_CHARACTERS, StreamLabels
from facade.loki.storing.json_line_signatures import PushReader
from facade.loki.storing.pushed_record_types import DecodedStream, Push, PushedRecord

LONG_STREAM = 100  # So many lines of any JSON, or of plain text, are converted as fast by column.
LINE_CHARACTERS = 4_096  # A longer line is left to the general steps, which let other requests run meanwhile.
STEP_LINES = 16  # So many simple lines are converted between two checkpoints.
SIMPLE_PER_GENERAL = 8  # A batch with fewer simple lines for each other one is converted faster by column.

_SPLIT, _SHIPPED = Reading.SPLIT, Dated.SHIPPED  # looking them up for each line is slow
# Most loggers write RFC 3339 with milliseconds.
_IN_MILLISECONDS = re.compile(r"(20\d\d-\d\d-\d\dT\d\d:\d\d):([0-5]\d)\.(\d{3})(Z|[-+][01]\d:[0-5]\d)", re.ASCII)


class _KnownStream:
    """What the lines of a stream have in common.

    Attributes:
        members: its labels as encoded fields, each behind a comma.
        layout_start: what follows them in a line without metadata, up to the second half of the layout.
        line_characters, fields_characters, free_fields: the limits for a simple line. They are 0 for unusual labels.
    """

    def __init__(self, limits: Limits, labels: Mapping[str, Any]) -> None:
        """Encode the labels once, and derive the limits within which a line of this stream may take the fast path.

        For the labels {app="web"}, `members` is `,"app":"web"`. `layout_start` is the beginning of the hidden field
        from which a pushed line is restored; it lists the labels, so it is the same for all lines without metadata.
        """
        self.encoder = FieldEncoder(limits, labels)
        self.labels = StreamLabels(labels)
        self.members = with_commas(self.encoder.shared_json)[:-1]
        self.layout_start = self.layout_start_of(self.members, Push("", labels, {}))

        # Limits of 0 keep every line off the fast path. They stay so unless the labels are texts that needed no repair.
        self.line_characters = self.fields_characters = self.free_fields = 0
        if _are_texts(labels) and (not labels or self.encoder.shared_json == canonical(labels)):
            # A character has at most four bytes.
            self.line_characters = min(limits.message_bytes // 4, LINE_CHARACTERS)
            self.fields_characters = min(limits.fields_bytes // 4, SAFE_CHARACTERS)
            self.free_fields = limits.fields - len(labels) - 1  # the shipper's time may become a field too

    def layout_start_of(self, members: str, push: Push) -> str:
        return f',"{LAYOUT}":"{escaped(self.labels.labels_part(members + ",", push))}'


@functools.lru_cache(maxsize=1)  # the limits of a facade do not change
def _known_streams(limits: Limits) -> tuple[LabelCache[_KnownStream], FieldEncoder]:
    """The streams by their labels, and an encoder that adds no labels."""
    return LabelCache(functools.partial(_KnownStream, limits)), FieldEncoder(limits)


class PushShortcut(PushReader):
    """A reader that also encodes its records, so no later step may change them. It applies no default fields.

    Attributes:
        may_need_masks: is called with a record's line and encoded fields. If it returns True, the record is parsed but
            not encoded, so that it can still be masked.
    """

    may_need_masks: Callable[[str], bool] | None = None

    def read_all(self, items: Iterable[Item]) -> Iterator[Item]:
        """Parse the records of a push, and yield them in order.

        Those that could be fully encoded here are gathered into FinalBatch items. Errors pass through unchanged.
        """
        streams, self._bare_encoder = _known_streams(self._limits)
        self._encoded_buffer = FinalBatch()
        labels = None
        for item in items:
            if not isinstance(item, (PushedRecord, DecodedStream)):  # an error
                yield from self._flush_buffer_before(item)
                continue

            # A new stream begins. Look up its encoded labels, and whether they suggest a line format, as the container
            # name `postgres` does.
            if item.shared is not labels:
                labels = item.shared
                stream = streams.get(labels)
                self._has_detected = bool(self._formats.detected_in([labels]))
            if isinstance(item, DecodedStream):
                yield from self._convert_batch(item, stream)
            elif not self._try_buffer_simple(item, stream):
                yield from self._convert_slowly(item, stream)

            # Each finished record has its own copy of the labels, so limit the size of the batch.
            if self._encoded_buffer.characters > SHARED_CHARACTERS:
                yield from self._flush_buffer_before()
        yield from self._flush_buffer_before()

    def _flush_buffer_before(self, *items: Item) -> Iterator[Item]:
        """Yield the records that were encoded so far as one batch, and then `items`, so that they stay in order."""
        if self._encoded_buffer.texts:
            yield self._encoded_buffer
            self._encoded_buffer = FinalBatch()
        yield from items

    def _convert_batch(self, batch: DecodedStream, stream: _KnownStream) -> Iterator[Item]:
        """Parse the records of one stream, each on the fast path if it is simple, and yield the results in order.

        A line that is not simple is slow to convert by itself. So once there are too many of them, the rest of the
        batch goes to `read_batch`, which parses whole columns.
        """
        count = len(batch.texts)
        if _is_faster_by_column(batch):
            yield from self._flush_buffer_before(self.read_batch(batch))
            return
        slow_lines = 0
        for row, record in enumerate(batch.records()):
            if row % STEP_LINES == 0:
                checkpoint()
            if self._try_buffer_simple(record, stream):
                continue
            slow_lines += 1

            too_few_are_simple = slow_lines * SIMPLE_PER_GENERAL > row
            rest_is_worth_a_batch = count - row >= SHORTEST_BATCH
            if too_few_are_simple and rest_is_worth_a_batch:
                yield from self._flush_buffer_before(self.read_batch(batch.between(row, count)))
                return
            yield from self._convert_slowly(record, stream)

    def _convert_slowly(self, record: PushedRecord, stream: _KnownStream) -> Iterator[Item]:
        """Parse and encode a record that the fast path cannot handle, and add it to `_encoded_buffer`.

        Usually nothing is yielded. But if the record's time cannot be stored, or it is too long, or it may contain a
        secret, later steps must deal with it. Then the buffer is yielded, followed by the parsed but unencoded record.
        """
        time_ns = ns_of(self.read(record).time)  # `read` parses in place, so the text and fields change too.
        if time_ns in self._storable_ns:
            text, fields = stream.encoder.encode_one(record.text, record.fields)
            if not may_have_lost(record.text, text, fields) and not self._may_have_secret(record, text, fields):
                noted_text, noted_fields = stream.labels.noted(record.push, text, fields, time_ns)
                if noted_text is text or not has_cut_text(noted_fields):
                    self._encoded_buffer.add(time_ns, noted_text, noted_fields)
                    return
        yield from self._flush_buffer_before(record)

    def _may_have_secret(self, record: PushedRecord, text: str, fields: str) -> bool:
        """Check whether a record's original line, `text` or encoded `fields` may contain something to mask."""
        if not self.may_need_masks:
            return False
        line = record.push.line
        return self.may_need_masks(f"{text}\n{fields}" if line == text else f"{line}\n{text}\n{fields}")

    def _try_buffer_simple(self, record: PushedRecord, stream: _KnownStream) -> bool:  # noqa: C901, PLR0911, PLR0912, PLR0915 (for speed)
        """Try to parse and encode a record on the fast path, and append it to the batch of finished records.

        Return False as soon as anything about it is unusual; the caller then uses the general code. The record itself
        is never changed. This is one long function because calls are slow.

        It writes the stored JSON directly. `{"msg":"paid","id":7}` in the stream {app="web"} gets the text `paid`, the
        fields id=7 and app=web, and a *layout*: a hidden field from which queries restore the pushed line. The layout
        may refer to a *clock*, which says how to spell the line's timestamp from the record's time.
        """
        line = record.push.line
        labels = record.shared

        # Rule out long or indented lines, invalid Unicode, and lines to which a line format applies.
        # A blank line is read VERBATIM instead of _SPLIT, so `line[0]` exists.
        if record.reading is not _SPLIT or len(line) > stream.line_characters or line[0].isspace():
            return False
        if not line.isascii() and as_unicode(line) is not line:
            return False
        if self.header_format or (self._formats.is_active and self._formats.of_record(record, self.hosts)):
            return False

        # Parse the line. `members` are its encoded fields, each behind a comma, as in `,"id":7`. A JSON line is not
        # decoded: its values are copied into a cached template for lines with the same names.
        names: AbstractSet[str]
        if line[0] == "{":
            template, values = template_of(line)
            if not template or not (filled := template.filled(values)):
                return False
            text, members, written_time = filled
            names = template.names
        else:
            template = None
            text = record.text
            if not (parsed := simple_members(text)):
                return False
            fields, written_time = parsed
            names = fields.keys()
            members = f",{self._bare_encoder.encode_small('', fields)[1:-1]}" if fields else ""
            if members == ",":  # `encode_small` has refused the fields
                return False

        # A label, the metadata or a field may name a program, from which a line format could be detected. Leave such a
        # line to the general code.
        is_named = self._formats.detects and (
            self._has_detected or record.fields or not NAMING_MEMBERS.isdisjoint(names)
        )
        if is_named and self._may_be_detected(record, text, names, members):
            return False

        # The record's own fields are Loki's structured metadata. Put them first, and leave out what only repeats a
        # label.
        if record.fields or not names.isdisjoint(labels):
            beside_labels = self._beside_labels(record, names, members)
            if beside_labels is None:
                return False
            members = beside_labels
            names = names | record.fields.keys()

        # Choose between the pushed time and the one in the line, as `LineReader._take_time` does. The pushed time stays
        # if the line's is only a rounding of it, because its extra digits order the stream.
        time_ns = ns_of(record.time)
        clock = None
        if written_time is not None:
            line_ns, clock = self._parse_line_time(written_time)
            if line_ns <= 0 or time_ns <= 0:
                return False
            if not is_rounding(line_ns, time_ns):
                # The line's time replaces the shipper's. If the two differ clearly, the shipper's is kept as a field.
                name = record.time_field
                if record.dated is not _SHIPPED or not (clock or is_exact(written_time)):
                    return False
                if abs(line_ns - time_ns) >= SAME_TIME_NS:
                    is_taken = name in labels or (name in names and not (template and template.time_name == name))
                    if is_taken or type(record.time) not in (str, int):
                        return False
                    members += f',"{name}":{compact(record.time)}'
                time_ns = line_ns
            elif not 0 <= time_ns - line_ns < NS_PER_MS:  # the pushed time would be spelled with other milliseconds
                clock = None

        # Add the labels and the layout. A name with `threefold.` might forge one of our own fields, so it is refused.
        members += stream.members
        if time_ns not in self._storable_ns or len(names) > stream.free_fields or "threefold." in members:
            return False
        layout_start = stream.layout_start_of(members, record.push) if record.fields else stream.layout_start
        if template:
            notes_end = template.notes_end(values, time_ns, clock)
        else:
            # `$t` says that the line is the stored text. It is followed by whatever the text has lost at its end.
            notes_end = '$t"}' if line == text else f'$t{escaped(line[len(text) :])}"}}'

        # Check the size and the masks. The leading comma of `encoded` then becomes the opening brace.
        encoded = f"{members}{layout_start}{notes_end}"
        if len(encoded) > stream.fields_characters or self._may_have_secret(record, text, members):
            return False
        self._encoded_buffer.add(time_ns, text, "{" + encoded[1:])
        return True

    def _may_be_detected(self, record: PushedRecord, text: str, names: AbstractSet[str], members: str) -> bool:
        """Check whether a line format might be detected for this line, which rules out the fast path.

        `names` are the line's field names, and `members` are its encoded fields, each behind a comma.
        """
        formats = self._of_labels(record.shared)
        detected = formats.detected

        # Formats are guessed from fields that name a service, a file or an image (NAMING_MEMBERS). Beside the labels,
        # the line and the metadata may have such fields. The line's are decoded only if it has one.
        if not NAMING_MEMBERS.isdisjoint(names):
            detected = formats.detected_in([record.fields, json_in(f"{{{members[1:]}}}") or {}])
        elif record.fields:
            detected = formats.detected_in([record.fields])

        # A guessed format matters if it matches the text, or if the text has several lines, which it may have joined.
        return bool(detected and ("\n" in text or first_fit(detected, text, self._timestamps, self.hosts)))

    def _beside_labels(self, record: PushedRecord, names: AbstractSet[str], members: str) -> str | None:
        """Return the encoded metadata followed by the line's `members`, without those that repeat a label or metadata.

        Each encoded field stands behind a comma. Return None if a member contradicts a label or the metadata, or if the
        metadata is unusual.
        """
        # Encode the metadata, which must be plain texts under names that no label has.
        metadata = record.fields
        encoded_metadata = ""
        if metadata:
            encoded = self._bare_encoder.encode_small("", metadata)
            is_simple = _are_texts(metadata) and are_simple({**dict.fromkeys(names), **metadata})
            if not encoded or not is_simple or not metadata.keys().isdisjoint(record.shared):
                return None
            encoded_metadata = f",{encoded[1:-1]}"

        # A member with the name of a label or of metadata must have the same value, and is then removed.
        outer = {**record.shared, **metadata}
        for name in names & outer.keys():
            repetition = member_start(name) + compact(outer[name])
            if repetition not in members:
                return None
            members = members.replace(repetition, "")
        return encoded_metadata + members

    def _parse_line_time(self, timestamp: Any) -> tuple[int, Clock | None]:
        """Parse a log line's timestamp, which may be RFC 3339 or a Unix time. Return (nanoseconds since 1970, format).

        The nanoseconds are 0 or less if the timestamp is not understood. The format (a `Clock`) says how to write the
        same timestamp again from the stored time. It is None except for the common form `2026-11-24T08:00:07.250Z`.
        """
        if type(timestamp) is not str:
            time_ns = ns_of(timestamp)
            if time_ns < SINCE_S * 10**9:  # Such a small number is more likely a duration.
                return 0, None
            return time_ns, None

        # For the common form, take the start of the minute from a cache, and add the seconds and milliseconds.
        if match := _IN_MILLISECONDS.fullmatch(timestamp):
            minute, seconds, milliseconds, zone = match.groups()
            minute_ns, time_format = _minute_start_and_format(minute, zone)
            if not minute_ns:  # The minute could not be converted.
                return 0, time_format
            within_minute_ms = int(seconds + milliseconds)  # the digits are joined, as in "07" + "250"
            return minute_ns + within_minute_ms * NS_PER_MS, time_format
        if self._timestamps.is_usual(timestamp):  # a similar form, such as one without milliseconds
            return ns_of(timestamp), None
        return 0, None


@functools.lru_cache(maxsize=256)
def _minute_start_and_format(minute: str, zone: str) -> tuple[int, Clock | None]:
    """Return the start of a minute in nanoseconds, and the clock that spells its times with milliseconds.

    `minute` is like `2026-11-24T08:00`, and `zone` is `Z` or like `+01:00`. Return (0, None) for an invalid date.
    """
    start = f"{minute}:00.000{zone}"
    start_ns = ns_of(start)
    clock_and_rest = rebuild_line_timestamps.find(start, start_ns) if start_ns > 0 else None
    return (start_ns, clock_and_rest[0]) if clock_and_rest else (0, None)


def _is_faster_by_column(batch: DecodedStream) -> bool:
    """Estimate from its first line whether the general batch code is faster. The result is the same either way."""
    first = batch.texts[0]
    if not first.startswith("{"):  # logfmt and access lines are parsed one by one in any case
        return len(batch.texts) >= LONG_STREAM and not may_have_layers(first)

    # The fast path takes twice as long for a JSON line with metadata, or without an RFC 3339 time in milliseconds. The
    # batch code then wins at a smaller number of lines.
    is_cheap = not batch.fields[0] and _IN_MILLISECONDS.search(first)
    return len(batch.texts) >= (LONG_STREAM if is_cheap else FEWEST_ROWS)


def _are_texts(labels: Mapping[str, Any]) -> bool:
    return all(type(value) is str for value in labels.values())
