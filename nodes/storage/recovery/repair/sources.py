"""Reads segment files outside of any journal: those of backups, unlisted ones, and the intact parts of damaged ones."""

import contextlib
import itertools
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from common.errors import DamagedError
from nodes.storage.db.files import segments_of
from nodes.storage.db.folder import Folder
from nodes.storage.recovery.contents import DATABASE
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.segments import catalog, writer
from nodes.storage.segments.catalog import HISTORY, Entry, Segment
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.parquet.columns import stored_of
from nodes.storage.segments.store import Segments
from nodes.storage.values import Stored


class _FileInMemory(Folder):
    """A folder in which every name has the same content."""

    def __init__(self, data: bytes) -> None:
        super().__init__(Path())
        self._data = data

    def read(self, name: str) -> bytes:  # noqa: ARG002
        return self._data

    def read_at(self, name: str, start: int, end: int) -> bytes:  # noqa: ARG002
        return self._data[start:end]

    def read_into(self, name: str, ranges: Iterable[tuple[int, int]], image: memoryview) -> bool:  # noqa: ARG002
        for start, end in ranges:
            image[start:end] = self._data[start:end]
        return True


def content_of(database: Path, name: str) -> bytes:
    """A segment of a journal or a backup; empty if it is missing or the disk cannot read it."""
    try:
        return (segments_of(database) / name).read_bytes()
    except PermissionError:  # This is no damage, so nothing may be given up for it.
        raise
    except OSError:
        return b""


def names_in(database: Path) -> list[str]:
    """The names of the finished files and of the copies of objects beside a database."""
    folder = Folder(segments_of(database))
    return sorted(name for name in (*folder.names(), *folder.names(f"{HISTORY}/")) if name.endswith(".parquet"))


def entry_of(name: str, data: bytes) -> Entry:
    """The catalog entry of an intact file, with all rows visible."""
    return writer.describe(name, data, lambda segment: _reader(segment, data).records())


def messages_of(segment: Segment, data: bytes) -> Iterator[Stored]:
    """The visible messages of those row groups of a file whose checksums are right."""
    if len(data) < segment.size_bytes:
        return
    reader = _reader(segment, data)
    with contextlib.suppress(DamagedError):  # Without the footer, nothing can be verified.
        for start, stop in itertools.pairwise(reader.footer.starts):
            visible = bytes(start) + reader.visible[start:stop] + bytes(segment.length - stop)
            with contextlib.suppress(DamagedError):
                for records in reader.showing(reader.segment.showing(visible)).records():
                    yield from stored_of(records)


def intact_files(database: Path, names: Iterable[str]) -> Iterator[tuple[Entry, bytes]]:
    """The entry and the content of each of the named files that is intact."""
    for name in names:
        data = content_of(database, name)
        if catalog.is_intact(name, data):
            yield entry_of(name, data), data


def backed_up(backup: Salvage, is_needed: Callable[[Segment], bool]) -> Iterator[Stored]:
    """The messages in the needed segments of a backup, and then its unsealed ones."""
    entries = backup.catalog()
    whole = backup.path.with_name(DATABASE)  # A partial backup shares the segments of the whole one.
    if entries is None:
        entries = [entry for entry, _ in intact_files(whole, names_in(whole))]
    for segment, _, _ in entries:
        if is_needed(segment):
            yield from messages_of(segment, content_of(whole, segment.name))
    yield from backup.messages()


def _reader(segment: Segment, data: bytes) -> FileReader:
    local = segment._replace(name=segment.name.removeprefix(f"{HISTORY}/"))
    return FileReader(Segments(_FileInMemory(data)), local, {})
