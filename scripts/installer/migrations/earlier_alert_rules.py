"""Lists the default alert rules of earlier releases, and offers the commands that bring them up to date.

A rule's *form* is the pair of its arguments for `threefold alerts add` and its title.
"""

import shlex
from collections.abc import Mapping
from typing import Any

from scripts.installer.migrations.alert_rule_updates import Settings, settings_of, update_of
from scripts.installer.migrations.backup_jobs import BACKUP_CRON_JOB
from scripts.machine.files_programs_systemd import Machine
from scripts.machine.setup_plan import say

Form = tuple[str, str]
Alerts = Mapping[str, Mapping[str, Any]]  # the stored rules by name, as the HTTP API returns them

# The forms that release 0.8.0 gave those rules that have changed since.
RULES_OF_0_8 = {
    "failed-units": ("'systemd.failed_unit=*' --new 10m --by @host", "{@host}: {error}"),
    "new-errors": (
        "'level>=error -systemd.failed_unit=* -JOB_TYPE=stop' --new 30d --by @service",
        "{@service}: {error}",
    ),
    "failed-requests": (
        (
            "'status>=100 status<600 | stats count() as requests, count() if (status>=500) as failed,"
            " last(status) if (status>=500) as threefold.example by @service | math failed / requests as rate"
            " | where rate>0.05 failed>=5' --window 5m --every 1m"
        ),
        "{@service}: {rate:%} of requests fail ({failed} of {requests})",
    ),
    "collectors": (
        "'@service=threefold-heartbeat behind_s<300' --absent 3m --by @host",
        (
            "{@host}: no current logs for {duration}, so its errors raise no alerts;"
            " the machine or its collector is down, or far behind"
        ),
    ),
    "log-backup": ("@service=threefold-backup --absent 26h", "Threefold: no backup of the log for {duration}"),
}
_RULES_OF_0_9 = {  # The same for release 0.9.0.
    "failed-requests": (
        (
            "'@record(status) = * | stats count() as requests, count() if (@record(status) >= 500) as failed,"
            " last(@record(status)) if (@record(status) >= 500) as threefold.example by @service, @record(environment)"
            " | math failed / requests as rate | where rate>0.05 failed>=5' --window 5m --every 1m"
        ),
        "{@service}{in_environment}: {rate:%} of requests fail ({failed} of {requests})",
    ),
}
_RULES_OF_0_7 = {  # The same for release 0.7.0, which had no titles.
    "new-errors": ("level>=error --new 30d --by @service", ""),
    "failed-requests": (RULES_OF_0_8["failed-requests"][0], ""),
    "collectors": (RULES_OF_0_8["collectors"][0], ""),
    "log-backup": (RULES_OF_0_8["log-backup"][0], ""),
}
OLD_BACKUP_RULE = "host-backups"  # In a cluster, release 0.8.0 added today's `log-backup` under this name.


def earlier_defaults(rule: str) -> list[Settings]:
    """Return the settings that a default rule had in each earlier release, the newest release first."""
    return [settings_of(*forms[rule]) for forms in (_RULES_OF_0_9, RULES_OF_0_8, _RULES_OF_0_7) if rule in forms]


def required_form(machine: Machine, rule: str) -> Form | None:
    """Return the earlier form that a rule must keep on this machine, or None if today's fits.

    That applies to `log-backup` while the backups run from BACKUP_CRON_JOB. That job does not name its host in the log,
    so today's rule would not see it.
    """
    return RULES_OF_0_8[rule] if rule == "log-backup" and machine.has(BACKUP_CRON_JOB) else None


def needs_second_backup_rule(alerts: Alerts) -> bool:
    """Check whether today's `log-backup` must be added under the name OLD_BACKUP_RULE, because setup changes no rule.

    Up to release 0.8.0, `log-backup` was not grouped by host, so it stays quiet while any host makes backups.
    """
    return "log-backup" in alerts and not alerts["log-backup"].get("by") and OLD_BACKUP_RULE not in alerts


def offer_updates(machine: Machine, alerts: Alerts, current_forms: Mapping[str, Form]) -> None:
    """Print the commands that would bring the default rules of an earlier setup up to date. No rule is changed."""
    updates = {}
    for name, alert in alerts.items():
        # Skip the user's own rules, the default rules that have not changed, and any that must keep its old form.
        if name not in RULES_OF_0_8 or required_form(machine, name):
            continue
        update = update_of(alert, settings_of(*current_forms[name]), earlier_defaults(name))
        if update:
            updates[name] = update
    if not updates:
        return

    say("  Your rules are kept. Newer ones are more precise, and send fewer notifications, even in a flood.")
    say("  To update yours, run the following. Known errors stay known, and mutes stay in force.")
    for name, update in updates.items():
        if update.remark:
            say(f"    # {name}: {update.remark}")
        say(f"    sudo threefold alerts add {shlex.join(update.arguments)}")
    # Once `log-backup` is updated, it does the same as OLD_BACKUP_RULE.
    if "log-backup" in updates and OLD_BACKUP_RULE in alerts:
        say(f"    sudo threefold alerts remove {OLD_BACKUP_RULE}")
