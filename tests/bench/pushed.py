"""`python -m tests.bench.pushed COMMIT`: JSON lines of Kubernetes through Loki's push route, beside a commit.

Both clusters run at once, and get each request in turn, so that a drift of the machine affects both alike.
"""

import json
import random
import statistics
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import click
import cramjam
import urllib3
from google.protobuf.timestamp_pb2 import Timestamp

from scripts.launcher.processes import ROOT
from tests.bench.compare import running, settle
from tests.bench.load.records import batches, lines_of
from tests.bench.load.wrk import cpu_s
from tests.support.ingest import field
from tests.support.versions import checkout_of

APPS = ("api", "cart", "billing", "search", "mailer", "gateway", "worker", "auth")
PODS = 3  # of each application
BATCH = 2_500  # about the 1 MB that Alloy collects
SPAN_NS = 6 * 3_600 * 10**9
QUERIES = (
    '{app="api"}',
    '{app="api"} |= "failed"',
    '{namespace="shop"} |= "4bf92f3577b34da6a3ce929d0e0e4736"',
    '{namespace="shop"} | json | trace_id="4bf92f3577b34da6a3ce929d0e0e4736"',
    'sum by (detected_level) (count_over_time({app="api"} [5m]))',
    'count_over_time({app="api"} [5m])',
    'sum(count_over_time({namespace="shop"} |= "failed" [5m]))',
    'sum(count_over_time({namespace="shop"} != "failed" [5m]))',
    'sum by (app) (count_over_time({namespace="shop"} | json | http_status >= 500 [5m]))',
    'quantile_over_time(0.99, {namespace="shop"} | json | unwrap duration_ms [5m]) by (app)',
)


@click.command()
@click.argument("commit")
@click.option(
    "--records", type=Path, help="A file of JSON lines whose `log` gives the texts, instead of generated ones."
)
@click.option("--count", default=500_000, show_default=True, help="Lines that each side gets.")
@click.option("--rounds", default=7, show_default=True, help="Runs of each query.")
@click.option("--engine", type=click.Choice(["hazelcast", "embedded"]), default="hazelcast", show_default=True)
def main(*, commit, records, count, rounds, engine):
    """Print figures as `this checkout / baseline = ratio`."""
    end_ns = time.time_ns() // (600 * 10**9) * 600 * 10**9
    texts = (json.loads(line)["log"].rstrip() for line in lines_of(records, count))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="threefold-pushed-")))
        checkouts = {"ours": ROOT, "baseline": checkout_of(commit, folder)}
        sides = [stack.enter_context(running(checkout, folder / name, engine)) for name, checkout in checkouts.items()]
        http = stack.enter_context(urllib3.PoolManager(retries=False))
        for side in sides:
            settle(side)
        before = list(map(_cpu, sides))
        for batch in batches(_entries(texts, end_ns - SPAN_NS, SPAN_NS // count), BATCH):
            body = _request(batch)
            for side in sides:
                assert 204 == http.request("POST", f"http://{side.address}/loki/api/v1/push", body=body).status
        for side in sides:
            side.run("compact")
            settle(side)
        used = [_cpu(side) - start for side, start in zip(sides, before, strict=True)]
        for part in ("facade", "logging", "all"):
            _report(f"CPU µs a line, {part}", *(1e6 * seconds[part] / count for seconds in used))
        _report(
            "bytes a line in the segments of a node", *(_segment_bytes(folder / name) / 3 / count for name in checkouts)
        )
        for query in QUERIES:
            parameters = {"query": query, "start": end_ns - SPAN_NS, "end": end_ns, "step": 300, "limit": 100}
            runs = [[_query_ms(http, side, parameters) for side in sides] for _ in range(rounds)]
            _report(f"ms for {query}", *map(statistics.median, zip(*runs, strict=True)))


def _entries(texts, start_ns, pause_ns):
    """(labels, time, line), as zap and slog write them. The runtime reads a line a moment after it is written."""
    rng = random.Random(0)
    for number, text in enumerate(texts):
        app, time_ns = rng.choice(APPS), start_ns + number * pause_ns + rng.randrange(pause_ns)
        written = datetime.fromtimestamp(time_ns / 1e9, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        line = {
            "level": rng.choices(("info", "debug", "warn", "error"), (80, 12, 5, 3))[0],
            "ts": written,
            "caller": f"{app}/handler.go:{rng.choice((41, 88, 130, 212))}",
            "msg": text,
        }
        if rng.random() < 0.5:
            status = rng.choices((200, 204, 404, 500), (85, 5, 8, 2))[0]
            line["http"] = {"method": rng.choice(("GET", "POST")), "path": f"/v1/{rng.choice(APPS)}", "status": status}
            line["duration_ms"] = round(rng.lognormvariate(3, 1), 2)
        if rng.random() < 0.2:
            line["trace_id"] = f"{rng.getrandbits(128):032x}"
        pod = f"{app}-7d9c6b5f4-{rng.randrange(PODS)}xk2p"
        labels = f'{{app="{app}", container="{app}", job="shop/{app}", namespace="shop", pod="{pod}", stream="stdout"}}'
        yield labels, time_ns + rng.randrange(20_000, 300_000), json.dumps(line, separators=(",", ":"))


def _request(entries):
    streams = {}
    for labels, time_ns, line in entries:
        stamp = Timestamp(seconds=time_ns // 10**9, nanos=time_ns % 10**9).SerializeToString()
        streams.setdefault(labels, []).append(field(2, field(1, stamp) + field(2, line.encode())))
    encoded = (field(1, field(1, labels.encode()) + b"".join(lines)) for labels, lines in streams.items())
    return bytes(cramjam.snappy.compress_raw(b"".join(encoded)))


def _cpu(side):
    seconds = Counter({name: cpu_s(processes) for name, processes in side.parts.items()})
    seconds["all"] = seconds.total()
    return seconds


def _segment_bytes(folder):
    return sum(path.stat().st_size for path in folder.rglob("*.parquet"))


def _query_ms(http, side, parameters):
    began_s = time.perf_counter()
    response = http.request("GET", f"http://{side.address}/loki/api/v1/query_range", fields=parameters)
    assert 200 == response.status, response.data
    return 1_000 * (time.perf_counter() - began_s)


def _report(name, ours, baseline):
    click.echo(f"{name}: {ours:.4g} / {baseline:.4g} = {ours / baseline:.2f}")


if __name__ == "__main__":
    main()
