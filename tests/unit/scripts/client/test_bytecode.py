"""Root leaves nothing in a user's installation that the user could not remove."""

import os
import subprocess
import sys

import pytest

from scripts.launcher import background_processes
from tests.support.installation import install_client

pytestmark = [pytest.mark.slow, pytest.mark.needs("root")]
USER = 61_234


@pytest.mark.parametrize(
    ("owner", "start"),
    [
        (USER, "from threefold.program import run; run()"),
        (USER, "import runpy; runpy.run_module('threefold', run_name='__main__')"),
        (0, "from threefold.program import run; run()"),
    ],
)
def test_root_caches_bytecode_only_in_its_own_installation(tmp_path, owner, start):
    install_client(tmp_path, is_light=True)
    (tmp_path / "early.pth").write_text("import early")  # as uv's environments have
    (tmp_path / "early.py").touch()
    (tmp_path / "late.py").touch()
    for path in (tmp_path, *tmp_path.rglob("*")):
        os.chown(path, owner, owner)
    child = "atexit.register(subprocess.run, [sys.executable, '-c', 'import late'])"
    script = f"import atexit, site, subprocess, sys; site.addsitedir('.'); {child}; {start}"

    subprocess.run([sys.executable, "-c", script, "--help"], cwd=tmp_path, env={}, check=True, timeout=60)

    assert (owner == 0) == any(tmp_path.rglob("__pycache__"))


@pytest.mark.parametrize("owner", [0, USER])
def test_so_do_the_processes_of_a_host(tmp_path, monkeypatch, owner):
    (tmp_path / "program.py").touch()
    os.chown(tmp_path / "program.py", owner, owner)
    monkeypatch.setattr(background_processes, "__file__", str(tmp_path / "program.py"))

    subprocess.run(background_processes.command_line(["program"]), cwd=tmp_path, check=True, timeout=60)

    assert (owner == 0) == (tmp_path / "__pycache__").exists()
