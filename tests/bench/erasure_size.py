"""`python -m tests.bench.erasure_size`: what many erasures cost a journal."""

import asyncio
import multiprocessing
import random
import tempfile
import time
from contextlib import closing
from pathlib import Path

import click
import psutil

from common import ids
from common.protocol.content import canonical
from common.protocol.replication import ERASURE, Record
from common.topics import key_prefix
from nodes.storage.journal import SqliteJournal
from nodes.storage.values import Range

BATCH, QUERIES = 500, 10  # each query erases messages all over the log
BEGIN_NS = 1_700_000_000 * 10**9


@click.command()
@click.option("--count", default=1_000_000, show_default=True, help="Number of erasures.")
@click.option("--keyed", is_flag=True, help="The messages had a topic, and keys that count up.")
def main(count, keyed):
    """Commit erasures of random ids, compact the journal, and open it in a new process."""
    with tempfile.TemporaryDirectory() as folder, multiprocessing.get_context("spawn").Pool(1) as pool:
        path, began_s = Path(folder) / "journal.sqlite", time.process_time()
        asyncio.run(_fill(path, count, keyed))
        took_s, (memory_bytes, start_s) = time.process_time() - began_s, pool.apply(_open, [path])
        click.echo(f"bytes each: {path.stat().st_size / count:.1f} in the file, {memory_bytes / count:.0f} in memory")
        click.echo(f"CPU time: {took_s:.0f} s to store them, {start_s:.1f} s to open the journal")


async def _fill(path, count, keyed):
    chance = random.Random(0)

    def erasure(sequence):
        query, match = divmod(sequence, count // QUERIES)
        number = match * QUERIES + query
        record = Record(sequence, ids.id_at(BEGIN_NS + number * 10**7, chance.getrandbits(62)), "", term=ERASURE)
        if not keyed:
            return record
        key, fields = f"{key_prefix('web')}order-{number:09}", canonical({"fingerprint": chance.randbytes(1).hex()})
        return record._replace(key=key, fields=fields, topic="web")

    with closing(SqliteJournal(path, "bench", "a:1")) as journal:
        await journal.maintenance.forget_keys(time.time())
        for after in range(0, count, BATCH):
            records = tuple(map(erasure, range(after + 1, after + BATCH + 1)))
            await journal.commit([Range(1, after, after + BATCH, records)], None)
            await journal.engine.compactor.packer.pack()
        await journal.maintenance.forget_keys(time.time())
        await journal.engine.compactor.compact()


def _open(path):
    process = psutil.Process()
    before, began_s = process.memory_info().rss, time.process_time()
    with closing(SqliteJournal(path, "bench", "a:1")):
        return process.memory_info().rss - before, time.process_time() - began_s


if __name__ == "__main__":
    main()
