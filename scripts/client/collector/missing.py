"""Finds the next file of each stream whose file was truncated or deleted, or is not known because of a restart.

It looks among the listed files without a stream, and then among the neighbours of the last file, whatever their name.
"""

import os
import time
from collections.abc import Container
from contextlib import suppress
from functools import partial

from . import copies
from .assignments import Assignments, Search
from .content import OpenFile
from .copies import SECOND_NS
from .listing import Name, rotation_form
from .streams import Gap, Stream

SEARCH_S = 2.0  # how long a stream is searched for before it is gone
IN_USE_NS = 3_600 * SECOND_NS  # a file that was written so shortly before a stop may have got further lines
CLOCK_STEP_NS = 86_400 * SECOND_NS  # after the clock was corrected, a copy may seem so much older than its stream
TICK_NS = SECOND_NS // 10  # the times of files lag behind the clock by less than this


class MissingStreams:
    """Searches for all streams at its start, and later for those that lose their file."""

    def __init__(self, assignments: Assignments) -> None:
        self._assignments = assignments
        for stream in assignments.streams:
            if not stream.gone_at:
                self._search_after_restart(stream)

    def update(self) -> None:
        searches = self._assignments.searches
        if any(search.ends_s is None for search in searches.values()):
            for file in self._assignments.each(partial(self._may_hold, searches), self._assignments.skipped):
                self._assignments.reconsider(file)
        self._continue_in_undecided_files()
        now_s = self._assignments.clock()
        starting = [stream for stream, search in searches.items() if search.ends_s is None]
        ending = [stream for stream, search in searches.items() if search.ends_s and now_s >= search.ends_s]
        self._search_neighbours(starting + ending)
        for stream in searches.keys() & starting:
            searches[stream].ends_s = self._assignments.clock() + SEARCH_S
        for stream in ending:
            if stream in searches:
                self._end_search(stream)
        if ending:
            self._assignments.streams.forget_oldest(needed=set(self._assignments.skipped.values()))

    def _search_after_restart(self, stream: Stream) -> None:
        seen_ns = max(self._assignments.updated_ns, stream.mtime_ns)
        self._assignments.searches[stream] = Search(seen_ns)
        if stream.pattern and not stream.is_finished and not stream.gap:
            idle_ns, unseen_ns = seen_ns - stream.mtime_ns, time.time_ns() - seen_ns
            was_in_use = idle_ns < max(unseen_ns, IN_USE_NS) and not stream.is_moved and not stream.is_compressed
            cause = f"{stream.path} was truncated or removed while no collector ran, and no copy was found"
            self._assignments.set_gap(stream, Gap(0, stream.length, cause, may_be_longer=was_in_use))

    def _continue_in_undecided_files(self) -> None:
        assignments = self._assignments
        if not assignments.undecided:
            return
        by_identity = {
            tuple(stream.identity): stream for stream in assignments.streams if stream not in assignments.file_of
        }
        assignments.each(partial(self._resume, by_identity), assignments.undecided)

        pairs: list[tuple[tuple[int, ...], OpenFile, Stream]] = []

        def add_pairs(file: OpenFile) -> None:
            if file.is_being_compressed(assignments.clock()):
                return
            needy = filter(assignments.needs_file, assignments.streams.starting_like(file))
            pairs.extend(
                (copies.rank(file, stream), file, stream) for stream in needy if copies.continues(file, stream)
            )

        assignments.each(add_pairs, assignments.undecided)
        for _, file, stream in sorted(pairs, key=lambda pair: pair[0]):
            if file in assignments.undecided and assignments.needs_file(stream):
                assignments.each(partial(self._move, stream), [file])

    def _resume(self, by_identity: dict[tuple[int, ...], Stream], file: OpenFile) -> None:
        """Give a file the stream that it had before, if it still has that content."""
        if stream := by_identity.get(tuple(file.identity)):
            has_content = stream.is_archived_in(file) or stream.agrees_with(file)
            if not (has_content and self._assignments.assign(file, stream)):
                stream.identity = []

    def _move(self, stream: Stream, file: OpenFile) -> None:
        is_elsewhere = file.name.path != stream.path
        stream.is_copied = False  # this copy may be longer than the previous one
        if self._assignments.assign(file, stream):
            stream.is_copied = is_elsewhere
            stream.is_moved = is_elsewhere or not file.name.is_matched
            self._assignments.streams.save(stream)
            if not file.is_listed:
                self._assignments.release(file)  # a deleted copy hands the stream on at once

    def _search_neighbours(self, streams: list[Stream]) -> None:
        assignments = self._assignments
        wanted = {
            stream: assignments.searches[stream] for stream in streams if stream.pattern and not stream.is_finished
        }
        if not wanted:
            return
        oldest_ns: dict[str, int] = {}  # by folder
        for stream in wanted:
            folder = os.path.dirname(stream.path)
            oldest_ns[folder] = min(oldest_ns.get(folder, time.time_ns()), stream.mtime_ns)

        may_hold_one = partial(self._may_hold, wanted)
        for folder, mtime_ns in oldest_ns.items():
            assignments.undecided.update(
                assignments.files.open_neighbours(folder, mtime_ns - CLOCK_STEP_NS, may_hold_one)
            )
        last_paths = {stream: stream.path for stream in wanted}
        self._continue_in_undecided_files()

        rotated: dict[str, list[Stream]] = {}  # by the folder that they have left
        for stream, last_path in last_paths.items():
            if (
                stream.path != last_path
                and stream in assignments.file_of
                and not assignments.file_of[stream].name.pattern
            ):
                rotated.setdefault(os.path.dirname(last_path), []).append(stream)
        for folder, moved in rotated.items():
            self._open_later_rotations(folder, moved, min(wanted[stream].seen_ns for stream in moved) - TICK_NS)

    def _may_hold(self, streams: Container[Stream], file: OpenFile) -> bool:
        return any(stream in streams for stream in self._assignments.streams.starting_like(file))

    def _open_later_rotations(self, folder: str, rotated: list[Stream], after_ns: int) -> None:
        """Logs were rotated to unlisted names. If that happened twice, no known content finds the second file."""
        assignments = self._assignments
        forms = {stream: rotation_form(stream.path, stream.label) for stream in rotated}
        unrelated = [stream for stream, form in forms.items() if not form]  # nothing tells the next such name
        unknown_paths = []

        def is_later_rotation(file: OpenFile) -> bool:
            if file.mtime_ns < after_ns or not file.head()[1]:
                return False
            for stream, form in forms.items():
                if form and form == rotation_form(file.name.path, stream.label):
                    file.name = Name(file.name.path, stream.label, stream.pattern)
                    return True
            is_new = not file.birth_ns or file.birth_ns >= after_ns
            if is_new and not any(stream.agrees_with(file) for stream in assignments.streams.starting_like(file)):
                unknown_paths.append(file.name.path)
            return False

        assignments.undecided.update(assignments.files.open_neighbours(folder, after_ns, is_later_rotation))
        if unrelated and unknown_paths:
            assignments.reports.doubt(
                f"{unrelated[0].label} was rotated to {unrelated[0].path}, which no pattern matches. "
                f"If it was rotated once more, such as to {unknown_paths[0]}, add a pattern to collect those lines"
            )

    def _end_search(self, stream: Stream) -> None:
        assignments = self._assignments
        if stream not in assignments.file_of:
            if assignments.each(partial(self._may_become_copy, stream), assignments.undecided):
                return
            short_copies = assignments.each(partial(self._is_useful_short_copy, stream), assignments.undecided)
            assignments.each(partial(self._shorten, stream), sorted(short_copies, key=OpenFile.length)[-1:])
        assignments.searches.pop(stream, None)
        if stream not in assignments.file_of:
            stream.gone_at = time.time()
            assignments.set_gap(stream, None if self._is_out_of_reach(stream) else stream.gap)

    def _may_become_copy(self, stream: Stream, file: OpenFile) -> bool:
        return stream.starts_like(file) and file.is_being_compressed(self._assignments.clock())

    def _is_useful_short_copy(self, stream: Stream, file: OpenFile) -> bool:
        """A proven one that is stored needs no stream: it is skipped, and a whole copy may still come."""
        if not stream.starts_like(file) or not copies.is_short_copy(file, stream):
            return False
        return file.length() > stream.offset or not copies.is_proven(file, stream)

    def _shorten(self, stream: Stream, copy: OpenFile) -> None:
        gap = Gap(copy.length(), stream.length, f"the end of {stream.path} is missing in its copy {copy.name.path}")
        self._assignments.set_gap(stream, gap)
        stream.shorten_to(copy)
        self._move(stream, copy)

    def _is_out_of_reach(self, stream: Stream) -> bool:
        """True if the file of a stream is still there, but could not be opened. That has a report of its own."""
        with suppress(OSError):
            status = os.stat(stream.path)
            return [status.st_ino] == stream.identity[:1] and not self._assignments.files.has(status)
        return False
