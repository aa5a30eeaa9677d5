"""A write that a power cut has torn is no damage: the journal opens, and has everything that was acknowledged."""

import asyncio
import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from nodes.storage.journal import SqliteJournal
from tests.support.nodes.journals import messages_in, numbered_entries, range_of

SECTOR_BYTES = 512
ENTRIES = numbered_entries(400)


def torn(before, after, chance):
    """A file in which a random part of a write has reached the disk, in any order."""
    length = chance.choice([len(after), len(after), chance.randint(len(before), len(after))])
    before = before.ljust(len(after), b"\0")
    lost_share = chance.choice([0.02, 0.5])
    sectors = (
        (before if chance.random() < lost_share else after)[start : start + SECTOR_BYTES]
        for start in range(SECTOR_BYTES, len(after), SECTOR_BYTES)
    )
    return (after[:SECTOR_BYTES] + b"".join(sectors))[:length]  # SQLite flushes a new header before any frame.


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 4))])
def test_a_journal_opens_after_each_of_several_power_cuts(tmp_path, seed):
    chance = random.Random(seed)
    acknowledged = []

    async def write_until_cut(journal, path, survivor, entries):
        stored = await messages_in(journal)
        assert [] == [entry for entry in acknowledged if entry not in stored]
        log = Path(f"{path}-wal")
        await journal.commit([range_of(entries[:3], origin=journal.opened.incarnation)], None)
        acknowledged.extend(entries[:3])
        origin = await journal.new_incarnation()
        shutil.copy(path, survivor)
        before = log.read_bytes()
        await journal.commit([range_of(entries[3 : chance.randint(4, 100)], origin=origin)], None)
        Path(f"{survivor}-wal").write_bytes(torn(before, log.read_bytes(), chance))

    for cut in range(4):
        path = tmp_path / f"{cut}.sqlite"
        with closing(SqliteJournal(path, "test", "a:1")) as journal:
            asyncio.run(write_until_cut(journal, path, tmp_path / f"{cut + 1}.sqlite", ENTRIES[100 * cut :]))
