"""Says whether a file that has the bytes of a stream is a copy of it.

Equal bytes prove that if they are unique. If they are not, as in a log without times, it takes more: the file's name
says that it is a copy of this log, or it takes over from a file that has just lost those bytes, as in a rotation.
Where a doubt remains, the file is no copy: a line that is stored twice does less harm than a lost one.
"""

import os
from typing import NamedTuple

from .content import PIECE_BYTES, PREFIX_BYTES, SAMPLE_BYTES, OpenFile
from .names import has_rotated_name, has_stem_of, is_rotated_name_of
from .streams import Stream
from .uniqueness import has_distinctive_content, is_unique, repeats_itself

SECOND_NS = 10**9
ROTATION_S = 5.0  # a rotation truncates or deletes the original within this time after copying it
# On a slow machine, a rotation may take this long. A file waits so long only if it is likely to be a copy.
SLOW_ROTATION_S = 60.0


class Rank(NamedTuple):
    """Orders the pairs of a file and a stream that it `continues`. The highest is the likeliest."""

    is_deleted: bool  # a deleted file goes first, because it hands the stream on to the next copy
    is_certain: bool  # by unique bytes, or by the same time and length
    stream_length: int  # a longer stream fits fewer files, so it chooses earlier
    is_trusted: bool
    is_expected: bool  # a pattern lists the file, or its name begins like the log's name
    certain_length: int  # of certain copies, the longest has the most
    has_same_length: bool
    is_elsewhere: bool
    shared_path_length: int


def is_proven(file: OpenFile, stream: Stream, *, is_compared: bool = False) -> bool:
    """True if a file that agrees with a stream is its copy, whatever has become of the original.

    `is_compared` if all their common bytes are known to be equal, and not just the samples.
    """
    common_length = min(file.length(), stream.length) if is_compared else stream.sampled_length(file)
    if is_unique(file, common_length):
        return True
    if not _has_rotated_name_of(file, stream) or not has_distinctive_content(file):
        return False

    # Only its name says that it is a copy. But the next generation of a log may begin with the same banner, and a job
    # may print the same each day. So its length and its time must fit, too.
    if file.length() >= stream.length:
        return is_compared and file.length() == stream.length and file.mtime_ns >= _whole_seconds(stream.mtime_ns)
    # It is shorter, so it may be a copy that was made before the last lines were written.
    if file.mtime_ns < _whole_seconds(stream.first_mtime_ns):
        return False  # it is older than the stream
    if is_compared:
        return True
    is_from_rotation = file.mtime_ns <= stream.mtime_ns + SLOW_ROTATION_S * SECOND_NS
    return is_from_rotation and _is_well_sampled(file, stream)


def continues(file: OpenFile, stream: Stream) -> bool:
    """True if a file is the whole copy of a stream whose own file is truncated, deleted or missing."""
    if file.length() < stream.length:
        return False
    if stream.gone_at and stream.was_truncated and file.name.path == stream.path:
        return False  # the log was emptied a while ago, so a job has printed the same again
    has_unique_bytes = is_unique(file, stream.length)
    if not (is_trusted(file, stream) or has_unique_bytes or stream.unsent_bytes):
        return False
    is_copy = has_unique_bytes or _has_same_time(file, stream) or _takes_over(file, stream)
    return is_copy and stream.is_all_in(file)


def is_trusted(file: OpenFile, stream: Stream) -> bool:
    """True if a file may be read beyond the end of a stream. Without a pattern, it could be an unrelated log."""
    if file.name.pattern or file.length() <= stream.length:
        return True
    has_unique_bytes = is_unique(file, stream.length)
    # A debug log may have the same first line as this log, but then it already existed when that line was written.
    if not file.birth_ns or file.birth_ns > stream.first_mtime_ns:
        return has_unique_bytes or has_stem_of(file.name.path, stream.label)
    # A copy onto an older file, such as `app.log.prev`.
    return has_unique_bytes and os.path.basename(file.name.path).startswith(os.path.basename(stream.label))


def is_short_copy(file: OpenFile, stream: Stream) -> bool:
    """True if a file is a copy of a missing stream that was made before the last bytes were written."""
    if file.length() >= stream.length or file.name.path == stream.path or not stream.agrees_with(file):
        return False
    if is_proven(file, stream):
        return True
    # Another log that has only got as far as the banner looks the same, so the name must say that this is a copy.
    return _is_well_sampled(file, stream) and _looks_rotated(file) and _takes_over(file, stream)


def rank(file: OpenFile, stream: Stream) -> Rank:
    has_unique_bytes = is_unique(file, stream.length)
    return Rank(
        is_deleted=file.is_deleted(),
        is_certain=has_unique_bytes or _has_same_time(file, stream),
        stream_length=stream.length,
        is_trusted=is_trusted(file, stream),
        is_expected=bool(file.name.pattern) or has_stem_of(file.name.path, stream.label),
        certain_length=file.length() if has_unique_bytes else 0,
        has_same_length=file.length() == stream.length,
        is_elsewhere=file.name.path != stream.path,
        shared_path_length=len(os.path.commonprefix([file.name.path, stream.path])),  # noqa: RUF071 (parts of names count)
    )


def rotation_timeout_s(file: OpenFile) -> float:
    """How long a file that repeats another, without proof, waits for the rotation that would show it to be a copy."""
    if repeats_itself(file):
        return ROTATION_S
    is_unfinished = b"\n" not in file.read(max(0, file.length() - 2), 2)
    is_long = file.length() >= SAMPLE_BYTES
    return SLOW_ROTATION_S if is_unfinished or is_long or _looks_rotated(file) else ROTATION_S


def was_empty_for_long(file: OpenFile) -> bool:
    """True if a plain file was empty for longer than a copy is, like an error log, whose lines are in the full log."""
    return not file.compression and file.empty_s >= ROTATION_S


def _takes_over(file: OpenFile, stream: Stream) -> bool:
    """True if a rotation, or a program like rsync, may just have put a stream into this file."""
    if stream.gone_at or file.mtime_ns < stream.mtime_ns - ROTATION_S * SECOND_NS:
        return False
    if file.name.path == stream.path:
        is_new_version = file.length() > stream.length or file.length() >= SAMPLE_BYTES
        return is_new_version and not stream.was_truncated and not repeats_itself(file)
    if file.compression or not file.name.is_matched or _has_rotated_name_of(file, stream):
        return True
    # Any other file that appears while one is deleted is more likely the next run of a daily job.
    return stream.was_truncated and not was_empty_for_long(file)


def _has_same_time(file: OpenFile, stream: Stream) -> bool:
    """True if a file has the length and the modification time of a stream. Compressors and `cp -p` keep both."""
    return file.mtime_ns in (stream.mtime_ns, _whole_seconds(stream.mtime_ns)) and file.length() == stream.length


def _is_well_sampled(file: OpenFile, stream: Stream) -> bool:
    """True if the samples of a stream cover a shorter file to its end, or reach beyond any likely banner."""
    sampled_length = stream.sampled_length(file)
    return sampled_length >= min(file.length() - PIECE_BYTES, stream.start + PREFIX_BYTES)


def _has_rotated_name_of(file: OpenFile, stream: Stream) -> bool:
    path = file.name.path
    return path != stream.path and (is_rotated_name_of(path, stream.label) or is_rotated_name_of(path, stream.path))


def _looks_rotated(file: OpenFile) -> bool:
    """True if a file is compressed, is not matched by a pattern itself, or has a rotated name."""
    return bool(file.compression) or not file.name.is_matched or has_rotated_name(file.name.path)


def _whole_seconds(time_ns: int) -> int:
    """The time that bzip2 would give its archive."""
    return time_ns // SECOND_NS * SECOND_NS
