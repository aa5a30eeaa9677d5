"""Reads what can still be trusted in a damaged SQLite file, or in that of a backup of any release.

Rows with a checksum of their own come straight from the pages, so they need neither the schema nor an intact tree. The
other tables come through SQLite, and count only if their checksum or a second copy confirms them.
"""

import contextlib
import re
import sqlite3
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from common.protocol.replication import Record
from common.topics import STORED_NAME
from nodes.storage.db import checksums, packed_erasure_records, raw_sqlite_file_parser, schema
from nodes.storage.db.packed_erasure_records import Tombstone
from nodes.storage.segments import compressed_sqlite_blocks
from nodes.storage.segments.catalog import STORED_FIELDS, Entry, Segment, Span
from nodes.storage.segments.hourly_checksums import Sums
from nodes.storage.value_types import Cutoff, Stored, checksum

Erased = tuple[int, int, Tombstone]  # with the origin and the sequence number of the erasure; the origin may be 0


class Salvage:
    """A database file without a write-ahead log. It is only read. All methods raise OSError.

    Attributes:
        vector, addresses: the intact entries of the version vector, and the node of each origin.
    """

    def __init__(self, path: Path) -> None:
        """Scan all pages of the file for rows that look like those of the table `incarnations`, and are intact."""
        self.path = path
        self.vector: dict[int, int] = {}
        self.addresses: dict[int, str] = {}
        self._origins: dict[int, int] = {}  # by their numbers in this file
        for number, values in raw_sqlite_file_parser.rows(path):
            match values:
                # The rowid column is stored as NULL. Later releases add a check column with `origin - upto`.
                case [None, int(origin), str(address), int(upto), *guard] if guard in ([], [origin - upto]):
                    self._origins[number] = origin
                    self.addresses[origin] = address
                    if upto:
                        self.vector[origin] = upto

    def messages(self) -> Iterator[Stored]:
        """Yield every message with a correct checksum in any page of the file, including removed ones.

        Rows are recognised by the types of their columns. The origin of a message is 0 if its numbering is damaged. A
        row's checksum omits its idempotency key. If that is damaged, the message is kept, but a retry is stored too.
        """
        numbered = set[tuple[int, int]]()
        topics = self._indexed_topics()
        for arrival, values in raw_sqlite_file_parser.rows(self.path):
            match values:
                case [str(name), bytes(header), bytes(packed)]:
                    # A row of the table `blocks`.
                    yield from compressed_sqlite_blocks.salvage(name, header, packed)
                case [None, str(message_id), str(text), str() | None as key, number, sequence, int(crc), *further]:
                    # A row of the table `messages`. Its first column is the rowid, which SQLite stores as NULL.
                    # `further` has the term, the fields, `arrived_ms` and the topic, as far as that release stored
                    # them.
                    record = Record(sequence, message_id, text, key, *further[:4])
                    record = record._replace(topic=topics.get((arrival, message_id), record.topic))
                    if not _is_message(record) or checksum(record) != crc:
                        continue
                    # The checksum does not cover the origin and sequence number. Trust them only if they are within the
                    # vector, and not used twice.
                    origin = self._origins.get(number, 0)
                    is_plausible = type(sequence) is int and 0 < sequence <= self.vector.get(origin, 0)
                    if not is_plausible or (origin, sequence) in numbered:
                        origin = 0
                    numbered.add((origin, sequence))
                    yield Stored(record if key else record._replace(term=0, arrived_ms=0), origin, arrival)

    def meta(self) -> dict[str, str]:
        """Return the entries of the table `meta` that its index confirms."""
        table = self._select("SELECT name, value FROM meta WHERE name > '' ORDER BY name")
        index = self._select("SELECT name, value FROM meta INDEXED BY meta_copy ORDER BY value")
        return dict(set(table) & set(index))

    def erasures(self) -> tuple[list[Erased], bool]:
        """Return the erasures that can be trusted, and whether they are known to be all.

        The rows are read both from their table and from its index. Either copy counts if it matches the table's
        checksum. Otherwise only the rows on which both agree are used. Packed pages have checksums of their own.
        """
        # If there are pages of packed erasures, the rows are in a table of another name.
        packed = {}
        for page_number, values in raw_sqlite_file_parser.rows(self.path):
            page = packed_erasure_records.salvage(page_number, values)
            if page:
                packed[page_number] = page
        is_packed = bool(packed or self._select("SELECT 1 FROM sqlite_master WHERE name = 'erasure_rows'"))
        select = f"SELECT origin, sequence, id FROM {'erasure_rows' if is_packed else 'erasures'}"  # noqa: S608

        # Read both copies of the rows.
        table = self._select(f"{select} ORDER BY origin, sequence")
        index = self._select(f"{select} INDEXED BY erasures_by_id ORDER BY id")
        confirmed = [rows for rows in (table, index) if self._has_checksum("erasures", rows)]

        trusted_rows = confirmed[0] if confirmed else set(table) & set(index)

        # Complete each row to a tombstone with its topic and the trace of its idempotency key.
        traces = {message_id: trace for message_id, *trace in self._table("erased_keys", "*") or ()}
        topic_rows = self._select("SELECT id, topic FROM erased_topics")
        topics = {message_id: topic for message_id, topic in topic_rows if _is_topic(topic)}
        numbered = []
        for number, sequence, message_id in trusted_rows:
            tombstone = Tombstone(message_id, topics.get(message_id, ""), *traces.get(message_id, ()))
            numbered.append((number, sequence, tombstone))
        numbered += [erased for page in packed.values() for erased in page]

        # The tables refer to an origin by a number. Translate it, with 0 for one that is not known.
        has_all_pages = not is_packed or self.meta().get(schema.ERASURE_PAGES) == str(len(packed))
        erased = [(self._origins.get(number, 0), sequence, tombstone) for number, sequence, tombstone in numbered]
        return erased, bool(confirmed) and has_all_pages

    def cutoffs(self) -> list[Cutoff] | None:
        """Return the decisions of retention, or None if they are damaged."""
        rows = self._table("cutoffs", "origin, sequence, target, upto, bound, pending")
        if rows is None:
            return None
        return [Cutoff(target, upto, *bound.split(" ")) for _, _, target, upto, bound, _ in rows]

    def catalog(self) -> list[Entry] | None:
        """Return the entries of files and objects, or None if the catalog is damaged."""
        segments = self._table("segments", ", ".join(Segment._fields[:STORED_FIELDS]))
        span_rows = self._table("spans", "*")
        hour_rows = self._table("segment_hours", "*")
        if segments is None or span_rows is None or hour_rows is None:
            return None

        # Group the spans and the hourly sums by the name of their segment.
        spans = defaultdict[str, list[Span]](list)
        for *span, name in span_rows:
            spans[name].append(Span(*span))
        sums = defaultdict[str, list[Sums]](list)
        for name, hour, messages, digest in hour_rows:
            sums[name].append((hour, messages, digest))
        listed = (Segment(*row) for row in segments)
        return [Entry(segment, spans[segment.name], sums[segment.name]) for segment in listed if not segment.is_block]

    def counts(self) -> tuple[Counter[int], Counter[str]] | None:
        """Return the number of messages in each hour and in each topic, or None if these numbers are damaged."""
        hours = self._select("SELECT hour, messages FROM hours WHERE typeof(messages) = 'integer'")
        total = sum(messages for _, messages in hours)

        # The hourly counts are trusted only if they add up to the separately stored total.
        if self._select(f"SELECT messages FROM totals WHERE tier = '{schema.ALL_TIERS}'") != [(total,)]:  # noqa: S608
            return None
        named = self._select("SELECT topic, CAST(total(messages) AS INTEGER) FROM topic_totals GROUP BY 1")
        topics = Counter({topic: messages for topic, messages in named if topic and _is_topic(topic)})

        # The topic `default`, stored as "", has no complete count of its own, so it gets the remainder.
        topics[""] = total - topics.total()
        return Counter(dict(hours)), topics

    def has_pending_removals(self) -> bool:
        """Return True if `counts` may include erased or expired messages."""
        sources = ("unresolved", "cutoffs WHERE pending", "segment_states WHERE stale")
        return any(self._select(f"SELECT 1 FROM {source} LIMIT 1") for source in sources)  # noqa: S608

    def _indexed_topics(self) -> dict[tuple[int, str], str]:
        """Read the topic of each row from the index by topic, as {(arrival number, id): topic}.

        A row's checksum omits its topic, so this second copy is preferred. The result is empty unless the index agrees
        with the stored totals.
        """
        index = self._select("SELECT arrival, id, topic FROM messages INDEXED BY messages_by_topic WHERE topic <> ''")
        totals = self._select(f"SELECT topic, messages FROM topic_totals WHERE tier = '{schema.ROWS}'")  # noqa: S608
        if Counter(topic for _, _, topic in index) != Counter(dict(totals)):
            return {}
        return {(arrival, message_id): topic for arrival, message_id, topic in index}

    def _table(self, name: str, columns: str) -> list[Any] | None:
        rows = self._select(f"SELECT {columns} FROM {name}")  # noqa: S608 (constants)
        return rows if self._has_checksum(name, rows) else None

    def _has_checksum(self, table: str, rows: list[Any]) -> bool:
        return self._select(f"SELECT value FROM checksums WHERE name = '{table}'") == [(checksums.sum_of(rows),)]  # noqa: S608

    def _select(self, query: str) -> list[Any]:
        """Return the rows of a query up to its first error."""
        rows: list[Any] = []
        uri = f"{self.path.resolve().as_uri()}?immutable=1"
        with (
            contextlib.suppress(sqlite3.Error, UnicodeDecodeError),
            contextlib.closing(sqlite3.connect(uri, uri=True)) as connection,
        ):
            connection.execute("PRAGMA writable_schema = ON")  # tolerates a truncated file and a damaged definition
            rows.extend(connection.execute(query))
        return rows


def _is_message(record: Record) -> bool:
    has_numbers = all(type(number) is int and number >= 0 for number in (record.term, record.arrived_ms))
    return has_numbers and type(record.fields) is str and _is_topic(record.topic)


def _is_topic(name: object) -> bool:
    return isinstance(name, str) and bool(not name or re.fullmatch(STORED_NAME, name))
