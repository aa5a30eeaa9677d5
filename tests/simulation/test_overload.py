"""A cluster whose nodes are all slow keeps three copies, and keeps working; see tests.simulation.overload."""

from dataclasses import replace
from functools import partial

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.replication import Verify
from common.protocol.requests_and_replies import Append, Appended
from common.rpc.server import answer_request
from nodes.replication.core.idempotency_key_owners import group_by_owner
from nodes.replication.core.state_machine import DEFAULT
from tests.simulation import mutants, overload
from tests.support.simulation.steps import A, B, C, started

# Each fault with slow processors and with slow disks, and more of `random_faults`. Half have a `min_in_sync` of 2.
SEEDS = (0, 6, 1, 13, 2, 14, 3, 15, 4, 5, 10, 17, 22)


def key_owned_by(address):
    return next(key for key in map(str, range(100)) if address in group_by_owner([key], (A, B, C)))


def problems_of(fault, slow, commit_s=1.0, min_in_sync=1):
    return overload.run_with(1, fault, slow=slow, commit_s=commit_s, min_in_sync=min_in_sync).problems


def test_repeated_batches_write_nothing_and_get_nobody_fenced():
    assert [] == problems_of(overload.nothing_fails, "processors")


@pytest.mark.parametrize("min_in_sync", [1, 2])
def test_equally_slow_disks_stay_in_sync_and_refuse_no_post(min_in_sync):
    assert [] == problems_of(overload.nothing_fails, "disks", 2.0, min_in_sync)


def test_a_node_catches_up_although_the_clients_keep_all_slow_disks_busy():
    assert [] == overload.run(49).problems


def test_a_disk_that_hangs_just_after_a_slow_spell_is_soon_fenced():
    assert [] == problems_of(overload.a_disk_hangs_afterwards, "disks", 4.0)


def test_one_slow_disk_is_not_admitted_again_and_again_but_soon_after_it_has_recovered():
    simulation = started()
    simulation.nodes[C].disk.slow_s = 2.0

    def post_for(seconds):
        for _ in range(2 * seconds):
            simulation.facades[0].write(simulation.new_id())
            simulation.pass_time(0.5)

    post_for(6)
    term = simulation.nodes[A].core.in_sync.term
    post_for(20)
    assert term == simulation.nodes[A].core.in_sync.term

    simulation.nodes[C].disk.slow_s = 0.0
    assert simulation.becomes_safe(12.0)


def test_a_hung_disk_among_slow_ones_is_not_admitted_again_until_it_has_recovered():
    simulation = started()
    for address, flush_s in {A: 0.5, B: 0.5, C: 25.0}.items():
        simulation.nodes[address].disk.slow_s = flush_s
    simulation.reply_of(A, Append(entries=(Message(simulation.new_id(), "text"),), fresh=True))
    term = simulation.nodes[A].core.in_sync.term

    simulation.reply_of(A, Append(entries=(Message(simulation.new_id(), "text"),), fresh=True))
    simulation.pass_time(5.0)
    assert term == simulation.nodes[A].core.in_sync.term

    simulation.nodes[C].disk.slow_s = 0.0
    assert simulation.becomes_safe(30.0)


@pytest.mark.slow
def test_a_disk_whose_own_record_waits_behind_those_of_its_peers_is_not_taken_for_hung():
    simulation = started(settings=replace(DEFAULT, batch_records=5, commit_records=5, join_lag=10))
    simulation.pass_time(15.0)

    def post(address, count=5):
        node = simulation.nodes[address]
        request = Append(entries=tuple(Message(simulation.new_id(), "text") for _ in range(count)), fresh=True)
        node.process.run(lambda: node.process.create_task(answer_request(node.service.handle, request, None)))

    for step in range(1, 21):  # The disks slow down gradually, so that the timeouts follow.
        for address, flush_s in {A: 0.09, B: 0.09, C: 0.3}.items():
            simulation.nodes[address].disk.slow_s = flush_s * min(step / 15, 1)
        for address in (A, B, A, B):
            post(address)
        simulation.pass_time(1.5)
    term = simulation.nodes[A].core.in_sync.term

    for address in (A, B) * 6:
        post(address)
    simulation.pass_time(0.1)
    post(C, 1)
    simulation.pass_time(6.0)
    assert term == simulation.nodes[A].core.in_sync.term


def test_a_repeat_does_not_wait_for_ever_for_an_origin_whose_commit_has_failed_without_a_registry():
    simulation = started()
    message = Message(simulation.new_id(), "text", key=key_owned_by(B))
    simulation.reply_of(B, Append(entries=(message,), fresh=True))
    simulation.registries[0].kill()
    simulation.room(0, A)
    simulation.reply_of(A, Append(entries=(Message(simulation.new_id(), "only at B and C"),), fresh=True))
    simulation.pass_time(0.1)

    repeat = Append(entries=(message._replace(id=simulation.new_id()),), fresh=True)
    assert (message.id,) == simulation.reply_of(B, repeat, within_s=10.0).stored_as


def test_keys_are_decided_although_a_hung_disk_cannot_store_the_set_without_a_dead_node():
    simulation = started()
    simulation.nodes[A].disk.slow_s = 1_000.0
    simulation.nodes[C].kill()
    message = Message(simulation.new_id(), "text", key=key_owned_by(B))

    assert (message.id,) == simulation.ask(Append(entries=(message,), fresh=True), Appended).stored_as


def test_the_reply_to_a_known_id_covers_a_record_from_before_the_start_of_its_node():
    simulation = started()
    request = Append(entries=(Message(simulation.new_id(), "text"),), ticket=1)
    (first,) = simulation.reply_of(A, request).vector
    simulation.nodes[B].kill()
    simulation.nodes[B].start()
    simulation.pass_time(1.0)
    assert simulation.becomes_safe(10.0)

    assert first in simulation.reply_of(B, request).vector


def test_a_comparison_of_journals_copies_nothing_that_a_slow_disk_is_about_to_commit():
    simulation = started()
    for address, flush_s in {A: 1.0, B: 1.0, C: 4.0}.items():
        simulation.nodes[address].disk.slow_s = flush_s
    simulation.facades[0].write("in flight")
    simulation.pass_time(1.5)
    assert "in flight" in simulation.nodes[A].disk.tables.texts

    assert 0 == simulation.reply_of(C, Verify(until=ids.last_id(simulation.now_ms()))).repaired


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_no_seed_breaks_a_promise(seed):
    """`python -m tests.simulation.run --slow` runs many seeds."""
    assert [] == overload.run(seed).problems


@mutants.shown_by(
    {
        "a repeat gets a record of its own": test_repeated_batches_write_nothing_and_get_nobody_fenced,
        "slow commits do not lengthen the wait for peers": partial(
            test_equally_slow_disks_stay_in_sync_and_refuse_no_post, 1
        ),
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
