"""`python -m tests.bench.large`: what a start and short reads cost in a long log, and the memory of large merges.

It works in process, on one journal for each count. The full size is `--counts 10000000,100000000`, which takes about
20 minutes the first time; `--data` keeps the journals. A log repeats one segment's texts under new ids, and is merged
as in the background. Each round opens it in a new process, so the caches are empty.
"""

import asyncio
import contextlib
import itertools
import json
import multiprocessing
import random
import resource
import statistics
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

import click
import pyarrow as pa

from common import ids
from common.protocol.search import Search
from common.query.parser import parse
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.compaction import merge_planner, rewriting
from nodes.storage.segments.parquet.columns import RECORDS, records_of
from nodes.storage.values import DEFAULT_LIMITS, HOUR_MS, RECORD_COLUMNS, Range
from tests.bench.load.prefill import realistic
from tests.support.nodes.journals import search_page

ROWS = 64_000  # of a segment
BEGIN_MS, STEP_MS = 1_780_000_000_000, 9  # 400,000 records an hour
ORIGIN = 11
LIMITS = DEFAULT_LIMITS
PLACES = 5  # that a round reads, each in another segment


@click.command()
@click.option("--data", type=click.Path(path_type=Path), help="Folder that keeps the journals for the next run.")
@click.option("--counts", default="512000,2200000", show_default=True, help="Records of each log.")
@click.option("--unmerged", default=DEFAULT_LIMITS.unmerged, show_default=True, help="Newest segments that stay.")
@click.option("--rounds", default=3, show_default=True, help="Starts of each log.")
def main(*, data, counts, unmerged, rounds):
    """Print medians of the CPU time in ms, and peak memory in MB."""
    counts = [int(count) // ROWS * ROWS for count in counts.split(",")]
    with tempfile.TemporaryDirectory() as temporary:
        paths = {count: Path(data or temporary, f"large-{count}", "journal.sqlite") for count in counts}
        for count, path in paths.items():
            if not path.exists():
                in_new_process(fill, path, count)
            click.echo(f"{count}: {json.dumps(in_new_process(merge, path, unmerged))}")
        runs = [[in_new_process(ask, paths[count], count, seed) for count in counts] for seed in range(rounds)]
    for name in runs[0][0]:
        medians = [statistics.median(run[index][name] for run in runs) for index in range(len(counts))]
        click.echo(f"{name}: {', '.join(f'{value:.1f}' for value in medians)}; ratio {medians[-1] / medians[0]:.2f}")


def in_new_process(work, *arguments):
    """The result of a coroutine function in a process of its own."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(_run, work, *arguments).result()


async def fill(path, count):
    """List full segments, as the sealer would leave them."""
    sample = list(itertools.chain.from_iterable(realistic(ROWS)))
    lists = dict(zip(RECORD_COLUMNS, zip(*sample, strict=True), strict=True))
    records = records_of(lists | {"origin": [ORIGIN] * ROWS, "arrival": range(ROWS)})
    with contextlib.closing(SqliteJournal(path, "bench", "")) as journal:
        await journal.commit([Range(ORIGIN, 0, count, ())], None)
        for start in range(0, count, ROWS):
            numbers = pa.arange(start + 1, start + ROWS + 1)
            own = {"id": pa.array(map(id_of, range(start, start + ROWS))), "sequence": numbers, "arrival": numbers}
            batch = pa.record_batch([own.get(name, records[name]) for name in RECORDS.names], schema=RECORDS)
            (new,) = rewriting.encode([batch], LIMITS, lambda: None)
            journal.engine.segments.write(new.segment.name, new.data)
            await journal.engine.in_transaction(
                partial(LogWriter.add, segment=new.segment, spans=new.spans, sums=new.sums)
            )


async def merge(path, unmerged):
    """Do the merges that are due."""
    merge_planner.UNSEEN_S = 0  # a node would find them over some minutes
    sizes, began_s = LIMITS._replace(unmerged=unmerged), time.process_time()
    with contextlib.closing(SqliteJournal(path, "bench", "", sizes=sizes)) as journal:
        while await journal.engine.compactor.merge():
            pass
        size = await journal.size()
    return {
        "segments": size.segments,
        "bytes a record": round(size.sealed_bytes / size.messages, 2),
        "CPU s of merging": round(time.process_time() - began_s, 1),
        "peak MB": _peak_mb(),
    }


async def ask(path, count, seed):
    """The cost of a start, and of reads in the older half of the log."""
    began_s = time.process_time()
    with contextlib.closing(SqliteJournal(path, "bench", "")) as journal:
        costs = {"start": [time.process_time() - began_s]}
        await journal.engine.sealer.load_pyarrow()

        async def hour(first):
            after, before = id_of(first), id_of(first + HOUR_MS // STEP_MS)
            while after is not None:
                _, after = await search_page(journal, after, 100, before=before, search=Search.of(parse("nowhere")))

        async def measure(name, read):
            began_s = time.process_time()
            await read
            costs.setdefault(name, []).append(time.process_time() - began_s)

        await measure("newest page", journal.read("", 100, newest_first=True))
        places = random.Random(seed).sample(range(0, max(count // 2 - HOUR_MS // STEP_MS, 1) + 4 * ROWS, ROWS), PLACES)
        for place in places:
            await measure("one id", journal.get([id_of(place + 100)]))
            await measure("a page by sequence", journal.load(ORIGIN, place + 30_000, count))
        await measure("one hour's search", hour(min(places)))
    return {name: 1_000 * statistics.median(times) for name, times in costs.items()} | {"peak MB": _peak_mb()}


def id_of(number):
    """The id of a record of the log."""
    return ids.id_at((BEGIN_MS + number * STEP_MS) * 1_000_000, number)


def _run(work, *arguments):
    return asyncio.run(work(*arguments))


def _peak_mb():
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss // 1_024


if __name__ == "__main__":
    main()
