"""Lists the default alert rules of earlier releases, and offers the commands that bring them up to date.

A rule's *form* is the pair of its arguments for `threefold alerts add` and its title.
"""

import shlex
from collections.abc import Mapping
from typing import Any

from scripts.installer.migrations.alert_rule_updates import Settings, settings_of, update_of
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


def earlier_defaults(rule: str) -> list[Settings]:
    """Return the settings that a default rule had in each earlier release, the newest release first."""
    return [settings_of(*forms[rule]) for forms in (_RULES_OF_0_9, RULES_OF_0_8, _RULES_OF_0_7) if rule in forms]


def offer_updates(alerts: Alerts, current_forms: Mapping[str, Form], second_backup_rule: str) -> None:
    """Print the commands that would bring the default rules of an earlier setup up to date. No rule is changed.

    `current_forms` has the rules that may be updated. `second_backup_rule` is the name under which setup adds today's
    `log-backup` beside an earlier one.
    """
    updates = {}
    for name, alert in alerts.items():
        # Skip the user's own rules, the default rules that have not changed, and any that must keep its old form.
        if name not in RULES_OF_0_8 or name not in current_forms:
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
    # Once `log-backup` is updated, it does the same as the second rule.
    if "log-backup" in updates and second_backup_rule in alerts:
        say(f"    sudo threefold alerts remove {second_backup_rule}")
