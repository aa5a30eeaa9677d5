"""History is merged into large segments, which behave like the normal ones that they replace."""

import random

import duckdb
import pyarrow.parquet as pq
import pytest

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message, canonical
from nodes.replication.segment_repair import CompressedRecords
from nodes.storage.maintenance.compaction import merge_planner
from nodes.storage.maintenance.throttling import HEAVY_PAUSE_S, HEAVY_RATE, LargeMergePace
from nodes.storage.segments import catalog
from nodes.storage.segments.arrow import json_field_conversion
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.value_types import Range
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import ORIGIN, check_journal, expire, range_of, sealed_texts
from tests.support.storage.jobs import listed, seal_each
from tests.unit.nodes.storage.segments.journals import BEGIN_S, LARGE, erase, everything, files, messages, sealing

ALL = messages(220)


async def lengths(journal):
    """The rows of each file, in the order of time."""
    return [segment.length for segment in await listed(journal)]


async def fill(journal, entries=ALL[:80]):
    """Commit some messages, and merge them all."""
    await seal_each(journal, [entries])
    await journal.engine.compactor.compact()


async def merge_all(journal):
    """Do the merges of the background."""
    while await journal.engine.compactor.merge():
        pass


@pytest.mark.slow
async def test_only_history_is_merged_until_compact(path, monkeypatch):
    """The newest segments stay, and a run waits until it is full. Every message can be read after each step."""
    monkeypatch.setattr(merge_planner, "PAGE_SEGMENTS", 2)
    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:180]])
        while await journal.engine.compactor.merge():
            assert ALL[:180] == await everything(journal)
        assert [80, 20, 20, 20, 20, 20] == await lengths(journal)
        await journal.commit([range_of(ALL[180:], after=180)], None)
        await journal.engine.sealer.seal_all()
        await merge_all(journal)
        assert [80, 80, 20, 20, 20] == await lengths(journal)
        await journal.engine.compactor.compact()

        assert [80, 80, 60] == await lengths(journal)
        assert 3 == len(files(path))
        assert range_of(ALL) == await journal.load(ORIGIN, 0, 220)
        await check_journal(journal)


@pytest.mark.slow
async def test_the_search_for_merges_reads_only_around_changes(path, monkeypatch):
    """And nothing at all while nothing changes."""
    monkeypatch.setattr(merge_planner, "MARGIN", 2)
    with sealing(path, LARGE._replace(large_parts=1)) as journal:
        await seal_each(journal, [ALL[:200]])
        await merge_all(journal)
        seen, select = set(), catalog._select
        monkeypatch.setattr(catalog, "_select", lambda *query: (seen.add(one.name) or one for one in select(*query)))
        assert await journal.engine.compactor.merge() is False
        assert set() == seen
        await journal.commit([range_of(ALL[200:], after=200)], None)
        await journal.engine.sealer.seal_all()
        seen.clear()

        assert not await journal.engine.compactor.merge()
        assert 0 < len(seen) <= 6


@pytest.mark.slow
@pytest.mark.parametrize("off_s", [-3_600 * 5, 3_600 * 5])
async def test_stragglers_widen_no_large_segment(path, off_s):
    """Reads of their time would have to open it."""
    strays = [Message(ids.id_at((BEGIN_S + off_s) * 10**9, n), "stray") for n in range(2)]
    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:60], strays])
        await journal.engine.compactor.compact()
        assert [2, 60] == sorted(await lengths(journal))


@pytest.mark.slow
async def test_a_large_file_is_plain_parquet(path):
    """Its sources have different fields, keys and origins. DuckDB reads it."""
    entries = [one._replace(fields=canonical({f"f{n // 30}": n, "all": "x"})) for n, one in enumerate(ALL[:80])]
    with sealing(path, LARGE) as journal:
        await journal.commit([range_of(entries[:79:2]), range_of(entries[1:79:2], origin=12)], None)
        await journal.commit([range_of(entries[79:], origin=13, key="k")], None)
        await journal.engine.compactor.compact()
        assert entries == await everything(journal)
        assert range_of(entries[1:79:2][17:], origin=12, after=17) == await journal.load(12, 17, 39)
    (file,) = files(path)

    query = 'SELECT count(*), count("field.f2"), max("field.f1"), count(key) FROM read_parquet(?)'
    assert (80, 20, "59", 1) == duckdb.execute(query, [str(file)]).fetchone()


@pytest.mark.slow
async def test_short_reads_decode_one_part(path, monkeypatch):
    """By id, by time and by sequence."""
    with sealing(path, LARGE) as journal:
        await fill(journal)
    groups, read = set(), FileReader._verified
    monkeypatch.setattr(
        FileReader, "_verified", lambda self, some, names: groups.update(some) or read(self, some, names)
    )
    with sealing(path, LARGE) as journal:
        assert [ALL[45]] == bare(await journal.get([ALL[45].id]))
        assert ALL[42:45] == bare((await journal.read(ALL[41].id, 3)).entries)
        assert range_of(ALL[50:55], after=50) == await journal.load(ORIGIN, 50, 55)
        assert {4, 5} == groups
        assert ALL[:80] == bare(await journal.get([one.id for one in ALL]))


@pytest.mark.slow
async def test_a_large_merge_parses_no_json(path, monkeypatch):
    """That was most of its time."""
    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:80]])
        monkeypatch.delattr(json_field_conversion, "split")
        await journal.engine.compactor.merge(eager=True)

        assert [80] == await lengths(journal)
        assert ALL[:80] == await everything(journal)


@pytest.mark.slow
async def test_an_erasure_leaves_a_large_segment_large(path):
    """Not even the name of the erased message's field stays."""
    secret = ALL[0]._replace(fields=canonical({"secret": 1}))
    with sealing(path, LARGE) as journal:
        await fill(journal, [secret, *ALL[1:80]])
        await erase(journal, [secret])
        await journal.engine.compactor.rewrite()

        assert [79] == await lengths(journal)
        assert ALL[1:80] == await everything(journal)
        assert b"secret" not in files(path)[0].read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("steps", [1, 4, 6])
async def test_an_erasure_need_not_wait_for_a_large_merge(path, steps):
    """The merge has perhaps copied the message already, and must not bring it back."""
    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:120]])
        for _ in range(steps):
            assert await journal.engine.compactor.merge()
        await erase(journal, [ALL[3]])
        await journal.engine.compactor.rewrite()
        assert "<3>" not in sealed_texts(path)
        assert 6 == len(files(path))
        await merge_all(journal)

        assert [79, 20, 20] == await lengths(journal)
        assert ALL[:3] + ALL[4:120] == await everything(journal)
        await check_journal(journal)


@pytest.mark.slow
@pytest.mark.parametrize("eager", [False, True])
async def test_a_trickle_of_erasures_does_not_keep_a_large_merge_from_ending(path, eager):
    """One is given up at most."""
    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:120]])
        for message in ALL[:3]:
            await journal.engine.compactor.merge(eager=eager)
            await erase(journal, [message])

        assert max(await lengths(journal)) > 70
        assert ALL[3:120] == await everything(journal)


@pytest.mark.slow
async def test_a_compaction_leaves_what_arrives_meanwhile(path, monkeypatch):
    """Here a segment is sealed after each of its merges."""
    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:40]])
        merge, starts = journal.engine.compactor.merge, iter(range(40, 160, 5))

        async def merge_then_seal(**options):
            has_merged, start = await merge(**options), next(starts)
            await journal.commit([range_of(ALL[start : start + 5], after=start)], None)
            await journal.engine.sealer.seal_all()
            return has_merged

        monkeypatch.setattr(journal.engine.compactor, "merge", merge_then_seal)
        await journal.engine.compactor.compact()

        assert [40, 5, 5] == await lengths(journal)


@pytest.mark.slow
async def test_retention_divides_the_oldest_large_segment_once(path):
    """From then on it rewrites and deletes short pieces."""
    with sealing(path, LARGE) as journal:
        await fill(journal, ALL[:160])
        assert 25 == await expire(journal, ALL[24].id)
        await journal.engine.compactor.rewrite()
        await merge_all(journal)
        assert [11, 11, 11, 11, 11, 80] == await lengths(journal)
        assert ALL[25:160] == await everything(journal)
        await check_journal(journal)


@pytest.mark.slow
async def test_a_large_segment_is_rebuilt_from_a_peer(path, tmp_path):
    """It is large again, and keeps its range of arrival numbers."""
    with sealing(path, LARGE) as journal, sealing(tmp_path / "peer") as peer:
        for one in (journal, peer):
            await fill(one, random.Random(0).sample(ALL[:80], 80))
        await erase(journal, [ALL[5]])
        (file,) = files(path)
        arrivals = set(pq.read_table(file)["arrival"].to_pylist())
        file.unlink()
        await journal.repairs.verify()
        pages = [await peer.load(ORIGIN, after, after + 10) for after in range(0, 80, 10)]
        pages = [Range(ORIGIN, page.after, page.upto, CompressedRecords(page.records)) for page in pages]
        await journal.repairs.rebuild(file.name, pages)

        assert [79] == await lengths(journal)
        assert ALL[:5] + ALL[6:80] == await everything(journal)
        assert arrivals - {1} == set(pq.read_table(*files(path))["arrival"].to_pylist())
        await check_journal(journal)


@pytest.mark.slow
async def test_a_large_merge_that_fails_is_not_repeated_at_once(path):
    """Each attempt takes seconds of CPU time."""

    def full(*_arguments):
        raise StoreError("the disk is full")

    with sealing(path, LARGE) as journal:
        await seal_each(journal, [ALL[:120]])
        journal.engine.segments.write = full
        with pytest.raises(StoreError, match="full"):
            await merge_all(journal)
        assert await journal.engine.compactor.merge() is False
        assert ALL[:120] == await everything(journal)


def test_a_large_merge_yields_to_heavy_ingestion():
    """But it advances even under an endless load."""
    now_s, rate = 0, 2 * HEAVY_RATE
    pace, allowed = LargeMergePace(lambda: min(now_s, 25) * rate, lambda: now_s), []
    for now_s in range(28):
        allowed += [now_s] if pace.allows(1) else []
    assert [*range(0, 25, int(HEAVY_PAUSE_S)), 26, 27] == allowed
