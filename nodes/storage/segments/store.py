"""What all threads of a journal share about its segment files: caches, known damage, and safe deletion."""

import contextlib
import errno
import threading
from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator
from typing import Any, TypeVar, cast

import structlog

from common.errors import StoreError
from nodes.storage.segments.catalog import Segment, is_intact
from nodes.storage.segments.folder import Folder

log = structlog.get_logger()

# Separate caches, so that a long read cannot evict what commits need.
FOOTER_BYTES = 40_000_000  # about 10 million messages
DECODED_BYTES = 32_000_000  # a whole segment: a read by position may need all of its row groups for each page
HASH_BYTES = 48_000_000  # 12 million ids and keys

_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)  # these say nothing about the file

T = TypeVar("T")


class Cache:
    """A thread-safe cache that evicts the least recently used values above a size."""

    def __init__(self, limit_bytes: int) -> None:
        self._free_bytes = limit_bytes
        self._values: OrderedDict[Hashable, tuple[Any, int]] = OrderedDict()
        self._lock = threading.Lock()

    def get(self, key: Hashable, load: Callable[[], tuple[T, int]]) -> T:
        """The value of a key; `load` returns a missing one with its size in bytes."""
        with self._lock:
            if key in self._values:
                self._values.move_to_end(key)
                return cast("T", self._values[key][0])
        value, size = load()
        with self._lock:
            if key not in self._values:
                self._values[key] = value, size
                self._free_bytes -= size
            while self._free_bytes < 0:
                self._free_bytes += self._values.popitem(last=False)[1][1]
        return value


class Segments:
    """The segment files of a journal.

    Attributes:
        damaged: why each missing or damaged file cannot be read, by name. The dict is replaced, never changed.
        last_id: no sealed id is higher; "" if there are no segments.
    """

    def __init__(self, folder: Folder, listed: Collection[Segment] = ()) -> None:
        self.folder = folder
        self.damaged: dict[str, str] = {}
        self.last_id = max((segment.last_id for segment in listed), default="")
        self.footers, self.decoded, self.hashes = Cache(FOOTER_BYTES), Cache(DECODED_BYTES), Cache(HASH_BYTES)
        self._pins: set[object] = set()
        self._garbage: dict[str, set[object]] = {}  # the pins that may still need each unlisted file
        self._lock = threading.Lock()
        # If only an old SQLite file was restored, these have the data of the missing ones. They stay until the repair.
        self._unlisted_at_start = self._find_missing(listed) - {segment.name for segment in listed}

    @contextlib.contextmanager
    def pinned(self) -> Iterator[None]:
        """Keep every file that is listed at any time in the block until the block ends."""
        self._pins.add(pin := object())
        try:
            yield
        finally:
            self._pins.remove(pin)

    def sweep(self, listed: Collection[Segment]) -> bool:
        """Delete the unlisted files that no read needs; False if some have to wait. No file may be in the making."""
        names = {segment.name for segment in listed}
        self.clear_damage(self.damaged.keys() - names)
        present = self._find_missing(listed)
        if names - present:
            present -= self._unlisted_at_start
        pins = self._pins.copy()
        self._garbage = {name: self._garbage.get(name, pins) & pins for name in present - names}
        for name in [name for name, needed_by in self._garbage.items() if not needed_by]:
            self.folder.remove(name)
            del self._garbage[name]
        return not self._garbage

    def _find_missing(self, listed: Iterable[Segment]) -> set[str]:
        """Note the segments whose files are missing or truncated; returns the names of all files."""
        sizes = self.folder.sizes()
        for segment in listed:
            if sizes.get(segment.name) != segment.size_bytes:
                self.report(segment.name, "it has the wrong size" if segment.name in sizes else "it is missing")
        return set(sizes)

    def verify(self, name: str) -> None:
        """Compare a whole file with its hash, and note the result in `damaged`."""
        try:
            if is_intact(name, self.folder.read(name)):
                self.clear_damage([name])
            else:
                self.report(name, "its checksum is wrong")
        except OSError as error:
            self.report(name, error)

    def report(self, name: str, cause: Exception | str) -> StoreError:
        """Note that a file cannot be read, and return the error for its reader."""
        reason = "it is missing" if isinstance(cause, FileNotFoundError) else str(cause).strip()
        is_shortage = isinstance(cause, MemoryError) or getattr(cause, "errno", 0) in _SHORTAGES
        with self._lock:
            if name not in self.damaged and not is_shortage:
                log.error("a segment is damaged", path=str(self.folder.path / name), reason=reason)
                self.damaged = self.damaged | {name: reason}
        return StoreError(f"the segment {self.folder.path / name} cannot be read: {reason}")

    def clear_damage(self, names: Collection[str]) -> None:
        """Note that files were repaired or are no longer needed."""
        with self._lock:
            self.damaged = {name: reason for name, reason in self.damaged.items() if name not in names}
