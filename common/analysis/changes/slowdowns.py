"""Finds the kinds of messages whose logged durations have grown, and reports them as `slower` findings.

It works in two stages. First it compares statistics of durations in the range with those of the period before, and
selects candidates. Each gets a limit that its durations usually stay below. Then it counts the lines above that limit
over time, and tests these counts for a rise like any other series. So an hour that is slow every night is not reported.

A *kind* is a class of similar messages. A *source* of durations is a field or a place in the text. One table query
normally covers all sources. If that would exceed a limit on rows or stages, each source gets a query of its own. The
functions are generators that yield their requests to the log (see `RequestGenerator`).
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from statistics import median_low
from typing import Any, NamedTuple

from common.analysis.changes.baseline_periods import SECOND_MS, SteppedPeriod, Timeline
from common.analysis.changes.duration_field_discovery import DurationSource, find_duration_sources
from common.analysis.changes.log_queries import MAX_GROUPS, CountsByGroup, LogReader, RequestGenerator
from common.analysis.changes.query_for_series import query_of
from common.analysis.changes.statistics import MIN_PARTS
from common.analysis.changes.time_series import Deviation, LineSeries, Severity, Slowdown, sum_steps
from common.analysis.changes.volume_rises import as_new_finding, rise_of
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import RECORD_KIND
from common.query.syntax.conditions import QUERY_CHARACTERS, TERMS

MAX_CANDIDATES = 10  # for each field
MAX_CANDIDATES_PER_SERVICE = 5
STEPS_IN_MEAN = 5  # A mean needs more lines than a count, so its steps are longer.
MIN_LINES = 3  # in a step whose mean can be a peak
MIN_FACTOR = 2  # The limit is this multiple of the usual peak.
NOTICEABLE_S = 0.1
HUNG_FACTOR = 10  # If a line exceeds the limit this far, two lines above it are a finding.
MAX_STEP_ROWS = 2 * MAX_GROUPS  # the steps of all kinds in one period
CANDIDATES_AT_ONCE = TERMS // 8  # Each takes up to six terms of a query.
MAX_NAMED_SERVICES = TERMS // 16  # in the three aggregates of each of the two sources in texts

_DIMENSIONS = f"@service, {RECORD_KIND}"
_SOURCE_COLUMNS = 4  # in a `_StepDurations`


class _DurationStats(NamedTuple):
    """The durations of a kind in some steps: the median and the highest of the steps' means, and the longest."""

    median: float
    high: float | None
    worst: float


# The durations of a kind in one step: their number, the time of the first, their mean, and the longest
_StepDurations = list[Any]
_ServiceKind = tuple[str | None, str]
_StatsByKind = dict[_ServiceKind, list[_DurationStats]]


class _SlowCandidate(NamedTuple):
    """A kind that may have become slower. The series `slow` starts empty, and collects its lines above the limit."""

    kind: _ServiceKind
    source: DurationSource
    slowdown: Slowdown
    slow: LineSeries


def slowdowns(reader: LogReader, totals: Iterable[LineSeries], timeline: Timeline) -> RequestGenerator[list[Deviation]]:
    """Return a `slower` finding for each kind of message whose logged durations have grown.

    `totals` has one series of all lines for each service, and determines which services are examined. A *source* is a
    place where they log durations: a field such as `took_ms`, or the text.
    """
    sources = yield from find_duration_sources(reader, totals, timeline.range)
    # Some sources need a pipeline stage to extract their duration. If the user's search already has as many stages as
    # nodes allow, those sources are skipped.
    if not reader.spare_stages and _stages(sources):
        sources = {source: services for source, services in sources.items() if not source.stage}
        reader.lacks_durations = True
    if not sources:
        return []

    # First select candidates by comparing statistics. Each gets a limit that its durations usually stay below.
    now = yield from _duration_stats(reader, timeline.range, sources)
    before = yield from _duration_stats(reader, timeline.before, sources)
    candidates = []
    for source in sources:
        for (service, key), slowdown in _find_candidates(reader, source, now[source], before[source]).items():
            slow = LineSeries(service, {}, key, Severity.TROUBLE, condition=source.query_above(slowdown.limit))
            candidates.append(_SlowCandidate((service, key), source, slowdown, slow))

    # Then count their lines above that limit over time, and test for a rise. Each kind is reported once.
    findings: dict[_ServiceKind, Deviation] = {}
    for candidate in (yield from _confirm_candidates(reader, timeline, candidates)):
        if finding := _finding(candidate.slow, candidate.slowdown, timeline):
            findings.setdefault(candidate.kind, finding)
    return list(findings.values())


def _find_candidates(
    reader: LogReader, source: DurationSource, now: _StatsByKind, before: _StatsByKind
) -> dict[_ServiceKind, Slowdown]:
    """Select the kinds that may have become slower, by comparing their statistics `now` with those `before`.

    Each kind gets a limit: MIN_FACTOR times its usual peak duration, but at least a delay that people notice. It is a
    candidate if its current peak exceeds that limit. Only those that exceed it by the highest factors are returned, up
    to MAX_CANDIDATES in total and MAX_CANDIDATES_PER_SERVICE for one service.
    """
    candidates = {}
    excess = {}
    for group in reader.paced(group for group in now if group in before):
        # Each period is split into parts. A part has a typical duration (`median`), the mean of its slowest time bucket
        # (`high`, None if there are too few lines), and its longest single duration (`worst`). Medians over the parts
        # keep one earlier incident from counting as usual.
        usual = median_low(part.median for part in before[group])
        usual_worst = median_low(part.worst for part in before[group])
        usual_high = median_low(part.high or part.worst for part in before[group])
        high = max(part.high or part.median / MIN_FACTOR for part in now[group])
        worst = max(part.worst for part in now[group])
        # If a few requests have hung, compare the longest durations. Otherwise compare the slowest means, which show
        # whether many requests are slower.
        have_hung = worst >= HUNG_FACTOR * MIN_FACTOR * usual_worst
        peak, usual_peak = (worst, usual_worst) if have_hung else (high, max(usual_high, MIN_FACTOR * usual))

        # Without a known unit, the least limit is relative to the usual duration. Round to two significant digits.
        min_limit = NOTICEABLE_S / source.unit_s if source.unit_s else HUNG_FACTOR * usual
        limit = float(f"{max(MIN_FACTOR * usual_peak, min_limit):.2g}")
        if 0 < limit < peak:
            candidates[group] = Slowdown(limit, worst, usual, source.unit_s)
            excess[group] = peak / limit

    worst_first = sorted(excess, key=lambda kind: excess[kind], reverse=True)
    return {kind: candidates[kind] for kind in _within_candidate_limits(worst_first)}


def _within_candidate_limits(kinds: Iterable[_ServiceKind]) -> list[_ServiceKind]:
    """Keep the first kinds, up to MAX_CANDIDATES in total and MAX_CANDIDATES_PER_SERVICE for one service."""
    chosen = []
    count_by_service = Counter[str | None]()
    for service, key in kinds:
        if count_by_service[service] < MAX_CANDIDATES_PER_SERVICE:
            chosen.append((service, key))
            count_by_service[service] += 1
    return chosen[:MAX_CANDIDATES]


def _duration_stats(
    reader: LogReader, period: SteppedPeriod, sources: Mapping[DurationSource, list[LineSeries]]
) -> RequestGenerator[dict[DurationSource, _StatsByKind]]:
    """Query the statistics of durations in a period, for each source (field or text with a duration) and kind.

    One query for all sources is tried first. If it needs more pipeline stages than nodes allow, or its result is
    truncated (None), each source gets a query of its own.
    """
    # A mean needs more lines than a count to be reliable, so use longer time buckets.
    period = replace(period, step_ms=STEPS_IN_MEAN * period.step_ms)
    if len(_stages(sources)) <= reader.spare_stages:
        stats = yield from _stats_of_all_sources(reader, period, sources)
        if stats is not None:
            return stats
    by_source = {}
    for source, totals in sources.items():
        by_source[source] = yield from _stats_of_source(reader, period, source, totals)
    return by_source


def _stats_of_source(
    reader: LogReader, period: SteppedPeriod, source: DurationSource, totals: list[LineSeries]
) -> RequestGenerator[_StatsByKind]:
    """Query the statistics of one source of durations, for each kind and each of MIN_PARTS parts of the period.

    The query combines the steps into parts on the node, so the limit on rows leaves room for more kinds than in
    `_stats_of_all_sources`. The column `trimmed` is a step's mean without its longest duration.
    """
    value = source.value

    # The first `stats` summarises each step (time bucket). The two `math` stages number the step's part and drop its
    # one outlier. The second `stats` gives each part's median, highest trimmed mean and maximum.
    table = (
        f"| stats count({value}) as n, min(@time) as oldest, mean({value}) as average, max({value}) as worst"
        f" by {_DIMENSIONS}, @time | where worst=*"
        f" | math floor((oldest - {period.start_ms}) * {MIN_PARTS} / {period.length_ms}) as part"
        " | math (average * n - worst) / (n - 1) as trimmed"
        f" | stats p50(average), max(trimmed) if (n>={MIN_LINES}), max(worst), sum(n) as lines"
        f" by {_DIMENSIONS}, part | sort lines desc | limit {MAX_GROUPS}"
    )
    query = _presence_query({source: totals})
    shared = yield from reader.shared_rows(lambda narrowed: narrowed.rows(period, query, table), MAX_GROUPS)
    reader.lacks_durations |= shared.is_truncated
    stats: _StatsByKind = {}
    for service, key, _part, median, high, worst, _lines in reader.paced(shared.rows):
        stats.setdefault((service, classify_record.listed(key or "")), []).append(_DurationStats(median, high, worst))
    return stats


def _stats_of_all_sources(
    reader: LogReader, period: SteppedPeriod, sources: Mapping[DurationSource, list[LineSeries]]
) -> RequestGenerator[dict[DurationSource, _StatsByKind] | None]:
    """Query the statistics of all sources of durations at once, for each kind and each part of the period.

    The table has a row for each kind and step, with four columns for each source. This function combines the steps into
    MIN_PARTS parts. It returns None if the table was truncated at MAX_STEP_ROWS rows.
    """
    table = _table_of_all_sources(sources, MAX_NAMED_SERVICES)
    if len(table) > QUERY_CHARACTERS:
        table = _table_of_all_sources(sources, max_named_services=0)
    rows = yield from reader.rows(period, _presence_query(sources), table)

    sources_by_service = defaultdict[str | None, list[int]](list)  # by service, the numbers of its sources
    for source_index, totals in enumerate(sources.values()):
        for total in totals:
            sources_by_service[total.service].append(source_index)

    # Group the steps by (source, service, key, part of the period). A step is (lines, oldest time, mean, maximum).
    length_ms = period.length_ms
    parts = defaultdict[tuple[int, str | None, str, int], list[_StepDurations]](list)
    for row_number, (service, key, _step_start, _lines, *cells) in enumerate(rows, 1):
        if row_number == MAX_STEP_ROWS:
            return None
        for source_index in sources_by_service[service]:
            step = cells[source_index * _SOURCE_COLUMNS : (source_index + 1) * _SOURCE_COLUMNS]
            if None not in step:
                _, oldest_ms, _, _ = step
                part = (oldest_ms - period.start_ms) * MIN_PARTS // length_ms
                parts[source_index, service, key or "", part].append(step)

    # Reduce the steps of each part to its statistics.
    stats: list[_StatsByKind] = [{} for _ in sources]
    for (source_index, service, key, _), steps in reader.paced(parts.items()):
        stats[source_index].setdefault((service, classify_record.listed(key)), []).append(_stats_of_steps(steps))
    return dict(zip(sources, stats, strict=True))


def _stats_of_steps(steps: list[_StepDurations]) -> _DurationStats:
    """Summarise the durations in several steps (time buckets) as three numbers.

    `median` is the median of the steps' means, and `worst` is the longest single duration. `high` is the highest mean
    of a step without its longest duration. Only steps with at least MIN_LINES lines count for it, so it may be None.
    """
    _counts, _first_times, means, maxima = zip(*steps, strict=True)
    # One outlier should not make a step slow: 1, 1 and 10 seconds give 1, not 4.
    means_without_longest = [
        (mean * count - longest) / (count - 1) for count, _first_time, mean, longest in steps if count >= MIN_LINES
    ]
    return _DurationStats(median=median_low(means), high=max(means_without_longest, default=None), worst=max(maxima))


def _table_of_all_sources(sources: Mapping[DurationSource, list[LineSeries]], max_named_services: int) -> str:
    """Build the `| stats ...` pipeline that computes the four columns of a `_StepDurations` for each source.

    Extracting a duration from the text is slow. So such a source is restricted to the services that use it, unless
    there are more than `max_named_services` of them.
    """
    aggregates = []
    for number, (source, totals) in enumerate(sources.items()):
        value = source.value
        condition = ""  # An aggregate skips absent values by itself, and a query has a limit on its length.
        if source.in_text:
            # Other services often have a duration both in a field and in the text, which is slow to read.
            services = f"({' OR '.join(map(query_of, totals))}) " if len(totals) <= max_named_services else ""
            condition = f" if ({services}{source.presence})"

        # Source 0 gets the columns n0 (count), t0 (time of the first line), a0 (average) and w0 (worst).
        aggregates += [
            f"count({value}){condition} as n{number}",
            f"min(@time) if ({source.presence}) as t{number}",
            f"mean({value}){condition} as a{number}",
            f"max({value}){condition} as w{number}",
        ]

    # `math t0 as t0` is not a no-op: it converts the time to a number of milliseconds.
    times_as_numbers = "".join(f" | math t{number} as t{number}" for number in range(len(sources)))
    return (
        f"| stats count() as lines, {', '.join(aggregates)} by {_DIMENSIONS}, @time"
        f"{times_as_numbers} | sort lines desc | limit {MAX_STEP_ROWS}"
    )


def _confirm_candidates(
    reader: LogReader, timeline: Timeline, candidates: list[_SlowCandidate]
) -> RequestGenerator[list[_SlowCandidate]]:
    """Return the candidates that have far more slow lines in the range than in the history.

    A candidate is a kind of message with a limit on its duration. Its lines above that limit are counted one period
    after the other, and added to the series `candidate.slow`.
    """
    days = (day for _, day in reader.days_within_budget(timeline.days))
    for period in itertools.chain((timeline.range, timeline.before), days):
        for batch in _batches(candidates, reader.spare_stages):
            counts: CountsByGroup = {}
            yield from reader.count(counts, period, _DIMENSIONS, _slow_query(batch))
            for kind, _, _, slow in batch:
                counted = [
                    steps for (service, key), steps in counts.items() if (service, classify_record.listed(key)) == kind
                ]
                slow.steps |= sum_steps(counted)
        # More history can only weaken a finding, so a candidate that fails now needs no further queries.
        candidates = [candidate for candidate in candidates if _finding(candidate.slow, candidate.slowdown, timeline)]
        if not candidates:
            break
    return candidates


def _batches(candidates: Iterable[_SlowCandidate], max_stages: int) -> list[list[_SlowCandidate]]:
    """Group candidates into batches, each of which fits one query with at most `max_stages` stages.

    A kind appears at most once in a batch, because the counts of two sources for one kind could not be told apart.
    """
    batches: list[list[_SlowCandidate]] = []
    for candidate in candidates:
        for batch in batches:
            is_kind_absent = all(other.kind != candidate.kind for other in batch)
            if is_kind_absent and _fits_one_query([*batch, candidate], max_stages):
                batch.append(candidate)
                break
        else:
            batches.append([candidate])
    return batches


def _fits_one_query(batch: list[_SlowCandidate], max_stages: int) -> bool:
    """Check whether a query for these candidates stays within the limits on their number, stages and length."""
    if len(batch) > CANDIDATES_AT_ONCE:
        return False
    stages = _stages(candidate.source for candidate in batch)
    return len(stages) <= max_stages and len(_slow_query(batch)) <= QUERY_CHARACTERS


def _slow_query(batch: Sequence[_SlowCandidate]) -> str:
    """Build the query for the lines that exceed the limits of a batch of candidates.

    It filters by kind first, so that the stages which extract durations run on few lines.
    """
    kinds = [query_of(replace(candidate.slow, condition="")) for candidate in batch]
    slow = [candidate.source.above(candidate.slowdown.limit) for candidate in batch]

    # Each limit applies only to its own kind, so with several candidates the kind is repeated beside it.
    if len(batch) > 1:
        slow = [f"{kind} {terms}" for kind, terms in zip(kinds, slow, strict=True)]
    return f"({' OR '.join(kinds)}) {_where([candidate.source for candidate in batch], slow)}"


def _presence_query(sources: Mapping[DurationSource, list[LineSeries]]) -> str:
    """The query for the lines that have a duration in any of some sources."""
    service_filter = " OR ".join(sorted({query_of(total) for totals in sources.values() for total in totals}))
    query = f"({service_filter}) " if len(service_filter) < QUERY_CHARACTERS // 2 else ""
    return query + _where(sources, [source.presence for source in sources])


def _stages(sources: Iterable[DurationSource]) -> list[str]:
    """The distinct stages that some sources need."""
    return list(dict.fromkeys(source.stage for source in sources if source.stage))


def _where(sources: Iterable[DurationSource], alternatives: Iterable[str]) -> str:
    """The end of a query that keeps the lines which match any alternative, with the stages that the sources need."""
    stages = "".join(_stages(sources))
    condition = f"({' OR '.join(alternatives)})"
    return f"{stages}| where {condition}" if stages else condition


def _finding(slow: LineSeries, slowdown: Slowdown, timeline: Timeline) -> Deviation | None:
    """Return a `slower` finding if the number of slow lines rose, or if requests hung for the first time.

    `slow` counts the lines whose duration exceeds `slowdown.limit`. `slowdown.worst` is the longest duration.
    """
    rise = rise_of(slow, timeline)

    # Two slow lines are too few for a rise, but are reported if one is far over the limit and none came before.
    have_hung = slowdown.worst >= HUNG_FACTOR * slowdown.limit and slow.total(timeline.range) > 1
    if not rise and have_hung and not slow.total(*timeline.history):
        rise = as_new_finding(slow, timeline.range)
    if not rise:
        return None
    # A request is logged when it ends, so move the start back by the longest duration, if its unit is known.
    worst_ms = int(slowdown.worst * (slowdown.unit_s or 0) * SECOND_MS)
    began_ms = min(rise.began_ms, max(slow.last_ms_before(rise.end_ms) - worst_ms, timeline.range.start_ms))
    uncertainty_ms = rise.uncertainty_ms + rise.began_ms - began_ms
    return replace(rise, type="slower", slowdown=slowdown, began_ms=began_ms, uncertainty_ms=uncertainty_ms)
