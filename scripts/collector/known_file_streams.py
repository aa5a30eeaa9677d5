"""Keeps all streams that the collector knows, saves them in its state, and looks them up by their first bytes.

A stream is what a program wrote into one file between two rotations. Its `prefix` is a fingerprint of its first bytes.
The lookup lets the collector recognise a renamed or copied file as a stream that it has already begun to read.
"""

import os
from bisect import bisect_left, insort
from collections.abc import Container, Iterator
from typing import Any

from . import saved_streams
from .file_streams import Gap, RangeChecksum, Stream
from .plain_or_compressed_reader import OpenFile
from .problem_reports import printable
from .site_name_from_path import site_of
from .source_interface import SERVICE
from .state import State

MAX_GONE = 2_000  # limit on the streams without a file, which may return, such as on a remounted disk
_UNNAMED_SITES = "unnamed sites"


class Catalog:
    """All known streams, indexed by id and by prefix. `labels` has the paths that their records get."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._by_id: dict[str, Stream] = {}
        self._by_prefix: list[tuple[str, str]] = []  # the prefix and the id of each, sorted
        self._indexed_prefixes: dict[Stream, str] = {}
        self.labels: set[str] = set()
        for saved in saved_streams.load(state):
            self._index(loaded_stream(saved))

        # A state without this list has sent the logs of its sites under the files' names. Rules may rely on those.
        known_sites = sorted({site.name for site in map(site_of, self.labels) if site})
        self._unnamed_sites: list[str] = state.load(_UNNAMED_SITES, known_sites)
        state.set(_UNNAMED_SITES, self._unnamed_sites)

    def __iter__(self) -> Iterator[Stream]:
        return iter(self._by_id.values())

    def get(self, stream_id: str) -> Stream | None:
        return self._by_id.get(stream_id)

    def fields_of(self, stream: Stream) -> dict[str, str]:
        """Return the fields of a stream's records. The service of a framework's log is the site, not `laravel`."""
        site = site_of(stream.label)
        if not site or site.name in self._unnamed_sites:
            return stream.fields
        return stream.fields | {SERVICE: printable(site.name)}

    def starting_like(self, file: OpenFile) -> list[Stream]:
        """Return the streams whose text begins with the same bytes as a file's, and at the same offset.

        The bytes are compared by their fingerprint, the `prefix`. Either side may have grown, so it is enough that one
        fingerprint begins with the other. The offset (`start`) is 0 unless the text follows a hole of NUL bytes, which
        a truncation can leave.
        """
        text_offset = file.first_sample().start
        prefix = file.prefix()
        ids = [*self._ids_with_longer_prefix(prefix), *self._ids_with_shorter_prefix(prefix)] if prefix else []
        return [stream for stream in map(self._by_id.__getitem__, ids) if stream.start == text_offset]

    def save(self, stream: Stream) -> None:
        """Add a stream or note that it has changed, and put it into the state."""
        self._index(stream)
        saved_streams.save(self._state, vars(stream))

    def forget_oldest(self, needed: Container[Stream | None]) -> None:
        """Forget the streams without a file that exceed MAX_GONE: first the finished ones, then the longest gone.

        Streams in `needed` and those with an unreported loss are always kept.
        """
        gone = [stream for stream in self if stream.gone_at and not stream.gap and stream not in needed]
        gone.sort(key=lambda stream: (not stream.is_finished, stream.gone_at))

        # Keep the last MAX_GONE, by which a late archive of such a stream can still be recognised.
        for stream in gone[:-MAX_GONE]:
            self._unindex(stream)
            del self._by_id[stream.id]
            saved_streams.delete(self._state, stream.id)
        self.labels = {stream.label for stream in self}

    def _ids_with_longer_prefix(self, prefix: str) -> list[str]:
        """The streams whose prefix starts with this one. No character of Latin-1 is as high as U+0100."""
        first, end = bisect_left(self._by_prefix, (prefix,)), bisect_left(self._by_prefix, (f"{prefix}\u0100",))
        return [stream_id for _, stream_id in self._by_prefix[first:end]]

    def _ids_with_shorter_prefix(self, prefix: str) -> Iterator[str]:
        """Yield the ids of the streams whose prefix is a proper prefix of `prefix`, such as "ab" for "abc".

        They sort before `prefix`, with unrelated entries between them. So this walks backwards through the sorted list,
        and at an unrelated entry jumps back to the part that it shares with `prefix`.
        """
        end = bisect_left(self._by_prefix, (prefix,))
        while end:
            earlier, stream_id = self._by_prefix[end - 1]
            if prefix.startswith(earlier):
                yield stream_id
                end -= 1
            else:
                shared = os.path.commonprefix([prefix, earlier])  # noqa: RUF071 (these are not paths)
                # With the NUL, the search ends just after any entry that equals `shared`, so that one is visited next.
                end = bisect_left(self._by_prefix, (f"{shared}\0",))

    def _index(self, stream: Stream) -> None:
        """Add a stream to the indexes, or move it in the sorted list if its prefix has changed."""
        self.labels.add(stream.label)
        if self._indexed_prefixes.get(stream) != stream.prefix:
            self._unindex(stream)
            self._by_id[stream.id], self._indexed_prefixes[stream] = stream, stream.prefix
            insort(self._by_prefix, (stream.prefix, stream.id))

    def _unindex(self, stream: Stream) -> None:
        if stream in self._indexed_prefixes:
            del self._by_prefix[bisect_left(self._by_prefix, (self._indexed_prefixes.pop(stream), stream.id))]


def loaded_stream(saved: dict[str, Any]) -> Stream:
    """Rebuild a stream from its saved attributes. JSON has turned its named tuples into lists."""
    stream = Stream(**saved)
    stream.marks = [RangeChecksum(*sample) for sample in stream.marks]
    stream.digest = RangeChecksum(*stream.digest)
    stream.gap = Gap(*stream.gap) if stream.gap else None
    return stream
