"""Numbered lines in 20 files under real logrotate, while the collector is killed again and again and two nodes die.

python -m tests.chaos.collect [SEED]
"""

import random
import subprocess
import sys
import tempfile
import time
import uuid
from collections import Counter
from pathlib import Path

from scripts.client import Client
from tests.support import commands
from tests.support.clusters import another_facade, running_cluster, wait_for_all_nodes
from tests.support.collecting import collecting
from tests.support.waiting import eventually

FILES = 20
METHODS = ("create", "create\ncompress", "create\ncompress\ndelaycompress", "copytruncate", "copytruncate\ncompress")


def run(cluster, folder, *, lines=200_000, kills=20, seed=1):
    """Return the numbers of missing and surplus records. A report of a loss is a surplus one."""
    chance, run_id, written = random.Random(seed), uuid.uuid4().hex, []
    (logs := folder / "logs").mkdir(0o700)
    paths = [logs / f"app{number}.log" for number in range(FILES)]
    rules = (f"{path} {{\nrotate 100\n{METHODS[number % len(METHODS)]}\n}}\n" for number, path in enumerate(paths))
    (conf := folder / "logrotate.conf").write_text("".join(rules))
    conf.chmod(0o600)
    logrotate = ["logrotate", "--force", "--state", folder / "logrotate.state", conf]

    def write():
        """Not during a rotation, because copytruncate itself would lose lines."""
        for path in paths:
            texts = [f"line {len(written) + number} of {path.name}" for number in range(lines // FILES // kills // 2)]
            written.extend(texts)
            with path.open("a") as file:
                file.writelines(f"{text}\n" for text in texts)

    with another_facade(cluster, folder) as other, Client(commands.url(cluster)) as client:
        urls = [commands.url(cluster), other]
        options = [f"{logs}/*.log", f"{logs}/app1*", "--field", f"run={run_id}"]  # half of the copies match, too
        for kill in range(kills):
            write()
            if kill and chance.random() < 0.5:
                subprocess.run(logrotate, check=True)
            if kill == kills // 2:
                wait_for_all_nodes(cluster)
            urls.reverse()
            with collecting(folder, "--url", urls[0], "--url", urls[1], *options):
                write()
                rotation = subprocess.Popen(logrotate)
                if kill == kills // 2:
                    cluster.kill([1, 2])
                time.sleep(chance.uniform(0, chance.choice([0.3, 1.5])))
            assert 0 == rotation.wait()
        with collecting(folder, "--url", other, "--once", *options) as last:
            eventually(lambda: last.process.poll() is not None, timeout_s=300)
            assert 0 == last.wait(), last.log.read_text()
        stored = Counter(message.text for message in client.read(f"run={run_id}"))
    assert lines == len(written)
    return {"missing": (Counter(written) - stored).total(), "surplus": (stored - Counter(written)).total()}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch, running_cluster(Path(scratch), engine="embedded") as running:
        result = run(running, Path(scratch), seed=int(sys.argv[1]) if sys.argv[1:] else 1)
    sys.stdout.write(f"{result}\n")
    sys.exit(any(result.values()))
