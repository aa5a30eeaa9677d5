"""Scripted schedules with segments: when nodes may seal, and how they repair segments."""

import pytest

from common.protocol.admin import Compact, Compacted, Inspect, Sealing
from common.protocol.replication import Verify
from common.protocol.requests_and_replies import Code, Erase, Erased, Read
from nodes.replication.permission_to_write_segments import DECIDE_S
from nodes.replication.segment_repair import BACKOFF
from nodes.storage.db.metadata_tables import INHERITED
from tests.simulation.cluster import Disk, Node, Simulation
from tests.support.simulation.steps import ALL, A, B, C, on_disks, post, started


def states(simulation):
    """What the running nodes have decided about sealing, after time to do so."""
    simulation.pass_time(2 * DECIDE_S)
    return {node.gate.state for node in simulation.nodes.values() if node.runs}


def restart(simulation, *addresses, **attributes):
    """Restart nodes with other attributes."""
    for address in addresses:
        simulation.nodes[address].kill()
        vars(simulation.nodes[address]).update(attributes)
        simulation.nodes[address].start()


def upgraded():
    """A cluster with a message, whose journals an earlier version has made."""
    simulation = started()
    post(simulation, "old")
    for node in simulation.nodes.values():
        node.disk.tables.connection.execute("INSERT INTO meta VALUES (?, '')", (INHERITED,))
    restart(simulation, *ALL, seal="auto")
    assert simulation.becomes_safe(15.0)
    return simulation


def test_a_new_cluster_seals_although_a_node_never_starts():
    """It has no data of an earlier version."""
    simulation = Simulation(1, seal="auto")
    simulation.registries[0].start()
    simulation.each(Node.start, A, B)
    assert simulation.until(lambda: simulation.listed() == {A, B}, 20.0)

    assert {Sealing.ON} == states(simulation)


def test_an_inherited_log_stays_unsealed_when_every_disk_has_been_replaced():
    """Its backup scripts are still the same."""
    simulation = upgraded()
    for address in ALL:
        restart(simulation, address, disk=Disk())
        assert simulation.becomes_safe(15.0)
    restart(simulation, *ALL)

    assert {Sealing.OPT_IN} == states(simulation)
    assert "seal = true" in simulation.reply_of(A, Compact()).reason


def test_sealing_begins_when_every_node_is_known_to_read_segments():
    """From then on it continues without the others."""
    simulation = upgraded()
    simulation.nodes[C].kill()
    restart(simulation, A, B, seal=True)
    assert {Sealing.WAITING} == states(simulation)
    restart(simulation, C, seal=False, refuses=lambda request: isinstance(request, Inspect))
    assert simulation.becomes_safe(15.0)
    assert f"{C} is unknown" in simulation.reply_of(A, Compact()).reason
    assert "seal is false" in simulation.reply_of(C, Compact()).reason

    restart(simulation, C, seal=True, refuses=None)
    assert {Sealing.ON} == states(simulation)
    assert 1 == simulation.reply_of(A, Compact()).segments
    simulation.each(Node.kill, B, C)
    restart(simulation, A)
    assert {Sealing.ON} == states(simulation)


@pytest.fixture
def sealed():
    """A cluster whose nodes have sealed the same messages at different times, and their ids by text."""
    simulation, message_ids = started(seal="auto"), {}
    # Only A merges all messages into one large segment.
    simulation.sizes = simulation.sizes._replace(large_parts=1)
    restart(simulation, B, C)
    assert simulation.becomes_safe(15.0)
    for number in range(130):
        text = f"m{number}"
        message_ids[text] = post(simulation, text, hours=number % 3, key=text if number % 2 else "")
        for address in [address for address, step in zip(ALL, (35, 45, 55), strict=True) if (129 - number) % step == 0]:
            assert isinstance(simulation.reply_of(address, Compact()), Compacted)
    return simulation, message_ids


def test_each_node_rebuilds_a_segment_from_peers_with_other_boundaries(sealed):
    """Keys and digests are as before, and a message that was erased meanwhile does not return."""
    simulation, message_ids = sealed
    for address, choose in zip(ALL, (min, min, max), strict=True):  # so that each message is left somewhere
        files = simulation.nodes[address].disk.tables.folder.files
        del files[choose(files)]
    restart(simulation, A)
    simulation.ask(Erase(id=message_ids.pop("m3")), Erased)

    assert simulation.becomes_safe(30.0)
    assert message_ids["m5"] == post(simulation, "m5", key="m5")
    assert [sorted(message_ids)] * 3 == on_disks(simulation)
    request = Verify(until=simulation.new_id())
    replies = [simulation.reply_of(address, request) for address in ALL]
    assert {(129, replies[0].digest, 0)} == {(reply.messages, reply.digest, reply.repaired) for reply in replies}


def test_a_node_without_its_segments_says_so_until_a_peer_returns(sealed):
    """It serves no shortened log, and does not take a wiped peer's lack of records for their removal."""
    simulation, message_ids = sealed
    simulation.each(Node.kill, *ALL)
    simulation.nodes[A].disk.tables.folder.files.clear()
    simulation.nodes[B].disk = Disk()
    simulation.each(Node.start, A, B)
    simulation.pass_time(15.0)

    assert {A} == simulation.listed()
    assert "damaged or missing" in simulation.reply_of(A, Inspect()).reason
    assert "damaged or missing" in simulation.reply_of(A, Verify(until=simulation.new_id())).reason
    assert Code.FAILED is simulation.reply_of(A, Read(after="", limit=1_000)).code
    simulation.nodes[C].start()
    assert simulation.becomes_safe(BACKOFF.longest_s + 5)
    assert [sorted(message_ids)] * 3 == on_disks(simulation)
