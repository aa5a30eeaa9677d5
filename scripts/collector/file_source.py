"""The collector's source for log files. It cuts their unsent bytes into chunks, and advances their read offsets.

The collector does not parse, so a chunk may end in the middle of an entry. The server answers how many bytes of each
chunk were complete entries, and the next chunk starts there. Offsets belong to a *stream*: what a program wrote into
one file between two rotations. A stream's *label* is the path that its records get.
"""

import base64
import re
from collections.abc import Callable, Container, Mapping
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from .fields_from_path import fields_of
from .file_streams import Stream
from .parsing_advice import Advice
from .plain_or_compressed_reader import OpenFile
from .problem_reports import Reports
from .reread_handover import Handover
from .rotation import Tracker
from .source_interface import Batch, Chunk, Source, encoded
from .stream_to_file_mapping import DELETED_S
from .workload_from_pod_name import with_workload

PAUSE_S = 1.0  # idle time after which an entry is complete
# The idle time that completes an entry whose last line is unfinished: the writer's buffer may hold more of it.
MID_LINE_S = 5.0
UNFINISHED_S = 300.0  # idle time after which a line is stored without its line end
# A chunk also carries the start of its file, which tells a server the encoding and the columns. The server answers with
# a shorter *preamble*, which replaces that start in later chunks, and follows any change of the columns.
HEADER_BYTES = 8_192
HEADER_LINES = 12
LINE_COST = 16  # A line counts for at least this many bytes of a batch.
CHUNK_COST = 300  # The fields of a chunk count for this many bytes.

_LINE_BREAK = re.compile(rb"[\r\n]")


class Files(Source):
    """Reads the logs in turns, and the files of each from the oldest to the newest.

    `queries` has the query string of each pattern that does not use the general one. With the name of a Kubernetes
    `node`, the logs of pods get their workload. `advice` is told how the server reads each log, and `handover` skips
    what `--again` has stored.
    """

    def __init__(
        self,
        tracker: Tracker,
        reports: Reports,
        clock: Callable[[], float],
        *,
        follows: bool = True,
        queries: Mapping[str, str] | None = None,
        node: str | None = None,
        advice: Advice | None = None,
        handover: Handover | None = None,
    ) -> None:
        self._advice, self._handover = advice, handover
        self._queries, self._kubernetes_node = queries or {}, node
        self._tracker, self._reports, self._clock = tracker, reports, clock
        self._follows = follows
        self._drain_targets = WeakKeyDictionary[Stream, int]()  # its length when `is_drained` first saw it
        # The end offset and the `end` value of each stream's last chunk.
        self._last_chunk_ends = WeakKeyDictionary[Stream, list[Any]]()
        self._may_be_multiline = WeakSet[Stream]()  # A server has left their last line, because it may be continued.
        # The first bytes of compressed files, which cannot seek back.
        self._headers = WeakKeyDictionary[OpenFile, bytes]()
        self._first_mtimes_ns = WeakKeyDictionary[Stream, int]()  # of its file, when its start was read
        self._last_turns: dict[str, int] = {}  # when each label with a backlog was last read
        self._decompressing: OpenFile | None = None  # one at a time, which bounds the memory
        self._last_scan_s = clock()
        self._earlier_streams = WeakSet(tracker.streams)  # from the previous run
        self._flushed_streams = WeakSet(tracker.streams)

    def poll(self, *, is_sending: bool) -> None:
        self._last_scan_s = self._clock()
        self._tracker.update(is_sending=is_sending)
        if self._handover:
            self._handover.take(is_sending=is_sending)
        if self._advice:
            self._advice.judge_short_logs()

    def read(self, most_bytes: int, refused: Container[str] = ()) -> Batch | None:
        """The next batch, with at most one chunk of each file; None if there is nothing to send.

        A batch is one request, so all its files have the same query string. Those with a `refused` one are left out.
        """
        unread = self._unread()

        in_order = self._longest_waiting_first(unread)
        this_turn = max(self._last_turns.values(), default=0) + 1  # Each batch is a numbered turn.

        batch = Batch([], [])
        rereads = []
        has_new_stream = False
        room_bytes = most_bytes
        for file in in_order:
            stream = unread[file]
            if self._handover and stream in self._handover.waiting:
                continue
            if file.compression and self._decompressing in unread and self._decompressing is not file:
                continue  # another archive is half read, and switching would decompress it from its start again
            query = self._queries.get(stream.pattern, "")
            if query in refused or (batch.chunks and query != batch.query):
                continue
            if batch.chunks and stream.length - stream.offset > room_bytes:
                break  # only the first chunk of a batch may be a part of its file's backlog

            try:
                data, chunk = self._read_chunk(file, stream, most_bytes)
            except OSError as error:
                self._reports.unreadable(file.name.path, error)
                self._decompressing = None
                self._drain_targets[stream] = 0  # so that `is_drained` does not wait for it
                continue
            if data:
                batch = batch._replace(query=query)
                if self._may_be_reread(file, stream):
                    rereads.append(len(batch.chunks))
                has_new_stream = has_new_stream or stream not in self._flushed_streams
                batch.chunks.append(chunk)
                batch.position.append(stream.id)
                room_bytes -= _batch_cost(data) + len(chunk["head"]) + CHUNK_COST
                self._last_turns[stream.label] = this_turn

        # A stream that a power cut has made the state forget could not be told from a rewritten file.
        if has_new_stream:
            self._flushed_streams = WeakSet(self._tracker.streams)
        return batch._replace(rereads=rereads, has_new_input=has_new_stream) if batch.chunks else None

    def _may_be_reread(self, file: OpenFile, stream: Stream) -> bool:
        """Check whether the previous run may have sent the next bytes of a stream, and then lost its position."""
        if stream not in self._earlier_streams or (self._handover and stream in self._handover.advanced):
            return False
        return bool(file.compression) or stream.offset < file.old_bytes

    def _longest_waiting_first(self, unread: Mapping[OpenFile, Stream]) -> list[OpenFile]:
        """Return the files with unread bytes in the order in which they are to be read.

        The log that has waited longest comes first, so that a busy log cannot starve another. Within a log, the oldest
        file comes first, so `app.log.1` precedes `app.log`.
        """
        # New logs get turn 0, which puts them first. Logs with nothing to read are forgotten.
        self._last_turns = {stream.label: self._last_turns.get(stream.label, 0) for stream in unread.values()}
        return sorted(unread, key=lambda file: (self._last_turns[unread[file].label], file.mtime_ns))

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:
        """Advance each stream of a stored batch by the bytes that the server took, and apply the rest of its result.

        A batch has one chunk of bytes per stream, and `batch.position` lists the ids of these streams. The server takes
        only complete entries, so the rest of a chunk is sent again with the next one.
        """
        for stream_id, chunk, result in zip(batch.position, batch.chunks, results, strict=True):
            if not (stream := self._tracker.streams.get(stream_id)):
                continue  # its file is long gone

            # Remember what was offered, so that an incomplete last entry is not sent again while nothing changes.
            offered_bytes = _decoded_bytes(chunk["data"])
            self._last_chunk_ends[stream] = [stream.offset + offered_bytes, chunk["end"]]
            if chunk["end"] == "open" and result["taken"] < offered_bytes and _has_line_end(chunk["data"]):
                self._may_be_multiline.add(stream)
            stream.preamble = ({} if chunk.get("is_first") else stream.preamble) | result.get("preamble", {})
            stream.offset += result["taken"]
            if result["taken"]:
                # It is no longer an old file that was skipped entirely, and must not be read from its start later.
                stream.is_passed_over = False
                # If the server has split a long record, "cut" is what it needs back with the rest of that record.
                stream.cut, stream.cut_offset = result.get("cut"), stream.offset
                # In the repeated hour of autumn, the last time tells the server whether the clock was already set back.
                stream.preamble.pop("repeated_ns", None)
                if "repeated_ns" in result:
                    stream.preamble["repeated_ns"] = result["repeated_ns"]

            # "ends_history": the file's old content has reached recent records. "reading": statistics on how well the
            # lines were parsed. "refused": why the file is not text, so that it is skipped from now on.
            if result.get("ends_history"):
                stream.is_history = False
            if self._advice and "reading" in result:
                self._advice.add(stream.label, result["reading"])
            if "refused" in result:
                stream.is_refused = True
                self._reports.unreadable(stream.path, result["refused"])
            self._tracker.streams.save(stream)

    def query_for(self, batch: Batch) -> str:
        stream = self._tracker.streams.get(batch.position[0])
        return self._queries.get(stream.pattern, "") if stream else ""

    def is_drained(self) -> bool:
        """Check whether all that the files had is stored, so that a run with `--once` can end.

        Each stream's target is its length when this first saw it, or a busy file would keep the run going for ever.
        Every file must also have been assigned to a stream or skipped (`is_settled`).
        """
        missing = [
            self._drain_targets.setdefault(stream, file.text_length() if file.is_waiting_at_hole else stream.length)
            - stream.offset
            for file, stream in self._tracker.stream_of.items()
            if (stream.unsent_bytes or file.is_waiting_at_hole) and not (stream.gap or stream.is_refused)
        ]
        return max(missing, default=0) <= 0 and self._tracker.is_settled()

    def backlog_bytes(self) -> int:
        return sum(stream.unsent_bytes for stream in self._unread().values())

    def close(self) -> None:
        self._tracker.close()

    def _unread(self) -> dict[OpenFile, Stream]:
        """The files with unsent bytes. A shortened stream is left out until the next update corrects its offset."""
        return {
            file: stream for file, stream in self._tracker.stream_of.items() if stream.unsent_bytes and not stream.gap
        }

    def _read_chunk(self, file: OpenFile, stream: Stream, most_bytes: int) -> tuple[bytes, Chunk]:
        """Read the next unsent bytes of a log file. Return them raw, and wrapped in a chunk for the server.

        `stream` has the file's read position. A chunk is the JSON object in which a request carries the bytes of one
        file. Returns (b"", {}) if there is nothing new to send, or if the file was truncated meanwhile.
        """
        end_state = self._end_state(file, stream)
        # A server does not store an incomplete last entry, so those bytes stay unsent. Offer them again only once the
        # file's length or its end state ("open", "pause" or "close") differs from that of the last chunk.
        if self._last_chunk_ends.get(stream) == [stream.length, end_state]:
            return b"", {}

        header = self._header_of(file, stream, most_bytes)  # It tells the server the encoding and any column names.

        data = file.read(stream.offset, min(most_bytes, stream.length - stream.offset))
        if not self._tracker.verify(file):  # it was truncated, so `data` may belong to another stream
            return b"", {}

        # A server would leave a single line that may still be continued. Each request is saved, so spare the disk.
        would_be_left = end_state == "open" and stream in self._may_be_multiline and len(data) == stream.unsent_bytes
        if would_be_left and not _LINE_BREAK.search(data.rstrip(b"\r\n\0")):
            return b"", {}

        # Each line has a minimum cost, so many short lines can exceed the limit. Halve the data until it fits.
        while _batch_cost(data) > most_bytes:
            data = data[: len(data) // 2]
        return data, self._make_chunk(file, stream, data=data, header=header, end_state=end_state)

    def _make_chunk(self, file: OpenFile, stream: Stream, *, data: bytes, header: bytes, end_state: str) -> Chunk:
        """Wrap `data`, the bytes at the stream's offset, in a JSON object with all that a server needs to parse them.

        `header` has the first bytes of the file, and `end_state` tells whether its last entry may still grow.
        """
        if "container_id" in stream.fields:  # The container may have been renamed, so look up its name again.
            stream.fields |= fields_of(stream.label)
        fields = self._tracker.streams.fields_of(stream)

        has_more_bytes = stream.offset + len(data) < stream.length
        # "backlog" counts the unsent bytes that the file already had when it was first seen, and "is_history" says that
        # the server has found no recent record among those yet.
        chunk: Chunk = {
            "data": encoded(data),
            "head": encoded(b"".join(header.splitlines(keepends=True)[:HEADER_LINES])),
            "is_first": stream.offset == stream.start,
            "end": "limit" if has_more_bytes else end_state,
            "fields": with_workload(fields, self._kubernetes_node) if self._kubernetes_node else fields,
            "backlog": max(0, (stream.backlog_end or 0) - stream.offset),
            "is_history": stream.is_history,
        }
        if not chunk["is_first"]:
            chunk |= stream.preamble
        self._add_file_time(chunk, file, stream)
        if self._advice and self._advice.wants(stream.label):  # Ask the server how well it could parse these lines.
            chunk["wants_reading"] = True
        # If the server has split a long record, it needs its own note about that (`cut`) back with the rest. The note
        # is valid only at the offset of the split, and a switch to an incomplete copy may have moved the offset.
        if stream.cut and stream.cut_offset == stream.offset:
            chunk["cut"] = stream.cut
        return chunk

    def _header_of(self, file: OpenFile, stream: Stream, most_bytes: int) -> bytes:
        """Return a file's first bytes, from which the server learns its encoding and any column names.

        For a compressed file they are cached, because going back to its start would restart the decompression. To bound
        the memory, only one compressed file at a time (`_decompressing`) keeps its decompressor and its header, so this
        call frees those of the previous one.
        """
        text_bytes = HEADER_BYTES if file.compression else max(0, file.text_length() - stream.start)
        header = self._headers.get(file) or file.read(stream.start, min(HEADER_BYTES, most_bytes, text_bytes))
        if file.compression:
            if self._decompressing and self._decompressing is not file:
                self._decompressing.free_decompressor()
                self._headers.clear()
            self._headers[file] = header
            self._decompressing = file
        return header

    def _add_file_time(self, chunk: Chunk, file: OpenFile, stream: Stream) -> None:
        """Add the file's modification time to a chunk, where it tells the server when the lines were written.

        `changed_ns` is for a backlog, which was already there when the file was first seen. `written_ns` is for lines
        that the collector has seen arriving.
        """
        if chunk["backlog"] and _is_valid_time(stream.first_mtime_ns):
            chunk["changed_ns"] = stream.first_mtime_ns
        # What a file has at first may be a copy of old lines. Only further growth shows that a program writes to it.
        if stream.offset == 0:
            self._first_mtimes_ns.setdefault(stream, file.mtime_ns)
        has_grown = file.mtime_ns != self._first_mtimes_ns.get(stream)  # also if an earlier run has read its start
        reaches_end_of_file = chunk["end"] != "limit"
        if has_grown and not chunk["backlog"] and reaches_end_of_file and _is_valid_time(file.mtime_ns):
            chunk["written_ns"] = file.mtime_ns

    def _end_state(self, file: OpenFile, stream: Stream) -> str:
        """Return the value of a chunk's "end", which tells the server whether the file's last entry may still grow.

        The longer the file has been idle, the surer the end is. "open" means that the entry may continue, as a stack
        trace does. "pause" means that it is complete if its last line has a line break. "close" means that nothing more
        is expected, so even an unfinished line is stored.
        """
        idle_s = self._last_scan_s - file.written_s

        # An unfinished line normally gets 5 minutes. It gets only 5 seconds if the file was deleted or rotated away, or
        # if this is a run with `--once`.
        expects_more = self._follows and file.is_listed and file.name.is_matched
        close_after_s = UNFINISHED_S if expects_more else DELETED_S
        if file.compression or (idle_s >= close_after_s and not file.is_waiting_at_hole):
            return "close"
        # A file that ends in the middle of a line gets more time, because the writer's buffer may hold the rest.
        if idle_s >= MID_LINE_S:
            return "pause"
        if idle_s >= PAUSE_S and _ends_with_line_break(file, stream):
            return "pause"
        return "open"


def _is_valid_time(time_ns: int) -> bool:
    """Check whether a time can be sent to a server: it must be positive, and fit a signed 64-bit integer."""
    return 0 < time_ns < 2**63


def _ends_with_line_break(file: OpenFile, stream: Stream) -> bool:
    """Check the last two bytes of a stream for a line break, because in UTF-16 a NUL byte may follow it."""
    return b"\n" in file.read(max(0, stream.length - 2), 2)


def _has_line_end(data: str) -> bool:
    """Check whether some Base64 stands for bytes that end with a line break."""
    return b"\n" in base64.b64decode(data[-8:])[-2:]


def _decoded_bytes(data: str) -> int:
    """The length of what some Base64 stands for, in which four characters are three bytes."""
    return len(data.rstrip("=")) * 3 // 4


def _batch_cost(data: bytes) -> int:
    """Return how many bytes of a batch's size limit `data` uses up: its length, but at least LINE_COST per line."""
    return max(len(data), LINE_COST * data.count(b"\n"))
