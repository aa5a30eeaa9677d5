"""Nodes move their history into a bucket: readers see no difference, whatever fails."""

import asyncio
import contextlib
import gzip
import itertools
import random
import shutil
import threading

import pyarrow.parquet as pq
import pytest

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message, canonical
from common.query.protocol.summary_requests import Count
from nodes.query.query_engine import Scanner
from nodes.storage.archive import local_segment_copies, manifest
from nodes.storage.archive.archiver import BEHIND_S
from nodes.storage.archive.bucket import PAGE_NAMES, Bucket
from nodes.storage.archive.uploader import Uploader
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery import copying_journal_files
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.value_types import ClaimWithoutMessage, SegmentLimits
from tests.support.nodes.journals import ORIGIN, check_journal, claim_of_key, commit_own, expire, range_of
from tests.support.storage.archived_logs import ENTRIES, IDS, archived, filled, restored
from tests.unit.nodes.storage.archive.nodes import GRACE_S, archived_ids, objects, without_rewrites
from tests.unit.nodes.storage.segments.journals import BEGIN_S, TINY, UNDIVIDED, erase, everything, messages, sealing


def stall(bucket):
    """Make fetches wait; returns the event that one does, and the event that lets them go on."""
    waits, may_go_on, get_ranges = threading.Event(), threading.Event(), bucket.get_ranges
    bucket.get_ranges = lambda *arguments: waits.set() or (may_go_on.wait(60) and get_ranges(*arguments))
    return waits, may_go_on


@pytest.mark.slow
async def test_messages_are_uploaded_once_and_leave_both_disks(node, tmp_path):
    """The nodes had them in rows and in segments."""
    for one in await archived(node):
        assert ENTRIES == await everything(one.journal)
        assert 0 == one.local_bytes()
        assert 50 == (report := await one.report()).messages
        assert 0 == report.waiting
        await check_journal(one.journal)
    assert IDS == archived_ids(tmp_path)


@pytest.mark.slow
async def test_a_node_keeps_the_newest_segments_that_fit(node, tmp_path):
    """They are read while the bucket is away; a read of older ones fails, and is never short."""
    first, _ = await archived(node, local_bytes=12_000)
    assert 0 < first.local_bytes() <= 12_000 < sum(file.stat().st_size for file in objects(tmp_path))
    assert ENTRIES == await everything(first.journal)
    first.open()  # without the fetched parts
    first.bucket.requests_left = 0
    with pytest.raises(StoreError):
        await first.archiver.step()
    await first.journal.commit([range_of(messages(51)[50:], after=50)], None)

    assert 5 == len((await first.journal.read("", 5, newest_first=True)).entries)
    for read in (everything(first.journal), first.journal.known_ids(IDS[:1]), first.journal.plan_cutoffs(IDS[3])):
        with pytest.raises(StoreError, match="needs archived messages, but the bucket is away"):
            await read
    assert "the bucket is away" == (report := await first.report()).problem
    assert 1 == report.waiting
    first.bucket.requests_left = float("inf")
    await first.archiver.step()
    assert "" == (await first.report()).problem
    assert messages(51) == await everything(first.journal)


@pytest.mark.slow
async def test_a_read_that_waits_for_the_bucket_holds_up_no_other(node):
    """It has a thread of its own."""
    first, _ = await archived(node)
    await first.journal.commit([range_of(recent := messages(51)[50:], after=50)], None)
    first.open()
    waits, may_go_on = stall(first.bucket)
    old = asyncio.create_task(first.journal.get(IDS[:1]))
    await asyncio.to_thread(waits.wait, 60)

    assert [recent[0].id] == [message.id for message in (await first.journal.read(IDS[-1], 10)).entries]
    assert not old.done()
    may_go_on.set()
    assert IDS[:1] == [message.id for message in await old]


@pytest.mark.slow
async def test_a_read_that_waits_for_the_bucket_leaves_no_old_snapshot_behind(node):
    """Other reads see what is committed meanwhile."""
    first, _ = await archived(node)
    first.open()
    waits, may_go_on = stall(first.bucket)
    old = asyncio.create_task(first.journal.read("", 100))
    await asyncio.to_thread(waits.wait, 60)
    await first.journal.commit([range_of(recent := messages(51)[50:], after=50)], None)
    try:
        assert [recent[0].id] == [message.id for message in await first.journal.get([recent[0].id])]
    finally:
        may_go_on.set()
        await old


@pytest.mark.slow
async def test_a_count_fetches_only_its_columns(node, tmp_path):
    """The texts stay in the bucket, and a repeated count fetches nothing."""
    draw = random.Random(0).randbytes
    entries = [one._replace(msg=draw(2_000).hex(), fields=canonical({"a": 1})) for one in messages(200)]
    first, _ = await archived(node, entries=entries, sizes=SegmentLimits(segment_rows=200, group_rows=100))
    first.open()
    first.journal.scan_s = 600
    request = Count(after="", step_ms=86_400_000, by=("a",))

    assert [200] == [step.messages for step in (await Scanner(first.journal).scan(request)).steps]
    assert 0 < (fetched := first.bucket.received_bytes) < objects(tmp_path)[0].stat().st_size / 3
    await Scanner(first.journal).scan(request)
    assert fetched == first.bucket.received_bytes


@pytest.mark.slow
async def test_a_read_by_sequence_fetches_only_the_objects_that_have_its_records(node, tmp_path):
    """After a backfill host by host, the spans of all objects include the first record of the second host."""
    draw = random.Random(0).randbytes
    entries = [one._replace(msg=draw(16_000).hex()) for one in messages(210)]
    by_host = [*entries[::3], *entries[1::3], *entries[2::3]]
    first = node("first", leads=True, sizes=SegmentLimits(segment_rows=20))
    await first.journal.commit([range_of(by_host)], None)
    await first.settle()
    first.open()

    assert [one.id for one in by_host[70:75]] == [
        record.id for record in (await first.journal.load(ORIGIN, 70, 75)).records
    ]
    assert first.bucket.received_bytes < sum(file.stat().st_size for file in objects(tmp_path)) / 2


@pytest.mark.slow
async def test_erasure_and_retention_reach_the_bucket_and_all_disks(node, tmp_path):
    """Replaced objects stay for the grace period."""
    first, second = await archived(node, local_bytes=10**9)
    await erase(first.journal, [ENTRIES[30], ENTRIES[45]])
    await expire(first.journal, IDS[24])
    await first.archiver.flush()
    assert IDS[30] in archived_ids(tmp_path)
    await second.archiver.flush()
    assert ENTRIES == await everything(second.journal)  # until it has the records
    await second.catch_up(first)
    await first.settle()
    await second.settle()

    left = [message for message in ENTRIES[25:] if message not in (ENTRIES[30], ENTRIES[45])]
    assert [message.id for message in left] == archived_ids(tmp_path)
    for one in (first, second):
        assert left == await everything(one.journal)
        assert [file.name for file in objects(tmp_path)] == sorted(
            file.name for file in segments_of(one.path).rglob("*.*")
        )


@pytest.mark.slow
async def test_a_node_that_was_away_needs_no_deleted_object(node):
    """It follows the manifests first, and can then apply the records that it has missed."""
    first, second = await archived(node)
    await expire(first.journal, IDS[24])
    for message in (ENTRIES[30], ENTRIES[31]):
        await erase(first.journal, [message])
        await first.settle()
    second.open()
    with pytest.raises(StoreError, match="is missing"):
        await everything(second.journal)
    assert "is missing" in (await second.report()).problem
    await second.archiver.flush()
    await second.catch_up(first)

    assert [*ENTRIES[25:30], *ENTRIES[32:]] == await everything(second.journal)
    await check_journal(second.journal)


@pytest.mark.slow
async def test_a_message_that_nodes_hold_under_different_records_is_archived_once(memory_node, tmp_path):
    """A retry at another node stores an alias, and nodes differ in which record that is."""
    first, second = memory_node("first", leads=True), memory_node("second")
    await first.journal.commit([range_of(ENTRIES[:5], origin=11)], None)
    await second.journal.commit([range_of(ENTRIES[:5], origin=12)], None)
    await first.catch_up(second)
    await second.catch_up(first)
    await first.archiver.flush()
    second.leads = True
    await second.archiver.flush()

    assert IDS[:5] == archived_ids(tmp_path)
    assert ENTRIES[:5] == await everything(second.journal)
    for origin in (11, 12):
        assert range_of(ENTRIES[:5], origin=origin) == await second.journal.load(origin, 0, 5)


@pytest.mark.slow
async def test_of_two_uploaders_one_wins_and_no_orphan_stays(node, tmp_path):
    """The other side of the split keeps its messages until it has those of the winner."""
    first, second = node("first", leads=True), node("second", leads=True)
    await first.journal.commit([range_of(ENTRIES[:10], origin=11)], None)
    await second.journal.commit([range_of(ENTRIES[10:20], origin=12)], None)
    loop = asyncio.get_running_loop()

    def let_the_other_win(name):
        if name.startswith("manifest"):
            second.bucket.before_create = lambda _name: None
            asyncio.run_coroutine_threadsafe(first.archiver.flush(), loop).result()

    second.bucket.before_create = let_the_other_win
    await second.archiver.flush()
    second.now_s += BEHIND_S + 1
    await second.archiver.flush()
    assert IDS[:20] == archived_ids(tmp_path)
    assert ENTRIES[10:20] == await everything(second.journal)
    assert "has records that this node lacks" in (await second.report()).problem

    await first.catch_up(second)
    await second.catch_up(first)
    first.leads = False
    await second.settle()
    await first.settle()
    assert IDS[:20] == archived_ids(tmp_path)
    assert ENTRIES[:20] == await everything(first.journal) == await everything(second.journal)


@pytest.mark.slow
async def test_a_paused_uploader_cannot_list_an_object_that_was_swept(node, tmp_path):
    """The sweeper takes the number of its manifest first."""
    first, second = await archived(node)
    await first.journal.commit([range_of(messages(55)[50:], after=50)], None)
    await second.catch_up(first)
    loop, second.leads = asyncio.get_running_loop(), True

    def pause(name):
        if name.startswith("manifest"):
            first.bucket.before_create = lambda _name: None
            paused = set(objects(tmp_path)) - earlier
            asyncio.run_coroutine_threadsafe(second.settle(), loop).result()
            assert paused
            assert paused.isdisjoint(objects(tmp_path))

    earlier = set(objects(tmp_path))
    first.bucket.before_create = pause
    await first.archiver.flush()

    assert messages(55) == await everything(first.journal)
    assert [message.id for message in messages(55)] == archived_ids(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("cut", ["request", "transaction"])
async def test_an_uploader_may_die_at_any_step(memory_node, tmp_path, cut):
    """Of uploading, adopting, rewriting and sweeping: nothing is lost or doubled, and no orphan stays."""
    entries, sizes = ENTRIES[:8], TINY._replace(segment_rows=6)  # two segments, and two steps to replace the first
    for steps in itertools.count():
        first, second = await filled(memory_node, entries, sizes=sizes)
        in_transaction, left = first.journal.engine.in_transaction, itertools.count(steps, -1)

        async def failing(work, in_transaction=in_transaction, left=left):
            if next(left) <= 0:
                raise StoreError("the process has died")
            return await in_transaction(work)

        if cut == "request":
            first.bucket.requests_left = steps
        else:
            first.journal.engine.in_transaction = failing
        is_erased = has_died = False
        try:
            await first.archiver.flush()
            await commit_own(first.journal, await first.journal.plan_erasure(IDS[3]))
            is_erased = True
            await first.settle()
        except StoreError:
            has_died = True
        first.open()
        expected = [message for message in entries if not (is_erased and message is entries[3])]
        assert expected == await everything(first.journal)
        await second.catch_up(first)
        first.leads, second.leads = False, True
        for one in (second, first):
            await one.settle()
            assert expected == await everything(one.journal)
            assert 0 == one.local_bytes()
            await check_journal(one.journal)
            one.close()
        assert [message.id for message in expected] == archived_ids(tmp_path)
        if not has_died:
            break
        for folder in tmp_path.iterdir():
            shutil.rmtree(folder)
    assert steps > 10


@pytest.mark.slow
async def test_archiving_resumes_after_a_kill_at_any_transaction_of_dropping_an_object(memory_node, tmp_path):
    """Retention has emptied the object."""
    for steps in range(4):
        first, second = await archived(memory_node)
        await expire(first.journal, IDS[24])
        in_transaction, left = first.journal.engine.in_transaction, itertools.count(steps, -1)

        async def failing(work, in_transaction=in_transaction, left=left):
            if next(left) <= 0:
                raise StoreError("the process has died")
            return await in_transaction(work)

        first.journal.engine.in_transaction = failing
        with contextlib.suppress(StoreError):
            await first.settle()
        first.open()
        await first.settle()
        assert IDS[25:] == archived_ids(tmp_path)
        assert ENTRIES[25:] == await everything(first.journal)
        first.close(), second.close()
        for folder in tmp_path.iterdir():
            shutil.rmtree(folder)


@pytest.mark.slow
async def test_keys_of_archived_messages_need_no_bucket(memory_node):
    """Neither new keys nor retries. A retry is stored once, as soon as its message can be read again."""
    first = memory_node("first", leads=True)
    for number, message in enumerate(ENTRIES[:3]):
        await first.journal.commit([range_of([message], after=number, key=f"key-{2 * number}")], None)
    await first.archiver.flush()
    first.open()
    first.bucket.requests_left, first.bucket.failure = 0, "the bucket is away"

    assert {} == await first.journal.find_keys(["key-1"])
    claim = await claim_of_key(first.journal, "key-2")
    assert IDS[1] == claim.message_id
    assert claim.matches(ENTRIES[1]) is True
    assert claim.matches(ENTRIES[2]) is False
    await first.journal.commit([range_of(ENTRIES[1:2], after=3, key="key-2")], None, listed=[ORIGIN])
    assert isinstance(claim, ClaimWithoutMessage)
    assert not isinstance(await claim_of_key(first.journal, "key-2"), ClaimWithoutMessage), "only one retry writes"
    first.open()
    assert ENTRIES[:3] == await everything(first.journal)
    await first.journal.engine.compactor.settle()
    assert 3 == (report := await first.report()).messages
    assert 0 == report.waiting
    await first.journal.maintenance.forget_keys(BEGIN_S + 3 * 86_400)
    assert {} == await first.journal.find_keys(["key-0"])
    assert 0 == first.journal.maintenance.key_bytes


@pytest.mark.slow
async def test_damage_is_never_served(node, tmp_path):
    """A damaged copy is dropped. An intact one replaces a damaged object."""
    first, second = await archived(node, local_bytes=10**9)
    copy = min(segments_of(first.path).rglob("*.parquet"))
    copy.write_bytes(b"p" + copy.read_bytes()[1:])
    await check_journal(first.journal)
    assert not copy.exists()
    assert ENTRIES == await everything(first.journal)

    objects(tmp_path)[0].unlink()
    objects(tmp_path)[0].write_bytes(b"cut")
    second.close()
    second = node("second", leads=True)
    await second.journal.commit([range_of(messages(51)[50:], after=50)], None)
    await second.archiver.flush()
    assert 0 == (await second.report()).waiting
    assert messages(51) == await everything(second.journal)
    assert 0 == second.local_bytes()
    assert [*IDS, messages(51)[50].id] == archived_ids(tmp_path)


@pytest.mark.slow
async def test_a_copy_with_an_erased_message_is_not_put_back(node, tmp_path):
    """Its object is missing because a manifest that the node has not read yet replaced it."""
    first, second = await archived(node, local_bytes=10**9)
    await erase(first.journal, ENTRIES[:1])
    await first.settle()
    await local_segment_copies.trim(second.journal.engine, second.bucket, 0)

    assert IDS[1:] == archived_ids(tmp_path)


@pytest.mark.slow
async def test_retention_holds_up_no_commit_while_it_waits_for_the_bucket(node):
    """A cut-off is stored at once, and applied when its messages are fetched."""
    first, second = await archived(node)
    cutoffs = await commit_own(first.journal, await first.journal.plan_cutoffs(IDS[4]))
    waits, may_go_on = stall(second.bucket)
    await second.journal.commit([cutoffs], None)
    applying = asyncio.create_task(second.journal.engine.compactor.settle())
    await asyncio.to_thread(waits.wait, 60)
    await second.journal.commit([range_of(messages(51)[50:], after=50)], None)

    assert not applying.done()
    may_go_on.set()
    await applying
    assert messages(51)[5:] == await everything(second.journal)


@pytest.mark.slow
async def test_the_erasure_of_a_keyed_message_reads_only_its_own_object(node):
    """Also when its key has expired, so that no node has the keys of its neighbours."""
    first = node("first", leads=True)
    for number, key in enumerate(["key", "a", "z", "b", "y"]):  # objects whose keys lie on both sides of the first
        await first.journal.commit([range_of([ENTRIES[number]], after=number, key=key)], None)
        if number % 2 == 0:
            await first.archiver.flush()
    await first.journal.maintenance.forget_keys(BEGIN_S + 3 * 86_400)
    await first.archiver.flush()
    first.open()
    fetched, get_ranges = set(), first.bucket.get_ranges
    first.bucket.get_ranges = lambda name, ranges: fetched.add(name) or get_ranges(name, ranges)
    await erase(first.journal, ENTRIES[:1])

    assert 1 == len(fetched)
    assert ENTRIES[1:5] == await everything(first.journal)


@pytest.mark.slow
async def test_a_bucket_that_refuses_writes_is_still_read(node, tmp_path):
    """As with a full quota. The report has the cause, and says that an erasure is not in the archive."""
    first, _ = await archived(node)
    await erase(first.journal, ENTRIES[:1])
    (tmp_path / "bucket" / "history" / "probe").touch()
    first.open()
    first.bucket.probe = lambda: first.bucket.create("history/probe/no folder", b"")
    with pytest.raises(StoreError, match="cannot be used"):
        await first.archiver.step()
    first.now_s += 7

    assert 0 == (report := await first.report()).waiting
    assert 7 == report.lag_s
    assert ENTRIES[1:] == await everything(first.journal)


@pytest.mark.slow
async def test_the_time_of_completeness_ignores_a_node_that_was_behind(node):
    """Its old vector says nothing about the log."""
    first = node("first", sizes=UNDIVIDED)
    first.is_in_sync = False
    await first.archiver.step()
    await first.journal.commit([range_of(messages(400))], None)  # more than one upload takes
    first.is_in_sync = first.leads = True
    await first.archiver.step()
    await first.archiver.step()
    assert (head := await first.head()).number > 0
    assert 0 == head.until_ms
    await first.archiver.flush()
    assert (await first.head()).until_ms


@pytest.mark.slow
async def test_removals_by_another_cluster_are_reported(node, tmp_path):
    """Such as one that was restored for a drill."""
    first, _ = await archived(node)
    drill, _ = await restored(node, tmp_path)
    await erase(drill.journal, ENTRIES[:1])
    await drill.settle()
    await first.archiver.flush()
    first.now_s += BEHIND_S + 1
    await first.archiver.flush()

    assert "does another cluster use it?" in (await first.report()).problem


@pytest.mark.slow
async def test_a_restore_has_what_was_archived_and_not_what_was_removed(node, tmp_path):
    """Also if the objects were not rewritten yet. The restored node goes on with the archive."""
    first, _ = await archived(node)
    await erase(first.journal, [ENTRIES[30]])
    await expire(first.journal, IDS[1])
    await first.journal.commit([range_of(messages(52)[50:], after=50)], None)
    began_ms = ids.now_ms()
    await first.archiver.flush()
    await erase(first.journal, [ENTRIES[32]])
    await first.journal.commit([range_of(messages(53)[52:], after=52)], None)
    uploader = Uploader(first.journal.engine, first.bucket, GRACE_S, float, lambda: True)
    uploader.head = await first.head()
    await uploader.publish()
    third, head = await restored(node, tmp_path)

    expected = [message for message in messages(52)[2:] if message not in (ENTRIES[30], ENTRIES[32])]
    assert expected == await everything(third.journal)
    assert 0 == third.local_bytes()
    assert began_ms <= head.until_ms <= ids.now_ms()
    await check_journal(third.journal)
    await third.journal.commit(
        [range_of([ENTRIES[30], ENTRIES[31], new := Message(ids.new_id(), "new")], origin=5)], None
    )
    await third.settle()
    assert [*expected, new] == await everything(third.journal)
    assert 0 == (await third.report()).waiting


@pytest.mark.slow
async def test_a_restore_shows_a_message_once_that_the_archive_has_twice(node, tmp_path):
    """One was merged with a twin after its upload, and another one got a key."""
    first = node("first", leads=True)
    await first.journal.commit([range_of(ENTRIES[1:2], key="k"), range_of(ENTRIES[2:3], origin=12)], None)
    await first.archiver.flush()
    twin = ENTRIES[1]._replace(id=IDS[0])
    await first.journal.commit([range_of([twin], origin=13, key="k"), range_of(ENTRIES[2:3], origin=14, key="l")], None)
    with without_rewrites():
        await first.settle()
    assert [*IDS[:3], IDS[2]] == archived_ids(tmp_path)
    third, _ = await restored(node, tmp_path)

    assert [twin, ENTRIES[2]] == await everything(first.journal) == await everything(third.journal)
    await check_journal(third.journal)
    await erase(third.journal, [ENTRIES[1]])
    await third.settle()
    assert {IDS[2]} == set(archived_ids(tmp_path))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pattern", "content", "reason"),
    [
        ("manifest/*1.json.gz", None, "1.json.gz is missing"),
        ("manifest/*1.json.gz", b"x", "is damaged"),
        ("manifest/*1.json.gz", gzip.compress(b'{"format":4}', mtime=0), "needs a later version"),
        ("history/*", None, "parquet is missing"),
        ("manifest/*", None, "has no manifest"),
    ],
)
async def test_an_incomplete_archive_is_not_restored(node, tmp_path, pattern, content, reason):
    """A shorter log would look like a success."""
    first, _ = await archived(node, entries=ENTRIES[:5])
    await first.journal.commit([range_of(ENTRIES[5:25], after=5)], None)
    await first.archiver.flush()
    for file in (tmp_path / "bucket").glob(pattern):
        file.write_bytes(content) if content else file.unlink()

    with pytest.raises(StoreError, match=reason):
        await restored(node, tmp_path)
    assert [] == list((tmp_path / "restored").iterdir())


@pytest.mark.slow
async def test_a_foreign_or_replaced_archive_is_refused(node, tmp_path):
    """Nothing is written to it. A node that has moved nothing yet may be given another one."""
    first, second = await filled(node, ENTRIES[:5])
    await first.archiver.flush()
    with pytest.raises(StoreError, match="belongs to cluster 'test', not 'other'"):
        await node("other", cluster="other", leads=True).archiver.flush()
    namesake = node("namesake", leads=True)
    await namesake.journal.commit([range_of(ENTRIES[5:9], origin=99)], None)
    await namesake.settle()
    assert IDS[:5] == archived_ids(tmp_path)

    shutil.rmtree(tmp_path / "bucket" / "manifest")
    shutil.rmtree(tmp_path / "bucket" / "history")
    await namesake.archiver.flush()
    assert IDS[5:9] == archived_ids(tmp_path)
    with pytest.raises(StoreError, match="is not the archive that has this node's history"):
        await first.archiver.flush()
    assert ENTRIES[:5] == await everything(second.journal)


@pytest.mark.slow
async def test_a_snapshot_has_no_history_and_needs_the_bucket(node, tmp_path):
    """A joiner downloads only the newest object. Without [archive], reads fail instead of being short."""
    first, _ = await archived(node, local_bytes=10**9)
    made, copied = incremental_file_updates.back_up(first.path, tmp_path / "backup")
    assert 50 == made.messages
    assert 50 == made.archived
    assert 0 == copied
    copying_journal_files.copy_to_journal(tmp_path / "backup", tmp_path / "third" / "journal.sqlite")
    with sealing(tmp_path / "third" / "journal.sqlite") as journal, pytest.raises(StoreError, match="url is not set"):
        await everything(journal)
    third = node("third", local_bytes=10**9)
    await third.archiver.flush()

    (copy,) = segments_of(third.path).rglob("*.parquet")
    assert IDS[-1] in pq.read_table(copy)["id"].to_pylist()
    assert ENTRIES == await everything(third.journal)


@pytest.mark.slow
async def test_uploads_wait_for_a_full_segment_or_the_interval(node, tmp_path):
    """So a quiet log makes few objects. Followers by arrival are told that numbers are gone."""
    first = node("first", leads=True, local_bytes=10**9)
    for after, upto, count in ((0, 1, 1), (1, 15, 1), (15, 21, 2), (21, 25, 2)):
        await first.journal.commit([range_of(ENTRIES[after:upto], after=after)], None)
        await first.journal.engine.sealer.seal_all()
        while await first.archiver.step():
            first.now_s += GRACE_S
        assert count == len(objects(tmp_path))

    assert IDS[21:25] == [message.id for message in (await first.journal.arrivals(21, 25))[0]]
    with pytest.raises(StoreError, match="archived"):
        await first.journal.arrivals(20, 25)


def test_a_store_that_overwrites_is_refused(tmp_path):
    """Two uploaders would both win. A folder whose parent is missing may be a disk that is not mounted."""
    bucket = Bucket(f"file://{tmp_path}")
    bucket.probe()
    bucket.create = lambda *_, **__: True
    with pytest.raises(StoreError, match="ignores conditional puts"):
        bucket.probe()
    with pytest.raises(StoreError, match="No such file"):
        manifest.read(Bucket(f"file://{tmp_path}/unmounted/archive"), "test", 1)


@pytest.mark.slow
async def test_a_large_bucket_is_swept_page_by_page(node, tmp_path):
    """A round lists one page, and in the end only the listed objects are left."""
    first, _ = await archived(node)
    listed = objects(tmp_path)
    for number in range(PAGE_NAMES + 50):
        listed[0].with_name(f"{number:012}_orphan.partial").touch()
    first.open()
    await first.archiver.flush()
    assert len(listed) + PAGE_NAMES + 50 == len(objects(tmp_path))
    await first.settle()
    assert len(listed) < len(objects(tmp_path)) <= 2 * len(listed) + 50
    await first.settle()
    assert listed == objects(tmp_path)
