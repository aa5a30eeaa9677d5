"""What an exporter keeps in the table. It uses properties, because these outlive compactions and expired snapshots."""

import hashlib

import msgspec
from pyiceberg.table import Table
from pyiceberg.table.snapshots import ancestors_of

from common.cluster.ids import family_of
from common.protocol.position import BEGINNING
from common.topics import Topics, shown_name


class Checkpoint(msgspec.Struct, frozen=True):
    """How far one selection of topics of one cluster is exported.

    Attributes:
        position: the table has the messages up to here.
        erasures_position: the erasures up to here are applied.
        erasure_digests: a hash of the applied erasures for each day, since 1970, that has erased messages.
        sequence_number: that of the snapshot with which it was committed.
    """

    position: str = BEGINNING
    erasures_position: str = BEGINNING
    erasure_digests: dict[int, str] = {}
    sequence_number: int = 0


def name_property(cluster_id: str) -> str:
    """The property with the name of a cluster. A cluster that was restored on another machine has the same one."""
    return f"threefold.name.{family_of(cluster_id)}"


def checkpoint_property(cluster_id: str, topics: Topics) -> str:
    """The property with a checkpoint. Each selection has its own, because a position passes over the other topics."""
    selection = "all"
    if topics:
        selection = hashlib.sha256(",".join(sorted(map(shown_name, topics))).encode()).hexdigest()[:16]
    return f"threefold.checkpoint.{cluster_id}.{selection}"


def read_checkpoint(table: Table, key: str) -> Checkpoint:
    """The checkpoint in a property; the beginning if there is none, or if a rollback has undone its snapshot."""
    checkpoint = msgspec.json.decode(table.properties.get(key, "{}"), type=Checkpoint)
    for snapshot in ancestors_of(table.current_snapshot(), table.metadata):
        if snapshot.sequence_number == checkpoint.sequence_number:
            return checkpoint
        if (snapshot.sequence_number or 0) < checkpoint.sequence_number or snapshot.parent_snapshot_id is None:
            return Checkpoint()
    # The history ends at expired snapshots, and the checkpoint is older than the remaining ones.
    return checkpoint if table.current_snapshot() else Checkpoint()
