"""Earlier versions of the product, from the history of this repository."""

import lzma
import os
import subprocess

from scripts.launcher.processes import ROOT, start

EARLIER = ROOT / "tests/unit/nodes/storage/earlier"  # journals that earlier versions have made


def checkout_of(commit, folder):
    """A folder below `folder` with the files of a commit; they run with the libraries of this version."""
    (made := folder / commit).mkdir()
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x"], cwd=made, input=archive, check=True)
    return made


def start_unready(cluster, spec, checkout=ROOT):
    """Start a process of a cluster from a checkout, without waiting until it is ready."""
    log = cluster.folder / f"logs/{spec.name}.log"
    start(spec.arguments, log, environ=os.environ, within=("env", f"--chdir={checkout}"))


def unpack(version, path):
    """Write a file that a version has left to a path."""
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(lzma.decompress((EARLIER / f"{version}.sqlite.xz").read_bytes()))
