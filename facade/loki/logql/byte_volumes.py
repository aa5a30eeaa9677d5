"""Measures how many bytes the lines of a selector take, for Loki's `index/volume` and `index/stats` routes."""

import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import NamedTuple

from common import ids
from common.errors import RequestError, TableLimitError
from common.query.loki.logql_syntax_tree import LabelMatcher, LogQuery
from common.query.loki.pushed_line_expressions import Asked, PushReading
from common.query.pipelines.column_types import TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from facade.loki.logql import label_lists
from facade.loki.logql.fetch_log_lines import LABEL_BYTES, LineScanner
from facade.loki.logql.metrics.evaluation import POINT_BYTES, Series
from facade.loki.logql.metrics.node_aggregation_plans import LINE_COUNT
from facade.loki.logql.metrics.range_functions import SERIES_LABELS
from facade.loki.logql.metrics.time_grid import Grid
from facade.loki.logql.metrics.vector_aggregations import Labels
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.translate_to_search import REBUILT_LINE, either, selected_subject

SAMPLED_LINES = 100  # The mean size of a line is estimated from this many lines at each end of the range.

_FEWER = "name fewer labels, such as targetLabels=job"


class Periods(NamedTuple):
    """A time range without its end, in milliseconds. Unless `step_ms` is 0, it is cut at each multiple of that."""

    start_ms: int
    end_ms: int
    step_ms: int = 0

    def time_ms(self, step_start_ms: int) -> int:
        """As in Loki, the last period is stamped with its end, and every other with its last millisecond."""
        if self.step_ms and step_start_ms + self.step_ms < self.end_ms:
            return step_start_ms + self.step_ms - 1
        return self.end_ms

    def bounds(self) -> tuple[str, str]:
        """The ids `after` and `before`."""
        return ids.previous(ids.first_id(self.start_ms)), ids.first_id(self.end_ms)


class Estimate(NamedTuple):
    """The size of a selection. `size` is in bytes, and only it is estimated."""

    streams: int
    lines: int
    size: int


def largest(
    source: LogSource, query: LogQuery, targets: Collection[str], periods: Periods, limit: int, *, by_name: bool
) -> list[Series]:
    """Return the `limit` largest series of each period with their sizes in bytes, ordered by their first size.

    The labels in `targets` tell the series apart, or else those in the selector, or else all labels. With `by_name`,
    there is one series for each label name instead. It covers all lines that have this label, and has "" as its value.

    Raises:
        RequestError: the result is too large.
    """
    # Choose the labels that tell the series apart.
    selected = {matcher.label for matcher in query.selector}
    if targets:
        names = sorted(set(targets))
        # Only lines that have every target label count.
        required = (LabelMatcher(name, "!=", "") for name in names if name not in selected)
        query = LogQuery((*query.selector, *required))
    elif selected and not by_name:
        names = sorted(selected)
    else:
        names = label_lists.names(source, query, *periods.bounds())

    # Add up the bytes of each series in each period. With `by_name`, a row counts once for each of its labels.
    sizes_by_time = defaultdict[int, dict[Labels, float]](dict)
    for time_ms, labels, size in _sizes(source, query, names, periods):
        sizes = sizes_by_time[time_ms]
        series_of_row = [frozenset([(name, "")]) for name, _ in labels] if by_name else [labels]
        for series in series_of_row:
            sizes[series] = sizes.get(series, 0.0) + size

    return _largest_of_each_period(source, sizes_by_time, limit)


def _largest_of_each_period(
    source: LogSource, sizes_by_time: dict[int, dict[Labels, float]], limit: int
) -> list[Series]:
    """Turn the bytes per period and label set into time series, keeping the `limit` largest of each period.

    A series has a point (time, bytes) for each period in which it is among the largest. The series are sorted by the
    size of their first point, largest first. `source.paced` only lets other requests run during a long loop.
    """
    points = defaultdict[Labels, list[tuple[int, float]]](list)
    for time_ms, sizes in source.paced(sorted(sizes_by_time.items())):
        # Sort by size, the largest first. Equal sizes are ordered by their labels.
        ranked = sorted((-size, sorted(labels), labels) for labels, size in source.paced(sizes.items()))
        for _negated_size, _sorted_labels, labels in ranked[:limit]:
            points[labels].append((time_ms, sizes[labels]))

    def largest_first(labels: Labels) -> tuple[float, list[tuple[str, str]]]:
        _time_ms, first_size = points[labels][0]
        return -first_size, sorted(labels)

    ordered = sorted(points, key=largest_first)
    return [Series(dict(sorted(labels)), points[labels]) for labels in source.paced(ordered)]


def estimate(source: LogSource, query: LogQuery, after: str, before: str) -> Estimate:
    """Count the streams and lines of a query, and estimate their bytes from the oldest and the newest lines.

    Grafana asks for this while a query is being typed, so it must not read all texts.
    """
    pipeline = source.pipeline(query)
    [[line_count]] = source.rows(pipeline.translation.search, after, before, LINE_COUNT)
    if not line_count:
        return Estimate(0, 0, 0)

    # Measure some lines at each end of the range. They are keyed by id, so that a line at both ends counts once.
    sample: dict[str, tuple[int, bool]] = {}
    for newest_first in (False, True):
        scan = LineScanner(source, pipeline).scan(after, before, SAMPLED_LINES, newest_first=newest_first)
        with closing(scan):
            sample |= {entry.id: (len(entry.line.text.encode()), entry.counts) for entry in islice(scan, SAMPLED_LINES)}

    # A long line counts once, with the size of all its parts.
    sampled_bytes = sum(size for size, _ in sample.values())
    sampled_lines = sum(counts for _, counts in sample.values())
    total_bytes = line_count * sampled_bytes // max(sampled_lines, 1)
    return Estimate(len(label_lists.streams(source, [query], after, before)), line_count, total_bytes)


def _sizes(
    source: LogSource, query: LogQuery, names: Sequence[str], periods: Periods
) -> Iterator[tuple[int, Labels, int]]:
    """Yield (time, labels, bytes) for each period and each combination of values of the labels in `names`.

    Unlike the window of a range function, a period includes its start.
    """
    if len(names) > SERIES_LABELS:
        raise RequestError(f"a volume has over {SERIES_LABELS} labels; {_FEWER}")

    plan = _plan_of_sizes(names, periods)
    try:
        # A row has the value of each label, then the start of its period if there are steps, and last the bytes.
        for *values, size in source.rows(source.pipeline(query).translation.search, *periods.bounds(), plan):
            time_ms = periods.time_ms(values.pop() if periods.step_ms else 0)
            source.memory.add(POINT_BYTES + sum(LABEL_BYTES + sys.getsizeof(value) for value in values))
            if size:
                labels = frozenset((name, value) for name, value in zip(names, values, strict=True) if value)
                yield time_ms, labels, size
    except TableLimitError as error:  # its own message gives advice for our table queries, not for LogQL
        raise RequestError(f"the volumes have too many points; choose a longer step, or {_FEWER}") from error


def _plan_of_sizes(label_names: Sequence[str], periods: Periods) -> Plan:
    """Build the table query that sums the bytes of lines, grouped by some labels.

    A row has the value of each label, then the start of its period if `periods` has a step, and last the bytes.
    """
    by_labels = tuple(Dimension(f"key{index}", Value(selected_subject(name))) for index, name in enumerate(label_names))
    # The nodes evaluate `pushed` for a record that came through Loki's API, and `stored` for any other.
    line_text = either(stored=REBUILT_LINE, pushed=PushReading(Asked.LINE))
    sum_of_bytes = (Aggregate("size", "sum", Value(line_text, "length")),)
    if not periods.step_ms:
        return Plan((Stats(sum_of_bytes, by_labels),))
    Grid.covering(*periods)  # This is called only because it raises an error for too many steps.
    stats = Stats(sum_of_bytes, (*by_labels, Dimension("start", Value(TIME))))
    start_to_milliseconds = Math("start", Value("start"))
    # With the phase 0, the periods start at the multiples of the step, in UTC.
    return Plan((stats, start_to_milliseconds), periods.step_ms, phases_ms=(0,))
