"""Lists the fields of the matching messages, with their most frequent values."""

from collections import defaultdict

import pyarrow as pa

from common.protocol.messages import Survey, Surveyed
from common.protocol.summaries import SENT_VALUES, SentSummary
from common.query.reducers.summaries import FIELD_NAMES, KEPT_VALUES, Summary, Tally, most_common
from common.query.text import composed
from nodes.query import filters, unmatched
from nodes.query.extraction import ExtractedBatch
from nodes.query.limits import ScanLimits
from nodes.query.reducers import aggregates
from nodes.storage.log.snapshot import Log
from nodes.storage.segments.arrow.batch import Batch, columns_named
from nodes.storage.segments.index.layout import Values
from nodes.storage.segments.index.parts import PartIndex

REPLY_VALUES = 8_000  # limit on the values of all fields in a reply; each has at most 400 bytes
SURVEY_COST = 7  # in the unit of `common.query.cost`


def scan(log: Log, request: Survey, limits: ScanLimits) -> Surveyed:
    """The fields of the newest matches."""
    limit = KEPT_VALUES if request.name else SENT_VALUES
    fields: dict[str, Summary] = defaultdict(lambda: Summary(values=Tally(limit)))
    messages, cursor, skipped = 0, None, set[str]()

    def is_summarised(part: PartIndex) -> bool:
        if request.name:
            return not request.search and (part.lacks(request.name) or bool(_known(part, request.name, request)))
        return not request.search and part.entry.overflow_names == []

    windows = filters.windows_of(
        log, request, limits, added_cost=SURVEY_COST, newest_first=True, is_summarised=is_summarised
    )
    for window in windows:
        for batch in window.batches:
            mask = filters.matching(batch, request.search, limits)
            if not mask.true_count:
                continue
            messages += mask.true_count
            names = [request.name] if request.name else _names(batch, mask)
            skipped.update(names[FIELD_NAMES:])
            for name in names[:FIELD_NAMES]:
                _add(fields, name, batch, mask, request)
        cursor = window.end
        if limits.is_late():
            break
    listed = most_common(fields)
    for name in skipped.intersection(listed):
        listed[name].values.is_approximate = True
    return Surveyed(
        messages=messages,
        fields=tuple((name, SentSummary.of(summary, REPLY_VALUES // len(listed))) for name, summary in listed.items()),
        has_more=bool(skipped) or len(fields) > len(listed),
        next=cursor,
        unmatched=unmatched.of_windows(cursor, limits),
    )


def _add(fields: dict[str, Summary], name: str, batch: Batch, mask: pa.Array, request: Survey) -> None:
    """Add the values that the selected messages have in a field."""
    if batch.index and batch.is_whole_part and not mask.false_count and (known := _known(batch.index, name, request)):
        fields[name].messages += known.messages
        fields[name].values.add(list(zip(known.values, known.counts, strict=True)), has_more=known.has_more)
        return
    for column in columns_named(batch, name) if request.name else [batch.field(name)]:
        if column is not None and len(values := column.filter(mask).drop_null()):
            fields[name].messages += len(values)
            aggregates.add_values(fields[name].values, aggregates.groups(values.dictionary_encode(), keeps_empty=True))


def _known(part: PartIndex, name: str, request: Survey) -> Values | None:
    """The values of a field from an index. A request for one field gets more of them than an index keeps."""
    if name not in part.entry.fields:
        return None
    values = part.values(name)
    return None if request.name and (values.has_more or not name.isascii()) else values


def _names(batch: Batch, mask: pa.Array) -> list[str]:
    """The names that the selected messages may have, the frequent ones first."""
    members = batch.overflow()
    counted = members.names.indices.filter(mask.take(members.rows)).value_counts().sort("descending", by="counts")
    names = [*batch.columns, *members.names.dictionary.take(counted.field("values")).to_pylist()]
    return list(dict.fromkeys(map(composed, names))) if isinstance(batch, ExtractedBatch) else names
