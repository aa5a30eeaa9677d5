"""Decides what to do with each open file in which no known stream continues.

A stream is what a program wrote into one file between two rotations. The first rule that applies to a file decides:

1. It is not read if it is empty, if no pattern asks for it, or if it is an old rotated file that no pattern matches.
2. It is skipped if it is provably a copy of a stream.
3. It stays undecided for a while if it repeats a stream without proof, because a rotation may be in progress.
4. Otherwise it begins a new stream. A rewritten file and another program's log do so at once; see
   `copy_detection.originals_of`.

A skipped file is examined again when it changes. If it then differs from the stream, or turns out to be a log of its
own, it is stored from its start.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from weakref import WeakKeyDictionary

from . import copy_detection
from .content_uniqueness import has_distinctive_content, is_unique
from .file_streams import Stream
from .plain_or_compressed_reader import SAMPLE_BYTES, OpenFile
from .preexisting_lines import FirstUse
from .stream_to_file_mapping import Assignments


@dataclass
class _Wait:
    """A file that repeats a stream without proof. Until it has `length` bytes, it may be a slow copy."""

    stream: Stream
    length: int
    since_s: float


class NewFiles:
    """Skips the undecided files, or gives them new streams. See `Tracker` for `destinations`."""

    def __init__(self, assignments: Assignments, first_use: FirstUse, destinations: Mapping[str, str]) -> None:
        self._assignments, self._first_use = assignments, first_use
        self._postponed_decisions = WeakKeyDictionary[OpenFile, _Wait]()
        self._destinations = destinations

    def update(self) -> None:
        self._assignments.each(self._decide, sorted(self._assignments.undecided, key=_originals_first))

    def _decide(self, file: OpenFile) -> None:
        """Skip a file, give it a new stream, or leave it undecided until the next update."""
        assignments = self._assignments

        # Wait while a compressor is still writing the file, unless it will not be read anyway.
        is_too_old = self._first_use.is_unwanted(file)
        if not is_too_old and file.is_being_compressed(assignments.clock()):
            return
        is_wanted = bool(file.name.pattern) and not is_too_old
        if not file.first_sample().sample:  # it is empty, or an archive that is damaged at its start
            if file.damage and is_wanted:
                assignments.reports.unreadable(file.name.path, file.damage)
            assignments.skip(file)
            return

        # Find the known streams of which this file may be a copy.
        similar = copy_detection.originals_of(file, assignments.streams)
        if any(self._may_move_here(stream, file) for stream in similar):
            return  # a stream that has lost its file may still continue in this one
        if not is_wanted:
            self._leave_unread(file, similar)
            return
        repeated = self._best_matching_stream(file, similar)
        if repeated:
            self._decide_repeat(file, repeated)
        else:
            self._begin_stream(file)

    def _leave_unread(self, file: OpenFile, possible_originals: list[Stream]) -> None:
        """Skip a file that no pattern asks for, or that is too old to collect.

        An old uncompressed file, such as an `app.log.1` from before the collector's first start, is recorded as a
        stream (a known log) that is already read to its end. If it is later compressed to `app.log.2.gz`, that archive
        is then recognised, and not collected as a new log.
        """
        # If a pattern asks for the file, it can only be here because it is too old. It needs no stream of its own if it
        # is a copy of a known one.
        is_old_plain_file = file.name.pattern and not file.compression
        if is_old_plain_file and not self._best_matching_stream(file, possible_originals):
            self._begin_stream(file, offset=file.text_length(), is_passed_over=True)
        else:
            self._assignments.skip(file)

    def _may_move_here(self, stream: Stream, file: OpenFile) -> bool:
        """Check whether a stream that has lost its file, or is about to, may still continue in this file.

        A stream whose file was deleted is searched for only after that file has been idle for a moment.
        """
        if stream in self._assignments.searches:
            return stream.agrees_with(file)

        # No search has begun. But if the stream's file has just been deleted and this one is long enough to hold all of
        # it, one will begin soon, as after gzip. Wait for it, though no longer than a slow rotation takes.
        original = self._assignments.file_of.get(stream)
        was_deleted = original and not original.is_listed and original.is_deleted()
        if not was_deleted or file.length() < stream.length:
            return False
        return stream.agrees_with(file) and self._waited_s(file, stream) < copy_detection.SLOW_ROTATION_S

    def _best_matching_stream(self, file: OpenFile, similar: list[Stream]) -> Stream | None:
        """Return the stream among `similar` that shares the most content with a file, or None if the file repeats none.

        A stream that has no file to compare with counts only if this file is proven to be its copy.

        This sorts `similar` in place. It also updates the streams that it compares with their files, which separates a
        stream from a file that was truncated.
        """
        length = file.length() if similar else 0  # an archive is decompressed for it

        # Try the longest overlap first. Among equals, prefer a stream that was not given up as gone.
        similar.sort(key=lambda stream: (min(stream.length, length), not stream.gone_at), reverse=True)
        for stream in similar:
            original = self._assignments.file_of.get(stream)
            if not original:
                if copy_detection.is_short_copy(file, stream) and copy_detection.is_proven(file, stream):
                    return stream
            elif stream.agrees_with(file):
                # The original was looked at before this file, so it may have grown since, or have been truncated.
                # `follow` returns False after a truncation, which suggests that this file is the rotation's copy.
                if not self._assignments.follow(original):
                    return stream
                is_repeat = stream.is_all_in(file) if length > stream.length else original.starts_with(file)
                if is_repeat:
                    return stream
        return None

    def _decide_repeat(self, file: OpenFile, stream: Stream) -> None:
        """Handle a file that has the same content as a stream.

        A proven copy is skipped, or is read from the stream's end if it continues the same log. Any other file begins a
        new stream, but first waits for a rotation that may yet show it to be a copy.
        """
        if stream in self._assignments.searches:
            return  # its file has just been truncated
        original = self._assignments.file_of.get(stream)
        is_proven = self._is_proven_copy(file, stream)
        is_longer = file.text_length() > stream.length
        if is_proven and not is_longer:
            self._postponed_decisions.pop(file, None)
            self._assignments.skip(file, stream)
            if not copy_detection.is_named_as_copy(file, stream):
                self._assignments.reports.warn(f"{file.name.path} is skipped, because it is a copy of {stream.path}")
        elif is_proven and (stream.is_moved or copy_detection.is_named_as_copy(file, stream)):
            self._begin_stream(file, offset=stream.length)  # Only the bytes beyond the known stream are new.
        elif is_longer or not original:
            self._begin_stream(file)  # There is no rotation to wait for, so it is stored as a separate log.
        elif self._waited_s(file, stream) >= copy_detection.rotation_timeout_s(file, stream):
            self._warn_if_likely_copy(file, stream)
            self._begin_stream(file)  # No rotation came in time, so the file is stored.

    def _warn_if_likely_copy(self, file: OpenFile, stream: Stream) -> None:
        """Warn that a file's lines may be stored twice, because it repeats a known log (`stream`) but is stored anyway.

        There is no warning for short or monotonous content, which may be equal by coincidence. Nor is there one if the
        lines have unique timestamps, because then it was not a lack of timestamps that kept the file from counting as a
        copy.
        """
        is_substantial = file.length() >= SAMPLE_BYTES and has_distinctive_content(file)
        if is_substantial and not is_unique(file, file.length()):
            self._assignments.reports.doubt(
                f"{file.name.path} repeats {stream.path}, but it has too few times to prove that it is a copy, "
                "so it is stored, too"
            )

    def _is_proven_copy(self, file: OpenFile, stream: Stream) -> bool:
        """Check whether a file is certainly a copy of a stream, so that skipping it loses nothing.

        An archive or a rotated file needs only the proof from its content. A plain file that a pattern matches may be a
        log of its own, so it must also have the same destination (topic and fields), or that would miss its lines.
        """
        # If the stream's own file is still open, the caller has compared the two files directly.
        is_compared = stream in self._assignments.file_of
        if not copy_detection.is_proven(file, stream, is_compared=is_compared):
            return False
        if file.compression or not file.name.is_matched:
            return True
        has_same_destination = self._destinations.get(file.name.pattern) == self._destinations.get(stream.pattern)

        # A copy is filled at once. A file that stayed empty first is more likely an error log with the same lines.
        return has_same_destination and not copy_detection.was_empty_for_long(file)

    def _waited_s(self, file: OpenFile, stream: Stream) -> float:
        """Return for how many seconds a file that repeats a stream has been waiting for a rotation to prove it a copy.

        The wait counts from the file's last change. It restarts as long as the file is shorter than the stream was at
        first, because it may then still be being copied.
        """
        wait = self._postponed_decisions.get(file)
        # Start a wait, unless one is running for any stream with this content.
        if not wait or not wait.stream.agrees_with(file):
            wait = self._postponed_decisions[file] = _Wait(stream, stream.length, file.inode_changed_s)
        elif file.length() < wait.length:
            wait.since_s = file.inode_changed_s
        return self._assignments.clock() - wait.since_s

    def _begin_stream(self, file: OpenFile, offset: int = 0, *, is_passed_over: bool = False) -> None:
        """Start to collect a file as a new log, by giving it a Stream, which holds its read position.

        Reading starts at `offset`, or later if `--since` requires that. `is_passed_over` marks an old rotated file that
        is not read at all, and gets a stream only so that its later archive is recognised.
        """
        text_start, first_bytes = file.first_sample()
        offset = max(offset, self._first_use.first_offset(file))

        # Latin-1 maps each byte to one character, so the first bytes can be saved as JSON.
        stream = Stream(file.name.label, text_start, first_bytes.decode("latin-1"), offset)
        stream.set_label(file.name.label)  # Unlike the constructor, this also derives the fields from the path.
        stream.first_mtime_ns = file.mtime_ns
        stream.is_passed_over = is_passed_over

        # If no pattern matches its present name, it has already been rotated.
        stream.is_moved = not file.name.is_matched

        # If the file existed before its pattern was first collected, its present lines are old ones, the backlog.
        # `backlog_end` is the offset at which they end: None makes `assign` fill it in, and 0 means no backlog.
        stream.is_history = self._first_use.is_backlog(file)
        stream.backlog_end = None if stream.is_history else 0
        self._postponed_decisions.pop(file, None)
        self._assignments.assign(file, stream)


def _originals_first(file: OpenFile) -> tuple[int, ...]:
    """Of files with the same content, the one that gets the stream should be the one that is still written."""
    return bool(file.compression), not file.name.is_matched, -file.size, file.birth_ns, file.mtime_ns
