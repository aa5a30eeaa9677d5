"""Expires snapshots, and deletes the files that only they use.

An expiry first writes a *plan*, which names the manifest lists of its snapshots, and commits its path. The plan is
deleted after all other files, so whoever maintains the table next finishes the work of a killed exporter.

The same commit raises the *fence* to the oldest snapshot of the remaining history. The name of each file of an exporter
contains the table's sequence number at that time, and no exporter commits a file whose number is below the fence. So
such a file is garbage unless a snapshot uses it. The uncommitted files of other programs are never deleted, because
nothing proves that those programs have given up.
"""

import itertools
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress

import msgspec
from msgspec.structs import replace
from pyarrow.fs import FileSelector
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.manifest import ManifestFile, read_manifest_list
from pyiceberg.table import Table
from pyiceberg.table.refs import MAIN_BRANCH
from pyiceberg.utils.properties import property_as_bool

from scripts.iceberg import data_files, snapshot_retention
from scripts.iceberg.checkpoint import as_properties, history, read_checkpoints
from scripts.iceberg.commits import FENCE_PROPERTY, commit_snapshot, fence_of, is_fenced

PLAN_PROPERTY = "threefold.expiry"  # Also a key in the summary of the snapshot that an expiry makes.
STEP_SNAPSHOTS = 200  # The files of this many snapshots are deleted in one step.
METADATA_FILE = re.compile(r"([0-9]+)-[0-9a-f-]{36}\.metadata\.json")


def is_due(table: Table, expired: snapshot_retention.Expired) -> bool:
    """Check whether enough has expired to justify an expiry, which itself adds a commit and a snapshot."""
    main_history = history(table)
    # The fence is the sequence number below which uncommitted files count as garbage, and only an expiry sets it.
    # Without one, the files that a killed first run has left would never be deleted.
    needs_first_fence = table.snapshots() and not fence_of(table)
    if needs_first_fence or expired.refs or snapshot_retention.stale_log_entries(table):
        return True

    newest = main_history[0] if main_history else None
    is_newest_an_expiry = newest and newest.summary and newest.summary[PLAN_PROPERTY]
    if not is_newest_an_expiry:
        return bool(expired.snapshot_ids)

    # An expiry adds a snapshot. Expiring only the one that this displaces would keep an idle table busy for ever.
    kept_count = snapshot_retention.min_snapshots(table, table.metadata.refs[MAIN_BRANCH])
    kept_or_displaced = {snapshot.snapshot_id for snapshot in main_history[: kept_count + 1]}
    return bool(expired.snapshot_ids - kept_or_displaced)


def expire(table: Table, expired_ids: set[int], expired_refs: Collection[str] = ()) -> None:
    """Commit the removal of snapshots, tags and branches, with a plan from which `Sweep` later deletes their files.

    The plan of the previous expiry must be finished. The commit is based on the table as it was last loaded.

    Raises:
        one of CONFLICTS: another writer has committed since.
    """
    # The history is newest first, and remains up to its first expired snapshot. If nothing remains, the snapshot of
    # this commit will be the oldest.
    remaining = list(itertools.takewhile(lambda snapshot: snapshot.snapshot_id not in expired_ids, history(table)))
    oldest = (remaining[-1].sequence_number or 0) if remaining else table.metadata.next_sequence_number()
    # A checkpoint (how far a cluster was exported) is trusted only while its snapshot is in the history. So point those
    # whose snapshots expire at the oldest one that remains.
    checkpoints = {
        key: replace(checkpoint, sequence_number=max(checkpoint.sequence_number, oldest))
        for key, checkpoint in read_checkpoints(table).items()
    }

    # Write the plan: the manifest lists of the expired snapshots, through which their files can still be found.
    plan_path = table.location_provider().new_metadata_location(f"expiry-{data_files.new_file_id(table)}.json")
    manifest_lists = [snapshot.manifest_list for snapshot in table.snapshots() if snapshot.snapshot_id in expired_ids]
    with table.io.new_output(plan_path).create() as stream:
        stream.write(msgspec.json.encode(manifest_lists))

    # Commit the removal together with the plan's path. Also raise the fence, the sequence number below which an
    # exporter's uncommitted files may be deleted as garbage.
    properties = as_properties(checkpoints) | {
        PLAN_PROPERTY: plan_path,
        FENCE_PROPERTY: str(max(oldest, fence_of(table))),
    }
    commit_snapshot(
        table,
        expired_ids=expired_ids,
        expired_refs=expired_refs,
        stale_log_entries=snapshot_retention.stale_log_entries(table, expired_ids),
        properties=properties,
        summary={PLAN_PROPERTY: "true"},
    )


class Sweep:
    """Deletes what the last expiry has made garbage. Any number of exporters may do that at once, or in turns.

    Attributes:
        deleted: the number of files that it has deleted.
    """

    def __init__(self, table: Table) -> None:
        self._table = table
        self._used: set[str] = set()
        self._present: dict[str, str] = {}
        self.deleted = 0

    def run(self, has_time: Callable[[], bool]) -> bool:
        """Delete the unused files of the last expiry's plan, abandoned files of exporters, and stale metadata.

        Returns True when that is finished, or if there is no plan. Returns False if `has_time` has ended it early.

        Raises:
            FileNotFoundError: a remaining snapshot cannot be read, so nothing is proven to be unused.
        """
        # The plan is a file that lists the manifest lists of the expired snapshots. It is gone once all is deleted.
        plan_path = self._table.properties.get(PLAN_PROPERTY)
        plan = self._read(plan_path) if plan_path else None
        if not plan_path or plan is None:
            return True

        # Delete the files of the expired snapshots in steps. The first step always runs, so each call makes progress.
        self._used = self._used_names()
        self._present = dict(self._listed())

        manifest_lists = [path for path in msgspec.json.decode(plan, type=list[str]) if self._may_delete(path)]
        for start in range(0, len(manifest_lists), STEP_SNAPSHOTS):
            if start and not has_time():
                return False
            self._delete_snapshots(manifest_lists[start : start + STEP_SNAPSHOTS])

        # Then delete what exporters wrote before the last expiry and never committed; `_delete` spares files in use.
        # The plan goes last, so that the next run can finish this work after a kill.
        abandoned = [path for path in self._present.values() if is_fenced(self._table, path)]
        self._delete(path for path in abandoned if data_files.name_of(path) != data_files.name_of(plan_path))
        self._delete(self._stale_metadata())
        if self._may_delete(plan_path):
            with suppress(FileNotFoundError):
                self._table.io.delete(plan_path)  # It is not a file of the table, so it is not counted.
        return True

    def _used_names(self) -> set[str]:
        """The names of all files that the table's snapshots use."""
        paths = [snapshot.manifest_list for snapshot in self._table.snapshots()]
        manifests = {manifest for path in paths for manifest in self._manifests(path)}
        for manifest in manifests:
            paths += [manifest.manifest_path, *self._files_in(manifest)]
        return set(map(data_files.name_of, paths))

    def _delete_snapshots(self, manifest_lists: list[str]) -> None:
        """Delete the unused files of expired snapshots: data files first, then manifests, then manifest lists.

        Because of this order, a missing file means that all the files which it names are gone already.
        """
        manifests: set[ManifestFile] = set()
        for path in manifest_lists:
            with suppress(FileNotFoundError):
                manifests.update(self._manifests(path))
        for manifest in manifests:
            if self._may_delete(manifest.manifest_path):
                with suppress(FileNotFoundError):
                    self._delete([*self._files_in(manifest), manifest.manifest_path])
        self._delete(manifest_lists)

    def _stale_metadata(self) -> Iterator[str]:
        """Yield this table's metadata files that are older than the versions it keeps.

        They are left behind by commits that lost a race, and by killed processes.
        """
        metadata = self._table.metadata
        if not property_as_bool(metadata.properties, "write.metadata.delete-after-commit.enabled", default=False):
            return

        # A metadata file's name has its version. If a logged name has none, the oldest version is 0, and nothing goes.
        logged = [METADATA_FILE.fullmatch(data_files.name_of(entry.metadata_file)) for entry in metadata.metadata_log]
        oldest_version = min((int(match[1]) if match else 0 for match in logged), default=0)
        for name, path in self._present.items():
            match = METADATA_FILE.fullmatch(name)
            if not match or int(match[1]) >= oldest_version:
                continue
            # A table that was renamed shares its folder with the next one of its old name.
            content = self._read(path) or b""
            is_of_this_table = str(metadata.table_uuid).encode() in content
            if is_of_this_table:
                yield path

    def _listed(self) -> Iterator[tuple[str, str]]:
        """Yield the name and the path of each file in the table's folders."""
        io = self._table.io
        if not isinstance(io, PyArrowFileIO):  # The interface FileIO cannot list.
            io = PyArrowFileIO(io.properties)
        provider = self._table.location_provider()
        for folder in (provider.data_path, provider.metadata_path):
            scheme, host, root = io.parse_location(folder, io.properties)
            selector = FileSelector(root, allow_not_found=True, recursive=True)
            for info in io.fs_by_scheme(scheme, host).get_file_info(selector):
                if info.is_file:
                    yield info.base_name, folder + info.path.removeprefix(root)

    def _may_delete(self, path: str) -> bool:
        """False also for a file outside the table's folders, which an engine has only registered."""
        name = data_files.name_of(path)
        return name in self._present and name not in self._used

    def _delete(self, paths: Iterable[str]) -> None:
        """Delete those of the files that exist and that no snapshot uses, and count them."""
        for path in list(paths):
            if self._may_delete(path):
                with suppress(FileNotFoundError):
                    self._table.io.delete(self._present.pop(data_files.name_of(path)))
                    self.deleted += 1

    def _manifests(self, manifest_list: str) -> Iterator[ManifestFile]:
        return read_manifest_list(self._table.io.new_input(manifest_list))

    def _files_in(self, manifest: ManifestFile) -> list[str]:
        return [entry.data_file.file_path for entry in manifest.fetch_manifest_entry(self._table.io)]

    def _read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError), self._table.io.new_input(path).open() as stream:
            return stream.read()
        return None
