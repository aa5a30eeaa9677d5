"""A large segment has a run for each large source, so that a question about one source reads only its share."""

import asyncio
from collections import Counter

import pyarrow.parquet as pq
import pytest

from common import ids
from common.protocol.log_message import canonical
from common.query.conditions import condition_tree
from common.query.labels.loki_labels import Label
from common.query.protocol.search import encoded_search
from common.query.records.service_and_host import DENIALS
from common.query.syntax.parser import parse
from common.query.values.text_normalisation import SERVICE_NOTE
from nodes.storage.maintenance.compaction.splitting_files_by_source import RunPlan
from nodes.storage.read import lookups
from nodes.storage.segments.arrow import merging
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import ORIGIN, range_of, search_page
from tests.support.nodes.runs import divided_sets, merge_to_the_end, strings_in
from tests.support.storage.compacted_runs import SIZES, UNEVEN, assert_whole, compacted, uneven, with_fields
from tests.support.storage.jobs import listed, seal_each
from tests.unit.nodes.storage.segments.journals import erase, files, messages, sealing
from tests.unit.nodes.storage.tiers import holding, sent


def services_in(file):
    return sorted(set(pq.ParquetFile(file).read(["field.service"])["field.service"].to_pylist()))


def run_of(path, service):
    (file,) = (file for file in files(path) if service in services_in(file))
    return file


async def arrived(journal):
    read, after = [], 0
    while after < journal.last_arrival():
        page, after = await journal.arrivals(after, journal.last_arrival())
        read += bare(page)
    return read


@pytest.mark.slow
async def test_large_sources_get_their_own_files_and_small_ones_share_one(path):
    """The runs overlap, but are not merged again."""
    with sealing(path, SIZES) as journal:
        await compacted(journal, UNEVEN)

        assert not await journal.engine.compactor.merge(eager=True)
        await assert_whole(journal, UNEVEN)
    small = ["job-127", "job-31", "job-63", "job-95"]
    assert [["checkout"], small, ["mail"], ["proxy"]] == sorted(map(services_in, files(path)))
    assert 1 == len({file.name.partition("-")[0].partition("_set")[2] for file in files(path)})


@pytest.mark.slow
async def test_the_smallest_sources_share_a_run_if_there_are_too_many(path):
    with sealing(path, SIZES._replace(runs=3)) as journal:
        await compacted(journal, UNEVEN)

    assert ["checkout", "mail"] == services_in(run_of(path, "mail"))
    assert ["proxy"] == services_in(run_of(path, "proxy"))


@pytest.mark.slow
async def test_thousands_of_sources_give_one_file(path):
    with sealing(path, SegmentLimits(segment_rows=1_100)) as journal:
        await compacted(journal, with_fields(2_200, lambda number: {"service": f"job-{number}"}))

    (file,) = files(path)
    assert 2_200 == len(services_in(file))


@pytest.mark.slow
async def test_a_page_of_one_id_decodes_the_ids_of_one_run(path, monkeypatch):
    with sealing(path, SIZES) as journal:
        await compacted(journal, UNEVEN)
    decoded, read = set(), FileReader._verified

    def noting(reader, groups, names, **options):
        if "id" in names:
            decoded.add(reader.segment.name)
        return read(reader, groups, names, **options)

    async def page_of(message_id):
        after, before = ids.around(message_id)
        page, _ = await journal.read(after, 1, before=before)
        return bare(page)

    monkeypatch.setattr(FileReader, "_verified", noting)
    wanted = UNEVEN[60]
    with sealing(path, SIZES) as journal:
        assert [wanted] == await page_of(wanted.id)
        assert [] == await page_of(ids.following(wanted.id))
    assert {run_of(path, "checkout").name} == decoded


@pytest.mark.slow
async def test_a_search_for_one_source_decodes_only_its_run(path, monkeypatch):
    """However it names the source."""
    with sealing(path, SIZES) as journal:
        await compacted(journal, UNEVEN)
    decoded, read = set(), FileReader._verified

    def noting(reader, *arguments, **options):
        decoded.add(reader.segment.name)
        return read(reader, *arguments, **options)

    monkeypatch.setattr(FileReader, "_verified", noting)
    by_label = condition_tree.Equals(Label("service_name").subject, "checkout")
    for condition in (*map(parse, ["service=checkout", "@service=checkout", "pod=checkout-7f9c"]), by_label):
        decoded.clear()
        with sealing(path, SIZES) as journal:
            page = await search_page(journal, "", 100, search=encoded_search(condition))

        assert [message for message in UNEVEN if "checkout" in message.fields] == bare(page.entries)
        assert {run_of(path, "checkout").name} == decoded, condition


@pytest.mark.slow
async def test_a_field_moves_between_the_overflow_and_a_column(path):
    """Two services have 120 fields together. Fields that are not canonical, or repeat a name, come back exactly."""

    def wide(number):
        service = "ab"[number % 2]
        return {"service": service} | {f"{service}{k}": [k, str(k), 0.5][number % 3] for k in range(60)}

    entries = with_fields(128, wide)
    entries[4] = entries[4]._replace(fields='{"service": "a", "a1": "\\u0041"}')
    entries[71] = entries[71]._replace(fields='{"service":"b","b1":1,"b1":2}')

    def overflows():
        return [any(pq.ParquetFile(file).read(["overflow"])["overflow"].to_pylist()) for file in files(path)]

    with sealing(path, SIZES) as journal:
        await seal_each(journal, [entries])
        assert [True, True] == overflows()
        await journal.engine.compactor.compact()
        assert [False, False] == overflows()
        await assert_whole(journal, entries)

        late = [message._replace(id=message.id[:-3] + "fff") for message in entries[::2]]
        await journal.commit([range_of(late, after=len(entries))], None)
        await journal.engine.sealer.seal_all()
        journal.engine.sizes = SIZES._replace(large_parts=1)  # so that they do not fit into a set
        await journal.engine.compactor.merge(eager=True)
        assert [True, True, True] == overflows()
        await assert_whole(journal, sorted(entries + late))


@pytest.mark.slow
async def test_an_erasure_rewrites_one_run_which_stays_in_its_set(path):
    with sealing(path, SIZES) as journal:
        await compacted(journal, UNEVEN)
        before, run = set(files(path)), run_of(path, "checkout")
        await erase(journal, [UNEVEN[28]])
        await journal.engine.compactor.compact()

        assert {run} == before - set(files(path))
        assert 1 == len({segment.run_set for segment in await listed(journal)})
        assert not any("<28>" in strings_in(file.read_bytes()) for file in files(path))
        await assert_whole(journal, UNEVEN[:28] + UNEVEN[29:])


@pytest.mark.slow
async def test_a_large_segment_of_0_4_0_is_divided_in_the_background(path):
    """It is a file with more messages than a full segment, and without a set."""
    with sealing(path, SIZES._replace(segment_rows=128)) as journal:
        await compacted(journal, UNEVEN)
    with sealing(path, SIZES) as journal:
        await merge_to_the_end(journal)

        assert ["checkout"] == services_in(run_of(path, "checkout"))
        assert divided_sets(file.name for file in files(path))
        await assert_whole(journal, UNEVEN)


@pytest.mark.slow
@pytest.mark.parametrize("services", [["checkout"], ["proxy", "checkout", "mail", "job-31"]], ids=["one", "all"])
async def test_damaged_runs_are_repaired(path, services, monkeypatch):
    """Sources stay apart. A follower misses no message, although two runs may now have the same arrival number."""
    monkeypatch.setattr(lookups, "PAGE_MESSAGES", 36)
    with sealing(path, SIZES) as journal:
        await compacted(journal, UNEVEN)
        for file in [run_of(path, service) for service in services]:
            file.write_bytes(b"damaged")
        await journal.repairs.verify()
        for name in list(journal.repairs.damaged):
            await journal.repairs.rebuild(name, [range_of(UNEVEN)])
        await merge_to_the_end(journal)

        assert range_of(UNEVEN) == await journal.load(ORIGIN, 0, len(UNEVEN))
        assert ["checkout"] in map(services_in, files(path))
        assert UNEVEN == sorted(await arrived(journal))
        await assert_whole(journal, UNEVEN)


@pytest.mark.slow
async def test_late_messages_join_a_set_without_a_detour_through_normal_segments(path):
    """Those would take more space, for which a size limit removes messages."""
    late = with_fields(192, uneven)[1::3]
    on_time = [message for message in with_fields(192, uneven) if message not in late]
    with sealing(path, SIZES._replace(large_parts=3)) as journal:
        await compacted(journal, on_time)
        await journal.commit([range_of(late, origin=ORIGIN + 1)], None)
        await journal.engine.sealer.seal_all()

        assert await journal.engine.compactor.merge(eager=True)

        assert all(segment.run_set for segment in await listed(journal))
        await assert_whole(journal, with_fields(192, uneven))


def divided(counts, fields, **limits):
    """The numbers of the messages with these fields, grouped as the runs have them."""
    entries = [message._replace(fields=canonical(one)) for message, one in zip(messages(9), fields, strict=False)]
    journal = asyncio.run(holding("files", sent(11, *entries)))
    log = journal.tables.view()
    (rows,) = merging.merged_rows([log.file_reader(file) for file in log.overlapping("", "g")], SegmentLimits())
    plan = RunPlan(Counter(counts), SegmentLimits(segment_rows=160, **limits))
    numbers = {message.id: number for number, message in enumerate(entries)}
    return sorted([numbers[message_id] for message_id in run["id"].to_pylist()] for _, run in plan.divide(rows))


def test_small_sources_and_messages_without_one_share_the_last_run():
    """A note that denies a service does not hide the host."""
    fields = [{"service": "shop"}, {"service": "rare"}, {}, {SERVICE_NOTE: DENIALS[SERVICE_NOTE], "host": "h"}]
    fields += [{"host": "h"}, {"service": "shop", "host": "h"}]

    assert [[0, 5], [1, 2], [3, 4]] == divided({"shop": 10, "h": 10, "rare": 9}, fields)


@pytest.mark.parametrize(("runs", "expected"), [(3, [[0], [1, 2], [3]]), (1, [[0, 1, 2], [3]])])
def test_the_smallest_sources_are_joined_to_leave_room_for_the_run_of_the_rest(runs, expected):
    fields = [{"service": name} for name in "abcd"]

    assert expected == divided({"a": 50, "b": 20, "c": 10}, fields, runs=runs)
