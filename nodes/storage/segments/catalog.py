"""Queries and updates the catalog: the SQLite tables that list a journal's segments.

A *segment* is an immutable set of messages of one topic: a compressed *block* inside SQLite, a Parquet file on the
disk, or an object in the archive's bucket. Its rows can be *hidden* by a mask in the catalog: when they are erased or
expired, or while another place has them. A *run* is one of several files that together form a large segment, their
*set*. An *arrival number* counts the records in the order in which this node stored them. A *cut-off* is a record by
which retention removes old messages.

Only `nodes.storage.log.writer` calls the functions that change the catalog. For files on the disk that it does not
list, see `maintenance.safe_to_delete_check`.
"""

import bisect
import enum
import hashlib
import heapq
import itertools
import sqlite3
import zlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from nodes.storage.db import schema
from nodes.storage.db.metadata_tables import IN_LIST, as_list, insert_many, raise_format
from nodes.storage.segments.hourly_checksums import Sums
from nodes.storage.segments.topic_sql_conditions import FEW_TOPICS, UNFILTERED, TopicFilter
from nodes.storage.value_types import Cutoff, just_above

HISTORY = "history"  # This folder has the archived segments, in the bucket and on the disk. Their names begin with it.
BLOCK = "+"  # The name of a block begins with this, and that of a local file with a digit.
IN_SET = "_set"  # In the name of a run, this and the id of its set precede the hash.
STORED_FIELDS = 16  # So many fields of Segment are in `segments` and in manifests. The others are in `segment_states`.


class Tier(enum.StrEnum):
    """Where the records of a segment are; a value of the column `tier`."""

    BLOCK = "block"  # in the table `blocks`
    FILE = "file"  # in a file on this node's disk
    OBJECT = "object"  # in the bucket; the disk may have a copy


SEALED = (Tier.FILE, Tier.OBJECT)


class Segment(NamedTuple):
    """A row of the table `segments`. All bounds are inclusive, and include hidden rows.

    Attributes:
        name, size_bytes: of the file.
        footer_crc: the checksum of a file's footer, which Parquet's page checksums do not cover, or of a whole block.
        length, content_bytes: the number of its rows, and their uncompressed size.
        first_id, last_id, first_arrival, last_arrival, first_key, last_key: bounds for pruning.
        keyed, last_key_ms: the number of rows with an idempotency key, and when the last key arrived.
        messages: the number of visible rows.
        mask: see `visible`; compressed, and empty if all rows are visible.
        urgent: a hidden row may be erased, so the file must be rewritten soon.
        newest_arrival: the highest arrival number that one of its messages had at this node; 0 for a new block, so
            that `recent` does not step over thousands of them in each commit.
        stale: the number of cut-offs that may cover rows which `mask` still shows.
        has_claims: the claims of its keys were added to nodes.storage.segments.sealed_idempotency_keys.
        has_index: `schema.INDEX_VERSION` if it is known to have the present search index, or to need none; else less.
    """

    name: str
    size_bytes: int
    footer_crc: int
    length: int
    content_bytes: int
    first_id: str
    last_id: str
    first_arrival: int
    last_arrival: int
    first_key: str
    last_key: str
    keyed: int
    last_key_ms: int
    messages: int
    mask: bytes = b""
    urgent: bool = False
    newest_arrival: int = 0
    stale: int = 0
    has_claims: bool = False
    has_index: int = 0

    @property
    def is_archived(self) -> bool:
        """True if the file is in the bucket; the disk may have a copy."""
        return self.name.startswith(HISTORY)

    @property
    def is_block(self) -> bool:
        """True if its records are in the table `blocks`, and not in a file."""
        return self.name.startswith(BLOCK)

    @property
    def topic(self) -> str:
        """The topic of all its records."""
        return topic_of(self.name)

    @property
    def run_set(self) -> str:
        """For a run, the id that it shares with the other runs of its large segment; otherwise empty."""
        return self.name.partition("-")[0].partition(IN_SET)[2]

    def visible(self) -> bytes:
        """Return one byte for each row: 1 if it is visible, else 0."""
        return zlib.decompress(self.mask) if self.mask else b"\1" * self.length

    def showing(self, visible: bytes | bytearray) -> "Segment":
        """Return a copy of this entry with another mask of visible rows."""
        messages = visible.count(1)
        return self._replace(messages=messages, mask=zlib.compress(visible, 1) if messages < self.length else b"")

    def hiding(self, rows: Iterable[int]) -> "Segment":
        """Return a copy of this entry in which `rows` are hidden, too."""
        visible = bytearray(self.visible())
        for row in rows:
            visible[row] = 0
        return self.showing(visible)

    def share(self, total: int) -> int:
        """Return the part of a size that belongs to the visible rows."""
        return total * self.messages // self.length


class Span(NamedTuple):
    """A range (after, upto] of an origin's sequence numbers, in which a segment has records."""

    origin: int
    after: int
    upto: int


class Entry(NamedTuple):
    """A new block or segment, with its spans and the sums of its visible rows, one for each hour."""

    segment: Segment
    spans: Iterable[Span]
    sums: Sequence[Sums]


class Totals(NamedTuple):
    """The size of some segments: their number, their visible messages, and bytes.

    Attributes:
        size_bytes, visible_bytes: of the files, and the share of the visible messages in that.
        content_bytes: of the texts and fields of the visible messages.
    """

    segments: int
    messages: int
    size_bytes: int
    visible_bytes: int
    content_bytes: int


# In these queries, CROSS JOIN makes SQLite use an index of the first table, and a unary plus keeps it from using one.
_SELECT = f"SELECT {', '.join(Segment._fields)} FROM"
_BY_ENTRY = f"{_SELECT} segments CROSS JOIN segment_states USING (name) WHERE"
_BY_STATE = f"{_SELECT} segment_states CROSS JOIN segments USING (name) WHERE"
# A segment's stem is the common prefix of its bounds. So it can include an id only if its stem is in `_stems` of that.
_STEM_IS_ID_PREFIX = f"stem IN ({', '.join('?' * (schema.STEM_CHARACTERS + 1))})"
_BY_STEM, _BY_FIRST_ID, _BY_LAST_ID, _BY_WASTE, _BY_TIER, _TOPIC_BY_FIRST_ID, _TOPIC_BY_LAST_ID = (
    f"{_SELECT} segments INDEXED BY {index} CROSS JOIN segment_states USING (name) WHERE"
    for index in (
        "segments_by_stem",
        "segments_by_first_id",
        "segments_by_last_id",
        "wasteful_segments",
        "segments_by_tier",
        "topic_segments_by_first_id",
        "topic_segments_by_last_id",
    )
)
# A span that includes a number begins less than 10**N before it, if its width has N digits.
_SPANS_AROUND = f"""SELECT after, segment FROM (VALUES {", ".join(f"({n}, {10**n})" for n in range(1, 19))})
    CROSS JOIN spans INDEXED BY spans_by_width ON origin = :origin AND length(upto - after) = column1
    AND after BETWEEN :after - column2 AND :after WHERE upto > :after AND after < :upto AND {{}} ORDER BY 1, 2"""  # noqa: S608
_SPANS_BEYOND = """SELECT after, segment FROM spans INDEXED BY spans_by_start
    WHERE origin = :origin AND after > :after AND after < :upto AND {} ORDER BY after"""
_ADD_HOUR = """INSERT INTO segment_hours VALUES (?, ?, ?, ?) ON CONFLICT (segment, hour)
    DO UPDATE SET messages = messages + excluded.messages, digest = digest + excluded.digest"""


def name_of(first_arrival: int, data: bytes, topic: str = "", run_set: str = "") -> str:
    """Return the name of a segment's file."""
    return f"{max(first_arrival, 0):012}{ending_of(data, topic, run_set)}"


def ending_of(data: bytes, topic: str, run_set: str) -> str:
    """Return the end of the name of a file or an object: the set of a run, a hash of the content, and the topic."""
    in_set = IN_SET + run_set if run_set else ""
    return f"{in_set}-{hash_of(data)}{suffix_of(topic)}"


def suffix_of(topic: str) -> str:
    """Return the end of the name of a file or an object: `.parquet`, or `.audit.parquet` in the topic `audit`."""
    return f".{topic}.parquet" if topic else ".parquet"


def topic_of(name: str) -> str:
    """Return the topic of a block, a file or an object: what its name has between two dots.

    The column `topic` is the same.
    """
    return name.partition(".")[2].rpartition(".")[0]


def hash_of(data: bytes) -> str:
    """Return the hash of a file, as its name has it."""
    return hashlib.sha256(data).hexdigest()[:16]


def is_intact(name: str, data: bytes) -> bool:
    """Return True if a file has the content that its name promises."""
    return name.partition("-")[2] == hash_of(data) + suffix_of(topic_of(name))


# Finding segments. Each query has an index, and the iterators are lazy: a long log has many segments, and a page
# needs few.


def find(connection: sqlite3.Connection, name: str) -> Segment | None:
    return next(_select(connection, f"{_BY_ENTRY} name = ?", name), None)


def find_all(connection: sqlite3.Connection, names: Iterable[str]) -> list[Segment]:
    """Return the listed segments with these names, sorted by name."""
    return list(_select(connection, f"{_BY_ENTRY} name {IN_LIST} ORDER BY name", as_list(names)))


def in_tier(connection: sqlite3.Connection, tier: Tier) -> Iterator[Segment]:
    """Return the segments of a tier, in the order of their arrival."""
    return _select(connection, f"{_BY_ENTRY} tier = ? ORDER BY last_arrival", tier)


def blocks_of(connection: sqlite3.Connection, topic: str) -> Iterator[Segment]:
    """Return the blocks of a topic that have messages, in the order of their arrival."""
    return _select(
        connection, f"{_BY_TIER} tier = ? AND topic = ? AND messages ORDER BY last_arrival", Tier.BLOCK, topic
    )


def blocks_within(connection: sqlite3.Connection, column: str, lowest: str, highest: str) -> Iterator[Segment]:
    """Return the blocks that may contain a value from `lowest` to `highest`, inclusive, in the order of their arrival.

    `column` is "id" or "key", and says whether the bounds are message ids or idempotency keys.
    """
    index = f"segments INDEXED BY blocks_by_last_{column} CROSS JOIN segment_states USING (name)"
    indexed = "tier = 'block' AND keyed" if column == "key" else "tier = 'block'"
    condition = f"{indexed} AND last_{column} >= ? AND first_{column} <= ? ORDER BY +last_arrival"
    return _select(connection, f"{_SELECT} {index} WHERE {condition}", lowest, highest)


def overlapping(
    connection: sqlite3.Connection,
    after: str,
    before: str,
    *,
    newest_first: bool = False,
    tiers: Collection[Tier] = tuple(Tier),
    topic: str | None = None,
) -> Iterator[Segment]:
    """Yield the segments that may have messages between two exclusive ids, in the order in which a read reaches them.

    With a `topic`, it returns only the segments of that topic, and does not step through those of the others.
    """
    # In these queries, a `+` before a column keeps SQLite from choosing an index for it. `AND messages` skips the
    # segments without visible rows.
    in_topic = "" if topic is None else "AND topic = ?"
    topics = () if topic is None else (topic,)
    order = "last_id DESC, first_id DESC" if newest_first else "first_id, last_id"
    if set(tiers) == {Tier.BLOCK}:  # Blocks are few, so all of them are examined.
        condition = f"tier = ? AND +last_id > ? AND +first_id < ? AND messages {in_topic} ORDER BY +{order}"
        yield from _select(connection, f"{_BY_TIER} {condition}", Tier.BLOCK, after, before, *topics)
        return

    # Two queries each use an index. The first finds the segments whose range of ids contains the start of the read, and
    # the second those that begin after it, in the direction of the read.
    if newest_first:
        start = before
        has_begun = "last_id >= ?"
        by_last_id = _BY_LAST_ID if topic is None else _TOPIC_BY_LAST_ID
        following = f"{by_last_id} last_id < ? AND last_id > ? AND +first_id < ?"
    else:
        start = after
        has_begun = "first_id <= ?"
        by_first_id = _BY_FIRST_ID if topic is None else _TOPIC_BY_FIRST_ID
        following = f"{by_first_id} first_id > ? AND +last_id > ? AND first_id < ?"

    # A segment's *stem* is the common prefix of its first and last id, so every id between them begins with it. The
    # segments that contain `start` are therefore found by looking up each prefix of `start` as a stem.
    around_start = f"{_BY_STEM} {_STEM_IS_ID_PREFIX} AND {has_begun} AND last_id > ? AND first_id < ?"
    rest = f"AND messages AND +{_in(tiers)} {in_topic} ORDER BY {order}"
    yield from _select(connection, f"{around_start} {rest}", *_stems(start), start, after, before, *topics)
    yield from _select(connection, f"{following} {rest}", start, after, before, *topics)


def overlapping_within(
    connection: sqlite3.Connection,
    within: TopicFilter,
    after: str,
    before: str,
    *,
    newest_first: bool = False,
    tiers: Collection[Tier] = tuple(Tier),
) -> Iterator[Segment]:
    """Like `overlapping`, but return only the segments of the topics that the filter `within` selects."""
    find = partial(overlapping, connection, after, before, newest_first=newest_first, tiers=tiers)
    topics = within.topics
    if topics is None:  # The filter shows all topics.
        return find()
    if len(topics) > FEW_TOPICS:  # A query for each would cost more than to step over the other topics.
        return (segment for segment in find() if segment.topic in topics)
    key = attrgetter("last_id", "first_id") if newest_first else attrgetter("first_id", "last_id")
    return iter(heapq.merge(*(find(topic=topic) for topic in topics), key=key, reverse=newest_first))


def other_runs(connection: sqlite3.Connection, run: Segment, tier: Tier) -> list[Segment]:
    """Return the other files of the same large segment whose ids overlap those of `run`; none if it is not a run."""
    if not run.run_set:
        return []
    near = overlapping(connection, run.first_id, run.last_id, tiers=[tier], topic=run.topic)
    return [other for other in near if other.run_set == run.run_set and other.name != run.name]


def containing(
    connection: sqlite3.Connection,
    ordered_ids: Sequence[str],
    tiers: Collection[Tier],
    within: TopicFilter = UNFILTERED,
) -> list[Segment]:
    """Return the segments of `tiers` whose range of ids contains any of the ascending ids.

    The ids may be far apart, with thousands of segments between them. So when the query reaches a segment that lies in
    such a gap, a new query jumps to the next id, which is `ordered_ids[start]`.
    """
    segments: dict[str, Segment] = {}
    start = 0
    while start < len(ordered_ids):
        # These exclusive bounds are just below the first id, and just above the last.
        after = ordered_ids[start][:-1]
        before = just_above(ordered_ids[-1])
        for segment in overlapping_within(connection, within, after, before, tiers=tiers):
            # Find the first id at or after the segment's start. If that is beyond its end, the segment lies between two
            # ids.
            index = bisect.bisect_left(ordered_ids, segment.first_id)
            if index < len(ordered_ids) and ordered_ids[index] <= segment.last_id:
                segments[segment.name] = segment
            elif index > start:
                start = index
                break
        else:  # The query has reached the last id.
            break
    return list(segments.values())


def arrived(connection: sqlite3.Connection, after: int, upto: int) -> Iterator[Segment]:
    """Return the segments that may have arrival numbers in (after, upto], in that order."""
    condition = "last_arrival > ? AND first_arrival <= ? AND messages ORDER BY first_arrival"
    return _select(connection, f"{_BY_ENTRY} {condition}", after, upto)


def of_origin(
    connection: sqlite3.Connection, span: Span, within: TopicFilter = UNFILTERED
) -> Iterator[tuple[int, Segment]]:
    """Yield the segments that have records within `span`, a range of one origin's sequence numbers.

    Each comes as (lower bound of its sequence numbers, segment), in the order of those bounds. Segments without a
    visible message are skipped.
    """
    seen = set[str]()  # A segment may have several spans of one origin.

    # The table `spans` has each segment's ranges of sequence numbers, and the topic is part of the segment's name. The
    # first query finds the ranges in which `span` begins, and the second those that begin later.
    condition = within.unindexed(schema.TOPIC_OF.format("segment"))
    queries = (connection.execute(query.format(condition), span._asdict()) for query in (_SPANS_AROUND, _SPANS_BEYOND))
    for after, name in itertools.chain.from_iterable(queries):
        if name not in seen and (segment := find(connection, name)) and segment.messages:
            seen.add(name)
            yield after + 1, segment


def recent(connection: sqlite3.Connection, after: int) -> Iterator[Segment]:
    """Return the sealed segments with a message whose arrival number at this node is above `after`."""
    return _select(connection, f"{_BY_STATE} newest_arrival > ? AND {_in(SEALED)}", after)


def stale(connection: sqlite3.Connection) -> Iterator[Segment]:
    """Return the segments to which a cut-off has not been applied yet."""
    return _select(connection, f"{_BY_STATE} stale")


def keyed(connection: sqlite3.Connection, since_ms: int, before: str, *, only_without_claims: bool) -> list[Segment]:
    """Return the sealed segments that may have a key which arrived from `since_ms` on, with an id below `before`."""
    start = f"{_BY_STATE} NOT has_claims AND" if only_without_claims else _BY_ENTRY
    condition = f"last_key_ms >= ? AND keyed AND messages AND +first_id < ? AND +{_in(SEALED)}"
    return list(_select(connection, f"{start} {condition}", since_ms, before))


def unindexed(connection: sqlite3.Connection, tier: Tier) -> Iterator[Segment]:
    """Return the files or objects that may lack the present index, the newest first."""
    # Select the tier by a range of names: those of files begin with a digit (":" follows "9"), and those of objects
    # with "history/" ("0" follows "/").
    bounds = ("0", ":") if tier is Tier.FILE else (f"{HISTORY}/", f"{HISTORY}0")
    condition = f"{schema.LACKS_INDEX} AND segment_states.name BETWEEN ? AND ? ORDER BY segment_states.name DESC"
    return _select(connection, f"{_BY_STATE} {condition}", *bounds)


def wasteful(connection: sqlite3.Connection, tiers: Iterable[Tier], waste: float) -> list[Segment]:
    """Return the segments that are urgent or have more than a share of hidden rows.

    The empty ones come first, and then the urgent ones.
    """
    condition = f"{_in(tiers)} AND (urgent OR messages < length) AND (urgent OR length - messages > length * ?)"
    return list(_select(connection, f"{_BY_WASTE} {condition} ORDER BY messages > 0, urgent DESC", waste))


def page(connection: sqlite3.Connection, before: int | None, limit: int) -> list[tuple[int, Segment]]:
    """Return up to `limit` (rowid, segment) pairs with rowids below `before`, highest first. None starts at the end."""
    query = f"""SELECT segments.rowid, {", ".join(Segment._fields)} FROM segments CROSS JOIN segment_states USING (name)
        WHERE segments.rowid < ? ORDER BY segments.rowid DESC LIMIT ?"""  # noqa: S608 (constants)
    rows = connection.execute(query, (2**63 - 1 if before is None else before, limit))
    return [(row[0], Segment._make(row[1:])) for row in rows]


def place_at(connection: sqlite3.Connection, share: float) -> int:
    """Return the rowid for `page` at about the fraction `share` of the catalog."""
    query = "SELECT coalesce((SELECT min(rowid) FROM segments), 0), coalesce((SELECT max(rowid) FROM segments), 0)"
    first, last = connection.execute(query).fetchone()
    return int(first + 1 + share * (last - first + 1))


def spans(connection: sqlite3.Connection, name: str) -> list[Span]:
    query = "SELECT origin, after, upto FROM spans WHERE segment = ?"
    return list(map(Span._make, connection.execute(query, (name,))))


def hours(connection: sqlite3.Connection, name: str) -> list[Sums]:
    """Return the hourly sums of a segment's visible rows."""
    query = "SELECT hour, messages, digest FROM segment_hours WHERE segment = ? AND messages"
    return connection.execute(query, (name,)).fetchall()


def hours_within(connection: sqlite3.Connection, within: TopicFilter, first: int, last: int) -> list[Sums]:
    """Return the hourly sums of all segments of some topics, from the hour `first` to `last`."""
    query = f"""SELECT hour, sum(shares.messages), sum(digest) FROM segments CROSS JOIN segment_hours AS shares
        ON segment = name WHERE topic IN ({within.listed}) AND hour BETWEEN ? AND ? GROUP BY hour"""  # noqa: S608
    return connection.execute(query, (first, last)).fetchall()


def total_hours(connection: sqlite3.Connection, names: Iterable[str]) -> list[Sums]:
    """Return the hourly sums of the visible rows of some segments."""
    query = f"""SELECT hour, sum(messages), sum(digest) FROM segment_hours WHERE segment {IN_LIST} AND messages
        GROUP BY +hour"""  # noqa: S608
    return connection.execute(query, (as_list(names),)).fetchall()


def totals(connection: sqlite3.Connection, tier: Tier) -> Totals:
    return Totals._make(connection.execute("SELECT * FROM totals WHERE tier = ?", (tier,)).fetchone()[1:])


def topic_totals(connection: sqlite3.Connection) -> dict[str, dict[str, Totals]]:
    """Return the size of each topic by tier, without empty ones.

    `schema.ROWS` has the rows of all topics but `default`.
    """
    sizes = dict[str, dict[str, Totals]]()
    for topic, tier, *sums in connection.execute("SELECT * FROM topic_totals WHERE segments OR messages"):
        sizes.setdefault(topic, {})[tier] = Totals._make(sums)
    return sizes


def messages_by_topic(connection: sqlite3.Connection, from_hour: int) -> dict[str, int]:
    """Return the number of messages in the segments of each topic from an hour on."""
    query = """SELECT topic, sum(h.messages) FROM segment_hours AS h INDEXED BY segment_hours_by_hour
        CROSS JOIN segments ON name = h.segment WHERE hour >= ? GROUP BY +topic"""
    return dict(connection.execute(query, (from_hour,)))


def all_messages(connection: sqlite3.Connection) -> int:
    """Return the number of messages in rows and all tiers, including those that pending removals cover."""
    return int(connection.execute("SELECT messages FROM totals WHERE tier = ?", (schema.ALL_TIERS,)).fetchone()[0])


def count(connection: sqlite3.Connection) -> int:
    return int(connection.execute("SELECT total(segments) FROM totals").fetchone()[0])


def last_id(connection: sqlite3.Connection) -> str:
    """Return the highest id in any segment, or "" if there is none."""
    return str(connection.execute("SELECT coalesce(max(last_id), '') FROM segments").fetchone()[0])


# These also read a database that was not opened as a journal, and so may lack tables and columns.


def file_sizes(connection: sqlite3.Connection) -> dict[str, int]:
    """Return the size of each local segment file by name, in the order of their arrival."""
    query = "SELECT name, size_bytes FROM segments WHERE name GLOB '[0-9]*' ORDER BY +last_arrival"
    return dict(connection.execute(query)) if schema.columns(connection, "segments") else {}


def object_sizes(connection: sqlite3.Connection) -> dict[str, int]:
    """Return the size of each archived segment by name."""
    query = f"SELECT name, size_bytes FROM segments WHERE name GLOB '{HISTORY}/*'"  # noqa: S608 (a constant)
    return dict(connection.execute(query)) if schema.columns(connection, "segments") else {}


def extent_of(connection: sqlite3.Connection, name: str) -> tuple[int, str, str] | None:
    """Return the number of a segment's messages, and its first and last id, or None if it is not listed."""
    return next(connection.execute("SELECT messages, first_id, last_id FROM segments WHERE name = ?", (name,)), None)


def has_urgent_on_disk(connection: sqlite3.Connection) -> bool:
    """Return True if a block or a local file may have an erased row."""
    query = f"SELECT 1 FROM segments WHERE urgent AND name NOT GLOB '{HISTORY}/*'"  # noqa: S608 (a constant)
    return bool(schema.columns(connection, "segments") and connection.execute(query).fetchone())


def archived_messages(connection: sqlite3.Connection) -> int:
    query = f"SELECT total(messages) FROM segments WHERE name GLOB '{HISTORY}/*'"  # noqa: S608 (a constant)
    return int(connection.execute(query).fetchone()[0]) if schema.columns(connection, "segments") else 0


def blocks_before(connection: sqlite3.Connection, arrival: int) -> Iterator[Segment]:
    """Return the blocks that end before an arrival number, the newest first; without their states."""
    query = f"""SELECT {", ".join(Segment._fields[:STORED_FIELDS])} FROM segments
        WHERE name GLOB '{BLOCK}*' AND +last_arrival < ? ORDER BY name DESC"""  # noqa: S608 (constants)
    return (Segment(*row) for row in connection.execute(query, (arrival,)))


# Changes


def add(connection: sqlite3.Connection, entries: Sequence[Entry]) -> None:
    """Add new blocks or segments to the catalog, with their spans and hourly sums.

    Their files must be durable already.
    """
    segments = [entry.segment for entry in entries]

    # Raising the journal's format keeps programs from opening it that do not know blocks, or segments.
    has_block = any(segment.is_block for segment in segments)
    raise_format(connection, schema.BLOCK_FORMAT if has_block else schema.SEGMENT_FORMAT)

    # The first STORED_FIELDS fields of a Segment are in the table `segments`, and the others in `segment_states`.
    states = [(segment.name, *segment[STORED_FIELDS:]) for segment in segments]
    insert_many(connection, "INSERT INTO segment_states", states)
    insert_many(connection, "INSERT INTO segments", [segment[:STORED_FIELDS] for segment in segments])
    span_rows = [(*span, entry.segment.name) for entry in entries for span in entry.spans]
    insert_many(connection, "INSERT INTO spans", span_rows)
    hour_rows = [(entry.segment.name, *hour) for entry in entries for hour in entry.sums]
    insert_many(connection, "INSERT INTO segment_hours", hour_rows)


def drop(connection: sqlite3.Connection, *names: str) -> None:
    """Remove segments from the catalog. For a block, this also deletes its content."""
    listed = (as_list(names),)
    for table in ("segments", "blocks"):  # a trigger deletes the states
        connection.execute(f"DELETE FROM {table} WHERE name {IN_LIST}", listed)  # noqa: S608 (constants)
    for table in ("spans", "segment_hours"):
        connection.execute(f"DELETE FROM {table} WHERE segment {IN_LIST}", listed)  # noqa: S608


def set_mask(connection: sqlite3.Connection, segment: Segment) -> None:
    """Store which rows of a segment are visible. One without hidden rows is not urgent."""
    values = (segment.messages, segment.mask, bool(segment.urgent and segment.mask), segment.name)
    connection.execute("UPDATE segments SET messages = ?, mask = ?, urgent = ? WHERE name = ?", values)


def add_hours(connection: sqlite3.Connection, name: str, sums: Sequence[Sums]) -> None:
    """Add to a segment's share of the hourly sums."""
    connection.executemany(_ADD_HOUR, [(name, *hour) for hour in sums])


def flag_urgent(connection: sqlite3.Connection, erased: Iterable[str]) -> None:
    """Mark segments for an early rewrite if their files may still hold the text of one of the `erased` ids.

    This concerns messages that were invisible even before their erasure. So a segment is marked if its range of ids
    includes such an id, and it has hidden rows (`messages < length`) or rows that are about to expire (`stale`).
    """
    # `_STEM_IS_ID_PREFIX` only lets the index narrow the search.
    update = f"""UPDATE segments INDEXED BY segments_by_stem SET urgent = 1
        WHERE {_STEM_IS_ID_PREFIX} AND last_id >= ? AND first_id <= ? AND NOT urgent
        AND (messages < length OR name IN (SELECT name FROM segment_states WHERE stale))"""  # noqa: S608
    connection.executemany(update, [(*_stems(message_id), message_id, message_id) for message_id in erased])


def flag_stale(connection: sqlite3.Connection, cutoff: Cutoff) -> bool:
    """Mark the segments from which a new retention cut-off may remove messages, and return whether there are any.

    The cut-off removes the messages of one `topic` and `origin`, up to the sequence number `upto` and the id `bound`.
    These four fields are the parameters of the SQL. A segment's `stale` counts the cut-offs that have yet to be applied
    to it.
    """
    # `AND messages` skips segments without visible rows. A `+` keeps SQLite from using an index for that column.
    update = f"""UPDATE segment_states SET stale = stale + 1 WHERE name IN (
        SELECT name FROM segments WHERE first_id <= :bound AND messages AND +{_in(SEALED)} AND topic = :topic
            AND EXISTS (SELECT 1 FROM spans WHERE segment = name AND +origin = :origin AND after < :upto))"""  # noqa: S608
    return bool(connection.execute(update, cutoff._asdict()).rowcount)


def add_stale(connection: sqlite3.Connection, name: str, count: int) -> None:
    """Raise or lower the number of cut-offs that are not applied to a segment."""
    connection.execute("UPDATE segment_states SET stale = stale + ? WHERE name = ?", (count, name))


def flag_keys_indexed(connection: sqlite3.Connection, name: str) -> None:
    """Record that a segment's idempotency keys (its *claims*) are in the index of `sealed_idempotency_keys`."""
    connection.execute("UPDATE segment_states SET has_claims = 1 WHERE name = ?", (name,))


def flag_indexed(connection: sqlite3.Connection, names: Iterable[str]) -> None:
    """Record that these segments have the present version of the search index, or need none."""
    connection.executemany(
        "UPDATE segment_states SET has_index = ? WHERE name = ?", [(schema.INDEX_VERSION, name) for name in names]
    )


def _stems(message_id: str) -> list[str]:
    return [message_id[:length] for length in range(schema.STEM_CHARACTERS + 1)]


def _in(tiers: Iterable[Tier]) -> str:
    return f"tier IN ({', '.join(repr(tier.value) for tier in tiers)})"


def _select(connection: sqlite3.Connection, query: str, *values: object) -> Iterator[Segment]:
    return map(Segment._make, connection.execute(query, values))
