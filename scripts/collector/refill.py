"""Runs `threefold collect --refill` and `--no-refill`, which close the gaps that a collector has found in the log.

A refill sends exactly the ranges of each gap, with the options under which they were first sent. It works beside the
collector, which may be running or not, and keeps its own progress in a subfolder of the collector's state folder.
"""

import enum
import fcntl
import os
import shutil
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from ..client.connection import Connection, split_urls
from ..client.errors import Error
from ..machine.files_programs_systemd import COLLECTOR_ENVIRONMENT, variables_in
from . import refill_sources
from .delivery import Delivery, Post
from .log_binding import LOG
from .log_gaps import CHECK_S, QUERIES, GapCheck, close_gap, delete_closing_files, described
from .options import POD_LOGS, SERVICE_STATE
from .position_backups import copy_of, read_positions
from .problem_reports import Reports
from .receipts import Receipt, Receipts, Span, joined_receipts
from .source_interface import HOST
from .state import State, StateError, UnsavedState

NOTICE_S = 6 * CHECK_S  # the limit on the wait for a running collector to notice a gap
PAUSE_S = 0.5
_PROGRESS = "state.refill"  # a subfolder
_GAP_ID, _RECEIPT = "refill of", "refill receipt"  # in the state of a refill
_WITHOUT_RECEIPTS = "To send the last 9 hours again, run its command with --once --since 9h and a new --state"

Send = Callable[[Delivery, State, Reports], None]  # sends until the delivery is drained or a signal arrives


class _Outcome(enum.Enum):
    FILLED = enum.auto()
    LOSSES = enum.auto()  # All that can be found was sent, but some lines are lost permanently.
    UNFINISHED = enum.auto()  # It was interrupted, or could not read a file or the journal.


def collectors_connection(given: Connection, folder: Path) -> Connection:
    """Return a connection to the log to which the collector of a state folder sends. Raises Error.

    That is the connection of the service, if this is the folder of `threefold setup`. Otherwise the token is the given
    one, so it goes to saved URLs only if the folder belongs to this user.
    """
    environment = Path(COLLECTOR_ENVIRONMENT)
    if folder.resolve() == Path(SERVICE_STATE).resolve() and os.access(environment, os.R_OK):
        variables = variables_in(environment.read_text())
        if urls := split_urls(variables.get("FACADE_URL", "")):
            token, ca_file = variables.get("FACADE_TOKEN", ""), variables.get("FACADE_CA_FILE")
            try:
                return Connection(urls, token, ca_file=ca_file, retry_s=0.0, proxy_loopback=False)
            except ValueError as error:
                raise Error(f"cannot use {environment}: {error}") from error

    saved_urls = _values_in(folder).get(LOG, {}).get("urls")
    if saved_urls and set(saved_urls).isdisjoint(given.urls):
        if folder.stat().st_uid != os.geteuid():
            raise Error(f"the collector of {folder} sends to another server, so add --url {saved_urls[0]}")
        given.use_urls(saved_urls)
    return given


def close_gaps(folder: Path, post: Post, send: Send, *, fills: bool) -> int:
    """Fill or decline all gaps of the collector of a state folder, and return the exit code. Raises Error."""
    query = _values_in(folder).get(QUERIES, {}).get("", "")
    lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise StateError(f"another --refill or --no-refill is running for {folder}") from error
        return _close_gaps(folder, query, post, send, fills=fills)
    finally:
        os.close(lock)


def _close_gaps(folder: Path, query: str, post: Post, send: Send, *, fills: bool) -> int:
    reports = Reports(UnsavedState(folder))  # It only prints.
    gaps = _current_gaps(folder, post, query, reports)
    if not gaps:
        reports.say("this collector has no open gap, so there is nothing to do. A gap that --no-refill has left stays")
        return 0

    has_losses = False
    for gap in gaps:
        if not fills:
            close_gap(folder, gap, {})
            reports.say(f"the log stays without the {described(gap)}")
            continue
        reports.say(f"refilling the {described(gap)}. If some of them were erased, repeat that erasure afterwards")
        outcome = _fill(folder, gap, send)
        if outcome is _Outcome.UNFINISHED:
            reports.say("error: the gap is not filled yet; run this command again, and it continues")
            return 1
        has_losses |= outcome is _Outcome.LOSSES
    shutil.rmtree(folder / _PROGRESS, ignore_errors=True)

    with _opened(folder) as state:
        check = GapCheck(Receipts(state), state, folder, query)
        check.apply_closing_files()
        check.update_status(post)
    return 1 if has_losses else 0


def _current_gaps(folder: Path, post: Post, query: str, reports: Reports) -> list[Span]:
    """Compare the collector's receipts with the log, and return its gaps.

    A running collector has its latest receipts only in memory, so if it has not noticed a gap yet, this waits for it.
    """
    deadline_s = time.monotonic() + NOTICE_S
    while True:
        with _opened(folder) as state:
            receipts = Receipts(state)
            if receipts.since_s is None and not receipts.origins():
                raise Error(
                    f"the collector of {folder} has no receipts, so it cannot tell what the log lacks. "
                    f"{_WITHOUT_RECEIPTS}"
                )
            known_ids = {gap.gap_id for gap in receipts.gaps()}
            delete_closing_files(folder, receipts.gaps())
            check = GapCheck(receipts, state, folder, query)
            if not check.compare(post) and not receipts.gaps():
                raise Error("the server cannot tell what the log lacks: `threefold status` names any missing hosts")
            if state.folder == folder or known_ids.issuperset(gap.gap_id for gap in receipts.gaps()):
                check.update_status(post)
                if any(map(receipts.may_begin_earlier, receipts.gaps())):
                    reports.warn(
                        f"the log may also lack lines from before the collector had receipts. {_WITHOUT_RECEIPTS}"
                    )
                return receipts.gaps()
        if time.monotonic() > deadline_s:
            raise Error(f"the running collector has not noticed the gap within {NOTICE_S:g} s; check its output")
        reports.warn("waiting until the running collector has noticed the gap")
        time.sleep(PAUSE_S)


def _fill(folder: Path, gap: Span, send: Send) -> _Outcome:
    """Send the lines of a gap, and close it unless the refill is unfinished."""
    values = _values_in(folder)
    queries = values[QUERIES]
    with closing(State(folder / _PROGRESS)) as state:
        if state.peek(_GAP_ID) != gap.gap_id:
            refill_sources.rewind_to_gap(state, values, gap.ranges, _kubernetes_node(values))
            state.set(_GAP_ID, gap.gap_id)
            state.finish()
    with closing(State(folder / _PROGRESS)) as state:
        refill_sources.search_again(state)
        state.finish()

    with ExitStack() as stack:
        state = stack.enter_context(closing(State(folder / _PROGRESS)))
        stack.callback(state.finish)
        reports = Reports(state)
        in_gap = refill_sources.GapSources(gap.ranges, queries, state, reports, stack)
        receipt: Receipt = state.load(_RECEIPT, {})

        def keep_receipt(_request: Mapping[str, Any], answer: Mapping[str, Any]) -> None:
            receipt.update(joined_receipts(receipt, answer.get("receipt", {})))
            state.set(_RECEIPT, receipt)

        delivery = Delivery(in_gap.sources, state, reports, queries[""], on_stored=keep_receipt)
        send(delivery, state, reports)
        reports.say(f"{delivery.stored} records stored")
        losses = in_gap.losses() if delivery.is_drained() else []
        if not delivery.is_drained() or reports.has_unreadable_input:
            return _Outcome.UNFINISHED
        for loss in losses:
            reports.loss(loss)
        close_gap(folder, gap, receipt)
        return _Outcome.LOSSES if reports.has_failures else _Outcome.FILLED


def _kubernetes_node(values: Mapping[str, Any]) -> str | None:
    """Return the name of the node, which is the collector's host, if it reads the logs of pods."""
    if POD_LOGS not in values.get("patterns", {}):
        return None
    return dict(parse_qsl(values[QUERIES][""])).get(f"field.{HOST}")


def _values_in(folder: Path) -> dict[str, Any]:
    """Return a copy of the values in a collector's state. Raises StateError."""
    try:
        if not (folder / "state.sqlite").exists():
            raise StateError(f"no collector has its state in {folder}; name its folder with --state")
        return read_positions(folder)
    except OSError as error:
        raise StateError(f"cannot read the state in {folder}: {error}; run this as its owner or as root") from error


@contextmanager
def _opened(folder: Path) -> Iterator[State]:
    """Open a collector's state, or a copy of it while the collector is running."""
    with ExitStack() as stack:
        try:
            state = stack.enter_context(closing(State(folder, lock_s=0)))
            stack.callback(state.finish)
        except StateError:
            state = stack.enter_context(copy_of(folder))
        yield state
