"""Handles `GET /v1/patterns`, which groups similar messages and lists the groups with their counts.

The search itself is in `facade.query.message_patterns`, because a count by `@pattern` needs it too. With `marks=`, the
route is another view of the list of errors: it has the same rows, for all levels, in the orders of patterns.
"""

from typing import Annotated, cast, get_args

import falcon
import msgspec
from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import fields, replace

from common.errors import RequestError
from facade.error_tracking.error_list.ranking import MEASURE_OF, CountedError
from facade.error_tracking.error_list.schema import ErrorRow
from facade.error_tracking.error_list.search import ErrorSearch, MarkChoice
from facade.query import message_patterns, search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.handler_dependencies import QueryServices
from facade.query.message_patterns import PatternSearch
from facade.query.pattern_rows import MEASURES, PatternQuestion, in_order
from facade.query.schema import GroupedMessages, PatternRow, PatternSummary

_MEASURES_WITH_MARKS = {**MEASURES, "occurrences": MEASURE_OF["count"], "users": MEASURE_OF["users"]}

# The OpenAPI document needs one type for the rows with and without `marks`, so the further members are optional there.
ListedPattern = msgspec.defstruct(
    "ListedPattern",
    [
        (member.name, member.type | UnsetType, msgspec.field(default=UNSET, name=member.encode_name))
        for member in fields(ErrorRow)
        if member.name not in PatternRow.__struct_fields__
    ],
    bases=(PatternRow,),
    namespace={"__doc__": "A kind of messages. With `marks`, it has all properties of a row of `GET /v1/errors`."},
    frozen=True,
)


class PatternList(PatternSummary, frozen=True, kw_only=True):
    """The kinds of the matching messages."""

    patterns: Annotated[list[ListedPattern], Meta(description="At most `top` patterns, in the order of `sort`")]  # type: ignore[valid-type]
    hidden: Annotated[int, Meta(description="For `marks`: number of ignored and resolved kinds")] | UnsetType = UNSET


@suggestions.corrects_errors
def list_patterns(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the patterns of the selected messages. With `marks=`, list only open or only hidden kinds."""
    context = request.context
    marks = search_params.options(request.params).get("marks")
    parameters = {name: value for name, value in request.params.items() if name != "marks"}
    question = message_patterns.parse(
        parameters, has_topics=services.has_topics, formats=services.formats, orders=_MEASURES_WITH_MARKS
    )

    client = services.client.reusing_lookups()
    search: PatternSearch | ErrorSearch
    if not marks:
        if question.order not in ("count", *MEASURES):
            raise RequestError(f"sort={question.order} needs marks, as in by=kind&marks=open&sort={question.order}")
        search = PatternSearch(client, context.timing, context.must_end)
        answer = search.answer(question)
    elif marks in get_args(MarkChoice) and question.by_kind:
        search = ErrorSearch(client, context.timing, context.must_end, cast("MarkChoice", marks))
        answer = _errors_as_patterns(search, question)
    else:
        raise RequestError("marks must be open, hidden or off, and needs by=kind, as in by=kind&marks=open")

    # Add hints about the query. An approximate answer may have missed matches, so it does not count as empty.
    outcome = SearchOutcome(search.has_matches or answer.approximate)
    findings = query_checks.for_search(services, question.messages, outcome, request.context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(findings)))


def _errors_as_patterns(search: ErrorSearch, question: PatternQuestion) -> PatternList:
    def choose(rows: list[CountedError]) -> list[CountedError]:
        back = sorted((row for row in rows if row.back), key=lambda row: -row.total.messages)
        chosen = in_order(rows, question, _MEASURES_WITH_MARKS, urgent=back)
        return sorted(chosen, key=lambda row: not row.back) if question.order in ("count", "new") else chosen

    listing = search.answer(question, choose)
    overview = {name: getattr(listing, name) for name in GroupedMessages.__struct_fields__}
    return PatternList(patterns=listing.errors, more_patterns=listing.left_out > 0, hidden=listing.hidden, **overview)
