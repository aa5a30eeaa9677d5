"""Which messages node evaluates, by which clock, and since when it takes the log to have served."""

from asyncio import sleep

import pytest

from common.errors import UnavailableError
from common.protocol.alerts import AlertReport
from common.protocol.messages import State, Status
from nodes.alerts.clock import MedianClock
from nodes.alerts.election import HANDOVER_S, SILENT_S, START_S, Election
from nodes.alerts.reception import UNWATCHED_S, Reception
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time

LOW, HIGH = "127.0.0.1:900", "127.0.0.1:5001"


def report(problem="", *, is_evaluating=False):
    return AlertReport(node="other", is_evaluating=is_evaluating, problem=problem)


async def takes_over(election):
    return await election.should_evaluate(is_evaluating=False, has_problem=False)


@pytest.mark.parametrize(
    ("address", "has_problem", "other_problem", "wins"),
    [(LOW, False, "", True), (HIGH, False, "", False), (HIGH, False, "x", True), (LOW, True, "", False)],
)
@in_virtual_time
async def test_the_lowest_address_without_a_problem_evaluates(address, has_problem, other_problem, wins):
    election = Election(address, ScriptedPeers({HIGH if address == LOW else LOW: report(other_problem)}))

    assert wins == await election.should_evaluate(is_evaluating=True, has_problem=has_problem)
    assert wins == election.is_next


@in_virtual_time
async def test_a_silent_node_keeps_its_rank_for_a_while_and_only_if_it_is_listed():
    peers = ScriptedPeers({LOW: report()})
    patient, other = Election(HIGH, peers), Election(HIGH, peers)
    assert not await takes_over(patient)
    assert not await takes_over(other)
    peers.replies[LOW] = None
    await sleep(SILENT_S - 1)
    assert not await takes_over(patient)

    peers.replies.clear()
    assert await takes_over(other)
    peers.replies[LOW] = None
    await sleep(1)
    assert await takes_over(patient)


@pytest.mark.parametrize(
    ("replies", "wait_s"), [({HIGH: report(is_evaluating=True)}, HANDOVER_S), ({}, START_S)], ids=["busy", "unlisted"]
)
@in_virtual_time
async def test_a_winner_waits_a_limited_time_for_its_predecessor(replies, wait_s):
    peers = ScriptedPeers(replies)
    peers.registries = "a", "b"
    election = Election(LOW, peers)
    assert not await takes_over(election)
    await sleep(wait_s - 1)
    assert not await takes_over(election)
    await sleep(1)
    assert await takes_over(election)


@pytest.mark.parametrize(
    ("others_s", "expected_s"),
    [
        ([], 100),
        ([500], 100),
        ([0], 100),
        ([500, 900], 500),
        ([0, 900], 100),
        ([101, 102], 100),
        ([102, 102], 100),
        ([103, 103], 103),
        ([300, 500, 900], 300),
    ],
)
@in_virtual_time
async def test_a_wrong_clock_is_outvoted_and_the_local_one_wins_a_tie(others_s, expected_s):
    clock = MedianClock(lambda: 100_000)
    clock.adjust(1_000 * other_s for other_s in others_s)
    await sleep(1)

    assert 1_000 * (expected_s + 1) == clock.now_ms()


def status(uptime_s, state=State.READY):
    return Status(service="logging-service", state=state, uptime_s=uptime_s)


@in_virtual_time
async def test_the_log_has_served_since_the_earliest_start_of_a_ready_node():
    peers = ScriptedPeers({"a": status(10), "b": status(50), "c": status(90, State.JOINING), "d": None})
    reception = Reception(peers)
    await reception.update()
    assert -50 == reception.since_s

    peers.replies = {"c": status(90, State.JOINING)}
    await sleep(UNWATCHED_S)
    await reception.update()  # it has been watching, so it asks nobody
    await sleep(UNWATCHED_S + 1)
    with pytest.raises(UnavailableError):
        await reception.update()


@in_virtual_time
async def test_a_node_that_does_not_tell_its_uptime_has_had_no_outage():
    reception = Reception(ScriptedPeers({"a": status(10), "b": status(None)}))
    await reception.update()

    assert reception.since_s < -86_400
