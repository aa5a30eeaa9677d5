"""An ignore ends when its error surges, and rules respect the caller, route or host to which a mark is limited."""

from asyncio import sleep

import pytest

from common import ids
from common.client.replicated_objects import ObjectTable
from common.error_tracking.marks.mark_limits import MarkLimit
from common.error_tracking.marks.mark_storage import LIMITED_MARKS, MARKS, MarkEntry
from common.protocol.log_message import Message
from tests.support.alert_world import AlertWorld
from tests.support.virtual_time import in_virtual_time

MINUTE_MS = 60_000
CART = MarkLimit.of("route", "/cart")


def fail(world, count=1, text="disk failed", **members):
    world.post(text, max(world.services), count=count, **{"service": "shop", "level": "error"} | members)


def ignore(world, **members):
    world.mark("disk failed", "shop", "ignored", surge_lines=100, counts_only_errors=True, **members)


def has_surged(world):
    texts = (message.msg for message in world.logs[max(world.services)].between(internal=True))
    (entry,) = ObjectTable(LIMITED_MARKS, texts).entries.values()
    return entry.mark.surged_ms > 0


def told(world):
    """The count of each notification, with `ignored_at` or `resolved_at` if it has that."""
    sent = {content.notification.id: content.notification for content in world.receivers.received["ops"]}
    return [(made.count, *(name for name, _ in made.values if name.endswith("_at"))) for made in sent.values()]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_the_hundredth_line_ends_an_ignore_and_is_reported_once():
    async with AlertWorld() as world:
        fail(world, 5)
        await sleep(0.1)
        world.define("r", "disk", new="1h", by="@service")
        await sleep(2)
        ignore(world)
        await sleep(1)
        for others in ({}, {"service": "mail"}, {"level": "info"}, {"text": "no paper"}):
            fail(world, 99, **others)
        await sleep(10)
        assert not has_surged(world)
        assert told(world) == [(99,)]  # The kind is new in `mail`.

        fail(world)
        await sleep(10)
        assert has_surged(world)
        fail(world, 200)
        await sleep(10)
        assert told(world)[1:] == [(199, "ignored_at")]  # The rule also counts the lines of the level info.


@pytest.mark.parametrize(("apart_minutes", "surges"), [(58, True), (61, False)])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_an_hour_begins_at_any_minute_also_for_late_lines_and_without_a_rule(apart_minutes, surges):
    async with AlertWorld() as world:
        start_ms = world.clock_ms("c") - 600 * MINUTE_MS
        ignore(world, at_ms=start_ms)
        fail(world, 60, time_ms=start_ms + MINUTE_MS)
        await sleep(5)
        fail(world, 90)
        await sleep(5)
        fail(world, 10, time_ms=start_ms + 300 * MINUTE_MS)
        await sleep(5)
        fail(world, 40, time_ms=start_ms + (1 + apart_minutes) * MINUTE_MS)
        await sleep(5)
        assert has_surged(world) == surges


@in_virtual_time
async def test_the_next_evaluator_finds_the_surge_of_a_limited_ignore():
    async with AlertWorld() as world:
        await sleep(5)
        ignore(world, only=CART)
        await sleep(1)
        fail(world, 60, route="/cart")
        fail(world, 500, route="/pay")
        await sleep(8)
        assert not has_surged(world)

        world.kill(*world.evaluators())
        fail(world, 40, route="/cart")
        await sleep(30)
        assert has_surged(world)


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_rule_reports_what_a_limited_mark_leaves_open():
    async with AlertWorld() as world:
        world.define("r", "level=error", new="1h", by="@service")
        await sleep(2)
        for kind in ("disk failed", "no paper"):
            world.mark(kind, "shop", "ignored", only=CART)
        await sleep(0.1)
        fail(world, route="/cart")
        fail(world, 2, "no paper", route="/pay")
        await sleep(30)
        assert told(world) == [(2,)]

        world.mark("no paper", "shop", "resolved", only=MarkLimit.of("route", "/pay"))
        await sleep(0.1)
        fail(world, 3, "no paper", route="/search")
        await sleep(5)
        fail(world, 4, "no paper", route="/pay")
        await sleep(5)
        assert told(world) == [(2,), (4, "resolved_at")]

        fail(world, route="/cart")
        await sleep(30)
        fail(world, 5, route="/pay")
        await sleep(30)
        assert told(world)[2:] == [(5,)], "the ignored route must not make the kind known"


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_later_removal_in_another_topic_ends_an_ignore():
    """The previous release leaves this after a split."""
    async with AlertWorld() as world:
        ignore(world)
        world.define("r", "disk", new="1h", by="@service")
        await sleep(2)
        log = world.logs["c"]
        (name,) = ObjectTable(LIMITED_MARKS, (message.msg for message in log.between(internal=True))).entries
        version = ids.first_id(world.clock_ms("c"))
        log.append([Message(version, MARKS.encode(MarkEntry(name, version, None)), topic=MARKS.topic)])
        await sleep(1)

        fail(world)
        await sleep(10)
        assert told(world) == [(1,)]
