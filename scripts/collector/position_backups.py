"""Copies the read positions of a running collector for a backup, and rewinds a stopped collector to such a copy.

After a restore, a rewound collector sends again what the backup lacks. It behaves like one that was stopped when the
copy was taken: it finds its logs in the rotated files as after any outage, and repeats its pending request with the
same idempotency key.
"""

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from .heartbeat import CAUGHT_UP_AT
from .known_file_streams import Catalog
from .log_binding import LOG, SHELF
from .log_gaps import REPORTER
from .state import State, StateError

ATTEMPTS = 100
WAL_HEADER_BYTES = 32  # SQLite changes the salts in this header whenever it starts the write-ahead log again.
REFILL = "refill"  # the name of the value that identifies the last rewind


class Backlog(NamedTuple):
    """How far a collector is behind.

    Attributes:
        caught_up_s: when it last kept up with its input, in seconds since 1970; None if it has no heartbeat.
        unsent_bytes: of the files that it has seen and can still read.
    """

    caught_up_s: int | None
    unsent_bytes: int


def read_positions(folder: Path) -> dict[str, Any]:
    """Return all values in a state folder. Raises StateError and OSError."""
    with copy_of(folder) as state:
        return state.load_rest()


def read_backlog(folder: Path) -> Backlog:
    """Return how far the collector that uses a state folder is behind. Raises StateError and OSError."""
    with copy_of(folder) as state:
        unsent_bytes = sum(stream.unsent_bytes for stream in Catalog(state) if not stream.gone_at)
        return Backlog(state.load(CAUGHT_UP_AT), unsent_bytes)


@contextmanager
def copy_of(folder: Path) -> Iterator[State]:
    """Open a consistent, recent copy of a state folder, even while a collector is using it.

    It takes no lock, and writes nothing to that folder.
    """
    for _ in range(ATTEMPTS):
        header = _content(folder / "state.sqlite-wal")[:WAL_HEADER_BYTES]
        # Changes move from state.recent to the write-ahead log (WAL), and from there to the database. The WAL is read
        # last, so it has every change that has moved meanwhile, unless SQLite has restarted it.
        files = {name: _content(folder / name) for name in ("state.recent", "state.sqlite", "state.sqlite-wal")}
        if header == _content(folder / "state.sqlite-wal")[:WAL_HEADER_BYTES]:
            break
    else:
        raise StateError(f"the state in {folder} changes faster than it can be copied")
    with tempfile.TemporaryDirectory() as copy:
        for name, content in files.items():
            Path(copy, name).write_bytes(content)
        with closing(State(Path(copy))) as state:
            yield state


def rewind(folder: Path, positions: dict[str, Any], refill_id: str) -> None:
    """Reset a stopped collector's state to `positions`, the values that were copied for a backup.

    `refill_id` identifies this rewind, and is saved in the same commit, so that it is not done twice. Raises
    StateError.
    """
    with closing(State(folder)) as state:
        present = state.load_rest()

        # A value of None deletes its name, so whatever the backup lacks is removed.
        values = dict.fromkeys(present) | positions | {REFILL: refill_id}
        # The restored log may have another id and other URLs, so the positions adopt the first log that they meet.
        values |= {LOG: None, SHELF: present.get(SHELF)}
        values[REPORTER] = present.get(REPORTER)  # With it, the collector can end the status's warning about a gap.
        # A pattern that was added later keeps its first use. As a new one, it would pass over its rotated files.
        for name in ("patterns", "since", "first since"):
            values[name] = present.get(name, {}) | positions.get(name, {})
        # These files tell the collector to skip what `--again` has stored, which the restored cluster may lack.
        for handover in folder.glob("state.again-*"):
            handover.unlink()
        for name, value in values.items():
            state.set(name, value)
        state.finish()


def _content(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except FileNotFoundError:
        return b""
