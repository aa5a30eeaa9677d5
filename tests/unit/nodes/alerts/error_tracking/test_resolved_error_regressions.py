"""A rule for new kinds reports a resolved kind once when it is back."""

import json
from asyncio import sleep

import pytest

from common.error_tracking.marks.mark_storage import MarkScope, StoredMark
from common.error_tracking.marks.message_kind_hashes import hash_of, wildcards_of
from common.ids import first_id
from common.protocol.log_message import Message
from common.query.values.text_normalisation import FAILED_UNIT
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import MatchRange
from nodes.alerts.error_tracking import resolved_error_regressions
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

RULE = {"new": "1h", "by": "@service"}


def told(world, rule="r"):
    """Whether each notification says that its kind is back, and its count. A repeated delivery counts once."""
    sent = {content.notification.id: content.notification for content in world.receivers.received["ops"]}
    return [("resolved_at" in dict(made.values), made.count) for made in sent.values() if made.rule == rule]


async def resolve_known_error(world, **options):
    for service in ("shop", "mail"):
        world.post("disk failed", service=service)
    await sleep(0.1)
    world.define("r", "failed", **RULE | options)
    await sleep(2)
    world.mark("disk failed", "shop", "resolved")
    await sleep(0.1)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_only_a_later_line_of_the_service_is_reported_and_once_for_each_resolution():
    async with AlertWorld() as world:
        await resolve_known_error(world)
        world.post("disk failed", service="mail")
        world.post("disk failed", service="shop", time_ms=world.clock_ms("c") - 1_000)
        await sleep(4)
        assert [] == told(world)

        for _ in range(2):
            world.post("disk failed", service="shop", count=3, time_ms=world.clock_ms("c") - 3_000)
            await sleep(4)
        assert [(True, 3)] == told(world)

        world.mark("disk failed", "shop", "resolved")
        await sleep(0.1)
        world.post("disk failed", service="shop")
        await sleep(4)
        assert [(True, 3), (True, 1)] == told(world)


@pytest.mark.parametrize("apart_s", [0, pytest.param(4, marks=pytest.mark.slow)])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_crash_that_two_services_log_is_back_once_but_another_error_once_for_each(apart_s):
    services = ("kernel", "systemd")
    async with AlertWorld() as world:
        world.define("units", f"{FAILED_UNIT}=*", **RULE | {"by": "@host"})
        world.define("r", "disk", **RULE)
        await sleep(2)
        for service in services:
            for kind in ("shop.service failed", "cart.service failed", "disk failed"):
                world.mark(kind, service, "resolved")
        await sleep(0.1)
        for service in services:
            for unit in ("shop.service", "cart.service"):
                world.post("out of memory", service=service, **{FAILED_UNIT: unit})
            world.post("disk failed", service=service)
            await sleep(apart_s)
        await sleep(6)

    assert [(True, 1)] * 2 == told(world, "units")
    assert [(True, 1)] * 2 == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_ignored_kind_is_not_back_even_if_a_resolution_fits_it():
    async with AlertWorld() as world:
        await resolve_known_error(world)
        world.mark("<*> failed", "shop", "ignored")
        await sleep(0.1)
        world.post("disk failed", service="shop")
        await sleep(4)

    assert [] == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_regression_counts_only_the_lines_after_its_own_resolution():
    async with AlertWorld() as world:
        await resolve_known_error(world)
        world.post("disk failed", service="mail", count=5)
        await sleep(0.1)
        world.mark("disk failed", "mail", "resolved")
        world.post("disk failed", service="mail")  # in the millisecond of the resolution
        await sleep(0.1)
        world.post("disk failed", service="mail", count=2)
        await sleep(4)

    assert [(True, 2)] == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_regression_during_a_cooldown_is_reported_after_it():
    async with AlertWorld() as world:
        await resolve_known_error(world, cooldown="10s")
        world.post("payment has failed", service="shop")
        await sleep(3)
        world.post("disk failed", service="shop")
        await sleep(4)
        assert [(False, 1)] == told(world)

        await sleep(8)
        assert [(False, 1), (True, 1)] == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_kind_is_back_long_after_its_resolution_and_a_restart_does_not_repeat_that():
    async with AlertWorld() as world:
        await resolve_known_error(world)
        world.mark("<*> is stuck", "shop", "resolved")
        world.post("disk failed", service="mail")  # This makes the rule read the marks.
        await sleep(4)
        world.post("payment has failed", service="shop")
        world.post("disk failed", service="shop")
        await sleep(4)
        assert [(False, 1), (True, 1)] == sorted(told(world))

        (host,) = world.evaluators()
        await world.stop(host)
        world.start(host)
        world.post("disk failed", service="shop")
        await sleep(20)
        assert [host] == world.evaluators()
        assert [(False, 1), (True, 1)] == sorted(told(world))


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_many_regressions_at_once_are_each_reported_once(monkeypatch):
    monkeypatch.setattr(resolved_error_regressions, "REPORTED_AT_ONCE", 1)
    monkeypatch.setattr(resolved_error_regressions, "REMEMBERED_KINDS", 0)
    async with AlertWorld() as world:
        await resolve_known_error(world)
        world.mark("disk failed", "mail", "resolved")
        world.post("disk failed", service="web")  # This makes the rule read the marks.
        await sleep(4)
        for service, count in (("shop", 2), ("mail", 3)):
            world.post("disk failed", service=service, count=count)
            await sleep(0.1)
        await sleep(8)

    assert [2, 3] == sorted(count for is_back, count in told(world) if is_back)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_line_that_arrives_while_the_marks_are_checked_is_not_missed(monkeypatch):
    count = Tables.counts
    late_services = []

    async def count_slowly(*arguments):
        rows = await count(*arguments)
        if late_services:
            world.post("disk failed", service=late_services.pop())
            await sleep(3)
        return rows

    monkeypatch.setattr(Tables, "counts", count_slowly)
    async with AlertWorld() as world:
        await resolve_known_error(world)
        late_services.append("shop")
        world.post("disk failed", service="mail")
        await sleep(12)

    assert [(True, 1)] == told(world)


@pytest.mark.slow
@pytest.mark.parametrize("killed_after_s", [0, 0.05, 0.5, 2, 5])
@in_virtual_time
async def test_a_failover_and_an_edit_neither_lose_nor_repeat_a_regression(killed_after_s):
    async with AlertWorld() as world:
        await resolve_known_error(world)
        await sleep(70)
        world.post("disk failed", service="shop")
        await sleep(killed_after_s)
        world.kill(*world.evaluators())
        await sleep(30)
        assert [(True, 1)] == told(world)

        deliveries = len(world.receivers.received["ops"])
        world.define("r", "disk", **RULE)
        world.post("disk failed", service="shop")
        await sleep(70)
        assert deliveries == len(world.receivers.received["ops"])


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_forgotten_kind_is_back_and_not_also_new_and_waits_for_the_cooldown():
    async with AlertWorld() as world:
        await resolve_known_error(world, new="1m", cooldown="30s")
        await sleep(130)
        world.post("payment has failed", service="shop")
        await sleep(5)
        world.post("disk failed", service="shop")
        await sleep(15)
        assert [(False, 1)] == told(world)

        await sleep(70)
        assert [(False, 1), (True, 1)] == told(world)


@pytest.mark.parametrize(("by", "expected"), [("@service", 1), (["@service", "@record(environment)"], 2)])
@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_rule_that_is_grouped_by_environment_reports_a_return_once_in_each(by, expected):
    async with AlertWorld() as world:
        for environment in ("staging", "production"):
            world.post("disk failed", service="shop", env=environment)
        await resolve_known_error(world, by=by)
        for environment in ("staging", "staging", "production", "production", "staging"):
            world.post("disk failed", service="shop", env=environment)
            await sleep(4)

    assert [(True, 1)] * expected == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_only_a_new_release_in_its_environment_ends_a_resolution_for_the_next_release():
    async with AlertWorld() as world:
        world.post("disk failed", service="shop")
        await sleep(0.1)
        world.define("r", "failed", **RULE)
        await sleep(2)
        world.mark("disk failed", "shop", "resolved", environment="production", releases=["1.0.0"])
        await sleep(0.1)
        world.post("disk failed", service="shop", env="production", release="1.0.0")
        world.post("disk failed", service="shop", env="staging", release="1.1.0")
        await sleep(4)
        assert [] == told(world)

        for release in ("1.0.0", "1.1.0", "1.2.0"):
            world.post("disk failed", service="shop", env="production", release=release)
        await sleep(4)
        assert [(True, 2)] == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_regression_that_waits_for_a_cooldown_survives_a_restart():
    async with AlertWorld() as world:
        await resolve_known_error(world, cooldown="15s")
        world.post("payment has failed", service="shop")
        await sleep(3)
        world.post("disk failed", service="shop")
        await sleep(4)
        assert [(False, 1)] == told(world)

        (host,) = world.evaluators()
        await world.stop(host)
        world.start(host)
        await sleep(20)

    assert [(False, 1), (True, 1)] == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_return_is_reported_once_in_each_of_a_limited_number_of_environments(monkeypatch):
    monkeypatch.setattr(resolved_error_regressions, "REPORTED_ENVIRONMENTS", 2)
    async with AlertWorld() as world:
        for environment in ("staging", "production", "test"):
            world.post("disk failed", service="shop", env=environment)
        await resolve_known_error(world, by=["@service", "@record(environment)"])
        for environment, count in (("staging", 1), ("staging", 2), ("production", 3), ("test", 4)):
            world.post("disk failed", service="shop", env=environment, count=count)
            await sleep(3)

    assert [(True, 1), (True, 3)] == told(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_late_line_is_reported_although_another_resolution_is_newer_than_it():
    async with AlertWorld() as world:
        await resolve_known_error(world)
        between_resolutions_ms = world.clock_ms("c")
        await sleep(0.1)
        world.mark("disk failed", "mail", "resolved")
        world.post("disk failed", service="web")  # This makes the rule read the marks.
        await sleep(3)
        world.post("disk failed", service="shop", time_ms=between_resolutions_ms)
        await sleep(3)

    assert [1] == [count for is_back, count in told(world) if is_back]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_new_rule_does_not_report_a_return_that_happened_before_it_existed():
    async with AlertWorld() as world:
        world.mark("disk failed", "shop", "resolved")
        await sleep(0.1)
        world.post("disk failed", service="shop", count=5)
        await sleep(0.1)
        world.define("r", "failed", **RULE)
        await sleep(3)
        assert [] == told(world)

        world.post("disk failed", service="shop")
        await sleep(3)
        assert [(True, 1)] == told(world)


@pytest.mark.parametrize(
    ("topic", "resolved_ms", "is_covered"), [("default", 99, True), ("default", 100, False), ("staging", 99, False)]
)
def test_a_crash_ends_only_the_earlier_resolutions_in_its_own_topic(topic, resolved_ms, is_covered):
    def resolution(scope, at_ms):
        kind = "shop.service failed"
        return StoredMark(
            scope=scope,
            kind_hash=hash_of(kind),
            wildcards=wildcards_of(kind),
            state="resolved",
            author=None,
            at_ms=at_ms,
        )

    crash = Message(first_id(100), "out of memory", json.dumps({FAILED_UNIT: "shop.service"}))
    matches = MatchRange(1, (crash.id,), 100, 101)
    regression = resolved_error_regressions.Regression(
        resolution(MarkScope("default", "kernel"), 0), None, [], matches, crash
    )

    assert is_covered == regression.covers(resolution(MarkScope(topic, "systemd"), resolved_ms))
