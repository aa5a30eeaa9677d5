"""The one way from a request body to the logging nodes, for every format.

A body is read and decompressed, its format yields records, their `lines` are read, and they become messages. Only when
the whole body has proved to be within the limits are the messages sent, in parts: a refused request stores nothing.
Meanwhile the request holds a reservation (`memory`), and lets other requests run (`turns`).
"""

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from operator import add, itemgetter
from typing import Any

import falcon

from common.errors import RequestError, ServiceError, ThreefoldError, TooLargeError
from common.formats.timestamps import Timestamps
from common.protocol.content import Message, text_bytes
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.packed import WORTH_PACKING, Packed
from common.telemetry import request_context
from facade import coding as codings
from facade.api import query
from facade.api.write.upload import Destination
from facade.client.client import Client
from facade.client.posts import (
    BATCH_BYTES,
    Acknowledgement,
    Acknowledgements,
    KeyTakenError,
    Outcome,
    acknowledged,
)
from facade.ingest import retries
from facade.ingest.lines import LineReader
from facade.ingest.maker import MessageMaker, MessageRun
from facade.ingest.memory import MEDIUM_BYTES, SMALL_BYTES, MemoryBudget, Reservation
from facade.ingest.records import NO_FIELDS, RECORDS, TOO_MANY_RECORDS, ExactRecord, Item, LogRecord
from facade.ingest.turns import Turns, checkpoint

PARTS_AT_ONCE = 3  # of one batch; `facade.client.throttle` limits those of all batches
TOPICS_AT_ONCE = 4  # of one batch
PACKED_PART_MESSAGES, PACKED_PART_BYTES = 2_500, 800_000  # with its ids, a part stays below PACKED_BYTES
ITEM_BYTES = 400  # memory of a message and its outcome, in addition to its content
POLITE_SHARE = 0.25  # of a full part; a single post behind it takes about three times as long as usual
NOT_SENT = ServiceError("it was not sent, because an earlier one failed")

Format = Callable[[bytes], Iterable[Item]]
Stretch = tuple[str, Iterable[Item]]  # a topic, and consecutive items for it


class PreparedBatch:
    """The messages of a request, before they are sent.

    Attributes:
        columns: all messages, with the topic of the first.
        skipped: the items that are not stored, by their index among all items.
    """

    def __init__(self) -> None:
        self.columns = MessageRun([], [], [], [])
        self.skipped: dict[int, RequestError | None] = {}
        self._counts, self._sizes = [0], [0]  # the number and the bytes of the messages up to the end of each run
        self._topics: list[str] = []  # of each run

    @property
    def count(self) -> int:
        """The number of items."""
        return len(self.columns.ids) + len(self.skipped)

    @property
    def memory_bytes(self) -> int:
        """An upper bound on the memory of the items and their outcomes."""
        return self.size_bytes + self.count * ITEM_BYTES

    def add(self, run: MessageRun | RequestError | None) -> None:
        """Add messages, or an item that is not stored."""
        if isinstance(run, MessageRun):
            if not self._topics:
                self.columns = self.columns._replace(topic=run.topic)
            self._topics.append(run.topic)
            self.columns.ids.extend(run.ids)
            self.columns.texts.extend(run.texts)
            self.columns.fields.extend(run.fields)
            self.columns.keys.extend(run.keys)
            self._counts.append(len(self.columns.ids))
            self._sizes.append(self._sizes[-1] + run.size())
        else:
            if run:  # its frames and causes would keep the decoded record alive
                run.__traceback__ = run.__cause__ = run.__context__ = None
            self.skipped[self.count] = run

    @property
    def size_bytes(self) -> int:
        """An upper bound on the bytes of all texts, fields and keys."""
        return self._sizes[-1]

    @property
    def has_several_topics(self) -> bool:
        """True if it must be split `by_topic` before it is sent."""
        return len(set(self._topics)) > 1

    def by_topic(self) -> dict[str, "PreparedBatch"]:
        """The messages of each topic, in their order."""
        batches = {topic: PreparedBatch() for topic in dict.fromkeys(self._topics)}
        for topic, (start, stop) in zip(self._topics, itertools.pairwise(self._counts), strict=True):
            message_ids, texts, fields, keys, *_ = self.columns
            rows = slice(start, stop)
            batches[topic].add(MessageRun(message_ids[rows], texts[rows], fields[rows], keys[rows], topic=topic))
            checkpoint()
        return batches

    def in_order(self, outcomes: Mapping[str, Iterator[Outcome]]) -> list[Outcome]:
        """The outcome of each message, given those of the batches `by_topic`."""
        runs = zip(self._topics, itertools.pairwise(self._counts), strict=True)
        return [outcome for topic, (start, stop) in runs for outcome in itertools.islice(outcomes[topic], stop - start)]

    def as_small(self) -> Packed | None:
        """All messages, if they fit a list, and each has a key or none."""
        message_ids, texts, fields, keys, topic = self.columns
        if 0 < len(keys) <= PAGE_MESSAGES and self.size_bytes <= BATCH_BYTES and all(keys) == any(keys):
            return Packed.of(message_ids, texts, fields, keys if keys[0] else (), topic=topic)
        return None

    def part(self, start: int, share: float) -> Sequence[Message]:
        """The messages from index `start` on that fill this share of a request to a node; at least one."""
        message_ids, texts, fields, keys, topic = self.columns
        if not keys[start]:
            rows = slice(start, self._end(start, int(PACKED_PART_MESSAGES * share), int(PACKED_PART_BYTES * share)))
            if rows.stop - start >= WORTH_PACKING and not any(keys[rows]):
                return Packed.of(message_ids[rows], texts[rows], fields[rows], topic=topic)
        rows = slice(start, self._end(start, int(PAGE_MESSAGES * share), int(BATCH_BYTES * share)))
        if rows.stop - start >= WORTH_PACKING and all(keys[rows]):
            return Packed.of(message_ids[rows], texts[rows], fields[rows], keys[rows], topic=topic)
        return self.columns.messages(start, rows.stop)

    def _end(self, start: int, most: int, most_bytes: int) -> int:
        """The index after the last message that fits a part."""
        stop = min(start + most, len(self.columns.ids))
        before, last = bisect_right(self._counts, start) - 1, bisect_left(self._counts, stop)
        if self._sizes[last] - self._sizes[before] <= most_bytes:  # even the whole runs that it overlaps would fit
            return stop
        sizes = map(text_bytes, map(add, self.columns.texts[start:stop], self.columns.fields[start:stop]))
        return start + max(1, sum(1 for _ in itertools.takewhile(most_bytes.__ge__, itertools.accumulate(sizes))))


class BatchOutcome:
    """What became of a batch.

    Args:
        batch: its items.
        parts: the outcomes of its messages, part by part.

    Attributes:
        count: the number of items.
        stored: the number of stored messages.
        nodes: the nodes that have stored them.
        refused: why items are not valid, by index.
        unconfirmed: the ids of the messages that no node has confirmed, by index.
    """

    def __init__(self, batch: PreparedBatch, parts: list[Iterable[Outcome]]) -> None:
        message_ids, skipped = batch.columns.ids, batch.skipped
        self._parts, self._skipped = parts, skipped
        self.count, self.stored = batch.count, 0
        self.nodes: dict[str, None] = {}
        for part in parts:
            if isinstance(part, Acknowledgements):
                self.stored += len(part.entries)
                self.nodes[part.appended.node] = None
            else:
                nodes = [outcome.node for outcome in part if isinstance(outcome, Acknowledgement)]
                self.stored += len(nodes)
                self.nodes |= dict.fromkeys(nodes)
        self.refused = {index: str(error) for index, error in skipped.items() if error}
        self.unconfirmed: dict[int, str] = {}
        if self.stored < len(message_ids):
            indexes = itertools.filterfalse(skipped.__contains__, range(self.count))
            for index, message_id in zip(indexes, message_ids, strict=True):
                if isinstance(outcome := self.outcomes[index], RequestError):
                    self.refused[index] = str(outcome)
                elif isinstance(outcome, ServiceError):
                    self.unconfirmed[index] = message_id
            self.refused = dict(sorted(self.refused.items()))

    @cached_property
    def outcomes(self) -> list[Outcome | None]:
        """One for each item, in order; None for a blank line."""
        sent, skipped = itertools.chain.from_iterable(self._parts), self._skipped
        if not skipped:
            return list(sent)
        return [skipped[index] if index in skipped else next(sent) for index in range(self.count)]

    @property
    def error(self) -> ThreefoldError | None:
        """Why not all messages are certainly stored; None if they are."""
        if self.unconfirmed:
            errors = (self.outcomes[index] for index in self.unconfirmed)
            return next(
                (error for error in errors if isinstance(error, ServiceError) and error is not NOT_SENT), NOT_SENT
            )
        if self.refused:
            invalid = f"{len(self.refused)} of {self.count} messages are not valid"
            return RequestError(f"{invalid}, and only they are not stored; see results")
        return None


class IngestPipeline:
    """Stores what the requests of a facade post; `topics` are the stored names of the declared ones."""

    def __init__(self, client: Client, maker: MessageMaker, topics: Collection[str] = ("",)) -> None:
        self._topics = topics
        self.client = client
        self.maker = maker
        self._budget = MemoryBudget(client.scheduler, maker.limits.batch_bytes)

    def store(
        self,
        request: falcon.Request,
        response: falcon.Response,
        parse: Format,
        *,
        defaults: Mapping[str, Any] = NO_FIELDS,
        coding: str | None = None,
        timestamps: Timestamps | None = None,
    ) -> BatchOutcome:
        """Store the records that a format finds in the body; see `open` and `Upload.store_lines`."""
        with self.open(request, response, coding=coding) as upload:
            return upload.store_lines(parse(upload.body), defaults, timestamps)

    @contextmanager
    def open(
        self, request: falcon.Request, response: falcon.Response, *, limit_bytes: int = 0, coding: str | None = None
    ) -> Iterator["Upload"]:
        """Read a body as soon as there is memory for it. `checkpoint` works within the block.

        Args:
            request: has the body.
            response: gets the headers that say where it was stored.
            limit_bytes: the limit on the decompressed body, by default `[limits] batch_bytes`.
            coding: "snappy" if the format itself is compressed, with or without a Content-Encoding.

        Raises:
            RequestError: the body cannot be decompressed, or (TooLargeError) exceeds the limit; see `Destination`.
            OverloadError: see `Reservation.grow_to`.
        """
        destination, memory = Destination(self._topics, request), Reservation(self._budget)
        try:
            body = _read(request, memory, limit_bytes or self.maker.limits.batch_bytes, coding)
            with Turns(self.client.scheduler, self.client.posts.has_single_posts):
                yield Upload(body, self, memory, request, response, destination=destination)
        finally:
            memory.release()


class Upload:
    """A request whose decompressed `body` is in memory; `destination` chooses its topics."""

    def __init__(
        self,
        body: bytes,
        pipeline: IngestPipeline,
        memory: Reservation,
        request: falcon.Request,
        response: falcon.Response,
        *,
        destination: Destination,
    ) -> None:
        self.body, self.destination = body, destination
        self._client, self._maker = pipeline.client, pipeline.maker
        self._memory = memory
        self._context, self._params = request.context, request.params
        self._response = response
        self._has_failed = False  # nothing more is sent then, because each attempt would take a whole deadline
        self._reads_lines = False

    def store_one(self, record: LogRecord | ExactRecord, reconcile: retries.Reconcile | None = None) -> Acknowledgement:
        """Store a single message; `reconcile` is tried if its key is taken. Raises as `Posts.append`."""
        message = self._maker.message(record, self._context.client, self.destination.topic())
        outcome = self._client.posts.outcome_of(message, self._context.timing)
        if isinstance(outcome, RequestError):
            outcome = self._reconcile(message, outcome, reconcile)
        stored = acknowledged(outcome)
        self._response.set_header("X-Logging-Node", stored.node)
        if stored.replayed:
            self._response.set_header("Idempotent-Replayed", "true")
        return stored

    def store_lines(
        self, items: Iterable[Item], defaults: Mapping[str, Any] = NO_FIELDS, timestamps: Timestamps | None = None
    ) -> BatchOutcome:
        """As `store_all`, with the fields and the times that the lines hold, unless the request has `parse=none`."""
        return self._store(self._with_lines([(self.destination.topic(), items)], timestamps), defaults)

    def store_documents(self, documents: Iterable[tuple[str, Item]]) -> BatchOutcome:
        """As `store_lines`, for records that each come with an Elasticsearch index, which may name its topic."""
        stretches = itertools.groupby(documents, lambda document: self.destination.topic(document[0]))
        return self._store(self._with_lines((topic, map(itemgetter(1), stretch)) for topic, stretch in stretches))

    def store_all(self, items: Iterable[Item], defaults: Mapping[str, Any] = NO_FIELDS) -> BatchOutcome:
        """Store the valid records, with the `defaults` that they lack, and report the others.

        Raises:
            RequestError, OverloadError: from the format or from a limit. Nothing is stored.
        """
        return self._store([(self.destination.topic(), items)], defaults)

    def _with_lines(self, stretches: Iterable[Stretch], timestamps: Timestamps | None = None) -> Iterable[Stretch]:
        self._reads_lines = query.parses(self._params)
        if not self._reads_lines:
            return stretches
        maker, timestamps = self._maker, timestamps or Timestamps()
        return (
            (topic, LineReader(timestamps, maker.storable_ns(topic), maker.limits.fields).read_all(items))
            for topic, items in stretches
        )

    def _store(self, stretches: Iterable[Stretch], defaults: Mapping[str, Any] = NO_FIELDS) -> BatchOutcome:
        batch, client = PreparedBatch(), self._context.client
        for run in (run for topic, items in stretches for run in self._maker.runs(items, client, defaults, topic)):
            batch.add(run)
            if batch.count > RECORDS:
                raise TooLargeError(TOO_MANY_RECORDS)
            self._memory.grow_to(len(self.body) + batch.memory_bytes)
        outcome = BatchOutcome(batch, [self._send_by_topic(batch)] if batch.has_several_topics else self._send(batch))
        self._response.set_header("X-Logging-Node", ", ".join(outcome.nodes))
        return outcome

    def _send_by_topic(self, batch: PreparedBatch) -> list[Outcome]:
        """Send the topics of a batch side by side, and `default` last: while nodes refuse topics, nothing is stored."""
        batches, context = batch.by_topic(), request_context.current()
        outcomes: dict[str, Iterator[Outcome]] = {}

        def send(topics: Iterable[str]) -> None:
            with request_context.use(context):
                for topic in topics:
                    outcomes[topic] = itertools.chain.from_iterable(self._send(batches[topic]))

        self._client.scheduler.all([partial(send, filter(None, batches))] * TOPICS_AT_ONCE)
        send(batches.keys() & {""})
        return batch.in_order(outcomes)

    def _send(self, batch: PreparedBatch) -> list[Iterable[Outcome]]:
        """Send one topic's messages in parts. Beside single posts, a large batch sends one small part at a time."""
        posts, timing = self._client.posts, self._context.timing
        if not self._has_failed and (small := batch.as_small()):
            return [self._reconciled(small, posts.outcomes_in_group(small, batch.size_bytes, timing))]
        parts: list[Iterable[Outcome]] = []
        count, is_large = len(batch.columns.ids), batch.memory_bytes > MEDIUM_BYTES
        context, end = request_context.current(), 0

        def send_parts(*, is_polite: bool) -> None:
            nonlocal end
            share = POLITE_SHARE if is_polite else 1
            with request_context.use(context):
                while end < count and not self._has_failed and is_polite == must_be_polite():
                    index, part = len(parts), batch.part(end, share)
                    end += len(part)
                    parts.append(())  # keeps its place while others are sent
                    parts[index] = self._reconciled(part, posts.outcomes_of(part, timing, fresh=True))

        def must_be_polite() -> bool:
            return is_large and posts.has_single_posts()

        while end < count and not self._has_failed:
            if must_be_polite():
                send_parts(is_polite=True)
            else:
                self._client.scheduler.all([partial(send_parts, is_polite=False)] * PARTS_AT_ONCE)
        return [*parts, [NOT_SENT] * (count - end)]

    def _reconciled(self, part: Sequence[Message], outcomes: Iterable[Outcome]) -> Iterable[Outcome]:
        if isinstance(outcomes, Acknowledgements):
            return outcomes
        self._has_failed |= all(isinstance(outcome, ServiceError) for outcome in outcomes)
        return [
            self._reconcile(message, outcome) if isinstance(outcome, RequestError) else outcome
            for message, outcome in zip(part, outcomes, strict=True)
        ]

    def _reconcile(self, message: Message, outcome: Outcome, reconcile: retries.Reconcile | None = None) -> Outcome:
        """The final outcome of a refused message, which is sent again if it is a retry in another form."""
        posts, timing = self._client.posts, self._context.timing
        if self._has_failed:
            return NOT_SENT
        try:
            if self._reads_lines:
                reconcile = partial(retries.same_document, limits=self._maker.limits)
            if isinstance(outcome, KeyTakenError) and (reconcile or retries.may_have_been_truncated(message)):
                stored, _ = self._client.find(outcome.message_id, timing)  # the owner of a key is in its topic
                if retry := (reconcile or retries.same_record)(message, stored):
                    outcome = posts.outcome_of(retry, timing)
        except ServiceError as error:
            outcome = error
        self._has_failed |= isinstance(outcome, ServiceError)
        return outcome


def _read(request: falcon.Request, memory: Reservation, limit_bytes: int, coding: str | None) -> bytes:
    """The decompressed body. A compressed one is tried in each size of reservation, because its size is unknown."""
    memory.grow_to(min(request.content_length or 0, limit_bytes))
    body: bytes = request.bounded_stream.read(limit_bytes + 1)
    if len(body) > limit_bytes:
        raise TooLargeError(f"the body has over {limit_bytes} bytes, which is the limit")
    named = request.get_header("Content-Encoding") or codings.detected(body)
    if not named and not coding:
        return body
    decompress = codings.snappy_decoded if coding == codings.SNAPPY else codings.decoded
    for size in (SMALL_BYTES, MEDIUM_BYTES):
        if len(body) < size < limit_bytes:
            memory.grow_to(size)
            with suppress(TooLargeError):
                return decompress(body, named, size)
    memory.grow_to(limit_bytes)
    return decompress(body, named, limit_bytes)
