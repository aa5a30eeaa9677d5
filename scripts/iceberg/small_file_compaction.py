"""Merges the small data files of the Iceberg table into larger ones, as part of `--maintain`.

Only files of the same day and the same cluster are merged, so that an exporter can still skip the files of other
clusters.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from pyiceberg.table import FileScanTask, Table

from scripts.iceberg import data_files
from scripts.iceberg.commits import OvertakenError, commit_snapshot, commit_with_retries
from scripts.iceberg.table_schema import DAY_MS, SCHEMA

TARGET_BYTES = 32_000_000  # An erasure rewrites a whole file, and a late record reads all its ids.
TINY_BYTES = 1_000_000  # Such a file is always worth rewriting.
MOST_FILES = 500  # of one merge, so that it ends within minutes even in a slow bucket
LEAST_FILES_TODAY = 50  # Each round reads the manifests of today, so its files are merged too, but less eagerly.
_CLUSTER_FIELD = SCHEMA.find_field("cluster").field_id


def plan_merges(table: Table, now_ms: int) -> Iterator[list[FileScanTask]]:
    """Yield groups of files that should become one. When these are merged, the results may form new groups."""
    # Group the small files by their day, and by the lowest and the highest value in their column `cluster`.
    by_day_and_cluster = defaultdict(list)
    for task in table.scan().plan_files():
        clusters = [(bounds or {}).get(_CLUSTER_FIELD) for bounds in (task.file.lower_bounds, task.file.upper_bounds)]
        is_small = task.file.file_size_in_bytes < TARGET_BYTES / 2
        has_current_partitioning = task.file.spec_id == table.metadata.default_spec_id
        if is_small and has_current_partitioning:
            day = task.file.partition[0]
            by_day_and_cluster[day, *clusters].append(task)

    # Today still gains files, so it waits for more of them than a past day does.
    for (day, *_), tasks in by_day_and_cluster.items():
        least_files = 2 if day < now_ms // DAY_MS else LEAST_FILES_TODAY
        if len(tasks) >= least_files:
            yield from (group for group in _groups(tasks) if len(group) > 1)


def merge(table: Table, tasks: Sequence[FileScanTask]) -> None:
    """Replace files of one day by one.

    Raises:
        OvertakenError: another writer has removed one of them, or has deleted rows in it.
    """
    day = tasks[0].file.partition[0]
    removed = [task.file for task in tasks]
    paths = {file.file_path for file in removed}

    def check() -> None:
        """Raise OvertakenError unless the table still has these files, with the same deletions applied to them."""
        of_day = table.scan(data_files.time_filter(day * DAY_MS, (day + 1) * DAY_MS - 1)).plan_files()
        remaining = [task for task in of_day if task.file.file_path in paths]
        if data_files.paths_of(remaining) != data_files.paths_of(tasks):
            raise OvertakenError

    check()  # The table may have been refreshed since the plan was made.
    in_order = sorted(tasks, key=lambda task: data_files.id_bounds(task.file))
    added = data_files.write(table, day, data_files.read(table, in_order))
    commit_with_retries(
        table, lambda: commit_snapshot(table, added=added, removed=removed, is_merge=True), check, added
    )


def _groups(tasks: Sequence[FileScanTask]) -> Iterator[list[FileScanTask]]:
    """Split files into groups to merge, from the smallest to the largest. Groups may be empty or have a single file.

    A new group starts when the current one is full, or when a file is more than twice as large as that whole group:
    rewriting it for such small files would not pay.
    """
    group: list[FileScanTask] = []
    group_bytes = 0
    for task in sorted(tasks, key=lambda task: task.file.file_size_in_bytes):
        size = task.file.file_size_in_bytes
        is_much_larger = size > max(TINY_BYTES, 2 * group_bytes)
        is_group_full = group_bytes + size > TARGET_BYTES or len(group) == MOST_FILES
        if is_much_larger or is_group_full:
            yield group
            group = []
            group_bytes = 0
        group.append(task)
        group_bytes += size
    yield group
