"""Decides which snapshots, tags and branches of an Iceberg table have expired.

It follows the snapshot retention policy in Iceberg's table specification. It also decides how much to trim from the
`snapshot-log`, the table's list of which snapshot was current at what time, which time travel queries use.
"""

import itertools
import math
from collections.abc import Collection
from typing import NamedTuple

from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.table import Table
from pyiceberg.table.refs import MAIN_BRANCH, SnapshotRef, SnapshotRefType

from scripts.iceberg import data_files
from scripts.iceberg.checkpoint import history

MIN_SNAPSHOTS_PROPERTY = "history.expire.min-snapshots-to-keep"
REF_AGE_PROPERTY = "history.expire.max-ref-age-ms"
STAGED_MS = 5 * 86_400_000  # A snapshot that was never current may await publication. This is Iceberg's default age.


class Expired(NamedTuple):
    """The ids of the snapshots, and the names of the tags and branches, that a table no longer has to keep."""

    snapshot_ids: set[int]
    refs: set[str]


def find_expired(table: Table, now_ms: int, keep_ms: int) -> Expired:
    """Return the snapshots, tags and branches that the table's retention settings no longer require.

    A snapshot also stays for `keep_ms` after it was replaced, because a query may have begun to read it just before.
    """
    main_ids = {snapshot.snapshot_id for snapshot in history(table)}
    default_ref_age_ms = float(table.properties.get(REF_AGE_PROPERTY, math.inf))
    expired_refs = set()
    kept = set()

    # A ref is a tag or a branch. Any ref but main expires when its newest snapshot is too old.
    for name, ref in table.metadata.refs.items():
        ancestors = history(table, ref)
        max_ref_age_ms = ref.max_ref_age_ms or default_ref_age_ms
        if name != MAIN_BRANCH and ancestors and now_ms - ancestors[0].timestamp_ms > max_ref_age_ms:
            expired_refs.add(name)
            continue

        kept.add(ref.snapshot_id)
        if ref.snapshot_ref_type == SnapshotRefType.TAG:  # A tag keeps only its own snapshot.
            continue
        kept |= _kept_by_branch(table, ref, now_ms, main_ids)

    # A snapshot expires if it was replaced long enough ago, and no ref keeps it.
    replaced = {snapshot_id for snapshot_id, time_ms in _replaced_ms(table).items() if time_ms <= now_ms - keep_ms}
    return Expired(replaced - kept, expired_refs)


def _kept_by_branch(table: Table, branch: SnapshotRef, now_ms: int, main_ids: set[int]) -> set[int]:
    """Return the ids of the snapshots that must not expire because a branch needs them.

    A branch always keeps a minimum number of its newest snapshots. If it has a maximum snapshot age, it also keeps all
    that are younger. `main_ids` has the ids of the snapshots in the history of the main branch.
    """
    ancestors = history(table, branch)
    kept = ancestors[: min_snapshots(table, branch)]
    if branch.max_snapshot_age_ms:
        oldest_ms = now_ms - branch.max_snapshot_age_ms
        kept += [snapshot for snapshot in ancestors if snapshot.timestamp_ms >= oldest_ms]
    elif not branch.min_snapshots_to_keep:
        # A branch without any retention settings keeps all snapshots that are not also on main. The exporter's short
        # retention is meant for its own many commits, and not for somebody's branch.
        kept += [snapshot for snapshot in ancestors if snapshot.snapshot_id not in main_ids]
    return {snapshot.snapshot_id for snapshot in kept}


def min_snapshots(table: Table, branch: SnapshotRef) -> int:
    """How many snapshots a branch keeps whatever their age, including its newest."""
    return branch.min_snapshots_to_keep or max(int(table.properties.get(MIN_SNAPSHOTS_PROPERTY, 1)), 1)


def stale_log_entries(table: Table, expired_ids: Collection[int] = ()) -> int:
    """Return how many entries must leave the start of the table's `snapshot-log`, so that the rest has no gap.

    That log says which snapshot was current at what time. If it was A, B, C and only B's entry is removed, a time
    travel query for B's time silently reads A. So A's entry must go too. pyiceberg leaves such gaps, which are inferred
    here from parents and sequence numbers. `expired_ids` are about to be removed.
    """
    if not isinstance(table.catalog, MetastoreCatalog):  # A REST server keeps the log, and no request can change it.
        return 0

    by_id = {snapshot.snapshot_id: snapshot for snapshot in table.snapshots()}
    newest_gone = _newest_missing_number(table)

    # Find the last gap. An entry without a snapshot goes with all before it. If an entry does not follow its parent,
    # entries may be missing before it, and then only the earlier ones go.
    stale_count = 0
    previous = None
    for index, entry in enumerate(table.metadata.snapshot_log):
        snapshot = by_id.get(entry.snapshot_id)
        if snapshot is None or entry.snapshot_id in expired_ids:
            stale_count = index + 1
        elif previous and newest_gone and snapshot.parent_snapshot_id != previous.snapshot_id:
            # A rollback also breaks the chain of parents. It is a gap only if an expired snapshot may have been current
            # in between: one that is newer than the previous entry, or this entry's parent.
            previous_number = previous.sequence_number or 0
            is_newer = (snapshot.sequence_number or 0) > previous_number
            if newest_gone > previous_number or (is_newer and snapshot.parent_snapshot_id not in by_id):
                stale_count = index
        previous = snapshot
    return stale_count


def _newest_missing_number(table: Table) -> int:
    """Return the sequence number of the newest snapshot that was removed from the table, or 0 if none was.

    Iceberg numbers its commits 1, 2, 3 and so on. If the last was 5, and snapshots 2, 4 and 5 remain, this returns 3.

    The caller uses it to tell whether a removed snapshot may have been current between two entries of the snapshot log.
    """
    existing = {snapshot.sequence_number for snapshot in table.snapshots()}
    for number in range(table.last_sequence_number, 0, -1):
        if number not in existing:
            return number
    return 0


def _replaced_ms(table: Table) -> dict[int, int]:
    """Return, for each snapshot id, the time in ms since 1970 at which the snapshot counts as replaced.

    That is normally the time of its successor. A snapshot that was never current counts as replaced STAGED_MS after its
    creation.
    """
    # Collect (snapshot id, time) pairs: a snapshot is replaced by the next entry of the log, and by its child in a ref.
    log = table.metadata.snapshot_log
    replacements = [(entry.snapshot_id, successor.timestamp_ms) for entry, successor in itertools.pairwise(log)]
    for ref in table.metadata.refs.values():
        ancestors = history(table, ref)
        # The newest snapshot of a tag or branch (a ref) has no child, but needs a time for when that ref expires.
        replacements += [(newest.snapshot_id, newest.timestamp_ms) for newest in ancestors[:1]]
        replacements += [(parent.snapshot_id, child.timestamp_ms) for child, parent in itertools.pairwise(ancestors)]
    replaced_ms = dict(sorted(replacements))  # The latest time of each snapshot wins.

    times = {}
    for snapshot in table.snapshots():
        if snapshot.snapshot_id in replaced_ms:
            times[snapshot.snapshot_id] = replaced_ms[snapshot.snapshot_id]
        elif log and data_files.written_at(table, data_files.name_of(snapshot.manifest_list)) is not None:
            # An exporter wrote this snapshot, and an exporter's snapshots always become current. So it was replaced
            # before the log begins, and a tag has kept it since.
            times[snapshot.snapshot_id] = log[0].timestamp_ms
        else:
            times[snapshot.snapshot_id] = snapshot.timestamp_ms + STAGED_MS
    return times
