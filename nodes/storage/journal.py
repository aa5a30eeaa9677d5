"""The journal of a logging node: stores and reads records. One process uses it at a time."""

import sqlite3
from collections import Counter
from collections.abc import Callable, Collection, Sequence, Set
from functools import partial
from typing import TypeVar

import structlog

from common.cluster.ids import ClusterId
from common.errors import StoreError
from common.protocol.content import Message
from common.protocol.position import Position
from common.protocol.replication import HourDigest, InSyncSet, Lineage, PackedRecords, Record
from common.topics import URGENT_TOPICS, Topics, is_internal
from nodes.storage.db import tables
from nodes.storage.db.connections import UnusableError, is_full
from nodes.storage.engine import StorageEngine
from nodes.storage.log import tombstones, totals
from nodes.storage.log.reader import Log
from nodes.storage.maintenance import excess
from nodes.storage.maintenance.compaction import settling
from nodes.storage.maintenance.opening import INHERITED
from nodes.storage.read import lookups, ranges
from nodes.storage.segments import catalog, claims
from nodes.storage.segments.catalog import Tier
from nodes.storage.snapshot import Snapshot, log_of
from nodes.storage.values import (
    ABOVE_ALL,
    ALL_IDS,
    EVERY_TOPIC,
    Claim,
    DiskUsage,
    IdRange,
    Matches,
    Range,
    TopicSize,
)
from nodes.storage.write import commit, erasures, keys, retention, screening

logger = structlog.get_logger()

PLANS = 3  # attempts to find a moment without a pending cut-off; other nodes decide, too
MESSAGES_SHARE = 0.5  # of the reserve that messages may take; the rest is for removing them

T = TypeVar("T")


class SqliteJournal(StorageEngine):
    """A store of records by origin and sequence, and of messages by id.

    Each method picks a thread of the engine, and runs a function of `write`, `read` or `log` there. `StorageEngine`
    describes the arguments, and when a call that raised StoreError may be repeated.
    """

    key_bytes = 0  # the size of the idempotency keys at the last `measure_keys`
    _erasure_size = (0, 0, 0), 0  # the counts of erasures when their size was last measured, and that size

    # Commits

    async def commit(self, new: Sequence[Range], in_sync: InSyncSet | None, listed: Collection[int] = ()) -> None:
        """Store ranges, the version vector that results, and the in-sync set, in one flushed transaction.

        A message whose id is already stored keeps its content; its new record is stored as an alias. Records up to the
        vector are already stored and are ignored. Two messages with one key and one content are merged. Erasures and
        cut-offs remove their messages whichever arrives first. The transaction touches only SQLite, and nothing waits
        for the bucket: what concerns sealed messages is left to the compactor, and reads apply it until then.

        The records of `listed` origins repeat no old id; see nodes.storage.write.screening.

        An in-sync set without records is committed even if there is no room for it: then the journal remembers only
        that its set is outdated, which has no members when it is opened again.
        """

        def screen_and_store(connection: sqlite3.Connection) -> None:
            suspects = screening.NO_SUSPECTS
            if new and self.segments.last_id:  # in this thread, nothing is sealed between the two steps
                suspects = self._on_snapshot(connection, lambda log: screening.screen(log, new, listed))
            self._store(connection, new, in_sync, suspects)

        await self._write(screen_and_store)

    def commit_now(self, new: Sequence[Range], in_sync: InSyncSet | None) -> bool:
        """Commit before returning, if that takes less time than handing the commit to another thread.

        Returns: True if it was committed, False if nothing was done. Raises StoreError like `commit`.
        """
        if self._commit_s > self._short_s or self._wal.error or not commit.is_short(new, self.segments.last_id):
            return False
        self._require_usable()
        try:
            done = self._writer.run_here(
                lambda connection: self._store(connection, new, in_sync, screening.NO_SUSPECTS)
            )
        except (UnusableError, OSError, sqlite3.Error) as error:
            raise self._failure(error) from error
        if done:
            self._checkpoint_if_due()
            self.changes.note()
        return done

    def _store(
        self,
        connection: sqlite3.Connection,
        new: Sequence[Range],
        in_sync: InSyncSet | None,
        suspects: screening.Suspects,
    ) -> None:
        limits = self.sizes if self.sealing else None
        try:
            self._change(
                connection,
                lambda log: commit.store(
                    log, self.cache, new, in_sync, self._clock(), limits=limits, suspects=suspects
                ),
                share=1.0 if _only_removals(new) else MESSAGES_SHARE,
            )
        except (OSError, sqlite3.Error) as error:
            if new or not in_sync or not is_full(error) or not self._files.mark_outdated():
                raise
            logger.warning(
                "there is no room for the in-sync set: the journal is marked as outdated", path=str(self._path)
            )
        else:
            if in_sync:
                self._files.mark_current()

    async def new_incarnation(self) -> int:
        """Draw an incarnation, store and return it."""
        work = partial(tables.new_incarnation, address=self._address, draw=self._draw)
        return await self._write(partial(self._transact, work=work))

    # Reads

    async def short_read(self, work: Callable[[Snapshot], T], topics: Topics = EVERY_TOPIC) -> T:
        """Run `work` on a snapshot of some topics, in a thread that no scan occupies."""
        return await self.look_up(lambda log: work(Snapshot(log)), topics)

    async def long_read(self, work: Callable[[Snapshot], T], view: Callable[[Snapshot], Snapshot] | None = None) -> T:
        """Run a scan on a snapshot, which `view` may narrow. It should return after about `scan_s`."""
        narrow = (lambda log: log_of(view(Snapshot(log)))) if view else None
        return await self.scan(lambda log: work(Snapshot(log)), narrow)

    async def read(
        self,
        after: str,
        limit: int,
        *,
        before: str = "",
        newest_first: bool = False,
        topics: Topics = EVERY_TOPIC,
    ) -> Matches:
        """The first messages with an id above `after` and below `before` ("": no bound), in id order.

        At most `limit`, and about PAGE_BYTES. With `newest_first`: the last ones, in descending order. The node that
        accepted a message is known if it was in an in-sync set that was committed here.
        """
        bounds = (after, before or ABOVE_ALL, limit)
        return await self.look_up(lambda log: lookups.page(log, *bounds, newest_first=newest_first), topics)

    async def get(self, message_ids: Collection[str], topics: Topics = EVERY_TOPIC) -> list[Message]:
        """The messages in the log that have one of up to PAGE_MESSAGES ids, in id order."""
        wanted = [message_id for message_id in message_ids if message_id not in self.erased]  # those need no bucket
        return await self.look_up(partial(lookups.get, message_ids=wanted), topics)

    async def newest_bound(self, count: int, topics: Topics = EVERY_TOPIC) -> str:
        """The id of the message just below the newest `count` ones; "" if the log has no more than those."""
        return await self.look_up(lambda log: log.newest_bound(count), topics)

    async def arrivals(self, after: int, upto: int, topics: Topics = EVERY_TOPIC) -> tuple[list[Message], int]:
        """The first messages with an arrival number in (after, upto], and the number up to which these are all.

        About PAGE_BYTES, at most PAGE_MESSAGES. Numbers may be missing, and are never reused.
        """
        return await self.look_up(lambda log: lookups.arrivals(log, after, upto), topics)

    async def load(
        self, origin: int, after: int, upto: int, needed: IdRange = ALL_IDS, topics: Collection[str] | None = None
    ) -> Range:
        """The records of an origin in (after, upto]: at most PAGE_MESSAGES, about LOAD_BYTES, and at least one.

        The range ends at its last record if it was cut short, else at `upto`. A missing sequence was removed by
        retention or by an erasure, or its message is outside of the `needed` ids or of the `topics`, if given.
        """

        def read(log: Log) -> Range:
            return ranges.load(log if topics is None else log.within(topics), origin, after, upto, needed)

        await self.require_checked_catalog()
        return await self.look_up(read)

    async def known_ids(self, message_ids: Collection[str]) -> set[str]:
        """The subset of the ids whose messages are stored, merged into others, or erased."""
        wanted = [message_id for message_id in message_ids if message_id not in self.erased]
        return set(message_ids) - await self.look_up(lambda log: log.unknown(wanted))

    @property
    def erased(self) -> Set[str]:
        return self.cache.erased

    # Idempotency keys

    async def find_keys(self, wanted: Sequence[str]) -> dict[str, Claim]:
        """The last claim of each known idempotency key; it may have expired."""
        return await self._read(self._files.key_readers, lambda log: keys.find(log, wanted))

    async def forget_keys(self, now_s: float) -> None:
        """Remove the idempotency keys that have expired at a time in seconds since 1970, and measure the others."""
        while await self._write(partial(self._transact, work=partial(keys.forget, now_s=now_s))):
            self.needs_scrub = True
        await self.measure_keys()

    async def measure_keys(self) -> None:
        self.key_bytes = await self._run(self._scanners, keys.size_bytes)

    async def forget_removed_keys(self, topic: str, above_bytes: float) -> None:
        """Remove the oldest keys of messages that have left a declared topic, until the rest take `above_bytes`."""
        while numbers := await self.in_background(partial(keys.surplus_pages, topic=topic, above_bytes=above_bytes)):
            await self._write(partial(self._transact, work=partial(claims.delete, numbers=numbers)))
            self.needs_scrub = True

    # Records that remove messages; they take effect when they are numbered and committed

    async def find_excess(self, topic: str, limit_bytes: int, tolerance_bytes: int = 0, *, seals: bool) -> str:
        """The id up to which the messages of a topic exceed a size limit, or ""; see `excess.ExcessSearch`."""

        def begin(log: Log) -> excess.ExcessSearch | None:
            if any(cutoff.topic == topic for cutoff in log.pending.cutoffs):  # expired rows would count
                return None
            return excess.ExcessSearch(log, self, topic, limit_bytes, tolerance_bytes, seals=seals)

        await self.require_checked_catalog()
        for _ in range(PLANS):
            await settling.expire_rows(self)
            async with self.sealer.filling:
                search = await self.in_background(begin)
            if search:
                if (until := await search.bound()) and not topic:
                    return await self.in_background(partial(excess.sparing_newest, until=until, limits=self.sizes))
                return until
        return ""

    async def plan_cutoffs(self, until: str, *, topic: str = "") -> list[Record]:
        """Cut-offs for the next batch of the oldest messages of a topic up to the id `until`; [] if there is none."""
        failure: StoreError | None = None  # once set, plan past unreadable segments, or they would block retention

        def plan(log: Log) -> list[Record] | None:
            stale = (segment for segment in catalog.stale(log.sql) if segment.topic == topic)
            is_pending = any(cutoff.topic == topic for cutoff in log.pending.cutoffs)
            if is_pending or any(not failure or log.pending.has_expired(segment) for segment in stale):
                return None
            return retention.plan(log, until, topic)

        await self.require_checked_catalog()
        for _ in range(PLANS):
            if (cutoffs := await self.in_background(plan)) is not None:
                return cutoffs
            try:
                await self.compactor.expire()
            except StoreError as error:
                failure = error
        if failure:
            raise failure
        return []

    async def plan_forgetting(self, topic: str, position: str) -> list[Record]:
        """Cut-offs for the records of a topic that a position covers; raises InvalidMessageError if that is none."""
        plan = partial(retention.plan_forgetting, topic=topic, position=Position.parse(position))
        await self.require_checked_catalog()
        return await self.look_up(plan)

    async def plan_erasure(self, *message_ids: str, topics: Collection[str] | None = None) -> list[Record]:
        """Erasure records for these messages and their aliases. Ids that are unknown in `topics` are skipped."""
        pool = self._scanners if len(message_ids) > 1 else self._readers
        return await self._read(pool, lambda log: erasures.plan(log, message_ids, topics))

    @property
    def unannounced(self) -> Set[str]:
        """The ids that were erased here by their key, and that other replicas may not know."""
        return self.cache.unannounced

    # Comparison with other replicas

    async def hours(self, from_hour: int, until: str) -> dict[int, HourDigest]:
        """The digest of each hour from `from_hour` to the id `until`."""
        sums = await self.in_background(lambda log: totals.hours_until(log, from_hour, until))
        return {hour: HourDigest(hour, messages, digest) for hour, messages, digest in sums}

    async def count_until(self, from_hour: int, until: str) -> int:
        """The number of clients' messages from `from_hour` to the id `until`; `hours` also counts internal ones."""
        sums = await self.in_background(lambda log: totals.hours_until(log.within(None), from_hour, until))
        return sum(messages for _, messages, _ in sums)

    async def hour_after(self, from_hour: int, count: int) -> int | None:
        """The hour that follows the first `count` hours with messages from `from_hour` on; None if there is none."""
        return await self.in_background(lambda log: totals.hour_after(log, from_hour, count))

    async def lacking(self, entries: Sequence[Message]) -> list[Message]:
        """The entries that are neither stored, merged nor erased here."""
        # What an earlier version expired only here will soon expire everywhere, unless retention was switched off.
        floor = self.cache.old_floor if any(self.retention) else ""
        kept = [entry for entry in entries if entry.topic or entry.id > floor]
        known = await self.known_ids([entry.id for entry in kept])
        return [entry for entry in kept if entry.id not in known]

    async def removals(self, after: str) -> list[Record]:
        """Unnumbered erasures for the first PAGE_MESSAGES erased ids above `after`, in id order."""
        return await self.scan(lambda log: erasures.page(log, after))

    # Sizes

    async def size(self) -> DiskUsage:
        """The size of the journal. Sealed messages count until their removal is applied, internal ones never."""
        counts = len(self.erased), self.cache.erasure_rows, self.segments.erasures.pages

        def measure(log: Log) -> DiskUsage:
            if self._erasure_size[0] != counts:
                self._erasure_size = counts, tombstones.size_bytes(log)
            files, objects = catalog.totals(log.sql, Tier.FILE), catalog.totals(log.sql, Tier.OBJECT)
            sealed_bytes = files.size_bytes + self.segments.history_bytes
            internal = Counter[str]()
            for topic, tiers in catalog.topic_totals(log.sql).items():
                internal.update({tier: sums.messages for tier, sums in tiers.items() if is_internal(topic)})
            archived = objects.messages - internal[Tier.OBJECT]
            return DiskUsage(
                messages=catalog.all_messages(log.sql) - internal.total(),
                bytes=self._files.size_bytes() + sealed_bytes,
                flushed_ms=self._flushed_ms,
                free_bytes=self._files.free_bytes(),
                segments=files.segments + objects.segments,
                sealed_messages=files.messages - internal[Tier.FILE] + archived,
                sealed_bytes=sealed_bytes,
                archived_messages=archived,
                archived_bytes=objects.size_bytes,
                erasure_bytes=self._erasure_size[1],
            )

        return await self.look_up(measure)

    async def topic_totals(self) -> dict[str, dict[str, catalog.Totals]]:
        """`catalog.topic_totals`, which reads one small table."""
        return await self.look_up(lambda log: catalog.topic_totals(log.sql))

    async def usages(self, topics: Collection[str]) -> dict[str, totals.Usage]:
        return await self.look_up(partial(totals.usages, topics=topics, limits=self.sizes))

    async def topic_sizes(self) -> dict[str, TopicSize]:
        """The size of `default`, and of each other topic that has messages, internal ones included."""
        return await self.look_up(totals.topic_sizes)

    # What the node remembers about its cluster

    async def store_cluster_id(self, held: ClusterId) -> None:
        store = partial(tables.set_cluster_id, held=held, holder=self._address)
        await self._write(partial(self._transact, work=store))
        self.cluster_id, self.holder = held, self._address

    async def store_lineage(self, lineage: Lineage) -> None:
        await self._write(partial(self._transact, work=partial(tables.set_lineage, lineage=lineage)))

    async def store_peer_topics(self, text: str) -> None:
        """Store the settings of topics that the other nodes have reported."""
        await self._write(partial(self._transact, work=partial(tables.set_meta, values={tables.PEER_TOPICS: text})))
        self.peer_topics = text

    async def store_sealing_peers(self, peers: frozenset[str]) -> None:
        values = {tables.SEALING_PEERS: " ".join(sorted(peers))}
        await self._write(partial(self._transact, work=partial(tables.set_meta, values=values)))
        self.sealing_peers = peers

    async def mark_inherited(self) -> None:
        """Set `inherited` for good, because an earlier version has written to the journal of a peer."""
        await self.in_transaction(lambda log: tables.set_meta(log.sql, {INHERITED: "1"}))
        self.inherited = True


def _only_removals(new: Sequence[Range]) -> bool:
    """True if all records are erasures, cut-offs, or messages of the URGENT_TOPICS."""
    return all(
        type(received.records) is not PackedRecords
        and all(record.term < 0 or record.topic in URGENT_TOPICS for record in received.records)
        for received in new
    )
