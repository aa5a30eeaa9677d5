"""The one way from a request body to the logging nodes, for every format.

A body is read and decompressed, its format yields records, and these become messages. Only when the whole body has
proved to be within the limits are the messages sent, in parts: a refused request stores nothing. Meanwhile the request
holds a reservation (`memory`), and lets other requests run (`turns`).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

import falcon

from common.errors import RequestError, ServiceError, ThreefoldError, TooLargeError
from common.protocol.content import OLD_FIELDS_BYTES, Message
from common.protocol.messages import PAGE_MESSAGES
from common.telemetry import request_context
from facade.api import coding as codings
from facade.api.ingest import upgrade
from facade.api.ingest.maker import MessageMaker
from facade.api.ingest.memory import MEDIUM_BYTES, SMALL_BYTES, MemoryBudget, Reservation
from facade.api.ingest.records import NO_FIELDS, RECORDS, TOO_MANY_RECORDS, ExactRecord, Item, LogRecord
from facade.api.ingest.turns import Turns, checkpoint
from facade.client.client import Client
from facade.client.posts import BATCH_BYTES, Acknowledgement, KeyTakenError, OldLimitError, Outcome, acknowledged

PARTS_AT_ONCE = 3  # of one batch; `facade.client.throttle` limits those of all batches
ITEM_BYTES = 400  # memory of a message and its outcome, in addition to its content
STEP_BYTES = 16_384  # of memory between two checkpoints
GZIP_MAGIC = b"\x1f\x8b"  # no other format begins with it, so the sender has forgotten Content-Encoding
NOT_SENT = ServiceError("it was not sent, because an earlier one failed")

Format = Callable[[bytes], Iterable[Item]]


@dataclass(slots=True)
class BatchOutcome:
    """What became of a batch.

    Attributes:
        outcomes: one for each item, in order; None for a blank line.
        stored: the number of stored messages.
        refused: why items are not valid, by index.
        unconfirmed: the ids of the messages that no node has confirmed, by index.
    """

    outcomes: list[Outcome | None] = field(default_factory=list)
    stored: int = 0
    refused: dict[int, str] = field(default_factory=dict)
    unconfirmed: dict[int, str] = field(default_factory=dict)

    @property
    def error(self) -> ThreefoldError | None:
        """Why not all messages are certainly stored; None if they are."""
        if self.unconfirmed and isinstance(first := self.outcomes[next(iter(self.unconfirmed))], ServiceError):
            return first
        if self.refused:
            invalid = f"{len(self.refused)} of {len(self.outcomes)} messages are not valid"
            return RequestError(f"{invalid}, and only they are not stored; see results")
        return None


class IngestPipeline:
    """Stores what the requests of a facade post."""

    def __init__(self, client: Client, maker: MessageMaker) -> None:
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
    ) -> BatchOutcome:
        """Store the records that a format finds in the body; see `open` and `Upload.store_all`."""
        with self.open(request, response, coding=coding) as upload:
            return upload.store_all(parse(upload.body), defaults)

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
            RequestError: the body cannot be decompressed, or (TooLargeError) exceeds the limit.
            OverloadError: see `Reservation.grow_to`.
        """
        with Reservation(self._budget) as memory:
            body = _read(request, memory, limit_bytes or self.maker.limits.batch_bytes, coding)
            with Turns(self.client.scheduler):
                yield Upload(body, self, memory, request.context, response)


class Upload:
    """A request whose decompressed `body` is in memory."""

    def __init__(
        self, body: bytes, pipeline: IngestPipeline, memory: Reservation, context: Any, response: falcon.Response
    ) -> None:
        self.body = body
        self._client, self._maker = pipeline.client, pipeline.maker
        self._memory = memory
        self._context = context
        self._response = response
        self._has_failed = False  # nothing more is sent then, because each attempt would take a whole deadline
        self._exact: set[str] = set()  # the ids of large messages that must not be truncated

    def store_one(self, record: LogRecord | ExactRecord, reconcile: upgrade.Reconcile | None = None) -> Acknowledgement:
        """Store a single message; `reconcile` is tried if its key is taken. Raises as `Posts.append`."""
        message = self._maker.converter(self._context.client)(record)
        if isinstance(message, RequestError):
            raise message
        if isinstance(record, ExactRecord):
            self._exact.add(message.id)
        outcome = self._client.posts.outcome_of(message, self._context.timing)
        if isinstance(outcome, RequestError):
            outcome = self._amend(message, outcome, reconcile)
        stored = acknowledged(outcome)
        self._response.set_header("X-Logging-Node", stored.node)
        if stored.replayed:
            self._response.set_header("Idempotent-Replayed", "true")
        return stored

    def store_all(self, items: Iterable[Item], defaults: Mapping[str, Any] = NO_FIELDS) -> BatchOutcome:
        """Store the valid records, with the `defaults` that they lack, and report the others.

        Raises:
            RequestError, OverloadError: from the format or from a limit. Nothing is stored.
        """
        batch = BatchOutcome()
        self._send(self._collect(items, defaults, batch), batch)
        return batch

    def _collect(
        self, items: Iterable[Item], defaults: Mapping[str, Any], batch: BatchOutcome
    ) -> list[dict[int, Message]]:
        """The messages by index, in parts that fit one request to a node. Notes the invalid items in `batch`."""
        convert = self._maker.converter(self._context.client, defaults)
        parts: list[dict[int, Message]] = []
        part: dict[int, Message] = {}
        part_bytes, total_bytes, checked_bytes = 0, len(self.body), 0
        for index, item in enumerate(items):
            if index == RECORDS:
                raise TooLargeError(TOO_MANY_RECORDS)
            message = convert(item) if isinstance(item, (LogRecord, ExactRecord)) else item
            error, size = None, 0
            if isinstance(message, Message):
                _, text, fields, key, _ = message
                # A character takes at most 4 bytes, both in memory and in UTF-8.
                size = (
                    len(text) * (1 if text.isascii() else 4) + len(fields) * (1 if fields.isascii() else 4) + len(key)
                )
                if not part or len(part) == PAGE_MESSAGES or part_bytes + size > BATCH_BYTES:
                    part, part_bytes = {}, 0
                    parts.append(part)
                if size > OLD_FIELDS_BYTES and isinstance(item, ExactRecord):
                    self._exact.add(message.id)
                part[index] = message
                part_bytes += size
            elif message:
                error = message.with_traceback(None)  # frames and causes would keep the decoded record alive
                error.__cause__ = error.__context__ = None
                batch.refused[index] = str(error)
            batch.outcomes.append(error)
            total_bytes += ITEM_BYTES + size
            if total_bytes > checked_bytes + STEP_BYTES:
                self._memory.grow_to(checked_bytes := total_bytes)
                checkpoint()
        return parts

    def _send(self, parts: list[dict[int, Message]], batch: BatchOutcome) -> None:
        """Send the parts, and note the outcomes in `batch`."""
        waiting, context = iter(parts), request_context.current()
        nodes: dict[str, None] = {}

        def send_waiting() -> None:
            with request_context.use(context):
                for part in waiting:
                    outcomes = (
                        [NOT_SENT] * len(part)
                        if self._has_failed
                        else self._client.append_all([*part.values()], self._context.timing)
                    )
                    self._has_failed |= all(isinstance(outcome, ServiceError) for outcome in outcomes)
                    for index, first in zip(part, outcomes, strict=True):
                        outcome = self._amend(part[index], first) if isinstance(first, RequestError) else first
                        batch.outcomes[index] = outcome
                        if isinstance(outcome, Acknowledgement):
                            batch.stored += 1
                            nodes[outcome.node] = None
                        elif isinstance(outcome, RequestError):
                            batch.refused[index] = str(outcome)
                        else:
                            batch.unconfirmed[index] = part[index].id
                    part.clear()

        self._client.scheduler.all([send_waiting] * min(len(parts), PARTS_AT_ONCE))
        self._response.set_header("X-Logging-Node", ", ".join(nodes))

    def _amend(self, message: Message, outcome: Outcome, reconcile: upgrade.Reconcile | None = None) -> Outcome:
        """The final outcome of a refused message, which is sent again if `upgrade` can amend it."""
        posts, timing = self._client.posts, self._context.timing
        if self._has_failed:
            return NOT_SENT
        try:
            if isinstance(outcome, OldLimitError) and message.id not in self._exact:
                message = upgrade.within_old_limit(message, self._maker.limits)
                outcome = posts.outcome_of(message, timing)
            if isinstance(outcome, KeyTakenError) and (reconcile or upgrade.may_have_been_truncated(message)):
                stored, _ = self._client.find(outcome.message_id, timing)
                if retry := (reconcile or upgrade.same_record)(message, stored):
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
    named = request.get_header("Content-Encoding") or (codings.GZIP if body[:2] == GZIP_MAGIC else None)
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
