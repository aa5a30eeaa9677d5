"""An edit that appends a dimension to a rule for new kinds keeps what it knows, its mutes, and every new error."""

from asyncio import sleep

import pytest

from tests.support.alert_world import AlertWorld, now_ms
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.usefixtures("one_host")

RULE = {"new": "30d", "by": "@service"}
SUBDIVIDED = RULE | {"by": "@service,@record(environment)"}


def told(world):
    """The group and the kind of each notification."""
    sent = {content.notification.id: content.notification for content in world.receivers.received["ops"]}
    return sorted((*made.group, dict(made.values).get("record_kind")) for made in sent.values())


async def restart(world):
    for host in [*world.services]:
        await world.stop(host)
    world.power_on()
    await sleep(45)


async def know_two_errors(world):
    """The rule knows "disk failed" only from its memory, and "relay has failed" from the log, in staging."""
    world.post("disk failed", service="shop", env="production", time_ms=now_ms() - 7_200_000)
    world.post("relay has failed", service="shop", env="staging", time_ms=now_ms() - 60_000)
    await sleep(0.1)
    world.define("r", "failed", **RULE)
    await sleep(4)
    await world.expire(now_ms() - 3_600_000)


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.slow)])
@in_virtual_time
async def test_known_errors_stay_known_but_one_from_staging_is_new_in_production(restarts):
    async with AlertWorld() as world:
        await know_two_errors(world)
        if restarts:
            await restart(world)
        world.define("r", "failed", **SUBDIVIDED)
        await sleep(0.1)
        for environment in ("staging", "production"):
            for text in ("disk failed", "relay has failed"):
                world.post(text, service="shop", env=environment)
            await sleep(5)
            if restarts:
                await restart(world)
        world.post("disk failed", service="mail", env="production")
        await sleep(4)

    assert [("mail", "production", "disk failed"), ("shop", "production", "relay has failed")] == told(world)


@pytest.mark.slow
@pytest.mark.parametrize(("query", "is_known"), [("failed -env=staging", True), ("disk OR relay", False)])
@in_virtual_time
async def test_a_narrower_query_keeps_what_the_log_has_lost_and_another_query_starts_anew(query, is_known):
    async with AlertWorld() as world:
        await know_two_errors(world)
        await restart(world)
        world.define("r", query, **RULE)
        await sleep(4)
        world.post("disk failed", service="shop", env="production")
        await sleep(4)

    assert ([] if is_known else [("shop", "disk failed")]) == told(world)


@in_virtual_time
async def test_errors_just_before_and_after_the_edit_are_reported_once_and_mutes_hold_them():
    async with AlertWorld() as world:
        world.define("r", "failed", **RULE)
        await sleep(2)
        world.mute("r", 600, ("mail",))
        for service in ("shop", "mail"):
            world.post("disk failed", service=service, env="production")
        world.define("r", "failed", **SUBDIVIDED)
        for service in ("shop", "mail"):
            world.post("relay has failed", service=service, env="production")
        await sleep(5)
        world.post("disk failed", service="shop", env="production")
        await sleep(4)
        assert [("shop", "disk failed"), ("shop", "production", "relay has failed")] == told(world)

        world.mute("r", 0, ("mail",))
        await sleep(4)
        assert [("mail", "disk failed"), ("mail", "production", "relay has failed")] == told(world)[:2]
