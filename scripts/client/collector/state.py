"""The state folder: JSON values by name, which are committed together."""

import json
import sqlite3
from pathlib import Path
from typing import Any

from ..errors import Error

VERSION = 1
LOCK_S = 2.0  # wait for a collector that is just ending


class StateError(Error):
    """Raised when the state cannot be read or written."""


class State:
    """An SQLite file, which stays locked until it is closed. Raises StateError."""

    def __init__(self, folder: Path, lock_s: float = LOCK_S) -> None:
        self.folder = folder
        self._changes: dict[str, Any] = {}
        path = folder / "state.sqlite"
        try:
            folder.mkdir(0o700, parents=True, exist_ok=True)
            path.touch(0o600)  # it holds lines of the logs
            self._db = sqlite3.connect(path, timeout=lock_s)
        except (OSError, sqlite3.Error) as error:
            raise StateError(f"cannot keep the state in {folder}: {error}; choose a folder with --state") from error
        try:
            self._db.executescript(
                "PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
                "CREATE TABLE IF NOT EXISTS state (name TEXT PRIMARY KEY, value TEXT)"
            )
            self._saved = {name: json.loads(value) for name, value in self._db.execute("SELECT * FROM state")}
        except (sqlite3.Error, ValueError) as error:
            self.close()
            if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY:
                raise StateError(f"another collector uses {folder}; give each its own --state") from error
            raise StateError(f"cannot use {path}: {error}; without this file, all logs are sent again") from error
        if self.load("version", VERSION) != VERSION:
            self.close()
            raise StateError(f"{path} is that of a newer release; upgrade this collector")
        self.set("version", VERSION)

    def load(self, name: str, default: Any = None) -> Any:
        """Hand over a value that the previous run has saved. Each can be loaded once."""
        return self._saved.pop(name, default)

    def load_all(self, prefix: str) -> list[Any]:
        return [self.load(name) for name in list(self._saved) if name.startswith(prefix)]

    def set(self, name: str, value: Any) -> None:
        """Save a value as it is at the next commit; None deletes it."""
        self._changes[name] = value

    def commit(self) -> None:
        """Flush all changes or none. After a StateError, the next commit includes them."""
        changes, self._changes = self._changes, {}
        try:
            with self._db:
                for name, value in changes.items():
                    if value is None:
                        self._db.execute("DELETE FROM state WHERE name = ?", (name,))
                    else:
                        self._db.execute("REPLACE INTO state VALUES (?, ?)", (name, json.dumps(value)))
        except sqlite3.Error as error:
            self._changes = changes | self._changes
            raise StateError(f"cannot save the state in {self.folder}: {error}") from error

    def close(self) -> None:
        self._db.close()
