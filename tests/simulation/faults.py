"""One run of the simulator: a cluster under load and under random faults, and the verdict on what its clients saw."""

import itertools
from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from functools import partial

from nodes.query import part_indexer
from nodes.replication.core.effects import Settings
from nodes.storage.archive.archiver import ArchiveLimits
from tests.chaos.checker import WriteOutcome, check
from tests.simulation import archive, lasting, merging, spools, topics
from tests.simulation.bucket import Outage
from tests.simulation.cluster import NEVER, Disk, Simulation
from tests.simulation.lifecycle import Lifecycle, restore
from tests.simulation.old_data import OldData
from tests.simulation.world import World
from tests.support.nodes.memory import MemoryTables
from tests.support.nodes.runs import divided_sets

CLIENTS = 3
DRIFT = 0.005  # of clocks: ten times what NTP corrects
LOAD_S = 7.0  # of virtual time with load and faults
RETENTION_GB = 0.00002  # a log reaches this size during a run
DEBUG_GB = (1e-7, 5e-7, 5e-6, 2e-5)  # the limits of that topic: a row, a few, a segment, and several
QUIET_S = 23.0  # after the load, within which two requests in a row end
AGREE_S = 12.0  # after that, within which the last read ends and all disks have the same messages
HEAL_S = 45.0  # after the faults, within which all replicas must be in sync again
DOWN_S = (0.2, 4.0)  # how long a process is down; less than `assemble_s`, for which others wait for its records
HUNG_S = (0.05, 4.0)  # how long a process hangs
HUNG_FOR_LONG_S = (4.0, 7.0)  # longer than a lease, so that without a registry the others continue meanwhile
SLOW_FLUSH_S = (0.03, 0.3)  # from a third of `join_confirm_s` to more than `confirm_s`, after which a member is fenced
SLOW_NODE_S = (1.0, 6.0)  # how long a node is 10 to 100 times slower
LASTING_ONE_IN = 4  # of the runs has a partial cut that lasts
OUTAGE_S = (0.3, 5.0)  # how long the bucket is away
AGING_S = 33.0  # after which no retry can repeat a message, so that commits no longer look for it
FEW_ROWS = 10  # of the segments of a quarter of the runs
BACKUP_AGE_S = (0.3, 2.0)  # age of a backup when it replaces the disk


@dataclass
class Result:
    """The result of one run; a good run has no problems.

    Attributes:
        seed: of the run.
        faults: "time fault" of each injected fault.
        problems: broken promises, as text.
        acknowledged: number of acknowledged writes.
        reads: number of reads of the whole log.
        judged: the share of the reads that began while nothing excused a stale one.
        keys: the number of keys, and of those that were judged.
        cutoffs, erasures, merged_keys, restores: how often each happened; a merged key is one that got two ids.
        segments, erasure_pages: on all disks at the end.
        sets: the large segments with several runs that were on any disk or in the bucket.
        archive: how often each job and each kind of request happened in the bucket.
        joins, removals, strangers: of hosts, and of those of other clusters; see tests.simulation.host_runs.
    """

    seed: int
    faults: list = field(default_factory=list)
    problems: list = field(default_factory=list)
    acknowledged: int = 0
    reads: int = 0
    judged: float = 0.0
    keys: tuple = (0, 0)
    cutoffs: int = 0
    erasures: int = 0
    merged_keys: int = 0
    restores: int = 0
    segments: int = 0
    erasure_pages: int = 0
    sets: int = 0
    archive: Counter = field(default_factory=Counter)
    joins: int = 0
    removals: int = 0
    strangers: int = 0


class Run:
    """A simulation with load, faults, and the times in which a promise cannot be kept.

    Attributes:
        apart: (begin, end) of each time in which clients may reach replicas that do not reach each other. Until the
            end, when all are in sync again, a read on one side may lack records of the other side.
        undecided: the same for times without a registry, in which two replicas may decide about one key.
        has_lasting_cut: the load is followed by the restarts of tests.simulation.lasting.
    """

    def __init__(self, seed, **options):
        self.simulation = Simulation(seed, **options)
        self.world, self.network = self.simulation.world, self.simulation.network
        self.nodes, self.registries = self.simulation.nodes, self.simulation.registries
        self.apart, self.undecided = [], []
        self.has_lasting_cut = False
        self.lifecycle, self.old_data = Lifecycle(self.simulation), OldData(self.simulation)
        selections = topics.SELECTIONS if len(self.simulation.topics) > 1 else ()
        self.topic_readers = [topics.TopicReader(self.simulation, selection) for selection in selections]

    # Load

    def load(self, until_s, slower=1):
        """Start writers, readers, short-lived texts, and bursts of writes that share a key; they stop at `until_s`.

        With an archive, the clients of OldData run, too.
        `slower` multiplies the pauses of all but the short-lived texts and the reader by position.
        """
        simulation, facades = self.simulation, self.simulation.facades

        def post(client, number, done):
            facades[client % 2].write(f"c{client}-{number}", done, topic=simulation.draw_topic(lasting=True))

        for client in range(CLIENTS):
            self._repeat(until_s, 0.05 * slower, partial(post, client))
        for work in (work for reader in self.topic_readers for work in (reader.read, reader.poll)):
            self._repeat(until_s, 1.5, partial(self._begin, work))  # so seldom that retention overtakes a reader
        for facade in facades:
            self._repeat(until_s, 0.08 * slower, lambda _, done, facade=facade: facade.read(done))

        self._repeat(until_s, 0.4, lambda n, done: facades[n % 2].begin(facades[n % 2].poll(), done))
        lives_s = 0.4 if self.simulation.store else 0.2  # each erasure rewrites a segment
        self._repeat(until_s - 2, lives_s, lambda number, done: (self.lifecycle.begin(number), done()))

        def burst(number, done):
            for facade in (*facades, *facades):
                for place, topic in enumerate(simulation.lasting_topics):  # one key, and another text in each topic
                    text = f"k{number}-{(place + number) % len(simulation.lasting_topics)}"
                    facade.write(text, key=f"key-{number}", topic=topic)
            done()

        self._repeat(until_s, 0.3 * slower, burst)
        if self.simulation.store:
            for pause_s, work in self.old_data.clients():
                self._repeat(until_s, pause_s, lambda n, done, work=work: self.old_data.begin(work, n, done))

    def flood(self, until_s, topic):
        """Fill segments of one topic until `until_s`."""
        self.old_data.flooded = topic
        self._repeat(until_s, 0.6, partial(self.old_data.begin, self.old_data.flood))

    def _begin(self, work, number, done):
        facade = self.simulation.facades[number % 2]
        facade.begin(work(facade), done)

    def _repeat(self, until_s, pause_s, act):
        """Call `act` with 1, 2, 3 …, each time some `pause_s` after it has called `done`."""
        number = 0

        def following():
            nonlocal number
            if self.world.now_s < until_s:
                number += 1
                act(number, pause)

        def pause():
            self.world.later(self.world.random.expovariate(1 / pause_s), following)

        pause()

    # Faults

    def fault(self, name):
        """Record a fault that is injected now."""
        self.simulation.faults.append(f"{self.world.now_s:.3f} {name}")

    def excuse(self, times):
        """Open a time in `apart` or `undecided`; it ends when all are in sync again."""
        if times and times[-1][1] == float("inf"):
            return
        times.append((self.world.now_s, float("inf")))

        def look():
            if self.network.whole and self.simulation.is_safe() and not self._has_suspects():
                times[-1] = (times[-1][0], self.world.now_s)
            else:
                self.world.later(0.05, look)

        self.world.later(0.05, look)

    def _has_suspects(self):
        """True while a member is suspect: after a heal, the sides stay apart until they have reconnected."""
        replicas = [node.core.replica for node in self.nodes.values()]
        return any(replica.why_suspect(peer) for replica in replicas for peer in replica.members)

    def later(self, between_s, action):
        """Do something after a random number of seconds; returns the number."""
        seconds = self.world.random.uniform(*between_s)
        self.world.later(seconds, action)
        return seconds

    def some(self, count):
        """Up to `count` random nodes that run."""
        running = [node for node in self.nodes.values() if node.runs]
        return self.world.random.sample(running, min(count, len(running)))

    def down(self, node, *, tables=None):
        """Kill a node and restart it after some seconds, with another disk if `tables` are given."""
        node.kill()
        if tables is not None:
            node.disk = Disk(tables)
        seconds = self.later(DOWN_S, lambda: node.runs or node.start())
        self.fault(f"kill {node.address} for {seconds:.2f} s" + (", with another disk" if tables is not None else ""))

    def heal(self):
        """End all faults and restart all processes that are down."""
        self.network.heal()
        if self.simulation.store:
            self.simulation.store.heal()
        for node in self.nodes.values():
            node.disk.room, node.disk.slow_s, node.ahead_ms = None, 0.0, 0
            node.slow_down(1.0)
        for host in (*self.registries, *self.nodes.values()):
            host.resume()
            if not host.runs:
                host.start()

    # Verdict

    def judge(self, result):
        """Read the whole log once more, and record every broken promise as a problem."""
        simulation, history, problems = self.simulation, self.simulation.history, result.problems
        simulation.facades[0].read()
        self.poll(simulation.facades[1])
        if not simulation.until(lambda: self.idle() and self._agree(), AGREE_S):
            problems.append(f"diverged: {[len(node.disk.tables.entries) for node in self.nodes.values()]}")
        reads = [
            replace(read, texts=[text for text in read.texts if text not in history.keyed]) for read in history.reads
        ]
        writes = [replace(write, visible_s=_end(self.apart, write.ended_s)) for write in history.writes]
        broken = {name: number for name, number in asdict(check(writes, reads).broken).items() if number}
        if broken:
            problems.append(f"broken: {broken}")
        if hidden := self._hidden_again(reads):
            problems.append(f"records that one facade had shown were missing at another: {hidden} reads")
        if missed := set(history.reads[-1].texts) - history.polled.keys():
            problems.append(f"a reader by position missed {sorted(missed)[:3]}")
        problems += self.lifecycle.problems(partial(_end, self.apart))
        if simulation.store:
            problems += self.old_data.problems(partial(_end, self.apart), was_split=bool(self.apart or self.undecided))
        problems += self._judge_topics(writes)
        if simulation.has_services:
            problems += merging.problems(simulation, self._erased_texts())
        if history.going_back:
            problems.append(f"a facade went back in time: {history.going_back} reads")
        judged = self._judge_keys(Counter(history.reads[-1].texts), problems)
        result.keys = len(history.keyed), judged
        result.acknowledged = sum(write.outcome is WriteOutcome.OK for write in writes)
        result.reads = len(reads)
        result.judged = sum(not _end(self.apart, read.began_s) for read in reads) / len(reads)

    def _erased_texts(self):
        """Those that no disk shows. The other checks judge whether one may be shown."""
        lives = self.lifecycle.lives | self.old_data.lines
        shown = {text for node in self.nodes.values() for text in node.disk.tables.texts}
        return {text for text, life in lives.items() if life.erased_s < NEVER} - shown

    def _judge_topics(self, writes):
        history = self.simulation.history
        yield from topics.problems(self.simulation)
        stored = set(next(iter(self.nodes.values())).disk.tables.texts)
        lives = self.lifecycle.lives | self.old_data.lines
        acknowledged = {text for text, life in lives.items() if life.is_acknowledged and life.erasing_s == NEVER}
        for reader in self.topic_readers:
            yield from reader.problems(writes, history.reads[-1])
            yield from itertools.islice(reader.missed(stored, acknowledged), 3)

    def poll(self, facade):
        """Let all readers by position read to the end."""
        for work in (facade.poll(), *(reader.poll(facade) for reader in self.topic_readers)):
            facade.begin(work, lambda: None)

    def idle(self):
        """True if every request of a client has ended."""
        return not any(facade.waiting for facade in self.simulation.facades)

    def _agree(self):
        if any(node.disk.tables.query("SELECT 1 FROM unresolved") for node in self.nodes.values()):
            return False
        stored = [node.disk.tables.entries.keys() for node in self.nodes.values()]
        return all(found == stored[0] for found in stored)

    def _judge_keys(self, final, problems):
        """Each text with a key is stored once, and answered with one id. Returns how many were judged."""
        judged = 0
        for text, answers in self.simulation.history.keyed.items():
            times = [*self.apart, *self.undecided]
            if any(begin < ended_s and began_s < end for _, began_s, ended_s, _ in answers for begin, end in times):
                continue
            judged += 1
            ids = {message_id for message_id, _, _, outcome in answers if outcome is WriteOutcome.OK}
            if final[text] > 1 or (ids and final[text] != 1):
                problems.append(f"{text} is stored {final[text]} times")
            if len(ids) > 1:
                problems.append(f"{text} was answered with {len(ids)} ids")
        return judged

    def _hidden_again(self, reads):
        """The number of reads that lacked a record that another read had shown before they began."""
        by_end = sorted((max(read.ended_s, _end(self.apart, read.ended_s)), tuple(read.texts)) for read in reads)
        shown, hidden, index = set(), 0, 0
        for read in sorted(reads, key=lambda read: read.began_s):
            while index < len(by_end) and by_end[index][0] < read.began_s:
                shown.update(by_end[index][1])
                index += 1
            hidden += not shown <= set(read.texts)
        return hidden


def _end(times, at_s):
    """The end of the time in which a moment lies; 0.0 if it lies in none."""
    return next((end for begin, end in times if begin <= at_s < end), 0.0)


def run(seed, *, light=False, has_topics=False, lasting_cut=False):
    """Run the simulator once, with the faults that the seed chooses; `light`: three nodes, little plain load.

    A third of the seeds run with tiny segments, and another third also with an archive and a load of old data. A
    quarter of both have segments so small that they are merged into large ones, with a run for each service. With
    `has_topics`, all clients use three topics, and half of the archives upload so seldom that quiet topics wait in the
    spool. With `lasting_cut`, the nodes certainly restart during a cut that lasts; else in a quarter of the runs.
    In a fifth of the seeds, segments have stored kinds.
    """
    result, chance = Result(seed), World(seed).random
    limits = None
    if seed % 3 == 1:
        local_bytes, interval_s = chance.choice((0, 0, 20_000, 10**6)), chance.choice((1.5, 4.0))
        limits = ArchiveLimits(local_bytes, interval_s, grace_s=chance.choice((1.0, 3.0)), settle_s=0.3)
        if has_topics and seed % 2:
            limits = limits._replace(interval_s=spools.INTERVAL_S)
    run = Run(
        seed,
        nodes=3 if light or limits else chance.choice((3, 3, 3, 3, 4, 5)),
        registries=chance.choice((1, 1, 1, 2)),
        settings=Settings(min_in_sync=chance.choice((1, 1, 1, 1, 1, 2))),
        seal=seed % 3 < 2 and "auto",
        archive=limits,
        topics=has_topics,
    )
    run.world.drift = chance.choice((0.0, 0.0, DRIFT))
    run.has_lasting_cut = lasting_cut
    simulation = run.simulation
    simulation.has_services = bool(simulation.seal)
    if has_topics:
        simulation.debug_gb = chance.choice(DEBUG_GB)
    if seed % 4 == 0:
        simulation.sizes = simulation.sizes._replace(segment_rows=FEW_ROWS, group_rows=6, step_rows=10)
    if seed % 5 == 0:
        simulation.sizes = simulation.sizes._replace(kinds=part_indexer.INDEXER)
    if limits:
        with spools.sized(seed):
            _run_with_archive(run, result, chance, light=light)
    else:
        _run_without_archive(run, result, chance, light=light)
    result.cutoffs = len(simulation.history.cutoffs)
    lives = [*run.lifecycle.lives.values(), *run.old_data.lines.values()]
    result.erasures = sum(life.erased_s < NEVER for life in lives)
    result.merged_keys = sum(len({stored[0] for stored in life.stored}) > 1 for life in run.lifecycle.lives.values())
    result.segments = sum(len(node.disk.tables.folder.files) for node in run.nodes.values())
    names = [name for node in run.nodes.values() for name in node.disk.tables.folder.written]
    result.sets = len(divided_sets({*names, *(simulation.store.ever if simulation.store else ())}))
    pages = "SELECT value FROM meta WHERE name = 'erasure_pages'"
    result.erasure_pages = sum(int(count) for node in run.nodes.values() for (count,) in node.disk.tables.query(pages))
    simulation.close()
    result.faults = simulation.faults
    result.problems += [f"defect: {one}" for one in run.world.defects[:3]]
    return result


def _run_without_archive(run, result, chance, *, light):
    simulation = run.simulation
    simulation.retention_gb = chance.choice((0.0, 1e-6, 1e-6, RETENTION_GB))
    simulation.retention_s *= 4 if light else 1
    _start(run)
    run.later((2.0, LOAD_S), partial(setattr, simulation, "retention_gb", 0.0))
    backups = []
    if simulation.sizes.segment_rows == FEW_ROWS and simulation.seal:
        _write_large_segments(run)
    if chance.randrange(4) == 0:
        run.later((1.0, LOAD_S), partial(_back_up, chance.choice([*run.nodes.values()]), backups))
    ends_s = run.world.now_s + LOAD_S
    run.load(ends_s, 25 if light else 5 if simulation.seal else 1)  # reads of many tiny segments are slow
    _plan_faults(run, ends_s, run.world.random.choice(KINDS))
    if simulation.seal:
        for _ in range(8):
            run.later((0.5, LOAD_S), partial(compact_one, run))
        run.later((2.0, LOAD_S), partial(lose_segment, run))
    if _recovers(run, ends_s, result):
        run.judge(result)
        for backup in backups:
            result.problems += restore(simulation, backup, kept=chance.randrange(2))
            result.problems += topics.problems(simulation)
    result.restores = len(backups)


def _write_large_segments(run):
    """Give all nodes a set of runs, in which some messages are erased or retried during the load."""
    simulation = run.simulation
    for number in range(3 * FEW_ROWS):
        if number % 2:
            simulation.facades[0].write(f"early-{number}")
        else:
            run.lifecycle.begin(-number, ages_ms=(0,), wait_s=LOAD_S - 2)
        simulation.pass_time(0.005)
    for node in run.nodes.values():
        node.compact()


def _run_with_archive(run, result, chance, *, light):
    """Archive some history first. In a fifth of the runs only the bucket fails, which posts must not notice."""
    simulation = run.simulation
    simulation.retention_days = chance.choice((simulation.retention_days, 36_500))  # the second keeps stragglers
    simulation.retention_s *= 4
    simulation.scan_s = chance.choice((0.0, simulation.scan_s))
    simulation.sizes = simulation.sizes._replace(block_rows=4)
    _start(run)
    for number in range(3):
        run.old_data.begin(run.old_data.backfill, number, lambda: None)
    simulation.pass_time(chance.choice((1.0, 3.0, 3.0, AGING_S)))
    ends_s, in_sync = run.world.now_s + LOAD_S, {node.core.in_sync for node in run.nodes.values()}
    run.load(ends_s, 40 if light else 20)
    if simulation.store.limits.interval_s == spools.INTERVAL_S:
        run.flood(ends_s, chance.choice(simulation.topics))
    for _ in range(chance.choice((0, 1, 1, 2))):
        run.later((0.5, LOAD_S), partial(archive.lower_limit, simulation))
    if only_bucket := chance.randrange(5) == 0 and not run.has_lasting_cut:
        _plan(run, ends_s, BUCKET)
    else:
        _plan_faults(run, ends_s, chance.choice(chance.choice((KINDS, [HISTORY]))))
        for _ in range(chance.randrange(3)):
            run.later((0.0, LOAD_S), partial(chance.choice(BUCKET), run))
        if chance.randrange(3) == 0:
            run.later((2.0, LOAD_S), partial(lose_segment, run))
    if _recovers(run, ends_s, result):
        simulation.retention_gb = simulation.retention_days = 0
        result.problems += archive.settle(simulation)
        run.old_data.read_at_rest()
        run.judge(result)
        if only_bucket:
            result.problems += run.old_data.refusals()
            if in_sync != {node.core.in_sync for node in run.nodes.values()}:
                result.problems.append("the in-sync set changed, although only the bucket failed")
        result.problems += spools.problems(simulation)
        result.problems += archive.problems(simulation, restarts=chance.randrange(5) == 0)
        result.restores = 1
    result.archive = simulation.store.counts


def _start(run):
    """Start the cluster, and give the readers by position their first positions."""
    simulation = run.simulation
    simulation.start()
    run.poll(simulation.facades[0])
    simulation.until(run.idle, QUIET_S)


def _recovers(run, ends_s, result):
    """Run the load until `ends_s`, and heal all faults; True if all nodes get in sync again."""
    run.world.run(ends_s)
    run.simulation.debug_gb = 0.0
    if run.has_lasting_cut:
        result.problems += lasting.restart_and_judge(run)
    run.heal()
    if not run.simulation.until(run.idle, QUIET_S):
        result.problems.append("a request never ended")
    if not (is_safe := run.simulation.becomes_safe(HEAL_S)):
        result.problems.append(f"not all in sync again: {run.simulation.describe()}")
    return is_safe


def _back_up(node, backups):
    if not node.simulation.has_damage():  # as the command, which fails then
        backups.append(node.disk.tables.backup())


def _plan_faults(run, ends_s, choices):
    """Schedule random faults from some choices; in some runs restarts during a lasting cut instead."""
    if run.world.random.randrange(LASTING_ONE_IN) == 0 or run.has_lasting_cut:
        lasting.plan_cut(run)
        choices = DURING_A_CUT
    _plan(run, ends_s, choices)


def _plan(run, ends_s, choices):
    """Schedule random faults from some choices until `ends_s`."""

    def following():
        if run.world.now_s < ends_s:
            run.world.random.choice(choices)(run)
            run.world.later(run.world.random.expovariate(1 / 1.2), following)

    run.world.later(run.world.random.uniform(0.2, 1.5), following)


def kill_one(run):
    """Kill a node with SIGKILL, and restart it."""
    for node in run.some(1):
        run.down(node)


def kill_two(run):
    """Kill all nodes but one at once, and restart them."""
    for node in run.some(len(run.nodes) - 1):
        run.down(node)


def kill_all(run):
    """Kill all nodes at once, and restart them."""
    for node in run.some(len(run.nodes)):
        run.down(node)


def leave_one(run):
    """Stop a node with SIGTERM, and restart it."""
    for node in run.some(1):
        run.fault(f"leave {node.address}")
        node.leave()
        _start_after(run, node, node.process)


def _start_after(run, node, process):
    """Start a node when its present process has ended, unless somebody else does."""
    if node.process is process:
        run.world.later(1.0, lambda: _start_after(run, node, process))
    elif not node.runs:
        node.start()


def hang_one(run):
    """Pause a node with SIGSTOP, and resume it."""
    _hang(run, run.some(1))


def hang_two(run):
    """Pause all nodes but one, and resume them."""
    _hang(run, run.some(len(run.nodes) - 1))


def _hang(run, hosts, between_s=HUNG_S):
    for host in hosts:
        host.hang()
        run.fault(f"hang {host.address} for {run.later(between_s, host.resume):.2f} s")


def registry_down(run):
    """Kill a registry, and restart it."""
    registry = run.world.random.choice(run.registries)
    registry.kill()
    run.fault(
        f"registry {registry.address} is down for "
        f"{run.later((0.1, 5.0), lambda: registry.runs or registry.start()):.2f} s"
    )


def registry_hangs(run):
    """Pause a registry, and resume it."""
    _hang(run, [run.world.random.choice(run.registries)], (0.1, 6.0))


def hang_without_registry(run):
    """Pause a node for longer than its lease, while all registries hang."""
    _hang(run, [one for one in run.registries if one.runs and not one.hung], HUNG_FOR_LONG_S)
    _without_registry(run)
    _hang(run, run.some(1), HUNG_FOR_LONG_S)


def _without_registry(run):
    """Note when no registry is left: then a replica that others regard as dead may decide about a key again."""
    if all(one.hung or not one.runs for one in run.registries):
        run.excuse(run.undecided)


def split(run):
    """Split all hosts, with facades and registries, into two or three groups for a while."""
    groups, simulation = run.world.random.choice((2, 2, 3)), run.simulation
    hosts = [*run.nodes, *(one.address for one in (*run.registries, *simulation.facades))]
    side = {host: run.world.random.randrange(groups) for host in hosts}
    clients = {side[one.address] for one in (*run.registries, *simulation.facades)}
    most, count = Counter(side[address] for address in run.nodes).most_common(1)[0]
    if clients != {most} or 2 * count <= len(run.nodes):
        run.excuse(run.apart)
    _cut(run, f"split {side}", [(one, other) for one in hosts for other in hosts if side[one] != side[other]])


def one_direction(run):
    """What one node sends to another one is lost."""
    if len(pair := run.some(2)) == 2:
        _cut(run, f"{pair[0].address} does not reach {pair[1].address}", [(pair[0].address, pair[1].address)])


def connection_breaks(run):
    """Break the connection of two nodes: messages in flight are lost, both notice, and they reconnect at once."""
    if len(pair := run.some(2)) == 2:
        run.fault(f"the connection of {pair[0].address} and {pair[1].address} breaks")
        run.network.reconnect(pair[0].address, pair[1].address)


def apart_from_peers(run):
    """Cut a node off from all other nodes, but not from registries and facades."""
    for one in run.some(1):
        others = [other for other in run.nodes if other != one.address]
        ways = [way for other in others for way in ((one.address, other), (other, one.address))]
        _cut(run, f"{one.address} reaches no peer", ways)


def _cut(run, name, ways):
    run.network.cut(ways)
    run.fault(f"{name} for {run.later((0.1, 6.0), run.network.heal):.2f} s")


def disk_full(run):
    """Let one disk have no room for a while, or room for small commits only."""
    _fill(run, run.some(1))


def all_disks_full(run):
    """Let all disks have no room for a while."""
    _fill(run, run.some(len(run.nodes)))


def _fill(run, nodes):
    for node in nodes:
        node.disk.room = run.world.random.choice((0, 0, 8))
        seconds = run.later((0.1, 4.0), partial(setattr, node.disk, "room", None))
        run.fault(f"the disk of {node.address} has room for {node.disk.room} bytes for {seconds:.2f} s")


def disk_slow(run):
    """Slow down the commits of one disk for a while."""
    for node in run.some(1):
        node.disk.slow_s = run.world.random.uniform(*SLOW_FLUSH_S)
        run.fault(f"each flush of {node.address} takes {node.disk.slow_s:.3f} s")
        run.later((0.5, 4.0), partial(setattr, node.disk, "slow_s", 0.0))


def slow_one(run):
    """Let the processor and the disk of one node be 10 to 100 times slower for a while."""
    _slow_down(run, run.some(1))


def slow_all(run):
    """The same for all nodes, as on one overloaded machine."""
    _slow_down(run, run.some(len(run.nodes)))


def _slow_down(run, nodes):
    factor = 10 ** run.world.random.uniform(1, 2)
    for node in nodes:
        node.slow_down(factor)
        seconds = run.later(SLOW_NODE_S, partial(node.slow_down, 1.0))
        run.fault(f"{node.address} is {factor:.0f} times slower for {seconds:.2f} s")


def clock_wrong(run):
    """Set one clock back or forward, by minutes or days, for a while."""
    for node in run.some(1):
        node.ahead_ms = run.world.random.choice((-3_600_000, -300_000, 6_000, 3_600_000, 8 * 86_400_000))
        seconds = run.later((0.5, 5.0), partial(setattr, node, "ahead_ms", 0))
        run.fault(f"the clock of {node.address} is {node.ahead_ms // 1_000} s ahead for {seconds:.2f} s")


def wipe_one(run):
    """Replace a disk by an empty one, only while all are in sync, so that the others have its records."""
    for node in run.some(1):
        _replace_disk(run, node, MemoryTables())


def restore_one(run):
    """Replace a disk by an earlier backup, only while all are in sync, so that the others have the lost records."""
    for node in run.some(1):
        run.later(BACKUP_AGE_S, partial(_replace_disk, run, node, node.disk.tables.backup()))


def compact_one(run):
    """Let a node seal and merge now, so that the boundaries of its segments differ from those of the others."""
    for node in run.some(1):
        node.compact()


def lose_segment(run):
    """Delete a segment's file, only while all are in sync, so that the others have its records."""
    for node in run.some(1):
        if (files := node.disk.tables.folder.files) and run.simulation.is_safe():
            run.fault(f"{node.address} loses a segment")
            del files[run.world.random.choice(list(files))]


def bucket_away(run):
    """Let the bucket refuse or stall the requests of all nodes, or of one, for a while."""
    chance, now_s = run.world.random, run.world.now_s
    address = chance.choice(("", chance.choice(list(run.nodes))))
    outage = Outage(now_s, now_s + chance.uniform(*OUTAGE_S), address, stall_s=chance.choice((0.0, 0.0, 3.0)))
    run.simulation.store.outages.append(outage)
    run.fault(f"the bucket is away for {address or 'all'} for {outage.ends_s - now_s:.2f} s")


def replies_lost(run):
    """Let half of the puts and deletes report a failure for a while, although they succeed."""
    seconds = run.world.random.uniform(*OUTAGE_S)
    run.simulation.store.lossy_until_s = run.world.now_s + seconds
    run.fault(f"the bucket loses replies for {seconds:.2f} s")


def split_and_compact(run):
    """Let the sides of a split seal and upload, so that twins and duplicates meet in segments and objects."""
    split(run)
    for node in run.some(2):
        run.later((0.5, 4.0), node.compact)


def answers_lost(run):
    """Lose what one node sends to the facades, and seal meanwhile, so that retries meet sealed copies."""
    for node in run.some(1):
        ways = [(node.address, facade.address) for facade in run.simulation.facades]
        _cut(run, f"{node.address} reaches no facade", ways)
    for node in run.some(1):
        run.later((0.2, 1.0), node.compact)


def uploader_stops(run):
    """Kill or pause the first node a moment after it has begun to upload."""
    node = run.nodes[min(run.nodes)]
    node.compact()
    stop = run.world.random.choice((partial(run.down, node), partial(_hang, run, [node])))
    run.later((0.0, 1.0), lambda: node.runs and not node.hung and stop())


def _replace_disk(run, node, tables):
    if run.simulation.is_safe():
        run.down(node, tables=tables)


PROCESSES = (
    *(kill_one, kill_two, kill_all, leave_one, hang_one, hang_two, slow_one, slow_all),
    *(registry_down, registry_hangs, hang_without_registry, connection_breaks),
)
NETWORK = (split, split, one_direction, apart_from_peers, connection_breaks, kill_one, slow_one)
DISKS = (disk_full, all_disks_full, disk_slow, slow_one, wipe_one, restore_one, kill_one, kill_two, hang_one)
DURING_A_CUT = (kill_one, kill_two, kill_all, leave_one, slow_one, connection_breaks, connection_breaks)
BUCKET = (bucket_away, bucket_away, replies_lost)
HISTORY = (*(split_and_compact, answers_lost, uploader_stops) * 2, wipe_one, slow_one)
KINDS = (PROCESSES, PROCESSES, NETWORK, DISKS, (*PROCESSES, *NETWORK, *DISKS, clock_wrong, clock_wrong))
