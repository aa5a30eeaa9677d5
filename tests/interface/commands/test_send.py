"""Tests of `threefold send --parse` and of its progress bar."""

import contextlib
import os
import pty
import subprocess
import uuid

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.commands import command, objects, run
from tests.support.waiting import eventually

TRACE = '2025-11-24 09:00:00 ERROR Grüße\nTraceback (most recent call last):\n  File "a.py", line 1\nValueError: x'
TIME = "2025-11-24T08:00:00.000Z"


@pytest.fixture
def marked():
    """The option for a field that only this test uses."""
    return f"--field=test={uuid.uuid4().hex}"


def read(cluster, marked):
    """The messages of this test."""
    return objects(run(cluster, "-o", "ndjson", "read", marked).stdout)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-16-be", "cp1252"])
def test_a_file_is_parsed(host, marked, tmp_path, encoding):
    """So is a line that is given as an argument."""
    file = tmp_path / "app.log"
    file.write_text(f'{TRACE}\n{{"message":"b","time":"{TIME}","user":{{"id":7}}}}', encoding, newline="\r\n")
    sent = run(host, "send", "--parse", "--tz=Europe/Berlin", "--retry=60", marked, str(file), f"{TIME} c")

    assert 0 == sent.returncode
    assert 3 == len(sent.stdout.split())
    assert {(TRACE, TIME, None), ("b", TIME, 7), (f"{TIME} c", TIME, None)} == {
        (message["msg"], message["time"], message["fields"].get("user.id")) for message in read(host, marked)
    }


def test_members_named_like_those_of_the_protocol_are_kept(host, marked):
    """They are not taken for the text or the key."""
    run(host, "send", "--parse", marked, '{"message":"a","_msg":"b","_key":"c"}')

    assert read(host, marked)[0]["fields"].items() >= {"extra._msg": "b", "extra._key": "c"}.items()


@pytest.mark.parametrize(
    ("content", "hint"),
    [(None, "cannot read"), (b"\x1f\x8b", "zcat"), (b'[{"msg":"a"},1]', "1 of 2")],
)
def test_what_is_not_stored_is_explained(host, tmp_path, content, hint):
    """The exit status is 1."""
    if content:
        (tmp_path / "app.log").write_bytes(content)
    sent = run(host, "send", "--parse", str(tmp_path / "app.log"))

    assert 1 == sent.returncode
    assert hint in sent.stderr


def test_the_last_entry_of_an_open_pipe_is_stored(host, marked):
    """`tail -f` does not hold it back, and its time is local."""
    arguments, environ = command(host, "send", "--parse", marked), os.environ | {"TZ": "CET-1"}
    with subprocess.Popen(arguments, cwd=ROOT, env=environ, stdin=subprocess.PIPE, bufsize=0) as sender:
        sender.stdin.write(f"{TRACE}\n".encode())
        (message,) = eventually(lambda: read(host, marked))

    assert TRACE == message["msg"]
    assert TIME == message["time"]


def test_a_crash_after_a_pause_stays_next_to_the_line_before_it(host, marked):
    """Lines that could not be read fully are counted at the end."""
    arguments, pipe = command(host, "send", "--parse", marked), subprocess.PIPE
    with subprocess.Popen(arguments, cwd=ROOT, stdin=pipe, stderr=pipe, bufsize=0) as sender:
        sender.stdin.write(f"{TIME} up\n".encode())
        eventually(lambda: read(host, marked))
        crash = "panic: x\n\ngoroutine 1 [running]:\nmain.main()"
        notes = sender.communicate(crash.encode() + b'\n{"broken\n01/02/2026 08:00 a\n')[1].decode()

    times = {message["msg"]: message["time"] for message in read(host, marked)}
    assert TIME == times[crash]
    assert "1 line has no readable time" in notes
    assert "1 line is broken JSON" in notes


@pytest.mark.parametrize("is_redirected", [False, True])
def test_a_large_file_shows_a_progress_bar(host, tmp_path, is_redirected):
    """Redirected output still gets the ids."""
    (tmp_path / "app.log").write_text(f"{'a' * 20_000}\n" * 51)
    screen, terminal = pty.openpty()
    arguments, shown = command(host, "send", "--parse", tmp_path / "app.log"), b""
    stdout, environ = subprocess.PIPE if is_redirected else terminal, os.environ | {"TERM": "xterm", "PYTHONUTF8": "1"}
    with subprocess.Popen(arguments, cwd=ROOT, env=environ, stdout=stdout, stderr=terminal) as sender:
        os.close(terminal)
        with contextlib.suppress(OSError):  # the terminal is closed
            while chunk := os.read(screen, 4_096):
                shown += chunk
        os.close(screen)
        assert 51 == len(sender.stdout.readlines()) if is_redirected else b"51 messages stored" in shown

    assert "━" in shown.decode()
