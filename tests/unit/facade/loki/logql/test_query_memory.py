"""A LogQL query takes its memory from the facade's share."""

from contextlib import ExitStack

import pytest

from common.config import Config
from common.errors import OverloadError, QuerySizeError
from common.runtime.memory_budget import MIB, ROOMY
from facade.loki.handler_dependencies import LokiState
from facade.loki.logql.query_memory import ROOMY_TURNS, SMALL_QUERIES, LogqlMemory
from facade.memory_limits import MemoryPool, ServerMemory


def test_large_logql_queries_take_turns_and_small_ones_pass(system):
    scheduler, limits, order = system.scheduler, ServerMemory.of(40 * MIB), []
    pool = MemoryPool(scheduler, limits.answer_bytes)

    def query(name, size_bytes):
        with ExitStack() as held:
            LogqlMemory(pool, limits, held, lambda: False).add(size_bytes)
            order.append(name)

    with ExitStack() as held:
        LogqlMemory(pool, limits, held, lambda: False).add(2 * MIB)
        large = scheduler.started(lambda: query("large", 2 * MIB))
        scheduler.started(lambda: query("small", MIB))
        scheduler.sleep(0.01)
        assert ["small"] == order
    scheduler.wait(large)

    assert ["small", "large"] == order


def test_a_logql_answer_that_is_being_sent_keeps_only_what_it_needs(system):
    limits = ServerMemory.of(40 * MIB)
    pool = MemoryPool(system.scheduler, limits.answer_bytes)
    with ExitStack() as held:
        memory = LogqlMemory(pool, limits, held, lambda: False)
        memory.add(2 * MIB)
        sending = memory.kept_for_sending()

    with sending, pool.reserved(18 * MIB, must_end=lambda: True):
        one_more = system.scheduler.started(lambda: ExitStack().enter_context(pool.reserved(1)))
        system.scheduler.sleep(0.01)
        assert not one_more.done()
    system.scheduler.wait(one_more)


def test_a_logql_query_is_limited_by_what_it_keeps_since_it_started_over(system):
    limits = ServerMemory.of(40 * MIB)
    with ExitStack() as held:
        memory = LogqlMemory(MemoryPool(system.scheduler, limits.answer_bytes), limits, held, lambda: True)
        memory.add(limits.logql_bytes)
        memory.start_over()
        memory.add(limits.logql_bytes)
        with pytest.raises(QuerySizeError):
            memory.add(1)


def test_a_roomy_host_computes_several_large_logql_queries_at_once(system):
    limits = ServerMemory.of(ROOMY.server)
    pool = MemoryPool(system.scheduler, limits.answer_bytes)
    with ExitStack() as held:
        for _ in range(ROOMY_TURNS):
            LogqlMemory(pool, limits, held, lambda: True).add(limits.answer_bytes)


def test_a_logql_query_waits_for_memory_only_once_it_is_over_the_size_of_a_small_one(virtual_scheduler):
    limits = ServerMemory.of(32 * MIB)
    pool = MemoryPool(virtual_scheduler, limits.answer_bytes)
    with pool.reserved(1), ExitStack() as held:
        memory = LogqlMemory(pool, limits, held, lambda: True)
        memory.add(limits.answer_bytes // SMALL_QUERIES)
        with pytest.raises(OverloadError):
            memory.add(1)


@pytest.mark.parametrize("path", ["labels", "label/app/values"])
def test_a_list_of_labels_needs_no_place_among_the_queries(system, monkeypatch, path):
    state = LokiState(system.client, Config())
    state.queries = MemoryPool(system.scheduler, 0)
    monkeypatch.setattr(LokiState, "create", lambda *_: state)

    assert system.http().simulate_get(f"/loki/api/v1/{path}").status_code == 200
