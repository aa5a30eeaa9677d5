"""Appends and deletes the rows of one cluster in the Iceberg table, safely beside other writers.

Each append commits a *checkpoint* together with its rows, which says how far the log has been exported. A checkpoint
includes *witnesses*, the ids of some rows that were added last: as long as one is present, the table was not rolled
back.
"""

from collections.abc import Callable, Sequence

import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table

from common.cluster.cluster_ids import family_of
from common.errors import FatalError
from common.topics import Topics
from scripts.iceberg import data_files
from scripts.iceberg.catalog import check_table
from scripts.iceberg.checkpoint import (
    Checkpoint,
    as_properties,
    checkpoint_property,
    cluster_of,
    history,
    name_property,
    read_checkpoints,
)
from scripts.iceberg.commits import OvertakenError, commit_snapshot, commit_with_retries
from scripts.iceberg.rollback_detection import choose_witnesses, has_witness, search_witnesses
from scripts.iceberg.table_schema import ARROW_SCHEMA, by_day


class TableWriter:
    """Continues from the checkpoint that a table has now. After an OvertakenError, make a new one.

    Args:
        cluster: the name that the user has given to the cluster, if any.

    Attributes:
        cluster: the value of the column `cluster`.
        key: the property of the checkpoint.
    """

    def __init__(self, table: Table, cluster_id: str, cluster: str | None, topics: Topics) -> None:
        check_table(table.refresh())
        self._table = table
        self._name_key = name_property(cluster_id)
        self.key = checkpoint_property(cluster_id, topics)
        self._checkpoints = read_checkpoints(table)
        self._base_id = table.metadata.current_snapshot_id  # Everything that this writer does builds on this snapshot.

        # The table remembers the name under which a cluster was first exported. A new one gets the user's name for it,
        # or else its family: the part of its id that its copies share.
        self.cluster: str = table.properties.get(self._name_key) or cluster or family_of(cluster_id)
        if cluster and cluster != self.cluster:
            raise FatalError(
                f"the table knows this cluster as {self.cluster}, and a second name would duplicate its messages; "
                "leave out --cluster, or export to a new table"
            )

    @property
    def checkpoint(self) -> Checkpoint:
        """The last one that was committed, which may have no proof; the beginning if there is none."""
        return self._checkpoints.get(self.key, Checkpoint())

    def checkpoints_of_cluster(self) -> dict[str, Checkpoint]:
        """All checkpoints under the cluster's name: also those of other topics, and of its earlier ids."""
        return {key: each for key, each in self._checkpoints.items() if cluster_of(self._table, key) == self.cluster}

    def position_in_history(self, key: str) -> str | None:
        """The last position of a checkpoint that no rollback has undone; None if no snapshot tells."""
        summaries = (snapshot.summary for snapshot in history(self._table) if snapshot.summary)
        return next((summary[key] for summary in summaries if summary[key]), None)

    def append(
        self,
        parts: Sequence[pa.Table],
        checkpoint: Checkpoint,
        announce: Callable[[pa.Array], object] = lambda _new_ids: None,
        *,
        is_repeat: bool = False,
        is_last: bool = True,
    ) -> int:
        """Commit the rows whose ids the table lacks, together with a checkpoint, and return their number.

        The checkpoint says how far the log is exported. It also gets witnesses: the ids of some of the rows that were
        added last, whose presence later shows that the table was not rolled back.

        Args:
            parts: the rows.
            checkpoint: its sequence number and its witnesses are set here.
            announce: gets the ascending new ids before they are committed.
            is_repeat: the log is being read again. An earlier snapshot may have had these rows, so a rollback need not
                remove them, and they are no good as witnesses.
            is_last: no commit follows in this round, so a search for witnesses is worth its time.
        """
        check_table(self._table.refresh())
        self._check()

        # Keep one row for each id that the table lacks. `candidates` are the files that may have any of these ids.
        rows = pa.concat_tables([ARROW_SCHEMA.empty_table(), *parts])
        message_ids = rows["id"].unique().sort()
        candidates = data_files.candidates(self._table, self.cluster, message_ids)
        new_ids = data_files.absent(self._table, candidates, self.cluster, message_ids)
        if len(new_ids) < len(rows):
            rows = rows.take(pc.index_in(new_ids, rows["id"]))
        announce(new_ids)

        added = self._write(rows)

        # Rows that are really new make the best witnesses. If nothing was read, the old witnesses stay while they
        # exist.
        witnesses = self.checkpoint.witnesses
        if len(new_ids) and not is_repeat:
            witnesses = choose_witnesses(new_ids)
        elif is_repeat or len(message_ids) or not has_witness(self._table, self.cluster, witnesses):
            # These rows may have entered the table later than the previous witnesses, or those were erased.
            witnesses = search_witnesses(self._table, self.cluster, added) if is_last else ()
        self._commit(replace(checkpoint, witnesses=witnesses), message_ids, candidates, added=added, removed=[])
        return len(rows)

    def delete(self, message_ids: pa.Array) -> int:
        """Rewrite the files that have any of these ascending ids, and return the number of deleted rows."""
        self._check()
        candidates = data_files.candidates(self._table, self.cluster, message_ids)
        added: list[DataFile] = []
        removed: list[DataFile] = []
        deleted = 0

        # A Parquet file cannot be edited, so each file with a match is replaced by a copy without those rows.
        for task in candidates:
            matches = sum(map(len, data_files.find(self._table, task, self.cluster, message_ids)))
            if matches:
                deleted += matches
                removed.append(task.file)
                for rows in data_files.read(self._table, [task]):
                    is_erased = data_files.is_among(rows, self.cluster, message_ids)
                    added += self._write(rows.filter(pc.invert(is_erased)))
        if removed:
            self._commit(None, message_ids, candidates, added=added, removed=removed)
        return deleted

    def _write(self, rows: pa.Table) -> list[DataFile]:
        return [file for day, of_day in by_day(rows) for file in data_files.write(self._table, day, [of_day])]

    def _commit(
        self,
        checkpoint: Checkpoint | None,
        message_ids: pa.Array,
        candidates: Sequence[FileScanTask],
        *,
        added: Sequence[DataFile],
        removed: Sequence[DataFile],
    ) -> None:
        """Commit files, and retry after conflicts while that is still safe; otherwise raise OvertakenError.

        It is safe while the checkpoint is unchanged, and `candidates` are still the files that may contain
        `message_ids`.
        """

        def check() -> None:
            self._check()
            if data_files.paths_of(
                data_files.candidates(self._table, self.cluster, message_ids)
            ) != data_files.paths_of(candidates):
                raise OvertakenError

        commit_with_retries(self._table, lambda: self._commit_once(checkpoint, added, removed), check, added)

    def _commit_once(
        self, checkpoint: Checkpoint | None, added: Sequence[DataFile], removed: Sequence[DataFile]
    ) -> None:
        """Try once to commit the files, together with a new checkpoint if one is given."""
        # The table's properties hold the checkpoints. Write all of them, and not only the new one, because some may
        # have been marked as invalid in memory after a rollback of the table. Without that mark, such a checkpoint
        # would be judged by whether its last rows exist. This commit may add those rows again, and so make it look
        # valid.
        checkpoints = dict(self._checkpoints)
        summary = {}
        if checkpoint:
            # Tie the checkpoint to the snapshot that this commit creates, and show its position in that one's summary.
            checkpoints[self.key] = replace(checkpoint, sequence_number=self._table.metadata.next_sequence_number())
            summary[self.key] = checkpoint.position
        properties = as_properties(checkpoints) | {self._name_key: self.cluster}
        commit_snapshot(self._table, added=added, removed=removed, properties=properties, summary=summary)
        self._checkpoints = checkpoints
        self._base_id = self._table.metadata.current_snapshot_id

    def _check(self) -> None:
        """Raise OvertakenError if another writer has invalidated what this one builds on.

        That is the case if its checkpoint has changed, its base snapshot has left the history, or the cluster was
        renamed.
        """
        checkpoints = read_checkpoints(self._table)
        # Compare the checkpoints without their sequence numbers, which maintenance may raise when it expires snapshots.
        # But a rollback, after which a checkpoint is no longer proven, does count as a change.
        stored = checkpoints.get(self.key, Checkpoint())
        is_same = stored.is_proven == self.checkpoint.is_proven
        is_same &= replace(stored, sequence_number=self.checkpoint.sequence_number) == self.checkpoint
        has_base = self._base_id in (None, *(snapshot.snapshot_id for snapshot in history(self._table)))
        has_same_name = self._table.properties.get(self._name_key, self.cluster) == self.cluster
        if not (is_same and has_base and has_same_name):
            raise OvertakenError
        self._checkpoints = checkpoints
