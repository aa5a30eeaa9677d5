"""Rules for new kinds report each failure once, however many paths and browsers there are."""

import itertools
from asyncio import sleep
from urllib.parse import parse_qs, urlsplit

import pytest

from common.alerts.destinations.web_ui_links import search_link
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

WORDS = ["".join(letters) for letters in itertools.product("ghkmnprstvw", repeat=3)]

pytestmark = pytest.mark.usefixtures("one_host")


def told(world):
    return [dict(content.notification.values).get("record_kind") for content in world.receivers.received["ops"]]


def ask(world, path, status, count=1):
    world.post("request completed", count=count, method="GET", path=path, status=status)


@in_virtual_time
async def test_another_status_path_or_code_is_new():
    def fail(code):
        world.post(f"request failed\nError: connect {code} 192.0.2.7:443\n    at call (/app/bank.js:9:11)")

    async with AlertWorld() as world:
        ask(world, "/cart/1", 500)
        ask(world, "/.env", 404)
        fail("ETIMEDOUT")
        await sleep(0.1)
        world.define("r", "request", new="1h")
        for _ in range(2):
            for path, status in (("/cart/2", 500), ("/cart/3", 504), ("/pay", 500), ("/backup", 404)):
                ask(world, path, status)
            fail("ETIMEDOUT")
            fail("ECONNREFUSED")
            await sleep(4)

        assert ["Error at bank.js:call (ECONNREFUSED)", "GET /cart/* 504", "GET /pay 500"] == sorted(told(world))
        content = world.receivers.received["ops"][told(world).index("GET /pay 500")]
        assert ['request @record(kind) = "GET /pay 500"'] == parse_qs(urlsplit(search_link("/", content)).query)["q"]


@pytest.mark.parametrize("status", [404, pytest.param(500, marks=pytest.mark.slow), 502])
@in_virtual_time
async def test_a_scanner_is_one_notification_and_hides_no_recurring_failure(status):
    async with AlertWorld() as world:
        world.define("r", "request", new="1h")
        await sleep(1)
        for start in range(0, 240, 60):
            for word in WORDS[start : start + 60]:
                ask(world, f"/{word}", status)
            if start:
                ask(world, "/pay", status)
            await sleep(4)

        assert [f"GET /<*> {status}", f"GET /pay {status}"] == told(world)


@pytest.mark.slow
@in_virtual_time
async def test_a_slow_scanner_and_further_slugs_stay_quiet_also_after_a_restart():
    async with AlertWorld() as world:
        world.define("r", "request", new="1h")
        await sleep(1)
        for number, word in enumerate(WORDS[:8]):
            ask(world, f"/{word}", (404, 403, 400)[number % 3])
            ask(world, f"/products/red-{word}", 500)
            await sleep(4)
            if number == 4:
                (host,) = world.services
                world.kill(host)
                world.start(host)
                await sleep(10)

        assert ["GET /ggg 404", "GET /products/red-ggg 500"] == sorted(told(world))
