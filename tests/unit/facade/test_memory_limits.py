"""Answers and uploads take their memory from the facade's share before they use it."""

import math

import pytest

from common.errors import OverloadError, TableLimitError, TooLargeError
from common.runtime.memory_budget import MIB, ROOMY
from facade import memory_limits as server_memory
from facade.ingest.memory_limits import Reservation, UploadSlots
from facade.memory_limits import MemoryPool, ServerMemory


def test_answers_wait_for_memory_in_their_order(system):
    scheduler = system.scheduler
    pool, order = MemoryPool(scheduler, 100), []

    def answer(name, size_bytes):
        with pool.reserved(size_bytes):
            order.append(name)

    with pool.reserved(60):
        waiting = [scheduler.started(lambda: answer("large", 100)), scheduler.started(lambda: answer("small", 10))]
        scheduler.sleep(0.01)
        assert [] == order
    for future in waiting:
        scheduler.wait(future)

    assert ["large", "small"] == order


def test_what_can_never_fit_is_refused_with_advice(system):
    with pytest.raises(TableLimitError, match="limit 1000"), MemoryPool(system.scheduler, 100).reserved(101):
        pass
    slots = UploadSlots(system.scheduler, 20 * MIB, ServerMemory.of(40 * MIB))
    with pytest.raises(TooLargeError, match="smaller batches"):
        Reservation(slots).grow_to(40 * MIB)


def test_only_a_small_host_limits_single_uploads_and_queries():
    roomy, small = ServerMemory.of(ROOMY.server), ServerMemory.of(12 * MIB)
    assert math.inf == roomy.upload_bytes == roomy.logql_bytes
    assert server_memory.LEAST_UPLOAD_BYTES == small.upload_bytes
    assert server_memory.SMALL_HOST_QUERIES == small.logql_queries
    assert small.answer_bytes == small.logql_bytes


def test_an_answer_that_nobody_wants_leaves_the_queue(system, monkeypatch):
    monkeypatch.setattr(server_memory, "CHECK_S", 0.001)
    pool = MemoryPool(system.scheduler, 100)
    with pool.reserved(60) as shrink:
        shrink(1_000)  # A reservation never grows.
        with pytest.raises(OverloadError), pool.reserved(41, must_end=lambda: True):
            pass
        with pool.reserved(40, must_end=lambda: True):
            pass


def test_an_answer_that_leaves_the_queue_lets_those_behind_it_pass(system, monkeypatch):
    monkeypatch.setattr(server_memory, "CHECK_S", 0.001)
    scheduler, passed = system.scheduler, system.scheduler.event()
    pool = MemoryPool(scheduler, 100)

    def small_answer():
        with pool.reserved(40):
            passed.set()

    with pool.reserved(60):
        scheduler.spawn(small_answer)
        with pytest.raises(OverloadError), pool.reserved(41, must_end=lambda: True):
            pass
        assert passed.wait(5)


def test_the_wait_for_memory_has_a_limit(system, monkeypatch):
    monkeypatch.setattr(server_memory, "CHECK_S", 0.001)
    monkeypatch.setattr(server_memory, "LONGEST_QUESTION_S", 0.002)
    pool, asked = MemoryPool(system.scheduler, 100), iter([False, False])
    with pool.reserved(60), pytest.raises(OverloadError), pool.reserved(41, must_end=asked.__next__):
        pass


def test_a_share_is_divided_among_uploads_answers_and_samples():
    limits = ServerMemory.of(40 * MIB)
    assert limits.batch_bytes == 10 * MIB
    assert limits.upload_bytes == 30 * MIB
    assert limits.answer_bytes == 20 * MIB
    assert limits.sample_bytes == 8 * MIB
    assert ServerMemory.of(1_000 * MIB).sample_bytes == 100 * MIB
