"""Tests of common.telemetry.logs: the lines that a process writes."""

import contextlib
import importlib.util
import io
import json
import logging
import os
import re
import select
import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import structlog

from common.telemetry import logs, request_context
from scripts.launcher.background_processes import ROOT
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


def output_of(script):
    """The standard output of a Python script."""
    ended = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True, timeout=60
    )
    return ended.stdout


@pytest.mark.slow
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
        assert expected == [logs.should_log_failure(kind, clock=clock) for kind in "aaba"]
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


@pytest.fixture
def configured(monkeypatch):
    """Configures a copy of the module `logs`, so that the loggers of other tests stay as they are."""

    def configure(*, is_terminal=False):
        module = importlib.util.module_from_spec(logs.__spec__)
        logs.__spec__.loader.exec_module(module)
        file = Mock(**{"fileno.side_effect": io.UnsupportedOperation, "isatty.return_value": is_terminal})
        with monkeypatch.context() as patched:
            patched.setattr(structlog, "configure", ours := Mock())
            patched.setattr(logging, "basicConfig", theirs := Mock())
            module.configure("part", file)
        options = dict(ours.call_args.kwargs)
        log = structlog.wrap_logger(options.pop("logger_factory")(), **options)
        (handler,) = theirs.call_args.kwargs["handlers"]
        return SimpleNamespace(log=log, handler=handler, file=file.buffer, in_one_write=module.in_one_write)

    return configure


def writes_to(file):
    return [call.args[0] for call in file.write.call_args_list]


def test_a_line_has_the_common_fields_first_and_the_request_unless_it_names_its_own(configured):
    process = configured()
    with request_context.use(request_context.from_headers("order-7", None)):
        process.log.info("stored", reason=OSError("disk"))
        process.log.warning("own", request_id="order-8")
        process.log.error("batch", request_ids=["order-9"], text="\ud800")
        process.log.debug("too much")
    stored, own, batch = map(json.loads, writes_to(process.file))
    assert ["time", "level", "service", "event"] == list(stored)[:4]
    assert {"level": "info", "service": "part", "request_id": "order-7", "reason": "disk"}.items() <= stored.items()
    assert stored["time"].endswith("Z")
    assert "order-8" == own["request_id"]
    assert "request_id" not in batch
    assert "\ud800" == batch["text"]
    assert 3 == process.file.flush.call_count


def test_tracebacks_and_the_lines_of_libraries_are_json_too(configured):
    process = configured()
    process.log.error("broke", exc_info=ZeroDivisionError())
    process.handler.handle(logging.LogRecord("library", logging.WARNING, "", 0, "low on %s", ("ports",), None))
    broke, library = map(json.loads, writes_to(process.file))
    assert "ZeroDivisionError" in broke["exception"]
    assert {
        "event": "low on ports",
        "level": "warning",
        "logger": "library",
        "service": "part",
    }.items() <= library.items()


def test_a_terminal_gets_readable_lines_without_the_escape_codes_of_a_client(configured):
    process = configured(is_terminal=True)
    process.log.info("stored", msg="\x1b[2Jx")
    (line,) = writes_to(process.file)
    assert b"\\x1b[2Jx" in line
    assert b"{" not in line


@pytest.mark.parametrize("error", [OSError("disk full"), ValueError("closed file")])
def test_a_line_that_cannot_be_written_is_dropped(configured, error):
    """A process works on if the disk under its log is full."""
    process = configured()
    process.file.write.side_effect = [error, None]
    process.log.info("lost")
    process.log.info("written")
    assert "written" == json.loads(writes_to(process.file)[-1])["event"]


def test_the_lines_of_a_block_are_one_write(configured):
    """At its end, also if it raises; before and after the block each line is a write of its own."""
    process = configured()
    process.log.info("before")
    with contextlib.suppress(ZeroDivisionError), process.in_one_write():
        process.log.info("first")
        process.log.info("second")
        raise ZeroDivisionError
    process.log.info("after")
    events = [[json.loads(line)["event"] for line in write.splitlines()] for write in writes_to(process.file)]
    assert [["before"], ["first", "second"], ["after"]] == events


def test_the_warnings_of_a_full_queue_are_throttled_anew_with_each_configuration():
    shown = []
    try:
        for _ in range(2):
            logs.set_shows_writes(shown=False)
            shown += [bool(logging.getLogger("waitress.queue").filter(logging.makeLogRecord({}))) for _ in range(2)]
    finally:
        logs.set_shows_writes(shown=True)
    assert [True, False, True, False] == shown
