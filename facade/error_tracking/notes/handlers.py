"""Handles `/v1/notes`, which lists, stores and deletes the notes on errors.

A request sees and changes only the notes in its own topics. A note in any other topic is reported as missing.
"""

import falcon
import structlog
from msgspec.structs import replace

from common import ids
from common.client.replicated_objects import new_version
from common.error_tracking.error_notes import ERROR_NOTES, NoteEntry, NoteIndex, StoredNote
from common.error_tracking.marks.mark_storage import MarkScope
from common.error_tracking.marks.message_kind_hashes import HashedKinds, hash_of, wildcards_of
from common.errors import MissingError, RequestError, ServiceError, UnavailableError
from common.topics import shown_name
from facade.api import if_match, json_body, query_string
from facade.client import replicated_objects
from facade.error_tracking.error_page import impact_counts
from facade.error_tracking.error_page.error_query import ErrorSelection
from facade.error_tracking.error_page.node_queries import IdBounds, PageReader
from facade.error_tracking.notes import storage
from facade.error_tracking.notes.schema import NoteList, NoteRequest, compared_members, presented_notes
from facade.query.handler_dependencies import QueryServices

log = structlog.get_logger()

MOST_NOTES = 1_000  # A topic has at most this many, because each list of errors reads them all.
_TOO_MANY = f"a topic has at most {MOST_NOTES:,} notes; delete some with `threefold notes remove`"
_EXAMPLE = '{"kind": "POST /cart/* 500", "service": "shop", "text": "mine, see ticket 42"}'


def list_notes(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    query_string.refuse_unknown(request.params, ("topic",))
    response.cache_control = ["no-store"]  # A cache would go on showing a note after it was deleted.
    json_body.answer(response, NoteList(presented_notes(storage.read_notes(services.client, request.context.timing))))


def post_note(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `POST /v1/notes`: store the note once for each topic of its error, and respond with these notes."""
    query_string.refuse_unknown(request.params, ("topic",))
    body = json_body.decode(request, NoteRequest, _EXAMPLE)
    if not body.text.strip():
        raise RequestError(f"a note needs a text, as in {_EXAMPLE}")
    client, context = services.client, request.context
    notes = [
        StoredNote(
            scope=MarkScope.of(topic, body.service or None),
            kind_hash=hash_of(body.kind),
            wildcards=wildcards_of(body.kind),
            excepted=HashedKinds.of(body.excepted) if body.excepted else None,
            text=body.text.strip(),
            author=str(context.principal) if context.principal else None,
            at_ms=ids.now_ms(),
        )
        for topic in _topics_of_error(services, request, body)
    ]

    # This may search the log, so it runs before the lock is taken, which other changes wait for.
    members = _members_of_error(services, request, body, notes) if request.get_header("If-Match") is not None else []

    with replicated_objects.exclusively(client):
        entries = storage.read_entries(client, context.timing)
        present = {name: entry.note for name, entry in entries.items() if entry.note}
        index = NoteIndex(present.values())
        replaced: list[StoredNote | None] = []
        for note in notes:
            earlier = present.get(note.id)
            if earlier is None:
                if sum(other.scope.topic == note.scope.topic for other in present.values()) >= MOST_NOTES:
                    raise RequestError(_TOO_MANY)
                # The new note takes the place of those that the error shows through merged kinds.
                shown = index.find(body.kind, (member for member in members if member[0] == note.scope))
                replaced += shown or [None]
            elif earlier.text != note.text:  # An equal text loses nothing, and may be this request's first attempt.
                replaced.append(earlier)
        _require_seen(request, replaced)

        # The time tells the versions of a note apart in its entity tag, so it must differ, whatever the clocks say.
        notes = [
            replace(note, at_ms=max(note.at_ms, present[note.id].at_ms + 1)) if note.id in present else note
            for note in notes
        ]
        for note in notes:
            entry = NoteEntry(note.id, new_version(entries.get(note.id)), note.scope.topic, note)
            replicated_objects.write(client, ERROR_NOTES, entry, context.timing)
            log.info("note stored", note=note.id, client=context.client)
    try:
        storage.erase_earlier_versions(client, context.timing)
    except ServiceError as error:  # The note is stored, and the background check tries again.
        log.warning("earlier versions of notes were not erased", reason=error)
    json_body.answer(response, NoteList(presented_notes(notes)))


def delete_note(services: QueryServices, request: falcon.Request, response: falcon.Response, note_id: str) -> None:
    """Handle `DELETE /v1/notes/{note_id}`. It succeeds only if no version is left, and may be repeated until then."""
    query_string.refuse_unknown(request.params, ("topic",))
    client, context = services.client, request.context
    missing = MissingError(f"there is no note {note_id[:40]!r}; `threefold notes list` shows their ids")
    with replicated_objects.exclusively(client):
        entry = storage.read_entries(client, context.timing).get(note_id)
        if not (entry and entry.is_in(client.topics)):
            raise missing
        if entry.note:
            _require_seen(request, [entry.note])
            tombstone = NoteEntry(note_id, new_version(entry), entry.topic, None)
            replicated_objects.write(client, ERROR_NOTES, tombstone, context.timing)
        elif note_id not in storage.ids_with_earlier_versions(client, context.timing):
            raise missing
    if note_id in storage.erase_earlier_versions(client, context.timing):
        raise UnavailableError("the erasure", "the note is hidden, but other changes keep copying it; delete it again")
    log.info("note deleted", note=note_id, client=context.client)
    response.status = falcon.HTTP_204


def _require_seen(request: falcon.Request, replaced: list[StoredNote | None]) -> None:
    """Raise PreconditionError if the request has `If-Match`, and that does not name each note that it would replace.

    The message does not quote the note, because an error may be logged, where the text could not be erased.
    """

    def describe(index: int) -> str:
        note = replaced[index]
        if note is None:
            return "the note has been deleted"
        return f"{note.author or 'somebody'} wrote a note at {ids.text_of_ms(note.at_ms)} that you have not seen"

    if_match.require_seen(request, [compared_members(note) for note in replaced], describe)


def _members_of_error(
    services: QueryServices, request: falcon.Request, body: NoteRequest, notes: list[StoredNote]
) -> list[tuple[MarkScope, str]]:
    """Return the scopes and keys of the error's lines, by which `NoteIndex` finds the notes of merged kinds."""
    scopes, own_ids = {note.scope for note in notes}, {note.id for note in notes}
    stored = storage.read_notes(services.client, request.context.timing)
    has_other_notes = any(note.scope in scopes and note.id not in own_ids for note in stored)
    selection = ErrorSelection(body.kind, body.service or "", body.excepted, environment=None, at="")
    if not (has_other_notes and selection.fits_in_query):
        return [(scope, body.kind) for scope in scopes]
    groups = impact_counts.read_groups(PageReader(services, request), selection.query(only_errors=False))
    return [(group.scope, group.key) for group in groups]


def _topics_of_error(services: QueryServices, request: falcon.Request, body: NoteRequest) -> list[str]:
    """Return the request's only topic, or else those of its topics in which the error has lines.

    A note in any other topic would be shown to people who cannot read its error. Raises MissingError if there is none.
    """
    topics = services.topics if services.client.topics is None else services.client.topics
    if len(topics) == 1:
        return [shown_name(topic) for topic in topics]
    selection = ErrorSelection(body.kind, body.service or "", body.excepted, environment=None, at="")
    if not selection.fits_in_query:
        raise RequestError("this error is too long to look up; name its topic, as in ?topic=default")
    query = selection.query(only_errors=False)
    rows = PageReader(services, request).table(query, "| stats count() by @topic", IdBounds())
    if not rows:
        raise MissingError("this kind has no lines in this service; check both, or name a topic, as in ?topic=default")
    return sorted(topic for topic, _ in rows)
