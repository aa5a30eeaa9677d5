"""Counts the matching messages by their form. A reply has every form of the range that it covers, however rare."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.protocol.messages import PAGE_BYTES, Classified, Classify
from common.protocol.summaries import REPLY_FORMS, FormCount
from common.query.levels import LEVELS
from common.query.steps import TREND_STEPS, trend_step_ms
from nodes.query import masking
from nodes.query.limits import ScanLimits
from nodes.query.reducers.base import Reducer, WindowOverflowError
from nodes.storage.segments.arrow.batch import Batch

MOST_BYTES = 3 * PAGE_BYTES  # of the forms in a reply
FORM_BYTES, STEP_BYTES = 70, 14  # in a reply: of a form without its text, and of one step of its trend

_LEVELS = pa.array(LEVELS)
_TOTALS = {"messages": "sum", "level": "max", "first_ms": "min"}


class PatternReducer(Reducer[Classify], answers=Classify):
    """The number, level and trend of the messages of each form. The facade merges similar forms into patterns."""

    cost = 1

    def __init__(self, request: Classify, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self._table = _FormTable()

    def add(self, batches: Iterable[Batch]) -> None:
        table = self._table.for_next_window()
        for batch in batches:
            if (mask := self.matches(batch)).true_count:
                table.add(batch, mask, is_dated=self.request.dated)
                if not table.fits():
                    raise WindowOverflowError
        self._table = table

    def finish(self, cursor: str | None) -> Classified:
        return self._table.reply(cursor)


@dataclass
class _FormTable:
    """The _TOTALS of each form and step of time.

    Attributes:
        forms: the distinct forms. The pieces have indices into them.
        last_ids: of the newest message of each form, by its index.
        settled: how many forms occurred in earlier windows. Those are newer, so these forms need no further ids.
        pieces: the totals of each batch. They are merged only when they become too long, and for the reply.
    """

    forms: pa.Array = field(default_factory=lambda: pa.array([], pa.string()))
    last_ids: dict[int, str] = field(default_factory=dict)
    settled: int = 0
    pieces: tuple[pa.Table, ...] = ()
    first_ms: int = ids.HIGHEST_MS
    last_ms: int = 0
    step_ms: int = 1_000

    def for_next_window(self) -> "_FormTable":
        """A copy, which is dropped if the window does not fit."""
        return replace(self, last_ids=self.last_ids.copy(), settled=len(self.forms))

    def add(self, batch: Batch, mask: pa.Array, *, is_dated: bool) -> None:
        """Count the selected messages of a batch."""
        forms, levels = masking.of_batch(batch, mask), batch.levels().filter(mask)
        if not isinstance(levels, pa.DictionaryArray):
            levels = levels.dictionary_encode()
        times = batch.times().filter(mask) if is_dated else pa.repeat(0, len(forms))
        self.first_ms, self.last_ms = min(self.first_ms, times[0].as_py()), max(self.last_ms, times[-1].as_py())
        self.step_ms = max(self.step_ms, trend_step_ms(self.first_ms, self.last_ms))
        numbered = pa.concat_arrays([self.forms, forms.dictionary]).dictionary_encode()
        numbers, self.forms = numbered.indices[len(self.forms) :], numbered.dictionary
        self.pieces += (self._piece(numbers, forms.indices, levels, times),)
        if is_dated and (is_new := pc.greater_equal(numbers, _int(self.settled))).true_count:
            last_rows = pc.inverse_permutation(forms.indices, max_index=len(numbers) - 1)  # a batch is sorted by id
            newest = batch.ids().take(pc.indices_nonzero(mask).take(last_rows.filter(is_new)))
            for form, message_id in zip(numbers.filter(is_new).to_pylist(), newest.to_pylist(), strict=True):
                self.last_ids[form] = max(message_id, self.last_ids.get(form, ""))

    def fits(self) -> bool:
        """True if it fits into a reply."""
        most_rows = (MOST_BYTES - self.forms.nbytes - FORM_BYTES * len(self.forms)) // STEP_BYTES
        if sum(map(len, self.pieces)) > most_rows:
            self.pieces = (self._grouped(pa.concat_tables(self.pieces)),)
        return len(self.forms) <= REPLY_FORMS and sum(map(len, self.pieces)) <= most_rows

    def reply(self, cursor: str | None) -> Classified:
        if not self.pieces:
            return Classified(forms=(), step_ms=self.step_ms, next=cursor)
        table = self._grouped(pa.concat_tables(self.pieces))
        table = table.append_column("step", pc.divide(table["first_ms"], self.step_ms))
        wanted = [*_TOTALS.items(), ("step", "list"), ("messages", "list")]
        table = table.group_by("form", use_threads=False).aggregate(wanted)
        forms = self.forms.to_pylist()
        counts = (
            FormCount(
                forms[form],
                messages,
                -1 if level is None else level,
                first_ms,
                self.last_ids.get(form, ""),
                tuple(steps),
                tuple(numbers),
            )
            for form, messages, level, first_ms, steps, numbers in zip(*table.to_pydict().values(), strict=True)
        )
        return Classified(forms=tuple(counts), step_ms=self.step_ms, next=cursor)

    def _piece(self, numbers: pa.Array, codes: pa.Array, levels: pa.Array, times: pa.Array) -> pa.Table:
        """The _TOTALS of messages with ascending times, whose `codes` are indices into the `numbers` of their forms.

        Counting one key for step, form and level is faster than `_grouped`.
        """
        ranks = pa.concat_arrays([pc.index_in(levels.dictionary, _LEVELS), pa.nulls(1, pa.int32())])
        level_codes = levels.indices.fill_null(len(ranks) - 1) if levels.null_count else levels.indices
        first_step, last_step = (times[row].as_py() // self.step_ms for row in (0, -1))
        keys = pc.add(pc.multiply(codes, _int(len(ranks))), level_codes)
        if first_step < last_step:
            steps = pc.subtract(pc.divide(times, _int(self.step_ms)), _int(first_step))
            keys = pc.add(pc.multiply(keys, _int(TREND_STEPS)), steps)
        groups = keys.dictionary_encode().indices  # numbered in the order of their first rows
        counts = groups.value_counts().field("counts")
        rows = pc.search_sorted(pc.cumulative_max(groups), pa.arange(0, len(counts)).cast(pa.int32()))
        columns = numbers.take(codes.take(rows)), counts, ranks.take(level_codes.take(rows)), times.take(rows)
        return pa.table(list(columns), ["form", *_TOTALS])

    def _grouped(self, table: pa.Table) -> pa.Table:
        table = table.append_column("step", pc.divide(table["first_ms"], _int(self.step_ms)))
        grouped = table.group_by(["form", "step"], use_threads=False).aggregate(list(_TOTALS.items()))
        return grouped.drop_columns("step").rename_columns(["form", *_TOTALS])


def _int(number: int) -> pa.Scalar:
    return pa.scalar(number, pa.int64())
