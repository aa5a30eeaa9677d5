"""`python -m tests.bench.erasure`: erases 1 % of a long log by query, while a client posts."""

import contextlib
import shutil
import sqlite3
import tempfile
import threading
import time
from pathlib import Path

import click
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from common.telemetry.metrics import quantile
from nodes.storage.db.files import segments_of
from scripts.client import Client, Error
from tests.bench.load.prefill import NAME, cluster_with, data_option, prefilled, realistic, wait_until_checked
from tests.bench.load.wrk import processes_of
from tests.support.commands import url
from tests.support.waiting import eventually

FILES_S = 1_200
ONE_PERCENT = "status=503 OR trace_id=00* OR trace_id=01* OR trace_id=02* OR trace_id=03*"  # of the generated records


@click.command()
@data_option
@click.option("--count", default=1_000_000, show_default=True, help="Number of records.")
@click.option("--journal", type=Path, help="Start from a copy of this journal of a stopped node instead.")
@click.option("--query", default=ONE_PERCENT, show_default=True, help="The messages to erase.")
def main(*, data, count, journal, query):
    """Print when the matches are hidden, when they have left the files, and the latency of posts until then."""
    with contextlib.ExitStack() as stack:
        source = _renamed(journal) if journal else prefilled(data, f"records-{count}", realistic(count))
        (cluster := stack.enter_context(cluster_with(stack.enter_context(source)))).launch()
        wait_until_checked(cluster)
        client = stack.enter_context(Client(url(cluster), retry_s=0))
        processes = [process for group in processes_of(cluster).values() for process in group]
        latencies_ms = stack.enter_context(_posting(url(cluster)))

        def cpu_s():
            return sum(sum(process.cpu_times()[:2]) for process in processes)

        def report(what):
            click.echo(f"{what} after {time.monotonic() - began_s:.1f} s and {cpu_s() - began_cpu_s:.0f} s of CPU time")
            p50, p99 = (quantile(sorted(latencies_ms), share) for share in (0.5, 0.99))
            click.echo(f"  {len(latencies_ms)} posts: p50 {p50:.0f}, p99 {p99:.0f}, most {max(latencies_ms):.0f} ms")
            latencies_ms.clear()

        began_s, began_cpu_s = time.monotonic(), cpu_s()
        preview = client.preview_erasure(query)
        erased = client.erase_matching(query, confirm=preview["confirmation"])
        report(f"{erased:,} messages are hidden")
        assert preview["messages"] == erased
        assert 0 == client.preview_erasure(query)["messages"]
        journals = list(map(cluster.journal, cluster.numbers))
        seen = set()

        def is_done():
            seen.update(file for path in journals for file in _files(path) if file.stat().st_size > 2_000_000)
            return all(map(_is_rewritten, journals))

        def poll():
            with contextlib.suppress(FileNotFoundError):
                return is_done()

        poll()
        before = len(seen)
        eventually(poll, timeout_s=FILES_S, pause=lambda: time.sleep(1))
        report("they have left the files")
        click.echo(f"  {len(seen) - before} new files of over 2 MB for {before} old ones")
        assert [0, 0, 0] == [_left_in_files(path) for path in journals]


@contextlib.contextmanager
def _renamed(journal):
    """A copy of a journal for the cluster of the benchmark."""
    with tempfile.TemporaryDirectory(prefix="threefold-prefill-") as folder:
        copy = Path(shutil.copy(journal, folder))
        segments_of(copy).symlink_to(segments_of(journal.absolute()))
        with contextlib.closing(sqlite3.connect(copy)) as connection, connection:
            connection.execute("UPDATE meta SET value = ? WHERE name = 'cluster'", (f"threefold-{NAME}",))
            connection.execute("DELETE FROM meta WHERE name IN ('in_sync', 'cluster_id')")
        yield copy


@contextlib.contextmanager
def _posting(address):
    """Post 20 messages a second, none of which may fail; yields a list of their latencies in milliseconds."""
    latencies_ms, failures, stop = [], [], threading.Event()

    def post():
        with Client(address, retry_s=0) as client:
            while not stop.wait(0.05):
                began_s = time.perf_counter()
                try:
                    client.send("a post")
                except Error as error:
                    failures.append(error)
                latencies_ms.append(1_000 * (time.perf_counter() - began_s))

    (thread := threading.Thread(target=post)).start()
    try:
        yield latencies_ms
    finally:
        stop.set()
        thread.join()
    assert [] == failures


def _select(journal, query):
    with contextlib.closing(sqlite3.connect(f"file:{journal}?mode=ro", uri=True)) as connection:
        return [row[0] for row in connection.execute(query)]


def _files(journal):
    return list(segments_of(journal).glob("*.parquet"))


def _is_rewritten(journal):
    """True if no erasure is pending, no segment has an erased row, and the replaced files are deleted."""
    is_due = _select(journal, "SELECT 1 FROM unresolved UNION ALL SELECT 1 FROM segments WHERE urgent LIMIT 1")
    return not is_due and {file.name for file in _files(journal)} <= set(_select(journal, "SELECT name FROM segments"))


def _left_in_files(journal):
    erased, left = pa.array(_select(journal, "SELECT id FROM erasures")), 0
    for file in _files(journal):
        with contextlib.suppress(FileNotFoundError):  # small files are merged meanwhile
            left += pc.sum(pc.is_in(pq.ParquetFile(file).read(["id"])["id"], erased)).as_py()
    return left


if __name__ == "__main__":
    main()
