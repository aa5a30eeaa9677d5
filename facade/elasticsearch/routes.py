"""The routes of Elasticsearch's API."""

from dataclasses import replace
from functools import partial
from typing import Annotated, Any

from msgspec import Meta

from common.security.tokens import Scope
from facade.adapter import Adapter
from facade.api.route_types import ErrorFormat, Named, Operation, PathRules, Route
from facade.api.write_route_helpers import (
    INTO_TOPIC,
    TENANT,
    WRITE_FAILS,
    WRITE_HEADERS,
)
from facade.compression_and_charsets import JSON, NDJSON
from facade.elasticsearch import handlers
from facade.ingest.api.routes import PARSE

_IN_PATH: Named = {"index": (str, "The default index for actions without `_index`")}

# Elasticsearch allows a trailing slash, and Fluent Bit sends `_bulk/`.
_RULES = PathRules(lambda path: path.startswith("/elastic/"), ignores_trailing_slash=True)
_elastic_route = partial(
    Route,
    rules=_RULES,
    offers_basic=True,
    for_shippers=True,
    errors=ErrorFormat(handlers.failure, {JSON: dict[str, Any]}),
)
_HANDSHAKE = Operation(
    handlers.handshake, Scope.WRITE, "", "The version handshake of Elasticsearch", {200: {JSON: dict[str, Any]}}
)
_BULK = Operation(
    handlers.bulk,
    Scope.WRITE,
    "",
    "Store the documents of an Elasticsearch bulk request",
    {200: {JSON: handlers.BulkResponse}},
    (*WRITE_FAILS, 404),
    {NDJSON: Annotated[Any, Meta(description="For each document, a line with its action and a line with itself")]},
    query=PARSE | INTO_TOPIC,
    headers=TENANT,
    response_headers=WRITE_HEADERS,
)
_ELASTIC = Operation(handlers.other, Scope.WRITE)

ELASTIC_ROUTES = {
    "/elastic": _elastic_route(get=replace(_HANDSHAKE, id="elasticVersion")),
    "/elastic/": _elastic_route(get=_HANDSHAKE),
    "/elastic/_bulk": _elastic_route(
        in_history=True,
        post=replace(_BULK, id="elasticBulk"),
        put=replace(_BULK, id="elasticPutBulk"),
    ),
    "/elastic/{index}/_bulk": _elastic_route(
        in_path=_IN_PATH,
        in_history=True,
        post=replace(_BULK, id="elasticIndexBulk"),
        put=replace(_BULK, id="elasticPutIndexBulk"),
    ),
    **dict.fromkeys(
        ("/elastic/{index}", "/elastic/{index}/{rest:path}"),
        _elastic_route(in_history=True, get=_ELASTIC, post=_ELASTIC, put=_ELASTIC, delete=_ELASTIC),
    ),
}


ADAPTER = Adapter(ELASTIC_ROUTES)
