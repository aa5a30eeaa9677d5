"""Limits the memory that all write requests of a facade hold at once.

Every request may hold SMALL_BYTES. To hold more, it must take one of a few medium slots, and beyond MEDIUM_BYTES also
the only large slot. Slots are always taken in this order, so requests cannot deadlock.

Two kinds of request first wait for a *pass*, so that they leave medium slots to others. A sender that is not trusted,
such as the holder of a DSN key, has one pass and its own queue. Other bodies that look large share a few passes.

A full queue refuses a batch by its length, before any work is spent on it. A shipper's batch is also refused after
SHIPPER_WAIT_S in the queue. A batch that has its turn is finished.
"""

import math
from collections import defaultdict

from common.client.progress_deadlines import LONGEST_QUESTION_S
from common.errors import OverloadError, RateError, TooLargeError
from facade.greenlet_scheduler import Scheduler, Semaphore
from facade.memory_limits import ServerMemory

SMALL_BYTES, MEDIUM_BYTES, LARGE_BYTES = 256 * 2**10, 4 * 2**20, 160 * 2**20
# A parsed batch is assumed to take this many times the size of its body. So the large slot is at least this multiple
# of `[limits] batch_bytes`.
EXPANSION = 8
COMPRESSION = 8  # Logs usually shrink by about this factor.
FEWEST_SLOTS, MEDIUM_SLOTS = 3, 16  # the number of medium slots is between these, by the memory of the host
QUEUE = 80  # fewer than `[facade] threads`, so that small requests still run
SENDER_QUEUE = 48  # fewer than `[facade] threads`, and enough for the workers of a service that all fail at once
# A shipper gives up on a request (Fluent Bit after 60 s) and sends it again. If the queue took longer than that, no
# attempt would be answered in time, and the retries would keep the queue full. So its batch waits only this long.
SHIPPER_WAIT_S = 15.0
LONGEST_PAUSE_S = 20  # limit on `Retry-After`; the Python client gives up at once if that is over 30 s


class UploadSlots:
    """The memory slots that all write requests of a facade share.

    Attributes:
        medium, large: the slots that a request needs above SMALL_BYTES and above MEDIUM_BYTES.
        large_passes: the passes for bodies that look large.
        sender_passes: the pass of each sender that is not trusted, by its name.
        limit_bytes: the most that one request may hold.
    """

    def __init__(self, scheduler: Scheduler, batch_bytes: int, memory: ServerMemory) -> None:
        slots = min(max(memory.batch_bytes // MEDIUM_BYTES, FEWEST_SLOTS), MEDIUM_SLOTS)
        self.medium = Semaphore(scheduler, slots)
        self.large = Semaphore(scheduler, 1)
        self.large_passes = Semaphore(scheduler, slots * 3 // 4)  # The other medium slots stay for smaller bodies.
        self.sender_passes = defaultdict[str, Semaphore](lambda: Semaphore(scheduler, 1, queue=SENDER_QUEUE))
        self.limit_bytes = int(min(max(LARGE_BYTES, EXPANSION * batch_bytes), memory.upload_bytes))

    def entrance_for(self, body_bytes: int, *, is_compressed: bool) -> Semaphore | None:
        """Return the semaphore for which a body of this length waits before it is read; None if it begins at once."""
        if EXPANSION * (COMPRESSION if is_compressed else 1) * body_bytes > MEDIUM_BYTES:
            return self.large_passes
        return self.medium if EXPANSION * body_bytes > SMALL_BYTES and self.medium.waiting else None

    def refusal_at(self, entrance: Semaphore | None) -> OverloadError | None:
        """Return the error for a request that would have to wait at `entrance` while the queue is full, or None."""
        if entrance and entrance.is_taken and self.medium.waiting + self.large_passes.waiting >= QUEUE:
            return _overload(entrance)
        return None


class Reservation:
    """The slots of one request. `untrusted_sender` is the name of its sender, or "" if that is trusted."""

    def __init__(self, budget: UploadSlots, untrusted_sender: str = "", *, is_shipper: bool = False) -> None:
        self._budget = budget
        self._is_shipper = is_shipper
        self._sender_pass = budget.sender_passes[untrusted_sender] if untrusted_sender else None
        self._held: list[Semaphore] = []

    def grow_to(self, total_bytes: int) -> None:
        """Wait for the slots that allow this request to hold `total_bytes`.

        A request that holds a slot without making progress is ended by its own deadline.

        Raises:
            TooLargeError: the size exceeds the limit for any request.
            OverloadError: too many requests wait, a shipper has waited for SHIPPER_WAIT_S, or no slot has become free
                for LONGEST_QUESTION_S.
            RateError: too many requests of this sender wait.
        """
        if total_bytes > self._budget.limit_bytes:
            raise TooLargeError(
                f"the records, each with its shared fields, are over the limit of {self._budget.limit_bytes} bytes "
                "of memory; send smaller batches, or on a small host raise [memory] budget_mb"
            )
        if total_bytes > SMALL_BYTES:
            self._enter(self._budget.medium)
            self._take(self._budget.medium)
        if total_bytes > MEDIUM_BYTES:
            self._take(self._budget.large)

    def queue_early(self, body_bytes: int, *, is_compressed: bool) -> None:
        """Wait now if a body of this length will probably have to wait later. Raises as `grow_to`.

        Otherwise a request would find the queue full only after it has been parsed, and each retry would be parsed too.
        On a route that takes batches, a large single message queues as well, because only parsing tells them apart.
        """
        if entrance := self._budget.entrance_for(body_bytes, is_compressed=is_compressed):
            self._enter(entrance)

    def release(self) -> None:
        while self._held:
            self._held.pop().release()

    def _enter(self, entrance: Semaphore) -> None:
        """Wait for the request's turn, unless it has already had it. A full queue refuses the request."""
        if self._held:
            return
        if self._sender_pass:
            # Sentry's SDKs do not retry, so the queue of batches must not refuse them. Their own queue is their limit.
            if not self._sender_pass.acquire(LONGEST_QUESTION_S):
                raise RateError("too many large requests from this sender are waiting; nothing was stored", 1)
            self._held.append(self._sender_pass)
        elif refusal := self._budget.refusal_at(entrance):
            raise refusal
        elif not self._is_shipper:
            self._take(entrance)
        elif entrance.acquire(SHIPPER_WAIT_S, is_total=True):
            self._held.append(entrance)
        else:
            raise _overload(entrance)

    def _take(self, slots: Semaphore) -> None:
        if slots not in self._held:
            if not slots.acquire(LONGEST_QUESTION_S):
                raise _overload(slots)
            self._held.append(slots)


def _overload(slots: Semaphore) -> OverloadError:
    # Retries that come long before the queue has moved would take the time that it needs to move.
    pause_s = min(math.ceil(slots.longest_wait_s), LONGEST_PAUSE_S)
    return OverloadError("too many large batches are waiting; nothing was stored", retry_after_s=pause_s)
