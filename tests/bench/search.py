"""`python -m tests.bench.search FOLDER`: fills a new cluster in FOLDER, restarts it, and times the usual questions."""

import json
from pathlib import Path

import click

from scripts.launcher.processes import ROOT
from tests.bench.collect import peak_mb
from tests.bench.compare import running, settle
from tests.bench.history import QUESTIONS, resources, timed
from tests.bench.ingestion import rate_of
from tests.bench.load.records import NDJSON, batches, lines_of, post_all
from tests.bench.load.wrk import medians
from tests.bench.segments import report


@click.command()
@click.argument("folder", type=click.Path(path_type=Path, resolve_path=True))
@click.option("--records", type=Path, help="A file of JSON lines with `log` and `time`, instead of generated ones.")
@click.option("--count", default=10_000_000, show_default=True, help="Records to store.")
@click.option("--rounds", default=3, show_default=True, help="Runs of each question after the first.")
def main(*, folder, records, count, rounds):
    """Print the rate of ingestion, the resources of a node, and the time of each question."""
    trace = next(json.loads(line)["trace_id"] for line in lines_of(records, count) if b'"trace_id"' in line)
    bodies = map(b"".join, batches(lines_of(records, count)))
    with running(ROOT, folder, "hazelcast") as side:
        report("ingestion", rate_of(count, lambda address: post_all(address, bodies, *NDJSON), side))
        side.run("compact")  # Merging falls behind in an import, and would compete with the questions.
        report("peak MB of each node", peaks(side))
        side.run("down")
        side.up()
        settle(side)
        for name, question in (QUESTIONS | {"an id as a bare word": ("messages", {"q": trace})}).items():
            first, *later = (timed(*question, side) for _ in range(1 + rounds))
            report(name, {"first ms": first["ms"]} | medians(later))
        report("peak MB of each node since the restart", peaks(side))
        report("resources", resources(side, count))


def peaks(side):
    return {number: peak_mb(node.pid) for number, node in enumerate(side.parts["logging"], 1)}


if __name__ == "__main__":
    main()
