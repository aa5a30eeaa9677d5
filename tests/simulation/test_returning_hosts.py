"""Two hosts return from a cut, and are slow. The host that has served the clients meanwhile goes on serving."""

import pytest

from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended, Code
from nodes.replication.io_runtime import RESUMPTION_S
from registry import in_sync_replicas
from registry.in_sync_replicas import LEAD_RECORDS
from tests.simulation import splits
from tests.support.simulation.steps import started

MEAN_STALL_S = 0.1
SLICE_S = 0.01


def throttle(process):
    """Give a process a tenth of a core, at irregular times."""
    world = process.world
    stall_s = world.random.expovariate(1 / MEAN_STALL_S)
    process.busy_s = world.now_s + stall_s
    world.later(stall_s + SLICE_S, lambda: throttle(process))


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("are_together", [True, False])
@pytest.mark.parametrize("number", range(3))
def test_the_survivor_serves_until_the_others_have_caught_up(number, are_together, seed):
    simulation = started(seed, registries=3)
    hosts = list(zip(simulation.nodes.values(), simulation.registries, strict=True))
    survivor, _ = hosts.pop(number)
    for side in [hosts[0] + hosts[1]] if are_together else hosts:
        simulation.cut_off(*(part.address for part in side))
    simulation.pass_time(10.0)
    for batch in range(3):
        entries = tuple(Message(simulation.new_id(), f"{batch}-{n}") for n in range(LEAD_RECORDS // 2))
        simulation.ask(Append(entries=entries, fresh=True), Appended)
    simulation.pass_time(2.0)

    for node, registry in hosts:
        throttle(node.process)
        throttle(registry.process)
    simulation.network.heal()
    simulation.until(lambda: simulation.is_safe() or not survivor.ready, 60.0, 0.01)

    assert survivor.ready, simulation.describe()
    assert simulation.is_safe()
    assert 3 * len(entries) == len(simulation.read(within_s=10.0))


def keyed_batch(simulation):
    """Each replica owns some of its keys."""
    return Append(entries=tuple(Message(simulation.new_id(), f"{n}", key=f"key-{n}") for n in range(20)), fresh=True)


def test_a_keyed_batch_waits_for_owners_that_have_stood_still():
    simulation = started()
    for node in simulation.nodes.values():
        node.core.stood_still(0.3, node.process.time())

    assert isinstance(simulation.reply_of(min(simulation.nodes), keyed_batch(simulation)), Appended)
    assert 20 == len(simulation.read())


def test_a_keyed_batch_is_refused_if_nobody_confirms_that_the_owner_is_in_sync():
    simulation = started()
    node = simulation.nodes[min(simulation.nodes)]
    simulation.cut_off(node.address)
    node.core.stood_still(0.3, node.process.time())

    reply = simulation.reply_of(node.address, keyed_batch(simulation), within_s=RESUMPTION_S + 0.1)

    assert Code.STARTING is reply.code
    assert not node.disk.tables.texts


@pytest.mark.slow
def test_random_splits_break_no_promise_if_a_small_lead_wins(monkeypatch):
    """Other runs never reach LEAD_RECORDS."""
    leads = in_sync_replicas.InSyncDirectory._is_far_ahead
    verdicts = []

    def noted_lead(directory, side, other):
        verdicts.append(leads(directory, side, other))
        return verdicts[-1]

    monkeypatch.setattr(in_sync_replicas, "LEAD_RECORDS", 2)
    monkeypatch.setattr(in_sync_replicas.InSyncDirectory, "_is_far_ahead", noted_lead)

    for seed in range(4):
        result = splits.run(seed)
        assert [] == result.problems, (seed, result.faults)
    assert any(verdicts)
