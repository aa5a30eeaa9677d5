"""Defines the order of the steps that turn decoded records into messages: parse, mask, encode, drop.

Uploads, single posts, the collector, imports and the dry run all use this module; no other module combines these steps.
`send --parse` does only the first step in the client, with the same reader. Its records come here for all the others.

    protocols ──DecodedBatch──▶ parse, mask ──ParsedBatch──▶ encode, drop ──EncodedBatch──▶ sending

Masking follows parsing, because it needs the fields that a line holds. It precedes encoding, because a truncated secret
could no longer be recognised. Dropping comes last, so a drop query sees what a search would see, and cannot be used to
guess a masked value. A record that is too long for one message is split into parts, but masks and drop queries see it
whole. The masks also do so if the parts arrive again; see `resent_parts`.

The steps are generators, which hold a few hundred records at a time. A protocol may vary single steps, but not their
order; see `protocol_steps`.
"""

import time
import uuid
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, cast

from msgspec.structs import replace

from common import ids
from common.errors import FatalError
from common.formats.entry_parts import LONGEST_ENTRY_BYTES, number_of
from common.formats.unwrap_inner_message import as_unicode
from common.protocol.log_message import Message
from common.query.values.text_normalisation import LAYOUT
from facade.client.write_outcomes import Dropped
from facade.ingest import resent_parts
from facade.ingest.encoding.fields import FieldEncoder, exceeds, may_have_lost
from facade.ingest.encoding.hidden_fields import NoteWriter
from facade.ingest.encoding.message_maker import Converted, MessageMaker, Split, StorableTimes
from facade.ingest.encoding.record_splitting import Divider
from facade.ingest.entry_grouping import EntryPart
from facade.ingest.filters.dropping_records import Offload
from facade.ingest.filters.masking import stored_record
from facade.ingest.filters.nested_masking import masked_nested
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.filters.secret_detection.record_masker import BuiltInMasker
from facade.ingest.parsing.ambiguous_times import TimeSettler
from facade.ingest.parsing.batch_parsing import BatchReader
from facade.ingest.protocol_steps import ProtocolSteps
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.protocols.collector_chunks import ChunkReader
from facade.ingest.record_types import ExactRecord, Item, LogRecord, ParsedBatch, gathered

Encoded = Converted | Dropped | None  # None is a blank line.


class SingleMessage(NamedTuple):
    """The message of a single post, and what the filters have decided about it."""

    message: Message
    is_masked: bool
    is_dropped: bool
    is_truncated: bool = False  # `IngestPipeline.messages` would store the record in parts instead


class IngestPipeline:
    """Makes the messages of one upload in one topic.

    Args:
        maker: encodes records, and gives them their ids.
        filters: the masks and drop queries of all topics.
        options: what the producer has said about the body.
        topic: the stored name of the topic.
        token: the name of the producer's token, or "". Each token has its own idempotency keys.
        offload: evaluates a costly drop query.
    """

    def __init__(
        self,
        maker: MessageMaker,
        filters: Filters,
        options: FormatOptions,
        *,
        topic: str = "",
        token: str = "",
        offload: Offload = lambda _, call: call(),
    ) -> None:
        self._maker = maker
        self._filter = filters.of_upload(topic, maker.limits, options, offload)
        self._options = options
        self._topic = topic
        self._token = token

    @property
    def dropped(self) -> int:
        """The number of records that it has dropped."""
        return self._filter.dropped

    @property
    def spared(self) -> Mapping[str, int]:
        """By line format, the number of records that it has kept only because nobody has named that format."""
        return self._filter.spared

    def messages(self, items: Iterable[Item]) -> Iterator[Encoded]:
        """Run the decoded items of a body through all steps, and yield batches of messages in order.

        Each item that is not stored is yielded in its place: as Dropped, as a RequestError, or as None for a blank
        line.
        """
        if self._options.reads_lines:
            items = self._reader(self._maker.storable_ns(self._topic)).read_all(items)
            items = TimeSettler(self._options.timestamps).settled(items, time.time_ns())
        items = self._with_joined_masks(items)
        for masker in self._filter.maskers:
            items = masker.masked_items(items)
        return self._filter.sifted(self._encoded(items, self._parts))

    def message(self, record: LogRecord | ExactRecord) -> SingleMessage:
        """Mask and encode a single posted record without parsing it, and test it against the drop queries.

        Raises RequestError if it is older than retention.
        """
        masked = record
        for masker in self._filter.maskers:
            masked = masker.masked_one(masked)
        message = self._maker.message(masked, self._token, self._topic)
        if isinstance(masked, LogRecord) and may_have_lost(masked.text, message.msg, message.fields):
            return SingleMessage(message, masked != record, self._filter.drops_whole(masked), is_truncated=True)
        is_dropped = self._filter.drops(message.msg, message.fields)
        return SingleMessage(message, is_masked=masked != record, is_dropped=is_dropped)

    def imported(
        self, entry: Sequence[Message], adapter_steps: Sequence[ProtocolSteps] = (), without: Collection[str] = ()
    ) -> list[Message]:
        """Apply the topic's masks to a message of an export, or to the parts of one entry in their order.

        The messages keep their ids. What no longer fits them goes into further parts, whose ids are derived from these.
        The masks also see the parts whose ids are in `without`, but the result has none of their text.

        Raises FatalError if a message has notes that none of `adapter_steps` can read: they might hide a secret.
        """
        rows = [row for row, message in enumerate(entry) if message.id not in without]
        if not self._filter.maskers or not rows:
            return [entry[row] for row in rows]
        records, all_notes = zip(*(_restored(message, adapter_steps) for message in entry), strict=True)
        is_part = bool(number_of(records[0].fields))
        masked = resent_parts.masked(records, self._masked_parts) if is_part else [self._masked(records[0])]
        if masked == list(records):
            return [entry[row] for row in rows]

        limits = self._maker.limits
        if is_part:
            parts = [EntryPart(row, uuid.UUID(entry[row].id).int, records[row].fields) for row in rows]
            masked = resent_parts.refitted(parts, [masked[row] for row in rows], limits.message_bytes, self._divider)
        results = []
        for row, record in zip(rows, masked, strict=True):
            message = entry[row]
            if (original := record.original()) and exceeds([as_unicode(original[0])], limits.message_bytes):
                record = replace(record, text=original[0])  # noqa: PLW2901 (The parts of a pushed line add up to it.)
            pieces = self._divider(record).parts(replace(record, key=message.id))
            for part_id, piece in zip(ids.derived_series(message.id), pieces, strict=False):
                results.append(self._stored_as(message._replace(id=part_id), piece, all_notes[row]))
        return results

    def masked_again(self, message: Message, adapter_steps: Sequence[ProtocolSteps]) -> Message:
        """Apply today's masks to a single stored message, to compare it with a retry. Raises like `imported`."""
        if not self._filter.maskers:
            return message
        record, notes = _restored(message, adapter_steps)
        masked = self._masked(record)
        return message if masked == record else self._stored_as(message, masked, notes)

    def collected_parts(self, request: ChunkReader) -> Iterator[ParsedBatch]:
        """Parse and mask the records of the collector. `collected_messages` takes the result, a piece at a time.

        The collector must lose nothing, so a record with an old time gets its arrival time. Its long records have no
        limit, and may continue in the next request, so they are divided here, before they are encoded.
        """
        storable_ns = self._maker.storable_ns(self._topic)
        maskers = self._filter.maskers
        for section in request.sections(storable_ns, maskers, self._maker.limits.fields):
            # Each section is a piece of one source, and gets a reader that knows what its file has shown so far.
            reader = self._reader(storable_ns)
            reader.hosts = section.hosts
            reader.header_format = section.header_format
            reader.sliced = section.sliced

            # The divider must know the shared fields as they will be stored, so mask them first.
            shared = section.fields
            for masker in maskers:
                shared = masker.masked_shared(shared)
            divider = Divider(self._maker.limits, shared, self._filter.defaults, self._filter.drops_whole)

            # Chain the lazy steps: parse, settle ambiguous times, sample, correct old times, mask, and divide.
            batches = gathered(map(reader.parsed, section.records), ParsedBatch)
            batches = section.dater.dated(section.sampled(section.settled(batches)))
            items = self._with_joined_masks(batches)
            batches = (item if isinstance(item, ParsedBatch) else ParsedBatch.of([item]) for item in items)
            for masker in maskers:
                batches = map(partial(masker.masked_batch, has_random_keys=True), batches)
            yield from section.divided(batches, divider)

    def collected_messages(self, parts: Iterable[ParsedBatch]) -> Iterator[Encoded]:
        """Encode and drop what `collected_parts` has yielded. The drop queries have seen each divided record whole."""
        return self._filter.sifted(self._encoded(parts), keeps_parts=True)

    def masked_nested(self, members: Mapping[str, Any]) -> dict[str, Any]:
        """Return a copy of a record's nested values with this topic's masks applied, keeping their structure."""
        masked = dict(members)
        for masker in self._filter.maskers:
            masked = masked_nested(masked, masker.masked_flat_dicts)
        return masked

    def is_exempt(self, name: str) -> bool:
        """True if the topic's `mask_secrets_except` lists a name."""
        return any(masker.is_exempt(name) for masker in self._filter.maskers if isinstance(masker, BuiltInMasker))

    def premasked_messages(self, records: Iterable[LogRecord]) -> Iterator[Encoded]:
        """Encode records whose secrets are masked already, and then apply the drop queries.

        The caller has built the records from the results of `masked_nested`. They are not masked again, because their
        fields contain JSON, which that could make invalid.
        """
        return self._filter.sifted(self._encoded(records))

    def _with_joined_masks(self, items: Iterable[Item]) -> Iterator[Any]:
        """Mask the records that arrive as parts together. They then pass the masks again, like any other record."""

        def prepared(parts: Sequence[EntryPart], records: Sequence[LogRecord]) -> list[LogRecord]:
            masked = resent_parts.masked(records, self._masked_parts)
            return resent_parts.refitted(parts, masked, self._maker.limits.message_bytes, self._divider)

        return resent_parts.prepared_in_upload(items, prepared)

    def _masked_parts(self, parts: list[LogRecord]) -> list[LogRecord]:
        for masker in self._filter.maskers:
            parts = masker.masked_parts(parts)
        return parts

    def _divider(self, record: LogRecord) -> Divider:
        return Divider(self._maker.limits, record.shared, self._filter.defaults)

    def _masked(self, record: LogRecord) -> LogRecord:
        for masker in self._filter.maskers:
            record = masker.masked(record)
        return record

    def _stored_as(self, message: Message, record: LogRecord, notes: NoteWriter | None) -> Message:
        """Return a message with the text and the fields of a record."""
        text, fields = FieldEncoder(self._maker.limits).encode_one(record.text, {**record.shared, **record.fields})
        if notes:  # The old notes may have a copy of the secret, so they are written anew.
            text, fields = notes.of_record(record, text, fields, ids.time_ns(message.id))
        return message._replace(msg=text, fields=fields)

    def _reader(self, storable_ns: StorableTimes) -> BatchReader:
        """Create the parser for this upload. A protocol may have its own, with a fast path if the masks allow it."""
        options = self._options
        steps = options.steps
        arguments = self._maker.limits, options.timestamps, storable_ns, options.default_fields, options.formats
        # A fast reader encodes a line as soon as it has parsed it, so it cannot add default fields or apply the user's
        # masks in between. The built-in masks are allowed, because they quickly identify the few lines that need them.
        maskers = self._filter.maskers
        built_in = [masker for masker in maskers if isinstance(masker, BuiltInMasker)]
        if not steps.fast_reader or options.default_fields or len(built_in) < len(maskers):
            return steps.reader(*arguments)
        shortcut = steps.fast_reader(*arguments)
        shortcut.may_need_masks = built_in[0].may_change if built_in else None
        return cast(BatchReader, shortcut)

    def _parts(self, record: LogRecord) -> Iterator[LogRecord]:
        """Split a record of an upload that does not fit a message."""
        if original := record.original():  # The parts of a pushed line add up to that line.
            record = replace(record, text=original[0])
        divider = Divider(self._maker.limits, record.shared, self._filter.defaults, entry_bytes=LONGEST_ENTRY_BYTES)
        return divider.parts(record)

    def _encoded(self, items: Iterable[Item], split: Split | None = None) -> Iterator[Converted | None]:
        notes = self._options.steps.notes()
        return self._maker.batches(items, self._token, self._filter.defaults, self._topic, notes, split=split)


def _restored(message: Message, adapter_steps: Iterable[ProtocolSteps]) -> tuple[LogRecord, NoteWriter | None]:
    """Rebuild a record as it arrived, which may include an original line that only its notes describe."""
    record = stored_record(message.msg, message.fields)
    notes = None
    for steps in adapter_steps:
        if restored := steps.restored(record, message):
            record, notes = restored, steps.notes()
    if LAYOUT in record.fields:
        raise FatalError(f"the message {message.id} has notes that cannot be masked without its protocol's adapter")
    return record, notes
