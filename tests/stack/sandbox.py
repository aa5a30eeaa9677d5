"""A throw-away machine named web-1, with the installed programs of this one and no network but its own loopback."""

import os
import sys
from pathlib import Path

from scripts.launcher.background_processes import ROOT

NEEDS = ("root", "bwrap")
NAME = "web-1"
VENV = "/opt/venv"  # Stack traces show this path.


def is_inside():
    return os.environ.get("STACK_SANDBOX") == NAME


def command(module, *arguments, folders):
    """The command that runs a module there. Only `folders`, which maps paths there to paths here, outlive it."""
    options = ["--unshare-net", "--unshare-pid", "--unshare-ipc", "--unshare-uts", "--hostname", NAME]
    options += ["--die-with-parent", "--as-pid-1"]  # so the caller's CPU time includes it
    options += ["--proc", "/proc", "--dev", "/dev", "--dir", "/tmp", "--dir", "/home/user"]  # noqa: S108 (its own)
    search_path = [folder for folder in os.get_exec_path() if folder.startswith("/")]
    settings = [path for path in Path("/etc").iterdir() if path.name != "machine-id"]
    system = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/sys", *settings]
    project = [ROOT, (ROOT / "build").resolve(), (ROOT / ".venv").resolve(), sys.base_prefix]
    for path in (*system, *project):
        options += ["--ro-bind-try", path, path]
    options += ["--ro-bind", sys.prefix, VENV]
    for there, here in folders.items():
        options += ["--bind", here, there]

    variables = {
        "PATH": os.pathsep.join([str(ROOT / "scripts"), f"{VENV}/bin", *search_path]),
        "PYTHONPATH": ROOT,
        "HOME": "/home/user",
        "STACK_SANDBOX": NAME,
        "LANG": "C.UTF-8",
    }
    if "TZ" in os.environ:
        variables["TZ"] = os.environ["TZ"]
    options += ["--chdir", "/home/user", "--clearenv"]
    for name, value in variables.items():
        options += ["--setenv", name, value]
    return ["bwrap", *map(str, options), f"{VENV}/bin/python", "-m", module, *arguments]
