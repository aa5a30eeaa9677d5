"""Hosts of `threefold serve` join and are removed: fixed schedules, and random ones with faults."""

from dataclasses import replace

import pytest

from common.cluster.host_roster import Roster
from common.protocol.roster_exchange import HostEntry
from tests.simulation import host_runs, mutants, strangers
from tests.simulation.cluster import Disk
from tests.simulation.hosts import Machine, ServedRun

SEEDS = 4  # every set of founders and every kind of start; `python -m tests.simulation.run --hosts` runs hundreds


def addresses(*machines):
    """The addresses of the processes of some machines."""
    return [part.address for machine in machines for part in machine.parts]


def test_hosts_that_join_on_both_sides_of_a_split_end_in_one_order():
    """Each side admits a host without the other; afterwards all ask the founders first, in the same order."""
    served = ServedRun(1, founders=(3, 4))
    one, two, three, four = (served.machines[number] for number in (1, 2, 3, 4))
    served.simulation.cut_off(*addresses(three, two))
    served.network.cut([(a, b) for a in addresses(three, two) for b in addresses(one)])
    served.network.cut([(b, a) for a in addresses(three, two) for b in addresses(one)])
    served.join(two, three)
    served.join(one, four)
    served.simulation.pass_time(5.0)
    assert one.address not in three.roster.active
    served.network.heal()

    assert served.settles()
    assert {tuple(machine.registry.address for machine in (three, four, one, two))} == {
        machine.registries for machine in served.members
    }
    assert [] == served.problems


def test_a_host_that_was_down_learns_of_joins_and_removals_and_brings_nobody_back():
    """Its outdated roster names the removed host, and lacks the new one, which is the only other one left."""
    served = ServedRun(2, founders=(1, 2))
    one, two, three = (served.machines[number] for number in (1, 2, 3))
    two.kill()
    served.join(three, one)
    assert served.simulation.until(lambda: three.node.ready, 20.0)
    assert served.simulation.written("kept", within_s=5.0)
    assert "" == served.remove(one, three)
    assert served.simulation.until(lambda: one.is_retired, 5.0)
    three.kill()
    served.simulation.pass_time(1.0)
    two.start()
    three.start()

    assert served.settles()
    assert (two.address, three.address) == two.roster.active
    assert {"kept"} == served.simulation.read(within_s=10.0)


def test_a_host_with_the_only_copy_is_not_removed():
    """Not the last one in sync, not even by force; and one that is cut off, and so may serve alone, only by force."""
    served = ServedRun(3, founders=(1, 2))
    one, two = served.members
    two.node.kill()
    assert "no other host is ready" in served.remove(one, two, force=True)
    two.start()
    assert served.settles()
    served.simulation.cut_off(*addresses(one))

    assert "--force" in served.remove(one, two)
    assert not served.removed


def test_a_host_that_is_removed_while_it_is_cut_off_hands_over_its_messages():
    """It learns of the removal when it is back, and stops only after the others have what it accepted alone."""
    served = ServedRun(4, founders=(1, 2, 3))
    simulation, (one, two, three) = served.simulation, served.members
    simulation.cut_off(*addresses(three), simulation.facades[0].address)
    simulation.pass_time(8.0)
    assert simulation.written("accepted alone", within_s=10.0)
    assert "" == served.remove(three, one, force=True)
    simulation.pass_time(2.0)
    served.network.heal()

    assert served.settles()
    assert [one, two] == served.members
    assert {"accepted alone"} == simulation.read(facade=1, within_s=10.0)


def test_a_new_host_that_loses_its_peers_does_not_serve_an_empty_log():
    """It waits beyond `assemble_s`, and has everything once a peer is back."""
    served = ServedRun(5, founders=(1,))
    simulation, one, two = served.simulation, served.machines[1], served.machines[2]
    assert simulation.written("old", within_s=5.0)
    served.join(two, one)
    one.kill()
    assert not simulation.until(lambda: two.node.ready, 15.0)
    one.start()

    assert served.settles()
    assert {"old"} == simulation.read(facade=1, within_s=10.0)


def test_a_new_host_is_found_although_all_hosts_that_it_knows_were_removed():
    """It dies at its start, and returns when its only peer has been replaced."""
    served = ServedRun(1, founders=(1,))
    one, two, three = (served.machines[number] for number in (1, 2, 3))
    assert served.simulation.written("old", within_s=5.0)
    served.join(two, one)
    two.kill()
    served.join(three, one)
    assert served.simulation.until(lambda: not served.remove(one, three), 20.0)
    assert served.simulation.until(lambda: not one.registry.runs, 5.0)
    two.start()

    assert served.settles()
    assert ["old"] == two.node.disk.tables.texts


@pytest.mark.parametrize("seed", range(4))
def test_two_deciding_registries_do_not_let_two_replicas_serve_apart(seed):
    """One node has heard that the first host is removed, the other has not, and their connection breaks."""
    served = ServedRun(seed, founders=(1, 2))
    one, two = served.members
    served.simulation.pass_time(2.0)
    two.roster = two.roster.without(one.address)  # only its node reads this; its registry spreads nothing
    served.members.remove(two)
    served.simulation.until(lambda: len(two.registries) == 1, 1.0, 0.01)
    served.network.reconnect(one.node.address, two.node.address)

    def serve_apart():
        return all(machine.node.ready and len(machine.node.core.in_sync.members) == 1 for machine in (one, two))

    assert not served.simulation.until(serve_apart, 2.0, 0.001)


def test_a_removed_host_is_told_although_it_knows_no_remaining_one():
    """It would not ask anybody, and serve alone for good."""
    served = ServedRun(7, founders=(1,))
    one, two = served.machines[1], served.machines[2]
    served.network.cut([(two.registry.address, one.registry.address)])
    served.add(two, replace(one.roster, own=two.address).joined())  # as if the disk of its peer had been full
    assert served.simulation.until(lambda: two.node.ready, 20.0)
    assert "" == served.remove(one, two)
    served.simulation.pass_time(2.0)
    served.network.heal()

    assert served.settles()
    assert [two] == served.members


@pytest.mark.slow
@pytest.mark.parametrize("survivor", [1, 2, 3])
def test_any_host_serves_alone_after_its_restart(survivor):
    """Also one that joined later: every host has a registry."""
    served = ServedRun(6, founders=(1,))
    for number in (2, 3):
        served.join(served.machines[number], served.machines[1])
    assert served.settles()
    assert served.simulation.written("before", within_s=5.0)
    for machine in served.members:
        machine.kill()
    served.machines[survivor].start()

    assert served.simulation.until(lambda: served.machines[survivor].node.ready, 20.0)
    assert served.simulation.written("after", within_s=10.0)
    assert {"before", "after"} == served.simulation.read(within_s=10.0)


@pytest.mark.slow
def test_no_change_of_the_hosts_breaks_a_promise():
    """Hosts join and are removed while others die, hang or are cut off; all end with one order of the registries."""
    results = [host_runs.run(seed, light=seed != 1) for seed in range(SEEDS)]

    assert {} == {result.seed: result.problems for result in results if result.problems}
    assert any(result.joins for result in results)
    assert any(result.removals for result in results)
    assert results[0] == host_runs.run(0, light=True), "two runs of a seed must be the same to the last write"


def founded_by(machine, *numbers):
    """The roster with which a machine starts on an empty disk when none of the hosts in its `--peers` answers."""
    return Roster(machine.address).merged(HostEntry(f"10.0.0.{number}:5000") for number in numbers)


def test_a_new_cluster_at_two_addresses_of_an_old_one_stays_apart():
    """The survivor keeps calling both, while they wait for their third founder."""
    served = ServedRun(8, founders=(1, 2, 3))
    assert served.simulation.written("ours", within_s=5.0)
    for member in served.members[1:]:
        member.kill()
        stranger = Machine(served, member.number)
        strangers.start(served, stranger, founded_by(stranger, 2, 3, 9))
    served.simulation.pass_time(15.0)

    assert all(stranger.node.disk.tables.texts for stranger in served.strangers)
    assert [] == list(strangers.leaks(served))


@pytest.mark.parametrize("is_running", [False, True])
def test_founders_that_lost_their_disks_find_a_host_that_is_not_in_their_list(is_running):
    """It has replaced the third founder, and has the history."""
    served = ServedRun(9, founders=(1, 2, 3))
    one, two, three, four = (served.machines[number] for number in (1, 2, 3, 4))
    served.join(four, one)
    assert served.settles()
    assert "" == served.remove(three, one)
    assert served.settles()
    assert served.simulation.written("history", within_s=5.0)
    for machine in (one, two, *(() if is_running else (four,))):
        machine.kill()
    served.simulation.pass_time(5.0)
    for machine in (one, two):
        machine.node.disk, machine.roster = Disk(), founded_by(machine, 1, 2, 3)
        machine.start()
    served.simulation.pass_time(12.0)
    four.start()

    assert served.settles()
    assert ["history"] == one.node.disk.tables.texts


def test_one_host_and_two_new_ones_start_with_the_same_list_at_once():
    """The new ones found a cluster before the first one answers, and then take its id."""
    served = ServedRun(10, founders=(1,))
    one, cluster_id = served.machines[1], served.machines[1].roster.cluster_id
    one.kill()
    for machine in (served.machines[2], served.machines[3]):
        served.add(machine, founded_by(machine, 1, 2, 3))
    served.simulation.pass_time(12.0)
    one.roster = replace(one.roster, invited=("10.0.0.2:5000", "10.0.0.3:5000"))
    one.start()

    assert served.settles()
    assert {cluster_id} == served.ids()


def test_all_hosts_move_at_once():
    """None of them answers while the others start, so each knows only their new addresses from `--peers`."""
    served = ServedRun(11, founders=(1, 2))
    pairs = [(served.machines[number], served.machines[number + 2]) for number in (1, 2)]
    for old, _ in pairs:
        old.kill()
        served.drop(old)
    for (old, new), (_, other) in zip(pairs, pairs[::-1], strict=True):
        new.node.disk = old.node.disk
        served.add(new, replace(served.client(new).move(old.roster, new.address), invited=(other.address,)))

    assert served.settles()


def test_a_cluster_whose_id_is_not_final_does_not_take_that_of_a_stranger():
    """Two of its founders never started, and a new cluster is founded at their addresses."""
    served = ServedRun(12, founders=(1, 2, 3), apart=(2, 3))
    for member in served.members[1:]:
        member.kill()
    served.network.heal()
    assert served.simulation.written("ours", within_s=10.0)
    for number in (2, 3):
        strangers.start(served, stranger := Machine(served, number), founded_by(stranger, 2, 3))
    served.simulation.pass_time(15.0)

    assert all(stranger.node.disk.tables.texts for stranger in served.strangers)
    assert [] == list(strangers.leaks(served))


@mutants.shown_by(
    {
        "a node keeps its first registries": test_hosts_that_join_on_both_sides_of_a_split_end_in_one_order,
        "a newcomer serves alone": test_a_new_host_that_loses_its_peers_does_not_serve_an_empty_log,
        "a merge ignores removals": test_a_host_that_is_removed_while_it_is_cut_off_hands_over_its_messages,
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
