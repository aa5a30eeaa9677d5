"""`python -m tests.bench.cold_search`: how long questions take if the log is only in a slow bucket."""

import json
import os
import time
from types import SimpleNamespace

import click

from tests.bench.archive import QUESTIONS, reports, wait_until_archived
from tests.bench.history import timed
from tests.bench.load.prefill import cluster_with, data_option, prefilled, realistic
from tests.bench.load.records import generated
from tests.bench.load.wrk import medians, processes_of
from tests.bench.segments import WORD
from tests.support.history import wait_until
from tests.support.s3 import s3_mock

SETTLE_S = 2  # between the start of the nodes and a question


@click.command()
@data_option
@click.option("--count", default=1_000_000, show_default=True, help="Number of records.")
@click.option("--latency-ms", default=100, show_default=True, help="Delay of each request to the S3 mock.")
@click.option("--rounds", default=3, show_default=True, help="Runs of the word search.")
@click.option("--others", default=1, show_default=True, help="Runs of each question of tests.bench.archive.")
def main(*, data, count, latency_ms, rounds, others):
    """Print medians. Nodes keep no segment, and restart before each question to empty their caches."""
    trace = next(json.loads(line)["trace_id"] for line in generated(count) if b'"trace_id"' in line)
    questions = QUESTIONS | {"one trace id": ("messages", {"field.trace_id": trace})}
    plan = [("a bare word", ("messages", {"q": WORD}), rounds), *((*pair, others) for pair in questions.items())]
    with (
        prefilled(data, f"records-{count}", realistic(count)) as journal,
        s3_mock() as s3,
        s3.in_environment(),
        cluster_with(journal, archive={"url": s3.url, "local_gb": 0}) as cluster,
    ):
        cluster.launch()
        wait_until_archived(cluster)
        wait_until(lambda: not any(cluster.folder.rglob("*.parquet*")))
        click.echo(f"{reports(cluster)[0].messages} messages, {sum(map(len, s3.objects.values())) / 1e6:.1f} MB")
        s3.latency_s = latency_ms / 1_000
        for name, question, runs in plan:
            if taken := [ask_cold(cluster, question) for _ in range(runs)]:
                figures = ", ".join(f"{figure} {value:.5g}" for figure, value in medians(taken).items())
                click.echo(f"{name}, N={runs}: {figures}, slowest ms {max(run['ms'] for run in taken):.0f}")


def ask_cold(cluster, question):
    """The figures of a question to restarted nodes. The requests include two of each node for every 3 s."""
    cluster.kill(cluster.numbers)
    cluster.launch()
    time.sleep(SETTLE_S)
    side = SimpleNamespace(address=cluster.settings.facade.address, parts=processes_of(cluster))
    before, figures = reports(cluster), timed(*question, side)
    pairs = list(zip(reports(cluster), before, strict=True))
    return figures | {
        "requests": sum(now.requests - then.requests for now, then in pairs),
        "MB": sum(now.received_bytes - then.received_bytes for now, then in pairs) / 1e6,
        "load average": os.getloadavg()[0],
    }


if __name__ == "__main__":
    main()
