"""Tests of the repair, on real files and a bucket in a folder. `REPAIR_SEEDS=500` tries more damage."""

import contextlib
import itertools
import os
import random
import shutil
from pathlib import Path

import pytest

from common.errors import FatalError
from common.protocol.requests_and_replies import Read
from nodes.storage.db import connections
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery import database_inspection
from nodes.storage.recovery.backups import incremental_file_updates
from tests.support.disks import flip_bit
from tests.support.nodes.journals import (
    ORIGIN,
    commit_own,
    execute,
    expire,
    messages_in,
    numbered_entries,
    range_of,
)
from tests.support.storage.archived_logs import repair, served
from tests.unit.nodes.storage.archive.nodes import objects, restored_journal


@pytest.fixture(params=[512, 4_096], ids=["new journal", "journal of 0.5.0"])
def each_page_size(request, monkeypatch):
    monkeypatch.setattr(connections, "_SETTINGS", (f"page_size = {request.param}", *connections._SETTINGS[1:]))


async def fill(host, *, archives=False):
    """Store 40 messages with a backup halfway, remove some of those, and stop. Returns the remaining ones."""
    journal = host.journal
    entries = numbered_entries(40)
    entries[3::4] = [entry._replace(topic="audit") for entry in entries[3::4]]
    await journal.commit([range_of(entries[:20])], None)
    await journal.engine.sealer.seal_all()
    await journal.request(lambda: incremental_file_updates.back_up(host.path, host.folder / "backup"))
    await journal.commit([range_of(entries[20:30], after=20)], None)
    await commit_own(journal, await journal.plan_erasure(entries[5].id))
    await expire(journal, entries[1].id)
    await journal.maintenance.compact()
    if archives:
        await host.settle()
    await journal.commit([range_of(entries[30:39], after=30), range_of(entries[39:], after=39, key="k")], None)
    host.close()
    return entries[2:5] + entries[6:]


def first_file(host):
    return min(file for file in segments_of(host.path).glob("*.parquet") if "audit" not in file.name)


def lost(report):
    return sum(loss.messages for loss in report.losses)


@pytest.mark.slow
async def test_a_backup_from_before_a_merge_brings_back_no_removed_message(node):
    host = node("a")
    kept = await fill(host)
    for file in segments_of(host.path).glob("*.parquet"):
        file.unlink()

    report = await repair(host, with_backup=True)

    assert kept[:17] + kept[27:] == await served(host)
    assert [("", 8), ("audit", 2)] == [(loss.topic, loss.messages) for loss in report.losses]


async def test_an_export_skips_a_damaged_file_and_names_it(node):
    host = node("a")
    kept = await fill(host)
    damaged = first_file(host)
    flip_bit(damaged, -20)
    host.open()

    page, (skipped,) = await host.journal.repairs.read_intact(Read(after="", limit=1_000))

    assert skipped.startswith(f"{len(kept) - len(page.entries)} messages")
    assert damaged.name in skipped


async def test_a_damaged_row_costs_one_message_and_the_others_keep_their_numbers(node):
    host = node("a")
    kept = await fill(host)
    flip_bit(host.path, host.path.read_bytes().index(b"39 text"))

    report = await repair(host)

    assert [("audit", 1)] == [(loss.topic, loss.messages) for loss in report.losses]
    assert not report.doubts
    assert kept[:-1] == await served(host)
    assert ["38 text"] == [record.msg for record in (await host.journal.load(ORIGIN, 38, 40)).records]


@pytest.mark.slow
@pytest.mark.usefixtures("each_page_size")
async def test_a_database_without_its_first_page_still_gives_its_rows(node):
    host = node("a")
    kept = await fill(host)
    host.path.write_bytes(bytes(4_096) + host.path.read_bytes()[4_096:])

    assert (await repair(host, with_backup=True)).doubts
    assert kept == await served(host)


@pytest.mark.slow
@pytest.mark.parametrize("offset", [17, 32 + 9, 32 + 24 + 2_000], ids=["header", "salt", "page"])
@pytest.mark.usefixtures("each_page_size")
async def test_commits_behind_damage_in_the_write_ahead_log_are_not_dropped(node, offset):
    host = node("a")
    entries = numbered_entries(5)
    for number, entry in enumerate(entries):
        await host.journal.commit([range_of([entry], after=number)], None)
    log = Path(f"{host.path}-wal")
    at_the_kill = {file: file.read_bytes() for file in (host.path, log)}
    host.close()
    for file, content in at_the_kill.items():
        file.write_bytes(content)
    flip_bit(log, offset)

    with pytest.raises(FatalError, match="threefold repair --data"):
        host.open()
    await repair(host)
    assert entries == await served(host)


@pytest.mark.slow
async def test_a_node_with_peers_keeps_only_what_they_lack_and_claims_nothing_else(node):
    host = node("a")
    kept = await fill(host)
    execute(host.path, "DELETE FROM hours")

    await repair(host, find_peer=lambda: lambda origin, sequence: origin != ORIGIN or sequence <= 25)

    assert kept[-15:] == await served(host)
    assert ORIGIN not in host.vector


@pytest.mark.slow
@pytest.mark.parametrize("local_bytes", [0, 10**9])
async def test_an_emptied_bucket_becomes_a_whole_archive_again(node, tmp_path, local_bytes):
    host = node("a", leads=True, local_bytes=local_bytes)
    kept = await fill(host, archives=True)
    shutil.rmtree(tmp_path / "bucket")

    report = await repair(host, with_backup=True, archives=True)

    expected = kept if local_bytes else kept[:17] + kept[27:]
    assert len(kept) - len(expected) == lost(report)
    assert expected == await served(host)
    await host.settle()
    assert expected == await messages_in(await restored_journal(tmp_path))
    newcomer = node("b")
    await newcomer.catch_up(host)
    await newcomer.settle()
    assert await host.head() == await newcomer.head()
    assert expected == await messages_in(newcomer.journal)


class Killed(BaseException):
    """Stands for a kill: no handler of errors catches it."""


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["database", "bucket"])
async def test_a_repair_that_ends_at_any_flush_can_be_repeated(node, tmp_path, tmp_path_factory, monkeypatch, damage):
    host = node("a", leads=True)
    kept = await fill(host, archives=True)
    if damage == "database":
        execute(host.path, "DELETE FROM hours")
    else:
        shutil.rmtree(tmp_path / "bucket")
        del kept[17:27]
    damaged = shutil.copytree(tmp_path, tmp_path_factory.mktemp("damaged") / "copy")

    def flush(_descriptor):
        if next(flushes) == last:
            raise Killed

    for last in itertools.count(1, int(os.environ.get("REPAIR_STRIDE", "6"))):  # noqa: B007 (`flush` reads it)
        flushes = itertools.count()
        with monkeypatch.context() as patch, contextlib.suppress(Killed):
            patch.setattr(os, "fsync", flush)
            await repair(host, with_backup=True, archives=True)
            break
        await repair(host, with_backup=True, archives=True)
        assert kept == await served(host)
        await host.settle()
        assert kept == await messages_in(await restored_journal(tmp_path))
        host.close()
        shutil.rmtree(tmp_path)
        shutil.copytree(damaged, tmp_path)
    assert last > 10


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("REPAIR_SEEDS", "6"))))
async def test_any_damage_costs_what_is_reported(node, tmp_path, seed):
    chance = random.Random(seed)
    archives = bool(seed % 2)
    host = node("a", leads=True, local_bytes=chance.choice([0, 10**9]))
    kept = await fill(host, archives=archives)
    others = [*sorted(segments_of(host.path).rglob("*.parquet")), *objects(tmp_path), *sorted(tmp_path.rglob("*.gz"))]
    victim = host.path if chance.random() < 0.7 else chance.choice(others)
    content = victim.read_bytes()
    offset = chance.choice([place for place, byte in enumerate(content) if byte])
    match chance.randrange(8):
        case 0:
            victim.unlink()
        case 1:
            victim.write_bytes(content[:offset])
        case 2:
            start = offset - offset % 4_096
            victim.write_bytes(content[:start] + chance.randbytes(4_096) + content[start + 4_096 :])
        case _:
            flip_bit(victim, offset, chance.randrange(8))

    report = await repair(host, with_backup=chance.random() < 0.5, archives=archives)

    assert not (await repair(host, archives=archives)).damage
    present = await served(host)
    assert set(present) <= set(kept)
    assert len(present) == len(set(present))
    if report.doubts:
        assert set(kept[:27]) <= set(present)
    else:
        assert len(kept) - len(present) == lost(report)
    if archives:
        await host.settle()
        assert present == await messages_in(await restored_journal(tmp_path))


@pytest.mark.slow
@pytest.mark.parametrize("tree", ["messages", "messages_by_topic", "topic_totals"])
async def test_a_flipped_bit_in_any_copy_of_a_topic_moves_no_message(node, tree):
    host = node("a")
    kept = await fill(host)
    with database_inspection.connected(host.path) as connection:
        (page,) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = ?", (tree,)).fetchone()
        (size,) = connection.execute("PRAGMA page_size").fetchone()
    content = host.path.read_bytes()
    start = (page - 1) * size
    if content[start] == 5:  # an interior page of a table, which names its last leaf
        start = (int.from_bytes(content[start + 8 : start + 12]) - 1) * size
    flip_bit(host.path, content.index(b"audit", start, start + size), 1)

    assert (await repair(host)).damage
    assert kept == await served(host)
