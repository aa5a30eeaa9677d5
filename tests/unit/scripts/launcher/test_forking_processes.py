"""A forked program looks like one with an interpreter of its own."""

import json
import subprocess
import sys

import pytest

from scripts.launcher.background_processes import ROOT

PROGRAM = """
import json, os, sys, psutil
from common.runtime import process_setup
from common.telemetry import logs
logs.configure("program", sys.stdout)
process_setup.log.info(
    "running",
    command=psutil.Process().cmdline()[1:],
    arguments=sys.argv[1:],
    variables=[sorted({"SECRET", "OWN"} & {*environ}) for environ in (os.environ, psutil.Process().environ())],
    has_session=os.getsid(0) == os.getpid(),
    is_fork="scripts.launcher.forking_processes" in sys.modules,
)
sys.exit(3)
"""
LAUNCHER = """
import sys
from common.runtime import process_setup
from common.telemetry import logs
from scripts.launcher import forking_processes, background_processes
logs.configure("launcher", sys.stdout)
process_setup.log.bind()  # as its first line would, this fixes the configuration of a logger
background_processes.ROOT = sys.argv[1]
sys.path.append(sys.argv[1])
waiting = forking_processes.Forks(1)
for _ in range(2):
    child = waiting.start(["program", "a b", "c" * 2_000], {"OWN": "x"})
    child.wait(60)
    assert 3 == child.poll()
forgotten = forking_processes.Forks(1)
"""


@pytest.mark.slow
def test_a_fork_has_the_command_line_environment_and_log_of_its_program(tmp_path):
    """A program for which no fork waits gets a new interpreter. A fork that still waits does not delay the exit."""
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "common").symlink_to(ROOT / "common")
    command = [sys.executable, "-c", LAUNCHER, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, cwd=ROOT, env={"SECRET": "x"}, check=True, timeout=120)

    forked, spawned = map(json.loads, ended.stdout.splitlines())
    assert forked["is_fork"]
    assert not spawned["is_fork"]
    for line in (forked, spawned):
        assert ["a b", "c" * 2_000] == line["arguments"]
        assert ["-E", "-m", "program", *line["arguments"]] == line["command"]
        assert [["OWN"], ["OWN"]] == line["variables"]
        assert "program" == line["service"]
        assert line["has_session"]
