"""Records which stream is read from which open file, and implements every change of that assignment.

A stream is what a program wrote into one file between two rotations. After a rotation, it may continue in another file.
A file is *listed* while a pattern matches its name, or the name that it had before a rotation. A `Gap` describes the
bytes of a stream that are lost unless another file turns out to have them.

Each open file either has a stream, is skipped until it changes, or is undecided. Each stream either has a file, is
being searched for, or is gone. A stream whose file is deleted may be searched for while it still has that file.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from .file_streams import Gap, Stream
from .keeping_files_open import OpenFiles
from .known_file_streams import Catalog
from .plain_or_compressed_reader import OpenFile
from .problem_reports import Reports

DELETED_S = 5.0  # After this idle time, nobody is expected to write to a deleted file.
# After this idle time, nobody is expected to write to a file that was renamed so that no pattern lists it.
MOVED_S = 300.0
COPYING_S = 2.0  # idle time after which a copy is assumed to be complete
# A file that was written within this time before its truncation may have had lines that were never seen.
IN_USE_S = 1.0


@dataclass
class Search:
    """The search for the next file of a stream.

    Attributes:
        seen_ns: when the stream was last known to be in its file.
        ends_s: when the search is given up, on the clock; None until it has started.
    """

    seen_ns: int
    ends_s: float | None = None


class Assignments:
    """The state that the parts of `Tracker` share. Methods that take a file may raise OSError, except `each`.

    Attributes:
        stream_of, file_of: the pairs of a file and its stream.
        deleted: the pairs whose file is deleted, idle and unsent. Their streams move on to any whole copy.
        skipped: files that need no stream, each with the stream that it repeats, if any.
        undecided: the other files without a stream.
        searches: the streams that are being searched for.
        unreported: the streams that have a gap.
        last_scan_s, last_scan_ns: when all files were last looked at, on the clock and since 1970.
    """

    def __init__(self, files: OpenFiles, streams: Catalog, reports: Reports, clock: Callable[[], float]) -> None:
        self.files, self.streams, self.reports, self.clock = files, streams, reports, clock
        self.stream_of: dict[OpenFile, Stream] = {}
        self.file_of: dict[Stream, OpenFile] = {}
        self.deleted: dict[OpenFile, Stream] = {}
        self.skipped: dict[OpenFile, Stream | None] = {}
        self.undecided: set[OpenFile] = set()
        self.searches: dict[Stream, Search] = {}
        self.unreported = {stream for stream in streams if stream.gap}
        self.last_scan_s = clock()
        self.last_scan_ns = 0

    def each(self, step: Callable[[OpenFile], object], files: Iterable[OpenFile]) -> list[OpenFile]:
        """Call `step` for each file that is still open, and return the files for which it returned a true value.

        A file that raises OSError is reported and set aside, so that it does not stop the others.
        """
        chosen = []
        for file in list(files):
            try:
                if not file.is_closed and step(file):
                    chosen.append(file)
            except OSError as error:
                self._set_aside(file, error)
        return chosen

    def assign(self, file: OpenFile, stream: Stream) -> bool:
        """Read `stream` from `file` from now on. Return False if the file turns out not to contain the whole stream."""
        has_whole_stream = stream.is_archived_in(file) or stream.grow_with(file)
        if not has_whole_stream:
            return False
        deleted_file = self.file_of.get(stream)  # only a stream whose file is deleted moves while it has one
        if deleted_file:
            del self.stream_of[deleted_file]
            self.close(deleted_file)

        # Pair the two. The stream is no longer searched for, gone or finished.
        self.stream_of[file] = stream
        self.file_of[stream] = file
        self.searches.pop(stream, None)
        self.undecided.discard(file)
        stream.gone_at = 0.0
        stream.is_finished = False
        # A gap is a loss that is waiting to be reported. This file has the whole stream, so cancel it, unless the
        # stream was cut down to fit an incomplete copy.
        if stream.gap and not stream.gap.has_copy:
            self.set_gap(stream, None)
        # The backlog consists of the bytes that the file already had when it was opened. An archive is all backlog.
        if stream.backlog_end is None:
            stream.backlog_end = stream.length if file.compression else file.old_bytes
        self._save(file, stream)
        if file.damage:
            self.reports.loss(f"{file.name.path} is damaged, and lost after byte {stream.length}: {file.damage}")
        return True

    def follow(self, file: OpenFile) -> bool:
        """Check a file for changes, and extend its stream with any new bytes.

        Returns False if the file was truncated or rewritten. It is then separated from its stream.
        """
        stream = self.stream_of[file]
        written_s = file.written_s  # before the refresh
        length_before = stream.length
        # A copy that has been idle is complete, and what it gains afterwards may belong to another log. So freeze the
        # stream, which keeps it from growing with its file.
        if stream.is_copied and self.clock() - written_s >= COPYING_S:
            stream.is_frozen = True

        # A version is a size and a modification time. If it has changed, the file must have only grown. Text may
        # also replace NULs without a change of the version, and the wait for it may end.
        has_changed = file.refresh(self.clock())
        if has_changed or file.is_waiting_at_hole or file.version != stream.version:
            has_only_grown = not stream.is_rewritten_in(file) and stream.grow_with(file)
            if not has_only_grown:
                self.lose_to_truncation(file, written_s)
                return False
        # A frozen stream has grown nevertheless, which happens only if a pattern matches the copy. So a program now
        # writes to it as its log, and its records get this file's path (label).
        if stream.is_frozen and stream.length > length_before and not file.compression:
            stream.set_label(file.name.label)
            stream.is_copied = stream.is_frozen = stream.is_moved = False
        if file.version != stream.version or stream.length > length_before or file.name.path != stream.path:
            self._save(file, stream)
        return True

    def close_if_done(self, file: OpenFile) -> None:
        """Handle a file that no pattern lists any more: close it once it is idle and all its lines are stored.

        If it is deleted but still has unsent lines, it stays open, and a search for a copy of it begins.
        """
        stream = self.stream_of[file]
        if not stream.is_moved:
            stream.is_moved = True
            self.streams.save(stream)
        is_intact = self.follow(file)
        if not is_intact or not self.is_abandoned(file):
            # It was truncated, which `follow` has dealt with, or its program may still be writing to it.
            self.deleted.pop(file, None)
        elif not stream.unsent_bytes:
            # Everything is stored. The stream is still searched for, so that an archive of it is not read anew.
            stream.is_finished = True
            self.lose_file(file, stream.gap)
            self.close(file)
        elif file.is_deleted() and file not in self.deleted:
            # Switching to a copy would free the disk space that the open, deleted file holds.
            self.deleted[file] = stream
            self.searches[stream] = Search(self.last_scan_ns)

    def is_abandoned(self, file: OpenFile) -> bool:
        """True if no pattern lists a file, and it has been idle for long enough."""
        idle_s = self.clock() - file.written_s
        return not file.is_listed and idle_s >= (DELETED_S if file.is_deleted() else MOVED_S)

    def needs_file(self, stream: Stream) -> bool:
        """True if a stream has no file, or only a deleted one."""
        return stream not in self.file_of or self.file_of[stream] in self.deleted

    def lose_to_truncation(self, file: OpenFile, written_s: float) -> None:
        """Separate a truncated file from its stream, and start searching for a copy of the old content.

        `written_s` is the time of the last write that was seen before the truncation. If that was recent, the file may
        have had further lines that the collector never saw.
        """
        stream = self.stream_of[file]
        idle_s, unseen_s = self.last_scan_s - written_s, self.clock() - self.last_scan_s
        was_in_use = stream.may_have_unseen_lines(idle_s, unseen_s, IN_USE_S)
        stream.note_truncation()
        file.old_bytes = 0  # what it holds now was not there when it was opened
        cause = f"{stream.path} was truncated, and no whole copy was found"
        self.lose_file(file, Gap(0, stream.length, cause, may_be_longer=was_in_use))

    def lose_file(self, file: OpenFile, gap: Gap | None) -> None:
        """Separate a file from its stream, and search for another file. The gap is reported if none is found."""
        stream = self.stream_of.pop(file)
        del self.file_of[stream]
        self.deleted.pop(file, None)
        self.set_gap(stream, gap)
        self.searches[stream] = Search(self.last_scan_ns)

    def set_gap(self, stream: Stream, gap: Gap | None) -> None:
        """Save a possible loss of a stream so that it is reported later, or cancel it if `gap` is None."""
        stream.gap = gap
        self.streams.save(stream)
        if gap:
            self.unreported.add(stream)
        else:
            self.unreported.discard(stream)

    def skip(self, file: OpenFile, repeated: Stream | None = None) -> None:
        self.undecided.discard(file)
        self.skipped[file] = repeated

    def reconsider(self, file: OpenFile) -> None:
        self.skipped.pop(file, None)
        self.undecided.add(file)

    def close(self, file: OpenFile) -> None:
        """Close a file that has no stream."""
        self.undecided.discard(file)
        self.skipped.pop(file, None)
        self.deleted.pop(file, None)
        self.files.close(file)

    def _save(self, file: OpenFile, stream: Stream) -> None:
        """Copy the current name, inode and version of a file into its stream, and save the stream."""
        if stream.path and stream.path != file.name.path:
            stream.is_moved = True
        # This old rotated file was skipped, but a pattern matches it now, so it is read from its start.
        if stream.is_passed_over and file.name.is_matched:
            stream.is_passed_over = False
            stream.offset = stream.start
            stream.set_label(file.name.label)

        # The pattern decides the topic. A stream that has moved to a file of another log's name keeps its pattern.
        if file.name.label == stream.label or not stream.pattern:
            stream.pattern = file.name.pattern
        stream.path = file.name.path
        stream.identity = file.identity
        stream.version = file.version
        stream.created_ns = file.birth_ns
        stream.is_compressed = bool(file.compression)
        file.forget_first_sample()
        self.streams.save(stream)

    def _set_aside(self, file: OpenFile, error: OSError) -> None:
        """Report an unreadable file. A listed one is retried; any other is closed, because it may be stale on NFS."""
        self.reports.unreadable(file.name.path, error)
        self.undecided.discard(file)
        self.skipped.pop(file, None)
        if not file.is_listed and not file.is_closed:
            if stream := self.stream_of.get(file):
                self.lose_file(file, Gap(0, stream.length, f"{stream.path} was removed, and no copy was found"))
            self.close(file)
