"""Defines `LogWriter`, the only code that changes rows, blocks and the catalog of segments.

With each change it also updates the *hourly sums*: the number of messages in each hour, and the total of their
checksums. A segment file never changes, so its messages are removed by *hiding* their rows in the catalog. A segment is
*stale* while a retention cut-off has not been applied in that way.
"""

from collections.abc import Collection, Iterable, Sequence
from operator import itemgetter

from common.errors import StoreError
from common.protocol.replication import Record
from common.topics import is_internal
from nodes.storage.db import checksums, schema
from nodes.storage.db.metadata_tables import (
    IN_LIST,
    RECORD,
    as_list,
    draw_arrivals,
    insert_many,
    meta_number,
    raise_format,
    set_meta,
)
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.ordered_merge import by_reader, decoded
from nodes.storage.log.reader import Log
from nodes.storage.segments import catalog, compressed_sqlite_blocks
from nodes.storage.segments.catalog import Entry, Segment, Span, Tier
from nodes.storage.segments.hourly_checksums import Sums, negated, sums_of, total
from nodes.storage.segments.reader_interface import Reader
from nodes.storage.segments.sealed_idempotency_keys import ClaimPage
from nodes.storage.value_types import (
    CONTENT_COLUMNS,
    OPTIONAL_COLUMNS,
    RECORD_COLUMNS,
    Cutoff,
    Stored,
    Unresolved,
    checksum,
    checksum_of,
)

Numbered = tuple[int, Record]  # a record with the number of its origin in the table `incarnations`


# A row is inserted as a tuple of _COLUMNS. The getters below take values out of such a tuple.
_COLUMNS = ("crc", "origin", *RECORD_COLUMNS)
_PLAIN_COLUMNS = ("crc", "origin", *CONTENT_COLUMNS)  # Binding the defaults of the others would cost a tenth more.
_INSERT = f"INSERT OR IGNORE INTO messages ({', '.join(_COLUMNS)})"
_INSERT_PLAIN = f"INSERT OR IGNORE INTO messages ({', '.join(_PLAIN_COLUMNS)})"
_OPTIONAL = itemgetter(*map(_COLUMNS.index, OPTIONAL_COLUMNS))
_PLAIN = itemgetter(*map(_COLUMNS.index, _PLAIN_COLUMNS))
_ID_AND_CRC = itemgetter(_COLUMNS.index("id"), _COLUMNS.index("crc"))
_TOPIC = itemgetter(_COLUMNS.index("topic"))
_DEFAULTS = tuple(RECORD_COLUMNS[name].default for name in OPTIONAL_COLUMNS)
_INSERTED = "SELECT id, origin, sequence, crc FROM messages ORDER BY arrival DESC LIMIT ?"
# A repair guesses arrival numbers. If one is taken, NULL draws a new one.
_RESTORE = f"""INSERT OR IGNORE INTO messages (arrival, {RECORD}, origin, crc) VALUES
    (nullif(?, (SELECT arrival FROM messages WHERE arrival = ?)), {"?, " * len(RECORD_COLUMNS)} ?, ?)"""  # noqa: S608
_ADD_HOUR = """INSERT INTO hours VALUES (?, ?, ?)
    ON CONFLICT (hour) DO UPDATE SET messages = messages + excluded.messages, digest = digest + excluded.digest"""
_DEFER = """INSERT INTO unresolved VALUES (?, ?, ?, ?) ON CONFLICT (id) DO UPDATE SET key = coalesce(excluded.key, key),
    made_ms = CASE WHEN excluded.key IS NULL THEN made_ms ELSE excluded.made_ms END,
    is_erased = is_erased OR excluded.is_erased"""


class ChangedError(StoreError):
    """Raised when a job's transaction finds that a segment has changed since the job read it."""


class LogWriter(Log):
    """The log in a transaction, which the caller provides. It touches only SQLite.

    Its look-ups see rows and blocks, also expired ones, and no segment. What a change needs to know about a segment,
    the caller has read beforehand.
    """

    tiers = (Tier.BLOCK,)
    row_condition = unexpired_condition = "1"

    @property
    def last_id(self) -> str:
        """A bound of the ids in blocks and segments. It is current, because only this thread raises it."""
        return self.segments.last_id

    def reader(self, segment: Segment, *, with_duplicates: bool = False) -> Reader:  # noqa: ARG002
        """Return the reader of a block, without pending removals."""
        return compressed_sqlite_blocks.BlockReader(self.sql, self.segments, segment)

    def require_topics(self) -> None:
        """Keep versions without topics from ever opening the journal again."""
        if not meta_number(self.sql, schema.HAS_TOPICS):
            set_meta(self.sql, {schema.HAS_TOPICS: "1"})
            raise_format(self.sql, schema.DEFERRED_FORMAT)

    # Rows and blocks

    def insert_rows(self, new: Sequence[Numbered]) -> tuple[list[Numbered], int]:
        """Insert records as rows, unless a row or a block already has their ids.

        Returns: the records that were not inserted, and the arrival number of the last one that was; 0 if none was.
        """
        in_blocks = self.places([record.id for _, record in new])
        fresh = new
        if in_blocks:
            fresh = [(number, record) for number, record in new if record.id not in in_blocks]
        rows = [(checksum_of(record.id, record.msg, record.fields), number, *record) for number, record in fresh]
        # Most rows have no key or topic, and insert faster without those columns. `map` checks that without a loop.
        have_only_defaults = all(map(_DEFAULTS.__eq__, map(_OPTIONAL, rows)))
        if have_only_defaults:
            count, last_arrival = insert_many(self.sql, _INSERT_PLAIN, list(map(_PLAIN, rows)))
        else:
            count, last_arrival = insert_many(self.sql, _INSERT, rows)
        if any(map(_TOPIC, rows)):
            self.require_topics()  # Programs of format 6 would misread these rows.
            named_topics = filter(None, map(_TOPIC, rows))
            if not all(map(is_internal, named_topics)):  # Reads of `default` must now skip a user's other topics.
                self._index_default_rows()
        if count == len(new):  # This is the usual case: no id was taken.
            self._add_hours(sums_of(map(_ID_AND_CRC, rows)))
            return [], last_arrival

        # Some ids were taken. SQLite does not say which rows it has ignored, so the newest `count` are read back.
        inserted = self.sql.execute(_INSERTED, (count,)).fetchall()
        self._add_hours(sums_of((message_id, crc) for message_id, _, _, crc in inserted))
        stored = {(origin, sequence) for _, origin, sequence, _ in inserted}
        return [(number, record) for number, record in new if (number, record.sequence) not in stored], last_arrival

    def insert_blocks(self, origin: int, batches: Sequence[Sequence[Record]]) -> int:
        """Store batches with new and distinct ids and keys as a block each; returns the last arrival number."""
        arrivals = draw_arrivals(self.sql, sum(map(len, batches)))
        self._add_to_catalog(compressed_sqlite_blocks.write(self.sql, self.segments, origin, batches, arrivals.start))
        return arrivals[-1]

    def remove(self, message_ids: Collection[str]) -> None:
        """Remove messages from SQLite and from the hourly sums. A row is deleted; in a block it is only hidden."""
        listed = (as_list(message_ids),)
        crcs = dict(self.sql.execute(f"SELECT id, crc FROM messages WHERE id {IN_LIST}", listed))  # noqa: S608
        self.sql.execute(f"DELETE FROM messages WHERE id {IN_LIST}", listed)  # noqa: S608
        self._add_hours(negated(sums_of(crcs.items())))
        places = self.places([message_id for message_id in message_ids if message_id not in crcs])  # in blocks
        for reader, rows in by_reader(places.values()).items():
            self.hide(reader.segment.name, rows, reader.sums(rows))

    def unpack(self, message_ids: Collection[str]) -> None:
        """Turn messages in blocks into rows, so that they can be updated."""
        if places := self.places(message_ids):
            messages = list(decoded(places.values()))
            for reader, rows in by_reader(places.values()).items():
                self.hide(reader.segment.name, rows, reader.sums(rows))
            self.restore_rows(messages)

    def restore_rows(self, messages: Iterable[Stored]) -> list[Stored]:
        """Insert messages that were hidden in a block or a segment as rows, with their old arrival numbers if possible.

        If a number is taken, _RESTORE draws a new one. Returns the messages whose ids are taken, which it has skipped.
        """
        restored: list[Stored] = []
        taken: list[Stored] = []
        for stored in messages:
            record, origin, arrival = stored
            cursor = self.sql.execute(_RESTORE, (arrival, arrival, *record, self.number(origin), checksum(record)))
            if cursor.rowcount:
                restored.append(stored)
            else:
                taken.append(stored)
        self._add_hours(sums_of((record.id, checksum(record)) for record, *_ in restored))
        return taken

    def set_holder(self, number: int, record: Record) -> None:
        """Make `record` the holder of its message. The arrival number stays, so followers do not get it again."""
        self.unpack([record.id])
        values = (number, record.sequence, record.term, record.id)
        self.sql.execute("UPDATE messages SET origin = ?, sequence = ?, term = ? WHERE id = ?", values)

    def complete_keys(self, records: Sequence[Record]) -> None:
        """Copy each record's idempotency key to the stored message with its id, if that has no key."""
        holders = self.get([record.id for record in records])
        self.unpack([message_id for message_id, stored in holders.items() if not stored.record.key])
        update = "UPDATE messages SET key = ?, arrived_ms = ? WHERE id = ? AND key IS NULL"
        self.sql.executemany(update, [(record.key, record.arrived_ms, record.id) for record in records])

    def release_rows(self, step: messages_still_in_sqlite.RowStep) -> bool:
        """Delete rows that have been written to a new segment, and return True.

        Returns False and deletes nothing if one of them has changed since the sealer read it.
        """
        if messages_still_in_sqlite.state_of(self, step.selection) != step.state:
            return False
        unsealed_rows = f"FROM messages WHERE {messages_still_in_sqlite.step_condition(self)}"
        # The table `keys` need not keep these rows' idempotency keys, because the pages of claims now have them.
        if self.sql.execute("SELECT 1 FROM keys").fetchone():
            implied = f"SELECT key, id, term {unsealed_rows}"
            self.sql.execute(f"DELETE FROM keys WHERE (key, id, term) IN ({implied}) AND digest <> ''", step.selection)  # noqa: S608
        self.sql.execute(f"DELETE {unsealed_rows}", step.selection)
        self._add_hours(negated(step.sums))
        return True

    def release_blocks(self, sealed: Sequence[Segment]) -> bool:
        """Delete blocks that have been written to a new segment, and return True.

        Returns False and deletes nothing if one of them has changed since the sealer read it.
        """
        names = [block.name for block in sealed]
        if catalog.find_all(self.sql, names) != sorted(sealed):
            return False
        self._add_hours(negated(catalog.total_hours(self.sql, names)))
        catalog.drop(self.sql, *names)
        for name in names:
            compressed_sqlite_blocks.uncache(self.segments, name)
        return True

    # The catalog

    def add(self, segment: Segment, spans: Iterable[Span], sums: Sequence[Sums]) -> None:
        """List a durable file; `sums` are those of its visible rows."""
        self._add_to_catalog([Entry(self._note_change(segment), spans, total(sums))])
        raise_format(self.sql, schema.DEFERRED_FORMAT)  # programs of format 6 need the column `id_hashes`

    def flag_indexed(self, names: Iterable[str]) -> None:
        """Note that some segments have a search index, or need none."""
        catalog.flag_indexed(self.sql, names)

    def drop(self, name: str) -> None:
        """Remove a block or a segment with all of its messages."""
        if not name.startswith(catalog.BLOCK) and (segment := catalog.find(self.sql, name)):
            self._note_change(segment)
        self._add_hours(negated(catalog.hours(self.sql, name)))
        catalog.drop(self.sql, name)
        self.segments.queue_for_sweep([name])

    def hide(self, name: str, rows: Iterable[int], sums: Sequence[Sums]) -> None:
        """Hide visible rows of a block or a segment; `sums` are theirs."""
        catalog.set_mask(self.sql, self._note_change(self._entry(name)).hiding(rows))
        self._add_hours(negated(sums), name)

    def hide_all(self, name: str) -> None:
        """Hide every row of a segment, without reading it."""
        segment = self._entry(name)
        catalog.set_mask(self.sql, self._note_change(segment).showing(bytes(segment.length)))
        self._add_hours(negated(catalog.hours(self.sql, name)), name)

    def show(self, name: str, row_lists: Iterable[Sequence[int]], sums: Sequence[Sums]) -> None:
        """Make rows of the new segment `name` visible, after their messages have been deleted from SQLite.

        `sums` are their hourly sums. A pending cut-off of retention may cover them, so it makes the segment stale.
        """
        segment = self._entry(name)
        visible = bytearray(segment.visible())  # one byte for each row, which is 1 if it is visible
        for rows in row_lists:
            if isinstance(rows, range):
                visible[rows.start : rows.stop : rows.step] = b"\1" * len(rows)
            else:
                for row in rows:
                    visible[row] = 1
        catalog.set_mask(self.sql, self._note_change(segment).showing(visible))
        self._add_hours(sums, name)
        if any(cutoff.topic == segment.topic for cutoff in self.pending.cutoffs):
            self.add_stale(name, 1)

    def require_unchanged(self, segments: Iterable[Segment]) -> list[Segment]:
        """Raise ChangedError if the visible rows of a segment have changed since a job read it.

        Otherwise return the present catalog entries of the segments.
        """
        entries = []
        for segment in segments:
            present = self._entry(segment.name)
            entries.append(present)
            if (present.messages, present.mask) != (segment.messages, segment.mask):
                raise ChangedError(f"the segment {segment.name} has changed during a job")
        return entries

    def flag_urgent(self, erased: Iterable[str]) -> None:
        """Request an early rewrite of the blocks and segments whose hidden rows may include one of the `erased` ids."""
        catalog.flag_urgent(self.sql, erased)

    def add_claims(self, pages: Iterable[ClaimPage], *, of_segment: str = "") -> None:
        """Store the claims of messages that leave SQLite, or those of a whole segment."""
        self.segments.claims.add(self.sql, pages)
        if of_segment:
            catalog.flag_keys_indexed(self.sql, of_segment)

    # Pending removals

    def defer(self, entries: Sequence[Unresolved]) -> None:
        """Hide the sealed copies of some ids until the compactor has looked them up."""
        self.sql.executemany(_DEFER, entries)
        if entries:
            raise_format(self.sql, schema.DEFERRED_FORMAT)

    def resolve(self, entries: Iterable[Unresolved]) -> None:
        """Remove entries that were looked up, unless a commit has added to them since."""
        delete = "DELETE FROM unresolved WHERE id = ? AND key IS ? AND made_ms = ? AND is_erased = ?"
        self.sql.executemany(delete, entries)

    def flag_stale(self, cutoff: Cutoff) -> bool:
        """Mark the segments from which a retention cut-off may remove messages, and return whether there are any.

        Reads hide those messages until the compactor has applied the cut-off. Format 6 lacks this mark, so
        the database's format number is raised.
        """
        if is_flagged := catalog.flag_stale(self.sql, cutoff):
            raise_format(self.sql, schema.DEFERRED_FORMAT)
        return is_flagged

    def add_stale(self, name: str, count: int) -> None:
        """Note that more cut-offs, or with a negative count fewer, are not applied to the mask of a segment."""
        catalog.add_stale(self.sql, name, count)
        if count > 0:
            raise_format(self.sql, schema.DEFERRED_FORMAT)
        else:
            self.finish_cutoffs()

    def finish_cutoffs(self) -> None:
        """Delete the sums of empty hours."""
        self.sql.execute("DELETE FROM hours WHERE messages = 0")

    def _index_default_rows(self) -> None:
        """Create the indexes for the rows of `default`, which are needed once other topics have rows, too."""
        if not meta_number(self.sql, schema.INDEXES_DEFAULT):
            for statement in schema.DEFAULT_ROW_INDEXES:
                self.sql.execute(statement)
            checksums.add_definitions(self.sql)
            set_meta(self.sql, {schema.INDEXES_DEFAULT: "1"})

    # Internals

    def _add_to_catalog(self, entries: Sequence[Entry]) -> None:
        """Add blocks or segments to the catalog, and update the hourly sums and the highest known id."""
        catalog.add(self.sql, entries)
        self._add_hours(total(hour for entry in entries for hour in entry.sums))
        self.segments.last_id = max(self.segments.last_id, *(entry.segment.last_id for entry in entries))
        # The topic `default` is "". Once there is any other, programs of format 6 must not open this journal.
        if any(entry.segment.topic for entry in entries):
            self.require_topics()

    def _entry(self, name: str) -> Segment:
        if segment := catalog.find(self.sql, name):
            return segment
        raise ChangedError(f"the segment {name} was removed during a job")

    def _note_change(self, segment: Segment) -> Segment:
        """Record that a segment has changed, so that the merge planner looks at it again. Return the same segment."""
        if not segment.is_block:
            self.segments.changed[Tier.OBJECT if segment.is_archived else Tier.FILE].note(segment)
        return segment

    def _add_hours(self, sums: Sequence[Sums], segment_name: str = "") -> None:
        self.sql.executemany(_ADD_HOUR, sums)
        if segment_name:
            catalog.add_hours(self.sql, segment_name, sums)
