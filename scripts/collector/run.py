"""Runs `threefold collect`: opens the state and the sources, and then sends batches until a signal ends the loop.

The main thread polls the sources and retries failed requests. The requests themselves run in a second thread, so that
rotations are still noticed while a server is slow.
"""

import json
import math
import resource
import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any

from ..client.connection import BACKOFF, Connection
from ..client.errors import Error, NoServerError, RefusedError, UnavailableError
from ..client.idempotency_keys import new_key
from ..client.zones import machine_zone
from . import refill
from .delivery import Delivery
from .heartbeat import Heartbeat
from .log_binding import LogBinding, choose_positions
from .log_gaps import GapWatch
from .opening_sources import Inputs, open_inputs
from .options import Settings
from .parsing_advice import POINTER
from .problem_reports import RETRYING, Reports
from .receipts import Receipts
from .saved_options import SavedOptions
from .server_url_updates import KnownHosts
from .source_settings import Plan, plan_of
from .state import State, StateError, UnsavedState
from .syslog import Syslog
from .uncollected_log_search import Discovery

POLL_S = 0.5
# A server flushes about 10 KB to its disk for each request, however few lines it has. So the poll after a request sends
# nothing unless this much is waiting, and a slow log causes one request a second.
WORTH_SENDING_BYTES = 65_536
STOP_S = 5.0  # The time after a signal in which the request in flight and the queue of syslog may still be stored.
ONCE_S = 30.0  # --once gives up when requests have failed for this long.
RETRY_AFTER_S = 60.0  # limit on a pause that a server asks for

_Outcomes = SimpleQueue[dict[str, Any] | Exception]


def collect(connection: Connection, settings: Settings | Plan) -> int:
    """Run until SIGTERM or SIGINT, or with `once` until all is stored, and return the exit code.

    Raises:
        Error: the state or an address is not usable, or the servers refuse the first requests.
        ValueError: the file of sources that the settings name is wrong.
    """
    plan = settings if isinstance(settings, Plan) else plan_of(vars(settings))
    general = plan.general
    _raise_open_file_limit()
    if general.refill or general.no_refill:
        return _close_gaps(connection, plan)

    # Open the state and the inputs, and build the loop. `--again` uses a state that is never saved.
    with ExitStack() as stack:
        state_type = UnsavedState if general.again else State
        state = stack.enter_context(closing(state_type(general.state_folder())))
        stack.callback(state.finish)
        urls = connection.urls  # as they were given; KnownHosts adds others
        is_new_log = choose_positions(state, urls, partial(_wait_for_cluster_id, connection, general))
        reports = Reports(state)
        if is_new_log:
            reports.say(f"{connection!r} has another log than this collector has sent to, so its lines are sent again")
        receipts = Receipts(state)
        stack.callback(receipts.finish)
        binding = LogBinding(state, reports, urls, has_receipts=receipts.cover_all_lines)
        _warn_of_unknown_zone(plan, reports)
        options = SavedOptions(
            state.folder, plan.flags.file_flags() if plan.flags and not general.again else {}, reports
        )
        inputs = open_inputs(plan, state, reports, stack, lambda: binding.cluster_id, token_topic=options.token_topic)
        gaps = GapWatch(receipts, inputs.streams, state, reports, general.query(), file_queries=inputs.file_queries)
        inputs.handover.on_skip = gaps.note_skipped
        sources = {**inputs.sources, "reports": reports}
        delivery = Delivery(sources, state, reports, general.query(), on_stored=gaps.note_stored)
        heartbeat_s = None if general.again else general.heartbeat_s()  # it would hide a dead regular collector
        heartbeat = Heartbeat(heartbeat_s, general.query(), inputs.sources.values(), state, reports)
        hosts = KnownHosts(connection, state, reports)
        loop = _Loop(
            connection,
            delivery,
            heartbeat,
            inputs.listeners,
            reports,
            discovery=Discovery(plan, reports),
            hosts=hosts,
            gaps=None if general.again else gaps,  # It has no state in which a refill could find a gap.
            on_cluster_id=binding.meet,
            on_answer=options.note_answer,
        )
        _stop_at_signals(loop, stack)
        with suppress(StateError):  # the loop reports it, and tries again
            state.commit()  # the time of --since holds from here on, however long the first listing takes
        delivery.poll()
        with suppress(StateError):
            state.commit()

        # Check that a server accepts the requests, and then send.
        loop.check(general.query(), inputs.queries)
        reports.say(f"sending to {connection!r}, with the state in {state.folder}")
        if general.again and not plan.only and not general.sources:
            reports.say(f"note: no collector has saved its options in {state.folder}, so only the given ones apply")

        # POINTER is a tip about `threefold sources`. A service prints it only at its very first start.
        if not general.once and not state.load("has pointed to sources"):
            reports.say(POINTER)
            state.set("has pointed to sources", True)
        loop.run(once=general.once)

        return _finish(plan, inputs, delivery, reports, receipts)


def _close_gaps(given: Connection, plan: Plan) -> int:
    """Run `--refill` or `--no-refill`, and return the exit code."""
    folder = plan.general.state_folder()
    connection = refill.collectors_connection(given, folder)

    def send(delivery: Delivery, state: State, reports: Reports) -> None:
        no_heartbeat = Heartbeat(None, "", [], state, reports)
        hosts = KnownHosts(connection, state, reports)
        loop = _Loop(connection, delivery, no_heartbeat, [], reports, discovery=Discovery(plan, reports), hosts=hosts)
        with ExitStack() as stack:
            _stop_at_signals(loop, stack)
            loop.run(once=True)

    try:
        return refill.close_gaps(folder, partial(_ask_each_facade, connection), send, fills=plan.general.refill)
    except UnavailableError as error:
        # The URLs may be the collector's. Given the cause, the command line would advise on its own default server.
        raise UnavailableError(f"{error}. Run this command again when the server answers") from None


def _stop_at_signals(loop: "_Loop", stack: ExitStack) -> None:
    """Let SIGTERM and SIGINT end a loop gracefully. `stack` closes the loop, and restores the previous handlers."""
    stack.callback(loop.close)
    for number in (signal.SIGTERM, signal.SIGINT):
        previous_handler = signal.signal(number, loop.stop)
        stack.callback(signal.signal, number, previous_handler)


def _wait_for_cluster_id(connection: Connection, general: Settings) -> str:
    """Return the id of the cluster. Until it is known, no position can be trusted.

    It waits through an outage, with `once` for ONCE_S. SIGTERM ends the program. Raises Error.
    """
    began_s = time.monotonic()
    pauses = BACKOFF.pauses()
    reports = Reports(UnsavedState(general.state_folder()))  # It only prints.
    previous_handler = signal.signal(signal.SIGTERM, lambda *_: sys.exit(1 if general.once else 0))
    try:
        while True:
            try:
                answer = _ask_each_facade(connection, general.query(), _empty_body())
                if not answer.get("cluster_id"):
                    raise UnavailableError(f"{connection.url} does not know its cluster yet")  # noqa: TRY301
            except UnavailableError as error:
                if general.once and time.monotonic() - began_s > ONCE_S:
                    raise
                reports.outage(error, f"{error}{RETRYING}")
                time.sleep(next(pauses))
            else:
                reports.end_outage()
                return str(answer["cluster_id"])
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _raise_open_file_limit() -> None:
    """Allow this process as many open files as the system permits, because every log stays open."""
    with suppress(ValueError, OSError):
        _soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


def _warn_of_unknown_zone(plan: Plan, reports: Reports) -> None:
    """Warn if a source relies on this machine's time zone, and that cannot be determined. Journals need no zone."""
    sources_without_zone = [source for source in plan.sources.values() if not source.tz]
    if any(source.file_patterns() or source.syslog for source in sources_without_zone):
        warning = machine_zone().warning
        if warning:
            reports.doubt(warning)


def _finish(plan: Plan, inputs: Inputs, delivery: Delivery, reports: Reports, receipts: Receipts) -> int:
    """Print the final advice and the totals of a run, and return its exit code."""
    general = plan.general
    # The run is ending, so advise on badly parsed logs now, without waiting for more of their records.
    inputs.advice.judge_short_logs(wait_s=0)
    # POINTER is a tip to run `threefold sources`. A collector without `--once` prints it at its first start instead.
    if general.once:
        reports.say(POINTER)
    totals = f"{delivery.stored} records stored"
    if delivery.dropped or any(source.drop for source in plan.sources.values()):
        totals += f", {delivery.dropped} dropped"
    reports.say(totals)

    is_drained = delivery.is_drained()
    if general.once and is_drained:
        delivery.end_recovery()

    # After `--again`, the user erases the earlier records, which is safe only if all lines were stored anew.
    if general.again and not is_drained:
        reports.say("error: --again was interrupted, so erase nothing yet; a repeat starts from the beginning")
    elif general.again:
        has_read_files = inputs.handover.leave(receipts.joined_receipt())  # for the regular collector
        if not has_read_files:
            reports.say("error: --again found no file with content, so erase nothing")
            return 1
    is_incomplete = general.once and (reports.has_failures or not is_drained)
    return 1 if is_incomplete else 0


class _Loop:
    """Sends batches, and polls the sources every POLL_S, also while it waits for a server."""

    def __init__(
        self,
        connection: Connection,
        delivery: Delivery,
        heartbeat: Heartbeat,
        listeners: Sequence[Syslog],
        reports: Reports,
        *,
        discovery: Discovery,
        hosts: KnownHosts,
        gaps: GapWatch | None = None,
        on_cluster_id: Callable[[str], object] = str,
        on_answer: Callable[[str, Mapping[str, Any]], None] | None = None,
    ) -> None:
        self._connection, self._delivery, self._heartbeat = connection, delivery, heartbeat
        self._listeners, self._reports = listeners, reports
        self._discovery = discovery
        self._hosts = hosts
        self._gaps = gaps
        self._on_cluster_id = on_cluster_id
        self._on_answer = on_answer
        self._stop_deadline_s = math.inf  # A signal sets this to the time by which the loop must end.

        # Each item is a request for the thread to make, and the queue for its outcome. None ends the thread.
        self._requests = SimpleQueue[tuple[Callable[[], dict[str, Any]], _Outcomes] | None]()
        # Unlike the thread of an executor, a daemon lets the process end while a request hangs.
        threading.Thread(target=self._send_requests, daemon=True).start()

    def close(self) -> None:
        self._requests.put(None)

    def stop(self, *_signal: object) -> None:
        """End within STOP_S, or at once after a second signal."""
        self._stop_deadline_s = time.monotonic() + (STOP_S if self._stop_deadline_s == math.inf else 0)

    def check(self, general: str, queries: Mapping[str, str]) -> None:
        """Send empty requests at the start, so that a wrong token, topic or option raises RefusedError right away.

        `general` is the collector's own URL query string. `queries` maps each source's query string to the name of that
        source, for the error message. An outage is only a warning, because the loop will retry.
        """
        try:
            self._post_nothing(general)
            for query, name in queries.items():
                if query != general:
                    self._check_source(name, query)
        except UnavailableError as error:
            self._reports.outage(error, f"{error}{RETRYING}")

    def _check_source(self, name: str, query: str) -> None:
        """Check that the server accepts the options of one source, by sending an empty request with them.

        `query` is the source's URL query string, such as "topic=web&drop=debug". If it is refused, this raises
        RefusedError with the source's `name`.
        """
        try:
            self._post_nothing(query)
        except RefusedError as error:
            reason = str(error).removeprefix(f"{error.status}: ")
            raise RefusedError(error.status, f"{name}: {reason}" if name else reason) from error

    def run(self, *, once: bool) -> None:
        """Poll the sources and send their batches, until a signal ends it; with `once`, until they are drained.

        A failed request is retried for ever, and polling goes on meanwhile. With `once`, it raises after ONCE_S.
        """
        pauses = BACKOFF.pauses()
        succeeded_s = time.monotonic()
        poll_at_s = retry_at_s = gather_until_s = 0.0
        has_sent = False
        # The deadline is infinite until a signal arrives. Then only what syslog has received must still be sent.
        while (now_s := time.monotonic()) < self._stop_deadline_s:
            if self._stop_deadline_s < math.inf and self._stop_listeners():
                return
            if now_s >= poll_at_s:
                self._delivery.poll()
                poll_at_s = time.monotonic() + POLL_S

            # The periodic side tasks run only until a signal arrives.
            if self._stop_deadline_s == math.inf:
                self._heartbeat.send_if_due(self._post)
                self._discovery.send_if_due(self._post)
                self._hosts.refresh_if_due(self._wait_for)
                self._check_for_gaps()
            try:
                # Gathering means waiting briefly for more lines, so that requests are fewer and larger. But once it has
                # begun to send, it goes on until no source has a batch.
                is_gathering = not (has_sent or once) and now_s < gather_until_s and self._may_wait_for_more_lines()
                if now_s >= retry_at_s and not is_gathering:
                    has_sent = self._step()
                    pauses = BACKOFF.pauses()
                    succeeded_s = time.monotonic()
                    if has_sent:
                        self._reports.end_outage()
                        gather_until_s = poll_at_s + POLL_S  # the time of the poll after the next
                        continue  # there may be more, so it does not sleep
                    if once and self._delivery.is_drained():
                        self._heartbeat.send_if_due(self._post)
                        self._check_for_gaps(is_last_chance=True)
                        return
            except Error as error:
                if once and now_s - succeeded_s > ONCE_S:
                    raise
                self._warn_of_retry(error)
                # Back off, at least for as long as the server has asked, up to RETRY_AFTER_S.
                retry_after_s = min(getattr(error, "retry_after_s", 0.0), RETRY_AFTER_S)
                retry_at_s = time.monotonic() + max(retry_after_s, next(pauses))
            time.sleep(max(0.0, poll_at_s - time.monotonic()))

    def _check_for_gaps(self, *, is_last_chance: bool = False) -> None:
        if self._gaps:
            self._gaps.check_if_due(self._post, is_last_chance=is_last_chance)

    def _warn_of_retry(self, error: Error) -> None:
        """Report that a request has failed and will be retried: as an outage if no server is available."""
        if isinstance(error, UnavailableError):
            self._reports.outage(error, f"{error}{RETRYING}")
        else:
            self._reports.warn(f"{error}{RETRYING}")

    def _may_wait_for_more_lines(self) -> bool:
        """Check whether the unsent lines are so few that they may wait, and share a request with the next ones."""
        is_stopping = self._stop_deadline_s != math.inf
        return not is_stopping and self._delivery.backlog_bytes() < WORTH_SENDING_BYTES

    def _step(self) -> bool:
        """Make a step of the delivery, and tell the heartbeat. While a source is refused, the collector is behind."""
        has_sent = self._delivery.step(self._post)
        if not self._delivery.has_refusals:
            self._heartbeat.note_step(has_sent=has_sent)
        return has_sent

    def _stop_listeners(self) -> bool:
        """Stop the listeners; True once all that they have received is stored."""
        for listener in self._listeners:
            listener.stop()
        return all(listener.is_drained() for listener in self._listeners)

    def _post_nothing(self, query: str) -> None:
        self._post(query, _empty_body())

    def _post(self, query: str, body: bytes) -> dict[str, Any]:
        answer = self._wait_for(partial(_ask_each_facade, self._connection, query, body))
        self._on_cluster_id(answer.get("cluster_id", ""))
        if self._on_answer:
            self._on_answer(query, answer)
        return answer

    def _wait_for(self, request: Callable[[], dict[str, Any]]) -> dict[str, Any]:
        """Run a request in a thread, and keep polling the sources until it has a result."""
        outcomes: _Outcomes = SimpleQueue()
        self._requests.put((request, outcomes))
        while True:
            with suppress(Empty):
                outcome = outcomes.get(timeout=POLL_S)
                break
            if time.monotonic() >= self._stop_deadline_s:
                raise UnavailableError("no server answered before the collector stopped", may_be_stored=True)
            self._delivery.poll()
        try:
            if isinstance(outcome, Exception):
                raise outcome
            return outcome
        finally:
            del outcome  # else an error and this frame keep each other alive, and with them the body

    def _send_requests(self) -> None:
        """Run the queued requests in the background thread, and hand back each result or exception.

        None ends the loop.
        """
        for request, outcomes in iter(self._requests.get, None):
            try:
                outcomes.put(request())
            except Exception as error:
                outcomes.put(error)


def _empty_body() -> bytes:
    return json.dumps({"key": new_key(), "chunks": []}).encode()


def _ask_each_facade(connection: Connection, query: str, body: bytes) -> dict[str, Any]:
    """Post a body to `/v1/collect`, trying each server in turn until one accepts it, and return the response.

    Unlike other clients, this goes on after a refusal, because that server may not be upgraded or configured yet.
    """
    headers = {"Content-Type": "application/json"}
    unasked = connection.facades - 1  # the number of further servers
    while True:
        try:
            return connection.answer("POST", f"/v1/collect?{query}", body, headers, retry_s=0.0)[0]
        except RefusedError as error:
            # An earlier server timed out and may have stored the request. A refusal would allow the caller to
            # withdraw it, so report an outage instead, after which it is repeated unchanged.
            if error.may_be_stored:
                reason = f"one server does not answer, and another refuses: {error}"
                raise UnavailableError(reason, may_be_stored=True) from error
            if isinstance(error.__cause__, NoServerError):  # The connection has tried every URL.
                raise
            if not unasked:
                raise
        unasked -= 1
        connection.skip_facade()
