"""Reports fields and topics that a query names but that do not exist, which usually means a typo."""

from collections.abc import Callable, Iterable

from common.protocol.search import Search
from common.query.conditions.condition_tree import Subject
from common.query.grouping.group_by_dimensions import TOPIC
from common.query.pipelines.column_types import TIME
from common.query.pipelines.pipeline_plans import Plan, is_changed, on_messages, stored_subjects
from common.query.protocol.search import stages_of
from common.query.values.text_normalisation import FAILED_UNIT
from common.topics import shown_name
from facade.query import search_params
from facade.query.advisor.field_and_value_lookups import StoredLog, range_of
from facade.query.advisor.findings import FieldUse, Findings, MissingField, UnknownTopic
from facade.query.advisor.query_text_checks import fields_behind
from facade.query.advisor.rewriting.field_name_guessing import similar
from facade.query.handler_dependencies import QueryServices

RARE_FIELDS = (FAILED_UNIT, "JOB_TYPE")  # The default alert rules use these, and a healthy log may lack them.


def topic(services: QueryServices, names: Iterable[str]) -> Findings:
    """The first of some names that is not a topic of the request."""
    known = [*map(shown_name, services.client.topics or services.topics)]
    return [UnknownTopic(name, known) for name in names if name not in known][:1]


def field(
    services: QueryServices,
    query: search_params.Query,
    names: Iterable[str],
    use: FieldUse,
    must_end: Callable[[], bool],
) -> Findings:
    """Report the first of `names` that no message in the time range has, with a similar field if there is one."""
    time_range = range_of(query.given)
    log = StoredLog(services, time_range, must_end)
    for name in dict.fromkeys(names):
        if name not in RARE_FIELDS and log.has_field_in_range(name) is False:
            return [MissingField(name, use, _similar_name(services, time_range, name))]
    return []


def field_of_plan(
    services: QueryServices, query: search_params.Query, plan: Plan, must_end: Callable[[], bool]
) -> Findings:
    """Report the first stored field that a table's stages read and that no message in the time range has."""
    read = stored_subjects(list(on_messages(plan.stages)))
    return field(services, query, _not_extracted(read, query.search), FieldUse.STAGE, must_end)


def field_of_groups(
    services: QueryServices, search: Search, by: Iterable[str], must_end: Callable[[], bool]
) -> Findings:
    """The first stored field in `by` that no message has."""
    return field(services, search_params.Query(), _not_extracted(by, search), FieldUse.GROUPING, must_end)


def _not_extracted(names: Iterable[Subject], search: Search) -> list[str]:
    """The stored fields behind some names, without those that a stage of the search writes."""
    return [name for name in fields_behind(names) if not is_changed(name, stages_of(search))]


def _similar_name(services: QueryServices, time_range: search_params.Query, name: str) -> str:
    """Return the name that was probably meant instead of a missing field, or "" if none is known."""
    if services.has_topics and name != TOPIC and name.lower() in ("topic", TOPIC):
        return TOPIC

    # `bool()` is False, so as `must_end` it never cancels the lookups. They still have their own deadline.
    log = StoredLog(services, time_range, bool)
    # Listing the fields is costly, and the later search for a corrected query does it anyway. That search skips a field
    # that exists at other times, so list them here only in that case.
    exists_outside_range = (time_range.after or time_range.before) and log.has_field_at_any_time(name)
    meant = similar(name, log.field_names() if exists_outside_range else ())
    return "" if meant in (name, TIME) else meant
