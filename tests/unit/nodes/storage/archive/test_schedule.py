"""When the archiver runs its rounds, jobs and checkpoints, and what it reports. Most tests need no object."""

import asyncio
import shutil
from unittest.mock import AsyncMock

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.archive import archiver, local_segment_copies, manifest, manifest_checkpoints
from nodes.storage.archive.archiver import BEHIND_S, LATE_S, POLL_S, RECHECK_S, ArchiveLimits, Archiver, ArchiveRole
from nodes.storage.archive.bucket import PROBE
from nodes.storage.archive.manifest import CHECKPOINTS, ArchiveManifest, Head, Slot
from nodes.storage.archive.uploader import Uploader
from tests.support.nodes.journals import range_of
from tests.support.storage.archived_logs import numbered
from tests.support.storage.jobs import in_background, now_s
from tests.support.storage.merge_plans import add
from tests.support.storage.uploads import ENTRIES, ROOMY, uploader
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.archive.nodes import INTERVAL_S
from tests.unit.nodes.storage.segments.entries import as_object, entry
from tests.unit.nodes.storage.segments.journals import erase

JOBS = ["sweep", "upload", "rewrite", "merge", "add_index"]


@pytest.fixture
def jobs(monkeypatch):
    """Stands in for the uploader's jobs, which have nothing to do."""
    jobs = AsyncMock(**{f"{name}.return_value": False for name in [*JOBS, "publish"]})
    for name in [*JOBS, "publish"]:
        monkeypatch.setattr(Uploader, name, getattr(jobs, name))
    return jobs


def jobs_run(jobs):
    return [name for name, *_ in jobs.mock_calls if name in JOBS]


def commit_empty(node, *numbers, **head):
    """Create manifests without objects."""
    for number in numbers:
        manifest.commit(node.bucket, ArchiveManifest(cluster="test", head=Head(number, f"token{number}", **head)))


def on_loop_clock(node):
    """An archiver of a node that leads, on the clock of the event loop."""
    role = ArchiveRole(lambda: True, AsyncMock(return_value=True))
    return Archiver(node.journal, node.bucket, ArchiveLimits(ROOMY, INTERVAL_S), role, clock=now_s)


# Rounds


@in_virtual_time
async def test_rounds_follow_each_other_at_once_while_there_is_work_and_pause_when_idle_or_failed(memory_node):
    running = on_loop_clock(memory_node("first"))
    outcomes = AsyncMock(side_effect=[True, False, StoreError("away"), False])
    began_s = []
    running.step = lambda: began_s.append(now_s()) or outcomes()
    with in_background(running.run()):
        await asyncio.sleep(2.5 * POLL_S)

    assert pytest.approx([0, 0, POLL_S, 2 * POLL_S]) == began_s


@in_virtual_time
async def test_an_erasure_ends_the_pause_between_two_rounds_but_a_message_does_not(memory_node):
    first = memory_node("first")
    running = on_loop_clock(first)
    running.step = AsyncMock(return_value=False)
    with in_background(running.run()):
        await asyncio.sleep(0.5)
        await first.journal.commit([range_of(ENTRIES)], None)
        await asyncio.sleep(0.5)
        assert 1 == running.step.await_count

        await erase(first.journal, ENTRIES[:1])
        await asyncio.sleep(2 * archiver.ERASURE_S)
        assert 2 == running.step.await_count


@in_virtual_time
async def test_each_erasure_during_a_long_job_is_published_once_even_after_a_failure(memory_node, jobs):
    first = memory_node("first")
    await first.journal.commit([range_of(ENTRIES)], None)
    jobs.sweep.side_effect = asyncio.Event().wait
    with in_background(on_loop_clock(first).run()):
        await asyncio.sleep(1)
        jobs.publish.reset_mock()
        jobs.publish.side_effect = StoreError("away")
        for count, message in enumerate(ENTRIES[:2], 1):
            await erase(first.journal, [message])
            await asyncio.sleep(1)
            first.journal.engine.changes.note()
            await asyncio.sleep(1)
            assert count == jobs.publish.await_count


@pytest.mark.slow
async def test_busy_jobs_take_turns(memory_node, jobs):
    first = memory_node("first", leads=True)
    for name in JOBS:
        getattr(jobs, name).return_value = True
    for _ in range(6):
        assert await first.archiver.step()

    assert [*JOBS, "sweep"] == jobs_run(jobs)
    jobs.merge.assert_awaited_once_with(eager=False)
    jobs.rewrite.assert_awaited_once_with(flushed_at=None)


async def test_damage_in_one_job_fails_a_round_only_if_no_other_job_has_work(memory_node, jobs):
    first = memory_node("first", leads=True)
    jobs.sweep.side_effect = DamagedError("rot")
    jobs.add_index.side_effect = [True, False]
    assert await first.archiver.step()

    with pytest.raises(DamagedError, match="rot"):
        await first.archiver.step()


async def test_jobs_go_on_when_a_trim_fails_which_is_reported_once_they_are_done(memory_node, jobs, monkeypatch):
    monkeypatch.setattr(local_segment_copies, "trim", AsyncMock(side_effect=StoreError("no trim")))
    first = memory_node("first", leads=True)
    jobs.merge.side_effect = [True, False]
    assert await first.archiver.step()

    with pytest.raises(StoreError, match="no trim"):
        await first.archiver.step()


@pytest.mark.parametrize("lost", ["lead", "sealing"])
async def test_a_node_stops_writing_to_the_bucket_when_it_no_longer_leads_or_seals(memory_node, jobs, lost):
    first = memory_node("first", leads=True)
    await first.archiver.step()
    jobs.reset_mock()
    first.leads = lost != "lead"
    first.journal.maintenance.sealing = lost != "sealing"
    await first.archiver.step()

    assert [] == jobs.mock_calls


async def test_no_job_runs_while_an_object_is_yet_to_be_adopted(memory_node, jobs):
    first = memory_node("first", leads=True, settle_s=3)
    await first.journal.commit([range_of(ENTRIES)], None)
    upload = Slot(1, as_object(entry(0, 2)), [(11, 0, 3)], kept=b"upload")
    manifest.commit(first.bucket, ArchiveManifest(cluster="test", head=Head(1, "a", {11: 3}), slots=[upload]))
    await first.archiver.step()

    assert [] == jobs_run(jobs)
    jobs.publish.assert_awaited_once()


async def test_publishing_is_a_reason_for_another_round_but_does_not_prolong_a_flush(memory_node, jobs):
    first = memory_node("first", leads=True)
    jobs.publish.return_value = True

    assert await first.archiver.step()
    assert not await first.archiver.step(flushed={})


async def test_each_flush_is_eager_and_rewrites_only_objects_from_before_its_start(memory_node, jobs):
    first = memory_node("first", leads=True)
    commit_empty(first, 1)
    jobs.sweep.side_effect = lambda: jobs.sweep.await_count == 1 and not commit_empty(first, 2)
    await first.archiver.flush()
    jobs.rewrite.assert_awaited_with(flushed_at=1)
    jobs.merge.assert_awaited_with(eager=True)

    await first.archiver.flush()
    jobs.rewrite.assert_awaited_with(flushed_at=2)


async def test_a_round_uploads_only_records_that_have_settled_and_a_flush_all(memory_node, jobs):
    first = memory_node("first", leads=True, settle_s=3)
    first.journal.engine.sealer.seal_all = AsyncMock()
    await first.journal.commit([range_of(ENTRIES[:1])], None)
    for first.now_s, settled in [(0, {}), (2, {}), (3, {11: 1})]:
        await first.archiver.step()
        assert settled == jobs.upload.await_args.args[0]

    await first.journal.commit([range_of(ENTRIES[1:], after=1)], None)
    await first.archiver.step()
    assert {11: 1} == jobs.upload.await_args.args[0]
    await first.archiver.flush()
    assert {11: 3} == jobs.upload.await_args.args[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("age_s", "is_due"), [(INTERVAL_S - 1, False), (INTERVAL_S, True), (-INTERVAL_S, True)], ids=str
)
async def test_an_upload_is_due_after_the_interval_also_if_the_clock_was_set_back(memory_node, jobs, age_s, is_due):
    first = memory_node("first", leads=True)
    commit_empty(first, 1, uploaded_ms=first.now_ms() - 1_000 * age_s)
    await first.archiver.step()

    expected = [{"only_full": False}] if is_due else []
    assert expected == [call.kwargs for call in jobs.upload.await_args_list]


@pytest.mark.parametrize(
    ("messages", "local_bytes", "options"),
    [
        pytest.param({"a": 19, "b": 1}, 400_000, None, id="half of the limit"),
        pytest.param({"a": 19, "b": 1}, 399_999, {"only_full": False, "quiet": {"b"}}, id="more than half"),
        pytest.param({"a": 20, "b": 1}, ROOMY, {"only_full": True, "quiet": {"b"}}, id="a full segment"),
        pytest.param({"a": 3, "b": 2, "c": 2}, 0, {"only_full": False, "quiet": ()}, id="mostly quiet topics"),
        pytest.param({"a": 5}, 0, None, id="a tiny limit"),
    ],
)
async def test_an_upload_is_due_early_if_files_fill_a_segment_or_half_of_the_disk_limit(
    memory_node, jobs, messages, local_bytes, options
):
    first = memory_node("first", leads=True, local_bytes=local_bytes)
    commit_empty(first, 1, uploaded_ms=first.now_ms())
    files = (entry(0, 9, count, topic=topic, size_bytes=10_000 * count) for topic, count in messages.items())
    await add(first.journal, *files)
    await first.archiver.step()

    assert options == (jobs.upload.await_args and jobs.upload.await_args.kwargs)


async def test_copies_are_trimmed_on_a_change_above_the_limit_in_a_flush_and_else_at_intervals(
    memory_node, monkeypatch
):
    monkeypatch.setattr(local_segment_copies, "trim", trim := AsyncMock())
    first = memory_node("first", local_bytes=2_000)
    await add(first.journal, as_object(entry(0, 9)))
    first.journal.engine.segments.history_bytes = 1_000

    async def trims(**options):
        trim.reset_mock()
        await first.archiver.step(**options)
        return trim.await_count

    assert 1 == await trims()
    assert 0 == await trims()
    first.now_s += archiver.COPY_S
    assert 1 == await trims()
    assert 1 == await trims(flushed={})
    await add(first.journal, as_object(entry(10, 19)))
    assert 1 == await trims()
    await add(first.journal, entry(20, 29))
    assert 0 == await trims(), "files and copies just fit"
    await add(first.journal, entry(30, 39, 1))
    assert 1 == await trims()
    assert 2_000 == trim.await_args.args[2]


async def test_the_bucket_is_probed_once(memory_node):
    """A probe puts its object twice, to see that the second put is refused."""
    first = memory_node("first")
    created = []
    first.bucket.before_create = created.append
    for _ in range(2):
        await first.archiver.step()

    assert [PROBE, PROBE] == created


async def test_a_node_that_has_adopted_nothing_starts_anew_with_a_replaced_archive(memory_node, tmp_path):
    first = memory_node("first")
    upload = Slot(1, as_object(entry(0, 2)), [(11, 0, 3)], kept=b"upload")
    manifest.commit(first.bucket, numbered(1, slots=[upload]))
    await first.archiver.step()
    shutil.rmtree(tmp_path / "bucket" / manifest.MANIFESTS)
    await first.archiver.step()

    assert Head() == await first.head()
    assert [] == first.journal.tables.query("SELECT * FROM slots")


async def test_a_node_whose_messages_are_in_a_vanished_archive_keeps_its_copies_and_says_so(memory_node, tmp_path):
    first = await uploader(memory_node, local_bytes=ROOMY)
    shutil.rmtree(tmp_path / "bucket" / manifest.MANIFESTS)
    with pytest.raises(StoreError, match="manifest 1 is missing"):
        await first.archiver.step()

    assert "not the archive" in first.bucket.failure
    assert first.local_bytes()


# Checkpoints


async def test_a_checkpoint_is_made_after_enough_manifests_since_the_last_one_of_any_node(memory_node, monkeypatch):
    monkeypatch.setattr(manifest_checkpoints, "LEAST_MANIFESTS", 2)
    first = memory_node("first")
    lasts = []
    for number in range(1, 5):
        commit_empty(first, number)
        await first.archiver.step()
        lasts.append(await first.archiver.checkpoint())
    assert [None, 2, 2, 4] == lasts
    assert [2, 4] == manifest_checkpoints.numbers(first.bucket)

    commit_empty(first, 5)
    await first.archiver.step()
    assert 4 == await first.archiver.checkpoint()
    first.bucket.requests_left = 0
    assert 4 == await first.archiver.checkpoint(4), "it needs no request while none is due"


async def test_a_new_node_reads_no_manifest_between_the_first_one_and_the_checkpoint(memory_node):
    new = memory_node("new")
    commit_empty(new, 1, 3, 4)
    manifest.commit(new.bucket, manifest.require(new.bucket, "test", 3), CHECKPOINTS)
    await new.archiver.step()

    assert 4 == (await new.head()).number


@pytest.mark.usefixtures("jobs")
@in_virtual_time
async def test_only_the_uploader_makes_checkpoints_and_it_pauses_after_a_failure(memory_node, monkeypatch):
    monkeypatch.setattr(archiver, "CHECKPOINT_S", 3 * POLL_S)
    first = memory_node("first")
    first.journal.maintenance.sealing = False
    running = on_loop_clock(first)
    outcomes = AsyncMock(side_effect=[7, StoreError("away"), 7])
    began_s = []
    running.checkpoint = lambda last: began_s.append(now_s()) or outcomes(last)
    with in_background(running.run()):
        await asyncio.sleep(1.5 * POLL_S)
        assert [] == began_s
        first.journal.maintenance.sealing = True
        async with asyncio.timeout(10 * POLL_S):
            while len(began_s) < 3:
                first.journal.engine.changes.note()
                await asyncio.sleep(1)

    assert began_s[1] - began_s[0] <= POLL_S + 1
    assert began_s[2] - began_s[1] >= 4 * POLL_S
    outcomes.assert_awaited_with(7)


# The report


async def test_the_lag_counts_from_the_last_time_at_which_the_archive_was_known_to_be_complete(memory_node):
    """A node that is not in sync cannot know that."""
    first = memory_node("first")
    for first.now_s, first.is_in_sync in [(5, True), (8, False)]:
        await first.archiver.step()
    assert 0 == (await first.report()).lag_s

    first.is_in_sync = True
    await first.journal.commit([range_of(ENTRIES)], None)
    first.now_s = 12
    await first.archiver.step()
    report = await first.report()
    assert 7 == report.lag_s
    assert 3 == report.waiting
    assert first.bucket.requests == report.requests
    assert first.bucket.received_bytes == report.received_bytes


async def test_the_lag_counts_from_the_time_in_the_last_manifest(memory_node):
    first = memory_node("first")
    commit_empty(first, 1, until_ms=first.now_ms() - 9_000)
    await first.journal.commit([range_of(ENTRIES)], None)
    await first.archiver.step()

    assert 9 == (await first.report()).lag_s


async def test_an_overdue_upload_is_a_problem_with_its_likely_cause(memory_node):
    first = memory_node("first")
    await first.journal.commit([range_of(ENTRIES)], None)
    first.now_s = INTERVAL_S + LATE_S
    await first.archiver.step()
    assert "" == (await first.report()).problem

    first.now_s += 1
    assert "does not upload" in (await first.report()).problem
    first.journal.maintenance.sealing = False
    assert "does not seal" in (await first.report()).problem


async def test_an_erasure_lags_from_when_an_archive_lacks_it_until_a_manifest_has_it(memory_node):
    first = memory_node("first")
    await first.journal.commit([range_of(ENTRIES[:1])], None)
    await erase(first.journal, ENTRIES[:1])
    await first.archiver.step()
    commit_empty(first, 1)
    for first.now_s in (10, 10 + BEHIND_S):
        await first.archiver.step()
    assert BEHIND_S == (await first.report()).lag_s
    assert "" == (await first.report()).problem

    commit_empty(first, 2, removals=first.vector)
    await first.archiver.step()
    assert 0 == (await first.report()).lag_s


async def test_rounds_do_not_hide_that_a_node_lacks_archived_records(memory_node):
    first = memory_node("first")
    commit_empty(first, 1, vector={11: 3})
    first.now_s = BEHIND_S + 1
    await first.archiver.step()
    assert "lacks" in (await first.report()).problem

    await first.journal.commit([range_of(ENTRIES)], None)
    await first.archiver.step()
    assert "" == (await first.report()).problem


async def test_the_failure_of_a_read_or_of_a_round_is_a_problem_until_the_next_round(memory_node, jobs):
    first = memory_node("first", leads=True)
    first.bucket.failure = "a read has failed"
    assert "a read has failed" == (await first.report()).problem

    jobs.sweep.side_effect = [StoreError("a job has failed"), False]
    with pytest.raises(StoreError):
        await first.archiver.step()
    assert "a job has failed" == (await first.report()).problem
    await first.archiver.step()
    assert "" == (await first.report()).problem


async def test_a_lost_object_is_looked_for_at_intervals_and_an_unlisted_one_is_forgotten(memory_node):
    first = memory_node("first")
    name = manifest.object_name(1, 0, b"data")
    await add(first.journal, entry(0, 9, name=name))
    for lost in (name, manifest.object_name(1, 1, b"unlisted")):
        first.journal.engine.segments.report_lost(lost, "it is missing")
    await first.archiver.step()
    first.bucket.create(name, b"data")

    for first.now_s, damaged in [(RECHECK_S - 1, 1), (RECHECK_S, 0)]:
        await first.archiver.step()
        report = await first.report()
        assert damaged == report.damaged_objects
        assert bool(damaged) == (name in report.problem)
