"""`python -m tests.bench.topics`: what a large topic costs the reads of a small one, as CPU time of one journal."""

import asyncio
import gc
import math
import shutil
import sqlite3
import statistics
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import click
import msgspec
from msgspec.structs import replace

from common import ids
from common.batches import batched
from common.protocol.content import Message, canonical
from common.protocol.messages import Count, Read, ReadSince, Survey
from common.protocol.packed import Packed
from common.protocol.replication import PackedRecords
from common.protocol.search import Search
from common.query.parser import parse
from common.topics import shown_name, stored_name
from nodes.query.scanner import Scanner
from nodes.storage.db import tables
from nodes.storage.db.files import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.values import HOUR_MS, Range
from tests.bench.load.records import BATCH, RARE, generated
from tests.support.nodes.journals import range_of

SMALL, SMALL_ROWS = 10_000, 100  # messages of the small topic, and those among them that are not sealed
ROWS, BLOCKS, BLOCK_ROWS = 50_000, 200, 250  # what the large topic has unsealed in the last phase
ORIGINS = (2, 4, 6)
REPEATS = 15


@click.command()
@click.option("--journal", "source", type=click.Path(exists=True, path_type=Path), help="A stopped journal to copy.")
@click.option("--count", default=500_000, show_default=True, help="Messages of the large topic without --journal.")
@click.option("--small", default="audit", show_default=True, help="The small topic.")
@click.option("--large", default="default", show_default=True, help="The large topic.")
def main(*, source, count, small, large):
    """Print the milliseconds of each read alone, and its ratio beside the large topic."""
    with tempfile.TemporaryDirectory(prefix="threefold-topics-") as folder:
        path, cluster = Path(folder, "beside.sqlite"), "bench"
        if source:
            shutil.copy(source, path)
            shutil.copytree(segments_of(source), segments_of(path))
            with closing(sqlite3.connect(path)) as connection:
                cluster = tables.meta(connection)["cluster"]
        with (
            closing(SqliteJournal(Path(folder, "alone.sqlite"), cluster, "a:1")) as alone,
            closing(SqliteJournal(path, cluster, "a:1")) as beside,
        ):
            asyncio.run(compare(alone, beside, 0 if source else count, stored_name(small), stored_name(large)))


async def compare(alone, beside, count, small, large):
    """Fill both journals, and print the figures of each phase."""
    records = list(map(msgspec.json.decode, generated(SMALL)))
    contents = [(record.pop("log"), canonical(flat(record))) for record in records]
    for journal in (alone, beside):
        journal.maintenance.sealing, journal.scan_s = True, math.inf
    last_ms = ids.now_ms()
    first_ms = ids.time_ms(oldest[0].id) if (oldest := (await beside.read("", 1)).entries) else last_ms - 24 * HOUR_MS

    def messages(number, topic, since_ms=first_ms):
        for index in range(number):
            made_ns = (since_ms + (last_ms - since_ms) * index // number) * 10**6
            yield Message(ids.id_at(made_ns, index << 1 | (topic == small)), *contents[index % SMALL], topic=topic)

    writers, own = [Writer(alone), Writer(beside)], list(messages(SMALL, small))
    await writers[1].add(messages(count, large), BATCH, seals=True)
    for writer in writers:
        await writer.add(own[:-SMALL_ROWS], BATCH)
        await writer.journal.engine.sealer.seal_all()
        await writer.add(own[-SMALL_ROWS:], 1)
    await report(alone, beside, small, "sealed")
    await writers[1].add(messages(BLOCKS * BLOCK_ROWS, large, last_ms - 60_001), BLOCK_ROWS)
    await writers[1].add(messages(ROWS, large, last_ms - 30_011), 100)
    await report(alone, beside, small, f"with {BLOCKS} blocks and {ROWS:,} rows")


def flat(record):
    """The fields of a generated record."""
    return {name: value for name, value in record.items() if name not in ("time", "kubernetes")} | record["kubernetes"]


class Writer:
    """Commits batches to a journal, from the ORIGINS in turn."""

    def __init__(self, journal):
        self.journal, self._sequences = journal, Counter()

    async def add(self, messages, size, *, seals=False):
        """Commit batches of a size; small ones become rows. If it `seals`, that keeps pace."""
        for number, batch in enumerate(batched(messages, lambda _: 0, max_bytes=1, max_items=size), 1):
            origin = ORIGINS[number % len(ORIGINS)]
            after = self._sequences[origin]
            self._sequences[origin] += len(batch)
            if size < self.journal.engine.sizes.block_rows:
                new = range_of(batch, origin=origin, after=after)
            else:
                packed = Packed.of(*list(zip(*batch, strict=True))[:3], topic=batch[0].topic)
                new = Range(origin, after, after + len(batch), PackedRecords(after + 1, packed))
            await self.journal.commit([new], None, ORIGINS)
            if seals and number % (self.journal.engine.sizes.segment_rows // size) == 0:
                await self.journal.engine.sealer.seal_all()


async def reads(journal, topic):
    """Each read by its name; it returns the number of messages that it has found."""
    topics, vector = (topic,), await journal.engine.in_background(lambda log: log.vector)

    async def search(query, topics=topics):
        request = Read(after="", limit=100, search=Search.of(parse(query, has_topics=True)), topics=topics)
        return len((await Scanner(journal).scan(request)).entries)

    async def page():
        return len((await journal.read("", 100, newest_first=True, topics=topics)).entries)

    async def count(**more):
        return sum(
            step.messages for step in (await Scanner(journal).scan(Count(step_ms=HOUR_MS, topics=topics, **more))).steps
        )

    async def fields():
        return (await Scanner(journal).scan(Survey(topics=topics))).messages

    async def by_position():
        pages = [
            await Scanner(journal).since(request := ReadSince(position="", limit=1_000, topics=topics), vector, ORIGINS)
        ]
        while pages[-1].more:
            pages.append(await Scanner(journal).since(replace(request, position=pages[-1].next), vector, ORIGINS))
        return sum(len(page.entries) for page in pages)

    return {
        "a rare phrase": lambda: search(f'"{RARE}"'),
        "the same with @topic": lambda: search(f'@topic={shown_name(topic)} "{RARE}"', None),
        "a frequent word": lambda: search("failed"),
        "the newest page": page,
        "a count": count,
        "a count by level": lambda: count(by_level=True),
        "the fields": fields,
        "all by position": by_position,
    }


async def report(alone, beside, topic, phase):
    """Print the median CPU time of each read in both journals, which take turns."""
    click.echo(f"beside {(await beside.size()).messages - SMALL:,} messages, {phase}")
    both = await reads(alone, topic), await reads(beside, topic)
    for name in both[0]:
        gc.collect()
        gc.disable()  # a full collection takes longer than most reads
        assert 0 < await both[0][name]() == await both[1][name](), name
        times_s = [], []
        for _ in range(REPEATS):
            for side, took_s in zip(both, times_s, strict=True):
                began_s = time.process_time()
                await side[name]()
                took_s.append(time.process_time() - began_s)
        gc.enable()
        alone_s, beside_s = map(statistics.median, times_s)
        click.echo(f"  {name:22} {1_000 * alone_s:7.2f} ms alone, {beside_s / alone_s:5.2f} times that")


if __name__ == "__main__":
    main()
