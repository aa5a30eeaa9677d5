"""A journal with the large pages of earlier releases gets small ones at its start, and never loses anything by it."""

import shutil
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from nodes.storage.db import connections, page_size_upgrade, raw_sqlite_file_parser, schema
from nodes.storage.recovery.backups.incremental_file_updates import back_up
from nodes.storage.recovery.repair import RepairSources, planned
from nodes.storage.recovery.repair.salvage import Salvage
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
async def test_the_start_shrinks_the_pages_unless_a_backup_reads_them(path):
    await leave_earlier_journal(path)
    with closing(sqlite3.connect(path)) as backup:
        backup.execute("SELECT 1 FROM messages").fetchall()
        await assert_whole(path)
    assert 4_096 == raw_sqlite_file_parser.stated_page_bytes(path)

    await assert_whole(path)
    assert 512 == raw_sqlite_file_parser.stated_page_bytes(path)


@pytest.mark.slow
async def test_a_rebuilt_journal_without_its_first_sector_still_gives_its_vector_and_rows(path):
    await leave_earlier_journal(path)
    await assert_whole(path)
    path.write_bytes(bytes(4_096) + path.read_bytes()[4_096:])

    remains = Salvage(path)
    assert {ORIGIN: len(ENTRIES)} == remains.vector
    assert len(ENTRIES) == len(list(remains.messages()))


async def test_rows_that_a_damaged_tree_has_lost_stay_for_the_repair(path):
    await leave_earlier_journal(path)
    with closing(sqlite3.connect(path)) as connection:
        (root,) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = 'messages'").fetchone()
    content = bytearray(path.read_bytes())
    content[(root - 1) * 4_096 + 4] -= 1  # the number of its children
    path.write_bytes(content)

    page_size_upgrade.shrink_pages(path)
    assert content == path.read_bytes()


@pytest.mark.slow
@pytest.mark.needs("strace")
@pytest.mark.parametrize("fault", ["signal=KILL", "error=ENOSPC"])
async def test_an_interrupted_rebuild_loses_nothing(path, fault):
    await leave_earlier_journal(path)
    program = f"import pathlib, nodes.storage.db.page_size_upgrade as r; r.shrink_pages(pathlib.Path({str(path)!r}))"
    halfway = ["strace", "-P", str(path), "-e", "trace=pwrite64", "-e", f"inject=pwrite64:{fault}:when=80+"]
    ended = subprocess.run([*halfway, sys.executable, "-c", program], cwd=ROOT, capture_output=True, check=False)

    assert ended.returncode == (-signal.SIGKILL if "KILL" in fault else 0)
    assert Path(f"{path}-journal").exists()
    async with planned(path, "test", "a:1", RepairSources([], None)) as plan:
        assert [] == plan.report.damage
    copy = path.with_name("copy.sqlite")
    for suffix in ("", "-journal"):
        shutil.copy(f"{path}{suffix}", f"{copy}{suffix}")
    saved, _ = back_up(copy, path.parent / "backup")
    assert {ORIGIN: len(ENTRIES)} == saved.vector
    await assert_whole(path)
