"""A forked program looks like one with an interpreter of its own."""

import json
import subprocess
import sys

from scripts.launcher.processes import ROOT

PROGRAM = """
import json, os, sys, psutil
print(json.dumps([psutil.Process().cmdline()[1:], sys.argv[1:], os.environ.get("SECRET"), os.getsid(0) == os.getpid()]))
print(json.dumps("scripts.launcher.forks" in sys.modules))
sys.exit(3)
"""
LAUNCHER = """
import os, sys
from scripts.launcher import forks, processes
processes.ROOT, os.environ["SECRET"] = sys.argv[1], "x"
sys.path.append(sys.argv[1])
waiting = forks.Forks(1)
for _ in range(2):
    child = waiting.start(["program", "a b", "c" * 2_000], {})
    child.wait(60)
    print(child.poll(), flush=True)
"""


def test_a_fork_has_the_command_line_and_environment_of_its_program(tmp_path):
    """It shares the imports of the launcher. A program for which no fork waits gets a new interpreter."""
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, "-c", LAUNCHER, str(tmp_path)]
    output = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=True, timeout=120).stdout

    arguments = ["a b", "c" * 2_000]
    seen = [["-E", "-m", "program", *arguments], arguments, None, True]
    assert [seen, True, 3, seen, False, 3] == [json.loads(line) for line in output.splitlines()]
