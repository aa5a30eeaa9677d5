"""`python -m tests.bench.tls`: compares batches over HTTPS and HTTP, and replaces certificates under load."""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import click
import psutil

from common.config import Storage
from scripts.launcher.ports import free_addresses
from scripts.launcher.processes import ROOT
from tests.bench.compare import alternate, running, settle
from tests.bench.load.records import NDJSON, batches, generated, post_all
from tests.bench.load.wrk import with_cpu
from tests.support.certificates import issue, served_certificate
from tests.support.processes import started
from tests.support.waiting import eventually

RENEWALS = 5


@click.command()
@click.option("--count", default=Storage().segment_records, help="Records of a run; by default each seals one segment.")
@click.option("--rounds", default=8, show_default=True, help="Runs of each side.")
def main(*, count, rounds):
    """Print medians as `HTTPS / HTTP = ratio`, for two facades of one cluster with three embedded nodes."""
    bodies = [b"".join(batch) for batch in batches(generated(count))]
    with tempfile.TemporaryDirectory(prefix="threefold-tls-") as name:
        folder, (address,) = Path(name), free_addresses(1)
        ca = issue(folder / "ca")
        live = issue(folder / "live", issuer=ca, kind=("rsa:2048",))
        options = ("--config", str(folder / "cluster" / "config.toml"), "--port", address.partition(":")[2])
        files = {"THREEFOLD_FACADE__TLS_CERT": str(live.certificate), "THREEFOLD_FACADE__TLS_KEY": str(live.key)}
        with running(ROOT, folder / "cluster", "embedded") as side, started("facade", *options, **files) as facade:
            eventually(partial(_serves, address, live))
            parts = side.parts | {"facade": [*side.parts["facade"], psutil.Process(facade.pid)]}
            https = partial(post_all, address, bodies, *NDJSON, ca_file=str(ca.certificate))
            http = partial(post_all, side.address, bodies, *NDJSON)

            def run(post):
                settle(side)
                return _rate(post, count, parts)

            for post in (https, http):  # to warm up
                post()
            alternate(f"{count:,} records in batches, HTTPS / HTTP", [https, http], rounds, run)
            with ThreadPoolExecutor(1) as background:
                renewing = background.submit(_renew, address, live, ca)
                refused = [https()]  # each run opens new connections, and raises if one breaks
                while not renewing.done():
                    refused.append(https())
                renewing.result()
            click.echo(
                f"{RENEWALS} certificates replaced: {sum(refused)} of {len(refused) * len(bodies)} batches failed"
            )


def _rate(post, count, parts):
    began_s, own_s = time.perf_counter(), time.process_time()
    result, used_ms = with_cpu(parts, lambda: {"errors": post(), "requests": count})
    sender_ms = 1_000 * (time.process_time() - own_s) / count
    return {
        "records a second": count / (time.perf_counter() - began_s),
        "facade CPU µs a record": 1_000 * used_ms["facade"],
        "sender CPU µs a record": 1_000 * sender_ms,
        "CPU µs a record in all nodes": 1_000 * used_ms["logging"],
        "errors": result["errors"],
    }


def _renew(address, live, ca):
    for number in range(RENEWALS):
        issue(ca.key.parent / f"renewal{number}", issuer=ca).copy_to(live)
        eventually(partial(_serves, address, live))


def _serves(address, pair):
    try:
        return served_certificate(address) == pair.der
    except ConnectionRefusedError:
        return False


if __name__ == "__main__":
    main()
