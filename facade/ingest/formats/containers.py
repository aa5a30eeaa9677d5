"""Joins what a container runtime has taken apart: the pieces of a long line, and the lines of a stack trace.

Each line arrives as an object with its own time: from a CRI file, from Docker's JSON file, or from Fluent Bit.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from datetime import UTC
from itertools import repeat
from typing import Any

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
TRACE_GAP_NS = 10**9  # a crash or a stack trace is printed at once, so a later line is not part of it

_CRI = re.compile(r"(\d{4}-\d\d-\d\dT[\d:.]++(?:Z|[+-]\d\d:\d\d)) (stdout|stderr) ([PF])(?: |$)")
_PIECE = "\0piece"  # marks the pieces in a CRI file; unlike the tags of Fluent Bit, it is not stored
_OF_LINE = frozenset(("log", "message", "time", "date", "logtag", "_p", _PIECE))  # the others identify its stream

Line = dict[str, Any]


def cri_line(text: str) -> Line | None:
    """The object of a line in the format of Kubernetes' runtimes; None for any other line."""
    if not (match := _CRI.match(text)):
        return None
    line = {"log": text[match.end() :], "time": match[1], "stream": match[2]}
    return line | {_PIECE: "P"} if match[3] == "P" else line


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


class ContainerLines:
    """Takes JSON values one at a time, and yields those that are complete. Only lines of containers are changed."""

    def __init__(self, entry_bytes: int = ENTRY_BYTES) -> None:
        self._entry_bytes = entry_bytes
        self._pieces: dict[str, tuple[Line, list[str], int]] = {}  # by stream: the first piece, all texts, their length
        self._joiner = EntryJoiner(None, entry_bytes=entry_bytes)
        self._waiting: deque[Line] = deque()  # the lines in the joiner, except blank ones
        self._stream: Line | None = None  # of these lines
        self._last: tuple[Line, str] | None = None  # an ordinary line, which the joiner gets only if it may continue
        self._interleaved: list[tuple[Line, str]] = []  # lines of stdout that wait for the end of an entry of stderr
        self._interleaved_characters = self._lines_since_stderr = 0

    def add_all(self, values: list[Any]) -> list[Any]:
        """`add` each value. Usually none is a piece or continues another, so they pass as they are."""
        is_idle = not (self._pieces or self._waiting or self._interleaved or self._joiner.is_joining)
        if is_idle and set(map(type, values)) == {dict}:
            names = set[str]().union(*values)
            if not self._last and names.isdisjoint(("log", "logtag")):
                return values
            if self._are_separate(values, names):
                complete = [self._last[0], *values] if self._last else list(values)
                text = line_of(values[-1]["log"])
                self._last = None if _is_whole(text) else (complete.pop(), text)
                return complete
        return [line for value in values for line in self.add(value)]

    def _are_separate(self, lines: list[Line], names: set[str]) -> bool:
        """True if each line has a `log` that is no piece, and that neither continues nor overtakes another."""
        texts: list[Any] = list(map(dict.get, lines, repeat("log")))
        if not names.isdisjoint(("message", "msg")) or set(map(type, texts)) != {str}:
            return False
        if any("P" in map(dict.get, lines, repeat(tag)) for tag in names.intersection(("logtag", "_p", _PIECE))):
            return False
        if max(map(len, texts)) >= DOCKER_PIECE // 4 and any(map(_is_docker_piece, lines, texts)):
            return False
        if not self._last and all(map(str.startswith, texts, repeat('{"'))):
            return True
        streams = [line.get("stream") for line in ([self._last[0], *lines] if self._last else lines)]
        if "stderr" in streams and "stdout" in streams:
            return False
        return not any(map(MAY_JOIN.match, lines_of(texts), repeat(0), repeat(300)))

    def add(self, value: object) -> Iterator[object]:
        if not isinstance(value, dict) or not isinstance(text := value.get(_text_name(value)), str):
            if self._waiting or self._last:
                yield from self.pause()
            yield value
            return
        is_piece = "P" in (value.get("logtag"), value.get("_p"), value.get(_PIECE)) or _is_docker_piece(value, text)
        if not is_piece and not self._pieces:
            yield from self._add_line(value, line_of(text))
            return
        key = repr(_stream(value))
        first, texts, length = self._pieces.get(key) or (value, [], 0)
        size = len(text.encode(errors="replace"))
        if texts and length + size > (JSON_BYTES if texts[0].startswith("{") else self._entry_bytes):
            # A word that the runtime has cut moves to the next record, so that searches and masks find it.
            before, blank, word = texts[-1].rpartition(" ")
            moves_word = bool(before) and len(word) <= WORD_CHARACTERS
            if moves_word:
                texts[-1] = before + blank
            yield from self._finish(key)
            first, texts = value, [word] if moves_word and word else []
            length = len("".join(texts).encode(errors="replace"))
        texts.append(text)
        self._pieces[key] = first, texts, length + size + 1
        if not is_piece:
            first |= {tag: value[tag] for tag in ("logtag", "_p") if tag in value}
            yield from self._finish(key)
        elif len(self._pieces) > STREAMS:
            yield from self._finish(next(iter(self._pieces)))

    def pause(self) -> Iterator[Line]:
        """Yield the lines that wait for the rest of a stack trace."""
        yield from self._release()
        yield from self._end_entry()

    def end(self) -> Iterator[Line]:
        """Yield everything, also lines whose last piece is missing."""
        for key in list(self._pieces):
            yield from self._finish(key)
        yield from self.pause()

    def _finish(self, key: str) -> Iterator[Line]:
        first, texts, _ = self._pieces.pop(key)
        first.pop(_PIECE, None)
        first["log" if "log" in first else "message"] = text = "".join(texts)
        yield from self._add_line(first, line_of(text))

    def _add_line(self, line: Line, text: str) -> Iterator[Line]:
        """Let stderr overtake stdout, but only with the lines that continue its entry."""
        first = self._last[0] if self._last else self._waiting[0] if self._waiting else None
        interrupts = first and first.get("stream") == "stderr" and line.get("stream") == "stdout"
        has_room = (
            self._lines_since_stderr < INTERLEAVED_LINES and self._interleaved_characters < INTERLEAVED_CHARACTERS
        )
        if interrupts and has_room:
            self._interleaved.append((line, text))
            self._interleaved_characters += len(text) + 100
            self._lines_since_stderr += 1
            return iter(())
        return self._add_after_interleaved(line, text) if self._interleaved else self._add_in_order(line, text)

    def _add_after_interleaved(self, line: Line, text: str) -> Iterator[Line]:
        if line.get("stream") == "stderr" and not _is_whole(text):
            yield from self._add_in_order(line, text)
            if self._waiting and self._waiting[0] is not line:
                self._lines_since_stderr = 0
                return
            if not (self._waiting or self._last):  # it has ended the entry
                yield from self._release()
                return
            list(self._end_entry())  # it starts an entry, so it is taken back
        yield from self._release()
        yield from self._add_in_order(line, text)

    def _release(self) -> Iterator[Line]:
        lines, self._interleaved = self._interleaved, []
        self._interleaved_characters = self._lines_since_stderr = 0
        for line, text in lines:
            yield from self._add_in_order(line, text)

    def _end_entry(self) -> Iterator[Line]:
        if last := self._last:
            self._last = None
            yield last[0]
        yield from self._lines_of(self._joiner.flush())
        self._joiner.is_joining = False

    def _add_in_order(self, line: Line, text: str) -> Iterator[Line]:
        if _is_whole(text):
            if self._waiting or self._last:
                yield from self._end_entry()
            yield line
            return
        last, self._last = self._last, None
        is_ordinary = not MAY_JOIN.match(text, 0, 300)
        if is_ordinary and not self._waiting:
            self._last = line, text
            if last:
                yield last[0]
            return
        if last:
            yield from self._join(*last)
        yield from self._join(line, text)
        if is_ordinary and len(self._waiting) == 1 and not self._joiner.is_joining:
            self._joiner.flush()
            self._last = self._waiting.pop(), text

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


def _is_whole(text: str) -> bool:
    return text.startswith('{"') or "\n" in text


def _text_name(line: Line) -> str:
    """Fluent Bit's parser for CRI calls the text `message`. Beside a message, `log` is an ordinary field."""
    if "message" in line or "msg" in line:
        return "message" if "logtag" in line and "log" not in line else ""
    return "log"


def _is_docker_piece(line: Line, text: str) -> bool:
    is_unfinished = len(text) >= DOCKER_PIECE // 4 and "stream" in line and not text.endswith("\n")
    return is_unfinished and 0 <= len(text.encode(errors="replace")) - DOCKER_PIECE <= CUT_CHARACTER_BYTES


def _stream(line: Line) -> Line:
    return {name: value for name, value in line.items() if name not in _OF_LINE}


def _time_ns(line: Line) -> int:
    return times.ns_of_text(str(line.get("time") or line["date"]), UTC)
