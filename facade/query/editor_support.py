"""Handles `/v1/outline`, `/v1/completions` and `/v1/language`, which support query editors such as the web UI's.

They return the structure of a query, the possible continuations of a partial one, and the known stages and functions.
"""

from typing import Annotated

import falcon
from msgspec import Meta, Struct

from common.errors import QueryError
from common.query.editor import language_reference
from common.query.editor.autocompletion import complete
from common.query.editor.editor_outline import outline
from common.query.syntax.conditions import QUERY_CHARACTERS
from facade.api import json_body, query_string
from facade.query.advisor import suggestions
from facade.query.handler_dependencies import QueryServices


class LanguageEntry(Struct, frozen=True):
    """A stage or a function."""

    name: Annotated[str, Meta(description="In lower case")]
    usage: Annotated[str, Meta(description="How it is written")]
    summary: Annotated[str, Meta(description="What it does")]
    example: Annotated[str, Meta(description="A table query that uses it")]


class Language(Struct, frozen=True):
    """The stages and functions that this server knows."""

    row_stages: Annotated[list[LanguageEntry], Meta(description="These also work in searches")]
    table_stages: Annotated[list[LanguageEntry], Meta(description="These need all rows")]
    aggregates: Annotated[list[LanguageEntry], Meta(description="The functions of `stats`")]
    scalars: Annotated[list[LanguageEntry], Meta(description="The functions of formulas")]


def get_outline(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    text = _query_of(request)
    with suggestions.correcting(services, {"q": text}, request.context.must_end, reads_stages=True):
        json_body.answer(response, outline(text, has_topics=services.has_topics, formats=services.formats))


def get_completions(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    json_body.answer(response, complete(_query_of(request), has_topics=services.has_topics, formats=services.formats))


def get_language(_services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    query_string.refuse_unknown(request.params, (query_string.TOPIC,))
    groups = (
        language_reference.row_stages(),
        language_reference.table_stages(),
        language_reference.aggregates(),
        language_reference.scalars(),
    )
    entries = ([LanguageEntry(*entry) for entry in group] for group in groups)
    json_body.answer(response, Language(*entries))


def _query_of(request: falcon.Request) -> str:
    """Return the request's parameter `q`, after checking its length and that there are no unknown parameters."""
    query_string.refuse_unknown(request.params, ("q", query_string.TOPIC))
    text = query_string.single({"q": request.params.get("q", "")})["q"]
    if len(text) > QUERY_CHARACTERS:
        raise QueryError(f"a query has at most {QUERY_CHARACTERS} characters", QUERY_CHARACTERS)
    return text
