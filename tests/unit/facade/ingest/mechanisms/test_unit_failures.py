"""The failure of a unit is an error with the unit's name, and the end of a stop is not."""

import shlex

import pytest

from scripts.installer.host.default_alert_rules import RULES
from tests.support.facades.format_doors import NO_GUESSES, ROUTES, SENT, Doors
from tests.support.facades.unit_failures import NO_MEMORY, collect_singly, entry, failed_units

FAILED = "shop.service: Failed with result 'exit-code'."
TIMED_OUT = "shop.service: Failed with result 'timeout'."
STOPPING = "Stopping shop.service - The shop..."
STOPPED = "Stopped shop.service - The shop."
KILLING = "shop.service: State 'stop-sigterm' timed out. Killing."
CHOSEN = "oom-kill:constraint=CONSTRAINT_NONE,global_oom,task_memcg=/system.slice/shop.service,task=java,pid=81,uid=0"
KILLED = "Out of memory: Killed process 81 (java) total-vm:900000kB, anon-rss:800000kB"
SHOP = ["shop.service"]


@pytest.mark.parametrize("route", ROUTES)
def test_a_failure_is_an_error_by_every_route(system, route):
    assert SHOP * 25 == failed_units(Doors(system, "", "systemd").store(route, [FAILED] * 25))


@pytest.mark.parametrize(("toml", "expected"), [("", SHOP), (NO_GUESSES, [])])
def test_it_needs_the_setting_and_keeps_the_priority(system, toml, expected):
    messages = collect_singly(Doors(system, toml), [entry(FAILED)])

    assert expected == failed_units(messages)
    assert "4" == messages[0]["fields"]["PRIORITY"]


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        (["Unit shop.service entered failed state.", "shop.service failed."], SHOP),
        ([f"{unit}: {NO_MEMORY}" for unit in ("shop.service", "system.slice", "user@1000.service")], SHOP),
        (["shop.service: systemd-oomd killed 3 process(es) in this unit."], SHOP),
        ([STOPPING, FAILED, STOPPED], []),
        ([STOPPING, STOPPED, FAILED], SHOP),
        ([STOPPING.replace("shop", "cart"), FAILED], SHOP),
        (["shop.service: Main process exited, code=exited, status=143/n/a", FAILED], []),
        ([KILLING, TIMED_OUT], []),
        ([KILLING, FAILED], SHOP),
        (["shop.service: start operation timed out. Terminating.", KILLING, TIMED_OUT], SHOP),
        ([FAILED.replace("shop", "postgresql@15-main")], ["postgresql@15-main.service"]),
        ([FAILED.replace("shop", "sshd@7-192.0.2.1:22-192.0.2.9:4022")], ["sshd@*.service"]),
        ([FAILED.replace("shop", "run-u17")], ["run-*.service"]),
    ],
)
def test_lines_of_a_syslog_file(system, texts, expected):
    lines = [f"{SENT} web-1 systemd[1]: {text}" for text in texts]

    assert expected == failed_units(Doors(system, "", "syslog").store("file", lines))


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([f"a kernel: [ 20.5] {CHOSEN}", f"a kernel: [ 20.6] {KILLED}"], SHOP),
        ([f"a kernel: {CHOSEN}", f"b kernel: {KILLED}"], [None]),
        ([f"a systemd[1]: {STOPPING}", f"b systemd[1]: {FAILED}"], SHOP),
        ([f"a systemd[700]: {STOPPING}", f"a systemd[1]: {FAILED}"], SHOP),
        ([f"a chat[7]: {FAILED}"], []),
    ],
)
def test_only_the_lines_of_one_sender_belong_together(system, lines, expected):
    messages = Doors(system, "", "syslog").store("file", [f"{SENT} {line}" for line in lines])

    assert expected == failed_units(messages)


@pytest.mark.parametrize("field", ["UNIT", "USER_UNIT"])
@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        ([STOPPING, TIMED_OUT, "Stopped The shop."], []),
        ([FAILED, "shop.service: Scheduled restart job, restart counter is at 1.", STOPPED], SHOP),
        ([FAILED, "Started The shop.", STOPPED], SHOP),
    ],
)
def test_a_stop_is_recognised_across_requests(system, field, texts, expected):
    entries = [entry(text, **{field: "shop.service"}) for text in texts]

    assert expected == failed_units(collect_singly(Doors(system), entries))


def test_all_errors_of_a_crash_are_one_kind_and_each_unit_has_its_own(system):
    doors = Doors(system)
    entries = [
        entry(CHOSEN, 6, "kernel"),
        entry(KILLED, 3, "kernel"),
        entry("shop.service: Failed at step EXEC spawning /srv/shop: No such file or directory", 3, "(shop)"),
        entry("Process 81 (java) of user 0 dumped core.\n\nStack", 2, "systemd-coredump", COREDUMP_UNIT="shop.service"),
        entry("Failed to start The shop.", 3, UNIT="shop.service"),
        *(entry(FAILED.replace("shop", name)) for name in ("shop", "worker@1", "worker@2")),
    ]
    collect_singly(doors, entries)

    answer = doors.http.simulate_get("/v1/patterns", params={"q": "level>=error", "by": "kind"}).json

    expected = {"shop.service failed": 5, "worker@1.service failed": 1, "worker@2.service failed": 1}
    assert expected == {row["title"]: row["messages"] for row in answer["patterns"]}
    for rule, count in (("failed-units", 7), ("new-errors", 0)):
        query = shlex.split(RULES[rule])[0]
        assert count == len(doors.http.simulate_get("/v1/messages", params={"q": query}).json["messages"])
