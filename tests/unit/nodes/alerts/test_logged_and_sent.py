"""An exception that a program both logs and sends to Sentry's SDK is one notification."""

from asyncio import sleep

import pytest

from common.formats import sentry_fields as names
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

TRACE = "TypeError: no cart\n    at total (/app/cart.js:3:43)"
EVENT = {names.FINGERPRINT: "{{ default }}", names.PLATFORM: "node", names.FRAME: "cart.js:total"}
RULE = {"new": "1h", "per_kind": True, "regressions": True, "by": ["@service", "@record(environment)"]}

pytestmark = pytest.mark.usefixtures("one_host")


def log(world, **fields):
    world.post(TRACE, service="shop", level="error", **fields)


def send(world, environment="staging"):
    fields = EVENT | {names.STACKTRACE: TRACE, names.ENVIRONMENT: environment}
    world.post("TypeError: no cart", service="shop", level="error", **fields)


def send_log(world):
    fields = {names.SDK: "sentry.javascript.node 11.0.0", names.STACKTRACE: TRACE, names.ENVIRONMENT: "staging"}
    world.post("cannot pay", service="shop", level="error", **fields)


def environments(world):
    sent = {content.notification.id: content.notification for content in world.receivers.received["ops"]}
    return [notification.group[1] for notification in sent.values()]


@pytest.mark.parametrize(
    ("first", "second", "pause_s", "reported"),
    [(log, send, 0, "staging"), (send, log, 8, "staging"), (log, send, 8, None), (send_log, log, 0, "staging")],
    ids=["together", "sent first", "logged first", "the SDK's log"],
)
@in_virtual_time
async def test_it_is_new_once_although_only_the_event_names_an_environment(first, second, pause_s, reported):
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        first(world)
        await sleep(pause_s)
        second(world)
        await sleep(8)
        assert [reported] == environments(world)

        send(world, "production")
        await sleep(8)
        assert [reported, "production"] == environments(world)


@in_virtual_time
async def test_it_is_back_once():
    async with AlertWorld() as world:
        log(world)
        send(world)
        await sleep(0.1)
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        world.mark("TypeError at cart.js:total: no cart", "shop", "resolved")
        await sleep(0.1)
        log(world)
        send(world)
        await sleep(8)
        assert 1 == len(environments(world))


@in_virtual_time
async def test_a_line_of_another_environment_is_reported_too():
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        send(world)
        log(world, env="production")
        await sleep(8)
        assert ["production", "staging"] == sorted(environments(world))
