"""Computes the answer to `GET /v1/fields`: the fields of the matching messages, with their most frequent values."""

import time
from collections.abc import Callable

from msgspec import UNSET

from common.formats.lines.catalog import FormatCatalog
from common.query.group_by_dimensions import VALUE_CHARACTERS
from common.query.protocol.summary_requests import Survey, Surveyed
from common.query.reducers.counts_by_value import FIELD_NAMES, Summary, most_common
from common.query.text_normalisation import NOTES
from common.telemetry.metrics import Timing
from facade.api import query_string
from facade.client.client import Client
from facade.query import search_params
from facade.query.client.field_list_merging import FieldMerger
from facade.query.client.parallel_scans import DividedScan
from facade.query.paging import SEARCH_S
from facade.query.schema import FieldList, ListedField, ListedValue

OWN_PARAMETERS = ("name", "top")
PARAMETERS = (*OWN_PARAMETERS, "from", "to", *search_params.SEARCH)
TOP = 10  # A response lists this many values of each field by default.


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
) -> FieldList:
    """Scan the newest matches for about SEARCH_S, and list their fields, each with its `top` most frequent values.

    The result is flagged as approximate if the scan ended early or fields were dropped. Raises UnavailableError.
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
    is_approximate = is_sample or bool(merger.truncated) or len(merger.fields) > FIELD_NAMES
    return FieldList(merger.messages, listed, approximate=is_approximate, unmatched=scan.unmatched())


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
