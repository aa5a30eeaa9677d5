"""Declares the routes under `/v1/notes`, with which people keep a short text on an error."""

from typing import Annotated

from msgspec import Meta

from common.security.tokens import Scope
from facade.api.if_match import IF_MATCH
from facade.api.route_types import TOPICS, Operation, Route
from facade.compression_and_charsets import JSON
from facade.error_tracking.notes.handlers import delete_note, list_notes, post_note
from facade.error_tracking.notes.schema import NoteList, NoteRequest

_NoteId = Annotated[str, Meta(pattern="^[0-9a-f]{16}$", examples=["5f0c2a91d47be836"])]

NOTE_ROUTES = {
    "/v1/notes": Route(
        get=Operation(
            list_notes,
            Scope.READ,
            "listNotes",
            "The notes on errors",
            {200: {JSON: NoteList}},
            (400, 503),
            query=TOPICS,
        ),
        post=Operation(
            post_note,
            Scope.EDIT,
            "setNote",
            "Write or replace the note on a kind of a service, in the topics that have its lines",
            {200: {JSON: NoteList}},
            (400, 404, 412, 413, 503),
            {JSON: NoteRequest},
            example={"kind": "POST /cart/* 500", "service": "shop", "text": "mine, see ticket 42"},
            query=TOPICS,
            headers=IF_MATCH,
        ),
    ),
    "/v1/notes/{note_id}": Route(
        in_path={"note_id": (_NoteId, "The id of a note")},
        delete=Operation(
            delete_note,
            Scope.EDIT,
            "deleteNote",
            "Delete a note, and erase all its versions",
            {204: {}},
            (400, 404, 412, 503),
            query=TOPICS,
            headers=IF_MATCH,
        ),
    ),
}
