"""A merge takes the kinds from the indexes of its inputs, and writes the same files as if it had derived them."""

import asyncio
import contextlib
from unittest.mock import patch

import pytest

from nodes.query.shortcuts.error_tracking import precompute_for_index, stored_format
from nodes.storage.maintenance.compaction import write_surviving_rows
from nodes.storage.maintenance.compaction.file_replacement import Replacement
from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.segments.index.stored_format import KINDS, MAGIC
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.shortcuts import START_S
from tests.support.nodes.stored_kinds import add, empty_log, stored_groups
from tests.unit.nodes.query.small_logs import message

ROWS = 40  # of each input, which are two row groups


def readers_of(log):
    def open_all(snapshot):
        return list(map(snapshot.file_reader, snapshot.overlapping("", ABOVE_ALL, newest_first=False)))

    return asyncio.run(log.journal.engine.in_background(open_all))


@contextlib.contextmanager
def counting_derivations():
    """Yield a function that returns the number of rows whose kind has been derived."""
    with patch.object(precompute_for_index, "keys_of", side_effect=precompute_for_index.keys_of) as keys_of:
        yield lambda: sum(call.args[1].true_count for call in keys_of.call_args_list)


def rows_derived_by_a_merge(log, *, is_large=False):
    """Merge all files with and without their stored kinds, and check that the results are equal, byte for byte."""
    readers = readers_of(log)
    merge = Merge([reader.segment for reader in readers], is_large=is_large)
    limits = log.journal.engine.sizes

    def merged_files(indexer):
        steps = write_surviving_rows.encode_merge(merge, readers, limits._replace(kinds=indexer), lambda: None)
        return [new.data for new in steps if new]

    with counting_derivations() as derived:
        expected = merged_files(limits.kinds._replace(read=lambda _part: None))
    assert derived() == sum(reader.segment.messages for reader in readers)
    assert all(f"{KINDS}{stored_format.CODES}".encode() in data for data in expected)

    with counting_derivations() as derived:
        assert merged_files(limits.kinds) == expected
    return derived()


@pytest.mark.parametrize("is_large", [False, True], ids=["normal", "large"])
def test_a_merge_derives_only_the_kinds_that_are_missing_or_of_other_rules(is_large):
    with empty_log() as log:
        engine = log.journal.engine
        messages = add(log, ROWS)
        with patch("nodes.storage.segments.index.message_kind_counts_hook.KINDS", "kinds 0 "):
            add(log, 7)
        with patch.object(engine, "sizes", engine.sizes._replace(kinds=None)):
            add(log, 5)
        messages += add(log, 60)
        for erased in messages[::25]:
            log.erase(erased)

        assert rows_derived_by_a_merge(log, is_large=is_large) == 7 + 5


def test_the_kinds_of_a_file_with_several_parts_are_carried_over():
    with empty_log() as log:
        engine = log.journal.engine
        engine.sizes = engine.sizes._replace(segment_rows=20)
        messages = add(log, 60)
        readers = readers_of(log)
        merge = Merge([reader.segment for reader in readers], is_large=True)
        with patch.object(
            write_surviving_rows.RunPlan, "for_files", return_value=write_surviving_rows.RunPlan.single()
        ):
            asyncio.run(replace_files(engine, merge))
        log.erase(messages[0])

        (run,) = readers_of(log)
        assert len(run.indexes) == 3
        assert rows_derived_by_a_merge(log) == 0


async def replace_files(engine, merge):
    replacement = await Replacement.prepare(engine, engine.sealer, lambda: None, merge)
    await replacement.finish()


def test_the_kind_of_an_erased_line_is_not_carried_over():
    with empty_log() as log:
        secret = message("swordfish opens it", ms=1_000 * START_S)
        log.system.store([secret])
        add(log, 10, ["fine"])
        assert "swordfish" in str(stored_groups(log))
        log.erase(secret)

        with counting_derivations() as derived:
            log.merge()

        assert derived() == 0
        assert "fine" in str(stored_groups(log))
        assert "swordfish" not in str(stored_groups(log))


@pytest.mark.sampled
@pytest.mark.parametrize("place", [stored_format.GROUPS, stored_format.CODES, "the trailer"])
def test_a_merge_replaces_a_damaged_index(place):
    with empty_log() as log:
        segments = log.journal.engine.segments
        add(log, ROWS)
        (reader,) = readers_of(log)
        name = reader.segment.name
        (part,) = reader.indexes
        add(log, ROWS)
        readers = readers_of(log)
        merge = Merge([reader.segment for reader in readers])
        with counting_derivations() as derived:
            (intact,) = write_surviving_rows.encode_merge(merge, readers, log.journal.engine.sizes, lambda: None)
        assert derived() == 0

        data = bytearray(segments.folder.files[name])
        if place == "the trailer":
            data[data.rindex(MAGIC)] ^= 1
        else:
            data[part._source.directory_start - part.entry.sections[KINDS + place].offset] ^= 1
        segments.folder.files[name] = bytes(data)
        for cache in (segments.indexes, segments.decoded):
            cache.discard_if(lambda _key: True)
        with counting_derivations() as derived:
            log.merge()

        assert derived() == ROWS
        assert [reader.segment.name for reader in readers_of(log)] == [intact.segment.name]
        assert segments.folder.files[intact.segment.name] == intact.data
        asyncio.run(log.journal.engine.compactor.sweep())
        assert not segments.damaged
