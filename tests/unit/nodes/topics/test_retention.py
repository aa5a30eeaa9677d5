"""Tests of nodes.topics.retention."""

import asyncio

import pytest

from common.config import TopicSettings
from common.protocol.admin import ConfirmedLimit, ConfirmLimits, Report
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended
from nodes.topics.safe_retention_clock import READINGS, AgreedClock
from tests.simulation.cluster import Simulation, ending_all
from tests.support.selection.cases import quick_only
from tests.support.virtual_time import in_virtual_time

HOUR_MS = 3_600_000


def log_after(seconds, hours, *, clocks_h=(0, 0, 0), gb=0.0, text="", meanwhile=lambda _simulation: None):
    """The ages of the messages that are left at every node, some seconds after messages of these ages were stored.

    The nodes keep messages for a week, and their clocks are ahead by `clocks_h`.
    """
    with ending_all():
        simulation = Simulation(1, nodes=len(clocks_h))
        simulation.retention_gb = gb
        simulation.start()
        ages = {simulation.new_id(int(age * HOUR_MS)): age for age in hours}
        simulation.ask(Append(entries=tuple(Message(message_id, text) for message_id in ages)), Appended)
        for node, ahead_h in zip(simulation.nodes.values(), clocks_h, strict=True):
            node.ahead_ms = ahead_h * HOUR_MS
        meanwhile(simulation)
        simulation.pass_time(seconds)
        (left,) = {tuple(sorted(node.disk.tables.entries)) for node in simulation.nodes.values()}
        assert [] == simulation.world.defects
        return [ages[message_id] for message_id in left]


@pytest.mark.parametrize(
    ("clocks_h", "left"),
    [
        pytest.param((0, 0, 0), [2], marks=pytest.mark.slow),
        pytest.param((0, 200, 200), [2], marks=pytest.mark.slow),
        ((0, 0, -200), [300, 169, 2]),
        ((200,), [2]),  # a lone host ignores the jump of its clock
    ],
)
def test_a_message_is_removed_when_it_is_old_by_every_clock(clocks_h, left):
    """The age of a message is the time in its id."""
    assert left == log_after(5, [300, 169, 2], clocks_h=clocks_h)


@pytest.mark.slow
def test_a_quiet_single_host_trusts_its_steady_clock():
    """No new message is needed to confirm the time."""
    assert [] == log_after(5, [300, 200], clocks_h=(0,))


@in_virtual_time
async def test_a_lone_host_follows_a_jump_of_its_clock_after_a_day():
    """The jump may be a correction. A jump back counts at once."""
    loop, ahead_ms = asyncio.get_running_loop(), 0

    def true_ms():
        return 1_000 * HOUR_MS + int(1_000 * loop.time())

    clock = AgreedClock(None, [], lambda: True, lambda: true_ms() + ahead_ms)

    async def steady_ahead_h(minutes):
        for _ in range(minutes):
            await asyncio.sleep(60)
            await clock.read_clocks()
        return round((clock.steady_ms - true_ms()) / HOUR_MS)

    assert 0 == await steady_ahead_h(READINGS)
    ahead_ms = 200 * HOUR_MS
    assert 0 == await steady_ahead_h(23 * 60)
    assert pytest.approx(ahead_ms, abs=10) == clock.jumped_ms
    assert 200 == await steady_ahead_h(2 * 60)
    assert 0 == clock.jumped_ms
    ahead_ms = 0
    assert 0 == await steady_ahead_h(1)


def test_a_lone_host_reports_a_jump_of_its_clock():
    with ending_all():
        simulation = Simulation(1, nodes=1)
        simulation.start()
        simulation.pass_time(1)
        (node,) = simulation.nodes.values()
        node.ahead_ms = 200 * HOUR_MS
        simulation.pass_time(1)

        assert "jumped ahead" in node.retention.problem("")


def with_days(simulation, days, *nodes):
    """Restart some nodes, one at a time, with another limit."""
    for node in nodes:
        node.kill()
        node.topics = {"": TopicSettings(retention_days=days)}
        node.start()
        assert simulation.until(lambda: node.ready, 60.0)  # noqa: B023
        simulation.pass_time(1)


def store_aged(simulation, *ages_days):
    entries = tuple(Message(simulation.new_id(24 * HOUR_MS * days), f"{days} days") for days in ages_days)
    simulation.ask(Append(entries=entries), Appended)


def confirm_days(simulation, dead, days):
    limits = (ConfirmedLimit("", "retention_days", days),)
    simulation.ask(ConfirmLimits(host=dead.address, limits=limits), Report)


@pytest.mark.slow
def test_a_node_learns_the_limit_of_a_dead_host_from_its_peer():
    """It was down when that host raised its limit, so its own memory would remove too much."""
    with ending_all():
        simulation = Simulation(1)
        simulation.start()
        late, witness, generous = simulation.nodes.values()
        simulation.pass_time(1)
        late.kill()
        with_days(simulation, 30, generous)
        generous.kill()
        with_days(simulation, 7, late)
        store_aged(simulation, 40, 20, 2)
        simulation.pass_time(8)

        assert ["20 days", "2 days"] == late.disk.tables.texts == witness.disk.tables.texts


@pytest.mark.slow
def test_confirmations_let_the_last_host_remove_by_age_and_reach_a_host_that_returns():
    """The host that returns has missed the confirmation for the other one, and must not undo it."""
    with ending_all():
        simulation = Simulation(1)
        simulation.start()
        survivor, returning, dead = simulation.nodes.values()
        store_aged(simulation, 6, 2)
        simulation.pass_time(1)
        returning.kill()
        dead.kill()
        with_days(simulation, 3, survivor)
        confirm_days(simulation, dead, 3)
        simulation.pass_time(5)
        assert ["6 days", "2 days"] == survivor.disk.tables.texts
        assert survivor.retention.needs_clock("")

        confirm_days(simulation, returning, 3)
        simulation.pass_time(1)
        assert ["2 days"] == survivor.disk.tables.texts

        with_days(simulation, 3, returning)
        store_aged(simulation, 5)
        simulation.pass_time(8)
        assert ["2 days"] == survivor.disk.tables.texts == returning.disk.tables.texts


@pytest.mark.slow
def test_a_clock_that_is_wrong_for_a_moment_removes_nothing():
    """Even if all nodes have it, as on one host."""
    assert [2, 1] == log_after(2, [2, 1], clocks_h=(200, 200, 200))
    assert [] == log_after(5, [2, 1], clocks_h=(200, 200, 200))


@pytest.mark.parametrize("restarts", quick_only([False], [False, True]))
def test_a_lone_node_with_a_wrong_clock_removes_nothing_young(restarts):
    """Its facade shares the clock, and its decisions would reach the other disks when they return."""
    with ending_all():
        simulation = Simulation(1)
        simulation.start()
        assert simulation.written("young", within_s=2)
        lone, *others = simulation.nodes.values()
        simulation.pass_time(1)
        for node in others:
            node.kill()
        simulation.pass_time(1)
        lone.ahead_ms = 200 * HOUR_MS
        if restarts:
            lone.kill()
            lone.start()
        entries = (
            Message(simulation.new_id(-lone.ahead_ms), "ahead"),
            Message(simulation.new_id(lone.ahead_ms), "old"),
        )
        simulation.ask(Append(entries=entries), Appended)
        simulation.pass_time(8)
        assert ["young", "ahead"] + ["old"] * restarts == lone.disk.tables.texts


def test_the_oldest_messages_are_removed_until_the_size_fits():
    """Messages of the last minute stay, however small the limit is."""
    assert [7, 0.01, 0] == log_after(1, [9, 8, 7, 0.01, 0], gb=210_000 / 1e9, text="x" * 60_000, clocks_h=(0, 0))
    assert [0.01, 0] == log_after(1, [9, 8, 7, 0.01, 0], gb=1e-7, clocks_h=(0,))


@pytest.mark.slow
def test_a_failed_removal_is_logged_and_retried(logged):
    """The log has the reason, and retention keeps running."""

    def fill_disks(simulation):
        simulation.room(0, *simulation.nodes)
        simulation.pass_time(1)
        simulation.room(None, *simulation.nodes)

    assert [0] == log_after(8, [9, 0], gb=1e-7, meanwhile=fill_disks)
    assert any("full" in line["reason"] for line in logged if "could not be removed" in line["event"])
