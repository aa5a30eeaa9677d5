"""Parts of files that are read as one batch give the same answers as their messages do before they are sealed."""

import random

import pytest

from common import ids
from common.errors import DamagedError
from common.protocol.messages import Count
from common.query.reducers.summaries import Summary
from common.query.steps import ALL_MS
from nodes.storage.index import FIELD, MINUTE_MS, Shortcuts
from nodes.storage.segments.parquet import dictionaries
from nodes.storage.values import ABOVE_ALL
from tests.unit.nodes.query.small_logs import NOW_MS, ORIGINS, Node, message, search_of
from tests.unit.nodes.storage.segments.test_damage import flipped

SEARCHES = [
    "",
    "status=404 took>1",
    "took>=2 took<30 -pod=b",
    "took>2 OR size=*",
    "-took>2",
    "size>1 took=* @service=s*",
    "took>1 level=error",
    "(took=7 pod=a) OR took<2",
    "took=2.50",
    "absent=1 OR status=2*",
]
COUNTS = [
    {},
    {"by": ("size", "pod")},
    {"by_level": True, "of": "size"},
    {"by": ("service",), "of": "took", "bins": 4},
    {"group": ("@service", "pod", "status"), "of": "took"},
]
TABLES = [
    "stats count(), avg(took), max(took) by service",
    "stats p90(took) by pod, @host",
    "stats sum(took), min(size) by status, @level",
    "stats count() if (took>2), distinct(pod), values(size) by @service",
    "stats first(took), last(pod) by size",
    "stats sum(took) by len(pod)",
    "sort took desc | limit 3 | fields @time, pod, size, took",
]


def messages_of_file(rng, service, *, is_regular=True):
    """A third are requests, with a status and a duration. Other fields occur independently of those."""
    durations = [rng.choice([1, 1.0, "1", -3]), 2.5, rng.choice([7, "7", "slow"]), rng.randrange(40)]
    messages = []
    for row in range(90):
        fields = {"service": service, "pod": rng.choice(["a", "b", ""]), "level": rng.choice(["info", "error"])}
        if row < 60 and rng.random() < 0.5:  # The last row group has no request.
            fields |= {"status": rng.choice([200, 404, "404"]), "took": rng.choice(durations)}
        if rng.random() < 0.4:
            fields["size"] = rng.randrange(3)
        if not is_regular:
            del fields[rng.choice(list(fields))]
        messages.append(message(ms=NOW_MS + 2_000 * row + rng.randrange(2_000), **fields))
    return messages


async def batches_of(node, *fields, most_rows=10**9):
    shortcuts = Shortcuts(joined_fields=fields, joined_rows=most_rows)

    def read(snapshot):
        windows = snapshot.windows("", ABOVE_ALL, reads_all=True, shortcuts=shortcuts)
        return [batch for window in windows for batch in window.batches]

    return await node.journal.long_read(read)


async def three_files():
    node, rng = Node(indexed_rows=0, group_rows=30), random.Random(1)
    for service in ("shop", "cart", "shop"):
        await node.add_sealed(messages_of_file(rng, service))
    return node


def meaning_of(reply):
    """Equal points may be listed separately, and a sum may be split in several ways."""
    summaries = []
    for sent in reply.summaries:
        summary = Summary()
        sent.add_to(summary)
        numbers = {
            name: list(map(part.statistic, ("sum", "min", "p50", "max"))) for name, part in summary.numbers.items()
        }
        summaries.append((sent.messages, sent.values, numbers))
    return reply.steps, summaries, [(exponent, sorted(cells)) for exponent, cells in reply.histograms]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_joined_parts_have_the_answers_of_unsealed_rows(seed, monkeypatch):
    monkeypatch.setattr("nodes.query.scan.loop.THREAD_ROWS", 1)
    rng = random.Random(seed)
    files = [messages_of_file(rng, rng.choice(["shop", "cart"]), is_regular=rng.random() < 0.8) for _ in range(6)]
    sealed, plain = Node(indexed_rows=0, group_rows=30), Node()
    for messages in files:
        await sealed.add_sealed(messages)
        await plain.add(messages)
    assert any(len(batch.pieces) > 1 for batch in await batches_of(sealed, "took", "status"))
    questions = [(rng.choice(SEARCHES), rng.choice(COUNTS), table) for table in TABLES]

    async def compare():
        for search, options, stages in questions:
            count = Count(step_ms=rng.choice([ALL_MS, ALL_MS, MINUTE_MS, 50_000]), search=search_of(search), **options)
            actual, expected = await sealed.scan(count), await plain.scan(count)
            assert meaning_of(actual) == meaning_of(expected), count
            query = f"{search} | {stages}"
            actual, expected = await sealed.table(query), await plain.table(query)
            assert list(actual.rows()) == list(expected.rows()), query
            assert actual.messages == expected.messages, query
            assert actual.caveats.skipped == expected.caveats.skipped, query

    await compare()
    oldest_ms = min(ids.time_ms(messages[0].id) for messages in files)
    for node in (sealed, plain):
        await node.add(files[0][:9], ORIGINS[1])  # duplicates
        await node.remove(await node.journal.plan_erasure(*(erased.id for erased in files[1][:9])))
        await node.remove(await node.journal.plan_cutoffs(ids.last_id(oldest_ms)))
    await compare()
    await sealed.journal.engine.sealer.seal_all()
    await sealed.journal.engine.compactor.merge(eager=True)
    await compare()


async def test_a_field_that_the_search_does_not_require_keeps_its_rows():
    node = await three_files()
    table = await node.table("status=404 | stats count(size) by pod")
    by_part = await node.table("status=404 | rename pod as name | stats count(size) by name")
    assert len(list(table.rows())) == 3
    assert list(table.rows()) == list(by_part.rows())


async def test_fields_that_occur_together_are_decoded_without_their_nulls(monkeypatch):
    [batch] = await batches_of(await three_files(), "took", "status")
    statuses = batch.field("status").drop_null().to_pylist()
    monkeypatch.delattr(dictionaries.EncodedField, "cells")
    monkeypatch.delattr(type(batch), "decoded")

    assert batch.having(["took"]).field("status").to_pylist() == statuses


async def test_a_batch_has_no_more_parts_than_fit_into_its_memory():
    batches = await batches_of(await three_files(), "took", most_rows=200)
    assert [len(batch.pieces) for batch in batches] == [2, 1]


async def test_a_flipped_bit_is_reported_for_the_file_that_has_it():
    node = await three_files()
    [batch] = await batches_of(node, "took")
    reader = batch.pieces[1].reader
    [chunk] = reader.stored_chunks(FIELD + "took", [1])
    files, name = node.journal.engine.segments.folder.files, reader.segment.name
    files[name] = flipped(files[name], 8 * (files[name].index(chunk.content) + len(chunk.content) - 1))

    with pytest.raises(DamagedError, match=name):
        await node.table("took>1 | stats sum(took)")


async def test_a_ranking_counts_the_matches_in_the_files_that_it_does_not_read():
    node = Node(indexed_rows=0)
    for minute, took in enumerate([9, 3, 11]):
        await node.add_sealed(
            [message(ms=NOW_MS + minute * MINUTE_MS, took=took - row, ok=row % 2) for row in range(4)]
        )
    node.journal.scan_s = 0

    table = await node.table("ok=0 | sort took desc | limit 2 | fields took")

    assert list(table.rows()) == [["11"], ["9"]]
    assert table.messages == 6
