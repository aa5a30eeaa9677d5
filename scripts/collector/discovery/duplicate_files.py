"""Finds log files whose lines a program also writes to another file, so that `threefold setup` can leave them out.

For example, an `error.log` may only repeat some lines of `combined.log`. A line that is stored twice does less harm
than a missing one, so in case of doubt a file does not count as a duplicate.
"""

import os
import re
from collections.abc import Iterable, Sequence

from ...machine.files_programs_systemd import Machine

SAMPLE_BYTES = 64_000  # at the end of a file; the original must have each of these lines
SEARCHED_BYTES = 8_000_000  # at the end of a possible original
MIN_EVENTS = 5
TIME = re.compile(r"(?:\d\d(?::\d\d){2,}|\b[12]\d{9}(?=\d{3}\b|\.))(?P<milliseconds>[.,]?\d{3})?")  # or a Unix time


def find_originals(machine: Machine, files: Iterable[str]) -> dict[str, str]:
    """Map each duplicate file to another file that contains all its recent lines.

    If several files are equal, the first by name is the original.
    """
    samples = {file: last_lines(machine, file, SAMPLE_BYTES) for file in sorted(files)}
    candidates = [file for file, lines in samples.items() if is_distinctive(lines)]
    if not candidates:
        return {}

    # Search a longer tail of every file for the candidates' lines, and keep only those lines in memory.
    wanted = {line for file in candidates for line in samples[file]}
    contained_lines = {file: wanted.intersection(last_lines(machine, file, SEARCHED_BYTES)) for file in samples}

    originals: dict[str, str] = {}
    # A duplicate is never an original, or two equal files would name each other. The later name is taken first.
    for file in reversed(candidates):
        for source, lines in contained_lines.items():
            if source != file and source not in originals and lines.issuperset(samples[file]):
                originals[file] = source
                break
    return originals


def is_distinctive(lines: Sequence[str]) -> bool:
    """Check whether these lines are too specific for two programs to have written them independently.

    A banner and a health check each minute are not. This requires MIN_EVENTS lines with different times, of which each
    has milliseconds or words that no earlier line has.
    """
    event_times = set()
    seen_words = set()
    for line in lines:
        if time := TIME.search(line):
            words = re.sub(r"\d+", "", line[time.end() :])
            if time["milliseconds"] or words not in seen_words:
                event_times.add(time[0])
            seen_words.add(words)
    return len(event_times) >= MIN_EVENTS


def last_lines(machine: Machine, file: str, size: int) -> list[str]:
    """Return the complete, non-blank lines within the last `size` bytes of a file, or [] if it cannot be read."""
    try:
        with machine.path(file).open("rb") as opened:
            start = opened.seek(max(0, opened.seek(0, os.SEEK_END) - size))
            text = opened.read(size).decode(errors="replace")
    except OSError:
        return []

    # Drop the first line if the sample starts within the file, and the last one if it has no line break yet.
    if start:
        text = text.partition("\n")[2]
    return _lines(text.rpartition("\n")[0])


def _lines(text: str) -> list[str]:
    """Without blank lines and outer spaces, which the journal does not always keep."""
    return [line for line in map(str.strip, text.split("\n")) if line]
