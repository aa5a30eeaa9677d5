"""Saves the collector's state, such as its read positions, as named JSON values that are committed atomically.

The values are in the SQLite database `state.sqlite`. To spare the disk, small commits are appended to the file
`state.recent` instead (see `RecentChanges`), until a checkpoint moves them into the database. A value that is set
without having changed is not written at all.
"""

import json
import os
import secrets
import sqlite3
import tempfile
import threading
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from ..client.errors import Error
from .migrations import saved_values
from .state_commit_log import RecentChanges

VERSION = 1
LOCK_S = 2.0  # wait for a collector that is just ending
# A larger value, such as a full request of a backlog, goes straight to SQLite. Compressing it would cost much CPU time.
SMALL_BYTES = 262_144
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
INTERRUPTION = "interruption"  # the name under which `State.interruption` is saved, until a recovery deletes it
KILL, REBOOT = "kill", "reboot"

_as_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


class StateError(Error):
    """Raised when the state cannot be read or written."""


class State:
    """It stays locked until it is closed. Any thread may `set`. Raises StateError.

    Attributes:
        interruption: "" if the previous run ended cleanly. REBOOT if the machine went down while it ran, so that its
            last commits may be missing. KILL otherwise, which includes a reboot that no boot id reveals.
        flushes: a counter that advances whenever a commit leaves nothing unflushed.
    """

    def __init__(self, folder: Path, lock_s: float = LOCK_S) -> None:
        self.folder = folder
        self._lock = threading.Lock()
        self._changes: dict[str, Any] = {}
        self._appended: dict[str, Any] = {}  # the values that this run has appended since the last checkpoint
        self._needs_checkpoint = True  # what a start saves, such as the first use of a pattern, must be on disk
        self._must_flush = False
        self.flushes = 0

        # Load the database, and replay on top of it the commits that were appended since its last checkpoint.
        self._db, self._saved, self._rows = _open_sqlite(folder, lock_s)
        try:
            _create_file(folder / "state.recent")
            self._recent = RecentChanges(folder / "state.recent", _seed(self._rows))
            entries = self._recent.read()
        except OSError as error:
            self._db.close()
            raise _unusable_folder(folder, error) from error
        self._earlier_rows = self._rows  # for `history`
        recent_values: dict[str, Any] = {}
        for entry in entries:
            _apply(entry, recent_values)
        self._not_in_sqlite = {name: _as_json(value) for name, value in recent_values.items()}  # "null" deletes
        self._saved = _with_changes(self._saved, recent_values)

        self._changes |= saved_values.changes_for(self._saved)
        self._saved = _with_changes(self._saved, self._changes)

        # If the saved boot id differs from the current one, the machine went down while a collector was running.
        boot_id = _boot_id()
        self.interruption: str = self.load(INTERRUPTION, "")
        last_boot_id = self.load("running in boot")
        if last_boot_id is not None and self.interruption != REBOOT:
            self.interruption = KILL if last_boot_id == boot_id else REBOOT
        self.set(INTERRUPTION, self.interruption or None)
        self.set("running in boot", boot_id)
        self.set("version", VERSION)

    def load(self, name: str, default: Any = None) -> Any:
        """Hand over a value that the previous run has saved. Each can be loaded once."""
        return self._saved.pop(name, default)

    def peek(self, name: str) -> Any:
        """Return a value that is not loaded yet, or None, and leave it to be loaded."""
        return self._saved.get(name)

    def load_all(self, prefix: str) -> list[Any]:
        return [self.load(name) for name in list(self._saved) if name.startswith(prefix)]

    def load_rest(self) -> dict[str, Any]:
        """Hand over all values that are not loaded yet, by name."""
        return {name: self.load(name) for name in list(self._saved)}

    def history(self) -> Iterator[dict[str, Any]]:
        """Yield the values as of the previous run's last checkpoint, and then after each of its later commits.

        It is the same dictionary each time, in which a deleted value is None.
        """
        values = {name: json.loads(text) for name, text in self._earlier_rows.items()}
        yield values
        for entry in self._recent.earlier_entries():
            _apply(entry, values)
            yield values

    def set(self, name: str, value: Any) -> None:
        """Save a value as it is at the next commit; None deletes it."""
        with self._lock:
            self._changes[name] = value

    def replace(self, names: Iterable[str], values: dict[str, Any]) -> None:
        """Delete `names`, and save `values` as if the previous run had left them, in one commit."""
        self._saved = _with_changes(values, saved_values.changes_for(values))
        for name, value in (dict.fromkeys(names) | self._saved).items():
            self.set(name, value)
        self.commit()

    def flush_next_commit(self) -> None:
        """Make the next commit, and all before it, outlast a power cut too."""
        self._must_flush = True

    def commit(self) -> None:
        """Save all changes or none, so that they outlast a kill. After a StateError, the next commit includes them."""
        with self._lock:
            texts = {name: _as_json(value) for name, value in self._changes.items()}
            changed = {name: text for name, text in texts.items() if text != self._committed_text(name)}
            try:
                if changed or (texts and self._needs_checkpoint):
                    self._save(changed)
                self._changes.clear()
                self._recent.flush(only_if_due=not self._must_flush)
                self._must_flush = False
                if self._recent.is_flushed:
                    self.flushes += 1
            except (OSError, sqlite3.Error) as error:
                raise StateError(f"cannot save the state in {self.folder}: {error}") from error

    def finish(self) -> None:
        """The last commit of a run. It moves everything into SQLite, which flushes it to the disk."""
        self.set("running in boot", None)
        self._needs_checkpoint = True
        self.commit()

    def close(self) -> None:
        self._recent.close()
        self._db.close()

    def _committed_text(self, name: str) -> str:
        return self._not_in_sqlite.get(name) or self._rows.get(name, "null")

    def _save(self, texts: dict[str, str]) -> None:
        """Write a commit, given as JSON texts by name: to `state.recent` if it is small, and else to SQLite."""
        is_small = all(len(text) <= SMALL_BYTES for text in texts.values())
        if is_small and not self._needs_checkpoint and self._append(texts):
            return
        try:
            self._checkpoint(self._not_in_sqlite | texts)
        except sqlite3.Error:
            if not self._append(texts):  # its space is allocated, so this may work while the disk is full
                raise

    def _append(self, texts: dict[str, str]) -> bool:
        """Append a commit to `state.recent`. Return False if there is no room.

        For a dictionary that an earlier entry has with the same keys, only the changed members are written.
        """
        whole_values = {}
        changed_members = {}
        decoded = {}  # all new values, so that the next commit can be compared with them
        for name, text in texts.items():
            earlier = self._appended.get(name)
            value = json.loads(text)
            decoded[name] = value
            if isinstance(earlier, dict) and isinstance(value, dict) and earlier.keys() == value.keys():
                changed_members[name] = {key: value[key] for key in value if value[key] != earlier[key]}
            else:
                whole_values[name] = value

        was_appended = self._recent.append(_as_json([whole_values, changed_members]).encode())
        if not was_appended:
            return False
        self._not_in_sqlite |= texts
        self._appended |= decoded
        return True

    def _checkpoint(self, texts: dict[str, str]) -> None:
        """Write JSON texts by name to SQLite in one transaction, and empty `state.recent`. The text "null" deletes.

        The entries of `state.recent` are valid only with a seed, which is a checksum of all rows in SQLite. So
        committing the rows invalidates these entries in the same moment, and a crash cannot replay them over newer
        values.
        """
        texts = texts | {"salt": str(secrets.randbits(32))}  # This changes the seed even if no value changes.
        with self._db:
            # Sorting puts values of one kind on the same pages, so those that change often leave the others untouched.
            for name, text in sorted(texts.items()):
                if text == "null":
                    self._db.execute("DELETE FROM state WHERE name = ?", (name,))
                else:
                    self._db.execute("REPLACE INTO state VALUES (?, ?)", (name, text))
        self._not_in_sqlite = {}
        self._needs_checkpoint = False
        self._appended.clear()
        self._rows = {name: text for name, text in (self._rows | texts).items() if text != "null"}
        self._recent.clear(_seed(self._rows))


class UnsavedState(State):
    """An empty state that is never saved and takes no lock. Raises StateError if this user cannot write to `folder`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.interruption = ""
        self.flushes = 0
        self._saved = {}
        try:
            _create_folder(folder, 0o700)
            tempfile.TemporaryFile(dir=folder).close()
        except OSError as error:
            raise _unusable_folder(folder, error) from error

    def set(self, name: str, value: Any) -> None:
        pass

    def commit(self) -> None:
        pass

    def close(self) -> None:
        pass


def write_file(path: Path, text: str) -> None:
    """Add a file to a state folder, whole or not at all. Raises StateError."""
    draft = path.with_suffix(".draft")
    try:
        _create_file(draft)
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_NOFOLLOW), "w") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        draft.rename(path)
    except OSError as error:
        raise StateError(f"cannot save {path}: {error}") from error


def _open_sqlite(folder: Path, lock_s: float) -> tuple[sqlite3.Connection, dict[str, Any], dict[str, str]]:
    """Open and lock the database, and return it with its values and their JSON texts, both by name.

    It waits up to `lock_s` seconds for another collector to release the lock. Raises StateError.
    """
    path = folder / "state.sqlite"
    try:
        _create_folder(folder, 0o700)
        _create_file(path)  # SQLite gives its write-ahead log the owner of this file
        _require_write_access(folder)
        db = sqlite3.connect(path, timeout=lock_s)
    except (OSError, sqlite3.Error) as error:
        raise _unusable_folder(folder, error) from error
    try:
        db.executescript(
            "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
            "CREATE TABLE IF NOT EXISTS state (name TEXT PRIMARY KEY, value TEXT)"
        )
        texts = dict(db.execute("SELECT * FROM state"))
        values = {name: json.loads(text) for name, text in texts.items()}
    except (sqlite3.Error, ValueError) as error:
        db.close()
        if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY:
            raise StateError(f"another collector uses {folder}; give each its own --state") from error
        raise StateError(f"cannot use {path}: {error}; without this file, all logs are sent again") from error

    # A new database has no version yet, and counts as current.
    if values.pop("version", VERSION) != VERSION:
        db.close()
        raise StateError(f"{path} was written by a newer release; upgrade this collector")
    return db, values, texts


def _require_write_access(folder: Path) -> None:
    """Raise OSError if one of SQLite's files cannot be read and written. SQLite itself would not say why."""
    for file in folder.glob("state.sqlite*"):
        is_accessible = os.access(file, os.R_OK | os.W_OK, effective_ids=True)
        if not is_accessible and file.exists():
            os.close(os.open(file, os.O_RDWR))  # The attempt raises the system's own error, which has the reason.


def _create_folder(folder: Path, mode: int = 0o777) -> None:
    """Create a folder and its parents, unless they exist."""
    if not folder.parent.exists():
        _create_folder(folder.parent)
    with suppress(FileExistsError):
        folder.mkdir(mode)
        _give_to_owner_of(folder.parent, os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW))


def _create_file(path: Path) -> None:
    """Create a file unless it exists. Only its owner may read it, because it holds lines of the logs."""
    with suppress(FileExistsError):
        _give_to_owner_of(path.parent, os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600))


def _give_to_owner_of(folder: Path, descriptor: int) -> None:
    """If root has created a file, give it to the owner of `folder`. In any case, close its descriptor.

    A collector that later runs as that user could not open the file otherwise.
    """
    try:
        status = folder.stat()
        if os.geteuid() == 0 and status.st_uid != 0:
            with suppress(PermissionError):  # root may lack this right, in a container or on NFS
                os.fchown(descriptor, status.st_uid, status.st_gid)
    finally:
        os.close(descriptor)


def _unusable_folder(folder: Path, error: Exception) -> StateError:
    """Build the error for a state folder that cannot be used, with advice that fits the cause."""
    advice = "choose a folder with --state"
    if isinstance(error, PermissionError):
        advice = (
            f"this user ({os.geteuid()}) must own the folder and its state.* files: use chown, or run as their owner. "
            "With another --state, all logs are sent again"
        )
    return StateError(f"cannot keep the state in {folder}: {error}; {advice}")


def _seed(rows: dict[str, str]) -> int:
    """A checksum of all rows. It invalidates the recent changes if the rows change."""
    return sum(zlib.crc32(text.encode()) for text in rows.values()) % 2**32


def _with_changes(values: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in (values | changes).items() if value is not None}


def _apply(entry: bytes, values: dict[str, Any]) -> None:
    """Replay a commit of `state.recent` onto the values that the earlier commits have left.

    Each entry is a JSON pair: the values that were replaced as a whole, and for dictionaries that were only updated,
    their changed members.
    """
    whole_values, changed_members = json.loads(entry)
    values |= whole_values
    for name, members in changed_members.items():
        values[name] |= members


def _boot_id() -> str:
    with suppress(OSError):
        return BOOT_ID.read_text().strip()
    return ""
