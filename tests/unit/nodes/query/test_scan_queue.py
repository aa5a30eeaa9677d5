"""A scan that overruns its budget is repeated with narrower portions, or refused."""

import math

import pytest

from common.errors import InvalidMessageError
from common.query.conditions.search_cost_limits import OverrunError
from nodes.query.resources.memory import QueryMemory
from nodes.query.resources.scan_time_limits import (
    BATCH_S,
    NARROWINGS,
    ORDINARY_COST,
    QUEUED_COST,
    UNLIMITED_COST,
    ScanLimits,
    ScanQueue,
)


@pytest.mark.parametrize(("messages", "costs"), [(2, NARROWINGS), (1, [1])])
async def test_portions_get_narrower_until_one_message_is_too_costly(messages, costs):
    attempts = []

    async def scan(limits):
        attempts.append(limits.admit(1))
        limits.start_batch(messages)
        raise OverrunError

    with pytest.raises(InvalidMessageError):
        await ScanQueue().run(scan, math.inf)
    assert attempts == costs


@pytest.mark.parametrize(("cost", "allows_threads"), [(QUEUED_COST - 1, True), (QUEUED_COST, False)])
async def test_a_very_costly_scan_keeps_its_portions_and_leaves_the_other_processors_free(cost, allows_threads):
    async def scan(limits):
        assert limits.admit(cost) == cost
        return limits.allows_threads

    assert await ScanQueue().run(scan, math.inf) == allows_threads


def test_only_a_costly_search_has_a_budget_and_each_batch_gets_all_of_it():
    limits = ScanLimits(math.inf)
    limits.admit(UNLIMITED_COST)
    assert limits.budget.limit_s == math.inf

    limits.admit(UNLIMITED_COST + 1)
    limits.budget.spent_s = 5
    limits.start_batch(10)
    limits.budget.check()
    assert limits.fork().budget.limit_s == BATCH_S


def test_cancelling_stops_the_threads_of_a_scan_whenever_they_began():
    limits = ScanLimits(math.inf)
    earlier = limits.fork()
    assert not earlier.is_late()
    limits.cancel()
    assert limits.is_very_late()
    assert earlier.is_late()
    assert limits.fork().is_late()


@pytest.mark.parametrize(
    ("cost", "narrowing", "usual_cost", "limit_s"),
    [
        (1, 1, 1, math.inf),
        (2, 1, 1, BATCH_S),
        (ORDINARY_COST, 1, 1, BATCH_S),
        (ORDINARY_COST + 1, 1, ORDINARY_COST + 1, math.inf),
        (2, 32, 64, math.inf),
    ],
)
def test_the_portions_of_an_ordinary_search_may_grow_under_a_budget(cost, narrowing, usual_cost, limit_s):
    limits = ScanLimits(math.inf, narrowing=narrowing)
    assert limits.expect(cost) == usual_cost
    assert limits.budget.limit_s == limit_s


async def test_each_attempt_has_the_memory_of_the_node_and_its_threads_stop_with_it():
    memory, attempts = QueryMemory.of(1_000), []

    async def scan(limits):
        attempts.append(limits)
        if limits.admit(QUEUED_COST) == QUEUED_COST:
            raise OverrunError
        return "reply"

    assert await ScanQueue(memory).run(scan, math.inf) == "reply"
    assert [limits.memory for limits in attempts] == [memory] * 3
    assert all(limits.budget.is_cancelled for limits in attempts)
