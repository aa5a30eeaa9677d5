"""The rule `failed-units` of setup: how often it reports, and what it tells people."""

import json
from asyncio import sleep, timeout

import pytest

from common import ids
from common.alerts.destinations import unit_failure_text
from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.protocol.log_message import Message
from common.query.values.text_normalisation import FAILED_UNIT
from tests.support.alert_world import AlertWorld
from tests.support.nodes.new_kinds import told
from tests.support.virtual_time import in_virtual_time

FAILED = ("Failed with result 'exit-code'.", {FAILED_UNIT: "shop.service", "result": "exit-code"})
EXITED = ("Main process exited, code=exited, status=3/NOTIMPLEMENTED", {})
KILLED = ("Main process exited, code=killed, status=9/KILL", {})
STARTED = ("Started shop.service.", {"action": "Started"})
STOPPING = ("Stopping shop.service...", {"action": "Stopping"})
RESTART = [("Scheduled restart job, restart counter is at 1.", {}), STARTED]
NOT_STARTED = ("Failed to start shop.service.", {"action": "Failed to start"})
REFUSED = [("Start request repeated too quickly.", {}), FAILED, NOT_STARTED]


@pytest.mark.parametrize(
    ("history", "words"),
    [
        ([KILLED, FAILED], "(killed by signal KILL); probably down"),
        ([KILLED, STARTED, FAILED], "(exit-code)"),
        ([EXITED, FAILED, NOT_STARTED], "(exit status 3); one run"),
        ([STOPPING, EXITED, FAILED, NOT_STARTED], "after a stop (exit status 3); probably down"),
        ([EXITED, FAILED, *RESTART], "running again"),
        ([FAILED, ("Started shop.service.", {"action": "Started", "_PID": "900"})], "probably down"),
        ([EXITED, FAILED, *RESTART] * 3, "crash loop (exit status 3): 3 failures"),
        ([FAILED, *RESTART] * 4 + [FAILED, *REFUSED], "5 times in 12 s (exit-code); it is down: systemd has given up"),
    ],
)
def test_the_lines_of_systemd_tell_how_bad_a_failure_is(history, words):
    lines = [Message(ids.new_id(), text, json.dumps(fields)) for text, fields in history]
    failure = lines[history.index(FAILED)]

    assert words in unit_failure_text.described(failure, lines).summary
    assert unit_failure_text.described(failure, []) is None


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_people_learn_of_a_restart_but_not_of_erased_lines_or_other_units_and_other_rules_do_not_wait():
    async def post(line, unit="shop.service", host="web-1"):
        await sleep(0.01)
        return world.post(line[0], **line[1], unit=unit, _HOSTNAME=host, SYSLOG_IDENTIFIER="systemd")

    async with AlertWorld() as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.define("r", f"{FAILED_UNIT}=*", new="10m")
        world.put("other")
        await sleep(4)
        erased = await post(KILLED)
        await post(EXITED, unit="cart.service")
        await post(EXITED, host="web-2")
        await post(FAILED)
        await sleep(8)
        await post(STARTED)
        world.erase(erased)
        world.post("boom")
        await sleep(10)
        other, crash = world.receivers.received["ops"]

    assert "other" == other.rule.name
    assert "web-1: shop.service failed (exit-code); it is running again" == heading([crash])
    assert "none for 10 min" in NoticeLayout().body([crash])


@pytest.mark.parametrize(
    ("is_killed", "waited_s"),
    [(True, 1), pytest.param(True, 11, marks=pytest.mark.slow), pytest.param(False, 1, marks=pytest.mark.slow)],
)
@in_virtual_time
async def test_a_failover_while_a_failure_waits_for_a_restart_neither_loses_nor_doubles_it(is_killed, waited_s):
    def post(line):
        world.post(line[0], **line[1], unit="shop.service", _HOSTNAME="web-1", SYSLOG_IDENTIFIER="systemd")

    async with AlertWorld() as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.define("r", f"{FAILED_UNIT}=*", new="10m")
        await sleep(4)
        post(FAILED)
        async with timeout(10):
            while not world.report("r").last_fired_ms:
                await sleep(0.1)
        post(STARTED)
        await sleep(waited_s)
        [evaluator] = world.evaluators()
        if is_killed:
            world.kill(evaluator)
        else:
            await world.stop(evaluator)
        assert not world.receivers.attempts["ops"]

        await sleep(30)
        [crash] = world.receivers.received["ops"]
        world.start(evaluator)
        await sleep(30)

    assert [crash] == world.receivers.received["ops"]
    assert "running again" in heading([crash])


@pytest.mark.slow
@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_a_crash_loop_is_reported_once_and_a_later_crash_again():
    async def crash(pause_s):
        world.post("shop.service: Failed with result 'signal'.", **{FAILED_UNIT: "shop.service"})
        await sleep(pause_s)

    async with AlertWorld() as world:
        world.define("r", f"{FAILED_UNIT}=*", new="10m")
        await sleep(4)
        for pause_s in (1, 300, 300, 300, 610):
            await crash(pause_s)
        assert 1 == len(told(world))

        await crash(6)
        assert 2 == len(told(world))


@pytest.mark.usefixtures("one_host")
@in_virtual_time
async def test_each_container_is_reported_once_by_its_name_and_without_the_wait_for_systemd():
    async with AlertWorld() as world:
        world.receivers.pace = world.receivers.pace._replace(is_for_people=True)
        world.define("r", f"{FAILED_UNIT}=*", new="10m")
        await sleep(4)
        for _ in range(3):
            world.post("container died", exit_status=1, restarted=True, **{FAILED_UNIT: "container web"})
            await sleep(2)
        [loop] = world.receivers.received["ops"]
        world.post("Memory cgroup out of memory: Killed process 81 (java)", **{FAILED_UNIT: "container db"})
        await sleep(60)

    _, kill = world.receivers.received["ops"]
    assert "container web failed (exit status 1); its restart policy" in heading([loop])
    assert "exit_status" not in NoticeLayout().body([loop])
    assert "container db failed (out of memory)" in heading([kill])
