"""Tests of the cluster id in journals, backups and archives; tests/simulation has the agreement between nodes."""

import asyncio
from contextlib import closing
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from common import config
from common.cluster.cluster_id_gate import NetworkGate
from common.cluster.cluster_ids import DEFAULT_NODES, ClusterId
from common.cluster.host_roster import Roster
from common.cluster.process_cluster_id import Mismatch, profile_of
from common.errors import FatalError, StoreError, UnreachableError
from common.ids import last_id
from common.protocol.cluster_identity import Certainty, Identified
from common.protocol.log_message import Message
from common.protocol.replication import InSyncSet, Member
from common.protocol.requests_and_replies import Lookup, LookupResult
from common.protocol.roster_exchange import HostEntry
from nodes.replication.cluster_id import NodeIdentity
from nodes.storage.archive import manifest
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.journal import SqliteJournal
from nodes.storage.recovery import copying_journal_files
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.recovery.restore_from_bucket import restore_journal
from scripts.command_line.admin import restore as restore_command
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.peers import ScriptedPeers
from tests.support.nodes.replicas import new_journal
from tests.support.virtual_time import in_virtual_time

A, B, C = (f"10.0.0.{number}:5002" for number in (1, 2, 3))
FINAL = ClusterId("a", Certainty.FINAL)


def profile(address, *nodes, **storage):
    """The profile of a node in a configuration with some nodes."""
    return profile_of(config.check({"service_ips": {"logging-service": nodes}, "storage": storage}), address)


class Peers:
    """A network on which some nodes answer, and a registry that lists them."""

    def __init__(self, *profiles):
        self._configured = tuple(profile.address for profile in profiles)
        self._profiles = {one.address: one for one in profiles}

    async def call(self, address, request, *, timeout_s):
        del timeout_s
        if isinstance(request, Lookup):
            return LookupResult(name=request.name, values=self._configured)
        if address not in self._profiles:
            raise UnreachableError(address, "no connection")
        return Identified(profile=self._profiles[address])


def started(path, own, *peers, draws="a"):
    """The identity of a node after its start; it leaves an in-sync set in its journal."""

    async def start():
        with closing(SqliteJournal(path, own.name, own.address)) as journal:
            keeper = NodeIdentity(own, journal, draw=lambda: draws)
            await keeper.establish(NetworkGate(keeper, Peers(own, *peers)))
            await journal.commit([], InSyncSet(1, (Member(own.address, 1, 1, listed=True),)))
            return keeper

    return asyncio.run(start())


@pytest.mark.slow
def test_a_backup_keeps_the_id_in_its_cluster_and_forks_it_elsewhere(tmp_path):
    """Another cluster does not overwrite the backup."""
    assert FINAL == started(tmp_path / "a", profile(A, A)).held
    assert FINAL == incremental_file_updates.back_up(tmp_path / "a", tmp_path / "backup")[0].cluster_id
    for name in "bc":
        copying_journal_files.copy_to_journal(tmp_path / "backup", tmp_path / name)

    assert FINAL == started(tmp_path / "b", profile(B, A, B), draws="x").held
    assert ("a.x", Certainty.FINAL) == started(tmp_path / "c", profile(C, C), draws="x").held
    assert "a.x" == started(tmp_path / "c", profile(C, C), draws="y").held.text
    incremental_file_updates.back_up(tmp_path / "c", tmp_path / "backup")
    started(tmp_path / "other", profile(A, A), draws="b")
    with pytest.raises(StoreError, match="another cluster"):
        incremental_file_updates.back_up(tmp_path / "other", tmp_path / "backup")


def test_a_node_that_lists_only_itself_asks_the_peers_that_its_registry_lists(tmp_path):
    """Else each node of such a cluster would found one of its own."""
    peer = replace(profile(B, A, B), cluster_id="b", certainty=Certainty.FINAL)

    assert "b" == started(tmp_path / "a", profile(A, A), peer).held.text


@pytest.mark.slow
def test_a_journal_at_another_address_forgets_its_peers(tmp_path):
    """It would ask them for records, and those of an earlier version would send them."""
    started(tmp_path / "a", profile(A, A))

    assert started(tmp_path / "a", profile(A, A)).opened.in_sync
    assert started(tmp_path / "a", profile(B, B)).opened.in_sync is None


def test_an_archive_belongs_to_its_family_and_to_a_cluster_that_has_its_records(tmp_path):
    """A journal that is restored from it is of that family."""
    (tmp_path / "bucket").mkdir()
    bucket, own = Bucket(f"file://{tmp_path}/bucket"), profile(A, A)
    first = ArchiveManifest(cluster=own.name, family="a", head=Head(number=1, vector={7: 1}))
    assert manifest.commit(bucket, first)
    with pytest.raises(StoreError, match="belongs to another cluster"):
        manifest.check_owner(bucket, first, "b", {8: 1})
    manifest.check_owner(bucket, first, "b", {7: 1, 8: 1})
    asyncio.run(restore_journal(bucket, own.name, tmp_path / "journal"))

    assert "a.x" == started(tmp_path / "journal", own, draws="x").held.text


@pytest.mark.slow
@pytest.mark.parametrize(("options", "expected"), [((), "a.x"), (("--merge",), "b")])
def test_a_backup_joins_another_cluster_only_if_it_is_told_to(tmp_path, options, expected):
    """As after the loss of all disks, when the cluster has started empty."""
    started(tmp_path / "lost", profile(C, C))
    incremental_file_updates.back_up(tmp_path / "lost", tmp_path / "backup")
    (path := tmp_path / "config.toml").write_text("# defaults")
    restored = CliRunner().invoke(restore_command.main, [str(tmp_path / "backup"), "--config", str(path), *options])
    peer = replace(profile(B, A, B), cluster_id="b", certainty=Certainty.FINAL)

    assert 0 == restored.exit_code
    assert expected == started(tmp_path / "data" / "journal-5002.sqlite", profile(A, A, B), peer, draws="x").held.text


def test_a_new_node_joins_with_another_retention_but_not_without_the_archive(tmp_path):
    """Only the second would do harm."""
    peer = replace(profile(B, A, B, retention_days=30), cluster_id="b", certainty=Certainty.FINAL)
    own = profile(A, A, B, retention_days=7)
    assert "b" == started(tmp_path / "a", own, peer).held.text

    with pytest.raises(FatalError, match="could not read archived messages"):
        started(tmp_path / "b", own, replace(peer, settings=peer.settings | {"[archive] url": '"s3://logs"'}))


@in_virtual_time
async def test_a_node_takes_the_id_of_a_peer_that_starts_later_and_stores_it():
    journal, network = new_journal(), Peers()
    keeper = NodeIdentity(profile(A, A, B), journal, draw=lambda: "z")
    gate = NetworkGate(keeper, network)
    await keeper.establish(gate)
    assert Certainty.FINAL is not keeper.held.certainty

    peer = replace(profile(B, A, B), cluster_id="b", certainty=Certainty.FINAL)
    running = asyncio.create_task(keeper.run(NetworkGate(keeper, Peers(peer)), lambda: InSyncSet(1, ())))
    await asyncio.sleep(1)
    running.cancel()

    assert ClusterId("b", Certainty.FINAL) == journal.cluster.cluster_id
    assert not keeper.foreign_nodes


@pytest.mark.parametrize(("nodes", "expected"), [((A, B), "b"), ((B, C), "z")])
@in_virtual_time
async def test_a_node_with_messages_takes_only_the_id_of_a_peer_that_counts_it_in(nodes, expected):
    journal = new_journal()
    await journal.commit([range_of([Message(last_id(1), "text")])], None)
    keeper = NodeIdentity(profile(A, A, B), journal, draw=lambda: "z")
    await keeper.establish(NetworkGate(keeper, Peers()))
    keeper.learn([replace(profile(B, *nodes), cluster_id="b", certainty=Certainty.FINAL)])

    assert expected == keeper.held.text


def journal_at(address):
    return MemoryJournal(MemoryTables(), lambda: 1, address=address)


async def undecided(own):
    """The identity of a new node that has drawn the id "z", because no peer has answered."""
    keeper = NodeIdentity(own, journal_at(own.address), draw=lambda: "z")
    await keeper.establish(NetworkGate(keeper, ScriptedPeers()))
    return keeper


def holding(cluster_id, own, certainty=Certainty.FINAL):
    return replace(own, cluster_id=cluster_id, certainty=certainty)


@in_virtual_time
async def test_a_node_asks_its_peers_until_its_id_is_final_and_the_registries_only_if_it_is_not_listed():
    keeper = await undecided(profile(A, A, B))
    assert [B] == keeper.sources(C)
    keeper.hold(FINAL)
    assert () == keeper.sources()

    unlisted = profile(C, A, B)
    assert [A, B, *unlisted.registries] == (await undecided(unlisted)).sources()


@pytest.mark.parametrize(("address", "peers"), [(DEFAULT_NODES[0], DEFAULT_NODES[1:]), (A, ())])
@in_virtual_time
async def test_the_default_list_of_nodes_counts_only_for_a_node_on_it(address, peers):
    own = profile(address, *DEFAULT_NODES)

    assert list(peers or own.registries) == (await undecided(own)).sources()


@in_virtual_time
async def test_the_only_host_of_a_roster_needs_no_registry_to_make_its_id_final():
    journal, roster = journal_at(A), Roster("10.0.0.1:5000", (HostEntry("10.0.0.1:5000"),))
    keeper = NodeIdentity(profile(A, A), journal, roster, draw=lambda: "a")
    await keeper.establish(NetworkGate(keeper, ScriptedPeers()))

    assert FINAL == keeper.held == journal.cluster.cluster_id


@pytest.mark.parametrize(
    ("caller", "expected"),
    [
        pytest.param(holding("b", profile(C, A, B, C), Certainty.PROVISIONAL), "b", id="added by hand"),
        pytest.param(holding("b", profile(C, A, B, C)), "z", id="final elsewhere"),
        pytest.param(replace(holding("b", profile(C, A, B, C)), founders=(A, B)), "b", id="founded by these nodes"),
    ],
)
@in_virtual_time
async def test_a_caller_passes_on_a_final_id_only_if_the_nodes_of_this_cluster_have_founded_it(caller, expected):
    keeper = await undecided(profile(A, A, B))
    keeper.introduced(caller)

    assert expected == keeper.held.text


@in_virtual_time
async def test_a_caller_of_another_origin_passes_on_no_id():
    keeper = await undecided(profile(A, A, B, C))
    keeper.introduced(holding("b", profile(B, A, B, "10.0.0.4:5002"), Certainty.PROVISIONAL))

    assert "z" == keeper.held.text


@in_virtual_time
async def test_a_new_node_that_would_harm_the_cluster_does_not_take_its_id():
    keeper, peer = await undecided(profile(A, A, B)), holding("b", profile(B, A, B))
    keeper.learn([replace(peer, settings=peer.settings | {"[archive] url": '"s3://logs"'})])
    keeper.learn([peer])

    assert "z" == keeper.held.text


@in_virtual_time
async def test_a_node_with_a_final_id_watches_only_absent_nodes_and_names_those_of_another_cluster():
    keeper = await undecided(profile(A, A, B, C))
    keeper.hold(FINAL)
    peers = ScriptedPeers({B: Identified(profile=holding("other", profile(B, A, B, C)))})
    members = [Member(C, 1, 1, listed=True)]
    running = asyncio.create_task(keeper.run(NetworkGate(keeper, peers), lambda: InSyncSet(1, tuple(members))))
    await asyncio.sleep(1)
    assert {B} == keeper.foreign_nodes == set(peers.asked)
    peers.replies[B] = Identified(profile=holding("a", profile(B, A, B, C)))
    await asyncio.sleep(2)
    assert set() == keeper.foreign_nodes

    members.append(Member(B, 1, 1, listed=True))
    await asyncio.sleep(2)
    members.clear()
    peers.asked.clear()
    await asyncio.sleep(5)
    assert [] == peers.asked
    keeper.refusal(Mismatch("other", B))
    await asyncio.sleep(0.01)
    running.cancel()
    assert [B, C] == peers.asked


@in_virtual_time
async def test_a_node_introduces_itself_to_a_new_host_at_once():
    own, added = HostEntry("10.0.0.1:5000"), HostEntry("10.0.0.2:5000", 1)
    keeper, peers = NodeIdentity(profile(A, A), journal_at(A), Roster(own.address, (own,))), ScriptedPeers()
    await keeper.establish(gate := NetworkGate(keeper, peers))
    running = asyncio.create_task(keeper.run(gate, lambda: InSyncSet(1, ())))
    await asyncio.sleep(1)
    keeper.use_roster(Roster(own.address, (own, added)))
    await asyncio.sleep(0.01)
    running.cancel()

    assert [B] == peers.asked
    assert (A, B) == keeper.profile.nodes


@in_virtual_time
async def test_an_id_for_which_the_disk_has_no_room_is_used_and_stored_later(monkeypatch):
    journal, roster = journal_at(A), Roster("10.0.0.1:5000", (HostEntry("10.0.0.1:5000"),))
    keeper = NodeIdentity(profile(A, A), journal, roster, draw=lambda: "a")
    with monkeypatch.context() as full_disk:
        full_disk.setattr(journal.cluster, "store_cluster_id", AsyncMock(side_effect=StoreError("full")))
        await keeper.establish(gate := NetworkGate(keeper, ScriptedPeers()))
    assert FINAL == keeper.held
    running = asyncio.create_task(keeper.run(gate, lambda: InSyncSet(1, ())))
    await asyncio.sleep(1)
    running.cancel()

    assert FINAL == journal.cluster.cluster_id
