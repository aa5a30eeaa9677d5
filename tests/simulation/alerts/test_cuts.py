"""A host that returns from a cut blames nobody else, and nothing true is withheld."""

from asyncio import create_task, sleep

import pytest

from common.errors import DeliveryError, FailureScope
from nodes.alerts.split_evidence import SplitEvidence
from nodes.alerts.split_review import EVIDENCE_S
from tests.simulation.alerts.cuts import CALM_S, SENDER, cut_trial
from tests.support.simulation.alert_cuts import ENDED, OPEN, SLOW, assert_alerts
from tests.support.virtual_time import in_virtual_time


@pytest.mark.parametrize(
    ("seed", "hosts", "victim", "seconds"),
    [
        pytest.param(0, "abc", "a", 240, marks=SLOW),  # It goes on evaluating afterwards.
        pytest.param(1, "abc", "c", 240, marks=SLOW),  # It hands its deliveries over.
        pytest.param(2, "abc", "b", 700, marks=SLOW),
        pytest.param(30, "abc", "b", 300, marks=SLOW),  # One evaluator drops the false firings, the other their ends.
        (4, "bc", "c", 100),
        pytest.param(5, "bc", "b", 240, marks=SLOW),
    ],
)
@in_virtual_time
async def test_only_the_host_that_was_cut_off_is_reported_and_so_are_its_errors(seed, hosts, victim, seconds):
    async with cut_trial(seed, hosts) as trial:
        cut = create_task(trial.cut(victim, seconds))
        await sleep(30)
        trial.world.post("boom", victim)
        await cut
        # Either side's evaluator may take over after the merge. The cut-off side gets the other side's lines `seconds`
        # late, so its evaluator waits that long for more lines before it ends the alert.
        await trial.calm_down(CALM_S + seconds)

        rules = ["hosts", "collectors"] if seconds > 180 else ["hosts"]
        assert_alerts(trial, {(rule, victim): ENDED for rule in rules})
        assert {("errors", ""), *((rule, victim) for rule in rules)} == trial.webhook_groups()
        assert ["firing", "resolved"] == trial.webhook_occasions("hosts")


@pytest.mark.parametrize(
    ("seed", "victim", "table_s", "merge_step_s"),
    [
        # The rule has found the first and the last window of the burst, but not yet the one between them.
        pytest.param(28, "a", 0.08, 0, marks=SLOW),
        # The returning host reads the warnings about itself before it reads that they were reported.
        (399, "a", 0.02, 4),
    ],
)
@in_virtual_time
async def test_a_cut_is_reported_once_even_if_queries_and_the_merge_take_time(seed, victim, table_s, merge_step_s):
    async with cut_trial(seed, skip_down_hosts=True) as trial:
        trial.slow_down(table_s=table_s, merge_step_s=merge_step_s)
        await trial.cut(victim, 180)
        await sleep(CALM_S)

        assert_alerts(trial, {("hosts", victim): ENDED})
        assert {("hosts", victim)} == trial.webhook_groups()
        assert ["firing", "resolved"] == trial.webhook_occasions("hosts")


@SLOW
@in_virtual_time
async def test_a_second_cut_of_the_same_host_is_reported_again():
    async with cut_trial(7, skip_down_hosts=True) as trial:
        trial.slow_down(table_s=0.6, merge_step_s=4)
        for _ in range(2):
            await trial.cut("a", 180)
            await trial.calm_down()

        assert {("hosts", "a")} == trial.webhook_groups()
        assert ["firing", "resolved"] * 2 == trial.webhook_occasions("hosts")


@SLOW
@in_virtual_time
async def test_a_second_cut_is_reported_even_if_the_end_of_the_first_was_refused():
    def refuse_ends(body):
        return DeliveryError("400", scope=FailureScope.MESSAGE) if b'"occasion":"resolved"' in body else None

    async with cut_trial(7, skip_down_hosts=True) as trial:
        trial.world.receivers.refusal = refuse_ends
        for calm_s in (CALM_S, 60):
            await trial.cut("c", 95)
            for _ in range(calm_s // 30):
                trial.world.post("boom", "a")  # The webhook accepts these, so it does not count as broken.
                await sleep(30)

        assert ["firing", "firing"] == trial.webhook_occasions("hosts")


@SLOW
@pytest.mark.parametrize(("slow_s", "blamed"), [(60, "a"), (CALM_S, "abc")])
@in_virtual_time
async def test_a_log_that_is_slow_after_the_merge_is_asked_again_but_not_for_ever(monkeypatch, slow_s, blamed):
    async def never_answer(*_arguments):
        await sleep(2 * EVIDENCE_S)

    async with cut_trial(3) as trial:
        await trial.cut("a", 95)
        with monkeypatch.context() as patches:
            patches.setattr(SplitEvidence, "refutes", never_answer)
            await sleep(slow_s)
        await trial.calm_down(CALM_S - slow_s)

        assert {("hosts", host) for host in blamed} == trial.webhook_groups()


@SLOW
@in_virtual_time
async def test_a_cut_off_host_that_reaches_the_receivers_reports_in_doubt_and_ends_each_alert():
    async with cut_trial(6) as trial:
        await trial.cut("a", 240, is_offline=False)
        await trial.calm_down()

        groups = [*(("hosts", host) for host in "abc"), *(("collectors", host) for host in (*"abc", SENDER))]
        assert_alerts(trial, dict.fromkeys(groups, ENDED))


@SLOW
@in_virtual_time
async def test_a_false_firing_whose_failed_attempt_may_have_arrived_gets_its_end():
    async with cut_trial(11, "abc") as trial:
        trial.world.receivers.down["webhook"] = 0
        await trial.cut("a", 100, is_offline=False)
        await sleep(20)
        trial.world.receivers.down.clear()
        await trial.calm_down()

        assert {("hosts", "a"): ENDED} == trial.alerts()["webhook"]
        assert {("hosts", host) for host in "abc"} == trial.webhook_groups()


@SLOW
@in_virtual_time
async def test_a_lone_survivor_reports_the_dead_hosts_once_it_reaches_the_receivers():
    async with cut_trial(7) as trial:
        trial.world.offline.add("c")
        trial.world.kill("a")
        trial.world.kill("b")
        await sleep(240)
        trial.world.offline.clear()
        await sleep(90)

        assert_alerts(trial, {(rule, host): OPEN for rule in ("hosts", "collectors") for host in "ab"})


@SLOW
@pytest.mark.parametrize("stops_after_s", [0, 200])
@in_virtual_time
async def test_a_sender_that_stops_during_the_cut_is_reported(stops_after_s):
    async with cut_trial(8) as trial:
        cut = create_task(trial.cut("a", 240))
        await sleep(stops_after_s)
        trial.stopped.add(SENDER)
        await cut
        await trial.calm_down()

        assert_alerts(trial, {("hosts", "a"): ENDED, ("collectors", "a"): ENDED, ("collectors", SENDER): OPEN})


@SLOW
@in_virtual_time
async def test_a_host_that_dies_while_its_false_firing_is_held_back_is_reported():
    async with cut_trial(9) as trial:
        await trial.cut("a", 150)
        await sleep(15)
        trial.world.kill("b")
        await sleep(240)

        for alerts in trial.alerts().values():
            assert OPEN == alerts["hosts", "b"]
            assert ("hosts", "c") not in alerts


@SLOW
@pytest.mark.parametrize(("hosts", "blamed"), [("abc", "c"), ("bc", "bc")])
@in_virtual_time
async def test_if_no_side_reaches_the_receivers_only_a_larger_side_is_believed(hosts, blamed):
    async with cut_trial(10, hosts) as trial:
        trial.world.offline.update(hosts)
        await trial.cut("c", 100)
        await trial.calm_down()

        assert_alerts(trial, {("hosts", host): ENDED for host in blamed})
