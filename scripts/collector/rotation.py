"""Follows logs while their files are renamed, linked, copied, truncated, compressed and deleted.

A stream is what a program wrote into one file between two rotations. It is read from one open file, and stays there
under any name. When that file is truncated or deleted, and at each start, `find_continuing_file` searches for the
stream by its content. `new_file_decisions` decides about the files that remain.

None of this waits for a server. Only the report of a loss does, because the request in flight may have the bytes.
"""

import glob
import time
from collections.abc import Callable, Mapping, Sequence

from .deleted_file_disk_limit import DeletedFiles
from .file_listing import Listing, Origin
from .file_streams import Gap
from .find_continuing_file import MissingStreams
from .keeping_files_open import OpenFiles
from .known_file_streams import Catalog
from .new_file_decisions import NewFiles
from .plain_or_compressed_reader import SETTLED_S, OpenFile
from .preexisting_lines import FirstUse
from .problem_reports import Reports
from .state import State
from .stream_to_file_mapping import Assignments

THOROUGH_S = 5.0  # interval at which even idle copies are checked for changes
SAVE_SCAN_S = 600.0  # interval at which the time of the last update is saved


class Tracker:
    """Keeps the files of some patterns open, and assigns their streams.

    Args:
        patterns: absolute; a file that matches several belongs to the first.
        excluded: patterns of names or paths that are never read.
        state: keeps the streams.
        reports: gets the losses and doubts.
        clock: monotonic seconds.
        excluded_from: by pattern, further exclusions that hold only for it.
        origins: by pattern, what has asked for it.
        only: see `Listing`.
        since: by pattern, the time before which files are not read; it counts only at the pattern's first use.
        destinations: by pattern, a text such as its topic. Where these differ, equal files are all stored.
        deleted_bytes: the budget of `DeletedFiles`.

    Attributes:
        streams: all of them.
        stream_of: the stream that is read from each file.
        since: the times that count, in seconds since 1970.
    """

    def __init__(
        self,
        patterns: Sequence[str],
        excluded: Sequence[str],
        state: State,
        reports: Reports,
        clock: Callable[[], float],
        *,
        excluded_from: Mapping[str, Sequence[str]] | None = None,
        origins: Mapping[str, Origin] | None = None,
        only: str | None = None,
        since: Mapping[str, float] | None = None,
        destinations: Mapping[str, str] | None = None,
        deleted_bytes: int | None = None,
    ) -> None:
        self._state = state
        self._reports = reports
        self._clock = clock
        state_files = f"{glob.escape(str(state.folder.resolve()))}/state.*"  # a broad pattern might match them
        listing = Listing(
            patterns, [*excluded, state_files], reports, excluded_from or {}, origins=origins, only=only, clock=clock
        )
        self.streams = Catalog(state)
        for stream in self.streams:  # the patterns may have changed since the last run
            stream.pattern = listing.pattern_of(stream.label, stream.pattern)

        # Create the parts that do the work. `Assignments` is the state that they share.
        self._files = OpenFiles(listing, reports, clock)
        self._assignments = Assignments(self._files, self.streams, reports, clock)
        self._assignments.last_scan_ns = state.load("last scan", 0)
        self._first_use = FirstUse(patterns, since or {}, state, self._assignments.last_scan_ns)
        self._missing = MissingStreams(self._assignments, state)
        self._new_files = NewFiles(self._assignments, self._first_use, destinations or {})
        self._deleted_files = DeletedFiles(deleted_bytes, clock)
        self._thorough_at_s = self._save_scan_at_s = clock()
        self._is_first = True
        self.stream_of = self._assignments.stream_of
        self.since = self._first_use.since

    def update(self, *, is_sending: bool = False) -> None:
        """Check all files for changes, and bring the assignment of streams to files up to date.

        `is_sending` says that a request is in flight. Losses are then not reported yet, as it may hold the missing
        bytes.
        """
        now_s, now_ns = self._clock(), time.time_ns()
        self._notice_changes(now_s)

        # Streams that have lost their file choose first, so that a rotated copy is not taken for a new log.
        self._missing.update()
        self._new_files.update()
        self._close_unneeded_files()
        if not is_sending:
            self._report_gaps()
        self._first_use.end_first_listing()
        self._is_first = False

        # After a restart, the time of the last scan tells for how long nobody watched the files. It is saved only now
        # and then, to spare the disk.
        self._assignments.last_scan_s, self._assignments.last_scan_ns = now_s, now_ns
        if now_s >= self._save_scan_at_s:
            self._save_scan_at_s = now_s + SAVE_SCAN_S
            self._state.set("last scan", now_ns)

    def verify(self, file: OpenFile) -> bool:
        """Check after a read that a file still holds its stream.

        If it was truncated, separate the two and return False.
        """
        if file.compression or self.stream_of[file].is_still_in(file):
            return True
        self._assignments.lose_to_truncation(file, file.written_s)
        return False

    def is_settled(self) -> bool:
        """False while the file of a stream is being searched for, or the stream of a file."""
        assignments = self._assignments
        return not (self._is_first or assignments.searches or assignments.undecided or assignments.unreported)

    def close(self) -> None:
        self._state.set("last scan", self._assignments.last_scan_ns)
        for file in self._files:
            self._files.close(file)

    def _notice_changes(self, now_s: float) -> None:
        """Look at the open files and the folders for growth, truncations, and files that have come or gone."""
        assignments = self._assignments
        is_thorough = now_s >= self._thorough_at_s
        if is_thorough:
            self._thorough_at_s = now_s + THOROUGH_S

        def may_change(file: OpenFile) -> bool:
            """False for an idle copy or archive, which is checked only every THOROUGH_S."""
            is_log = file.name.is_matched and not file.compression
            return is_thorough or is_log or now_s - file.written_s < SETTLED_S

        def refresh(file: OpenFile) -> None:
            """Make a file without a stream undecided. A skipped one stays skipped until it changes."""
            has_changed = file.refresh(self._clock())
            if has_changed or file not in assignments.skipped:
                assignments.reconsider(file)

        # The order matters: a copy is complete before its original is truncated, so the listing then has it.
        assignments.each(assignments.follow, filter(may_change, self.stream_of))
        self._files.relist(is_urgent=bool(assignments.searches))

        # Close the files that have left the patterns, once they are no longer needed.
        unlisted = [file for file in self.stream_of if not file.is_listed]
        assignments.each(assignments.close_if_done, unlisted)

        # Look again at the files without a stream, except skipped ones that are unlikely to change.
        without_stream = [file for file in self._files if file not in self.stream_of]
        assignments.each(
            refresh, (file for file in without_stream if file not in assignments.skipped or may_change(file))
        )

    def _close_unneeded_files(self) -> None:
        """Close the deleted files that exceed their disk budget, and the skipped files that are not needed."""
        assignments = self._assignments
        for file in self._deleted_files.over_budget(assignments.deleted):
            stream = self.stream_of[file]
            cause = f"{stream.path} was deleted, and was given up to free its disk space (see --keep-deleted)"
            self._reports.warn(cause)  # the loss is reported only when a server answers again

            # The gap records that the stream's unsent bytes are lost, unless a copy of the file turns up.
            assignments.lose_file(file, Gap(0, stream.length, cause))
            assignments.close(file)

        # Skipped files, such as copies, stay open only to notice changes. That is pointless if no pattern asks for the
        # file, or if it has been deleted or renamed away and is idle.
        for file in list(assignments.skipped):
            if not file.name.pattern or assignments.is_abandoned(file):
                assignments.close(file)

    def _report_gaps(self) -> None:
        """Report the lost bytes of each stream whose search has ended without finding a complete copy.

        A gap is the range of a stream that no file has any more. For example, a log of 900 bytes was truncated, and its
        copy has only 600. If 700 were already stored (`offset`), 200 are lost.
        """
        for stream in self._assignments.unreported - self._assignments.searches.keys():
            gap = stream.gap
            if gap and not stream.is_refused:
                lost = gap.end - max(gap.start, stream.offset)
                if lost > 0:
                    self._reports.loss(f"{gap.cause}: at least {lost} bytes are lost")
                elif gap.may_be_longer:
                    self._reports.doubt(f"{gap.cause}: if it had lines after byte {stream.offset}, they are lost")
                # The stream goes on in the shorter copy, so its offset must not lie beyond that copy's end.
                if gap.has_copy:
                    stream.offset = min(stream.offset, gap.start)
            self._assignments.set_gap(stream, None)
