"""Loki's engine without a server: `logcli query --store-config` reads a store in a folder."""

import json
import subprocess
from datetime import datetime

from tests.tools.compare_loki.answers import TIMEOUT_S, Answer, Item, samples
from tests.tools.compare_loki.store import write_store
from tests.tools.compare_loki.streams import MS, iso

PROGRAM = "logcli/bin/logcli"  # below build/, where .ci/logcli puts it
CONFIG = """
analytics: { reporting_enabled: false }
schema_config:
  configs:
    - { from: 2025-01-01, store: tsdb, object_store: filesystem, schema: v13, index: { prefix: index_, period: 24h } }
storage_config:
  filesystem: { directory: store }
  tsdb_shipper: { active_index_directory: active, cache_location: cache }
compactor: { working_directory: compactor }
query_range:
  cache_index_stats_results: false
  cache_volume_results: false
  cache_series_results: false
  cache_label_results: false
"""


class Logcli:
    """Answers queries about some streams. It has no categories of labels, and does not round a range to its step."""

    def __init__(self, program, folder, streams):
        self._program = program
        self._folder = folder
        write_store(folder / "store", streams)
        (folder / "loki.yaml").write_text(CONFIG)

    def ask(self, case):
        """The answer to a case. Every error has the status 400."""
        if case.route == "query":
            options = ["instant-query", f"--now={iso(case.end_ms)}"]
        else:
            options = ["query", f"--from={iso(case.start_ms)}", f"--to={iso(case.end_ms)}"]
        if case.step_ms:
            options.append(f"--step={case.step_ms}ms")
        if case.limit:
            options.append(f"--limit={case.limit}")
        if case.forward:
            options.append("--forward")
        options += ["--store-config=loki.yaml", "--quiet", "--output=jsonl", "--include-common-labels"]
        command = [self._program, *options, "--", case.query]
        done = subprocess.run(command, cwd=self._folder, env={}, capture_output=True, timeout=TIMEOUT_S, check=False)
        if done.returncode != 0:
            return Answer([], 400, done.stderr.decode())
        if case.limit:
            return Answer([_line(json.loads(line)) for line in done.stdout.splitlines()])
        return Answer(samples(json.loads(done.stdout)))


def _line(entry):
    time_ms = round(datetime.fromisoformat(entry["timestamp"]).timestamp() * 1_000)
    return Item(time_ms * MS, entry["line"], tuple(sorted(entry["labels"].items())))
