"""Which segments are rewritten for a search index, and which indexes are loaded ahead of a search."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.errors import DamagedError
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction import old_index_upgrades
from nodes.storage.maintenance.compaction.old_index_upgrades import RETRY_S, Preloader, UnindexedSegments
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier
from tests.support.storage.merge_plans import NO_LARGE, add, listing, names
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.entries import as_object, entry, neighbours

SIZES = NO_LARGE._replace(indexed_rows=50)
CURRENT = SimpleNamespace(preload=lambda: 10, has_tried_numbers=True)
WITHOUT_NUMBERS = SimpleNamespace(has_tried_numbers=False)
NO_INDEX, OUTDATED = None, []


@pytest.fixture
def files(monkeypatch):
    """Stands in for the files: `indexes` has those of each by name, and `opened` the names that were read."""
    files = SimpleNamespace(indexes={}, opened=[])

    def file_reader(segment):
        files.opened.append(segment.name)
        if segment.name not in files.indexes:
            raise DamagedError("it is missing")
        stored = files.indexes[segment.name]
        return SimpleNamespace(indexes=stored or [], stored_indexes=lambda: stored)

    monkeypatch.setattr(Log, "file_reader", Mock(side_effect=file_reader))
    return files


@pytest.mark.parametrize(
    ("segment", "indexes", "is_rewritten"),
    [
        pytest.param(entry(0, 9, 50), NO_INDEX, True, id="a file without an index"),
        pytest.param(entry(0, 9, 49), NO_INDEX, False, id="a short file"),
        pytest.param(entry(0, 9, 200), OUTDATED, True, id="a large file with an earlier index"),
        pytest.param(entry(0, 9), [CURRENT], False, id="a file with the present index"),
        pytest.param(entry(0, 9), [WITHOUT_NUMBERS], True, id="a file without the table of whole numbers"),
        pytest.param(as_object(entry(0, 9)), [WITHOUT_NUMBERS], False, id="an object without that table"),
        pytest.param(as_object(entry(0, 9)), NO_INDEX, True, id="an object without an index"),
        pytest.param(as_object(entry(0, 9)), OUTDATED, False, id="an object with an earlier index"),
        pytest.param(as_object(entry(0, 9, has_index=1)), NO_INDEX, False, id="an object that is known to have one"),
        pytest.param(as_object(entry(0, 9, 200)), NO_INDEX, False, id="a large object"),
    ],
)
async def test_a_segment_is_either_rewritten_for_an_index_or_never_examined_again(
    files, segment, indexes, is_rewritten
):
    files.indexes[segment.name] = indexes
    tier = Tier.OBJECT if segment.is_archived else Tier.FILE
    journal = await listing(segment, sizes=SIZES)

    assert is_rewritten == bool(await UnindexedSegments(journal.engine, tier).next())
    assert is_rewritten == any(catalog.unindexed(journal.tables.connection, tier))


@in_virtual_time
async def test_the_newest_file_comes_first_and_one_that_has_failed_is_tried_again_only_after_a_while(files):
    old, damaged, new, indexed = neighbours(100, 100, 100, 100, begin_s=10)
    journal = await listing(sizes=SIZES)
    unindexed = UnindexedSegments(journal.engine, Tier.FILE)
    assert await unindexed.next() is None
    files.indexes = {old.name: [], new.name: [], indexed.name: [CURRENT]}
    await add(journal, old, damaged, new, indexed)

    assert new.name == (await unindexed.next()).name
    assert names([old, damaged, new]) == names(catalog.unindexed(journal.tables.connection, Tier.FILE))
    assert old.name == (await unindexed.next()).name
    await asyncio.sleep(RETRY_S - 1)
    for _ in range(2):
        assert await unindexed.next() is None

    await asyncio.sleep(1)
    await unindexed.next()
    assert new.name == (await unindexed.next()).name


@pytest.mark.parametrize(("limit", "value"), [("PRELOADED_PARTS", 5), ("PRELOADED_BYTES", 20)])
async def test_the_newest_indexes_on_the_disk_are_loaded_once_and_up_to_a_limit(files, monkeypatch, limit, value):
    """An object without a copy, a damaged file and one without an index each count as one part."""
    monkeypatch.setattr(old_index_upgrades, limit, value)
    oldest, indexed, plain, damaged, remote = neighbours(*[100] * 5)
    files.indexes = {oldest.name: [CURRENT], indexed.name: [CURRENT, CURRENT], plain.name: []}
    journal = await listing(oldest, indexed, plain, damaged, as_object(remote))
    preloader = Preloader()
    for _ in range(2):
        await journal.engine.in_background(preloader.run)

    assert [damaged.name, plain.name, indexed.name] == files.opened
