"""Describes which part of each file or boot a request has stored, so that it can be read again after a restore.

A *range* is a pair of *places*, which are lists that compare in the order of their source:

- For a file, the key is "file STREAM". A place is an offset, and the start also has the line that names the columns.
  The end is not included.
- For the journal, the key is "journal BOOT FOLDER". A place is the monotonic time, the number and the cursor of an
  entry. The end is included.

The last item of a start is the id of the request's query string. The keys SYSLOG and FORGOTTEN stand for lines
that cannot be read again.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Any

from . import saved_streams
from .file_streams import Stream
from .journal_source import position_prefix, positions_in
from .journalctl import Cursor, cursor_in
from .known_file_streams import Catalog
from .state import State

FILE, JOURNAL = "file ", "journal "  # the prefixes of keys
SYSLOG = "syslog"
FORGOTTEN = "forgotten"  # files that have been gone for so long that the collector no longer knows them

Place = list[Any]
Ranges = dict[str, list[Place]]
_NO_RANGE: list[Place] = [[""], []]


def ranges_of(request: Mapping[str, Any], results: list[dict[str, Any]], streams: Catalog, query_id: str) -> Ranges:
    """Return what a request has stored. Call this before its source moves its position."""
    if request["source"] == "syslog":
        return {SYSLOG: _NO_RANGE}
    if request["source"] == "journal":
        return {key: [[*start, query_id], end] for key, (start, end) in _journal_ranges(request, results[0]).items()}
    if request["source"] != "files":
        return {}
    ranges: Ranges = {}
    for stream_id, result in zip(request["position"], results, strict=True):
        stream = streams.get(stream_id)
        if stream and result["taken"]:
            ranges |= range_of_file(stream, stream.offset + result["taken"], query_id)
    return ranges


def range_of_file(stream: Stream, end: int, query_id: str) -> Ranges:
    """Return the range from a stream's present offset to `end`."""
    return {FILE + stream.id: [[stream.offset, stream.preamble.get("header", ""), query_id], [end]]}


def query_id_of(start: Place) -> str:
    return str(start[-1])


def up_to_saved_positions(state: State, starts: Mapping[str, Place]) -> Ranges:
    """Return the ranges from some starts to the positions that the previous run has reached."""
    ranges = {}
    for key, start in starts.items():
        if end := _saved_place(state, key):
            ranges[key] = [start, end]
        else:
            ranges[SYSLOG if key == SYSLOG else FORGOTTEN] = _NO_RANGE
    return ranges


def _saved_place(state: State, key: str) -> Place:
    if key.startswith(FILE):
        offset = saved_streams.peek_offset(state, key.removeprefix(FILE))
        return [] if offset is None else [offset]
    if key.startswith(JOURNAL):
        boot, folder = boot_and_folder(key)
        if position := state.peek(position_prefix(folder) + boot):
            _boot, cursor, _rank = position
            return _place_of(Cursor.parse(cursor))
    return []


def boot_and_folder(key: str) -> tuple[str, str]:
    boot, _, folder = key.removeprefix(JOURNAL).partition(" ")
    return boot, folder


def without_forgotten(ranges: Ranges, is_known: Callable[[str], bool]) -> Ranges:
    """Replace the ranges of streams that are no longer known by one FORGOTTEN, so that old spans cannot grow."""
    kept = {key: places for key, places in ranges.items() if not key.startswith(FILE) or is_known(key[len(FILE) :])}
    return kept if len(kept) == len(ranges) else kept | {FORGOTTEN: _NO_RANGE}


def _journal_ranges(request: Mapping[str, Any], result: Mapping[str, Any]) -> Ranges:
    """Return the first and the last stored entry of each boot. The entries that the server has left are not stored."""
    folder, positions = positions_in(request["position"])
    left = set(result.get("left", ()))
    stored = [entry for index, entry in enumerate(request["chunks"][0]["entries"]) if index not in left]

    def cursors_of(entries: list[str]) -> list[Cursor]:
        return [cursor for entry in entries if (cursor := cursor_in(base64.b64decode(entry)))]

    # Nearly every request is of one boot, and then the entries in its middle need not be decoded.
    outermost = stored[:1] + stored[-1:]
    cursors = cursors_of(outermost)
    if len(cursors) < len(outermost) or len(positions) > 1 or len({cursor.boot for cursor in cursors}) > 1:
        cursors = cursors_of(stored)

    ranges: Ranges = {}
    for cursor in cursors:
        place = _place_of(cursor)
        start, end = ranges.get(key := f"{JOURNAL}{cursor.boot} {folder}", (place, place))
        ranges[key] = [min(start, place), max(end, place)]
    return ranges


def _place_of(cursor: Cursor) -> Place:
    return [cursor.monotonic_us, cursor.number, cursor.text]
