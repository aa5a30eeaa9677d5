"""Implements `--heartbeat`: stores a record at fixed intervals that says how far the collector is behind.

An alert rule can notice when these records are missing. A heartbeat is true only at the moment when it is made, so it
bypasses `Delivery`: it is sent once, and never saved or repeated. The time at which the collector last kept up with its
input is saved, so that a collector that restarts again and again cannot look healthy.
"""

import json
import time
from collections.abc import Callable, Iterable
from datetime import UTC, datetime

from ..client.errors import Error, UnavailableError
from ..client.idempotency_keys import new_key
from .delivery import REQUEST_BYTES, Post
from .problem_reports import NO_HEARTBEAT, Reports
from .source_interface import SERVICE, Source, entries_chunk
from .state import State

NAME = "threefold-heartbeat"  # not the service of the reports, so that no rule on those matches it
RETRY_S = 5.0  # limit on the pause after a heartbeat has failed
FIRST_S = 5.0  # limit on how long the first heartbeat waits for the collector to catch up
CAUGHT_UP_AT = "caught up at"  # the name of a value in the state


class Heartbeat:
    """Reports the backlog of `sources` every `interval_s`; with None, never. `query` has its topic and host."""

    def __init__(
        self,
        interval_s: float | None,
        query: str,
        sources: Iterable[Source],
        state: State,
        reports: Reports,
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._interval_s = interval_s
        self._query = query
        self._sources = list(sources)
        self._state = state
        self._reports = reports
        self._clock = clock
        self._is_first = True
        self._due_s = clock() + min(interval_s or 0.0, FIRST_S)
        # The previous run has saved by the wall clock when it last kept up. This converts it to the monotonic clock.
        behind_s = max(0.0, time.time() - state.load(CAUGHT_UP_AT, time.time()))
        self._caught_up_s = clock() - behind_s
        self._save()

    def note_step(self, *, has_sent: bool) -> None:
        """Record that the collector has caught up, if it has, after a delivery step that did not fail.

        It has caught up if there was nothing to send, or if the remaining backlog fits into one request.
        """
        if not self._interval_s or any(source.is_starting() for source in self._sources):
            return
        if not has_sent or self._backlog_bytes() <= REQUEST_BYTES:
            self._caught_up_s = self._clock()

            # Send the first heartbeat as soon as the collector has caught up, instead of after a whole interval.
            if self._is_first:
                self._due_s = self._caught_up_s

    def send_if_due(self, post: Post) -> None:
        """Send a heartbeat if one is due, and schedule the next. A failure only prints a warning."""
        now_s = self._clock()
        if not self._interval_s or now_s < self._due_s:
            return
        self._is_first = False
        self._save()
        record = {
            "time": datetime.now(UTC).isoformat(),
            "msg": "heartbeat",
            "level": "info",
            "backlog_bytes": self._backlog_bytes(),
            "behind_s": int(now_s - self._caught_up_s),
        }
        chunk = entries_chunk([json.dumps(record).encode()], {SERVICE: NAME})

        try:
            post(self._query, json.dumps({"key": new_key(), "chunks": [chunk]}).encode())
        except Error as error:
            self._due_s = self._clock() + min(self._interval_s, RETRY_S)
            if isinstance(error, UnavailableError):
                self._reports.outage(error, f"{NO_HEARTBEAT}: {error}")
            else:
                self._reports.warn(f"{NO_HEARTBEAT}: {error}", "heartbeat")
        else:
            # Even if this request was slow, leave half an interval for sending logs before the next heartbeat.
            self._due_s = max(now_s + self._interval_s, self._clock() + self._interval_s / 2)

    def _save(self) -> None:
        behind_s = self._clock() - self._caught_up_s
        self._state.set(CAUGHT_UP_AT, int(time.time() - behind_s) if self._interval_s else None)

    def _backlog_bytes(self) -> int:
        return sum(source.backlog_bytes() for source in self._sources)
