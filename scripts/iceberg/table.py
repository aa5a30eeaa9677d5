"""Appends and deletes the rows of one cluster, atomically with their checkpoint."""

import bisect
import gc
import random
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from msgspec.structs import replace
from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan, write_file
from pyiceberg.manifest import DataFile
from pyiceberg.partitioning import PartitionFieldValue, PartitionKey
from pyiceberg.schema import Schema
from pyiceberg.table import FileScanTask, Table, Transaction, WriteTask

from common import ids
from common.batches import batched
from common.cluster.ids import family_of
from common.errors import FatalError
from common.topics import Topics
from scripts.iceberg.catalog import check_table
from scripts.iceberg.checkpoint import Checkpoint, checkpoint_property, name_property, read_checkpoint
from scripts.iceberg.rows import ARROW_SCHEMA, SCHEMA, by_day, row_time_ms

COMMIT_S = 300.0  # A commit is repeated for this long while other writers come first.
REWRITE_BYTES = 32_000_000  # An engine may have made huge files, so a file is rewritten in parts of this size.
GARBAGE_BYTES = 16_000_000  # Below this much Arrow memory, a garbage collection is not worth its time.
READ_ROWS = 1_024  # Even with the longest messages, this many rows fit into memory.
_ID_FIELD = SCHEMA.find_field("id").field_id


class OvertakenError(Exception):
    """Another writer has changed what a commit was based on. Nothing was committed."""


class TableWriter:
    """Continues from the checkpoint that a table has now. After an OvertakenError, make a new one.

    Args:
        cluster: the name that the user has given to the cluster, if any.

    Attributes:
        cluster: the value of the column `cluster`.
        checkpoint: the last one that was committed.
    """

    def __init__(self, table: Table, cluster_id: str, cluster: str | None, topics: Topics) -> None:
        check_table(table.refresh())
        self._table = table
        self._name_key = name_property(cluster_id)
        self._checkpoint_key = checkpoint_property(cluster_id, topics)
        self.checkpoint = read_checkpoint(table, self._checkpoint_key)
        self.cluster: str = table.properties.get(self._name_key) or cluster or family_of(cluster_id)
        if cluster and cluster != self.cluster:
            raise FatalError(
                f"the table knows this cluster as {self.cluster}, and a second name would double its messages; "
                "leave out --cluster, or export to a new table"
            )

    def append(self, parts: Sequence[pa.Table], checkpoint: Checkpoint) -> int:
        """Commit a checkpoint with the rows whose ids are new, and return their number."""
        self._refresh()
        rows = pa.concat_tables([ARROW_SCHEMA.empty_table(), *parts])
        message_ids = rows["id"].unique().sort()
        candidates = self._candidates(message_ids)
        new_ids = message_ids
        for task in candidates:
            for known_ids in self._find(task, message_ids):
                new_ids = new_ids.filter(pc.invert(pc.is_in(new_ids, known_ids)))
        if len(new_ids) < len(rows):
            rows = rows.take(pc.index_in(new_ids, rows["id"]))
        self._commit(checkpoint, message_ids, candidates, added=self._write(rows), removed=[])
        return len(rows)

    def delete(self, message_ids: pa.Array) -> int:
        """Rewrite the files that have any of these ascending ids, and return the number of deleted rows."""
        candidates = self._candidates(message_ids)
        added: list[DataFile] = []
        removed: list[DataFile] = []
        deleted = 0
        for task in candidates:
            matches = sum(map(len, self._find(task, message_ids)))
            if matches:
                deleted += matches
                removed.append(task.file)
                for rows in self._read(task, SCHEMA):
                    added += self._write(rows.filter(pc.invert(self._is_among(rows, message_ids))))
        if removed:
            self._commit(self.checkpoint, message_ids, candidates, added=added, removed=removed)
        return deleted

    # Files

    def _candidates(self, message_ids: pa.Array) -> list[FileScanTask]:
        """The files whose bounds allow a row of this cluster with one of these ascending ids."""
        if not len(message_ids):
            return []
        first, last = (ids.text_of_ms(row_time_ms(message_ids[end].as_py())).replace("Z", "+00:00") for end in (0, -1))
        scan = self._table.scan(f"cluster = '{self.cluster}' AND time >= '{first}' AND time <= '{last}'")
        return [task for task in scan.plan_files() if len(_within_bounds(message_ids, task.file))]

    def _find(self, task: FileScanTask, message_ids: pa.Array) -> Iterator[pa.ChunkedArray]:
        """Yield those of the ids that a file has for this cluster, in parts that are not empty."""
        possible_ids = _within_bounds(message_ids, task.file)
        for rows in self._read(task, SCHEMA.select("id", "cluster")):
            known_ids = rows["id"].filter(self._is_among(rows, possible_ids))
            if len(known_ids):
                yield known_ids

    def _is_among(self, rows: pa.Table, message_ids: pa.Array) -> pa.ChunkedArray:
        return pc.and_(pc.is_in(rows["id"], message_ids), pc.equal(rows["cluster"], self.cluster))

    def _read(self, task: FileScanTask, columns: Schema) -> Iterator[pa.Table]:
        """Yield some columns of a file, in parts."""
        if task.delete_files:  # An engine has deleted rows by merge-on-read. pyiceberg reads such a file at once.
            yield ArrowScan(self._table.metadata, self._table.io, columns, AlwaysTrue()).to_table([task])
            return
        with self._table.io.new_input(task.file.file_path).open() as stream:
            file = pq.ParquetFile(stream, buffer_size=2**20, pre_buffer=False)
            batches = file.iter_batches(READ_ROWS, columns=[field.name for field in columns.fields], use_threads=False)
            for part in batched(batches, lambda batch: batch.nbytes, max_bytes=REWRITE_BYTES, max_items=READ_ROWS):
                yield pa.Table.from_batches(part)

    def _write(self, rows: pa.Table) -> list[DataFile]:
        """Write one file for each day."""
        spec = self._table.spec()
        files: list[DataFile] = []
        for day, of_day in by_day(rows.cast(ARROW_SCHEMA)):
            partition = PartitionKey([PartitionFieldValue(spec.fields[0], day)], spec, SCHEMA)
            task = WriteTask(uuid.uuid4(), 0, SCHEMA, of_day.to_batches(), partition_key=partition)
            files += write_file(self._table.io, self._table.metadata, iter([task]))
        if pa.total_allocated_bytes() > GARBAGE_BYTES:
            gc.collect()  # Reference cycles keep written rows alive, and the collector does not see their size.
            pa.default_memory_pool().release_unused()
        return files

    # Commits

    def _commit(
        self,
        checkpoint: Checkpoint,
        message_ids: pa.Array,
        candidates: Sequence[FileScanTask],
        *,
        added: Sequence[DataFile],
        removed: Sequence[DataFile],
    ) -> None:
        """Commit files, provided that the `candidates` for these ids are still the same."""
        deadline_s = time.monotonic() + COMMIT_S
        while True:
            try:
                self._commit_once(checkpoint, added, removed)
            except (CommitFailedException, ValidationException):
                if time.monotonic() > deadline_s:
                    raise
            else:
                return
            time.sleep(random.uniform(0, 0.2))  # Writers that have collided must not stay in step.
            try:
                self._refresh()
                if _paths(self._candidates(message_ids)) != _paths(candidates):
                    raise OvertakenError  # noqa: TRY301
            except OvertakenError:
                for file in added:
                    with suppress(OSError):
                        self._table.io.delete(file.file_path)
                raise

    def _commit_once(self, checkpoint: Checkpoint, added: Sequence[DataFile], removed: Sequence[DataFile]) -> None:
        checkpoint = replace(checkpoint, sequence_number=self._table.metadata.next_sequence_number())
        with _TransactionWithoutRebase(self._table) as transaction:
            # Even a commit without files makes a snapshot, because catalogs detect no conflict between properties.
            update = transaction.update_snapshot()
            with update.overwrite() if removed else update.merge_append() as snapshot:
                for file in removed:
                    snapshot.delete_data_file(file)
                for file in added:
                    snapshot.append_data_file(file)
            encoded = msgspec.json.encode(checkpoint).decode()
            transaction.set_properties({self._checkpoint_key: encoded, self._name_key: self.cluster})
        self.checkpoint = checkpoint

    def _refresh(self) -> None:
        check_table(self._table.refresh())
        has_other_name = self._table.properties.get(self._name_key, self.cluster) != self.cluster
        if has_other_name or read_checkpoint(self._table, self._checkpoint_key) != self.checkpoint:
            raise OvertakenError


class _TransactionWithoutRebase(Transaction):
    """After a conflict, pyiceberg would repeat an append on the new snapshot, which may have the same rows already.

    It calls this method for that, once it has made sure that the commit has really failed.
    """

    def _rebuild_snapshot_updates(self) -> None:
        raise ValidationException("other writers keep changing the table")


def _within_bounds(message_ids: pa.Array, file: DataFile) -> pa.Array:
    """Those of some ascending ids that lie within the bounds of a file."""
    lowest = (file.lower_bounds or {}).get(_ID_FIELD, b"").decode()
    highest = (file.upper_bounds or {}).get(_ID_FIELD, b"~").decode()
    start = bisect.bisect_left(message_ids, lowest, key=str)
    return message_ids[start : bisect.bisect_right(message_ids, highest, key=str)]


def _paths(tasks: Sequence[FileScanTask]) -> set[str]:
    return {file.file_path for task in tasks for file in (task.file, *task.delete_files)}
