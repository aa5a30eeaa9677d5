"""What PagerDuty and Alertmanager are told, above all after notifications have waited."""

import json
from asyncio import sleep

import pytest

from common import ids
from common.alerts.destinations.catalog import services
from common.alerts.destinations.notification_content import Envelope
from common.errors import DeliveryError, FailureScope
from nodes.alerts import delivery_queue
from tests.support.alert_world import AlertWorld, now_ms
from tests.support.outbox import mute, notify, report, term, world_with_rule
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.usefixtures("one_host")

KINDS = pytest.mark.parametrize("kind", ["pagerduty", "alertmanager"])
BURSTS = {"above": 1, "window_ms": 60_000}
# The keys of the group host=acme in release 0.4.0
KEYS = {
    "pagerduty": "threefold/r/103a5ced43283e6390560d379da2a26a",
    "alertmanager": {
        "host": "acme",
        "alertname": "r",
        "threefold_kind": "above",
        "threefold_group": "07fad54f7446269a",
    },
}


def world_with_pager(kind, **members):
    world = world_with_rule(**BURSTS, **members)
    world.receivers.pace = services()[kind].limits
    return world


def requests(world, kind):
    """What the pager was asked to do: to "open" or "end" the alert of the group, or an "event" or "other" one."""
    actions = []
    for content in world.receivers.received["ops"]:
        body = json.loads(services()[kind].post(Envelope([content], "http://p/", "", None, "http://l/", now_ms())).body)
        if kind == "pagerduty":
            key, is_end = body["dedup_key"], body["event_action"] == "resolve"
            is_event = "threefold_id" in body["payload"]["custom_details"]["labels"]
        else:
            (alert,) = body
            key, is_end = alert["labels"], alert["endsAt"] < ids.text_of_ms(now_ms())
            is_event = "threefold_id" in key
        if key == KEYS[kind]:
            actions.append("end" if is_end else "open")
        else:
            actions.append("event" if is_event and not is_end else "other")
    return actions


def flap(world, outbox, *occasions):
    for occasion in occasions:
        notify(world, outbox, ["acme"], occasion)


def stored(world):
    return "".join(message.msg for message in world.logs["c"].between(internal=True))


@KINDS
@pytest.mark.parametrize(
    ("before", "during", "expected"),
    [
        ([], ["firing", "resolved"] * 2, ["event"]),
        ([], ["firing", "resolved", "firing"], ["open"]),
        (["firing"], ["reminder", "resolved", "firing", "resolved"], ["open", "end", "event"]),
    ],
)
@in_virtual_time
async def test_after_a_mute_a_pager_is_told_the_present_state(kind, before, during, expected):
    world = world_with_pager(kind)
    async with term(world) as outbox:
        flap(world, outbox, *before)
        await sleep(2)
        mute(world, 10)
        await sleep(2)
        flap(world, outbox, *during)
        await sleep(5)
        assert requests(world, kind) == (["open", "end"] if before else [])
        await sleep(8)

        assert requests(world, kind) == expected
        assert {entry.deliveries[0].state for entry in report(outbox).history} == {"delivered"}


@pytest.mark.slow
@KINDS
@pytest.mark.parametrize(
    ("before", "during", "expected"),
    [
        ([], ["firing", "resolved"] * 30, ["event", "end"]),  # a failed attempt may have opened the alert
        (["firing"], ["resolved", "firing"] * 30, ["open", "open"]),
        (["firing"], ["reminder", "resolved"], ["open", "end"]),
    ],
)
@in_virtual_time
async def test_after_an_outage_a_successor_tells_the_present_state(kind, before, during, expected):
    world = world_with_pager(kind)
    async with term(world) as outbox:
        flap(world, outbox, *before)
        await sleep(2)
        world.receivers.down["ops"] = 0
        flap(world, outbox, *during)
        await sleep(5)
    world.receivers.down.clear()
    world.receivers.pace = world.receivers.pace._replace(resend_s=0) if before else world.receivers.pace
    async with term(world):
        await sleep(5)

    assert requests(world, kind) == expected


@in_virtual_time
async def test_pagerduty_resolves_the_event_for_a_past_burst_when_it_has_had_time_to_page(monkeypatch):
    monkeypatch.setattr(delivery_queue, "LIFETIME_MS", 20_000)
    world = world_with_pager("pagerduty")
    async with term(world) as outbox:
        flap(world, outbox, "firing", "resolved")
        await sleep(15)
        assert report(outbox).pending == 0
    async with term(world):
        await sleep(3)
        assert len(world.receivers.received["ops"]) == 1
        await sleep(5)

    envelopes = (Envelope([sent], "", "", None, "http://l/", 0) for sent in world.receivers.received["ops"])
    trigger, resolve = (json.loads(services()["pagerduty"].post(envelope).body) for envelope in envelopes)
    assert trigger["event_action"] == "trigger"
    assert resolve["event_action"] == "resolve"
    assert trigger["dedup_key"] == resolve["dedup_key"]
    assert "already over" in trigger["payload"]["summary"]


@in_virtual_time
async def test_alertmanager_is_not_told_again_that_a_muted_group_fires_when_it_has_ended():
    world = world_with_pager("alertmanager")
    world.receivers.pace = world.receivers.pace._replace(resend_s=5)
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        mute(world, 600)
        await sleep(1)
        flap(world, outbox, "resolved")
        await sleep(20)

    assert requests(world, "alertmanager") == ["open", "end"]


@pytest.mark.slow
@KINDS
@in_virtual_time
async def test_an_alert_keeps_its_key_when_the_labels_of_its_rule_change(kind):
    world = world_with_pager(kind)
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
    world.put("r", by=("host",), severity="critical", **BURSTS)
    async with term(world) as outbox:
        for occasion in ("reminder", "resolved", "firing"):
            flap(world, outbox, occasion)
            await sleep(2)

    *opened, end, again = requests(world, kind)
    assert set(opened) == {"open"}
    assert end == "end"
    assert again == ("open" if kind == "pagerduty" else "other")


@in_virtual_time
async def test_the_alert_of_an_earlier_condition_ends_when_the_new_one_fires():
    world = world_with_pager("pagerduty")
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        world.put("r", by=("host",), absent_ms=60_000)
        flap(world, outbox, "firing")
        await sleep(3)

    assert requests(world, "pagerduty") == ["open", "end", "other"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "is_taken_over", "expected"),
    [
        ("pagerduty", False, ["open", "end"]),
        ("pagerduty", True, ["open", "end"]),
        ("alertmanager", False, ["open", "end"]),
        ("alertmanager", True, ["open"]),  # it expires
    ],
)
@in_virtual_time
async def test_the_alert_of_an_erased_group_ends_although_its_values_are_not_stored(kind, is_taken_over, expected):
    world = world_with_pager(kind)
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        assert "acme" in stored(world)
        world.receivers.down["ops"] = 0
        outbox.forget({("r", ("acme",))})
        await sleep(4)
        assert "acme" not in stored(world)
        if not is_taken_over:
            world.receivers.down.clear()
            await sleep(10)
    world.receivers.down.clear()
    async with term(world) as outbox:
        await sleep(20)

        assert requests(world, kind) == expected
        assert report(outbox).pending == 0


@in_virtual_time
async def test_the_late_end_of_an_erased_group_leaves_its_new_alert_open():
    world = world_with_pager("pagerduty")
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        world.receivers.refusal = lambda made: not made.group and DeliveryError("500", 0, FailureScope.UNKNOWN)
        outbox.forget({("r", ("acme",))})
        flap(world, outbox, "firing")
        await sleep(5)
        world.receivers.refusal = lambda _: None
        await sleep(20)

    assert requests(world, "pagerduty") == ["open", "open"]


@KINDS
@in_virtual_time
async def test_a_mute_does_not_send_an_end_that_is_no_longer_true(kind):
    world = world_with_pager(kind)
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        mute(world, 6)
        await sleep(2)
        flap(world, outbox, "resolved", "firing")
        await sleep(8)

    assert set(requests(world, kind)) == {"open"}


@in_virtual_time
async def test_alertmanager_gets_a_firing_that_has_waited_with_a_start_that_pages_at_once():
    world = world_with_pager("alertmanager")
    async with term(world) as outbox:
        flap(world, outbox, "firing")  # its time is long past
        await sleep(2)
        first = world.receivers.received["ops"][0]

    def start(content):
        (alert,) = json.loads(
            services()["alertmanager"].post(Envelope([content], "", "", None, "http://l/", now_ms())).body
        )
        return alert["startsAt"]

    assert start(first) < ids.text_of_ms(now_ms() - 30_000)
    assert start(first._replace(waited_ms=1_000)) == ids.text_of_ms(now_ms())


@in_virtual_time
async def test_alertmanager_is_told_what_fires_as_soon_as_it_is_back():
    world = world_with_pager("alertmanager")
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        world.receivers.down["ops"] = 0
        notify(world, outbox, ["other"])
        await sleep(2)
        world.receivers.down.clear()
        await sleep(5)

    assert requests(world, "alertmanager").count("open") == 2


@in_virtual_time
async def test_an_erased_group_ends_at_an_alertmanager_that_its_rule_has_just_dropped():
    world = world_with_pager("alertmanager")
    async with term(world) as outbox:
        flap(world, outbox, "firing")
        await sleep(2)
        world.put("r", by=("host",), notify=("chat",), **BURSTS)
        await sleep(2)
        outbox.forget({("r", ("acme",))})
        await sleep(3)

    assert requests(world, "alertmanager") == ["open", "end"]


@pytest.mark.slow
@KINDS
@in_virtual_time
async def test_a_successor_ends_an_alert_that_its_predecessor_has_opened_but_could_not_store(kind):
    async with AlertWorld() as world:
        world.receivers.pace, world.is_full = services()[kind].limits, True
        world.define("r", "boom", by="host", above=1, window="4s")
        world.post_from("acme", "boom", count=2)
        await sleep(4)
        world.kill("c")
        await sleep(10)
        world.is_full = False
        world.start("c")
        await sleep(5)

        assert ["open", "event", "end"] == requests(world, kind)


@pytest.mark.slow
@in_virtual_time
async def test_an_alert_that_the_other_side_of_a_split_has_sent_again_is_ended_again():
    world = world_with_pager("alertmanager")
    async with term(world) as first:
        flap(world, first, "firing")
        await sleep(2)
    async with term(world, reads=False) as isolated:
        async with term(world) as other:
            flap(world, other, "resolved")
            await sleep(62)
        assert "open" == requests(world, "alertmanager")[-1]
        await isolated.read()
        await sleep(17)

    assert "end" == requests(world, "alertmanager")[-1]
