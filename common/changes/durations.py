"""Finds the kinds that became `slower`.

Two small tables name the suspects, each with a limit that its durations usually keep. The lines above that limit are
then a series, which must rise like any other. So a nightly slow hour is no news either.
"""

import itertools
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from statistics import median_low
from typing import NamedTuple

from common.changes.periods import SECOND_MS, SteppedPeriod, Timeline
from common.changes.reading import MOST_GROUPS, CountsByGroup, LogReader, RequestGenerator
from common.changes.rises import all_lines_of, rise_of
from common.changes.series import Deviation, LineSeries, Severity, Slowdown, added
from common.changes.statistics import FEWEST_PARTS
from common.changes.terms import query_of
from common.query import quantities
from common.query.dimensions import RECORD_KIND
from common.query.kinds import keys
from common.query.reducers.summaries import Summary, most_common
from common.query.syntax.quoting import quoted
from common.regex import lazy_regex

MOST_FIELDS = 10
MOST_SUSPECTS = 10  # for each field
SUSPECTS_IN_SERVICE = 5
STEPS_IN_MEAN = 5  # A mean needs more lines than a count, so its steps are longer.
FEWEST_LINES = 3  # in a step whose mean can be a peak
LEAST_FACTOR = 2  # The limit is this multiple of the usual peak.
NOTICEABLE_S = 0.1
HUNG_FACTOR = 10  # If a line exceeds the limit this far, two lines above it are a finding.

_DIMENSIONS = f"@service, {RECORD_KIND}"
# These are matched against the words of a field's name, such as "response time ms".
_DURATION_NAME = lazy_regex(
    r"(?:\b(?:took|elapsed|duration|dur|latency|runtime|(?:request|response|resp|total|exec\w*|query) ?time|time taken)"
    r"(?: (?:[mun]?s|\w*seconds|secs?|millis|micros|nanos))?|^(?:(?:time |total |response )?ms|rt|seconds))$"
)
_UNITS_S = {
    r"\b(?:ns|nano\w+)$|^event duration$": 1e-9,
    r"\b(?:us|micro\w+)$": 1e-6,
    r"\b(?:ms|milli\w+)$": 1e-3,
    r"\b(?:s|secs?|seconds)$|^rt$|^(?:request|upstream response) time$": 1.0,  # The last ones are nginx's.
}


class _Measure(NamedTuple):
    """Where lines have their duration.

    Attributes:
        field: as a query spells it.
        unit_s: the seconds in one of its units, if that is known.
        has_unit: its values are texts such as `25ms`.
        stage: extracts it from the text, if it is no stored field.
    """

    field: str
    unit_s: float | None = 1.0
    has_unit: bool = True
    stage: str = ""

    def above(self, limit: float) -> str:
        number = f"{limit:.9f}".rstrip("0").removesuffix(".")
        return f"{self.field}>{number}{'s' if self.has_unit else ''}"


_AMOUNT = "[0-9][0-9.]* ?(?:[mµu]?s|sec|seconds)"
# The search before the stage is much faster than its captures.
_IN_TEXT = _Measure("duration", stage=rf'msg~"{_AMOUNT}\b" | regexp "[ =(](?P<duration>{_AMOUNT})(?:$|[ ,.)])" | ')
# Many add nginx's `$request_time` after the browser, where no format gives it a name.
_AFTER_BROWSER = _Measure(
    "duration", has_unit=False, stage=r'agent=* | regexp "\" (?P<duration>[0-9]+[.][0-9]{3})(?:$| )" | '
)


class _Spread(NamedTuple):
    """The durations of a kind in some steps: the median and the highest of the steps' means, and the longest."""

    median: float
    high: float | None
    worst: float


def slowdowns(reader: LogReader, timeline: Timeline) -> RequestGenerator[list[Deviation]]:
    summaries = yield from reader.fields(timeline.range, lambda name: bool(_DURATION_NAME.search(_words_of(name))))
    fields = list(_measures(summaries))[:MOST_FIELDS]
    findings: dict[tuple[str | None, str | None], Deviation] = {}
    for measure in (*fields, _AFTER_BROWSER, _IN_TEXT):
        suspects = yield from _suspects(reader, timeline, measure)
        suspects = {group: slowdown for group, slowdown in suspects.items() if group not in findings}
        for finding in (yield from _confirmed(reader, timeline, measure, suspects)):
            findings[finding.series.service, finding.series.key] = finding
    return list(findings.values())


def _words_of(name: str) -> str:
    return re.sub(r"[\W_]+|(?<=[a-z])(?=[A-Z])", " ", name).lower()


def _measures(fields: dict[str, Summary]) -> Iterator[_Measure]:
    """The most frequent first. A field with both numbers and texts gives two measures."""
    for name, summary in most_common(fields).items():
        field = name if re.fullmatch(r"[\w.]+", name) else quoted(name)
        texts = [value for value in summary.values.counts if quantities.number(value) is None]
        if any(map(quantities.seconds, texts)):
            yield _Measure(field)
        if not texts or len(texts) < len(summary.values.counts):
            unit_s = next((unit_s for ending, unit_s in _UNITS_S.items() if re.search(ending, _words_of(name))), None)
            yield _Measure(field, unit_s, has_unit=False)


_Suspects = dict[tuple[str | None, str], Slowdown]  # by service and key


def _suspects(reader: LogReader, timeline: Timeline, measure: _Measure) -> RequestGenerator[_Suspects]:
    now = yield from _spreads(reader, timeline.range, measure, 1)
    if not now:
        return {}
    before = yield from _spreads(reader, timeline.before, measure, FEWEST_PARTS)
    suspects = {}
    excess = {}
    for group in reader.paced(group for group in now if group in before):
        parts = before[group]
        usual = median_low(part.median for part in parts)
        usual_worst = median_low(part.worst for part in parts)
        usual_high = median_low(part.high or part.worst for part in parts)
        least = NOTICEABLE_S / measure.unit_s if measure.unit_s else 10 * usual
        _, high, worst = now[group][0]
        # Either many requests are slower, or a few have hung.
        for peak, usual_peak in ((high or 0, usual_high), (worst / LEAST_FACTOR, usual_worst)):
            limit = _rounded(max(LEAST_FACTOR * usual_peak, least))
            if 0 < limit < peak:
                if worst >= HUNG_FACTOR * LEAST_FACTOR * usual_worst:  # Usual outliers would hide the hung ones.
                    limit = max(limit, _rounded(LEAST_FACTOR * usual_worst))
                suspects[group] = Slowdown(limit, worst, usual, measure.unit_s)
                excess[group] = peak / limit
                break
    chosen: _Suspects = {}
    for service, key in sorted(excess, key=excess.__getitem__, reverse=True):
        if len(chosen) < MOST_SUSPECTS and sum(other == service for other, _ in chosen) < SUSPECTS_IN_SERVICE:
            chosen[service, key] = suspects[service, key]
    return chosen


def _rounded(limit: float) -> float:
    return float(f"{limit:.2g}")


def _spreads(
    reader: LogReader, period: SteppedPeriod, measure: _Measure, parts: int
) -> RequestGenerator[dict[tuple[str | None, str], list[_Spread]]]:
    """The durations of each service and key in equal parts of a period."""
    value = f"seconds({measure.field})" if measure.has_unit else measure.field
    table = (
        f"| stats count() as n, min(@time) as oldest, mean({value}) as average,"
        f" max({value}) as worst by {_DIMENSIONS}, @time | where worst=*"
        f" | math floor((oldest - {period.start_ms}) * {parts} / {period.length_ms}) as part"
        f" | stats p50(average), max(average) if (n>={FEWEST_LINES}), max(worst), sum(n) as lines"
        f" by {_DIMENSIONS}, part | sort lines desc | limit {MOST_GROUPS}"
    )
    in_long_steps = replace(period, step_ms=STEPS_IN_MEAN * period.step_ms)
    spreads = defaultdict(list)
    for service, key, _, *spread, _ in (
        yield from reader.rows(in_long_steps, f"{measure.stage}{measure.field}=*", table)
    ):
        spreads[service, keys.listed(key or "")].append(_Spread(*spread))
    return spreads


def _confirmed(
    reader: LogReader, timeline: Timeline, measure: _Measure, suspects: _Suspects
) -> RequestGenerator[list[Deviation]]:
    findings = []
    for (service, key), slowdown in suspects.items():
        series = LineSeries(service, {}, key, Severity.TROUBLE, condition=measure.stage + measure.above(slowdown.limit))
        counts: CountsByGroup = {}
        days = (day for _, day in reader.affordable(timeline.days))
        for period in itertools.chain((timeline.range, timeline.before), days):
            yield from reader.count(counts, period, "@service", query_of(series))
            series.steps = added(counts.values())
            if not _finding(series, slowdown, timeline):
                break  # Further history could only make it more usual.
        if finding := _finding(series, slowdown, timeline):
            findings.append(finding)
    return findings


def _finding(slow: LineSeries, slowdown: Slowdown, timeline: Timeline) -> Deviation | None:
    rise = rise_of(slow, timeline)
    have_hung = slowdown.worst >= HUNG_FACTOR * slowdown.limit and slow.total(timeline.range) > 1
    if not rise and have_hung and not slow.total(*timeline.history):
        rise = all_lines_of(slow, timeline.range)
    if not rise:
        return None
    # A request is logged when it ends, so one that hung began much earlier.
    worst_ms = int(slowdown.worst * (slowdown.unit_s or 0) * SECOND_MS)
    began_ms = min(rise.began_ms, max(slow.last_ms_before(rise.end_ms) - worst_ms, timeline.range.start_ms))
    uncertainty_ms = rise.uncertainty_ms + rise.began_ms - began_ms
    return replace(rise, type="slower", slowdown=slowdown, began_ms=began_ms, uncertainty_ms=uncertainty_ms)
