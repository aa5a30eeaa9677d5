"""Which messages node evaluates, by which clock, and what it learns of the state of the log."""

from asyncio import sleep

import pytest

from common.alerts.evaluator_protocol import AlertReport
from common.errors import UnavailableError
from common.protocol.requests_and_replies import State, Status, Tailed
from nodes.alerts.cluster_uptime import UNWATCHED_S, LogUptime
from nodes.alerts.evaluator_election import HANDOVER_S, SILENT_S, START_S, Election
from nodes.alerts.median_clock import MedianClock
from nodes.alerts.new_records_poller import FAST_RATE, Arrivals
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.evaluation import client_of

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
    peers = ScriptedPeers(
        {"a": status(10), "b": status(50), "c": status(90, State.JOINING), "d": None, "e": status(None)}
    )
    reception = LogUptime(peers)
    await reception.update()
    assert -50 == reception.since_s

    peers.replies = {"c": status(90, State.JOINING)}
    await sleep(UNWATCHED_S)
    await reception.update()  # it has been watching, so it asks nobody
    await sleep(UNWATCHED_S + 1)
    with pytest.raises(UnavailableError):
        await reception.update()


@in_virtual_time
async def test_a_node_that_is_overtaken_waits_anew_for_its_predecessor_but_an_evaluator_does_not_wait():
    peers = ScriptedPeers({LOW: report("x", is_evaluating=True)})
    election = Election(HIGH, peers)
    assert await election.should_evaluate(is_evaluating=True, has_problem=False)
    assert not await election.should_evaluate(is_evaluating=False, has_problem=True)
    assert not election.is_next

    await sleep(HANDOVER_S)
    assert not await takes_over(election)


@in_virtual_time
async def test_without_a_registry_the_nodes_that_still_answer_keep_their_rank(monkeypatch):
    async def unavailable(name):
        raise UnavailableError(name, "no registry")

    peers = ScriptedPeers({LOW: report()})
    election = Election(HIGH, peers)
    await takes_over(election)
    monkeypatch.setattr(peers, "addresses", unavailable)

    assert not await takes_over(election)


@in_virtual_time
async def test_a_node_knows_the_last_clocks_of_the_others_and_that_of_its_predecessor_until_it_evaluates():
    peers = ScriptedPeers(
        {
            "a:1": AlertReport(node="a", is_evaluating=True, problem="", clock_ms=5_000, median_ms=6_000),
            "b:1": AlertReport(node="b", is_evaluating=False, problem="", clock_ms=7_000, median_ms=8_000),
            "c:1": report(is_evaluating=True),
        }
    )
    election = Election(LOW, peers)
    await takes_over(election)
    assert 6_000 == election.predecessor_epoch_ms

    await election.should_evaluate(is_evaluating=True, has_problem=False)
    assert [5_000, 7_000] == sorted(election.epochs)
    assert election.predecessor_epoch_ms is None


class LogEnd:
    """Answers each Tail with the given end, and notes whether it was asked to wait."""

    def __init__(self):
        self.arrivals = Arrivals(client_of(self._handle))
        self.reply, self.has_waited = None, False

    async def poll(self, end, journal="a", *, more=False, may_wait=True):
        self.reply = Tailed(journal=journal, entries=(), next=end, more=more, node="log")
        return await self.arrivals.poll(may_wait=may_wait)

    async def _handle(self, request):
        self.has_waited = bool(request.journal)
        return self.reply


@in_virtual_time
async def test_only_a_log_that_was_idle_is_waited_for_and_only_if_the_caller_has_time():
    log = LogEnd()
    assert await log.poll(5)
    assert not await log.poll(5)
    assert not log.has_waited

    await log.poll(5, may_wait=False)
    assert not log.has_waited
    assert await log.poll(5, more=True)
    assert log.has_waited


@in_virtual_time
async def test_arrivals_are_counted_within_one_journal_and_a_high_rate_is_noticed():
    log = LogEnd()
    for end, journal, count in ((100, "a", 0), (105, "a", 5), (9_000, "b", 6)):
        await log.poll(end, journal)
        assert count == log.arrivals.count
    assert not log.arrivals.is_fast

    await sleep(1)
    await log.poll(9_000 + 2 * FAST_RATE, "b")
    assert log.arrivals.is_fast
