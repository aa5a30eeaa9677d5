"""Says whether a file that has the bytes of a stream is a copy of it.

Equal bytes prove that if they are unique, which the times in a log make them. Two programs may well write the same
banner, or `done`. Such a file is a copy only if it takes over from a file that has lost those bytes, as in a rotation.
Where a doubt remains, the file is no copy: a line that is stored twice does less harm than a lost one.
"""

import math
import os
import re
from weakref import WeakKeyDictionary

from .content import SAMPLE_BYTES, OpenFile
from .listing import has_rotated_name, unrotated
from .streams import Stream

SECOND_NS = 10**9
PROOF_BYTES = 65_536  # of a file's start, in which its times are looked for
PROOF_LINES = 8  # with a time in whole seconds; two jobs that start in the same second may share a few
ROTATION_S = 5.0  # a rotation truncates or deletes the original within this time after copying it
SLOW_ROTATION_S = 60.0  # the same on a slow machine; a file waits so long only if it is likely to be a copy

_TIME = re.compile(rb"\d\d:\d\d:\d\d|(?<!\d)[12]\d{9}(?!\d)")  # of the day, or in seconds since 1970
_PRECISE_TIME = re.compile(rb"\d\d:\d\d:\d\d[.,](?!0+\D)\d{3}|(?<!\d)1[6-9]\d{8}\.?(?!0+\D)\d{3}")
_LINE = re.compile(rb"[^\r\n]+")
_unique_lengths = WeakKeyDictionary[OpenFile, tuple[list[int], float]]()  # with the version of the file


def is_unique(file: OpenFile, length: int) -> bool:
    """True if no two programs would write the first `length` bytes of a file independently."""
    version, unique_length = _unique_lengths.get(file, ([], math.inf))
    if version != file.version:
        unique_length = _unique_length(file)
        _unique_lengths[file] = file.version, unique_length
    return unique_length <= length


def continues(file: OpenFile, stream: Stream) -> bool:
    """True if a file is the whole copy of a stream whose own file is truncated, deleted or missing."""
    if file.length() < stream.length:
        return False
    is_proven = is_unique(file, stream.length) or has_same_time(file, stream)
    return (is_proven or _takes_over(file, stream)) and stream.agrees_with(file)


def is_short_copy(file: OpenFile, stream: Stream) -> bool:
    """True if a file is a copy of a missing stream that was made before the last bytes were written."""
    if file.length() >= stream.length or file.name.path == stream.path or not stream.agrees_with(file):
        return False
    sampled_length = stream.sampled_length(file)
    if is_unique(file, sampled_length):
        return True
    # Another log that has only got as far as the banner looks the same, so the name must say that this is a copy.
    return sampled_length == file.length() and _is_where_copies_go(file) and _takes_over(file, stream)


def rank(file: OpenFile, stream: Stream) -> tuple[int, ...]:
    """Orders the pairs of a file and a stream that it `continues`, the likeliest first.

    A deleted file leads, because it hands the stream on to the next copy. A longer stream fits fewer files, so it
    chooses earlier. Of files that are proven copies, the longest has the most. Of others, one with the
    stream's length wins, and then the one with the nearest name.
    """
    is_proven = is_unique(file, stream.length)
    return (
        not file.is_deleted(),
        not (is_proven or has_same_time(file, stream)),
        -stream.length,
        -file.length() if is_proven else file.length() != stream.length,
        file.name.path == stream.path,
        -len(os.path.commonprefix([file.name.path, stream.path])),  # noqa: RUF071 (a part of a name counts)
    )


def patience_s(file: OpenFile) -> float:
    """How long a file that repeats another, without proof, waits for the rotation that would show it to be a copy."""
    if _repeats_itself(file):
        return ROTATION_S
    is_unfinished = b"\n" not in file.read(max(0, file.length() - 2), 2)
    if is_unfinished or is_long(file) or _is_where_copies_go(file):
        return SLOW_ROTATION_S
    return ROTATION_S


def is_long(file: OpenFile) -> bool:
    """True if a file has so many different lines that another with the same ones is remarkable."""
    return file.length() - file.head()[0] >= SAMPLE_BYTES and not _repeats_itself(file)


def has_waited_for_lines(file: OpenFile) -> bool:
    """True if a plain file was empty for longer than a copy is, like an error log, whose lines are in the full log."""
    return not file.compression and file.empty_s >= ROTATION_S


def has_same_time(file: OpenFile, stream: Stream) -> bool:
    """Compressors and `cp -p` keep the time of the last write, but bzip2 only its seconds."""
    whole_seconds_ns = stream.mtime_ns // SECOND_NS * SECOND_NS
    return file.mtime_ns in (stream.mtime_ns, whole_seconds_ns) and file.length() == stream.length


def _takes_over(file: OpenFile, stream: Stream) -> bool:
    """True if a rotation, or a program like rsync, may just have put a stream into this file."""
    # A file that no pattern lists may be anything with the same header, so it must be new, and not just written to.
    made_ns = file.mtime_ns if file.name.pattern else file.created_ns or file.mtime_ns
    if stream.gone_at or made_ns < stream.mtime_ns - ROTATION_S * SECOND_NS:
        return False
    was_truncated = not stream.identity
    if file.name.path == stream.path:
        return not was_truncated and file.length() > stream.length and not _repeats_itself(file)
    if file.compression or not file.name.is_matched or unrotated(file.name.path) == stream.path:
        return True
    # Any other file that appears while one is deleted is more likely the next run of a daily job.
    return was_truncated and not has_waited_for_lines(file)


def _is_where_copies_go(file: OpenFile) -> bool:
    return bool(file.compression) or not file.name.is_matched or has_rotated_name(file.name.path)


def _unique_length(file: OpenFile) -> float:
    """The length at which the start of a file has a time with a fraction, or enough different lines with a time."""
    start = file.head()[0]
    data = file.read(start, PROOF_BYTES)
    file.release()
    timed_lines = set()
    for match in _LINE.finditer(data):
        line = match[0].replace(b"\0", b"")  # UTF-16
        if _TIME.search(line):
            timed_lines.add(line)
        if _PRECISE_TIME.search(line) or len(timed_lines) >= PROOF_LINES:
            return start + match.end()
    return math.inf


def _repeats_itself(file: OpenFile) -> bool:
    """True if most of its first and last lines are repeats, as in a log of `ok`."""
    start, head = file.head()
    tail_start = max(start + len(head), file.length() - SAMPLE_BYTES)
    lines = head.split(b"\n")[:-1] + file.read(tail_start, SAMPLE_BYTES).split(b"\n")[1:-1]
    file.release()
    return 2 * len(set(lines)) < len(lines)
