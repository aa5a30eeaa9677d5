"""Damage of any kind, in any part of the file, is found."""

import asyncio
import random
import sqlite3
from contextlib import closing

import cramjam
import pytest

from common import ids
from common.errors import FatalError, StoreError
from common.protocol.log_message import Message
from common.protocol.replication import InSyncSet, Member
from nodes.logging_node import maintenance
from nodes.storage.archive import manifest_state
from nodes.storage.archive.manifest import ArchiveManifest, Head, Slot
from nodes.storage.db import checksums
from nodes.storage.db.connections import UnusableError
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance.damage import sqlite_integrity_check
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import check_journal, commit_own, execute, expire, numbered_entries, opened, range_of
from tests.support.selection.cases import quick_only

MADE_S = 1_790_000_000  # with fixed times and ids, every run flips the same bits


@pytest.fixture(scope="module")
def intact(tmp_path_factory):
    """The bytes of a journal with rows in every table."""
    path = tmp_path_factory.mktemp("intact") / "x.sqlite"

    async def fill():
        old, plain, secret, first, twin = (Message(ids.id_at(MADE_S * 10**9, n), f"{n} needle") for n in range(5))
        ranges = [range_of([old, plain, plain]), range_of([secret], origin=12, key="secret")]
        ranges.append(range_of([first, twin._replace(msg=first.msg)], origin=13, key="twice"))
        with closing(
            SqliteJournal(path, "test", "a:1", draw=lambda known: 2**60 + len(known), clock=lambda: MADE_S)
        ) as journal:
            await journal.commit(ranges, InSyncSet(1, (Member("b:2", 12, 1, True),)))
            await commit_own(journal, await journal.plan_erasure(secret.id))
            await expire(journal, old.id)
            journal.maintenance.sealing = True
            await journal.engine.sealer.seal()
            recent = [Message(ids.id_at(MADE_S * 10**9, n), f"{n} needle") for n in (5, 6)]
            await journal.commit([range_of(recent[:1], after=3), range_of(recent[1:], origin=14, key="k")], None)
            journal.engine.sizes = SegmentLimits(block_rows=2)
            batch = [Message(ids.id_at(MADE_S * 10**9, n), f"{n} needle") for n in (7, 8)]
            await journal.commit([range_of(batch, origin=15)], None)
            manifest = ArchiveManifest(cluster="test", head=Head(1), slots=[Slot(1, None)])
            await journal.engine.in_transaction(lambda log: manifest_state.note(log, manifest))

    asyncio.run(fill())
    return path.read_bytes()


def content(path):
    """All tables, as SQL. Blocks are decompressed, because LZ4 can copy the same bytes from another offset."""
    with closing(sqlite3.connect(f"file:{path}?immutable=1", uri=True)) as connection:
        blocks = connection.execute("SELECT name, header, packed FROM blocks").fetchall()
        rows = [row for row in connection.iterdump() if not row.startswith('INSERT INTO "blocks"')]
    return rows + [repr((*block, bytes(cramjam.lz4.decompress_block(packed)))) for *block, packed in blocks]


@pytest.mark.slow
def test_a_flipped_bit_is_found_or_changes_nothing(tmp_path, intact, monkeypatch):
    """The opening checks a journal of this size as a whole."""
    monkeypatch.setattr(
        "nodes.storage.transaction_runner.START_S", 60
    )  # On a busy machine, it would leave the rest for later.
    (original := tmp_path / "intact").write_bytes(intact)
    places, missed = random.Random(400).sample(range(len(intact)), len(intact)), []
    for place in [place for place in places if intact[place]][:200]:
        damaged = bytearray(intact)
        damaged[place] ^= 1 << random.Random(place).randrange(8)
        (path := tmp_path / "damaged").write_bytes(damaged)
        try:
            with opened(path):
                pass
        except FatalError:
            continue
        finally:
            for file in tmp_path.glob("damaged*"):
                file.unlink()
        path.write_bytes(damaged)
        missed += set(content(path)) - set(content(original))

    assert [] == [row for row in missed if "sqlite_sequence" not in row]  # a higher arrival number does no harm


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE messages SET msg = CAST(x'ee' AS TEXT) || msg",
        "UPDATE messages SET fields = CAST(x'ee' AS TEXT)",
        "UPDATE messages SET msg = CAST(msg AS BLOB)",
        "UPDATE messages SET fields = x''",
        pytest.param("UPDATE messages SET term = 1 WHERE key IS NULL", marks=pytest.mark.slow),
        pytest.param("UPDATE incarnations SET upto = upto + 1", marks=pytest.mark.slow),
        "UPDATE hours SET messages = messages + 1",
        "DELETE FROM hours",
        "UPDATE sqlite_sequence SET seq = 1",
        "DROP INDEX messages_by_origin",
        "ALTER TABLE messages RENAME COLUMN msg TO msf",
        *quick_only(
            ["DELETE FROM erasures", "DELETE FROM aliases", "DELETE FROM slots"],
            [f"DELETE FROM {table}" for table in checksums.SUMMED],  # noqa: S608
        ),
    ],
)
async def test_the_check_of_a_running_node_finds_damage(tmp_path, intact, damage):
    """The journal is broken for good, and the reason quotes no message."""
    (path := tmp_path / "x.sqlite").write_bytes(intact)
    with opened(path) as journal:
        await check_journal(journal)
        execute(path, damage)
        with pytest.raises(StoreError, match=r"the journal is broken: .*threefold repair"):
            await check_journal(journal)
    assert "needle" not in journal.health.why
    with pytest.raises(FatalError, match="threefold repair"):
        opened(path)


@pytest.mark.slow
async def test_the_check_is_repeated(path, logged, monkeypatch):
    """Damage that happens after the start is found, too."""
    monkeypatch.setattr(maintenance, "CHECK_REST", 0)
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
        async with asyncio.timeout(60):
            checking = asyncio.create_task(maintenance.check(journal, pause_s=0.01))
            while not logged:
                await asyncio.sleep(0.01)
            execute(path, "UPDATE messages SET msg = 'x'")
            await checking
    assert "damaged" in journal.health.why


@pytest.mark.slow
async def test_a_read_of_invalid_utf_8_breaks_the_journal(path):
    """Otherwise the node would stay listed, and fail every read and every joiner."""
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
        execute(path, "UPDATE messages SET msg = CAST(x'ee' AS TEXT)")
        with pytest.raises(StoreError, match=r"broken: .* damaged"):
            await journal.read("", 1)


@pytest.mark.parametrize("check", [sqlite_integrity_check.check_catalog, sqlite_integrity_check.check_structure])
@pytest.mark.parametrize("damage", ["DELETE FROM spans", "UPDATE totals SET visible_bytes = 1e12"])
def test_both_checks_find_damage_in_the_catalog_and_in_its_totals(tmp_path, intact, check, damage):
    (path := tmp_path / "x.sqlite").write_bytes(intact)
    execute(path, damage)
    with closing(sqlite3.connect(path, isolation_level=None)) as connection, pytest.raises(UnusableError):
        check(connection)
