"""Upgrades the backup unit that the setup of release 0.7.0 has written."""

import re

from scripts.machine.setup_plan import SetupPlan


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
