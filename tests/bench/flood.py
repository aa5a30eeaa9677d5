"""`python -m tests.bench.flood`: how closely a topic keeps its size during a flood of 20 times its limit."""

import statistics
import tempfile
import time
from pathlib import Path

import click

from nodes.storage.db.files import segments_of
from tests.bench.load.flood import Flood, file_bytes, largest_bytes, topics_of
from tests.bench.segments import report
from tests.support.history import history_cluster, repeating, wait_until


@click.command()
@click.option("--limit-mb", default=2, show_default=True, help="The size limit of the flooded topic.")
@click.option("--segment-records", default=1_000, show_default=True, help="Messages in a segment.")
@click.option("--unordered", is_flag=True, help="Give the messages random times within a day.")
def main(limit_mb, segment_records, unordered):
    """Print the figures of a flood with two kills, without and with an archive."""
    flood = Flood(limit_mb * 1_000_000, segment_records, is_ordered=not unordered)
    for has_archive in (False, True):
        with tempfile.TemporaryDirectory() as folder:
            figures = measure(Path(folder), flood, has_archive=has_archive)
        report("with an archive" if has_archive else "without an archive", figures)


def measure(folder, flood, *, has_archive):
    """Sample the size of the topic in the status and in the files of a node that is never killed."""
    (bucket := folder / "bucket").mkdir()
    archive, most_bytes = {"url": f"file://{bucket}"} if has_archive else None, flood.limit_bytes + flood.segment_bytes
    sizes, files = [], []
    with history_cluster(folder, **flood.settings, archive=archive) as cluster:

        def sample():
            sizes.append(cluster.metric('threefold_topic_bytes{topic="debug"}', 3))
            files.append(file_bytes(segments_of(cluster.journal(3)), "debug"))

        began_s = time.monotonic()
        with repeating(sample, pause_s=0.2):
            flood.run(cluster)
        ended_s = time.monotonic()
        wait_until(lambda: max(topics_of(cluster)["debug"]["bytes"], largest_bytes(cluster, "debug")) <= most_bytes)
        return {
            "flood s": ended_s - began_s,
            "s until within the limit": time.monotonic() - ended_s,
            "audit messages": cluster.count(topic="audit"),
            "limit plus two segments MB": (most_bytes + flood.segment_bytes) / 1e6,
            "median MB": statistics.median(sizes) / 1e6,
            "highest MB": max(sizes) / 1e6,
            "highest files MB": max(files) / 1e6,
            "final MB": topics_of(cluster)["debug"]["bytes"] / 1e6,
            "bucket MB": file_bytes(bucket, "debug") / 1e6,
        }


if __name__ == "__main__":
    main()
