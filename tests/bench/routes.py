"""`python -m tests.bench.routes`: the server's CPU time for a record, on each route that takes lines of JSON."""

import statistics
import tempfile
from functools import partial
from pathlib import Path

import click

from scripts.launcher.processes import ROOT
from tests.bench.compare import running
from tests.bench.load import loggers
from tests.bench.load.records import batches, lines_of, post_all
from tests.bench.load.wrk import cpu_s

BATCH = 1_500  # about what fills a request of the collector
JSON, NDJSON, PROTOBUF = "application/json", "application/x-ndjson", "application/x-protobuf"
COLLECT, PUSH = "/v1/collect?field.collector.host=web-1", "/loki/api/v1/push"


@click.command()
@click.option("--records", type=Path, help="A file of JSON lines with `log`, `time` and `level`; else generated ones.")
@click.option("--logger", type=click.Choice(list(loggers.LOGGERS)), help="Rewrite the records as this logger would.")
@click.option("--count", default=30_000, show_default=True, help="Records of a run.")
@click.option("--rounds", default=5, show_default=True, help="Runs of each route; the routes take turns.")
@click.option("--checkout", type=Path, default=ROOT, help="The code that the cluster runs, if not this one.")
def main(*, records, logger, count, rounds, checkout):
    """Print the median of each route, and its ratio to `msg_field`."""
    dated = list(batches(loggers.dated_lines(lines_of(records, count), logger), BATCH))
    text_name, time_name = loggers.LOGGERS[logger][1:] if logger else ("log", "time")
    routes = {
        "msg_field": (f"/v1/messages?msg_field={text_name}&time_field={time_name}", NDJSON, loggers.file_of),
        "/v1/ingest": ("/v1/ingest", NDJSON, loggers.file_of),
        "collector": (COLLECT, JSON, partial(_collected, loggers.file_of)),
        "collector, CRI": (COLLECT, JSON, partial(_collected, loggers.cri_file)),
        "collector, Docker": (COLLECT, JSON, partial(_collected, loggers.docker_file)),
        "Loki, protobuf": (PUSH, PROTOBUF, loggers.loki_protobuf),
        "Loki, JSON": (PUSH, JSON, loggers.loki_json),
    }
    taken_us = {name: [] for name in routes}
    with tempfile.TemporaryDirectory() as folder, running(checkout, Path(folder, "cluster"), "embedded") as side:
        for _ in range(rounds):
            for name, (path, content_type, body_of) in routes.items():
                bodies = list(map(body_of, dated))
                before_s = cpu_s(side.parts["facade"])
                if refused := post_all(side.address, bodies, path, content_type):
                    raise click.ClickException(f"{name}: {refused} requests were refused")
                taken_us[name].append(1e6 * (cpu_s(side.parts["facade"]) - before_s) / sum(map(len, dated)))
    medians = {name: statistics.median(runs) for name, runs in taken_us.items()}
    for name, median_us in medians.items():
        click.echo(f"{name}: {median_us:.1f} µs, {median_us / medians['msg_field']:.2f}")


def _collected(file_of, dated):
    return loggers.collect_request(file_of(dated))


if __name__ == "__main__":
    main()
