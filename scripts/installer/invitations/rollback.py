"""Takes a host back to the settings of its last good start, after it has failed to start with others.

Every command that reverts does it here. A rollback never restores a token, the cluster's secret or the CA.
"""

import os
import stat
from collections.abc import Callable

from common import hostport
from common.errors import ConfigError
from scripts.client.errors import Error
from scripts.installer import collector_restart_remove
from scripts.installer.invitations.config_editing import edited
from scripts.installer.invitations.last_good_start import LastGoodStart, decoded
from scripts.installer.invitations.pending_edits import Files
from scripts.installer.invitations.shared_settings import IDENTITY_FILES, VARIABLES
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.shared.local_systemd_service import CONFIG, SECRETS, UNIT, LocalHost

REJECTED = f"{CONFIG}.rejected"  # the last configuration with which the host did not start
REJECTED_VARIABLES = f"{VARIABLES}.rejected"


def files_of(machine: Machine, last: LastGoodStart) -> dict[str, str | None]:
    """Return the texts that undo the pending edits, by path. Call this before anything is changed."""
    files: dict[str, str | None] = {CONFIG: last.config_text()}
    if (variables := last.variables_text()) != machine.read_exactly(VARIABLES):
        files[VARIABLES] = variables
    return files


def roll_back(machine: Machine, last: LastGoodStart, files: Files, wait: Callable[[], None], failure: Exception) -> str:
    """Write the earlier `files`, restart the host, and `wait` for it. Return what to tell the user about the `failure`.

    Raises SetupError if the host does not start with them either. Nothing is printed before the restart, because
    printing fails if the user's ssh session has ended.
    """
    host = LocalHost(machine, "")
    files = {name: text for name, text in files.items() if name not in IDENTITY_FILES}
    if (text := files.get(CONFIG)) and _has_left_loopback(host, last):
        # The user has added --host to the unit, which is not reverted. With the earlier config.toml alone, plain HTTP,
        # the metrics and Hazelcast would follow it onto the network.
        local = {("metrics", "loopback"): True, ("hazelcast", "loopback"): True}
        files[CONFIG] = edited(decoded(text), {("facade", "address"): last.settings.facade.address, **local})

    # Keep what has failed, because it may be the user's only copy of an edit.
    changed = {name: text for name, text in files.items() if text != _text_of(machine, name)}
    kept = []
    if CONFIG in changed and machine.has(CONFIG):
        copy_config(machine, REJECTED)
        kept.append(REJECTED)
    if VARIABLES in changed and machine.has(VARIABLES):
        machine.write(REJECTED_VARIABLES, machine.read_exactly(VARIABLES), 0o600)
        kept.append(REJECTED_VARIABLES)
    where = f" The configuration that failed is in {' and '.join(kept)}." if kept else ""

    _let_host_read_config(machine)
    write_files(machine, changed)
    if REJECTED in kept:
        machine.path(REJECTED).touch()  # See `has_rejected_edit`.
    try:
        collector_restart_remove.restart(machine, UNIT)
        wait()
        is_as_before = last.is_like(host.load(host.served))
    except (Error, ConfigError) as error:
        outcome = f"The earlier files are back, but the host does not start with them either: {error}"
        raise SetupError(f"{failure}\n{outcome}\n{where.strip()}".strip()) from failure
    if not is_as_before:
        return (
            f"{failure}\nThe host is running again, but {UNIT} or {VARIABLES} gives it other settings than before: "
            f"check them.{where}"
        )
    return f"{failure}\nThe host is running with its earlier settings again.{where}"


def has_rejected_edit(machine: Machine) -> bool:
    """True if a rollback has undone an edit of config.toml, and nobody has edited that file since."""
    if not machine.has(REJECTED) or not machine.has(CONFIG):
        return False
    return machine.path(REJECTED).stat().st_ctime_ns >= machine.path(CONFIG).stat().st_ctime_ns


def copy_config(machine: Machine, name: str) -> None:
    """Copy config.toml to the path `name`. The host's group may read the copy, in case somebody moves it back."""
    # The user id -1 leaves the owner unchanged. The secrets folder has the host's group.
    machine.write(name, machine.read_exactly(CONFIG), 0o640, owner=(-1, machine.path(SECRETS).stat().st_gid))


def restrict_config(machine: Machine) -> None:
    """Let only its owner and the host's group read config.toml."""
    os.chown(machine.path(CONFIG), -1, machine.path(SECRETS).stat().st_gid)  # -1 keeps the owner.
    machine.path(CONFIG).chmod(0o640)


def write_files(machine: Machine, files: Files) -> None:
    """Write files of the settings, and delete those whose text is None.

    The order ensures that config.toml never names a missing file, even if the command is killed halfway.
    """
    secrets_stat = machine.path(SECRETS).stat()  # The host's account owns that folder.
    config_last = sorted(files, key=lambda name: name == CONFIG)
    to_delete = []
    for name in config_last:
        text = files[name]
        if text is None:
            to_delete.append(name)
        elif name == CONFIG and machine.has(name):
            machine.rewrite(name, text)
        elif name == CONFIG:
            machine.write(name, text, 0o640, owner=(-1, secrets_stat.st_gid))
        elif name == VARIABLES:
            machine.write(name, text, 0o600)
        else:
            machine.write(name, text, 0o600, owner=(secrets_stat.st_uid, secrets_stat.st_gid))
    for name in to_delete:
        machine.delete(name)


def _let_host_read_config(machine: Machine) -> None:
    """Give config.toml the host's group unless everybody may read it. An editor may have changed its owner."""
    if machine.has(CONFIG) and not machine.path(CONFIG).stat().st_mode & stat.S_IROTH:
        restrict_config(machine)


def _has_left_loopback(host: LocalHost, last: LastGoodStart) -> bool:
    """True if the host ran on loopback, but its unit now gives it another address."""
    name, port = hostport.split(last.settings.serve.host)
    next_address = hostport.join(host.flags.get("host", name), port)
    return hostport.is_loopback(last.settings.serve.host) and not hostport.is_loopback(next_address)


def _text_of(machine: Machine, name: str) -> str | None:
    return machine.read_exactly(name) if machine.has(name) else None
