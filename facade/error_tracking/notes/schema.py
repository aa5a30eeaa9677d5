"""The requests and responses about the notes on errors."""

from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta, Struct, field

from common import ids
from common.error_tracking.error_notes import NOTE_CHARACTERS, StoredNote
from common.error_tracking.marks.mark_storage import MOST_EXCEPTIONS
from facade.api.if_match import Members, etag_of
from facade.error_tracking.marks.schema import KIND_CHARACTERS, MarkService, MarkTopic


class ErrorNote(Struct, frozen=True):
    """A person's note on an error."""

    id: Annotated[str, Meta(description="Identifies the kind in its topic and service")]
    topic: MarkTopic
    service: MarkService
    text: Annotated[str, Meta(description="Plain text, which a client must escape")]
    author: Annotated[str | None, Meta(description="Such as `user ada` or `token ci`; null without authentication")]
    time: Annotated[str, Meta(description="When it was written")]
    etag: Annotated[str, Meta(description="Identifies this version, for `If-Match`")]


class NoteRequest(Struct, frozen=True, forbid_unknown_fields=True):
    """A note on a kind of a service. It replaces an earlier one."""

    kind: Annotated[str, Meta(description="A value of `@record(kind)`, perhaps with `<*>`", max_length=KIND_CHARACTERS)]
    service: MarkService
    text: Annotated[str, Meta(description="Plain text", min_length=1, max_length=NOTE_CHARACTERS)]
    excepted: Annotated[
        tuple[Annotated[str, Meta(max_length=KIND_CHARACTERS)], ...],
        Meta(
            description="Kinds that fit `kind`, but are other errors: the `except` of a row", max_length=MOST_EXCEPTIONS
        ),
    ] = field(default=(), name="except")


class NoteList(Struct, frozen=True):
    """Notes on errors, the newest first."""

    notes: list[ErrorNote]


def compared_members(note: StoredNote | None) -> Members | None:
    """Return what `If-Match` compares. The text is left out, because a hash would let people guess a deleted one."""
    return {"note": (note.id, note.author, note.at_ms)} if note else None


def presented_notes(notes: Iterable[StoredNote]) -> list[ErrorNote]:
    return [
        ErrorNote(
            id=note.id,
            topic=note.scope.topic,
            service=note.scope.service,
            text=note.text,
            author=note.author,
            time=ids.text_of_ms(note.at_ms),
            etag=etag_of(compared_members(note)),
        )
        for note in notes
    ]
