"""When segments are written, and what that does to the size and content of the files."""

import asyncio
import contextlib
import random
import sqlite3

import duckdb
import pyarrow.parquet as pq
import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.protocol.replication import ERASURE, Record
from nodes.storage.maintenance.compaction import compactor
from nodes.storage.maintenance.seal import sealer, unsealed_backlog
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import check_journal, claim_of_key, commit_own, execute, expire, range_of
from tests.support.selection.cases import quick_only
from tests.support.storage.jobs import meta, numbers_in_files, running, with_keys
from tests.support.versions import ROOT, unpack
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import BEGIN_S, TINY, everything, files, messages, sealing


async def sealed_after(journal, seconds):
    """The number of sealed messages after some time."""
    await asyncio.sleep(seconds)
    return (await journal.size()).sealed_messages


@pytest.mark.slow
@in_virtual_time
async def test_rows_are_sealed_by_size_and_after_a_pause():
    """But only while sealing is on. A full disk is reported, and sealing resumes after it."""
    with running(sizes=TINY) as journal:
        journal.maintenance.sealing = False
        await journal.commit([range_of(messages(30))], None)
        assert 0 == await sealed_after(journal, 100)
        await journal.commit([range_of(messages(45)[30:], after=30)], None)
        journal.maintenance.sealing = journal.tables.connection.full = True
        assert 0 == await sealed_after(journal, 2)
        assert "full" in journal.engine.sealer.error
        journal.tables.connection.full = False
        assert 40 == await sealed_after(journal, sealer.RETRY_S + 1)
        assert "" == journal.engine.sealer.error
        assert 45 == await sealed_after(journal, unsealed_backlog.QUIET_S)


@in_virtual_time
@pytest.mark.slow
async def test_a_quiet_log_has_few_files():
    """Each message is sealed alone, and then merged."""
    with running() as journal:
        for number, message in enumerate(messages(20)):
            await journal.commit([range_of([message], after=number)], None)
            assert number + 1 == await sealed_after(journal, 40)
        assert len(journal.tables.folder.files) <= 6
        assert messages(20) == await everything(journal)


@pytest.mark.slow
@in_virtual_time
async def test_erased_texts_leave_the_files_within_a_minute():
    """90 of 150 and then a single one, with sealing turned off meanwhile. A few expired ones follow in an hour."""
    entries, erased = messages(150), random.Random(1).sample(range(2, 150), 90)
    with running() as journal:
        await journal.commit([range_of(entries)], None)
        assert 150 == await sealed_after(journal, unsealed_backlog.QUIET_S + 2)
        journal.maintenance.sealing, kept = False, set(range(150))
        for numbers in (erased, [1]):
            await commit_own(journal, [Record(0, entries[n].id, "", term=ERASURE) for n in numbers])
            kept -= set(numbers)
            assert [entries[n] for n in sorted(kept)] == await everything(journal)
            await asyncio.sleep(60)
            assert kept == numbers_in_files(journal)
        await expire(journal, entries[0].id)
        await asyncio.sleep(compactor.EXPIRED_S)
        assert kept - {0} == numbers_in_files(journal)


@pytest.mark.slow
@pytest.mark.parametrize("as_range", [range_of, with_keys])
async def test_a_record_takes_at_most_35_bytes(path, as_range):
    """All files together, also with idempotency keys. Their claims take 15 bytes more until they expire."""
    rng, entries = random.Random(1), []
    for n in range(30_000):
        fields = {"level": rng.choice(["info", "warn"]), "service": f"web-{n // 20 % 8}", "namespace": "production"}
        fields |= {} if n % 5 else {"took_ms": rng.randrange(999) / 10, "trace_id": f"{rng.getrandbits(128):032x}"}
        text = f"Received block blk_{rng.getrandbits(40)} of size 67108864 from /10.251.73.{rng.randrange(250)}"
        entries.append(Message(ids.id_at(BEGIN_S * 10**9 + n * 86 * 10**6, n), text, canonical(fields)))
    with sealing(path, SegmentLimits()) as journal:
        empty_bytes = path.stat().st_size  # a page for each table and index
        await journal.commit([as_range(entries)], None)
        await journal.engine.compactor.compact()
        await journal.maintenance.forget_keys(BEGIN_S)
        assert journal.maintenance.key_bytes <= 15 * len(entries)
        grown_bytes = sum(file.stat().st_size for file in path.parent.rglob("*")) - empty_bytes
        assert grown_bytes <= 35 * len(entries) + journal.maintenance.key_bytes


@pytest.mark.slow
async def test_retention_by_size_counts_sealed_bytes(path):
    """It removes no more than needed, and whole files go."""
    with sealing(path) as journal:
        await journal.commit([range_of(entries := messages(100))], None)
        await journal.engine.compactor.compact()
        before = files(path)
        limit = (await journal.size()).sealed_bytes - int(2.02 * before[0].stat().st_size)
        assert 40 < await expire(journal, entries[-1].id, above_bytes=limit) <= 55
        await journal.engine.compactor.compact()
        assert before[3:] == files(path)[1:]


@pytest.mark.slow
async def test_keys_do_not_make_retention_remove_more_than_the_excess(path):
    """Keys outlive their messages, and come on top of the limit."""
    with sealing(path, SegmentLimits(segment_rows=500, large_parts=1)) as journal:
        await journal.commit([keyed := with_keys(messages(1_000))], None)
        await journal.commit([range_of(messages(5_000)[1_000:], after=1_000)], None)
        await journal.engine.compactor.compact()
        await journal.maintenance.forget_keys(BEGIN_S)
        size = await journal.size()
        limit = size.sealed_bytes * 9 // 10

        assert 0 < await expire(journal, messages(5_000)[-1].id, above_bytes=limit) <= 1_000
        assert keyed.records[0].id == (await claim_of_key(journal, keyed.records[0].key)).message_id


@pytest.mark.slow
async def test_retries_do_not_make_retention_remove_more_than_the_excess(path):
    """Their aliases take more room than the sealed messages, and come on top of the limit."""
    with sealing(path, SegmentLimits(segment_rows=500, large_parts=1)) as journal:
        await journal.commit([range_of(entries := messages(3_000))], None)
        await journal.commit([range_of(entries, after=3_000)], None)
        await journal.engine.compactor.compact()
        limit = (await journal.size()).sealed_bytes * 9 // 10

        assert 0 < await expire(journal, entries[-1].id, above_bytes=limit) <= 1_000


@pytest.mark.parametrize(
    "version", quick_only(["b5032b9-erasure"], ["db34e4d-hazelcast", "50c0d90-embedded", "b5032b9-erasure"])
)
async def test_the_journal_of_an_earlier_version_is_sealed_whole(path, version):
    """Messages and keys stay. Its format changes only then."""
    unpack(version, path)
    with contextlib.closing(sqlite3.connect(path)) as connection:
        keys = [key for (key,) in connection.execute("SELECT key FROM keys")]
    with sealing(path, SegmentLimits(), meta(path)["cluster"]) as journal:
        before, claims = await everything(journal), await journal.find_keys(keys)
        assert journal.cluster.inherited is True
        assert journal.maintenance.has_sealed is False
        assert meta(path)["format"] < "5"
        await journal.engine.compactor.compact()
        await check_journal(journal)
        sealed_claims, by_id = await journal.find_keys(keys), {message.id: message for message in before}
        assert before == await everything(journal)
        assert claims.keys() == sealed_claims.keys()
        for key, claim in claims.items():
            assert claim._replace(digest="") == sealed_claims[key]._replace(digest="")
            assert not claim.digest or sealed_claims[key].matches(by_id[claim.message_id])
        assert len(before) == (await journal.size()).sealed_messages
        assert "7" == meta(path)["format"]


@pytest.mark.parametrize("auto_vacuum", ["INCREMENTAL", "NONE"])
@pytest.mark.slow
async def test_sqlite_returns_its_space(path, auto_vacuum):
    """Also a file of the first version, which cannot shrink in steps; with texts that exceed every limit in bytes."""
    entries = [message._replace(msg="x" * 60_000) for message in messages(80)]
    with sealing(path) as journal:
        await journal.commit([range_of(entries)], None)
    execute(path, f"PRAGMA auto_vacuum = {auto_vacuum}", "VACUUM")
    with sealing(path, SegmentLimits(segment_bytes=3_500_000)) as journal:
        await journal.engine.compactor.compact()
        assert (await journal.size()).bytes < 400_000
        assert 2 == len(files(path))
        assert entries == await everything(journal)
    with sealing(path) as journal:
        await check_journal(journal)


@pytest.mark.slow
async def test_fields_of_a_broken_peer_come_back_unchanged(path):
    """Otherwise the checksums of replicas would differ."""
    odd = ["{}", "no JSON", '{"a": [1]}', '{"a":"\\ud800"}', "", '{"a":1}', '{"a":1,"a":2}']
    entries = [message._replace(fields=fields) for message, fields in zip(messages(7), odd, strict=True)]
    with sealing(path) as journal:
        await journal.commit([range_of(entries)], None)
        await journal.engine.compactor.compact()
        assert entries == await everything(journal)


async def test_duckdb_reads_the_documented_columns(tmp_path):
    """On files with different columns, all of which the document names."""
    fields = [{"service": "web", "level": "ERROR", "status": 499 + n % 2} for n in range(300)] + [{"other": 1}]
    fields[7]["coupon"] = "SPRING"
    entries = [message._replace(fields=canonical(f)) for message, f in zip(messages(301), fields, strict=True)]
    with sealing(path := tmp_path / "journal-5002.sqlite", SegmentLimits(segment_rows=300)) as journal:
        await journal.commit([range_of(entries)], None)
        await journal.engine.compactor.compact()
    document = (ROOT / "docs/internals/storage.md").read_text()

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as database:
        assert 300 == len(database.read_parquet(str(files(path)[0])).fetchall())

    assert ["field.other"] == [name for name in pq.read_schema(files(path)[1]).names if f"`{name}`" not in document]
