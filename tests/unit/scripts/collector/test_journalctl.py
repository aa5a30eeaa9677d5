"""Tests of scripts.collector.journalctl that need no program."""

import io
import json
import queue
import threading
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from scripts.collector import journalctl


@pytest.mark.parametrize("padding", [60, 80, 200])
def test_of_a_long_entry_only_the_cursor_is_kept_and_a_torn_one_is_left_out(monkeypatch, padding):
    monkeypatch.setattr(journalctl, "ENTRY_BYTES", 80)
    short = b'{"__CURSOR":"i=b"}\n'
    output = io.BytesIO(b'{"A":"' + b"x" * padding + b'","__CURSOR":"i=a"}\n' + short + b'{"__CURSOR":"i=c"')
    assert {10: b"", 11: short} == {cursor.number: entry for entry, cursor in journalctl._lines_of(output)}


def test_the_machine_of_a_file_is_its_folder_unless_it_was_received():
    assert "abc" == journalctl.machine_of(Path("/journal/abc/system@1.journal"))
    assert "remote-web-1" == journalctl.machine_of(Path("/journal/remote/remote-web-1@1.journal"))


@pytest.fixture
def program(monkeypatch):
    """Stands for journalctl. Each run prints the next of its `outputs`, and ends with its `code`."""
    program = SimpleNamespace(outputs=[], code=0, commands=[], variables=None, kills=0, hints=[])

    def kill():
        program.kills += 1

    def start(command, env, **_options):
        program.variables = env
        program.commands.append(command)
        output, code = io.BytesIO(program.outputs.pop(0)), program.code
        return nullcontext(
            SimpleNamespace(stdout=output, stderr=program.hints, kill=kill, wait=lambda: code, returncode=code)
        )

    monkeypatch.setattr(journalctl.subprocess, "Popen", start)
    return program


@pytest.mark.parametrize(
    ("folder", "running_boot", "selection"),
    [("/j", "b", ["--merge", "--directory=/j"]), ("", "b", []), ("", "another", ["--merge"])],
)
def test_entries_are_those_of_one_boot_with_all_their_fields(program, monkeypatch, folder, running_boot, selection):
    monkeypatch.setattr(journalctl, "running_boot", lambda: running_boot)
    program.outputs = [b'{"__CURSOR":"i=1"}\n-- No entries --\n']
    entries = journalctl.Journalctl(folder, print, print).entries("b", "--follow")
    assert [1] == [cursor.number for _, cursor in entries]
    expected = {"journalctl", "_BOOT_ID=b", *selection, "--output=json", "--all", "--follow"}
    assert expected == set(program.commands[0])
    assert program.kills


def test_the_program_inherits_no_variable_that_could_change_its_output(program, monkeypatch):
    monkeypatch.setenv("SYSTEMD_COLORS", "1")
    program.outputs = [b""]
    journalctl.Journalctl("/j", print, print).boots()
    assert "PATH" in program.variables
    assert "SYSTEMD_COLORS" not in program.variables


@pytest.mark.parametrize(
    ("line", "reports"),
    [(b'{"\x1b[32m__CURSOR\x1b[0m":"i=1"}', 1), (b"x" * 500, 1), (b"-- No entries --", 0), (b"", 0)],
)
def test_a_line_that_is_not_an_entry_is_reported_and_the_next_one_is_read(program, monkeypatch, line, reports):
    monkeypatch.setattr(journalctl, "ENTRY_BYTES", 80)
    program.outputs = [line + b'\n{"__CURSOR":"i=2"}\n']
    unreadable = []
    journal = journalctl.Journalctl("/j", print, lambda name, _reason: unreadable.append(name))
    assert [2] == [cursor.number for _, cursor in journal.entries("b")]
    assert reports == len(unreadable)


def test_a_failure_of_the_program_is_not_taken_for_the_end_of_the_journal(program):
    program.outputs, program.code = [b"", b""], 1
    journal = journalctl.Journalctl("/j", print, print)
    with pytest.raises(OSError, match="code 1"):
        journal.boots()
    with pytest.raises(OSError, match="code 1"):
        list(journal.entries("b"))


def test_the_name_of_a_podman_container_comes_from_its_latest_event(program):
    program.outputs = [b'{"PODMAN_NAME":"shop"}\n', b"-- No entries --\n"]
    journal = journalctl.Journalctl("/j", print, print)
    assert "shop" == journal.podman_name("abc")
    assert "" == journal.podman_name("def")


@pytest.mark.parametrize("output_so_far", [b"", b'{"PODMAN_NAME":"sh'])
def test_a_search_for_a_podman_name_that_hangs_is_ended_and_reported(monkeypatch, output_so_far):
    killed = threading.Event()

    def readline(_limit):
        assert killed.wait(10), "the search has no timeout"
        return output_so_far

    process = SimpleNamespace(stdout=SimpleNamespace(readline=readline), stderr=[], kill=killed.set)
    monkeypatch.setattr(journalctl.subprocess, "Popen", lambda *_arguments, **_options: nullcontext(process))
    monkeypatch.setattr(journalctl, "LOOKUP_S", 0.001)
    warnings = []

    assert "" == journalctl.Journalctl("/j", warnings.append, print).podman_name("abc123")
    [warning] = warnings
    assert "abc123" in warning


def test_a_huge_entry_keeps_its_small_fields_and_the_start_of_its_message(program):
    program.outputs = [b'{"MESSAGE":null,"PRIORITY":"3"}\n', b"core dump"]
    entry = journalctl.Journalctl("/j", print, print).shortened("b", journalctl.Cursor.parse("i=1"))
    assert {"MESSAGE": "core dump", "PRIORITY": "3"} == json.loads(entry)
    assert all("--cursor=i=1" in command for command in program.commands)


@pytest.mark.parametrize("size", [0, 200])
def test_a_file_without_entries_has_no_header(tmp_path, size):
    (tmp_path / "system.journal").write_bytes(bytes(size))
    assert journalctl.header_of(tmp_path / "system.journal") is None


def test_boots_are_the_ids_in_the_output_and_hints_are_passed_on(program):
    program.outputs, program.hints = [b"a" * 32 + b"\nno id\n" + b"b" * 33], [b"Hint: join a group\n"]
    hints = queue.SimpleQueue()
    assert {"a" * 32} == journalctl.Journalctl("/j", hints.put, print).boots()
    assert "journalctl: Hint: join a group" == hints.get(timeout=60)


def test_a_close_ends_the_running_programs_but_no_finished_one(program):
    program.outputs = [b"", b'{"__CURSOR":"i=1"}\n']
    journal = journalctl.Journalctl("/j", print, print)
    journal.boots()
    with closing(journal.entries("b", "--follow")) as entries:
        next(entries)
        program.kills = 0
        journal.close()
        assert 1 == program.kills
    assert journal.is_closed


def test_an_entry_with_too_many_small_fields_keeps_its_cursor_and_message(program):
    program.outputs = [b'{"A":"' + b"x" * journalctl.ENTRY_BYTES, b"text"]
    entry = journalctl.Journalctl("/j", print, print).shortened("b", journalctl.Cursor.parse("i=1"))
    assert {"__CURSOR": "i=1", "MESSAGE": "text"} == json.loads(entry)


def test_a_long_entry_may_have_its_cursor_at_the_start(program, monkeypatch):
    monkeypatch.setattr(journalctl, "ENTRY_BYTES", 80)
    program.outputs = [b'{"__CURSOR":"i=7","A":"' + b"x" * 1_000 + b'"}\n']
    assert [7] == [cursor.number for _, cursor in journalctl.Journalctl("/j", print, print).entries("b")]


def test_a_folder_has_the_files_of_all_machines_and_the_local_journal_only_those_of_this_one(tmp_path, monkeypatch):
    local, other = f"{'a' * 32}/system.journal", f"{'b' * 32}/system@1.journal~"
    for name in (local, other, "remote-web.journal", "backup/system.journal", "notes"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    expected = {tmp_path / name for name in (local, other, "remote-web.journal")}
    assert expected == set(journalctl.Journalctl(str(tmp_path), print, print).files())

    monkeypatch.setattr(journalctl, "FOLDERS", [tmp_path, tmp_path / "run"])
    monkeypatch.setattr(journalctl, "MACHINE_ID", tmp_path / "machine-id")
    with pytest.raises(ValueError, match="--journal-dir"):
        journalctl.Journalctl("", print, print).files()
    (tmp_path / "machine-id").write_text("a" * 32)
    assert [tmp_path / local] == journalctl.Journalctl("", print, print).files()

    of_initrd = tmp_path / "run" / ("c" * 32) / "system.journal"
    of_initrd.parent.mkdir(parents=True)
    of_initrd.touch()
    assert [tmp_path / local, of_initrd] == journalctl.Journalctl("", print, print).files()


def test_the_running_boot_is_spelled_as_in_the_journal_or_is_unknown(tmp_path, monkeypatch):
    monkeypatch.setattr(journalctl, "BOOT_ID", tmp_path / "boot_id")
    assert "" == journalctl.running_boot()
    (tmp_path / "boot_id").write_text("ab-cd-ef\n")
    assert "abcdef" == journalctl.running_boot()


def test_a_file_that_may_not_be_read_is_not_taken_for_an_empty_one(tmp_path):
    def refuse(*_, **__):
        raise PermissionError

    assert journalctl.header_of(tmp_path / "vacuumed.journal") is None
    with pytest.raises(PermissionError):
        journalctl.header_of(SimpleNamespace(open=refuse))
