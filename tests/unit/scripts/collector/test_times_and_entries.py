"""Collected lines keep their times and their boundaries, wherever the requests of a collector end."""

import os
import time

import pytest

from tests.support.facades.ambiguous_times import at, log_of, ns, stored_times

YESTERDAY = time.strftime("%Y-%m-%d", time.gmtime(time.time() - 86_400))


@pytest.mark.parametrize("is_killed", [False, True])
def test_the_collector_remembers_that_the_clock_was_set_back(machine, is_killed, monkeypatch):
    """The lines arrive long after they were written, so only the line above tells which 02:10 they mean."""
    monkeypatch.setattr("facade.ingest.encoding.old_or_missing_timestamps.RECENT_DAYS", 10_000)
    moments = at(-50, -45, -40, -30, 10, 20, 30)
    path = machine.write(log_of(moments[:4]))
    os.utime(path, ns=(ns(moments[3]),) * 2)
    machine.start(tz="Europe/Berlin")
    machine.run()

    if is_killed:
        machine.start(tz="Europe/Berlin")
    machine.write(log_of(moments[4:], first=4))
    machine.run()

    assert stored_times(machine.http) == moments


def test_each_entry_of_eclipse_is_a_record_with_its_level_and_time(machine):
    warning = f"!ENTRY com.example.cart 2 0 {YESTERDAY} 08:00:05.000\n!MESSAGE The cart is slow"
    error = (
        f"!ENTRY com.example.pay 4 10035 {YESTERDAY} 08:10:00.000\n!MESSAGE No payment\n!STACK 0\n"
        "java.io.IOException: gone\n\tat com.example.Pay.run(Pay.java:7)"
    )
    machine.write(f"!SESSION {YESTERDAY} 08:00:00.000 -----\njava.version=17\n\n{warning}\n\n{error}\n", "ide.log")
    machine.start(tz="UTC")
    machine.run()

    for level, text, clock in (("warn", warning, "08:00:05"), ("error", error, "08:10:00")):
        (record,) = machine.messages(f"level={level} @service=ide")
        assert record["msg"] == text
        assert record["time"].startswith(f"{YESTERDAY}T{clock}")
