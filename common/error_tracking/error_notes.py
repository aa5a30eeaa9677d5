"""Defines how the notes on errors are stored in an internal topic, and finds the notes of an error.

A note is a person's short text about one kind in one topic and service, such as "mine" or the link to a ticket. Like a
mark, it names its kind only by a hash, so it keeps nothing of a message that is erased later. Unlike a mark, it changes
no state, and it is the same in all environments.
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterable

import msgspec
from msgspec import Struct

from common.client.replicated_objects import ObjectKind
from common.error_tracking.marks.mark_storage import ID_CHARACTERS, MarkScope
from common.error_tracking.marks.message_kind_hashes import HashedKinds, Wildcards, hash_of, masked_kind
from common.query.error_tracking import classify_record
from common.query.error_tracking.kind_details import BEFORE_WORDS
from common.topics import Topics, stored_name

NOTE_CHARACTERS = 500  # enough for a sentence and a link, and short enough for a row and a chat


class StoredNote(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A note. `excepted` has the kinds that fit its wildcards, but had rows of their own when it was written."""

    scope: MarkScope
    kind_hash: str
    wildcards: Wildcards
    text: str
    author: str | None
    at_ms: int
    excepted: HashedKinds | None = None

    @property
    def id(self) -> str:
        """Identify the note by its scope and its kind, so that a later note on the same error replaces it."""
        return hashlib.sha256(msgspec.json.encode(("note", self.scope, self.kind_hash))).hexdigest()[:ID_CHARACTERS]


class NoteEntry(Struct, frozen=True, tag="note"):
    """One version of a note, named by its id. `note` is None if it was deleted. `topic` is as users name it."""

    name: str
    version: str
    topic: str
    note: StoredNote | None

    def is_in(self, topics: Topics) -> bool:
        return topics is None or stored_name(self.topic) in topics


# The facades compact this topic whenever it has an outdated text, and not only when it has grown.
ERROR_NOTES = ObjectKind("_error_notes", NoteEntry, is_tombstone=lambda entry: not entry.note, writers_compact=False)


def notes_in(entries: Iterable[NoteEntry], topics: Topics) -> list[StoredNote]:
    """Return the notes of these topics, the newest first, given the latest entry of each. None means all topics."""
    return _newest_first(entry.note for entry in entries if entry.note and entry.is_in(topics))


class NoteIndex:
    """Finds the notes of an error. A lookup computes one hash for each set of wildcards, and not for each note."""

    def __init__(self, notes: Iterable[StoredNote]) -> None:
        self._notes: dict[tuple[MarkScope, str], StoredNote] = {}
        self._wildcards = defaultdict[MarkScope, set[Wildcards]](set)
        for note in notes:
            self._notes[note.scope, note.kind_hash] = note
            self._wildcards[note.scope].add(note.wildcards)

    def find(self, kind: str, members: Iterable[tuple[MarkScope, str]]) -> list[StoredNote]:
        """Return the notes of the error `kind`, the newest first. `members` has the scopes and keys of its lines.

        Normally that is one note for each scope. But a list may show "user ann left" today, and merge it into "user <*>
        left" tomorrow. So in a scope without a note on `kind` itself, the notes that cover its members count.
        """
        if not self._notes:
            return []
        kind_hash = hash_of(kind)
        found: list[StoredNote] = []
        for scope, key in set(members):
            note = self._notes.get((scope, kind_hash))
            found += [note] if note else self._covering(scope, classify_record.spelled(key))
        return _newest_first(set(found))

    def _covering(self, scope: MarkScope, kind: str) -> list[StoredNote]:
        hashes = {hash_of(masked_kind(kind, wildcards)) for wildcards in self._wildcards.get(scope, ())}
        notes = (self._notes.get((scope, kind_hash)) for kind_hash in hashes)
        found = [note for note in notes if note and not (note.excepted and note.excepted.covers(kind))]
        without_words, _, words = kind.partition(BEFORE_WORDS)
        return self._covering(scope, without_words) if words and not found else found


def _newest_first(notes: Iterable[StoredNote]) -> list[StoredNote]:
    return sorted(notes, key=lambda note: (-note.at_ms, note.id))
