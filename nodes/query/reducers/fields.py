"""Lists the fields of the matching messages, with their most frequent values."""

from collections import defaultdict
from collections.abc import Iterable

import pyarrow as pa

from common.query.protocol.scans import Survey, Surveyed
from common.query.protocol.summaries import SENT_VALUES, SentSummary
from common.query.reducers.summaries import FIELD_NAMES, KEPT_VALUES, Summary, Tally, most_common
from common.query.text import composed
from nodes.query.evaluation import staged
from nodes.query.evaluation.staged import StagedBatch
from nodes.query.hooks import hook
from nodes.query.reducers import aggregates
from nodes.query.reducers.base import Reducer
from nodes.query.resources.limits import ScanLimits
from nodes.storage.batch import Batch

REPLY_VALUES = 8_000  # limit on the values of all fields in a reply; each has at most 400 bytes


class FieldReducer(Reducer[Survey], answers=Survey):
    """A summary of the values of each field."""

    cost = 7

    def __init__(self, request: Survey, limits: ScanLimits) -> None:
        super().__init__(request, limits)
        limit = KEPT_VALUES if request.name else SENT_VALUES
        self.fields: dict[str, Summary] = defaultdict(lambda: Summary(values=Tally(limit)))
        self._messages = 0
        self._skipped: set[str] = set()  # names beyond the limit of some batch

    def add(self, batches: Iterable[Batch]) -> None:
        for batch in batches:
            if (mask := self.matches(batch)).true_count:
                self._messages += mask.true_count
                names = [self.request.name] if self.request.name else _names(batch, mask)
                self._skipped.update(names[FIELD_NAMES:])
                for name in names[:FIELD_NAMES]:
                    self.add_field(name, batch, mask)

    def finish(self, cursor: str | None) -> Surveyed:
        listed = most_common(self.fields)
        for name in self._skipped.intersection(listed):
            listed[name].values.is_approximate = True
        fields = tuple((name, SentSummary.of(summary, REPLY_VALUES // len(listed))) for name, summary in listed.items())
        has_more = bool(self._skipped) or len(self.fields) > len(listed)
        return Surveyed(messages=self._messages, fields=fields, has_more=has_more, next=cursor)

    @hook
    def add_field(self, name: str, batch: Batch, mask: pa.Array) -> bool:
        """Count the values of one field in the messages that a mask selects. Returns whether the list has it now."""
        fields = self.fields
        # A name in the request may also be `@service`, `@host` or a label. Any other name is that of a stored field.
        columns = staged.columns_of(batch, name) if self.request.name else [batch.field(name)]
        for column in columns:
            if column is None:
                continue
            values = column.filter(mask).drop_null()
            if len(values):
                fields[name].messages += len(values)
                groups = aggregates.groups(values.dictionary_encode(), keeps_empty=True)
                aggregates.add_values(fields[name].values, groups)
        return name in fields


def _names(batch: Batch, mask: pa.Array) -> list[str]:
    """The names that the selected messages may have, the frequent ones first."""
    members, names = batch.overflow(), list(batch.columns)
    if len(members.rows):
        counted = members.names.indices.filter(mask.take(members.rows)).value_counts().sort("descending", by="counts")
        names += members.names.dictionary.take(counted.field("values")).to_pylist()
    return list(dict.fromkeys(map(composed, names))) if isinstance(batch, StagedBatch) else names
