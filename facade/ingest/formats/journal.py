"""Joins what systemd's journal has taken apart: the pieces of a long line, and the lines of a stack trace.

Each line that a service prints is an entry of the journal, and those of other services come in between. So the lines
are first sorted by their *stream* (the process and its priority), and then into *bursts*: lines of one stream without a
pause between them. Only lines of one burst are joined.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec import Struct

from common.formats.traces import ENTRY_BYTES, EntryJoiner
from facade.ingest.formats.containers import TRACE_GAP_NS
from facade.ingest.turns import checkpoint

_STREAM = ("_STREAM_ID", "CONTAINER_ID_FULL", "_PID", "PRIORITY")  # the second is that of Docker's driver `journald`


class JoinedEntries(NamedTuple):
    """The complete values by the index of their first line, and the indexes of the lines that may still continue."""

    values: dict[int, Any]
    left: list[int]


class _Line(Struct):
    """A printed line: the indexes and texts of its pieces, and the time of the last one."""

    indexes: list[int]
    pieces: list[str]
    time_ns: int
    is_unfinished: bool


def join_entries(values: Sequence[Any], *, is_open: bool, entry_bytes: int = ENTRY_BYTES) -> JoinedEntries:
    """Join the printed lines among JSON values that belong together, and keep all other values as they are.

    If the input `is_open`, more values may follow. The lines of an entry that they might continue are then left out,
    and their indexes returned, so that they can be sent again.
    """
    complete: dict[int, Any] = {}
    bursts_by_stream: dict[str, list[list[_Line]]] = {}
    for index, value in enumerate(values):
        checkpoint()
        line = _printed_line(index, value)
        if line:
            stream = repr([*map(value.get, _STREAM)])
            _add(bursts_by_stream.setdefault(stream, []), line)
        else:
            complete[index] = value

    # The time of the last value stands for the present, so that the result depends only on the input.
    now_ns = next(filter(None, map(_time_ns, reversed(values))), 0) if bursts_by_stream else 0
    left: list[int] = []
    for bursts in bursts_by_stream.values():
        for burst in bursts:
            may_continue = is_open and burst is bursts[-1] and abs(now_ns - burst[-1].time_ns) <= TRACE_GAP_NS
            for text, indexes, may_change in _entries(burst, entry_bytes):
                if may_change and may_continue:
                    left += indexes
                    continue
                # The first line's value gets the joined text, and any member that only a later line has.
                first, *later = indexes
                entry = complete[first] = values[first]
                for index in later:
                    entry |= values[index] | entry | {"MESSAGE": text}
    return JoinedEntries(dict(sorted(complete.items())), sorted(left))


def _printed_line(index: int, value: Any) -> _Line | None:
    if not (time_ns := _time_ns(value)) or value.keys().isdisjoint(_STREAM[:2]):
        return None
    if isinstance(text := value.get("MESSAGE"), list):  # bytes, as in a line with colours
        with suppress(TypeError, ValueError):
            text = bytes(text).decode()
    if not isinstance(text, str) or not text.strip() or "\n" in text:
        return None
    is_unfinished = value.get("_LINE_BREAK") == "line-max" or value.get("CONTAINER_PARTIAL_MESSAGE") == "true"
    return _Line([index], [text], time_ns, is_unfinished)


def _time_ns(value: object) -> int:
    """The time of an entry of the journal; 0 for any other value."""
    if isinstance(value, dict) and isinstance(time_us := value.get("__REALTIME_TIMESTAMP"), str):
        with suppress(ValueError):
            return 1_000 * int(time_us)
    return 0


def _add(bursts: list[list[_Line]], line: _Line) -> None:
    if not bursts or abs(line.time_ns - bursts[-1][-1].time_ns) > TRACE_GAP_NS:
        bursts.append([line])
    elif (last := bursts[-1][-1]).is_unfinished:
        last.indexes += line.indexes
        last.pieces += line.pieces
        last.time_ns = line.time_ns
        last.is_unfinished = line.is_unfinished
    else:
        bursts[-1].append(line)


def _entries(burst: list[_Line], entry_bytes: int) -> Iterator[tuple[str, list[int], bool]]:
    """The text and the indexes of each entry, and whether a further line could change it."""
    joiner = EntryJoiner(None, entry_bytes=entry_bytes)
    start = 0
    for line in (*burst, None):  # None stands for the end, at which the joiner is flushed
        checkpoint()
        for entry in joiner.add("".join(line.pieces)) if line else joiner.flush():
            lines = burst[start : start + entry.text.count("\n") + 1]
            start += len(lines)
            indexes = [index for part in lines for index in part.indexes]
            may_change = not line or lines[-1].is_unfinished
            yield entry.text, indexes, may_change
