"""Removes the files of a closed journal, and keeps its erasures."""

import contextlib
import os
import shutil
from pathlib import Path

from nodes.storage.db.connections import exclusive
from nodes.storage.db.disk_reserve import borrowed, reserve_of
from nodes.storage.db.locking_and_opening import REPAIRING, STAGING
from nodes.storage.recovery import preserving_erasures

# The suffixes of a journal's files and folders.
SUFFIXES = ("", "-wal", "-shm", "-journal", ".lock", ".outdated", ".draft", ".segments", ".snapshots", REPAIRING)


def locked_for_removal(journal: Path) -> contextlib.AbstractContextManager[None]:
    """Keep nodes, repairs and restores away from a journal. It creates no file for a journal that nobody has used."""
    journal = journal.resolve()
    return exclusive(journal) if Path(f"{journal}.lock").exists() else contextlib.nullcontext()


def keep_erasures(journal: Path) -> bool:
    """Save the erasures of a closed journal that is about to be removed; False if damage may have hidden some.

    Raises:
        OSError: they cannot be read or written, so the journal must stay.
    """
    with borrowed(journal):  # This makes room on a full disk.
        return preserving_erasures.save(journal)


def remove(journal: Path) -> list[Path]:
    """Remove the files and folders of a closed journal, the database first; return those that existed."""
    databases = dict.fromkeys((journal.resolve(), journal))  # most files lie beside the target of a symbolic link
    paths = [Path(f"{database}{suffix}") for database in databases for suffix in (*SUFFIXES, STAGING)]
    reserve_of(journal).unlink(missing_ok=True)
    removed = []
    for path in filter(os.path.lexists, paths):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
        removed.append(path)
    return removed
