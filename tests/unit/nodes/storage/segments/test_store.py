"""A missing or damaged segment is reported, never shortens an answer, and can be rebuilt."""

import shutil

import pytest

from common.errors import FatalError, StoreError
from common.protocol.read_position import BEGINNING
from common.protocol.requests_and_replies import ReadSince
from nodes.query.query_engine import Scanner
from nodes.storage.log.dividing_scans import portions
from nodes.storage.segments.cache import Cache
from tests.support.nodes.journals import ORIGIN, check_journal, execute, expire, range_of
from tests.unit.nodes.storage.segments.journals import TINY, erase, everything, files, messages, sealing

ALL = messages(50)


async def fill(path, sizes=TINY):
    """A journal with all messages sealed."""
    with sealing(path, sizes) as journal:
        await journal.commit([range_of(ALL)], None)
        await journal.engine.compactor.compact()


async def test_a_missing_segment_fails_only_what_needs_it(path):
    """Other reads and new messages work, and so does everything once the file is back."""
    await fill(path)
    data = (lost := files(path)[0]).read_bytes()
    lost.unlink()
    with sealing(path) as journal:
        assert {lost.name: "it is missing"} == journal.engine.segments.damaged
        for call in (
            journal.read("", 100),
            journal.get([ALL[3].id]),
            journal.load(ORIGIN, 0, 50),
            journal.arrivals(0, 50),
            journal.lacking(ALL),
            Scanner(journal).since(ReadSince(position=BEGINNING, limit=9), {ORIGIN: 50}, []),
            journal.plan_erasure(ALL[3].id),
        ):
            with pytest.raises(StoreError, match=lost.name):
                await call
        await journal.commit([range_of(ALL[:1], origin=12), range_of(messages(51)[50:], after=50)], None)
        assert messages(51)[:-11:-1] == (await journal.read("", 10, newest_first=True)).entries

        lost.write_bytes(data)
        await check_journal(journal)
        assert messages(51) == await everything(journal)


@pytest.mark.slow
async def test_segments_are_rebuilt_from_a_peer_with_other_files(path, tmp_path):
    """Messages that either has removed stay away, and followers get nothing twice."""
    await fill(path)
    await fill(tmp_path / "peer", TINY._replace(segment_rows=33))
    with sealing(path) as journal, sealing(tmp_path / "peer") as peer:
        await erase(journal, [ALL[5]])
        await expire(journal, ALL[1].id)
        await journal.commit([range_of([ALL[7]], origin=12, key="k")], None)  # it is a row again
        await journal.engine.compactor.settle()
        await erase(peer, ALL[39:])
        last_arrival = journal.last_arrival()
        shutil.rmtree(files(path)[0].parent)
        await journal.repairs.verify()

        for name in journal.engine.segments.damaged:
            with pytest.raises(StoreError, match="missing for the repair"):
                await journal.repairs.rebuild(name, [await peer.load(ORIGIN, 0, 10)])
            await journal.repairs.rebuild(name, [await peer.load(*span) for span in await journal.repairs.spans(name)])

        await check_journal(journal)
        assert ALL[2:5] + ALL[6:39] == await everything(journal)
        assert {} == journal.engine.segments.damaged
        assert last_arrival == journal.last_arrival()


@pytest.mark.slow
async def test_an_old_sqlite_file_does_not_delete_the_files_that_replaced_its_own(path):
    """They may be the only copy of its messages."""
    await fill(path)
    old = path.read_bytes()
    with sealing(path, TINY._replace(segment_rows=50)) as journal:
        await journal.engine.compactor.compact()
    (merged,) = files(path)
    path.write_bytes(old)
    with sealing(path) as journal:
        await journal.engine.compactor.compact()
        assert 3 == len(journal.engine.segments.damaged)
        assert merged.exists()


@pytest.mark.slow
async def test_a_missing_sqlite_file_does_not_delete_the_segments(path):
    """The node refuses to start, however often it is tried."""
    await fill(path)
    path.unlink()
    for _ in range(2):
        with pytest.raises(FatalError, match="may be the only copy"), sealing(path):
            pass
    assert 3 == len(files(path))


async def test_a_damaged_row_is_not_sealed(path):
    """The segment would give it a valid checksum."""
    with sealing(path) as journal:
        await journal.commit([range_of(ALL)], None)
        execute(path, "UPDATE messages SET msg = 'x' WHERE arrival = 7")
        with pytest.raises(StoreError, match=r"broken: .* damaged"):
            await journal.engine.sealer.seal()
    assert [] == files(path)


@pytest.mark.slow
async def test_reads_and_commits_open_only_the_files_that_they_need(path):
    """So their cost does not grow with the log. A page that was read before needs no file at all."""
    await fill(path, TINY._replace(segment_rows=10))
    for file in files(path)[:2] + files(path)[3:4]:
        file.write_bytes(bytes(file.stat().st_size))

    def scan(log):
        return sum(len(batch.texts()) for portion in portions(log, ALL[21].id, ALL[28].id) for batch in portion.batches)

    with sealing(path) as journal:
        assert 6 == await journal.engine.in_background(scan)
        await journal.commit([range_of(ALL[25:26], origin=12, key="k")], None)
        newest = await journal.read("", 5, newest_first=True)
        files(path)[-1].unlink()
        assert ALL[:-6:-1] == newest.entries == (await journal.read("", 5, newest_first=True)).entries
        assert {} == journal.engine.segments.damaged


def test_a_cache_evicts_the_least_recently_used():
    """So memory does not grow with the log."""
    cache = Cache(10)
    assert [0, 1, 0, 3, 0, 5] == [cache.get(key, lambda n=n: (n, 4)) for n, key in enumerate("abacab")]
