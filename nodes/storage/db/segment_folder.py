"""Reads and writes the files in a journal's folder of segments. All methods raise OSError."""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from common.file_helpers import flush_folder, write_flushed

_OWN_NAME = re.compile(r"[0-9].*-.*\.parquet(\.partial)?")  # An operator's `….parquet.bak` is left alone.
_DAMAGED_NAME = re.compile(r"[0-9].*-.*\.parquet\.damaged")
_PARTIAL = ".partial"  # suffix of a file that is being written, so that readers of *.parquet do not see it
DAMAGED = ".damaged"  # suffix of an unreadable copy of an object, which stays until the object is known to be intact


class Folder:
    """Stores immutable files by name, which may begin with a subfolder. It is created with its first file."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def names(self, prefix: str = "") -> Iterator[str]:
        """Return the names of the segment files, including partial ones, lazily.

        `prefix` is a subfolder and a slash.
        """
        return self._matching(prefix, _OWN_NAME)

    def damaged_names(self, prefix: str) -> list[str]:
        """Return the earlier names of the files in a subfolder that were renamed with the suffix DAMAGED."""
        return [name.removesuffix(DAMAGED) for name in self._matching(prefix, _DAMAGED_NAME)]

    def size(self, name: str) -> int | None:
        """Return the size of a file, or None if it is missing."""
        try:
            return os.stat(f"{self.path}/{name}").st_size  # noqa: PTH116 (a Path would take three times as long)
        except (FileNotFoundError, NotADirectoryError):
            return None

    def sizes(self, prefix: str = "") -> dict[str, int]:
        """Return the size of each of the `names`."""
        return {name: size for name in self.names(prefix) if (size := self.size(name)) is not None}

    def has(self, name: str) -> bool:
        return (self.path / name).exists()

    def read(self, name: str) -> bytes:
        return (self.path / name).read_bytes()

    def read_if_exists(self, name: str) -> bytes | None:
        try:
            return self.read(name)
        except FileNotFoundError:
            return None

    def read_at(self, name: str, start: int, end: int) -> bytes:
        """Return the bytes of a file in [start, end)."""
        descriptor = os.open(f"{self.path}/{name}", os.O_RDONLY)
        try:
            return os.pread(descriptor, end - start, start)
        finally:
            os.close(descriptor)

    def read_into(self, name: str, ranges: Iterable[tuple[int, int]], image: memoryview) -> bool:
        """Copy each [start, end) of a file to the same place in `image`; False if the file is too short."""
        descriptor = os.open(f"{self.path}/{name}", os.O_RDONLY)
        try:
            return all(os.preadv(descriptor, [image[start:end]], start) == end - start for start, end in ranges)
        finally:
            os.close(descriptor)

    def write(self, name: str, data: bytes) -> None:
        """Create or replace a file atomically and durably."""
        self.path.mkdir(mode=0o700, exist_ok=True)
        partial = self.path / f"{name}{_PARTIAL}"
        partial.parent.mkdir(mode=0o700, exist_ok=True)
        try:
            write_flushed(partial, data)
            partial.replace(self.path / name)
        finally:
            partial.unlink(missing_ok=True)

        # Flush the folder so that the new name survives a power cut, and its parent because the folder may be new.
        flush_folder(partial.parent)
        flush_folder(partial.parent.parent)

    def rename(self, name: str, new_name: str) -> None:
        (self.path / name).replace(self.path / new_name)

    def remove(self, name: str) -> None:
        """Delete a file if it exists."""
        (self.path / name).unlink(missing_ok=True)

    def _matching(self, prefix: str, pattern: re.Pattern[str]) -> Iterator[str]:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), os.scandir(self.path / prefix) as entries:
            yield from (prefix + entry.name for entry in entries if pattern.fullmatch(entry.name))
