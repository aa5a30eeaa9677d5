"""After an upgrade, a rule for new kinds learns the known ones again, from the lines that it had already judged."""

from asyncio import sleep
from contextlib import contextmanager
from unittest.mock import AsyncMock, patch

import pytest
from msgspec.structs import replace

from common import ids
from common.error_tracking.known_kinds import GroupForm
from common.query.error_tracking import kind_details
from facade.alerts import stored_rule_entries
from nodes.alerts.conditions.state import digest
from nodes.alerts.error_tracking.new_message_kinds import NewKinds
from nodes.alerts.error_tracking.resolved_error_regressions import RegressionWatch
from tests.support.alert_world import AlertWorld, now_ms
from tests.support.exceptions import python
from tests.support.nodes.new_kinds import HOUR_MS, restart
from tests.support.virtual_time import in_virtual_time

KNOWN = [python("ValueError: no", "total"), "BankError: the till is shut", 'cannot search for "red shoes"']
# The form under which a rule without `per_kind` knew the traceback of `KeyError: 'vat'`.
TEXT_OF_VAT = "error request failed traceback (most recent call last): keyerror: 'vat'  keyerror: 'vat'\tKeyError\nvat"


@contextmanager
def earlier_release(monkeypatch, known_texts):
    """The evaluator reads no marks, and stores other forms than today's. `known_texts` has the times of its forms."""
    stored_today = NewKinds.stored

    def stored(condition):
        state = stored_today(condition)
        groups = [replace(group, group=(f"the text of {group.group[-1]}",)) for group in state.groups if group.group]
        groups += [group for group in state.groups if not group.group]
        last_ms = {digest(GroupForm.of((text,))): time_ms for text, time_ms in known_texts.items()}
        kinds = replace(state.kinds, last_ms=last_ms)
        return replace(state, groups=groups, kinds=kinds, release="0.10.0", regressions=None)

    with monkeypatch.context() as context:
        context.setattr(NewKinds, "stored", stored)
        context.setattr(RegressionWatch, "check", AsyncMock(return_value=[]))
        yield


def define(world, *, knew_texts, **options):
    with_rule = stored_rule_entries.with_rule
    with patch.object(stored_rule_entries, "with_rule", lambda *args: replace(with_rule(*args), knew_texts=knew_texts)):
        world.define("r", "*", new="1d", **options)


def stop(world):
    hosts = sorted(world.services)
    for host in hosts:
        world.kill(host)
    return hosts


def reported_kinds(world):
    kinds = (dict(content.notification.values)["record_kind"] for content in world.receivers.received["ops"])
    return [kind_details.split(kind)[0] for kind in kinds]


@pytest.mark.parametrize("knew_texts", [True, False])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_judged_errors_stay_quiet_and_those_that_came_during_the_upgrade_are_reported(monkeypatch, knew_texts):
    async with AlertWorld() as world:
        for text in KNOWN:
            world.post(text, time_ms=now_ms() - HOUR_MS)
        with earlier_release(monkeypatch, {}):
            define(world, knew_texts=knew_texts)
            await sleep(4)
            hosts = stop(world)

        world.post(python("ValueError: no", "refund"))
        world.post(python("ValueError: no", "ship"), time_ms=now_ms() - HOUR_MS)  # from a late shipper
        for text in KNOWN:
            world.post(text)
        for host in hosts:
            world.start(host)
        await sleep(20)
        await restart(world)
        for text in KNOWN:
            world.post(text)
        await sleep(6)

        assert sorted(reported_kinds(world)) == ["ValueError at cart.py:refund: no", "ValueError at cart.py:ship: no"]


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_waiting_error_is_reported_but_no_erased_one_and_no_earlier_regression(monkeypatch):
    async with AlertWorld() as world:
        lost = world.post(python("KeyError: 'vat'", "tax"), time_ms=now_ms() - 2 * HOUR_MS)
        world.post("disk failed", service="shop", time_ms=now_ms() - HOUR_MS)
        with earlier_release(monkeypatch, {TEXT_OF_VAT: ids.time_ms(lost)}):
            define(world, knew_texts=True, cooldown="5m")
            await sleep(2)
            world.mark("disk failed", "shop", "resolved")
            await sleep(2)
            world.post("disk failed", service="shop")
            world.post("the first error begins a cooldown")
            await sleep(10)
            world.post(python("ValueError: no", "refund"))
            await sleep(70)
            hosts = stop(world)
        world.receivers.received["ops"].clear()
        world.erase(lost)

        for host in hosts:
            world.start(host)
        await sleep(20)
        world.post(python("KeyError: 'vat'", "tax"))
        await sleep(700)

        assert reported_kinds(world) == ["ValueError at cart.py:refund: no"]
