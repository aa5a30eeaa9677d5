"""Scripted schedules in the simulator: each one breaks a weaker protocol. See nodes/replication/DESIGN.md."""

import asyncio
from dataclasses import replace

import msgpack
import pytest

from common.protocol.log_message import Message
from common.protocol.replication import ERASURE, Record
from common.protocol.requests_and_replies import LEASE_S, WIRE, Append, Appended, Code, Erase, Erased
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import Range
from tests.chaos.checker import WriteOutcome
from tests.simulation import mutants
from tests.simulation.cluster import Disk, Node, Simulation
from tests.simulation.world import Process, both_ways
from tests.support.nodes.replicas import new_journal
from tests.support.simulation.steps import ALL, A, B, C, start_and_wait_for, started


def disks_at_acknowledgement(simulation, *facades, key=""):
    """On how many disks a message is when it is acknowledged to each of these clients, which send it 0.1 s apart."""
    counts = []

    def acknowledged():
        counts.append(sum("m" in node.disk.tables.texts for node in simulation.nodes.values()))

    for facade in facades:
        facade.write("m", acknowledged, key=key)
        simulation.pass_time(0.1)
    simulation.pass_time(2.0)
    return counts


def test_an_acknowledged_record_is_on_every_in_sync_disk():
    """All three disks have it when the client receives the acknowledgement, not a moment later."""
    simulation = started()

    assert [3] == disks_at_acknowledgement(simulation, simulation.facades[0])


def test_a_repeated_message_is_acknowledged_when_it_is_on_every_disk():
    """One node has it on its disk already, and the others still write it, when it is sent again."""
    for fast in ALL:  # one of them decides about the key
        simulation = started()
        for address in {*ALL} - {fast}:
            simulation.nodes[address].disk.slow_s = 0.2

        assert [3, 3] == disks_at_acknowledgement(simulation, *simulation.facades, key="key")


def test_two_of_three_die_at_once_and_reads_go_on():
    """The survivor fences both, and then serves writes and reads alone; nothing waits for a lease to lapse."""
    simulation = started()
    assert simulation.written("before", within_s=0.5)
    simulation.each(Node.kill, A, B)

    assert simulation.written("after", within_s=0.6)  # the facade may wait for a first connection to each dead node
    assert {"before", "after"} == simulation.read(within_s=0.5)
    assert {C} == simulation.listed()


def test_a_hung_replica_is_fenced_and_cannot_answer_with_less():
    """It resumes after others have acknowledged without it: whenever it is listed again, it has that record."""
    simulation = started()
    simulation.nodes[A].hang()
    assert simulation.written("without A", within_s=2.5)
    simulation.nodes[A].resume()
    for _ in range(200):
        simulation.pass_time(0.01)
        if A in simulation.listed():
            assert "without A" in simulation.nodes[A].disk.tables.texts
    assert simulation.nodes[A].ready


def test_a_replica_that_acknowledged_alone_is_not_outnumbered_after_a_registry_restart():
    """A fences the hung B and C and acknowledges; the registry restarts and forgets that; B and C resume."""
    simulation = started()
    simulation.each(Node.hang, B, C)
    assert simulation.written("A alone", within_s=3.0)
    simulation.registries[0].kill()
    simulation.registries[0].start()
    simulation.nodes[B].resume()
    simulation.nodes[C].resume()

    assert {"A alone"} == simulation.read(facade=1, within_s=5.0)
    assert simulation.becomes_safe(30.0)


def test_without_a_registry_a_hung_peer_is_waited_for_as_long_as_it_may_be_listed():
    """The registry hangs, too: a write waits until every lease has lapsed, and no longer."""
    simulation = started()
    assert simulation.written("first", within_s=0.5)
    simulation.registries[0].hang()
    simulation.nodes[B].hang()

    assert not simulation.written("second", within_s=LEASE_S - 1.0)
    simulation.pass_time(7.0)
    assert [WriteOutcome.OK, WriteOutcome.OK] == [write.outcome for write in simulation.history.writes]


def test_without_a_registry_a_dead_peer_is_not_waited_for():
    """Its host refuses connections, so its process has ended and serves nobody."""
    simulation = started()
    assert simulation.written("first", within_s=0.5)
    simulation.registries[0].kill()
    simulation.nodes[B].kill()

    assert simulation.written("second", within_s=1.0)


def test_a_starting_registry_lists_nobody_before_all_replicas_have_renewed():
    """One replica renews at once, the others hang and may have fenced it: it is listed only after their leases."""
    simulation = started()
    simulation.each(Node.hang, B, C)
    simulation.registries[0].kill()
    simulation.registries[0].start()
    simulation.pass_time(1.5)

    assert simulation.registries[0].listed() is None
    simulation.pass_time(LEASE_S)
    assert {A} == simulation.listed()


def test_a_replica_that_reaches_no_peer_is_not_listed_and_serves_no_reads():
    """It still reaches the registry and facades. The side that fences first continues; the other one joins later."""
    simulation = started()
    simulation.network.cut(both_ways(A, B, C))
    assert simulation.written("apart", within_s=4.0)  # the facade may first try both fenced nodes, for a second each
    sides = simulation.listed()

    assert sides in ({A}, {B, C}, {B}, {C})
    assert {"apart"} == simulation.read(facade=1)
    simulation.network.heal()
    assert simulation.becomes_safe(30.0)


def test_both_sides_of_a_split_are_united():
    """Two nodes with the registry continue at once, one without it after a lease; no record of either side is lost."""
    simulation = started()
    simulation.cut_off(A, simulation.facades[1].address)
    assert simulation.written("larger side", within_s=2.0)
    done = []
    simulation.facades[1].write("smaller side", lambda: done.append(True))
    simulation.pass_time(6.0)
    simulation.network.heal()
    simulation.pass_time(10.0)

    assert simulation.becomes_safe(30.0)
    texts = simulation.read()
    assert texts
    assert "larger side" in texts
    assert {write.text for write in simulation.history.writes if write.outcome is WriteOutcome.OK} <= texts


def test_one_key_on_both_sides_of_a_split_is_one_message():
    """Each side stores a text under the same key; after the heal there is one of the two messages."""
    simulation = started()
    assert set() == simulation.read(facade=1)  # so that it knows the nodes
    simulation.cut_off(A, simulation.facades[1].address)
    for facade in simulation.facades:
        facade.write("once", key="key")
    simulation.pass_time(9.0)
    assert [WriteOutcome.OK] * 2 == [outcome for *_, outcome in simulation.history.keyed["once"]]
    simulation.network.heal()

    assert simulation.becomes_safe(30.0)
    simulation.pass_time(2.0)
    assert [["once"]] * 3 == [node.disk.tables.texts for node in simulation.nodes.values()]


def test_one_of_three_with_an_empty_disk_waits_for_the_others():
    """Its disk may be the only one that was lost: the node serves alone only after `assemble_s`."""
    simulation = Simulation(1)
    simulation.registries[0].start()
    simulation.nodes[A].start()
    simulation.pass_time(9.0)
    assert set() == simulation.listed()
    simulation.pass_time(6.0)

    assert {A} == simulation.listed()


def test_the_last_survivor_serves_at_once():
    """All die and the last survivor starts first: it waits for nobody, because nobody has acknowledged without it."""
    simulation = started()
    simulation.each(Node.kill, A, B)
    assert simulation.written("C alone", within_s=1.0)
    simulation.nodes[C].kill()
    simulation.nodes[C].start()
    simulation.pass_time(4.0)

    assert {C} == simulation.listed()
    assert {"C alone"} == simulation.read()


def test_the_first_to_die_does_not_serve_without_later_acknowledged_records():
    """All die; the first to die starts first, and waits for the replicas that were in sync after it."""
    simulation = started()
    simulation.nodes[A].kill()
    assert simulation.written("B and C", within_s=1.0)
    simulation.each(Node.kill, B, C)
    simulation.nodes[A].start()
    simulation.pass_time(6.0)
    assert set() == simulation.listed()
    simulation.nodes[B].start()
    simulation.pass_time(12.0)

    assert {"B and C"} == simulation.read(within_s=6.0)
    assert {A, B} == simulation.listed()


def test_a_full_disk_leaves_the_in_sync_set_and_comes_back():
    """The node is not listed while it cannot write, the others continue, and afterwards it has every record."""
    simulation = started()
    simulation.nodes[B].disk.room = 0
    assert simulation.written("B is full", within_s=2.0)
    simulation.pass_time(1.0)
    assert {A, C} == simulation.listed()
    simulation.nodes[B].disk.room = None

    assert simulation.becomes_safe(30.0)
    assert "B is full" in simulation.nodes[B].disk.tables.texts


def test_all_disks_full_leaves_one_replica_that_reads():
    """No write is acknowledged, and stored records can still be read."""
    simulation = started()
    assert simulation.written("stored", within_s=0.5)
    simulation.room(0, *ALL)
    assert not simulation.written("not stored", within_s=3.0)

    texts = simulation.read(within_s=8.0)
    assert texts is not None
    assert "stored" in texts
    simulation.room(None, *ALL)
    assert simulation.becomes_safe(30.0)


def test_a_slow_disk_is_fenced_and_does_not_slow_the_others():
    """Each flush of one node takes longer than members may: writes wait for it once, and rarely while it rejoins."""
    simulation = started()
    simulation.nodes[B].disk.slow_s = DEFAULT.usual_max_s + 0.1
    assert simulation.written("m0", within_s=2.0)
    slow = []
    for number in range(1, 60):
        began_s = simulation.world.now_s
        done = []
        simulation.facades[0].write(f"m{number}", lambda done=done: done.append(simulation.world.now_s))
        simulation.pass_time(0.6)
        slow += [taken_s for at_s in done if (taken_s := at_s - began_s) > 0.2]

    assert len(slow) <= 6  # the hold-down doubles each time that it is fenced again


def test_a_wiped_node_is_listed_with_everything():
    """It gets all records from the others before it is listed."""
    simulation = started()
    for number in range(20):
        assert simulation.written(f"m{number}", within_s=1.0)
    simulation.nodes[C].kill()
    simulation.nodes[C].disk = Disk()
    simulation.world.later(0.5, simulation.nodes[C].start)
    for _ in range(300):
        simulation.pass_time(0.01)
        if C in simulation.listed() and simulation.nodes[C].ready:
            assert 20 <= len(simulation.nodes[C].disk.tables.texts)

    assert simulation.becomes_safe(30.0)


def test_two_registries_where_the_first_one_dies():
    """The second one decides from then on, and knows which replica was fenced before."""
    simulation = started(registries=2)
    simulation.nodes[A].hang()
    assert simulation.written("without A", within_s=1.5)
    simulation.registries[0].kill()
    simulation.nodes[A].resume()

    assert {"without A"} == simulation.read(facade=1, within_s=5.0)


def test_a_founder_waits_for_the_members_that_any_replica_remembers():
    """C acknowledged alone last. A has forgotten C, but B remembers that C joined it: both wait for C."""
    simulation = started()
    a, b, c = (simulation.nodes[address] for address in (A, B, C))
    c.kill()
    assert simulation.written("A and B", within_s=1.0)
    a.kill()
    assert simulation.written("B alone", within_s=1.0)
    c.start()
    assert simulation.until(lambda: {B, C} == simulation.listed(), 30.0)
    b.kill()
    assert simulation.written("C alone", within_s=1.0)
    c.kill()
    start_and_wait_for(simulation, [a, b], last=c)

    assert {"A and B", "B alone", "C alone"} == simulation.read()


def test_a_founder_waits_for_a_replica_that_was_joining():
    """The last set on A's disk has B as a joiner. B was listed afterwards, and went on alone."""
    simulation = started()
    a, b, c = (simulation.nodes[address] for address in (A, B, C))
    c.kill()
    b.kill()
    assert simulation.written("A alone", within_s=1.0)
    b.start()
    registry = simulation.registries[0].directory.replicas
    while B not in {one.address for one in registry.in_sync.listed}:
        simulation.pass_time(0.0001)
    a.kill()
    assert simulation.written("B alone", within_s=6.0)
    b.kill()
    start_and_wait_for(simulation, [a], last=b)

    assert {"A alone", "B alone"} == simulation.read()


def test_complete_replicas_do_not_wait_for_a_copy():
    """C starts with an empty disk that is slow. A and B have everything, and serve while C still copies."""
    simulation = Simulation(1)
    records = tuple(Record(number, simulation.new_id(), f"m{number}") for number in range(1, 10_001))
    for address in (A, B):
        asyncio.run(
            new_journal(simulation.nodes[address].disk.tables).commit([Range(99, 0, len(records), records)], None)
        )
    simulation.nodes[C].disk.slow_s = 2.0
    for host in simulation.hosts:
        host.start()
    simulation.pass_time(5.0)

    assert {A, B} == simulation.listed()
    assert len(simulation.nodes[C].disk.tables.texts) < len(records)


def test_a_full_last_replica_hands_over_to_those_that_return():
    """A was alone, and its disk is full. B and C return: reads never stop, and writes work again."""
    simulation = started()
    simulation.each(Node.kill, B, C)
    assert simulation.written("A alone", within_s=1.0)
    simulation.nodes[A].disk.room = 0
    assert not simulation.written("no room", within_s=1.0)
    simulation.each(Node.start, B, C)
    for _ in range(10):
        assert "A alone" in simulation.read(within_s=0.5)
        simulation.pass_time(0.5)

    assert simulation.written("B and C", within_s=1.0)
    assert {B, C} == simulation.listed()
    simulation.each(Node.kill, B, C)
    simulation.nodes[A].kill()
    simulation.nodes[A].disk.room = None
    simulation.nodes[A].start()
    simulation.pass_time(DEFAULT.assemble_s - 2.0)
    assert set() == simulation.listed()  # although A was alone in the last set that its disk had room for


def test_without_a_registry_and_without_room_reads_go_on():
    """All disks are full for a second while no registry runs."""
    simulation = started()
    assert simulation.written("stored", within_s=1.0)
    simulation.registries[0].kill()
    simulation.pass_time(5.0)
    simulation.room(0, *ALL)
    assert not simulation.written("no room", within_s=1.0)
    simulation.room(None, *ALL)
    simulation.pass_time(10.0)

    assert "stored" in simulation.read(within_s=5.0)
    simulation.registries[0].start()
    assert simulation.becomes_safe(30.0)


def test_one_copy_is_not_acknowledged_where_two_are_asked_for():
    """With `min_in_sync = 2` the others hang before they confirm: the message may be stored."""
    simulation = started(settings=replace(DEFAULT, min_in_sync=2))
    simulation.each(Node.hang, B, C)
    assert not simulation.written("one copy", within_s=11.0)
    assert WriteOutcome.INFO is simulation.history.writes[-1].outcome
    simulation.nodes[B].resume()

    assert simulation.written("two copies", within_s=5.0)


def test_a_second_registry_that_hangs_costs_nothing():
    """It has been silent for longer than its leases, so nobody waits for it when a node dies."""
    simulation = started(registries=2)
    simulation.registries[1].hang()
    simulation.pass_time(2 * LEASE_S)
    simulation.nodes[B].kill()

    assert simulation.written("after", within_s=0.5)


def test_nobody_founds_a_set_beside_another_version():
    """B and C speak a later version of the protocol, and may be in sync with each other."""
    simulation = started()
    simulation.each(Node.kill, *ALL)
    later = msgpack.packb({"v": WIRE + 1, "type": "failure", "code": "invalid", "reason": "another version"})
    for address in (B, C):
        process = simulation.nodes[address].process = Process(simulation.world)
        simulation.network.listen(address, process, lambda _frame, back: back(later))
    simulation.nodes[A].start()
    simulation.pass_time(3 * DEFAULT.assemble_s)

    assert set() == simulation.listed()
    assert "another version" in simulation.nodes[A].core.membership.why_joining()


@pytest.mark.parametrize("seed", range(2))
def test_a_replica_that_cannot_erase_stays_outside_and_stops_nobody(seed):
    """C was down during an upgrade and an erasure, and returns with its version. Then the others restart."""
    simulation = started(seed)
    simulation.nodes[C].kill()
    assert simulation.written("secret", within_s=2.0)
    assert simulation.ask(Erase(id=simulation.history.writes[0].ids[0]), Erased).known
    simulation.nodes[C].refuses = lambda request: any(one.term == ERASURE for one in getattr(request, "records", ()))
    simulation.nodes[C].start()
    simulation.pass_time(2 * DEFAULT.source_s)  # it has refused the erasure from each source
    term = simulation.nodes[A].core.in_sync.term
    simulation.pass_time(30.0)
    assert {A, B} == simulation.listed()
    assert term == simulation.nodes[A].core.in_sync.term
    simulation.each(Node.kill, A, B)
    simulation.each(Node.start, A, B)

    assert simulation.written("after", within_s=DEFAULT.assemble_s)


def test_a_replica_that_becomes_slow_stays():
    """Its flushes take longer and longer, up to 0.4 s: the others wait for it, because it always answers."""
    simulation = started()
    term = simulation.nodes[A].core.in_sync.term
    for step in range(1, 9):
        simulation.nodes[B].disk.slow_s = step / 20
        for number in range(8):
            assert simulation.written(f"m{step}-{number}", within_s=1.0)

    assert term == simulation.nodes[A].core.in_sync.term


def keyed_batch_at(simulation, address, *, within_s):
    """The reply of one node to a batch with keys of all owners."""
    entries = tuple(Message(key := simulation.new_id(), "text", key=key) for _ in range(30))
    return simulation.reply_of(address, Append(entries=entries), within_s=within_s)


def test_a_keyed_batch_waits_for_replicas_that_are_all_slow():
    """On an overloaded machine nobody is fenced, and nothing has to be sent again."""
    simulation = started()
    term = simulation.nodes[A].core.in_sync.term
    for step in range(1, 25):
        for node in simulation.nodes.values():
            node.disk.slow_s = min(step / 20, 0.7)
        assert isinstance(keyed_batch_at(simulation, A, within_s=5.0), Appended)

    assert term == simulation.nodes[A].core.in_sync.term


def test_a_keyed_batch_does_not_wait_for_a_fenced_owner():
    """The facade can repeat it as soon as the keys have new owners."""
    simulation = started()
    simulation.nodes[B].hang()

    assert Code.FAILED is keyed_batch_at(simulation, A, within_s=1.0).code
    assert isinstance(keyed_batch_at(simulation, A, within_s=0.5), Appended)


def test_the_larger_side_wins():
    """A loses its links to B and C, not to the registry, on a quiet cluster: B and C stay, whoever notices first."""
    for seed in range(10):
        simulation = started(seed)
        simulation.pass_time(seed / 10)
        simulation.network.cut(both_ways(A, B, C))
        simulation.pass_time(4.0)
        assert {B, C} == simulation.listed()


def test_a_joiner_is_listed_when_the_others_have_its_records():
    """C acknowledged alone while it was cut off. When it is listed again, every listed replica has that record."""
    simulation = started()
    assert set() == simulation.read(facade=1)  # so that it knows the nodes
    simulation.cut_off(C, simulation.facades[1].address)
    simulation.facades[1].write("C alone")
    simulation.pass_time(6.0)
    for number in range(100):  # so that they take longer to arrive than C takes to join
        simulation.facades[1].write(f"{number} {'x' * 60_000}")
        simulation.pass_time(0.02)
    simulation.pass_time(2.0)
    assert 101 == len(alone := {*simulation.nodes[C].disk.tables.entries})
    for address in (A, B):
        simulation.nodes[address].disk.slow_s = 0.05
    simulation.network.heal()
    while C not in simulation.listed():
        simulation.pass_time(0.001)

    assert all(alone <= {*simulation.nodes[address].disk.tables.entries} for address in simulation.listed())


def test_a_failed_commit_without_a_registry_stops_only_that_replica():
    """B answers heartbeats, but takes no records any more: the others go on without it."""
    simulation = started()
    assert simulation.written("first", within_s=1.0)
    simulation.registries[0].kill()
    simulation.pass_time(1.0)
    simulation.nodes[B].disk.room = 0
    simulation.written("under the fault", within_s=0.3)
    simulation.nodes[B].disk.room = None

    assert simulation.written("after", within_s=LEASE_S + 2.0)


def test_overloaded_replicas_are_still_listed():
    """Each turn of their event loops takes longer than what counts as a standstill."""
    simulation = started()
    for node in simulation.nodes.values():
        node.process.turn_s = 0.22
    simulation.pass_time(2 * LEASE_S)

    assert set(ALL) == simulation.listed()
    assert simulation.written("slowly", within_s=10.0)


def test_the_last_one_writes_again_when_its_disk_has_room():
    """A is alone, and no registry answers."""
    simulation = started()
    simulation.each(Node.kill, B, C)
    assert simulation.written("alone", within_s=1.0)
    simulation.registries[0].kill()
    simulation.pass_time(1.0)
    simulation.nodes[A].disk.room = 0
    assert not simulation.written("no room", within_s=0.3)
    simulation.nodes[A].disk.room = None

    assert simulation.written("room", within_s=5.0)
    simulation.registries[0].start()
    simulation.each(Node.start, B, C)
    assert simulation.becomes_safe(30.0)


def test_founders_wait_for_the_one_that_took_over_from_a_full_disk():
    """C acknowledged last. A only knows that there was a later set than its own, and B knows nothing of C alone."""
    simulation = started()
    a, b, c = (simulation.nodes[address] for address in (A, B, C))
    c.kill()
    simulation.pass_time(1.0)
    b.kill()
    assert simulation.written("A alone", within_s=1.0)
    a.disk.room = 0
    assert not simulation.written("no room", within_s=0.5)
    c.start()
    assert simulation.until(lambda: {C} == simulation.listed(), 30.0)
    assert simulation.written("C alone", within_s=2.0)
    a.kill()
    c.kill()
    a.disk.room = None
    simulation.pass_time(4.0)
    start_and_wait_for(simulation, [a, b], last=c)

    assert {"A alone", "C alone"} <= simulation.read()


def test_a_registry_that_reaches_one_node_keeps_it_from_nothing():
    """The second registry reaches only C, and so lists nobody. C restarts, and follows the first one."""
    simulation = started(registries=2)
    simulation.network.cut(both_ways(simulation.registries[1].address, A, B))
    simulation.pass_time(5.0)
    simulation.nodes[C].kill()
    simulation.pass_time(1.0)
    simulation.nodes[C].start()
    simulation.pass_time(12.0)

    assert C in simulation.listed()


def test_a_host_that_was_paused_with_its_clock_shows_nothing_old_for_long():
    """Its process notices no pause. What it is asked 20 ms after it goes on, it answers with all that was written."""
    for seed in range(8):
        simulation = started(seed)
        simulation.pass_time(0.13 * seed)
        simulation.nodes[A].hang()
        assert simulation.written("while paused", within_s=3.0)
        simulation.pass_time(8.0)
        simulation.nodes[A].resume(unnoticed=True)
        simulation.pass_time(0.02)
        for number in range(50):
            assert simulation.read(facade=number % 2) == {"while paused"}


@mutants.shown_by(
    {
        "the own disk need not confirm": test_the_last_one_writes_again_when_its_disk_has_room,
        "an incarnation is used again": test_the_last_one_writes_again_when_its_disk_has_room,
        "after a failed commit the numbers are used again": test_a_full_disk_leaves_the_in_sync_set_and_comes_back,
        "survivors do not exchange what a dead peer sent": (
            test_the_first_to_die_does_not_serve_without_later_acknowledged_records
        ),
        "members are dropped without a registry": (
            test_without_a_registry_a_hung_peer_is_waited_for_as_long_as_it_may_be_listed
        ),
        "without a registry nobody waits for the lease": (
            test_without_a_registry_a_hung_peer_is_waited_for_as_long_as_it_may_be_listed
        ),
        "a joiner is listed when it is admitted": test_a_founder_waits_for_a_replica_that_was_joining,
        "who starts first does not wait for the others": test_one_of_three_with_an_empty_disk_waits_for_the_others,
        "a registry answers before it knows who is in sync": (
            test_a_starting_registry_lists_nobody_before_all_replicas_have_renewed
        ),
        "a registry takes whatever set it is told": test_both_sides_of_a_split_are_united,
        "a known key is answered at once": test_a_repeated_message_is_acknowledged_when_it_is_on_every_disk,
        "two messages with one key both stay": test_one_key_on_both_sides_of_a_split_is_one_message,
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
