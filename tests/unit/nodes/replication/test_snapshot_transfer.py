"""Tests of nodes.replication.snapshot_transfer, between journals in files and over a real socket."""

import asyncio
import contextlib
import secrets
import threading

import pytest

from common import ids
from common.errors import InvalidMessageError
from common.protocol.admin import Inspect
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Code, Ping, Read, State
from common.protocol.snapshot_transfer import ReadSnapshot, TakeSnapshot
from common.rpc.client import PipelinedTransport
from common.rpc.server import Server
from nodes.replication import snapshot_transfer
from nodes.replication.snapshot_transfer import SNAPSHOTS, Download, SnapshotSource
from nodes.storage import recovery
from nodes.storage.db.locking_and_opening import segments_of
from scripts.launcher.free_ports import free_addresses
from tests.support.nodes.driven_core import A, B, set_of
from tests.support.nodes.journals import check_journal, commit_own, messages_in, numbered_entries, opened, range_of
from tests.support.selection.cases import quick_only

ENTRIES = [Message(ids.new_id(), secrets.token_urlsafe(22_000)) for _ in range(30)]  # over one chunk when sealed
ENTRIES[:28] = [entry._replace(topic="t" * 64) for entry in ENTRIES[:28]]  # gives their file the longest name


@contextlib.asynccontextmanager
async def offered(folder):
    """A download into `joiner` from a node with a segment and rows, which it merges after each snapshot."""
    (address,), stop, source = free_addresses(1), asyncio.Event(), SnapshotSource(folder / "source", recovery)
    with opened(folder / "source", address) as journal, contextlib.closing(PipelinedTransport()) as transport:
        journal.maintenance.sealing = True
        await journal.commit([range_of(ENTRIES[:28])], set_of(9, A))
        await journal.engine.sealer.seal()
        await journal.commit([range_of(ENTRIES[28:], after=28)], None)

        async def handle(request):
            if isinstance(request, ReadSnapshot):
                return await source.read(request)
            reply = await source.take(request)
            await journal.repairs.verify()
            await journal.engine.compactor.compact()
            return reply

        serving = asyncio.create_task(Server(address, handle).serve(stop))
        try:
            yield Download(folder / "joiner", address, transport, recovery), source, journal
        finally:
            stop.set()
            await serving


@pytest.mark.parametrize("in_sync", [pytest.param(None, marks=pytest.mark.slow), set_of(3, A, B)])
async def test_a_joiner_gets_the_log_but_not_the_identity_of_its_source(tmp_path, in_sync):
    """The snapshot stays whole although the source has replaced its segments meanwhile."""
    with opened(tmp_path / "joiner") as joiner:
        await joiner.commit([range_of(ENTRIES[:3])], in_sync)
    async with offered(tmp_path) as (download, _, source):
        assert await download.run()
        assert {State.JOINING} == {(await download.handle(request)).state for request in (Ping(), Inspect())}
        assert Code.STARTING is (await download.handle(Read(after="", limit=1))).code

    with opened(tmp_path / "joiner") as copy:
        await check_journal(copy)
        assert ENTRIES == await messages_in(copy)
        assert in_sync == copy.opened.in_sync
        assert copy.name not in (source.name, joiner.name)


@pytest.mark.parametrize("fault", quick_only(["lacks records", "damaged"], ["lacks records", "damaged", "missing"]))
async def test_a_failed_transfer_leaves_the_journal_as_it_was(tmp_path, fault, logged):
    """Above all, records that only the joiner has are never dropped."""
    own = range_of(numbered_entries(3), origin=77) if fault == "lacks records" else range_of(ENTRIES[:3])
    with opened(tmp_path / "joiner") as joiner:
        await joiner.commit([own], None)
    async with offered(tmp_path) as (download, _, _):
        (segment,) = segments_of(tmp_path / "source").iterdir()
        if fault == "damaged":
            segment.write_bytes(b"garbage")
        elif fault == "missing":
            segment.unlink()
        assert not await download.run()
    assert [True] == [fault in line["reason"] for line in logged if "could not be copied" in line["event"]]

    with opened(tmp_path / "joiner") as joiner:
        assert [record.id for record in own.records] == [message.id for message in await messages_in(joiner)]


def held_back(monkeypatch, name):
    """Make a function of `recovery` wait like a slow disk. Returns the events of its start and of its release."""
    function, has_begun, may_end = getattr(recovery, name), threading.Event(), threading.Event()

    def slow(*arguments):
        has_begun.set()
        assert may_end.wait(10), "nothing else ran during the flush"
        function(*arguments)

    monkeypatch.setattr(recovery, name, slow)
    return has_begun, may_end


async def test_a_snapshot_is_kept_while_the_joiner_waits_for_its_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshot_transfer, "RENEW_S", 0.02)
    monkeypatch.setattr(snapshot_transfer, "RENEWALS", 1_000)
    has_begun, may_end = held_back(monkeypatch, "write_segment")
    async with offered(tmp_path) as (download, source, _):
        read, was_read = source.read, asyncio.Event()

        async def noting_read(request):
            was_read.set()
            return await read(request)

        source.read = noting_read
        copying = asyncio.create_task(download.run())
        assert await asyncio.to_thread(has_begun.wait, 10)
        for _ in range(2):
            await source.sweep()
            was_read.clear()
            await asyncio.wait_for(was_read.wait(), 5)
        assert 1 == len(list((tmp_path / "source.snapshots").iterdir()))
        may_end.set()
        assert await copying


@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_joiner_answers_probes_while_it_installs_the_copy(tmp_path, monkeypatch, is_stopped):
    """Otherwise it would be restarted, and copy everything again. A stop lets the installation finish."""
    has_begun, may_end = held_back(monkeypatch, "install")
    async with offered(tmp_path) as (download, _, _):
        copying = asyncio.create_task(download.run())
        assert await asyncio.to_thread(has_begun.wait, 10)
        assert State.JOINING is (await download.handle(Ping())).state
        if is_stopped:
            copying.cancel()
            await asyncio.sleep(0)
        may_end.set()
        await asyncio.wait([copying])

    with opened(tmp_path / "joiner") as copy:
        assert ENTRIES == await messages_in(copy)


@pytest.mark.slow
async def test_packed_erasures_are_copied(tmp_path):
    async with offered(tmp_path) as (download, _, journal):
        journal.engine.sizes = journal.engine.sizes._replace(unpacked_erasures=1)
        await commit_own(journal, await journal.plan_erasure(ENTRIES[0].id))
        await journal.engine.compactor.packer.pack()

        assert await download.run()
    with opened(tmp_path / "joiner") as copy:
        assert {ENTRIES[0].id} == copy.erased


async def test_snapshots_are_limited_and_removed_when_unread(tmp_path):
    """They take space and keep erased texts. Only their own files can be read."""
    async with offered(tmp_path) as (_, source, _):
        read, unread, *_, refused = [await source.take(TakeSnapshot()) for _ in range(SNAPSHOTS + 1)]
        await source.sweep()
        await source.read(ReadSnapshot(snapshot=read.snapshot, offset=0))
        await source.sweep()

        assert Code.OVERLOADED is refused.code
        assert [read.snapshot] == [folder.name for folder in (tmp_path / "source.snapshots").iterdir()]
        for snapshot, segment in ((unread.snapshot, ""), (read.snapshot, "../../../source")):
            with pytest.raises(InvalidMessageError):
                await source.read(ReadSnapshot(snapshot=snapshot, segment=segment, offset=0))
