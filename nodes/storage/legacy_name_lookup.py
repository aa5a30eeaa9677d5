"""Resolves the names that earlier releases had in `maintenance.backup` and `archive`. The product uses none of them.

They are now in `recovery`, a higher layer, which is loaded only when another program asks for such a name.
"""

from pkgutil import resolve_name
from typing import Any


def _now_in(module: str, names: str) -> dict[str, str]:
    return {name: f"nodes.storage.{module}:{name}" for name in names.split()}


MOVED = {  # by the earlier module and the earlier name: the present "module:name"
    "nodes.storage.archive": _now_in("recovery.restore_from_bucket", "restore_journal"),
    "nodes.storage.maintenance.legacy_backup_names": {
        **_now_in("db.locking_and_opening", "STAGING"),
        **_now_in("recovery.backups.updating", "NO_LABEL VERIFIED VERIFIED_BYTES ArchivedObjects OccupiedError"),
        **_now_in("recovery.backups.updating", "PartialError back_up"),
        **_now_in("recovery.contents", "DATABASE LABEL PARTIAL BackupLabel Gap Manifest check check_log cluster_id_of"),
        **_now_in("recovery.contents", "connected has_vanished manifest_of must_be_converted nodes_of read_manifest"),
        **_now_in("recovery.copying_journal_files", "ATTEMPTS LATE_SEGMENTS drafted has_segment install"),
        **_now_in("recovery.copying_journal_files", "is_disk_full link"),
        **_now_in("recovery.copying_journal_files", "make_cluster_id_provisional read_segment require_room"),
        **_now_in("recovery.copying_journal_files", "segment_path write_segment"),
        **_now_in("recovery.wiping", "EMBEDDED_FILES SUFFIXES keep_erasures locked_for_removal remove"),
        "restore": "nodes.storage.recovery.copying_journal_files:copy_to_journal",
    },
}


def resolve(module: str, name: str) -> Any:
    """Return what `module.name` used to be. Raises AttributeError for other names, as a module's `__getattr__` must."""
    if name not in MOVED[module]:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    return resolve_name(MOVED[module][name])
