"""Tests of packed erasures."""

import random
import sqlite3
from contextlib import closing

import pytest

from common import ids
from common.errors import FatalError, StoreError
from common.protocol.log_message import Message
from common.protocol.replication import ERASURE, Record
from nodes.storage.db.sorted_byte_list import SortedBytes
from nodes.storage.log import tombstones
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import check_journal, commit_own
from tests.support.storage.commits import records
from tests.unit.nodes.storage.segments.journals import TINY, everything, messages, sealing

SMALL_PAGES = TINY._replace(unpacked_erasures=7, page_erasures=7)


@pytest.fixture
def path(tmp_path):
    """The path of a journal."""
    return tmp_path / "journal.sqlite"


def sql(path, statement):
    """The first column of a statement, as another program gets it."""
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        return [row[0] for row in connection.execute(statement)]


def erasures(count):
    """Erasures of new ids."""
    return [Record(0, ids.new_id(), "", term=ERASURE) for _ in range(count)]


@pytest.mark.slow
async def test_packing_changes_no_answer_and_nothing_returns(path):
    """That holds for keys, topics and repeated erasures, after a restart and a new schema, and for the manual's SQL."""
    chance, entries = random.Random(1), [Message(ids.new_id(), str(number)) for number in range(60)]
    stored = [records([entry], chance.choice(["", "web"]), keyed=chance.random() < 0.5)[0] for entry in entries]
    all_ids, keys = [record.id for record in stored], [record.key for record in stored if record.key]

    async def answers(journal):
        return (
            [await journal.load(part.origin, *bounds) for part in parts for bounds in ((0, part.upto), (3, 11))],
            [await journal.removals(after) for after in ("", *all_ids[::7])],
            [await journal.plan_erasure(*all_ids, topics=topics) for topics in (None, ("web",))],
            await journal.engine.in_background(lambda log: tombstones.between(log, erased[2], erased[-3])),
            await journal.find_keys(keys),
            (len(journal.erased), sorted(journal.erased), journal.maintenance.unannounced),
            [key in journal.erased for key in (*all_ids, "", "0 no id", erased[0][:8], erased[0].upper())],
            sql(path, "SELECT id FROM erasures ORDER BY id"),
        )

    with sealing(path, SMALL_PAGES) as journal:
        await commit_own(journal, stored[:30])
        await journal.engine.sealer.seal_all()
        await commit_own(journal, stored[30:])
        parts = [await commit_own(journal, await journal.plan_erasure(*chance.sample(all_ids, 19))) for _ in range(3)]
        erased = sorted(journal.erased)
        expected = await answers(journal)
        await journal.engine.compactor.packer.pack()
        await journal.engine.compactor.settle()
        assert expected == await answers(journal)
        assert len(sql(path, "SELECT id FROM erased_keys UNION SELECT id FROM keys")) < 7
        await check_journal(journal)
    sql(path, "DROP INDEX erasures_by_id")
    sql(path, "DELETE FROM checksums WHERE name = 'definition of erasures_by_id'")
    with sealing(path, SMALL_PAGES._replace(block_rows=1)) as journal:
        assert expected == await answers(journal)
        for record in (record for record in stored if record.id in erased):
            await commit_own(journal, [record._replace(key=None)])
            await commit_own(journal, [record._replace(id=ids.new_id()) if record.key else record])
        assert sorted({*all_ids} - {*erased}) == [message.id for message in await everything(journal)]
        await check_journal(journal)


@pytest.mark.slow
async def test_an_old_record_that_becomes_an_erasure_is_sent_in_its_place(path):
    """Its page overlaps an earlier one."""
    twins = records(messages(2), keyed=True)
    with sealing(path, TINY._replace(unpacked_erasures=2, page_erasures=2)) as journal:
        part = await commit_own(journal, [twins[0], *erasures(2), twins[1], *erasures(2)])
        await journal.engine.compactor.packer.pack()
        planned = await journal.plan_erasure(*(twin.id for twin in twins))
        await commit_own(journal, [erasure._replace(id=ids.following(erasure.id)) for erasure in planned])
        await journal.engine.compactor.packer.pack()

        assert 4 == journal.engine.segments.erasures.pages
        for after in range(6):
            loaded = (await journal.load(part.origin, after, 6)).records
            assert [(old.id, ERASURE) for old in part.records[after:]] == [(new.id, new.term) for new in loaded]


@pytest.mark.slow
async def test_the_file_shrinks_to_about_the_ids_once_erasures_are_many(path):
    """The reported size is that in the file."""
    with sealing(path, SegmentLimits()) as journal:
        await journal.maintenance.scrub()
        empty = await journal.size()
        for count, stored_format, each_bytes in ((9_999, "4", 100), (1, "8", 17)):
            await commit_own(journal, erasures(count))
            await journal.engine.compactor.packer.pack()
            await journal.maintenance.scrub()
            size = await journal.size()
            assert [stored_format] == sql(path, "SELECT value FROM meta WHERE name = 'format'")
            assert [size.erasure_bytes, size.bytes - empty.bytes] == pytest.approx([10_000 * each_bytes] * 2, rel=0.15)


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE erasure_pages SET ids = zeroblob(length(ids))",
        "UPDATE erasure_pages SET upto = upto - 1",
        "DELETE FROM erasure_pages WHERE number = 2",
        "UPDATE meta SET value = 1 WHERE name = 'erasure_pages'",
    ],
)
async def test_a_damaged_page_is_never_used(path, tmp_path, damage):
    """It would erase other messages, or let erased ones return."""
    with sealing(path, SMALL_PAGES) as journal:
        await commit_own(journal, erasures(14))
        await journal.engine.compactor.packer.pack()
    sql(path, damage)

    with pytest.raises(StoreError, match="damaged"):
        incremental_file_updates.back_up(path, tmp_path / "backup")
    with pytest.raises(FatalError, match="damaged"), sealing(path):
        pass


def test_sorted_bytes_agree_with_a_list():
    """Few distinct bytes give matches across entries and across chunks."""
    chance, stored, model = random.Random(0), SortedBytes(5), []
    for count in (0, 1, 500, 3, 200, 1, 900):
        stored.add(new := [bytes(chance.choices(range(4), k=5)) for _ in range(count)])
        model = sorted(model + new)
        for prefix in (bytes(chance.choices(range(5), k=chance.randint(1, 4))) for _ in range(30)):
            assert [entry for entry in model if entry >= prefix] == list(stored.since(prefix))
            assert [entry[len(prefix) :] for entry in model if entry.startswith(prefix)] == stored.suffixes(prefix)
