"""Looks for fields and topics that a query names, and that do not exist."""

from collections.abc import Callable, Iterable

from common.protocol.search import Search
from common.query.dimensions import TOPIC
from common.query.plan import Plan, is_changed, on_messages, stored_subjects
from common.query.protocol.search import stages_of
from common.query.schema import TIME
from common.query.tree import Subject
from common.topics import shown_name
from facade.query import search_params
from facade.query.advisor.findings import FieldUse, Findings, MissingField, UnknownTopic
from facade.query.advisor.guesses.names import similar
from facade.query.advisor.lookups import StoredLog, range_of
from facade.query.advisor.screening import fields_behind
from facade.query.services import QueryServices


def topic(services: QueryServices, names: Iterable[str]) -> Findings:
    """The first of some names that is no topic of the request."""
    known = [*map(shown_name, services.client.topics or services.topics)]
    return [UnknownTopic(name, known) for name in names if name not in known][:1]


def field(
    services: QueryServices,
    wanted: search_params.Query,
    names: Iterable[str],
    use: FieldUse,
    must_end: Callable[[], bool],
) -> Findings:
    """The first of some stored fields that no message in the range has. A field that was seen needs no request."""
    whole = range_of(wanted.given)
    log = StoredLog(services, whole, must_end)
    for name in dict.fromkeys(names):
        if log.has_field_in_range(name) is False:
            return [MissingField(name, use, _similar_name(services, whole, name))]
    return []


def field_of_plan(
    services: QueryServices, wanted: search_params.Query, plan: Plan, must_end: Callable[[], bool]
) -> Findings:
    read = stored_subjects(list(on_messages(plan.stages)))
    return field(services, wanted, _not_extracted(read, wanted.search), FieldUse.STAGE, must_end)


def field_of_groups(
    services: QueryServices, search: Search, by: Iterable[str], must_end: Callable[[], bool]
) -> Findings:
    return field(services, search_params.Query(), _not_extracted(by, search), FieldUse.GROUPING, must_end)


def _not_extracted(names: Iterable[Subject], search: Search) -> list[str]:
    return [name for name in fields_behind(names) if not is_changed(name, stages_of(search))]


def _similar_name(services: QueryServices, whole: search_params.Query, name: str) -> str:
    if services.has_topics and name != TOPIC and name.lower() in ("topic", TOPIC):
        return TOPIC
    log = StoredLog(services, whole, bool)
    # Listing the fields is costly, and the suggestion does it, unless messages of other times have this field.
    is_of_other_times = (whole.after or whole.before) and log.has_field_at_any_time(name)
    meant = similar(name, log.field_names() if is_of_other_times else ())
    return "" if meant in (name, TIME) else meant
