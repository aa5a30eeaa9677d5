"""Stores how far the log has been exported, and checks that this is still true of the Iceberg table.

A checkpoint is stored as a table property, because properties survive compactions and the expiry of snapshots. But they
also survive a rollback, which removes rows. So a checkpoint is trusted, or *proven*, only if its snapshot is in the
table's history. If a query engine has expired that part of the history, the proof is that the table still has one of
the checkpoint's *witnesses*: the ids of rows that were added last, and that a rollback would have removed first.

A checkpoint records only the days of its erasures, and not their ids. So the warning about erased rows that return is a
false alarm if messages of such a day were merely imported.
"""

import hashlib
from collections.abc import Mapping

import msgspec
from msgspec.structs import replace
from pyiceberg.table import Table
from pyiceberg.table.refs import SnapshotRef
from pyiceberg.table.snapshots import Snapshot

from common.cluster.cluster_ids import family_of
from common.protocol.read_position import BEGINNING
from common.topics import Topics, shown_name
from scripts.iceberg.rollback_detection import has_witness

PREFIX = "threefold.checkpoint."
UNPROVEN = 2**62  # the sequence number of a checkpoint without proof; no release finds it in a history


class Checkpoint(msgspec.Struct, frozen=True):
    """How far one selection of topics of one cluster is exported.

    Attributes:
        position: the table has the messages up to here.
        erasures_position: the erasures up to here are applied. At BEGINNING, all must be applied again.
        erasure_digests: a hash of the applied erasures for each day, since 1970, that has erased messages.
        sequence_number: that of a snapshot in which all this was true, or UNPROVEN.
        witnesses: some ascending ids of the rows that entered the table last; empty if none is known.
        highest_erased_id: of the applied erasures; empty if it is unknown.
        lost_erasures: the days with applied erasures that the cluster has lost since, each with a bound on their ids.
        has_expired: it is UNPROVEN because its snapshot is older than the history, which itself shows no rollback.
    """

    position: str = BEGINNING
    erasures_position: str = BEGINNING
    erasure_digests: dict[int, str] = {}
    sequence_number: int = 0
    witnesses: tuple[str, ...] = ()
    highest_erased_id: str = ""
    lost_erasures: dict[int, str] = {}
    has_expired: bool = False

    @property
    def is_proven(self) -> bool:
        return self.sequence_number != UNPROVEN


def name_property(cluster_id: str) -> str:
    """The property with the name of a cluster. A cluster that was restored on another machine has the same one."""
    return f"threefold.name.{family_of(cluster_id)}"


def checkpoint_property(cluster_id: str, topics: Topics) -> str:
    """Return the name of the table property that holds the checkpoint for a cluster and a selection of topics.

    Each selection needs its own checkpoint, because a position also moves past the messages of other topics.
    """
    selection = "all"
    if topics:
        selection = hashlib.sha256(",".join(sorted(map(shown_name, topics))).encode()).hexdigest()[:16]
    return f"{PREFIX}{cluster_id}.{selection}"


def parse_property(key: str) -> tuple[str, str]:
    """The cluster id and the selection in the name of a checkpoint's property."""
    cluster_id, _, selection = key.removeprefix(PREFIX).rpartition(".")
    return cluster_id, selection


def cluster_of(table: Table, key: str) -> str:
    """The name of the cluster to which a checkpoint's property belongs."""
    cluster_id, _ = parse_property(key)
    return table.properties.get(name_property(cluster_id), family_of(cluster_id))


def read_checkpoints(table: Table) -> dict[str, Checkpoint]:
    """Read the table's checkpoints by their property names, and check that no rollback has invalidated them.

    A checkpoint says how far a log was exported, and has the sequence number of the snapshot that saved it. A rollback
    removes rows but keeps properties. So in the result, that number is either in the table's history, or is replaced by
    UNPROVEN.
    """
    # The history is newest first: numbers[0] is the current snapshot, and numbers[-1] the oldest that remains.
    numbers = [snapshot.sequence_number or 0 for snapshot in history(table)]
    checkpoints = {}
    for key, text in table.properties.items():
        if not key.startswith(PREFIX):
            continue
        checkpoint = msgspec.json.decode(text, type=Checkpoint)

        # If its snapshot has expired, look for its witnesses: rows that were added last, and that a rollback would have
        # removed first.
        has_expired = bool(numbers) and checkpoint.sequence_number < numbers[-1]
        if has_expired and has_witness(table, cluster_of(table, key), checkpoint.witnesses):
            # The appended rows are still there. But later deletions may have been undone, so check all erasures anew.
            checkpoint = replace(checkpoint, sequence_number=numbers[0], erasures_position=BEGINNING)
        elif checkpoint.is_proven and checkpoint.sequence_number not in numbers:
            checkpoint = replace(checkpoint, sequence_number=UNPROVEN, has_expired=has_expired)
        checkpoints[key] = checkpoint
    return checkpoints


def as_properties(checkpoints: Mapping[str, Checkpoint]) -> dict[str, str]:
    return {key: msgspec.json.encode(checkpoint).decode() for key, checkpoint in checkpoints.items()}


def history(table: Table, ref: SnapshotRef | None = None) -> list[Snapshot]:
    """Return the snapshot of a tag or branch (by default `main`) and all its ancestors, newest first.

    pyiceberg's `ancestors_of` does the same, but takes quadratic time.
    """
    by_id: dict[int | None, Snapshot] = {snapshot.snapshot_id: snapshot for snapshot in table.snapshots()}
    snapshots = []
    snapshot = by_id.get(ref.snapshot_id if ref else table.metadata.current_snapshot_id)
    while snapshot:
        snapshots.append(snapshot)
        snapshot = by_id.get(snapshot.parent_snapshot_id)
    return snapshots
