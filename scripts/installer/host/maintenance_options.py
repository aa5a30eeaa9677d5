"""Runs the options of `threefold setup` that maintain existing services instead of installing them.

These tasks are `--restart`, `--settings`, `--remove`, `--refill` and `--save-positions`.
"""

from collections.abc import Mapping
from typing import Any

import click

from common.errors import FatalError
from scripts.client.errors import Error
from scripts.installer import TASK_USAGE
from scripts.installer.host import resend_after_restore, restart_and_remove
from scripts.installer.invitations.restart_with_rollback import LOSS_FLAG, LOSS_HELP
from scripts.installer.invitations.settings_transfer import take_settings
from scripts.machine import service_installation
from scripts.machine.files_programs_systemd import Machine
from scripts.machine.setup_plan import SetupPlan
from scripts.shared.local_systemd_service import LocalHost

OPTIONS = (  # The light client has --restart and --remove, too.
    click.Option(["--settings"], is_flag=True, help="Apply settings with a code from `invite settings`."),
    click.Option([LOSS_FLAG], is_flag=True, help=f"With --settings: {LOSS_HELP}"),
    click.Option(["--refill"], is_flag=True, help="After a restore: collect the lines since the backup again."),
    click.Option(
        ["--backup-time"],
        type=click.DateTime(["%Y-%m-%dT%H:%M:%S.%f%z", "%Y-%m-%dT%H:%M:%S%z"]),
        metavar="TIME",
        help="With --refill: the time of a backup that another host has restored, such as 2026-11-24T04:30:07Z.",
    ),
    click.Option(
        ["--save-positions"],
        type=click.Path(file_okay=False, resolve_path=True),
        metavar="BACKUP",
        help="Only save the collector's positions beside this backup, for --refill. The daily backup does that.",
    ),
)
TASKS = {  # each with the further parameters that it takes
    "restart": {"yes", "dry_run"},
    "settings": {"yes", "dry_run", "allow_data_loss"},
    "remove": {"yes", "dry_run"},
    "refill": {"yes", "dry_run", "backup_time"},
    "save_positions": {"yes"},
}
PARAMETERS = (*TASKS, "backup_time", "allow_data_loss")


def run_and_exit_if_asked(machine: Machine, parameters: Mapping[str, Any]) -> None:
    """Run the task that the command's parameters name, and end the command. Returns if they name none."""
    # An option that was not given is False, None or (). `is not False` keeps a value of 0, which equals False.
    given = {name for name, value in parameters.items() if value is not False and value not in (None, ())}
    if "backup_time" in given and "refill" not in given:
        raise click.UsageError("--backup-time needs --refill")
    if "allow_data_loss" in given and "settings" not in given:
        raise click.UsageError(f"{LOSS_FLAG} needs --settings")
    task = next((name for name in TASKS if name in given), None)
    if task is None:
        return

    # TASKS has the options that may accompany each task. Apart from those, only the task itself may be given.
    if given - TASKS[task] != {task}:
        raise click.UsageError(
            TASK_USAGE.format("--save-positions BACKUP" if task == "save_positions" else f"--{task}")
        )

    try:
        if task == "save_positions":
            resend_after_restore.save_positions(machine, parameters[task])
            raise click.exceptions.Exit
        plan = SetupPlan(machine, is_dry_run=parameters["dry_run"])
        host = LocalHost(machine, service_installation.running_installation().program)
        if task == "settings":
            modes = {name: parameters[name] for name in ("dry_run", "yes")}
            take_settings(plan, host, allows_loss=parameters["allow_data_loss"], **modes)
            raise click.exceptions.Exit
        if task == "restart":
            summary = restart_and_remove.plan_restart(plan, host)
        elif task == "remove":
            summary = restart_and_remove.plan_removal(plan, host)
        else:
            summary = resend_after_restore.plan_refill(plan, host, parameters["backup_time"])
        plan.carry_out(is_confirmed=parameters["yes"], summary=summary)
    except (Error, FatalError, OSError) as error:
        raise click.ClickException(str(error)) from error
    raise click.exceptions.Exit
