"""Reads the ranges of a gap once more, and nothing else. See `refill`.

These sources have a state of their own, which begins as that of a collector that has stopped at the start of the gap.
So they find rotated files as after any outage, and an interrupted refill continues where it stopped. The streams keep
their ids, and the entries their cursors, so a server sees the same lines as the first time.
"""

import glob
import time
from collections.abc import Generator, Mapping
from contextlib import ExitStack, closing
from itertools import takewhile
from typing import Any

from . import sent_ranges
from .combined_sources import Group
from .file_source import Files
from .file_streams import Stream
from .journal_reader import Position
from .journal_source import Journal, JournalOptions, Progress, position_prefix, positions_in
from .journalctl import Cursor, Entry, Journalctl
from .known_file_streams import Catalog
from .plain_or_compressed_reader import OpenFile
from .problem_reports import Reports
from .rotation import Tracker
from .sent_ranges import FILE, JOURNAL, Place, Ranges
from .source_interface import Chunk, Source
from .state import State

# The values of the collector's state that a refill needs, by the starts of their names.
_COPIED = ("stream ", "context ", "preamble ", "unnamed sites", "hosts", "journal unit names ")
_PATTERNS, _NODE = "refill patterns", "refill node"  # in the state of a refill
_FORGOTTEN_FILES = "some of the files were deleted long ago"


class GapSources:
    """The files and journals of a gap. `queries` has the query strings by their ids.

    Attributes:
        sources: for a Delivery.
    """

    def __init__(
        self, ranges: Ranges, queries: Mapping[str, str], state: State, reports: Reports, stack: ExitStack
    ) -> None:
        self._ranges, self._reports = ranges, reports
        self._ends = {key.removeprefix(FILE): end[0] for key, (_, end) in ranges.items() if key.startswith(FILE)}

        # The search for files also meets other logs, whose problems are not those of this refill.
        self._search_reports = _SilentReports(state)
        query_by_pattern = {pattern: queries[query_id] for pattern, query_id in state.load(_PATTERNS, {}).items()}
        self._tracker = Tracker(list(query_by_pattern), [], state, self._search_reports, time.monotonic)
        files = _FilesInGap(self._tracker, reports, query_by_pattern, self._ends, state.load(_NODE))

        ends_by_folder: dict[str, dict[str, Place]] = {}
        query_by_folder = {}
        for key, (start, end) in ranges.items():
            if key.startswith(JOURNAL):
                boot, folder = sent_ranges.boot_and_folder(key)
                ends_by_folder.setdefault(folder, {})[boot] = end
                query_by_folder[folder] = queries[sent_ranges.query_id_of(start)]
        journals = {
            folder: _JournalInGap(folder, ends, query_by_folder[folder], state, reports)
            for folder, ends in ends_by_folder.items()
        }
        group = Group(journals.values(), lambda batch: journals.get(positions_in(batch.position)[0]))
        self.sources: dict[str, Source] = {
            "files": stack.enter_context(closing(files)),
            "journal": stack.enter_context(closing(group)),
        }

    def losses(self) -> list[str]:
        """After all was sent, describe what could not be found. If a file could not be read, report that instead."""
        losses = []
        for stream_id, end in self._ends.items():
            stream = self._tracker.streams.get(stream_id)
            if not stream:
                losses.append(_FORGOTTEN_FILES)
            elif stream.offset < end:
                losses.append(f"no file has {end - stream.offset} bytes of {stream.label} any more")
        if losses:
            for name, reason in self._search_reports.unreadable_files.items():
                self._reports.unreadable(name, reason)

        for key, (start, _end) in self._ranges.items():
            if key.startswith(JOURNAL) and not self._has_entry(key, start):
                boot, _folder = sent_ranges.boot_and_folder(key)
                losses.append(f"the journal no longer has the first missing entries of the boot {boot}")
        if sent_ranges.FORGOTTEN in self._ranges:
            losses.append(_FORGOTTEN_FILES)
        if sent_ranges.SYSLOG in self._ranges:
            losses.append("the messages from syslog cannot be sent again, because the collector keeps no copy")
        return list(dict.fromkeys(losses))

    def _has_entry(self, key: str, place: Place) -> bool:
        boot, folder = sent_ranges.boot_and_folder(key)
        monotonic_us, _number, cursor, _query_id = place
        journalctl = Journalctl(folder, self._reports.warn, self._reports.unreadable)
        try:
            with closing(journalctl.entries(boot, f"--cursor={cursor}")) as entries:
                return next((first.monotonic_us <= monotonic_us for _entry, first in entries), False)
        except (OSError, ValueError) as error:
            self._reports.unreadable("the journal", error)
            return False


def rewind_to_gap(state: State, values: Mapping[str, Any], ranges: Ranges, node: str | None) -> None:
    """Fill the `state` of a refill from the `values` of the collector's, with the positions at the gap's start."""
    state.replace([*state.load_rest()], {name: value for name, value in values.items() if name.startswith(_COPIED)})
    streams = Catalog(state)
    query_id_by_pattern = {}
    for stream in list(streams):
        stream.gap = None
        stream.is_finished = FILE + stream.id not in ranges
        if stream.is_finished:
            stream.gone_at = time.time()  # So it is not searched for, but its file is still recognised.
        else:
            (stream.offset, header, query_id), _end = ranges[FILE + stream.id]
            stream.preamble = {"header": header} if header else {}
            stream.is_history = stream.offset < (stream.backlog_end or 0)
            # The collector's patterns may have changed since, so each log gets one that matches only its own name.
            stream.pattern = glob.escape(stream.label)
            query_id_by_pattern[stream.pattern] = query_id
        streams.save(stream)

    state.set(_PATTERNS, query_id_by_pattern)
    state.set(_NODE, node)
    for key, (start, _end) in ranges.items():
        if key.startswith(JOURNAL):
            boot, folder = sent_ranges.boot_and_folder(key)
            _monotonic_us, _number, cursor, _query_id = start
            state.set(position_prefix(folder) + boot, Position(boot, cursor, 0))


def search_again(state: State) -> None:
    """Let the next run of a refill also search for the files that an earlier search has given up."""
    streams = Catalog(state)
    for stream in list(streams):
        if not stream.is_finished:
            stream.gone_at = 0.0
            streams.save(stream)


class _SilentReports(Reports):
    """Prints and stores nothing, but remembers which files were unreadable."""

    def __init__(self, state: State) -> None:
        super().__init__(state)
        self.unreadable_files: dict[str, object] = {}

    def unreadable(self, name: str, reason: object) -> None:
        if isinstance(reason, OSError):  # Unlike a damaged file, this one may be readable later or by another user.
            self.unreadable_files[name] = reason

    def say(self, text: str) -> None:
        pass


class _FilesInGap(Files):
    """Reads each stream only up to its offset in `ends`, and other streams not at all."""

    def __init__(
        self, tracker: Tracker, reports: Reports, queries: Mapping[str, str], ends: Mapping[str, int], node: str | None
    ) -> None:
        super().__init__(tracker, reports, time.monotonic, follows=False, queries=queries, node=node)
        self._ends = ends

    def is_drained(self) -> bool:
        for stream in self._tracker.stream_of.values():
            self._drain_targets.setdefault(stream, self._ends.get(stream.id, 0))
        return super().is_drained()

    def _unread(self) -> dict[OpenFile, Stream]:
        unread = super()._unread().items()
        return {file: stream for file, stream in unread if stream.offset < self._ends.get(stream.id, 0)}

    def _end_state(self, file: OpenFile, stream: Stream) -> str:  # noqa: ARG002
        return "close"  # A range ends with a complete entry.

    def _make_chunk(self, file: OpenFile, stream: Stream, *, data: bytes, header: bytes, end_state: str) -> Chunk:
        missing_bytes = self._ends[stream.id] - stream.offset
        chunk = super()._make_chunk(file, stream, data=data[:missing_bytes], header=header, end_state=end_state)
        return chunk | {"end": "close"} if len(data) >= missing_bytes else chunk


class _JournalInGap(Journal):
    """Reads each boot only up to its place in `ends`, and other boots not at all."""

    def __init__(self, folder: str, ends: Mapping[str, Place], query: str, state: State, reports: Reports) -> None:
        # All entries count as a backlog, so they keep their times.
        progress = Progress(folder, backlog_end_us=time.time_ns() // 1_000, is_history=True)
        super().__init__(progress, JournalOptions(query), state, reports, follows=False)
        self._journalctl = _JournalctlInGap(folder, ends, reports)


class _JournalctlInGap(Journalctl):
    def __init__(self, folder: str, ends: Mapping[str, Place], reports: Reports) -> None:
        super().__init__(folder, reports.warn, reports.unreadable)
        self._ends = {boot: Cursor.parse(cursor) for boot, (_monotonic_us, _number, cursor) in ends.items()}

    def entries(self, boot: str, *options: str) -> Generator[Entry, None, None]:
        end = self._ends.get(boot)
        if not end:
            return

        def is_in_gap(entry: Entry) -> bool:
            _json, cursor = entry
            if cursor.sequence == end.sequence:
                return cursor.number <= end.number
            return cursor.monotonic_us <= end.monotonic_us  # journald has moved it from /run to /var.

        with closing(super().entries(boot, *options)) as entries:
            yield from takewhile(is_in_gap, entries)
