"""When a node may seal records into segments."""

from types import SimpleNamespace

import pytest

from common.errors import StoreError
from common.protocol.admin import Compact, Sealing, report
from common.protocol.messages import State
from nodes.replication.core.state import Phase
from nodes.replication.sealing import SealingGate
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


async def decided(journal, reports, setting="auto", *, phase=Phase.READY, is_empty=False, members=()):
    replica = SimpleNamespace(vector={} if is_empty else {1: 1}, members=[SimpleNamespace(address=a) for a in members])
    core = SimpleNamespace(phase=phase, replica=replica, known_peers=lambda: [*reports])
    gate = SealingGate(SimpleNamespace(core=core), journal, ScriptedPeers(reports), setting)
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
