"""Says whether a file that has the bytes of a stream is a copy of it.

Equal bytes prove that if they are unique. If they are not, as in a log without times, it takes more: the file's name
says that it is a copy of this log, or it takes over from a file that has just lost those bytes, as in a rotation.
Where a doubt remains, the file is no copy: a line that is stored twice does less harm than a lost one.
"""

import os

from .content import PIECE_BYTES, PREFIX_BYTES, SAMPLE_BYTES, OpenFile
from .listing import has_rotated_name, rotation_form, uncompressed, unrotated
from .streams import Stream
from .uniqueness import is_remarkable, is_unique, repeats_itself

SECOND_NS = 10**9
ROTATION_S = 5.0  # a rotation truncates or deletes the original within this time after copying it
SLOW_ROTATION_S = 60.0  # the same on a slow machine; a file waits so long only if it is likely to be a copy


def is_proven(file: OpenFile, stream: Stream, *, is_compared: bool = False) -> bool:
    """True if a file that agrees with a stream is its copy, whatever has become of the original.

    `is_compared` if all their common bytes are known to be equal, and not just the samples.
    """
    common_length = min(file.length(), stream.length) if is_compared else stream.sampled_length(file)
    if is_unique(file, common_length):
        return True
    if not _is_named_after(file, stream) or not is_remarkable(file):
        return False
    # The next generation of a log may begin with the same banner, and a job may print the same each day.
    if file.length() >= stream.length:
        return is_compared and file.length() == stream.length and file.mtime_ns >= _whole_seconds(stream.mtime_ns)
    is_from_its_time = (
        _whole_seconds(stream.first_mtime_ns) <= file.mtime_ns <= stream.mtime_ns + SLOW_ROTATION_S * SECOND_NS
    )
    return is_from_its_time and (is_compared or _is_well_sampled(file, stream))


def continues(file: OpenFile, stream: Stream) -> bool:
    """True if a file is the whole copy of a stream whose own file is truncated, deleted or missing."""
    if file.length() < stream.length or not _may_be_read(file, stream):
        return False
    if stream.gone_at and not stream.identity and file.name.path == stream.path:
        return False  # the log was emptied a while ago, so a job has printed the same again
    is_copy = is_unique(file, stream.length) or _has_same_time(file, stream) or _takes_over(file, stream)
    return is_copy and stream.is_all_in(file)


def is_short_copy(file: OpenFile, stream: Stream) -> bool:
    """True if a file is a copy of a missing stream that was made before the last bytes were written."""
    if file.length() >= stream.length or file.name.path == stream.path or not stream.agrees_with(file):
        return False
    if is_proven(file, stream):
        return True
    # Another log that has only got as far as the banner looks the same, so the name must say that this is a copy.
    return _is_well_sampled(file, stream) and _is_where_copies_go(file) and _takes_over(file, stream)


def rank(file: OpenFile, stream: Stream) -> tuple[int, ...]:
    """Orders the pairs of a file and a stream that it `continues`, the likeliest first."""
    has_unique_bytes = is_unique(file, stream.length)
    return (
        not file.is_deleted(),  # it hands the stream on to the next copy
        not (has_unique_bytes or _has_same_time(file, stream)),
        -stream.length,  # a longer stream fits fewer files, so it chooses earlier
        not (file.name.pattern or rotation_form(file.name.path, stream.label)),
        -file.length() if has_unique_bytes else file.length() != stream.length,
        file.name.path == stream.path,
        -len(os.path.commonprefix([file.name.path, stream.path])),  # noqa: RUF071 (a part of a name counts)
    )


def patience_s(file: OpenFile) -> float:
    """How long a file that repeats another, without proof, waits for the rotation that would show it to be a copy."""
    if repeats_itself(file):
        return ROTATION_S
    is_unfinished = b"\n" not in file.read(max(0, file.length() - 2), 2)
    is_long = file.length() >= SAMPLE_BYTES
    return SLOW_ROTATION_S if is_unfinished or is_long or _is_where_copies_go(file) else ROTATION_S


def has_waited_for_lines(file: OpenFile) -> bool:
    """True if a plain file was empty for longer than a copy is, like an error log, whose lines are in the full log."""
    return not file.compression and file.empty_s >= ROTATION_S


def _may_be_read(file: OpenFile, stream: Stream) -> bool:
    """False if a file that no pattern lists has further bytes, which may be anything that nobody asked for."""
    if file.name.pattern or file.length() == stream.length:
        return True
    has_unique_bytes = is_unique(file, stream.length)
    # A debug log may have the same first line as this log, but then it already existed when that line was written.
    is_newer = not file.birth_ns or file.birth_ns > stream.first_mtime_ns
    if rotation_form(file.name.path, stream.label):
        return has_unique_bytes or is_newer
    return has_unique_bytes and is_newer


def _takes_over(file: OpenFile, stream: Stream) -> bool:
    """True if a rotation, or a program like rsync, may just have put a stream into this file."""
    if stream.gone_at or file.mtime_ns < stream.mtime_ns - ROTATION_S * SECOND_NS:
        return False
    was_truncated = not stream.identity
    if file.name.path == stream.path:
        is_new_version = file.length() > stream.length or file.length() >= SAMPLE_BYTES
        return is_new_version and not was_truncated and not repeats_itself(file)
    if file.compression or not file.name.is_matched or _is_named_after(file, stream):
        return True
    # Any other file that appears while one is deleted is more likely the next run of a daily job.
    return was_truncated and not has_waited_for_lines(file)


def _has_same_time(file: OpenFile, stream: Stream) -> bool:
    """Compressors and `cp -p` keep the time of the last write."""
    return file.mtime_ns in (stream.mtime_ns, _whole_seconds(stream.mtime_ns)) and file.length() == stream.length


def _is_well_sampled(file: OpenFile, stream: Stream) -> bool:
    """True if the samples of a stream cover a shorter file to its end, or reach beyond any likely banner."""
    sampled_length = stream.sampled_length(file)
    return sampled_length >= min(file.length() - PIECE_BYTES, stream.start + PREFIX_BYTES)


def _is_named_after(file: OpenFile, stream: Stream) -> bool:
    """True for `app.log.1` and `app.log.2.gz` if the stream is from `app.log`."""
    name = os.path.basename(file.name.path)
    log_names = os.path.basename(stream.label), os.path.basename(stream.path)
    return name not in log_names and (unrotated(name) in log_names or uncompressed(name) in log_names)


def _is_where_copies_go(file: OpenFile) -> bool:
    return bool(file.compression) or not file.name.is_matched or has_rotated_name(file.name.path)


def _whole_seconds(time_ns: int) -> int:
    """The time that bzip2 would give its archive."""
    return time_ns // SECOND_NS * SECOND_NS
