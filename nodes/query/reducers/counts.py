"""Counts the matching messages in each step of time. A batch is sorted by id, so each step is one slice of it."""

import bisect
import heapq
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import itemgetter
from typing import NamedTuple, TypeAlias

import pyarrow as pa

from common import ids
from common.errors import InvalidMessageError
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES, Count
from common.protocol.summaries import SENT_VALUES, SentHistogram, SentSummary
from common.query.reducers.summaries import Summary
from common.query.steps import step_at
from common.times import zone_of
from nodes.query import dimensions, filters
from nodes.query.limits import ScanLimits
from nodes.query.reducers import aggregates
from nodes.query.reducers.cube_counts import CubeCounter, StepPart
from nodes.storage.log.snapshot import Log
from nodes.storage.segments.arrow.batch import Batch, columns_named

POINT_BYTES = 12  # of one point of a distribution in a reply
SORTED_VALUES = 100_000  # a reply ends when a step has more values to sort by a statistic


class _CountedRows(NamedTuple):
    """Matches that a cube has counted, so that only their numbers are taken from the rows."""

    counted: StepPart
    rows: pa.RecordBatch


class Scanned(NamedTuple):
    """The summary of each step that has matches by its start, their histograms, and the cursor to continue from."""

    summaries: dict[int, SentSummary]
    histograms: list[SentHistogram]
    cursor: str | None


_Matches: TypeAlias = pa.RecordBatch | StepPart | _CountedRows  # in one step


def scan(log: Log, request: Count, limits: ScanLimits) -> Scanned:
    """Count as many steps as the limits allow."""
    try:
        step_of = partial(step_at, step_ms=request.step_ms, zone=zone_of(request.tz) if request.tz else None)
    except ValueError as error:
        raise InvalidMessageError(str(error)) from error
    steps, cursor, cubes = _Steps(request), None, CubeCounter(request, step_of)

    def by_step(batch: Batch) -> Iterable[tuple[int, _Matches]]:
        if batch.index and batch.is_whole_part and (counted := cubes.steps(batch.index)) is not None:
            return _with_rows(counted, batch, request, limits) if request.of else counted
        return _slices(batch, request, limits, step_of)

    for window in filters.windows_of(
        log,
        request,
        limits,
        added_cost=len(request.by[1:]) + dimensions.cost_of(request.group),
        reads_texts=filters.reads_texts(request.search) or dimensions.reads_texts(request.group),
        is_summarised=lambda part: not request.of and cubes.steps(part) is not None,
    ):
        for begin_ms, matches in heapq.merge(*map(by_step, window.batches), key=itemgetter(0)):
            if begin_ms != steps.begin_ms:
                if steps.begin_ms is not None and (steps.is_full() or limits.is_late()):
                    return steps.result(ids.last_id(begin_ms - 1))
                steps.start(begin_ms)
            steps.add(matches)
        cursor = window.end
        if steps.is_full() or limits.is_late():
            break
    return steps.result(cursor)


class _Steps:
    """The steps of one reply. The first and last may continue in other replies, so they keep more than `top` values."""

    def __init__(self, request: Count) -> None:
        self.begin_ms: int | None = None
        self.current = Summary()
        self._request = request
        self._histograms: list[SentHistogram] = []
        self._finished: dict[int, SentSummary] = {}
        self._bytes = 0
        self._numbers = aggregates.NumberTable()  # of the current step; not in its summary yet

    def start(self, begin_ms: int) -> None:
        self._finish(self._request.top if self._finished else SENT_VALUES)
        self.begin_ms, self._numbers = begin_ms, aggregates.NumberTable()
        self.current = Summary.for_count(self._request.sort, self._request.bins)

    def add(self, matches: _Matches) -> None:
        if isinstance(matches, StepPart):
            self.current.messages += matches.messages
            self.current.values.add(matches.groups.items(), has_more=False)
        elif isinstance(matches, _CountedRows):
            self.add(matches.counted)
            self._add_numbers(matches.rows)
        else:
            self.current.messages += len(matches)
            if "group" in matches.column_names:
                aggregates.add_values(self.current.values, matches["group"])
            self._add_numbers(matches)

    def _add_numbers(self, rows: pa.RecordBatch) -> None:
        if "number" in rows.column_names:
            self._numbers.add(rows["number"], rows["group"] if "group" in rows.column_names else None)
            if self.current.histogram:
                aggregates.add_cells(self.current.histogram, rows["number"])

    def is_full(self) -> bool:
        room = (PAGE_BYTES - self._bytes) // POINT_BYTES
        is_crowded = len(self.current.values.counts) > SORTED_VALUES
        return len(self._finished) + 1 == PAGE_MESSAGES or is_crowded or self._numbers.exceeds(room)

    def result(self, cursor: str | None) -> Scanned:
        self._finish(SENT_VALUES)
        return Scanned(self._finished, self._histograms, cursor)

    def _finish(self, limit: int) -> None:
        if self.begin_ms is not None:
            if not self._request.sort:  # Arrow then adds up the rest
                self.current.values.keep(limit)
            self._numbers.add_to(self.current, is_grouped=self._request.is_grouped)
            sent = SentSummary.of(self.current, limit, has_keys=bool(self._request.group))
            self._finished[self.begin_ms] = sent
            if histogram := self.current.histogram:
                self._histograms.append(SentHistogram(histogram.exponent, tuple(histogram.cells.items())))
                self._bytes += POINT_BYTES * len(histogram.cells)
            # A reply has a value up to three times: in `steps`, in the summary, and with its numbers.
            self._bytes += sum(3 * (len(value.encode()) + 12) for value, _ in sent.values)
            self._bytes += POINT_BYTES * sum(len(numbers.points) for numbers in sent.numbers)


def _slices(
    batch: Batch, request: Count, limits: ScanLimits, step_of: Callable[[int], tuple[int, int]]
) -> Iterator[tuple[int, _Matches]]:
    """The matches of a batch in each step, with the columns `group` and `number` if they are wanted and exist."""
    mask = filters.matching(batch, request.search, limits)
    if not mask.true_count:
        return
    first_ms, last_ms = batch.time_bounds()
    begin_ms, end_ms = step_of(first_ms)
    columns = _columns(batch, request) | ({} if last_ms < end_ms else {"time": batch.times()})
    if not columns and not request.group:
        yield begin_ms, StepPart(mask.true_count, {})
        return
    rest = _matching_rows(batch, request, columns, mask)
    if last_ms < end_ms:
        yield begin_ms, rest
        return
    while len(times := rest["time"]):
        begin_ms, end_ms = step_of(times[0].as_py())
        length = bisect.bisect_left(times, end_ms, key=pa.Int64Scalar.as_py)
        yield begin_ms, rest[:length]
        rest = rest[length:]


def _with_rows(
    counted: list[tuple[int, StepPart]], batch: Batch, request: Count, limits: ScanLimits
) -> Iterator[tuple[int, _Matches]]:
    """The steps that a cube has counted, with their rows. The counts tell where a step ends, so no time is read."""
    if not counted or "number" not in (columns := _columns(batch, request)):
        yield from counted
        return
    rest = _matching_rows(batch, request, columns, filters.matching(batch, request.search, limits))
    for begin_ms, step in counted:
        yield begin_ms, _CountedRows(step, rest[: step.messages])
        rest = rest[step.messages :]


def _matching_rows(batch: Batch, request: Count, columns: dict[str, pa.Array], mask: pa.Array) -> pa.RecordBatch:
    """The matches in some columns, and their keys, which are computed for matches only."""
    if mask.false_count:
        columns = {name: column.filter(mask) for name, column in columns.items()}
    return pa.record_batch(columns | ({"group": dimensions.keys(batch, request.group, mask)} if request.group else {}))


def _columns(batch: Batch, request: Count) -> dict[str, pa.Array]:
    columns = {}
    if request.by_level:
        columns["group"] = batch.levels()
    elif named := [column for name in request.by for column in columns_named(batch, name)]:
        columns["group"] = aggregates.groups(aggregates.first_of(named))
    if request.of and (named := columns_named(batch, request.of)):
        columns["number"] = aggregates.numbers_of(aggregates.first_of(named))
    return columns
