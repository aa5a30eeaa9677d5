"""Loki's push API: streams of lines that share their labels, as JSON or as protobuf compressed with snappy."""

import re
from collections.abc import Iterator
from typing import Any

from google.protobuf import descriptor_pb2, message_factory, text_format

from common.errors import RequestError, TooLargeError
from common.formats.values import AS_WINDOWS_1252, merged
from facade.ingest import jsontext
from facade.ingest.formats import protobuf
from facade.ingest.jsontext import LENIENT
from facade.ingest.names import object_of
from facade.ingest.records import Dated, Item, LogRecord, Push, Reading, is_blank, line_of
from facade.ingest.turns import checkpoint

EXAMPLE = '{"streams":[{"stream":{"app":"web"},"values":[["1795507200000000000","disk full"]]}]}'
LABELS_CHARACTERS = 1_048_576  # limit on the labels of one stream

_INVALID_STREAM = f"a stream needs an object of labels and an array of values, like {EXAMPLE}"
_STREAMS, _LABELS, _ENTRIES = 1, 1, 2  # field numbers in a push request and in a stream
_SCHEMA = """
name: "loki.proto" syntax: "proto3"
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
_ENTRY = message_factory.GetMessages([text_format.Parse(_SCHEMA, descriptor_pb2.FileDescriptorProto())])["Entry"]
_LABEL = re.compile(r'\s*+("[^"]*+"|[^\s=,"]++)\s*+=\s*+("(?:[^"\\]++|\\.)*+")\s*+(?:,\s*+|\Z)', re.DOTALL)


def parse_json(body: bytes) -> Iterator[Item]:
    """The records of JSON, also in its early form with `labels` and `entries`: python-logging-loki's default."""
    streams = jsontext.members(jsontext.as_utf8(body, ""), "streams").get("streams", b"")
    if jsontext.kind(streams) != b"[":
        raise RequestError(f"expected a push request like {EXAMPLE}")
    for raw in jsontext.items(streams):
        stream = jsontext.members(raw, "stream", "labels", "values", "entries")
        labels: dict[str, Any] = {}
        for name in filter(stream.get, ("stream", "labels")):
            given = LENIENT.decode(stream[name]) or {}
            if not isinstance(given, str | dict):
                raise RequestError(_INVALID_STREAM)
            given = _labels(given) if isinstance(given, str) else given
            labels = merged(labels, given) if labels else given
        for entries in [stream[name] for name in ("values", "entries") if name in stream] or [b""]:
            if jsontext.kind(entries) == b"[":
                yield from _of_entries(entries, labels)
            elif jsontext.kind(entries) != b"n":  # Go writes null for an empty list
                raise RequestError(_INVALID_STREAM)


def _of_entries(entries: jsontext.Raw, labels: dict[str, Any]) -> Iterator[Item]:
    for entry in LENIENT.array(entries):
        match entry:
            case [time, str(line)] | [time, str(line), None | []]:
                yield _record(time, line, {}, labels)
            case [time, str(line), dict(metadata)]:
                yield _record(time, line, metadata, labels)
            case {"line": str(line)}:
                others = {name: value for name, value in entry.items() if name != "line"}
                yield _record(others.pop("ts", None) or others.pop("timestamp", None), line, others, labels)
            case RequestError():
                yield entry
            case _:
                raise RequestError(f"a value is a time, a line and perhaps an object of metadata, like {EXAMPLE}")


def parse_protobuf(body: bytes) -> Iterator[Item]:
    """The records of a decompressed `logproto.PushRequest`."""
    for stream in protobuf.fields(body, _STREAMS):
        labels = _labels(_text(next(protobuf.fields(stream, _LABELS), b"")))
        for raw in protobuf.fields(stream, _ENTRIES):
            entry = protobuf.decode(_ENTRY, raw)
            pairs = []
            for pair in entry.metadata:
                checkpoint()
                pairs.append((_text(pair.name), _text(pair.value)))
            metadata = object_of(pairs) if pairs else {}
            yield _record(entry.time.seconds * 10**9 + entry.time.nanos, _text(entry.line), metadata, labels)


def with_senders_times(items: Iterator[Item]) -> Iterator[Item]:
    """The same records, in which no time inside a line replaces the pushed one."""
    for item in items:
        if isinstance(item, LogRecord):
            item.dated = Dated.LOGGED
        yield item


def _record(time: object, line: str, metadata: dict[str, Any], labels: dict[str, Any]) -> LogRecord:
    record = LogRecord(line_of(line), metadata, time, "timestamp", "", labels, Reading.SPLIT)
    record.push = Push(line, labels, metadata)
    if not line.strip():  # Loki stores a blank line too, but our texts are never empty
        record.text = (record.text or " ") if is_blank(line, metadata) else line_of(metadata)
        record.reading = Reading.VERBATIM
    return record


def _labels(text: str) -> dict[str, str]:
    """The labels of a text like `{app="web", env="prod"}`; raises RequestError."""
    if len(text) > LABELS_CHARACTERS:
        raise TooLargeError(f"the labels of a stream are over the limit of {LABELS_CHARACTERS} characters")
    pairs = text.strip().removeprefix("{").removesuffix("}").strip()
    labels: list[tuple[str, str]] = []
    position = 0
    while position < len(pairs):
        checkpoint()
        if not (match := _LABEL.match(pairs, position)):
            # The error is logged, so it does not repeat the labels, whose values may be masked.
            raise RequestError(f'expected labels like {{app="web", env="prod"}}; label {len(labels) + 1} is malformed')
        labels.append((match[1].strip('"'), _unquoted(match[2])))
        position = match.end()
    return object_of(labels)


def _unquoted(quoted: str) -> str:
    try:
        return str(LENIENT.decode(quoted.encode(errors="replace"))) if "\\" in quoted else quoted[1:-1]
    except RequestError:  # python-logging-loki does not escape backslashes
        return quoted[1:-1]


def _text(raw: bytes | memoryview) -> str:
    return str(raw, "utf-8", AS_WINDOWS_1252)
