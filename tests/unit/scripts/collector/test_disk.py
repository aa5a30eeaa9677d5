"""The collector does not keep a disk full, and hardly writes to it."""

import os
import random
import sqlite3
from contextlib import closing
from types import SimpleNamespace

import pytest

from scripts.collector import state
from scripts.collector import state_commit_log as recent
from scripts.collector.state import State, StateError
from scripts.collector.state_commit_log import RecentChanges
from tests.support.waiting import ManualClock
from tests.unit.scripts.collector.tracked import open_names


def held_files(machine):
    """The names of the deleted logs that are still open."""
    return [name.split()[0] for name in open_names(machine.logs) if "(deleted)" in name]


def test_deleted_files_that_are_stored_or_unwanted_are_closed_in_an_outage(machine):
    os.utime(history := machine.write("old\n", "app.log.1"), (1e9, 1e9))
    done = machine.write("done\n", "done.log")
    machine.start()
    machine.run(2)
    machine.fault = "outage"
    unsent = machine.write("unsent\n")
    machine.run(1)
    for path in (history, done, unsent):
        path.unlink()
    machine.run(3)

    assert ["app.log"] == held_files(machine)


@pytest.mark.slow
def test_beyond_the_budget_the_oldest_deleted_file_is_given_up_and_reported(machine, capsys):
    machine.write("first\n")
    machine.start(tracking={"deleted_bytes": 250_000})
    machine.fault = "outage"
    machine.run(1)
    for age, name in enumerate("cba"):
        os.utime(path := machine.write(f"{name * 9_999}\n" * 10, f"{name}.log"), (1e9 - age, 1e9 - age))
        machine.run(1)
        path.unlink()
    machine.run(3, 10)
    assert ["b.log", "c.log"] == held_files(machine)
    assert "a.log" in capsys.readouterr().err
    machine.fault = None
    machine.run(4)

    (loss,) = machine.losses()
    assert "a.log" in loss
    assert "100000 bytes" in loss
    assert 21 == len(machine.texts())
    assert [] == held_files(machine)


@pytest.mark.slow
def test_a_line_a_second_adds_a_few_hundred_bytes_to_the_state(machine):
    machine.write(
        "".join(f"2025-11-24T07:00:{number:02}.001Z INFO order {number} was shipped\n" for number in range(50))
    )
    machine.start()
    machine.run(2)
    files = sorted(machine.state_file.parent.iterdir())
    before = [path.read_bytes().rstrip(b"\0") for path in files]
    for second in range(8):
        machine.write(f"2025-11-24T08:00:{second:02}.001Z INFO order {second} was shipped\n")
        machine.run(2, 0.5)

    after = [path.read_bytes().rstrip(b"\0") for path in files]
    changed = [
        (path.name, len(new) - len(old)) for path, old, new in zip(files, before, after, strict=True) if old != new
    ]
    assert ["state.recent"] == [name for name, _ in changed]
    assert changed[0][1] < 8 * 400


@pytest.mark.slow
def test_many_active_files_add_little_more_than_their_new_lines_to_the_state(machine):
    """2 GB a day are 460 bytes for each of 50 lines a second, and a checkpoint adds about half to what is appended."""
    chance = random.Random(1)

    def write(lines):
        for site in range(60):
            text = "".join(f"2025-11-24T08:00:00Z INFO order {chance.randbytes(20).hex()} paid\n" for _ in range(lines))
            machine.write(text, f"site{site}.log")
        machine.run(3, 0.5)

    def contents():
        return {path.name: path.read_bytes().rstrip(b"\0") for path in machine.state_file.parent.iterdir()}

    machine.start()
    for lines in (120, 1, 1, 1):
        write(lines)
    before = contents()
    for _ in range(3):
        write(1)
    after = contents()

    assert 60 * 126 == machine.delivery.stored
    assert len(after.pop("state.recent")) - len(before.pop("state.recent")) < 3 * 60 * 200
    assert before == after


def test_a_value_that_has_not_changed_is_not_written(tmp_path):
    with closing(State(tmp_path)) as saved:
        for _ in range(2):
            saved.set("value", {"a": 1})
            saved.set("absent", None)
            saved.commit()
    assert not (tmp_path / "state.recent").read_bytes().strip(b"\0")


def test_every_commit_outlasts_a_kill_also_when_the_recent_changes_are_full(tmp_path, monkeypatch):
    monkeypatch.setattr(recent, "CAPACITY", 300)
    for run in range(12):
        with closing(State(tmp_path)) as saved:
            assert (run and {"run": run - 1, "value": run - 1}) == saved.load("run", 0)
            assert [] == saved.load_all("deleted")
            for value in range(run + 1):
                saved.set("deleted", "x" if value < run else None)
                saved.set("run", {"run": run, "value": value})
                saved.commit()


def test_a_torn_commit_is_left_out(tmp_path):
    with closing(State(tmp_path)) as saved:
        for value in range(3):
            saved.set("value", value)
            saved.commit()
    path = tmp_path / "state.recent"
    path.write_bytes(path.read_bytes().rstrip(b"\0")[:-6])

    with closing(State(tmp_path)) as saved:
        assert 1 == saved.load("value")


def test_commits_go_on_while_sqlite_has_no_room(tmp_path, monkeypatch):
    def fail(*_):
        raise sqlite3.OperationalError("database or disk is full")

    with closing(State(tmp_path)) as saved:
        saved.commit()
    monkeypatch.setattr(State, "_checkpoint", fail)
    for run in range(3):
        with closing(State(tmp_path)) as saved:
            assert run == saved.load("runs", 0)
            saved.set("runs", run + 1)
            saved.commit()


def test_the_state_tells_a_reboot_from_a_kill_until_the_interruption_is_dealt_with(tmp_path, monkeypatch):
    monkeypatch.setattr(state, "BOOT_ID", boot_id := tmp_path / "boot_id")

    def recover(saved):
        saved.set(state.INTERRUPTION, None)
        saved.finish()

    interruptions = []
    for boot, end in (("a", State.commit), ("a", recover), ("b", State.commit), ("c", State.finish), ("c", recover)):
        boot_id.write_text(boot)
        with closing(State(tmp_path)) as saved:
            interruptions.append(saved.interruption)
            end(saved)

    assert ["", state.KILL, "", state.REBOOT, state.REBOOT] == interruptions


def test_by_default_a_full_disk_gets_back_the_space_of_unsent_files(machine, monkeypatch):
    machine.start()
    machine.is_disk_full = True
    path = machine.write("unsent\n")
    machine.run(1)
    path.unlink()
    machine.run(3, 10)
    assert ["app.log"] == held_files(machine)
    monkeypatch.setattr("os.fstatvfs", lambda _: SimpleNamespace(f_blocks=10**9, f_frsize=4_096, f_bavail=0))
    machine.run(1)

    assert [] == held_files(machine)


def test_recent_changes_do_not_undo_what_the_database_has_gained_since(tmp_path):
    with closing(State(tmp_path)) as saved:
        for value in range(2):
            saved.set("value", value)
            saved.commit()
    with closing(sqlite3.connect(tmp_path / "state.sqlite")) as db, db:
        db.execute("UPDATE state SET value = '2' WHERE name = 'value'")

    with closing(State(tmp_path)) as saved:
        assert 2 == saved.load("value")


def test_a_checkpoint_that_changes_no_value_in_the_database_still_discards_the_recent_changes(tmp_path):
    """Only its salt distinguishes such a checkpoint from the previous one, on which the recent changes were based."""
    large = "x" * state.SMALL_BYTES  # goes straight to SQLite
    with closing(State(tmp_path)) as saved:
        for value in (large, "outdated", large):
            saved.set("value", value)
            saved.commit()

    with closing(State(tmp_path)) as saved:
        assert large == saved.load("value")


def test_a_start_that_returns_to_the_value_in_the_database_discards_the_recent_changes(tmp_path):
    """The first commit of each run is a checkpoint, so the salt must also differ between runs."""
    for values in (["first", "outdated"], ["first"]):
        with closing(State(tmp_path)) as saved:
            for value in values:
                saved.set("value", value)
                saved.commit()

    with closing(State(tmp_path)) as saved:
        assert "first" == saved.load("value")


def test_an_entry_without_room_does_not_spoil_the_next_one(tmp_path, monkeypatch):
    monkeypatch.setattr("scripts.collector.state_commit_log.CAPACITY", 100)
    with closing(RecentChanges(tmp_path / "recent", 1)) as recent:
        assert not recent.append(bytes(range(200)))
        assert recent.append(bytes(range(30)))
    with closing(RecentChanges(tmp_path / "recent", 1)) as recent:
        assert [bytes(range(30))] == recent.read()


def test_the_state_is_private_and_that_of_a_newer_release_is_refused(tmp_path):
    with closing(State(tmp_path / "state")) as state:
        state.set("version", 2)
        state.finish()
    assert not [path for path in tmp_path.rglob("*") if path.stat().st_mode & 0o077]
    with pytest.raises(StateError, match="newer release"):
        State(tmp_path / "state")


def test_a_value_that_gains_or_loses_members_is_restored_as_it_was_last_committed(tmp_path):
    with closing(State(tmp_path)) as saved:
        for value in ({}, {"a": 1, "b": 1}, {"a": 2}):
            saved.set("value", value)
            saved.commit()
    with closing(State(tmp_path)) as saved:
        assert {"a": 2} == saved.load("value")


def test_a_commit_that_fits_nowhere_fails_and_is_part_of_the_next_one(tmp_path, monkeypatch):
    with closing(State(tmp_path)) as saved:
        saved.set("value", 1)
        with monkeypatch.context() as full, closing(sqlite3.connect(":memory:")) as without_table:
            full.setattr(saved, "_db", without_table)  # so that each write to SQLite fails
            full.setattr(RecentChanges, "append", lambda *_: False)
            with pytest.raises(StateError, match="cannot save"):
                saved.commit()
        saved.commit()
    with closing(State(tmp_path)) as saved:
        assert 1 == saved.load("value")


def test_a_collector_that_ends_leaves_everything_in_the_database(tmp_path):
    with closing(State(tmp_path)) as saved:
        saved.commit()
        saved.set("value", 1)
        saved.commit()
        saved.finish()
    (tmp_path / "state.recent").unlink()
    with closing(State(tmp_path)) as saved:
        assert 1 == saved.load("value")


def test_changes_are_flushed_five_minutes_after_the_first_one_although_more_keep_coming(tmp_path, monkeypatch):
    clock, flushed_s = ManualClock(1_000.0), []
    monkeypatch.setattr(recent, "time", SimpleNamespace(monotonic=clock))
    monkeypatch.setattr(os, "fdatasync", lambda _descriptor: flushed_s.append(clock.now_s))
    with closing(State(tmp_path)) as saved:
        saved.commit()
        for clock.now_s in (0, 299, 300, 301, 600, 601):
            saved.set("value", clock.now_s)
            saved.commit()
    assert [300, 601] == flushed_s


@pytest.mark.parametrize(
    ("obstacle", "advice"),
    [("state", "--state"), ("state/state.recent/file", "--state"), ("state/state.sqlite", "sent again")],
)
def test_an_unusable_state_is_refused_with_advice_and_nothing_stays_open(tmp_path, obstacle, advice):
    (tmp_path / obstacle).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / obstacle).write_text("neither a folder nor a database")
    with pytest.raises(StateError, match=advice):
        State(tmp_path / "state")
    assert [] == open_names(tmp_path / "state")


def test_the_state_works_without_a_boot_id_or_allocated_space_and_names_its_version(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError("not supported")

    monkeypatch.setattr(state, "BOOT_ID", tmp_path / "absent")
    monkeypatch.setattr(os, "posix_fallocate", fail)
    with closing(State(tmp_path)) as saved:
        for value in range(2):
            saved.set("value", value)
            saved.commit()
    assert [] == open_names(tmp_path)
    with closing(sqlite3.connect(tmp_path / "state.sqlite")) as db:
        rows = dict(db.execute("SELECT * FROM state"))
    assert "1" == rows["value"]
    assert "1" == rows["version"]


def test_a_small_commit_after_a_deletion_in_sqlite_outlasts_a_kill(tmp_path):
    with closing(State(tmp_path)) as saved:
        saved.set("deleted", 1)
        saved.commit()
        saved.set("deleted", None)
        saved.set("large", "x" * state.SMALL_BYTES)
        saved.commit()
        assert not (tmp_path / "state.recent").read_bytes()[:8].strip(b"\0"), "a large commit goes to SQLite"
        saved.set("small", 1)
        saved.commit()
    with closing(State(tmp_path)) as saved:
        assert 1 == saved.load("small")
        assert saved.load("deleted") is None


def test_a_commit_goes_to_sqlite_if_the_recent_changes_cannot_be_written(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError("no space left")

    with closing(State(tmp_path)) as saved:
        saved.commit()
        monkeypatch.setattr(os, "pwrite", fail)
        saved.set("value", 1)
        saved.commit()
    with closing(State(tmp_path)) as saved:
        assert 1 == saved.load("value")
