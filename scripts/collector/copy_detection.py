"""Decides whether a file with the same bytes as a known stream is a copy of it, or a separate log.

A stream is what a program wrote into one file between two rotations. The lines of a copy must not be stored again. But
equal bytes do not prove a copy: a job may print the same text in each run, and so may another job. `originals_of` rules
such files out, and the other functions judge the remaining pairs of a file and a stream.

Bytes are *unique* if their timestamps show that no program would write them again later. Several workers may still have
written them at the same moment, each into its own log. So unique bytes prove a copy unless `is_own_log` holds. A log
without timestamps needs other evidence: the file's name says that it is a copy of this log, or the file appears just
when the original loses those bytes, as in a rotation.

A file is *matched* if a pattern matches its path. It has a `name.pattern` if it is matched, or was before a rotation.
The *label* of a stream or a file is the path that its records get.

In case of doubt, a file does not count as a copy: a line that is stored twice does less harm than a lost one.
"""

import os
from collections.abc import Container
from contextlib import suppress
from typing import NamedTuple

from .content_uniqueness import has_distinctive_content, is_unique, repeats_itself
from .file_streams import Stream
from .known_file_streams import Catalog
from .plain_or_compressed_reader import PIECE_BYTES, PREFIX_BYTES, SAMPLE_BYTES, OpenFile
from .rotated_names import (
    has_date,
    has_rotated_name,
    has_stem_of,
    is_copy_name_of,
    is_named_after,
    is_rotated_name_of,
    uncompressed,
    unrotated,
)

SECOND_NS = 10**9
ROTATION_S = 5.0  # a rotation truncates or deletes the original within this time after copying it
# On a slow machine, a rotation may take this long. A file waits so long only if it is likely to be a copy.
SLOW_ROTATION_S = 60.0
TOGETHER_NS = SECOND_NS // 2  # Workers that log the same event have written it within this time of each other.
COPY_BYTES_PER_S = 2**20  # Making a copy takes at most a second, and another for so many bytes.


class Rank(NamedTuple):
    """Orders the pairs of a file and a stream that it `continues`. The highest is the likeliest."""

    is_no_own_log: bool  # the equal log of another worker comes last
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
    """Return the streams of which a file may be a copy. If there are none, its lines count as new."""
    return [
        stream
        for stream in streams.starting_like(file)
        if _may_be_copy(file, stream, streams.labels) and not _is_rotated_from_other_log(file, stream)
    ]


def is_own_log(file: OpenFile, stream: Stream) -> bool:
    """Check whether a program wrote this file directly as its log, so that it is not a copy despite equal content.

    For example, two workers may write the same lines to `a.log` and `b.log`. A copy differs in its name, such as
    `a.log.1`, or in its times: it was created after the stream's first lines, and was written in one go.
    """
    # No pattern asks for this file, so it was opened only as a possible copy.
    if not file.name.pattern:
        return False

    # From its creation to its last write, it took no longer than copying that many bytes would.
    is_written_in_one_go = file.mtime_ns - file.birth_ns <= (1 + file.size / COPY_BYTES_PER_S) * SECOND_NS
    if not is_named_as_copy(file, stream):
        has_times_of_copy = _is_created_later(file, stream) and is_written_in_one_go
        return not has_times_of_copy
    # The name is that of a copy. But `app.log.2` may also be a second worker's log, which grows beside `app.log`.
    is_beside_live_log = bool(file.birth_ns) and not stream.is_moved and not stream.was_truncated
    if not _is_numbered(file) or not is_beside_live_log:
        return False
    has_any_time_of_copy = _is_created_later(file, stream) or is_written_in_one_go
    return not has_any_time_of_copy


def is_named_as_copy(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file is named like a copy of the stream's log, as `app.log.1` is for `app.log`.

    Both have two names, and any pair may fit: the path on disk, and the label, which is the path that records get.
    """
    logs = [stream.label, stream.path]
    live_log = unrotated(stream.label)
    if stream.label.startswith(live_log) and file.name.label != live_log and not _is_numbered(file):
        # A stream that was first seen in `app.log.1` has that label, yet `app.log.bak` may be its copy. So try the name
        # without the rotation's suffix, too. `app.log` itself and a plain `app.log.2` hold other lines.
        logs.append(live_log)
    return any(is_copy_name_of(name, log) for name in (file.name.label, file.name.path) for log in logs)


def is_proven(file: OpenFile, stream: Stream, *, is_compared: bool = False) -> bool:
    """Check whether a file is certainly a copy of a stream, given that the samples of their content agree.

    Equal bytes are proof if they are unique, that is, have timestamps that no later run would repeat, and the file is
    not another worker's log. Without such timestamps, its name, length and modification time must all fit.
    `is_compared` says that all their common bytes are known to be equal, and not just the samples.
    """
    common_length = min(file.length(), stream.length) if is_compared else stream.sampled_length(file)
    if is_unique(file, common_length):
        return not is_own_log(file, stream)
    may_be_other_output = _is_newer_rotated_file(file, stream) or is_own_log(file, stream)
    if may_be_other_output or not _has_rotated_name_of(file, stream) or not has_distinctive_content(file):
        return False

    return _length_and_time_fit(file, stream, all_bytes_compared=is_compared)


def _length_and_time_fit(file: OpenFile, stream: Stream, *, all_bytes_compared: bool) -> bool:
    """Check whether a file has the length and the modification time that a rotated copy of a stream would have.

    The stream is the known content of a log, such as `app.log`, and the file is a possible copy, such as `app.log.1`.
    That name is not enough: the next generation of a log may begin with the same banner, and a job may print the same
    text each day. Their content is equal as far as it was compared.
    """
    # A file that is not shorter must be a complete copy: fully compared, of the same length, and not older than the
    # last write to the log.
    if file.length() >= stream.length:
        return all_bytes_compared and file.length() == stream.length and not _is_older(file, stream.mtime_ns)

    # A shorter file may have been copied before the last lines were written. But a copy is not older than the
    # modification time that the log had when the collector first saw it.
    if _is_older(file, stream.first_mtime_ns):
        return False
    if all_bytes_compared:
        return True

    # Only samples were compared, so two more signs are needed: the file was written at most SLOW_ROTATION_S after the
    # log's last write, and the samples reach the file's end or go beyond any likely banner.
    is_from_rotation = file.mtime_ns <= stream.mtime_ns + SLOW_ROTATION_S * SECOND_NS
    return is_from_rotation and _is_well_sampled(file, stream)


def continues(file: OpenFile, stream: Stream) -> bool:
    """Check whether a stream that has lost its file can be read on from this file, such as `app.log.1`.

    The file must contain all of the stream, and there must be evidence that it is a copy: unique bytes (timestamps that
    no later run would repeat), the same length and modification time, or a rotation that has just happened.
    """
    if file.length() < stream.length:
        return False
    has_unique_bytes = is_unique(file, stream.length)
    if not (is_trusted(file, stream) or has_unique_bytes or stream.unsent_bytes):
        return False  # The file may be an unrelated log, and the stream has no unsent lines to rescue from it.
    has_evidence = has_unique_bytes or _has_same_length_and_mtime(file, stream)

    # Another worker may have written the same lines at the same moment, so its log is ruled out.
    is_same_log = has_evidence and not _is_written_alongside(file, stream)
    return (is_same_log or _was_just_rotated_into(file, stream)) and stream.is_all_in(file)


def is_trusted(file: OpenFile, stream: Stream) -> bool:
    """Check whether the bytes that a file has beyond the known end of a stream may be read as part of that stream.

    That is safe if a pattern asks for the file anyway, or if it has no further bytes. Any other file may be an
    unrelated log with the same start. It needs unique bytes (timestamps that no later run would repeat), or a similar
    name.
    """
    if file.name.pattern or file.length() <= stream.length:
        return True
    has_unique_bytes = is_unique(file, stream.length)
    # A file that was created after the stream's first lines, or at an unknown time, needs one of the two signs.
    if not file.birth_ns or file.birth_ns > stream.first_mtime_ns:
        return has_unique_bytes or has_stem_of(file.name.path, stream.label)
    # An older file may be a debug log that got the same first line, so it needs both signs. That still accepts a copy
    # onto an existing file, such as `app.log.prev`.
    return has_unique_bytes and os.path.basename(file.name.path).startswith(os.path.basename(stream.label))


def is_short_copy(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file is an incomplete copy of a missing stream, made before the last bytes were written."""
    if file.length() >= stream.length or file.name.path == stream.path or not stream.agrees_with(file):
        return False
    if is_proven(file, stream):
        return True
    # There is no proof, and another log that has only printed the same banner would look alike. So the samples must
    # cover enough of the file, and both its name and its timing must be those of a rotation.
    return _is_well_sampled(file, stream) and _looks_rotated(file) and _was_just_rotated_into(file, stream)


def rank(file: OpenFile, stream: Stream) -> Rank:
    """Return a sort key for how likely it is that a stream continues in this file. Higher is likelier."""
    has_unique_bytes = is_unique(file, stream.length)
    return Rank(
        is_no_own_log=not is_own_log(file, stream),
        is_deleted=file.is_deleted(),
        is_certain=has_unique_bytes or _has_same_length_and_mtime(file, stream),
        stream_length=stream.length,
        is_trusted=is_trusted(file, stream),
        is_expected=bool(file.name.pattern) or has_stem_of(file.name.path, stream.label),
        certain_length=file.length() if has_unique_bytes else 0,
        has_same_length=file.length() == stream.length,
        is_elsewhere=file.name.path != stream.path,
        shared_path_length=len(os.path.commonprefix([file.name.path, stream.path])),  # noqa: RUF071 (parts of names count)
    )


def rotation_timeout_s(file: OpenFile, stream: Stream | None = None) -> float:
    """Return how many seconds to wait before a file that may be a copy of a stream is stored as a new log.

    A rotation first copies a log, and then truncates or deletes it. If that happens during the wait, the file was such
    a copy. Waiting delays a real log's lines, so the long wait (60 s instead of 5 s) is only for a file that looks like
    a copy: it ends in the middle of a line, is long, or has a rotated name.
    """
    # Logs that only repeat a line such as `ok` are often equal by coincidence.
    if repeats_itself(file):
        return ROTATION_S

    # Two bytes are read, because a line in UTF-16 may end with "\n\0".
    is_unfinished = b"\n" not in file.read(max(0, file.length() - 2), 2)

    # Complete, timestamped lines in a file that a program writes directly suggest a second worker's log.
    if stream and not is_unfinished and is_own_log(file, stream) and is_unique(file, file.length()):
        return ROTATION_S
    is_long = file.length() >= SAMPLE_BYTES
    return SLOW_ROTATION_S if is_unfinished or is_long or _looks_rotated(file) else ROTATION_S


def was_empty_for_long(file: OpenFile) -> bool:
    """Check whether a plain file stayed empty for longer than a copy would.

    An error log does so, although the lines that it gets later are also in the full log.
    """
    return not file.compression and file.empty_s >= ROTATION_S


def _may_be_copy(file: OpenFile, stream: Stream, labels: Container[str]) -> bool:
    """Check whether a file that starts with the same bytes as a stream could be a copy of it.

    Returns False if it is the output of the program's next run, or the log of another program or worker. Bytes are
    unique if they have timestamps that no later run would repeat. A label is the path that a log's records get, and
    `labels` has those of all known streams.
    """
    if not file.name.pattern:
        return True  # No pattern asks for it, so it can only be of use as a copy.
    if _has_preserved_time(file, stream):
        return True

    if _has_replaced_log(file, stream):
        # It is the same log only if it is a longer version with unique bytes, as after rsync. It never is if the stream
        # was truncated and then given up.
        if stream.gone_at and stream.was_truncated:
            return False
        return file.length() > stream.length and is_unique(file, stream.length)

    # If the name points to a later run or another log, only unique bytes can still show that the file is a copy.
    may_be_its_archive = file.compression and not stream.is_compressed
    is_later_run = _is_newer_rotated_file(file, stream) and not may_be_its_archive
    if is_later_run or _is_other_log(file, stream, labels):
        is_other_worker = _is_written_alongside(file, stream) and not _was_just_emptied(stream)
        return is_unique(file, stream.length) and not is_other_worker

    # A worker's log that a rotation has deleted must not wait any longer, or its archive would get a stream, too.
    is_deleted_worker_log = _is_written_alongside(file, stream) and file.is_deleted()
    return stream.was_truncated or not is_deleted_worker_log


def _has_preserved_time(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file is a copy that has kept the modification time of its log, as after gzip or `cp -p`.

    The file must also have the length of `stream`, which is the known content of that log.
    """
    # A file that was modified before its creation (`birth_ns`, or 0 if unknown) has had its time set explicitly.
    may_be_backdated = not file.birth_ns or file.mtime_ns < file.birth_ns
    if file.compression or may_be_backdated:
        return _has_same_length_and_mtime(file, stream)
    return False


def _has_replaced_log(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file now stands where the stream's own file stood, as a new `app.log` does after a rotation.

    The file either is a live log with the stream's original path (`label`), or is at the path where the stream was last
    seen (`path`), such as `app.log.1`.
    """
    # A live log is one that a program may be writing: a pattern matches its path, and it is not compressed.
    is_live = file.name.is_matched and not file.compression
    has_name_of_log = is_live and file.name.label == stream.label
    return has_name_of_log or file.name.path == stream.path


def _is_numbered(file: OpenFile) -> bool:
    """True for a matched plain `app.log.2`, whose number may be that of a rotation or of a worker."""
    return file.name.is_matched and not file.compression and file.name.path.rpartition(".")[2].isdigit()


def _is_created_later(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file was created after the first lines of a stream were written. False without a birth time."""
    # A file that was last modified before it was created has been copied here with its times, as by `scp -p`.
    is_stream_imported = not stream.is_copied and 0 < stream.first_mtime_ns < stream.created_ns
    if is_stream_imported and file.mtime_ns < file.birth_ns:
        return False  # Both came from elsewhere, so the order of their creation here says nothing.
    return file.birth_ns > stream.first_mtime_ns + TOGETHER_NS


def _is_written_alongside(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file is a separate log that got the same lines at the same time, as another worker's log does."""
    if file.compression or not is_own_log(file, stream) or _is_created_later(file, stream):
        return False
    return file.length() > stream.length or file.mtime_ns <= stream.mtime_ns + TOGETHER_NS


def _is_rotated_from_other_log(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file is the rotated copy of a different log than the stream's.

    For example, if the stream is that of `a.log`, this holds for `b.log.1` when `b.log` exists.
    """
    if not file.name.pattern:
        return False

    # Find the name that the file had before any rotation. If no pattern matches its present name, the listing has
    # already put that earlier name into its label.
    log = unrotated(file.name.label) if file.name.is_matched else file.name.label
    is_rotated = os.path.basename(log) != os.path.basename(file.name.path)
    if not is_rotated or is_named_as_copy(file, stream) or log in (stream.label, unrotated(stream.label)):
        return False
    return os.path.exists(log)


def _is_newer_rotated_file(file: OpenFile, stream: Stream) -> bool:
    """Check whether a file is a later rotation of the stream's log, such as `app.log.1` if it is in `app.log.2`."""
    path = file.name.path

    # A backup (.bak) or the archive of the stream's own file is not a later rotation, even if it is newer.
    if file.mtime_ns <= stream.mtime_ns or path.endswith(".bak") or uncompressed(path) == stream.path:
        return False
    return has_rotated_name(stream.path) and unrotated(path) == unrotated(stream.path)


def _is_other_log(file: OpenFile, stream: Stream, labels: Container[str]) -> bool:
    """Check whether the name of a file shows that it comes from a different log than the stream does.

    `labels` are the labels of all known streams. A file that has the name of one of these belongs to that log.
    """
    label = file.name.label

    # A name such as `app.log.1` or `app.1.log` points to this very log.
    if label.startswith((stream.label, stream.path)) or is_rotated_name_of(label, stream.label):
        return False
    if file.compression and unrotated(label) == unrotated(stream.label):
        # This is an archive from the same series. `app.log.1` may have become `app.log.2.gz`, but a file with a date in
        # its name keeps that date, so then it is the archive of another day.
        return has_date(os.path.basename(stream.label))
    if label in labels or unrotated(label) in labels:
        return True  # It is named after another known log.
    if file.compression or file.length() < stream.length:
        return False  # a copy that is being made may not have reached its unique bytes yet
    if is_named_after(label, stream.label):
        return False
    # The name is unrelated. The file still counts as a copy if it has appeared just when the log was truncated.
    return not (_was_just_emptied(stream) and has_distinctive_content(file))


def _was_just_emptied(stream: Stream) -> bool:
    """True if the file of a stream has just lost its bytes, as in `copytruncate`, and no next run has refilled it."""
    with suppress(OSError):
        return stream.was_truncated and not stream.gone_at and os.path.getsize(stream.path) < stream.length
    return False


def _was_just_rotated_into(file: OpenFile, stream: Stream) -> bool:
    """Check whether the timing and the name suggest that a rotation has just copied the stream into this file.

    For example, `copytruncate` copies `app.log` to `app.log.1`, and then empties `app.log`. If the lines have no
    timestamps, these circumstances are the only evidence that the file is a copy.
    """
    is_log_long_gone = bool(stream.gone_at)  # It is set only when the search for the stream's file is given up.
    predates_last_write = file.mtime_ns < stream.mtime_ns - ROTATION_S * SECOND_NS
    if is_log_long_gone or predates_last_write:
        return False

    looks_rotated = file.compression or not file.name.is_matched or _has_rotated_name_of(file, stream)
    if looks_rotated:
        # If the log was not truncated, the file could still be another worker's log with the same lines.
        return stream.was_truncated or not _is_written_alongside(file, stream)
    # The file is named like an ordinary log, such as the next run of a daily job. It counts as a copy only if the log
    # was truncated, and the file was filled at once, as copies are.
    return stream.was_truncated and not was_empty_for_long(file)


def _has_same_length_and_mtime(file: OpenFile, stream: Stream) -> bool:
    """True if a file has the length and the modification time of a stream. Compressors and `cp -p` keep both."""
    # bzip2 rounds the time down to whole seconds.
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
