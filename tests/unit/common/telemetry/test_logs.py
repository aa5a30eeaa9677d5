"""Tests of common.telemetry.logs: the lines that a process writes, each from a process of its own."""

import io
import json
import os
import re
import select
import socket
import subprocess
import sys

import pytest
import structlog

from common.telemetry import logs
from scripts.launcher.processes import ROOT
from tests.support.waiting import eventually

LOGGING = """
import logging, sys
import structlog
from common.telemetry import logs, request_context
logs.configure("part", sys.stdout)
log = structlog.get_logger()
with request_context.use(request_context.from_headers("order-7", None)):
    log.info("stored", reason=OSError("disk"))
logging.getLogger("library").warning("low on %s", "ports")
try:
    1 / 0
except ZeroDivisionError:
    log.exception("broke")
log.debug("too much")
"""
ON_A_TERMINAL = "import sys; sys.stdout.isatty = lambda: True\n"
RECORDING = """
import io, json
import structlog
from common.telemetry import logs

class Recorder(io.BytesIO):
    writes = []

    def write(self, data):
        self.writes.append([json.loads(line)["event"] for line in bytes(data).splitlines()])
        return len(data)

logs.configure("test", io.TextIOWrapper(Recorder()))
log = structlog.get_logger()
"""


def output_of(script):
    """The standard output of a Python script."""
    ended = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True, timeout=60
    )
    return ended.stdout


def test_without_a_terminal_each_line_is_a_json_object():
    """Lines of a library, with a traceback, or with a value that JSON lacks are JSON objects, too."""
    script = LOGGING + 'log.info("odd", text="\\ud800", path=sys)'
    stored, library, broke, odd = map(json.loads, output_of(script).splitlines())

    assert ("stored", "info", "part", "order-7", "disk") == tuple(
        stored[name] for name in ("event", "level", "service", "request_id", "reason")
    )
    assert ("low on ports", "warning", "library") == tuple(library[name] for name in ("event", "level", "logger"))
    assert "ZeroDivisionError" in broke["exception"]
    assert "\ud800" == odd["text"]


@pytest.mark.slow
def test_on_a_terminal_lines_are_for_a_person():
    """They have the same fields, not as JSON; a client cannot send commands to the terminal."""
    output = output_of(f"{ON_A_TERMINAL}{LOGGING}log.info('stored', msg='\\x1b[2Jx')")

    assert all(part in output for part in ("stored", "order-7", "\\x1b[2Jx"))
    assert "{" not in output.splitlines()[0]
    assert "\x1b[2J" not in output


def test_a_line_that_cannot_be_written_is_dropped():
    """A process works on if the disk under its log is full."""
    script = LOGGING.replace("sys.stdout", "open('/dev/full', 'w')") + "print('done')"

    assert "done\n" == output_of(script)


def test_the_lines_of_a_block_are_one_write():
    """At its end, also if it raises; before and after the block each line is a write of its own."""
    script = """
log.info("before")
try:
    with logs.in_one_write():
        log.info("first")
        log.info("second")
        assert [["before"]] == Recorder.writes
        raise ZeroDivisionError
except ZeroDivisionError:
    log.info("after")
print(json.dumps(Recorder.writes))
"""

    assert [["before"], ["first", "second"], ["after"]] == json.loads(output_of(RECORDING + script))


def test_a_block_without_configured_logs_does_nothing(logged):
    """A test need not configure the logs of its process."""
    with logs.in_one_write():
        structlog.get_logger().info("written at once")
        assert 1 == len(logged)


def socket_ends():
    """The descriptors of two connected Unix sockets, as systemd uses them for stderr."""
    return [end.detach() for end in socket.socketpair()]


@pytest.mark.parametrize("ends", [os.pipe, socket_ends, os.openpty])
@pytest.mark.slow
def test_a_stream_that_nobody_reads_does_not_stop_the_process(ends):
    """Lines are dropped while it is full; the next line that finds room says how many."""
    script = """
import logging, os, sys, structlog
from common.telemetry import logs
logs.configure("part", sys.stderr)
log = structlog.get_logger()
for number in range(5_000):
    log.info("line", number=number, text="x" * 200)
log.info("long", text="y" * 20_000)
logging.getLogger("library").warning("from a library")
print("done", flush=True)
for _ in sys.stdin:
    log.info("last")
    print(flush=True)
"""
    reading, writing = ends()
    received, logged_lines = bytearray(), 5_002

    def drain():
        while select.select([reading], [], [], 0)[0]:
            received.extend(os.read(reading, 65_536))

    def logs_again():
        nonlocal logged_lines
        drain()
        if b"last" not in received:
            logged_lines += process.stdin.write(b"\n")
            process.stdout.readline()
        return b"last" in received

    command = [sys.executable, "-c", script]
    with subprocess.Popen(
        command, cwd=ROOT, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=writing
    ) as process:
        try:
            assert select.select([process.stdout], [], [], 60.0)[0], "the process hangs"
            assert b"done\n" == process.stdout.readline()
            eventually(logs_again)
            assert os.get_blocking(writing)  # other processes may share it
        finally:
            process.kill()
            os.close(reading)
            os.close(writing)

    dropped = sum(map(int, re.findall(rb'"lines":(\d+)}', received)))
    assert dropped > 0
    if ends is not os.openpty:  # a terminal gets no JSON, and truncates lines
        assert logged_lines == dropped + sum(
            b'"service"' in line and line.endswith(b"}") for line in received.splitlines()
        )


@pytest.mark.parametrize(("shown", "expected"), [(False, [True, False, True, True]), (True, [True] * 4)])
def test_failures_of_writes_are_logged_once_a_minute_unless_writes_are(shown, expected):
    """Each kind has its own minute."""
    logs.set_shows_writes(shown=shown)
    try:
        clock = iter([0, 59, 59, 60]).__next__
        assert expected == [logs.shows_failure(kind, clock=clock) for kind in "aaba"]
    finally:
        logs.set_shows_writes(shown=True)


def test_dropped_lines_are_counted_and_reported_once_there_is_room(monkeypatch):
    written, is_full = bytearray(), True

    def write_now(data):
        if is_full:
            raise BlockingIOError
        written.extend(data)
        return len(data)

    monkeypatch.setattr(logs, "_non_blocking_write", lambda _stream: write_now)
    writer = logs._LineWriter(io.TextIOWrapper(io.BytesIO()))
    for _ in range(3):
        writer.info("lost")
    is_full = False
    writer.info("first")
    writer.info("second")
    note, *lines = written.decode().strip().splitlines()
    assert 3 == json.loads(note)["lines"]
    assert ["first", "second"] == lines
