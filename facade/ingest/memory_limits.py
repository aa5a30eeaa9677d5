"""Limits the memory that all write requests of a facade hold at once.

Every request may hold SMALL_BYTES. To hold more, it must take one of a few medium slots, and beyond MEDIUM_BYTES also
the only large slot. Slots are always taken in this order, so requests cannot deadlock.

A sender that is not trusted, such as the holder of a DSN key, has a slot of its own, which comes before these. So it
holds at most one medium slot, and its other requests wait in its own queue.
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
FEWEST_SLOTS, MEDIUM_SLOTS = 3, 16  # the number of medium slots is between these, by the memory of the host
MEDIUM_QUEUE = 80  # fewer than `[facade] threads`, so that small requests still run
LARGE_QUEUE = 12  # fewer than MEDIUM_SLOTS, so that medium requests still run; on a small host they wait, too
SENDER_QUEUE = 48  # fewer than `[facade] threads`, and enough for the workers of a service that all fail at once
LONGEST_PAUSE_S = 20  # limit on `Retry-After`; the Python client gives up at once if that is over 30 s


class UploadSlots:
    """The memory slots that all write requests of a facade share.

    Attributes:
        tiers: pairs of a size in bytes and the semaphore that a request needs above that size.
        of_senders: the slot of each sender that is not trusted, by its name.
        limit_bytes: the most that one request may hold.
    """

    def __init__(self, scheduler: Scheduler, batch_bytes: int, memory: ServerMemory) -> None:
        slots = min(max(memory.batch_bytes // MEDIUM_BYTES, FEWEST_SLOTS), MEDIUM_SLOTS)
        self.tiers = (
            (SMALL_BYTES, Semaphore(scheduler, slots, queue=MEDIUM_QUEUE)),
            (MEDIUM_BYTES, Semaphore(scheduler, 1, queue=LARGE_QUEUE)),
        )
        self.of_senders = defaultdict[str, Semaphore](lambda: Semaphore(scheduler, 1, queue=SENDER_QUEUE))
        self.limit_bytes = int(min(max(LARGE_BYTES, EXPANSION * batch_bytes), memory.upload_bytes))


class Reservation:
    """The slots of one request. `untrusted_sender` is the name of its sender, or "" if that is trusted."""

    def __init__(self, budget: UploadSlots, untrusted_sender: str = "") -> None:
        self._budget = budget
        self._sender_slot = budget.of_senders[untrusted_sender] if untrusted_sender else None
        self._held: list[Semaphore] = []

    def grow_to(self, total_bytes: int) -> None:
        """Wait for the slots that allow this request to hold `total_bytes`.

        A request that holds a slot without making progress is ended by its own deadline.

        Raises:
            TooLargeError: the size exceeds the limit for any request.
            OverloadError: too many requests wait, or no slot has become free for LONGEST_QUESTION_S.
            RateError: too many requests of this sender wait.
        """
        if total_bytes > self._budget.limit_bytes:
            raise TooLargeError(
                f"the records, each with its shared fields, are over the limit of {self._budget.limit_bytes} bytes "
                "of memory; send smaller batches, or on a small host raise [memory] budget_mb"
            )
        if self._sender_slot and total_bytes > SMALL_BYTES and not self._held:
            if not self._sender_slot.acquire(LONGEST_QUESTION_S):
                raise RateError("too many large requests from this sender are waiting; nothing was stored", 1)
            self._held.append(self._sender_slot)
        for above_bytes, slots in self._budget.tiers:
            if total_bytes > above_bytes and slots not in self._held:
                if not slots.acquire(LONGEST_QUESTION_S):
                    # Retries that come long before the queue has moved would take the time that it needs to move.
                    pause_s = min(math.ceil(slots.longest_wait_s), LONGEST_PAUSE_S)
                    reason = "too many large batches are waiting; nothing was stored"
                    raise OverloadError(reason, retry_after_s=pause_s)
                self._held.append(slots)

    def queue_early(self, body_bytes: int) -> None:
        """Join the queue for a medium slot now if others wait there, and a body of this size will probably need one.

        Otherwise a request would find the queue full only after it has been parsed, and each retry would be parsed too.
        On a route that takes batches, a large single message queues as well, because only parsing tells them apart.
        Raises as `grow_to`.
        """
        _, medium_slots = self._budget.tiers[0]
        if EXPANSION * body_bytes > SMALL_BYTES and medium_slots.longest_wait_s:
            self.grow_to(SMALL_BYTES + 1)

    def release(self) -> None:
        while self._held:
            self._held.pop().release()
