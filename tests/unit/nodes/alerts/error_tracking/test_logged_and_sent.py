"""An exception that a program both logs and sends to Sentry's SDK is one notification."""

from asyncio import sleep

import pytest

from common.error_tracking.logged_copies import WINDOW_MS
from common.error_tracking.marks.mark_limits import MarkLimit
from common.query.error_tracking import sentry_fields as names
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

TRACE = "TypeError: no cart\n    at total (/app/cart.js:3:43)"
EVENT = {names.FINGERPRINT: "{{ default }}", names.PLATFORM: "node", names.FRAME: "cart.js:total"}
KIND = "TypeError at cart.js:total: no cart"
RULE = {"new": "1h", "by": ["@service", "@record(environment)"]}

pytestmark = pytest.mark.usefixtures("one_host")


def log(world, **fields):
    world.post(TRACE, service="shop", level="error", **fields)


def send(world, environment="staging", release=""):
    fields = EVENT | {names.STACKTRACE: TRACE, names.ENVIRONMENT: environment, names.RELEASE: release}
    world.post("TypeError: no cart", service="shop", level="error", **fields)


def send_log(world):
    fields = {names.SDK: "sentry.javascript.node 11.0.0", names.STACKTRACE: TRACE, names.ENVIRONMENT: "staging"}
    world.post("cannot pay", service="shop", level="error", **fields)


def answer_500(world):
    world.post('"GET /cart HTTP/1.1" 500', service="shop", level="error", method="GET", path="/cart", status=500)


def crash_in_request(world):
    request = {names.REQUEST_METHOD: "GET", names.REQUEST_URL: "https://shop.example/cart"}
    fields = EVENT | request | {names.STACKTRACE: TRACE, names.ENVIRONMENT: "staging"}
    world.post("TypeError: no cart", service="shop", level="error", **fields)
    answer_500(world)


def environments(world):
    sent = {content.notification.id: content.notification for content in world.receivers.received["ops"]}
    return [notification.group[1] for notification in sent.values()]


@pytest.mark.sampled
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


@pytest.mark.parametrize(("access_lines", "notifications"), [(1, 1), (2, 2)])
@in_virtual_time
async def test_a_failed_request_is_reported_only_if_its_crash_does_not_explain_it(access_lines, notifications):
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        crash_in_request(world)
        for _ in range(access_lines - 1):
            answer_500(world)
        await sleep(40)
        assert notifications == len(environments(world))


@pytest.mark.slow
@pytest.mark.parametrize("pause_s", [30, 2.1 * WINDOW_MS / 1_000])
@in_virtual_time
async def test_an_outage_is_new_although_its_route_has_crashed_before(pause_s):
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        for _ in range(3):
            crash_in_request(world)
            await sleep(pause_s)
        assert ["staging"] == environments(world)

        for _ in range(2):
            answer_500(world)
            await sleep(40)
            assert ["staging", None] == environments(world)


@in_virtual_time
async def test_a_rule_that_matches_no_events_reports_a_crashed_request_once():
    async with AlertWorld() as world:
        world.define("r", "status>=500", **RULE)
        await sleep(2)
        for _ in range(2):
            crash_in_request(world)
            await sleep(40)
            assert [None] == environments(world)


@in_virtual_time
async def test_it_is_back_once():
    async with AlertWorld() as world:
        log(world)
        send(world)
        await sleep(0.1)
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        world.mark(KIND, "shop", "resolved")
        await sleep(0.1)
        log(world)
        send(world)
        await sleep(8)
        assert 1 == len(environments(world))


async def known_and_marked(world, state, rule=RULE, **members):
    send(world, "production", release="1.0")
    log(world)
    await sleep(0.1)
    world.define("r", "level>=error", **rule)
    await sleep(2)
    world.mark(KIND, "shop", state, **members)
    await sleep(0.1)


@pytest.mark.parametrize("event_delay_s", [0, 5])
@in_virtual_time
async def test_a_copy_does_not_bring_back_what_is_resolved_in_the_next_release(event_delay_s):
    async with AlertWorld() as world:
        await known_and_marked(world, "resolved", releases=["1.0"])
        send(world, "production", release="1.0")
        await sleep(event_delay_s)
        log(world)
        await sleep(5)
        assert [] == environments(world)

        log(world)
        send(world, "production", release="1.1")
        await sleep(8)
        assert ["production"] == environments(world)


@pytest.mark.sampled
@pytest.mark.parametrize("by", [RULE["by"], ["@service"]], ids=str)
@pytest.mark.parametrize(("members", "failures"), [({}, 5), ({"releases": ["1.0"]}, 3)], ids=str)
@in_virtual_time
async def test_a_regression_counts_each_failure_once(members, failures, by):
    async with AlertWorld() as world:
        await known_and_marked(world, "resolved", RULE | {"by": by}, **members)
        for release in ("1.0", "1.0", "1.1", "1.1", "1.1"):
            send(world, "production", release)
            log(world)
        await sleep(8)

        (content,) = world.receivers.received["ops"]
        assert (content.notification.occurrences or content.notification.count) == failures


@pytest.mark.slow
@pytest.mark.parametrize("members", [{"releases": ["1.0"]}, {"environment": "production"}, {}], ids=str)
@pytest.mark.parametrize("has_event", [True, False])
@in_virtual_time
async def test_a_line_waits_for_its_event_and_is_back_alone_if_none_comes(members, has_event):
    async with AlertWorld() as world:
        await known_and_marked(world, "resolved", **members)
        await sleep(125)
        log(world)
        await sleep(30)
        if has_event:
            send(world, "production", release="1.0")
        await sleep(100)

    with_event = [] if "releases" in members else ["production"]
    assert (with_event if has_event else [None]) == environments(world)


@in_virtual_time
async def test_the_copy_of_an_ignored_event_is_not_new():
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE | {"by": "@service"})
        world.mark(KIND, "shop", "ignored", environment="staging")
        await sleep(2)
        send(world)
        log(world)
        await sleep(8)
        assert not world.receivers.received["ops"]


@pytest.mark.parametrize(
    ("limit", "other_crashes", "is_reported"),
    [(("route", "/checkout"), 0, False), (("route", "/checkout"), 2, True), (("host", "node-7"), 0, False)],
    ids=str,
)
@in_virtual_time
async def test_a_limited_mark_silences_a_crash_with_its_copy_and_no_other(limit, other_crashes, is_reported):
    sent = EVENT | {names.STACKTRACE: TRACE, names.TRANSACTION: "/checkout", names.HOST: "3f2a9c1b7d10"}
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE | {"by": "@service"})
        world.mark(KIND, "shop", "ignored", only=MarkLimit.of(*limit))
        await sleep(2)
        world.post("TypeError: no cart", service="shop", level="error", **sent)
        await sleep(8 if limit[0] == "host" else 0)
        for _ in range(1 + other_crashes):
            log(world, hostname="node-7")
        await sleep(30)
        assert bool(world.receivers.received["ops"]) == is_reported


@in_virtual_time
async def test_the_copies_of_a_template_are_not_new_for_each_name():
    sent = EVENT | {names.TEMPLATE: "cannot sync the group %s", names.ENVIRONMENT: "staging"}
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        for name, event_delay_s in (("night shift", 0), ("all of the cooks", 4)):
            world.post(f"ERROR shop.sync cannot sync the group {name}", service="shop", level="error")
            await sleep(event_delay_s)
            world.post(f"cannot sync the group {name}", service="shop", level="error", **sent)
            await sleep(5)
        world.post("cannot sync the group that only logs", service="shop", level="error")
        await sleep(25)
        assert ["staging", None] == environments(world)


@pytest.mark.parametrize("message", ["charge the card: connection refused", "read stock: no such column: price"])
@in_virtual_time
async def test_an_error_of_go_is_new_once_although_its_line_has_no_trace(message):
    trace = f"*fmt.wrapError: {message}\nmain.fail(...)\n\t/srv/main.go:24"
    sent = EVENT | {names.PLATFORM: "go", names.FRAME: "main.go:fail", names.ENVIRONMENT: "staging"}
    sent |= {names.STACKTRACE: trace, names.EXCEPTION_MESSAGE: message}
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        world.post(f"*fmt.wrapError: {message}", service="shop", level="error", **sent)
        world.post("request failed", service="shop", level="error", err=message)
        await sleep(25)
        assert ["staging"] == environments(world)


@in_virtual_time
async def test_a_line_of_another_environment_is_reported_too():
    async with AlertWorld() as world:
        world.define("r", "level>=error", **RULE)
        await sleep(2)
        send(world)
        log(world, env="production")
        await sleep(8)
        assert ["production", "staging"] == sorted(environments(world))
