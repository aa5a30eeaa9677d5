"""Usual questions about the mixed logs, and their right answers, which are computed without the product."""

import heapq
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple

HOUR_MS = 3_600_000
SLOW_HOURS = 12  # that a slow table reads
PANEL_STEP_S = 600
ALL = '{namespace="travel"}'


class Question(NamedTuple):
    """`ask` takes a host, and returns what must equal `answer`."""

    name: str
    ask: Callable
    answer: object


class Questions:
    """Sees all lines of a log between two times in their order, and then knows the answers."""

    def __init__(self, first_ms, last_ms):
        self._first_ms, self._last_ms = first_ms, last_ms
        self._counts = defaultdict(Counter)  # by subject and group
        self._took_ms = defaultdict(list)  # by path
        self._newest = deque(maxlen=100)  # trace ids
        self._first_trace = ""

    def see(self, line):
        counts = self._counts
        counts["lines"][line.service] += 1
        counts["bytes"][line.service] += len(line.text)
        if line.time_ms >= self._last_ms - HOUR_MS:
            counts["last hour"][line.service] += 1
        if line.trace_id and line.time_ms >= self._last_ms - SLOW_HOURS * HOUR_MS:
            counts["traces"][line.service] += 1
        if line.level == "error":
            counts["errors"][line.service] += 1
        if line.exception:
            counts["exceptions"][line.exception] += 1
        if "declined" in line.text:
            counts["word"][line.service] += 1
        if "refused" in line.text or "deadlock" in line.text:
            counts["regex"][line.service] += 1
        self._first_trace = self._first_trace or line.trace_id
        if line.path:
            self._took_ms[line.path].append(line.took_ms)
        if line.service == "booking":
            self._newest.appendleft(line.trace_id)
            if line.status >= 500:
                counts["failures"][line.path] += 1

    @property
    def sent_bytes(self):
        return self._counts["bytes"].total()

    def usual(self):
        counts = self._counts
        slowest = heapq.nlargest(5, (took_ms for values in self._took_ms.values() for took_ms in values))
        p95 = {path: Bounds.of_quantile(values, 0.95) for path, values in self._took_ms.items()}
        return [
            Question("the newest 100 lines of a service", _traces("app=booking"), list(self._newest)),
            Question("one trace id, as a word", _traces(self._first_trace), [self._first_trace]),
            Question("a count of a word by service", _table("declined | stats count() by @service"), counts["word"]),
            Question(
                "errors by service over time",
                _table("level>=error | stats count() by @service", step="30m"),
                counts["errors"],
            ),
            Question(
                "a count by `@error(type)`",
                _table("level>=error | stats count() by @error(type)"),
                {**counts["exceptions"], None: counts["errors"].total() - counts["exceptions"].total()},
            ),
            Question("the five slowest requests", _five_slowest, slowest),
            Question("p95 of a duration by path", _table("took_ms=* | stats p95(took_ms) by http.path"), p95),
            Question("Grafana: lines by service", self._panel("count", ALL, "app"), counts["lines"]),
            Question(
                "Grafana: matches of a regular expression",
                self._panel("count", f'{ALL} |~ "(?i)refused|deadlock"', "app"),
                counts["regex"],
            ),
            Question(
                "Grafana: 5xx of a service by path, with `json`",
                self._panel("count", '{app="booking"} | json | status>=500', "http_path"),
                counts["failures"],
            ),
            Question("Grafana: bytes by service", self._panel("bytes", ALL, "app"), counts["bytes"]),
            Question("`patterns`", lambda host: host.client.patterns().messages, counts["lines"].total()),
            Question("`sources`", _lines_by_source, counts["lines"]),
        ]

    def quick(self):
        since = self._hours_ago(1)
        return Question("the quick table", _table("| stats count() by app", since=since), self._counts["last hour"])

    def slow(self):
        """A table with a group for each trace."""
        query = "trace_id=* | stats count() as n by trace_id, app | stats sum(n) by app"
        return Question("a slow table", _table(query, since=self._hours_ago(SLOW_HOURS)), self._counts["traces"])

    def _hours_ago(self, hours):
        return datetime.fromtimestamp((self._last_ms - hours * HOUR_MS) / 1_000, UTC)

    def _panel(self, unit, selection, label):
        """Asks LogQL for a chart of the whole log, and adds up each series."""
        fields = {
            "query": f"sum by ({label}) ({unit}_over_time({selection} [{PANEL_STEP_S}s]))",
            "start": self._first_ms // 1_000 // PANEL_STEP_S * PANEL_STEP_S,
            "end": (self._last_ms // 1_000 // PANEL_STEP_S + 1) * PANEL_STEP_S,
            "step": PANEL_STEP_S,
        }

        def ask(host):
            result = host.request("GET", "/loki/api/v1/query_range", fields=fields).json()["data"]["result"]
            return {series["metric"][label]: sum(float(value) for _, value in series["values"]) for series in result}

        return ask


@dataclass
class Bounds:
    """Equals every number from `low` to `high`."""

    low: float
    high: float
    __hash__ = None

    @classmethod
    def of_quantile(cls, values, share):
        """The values around the quantile's rank, and the 1 % by which a percentile may be off."""
        rank = int(share * (len(values) - 1))
        around = sorted(values)[rank : rank + 2]
        return cls(0.99 * around[0], 1.01 * around[-1])

    def __eq__(self, number):
        return self.low <= number <= self.high


def _traces(query):
    """Asks for the newest page of matches, and returns their trace ids."""
    return lambda host: [match.fields["trace_id"] for match in host.client.read(query, newest_first=True, limit=100)]


def _table(query, **options):
    """Asks for a table whose last columns are a group and a number, and adds up the steps of each group."""

    def ask(host):
        totals = defaultdict(int)
        with host.new_client() as client:  # Several threads ask at once.
            for *_, group, number in client.table(query, **options).rows:
                totals[group] += number
        return dict(totals)

    return ask


def _five_slowest(host):
    return [float(row["took_ms"]) for row in host.client.table("| sort took_ms desc | limit 5")]


def _lines_by_source(host):
    return {source.service: source.lines for source in host.client.sources().sources if source.sampled}
