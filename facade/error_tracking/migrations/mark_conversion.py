"""Converts the stored marks of release 0.9.0; see `common.error_tracking.migrations.earlier_kinds`."""

from collections import defaultdict
from collections.abc import Iterator

import structlog

from common.client.replicated_objects import next_version
from common.error_tracking.marks.mark_storage import MARK_STORES, MarkEntry, MarkScope
from common.error_tracking.marks.search_conditions import service_term
from common.error_tracking.migrations import earlier_kinds
from common.query.conditions.message_matching import DecodedMessage
from common.query.grouping.group_by_dimensions import PATTERN, RECORD_KEY
from common.query.pipelines.column_types import ID
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.protocol.search import encoded_search
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.stages.stats import Stats
from common.query.syntax.parser import parse
from common.telemetry.metrics import Timing
from common.topics import stored_name
from facade.client import replicated_objects
from facade.client.client import Client
from facade.query.client.table_queries import tabulate

log = structlog.get_logger()

MOST_EXAMPLES = 5_000  # of one service, each of which is fetched

# Lines that agree in these had the same kind in 0.9.0 too, so one of them stands for all.
_BY = Dimension("key", Value(RECORD_KEY)), Dimension("text", Value(PATTERN))
_EXAMPLES = Plan((Stats((Aggregate("newest", "last", Value(ID)),), _BY),))


def convert_marks(client: Client) -> None:
    """Store each unconverted mark with its corrections. Raises ServiceError or RequestError if the log cannot tell."""
    kinds_by_scope: dict[MarkScope, set[tuple[str, str]]] = {}
    for store in MARK_STORES:
        for entry in replicated_objects.read(client, store, Timing()).values():
            if not (entry.mark and earlier_kinds.needs_conversion(entry.mark)):
                continue
            scope = entry.mark.scope
            if scope not in kinds_by_scope:
                kinds_by_scope[scope] = set(_kinds_in(client, scope))
            mark = earlier_kinds.converted(entry.mark, client.scheduler.paced(kinds_by_scope[scope]))
            # With this version, it loses against whatever a user has done to the mark in the meantime.
            replicated_objects.write(client, store, MarkEntry(entry.name, next_version(entry), mark), Timing())
            log.info("mark converted", mark=entry.name)


def _kinds_in(client: Client, scope: MarkScope) -> Iterator[tuple[str, str]]:
    """Yield the earlier and the present kind of an example of each sort of line in a topic and service."""
    client = client.internal(stored_name(scope.topic))
    search = encoded_search(parse(f"{service_term(scope.service)} ({earlier_kinds.MAY_BE_CORRECTED})"))
    ids_by_key = defaultdict[object, list[str]](list)
    with tabulate(client, Tabulate(search=search, plan=encoded_plan(_EXAMPLES)), Timing(), lambda: False) as table:
        for key, _, newest in client.scheduler.paced(table.rows()):
            ids_by_key[key].append(str(newest))

    # A kind is examined as a whole or not at all, because a part of its lines does not show that a mark covered all.
    example_ids: list[str] = []
    for of_key in sorted(ids_by_key.values(), key=len):
        if len(example_ids) + len(of_key) <= MOST_EXAMPLES:
            example_ids += of_key
    for message in client.scheduler.paced(client.find_all(example_ids)):
        fields = DecodedMessage(message.msg, message.fields).fields
        yield earlier_kinds.kind_in_0_9(message.msg, fields), earlier_kinds.kind_today(message.msg, fields)
