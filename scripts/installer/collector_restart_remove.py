"""Plans `threefold setup --restart` and `threefold setup --remove` for the collector's service.

`scripts.installer.host.restart_and_remove` builds on this for a machine that also runs a host.
"""

import shutil
import socket
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from ..machine import service_installation
from ..machine.files_programs_systemd import SETTINGS, UNITS, Machine, SetupError
from ..machine.setup_plan import SetupPlan
from . import collector_service

REMOVED_UNITS = f"{SETTINGS}/removed-units"  # People may have edited them.
JOIN_PROGRESS = f"{SETTINGS}/join.json"


def plan_restart(plan: SetupPlan) -> str:
    """Add the restart of the collector if it runs, and return what to say afterwards."""
    machine = plan.machine
    if machine.command_of(collector_service.UNIT) is None:
        raise SetupError("this machine has no Threefold service to restart; `threefold setup` makes them")
    if not machine.is_active(collector_service.UNIT):
        return f"{collector_service.UNIT} was stopped, and stays stopped."
    check_release(plan, collector_service.UNIT)
    plan.add(f"restart {collector_service.UNIT}", partial(restart, machine, collector_service.UNIT))
    plan.add("check that it keeps running", partial(collector_service.watch, machine))
    return "The collector has been restarted."


def check_release(plan: SetupPlan, unit: str) -> None:
    """Refuse the plan if the unit runs another installation of Threefold with a different version than this one.

    The user has probably upgraded the wrong installation, and a restart would only look like an upgrade.
    """
    machine = plan.machine
    program = (machine.command_of(unit) or "").strip().partition(" ")[0]
    running = service_installation.running_installation().program
    if program == running or not program.endswith("/threefold") or not machine.has(running):
        return
    if machine.run(program, "--version") != machine.run(running, "--version"):
        plan.refuse(f"{unit} runs {program}, which is another version: upgrade it as in docs/operate/upgrade.md")


def restart(machine: Machine, unit: str) -> None:
    machine.run("systemctl", "daemon-reload")
    machine.run("systemctl", "restart", unit)


def plan_removal(plan: SetupPlan) -> str:
    """Add the removal of a collector that runs alone, and return what to say afterwards."""
    plan_unit_removal(plan, [collector_service.UNIT])
    plan_deletion(plan, [JOIN_PROGRESS])
    summary = removal_summary(plan.machine, {})
    return (
        f"{summary}\nSo that this machine is not reported as silent, run on a host:\n"
        f"  threefold alerts retire collectors --group @host={socket.gethostname()}\n"
        "Its token can still write. To revoke it, run `threefold tokens remove NAME` there."
    )


def plan_unit_removal(plan: SetupPlan, units: Sequence[str]) -> None:
    """Stop units in this order, and move their files and drop-ins to REMOVED_UNITS."""
    machine = plan.machine

    def remove(unit: str) -> None:
        if machine.command_of(unit) is not None:
            machine.run("systemctl", "disable", "--now", unit)
        for path in filter(machine.has, (f"{UNITS}/{unit}", f"{UNITS}/{unit}.d")):
            set_aside(machine, path)
        machine.run("systemctl", "daemon-reload")
        machine.run("systemctl", "reset-failed", f"{unit}*")  # Unlike a name, a pattern need not match.

    for unit in units:
        if machine.command_of(unit) is not None or machine.has(f"{UNITS}/{unit}.d"):
            plan.add(f"stop and remove {unit}", partial(remove, unit))


def set_aside(machine: Machine, path: str) -> None:
    """Move a file or a folder to REMOVED_UNITS, in place of one from an earlier removal."""
    target = f"{REMOVED_UNITS}/{Path(path).name}"
    machine.path(REMOVED_UNITS).mkdir(mode=0o700, parents=True, exist_ok=True)
    machine.delete(target)
    shutil.move(machine.path(path), machine.path(target))


def plan_deletion(plan: SetupPlan, paths: Sequence[str]) -> None:
    for path in filter(plan.machine.has, paths):
        plan.add(f"delete {path}", partial(plan.machine.delete, path))


def removal_summary(machine: Machine, of_host: Mapping[str, str]) -> str:
    """Return the final message of a removal, which lists each path that is kept and what it holds.

    `of_host` has the further paths of a host, each with its description.
    """
    state = collector_service.state_folder(machine)
    if machine.path(state).is_symlink():  # systemd keeps it in /var/lib/private.
        state = str(Path(state).parent / machine.path(state).readlink())
    usual = {
        SETTINGS: "the settings and secrets, and the units in removed-units",
        state: "the collector's positions, so that a later setup stores no line twice",
        service_installation.FOLDER: "the program",
        service_installation.LINK: "the command",
    }
    kept = dict(of_host)
    for path in filter(machine.has, usual):
        kept.setdefault(path, usual[path])
    width = max(map(len, kept), default=0)
    rows = "".join(f"\n  {path:{width}}  {content}" for path, content in kept.items())
    return "No Threefold service is left." + (f" This is kept:{rows}" if kept else "")
