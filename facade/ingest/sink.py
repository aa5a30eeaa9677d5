"""The one path from a body to the logging nodes, for every format and every listener.

    sink.store(table.DETECTED, Body.of(b"ERROR disk full"), Producer(), FormatOptions())

The body is read and decompressed, its format yields records, their `lines` are read, and they become messages. On the
way, the `filters` of their topic mask or drop them. Messages are sent only when the whole body has proved to be within
the limits, so a refused upload stores nothing. Meanwhile the upload holds a reservation (`memory`), and lets other
requests run (`turns`).
"""

import io
import itertools
from asyncio import Future
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from operator import itemgetter
from typing import Self, TypeVar

from msgspec import Struct, field

from common import ids
from common.errors import OutcomeUnknownError, RequestError, ServiceError, TooLargeError
from common.protocol.content import Message
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.packed import Packed
from common.telemetry import request_context
from common.telemetry.metrics import Timing
from facade import coding
from facade.client.client import Client
from facade.client.posts import Acknowledgement, Acknowledgements, KeyTakenError, Outcome, acknowledged
from facade.ingest.encoding.maker import MessageMaker, StorableTimes, UndatedBatch
from facade.ingest.filters.dropping import Dropped
from facade.ingest.filters.topic import Filters, UploadFilter
from facade.ingest.memory import MEDIUM_BYTES, SMALL_BYTES, Reservation, UploadSlots
from facade.ingest.parsing.batches import BatchReader
from facade.ingest.protocols.table import Format, FormatOptions
from facade.ingest.records import RECORDS, TOO_MANY_RECORDS, DecodedBatch, ExactRecord, Item, LogRecord
from facade.ingest.sending import retries
from facade.ingest.sending.batch import NOT_SENT, BatchOutcome, PreparedBatch
from facade.ingest.sending.repeats import Attempt, Repeats
from facade.ingest.turns import Turns
from facade.offload import offloaded
from facade.peer import HttpPeer

CHUNKS_AT_ONCE = 3  # of one topic of an upload; the client limits those of all uploads
TOPICS_AT_ONCE = 4  # of one upload
THROTTLED_SHARE = 0.25  # of a full chunk; a single post behind it takes about three times as long as usual

T = TypeVar("T")


class Body(Struct, frozen=True):
    """Bytes that a listener has received. They are read only when there is memory for them.

    Attributes:
        read: returns them, but at most the given number.
        length: their number; 0 if it is not known.
        content_encoding: their compression; None to detect it.
    """

    read: Callable[[int], bytes]
    length: int
    content_encoding: str | None = None

    @classmethod
    def of(cls, data: bytes) -> Self:
        return cls(io.BytesIO(data).read, len(data))


class Producer(Struct, frozen=True):
    """Who sends an upload. The listener has checked its permission.

    Attributes:
        token: the name of its token, or "". Each token has its own idempotency keys.
        topic_of: returns the stored name of the topic for records with an Elasticsearch index, or with "" for none.
        timing: collects the time that the upload waits for nodes.
        peer, source: of a shipper whose repeated requests are to be recognised; see `Attempt`.
    """

    token: str = ""
    topic_of: Callable[[str], str] = lambda _index: ""
    timing: Timing = field(default_factory=Timing)
    peer: HttpPeer | None = None
    source: tuple[object, ...] = ()


class Sink:
    """Stores the uploads of a facade, which share its memory budget. Call it in a greenlet of the scheduler."""

    def __init__(self, client: Client, maker: MessageMaker, filters: Filters | None = None) -> None:
        self._client = client
        self._maker = maker
        self._filters = filters or Filters()
        self._budget = UploadSlots(client.scheduler, maker.limits.batch_bytes, client.memory)
        self._repeats = Repeats(client.scheduler)

    def store(
        self, body_format: Format[Iterable[Item]], body: Body, producer: Producer, options: FormatOptions
    ) -> BatchOutcome:
        """Store the valid records of a body, and report the others. Raises as `open` and `Upload.store`."""
        with self.open(body_format, body, producer, options) as (upload, items):
            return upload.store(items)

    @contextmanager
    def open(
        self, body_format: Format[T], body: Body, producer: Producer, options: FormatOptions
    ) -> Iterator[tuple["Upload", T]]:
        """Read a body, and yield its upload with what the format returns. `checkpoint` works within the block.

        Raises:
            RequestError: the body cannot be decompressed or parsed, or (TooLargeError) exceeds its limit.
            OverloadError: see `Reservation.grow_to`.
        """
        client = self._client
        limits = self._maker.limits
        memory = Reservation(self._budget)
        limit_bytes = limits.body_bytes if body_format.is_single else limits.batch_bytes
        if producer.peer:  # its repeat may overtake this request while it waits for memory
            self._repeats.preparing.add(producer.peer)
        try:
            data = _read(body, memory, limit_bytes, is_snappy=body_format.is_snappy)
            deliver = None
            if producer.peer:  # the request may be a shipper's repeat, which must not be stored twice
                attempt = Attempt((producer.token, *producer.source), data, producer.peer, ids.now_ms())
                deliver = partial(self._repeats.store, attempt)
            upload = Upload(
                client,
                self._maker,
                producer,
                options,
                reserve=lambda size: memory.grow_to(len(data) + size),
                filters=self._filters,
                deliver=deliver,
            )
            with Turns(client.scheduler, client.posts.has_single_posts):
                yield upload, body_format.parse(data, options, limits)
            self._filters.dropped.update(upload.dropped)  # not after an error, because the request will be repeated
        finally:
            memory.release()
            if producer.peer:
                self._repeats.preparing.discard(producer.peer)


class Upload:
    """Turns the records of one body into messages, and sends them.

    Args:
        reserve: waits for bytes of memory for them.
        filters: the topics' drop queries and masks.
        deliver: `Repeats.store` for this request, if it may be a repeat.
    """

    def __init__(
        self,
        client: Client,
        maker: MessageMaker,
        producer: Producer,
        options: FormatOptions,
        reserve: Callable[[int], None],
        *,
        filters: Filters,
        deliver: Callable[[PreparedBatch, Callable[[PreparedBatch], BatchOutcome]], BatchOutcome] | None = None,
    ) -> None:
        self._client = client
        self._maker = maker
        self._producer = producer
        self._options = options
        self._reserve = reserve
        self._deliver = deliver
        self._has_failed = False  # nothing more is sent then, because each attempt would take a whole deadline
        self._filters = filters
        self._filter_of: dict[str, UploadFilter] = {}  # by topic

    @property
    def filter(self) -> UploadFilter:
        """The filter of its topic."""
        return self._filter_in(self._producer.topic_of(""))

    @property
    def dropped(self) -> dict[str, int]:
        """The number of records that it has dropped so far, for each topic that has any."""
        return {topic: of_topic.dropped for topic, of_topic in self._filter_of.items() if of_topic.dropped}

    def storable_ns(self) -> StorableTimes:
        """The times that its topic can store now."""
        return self._maker.storable_ns(self._producer.topic_of(""))

    def store_one(
        self, record: LogRecord | ExactRecord, reconcile: retries.Reconcile | None = None
    ) -> Acknowledgement | Dropped:
        """Store a single message verbatim; `reconcile` is tried if its key is taken. Raises as `Posts.append`."""
        producer = self._producer
        if masker := self.filter.masker:
            record = masker.masked_one(record)
        message = self._maker.message(record, producer.token, producer.topic_of(""))
        if self.filter.drops(message.msg, message.fields):
            return Dropped(message.id)
        outcome = self._client.posts.outcome_of(message, producer.timing)
        if isinstance(outcome, RequestError):
            outcome = self._after_refusal(message, outcome, reconcile)
        return acknowledged(outcome)

    def store(self, items: Iterable[Item]) -> BatchOutcome:
        """Store the valid records, and report the others.

        Raises:
            RequestError, OverloadError: from the format or from a limit. Nothing is stored.
        """
        return self._send(self._prepare([(self._producer.topic_of(""), items)]))

    def store_keyed(self, items: Iterable[Item]) -> Iterator[BatchOutcome]:
        """Store records that all have keys, and yield the outcome of each part of them in order.

        Unlike `store`, it sends each part while the next is parsed. A failure may thus leave some parts stored, but
        their keys make it safe to send the request again.

        Raises:
            OutcomeUnknownError: some parts may be stored. After any other ServiceError, none is.
        """
        scheduler = self._client.scheduler
        context = request_context.current()
        sending: deque[Future[BatchOutcome]] = deque()
        may_have_stored = False
        first_id = ""

        def send(batch: PreparedBatch) -> BatchOutcome:
            with request_context.use(context):  # it runs in another greenlet
                return self._send_topics(batch)

        def finish(*, leave: int) -> Iterator[BatchOutcome]:
            """Wait for the oldest parts, until only `leave` are still being sent."""
            nonlocal may_have_stored
            while len(sending) > leave:
                outcome = scheduler.wait(sending.popleft())
                if outcome.may_have_stored:
                    may_have_stored = True
                error = outcome.error
                if isinstance(error, ServiceError):
                    raise error
                yield outcome

        try:
            for part in _parts(items):
                batch = self._prepare([(self._producer.topic_of(""), part)])
                if not first_id and batch.columns.ids:
                    first_id = batch.columns.ids[0]
                sending.append(scheduler.started(partial(send, batch)))
                # A large part is finished before the next is made, which bounds the memory of those under way.
                is_large = batch.memory_bytes > MEDIUM_BYTES // CHUNKS_AT_ONCE
                yield from finish(leave=0 if is_large else CHUNKS_AT_ONCE - 1)
            yield from finish(leave=0)
        except ServiceError as error:
            # The error may claim that nothing is stored. Whether that is true also depends on the other parts.
            others_may_have_stored = [scheduler.wait(future).may_have_stored for future in sending]
            if (may_have_stored or any(others_may_have_stored)) and not isinstance(error, OutcomeUnknownError):
                raise OutcomeUnknownError(first_id, f"a part of the request has failed: {error}") from error
            raise

    def store_indexed(self, documents: Iterable[tuple[str, Item]]) -> BatchOutcome:
        """As `store`, for records that each come with an Elasticsearch index, which may name their topic."""
        groups = itertools.groupby(documents, lambda document: self._producer.topic_of(document[0]))
        return self._send(self._prepare((topic, map(itemgetter(1), group)) for topic, group in groups))

    def _prepare(self, groups: Iterable[tuple[str, Iterable[Item]]]) -> PreparedBatch:
        """Make all messages, without sending any. Each group is a topic with consecutive items for it."""
        batch = PreparedBatch()
        maker = self._maker
        options = self._options
        for topic, items in groups:
            # These steps are generators. They only run in the loop below, a few hundred records at a time.
            reader = BatchReader(maker.limits, options.timestamps, maker.storable_ns(topic), options.default_fields)
            records = reader.read_all(items) if options.reads_lines else items
            topic_filter = self._filter_in(topic)
            if topic_filter.masker and not options.is_divided:  # a format that divides records has masked them itself
                records = topic_filter.masker.masked_items(records)
            runs = maker.batches(records, self._producer.token, topic_filter.defaults, topic)
            for run in topic_filter.sifted(runs, keeps_parts=options.is_divided):
                batch.add(run)
                if options.counts and isinstance(run, UndatedBatch):
                    options.counts.undated += len(run.ids)
                if batch.count > RECORDS:
                    raise TooLargeError(TOO_MANY_RECORDS)
                self._reserve(batch.memory_bytes)
        return batch

    def _filter_in(self, topic: str) -> UploadFilter:
        if topic not in self._filter_of:
            offload = partial(offloaded, self._client.scheduler)
            self._filter_of[topic] = self._filters.of_upload(topic, self._maker.limits, self._options, offload)
        return self._filter_of[topic]

    def _send(self, batch: PreparedBatch) -> BatchOutcome:
        if self._deliver and not all(batch.columns.keys):  # keys recognise a repeat by themselves
            return self._deliver(batch, self._send_topics)
        return self._send_topics(batch)

    def _send_topics(self, batch: PreparedBatch) -> BatchOutcome:
        """Send the topics of a batch side by side, and `default` last: it gets nothing if another topic fails."""
        if not batch.has_several_topics:
            return BatchOutcome(batch, self._send_topic(batch))
        batches = batch.by_topic()
        context = request_context.current()
        outcomes: dict[str, Iterator[Outcome]] = {}

        def send_topics(topics: Iterable[str]) -> None:
            with request_context.use(context):
                for topic in topics:
                    outcomes[topic] = itertools.chain.from_iterable(self._send_topic(batches[topic]))

        # The topic `default` has the name "". The greenlets share one iterator, so each topic is sent by one of them.
        named_topics = filter(None, batches)
        self._client.scheduler.all([partial(send_topics, named_topics)] * TOPICS_AT_ONCE)
        send_topics(batches.keys() & {""})
        return BatchOutcome(batch, [batch.in_order(outcomes)])

    def _send_topic(self, batch: PreparedBatch) -> list[Iterable[Outcome]]:
        """Send the messages of one topic in chunks, and return the outcomes of each chunk in order.

        Usually CHUNKS_AT_ONCE are under way. While single posts wait, a large batch is throttled to one small chunk at
        a time, so that it does not delay them. After a failure, the remaining messages get the outcome NOT_SENT.
        """
        if batch.is_small and not self._has_failed:
            return [self._send_chunk(batch.chunk(start=0, share=1), batch)]
        outcomes: list[Iterable[Outcome]] = []
        count = len(batch.columns.ids)
        is_large = batch.memory_bytes > MEDIUM_BYTES
        context = request_context.current()
        sent = 0

        def must_throttle() -> bool:
            return is_large and self._client.posts.has_single_posts()

        def send_chunks(*, throttled: bool) -> None:
            """Send one chunk after another, until none is left or the other mode is needed."""
            nonlocal sent
            with request_context.use(context):
                while sent < count and not self._has_failed and throttled == must_throttle():
                    chunk = batch.chunk(sent, THROTTLED_SHARE if throttled else 1)
                    sent += len(chunk)
                    # The chunk reserves its place, because other greenlets append theirs while this one waits.
                    index = len(outcomes)
                    outcomes.append(())
                    outcomes[index] = self._send_chunk(chunk, batch)

        while sent < count and not self._has_failed:
            if must_throttle():
                send_chunks(throttled=True)
            else:
                self._client.scheduler.all([partial(send_chunks, throttled=False)] * CHUNKS_AT_ONCE)
        return [*outcomes, [NOT_SENT] * (count - sent)]

    def _send_chunk(self, chunk: Sequence[Message], batch: PreparedBatch) -> Iterable[Outcome]:
        """The final outcomes of a chunk. If no node confirms any of it, the upload has failed."""
        posts = self._client.posts
        timing = self._producer.timing
        if batch.is_small and isinstance(chunk, Packed):
            outcomes = posts.outcomes_of_small(chunk, batch.size_bytes, timing)
        else:
            outcomes = posts.outcomes_of(chunk, timing, fresh=batch.is_fresh)
        if isinstance(outcomes, Acknowledgements):  # all are stored
            return outcomes
        if all(isinstance(outcome, ServiceError) for outcome in outcomes):
            self._has_failed = True
        # A refused message may be the retry of one that is stored with other bytes.
        compare = retries.same_lines if self._options.is_divided else retries.same_document
        reconcile = partial(compare, limits=self._maker.limits) if self._options.reads_lines else None
        return [
            self._after_refusal(message, outcome, reconcile) if isinstance(outcome, RequestError) else outcome
            for message, outcome in zip(chunk, outcomes, strict=True)
        ]

    def _after_refusal(self, message: Message, outcome: Outcome, reconcile: retries.Reconcile | None) -> Outcome:
        """The final outcome of a message that a node has refused.

        If its key is taken by the same record, stored with other bytes, it is sent again with those, and so replayed.
        `reconcile` decides that; by default `retries.same_record` does.
        """
        if self._has_failed:
            return NOT_SENT
        if isinstance(outcome, KeyTakenError) and (reconcile or retries.may_be_stored_differently(message)):
            timing = self._producer.timing
            reconcile = reconcile or retries.same_record
            try:
                stored, _ = self._client.find(outcome.message_id, timing)  # the owner of a key is in its topic
                retry = reconcile(message, stored)
                if retry:
                    outcome = self._client.posts.outcome_of(retry, timing)
            except ServiceError as error:
                outcome = error
            if isinstance(outcome, ServiceError):
                self._has_failed = True
        return outcome


def _parts(items: Iterable[Item]) -> Iterator[Iterator[Item]]:
    """Consecutive items that fill one keyed request to a node. Each part must be used up before the next."""
    number = records = 0

    def part_of(item: Item) -> int:
        nonlocal number, records
        size = len(item.texts) if isinstance(item, DecodedBatch) else 1
        records += size
        if records > PAGE_MESSAGES:  # this item starts the next part
            number += 1
            records = size
        return number

    return map(itemgetter(1), itertools.groupby(items, part_of))


def _read(body: Body, memory: Reservation, limit_bytes: int, *, is_snappy: bool) -> bytes:
    """The decompressed body. A compressed one is tried in each size of reservation, because its size is unknown."""
    memory.grow_to(min(body.length, limit_bytes))
    data = body.read(limit_bytes + 1)
    if len(data) > limit_bytes:
        raise TooLargeError(f"the body has over {limit_bytes} bytes, which is the limit")
    encoding = body.content_encoding or coding.detected(data)
    if not encoding and not is_snappy:
        return data
    decompress = coding.snappy_decoded if is_snappy else coding.decoded
    for size in (SMALL_BYTES, MEDIUM_BYTES):
        if len(data) < size < limit_bytes:
            memory.grow_to(size)
            with suppress(TooLargeError):
                return decompress(data, encoding, size)
    memory.grow_to(limit_bytes)
    return decompress(data, encoding, limit_bytes)
