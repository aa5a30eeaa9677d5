"""Parts of files that are read as one batch give the answers of the plain engine."""

import random

import pytest

from common.errors import DamagedError
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.summary_requests import Count
from common.query.reducers.counts_by_value import Summary
from nodes.query import shortcut_hooks
from nodes.storage.arrow_batch_exports import JoinedBatch
from nodes.storage.search_index_exports import FIELD, MINUTE_MS
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.shortcuts import switched_off
from tests.support.storage.damage import flipped
from tests.unit.nodes.query.small_logs import NOW_MS, Node, message, search_of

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
    "took>1 @record(status) >= 400",
]
COUNTS = [
    {},
    {"by": ("size", "pod")},
    {"group": ("@level", "took")},
    {"by_level": True, "of": "size"},
    {"by": ("service",), "of": "took", "bins": 4},
    {"group": ("@service", "pod", "status"), "of": "took"},
    {"by": ("@record(status)", "pod"), "of": "took"},
]
TABLES = [
    "stats count(), avg(took), max(took) by service",
    "stats p90(took) by pod, @host",
    "stats sum(took), min(size) by status, @level",
    "stats count() if (took>2), distinct(pod), values(size) by @service",
    "stats first(took), last(pod) by size",
    "stats sum(took) by len(pod)",
    "stats sum(took), max(@record(status)) by @record(status), @record(release)",
    "stats count(size), max(absent) by pod",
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


async def large_segment(rng):
    """A node with two runs of two parts each, and those parts."""
    node = Node(indexed_rows=0, group_rows=15, segment_rows=90, unmerged=0)
    for service in ("shop", "cart", "shop", "cart"):
        await node.add_sealed(messages_of_file(rng, service, is_regular=rng.random() < 0.8))
    await node.journal.engine.compactor.compact()

    def read(snapshot):
        return [batch for portion in snapshot.portions("", ABOVE_ALL, reads_all=True) for batch in portion.batches]

    return node, await node.journal.long_read(read)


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
async def test_joined_parts_change_no_answer(seed):
    rng = random.Random(seed)
    node, _ = await large_segment(rng)

    async def answers(count, query):
        table = await node.table(query)
        return meaning_of(await node.scan(count)), list(table.rows()), table.messages, table.caveats.skipped

    shortcut_hooks.taken.clear()
    for search in SEARCHES:
        step_ms = rng.choice([ALL_MS, ALL_MS, MINUTE_MS, 50_000])
        count = Count(step_ms=step_ms, search=search_of(search), **rng.choice(COUNTS))
        query = f"{search} | {rng.choice(TABLES)}"
        with switched_off(shortcut_hooks.ALL):
            expected = await answers(count, query)
        with switched_off("cubes"):
            assert await answers(count, query) == expected, (count, query)
            assert await answers(count, query) == expected, f"{count} or {query} is wrong when it is asked again"
    assert shortcut_hooks.taken["joined_parts"] > len(SEARCHES)


async def test_a_flipped_bit_is_reported_for_the_file_that_has_it():
    node, parts = await large_segment(random.Random(1))
    reader = parts[-1].reader
    [chunk] = reader.stored_chunks(FIELD + "took", [1])
    files, name = node.journal.engine.segments.folder.files, reader.segment.name
    files[name] = flipped(files[name], 8 * (files[name].index(chunk.content) + len(chunk.content) - 1))

    with pytest.raises(DamagedError, match=name):
        await node.table("took>1 | stats sum(took)")


async def test_a_joined_column_leaves_the_cache_with_any_of_its_files():
    node, parts = await large_segment(random.Random(1))
    segments = node.journal.engine.segments
    JoinedBatch(parts, ["took"]).field("took")
    assert segments.columns.size_bytes

    last = parts[-1].reader.segment.name
    assert last != parts[0].reader.segment.name
    segments.queue_for_sweep([last])
    segments.sweep(lambda name: name != last)

    assert not segments.columns.size_bytes
