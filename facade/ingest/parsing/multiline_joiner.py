"""Joins log lines that arrive separately into multi-line *entries*, such as stack traces.

The lines come from containers, the journal or a shipper, each with its own time. A *stream* is one origin of lines,
such as the stderr of a container. The lines of several streams are interleaved, and a runtime may have cut a long line
into *pieces*. Each stream is joined by itself, with the same EntryJoiner as a file. An entry keeps the position of its
first line. A line's *source* is whatever object the caller passes with it, and gets back with the entry.
"""

import math
from collections import deque
from collections.abc import Callable, Hashable, Iterable
from typing import Generic, TypeVar

from msgspec import Struct

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from common.formats.line_joiner import EntryJoiner, LogEntry, are_headers
from common.formats.overwritten_lines import has_bare_cr, has_own_start, split_overwritten
from common.formats.sidekiq_failures import JSON_WARNING_MARKER
from common.query.levels.log_levels import level_of
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.record_types import line_of

PAUSE_NS = 10**9  # an entry is printed at once, so a line that comes later is not part of it
WORD_CHARACTERS = 4_096  # limit on the last word of a split line, which moves to the next record
WAITING_CHARACTERS = 8_388_608  # limit on the lines that wait for an entry above them
LINE_COST = 100  # each of them counts for so many characters more

T = TypeVar("T")


class Joined(Struct, Generic[T]):
    """An entry.

    Attributes:
        sources: what was given for each of its lines and pieces, except for blank lines.
        text: that of them all; None if it is the text of the only source.
    """

    sources: list[T]
    text: str | None = None


class _QueuedLine(Joined[T]):
    """A line or a piece in the output queue. Its `sources` are emptied when an earlier line absorbs it."""

    number: int = 0
    last_number: int = 0  # of the last line that it has taken in
    cost: int = 0
    is_complete: bool = False
    progress_bar: str = ""  # the start of its text, which the joiner does not see


class _OpenStream(Generic[T]):
    """The lines of one stream that a further line may change."""

    def __init__(self, time_of: Callable[[T], int], entry_bytes: int, formats: FormatChoice) -> None:
        # A format with a `start` rule decides itself which lines begin an entry, even among lines of JSON.
        self._has_start = bool(formats.chosen and formats.chosen.description.start)
        self._time_of = time_of
        self._entry_bytes = entry_bytes
        self._joiner = EntryJoiner(None, level_of=level_of, entry_bytes=entry_bytes, formats=formats)
        self._lines: deque[_QueuedLine[T]] = deque()  # those in the joiner, except blank ones
        self._first_piece: _QueuedLine[T] | None = None  # of a line that the runtime has split
        self._pieces: list[str] = []
        self._pieces_bytes = 0

        # The number of this stream's latest line, counted over all streams, shows how long it has been silent.
        self.last_number = 0

    @property
    def has_pieces(self) -> bool:
        return self._first_piece is not None

    def waiting(self) -> list[T]:
        lines = [*self._lines, self._first_piece] if self._first_piece else self._lines
        return [source for line in lines for source in line.sources]

    def add(self, line: _QueuedLine[T], text: str, *, is_piece: bool) -> None:
        """Take the stream's next line, or the next piece of a line that the runtime has split."""
        self.last_number = line.number
        if is_piece or self._first_piece:  # the last piece looks like any whole line
            self._add_piece(line, text)
            if not is_piece:
                self._end_pieces()
        else:
            self._add_line(line, line_of(text))

    def pause(self) -> None:
        self._complete(self._joiner.flush())

    def end(self) -> None:
        self._end_pieces()
        self.pause()

    def _add_piece(self, piece: _QueuedLine[T], text: str) -> None:
        """Append a *piece* to the unfinished line. A container runtime splits a long line into such pieces.

        A line that would grow too long becomes two records. The word at that cut moves to the second, so that searches
        and masks find it whole.
        """
        size = len(text.encode(errors="replace"))
        if self._pieces and self._pieces_bytes + size > self._entry_bytes:
            # The line is too long: the pieces so far become a record, and this one starts the next.
            moved = _pop_cut_word(self._pieces)
            self._end_pieces()
            text = moved + text
            size += len(moved.encode(errors="replace"))

        # The first piece of a line represents all of it, and absorbs the later ones.
        if self._first_piece:
            _absorb(self._first_piece, piece)
        else:
            self._first_piece = piece
        self._pieces.append(text)
        self._pieces_bytes += size + 1

    def _end_pieces(self) -> None:
        """Join the pieces of the unfinished line, if there is one, and process the result as a whole line."""
        if line := self._first_piece:
            line.text = "".join(self._pieces)
            self._first_piece = None
            self._pieces = []
            self._pieces_bytes = 0
            self._add_line(line, line_of(line.text))

    def _add_line(self, line: _QueuedLine[T], text: str) -> None:
        """Pass a whole line to the joiner of multi-line entries, and flag the entries that it completes.

        A text with line breaks was already joined by its sender, and a line of JSON is complete too. These bypass the
        joiner. `self.pause()` ends the entry that is open.
        """
        if "\n" in text or (is_json_line(text) and not self._has_start):
            self.pause()
            line.is_complete = True
            return

        # A shipper's record cannot be split. If it has a log line after a progress bar, all of it begins an entry.
        if has_bare_cr(text) and has_own_start(logged := split_overwritten(text)[-1]):
            self.pause()
            line.progress_bar = text[: text.rindex(logged)]
            text = logged

        # An entry is printed at once, so a gap of over a second ends it. Parsing the times is skipped for a line that
        # evidently begins a new entry anyway.
        if self._lines and not are_headers([text]) and self._has_paused_before(line):
            self.pause()
        if text.strip():
            self._lines.append(line)
        else:
            line.is_complete = True

            # A blank line within an entry must not become a record too. Any other may be an event with data of its own.
            if self._lines:
                line.sources = []
        self._complete(self._joiner.add(text))

    def _has_paused_before(self, line: _QueuedLine[T]) -> bool:
        before_ns = self._time_of(self._lines[-1].sources[-1])
        now_ns = self._time_of(line.sources[0])
        return bool(before_ns and now_ns) and abs(now_ns - before_ns) > PAUSE_NS

    def _complete(self, entries: Iterable[LogEntry]) -> None:
        """Flag the first queued line of each finished entry as complete, and merge the entry's other lines into it."""
        for text, _ in entries:
            first = self._lines.popleft()
            first.is_complete = True
            if "\n" in text:
                first.text = first.progress_bar + text
                # The entry's text shows how many queued lines belong to it. Blank lines were never queued.
                for _line in filter(str.strip, text.split("\n")[1:]):
                    _absorb(first, self._lines.popleft())


class StreamJoiner(Generic[T]):
    """Takes the lines of any streams, and hands out the complete entries in the order of their first lines.

    Args:
        time_of: the time of a line's source in nanoseconds since 1970; 0 if it has none.
        entry_bytes: a longer entry is split between lines.
        interleaved_lines: an entry ends after more consecutive lines of other streams.
        formats_of: the line formats for the stream of a source.
    """

    def __init__(
        self,
        time_of: Callable[[T], int],
        entry_bytes: int = LONGEST_ENTRY_BYTES,
        interleaved_lines: float = math.inf,
        formats_of: Callable[[T], FormatChoice] = lambda _: AUTOMATIC,
    ) -> None:
        self._formats_of = formats_of
        self._time_of = time_of
        self._entry_bytes = entry_bytes
        self._interleaved_lines = interleaved_lines
        self._streams: dict[Hashable, _OpenStream[T]] = {}  # the one that has been silent for longest comes first
        self._unfinished: dict[Hashable, _OpenStream[T]] = {}  # silent ones that still wait for a piece
        self._queue: deque[_QueuedLine[T]] = deque()
        self._queued_cost = 0
        self._line_count = 0  # of all lines, which are numbered from 1
        self._reach = 0  # the highest line number in any entry that was handed out
        self._settled = 0  # all entries that begin up to this line have also ended by it

    @property
    def waiting_lines(self) -> int:
        """How many of the last lines a new joiner needs to make all entries that `take` has not returned."""
        return self._line_count - self._settled

    @property
    def has_pieces(self) -> bool:
        """True if some line waits for its last piece."""
        return any(stream.has_pieces for stream in self._all_streams())

    def add(self, source: T, key: Hashable, text: str, *, is_piece: bool = False, shares_line: bool = False) -> None:
        """Add the next line of the stream `key`. With `is_piece`, the stream's next text continues the same line.

        With `shares_line`, the caller has split one line, and its next text is from the same one. `waiting_lines`
        counts them as one.

        If another stream has now been silent for too many lines, its open entry is completed.
        """
        # Remove the stream and insert it again, so that the dict stays ordered by the time of each stream's last line.
        stream = self._streams.pop(key, None) or self._unfinished.pop(key, None)
        if not stream:
            stream = _OpenStream(self._time_of, self._entry_bytes, self._formats_of(source))
        self._streams[key] = stream
        line = self._enqueue(source, len(text))
        if shares_line:  # Its `last_number` stays, so the line is not settled before its last text is.
            self._line_count -= 1
            line.number -= 1
        stream.add(line, text, is_piece=is_piece)
        if len(self._streams) > 1:
            silent_key, silent = next(iter(self._streams.items()))
            if self._line_count - silent.last_number > self._interleaved_lines:
                self._pause(silent_key)

    def add_other(self, source: T) -> None:
        """Take something that is not a line, and that only keeps its place."""
        self._enqueue(source, 0).is_complete = True

    def waiting(self) -> list[list[T]]:
        """For each stream that has any, the sources of the entries that a further line may change."""
        return [sources for stream in self._all_streams() if (sources := stream.waiting())]

    def pause(self) -> None:
        """Complete all entries, except lines whose last piece is missing."""
        for key in list(self._streams):
            self._pause(key)

    def end(self) -> None:
        """Complete all entries."""
        for stream in self._all_streams():
            stream.end()
        self._streams.clear()
        self._unfinished.clear()

    def take(self) -> list[Joined[T]]:
        """Remove and return the complete entries at the front of the queue.

        If too much is waiting behind an incomplete entry, all entries are completed, which bounds the memory.
        """
        entries: list[Joined[T]] = []
        queue = self._queue
        while queue and queue[0].is_complete:
            line = queue.popleft()
            self._queued_cost -= line.cost

            # Streams interleave, so an entry may have lines after this one. `_settled` advances only where none does,
            # since a new joiner could take over from there; see `waiting_lines`.
            self._reach = max(self._reach, line.last_number)
            if self._reach == line.number:
                self._settled = line.number

            # A line without sources was merged into an earlier entry.
            if line.sources:
                entries.append(line)
        if self._queued_cost > WAITING_CHARACTERS:
            self.end()
            entries += self.take()
        return entries

    def _enqueue(self, source: T, characters: int) -> _QueuedLine[T]:
        """Number a new line, and append it to the output queue, where it waits until its entry is complete.

        `source` is the caller's object for the line. Its cost, which counts towards the limit on the queue's size, is
        its length in `characters` plus a fixed overhead.
        """
        self._line_count += 1
        number = last_number = self._line_count
        joined_text = None
        line = _QueuedLine([source], joined_text, number, last_number, characters + LINE_COST)
        self._queue.append(line)
        self._queued_cost += line.cost
        return line

    def _pause(self, key: Hashable) -> None:
        stream = self._streams.pop(key)
        stream.pause()
        if stream.has_pieces:
            self._unfinished[key] = stream

    def _all_streams(self) -> list[_OpenStream[T]]:
        return [*self._streams.values(), *self._unfinished.values()]


def is_json_line(text: str) -> bool:
    """True for a line that is evidently a whole JSON object, and so needs no joiner."""
    return text.startswith('{"') and text.endswith("}") and JSON_WARNING_MARKER not in text


def _absorb(first: _QueuedLine[T], later: _QueuedLine[T]) -> None:
    """Record that the line `later` belongs to the multi-line entry that begins with the line `first`.

    A line's `sources` are the caller's objects for it, and they move to `first`. `later` stays in the output queue, but
    it is now empty and complete, so it holds up no other line.
    """
    first.sources += later.sources
    first.last_number = later.last_number
    later.sources = []
    later.is_complete = True


def _pop_cut_word(texts: list[str]) -> str:
    """Remove and return the last word of the last piece; "" if that has only one word, or a very long last one.

    The runtime may have cut that word. It moves to the next record, so that searches and masks find it whole.
    """
    before, blank, word = texts[-1].rpartition(" ")
    if not before or len(word) > WORD_CHARACTERS:
        return ""
    texts[-1] = before + blank
    return word
