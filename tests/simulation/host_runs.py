"""Random schedules for hosts of `threefold serve`: changes of the hosts, operators' mistakes and faults, under load."""

from tests.simulation import hosts, lasting, strangers
from tests.simulation.cluster import RETENTION_S
from tests.simulation.faults import QUIET_S, Result
from tests.simulation.hosts import ServedRun

LOAD_S = 12.0  # of virtual time with load, changes and faults
FOUNDERS = ((3,), (4, 2), (2, 3, 5), (1, 3, 6))
CHANGES = (hosts.join_one, hosts.join_one, hosts.remove_one, hosts.remove_one, hosts.remove_first, hosts.move_one)
MISTAKES = (strangers.reuse_address, strangers.reuse_address, strangers.mistype_peer, strangers.copy_disk)


def run(seed, *, light=False):
    """Run the simulator once.

    Of five clusters, one is founded during a split, one loses a disk early, and one keeps its hosts, which restart
    during a lasting cut between their nodes.
    """
    result, founders = Result(seed), FOUNDERS[seed % 4]
    served = ServedRun(seed, founders, apart=founders[1:2] if seed % 5 == 0 else (), retention_s=RETENTION_S)
    simulation, chance = served.simulation, served.world.random
    ends_s = served.world.now_s + LOAD_S
    served.load(ends_s, 25 if light else 3)
    if seed % 5 == 2 and len(founders) > 1:
        lasting.plan_cut(served)
        _plan(served, ends_s, hosts.DURING_A_CUT, 2.0)
    else:
        served.later((0.0, LOAD_S / 2), served.network.heal)
        if seed % 5 == 1:
            served.later((0.0, 0.5), lambda: hosts.replace_disk(served))
        _plan(served, ends_s, CHANGES, 1.2)
        _plan(served, ends_s, chance.choice(hosts.KINDS), 2.0)
        _plan(served, ends_s, MISTAKES, 8.0)
    served.world.run(ends_s)
    if served.has_lasting_cut:
        result.problems += lasting.restart_and_judge(served)
    simulation.until(lambda: not any(machine.is_away for machine in served.members), max(strangers.STAY_S))
    served.heal()
    if not simulation.until(served.idle, QUIET_S):
        result.problems.append("a request never ended")
    is_settled = served.settles()
    strangers.stop_all(served)
    if is_settled:
        served.judge(result)
    else:
        rosters = {machine.address: machine.roster.active for machine in served.members}
        result.problems.append(f"no agreement: {rosters}; ids {served.ids()}; {simulation.describe()}")
    result.problems += strangers.leaks(served)
    result.joins = sum(machine.roster is not None for machine in served.machines.values()) - len(founders)
    result.removals, result.strangers = len(served.removed), len(served.strangers)
    simulation.close()
    result.faults = simulation.faults
    result.problems += served.problems[:1] + [f"defect: {one}" for one in served.world.defects[:3]]
    return result


def _plan(served, ends_s, choices, pause_s):
    def following():
        if served.world.now_s < ends_s:
            served.world.random.choice(choices)(served)
            served.world.later(served.world.random.expovariate(1 / pause_s), following)

    served.world.later(served.world.random.uniform(0.2, max(1.5, pause_s)), following)
