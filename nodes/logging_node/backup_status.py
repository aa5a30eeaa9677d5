"""Reads what commands have left in a node's data folder, for the status: the last backup, and data set aside."""

from pathlib import Path
from typing import NamedTuple

from common.data_folder import last_backup_record, set_aside_old_data
from common.errors import DamagedError
from common.file_helpers import explained
from common.protocol.admin import REPORTED_FOLDERS
from common.protocol.requests_and_replies import REASON_CHARACTERS


class FolderNotes(NamedTuple):
    """The values for the fields of the same names in a node's `Report`."""

    backup_ms: int
    set_aside: tuple[str, ...]
    unreadable: str


def read(data: Path) -> FolderNotes:
    """Return the time of the last backup, and the newest set-aside folders.

    If either cannot be read, the error is returned in `unreadable`, and the other is still reported.
    """
    backup = None
    aside = []
    unreadable = ""
    try:
        backup = last_backup_record.read(data)
    except (OSError, DamagedError) as error:
        unreadable = explained(error)
    try:
        aside = set_aside_old_data.folders(data)
    except OSError as error:
        unreadable = explained(error)
    return FolderNotes(
        backup_ms=backup.time_ms if backup else 0,
        set_aside=tuple(path.name for path in aside[-REPORTED_FOLDERS:]),
        # A path with invalid UTF-8 could not be sent, so such characters are replaced.
        unreadable=unreadable.encode(errors="replace").decode()[:REASON_CHARACTERS],
    )
