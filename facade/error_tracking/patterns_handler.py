"""Handles `GET /v1/patterns`, which groups similar messages and lists the groups with their counts.

The search itself is in `facade.query.message_patterns`, because a count by `@pattern` needs it too.
"""

import falcon
import msgspec
from msgspec.structs import replace

from common.errors import RequestError
from facade.error_tracking.marks.message_kind_listing import MarkedSearch
from facade.query import message_patterns, search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.handler_dependencies import QueryServices


@suggestions.corrects_errors
def list_patterns(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the patterns of the selected messages. With `marks=`, list only open or only hidden kinds."""
    context = request.context
    marks = search_params.options(request.params).get("marks")
    parameters = {name: value for name, value in request.params.items() if name != "marks"}
    question = message_patterns.parse(parameters, has_topics=services.has_topics, formats=services.formats)

    client = services.client.reusing_lookups()
    if not marks:
        if question.order in ("occurrences", "users"):
            raise RequestError(f"sort={question.order} needs marks, as in by=kind&marks=open&sort={question.order}")
        search = message_patterns.PatternSearch(client, context.timing, context.must_end)
    elif marks in ("open", "hidden", "off") and question.by_kind:
        search = MarkedSearch(client, context.timing, context.must_end, marks=marks)
    else:
        raise RequestError("marks must be open, hidden or off, and needs by=kind, as in by=kind&marks=open")
    answer = search.answer(question)

    # Add hints about the query. An approximate answer may have missed matches, so it does not count as empty.
    outcome = SearchOutcome(search.has_matches or answer.approximate)
    findings = query_checks.for_search(services, question.messages, outcome, request.context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(findings)))
