"""How many bytes the lines of a selector have."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import NamedTuple

from common.errors import RequestError
from facade.logql import label_lists
from facade.logql.lines import LineScanner
from facade.logql.metrics.evaluation import POINT_BYTES, Series
from facade.logql.metrics.grid import Grid
from facade.logql.metrics.plans import LINE_COUNT
from facade.logql.metrics.ranges import RangeFunction
from facade.logql.metrics.vectors import Labels
from facade.logql.pipeline import LogPipeline
from facade.logql.source import LogSource
from facade.logql.syntax import LabelMatcher, LogQuery, RangeAggregation

POINTS = 1_000_000  # limit on the points of all series together
SAMPLED_LINES = 100  # at each end of the range, for the mean size of a line


class Periods(NamedTuple):
    """Adjacent periods of equal length, in milliseconds."""

    ends_ms: range
    length_ms: int


class Estimate(NamedTuple):
    """The size of a selection. `size` is in bytes, and only it is estimated."""

    streams: int
    lines: int
    size: int


def periods_of(start_ms: int, end_ms: int, step_ms: int = 0) -> list[Periods]:
    """A time range, cut at each multiple of a step, if there is one. Raises RequestError for too many steps."""
    cuts_ms = Grid.covering(start_ms, end_ms, step_ms).times_ms[1:-1] if step_ms else range(0)
    if not cuts_ms:
        return [_period(start_ms, end_ms)] if start_ms < end_ms else []
    whole = [Periods(cuts_ms[1:], step_ms)] if len(cuts_ms) > 1 else []
    return [_period(start_ms, cuts_ms[0]), *whole, _period(cuts_ms[-1], end_ms)]


def largest(
    source: LogSource,
    query: LogQuery,
    names: Collection[str],
    periods: Sequence[Periods],
    limit: int,
    *,
    by_name: bool = False,
) -> list[Series]:
    """The bytes of the `limit` largest series in each period, descending by their first point.

    The values of the labels in `names` tell the series apart. With `by_name`, each name is one series instead: it has
    all lines with that label, and the value "".

    Raises:
        RequestError: the result is too large.
    """
    points = defaultdict[Labels, list[tuple[int, float]]](list)
    total = 0
    for time_ms, vector in _sizes(source, query, names, periods):
        sizes = _by_name(source, vector) if by_name else vector
        ranked = sorted(sizes, key=lambda labels: (-sizes[labels], sorted(labels)))[:limit]
        total += len(ranked)
        if total > POINTS:
            raise RequestError(f"the volumes have over {POINTS:,} points; choose a longer step or a lower limit")
        source.memory.add(POINT_BYTES * len(ranked))
        for labels in source.paced(ranked):
            points[labels].append((time_ms, sizes[labels]))
    ordered = sorted(points, key=lambda labels: (-points[labels][0][1], sorted(labels)))
    return [Series(dict(sorted(labels)), points[labels]) for labels in ordered]


def having(query: LogQuery, names: Sequence[str]) -> LogQuery:
    """A selector that also requires each of some labels, unless it has a condition on that label already."""
    tested = {matcher.label for matcher in query.selector}
    return LogQuery((*query.selector, *(LabelMatcher(name, "!=", "") for name in names if name not in tested)))


def estimate(source: LogSource, query: LogQuery, after: str, before: str) -> Estimate:
    """Grafana asks for this while a query is being typed. So it reads the labels, but only a sample of the texts."""
    pipeline = LogPipeline(query, source.labels)
    [[lines]] = source.rows(pipeline.translation.search, after, before, LINE_COUNT)
    if not lines:
        return Estimate(0, 0, 0)
    sizes: dict[str, int] = {}
    for newest_first in (False, True):
        scan = LineScanner(source, pipeline).scan(after, before, SAMPLED_LINES, newest_first=newest_first)
        with closing(scan):
            sizes |= {message_id: len(line.text.encode()) for message_id, line in islice(scan, SAMPLED_LINES)}
    size = lines * sum(sizes.values()) // len(sizes) if sizes else 0
    return Estimate(len(label_lists.streams(source, [query], after, before)), lines, size)


def _period(start_ms: int, end_ms: int) -> Periods:
    return Periods(range(end_ms, end_ms + 1), end_ms - start_ms)


def _sizes(
    source: LogSource, query: LogQuery, names: Collection[str], periods: Sequence[Periods]
) -> Iterator[tuple[int, dict[Labels, float]]]:
    """The time of each period, and the bytes of its series.

    As in Loki, the last period has the time of its end, and each other one that of its last millisecond.
    """
    for ends_ms, length_ms in periods:
        function = RangeFunction(RangeAggregation("bytes_over_time", query, length_ms), Grid(ends_ms), source)
        for end_ms, vector in source.paced(zip(ends_ms, function.vectors(names), strict=True)):
            yield end_ms if end_ms == periods[-1].ends_ms[-1] else end_ms - 1, vector


def _by_name(source: LogSource, sizes: dict[Labels, float]) -> dict[Labels, float]:
    totals = defaultdict[Labels, float](float)
    for labels, size in source.paced(sizes.items()):
        for name, _ in labels:
            totals[frozenset([(name, "")])] += size
    return totals
