"""Earlier versions of the product, from the history of this repository."""

import subprocess

from scripts.launcher.processes import ROOT


def unpacked(commit, folder):
    """A folder below `folder` with the files of a commit; they run with the libraries of this version."""
    (made := folder / commit).mkdir()
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x"], cwd=made, input=archive, check=True)
    return made
