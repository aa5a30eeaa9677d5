"""Declares the routes under `/v1/marks`, with which people ignore or resolve kinds of messages."""

from typing import Annotated

from msgspec import Meta

from common.security.tokens import Scope
from facade.api.route_types import TOPICS, Operation, Route
from facade.compression_and_charsets import JSON
from facade.error_tracking.marks.handlers import delete_mark, list_marks, post_mark
from facade.error_tracking.marks.schema import MadeMarks, MarkList, MarkRequest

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
            query=TOPICS,
        ),
        post=Operation(
            post_mark,
            Scope.EDIT,
            "markKind",
            "Ignore or resolve a kind of a service, in each topic of the request",
            {200: {JSON: MadeMarks}},
            (400, 413, 503),
            {JSON: MarkRequest},
            example={"kind": "POST /cart/* 500", "service": "shop", "state": "resolved"},
            query=TOPICS,
        ),
    ),
    "/v1/marks/{mark_id}": Route(
        in_path={"mark_id": (_MarkId, "The id of a mark")},
        delete=Operation(
            delete_mark, Scope.EDIT, "deleteMark", "Remove a mark", {204: {}}, (400, 404, 503), query=TOPICS
        ),
    ),
}
