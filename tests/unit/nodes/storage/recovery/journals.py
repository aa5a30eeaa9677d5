"""Journals are built in memory, which is cheap, and then written to files for recovery to read."""

import sqlite3
from contextlib import closing

from common import ids
from common.protocol.log_message import Message
from common.protocol.replication import ERASURE, Record
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.recovery import DATABASE
from nodes.storage.value_types import HOUR_MS
from tests.unit.nodes.storage.segments.journals import BEGIN_S, messages
from tests.unit.nodes.storage.tiers import holding

A, B, C, D, E, F = messages(6)
START_MS = BEGIN_S * 1_000 // HOUR_MS * HOUR_MS  # of the hour of these messages


def in_hour(hour):
    """A message from the first second of an hour, counted from START_MS."""
    return Message(ids.id_at((START_MS + hour * HOUR_MS + 500) * 10**6, 0), f"hour {hour}")


def erasure(message):
    return Record(0, message.id, "", term=ERASURE, topic=message.topic)


def written(journal, folder):
    """Write the database and the segments of a journal in memory to a folder; returns the path of the database."""
    folder.mkdir(exist_ok=True)
    path = folder / DATABASE
    with closing(sqlite3.connect(path)) as copy:
        journal.tables.connection.backup(copy)
    for name, data in journal.tables.folder.files.items():
        Folder(segments_of(path)).write(name, data)
    return path


async def on_disk(folder, *rows, files=()):
    """The database of a closed journal, with each range of `files` sealed and the others as rows."""
    journal = await holding("files", *files)
    journal.maintenance.sealing = False
    for part in rows:
        await journal.commit([part], None)
    await journal.engine.compactor.settle()
    return written(journal, folder)
