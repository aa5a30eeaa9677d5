"""Machines of other clusters that meet a simulated one by an operator's mistake. No record may pass between them."""

from common.cluster.host_roster import Roster
from common.errors import FatalError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append
from common.protocol.roster_exchange import HostEntry
from common.rpc.server import answer_request
from tests.simulation.cluster import Disk
from tests.simulation.hosts import MACHINES, Machine

FOREIGN = "foreign "  # begins the texts of other clusters
OUTSIDE = MACHINES + 1  # the number of the first address that no member ever has
STAY_S = (1.0, 8.0)  # how long a stranger keeps the address of a member


def reuse_address(served):
    """Give the address of a dead member to a new cluster for a while; it has one host, or waits for two more."""
    for member in served.some_machines(1 if len(served.members) > 1 and not served.removed else 0):
        if any(len(other.roster.active) < 2 for other in served.members):
            return  # to a host that knows no other one, the stranger is that host with a new disk
        stranger = Machine(served, member.number)
        others = served.world.random.choice(((), ("10.0.0.101:5000", "10.0.0.102:5000")))
        member.kill()
        member.is_away = True
        served.excuse(served.apart)
        start(served, stranger, Roster(stranger.address).merged(map(HostEntry, (stranger.address, *others))))

        def give_back(member=member, stranger=stranger):
            _stop(stranger)
            member.is_away = False
            member.start()

        served.fault(f"a stranger has {member.address} for {served.later(STAY_S, give_back):.2f} s")


def mistype_peer(served):
    """Found another cluster with a member in --peers. It is refused, or else has not reached that member."""
    stranger, member = _new_machine(served), served.world.random.choice(served.members)
    holders = (member, *(other for other in served.strangers if other.number == member.number and not other.is_retired))
    if any(len(holder.roster.active) == 1 for holder in holders):
        return  # a list with all hosts of a cluster is no typo: that is how it grows
    peers = [stranger.address, f"10.0.0.{100 + stranger.number}:5000", member.address]
    try:
        roster = served.client(stranger).enter(stranger.address, peers, None)
    except FatalError:
        roster = Roster(stranger.address).merged(map(HostEntry, peers))
    else:
        if roster.has_joined:
            served.problems.append(f"{stranger.address} has joined by a typo")
    served.fault(f"{stranger.address} names {member.address} by mistake")
    start(served, stranger, roster)  # also after a refusal, as if that member had been down


def copy_disk(served):
    """Start a copy of the journal of a member as a single host."""
    for member in served.some_machines(1):
        stranger = _new_machine(served)
        stranger.node.disk = Disk(member.node.disk.tables.backup())
        stranger.copied = set(member.node.disk.tables.texts)
        served.fault(f"a copy of {member.address} starts at {stranger.address}")
        start(served, stranger, Roster(stranger.address).joined())


def start(served, stranger, roster):
    """Start a stranger, and write to it once a second."""

    def write():
        node = stranger.node
        if node.ready:
            request = Append(entries=(Message(served.simulation.new_id(), FOREIGN + stranger.address),), fresh=True)
            node.process.run(node.process.create_task, answer_request(node.service.handle, request, None))
        if not stranger.is_retired:
            served.world.later(1.0, write)

    stranger.roster = roster
    served.strangers.append(stranger)
    served.simulation.hosts += stranger.parts
    stranger.start()
    write()


def leaks(served):
    """Sentences about records that have passed between the cluster and a stranger."""
    for machine in served.members:
        if foreign := [text for text in machine.node.disk.tables.texts if text.startswith(FOREIGN)]:
            yield f"{machine.address} has {foreign[0]!r}"
    for machine in served.strangers:
        texts = set(machine.node.disk.tables.texts) - machine.copied
        if ours := sorted(text for text in texts if not text.startswith(FOREIGN)):
            yield f"the stranger at {machine.address} has {ours[0]!r}"


def stop_all(served):
    """Stop the strangers at addresses of their own."""
    for stranger in served.strangers:
        if stranger.number >= OUTSIDE:
            _stop(stranger)


def _new_machine(served):
    return Machine(served, OUTSIDE + len(served.strangers))


def _stop(stranger):
    stranger.is_retired = True
    stranger.kill()
