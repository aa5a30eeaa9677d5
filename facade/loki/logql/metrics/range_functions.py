"""Evaluates a LogQL range function, such as `rate({app="web"}[5m])`, at each point in time of a query.

Usually the nodes aggregate the lines into a table of time buckets (see `node_aggregation_plans`). If the function's
windows do not overlap, each window is one bucket. Otherwise the facade slides a window over the buckets. The facade
reads the lines themselves only if the query needs a *formatted* value, which only it can compute, such as the result of
a template.

A *sample* is a time, a series, a number and a weight. A *vector* has the value of each series at one point. A *pushed*
record came through Loki's API, and all others came through *other routes*.
"""

import json
import math
import sys
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from common.errors import QuerySizeError, RequestError, TableLimitError
from common.query import functions
from common.query.functions.base import StateAggregate, is_huge
from common.query.hints.result_warnings import Caveats
from common.query.labels.host_pod_file_labels import Origin
from common.query.labels.loki_labels import DETECTED_LEVEL
from common.query.loki import filters_to_conditions, label_value_parsing
from common.query.loki.logql_syntax_tree import Drop, LabelFilter, LogQuery, names_in
from common.query.loki.pushed_line_expressions import Asked, series_key
from common.query.loki.run_pipeline_on_line import ERROR, LabelledLine
from common.query.pipelines.expressions import Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.values import number_and_unit_parsing
from facade.loki.logql import query_warnings
from facade.loki.logql.fetch_log_lines import LABEL_BYTES, LineScanner, check_formatted
from facade.loki.logql.metric_syntax_tree import LabelGrouping, RangeAggregation
from facade.loki.logql.metrics import node_aggregation_plans, sliding_window
from facade.loki.logql.metrics.sliding_window import Sample
from facade.loki.logql.metrics.time_grid import Grid, millisecond_of
from facade.loki.logql.metrics.vector_aggregations import INNER_SERIES, Labels, Vector
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.pipeline import StoredLine
from facade.loki.logql.query_memory import LogqlMemory
from facade.loki.logql.translate_to_search import Derived

SERIES_LABELS = 60  # A series has at most this many labels. Its table needs four more columns.
SERIES_BYTES = 600  # A series takes this much memory in all vectors and windows together, without its labels.

# The aggregate that each range function computes from the numbers of its lines. Without numbers, it counts the lines.
_FUNCTIONS: dict[str, str] = {
    "bytes_over_time": "sum",
    "bytes_rate": "sum",
    "sum_over_time": "sum",
    "avg_over_time": "mean",
    "min_over_time": "min",
    "max_over_time": "max",
    "quantile_over_time": "quantile",
    "stddev_over_time": "stddev",
    "stdvar_over_time": "variance",
    "first_over_time": "first",
    "last_over_time": "last",
    "rate": "sum",
    "absent_over_time": "max",  # any result shows that a window has a number
}
_OF_BYTES = ("bytes_over_time", "bytes_rate")
_QUANTITY_BY_UNIT = {"": Asked.NUMBER, "seconds": Asked.DURATION, "bytes": Asked.SIZE}  # by the unit of an `unwrap`


class RangeFunction:
    """Evaluates one range function. With `sketches`, quantiles over overlapping windows are approximated."""

    def __init__(self, query: RangeAggregation, grid: Grid, source: LogSource, *, sketches: bool = False) -> None:
        """Work out the time window of each point of the grid, translate the log query, and choose the aggregate."""
        self._sketches = sketches
        self._query = query
        self._source = source
        self._windows = grid.windows(query.range_ms, query.offset_ms)
        self._pipeline = source.pipeline(query.log)
        self._translation = self._pipeline.translation

        # Map the LogQL function to an aggregate of our table queries, such as `avg_over_time` to `mean`. It applies to
        # the label after `unwrap`, or to the size of each line. With neither, the function counts lines.
        has_numbers = query.unwrap or query.function in _OF_BYTES
        self._function = _FUNCTIONS[query.function] if has_numbers else "count"
        self._parameter = "" if query.quantile is None else repr(query.quantile)
        self._aggregate = functions.aggregates()[self._function](self._parameter)
        self._unwrap_label = query.unwrap.label if query.unwrap else ""

    def absorbs(self, aggregation: str) -> bool:
        """Check whether an outer aggregation can be replaced by grouping this function's lines more coarsely.

        That is so if the aggregation is the very way in which the function's partial results are merged: a `sum` of
        counts is a count, and a `max` of maxima is a maximum. It is not for a mean, or for the first or last value.
        """
        if not isinstance(self._aggregate, StateAggregate) or self._aggregate.partial or self._aggregate.picks_row:
            return False
        return set(self._aggregate.merges.values()) == {aggregation}

    def vectors(self, named: set[str], grouping: LabelGrouping | None) -> Iterator[Vector]:
        """Evaluate the function at each point in time, and yield a *vector* for each: the value of each series.

        With `by (...)` as the `grouping`, only those labels tell the series apart. Otherwise all labels do, and also
        the fields in `named`, which an enclosing expression refers to.
        """
        series = _SeriesLabels(self._identity(named, grouping), self._source.memory)
        if len(series.identity.names) > SERIES_LABELS:
            raise RequestError(f"a series has over {SERIES_LABELS} labels; name fewer, such as sum by (host) (…)")

        # Unless the query groups by `__error__`, leave out the lines whose values a filter cannot convert.
        if ERROR not in series.identity.names:
            self._leave_out_errors()

        # Add warnings about likely mistakes in the query.
        referenced_labels = {*named, *(grouping.labels if grouping else ()), self._unwrap_label} - {""}
        finder = query_warnings.HintFinder(self._source, self._query.log, *self._windows.bounds())
        finder.check(referenced_labels, counts_bytes=self._query.function in _OF_BYTES)

        # A rate is the total of its window divided by the window's length.
        vectors = self._totals(series)
        if self._query.function not in ("rate", "bytes_rate"):
            return vectors
        seconds = self._query.range_ms / 1_000
        return ({series: total / seconds for series, total in vector.items()} for vector in vectors)

    def _identity(self, named: set[str], grouping: LabelGrouping | None) -> "_Identity":
        """Decide which labels tell the series apart: those listed in `by`, or else all but those in `without`.

        `named` are further labels that an enclosing expression refers to.
        """
        has_by = grouping and not grouping.without
        wanted = set(grouping.labels) if grouping and has_by else named
        # Grafana's Explore groups by both `level` and `detected_level`, and prefers `level`. In a record that was not
        # pushed through Loki's API, that may be a raw value such as pino's "30". So it is hidden there.
        only_pushed = {"level"} if DETECTED_LEVEL in wanted else set()
        if has_by:
            return _Identity(sorted(wanted), only_pushed, {})

        # Without `by`, the labels are those of the stream, those that stages create, and the named ones, except for any
        # that `without` or a stage removes.
        without = set(grouping.labels if grouping else ())
        default_labels = {*self._source.labels, *self._translation.created}
        default_labels.discard(self._unwrap_label)  # The unwrapped label is the value.
        candidates = sorted((default_labels | named) - without)
        names = [name for name in candidates if self._translation.source(name) is not Derived.ABSENT]

        # Labels that only the collector adds, such as the file's name, are ignored unless the query names them.
        # Otherwise each rotated file or new pod would start a new series. `origins` says how to read such a label.
        unnamed = set(names).difference(named, self._translation.created)
        origins = {name: self._translation.origin_of_unnamed(name) for name in unnamed}
        # As in Loki, `without` also removes the labels that are empty.
        return _Identity(
            names,
            only_pushed,
            origins,
            has_all_labels=True,
            without=(*without, self._unwrap_label),
            keeps_empty=not grouping,
        )

    def _leave_out_errors(self) -> None:
        """Make label filters drop lines with unconvertible values, unless the query tests or drops `__error__`.

        Loki would fail the whole query for such a line.
        """
        log = self._query.log

        # Collect the labels that the query filters on, and those that it drops.
        tested: set[str] = set()
        dropped: set[str] = set()
        for stage in log.stages:
            if isinstance(stage, LabelFilter):
                tested.update(test.label for test in filters_to_conditions.tests_in(stage))
            elif isinstance(stage, Drop):
                dropped.update(names_in(stage.labels))
        handles_errors = ERROR in tested or ERROR in dropped
        if not tested or handles_errors:
            return

        # Translate the query again, with strict filters.
        stages = (
            filters_to_conditions.strict(stage) if isinstance(stage, LabelFilter) else stage for stage in log.stages
        )
        self._pipeline = self._source.pipeline(LogQuery(log.selector, tuple(stages)))
        self._translation = self._pipeline.translation

    def _totals(self, series: "_SeriesLabels") -> Iterator[Vector]:
        """Return an iterator over the aggregate of each series in each window, computed in the cheapest correct way.

        1. If the windows do not overlap, the nodes compute the final results.
        2. If they do, the nodes aggregate short time buckets, and the facade slides the window over those.
        3. If the query needs a value that only the facade can compute (a *formatted* one, such as the result of a
           template), the facade reads all lines itself.
        """
        translation = self._translation
        measured = self._measured()
        subjects = self._grouping_subjects(series.identity)
        keys = [Value(subject) for subject in subjects if subject]

        # If the nodes cannot compute the number, a label or a filter, the facade must read the lines themselves.
        has_formatted_label = len(keys) < len(subjects)
        if isinstance(measured, Derived) or has_formatted_label or not translation.is_exact:
            return self._slide(self._samples_of_lines(series))

        # If the windows do not overlap, the nodes' table has the final results.
        if not self._windows.overlap:
            plan = node_aggregation_plans.results(self._windows, keys, measured, self._function, self._parameter)
            return self._by_window(self._samples_of_table(series, plan))

        # Otherwise it has partial results, which the facade merges for each window.
        if self._sketches and self._query.quantile is not None:
            self._note_approximate()
            plan = node_aggregation_plans.sketches(self._windows, keys, measured)
        else:
            plan = node_aggregation_plans.partials(self._windows, keys, measured, self._aggregate)
        return self._slide(self._samples_of_table(series, plan))

    def _grouping_subjects(self, identity: "_Identity") -> list[str | None]:
        """Return the expressions by which the nodes group lines into series: one for each label in `identity.names`.

        An item is None if only the facade can compute that label.

        Lines that were *pushed* through Loki's API may have any labels. With `identity.has_all_labels`, they are
        therefore grouped by one extra expression at the end, which has all their labels, and not by the single labels.
        """
        subjects: list[str | None] = [
            self._translation.key(
                name,
                of_pushed=not identity.has_all_labels,
                of_others=name not in identity.only_pushed,
                origin=identity.origins.get(name),
            )
            for name in identity.names
        ]
        if identity.has_all_labels:
            subjects.append(self._translation.key_of_all_labels(identity.without, keeps_empty=identity.keeps_empty))
        return subjects

    def _measured(self) -> Value | Derived | None:
        """Return the expression by which the nodes get the number to aggregate from each line.

        That is the label after `unwrap`, or else the line's length in bytes. Return None if the lines are only counted,
        and Derived.FORMATTED if only the facade can compute the number, as after a `line_format` with a template.
        """
        if self._function == "count":
            return None
        unwrap = self._query.unwrap
        if unwrap:
            subject = self._translation.subject(unwrap.label, _QUANTITY_BY_UNIT[unwrap.unit])
            return Value(subject, unwrap.unit) if subject else Derived.FORMATTED
        subject = self._translation.line_subject()
        return Value(subject, "length") if subject else Derived.FORMATTED

    def _by_window(self, samples: Iterator[Sample]) -> Iterator[Vector]:
        """Group sorted samples into one vector for each window. Windows must not overlap, so samples are final."""
        sample = next(samples, None)
        for start_ms in self._windows.starts_ms:
            vector = Vector()
            while sample:
                time_ms, labels, number, _weight = sample
                if time_ms != start_ms:
                    break
                vector[labels] = number
                sample = next(samples, None)
            yield vector

    def _slide(self, samples: Iterator[Sample]) -> Iterator[Vector]:
        """Aggregate samples over a sliding window, and yield a vector for each window."""
        source = self._source
        return sliding_window.slide(
            samples,
            self._windows,
            self._aggregate,
            source.paced,
            add_memory=source.memory.add,
            note_approximate=self._note_approximate,
        )

    def _note_approximate(self) -> None:
        """Make the response warn that this function, such as `quantile_over_time(took)`, is only estimated."""
        function = self._query.function
        call = f"{function}({self._unwrap_label})" if self._unwrap_label else function
        self._source.caveats.approximate.add(call)

    def _copy_caveats(self, table_caveats: Caveats) -> None:
        """Pass the warnings about the nodes' table on to the response: skipped values, and an approximate result.

        Values are skipped if they are not numbers. The response reports them under the query's label, not the column.
        """
        for column, skipped_count in table_caveats.skipped.items():
            self._source.caveats.skip(self._unwrap_label, skipped_count, table_caveats.examples[column])
        # "number" is the column with the function's result. For overlapping windows it may hold only partial results,
        # such as the sums for a mean. The code that merges those then decides whether the result is approximate.
        has_partial_results = self._windows.overlap and self._aggregate.partial
        if "number" in table_caveats.approximate and not has_partial_results:
            self._note_approximate()

    def _samples_of_table(self, series: "_SeriesLabels", plan: Plan) -> Iterator[Sample]:
        """Run a table query on the nodes, and yield each row as a sample: (time in ms, labels, number, weight).

        A row aggregates one series in one *bucket*, which is the time between two edges of windows. Its weight is the
        number of lines that it stands for. Buckets outside all windows are skipped.
        """
        starts_ms, length_ms, _ = self._windows
        # A row is: the start of its bucket, the values of the labels, the number, and its weight.
        label_columns = slice(1, 1 + series.identity.width)
        try:
            for row in self._source.rows(self._translation.search, *self._windows.bounds(), plan, self._copy_caveats):
                # With a single window there is only one bucket, for which the nodes give the start 0.
                bucket_ms = row[0] if len(starts_ms) > 1 else starts_ms[0]
                # If the windows are shorter than the step, some buckets lie in the gaps between them.
                is_in_window = (bucket_ms - starts_ms.start) % starts_ms.step < length_ms
                if is_in_window:
                    number, weight = row[-2:]
                    if number is None:  # a sum has overflowed
                        number = math.nan
                    yield bucket_ms, series[row[label_columns]], number, weight
        except TableLimitError as error:  # its own message gives advice for our table queries, not for LogQL
            advice = "choose a longer step, a shorter range, or fewer labels, such as sum by (host) (…)"
            raise QuerySizeError(f"the series of {self._query.function} have too many points; {advice}") from error

    def _samples_of_lines(self, series: "_SeriesLabels") -> Iterator[Sample]:
        """Read the lines in the facade, and yield a sample for each: (time in ms, labels, number, the weight 1).

        The nodes count them first, so that too many are refused before any is read.
        """
        after, before = self._windows.bounds()
        [[matches]] = self._source.rows(self._translation.search, after, before, node_aggregation_plans.LINE_COUNT)
        check_formatted(matches)
        adds_up_sizes = self._query.function in _OF_BYTES
        for message_id, line, counts in LineScanner(self._source, self._pipeline).scan(after, before):
            number = self._number_of(line) if counts or adds_up_sizes else None
            if number is not None:
                yield millisecond_of(message_id), series[series.identity.values_of(line)], number, 1

    def _number_of(self, line: LabelledLine) -> float | None:
        """The sample value of a line, or None if it has none. Records skipped and approximate values as caveats."""
        # Without `unwrap`, a line counts as 1, or as its size in bytes.
        if not self._query.unwrap:
            return 1 if self._function == "count" else len(line.text.encode())

        # Read the label as a number, a duration or a size. A line that was pushed through Loki's API (no StoredLine)
        # follows Loki's rules for spelling those, so its value is converted to our spelling first.
        text = line.value(self._unwrap_label)
        quantity = _QUANTITY_BY_UNIT[self._query.unwrap.unit]
        if not isinstance(line, StoredLine):
            text = label_value_parsing.respelled(quantity, text) or ""
        number = number_and_unit_parsing.READERS[quantity](text)
        if number is None or not math.isfinite(number):
            if text:  # in LogQL, an empty label is absent
                self._source.caveats.skip(self._unwrap_label, 1, text)
            return None
        if is_huge(number):
            self._note_approximate()
        return number


class _Identity(NamedTuple):
    """Describes which values identify a series of a range function.

    Attributes:
        names: the names of the labels.
        only_pushed: those of them that are left out for records of other routes.
        origins: the result of `Translation.origin_of_unnamed` for the labels that the query does not name.
        has_all_labels: a pushed line is identified by all its labels instead, as one further value from `series_key`.
        without, keeps_empty: the labels to leave out of that value, and whether empty ones stay in it.
    """

    names: Sequence[str]
    only_pushed: set[str]
    origins: dict[str, Origin | None]
    has_all_labels: bool = False
    without: tuple[str, ...] = ()
    keeps_empty: bool = True

    @property
    def width(self) -> int:
        """The number of values."""
        return len(self.names) + 1 if self.has_all_labels else len(self.names)

    def values_of(self, line: LabelledLine) -> tuple[str | None, ...]:
        """Return the values that identify a line's series, exactly as a row of the nodes' table would have them.

        There is one for each of `names`, or None where the label is absent. With `has_all_labels` there is one more. A
        line that was pushed through Loki's API then has all its labels there as JSON, and None in the others:

            any other line (a StoredLine)    ("web", "db-1", None)
            a pushed line                    (None, None, '{"app":"web","host":"db-1"}')
        """
        if isinstance(line, StoredLine):
            values = [
                None if name in self.only_pushed else line.key(name, self.origins.get(name)) for name in self.names
            ]
            return (*values, None) if self.has_all_labels else tuple(values)
        if not self.has_all_labels:
            return tuple(map(line.get, self.names))
        labels = {name: value for name, value in line.labels.items() if name not in self.without}
        absent_values = [None] * len(self.names)
        return (*absent_values, series_key(labels, keeps_empty=self.keeps_empty))

    def labels_of(self, values: tuple[str | None, ...]) -> dict[str, str]:
        """The labels of the series with these values. For a pushed line, the last value has them all, as JSON."""
        if self.has_all_labels and values[-1]:
            labels: dict[str, str] = json.loads(values[-1])
            return labels
        return {name: value for name, value in zip(self.names, values, strict=False) if value is not None}


class _SeriesLabels(dict[tuple[str | None, ...], Labels]):
    """The labels of each series by their values, so that all its samples share one object."""

    def __init__(self, identity: _Identity, memory: LogqlMemory) -> None:
        self.identity = identity
        self._memory = memory

    def __missing__(self, values: tuple[str | None, ...]) -> Labels:
        """Build and remember the labels of a new series. Raises RequestError if there are too many series."""
        if len(self) == INNER_SERIES:
            advice = "add a filter, or name fewer labels, such as sum by (host) (…)"
            raise RequestError(f"a range function has over {INNER_SERIES:,} series; {advice}")
        labels = self.identity.labels_of(values)
        self._memory.add(SERIES_BYTES + sum(LABEL_BYTES + sys.getsizeof(value) for value in labels.values()))
        self[values] = frozenset(labels.items())
        return self[values]
