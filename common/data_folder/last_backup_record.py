"""Reads and writes the file in a data folder that says when and where its log was last backed up completely."""

from pathlib import Path

import msgspec

from common.errors import DamagedError
from common.file_helpers import write_flushed
from common.protocol.admin import Since
from common.runtime import file_ownership

FILE = "last-backup.json"


class LastBackup(msgspec.Struct, frozen=True):
    """The absolute folder of a backup, and when it began, in milliseconds since 1970.

    `full_folder` is that of the last `backup --full`, or "". Only that one can replace lost objects.
    """

    folder: str
    time_ms: Since
    full_folder: str = ""


def read(data: Path) -> LastBackup | None:
    """Return a data folder's last backup, or None. Raises OSError, or DamagedError if its file is invalid."""
    try:
        return msgspec.json.decode((data / FILE).read_bytes(), type=LastBackup)
    except FileNotFoundError:
        return None
    except (ValueError, msgspec.DecodeError) as error:
        raise DamagedError(f"{data / FILE} is damaged, until the next `threefold backup` writes it again") from error


def write(data: Path, backup: LastBackup) -> None:
    """Replace the note atomically. Raises OSError."""
    draft = data / f"{FILE}.new"
    try:
        with file_ownership.as_owner_of(data):
            write_flushed(draft, msgspec.json.encode(backup))
        draft.chmod(0o644)  # The node must read it even if another user runs the backups.
        draft.replace(data / FILE)
    finally:
        draft.unlink(missing_ok=True)
