"""Implements `threefold invite`, which prints a code with which a machine joins, or gets this host's settings."""

import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from functools import partial
from typing import Literal

import click

from common import hostport
from common.errors import FatalError
from common.security.join_codes import FOLDER, LONGEST_S, Role
from scripts.client import durations
from scripts.client.errors import Error
from scripts.installer.host.daily_backup_timer import DailyBackup
from scripts.installer.host.default_alert_rules import retire_dead_host
from scripts.installer.invitation_codes import InvitationCode
from scripts.installer.invitations import shared_settings
from scripts.installer.invitations.code_issuing import issue_code
from scripts.installer.invitations.enable_cluster_https import HostOpening
from scripts.installer.invitations.pending_edits import warn_of_unapplied_edits
from scripts.installer.invitations.restart_with_rollback import LOSS_FLAG, LOSS_HELP
from scripts.installer.invitations.settings_transfer import offer_settings
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.machine.service_installation import running_installation
from scripts.machine.setup_plan import SetupPlan, say
from scripts.shared.local_systemd_service import LocalHost
from scripts.shared.removed_host_notice import removed_host_notice


@click.command()
@click.argument("role", type=click.Choice(["host", "collector", "settings", "cancel"]))
@click.option("--host", "name", metavar="ADDRESS", help="Where others reach this host. Default: its only address.")
@click.option("--expires", default="1h", metavar="DURATION", show_default=True, help="How long the code is valid.")
@click.option("--replace", "dead", metavar="ADDRESS", multiple=True, help="Remove this dead host; may be repeated.")
@click.option("--open-map-port", is_flag=True, help="Share one Hazelcast map, whose port has no protection.")
@click.option(LOSS_FLAG, is_flag=True, help=f"With `settings`: {LOSS_HELP}")
@click.option("--dry-run", is_flag=True, help="Print the plan, and change nothing.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def main(
    *,
    role: Role | Literal["cancel"],
    name: str | None,
    expires: str,
    dead: Sequence[str],
    open_map_port: bool,
    allow_data_loss: bool,
    dry_run: bool,
    yes: bool,
) -> None:
    """Print a code for `threefold setup --join` on one other machine. Needs root, on any host.

    The first invitation opens this host to other machines, with HTTPS. It shows its plan, and asks for confirmation.

    \b
    sudo threefold invite host         a machine that stores another copy
    sudo threefold invite collector    a machine that only sends its logs
    sudo threefold invite settings     apply an edit here; the code is for `setup --settings` on all other hosts
    sudo threefold invite cancel       invalidate all of this host's codes
    """  # noqa: D301 (click keeps the lines after a backspace character)
    valid_s = (durations.typed_ms(expires) or 0) / 1_000
    if not 0 < valid_s <= LONGEST_S:
        raise click.UsageError("--expires needs a duration of up to 7d, such as 30m")
    _check_usage(role, has_dead=bool(dead), opens_host=bool(name or open_map_port), allows_loss=allow_data_loss)
    machine = Machine()
    if not machine.is_root():
        raise click.ClickException(f"only root on a host can invite: run `sudo threefold invite {role}` there")

    if role == "settings":
        _print_settings_code(machine, expires, valid_s, allows_loss=allow_data_loss, dry_run=dry_run, yes=yes)
        return

    try:
        with redirect_stdout(sys.stderr):  # A pipe gets only the code.
            plan = SetupPlan(machine, is_dry_run=dry_run, locks_late=True)
            host = LocalHost(machine, running_installation().program)
            if role == "cancel":
                _cancel(machine, host, dry_run=dry_run)
                return
            # Plan what must happen before a machine can join: removing dead hosts, and opening this one to the network.
            opening = HostOpening(plan, host)
            if role == "host":
                shared_settings.shared_files(machine, host)  # It may refuse, which is better before any change.
                warn_of_unapplied_edits(machine, host)
            backup = DailyBackup(plan, host)
            backup.plan_update()
            _plan_removals(plan, host, opening, dead)
            must_open = opening.plan_steps(name, opens_map=open_map_port, may_ask=not yes)
            # Only those two changes are worth showing a plan and asking.
            if must_open or dead:
                plan.carry_out(is_confirmed=yes)
            if dry_run:
                say("A real run would print a code.")
                return
            if not must_open:
                opening.connect_collector()  # The first invitation may have been interrupted before this step.
            code = _make_code(machine, host, role, valid_s, backup.target)
            say("\nOn the new machine, run `sudo threefold setup --join`, and paste this code.")
            say(f"It admits one {role} within {expires}. Keep it as secret as a password.\n")
    except (Error, OSError) as error:
        raise click.ClickException(str(error)) from error
    click.echo(code.text())


def _check_usage(role: str, *, has_dead: bool, opens_host: bool, allows_loss: bool) -> None:
    """Raise UsageError for an option that does not go with the role.

    `has_dead` stands for --replace, `opens_host` for --host or --open-map-port, and `allows_loss` for LOSS_FLAG.
    """
    if has_dead and role != "host":
        raise click.UsageError("--replace needs a new host, as in: threefold invite host --replace 10.0.0.3")
    if allows_loss and role != "settings":
        raise click.UsageError(f"{LOSS_FLAG} is for a change of settings, as in: threefold invite settings {LOSS_FLAG}")
    if role == "settings" and opens_host:
        raise click.UsageError("--host and --open-map-port are for a new machine; run: threefold invite settings")


def _print_settings_code(
    machine: Machine, expires: str, valid_s: float, *, allows_loss: bool, dry_run: bool, yes: bool
) -> None:
    """Apply an edit of this host's settings, and print the code with which the other hosts get them.

    `expires` is the code's lifetime as text, for the message, and `valid_s` is the same in seconds.

    `allows_loss` is `--allow-data-loss`, which permits edits such as a shorter retention.
    """
    try:
        with redirect_stdout(sys.stderr):  # A pipe gets only the code.
            plan = SetupPlan(machine, is_dry_run=dry_run)
            host = LocalHost(machine, running_installation().program)
            code = offer_settings(plan, host, valid_s, allows_loss=allows_loss, dry_run=dry_run, yes=yes)
            if not code:  # A dry run issues none.
                return
            say("\nOn each other host, one after another, run `sudo threefold setup --settings`, and paste this code.")
            say(f"It is valid for {expires}, and only on the hosts of this cluster.\n")
    except (Error, FatalError, OSError) as error:
        raise click.ClickException(str(error)) from error
    click.echo(code.text())


def _plan_removals(plan: SetupPlan, host: LocalHost, opening: HostOpening, names: Sequence[str]) -> None:
    """Add the steps that remove the dead hosts which `--replace` names, and print a note for other silent hosts.

    Raises SetupError if a name is not that of a host, or if that host still answers.
    """
    roster = opening.roster

    # A name is a host's address, with or without its port.
    dead = set[str]()
    for name in names:
        # A removed host counts, so that the command can be repeated.
        named = {entry.address for entry in roster.entries if name in (entry.address, hostport.split(entry.address)[0])}
        if not named:
            raise SetupError(f"--replace needs one of the hosts {', '.join(roster.active)}")
        dead |= named.intersection(roster.active)

    for address in sorted(dead):
        if address not in opening.silent:
            raise SetupError(f"{address} still answers: let the new host join, and then run `threefold cluster remove`")
        plan.add(f"stop watching the collector and the backups of {address}", partial(retire_dead_host, host, address))
        plan.add(f"remove the dead host {address}", partial(host.threefold, "cluster", "remove", address, "--force"))
        plan.note(f"keep the disk of {address}: it may have the only copy of what it accepted while it was cut off")
        plan.note(removed_host_notice(address))

    for address in opening.silent:
        if address not in dead:
            say(f"note: {address} is down. If it will not return, use `threefold invite host --replace {address}`")


def _make_code(machine: Machine, host: LocalHost, role: Role, valid_s: float, backup_target: str) -> InvitationCode:
    """Return the code for a new machine. Only the invitation of a host includes the settings and secrets."""
    if role != "host":
        return issue_code(machine, host, role, valid_s, files={})
    files = shared_settings.shared_files(machine, host)
    terms = shared_settings.host_terms(machine, host, backup_target)
    return issue_code(machine, host, role, valid_s, files, terms=terms)


def _cancel(machine: Machine, host: LocalHost, *, dry_run: bool) -> None:
    """Invalidate all codes that this host has made, by deleting its stored invitations."""
    folder = f"{host.data}/{FOLDER}"
    if not machine.has(folder):
        say("This machine has no codes. Only the host that created a code can cancel it.")
    elif dry_run:
        say(f"A real run would delete {folder}.")
    else:
        machine.delete(folder)
        say("All of this host's codes are now invalid. Machines that have joined are not affected.")
