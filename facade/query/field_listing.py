"""Computes the answer to `GET /v1/fields`: the fields of the matching messages, with their most frequent values.

All services share the limit on the fields. At that limit, those that take most of it give way to the others.
"""

import time
from collections import Counter
from collections.abc import Callable, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from common import ids
from common.analysis import largest_services
from common.error_tracking.marks.search_conditions import without_services
from common.formats.lines.catalog import FormatCatalog
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.protocol.summary_requests import Survey, Surveyed
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.records.derived_record_values import SPELLINGS, sources_among
from common.query.reducers.counts_by_value import FIELD_NAMES, Summary, most_common
from common.query.stages.stats import Stats
from common.query.values.text_normalisation import NOTES
from common.telemetry.metrics import Timing
from facade.api import query_string
from facade.client.client import Client
from facade.query import search_params
from facade.query.client.field_list_merging import FieldMerger
from facade.query.client.parallel_scans import DividedScan
from facade.query.client.table_queries import tabulate
from facade.query.paging import SEARCH_S
from facade.query.schema import FieldList, ListedField, ListedValue

OWN_PARAMETERS = ("name", "top", "with")
PARAMETERS = (*OWN_PARAMETERS, "from", "to", *search_params.SEARCH)
TOP = 10  # A response lists this many values of each field by default.
SAMPLED_NAMES = 20  # About this many fields of a full list are traced to their services.
KEPT_SHARE = 0.25  # Services that give way still keep this share of the list.


def parse(
    parameters: query_string.Parameters, *, has_topics: bool = False, formats: FormatCatalog | None = None
) -> tuple[search_params.Query, Survey, int]:
    """Validate the parameters. Return the query, the request for the nodes, and how many values to list per field."""
    query_string.refuse_unknown(parameters, PARAMETERS)
    given = search_params.options(parameters)
    selection = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    query = search_params.parse(selection, has_topics=has_topics, formats=formats)
    name = query_string.field_name(given, "name")
    request = Survey(after=query.after, before=query.before, search=query.search, name=name)
    return query, request, query_string.number(given, "top", TOP)


def survey(
    client: Client,
    request: Survey,
    top: int,
    timing: Timing,
    must_end: Callable[[], bool],
    *,
    clock: Callable[[], float] = time.monotonic,
    reads: int = 1,
) -> FieldList:
    """Scan the newest matches for about SEARCH_S, and list their fields, each with its `top` most frequent values.

    The result is flagged as approximate if the scan ended early or fields were dropped. Raises UnavailableError.
    If the list is full, the scan is repeated without the services that have most of the fields, up to `reads` scans
    in all.
    """
    # A reply has only the frequent values, so a sum of several may be approximate. Without a probe, which is a short
    # first request, a small scan needs only one reply, and stays exact.
    scan = DividedScan(client, request, Surveyed, timing, probes=False)
    merger = FieldMerger()
    cursor = scan.merge(merger, SEARCH_S, must_end, clock)
    is_sample = cursor is not None  # The scan has ended before the oldest match.

    listed = []
    for name, summary in most_common(merger.fields).items():
        if name in NOTES and not request.name:
            continue  # Internal notes are listed only if the client asks for one by name.
        # A reply that had too many fields names only some. The counts of any other field may lack that reply's part.
        is_partial = is_sample or any(name not in names for names in merger.truncated)
        listed.append(_field(name, summary, top, is_partial=is_partial))
    is_full = bool(merger.truncated) or len(merger.fields) > FIELD_NAMES
    answer = FieldList(merger.messages, listed, approximate=is_sample or is_full, unmatched=scan.unmatched())
    if not is_full or reads == 1 or must_end():
        return answer

    examined = replace(request, after=ids.previous(cursor)) if cursor else request
    services, their_messages = _largest_services(client, examined, listed, timing, must_end)
    if not services:  # The messages have just been removed.
        return answer
    narrowed = replace(request, search=without_services(request.search, services))
    others = survey(client, narrowed, top, timing, must_end, clock=clock, reads=reads - 1)
    messages = max(answer.messages, their_messages + others.messages)  # The second scan may have come further.
    return replace(answer, messages=messages, fields=_with_fields_of_others(listed, others.fields))


def with_record_names(listed: FieldList) -> FieldList:
    """Name the derived value, such as "status", of each field that has a usable value among its most frequent ones."""
    fields = {field.name: field for field in listed.fields}
    for name, spelling in SPELLINGS.items():
        for source in sources_among(spelling, fields):
            field = fields[source.field]
            if any(source.read(frequent.value) for frequent in field.values):
                fields[field.name] = replace(field, record=name)
    return replace(listed, fields=list(fields.values()))


def _largest_services(
    client: Client, request: Survey, fields: Sequence[ListedField], timing: Timing, must_end: Callable[[], bool]
) -> tuple[list[str | None], int]:
    """Return the services that have most of a list's `fields`, judging by a sample, and their number of messages.

    A field is attributed to the service that has it most often.
    """
    # In a table, a name such as `@time` would not mean the field.
    names = [field.name for field in fields if field.name[:1].isalnum() or field.name.startswith("_")]
    sample = names[:: max(len(names) // SAMPLED_NAMES, 1)]
    columns = [Aggregate(f"n{number}", "count", Value(name)) for number, name in enumerate(sample)]
    stats = Stats((Aggregate("messages", "count"), *columns), (Dimension("service", Value("@service")),))
    plan = encoded_plan(Plan((stats,), step_ms=1))
    table_request = Tabulate(after=request.after, before=request.before, search=request.search, plan=plan)
    with tabulate(client, table_request, timing, must_end) as table:
        rows = list(client.scheduler.paced(table.rows()))

    messages = {service: count for service, count, *_ in rows}
    owned_fields = Counter[str | None]()
    for counts in zip(*(row[2:] for row in rows), strict=True):
        owned_fields[rows[counts.index(max(counts))][0]] += 1
    services = largest_services.largest(owned_fields or messages)
    return services, sum(messages[service] for service in services)


def _with_fields_of_others(of_all: Sequence[ListedField], of_others: Sequence[ListedField]) -> list[ListedField]:
    """Replace the rarest fields of a full list by those that the smaller services have."""
    # The counts of the smaller services lack the messages of the largest ones, which may have the field too.
    fields = {field.name: replace(field, approximate=True) for field in of_others}
    for field in of_all:
        if field.name not in fields or field.messages >= fields[field.name].messages:
            fields[field.name] = field

    kept = int(KEPT_SHARE * FIELD_NAMES)
    names = dict.fromkeys(field.name for field in (*of_all[:kept], *of_others, *of_all[kept:]))
    chosen = [fields[name] for name in names][:FIELD_NAMES]
    return sorted(chosen, key=lambda field: (-field.messages, field.name))


def _field(name: str, summary: Summary, top: int, *, is_partial: bool) -> ListedField:
    """Build a field's entry with its `top` most frequent values. `is_partial`: not all matches were counted."""
    summary.keep(top)
    tally = summary.values

    # A value that is as long as the limit is flagged as truncated.
    values = [
        ListedValue(value, count, len(value) == VALUE_CHARACTERS or UNSET) for value, count in tally.counts.items()
    ]

    # The nodes have dropped values that the list would have had room for.
    has_lost_values = tally.has_more and len(values) < top
    return ListedField(
        name, summary.messages, values, approximate=is_partial or has_lost_values or tally.is_approximate
    )
