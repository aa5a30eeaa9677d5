"""All streams that the collector knows: saved in the state, and found by their first line."""

from collections.abc import Container, Iterator
from typing import Any

from .content import SAMPLE_BYTES, OpenFile
from .listing import unrotated
from .state import State
from .streams import Gap, Mark, Stream

MAX_GONE = 2_000  # limit on the streams without a file, which may return, such as on a remounted disk

# Release 0.4.0 refuses other members in an entry "stream ID". They are in "context ID", so it can read the state.
_MEMBERS_OF_0_4_0 = frozenset(
    {"label", "start", "head", "offset", "fields", "marks", "length", "path", "identity", "version"}
    | {"is_compressed", "is_refused", "is_finished", "gone_at"}
)


class Catalog:
    """The streams by id and by content."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._by_id: dict[str, Stream] = {}
        self._by_first_line: dict[str, dict[Stream, None]] = {}  # "" has those whose first line is unfinished
        self._first_lines: dict[Stream, str] = {}
        contexts = {context["id"]: context for context in state.load_all("context ")}
        for saved in state.load_all("stream "):
            self._index(_loaded(saved | contexts.get(saved["id"], {})))

    def __iter__(self) -> Iterator[Stream]:
        return iter(self._by_id.values())

    def get(self, stream_id: str) -> Stream | None:
        return self._by_id.get(stream_id)

    def starting_like(self, file: OpenFile) -> list[Stream]:
        """The streams that start with the same bytes as a file."""
        if first_line := _first_line(file.head()[1].decode("latin-1")):
            candidates = [*self._by_first_line.get(first_line, ()), *self._by_first_line.get("", ())]
        else:
            candidates = list(self)
        return [stream for stream in candidates if stream.starts_like(file)]

    def save(self, stream: Stream) -> None:
        """Add a stream, or note that it has changed."""
        self._index(stream)
        known = {name: value for name, value in vars(stream).items() if name in _MEMBERS_OF_0_4_0}
        context = {name: value for name, value in vars(stream).items() if name not in _MEMBERS_OF_0_4_0}
        self._state.set(f"stream {stream.id}", known | {"id": stream.id, "family": unrotated(stream.path)})
        self._state.set(f"context {stream.id}", context)

    def forget_oldest(self, needed: Container[Stream | None]) -> None:
        """Keep at most MAX_GONE streams without a file, besides the needed ones."""
        gone = [stream for stream in self if stream.gone_at and not stream.gap and stream not in needed]
        gone.sort(key=lambda stream: (not stream.is_finished, stream.gone_at))
        for stream in gone[:-MAX_GONE]:
            self._unindex(stream)
            del self._by_id[stream.id]
            self._state.set(f"stream {stream.id}", None)
            self._state.set(f"context {stream.id}", None)

    def _index(self, stream: Stream) -> None:
        self._unindex(stream)
        self._by_id[stream.id] = stream
        self._first_lines[stream] = first_line = _first_line(stream.head)
        self._by_first_line.setdefault(first_line, {})[stream] = None

    def _unindex(self, stream: Stream) -> None:
        first_line = self._first_lines.pop(stream, None)
        if first_line is not None:
            del self._by_first_line[first_line][stream]
            if not self._by_first_line[first_line]:
                del self._by_first_line[first_line]


def _loaded(saved: dict[str, Any]) -> Stream:
    saved.pop("created_ns", None)  # only 0.4.0 uses these two
    family = saved.pop("family")
    saved.setdefault("is_moved", saved["path"] != family)
    stream = Stream(**saved)
    stream.marks = [Mark(*mark) for mark in stream.marks]
    stream.gap = Gap(*stream.gap) if stream.gap else None
    return stream


def _first_line(head: str) -> str:
    """The part of a head that cannot change as its file grows; "" if the first line may still get longer."""
    line, line_end, _ = head.partition("\n")
    return line + line_end if line_end or len(line) >= SAMPLE_BYTES else ""
