"""Stores the records of Python's `logging`."""

import atexit
import collections
import contextlib
import logging
import multiprocessing.util
import os
import sys
import threading
import time
import uuid

from .client import KEY, MSG, TIME, Client, encoded
from .connection import RefusedError, UnavailableError

WAITING = 10_000  # limit on the records that wait
WAITING_BYTES = 33_554_432  # the same in bytes
LONGEST = 100_000  # characters of a text that are sent: a facade keeps 65,536 bytes, and says that it cut the text
BATCH = 500  # records in one request
GATHER_S = 0.2  # for which the first record of a batch waits for others
WORKER_S = 1.0  # for which a worker of a pool waits until its record is stored
CLOSE_S = 10.0  # for which the end of a program waits for what is left
_USUAL = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime"}  # what each record has


class Handler(logging.Handler):
    """Stores log records as messages, with the fields `level`, `logger` and those in `extra`.

        logging.getLogger().addHandler(threefold.Handler(client))

    A thread sends them in batches, so that logging does not wait for the network. Keys keep a batch that is sent again
    from being stored twice. What is too long is cut, and values that are no JSON are stored as text.

    The end of `with multiprocessing.Pool()` kills its workers. So there, logging waits until its record is stored: for
    at most `wait_s`, by default a second, and not at all while earlier records still wait.

    Args:
        client: the client; by default one of the environment.
        wait_s: seconds for which a program waits when WAITING records are not sent yet. Then the record is lost; the
            handler stores how many were, as soon as it can, and says so on stderr at the end of the program.
        fields: of every message, each as an argument: `Handler(client, service="shop")`.

    Attributes:
        lost: the number of records that were not stored.
    """

    def __init__(self, client: Client | None = None, *, wait_s: float | None = None, **fields: str | float) -> None:
        super().__init__()
        self._client = client or Client()
        self._wait_s = wait_s or 0.0
        self._worker_s = WORKER_S if wait_s is None else wait_s
        self._fields = fields
        self._begin()
        atexit.register(self.close)

    def _begin(self) -> None:
        """Start with nothing in the process that calls: a fork copies the records of its parent, but no thread."""
        self._process = os.getpid()
        self._changed = threading.Condition()
        self._waiting: collections.deque[bytes] = collections.deque()
        self._waiting_bytes = self._sending = 0  # records that are on their way
        self.lost = self._told = 0
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="threefold", daemon=True)
        self._thread.start()
        multiprocessing.util.Finalize(None, self.close, exitpriority=100)  # its processes end without atexit

    def handle(self, record: logging.LogRecord) -> bool:
        """Queue a record, unless it is about the requests of this handler: each would cause another one."""
        return threading.current_thread() is not self._thread and bool(super().handle(record))

    def emit(self, record: logging.LogRecord) -> None:
        """Queue a record."""
        if self._process != os.getpid():
            self._begin()
        try:
            line = self._line(record)
        except Exception:
            self.handleError(record)
            return
        with self._changed:
            if not self._has_room():
                self._changed.wait_for(self._has_room, self._wait_s)
            if self._is_closed or not self._has_room():
                self.lost += 1
            else:
                self._waiting.append(line)
                self._waiting_bytes += len(line)
                self._changed.notify_all()
                if multiprocessing.current_process().daemon and len(self._waiting) + self._sending == 1:
                    self.flush(self._worker_s)

    def flush(self, timeout_s: float = CLOSE_S) -> None:
        """Wait until all records are sent, but not longer than `timeout_s`."""
        if self._process != os.getpid():
            return  # the records are those of the parent
        with self._changed:
            self._changed.wait_for(lambda: self._is_closed or not (self._waiting or self._sending), timeout_s)

    def close(self) -> None:
        """Send what is left, for at most CLOSE_S, and end."""
        if not self._is_closed and self._process == os.getpid():
            self.flush()
            with self._changed:
                self._is_closed = True
                self.lost += len(self._waiting) + self._sending
                self._waiting.clear()
                self._changed.notify_all()
            if self.lost:
                print(f"threefold: {self.lost} log records were not stored", file=sys.stderr)  # noqa: T201
        super().close()

    def _has_room(self) -> bool:
        return len(self._waiting) < WAITING and self._waiting_bytes < WAITING_BYTES

    def _line(self, record: logging.LogRecord) -> bytes:
        own = {"level": record.levelname.lower(), "logger": record.name}
        extra = {
            f"extra.{name}" if name in own else name: value[:LONGEST] if isinstance(value, str) else value
            for name, value in vars(record).items()
            if name not in _USUAL and value is not None
        }
        text = self.format(record)[:LONGEST] or "-"
        return encoded({MSG: text, TIME: record.created, KEY: uuid.uuid4().hex, **own, **self._fields, **extra})

    def _run(self) -> None:
        """Send batch after batch, until this is closed."""
        while batch := self._next_batch():
            stored = self._store(batch)
            with self._changed:
                self.lost += 0 if self._is_closed else len(batch) - stored
                self._sending = 0
                self._changed.notify_all()

    def _next_batch(self) -> list[bytes]:
        """The next records, after a moment in which others may come; none when this is closed."""
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._is_closed)
            is_partial = 0 < len(self._waiting) < BATCH
        if is_partial and not multiprocessing.current_process().daemon:
            time.sleep(GATHER_S)
        with self._changed:
            batch = [self._waiting.popleft() for _ in range(min(len(self._waiting), BATCH))]
            self._waiting_bytes -= sum(map(len, batch))
            self._sending = len(batch)
            if batch and self.lost > self._told:
                text = f"{self.lost - self._told} log records before this one were lost"
                self._told = self.lost
                own = {MSG: text, KEY: uuid.uuid4().hex, "level": "warning", "logger": "threefold"}
                batch.append(encoded(own | self._fields))
            self._changed.notify_all()
        return batch

    def _store(self, batch: list[bytes]) -> int:
        """Send a batch until it is stored or refused; the number of records that are stored."""
        while not self._is_closed:
            with contextlib.suppress(UnavailableError):
                try:
                    return sum("message" not in one for one in self._client.store(batch, are_records=True))
                except RefusedError:
                    break
        return 0
