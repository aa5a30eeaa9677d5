"""The queue behind a logging handler, and the thread that sends it in batches."""

import collections
import contextlib
import logging
import math
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from http import HTTPStatus

from ..backoff import Backoff
from ..client import Client
from ..errors import Error, NoServerError, RefusedError, UnavailableError
from ..log_record_json import line_of

WAITING = 10_000  # limit on the queued records
WAITING_BYTES = 33_554_432  # The limit on the bytes of the queued records.
BATCH, BATCH_BYTES = 500, 524_288  # a request ends at either limit
GATHER_S = 0.05  # The first record of a batch waits this long for others.
IDLE_S = 5.0  # The thread ends after this time without a record, so that a discarded handler leaves nothing behind.
STALLED_S = 3.0  # Log calls stop waiting for a request after this time, which is far longer than a failover.
BACKOFF = Backoff(0.2, 2.0, jitter=0.5)  # The pauses between retries. Several fit into the time that an exit waits.
PATIENT_TIMEOUTS = 6  # A slow cluster gets at most this many timeouts for a batch, so that a program does end.
LONGEST_RETRY_AFTER_S = 300.0  # limit on the pause that a server may ask for
REPORT_S = 60.0  # The time between two lines on stderr about the same kind of failure.

_is_sending = ContextVar("is_sending", default=False)


def is_sending() -> bool:
    """True while the calling thread makes a request for any handler."""
    return _is_sending.get()


def report(text: str) -> None:
    """Write one line to stderr, which may be closed or missing."""
    with contextlib.suppress(Exception):
        sys.stderr.write(f"threefold: {' '.join(text.split())}\n")
        sys.stderr.flush()


class Sender:
    """Sends lines in order, and retries each batch until it is stored or refused. It belongs to one process.

    A line stays in the queue until its outcome is known. The lock is reentrant, because signal handlers and finalizers
    may log in the middle of a log call.

    Args:
        client: makes the requests.
        fields: of the message that says how many records were lost.
        is_patient: `drain` waits longer for a cluster that is slow, but ready.
        on_empty: is called by the thread when it has emptied the queue.

    Attributes:
        lost: the number of records that were not stored.
    """

    def __init__(
        self,
        client: Client,
        fields: Mapping[str, object],
        *,
        is_patient: bool = False,
        on_empty: Callable[[], object] = list,
    ) -> None:
        self._on_empty = on_empty
        self._client = client
        self._is_patient = is_patient
        self._fields = fields
        self._changed = threading.Condition(threading.RLock())
        self._queue: collections.deque[bytes] = collections.deque()
        self._bytes = 0
        self._finished = 0  # lines that have left the queue
        self._waiters = 0  # While any thread waits for the queue, batches are sent without waiting for more lines.
        self._has_thread = False
        self._began_s: float | None = None  # of the first attempt at the current batch

        # `_is_failing`: the current batch has failed at least once. `_has_given_up`: a wait at an exit or a close has
        # timed out, so records that are logged during the exit are dropped instead of being sent one by one.
        self._is_failing = self._has_given_up = False
        self._reported_s: dict[object, float] = {}  # by kind of failure

        # All lost records, and how many of them were already reported in the log and on stderr.
        self.lost = self._lost_in_log = self._lost_on_stderr = 0

    @property
    def is_empty(self) -> bool:
        return not self._queue

    def put(self, line: bytes, wait_s: float | None) -> None:
        """Queue a line, or count it as lost if the queue stays full.

        It waits `wait_s` for room. With None, it waits as long as requests succeed.
        """
        with self._changed:
            if not self._has_room():
                # Stop waiting when a request fails, or when the current one has taken STALLED_S in all.
                if wait_s is None:
                    self._wait(lambda: self._has_room() or self._is_failing, self.patience_s(STALLED_S))
                elif wait_s:
                    self._wait(self._has_room, wait_s)
            is_full = not self._has_room()
            if is_full:
                self.lost += 1
            elif self._start_thread():
                self._queue.append(line)
                self._bytes += len(line)
                if len(self._queue) in (1, BATCH):  # the thread waits for a first line, and then for a whole batch
                    self._changed.notify_all()
                return
        if is_full:
            self._report("full", "the queue is full, so log records are dropped")
        else:  # no thread can be started while the interpreter ends
            self.send_now(line, STALLED_S)

    def send_now(self, line: bytes, retry_s: float) -> None:
        """Send a line in the calling thread, without the lock: the interpreter stops other threads when it exits."""
        try:
            # Do not delay the exit again after a failure, and do not start a request from within another.
            if self._has_given_up or is_sending():
                self.lost += 1
                self._report("exit", "log records are dropped while the program exits")
            elif not all(self._store([line], retry_s)):
                self.lost += 1  # Counted after the request, because the request can change `lost` too.
        except UnavailableError as error:
            self.lost += 1
            self._has_given_up = True
            report(f"a log record was not stored: {error}")

    def patience_s(self, limit_s: float) -> float:
        """Return how many of `limit_s` seconds remain since the current batch was first sent.

        All log calls share this limit, so that an outage delays a program only once.
        """
        began_s = self._began_s
        return limit_s if began_s is None else began_s + limit_s - time.monotonic()

    def flush(self, timeout_s: float) -> bool:
        """Wait for the lines that are queued now; False if some are left after `timeout_s`."""
        with self._changed:
            goal = self._finished + len(self._queue)
            return self._wait(lambda: self._finished >= goal, timeout_s)

    def drain(self, timeout_s: float, failing_s: float = math.inf) -> bool:
        """Wait until the lines that are queued now have been sent. Return False if some batch takes too long.

        The limits apply to each batch, so a slow server that works gets the whole queue. A batch has `timeout_s` in
        all, and at most `failing_s` once a request has failed. Unless the user has set a limit, the timeout is extended
        while no request has failed and a server is ready.
        """
        with self._changed:
            goal = self._finished + len(self._queue)
        while (before := self._finished) < goal:
            if not self._await_batch(before, timeout_s, failing_s):
                return False
        return True

    def finish(self, timeout_s: float, failing_s: float = math.inf) -> None:
        """Drain the queue, drop what is left, and report all losses."""
        is_drained = self.drain(timeout_s, failing_s)
        with self._changed:
            if not is_drained:
                self._has_given_up = True
                self.lost += len(self._queue)
                self._remove(len(self._queue))

            # Report only the losses since the last call.
            lost, self._lost_on_stderr = self.lost - self._lost_on_stderr, self.lost
        if lost:
            report(f"{lost} log records were not stored")

    def _await_batch(self, finished_before: int, timeout_s: float, failing_s: float) -> bool:
        """Wait until the next batch has left the queue, as when the program exits. Return False on a timeout.

        `_finished` counts the lines that have left the queue, and `finished_before` is its value before that batch. The
        wait lasts `timeout_s`, but only `failing_s` more once a request has failed. If the user has set no limit
        (`_is_patient`), a server that is slow but passes its readiness check gets up to PATIENT_TIMEOUTS timeouts.
        """

        def is_finished() -> bool:
            return self._finished > finished_before

        def has_outcome(within_s: float) -> bool:
            with self._changed:
                return self._wait(lambda: is_finished() or self._is_failing, within_s)

        began_s = time.monotonic()
        end_s = began_s + timeout_s
        latest_end_s = began_s + PATIENT_TIMEOUTS * timeout_s if self._is_patient else end_s
        # Once only half a timeout is left, check whether a server is ready, and if so extend the deadline. The checks
        # run within that half, so that they do not prolong the wait in an outage.
        while end_s < latest_end_s and not has_outcome(end_s - timeout_s / 2 - time.monotonic()):
            check_s = min(timeout_s / 4, end_s - time.monotonic())
            if check_s <= 0:
                break
            if self._is_server_ready(check_s):
                end_s = min(end_s + timeout_s, latest_end_s)
            else:
                # Pause before the next check, unless the batch succeeds or fails meanwhile.
                has_outcome(min(BACKOFF.first_s, end_s - time.monotonic()))
        # Wait for success or a first failure. After a failure, retries get at most `failing_s` more.
        has_outcome(end_s - time.monotonic())
        with self._changed:
            return self._wait(is_finished, min(end_s - time.monotonic(), failing_s))

    def _is_server_ready(self, timeout_s: float) -> bool:
        """Ask whether any server is ready, without raising, and without logging records about that request."""
        token = _is_sending.set(True)
        try:
            return self._client.is_ready(timeout_s)
        except Exception:  # An exit must go on, and a stand-in for a Client needs only the method `store`.
            return False
        finally:
            _is_sending.reset(token)

    def _has_room(self) -> bool:
        return len(self._queue) < WAITING and self._bytes < WAITING_BYTES

    def _wait(self, is_done: Callable[[], bool], timeout_s: float) -> bool:
        """Wait up to `timeout_s` for `is_done`, and return its last result. The caller must hold the lock.

        While somebody waits here, the thread sends at once, and does not wait for a batch to fill.
        """
        if timeout_s <= 0:
            return is_done()
        self._waiters += 1
        try:
            self._changed.notify_all()
            return self._changed.wait_for(is_done, min(timeout_s, threading.TIMEOUT_MAX))
        finally:
            self._waiters -= 1

    def _remove(self, count: int) -> None:
        """Remove the oldest `count` lines from the queue, and wake all waiters. The caller must hold the lock."""
        for _ in range(count):
            size = len(self._queue.popleft())
            self._bytes -= size
        self._finished += count
        self._changed.notify_all()

    def _start_thread(self) -> bool:
        """Start the sending thread unless it runs. Return False if no thread can be started."""
        if not self._has_thread:
            self._has_thread = True
            try:
                threading.Thread(target=self._run, name="threefold", daemon=True).start()
            except RuntimeError:  # Python 3.12 starts no thread once the main thread has ended
                self._has_thread = False
        return self._has_thread

    def _run(self) -> None:
        """The thread: it sends the queue in batches, and ends after IDLE_S without a line."""
        while True:
            with self._changed:
                if not self._changed.wait_for(lambda: self._queue, IDLE_S):
                    self._has_thread = False
                    return
                # Further lines get a moment to join the batch, unless somebody waits for the queue.
                self._changed.wait_for(lambda: self._waiters or len(self._queue) >= BATCH, GATHER_S)
                batch = self._peek_batch()
                finished_before = self._finished
                self._began_s = time.monotonic()

            with self._watchdog():  # without the lock, so that log calls go on
                stored = self._deliver(batch, finished_before)

            with self._changed:
                self._began_s = None
                self._is_failing = False
                if self._finished == finished_before:  # else `finish` has dropped the batch meanwhile
                    self.lost += len(batch) - stored
                    self._remove(len(batch))
            if self.is_empty:
                self._on_empty()

    def _peek_batch(self) -> list[bytes]:
        """Return the oldest lines that fill a batch. They stay in the queue. The caller holds the lock.

        The last line may take the batch beyond BATCH_BYTES, so even an oversized line is sent.
        """
        batch: list[bytes] = []
        batch_bytes = 0
        # A signal handler or a finalizer may log during this loop, which would invalidate an iterator over the deque.
        while len(batch) < min(len(self._queue), BATCH) and batch_bytes < BATCH_BYTES:
            line = self._queue[len(batch)]
            batch.append(line)
            batch_bytes += len(line)
        return batch

    def _deliver(self, batch: list[bytes], finished_before: int) -> int:
        """Send a batch until a server stores or refuses it, and return how many of its lines are stored.

        `_finished` counts the lines that have left the queue, and `finished_before` is its value when the batch was
        made. If the two differ, an exit or a `close` has given up and dropped the queue, so retrying stops.
        """
        lost = self.lost
        notices = self._loss_notices(lost)

        pauses = BACKOFF.pauses()
        while self._finished == finished_before:
            try:
                are_stored = self._store(batch + notices, retry_s=0.0)
            except UnavailableError as error:
                self._report("unavailable", f"cannot store log records, retrying: {error}")
                retry_after_s = min(error.retry_after_s, LONGEST_RETRY_AFTER_S)
                with self._changed:
                    self._is_failing = True
                    self._changed.notify_all()  # log calls that wait for room give up now
                    self._changed.wait_for(lambda: self._finished != finished_before, max(next(pauses), retry_after_s))
            else:
                self._has_given_up = False
                are_notices_stored = all(are_stored[len(batch) :])
                if are_notices_stored:
                    self._lost_in_log = lost
                return sum(are_stored[: len(batch)])
        return 0

    def _loss_notices(self, lost: int) -> list[bytes]:
        """Return a list with one log line that reports newly lost records, or an empty list if there are none.

        `lost` is the total of all records lost so far, and `_lost_in_log` is how many of them earlier notices have
        covered.
        """
        unreported = lost - self._lost_in_log
        if unreported <= 0:
            return []
        record = logging.LogRecord("threefold", logging.WARNING, pathname="", lineno=0, msg="", args=(), exc_info=None)
        return [line_of(record, f"{unreported} log records before this one were lost", self._fields)]

    def _store(self, lines: list[bytes], retry_s: float) -> list[bool]:
        """Send lines, and return for each whether it is stored. Only UnavailableError is raised, to be retried."""
        _is_sending.set(True)  # lets the handler recognise what this request itself logs
        try:
            results = list(self._client.store(lines, are_records=True, retry_s=retry_s))
            # The result of a refused line has a "message". The zip raises if a response has too few or too many.
            refusals = [result.get("message") for _line, result in zip(lines, results, strict=True)]
        except UnavailableError:
            raise
        except Exception as error:  # the thread must survive any response
            if isinstance(error.__cause__, NoServerError):  # A proxy may return 404 while its server restarts.
                raise error.__cause__ from None
            status = error.status if isinstance(error, RefusedError) else 0
            if status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE and len(lines) > 1:
                # The server or a proxy limits the size of requests, so send each half by itself.
                half = len(lines) // 2
                return self._store(lines[:half], retry_s) + self._store(lines[half:], retry_s)
            self._report(status, f"log records are not stored: {error if isinstance(error, Error) else repr(error)}")
            return [False] * len(lines)
        finally:
            _is_sending.set(False)
        if first_refusal := next(filter(None, refusals), None):
            self._report("invalid", f"a log record is not stored: {first_refusal}")
        if cut_names := next((result["cut"] for result in results if "cut" in result), None):
            self._report("cut", f"a log record is too long, so it has lost some of {cut_names}")
        return [not refusal for refusal in refusals]

    @contextlib.contextmanager
    def _watchdog(self) -> Iterator[None]:
        """Report a first request that hangs, as at an address behind a firewall, long before it times out."""
        text = f"cannot store log records yet: no response within {STALLED_S:g} s for {self._client!r}"
        timer = threading.Timer(STALLED_S, self._report, ("unavailable", text))

        # Only until the first line has left the queue. No timer can be started while Python exits.
        if not self._finished:
            with contextlib.suppress(RuntimeError):
                timer.start()
        yield
        timer.cancel()

    def _report(self, failure_type: object, text: str) -> None:
        """Print a failure on stderr, unless one of the same type was printed within REPORT_S."""
        now_s = time.monotonic()
        if failure_type not in self._reported_s or now_s - self._reported_s[failure_type] > REPORT_S:
            self._reported_s[failure_type] = now_s
            report(text)
