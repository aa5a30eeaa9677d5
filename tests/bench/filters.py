"""`python -m tests.bench.filters`: the CPU time that a facade needs for an upload, with and without a topic's filters.

The facade runs in this process. Its nodes only acknowledge, and the settings take turns.
"""

import statistics
import time
from pathlib import Path
from unittest import mock

import click

from common.topics import FilterSettings
from facade.client.posts import Acknowledgement
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.filters.topic import Filters
from facade.ingest.protocols import table
from facade.ingest.sink import Producer, Upload
from tests.bench.load.records import ACCESS, lines_of, plain_lines

RECORDS, ROUNDS = 10_000, 5
SETTINGS = {
    "off": FilterSettings(),
    "drop": FilterSettings(drop=("path=/healthz", "level<=debug")),
    "mask": FilterSettings(
        mask_fields=("password", "authorization", "*token*"),
        mask_patterns=(r"\b4\d{3}( ?\d{4}){3}\b", r"[\w.+-]+@[\w-]+\.[\w.]+"),
    ),
}


@click.command()
@click.option("--records", type=Path, help="A file of JSON lines, instead of generated ones.")
def main(records):
    """Print the CPU time of a record, and its ratio to that without filters."""
    lines = list(lines_of(records, RECORDS))
    bodies = {
        "NDJSON": b"".join(lines),
        "access lines": b"".join(plain_lines(ACCESS, RECORDS)),
        "NDJSON, each with a password": b"".join(
            b'{"password":"pw-%d",%s' % (n, line[1:]) for n, line in enumerate(lines)
        ),
    }
    for workload, body in bodies.items():
        rounds = [{name: cpu_s(body, settings) for name, settings in SETTINGS.items()} for _ in range(ROUNDS)]
        for name in SETTINGS:
            each_us = statistics.median(times[name] for times in rounds) / RECORDS * 1e6
            ratio = statistics.median(times[name] / times["off"] for times in rounds)
            click.echo(f"{workload}, {name}: {each_us:.1f} µs, {ratio:.2f}")


def cpu_s(body, settings):
    """The time from a body to its messages in chunks for the nodes."""
    client = mock.Mock()
    client.scheduler.all = lambda calls: [call() for call in calls]
    client.posts.has_single_posts = lambda: False
    client.posts.outcomes_of = lambda chunk, *_, **__: [Acknowledgement("", "")] * len(chunk)
    options, maker = table.FormatOptions(), MessageMaker()
    upload = Upload(client, maker, Producer(), options, lambda _: None, filters=Filters({"": settings}))
    began_s = time.process_time()
    upload.store(table.DETECTED.parse(body, options, maker.limits))
    return time.process_time() - began_s


if __name__ == "__main__":
    main()
