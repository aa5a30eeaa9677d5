"""Declares the routes under `/v1/erasures`, and `/v1/messages/{id}`, which reads or erases one message."""

from typing import Annotated, Literal

from msgspec import Meta

from common.security.tokens import Scope
from facade.api.route_types import NODE_HEADER, TOPICS, CursorParameter, Named, Operation, PageSize, Route
from facade.api.schema import Id
from facade.compression_and_charsets import JSON, NDJSON
from facade.query.erasure import handlers
from facade.query.erasure.schema import (
    ErasureByIds,
    ErasureList,
    ErasureOutcome,
    ErasurePreview,
    ErasureRecord,
    ErasureRequest,
)
from facade.query.handlers import get_message
from facade.query.schema import MessageBody
from facade.query.search_params import LIMIT

_ErasureLines = Annotated[ErasureRecord, Meta(description="One such object in each line")]
_IN_PATH: Named = {"message_id": (Id, "Id of a message")}

ERASURE_ROUTES = {
    "/v1/messages/{message_id}": Route(
        in_path=_IN_PATH,
        in_history=True,
        get=Operation(
            get_message,
            Scope.READ,
            "getMessage",
            "One message",
            {200: {JSON: MessageBody}},
            (400, 404, 503),
            query=TOPICS,
            response_headers=NODE_HEADER,
        ),
        delete=Operation(
            handlers.erase_message,
            Scope.ADMIN,
            "eraseMessage",
            "Erase one message permanently",
            {204: {}},
            (400, 404, 503),
            query=TOPICS,
            response_headers={**NODE_HEADER, "X-Warning": (str, "Why the message may stay in the archive")},
        ),
    ),
    "/v1/erasures/ids": Route(
        post=Operation(
            handlers.erase_by_ids,
            Scope.ADMIN,
            "eraseMessagesByIds",
            "Erase the messages with some ids permanently",
            {200: {JSON: ErasureOutcome}},
            (400, 413, 503),
            {JSON: ErasureByIds},
            query=TOPICS,
        ),
    ),
    "/v1/erasures": Route(
        post=Operation(
            handlers.post,
            Scope.ADMIN,
            "eraseMessages",
            "Preview the erasure of the messages that match a query; with `confirm`, erase them permanently",
            {200: {JSON: ErasurePreview | ErasureRecord, NDJSON: _ErasureLines}},
            (400, 409, 413, 503),
            {JSON: ErasureRequest},
            example={"query": "user=ada"},
            query=TOPICS,
        ),
        get=Operation(
            handlers.get,
            Scope.ADMIN,
            "listErasures",
            "The records of erasures by query, the newest first",
            {200: {JSON: ErasureList}},
            (400, 503),
            query={
                "mode": (Literal["query", "id"], "Erasures by query, which is the default, or by id"),
                "after": (CursorParameter, "Continue after this cursor"),
                "limit": (PageSize, f"Maximum records per page, by default {LIMIT}"),
                **TOPICS,
            },
        ),
    ),
}
