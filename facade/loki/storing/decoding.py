"""Decodes the body of a Loki push request into records, from JSON or from protobuf.

A request has *streams*, each with labels and a list of *entries*. An entry is a time, a line, and optional metadata.
The labels become the shared fields of the stream's records, and the metadata becomes a record's own fields.
"""

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, groupby, repeat
from operator import attrgetter, not_
from typing import Any, TypeVar, cast

import msgspec
from google.protobuf import descriptor_pb2, message_factory, text_format

from common.errors import RequestError, TooLargeError
from common.formats.lossless_values import merged
from common.text.bytes_to_text import AS_WINDOWS_1252, as_utf8
from facade.ingest import json_decoding
from facade.ingest.bulk_json_helpers import rows_where
from facade.ingest.cooperative_yielding import SLICE_ITEMS, checkpoint, has_long_turns
from facade.ingest.duplicate_json_keys import object_of
from facade.ingest.json_decoding import LENIENT
from facade.ingest.protocols import protobuf
from facade.ingest.record_types import (
    SHORTEST_BATCH,
    TOO_MANY_VALUES,
    VALUES,
    Dated,
    DecodedBatch,
    Item,
    LogRecord,
    Reading,
    is_blank,
    line_of,
    lines_of,
)
from facade.ingest.stream_label_caches import BoundedCache
from facade.loki.storing.pushed_record_types import DecodedStream, Push, PushedRecord

EXAMPLE = '{"streams":[{"stream":{"app":"web"},"values":[["1795507200000000000","disk full"]]}]}'
LABELS_CHARACTERS = 1_048_576  # limit on the labels of one stream
LONG_STEP_BYTES = 131_072  # limit on the entries of one batch while no other request waits
WHOLE_BYTES = 1_500_000  # the entries of a shorter stream are decoded in one call, which takes up to 50 MB for a moment

T = TypeVar("T")
Labels = Mapping[str, Any]  # Later requests get the same object, so it must not be modified.

_INVALID_STREAM = f"a stream needs an object of labels and an array of values, like {EXAMPLE}"
_STREAMS, _LABELS, _ENTRIES = 1, 1, 2  # field numbers in a push request and in a stream
_SCHEMA = """
name: "loki.proto" syntax: "proto3"
message_type { name: "Stream"
  field { name: "entries" number: 2 type_name: "Entry" label: LABEL_REPEATED } }
message_type { name: "Entry"
  field { name: "time" number: 1 type_name: "Time" }
  field { name: "line" number: 2 type: TYPE_BYTES }
  field { name: "metadata" number: 3 type_name: "Pair" label: LABEL_REPEATED } }
message_type { name: "Time"
  field { name: "seconds" number: 1 type: TYPE_INT64 }
  field { name: "nanos" number: 2 type: TYPE_INT32 } }
message_type { name: "Pair"
  field { name: "name" number: 1 type: TYPE_BYTES }
  field { name: "value" number: 2 type: TYPE_BYTES } }
"""  # strings are declared as bytes, because shippers pass on lines that are not UTF-8
_MESSAGES = message_factory.GetMessages([text_format.Parse(_SCHEMA, descriptor_pb2.FileDescriptorProto())])
_decode_plain_entries = msgspec.json.Decoder(list[tuple[str, str]]).decode
_LABEL = re.compile(r'\s*+("[^"]*+"|[^\s=,"]++)\s*+=\s*+("(?:[^"\\]++|\\.)*+")\s*+(?:,\s*+|\Z)', re.DOTALL)
_SPLIT = Reading.SPLIT  # looking it up for each line is slow
_labels_of_json = BoundedCache[bytes, Labels]()
_labels_of_protobuf = BoundedCache[bytes, Labels]()


class _UsualStream(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    stream: msgspec.Raw
    values: msgspec.Raw


class _UsualPush(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    streams: list[_UsualStream]


_decode_push = msgspec.json.Decoder(_UsualPush).decode


def parse_json(body: bytes) -> Iterator[Item]:
    """The records of a push request in JSON.

    A stream has its labels in `stream`, and its lines in `values`. Loki's early API, which python-logging-loki uses by
    default, calls them `labels` and `entries`. If a stream has both, both count.
    """
    body = as_utf8(body, "")
    if usual_streams := _usual_streams(body):
        for stream in usual_streams:
            checkpoint()
            yield from _decode_entries(memoryview(stream.values), _json_labels(bytes(stream.stream)))
        return
    streams = json_decoding.members(body, "streams").get("streams", b"")
    if json_decoding.kind(streams) != b"[":
        raise RequestError(f"expected a push request like {EXAMPLE}")
    for raw in json_decoding.items(streams):
        labels, lists = _split_stream(raw)
        for entries in lists:
            yield from _decode_entries(entries, labels)


def _usual_streams(body: bytes) -> list[_UsualStream]:
    """Try the fast way to split a request into streams, and return [] if it does not apply.

    It applies to a small body in which each stream has exactly the members `stream` and `values`.
    """
    if len(body) > WHOLE_BYTES:
        return []
    try:
        streams = _decode_push(body).streams
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return []
    # msgspec silently keeps only the last value of a repeated name, so count the names: each has two quotes outside the
    # values. There must be one for `streams`, and two for each stream.
    values = b"".join(chain.from_iterable(map(msgspec.structs.astuple, streams)))
    names = (body.count(b'"') - values.count(b'"')) // 2
    return streams if names == 1 + 2 * len(streams) else []


def _split_stream(raw: json_decoding.Raw) -> tuple[Labels, list[json_decoding.Raw]]:
    """Split the JSON of one stream into its labels and its arrays of entries, which stay undecoded.

    Loki's current API and its early one name the two members differently:

        {"stream": {"app": "web"}, "values": [...]}
        {"labels": "{app=...}", "entries": [...]}

    A stream that mixes the names gets the labels and the entries of both. Raises RequestError if it has neither
    `values` nor `entries`.
    """
    stream = json_decoding.members(raw, "stream", "labels", "values", "entries")
    labels: Labels = {}
    for name in filter(stream.get, ("stream", "labels")):
        member_labels = _json_labels(bytes(stream[name]))
        # Keep the cached object if possible, because later steps recognise the same labels by identity.
        labels = merged(labels, member_labels) if labels else member_labels
    entry_arrays = [stream[name] for name in ("values", "entries") if name in stream]
    if not entry_arrays:
        raise RequestError(_INVALID_STREAM)
    return labels, entry_arrays


def _json_labels(data: bytes) -> Labels:
    """Decode a stream's labels from a JSON object, or from a string like `{app="web"}`. Results are cached."""
    labels = _labels_of_json.get(data)
    if labels is None:
        given = LENIENT.decode(data) or {}
        labels = _parse_labels(given) if isinstance(given, str) else given  # a text is like {app="web"}
        if not isinstance(labels, dict):
            raise RequestError(_INVALID_STREAM)
        _labels_of_json.put(data, labels, len(data))
    return labels


def _protobuf_labels(data: bytes) -> Labels:
    labels = _labels_of_protobuf.get(data)
    if labels is None:
        labels = _parse_labels(_text(data))
        _labels_of_protobuf.put(data, labels, len(data))
    return labels


def _decode_entries(entries: json_decoding.Raw, labels: Labels) -> Iterator[Item]:
    """Yield the records for a stream's JSON array of entries, such as `[["1795507200000000000", "paid"]]`."""
    time_line_pairs = _try_decode_as_pairs(entries)
    if not time_line_pairs:
        first_character = json_decoding.kind(entries)
        if first_character == b"[":
            yield from _decode_any_entries(entries, labels)
        elif first_character != b"n":  # Go writes `null` for an empty list.
            raise RequestError(_INVALID_STREAM)
    elif len(time_line_pairs) < SHORTEST_BATCH:
        for time, line in time_line_pairs:
            yield _record(time, line, {}, labels)  # These entries have no metadata.
    else:
        for some_pairs in _slices(time_line_pairs, entries):
            times, lines = map(list, zip(*some_pairs, strict=True))
            no_metadata: list[Any] = [{}] * len(lines)
            yield _batch(times, lines, no_metadata, labels)


def _decode_any_entries(entries: json_decoding.Raw, labels: Labels) -> Iterator[Item]:
    """Yield the records for a JSON array of entries in any form, such as `[time, line, metadata]`.

    For an entry that cannot be decoded, a RequestError is yielded in its place.
    """
    # The array is decoded a part at a time, and consecutive valid entries are converted together.
    for values in LENIENT.array_in_lists(entries):
        for is_error, run in groupby(values, lambda value: isinstance(value, RequestError)):
            if is_error:
                yield from run
            else:
                rows = map(_parts_of_entry, run)  # (time, line, metadata) for each entry
                times, lines, metadata = map(list, zip(*rows, strict=True))
                yield from _items(times, lines, metadata, labels)


def _try_decode_as_pairs(entries: json_decoding.Raw) -> list[tuple[str, str]]:
    """Try to decode all entries at once as (time, line) pairs. Return [] if they are too large or not all pairs."""
    if len(entries) <= WHOLE_BYTES:
        try:
            return _decode_plain_entries(entries)
        except (msgspec.MsgspecError, ValueError):
            pass
    return []


def _parts_of_entry(entry: object) -> tuple[object, str, dict[str, Any]]:
    """Return the time, the line and the metadata of a decoded entry. Raises RequestError if it is malformed."""
    match entry:
        case [time, str(line), dict(metadata)]:
            return time, line, metadata
        case [time, str(line)] | [time, str(line), None | []]:
            return time, line, {}
        case {"line": str(line), **others}:
            metadata = cast("dict[str, Any]", others)
            return metadata.pop("ts", None) or metadata.pop("timestamp", None), line, metadata
    raise RequestError(f"a value must be a time, a line and an optional metadata object, like {EXAMPLE}")


def parse_protobuf(body: bytes) -> Iterator[Item]:
    """Yield the records of a decompressed `logproto.PushRequest`, decoding a large stream piece by piece."""
    for stream in protobuf.fields(body, _STREAMS):
        labels = _protobuf_labels(bytes(next(protobuf.fields(stream, _LABELS), b"")))

        # A small stream is decoded whole, and a large one in pieces that end between entries.
        for piece in [stream] if len(stream) <= WHOLE_BYTES else protobuf.pieces(stream, WHOLE_BYTES):
            if len(piece) > WHOLE_BYTES:  # one long entry
                entries = [protobuf.decode(_MESSAGES["Entry"], raw) for raw in protobuf.fields(piece, _ENTRIES)]
            else:
                entries = protobuf.decode_whole(_MESSAGES["Stream"], piece).entries
            # Turn a few entries at a time into columns of times, metadata and lines.
            for group in _slices(entries, piece):
                times = [time.seconds * 10**9 + time.nanos for time in map(attrgetter("time"), group)]
                metadata = [_metadata(pairs) if pairs else {} for pairs in map(attrgetter("metadata"), group)]
                yield from _items(times, _texts(list(map(attrgetter("line"), group))), metadata, labels)


def with_senders_times(items: Iterator[Item]) -> Iterator[Item]:
    """Pass the records through, flagged so that no time inside a line replaces the one that was pushed."""
    for item in items:
        if isinstance(item, DecodedBatch):
            item.dated = [Dated.LOGGED] * len(item.texts)
        elif isinstance(item, LogRecord):
            item.dated = Dated.LOGGED
        yield item


def without_streams(items: Iterator[Item]) -> Iterator[Item]:
    """Pass the records through without their original push, so that LogQL sees them as ordinary records."""
    for item in items:
        yield item.without_push() if isinstance(item, PushedRecord | DecodedStream) else item


def _slices(entries: Sequence[T], raw: json_decoding.Raw) -> Iterator[Sequence[T]]:
    """Split decoded entries into equal slices, and let other requests run between them.

    `raw` is their encoded form, whose size helps to decide the number of slices.
    """
    most_bytes = LONG_STEP_BYTES if has_long_turns() else json_decoding.CHUNK_BYTES
    parts = max(len(entries) / SLICE_ITEMS, len(raw) / most_bytes)
    step = math.ceil(len(entries) / math.ceil(parts)) if entries else 1
    for start in range(0, len(entries), step):
        yield entries[start : start + step]
        checkpoint()


def _items(times: list[Any], lines: list[str], metadata: list[Any], labels: Labels) -> Iterable[Item]:
    if len(lines) < SHORTEST_BATCH:
        return map(_record, times, lines, metadata, repeat(labels))
    return [_batch(times, lines, metadata, labels)]


def _record(time: object, line: str, metadata: dict[str, Any], labels: Labels) -> PushedRecord:
    """Build the record for one entry. A blank line gets a stand-in text, because a message's text is never empty."""
    text = line_of(line)
    record = PushedRecord(text, metadata, time, "timestamp", "", labels, _SPLIT, push=Push(line, labels, metadata))
    if not line.strip():  # Loki stores a blank line, but our texts are never empty
        has_no_data = is_blank(line, metadata, "log")  # the metadata is always a shipper's
        record.text = (text or " ") if has_no_data else line_of(metadata)
        record.reading = Reading.VERBATIM
    return record


def _batch(times: list[Any], lines: list[str], metadata: list[Any], labels: Labels) -> DecodedStream:
    """Build a batch for entries of one stream, with the same result as `_record` gives for each."""
    count = len(lines)

    batch = DecodedStream(
        texts=[*lines_of(lines)],
        fields=[*metadata],
        times=times,
        time_fields=["timestamp"] * count,
        keys=[""] * count,  # Loki has no idempotency keys
        shared=labels,
    )

    # SPLIT says that the text inside a JSON line replaces that line. `pushes` keep the originals, to restore them.
    batch.readings = [_SPLIT] * count
    batch.pushes = list(map(Push, lines, repeat(labels), metadata))

    # A blank line needs special treatment, so take its text and its reading from `_record`.
    for row in rows_where(map(not_, map(str.strip, lines))):
        blank = _record(times[row], lines[row], metadata[row], labels)
        batch.texts[row] = blank.text
        batch.readings[row] = blank.reading
    return batch


def _metadata(pairs: Sequence[Any]) -> dict[str, Any]:
    """Convert an entry's protobuf name-value pairs to a dict. Raises TooLargeError if there are too many."""
    if len(pairs) >= VALUES:
        raise TooLargeError(TOO_MANY_VALUES)
    texts = []
    for pair in pairs:
        checkpoint()
        texts.append((_text(pair.name), _text(pair.value)))
    return object_of(texts)


def _parse_labels(text: str) -> dict[str, str]:
    """Parse a text like `{app="web", env="prod"}` into a dict. Raises RequestError if it is malformed."""
    if len(text) > LABELS_CHARACTERS:
        raise TooLargeError(f"the labels of a stream are over the limit of {LABELS_CHARACTERS} characters")
    inside_braces = text.strip().removeprefix("{").removesuffix("}").strip()
    labels: list[tuple[str, str]] = []
    position = 0
    while position < len(inside_braces):
        checkpoint()
        if not (match := _LABEL.match(inside_braces, position)):
            # The error is logged, so it does not repeat the labels, whose values may be masked.
            raise RequestError(f'expected labels like {{app="web", env="prod"}}; label {len(labels) + 1} is malformed')
        name, quoted_value = match[1], match[2]
        labels.append((name.strip('"'), _unquoted(quoted_value)))
        position = match.end()
    return object_of(labels)


def _unquoted(quoted: str) -> str:
    try:
        return str(LENIENT.decode(quoted.encode(errors="replace"))) if "\\" in quoted else quoted[1:-1]
    except RequestError:  # python-logging-loki does not escape backslashes
        return quoted[1:-1]


def _texts(lines: list[bytes]) -> list[str]:
    try:
        return list(map(bytes.decode, lines))
    except UnicodeDecodeError:
        return list(map(_text, lines))


def _text(raw: bytes | memoryview) -> str:
    return str(raw, "utf-8", AS_WINDOWS_1252)
