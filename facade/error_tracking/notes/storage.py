"""Reads and changes the notes on errors on behalf of a request. The functions raise ServiceError if no node answers.

A note may have a name or a secret that was pasted by mistake. So its earlier versions do not wait for the topic to
grow: each change compacts them away, after which the nodes remove their bytes.
"""

from common.client.replicated_objects import ObjectTable
from common.error_tracking.error_notes import ERROR_NOTES, NoteEntry, StoredNote, notes_in
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.client.client import Client

# A compaction can copy a note just after another request has deleted it. So each request looks again afterwards.
COMPACTIONS = 4


def read_entries(client: Client, timing: Timing) -> dict[str, NoteEntry]:
    """Return the latest entry of each note by its id, in all topics and including deleted ones."""
    return replicated_objects.read(client, ERROR_NOTES, timing)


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


def ids_with_earlier_versions(client: Client, timing: Timing) -> set[str]:
    """Return the ids of the notes of which a replaced or deleted text is still stored."""
    texts = replicated_objects.read_texts(client, ERROR_NOTES.topic, timing)
    latest = ObjectTable(ERROR_NOTES, client.scheduler.paced(texts)).entries
    entries = (entry for entry, _ in ERROR_NOTES.decode(client.scheduler.paced(texts)))
    return {entry.name for entry in entries if entry.note and entry.version != latest[entry.name].version}
