"""Prints a note for each file whose lines the server could not parse well, with advice on how to fix that.

The collector parses nothing, and its token may only write. So the first chunks of a file ask the server for a
`reading`: statistics on a sample of their records, such as {"records": 20, "undated": 20}. Each file is named only
once, even across restarts.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from .problem_reports import Reports
from .state import State

ENOUGH_RECORDS = 20  # A file is judged by so many records, or by fewer after WAIT_S.
WAIT_S = 60.0
MAX_NAMED = 10  # limit on the files that one run names
MAX_REMEMBERED = 1_000  # limit on the named files in the state
MAX_SAMPLED = 10_000  # limit on the files that one run asks about
POINTER = "`threefold sources` shows how each source is read, and how to fix what is misread"


@dataclass
class _Sample:
    """The sum of the server's parsing statistics (readings) for one log.

    Attributes:
        began_s: when the first reading arrived, in monotonic seconds.
        records: the number of sampled records.
        undated, future: how many of them had no readable time, or a time in the future.
        remedies: for each format's name, the number of records that fit it.
    """

    began_s: float
    records: int = 0
    undated: int = 0
    future: int = 0
    remedies: Counter[str] = field(default_factory=Counter)


class Advice:
    """Collects parsing statistics for each log, and prints a note about those that are parsed badly.

    A log is identified by its label, which is the path that its records get.
    """

    def __init__(self, state: State, reports: Reports, clock: Callable[[], float]) -> None:
        self._state, self._reports, self._clock = state, reports, clock
        self._advised_logs: list[str] = state.load("advised", [])
        self._evaluated_logs = set(self._advised_logs)
        self._samples: dict[str, _Sample] = {}
        self._problem_count = 0  # in this run

    def wants(self, label: str) -> bool:
        """True if the next chunk of a log should ask for a reading."""
        has_room = self._problem_count <= MAX_NAMED and len(self._evaluated_logs) + len(self._samples) < MAX_SAMPLED
        return has_room and label not in self._evaluated_logs

    def add(self, label: str, reading: Mapping[str, Any]) -> None:
        """Add the server's parsing statistics for a chunk to those of its log, and judge the log if they suffice.

        `label` is the log's path. `reading` is, for example, {"records": 20, "undated": 20, "format": "nginx",
        "fitting": 18}: no record had a readable time, and 18 would fit that built-in format.
        """
        if label in self._evaluated_logs:
            return
        sample = self._samples.setdefault(label, _Sample(self._clock()))
        sample.records += reading["records"]
        sample.undated += reading.get("undated", 0)
        sample.future += reading.get("future", 0)
        if "format" in reading:
            sample.remedies[reading["format"]] += reading["fitting"]
        if sample.records >= ENOUGH_RECORDS:
            self._finish_sample(label)

    def judge_short_logs(self, wait_s: float = WAIT_S) -> None:
        """Judge the logs whose sample is still too small after `wait_s` seconds."""
        for label, sample in list(self._samples.items()):
            if self._clock() - sample.began_s >= wait_s:
                self._finish_sample(label)

    def _finish_sample(self, log_path: str) -> None:
        """Stop sampling a log, and print a note if its records were parsed badly.

        A run prints at most MAX_NAMED such notes, followed by one that says that there are more.
        """
        self._evaluated_logs.add(log_path)
        problem = _describe_problem(self._samples.pop(log_path))
        if not problem:
            return
        self._problem_count += 1
        if self._problem_count <= MAX_NAMED:
            self._reports.say(f"note: {log_path}: {problem}")
            # Save which logs have had a note, so that the next run does not repeat it.
            self._advised_logs = [*self._advised_logs, log_path][-MAX_REMEMBERED:]
            self._state.set("advised", self._advised_logs)
        elif self._problem_count == MAX_NAMED + 1:
            self._reports.say("note: there are more such files; `threefold sources` lists them all")


def _describe_problem(sample: _Sample) -> str:
    """Return advice for a log if at least half of its sampled records were parsed badly, and else "".

    An example is "18 of 20 sampled records would fit the built-in format nginx; add --format nginx to its options".
    The other problems are records without a readable time, and times in the future.
    """
    of_total = f"of {sample.records} sampled records"
    half = sample.records / 2
    is_mostly_undated = sample.undated >= half
    undated_text = f"{sample.undated} {of_total} have no readable time"

    # The best remedy is the built-in format that most records would fit.
    if sample.remedies:
        name, fitting = sample.remedies.most_common(1)[0]
        if fitting >= half:
            subject = f"{undated_text}, and {fitting}" if is_mostly_undated else f"{fitting} {of_total}"
            return f"{subject} would fit the built-in format {name}; add --format {name} to its options"
    if is_mostly_undated:
        return f"{undated_text}; if they show one, describe their format in the server's [formats]"
    if sample.future >= half:
        return f"{sample.future} {of_total} show a time in the future, which is not used; give their zone with --tz"
    return ""
