"""A host is restored while three collectors run: one of a file, one of rotated files, and one of a journal."""

import re
import shlex
from collections import Counter
from contextlib import ExitStack

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.cluster.release_host import Host
from tests.support.collecting import FULL, LIGHT, collecting
from tests.support.receiver import Receiver
from tests.support.shippers.collector_runs import needs_journal, write_journal
from tests.support.waiting import eventually

PROGRAMS = {"plain": FULL, "rotated": LIGHT, "journal": LIGHT}


@pytest.fixture
def host(tmp_path):
    with Receiver() as receiver:
        host = Host(tmp_path, receiver)
        try:
            yield host
        finally:
            if host.running:
                host.running.kill()


def append(folder, numbers):
    """Write lines to the log of the collector in a folder, and return them."""
    texts = [f"{folder.name} order {number} shipped" for number in numbers]
    if folder.name == "journal":
        write_journal(folder / "files/a.journal", *map(str.encode, texts))
    else:
        with (folder / "app.log").open("a") as file:
            file.writelines(f"{text}\n" for text in texts)
    return texts


@needs_journal
@pytest.mark.parametrize(("source", "names"), [("backup", list(PROGRAMS)), ("bucket", ["plain"])])
def test_each_collector_reports_its_gap_and_its_command_fills_it_exactly(host, tmp_path, monkeypatch, source, names):
    """A line that was erased before the end of the source does not return, although the file still has it."""
    monkeypatch.setenv("FACADE_TOKEN", host.token)
    bucket = tmp_path / "bucket"
    if source == "bucket":
        bucket.mkdir()
        with (tmp_path / "config.toml").open("a") as config:
            config.write(f'[archive]\nurl = "file://{bucket}"\ninterval_minutes = 60\n')
    host.start(ROOT, "first")
    expected = Counter()

    def stored():
        with host.client() as client:
            return Counter(message.text for message in client.read("shipped -@service=threefold-collect"))

    def write(*numbers):
        written = Counter(text for name in names for text in append(tmp_path / name, numbers))
        expected.update(written)
        eventually(lambda: stored() >= written)

    def named_commands():
        warnings = " ".join(host.call("GET", "/v1/cluster")["warnings"])
        return re.findall("`threefold (collect --refill .*?)`", warnings)

    with ExitStack() as stack:
        collectors = []
        for name in names:
            (folder := tmp_path / name).mkdir()
            inputs = ["--journal-dir", folder / "files"] if name == "journal" else [folder / "app.log"]
            options = ["--url", f"http://{host.address}", *inputs]
            collectors.append(stack.enter_context(collecting(folder, *options, program=PROGRAMS[name], forked=True)))
        write(1, 2)
        host.run("erase", "--query", '"plain order 1"', "--yes", "--url", f"http://{host.address}")
        del expected["plain order 1 shipped"]
        if source == "backup":
            host.run("backup", tmp_path / "backup", "--data", host.data)
        else:
            host.run("cluster", "compact", "--data", host.data)
        write(3, 4)
        if "rotated" in names:
            (tmp_path / "rotated/app.log").rename(tmp_path / "rotated/app.log.1")
        write(5)

        host.running.kill()
        host.run(
            "restore",
            tmp_path / "backup" if source == "backup" else f"file://{bucket}",
            "--replace",
            "--data",
            host.data,
        )
        host.start(ROOT, "restored")
        write(6)

        eventually(lambda: len(named_commands()) == len(collectors))
        # The kill may have cut off the response to line 5, which the collector has then repeated by itself.
        assert {f"{name} order {number} shipped" for name in names for number in (3, 4)}.isdisjoint(stored())
        for collector in collectors:
            eventually(lambda log=collector.log: any(command in log.read_text() for command in named_commands()))
        for command in named_commands():
            host.run(*shlex.split(command))
        write(7)
        assert expected == stored()
        eventually(lambda: not named_commands())
