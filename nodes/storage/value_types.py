"""Defines the value types that a journal takes and returns, and the functions for checksums and idempotency keys.

An *origin* or *incarnation* is one run of a node, which numbers the records that it accepts in sequence. A *version
vector* has the highest sequence number of each origin.
"""

import hashlib
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, get_type_hints

import mmh3
from msgspec import Struct

from common.ids import AHEAD_MS, HIGHEST_MS, last_id, time_ms
from common.protocol.log_message import Content, Message, fields_of
from common.protocol.replication import InSyncSet, Lineage, PackedRecords, Record
from common.topics import has_blobs

ABOVE_ALL = "g"  # greater than every id, because ids are hexadecimal
EVERY_TOPIC = ("*",)  # as the topics of a read: all, also internal ones. No frame can have it.
BEFORE_ARRIVALS = -(2**63)  # less than every arrival number; messages that come from the archive have negative ones
AFTER_ARRIVALS = 2**63 - 1  # greater than every arrival number
KIND_RULES = 5  # the version of the rules and the layout of stored kinds; `test_kind_rules.py` says when it must rise
KEY_S = 86_400  # lifetime of an idempotency key: a day, as long as clients are likely to retry
# Two messages with one key are one only if they arrived within this time, whenever a journal receives them. It is a
# little less than the lifetime, because the clocks of facades differ.
SAME_USE_MS = 1_000 * KEY_S - 2 * AHEAD_MS
LOAD_BYTES = 524_288  # of texts and fields in one `load`: half of what a frame may hold, because the last may be long
HOUR_MS = 3_600_000  # journals are compared by digests of hours
MERGED_ORIGINS = 6  # limit on the origins that one read by position merges, because its positions name them
SCAN_S = 0.25  # after which a scan returns a cursor, so that other scans get their turn
FINGERPRINT_DIGITS = 12
MERGE_INPUT_BYTES = 9_000_000  # memory for each input of a merge: a decoded row group, and two copies to sort it


class RecordColumn(NamedTuple):
    """How an attribute of Record is stored: as an integer or a text, and its value where a file or a block lacks it."""

    is_integer: bool
    default: Any


# The one definition of a record's columns. Rows, blocks and segments all store the attributes of Record by these names.
RECORD_COLUMNS = {
    name: RecordColumn(kind is int, Record._field_defaults.get(name)) for name, kind in get_type_hints(Record).items()
}
CONTENT_COLUMNS = ("sequence", "id", "msg", "fields")
OPTIONAL_COLUMNS = tuple(name for name in RECORD_COLUMNS if name not in CONTENT_COLUMNS)  # mostly at their defaults


class Claim(NamedTuple):
    """The message that owns an idempotency key.

    Attributes:
        digest: its `digest` or its `fingerprint`; "" if it was erased.
        term, made_ms: the term of the replica that decided about the key, and when the key arrived.
    """

    message_id: str
    digest: str
    term: int = 0
    made_ms: int = 0

    @classmethod
    def implied_by(cls, record: Record) -> "Claim":
        """Return the claim of a keyed record, in its compact form."""
        return cls(record.id, fingerprint(record), record.term, key_time_ms(record))

    def matches(self, content: Content) -> bool:
        """Return True if the message has this text and these fields."""
        return self.digest == (fingerprint(content) if len(self.digest) == FINGERPRINT_DIGITS else digest(content))

    def yields_to(self, other: "Claim") -> bool:
        """Return True if the other claim replaces this one: the same content, and a higher term or then a lower id."""
        return self.digest == other.digest and (-self.term, self.message_id) > (-other.term, other.message_id)


class ClaimWithoutMessage(Claim):
    """A claim whose message this replica may lack, so that a retry is stored again under the same id.

    Its commit has failed, retention has removed it, or it can be only in the bucket or in a damaged segment.
    """

    __slots__ = ()


class Matches(NamedTuple):
    """The messages that a read found, and the cursor at which to go on; None if it has seen everything."""

    entries: list[Message]
    next: str | None


class FeedPage(NamedTuple):
    """The members of `common.protocol.requests_and_replies.Arrived` that a journal knows.

    Attributes:
        entries: the new messages that match the search.
        positions: the position after each of them, if the request asks for these.
        next: the position after the page.
        more: the journal has further records.
        truncated: retention has removed records that the reader had not read, and the reader did not know yet.
        unmatched: the number of new messages that did not fit a stage of the search.
        removals: see `Arrived`.
    """

    entries: list[Message]
    positions: list[str]
    next: str
    more: bool
    truncated: bool = False
    unmatched: int = 0
    removals: int = 0


class KnownText(NamedTuple):
    """A text that a reader already has, with the origin and the sequence number of the record that it belongs to."""

    text: str
    origin: int
    sequence: int


class Retention(NamedTuple):
    """What a journal keeps: messages of the last `days`, and the newest ones up to a size of `gb`; 0: no limit."""

    days: float = 0.0
    gb: float = 0.0


KEEP_ALL = Retention()


class DiskUsage(NamedTuple):
    """The size of a journal.

    Attributes:
        messages, bytes: the number of messages, and the size of the files.
        flushed_ms: the time of its last flush (ms since 1970; 0: none by this process).
        free_bytes: the free space of the disk, without the headroom for other programs; -1 if unknown.
        segments, sealed_messages, sealed_bytes: the number of segments, and their part of `messages` and `bytes`.
        archived_messages, archived_bytes: the sealed messages that are in the bucket, and the size of its objects.
        erasure_bytes: the part of `bytes` that erasures take.
        unsealed_blob_bytes, sealed_blob_bytes, archived_blob_bytes: what blobs take, which do not count as messages.
            The sealed ones include the archived ones.
    """

    messages: int
    bytes: int
    flushed_ms: int
    free_bytes: int = -1
    segments: int = 0
    sealed_messages: int = 0
    sealed_bytes: int = 0
    archived_messages: int = 0
    archived_bytes: int = 0
    erasure_bytes: int = 0
    unsealed_blob_bytes: int = 0
    sealed_blob_bytes: int = 0
    archived_blob_bytes: int = 0


class TopicSize(NamedTuple):
    """The size of a topic in a journal. Removed messages count until the compactor has applied their removal.

    Attributes:
        messages, bytes: the number of its messages, and what they take in rows, blocks, files and objects.
        oldest_ms: the time of its oldest message (ms since 1970); 0 if it has none.
    """

    messages: int = 0
    bytes: int = 0
    oldest_ms: int = 0


class Usage(NamedTuple):
    """Rough sizes of a topic, for scheduling: of all its messages, of the unsealed ones, and of a full segment."""

    stored_bytes: int
    unsealed_bytes: int
    segment_bytes: int


def just_below(message_id: str) -> str:
    """Return a string that sorts just below an id, so that a range with this exclusive lower bound includes the id.

    A prefix sorts before the whole string, so "…A7" gives "…A". The range then also includes "…A0" to "…A6". Use
    `ids.previous` where the bound must be exact.
    """
    return message_id[:-1]


def just_above(message_id: str) -> str:
    """Return an exclusive upper bound that includes this id, and no higher one.

    All ids have the same length, so an id with any suffix sorts between that id and the next.
    """
    return f"{message_id}~"


class IdRange(NamedTuple):
    """The ids within two inclusive bounds."""

    first: str
    last: str

    def overlaps(self, first: str, last: str) -> bool:
        """Return True if it shares an id with the range between two other inclusive bounds."""
        return self.first <= last and first <= self.last


ALL_IDS = IdRange("", ABOVE_ALL)


class KindIndexer(NamedTuple):
    """Adds the stored kinds to indexes. The query engine supplies it, because storage cannot derive a kind.

    Attributes:
        build: takes a part as a `Batch`, the kinds that `read` has given for its rows (null where there is none), and a
            function to call between its steps. It returns sections by name.
        least_rows: the fewest records of a file that gets them.
        read: takes a `PartIndex`, and returns each row's kind as a dictionary array, or None if it has no usable kinds.
    """

    build: Callable[[Any, Any, Callable[[], None]], dict[str, bytes]]
    least_rows: int
    read: Callable[[Any], Any] = lambda _part: None


BLOB_SEGMENT_BYTES = 4_000_000


class SegmentLimits(NamedTuple):
    """The sizes of blocks, segments and row groups.

    Attributes:
        segment_rows, segment_bytes: limits on the messages of a segment, and on their texts and fields. Sealing takes
            about four times these bytes in memory.
        group_rows: limit on a row group, which is decoded to read one message.
        step_rows: limit on the rows that one transaction moves into a segment; commits wait for it.
        block_rows: the fewest records that are stored as a block. A scan pays for each block, however short it is.
        large_parts, large_bytes: limits on the full segments that are merged into a large one, and on their files. A
            merge holds its result in memory.
        fan_in: limit on the overlapping segments of one merge, which holds a row group of each.
        runs: limit on the runs of a large segment. A reader in the order of time holds a row group of each.
        unmerged: the number of the newest full segments that only `compact` merges into large ones. The newest page,
            catch-ups and readers by position mostly concern those.
        indexed_rows: the fewest records of a file that gets a search index. Fewer are scanned as quickly.
        unpacked_erasures: the number of erasures at which a journal begins to pack them.
        page_erasures: limit on the erasures of a page, which one transaction writes and a look-up decodes.
        kinds: without it, no file gets stored kinds.
    """

    segment_rows: int = 65_536
    segment_bytes: int = 20_000_000
    group_rows: int = 8_192
    step_rows: int = 512
    block_rows: int = 200
    large_parts: int = 16
    large_bytes: int = 32_000_000
    fan_in: int = 16
    runs: int = 12
    unmerged: int = 8
    indexed_rows: int = 200
    unpacked_erasures: int = 10_000
    page_erasures: int = 500
    kinds: KindIndexer | None = None

    def kind_indexer(self, rows: int) -> KindIndexer | None:
        """Return the indexer for a file with so many records, if it gets stored kinds."""
        return self.kinds if self.kinds and rows >= min(self.kinds.least_rows, self.segment_rows // 2) else None

    @property
    def run_group_rows(self) -> int:
        """The limit on a row group of a run. Runs are kept for long, and larger row groups compress better."""
        return 2 * self.group_rows

    @property
    def run_group_bytes(self) -> int:
        """The limit on the bytes of such a row group. One of each run must fit into the cache, also on a small host."""
        return self.segment_bytes // 5

    @classmethod
    def for_segments_of(cls, rows: int) -> "SegmentLimits":
        """Return the limits for `[storage] segment_records`; full segments get an index however small they are."""
        return cls(segment_rows=rows, indexed_rows=min(cls().indexed_rows, rows // 2))

    def of_topic(self, topic: str) -> "SegmentLimits":
        """Return the limits for the new segments of a topic.

        Blobs get small ones. They do not compress and are erased all the time, so each seal, upload or rewrite needs
        the whole size of their segment once more on the disk.
        """
        return self._replace(segment_bytes=min(self.segment_bytes, BLOB_SEGMENT_BYTES)) if has_blobs(topic) else self

    def within(self, memory_bytes: int) -> "SegmentLimits":
        """Return these limits, lowered as far as sealing and merging need to stay within some memory."""
        return self._replace(
            segment_bytes=min(self.segment_bytes, memory_bytes // 5),
            large_bytes=min(self.large_bytes, memory_bytes // 3),
            fan_in=min(self.fan_in, max(memory_bytes // MERGE_INPUT_BYTES, 3)),
            runs=min(self.runs, max(memory_bytes // MERGE_INPUT_BYTES, 3)),
        )


DEFAULT_LIMITS = SegmentLimits()


class Stored(NamedTuple):
    """A message in a journal: the record that holds it, that record's incarnation, and its local arrival number."""

    record: Record
    origin: int
    arrival: int


# A record in the order of arrival: the arrival number of its message, whether it is an alias, its origin and sequence
# number, and its message. It is a plain tuple, because a feed makes and compares one for each record.
ArrivedRecord = tuple[int, bool, int, int, Stored]


class Cutoff(NamedTuple):
    """A decision of retention: it removes an origin's records of one topic, up to a sequence number and an id."""

    origin: int
    upto: int
    bound: str
    topic: str = ""

    def covers(self, record: Record) -> bool:
        """Return True if it removes a record of its origin."""
        return record.topic == self.topic and record.sequence <= self.upto and record.id <= self.bound


class Unresolved(NamedTuple):
    """An id, and possibly a key, that a segment may have, too. A commit notes it, and a background job looks it up.

    Attributes:
        key, made_ms: the idempotency key, and when it arrived.
        is_erased: sealed copies are erased. Otherwise they are duplicates of a row.
    """

    id: str
    key: str | None = None
    made_ms: int = 0
    is_erased: bool = False


def covers(versions: Mapping[int, int], other: Mapping[int, int]) -> bool:
    """Return True if the first version vector has everything that the second one has."""
    return all(versions.get(origin, 0) >= upto for origin, upto in other.items())


def records_after(records: Sequence[Record], sequence: int) -> Sequence[Record]:
    """Return the records above a sequence number. A packed batch stays packed if all of its records are."""
    if type(records) is PackedRecords and records.first > sequence:
        return records
    return tuple([record for record in records if record.sequence > sequence])


def key_time_ms(record: Record) -> int:
    """Return the time from which the idempotency key of a record counts, in milliseconds since 1970."""
    return record.arrived_ms or time_ms(record.id)


def with_keys(records: Sequence[Record]) -> Sequence[Record]:
    """Return the records that have an idempotency key. A packed batch stays packed."""
    if type(records) is PackedRecords:
        return records if records.packed.keys else ()
    return [record for record in records if record.key]


def key_time_bounds(records: Sequence[Record]) -> tuple[int, int]:
    """Return the earliest and the latest time at which the idempotency keys of some records arrived, in milliseconds.

    A record has that time in `arrived_ms`, or has 0 there if it is the time in its id. There must be at least one
    record.
    """
    if type(records) is PackedRecords:
        return records.key_time_bounds
    times_ms = [record.arrived_ms for record in records if record.arrived_ms]

    # Ids sort by time, so only the lowest and the highest need to be decoded.
    if message_ids := [record.id for record in records if not record.arrived_ms]:
        times_ms += time_ms(min(message_ids)), time_ms(max(message_ids))
    return min(times_ms), max(times_ms)


def is_same_use(first_ms: int, second_ms: int) -> bool:
    """Return True if a key that arrived at both times was retried, and False if it was reused after its lifetime."""
    return abs(first_ms - second_ms) <= SAME_USE_MS


def decide(known: Claim | None, claim: Claim) -> Claim:
    """Return the claim that owns an idempotency key, given the `known` one, if any, and a new `claim`.

    If they are further apart than a key's lifetime, the key was reused, and the later one wins. Otherwise the known one
    stays, unless both have the same content and the new one has a higher term, or the same term and a lower id.
    """
    if known is None:
        return claim
    if not is_same_use(known.made_ms, claim.made_ms):
        return claim if claim.made_ms > known.made_ms else known
    return claim if known.yields_to(claim) else known


def digest(content: Content) -> str:
    """SHA-256 of the text and the fields of a message, by which two messages with one idempotency key are compared.

    The order of the fields does not matter.
    """
    text = content.msg
    if content.fields:
        fields = fields_of(content.fields)

        # The length keeps a text from imitating fields. Fields that give no names, such as "{}", are taken as they are.
        text = f"{len(text)} {text}{[(name, fields[name]) for name in sorted(fields)] or content.fields}"
    return hashlib.sha256(text.encode()).hexdigest()


def fingerprint(content: Content) -> str:
    """Like `digest`, but with 48 bits and several times as fast: every sealed key has one."""
    return fingerprint_of(content.msg, content.fields)


def fingerprint_of(text: str, fields: str) -> str:
    """Return a short hash of a message's text and JSON fields that does not depend on the order of the fields."""
    # Cut `{"b":1,"a":2}` into `b":1` and `a":2`, and sort those. An empty part then separates them from the text.
    parts = fields[2:-1].split(',"')
    parts.sort()
    parts += "", text
    return mmh3.mmh3_x64_128_digest("\0".join(parts).encode()).hex()[:FINGERPRINT_DIGITS]


def hour_of(message_id: str) -> int:
    """Return the hour in which an id was made, counted from 1970."""
    return time_ms(message_id) // HOUR_MS


def last_id_of(hour: int) -> str:
    """Return the highest possible id of an hour."""
    return last_id(min((hour + 1) * HOUR_MS - 1, HIGHEST_MS))


def checksum(message: Message | Record) -> int:
    """CRC-32 of a message.

    It omits the topic, because the hourly sums must stay the same as in releases without topics.
    """
    return checksum_of(message.id, message.msg, message.fields)


def checksum_of(message_id: str, text: str, fields: str) -> int:
    """CRC-32 of a message that is given in parts."""
    return zlib.crc32((f"{message_id} {text} {fields}" if fields else f"{message_id} {text}").encode())


def checksums_of(message_ids: Sequence[str], texts: Sequence[str], fields: Sequence[str]) -> Iterable[int]:
    """`checksum_of` each of many messages; quicker if all have fields, or none."""
    if any(fields) and not all(fields):
        return map(checksum_of, message_ids, texts, fields)
    parts = zip(message_ids, texts, fields, strict=True) if any(fields) else zip(message_ids, texts, strict=True)
    return map(zlib.crc32, map(str.encode, map(" ".join, parts)))


class Absences(NamedTuple):
    """Whose acknowledged records a log may lack. The sets have the addresses of logging nodes.

    Attributes:
        missing: the log was continued without them after all had stopped. It needs each of them.
        unmet: the log was begun on an empty disk while none of them answered, so they may have an older one. Any one of
            them can settle that.
        is_isolated: this node has restarted without the `missing` ones, and has met no other node since.
    """

    missing: frozenset[str] = frozenset()
    unmet: frozenset[str] = frozenset()
    is_isolated: bool = False

    def among(self, configured: Iterable[str]) -> tuple[str, ...]:
        """Return the nodes without which the log may be incomplete. One that was removed no longer counts."""
        return tuple(address for address in configured if address in self.missing or address in self.unmet)


NO_ABSENCES = Absences()


@dataclass(frozen=True, slots=True)
class Opened:
    """The contents of a journal when it is opened.

    Attributes:
        incarnation: the new incarnation, already committed.
        vector: for each incarnation, the sequence number up to which the journal has its records.
        in_sync: the last in-sync set that was stored; None if there is none. It has no members if the disk had no room
            for a later one.
        lineage: the last one that was stored.
        absences: those that were stored with the lineage.
    """

    incarnation: int
    vector: Mapping[int, int] = field(default_factory=dict)
    in_sync: InSyncSet | None = None
    lineage: Lineage = field(default_factory=Lineage)
    absences: Absences = NO_ABSENCES


class Range(Struct, frozen=True):
    """The records of one origin in (after, upto]."""

    origin: int
    after: int
    upto: int
    records: Sequence[Record]
