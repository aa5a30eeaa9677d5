"""The collector lets the server tell live lines in another zone from old lines."""

import os
import time

import pytest

from tests.support.sources import listed


def write(machine, shown_s, written_s):
    path = machine.write(time.strftime("%Y-%m-%d %H:%M:%S INFO paid\n", time.gmtime(shown_s)) * 3)
    os.utime(path, (written_s, written_s))
    machine.run(3)


@pytest.mark.parametrize(
    ("writes", "file_age_s", "kind"),
    [
        pytest.param(2, 0, "zone", id="live"),
        pytest.param(1, 0, None, id="copy"),
        pytest.param(2, 3_600, None, id="late"),
    ],
)
def test_only_a_file_that_keeps_growing_with_old_times_has_a_wrong_zone(machine, writes, file_age_s, kind):
    machine.write("")
    machine.start(tz="UTC")
    machine.run(1)
    now_s = time.time()
    for number in range(writes):
        write(machine, now_s + number - 3_600, now_s + number - file_age_s)

    (source,) = listed(machine.http, q="paid")

    assert 3 * writes == source["lines"]
    assert kind == (source["remedy"] or {}).get("kind")


def test_a_restart_without_the_remedy_does_not_hide_a_wrong_zone(machine):
    machine.write("")
    now_s = time.time()
    for number in range(2):
        machine.start(tz="UTC")
        machine.run(1)
        write(machine, now_s + number - 3_600, now_s + number)

    (source,) = listed(machine.http, q="paid")

    assert 6 == source["lines"]
    assert "zone" == source["remedy"]["kind"]
