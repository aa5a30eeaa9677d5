"""A journal with the large pages of 0.5.0 opens whole, even if a later release was killed while it shrank them."""

import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from nodes.storage.db import connections, schema
from nodes.storage.recovery.backups.incremental_file_updates import back_up
from nodes.storage.recovery.repair import RepairSources, planned
from scripts.launcher.background_processes import ROOT
from tests.support.nodes.journals import ORIGIN, check_journal, messages_in, numbered_entries, opened, range_of

ENTRIES = numbered_entries(1_000, "x" * 210)


async def leave_earlier_journal(path):
    """Write the files of a killed node of 0.5.0, whose last messages are only in the write-ahead log."""
    running = path.parent / "running" / path.name
    vector_first = sorted(schema.SCHEMA, key=lambda statement: "EXISTS incarnations" not in statement)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(connections, "_SETTINGS", ("page_size = 4096", *connections._SETTINGS[1:]))
        patch.setattr(schema, "SCHEMA", vector_first)
        with opened(running) as journal:
            await journal.commit([range_of(ENTRIES[:-5])], None)
            await journal.maintenance.scrub()
            await journal.commit([range_of(ENTRIES[-5:], after=len(ENTRIES) - 5)], None)
            for suffix in ("", "-wal"):
                shutil.copy(f"{running}{suffix}", f"{path}{suffix}")


async def assert_whole(path):
    with opened(path) as journal:
        assert ENTRIES == await messages_in(journal)
        await check_journal(journal)


@pytest.mark.slow
async def test_a_journal_with_large_pages_opens_whole(path):
    await leave_earlier_journal(path)
    await assert_whole(path)


@pytest.mark.slow
@pytest.mark.needs("strace")
@pytest.mark.parametrize("fault", ["signal=KILL", "error=ENOSPC"])
async def test_an_interrupted_rebuild_loses_nothing(path, fault):
    await leave_earlier_journal(path)
    rebuild = "PRAGMA journal_mode = DELETE; PRAGMA temp_store = MEMORY; PRAGMA page_size = 512; VACUUM"
    program = f"import sqlite3; sqlite3.connect({str(path)!r}).executescript({rebuild!r})"
    halfway = ["strace", "-P", str(path), "-e", "trace=pwrite64", "-e", f"inject=pwrite64:{fault}:when=80+"]
    ended = subprocess.run([*halfway, sys.executable, "-c", program], cwd=ROOT, capture_output=True, check=False)

    assert ended.returncode == (-signal.SIGKILL if "KILL" in fault else 1)
    assert Path(f"{path}-journal").exists()
    async with planned(path, "test", "a:1", RepairSources([], None)) as plan:
        assert [] == plan.report.damage
    copy = path.with_name("copy.sqlite")
    for suffix in ("", "-journal"):
        shutil.copy(f"{path}{suffix}", f"{copy}{suffix}")
    saved, _ = back_up(copy, path.parent / "backup")
    assert {ORIGIN: len(ENTRIES)} == saved.vector
    await assert_whole(path)
