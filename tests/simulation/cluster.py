"""A simulated cluster: the product's logging nodes, registries and clients, on disks and clocks that can be wrong."""

import asyncio
import itertools
import random
import uuid
import zlib
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import ClassVar

from msgspec import structs

from common import ids
from common.client.discovery import Discovery
from common.client.log_client import LogClient, RetryPolicy
from common.client.read_your_writes import Session
from common.cluster import cluster_ids
from common.cluster.cluster_id_gate import Gate, NetworkGate
from common.cluster.process_cluster_id import IdFollower, with_hosts
from common.config import TopicSettings
from common.errors import (
    AttemptUnknownError,
    StoreError,
    UnavailableError,
)
from common.protocol import codec
from common.protocol.admin import Compact
from common.protocol.cluster_identity import Profile
from common.protocol.log_message import Message, canonical, content_bytes
from common.protocol.packed_batch import Packed
from common.protocol.requests_and_replies import (
    Append,
    Appended,
    Arrived,
    Code,
    Failure,
    Page,
    Read,
    ReadSince,
)
from common.rpc.server import answer_request
from common.topics import includes, key_prefix
from nodes.logging_node import archiving, maintenance
from nodes.logging_node.service import LoggingNode
from nodes.replication.anti_entropy import AntiEntropy
from nodes.replication.cluster_id import NodeIdentity
from nodes.replication.core.state import Phase
from nodes.replication.core.state_machine import DEFAULT, Core
from nodes.replication.io_runtime import Replicator
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.storage.db.metadata_tables import IN_LIST, as_list
from nodes.storage.maintenance.size_limit_cutoff import YOUNG_MS
from nodes.storage.transaction_runner import StorageEngine
from nodes.storage.value_types import Retention, SegmentLimits
from nodes.topics import retention
from nodes.topics.agreed_retention_limits import Agreement
from registry.service_directory import Directory
from tests.chaos.checker import FullRead, Write, WriteOutcome
from tests.simulation.bucket import ObjectStore, SimulatedBucket
from tests.simulation.world import SLOW_ONE_IN, Network, Process, Wire, World, both_ways, request_in
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.runs import service_fields

NODES = ("10.0.0.1:5002", "10.0.0.2:5003", "10.0.0.3:5004", "10.0.0.4:5005", "10.0.0.5:5006")
EPOCH_MS = 1_800_000_000_000  # milliseconds since 1970 at virtual time 0
SHORT_LIVED = "short-lived "  # begins the texts that may be erased or expire; see tests.simulation.lifecycle
AUDIT, DEBUG = "audit", "debug"  # beside the default: a topic that keeps everything, and one with limits of its own
NEVER = float("inf")
POLICY = RetryPolicy(attempt_timeout_s=1.0, deadline_s=10.0)

COMMIT_S = (0.0001, 0.003)  # duration of a commit
SLOW_COMMIT_S = (0.01, 0.08)  # duration of one commit in SLOW_ONE_IN
BYTES_A_SECOND = 100_000_000  # of a commit
MERGE_COST = 12  # a real journal takes 5 to 20 times as long for a second record of a message
CHECKPOINT_FLUSHES = 3  # SQLite flushes its log, its file, and the header of the restarted log
SHORT_S = 0.002  # a shorter commit takes place in the thread of the event loop
READ_S = 0.0005  # duration of a read of the disk
STEP_S = (0.0001, 0.002)  # wait for a thread, or for its result
SLOW_STEP_S = (0.01, 0.15)  # that wait once in SLOW_ONE_IN
TURN_S = 0.0003  # CPU time of a turn of an event loop; it counts only while a node is slowed down
LEAVE_S = 3.0  # as in nodes.run.logging_node
TINY_SEGMENTS = SegmentLimits(
    segment_rows=60,
    group_rows=25,
    step_rows=20,
    block_rows=2,
    large_parts=3,
    runs=4,
    unmerged=1,
    indexed_rows=30,
    unpacked_erasures=2,
    page_erasures=2,
)
RETENTION_DAYS = 7  # less than clocks may be wrong
DEBUG_DAYS = 70 / 24  # ends within the time that tests.simulation.old_data backfills
RETENTION_S = 0.3  # between two removals; the shorter, the less a clock must be wrong to do harm
RARE_RETENTION_S = retention.EXPIRE_S  # where nothing may expire; an idle second then costs a sixth as much


@dataclass
class Disk:
    """The disk of a node, which outlives its processes.

    Attributes:
        tables: the journal.
        room: bytes of texts that a commit may have; None: any number. With 0 no record is stored.
        slow_s: seconds that are added to each commit, as by a slow flush.
        record_s: seconds that are added for each record, as by a slow processor; MERGE_COST times as many for a record
            whose message is stored already.
        checkpoint_every: one of so many commits waits for a checkpoint, which takes CHECKPOINT_FLUSHES; 0: none does.
        commits: the number of commits so far.
        longest_s: the longest delay that a slow processor has added to one.
    """

    tables: MemoryTables = field(default_factory=MemoryTables)
    room: int | None = None
    slow_s: float = 0.0
    record_s: float = 0.0
    checkpoint_every: int = 0
    commits: int = 0
    longest_s: float = 0.0

    def added_s(self, ranges):
        """The seconds by which this disk delays a commit."""
        if not self.record_s:
            return self.slow_s
        message_ids = [record.id for one in ranges for record in one.records]
        query = f"SELECT count(*) FROM messages WHERE id {IN_LIST}"  # noqa: S608
        (stored,) = self.tables.connection.execute(query, (as_list(message_ids),)).fetchone()
        processor_s = self.record_s * (len(message_ids) + (MERGE_COST - 1) * stored)
        self.longest_s = max(self.longest_s, processor_s)
        return self.slow_s + processor_s


class Threads:
    """The threads for reads and jobs. Commits and kills can come before each piece of work, and before its result."""

    def __init__(self, node):
        self.connection, self._node, self._random = node.disk.tables.connection, node, node.world.random

    async def start(self, work):
        await self._wait()
        result = work(self.connection)
        if self._random.randrange(4) == 0:
            await self._wait()
        return result

    def _wait(self):
        is_usual = self._random.randrange(SLOW_ONE_IN) > 0
        return asyncio.sleep(self._node.slowdown * self._random.uniform(*(STEP_S if is_usual else SLOW_STEP_S)))


class SimulatedFiles:
    """The tables of a node that seals, whose reads, jobs and calls to the bucket take time."""

    def __init__(self, node, bucket):
        self._tables = node.disk.tables
        self.readers = self.scanners = self.jobs = self.key_readers = Threads(node)
        self.request = bucket and bucket.request

    def __getattr__(self, name):
        return getattr(self._tables, name)


class SimulatedJournal(MemoryJournal):
    """The product's journal on a database in memory, whose commits take time and can fail."""

    def __init__(self, node, process, bucket=None):
        self._disk, self._process, self._random = node.disk, process, process.world.random
        self._node = node
        self._simulation = simulation = node.simulation
        keeps = Retention(simulation.retention_days, 1.0 if bucket else simulation.retention_gb)  # see `find_excess`
        self._has_own_topics = node.topics is not None
        options = {"address": node.address, "clock": lambda: node.now_ms() / 1_000, "short_s": float("inf")}
        if node.seal:
            options["files"] = lambda *_: SimulatedFiles(node, bucket)
        super().__init__(node.disk.tables, self._draw_one, keeps, sizes=simulation.sizes, remote=bucket, **options)
        self.scan_s = simulation.scan_s
        self.engine._store, self.engine.in_transaction = self._store, self._in_transaction

    def _draw_one(self):
        return self._random.getrandbits(62) | 1

    def _takes_s(self, ranges):
        usual = self._random.randrange(SLOW_ONE_IN) > 0
        size = sum(content_bytes(record) for one in ranges for record in one.records)
        takes_s = self._random.uniform(*(COMMIT_S if usual else SLOW_COMMIT_S)) + size / BYTES_A_SECOND
        return self._disk.added_s(ranges) + self._node.slowdown * takes_s

    def _store(self, connection, ranges, in_sync, suspects):
        size = sum(content_bytes(record) for one in ranges for record in one.records)
        self._disk.commits += 1
        connection.full = self._disk.room is not None and size >= self._disk.room
        try:
            StorageEngine._store(self.engine, connection, ranges, in_sync, suspects)
        finally:
            connection.full = False

    def commit_now(self, ranges, in_sync):
        took_s = self._takes_s(ranges)
        if took_s > SHORT_S or not super().commit_now(ranges, in_sync):
            return False
        self._process.busy_s = self._process.world.now_s + took_s
        return True

    async def commit(self, ranges, in_sync, listed=()):
        if self._disk.checkpoint_every and self._disk.commits % self._disk.checkpoint_every == 0:
            for _ in range(CHECKPOINT_FLUSHES):
                await asyncio.sleep(self._disk.slow_s)
        await asyncio.sleep(self._takes_s(ranges))
        await super().commit(ranges, in_sync, listed)

    async def _in_transaction(self, work):
        """A step of the sealer: commits, kills and a full disk can come before each one."""
        await asyncio.sleep(self._takes_s(()))
        if self._disk.room is not None:
            raise StoreError("the disk is full")
        return await StorageEngine.in_transaction(self.engine, work)

    async def find_excess(self, topic, limit_bytes, tolerance_bytes=0, *, seals):
        """Unless the node has `topics` of its own, the limit changes without the restart that this takes."""
        simulation = self._simulation
        if self._has_own_topics:
            return await super().find_excess(topic, limit_bytes, tolerance_bytes, seals=seals)
        if not (limit_bytes := int((simulation.debug_gb if topic else simulation.retention_gb) * retention.GB)):
            return ""
        until = await super().find_excess(topic, limit_bytes, limit_bytes // 100, seals=seals)
        if until and simulation.store:
            simulation.store.counts["cuts by size"] += 1
        # The clients of a run would fit into a real segment, so `default` spares their messages.
        return until if topic else min(until, ids.last_id(simulation.now_ms() - YOUNG_MS))

    async def plan_cutoffs(self, until, *, topic=""):
        """Retention is switched off without a restart."""
        simulation = self._simulation
        if not simulation.retention_days:
            return []
        cutoffs = await super().plan_cutoffs(until, topic=topic)
        simulation.history.cutoffs += [(simulation.world.now_s, record.id, topic) for record in cutoffs]
        await asyncio.sleep(self._node.slowdown * READ_S)
        return cutoffs

    async def new_incarnation(self):
        await asyncio.sleep(self._node.slowdown * READ_S)
        if self._disk.room == 0:
            raise StoreError("the disk is full")
        return await super().new_incarnation()

    async def load(self, origin, after, upto, *needed):
        await asyncio.sleep(self._node.slowdown * READ_S)
        return await super().load(origin, after, min(upto, after + self._node.settings.batch_records), *needed)

    async def find_keys(self, keys):
        await asyncio.sleep(self._node.slowdown * READ_S)
        return await super().find_keys(keys)


class Host:
    """An address at which processes run, one after the other; each can be killed, paused and resumed.

    Attributes:
        machine: its host in tests.simulation.hosts, whose roster it follows; None: all addresses are configured.
        identity: that of its last process.
    """

    def __init__(self, simulation, address):
        self.simulation, self.address = simulation, address
        self.world, self.network = simulation.world, simulation.network
        self.process = self.machine = self.identity = None

    @property
    def runs(self):
        """True if there is a process, also a paused one."""
        return self.process is not None

    @property
    def hung(self):
        return self.process is not None and self.process.hung

    @property
    def roster(self):
        """The roster of its machine; None if all addresses are configured."""
        return self.machine and self.machine.roster

    def profile(self):
        """Its profile at the start of a process."""
        simulation, roster = self.simulation, self.roster
        registries = tuple(registry.address for registry in simulation.registries)
        profile = Profile(address=self.address, name="simulated", nodes=tuple(simulation.nodes), registries=registries)
        return structs.replace(with_hosts(profile, roster), cluster_id=roster.cluster_id) if roster else profile

    def start(self):
        """Start a process."""
        self.process = Process(self.world)
        self.process.run(lambda process: process.create_task(self._main(process)), self.process)

    def kill(self):
        """Kill the process; what is not on its disk is lost."""
        process, self.process = self.process, None
        if process:
            process.end()
            self.network.ended(self.address)

    def hang(self):
        """Pause the process, as SIGSTOP does."""
        if self.process:
            self.process.hang()
            self.network.hung(self.address)

    def resume(self, *, unnoticed=False):
        """Resume the process; it handles the messages that arrived meanwhile before its timers.

        `unnoticed`: its host was paused, so that its monotonic clock stood still, too.
        """
        if self.hung:
            self.process.resume(unnoticed=unnoticed)
            self.network.changed()


class Node(Host):
    """A logging node.

    Attributes:
        disk: outlives its processes.
        ahead_ms: how far its clock is ahead of the true time.
        slowdown: how many times slower than usual its processor and its disk are.
        seal: `[storage] seal` of its next process.
        topics: the settings of its next process, by topic; None: those of the simulation.
        refuses: tells which requests its next process does not understand; None: it understands all.
        core, journal: those of the process; None without one.
    """

    def __init__(self, simulation, address, settings):
        super().__init__(simulation, address)
        self.settings = settings
        self.disk = Disk()
        self.ahead_ms = 0
        self.slowdown = 1.0
        self.seal = simulation.seal
        self.refuses = self.topics = None
        self.core = self.service = None
        self._stop = None

    def now_ms(self):
        """The clock of its host."""
        return EPOCH_MS + int(self.world.now_s * 1_000) + self.ahead_ms

    def start(self):
        super().start()
        self.slow_down(self.slowdown)

    def kill(self):
        super().kill()
        self.core = self.service = None

    def slow_down(self, factor):
        """Let processing and the disk take so many times as long, also after a restart; 1 is the usual speed."""
        self.slowdown = factor
        if self.process:
            self.process.turn_s = (factor - 1) * TURN_S

    def leave(self):
        """Stop the process, as SIGTERM does; kill it if it hangs."""
        if self.core and not self.hung:
            self.process.run(self._stop.set)
        else:
            self.kill()

    def compact(self):
        """Begin to seal, merge and upload, as `cluster compact` does."""
        if self.service and not self.hung:
            self.process.run(self.process.create_task, answer_request(self.service.handle, Compact(), None))

    @property
    def ready(self):
        """True if it serves clients, and can write."""
        return self.core is not None and self.core.phase is Phase.READY and not self.core.replica.read_only

    def _draw_id(self):
        return cluster_ids.new_id(self.now_ms() / 1_000, self.world.random.getrandbits(cluster_ids.RANDOM_BITS))

    async def _main(self, process):
        simulation, self._stop = self.simulation, asyncio.Event()
        store = simulation.store
        bucket = store and SimulatedBucket(store, self.address, process)
        self.disk.tables.objects = store.ever if store else {}
        journal = SimulatedJournal(self, process, bucket)
        self.identity = NodeIdentity(self.profile(), journal, self.roster, draw=self._draw_id, clock=process.time)
        wire = NetworkGate(self.identity, Wire(self.network, process, self.address))
        await self.identity.establish(wire)
        settings = replace(self.settings, newcomer=bool(self.roster and self.roster.has_joined))
        self.core = Core(self.address, self.identity.opened, list(simulation.nodes), settings, now_s=process.time())
        registries = [one.address for one in simulation.registries]
        replicator = Replicator(self.core, journal, wire, registries, on_change=self.identity.changes.notify)
        if self.machine:
            self.machine.follow(process, self.identity.use_roster, replicator.use_roster)
        anti_entropy = AntiEntropy(replicator, journal, wire, now_ms=self.now_ms)
        self.gate = SealingGate(replicator, journal, wire, self.seal)
        peers = [other for other in simulation.nodes if other != self.address]
        agreement = Agreement(self.topics or simulation.declared, replicator, wire, peers, journal)
        shared = {"gate": self.gate, "agreement": agreement, "now_ms": self.now_ms}
        self.retention = retention.RetentionJob(journal, replicator, wire, **shared)
        self.service = LoggingNode(
            self.address, "embedded", journal, replicator, anti_entropy, retention=self.retention, **shared
        )
        async with replicator.running():
            self.network.listen(
                self.address,
                process,
                serving(process, wire.guard(self.service.handle), wire.guard_direct(replicator.direct), self.refuses),
            )
            works = (
                self.retention.run(pause_s=simulation.retention_s),
                agreement.run(),
                maintenance.scrub(journal, replicator),
                anti_entropy.run(),
                self.identity.run(wire, lambda: replicator.core.in_sync),
                journal.engine.compactor.run(),
                self.gate.run(),
                *((journal.engine.sealer.run(), anti_entropy.repair.run()) if self.seal else ()),
            )
            if bucket:
                parts = (store.limits, bucket, journal, replicator, self.service)
                works += (archiving.run_archiver(*parts, peers=peers, now_ms=self.now_ms),)
            self._background = [asyncio.create_task(work) for work in works]
            broken = [asyncio.create_task(part.broken.wait()) for part in (journal.health, replicator)]
            stopped = asyncio.create_task(self._stop.wait())
            await asyncio.wait([stopped, *self._background, *broken], return_when=asyncio.FIRST_COMPLETED)
            if not stopped.done():
                ended = [task.exception() for task in self._background if task.done()]
                self.world.defects.append(
                    {"message": journal.health.why or ended or "replication has raised an exception"}
                )
            self.service.leave()
            await replicator.leave(timeout_s=LEAVE_S)
        self.world.later(0.0, lambda: self.process is process and self.kill())


class Registry(Host):
    """A registry. It keeps nothing, except the roster of its `machine` in tests.simulation.hosts."""

    directory = None

    def kill(self):
        super().kill()
        self.directory = None

    async def _main(self, process):
        draw = self.world.random.getrandbits
        least = self.simulation.min_in_sync
        self.directory = Directory({}, {}, min_in_sync=least, clock=process.time, draw=lambda: draw(62) | 1)
        self.identity = IdFollower(self.profile(), self.roster, is_registry=True, clock=process.time)
        gate = Gate(self.identity, Wire(self.network, process, self.address))
        server = self.machine.start_gossip(process, self.directory, gate) if self.machine else self.directory
        self.network.listen(self.address, process, serving(process, gate.guard(server.handle)))
        while True:
            await asyncio.sleep(0.25)
            self.directory.replicas.observe()

    def listed(self):
        """The addresses that it returns to clients; None while it starts, and without a process."""
        return self.directory.replicas.listed() if self.directory else None


def serving(process, handler, direct=None, refuses=None):
    """What a server does with each frame; see `common.rpc.server`."""

    def take(frame, back):
        request = request_in(frame)
        if isinstance(request, Failure):
            back(codec.encode(request))
        elif refuses and refuses(request):
            back(codec.encode(Failure(code=Code.INVALID, reason="this version does not know the request")))
        elif direct and isinstance(request, direct.kinds):
            direct.take(request, lambda reply: back(codec.encode(reply)))
        else:
            process.create_task(answer(request, back))

    async def answer(request, back):
        reply = await answer_request(handler, request, None)
        if isinstance(reply, Failure) and reply.reason == "internal error":
            process.world.defects.append({"message": f"{request} has raised an exception"})
        back(codec.encode(reply))

    return take


@dataclass
class Sent:
    """A text that was sent: its topic, fields and lowest id, when it was first sent, and how often a node was asked."""

    topic: str
    fields: str
    lowest_id: str
    at_s: float
    attempts: int = 0


@dataclass
class History:
    """What all clients saw.

    Attributes:
        writes: without idempotency keys.
        reads: of the whole log.
        going_back: number of reads that lacked a record that the same facade had acknowledged or shown before.
        keyed: (message id, start, end, outcome) of each write with an idempotency key, by text.
        position, polled: where a reader by position is, and how often it has got each text.
        repeats: (text, begin, end) of each request in which that reader got a text again.
        truncated_s: when that reader was last told that retention has overtaken it.
        shown_s: for each short-lived text, when the last read began that showed it.
        cutoffs: (time, highest id, topic) of each decision of retention.
        sent: by text.
        misplaced: a description of each message that a read showed in a wrong topic, or that it had not asked
            for, or whose key has met that of another topic.
    """

    writes: list = field(default_factory=list)
    reads: list = field(default_factory=list)
    going_back: int = 0
    keyed: dict = field(default_factory=dict)
    position: str = ""
    polled: Counter = field(default_factory=Counter)
    repeats: list = field(default_factory=list)
    truncated_s: float = 0.0
    shown_s: dict = field(default_factory=dict)
    cutoffs: list = field(default_factory=list)
    sent: dict = field(default_factory=dict)
    misplaced: list = field(default_factory=list)

    def topic_of(self, text):
        """The topic to which a text was sent."""
        return self.sent[text].topic if text in self.sent else ""

    def expires_s(self, text, message_id, after_s=0.0):
        """When retention first decided on an id in the topic of its text, after some time."""
        topic = self.topic_of(text)
        times = (at_s for at_s, bound, cut in self.cutoffs if cut == topic and at_s > after_s and message_id <= bound)
        return min(times, default=NEVER)

    def note_sent(self, messages, now_s):
        """Record an attempt to store some messages."""
        for message in messages:
            sent = self.sent.setdefault(message.msg, Sent(message.topic, message.fields, message.id, now_s))
            sent.lowest_id, sent.attempts = min(sent.lowest_id, message.id), sent.attempts + 1

    def note_shown(self, texts, began_s):
        """Record the short-lived texts of a read."""
        for text in texts:
            if text.startswith(SHORT_LIVED):
                self.shown_s[text] = max(began_s, self.shown_s.get(text, 0.0))

    def check_topics(self, messages, topics):
        """Record the messages of a read of some topics that are misplaced."""
        for message in messages:
            if message.topic != self.topic_of(message.msg) or not includes(topics, message.topic):
                self.misplaced.append(f"a read of {topics} showed {message.msg} in the topic {message.topic!r}")


class PatientDiscovery(Discovery):
    """Lets a request wait for the first registry, because simulated clients start together with the cluster."""

    async def addresses(self, service):
        with suppress(UnavailableError):
            return await super().addresses(service)
        return ()


class Facade(Host):
    """The client of the log that facades use. It sends each message alone.

    Attributes:
        waiting: the number of writes and reads that have not ended.
    """

    def __init__(self, simulation, name):
        super().__init__(simulation, name)
        self.waiting = 0
        self._seen = set()
        self._ids = 0
        self._tickets = itertools.count(zlib.crc32(name.encode()) << 24)  # unique, and the same in each run

    def start(self):
        self.process = Process(self.world)
        self.identity = IdFollower(self.profile(), clock=self.process.time)
        self._wire = Gate(self.identity, Wire(self.network, self.process, self.address))
        self._discovery = PatientDiscovery(self, [registry.address for registry in self.simulation.registries])
        self._session = Session(clock=self.process.time)
        self._client = LogClient(
            self._discovery,
            POLICY,
            self._session,
            shuffled=lambda addresses: self.world.random.sample(addresses, len(addresses)),
            new_ticket=self._tickets.__next__,
        )
        self.process.run(lambda: self.process.create_task(self._discovery.keep_probing()))

    def use_roster(self, roster):
        """Ask the registries of these hosts from now on."""
        self._discovery.use_roster(roster)
        self.identity.profile = with_hosts(self.identity.profile, roster)  # it is on none of these hosts

    def begin(self, work, done):
        """Start a coroutine, and call `done` when it has ended."""

        def ended(task):
            if not task.cancelled() and task.exception():
                self.world.defects.append({"message": repr(task.exception())})
            self.waiting -= 1
            done()

        self.waiting += 1
        self.process.run(lambda: self.process.create_task(work).add_done_callback(ended))

    def write(self, text, done=lambda: None, *, key="", topic=""):
        """Store a text, record its outcome, and call `done`."""
        self.begin(self._write(text, key and key_prefix(topic) + key, topic), done)

    def read(self, done=lambda: None):
        """Read the whole log, record what it showed, and call `done`."""
        self.begin(self._read(), done)

    async def poll(self):
        """Let the reader by position read to the end."""
        history, more = self.simulation.history, True
        with suppress(UnavailableError):
            while more:
                began_s = self.world.now_s
                page = await self.ask(ReadSince(position=history.position, limit=50), Arrived)
                history.truncated_s = self.world.now_s if page.truncated else history.truncated_s
                history.position, more = page.next, page.more
                for entry in page.entries:
                    history.repeats += [(entry.msg, began_s, self.world.now_s)] * (entry.msg in history.polled)
                    history.polled[entry.msg] += 1

    async def _write(self, text, key, topic):
        world, history = self.world, self.simulation.history
        began_s, message_id, failures = world.now_s, self.simulation.new_id(), []
        fields = self.simulation.fields_of(text)
        try:
            request = Append(entries=(Message(message_id, text, fields, key=key, topic=topic),), fresh=True)
            if text.endswith(("0", "5")):
                packed = Packed.of([message_id], [text], [fields])
                request = Append(entries=(), packed=packed, keys=(key,) if key else (), topic=topic, fresh=True)
                if topic and not key and text.endswith("0"):  # as a facade sends the batches of several topics
                    request = Append(entries=(), packed=packed, runs=((topic, 1),), fresh=True)
            reply = await self.ask(request, Appended, failures)
            outcome = WriteOutcome.FAIL if reply.conflicts else WriteOutcome.OK
            history.misplaced += [f"the key of {text} has met another text"] * bool(reply.conflicts and topic)
            message_id = next(iter(reply.stored_as), message_id)
            if outcome is WriteOutcome.OK:
                self._seen.add(text)
        except UnavailableError:
            unknown = any(isinstance(one, AttemptUnknownError) for one in failures)
            outcome = WriteOutcome.INFO if unknown else WriteOutcome.FAIL
        if key:
            history.keyed.setdefault(text, []).append((message_id, began_s, world.now_s, outcome))
        else:
            history.writes.append(Write(text, began_s, world.now_s, outcome, (message_id,)))

    async def _read(self):
        began_s, seen, texts, after = self.world.now_s, set(self._seen), [], ""
        try:
            while after is not None:
                page = await self.ask(Read(after=after, limit=1_000), Page)
                texts += [entry.msg for entry in page.entries]
                after = page.next
        except UnavailableError:
            return
        history, resets = self.simulation.history, self._session.resets
        history.note_shown(texts, began_s)
        texts = [text for text in texts if text not in history.shown_s]
        if resets != getattr(self, "_resets", 0):  # no replica has what it had seen: that counts as lost, not as stale
            self._resets, seen, self._seen = resets, set(), set()
        history.going_back += bool(seen - set(texts))
        self._seen.update(texts)
        history.reads.append(FullRead(texts, began_s, self.world.now_s))

    async def ask(self, request, expect, failures=None):
        """The first good answer of a logging node."""
        return await self._client.ask(request, expect, failures=failures)

    async def call(self, address, request, *, timeout_s):
        """The client's transport, which records what is sent and shown."""
        if isinstance(request, Append):
            self.simulation.history.note_sent(request.messages, self.world.now_s)
        reply = await self._wire.call(address, request, timeout_s=timeout_s)
        if isinstance(reply, Page | Arrived):
            self.simulation.history.check_topics(reply.entries, request.topics)
        return reply


class Simulation:
    """A simulated cluster with its clients, and what they saw.

    Args:
        seed: of all random choices.
        nodes, registries: their numbers.
        settings: of the replication cores.
        seal: `[storage] seal` of the nodes, whose segments are tiny.
        archive: the ArchiveLimits of the nodes, which then share a bucket.
        topics: the nodes declare AUDIT and DEBUG.
        retention_s: the pause between two removals.

    Attributes:
        faults: "time fault" of each injected fault.
        retention_gb: a node without an archive ignores it if it was 0 at its start; 0 switches it off at once.
        retention_days: of nodes that start; 0 switches it off at once.
        sizes, scan_s: of nodes that start. Scans use the real clock, so only 0 and infinity replay.
        debug_gb: the `retention_gb` of DEBUG; 0 switches it off at once.
        topics, lasting_topics: all, and those in which retention spares the messages of the last minute.
        has_services: clients send the fields of uneven services, so that large segments have several runs.
        store: has the bucket; None without an archive.
        running: all simulations whose processes have not ended.
    """

    running: ClassVar = []

    def __init__(
        self,
        seed,
        *,
        nodes=3,
        registries=1,
        settings=DEFAULT,
        seal=False,
        archive=None,
        topics=False,
        retention_s=RETENTION_S,
    ):
        self.seal, self.has_services = seal, False
        self.topics, self.debug_gb = ("", AUDIT, DEBUG) if topics else ("",), 0.0
        self.lasting_topics = self.topics[:2]
        self._topic_chance = random.Random(f"{seed} topics")  # apart, so that a run without topics stays as it is
        self.min_in_sync = settings.min_in_sync
        self.world = World(seed)
        self.network = Network(self.world)
        self.history = History()
        self.faults = []
        self.retention_gb, self.retention_s = 0.0, retention_s
        self.retention_days, self.sizes, self.scan_s = RETENTION_DAYS, TINY_SEGMENTS, float("inf")
        self.store = archive and ObjectStore(self.world, archive)
        self._ids = 0
        self.registries = [Registry(self, f"10.0.1.{number}:5005") for number in range(registries)]
        self.nodes = {address: Node(self, address, settings) for address in NODES[:nodes]}
        self.facades = [Facade(self, f"10.0.2.{number}") for number in range(2)]
        self.hosts = [*self.registries, *self.nodes.values()]
        for facade in self.facades:
            facade.start()
        self.running.append(self)

    def now_ms(self):
        """The true time."""
        return EPOCH_MS + int(self.world.now_s * 1_000)

    def new_id(self, age_ms=0):
        """A new UUIDv7 with the true time, or an earlier one."""
        self._ids += 1
        ms = self.now_ms() - age_ms
        return str(uuid.UUID(int=ms << 80 | 0x7 << 76 | 0x8 << 60 | self._ids))

    @cached_property
    def declared(self):
        """The settings of the topics, with the limits at the start of the first node."""
        settings = {
            "": TopicSettings(
                retention_days=self.retention_days, retention_gb=1.0 if self.store else self.retention_gb
            ),
            AUDIT: TopicSettings(erasable=False),
            DEBUG: TopicSettings(retention_days=DEBUG_DAYS, retention_gb=self.debug_gb),
        }
        return {topic: settings[topic] for topic in self.topics}

    def fields_of(self, text):
        """The fields with which clients send a text."""
        fields = service_fields(text) if self.has_services else {}
        return canonical(fields) if fields else ""

    def draw_topic(self, *, lasting=False):
        """One of the `topics`, or of the `lasting_topics`."""
        return self._topic_chance.choice(self.lasting_topics if lasting else self.topics)

    def draw_selection(self):
        """The `topics` of a read: all, or one or two random ones."""
        if len(self.topics) == 1 or not (count := self._topic_chance.randrange(3)):
            return None
        return tuple(self._topic_chance.sample(self.topics, count))

    def pass_time(self, seconds):
        """Let virtual seconds pass."""
        self.world.run(self.world.now_s + seconds)

    def start(self):
        """Start all processes, and return when all nodes are in sync."""
        for host in self.hosts:
            host.start()
        assert self.becomes_safe(25.0), f"the first in-sync set did not form: {self.describe()}"

    def until(self, condition, within_s, step_s=0.1):
        """Let time pass until a condition is true, for at most some virtual seconds; returns whether it is."""
        ends_s = self.world.now_s + within_s
        while not (holds := condition()) and self.world.now_s < ends_s:
            self.pass_time(step_s)
        return holds

    def becomes_safe(self, within_s):
        """True if all nodes are in sync within some virtual seconds."""
        return self.until(self.is_safe, within_s)

    def is_safe(self):
        """True if all nodes are ready, in one in-sync set, and listed by all registries."""
        if not all(node.ready for node in self.nodes.values()) or any(one.hung for one in self.hosts):
            return False
        if self.has_damage():
            return False
        sets = {node.core.in_sync for node in self.nodes.values()}
        return len(sets) == 1 and all(
            one.listed() is not None and len(one.listed()) == len(self.nodes) for one in self.registries
        )

    def has_damage(self):
        """True if a disk lacks the file of a segment, whether or not its node has noticed."""
        disks = [node.disk.tables for node in self.nodes.values() if node.seal]
        listed = "SELECT name FROM segments WHERE tier = 'file'"
        return any(name not in disk.folder.files for disk in disks for (name,) in disk.query(listed))

    def listed(self):
        """The addresses that the first registry lists."""
        return set(self.registries[0].listed() or ())

    def written(self, text, *, within_s):
        """True if a write is acknowledged within some virtual seconds."""
        done = []
        self.facades[0].write(text, lambda: done.append(self.history.writes[-1].outcome))
        self.until(lambda: done, within_s, 0.01)
        return done == [WriteOutcome.OK]

    def ask(self, request, expect, *, facade=0):
        """Send a request through a facade, and return the reply."""
        replies = []

        async def work():
            replies.append(await self.facades[facade].ask(request, expect))

        self.facades[facade].begin(work(), lambda: None)
        assert self.until(lambda: replies, POLICY.deadline_s, 0.01), f"no node has answered {request}"
        return replies[0]

    def reply_of(self, address, request, *, within_s=30.0):
        """The reply of one node, which must come within some virtual seconds."""
        process, handle, tasks = self.nodes[address].process, self.nodes[address].service.handle, []
        process.run(lambda: tasks.append(process.create_task(answer_request(handle, request, None))))
        assert self.until(lambda: tasks and tasks[0].done(), within_s, 0.01)
        return tasks[0].result()

    def read(self, *, facade=0, within_s=1.0):
        """The texts that a read shows; None if there is no answer within some virtual seconds."""
        reads, before = self.history.reads, len(self.history.reads)
        self.facades[facade].read()
        return set(reads[before].texts) if self.until(lambda: len(reads) > before, within_s, 0.01) else None

    def each(self, act, *addresses):
        """Do something to several nodes, such as `Node.kill`."""
        for address in addresses:
            act(self.nodes[address])

    def room(self, size, *addresses):
        """Let the disks of these nodes have room for so many bytes; None: for everything."""
        for address in addresses:
            self.nodes[address].disk.room = size

    def cut_off(self, *side):
        """Split the network: these hosts on one side, all others on the other one."""
        others = [host.address for host in (*self.hosts, *self.facades) if host.address not in side]
        self.network.cut([way for one in side for way in both_ways(one, *others)])

    def describe(self):
        """The state of each node, in one line."""
        return "; ".join(
            f"{address} {node.core.phase.value} {node.core.in_sync.term} "
            f"{[(one.address, one.listed) for one in node.core.in_sync.members]}"
            if node.core
            else f"{address} down"
            for address, node in self.nodes.items()
        )

    def close(self):
        """End all processes."""
        self.running.remove(self)
        for host in (*self.hosts, *self.facades):
            host.kill()
        if self.store:
            self.store.close()


@contextmanager
def ending_all():
    """End the processes of all simulations that begin in the block."""
    try:
        yield
    finally:
        for simulation in Simulation.running[::-1]:
            simulation.close()
