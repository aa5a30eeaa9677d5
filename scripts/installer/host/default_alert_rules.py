"""Defines the default alert rules, and plans the steps with which `threefold setup` adds and tests them.

Rules are stored in the replicated log, so every host has them. `setup` never changes an existing rule, but
it prints the commands that would update it.
"""

import shlex
import sys
import warnings
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from common.alerts.destinations import catalog
from common.alerts.host_machine_lookup import machine_query
from common.alerts.title_templates import STATUS_TITLE
from common.protocol.status_diagnosis import HOST_DOWN
from common.query.grouping.group_by_dimensions import ENVIRONMENT, STATUS
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.values.text_normalisation import FAILED_UNIT
from scripts.client.errors import HintWarning
from scripts.installer.host.daily_backup_timer import BACKUP_CRON_JOB
from scripts.installer.migrations import earlier_alert_rules
from scripts.machine.files_programs_systemd import SETTINGS, SetupError
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import CONFIG, NOTIFY_URL, LocalHost

ADDED_RULES = f"{SETTINGS}/added-rules"  # their names, so that a rule which somebody has removed does not return
# JOB_TYPE leaves out "Failed unmounting /var", which many machines log at each shutdown.
_ERRORS = f"level>=error -{FAILED_UNIT}=* -JOB_TYPE=stop"
_FAILED_REQUESTS = (
    f"{STATUS} = * | stats count() as requests, count() if ({STATUS} >= 500) as failed,"
    f" last({STATUS}) if ({STATUS} >= 500) as threefold.example by @service, {ENVIRONMENT}"
    " | math failed / requests as rate | where rate>0.05 failed>=5"
)
# A sender chooses its environment, and could otherwise open any number of alerts.
_WORST_ENVIRONMENTS = " | sort failed desc | limit 10 by @service"
RULES = {  # the arguments of `threefold alerts add`
    # Each unit is a kind, so the lines of a crash are one notification, and so is a crash loop of any length.
    "failed-units": f"'{FAILED_UNIT}=*' --new 10m --by @host",
    "new-errors": f"'{_ERRORS}' --new 30d --by @service --by '{ENVIRONMENT}'",
    "failed-requests": f"'{_FAILED_REQUESTS}{_WORST_ENVIRONMENTS}' --window 5m --every 1m",
    "collectors": "'@service=threefold-heartbeat behind_s<300' --absent 3m --by @host --skip-down-hosts",
    # The quotes mean exactly this field. Without them, the status would advise @host, which journal entries have too.
    "log-backup": "'@service=threefold-backup \"host\"=*' --absent 26h --by @host",
    "digest": "--changes 08:00",
}
CLUSTER_RULES = {  # These watch Threefold's own hosts. A single host gets only the first.
    "health": "--status 2m",
    # The other hosts log this every 30 s, and stop when the host is back or removed. See `host_down_warnings`.
    "hosts": f"'\"{HOST_DOWN}\" cluster_host=* level>=warn' --above 0 --window 2m --every 1m --by cluster_host",
}
TITLES = {
    "collectors": (
        "{@host}: no current logs for {duration}, so its errors raise no alerts;"
        " the machine or its collector is down, or far behind"
    ),
    "digest": "Daily digest: {changes}",
    "new-errors": "{@service}{in_environment}: {error}",
    "failed-units": "{@host}{in_environment}: {error}",
    "failed-requests": "{@service}{in_environment}: {rate:%} of requests fail ({failed} of {requests})",
    "health": STATUS_TITLE,
    "hosts": "Threefold: the host {cluster_host} is down, or cut off from the cluster",
    "log-backup": "{@host}: no backup of Threefold's log for {duration}",
}
# The arguments and the title of `log-backup` on a host with BACKUP_CRON_JOB, which does not name its host in the log.
_CRON_BACKUP_RULE = ("@service=threefold-backup --absent 26h", "Threefold: no backup of the log for {duration}")
SECOND_BACKUP_RULE = "host-backups"  # The name for `log-backup` if a rule of that name is not grouped by host.
RULES_BY_MACHINE = ("collectors", "log-backup")  # They watch each machine until it is retired.


def retire_machine(host: LocalHost, name: str) -> None:
    """Stop watching the collector and the backups of a machine, until it sends again."""
    with host.client() as client:
        for rule in client.alerts():
            if rule["name"] in (*RULES_BY_MACHINE, SECOND_BACKUP_RULE) and rule.get("by") == ["@host"]:
                client.retire_alert(rule["name"], {"@host": name})


def retire_dead_host(host: LocalHost, address: str) -> None:
    """Stop the alert rules from watching the machine of the dead host at `address`.

    The machine's name is looked up in the log. If it is not there, this prints the commands to run by hand.
    """
    with host.client() as client, warnings.catch_warnings(action="ignore", category=HintWarning):
        lines = list(client.read(machine_query(address), newest_first=True, limit=1))
    if lines:
        retire_machine(host, str(lines[0].fields[COLLECTOR_HOST]))
    else:
        for rule in RULES_BY_MACHINE:
            say(f"  the log lacks its name; run `sudo threefold alerts retire {rule} --group @host=NAME`")


def _add_command(rule: str, arguments: str, title: str, destinations: Sequence[str]) -> list[str]:
    notify = [f"--notify={name}" for name in destinations]
    return ["alerts", "add", rule, *shlex.split(arguments), f"--title={title}", *notify]


class SetupRules:
    """Adds the steps for the rules to a plan. `destinations` has the kind of each name."""

    def __init__(self, plan: SetupPlan, host: LocalHost, destinations: Mapping[str, str]) -> None:
        self._plan = plan
        self._machine = plan.machine
        self._host = host
        self._destinations = destinations
        self._notified = ["ops"] if "ops" in destinations else list(destinations)

    def plan_additions(self, *, has_backup: bool, is_joining: bool = False, added: Sequence[str] = ()) -> None:
        """Add a step for each default rule that applies to this host and that setup has not added before.

        `added` names the rules that another host has added. `log-backup` is added only with `has_backup`, and
        `hosts` only if this host is in a cluster or is joining one.
        """
        if not self._destinations:
            self._plan.note("there are no alerts; to add them, run setup with --notify KIND")
            return

        # The file ADDED_RULES lists what earlier runs have added, so that a rule which the user removed stays away.
        skipped = [*self._machine.read(ADDED_RULES).split(), *added]
        if skipped and "health" not in skipped:  # An upgrade must not begin to send notifications unasked.
            skipped.append("health")
            self._plan.add("check whether a rule reports status problems", self._offer_health)
        if not has_backup:
            skipped.append("log-backup")
        if not (is_joining or self._host.has_peers()):
            skipped.append("hosts")

        # An earlier setup's new-errors rule may report failed units already, so that rule is only offered.
        if "new-errors" in skipped and "failed-units" not in skipped:
            skipped.append("failed-units")
            self._plan.add("check whether a rule reports failed units", self._offer_failed_units)

        # Each rule notifies the same destinations, except that the digest never goes to a pager.
        # `health` comes first, because the rerun of an interrupted setup would only offer it.
        for rule, arguments in ({"health": CLUSTER_RULES["health"]} | RULES | CLUSTER_RULES).items():
            names = self._notified
            if rule == "digest":
                names = [name for name in names if not catalog.services()[self._destinations[name]].limits.is_pager]
            if names and rule not in skipped:
                form = _CRON_BACKUP_RULE if self._watches_cron_job(rule) else (arguments, TITLES[rule])
                command = _add_command(rule, *form, names)
                description = f"add the rule {rule}, unless it exists: it notifies {', '.join(names)}"
                self._plan.add(
                    description,
                    partial(self._add_rule, rule, command),
                    f"threefold {shlex.join(command)}",
                    group=f"add rules that notify {', '.join(names)}",
                    item=rule,
                )
        if is_joining and has_backup:
            self._plan.add("make sure that a rule watches this host's backups", self._watch_backups_of_each_host)
        self._plan.add("check whether the rules are up to date; none is changed", self._offer_updates)

    def plan_test(self) -> None:
        if self._destinations:
            self._plan.add("send a test notification", self._test_notification)

    def _watches_cron_job(self, rule: str) -> bool:
        return rule == "log-backup" and self._machine.has(BACKUP_CRON_JOB)

    def _add_rule(self, name: str, command: Sequence[str]) -> None:
        """Run `command` to add a rule unless it exists, and record its name so that later runs skip it.

        `failed-requests` is left out while no requests are logged, and `failed-units` if an older rule overlaps with
        it.
        """
        # Without any logged requests, this rule would have no data, and the status would always warn about it.
        if name == "failed-requests" and not self._has_requests():
            # In a pipe, the description of this step, which names the rule, is still on the line above.
            subject = f"the rule {name} is " if sys.stdout.isatty() else ""
            say(f"  {subject}left out, because no HTTP requests are logged; when some are, run setup again")
            return
        existing = self._stored_rules()
        if name == "failed-units" and name not in existing and "new-errors" in existing:
            self._offer_failed_units()
            return

        if name not in existing:
            self._host.threefold(*command)
        self._machine.append(ADDED_RULES, f"{name}\n")

    def _watch_backups_of_each_host(self) -> None:
        """Make sure that some rule fires if the backups of a single host stop."""
        # A rule that is not grouped by host stays quiet while any host makes backups.
        existing = self._stored_rules()
        if "log-backup" in existing and not existing["log-backup"].get("by") and SECOND_BACKUP_RULE not in existing:
            arguments, title = RULES["log-backup"], TITLES["log-backup"]
            self._host.threefold(*_add_command(SECOND_BACKUP_RULE, arguments, title, self._notified))

    def _offer_updates(self) -> None:
        current_forms = {name: (RULES[name], TITLES[name]) for name in RULES if not self._watches_cron_job(name)}
        earlier_alert_rules.offer_updates(self._stored_rules(), current_forms, SECOND_BACKUP_RULE)

    def _offer_failed_units(self) -> None:
        """Print the commands that add the rule `failed-units` to an older setup, unless it exists.

        It is not added automatically, because an older `new-errors` would report each crash too.
        """
        existing = self._stored_rules()
        if "failed-units" in existing:
            return
        say("  Your rules are kept. To get notified whenever a unit fails, run:")
        self._show_command("failed-units")
        if "new-errors" in existing:
            say(f"  The query of new-errors then needs -{FAILED_UNIT}=*, or both rules report a first crash.")

    def _offer_health(self) -> None:
        """Print the command that adds the rule `health`, unless it exists or another rule has `--status`."""
        with self._host.client() as client:
            if any(alert["name"] == "health" or alert.get("status") for alert in client.alerts()):
                return
        say("  To get notified about a full disk, a host that joins, and other status problems, run this:")
        self._show_command("health")

    def _show_command(self, rule: str) -> None:
        notify = " ".join(f"--notify {name}" for name in self._notified)
        arguments = (RULES | CLUSTER_RULES)[rule]
        say(f"    sudo threefold alerts add {rule} {arguments} {notify} --title {shlex.quote(TITLES[rule])}")

    def _test_notification(self) -> None:
        """Send a test notification through one of the default rules. Raises SetupError if that fails."""
        with self._host.client() as client:
            rules = client.alerts()

        # If there is a destination named ops, the test must reach it.
        if rules and "ops" in self._destinations:
            rules = [rule for rule in rules if "ops" in rule["notify"]]
            if not rules:
                raise SetupError(
                    "no rule notifies ops, because the existing rules keep their destinations. Give one `--notify ops`"
                    f", or remove those of setup with `threefold alerts remove NAME` and delete {ADDED_RULES}."
                )

        rule = next((rule["name"] for rule in rules if rule["name"] in RULES), None)
        if rule is None:
            say(f"  not sent, because the rules were changed or removed; to add removed ones, delete {ADDED_RULES}")
            return
        try:
            say(f"  {self._host.threefold('alerts', 'test', rule)}")
        except SetupError as error:
            place = NOTIFY_URL if self._machine.has(NOTIFY_URL) else CONFIG
            raise SetupError(f"{error}\nEverything else is set up. Check the destination in {place}.") from error

    def _has_requests(self) -> bool:
        """Check whether this machine has an access log, or whether any HTTP request was stored in the last day."""
        if self._machine.glob("/var/log/*/*access*log"):  # It may still be empty.
            return True
        with self._host.client() as client, warnings.catch_warnings(action="ignore", category=HintWarning):
            return bool(list(client.read(f"{STATUS} = *", since="1d", limit=1)))

    def _stored_rules(self) -> dict[str, dict[str, Any]]:
        with self._host.client() as client:
            return {rule["name"]: rule for rule in client.alerts()}
