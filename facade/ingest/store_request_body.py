"""Stores the body of a write request: the single path to the logging nodes for every format and every listener.

    sink.store(body_formats.DETECTED, Body.of(b"ERROR disk full"), Producer(), FormatOptions())

The body is read and decompressed, its format yields records, and the `pipeline` turns them into messages. These are
sent only when the whole body has proved to be within the limits, so a refused upload stores nothing. Meanwhile the
upload holds a memory reservation (`memory_limits`), and regularly lets other requests run (`cooperative_yielding`).
"""

import io
import itertools
import sys
from asyncio import Future
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from operator import itemgetter
from typing import Self, TypeVar, cast

from msgspec import Struct, field
from msgspec.structs import replace

from common import ids
from common.errors import OutcomeUnknownError, OverloadError, ServiceError, TooLargeError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.telemetry import request_context
from common.telemetry.metrics import Timing
from facade import compression_and_charsets
from facade.client.client import Client
from facade.client.write_outcomes import Acknowledgement, Dropped, Outcome, acknowledged
from facade.client_disconnects import HttpPeer
from facade.ingest.cooperative_yielding import Turns
from facade.ingest.encoding.message_maker import LongRecord, MessageMaker, UndatedBatch
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.memory_limits import MEDIUM_BYTES, SMALL_BYTES, Reservation, UploadSlots
from facade.ingest.pipeline import Encoded, IngestPipeline
from facade.ingest.protocols import native
from facade.ingest.protocols.body_formats import Format, FormatOptions
from facade.ingest.record_types import RECORDS, TOO_MANY_RECORDS, ExactRecord, Item, LogRecord, ParsedBatch
from facade.ingest.sending import idempotency_key_conflicts
from facade.ingest.sending.outgoing_batch import BatchOutcome, PreparedBatch
from facade.ingest.sending.repeated_requests import Attempt, Repeats
from facade.ingest.sending.sender import CHUNKS_AT_ONCE, UploadSender
from facade.regex_thread import offloaded

T = TypeVar("T")

OVERSIZED_FACTOR = 10  # `Body.shorten` gets at most this multiple of the limit, which bounds the work for a bomb.

_VERBATIM = FormatOptions(reads_lines=False)


class Body(Struct, frozen=True):
    """Bytes that a listener has received. They are read only when there is memory for them.

    Attributes:
        read: returns the next of them, but at most the given number.
        length: their number; 0 if it is not known.
        content_encoding: their compression; None to detect it.
        limit_bytes: a limit on their size, also when decompressed, if this sender has a lower one than the server.
        shorten: if given, a body over the limit is not refused. This function gets its decompressed pieces and the
            limit, and returns the body to use instead.
    """

    read: Callable[[int], bytes]
    length: int
    content_encoding: str | None = None
    limit_bytes: int = sys.maxsize
    shorten: Callable[[Iterator[bytes], int], bytes] | None = None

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
        untrusted_name: the name of a sender that gets only short turns, and one memory slot at a time; or "".
        check: is called between the turns of an upload, and raises an error if its sender may not continue.
    """

    token: str = ""
    topic_of: Callable[[str], str] = lambda _index: ""
    timing: Timing = field(default_factory=Timing)
    peer: HttpPeer | None = None
    source: tuple[object, ...] = ()
    untrusted_name: str = ""
    check: Callable[[], None] = lambda: None


class Sink:
    """Stores the uploads of a facade, which share its memory budget. Call it in a greenlet of the scheduler."""

    def __init__(
        self, client: Client, maker: MessageMaker, filters: Filters | None = None, formats: FormatCatalog | None = None
    ) -> None:
        self.formats = formats or FormatCatalog()
        self._client = client
        self._maker = maker
        self._filters = filters or Filters()
        self._memory_budget = UploadSlots(client.scheduler, maker.limits.batch_bytes, client.memory)
        self._repeats = Repeats(client.scheduler)

    def store(
        self, body_format: Format[Iterable[Item]], body: Body, producer: Producer, options: FormatOptions
    ) -> BatchOutcome:
        """Store the valid records of a body, and report the others. Raises as `open` and `Upload.store`."""
        with self.open(body_format, body, producer, options) as (upload, items):
            return upload.store(items)

    def is_queue_long(self, untrusted_name: str) -> bool:
        """True if so many large uploads of an untrusted sender wait for its slot that more may soon be refused."""
        return self._memory_budget.sender_passes[untrusted_name].is_queue_half_full

    def refusal_of(self, body_bytes: int, *, is_compressed: bool) -> OverloadError | None:
        """Return the error that a batch of this length would get now, before it is read."""
        budget = self._memory_budget
        return budget.refusal_at(budget.entrance_for(body_bytes, is_compressed=is_compressed))

    def message_of(
        self, body: Body, content_type: str | None, key: str | None, producer: Producer
    ) -> Message | Dropped:
        """Read a body of `POST /facade`, and return its masked and encoded message, which the caller stores.

        Return `Dropped` instead if a drop query matches it. `key` is the request's Idempotency-Key header. Raises the
        same errors as `open`.
        """
        limits = self._maker.limits
        with self._read_body(body, producer, limits.body_bytes, may_be_batch=False) as (data, _memory):
            record = native.parse_plain_post(content_type, data, limits)
            record.key = native.key_of(key, record.key, limits)

            # `topic_of` takes the name of an Elasticsearch index, which this route does not have.
            topic = producer.topic_of("")
            offload = partial(offloaded, self._client.scheduler)
            pipeline = IngestPipeline(
                self._maker, self._filters, _VERBATIM, topic=topic, token=producer.token, offload=offload
            )
            message, _is_masked, is_dropped, _is_truncated = pipeline.message(record)
        if is_dropped:
            self._filters.dropped[topic] += 1
            return Dropped(message.id)
        return message

    def masked(self, stored: Message) -> Message:
        """Apply today's masks to a stored message of `POST /facade`."""
        return _masked_again(self._maker, self._filters, _VERBATIM, stored)

    @contextmanager
    def open(
        self, body_format: Format[T], body: Body, producer: Producer, options: FormatOptions
    ) -> Iterator[tuple["Upload", T]]:
        """Read a body, and give the `with` block its Upload together with the decoded records.

        The memory stays reserved during the block, in which `checkpoint` lets other requests run. If the block
        succeeds, the counters of dropped and unmatched records are updated.

        Raises:
            RequestError: the body cannot be decompressed or parsed, or (TooLargeError) exceeds its limit.
            OverloadError: see `Reservation.grow_to`.
        """
        limits = self._maker.limits
        if options.keeps_streams:
            options = replace(options, steps=body_format.steps)

        # `peer` is the connection of a shipper, which may give up and repeat its request. The repeat may overtake this
        # request while it waits for memory, so `_repeats` must know of it from the start.
        if producer.peer:
            self._repeats.preparing.add(producer.peer)
        try:
            with self._read_body(body, producer, limits.batch_bytes, is_snappy=body_format.is_snappy) as (data, memory):
                deliver = None
                if producer.peer:
                    # This request may itself be a repeat. `deliver` then stores it under the earlier ids, so only once.
                    attempt = Attempt((producer.token, *producer.source), data, producer.peer, ids.now_ms())
                    deliver = partial(self._repeats.store, attempt)
                upload = Upload(
                    self._client,
                    self._maker,
                    producer,
                    options,
                    reserve=lambda size: memory.grow_to(len(data) + size),
                    filters=self._filters,
                    deliver=deliver,
                )
                yield upload, body_format.parse(data, options, limits)

            self._add_to_counters(upload, options)  # not after an error, because the request will be repeated
        finally:
            if producer.peer:
                self._repeats.preparing.discard(producer.peer)

    def _add_to_counters(self, upload: "Upload", options: FormatOptions) -> None:
        """Add an upload's dropped records, and its lines that did not match their format, to the server's totals.

        The number of those lines is also set in `options.counts`, the counts of this one upload, if the caller keeps
        them.
        """
        self._filters.dropped.update(upload.dropped)
        unmatched_by_format = options.formats.unmatched
        if unmatched_by_format:
            self.formats.unmatched.update(unmatched_by_format)
            if options.counts:
                options.counts.unmatched = unmatched_by_format.total()

    @contextmanager
    def _read_body(
        self, body: Body, producer: Producer, limit_bytes: int, *, is_snappy: bool = False, may_be_batch: bool = True
    ) -> Iterator[tuple[bytes, Reservation]]:
        """Give the `with` block the decompressed body and its memory reservation, which is released afterwards.

        Within the block, `checkpoint` lets other requests run. After each such pause, `producer.check` raises an error
        if the sender may not continue.
        """
        memory = Reservation(self._memory_budget, producer.untrusted_name, is_shipper=producer.peer is not None)

        def needs_short_turns() -> bool:
            """True if the sender is untrusted, or if posts of single messages might have to wait for this upload."""
            return bool(producer.untrusted_name) or self._client.posts.has_single_posts()

        try:
            if may_be_batch:
                memory.queue_early(body.length, is_compressed=is_snappy or bool(body.content_encoding))
            turns = partial(Turns, self._client.scheduler, needs_short_turns, producer.check)
            data = _read(body, memory, min(limit_bytes, body.limit_bytes), turns, is_snappy=is_snappy)
            with turns():
                yield data, memory
        finally:
            memory.release()


class Upload:
    """Turns the records of one body into messages, and sends them.

    Args:
        reserve: waits for bytes of memory for them.
        filters: the topics' drop queries and masks.
        deliver: `Repeats.store` for this request, if it may be a repeat.

    Attributes:
        cut_names: names what the record of `store_one` has lost, because it was too long even for parts.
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
        self._filters = filters
        self.cut_names = ""
        self._pipelines: dict[str, IngestPipeline] = {}  # by topic

    @property
    def pipeline(self) -> IngestPipeline:
        """The pipeline of its topic."""
        return self._pipeline_of(self._producer.topic_of(""))

    @property
    def dropped(self) -> dict[str, int]:
        """The number of records that it has dropped so far, for each topic that has any."""
        return {topic: pipeline.dropped for topic, pipeline in self._pipelines.items() if pipeline.dropped}

    def reserve(self, size_bytes: int) -> None:
        """Wait until it may hold that much memory besides its body. Raises as `Reservation.grow_to`."""
        self._reserve(size_bytes)

    def store_one(self, record: LogRecord | ExactRecord) -> Acknowledgement | Dropped:
        """Store a single record verbatim, in parts if it is too long. Raises as `Posts.append`."""
        single = self.pipeline.message(record)
        if single.is_dropped:
            return Dropped(single.message.id)
        sender = self._sender(idempotency_key_conflicts.same_record)
        if not single.is_truncated:
            return sender.send_one(single.message)
        batch = sender.send(self._prepare(self.pipeline.messages([record])))
        self.cut_names = batch.cut.get(0, "")
        return acknowledged(cast("Outcome", batch.outcomes[0]))

    def store(self, items: Iterable[Item]) -> BatchOutcome:
        """Store the valid records, and report the others.

        Raises:
            RequestError, OverloadError: from the format or from a limit. Nothing is stored.
        """
        return self._send(self._prepare(self.pipeline.messages(items)))

    def store_premasked(self, records: Iterable[LogRecord]) -> BatchOutcome:
        """Store records that the caller has already masked, such as those of a Sentry envelope.

        If a record's idempotency key is already stored, it counts as a retry and not as a conflict, whatever its
        content. The key of a Sentry event is made of the event's id, which alone identifies it.
        """
        batch = self._prepare(self.pipeline.premasked_messages(records))
        return UploadSender(self._client, self._producer.timing, idempotency_key_conflicts.same_key).send(batch)

    def store_keyed(
        self, items: Iterable[ParsedBatch], sift: Callable[[Iterable[Encoded]], Iterable[Encoded]] = iter
    ) -> Iterator[BatchOutcome]:
        """Store the collector's parsed records in *parts* of about one request to a node, and yield each one's outcome.

        Unlike `store`, it sends each part while the next is parsed. A failure may thus leave some parts stored, but all
        records have idempotency keys, which make it safe to send the request again. `sift` may leave out messages.

        Raises:
            OutcomeUnknownError: some parts may be stored. After any other ServiceError, none is.
        """
        reconcile = partial(idempotency_key_conflicts.same_lines, limits=self._maker.limits)
        sender = self._sender(reconcile)
        scheduler = self._client.scheduler
        context = request_context.current()

        # `sending` has the parts under way, the oldest first. `first_id` identifies the request in an error.
        sending: deque[Future[BatchOutcome]] = deque()
        may_have_stored = False
        first_id = ""

        def send(batch: PreparedBatch) -> BatchOutcome:
            with request_context.use(context):  # it runs in another greenlet
                return sender.send(batch)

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
            for part in _request_sized_groups(items):
                batch = self._prepare(sift(self.pipeline.collected_messages(part)))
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
        messages = (self._pipeline_of(topic).messages(map(itemgetter(1), group)) for topic, group in groups)
        return self._send(self._prepare(itertools.chain.from_iterable(messages)))

    def _prepare(self, messages: Iterable[Encoded]) -> PreparedBatch:
        """Take all messages from a pipeline, within the limits of an upload, without sending any."""
        batch = PreparedBatch()
        counts = self._options.counts
        for encoded in messages:
            batch.add(encoded)
            if counts and isinstance(encoded, UndatedBatch):
                counts.undated += len(encoded.ids)
            elif counts and isinstance(encoded, LongRecord) and isinstance(encoded.parts, UndatedBatch):
                counts.undated += 1
            if batch.count > RECORDS:
                raise TooLargeError(TOO_MANY_RECORDS)
            self._reserve(batch.memory_bytes)
        return batch

    def _pipeline_of(self, topic: str) -> IngestPipeline:
        """Return this upload's pipeline for a topic, creating it on first use."""
        if topic not in self._pipelines:
            offload = partial(offloaded, self._client.scheduler)
            self._pipelines[topic] = IngestPipeline(
                self._maker, self._filters, self._options, topic=topic, token=self._producer.token, offload=offload
            )
        return self._pipelines[topic]

    def _sender(self, compare: idempotency_key_conflicts.Reconcile) -> UploadSender:
        """Create a sender that recognises retries by `compare`, even if the first attempt had fewer masks."""
        masked = partial(_masked_again, self._maker, self._filters, self._options)
        reconcile = partial(idempotency_key_conflicts.same_once_masked, compare=compare, masked=masked)
        return UploadSender(self._client, self._producer.timing, reconcile)

    def _send(self, batch: PreparedBatch) -> BatchOutcome:
        """Send a prepared batch to the nodes. A shipper's messages without keys first pass the check for repeats."""
        reconcile = (
            partial(idempotency_key_conflicts.same_document, limits=self._maker.limits)
            if self._options.reads_lines
            else idempotency_key_conflicts.same_record
        )
        sender = self._sender(reconcile)
        if self._deliver and not all(batch.columns.keys):  # keys recognise a repeat by themselves
            return self._deliver(batch, sender.send)
        return sender.send(batch)


def _masked_again(maker: MessageMaker, filters: Filters, options: FormatOptions, stored: Message) -> Message:
    """Apply today's masks to a stored message. It gets its own pipeline, because maskers remember earlier records."""
    return IngestPipeline(maker, filters, options, topic=stored.topic).masked_again(stored, [options.steps])


def _request_sized_groups(batches: Iterable[ParsedBatch]) -> Iterator[Iterator[ParsedBatch]]:
    """Group consecutive batches so that each group fills about one request to a node, which is PAGE_MESSAGES records.

    If that limit were 1,000, batches of 600, 300 and 400 records would give the groups (600, 300) and (400). The groups
    are lazy, so the caller must consume each before it takes the next.
    """
    group_number = 0
    records_in_group = 0

    def assign_group(batch: ParsedBatch) -> int:
        """Return the number of the group for the next batch, starting a new group when the current one is full."""
        nonlocal group_number, records_in_group
        size = len(batch.texts)
        records_in_group += size
        if records_in_group > PAGE_MESSAGES:  # this batch starts the next group
            group_number += 1
            records_in_group = size
        return group_number

    return (group for _number, group in itertools.groupby(batches, assign_group))


def _read(body: Body, memory: Reservation, limit_bytes: int, turns: Callable[[], Turns], *, is_snappy: bool) -> bytes:
    """Read a body and decompress it, reserving memory for it first.

    Above `limit_bytes`, it raises TooLargeError, unless the body can be shortened. That takes long, and so is done in
    `turns`.
    """
    memory.grow_to(min(body.length, limit_bytes))
    # Reading one byte more than the limit shows whether the body exceeds it.
    data = body.read(limit_bytes + 1)
    encoding = body.content_encoding or compression_and_charsets.detected(data)
    try:
        return _decompressed(data, encoding, memory, limit_bytes, is_snappy=is_snappy)
    except TooLargeError:
        if not body.shorten:
            raise

    memory.grow_to(limit_bytes)
    rest = iter(partial(body.read, compression_and_charsets.PIECE_BYTES), b"")
    pieces = compression_and_charsets.decoded_pieces(data, rest, encoding, limit_bytes)
    with turns():
        return body.shorten(_up_to(pieces, OVERSIZED_FACTOR * limit_bytes), limit_bytes)


def _up_to(pieces: Iterator[bytes], total_bytes: int) -> Iterator[bytes]:
    """Yield pieces until they add up to `total_bytes`."""
    for piece in pieces:
        yield piece
        total_bytes -= len(piece)
        if total_bytes <= 0:
            return


def _decompressed(
    data: bytes, encoding: str | None, memory: Reservation, limit_bytes: int, *, is_snappy: bool
) -> bytes:
    """Decompress a body if it is compressed. Raises TooLargeError if it has over `limit_bytes`, before or after that.

    The decompressed size is not known in advance. So decompression is tried within a small, a medium and then the full
    reservation, which keeps small requests from waiting for the scarce large slots.
    """
    if len(data) > limit_bytes:
        raise TooLargeError(f"the body has over {limit_bytes} bytes, which is the limit")
    if not encoding and not is_snappy:
        return data

    # Try the smaller sizes first. TooLargeError only means that the next size is needed.
    decompress = compression_and_charsets.snappy_decoded if is_snappy else compression_and_charsets.decoded
    for size in (SMALL_BYTES, MEDIUM_BYTES):
        if len(data) < size < limit_bytes:
            memory.grow_to(size)
            with suppress(TooLargeError):
                return decompress(data, encoding, size)
    memory.grow_to(limit_bytes)
    return decompress(data, encoding, limit_bytes)
