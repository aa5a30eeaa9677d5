"""Imitates the installation of the package `threefold`, which is much faster than building its wheel."""

import shutil

from scripts.client.hatch_build import copy_programs
from scripts.client.program import PROGRAMS
from scripts.launcher.background_processes import ROOT


def install_client(site, *, is_light, checkout=ROOT):
    """Copy the client into a folder like site-packages. The light client also gets its commands, as in its wheel."""
    shutil.copytree(checkout / "scripts/client", site / "threefold", ignore=shutil.ignore_patterns("__pycache__"))
    if is_light:
        copy_programs(checkout / "scripts", site / "threefold" / PROGRAMS)
