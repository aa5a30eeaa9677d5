"""Scripted schedules in which retention, keys, erasures, damage and lost disks meet replication."""

from dataclasses import replace
from functools import partial

import pytest

from common.errors import StoreError
from common.protocol.admin import Inspect, Report
from common.protocol.log_message import Message, VectorEntry
from common.protocol.requests_and_replies import (
    Append,
    Appended,
    Arrived,
    Code,
    Erase,
    Erased,
    Read,
    ReadSince,
    Tail,
)
from common.query.protocol.summary_requests import Count
from nodes.replication.core.state_machine import DEFAULT
from tests.simulation import mutants
from tests.simulation.cluster import RETENTION_S, Disk, Node, Simulation
from tests.simulation.lifecycle import restore
from tests.support.simulation.steps import ALL, HOUR_MS, A, B, C, asking, on_disks, post, start_and_wait_for, started

ANY_ID = "018bcfe5-687b-7fff-bfff-ffffffffffff"
READS = {
    "page": lambda _node, **session: Read(after="", limit=9, **session),
    "position": lambda _node, **session: ReadSince(position="", limit=9, **session),
    "count": lambda _node, **session: Count(step_ms=HOUR_MS, **session),
    "tail": lambda node, **session: Tail(journal=node.disk.tables.journal.name, after=0, **session),
    "erase": lambda _node, **session: Erase(id=ANY_ID, **session),
}


def wipe(simulation, *addresses):
    """Replace disks, one after the other."""
    for node in map(simulation.nodes.get, addresses):
        node.kill()
        node.disk = Disk()
        node.start()
        assert simulation.becomes_safe(10)


def with_tiny_limit():
    """A cluster whose journals are always over `retention_gb`."""
    simulation = Simulation(1)
    simulation.retention_gb = 1e-9
    simulation.start()
    return simulation


def test_what_is_acknowledged_after_retention_is_on_every_disk():
    """Retention is switched off, a disk is replaced, and the export is imported. The overtaken reader is told."""
    simulation = with_tiny_limit()
    position = simulation.ask(ReadSince(position="now", limit=1), Arrived).next
    expired = post(simulation, "exported", hours=2)
    post(simulation, "new", key="k")
    simulation.pass_time(1)
    assert [["new"]] * 3 == on_disks(simulation)
    report = simulation.ask(Inspect(), Report)
    assert report.key_bytes > report.retention_bytes > 0
    simulation.retention_gb = 0
    wipe(simulation, C)
    simulation.ask(Append(entries=(Message(expired, "exported"),)), Appended)
    late = post(simulation, "late", hours=3)

    assert [["exported", "late", "new"]] * 3 == on_disks(simulation)
    assert simulation.ask(Erase(id=late), Erased).known
    simulation.each(Node.kill, A, B)
    assert simulation.ask(ReadSince(position=position, limit=9), Arrived).truncated


def test_the_decision_of_one_node_removes_messages_at_all_of_them():
    """The other two are away."""
    simulation = with_tiny_limit()
    post(simulation, "old", hours=2)
    simulation.pass_time(1)
    simulation.each(Node.kill, B, C)
    post(simulation, "new")
    simulation.pass_time(3)
    simulation.retention_gb = 0
    simulation.each(Node.start, B, C)

    assert simulation.becomes_safe(5)
    assert [["new"]] * 3 == on_disks(simulation)


@pytest.mark.parametrize("erased", [0, 1])
@pytest.mark.parametrize("merged", [True, False])
def test_an_erased_text_does_not_return_through_a_second_id(erased, merged):
    """Nodes that were apart have stored one key twice. Not even an import of either id brings the text back."""
    simulation = started()
    simulation.nodes[C].kill()
    ids = [post(simulation, "password", key="k")]
    simulation.each(Node.kill, A, B)
    simulation.nodes[C].start()
    assert simulation.until(lambda: simulation.listed() == {C}, 20)
    ids.append(post(simulation, "password", key="k", facade=1))
    assert ids[0] != ids[1]
    if merged or not erased:
        simulation.each(Node.kill, *([] if merged else [C]))
        simulation.nodes[B].start()
        assert simulation.until(lambda: B in simulation.listed(), 20)
    assert simulation.ask(Erase(id=ids[erased]), Erased, facade=erased).known
    simulation.each(lambda node: node.runs or node.start(), *ALL)
    assert simulation.becomes_safe(10)
    simulation.pass_time(1)
    simulation.ask(Append(entries=tuple(Message(message_id, "password") for message_id in ids)), Appended)

    assert [[]] * 3 == on_disks(simulation)


@pytest.mark.parametrize(("arrived_h", "copies"), [(0, 1), (23, 1), (25, 2)])
def test_a_key_counts_from_its_arrival(arrived_h, copies):
    """The date of the record does not matter, nor when a replica has copied it."""
    simulation = started(retention_s=RETENTION_S)
    first = post(simulation, "dated", hours=99, key="k", arrived_h=arrived_h)
    wipe(simulation, *ALL)
    post(simulation, "new", key="another")

    assert copies == len({first, post(simulation, "dated", hours=99, key="k")})
    assert [["dated"] * copies + ["new"]] * 3 == on_disks(simulation)


def test_a_joiner_changes_a_source_that_cannot_read_its_journal():
    """That source stays listed, and clients go on posting."""
    simulation = started(settings=replace(DEFAULT, join_lag=3))
    for _ in range(9):
        post(simulation, "early")
    wipe(simulation, *ALL)  # so that no live origin would send it by itself

    async def fail(*_range):
        raise StoreError("unreadable")

    simulation.nodes[A].disk.tables.journal.load = fail
    simulation.nodes[C].kill()
    simulation.nodes[C].disk = Disk()
    simulation.nodes[C].start()

    assert simulation.until(lambda: post(simulation, "more") and simulation.is_safe(), 3 * DEFAULT.source_s, 0.5)


def test_the_first_read_after_a_restore_is_served():
    """The facade has seen messages that the backup lacks."""
    simulation = started()
    post(simulation, "saved")
    backup = simulation.nodes[A].disk.tables.backup()
    post(simulation, "lost")

    assert [] == list(restore(simulation, backup, kept=0))


@pytest.mark.parametrize("disk", ["empty", "backup"])
@pytest.mark.parametrize("order", [(A, B, C), (B, A, C)])
def test_founders_wait_beside_a_disk_that_has_forgotten_its_set(disk, order):
    """The set that the first one remembers is complete, but the second one went on with the third."""
    simulation = started()
    first, second, third = map(simulation.nodes.get, order)
    replacement = Disk(second.disk.tables.backup()) if disk == "backup" else Disk()
    for step in (third.kill, first.kill, third.start):
        step()
        simulation.pass_time(3)
    post(simulation, "on two disks")
    simulation.each(Node.kill, *ALL)
    simulation.pass_time(5)
    second.disk = replacement
    start_and_wait_for(simulation, [first, second], last=third)

    assert {"on two disks"} == simulation.read(facade=1)


def test_a_later_set_of_strangers_does_not_end_the_wait():
    """B and C were a set, and C went on alone. The later set that A founded says nothing about them."""
    simulation = started()
    a, b, c = simulation.nodes.values()
    for node in (a, b):
        node.kill()
        simulation.pass_time(2)
    post(simulation, "only at C")
    c.kill()
    a.start()
    assert simulation.until(lambda: simulation.listed() == {A}, 20)
    a.kill()
    simulation.registries[0].kill()
    simulation.each(Node.start, A, B)
    simulation.pass_time(2)  # they find each other before a registry lets anybody found a set
    start_and_wait_for(simulation, simulation.registries, last=c)

    assert {"only at C"} == simulation.read(facade=1)


@pytest.mark.parametrize("kind", READS)
def test_every_kind_of_read_waits_until_records_are_confirmed(kind):
    """A has committed a record that the slow disk of C does not have yet."""
    simulation = started()
    node, simulation.nodes[C].disk.slow_s = simulation.nodes[A], 0.2
    asking(node, Append(entries=(Message(simulation.new_id(), "unconfirmed"),)))
    assert simulation.until(lambda: node.disk.tables.texts, 0.1, 0.005)
    replies = asking(node, READS[kind](node))

    assert simulation.until(lambda: replies, 0.8, 0.005)
    assert [["unconfirmed"]] * 3 == on_disks(simulation)


@pytest.mark.parametrize("kind", READS)
def test_every_kind_of_read_checks_the_session(kind):
    """A node that has less than the facade has seen does not answer."""
    simulation = started()
    node = simulation.nodes[A]
    replies = asking(node, READS[kind](node, session=(VectorEntry(7, 1),)))
    simulation.pass_time(0.1)

    assert [Code.BEHIND] == [reply.code for reply in replies]


@mutants.shown_by(
    {
        "a read by position does not wait for confirmations": partial(
            test_every_kind_of_read_waits_until_records_are_confirmed, "position"
        ),
        "an erasure knows only one id": partial(
            test_an_erased_text_does_not_return_through_a_second_id, 1, merged=False
        ),
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
