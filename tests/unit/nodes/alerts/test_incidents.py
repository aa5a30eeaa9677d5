"""Ordinary incidents in which an alert must still reach its receiver."""

from asyncio import gather, sleep

import pytest

from common.errors import DeliveryError
from nodes.alerts.conditions import absence
from tests.support.alert_world import HOSTS, AlertWorld, now_ms
from tests.support.selection.cases import quick_only
from tests.support.virtual_time import in_virtual_time

HOUR_MS = 3_600_000


def restart(world, skew_ms):
    """Restart all hosts with clocks that are this far ahead."""
    hosts = sorted(world.services)
    for host in hosts:
        world.kill(host)
    world.skew_ms = dict.fromkeys(hosts, skew_ms)
    for host in hosts:
        world.start(host)


def lines(world, destination="ops"):
    return sorted(line.msg for content in world.receivers.received[destination] for line in content.lines)


@pytest.mark.slow
@in_virtual_time
async def test_a_retry_gets_its_turn_beside_a_busy_rule():
    attempts = []

    def refuse_once(notification):
        if notification.rule != "payments":
            return None
        attempts.append(now_ms())
        return DeliveryError("503") if len(attempts) == 1 else None

    async with AlertWorld() as world:
        world.define("busy", "alive", by="host")
        world.define("payments", "declined")
        world.receivers.refusal, world.receivers.delay_s = refuse_once, 0.3
        await world.beat("abcdefgh", 5)
        world.post("declined")
        await world.beat("abcdefgh", 10)

        assert {"": ["firing"]} == world.told("payments")
        assert attempts[1] - attempts[0] < 5_000


@pytest.mark.slow
@in_virtual_time
async def test_waiting_notifications_go_to_the_destination_that_replaces_a_dead_one():
    async with AlertWorld() as world:
        world.receivers.down["ops"] = 0
        world.define("payments", "declined")
        world.post("declined 1")
        await sleep(10)
        world.receivers.names = ("chat",)
        restart(world, 0)
        await sleep(5)
        world.define("payments", "declined", notify="chat")
        world.post("declined 2")
        await sleep(10)

        assert ["declined 1", "declined 2"] == lines(world, "chat")
        assert not world.report("payments").pending


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_two_days_without_power_do_not_use_up_the_retries():
    async with AlertWorld() as world:
        world.receivers.down["ops"] = 0
        world.define("power", "battery")
        world.post("on battery")
        await sleep(10)
        restart(world, 48 * HOUR_MS)
        await sleep(10)
        world.receivers.down.clear()
        await sleep(20)

        assert ["on battery"] == lines(world)


@pytest.mark.parametrize("skew_ms", quick_only([HOUR_MS], [HOUR_MS, -HOUR_MS]))
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_absence_is_reported_after_a_clock_was_corrected(skew_ms):
    async with AlertWorld() as world:
        world.define("heartbeat", "alive", absent="5s")
        await sleep(10)
        restart(world, skew_ms)
        await world.beat(["web"], 10)
        assert {"": ["firing", "resolved"]} == world.told("heartbeat")
        restart(world, 0)
        await world.beat(["web"], 10)
        world.receivers.received.clear()
        await sleep(10)

        assert {"": ["firing"]} == world.told("heartbeat")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wrong", "killed", "skew_ms"),
    [("a", "", HOUR_MS), ("b", "a", -HOUR_MS), ("c", "ab", HOUR_MS), ("c", "ab", -HOUR_MS)],
)
@in_virtual_time
async def test_an_evaluator_with_a_wrong_clock_reports_just_what_happens(wrong, killed, skew_ms, monkeypatch):
    monkeypatch.setattr(absence, "STORED_GROUPS", 0)
    async with AlertWorld() as world:
        world.define("heartbeat", "alive", absent="8s", by="host")
        world.define("errors", "boom", above=0, window="2s")
        await world.beat(["web", "db"], 14, every_s=2)
        world.skew_ms[wrong] = skew_ms
        for host in killed:
            world.kill(host)
        await world.beat(["web", "db"], 14, every_s=2)
        world.post("boom")
        await world.beat(["web"], 12, every_s=2)

        assert [wrong] == world.evaluators()
        assert {"db": ["firing"]} == world.told("heartbeat")
        assert {"": ["firing", "resolved"]} == world.told("errors")


@pytest.mark.slow
@in_virtual_time
async def test_a_restore_is_announced_once_in_spite_of_an_outage_a_restart_and_a_shared_folder(tmp_path):
    marker = tmp_path / "restored"
    marker.touch()
    async with AlertWorld() as world:
        world.receivers.down["ops"] = 0
        await gather(*(world.services[host].announce_restore(marker) for host in "bc"))
        await sleep(20)
        restart(world, 0)
        world.receivers.down.clear()
        await sleep(15)

        assert not marker.exists()
        for name in world.receivers.names:
            assert world.told("threefold", name) == {"": ["restored"]}
            assert len(world.receivers.received[name]) == 1


@in_virtual_time
async def test_notifications_are_sent_while_the_log_cannot_be_written():
    async with AlertWorld() as world:
        world.define("payments", "declined", cooldown="10s")
        world.define("heartbeat", "alive", absent="10s")
        world.post("declined 1")
        await world.beat(["web"], 5)
        world.post("declined 2")
        world.kill("b")
        world.kill("c")
        world.is_full = True
        await sleep(30)

        assert {"declined 1", "declined 2"} <= {*lines(world)}
        assert {"": ["firing"]} == world.told("heartbeat")


@pytest.mark.slow
@in_virtual_time
async def test_an_edit_resolves_no_dead_host():
    async with AlertWorld() as world:
        world.define("heartbeat", "alive", absent="4s", by="host")
        await world.beat(["web", "db", "old"], 3)
        await world.beat(["web"], 10)
        world.define("heartbeat", "alive -host=old", absent="4s", by="host")
        await world.beat(["web"], 15)

        assert {"db": ["firing"], "old": ["firing", "unwatched"]} == world.told("heartbeat")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_each_of_many_hosts_that_stop_is_reported():
    hosts = [f"web-{number}" for number in range(200)]
    async with AlertWorld() as world:
        world.define("heartbeat", "alive", absent="8s", by="host")
        await world.beat(hosts, 4, every_s=4)
        await world.beat({*hosts} - {*hosts[5::10]}, 16, every_s=4)

        assert {host: ["firing"] for host in hosts[5::10]} == world.told("heartbeat")


@pytest.mark.slow
@in_virtual_time
async def test_a_gap_is_reported_although_no_node_evaluated_during_it():
    async with AlertWorld() as world:
        world.define("heartbeat", "alive", absent="5s")
        await world.beat(["web"], 5)
        for host in HOSTS:
            world.kill(host)
        await sleep(15)
        await world.beat(["web"], 3)
        for host in HOSTS:
            world.start(host)
        await world.beat(["web"], 10)

        assert {"": ["firing", "resolved"]} == world.told("heartbeat")
