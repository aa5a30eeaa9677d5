"""Helps with files: reads text line by line, notices changes, and writes privately and durably."""

import codecs
import contextlib
import fnmatch
import itertools
import os
import pwd
import shlex
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO, Any

from common.errors import FatalError
from common.text.bytes_to_text import chunks_in_utf8, why_no_text

CHUNK_BYTES = 65_536  # limit of one read
CHECK_INTERVAL_S = 1.0  # The time between two looks at what may have changed.


def read_text(path: Path) -> str:
    """Read a file in UTF-8, or in UTF-16 with a byte order mark. The mark is removed, and line ends become LF.

    Raises:
        OSError: it cannot be read.
        ValueError: it has another encoding; the text names the line.
    """
    lines = list(itertools.chain.from_iterable(arriving_lines([path.read_bytes()])))
    for number, line in enumerate(lines, 1):
        if reason := why_no_text(line):
            raise ValueError(f"line {number} {reason}: save the file as UTF-8")
    return b"\n".join(lines).decode().replace("\r", "\n")  # old line ends of the Mac


def chunks_of(file: IO[Any]) -> Iterator[bytes]:
    """Yield the bytes of a file or a pipe as soon as they arrive."""
    while chunk := os.read(file.fileno(), CHUNK_BYTES):
        yield chunk


def arriving_lines(
    chunks: Iterable[bytes], *, longest: int | None = None, needs_bom: bool = True
) -> Iterator[list[bytes]]:
    """Split a stream of chunks into lines. After each chunk, yield the list of the lines that it completes.

    The lines are in UTF-8, without line ends or byte order marks.

    Args:
        chunks: the text, in UTF-8 or UTF-16. Invalid bytes stay invalid; see `why_no_text`.
        longest: longer lines are truncated to about this many bytes, which bounds memory.
        needs_bom: UTF-16 is recognised only by its byte order mark. Otherwise this raises as `encoding_of`.
    """
    unfinished = b""  # the start of a line that the earlier chunks have not completed
    for chunk in chunks_in_utf8(chunks, needs_bom=needs_bom):
        *lines, last = chunk.split(b"\n")
        has_room = longest is None or len(unfinished) < longest
        if lines:
            # A line that is too long also loses its end. Without its middle, it might pass for a valid line.
            lines[0] = unfinished + lines[0] if has_room else unfinished
            unfinished = last
            # Joined files may each begin with a byte order mark. Most chunks have neither that nor a carriage return.
            if any(byte in chunk or byte in lines[0] for byte in (codecs.BOM_UTF8[0], ord("\r"))):
                lines = [line.removeprefix(codecs.BOM_UTF8).removesuffix(b"\r") for line in lines]
            yield lines
        elif has_room:
            unfinished += last
    if unfinished:
        yield [unfinished.removeprefix(codecs.BOM_UTF8).removesuffix(b"\r")]


class ChangeDetector:
    """Notices changes of something on disk, by looking at it once in CHECK_INTERVAL_S.

    Args:
        version: returns a value that differs after a change.
        clock: the current time in seconds, from any start.
    """

    def __init__(self, version: Callable[[], object], clock: Callable[[], float] = time.monotonic) -> None:
        self._version = version
        self._clock = clock
        self._lock = threading.Lock()
        self._seen = version()
        self._checked_s = clock()

    def noticed(self) -> bool:
        """Check whether the version has changed since the last look. Calls within CHECK_INTERVAL_S return False."""
        with self._lock:
            if (now_s := self._clock()) - self._checked_s < CHECK_INTERVAL_S:
                return False
            self._checked_s = now_s
            before, self._seen = self._seen, self._version()
            return before != self._seen


def version_of(file: Path) -> tuple[int, int, int] | None:
    """Return a value that changes whenever a file's content or permissions do, or None if the file cannot be found."""
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ctime_ns, status.st_size, status.st_ino


def matching(folder: Path, pattern: str = "*") -> list[Path]:
    """Return the sorted entries of a folder whose names match a glob pattern, or [] if the folder is missing.

    Raises:
        OSError: it cannot be read. `Path.glob` would take such a folder for an empty one.
    """
    try:
        return sorted(entry for entry in folder.iterdir() if fnmatch.fnmatchcase(entry.name, pattern))
    except FileNotFoundError:
        return []


def explained(error: Exception) -> str:
    """Return an error's text for the user. A permission error on a file gets the `chmod` or `chown` that fixes it."""
    if not isinstance(error, PermissionError) or not error.filename:
        return str(error)
    path = Path(os.fsdecode(error.filename)).absolute()
    while not os.path.lexists(path):  # The fault is then in a folder above it.
        path = path.parent
    failure = f"user {os.geteuid()} may not use {path}"

    # Never advise taking over another user's home folder. KeyError means that the owner has no account entry.
    with contextlib.suppress(KeyError):
        if (owner := pwd.getpwuid(path.lstat().st_uid)).pw_uid != os.geteuid() and Path(owner.pw_dir) == path:
            return f"{failure}, the home of {owner.pw_name}: run this as that user, or use another folder"
    # Advise -R only for an unreadable path. A readable one may be shared, like /var/lib, and its content must keep its
    # owners.
    flags = "" if os.access(path, os.R_OK, effective_ids=True) else "-R "
    if path.lstat().st_uid == os.geteuid():
        return f"{failure}: run `chmod {flags}u+rwX {shlex.quote(str(path))}`"
    return f"{failure}: if only Threefold uses it, run `sudo chown {flags}{os.geteuid()} {shlex.quote(str(path))}`"


def write_private(path: Path, text: str | Callable[[Path], str]) -> None:
    """Replace a file atomically. It keeps its owner, and only that owner may read it.

    A text that describes its own file is given as a function, which gets the new file under its temporary name.

    Raises:
        FatalError: it cannot be written.
    """
    draft = path.with_name(f"{path.name}.new")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        draft.unlink(missing_ok=True)  # an existing file would keep its permissions
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8") as file:
            file.write(text if isinstance(text, str) else text(draft))
            file.flush()
            os.fsync(file.fileno())  # else a power failure may leave an empty file
            if path.exists():  # another account, such as that of a facade, must read it even if root writes it
                # Change the owner through the open descriptor, because that account could have replaced the draft's
                # path with a link to another file.
                os.fchown(file.fileno(), path.stat().st_uid, path.stat().st_gid)
        draft.replace(path)
    except OSError as error:
        raise FatalError(f"cannot write {error.filename or path}: {error.strerror}") from error


def write_flushed(path: Path, data: bytes) -> None:
    """Write a file and flush its content to the disk. Only the owner may read a new file. Raises OSError."""
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())


def flush_folder(path: Path) -> None:
    """Make the names in a folder durable."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
