"""Ties the collector's read positions to the log that has received their lines.

A log is known by its cluster's id and by the URLs that the user gave for it. Either can change alone: a host moves, or
is wiped or restored in place. Only if both differ is it certainly another log. The positions are then shelved within
the state, and reading begins anew. They are taken up again if the collector returns to their log.

A log whose host gets another address, or that is restored elsewhere, changes its id from "A" to "A.B". It still has the
lines, so only the part before the dot tells logs apart.
"""

import shlex
from collections.abc import Callable, Sequence
from typing import Any

from .problem_reports import Reports
from .state import State

LOG = "log"  # in the state: the `id` and the `urls` of the log to which the other values belong
SHELF = "shelved logs"  # in the state: all values for each earlier log, the most recent first
MAX_SHELVED = 8


def choose_positions(state: State, urls: Sequence[str], ask_id: Callable[[], str]) -> bool:
    """Make `state` hand over the values for the log at `urls`. Return True if there are none, as the log is new.

    `ask_id` returns the cluster's id. It is called only for changed URLs, so a collector can start during an outage.
    Raises StateError, and whatever `ask_id` raises.
    """
    present = state.peek(LOG)
    if not present or _shares_url(present, urls):
        return False
    cluster_id = ask_id()
    if _is_same_log(cluster_id, present["id"]):
        return False

    shelf: list[dict[str, Any]] = state.peek(SHELF) or []
    matches = [values for values in shelf if _is_same_log(cluster_id, values[LOG]["id"])]
    matches += [values for values in shelf if _shares_url(values[LOG], urls)]
    if not matches and not present["id"]:
        return False  # It may be the same log, and duplicates cannot be taken back. LogBinding reports the doubt.

    leaving = state.load_rest()
    leaving.pop(SHELF, None)
    chosen = matches[0] if matches else {LOG: {"id": cluster_id, "urls": list(urls)}}
    values = chosen | {SHELF: [leaving, *(other for other in shelf if other is not chosen)][:MAX_SHELVED]}
    # Lines from syslog cannot be read again, and the collector may never return to the log for which they waited.
    if leaving.get("pending", {}).get("source") == "syslog":
        values.setdefault("pending", leaving["pending"])
    state.replace([*leaving], values)
    return not matches


class LogBinding:
    """Saves which log answers, and reports if that may not be the one which has the earlier lines.

    It reports nothing while the collector `has_receipts` for all of them, as `log_gaps` then knows what is missing.

    Attributes:
        cluster_id: the last known id, or "".
    """

    def __init__(
        self, state: State, reports: Reports, urls: Sequence[str], *, has_receipts: Callable[[], bool] = bool
    ) -> None:
        self._state, self._reports, self._urls = state, reports, list(urls)
        self._has_receipts = has_receipts
        self._saved: dict[str, Any] | None = state.load(LOG)
        self.cluster_id: str = self._saved["id"] if self._saved else ""
        self._reported_ids: set[str] = set()  # Founders of a new cluster may disagree for a while.

    def meet(self, cluster_id: str) -> None:
        """Note the id in a server's response, which is "" if the server does not tell it."""
        log: dict[str, Any] = {"id": cluster_id or self.cluster_id, "urls": self._urls}
        if log == self._saved:
            return
        if not self._has_receipts():
            self._report_change(cluster_id)
        self._saved, self.cluster_id = log, log["id"]
        self._state.set(LOG, log)

    def _report_change(self, cluster_id: str) -> None:
        advice = (
            "To send the files again, run its `threefold collect` command with `--once --again`. To send the journal "
            f"too, stop it instead, run `rm {shlex.quote(str(self._state.folder))}/state.*`, and start it"
        )
        if _is_same_log(cluster_id, self.cluster_id):
            if cluster_id != self.cluster_id:
                self._reports.warn(
                    f"the log has been moved or restored to {self._urls[0]}, so this collector continues where it "
                    f"stopped. Only after a restore may the log lack lines. {advice}"
                )
        elif cluster_id and self.cluster_id:
            if cluster_id not in self._reported_ids:
                self._reported_ids.add(cluster_id)
                self._reports.doubt(
                    f"{self._urls[0]} has another log than before (cluster id {cluster_id}, not {self.cluster_id}), as "
                    f"after a wipe or a restore. It may lack the lines that this collector has already read. {advice}"
                )
        elif self._saved and not _shares_url(self._saved, self._urls):
            self._reports.warn(
                f"cannot tell whether {self._urls[0]} has the same log as {self._saved['urls'][0]}, so this collector "
                f"continues where it stopped. {advice}"
            )


def _is_same_log(first_id: str, second_id: str) -> bool:
    return bool(first_id) and first_id.partition(".")[0] == second_id.partition(".")[0]


def _shares_url(log: dict[str, Any], urls: Sequence[str]) -> bool:
    return not set(log["urls"]).isdisjoint(urls)
