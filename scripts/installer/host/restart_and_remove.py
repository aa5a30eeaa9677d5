"""Plans `threefold setup --restart` and `threefold setup --remove` on a machine that runs a host."""

import socket
import time
from functools import partial
from pathlib import Path

from scripts.client.errors import Error
from scripts.installer import collector_restart_remove, collector_service
from scripts.installer.host.daily_backup_timer import (
    BACKUP_CRON_JOB,
    BACKUP_TIMER,
    BACKUP_TIMER_STAMP,
    BACKUP_UNIT,
    DailyBackup,
)
from scripts.installer.host.default_alert_rules import RULES_BY_MACHINE, retire_machine
from scripts.installer.invitations import untrust_replaced_ca
from scripts.installer.invitations.pending_edits import note_pending_edits
from scripts.machine.files_programs_systemd import SETTINGS, SOURCES, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan
from scripts.shared.local_systemd_service import ACCOUNT, CONFIG, UNIT, LocalHost
from scripts.shared.removed_host_notice import removed_host_notice

CACHE = "/var/cache/threefold"


def plan_restart(plan: SetupPlan, host: LocalHost) -> str:
    """Add the steps that restart the host and then the collector. Return the summary to print afterwards."""
    machine = plan.machine
    if not host.has_unit:
        return collector_restart_remove.plan_restart(plan)
    collector_restart_remove.check_release(plan, UNIT)
    if machine.read(CONFIG):
        host.load(CONFIG)  # A mistake must show while the host still runs.
    if note_pending_edits(plan, host):
        plan.note("if the host does not start with these edits, it stays down until you correct them")
    DailyBackup(plan, host).plan_update()
    plan.add(f"restart {UNIT}", partial(collector_restart_remove.restart, machine, UNIT))
    plan.add("wait until the host is in sync", partial(_wait_and_show_warnings, host))
    if machine.has(collector_service.CERTIFICATES):
        description = f"check that {collector_service.CERTIFICATES} has the cluster's current CA, and no earlier one"
        plan.add(description, partial(untrust_replaced_ca.replace_cluster_ca, machine, host))
    summary = "The host has been restarted, and is in sync."
    if machine.command_of(collector_service.UNIT) is not None:  # after the host: a new collector may need a new server
        summary += f" {collector_restart_remove.plan_restart(plan)}"
    if host.has_peers():  # A dead peer must stop a rolling upgrade, but not leave this machine half upgraded.
        plan.add("check that the other hosts are in sync", host.check_peers)
    return summary


def plan_removal(plan: SetupPlan, host: LocalHost) -> str:
    """Add the steps that remove all services. Return the summary to print afterwards, which lists what is kept.

    A running host with peers first leaves its cluster. The log and the settings of a host that has left are moved
    aside, but never deleted.
    """
    machine = plan.machine

    # Without any trace of a host, there is at most a collector to remove.
    if not host.has_unit and not machine.has(ACCOUNT) and not machine.has(host.data):
        return collector_restart_remove.plan_removal(plan)

    # A running host leaves its cluster by itself. For a stopped one, the user gets commands to run on another host.
    roster = host.roster()
    leaves_cluster = False
    advice = ""
    if roster and host.has_peers():
        leaves_cluster = roster.is_removed or machine.is_active(UNIT)
        if machine.is_active(UNIT):
            plan.add(
                "leave the cluster, once another host has all messages", partial(_leave, machine, host, roster.own)
            )
        else:
            # `roster.own` is this host's address. Retiring it from the rules that watch each machine keeps them from
            # reporting it as silent.
            commands = [] if roster.is_removed else [f"cluster remove {roster.own} --force --data {host.data}"]
            commands += [f"alerts retire {rule} --group @host={socket.gethostname()}" for rule in RULES_BY_MACHINE]
            advice = "\nThe host was stopped, so it could not tell the others. Run on one of them:"
            advice += "".join(f"\n  threefold {command}" for command in commands)

    # Remove the services, and the files that are useless without them.
    collector_restart_remove.plan_unit_removal(plan, [BACKUP_TIMER, BACKUP_UNIT, collector_service.UNIT, UNIT])
    if machine.has(BACKUP_CRON_JOB):
        plan.add(f"remove {BACKUP_CRON_JOB}", partial(collector_restart_remove.set_aside, machine, BACKUP_CRON_JOB))
    leftovers = [BACKUP_TIMER_STAMP, CACHE, f"{host.data}/invitations", collector_restart_remove.JOIN_PROGRESS, ACCOUNT]
    collector_restart_remove.plan_deletion(plan, leftovers)
    plan.note("the log, the settings, the secrets and the backups are kept")

    # `kept` describes each path that stays, for the summary.
    kept = {}
    log = host.data
    if leaves_cluster:  # Its log can never start again, and its settings name that cluster. Both block a later setup.
        suffix = time.strftime("-removed-%Y%m%d-%H%M%S")
        plan.add(f"move the settings to {SETTINGS}{suffix}", partial(_move_settings, machine, SETTINGS + suffix))
        kept[SETTINGS + suffix] = "the settings and the cluster's secrets, and the units in removed-units"
        kept[SETTINGS] = "the collector's sources"
        if machine.path(log).is_mount():
            advice += f"\nBefore a later setup, empty {log}."
        else:
            log += suffix
            plan.add(f"move the log to {log}", partial(machine.path(host.data).rename, machine.path(log)))
    if roster and host.has_peers():
        advice += f"\nnote: {removed_host_notice(roster.own)}"
    if machine.has(host.data):
        kept = {log: "the log; the account threefold stays as its owner"} | kept
    return collector_restart_remove.removal_summary(machine, kept | DailyBackup(plan, host).folders()) + advice


def _wait_and_show_warnings(host: LocalHost) -> None:
    host.wait_until_in_sync()
    host.show_warnings()


def _leave(machine: Machine, host: LocalHost, address: str) -> None:
    """Remove this host from its cluster. If that fails, start the collector and the backup timer again.

    The alert rules first stop watching this machine, because its server stops as soon as the host is removed.
    """
    senders = [unit for unit in (collector_service.UNIT, BACKUP_TIMER) if machine.is_active(unit)]
    for unit in senders:  # A further heartbeat would make the rule watch this machine again.
        machine.run("systemctl", "stop", unit)
    try:
        retire_machine(host, socket.gethostname())
        host.threefold("cluster", "remove", address)
    except Error as error:
        for unit in senders:
            machine.run("systemctl", "start", unit)
        raise SetupError(f"{error}\nTo remove the services without leaving, first `systemctl stop {UNIT}`.") from error


def _move_settings(machine: Machine, folder: str) -> None:
    """Move the settings into `folder`, except for the file of sources, which belongs with the collector's state."""
    machine.path(folder).mkdir(mode=0o700, exist_ok=True)
    for path in machine.glob(f"{SETTINGS}/*"):
        if path != SOURCES:
            machine.path(path).rename(machine.path(folder) / Path(path).name)
