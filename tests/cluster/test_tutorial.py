"""Follows docs/start/tutorial.md on hosts in network namespaces.

A wheel in a virtual environment stands for pipx, a local receiver for ntfy.sh, and a folder for the machine's logs.
"""

import re
import shutil
from pathlib import Path

import pytest

from tests.support.cluster.installed import (
    threefold,  # noqa: F401 (fixtures)
    wheel,  # noqa: F401 (fixtures)
)
from tests.support.cluster.runbook_site import site  # noqa: F401 (fixtures)
from tests.support.manual import blocks
from tests.support.receiver import Receiver
from tests.support.served import LONGEST_S
from tests.support.shippers.collector_runs import needs_journal, write_journal
from tests.support.waiting import eventually

PAGE = "docs/start/tutorial.md"
PROGRAMS = ("curl", "journalctl", "mkdir", "env", "cat")
BRIDGE = 254  # the number at which the hosts reach this process

pytestmark = [pytest.mark.needs("ip", "nft", "root", "curl"), needs_journal]


def steps(heading):
    """The shell blocks of a section, with ~/machine for the logs of the machine."""
    return [
        block.replace("--journal", "--journal-dir ../machine").replace("/var/log", "../machine")
        for block in blocks(PAGE, heading, "sh")
    ]


class Reader:
    """Types commands in the tutorial's folder of a host."""

    def __init__(self, hosts):
        self._hosts = hosts

    def start(self, command, host=1):
        return self._hosts.start(host, f"env -C logs {command}")

    def run(self, script):
        return self._hosts.run(1, f"set -e; cd logs\n{script}")

    def repeat(self, script, until):
        """Repeat a script until it succeeds and prints a text; return its output."""

        def attempt():
            ended = self._hosts.attempt(1, f"set -e; cd logs\n{script}")
            return ended.returncode == 0 and until in ended.stdout and ended.stdout

        return eventually(attempt, timeout_s=LONGEST_S)


@pytest.fixture
def hosts(site):  # noqa: F811 (a fixture)
    """Hosts with the programs that the tutorial uses. The first one has a journal and a log file."""
    site.secure()
    for name in PROGRAMS:
        Path(site.environ["PYTHONPATH"], name).symlink_to(shutil.which(name))
    write_journal(site.home(1) / "machine/system.journal", b"unit failed", behind_s=3_600)
    (site.home(1) / "machine/boot.log").write_text("machine started\n")
    return site


@pytest.fixture
def receiver(hosts):
    with Receiver(host=hosts.hosts.address(BRIDGE)) as server:
        yield server


def test_the_tutorial_leads_from_one_host_to_three_of_which_two_may_die(hosts, receiver):
    """Each step has the result that the page describes."""
    reader, everyone = Reader(hosts), (1, 2, 3)

    def notification(text):
        def mentioning():
            return [sent for sent in receiver.requests if text in sent.headers["Title"] + sent.body.decode()]

        return eventually(mentioning, timeout_s=LONGEST_S)[0]

    _, make_folder, serve = steps("## 1. Install")
    for number in everyone:
        hosts.run(number, make_folder, HOME=str(hosts.home(number)))
    server = reader.start(serve)
    server.wait_for("ready")

    collect, write_lines = steps("## 2. Ship this machine")
    collector = reader.start(collect)
    reader.repeat("threefold read", until="machine started")
    reader.repeat("threefold read", until="unit failed")
    reader.run(write_lines)

    search, table, changes = steps("## 3. Find an error")
    assert 1 == len(reader.repeat(search, until="card declined").splitlines())
    assert ["customer\torders\tfailed", "ada\t1\t0", "bob\t2\t1"] == reader.run(table).splitlines()
    assert re.search(r"\bnew\b.*card declined", reader.run(changes))

    (destination,) = blocks(PAGE, "## 4. Connect a chat", "toml")
    for number in everyone:
        settings = hosts.home(number) / "logs/config.toml"
        settings.write_text(settings.read_text() + re.sub(r'https?://[^"]+', receiver.url, destination))
    reader.repeat(*steps("## 4. Connect a chat"), until="created")  # the server notices the file within a second

    crash, show_error = steps("## 5. Catch a crash")
    reader.run(f"{crash.strip()} || true")
    assert "view=error" in notification("KeyError").headers["Click"]
    assert "cart.py" in reader.run(show_error)

    assert '"pinned":true' in reader.run(*steps("## 6. Save a search"))

    secrets, serve, variables, collect, status, write_line, search = steps("## 7. Add two hosts")
    reader.run(secrets.replace("$host:logs", "../$host/logs:"))
    token = (hosts.home(1) / "logs/admin.token").read_text().strip()
    hosts.environ |= {"FACADE_TOKEN": token, "FACADE_CA_FILE": reader.run(f"{variables}echo $FACADE_CA_FILE").strip()}
    assert 0 == server.stop()
    assert 0 == collector.stop()
    servers = [reader.start(line, number) for number, line in zip(everyone, serve.splitlines(), strict=True)]
    hosts.wait_until_in_sync(*everyone, token=token)
    reader.start(collect)
    reader.repeat(status, until="safe: any two nodes may die")
    for server in servers[:2]:
        server.kill()
    reader.run(write_line)
    notification("out of stock")
    *errors, saved = reader.run(search).splitlines()
    expected = ["card declined", "KeyError", "out of stock"]
    assert expected == re.findall("|".join(expected), "\n".join(errors))
    assert '"query":"@service=shop level>=error"' in saved
