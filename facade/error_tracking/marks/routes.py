"""Declares the routes under `/v1/marks`, with which people ignore or resolve kinds of messages."""

from typing import Annotated

from msgspec import Meta

from common.security.tokens import Scope
from facade.api.if_match import IF_MATCH
from facade.api.route_types import TOPICS, Operation, Route
from facade.compression_and_charsets import JSON
from facade.error_tracking.marks.handlers import delete_mark, list_marks, post_batch, post_mark, post_undo
from facade.error_tracking.marks.schema import (
    Change,
    MadeMarks,
    MarkBatch,
    MarkBatchResult,
    MarkList,
    MarkRequest,
    UndoRequest,
    UndoResult,
)

_MarkId = Annotated[str, Meta(pattern="^[0-9a-f]{16}$", examples=["5f0c2a91d47be836"])]

MARK_ROUTES = {
    "/v1/marks": Route(
        get=Operation(
            list_marks,
            Scope.READ,
            "listMarks",
            "The marks of ignored and resolved kinds",
            {200: {JSON: MarkList}},
            (400, 503),
            query={"check": (bool, "Find all marks that match nothing, which reads the log"), **TOPICS},
        ),
        post=Operation(
            post_mark,
            Scope.EDIT,
            "markKind",
            "Ignore or resolve a kind of a service, in each topic of the request",
            {200: {JSON: MadeMarks}},
            (400, 412, 413, 503),
            {JSON: MarkRequest},
            example={"kind": "POST /cart/* 500", "service": "shop", "state": "resolved"},
            query=TOPICS,
            headers=IF_MATCH,
        ),
    ),
    "/v1/marks/batch": Route(
        post=Operation(
            post_batch,
            Scope.EDIT,
            "markKinds",
            "Ignore or resolve several kinds, and name those that fail",
            {200: {JSON: MarkBatchResult}},
            (400, 413, 503),
            {JSON: MarkBatch},
            example={"decisions": [{"kind": "POST /cart/* 500", "service": "shop", "state": "resolved"}]},
            query=TOPICS,
            headers=IF_MATCH,
        ),
    ),
    "/v1/marks/undo": Route(
        post=Operation(
            post_undo,
            Scope.EDIT,
            "undoMarks",
            "Undo changes of marks, except where they have changed again",
            {200: {JSON: UndoResult}},
            (400, 413, 503),
            {JSON: UndoRequest},
            example={"changes": ["5f0c2a91d47be836-9b1e04c7"]},
            query=TOPICS,
        ),
    ),
    "/v1/marks/{mark_id}": Route(
        in_path={"mark_id": (_MarkId, "The id of a mark")},
        delete=Operation(
            delete_mark,
            Scope.EDIT,
            "deleteMark",
            "Remove a mark",
            {204: {}},
            (400, 404, 412, 503),
            query=TOPICS,
            headers=IF_MATCH,
            response_headers={"X-Undo": (Change, "This change, for `POST /v1/marks/undo`")},
        ),
    ),
}
