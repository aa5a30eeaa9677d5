"""Record and batch types that also keep the original line, labels and metadata of a Loki push.

`fields_to_restore_lines` needs these originals to write the hidden fields from which a line is restored.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple, Self

from msgspec import Struct, field
from msgspec.structs import astuple, replace

from facade.ingest.encoding.fields import json_of
from facade.ingest.record_types import NO_FIELDS, DecodedBatch, LogRecord, ParsedBatch


class Push(Struct, frozen=True, gc=False):
    """What a shipper has sent through Loki's API, before any parsing."""

    line: str
    labels: Mapping[str, Any]
    metadata: Mapping[str, Any]


class LineSignature(NamedTuple):
    """How a JSON line that came through Loki's API is written, apart from its values.

    Two lines with the same LineSignature, and whose fields have the same `bulk_json_helpers.signature_of`, differ only
    in their values. So `fields_to_restore_lines` needs to examine only one of them.

    Attributes:
        text_name, time_name: the names of the members that have not become fields; each may be "".
        separator: what stands between the members.
        end: what follows the object.
        time_type: the Python type of the time's value.
        names: the names of all members.
    """

    text_name: str
    time_name: str
    separator: str
    end: str
    time_type: type
    names: tuple[str, ...]


class PushedRecord(LogRecord, gc=False):
    """A record, and what was pushed for it."""

    push: Push = Push("", NO_FIELDS, NO_FIELDS)

    def join(self, entry: str) -> None:
        self.text = entry
        self.push = Push(entry, self.push.labels, self.push.metadata)

    def original(self) -> tuple[str, Mapping[str, Any]]:
        return self.push.line, self.push.metadata

    def with_original(self, line: str, metadata: Mapping[str, Any], /) -> Self:
        return replace(self, push=Push(line, self.shared, metadata))

    def without_push(self) -> LogRecord:
        return LogRecord(*astuple(self)[:-1])


class DecodedStream(DecodedBatch, gc=False):
    """Consecutive records of one stream, and what was pushed for each."""

    pushes: list[Push] = field(default_factory=list)

    @classmethod
    def of(cls, records: Sequence[Any]) -> Self:
        batch = super().of(records)
        batch.pushes = [record.push for record in records]
        return batch

    def records(self) -> Iterator[PushedRecord]:
        return map(PushedRecord, *self._columns(), self.pushes)

    def originals(self) -> Iterator[list[str]]:
        return loki_lines_and_metadata(self)

    def as_parsed(self) -> "ParsedStream":
        batch = ParsedStream(*astuple(self)[:-1])
        batch.pushes = self.pushes
        return batch

    def without_push(self) -> DecodedBatch:
        return DecodedBatch(*astuple(self)[:-1])


class ParsedStream(ParsedBatch, gc=False):
    """A DecodedStream after parsing.

    Attributes:
        signatures: for each line the items of its LineSignature, followed by items that stand for the names and types
            of its fields. None unless all values but the time are stored as they are, as the text or as fields.
        line_times: the time in each of these lines, unless that is a field.
    """

    pushes: list[Push] = field(default_factory=list)
    signatures: list[tuple[Any, ...] | None] = field(default_factory=list)
    line_times: list[Any] = field(default_factory=list)

    def records(self) -> Iterator[PushedRecord]:
        return map(PushedRecord, *self._columns(), self.pushes)

    def originals(self) -> Iterator[list[str]]:
        return loki_lines_and_metadata(self)


def loki_lines_and_metadata(batch: DecodedBatch) -> Iterator[list[str]]:
    """Yield two lists for a batch from Loki's API: each record's original line, and its metadata as JSON or "".

    Both may contain secrets. Any other batch yields nothing.
    """
    if isinstance(batch, DecodedStream | ParsedStream):
        yield [push.line for push in batch.pushes]
        yield [json_of(dict(push.metadata)) if push.metadata else "" for push in batch.pushes]
