"""Finds the marks that match no stored line, because their kind was corrected, or because its lines are gone."""

from collections.abc import Callable, Collection

from common.error_tracking.marks.mark_storage import MarkIndex, MarkScope, StoredMark
from common.error_tracking.marks.search_conditions import in_services, narrowed_search
from common.errors import RequestError, ServiceError
from common.protocol.search import NO_SEARCH
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import RECORD_KEY, TOPIC
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.stages.stats import Stats
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.query.client.table_queries import tabulate

NAMED_SERVICES = 40  # With marks in more services, all are read, because the terms of a search are limited.

_BY = Dimension("topic", Value(TOPIC)), Dimension("service", Value("@service")), Dimension("key", Value(RECORD_KEY))
_KINDS = Plan((Stats((Aggregate("n", "count"),), _BY),))


def unmatched_marks(
    marks: Collection[StoredMark], client: Client, timing: Timing, must_end: Callable[[], bool]
) -> set[StoredMark] | None:
    """Return the marks whose kind has no stored line in their topic and service, or None if the log cannot tell."""
    if not marks:
        return set()
    services = {mark.scope.service for mark in marks}
    search = narrowed_search(NO_SEARCH, in_services(services)) if len(services) <= NAMED_SERVICES else NO_SEARCH
    index = MarkIndex(marks)
    unmatched = set(marks)
    request = Tabulate(search=search, plan=encoded_plan(_KINDS), needs_details=True)
    try:
        with tabulate(client, request, timing, must_end) as table:
            for topic, service, key, _ in client.scheduler.paced(table.rows()):
                kind = classify_record.spelled(str(key or ""))
                unmatched.difference_update(index.on_kind(MarkScope.of(topic, service), kind))
            return None if unmatched and table.caveats.approximate else unmatched
    except (ServiceError, RequestError):
        return None
