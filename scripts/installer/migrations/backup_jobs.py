"""Keeps the backup's cron job that the manual of release 0.6.0 described, and upgrades the backup unit of 0.7.0."""

import re
from pathlib import Path

from scripts.machine.setup_plan import SetupPlan

BACKUP_CRON_JOB = "/etc/cron.daily/threefold-backup"


def plan_keeping_cron_job(plan: SetupPlan, folder: str | None) -> None:
    """Note that the existing cron job is kept instead of a unit. `folder` is `--backup`, which must be the job's."""
    # Find the absolute paths in the job, without its comments. One of them must be the requested target.
    paths_of_job = re.findall(r"""/[^\s"';]+""", re.sub("#.*", "", plan.machine.read(BACKUP_CRON_JOB)))
    if folder and Path(folder, "threefold") not in map(Path, paths_of_job):
        plan.refuse(f"{BACKUP_CRON_JOB} backs up into another folder: edit or delete it")
    plan.note(f"{BACKUP_CRON_JOB} is kept, and no second backup is set up")


def plan_unit_upgrade(plan: SetupPlan, unit_file: str, command: re.Match[str]) -> None:
    """Add a step that upgrades a backup unit written by release 0.7.0, and leaves its other lines as they are.

    The unit then saves the collector's positions first, and adds this host's name to its log record. `command` is the
    match of the backup command in the unit's text, with the groups `program` and `target`.
    """
    text = command.string
    if "--save-positions" in text:  # A user who has commented that line out does not get it back.
        return

    # For systemd, "-" means that a failure does not stop the backup, and "+" runs the command as root.
    saving = f"ExecStartPre=-+{command['program']} setup --save-positions {command['target'].rstrip('/')}\n"
    text = text[: command.start()] + saving + text[command.start() :]
    text = text.replace(" --field service=threefold-backup\n", " --field service=threefold-backup --field host=%H\n")

    def update() -> None:
        plan.machine.rewrite(unit_file, text)
        plan.machine.run("systemctl", "daemon-reload")

    plan.add(f"update {unit_file}: also save the collector's positions, and name this host", update, text)
