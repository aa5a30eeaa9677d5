"""Detects stack traces that were stored as one record per line, and drafts a `start` expression to join them.

A *fragment* is a record that is really a continuation line of the error above it. `start` is the key of a line format
that matches the first line of each record.

A false positive would suggest a `start` that joins unrelated lines. So a record counts as a fragment only if it looks
like a stack frame, or if it lacks the timestamp that the log's other lines have and most such records directly follow
an error. This module does no I/O.
"""

import itertools
import re
from collections.abc import Sequence
from typing import NamedTuple

from common.formats.line_joiner import EntryJoiner, shows_time
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FormatDescription
from common.query.levels.log_level_from_fields import ERROR, FATAL, WARN
from common.query.levels.log_levels import level_of
from facade.analysis.log_sources.line_format_guessing import first_line_of, time_near_start
from facade.analysis.log_sources.reparse_sample_lines import SampledLine
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.dry_run import PLAIN_TEXT
from facade.ingest.parsing.format_choice import FormatChoice

FEWEST_FRAGMENTS = 5  # Fewer may be the end of one entry that a rotation or a restart has cut.
FEWEST_ERRORS = 2  # Undated lines below a single error may be there by chance.
MAJORITY = 2 / 3  # the share of lines that counts as "most"
SAME_ERROR_MS = 1_000  # The lines of one error are written within this time.
FRAME_CHARACTERS = 400  # Only this much of a line is searched for a frame.

_LOCATION = r"\.[A-Za-z]\w{0,5}(?::\d++|\(\d++\))"  # a file extension and a line number
_FRAME = re.compile(
    rf"(?:^|\t|  |#011)at \S.*(?:\)|{_LOCATION}(?::\d++)?|:line \d++)$"  # Java, JavaScript and .NET
    r'|(?:^|\s)File "[^"]++", line \d++'  # Python
    r"|:\d++:in [`'][^']*+'$"  # Ruby
    rf"|(?:^|\s)#\d++ ++\S*{_LOCATION}"  # PHP
    rf"|^ *+(?:#|\[)?\d{{1,3}}[.:)\]]? ++\S*{_LOCATION}:? \S++\("  # numbered, with the location first
    rf"|(?:^|\s)#?\d{{1,3}}[.:] \S.*\) \S*{_LOCATION}$"  # numbered, with the location last
    rf"|^\s++\S.*{_LOCATION}"  # any indented line with a source location
)
_TOKEN_PATTERNS = ("[A-Za-z]+", r"\d+", r"\s+", "[+-]")  # The last is for the sign of a zone's offset.
_LEVEL_AT_START = r"\W?(?i:trace|debug|info|notice|warn|warning|error|severe|critical|fatal)\b"


def find_fragments(lines: Sequence[SampledLine]) -> list[SampledLine]:
    """Return the sampled records that seem to be further lines of the error above them, such as its stack frames.

    `lines` has the newest first. A line that looks like a stack frame counts if it closely follows the line above it.
    Other lines below an error may be there by chance, so they need more evidence. The result is empty if there are
    fewer than FEWEST_FRAGMENTS.
    """
    frames, undated_below_errors, error_count = _possible_fragments(lines)
    if len(frames) >= FEWEST_FRAGMENTS:
        return frames + undated_below_errors

    # With few frames, most other lines without a timestamp must follow an error, and not all the same one.
    undated_count = sum(map(_is_undated_text, lines)) - sum(map(_is_undated_text, frames))
    mostly_follow_errors = len(undated_below_errors) >= MAJORITY * undated_count
    fragments = frames + undated_below_errors
    if mostly_follow_errors and error_count >= FEWEST_ERRORS and len(fragments) >= FEWEST_FRAGMENTS:
        return fragments
    return []


class _PossibleFragments(NamedTuple):
    """The lines of a sample that may continue an error.

    Attributes:
        frames: those that look like a stack frame, and closely follow the line above them.
        undated_below_errors: other lines without a timestamp that closely follow a warning or an error.
        error_count: the number of different warnings and errors that these other lines follow.
    """

    frames: list[SampledLine]
    undated_below_errors: list[SampledLine]
    error_count: int


def _possible_fragments(lines: Sequence[SampledLine]) -> _PossibleFragments:
    """Collect the lines that may continue an error. `lines` has the newest first, and the result the oldest."""
    frames = []
    undated_below_errors = []
    continued_error_ids = set()
    open_error = None  # the dated line that the current one may continue

    # Go through the lines from the oldest, each with the line above it.
    for above, line in itertools.pairwise([None, *reversed(lines)]):
        checkpoint()
        is_frame = _FRAME.search(first_line_of(line.text)[:FRAME_CHARACTERS].rstrip())
        if is_frame and above and _follows_closely(above, line):
            frames.append(line)
        elif not _is_undated_text(line):
            # This line begins a record. Only a dated warning or error can be continued by the lines below it.
            open_error = line if _has_timestamp(line) and line.level in (WARN, ERROR, FATAL) else None
        elif open_error and _follows_closely(open_error, line) and line.level in ("", WARN, ERROR, FATAL):
            # Undated text continues the error, unless a harmless level such as info shows that it stands alone.
            undated_below_errors.append(line)
            continued_error_ids.add(id(open_error))
        else:
            open_error = None
    return _PossibleFragments(frames, undated_below_errors, error_count=len(continued_error_ids))


def record_start_lines(lines: Sequence[SampledLine]) -> list[SampledLine]:
    """The lines of a sample that evidently begin a record, because they have a timestamp, a level or a format."""
    fragments = set(map(id, find_fragments(lines)))
    return [line for line in lines if id(line) not in fragments and (line.level or not _is_undated_text(line))]


def would_join_fragments(formats: FormatChoice, lines: Sequence[SampledLine], fragment_count: int) -> bool:
    """Check whether `formats` would join most lines of the split stack traces, if the sample were read from a file.

    `lines` has the newest first, and `fragment_count` of them seem to continue the line above them.
    """
    # Only the number of joined records (entries) matters, so the joiner gets no parser for timestamps.
    joiner = EntryJoiner(None, level_of=level_of, formats=formats.within(lines[0].source_fields))
    entry_count = 0
    for line in reversed(lines):
        for text in line.text.split("\n"):
            checkpoint()
            entry_count += len(joiner.add(text))
    entry_count += len(joiner.flush())
    # Each sampled record that was joined to the one above it leaves one entry fewer.
    joined_count = len(lines) - entry_count
    return joined_count >= MAJORITY * fragment_count


def guess_start_regex(record_starts: Sequence[SampledLine], fragments: Sequence[SampledLine]) -> str:
    """Return a regular expression that matches the first line of each record and no continuation line, or "".

    `record_starts` are the first lines, and `fragments` the continuation lines. Three candidates are tried: the shape
    of the first line up to the end of its timestamp, the same followed by an unindented text, and a level at the start
    of the line.
    """
    if not record_starts:
        return ""
    candidates = [_LEVEL_AT_START]
    time_match = time_near_start(record_starts[0].text)
    if time_match:
        up_to_time = _regex_for_same_shape(time_match.string[: time_match.end()])
        # This is for a logger that puts its timestamp before each line, including the indented ones.
        unindented_after_time = rf"{up_to_time}[^\w\s]* \S"
        candidates = [up_to_time, unindented_after_time, _LEVEL_AT_START]
    for start in candidates:
        line_format = CompiledFormat("draft", FormatDescription(start=start))
        if not starts_record_at_each(line_format, record_starts):
            continue
        matches_fragment = any(starts_record_at_each(line_format, [line]) for line in fragments)
        if not matches_fragment:
            return start
    return ""


def starts_record_at_each(line_format: CompiledFormat, lines: Sequence[SampledLine]) -> bool:
    """Check whether a format takes each of `lines` for the first line of a record."""
    return all(line_format.starts_record(first_line_of(line.text)) for line in lines)


def _regex_for_same_shape(text: str) -> str:
    r"""Return a regular expression for all texts that differ from `text` only in words, numbers and padding.

    For example, `[Nov 24` gives `\[[A-Za-z]+\s+\d+`.
    """
    regex_parts = []
    for token in re.findall(r"[A-Za-z]+|[0-9]+|\s+|.", text):
        matching_patterns = (pattern for pattern in _TOKEN_PATTERNS if re.fullmatch(pattern, token, re.ASCII))
        regex_parts.append(next(matching_patterns, re.escape(token)))
    return "".join(regex_parts)


def _has_timestamp(line: SampledLine) -> bool:
    """True if a line shows a time, whether or not that is readable."""
    return line.reading.has_time or shows_time(first_line_of(line.text)) or bool(time_near_start(line.text))


def _is_undated_text(line: SampledLine) -> bool:
    return line.reading.format == PLAIN_TEXT and not _has_timestamp(line)


def _follows_closely(above: SampledLine, line: SampledLine) -> bool:
    """Check whether `line` follows `above` in the same stream, such as stderr, soon enough to be the same error."""
    is_same_stream = above.stored_fields.get("stream") == line.stored_fields.get("stream")
    return is_same_stream and line.time_ms - above.time_ms <= SAME_ERROR_MS
