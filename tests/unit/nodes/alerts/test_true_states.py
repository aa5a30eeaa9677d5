"""One incident is one firing and one end, with late shippers, imports, outages of ours, erasures and upgrades."""

from asyncio import sleep

import pytest

from common.alerts.rules import Rule
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from common.query.values import masking_for_patterns
from nodes.alerts.conditions import base, burst_state_machine
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import GroupState
from nodes.alerts.conditions.tracing_rows_to_messages import Row
from nodes.alerts.conditions.wait_for_late_matches import Lateness
from nodes.logging_node.uptime import Uptime
from tests.support.alert_world import HOSTS, START_MS, AlertWorld, now_ms
from tests.support.selection.cases import quick_only
from tests.support.virtual_time import in_virtual_time

HOUR_MS, MONTH_MS = 3_600_000, 30 * 86_400_000
WINDOWS = {
    "above": ("status=500", {"above": 2, "by": "host", "window": "10s"}),
    "rate": (
        "| stats count() as n, count() if (status=500) as bad by host | math bad / n as rate | where rate>0.5",
        {"window": "10s"},
    ),
}


def changes(world):
    """For each group of the rule `r`, its changes of state."""
    return {
        group: [occasion for earlier, occasion in zip(["", *told], told, strict=False) if occasion != earlier]
        for group, told in world.told("r").items()
    }


async def serve(world, seconds, status, ages_ms, batch_s=2):
    """Each host has two requests a second, and its shipper delivers them in batches, this late."""
    for _ in range(seconds // batch_s):
        await sleep(batch_s)
        for host, age_ms in ages_ms.items():
            for back_ms in range(1_000 * batch_s, 0, -2_000):
                world.post_from(host, "GET", count=4, status=status, age_ms=age_ms + back_ms - 1_999)


@pytest.mark.slow
@pytest.mark.parametrize("kind", WINDOWS)
@in_virtual_time
async def test_an_incident_behind_a_late_shipper_fires_once_and_delays_no_other_end(kind):
    query, options = WINDOWS[kind]
    ages_ms = {"prompt": 0, "late": 300_000, "wrong-zone": 2 * HOUR_MS}
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await serve(world, 50, 500, ages_ms, batch_s=4)
        assert {host: ["firing"] for host in ages_ms} == changes(world)
        await serve(world, 24, 200, ages_ms, batch_s=4)
        assert ["firing", "resolved"] == changes(world)["prompt"]
        await serve(world, 32, 200, ages_ms, batch_s=4)

        assert {host: ["firing", "resolved"] for host in ages_ms} == changes(world)


@pytest.mark.slow
@pytest.mark.parametrize("age_ms", [300_000, HOUR_MS])
@in_virtual_time
async def test_the_incident_of_a_late_sender_among_prompt_ones_is_one_firing_also_after_a_handover(age_ms):
    async with AlertWorld() as world:
        world.define("r", "status=500", above=2, window="10s")
        for second in range(0, 40, 4):
            if second % 8 == 0:
                world.post_from("prompt", "GET", status=500)
            await serve(world, 4, 500, {"late": age_ms}, batch_s=4)
            if second == 20:
                await world.stop("a")

        assert {"": ["firing"]} == changes(world)


@pytest.mark.slow
@in_virtual_time
async def test_an_import_in_many_requests_is_one_burst():
    query, options = WINDOWS["rate"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        for age_ms in (0, 20_000, 10_000, 50_000, 30_000, 40_000):
            world.post_from("db", "GET", status=200)
            world.post_from("db", "GET", status=500, age_ms=HOUR_MS + age_ms)
            await sleep(3)
        await sleep(100)

        assert {"db": ["firing", "resolved"]} == changes(world)


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["edit", "handover", "crash"])
@in_virtual_time
async def test_a_rule_for_too_few_matches_goes_on_waiting_for_its_late_shipper(cause):
    async with AlertWorld() as world:
        await serve(world, 60, 200, {"db": 0}, batch_s=60)
        world.define("r", "GET | stats count() as n | where n<12", window="10s")
        await serve(world, 2, 200, {"db": 30_000})
        await serve(world, 100, 200, {"db": 30_000}, batch_s=20)
        await sleep(1)
        earlier = world.told("r")  # the rule has had to learn about the batches
        if cause == "edit":
            world.define("r", "GET | stats count() as n | where n<11", window="10s")
        elif cause == "handover":
            await world.stop("a")
        else:
            world.kill("a")
        await serve(world, 20, 200, {"db": 30_000}, batch_s=20)
        await sleep(5)

        assert earlier == world.told("r")


@pytest.mark.parametrize(("age_ms", "takes_s"), [(HOUR_MS, 1), (200_000, 50)], ids=["hours late", "slow to arrive"])
def test_the_next_batch_of_five_minutes_is_waited_for(age_ms, takes_s):
    lateness, end_ms = Lateness(10_000, 1_000), START_MS - age_ms
    for part in range(takes_s):
        first_ms, arrived_ms = end_ms - 300_000 + 300_000 * part // takes_s, START_MS + 1_000 * part
        lateness.add([((), (first_ms, first_ms + 300_000 // takes_s - 1))], (arrived_ms, arrived_ms + 500))

    assert lateness.wait_ms((), end_ms, START_MS + 299_000) > age_ms + 300_000


@pytest.mark.parametrize(("recurs", "waits"), [(False, False), (True, True)])
def test_slightly_late_matches_neither_keep_nor_displace_a_very_late_one(recurs, waits):
    lateness = Lateness(10_000, 1_000)
    for second in range(200):
        at_ms = START_MS + 1_000 * second
        ages_ms = [0, 1_500]
        if second == 10 or (recurs and second % 60 == 30):
            ages_ms.append(600_000)
        lateness.add([((), (at_ms - age_ms, at_ms - age_ms)) for age_ms in ages_ms], (at_ms, at_ms))

    assert waits == (lateness.wait_ms((), at_ms, at_ms) > 10_000)


def test_a_rate_that_flaps_in_short_windows_outlasts_a_long_for():
    rule = Rule(
        name="r",
        query="boom",
        search=encoded_search(parse("boom")),
        notify=("ops",),
        above=0,
        window_ms=10_000,
        every_ms=10_000,
        for_ms=2 * HOUR_MS,
    )
    group = GroupState(())
    for start_ms in range(START_MS, START_MS + 2 * HOUR_MS + 1, 20_000):
        steps = start_ms, start_ms + 10_000
        burst_state_machine.add_window(
            group,
            rule,
            burst_state_machine.FiringWindow(steps, steps, Row(1, (), ())),
            burst_state_machine.BurstEvent.FIRES,
        )

    assert group.is_firing


@pytest.mark.slow
@in_virtual_time
async def test_an_incident_stays_open_between_the_batches_of_its_shipper():
    query, options = WINDOWS["above"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await serve(world, 120, 500, {"lb": 0}, batch_s=40)
        await sleep(5)

        assert {"lb": ["firing"]} == changes(world)


@pytest.mark.slow
@in_virtual_time
async def test_an_edit_keeps_the_lateness_of_a_group_that_is_about_to_fire():
    query, options = WINDOWS["rate"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await sleep(11)
        world.post_from("lb", "GET", status=500, age_ms=300_000)
        await sleep(2)
        world.define("r", f"GET {query}", **options)
        await sleep(20)

        assert {"lb": ["firing"]} == world.told("r")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_rule_lags_only_for_as_long_as_its_window_has_been_due(monkeypatch):
    async with AlertWorld() as world:
        world.define("r", "boom | stats count() by host", window="30s", delay="5s")
        world.post_from("db", "boom")
        await sleep(30)
        monkeypatch.setattr(Tables, "_rest", lambda _self: sleep(10))
        await sleep(10)

        assert 3 < world.report("r").lag_s < 7


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_import_and_a_straggler_do_not_hold_up_an_end():
    query, options = WINDOWS["above"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await serve(world, 10, 500, {"db": 0})
        for age_ms in (5 * HOUR_MS, 300_000):
            world.post_from("db", "GET", status=500, age_ms=age_ms)
        await sleep(25)

        assert {"db": ["firing", "resolved"]} == changes(world)


@pytest.mark.slow
@in_virtual_time
async def test_a_computed_window_waits_for_the_delay_of_its_rule():
    async with AlertWorld() as world:
        world.define("r", "| stats count() as n by host | where n<12", window="10s", delay="8s")
        await serve(world, 40, 200, {"db": 6_000})
        world.receivers.received.clear()  # the first window is really short
        await serve(world, 30, 200, {"db": 6_000})

        assert not world.told("r")


@pytest.mark.slow
@pytest.mark.parametrize("kind", WINDOWS)
@in_virtual_time
async def test_a_blip_pages_nobody_and_a_flapping_rate_pages_once(kind):
    query, options = WINDOWS[kind]
    async with AlertWorld() as world:
        world.define("r", query, **options | {"lasting": "30s"})
        await serve(world, 10, 500, {"blip": 0, "flap": 0}, batch_s=10)
        for status in (200, 500) * 3:
            await serve(world, 10, status, {"flap": 0}, batch_s=10)
        assert {"flap": ["firing"]} == world.told("r")
        await sleep(60)

        assert {"flap": ["firing", "resolved"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_an_outage_of_ours_neither_ends_an_incident_nor_silences_a_healthy_host():
    query, options = WINDOWS["above"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        world.define("hosts", "GET", absent="20s", by="host")
        await serve(world, 14, 500, {"db": 0, "dying": 0})
        world.power_off()
        await sleep(30)
        world.power_on()
        await sleep(16)
        await serve(world, 2, 500, {"db": 0})
        for age_ms in range(46_000, 0, -2_000):
            world.post_from("db", "GET", count=4, status=500, age_ms=age_ms)
        await serve(world, 30, 500, {"db": 0})

        assert ["firing"] == changes(world)["db"]
        assert {"dying": ["firing"]} == world.told("hosts")


@pytest.mark.parametrize("kind", quick_only(["rate"], WINDOWS))
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_rule_that_is_changed_after_an_outage_still_waits_for_the_shippers(kind):
    query, options = WINDOWS[kind]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await serve(world, 20, 500, {"db": 0}, batch_s=10)
        world.power_off()
        await sleep(30)
        world.power_on()
        world.define("r", f"-host=other {query}", **options)
        await sleep(20)

        assert {"db": ["firing"]} == changes(world)


@pytest.mark.slow
@in_virtual_time
async def test_shippers_get_their_time_to_retry_also_if_the_rule_allows_less():
    async with AlertWorld() as world:
        world.define("r", "alive", absent="8s", by="host")
        await world.beat(["db", "dying"], 4)
        world.power_off()
        await sleep(30)
        world.power_on()
        await sleep(25)
        await world.beat(["db"], 16, every_s=4)

        assert {"dying": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_an_edit_neither_restarts_the_time_of_an_episode_nor_lets_a_late_record_repeat_a_burst():
    query, options = WINDOWS["above"]
    async with AlertWorld() as world:
        world.define("r", query, **options | {"lasting": "20s"})
        await serve(world, 30, 500, {"over": 0}, batch_s=10)
        await sleep(40)
        await serve(world, 20, 500, {"lasting": 0}, batch_s=10)
        world.define("r", f"{query} -host=other", **options | {"lasting": "20s"})
        for age_ms in range(60_000, 100_000, 10_000):
            world.post_from("late", "GET", status=500, age_ms=age_ms)
        await serve(world, 14, 500, {"lasting": 0})

        assert {"over": ["firing", "resolved"], "lasting": ["firing"]} == world.told("r")


@pytest.mark.slow
@pytest.mark.parametrize(("age_ms", "options"), [(0, {"every": "2s", "lasting": "10s"}), (300_000, {})], ids=str)
@in_virtual_time
async def test_a_raised_threshold_keeps_a_group_whose_last_window_is_half_filled(age_ms, options):
    async with AlertWorld() as world:
        world.define("r", "GET", above=3, window="10s", **options)
        await serve(world, 22, 500, {"db": age_ms})
        await sleep(10)
        world.define("r", "GET", above=15, window="10s", **options)
        await sleep(2)

        assert {"": ["firing"]} == changes(world)


@pytest.mark.slow
@in_virtual_time
async def test_an_edit_leaves_a_half_filled_late_window_to_the_new_rule():
    async with AlertWorld() as world:
        world.define("r", "| stats count() as n by host | where n<12", window="10s")
        await serve(world, 22, 200, {"stops": 300_000})
        await sleep(1)
        world.define("r", "| stats count() as n by host | where n<11", window="10s")
        await sleep(2)
        assert not world.told("r")
        await sleep(12)

        assert "firing" == changes(world)["stops"][0]


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_edit_just_after_the_end_of_a_window_does_not_skip_it():
    query, options = WINDOWS["rate"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        await serve(world, 10, 500, {"db": 0}, batch_s=10)
        await sleep(0.5)
        world.define("r", f"-host=other {query}", **options)
        await sleep(4)

        assert {"db": ["firing"]} == changes(world)


@pytest.mark.slow
@pytest.mark.parametrize("kind", WINDOWS)
@in_virtual_time
async def test_a_late_shipper_does_not_make_a_new_rule_report_the_past_of_other_groups(kind):
    query, options = WINDOWS[kind]
    async with AlertWorld() as world:
        await serve(world, 30, 500, {"over": 0}, batch_s=10)
        await sleep(30)
        world.define("r", query, **options)
        await serve(world, 30, 500, {"late": 60_000}, batch_s=10)

        assert {"late": ["firing"]} == changes(world)


@pytest.mark.slow
@in_virtual_time
async def test_a_late_window_that_an_outage_of_ours_has_left_half_filled_waits_for_the_rest():
    async with AlertWorld() as world:
        world.define("r", "| stats count() as n by host | where n<12", window="10s")
        await serve(world, 22, 200, {"db": 300_000})
        for host in HOSTS:
            await world.stop(host)
        await sleep(40)
        world.power_on()
        await sleep(25)

        assert not world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_short_crash_of_ours_hides_a_dead_host_only_briefly():
    async with AlertWorld() as world:
        world.define("r", "alive", absent="10s", by="host")
        await world.beat(["db"], 48, every_s=4)
        world.power_off()
        await sleep(2)
        world.power_on()
        await sleep(25)

        assert {"db": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_window_that_fills_in_the_middle_of_a_finished_burst_is_not_reported():
    query, options = WINDOWS["rate"]
    async with AlertWorld() as world:
        world.define("r", query, **options)
        for status in (500, 200, 500, 200):
            world.post_from("db", "GET", status=status)
            await sleep(10)
        await sleep(15)
        world.receivers.received.clear()
        world.post_from("db", "GET", count=5, status=500, age_ms=42_000)
        await sleep(45)

        assert not world.told("r")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_edit_does_not_revive_a_host_whose_clock_was_once_ahead():
    async with AlertWorld() as world:
        world.define("r", "alive", absent="8s", by="host")
        await world.beat(["db", "dead"], 2)
        for host, ahead_ms in (("db", HOUR_MS), ("dead", 2 * HOUR_MS)):
            world.post_from(host, "alive", age_ms=-ahead_ms)
        await sleep(2)
        await world.beat(["db"], 2)
        await sleep(12)
        world.define("r", "alive -host=other", absent="8s", by="host")
        await sleep(4)

        assert {"db": ["firing"], "dead": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_restarts_of_an_idle_cluster_do_not_put_off_a_long_absence_for_ever():
    async with AlertWorld() as world:
        world.define("r", "backup", absent="4m")
        for _ in range(3):
            await sleep(130)
            world.power_off()
            await sleep(2)
            world.power_on()

        assert {"": ["firing"]} == world.told("r")


@pytest.mark.parametrize("age_ms", [HOUR_MS, pytest.param(MONTH_MS, marks=pytest.mark.slow)])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_import_revives_nobody_but_a_wrong_clock_is_watched(age_ms):
    async with AlertWorld() as world:
        world.define("r", "alive", absent="8s", by="host")
        await world.beat(["dead", "web"], 2)
        await world.beat(["web"], 10, every_s=2)
        for minute in range(5):
            for host in ("dead", "gone"):
                world.post_from(host, "alive", age_ms=age_ms - 60_000 * minute)
            world.post_from("wrong-clock", "alive", age_ms=age_ms)
            await world.beat(["web"], 2, every_s=2)
        await world.beat(["web"], 10, every_s=2)

        assert {"dead": ["firing"], "wrong-clock": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_an_import_that_is_only_a_few_times_faster_than_the_clock_is_no_sender():
    async with AlertWorld() as world:
        world.define("r", "alive", absent="60s", by="host")
        world.post_from("web", "alive")
        for second in range(14):
            for host in range(second, 14):  # each one ends at another moment
                world.post_from(f"gone-{host}", "alive", age_ms=MONTH_MS - 3_000 * second)
            await sleep(1)
        await sleep(70)

        assert {"web": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_old_lines_just_before_the_deadline_do_not_put_off_an_absence_by_its_duration():
    async with AlertWorld() as world:
        world.define("r", "alive", absent="20s", by="host")
        await world.beat(["imported", "replayed"], 3)
        await sleep(14)
        world.post_from("imported", "alive", age_ms=MONTH_MS)
        for age_ms in (17_000, 16_000, 15_000):
            world.post_from("replayed", "alive", age_ms=age_ms)
        await sleep(12)

        assert {"imported": ["firing"], "replayed": ["firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_sender_that_ships_batches_stays_alive_when_its_clock_is_set_back():
    async with AlertWorld() as world:
        world.define("r", "GET", absent="30s", by="host")
        for age_ms in (0, 0, HOUR_MS, HOUR_MS, HOUR_MS):
            await serve(world, 20, 200, {"db": age_ms}, batch_s=20)

        assert not world.told("r")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_sender_whose_clock_is_set_back_stays_alive():
    async with AlertWorld() as world:
        world.define("r", "alive", absent="10s", by="host")
        for age_ms in (0, 0, HOUR_MS, HOUR_MS, HOUR_MS):
            world.post_from("db", "alive", age_ms=age_ms)
            await sleep(8)

        assert not world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_late_sender_that_an_edit_adds_gets_time_to_show_that_it_is_alive():
    async with AlertWorld() as world:
        world.define("r", "GET -host=late", absent="8s", by="host")
        await serve(world, 10, 200, {"web": 0, "late": 60_000})
        world.define("r", "GET", absent="8s", by="host")
        await serve(world, 10, 200, {"web": 0, "late": 60_000})

        assert not world.told("r")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_absence_follows_the_present_duration_of_its_rule():
    async with AlertWorld() as world:
        for absent, seconds in [("4s", 8), ("20s", 6)]:
            world.define("r", "alive", absent=absent)
            await sleep(seconds)
        assert {"": ["firing", "resolved"]} == world.told("r")
        await sleep(10)

        assert {"": ["firing", "resolved", "firing"]} == world.told("r")


@pytest.mark.slow
@in_virtual_time
async def test_a_new_rule_reports_a_job_that_is_already_overdue():
    async with AlertWorld() as world:
        world.post("backup", time_ms=now_ms() - 72 * HOUR_MS)
        world.define("r", "backup", absent="26h")
        await sleep(305)

        assert {"": ["firing"]} == world.told("r")


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_window_whose_matches_are_erased_no_longer_fires():
    async with AlertWorld() as world:
        world.define("r", "boom", above=1, window="1h")
        posted = [world.post("boom") for _ in range(2)]
        await sleep(3)
        world.erase(*posted)
        await sleep(10)

        assert {"": ["firing", "resolved"]} == world.told("r")


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"absent": "6s"}, {"above": 0, "window": "4s", "every": "2s"}], ids=str)
@in_virtual_time
async def test_a_group_that_an_upgrade_respells_ends_under_its_old_name(options, monkeypatch):
    async with AlertWorld() as world:
        world.define("r", "alive", by="@pattern", **options)
        await world.beat(["db"], 4)
        await sleep(8 if "absent" in options else 0)
        for host in HOSTS:
            await world.stop(host)
        monkeypatch.setattr(base, "VERSION", "99.0.0")
        monkeypatch.setattr(masking_for_patterns, "spelled", str.upper)
        world.power_on()
        await world.beat(["db"], 10)
        await sleep(0 if "absent" in options else 10)

        assert {"alive": ["firing", "resolved"]} == world.told("r")


def test_the_uptime_of_a_node_restarts_when_it_was_frozen_or_not_ready():
    now_s, is_ready = 0, True
    uptime = Uptime(lambda: is_ready, lambda: now_s)
    seen = []
    for now_s, is_ready in [(2, True), (4, True), (30, True), (32, True), (34, False), (36, True)]:  # noqa: B007
        seen.append(uptime.seconds())

    assert [2, 4, 0, 2, 0, 2] == seen


@pytest.mark.slow
@in_virtual_time
async def test_a_cooldown_does_not_hold_the_end_of_a_burst_of_several_windows():
    async with AlertWorld() as world:
        world.define("r", "status=500", above=2, by="host", window="10s", cooldown="1h")
        await serve(world, 16, 500, {"web": 0})
        await sleep(30)

        assert world.told("r") == {"web": ["firing", "resolved"]}
