"""Searches for the file in which a stream continues, after its file was truncated or deleted, or after a restart.

A stream is what a program wrote into one file between two rotations. For example, `copytruncate` copies `app.log` to
`app.log.1` and then empties it, so the unsent lines must be read from the copy.

The candidates are the open files that have no stream yet (the *undecided* files), and the *neighbours* of the stream's
last file: any recently changed files in its folder and the direct subfolders, whatever their name.
"""

import os
import time
from collections.abc import Container
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from . import copy_detection
from .copy_detection import SECOND_NS
from .file_listing import Name
from .file_streams import Gap, Stream
from .lost_file_ends import LostEnds
from .plain_or_compressed_reader import OpenFile
from .rotated_names import has_stem_of, series_of
from .state import State
from .stream_to_file_mapping import Assignments, Search

SEARCH_S = 2.0  # A stream is searched for this long before it counts as gone.
IN_USE_AT_STOP_S = 3_600.0  # A file that was written within this time before a stop may have got further lines.
COPY_AGE_NS = 60 * SECOND_NS  # A copy may have been made this long before the last write to its original.
CLOCK_STEP_NS = 86_400 * SECOND_NS  # At a start it may seem this much older, if the clock was corrected meanwhile.
TICK_NS = SECOND_NS // 10  # the times of files lag behind the clock by less than this


class _PossibleCopy(NamedTuple):
    """A file in which a stream could continue."""

    rank: copy_detection.Rank
    file: OpenFile
    stream: Stream


class MissingStreams:
    """Searches for all streams at its start, and later for those that lose their file."""

    def __init__(self, assignments: Assignments, state: State) -> None:
        self._assignments, self._state = assignments, state
        self._is_first = True
        for stream in assignments.streams:
            if not stream.gone_at:
                self._search_after_restart(stream)

    def update(self) -> None:
        """Advance all searches by one step: start the new ones, give streams their files, and end those that are due.

        A stream continues in its own file if that still has its content, or else in a copy that has everything read so
        far. Looking through a folder is costly, so that happens only when a search starts and when it ends.
        """
        assignments = self._assignments
        searches = assignments.searches  # a stream leaves it as soon as it gets a file
        if any(search.ends_s is None for search in searches.values()):
            # A file that was skipped as a repeat may be the copy that a new search needs.
            for file in assignments.each(partial(self._may_hold, searches), assignments.skipped):
                assignments.reconsider(file)
        self._resume_in_own_files()

        # A search without an end time is new. Neighbours are examined only for streams that are still to be collected.
        now_s = assignments.clock()
        starting = [stream for stream, search in searches.items() if search.ends_s is None]
        ending = [stream for stream, search in searches.items() if search.ends_s and now_s >= search.ends_s]
        needing_neighbours = {
            stream: searches[stream] for stream in starting + ending if stream.pattern and not stream.is_finished
        }
        last_paths = {stream: stream.path for stream in needing_neighbours}  # before a copy changes them
        # The neighbours are opened before any copy is chosen, or a stale backup would hide a longer file among them.
        if needing_neighbours:
            self._open_neighbours(needing_neighbours)
            self._resume_in_own_files()  # a renamed file may be among them
        self._continue_in_copies()
        self._look_for_later_rotations(needing_neighbours, last_paths)

        # Of the searches that have found no file, the new ones get a deadline, and those past theirs are given up.
        for stream in searches.keys() & starting:
            searches[stream].ends_s = assignments.clock() + SEARCH_S
        for stream in searches.keys() & ending:
            self._end_search(stream)
        if ending:
            assignments.streams.forget_oldest(needed=set(assignments.skipped.values()))
        self._is_first = False

    def _search_after_restart(self, stream: Stream) -> None:
        """Start searching for the file of a stream that the previous run has saved.

        The loss (a `Gap`) is recorded in advance. Finding a file cancels it, and otherwise it is reported when the
        search ends.
        """
        seen_ns = max(self._assignments.last_scan_ns, stream.mtime_ns)
        self._assignments.searches[stream] = Search(seen_ns)

        # Nothing can be lost if no pattern asks for the log any more, or if it was read to its final end.
        if stream.pattern and not stream.is_finished and not stream.gap:
            # Lines may also have been written after the last scan. How likely that is depends on how long the log had
            # been idle by then, and on how long nobody has watched it since.
            idle_s = (seen_ns - stream.mtime_ns) / SECOND_NS
            unseen_s = (time.time_ns() - seen_ns) / SECOND_NS
            was_in_use = not stream.is_compressed and stream.may_have_unseen_lines(idle_s, unseen_s, IN_USE_AT_STOP_S)
            cause = f"{stream.path} was truncated or removed while no collector ran, and no copy was found"
            self._assignments.set_gap(stream, Gap(0, stream.length, cause, may_be_longer=was_in_use))

    def _resume_in_own_files(self) -> None:
        """Reunite streams with the files that they were read from before, as after a restart or a rename.

        Each open file without a stream (an undecided one) is looked up by its inode (`identity`). It gets that stream
        back if it still has the stream's content, or if a power cut has only taken the end of that.
        """
        assignments = self._assignments
        if not assignments.undecided:
            return
        by_identity = {
            tuple(stream.identity): stream for stream in assignments.streams if stream not in assignments.file_of
        }
        lost_ends = LostEnds(self._state)

        def resume(file: OpenFile) -> None:
            stream = by_identity.get(tuple(file.identity))
            if not stream:
                return
            has_content = stream.is_archived_in(file) or stream.agrees_with(file)
            is_resumed = has_content and not stream.is_rewritten_in(file) and assignments.assign(file, stream)
            if not is_resumed and not self._resume_before_lost_end(stream, file, lost_ends):
                stream.note_truncation()  # It is the same inode with other content.

        assignments.each(resume, assignments.undecided)

    def _resume_before_lost_end(self, stream: Stream, file: OpenFile, lost_ends: LostEnds) -> bool:
        """Shorten a stream to what a power cut has left of its file. Return False if the file may be rewritten."""
        length = lost_ends.surviving_length(stream, file)
        if not length:
            return False
        # The gap moves the offset back, but only after the response to a pending request has advanced it.
        self._assignments.set_gap(stream, Gap(length, stream.length, f"{stream.path} has lost its end in a crash"))
        stream.shorten_to(file, length)
        return self._assignments.assign(file, stream)

    def _open_neighbours(self, wanted: dict[Stream, Search]) -> None:
        """Open the recently changed files near the `wanted` streams that start like one of them, as undecided files."""
        oldest_ns: dict[str, int] = {}  # by folder
        for stream, search in wanted.items():
            after_ns = self._earliest_copy_ns(stream, search)
            folder = os.path.dirname(stream.path)
            oldest_ns[folder] = min(oldest_ns.get(folder, after_ns), after_ns)
        for folder, after_ns in oldest_ns.items():
            files = self._assignments.files.open_neighbours(folder, after_ns, partial(self._may_hold, wanted))
            self._assignments.undecided.update(files)

    def _earliest_copy_ns(self, stream: Stream, search: Search) -> int:
        """Return the earliest time at which a copy of this stream can have been made. Older files need not be opened.

        `search.seen_ns` is when the stream was last seen in its file. TICK_NS allows for the coarse times of files.
        """
        # This is the second look, at the end of the search. Older files were opened at its start.
        if search.ends_s is not None:
            return search.seen_ns - TICK_NS

        # The collector has just started, and the clock may have been corrected meanwhile, so allow a whole day.
        if self._is_first:
            return min(stream.mtime_ns, time.time_ns()) - CLOCK_STEP_NS

        # A copy may precede the last write by up to a minute, but cannot be older than the stream's first lines.
        return min(max(stream.mtime_ns - COPY_AGE_NS, stream.first_mtime_ns), search.seen_ns) - TICK_NS

    def _may_hold(self, streams: Container[Stream], file: OpenFile) -> bool:
        return any(stream in streams for stream in self._assignments.streams.starting_like(file))

    def _continue_in_copies(self) -> None:
        """Continue each stream whose file is gone in a rotated copy, if one contains everything read so far."""
        assignments = self._assignments
        pairs: list[_PossibleCopy] = []

        def add_pairs(file: OpenFile) -> None:
            originals = copy_detection.originals_of(file, assignments.streams)
            streams = [stream for stream in originals if assignments.needs_file(stream)]
            if not streams or file.is_being_compressed(assignments.clock()):
                return
            for stream in streams:
                if copy_detection.continues(file, stream):
                    rank = copy_detection.rank(file, stream)
                    pairs.append(_PossibleCopy(rank, file, stream))

        assignments.each(add_pairs, assignments.undecided)
        # Logs that begin alike may fit several files. The likeliest pair goes first, and excludes the others.
        for pair in sorted(pairs, key=lambda pair: pair.rank, reverse=True):
            if pair.file in assignments.undecided and assignments.needs_file(pair.stream):
                assignments.each(partial(self._move, pair.stream), [pair.file])  # `each` handles an OSError

    def _move(self, stream: Stream, file: OpenFile) -> None:
        """Continue a stream in a copy of its file, such as `app.log.1` after `copytruncate`.

        A longer file that no pattern asks for may be an unrelated log with the same start. Unless there is evidence
        against that (it is trusted), only the bytes that the stream is known to have are read. `is_frozen` keeps a
        stream from growing with its file.
        """
        is_elsewhere = file.name.path != stream.path
        is_trusted = copy_detection.is_trusted(file, stream)
        stream.is_frozen = not is_trusted  # so that `assign` does not extend the stream with its further bytes
        if not self._assignments.assign(file, stream):
            return
        stream.is_copied = is_elsewhere
        stream.is_frozen = not file.name.pattern  # what an unlisted file gains from now on is not read
        stream.is_moved = is_elsewhere or not file.name.is_matched
        self._assignments.streams.save(stream)
        if not is_trusted:
            self._assignments.reports.doubt(
                f"{file.name.path} begins with the lines of {stream.label}, but no pattern matches it, "
                f"so it is read only up to byte {stream.length}. If it is a copy of that log, add a pattern"
            )
        if not file.is_listed:
            # The copy may itself be deleted already. Then the search for the next copy must start at once.
            self._assignments.close_if_done(file)

    def _look_for_later_rotations(self, searches: dict[Stream, Search], last_paths: dict[Stream, str]) -> None:
        """Look for further rotated files of each stream that has just moved to a file that no pattern covers.

        If the log was rotated twice, the collector has never seen the content of the newer copy, so it must search by
        name. `last_paths` has the path of each stream before it moved.
        """
        rotated: dict[str, list[Stream]] = {}  # by the folder that they have left
        for stream, last_path in last_paths.items():
            file = self._assignments.file_of.get(stream)
            if file and not file.name.pattern and stream.path != last_path:
                rotated.setdefault(os.path.dirname(last_path), []).append(stream)
        for folder, streams in rotated.items():
            last_seen_ns = min(searches[stream].seen_ns for stream in streams)
            self._open_later_rotations(folder, streams, after_ns=last_seen_ns - TICK_NS)

    def _open_later_rotations(self, folder: str, rotated_logs: list[Stream], after_ns: int) -> None:
        """Open the further rotated copies of logs that were rotated more than once since they were last seen.

        The collector has never seen the content of such a copy, so it can only go by the name. Each of the
        `rotated_logs` has a `label`, the log's original path (app.log), and a `path`, where its file is now (app.old2).
        A file is collected if its name begins with the label's *stem* (app), and it is in the same *series* as the
        path, which means that the two differ only in numbers (app.old1).

        Other files that may be such copies are not collected, but the user is warned about them.
        """
        assignments = self._assignments
        suspects: dict[Stream, str] = {}  # for each stream, the path of a file to warn about

        def adopt_if_rotated_copy(file: OpenFile) -> bool:
            """Return True if a file's name shows that it is a further rotated copy of one of these logs.

            Such a file also gets that log's label and pattern, so that it is collected as part of the log. A file that
            only might be a copy gives False, and is added to `suspects` for a warning.
            """
            path = file.name.path
            # Skip a file that is empty, or was last written before the collector last saw these logs.
            if file.mtime_ns < after_ns or not file.first_sample().sample:
                return False
            # If app.log was rotated to app.old2, accept app.old1: it begins with "app", and only a number differs.
            logs_with_same_stem = [stream for stream in rotated_logs if has_stem_of(path, stream.label)]
            for stream in logs_with_same_stem:
                if series_of(path, stream.label) == series_of(stream.path, stream.label):
                    file.name = Name(path, stream.label, stream.pattern)
                    return True

            if self._is_old_or_known(file, after_ns):  # Such a file needs no warning.
                return False
            # Suspect the file if it lies beside a log's rotated file, and is named like that log. If the rotation has
            # given the log an unrelated name, the next copy may have any name, too.
            logs_with_changed_stem = [stream for stream in rotated_logs if not has_stem_of(stream.path, stream.label)]
            for stream in logs_with_same_stem + logs_with_changed_stem:
                if os.path.dirname(stream.path) == os.path.dirname(path):
                    suspects[stream] = path
            return False

        assignments.undecided.update(assignments.files.open_neighbours(folder, after_ns, adopt_if_rotated_copy))
        for stream, path in suspects.items():
            assignments.reports.doubt(
                f"{stream.label} was rotated to {stream.path}, which no pattern matches. "
                f"If it was rotated once more, such as to {path}, add a pattern to collect those lines"
            )

    def _is_old_or_known(self, file: OpenFile, after_ns: int) -> bool:
        """Check whether a file was created before the time `after_ns`, or has the content of a known stream.

        Such a file is not suspected of being a rotated copy that the collector has missed, so it causes no warning.
        """
        if file.birth_ns and file.birth_ns < after_ns:
            return True
        return any(stream.agrees_with(file) for stream in self._assignments.streams.starting_like(file))

    def _end_search(self, stream: Stream) -> None:
        """End a search that has found no complete copy: take the longest incomplete one, or else give the stream up.

        `assignments.each(function, files)` calls the function for each file, handles read errors, and returns the files
        for which it was true. The undecided files are the open ones without a stream.
        """
        assignments = self._assignments
        if stream not in assignments.file_of:
            # An archive that is still being written may become the copy, so the search goes on.
            if assignments.each(partial(self._may_become_copy, stream), assignments.undecided):
                return
            short_copies = assignments.each(partial(self._is_useful_short_copy, stream), assignments.undecided)
            longest = sorted(short_copies, key=OpenFile.length)[-1:]
            assignments.each(partial(self._shorten, stream), longest)
        assignments.searches.pop(stream, None)
        if stream not in assignments.file_of:
            stream.gone_at = time.time()

            # Keep the loss (gap) for reporting, unless the file is still there and merely could not be opened.
            assignments.set_gap(stream, None if self._is_out_of_reach(stream) else stream.gap)

    def _may_become_copy(self, stream: Stream, file: OpenFile) -> bool:
        return stream.starts_like(file) and file.is_being_compressed(self._assignments.clock())

    def _is_useful_short_copy(self, stream: Stream, file: OpenFile) -> bool:
        """Check whether a stream should continue in this file, although the file lacks its last bytes.

        A proven copy whose bytes are all stored is of no use. It is skipped, and a complete copy may still appear.
        """
        if not stream.starts_like(file) or not copy_detection.is_short_copy(file, stream):
            return False
        if stream not in copy_detection.originals_of(file, self._assignments.streams):
            return False
        return file.length() > stream.offset or not copy_detection.is_proven(file, stream)

    def _shorten(self, stream: Stream, copy: OpenFile) -> None:
        """Continue a stream in an incomplete copy, and record the bytes that the copy lacks as a gap."""
        gap = Gap(
            copy.text_length(), stream.length, f"the end of {stream.path} is missing in its copy {copy.name.path}"
        )
        self._assignments.set_gap(stream, gap)
        stream.shorten_to(copy, copy.text_length())
        self._move(stream, copy)

    def _is_out_of_reach(self, stream: Stream) -> bool:
        """True if the file of a stream is still there, but could not be opened. That has a report of its own."""
        with suppress(OSError):
            status = os.stat(stream.path)

            # The path still has the stream's inode (the first part of its identity), but is not among the open files.
            return [status.st_ino] == stream.identity[:1] and not self._assignments.files.has(status)
        return False
