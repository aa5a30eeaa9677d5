"""Decides from where in the log a round of the Iceberg export must read.

Normally it continues from the *checkpoint* that the last round stored in the table. That is unsafe if the table may
have been rolled back, in which case the checkpoint is not *proven*, or if the log was restored or wiped. Then the whole
log is read again, which is harmless because ids that the table has are skipped.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from common import ids
from common.protocol.read_position import Position
from scripts.iceberg.checkpoint import Checkpoint, parse_property
from scripts.iceberg.cluster_reader import ClusterFeed
from scripts.iceberg.table_schema import ids_between
from scripts.iceberg.table_writer import TableWriter

NOTHING_READ = Position({}).text()  # Unlike BEGINNING, this position is told of each gap.
TABLE_WENT_BACK = (
    "the table was rolled back, or nothing proves that it was not, so the whole log is read again; "
    "rows that were deleted only in the table return"
)
LOG_WENT_BACK = (
    "the cluster has an earlier state or a different log than at the last export, so its whole log is read again; "
    "rows that it has lost stay in the table, where no erasure reaches them"
)
RETENTION_UNCHECKED = (
    "nothing shows a rollback; if there was one, the table may lack messages that retention has removed since"
)
ERASURES_UNDONE = (
    "warning: a rollback may have brought back erased rows whose erasures the cluster has lost; "
    "delete these in the table again"
)


class Start(NamedTuple):
    """Where a round starts, and what it must compare with earlier exports.

    Attributes:
        checkpoint: the round continues from here.
        earlier: the checkpoints of this log whose erasures the cluster should still have.
        of_other_logs: the same for checkpoints from before a restore or a wipe.
        unproven_position: if the log is read again, the position after which removed messages count as a gap.
        notices: sentences that tell the user why the log is read again.
    """

    checkpoint: Checkpoint
    earlier: Sequence[Checkpoint]
    of_other_logs: Sequence[Checkpoint] = ()
    unproven_position: str | None = None
    notices: Sequence[str] = ()

    def has_gap(self, feed: ClusterFeed) -> bool:
        """True if the log is read again, and retention has removed messages that the table may lack."""
        return self.unproven_position is not None and feed.has_gap_after(self.unproven_position)

    def lost_erasures(self, digests: Mapping[int, str]) -> dict[int, str]:
        """Return the days on which the cluster has lost erasures that were applied to the table earlier.

        `digests` has a hash of the cluster's present erasures for each day. The result maps each affected day to an
        upper bound on the erased ids. It includes the losses that earlier checkpoints have recorded.
        """
        lost: dict[int, str] = {}
        for checkpoint in (*self.earlier, *self.of_other_logs):
            if checkpoint in self.of_other_logs:  # Any difference counts.
                days = [day for day, digest in checkpoint.erasure_digests.items() if digests.get(day) != digest]
            else:  # Within one log, a digest changes only by further erasures, so only a missing day counts.
                days = [day for day in checkpoint.erasure_digests if day not in digests]

            # Merge the losses recorded earlier with those found now, and keep the highest bound for each day.
            highest_id = checkpoint.highest_erased_id or ids.first_id(ids.now_ms())
            found_now = [(day, highest_id) for day in days]
            for day, bound in (*checkpoint.lost_erasures.items(), *found_now):
                lost[day] = max(bound, lost.get(day, ""))
        return lost


def find_start(feed: ClusterFeed, writer: TableWriter) -> Start:
    """Return where a round must start to read: at the table's checkpoint if that is valid, else at the log's beginning.

    A checkpoint says how far the log was exported. It is invalid if the table may have been rolled back since (it is
    not proven), or if the log is now behind it, as after a restore. The result then also has the reasons to tell the
    user, and the position up to which the table is believed to be complete, so that losses by retention can be
    reported.
    """
    checkpoints = writer.checkpoints_of_cluster()
    checkpoint = checkpoints.get(writer.key)
    if checkpoint and checkpoint.is_proven and not feed.is_behind(checkpoint.position):
        return Start(checkpoint, earlier=[checkpoint])

    # The log must be read again. A checkpoint's key names a cluster id and a selection of topics. A checkpoint is from
    # another log if it has another id, or is ahead of this log.
    cluster_id, selection = parse_property(writer.key)
    keys_of_other_logs = []
    same_topics = []
    for key, each in checkpoints.items():
        its_cluster_id, its_selection = parse_property(key)
        if its_cluster_id != cluster_id or feed.is_behind(each.position):
            keys_of_other_logs.append(key)
        if its_selection == selection:
            same_topics.append(key)
    start = Start(
        Checkpoint(),
        earlier=[each for key, each in checkpoints.items() if key not in keys_of_other_logs],
        of_other_logs=[checkpoints[key] for key in keys_of_other_logs],
    )

    # A cluster that has a new id, after a wipe or a restore elsewhere, continues the export of its predecessor.
    if not same_topics:
        return start

    # Judge by the writer's own checkpoint, or else by the newest one for the same topics.
    key = writer.key if checkpoint else max(same_topics, key=lambda key: checkpoints[key].sequence_number)
    position, notices = _judge_checkpoint(feed, writer, checkpoints, key, is_of_other_log=key in keys_of_other_logs)
    return start._replace(unproven_position=position, notices=notices)


def _judge_checkpoint(
    feed: ClusterFeed, writer: TableWriter, checkpoints: Mapping[str, Checkpoint], key: str, *, is_of_other_log: bool
) -> tuple[str, list[str]]:
    """Work out what the user must be told when the export cannot resume from `checkpoints[key]`.

    There are two possible causes, and both may apply:
    - The log was wiped or restored since that checkpoint (`is_of_other_log`).
    - The table may have been rolled back since then (the checkpoint is not `is_proven`).

    Returns the log position up to which the table is believed to be complete, and the notices to print.
    """
    checkpoint = checkpoints[key]
    position = checkpoint.position
    notices = [LOG_WENT_BACK] if is_of_other_log else []
    if checkpoint.is_proven:
        return position, notices

    notices.append(TABLE_WENT_BACK)
    # If there is evidence of a rollback, trust only the position that is recorded in the table's remaining history.
    if _shows_rollback(feed, checkpoint):
        position = writer.position_in_history(key) or NOTHING_READ
    elif feed.has_gap_after(NOTHING_READ):
        notices.append(RETENTION_UNCHECKED)

    # A rollback may bring back erased rows. They cannot be deleted again if the cluster has forgotten these erasures,
    # as after a restore or a wipe.
    has_lost_erasures_earlier = any(stored.lost_erasures for stored in checkpoints.values())
    may_have_lost_erasures_now = is_of_other_log and bool(checkpoint.erasure_digests)
    if has_lost_erasures_earlier or may_have_lost_erasures_now:
        notices.append(ERASURES_UNDONE)
    return position, notices


def _shows_rollback(feed: ClusterFeed, unproven: Checkpoint) -> bool:
    """Check whether a checkpoint that cannot be confirmed is evidence that the table was rolled back.

    It is unconfirmed because the table has neither its snapshot nor any of its witnesses (the rows that were added
    last). That has a harmless explanation only if the snapshot has expired, and all these rows were erased.
    """
    if not unproven.has_expired:
        return True
    missing = set(unproven.witnesses)
    for _, erased_ids in feed.erased_by_day():
        missing = {witness for witness in missing if not len(ids_between(erased_ids, witness, witness))}
    return bool(missing)
