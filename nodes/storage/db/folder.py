"""The folder with a journal's segment files. All methods raise OSError."""

import contextlib
import os
from pathlib import Path

from common.files import flush_folder

_PARTIAL = ".partial"  # suffix of a file that is being written, so that readers of *.parquet do not see it


class Folder:
    """Stores immutable files by name, which may begin with a subfolder. It is created with its first file."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def sizes(self, prefix: str = "") -> dict[str, int]:
        """The size of each segment file by name, including partial ones; `prefix` is a subfolder and a slash."""
        sizes = {}
        for file in (self.path / prefix).glob("[0-9]*-*.parquet*"):
            with contextlib.suppress(FileNotFoundError):
                sizes[prefix + file.name] = file.stat().st_size
        return sizes

    def has(self, name: str) -> bool:
        """True if a file exists."""
        return (self.path / name).exists()

    def source(self, name: str) -> Path | bytes:
        """Where Arrow reads a file from."""
        return self.path / name

    def read(self, name: str) -> bytes:
        """The content of a file."""
        return (self.path / name).read_bytes()

    def read_at(self, name: str, start: int, end: int) -> bytes:
        """The bytes of a file in [start, end)."""
        descriptor = os.open(f"{self.path}/{name}", os.O_RDONLY)
        try:
            return os.pread(descriptor, end - start, start)
        finally:
            os.close(descriptor)

    def write(self, name: str, data: bytes) -> None:
        """Create or replace a file atomically and durably."""
        self.path.mkdir(mode=0o700, exist_ok=True)
        partial = self.path / f"{name}{_PARTIAL}"
        partial.parent.mkdir(mode=0o700, exist_ok=True)
        try:
            with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            partial.replace(self.path / name)
        finally:
            partial.unlink(missing_ok=True)
        flush_folder(partial.parent)
        flush_folder(partial.parent.parent)

    def remove(self, name: str) -> None:
        """Delete a file if it exists."""
        (self.path / name).unlink(missing_ok=True)
