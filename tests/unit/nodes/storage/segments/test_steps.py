"""A kill, a full disk or a commit between any two steps of sealing, merging and rewriting loses and doubles nothing."""

import asyncio
import itertools
import multiprocessing
import os
import resource
import signal

import pytest

from common.errors import StoreError
from nodes.storage.db.locking_and_opening import Files
from nodes.storage.db.segment_folder import Folder
from nodes.storage.maintenance.compaction import write_surviving_rows
from nodes.storage.maintenance.seal import sealer
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.journals import check_journal, commit_own, range_of
from tests.unit.nodes.storage.segments.journals import TINY, erase, everything, files, messages, sealed_ids, sealing

JOBS = {
    "seal": lambda journal: journal.engine.sealer.seal(),
    "merge": lambda journal: journal.engine.compactor.merge(eager=True),
    "rewrite": lambda journal: journal.engine.compactor.rewrite(),
}
ERASED, *KEPT = ALL = messages(21)


async def prepare(path):
    """A journal with work for each job: two small segments, an erased message in one of them, rows, and a block."""
    with sealing(path, TINY._replace(block_rows=6)) as journal:
        for start in (0, 5):
            await journal.commit([range_of(ALL[start : start + 5], after=start)], None)
            await journal.engine.sealer.seal()
        await journal.commit([range_of(ALL[10:15], after=10), range_of(ALL[15:], after=15)], None)
        await erase(journal, [ERASED])


def with_fault(path, step, fault):
    """A journal that calls `fault` at one step: around writing a file, after a commit, or after deleting a file."""
    steps = itertools.count()

    def reached(*_):
        if next(steps) == step:
            fault()

    class WatchedFolder(Folder):
        def write(self, name, data):
            reached()
            super().write(name, data)
            reached()

        def remove(self, name):
            super().remove(name)
            reached()

    class WatchedFiles(Files):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.folder = WatchedFolder(self.folder.path)

    return sealing(path, files=WatchedFiles, on_commit=reached)


async def assert_whole(journal, path, expected):
    """The journal has exactly these messages; after compaction, so have its files."""
    assert expected == await everything(journal)
    await check_journal(journal)
    await journal.engine.compactor.compact()
    await check_journal(journal)
    assert expected == await everything(journal)
    assert [message.id for message in expected] == sealed_ids(path)


def die_at(path, job, step):
    with with_fault(path, step, lambda: os.kill(os.getpid(), signal.SIGKILL)) as journal:
        asyncio.run(JOBS[job](journal))


@pytest.mark.slow
@pytest.mark.parametrize("job", JOBS)
async def test_sigkill_at_each_step(tmp_path, job):
    """The next start finds every message once."""
    processes = multiprocessing.get_context("forkserver")
    processes.set_forkserver_preload(
        [__name__, write_surviving_rows.__name__, sealer.__name__]
    )  # imports take longer than a job
    for step in itertools.count():
        await prepare(path := tmp_path / str(step))
        victim = processes.Process(target=die_at, args=(path, job, step))
        victim.start()
        victim.join()
        with sealing(path) as journal:
            await assert_whole(journal, path, KEPT)
        if victim.exitcode != -signal.SIGKILL:
            break
    assert 0 == victim.exitcode
    assert step >= 4


@pytest.mark.slow
@pytest.mark.parametrize(("job", "step"), [*itertools.product(JOBS, (0, 1)), ("seal", 2), ("seal", 3), ("seal", 4)])
async def test_a_full_disk_at_each_step_that_writes(path, job, step):
    """The job fails, reads go on, and it succeeds without a restart when there is room again."""
    await prepare(path)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    with with_fault(path, step, lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (1_000, limits[1]))) as journal:
        try:
            with pytest.raises(StoreError, match="failed"):
                await JOBS[job](journal)
            assert KEPT == await everything(journal)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        assert {".parquet"} == {file.suffix for file in files(path)}
        await assert_whole(journal, path, KEPT)


@pytest.mark.slow
@pytest.mark.parametrize("job", JOBS)
async def test_changes_during_a_job_are_kept(path, job):
    """Erased messages do not return from the new file, and a key that a message has gained stays with it."""
    await prepare(path)
    loop, erased = asyncio.get_running_loop(), [ALL[2], ALL[11], ALL[17]]

    async def change():
        await commit_own(journal, [record for one in erased for record in await journal.plan_erasure(one.id)])
        await journal.commit([range_of([ALL[n]], origin=100 + n, key=f"k{n}") for n in (3, 14, 16)], None)

    with with_fault(path, 1, lambda: asyncio.run_coroutine_threadsafe(change(), loop).result()) as journal:
        await JOBS[job](journal)
        await journal.engine.compactor.settle()
        await journal.engine.compactor.rewrite(waste=1)
        assert not {message.id for message in erased}.intersection(sealed_ids(path))
        await assert_whole(journal, path, [message for message in KEPT if message not in erased])
        assert ["k3", "k14", "k16"] == [(await journal.load(100 + n, 0, 1)).records[0].key for n in (3, 14, 16)]


async def test_a_read_keeps_its_snapshot(path):
    """Its rows are sealed and its files replaced meanwhile; those are deleted only afterwards."""
    await prepare(path)
    loop = asyncio.get_running_loop()

    def read(log):
        stored = log.between("", ABOVE_ALL, read_ahead=1)
        first = next(stored)
        for job in JOBS.values():
            asyncio.run_coroutine_threadsafe(job(journal), loop).result()
        return [log.message(message) for message in (first, *stored)]

    with sealing(path) as journal:
        assert KEPT == await journal.engine.read(journal.engine.files.scanners, read)
        await assert_whole(journal, path, KEPT)
