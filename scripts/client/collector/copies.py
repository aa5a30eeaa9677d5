"""Says whether a file that has the bytes of a stream is a copy of it.

Equal bytes are the same lines only if the file was copied. A job may print the same in each run, and so may another
job. `originals_of` rules these files out, and the other functions judge the pairs that remain.

Unique bytes prove a copy. In a log without times, it takes more: the file's name says that it is a copy of this log, or
it takes over from a file that has just lost those bytes, as in a rotation.
Where a doubt remains, the file is no copy: a line that is stored twice does less harm than a lost one.
"""

import os
from collections.abc import Container
from contextlib import suppress
from typing import NamedTuple

from .catalog import Catalog
from .content import PIECE_BYTES, PREFIX_BYTES, SAMPLE_BYTES, OpenFile
from .names import has_date, has_rotated_name, has_stem_of, is_named_after, is_rotated_name_of, uncompressed, unrotated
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


def originals_of(file: OpenFile, streams: Catalog) -> list[Stream]:
    """The streams of which a file may be a copy. Without any, its lines are new, whatever other files have."""
    return [stream for stream in streams.starting_like(file) if _may_be_copy(file, stream, streams.labels)]


def is_proven(file: OpenFile, stream: Stream, *, is_compared: bool = False) -> bool:
    """True if a file that agrees with a stream is its copy, whatever has become of the original.

    `is_compared` if all their common bytes are known to be equal, and not just the samples.
    """
    common_length = min(file.length(), stream.length) if is_compared else stream.sampled_length(file)
    if is_unique(file, common_length):
        return True
    may_be_later_run = _is_newer_rotated_file(file, stream)
    if may_be_later_run or not _has_rotated_name_of(file, stream) or not has_distinctive_content(file):
        return False

    # Only its name says that it is a copy. But the next generation of a log may begin with the same banner, and a job
    # may print the same each day. So its length and its time must fit, too.
    if file.length() >= stream.length:
        return is_compared and file.length() == stream.length and not _is_older(file, stream.mtime_ns)
    # It is shorter, so it may be a copy that was made before the last lines were written.
    if _is_older(file, stream.first_mtime_ns):
        return False
    if is_compared:
        return True
    is_from_rotation = file.mtime_ns <= stream.mtime_ns + SLOW_ROTATION_S * SECOND_NS
    return is_from_rotation and _is_well_sampled(file, stream)


def continues(file: OpenFile, stream: Stream) -> bool:
    """True if a file is the whole copy of a stream whose own file is truncated, deleted or missing."""
    if file.length() < stream.length:
        return False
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


def _may_be_copy(file: OpenFile, stream: Stream, labels: Container[str]) -> bool:
    """False if a file that starts like a stream is the next run of its program, or the log of another program."""
    if not file.name.pattern:
        return True  # it would never be stored as a log of its own
    is_backdated = not file.birth_ns or file.mtime_ns < file.birth_ns
    if (file.compression or is_backdated) and _has_same_time(file, stream):
        return True

    is_live = file.name.is_matched and not file.compression
    has_name_of_log = is_live and file.name.label == stream.label
    if has_name_of_log or file.name.path == stream.path:
        # The file was rewritten. Only a longer version of a unique log continues it, as rsync makes one.
        if stream.gone_at and stream.was_truncated:
            return False
        return file.length() > stream.length and is_unique(file, stream.length)

    may_be_its_archive = file.compression and not stream.is_compressed
    is_later_run = _is_newer_rotated_file(file, stream) and not may_be_its_archive
    if is_later_run or _is_other_log(file, stream, labels):
        return is_unique(file, stream.length)
    return True


def _is_newer_rotated_file(file: OpenFile, stream: Stream) -> bool:
    """True for a newer `app.log.1` if the stream is already in `app.log.2`."""
    path = file.name.path
    if file.mtime_ns <= stream.mtime_ns or path.endswith(".bak") or uncompressed(path) == stream.path:
        return False
    return has_rotated_name(stream.path) and unrotated(path) == unrotated(stream.path)


def _is_other_log(file: OpenFile, stream: Stream, labels: Container[str]) -> bool:
    """True if the name of a file says that it does not come from the log of a stream."""
    label = file.name.label
    if label.startswith((stream.label, stream.path)) or is_rotated_name_of(label, stream.label):
        return False
    if file.compression and unrotated(label) == unrotated(stream.label):
        return has_date(os.path.basename(stream.label))  # a rotation changes the number of a file, but not its date
    if label in labels or unrotated(label) in labels:
        return True
    if file.compression or file.length() < stream.length:
        return False  # a copy that is being made may not have reached its unique bytes yet
    if is_named_after(label, stream.label):
        return False
    return not (_was_just_emptied(stream) and has_distinctive_content(file))


def _was_just_emptied(stream: Stream) -> bool:
    """True if the file of a stream has just lost its bytes, as in `copytruncate`, and no next run has refilled it."""
    with suppress(OSError):
        return stream.was_truncated and not stream.gone_at and os.path.getsize(stream.path) < stream.length
    return False


def _takes_over(file: OpenFile, stream: Stream) -> bool:
    """True if a rotation may just have put a stream into this file."""
    if stream.gone_at or file.mtime_ns < stream.mtime_ns - ROTATION_S * SECOND_NS:
        return False
    if file.compression or not file.name.is_matched or _has_rotated_name_of(file, stream):
        return True
    # Any other file that appears while one is deleted is more likely the next run of a daily job.
    return stream.was_truncated and not was_empty_for_long(file)


def _has_same_time(file: OpenFile, stream: Stream) -> bool:
    """True if a file has the length and the modification time of a stream. Compressors and `cp -p` keep both."""
    return file.mtime_ns in (stream.mtime_ns, _whole_seconds(stream.mtime_ns)) and file.length() == stream.length


def _is_older(file: OpenFile, time_ns: int) -> bool:
    return file.mtime_ns < time_ns and file.mtime_ns != _whole_seconds(time_ns)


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
