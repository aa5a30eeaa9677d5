"""Commits snapshots to an Iceberg table safely while other programs write to it too.

The table has a *fence*: a sequence number that maintenance raises when it expires snapshots. An exporter's uncommitted
file from before the fence may be deleted as garbage, so it must never be committed.

This is the only module that relies on the private parts of pyiceberg.
"""

import random
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.manifest import DataFile
from pyiceberg.table import Table, Transaction
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import MAIN_BRANCH
from pyiceberg.table.snapshots import Operation, Summary
from pyiceberg.table.update import (
    AssertRefSnapshotId,
    RemoveSnapshotRefUpdate,
    RemoveSnapshotsUpdate,
    SetSnapshotRefUpdate,
    _apply_table_update,
)
from pyiceberg.table.update.snapshot import _OverwriteFiles, _SnapshotProducer
from pyiceberg.typedef import EMPTY_DICT, IcebergBaseModel

from scripts.iceberg import data_files
from scripts.iceberg.catalog import check_table

COMMIT_S = 300.0  # A commit is repeated for this long while other writers come first.
FENCE_PROPERTY = "threefold.fence"  # No exporter commits a file whose name has a sequence number below this one.
CONFLICTS = (CommitFailedException, ValidationException)  # They guarantee that nothing was committed.


class OvertakenError(Exception):
    """Another writer has changed what a commit was based on. Nothing was committed."""


def commit_with_retries(
    table: Table, commit: Callable[[], object], check: Callable[[], object], added: Sequence[DataFile]
) -> None:
    """Call `commit`, and repeat it for up to COMMIT_S while it conflicts with other writers.

    After each conflict the table is refreshed, and `check` is called to confirm that the commit is still valid.

    Raises:
        OvertakenError: from `check` or `commit`. The `added` files are then deleted.
    """
    deadline_s = time.monotonic() + COMMIT_S
    try:
        while True:
            try:
                commit()
            except CONFLICTS:
                if time.monotonic() > deadline_s:
                    raise
            else:
                return
            time.sleep(random.uniform(0, 0.2))  # Writers that have collided must not stay in step.
            check_table(table.refresh())
            check()
    except OvertakenError:
        for file in added:
            with suppress(OSError):
                table.io.delete(file.file_path)
        raise


def commit_snapshot(
    table: Table,
    *,
    added: Sequence[DataFile] = (),
    removed: Sequence[DataFile] = (),
    is_merge: bool = False,
    expired_ids: Collection[int] = (),
    expired_refs: Collection[str] = (),
    stale_log_entries: int = 0,
    properties: Mapping[str, str] = EMPTY_DICT,
    summary: Mapping[str, str] = EMPTY_DICT,
) -> None:
    """Add a snapshot to the table as it was last loaded, in one transaction.

    Even a commit without files makes a snapshot, because catalogs detect no conflict between properties.

    Args:
        table: the table.
        added: the data files to add.
        removed: the data files to remove.
        is_merge: the added files have the same rows as the removed ones.
        expired_ids: the snapshots to remove.
        expired_refs: the tags and branches to remove.
        stale_log_entries: how many entries to remove from the start of `snapshot-log`.
        properties: table properties to set.
        summary: entries for the summary of the new snapshot.

    Raises:
        one of CONFLICTS: another writer has committed since.
        OvertakenError: maintenance may have deleted one of the added files.
    """
    # Maintenance deletes uncommitted files from before its last expiry of snapshots (the fence) as garbage.
    if any(is_fenced(table, file.file_path) for file in added):
        raise OvertakenError
    with _TransactionWithoutRebase(table) as transaction:
        update = transaction.update_snapshot(snapshot_properties=dict(summary))
        snapshot: _SnapshotProducer  # type: ignore[type-arg]
        if is_merge:
            snapshot = _ReplaceFiles(Operation.OVERWRITE, transaction, table.io)
        else:
            snapshot = update.overwrite() if removed else update.merge_append()
        snapshot.commit_uuid = data_files.new_file_id(table)  # It names the manifests.
        for file in removed:
            snapshot.delete_data_file(file)
        for file in added:
            snapshot.append_data_file(file)
        snapshot.commit()
        _keep_retention_of_main(table, transaction)
        if properties:
            transaction.set_properties(dict(properties))

        # An expiry was planned from the tags and branches as they were loaded.
        if expired_ids or expired_refs or stale_log_entries:
            _require_unchanged_refs(table, transaction)

        # Add the removals to the same transaction.
        if stale_log_entries:
            transaction._apply((_TrimSnapshotLog(entries=stale_log_entries),))  # type: ignore[arg-type]
        for name in expired_refs:
            transaction._apply((RemoveSnapshotRefUpdate.model_validate({"ref-name": name}),))
        if expired_ids:
            transaction._apply((RemoveSnapshotsUpdate.model_validate({"snapshot-ids": list(expired_ids)}),))


def _require_unchanged_refs(table: Table, transaction: Transaction) -> None:
    """Make a transaction fail at its commit if any tag or branch has changed since the table was loaded."""
    # A commit first checks the transaction's private `_requirements`. Ours is declared for the main branch, but
    # compares all the tags and branches in its `_refs`.
    unchanged = _AssertUnchangedRefs.model_validate({"ref": "main", "snapshot-id": table.metadata.current_snapshot_id})
    unchanged._refs = table.metadata.refs
    transaction._requirements += (unchanged,)


def fence_of(table: Table) -> int:
    return int(table.properties.get(FENCE_PROPERTY, 0))


def is_fenced(table: Table, path: str) -> bool:
    """Check whether an exporter wrote a file so long ago that it is either committed already, or never will be.

    An exporter puts the table's sequence number into each file's name. The fence is the number below which maintenance
    may delete unused files. The answer is False for the files of other programs.
    """
    sequence_number = data_files.written_at(table, data_files.name_of(path))
    return sequence_number is not None and sequence_number < fence_of(table)


def _keep_retention_of_main(table: Table, transaction: Transaction) -> None:
    """Copy the retention settings of `main` into a transaction, because pyiceberg drops them with each new snapshot."""
    if main := table.metadata.refs.get(MAIN_BRANCH):
        settings = {
            "min_snapshots_to_keep": main.min_snapshots_to_keep,
            "max_snapshot_age_ms": main.max_snapshot_age_ms,
            "max_ref_age_ms": main.max_ref_age_ms,
        }
        transaction._updates = tuple(
            update.model_copy(update=settings) if isinstance(update, SetSnapshotRefUpdate) else update
            for update in transaction._updates
        )


class _TrimSnapshotLog(IcebergBaseModel):
    """Removes the first entries of `snapshot-log`, in a catalog whose metadata pyiceberg writes itself."""

    entries: int


@_apply_table_update.register(_TrimSnapshotLog)
def _trim_snapshot_log(update: _TrimSnapshotLog, metadata: TableMetadata, _context: object) -> TableMetadata:  # type: ignore[misc]
    return metadata.model_copy(update={"snapshot_log": metadata.snapshot_log[update.entries :]})


class _TransactionWithoutRebase(Transaction):
    """After a conflict, pyiceberg would repeat an append on the new snapshot, which may have the same rows already.

    It calls this method for that, once it has made sure that the commit has really failed.
    """

    def _rebuild_snapshot_updates(self) -> None:
        raise ValidationException("other writers keep changing the table")


class _ReplaceFiles(_OverwriteFiles):
    """The operation `replace`, which pyiceberg lacks. It tells incremental readers that no row has changed."""

    def _summary(self, snapshot_properties: dict[str, str] = EMPTY_DICT) -> Summary:
        return Summary(Operation.REPLACE, **super()._summary(snapshot_properties).additional_properties)


class _AssertUnchangedRefs(AssertRefSnapshotId):
    """An expiry would silently remove a tag that was created meanwhile on one of its snapshots.

    A REST catalog gets only the assertion about `main`, because its protocol has none about all tags.
    """

    _refs: object = None

    def validate(self, base_metadata: TableMetadata | None) -> None:  # type: ignore[override]
        if base_metadata is None or base_metadata.refs != self._refs:
            raise CommitFailedException("a tag or a branch has changed")
