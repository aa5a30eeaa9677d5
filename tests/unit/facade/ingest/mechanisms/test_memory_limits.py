"""Tests of facade.ingest.memory_limits: which uploads need a slot."""

import pytest

from common.errors import OverloadError, TooLargeError
from facade.greenlet_scheduler import Scheduler
from facade.ingest.memory_limits import (
    EXPANSION,
    FEWEST_SLOTS,
    LARGE_BYTES,
    LONGEST_PAUSE_S,
    MEDIUM_BYTES,
    MEDIUM_QUEUE,
    MEDIUM_SLOTS,
    SMALL_BYTES,
    Reservation,
    UploadSlots,
)
from facade.memory_limits import ServerMemory

ROOMY = ServerMemory.of(2**32)


class CountedSlots:
    """Stands in for a semaphore that never waits."""

    taken = 0

    def acquire(self, _timeout_s):
        self.taken += 1
        return True

    def release(self):
        self.taken -= 1


@pytest.fixture
def scheduler():
    scheduler = Scheduler()
    yield scheduler
    scheduler.close()


@pytest.mark.parametrize(
    ("size", "taken"),
    [(SMALL_BYTES, [0, 0]), (SMALL_BYTES + 1, [1, 0]), (MEDIUM_BYTES, [1, 0]), (MEDIUM_BYTES + 1, [1, 1])],
)
def test_a_request_takes_each_slot_that_it_needs_once_and_releases_all(scheduler, size, taken):
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    budget.tiers = [(above_bytes, CountedSlots()) for above_bytes, _ in budget.tiers]
    reservation = Reservation(budget)
    reservation.grow_to(size)
    reservation.grow_to(size)
    assert taken == [slots.taken for _, slots in budget.tiers]
    reservation.release()
    assert [0, 0] == [slots.taken for _, slots in budget.tiers]


@pytest.mark.parametrize(("waited_s", "pause_s"), [(3.5, 4), (100, LONGEST_PAUSE_S)])
def test_a_full_queue_refuses_a_batch_before_it_is_read_and_advises_its_waiting_time(scheduler, waited_s, pause_s):
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    reservations = [Reservation(budget) for _ in range(MEDIUM_SLOTS + MEDIUM_QUEUE)]
    scheduler.time = lambda: 0.0
    for reservation in reservations:
        scheduler.spawn(reservation.grow_to, MEDIUM_BYTES)
    scheduler.sleep(0.01)
    scheduler.time = lambda: waited_s

    Reservation(budget).queue_early(SMALL_BYTES // EXPANSION)
    with pytest.raises(OverloadError) as refusal:
        Reservation(budget).queue_early(SMALL_BYTES // EXPANSION + 1)
    assert pause_s == refusal.value.retry_after_s


def test_a_batch_takes_no_slot_early_while_nobody_waits(scheduler):
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    for _ in range(MEDIUM_SLOTS):
        Reservation(budget).grow_to(MEDIUM_BYTES)
    budget.tiers[0][1].acquire = lambda _timeout_s: pytest.fail("it has joined the queue")

    Reservation(budget).queue_early(SMALL_BYTES)


def test_the_limit_of_a_request_grows_with_that_of_a_batch_but_not_beyond_a_small_host(scheduler):
    assert LARGE_BYTES == UploadSlots(scheduler, 2**20, ROOMY).limit_bytes
    assert 800 * 2**20 == UploadSlots(scheduler, 100 * 2**20, ROOMY).limit_bytes
    reservation = Reservation(UploadSlots(scheduler, 100 * 2**20, ROOMY._replace(upload_bytes=1_000)))
    reservation.grow_to(1_000)
    with pytest.raises(TooLargeError, match="budget_mb"):
        reservation.grow_to(1_001)


@pytest.mark.parametrize(("room", "slots"), [(0, FEWEST_SLOTS), (5, 5), (100, MEDIUM_SLOTS)])
def test_the_memory_of_a_host_decides_how_many_medium_uploads_run_at_once(virtual_scheduler, room, slots):
    budget = UploadSlots(virtual_scheduler, 2**20, ROOMY._replace(batch_bytes=room * MEDIUM_BYTES))

    for _ in range(slots):
        Reservation(budget).grow_to(MEDIUM_BYTES)

    Reservation(budget).grow_to(SMALL_BYTES)
    with pytest.raises(OverloadError):
        Reservation(budget).grow_to(SMALL_BYTES + 1)
