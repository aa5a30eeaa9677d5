"""Tells the operator about the collector's problems, on stderr and as records in the log store.

A *loss* is an error: lines are known to be missing. A *doubt* is a warning: lines may be missing or stored twice.
Nothing is printed for a successful request, so collecting the collector's own output cannot cause a loop.
"""

import json
import sys
import threading
import time
from collections.abc import Callable, Container
from contextlib import suppress
from typing import Any

from ..client.errors import UnavailableError, UntrustedError
from .source_interface import SERVICE, Batch, Source, entries_chunk
from .state import State

PRINT_AGAIN_S = 600.0  # a warning about the same subject is not printed again sooner
STORE_AGAIN_S = 86_400.0  # a file that stays unreadable is not stored as a report again sooner
MAX_SUBJECTS = 10_000  # limit on the subjects that are remembered
MAX_WAITING = 1_000  # limit on the reports of one level that wait for a server; further ones are only printed
REPORT_BYTES = 1_000  # a generous size of one report
OVERFLOW = "there were more reports than can wait for a server; the collector's own output has the rest"
DISTRUST = (
    "this collector does not trust the server's certificate. If the cluster has a new CA, run "
    "`sudo threefold invite collector` on a host, and `sudo threefold setup --join` here; its lines wait until then"
)

# `threefold setup` looks for these in the journal, to tell whether the collector delivers.
RETRYING = "; retrying"
NO_HEARTBEAT = "a heartbeat is not stored"
STORED_AGAIN = "records are stored again"


class Reports(Source):
    """Prints to stderr. As a source, it also stores losses and doubts in the log, where an alert can find them.

    Any thread may report.

    Attributes:
        has_failures: something was lost, or could not be read.
        has_unreadable_input: something could not be read.
    """

    def __init__(self, state: State, clock: Callable[[], float] = time.monotonic) -> None:
        self._state = state
        self._losses: list[str] = state.load("losses", [])
        self._doubts: list[str] = state.load("doubts", [])
        self._printed = _Throttle(PRINT_AGAIN_S, clock)
        self._stored = _Throttle(STORE_AGAIN_S, clock)
        self._lock = threading.Lock()
        self.has_failures = self.has_unreadable_input = False

    def loss(self, text: str) -> None:
        """Print and store an error: something is known to be missing."""
        self.has_failures = True
        self.say(f"error: {text}")
        self._queue("losses", self._losses, text)

    def lasting_loss(self, text: str, *, is_new: bool) -> None:
        """Report a loss that lasts until the user acts. It is stored once, and printed again every PRINT_AGAIN_S."""
        self.has_failures = True
        if self._printed.allows(text):
            self.say(f"error: {text}")
        if is_new:
            self._queue("losses", self._losses, text)

    def doubt(self, text: str) -> None:
        """Print and store a warning: something may be missing, or stored twice."""
        self.say(f"warning: {text}")
        self._queue("doubts", self._doubts, text)

    def unreadable(self, name: str, reason: object) -> None:
        """Print and store a warning about input that cannot be read. It may be called at every attempt."""
        self.has_failures = self.has_unreadable_input = True
        text = f"cannot read {name}: {getattr(reason, 'strerror', None) or reason}"
        self.warn(text)
        if self._stored.allows(text):
            self._queue("doubts", self._doubts, text)

    def warn(self, text: str, subject: str = "") -> None:
        """Print a warning without storing it, unless one with this subject or text was printed lately."""
        if self._printed.allows(subject or text):
            self.say(f"warning: {text}")

    def outage(self, error: UnavailableError, text: str) -> None:
        """Print `text` as a warning that no server takes requests, at most once in PRINT_AGAIN_S.

        A rejected certificate is throttled separately ("trust") from other outages ("delivery"). It often follows a
        restart of the hosts, and the warning about that restart would otherwise suppress it.
        """
        if isinstance(error, UntrustedError):
            self.warn(f"{DISTRUST}. The error is: {text}", "trust")
        else:
            self.warn(text, "delivery")

    def end_outage(self) -> None:
        """Say that records are stored again, if there was a warning about an outage."""
        # `outage` warns under these two subjects. Forget both, so that the next outage is reported at once. `forget`
        # returns whether there was such a warning.
        had_warned = [self._printed.forget(subject) for subject in ("delivery", "trust")]
        if any(had_warned):
            self.say(STORED_AGAIN)

    def say(self, text: str) -> None:
        with suppress(OSError):  # a full disk or a closed pipe must not stop the shipping
            sys.stderr.write(f"threefold collect: {printable(text)}\n")

    def read(self, most_bytes: int, refused: Container[str] = ()) -> Batch | None:
        """Return a batch of the collector's own reports to store, or None if there are none or they were just refused.

        Losses (lines known to be missing) go first as errors, and then doubts (lines that may be missing or repeated)
        as warnings. The batch's position is the number of losses, so that `acknowledge` knows how many of each to
        remove.
        """
        count = 1 + most_bytes // REPORT_BYTES
        losses = self._losses[:count]
        doubts = self._doubts[: count - len(losses)]
        records = [{"msg": text, "level": "error"} for text in losses]
        records += [{"msg": text, "level": "warning"} for text in doubts]

        # Reports use the collector's general query string, for which "" stands among the refused ones.
        if not records or "" in refused:
            return None
        entries = (json.dumps(record).encode() for record in records)
        return Batch([entries_chunk(entries, {SERVICE: "threefold-collect"})], len(losses))

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:  # noqa: ARG002
        """Remove the stored reports from the front of both queues."""
        loss_count = batch.position
        doubt_count = len(batch.chunks[0]["entries"]) - loss_count
        with self._lock:
            del self._losses[:loss_count]
            del self._doubts[:doubt_count]
            self._state.set("losses", self._losses)
            self._state.set("doubts", self._doubts)

    def is_drained(self) -> bool:
        return not self._losses and not self._doubts

    def _queue(self, state_name: str, waiting: list[str], text: str) -> None:
        """Queue a report for storing, and save the queue.

        A full queue gets one OVERFLOW notice, and nothing further.
        """
        with self._lock:
            if len(waiting) <= MAX_WAITING:
                waiting.append(printable(text) if len(waiting) < MAX_WAITING else OVERFLOW)
                self._state.set(state_name, waiting)


class _Throttle:
    """Allows each subject once in an interval."""

    def __init__(self, interval_s: float, clock: Callable[[], float]) -> None:
        self._interval_s, self._clock = interval_s, clock
        self._allowed_s: dict[str, float] = {}

    def allows(self, subject: str) -> bool:
        """Return True, and start a new interval, unless this subject was already allowed within the last interval."""
        now_s, allowed_s = self._clock(), self._allowed_s.get(subject)
        if allowed_s is not None and now_s - allowed_s < self._interval_s:
            return False
        if len(self._allowed_s) >= MAX_SUBJECTS:
            self._allowed_s.clear()
        self._allowed_s[subject] = now_s
        return True

    def forget(self, subject: str) -> bool:
        """True if the subject was remembered."""
        return self._allowed_s.pop(subject, None) is not None


def printable(text: str) -> str:
    """Escapes the control characters and invalid bytes that a file name may have."""
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in text)
