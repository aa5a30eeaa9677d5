"""Reads and changes the notes on errors on behalf of a request. The functions raise ServiceError if no node answers.

A note may have a name or a secret that was pasted by mistake. So its earlier versions do not wait for the topic to
grow: each change compacts them away, after which the nodes remove their bytes. The other side of a network split may
have copied such a version meanwhile, and its copy arrives without any request. So each facade also looks regularly.
"""

from collections.abc import Iterable
from contextlib import suppress

from common.client.replicated_objects import ObjectTable
from common.error_tracking.error_notes import ERROR_NOTES, NoteEntry, StoredNote, notes_in
from common.errors import ServiceError
from common.protocol.log_message import Message
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.client.client import Client
from facade.client.followed_topics import FollowedTopics
from facade.greenlet_scheduler import Event

# A compaction can copy a note just after another request has deleted it. So each request looks again afterwards.
COMPACTIONS = 4
CHECK_S = 15.0  # Each look costs one small request, unless notes have changed.


class _NoteTable(ObjectTable[NoteEntry]):
    """A view of the notes for FollowedTopics. It also tracks which notes still have an earlier text in the topic."""

    def __init__(self) -> None:
        super().__init__(ERROR_NOTES)
        self.with_earlier_versions: set[str] = set()

    def add_messages(self, messages: Iterable[Message]) -> None:
        for entry, text in ERROR_NOTES.decode(message.msg for message in messages):
            known = self.entries.get(entry.name, entry)
            earlier = entry if entry.version < known.version else known
            if entry.version != known.version and earlier.note:
                self.with_earlier_versions.add(entry.name)
            self.put(entry, text)


_NOTES = FollowedTopics((ERROR_NOTES.topic,), _NoteTable)


def read_entries(client: Client, timing: Timing) -> dict[str, NoteEntry]:
    """Return the latest entry of each note by its id, in all topics and including deleted ones."""
    return _NOTES.read(client, timing).entries.copy()


def read_notes(client: Client, timing: Timing) -> list[StoredNote]:
    """Return the notes in the client's topics, the newest first."""
    return notes_in(read_entries(client, timing).values(), client.topics)


def erase_earlier_versions(client: Client, timing: Timing) -> set[str]:
    """Remove the texts that were replaced or deleted. Return the ids of the notes that still have some."""
    for _ in range(COMPACTIONS):
        if not ids_with_earlier_versions(client, timing):
            return set()
        replicated_objects.compact(client, ERROR_NOTES)
    return ids_with_earlier_versions(client, timing)


def keep_erasing_earlier_versions(client: Client, stop: Event) -> None:
    """Remove in the background the texts that come back after a split, or that a failed request has left."""

    def erase() -> None:
        with suppress(ServiceError):  # The next round tries again.
            erase_earlier_versions(client, Timing())

    client.scheduler.repeat(CHECK_S, erase, stop)


def ids_with_earlier_versions(client: Client, timing: Timing) -> set[str]:
    """Return the ids of the notes of which a replaced or deleted text is still stored."""
    return _NOTES.read(client, timing).with_earlier_versions.copy()
