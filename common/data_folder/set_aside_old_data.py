"""Keeps data that a command takes out of use in `set-aside/TIME-REASON/` of the data folder, instead of deleting it.

No erasure or retention reaches these files, so the status lists their folders until the operator deletes them.
"""

import itertools
import os
import shutil
import time
from collections.abc import Iterable
from pathlib import Path

from common.file_helpers import flush_folder, matching

FOLDER = "set-aside"


def make(data: Path, reason: str) -> Path:
    """Create a new private folder, such as `set-aside/20261124T080001Z-restore`. Raises OSError."""
    parent = data / FOLDER
    parent.mkdir(mode=0o700, exist_ok=True)
    name = f"{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-{reason}"
    names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
    folder = next(parent / candidate for candidate in names if not (parent / candidate).exists())
    folder.mkdir(mode=0o700)
    flush_folder(parent)
    flush_folder(data)
    return folder


def move(paths: Iterable[Path], folder: Path) -> None:
    """Durably move files and folders into a folder, in their order. Missing ones are skipped. Raises OSError."""
    for path in filter(os.path.lexists, paths):
        shutil.move(path, folder / path.name)
        flush_folder(folder)
        flush_folder(path.parent)


def folders(data: Path) -> list[Path]:
    """The folders that were set aside in a data folder, the oldest first. Raises OSError."""
    return matching(data / FOLDER)
