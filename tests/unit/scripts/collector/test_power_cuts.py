"""A power cut takes the last commits of the collector's state with it, and each line is still stored once."""

import base64
import json
import os
import random
import time
from contextlib import closing
from datetime import UTC, datetime

import pytest

from common.errors import InvalidMessageError
from scripts.collector import request_keys, state
from tests.support.memory_node import MemoryNode
from tests.support.scripts.journal_collector import collect
from tests.support.scripts.reread_handover import host  # noqa: F401 (a fixture)
from tests.unit.scripts.collector.journals import NOW_US

TRACE = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    g()\nValueError: no\n'
BEGAN_S = time.time() - 3_600


def stamp(second):
    return f"{datetime.fromtimestamp(BEGAN_S + second, UTC):%Y-%m-%dT%H:%M:%SZ}"


class Disk:
    """Knows what a power cut may leave of `state.recent`: its content after any commit since the last flush."""

    def __init__(self, folder, monkeypatch):
        self._path = None
        self._versions = []
        self.flushes = 0
        self._boot_id = folder / "boot_id"
        self._boot_id.write_text("0")
        monkeypatch.setattr(state, "BOOT_ID", self._boot_id)
        monkeypatch.setattr("scripts.collector.state_commit_log.CAPACITY", 65_536)
        monkeypatch.setattr(os, "fdatasync", self._flush)
        commit = state.State.commit

        def noting_commit(saved):
            commit(saved)
            self._path = saved.folder / "state.recent"
            if (content := self._path.read_bytes()) not in self._versions[-1:]:
                self._versions.append(content)

        monkeypatch.setattr(state.State, "commit", noting_commit)

    def _flush(self, _descriptor):
        self.flushes += 1
        self._versions.clear()

    def cut_power(self, choose=lambda versions: versions[0]):
        self._path.write_bytes(choose(self._versions))
        self._versions = [self._path.read_bytes()]
        self._boot_id.write_text(str(int(self._boot_id.read_text()) + 1))


@pytest.fixture
def disk(tmp_path, monkeypatch):
    return Disk(tmp_path, monkeypatch)


def collect_each(machine, *texts, name="app.log"):
    """Write the texts one by one, with time for the collector to store each."""
    for text in texts:
        machine.write(text, name)
        machine.run(2)


def restart_after_power_cut(machine, disk):
    machine.kill()
    disk.cut_power()
    machine.start()
    machine.run(8)


def stored_lines(machine, query="-@service=threefold-collect"):
    return sorted(line for text in machine.texts(query) for line in text.split("\n"))


@pytest.mark.slow
def test_power_cuts_at_20_moments_store_every_line_once(machine, disk):
    """Three logs have equal lines, traces that a pause splits, JSON and dropped lines. One of them is rotated."""
    chance = random.Random(1)
    written = {"app.log": [], "job.log": [], "api.log": []}

    def write(second):
        name, text, kept = chance.choice(
            [
                ("app.log", f"{stamp(second)} ERROR order {second} failed\n", None),
                ("app.log", TRACE, None),
                ("job.log", "done\n" * chance.randint(1, 3), None),
                ("api.log", json.dumps({"time": stamp(second), "level": "info", "msg": "ok"}) + "\n", "ok"),
                ("api.log", json.dumps({"time": stamp(second), "level": "debug", "msg": "ok"}) + "\n", ""),
            ]
        )
        machine.write(text, name)
        written[name] += (text if kept is None else kept).splitlines()

    machine.start()
    machine.post = lambda query, body, post=machine.post: post(f"{query}&drop=level%3Ddebug", body)
    for cut in range(20):
        for step in range(chance.randint(1, 9)):  # A short run is cut again while it recovers.
            write(100 * cut + 2 * step)
            write(100 * cut + 2 * step + 1)
            machine.fault = chance.choice([None, None, None, "lost answer"])
            machine.run(1, chance.choice([0.5, 6]))
            machine.run(1, chance.choice([0.5, 6]))
        if cut % 7 == 3:
            (machine.logs / "app.log").rename(machine.logs / f"app.log.{cut}")
        machine.kill()
        disk.cut_power(lambda versions: chance.choice(versions[: 1 + len(versions) // 2]))
        write(100 * cut + 99)
        machine.start()
    machine.fault = None
    machine.run()

    for name, lines in written.items():
        assert sorted(lines) == stored_lines(machine, f"log.file.path={machine.logs / name}"), name
    assert [] == machine.reports()


@pytest.mark.slow
def test_power_cuts_store_each_entry_of_the_journal_once(machine, disk, monkeypatch):
    """Two services print the same lines, so that the server holds back some entries of each request."""
    monkeypatch.setattr("scripts.collector.delivery.REQUEST_BYTES", 2_000)
    monkeypatch.setattr(request_keys, "SHORTEST_RECOVERY_S", 0)
    chance = random.Random(1)
    lines = ["started", *TRACE.splitlines(), "done", "done"] * 4
    entries = [
        {"MESSAGE": line, "_STREAM_ID": stream, "__REALTIME_TIMESTAMP": str(NOW_US + 1_000 * number)}
        for number, line in enumerate(lines)
        for stream in "ab"
    ]
    for end in range(16, len(entries) + 1, 16):
        assert collect(machine, entries[: end - 16], requests=20) or end == 16
        collect(machine, entries[:end], requests=chance.randint(3, 6))
        disk.cut_power()

    assert collect(machine, entries, requests=20)
    assert sorted(lines * 2) == stored_lines(machine)


def test_a_slow_log_is_flushed_only_when_its_file_is_new(machine, disk):
    machine.start()
    collect_each(machine, "first\n")
    flushes = disk.flushes

    collect_each(machine, *["again\n"] * 5)

    assert flushes == disk.flushes


@pytest.mark.parametrize("is_seen", [True, False], ids=["before the cut", "while it is down"])
def test_a_truncated_file_is_stored_again_although_its_lines_are_the_same(machine, disk, is_seen):
    machine.start()
    collect_each(machine, "first run\n", "done\n", "done\n")
    (machine.logs / "app.log").write_text("")
    if is_seen:
        machine.run(4)
        collect_each(machine, "done\n", "done\n")
    else:
        machine.write("done\ndone\n")

    restart_after_power_cut(machine, disk)

    assert ["done"] * 4 + ["first run"] == machine.texts()


@pytest.mark.parametrize("member", ["time", "order"])
def test_new_lines_in_the_place_of_a_lost_end_of_the_file_are_stored(machine, disk, member):
    lines = [json.dumps({member: stamp(second), "msg": "paid"}) + "\n" for second in range(5)]
    machine.start()
    collect_each(machine, *lines[:4])
    os.truncate(machine.logs / "app.log", len(lines[0] + lines[1]))
    machine.write(lines[4])

    restart_after_power_cut(machine, disk)

    assert ["paid"] * 5 == machine.texts()


def test_a_line_after_a_new_one_is_stored_although_a_lost_end_had_an_equal_line(machine, disk):
    machine.start()
    collect_each(machine, "first\n")
    machine.stop()
    machine.start()
    collect_each(machine, "second\n", "ping\n", "ping\n")
    os.truncate(machine.logs / "app.log", len("first\nsecond\n"))
    machine.write("booted\nping\n")

    restart_after_power_cut(machine, disk)

    assert ["booted", "first", "ping", "ping", "ping", "second"] == machine.texts()


def timed_lines(numbers, word="order"):
    return [f"{stamp(number)} INFO {word} {number} {'x' * 90}" for number in numbers]


def collect_up_to_a_power_cut(machine, lines, *, is_sending=False):
    """Store the lines in requests of 20, and keep the whole state."""
    machine.start()
    for start in range(0, len(lines), 20):
        machine.fault = "lost answer" if is_sending and start + 20 >= len(lines) else None
        collect_each(machine, "".join(f"{line}\n" for line in lines[start : start + 20]))
    machine.kill()
    machine.fault = None


@pytest.mark.parametrize(
    ("kept", "nuls", "new", "is_sending"),
    [(33, 0, 0, False), (33, 0, 2, True), (33, 0, 150, False), (33, 4_000, 2, False), (12, 0, 30, True)],
)
def test_a_file_that_has_lost_its_end_continues_after_its_last_surviving_line(machine, kept, nuls, new, is_sending):
    lines, new_lines = timed_lines(range(140)), timed_lines(range(200, 200 + new), "after the boot")
    collect_up_to_a_power_cut(machine, lines, is_sending=is_sending)
    os.truncate(machine.logs / "app.log", sum(len(line) + 1 for line in lines[:kept]))
    machine.write("\0" * nuls + "".join(f"{line}\n" for line in new_lines))

    machine.start()
    machine.run()
    collect_each(machine, "last\n")

    unsent = [lines.pop()] if is_sending else []  # That line was still waiting for a stack trace.
    assert sorted([*lines, *new_lines, "last"]) == stored_lines(machine)
    assert len(unsent) == len(machine.losses()) == len(machine.reports())


def test_a_lost_end_whose_requests_the_state_has_forgotten_repeats_only_the_lines_after_a_sample(machine):
    lines, new_lines = timed_lines(range(140)), timed_lines(range(200, 300))
    collect_up_to_a_power_cut(machine, lines)
    with closing(state.State(machine.state_file.parent)) as saved:
        saved.commit()  # This is a checkpoint.
    (machine.logs / "app.log").write_text("".join(f"{line}\n" for line in lines[:36] + new_lines))

    machine.start()
    machine.run()

    repeated = lines[4_096 // (len(lines[20]) + 1) : 36]
    assert sorted(lines + repeated + new_lines) == stored_lines(machine)


@pytest.mark.parametrize("change", ["same header", "same output without times", "edited in the middle"])
def test_a_file_that_was_rewritten_around_a_power_cut_is_stored_again_whole(machine, change):
    header, lines = [f"{stamp(0)} INFO the shop starts"], timed_lines(range(1, 140))
    steps = [f"step {number} is done" for number in range(140)]
    before, after = {
        "same header": (header + lines, header + timed_lines(range(200, 210))),
        "same output without times": (steps, [*steps[:100], "failed"]),
        "edited in the middle": (lines, [*lines[:70], lines[70].replace("x", "y"), *lines[71:]]),
    }[change]
    collect_up_to_a_power_cut(machine, before)
    (machine.logs / "app.log").write_text("".join(f"{line}\n" for line in after))

    machine.start()
    machine.run()

    assert sorted(before + after) == stored_lines(machine)


def test_a_second_reading_after_a_power_cut_stores_all_lines_anew(machine, disk, host):  # noqa: F811
    host.write(["first"])
    with host.running("app.log") as catch_up:
        for _ in range(5):
            host.write(["done"])
            catch_up()
    disk.cut_power()
    first_reading = machine.texts()

    assert 0 == host.again("app.log")
    host.write(["done"])
    assert 0 == host.collect("app.log")

    assert ["done"] * 5 + ["first"] == machine.texts("reading=2")
    assert ["done", *first_reading] == machine.texts("-reading=2")


def test_each_topic_is_recovered(machine, disk, host):  # noqa: F811
    machine.http = machine.system.http(topics=["audit"])
    sources = machine.logs / "sources.toml"
    sources.write_text('[[source]]\npatterns = ["app.log"]\n[[source]]\npatterns = ["audit.log"]\ntopic = "audit"\n')
    for name in ("app.log", "audit.log"):
        host.write(["first"], name)
    with host.running(sources=str(sources)) as catch_up:
        for name in ("app.log", "audit.log") * 3:
            host.write(["done"], name)
            catch_up()
    disk.cut_power()

    assert 0 == host.collect(sources=str(sources))
    assert ["done"] * 6 + ["first"] * 2 == machine.texts()


def test_an_erased_line_does_not_return(machine, disk):
    machine.start()
    collect_each(machine, *(f"{stamp(second)} INFO order {second}\n" for second in range(4)))
    assert machine.http.simulate_delete(f"/v1/messages/{machine.messages()[2]['id']}").status_code < 300

    restart_after_power_cut(machine, disk)

    assert ["0", "1", "3"] == [text[-1] for text in machine.texts()]


def test_the_parts_of_a_long_line_are_stored_once(machine, disk):
    machine.start()
    collect_each(machine, "first\n", "word " * 30_000 + "\n", "last\n")
    before = machine.texts()

    restart_after_power_cut(machine, disk)

    assert len(before) > 3
    assert before == machine.texts()


@pytest.mark.parametrize("obstacle", ["old server", "old nodes", "expired keys"])
def test_a_recovery_that_cannot_be_trusted_loses_nothing_and_warns(machine, disk, monkeypatch, obstacle):
    def without_lost(query, body, post=machine.post):
        return post(query, json.dumps({name: json.loads(body)[name] for name in ("key", "chunks")}))

    async def refuse(*_):
        raise InvalidMessageError("unknown type")

    machine.start()
    collect_each(machine, "a\n", "b\n")
    machine.write("c\n")
    if obstacle == "old server":
        machine.post = without_lost
    elif obstacle == "old nodes":
        monkeypatch.setattr(MemoryNode, "readkeys", refuse)
    else:
        machine.now_s += 86_400

    restart_after_power_cut(machine, disk)

    assert {"a", "b", "c"} == set(machine.texts())
    [doubt] = machine.doubts()
    assert "stored twice" in doubt


def test_a_machine_that_returns_to_a_snapshot_of_its_memory_loses_no_line_to_a_used_key(machine):
    first, abandoned, second = (b'{"msg":"paid","order":%d}\n' % order for order in range(3))

    def post_after_the_abandoned_future(query, body, post=machine.post):
        machine.post = post
        post(query, body.replace(base64.b64encode(second), base64.b64encode(abandoned)))
        return post(query, body)

    machine.start()
    collect_each(machine, first)
    machine.post = post_after_the_abandoned_future
    collect_each(machine, second)

    assert [0, 1, 2] == sorted(message["fields"]["order"] for message in machine.messages())


def test_a_key_that_may_have_stored_something_is_not_used_again(machine):
    """One server has stored the line without answering, and the next one drops it."""
    machine.start()
    collect_each(machine, "first\n")
    machine.write('{"msg":"paid","order":1}\n')
    machine.fault = "lost answer"
    machine.run(2)
    machine.fault = None
    machine.delivery.step(lambda query, body: machine.post(f"{query}&drop=paid", body))

    collect_each(machine, '{"msg":"paid","order":2}\n')

    assert ["first", "paid", "paid"] == machine.texts()
