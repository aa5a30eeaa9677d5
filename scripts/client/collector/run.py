"""The collector's process: its loop, its retries and its signals."""

import json
import math
import resource
import signal
import threading
import time
from concurrent.futures import Future, wait
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from typing import Any

from ..connection import BACKOFF, Connection
from ..errors import Error, RefusedError, UnavailableError
from ..keys import new_key
from .delivery import Delivery
from .files import Files
from .journal import Journal
from .labels import report_other_drivers
from .options import DOCKER_FOLDER, Settings
from .reports import Reports
from .rotation import Tracker
from .state import State, StateError
from .syslog import Syslog

POLL_S = 0.5
STOP_S = 5.0  # after a signal, for the request under way and the queue of syslog
ONCE_S = 30.0  # of failures, after which --once gives up
RETRY_AFTER_S = 60.0  # limit on a pause that a server asks for


def collect(connection: Connection, settings: Settings) -> int:
    """Run until SIGTERM or SIGINT, or with `once` until all is stored, and return the exit code.

    Raises:
        Error: the state or an address is not usable, or the servers refuse the first request.
    """
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:
        state = stack.enter_context(closing(State(settings.state_folder())))
        stack.callback(state.finish)
        reports = Reports(state)
        syslog = stack.enter_context(closing(Syslog(settings.addresses(), reports)))
        tracker = Tracker(settings.file_patterns(), settings.excluded(), state, reports, time.monotonic)
        files = Files(tracker, reports, time.monotonic, follows=not settings.once, node=settings.node())
        stack.callback(files.close)
        journal = Journal(settings.journal_folder(), state, reports, follows=not settings.once)
        stack.callback(journal.close)
        if settings.docker or settings.docker_dir:
            reads_journal = settings.journal_folder() is not None
            report_other_drivers(settings.docker_dir or DOCKER_FOLDER, reports, reads_journal=reads_journal)
        # Unused sources exist, too: the saved request may be that of a run with other options.
        sources = {"files": files, "journal": journal, "syslog": syslog, "reports": reports}
        delivery = Delivery(sources, state, reports, settings.query())
        loop = _Loop(connection, delivery, syslog, reports)
        for number in (signal.SIGTERM, signal.SIGINT):
            stack.callback(signal.signal, number, signal.signal(number, loop.stop))
        delivery.poll()
        with suppress(StateError):  # the loop reports it, and tries again
            state.commit()
        loop.check(settings.query())
        reports.say(f"sending to {connection!r}, with the state in {state.folder}")
        loop.run(once=settings.once)
        reports.say(f"{delivery.stored} records stored")
        return int(settings.once and (reports.has_failures or not delivery.is_drained()))


class _Loop:
    """Sends batches, and polls the sources every POLL_S, also while it waits for a server."""

    def __init__(self, connection: Connection, delivery: Delivery, syslog: Syslog, reports: Reports) -> None:
        self._connection, self._delivery, self._syslog, self._reports = connection, delivery, syslog, reports
        self._ends_s = math.inf

    def stop(self, *_signal: object) -> None:
        """End within STOP_S, or at once after a second signal."""
        self._ends_s = time.monotonic() + (STOP_S if self._ends_s == math.inf else 0)

    def check(self, query: str) -> None:
        """Send an empty request, so that a wrong token or topic raises RefusedError now. An outage does not."""
        try:
            self._post(query, json.dumps({"key": new_key(), "chunks": []}).encode())
        except UnavailableError as error:
            self._reports.warn(f"{error}; retrying", "delivery")

    def run(self, *, once: bool) -> None:
        pauses, worked_s = BACKOFF.pauses(), time.monotonic()
        poll_at_s = retry_at_s = 0.0
        while (now_s := time.monotonic()) < self._ends_s:
            if self._ends_s < math.inf:
                self._syslog.stop()
                if self._syslog.is_drained():
                    return
            if now_s >= poll_at_s:
                self._delivery.poll()
                poll_at_s = time.monotonic() + POLL_S
            try:
                if now_s >= retry_at_s:
                    has_sent = self._delivery.step(self._post)
                    pauses, worked_s = BACKOFF.pauses(), time.monotonic()
                    if has_sent:
                        self._reports.resolved("records are stored again", "delivery")
                        continue
                    if once and self._delivery.is_drained():
                        return
            except Error as error:
                if once and now_s - worked_s > ONCE_S:
                    raise
                self._reports.warn(f"{error}; retrying", "delivery" if isinstance(error, UnavailableError) else "")
                asked_s = min(getattr(error, "retry_after_s", 0.0), RETRY_AFTER_S)
                retry_at_s = time.monotonic() + max(asked_s, next(pauses))
            time.sleep(max(0.0, poll_at_s - time.monotonic()))

    def _post(self, query: str, body: bytes) -> dict[str, Any]:
        answer: Future[dict[str, Any]] = Future()

        def ask() -> None:
            try:
                answer.set_result(self._ask_each_facade(query, body))
            except Exception as error:
                answer.set_exception(error)

        threading.Thread(target=ask, daemon=True).start()
        while not wait([answer], POLL_S).done:
            if time.monotonic() >= self._ends_s:
                raise UnavailableError("no facade has answered before the stop", may_be_stored=True)
            self._delivery.poll()
        try:
            return answer.result()
        finally:
            answer = Future()  # else an error and this frame keep each other alive, and with them the body

    def _ask_each_facade(self, query: str, body: bytes) -> dict[str, Any]:
        """Unlike other clients, go on after a refusal: that server may be the last to be upgraded or configured."""
        headers, others = {"Content-Type": "application/json"}, self._connection.facades - 1
        while True:
            try:
                return self._connection.answer("POST", f"/v1/collect?{query}", body, headers, retry_s=0.0)[0]
            except RefusedError as error:
                if error.may_be_stored:
                    reason = f"one facade does not answer, and another refuses: {error}"
                    raise UnavailableError(reason, may_be_stored=True) from error
                if not others and error.status == HTTPStatus.NOT_FOUND:
                    reason = f"{self._connection!r} has no /v1/collect; it must be a facade newer than release 0.3.0"
                    raise RefusedError(error.status, reason) from error
                if not others:
                    raise
            others -= 1
            self._connection.skip_facade()
