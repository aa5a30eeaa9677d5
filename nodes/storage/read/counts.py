"""Counts the matching messages in each step of time. A batch is sorted by id, so each step is one slice of it."""

import bisect
import heapq
from collections.abc import Iterable, Iterator

import pyarrow as pa

from common import ids
from common.errors import InvalidMessageError
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES, Count
from common.protocol.summaries import SENT_VALUES, SentSummary
from common.query.steps import step_at
from common.query.summaries import Summary
from common.zones import zone_of
from nodes.storage.log.snapshot import Log
from nodes.storage.read import aggregates, filters, strings
from nodes.storage.read.limits import ScanLimits
from nodes.storage.segments.batch import Batch

POINT_BYTES = 12  # of one point of a distribution in a reply
STATISTICS_COST = 6  # in the unit of `common.query.cost`


def scan(log: Log, request: Count, limits: ScanLimits) -> tuple[dict[int, SentSummary], str | None]:
    """The summary of each step that has matches, by its start, and the cursor from which to continue."""
    steps, cursor = _Steps(request.top), None
    cost, reads_texts = len(request.by) + STATISTICS_COST * bool(request.of), filters.reads_texts(request.search)
    for window in filters.windows_of(log, request, limits, added_cost=cost, reads_texts=reads_texts):
        for begin_ms, part in _by_step(_selected(window.batches, request, limits), request):
            if begin_ms != steps.begin_ms:
                if steps.begin_ms is not None and (steps.is_full() or limits.is_late()):
                    return steps.result(), ids.last_id(begin_ms - 1)
                steps.start(begin_ms)
            _add(steps.current, part)
        cursor = window.end
        if steps.is_full() or limits.is_late():
            break
    return steps.result(), cursor


class _Steps:
    """The steps of one reply. The first and last may continue in other replies, so they keep more than `top` values."""

    def __init__(self, top: int) -> None:
        self.begin_ms: int | None = None
        self.current = Summary()
        self._top = top
        self._finished: dict[int, SentSummary] = {}
        self._bytes = 0

    def start(self, begin_ms: int) -> None:
        self._finish(self._top if self._finished else SENT_VALUES)
        self.begin_ms, self.current = begin_ms, Summary()

    def is_full(self) -> bool:
        return len(self._finished) + 1 == PAGE_MESSAGES or self._bytes + self._point_bytes() > PAGE_BYTES

    def result(self) -> dict[int, SentSummary]:
        self._finish(SENT_VALUES)
        return self._finished

    def _finish(self, limit: int) -> None:
        if self.begin_ms is not None:
            self._finished[self.begin_ms] = sent = SentSummary.of(self.current, limit)
            # A reply has a value up to three times: in `steps`, in the summary, and with its numbers.
            self._bytes += self._point_bytes() + sum(3 * (len(value.encode()) + 12) for value, _ in sent.values)

    def _point_bytes(self) -> int:
        return POINT_BYTES * sum(len(numbers.points) for numbers in self.current.numbers.values())


def _selected(batches: Iterable[Batch], request: Count, limits: ScanLimits) -> Iterator[pa.RecordBatch]:
    """The matches of each batch, with the column `time`, and `group` and `number` if they are wanted and exist."""
    for batch in batches:
        mask = filters.matching(batch, request.search, limits)
        if not mask.true_count:
            continue
        columns = {"time": batch.times()}
        if request.by_level:
            columns["group"] = batch.levels()
        elif named := [column for name in request.by for column in filters.columns_named(batch, name)]:
            columns["group"] = aggregates.groups(aggregates.first_of(named))
        if request.of and (named := filters.columns_named(batch, request.of)):
            spelled = aggregates.first_of(named)
            columns["number"] = strings.numbers(spelled.dictionary).take(spelled.indices)
        yield pa.record_batch(columns).filter(mask) if mask.false_count else pa.record_batch(columns)


def _by_step(selected: Iterable[pa.RecordBatch], request: Count) -> Iterator[tuple[int, pa.RecordBatch]]:
    """Slices of overlapping batches, each with the start of its step, in the order of the steps."""
    try:
        zone = zone_of(request.tz) if request.tz else None
    except ValueError as error:
        raise InvalidMessageError(str(error)) from error

    def slices(rest: pa.RecordBatch) -> Iterator[tuple[int, pa.RecordBatch]]:
        while len(times := rest["time"]):
            begin_ms, end_ms = step_at(times[0].as_py(), request.step_ms, zone)
            length = bisect.bisect_left(times, end_ms, key=pa.Int64Scalar.as_py)
            yield begin_ms, rest[:length]
            rest = rest[length:]

    return heapq.merge(*map(slices, selected), key=lambda pair: pair[0])


def _add(summary: Summary, part: pa.RecordBatch) -> None:
    summary.messages += len(part)
    if is_grouped := "group" in part.column_names:
        aggregates.add_values(summary.values, part["group"])
    if "number" in part.column_names:
        aggregates.add_numbers(summary, part["number"], pa.repeat("", len(part)))
        if is_grouped:
            aggregates.add_numbers(summary, part["number"], part["group"].dictionary_decode())
