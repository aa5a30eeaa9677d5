"""`python -m tests.simulation.run --seeds 300`: runs the simulator with many seeds, and prints those that fail.

The seed chooses the storage: a third of the runs seal tiny segments, and another third also archive them in a bucket in
memory, with latency, outages and lost replies. `faults` has the load and the faults. `old_data`, `merging`, `archive`,
`topics` and `lasting` add promises to the ones in `tests.chaos.checker`. `--help` lists the other modes, such as
`overload`'s slow clusters.
"""

import gc
import logging
import os
import sys
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import click
import structlog

from tests.simulation import host_runs, limits, overload
from tests.simulation.faults import run

STORAGE_COUNTS = ("cutoffs", "erasures", "merged_keys", "restores", "segments", "sets", "erasure_pages")
AT_ONCE = 8  # seeds that a worker process gets at a time


def prepare():
    """Log nothing, because a run has thousands of lines, and collect garbage as seldom as the product does."""
    gc.set_threshold(50_000, 20, 100)
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))


def run_seed(seed, *, light=False, topics=False, lasting=False):
    """One run; two of five seeds have topics in any case."""
    return run(seed, light=light, has_topics=topics or seed % 5 >= 3, lasting_cut=lasting)


@click.command()
@click.option("--seeds", default=300, show_default=True, help="Number of runs.")
@click.option("--first", default=0, show_default=True, help="The first seed; use --seeds 1 to replay one run.")
@click.option("--light", is_flag=True, help="Three nodes and few plain posts: a quicker test of the storage.")
@click.option("--hosts", is_flag=True, help="Hosts of `threefold serve` join, move, leave and meet other clusters.")
@click.option("--topics", is_flag=True, help="Every run has three topics, and not only two of five.")
@click.option("--retention", is_flag=True, help="Size limits meet bursts, erasures and hosts with other settings.")
@click.option("--lasting", is_flag=True, help="Nodes restart during a lasting cut in every run, not in one of four.")
@click.option(
    "--slow", is_flag=True, help="All processors or disks are slow, clients retry, and progress is judged too."
)
def main(*, seeds, first, light, hosts, topics, retention, lasting, slow):
    """Run the simulator; exit with 1 if a promise was broken."""
    began_s = time.monotonic()
    with ProcessPoolExecutor(os.cpu_count(), initializer=prepare) as processes:
        one_run = partial(run_seed, light=light, topics=topics, lasting=lasting)
        one_run = partial(host_runs.run, light=light) if hosts else one_run
        one_run = limits.run if retention else one_run
        one_run = overload.run if slow else one_run
        results = list(processes.map(one_run, range(first, first + seeds), chunksize=AT_ONCE))
    broken = [result for result in results if result.problems]
    for result in broken:
        click.echo(f"seed {result.seed}: {'; '.join(result.problems)}")
        click.echo(f"  after {'; '.join(result.faults)}")
    keys, judged = (sum(counts) for counts in zip(*(result.keys for result in results), strict=True))
    kinds = ("joins", "removals", "strangers") if hosts else STORAGE_COUNTS
    operations = ", ".join(f"{sum(getattr(result, kind) for result in results)} {kind}" for kind in kinds)
    if in_bucket := sum((result.archive for result in results), Counter()):
        operations += "; in the bucket " + ", ".join(f"{count} {kind}" for kind, count in sorted(in_bucket.items()))
    click.echo(
        f"{len(broken)} of {seeds} runs broke a promise; {sum(result.acknowledged for result in results)} writes "
        f"acknowledged, {sum(result.reads for result in results)} whole reads, "
        f"{sum(result.judged for result in results) / seeds:.1%} of them judged, {judged} of {keys} keys judged, "
        f"{operations}, {time.monotonic() - began_s:.0f} s"
    )
    sys.exit(1 if broken else 0)


if __name__ == "__main__":
    main()
