"""Commits and removals do not depend on the bucket, and reads need few round trips to it."""

import asyncio
import threading

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.content import Message
from common.protocol.search import Search
from common.query.parser import parse
from nodes.storage.archive import manifest
from nodes.storage.archive.bucket import Bucket
from nodes.storage.log.read_ahead import MOST_SEGMENTS
from tests.support.nodes.journals import commit_own, range_of
from tests.unit.nodes.storage.archive.test_archiver import ENTRIES, IDS, archived
from tests.unit.nodes.storage.segments.journals import BEGIN_S, everything, messages

OTHER_ORIGIN = 12


def cut_off(one):
    """Restart a node, so that it has no fetched parts, and make its bucket fail."""
    one.open()
    one.bucket.requests_left = 0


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
        await first.journal.compactor.settle()
    assert 51 == (await first.journal.size()).messages


async def test_removals_hold_on_a_node_that_cannot_settle_them(node):
    """Also after a restart, before any mask has changed."""
    first, second = await archived(node)
    removals = [*await first.journal.plan_erasure(IDS[30]), *await first.journal.plan_cutoffs(IDS[4])]
    cut_off(second)

    await second.journal.commit([await commit_own(first.journal, removals)], None)

    assert [] == await second.journal.get([IDS[30]])
    with pytest.raises(StoreError):
        await second.journal.compactor.settle()
    second.open()
    assert ENTRIES[5:30] + ENTRIES[31:] == await everything(second.journal)


async def test_an_erasure_reaches_the_bucket_during_an_upload(node, tmp_path):
    """The put of an object hangs meanwhile."""
    first, _ = await archived(node)
    await first.journal.commit([range_of(messages(100)[50:], after=50)], None)
    await first.journal.sealer.seal_all()
    is_putting, may_go_on, number = threading.Event(), threading.Event(), (await first.head()).number
    first.bucket.before_create = lambda name: name.startswith("history") and (is_putting.set() or may_go_on.wait(60))
    running, bucket = asyncio.create_task(first.archiver.run()), Bucket(f"file://{tmp_path}/bucket")
    try:
        await asyncio.to_thread(is_putting.wait, 60)
        await commit_own(first.journal, await first.journal.plan_erasure(IDS[7]))
        async with asyncio.timeout(30):
            while not (published := manifest.read(bucket, "test", number + 1)):
                await asyncio.sleep(0.05)

        assert ([], 1) == (published.slots, len(published.removals))
    finally:
        may_go_on.set()
        running.cancel()
        await asyncio.wait([running])


async def test_a_search_fetches_objects_in_parallel(node):
    """The bucket answers only once it has a request for each of 16 objects."""
    first, _ = await archived(node, entries=messages(20 * MOST_SEGMENTS))
    first.open()
    first.journal.scan_s, together, get_ranges = 60, threading.Barrier(MOST_SEGMENTS), first.bucket.get_ranges
    first.bucket.get_ranges = lambda *arguments: (together.wait(30), get_ranges(*arguments))[1]

    found = await first.journal.read("", 10, newest_first=True, wanted=Search.of(parse('"<3>"')))

    assert [IDS[3]] == [message.id for message in found.entries]
