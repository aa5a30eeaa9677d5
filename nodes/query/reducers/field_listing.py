"""Answers Survey requests: lists the fields of the matching messages, each with its most frequent values."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import compact
from common.query.protocol.partial_count_encoding import SENT_VALUES, SentSummary
from common.query.protocol.summary_requests import Survey, Surveyed
from common.query.reducers.counts_by_value import FIELD_NAMES, KEPT_VALUES, Summary, Tally, most_common
from common.query.values.text_normalisation import composed
from nodes.query.evaluation import batch_after_stages
from nodes.query.evaluation.batch_after_stages import StagedBatch
from nodes.query.reducers import numeric_field_statistics
from nodes.query.reducers.base import Reducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch

REPLY_VALUES = 8_000  # limit on the values of all fields in a reply; each has at most 400 bytes


class CountedField(NamedTuple):
    """The most frequent values of a field in some `messages`, with their counts. `has_more` if there are others."""

    name: str
    messages: int
    values: list[str]
    counts: list[int]
    has_more: bool


class BatchFields(NamedTuple):
    """The number of matches in a batch, their fields, and the names beyond the limit."""

    messages: int
    fields: list[CountedField]
    skipped: list[str]


class FieldReducer(Reducer[Survey], answers=Survey):
    """A summary of the values of each field."""

    cost = 3
    reads_all = True  # A part that the end of a portion cuts is decoded twice, and its index is useless.

    def __init__(self, request: Survey, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        self._limit = limit = KEPT_VALUES if request.name else SENT_VALUES
        self.fields: dict[str, Summary] = defaultdict(lambda: Summary(values=Tally(limit)))
        self._messages = 0
        self._skipped: set[str] = set()  # names beyond the limit of some batch

    def add(self, batches: Iterable[Batch]) -> None:
        """Add the counted values of each batch to the summaries of their fields."""
        for counted in map(self.count, batches):
            self._messages += counted.messages
            self._skipped.update(counted.skipped)
            for field in counted.fields:
                summary = self.fields[field.name]
                summary.messages += field.messages
                summary.values.add_distinct(field.values, field.counts, has_more=field.has_more)

    def finish(self, cursor: str | None) -> Surveyed:
        """Build the reply with the most common fields. A field that some batch has skipped is marked as approximate."""
        listed = most_common(self.fields)
        for name in self._skipped.intersection(listed):
            listed[name].values.is_approximate = True
        fields = tuple((name, SentSummary.of(summary, REPLY_VALUES // len(listed))) for name, summary in listed.items())
        has_more = bool(self._skipped) or len(self.fields) > len(listed)
        return Surveyed(messages=self._messages, fields=fields, has_more=has_more, next=cursor)

    @hook
    def count(self, batch: Batch) -> BatchFields:
        """Count the values of all wanted fields in the matches of a batch."""
        mask = self.matches(batch)
        if not mask.true_count:
            return BatchFields(0, [], [])
        names = [self.request.name] if self.request.name else _names(batch, mask)
        return BatchFields(mask.true_count, self.count_fields(names[:FIELD_NAMES], batch, mask), names[FIELD_NAMES:])

    @hook
    def count_fields(self, names: Sequence[str], batch: Batch, mask: pa.Array) -> list[CountedField]:
        return [field for name in names for field in self.count_field(name, batch, mask)]

    @hook
    def count_field(self, name: str, batch: Batch, mask: pa.Array) -> list[CountedField]:
        """Count the values in the messages that a mask selects, for each column that has the field."""
        # The request asks for a single field.
        if self.request.name:  # Its name may be that of a derived value, such as `@service`, or of a label.
            columns = [
                column.filter(mask) for column in batch_after_stages.columns_of(batch, name) if column is not None
            ]
        else:
            columns = [batch.field_where(name, mask if mask.false_count else None)]
        present = (column for column in columns if column is not None and column.null_count < len(column))
        return [_counted(name, column, self._limit) for column in present]


def _counted(name: str, column: pa.Array, limit: int) -> CountedField:
    """Count the values of a column, and keep the `limit` most frequent ones."""
    groups = numeric_field_statistics.groups(compact(column.drop_null().dictionary_encode()), keeps_empty=True)
    counted = groups.indices.value_counts()
    has_more = len(counted) > limit
    if has_more:
        counted = counted.take(pc.top_k_unstable(counted.field("counts"), limit))
    values = groups.dictionary.take(counted.field("values")).to_pylist()
    return CountedField(name, len(groups), values, counted.field("counts").to_pylist(), has_more)


def _names(batch: Batch, mask: pa.Array) -> list[str]:
    """Return the names of the fields that the selected messages may have.

    Those with a column of their own come first, and then the others by frequency.
    """
    members, names = batch.overflow(), list(batch.columns)
    if len(members.rows):
        # The overflow lists (row, name, value) for the other fields. Count the names in the selected rows.
        counted = members.names.indices.filter(mask.take(members.rows)).value_counts().sort("descending", by="counts")
        if mask.false_count and len(names) + len(counted) > FIELD_NAMES:
            # The columns that only other messages fill must not use up the limit.
            columns = ((name, batch.field_where(name, mask)) for name in names)
            names = [name for name, column in columns if column is not None and column.null_count < len(column)]
        names += members.names.dictionary.take(counted.field("values")).to_pylist()

    # After stages, each name stands for all its Unicode compositions, so list it only once.
    return list(dict.fromkeys(map(composed, names))) if isinstance(batch, StagedBatch) else names
