"""A rule for new kinds after an upgrade that has corrected the kinds of known bugs."""

from asyncio import sleep

import pytest
from msgspec.structs import replace

from common.query.reducers.seen_message_kinds import GroupForm
from nodes.alerts.conditions.new_message_kinds import NewKinds
from nodes.alerts.conditions.state import StoredKinds, digest
from tests.support.alert_world import AlertWorld, now_ms
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.test_new_message_kinds import HOUR_MS, restart, told


def ruby(function):
    return f"boom\ncart.rb:9:in 'Integer#/': divided by 0 (ZeroDivisionError)\n\tfrom cart.rb:9:in 'Cart#{function}'"


def rust(function, message):
    return (
        f"boom\nthread 'main' panicked at src/cart.rs:4:7:\n{message}\nstack backtrace:\n"
        "   0: rust_begin_unwind\n             at /rustc/90b35a62/library/std/src/panicking.rs:665:5\n"
        f"   1: shop::{function}\n             at ./src/cart.rs:4:7"
    )


TIMEOUT = (
    'boom\n  File "/app/bank.py", line 1, in call\nasyncio.exceptions.CancelledError\n\n'
    'The above exception was the direct cause:\n\n  File "/app/bank.py", line 1, in call\nTimeoutError'
)
# The known bugs, from the oldest to the newest. Retention has left only the last one.
KNOWN = [
    TIMEOUT,
    ruby("average"),
    "boom\nError: no\n    at pay (/app/cart.js:1:2) {\n  [cause]: 'busy'\n}",
    "boom\n** (KeyError) key :price not found\n    cart.ex:6: Cart.total/1",
    rust("total", "attempt to divide by zero"),
]
# What a rule of release 0.6.0 has stored for them, without and with `per_frame`
DIGESTS = {
    False: ["b19ca853f860", "549a1c6551e2", "21c848170a0f", "dcb0da7f4c52", "972c992861a9"],
    True: ["a50740ce9e86", "fb61a4251fc9", "25a476a7b3da", "dcb0da7f4c52", "94230934d7ae"],
}


@pytest.mark.parametrize("per_frame", [pytest.param(False, marks=pytest.mark.slow), True])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_known_bugs_stay_quiet_and_new_ones_with_the_same_earlier_kind_are_reported(monkeypatch, per_frame):
    async with AlertWorld() as world:
        times_ms = [now_ms() - hours * HOUR_MS for hours in range(len(KNOWN), 0, -1)]
        for text, time_ms in zip(KNOWN, times_ms, strict=True):
            world.post(text, time_ms=time_ms)
        earlier = StoredKinds(dict(zip(DIGESTS[per_frame], times_ms, strict=True)), is_complete=True)
        with monkeypatch.context() as patch:
            patch.setattr(NewKinds, "stored", lambda condition: replace(condition.whole_state(), kinds=earlier))
            world.define("r", "boom", new="1d", per_frame=per_frame)
            await sleep(4)
            await world.expire(times_ms[-1])

        for texts in (KNOWN[:2], KNOWN):  # The others recur only after this release has stored the state too.
            await restart(world)
            for text in texts:
                world.post(text)
            await sleep(6)
        assert [] == told(world)

        world.post(rust("charge", "index out of bounds"))
        world.post(ruby("discount"))  # only its frame is new
        await sleep(6)
        assert len(told(world)) == (2 if per_frame else 1)


def php(function):
    return (
        r"boom 'PHP message: PHP Fatal error:  Uncaught RuntimeException: gap in /srv/admin.php:4\nStack trace:\n"
        rf"#0 /srv/admin.php(20): {function}()\n#1 {{main}}\n  thrown in /srv/admin.php on line 4'"
    )


@pytest.mark.parametrize("is_expired", [True, pytest.param(False, marks=pytest.mark.slow)])
@pytest.mark.parametrize("option", ["per_kind", pytest.param("per_frame", marks=pytest.mark.slow)])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_known_bug_with_an_escaped_trace_stays_quiet(monkeypatch, option, is_expired):
    async with AlertWorld() as world:
        time_ms = now_ms() - HOUR_MS
        world.post(php("invoice"), time_ms=time_ms)
        earlier = StoredKinds({"d1686eaeffa0": time_ms}, is_complete=True, reader=1)  # of release 0.7.0
        with monkeypatch.context() as patch:
            patch.setattr(NewKinds, "stored", lambda condition: replace(condition.whole_state(), kinds=earlier))
            world.define("r", "boom", new="1d", **{option: True})
            await sleep(4)
            if is_expired:
                await world.expire(time_ms + 1)
        await restart(world)

        world.post(php("invoice"))
        await sleep(6)
        assert [] == told(world)

        world.post(php("stock"))
        await sleep(6)
        assert 1 == len(told(world))


@pytest.mark.parametrize("is_expired", [True, pytest.param(False, marks=pytest.mark.slow)])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_known_bug_without_frames_stays_quiet_and_one_that_hid_behind_it_is_reported(monkeypatch, is_expired):
    async with AlertWorld() as world:
        time_ms = now_ms() - HOUR_MS
        world.post("boom BankError: the till is shut", time_ms=time_ms)
        earlier = StoredKinds({digest(GroupForm((), "", "BankError")): time_ms}, is_complete=True, reader=2)  # of 0.9.0
        with monkeypatch.context() as patch:
            patch.setattr(NewKinds, "stored", lambda condition: replace(condition.whole_state(), kinds=earlier))
            world.define("r", "boom", new="1d", per_kind=True)
            await sleep(4)
            if is_expired:
                await world.expire(time_ms + 1)
        await restart(world)

        world.post("boom BankError: the till is shut")
        await sleep(6)
        assert not told(world)

        world.post("boom BankError: backdrop click")
        await sleep(6)
        assert len(told(world)) == 1
