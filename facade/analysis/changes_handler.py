"""Handles `GET /v1/changes`, which reports what has changed in the log during a range of time.

The analysis itself is in `common.analysis.changes`, and does no I/O. This module parses the HTTP request, sends the
queries that the analysis asks for to the logging nodes, and encodes the report.
"""

import time
from collections.abc import Callable, Mapping
from datetime import UTC

import falcon
import msgspec
from msgspec.structs import asdict

from common.analysis.changes.baseline_periods import HOUR_MS
from common.analysis.changes.find_changes import ChangeQuestion, find_changes
from common.analysis.changes.log_queries import RequestGenerator, ResultT
from common.analysis.changes.report_schema import ChangeReport
from common.client.discovery import LOGGING
from common.errors import RequestError
from common.protocol.requests_and_replies import Page
from common.query.protocol.tables import Tabulate
from common.telemetry.metrics import Timing
from common.text import times
from facade.api import query_string
from facade.client.client import Client
from facade.error_tracking.marks.lookup import read_marks
from facade.query import search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.client.table_queries import tabulate
from facade.query.handler_dependencies import QueryServices
from facade.query.message_patterns import as_one_query
from facade.query.schema import Advised

PARAMETERS = ("from", "to", "tz", "ranked", "ignored", *search_params.SEARCH)
HISTORY_S = 30.0  # No further earlier day is begun after this time, because proxies close a connection after 60 s.

# The response has the fields of both ChangeReport and Advised. A msgspec Struct cannot inherit fields from two classes,
# so those of Advised are copied.
ChangeList = msgspec.defstruct(
    "ChangeList",
    [(field.name, field.type, field.default) for field in msgspec.structs.fields(Advised)],
    bases=(ChangeReport,),
    namespace={"__doc__": ChangeReport.__doc__},
    kw_only=True,
)


@suggestions.corrects_errors
def list_changes(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Validate the parameters of `GET /v1/changes`, run the analysis, and respond with its report as JSON."""
    context = request.context
    query_string.refuse_unknown(request.params, PARAMETERS)
    options = search_params.options(request.params)

    # The range is the hour before `to` by default, and `to` defaults to now.
    now_ns = time.time_ns()
    now_ms = now_ns // 1_000_000
    since_ms, until_ms = range_of(options, now_ns, HOUR_MS)

    tz = query_string.time_zone(options)
    ranked = query_string.flag(options, "ranked", default=True)
    ignored = options.get("ignored", "hide")
    if ignored not in ("hide", "show"):
        raise RequestError("`ignored` is hide or show, as in ignored=show")

    # The other parameters select the messages. Each row of the report has a query that shows its messages, and that
    # query begins with `prefix`: the user's selection as one text, such as `service=shop level>=warn`. `prefix` is None
    # if that text would be too long.
    selection = {name: value for name, value in request.params.items() if name not in ("tz", "ranked", "ignored")}
    if not services.has_topics:
        # Without configured topics, `@topic` in a query means an ordinary field, so `prefix` must not use it.
        selection.pop(query_string.TOPIC, None)
    query = search_params.parse(selection, now_ns, has_topics=services.has_topics, formats=services.formats)
    prefix = as_one_query(query.given)

    zone = times.zone_of(tz) if tz else UTC
    shows_ignored = ignored == "show"
    question = ChangeQuestion(since_ms, until_ms, now_ms, query.search, zone, prefix or "", shows_ignored=shows_ignored)
    report = changes_of(services.client, question, context.timing, context.must_end)
    if not ranked:
        report.changes.sort(key=lambda row: row.began)
    if prefix is None:
        report.notes.append("The search is too long to be part of each query; give it as a second q.")

    # Add the hints that the same search would get, for example about a misspelled field.
    outcome = SearchOutcome(bool(report.messages or report.changes))
    advice = members_of(query_checks.for_search(services, query, outcome, context.must_end))
    response.data = msgspec.json.encode(ChangeList(**asdict(report), **advice))


def range_of(options: Mapping[str, str], now_ns: int, default_ms: int) -> tuple[int, int]:
    """Return the options `from` and `to` in milliseconds. By default, the range lasts `default_ms`, and ends now."""
    until_ms = query_string.ms_of(options["to"], "to", now_ns) if "to" in options else now_ns // 1_000_000
    since_ms = max(1, until_ms - default_ms)
    if "from" in options:
        since_ms = query_string.ms_of(options["from"], "from", now_ns)
    if since_ms >= until_ms:
        raise RequestError("`from` must be earlier than `to` (default: now), as in from=2h&to=1h")
    return since_ms, until_ms


def changes_of(client: Client, question: ChangeQuestion, timing: Timing, must_end: Callable[[], bool]) -> ChangeReport:
    """Run the change analysis against the cluster, and return its report.

    Raises UnavailableError, TableLimitError and CostlyQueryError.
    """
    # The report leaves out the errors that people have ignored, so it needs their marks.
    question = question._replace(marks=read_marks(client, timing))
    deadline_s = time.monotonic() + HISTORY_S
    requests = find_changes(question, client.scheduler.paced, lambda: time.monotonic() > deadline_s)
    return run_requests(client, requests, timing, must_end)


def run_requests(
    client: Client, analysis: RequestGenerator[ResultT], timing: Timing, must_end: Callable[[], bool]
) -> ResultT:
    """Run an analysis that does no I/O itself: send each request that it yields to the nodes, and return its result.

    `analysis` is a generator, which receives each reply as the value of its `yield`.
    """
    try:
        request = next(analysis)
        while True:
            if isinstance(request, Tabulate):
                with tabulate(client, request, timing, must_end) as table:  # Its memory is reserved while it is read.
                    request = analysis.send(table)
            else:
                request = analysis.send(client.ask(LOGGING, request, Page, timing=timing, must_end=must_end))
    except StopIteration as end:
        result: ResultT = end.value
        return result
