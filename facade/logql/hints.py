"""Explains an empty answer to a query that tests a property of pushed lines without a parser.

In records of other routes that works, so the mistake is easy to make, and it would silence an alert rule.
"""

from itertools import takewhile

from common.protocol.search import TREE_CHARACTERS, Search
from common.query.labels import Label
from common.query.loki import filters
from common.query.loki.stages import LabelFilter, LineFilter, LogQuery
from common.query.plan import StagedQuery
from common.query.tree import And, Not
from facade.logql.metrics.plans import LINE_COUNT
from facade.logql.source import LogSource
from facade.logql.translation import IS_PUSHED, Translation

NEEDS_PARSER = (
    "Some pushed lines have the wanted values, but not as labels. As in Loki, a selector tests only the labels of a "
    'stream, and a property of the line needs a parser, as in {app="web"} | json | status="500".'
)


def explain_empty(source: LogSource, query: LogQuery, after: str, before: str) -> None:
    """Give `source` a warning if the tests before the first parser would find pushed lines by their fields."""
    leading = takewhile(lambda stage: isinstance(stage, LineFilter | LabelFilter), query.stages)
    label_filters = tuple(stage for stage in leading if isinstance(stage, LabelFilter))
    by_labels = Translation(LogQuery(query.selector, label_filters)).query
    if isinstance(by_labels, StagedQuery) or NEEDS_PARSER in source.hints:
        return
    # Count the lines that pass the same tests on their fields, but not on their labels.
    by_fields = (
        filters.label_condition(test, lambda name: Label(name).subject) for test in (*query.selector, *label_filters)
    )
    search = Search.of_logql(And((IS_PUSHED, *by_fields, Not(by_labels))))
    if len(search.tree) <= TREE_CHARACTERS:
        [[lines]] = source.rows(search, after, before, LINE_COUNT)
        if lines:
            source.hints.append(NEEDS_PARSER)
