"""Random LogQL has the answers of the reference."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.cluster.loki import reference
from tests.cluster.loki.client import StrictClient
from tests.cluster.loki.generator import SEEDS, STEPS_MS, Generator
from tests.cluster.loki.records import END_MS, MS, START_MS, dense_records
from tests.support.clusters import compact_all, wait_for_all_nodes
from tests.support.host import running_host


def check_lines(loki, lines, seed):
    generator = Generator(lines, f"lines {seed}")
    rng, log = generator.rng, generator.log()
    start, end = rng.choice(lines[:300]).time_ns, rng.choice(lines[-300:]).time_ns
    limit, direction = rng.choice((1, 10, 100, 5_000)), rng.choice(("forward", "backward"))

    entries = loki.entries(log.text, start=start, end=end, limit=limit, direction=direction, categorize=seed % 2)

    expected = [(line.time_ns, line.text, line.labels) for line in reference.page(log, start, end, limit, direction)]
    assert expected == [(entry.time_ns, entry.text, entry.labels) for entry in entries], log.text


def check_metric(loki, lines, seed):
    generator = Generator(lines, f"metric {seed}")
    rng = generator.rng
    step = rng.choice(STEPS_MS)
    metric = generator.metric(step) if seed % 8 else generator.quantile(step)
    start = rng.randrange(START_MS - step, END_MS, rng.choice((1, 60_000)))
    end = start + rng.randrange(1, 40 * step)

    if seed % 5:
        expected = reference.points(metric, start, end, step)
        points = loki.matrix(metric.text, start=start * MS, end=end * MS, step=f"{step}ms")
    else:
        expected = reference.points(metric, start, start)
        points = loki.vector(metric.text, time=start * MS)

    assert pytest.approx(expected, rel=1e-9, abs=1e-7) == points, f"{metric.text} every {step} ms"


@pytest.mark.parametrize("seed", range(SEEDS))
def test_log_queries(loki, lines, seed):
    """Times, texts and labels are equal, for any limit and in both directions."""
    check_lines(loki, lines, seed)


@pytest.mark.parametrize("seed", range(2 * SEEDS))
def test_metric_queries(loki, lines, seed):
    """Matrices and vectors are equal, also if step, range and offset do not divide each other."""
    check_metric(loki, lines, seed)


def test_counts_from_cubes(tmp_path):
    """Counts are equal in a log that is dense enough for a cube of all its fields."""
    records, end = dense_records(3_000, 180_000), START_MS + 180_000
    lines = list(map(reference.line_of, records))
    with running_host(tmp_path) as host, closing(StrictClient(host.settings.facade.address)) as client:
        client.ingest(records)
        compact_all(host)
        for seed in range(SEEDS):
            generator = Generator(lines, seed)
            step, range_ms = generator.rng.choices((60_000, 60_000, 120_000, 90_000), k=2)
            metric = generator.count(range_ms)

            points = client.matrix(metric.text, start=START_MS * MS, end=end * MS, step=f"{step}ms")

            assert reference.points(metric, START_MS, end, step) == points, f"{metric.text} every {step} ms"


def test_nodes_die(loki, loki_cluster, lines):
    """Answers stay complete while one node is killed, and then another. They stay dead, so this is the last test."""
    wait_for_all_nodes(loki_cluster)
    with ThreadPoolExecutor(1) as background:
        for node in (1, 2):
            killed = background.submit(loki_cluster.kill, [node])
            for seed in range(-10 * node, -10 * node + 10):
                check_metric(loki, lines, seed)
                check_lines(loki, lines, seed)
            assert killed.result()
