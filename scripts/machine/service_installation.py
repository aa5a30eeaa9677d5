"""Finds or makes an installation of `threefold` that the systemd services can run.

They cannot run one in a home folder, which is where pipx puts it. Such an installation is copied to /opt/threefold.
"""

import os
import re
import stat
import sys
import sysconfig
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ..client import bytecode
from .files_programs_systemd import Machine
from .setup_plan import SetupPlan

FOLDER = "/opt/threefold"
PROGRAM = f"{FOLDER}/bin/threefold"
LINK = "/usr/local/bin/threefold"
TEMPORARY = ("/tmp/", "/var/tmp/")  # noqa: S108 (each service has empty ones of its own)
HOMES = ("/home/", "/root/", "/run/user/")  # ProtectHome hides them from the host.
LAUNCHER = f"#!{FOLDER}/bin/python\nfrom threefold.program import run\n\nif __name__ == '__main__':\n    run()\n"
HOW_TO_INSTALL = (
    "Install it with your distribution's Python, from a checkout (.) or a wheel:\n"
    f"  sudo /usr/bin/python3 -m venv {FOLDER} && sudo {FOLDER}/bin/pip install .\n"
    f"  sudo {PROGRAM} setup"
)


class Installation(NamedTuple):
    """The paths of a program, its interpreter and its packages. `is_copyable`: a virtual environment has them all."""

    program: str
    python: str
    packages: str
    is_copyable: bool


def running_installation() -> Installation:
    """Return the paths of the installation that runs this code, and whether it can be copied as a whole."""
    # Go up one folder for each dot in the name of a module of the client, to the folder that has the top-level package.
    # The number of dots differs between the light client and a full installation.
    packages = Path(bytecode.__file__).resolve().parents[bytecode.__name__.count(".")]

    # It can be copied if it is a virtual environment that contains our code, unlike an editable install.
    is_copyable = sys.prefix != sys.base_prefix and packages == Path(sysconfig.get_path("purelib")).resolve()
    program = f"{sysconfig.get_path('scripts')}/threefold"
    return Installation(program, os.path.realpath(sys.executable), str(packages), is_copyable)


def plan_program(plan: SetupPlan) -> str:
    """Return the path of the program that the units will run, and add any steps that provide it.

    That is the running program if the services can use it, and otherwise a copy in FOLDER. It is also linked into the
    PATH. The plan is refused if neither works.
    """
    machine = plan.machine
    running = running_installation()
    paths = (running.python, running.packages, running.program)

    # The reason why a sandboxed service could not run this installation, such as that it is in a home folder, or "".
    # With an obstacle, the units use PROGRAM, which is the copy in FOLDER.
    obstacle = next(filter(None, (why_unusable(machine, path) for path in paths)), "")
    program = PROGRAM if obstacle else running.program

    if not machine.has(running.program):
        program = PROGRAM
        plan.refuse(f"the services need an installed program, and there is no {running.program}. {HOW_TO_INSTALL}")
    elif obstacle and (not running.is_copyable or why_unusable(machine, running.python)):
        plan.refuse(f"the services cannot run this installation: {obstacle}. {HOW_TO_INSTALL}")
    elif obstacle and running.program == PROGRAM:
        plan.refuse(f"the services cannot run this installation: {obstacle}. Run `sudo chmod -R a+rX {FOLDER}`")
    elif obstacle and not machine.has(PROGRAM):
        plan.add(f"copy this installation to {FOLDER}: {obstacle}", partial(_copy, machine, running))
        plan.note(f"the services run the copy, so upgrade them with {FOLDER}/bin/pip")
    elif obstacle and machine.run(PROGRAM, "--version") != machine.run(running.program, "--version"):
        plan.refuse(f"the services run {PROGRAM}, which is another version: upgrade it as in docs/operate/upgrade.md")

    if not machine.has(LINK):
        plan.add(f"link {LINK} to {program}", partial(machine.run, "ln", "--symbolic", program, LINK))
    return program


def why_unusable(machine: Machine, name: str, hidden: tuple[str, ...] = (*HOMES, *TEMPORARY)) -> str:
    """Return the reason why a service cannot use the program or folder at the path `name`, or "" if it can.

    `hidden` are the folders that the service's sandbox hides from it.
    """
    for folder in hidden:
        if f"{name}/".startswith(folder):
            return f"a service cannot see {name}, which is in {folder}"
    if not re.fullmatch(r"[\w/.+@-]+", name):
        return f"{name} has a space or another character that is special in a unit"
    for path in map(str, [*reversed(Path(name).parents), name]):
        if machine.has(path) and not machine.path(path).stat().st_mode & stat.S_IXOTH:
            return f"{path} is not accessible to other users"
    return ""


def _copy(machine: Machine, running: Installation) -> None:
    """Make a virtual environment with the same packages. Unlike pip, this needs neither the wheel nor a network."""
    machine.run(running.python, "-m", "venv", FOLDER)
    target = sysconfig.get_path("purelib", "venv", {"base": FOLDER})
    # The new environment has its own pip. pipx_shared.pth would load code from the home folder.
    installers = re.compile(r"(pip|setuptools|pkg_resources|_distutils_hack)(-.*)?|pipx_shared\.pth")
    packages = [path for path in machine.path(running.packages).iterdir() if not installers.fullmatch(path.name)]
    machine.run("cp", "--recursive", "--dereference", "--preserve=timestamps", *map(str, packages), target)
    machine.run("chmod", "--recursive", "u+rwX,go=rX", target)
    machine.write(PROGRAM, LAUNCHER, 0o755)  # last, because it marks the copy as complete
