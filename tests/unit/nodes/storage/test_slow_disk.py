"""A journal tells a slow disk from a long transaction, an outlier and a starved process, and notices a recovery."""

import asyncio
import errno
import threading
import time

import pytest

from nodes.storage.db import slow_disk
from nodes.storage.db.slow_disk import RECENT_PROBES, SLOW_PROBES, DiskWatch
from nodes.storage.journal import SqliteJournal
from tests.support.waiting import becomes

SLOW_S = 0.005


class Disk:
    """A disk whose flushes wait until the test ends them."""

    def __init__(self, folder):
        self.watch = DiskWatch(folder, self._flush)
        self.flushes = 0
        self.is_free = threading.Event()

    def _flush(self, _descriptor):
        self.flushes += 1
        assert self.is_free.wait(60)

    async def probe_slowly(self, ticks=2 * slow_disk.LEAST_TICKS):
        """Run a probe whose flush lasts for so many ticks of the event loop, however busy the machine is."""
        self.is_free.clear()
        earlier = self.flushes
        probing = asyncio.create_task(self.watch.probe())
        await until(lambda: self.flushes > earlier)
        for _ in range(ticks):
            await asyncio.sleep(slow_disk.TICK_S)
        self.is_free.set()
        await probing


@pytest.fixture
def disk(tmp_path, monkeypatch):
    for name, seconds in {"SLOW_S": SLOW_S, "TICK_S": 0.001, "PAUSE_S": 0.001}.items():
        monkeypatch.setattr(slow_disk, name, seconds)
    disk = Disk(tmp_path)
    yield disk
    disk.is_free.set()


async def until(condition):
    async def holds():
        return bool(condition())

    await becomes(expected=True, probe=holds)


async def test_only_repeated_slow_flushes_count_and_a_recovery_is_noticed_without_a_write(disk):
    for _ in range(SLOW_PROBES):
        assert 0 == disk.watch.slow_flush_s()
        await disk.probe_slowly()
    assert disk.watch.slow_flush_s() >= SLOW_S

    running = asyncio.create_task(disk.watch.run())
    await until(lambda: not disk.watch.slow_flush_s())
    running.cancel()


async def test_a_disk_is_probed_only_after_a_long_write_and_keeps_no_file(disk, tmp_path):
    disk.is_free.set()
    running = asyncio.create_task(disk.watch.run())
    for _ in range(10):
        await asyncio.sleep(slow_disk.PAUSE_S)
    assert 0 == disk.flushes

    with disk.watch.write():
        time.sleep(SLOW_S)
    await until(lambda: disk.flushes)
    running.cancel()

    await until(lambda: not list(tmp_path.iterdir()))


async def test_flushes_during_which_the_whole_process_stood_still_are_not_slow(disk):
    for _ in range(RECENT_PROBES):
        disk.is_free.clear()
        probing = asyncio.create_task(disk.watch.probe())
        await asyncio.sleep(0)
        time.sleep(4 * SLOW_S)  # This and the join block the event loop.
        disk.is_free.set()
        for thread in threading.enumerate():
            if thread.name == "disk-probe":
                thread.join()
        await probing

    assert 0 == disk.watch.slow_flush_s()


async def test_a_flush_that_hangs_is_reported_before_it_ends(disk, monkeypatch):
    monkeypatch.setattr(slow_disk, "HANGING_S", 0.02)
    running = asyncio.create_task(disk.watch.run())
    with disk.watch.write():
        await until(lambda: disk.watch.hanging_flush_s() >= 0.02)

    disk.is_free.set()
    await until(lambda: not disk.watch.hanging_flush_s())
    running.cancel()


async def test_a_full_disk_is_not_slow(tmp_path):
    def fail(_descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    watch = DiskWatch(tmp_path, fail)
    for _ in range(SLOW_PROBES):
        await watch.probe()

    assert 0 == watch.slow_flush_s()


async def test_a_long_transaction_of_a_journal_starts_a_probe(disk, tmp_path):
    disk.is_free.set()
    journal = SqliteJournal(tmp_path / "journal.db", "logs", "10.0.0.1:5002")
    journal.engine.disk = disk.watch
    running = asyncio.create_task(disk.watch.run())
    try:
        await journal.engine.update(lambda _: time.sleep(SLOW_S))
        await until(lambda: disk.flushes)
    finally:
        running.cancel()
        journal.close()
