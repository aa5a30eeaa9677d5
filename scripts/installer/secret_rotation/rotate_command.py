"""Implements the command `threefold rotate`."""

import sys
from contextlib import redirect_stdout

import click

from scripts.client.errors import Error
from scripts.installer.invitation_codes import PREFIX, InvitationCode, parse_code
from scripts.installer.secret_rotation import manual_steps_left, plan_on_first_host, plan_on_other_hosts, secrets_bundle
from scripts.installer.secret_rotation.shared_steps import RotatingHost
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.machine.service_installation import running_installation
from scripts.machine.setup_plan import SetupPlan, ask_secret, say
from scripts.shared.local_systemd_service import ADMIN_TOKEN, UNIT, LocalHost


@click.command()
@click.option("--admin-token", is_flag=True, help="Replace only the admin token. No host restarts.")
@click.option("--join", is_flag=True, help="Get the new secrets from another host. Asks for its code.")
@click.option("--code", is_flag=True, help="Only print another code for this host's current secrets.")
@click.option("--dry-run", is_flag=True, help="Print the plan, and change nothing.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def main(*, admin_token: bool, join: bool, code: bool, dry_run: bool, yes: bool) -> None:
    """Lock out a stolen host, with a new cluster secret, CA and admin token. Needs root.

    It shows its plan, asks for confirmation, and prints a code for each other host. If it is interrupted, run it again.

    \b
    sudo threefold rotate           on one host that stays
    sudo threefold rotate --join    then on each of the others
    """  # noqa: D301 (click keeps the lines after a backspace character)
    if [admin_token, join, code].count(True) > 1:
        raise click.UsageError("give only one of --admin-token, --join and --code, as in: threefold rotate --join")
    machine = Machine()
    if not machine.is_root():
        raise click.ClickException("only root on a host can rotate its secrets: run `sudo threefold rotate` there")

    host = None
    try:
        with redirect_stdout(sys.stderr):  # A pipe gets only the codes.
            plan = SetupPlan(machine, is_dry_run=dry_run)
            host = RotatingHost(machine, LocalHost(machine, running_installation().program))
            if code:
                _check_has_secrets_to_share(host)
                codes = _make_codes(host, count=1, dry_run=dry_run)
            elif join:
                _join(plan, host, dry_run=dry_run, yes=yes)
                codes = []
            else:
                _rotate(plan, host, only_admin_token=admin_token, dry_run=dry_run, yes=yes)
                codes = _make_codes(host, count=len(host.peers), dry_run=dry_run)
    except (Error, OSError) as error:
        reverted = f"{host.reverted}\n" if host and host.reverted else ""
        raise click.ClickException(f"{reverted}{error}") from error
    for invitation in codes:
        click.echo(invitation.text())
    if host.reverted:
        raise click.ClickException(f"{host.reverted}\nThe new secrets are in place, so do not rotate again here.")


def _rotate(plan: SetupPlan, host: RotatingHost, *, only_admin_token: bool, dry_run: bool, yes: bool) -> None:
    """Replace the secrets on the first host, and print what is left to do by hand."""
    if only_admin_token:
        plan_on_first_host.plan_admin_token(plan, host)
    else:
        plan_on_first_host.plan_all_secrets(plan, host)
    plan.carry_out(is_confirmed=yes)
    if not dry_run:
        summary = manual_steps_left.after_admin_token if only_admin_token else manual_steps_left.after_all_secrets
        say(f"\n{summary(host)}")


def _join(plan: SetupPlan, host: RotatingHost, *, dry_run: bool, yes: bool) -> None:
    """Ask for another host's code, install its secrets, and print what is left to do by hand."""
    text = ask_secret("The code from `threefold rotate` (not shown)")
    code = parse_code(text, printed_by="threefold rotate") if text.startswith(PREFIX) else None
    if code is None or code.role != "secrets":
        raise SetupError(
            "--join needs a code from `threefold rotate`, typed in or as the first line of stdin. "
            "To get one, run `sudo threefold rotate --code` on a host that has the new secrets"
        )
    earlier_admin_token = host.local.token()
    plan_on_other_hosts.plan_join(plan, host, code)
    plan.carry_out(is_confirmed=yes)
    if dry_run:
        return

    # Find out what has changed. The code does not tell, and may even come from a host with old secrets. A join that
    # replaces the CA writes the new CA's fingerprint to FINGERPRINT_FILE, which survives an interruption.
    if host.machine.read(plan_on_other_hosts.FINGERPRINT_FILE) == code.fingerprint:
        summary = manual_steps_left.after_all_secrets(host)
    elif host.local.token() != earlier_admin_token:
        summary = manual_steps_left.after_admin_token(host)
    else:
        summary = manual_steps_left.after_equal_secrets(host, code.address)
    say(f"\n{summary}")
    host.machine.delete(plan_on_other_hosts.FINGERPRINT_FILE)


def _check_has_secrets_to_share(host: RotatingHost) -> None:
    """Raise SetupError unless this host has peers, runs, and is not in the middle of an interrupted rotation."""
    if not host.peers:
        raise SetupError("there is no other host to give the secrets to; to add one, run `sudo threefold invite host`")
    # A rotation of all secrets revokes the old admin token first and saves the new one last. So an interruption leaves
    # a revoked token in this file.
    admin_token = host.machine.read(ADMIN_TOKEN).strip()
    if not host.tokens.find(admin_token) or host.tokens.is_revoked(admin_token):
        raise SetupError(
            f"the token in {ADMIN_TOKEN} is not valid, so this host lacks the new secrets: get the code from a host "
            "that has them. If `sudo threefold rotate` was interrupted here, run it again"
        )
    if not host.machine.is_active(UNIT):
        raise SetupError(f"the host must be running to hand out its secrets: first run `sudo systemctl start {UNIT}`")


def _make_codes(host: RotatingHost, count: int, *, dry_run: bool) -> list[InvitationCode]:
    """Make `count` codes for this host's secrets, and print how to use them. A dry run makes none."""
    if not count:
        return []
    if dry_run:
        say("A real run would print a code." if count == 1 else f"A real run would print {count} codes.")
        return []
    codes = [secrets_bundle.make_code(host) for _ in range(count)]
    say("\nOn each other host that stays, run `sudo threefold rotate --join`, and paste a different code.")
    say("A code works for one host, for 1h; `sudo threefold rotate --code` prints another. Keep them secret.\n")
    return codes
