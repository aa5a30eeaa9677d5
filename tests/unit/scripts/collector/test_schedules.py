"""Random schedules of writes, rotations under arbitrary names, kills, outages and a full disk.

More seeds: SCHEDULES=500 pytest tests/unit/scripts/collector/test_schedules.py
"""

import os
import random
import re
from collections import Counter
from functools import partial

import pytest

from tests.support.rotating import BANNER, Log

pytestmark = pytest.mark.usefixtures("files_created_apart")
QUICK_SEEDS = 1
SEEDS = [
    pytest.param(seed, marks=[pytest.mark.slow] * (seed >= QUICK_SEEDS))
    for seed in range(int(os.environ.get("SCHEDULES", "5")))
]


def has_seen_logs(machine):
    machine.run(1, 0.5)
    return machine.state and not machine.is_disk_full


def run_schedule(machine, chance, banners, *, destroy=None):
    """Return how often each line was written. Sometimes `destroy` is called with a log."""
    is_seen = partial(has_seen_logs, machine)
    banner = chance.choice(banners)
    logs = [
        Log(machine.logs / name, chance, suffix=".log", banner=banner, is_seen=is_seen) for name in ("a.log", "b.log")
    ]
    pattern, written = chance.choice(["*.log", "*.log*"]), []
    machine.write("\n".join([*banner, "a neighbour that nobody asked for\n"]), "private.txt")
    machine.start(pattern)
    machine.run(1)
    for _ in range(250):
        log, action = chance.choice(logs), chance.random()
        if action < 0.25:
            written += log.write() if log.may_write else []
        elif action < 0.68:
            log.step()
        elif action < 0.88:
            machine.run(1, chance.choice([0.5, 0.5, 3]))
        elif action < 0.92:
            machine.fault = chance.choice([None, None, "outage", "lost answer"])
            machine.is_disk_full = chance.random() < 0.2
        elif action < 0.95 and destroy:
            destroy(log)
        elif machine.state and chance.random() < 0.5:
            machine.kill()
        else:
            machine.start(pattern)
    for log in logs:
        log.finish()
    machine.fault, machine.is_disk_full = None, False
    if not machine.state:
        machine.start(pattern)
    machine.run(4)
    machine.run(4, 30)
    assert machine.delivery.is_drained()
    return Counter(written)


def stored_lines(machine):
    return Counter(line for text in machine.texts() for line in text.split("\n"))


@pytest.mark.parametrize("seed", SEEDS)
def test_each_line_is_stored_once_and_nothing_is_reported(machine, seed):
    written = run_schedule(machine, random.Random(seed), [[], ["started"], BANNER])

    assert [] == machine.reports()
    assert {} == written - stored_lines(machine)
    assert {} == stored_lines(machine) - written


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_if_logs_are_destroyed_the_errors_count_each_lost_byte_and_no_line_is_doubled(machine, seed):
    chance = random.Random(seed)

    def destroy(log):
        """After the collector has seen the log, since nobody can report a file that came and went unseen."""
        if log.may_write and machine.state and not machine.is_disk_full:
            log.finish()
            machine.run(1, 0.5)
            if chance.random() < 0.5:
                machine.kill()
            if chance.random() < 0.5:
                log.path.unlink()
            log.path.write_text("")

    written = run_schedule(machine, chance, [[], ["started"]], destroy=destroy)

    stored = stored_lines(machine)
    missing_bytes = sum(len(line) + 1 for line in (written - stored).elements())
    assert missing_bytes == sum(int(re.search(r"(\d+) bytes are lost", loss)[1]) for loss in machine.losses())
    assert [] == [line for line in stored - written if " INFO " in line]
