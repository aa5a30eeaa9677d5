"""When a node may seal records into segments."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from common.errors import StoreError
from common.protocol.admin import Compact, Sealing, report
from common.protocol.requests_and_replies import State
from nodes.replication.core.state import Phase
from nodes.replication.permission_to_write_segments import DECIDE_S, DECIDED_S, SealingGate
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time


class Journal:
    """What a journal stores about sealing."""

    def __init__(self, *, inherited=False, has_sealed=False):
        self.cluster = self.maintenance = self
        self.inherited, self.has_sealed = inherited, has_sealed
        self.sealing, self.sealing_peers = False, frozenset()

    async def mark_inherited(self):
        self.inherited = True

    async def store_sealing_peers(self, peers):
        self.sealing_peers = peers


def peer(sealing=Sealing.WAITING, **attributes):
    return report("logging-service", State.READY, sealing=sealing, **attributes)


def gate_of(journal, peers, setting="auto", *, phase=Phase.READY, is_empty=False, members=()):
    """The gate of a node whose in-sync set never changes."""
    members = [SimpleNamespace(address=address) for address in members]
    replica = SimpleNamespace(vector={} if is_empty else {1: 1}, members=members, peers={})
    core = SimpleNamespace(phase=phase, replica=replica, known_peers=lambda: [*peers.replies])
    replicator = SimpleNamespace(core=core, until_membership=lambda _condition: asyncio.Event().wait())
    return SealingGate(replicator, journal, peers, setting)


async def decided(journal, reports, setting="auto", **of_node):
    gate = gate_of(journal, ScriptedPeers(reports), setting, **of_node)
    await gate.decide()
    assert journal.sealing == (gate.state is Sealing.ON)
    return gate


@pytest.mark.parametrize(("setting", "state"), [("auto", Sealing.OPT_IN), (True, Sealing.ON), (False, Sealing.OFF)])
@in_virtual_time
async def test_a_log_that_one_peer_has_inherited_is_sealed_only_by_the_setting(setting, state):
    journal = Journal()
    gate = await decided(journal, {"b": peer(), "c": peer(inherited=True)}, setting)

    assert state is gate.state
    assert journal.inherited
    assert gate.accepts_segments_of(peer()) == (setting is True)


@pytest.mark.parametrize(
    ("has_sealed", "other", "options", "state"),
    [
        pytest.param(False, Sealing.WAITING, {}, Sealing.WAITING, id="undecided"),
        pytest.param(True, Sealing.WAITING, {}, Sealing.ON, id="it has sealed"),
        pytest.param(False, Sealing.ON, {}, Sealing.ON, id="a peer seals"),
        pytest.param(False, Sealing.WAITING, {"is_empty": True, "members": "b"}, Sealing.ON, id="new"),
        pytest.param(False, Sealing.WAITING, {"is_empty": True, "members": "bc"}, Sealing.WAITING, id="silent member"),
    ],
)
@in_virtual_time
async def test_a_silent_peer_is_awaited_unless_the_cluster_has_decided_or_is_new(has_sealed, other, options, state):
    assert state is (await decided(Journal(has_sealed=has_sealed), {"b": peer(other), "c": None}, **options)).state


@in_virtual_time
async def test_a_node_that_is_not_in_sync_does_not_decide_first():
    assert Sealing.WAITING is (await decided(Journal(), {}, phase=Phase.JOINING)).state
    assert Sealing.ON is (await decided(Journal(), {})).state


@in_virtual_time
async def test_a_silent_peer_keeps_what_it_reported_last_also_after_a_restart():
    journal = Journal()
    await decided(journal, {"b": peer(Sealing.ON), "c": peer(), "d": peer(Sealing.ON), "e": peer(Sealing.OPT_IN)})
    gate = await decided(journal, {"b": None, "c": peer(), "d": peer(Sealing.OFF), "e": None})

    assert {"b", "c"} == gate.sealing_peers


@in_virtual_time
async def test_a_node_copies_no_segments_of_an_inherited_log_by_itself():
    gate = await decided(Journal(), {})

    assert gate.accepts_segments_of(peer())
    assert not gate.accepts_segments_of(peer(inherited=True))


@in_virtual_time
async def test_a_peer_that_has_not_opened_its_journal_is_awaited_and_nothing_is_compacted_meanwhile():
    gate = await decided(Journal(), {"b": report("logging-service", State.STARTING)})
    assert Sealing.WAITING is gate.state

    with pytest.raises(StoreError, match="does not seal"):
        await gate.compact(Compact())


@pytest.mark.parametrize(
    ("setting", "inherited", "state"),
    [
        (False, False, Sealing.OFF),
        ("auto", True, Sealing.OPT_IN),
        ("auto", False, Sealing.WAITING),
        (True, True, Sealing.WAITING),
    ],
)
def test_a_node_knows_before_it_asks_only_that_it_must_not_seal(setting, inherited, state):
    gate = gate_of(Journal(inherited=inherited), ScriptedPeers(), setting)

    assert state is gate.state
    assert (state is not Sealing.WAITING) == gate.is_off == bool(gate.reason)


@in_virtual_time
async def test_the_reason_names_the_peers_that_are_still_silent_and_ends_with_the_wait():
    peers = ScriptedPeers({"b:1": None, "c:1": None})
    gate = gate_of(Journal(), peers)
    await gate.decide()
    assert "b:1, c:1" in gate.reason
    peers.replies["b:1"] = peer()
    await gate.decide()
    assert "b:1" not in gate.reason

    peers.replies["c:1"] = peer()
    await gate.decide()
    assert "" == gate.reason


@pytest.mark.parametrize(
    ("reply", "pause_s"),
    [(peer(Sealing.ON), DECIDED_S), (peer(), DECIDE_S), (None, DECIDE_S)],
    ids=["decided", "waiting", "silent"],
)
@in_virtual_time
async def test_peers_are_asked_less_often_once_all_have_decided(reply, pause_s):
    peers = ScriptedPeers({"b:1": reply})
    running = asyncio.create_task(gate_of(Journal(has_sealed=True), peers).run())
    await asyncio.sleep(1.5 * pause_s)
    running.cancel()

    assert 2 == len(peers.asked)


@in_virtual_time
async def test_sealing_stops_for_an_inherited_log_even_if_that_cannot_be_stored_and_the_write_is_repeated_soon():
    journal, peers = Journal(), ScriptedPeers({"b:1": peer(Sealing.ON)})
    running = asyncio.create_task(gate_of(journal, peers).run())
    await asyncio.sleep(1)
    assert journal.sealing
    peers.replies["b:1"] = peer(inherited=True)
    journal.mark_inherited = AsyncMock(side_effect=StoreError("the disk is full"))
    await asyncio.sleep(DECIDED_S + DECIDE_S)
    running.cancel()

    assert not journal.sealing
    assert 2 == journal.mark_inherited.await_count


@in_virtual_time
async def test_a_joiner_with_an_empty_journal_does_not_take_the_cluster_for_new():
    gate = await decided(Journal(), {"b:1": None}, phase=Phase.JOINING, is_empty=True)

    assert "b:1" in gate.reason
