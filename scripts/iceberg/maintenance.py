"""Implements `threefold export --iceberg --maintain`, which expires old snapshots and merges small files.

This module schedules that work, limits its time and retries it. `snapshot_expiry` and `merging` do the work itself.
"""

import math
import random
import time
from collections.abc import Callable

from pyiceberg.table import Table
from pyiceberg.utils.properties import property_as_bool

from common import ids
from common.errors import FatalError
from scripts.iceberg.catalog import check_table, has_changed
from scripts.iceberg.commits import COMMIT_S, CONFLICTS, OvertakenError
from scripts.iceberg.small_file_compaction import merge, plan_merges
from scripts.iceberg.snapshot_expiry import Sweep, expire, is_due
from scripts.iceberg.snapshot_retention import find_expired

KEEP_MS = 3_600_000  # Each snapshot adds about a millisecond to each commit, and --follow makes 120 an hour.
KEEP_PROPERTY = "history.expire.max-snapshot-age-ms"
PAUSE_MS = 900_000  # between two passes of --follow, unless snapshots are kept for less
VERSIONS_PROPERTY, VERSIONS = "write.metadata.previous-versions-max", 10  # Each version lists all snapshots.


class Maintenance:
    """Keeps a table small, whichever cluster has written its files.

    Args:
        keep_ms: how long a replaced snapshot stays; if None, as the table's property says, or KEEP_MS.
        say: gets sentences for the user.
    """

    def __init__(self, table: Table, keep_ms: int | None, say: Callable[[str], object]) -> None:
        self._table = table
        self._given_keep_ms = keep_ms
        self._say = say
        self._last_pass_ms = -math.inf
        self._deadline_s = math.inf
        self._expired = self._deleted = self._merged = 0

    def run_if_due(self, limit_s: float = math.inf) -> None:
        """Expire snapshots and merge files, unless that was done recently.

        After about `limit_s` it stops, and the next call continues.
        """
        # Pause between passes, but no longer than snapshots are kept. A clock that was set back ends the pause.
        if 0 <= ids.now_ms() - self._last_pass_ms < min(PAUSE_MS, self._keep_ms()):
            return
        self._last_pass_ms = ids.now_ms()  # A pass that fails is not repeated at once either.
        self._deadline_s = time.monotonic() + limit_s
        self._expired = self._deleted = self._merged = 0
        is_finished = self._retry_on_conflict(self._expire)  # It comes first, because it speeds up all commits.
        is_finished &= self._retry_on_conflict(self._merge)
        if is_finished and self._merged:  # If no snapshots are kept, the merged files can go at once.
            is_finished = self._retry_on_conflict(self._expire)

        # Make the next call due at once, so that it continues the work.
        if not is_finished:
            self._last_pass_ms = -math.inf
        if self._expired or self._deleted or self._merged:
            self._say(
                f"maintenance: expired {self._expired} snapshots, deleted {self._deleted} files, "
                f"and merged {self._merged} small files"
            )

    def _retry_on_conflict(self, step: Callable[[], bool]) -> bool:
        """Reload the table and run `step` on it. If another writer's commit gets in the way, try again.

        Returns the result of `step`, which says whether it has finished, or False if no time is left for another try. A
        conflict that persists for longer than COMMIT_S is raised.
        """
        give_up_s = time.monotonic() + COMMIT_S
        while True:
            check_table(self._table.refresh())
            try:
                return step()
            except (*CONFLICTS, OvertakenError):
                if time.monotonic() > give_up_s:
                    raise
            except FileNotFoundError:
                # A missing file is an error, unless the table has changed: then another expiry may have deleted it.
                if not has_changed(self._table):
                    raise
            if not self._has_time():
                return False
            time.sleep(random.uniform(0, 0.2))  # Jitter keeps two writers from colliding again.

    def _expire(self) -> bool:
        """Finish deleting the files of the previous expiry, then expire what is due. Return False if time ran out."""
        if not property_as_bool(self._table.properties, "gc.enabled", default=True):
            raise FatalError("the table has gc.enabled=false, so others may use its files; leave out --maintain")
        if VERSIONS_PROPERTY not in self._table.properties:
            self._table.transaction().set_properties({VERSIONS_PROPERTY: str(VERSIONS)}).commit_transaction()
        if not self._sweep():
            return False
        expired = find_expired(self._table, ids.now_ms(), self._keep_ms())
        if not is_due(self._table, expired):
            return True
        expire(self._table, expired.snapshot_ids, expired.refs)
        self._expired += len(expired.snapshot_ids)
        for name in sorted(expired.refs):
            self._say(f"maintenance: removed the tag or branch {name!r}, which was older than its max-ref-age-ms")
        return self._sweep()

    def _sweep(self) -> bool:
        sweep = Sweep(self._table)
        is_finished = sweep.run(self._has_time)
        self._deleted += sweep.deleted
        return is_finished

    def _merge(self) -> bool:
        """Merge small files until no group is left to merge. Return False if time ran out."""
        while groups := list(plan_merges(self._table, ids.now_ms())):
            for group in groups:
                merge(self._table, group)
                self._merged += len(group)
                if not self._has_time():
                    return False
        return True

    def _keep_ms(self) -> int:
        if self._given_keep_ms is not None:
            return self._given_keep_ms
        return int(self._table.properties.get(KEEP_PROPERTY, KEEP_MS))

    def _has_time(self) -> bool:
        return time.monotonic() < self._deadline_s
