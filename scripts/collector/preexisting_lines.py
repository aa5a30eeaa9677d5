"""Decides what to do with the lines that files already had when their pattern was first given to the collector.

Old rotated files are not read, `--since` skips older lines, and the rest is sent as a backlog. The time of each
pattern's first use is saved, so these decisions stay the same after a restart.
"""

import time
from collections.abc import Mapping, Sequence

from .file_listing import matches_path
from .plain_or_compressed_reader import BLOCK_BYTES, OpenFile
from .state import State

NOW_TOLERANCE_NS = 10**9  # a `since` within this time of the first use means "now"


class FirstUse:
    """Remembers when each pattern was first used, and from which time on its lines were wanted then.

    Attributes:
        since: for each pattern that had such a time, that time in seconds since 1970.
    """

    def __init__(self, patterns: Sequence[str], since: Mapping[str, float], state: State, last_scan_ns: int) -> None:
        self._last_scan_ns = last_scan_ns  # of the previous run
        used_before: dict[str, int] = state.load("patterns", {})
        self._used_ns = dict.fromkeys(patterns, time.time_ns()) | used_before
        self._new_patterns = set(patterns) - set(used_before)
        self.since: dict[str, float] = state.load("since", {})
        self.since |= {pattern: time_s for pattern, time_s in since.items() if pattern in self._new_patterns}
        state.set("patterns", self._used_ns)
        state.set("since", self.since)

    def end_first_listing(self) -> None:
        self._new_patterns = set()

    def is_unwanted(self, file: OpenFile) -> bool:
        """Check whether a file is too old to be read at all.

        That holds for an archive from before `--since`, and for a rotated file from before the pattern's first use,
        unless the pattern matches its rotated name.
        """
        if file.compression and self._is_before_since(file):
            return True

        # A plain file that was created later counts as new. An archive's creation says nothing, since old lines may be
        # compressed at any time. `_used_ns` has the time of each pattern's first use.
        written_ns = max(file.mtime_ns, 0 if file.compression else file.birth_ns)
        return not file.name.is_matched and written_ns < self._used_ns.get(file.name.pattern, 0)

    def is_backlog(self, file: OpenFile) -> bool:
        """Check whether a file already existed, here or elsewhere, when its pattern was first used."""
        if self._was_wanted_before(file):
            return False
        used_ns = self._used_ns.get(file.name.pattern, 0)

        # An archive is created after its lines, and some file systems have no creation times. Then go by the last
        # write, or by whether this is the pattern's very first listing.
        if file.compression or not file.birth_ns:
            return file.mtime_ns < used_ns or file.name.pattern in self._new_patterns
        return file.earliest_ns < used_ns

    def first_offset(self, file: OpenFile) -> int:
        """Return the offset at which reading a new file starts.

        That is the start of its text. But if `--since` skips its old content, it is the end of the last complete old
        line.
        """
        start = file.first_sample().start
        if file.old_bytes <= start or not self._is_before_since(file):
            return start

        # Find the last line break in the last block of the old content. `end` is just after it, or 0 if there is none.
        tail_start = max(start, file.old_bytes - BLOCK_BYTES)
        tail = file.read(tail_start, file.old_bytes - tail_start)
        end = tail.rfind(b"\n") + 1
        splits_utf16_character = end % 2 == 1 and tail[end : end + 1] == b"\0"
        if splits_utf16_character:
            end += 1
        if not end and tail_start > start:  # the last line is longer than a block, so its start is not known
            return file.old_bytes
        return tail_start + end

    def _was_wanted_before(self, file: OpenFile) -> bool:
        """Check whether a file is new since the last run, and a pattern that was already in use also matches it.

        For example, `*.log` was collected, and the user then puts `app*.log --since 1h` before it. A file that appeared
        in between belongs to the new pattern, but the old one would have read all of it, so `--since` must not skip it.
        """
        made_ns = file.earliest_ns or file.mtime_ns
        if file.name.pattern not in self.since or made_ns < self._last_scan_ns:
            return False

        # `_used_ns` has the time at which each pattern was first used. Look for one that precedes both the file and the
        # file's own pattern.
        return any(
            used_ns < min(made_ns, self._used_ns[file.name.pattern]) and matches_path(pattern, file.name.label)
            for pattern, used_ns in self._used_ns.items()
        )

    def _is_before_since(self, file: OpenFile) -> bool:
        """Check whether `--since` skips all the content that a file had when it was opened."""
        pattern = file.name.pattern
        if pattern not in self.since or not file.old_bytes or self._was_wanted_before(file):
            return False

        since_ns = self.since[pattern] * 10**9
        first_use_ns = self._used_ns[pattern]
        wants_only_new_lines = since_ns > first_use_ns - NOW_TOLERANCE_NS
        if pattern in self._new_patterns and wants_only_new_lines:
            return True  # Skip all that it had, even if a busy program has written to it since that moment.
        # Otherwise, skip a file whose last write precedes `--since`. The exception is a plain file that was created
        # after the first use: somebody has copied it here to have it read. An archive of old lines may also be created
        # later, but by a rotation.
        was_copied_here = file.birth_ns >= first_use_ns and not file.compression
        return file.mtime_ns < since_ns and not was_copied_here
