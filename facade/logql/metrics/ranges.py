"""Evaluates a range function, such as `rate({app="web"}[5m])`.

If its windows do not overlap, each is one bucket of a table (see `plans`). Otherwise a window slides over the buckets.
Only a value that the pipeline formats makes the facade read the lines themselves.
"""

import json
import math
import sys
from collections.abc import Iterator, Sequence

from common.errors import QuerySizeError, RequestError, TableLimitError
from common.query import functions, quantities
from common.query.caveats import Caveats
from common.query.expressions import Value
from common.query.functions.base import StateAggregate, is_huge
from common.query.labels import DETECTED_LEVEL
from common.query.loki import conversions, filters
from common.query.loki.line import ERROR, FILTER_ERROR, LabelledLine
from common.query.loki.readings import Asked, encode_series
from common.query.loki.stages import LabelFilter, LabelMatcher, LogQuery, NumberFilter
from common.query.plan import Plan
from facade.logql import hints
from facade.logql.lines import LABEL_BYTES, LineScanner, check_formatted
from facade.logql.metrics import plans, sliding
from facade.logql.metrics.grid import Grid, millisecond_of
from facade.logql.metrics.sliding import Sample
from facade.logql.metrics.vectors import INNER_SERIES, Labels, Vector
from facade.logql.pipeline import LogPipeline, StoredLine
from facade.logql.source import LogSource
from facade.logql.syntax import LabelGrouping, RangeAggregation
from facade.logql.translation import Derived
from facade.memory import LogqlMemory

SERIES_LABELS = 60  # limit on the labels of a series; a table needs four more columns
SERIES_BYTES = 600  # the objects of a series in all vectors and windows, without its labels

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
_KINDS = {"": Asked.NUMBER, "seconds": Asked.DURATION, "bytes": Asked.SIZE}  # by the unit of an `unwrap`


class RangeFunction:
    """One range function of a query. If it `sketches`, the nodes merge the close numbers of a sliding quantile."""

    def __init__(self, query: RangeAggregation, grid: Grid, source: LogSource, *, sketches: bool = False) -> None:
        self._sketches = sketches
        self._query, self._source = query, source
        self._windows = grid.windows(query.range_ms, query.offset_ms)
        self._pipeline = LogPipeline(query.log, source.labels)
        self._translation = self._pipeline.translation
        has_numbers = query.unwrap or query.function in ("bytes_over_time", "bytes_rate")
        self._function = _FUNCTIONS[query.function] if has_numbers else "count"
        self._parameter = "" if query.quantile is None else repr(query.quantile)
        self._aggregate = functions.aggregates()[self._function](self._parameter)
        self._label = query.unwrap.label if query.unwrap else ""

    def absorbs(self, aggregation: str) -> bool:
        """True if aggregating its series gives the same as joining their lines, as for a sum of counts."""
        if not isinstance(self._aggregate, StateAggregate) or self._aggregate.partial or self._aggregate.picks_row:
            return False
        return set(self._aggregate.merges.values()) == {aggregation}

    def vectors(self, named: set[str], grouping: LabelGrouping | None) -> Iterator[Vector]:
        """The vector of each point. Unless `by` names them, a series has all its labels and the `named` fields."""
        if grouping and not grouping.without:
            series = _SeriesLabels(sorted(grouping.labels), None, self._source.memory)
        else:
            without = set(grouping.labels if grouping else ())
            created = {*self._source.labels, *self._translation.created} - {self._label}
            names = [
                name
                for name in sorted((created | named) - without)
                if self._translation.source(name) is not Derived.ABSENT
            ]
            series = _SeriesLabels(names, without | {self._label}, self._source.memory)
            series.keeps_empty = not grouping  # as in Loki
        if len(series.names) > SERIES_LABELS:
            raise RequestError(f"a series has over {SERIES_LABELS} labels; name fewer, such as sum by (host) (…)")
        if DETECTED_LEVEL in series.names:
            # Explore asks for both, and prefers `level`. In other records, that is a field such as pino's "30".
            series.only_pushed = {"level"}
        if ERROR not in series.names:
            self._leave_out_errors()
        vectors = self._totals(series)
        if self._query.function not in ("rate", "bytes_rate"):
            return vectors
        seconds = self._query.range_ms / 1_000
        return ({series: total / seconds for series, total in vector.items()} for vector in vectors)

    def _leave_out_errors(self) -> None:
        """A pushed line passes a comparison that cannot read its value. Loki refuses to count it; we skip it."""
        log = self._query.log
        tests = [test for stage in log.stages if isinstance(stage, LabelFilter) for test in filters.tests_in(stage)]
        if any(isinstance(test, NumberFilter) for test in tests) and all(test.label != ERROR for test in tests):
            stages = (*log.stages, LabelMatcher(ERROR, "!=", FILTER_ERROR))
            self._pipeline = LogPipeline(LogQuery(log.selector, stages), self._source.labels)
            self._translation = self._pipeline.translation

    def _totals(self, series: "_SeriesLabels") -> Iterator[Vector]:
        translation, measured = self._translation, self._measured()
        is_whole = series.without is not None
        subjects = [
            translation.key(name, of_pushed=not is_whole, of_others=name not in series.only_pushed)
            for name in series.names
        ]
        if series.without is not None:
            subjects.append(translation.key_of_all_labels(series.without, keeps_empty=series.keeps_empty))
        keys = [Value(subject) for subject in subjects if subject]
        if isinstance(measured, Derived) or len(keys) < len(subjects) or not translation.is_exact:
            return self._slide(self._samples_of_lines(series))

        if not self._windows.overlap:
            plan = plans.results(self._windows, keys, measured, self._function, self._parameter)
            return self._by_window(self._samples_of_table(series, plan))
        if self._sketches and self._query.quantile is not None:
            self._mark_approximate()
            plan = plans.sketches(self._windows, keys, measured)
        else:
            plan = plans.partials(self._windows, keys, measured, self._aggregate)
        return self._slide(self._samples_of_table(series, plan))

    def _measured(self) -> Value | Derived | None:
        """The number that a line contributes; None if lines are counted."""
        if self._function == "count":
            return None
        unwrap = self._query.unwrap
        subject = (
            self._translation.subject(unwrap.label, _KINDS[unwrap.unit]) if unwrap else self._translation.line_subject()
        )
        return Value(subject, unwrap.unit if unwrap else "length") if subject else Derived.FORMATTED

    def _by_window(self, samples: Iterator[Sample]) -> Iterator[Vector]:
        """The vectors of windows that are one bucket each."""
        sample = next(samples, None)
        for start_ms in self._windows.starts_ms:
            vector = Vector()
            while sample and sample[0] == start_ms:
                vector[sample[1]] = sample[2]
                sample = next(samples, None)
            yield vector

    def _slide(self, samples: Iterator[Sample]) -> Iterator[Vector]:
        source = self._source
        return sliding.slide(
            samples,
            self._windows,
            self._aggregate,
            source.paced,
            add_memory=source.memory.add,
            mark_approximate=self._mark_approximate,
        )

    def _mark_approximate(self) -> None:
        name = self._query.function
        self._source.caveats.approximate.add(f"{name}({self._label})" if self._label else name)

    def _pass_on(self, caveats: Caveats) -> None:
        """Give the caveats of a table the names that the query has."""
        for column, values in caveats.skipped.items():
            self._source.caveats.skip(self._label, values, caveats.examples[column])
        # What makes the partial sums of a mean approximate need not make the mean so. Its accumulator decides.
        is_partial = self._windows.overlap and self._aggregate.partial
        if "number" in caveats.approximate and not is_partial:
            self._mark_approximate()

    def _samples_of_table(self, series: "_SeriesLabels", plan: Plan) -> Iterator[Sample]:
        """A sample for each series and bucket, except for the buckets between windows."""
        starts_ms, length_ms, _ = self._windows
        labels = slice(1, 1 + len(series.names) + (series.without is not None))
        is_empty = True
        try:
            for row in self._source.rows(self._translation.search, *self._windows.bounds(), plan, self._pass_on):
                is_empty = False
                if (row[0] - starts_ms.start) % starts_ms.step < length_ms:
                    number = math.nan if row[-2] is None else row[-2]  # a sum has overflowed
                    yield row[0], series[row[labels]], number, row[-1]
        except TableLimitError as error:  # its advice is in the language of tables
            advice = "choose a longer step, a shorter range, or fewer labels, such as sum by (host) (…)"
            raise QuerySizeError(f"the series of {self._query.function} have too many points; {advice}") from error
        if is_empty:
            hints.explain_empty(self._source, self._query.log, *self._windows.bounds())

    def _samples_of_lines(self, series: "_SeriesLabels") -> Iterator[Sample]:
        """A sample for each line. The lines are counted first, so that too many are refused at once."""
        after, before = self._windows.bounds()
        [[matches]] = self._source.rows(self._translation.search, after, before, plans.LINE_COUNT)
        check_formatted(matches)
        for message_id, line in LineScanner(self._source, self._pipeline).scan(after, before):
            if (number := self._number_of(line)) is not None:
                yield millisecond_of(message_id), series.of_line(line), number, 1

    def _number_of(self, line: LabelledLine) -> float | None:
        """What a line contributes, with the caveats that a table would have; None if it has no number."""
        if not self._query.unwrap:
            return 1 if self._function == "count" else len(line.text.encode())
        text = line.value(self._label)
        kind = _KINDS[self._query.unwrap.unit]
        if not isinstance(line, StoredLine):
            text = conversions.respelled(kind, text) or ""
        number = quantities.READERS[kind](text)
        if number is None or not math.isfinite(number):
            if text:  # in LogQL, an empty label is absent
                self._source.caveats.skip(self._label, 1, text)
            return None
        if is_huge(number):
            self._mark_approximate()
        return number


class _SeriesLabels(dict[tuple[str | None, ...], Labels]):
    """The labels of each series by their values, so that all its samples share one object.

    Attributes:
        names: of the labels.
        without: unless it is None, a pushed line has all its labels instead, except for these. They are a further
            value, encoded by `encode_series`.
        keeps_empty: those include the labels with an empty value.
        only_pushed: the names that the series of other records omit.
    """

    def __init__(self, names: Sequence[str], without: set[str] | None, memory: LogqlMemory) -> None:
        self.names = names
        self.without = without
        self.keeps_empty = True
        self.only_pushed: set[str] = set()
        self._memory = memory

    def of_line(self, line: LabelledLine) -> Labels:
        if isinstance(line, StoredLine):
            return self[tuple(None if name in self.only_pushed else line.get(name) for name in self.names)]
        if self.without is None:
            return self[tuple(map(line.get, self.names))]
        labels = {name: value for name, value in line.labels.items() if name not in self.without}
        return self[(*[None] * len(self.names), encode_series(labels, keeps_empty=self.keeps_empty))]

    def __missing__(self, values: tuple[str | None, ...]) -> Labels:
        if len(self) == INNER_SERIES:
            advice = "add a filter, or name fewer labels, such as sum by (host) (…)"
            raise RequestError(f"a range function has over {INNER_SERIES:,} series; {advice}")
        self._memory.add(SERIES_BYTES + sum(LABEL_BYTES + sys.getsizeof(value) for value in values if value))
        if len(values) > len(self.names) and (of_pushed := values[-1]):
            labels = json.loads(of_pushed)
            self._memory.add(LABEL_BYTES * len(labels))
        else:
            labels = {name: value for name, value in zip(self.names, values, strict=False) if value is not None}
        self[values] = frozenset(labels.items())
        return self[values]
