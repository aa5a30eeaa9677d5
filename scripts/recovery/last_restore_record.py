"""Reads and writes the file that records from which backup a data folder was restored.

`threefold setup --refill` uses it to collect again the lines that were logged after that backup.
"""

from pathlib import Path

import msgspec

from common.errors import FatalError
from common.file_helpers import write_private

FILE = "last-restore.json"
POSITIONS_SUFFIX = "-positions"  # The collector's positions are beside a daily backup, as in threefold-positions.


class LastRestore(msgspec.Struct, frozen=True):
    """The restored log has all that was acknowledged before `complete_until_ms`. `source` is a path or a URL."""

    source: str
    complete_until_ms: int
    restored_ms: int


def read(data: Path) -> LastRestore | None:
    """Return the last restore into a data folder, or None if there was none. Raise FatalError if it is unreadable."""
    try:
        return msgspec.json.decode((data / FILE).read_bytes(), type=LastRestore)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as error:
        raise FatalError(f"cannot read {data / FILE}: {error}") from error


def write(data: Path, restore: LastRestore) -> None:
    write_private(data / FILE, msgspec.json.encode(restore).decode())
