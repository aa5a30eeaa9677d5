"""Erasures outlive their journal, and whoever saves them learns if some may be missing."""

import pytest

from nodes.storage.recovery import preserving_erasures, wiping
from tests.support.nodes.journals import execute
from tests.unit.nodes.storage.recovery.journals import A, B, C, D, E, erasure, on_disk
from tests.unit.nodes.storage.segments.journals import everything
from tests.unit.nodes.storage.tiers import holding, sent


async def wipe_after_erasing(data, *erased):
    path = await on_disk(data, sent(11, E, *map(erasure, erased)))
    assert wiping.keep_erasures(path)
    wiping.remove(path)


def kept_ids(data, **options):
    return sorted(record.id for record in preserving_erasures.read(data, **options))


@pytest.mark.parametrize(("later", "kept"), [([], [A, B]), ([A], [A, A, B]), ([A, B], [A, B]), ([A, B, C], [A, B, C])])
async def test_an_earlier_file_is_deleted_only_if_the_new_one_has_all_of_its_erasures(tmp_path, later, kept):
    await wipe_after_erasing(tmp_path, A, B)
    await wipe_after_erasing(tmp_path, *later)

    assert [message.id for message in kept] == kept_ids(tmp_path)
    assert all(map(preserving_erasures.is_intact, preserving_erasures.files(tmp_path)))


async def test_damaged_and_ignored_files_stay_and_hide_no_other(tmp_path):
    await wipe_after_erasing(tmp_path, A)
    (first,) = preserving_erasures.files(tmp_path)
    for name, content in {"0": b"", "00": b"rot", "z": first.read_bytes()[:-4]}.items():
        first.with_name(f"{name}.jsonl.gz").write_bytes(content)
    await wipe_after_erasing(tmp_path, B)

    assert [False, False, False, True, True] == sorted(
        map(preserving_erasures.is_intact, preserving_erasures.files(tmp_path))
    )
    assert [A.id, B.id] == kept_ids(tmp_path)
    assert [B.id] == kept_ids(tmp_path, ignoring=[first.name])


async def test_a_damaged_journal_gives_its_readable_erasures_and_reports_the_doubt(tmp_path):
    path = await on_disk(tmp_path, sent(11, erasure(A)))
    execute(path, "UPDATE checksums SET value = value + 1 WHERE name = 'erasures'")

    assert not preserving_erasures.save(path)
    assert [A.id] == kept_ids(tmp_path)


@pytest.mark.parametrize("content", [b"", b"not a database"])
def test_a_missing_journal_had_no_erasures_but_an_unreadable_one_may_have(tmp_path, content):
    path = tmp_path / "node.sqlite"
    assert preserving_erasures.save(path)
    path.write_bytes(content)
    assert not preserving_erasures.save(path)


async def test_each_lacking_erasure_is_applied_once_across_pages(monkeypatch):
    monkeypatch.setattr(preserving_erasures, "PAGE_MESSAGES", 2)
    journal = await holding("rows", sent(11, A, B, C, D, E), sent(12, erasure(A)))
    await preserving_erasures.apply(journal.engine, map(erasure, [A, B, B, C, D]))

    assert [E] == await everything(journal)
    assert [1, 3, 5] == sorted(journal.tables.vector.values())
