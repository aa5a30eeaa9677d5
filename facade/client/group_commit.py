"""Combines the items that concurrent requests submit into batches (group commit).

A batch fills while earlier ones are in flight. It is sent when the event loop is idle, that is, when it has read all
requests that arrived and sent all responses that let clients post again. So a single client does not wait.

While items keep arriving one at a time, each is sent directly by its own greenlet, which saves iterations of the loop.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Generic, NamedTuple, TypeVar

from msgspec import Struct, field

from common.client.discovery import LOGGING
from common.client.progress_deadlines import Progress
from common.errors import UnavailableError
from common.protocol.requests_and_replies import LIST_BYTES
from common.telemetry import request_context
from common.telemetry.metrics import Timing
from common.telemetry.request_context import RequestContext
from facade.greenlet_scheduler import Scheduler

Item = TypeVar("Item")
Result = TypeVar("Result")

LONE_ITEMS = 4  # After this many consecutive items found the batcher empty, further ones bypass the queue.


class BatchLimits(NamedTuple):
    """When a batch leaves. It never has over LIST_BYTES.

    Attributes:
        messages: limit on the messages of a batch.
        in_flight: a batch waits while this many are unanswered.
        idle_s: limit on the wait for an idle loop.
        hold_s: if set, a batch ignores `in_flight` when it is full or has waited this long.
    """

    messages: int
    in_flight: int
    idle_s: float
    hold_s: float | None = None


class Submission(Struct, Generic[Item], eq=False):
    """An item that has waited for its batch since `began_s`, with the context of its request."""

    item: Item
    context: RequestContext
    began_s: float


class _SharedBatch(Struct, Generic[Item, Result], eq=False):
    """A batch of submissions, and the future on which all their requests wait.

    `hold` is the timer that sends the batch early, after `BatchLimits.hold_s`.
    """

    results: "asyncio.Future[dict[Submission[Item], Result]]"
    submissions: list[Submission[Item]] = field(default_factory=list)
    timing: Timing = field(default_factory=Timing)
    messages: int = 0
    size_bytes: int = 0
    sent_s: float = 0.0
    hold: asyncio.TimerHandle | None = None


class Batcher(Generic[Item, Result]):
    """A queue of batches.

    Args:
        send: stores a batch within its own deadline, and returns a result for each submission, in their order.
        limits: when a batch leaves.
        clock: seconds from any start.
        progress: of the batches in flight. The timeout of a submission counts from their last progress.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        send: Callable[[Sequence[Submission[Item]], Timing], Iterable[Result]],
        limits: BatchLimits,
        clock: Callable[[], float],
        progress: Progress | None = None,
    ) -> None:
        self._progress = progress or Progress(clock)
        self._scheduler = scheduler
        self._send = send
        self._limits = limits
        self._clock = clock
        self._queue: deque[_SharedBatch[Item, Result]] = deque()  # the last one is filling
        # The unanswered batches. One that is sent in spite of the limit pushes the oldest out of this deque, so a batch
        # that hangs at a node stops counting against the limit.
        self._in_flight: deque[object] = deque(maxlen=limits.in_flight)

        # This counts the consecutive items that found nothing queued or in flight.
        self._lone_items = 0
        self._is_scheduled = False

    def submit(
        self, item: Item, messages: int, size_bytes: int, timing: Timing, timeout_s: float | None = None
    ) -> Result:
        """Add an item of this size to a batch, and wait for its result. An error of `send` is raised to all who wait.

        Raises:
            UnavailableError: the item was not sent within `timeout_s`, and never will be.
            TimeoutError: it was sent, and has no result after `timeout_s`.
        """
        context = request_context.current() or request_context.from_headers(None, None)
        submission = Submission(item, context, self._clock())

        # Count the consecutive items that found nothing queued or in flight. After enough of them, skip the queue.
        self._lone_items = 0 if self._queue or self._in_flight else self._lone_items + 1
        if self._lone_items > LONE_ITEMS:  # A lone item never queues, so `send` enforces its deadline.
            return self._send_alone(submission, timing)

        # Join a batch, and have it sent as soon as the loop is idle.
        batch = self._batch_with_room(messages, size_bytes)
        batch.submissions.append(submission)
        batch.messages += messages
        batch.size_bytes += size_bytes
        if batch.hold and batch.messages == self._limits.messages:
            self._send_early()  # The batch is full, so holding it would gain nothing.
        self._send_when_idle()

        try:
            results = self._wait_for_results(batch, submission.began_s, timeout_s)
        except TimeoutError as error:
            if batch not in self._queue:
                raise  # The batch was sent, so the outcome is unknown.
            # It was not sent yet. Withdraw the item, so that it is certainly not stored.
            batch.submissions.remove(submission)
            if not batch.submissions:
                self._dequeue(batch)
            raise UnavailableError(LOGGING, "the message was not sent in time") from error

        timing.add("queue", batch.sent_s - submission.began_s)
        timing.include(batch.timing)
        return results[submission]

    def _send_alone(self, submission: Submission[Item], timing: Timing) -> Result:
        """Send one item directly from the caller's greenlet, bypassing the queue."""
        self._in_flight.append(submission)
        try:
            (result,) = self._send([submission], timing)
        finally:
            self._end_flight(submission)
        return result

    def _wait_for_results(
        self, batch: _SharedBatch[Item, Result], began_s: float, timeout_s: float | None
    ) -> dict[Submission[Item], Result]:
        """Wait until a batch has been stored, and return the result of each of its submissions.

        The timeout restarts whenever any batch makes progress, so a long queue that keeps moving causes no error.
        TimeoutError is raised after `timeout_s` without progress, counted at the earliest from `began_s`, when the
        caller began to wait. None means no timeout.
        """
        remaining_s = timeout_s
        while True:
            try:
                return self._scheduler.wait(batch.results, remaining_s)
            except TimeoutError:
                # If the batch is done, this TimeoutError came from sending it and not from our wait, so pass it on.
                remaining_s = (timeout_s or 0.0) - self._progress.stalled_s(began_s)
                if remaining_s <= 0 or batch.results.done():
                    raise

    def _batch_with_room(self, messages: int, size_bytes: int) -> _SharedBatch[Item, Result]:
        """Return the last queued batch if an item of this size still fits, and otherwise queue a new batch.

        A batch normally waits until few enough others are in flight. With `hold_s`, it is sent regardless once it is
        full or has waited that long; `batch.hold` is the timer for that.
        """
        if self._queue:
            batch = self._queue[-1]
            if batch.messages + messages <= self._limits.messages and batch.size_bytes + size_bytes <= LIST_BYTES:
                return batch
            if batch.hold:
                self._send_early()
        batch = _SharedBatch(self._scheduler.create_future())
        self._queue.append(batch)
        if self._limits.hold_s:
            batch.hold = self._scheduler.loop.call_later(self._limits.hold_s, self._send_early)
        return batch

    def _may_send(self) -> bool:
        return bool(self._queue) and len(self._in_flight) < self._limits.in_flight

    def _send_when_idle(self) -> None:
        if not self._is_scheduled and self._may_send():
            self._is_scheduled = True
            self._scheduler.when_idle(self._send_queued, self._limits.idle_s)

    def _send_queued(self) -> None:
        self._is_scheduled = False
        while self._may_send():
            self._scheduler.begin(self._send_batch, self._start_flight())

    def _send_early(self) -> None:
        """Send the oldest batch, however many are in flight."""
        self._scheduler.spawn(self._send_batch, self._start_flight())

    def _start_flight(self) -> _SharedBatch[Item, Result]:
        """Take the oldest batch from the queue, count it as in flight (sent but unanswered), and return it."""
        batch = self._queue[0]
        self._dequeue(batch)
        self._in_flight.append(batch)
        batch.sent_s = self._clock()
        return batch

    def _dequeue(self, batch: _SharedBatch[Item, Result]) -> None:
        self._queue.remove(batch)
        if batch.hold:
            batch.hold.cancel()

    def _send_batch(self, batch: _SharedBatch[Item, Result]) -> None:
        """Send a batch, and pass its results or its exception to all waiting requests."""
        # This greenlet belongs to no request, so log and trace the batch under the id of its first one.
        request_context.set_current(batch.submissions[0].context)
        try:
            results = self._send(batch.submissions, batch.timing)
            batch.results.set_result(dict(zip(batch.submissions, results, strict=True)))
        except Exception as error:  # a defect, which each request reports
            batch.results.set_exception(error)
        self._end_flight(batch)

    def _end_flight(self, sent: object) -> None:
        """Note that a batch or a single submission was answered, which may let the next batch be sent."""
        if sent in self._in_flight:
            self._in_flight.remove(sent)
        self._send_when_idle()
