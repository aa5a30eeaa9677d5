"""Takes an edit of the settings from one host to the others.

On the edited host, `threefold invite settings` applies the edit, and then prints a code. So only settings with which a
host has started are passed on. On each other host, `threefold setup --settings` fetches them with that code.
"""

import os
import secrets
from collections.abc import Mapping
from dataclasses import replace

import tomli

from common import config
from common.config.settings_shared_by_hosts import is_own
from common.errors import ConfigError
from common.security.join_codes import content_digest
from facade import tls_settings
from nodes.alerts.destinations import Destinations
from scripts.installer.invitation_codes import PREFIX, InvitationCode, parse_code
from scripts.installer.invitations import shared_settings
from scripts.installer.invitations.code_issuing import invitation_secret, issue_code, own_address, own_fingerprint
from scripts.installer.invitations.config_editing import edited, values_in
from scripts.installer.invitations.restart_with_rollback import SettingsRestart, check_host
from scripts.installer.invitations.rollback import REJECTED, has_rejected_edit
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.installer.join_requests import Inviter
from scripts.machine.files_programs_systemd import SETTINGS, Machine, SetupError
from scripts.machine.setup_plan import SetupPlan, ask_secret, say
from scripts.shared.local_systemd_service import CONFIG, SECRETS, LocalHost

HOW_TO_GET_A_CODE = "run `sudo threefold invite settings` on the host that you have edited"


def offer_settings(
    plan: SetupPlan, host: LocalHost, valid_s: float, *, allows_loss: bool, dry_run: bool, yes: bool
) -> InvitationCode | None:
    """Restart this host if its settings were edited, and return a code for them; None in a dry run.

    An edit that could lose messages, such as a shorter retention, is refused unless `allows_loss` is set.

    Raises SetupError or ConfigError if the edit has a mistake. The host then runs with its earlier settings.
    """
    machine = plan.machine
    check_host(machine, host)
    settings = host.load(CONFIG)
    files = shared_settings.settings_for_existing_hosts(machine)
    _check_named_files(machine, settings)
    if has_rejected_edit(machine):
        say(f"note: the edit in {REJECTED} is not part of these settings, because the host did not start with it")

    # There are no new files, because the edit is already on disk. `plan_steps` returns whether a restart is needed.
    if SettingsRestart(plan, host, {}).plan_steps(allows_loss=allows_loss):
        plan.carry_out(is_confirmed=yes)
    else:
        say("This host is already running with these settings, so it needs no restart.")
    if dry_run:
        say("A real run would print a code.")
        return None

    return issue_code(machine, host, "settings", valid_s, files)


def take_settings(plan: SetupPlan, host: LocalHost, *, allows_loss: bool, dry_run: bool, yes: bool) -> None:
    """Ask for a code, fetch its settings, and restart this host with them. Raises SetupError.

    A change that could lose messages, such as a shorter retention, is refused unless `allows_loss` is set.
    """
    machine = plan.machine

    # In a pipe, the code arrives only once the edited host is in sync again. So look at nothing before that.
    code = _ask_code()
    check_host(machine, host)
    if code.fingerprint != own_fingerprint(machine):
        raise SetupError("the code was created by a host with a different CA, so it is not from this host's cluster")
    if code.address == own_address(host):
        say("This host created the code, so there is nothing to change.")
        return

    new_files = _files_to_write(machine, _fetch(machine, code))
    # `plan_steps` returns whether a restart is needed.
    if SettingsRestart(plan, host, new_files).plan_steps(allows_loss=allows_loss):
        plan.add("show the status warnings", host.show_warnings)
        plan.add("check that the other hosts are in sync", host.check_peers)
        plan.carry_out(is_confirmed=yes, summary=f"This host has the settings of {code.address}, and is in sync.")
        return
    say(f"This host already has the settings of {code.address}.")
    if not dry_run:  # A script must not go on to the next host sooner than after a change.
        host.wait_until_in_sync()
        host.show_warnings()
        host.check_peers()


def _ask_code() -> InvitationCode:
    """Ask for a code, and return it. Raises SetupError unless it comes from `threefold invite settings`."""
    text = ask_secret("The code from `threefold invite settings` (not shown)")
    if not "".join(text.split()).startswith(PREFIX):
        raise SetupError(
            f"--settings needs a code that begins with {PREFIX}, typed in or as the first line of stdin: "
            + HOW_TO_GET_A_CODE
        )
    code = parse_code(text, printed_by="threefold invite settings")
    if code.role == "secrets":
        raise SetupError(f"this code is from `threefold rotate`: {HOW_TO_GET_A_CODE}")
    if code.role != "settings":
        raise SetupError(f"this code is from `threefold invite {code.role}`: {HOW_TO_GET_A_CODE}")
    return code


def _fetch(machine: Machine, code: InvitationCode) -> dict[str, str]:
    """Download the settings files from the host that made the code, and return their texts by path.

    Raises SetupError if they do not match the digest in the code.
    """
    # The code alone is not enough: the secret that redeems it is derived with this cluster's secret.
    as_host = replace(code, secret=invitation_secret(machine, "settings", code.secret))
    files: dict[str, str] = Inviter(as_host, secrets.token_urlsafe()).redeem()["files"]
    if content_digest(None, files) != code.content_digest:
        raise SetupError(
            f"{code.address} sent settings that do not match the code, so they were not applied. "
            "Somebody may have tampered with that host"
        )
    return files


def _files_to_write(machine: Machine, received: Mapping[str, str]) -> dict[str, str]:
    """Return the files that this host must write to adopt another host's settings, as texts by path.

    `received` has the other host's files in the same form. Settings that each host has for itself, such as its address,
    keep their local values. Files that would not change are left out.
    """
    present_text = shared_settings.config_text(machine)
    try:
        config.tables_in(machine.path(CONFIG))  # Called only for its error, which quotes a faulty line without secrets.
        present = values_in(present_text)  # Raises AttributeError for a plain value where a table belongs.
    except (ConfigError, AttributeError) as error:
        raise SetupError(f"this host's own settings cannot be read, so correct its {CONFIG} first: {error}") from error
    own_settings = {(table, key): value for (table, key), value in present.items() if is_own(table, key)}

    # First the files that the settings name, such as passwords. The variables and config.toml follow.
    named_files = {name: text for name, text in received.items() if name not in (CONFIG, VARIABLES)}
    files = {name: text for name, text in named_files.items() if text.strip() != machine.read(name).strip()}
    own_files = {shared_settings.path_of(value) for value in own_settings.values() if isinstance(value, str)}
    for name in files:
        _check_replaceable(machine, name, own_files)

    variables = shared_settings.with_shared_variables(machine, received.get(VARIABLES, ""))
    if variables != machine.read(VARIABLES):
        files[VARIABLES] = variables

    # The sender must not set the keys that each host has for itself. So remove any that it has sent, which `edited`
    # does for the value None, and put in this host's values.
    removals = {(table, key): None for table, key in values_in(received[CONFIG]) if is_own(table, key)}
    new_text = edited(received[CONFIG], removals | own_settings)
    if _meaning_of(new_text) != _meaning_of(present_text):  # Comments alone are not worth a restart.
        files[CONFIG] = new_text
    return files


def _meaning_of(text: str) -> tuple[object, object]:
    """Return the content of a config.toml without its comments and layout, for a comparison.

    The names of the topics are listed separately, because an empty table declares a topic but has no values.
    """
    return values_in(text), set(tomli.loads(text).get("topics", ()))


def _check_replaceable(machine: Machine, name: str, own_files: set[str]) -> None:
    """Raise SetupError unless a file received from another host may be written to the path `name`.

    The path must be inside the secrets folder, and must not lead through a link. It must be neither one of the
    IDENTITY_FILES, such as the CA's key, nor one of the `own_files`, which this host's local settings name.
    """
    is_among_secrets = name == os.path.normpath(name) and name.startswith(f"{SECRETS}/")
    if not is_among_secrets or name in shared_settings.IDENTITY_FILES or name in own_files:
        raise SetupError(f"the settings would replace {name!r}, which this host keeps: name another file in them")
    # The service's account owns that folder, so it could make root read or write any file through a link.
    folder = machine.path(SECRETS).resolve()
    path_without_links = folder / name.removeprefix(f"{SECRETS}/")
    if machine.path(name).resolve() != path_without_links:
        raise SetupError(f"{name} is a link, and its content differs from the edited host's: update or delete it")


def _check_named_files(machine: Machine, settings: config.Config) -> None:
    """Raise an error if the service could not use a file that the settings name, or an alert destination.

    This is checked before the restart, because a host starts even if one of its destinations is unusable.
    """
    tls_settings.check(settings, machine.path(SETTINGS))
    environ = shared_settings.service_environ(machine, machine.read(VARIABLES))
    problems = Destinations(settings, machine.path(SETTINGS), environ).problems()
    if problems:
        raise SetupError("; ".join(problems))

    # Root may have written these files with permissions that keep the service's account out.
    values = values_in(shared_settings.config_text(machine))
    names = [CONFIG]
    for (_table, key), value in values.items():
        if key.endswith("_file") and value:
            names.append(shared_settings.path_of(value))
    for name in names:
        try:
            machine.run("runuser", "--user=threefold", "--", "test", "-r", name)
        except SetupError as error:
            raise SetupError(f"the host cannot read {name}: run `sudo chown threefold: {name}`") from error
