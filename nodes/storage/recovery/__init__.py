"""Everything that works on a closed journal, a backup or a restore. DESIGN.md in this folder describes it.

This module has what nodes and the launcher need, and loads no pyarrow. The packages `backups` and `repair` do.
All other modules are private.

The functions block. They raise OSError, sqlite3.Error or StoreError, and FatalError if a database is locked.
"""

from nodes.storage.db.disk_reserve import borrowed as borrowed_reserve
from nodes.storage.db.locking_and_opening import STAGING
from nodes.storage.migrations.embedded_engine_import import EMBEDDED_FILES
from nodes.storage.recovery.copying_journal_files import (
    drafted,
    install,
    is_disk_full,
    link,
    make_cluster_id_provisional,
    mark_as_former_member,
    segment_path,
    write_segment,
)
from nodes.storage.recovery.database_inspection import (
    DATABASE,
    PARTIAL,
    Manifest,
    absences_of,
    check_log,
    cluster_id_of,
    has_vanished,
    manifest_of,
    may_have_messages,
    nodes_of,
)
from nodes.storage.recovery.wiping import keep_erasures, locked_for_removal, remove

__all__ = [
    "DATABASE",
    "EMBEDDED_FILES",
    "PARTIAL",
    "STAGING",
    "Manifest",
    "absences_of",
    "borrowed_reserve",
    "check_log",
    "cluster_id_of",
    "drafted",
    "has_vanished",
    "install",
    "is_disk_full",
    "keep_erasures",
    "link",
    "locked_for_removal",
    "make_cluster_id_provisional",
    "manifest_of",
    "mark_as_former_member",
    "may_have_messages",
    "nodes_of",
    "remove",
    "segment_path",
    "write_segment",
]
