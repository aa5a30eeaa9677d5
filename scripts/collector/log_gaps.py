"""Notices that the log lacks lines which this collector has sent, as after a restore, and says how to fill that gap.

The collector regularly compares its receipts (see `receipts`) with the log. It reports a gap in its output, in the log
and to the cluster's status, but goes on with new lines. It never fills a gap by itself, because that could bring back
erased lines.

`refill` does that in a process of its own, which cannot change the state of a running collector. So it leaves a
*closing file* in the state folder, with the receipt of the lines that it has stored.
"""

import hashlib
import json
import math
import secrets
import shlex
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from ..client.errors import Error
from ..client.idempotency_keys import new_key
from . import sent_ranges
from .delivery import Post
from .file_streams import Stream
from .known_file_streams import Catalog
from .options import SERVICE_STATE
from .problem_reports import Reports
from .receipts import Receipt, Receipts, Span
from .state import State, write_file

CHECK_S = 10.0
MAX_ORIGINS = 5_000  # A server accepts this many in a check. Each start of a host adds one.
MAX_SEALED_NUMBERS = 10_000  # A server accepts this many in a check, so further ones need further requests.
QUERIES = "sent queries"  # in the state: the query strings of the ranges by their ids, and under "" the general one
REPORTER = "gap reporter"  # in the state while the cluster's status may show a gap: the random id of that report

_CLOSING = "state.closed-{}.json"  # with the id of a gap


class GapCheck:
    """Compares the receipts with the log, and tells the cluster's status of the gaps.

    `folder` is the state folder, of which `state` may be a copy.
    """

    def __init__(self, receipts: Receipts, state: State, folder: Path, query: str) -> None:
        self._receipts, self._state, self._folder, self._query = receipts, state, folder, query
        self._reporter: str | None = state.load(REPORTER)

    def compare(self, post: Post) -> bool:
        """Bring the gaps up to date. Return False if the server cannot tell what the log holds. Raises Error."""
        self.apply_closing_files()
        origins = self._receipts.origins()[:MAX_ORIGINS]
        if not origins:
            return True
        check: dict[str, Any] = {"origins": list(map(int, origins))}
        sealed = self._receipts.sealed_numbers()
        lost_numbers: set[int] = set()
        for start in range(0, len(sealed) or 1, MAX_SEALED_NUMBERS):
            if sealed:
                check["sealed"] = sealed[start : start + MAX_SEALED_NUMBERS]
            answer = self._ask(post, check)
            if "held" not in answer:
                break
            lost_numbers.update(answer.get("lost_numbers", ()))

        if "held" in answer:
            self._receipts.compare(answer["held"], lost_numbers)
        if "backup_age_s" in answer:
            self._receipts.note_backup(answer["backup_age_s"])
        return "held" in answer

    def update_status(self, post: Post) -> None:
        """Report the gaps to the cluster, or that they have ended. This is repeated, as a restore may lose it too."""
        gaps = self._receipts.gaps()
        if not gaps and not self._reporter:
            return
        self._reporter = self._reporter or secrets.token_hex(16)
        self._state.set(REPORTER, self._reporter)
        self._state.commit()  # A refill needs the gap and the id, and can start as soon as the status shows them.

        report: dict[str, Any] = {"collector": self._reporter, "folder": _as_unicode(self._folder)}
        if gaps:
            report["gap"] = {"from_s": int(gaps[0].from_s), "until_s": math.ceil(gaps[-1].until_s)}
        answer = self._ask(post, {"report": report})
        if not gaps and answer.get("is_reported"):
            self._reporter = None
            self._state.set(REPORTER, None)

    def apply_closing_files(self) -> None:
        """End the gaps that were filled or declined."""
        for gap in self._receipts.gaps():
            file = self._folder / _CLOSING.format(gap.gap_id)
            with suppress(OSError, ValueError, TypeError):  # Usually there is no such file.
                self._receipts.close_gap(gap, dict(json.loads(file.read_bytes())))

    def _ask(self, post: Post, check: dict[str, Any]) -> dict[str, Any]:
        return post(self._query, json.dumps({"key": new_key(), "chunks": [], "check": check}).encode())


class GapWatch:
    """Keeps the receipts of a running collector, checks them, and reports the gaps.

    A restore restarts all nodes, so the next receipt has a new origin, which causes a check. Only while no receipts
    arrive, or while something is open, does it check every CHECK_S.

    `query` is the collector's general query string, and `file_queries` has that of each pattern.
    """

    def __init__(
        self,
        receipts: Receipts,
        streams: Catalog,
        state: State,
        reports: Reports,
        query: str,
        *,
        file_queries: Mapping[str, str],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._receipts, self._streams, self._state, self._reports = receipts, streams, state, reports
        self._file_queries, self._clock = file_queries, clock
        self._check = GapCheck(receipts, state, state.folder, query)
        self._due_s = clock()
        self._has_failed = False
        self._is_settled = False  # The last check has found all lines, and no node has started since.
        self._origins = set(receipts.origins())
        used_ids = receipts.query_ids()
        self._queries: dict[str, str] = {key: text for key, text in state.load(QUERIES, {}).items() if key in used_ids}
        self._queries[""] = query
        state.set(QUERIES, self._queries)
        receipts.is_known = lambda stream_id: streams.get(stream_id) is not None

    def note_stored(self, request: Mapping[str, Any], answer: Mapping[str, Any]) -> None:
        """Keep the receipt of a request. Call this before its source moves its position."""
        receipt = answer.get("receipt")
        if not answer["stored"] and not receipt:
            return
        query_id = self._query_id(request["query"], answer.get("topic", ""))
        ranges = sent_ranges.ranges_of(request, answer["chunks"], self._streams, query_id)
        if not ranges:
            return
        has_new_origin = bool(receipt and self._origins and not self._origins.issuperset(receipt))
        self._receipts.add(receipt, ranges, may_follow_restore=has_new_origin)
        if "backup_age_s" in answer:
            self._receipts.note_backup(answer["backup_age_s"])

        if has_new_origin:
            self._due_s, self._is_settled = self._clock(), False
            # A restore may have cut the series of keys, so a recovery from before it would not find the later requests.
            self._state.flush_next_commit()
        elif receipt and self._is_settled:
            self._due_s = self._clock() + CHECK_S
        self._origins.update(receipt or ())

    def note_skipped(self, stream: Stream, end: int, receipt: Receipt) -> None:
        """Keep the receipt of a run with `--again` for the lines up to `end`, before the stream skips them."""
        query_id = self._query_id(self._file_queries.get(stream.pattern) or self._queries[""], "")
        # The log may have been restored before that run or after it.
        self._receipts.add(receipt, sent_ranges.range_of_file(stream, end, query_id), may_follow_restore=True)
        self._due_s, self._is_settled = self._clock(), False

    def check_if_due(self, post: Post, *, is_last_chance: bool = False) -> None:
        """Check the receipts if that is due, or if the run is about to end and the last attempt has failed."""
        if self._clock() < self._due_s and not (is_last_chance and self._has_failed):
            return
        known_ids = {gap.gap_id for gap in self._receipts.gaps()}
        try:
            is_compared = self._check.compare(post)
            self._check.update_status(post)
        except Error:  # The delivery reports an outage or a refusal.
            self._has_failed, self._is_settled = True, False
        else:
            self._has_failed, self._is_settled = False, is_compared and not self._receipts.gaps()
        self._due_s = self._clock() + CHECK_S

        for gap in self._receipts.gaps():
            self._reports.lasting_loss(self._description(gap), is_new=gap.gap_id not in known_ids)

    def _description(self, gap: Span) -> str:
        folder = str(self._state.folder)
        command = f"threefold collect --refill --state {shlex.quote(folder)}"
        earlier = ", and perhaps earlier ones without receipts" if self._receipts.may_begin_earlier(gap) else ""
        return (
            f"the log lacks {described(gap)}{earlier}, as after a restore. To send them again, which may bring back "
            f"erased ones, run `{'sudo ' if folder == SERVICE_STATE else ''}{command}`. To leave the gap, use "
            "--no-refill instead of --refill"
        )

    def _query_id(self, query: str, topic: str) -> str:
        """Save the options of a request for a refill, and return their id.

        They name the topic, because the refill may have a token with another first topic.
        """
        if topic and "&topic=" not in query:
            query += "&" + urlencode({"topic": topic})
        query_id = hashlib.sha256(query.encode()).hexdigest()[:12]
        if query_id not in self._queries:
            self._queries[query_id] = query
            self._state.set(QUERIES, self._queries)
        return query_id


def close_gap(folder: Path, gap: Span, receipt: Receipt) -> None:
    """Tell the collector of a state folder that a gap was filled, or with an empty receipt that it stays."""
    write_file(folder / _CLOSING.format(gap.gap_id), json.dumps(receipt))


def delete_closing_files(folder: Path, gaps: list[Span]) -> None:
    """Delete the closing files that the collector has applied, given the gaps that its state still has."""
    needed = {_CLOSING.format(gap.gap_id) for gap in gaps}
    for file in folder.glob(_CLOSING.format("*")):
        if file.name not in needed:
            with suppress(OSError):
                file.unlink()


def described(gap: Span) -> str:
    times = (int(gap.from_s), math.ceil(gap.until_s))
    first, last = (f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%dT%H:%M:%SZ}" for time_s in times)
    return f"lines that this collector sent from {first} to {last}"


def _as_unicode(path: Path) -> str:
    """Replace the bytes of a path that are not UTF-8, because a server would refuse them."""
    return str(path).encode(errors="replace").decode()
