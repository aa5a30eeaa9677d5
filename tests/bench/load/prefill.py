"""Long logs for benchmarks. One journal is written without a cluster, and copied to the nodes."""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import tempfile
import time
from pathlib import Path

import click

from common import ids
from common.protocol.content import canonical
from common.protocol.packed import Packed
from common.protocol.replication import PackedRecords
from nodes.storage.db.files import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.values import DEFAULT_LIMITS, Range
from tests.bench.load.records import BATCH, PER_HOUR, generated
from tests.support.history import HistoryCluster
from tests.support.waiting import eventually

NAME = "bench"  # of a cluster's folder, from which the cluster takes its name
CHECK_S = 600
DISTINCT = 100_000  # records that a log repeats. No segment is as long, so repetition does not help compression.

data_option = click.option("--data", type=Path, help="A folder that keeps the prefilled log for later runs.")


@contextlib.contextmanager
def prefilled(data, name, batches):
    """The path of a journal in the folder `data`, or in a temporary one. A missing journal is filled from `batches`."""
    with tempfile.TemporaryDirectory(prefix="threefold-prefill-") as temporary:
        folder = (data or Path(temporary)) / name
        if not folder.exists():
            shutil.rmtree(draft := folder.with_suffix(".draft"), ignore_errors=True)
            asyncio.run(_fill(draft / "journal.sqlite", batches))
            draft.rename(folder)
        yield folder / "journal.sqlite"


@contextlib.contextmanager
def cluster_with(journal, **settings):
    """A HistoryCluster that is not launched yet. Its three nodes have copies of a journal, or are empty for None."""
    with tempfile.TemporaryDirectory(prefix="threefold-bench-") as temporary:
        (folder := Path(temporary, NAME)).mkdir()
        with contextlib.closing(HistoryCluster(folder, nodes=3, **settings)) as cluster:
            for copy in map(cluster.journal, cluster.numbers if journal else ()):
                shutil.copytree(segments_of(journal), segments_of(copy))
                shutil.copy(journal, copy)
            os.sync()  # or the first commits would wait for the copies
            try:
                yield cluster
            finally:
                cluster.end()


def wait_until_checked(cluster):
    """Wait until each node has checked its journal for damage, as it does after a start."""
    logs = [cluster.folder / "logs" / f"logging-{number}.log" for number in cluster.numbers]
    eventually(
        lambda: all("the whole journal was read" in log.read_text() for log in logs),
        timeout_s=CHECK_S,
        pause=lambda: time.sleep(0.5),
    )


def realistic(count):
    """Yield batches of generated records whose times end now, as a facade packs them."""
    contents = itertools.cycle(map(_content, generated(DISTINCT)))
    for first, message_ids in id_batches(count, hours=count / PER_HOUR):
        texts, fields = zip(*itertools.islice(contents, len(message_ids)), strict=True)
        yield PackedRecords(first, Packed.of(message_ids, texts, fields))


def id_batches(count, *, hours, size=BATCH):
    """Yield the first sequence number and the ids of each batch. The ids are spread evenly over the last hours."""
    maker, step_ns = ids.RecordIds(), int(hours * 3_600e9 / count)
    times_ns = range(time.time_ns() - count * step_ns, time.time_ns(), step_ns)[:count]
    for start in range(0, count, size):
        yield start + 1, maker.ids_at(times_ns[start : start + size], ids.now_ms())


def _content(line):
    fields = json.loads(line)
    fields |= {f"kubernetes.{name}": value for name, value in fields.pop("kubernetes").items()}
    del fields["time"]
    return fields.pop("log"), canonical(fields)


async def _fill(path, batches):
    with contextlib.closing(SqliteJournal(path, f"threefold-{NAME}", "")) as journal:
        journal.maintenance.sealing, origin, stored, sealed = True, journal.opened.incarnation, 0, 0
        for records in batches:
            if stored - sealed + len(records) > DEFAULT_LIMITS.segment_rows:
                await journal.engine.sealer.seal()
                sealed = stored
            await journal.commit([Range(origin, stored, stored + len(records), records)], None, [origin])
            stored += len(records)
        await journal.engine.compactor.compact()
