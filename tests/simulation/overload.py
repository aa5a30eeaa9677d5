"""Runs in which all nodes are slow and clients retry. They are judged by their progress as well as by their safety.

Either each record takes long, as under a CPU quota, or each flush does, as on a throttled volume. A batch of BATCH
messages stands for a collector's request of a thousand lines. Faults may occur meanwhile, and then all recover.
"""

import asyncio
import itertools
import random
from collections import Counter
from dataclasses import replace
from functools import partial

from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed
from common.protocol.replication import NO_SET
from common.protocol.requests_and_replies import Append, Appended
from nodes.replication.core.effects import Settings
from nodes.replication.core.state import Phase
from scripts.client.connection import BACKOFF
from tests.simulation import faults
from tests.simulation.cluster import MERGE_COST, ending_all
from tests.simulation.faults import Result, Run

BATCH = 5
SETTINGS = Settings(batch_records=BATCH, commit_records=BATCH, join_lag=2 * BATCH)  # the defaults, at that scale
CLIENT_COUNTS = (1, 2, 3)
COMMIT_RANGE_S = (0.3, 4.0)  # of one batch
PAUSE_S = 0.2  # between two batches of a client, so that a recovered cluster is cheap to simulate
SPREAD = 0.2  # The speeds of the nodes differ by up to this share.
ANSWERS_LOST = 0.2  # the share of batches that their client sends again although they were acknowledged
SPELL_COMMITS = 12  # The nodes are slow for as long as this many commits take.
# Some batch is acknowledged within the time of this many commits: a few of each client, and a checkpoint.
GAP_COMMITS = 10
REJOIN_COMMITS = 80  # A node that was away is in sync again within the time of this many commits, while all are slow.
HUNG_DISK_DELAY_S = 7.0  # Just after a slow spell, a hung disk delays a post by at most this long.
LATE_RECOVERIES = 1  # A node whose last slow commit ends long after the others' looks hung, and may be fenced.
RECOVERY_S = 30.0  # after the slow spell, within which all are in sync and a post is quick again
QUICK_S = 0.5


class SlowRun(Run):
    """A cluster whose nodes all need about `commit_s` for a batch, because of their "processors" or their "disks".

    Attributes:
        answers: the ids with which each text was acknowledged.
        acknowledged_s: when each batch was acknowledged.
        pause_s: between two batches of a client.
        refusals: the number of requests that have failed.
        fenced: the addresses of the running nodes that have lost their place in the set, once for each time.
    """

    def __init__(self, seed, *, slow, commit_s, min_in_sync=1):
        super().__init__(seed, settings=replace(SETTINGS, min_in_sync=min_in_sync), retention_s=30.0)
        self.result = Result(seed, faults=self.simulation.faults)
        self.slow, self.commit_s = slow, commit_s
        self.answers, self.acknowledged_s, self.refusals, self.fenced = {}, [], 0, []
        self.pause_s, self._is_sending = PAUSE_S, True
        self._newest_set = NO_SET

    def play(self, fault):
        """Start the cluster, slow it down under load, inject the fault, and let it recover. Returns the Result."""
        simulation, problems = self.simulation, self.result.problems
        simulation.start()
        self._watch_phases({})
        for client in range(self.world.random.choice(CLIENT_COUNTS)):
            facade = simulation.facades[client % 2]
            facade.begin(self._send_batches(facade, client), lambda: None)
        # If the spell began between two nodes' commits of one batch, it would look like a hung disk on the later one.
        simulation.pass_time(self.world.random.uniform(0, 2 * PAUSE_S))
        simulation.until(lambda: all(node.core.records.idle for node in self.nodes.values()), 1.0, 0.005)
        self._slow_down()
        self.pass_commits(self.world.random.uniform(2, SPELL_COMMITS / 2))
        self.fault(f"{fault.__name__}, while {self.slow} take {self.commit_s:.2f} s for a commit")
        problems += fault(self) or ()

        self._is_sending = False
        self.heal()
        # A simulated commit that is running does not get quicker. It may merge a batch, or a joiner's several.
        merges_s = [MERGE_COST * self.commit_s, *(node.disk.longest_s for node in self.nodes.values())]
        recovery_s = RECOVERY_S + (max(merges_s) if self.slow == "processors" else 0)
        if not simulation.until(lambda: self.idle() and simulation.is_safe(), recovery_s, 0.25):
            problems.append(f"no recovery: {simulation.describe()}")
        elif not simulation.written("recovered", within_s=QUICK_S):
            problems.append("a post is still slow after the recovery")
        problems += self._judge_disks()
        problems += [f"defect: {one}" for one in self.world.defects[:3]]
        self.result.acknowledged, self.result.keys = len(self.acknowledged_s), (len(self.answers),) * 2
        return self.result

    def pass_commits(self, count):
        self.simulation.pass_time(count * self.commit_s)

    def _slow_down(self):
        for node in self.nodes.values():
            commit_s = self.commit_s * self.world.random.uniform(1 - SPREAD, 1)
            if self.slow == "disks":
                node.disk.slow_s, node.disk.checkpoint_every = commit_s, self.world.random.randint(8, 12)
            else:
                node.disk.record_s = commit_s / BATCH

    def speed_up(self):
        for node in self.nodes.values():
            node.disk.slow_s = node.disk.record_s = node.disk.checkpoint_every = 0

    def heal(self):
        super().heal()
        self.speed_up()

    def _watch_phases(self, ready):
        """Note the nodes that were `ready` at the last call, and have been fenced since."""
        self.fenced += [address for address, core in ready.items() if core.phase is Phase.JOINING]
        self._note_newest_set()
        now_ready = {address: node.core for address, node in self.nodes.items() if node.ready}
        self.world.later(0.1, partial(self._watch_phases, now_ready))

    def _note_newest_set(self):
        """Remember the newest set, because the only node that has adopted it may die before its answer arrives."""
        sets = [node.core.in_sync for node in self.nodes.values() if node.core and node.core.in_sync.members]
        sets += [registry.directory.replicas.in_sync for registry in self.registries if registry.directory]
        # A replica that fences while no registry answers makes the next set itself, perhaps with a term that a dead
        # registry had used too. Its set then lists fewer members, and is the one that counts.
        self._newest_set = max([self._newest_set, *sets], key=lambda one: (one.term, -len(one.listed)))

    # Clients

    async def _send_batches(self, facade, client):
        """Send one batch after the other, as a collector does. All keys of a client are of one series."""
        for first in itertools.count(0, BATCH):
            if not self._is_sending:
                return
            numbers = range(first, first + BATCH)
            texts, keys = [f"c{client}-{n}" for n in numbers], [f"{client:032}{n:08}" for n in numbers]
            await self._store(facade, texts, keys)
            if self.world.random.random() < ANSWERS_LOST:
                await self._store(facade, texts, keys)
            await asyncio.sleep(self.pause_s)

    async def _store(self, facade, texts, keys):
        """Send a batch until it is acknowledged. Each attempt is a new HTTP request, so its messages get new ids."""
        for failures in itertools.count(1):
            message_ids = [self.simulation.new_id() for _ in texts]
            if self.world.random.randrange(2):
                packed = Packed.of(message_ids, texts, [""] * len(texts))
                request = Append(entries=(), packed=packed, keys=tuple(keys), fresh=True)
            else:
                messages = zip(message_ids, texts, keys, strict=True)
                request = Append(entries=tuple(Message(id_, text, key=key) for id_, text, key in messages), fresh=True)
            try:
                reply = await facade.ask(request, Appended)
            except UnavailableError:
                self.refusals += 1
                await asyncio.sleep(replace(BACKOFF, uniform=self.world.random.uniform).pause_s(failures))
                continue
            self.acknowledged_s.append(self.world.now_s)
            stored_as = reply.stored_as or message_ids
            for text, message_id in zip(texts, stored_as, strict=True):
                self.answers.setdefault(text, set()).add(message_id)
            self.result.problems += self._judge_acknowledgement(keys[0], reply)
            return

    # Verdict

    def _judge_acknowledgement(self, key, reply):
        """Each listed node has the message with a key on its disk now, and the reply's vector covers a record of it."""
        self._note_newest_set()
        records = []
        for member in self._newest_set.listed:
            found = self.nodes[member.address].disk.tables.connection.execute(_RECORDS_OF_KEY, {"key": key}).fetchall()
            if not found:
                yield f"{key} was acknowledged before it was on the disk of {member.address}"
            records += found
        if records and not any(dict(reply.vector).get(origin, 0) >= sequence for origin, sequence in records):
            yield f"the vector of the reply to {key} covers no record of it"

    def _judge_disks(self):
        for address, node in self.nodes.items():
            copies = Counter(node.disk.tables.texts)
            if wrong := {text: copies[text] for text in self.answers if copies[text] != 1}:
                yield f"{address} has lost or doubled {len(wrong)} messages, such as {min(wrong.items())}"
        if changed := [text for text, message_ids in self.answers.items() if len(message_ids) > 1]:
            yield f"{changed[0]} was answered with several ids"

    def judge_progress(self, since_s, *, gap_s):
        """Batches were acknowledged throughout, from a time until now."""
        times_s = [since_s, *(at_s for at_s in self.acknowledged_s if at_s > since_s), self.world.now_s]
        longest_s = max(later_s - earlier_s for earlier_s, later_s in itertools.pairwise(times_s))
        if longest_s > gap_s:
            yield f"no progress for {longest_s:.1f} s"

    def judge_fences(self, *excused, allowed=0):
        healthy = [address for address in self.fenced if address not in excused]
        if len(healthy) > allowed:
            yield f"{len(healthy)} fences of healthy nodes"

    def judge_repeats(self):
        """No message has a second record."""
        for address, node in self.nodes.items():
            ((aliases,),) = node.disk.tables.query(
                "SELECT count(*) FROM aliases LEFT JOIN twins USING (origin, sequence) WHERE twins.id IS NULL"
            )
            if aliases:
                yield f"repeats have written {aliases} records at {address}"
                return


_RECORDS_OF_KEY = """SELECT incarnation, sequence FROM (
    SELECT origin, sequence FROM messages WHERE key = :key
    UNION ALL SELECT aliases.origin, aliases.sequence FROM aliases JOIN messages USING (id) WHERE key = :key
) JOIN incarnations ON number = origin"""


# What happens during the slow spell. Each function lets time pass, and yields the promises that were broken.


def nothing_fails(run):
    began_s = run.world.now_s
    run.pass_commits(SPELL_COMMITS)
    yield from run.judge_progress(began_s, gap_s=GAP_COMMITS * run.commit_s)
    yield from run.judge_fences()
    yield from run.judge_repeats()
    if run.refusals:
        yield f"{run.refusals} posts were refused"
    run.speed_up()
    run.pass_commits(1.5)
    yield from run.judge_fences(allowed=LATE_RECOVERIES)


def one_dies(run):
    """The survivors go on, and the node joins them again while all are still slow.

    A node with as slow a processor as theirs can catch up only if the clients leave it some time.
    """
    (node,) = run.some(1)
    node.kill()
    began_s = run.world.now_s
    run.pass_commits(1.5 * GAP_COMMITS)
    yield from run.judge_progress(began_s, gap_s=GAP_COMMITS * run.commit_s + 1)
    node.start()
    if run.slow == "processors":
        run.pause_s = 2 * max(CLIENT_COUNTS) * run.commit_s
    if not run.simulation.until(run.simulation.is_safe, REJOIN_COMMITS * run.commit_s, 0.25):
        yield f"no rejoin while all are slow: {run.simulation.describe()}"
    yield from run.judge_fences(node.address)
    yield from run.judge_repeats()


def two_die(run):
    """The survivor has every acknowledged message."""
    *dead, survivor = run.some(3)
    for node in dead:
        node.kill()
    if lost := run.answers.keys() - set(survivor.disk.tables.texts):
        yield f"the survivor lacks {len(lost)} acknowledged messages"
    run.pass_commits(SPELL_COMMITS / 2)
    yield from run.judge_repeats()


def a_disk_hangs_afterwards(run):
    """The slow spell ends, and a moment later one disk hangs."""
    (node,) = run.some(1)
    run.speed_up()
    count = len(run.acknowledged_s)
    run.simulation.until(lambda: len(run.acknowledged_s) > count + 3, GAP_COMMITS * run.commit_s, 0.01)
    node.disk.slow_s = 1_000.0
    began_s = run.world.now_s
    run.simulation.until(lambda: run.acknowledged_s[-1] > began_s + 1, HUNG_DISK_DELAY_S + 1, 0.01)
    yield from run.judge_progress(began_s, gap_s=HUNG_DISK_DELAY_S)
    yield from run.judge_fences(node.address, allowed=LATE_RECOVERIES)
    node.kill()


def random_faults(run):
    """Some faults of the ordinary runs, which are judged only by what is acknowledged and by the recovery."""
    for _ in range(3):
        run.world.random.choice(SHORT_FAULTS)(run)
        run.pass_commits(run.world.random.uniform(0.5, 4))
    run.simulation.pass_time(max(faults.DOWN_S))


SHORT_FAULTS = (
    *(faults.kill_one, faults.leave_one, faults.hang_one, faults.connection_breaks),
    *(faults.disk_full, faults.one_direction, faults.registry_down),
)
# `random_faults` has the most variety, so it gets twice as many seeds.
FAULTS = (nothing_fails, one_dies, two_die, a_disk_hangs_afterwards, random_faults, random_faults)


def run(seed):
    """The Result of the run that a seed chooses."""
    chance = random.Random(f"{seed} slow")
    commit_s = COMMIT_RANGE_S[0] * (COMMIT_RANGE_S[1] / COMMIT_RANGE_S[0]) ** chance.random()
    slow, min_in_sync = chance.choice(("processors", "disks")), chance.choice((1, 1, 2))
    return run_with(seed, FAULTS[seed % len(FAULTS)], slow=slow, commit_s=commit_s, min_in_sync=min_in_sync)


def run_with(seed, fault, **options):
    """The Result of a run with one of the FAULTS; `options` are those of SlowRun."""
    with ending_all():
        return SlowRun(seed, **options).play(fault)
