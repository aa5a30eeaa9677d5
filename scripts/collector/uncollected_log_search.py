"""Implements `--discover`: searches regularly for live logs that no source covers, and stores a report of them.

The search is that of `threefold setup`. Each report replaces the previous one of its host, so it bypasses `Delivery`
and is not saved, like a heartbeat. `facade.analysis.log_sources.uncollected_files` reads the reports.
"""

import glob
import json
import math
import os
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime

from ..client.errors import Error, RefusedError
from ..client.idempotency_keys import new_key
from ..machine.files_programs_systemd import SOURCES, Machine
from .delivery import Post
from .discovery.files_also_in_journal import Evidence, find_copies
from .discovery.log_files import LogFile, find_logs
from .file_listing import is_excluded
from .problem_reports import Reports
from .rotated_names import has_date, unrotated
from .source_interface import SERVICE, entries_chunk
from .source_settings import Plan

NAME = "threefold-discovery"  # a service of its own, so that no rule on reports or heartbeats matches it
# While the search finds the same files, they are compared with the journal and reported this often.
REFRESH_S = 3_600.0
RETRY_S = 30.0
REPORT_BYTES = 24_000  # limit on the list in a report; further files are only counted


class Discovery:
    """Searches in a thread, so that a slow disk or journal does not hold up the delivery."""

    def __init__(
        self, plan: Plan, reports: Reports, machine: Machine | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._plan = plan
        self._reports = reports
        self._machine = machine or Machine()
        self._clock = clock
        self._interval_s = None if plan.general.again else plan.general.discover_s()

        # `--recheck` names files that are left out only as long as the journal has their lines too.
        self._recheck_patterns = [pattern for source in plan.sources.values() for pattern in source.rechecked()]
        self._thread: threading.Thread | None = None
        self._search_at_s = self._refresh_at_s = self._send_at_s = -math.inf
        self._paths: set[str] = set()  # the uncovered files at the last report, including the journal's copies
        self._unsent_report: bytes | None = None

    def send_if_due(self, post: Post) -> None:
        """Start a search if one is due, or else send the report that the last search has left.

        With `--once`, the search runs in this thread, and its report is sent right away.
        """
        is_searching = self._thread and self._thread.is_alive()
        if not self._interval_s or is_searching:
            return
        if self._clock() >= self._search_at_s:
            if not self._plan.general.once:
                self._thread = threading.Thread(target=self._search, args=[self._interval_s], daemon=True)
                self._thread.start()
                return
            self._search(self._interval_s)
        self._send_report_if_due(post)

    def _send_report_if_due(self, post: Post) -> None:
        """Send the report that the last search has left, if any. After a failure, wait RETRY_S before trying again."""
        if not self._unsent_report or self._clock() < self._send_at_s:
            return
        try:
            post(self._plan.general.query(), self._unsent_report)
        except Error as error:
            self._send_at_s = self._clock() + RETRY_S
            if isinstance(error, RefusedError):  # An outage needs no warning here, because `Delivery` reports it.
                self._reports.warn(f"the list of logs that are not collected is not stored: {error}", NAME)
        else:
            self._unsent_report = None

    def _search(self, interval_s: float) -> None:
        """Search for uncovered logs, prepare a report in `_unsent_report`, and schedule the next search.

        If it finds the same files as last time, it prepares a report only every REFRESH_S.
        """
        try:
            logs = self._uncovered()
            paths = {log.path for log in logs}
            if paths == self._paths and self._clock() < self._refresh_at_s:
                return

            if any(source.journal_folder() is not None for source in self._plan.sources.values()):
                logs = self._without_journal_copies(logs)
            self._unsent_report = self._request(logs)
            self._paths = paths
            self._refresh_at_s = self._clock() + REFRESH_S
        except (OSError, ValueError) as error:
            self._reports.warn(f"the search for logs that are not collected has failed: {error}", NAME)
        finally:
            self._search_at_s = self._clock() + interval_s

    def _without_journal_copies(self, logs: list[LogFile]) -> list[LogFile]:
        """Leave out the logs whose lines are all in the journal."""
        # The files of `--recheck` were found to be copies before, so less evidence is needed for them. Here
        # `is_excluded` only tests whether a path matches one of these patterns.
        earlier_copies = {log.path for log in logs if is_excluded(log.path, self._recheck_patterns)}
        evidence = find_copies(self._machine, logs, earlier_copies)
        return [log for log in logs if log.path not in evidence or evidence[log.path] == Evidence.PARTIAL]

    def _uncovered(self) -> list[LogFile]:
        """The live text logs that are neither collected nor excluded by the user."""
        exclusions = self._plan.general.excluded()
        # The search comes first, so that a file which is created meanwhile does not seem uncovered.
        logs = [log for log in find_logs(self._machine) if log.is_live and log.is_text]

        # Compare real paths, because a source may reach a file through a symbolic link.
        covered = set()
        linked_series = set()  # A link to the file of the day has covered the other days' files.
        for path in map(self._machine.path, self._covered_paths()):
            target = os.path.realpath(path)
            covered.add(target)
            if os.path.islink(path) and has_date(target):
                linked_series.add(unrotated(target))

        uncovered = []
        for log in logs:
            target = os.path.realpath(self._machine.path(log.path))
            if target in covered or unrotated(target) in linked_series or is_excluded(log.path, exclusions):
                continue
            # `--recheck` leaves this file out of a wildcard that is already collected. Suggesting that wildcard again
            # would not help, so suggest the file's own path.
            if is_excluded(log.path, self._recheck_patterns):
                uncovered.append(log._replace(pattern=glob.escape(log.path)))
            else:
                uncovered.append(log)
        return uncovered

    def _covered_paths(self) -> Iterator[str]:
        """Yield the files that a source's patterns match, which therefore are not reported as uncollected.

        That includes files that the source excludes on purpose, but not those that are also under `recheck`, which were
        excluded only for a reason that may have ended. `is_excluded` tests whether a path matches any of some patterns.
        """
        for source in self._plan.sources.values():
            rechecked = source.rechecked()
            for pattern in source.file_patterns():
                for path in self._machine.glob(pattern):
                    if not (is_excluded(path, rechecked) and is_excluded(path, source.excluded())):
                        yield path

    def _request(self, logs: Sequence[LogFile]) -> bytes:
        """Build the body of a request with one record that lists these logs.

        Those beyond REPORT_BYTES are only counted.
        """
        listed = []
        size = 0
        for log in _interleaved_by_pattern(logs):
            entry = {"file": log.path, "pattern": log.pattern}
            size += len(json.dumps(entry))
            if size > REPORT_BYTES:
                break
            listed.append(entry)

        report = {"logs": listed, "more": len(logs) - len(listed), "is_set_up": self._plan.general.sources == SOURCES}
        record = {
            "time": datetime.now(UTC).isoformat(),
            "msg": "searched for logs that are not collected",
            "level": "info",
            "uncollected": json.dumps(report),
        }
        chunk = entries_chunk([json.dumps(record).encode()], {SERVICE: NAME})
        return json.dumps({"key": new_key(), "chunks": [chunk]}).encode()


def _interleaved_by_pattern(logs: Sequence[LogFile]) -> list[LogFile]:
    """Interleave the logs of different glob patterns: the newest of each pattern, then the second newest, and so on.

    For example, a1, a2, a3, b1 becomes a1, b1, a2, a3. If the list is then truncated, a program with many files hides
    no other.
    """
    count_by_pattern = Counter[str]()
    rank_in_pattern = {}
    for log in sorted(logs, key=lambda log: -log.modified_s):
        rank_in_pattern[log] = count_by_pattern[log.pattern]
        count_by_pattern[log.pattern] += 1
    return sorted(rank_in_pattern, key=rank_in_pattern.__getitem__)
