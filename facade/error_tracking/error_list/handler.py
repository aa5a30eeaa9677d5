"""Handles `GET /v1/errors`, which lists what is broken and since when."""

import dataclasses
from functools import partial
from typing import cast, get_args

import falcon
import msgspec
from msgspec.structs import replace

from common.error_tracking.error_line_definition import ERRORS
from common.errors import RequestError
from common.protocol.search import TOO_LONG, TREE_CHARACTERS
from common.query.grouping.group_by_dimensions import ENVIRONMENT
from common.query.pipelines.pipeline_plans import combined
from common.query.protocol.search import encoded_search, staged_of
from common.query.syntax import parser
from common.query.syntax.quoting import quoted
from facade.api import query_string
from facade.error_tracking.error_list.ranking import ErrorOrder, ranked
from facade.error_tracking.error_list.search import ErrorSearch, MarkChoice
from facade.query import message_patterns, search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.field_and_value_lookups import StoredLog, range_of
from facade.query.advisor.findings import members_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.handler_dependencies import QueryServices

_OWN_PARAMETERS = ("sort", "marks", "environment", "all_levels")
_PARAMETERS = (*_OWN_PARAMETERS, "top", "from", "to", *search_params.SEARCH)


@suggestions.corrects_errors
def list_errors(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the kinds of errors among the selected messages, ranked."""
    context = request.context
    query_string.refuse_unknown(request.params, _PARAMETERS)
    given = search_params.options(request.params)
    order = cast("ErrorOrder", _choice(given, "sort", get_args(ErrorOrder)))
    marks = cast("MarkChoice", _choice(given, "marks", get_args(MarkChoice)))
    terms = [] if query_string.flag(given, "all_levels") else [ERRORS]
    if given.get("environment"):
        terms.append(f"{ENVIRONMENT} = {quoted(given['environment'])}")

    selection = {name: value for name, value in request.params.items() if name not in _OWN_PARAMETERS}
    question = message_patterns.parse(selection, has_topics=services.has_topics, formats=services.formats)
    typed = question.messages
    narrowed = _narrowed(typed, terms)
    search = ErrorSearch(services.client.reusing_lookups(), context.timing, context.must_end, marks)
    answer = search.answer(question._replace(messages=narrowed), partial(ranked, order=order, top=question.top))

    # An approximate answer may have missed matches, so it does not count as empty.
    has_matches = search.has_matches or answer.approximate
    findings = query_checks.for_search(services, narrowed, SearchOutcome(has_matches), context.must_end)
    if findings and terms:
        # A hint must not quote terms that the user has never seen, so the search is checked again without them.
        log = StoredLog(services, range_of(typed.given), context.must_end)
        texts = query_string.as_list(typed.given.get("q", ""))
        has_matches = has_matches or log.has_match(texts[-1]) is not False
        findings = query_checks.for_search(services, typed, SearchOutcome(has_matches), context.must_end)
    response.data = msgspec.json.encode(replace(answer, **members_of(findings)))


def _choice(given: dict[str, str], name: str, choices: tuple[str, ...]) -> str:
    """Return the value of a parameter, by default the first of `choices`. Raises RequestError for any other value."""
    value = given.get(name) or choices[0]
    if value not in choices:
        raise RequestError(f"{name} must be {', '.join(choices[:-1])} or {choices[-1]}, not {value[:40]!r}")
    return value


def _narrowed(query: search_params.Query, terms: list[str]) -> search_params.Query:
    """Add terms to a search, as if they had been given as further values of `q`. Raises RequestError."""
    if not terms:
        return query
    search = encoded_search(combined([*map(parser.parse, terms), staged_of(query.search)]))
    if len(search.tree) > TREE_CHARACTERS:
        raise RequestError(TOO_LONG)
    texts = {"q": [*terms, *query_string.as_list(query.given.get("q", []))]}
    return dataclasses.replace(query, search=search, given={**query.given, **texts}, sent={**query.sent, **texts})
