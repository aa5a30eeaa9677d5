"""The earlier name of `nodes.storage.recovery.backups`. The product does not import this."""

from nodes.storage.recovery.backups import (
    ArchiveError,
    Gap,
    IncompleteError,
    Restored,
    RestoreOptions,
    Saved,
    label_of,
    restore,
    restore_unchecked,
    save,
    verify,
)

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
