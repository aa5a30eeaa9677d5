"""`GET /v1/fields`: the fields of the matching messages, with their most frequent values."""

import time
from collections import defaultdict
from collections.abc import Callable

from msgspec import UNSET

from common.protocol.messages import Survey, Surveyed
from common.query.reducers.summaries import FIELD_NAMES, VALUE_CHARACTERS, Summary, most_common
from common.telemetry.metrics import Timing
from facade.api import query
from facade.api.responses import SEARCH_S
from facade.api.schema import FieldList, ListedField, ListedValue
from facade.client.client import Client
from facade.client.scans import DividedScan

OWN_PARAMETERS = ("name", "top")
PARAMETERS = (*OWN_PARAMETERS, "from", "to", *query.SEARCH)
TOP = 10  # values of each field by default


def parse(parameters: query.Parameters, *, has_topics: bool = False) -> tuple[query.Query, Survey, int]:
    """Which messages are meant, the request to the nodes, and the number of values to list; raises RequestError."""
    query.refuse_unknown(parameters, PARAMETERS)
    given = query.options(parameters)
    others = {name: value for name, value in parameters.items() if name not in OWN_PARAMETERS}
    wanted = query.parse(others, has_topics=has_topics)
    name = query.field_name(given, "name")
    request = Survey(after=wanted.after, before=wanted.before, search=wanted.search, name=name)
    return wanted, request, query.number(given, "top", TOP)


def survey(
    client: Client,
    request: Survey,
    top: int,
    timing: Timing,
    must_end: Callable[[], bool],
    *,
    clock: Callable[[], float] = time.monotonic,
) -> FieldList:
    """The fields of as many of the newest matches as the nodes scan in about SEARCH_S; raises UnavailableError."""
    ends_s, messages, lacks_names = clock() + SEARCH_S, 0, False
    fields: dict[str, Summary] = defaultdict(Summary)
    listed_always: set[str] = set()  # in each reply that lacks names
    # A reply has only the frequent values, so counts that are exact in one reply may be approximate in a sum.
    with DividedScan(client, request, Surveyed, timing, starts_brief=False) as scan:
        for reply in scan:
            messages += reply.messages
            for name, summary in reply.fields:
                summary.add_to(fields[name])
            if reply.has_more:
                listed_always = {name for name, _ in reply.fields if name in listed_always or not lacks_names}
                lacks_names = True
            if reply.next is None or must_end() or (clock() >= ends_s and not scan.wind_down()):
                break
    is_sample = reply.next is not None
    listed = [
        _field(name, summary, top, is_partial=is_sample or (lacks_names and name not in listed_always))
        for name, summary in most_common(fields).items()
    ]
    return FieldList(
        messages, listed, approximate=is_sample or lacks_names or len(fields) > FIELD_NAMES, unmatched=scan.unmatched()
    )


def _field(name: str, summary: Summary, top: int, *, is_partial: bool) -> ListedField:
    summary.keep(top)
    tally = summary.values
    values = [
        ListedValue(value, count, len(value) == VALUE_CHARACTERS or UNSET) for value, count in tally.counts.items()
    ]
    is_short = tally.has_more and len(values) < top
    return ListedField(name, summary.messages, values, approximate=is_partial or is_short or tally.is_approximate)
