"""Reads segment files outside of any journal: those of backups, unlisted ones, and the intact parts of damaged ones."""

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.recovery.database_inspection import DATABASE
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Entry, Segment
from nodes.storage.segments.read_without_catalog import entry_of, messages_of
from nodes.storage.value_types import Stored


def content_of(database: Path, name: str) -> bytes:
    """Return a segment of a journal or a backup, or an empty result if it is missing or the disk cannot read it."""
    try:
        return (segments_of(database) / name).read_bytes()
    except PermissionError:  # This is not damage, so nothing may be given up for it.
        raise
    except OSError:
        return b""


def names_in(database: Path) -> list[str]:
    """Return the names of the finished files and of the copies of objects beside a database."""
    folder = Folder(segments_of(database))
    return sorted(name for name in (*folder.names(), *folder.names(f"{HISTORY}/")) if name.endswith(".parquet"))


def intact_files(database: Path, names: Iterable[str]) -> Iterator[tuple[Entry, bytes]]:
    """Yield the entry and the content of each of the named files that is intact."""
    for name in names:
        data = content_of(database, name)
        if catalog.is_intact(name, data):
            yield entry_of(name, data), data


def backed_up(backup: Salvage, is_needed: Callable[[Segment], bool]) -> Iterator[Stored]:
    """Yield the messages in the needed segments of a backup, and then its unsealed ones."""
    entries = backup.catalog()
    whole = backup.path.with_name(DATABASE)  # A partial backup uses the segment folder of the complete one.

    # The backup's catalog is damaged, so go by the intact files in its folder.
    if entries is None:
        entries = [entry for entry, _ in intact_files(whole, names_in(whole))]
    for segment, _, _ in entries:
        if is_needed(segment):
            yield from messages_of(segment, content_of(whole, segment.name))
    yield from backup.messages()
