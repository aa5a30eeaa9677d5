"""The conditions under which a node refuses to delete a segment file, or the rows that it has sealed."""

import asyncio
import errno
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import StoreError
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.writer import ChangedError
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.maintenance.compaction.file_replacement import Replacement
from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.segments import catalog
from nodes.storage.write.retention import record_of
from tests.support.storage.file_guards import file_of, flipped, keeps, listed
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import erase, everything, messages
from tests.unit.nodes.storage.tiers import holding, in_each_tier, sent

ALL = A, B, C, D, E = messages(5)


# Unlisted files


@pytest.mark.parametrize("index", range(len(ALL)))
@in_virtual_time
async def test_a_stray_stays_until_the_log_has_every_message_of_every_batch_and_origin(index, monkeypatch):
    monkeypatch.setattr(safe_to_delete_check, "BATCH_MESSAGES", 2)
    stray = await file_of(sent(11, A, C, D), sent(12, B, E))
    journal = await holding("rows", sent(13, *ALL[:index], *ALL[index + 1 :]))
    assert await keeps(journal, *stray)
    assert await keeps(journal, *stray), "it also stays while its next check is not due"
    assert 1 == len(journal.repairs.strays)

    await journal.commit([sent(14, ALL[index])], None)
    await asyncio.sleep(safe_to_delete_check.RECHECK_S + 1)
    assert not await keeps(journal, *stray)
    assert [] == journal.repairs.strays


@pytest.mark.parametrize(
    ("cutoff", "stays"),
    [
        pytest.param((12, 2, C.id), False, id="all have expired"),
        pytest.param((12, 1, C.id), True, id="a later record"),
        pytest.param((12, 2, B.id), True, id="a later id"),
        pytest.param((11, 2, C.id), True, id="another origin"),
        pytest.param((12, 2, C.id, "app"), True, id="another topic"),
    ],
)
async def test_a_stray_stays_unless_a_cutoff_covers_what_the_log_lacks(cutoff, stays):
    journal = await holding("rows", sent(11, A), sent(13, record_of(0, *cutoff)))
    assert stays == await keeps(journal, *await file_of(sent(11, A), sent(12, B, C)))


async def test_an_erasure_accounts_only_for_its_own_message():
    journal = await holding("rows", sent(11, A))
    await erase(journal, [A])
    assert await keeps(journal, *await file_of(sent(11, A, B)))
    assert not await keeps(journal, *await file_of(sent(11, A)))


@pytest.mark.parametrize("damaged", [None, 0, 1, 2])
async def test_a_stray_stays_if_any_file_with_its_messages_has_unnoticed_damage(damaged, monkeypatch):
    monkeypatch.setattr(safe_to_delete_check, "BATCH_MESSAGES", 2)
    journal = await holding("files", sent(11, A), sent(12, B), sent(13, C))
    files = journal.tables.folder.files
    assert [A, B, C] == await everything(journal)  # The caches now have all ids.
    if damaged is not None:
        name = sorted(files)[damaged]
        files[name] = flipped(files[name])

    assert (damaged is not None) == await keeps(journal, *await file_of(sent(11, A, B, C)))


@pytest.mark.parametrize("fault", ["", "flipped bit", "empty", "no segment", "read error", "journal error"])
async def test_a_stray_stays_if_it_cannot_be_compared_with_the_log(fault, monkeypatch):
    journal = await holding("rows", sent(11, A))
    name, data = await file_of(sent(11, A))
    match fault:
        case "flipped bit":
            data = flipped(data)
        case "empty":
            data = b""
        case "no segment":
            data = b"This is not a Parquet file."
            name = f"1-{catalog.hash_of(data)}.parquet"
        case "read error":
            journal.tables.folder.read_if_exists = Mock(side_effect=OSError(errno.EIO, "I/O error"))
        case "journal error":
            monkeypatch.setattr(safe_to_delete_check, "lacking", Mock(side_effect=StoreError("the bucket is away")))

    assert bool(fault) == await keeps(journal, name, data)


@pytest.mark.parametrize("subfolder", ["", "history/"])
@pytest.mark.parametrize(("origin", "after"), [(11, 1), (12, 0)])
async def test_one_record_of_any_stray_proves_that_the_database_is_older(subfolder, origin, after):
    journal = await holding("rows", sent(11, A))
    journal.tables.folder.write("0-0.parquet", b"damaged")
    journal.tables.folder.write(*await file_of(sent(11, A)))
    assert "" == await journal.repairs.newer_file()

    name, data = await file_of(sent(11, A), sent(origin, B, after=after))
    journal.tables.folder.write(subfolder + name, data)
    assert subfolder + name == await journal.repairs.newer_file()


def test_files_that_an_operator_has_named_are_no_candidates_for_deletion(tmp_path):
    own = ["1-ab.parquet", "1-ab.parquet.partial"]
    foreign = ["1-ab.parquet.bak", "old-1-ab.parquet", "2026.parquet", "1-notes.txt", "1-notes.partial"]
    for name in [*own, *foreign]:
        (tmp_path / name).touch()
        (tmp_path / f"{name}.damaged").touch()
        (tmp_path / f"{name}.damaged.bak").touch()

    assert own == sorted(Folder(tmp_path).names())
    assert own[:1] == Folder(tmp_path).damaged_names("")


# Sweeps


@pytest.mark.parametrize("job", ["sealer", "compactor", "compactor, then sealer"])
@in_virtual_time
async def test_a_sweep_waits_for_a_job_that_may_yet_list_its_new_file(job):
    engine = (await holding("rows")).engine
    lock = engine.sealer.lock if job == "sealer" else engine.compactor.lock
    await lock.acquire()
    engine.segments.write("1-ab.parquet", b"new")
    sweep = asyncio.create_task(engine.compactor.sweep())
    await asyncio.sleep(1)
    if job == "compactor, then sealer":
        await engine.sealer.lock.acquire()
        lock.release()
        lock = engine.sealer.lock
        await asyncio.sleep(1)
    assert engine.segments.folder.has("1-ab.parquet")

    lock.release()
    await sweep
    assert not engine.segments.folder.has("1-ab.parquet")


async def test_a_sweep_between_the_steps_of_a_large_merge_does_not_delete_its_result():
    journal = await holding("files", sent(11, A, B), sent(12, C, D, E))
    engine = journal.engine
    merge = Merge(await listed(journal), is_large=True)
    replacement = await Replacement.prepare(engine, engine.sealer, lambda: None, merge)
    assert not await replacement.advance(), "a large merge pauses"
    while not await replacement.advance():
        await engine.compactor.sweep()
    await engine.compactor.sweep()

    (merged,) = await listed(journal)
    assert [merged.name] == list(journal.tables.folder.files)
    assert ALL == await everything(journal)


async def test_a_file_stays_until_every_read_that_may_need_it_has_ended():
    engine = (await holding("rows")).engine
    segments = engine.segments
    segments.write("1-ab.parquet", b"replaced")

    def read(_log):
        with segments.pinned():
            segments.sweep(lambda _name: False)
        segments.sweep(lambda _name: False)
        return segments.folder.has("1-ab.parquet")

    assert await engine.in_background(read)
    await engine.compactor.sweep()
    assert not segments.folder.has("1-ab.parquet")


async def test_a_file_that_is_listed_again_while_it_waits_for_a_read_stays():
    segments = (await holding("rows")).engine.segments
    segments.write("1-ab.parquet", b"listed again")
    segments.write("2-ab.parquet", b"replaced")
    with segments.pinned():
        segments.sweep(lambda _name: False)
    segments.sweep(lambda name: name == "1-ab.parquet")

    assert ["1-ab.parquet"] == list(segments.folder.names())


# Sealing and compaction


@in_each_tier
async def test_messages_stay_where_they_are_if_their_new_file_cannot_be_written(tier, monkeypatch):
    journal = await holding(tier, sent(11, A, B))
    journal.maintenance.sealing = True
    await erase(journal, [A])
    files = set(journal.tables.folder.files)
    with monkeypatch.context() as patch:
        patch.setattr(journal.tables.folder, "write", Mock(side_effect=OSError(errno.ENOSPC, "the disk is full")))
        with pytest.raises(StoreError):
            await journal.maintenance.compact()
    await journal.engine.compactor.sweep()
    assert files == set(journal.tables.folder.files)
    assert [B] == await everything(journal)

    await journal.maintenance.compact()
    assert files != set(journal.tables.folder.files)
    assert [B] == await everything(journal)


@pytest.mark.parametrize("change", ["", "key = 'key'", "origin = 0", "sequence = 9", "term = 9"])
async def test_sealed_rows_stay_if_any_of_their_columns_has_changed_since_they_were_read(change):
    journal = await holding("rows", sent(11, A, B, C))
    _, step = await journal.engine.in_background(lambda log: messages_still_in_sqlite.read(log, "", 0, 2))
    if change:
        journal.tables.connection.execute(f"UPDATE messages SET {change} WHERE sequence = 2")  # noqa: S608
    await journal.engine.in_transaction(lambda log: log.release_rows(step))

    assert ([A, B, C] if change else [C]) == journal.tables.messages


async def test_a_change_of_the_last_input_stops_a_replacement():
    journal = await holding("blocks", sent(11, A, B), sent(12, C, D))
    first, last = await listed(journal)
    await erase(journal, [D])

    assert not await journal.engine.in_transaction(lambda log: log.release_blocks([first, last]))
    for outdated in (last, last.hiding([0])):  # The second has the present number of messages.
        with pytest.raises(ChangedError):
            await journal.engine.in_transaction(lambda log, old=outdated: log.require_unchanged([first, old]))
    assert await journal.engine.in_transaction(lambda log: log.release_blocks([first]))


@pytest.mark.parametrize("tier", ["blocks", "files"])
async def test_only_a_segment_without_any_message_is_dropped_unread(tier):
    journal = await holding(tier, sent(11, A, B), sent(12, C, D))
    await erase(journal, [A, B, C])
    await journal.engine.compactor.rewrite()

    assert [1] == [segment.length for segment in await listed(journal)]
    assert [D] == await everything(journal)


async def test_a_new_file_is_not_taken_for_empty_while_the_sealer_fills_it(monkeypatch):
    journal = await holding("blocks", sent(11, A, B))
    engine, transact = journal.engine, journal.engine.in_transaction

    async def transact_and_rewrite(work):
        engine.in_transaction = transact
        await transact(work)
        await engine.compactor.rewrite()

    monkeypatch.setattr(engine.compactor, "sweep", AsyncMock())  # It would wait for the sealer.
    engine.in_transaction = transact_and_rewrite
    await engine.sealer.seal_all()

    assert [False] == [segment.is_block for segment in await listed(journal)]
    assert [A, B] == await everything(journal)


@pytest.mark.parametrize("numbers", [(1, 2), (2, 3), (1, 3)])
async def test_a_damaged_file_is_replaced_only_with_every_record_from_the_peer(numbers):
    journal = await holding("files", sent(11, A, B, C))
    (name,) = journal.tables.folder.files
    journal.engine.segments.report(name, "its checksum is wrong")
    ranges = [sent(11, ALL[number - 1], after=number - 1) for number in numbers]
    with pytest.raises(StoreError, match="missing"):
        await journal.repairs.rebuild(name, [*ranges, sent(12, A, B, C)])

    await journal.repairs.rebuild(name, [sent(11, A, B, C)])
    assert [A, B, C] == await everything(journal)
