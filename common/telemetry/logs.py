"""Sets up a process's own logging: readable lines on a terminal, and one JSON object per line everywhere else.

Logging never blocks on a pipe that nobody reads. It can also omit the lines about writes, because a collector that
ships this log back into Threefold would otherwise cause an endless loop.
"""

import atexit
import contextlib
import json
import logging
import os
import select
import socket
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from typing import TextIO

import msgspec
import structlog
from structlog.typing import EventDict, Processor, WrappedLogger

from common.telemetry import request_context

LOGGED_CHARACTERS = 200  # of the text of a stored message: enough to recognise it
FAILURE_INTERVAL_S = 60.0  # far above the time in which a shipper sends a line back


def configure(service: str, stream: TextIO | None = None) -> None:
    """Write all log lines of this process, also those of libraries, to a stream (default: standard error)."""
    stream = stream or sys.stderr
    global _writer, _service  # noqa: PLW0603 (structlog's configuration is global, too)
    _writer = writer = _LineWriter(stream)
    _service = service
    shared: list[Processor] = [_add_common_fields]
    if stream.isatty():
        # `repr` of texts, so that escape codes in a client's message do not reach the terminal.
        rendering: list[Processor] = [structlog.dev.ConsoleRenderer(timestamp_key="time", repr_native_str=True)]
    else:
        rendering = [_json]
    structlog.configure(
        processors=[*shared, *rendering],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=lambda *_: writer,
        cache_logger_on_first_use=True,
    )

    # Lines that libraries log with Python's `logging` have the same form, which must be a string there.
    def as_text(logger: WrappedLogger, method: str, line: EventDict) -> str:
        rendered = rendering[-1](logger, method, line)
        return rendered.decode() if isinstance(rendered, bytes) else str(rendered)

    handler = _LibraryHandler(writer)
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            foreign_pre_chain=[*shared, structlog.stdlib.add_logger_name],
            processors=[structlog.stdlib.ProcessorFormatter.remove_processors_meta, *rendering[:-1], as_text],
        )
    )
    logging.basicConfig(level=logging.INFO, handlers=[handler], force=True)


def set_shows_writes(*, shown: bool, with_texts: bool = False) -> None:
    """Decide whether this process logs each write, and whether it adds the text of the message.

    If it logs writes, a shipper that sends its log back never finishes.
    """
    global _shows_writes, _shows_texts
    _shows_writes, _shows_texts = shown, with_texts
    _failures_due_s.clear()
    # Waitress warns about each request that waits for a thread.
    logging.getLogger("waitress.queue").filters = [lambda _: should_log_failure("waitress.queue")]


def shows_writes() -> bool:
    """True if lines that successful writes cause are wanted."""
    return _shows_writes


def shown_text(text: str, topic: str) -> str | None:
    """Return what the log line of a write may show of its text, or None if it must show nothing.

    Log files are beyond the reach of tokens and erasures, so they never get the texts of topics other than `default`.
    """
    return text[:LOGGED_CHARACTERS] if _shows_texts and not topic else None


def should_log_failure(*failure_type: object, clock: Callable[[], float] = time.monotonic) -> bool:
    """Check whether to log a failure now, and if so, note that it was logged. The arguments identify its type.

    This is for failures that every write could cause. If the log of this process is shipped back into Threefold, each
    such line could cause another one. So unless the process logs all its writes anyway, each type is logged only once
    in FAILURE_INTERVAL_S. Clients must not be able to choose the arguments freely, because each combination is
    remembered.
    """
    if _shows_writes:
        return True
    now_s = clock()
    next_log_s = _failures_due_s.get(failure_type, now_s)  # A type that has never been logged is due at once.
    if now_s < next_log_s:
        return False
    _failures_due_s[failure_type] = now_s + FAILURE_INTERVAL_S
    return True


def in_one_write() -> contextlib.AbstractContextManager[None]:
    """Write the lines of the block in one write at its end; the block must not await anything."""
    return _writer.buffered() if _writer else contextlib.nullcontext()


class _LineWriter:
    """Writes whole lines. A line that cannot be written (full disk, closed or full pipe) is dropped without an error.

    An unread pipe, socket or terminal never blocks the process. Once there is room, a line says how many were dropped.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream.buffer
        self._dropped = 0
        self._write_now = _non_blocking_write(stream)
        self._lock = threading.Lock()
        self._buffer: list[bytes] | None = None

    def msg(self, line: str | bytes) -> None:
        """Write a line, or buffer it within a `buffered` block."""
        data = (line if isinstance(line, bytes) else line.encode("utf-8", "backslashreplace")) + b"\n"
        with self._lock:
            if self._buffer is None:
                self._write(data)
            else:
                self._buffer.append(data)

    @contextlib.contextmanager
    def buffered(self) -> Iterator[None]:
        """Buffer the lines of the block, and write them together at its end, also if it raises."""
        with self._lock:
            self._buffer = []
        try:
            yield
        finally:
            with self._lock:
                lines, self._buffer = self._buffer, None
                self._write(b"".join(lines or ()))

    def _write(self, data: bytes) -> None:
        """Write to the stream, without blocking if it is a pipe, socket or terminal, and ignore any error."""
        with contextlib.suppress(OSError, ValueError):
            if self._write_now is None:
                self._stream.write(data)
                self._stream.flush()
            else:
                self._write_or_drop(self._write_now, data)

    def _write_or_drop(self, write_now: Callable[[bytes], int], data: bytes) -> None:
        """Write as much as the stream accepts without blocking, and count the remaining lines as dropped.

        If lines were dropped earlier, a warning with their number is written first.
        """
        if self._dropped:
            note = {"event": "log lines dropped, nobody reads the pipe", "level": "warning", "lines": self._dropped}
            unwritten = _write_some(write_now, b"\n" + _encoder.encode(note) + b"\n")  # It first ends a truncated line.
            if unwritten:
                self._dropped += data.count(b"\n")
                return
        self._dropped = _write_some(write_now, data).count(b"\n")

    debug = info = warning = error = critical = exception = msg


def _write_some(write_now: Callable[[bytes], int], data: bytes) -> bytes:
    """Write until the stream is full, and return the rest."""
    done = 0
    with contextlib.suppress(BlockingIOError):
        while done < len(data) and (written := write_now(data[done : done + select.PIPE_BUF])):
            done += written
    return data[done:]


def _non_blocking_write(stream: TextIO) -> Callable[[bytes], int] | None:
    """Return a function that writes to a pipe, socket or terminal without blocking, or None for any other stream.

    The function takes up to PIPE_BUF bytes, and returns how many it wrote. O_NONBLOCK is not set on the stream itself,
    because other processes share its flags.
    """
    try:
        descriptor = stream.fileno()
        mode = os.fstat(descriptor).st_mode
    except (OSError, ValueError):
        return None
    if stat.S_ISSOCK(mode):  # as under systemd
        duplicate = socket.socket(fileno=os.dup(descriptor))
        atexit.register(duplicate.close)
        return lambda data: duplicate.send(data, socket.MSG_DONTWAIT)
    if not stat.S_ISFIFO(mode) and not os.isatty(descriptor):
        return None
    with contextlib.suppress(OSError):  # If it cannot be reopened, rely on the poll below alone.
        descriptor = os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
    poller = select.poll()
    poller.register(descriptor, select.POLLOUT)
    return lambda data: os.write(descriptor, data) if poller.poll(0) else 0


# The writer of this process; None before `configure`. Standard error belongs to the process, and so does its writer.
_writer: _LineWriter | None = None
_service = ""  # global, because a fork inherits the loggers that its parent has used, with their processors
_shows_writes = True
_shows_texts = False
_failures_due_s: dict[tuple[object, ...], float] = {}
_LEADING_FIELDS = dict.fromkeys(("time", "level", "service", "event"))  # for their order
_LEVELS = {"warn": "warning", "exception": "error"}  # of the methods that are not named like their level
_encoder = msgspec.json.Encoder(enc_hook=str)


def _add_common_fields(_logger: WrappedLogger, method: str, line: EventDict) -> EventDict:
    """Add the level, the service, the time, and the current request context unless the line names its requests itself.

    Each post writes two lines, so this is one processor instead of three of structlog's.
    """
    line["level"] = _LEVELS.get(method, method)
    line["service"] = _service
    if (context := request_context.current()) and "request_id" not in line and "request_ids" not in line:
        line.update(context.fields())
    line["time"] = datetime.now(UTC).isoformat().replace("+00:00", "Z")
    return line


def _json(logger: WrappedLogger, method: str, line: EventDict) -> bytes:
    """Encode a log line as JSON. Other types become texts, and lone surrogates are escaped, so no line is lost."""
    if "exc_info" in line:
        line = structlog.processors.format_exc_info(logger, method, line)
    try:
        return _encoder.encode({**_LEADING_FIELDS, **line})
    except UnicodeEncodeError:
        return json.dumps(line, default=str).encode()


class _LibraryHandler(logging.Handler):
    """Writes the lines of libraries through the writer of this process, so that they do not block it either."""

    def __init__(self, writer: _LineWriter) -> None:
        super().__init__()
        self._writer = writer

    def emit(self, record: logging.LogRecord) -> None:
        self._writer.msg(self.format(record))
