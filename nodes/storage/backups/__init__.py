"""What `threefold backup` and `restore` do beyond copying files: they see to the bucket and to erasures.

Both work on a *draft*, a copy of the database that is put in place last. All functions block, and raise StoreError,
OSError, sqlite3.Error, or FatalError if a file is locked. The modules of this package are private.
"""

from nodes.storage.backups.restoring import (
    IncompleteError,
    Restored,
    RestoreOptions,
    restore,
    restore_unchecked,
    verify,
)
from nodes.storage.backups.saving import Saved, save
from nodes.storage.backups.sources import ArchiveError
from nodes.storage.maintenance.contents import Gap, label_of

__all__ = [
    "ArchiveError",
    "Gap",
    "IncompleteError",
    "RestoreOptions",
    "Restored",
    "Saved",
    "label_of",
    "restore",
    "restore_unchecked",
    "save",
    "verify",
]
