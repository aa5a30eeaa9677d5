"""Hosts of `threefold serve` in the simulator, and what happens to them; `host_runs` draws schedules of that.

Rosters, gossip and the rule for removals are the product's. A change reaches a single host, and must spread from there.
"""

import asyncio
from functools import partial
from itertools import combinations

from common.cluster.host_roster import FOLLOW_S, Roster, ports_of
from common.errors import UnreachableError
from common.protocol.admin import Report
from common.protocol.cluster_identity import Certainty, Identified, Identify
from common.protocol.requests_and_replies import State
from common.protocol.roster_exchange import HostEntry, HostsShared, ShareHosts
from nodes.replication.core.state import Phase
from nodes.replication.core.state_machine import DEFAULT
from registry.host_list_gossip import Gossip
from scripts.launcher.host_membership import HostsClient, why_needed_by
from tests.simulation import faults
from tests.simulation.cluster import RARE_RETENTION_S, Disk, Node, Registry
from tests.simulation.faults import DOWN_S, HEAL_S, HUNG_S, Run
from tests.support.waiting import ManualClock

CLUSTER = "simulated"
MACHINES = 6
CHECK_S = 0.2  # between two looks of a supervisor at its roster


class Answers:
    """A transport for `HostsClient` at a machine. The processes that it reaches answer at once."""

    def __init__(self, served, source):
        self._served, self._source = served, source

    def call(self, address, request, *, timeout_s):
        del timeout_s
        for machine in (*self._served.members, *self._served.strangers):
            for part in machine.parts:
                if part.address == address and part.runs and self._served.network.accepts(self._source, address):
                    if isinstance(request, Identify):
                        return Identified(profile=part.identity.profile)
                    if request.hosts:
                        return machine.share(request)
                    return HostsShared(hosts=machine.roster.entries, invited=machine.roster.invited)
        raise UnreachableError(address, "no connection")


class Machine:
    """A host with a registry and a logging node, and the roster on its disk.

    Attributes:
        roster: None until it has joined.
        is_retired: it has stopped for good after its removal.
        is_away: it cannot start, because a stranger has its address.
        copied: the texts that its disk had when it was copied.
        registries: the order in which its node asks the registries.
    """

    def __init__(self, cluster, number):
        self.cluster, self.number, self.address = cluster, number, f"10.0.0.{number}:5000"
        self.registry = Registry(cluster.simulation, ports_of(self.address).registry)
        self.node = Node(cluster.simulation, ports_of(self.address).node, DEFAULT)
        self.registry.machine = self.node.machine = self
        self.parts = (self.registry, self.node)
        self.roster = self.gossip = self.registries = None
        self.is_retired = self.is_away = False
        self.copied = set()

    @property
    def answers(self):
        """True if both of its processes run."""
        return all(part.runs and not part.hung for part in self.parts)

    def start(self):
        """Start the processes that do not run."""
        for part in self.parts:
            if not (part.runs or self.is_retired or self.is_away):
                part.start()

    def kill(self):
        for part in self.parts:
            part.kill()

    def start_gossip(self, process, directory, gate):
        """Called by its registry at each start."""
        store = partial(setattr, self, "roster")
        self.gossip = Gossip(self.roster, CLUSTER, directory, gate, store, identity=gate.identity)
        self._gossiping = process.create_task(self.gossip.run())
        return self.gossip

    def share(self, request):
        """What its registry answers to ShareHosts, which it handles without waiting for anything."""
        process, replies = self.registry.process, []

        async def answer():
            replies.append(await self.gossip.handle(request))

        process.run_now(lambda: process.create_task(answer()))
        if not replies:
            raise UnreachableError(self.registry.address, "no answer")
        return replies[0]

    def follow(self, process, *users):
        """Called by its node at each start, which then reads the roster as often as the product does."""

        def read():
            for use_roster in users:
                use_roster(self.roster)
            self.registries = self.roster.registries
            process.call_later(FOLLOW_S, read)

        read()

    def report(self):
        """What its node answers to Inspect."""
        core = self.node.core
        state = State.READY if core.phase is Phase.READY else State.JOINING
        in_sync = tuple(member.address for member in core.in_sync.listed)
        return Report(service="logging-service", state=state, term=core.in_sync.term, in_sync=in_sync)


class ServedRun(Run):
    """A run whose cluster is founded by some machines; the others may join later.

    Attributes:
        machines: all of them, by their number from 1 on.
        members: those that have joined and are not retired.
        strangers: machines of other clusters.
        removed: the addresses whose removal a host has stored.
        problems: disagreements about the order of the registries, and what tests.simulation.strangers finds.
    """

    def __init__(self, seed, founders, *, apart=(), retention_s=RARE_RETENTION_S):
        """The founders in `apart` are cut off from the others, and the caller must end that."""
        super().__init__(seed, nodes=0, registries=0, retention_s=retention_s)
        self.machines = {number: Machine(self, number) for number in range(1, MACHINES + 1)}
        self.members, self.strangers, self.removed, self.problems = [], [], set(), []
        addresses = [self.machines[number].address for number in founders]
        for number in founders:
            machine = self.machines[number]
            self.world.random.shuffle(addresses)  # each may name its peers in another order
            self.add(machine, Roster(machine.address).merged(map(HostEntry, addresses)))
        self._supervise()
        if apart:
            self.excuse(self.apart)
            side = [part.address for number in apart for part in self.machines[number].parts]
            self.simulation.cut_off(*side, self.simulation.facades[1].address)
            self.fault(f"{apart} are cut off while the cluster is founded")
            self.simulation.pass_time(DEFAULT.assemble_s)
        else:
            assert self.simulation.becomes_safe(25.0), self.simulation.describe()

    def add(self, machine, roster):
        """Start a machine as a member."""
        machine.roster = roster
        self.members.append(machine)
        self.nodes[machine.node.address] = machine.node
        self.registries.append(machine.registry)
        self.simulation.hosts += machine.parts
        machine.start()

    def client(self, machine):
        """What `threefold serve` asks its peers with at a machine; it does not wait for those that are down."""
        clock = ManualClock()
        sleep = lambda _seconds: setattr(clock, "now_s", clock.now_s + 1_000)  # noqa: E731
        return HostsClient(Answers(self, machine.node.address), CLUSTER, clock=clock, sleep=sleep)

    def join(self, machine, peer):
        """Start a new machine that has fetched the roster and the cluster id of a peer, and has told it so."""
        self.fault(f"{machine.address} joins through {peer.address}")
        roster = Roster(machine.address, cluster_id=peer.roster.cluster_id).merged(peer.roster.entries).joined()
        self.client(peer).announce(roster, [peer.address])  # a split begins for the new machine only after that
        self.add(machine, roster)

    def remove(self, machine, at, *, force=False):
        """Run `cluster remove` at a machine, which alone is told; returns why it refuses."""
        if all(entry.address != machine.address for entry in at.roster.entries):
            return "it is not a host of this cluster"
        roster = at.roster.without(machine.address)
        if reason := self._why_needed(machine, roster, at, force=force):
            return reason
        self.fault(f"{machine.address} is removed at {at.address}")
        process, request = at.registry.process, ShareHosts(cluster=CLUSTER, hosts=roster.entries)

        async def store():
            await at.gossip.handle(request)
            self.removed.add(machine.address)

        process.run(lambda: asyncio.ensure_future(store(), loop=process))
        return ""

    def _why_needed(self, machine, roster, at, *, force=False):
        reports = {
            other.address: other.report()
            for other in self.members
            if other.address in (machine.address, *roster.active)
            and other.answers
            and other.node.core
            and self.network.works(at.node.address, other.node.address)
        }
        return why_needed_by(reports, machine.address, force=force)

    def _hand_over(self, machine):
        """Retire a removed machine as soon as a remaining one has stored its roster."""
        request = ShareHosts(cluster=CLUSTER, hosts=machine.roster.entries)
        for other in self.members:
            is_reached = other.answers and self.network.works(machine.node.address, other.node.address)
            if other.address in machine.roster.active and is_reached:
                other.share(request)
                self.retire(machine)
                return

    def retire(self, machine):
        """Stop a machine for good, as SIGTERM does."""
        machine.node.leave()
        self.world.later(0.5, machine.kill)
        self.drop(machine)

    def drop(self, machine):
        """Count a machine as a member no longer, and never start it again."""
        machine.is_retired = True
        self.members.remove(machine)
        self.registries.remove(machine.registry)
        del self.nodes[machine.node.address]

    def _supervise(self):
        """Stop removed machines that have handed over, let facades read their roster, and compare the rosters."""
        for machine in tuple(self.members):
            if machine.roster.is_removed and not self._why_needed(machine, machine.roster, machine):
                self._hand_over(machine)
        staying = [machine for machine in self.members if not machine.roster.is_removed]
        for facade, machine in zip(self.simulation.facades, (staying[0], staying[-1]), strict=True):
            facade.use_roster(machine.roster)
        for one, other in combinations(staying, 2):
            first, second = one.roster.registries, other.roster.registries
            if [at for at in first if at in second] != [at for at in second if at in first]:
                self.problems.append(f"{one.address} and {other.address} order the registries differently")
        self.world.later(CHECK_S, self._supervise)

    def agrees(self):
        """True if all removed machines have stopped, and the others have one id and ask exactly their registries."""
        orders = {machine.registries or () for machine in self.members}
        expected = {machine.registry.address for machine in self.members if machine.address not in self.removed}
        has_one_order = len(orders) == 1 and set(*orders) == expected and len(expected) == len(self.members)
        return has_one_order and len(self.ids()) == 1

    def ids(self):
        """The cluster ids in the journals and rosters of the members, with False for one that is not final."""
        stored = [machine.node.disk.tables.journal for machine in self.members]
        final = {
            journal and journal.cluster.cluster_id.certainty is Certainty.FINAL and journal.cluster.cluster_id.text
            for journal in stored
        }
        return final | {machine.roster.cluster_id for machine in self.members}

    def settles(self, within_s=HEAL_S):
        """True if all machines agree and are in sync within some virtual seconds."""
        return self.simulation.until(lambda: self.agrees() and self.simulation.is_safe(), within_s)

    def some_machines(self, count):
        """Up to `count` random members that answer."""
        answering = [machine for machine in self.members if machine.answers]
        return self.world.random.sample(answering, min(max(count, 0), len(answering)))


def join_one(served):
    """Let a new machine join through any member."""
    new = [machine for machine in served.machines.values() if machine.roster is None]
    for peer in served.some_machines(1 if new else 0):
        served.join(served.world.random.choice(new), peer)


def move_one(served):
    """Stop a member, and start its disk at a new address with `--moved-from`."""
    new = [machine for machine in served.machines.values() if machine.roster is None]
    for old in served.some_machines(1 if new and len(served.members) > 1 and served.agrees() else 0):
        moved = served.world.random.choice(new)
        served.fault(f"{old.address} moves to {moved.address}")
        served.excuse(served.apart)  # the others do not wait for its new address before they found a set
        old.kill()
        served.drop(old)
        served.removed.add(old.address)
        moved.node.disk = old.node.disk
        served.add(moved, served.client(moved).move(old.roster, moved.address))


def replace_disk(served):
    """Start a founder with its first command on an empty disk, at times while the others are down."""
    if len(served.members) < 2 or not (served.agrees() and served.simulation.is_safe()):
        return
    machine, chance = served.world.random.choice(served.members), served.world.random
    if any(entry.since or entry.removed for entry in machine.roster.entries):
        return
    served.excuse(served.apart)
    down = served.members if chance.randrange(2) else [machine]
    served.fault(f"{machine.address} loses its disk, and {len(down) - 1} others are down")
    for other in down:
        other.kill()
        served.later((DEFAULT.assemble_s - 2, DEFAULT.assemble_s + 2), other.start)
    machine.node.disk = Disk()
    machine.roster = served.client(machine).enter(machine.address, machine.roster.active, None)
    machine.start()


def remove_one(served):
    """Try to remove a random member."""
    _remove(served, served.world.random.choice(served.members))


def remove_first(served):
    """Try to remove the member whose registry decides."""
    _remove(served, min(served.members, key=lambda one: served.members[0].roster.active[:1] != (one.address,)))


def _remove(served, machine):
    """One operator removes at a time, and knows of the earlier removals."""
    for at in served.some_machines(1):
        if at is not machine and not served.removed & {*at.roster.active, at.address}:
            served.remove(machine, at)


def kill_machine(served):
    """Kill a machine, and restart it."""
    _kill(served, served.some_machines(1))


def kill_all_but_one(served):
    """Kill all machines but one at once, and restart them."""
    _kill(served, served.some_machines(len(served.members) - 1))


def kill_all_machines(served):
    """Kill all machines at once, and restart them."""
    _kill(served, served.some_machines(MACHINES))


def _kill(served, machines):
    for machine in machines:
        machine.kill()
        served.fault(f"kill {machine.address} for {served.later(DOWN_S, machine.start):.2f} s")


def hang_machine(served):
    """Pause both processes of a machine, and resume them."""
    for machine in served.some_machines(1):
        seconds = served.world.random.uniform(*HUNG_S)
        served.fault(f"hang {machine.address} for {seconds:.2f} s")
        for part in machine.parts:
            part.hang()
            served.world.later(seconds, part.resume)


def split_machines(served):
    """Split the machines, also those that join later, and the facades into two sides, which both serve."""
    side = {}
    for machine in served.machines.values():
        side |= dict.fromkeys((part.address for part in machine.parts), served.world.random.randrange(2))
    side |= {facade.address: served.world.random.randrange(2) for facade in served.simulation.facades}
    served.excuse(served.apart)
    served.network.cut([(one, other) for one in side for other in side if side[one] != side[other]])
    served.fault(f"split {side} for {served.later((0.1, 6.0), served.network.heal):.2f} s")


MILD = (faults.connection_breaks, faults.slow_one)
PROCESSES = (kill_machine, kill_machine, kill_all_but_one, kill_all_machines, hang_machine, faults.slow_all, *MILD)
DURING_A_CUT = (kill_machine, kill_all_but_one, kill_all_machines, *MILD)
KINDS = (MILD, PROCESSES, PROCESSES, (split_machines,), (*PROCESSES, split_machines))
