"""The built wheel, installed as users install it."""

import os
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from scripts.launcher.background_processes import ROOT

LONGEST_S = 120


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """The wheel of this checkout; the build backend is in this environment, so nothing is downloaded."""
    (folder := tmp_path_factory.getbasetemp() / "wheel").mkdir(exist_ok=True)  # shared by the modules that import this
    return next(folder.glob("*.whl"), None) or build(ROOT, folder, "--wheel")


def build(source, folder, *options):
    """Build a wheel; without options, from a source distribution."""
    uv = Path(sysconfig.get_path("scripts")) / "uv"
    run(
        [
            str(uv),
            "build",
            "--quiet",
            "--offline",
            "--no-build-isolation",
            "--python",
            sys.executable,
            *options,
            "--out-dir",
            str(folder),
            str(source),
        ],
        folder,
        {},
    )
    (built,) = folder.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def threefold(wheel, tmp_path_factory):
    """The path of the console script in a new virtual environment, which has the libraries of this one."""
    folder = tmp_path_factory.getbasetemp() / "installed"  # shared like the wheel
    if (program := folder / "bin" / "threefold").exists():
        return str(program)
    venv.create(folder, symlinks=True)
    pip = [sys.executable, "-m", "pip", "--python", str(folder), "install", "--quiet", "--no-deps", "--no-index"]
    run([*pip, "--no-compile", str(wheel)], folder, {})
    (packages,) = folder.glob("lib/python*/site-packages")
    (packages / "libraries.pth").write_text(sysconfig.get_path("purelib"))
    return str(program)


def run(command, folder, environ, *, stdin=""):
    """Run a command in a folder with some text as its input, and return its output; it must succeed."""
    own = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "PYTHONHOME")}
    ended = subprocess.run(
        command,
        cwd=folder,
        env=own | environ,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=LONGEST_S,
        check=False,
    )
    assert 0 == ended.returncode, f"{command}\n{ended.stdout}{ended.stderr}"
    return ended.stdout
