"""Measures what the collector itself writes to its disk at 50 lines a second, for several numbers of active files.

    python -m tests.bench.collector_writes URL FOLDER [FILES...]

The lines are stored in the server at URL. FOLDER must be on a real disk, because Linux counts no writes to a tmpfs.
"""

import random
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil

RATE = 50
FIRST_LINES = 1_000  # in each file, so that it has a full fingerprint
WARM_S = 20
MEASURED_S = 300  # This includes several checkpoints of the state.
DAY_S = 86_400


def main(url: str, folder: str, *counts: str) -> None:
    for files in map(int, counts or ("5", "50", "500")):
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            sys.stdout.write(f"{files} files: {gb_a_day(url, Path(scratch), files):.2f} GB a day\n")


def gb_a_day(url: str, folder: Path, files: int) -> float:
    logs = [folder / f"site{number}.log" for number in range(files)]
    for log in logs:
        _append(log, FIRST_LINES)
    options = ["--since", "0s", "--state", str(folder / "state")]
    command = [sys.executable, "-m", "scripts.cli", "--url", url, "collect", str(folder / "*.log"), *options]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as collector:
        try:
            counters = psutil.Process(collector.pid).io_counters
            _write(logs, WARM_S)
            before = counters().write_bytes
            _write(logs, MEASURED_S)
            written_bytes = counters().write_bytes - before
        finally:
            collector.terminate()
        _, output = collector.communicate()

    stored = re.search(r"(\d+) records stored", output)
    if not stored or int(stored[1]) < RATE * MEASURED_S:
        raise SystemExit(f"the collector has not kept up: {output}")
    return written_bytes / MEASURED_S * DAY_S / 1e9


def _write(logs: list[Path], seconds: int) -> None:
    began_s = time.monotonic()
    for number in range(RATE * seconds):
        time.sleep(max(0, began_s + number / RATE - time.monotonic()))
        _append(logs[number % len(logs)], 1)


def _append(log: Path, lines: int) -> None:
    stamp = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime())
    with log.open("a") as file:
        for _ in range(lines):
            request = f"GET /orders/{random.randrange(10**6)}?session={random.randbytes(8).hex()} HTTP/1.1"
            response = f'200 {random.randrange(10**4)} "-" "Mozilla/5.0 (X11; Linux x86_64)"'
            file.write(f'192.0.2.{random.randrange(255)} - - [{stamp}] "{request}" {response}\n')


if __name__ == "__main__":
    main(*sys.argv[1:])
