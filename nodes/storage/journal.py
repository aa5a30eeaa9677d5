"""The journal of a logging node, which stores and reads its records. One process uses it at a time.

`SqliteJournal` has what replication, handlers and queries need. Three groups of its members serve the rest of a node:
`ClusterNotes`, `JournalHealth` and `JournalMaintenance`. Queries read through `nodes.storage.read_snapshot`.

A *record* is a message, an erasure, or a *cut-off* by which retention removes old messages. Each has an *origin*, which
is the run of the node that accepted it, and a sequence number. Messages are committed to SQLite, and later *sealed*
into Parquet files, the *segments*. A segment is *stale* while a cut-off has not been applied to it. A `topic` is the
name that records carry, which is "" for the topic that users call `default`.
"""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence, Set
from functools import partial
from pathlib import Path
from typing import TypeVar

from common.cluster.cluster_ids import ClusterId
from common.errors import StoreError
from common.protocol.log_message import Message
from common.protocol.read_position import Position, draw_incarnation
from common.protocol.replication import HourDigest, InSyncSet, Lineage, Record
from common.runtime.memory_budget import ROOMY, MemoryShares
from common.topics import DEFAULT, Topics, has_blobs, is_internal, stored_name
from nodes.storage.db import metadata_tables
from nodes.storage.db.locking_and_opening import SCANNERS, Files
from nodes.storage.log import message_totals, tombstones
from nodes.storage.log.reader import Log
from nodes.storage.maintenance import size_limit_cutoff
from nodes.storage.maintenance.compaction import deferred_removals
from nodes.storage.maintenance.damage import file_checks
from nodes.storage.maintenance.seal.sealer import RETRIES_S
from nodes.storage.read import lookups, pages_with_cached_texts, replication_ranges
from nodes.storage.read_snapshot import Snapshot, log_of
from nodes.storage.segments import catalog, sealed_idempotency_keys
from nodes.storage.segments.bucket_range_reads import Remote
from nodes.storage.segments.catalog import Tier
from nodes.storage.transaction_runner import SHORT_S, StorageEngine, Turn
from nodes.storage.value_types import (
    ABOVE_ALL,
    ALL_IDS,
    DEFAULT_LIMITS,
    EVERY_TOPIC,
    KEEP_ALL,
    SCAN_S,
    Absences,
    Claim,
    DiskUsage,
    IdRange,
    KnownText,
    Matches,
    Range,
    Retention,
    SegmentLimits,
    Stored,
    TopicSize,
    Usage,
)
from nodes.storage.write import erasures, idempotency_keys, retention

PLANS = 3  # attempts to find a moment without a pending cut-off; other nodes decide, too

T = TypeVar("T")


class SqliteJournal:
    """A store of records by origin and sequence, and of messages by id.

    Each method raises StoreError when it fails. It may be called again unless `health.broken` is set: a transaction
    that fails for lack of room, or because of a lock, is rolled back. After any other error of the disk nothing more is
    read or written, because the file cannot be trusted. A damaged segment fails only the calls that need it.

    Args:
        path: the file; it and its folder are created if they are missing.
        cluster_name: the cluster that the messages belong to.
        address: host:port of this node.
        on_commit: called in the writing thread with the duration of each transaction, including its flush, in seconds.
        draw: takes the known incarnations, and draws another one, which is never 0.
        clock: returns the time in seconds since 1970.
        short_s: the longest transaction, in seconds, after which `commit_now` commits in the thread of the event loop.
        retention: what the journal keeps.
        sizes: of its segments.
        memory: what its caches, its merges and the queries on it may take.
        remote: the bucket of the archive, if there is one.
        keeps_reserve: hold back disk space, with which the journal opens and removes messages on a full disk. If that
            is missing or too small, the journal opens as a copy in memory, and refuses all writes.

    Attributes:
        name: a UUID of this journal; a copy that another node opens gets a new one.
        opened: the content when the journal was opened, and the new incarnation.
        changes: counts the transactions, and the changes of `maintenance.sealing` and of `repairs.damaged`.
        memory: as in the arguments.
        scan_s: seconds for which a `long_read` should keep its connection; a scan then returns a cursor.
        scan_threads: how many of those run at once.
        shares_machine: all replicas run on this machine.
        cluster: what the node remembers about its cluster.
        health: whether the journal can be read and written.
        maintenance: its background jobs.
        repairs: finds damaged segments, and rebuilds them from the records of a peer.
        engine: its threads, files and jobs. Only storage and tests may use it.

    Raises:
        FatalError: the file cannot be opened, is not a journal, is damaged, belongs to another cluster or has another
            format, or another logging node uses it.
    """

    def __init__(
        self,
        path: Path,
        cluster_name: str,
        address: str,
        *,
        on_commit: Callable[[float], object] = lambda _seconds: None,
        draw: Callable[[Collection[int]], int] = lambda known: draw_incarnation(known, time.time()),
        clock: Callable[[], float] = time.time,
        short_s: float = SHORT_S,
        retention: Retention = KEEP_ALL,
        sizes: SegmentLimits = DEFAULT_LIMITS,
        memory: MemoryShares = ROOMY,
        remote: Remote | None = None,
        files: Callable[[Path, contextlib.ExitStack], Files] = Files,
        keeps_reserve: bool = False,
    ) -> None:
        self.engine = engine = StorageEngine(
            path,
            cluster_name,
            address,
            on_commit=on_commit,
            draw=draw,
            clock=clock,
            short_s=short_s,
            sizes=sizes,
            memory=memory,
            remote=remote,
            files=files,
            keeps_reserve=keeps_reserve,
        )
        self.name = engine.name
        self.opened = engine.opened
        self.changes = engine.changes
        self.memory = memory
        self.scan_s = SCAN_S
        self.scan_threads = SCANNERS
        self.shares_machine = False
        self.cluster = ClusterNotes(engine, address)
        self.health = JournalHealth(engine)
        self.maintenance = JournalMaintenance(engine)
        self.repairs = engine.repairs
        self._retention = retention
        self._on_committed: Callable[[Sequence[Range]], object] | None = None
        # A cache for `size`: three counts that change with the erasures, and the bytes that those took at these counts.
        # It is one tuple, so that a thread replaces both at once.
        self._erasure_size = (0, 0, 0), 0

    def close(self) -> None:
        """Finish the work that was started, and close the file."""
        self.engine.close()

    @property
    def folder(self) -> Path:
        """The folder that has the journal."""
        return self.engine.folder

    def request(self, call: Callable[[], T]) -> "asyncio.Future[T]":
        """Run a blocking call in one of the journal's threads that has no connection."""
        return self.engine.request(call)

    # Commits

    async def commit(self, new: Sequence[Range], in_sync: InSyncSet | None, listed: Collection[int] = ()) -> None:
        """Store ranges, the version vector that results, and the in-sync set, in one flushed transaction.

        A message whose id is already stored keeps its content; its new record is stored as an alias. Records up to the
        vector are already stored and are ignored. Two messages with one key and one content are merged. Erasures and
        cut-offs remove their messages whichever arrives first. The transaction touches only SQLite, and nothing waits
        for the bucket: what concerns sealed messages is left to the compactor, and reads apply it until then.

        The records of `listed` origins repeat no old id; see nodes.storage.write.duplicate_screening.

        An in-sync set without records is committed even if there is no room for it: then the journal remembers only
        that its set is outdated, which has no members when it is opened again.
        """
        await self.engine.commit(new, in_sync, listed)
        if self._on_committed:
            self._on_committed(new)

    def commit_now(self, new: Sequence[Range], in_sync: InSyncSet | None) -> bool:
        """Commit before returning, if that takes less time than handing the commit to another thread.

        Returns: True if it was committed, False if nothing was done. Raises StoreError like `commit`.
        """
        is_committed = self.engine.commit_now(new, in_sync)
        if is_committed and self._on_committed:
            self._on_committed(new)
        return is_committed

    async def new_incarnation(self) -> int:
        """Draw an incarnation, store and return it."""
        return await self.engine.new_incarnation()

    async def store_lineage(self, lineage: Lineage, absences: Absences) -> None:
        """Store the lineage and the absences that `opened` has at the next start."""
        await self.engine.update(partial(metadata_tables.set_lineage, lineage=lineage, absences=absences))

    def watch_commits(self, on_committed: Callable[[Sequence[Range]], object]) -> None:
        """Set the function that gets the ranges of each commit, in the event loop, before the commit returns."""
        self._on_committed = on_committed

    def watch_removals(
        self, on_removed: Callable[[Collection[str]], object], on_expired: Callable[[str], object]
    ) -> None:
        """Set the two functions that are called after a commit, in the thread that committed.

        Args:
            on_removed: gets the ids of the messages that left the log by erasure, retention, or the loss of their key.
                It omits sealed messages that expire, and may name ids that were never stored here.
            on_expired: gets the highest id that new cut-offs cover in the topic `default`.
        """
        self.engine.on_removed, self.engine.on_expired = on_removed, on_expired

    # Reads

    async def short_read(self, work: Callable[[Snapshot], T], topics: Topics = EVERY_TOPIC) -> T:
        """Run `work` on a snapshot of some topics, in a thread that no scan occupies."""
        return await self.engine.look_up(lambda log: work(Snapshot(log)), topics)

    async def long_read(
        self,
        work: Callable[[Snapshot], T],
        view: Callable[[Snapshot], Snapshot] | None = None,
        turn: Turn = contextlib.nullcontext,
    ) -> T:
        """Run a scan in its `turn`, on a snapshot that `view` may narrow. It should return after about `scan_s`."""
        # The caller's functions take a Snapshot, and the engine's a Log. So wrap that, and unwrap the result of `view`.
        narrow = (lambda log: log_of(view(Snapshot(log)))) if view else None
        return await self.engine.scan(lambda log: work(Snapshot(log)), narrow, turn)

    async def read(
        self,
        after: str,
        limit: int,
        *,
        before: str = "",
        newest_first: bool = False,
        topics: Topics = EVERY_TOPIC,
    ) -> Matches:
        """Return the first messages with an id above `after` and below `before` ("": no bound), in id order.

        At most `limit`, and about PAGE_BYTES. With `newest_first`: the last ones, in descending order. The node that
        accepted a message is known if it was in an in-sync set that was committed here.
        """
        bounds = (after, before or ABOVE_ALL, limit)
        return await self.engine.look_up(lambda log: lookups.page(log, *bounds, newest_first=newest_first), topics)

    async def page_ids(self, after: str, limit: int, topics: Topics = EVERY_TOPIC) -> list[str]:
        """Return the ids among the first `limit` above `after` for which `read_with_texts` can use a known text."""
        return await self.engine.look_up(lambda log: pages_with_cached_texts.page_ids(log, after, limit), topics)

    async def read_with_texts(
        self, after: str, limit: int, known: Mapping[str, KnownText], topics: Topics = EVERY_TOPIC
    ) -> tuple[Matches, list[Stored]]:
        """Like `read`, but it does not read the texts that are `known` by id. Those of absent messages are ignored.

        Returns: the page, and its messages whose texts were read from the journal.
        """
        return await self.engine.look_up(lambda log: pages_with_cached_texts.page(log, after, limit, known), topics)

    async def get(self, message_ids: Collection[str], topics: Topics = EVERY_TOPIC) -> list[Message]:
        """Return the messages in the log that have one of up to PAGE_MESSAGES ids, in id order."""
        wanted = [message_id for message_id in message_ids if message_id not in self.erased]  # those need no bucket
        return await self.engine.look_up(partial(lookups.get, message_ids=wanted), topics)

    async def total(self, topics: Topics = EVERY_TOPIC) -> tuple[int, str]:
        """Return the number of messages and their highest id, from one snapshot. The id is "" if there are none."""
        return await self.engine.look_up(lookups.total, topics)

    async def newest_bound(self, count: int, topics: Topics = EVERY_TOPIC) -> str:
        """Return the id of the message just below the newest `count` ones, or "" if the log has no more than those."""
        return await self.engine.look_up(lambda log: log.newest_bound(count), topics)

    async def arrivals(self, after: int, upto: int, topics: Topics = EVERY_TOPIC) -> tuple[list[Message], int]:
        """Return the first messages with an arrival number in (after, upto], and the number up to which these are all.

        About PAGE_BYTES, at most PAGE_MESSAGES. Numbers may be missing, and are never reused.
        """
        return await self.engine.look_up(lambda log: lookups.arrivals(log, after, upto), topics)

    def last_arrival(self) -> int:
        """Return the arrival number of the last message that was committed."""
        return self.engine.cache.last_arrival

    async def load(
        self, origin: int, after: int, upto: int, needed: IdRange = ALL_IDS, topics: Collection[str] | None = None
    ) -> Range:
        """Return the records of an origin in (after, upto]: at most PAGE_MESSAGES, about LOAD_BYTES, and at least one.

        The range ends at its last record if it was cut short, else at `upto`. A missing sequence was removed by
        retention or by an erasure, or its message is outside of the `needed` ids or of the `topics`, if given.
        """

        def read(log: Log) -> Range:
            return replication_ranges.load(log if topics is None else log.within(topics), origin, after, upto, needed)

        await self.engine.require_checked_catalog()
        return await self.engine.look_up(read)

    async def known_ids(self, message_ids: Collection[str]) -> set[str]:
        """Return the subset of the ids whose messages are stored, merged into others, or erased."""
        wanted = [message_id for message_id in message_ids if message_id not in self.erased]
        return set(message_ids) - await self.engine.look_up(lambda log: log.unknown(wanted))

    def is_above_history(self, message_id: str) -> bool:
        """Check whether an id is above all blocks and segments, so that a commit alone detects a duplicate."""
        return message_id > self.engine.segments.last_id

    @property
    def erased(self) -> Set[str]:
        """The ids of all erased messages."""
        return self.engine.cache.erased

    # Idempotency keys

    async def find_keys(self, wanted: Sequence[str]) -> dict[str, Claim]:
        """Return the last claim of each known idempotency key; it may have expired, or be a ClaimWithoutMessage."""
        find = partial(idempotency_keys.find_for_append, keys=wanted)
        return await self.engine.read(self.engine.files.key_readers, find)

    # Records that remove messages; they take effect when they are numbered and committed

    async def find_excess(self, topic: str, limit_bytes: int, tolerance_bytes: int = 0, *, seals: bool) -> str:
        """Return the id up to which a topic's oldest messages must be removed to fit `limit_bytes`; "" if it fits.

        Up to `tolerance_bytes` of the excess may be missed. With `seals`, messages that are still in SQLite count with
        the size that they will have in a segment file.

        The sizes are right only when all earlier cut-offs, the removals that retention has decided, have been applied.
        If other nodes keep sending new ones, it gives up after PLANS attempts, and returns "".
        """

        def begin(log: Log) -> size_limit_cutoff.ExcessSearch | None:
            if any(cutoff.topic == topic for cutoff in log.pending.cutoffs):  # Expired rows would be counted.
                return None
            return size_limit_cutoff.ExcessSearch(log, self.engine, topic, limit_bytes, tolerance_bytes, seals=seals)

        await self.engine.require_checked_catalog()

        # Apply the pending cut-offs and begin the search. Try again if a new cut-off has arrived in between.
        for _ in range(PLANS):
            await deferred_removals.expire_rows(self.engine)
            # Wait while the sealer moves rows into a segment, because those messages would be counted in both.
            async with self.engine.sealer.filling:
                search = await self.engine.in_background(begin)
            if not search:
                continue
            until = await search.bound()
            # Lower the bound so that the newest minute of `default` stays, which followers may not have read yet.
            if until and topic == stored_name(DEFAULT):
                spare = partial(size_limit_cutoff.sparing_newest, until=until, limits=self.engine.sizes)
                return await self.engine.in_background(spare)
            return until
        return ""

    async def plan_cutoffs(self, until: str, *, topic: str = "") -> list[Record]:
        """Return the cut-off records that would remove the next batch of a topic's messages up to the id `until`.

        A cut-off is a decision of retention, which holds at once but is applied to rows and segments later. Planning
        needs the earlier ones to be applied, so this has the compactor do that, up to PLANS times.

        The result is empty if there are no such messages, or if new cut-offs keep arriving. If the attempts run out and
        the compactor has failed, its error is raised.
        """
        failure: StoreError | None = None

        def plan(log: Log) -> list[Record] | None:
            """Return None if earlier cut-offs of the topic must be applied first."""
            if any(cutoff.topic == topic for cutoff in log.pending.cutoffs):
                return None
            # A segment is stale while a cut-off has not been applied to it, and normally the plan waits for all of
            # those. But after a failure one may be unreadable, and would block retention forever. So it then waits only
            # for segments that have expired as a whole, which the compactor empties without reading them.
            stale = (segment for segment in catalog.stale(log.sql) if segment.topic == topic)
            for segment in stale:
                if failure is None or log.pending.has_expired(segment):
                    return None
            return retention.plan(log, until, topic)

        await self.engine.require_checked_catalog()

        # While earlier cut-offs are in the way, have the compactor apply them, and plan again.
        for _ in range(PLANS):
            cutoffs = await self.engine.in_background(plan)
            if cutoffs is not None:
                return cutoffs
            try:
                await self.engine.compactor.expire()
            except StoreError as error:
                failure = error
        if failure:
            raise failure
        return []

    async def plan_forgetting(self, topic: str, position: str) -> list[Record]:
        """Return the cut-off records that would remove the messages of a topic up to a consumer's position.

        Raises InvalidMessageError if `position` is malformed.
        """
        plan = partial(retention.plan_forgetting, topic=topic, position=Position.parse(position))
        await self.engine.require_checked_catalog()
        return await self.engine.look_up(plan)

    async def plan_erasure(self, *message_ids: str, topics: Collection[str] | None = None) -> list[Record]:
        """Return erasure records for these messages and their aliases. Ids that are unknown in `topics` are skipped."""
        pool = self.engine.files.scanners if len(message_ids) > 1 else self.engine.files.readers
        return await self.engine.read(pool, lambda log: erasures.plan(log, message_ids, topics))

    # Comparison with other replicas

    async def hours(self, from_hour: int, until: str) -> dict[int, HourDigest]:
        """Return the digest of each hour from `from_hour` to the id `until`."""
        sums = await self.engine.in_background(lambda log: message_totals.hours_until(log, from_hour, until))
        return {hour: HourDigest(hour, messages, digest) for hour, messages, digest in sums}

    async def count_until(self, from_hour: int, until: str) -> int:
        """Count the messages from the hour `from_hour` (since 1970) up to the id `until`, without internal topics."""
        sums = await self.engine.in_background(
            lambda log: message_totals.hours_until(log.within(None), from_hour, until)
        )
        return sum(messages for _, messages, _ in sums)

    async def hour_after(self, from_hour: int, count: int) -> int | None:
        """Skip `count` hours that have messages from `from_hour` on, and return the next such hour, or None."""
        return await self.engine.in_background(lambda log: message_totals.hour_after(log, from_hour, count))

    async def lacking(self, entries: Sequence[Message]) -> list[Message]:
        """Return those of the given messages that this journal has never had: not stored, merged or erased here."""
        # Messages of `default`, which is "", were removed here up to `old_floor` without a replicated cut-off. Peers
        # may still have those, but will soon expire them too, so they do not count as lacking unless retention is off.
        floor = self.engine.cache.old_floor if any(self._retention) else ""
        kept = [entry for entry in entries if entry.topic or entry.id > floor]
        known = await self.known_ids([entry.id for entry in kept])
        return [entry for entry in kept if entry.id not in known]

    async def removals(self, after: str) -> list[Record]:
        """Return unnumbered erasures for the first PAGE_MESSAGES erased ids above `after`, in id order."""
        return await self.engine.scan(lambda log: erasures.page(log, after))

    # Sizes

    async def size(self) -> DiskUsage:
        """Measure the journal's messages and disk usage for the node's status.

        Sealed messages count until their removal has been applied. Messages of internal topics are not counted.
        """
        # The size of the erasures is cached, and is measured again only when one of these three counts has changed.
        erasure_counts = len(self.erased), self.engine.cache.erasure_rows, self.engine.segments.erasures.pages

        def measure(log: Log) -> DiskUsage:
            """Add up the totals of the catalog and the sizes of the files, without the internal topics."""
            measured_counts, erasure_bytes = self._erasure_size
            if measured_counts != erasure_counts:  # Measuring them reads all of their rows.
                erasure_bytes = tombstones.size_bytes(log)
                self._erasure_size = erasure_counts, erasure_bytes

            # Segments are files on this disk, or objects in the bucket. `history_bytes` are local copies of objects.
            files = catalog.totals(log.sql, Tier.FILE)
            objects = catalog.totals(log.sql, Tier.OBJECT)
            sealed_bytes = files.size_bytes + self.engine.segments.history_bytes
            internal = Counter[str]()  # the messages of internal topics by tier
            blob_bytes = Counter[str]()
            for topic, tiers in catalog.topic_totals(log.sql).items():
                if is_internal(topic):
                    internal.update({tier: sums.messages for tier, sums in tiers.items()})
                if has_blobs(topic):
                    blob_bytes.update({tier: sums.size_bytes for tier, sums in tiers.items()})
            sealed_blob_bytes = blob_bytes[Tier.FILE] + blob_bytes[Tier.OBJECT]
            archived = objects.messages - internal[Tier.OBJECT]
            return DiskUsage(
                messages=catalog.all_messages(log.sql) - internal.total(),
                bytes=self.engine.files.size_bytes() + sealed_bytes,
                flushed_ms=self.engine.flushed_ms,
                free_bytes=self.engine.files.free_bytes(),
                segments=files.segments + objects.segments,
                sealed_messages=files.messages - internal[Tier.FILE] + archived,
                sealed_bytes=sealed_bytes,
                archived_messages=archived,
                archived_bytes=objects.size_bytes,
                erasure_bytes=erasure_bytes,
                unsealed_blob_bytes=blob_bytes.total() - sealed_blob_bytes,
                sealed_blob_bytes=sealed_blob_bytes,
                archived_blob_bytes=blob_bytes[Tier.OBJECT],
            )

        return await self.engine.look_up(measure)

    async def stored_topics(self) -> Collection[str]:
        """Return the topics that the precomputed sums list, internal ones included. It reads one small table."""
        return await self.engine.look_up(lambda log: catalog.topic_totals(log.sql).keys())

    async def usages(self, topics: Collection[str]) -> dict[str, Usage]:
        """Return rough sizes of some topics, from the precomputed sums."""
        return await self.engine.look_up(partial(message_totals.usages, topics=topics, limits=self.engine.sizes))

    async def topic_growth(self, from_hour: int) -> dict[str, tuple[int, int]]:
        """Return (messages since `from_hour`, bytes on the disk) for each topic but `default`."""
        return await self.engine.in_background(partial(message_totals.topic_growth, from_hour=from_hour))

    async def topic_sizes(self) -> dict[str, TopicSize]:
        """Return the size of `default`, and of each other topic that has messages, internal ones included."""
        return await self.engine.look_up(message_totals.topic_sizes)


class ClusterNotes:
    """What a node remembers about its cluster across restarts. Each `store_…` method sets the attribute of its name.

    Attributes:
        holder: the address of the node that stored the cluster id.
        peer_topics: the settings of topics that the other nodes have reported.
        sealing_peers: the other nodes that sealed when they last reported.
        inherited: a version without segments has written to this journal, or to that of a peer.
    """

    def __init__(self, engine: StorageEngine, address: str) -> None:
        self._engine, self._address = engine, address
        meta = engine.meta_at_opening
        self.holder = meta.get(metadata_tables.HOLDER, address)
        self.peer_topics = meta.get(metadata_tables.PEER_TOPICS, "")
        self.sealing_peers = frozenset(meta.get(metadata_tables.SEALING_PEERS, "").split())
        self.inherited = metadata_tables.INHERITED in meta

    @property
    def cluster_id(self) -> ClusterId:
        """The stored id of the cluster."""
        return self._engine.cluster_id

    async def store_cluster_id(self, held: ClusterId) -> None:
        """Store the id of the cluster, with this node as its holder."""
        await self._engine.update(partial(metadata_tables.set_cluster_id, held=held, holder=self._address))
        self._engine.cluster_id, self.holder = held, self._address

    async def store_peer_topics(self, text: str) -> None:
        await self._engine.update(partial(metadata_tables.set_meta, values={metadata_tables.PEER_TOPICS: text}))
        self.peer_topics = text

    async def store_sealing_peers(self, peers: frozenset[str]) -> None:
        await self._engine.update(
            partial(metadata_tables.set_meta, values={metadata_tables.SEALING_PEERS: " ".join(sorted(peers))})
        )
        self.sealing_peers = peers

    async def mark_inherited(self) -> None:
        """Set `inherited` permanently."""
        await self._engine.in_transaction(
            lambda log: metadata_tables.set_meta(log.sql, {metadata_tables.INHERITED: "1"})
        )
        self.inherited = True


class JournalHealth:
    """Whether a journal can be read and written, and why not.

    Attributes:
        broken: set when the content cannot be trusted any more.
        is_in_memory: it is a read-only copy in memory, because the disk is full; open it again after `wait_for_room`.
        disk: tells whether flushes are slow or hang. The node runs it.
    """

    def __init__(self, engine: StorageEngine) -> None:
        self._engine = engine
        self.broken, self.is_in_memory = engine.broken, engine.is_in_memory
        self.disk = engine.disk

    @property
    def why(self) -> str:
        """The reason for `broken`; empty before."""
        return self._engine.why

    @property
    def has_archive(self) -> bool:
        """True if it has a bucket from which to read archived messages."""
        return self._engine.segments.remote is not None

    def why_stalled(self, now_s: float) -> str:
        """Return why reads make no progress, or "" if they do. `now_s` is the time of the event loop."""
        return self._engine.stalls.reason(now_s)

    def why_full(self) -> str:
        """Return why clients should not add messages, or "" if there is room.

        Removals and peers may still use some of the headroom, and the reserve.
        """
        return self._engine.why_full()

    def is_reserve_low(self) -> bool:
        """Return True if little is left of the disk space that is held back for removals."""
        return self._engine.segments.reserve.is_low()

    async def wait_for_room(self) -> None:
        """Return when this journal is a copy in memory, and the disk may have room to open the real one."""
        await self._engine.wait_for_room()


class JournalMaintenance:
    """The background work of a journal. The node runs these jobs, and decides when. Methods raise StoreError.

    Attributes:
        key_bytes: the size of the idempotency keys at the last `measure_keys`.
    """

    def __init__(self, engine: StorageEngine) -> None:
        self._engine = engine
        self.key_bytes = 0

    # Sealing and compaction

    @property
    def sealing(self) -> bool:
        """Set it to allow segments, after which a copy of the SQLite file alone is not a backup."""
        return self._engine.sealing

    @sealing.setter
    def sealing(self, is_allowed: bool) -> None:
        self._engine.sealing = is_allowed

    @property
    def has_sealed(self) -> bool:
        """True if the journal has, or once had, segments."""
        return self._engine.has_sealed

    @property
    def error(self) -> str:
        """Why sealing or compaction has last failed; empty if both work."""
        return self._engine.sealer.error or self._engine.compactor.error

    @property
    def local_bytes(self) -> float:
        """The size to which an archiver limits the segment files; infinite without one."""
        return self._engine.local_bytes

    @property
    def client_pages(self) -> int:
        """A counter of the pages that clients request. Increase it, so that background work yields to them."""
        return self._engine.client_pages

    @client_pages.setter
    def client_pages(self, count: int) -> None:
        self._engine.client_pages = count

    async def run_sealer(self, retries_s: float) -> None:
        """Seal while `sealing` is set, until cancelled. Clients may repeat a request for `retries_s`."""
        await self._engine.sealer.run(max(retries_s, RETRIES_S))

    async def run_compactor(self) -> None:
        """Apply removals, and merge and rewrite segments, until cancelled."""
        await self._engine.compactor.run()

    async def wait_for_sealer(self) -> None:
        """Wait for a while if sealing is far behind. Called before each batch, this slows their senders down."""
        await self._engine.sealer.wait_if_behind()

    async def seal_topic(self, topic: str) -> None:
        """Seal the present messages of a topic without rests, if `sealing` is set."""
        await self._engine.sealer.hurry(topic)

    async def compact(self) -> None:
        """Seal the present messages if `sealing` is set, merge and rewrite, and return when the space is free."""
        await self._engine.compactor.compact()

    # Removals

    @property
    def needs_scrub(self) -> bool:
        """True if the files may still hold removed messages, or the space that they took."""
        return self._engine.needs_scrub

    @property
    def unannounced(self) -> Set[str]:
        """The ids that were erased here by their key, and that other replicas may not know."""
        return self._engine.cache.unannounced

    async def apply_cutoffs(self) -> None:
        """Apply the pending cut-offs to rows and segments now."""
        await self._engine.compactor.expire()

    async def has_unsettled(self) -> bool:
        """Return True if the compactor has yet to apply erasures or duplicates of the commits that were started."""
        return await self._engine.in_writer(lambda log: log.pending.has_unresolved)

    async def has_erased_blobs(self) -> bool:
        """Return True if erased pieces of blobs may still take space in a file or an object."""

        def check(log: Log) -> bool:
            wasteful = catalog.wasteful(log.sql, [Tier.FILE, Tier.OBJECT], 1)  # With this share, only the urgent ones.
            return log.pending.has_unresolved or any(has_blobs(segment.topic) for segment in wasteful)

        return await self._engine.in_writer(check)

    async def scrub(self) -> bool:
        """Remove what the files still have of removed messages; False if a long read, such as a backup, prevents it."""
        return await self._engine.scrub()

    # Idempotency keys

    async def forget_keys(self, now_s: float) -> None:
        """Remove the idempotency keys that have expired at a time in seconds since 1970, and measure the others."""
        while await self._engine.update(partial(idempotency_keys.forget, now_s=now_s)):
            self._engine.needs_scrub = True
        await self.measure_keys()

    async def measure_keys(self) -> None:
        """Update `key_bytes`."""
        self.key_bytes = await self._engine.measure(idempotency_keys.size_bytes)

    async def forget_removed_keys(self, topic: str, above_bytes: float) -> None:
        """Delete the oldest idempotency keys of a topic's removed messages, until `above_bytes` of them remain."""
        while numbers := await self._engine.in_background(
            partial(idempotency_keys.surplus_pages, topic=topic, above_bytes=above_bytes)
        ):
            await self._engine.update(partial(sealed_idempotency_keys.delete, numbers=numbers))
            self._engine.needs_scrub = True

    # Checks for damage

    async def check_database(self, *, share: float = 1.0) -> None:
        """Check the SQLite file, its rows in a `share` of the time. Damage breaks the journal."""
        await self._engine.check_database(share=share)

    async def check_files(self, start: float) -> None:
        """Slowly compare each segment file with its hash, from the share `start` on; see `repairs.damaged`."""
        await file_checks.verify_slowly(self._engine, start)
