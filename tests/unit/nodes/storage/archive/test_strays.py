"""An unlisted file is deleted only with proof that it is redundant, and a repair brings back what the others have."""

import contextlib
import os
import shutil

import pytest

from common.errors import DamagedError, FatalError
from nodes.storage.archive import manifest
from nodes.storage.db.locking_and_opening import segments_of
from tests.support.disks import flip_bit
from tests.support.nodes.journals import commit_own, expire, numbered_entries, range_of
from tests.support.storage.archived_logs import repair, served
from tests.unit.nodes.storage.archive.nodes import objects
from tests.unit.nodes.storage.segments.journals import TINY

ENTRIES = numbered_entries(30)


async def seal(host, first, last):
    await host.journal.commit([range_of(ENTRIES[first:last], after=first)], None)
    await host.journal.engine.sealer.seal_all()


def files_of(host):
    return {file: file.read_bytes() for file in segments_of(host.path).rglob("*.parquet")}


def put_back(files):
    for file, content in files.items():
        file.write_bytes(content)


def database_of(host):
    """The SQLite file of a host as it is now, for `put_back`."""
    host.close()
    files = {host.path: host.path.read_bytes()}
    host.open()
    return files


async def erase(host, entry):
    await commit_own(host.journal, await host.journal.plan_erasure(entry.id))


@pytest.mark.slow
async def test_a_file_whose_messages_are_stored_erased_or_expired_is_deleted(node):
    """A crash after a rewrite leaves such a file."""
    host = node("a")
    await seal(host, 0, 10)
    earlier = files_of(host)
    await erase(host, ENTRIES[5])
    await expire(host.journal, ENTRIES[1].id)
    await host.journal.maintenance.compact()
    rewritten = files_of(host)
    put_back(earlier)
    host.open()

    await host.journal.maintenance.compact()

    assert earlier != rewritten
    assert rewritten == files_of(host)
    assert [] == host.journal.repairs.strays


async def test_segments_outlive_an_older_sqlite_file_and_a_repair_lists_them_again(node):
    host = node("a")
    await seal(host, 0, 20)
    older, first_files = database_of(host), files_of(host)
    await seal(host, 20, 30)
    host.close()
    put_back(older)
    (newer,) = files_of(host).keys() - first_files.keys()
    host.open()

    await host.journal.maintenance.compact()

    assert newer.name == await host.journal.repairs.newer_file()
    assert [str(newer)] == host.journal.repairs.strays
    host.close()
    report = await repair(host)
    assert "older than its segments" in report.damage[0]
    assert ENTRIES == await served(host)


@pytest.mark.slow
async def test_a_repair_of_an_older_sqlite_file_takes_no_erased_message_from_the_backup(node):
    host = node("a")
    await seal(host, 0, 10)
    host.close()
    shutil.copytree(host.path.parent, host.folder / "backup")
    older = database_of(host)
    await seal(host, 10, 30)
    await erase(host, ENTRIES[5])
    await host.journal.maintenance.compact()
    host.close()
    put_back(older)

    report = await repair(host, with_backup=True)

    assert ENTRIES[:5] + ENTRIES[6:] == await served(host)
    assert any("erasures" in doubt for doubt in report.doubts)


@pytest.mark.slow
async def test_a_file_that_turns_up_after_a_repair_gave_it_up_is_kept_and_taken_in(node):
    """The version vector covers its records, so only its messages can tell."""
    host = node("a")
    await seal(host, 0, 20)
    lost = files_of(host)
    await seal(host, 20, 30)
    await erase(host, ENTRIES[5])
    host.close()
    for file in lost:
        file.unlink()
    await repair(host)
    put_back(lost)
    host.open()

    await host.journal.maintenance.compact()

    assert list(map(str, lost)) == host.journal.repairs.strays
    host.close()
    await repair(host)
    assert ENTRIES[:5] + ENTRIES[6:] == await served(host)
    assert [] == host.journal.repairs.strays


@pytest.mark.slow
async def test_a_stray_stays_while_the_file_that_replaced_it_is_damaged(node):
    host = node("a")
    await seal(host, 0, 10)
    earlier = files_of(host)
    await erase(host, ENTRIES[5])
    await host.journal.maintenance.compact()
    (rewritten,) = files_of(host)
    flip_bit(rewritten, rewritten.stat().st_size // 3)
    put_back(earlier)
    host.open()

    await host.journal.maintenance.compact()

    assert list(map(str, earlier)) == host.journal.repairs.strays


async def test_a_damaged_stray_stays_until_it_is_removed_by_hand(node):
    host = node("a")
    await seal(host, 0, 10)
    stray = segments_of(host.path) / "000000000099-0123456789abcdef.parquet"
    stray.write_bytes(b"half of a segment")

    await host.journal.maintenance.compact()
    assert [str(stray)] == host.journal.repairs.strays

    stray.unlink()
    await host.journal.maintenance.compact()
    assert [] == host.journal.repairs.strays


@pytest.mark.slow
@pytest.mark.parametrize("local_bytes", [0, 10**9], ids=["in the bucket alone", "with copies"])
async def test_a_repair_continues_an_older_sqlite_file_from_the_archive(node, local_bytes):
    host = node("a", leads=True, local_bytes=local_bytes)
    await seal(host, 0, 20)
    await host.settle()
    older = database_of(host)
    await seal(host, 20, 30)
    await host.settle()
    host.close()
    put_back(older)
    files = files_of(host)
    host.open()

    await host.settle()
    await host.journal.maintenance.compact()

    assert files == files_of(host)
    host.close()
    assert "older than its" in (await repair(host, archives=True)).damage[0]
    assert ENTRIES == await served(host)


@pytest.mark.slow
async def test_a_new_log_keeps_the_objects_of_a_bucket_that_has_lost_its_manifests(node, tmp_path):
    """A repair takes their messages in. Only then are they deleted."""
    earlier = node("earlier", leads=True)
    await seal(earlier, 0, 20)
    await earlier.settle()
    earlier.close()
    shutil.rmtree(tmp_path / "bucket" / manifest.MANIFESTS)
    (stray,) = objects(tmp_path)
    damaged = stray.with_name(f"{stray.name[:14]}-0123456789abcdef.parquet")
    damaged.write_bytes(b"half of an object")
    host = node("a", leads=True)
    await commit_own(host.journal, range_of(ENTRIES[20:]).records)

    await host.settle()
    await host.settle()

    assert sorted(f"file://{file}" for file in (stray, damaged)) == host.journal.repairs.strays
    host.close()
    await repair(host, archives=True)
    assert ENTRIES == await served(host)
    assert [b"half of an object"] == [file.read_bytes() for file in host.path.parent.rglob(damaged.name)]
    await host.settle()
    await host.settle()
    assert {stray, damaged}.isdisjoint(objects(tmp_path))
    assert ENTRIES == await served(host)


@pytest.mark.slow
@pytest.mark.parametrize("has_object", [True, False])
async def test_a_damaged_copy_is_deleted_only_if_its_object_is_intact(node, tmp_path, has_object):
    """Otherwise a repair takes its intact row groups."""
    host = node("a", leads=True, local_bytes=10**9)
    await seal(host, 0, 20)
    await host.settle()
    (copy,) = files_of(host)
    flip_bit(copy, 10)
    if not has_object:
        objects(tmp_path)[0].unlink()

    await host.journal.repairs.verify()
    with contextlib.suppress(DamagedError):
        await host.settle()

    assert has_object == (not any(copy.parent.glob("*.damaged")))
    host.close()
    await repair(host, archives=True)
    assert ENTRIES[0 if has_object else TINY.group_rows : 20] == await served(host)


@pytest.mark.slow
async def test_files_that_an_operator_has_named_are_left_alone(node, tmp_path):
    host = node("a", leads=True, local_bytes=10**9)
    await seal(host, 0, 20)
    await host.settle()
    kept = [shutil.copy(file, f"{file}.bak") for file in (*files_of(host), *objects(tmp_path))]
    renamed = segments_of(host.path) / "1-0123456789abcdef.parquet.damaged"  # Only in history/ is this suffix ours.
    kept.append(shutil.copy(kept[0], renamed))
    host.open()

    await host.settle()
    await host.journal.maintenance.compact()

    assert [] == host.journal.repairs.strays
    assert all(map(os.path.exists, kept))


async def test_an_older_write_ahead_log_is_not_applied(node):
    """Its pages would overwrite the newer rows for good."""
    host = node("a")
    await host.journal.commit([range_of(ENTRIES[:5])], None)
    log = host.path.with_name(f"{host.path.name}-wal")
    older = {log: log.read_bytes()}
    await host.journal.commit([range_of(ENTRIES[5:], after=5)], None)
    host.close()
    put_back(older)
    database = host.path.read_bytes()

    with pytest.raises(FatalError, match="threefold repair"):
        host.open()

    assert database == host.path.read_bytes()
    assert not (await repair(host)).losses
    assert ENTRIES == await served(host)
