"""Limits the disk space that the collector holds by keeping deleted log files open (`--keep-deleted`).

A deleted file stays open until its lines are stored, and its space is not freed until then. During a long outage of the
servers that could fill the disk, so the collector gives up the files that exceed a budget.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from .file_streams import Stream
from .plain_or_compressed_reader import OpenFile

DEFAULT_BYTES = 1_000_000_000
DEFAULT_SHARE = 0.1  # This share of a file system is the default budget, if it is less than DEFAULT_BYTES.
STALLED_S = 10.0  # a file is given up only if none of its lines were stored for this long


class _Progress(NamedTuple):
    """The offset of a file's stream, and when it got there."""

    offset: int
    reached_s: float


class DeletedFiles:
    """Chooses the deleted files to give up. `budget_bytes` applies to each file system; None selects the default."""

    def __init__(self, budget_bytes: int | None, clock: Callable[[], float]) -> None:
        self._budget_bytes, self._clock = budget_bytes, clock
        self._progress: dict[OpenFile, _Progress] = {}

    def over_budget(self, deleted: Mapping[OpenFile, Stream]) -> list[OpenFile]:
        """Return the deleted files that must be closed to keep each file system within its budget.

        Files that exceed the budget by themselves go first, and then the oldest. A file whose lines are still being
        stored is spared.
        """
        self._note_progress(deleted)
        by_device: dict[int, list[OpenFile]] = {}
        for file in deleted:
            by_device.setdefault(file.device, []).append(file)
        surplus: list[OpenFile] = []
        for files in by_device.values():
            surplus += self._files_to_close(files)
        return surplus

    def _files_to_close(self, files: list[OpenFile]) -> list[OpenFile]:
        """Choose the deleted files to close, so that those that stay open fit the disk budget of their file system.

        All `files` are on the same file system. Those that exceed the budget on their own are chosen first, and then
        the oldest. A chosen file is left out for now if its reading has advanced within the last STALLED_S.
        """
        budget_bytes = self._file_system_budget(files[0])
        sizes = {file: file.disk_bytes() for file in files}
        oldest_first = sorted(files, key=lambda file: file.mtime_ns)
        too_large = [file for file in oldest_first if sizes[file] > budget_bytes]
        others = [file for file in oldest_first if sizes[file] <= budget_bytes]

        to_close = []
        held_bytes = sum(sizes.values())
        for file in too_large + others:
            if held_bytes <= budget_bytes:
                break
            # Subtract even a file that stays open for now, or a newer file would be closed in its place.
            held_bytes -= sizes[file]
            is_stalled = self._clock() - self._progress[file].reached_s >= STALLED_S
            if is_stalled:
                to_close.append(file)
        return to_close

    def _note_progress(self, deleted: Mapping[OpenFile, Stream]) -> None:
        """Record when the offset of each deleted file last advanced, and forget the files that are not in `deleted`."""
        earlier = self._progress
        self._progress = {}
        for file, stream in deleted.items():
            if file in earlier and earlier[file].offset == stream.offset:
                self._progress[file] = earlier[file]
            else:
                self._progress[file] = _Progress(stream.offset, self._clock())

    def _file_system_budget(self, file: OpenFile) -> float:
        """Return how many bytes of deleted files may be kept on the file system of `file`."""
        if self._budget_bytes is not None:
            return self._budget_bytes
        capacity, free = file.file_system_bytes()  # Both are 0 if they are unknown.
        # Whoever deletes logs on a full disk needs the space, and so does the state if the collector is to go on.
        return min(DEFAULT_BYTES, DEFAULT_SHARE * capacity, free) if capacity else DEFAULT_BYTES
