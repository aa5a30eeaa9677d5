"""With `skip_down_hosts`, a host that is down is one alert, and every other silent collector is still reported."""

from asyncio import sleep

import pytest

from tests.simulation.alerts.cuts import CALM_S, SENDER, cut_trial
from tests.support.simulation.alert_cuts import ENDED, OPEN, SLOW, assert_alerts
from tests.support.virtual_time import in_virtual_time

DOWN_S = 240  # longer than `collectors` allows


@in_virtual_time
async def test_a_dead_host_is_one_alert_until_it_returns_without_its_collector():
    async with cut_trial(0, "bc", skip_down_hosts=True) as trial:
        trial.world.kill("b")
        await sleep(DOWN_S)
        assert_alerts(trial, {("hosts", "b"): OPEN})

        trial.stopped.add("b")
        trial.world.start("b")
        await sleep(DOWN_S)
        assert_alerts(trial, {("hosts", "b"): ENDED, ("collectors", "b"): OPEN})


@SLOW
@in_virtual_time
async def test_a_cut_is_one_notification_with_its_end():
    """test_cuts.py cuts off the evaluator."""
    async with cut_trial(1, skip_down_hosts=True) as trial:
        await trial.cut("c", DOWN_S)
        await trial.calm_down()

        assert_alerts(trial, {("hosts", "c"): ENDED})
        assert {("hosts", "c")} == trial.webhook_groups()
        assert ["firing", "resolved"] == trial.webhook_occasions("hosts")


@SLOW
@pytest.mark.parametrize("victim", "ac")
@in_virtual_time
async def test_a_host_that_dies_and_returns_is_one_notification_with_its_end(victim):
    async with cut_trial(4, skip_down_hosts=True) as trial:
        trial.world.kill(victim)
        await sleep(DOWN_S)
        trial.world.start(victim)
        await trial.calm_down()

        assert_alerts(trial, {("hosts", victim): ENDED})
        assert {("hosts", victim)} == trial.webhook_groups()


@SLOW
@in_virtual_time
async def test_other_collectors_are_reported_while_a_host_is_dead():
    async with cut_trial(5, skip_down_hosts=True) as trial:
        trial.stopped |= {"b", SENDER}
        trial.world.kill("a")
        await sleep(DOWN_S)

        assert_alerts(trial, {("hosts", "a"): OPEN, ("collectors", "b"): OPEN, ("collectors", SENDER): OPEN})


@SLOW
@in_virtual_time
async def test_the_collector_is_reported_if_the_host_was_not():
    async with cut_trial(6, skip_down_hosts=True) as trial:
        trial.world.mute("hosts", 3_600)
        trial.world.kill("a")
        await sleep(DOWN_S)

        assert_alerts(trial, {("collectors", "a"): OPEN})


@SLOW
@in_virtual_time
async def test_a_dead_machine_that_is_retired_is_not_reported_afterwards():
    async with cut_trial(7, skip_down_hosts=True) as trial:
        trial.stopped.add("b")
        trial.world.kill("b")
        await sleep(DOWN_S)
        trial.world.retire("collectors", ("b",))
        await sleep(5)
        trial.world.start("b")  # For `hosts`, this is like its removal.
        await sleep(CALM_S)

        assert {("hosts", "b")} == trial.webhook_groups()
