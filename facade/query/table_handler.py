"""Handles `GET` and `POST /v1/table`, which run a table query such as `| stats count() by host`.

One node computes the rows. The facade parses the query, adds hints, and passes the encoded rows on to the client.
"""

import dataclasses
import re
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack
from typing import NamedTuple
from urllib.parse import parse_qsl

import falcon
import msgspec
from msgspec import UNSET

from common import ids
from common.errors import RequestError, TooLargeError
from common.formats.lines.catalog import FormatCatalog
from common.protocol.search import NO_SEARCH, TOO_LONG, TREE_CHARACTERS
from common.query.conditions.condition_tree import EVERYTHING
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, StagedQuery, combined
from common.query.protocol.search import encoded_search, staged_of, stages_of
from common.query.protocol.tables import PLAN_CHARACTERS, Answer, Tabulate, Tabulated, encoded_plan
from common.query.syntax.parser import TableQuery, parse_table
from facade.api import query_string, topics
from facade.api.responses import CHUNK_BYTES, stream
from facade.json_nesting import check_nesting
from facade.query import search_params
from facade.query.advisor import query_checks, suggestions
from facade.query.advisor.findings import members_of
from facade.query.client.table_queries import tabulate
from facade.query.handler_dependencies import QueryServices
from facade.query.schema import TableBody

PARAMETERS = ("step", "tz", "from", "to", *search_params.SEARCH)
DEFAULT_QUERY = "| stats count()"
FORM = "application/x-www-form-urlencoded"
BODY_BYTES = 65_536

_BODY_EXAMPLE = '{"q": "| stats count() by host", "from": "1h"}'
_decode_body = msgspec.json.Decoder(dict[str, str | int | float | list[str] | None]).decode


class TableQuestion(NamedTuple):
    """What a client asks: which messages, the parsed query, and the request to a node."""

    messages: search_params.Query
    table: TableQuery
    request: Tabulate


def get(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    _answer(services, request, response, request.params)


def post(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Answer a table query whose parameters are in the body, as JSON or a form, as well as in the URL."""
    in_body = _parameters_in(request.bounded_stream.read(BODY_BYTES + 1))
    if duplicates := sorted(in_body.keys() & request.params.keys() - {query_string.TOPIC}):
        raise RequestError(f"{duplicates[0][:40]} is given both in the URL and in the body")
    if query_string.TOPIC in in_body:
        services = services.within(topics.named_in_body(services, request, query_string.topic_names(in_body)))
    request.context.parameters = {**request.params, **in_body}
    _answer(services, request, response, request.context.parameters)


def parse(
    parameters: query_string.Parameters, *, has_topics: bool = False, formats: FormatCatalog | None = None
) -> TableQuestion:
    """Validate the parameters of a table query, and build the request for a node.

    If `q` is repeated, the last one defines the table, and the others only narrow its search.

    Raises:
        RequestError: a parameter is unknown or not valid; the error names it and what is allowed.
    """
    query_string.refuse_unknown(parameters, PARAMETERS)
    given = search_params.options(parameters)
    step = given.get("step") or "all"
    step_ms = 0 if step == "all" else search_params.step(step)
    tz = query_string.time_zone(given)
    *narrowing, text = query_string.as_list(parameters.get("q", DEFAULT_QUERY))
    table = parse_table(text, step_ms=step_ms, tz=tz, has_topics=has_topics, formats=formats)

    # Join the search of the other parameters with the part of the last query that selects messages.
    selection = {name: value for name, value in parameters.items() if name not in ("step", "tz")}
    query = search_params.parse(selection | {"q": narrowing}, has_topics=has_topics, formats=formats)
    narrowed = staged_of(query.search)
    full_search = combined([narrowed if narrowed.stages else narrowed.condition, table.search])
    if isinstance(full_search, StagedQuery) and full_search.is_too_long:
        raise RequestError(f"the queries have at most {SEARCH_STAGES} stages together")

    # Encode the search and the plan for the node, within the limits on their lengths.
    search = NO_SEARCH if full_search == EVERYTHING else encoded_search(full_search)
    plan = encoded_plan(table.plan)
    if len(search.tree) > TREE_CHARACTERS or len(plan) > PLAN_CHARACTERS:
        raise RequestError(TOO_LONG)

    # The advisor checks the texts in `q` as searches, so give it only the filters of the table query.
    query = dataclasses.replace(query, search=search, given={**query.given, "q": [*narrowing, *table.filters]})
    # The time is sent only if the query needs it, because a node that lacks now() refuses a request that has it.
    now_ms = ids.now_ms() if table.plan.reads_clock else 0
    request = Tabulate(after=query.after, before=query.before, search=search, plan=plan, now_ms=now_ms)
    return TableQuestion(query, table, request)


def _parameters_in(body: bytes) -> query_string.Parameters:
    """Parse a request body, either a form or a JSON object, into the same structure as URL parameters.

    The Content-Type is ignored, because `curl -d` labels JSON as a form.
    """
    if len(body) > BODY_BYTES:
        raise TooLargeError(f"the body has over {BODY_BYTES} bytes, which is the limit")
    lists: dict[str, list[str]] = {}
    try:
        text = body.decode("utf-8-sig").strip()
        is_form = not text or re.match(r"[\w.%@-]+=", text)  # A form begins with a name and "=".
        if is_form:
            for name, item in parse_qsl(text, keep_blank_values=True, errors="strict", max_num_fields=1_000):
                lists.setdefault(name, []).append(item)
        else:
            for name, value in _decode_body(check_nesting(text.encode())).items():
                if isinstance(value, list):
                    lists[name] = value
                elif value is not None:
                    lists[name] = [str(value)]
    except ValueError as error:
        raise RequestError(f"the body must be a form, or like {_BODY_EXAMPLE}: {str(error)[:200]}") from error
    if not all(lists.values()):
        raise RequestError('a list in the body needs a value, such as "topic": ["audit"]')
    # As in the parameters of a URL, only a repeated parameter has a list.
    return {name: values[0] if len(values) == 1 else values for name, values in lists.items()}


def _answer(
    services: QueryServices, request: falcon.Request, response: falcon.Response, given: query_string.Parameters
) -> None:
    """Compute the table that the parameters ask for. One page is sent whole, and several are streamed."""
    context = request.context

    # If the query has a syntax error, this adds a suggested correction to it.
    with suggestions.correcting(services, given, context.must_end, reads_stages=True):
        question = parse(given, has_topics=services.has_topics, formats=services.formats)
    if question.table.plan.needs_start and not question.request.after:
        raise RequestError(
            "this query divides by the length of its range; give from, such as 1h, or a step, such as 1m"
        )

    # The answer's memory stays reserved as long as `memory` is open.
    with ExitStack() as memory:
        answer = memory.enter_context(tabulate(services.client, question.request, context.timing, context.must_end))
        response.set_header("X-Logging-Node", answer.node)
        response.content_type = falcon.MEDIA_JSON
        without_rows = _without_rows(services, question, given, answer, context.must_end)
        chunks = _chunks(services, without_rows, answer.pages, memory)
        if len(answer.pages) == 1:
            response.data = b"".join(chunks)
        else:
            response.append_header("Vary", "Accept-Encoding")
            stream(request, response, chunks, services.streams)


def _without_rows(
    services: QueryServices,
    question: TableQuestion,
    given: query_string.Parameters,
    answer: Answer,
    must_end: Callable[[], bool],
) -> TableBody:
    """Build the response with its columns, caveats and hints, but no rows. `_chunks` adds those."""
    plan = question.table.plan
    columns = list(plan.schema().shown)
    caveats = answer.caveats
    return TableBody(
        columns=columns,
        messages=answer.messages,
        skipped=dict(caveats.skipped) or UNSET,
        approximate=[name for name in columns if name in caveats.approximate] or UNSET,
        unmatched=caveats.unmatched if caveats.unmatched or stages_of(question.request.search) else UNSET,
        rows=[],
        **members_of(query_checks.for_table(services, given, question.messages, plan, answer, must_end=must_end)),
    )


def _chunks(
    services: QueryServices, without_rows: TableBody, pages: Sequence[Tabulated], memory: ExitStack
) -> Generator[bytes, None, None]:
    """Yield the JSON of a table in chunks, splicing in the rows as the node has encoded them.

    A stream outlives its handler, so with its first chunk it takes over the `memory` that is reserved for the pages.
    """
    with memory.pop_all():
        # `rows` is the last member, so the encoded body ends with `"rows":[]}`. Leave that array open.
        yield msgspec.json.encode(without_rows).removesuffix(b"]}")
        separator = b""
        for page in pages:
            rows = page.json_rows()[1:-1]  # without the brackets of the page's own array
            if not rows:
                continue
            rows = separator + rows
            separator = b","
            for start in services.client.scheduler.paced(range(0, len(rows), CHUNK_BYTES)):
                yield rows[start : start + CHUNK_BYTES]
        yield b"]}"
