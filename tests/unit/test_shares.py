"""`make test` divides the test files among processes, and must leave none out."""

import os
import re
import subprocess
import sys

import pytest

from scripts.launcher.background_processes import ROOT


def output_of(*command):
    environ = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}  # Their imports are most of a start.
    return subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=True).stdout


@pytest.mark.slow
@pytest.mark.needs("make")
def test_the_processes_of_make_test_run_each_file_once(tmp_path):
    files = sorted(f"test_{number}.py" for number in range(20))
    for name in files:
        (tmp_path / name).write_text("def test_it():\n    pass\n")
    planned = output_of("make", "--dry-run", "suite-quick", "PROCESSES=3")
    command = (sys.executable, "-m", "pytest", "-p", "tests.support.selection.shares", "--collect-only", "-q")

    shares = [
        re.findall(r"test_\d+\.py", output_of(*command, share, f"--rootdir={tmp_path}", tmp_path, tmp_path / files[0]))
        for share in re.findall(r"--share=\S+", planned)
    ]

    assert 3 == len(shares)
    assert files == sorted(name for share in shares for name in share)
