"""Counts the matching messages by their form. A reply has every form of the range that it covers, however rare."""

from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.messages import PAGE_BYTES, Classified, Classify
from common.protocol.summaries import REPLY_FORMS, FormCount
from common.query.levels import LEVELS
from common.query.steps import trend_step_ms
from nodes.query import masking
from nodes.query.limits import ScanLimits
from nodes.query.reducers.base import Reducer, WindowOverflowError
from nodes.storage.segments.arrow.batch import Batch

MOST_BYTES = 3 * PAGE_BYTES  # of the forms in a reply
FORM_BYTES, STEP_BYTES = 70, 14  # in a reply: of a form without its text, and of one step of its trend

_LEVELS = pa.array(LEVELS)
_TOTALS = {"messages": "sum", "level": "max", "first_ms": "min", "last_id": "max"}


class PatternReducer(Reducer[Classify], answers=Classify):
    """The number, level and trend of the messages of each form. The facade merges similar forms into patterns."""

    cost = 1

    def __init__(self, request: Classify, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self._table = _FormTable()

    def add(self, batches: Iterable[Batch]) -> None:
        table = self._table
        for batch in batches:
            if (mask := self.matches(batch)).true_count:
                table = table.plus(batch, mask, is_dated=self.request.dated)
                if table.is_too_large():
                    raise WindowOverflowError
        self._table = table

    def finish(self, cursor: str | None) -> Classified:
        return self._table.reply(cursor)


class _FormTable:
    """An immutable table with the _TOTALS of each form and step of time."""

    def __init__(self, table: pa.Table | None = None, step_ms: int = 1_000) -> None:
        self._table, self._step_ms = table, step_ms

    def plus(self, batch: Batch, mask: pa.Array, *, is_dated: bool) -> "_FormTable":
        """These counts, and those of the selected messages of a batch."""
        forms, levels, step_ms = masking.of_batch(batch, mask), batch.levels().filter(mask), self._step_ms
        if not isinstance(levels, pa.DictionaryArray):
            levels = levels.dictionary_encode()
        times = batch.times().filter(mask) if is_dated else pa.repeat(0, len(forms))
        first_ms, last_ms = times[0].as_py(), times[-1].as_py()
        if self._table is not None:
            known = pc.min_max(self._table["first_ms"]).as_py()  # each step has one
            first_ms, last_ms = min(first_ms, known["min"]), max(last_ms, known["max"])
        step_ms = max(step_ms, trend_step_ms(first_ms, last_ms))
        rows = {
            "form": forms.indices,
            "messages": pa.repeat(1, len(forms)),
            "level": pc.index_in(levels.dictionary, _LEVELS).take(levels.indices),
            "first_ms": times,
            "last_id": pc.indices_nonzero(mask),  # a batch is sorted by id
        }
        table = _grouped(pa.table(rows), step_ms)
        newest = batch.ids().take(table["last_id"]) if is_dated else pa.repeat("", len(table))
        columns = {"form": forms.dictionary.take(table["form"]), "last_id": newest}
        table = pa.table({name: columns.get(name, table[name]) for name in rows})
        if self._table is not None:
            table = _grouped(pa.concat_tables([self._table, table]), step_ms)
        return _FormTable(table, step_ms)

    def is_too_large(self) -> bool:
        """True if it does not fit into a reply."""
        if self._table is None:
            return False
        distinct = self._table["form"].unique()
        size = distinct.nbytes + FORM_BYTES * len(distinct) + STEP_BYTES * len(self._table)
        return len(distinct) > REPLY_FORMS or size > MOST_BYTES

    def reply(self, cursor: str | None) -> Classified:
        if self._table is None:
            return Classified(forms=(), step_ms=self._step_ms, next=cursor)
        table = self._table.append_column("step", pc.divide(self._table["first_ms"], self._step_ms))
        wanted = [*_TOTALS.items(), ("step", "list"), ("messages", "list")]
        table = table.group_by("form", use_threads=False).aggregate(wanted)
        counts = (
            FormCount(form, messages, -1 if level is None else level, first_ms, last_id, tuple(steps), tuple(numbers))
            for form, messages, level, first_ms, last_id, steps, numbers in zip(
                *table.to_pydict().values(), strict=True
            )
        )
        return Classified(forms=tuple(counts), step_ms=self._step_ms, next=cursor)


def _grouped(table: pa.Table, step_ms: int) -> pa.Table:
    table = table.append_column("step", pc.divide(table["first_ms"], step_ms))
    grouped = table.group_by(["form", "step"], use_threads=False).aggregate(list(_TOTALS.items()))
    return grouped.drop_columns("step").rename_columns(["form", *_TOTALS])
