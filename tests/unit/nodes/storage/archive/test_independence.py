"""Commits and removals do not depend on the bucket, and reads need few round trips to it."""

import asyncio
import threading

import pyarrow.parquet as pq
import pytest

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import ReadSince
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner
from nodes.storage.archive import manifest
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.log import reader as log_reader
from nodes.storage.log.bucket_read_ahead import MOST_SEGMENTS
from nodes.storage.maintenance.compaction import deferred_removals
from tests.support.nodes.journals import ORIGIN, commit_own, execute, expire, range_of, search_page
from tests.support.nodes.runs import divided_sets
from tests.support.storage.archived_logs import ENTRIES, IDS, archived
from tests.unit.nodes.storage.archive.nodes import objects
from tests.unit.nodes.storage.segments.journals import BEGIN_S, LARGE, UNDIVIDED, erase, everything, messages

OTHER_ORIGIN = 12


def cut_off(one):
    """Restart a node, so that it has no fetched parts, and make its bucket fail."""
    one.open()
    one.bucket.requests_left = 0


@pytest.mark.slow
async def test_old_and_repeated_ids_are_committed_without_the_bucket(node):
    """A duplicate is shown once from its commit on, and is resolved when the bucket is back."""
    first, _ = await archived(node)
    late = Message(ids.id_at((BEGIN_S + 3) * 10**9 + 500_000_000, 1), "late")
    cut_off(first)

    await first.journal.commit([range_of([ENTRIES[2], late], origin=OTHER_ORIGIN)], None)

    assert 0 == first.bucket.requests_left
    first.bucket.requests_left = float("inf")
    for _ in range(2):
        assert sorted([*ENTRIES, late]) == await everything(first.journal)
        await first.journal.engine.compactor.settle()
    assert 51 == (await first.journal.size()).messages


@pytest.mark.slow
async def test_removals_hold_on_a_node_that_cannot_settle_them(node):
    """Also after a restart, before any mask has changed."""
    first, second = await archived(node)
    removals = [*await first.journal.plan_erasure(IDS[30]), *await first.journal.plan_cutoffs(IDS[4])]
    cut_off(second)

    await second.journal.commit([await commit_own(first.journal, removals)], None)

    assert [] == await second.journal.get([IDS[30]])
    with pytest.raises(StoreError):
        await second.journal.engine.compactor.settle()
    second.open()
    assert ENTRIES[5:30] + ENTRIES[31:] == await everything(second.journal)


@pytest.mark.slow
async def test_an_erasure_reaches_the_bucket_during_an_upload(node, tmp_path):
    """The put of an object hangs meanwhile."""
    first = node("first", leads=True)
    await first.journal.commit([range_of(messages(8))], None)
    await first.archiver.flush()
    await first.journal.commit([range_of(messages(28)[8:], after=8)], None)
    await first.journal.engine.sealer.seal_all()
    is_putting, may_go_on, number = threading.Event(), threading.Event(), (await first.head()).number
    first.bucket.before_create = lambda name: name.startswith("history") and (is_putting.set() or may_go_on.wait(60))
    running, bucket = asyncio.create_task(first.archiver.run()), Bucket(f"file://{tmp_path}/bucket")
    try:
        await asyncio.to_thread(is_putting.wait, 60)
        await commit_own(first.journal, await first.journal.plan_erasure(IDS[7]))
        async with asyncio.timeout(30):
            while not (published := manifest.read(bucket, "test", number + 1)):
                await asyncio.sleep(0.05)

        assert [] == published.slots
        assert 1 == len(published.removals)
    finally:
        may_go_on.set()
        running.cancel()
        await asyncio.wait([running])


@pytest.mark.slow
async def test_a_search_fetches_objects_in_parallel(node):
    """The bucket answers only once it has a request for each of 16 objects."""
    first, _ = await archived(node, entries=messages(20 * MOST_SEGMENTS), sizes=UNDIVIDED)
    first.open()
    first.journal.scan_s, together, get_ranges = 60, threading.Barrier(MOST_SEGMENTS), first.bucket.get_ranges
    first.bucket.get_ranges = lambda *arguments: (together.wait(30), get_ranges(*arguments))[1]

    found = await search_page(first.journal, "", 10, newest_first=True, search=encoded_search(parse('"<3>"')))

    assert [IDS[3]] == [message.id for message in found.entries]


@pytest.mark.slow
async def test_a_page_in_the_order_of_records_fetches_the_runs_of_a_set_in_parallel(node, tmp_path):
    """The bucket answers only once it has a request for each run."""
    entries = [entry._replace(fields=f'{{"service":"s{row % 3}"}}') for row, entry in enumerate(messages(60))]
    first, _ = await archived(node, entries=entries, sizes=LARGE)
    await first.settle()
    first.open()
    runs = objects(tmp_path)
    together, get_ranges = threading.Barrier(len(runs)), first.bucket.get_ranges
    first.bucket.get_ranges = lambda *arguments: (together.wait(30), get_ranges(*arguments))[1]

    loaded = await first.journal.load(ORIGIN, 0, 60)

    assert divided_sets(run.name for run in runs)
    assert [entry.id for entry in entries] == [record.id for record in loaded.records]


@pytest.mark.slow
async def test_a_lost_object_holds_up_no_other_erasure(node, tmp_path):
    """The message in an intact file leaves that file."""
    first, _ = await archived(node)
    await first.journal.commit([range_of(later := messages(70)[50:], after=50)], None)
    await first.journal.engine.sealer.seal_all()
    removals = [*await first.journal.plan_erasure(IDS[2]), *await first.journal.plan_erasure(later[5].id)]
    objects(tmp_path)[0].unlink()
    first.open()
    await commit_own(first.journal, removals)

    with pytest.raises(StoreError, match="it is missing"):
        await first.journal.engine.compactor.settle()
    await first.journal.engine.compactor.rewrite()

    (file,) = segments_of(first.path).glob("*.parquet")
    assert [one.id for one in later if one != later[5]] == pq.read_table(file)["id"].to_pylist()


@pytest.mark.slow
async def test_retention_passes_a_lost_object(node, tmp_path):
    """A cut-off has divided it, and can never be applied to it."""
    first, _ = await archived(node)
    cutoffs = await first.journal.plan_cutoffs(IDS[3])
    objects(tmp_path)[0].unlink()
    first.open()
    await commit_own(first.journal, cutoffs)

    await expire(first.journal, IDS[24])

    assert ENTRIES[25:] == await everything(first.journal)


@pytest.mark.slow
async def test_a_cut_off_that_format_6_left_pending_is_applied_to_the_archive(node):
    """That format has no table of stale segments."""
    first, _ = await archived(node)
    await commit_own(first.journal, await first.journal.plan_cutoffs(IDS[29]))
    await first.journal.engine.in_transaction(lambda log: log.sql.execute("UPDATE cutoffs SET pending = 1").rowcount)
    first.close()
    execute(first.path, "DELETE FROM segment_states")
    first.open()

    for _ in range(2):
        assert ENTRIES[30:] == await everything(first.journal)
        await first.journal.engine.compactor.settle()


async def test_a_segment_whose_keyed_messages_are_gone_is_indexed_once(node):
    """It was written by format 6, which has no pages of claims."""
    first = node("first")
    await first.journal.commit([range_of(ENTRIES[:1], key="k"), range_of(ENTRIES[1:10], after=1)], None)
    await first.journal.engine.sealer.seal_all()
    await erase(first.journal, ENTRIES[:1])
    first.close()
    execute(first.path, "DELETE FROM segment_states")
    first.open()

    assert [True, False] == [await deferred_removals.index_next_claims(first.journal.engine) for _ in range(2)]


@pytest.mark.slow
async def test_a_page_in_the_order_of_records_ends_when_it_has_fetched_enough(node, monkeypatch):
    """Consecutive records of this backfill lie in different objects. Peers and consumers still get all of them."""
    entries = messages(320)
    backfill = [message for host in range(16) for message in entries[host::16]]
    first, _ = await archived(node, entries=backfill, sizes=UNDIVIDED)
    monkeypatch.setattr(log_reader, "ENOUGH_BYTES", 1)
    first.open()
    assert 0 < len((await first.journal.load(ORIGIN, 0, 320)).records) < 20
    first.open()
    pages = [await Scanner(first.journal).since(ReadSince(position="", limit=1_000), first.vector, [])]
    while pages[-1].more:
        pages.append(
            await Scanner(first.journal).since(ReadSince(position=pages[-1].next, limit=1_000), first.vector, [])
        )

    assert len(pages) > 1
    assert [message.id for message in backfill] == [message.id for page in pages for message in page.entries]
