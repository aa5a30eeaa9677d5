"""Tells the copy of a stream from another file with the same lines, by names, contents and times.

Where these leave a doubt, the file is no copy: a line that is stored twice does less harm than a lost one.
"""

import os
from collections.abc import Iterable

from .content import SAMPLE_BYTES, OpenFile
from .listing import uncompressed
from .streams import Stream

SECOND_NS = 10**9


class Relatives:
    """Finds streams by the names that their copies may have."""

    def __init__(self, streams: Iterable[Stream]) -> None:
        self._by_name: dict[str, dict[Stream, None]] = {}
        for stream in streams:
            self.add(stream)

    def add(self, stream: Stream) -> None:
        for name in _names(stream):
            self._by_name.setdefault(name, {})[stream] = None

    def remove(self, stream: Stream) -> None:
        for name in _names(stream):
            del self._by_name[name][stream]
            if not self._by_name[name]:
                del self._by_name[name]

    def of(self, file: OpenFile) -> list[Stream]:
        """The streams with the name and the start of a file; in any folder if it is in one like `olddir`."""
        family, head = file.name.family, file.head()[1].decode("latin-1")
        streams = self._by_name.get(family, {})
        if not os.path.exists(family):
            streams = streams | self._by_name.get(os.path.basename(family), {})
        return [stream for stream in streams if head.startswith(stream.head) or stream.head.startswith(head)]


def continues(file: OpenFile, stream: Stream) -> bool:
    """True if a rotated file may be the new home of a stream."""
    if not stream.is_all_in(file):
        return False
    if has_same_time(file, stream):
        return True
    if stream.gone_at and (stream.offset < SAMPLE_BYTES or file.repeats_itself()):
        return False  # a later file may start in the same way
    if not stream.identity or stream.path in (stream.family, file.name.family, file.name.path):
        return True
    # It was rotated before, and only a compression makes another copy of such a file.
    return bool(file.compression) and not stream.path.endswith(f".{file.compression}")


def replaces(file: OpenFile, stream: Stream) -> bool:
    """True if a file is a new version of a stream's own, as rsync and editors write it."""
    if stream.path != file.name.path or not stream.identity or not stream.is_all_in(file):
        return False
    is_conclusive = stream.length >= SAMPLE_BYTES or (file.length() > stream.length and not stream.gone_at)
    return stream.version == file.version or (is_conclusive and not file.repeats_itself())


def may_be_copy(file: OpenFile, original: OpenFile, stream: Stream) -> bool:
    """True if a rotated file may have been copied from the file of a stream."""
    if is_older(file, stream):
        return False
    if original.is_listed and original.name.path not in (file.name.family, uncompressed(file.name.path)):
        is_backup = file.version[1] <= original.version[1] and SAMPLE_BYTES <= file.length() < original.length()
        if original.name.is_rotated and not is_backup:
            return False
    return file.is_prefix_of(original)


def may_be_written_again(file: OpenFile, original: OpenFile) -> bool:
    """True if the original may have been truncated after this copy, and have got the same lines once more."""
    if not original.is_listed or original.name.path == uncompressed(file.name.path):
        return False
    return file.repeats_itself() or (file.length() == original.length() and _written_ns(file) < original.version[1])


def is_older(file: OpenFile, stream: Stream) -> bool:
    """True if a file was complete before a stream began. Within one tick of the clock, its creation decides."""
    return (_written_ns(file), file.created_ns) < (stream.created_ns, stream.created_ns)


def has_same_time(file: OpenFile, stream: Stream) -> bool:
    return file.version[1] <= stream.version[1] <= _written_ns(file)


def _written_ns(file: OpenFile) -> int:
    """The latest possible time of its last write. A compressor copies that time, but bzip2 only the seconds."""
    modified_ns = file.version[1]
    return modified_ns if modified_ns % SECOND_NS else modified_ns + SECOND_NS - 1


def _names(stream: Stream) -> set[str]:
    return {stream.path, stream.family, os.path.basename(stream.family)}
