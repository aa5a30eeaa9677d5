"""Joins what a container runtime has taken apart: the pieces of a long line, and the lines of a stack trace.

Each line arrives as an object with its own time: from a CRI file, from Docker's JSON file, or from Fluent Bit. It then
passes three stages:

1. `add` joins the *pieces* into which the runtime has cut a long line, separately for each *stream* (the stdout or the
   stderr of one container).
2. `_add_line` holds back the lines of stdout that are *interleaved* with a stack trace on stderr, so that they do not
   end it.
3. `_add_in_order` joins the lines of a stack trace into one *entry*, with an EntryJoiner.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from datetime import UTC
from itertools import repeat
from typing import Any, NamedTuple

from common import times
from common.formats.traces import ENTRY_BYTES, MAY_JOIN, EntryJoiner, LogEntry
from facade.ingest.columns import samples_of
from facade.ingest.records import line_of, lines_of

STREAMS = 16  # limit on the streams with an unfinished line
JSON_BYTES = 1_048_576  # limit on a line of JSON that is joined; any other is split before it would be truncated
DOCKER_PIECE = 16_384  # bytes, after which Docker splits a line
CUT_CHARACTER_BYTES = 12  # by which a piece may be longer: each byte of a character that is cut becomes U+FFFD
WORD_CHARACTERS = 4_096  # limit on the last word of a split line, which moves to the next record
INTERLEAVED_LINES = 20  # limit on the lines of stdout between two of an entry of stderr
INTERLEAVED_CHARACTERS = 1_048_576  # the same for the whole entry; each line counts for 100 more
MATCHED_CHARACTERS = 300  # Only so much of a line is matched, which bounds the time that the pattern takes.
TRACE_GAP_NS = 10**9  # a crash or a stack trace is printed at once, so a later line is not part of it

_CRI = re.compile(r"(\d{4}-\d\d-\d\dT[\d:.]++(?:Z|[+-]\d\d:\d\d)) (stdout|stderr) ([PF])(?: |$)")
_PIECE = "\0piece"  # marks the pieces in a CRI file; unlike the tags of Fluent Bit, it is not stored
_OF_LINE = frozenset(("log", "message", "time", "date", "logtag", "_p", _PIECE))  # the others identify its stream

Line = dict[str, Any]


def cri_line(text: str) -> Line | None:
    """The object of a line in the format of Kubernetes' runtimes; None for any other line."""
    match = _CRI.match(text)
    if not match:
        return None
    time, stream, tag = match.groups()
    line = {"log": text[match.end() :], "time": time, "stream": stream}
    if tag == "P":  # partial, as opposed to full
        line[_PIECE] = "P"
    return line


def cri_lines(texts: list[str]) -> list[Line | None]:
    """`cri_line` of each text."""
    parts = list(map(str.split, texts, repeat(" "), repeat(3)))
    if set(map(len, parts)) == {4}:  # a time, a stream, a tag and a text
        stamps, streams, tags, _ = zip(*parts, strict=True)
        are_whole = set(tags) == {"F"} and set(streams) <= {"stdout", "stderr"}
        if are_whole and all(_CRI.fullmatch(f"{stamp} stdout F") for stamp in samples_of(list(stamps))):
            return [{"log": log, "time": stamp, "stream": stream} for stamp, stream, _, log in parts]
    return list(map(cri_line, texts))


def joined(lists: Iterable[list[Any]]) -> Iterator[list[Any]]:
    """The same lists of values, with the lines of containers joined."""
    lines = ContainerLines()
    yield from map(lines.add_all, lists)
    yield list(lines.end())


class _SplitLine(NamedTuple):
    """The pieces of a long line so far: the object of the first, the texts of all, and their size in bytes."""

    first: Line
    texts: list[str]
    size: int


class ContainerLines:
    """Takes JSON values one at a time, and yields those that are complete. Only lines of containers are changed."""

    def __init__(self, entry_bytes: int = ENTRY_BYTES) -> None:
        self._entry_bytes = entry_bytes
        self._pieces: dict[str, _SplitLine] = {}  # by stream
        self._joiner = EntryJoiner(None, entry_bytes=entry_bytes)
        self._waiting: deque[Line] = deque()  # the lines whose texts are in the joiner, except blank ones
        self._stream: Line | None = None  # the stream of these lines
        # The joiner is slow, and most lines are entries by themselves. So an ordinary line waits here with its text,
        # and goes to the joiner only if the next line may continue it.
        self._last: tuple[Line, str] | None = None
        self._interleaved: list[tuple[Line, str]] = []  # lines of stdout that wait for the end of an entry of stderr
        self._interleaved_characters = 0
        self._lines_since_stderr = 0

    def add_all(self, values: list[Any]) -> list[Any]:
        """`add` each value, and return the complete ones. Usually nothing is to be joined, which is checked at once."""
        is_idle = not (self._pieces or self._waiting or self._interleaved or self._joiner.is_joining)
        if is_idle and set(map(type, values)) == {dict}:
            names = set[str]().union(*values)
            if not self._last and names.isdisjoint(("log", "logtag")):  # these are no lines of containers
                return values
            if self._are_separate(values, names):
                complete = [self._last[0], *values] if self._last else list(values)
                last_text = line_of(values[-1]["log"])
                if _is_whole(last_text):
                    self._last = None
                else:  # the next call may continue it
                    self._last = (complete.pop(), last_text)
                return complete
        return [line for value in values for line in self.add(value)]

    def _are_separate(self, lines: list[Line], names: set[str]) -> bool:
        """True if each line has its text in `log`, and is certainly an entry by itself that keeps its place.

        `names` has the names of all their members.
        """
        texts: list[Any] = list(map(dict.get, lines, repeat("log")))
        if not names.isdisjoint(("message", "msg")) or set(map(type, texts)) != {str}:
            return False

        # No line may be a piece. CRI and Fluent Bit tag those with "P"; Docker's are recognised by their size.
        tag_names = names.intersection(("logtag", "_p", _PIECE))
        if any("P" in map(dict.get, lines, repeat(tag_name)) for tag_name in tag_names):
            return False
        if max(map(len, texts)) >= DOCKER_PIECE // 4 and any(map(_is_docker_piece, lines, texts)):
            return False

        if not self._last and all(map(str.startswith, texts, repeat('{"'))):  # lines of JSON are never joined
            return True
        with_last = [self._last[0], *lines] if self._last else lines
        streams = [line.get("stream") for line in with_last]
        if "stderr" in streams and "stdout" in streams:  # a line of stdout may have to be held back
            return False
        return not any(map(MAY_JOIN.match, lines_of(texts), repeat(0), repeat(MATCHED_CHARACTERS)))

    def add(self, value: object) -> Iterator[object]:
        """Take the next JSON value, and yield those that are complete now. The pieces of a line become one line."""
        text = value.get(_text_name(value)) if isinstance(value, dict) else None
        if not isinstance(value, dict) or not isinstance(text, str):  # it is no line of a container
            if self._waiting or self._last:
                yield from self.pause()
            yield value
            return
        # "P" marks a piece that another follows. The last piece of a line looks like any whole line.
        is_piece = "P" in (value.get("logtag"), value.get("_p"), value.get(_PIECE)) or _is_docker_piece(value, text)
        if not is_piece and not self._pieces:
            yield from self._add_line(value, line_of(text))
            return

        stream = repr(_stream(value))
        first, texts, size = self._pieces.get(stream) or _SplitLine(value, [], 0)
        added_size = len(text.encode(errors="replace"))
        is_json = texts and texts[0].startswith("{")  # JSON cannot be parsed in parts, so it has a higher limit
        if texts and size + added_size > (JSON_BYTES if is_json else self._entry_bytes):
            # The line is too long: the pieces so far become a record, and this one starts the next.
            moved = _pop_cut_word(texts)
            yield from self._finish(stream)
            first = value
            texts = [moved] if moved else []
            size = len(moved.encode(errors="replace"))
        texts.append(text)
        self._pieces[stream] = _SplitLine(first, texts, size + added_size + 1)

        if not is_piece:
            first |= {tag: value[tag] for tag in ("logtag", "_p") if tag in value}  # the joined line is not partial
            yield from self._finish(stream)
        elif len(self._pieces) > STREAMS:
            oldest = next(iter(self._pieces))
            yield from self._finish(oldest)

    def pause(self) -> Iterator[Line]:
        """Yield the lines that wait for the rest of a stack trace."""
        yield from self._release()
        yield from self._end_entry()

    def end(self) -> Iterator[Line]:
        """Yield everything, also lines whose last piece is missing."""
        for key in list(self._pieces):
            yield from self._finish(key)
        yield from self.pause()

    def _finish(self, stream: str) -> Iterator[Line]:
        """Join the pieces of a stream into the object of the first, and pass that on as one line."""
        first, texts, _ = self._pieces.pop(stream)
        first.pop(_PIECE, None)
        text = "".join(texts)
        first["log" if "log" in first else "message"] = text
        yield from self._add_line(first, line_of(text))

    def _add_line(self, line: Line, text: str) -> Iterator[Line]:
        """Take a whole line. One of stdout is held back while an entry of stderr may still continue."""
        open_entry = None  # the first line of the entry that may continue
        if self._last:
            open_entry = self._last[0]
        elif self._waiting:
            open_entry = self._waiting[0]
        interrupts = open_entry and open_entry.get("stream") == "stderr" and line.get("stream") == "stdout"
        has_room = (
            self._lines_since_stderr < INTERLEAVED_LINES and self._interleaved_characters < INTERLEAVED_CHARACTERS
        )
        if interrupts and has_room:
            self._interleaved.append((line, text))
            self._interleaved_characters += len(text) + 100
            self._lines_since_stderr += 1
            return iter(())
        if self._interleaved:
            return self._add_after_interleaved(line, text)
        return self._add_in_order(line, text)

    def _add_after_interleaved(self, line: Line, text: str) -> Iterator[Line]:
        """Take a line while lines of stdout are held back. It overtakes them only if it continues the open entry."""
        if line.get("stream") == "stderr" and not _is_whole(text):
            # Only adding the line shows whether it continues the entry.
            yield from self._add_in_order(line, text)
            if self._waiting and self._waiting[0] is not line:  # it does
                self._lines_since_stderr = 0
                return
            if not (self._waiting or self._last):  # it has ended the entry
                yield from self._release()
                return
            list(self._end_entry())  # it starts a new entry, so it is taken back, and added again after the held lines
        yield from self._release()
        yield from self._add_in_order(line, text)

    def _release(self) -> Iterator[Line]:
        """Pass on the lines of stdout that were held back."""
        lines = self._interleaved
        self._interleaved = []
        self._interleaved_characters = 0
        self._lines_since_stderr = 0
        for line, text in lines:
            yield from self._add_in_order(line, text)

    def _end_entry(self) -> Iterator[Line]:
        if last := self._last:
            self._last = None
            yield last[0]
        yield from self._lines_of(self._joiner.flush())
        self._joiner.is_joining = False

    def _add_in_order(self, line: Line, text: str) -> Iterator[Line]:
        """Take the next line in its final order, and yield the entries that it completes."""
        if _is_whole(text):
            if self._waiting or self._last:
                yield from self._end_entry()
            yield line
            return
        last = self._last
        self._last = None
        is_ordinary = not MAY_JOIN.match(text, 0, MATCHED_CHARACTERS)
        if is_ordinary and not self._waiting:  # the common case, which needs no joiner
            self._last = (line, text)
            if last:
                yield last[0]
            return
        if last:
            yield from self._join(*last)
        yield from self._join(line, text)
        if is_ordinary and len(self._waiting) == 1 and not self._joiner.is_joining:
            # The stack trace has ended, and only this line is in the joiner. Return to the common case.
            self._joiner.flush()
            self._last = (self._waiting.pop(), text)

    def _join(self, line: Line, text: str) -> Iterator[Line]:
        stream = _stream(line)
        if stream != self._stream or (self._waiting and self._is_later(line)):
            yield from self._end_entry()
        self._stream = stream
        if text.strip():
            self._waiting.append(line)
        elif not self._waiting:
            yield line  # it is part of no entry, and may be an event with data of its own
        yield from self._lines_of(self._joiner.add(text))

    def _is_later(self, line: Line) -> bool:
        """True if a line comes too late to continue the current entry.

        Without timestamps a stack trace continues, but a crash report ends, because it would absorb every line.
        """
        try:
            now_ns, before_ns = map(_time_ns, (line, self._waiting[-1]))
        except (KeyError, ValueError, OverflowError):
            return self._joiner.is_joining
        return now_ns - before_ns > TRACE_GAP_NS

    def _lines_of(self, entries: Iterable[LogEntry]) -> Iterator[Line]:
        """The first line of each entry, with the text of all."""
        for text, _ in entries:
            first = self._waiting.popleft()
            if "\n" in text:
                for _line in filter(str.strip, text.split("\n")[1:]):
                    self._waiting.popleft()
                first["log" if "log" in first else "message"] = text
            yield first


def _pop_cut_word(texts: list[str]) -> str:
    """Remove and return the last word of the last piece; "" if that has only one word, or a very long last one.

    The runtime may have cut that word. It moves to the next record, so that searches and masks find it whole.
    """
    before, blank, word = texts[-1].rpartition(" ")
    if not before or len(word) > WORD_CHARACTERS:
        return ""
    texts[-1] = before + blank
    return word


def _is_whole(text: str) -> bool:
    """True for a text that is never joined with others: JSON, or one that has several lines already."""
    return text.startswith('{"') or "\n" in text


def _text_name(line: Line) -> str:
    """Fluent Bit's parser for CRI calls the text `message`. Beside a message, `log` is an ordinary field."""
    if "message" in line or "msg" in line:
        return "message" if "logtag" in line and "log" not in line else ""
    return "log"


def _is_docker_piece(line: Line, text: str) -> bool:
    """True for a text of about DOCKER_PIECE bytes without a line end. A character has at most four bytes."""
    is_unfinished = len(text) >= DOCKER_PIECE // 4 and "stream" in line and not text.endswith("\n")
    return is_unfinished and 0 <= len(text.encode(errors="replace")) - DOCKER_PIECE <= CUT_CHARACTER_BYTES


def _stream(line: Line) -> Line:
    """The members that identify the stream of a line."""
    return {name: value for name, value in line.items() if name not in _OF_LINE}


def _time_ns(line: Line) -> int:
    return times.ns_of_text(str(line.get("time") or line["date"]), UTC)
