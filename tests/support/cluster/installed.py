"""The built wheel, installed as users install it."""

import fcntl
import os
import subprocess
import sys
import sysconfig
import venv
from contextlib import contextmanager
from pathlib import Path

import pytest

from scripts.launcher.background_processes import ROOT

LONGEST_S = 120


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """The wheel of this checkout; the build backend is in this environment, so nothing is downloaded."""
    with _shared_folder(tmp_path_factory, "wheel") as folder:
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
    with _shared_folder(tmp_path_factory, "installed") as folder:
        if not (program := folder / "bin" / "threefold").exists():
            venv.create(folder, symlinks=True)
            pip = [sys.executable, "-m", "pip", "--python", str(folder), "install", "--quiet"]
            run([*pip, "--no-deps", "--no-index", "--no-compile", str(wheel)], folder, {})
            (packages,) = folder.glob("lib/python*/site-packages")
            (packages / "libraries.pth").write_text(sysconfig.get_path("purelib"))
    return str(program)


@contextmanager
def _shared_folder(tmp_path_factory, name):
    """A folder for all modules and processes of this test run, which is locked during the block."""
    base = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        base = base.parent
    with (base / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        (base / name).mkdir(exist_ok=True)
        yield base / name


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
