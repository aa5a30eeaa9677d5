"""`python -m tests.bench.long_log`: what the length of the log costs a real node, by a synthetic history.

The last two hours have real records. Before them, the catalog lists files or objects that claim the rest, in sets of
eight runs. They are hard links to one file, which the node verifies and no question reads. So no figure tells how fast
history is searched.
"""

import asyncio
import contextlib
import gzip
import os
import tempfile
import time
from pathlib import Path

import click
import msgspec
import psutil

from common import ids
from common.protocol.content import Message, canonical
from nodes.storage.archive import checkpoints, manifest, restore
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db.files import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance import backup
from nodes.storage.values import DEFAULT_LIMITS, HOUR_MS
from tests.bench.load.records import BATCH, PER_HOUR, RARE, batches, generated
from tests.support.history import HistoryCluster
from tests.support.nodes import long_log
from tests.support.nodes.journals import packed_range

REAL = 2 * PER_HOUR
YEARS = 3  # of the longest history
LINKS = 30_000  # to one file; ext4 allows 65,000, and the backup doubles them
REPEATS = 50
LOGS = {  # the number of synthetic segments, their records, and whether they are archived
    "empty": (0, 0, False),
    "10M": (10, 10**6, False),
    "10B": (10_000, 10**6, False),
    "10B-archive": (10_000, 10**6, True),
    "10M-archive": (10, 10**6, True),
    "10B-unmerged": (152_588, 65_536, False),
    "10B-unmerged-archive": (152_588, 65_536, True),
}


@click.command()
@click.argument("logs", nargs=-1, type=click.Choice(list(LOGS)))
@click.option("--idle-s", default=15.0, show_default=True, help="How long the idle node is watched.")
def main(*, logs, idle_s):
    """Print the CPU time of one logging node for each of LOGS; by default for the first four."""
    for name in logs or list(LOGS)[:4]:
        with tempfile.TemporaryDirectory(prefix="threefold-long-") as folder:
            figures = measure(Path(folder), *LOGS[name], idle_s)
        click.echo(f"{name}: " + ", ".join(f"{figure} {value:.4g}" for figure, value in figures.items()))


def measure(folder, count, rows, is_archived, idle_s):
    """The figures of one log."""
    url = f"file://{folder}/bucket"
    cluster = HistoryCluster(folder, nodes=1, archive={"url": url} if is_archived else None)
    cluster.folder.mkdir(exist_ok=True)
    figures, sample = asyncio.run(fill(cluster, count, rows, url if is_archived else "")) if count else ({}, None)
    try:
        cluster.launch()
        node = cluster.process(next(spec for spec in cluster.specs if spec.name == "logging-1"))
        figures["start s"] = cpu_s(node)
        time.sleep(8)  # for the first round of each job
        figures["start and 8 s more, s"] = cpu_s(node)
        time.sleep(idle_s)
        figures["idle cores"] = (cpu_s(node) - figures["start and 8 s more, s"]) / idle_s
        for name, (path, query) in questions(sample).items() if sample else ():
            assert cluster.get(path, **query)
            began_s = cpu_s(node)
            for _ in range(REPEATS):
                cluster.get(path, **query)
            figures[f"{name} ms"] = 1_000 * (cpu_s(node) - began_s) / REPEATS
        began_s = cpu_s(node)
        for _ in range(REPEATS):  # the facade would answer a status from its cache
            assert not cluster.metric("threefold_segments_damaged")
        figures["metrics ms"] = 1_000 * (cpu_s(node) - began_s) / REPEATS
        figures["MB"] = node.memory_info().rss / 1e6
        assert not is_archived or not cluster.metric("threefold_archive_failing")
    finally:
        cluster.end()
        cluster.close()
    return figures


def questions(message_id):
    """The path and the parameters of each question."""
    hour = {"from": ids.time_text(message_id), "to": ids.text_of_ms(ids.time_ms(message_id) + HOUR_MS)}
    return {
        "newest page": ("/v1/messages", {"order": "desc", "limit": 100}),
        "one id": (f"/v1/messages/{message_id}", {}),
        "one hour's search": ("/v1/messages", {"contains": RARE, **hour}),
    }


def cpu_s(process: psutil.Process):
    """The CPU time of a process, in finer steps than psutil's if the system tells them."""
    tasks = list(Path(f"/proc/{process.pid}/task").glob("*/schedstat"))
    return sum(int(task.read_text().split()[0]) for task in tasks) / 1e9 or sum(process.cpu_times()[:2])


async def fill(cluster, count, rows, url):
    """Make the node's journal; returns the figures of its restore or backups, and the id of an early real record."""
    path, name = cluster.journal(1), cluster.settings.hazelcast.cluster_name
    address, figures = cluster.settings.service_ips.logging_service[0], {}
    runs = long_log.RUNS if rows > DEFAULT_LIMITS.segment_rows else 1
    content = os.urandom(rows // runs) + long_log.CONTENT
    step_ms = YEARS * 365 * 24 * HOUR_MS * rows // 10**10
    until_ms = ids.now_ms() - 24 * HOUR_MS
    layout = {"runs": runs, "step_ms": step_ms, "content": content, "is_archived": bool(url)}
    listed = list(long_log.entries(count, rows, until_ms, **layout))
    root = Path(url.removeprefix("file://")) if url else segments_of(path)
    files = [root / segment.name for segment, _, _ in listed]
    if url:
        link(content, files)
        write_manifests(root, list(long_log.manifests(name, listed)))
        bucket, began_s = Bucket(url), time.process_time()
        await restore.restore_journal(bucket, name, path)
        figures = {"restore s": time.process_time() - began_s, "restore requests": bucket.requests}
    with contextlib.closing(SqliteJournal(path, name, address)) as journal:
        if not url:
            link(content, files)
            await long_log.list_files(journal, listed)
        journal.maintenance.sealing, real = True, list(real_messages())
        for number, batch in enumerate(batches(real)):
            await journal.commit([packed_range(batch, after=number * BATCH)], None)
        await journal.engine.sealer.seal_all()
    if not url:
        figures = back_up_again(path, cluster.folder / "backup")
    return figures, real[0].id


def real_messages():
    """The messages of the last two hours."""
    first_ms = ids.now_ms() - 2 * HOUR_MS
    for number, record in enumerate(map(msgspec.json.decode, generated(REAL))):
        fields = {name: value for name, value in record.items() if name not in ("log", "time", "kubernetes")}
        time_ns = (first_ms + number * HOUR_MS // PER_HOUR) * 10**6
        yield Message(ids.id_at(time_ns, number), record["log"], canonical(fields))


def link(content, paths):
    """Create files with one content."""
    paths[0].parent.mkdir(parents=True, exist_ok=True)
    for number, path in enumerate(paths):
        if number % LINKS:
            path.hardlink_to(paths[number - number % LINKS])
        else:
            path.write_bytes(content)


def write_manifests(root, manifests):
    """Write manifests without flushes, and a checkpoint of average age."""
    (root / manifest.MANIFESTS).mkdir()
    for new in manifests:
        portable = msgspec.structs.replace(new, slots=[slot.portable() for slot in new.slots])
        (root / manifest.name_of(new.head.number)).write_bytes(gzip.compress(msgspec.json.encode(portable)))
    objects = sum(len(new.slots) for new in manifests)
    if covered := manifests[: -checkpoints.interval(objects) // 2]:
        checkpoints.store(Bucket(f"file://{root}"), checkpoints.combined(covered))


def back_up_again(path, folder):
    """The CPU time of a backup into a folder that has all segments."""
    backup.link(path, folder)
    began_s = time.process_time()
    backup.back_up(path, folder)
    return {"repeated backup s": time.process_time() - began_s}


if __name__ == "__main__":
    main()
