"""Turns parsed log records into messages: gives each its id and its idempotency key, and encodes its fields.

A message's id contains its time. A record whose own time can be stored gets an id with that time, and any other gets
one with the time of its arrival. A record that is older than retention is rejected.

Records are converted in *batches*: up to a few hundred at a time, held as one list (a column) for each attribute. That
takes half the time of converting them one by one. *Shared fields* belong to many records, like the labels of a stream.
"""

import hashlib
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby, islice, repeat
from operator import attrgetter, itemgetter, or_
from typing import Any, NamedTuple, Self, cast

from common import ids
from common.cluster.settings_comparison import settings_in_force
from common.config import Limits, TopicSettings
from common.errors import RequestError
from common.formats.lossless_values import merged
from common.protocol.log_message import Message
from common.topics import key_prefix
from facade.ingest.cooperative_yielding import checkpoint, slices
from facade.ingest.encoding.fields import FEWEST_ROWS, FieldEncoder, encoders, has_cut_text, may_have_lost
from facade.ingest.encoding.hidden_fields import NoteWriter, without_layouts
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import (
    NO_FIELDS,
    DecodedBatch,
    ExactBatch,
    ExactRecord,
    FinalBatch,
    Item,
    LogRecord,
    ParsedBatch,
    by_shared_fields,
    in_lists,
)

DAY_MS = 86_400_000
MARGIN_MS = 60_000  # before the end of retention: a message that old could be removed before it is confirmed
FUTURE_MS = ids.AHEAD_MS // 2  # how far a record may be ahead, so that nodes whose clocks are a bit behind accept it
SHARED_CHARACTERS = 131_072  # limit on the copies of shared fields in one batch of messages

# The ranges into which the time of a record falls, in ascending order. `ns_of` gives -1 and 0 for the first two.
_UNREADABLE, _MISSING, _EXPIRED, _VALID, _FUTURE = range(5)
_NO_NOTES = NoteWriter()
_shared = attrgetter("shared")


class EncodedBatch(NamedTuple):
    """Consecutive messages of an upload in one topic, as columns."""

    ids: list[str]
    texts: list[str]
    fields: list[str]
    keys: list[str]
    topic: str = ""

    def messages(self, start: int = 0, stop: int | None = None) -> list[Message]:
        rows = slice(start, stop)
        columns = self.ids[rows], self.texts[rows], self.fields[rows], self.keys[rows]
        return list(map(Message, *columns, repeat(""), repeat(self.topic)))

    def rows(self, rows: slice) -> Self:
        return type(self)(self.ids[rows], self.texts[rows], self.fields[rows], self.keys[rows], self.topic)

    def size(self) -> int:
        """An upper bound on the bytes of all texts, fields and keys, in UTF-8 as well as in memory."""
        return _size(self.texts) + _size(self.fields) + _size(self.keys)


class UndatedBatch(EncodedBatch):
    """Messages that have the time of their arrival, because their own was unreadable or in the future."""


class LongRecord(NamedTuple):
    """A record that does not fit a message, and the messages of its parts. There may be only one, with fewer fields."""

    record: LogRecord
    parts: EncodedBatch


Converted = EncodedBatch | LongRecord | RequestError  # An error rejects one record.
Split = Callable[[LogRecord], Iterable[LogRecord]]  # returns the parts of a record


class StorableTimes:
    """The times, in nanoseconds since 1970, that are neither older than the retention of a topic nor in the future.

    The limit in force is never below the one in this server's configuration. So the cluster is asked for it only when
    a time is older than that, and other posts never wait for the answer.

    Attributes:
        days: the limit; 0 for none.
        start, stop: the earliest storable time, and the first one in the future.
    """

    def __init__(
        self,
        now_ms: int,
        configured_days: float,
        days_in_force: Callable[[], float] | None,
        at_risk_until_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        self._at_risk_until_ms = at_risk_until_ms
        self._now_ms = now_ms
        self._days_in_force = days_in_force
        self.stop = (now_ms + FUTURE_MS + 1) * 1_000_000
        self._use_days(configured_days)

    def __contains__(self, time_ns: Any) -> bool:
        """True for a storable time. For an old one, it may wait for the cluster to tell the limit in force."""
        if 0 < time_ns < self.start:
            self.verify()
        return bool(self.start <= time_ns < self.stop)

    def keeps(self, time_ns: int) -> bool:
        """Check whether a time is in the past, and recent enough that retention will not remove it soon.

        For the age limit, "soon" means within a day, or within half of that limit if this is less. The size limit
        counts too. This may wait for an answer from the cluster.
        """
        # `start` is the oldest storable time by this server's configuration, and `days` is 0 if nothing expires. Near
        # that limit, `verify` asks the cluster, whose retention may be longer.
        if self.days and time_ns < self.start + DAY_MS * 1_000_000:
            self.verify()
        spare_ns = int(min(self.days / 2, 1) * DAY_MS) * 1_000_000
        time_ms = time_ns // 1_000_000

        may_expire_soon = time_ns < self.start + spare_ns
        if may_expire_soon:
            return False
        # `_at_risk_until_ms` is the time up to which the size limit may soon remove messages.
        return self._at_risk_until_ms() < time_ms <= self._now_ms

    def verify(self) -> None:
        """Ask the cluster for the retention in force, once, and move `start` back if that is longer.

        Call this before treating a time as too old.
        """
        if self._days_in_force:
            # `settings_in_force` picks the more generous of the two limits, where 0 means that there is none.
            hosts = [TopicSettings(retention_days=days) for days in (self.days, self._days_in_force())]
            self._use_days(settings_in_force("", hosts).retention_days)
            self._days_in_force = None

    def _use_days(self, days: float) -> None:
        self.days = days
        oldest_ns = (self._now_ms - int(days * DAY_MS) + MARGIN_MS) * 1_000_000 if days else 0
        self.start = min(max(oldest_ns, 1), self.stop)


@dataclass(slots=True)
class _UploadContext:
    """What the messages of one upload have in common. `new_ids` have the time of arrival."""

    client: str
    topic: str
    new_ids: Iterator[str]
    find_encoder: Callable[[Mapping[str, Any]], FieldEncoder]
    notes: NoteWriter
    split: Split | None = None
    _shared: Mapping[str, Any] | None = None
    _encoder: FieldEncoder | None = None

    def encoder(self, shared: Mapping[str, Any]) -> FieldEncoder:
        """The encoder for some shared fields, which are usually those of the previous call."""
        if self._encoder is None or shared is not self._shared:
            self._shared = shared
            self._encoder = self.find_encoder(shared)
        return self._encoder


class MessageMaker:
    """Makes the messages of a facade.

    Args:
        limits: the limits on their texts and fields.
        new_id: makes ids, which sort by the time at which they were made.
        retention_days: the limit of the topic `default` in this server's configuration; 0: none.
        topics: the settings of the other topics there.
        days_in_force: returns the limit that the cluster applies to a topic, and may wait for that. None: the
            configured limits are in force.
        at_risk_until_ms: returns the time up to which a topic's limit of size may soon remove messages, and may wait.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        limits: Limits | None = None,
        *,
        new_id: Callable[[], str] = ids.new_id,
        retention_days: float = 0.0,
        topics: Mapping[str, TopicSettings] | None = None,
        days_in_force: Callable[[str], float] | None = None,
        at_risk_until_ms: Callable[[str], int] = lambda _: 0,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self.limits = limits or Limits()
        self._new_id = new_id
        self._retention_days = {name: topic.retention_days for name, topic in (topics or {}).items()}

        # "" is the stored name of the topic `default`.
        self._retention_days[""] = retention_days
        self._days_in_force = days_in_force
        self._at_risk_until_ms = at_risk_until_ms
        self._now_ms = now_ms
        # Ids that carry a record's own time also contain a counter. Each topic has its own, because a shared counter
        # would also count the records of other topics.
        self._record_ids = defaultdict[str, ids.RecordIds](ids.RecordIds)

    def message(self, record: LogRecord | ExactRecord, client: str = "", topic: str = "") -> Message:
        """Build the message for a single record. Raises RequestError if the record is older than retention."""
        # An ExactRecord came through our own API. It is already validated and encoded, and gets the time of arrival.
        if isinstance(record, ExactRecord):
            (key,) = _scoped_keys([record.key], client, topic)
            return Message(self._new_id(), record.text, without_layouts([record.fields])[0], key, topic=topic)

        # A shipper's record is converted as a batch of one. `iter(f, None)` calls `f` for each further id.
        upload = _UploadContext(client, topic, iter(self._new_id, None), encoders(self.limits, NO_FIELDS), _NO_NOTES)
        (batch,) = self._convert_batch(ParsedBatch.of([record]), upload)
        if isinstance(batch, RequestError):
            raise batch
        return cast(EncodedBatch, batch).messages()[0]

    def batches(
        self,
        items: Iterable[Item],
        client: str = "",
        defaults: Mapping[str, Any] = NO_FIELDS,
        topic: str = "",
        notes: NoteWriter = _NO_NOTES,
        *,
        split: Split | None = None,
    ) -> Iterator[Converted | None]:
        """Convert the records of an upload to batches of messages, and yield those in order.

        An item that is not stored is yielded in its place between them: a RequestError for an invalid record, and None
        for a blank line.

        Args:
            items: what a protocol has decoded from the body: records, batches of records, errors and blank lines.
            client: the name of the client's token, or "".
            defaults: fields for the records that lack them.
            topic: the topic of all messages.
            notes: adds the protocol's hidden fields, if it has any.
            split: divides a record that does not fit a message. Without it, such a record is truncated.
        """
        new_ids = ids.consecutive(self._new_id)
        upload = _UploadContext(client, topic, new_ids, encoders(self.limits, defaults), notes, split)
        for group in _groups(items):
            if isinstance(group, list):
                yield from self._convert_list(group, upload)
            elif isinstance(group, DecodedBatch):
                yield from self._convert_batch(group.as_parsed(), upload)
            elif isinstance(group, FinalBatch):
                # These records are already encoded, so they lack only ids with their own times. They have no keys.
                message_ids = self._record_ids[topic].ids_at(group.times_ns, self._now_ms())
                yield EncodedBatch(message_ids, group.texts, group.fields, [""] * len(message_ids), topic)
            elif isinstance(group, ExactBatch):
                # These messages are stored as they were posted, with the time of their arrival.
                message_ids = [*islice(new_ids, len(group.texts))]
                keys = _scoped_keys(group.keys, client, topic)
                yield EncodedBatch(message_ids, group.texts, without_layouts(group.fields), keys, topic=topic)
                checkpoint()
            else:
                yield from group  # errors and blank lines

    def storable_ns(self, topic: str = "") -> StorableTimes:
        """The times that are now neither older than the retention of a topic nor in the future."""
        return self._storable_ns(self._now_ms(), topic)

    def _storable_ns(self, now_ms: int, topic: str) -> StorableTimes:
        days_in_force = partial(self._days_in_force, topic) if self._days_in_force else None
        at_risk_until_ms = partial(self._at_risk_until_ms, topic)
        return StorableTimes(now_ms, self._retention_days.get(topic, 0.0), days_in_force, at_risk_until_ms)

    def _convert_list(self, records: list[LogRecord], upload: _UploadContext) -> Iterator[Converted]:
        """Convert individual records to messages, and yield them in batches, with an error for each expired record.

        A *stream* is a set of records with the same shared fields, such as Loki labels. Normally the consecutive
        records of a stream are converted as one batch. But a batch has a fixed cost. So if the streams average fewer
        than FEWEST_ROWS records, and all times can be stored, the records are encoded one by one instead.
        """
        # The records of a stream have the same object as shared fields, so the distinct objects count the streams.
        shared_objects = map(_shared, records)
        stream_count = len(set(map(id, shared_objects)))
        has_short_streams = len(records) < FEWEST_ROWS * stream_count
        if has_short_streams:
            now_ms = self._now_ms()
            storable_ns = self._storable_ns(now_ms, upload.topic)
            times_ns = [ns_of(record.time) for record in records]
            if storable_ns.start <= min(times_ns) and max(times_ns) < storable_ns.stop:
                message_ids = self._record_ids[upload.topic].ids_at(times_ns, now_ms)
                encoded_count = yield from _encode_individually(records, times_ns, message_ids, upload)
                records = records[encoded_count:]
                if not records:
                    return
        for run in by_shared_fields(records):
            yield from self._convert_batch(upload.notes.batch_of(run), upload)

    def _convert_batch(self, batch: ParsedBatch, upload: _UploadContext) -> Iterator[Converted]:
        """Convert a batch to messages in slices, so that the copies of its shared fields take limited memory."""
        # Each message gets a copy of the shared fields. So the larger they are, the fewer are made in one step.
        shared_json = upload.encoder(batch.shared).shared_json
        # The 1 is for an empty `shared_json`. The result is never 0, because fields have at most FIELDS_BYTES.
        records_per_slice = SHARED_CHARACTERS // (len(shared_json) + 1)
        for start in range(0, len(batch.texts), records_per_slice):
            yield from self._convert_slice(batch.between(start, start + records_per_slice), upload)
            checkpoint()

    def _convert_slice(self, records: ParsedBatch, upload: _UploadContext) -> Iterator[Converted]:
        """Yield the messages for a batch of records in order, and an error for each one older than retention.

        A record with a valid time gets an id with that time. Any other gets an id with the time of arrival. If its own
        time was unreadable or in the future, that is kept as a field.
        """
        now_ms = self._now_ms()
        topic = upload.topic
        times_ns = records.ns()
        storable_ns = self._storable_ns(now_ms, topic)
        earliest_ns = min(times_ns)
        # Times from `storable_ns.start` to before `storable_ns.stop` can be stored. `days` is 0 if nothing expires.
        may_be_too_old = storable_ns.days and earliest_ns < storable_ns.start
        if may_be_too_old and any(0 < time_ns < storable_ns.start for time_ns in times_ns):
            # Ask the cluster. If its retention is longer than this server's, that moves `storable_ns.start` back.
            storable_ns.verify()

        start = 0
        for time_status, run in _runs_by_time_status(times_ns, earliest_ns, storable_ns):
            run_times_ns = list(run)
            count = len(run_times_ns)
            batch = records.between(start, start + count)
            start += count
            if time_status == _EXPIRED:
                reason = f"the record is older than the {storable_ns.days:g} days of retention"
                yield from repeat(RequestError(reason), count)
            else:
                yield from self._encode_with_ids(batch, run_times_ns, time_status, upload, now_ms)

    def _encode_with_ids(
        self, batch: ParsedBatch, times_ns: list[int], time_status: int, upload: _UploadContext, now_ms: int
    ) -> Iterator[EncodedBatch | LongRecord]:
        """Encode a batch of records as messages, and give each an id, which contains the message's time.

        `time_status` classifies the timestamps of all these records, and decides which time the ids get:

        - _VALID: the record's own time, from `times_ns`.
        - _MISSING: the time of arrival.
        - _UNREADABLE or _FUTURE: the time of arrival. The timestamp is kept as a field, and the result is an
          UndatedBatch.
        """
        unencoded_fields = batch.fields
        batch_type = EncodedBatch
        if time_status in (_UNREADABLE, _FUTURE):
            rows = zip(batch.time_fields, batch.times, unencoded_fields, strict=True)
            unencoded_fields = [with_time(fields, name or "time", time) for name, time, fields in rows]
            batch_type = UndatedBatch

        # Encode the fields, and add the protocol's hidden fields.
        is_already_encoded = batch.encoded and unencoded_fields is batch.fields
        if is_already_encoded:
            texts, fields = batch.texts, batch.encoded
        else:
            texts, fields = upload.encoder(batch.shared).encode(batch.texts, unencoded_fields)

        own_times_in_ids = times_ns if time_status == _VALID else None
        noted_texts, noted_fields = upload.notes.of_batch(batch, texts, fields, own_times_in_ids)

        # A record can be too long only if the encoder has repaired one, or if the notes have replaced a text. Otherwise
        # the list of texts is still the same.
        if upload.split and (texts is not batch.texts or noted_texts != texts):
            are_long = list(map(or_, map(may_have_lost, batch.texts, texts, fields), map(has_cut_text, noted_fields)))
            if any(are_long):
                yield from self._encode_in_parts(batch, are_long, time_status, upload, now_ms)
                return

        topic = upload.topic
        if time_status == _VALID:
            message_ids = self._record_ids[topic].ids_at(times_ns, now_ms)
        else:
            message_ids = [*islice(upload.new_ids, len(times_ns))]

        keys = _scoped_keys(batch.keys, upload.client, topic)
        yield batch_type(message_ids, noted_texts, noted_fields, keys, topic=topic)

    def _encode_in_parts(
        self, batch: ParsedBatch, are_long: list[bool], time_status: int, upload: _UploadContext, now_ms: int
    ) -> Iterator[EncodedBatch | LongRecord]:
        """Like `_encode_with_ids`, for a batch in which the records that `are_long` must be split."""
        split = cast(Split, upload.split)
        without_splitting = replace(upload, split=None)

        def encoded(records: list[LogRecord]) -> EncodedBatch:
            rebuilt = upload.notes.batch_of(records)
            (messages,) = self._encode_with_ids(rebuilt, rebuilt.ns(), time_status, without_splitting, now_ms)
            return cast(EncodedBatch, messages)

        for is_long, run in groupby(zip(are_long, batch.records(), strict=True), itemgetter(0)):
            records = [record for _, record in run]
            if is_long:
                yield from (LongRecord(record, encoded(list(split(record)))) for record in records)
            else:
                yield encoded(records)


def _runs_by_time_status(
    times_ns: list[int], earliest_ns: int, storable_ns: StorableTimes
) -> Iterable[tuple[int, Iterable[int]]]:
    """Group consecutive times by their status: _UNREADABLE, _MISSING, _EXPIRED, _VALID or _FUTURE.

    For example, two valid times and a 0 give (_VALID, the two times) and (_MISSING, [0]). `earliest_ns` is the lowest
    of `times_ns`.
    """
    # The statuses are numbered in the order of their times, so `bisect` finds the status of a time. An unreadable time
    # is -1, and so comes before the first times of _MISSING, _EXPIRED, _VALID and _FUTURE.
    first_times = (0, 1, storable_ns.start, storable_ns.stop)
    status_of = partial(bisect, first_times)
    earliest_status = status_of(earliest_ns)
    if earliest_status == status_of(max(times_ns)):  # This is the usual case.
        return [(earliest_status, times_ns)]
    return groupby(times_ns, status_of)


def _encode_individually(
    records: list[LogRecord], times_ns: list[int], message_ids: list[str], upload: _UploadContext
) -> Generator[EncodedBatch, None, int]:
    """Encode records one by one, because their shared fields differ, and yield the messages in batches.

    `times_ns` and `message_ids` have an item for each record; the caller has checked that the times can be stored. Each
    message gets its own copy of the shared fields, so a batch ends after SHARED_CHARACTERS of fields, to limit memory.

    It stops before a record that must be split, and returns the number of those that it has encoded.
    """
    keys = _scoped_keys([record.key for record in records], upload.client, upload.topic)

    with_hidden_fields = upload.notes.of_record
    batch_texts: list[str] = []
    batch_fields: list[str] = []
    batch_characters = 0
    for encoded_count, record in enumerate(records, 1):
        encoder = upload.encoder(record.shared)
        encoded_text, encoded = encoder.encode_one(record.text, record.fields)
        text, fields = with_hidden_fields(record, encoded_text, encoded, times_ns[encoded_count - 1])
        is_unusual = text is not record.text or "threefold." in encoded  # A cheap test comes first.
        if is_unusual and upload.split and (may_have_lost(record.text, encoded_text, encoded) or has_cut_text(fields)):
            if batch_texts:
                batch_rows = slice(encoded_count - 1 - len(batch_texts), encoded_count - 1)
                yield EncodedBatch(message_ids[batch_rows], batch_texts, batch_fields, keys[batch_rows], upload.topic)
            return encoded_count - 1
        batch_texts.append(text)
        batch_fields.append(fields)
        batch_characters += len(fields)

        # End the batch when it is large enough, or at the last record.
        if batch_characters > SHARED_CHARACTERS or encoded_count == len(records):
            batch_rows = slice(encoded_count - len(batch_texts), encoded_count)
            yield EncodedBatch(message_ids[batch_rows], batch_texts, batch_fields, keys[batch_rows], upload.topic)
            checkpoint()
            batch_texts = []
            batch_fields = []
            batch_characters = 0
    return len(records)


def _groups(
    items: Iterable[Item],
) -> Iterator[DecodedBatch | ExactBatch | FinalBatch | list[LogRecord] | tuple[Any, ...]]:
    """Group consecutive items of the same type, so that the caller can handle each group at once.

    Batches pass through, LogRecords are gathered into lists, and ExactRecords into an ExactBatch. Errors and blank
    lines are gathered into short tuples.
    """
    for item_type, same_type in groupby(cast("Iterable[Any]", in_lists(items)), type):
        if issubclass(item_type, (list, DecodedBatch, ExactBatch, FinalBatch)):
            yield from same_type
        elif item_type is ExactRecord:
            for exact in slices(same_type):
                yield ExactBatch(*([*map(attrgetter(name), exact)] for name in ExactRecord.__struct_fields__))
        else:
            yield from map(tuple, slices(same_type))


def with_time(fields: Mapping[str, Any], name: str, time: object) -> dict[str, Any]:
    """The fields of a record, with its unreadable or future time added as the first field."""
    return {name: None} | merged(fields, {name: time})


def _size(texts: list[str]) -> int:
    if (joined := "".join(texts)).isascii():
        return len(joined)
    return sum([len(text) if text.isascii() else 4 * len(text) for text in texts])


def _scoped_keys(keys: list[str], client: str, topic: str) -> list[str]:
    """Make idempotency keys specific to a client and a topic, so that different senders' keys never collide.

    Each key is hashed together with `client`, and then gets the topic's prefix. A step is skipped if its argument is
    "". An empty key means that the record has none, and stays empty.
    """
    if client and any(keys):
        keys = [hashlib.sha256(f"{client}\0{key}".encode()).hexdigest() if key else "" for key in keys]
    if topic and any(keys):
        prefix = key_prefix(topic)
        keys = [prefix + key if key else "" for key in keys]
    return keys
