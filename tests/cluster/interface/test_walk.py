"""Runs the assignment's page, docs/start/failover.md, of which README.md shows an excerpt."""

import ast
import os
import re
import subprocess
import time
from functools import partial

import pytest
import urllib3

from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.clusters import wait_for_all_nodes
from tests.support.commands import threefold
from tests.support.manual import blocks
from tests.support.served import status_of
from tests.support.stock_client import wait_for_members
from tests.support.waiting import eventually

WALK = (ROOT / "docs/start/failover.md").read_text()
DIFFERENT = {  # what differs in each run; spaces come first, since a table pads its cells to the widest
    r" +": " ",
    r"[0-9a-f]{8}-[0-9a-f-]{27}": "<uuid>",
    r"\d{4}-\d\d-\d\dT[\d:.]+Z": "<time>",
    r"00-[0-9a-f]{32}-[0-9a-f]{16}-00": "<traceparent>",
    r"[0-9a-f]{32}": "<trace>",
    r"(localhost|127\.0\.0\.1):\d+": "<address>",
    r"\S*logs/(facade|logging)(-\d)?": r"logs/\1",
    r"│ \d \(": "│ <node> (",
    r"━+": "━",
    r"\d+\.\d s": "<seconds>",
    r"\d+ s ago": "<age>",
    r"processes [\d, ]+": "<processes>",
    r"│ \d+ │ ready": "│ <pid> │ ready",
}
# Commands that only look. On a busy machine the summary of the log, the map and the status may take a while.
LOOKS = re.compile(r"^curl localhost|^grep|send_get_req|cluster map|threefold status")
RETRY_S = 1.0  # between two such commands, which take CPU time from the cluster that they wait for


def walk_through():
    """(command, printed output) of each step of the walk-through."""
    for block in re.findall(r"```console\n(.*?)```", WALK, re.DOTALL):
        for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            command, *output = part.splitlines()
            yield command, [line for line in output if line != "…"]


def comparable(line):
    """A printed line without what differs in each run."""
    for pattern, name in DIFFERENT.items():
        line = re.sub(pattern, name, line)
    return line


def difference(command, output, environ):
    """Run a command, and say how it differs from the documented output, if it does. A wrong log fails at once."""
    ended = subprocess.run(
        ["/bin/sh", "-c", command], cwd=ROOT, env=environ, capture_output=True, text=True, check=False, timeout=120
    )
    for logs in re.findall(r'"logs":\[.*?\]', "".join(output)):
        assert logs in ended.stdout, f"{command}\n{ended.stdout}{ended.stderr}"
    if ended.returncode:
        return f"exit code {ended.returncode}\n{ended.stdout}{ended.stderr}"
    printed = iter(map(comparable, ended.stdout.splitlines()))
    for line in map(comparable, output):
        pattern = re.escape(line).replace("…", ".*")
        if not any(re.fullmatch(pattern, candidate) for candidate in printed):
            return f"no {line!r} in its place in:\n{ended.stdout}"
    return ""


def has_entries(facade, count):
    return count == (status_of(facade) or {}).get("hazelcast", {}).get("entries")


def notes(command, environ):
    """What a command of `threefold` prints beside its output."""
    ended = threefold(*command.split()[1:], **environ)
    assert 0 == ended.returncode, ended.stderr
    return ended.stderr


@pytest.fixture
def cluster_of_reader(tmp_path, runtime):
    """A cluster that is down, on free ports, for a reader who types the commands."""
    del runtime
    write_config(tmp_path / "config.toml", messages_nodes=3, more="[logs]\ntexts = true\n")  # as in the checkout
    made = Cluster(tmp_path / "config.toml")
    yield made
    made.down()
    made.close()


def test_the_readme_shows_an_excerpt():
    """Its commands and their output are those of the tested page, in the same order."""
    (excerpt,) = blocks("README.md", "## Kill two nodes", "console")
    remaining = iter(WALK.splitlines())

    assert [] == [line for line in excerpt.splitlines() if line not in remaining]


def test_each_function_of_the_table_is_in_the_file_that_it_links_to():
    files = dict(re.findall(r"^\[`(.+)`]: (.+)$", WALK, re.MULTILINE))
    names = set(re.findall(r"\[`([\w.]+)`](?![(:])", WALK))
    assert len(names) >= 15

    for name in names:
        scope = ast.parse((ROOT / "docs/start" / files[name]).read_text())
        for part in name.split("."):
            scope = next((node for node in scope.body if getattr(node, "name", "") == part), None)
            assert scope, f"{files[name]} has no {name}"


@pytest.mark.needs("curl")
def test_the_walk_through_prints_what_the_page_shows(cluster_of_reader, tmp_path):
    """Each command exits with 0, and prints the documented lines in the same order. A table says if it is cut."""
    facade = cluster_of_reader.settings.facade.address
    environ = os.environ | {
        "THREEFOLD_CONFIG": str(tmp_path / "config.toml"),
        "FACADE_URL": f"http://{facade}/facade",
        "REPLIES_DIR": str(tmp_path / "replies"),
    }
    commands = list(walk_through())
    assert len(commands) >= 10
    has_eleven_messages = True  # whenever a table is shown
    for command, output in commands:
        typed = command.replace("localhost:5000", facade).replace("data/logs", str(cluster_of_reader.folder / "logs"))
        if "kill_node.sh 1 2" in command:
            server = urllib3.request("GET", f"http://{facade}/livez", timeout=60.0).headers.get("Server")
            assert "waitress" == server
            wait_for_all_nodes(cluster_of_reader)
        if "cluster map" in command:  # Asking for the status is much cheaper than repeating a command.
            entries, members = re.fullmatch(r"entries: (\d+); members: (.+)", output[-1]).groups()
            wait_for_members(cluster_of_reader, len(members.split()))
            eventually(partial(has_entries, facade, int(entries)))
        if command.endswith("grep safe:"):
            wait_for_all_nodes(cluster_of_reader)
        ends_s = time.monotonic() + (60 if LOOKS.search(command) else 0)
        while found := difference(typed, output, environ):
            assert time.monotonic() < ends_s, f"{command}: {found}"
            time.sleep(RETRY_S)
        if "threefold send" in command:
            has_eleven_messages = False
        if has_eleven_messages and re.search("cluster (received|map)", command):
            assert "only the newest 10;" in notes(f"{typed} --limit 10", environ)
            assert "only the newest" not in notes(f"{typed} --limit 11", environ)
