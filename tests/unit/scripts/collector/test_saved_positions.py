"""A copy of a running collector's state, and a rewind to it."""

import gzip
from contextlib import closing

import pytest

from scripts.collector import position_backups
from scripts.collector.position_backups import read_backlog, read_positions, rewind
from scripts.collector.state import SMALL_BYTES, State


def lines(*numbers):
    return "".join(f"2025-11-24T08:00:{number:02}.123Z INFO step {number}\n" for number in numbers)


def test_a_rewound_collector_sends_all_later_lines_from_rotated_and_compressed_files(machine):
    folder = machine.state_file.parent
    log = machine.write(lines(1, 2, 3))
    machine.start()
    machine.run()
    saved = read_positions(folder)
    machine.write(lines(4))
    machine.run()
    machine.stop()
    machine.write(gzip.compress(log.read_bytes()), "app.log.3.gz")
    log.unlink()
    machine.write(gzip.compress(lines(5).encode()), "app.log.2.gz")
    machine.write(lines(6), "app.log.1")
    machine.write(lines(7))

    rewind(folder, saved, "restore")
    machine.start()
    machine.run()

    assert lines(1, 2, 3, 4, 4, 5, 6, 7).splitlines() == sorted(machine.texts())  # This log has not lost the 4.
    assert [] == machine.losses()


def test_the_backlog_of_a_running_collector_is_what_it_has_seen_but_not_sent(machine):
    folder = machine.state_file.parent
    machine.write(lines(1, 2))
    machine.start()
    machine.run()
    assert 0 == read_backlog(folder).unsent_bytes

    machine.write("a line without its end")
    machine.run(polls=2, each_s=0.1)
    machine.stop()

    assert len("a line without its end") == read_backlog(folder).unsent_bytes


@pytest.mark.parametrize("read_file", ["state.recent", "state.sqlite", "state.sqlite-wal"])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_copy_is_one_recent_commit_whatever_the_collector_does_meanwhile(tmp_path, monkeypatch, read_file, restarts):
    state = State(tmp_path)
    content = position_backups._content
    later_commits = [3]

    def commit(number, size):
        state.set("first", number)
        state.set("padding", "x" * size)
        state.set("second", number)
        state.commit()

    def read_and_commit(file):
        nonlocal state
        data = content(file)
        if file.name == read_file and later_commits:
            commit(later_commits.pop(), SMALL_BYTES)
            if restarts:
                state.close()
                state = State(tmp_path)
                commit(4, 0)
        return data

    commit(1, 0)
    commit(2, 0)
    monkeypatch.setattr(position_backups, "_content", read_and_commit)
    values = read_positions(tmp_path)
    state.close()

    assert values["first"] == values["second"] >= 2


def test_a_rewind_forgets_later_streams_but_not_the_first_use_of_later_patterns(tmp_path):
    with closing(State(tmp_path)) as state:
        state.set("stream later", {})
        state.set("patterns", {"old": 5, "later": 7})
        state.commit()

    rewind(tmp_path, {"patterns": {"old": 1}}, "restore")

    values = read_positions(tmp_path)
    assert "stream later" not in values
    assert {"old": 1, "later": 7} == values["patterns"]
