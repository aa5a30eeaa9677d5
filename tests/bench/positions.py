"""`python -m tests.bench.positions`: what reading by position costs, in turn with reading by id."""

import asyncio
import statistics
import tempfile
import time
from contextlib import closing
from functools import partial
from pathlib import Path

import click
import urllib3

from nodes.storage.journal import SqliteJournal
from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import write_config
from tests.bench.load.wrk import cpu_s, processes_of
from tests.support.clusters import fill, up_until_killed
from tests.support.nodes.journals import numbered_entries, range_of
from tests.support.processes import run_on_cluster

PAGES = 500  # of one round
ROUNDS = 5


@click.command()
@click.option("--messages", default=1_000_000, show_default=True, help="Messages in the log.")
@click.option("--starts", default=0, show_default=True, help="Earlier starts of a node, each with a message.")
def main(messages, starts):
    """Read pages of 100, and the whole log."""
    with tempfile.TemporaryDirectory() as folder:
        write_config(Path(folder) / "config.toml")
        cluster = Cluster(Path(folder) / "config.toml", engine="embedded")
        asyncio.run(_restart(cluster, starts))
        with up_until_killed(cluster):
            url = f"http://{cluster.settings.facade.address}/v1/messages"
            begin = {"after": "", "since": urllib3.request("GET", f"{url}?since=now").json()["next"]}
            fill(cluster, (f"a message of an ordinary length, with the number {n}" for n in range(messages)))
            click.echo(f"a position has {len(urllib3.request('GET', f'{url}?since=now').json()['next'])} characters")
            processes = [one for some in processes_of(cluster).values() for one in some]
            _compare(f"{PAGES} pages", partial(_pages, url, begin), processes)
            _compare("all pages of 1,000, beside an export", partial(_catch_up, cluster, url), processes)
            _compare("all lines", partial(_lines, url), processes)


async def _restart(cluster, starts):
    """Open the first journal as each start of its node does, and store a message."""
    names = cluster.settings.hazelcast.cluster_name, cluster.settings.service_ips.logging_service[0]
    for _ in range(starts):
        with closing(SqliteJournal(cluster.journal(1), *names)) as journal:
            await journal.commit([range_of(numbered_entries(1), origin=journal.opened.incarnation)], None)


def _pages(url, begin, name):
    cursor = begin[name]
    for _ in range(PAGES):
        cursor = urllib3.request("GET", f"{url}?{name}={cursor}").json()["next"]


def _catch_up(cluster, url, name):
    if name == "after":
        run_on_cluster(cluster, "scripts.export").check_returncode()
        return
    page = {"next": "", "more": True}
    while page["more"]:
        page = urllib3.request("GET", f"{url}?limit=1000&since={page['next']}").json()


def _lines(url, name):
    headers = {"Accept": "application/x-ndjson"}
    for _ in urllib3.request("GET", f"{url}?{name}=", headers=headers, preload_content=False, timeout=60).stream():
        pass


def _compare(what, read, processes):
    taken = {"after": [], "since": []}
    for name in [*taken] * ROUNDS:
        began_s, before_s = time.perf_counter(), cpu_s(processes)
        read(name)
        taken[name].append((time.perf_counter() - began_s, cpu_s(processes) - before_s))
    for place, kind in enumerate(("time", "CPU")):
        by_id, by_position = (statistics.median(one[place] for one in taken[name]) for name in taken)
        click.echo(f"{what}, {kind}: by id {by_id:.2f} s, by position {by_position:.2f} s: {by_position / by_id:.2f}")


if __name__ == "__main__":
    main()
