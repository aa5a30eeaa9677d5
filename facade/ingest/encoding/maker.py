"""Turns the records of any format into messages: gives each its id and its key, and encodes its fields.

Records are converted in *batches*: up to a few hundred at a time, held as one list (a column) for each attribute. That
takes half the time of converting them one by one.
"""

import hashlib
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from itertools import groupby, islice, repeat
from operator import attrgetter
from typing import Any, NamedTuple, cast

from common import ids
from common.cluster.settings import settings_in_force
from common.config import Limits, TopicSettings
from common.errors import RequestError
from common.formats.values import merged
from common.protocol.content import Message
from common.topics import key_prefix
from facade.ingest.encoding.fields import FieldEncoder
from facade.ingest.loki import layouts
from facade.ingest.records import NO_FIELDS, DecodedBatch, ExactBatch, ExactRecord, Item, LogRecord, gathered
from facade.ingest.turns import checkpoint, slices

DAY_MS = 86_400_000
MARGIN_MS = 60_000  # before the end of retention: a message that old could be removed before it is confirmed
FUTURE_MS = ids.AHEAD_MS // 2  # how far a record may be ahead, so that nodes whose clocks are a bit behind accept it
SHARED_CHARACTERS = 131_072  # limit on the copies of shared fields in one batch of messages

# The ranges into which the time of a record falls, in ascending order. `ns_of` gives -1 and 0 for the first two.
_UNREADABLE, _MISSING, _EXPIRED, _VALID, _FUTURE = range(5)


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

    def size(self) -> int:
        """An upper bound on the bytes of all texts, fields and keys, in UTF-8 as well as in memory."""
        return _size(self.texts) + _size(self.fields) + _size(self.keys)


class UndatedBatch(EncodedBatch):
    """Messages that have the time of their arrival, because their own was unreadable or in the future."""


class StorableTimes:
    """The times, in nanoseconds since 1970, that are neither older than the retention of a topic nor in the future.

    The limit in force is never below the one in this server's configuration. So the cluster is asked for it only when
    a time is older than that, and other posts never wait for the answer.

    Attributes:
        days: the limit; 0 for none.
        start, stop: the earliest storable time, and the first one in the future.
    """

    def __init__(self, now_ms: int, configured_days: float, days_in_force: Callable[[], float] | None) -> None:
        self._now_ms = now_ms
        self._days_in_force = days_in_force
        self.stop = (now_ms + FUTURE_MS + 1) * 1_000_000
        self._use_days(configured_days)

    def __contains__(self, time_ns: Any) -> bool:
        """True for a storable time. For an old one, it may wait for the cluster to tell the limit in force."""
        if 0 < time_ns < self.start:
            self.verify()
        return bool(self.start <= time_ns < self.stop)

    def verify(self) -> None:
        """Raise the limit to the one in force. Call this before a time counts as too old."""
        if self._days_in_force:
            hosts = [TopicSettings(retention_days=days) for days in (self.days, self._days_in_force())]
            self._use_days(settings_in_force("", hosts).retention_days)
            self._days_in_force = None

    def _use_days(self, days: float) -> None:
        self.days = days
        oldest_ns = (self._now_ms - int(days * DAY_MS) + MARGIN_MS) * 1_000_000 if days else 0
        self.start = min(max(oldest_ns, 1), self.stop)


class MessageMaker:
    """Makes the messages of a facade.

    Args:
        limits: the limits on their texts and fields.
        new_id: makes ids, which sort by the time at which they were made.
        retention_days: the limit of the topic `default` in this server's configuration; 0: none.
        topics: the settings of the other topics there.
        days_in_force: returns the limit that the cluster applies to a topic, and may wait for that. None: the
            configured limits are in force.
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
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self.limits = limits or Limits()
        self._new_id = new_id
        self._retention_days = {name: topic.retention_days for name, topic in (topics or {}).items()}
        self._retention_days[""] = retention_days
        self._days_in_force = days_in_force
        self._now_ms = now_ms
        self._record_ids = defaultdict[str, ids.RecordIds](ids.RecordIds)  # a shared counter would count other topics

    def message(self, record: LogRecord | ExactRecord, client: str = "", topic: str = "") -> Message:
        """The message of a single record; raises RequestError if it is older than retention."""
        if isinstance(record, ExactRecord):
            (key,) = _keys([record.key], client, topic)
            return Message(self._new_id(), record.text, layouts.without_layouts([record.fields])[0], key, topic=topic)
        encoder = FieldEncoder(self.limits, record.shared)
        (batch,) = self._of_records(DecodedBatch.of([record]), encoder, iter(self._new_id, None), client, topic)
        if isinstance(batch, RequestError):
            raise batch
        return batch.messages()[0]

    def batches(
        self, items: Iterable[Item], client: str = "", defaults: Mapping[str, Any] = NO_FIELDS, topic: str = ""
    ) -> Iterator[EncodedBatch | RequestError | None]:
        """The messages of an upload in short batches, and between them each item that is not stored.

        Args:
            items: what a format has found.
            client: the name of the client's token, or "".
            defaults: fields for the records that lack them.
            topic: of all messages.
        """
        new_ids = ids.consecutive(self._new_id)
        shared = NO_FIELDS
        encoder = FieldEncoder(self.limits, defaults=defaults)
        for group in _groups(items):
            if isinstance(group, DecodedBatch):
                if group.shared is not shared:
                    shared = group.shared
                    encoder = FieldEncoder(self.limits, shared, defaults)
                # Each message gets a copy of the shared fields. So the larger they are, the fewer are made in one step.
                step = SHARED_CHARACTERS // (len(encoder.shared_json) + 1)
                for start in range(0, len(group.texts), step):
                    yield from self._of_records(group.between(start, start + step), encoder, new_ids, client, topic)
                    checkpoint()
            elif isinstance(group, ExactBatch):
                message_ids = [*islice(new_ids, len(group.texts))]
                keys = _keys(group.keys, client, topic)
                yield EncodedBatch(message_ids, group.texts, layouts.without_layouts(group.fields), keys, topic=topic)
                checkpoint()
            else:
                yield from group  # errors and blank lines

    def storable_ns(self, topic: str = "") -> StorableTimes:
        """The times that are now neither older than the retention of a topic nor in the future."""
        return self._storable_ns(self._now_ms(), topic)

    def _storable_ns(self, now_ms: int, topic: str) -> StorableTimes:
        days_in_force = partial(self._days_in_force, topic) if self._days_in_force else None
        return StorableTimes(now_ms, self._retention_days.get(topic, 0.0), days_in_force)

    def _of_records(
        self, records: DecodedBatch, encoder: FieldEncoder, new_ids: Iterator[str], client: str, topic: str
    ) -> Iterator[EncodedBatch | RequestError]:
        """The messages of a batch of records, in order, and an error for each record that is older than retention.

        A record with a valid time gets an id with that time. Any other gets one of `new_ids`, which have the time of
        arrival; if its own time was unreadable or in the future, that is kept as a field.
        """
        now_ms = self._now_ms()
        times_ns = records.ns()
        storable_ns = self._storable_ns(now_ms, topic)
        earliest_ns = min(times_ns)
        may_be_too_old = storable_ns.days and earliest_ns < storable_ns.start
        if may_be_too_old and any(0 < time_ns < storable_ns.start for time_ns in times_ns):
            storable_ns.verify()  # the cluster may keep messages for longer than this server's configuration says

        # Consecutive records whose times fall into the same range are converted together. Usually these are all.
        range_of = partial(bisect, (0, 1, storable_ns.start, storable_ns.stop))
        lowest_range = range_of(earliest_ns)
        is_uniform = lowest_range == range_of(max(times_ns))
        groups = [(lowest_range, times_ns)] if is_uniform else groupby(times_ns, range_of)
        start = 0
        for time_range, group in groups:
            times_of_batch = list(group)
            count = len(times_of_batch)
            batch = records.between(start, start + count)
            start += count
            if time_range == _EXPIRED:
                reason = f"the record is older than the {storable_ns.days:g} days of retention"
                yield from repeat(RequestError(reason), count)
                continue

            members = batch.fields
            batch_type = EncodedBatch
            if time_range in (_UNREADABLE, _FUTURE):
                given = zip(batch.time_fields, batch.times, members, strict=True)
                members = [with_time(fields, name or "time", time) for name, time, fields in given]
                batch_type = UndatedBatch
            if time_range == _VALID:
                message_ids = self._record_ids[topic].ids_at(times_of_batch, now_ms)
            else:
                message_ids = [*islice(new_ids, count)]
            if batch.encoded and members is batch.fields:  # an earlier step has encoded these same fields
                texts, fields = batch.texts, batch.encoded
            else:
                texts, fields = encoder.encode(batch.texts, members)
            if batch.pushes:  # records from Loki's API get notes, from which their lines can be restored
                texts, fields = layouts.with_notes(batch, texts, fields, is_dated=time_range == _VALID)
            else:
                fields = layouts.without_layouts(fields)
            yield batch_type(message_ids, texts, fields, _keys(batch.keys, client, topic), topic=topic)


def _groups(items: Iterable[Item]) -> Iterator[DecodedBatch | ExactBatch | list[Any]]:
    """The records in batches, and short lists of the other consecutive items that have the same type."""
    for kind, same_kind in groupby(cast("Iterable[Any]", gathered(items)), type):
        if kind is DecodedBatch or kind is ExactBatch:
            yield from same_kind
        elif kind is ExactRecord:
            for exact in slices(same_kind):
                yield ExactBatch(*([*map(attrgetter(name), exact)] for name in ExactRecord.__struct_fields__))
        else:
            yield from slices(same_kind)


def with_time(fields: Mapping[str, Any], name: str, time: object) -> dict[str, Any]:
    """The fields of a record, with its unreadable or future time added as the first field."""
    return {name: None} | merged(fields, {name: time})


def _size(texts: list[str]) -> int:
    if (joined := "".join(texts)).isascii():
        return len(joined)
    return sum([len(text) if text.isascii() else 4 * len(text) for text in texts])


def _keys(keys: list[str], client: str, topic: str) -> list[str]:
    """Idempotency keys as nodes know them: each token and each topic has its own keys. "" remains no key."""
    if client and any(keys):
        keys = [key and hashlib.sha256(f"{client}\0{key}".encode()).hexdigest() for key in keys]
    if topic and any(keys):
        prefix = key_prefix(topic)
        keys = [key and prefix + key for key in keys]
    return keys
