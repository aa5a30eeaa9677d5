"""Decodes the requests of `threefold collect`, which hold chunks of growing files, or syslog and journal entries.

An *entry* is a line together with the lines that continue it, such as a stack trace. Each entry becomes one record. A
record that is too large for a message is not rejected, but split into *parts* (see `encoding.record_splitting`).

The last entry of a chunk may be unfinished, so the chunk is cut before it, and the collector sends the rest again. The
cut and the keys of the records depend only on the request, so every facade treats a retry in the same way. The first
bytes of the file come with each chunk (`FileChunk.head`), because they reveal its encoding and any CSV columns. The
result has a `Preamble`, which shortens those bytes for the later chunks, and tells them of a change of the columns.

*Backlog* is what a file already contained when the collector opened it. *History* is the backlog before the first
recent record. A record is rejected for its age only if it is history (see `encoding.old_or_missing_timestamps`).
"""

import hashlib
import itertools
import math
import re
import time
from bisect import bisect, bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from itertools import accumulate, chain
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import RequestError, TooLargeError
from common.formats.bytes_to_lines import lines_within, may_end_lines_with_cr, text_lines
from common.formats.entry_parts import PART
from common.formats.line_joiner import DOTNET_INDENT, ENTRY_BYTES, FLAT_LINES, LogEntry, is_header_by_format
from common.formats.line_prefixes import Hosts, certain_host
from common.formats.line_prefixes import names_in as names_in_prefix
from common.formats.lines.builtin import iis
from common.formats.lines.compile_and_parse import CompiledFormat, has_start
from common.formats.multiline_errors import may_be_continued
from common.formats.timestamps import EARLIEST_NS, Timestamps
from common.security.tokens import mask_printed
from common.text.bytes_to_text import UTF_8, encoding_of, guessed_characters, recoded, whole_characters
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.message_maker import StorableTimes
from facade.ingest.encoding.old_or_missing_timestamps import ChunkDater
from facade.ingest.encoding.record_splitting import CutRecord, Divider, word_end
from facade.ingest.filters.masking import Masker
from facade.ingest.filters.secret_detection.open_private_key import KEY_MARKER, OPEN_KEY_BYTES, open_key_start
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.ambiguous_times import TimeSettler
from facade.ingest.parsing.container_log_joining import DOCKER_PIECE, INTERLEAVED_LINES
from facade.ingest.parsing.csv_and_tsv import TITLE_LINES
from facade.ingest.parsing.fast_parsing_by_offsets import LineSlicer
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.format_from_source_name import names_in
from facade.ingest.parsing.format_suggestion import SAMPLED_RECORDS, SampleReading, reading_of
from facade.ingest.parsing.indented_json import is_json_document
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.logfile import LineCounts, LogFile
from facade.ingest.parsing.misdecoded_lines import with_encoding_notes
from facade.ingest.parsing.record_text_parser import LineReader, SlicedLine
from facade.ingest.parsing.systemd_journal_multiline import join_entries
from facade.ingest.parsing.wrong_time_zone_detection import depends_on_zone, with_zone_notes
from facade.ingest.protocols.collector_receipts import ReceiptCheck
from facade.ingest.record_types import DecodedBatch, Item, LogRecord, ParsedBatch, gathered
from facade.ingest.resent_parts import end_of_whole_entries
from facade.json_nesting import check_nesting

BODY_BYTES = 2_097_152  # a request is decoded in one step
STEP_LINES = 250  # So many lines are parsed between two checkpoints.
LAST_LINES = 8  # the last entry usually starts among these
LOOKAHEAD_BYTES = 16_384  # So much is left after the cut of a line, so that a pattern can match all of a masked value.
KEY_TIME = 12  # A request's key begins with so many characters of a time, which make the keys ascend.
ZONE_BYTES = 65_536  # This much of a chunk is searched for a time without an offset.
MAX_SAMPLED = 4_000  # limit on the sampled records of a request; trying all formats takes about 0.3 ms for each
CACHED_FILE_STARTS = 64  # The size of the caches for the starts of files, which each chunk repeats.
SETTLED_HEAD_BYTES = 4_096  # After so many bytes of a file, further lines reveal nothing about how to read it.
COLLECTOR_HOST, PATH = "collector.host", "log.file.path"  # fields that the collector adds

_KEY = "^[0-9a-f]{32,64}$"  # of a request
_HEX_00_TO_FF = [f"{number:02x}" for number in range(256)]  # of the number in a key
_TABLE_NAME = re.compile(r"(?i)\.[ct]sv\b[^/]*$")
_JSON_NAME = re.compile(r"(?i)\.(?:nd)?jsonl?\b[^/]*$")
_SYSLOG_NAME = re.compile(
    r"/var/log/(?:r?syslog|syslog-ng|remote|hosts)/"
    r"|(?:/(?:syslog|messages|r?syslog\.log|remote\.log)"
    r"|/var/log/(?:auth|cron|daemon|debug|kern|local\d|mail|maillog|secure|user)(?:\.(?:log|info|warn|err))?)"
    r"(?:[.-]\d[\d-]*+)?(?:\.(?:gz|bz2|xz|zst))?$"  # a rotated copy
)
_CONTAINER = (b'{"log":"', b'"logtag":"', b'"_p":"', b" stdout ", b" stderr ")
# A piece of a container's long line, or an indented line.
_CONTINUED = re.compile(rb'"(?:log":"[ \\]|(?<!\\n"),"stream":|P")| std(?:out|err) (?:P|F \s)')
_JSON_LINE = re.compile(  # by itself, or from Docker or CRI
    rb'\{"(?!log":|date":)|\{"log":"\{\\"|\d{4}-\d\d-\d\dT[\d:.]{8,18}(?:Z|[+-]\d\d:\d\d) std(?:out|err) F \{"'
)
_PIECE = re.compile(rb'P(?:(?<="P)"|(?<= std... P))')  # the tag of Fluent Bit or CRI

Base64 = Annotated[bytes, Meta(extra_json_schema={"format": "byte"})]


class FileChunk(Struct, frozen=True):
    """Consecutive bytes of a file, or entries that are complete."""

    data: Annotated[Base64, Meta(description="Bytes of a file, from the start of an entry")] = b""
    head: Annotated[Base64, Meta(description="The start of the file, for its encoding and its columns")] = b""
    header: Annotated[str, Meta(description="The latest line before the data that names the file's columns")] = ""
    is_first: Annotated[bool, Meta(description="The data is the start of the file")] = True
    end: Annotated[
        Literal["open", "limit", "pause", "close"],
        Meta(
            description="open: the last entry is left. limit: the same, unless it is the only one. "
            "pause: only a line without an end is left. close: all is taken."
        ),
    ] = "close"
    entries: Annotated[tuple[Base64, ...], Meta(description="Messages of syslog, or JSON objects")] = ()
    fields: Annotated[dict[str, str], Meta(description="Fields of each record", max_length=32)] = {}
    backlog: Annotated[
        int,
        Meta(
            ge=0,
            le=2**53,
            description="Number of its first bytes or entries that were not seen arriving; by default all. "
            "These keep any time that can be stored.",
        ),
    ] = BODY_BYTES
    is_history: Annotated[
        bool, Meta(description="No result has had ends_history, so backlog that is older than retention is rejected")
    ] = True
    cut: CutRecord | UnsetType = UNSET  # from the result of the file's previous chunk
    changed_ns: Annotated[
        int,
        Meta(
            ge=0,
            le=2**63 - 1,
            description="When the backlog's last line was written, in nanoseconds since 1970; 0 if that is unknown. "
            "Undated backlog gets this time.",
        ),
    ] = 0
    wants_reading: Annotated[bool, Meta(description="The result should say how a sample of the data was read")] = False
    written_ns: Annotated[
        int,
        Meta(
            ge=0,
            le=2**63 - 1,
            description="If the data was seen arriving: when its last line was written, in nanoseconds since 1970. "
            "With it, /v1/sources notices a wrong time zone.",
        ),
    ] = 0
    repeated_ns: Annotated[int, Meta(ge=0, le=2**63 - 1, description="From the result of the previous chunk")] = 0


class LostRequests(Struct, frozen=True):
    """Requests that the collector may have forgotten in a power cut. Lines that they have stored are left out."""

    key: Annotated[
        str, Meta(pattern=_KEY, description="Of the first. Adding 1 to its first 12 digits gives that of the next.")
    ]
    width: Annotated[int, Meta(ge=1, le=32_768, description="None of them had more lines")]
    chunks: Annotated[list[int], Meta(max_length=10_000, description="Indexes of the chunks that may repeat them")]
    matched: Annotated[str, Meta(pattern=r"^[0-9a-f]{0,32768}$", description="From the previous response")] = ""


class CollectRequest(Struct, frozen=True):
    """The body of `POST /v1/collect`."""

    key: Annotated[str, Meta(pattern=_KEY, description="Unguessable; once it has stored records, only for a repeat")]
    chunks: Annotated[list[FileChunk], Meta(max_length=10_000)]
    lost: LostRequests | UnsetType = UNSET
    check: ReceiptCheck | UnsetType = UNSET


class Preamble(Struct, omit_defaults=True):
    """Members that all later chunks of the file should have, until a result changes them."""

    head: Annotated[Base64, Meta(description="Only what matters of the start of the file")] = b""
    header: Annotated[str, Meta(description="The latest line that names the file's columns")] = ""


class ChunkResult(Struct):
    """What became of a chunk."""

    taken: Annotated[int, Meta(description="Number of bytes of its data that need not be sent again")] = 0
    left: Annotated[list[int], Meta(description="Indexes of its entries that must be sent again")] | UnsetType = UNSET
    refused: Annotated[str, Meta(description="Why the whole file is not a log")] | UnsetType = UNSET
    rejected: Annotated[int, Meta(description="Number of rejected records, if any")] | UnsetType = UNSET
    message: Annotated[str, Meta(description="Why the first of them was rejected")] | UnsetType = UNSET
    ends_history: Annotated[bool, Meta(description="It has a recent record, so no history follows")] | UnsetType = UNSET
    cut: CutRecord | UnsetType = UNSET  # if its last record continues in the next chunk
    preamble: Preamble | UnsetType = UNSET  # if it has changed
    reading: SampleReading | UnsetType = UNSET  # if the chunk wants it
    repeated_ns: Annotated[int, Meta(description="Its last time, if that is in a repeated hour")] | UnsetType = UNSET


class ChunkSection(NamedTuple):
    """The decoded records of a chunk's entries or data, and what the pipeline needs to know about their source.

    Attributes:
        records: they have their keys, so a key does not depend on masks or drop queries.
        fields: their shared fields.
        hosts: the machines that their prefixes may name.
        header_format, sliced: see LineReader.
        settled: corrects the years and the repeated hour of the parsed records.
        sampled: passes on the parsed records, and describes a sample of them if the collector has asked for that.
            It also notes a wrong zone in them.
        dater: decides about their old times.
        divided: divides them into parts, whose numbers may continue those of the previous chunk.
    """

    records: Iterator[LogRecord | DecodedBatch]
    fields: Mapping[str, str]
    hosts: Hosts
    header_format: CompiledFormat | None
    sliced: Mapping[str, SlicedLine]
    settled: Callable[[Iterator[ParsedBatch]], Iterator[ParsedBatch]]
    sampled: Callable[[Iterator[ParsedBatch]], Iterator[ParsedBatch]]
    dater: ChunkDater
    divided: Callable[[Iterator[ParsedBatch], Divider], Iterator[ParsedBatch]]


class ChunkReader:
    """Reads one request; raises RequestError. `results` has an item for each chunk when all records have been taken.

    Args:
        body: a CollectRequest.
        timestamps: reads times without an offset or a year.
        defaults: fields for the records that lack them.
        since_ns: backlog from before this time is left out.
        formats: chooses the line format of each record.
        codec: the result of `codec_of_lines`, if the source names its encoding.
    """

    def __init__(
        self,
        body: bytes,
        timestamps: Timestamps,
        defaults: Mapping[str, Any],
        since_ns: int = 0,
        formats: FormatChoice = AUTOMATIC,
        *,
        codec: str = "",
    ) -> None:
        """Decode the request, and prepare the sequence of idempotency keys for its records."""
        if len(body) > BODY_BYTES:
            raise TooLargeError(f"the body has over {BODY_BYTES} bytes, which is the limit")
        try:
            request = msgspec.json.decode(check_nesting(body), type=CollectRequest)
        except (msgspec.DecodeError, ValueError) as error:
            raise RequestError(f"only `threefold collect` uses this path; post files to /v1/ingest: {error}") from error

        self._chunks = request.chunks
        self.lost = request.lost
        timestamps.note_ambiguous_minutes()  # The first lines are parsed before a section's `TimeSettler` exists.
        self._timestamps = timestamps
        self._defaults = defaults
        self._since_ns = since_ns
        self._codec = codec
        self.check = request.check
        self._inference = Inference(timestamps, has_batches=False, may_be_shipped=False, formats=formats)

        self._keys = record_keys(request.key)
        self.results: list[ChunkResult] = []
        self._sampled_records = 0
        self._ends: list[int] = []  # the number of records up to the end of each chunk

    @property
    def chunk_index(self) -> int:
        """The index of the chunk whose records are being taken."""
        return len(self.results) - 1

    def sections(self, storable: StorableTimes, maskers: Sequence[Masker], most_fields: int) -> Iterator[ChunkSection]:
        """The records of all chunks. The caller must finish each section before it takes the next one.

        `maskers` only say where a line may be cut. `most_fields` is the limit on the fields of a message.
        """
        for chunk in map(_without_admin_token, self._chunks):
            checkpoint()
            result = ChunkResult()
            self.results.append(result)
            self._ends.append(self._ends[-1] if self._ends else 0)
            yield from self._chunk_sections(chunk, result, storable, maskers, most_fields)

    def reject(self, index: int, reason: str) -> None:
        """Count a record that is not stored in the result of its chunk."""
        result = self.results[bisect(self._ends, index)]
        result.rejected = (result.rejected or 0) + 1
        result.message = result.message or reason

    def _chunk_sections(
        self,
        chunk: FileChunk,
        result: ChunkResult,
        storable: StorableTimes,
        maskers: Sequence[Masker],
        most_fields: int,
    ) -> Iterator[ChunkSection]:
        """Decode one chunk, and yield its records as *sections*, each with what later steps must know of its source.

        There is one section for the chunk's `entries` (from syslog or the journal) and one for its file `data`, if it
        has these. `result` is the answer to the collector, and is filled in as the caller consumes the sections.

        *Backlog* is what the file already contained when the collector opened it.
        """
        hosts = self._collector_hosts()
        if chunk.entries:
            entries, backlog_entries = self._decode_entries(chunk, result)
            items = with_encoding_notes(
                entries, set() if self._codec else guessed_characters(b"\n".join(chunk.entries))
            )
            yield from self._yield_section(chunk, result, storable, hosts, items, backlog_records=backlog_entries)

        if chunk.data:
            inference = self._inference
            slicer = LineSlicer(inference.timestamps, most_fields, self._defaults, inference.formats, chunk.fields)
            try:
                file = _GrowingFile(chunk, inference, slicer, self._codec)
            except RequestError as error:  # only this file is refused, not the other chunks of the request
                result.refused = str(error)
                return

            # Take only the complete entries, and find how many of their records are backlog.
            result.taken = file.complete_bytes(maskers)
            file.show_hosts(hosts)
            backlog_end = file.backlog_end(result.taken)
            # Counting means parsing twice, which is not needed if all records are backlog.
            backlog_records = math.inf if backlog_end == result.taken else file.count_records(backlog_end)
            items = file.continued(file.records(chunk.data[: result.taken], backlog_end))
            if file.is_read_as_utf8:
                items = with_encoding_notes(items, guessed_characters(chunk.data[: result.taken]))
            yield from self._yield_section(
                chunk, result, storable, hosts, items, backlog_records=backlog_records, file=file
            )
            if chunk.head:
                result.preamble = file.preamble(result.taken)

    def _collector_hosts(self) -> Hosts:
        """Return the collector's host with and without its domain, so that either is recognised in a syslog prefix."""
        hosts = Hosts()
        collector_host = str(self._defaults.get(COLLECTOR_HOST, ""))
        if collector_host:
            hosts.names |= {collector_host, collector_host.partition(".")[0]}
        return hosts

    def _yield_section(
        self,
        chunk: FileChunk,
        result: ChunkResult,
        storable: StorableTimes,
        hosts: Hosts,
        items: Iterable[Item],
        *,
        backlog_records: float,
        file: "_GrowingFile | None" = None,
    ) -> Iterator[ChunkSection]:
        """Yield the one section of a chunk's `items`, and afterwards note in `result` whether the history has ended.

        The first `backlog_records` were written before the collector began to watch. *History* is that backlog up to
        the first recent record, and only history may be rejected as too old. `file` is None for syslog and the journal.
        """
        # Undated backlog gets about the file's modification time. 0 means the time of arrival.
        guessed_ns = _time_of_undated(chunk, result.taken)
        dater = ChunkDater(
            storable, backlog_records, is_history=chunk.is_history, since_ns=self._since_ns, guessed_ns=guessed_ns
        )
        records = self._assign_keys(items, chunk.fields)
        header_format = file.header_format() if file else None
        sliced = file.slicer.sliced if file else {}
        diagnostics_step = partial(self._collect_diagnostics, chunk, result, storable.stop)
        split_step = partial(self._split_into_parts, file, result)
        settler = TimeSettler(self._timestamps, chunk.repeated_ns)
        settle_step = partial(settler.settled, written_ns=_last_write_ns(chunk), reaches_end=chunk.end != "limit")
        yield ChunkSection(
            records, chunk.fields, hosts, header_format, sliced, settle_step, diagnostics_step, dater, split_step
        )
        result.repeated_ns = settler.last_repeated_ns or UNSET

        # The caller has consumed the section by now, so the dater knows whether the history has ended in it.
        began_in_history = backlog_records and chunk.is_history
        if began_in_history and not dater.is_history:
            result.ends_history = True

    def _decode_entries(self, chunk: FileChunk, result: ChunkResult) -> tuple[list[Item], int]:
        """Decode a chunk's syslog messages or journal entries. Return the items, and how many records are backlog.

        Backlog was written before the collector began to watch. Journal entries that belong together, such as the lines
        of a stack trace, are joined. Those that a later entry may still continue are not returned, but listed in
        `result.left`, so that the collector sends them again.
        """
        texts = []
        objects = []  # None for an entry that is not a JSON object
        for entry in chunk.entries:
            checkpoint()
            in_utf8 = recoded(entry, self._codec) if self._codec else entry
            text = "\n".join(lines_within(in_utf8.rstrip(b"\0\r\n"), verbatim=True))
            json_value = json_in(text)
            texts.append(text)
            objects.append(json_value if isinstance(json_value, dict) else None)

        # Join the journal's entries. `joined.values` has the complete ones, by the index of their first line.
        joined = join_entries(
            objects, is_open=chunk.end == "open", entry_bytes=BODY_BYTES, formats=self._inference.formats
        )
        result.left = joined.left or UNSET

        # Make a record of each: of the object if the entry is JSON, and otherwise of its text.
        items: list[Item] = []
        for index, json_value in joined.values.items():
            checkpoint()
            if json_value is not None:
                items.append(self._inference.of_object(json_value))
            elif texts[index].strip():
                items += self._inference.of_entries([LogEntry(texts[index])])
            else:
                items.append(None)  # a blank line

        # The first `chunk.backlog` entries are backlog. Count the records that begin among those.
        indexes_of_records = (index for index, item in zip(joined.values, items, strict=True) if item)
        return items, sum(1 for index in indexes_of_records if index < chunk.backlog)

    def _collect_diagnostics(
        self, chunk: FileChunk, result: ChunkResult, future_ns: int, batches: Iterator[ParsedBatch]
    ) -> Iterator[ParsedBatch]:
        """Pass the parsed batches through, and collect diagnostics if the collector has asked for them.

        Records whose time zone seems wrong get a note. `result.reading` describes how an evenly spaced sample of the
        first records was parsed, and counts times from `future_ns` on as being in the future.
        """
        # The collector gives `written_ns` for lines that it saw arriving. Their times should be close to it.
        if chunk.written_ns:
            zone = self._inference.timestamps.zone
            batches = with_zone_notes(batches, chunk.written_ns, zone, partial(self._has_local_times, chunk))
        if not chunk.wants_reading or self._sampled_records >= MAX_SAMPLED:  # counted over the whole request
            yield from batches
            return

        # Collect ten times the sample's size, so that a banner at the start of the file cannot dominate it.
        candidates: list[LogRecord] = []
        for batch in batches:
            candidates += itertools.islice(batch.records(), 10 * SAMPLED_RECORDS - len(candidates))
            yield batch
        if candidates:
            count = min(len(candidates), SAMPLED_RECORDS)
            self._sampled_records += count

            # Pick `count` evenly spaced records.
            sample = [candidates[index * len(candidates) // count] for index in range(count)]
            names = names_in([chunk.fields])
            inference = self._inference
            result.reading = reading_of(sample, names, inference.formats.catalog, inference.timestamps, future_ns)

    def _has_local_times(self, chunk: FileChunk) -> bool:
        lines = chunk.data[:ZONE_BYTES].decode(errors="replace").split("\n")[:SAMPLED_RECORDS]
        fields = {**self._defaults, **chunk.fields}
        return any(depends_on_zone(line, fields, self._inference.formats) for line in lines)

    def _split_into_parts(
        self, file: "_GrowingFile | None", result: ChunkResult, batches: Iterator[ParsedBatch], divider: Divider
    ) -> Iterator[ParsedBatch]:
        """Yield the current chunk's batches, with oversized records split into parts.

        `_ends` has the running total of parts at the end of each chunk. From it, `reject` finds the chunk to which a
        rejected message belongs.
        """
        for batch in file.divided(batches, divider, result) if file else divider.divided(batches):
            self._ends[-1] += len(batch.texts)
            yield batch

    def _assign_keys(self, items: Iterable[Item], fields: Mapping[str, str]) -> Iterator[LogRecord | DecodedBatch]:
        """Give each record the next idempotency key and the chunk's shared fields, and leave out the other items."""
        for item in items:
            if isinstance(item, LogRecord):
                item.key = next(self._keys)
                item.shared = fields
                yield item
            elif isinstance(item, DecodedBatch):
                item.keys = list(itertools.islice(self._keys, len(item.texts)))
                item.shared = fields
                yield item
            else:
                next(self._keys)  # A blank entry counts too. All facades must number a repeated request alike.


class _GrowingFile:
    """Parses the data of one chunk in the context of its file. Raises RequestError if the file is not text."""

    def __init__(self, chunk: FileChunk, inference: Inference, slicer: LineSlicer, codec: str = "") -> None:
        """Work out the file's encoding, its line ends and whether it is CSV, from the first bytes of the file."""
        self.slicer = slicer
        self._chunk = chunk
        self._inference = inference = inference.within(chunk.fields)

        # The collector sends the start of the file as `head`. It reveals the encoding, and whether lines end with CR
        # alone.
        first_bytes = (chunk.head or chunk.data)[:ENTRY_BYTES]
        _check_is_text(first_bytes)
        encoding = encoding_of(first_bytes)
        self._utf_16 = "" if encoding == UTF_8 else encoding
        self._codec = "" if self._utf_16 else codec
        self.is_read_as_utf8 = not self._utf_16 and not codec
        self._ends_with_cr = not self._utf_16 and may_end_lines_with_cr(first_bytes) and b"\n" not in first_bytes
        # Keep the file's first lines as context, unless this chunk begins with them and will parse them anyway.
        self._first_lines = [] if chunk.is_first or not chunk.head else self._lines(first_bytes)

        # It also tells whether the file is CSV. A header below other lines is rather something that a program has
        # printed into its log, unless the name of the file says otherwise.
        first_lines = self._lines(first_bytes) if chunk.is_first else self._first_lines
        header = inference.find_table(first_lines)
        self._is_table = False
        if header:
            header_index, _ = header
            self._is_table = header_index == 0 or bool(_TABLE_NAME.search(chunk.fields.get(PATH, "")[-255:]))
        self._csv_header_lines = self._first_lines if self._is_table else []
        self._last_csv_header = ""  # `records` sets this.

        has_json_name = bool(_JSON_NAME.search(chunk.fields.get(PATH, "")[-255:]))
        self._starts_json_document = partial(is_json_document, has_json_name=has_json_name)
        self._is_json_document = self._starts_json_document(first_lines)

        # The record that was cut at the end of the previous chunk, if this chunk continues it.
        self._previous_cut = chunk.cut if chunk.cut and self._continues(chunk.cut) else None
        # `complete_bytes` sets these if it must cut an entry that fills the chunk.
        self._is_cut = False
        self._is_cut_in_line = False
        self._is_cut_in_value = False  # a masked value fills the chunk, so the rest of its record is not stored

    def show_hosts(self, hosts: Hosts) -> None:
        """Tell `hosts` which machines the file's first lines name, and whether a syslog daemon has written the file.

        The parser needs that to tell a syslog prefix from ordinary words. It is a syslog file if its first line names a
        host, or if it has a path such as /var/log/syslog.
        """
        lines = self._first_lines[:FLAT_LINES] or self._lines(self._chunk.data[:1_024])[:1]
        named = _hosts_in_first_lines(tuple(lines))
        hosts.names.update(filter(None, named))
        hosts.is_syslog = any(named[:1]) or bool(_SYSLOG_NAME.search(self._chunk.fields.get(PATH, "")[-255:]))

    def header_format(self) -> CompiledFormat | None:
        """Return the line format for a W3C log (as of IIS), or None for any other file.

        Its columns are those of the last `#Fields:` line before the chunk. Reading that line makes a LineReader build
        the format.
        """
        header = _last_w3c_header([*self._first_lines, self._chunk.header])
        if not header:
            return None
        reader = LineReader(formats=self._inference.formats)
        reader.read(LogRecord(header, {}))
        return reader.header_format

    def preamble(self, taken: int) -> Preamble | UnsetType:
        """Return what changes for the later chunks of the file. Call this after all its `records` have been taken."""
        data = self._chunk.data[:taken]
        header = self._last_csv_header
        if not self._is_table and iis.HEADER.encode(self._utf_16 or UTF_8) in data:
            header = _last_w3c_header(self._lines(data))
        head = self._shortened_head()
        changes = Preamble(b"" if head == self._chunk.head else head, "" if header == self._chunk.header else header)
        return changes if changes.head or changes.header else UNSET

    def _shortened_head(self) -> bytes:
        """Return a short start of a file that is read in the same way as the chunk's `head`.

        The collector saves each request, so with many files their starts would be most of what it writes to its disk.
        """
        head = self._chunk.head
        lines = [line + b"\n" for line in head.split(b"\n")[:-1]]
        may_still_grow = len(lines) <= TITLE_LINES and len(head) < SETTLED_HEAD_BYTES
        if may_still_grow or self._utf_16 or self._ends_with_cr:
            return head

        # A table needs the lines down to its header, and perhaps a row by which that header is recognised.
        if self._is_table:
            starts = accumulate(lines)
            return next((start for start in starts if self._inference.find_table(self._lines(start))), head)

        if self._is_json_document:
            starts = accumulate(lines)
            return next((start for start in starts if self._starts_json_document(self._lines(start))), head)

        # Any other file needs a line of each host, and W3C's columns. Its very first line decides whether it is syslog.
        hosts = _hosts_in_first_lines(tuple("".join(self._lines(line)) for line in lines[:FLAT_LINES]))
        kept = [] if any(hosts[:1]) else [b"-\n"]
        kept += [lines[hosts.index(host)] for host in dict.fromkeys(hosts) if host]
        kept += [line for line in lines if line.startswith(iis.HEADER.encode())]
        return b"".join(kept)

    def backlog_end(self, taken: int) -> int:
        """Return the offset at which the backlog ends, rounded up to a line boundary, and at most `taken`."""
        backlog = self._chunk.backlog
        if backlog >= taken:
            return taken
        if not backlog:
            return 0
        offsets = [*self._line_offsets(), len(self._chunk.data)]
        return min(offsets[bisect_left(offsets, backlog)], taken)

    def count_records(self, end: int) -> int:
        """The number of records before an offset."""
        items = self.records(self._chunk.data[:end]) if end else ()
        return sum(len(item.texts) if isinstance(item, DecodedBatch) else item is not None for item in items)

    def complete_bytes(self, maskers: Sequence[Masker]) -> int:
        """Return how many bytes of the chunk can be stored now. The collector sends the rest again later.

        An *entry* is a line with those that continue it, such as a stack trace. `FileChunk.end` says what is held back:

            close  nothing
            pause  only a last line without a line end
            open   also the last entry, which the next lines may continue
            limit  the same, but the chunk cannot grow, so an entry that fills it must be cut

        The attributes `_is_cut*` record such a cut, so that the next chunk can continue the record. An unfinished
        private key is held back until "close", because the masks must see it in one request. So are the exported parts
        of an unfinished long entry.
        """
        if self._chunk.end == "close":
            return len(self._chunk.data)
        cut = self._end_of_entries(maskers)
        if PART.encode() in self._chunk.data and not (self._is_cut or self._utf_16):
            offsets = self._line_offsets()
            lines = [self._chunk.data[start:end].decode(errors="replace") for start, end in itertools.pairwise(offsets)]
            most = bisect_left(offsets, cut)
            if cut and (taken := end_of_whole_entries(lines, most, maskers, end=self._chunk.end)) < most:
                return offsets[taken]
        return self._before_open_key(cut)

    def _before_open_key(self, cut: int) -> int:
        """Return `cut`, or if that is inside a private key, the start of the entry in which the key begins."""
        data = self._chunk.data
        marker = KEY_MARKER.encode(self._utf_16 or UTF_8)
        if data.find(marker, max(0, cut - OPEN_KEY_BYTES), cut) < 0 or self._is_cut_in_line:
            return cut

        offsets = self._line_offsets()
        line_indexes = range(bisect_left(offsets, cut - OPEN_KEY_BYTES), bisect_left(offsets, cut))
        lines = ["".join(self._lines(data[offsets[index] : offsets[index + 1]])) for index in line_indexes]
        # After a pause, other lines show that the key has ended. They must not wait for minutes behind it.
        found = open_key_start(lines, 0) if self._chunk.end == "pause" else open_key_start(lines)
        if found is None:
            return cut

        key_line = line_indexes[found]
        entry_start = min(self._unfinished_entry_offset(offsets[: key_line + 2], 0), offsets[key_line])
        if self._chunk.end == "limit":  # The chunk cannot grow, so something must be taken.
            return entry_start or offsets[key_line] or cut
        return entry_start

    def _end_of_entries(self, maskers: Sequence[Masker]) -> int:
        """Return where the complete entries of a chunk end, unless its `end` is "close"."""
        data = self._chunk.data
        end_mode = self._chunk.end

        # Try a shortcut for a file of JSON lines.
        is_usual = not (self._is_table or self._utf_16 or self._ends_with_cr or self._inference.formats.chosen)
        if is_usual and _ends_with_json(data):
            return data.rindex(b"\n") + 1  # nothing continues a line of JSON, so no parsing is needed

        # The last of `offsets` is where the complete lines end.
        offsets = self._line_offsets()
        if end_mode == "pause":
            return offsets[-1]

        # Find where the last entry begins. To save time, parse only from a line near the end, if that is safe. `cut` is
        # 0 if the last entry begins at the start of the chunk.
        start_line = self._rewind_above_syslog_trace(offsets, self._context_start(offsets))
        cut = self._unfinished_entry_offset(offsets, start_line)
        if start_line and cut == offsets[start_line]:  # the entry may begin above the lines that were parsed
            cut = self._unfinished_entry_offset(offsets, 0)
        if cut or end_mode == "open":
            return cut

        return self._cut_oversized_entry(offsets, maskers)

    def _cut_oversized_entry(self, line_starts: list[int], maskers: Sequence[Masker]) -> int:
        """Return how many bytes to store now, when one log entry fills a chunk that is already at its size limit.

        All complete lines are taken. If there is none, the only line is cut, at a place where `maskers` see no secret.
        `_is_cut` is set if the next chunk continues this entry. The last of `line_starts` is where the complete lines
        end.
        """
        data = self._chunk.data
        has_complete_line = len(line_starts) > 1
        if not has_complete_line:
            self._is_cut = self._is_cut_in_line = True
            return self._cut_in_line(maskers)

        # Indented lines suggest a stack trace. It continues in the next chunk, unless a new entry has just begun.
        last_line_starts = line_starts[-3:]  # the unfinished one, and the two before it
        has_indented_line = any(data[offset : offset + 1] in (b" ", b"\t") for offset in last_line_starts)
        if has_indented_line:
            self._is_cut = not self._unfinished_line_starts_entry(line_starts)
        return line_starts[-1]

    def _unfinished_line_starts_entry(self, line_starts: list[int]) -> bool:
        """Check whether the chunk ends with an unfinished line that starts a new log entry.

        All complete lines must belong to one entry.
        """
        chunk_end = len(self._chunk.data)
        has_unfinished_line = line_starts[-1] < chunk_end
        if not has_unfinished_line:
            return False
        # Parse the chunk as if that line were complete. If it only continues the entry, that still begins at offset 0.
        return self._unfinished_entry_offset([*line_starts, chunk_end], start=0) > 0

    def records(self, data: bytes, backlog_end: int = 0) -> Iterator[Item]:
        """Parse some bytes of the chunk, and yield their records.

        No line after the offset `backlog_end` is joined to an earlier one, because that one may be rejected as too old.
        """
        file = self._new_parser()
        if 0 < backlog_end < len(data) and not self._is_table:
            yield from self._add(file, data[:backlog_end])
            yield from file.forget_time()
            data = data[backlog_end:]
        yield from self._add(file, data)
        yield from file.end()
        if file.table:
            self._last_csv_header = file.table.header

    def continued(self, items: Iterator[Item]) -> Iterator[Item]:
        """Pass the items through, making the first one the continuation of the previous chunk's cut record, if any."""
        for first in itertools.islice(items, 1):
            if self._previous_cut and isinstance(first, LogRecord):
                self._previous_cut.continue_with(first)
            yield first
        yield from items

    def divided(self, batches: Iterator[ParsedBatch], divider: Divider, result: ChunkResult) -> Iterator[ParsedBatch]:
        """Split oversized records into parts, numbered across chunks. Sets `result.cut` if the last record is cut."""
        if not self._previous_cut and not self._is_cut:
            return divider.divided(batches)
        return gathered(
            self._parts(chain.from_iterable(map(ParsedBatch.records, batches)), divider, result), ParsedBatch
        )

    def _parts(
        self, records: Iterator[LogRecord], divider: Divider, result: ChunkResult
    ) -> Iterator[LogRecord | ParsedBatch]:
        """Split the records of a chunk that continues a record of the previous chunk, or that ends in a cut record.

        The parts of a continued record are numbered after those already stored. For a cut record, `result.cut` gets the
        state that the next chunk needs.

        A record that is too large for one message is stored as numbered *parts*. It is *cut* if it does not even fit
        into one chunk, so that its parts come in several requests.
        """
        earlier_parts = 0  # how many parts of the first record are stored already
        entry = None  # the hash of those

        # If the record was dropped in the previous chunk, its rest is left out too.
        if self._previous_cut and self._previous_cut.is_dropped:
            records = self._after_dropped(self._previous_cut, records, result)
        elif self._previous_cut:
            earlier_parts = self._previous_cut.parts
            entry = self._previous_cut.entry

        # If nothing is cut at the end, only the first record needs special numbers.
        if not self._is_cut:
            for first in itertools.islice(records, 1):
                yield from divider.parts(first, earlier_parts, entry=entry)
            yield from divider.divided(gathered(records, ParsedBatch))
            return

        # The last record continues in the next chunk. Only the first one has earlier parts.
        all_records = list(records)  # usually one
        for record in all_records:
            is_last = record is all_records[-1]
            parts = list(divider.parts(record, earlier_parts, is_cut=is_last, entry=entry))
            if is_last:  # the collector sends this back with the next chunk
                stored = earlier_parts + len(parts)
                result.cut = divider.cut_record(record, stored, is_in_line=self._is_cut_in_line, entry=entry)
                # The cut is inside a secret, whose rest could not be recognised. So drop the rest of the record.
                if self._is_cut_in_value:
                    result.cut = msgspec.structs.replace(result.cut, is_dropped=True)
            earlier_parts = 0
            entry = None
            yield from parts

    def _cut_in_line(self, maskers: Sequence[Masker]) -> int:
        """Return the offset at which to cut a single line that fills the whole chunk.

        The cut avoids the middle of a word, and of any secret, which the masks could not recognise in two pieces. If a
        secret leaves no safe position, `_is_cut_in_value` is set, so that the rest of the record is dropped.
        """
        # Choose a cut near the end, and never before the middle. With masks, leave some bytes after it, so that a
        # secret across it can be recognised.
        data = self._chunk.data
        half = len(data) // 2
        end = max(len(data) - LOOKAHEAD_BYTES, half) if maskers else len(data)
        if self._utf_16:
            cut = end // 2 * 2  # between two code units
        else:
            # Cut between words, and before the last visible character. The next chunk then has some text for the
            # record's last part, even if the line ends right here.
            last_text = len(data[:end].rstrip()) - 1
            cut = word_end(data[: max(last_text, half)])
            if self._codec:
                cut = whole_characters(data[:cut], self._codec) or cut
        if not maskers:
            return cut

        # A masker works on characters. These error handlers keep the number of bytes when the text is encoded again.
        encoding = self._utf_16 or self._codec or UTF_8
        errors = "surrogatepass" if self._utf_16 else "surrogateescape"
        decodable = 2 * half if self._utf_16 else len(data)
        before = data[:cut].decode(encoding, errors)
        after = data[cut:decodable].decode(encoding, errors)

        # Each masker may move the cut back, to before a secret. 0 means that there is no safe position.
        safe_characters = len(before)
        for masker in maskers:
            safe_characters = masker.safe_cut(before + after, safe_characters)
        safe_bytes = len(before[:safe_characters].encode(encoding, errors))
        self._is_cut_in_value = not safe_bytes
        return safe_bytes or cut

    def _after_dropped(self, cut: CutRecord, records: Iterator[LogRecord], result: ChunkResult) -> Iterator[LogRecord]:
        """Return the records without the first, which is the rest of a record that the previous chunk has dropped.

        If that rest fills this chunk too, `result.cut` tells the next chunk to go on dropping it.
        """
        others = list(records)[1:]
        if self._is_cut and not others:
            result.cut = msgspec.structs.replace(cut, is_in_line=self._is_cut_in_line)
        return iter(others)

    def _continues(self, cut: CutRecord) -> bool:
        """Check whether this chunk begins with the rest of the record that was `cut` at the end of the previous one.

        It does if the cut was inside a line, or if its first non-blank line is indented like a stack frame.
        """
        for index, line in enumerate(self._lines(self._chunk.data)):
            if line.strip():
                return (cut.is_in_line and index == 0) or line[0].isspace()
        return False

    def _line_offsets(self) -> list[int]:
        """Return the byte offsets at which the chunk's lines start: 0, and the offset after each line end.

        The last offset is where the complete lines end. For the lines "ab" and "c" and an unfinished one, it is [0, 3,
        5].
        """
        data = self._chunk.data
        if self._utf_16:
            # A match at an odd offset would consist of the halves of two other characters.
            return [0, *(end.end() for end in re.finditer("\n".encode(self._utf_16), data) if end.end() % 2 == 0)]
        lines = (data.replace(b"\r", b"\n") if self._ends_with_cr else data).split(b"\n")
        return [0, *accumulate([len(line) + 1 for line in lines[:-1]])]

    def _context_start(self, offsets: list[int]) -> int:
        """Return the index of a late line from which parsing will correctly find the chunk's last entry.

        This avoids parsing the whole chunk twice. 0 is always correct, and is returned when in doubt. `offsets` are the
        starts of the lines.
        """
        formats = self._inference.formats
        if self._csv_header_lines or self._utf_16 or self._is_json_document:
            return 0

        # The file's line format may have its own rule for where an entry starts.
        if formats.chosen or has_start(formats.detected):
            return self._entry_start_near_end(offsets)
        data = self._chunk.data
        near_end = max(0, len(offsets) - 2 * FLAT_LINES)  # an entry of over FLAT_LINES lines must have indented ones

        # A container's log is parsed from its start if any of its lines may be continued.
        if any(marker in data for marker in _CONTAINER):
            return 0 if _CONTINUED.search(data) else near_end

        # A line of JSON or a dated line starts an entry whatever precedes it. Look for one just before the last lines.
        line_indexes = range(len(offsets) - 1)
        for index in line_indexes[-LAST_LINES : -4 * LAST_LINES : -1]:
            line = "".join(self._lines(data[offsets[index] : offsets[index + 1]]))

            # .NET indents the text of an entry, and a time in that text does not start a new one.
            if line.startswith('{"') or (DOTNET_INDENT not in line and self._is_dated(line)):
                return index

        # There is no such line. Start near the end anyway, unless the lines around that place may be a stack trace.
        around = data[max(0, offsets[near_end] - ENTRY_BYTES) : offsets[near_end] + ENTRY_BYTES]
        may_be_in_trace = any(indent in around for indent in (b"\n ", b"\n\t", b"\n#", DOTNET_INDENT.encode()))
        return 0 if may_be_in_trace else near_end

    def _rewind_above_syslog_trace(self, line_starts: list[int], line_index: int) -> int:
        """Move `line_index` back if it may be in the middle of a stack trace, and return it.

        The caller parses from that line on, to find the chunk's last entry. Syslog gives each line of a stack trace its
        own prefix, so each looks like the start of an entry. Such lines are joined again, which works only if parsing
        begins above the first of them.
        """
        if not line_index:
            return line_index

        # A line without a prefix that names its source was not split by syslog.
        data = self._chunk.data
        line_start = line_starts[line_index]
        line_head = data[line_start : line_start + 1_024].decode(errors="replace")
        service, _host = names_in_prefix(line_head)
        if not service:
            return line_index

        # Go back by the size of the largest entry, if an error that may be continued begins within that distance.
        earlier_index = bisect_left(line_starts, line_start - ENTRY_BYTES)
        text_above = data[line_starts[earlier_index] : line_start].decode(errors="replace")
        return earlier_index if may_be_continued(text_above) else line_index

    def _entry_start_near_end(self, line_starts: list[int]) -> int:
        """Return the index of a line near the chunk's end that begins a log entry, by the rules of the file's format.

        The caller can then find the last entry without parsing the whole chunk. The result is 0, the first line, if no
        such line is certain. The file must have a chosen or a detected format.
        """
        formats = self._inference.formats
        data = self._chunk.data

        # Give up if the guessed format may be overruled by one that the user has configured for a service, or if the
        # lines are wrapped by a container runtime, so that the format does not describe their starts.
        may_be_overruled = not formats.chosen and formats.catalog.configured
        if may_be_overruled:
            return 0
        has_container_lines = any(marker in data for marker in (*_CONTAINER, b'"log":"'))
        if has_container_lines:
            return 0

        # Search backwards. Begin LAST_LINES before the end, and give up FLAT_LINES before it.
        line_format = formats.chosen or formats.detected[0]
        line_indexes = range(len(line_starts) - 1)
        for index in line_indexes[-LAST_LINES:-FLAT_LINES:-1]:
            checkpoint()
            line = "".join(self._lines(data[line_starts[index] : line_starts[index + 1]]))
            if is_header_by_format(line, line_format, self._inference.timestamps):
                return index
        return 0

    def _is_dated(self, line: str) -> bool:
        return bool(line[:1].strip() and LineReader(self._inference.timestamps).read(LogRecord(line, {})).time)

    def _unfinished_entry_offset(self, line_starts: list[int], start: int) -> int:
        """Return the byte offset of the first log entry that later lines may still continue, such as a stack trace.

        If there is none, return the end of the last complete line. Only the lines from index `start` on are parsed.
        `line_starts` has the start of each line, followed by the end of the last complete one.
        """
        parser = self._new_parser()
        _consume(self._add(parser, self._chunk.data[line_starts[start] : line_starts[-1]]))
        line_count = len(line_starts) - 1
        first_waiting_line = line_count - parser.waiting_lines  # The parser holds back the lines of such entries.
        return line_starts[max(start, first_waiting_line)]

    def _new_parser(self) -> LogFile:
        """Create a parser that already knows the file's CSV header, or that an entry continues from the last chunk."""
        file = LogFile(
            self._inference,
            LineCounts(),
            gathers=not self._previous_cut,  # No batches then: only a single record can continue the cut one.
            may_be_table=self._is_table,
            is_json=self._is_json_document and not self._previous_cut,
            entry_bytes=BODY_BYTES,
            slicer=self.slicer,
        )
        if self._csv_header_lines:
            # Replay the file's start only to learn the columns, and discard its records and their time.
            _consume(chain(file.add(self._csv_header_lines), file.end(), file.forget_time()))
            if file.table and self._chunk.header:
                file.table.set_header(self._chunk.header)
        elif self._previous_cut:
            file.continue_entry()
        return file

    def _add(self, file: LogFile, data: bytes) -> Iterator[Item]:
        lines = self._lines(data)
        for start in range(0, len(lines), STEP_LINES):
            checkpoint()
            yield from file.add(lines[start : start + STEP_LINES])

    def _lines(self, data: bytes) -> list[str]:
        if self._utf_16:
            data = data.decode(self._utf_16, "replace").encode()
        elif self._codec:
            data = recoded(data, self._codec)
        return lines_within(data.replace(b"\r", b"\n") if self._ends_with_cr else data)


@lru_cache(maxsize=CACHED_FILE_STARTS)
def _check_is_text(first_bytes: bytes) -> None:
    """Raise RequestError if the start of a file is not text."""
    next(text_lines([first_bytes]), None)
    first_line = first_bytes.lstrip(b"\0").partition(b"\n")[0]
    if b"\0\0\0\0" in first_line:  # such as wtmp
        raise RequestError("the input is a binary file")


@lru_cache(maxsize=CACHED_FILE_STARTS)
def _hosts_in_first_lines(lines: tuple[str, ...]) -> tuple[str | None, ...]:
    """Return for each line the host that its syslog prefix names beyond doubt, or None.

    The result is cached, because the collector sends a file's first lines again with every chunk.
    """
    return tuple(map(certain_host, lines))


def _last_w3c_header(lines: list[str]) -> str:
    return next((line for line in reversed(lines) if line.startswith(iis.HEADER)), "")


def _time_of_undated(chunk: FileChunk, taken: int) -> int:
    """Return the time for a chunk's undated backlog: the file's last change, moved back slightly.

    It is one microsecond earlier for each KiB of backlog that follows the chunk, which keeps the chunks in order. Equal
    times would not, because the next chunk may reach another facade.
    """
    following_bytes = max(0, chunk.backlog - taken)
    return chunk.changed_ns - 1_000 * math.ceil(following_bytes / 1_024)


def _last_write_ns(chunk: FileChunk) -> int:
    """Return the time after which no line of a chunk was written: its file's last change if that is known, or now."""
    now_ns = time.time_ns()
    file_ns = chunk.changed_ns if chunk.backlog >= len(chunk.data) else chunk.written_ns
    return file_ns if EARLIEST_NS <= file_ns < now_ns else now_ns


def record_keys(request_key: str) -> Iterator[str]:
    """Return an endless iterator over the idempotency keys for the records of a request.

    Each key has 32 characters that are the same for the whole request (the *series*), followed by the record's number.
    A retry of the request gets the same keys, so its records are not stored twice.
    """
    # The series begins with the time in the request's key, so that keys ascend. The rest is a hash, so that somebody
    # who can read stored keys cannot forge a request that takes the next ones.
    series = (request_key[:KEY_TIME] + hashlib.sha256(request_key.encode()).hexdigest())[:32]

    # The number has 8 hexadecimal digits: 00000000, 00000001 and so on. The first six are formatted once for 256 keys,
    # and the last two come from a table, which is faster.
    prefixes = (f"{series}{number:06x}" for number in itertools.count())
    return chain.from_iterable(map(prefix.__add__, _HEX_00_TO_FF) for prefix in prefixes)


def _ends_with_json(data: bytes) -> bool:
    """Check cheaply that no entry of the chunk can continue, because its last lines are all complete JSON records.

    The result is also False if any line may be a piece of a longer line that a container runtime has split.
    """
    # Take the last complete lines. A container's entry may continue after INTERLEAVED_LINES lines of other streams, so
    # more than that many are needed. `[1:-1]` drops a partial first line and the unfinished last one.
    last_bytes = (INTERLEAVED_LINES + 3) * DOCKER_PIECE // 4
    lines = data[-last_bytes:].rsplit(b"\n", INTERLEAVED_LINES + 3)[1:-1]
    if len(lines) < INTERLEAVED_LINES + 2 or not all(map(_JSON_LINE.match, lines)):
        return False

    # Other runtimes than Docker tag their pieces with P, which _PIECE finds.
    return not _may_have_docker_piece(data) and not _PIECE.search(data)


def _may_have_docker_piece(data: bytes) -> bool:
    """Check whether a line may be so long that Docker has split it, which it does after DOCKER_PIECE bytes.

    Such a piece would cover a whole block of half that size, so this looks for a block without a line break.
    """
    block_bytes = DOCKER_PIECE // 2
    block_starts = range(0, len(data) - block_bytes, block_bytes)
    return any(data.find(b"\n", start, start + block_bytes) < 0 for start in block_starts)


def _consume(items: Iterable[Item]) -> None:
    """Run a parser only for the effect on its state."""
    for _ in items:
        pass


def _without_admin_token(chunk: FileChunk) -> FileChunk:
    """Mask the admin token in the collected output of a host, or each reader of the log could become an admin."""
    entries = tuple(map(mask_printed, chunk.entries))
    return msgspec.structs.replace(chunk, data=mask_printed(chunk.data), entries=entries)
