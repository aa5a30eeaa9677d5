"""Counts the matching messages in each step of time. A batch is sorted by id, so each step is one slice of it."""

import bisect
import heapq
from collections.abc import Iterable, Iterator
from functools import partial
from operator import itemgetter
from typing import NamedTuple, TypeAlias

import pyarrow as pa

from common import ids
from common.errors import InvalidMessageError
from common.protocol.messages import COUNTED_VALUES, PAGE_BYTES, PAGE_MESSAGES, Count, Counted, StepCount
from common.protocol.summaries import SENT_VALUES, SentHistogram, SentSummary
from common.query.reducers.summaries import Summary
from common.query.steps import step_at
from common.query.tree import Builtin
from common.times import zone_of
from nodes.query import dimensions, sources
from nodes.query.limits import ScanLimits
from nodes.query.reducers import aggregates
from nodes.query.reducers.base import Reducer
from nodes.query.reducers.cube_counts import CubeCounter, StepMatches
from nodes.storage.segments.arrow.batch import Batch, columns_named
from nodes.storage.segments.index.parts import PartIndex

POINT_BYTES = 12  # of one point of a distribution in a reply
SORTED_VALUES = 100_000  # a reply ends when a step has more values to sort by a statistic


class _CountedRows(NamedTuple):
    """Matches that a cube has counted, so that only their numbers are taken from the rows."""

    counted: StepMatches
    rows: pa.RecordBatch


_Matches: TypeAlias = pa.RecordBatch | StepMatches | _CountedRows  # in one step


class CountReducer(Reducer[Count], answers=Count):
    """The summary of each step. The first and last may continue in other replies, so they keep over `top` values."""

    def __init__(self, request: Count, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        try:
            self._step_at = partial(step_at, step_ms=request.step_ms, zone=zone_of(request.tz) if request.tz else None)
        except ValueError as error:
            raise InvalidMessageError(str(error)) from error
        self.cost = len(request.by[1:]) + dimensions.cost_of(request.group)
        self.reads_texts = dimensions.reads_texts(request.group)
        self._cubes = CubeCounter(
            request.search, self._step_at, by=[Builtin.LEVEL] if request.by_level else request.by, group=request.group
        )
        self._finished: dict[int, SentSummary] = {}
        self._histograms: list[SentHistogram] = []
        self._bytes = 0
        self._begin_ms: int | None = None  # of the current step
        self._current = Summary()
        self._numbers = aggregates.NumberTable()  # of the current step; not in its summary yet

    def add(self, batches: Iterable[Batch]) -> str | None:
        for begin_ms, matches in heapq.merge(*map(self._by_step, batches), key=itemgetter(0)):
            if begin_ms != self._begin_ms:
                if self._begin_ms is not None and (self.is_full() or self.limits.is_late()):
                    return ids.last_id(begin_ms - 1)
                self._start_step(begin_ms)
            self._add_to_step(matches)
        return None

    def finish(self, cursor: str | None) -> Counted:
        self._finish_step(SENT_VALUES)
        listed = 0 if self.request.group else COUNTED_VALUES
        steps = (StepCount(begin_ms, step.messages, step.values[:listed]) for begin_ms, step in self._finished.items())
        summaries, histograms = tuple(self._finished.values()), tuple(self._histograms)
        return Counted(steps=tuple(steps), summaries=summaries, histograms=histograms, next=cursor, node="")

    def is_full(self) -> bool:
        room = (PAGE_BYTES - self._bytes) // POINT_BYTES
        is_crowded = len(self._current.values.counts) > SORTED_VALUES
        return len(self._finished) + 1 == PAGE_MESSAGES or is_crowded or self._numbers.exceeds(room)

    def is_summarised(self, part: PartIndex) -> bool:
        return not self.request.of and self._cubes.steps(part) is not None

    def stops(self, cursor: str | None) -> list[str]:
        """The cursor before each step, including the step in which the reply ends, which may have no matches yet."""
        starts = set(self._finished)
        if end := cursor or self.request.before:
            starts.add(self._step_at(ids.time_ms(end))[0])
        return [ids.last_id(begin_ms - 1) for begin_ms in sorted(starts) if begin_ms]

    def _by_step(self, batch: Batch) -> Iterable[tuple[int, _Matches]]:
        if batch.index and batch.is_whole_part and (counted := self._cubes.steps(batch.index)) is not None:
            return self._with_rows(counted, batch) if self.request.of else counted
        return self._slices(batch)

    def _slices(self, batch: Batch) -> Iterator[tuple[int, _Matches]]:
        """The matches of a batch in each step, with the columns `group` and `number` if they are wanted and exist."""
        mask = self.matches(batch)
        if not mask.true_count:
            return
        first_ms, last_ms = batch.time_bounds()
        begin_ms, end_ms = self._step_at(first_ms)
        columns = _columns(batch, self.request) | ({} if last_ms < end_ms else {"time": batch.times()})
        if not columns and not self.request.group:
            yield begin_ms, StepMatches(mask.true_count, {})
            return
        rest = _matching_rows(batch, self.request, columns, mask)
        if last_ms < end_ms:
            yield begin_ms, rest
            return
        while len(times := rest["time"]):
            begin_ms, end_ms = self._step_at(times[0].as_py())
            length = bisect.bisect_left(times, end_ms, key=pa.Int64Scalar.as_py)
            yield begin_ms, rest[:length]
            rest = rest[length:]

    def _with_rows(self, counted: list[tuple[int, StepMatches]], batch: Batch) -> Iterator[tuple[int, _Matches]]:
        """The steps that a cube has counted, with their rows. The counts tell where a step ends, so no time is read."""
        if not counted or "number" not in (columns := _columns(batch, self.request)):
            yield from counted
            return
        rest = _matching_rows(batch, self.request, columns, self.matches(batch))
        for begin_ms, step in counted:
            yield begin_ms, _CountedRows(step, rest[: step.messages])
            rest = rest[step.messages :]

    def _start_step(self, begin_ms: int) -> None:
        self._finish_step(self.request.top if self._finished else SENT_VALUES)
        self._begin_ms, self._numbers = begin_ms, aggregates.NumberTable()
        self._current = Summary.for_count(self.request.sort, self.request.bins)

    def _add_to_step(self, matches: _Matches) -> None:
        if isinstance(matches, StepMatches):
            self._current.messages += matches.messages
            self._current.values.add(matches.groups.items(), has_more=False)
        elif isinstance(matches, _CountedRows):
            self._add_to_step(matches.counted)
            self._add_numbers(matches.rows)
        else:
            self._current.messages += len(matches)
            if "group" in matches.column_names:
                aggregates.add_values(self._current.values, matches["group"])
            self._add_numbers(matches)

    def _add_numbers(self, rows: pa.RecordBatch) -> None:
        if "number" in rows.column_names:
            self._numbers.add(rows["number"], rows["group"] if "group" in rows.column_names else None)
            if self._current.histogram:
                aggregates.add_cells(self._current.histogram, rows["number"])

    def _finish_step(self, limit: int) -> None:
        if self._begin_ms is not None:
            if self.request.of and not self.request.sort:  # Arrow then adds up the rest
                self._current.values.keep(limit)
            self._numbers.add_to(self._current, is_grouped=self.request.is_grouped)
            sent = SentSummary.of(self._current, limit, has_keys=bool(self.request.group))
            self._finished[self._begin_ms] = sent
            if histogram := self._current.histogram:
                self._histograms.append(SentHistogram(histogram.exponent, tuple(histogram.cells.items())))
                self._bytes += POINT_BYTES * len(histogram.cells)
            # A reply has a value up to three times: in `steps`, in the summary, and with its numbers.
            self._bytes += sum(3 * (len(value.encode()) + 12) for value, _ in sent.values)
            self._bytes += POINT_BYTES * sum(len(numbers.points) for numbers in sent.numbers)


def _matching_rows(batch: Batch, request: Count, columns: dict[str, pa.Array], mask: pa.Array) -> pa.RecordBatch:
    """The matches in some columns, and their keys, which are computed for matches only."""
    if mask.false_count:
        columns = {name: column.filter(mask) for name, column in columns.items()}
    return pa.record_batch(columns | ({"group": dimensions.keys(batch, request.group, mask)} if request.group else {}))


def _columns(batch: Batch, request: Count) -> dict[str, pa.Array]:
    columns = {}
    if request.by_level:
        columns["group"] = batch.levels()
    elif named := [column for name in request.by for column in sources.columns_of(batch, name)]:
        columns["group"] = aggregates.groups(aggregates.first_of(named))
    if request.of and (named := columns_named(batch, request.of)):
        columns["number"] = aggregates.numbers_of(aggregates.first_of(named))
    return columns
