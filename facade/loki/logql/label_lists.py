"""Lists label names, label values and streams, for Grafana's label browser and dashboard variables.

The lists are exact for the time range, whereas Loki estimates them from its index. A *pushed* record came through
Loki's API, and has its own labels. For all others, the fields named in `[facade] loki_labels` serve as stream labels.
Older versions of Grafana fill a variable from the list of streams, so its field must be in that setting.
"""

import json
import sys
from collections.abc import Iterable, Sequence
from contextlib import closing

from common.errors import RequestError, TableLimitError
from common.protocol.requests_and_replies import Read
from common.protocol.search import Search
from common.query.conditions.condition_tree import Condition, Contains, Not, Or
from common.query.conditions.message_matching import DecodedMessage
from common.query.labels.host_pod_file_labels import COLLECTED, IS_COLLECTED, Origin
from common.query.labels.loki_labels import Label
from common.query.loki.logql_syntax_tree import LogQuery
from common.query.loki.pushed_line_expressions import Asked, PushReading
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan, StagedQuery, combined
from common.query.protocol.search import encoded_search
from common.query.stages.limit import Limit
from common.query.stages.stats import Stats
from facade.loki.logql.fetch_log_lines import LABEL_BYTES
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.translate_to_search import IS_PUSHED, NO_LABEL, either, selected_subject

COMBINATIONS = 100_000
_TOO_MANY = (
    f"the list has over {COMBINATIONS} entries, or they are too long; "
    'choose a shorter time range, or a selector such as {job="web"}'
)


def names(source: LogSource, query: LogQuery, after: str, before: str) -> list[str]:
    """Return the sorted names of the labels that the selected streams have between two ids.

    A record that was *pushed* through Loki's API has its own labels. For any other record, the labels are those of its
    fields that the setting `loki_labels` names, and those that the collector adds.
    """
    selected = source.pipeline(query).translation.query

    in_use = _names_in_pushed_records(source, _search(selected, IS_PUSHED), after, before)

    # For other records, search for the next one that has a label which has not been seen yet, until there is none. The
    # indexes skip most records.
    for class_condition, labels in _label_names_by_sender(source):
        cursor = after
        while missing := sorted(set(labels) - in_use):
            # `Contains(label, "")` is true if the record has that label at all.
            has_any = Or(tuple(Contains(Label.named(name).subject, "") for name in missing))
            search = _search(selected, class_condition, Not(IS_PUSHED), has_any)
            with closing(source.pages(Read(after=cursor, before=before, search=search, limit=1), 1)) as pages:
                message = next((message for page in pages for message in page.entries), None)
            if not message:
                break
            # Add the labels that this record has, and go on searching after it.
            cursor = message.id
            decoded = DecodedMessage(message.msg, message.fields)
            in_use.update(name for name in missing if decoded.label(name, Origin.PREFERRED))
    return sorted(in_use)


def values(source: LogSource, label: str, query: LogQuery, after: str, before: str) -> list[str]:
    """The values of a label in the selected streams, in ascending order."""
    rows = _distinct_values(
        source, [selected_subject(label)], [source.pipeline(query).translation.search], after, before
    )
    return [value for (value,) in rows if value]


def streams(source: LogSource, queries: Iterable[LogQuery], after: str, before: str) -> list[dict[str, str]]:
    """Return the sorted, distinct label sets of the streams that any of the queries selects between two ids."""
    selections = [source.pipeline(query).translation.query for query in source.paced(queries)]
    label_sets = set[tuple[tuple[str, str], ...]]()

    # Collected records have more possible labels than others, so each class is queried by itself.
    for class_condition, label_names in _label_names_by_sender(source):
        # The nodes list the distinct rows. A record that was pushed through Loki's API has all its labels as JSON in
        # the last column, and any other has one label in each column before that. `either(a, b)` is `b` for pushed
        # records and `a` for others, and NO_LABEL and NOTHING leave a column empty.
        subjects = [either(Label.named(name).subject, PushReading(Asked.NOTHING)) for name in label_names]
        subjects.append(either(NO_LABEL, PushReading(Asked.STREAM)))
        searches = (_search(selected, class_condition) for selected in selections)
        for *label_values, pushed_json in source.paced(_distinct_values(source, subjects, searches, after, before)):
            if pushed_json:
                labels = json.loads(pushed_json)
            else:
                labels = {name: value for name, value in zip(label_names, label_values, strict=True) if value}
            label_sets.add(tuple(labels.items()))
    return list(map(dict, sorted(label_sets)))


def _label_names_by_sender(source: LogSource) -> list[tuple[Condition, Sequence[str]]]:
    """Divide records into those from our collector and all others, because they can have different stream labels.

    Each pair has the condition that selects such records, and the names of their possible labels. The names do not
    apply to records that were pushed through Loki's API, which bring their own labels.
    """
    from_collector = (IS_COLLECTED, sorted({*source.labels, *COLLECTED}))
    from_other_senders = (Not(IS_COLLECTED), source.labels)
    return [from_collector, from_other_senders]


def _search(*conditions: Condition | StagedQuery) -> Search:
    return encoded_search(combined(conditions))


def _names_in_pushed_records(source: LogSource, search: Search, after: str, before: str) -> set[str]:
    """Return the names of the stream labels of the records that match `search` between two ids.

    The search must select only pushed records, because the others have no list of names to decode.
    """
    names_as_json = either(stored=NO_LABEL, pushed=PushReading(Asked.STREAM_NAMES))  # gives `["app","env"]`
    label_names: set[str] = set()
    for (names_json,) in _distinct_values(source, [names_as_json], [search], after, before):
        label_names.update(json.loads(names_json))
    return label_names


def _distinct_values(
    source: LogSource, subjects: Sequence[str], searches: Iterable[Search], after: str, before: str
) -> list[tuple[str, ...]]:
    """Return the sorted, distinct combinations of values that `subjects` have in the matches of any search.

    A *subject* names a value that the nodes can read from a record, such as a field or a label. A missing value is "".

    Raises:
        RequestError: there are too many.
    """
    # Grouping by the subjects gives their distinct combinations. One row more than the limit shows that it is exceeded.
    by = tuple(Dimension(f"key{index}", Value(subject)) for index, subject in enumerate(subjects))
    plan = Plan((Stats((Aggregate("count()", "count"),), by), Limit(COMBINATIONS + 1)))
    distinct: dict[tuple[str, ...], None] = {}  # unlike a set it keeps the order of the table, which is quick to sort
    for search in source.paced(searches):
        try:
            for *keys, _count in source.rows(search, after, before, plan):
                source.memory.add(sum(LABEL_BYTES + sys.getsizeof(key) for key in keys))
                distinct[tuple(key or "" for key in keys)] = None
        except TableLimitError as error:  # its own message gives advice for our table queries, not for LogQL
            raise RequestError(_TOO_MANY) from error
        if len(distinct) > COMBINATIONS:
            raise RequestError(_TOO_MANY)
    return sorted(distinct)
