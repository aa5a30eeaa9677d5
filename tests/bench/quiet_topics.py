"""`python -m tests.bench.quiet_topics`: what quiet topics add to the uploads of a flood, in one process."""

import asyncio
import tempfile
import time
from collections import Counter
from pathlib import Path

import click

from common import ids
from common.protocol.content import Message
from common.protocol.packed import Packed
from common.protocol.replication import PackedRecords
from nodes.storage.values import DEFAULT_LIMITS, Range
from tests.simulation.run import prepare
from tests.support.nodes.journals import ORIGIN, range_of
from tests.unit.nodes.storage.archive.nodes import Node

BATCH = 2_048


@click.command()
@click.option("--segments", default=4, show_default=True, help="Full segments in the flood.")
def main(segments):
    """Print the puts and the CPU time of the uploader. Each quiet topic gets ten messages for each segment."""
    prepare()
    for quiet in (0, 10, 99):
        with tempfile.TemporaryDirectory(prefix="threefold-quiet-") as folder:
            click.echo(f"{quiet} quiet topics: {asyncio.run(flood(Path(folder), segments, quiet))}")


async def flood(folder, segments, quiet):
    """Commit, seal and upload one segment after the other."""
    node, puts, cpu_s = Node(folder, "node", leads=True, local_bytes=10**9, sizes=DEFAULT_LIMITS), Counter(), 0.0
    await node.journal.commit([range_of([Message(ids.new_id(), "first")])], None)
    await node.archiver.flush()
    node.bucket.before_create = lambda name: puts.update([name.partition("/")[0]])
    for _ in range(segments):
        entries = [Message(ids.new_id(), f"user {n} logged in", topic=f"t{n % quiet}") for n in range(10 * quiet)]
        await node.journal.commit([range_of(entries, after=node.vector[ORIGIN])], None)
        for _ in range(DEFAULT_LIMITS.segment_rows // BATCH):
            message_ids, after = [ids.new_id() for _ in range(BATCH)], node.vector[ORIGIN]
            packed = Packed.of(message_ids, [f"request {one} done" for one in message_ids], [""] * BATCH, topic="debug")
            await node.journal.commit([Range(ORIGIN, after, after + BATCH, PackedRecords(after + 1, packed))], None)
        await node.journal.engine.sealer.seal("debug")
        began_s = time.process_time()
        while await node.archiver.step():
            pass
        cpu_s += time.process_time() - began_s
    node.close()
    return {"puts": dict(puts), "CPU s for each segment": round(cpu_s / segments, 2)}


if __name__ == "__main__":
    main()
