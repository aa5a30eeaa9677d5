"""`GET /v1/patterns`. The search is in `facade.query.patterns`, because a count by `@pattern` needs it, too."""

import falcon
import msgspec
from msgspec.structs import replace

from facade.query import patterns
from facade.query.advisor import answers, suggestions
from facade.query.advisor.answers import SearchOutcome
from facade.query.advisor.findings import members_of
from facade.query.services import QueryServices


@suggestions.corrects_errors
def list_patterns(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    question = patterns.parse(request.params, has_topics=services.has_topics, formats=services.formats)
    answer = patterns.PatternSearch(services.client, request.context.timing, request.context.must_end).answer(question)
    outcome = SearchOutcome(answer.messages > 0 or answer.approximate)
    findings = answers.for_search(services, question.messages, outcome, request.context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(findings)))
