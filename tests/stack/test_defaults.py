"""A plain `serve` and `collect` give the same answers as a host with the settings that `setup` writes."""

import os
import subprocess
import time
from collections import Counter
from contextlib import ExitStack

import pytest

from scripts.client import Client
from scripts.installer.collector_service import sources_text
from scripts.installer.host.setup_command import config_text
from scripts.launcher.background_processes import ROOT
from tests.grouping.replay import ERRORS, serving
from tests.stack import scenes
from tests.stack.machine import NEEDS
from tests.support.collecting import command

pytestmark = pytest.mark.needs(*NEEDS)

OLD_S = 20 * 86_400
LINES = "-@service=threefold-*"  # without the heartbeats that `setup` asks for


def write_failures(folder):
    """Write failures that only a detected format reveals, and an old undated line. Return a word of each failure."""
    written = time.gmtime(time.time() - 60)
    syslog = time.strftime("%Y-%m-%dT%H:%M:%S+00:00 web-1", written)
    go = time.strftime("%Y/%m/%d %H:%M:%S", written)
    texts = {
        "exit-code": f"{syslog} systemd[1]: till.service: Failed with result 'exit-code'.",
        "oom_score_adj": f"{syslog} kernel: Out of memory: Killed process 4711 (java) total-vm:900000kB, "
        "anon-rss:800000kB, file-rss:0kB, shmem-rss:0kB, UID:1000 pgtables:1800kB oom_score_adj:0",
        "51234": f"{go} INFO http: panic serving 192.0.2.7:51234: runtime error: index out of range [3] with length 3\n"
        "goroutine 7 [running]:\nmain.pay(0x0)\n\t/app/pay.go:17 +0x1d",
        "/refund": f'[GIN] {go.replace(" ", " - ")} | 500 |    1.204ms |       192.0.2.7 | POST     "/refund"',
    }
    folder.mkdir()
    for number, text in enumerate(texts.values()):
        (folder / f"part-{number}.log").write_text(f"{text}\n")
    (old := folder / "old.log").write_text("ERROR disk quota exceeded\n")
    os.utime(old, (time.time() - OLD_S,) * 2)
    return list(texts)


def answers_of(client):
    """The records, the kinds of errors, and the counts."""
    records = Counter((record.text, str(sorted(record.fields.items()))) for record in client.read(LINES))
    tables = (
        f"{ERRORS} | stats count() by @service, @record(kind)",
        f"{LINES} | stats count() by @service, @host, @level",
    )
    return [records, *(Counter(map(tuple, client.table(table).rows)) for table in tables)]


def test_a_plain_host_has_the_records_errors_and_counts_of_one_from_setup(stack, tmp_path):
    failures = write_failures(tmp_path / "logs")
    patterns = [f"{stack.folder}/files/var/log/*/*.log", f"{tmp_path}/logs/*.log"]
    docker = str(stack.folder / "docker")
    sources = tmp_path / "sources.toml"
    sources.write_text(sources_text([{"docker_dir": docker}, {"patterns": patterns}], since="30d"))
    hosts = {
        "plain": ("# no settings", [*patterns, "--docker-dir", docker]),
        "setup": (config_text(days=30, gigabytes=10), ["--sources", sources]),
    }

    # The service `till` has a format of its own, which neither host knows.
    incidents = [incident.text for incident in scenes.ERRORS if incident.service != "till"]

    answers = {}
    for name, (settings, arguments) in hosts.items():
        (folder := tmp_path / name).mkdir()
        with ExitStack() as running:
            url = f"http://{running.enter_context(serving(folder, settings=settings))}"
            client = running.enter_context(Client(url))
            collect = command(folder, "--once", "--url", url, "--tz", "UTC", *arguments, forked=True)
            ended = subprocess.run(collect, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)
            assert 0 == ended.returncode, ended.stderr

            errors = [record.text for record in client.read(ERRORS)]
            for word in (*failures, *incidents):
                assert any(word in text for text in errors), f"{name}: {word}"
            [old] = client.read("quota")
            assert old.time.timestamp() == pytest.approx(time.time() - OLD_S, abs=600)
            answers[name] = answers_of(client)

    assert answers["setup"] == answers["plain"]
