"""A journal in memory: the twin of the SQLite journal for tests and the simulator."""

import asyncio
import bisect
import uuid

from common.errors import StoreError
from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES
from common.protocol.replication import ERASURE, HourDigest, InSyncSet
from common.protocol.search import NO_SEARCH, matcher
from nodes.storage import feed
from nodes.storage.values import (
    ABOVE_ALL,
    KEEP_ALL,
    LOAD_BYTES,
    Claim,
    Matches,
    Opened,
    Range,
    Size,
    checksum,
    decide,
    digest,
    hour_of,
)


class MemoryTables:
    """The content of a journal, accessible without waiting; everything in it counts as being on the disk.

    Attributes:
        full: there is no room for records: a commit of any raises StoreError, one of an in-sync set alone succeeds.
    """

    def __init__(self):
        self.full = False
        self.records = {}
        self.entries = {}
        self.origins = {}  # the incarnation that accepted each message
        self.holders = {}  # arrival, origin and sequence of the record that stored each message
        self.keys = {}
        self.vector = {}
        self.in_sync = None
        self.order = []  # the id of every message, in order of arrival
        self.nodes = {}  # addresses by incarnation
        self.superseded = set()  # ids of messages removed because another message owns their key
        self.erased = set()
        self.floor = ""  # the highest id that retention removed

    def commit(self, ranges, in_sync):
        """See SqliteJournal."""
        if self.full:
            if ranges or not in_sync:
                raise StoreError("the journal failed: the disk is full")
            self.in_sync = InSyncSet(self.in_sync.term if self.in_sync else 1, ())  # all that it can remember
            return
        for part in ranges:
            stored_upto = self.vector.get(part.origin, 0)
            for record in part.records:
                if record.sequence > stored_upto:
                    self._add(part.origin, record)
            self.vector[part.origin] = max(part.upto, stored_upto)
        if in_sync:
            self.in_sync = in_sync
            self.nodes |= {one.incarnation: one.address for one in in_sync.members}

    def _add(self, origin, record):
        if record.term == ERASURE:
            self.erased.add(record.id)
            self.entries.pop(record.id, None)
            self._drop_records({record.id})
            self.keys |= {key: one._replace(digest="") for key, one in self.keys.items() if one.message_id == record.id}
            self.records.setdefault(origin, {})[record.sequence] = record
        if record.id in self.erased:
            return
        if record.key:
            self._claim(record.key, Claim(record.id, digest(record), record.term))
            if record.id in self.superseded:
                record = self._of_owner(record)
        if self.insert(Message(record.id, record.msg, record.fields), origin):
            self.holders[record.id] = len(self.order), origin, record.sequence
        if record.id in self.entries:
            stored = self.entries[record.id]
            self.records.setdefault(origin, {})[record.sequence] = record._replace(msg=stored.msg, fields=stored.fields)

    def _claim(self, key, claim):
        """Store a claim of a key, and remove the message that yields to another one, if any."""
        self.keys[key], loser = decide(self.keys.get(key), claim)
        if loser:
            self.superseded.discard(self.keys[key].message_id)
            self.superseded.add(loser)
            self.entries.pop(loser, None)
            for records in self.records.values():
                records |= {number: self._of_owner(one) for number, one in records.items() if one.id == loser}

    def _of_owner(self, record):
        """The record of a message that yields to another one, as an alias of that one."""
        owner = self.keys[record.key]
        return record._replace(id=owner.message_id, term=owner.term)

    def _drop_records(self, ids):
        for origin, records in self.records.items():
            if any(one.id in ids for one in records.values()):
                self.records[origin] = {
                    number: one for number, one in records.items() if one.id not in ids or one.term == ERASURE
                }

    def insert(self, entry, origin=0):
        """Add a message unless it is present or was removed; True if it was added."""
        if entry.id in self.entries or entry.id <= self.floor or entry.id in self.superseded:
            return False
        self.entries[entry.id] = Message(entry.id, entry.msg, entry.fields)
        self.origins[entry.id] = origin
        self.order.append(entry.id)
        return True

    def insert_all(self, entries):
        """Add messages without records, as versions before 0.2 copied them from other replicas."""
        for entry in entries:
            self.insert(entry)

    @property
    def texts(self):
        """The texts of all messages."""
        return [one.msg for one in self.entries.values()]

    def entry(self, message_id):
        """A message with the node that accepted it."""
        return self.entries[message_id]._replace(node=self.nodes.get(self.origins[message_id], ""))

    def load(self, origin, after, upto):
        """See SqliteJournal."""
        found = []
        used_bytes = 0
        records = self.records.get(origin, {})
        for record in (records[number] for number in range(after + 1, upto + 1) if number in records):
            used_bytes += content_bytes(record)
            if found and (used_bytes > LOAD_BYTES or len(found) == PAGE_MESSAGES):
                return Range(origin, after, found[-1].sequence, tuple(found))
            found.append(record)
        return Range(origin, after, upto, tuple(found))

    def rows(self, _slot, origin, after, upto):
        """See nodes.storage.feed.Rows."""
        records = self.records.get(origin, {})
        for number in range(after + 1, upto + 1):
            if number in records and records[number].id in self.entries:
                message = self.entry(records[number].id)
                arrival, *holder = self.holders[message.id]
                holder = [0, 0] if holder == [origin, number] else holder
                yield arrival, *holder, origin, number, checksum(message), *message

    def ids(self, after="", before=""):
        """The ids between two in ascending order."""
        ids = sorted(self.entries)
        return ids[bisect.bisect_right(ids, after) : bisect.bisect_left(ids, before or ABOVE_ALL)]

    def expire(self, until, above_bytes=0):
        """See SqliteJournal."""
        old = set()
        used_bytes = sum(map(content_bytes, self.entries.values())) if above_bytes else 0
        for one in self.ids():
            if one > until or (above_bytes and used_bytes <= above_bytes):
                break
            old.add(one)
            used_bytes -= content_bytes(self.entries.pop(one))
        if old:
            self._drop_records(old)
            self.floor = max(self.floor, *old)
        return len(old)


class MemoryJournal:
    """A journal in memory.

    Args:
        tables: the initial content, which commits change.
        draw: draws incarnations.
        retention: what the journal keeps.
    """

    def __init__(self, tables, draw, retention=KEEP_ALL):
        self.tables = tables
        self.erased = tables.erased
        self.retention = retention
        self._draw = draw
        self.name = str(uuid.uuid4())
        self.broken = asyncio.Event()
        self.why = ""
        self.opened = Opened(draw(), dict(tables.vector), tables.in_sync)

    async def commit(self, ranges, in_sync):
        """See SqliteJournal."""
        self.tables.commit(ranges, in_sync)

    def commit_now(self, _ranges, _in_sync):
        """See SqliteJournal; always False, so that tests can hold up every commit."""
        return False

    async def new_incarnation(self):
        """See SqliteJournal."""
        return self._draw()

    async def load(self, origin, after, upto):
        """See SqliteJournal."""
        return self.tables.load(origin, after, upto)

    async def find_key(self, key):
        """See SqliteJournal; keys never expire here."""
        return self.tables.keys.get(key)

    async def read(self, after, limit, *, before="", newest_first=False, wanted=NO_SEARCH):
        """See SqliteJournal; a search is not limited in time."""
        ids = self.tables.ids(after, before)
        everything = map(self.tables.entry, reversed(ids) if newest_first else ids)
        found, used_bytes = list[Message](), 0
        for entry in filter(matcher(wanted).matches, everything):
            found.append(entry)
            used_bytes += content_bytes(entry)
            if len(found) == limit or used_bytes >= PAGE_BYTES:
                return Matches(found, entry.id)
        return Matches(found, None)

    async def since(self, wanted, stored, live):
        """See SqliteJournal."""
        return feed.page(self.tables.rows, wanted, stored, live)

    async def arrivals(self, after, upto):
        """See SqliteJournal; limited by number only."""
        tables = self.tables
        found = [
            (number, tables.entry(one))
            for number, one in enumerate(tables.order[after:upto], after + 1)
            if one in tables.entries
        ][:PAGE_MESSAGES]
        return [entry for _, entry in found], found[-1][0] if len(found) == PAGE_MESSAGES else upto

    def last_arrival(self):
        """See SqliteJournal."""
        return len(self.tables.order)

    def floor(self):
        """See SqliteJournal."""
        return self.tables.floor

    async def hours(self, from_hour, until):
        """See SqliteJournal."""
        found = {}
        first = max(from_hour, hour_of(self.tables.floor) + 1 if self.tables.floor else 0)
        for one in self.tables.entries.values():
            if one.id <= until and (hour := hour_of(one.id)) >= first:
                sums = found.get(hour, HourDigest(hour, 0, 0))
                crc = checksum(one)
                found[hour] = HourDigest(hour, sums.messages + 1, sums.digest + crc)
        return found

    async def lacking(self, entries):
        """See SqliteJournal."""
        tables = self.tables
        removed = {one.id for one in entries if one.id <= tables.floor} | tables.superseded | tables.erased
        return [one for one in entries if one.id not in tables.entries and one.id not in removed]

    async def expire(self, until, *, above_bytes=0):
        """See SqliteJournal."""
        return self.tables.expire(until, above_bytes)

    async def size(self):
        """See SqliteJournal."""
        return Size(len(self.tables.entries), 0, 0)
