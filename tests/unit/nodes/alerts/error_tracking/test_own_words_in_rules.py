"""A rule for new kinds tells apart the places that log one exception without a stack trace."""

import itertools
from asyncio import sleep

import pytest

from tests.support.alert_world import AlertWorld
from tests.support.nodes.new_kinds import restart
from tests.support.virtual_time import in_virtual_time

REASON = "KeyError: 'total'"

pytestmark = pytest.mark.usefixtures("one_host")


def reported_words(world):
    kinds = (dict(content.notification.values)["record_kind"] for content in world.receivers.received["ops"])
    return [kind.removeprefix("KeyError: total").removeprefix("; Logged as: ") for kind in kinds]


@in_virtual_time
async def test_each_place_is_reported_once_whatever_its_names():
    names = ["".join(letters) for letters in itertools.product("klmnop", repeat=3)]
    async with AlertWorld() as world:
        world.define("r", "*", new="1d", cooldown="0s")
        await sleep(4)
        for texts in (["cannot load the widget"], [f"sync {name}" for name in names[:100]]):
            for words in texts:
                world.post(f"{words}: {REASON}")
            await sleep(20)
        await restart(world)
        for words in ("cannot load the widget", f"sync {names[-1]}", "cannot charge the card"):
            world.post(f"{words}: {REASON}")
        await sleep(60)
        world.post(REASON)
        await sleep(20)

        assert reported_words(world) == ["cannot load the widget", "sync <*>", "cannot charge the card"]


@in_virtual_time
async def test_a_known_exception_makes_its_words_known_even_if_the_log_has_lost_it():
    async with AlertWorld() as world:
        world.define("r", "*", new="1d", cooldown="0s")
        await sleep(4)
        lost = world.post(REASON)
        await sleep(80)
        world.erase(lost)
        await restart(world)
        world.post(f"cannot charge the card: {REASON}")
        await sleep(60)

        assert reported_words(world) == [""]
