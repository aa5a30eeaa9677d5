"""The labels in use, and their values: what Grafana's label browser and variables list."""

import sys
from collections.abc import Iterable, Sequence

from common.errors import RequestError, TableLimitError
from common.loki.stages import FilterGroup, LabelMatcher, LogQuery
from common.query.expressions import Aggregate, Dimension, Value
from common.query.labels import Label
from common.query.plan import Plan
from common.query.stages.limit import Limit
from common.query.stages.stats import Stats
from facade.logql.lines import LABEL_BYTES, LineScanner
from facade.logql.pipeline import LogPipeline
from facade.logql.source import LogSource
from facade.logql.translation import Translation

COMBINATIONS = 100_000
_TOO_MANY = (
    f"the list has over {COMBINATIONS} entries, or they are too long; "
    'choose a shorter time range, or a selector such as {job="web"}'
)


def names(source: LogSource, query: LogQuery, after: str, before: str) -> list[str]:
    """The configured labels that some selected line has, in ascending order.

    Each search continues to the next line with a label that is still missing, so indexes skip most of the range.
    """
    missing = set(source.labels)
    while missing:
        has_any = FilterGroup("or", tuple(LabelMatcher(name, "!=", "") for name in sorted(missing)))
        pipeline = LogPipeline(LogQuery(query.selector, (has_any,)))
        if not (entries := LineScanner(source, pipeline).first(after, before, 1)):
            break
        after, line = entries[0]
        missing -= line.labels.keys()
    return sorted(set(source.labels) - missing)


def combinations(
    source: LogSource, labels: Sequence[str], queries: Iterable[LogQuery], after: str, before: str
) -> list[tuple[str, ...]]:
    """The distinct values that some labels have together in the lines of any query, ascending; "" for an absent one.

    Raises:
        RequestError: there are too many.
    """
    by = tuple(Dimension(name, Value(Label(name).subject)) for name in labels)
    plan = Plan((Stats((Aggregate("count()", "count"),), by), Limit(COMBINATIONS + 1)))
    distinct: dict[tuple[str, ...], None] = {}  # unlike a set it keeps the order of the table, which is quick to sort
    for query in source.paced(queries):
        try:
            for *values, _count in source.rows(Translation(query, source.labels).search, after, before, plan):
                source.memory.add(sum(LABEL_BYTES + sys.getsizeof(value) for value in values))
                distinct[tuple(value or "" for value in values)] = None
        except TableLimitError as error:  # its advice is in the language of tables
            raise RequestError(_TOO_MANY) from error
        if len(distinct) > COMBINATIONS:
            raise RequestError(_TOO_MANY)
    return sorted(distinct)


def streams(source: LogSource, selectors: Iterable[LogQuery], after: str, before: str) -> list[dict[str, str]]:
    """The label sets of the streams that any selector finds. Raises RequestError if there are too many."""
    rows = combinations(source, source.labels, selectors, after, before)
    return [{name: value for name, value in zip(source.labels, row, strict=True) if value} for row in rows]
