"""After an upgrade, a rule for new kinds learns the known ones again, from the lines that it had already judged."""

from asyncio import sleep

import pytest
from msgspec.structs import replace

from common.alerts.migrations.rule_encoding import RULES
from nodes.alerts.conditions.state import StoredKinds
from nodes.alerts.error_tracking.new_message_kinds import NewKinds
from tests.support.alert_world import AlertWorld, now_ms
from tests.support.exceptions import python
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.error_tracking.test_new_message_kinds import HOUR_MS, restart, told

KNOWN = [python("ValueError: no", "total"), "BankError: the till is shut", 'cannot search for "red shoes"']


def stored_by_another_release(condition):
    """A state that claims to know all kinds, by digests that fit none of today's."""
    kinds = StoredKinds({"b19ca853f860": now_ms()}, is_complete=True)
    return replace(condition.whole_state(), kinds=kinds, release="0.10.0")


@pytest.mark.parametrize("option", ["per_frame", "per_kind"])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_judged_errors_stay_quiet_and_those_that_came_during_the_upgrade_are_reported(monkeypatch, option):
    async with AlertWorld() as world:
        for text in KNOWN:
            world.post(text, time_ms=now_ms() - HOUR_MS)
        with monkeypatch.context() as patch:
            encode = RULES.encode
            patch.setattr(RULES, "encode", lambda entry: encode(entry).replace("per_kind", option))
            patch.setattr(NewKinds, "stored", stored_by_another_release)
            world.define("r", "*", new="1d", per_kind=True)
            await sleep(4)
            hosts = sorted(world.services)
            for host in hosts:
                world.kill(host)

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

        kinds = {dict(content.notification.values)["record_kind"] for content in world.receivers.received["ops"]}
        assert world.rules()["r"].rule.per_kind
        assert kinds == {"ValueError at cart.py:refund: no", "ValueError at cart.py:ship: no"}
        assert len(told(world)) == 2
