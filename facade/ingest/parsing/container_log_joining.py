"""Reassembles the output of containers, from a CRI file, from Docker's JSON file, or from Fluent Bit.

Each line arrives as an object with its own time, such as `{"log": "...", "stream": "stderr", "time": "..."}`. A runtime
splits a long line into *pieces*, and a stack trace is an *entry* of several lines. This module joins both, with the
help of `multiline_joiner`. The lines that Vector has read from a file are joined in the same way.
"""

import re
from collections.abc import Hashable, Iterable, Iterator
from datetime import UTC
from itertools import repeat
from typing import Any

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from common.formats.line_joiner import are_headers, are_undated_texts
from common.formats.lines.compile_and_parse import has_start
from common.formats.multiline_errors import may_be_continued
from common.formats.overwritten_lines import has_bare_cr, split_overwritten
from common.text import times
from facade.ingest.bulk_json_helpers import samples_of
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.multiline_joiner import StreamJoiner, is_json_line
from facade.ingest.record_types import line_of

DOCKER_PIECE = 16_384  # bytes, after which Docker splits a line
CUT_CHARACTER_BYTES = 12  # by which a piece may be longer: each byte of a character that is cut becomes U+FFFD
INTERLEAVED_LINES = 20  # limit on the lines of other streams between two lines of an entry

_CRI = re.compile(r"(\d{4}-\d\d-\d\dT[\d:.]++(?:Z|[+-]\d\d:\d\d)) (stdout|stderr) ([PF])(?: |$)")
_PIECE = "\0piece"  # flags the pieces in a CRI file; unlike the tags of Fluent Bit, it is not stored
_PER_LINE_MEMBERS = frozenset(
    ("log", "message", "time", "date", "logtag", "_p", _PIECE)
)  # the others identify its stream
_USUAL_MEMBERS = _PER_LINE_MEMBERS | {"stream"}

Line = dict[str, Any]


def cri_line(text: str) -> Line | None:
    """Parse a line in the CRI format of Kubernetes, `TIME stdout F text`, into an object. Return None otherwise."""
    match = _CRI.match(text)
    if not match:
        return None
    time, stream, tag = match.groups()
    line = {"log": text[match.end() :], "time": time, "stream": stream}
    if tag == "P":  # partial, as opposed to full
        line[_PIECE] = "P"
    return line


def cri_lines(texts: list[str]) -> list[Line | None]:
    """Parse lines in the CRI format of Kubernetes, `TIME stdout F text`, into objects; None for any other line.

    The tag F means a full line, and P a piece of one. If all lines are full, splitting them at spaces gives the same
    result as `cri_line`, and is faster.
    """
    parts = list(map(str.split, texts, repeat(" "), repeat(3)))
    if set(map(len, parts)) == {4}:  # a time, a stream, a tag and a text
        stamps, streams, tags, _ = zip(*parts, strict=True)
        are_whole = set(tags) == {"F"} and set(streams) <= {"stdout", "stderr"}

        # Validate one timestamp of each notation, because the pattern treats all digits alike.
        if are_whole and all(_CRI.fullmatch(f"{stamp} stdout F") for stamp in samples_of(list(stamps))):
            return [{"log": log, "time": stamp, "stream": stream} for stamp, stream, _, log in parts]
    return list(map(cri_line, texts))


def joined(lists: Iterable[list[Any]], formats: FormatChoice = AUTOMATIC) -> Iterator[list[Any]]:
    """The same lists of values, with the lines of containers joined."""
    lines = ContainerLines(formats=formats)
    yield from map(lines.add_all, lists)
    yield lines.end()


class ContainerLines:
    """Takes JSON values, and returns those that are complete. Only lines of containers are changed."""

    def __init__(self, entry_bytes: int = LONGEST_ENTRY_BYTES, formats: FormatChoice = AUTOMATIC) -> None:
        self._formats = formats
        self._joiner = StreamJoiner[Any](_time_ns, entry_bytes, INTERLEAVED_LINES, formats.within)

    @property
    def waiting_lines(self) -> int:
        """How many of the last values a new reader needs to make the entries that have not been returned."""
        return self._joiner.waiting_lines

    def add_all(self, values: list[Any]) -> list[Any]:
        """Like calling `add` for each value, but faster in the usual case that nothing needs to be joined."""
        separate = self._count_separate(values)
        complete = self.pause() + values[:separate] if separate else []
        for value in values[separate:]:
            complete += self.add(value)
        return complete

    def add(self, value: object) -> list[Any]:
        """Take the next JSON value, and return those that are complete now."""
        text = value.get(_text_name(value)) if isinstance(value, dict) else None
        if isinstance(value, dict) and isinstance(text, str):
            stream = _stream(value)
            is_piece = _is_piece(value, text)
            if has_bare_cr(text):
                # What was logged after a progress bar becomes a line of its own, with the same members.
                name = _text_name(value)
                *earlier_texts, text = split_overwritten(text)
                for earlier in earlier_texts:
                    line = {**value, name: earlier}
                    line.pop(_PIECE, None)
                    self._joiner.add(line, stream, earlier, shares_line=True)
                value = {**value, name: text}
            self._joiner.add(value, stream, text, is_piece=is_piece)
        else:
            self._joiner.pause()
            self._joiner.add_other(value)
        return self._take_complete()

    def pause(self) -> list[Any]:
        """Return the lines that wait for the rest of their entries."""
        self._joiner.pause()
        return self._take_complete()

    def end(self) -> list[Any]:
        """Return everything, also lines whose last piece is missing."""
        self._joiner.end()
        return self._take_complete()

    def _count_separate(self, values: list[Any]) -> int:
        """Return how many leading values are certainly complete log entries, so that they can bypass the joiner.

        The *joiner* merges the lines of a stack trace, and the *pieces* into which a runtime has split a long line. It
        is slow, and usually has nothing to do. The values that are counted also end all entries that wait in it. 0 is
        always a safe answer, and is returned when in doubt.
        """
        if set(map(type, values)) != {dict} or self._joiner.has_pieces:
            return 0
        names = set[str]().union(*values)
        has_vector_lines = "source_type" in names and any(map(_is_from_vector, values))
        if names.isdisjoint(("log", "logtag")) and not has_vector_lines:  # These are not lines to join.
            return len(values)

        # Give up unless every value has only `log` as its text, and no line format says how records begin.
        texts: list[Any] = list(map(dict.get, values, repeat("log")))
        if not names.isdisjoint(("message", "msg")) or set(map(type, texts)) != {str}:
            return 0
        if self._formats.may_apply({}, values, ()) or has_start(self._formats.detected_in(values)):
            return 0

        # No line may be a piece of a longer one, and each must begin an entry.
        may_have_pieces = not names.isdisjoint(("logtag", "_p", _PIECE)) or max(map(len, texts)) >= DOCKER_PIECE // 4
        if (may_have_pieces and any(map(_is_piece, values, texts))) or not self._begin_entries(texts):
            return 0

        # The last line of each stream (such as stderr) must still go to the joiner, because a later value may continue
        # it. That is impossible if it is complete JSON, or if over INTERLEAVED_LINES other lines follow it.
        near_end = range(len(values))[-INTERLEAVED_LINES - 1 :]
        last_rows = {_stream(values[row]): row for row in near_end}.values()
        return min((row for row in last_rows if not is_json_line(line_of(texts[row]))), default=len(values))

    def _begin_entries(self, texts: list[str]) -> bool:
        """Check that each of these lines begins a new entry, and that no waiting entry can continue after them."""
        waiting = [line[_text_name(line)] for lines in self._joiner.waiting() for line in lines]

        # A waiting entry ends only after more than INTERLEAVED_LINES lines of other streams.
        if waiting and len(texts) <= INTERLEAVED_LINES:
            return False

        # Certain errors continue even in lines that look like new entries, and a line may hold several entries.
        all_text = "\n".join(waiting + texts)
        if may_be_continued(all_text) or has_bare_cr(all_text):
            return False

        # Either each line evidently starts an entry, or no line has a time or looks like part of a stack trace.
        return are_headers(texts) or are_undated_texts(waiting + texts)

    def _take_complete(self) -> list[Any]:
        """Return one JSON value for each log entry that the joiner has finished.

        An entry of several lines, such as a stack trace, becomes the object of its first line, changed in place to have
        the joined text.
        """
        values = []
        for entry in self._joiner.take():
            first_line_object = entry.sources[0]
            was_joined = entry.text is not None
            if was_joined:
                last_line_object = entry.sources[-1]
                # Fluent Bit tags an incomplete line with P for "partial", in `logtag` or `_p`. The joined line must
                # have the tag of its last piece instead. _PIECE is our own flag of that kind, and is not stored.
                first_line_object |= {tag: last_line_object[tag] for tag in ("logtag", "_p") if tag in last_line_object}
                first_line_object.pop(_PIECE, None)
                first_line_object["log" if "log" in first_line_object else "message"] = entry.text
            values.append(first_line_object)
        return values


def _text_name(line: Line) -> str:
    """Fluent Bit's parser for CRI calls the text `message`. Beside a message, `log` is an ordinary field."""
    if "message" in line or "msg" in line:
        return "message" if ("logtag" in line or _is_from_vector(line)) and "log" not in line else ""
    return "log"


def _is_from_vector(line: Line) -> bool:
    """True for a line of Vector's file source. With a `timestamp`, it is a record by itself, like any dated object."""
    return line.get("source_type") == "file" and "timestamp" not in line


def _is_piece(line: Line, text: str) -> bool:
    """True for a piece that another follows. CRI and Fluent Bit tag those with "P"."""
    return "P" in (line.get("logtag"), line.get("_p"), line.get(_PIECE)) or _is_docker_piece(line, text)


def _is_docker_piece(line: Line, text: str) -> bool:
    """True for a text of about DOCKER_PIECE bytes without a line end. A character has at most four bytes."""
    is_unfinished = len(text) >= DOCKER_PIECE // 4 and "stream" in line and not text.endswith("\n")
    return is_unfinished and 0 <= len(text.encode(errors="replace")) - DOCKER_PIECE <= CUT_CHARACTER_BYTES


def _stream(line: Line) -> Hashable:
    """What identifies the stream of a line."""
    if line.keys() <= _USUAL_MEMBERS:
        return repr(line.get("stream"))
    return repr({name: value for name, value in line.items() if name not in _PER_LINE_MEMBERS})


def _time_ns(line: Line) -> int:
    try:
        return times.ns_of_text(str(line.get("time") or line["date"]), UTC)
    except (KeyError, ValueError, OverflowError):
        return 0
