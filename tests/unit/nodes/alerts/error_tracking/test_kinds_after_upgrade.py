"""After an upgrade, a rule for new kinds learns the known ones again, from the lines that it had already judged."""

from asyncio import sleep
from contextlib import contextmanager
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from common.alerts.migrations import rule_encoding
from common.alerts.migrations.earlier_rules import as_replacement
from common.alerts.migrations.rule_encoding import RULES
from common.alerts.rules import RuleEntry, RuleKind
from common.query.error_tracking import exception_dimensions, kind_details
from nodes.alerts.error_tracking.new_message_kinds import NewKinds
from nodes.alerts.error_tracking.resolved_error_regressions import RegressionWatch
from nodes.alerts.migrations import kind_details as details_migration
from nodes.query.evaluation import masked_message_patterns
from nodes.query.evaluation.error_tracking import error_dimensions, message_kinds
from tests.support.alert_world import AlertWorld, now_ms
from tests.support.exceptions import python
from tests.support.nodes.new_kinds import HOUR_MS, restart
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.evaluation import parsed_rule

KNOWN = [python("ValueError: no", "total"), "BankError: the till is shut", 'cannot search for "red shoes"']


STORED = NewKinds.stored


def stored_by_another_release(condition):
    return replace(STORED(condition), release="0.10.0", regressions=None)


def kinds_by_text(batch, mask, _spelling):
    features, cause_forms, indices = error_dimensions.features(batch, mask, exception_dimensions.features_of)

    def join(form, index):
        return exception_dimensions.kind_text(form, cause_forms[index], features[index])

    return masked_message_patterns.joined(masked_message_patterns.of_batch(batch, mask), indices, join)


@contextmanager
def previous_release(monkeypatch, flags):
    """Rules are stored with these flags, and the evaluator tells messages apart by their text, without marks."""
    with monkeypatch.context() as patch:
        patch.setitem(rule_encoding._FLAGS_OF_NEW_RULES, RuleKind.NEW, flags)
        patch.setattr(NewKinds, "stored", stored_by_another_release)
        patch.setattr(RegressionWatch, "check", AsyncMock(return_value=[]))
        patch.setattr(message_kinds, "of_batch", kinds_by_text)
        yield


def stop(world):
    hosts = sorted(world.services)
    for host in hosts:
        world.kill(host)
    return hosts


def reported_kinds(world):
    kinds = (dict(content.notification.values)["record_kind"] for content in world.receivers.received["ops"])
    return [kind_details.split(kind)[0] for kind in kinds]


@pytest.mark.parametrize("flags", [(), ("per_frame",), ("per_kind",)])
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_judged_errors_stay_quiet_and_those_that_came_during_the_upgrade_are_reported(monkeypatch, flags):
    async with AlertWorld() as world:
        for text in KNOWN:
            world.post(text, time_ms=now_ms() - HOUR_MS)
        with previous_release(monkeypatch, flags):
            world.define("r", "*", new="1d")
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
        with previous_release(monkeypatch, ()):
            world.define("r", "*", new="1d", cooldown="5m")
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


@pytest.mark.parametrize("flags", [(), ("per_frame",), ("per_kind", "skip_ignored")])
def test_a_stored_rule_keeps_its_flags_for_the_previous_release(monkeypatch, flags):
    rule = parsed_rule("x", new="1d")
    with previous_release(monkeypatch, flags):
        text = RULES.encode(RuleEntry(name="r", version="1", rule=rule))

    [(entry, _)] = RULES.decode([text])

    assert as_replacement(rule, entry) == entry.rule
    assert RULES.encode(entry) == text
    assert text != RULES.encode(replace(entry, rule=rule))


@in_virtual_time
async def test_known_errors_stay_quiet_when_another_release_classifies_them(monkeypatch):
    """The requests of a rule may go to any logging node, and one of 0.10.0 reports kinds without their details."""
    as_asked = details_migration.as_asked

    def without_details(watch, result):
        return as_asked(replace(watch, knows_details=False), result)

    def crash(helper):
        frames = "java.net.Socket.read(S.java:1)", f"a.Http.{helper}(Http.java:2)", "a.Pay.run(Pay.java:3)"
        world.post("\n\tat ".join(["failed\nBankError: shut", *frames]))

    async with AlertWorld() as world:
        world.define("r", "failed", new="1d", cooldown="0s")
        await sleep(2)
        crash("get")
        await sleep(8)
        monkeypatch.setattr(details_migration, "as_asked", without_details)
        crash("get")
        crash("put")
        await sleep(8)

    assert reported_kinds(world) == ["BankError at Http.java:get", "BankError at Http.java:put"]
