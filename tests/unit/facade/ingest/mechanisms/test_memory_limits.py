"""Tests of facade.ingest.memory_limits: which uploads need a slot."""

from contextlib import suppress

import pytest

from common.errors import OverloadError, TooLargeError
from facade.greenlet_scheduler import Scheduler
from facade.ingest.memory_limits import (
    COMPRESSION,
    EXPANSION,
    FEWEST_SLOTS,
    LARGE_BYTES,
    LONGEST_PAUSE_S,
    MEDIUM_BYTES,
    MEDIUM_SLOTS,
    QUEUE,
    SMALL_BYTES,
    Reservation,
    UploadSlots,
)
from facade.memory_limits import ServerMemory

ROOMY = ServerMemory.of(2**32)


class CountedSlots:
    """Stands in for a semaphore that never waits."""

    taken = 0
    is_taken = False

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
    budget.medium, budget.large = CountedSlots(), CountedSlots()
    reservation = Reservation(budget)
    reservation.grow_to(size)
    reservation.grow_to(size)
    assert taken == [budget.medium.taken, budget.large.taken]
    reservation.release()
    assert [0, 0] == [budget.medium.taken, budget.large.taken]


@pytest.mark.parametrize(("waited_s", "pause_s"), [(3.5, 4), (100, LONGEST_PAUSE_S)])
def test_a_full_queue_refuses_a_batch_before_it_is_read_and_advises_its_waiting_time(scheduler, waited_s, pause_s):
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    reservations = [Reservation(budget) for _ in range(MEDIUM_SLOTS + QUEUE)]
    scheduler.time = lambda: 0.0
    for reservation in reservations:
        scheduler.spawn(reservation.grow_to, MEDIUM_BYTES)
    scheduler.sleep(0.01)
    scheduler.time = lambda: waited_s

    Reservation(budget).queue_early(SMALL_BYTES // EXPANSION, is_compressed=True)
    with pytest.raises(OverloadError) as refusal:
        Reservation(budget).queue_early(SMALL_BYTES // EXPANSION + 1, is_compressed=False)
    assert pause_s == refusal.value.retry_after_s


def test_a_batch_takes_no_slot_early_while_nobody_waits(scheduler):
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    for _ in range(MEDIUM_SLOTS):
        Reservation(budget).grow_to(MEDIUM_BYTES)
    budget.medium.acquire = lambda _timeout_s: pytest.fail("it has joined the queue")

    Reservation(budget).queue_early(SMALL_BYTES, is_compressed=False)


@pytest.mark.parametrize("is_compressed", [False, True])
def test_a_flood_of_large_batches_is_refused_unread_and_leaves_room_for_others(scheduler, is_compressed):
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    length = MEDIUM_BYTES // EXPANSION // (COMPRESSION if is_compressed else 1) + 1
    read, finished, refused = [], [], []
    may_finish = scheduler.event()

    def upload(number):
        reservation = Reservation(budget)
        try:
            reservation.queue_early(length, is_compressed=is_compressed)
            read.append(number)
            reservation.grow_to(LARGE_BYTES)
            may_finish.wait()
            finished.append(number)
        except OverloadError:
            refused.append(number)
        finally:
            reservation.release()

    for number in range(2 * QUEUE):
        scheduler.spawn(upload, number)
    scheduler.sleep(0.01)
    medium = Reservation(budget)
    medium.queue_early(SMALL_BYTES, is_compressed=False)
    medium.grow_to(MEDIUM_BYTES)
    may_finish.set()
    while len(finished) + len(refused) < 2 * QUEUE:
        scheduler.sleep(0.001)

    assert refused
    assert read == finished == list(range(len(finished)))
    assert len(finished) > QUEUE


@pytest.mark.parametrize("is_compressed", [False, True])
@pytest.mark.parametrize(("batch_bytes", "has_to_wait"), [(MEDIUM_BYTES, False), (SMALL_BYTES, True)])
def test_a_flood_of_batches_does_not_cost_an_sdk_its_event(scheduler, batch_bytes, has_to_wait, is_compressed):
    """An SDK does not retry. Its event, here with a screenshot, waits only if all medium slots are taken."""
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    may_finish, stored = scheduler.event(), scheduler.event()

    def upload_batch():
        reservation = Reservation(budget)
        with suppress(OverloadError):
            reservation.queue_early(batch_bytes, is_compressed=False)
            reservation.grow_to(MEDIUM_BYTES)
            may_finish.wait()
        reservation.release()

    def upload_event():
        reservation = Reservation(budget, "shop")
        reservation.queue_early(100_000, is_compressed=is_compressed)
        reservation.grow_to(MEDIUM_BYTES)
        stored.set()

    for _ in range(2 * QUEUE):
        scheduler.spawn(upload_batch)
    scheduler.spawn(upload_event)
    scheduler.sleep(0.01)
    assert has_to_wait != stored.is_set()
    may_finish.set()
    assert stored.wait(5.0)


@pytest.mark.parametrize("is_shipper", [True, False])
def test_a_shipper_is_answered_before_it_gives_up_and_other_clients_keep_their_place(virtual_scheduler, is_shipper):
    """Each batch takes 2 s, as Fluent Bit's do on a quarter of a core. It gives up after 60 s."""
    scheduler = virtual_scheduler
    budget = UploadSlots(scheduler, 2**20, ROOMY)
    answer_times_s, stored = [], []

    def deliver(number):
        while number not in stored:
            began_s = scheduler.time()
            reservation = Reservation(budget, is_shipper=is_shipper)
            with suppress(OverloadError):
                reservation.queue_early(MEDIUM_BYTES, is_compressed=False)
                reservation.grow_to(LARGE_BYTES)
                scheduler.sleep(2.0)
                stored.append(number)
            reservation.release()
            answer_times_s.append(scheduler.time() - began_s)
            scheduler.sleep(5.0 + number % 25)

    for number in range(QUEUE):
        scheduler.spawn(deliver, number)
    scheduler.sleep(2.0 * QUEUE / 0.8)

    assert QUEUE == len(stored)
    if is_shipper:
        assert max(answer_times_s) < 60
    else:
        assert QUEUE == len(answer_times_s)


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
