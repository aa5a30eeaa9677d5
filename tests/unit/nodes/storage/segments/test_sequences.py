"""A read by position takes the records of overlapping files in their order, through cached slots."""

import random

import pytest

from common.protocol.requests_and_replies import ReadSince
from nodes.query.query_engine import Scanner
from nodes.storage.log import records_by_origin
from nodes.storage.segments.file_reader import FileReader
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import ORIGIN, commit_own, range_of
from tests.support.storage.compacted_runs import SIZES, UNEVEN, compacted
from tests.unit.nodes.storage.segments.journals import files, messages, sealing

SHUFFLED = random.Random(1).sample(UNEVEN, len(UNEVEN))


@pytest.fixture(autouse=True)
def small_slots(monkeypatch):
    monkeypatch.setattr(records_by_origin, "SEQUENCES_PER_CHUNK", 50)
    monkeypatch.setattr(records_by_origin, "READ_AHEAD", 1)


async def consumed(journal, upto=128):
    entries, position = [], ""
    while True:
        page = await Scanner(journal).since(ReadSince(position=position, limit=30), {ORIGIN: upto}, [])
        entries += bare(page.entries)
        position = page.next
        if not page.more:
            return entries


@pytest.mark.parametrize("size_bytes", [1_000_000, pytest.param(1_000, marks=pytest.mark.slow)])
async def test_cached_slots_follow_new_records_and_removals(path, monkeypatch, size_bytes):
    monkeypatch.setattr(records_by_origin, "CHUNK_BYTES", size_bytes)
    monkeypatch.setattr(records_by_origin, "LOAD_BYTES", size_bytes)
    with sealing(path, SIZES) as journal:
        await compacted(journal, SHUFFLED)
        assert 4 == len(files(path))
        assert SHUFFLED[:70] == await consumed(journal, 70)

        expected = SHUFFLED + messages(140)[128:]
        await journal.commit([range_of(expected[128:], after=128)], None)
        assert expected == await consumed(journal, 140)
        await journal.engine.sealer.seal_all()
        assert expected == await consumed(journal, 140)

        await commit_own(journal, await journal.plan_erasure(expected.pop(60).id))
        assert expected == await consumed(journal, 140)
        await journal.engine.compactor.settle()
        assert expected == await consumed(journal, 140)


@pytest.mark.slow
async def test_pages_decode_each_record_once(path, monkeypatch):
    decoded = []
    records_in = FileReader.records_in
    with sealing(path, SIZES) as journal:
        await compacted(journal, SHUFFLED)
        monkeypatch.setattr(FileReader, "records_in", lambda file, rows: decoded.extend(rows) or records_in(file, rows))

        assert SHUFFLED == await consumed(journal)

    assert len(SHUFFLED) == len(decoded)
