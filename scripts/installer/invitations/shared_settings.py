"""Gathers the settings and secrets that a new host gets from the inviting host, or an existing one after an edit.

Whatever belongs to a single machine, such as its address or its TLS certificate, is left out.
"""

import os
import re
import shlex
from collections.abc import Collection, Mapping
from pathlib import PurePath
from urllib.parse import unquote, urlsplit

from msgspec.structs import fields

from common import config
from common.config.schema import TABLES
from common.config.settings_shared_by_hosts import is_own
from common.file_helpers import read_text
from common.security import certificate_authority
from common.security.join_codes import HostTerms
from scripts.installer.host.default_alert_rules import ADDED_RULES
from scripts.installer.invitations.config_editing import edited, values_in
from scripts.launcher import cluster_secret
from scripts.machine.files_programs_systemd import SETTINGS, Machine, SetupError
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, SECRETS, UNIT, LocalHost

VARIABLES = f"{SETTINGS}/environment"
MAX_FILE_BYTES = 2 * 1_048_576  # The largest token file fits.
LOCAL_KEYS = (  # A new host sets these by itself, or must do without them.
    ("facade", "address"),
    ("facade", "tls_cert"),
    ("facade", "tls_key"),
    ("hazelcast", "loopback"),
    ("storage", "directory"),
    ("security", "keys"),
    ("security", "tokens"),
)
LOCAL_VARIABLES = {"XDG_CACHE_HOME", *(config.variable_of(table, key) for table, key in LOCAL_KEYS)}
OWN_KEYS = [  # An existing host keeps these.
    (table, key.encode_name)
    for table, table_type in TABLES.items()
    for key in fields(table_type)
    if is_own(table, key.encode_name)
]
OWN_VARIABLES = {"XDG_CACHE_HOME", config.CONFIG_FILE, *(config.variable_of(table, key) for table, key in OWN_KEYS)}
IDENTITY_FILES = (  # A new host gets these. A change of settings never touches them.
    ADMIN_TOKEN,
    f"{SECRETS}/{cluster_secret.FILE}",
    f"{SECRETS}/{cluster_secret.TOKENS}",
    f"{SECRETS}/{certificate_authority.CERTIFICATE}",
    f"{SECRETS}/{certificate_authority.KEY}",
)
_ASSIGNMENT = re.compile(r"""(?m)^[ \t]*(\w+)[ \t]*=[ \t]*('[^']*'|"(?:\\[\s\S]|[^"\\])*"|(?:\\\n|.)*)""")


def shared_files(machine: Machine, host: LocalHost) -> dict[str, str]:
    """Return the files that a new host needs, as texts by their paths on that host.

    They are the admin token, the secrets, the environment, the configuration, and every file that a setting names.
    Raises SetupError if such a file is unreadable.
    """
    files = {ADMIN_TOKEN: f"{host.token()}\n"}
    files |= {name: _read(machine, name) for name in IDENTITY_FILES if name != ADMIN_TOKEN and machine.has(name)}
    return files | _settings_files(machine, LOCAL_KEYS, LOCAL_VARIABLES)


def settings_for_existing_hosts(machine: Machine) -> dict[str, str]:
    """Return the files that pass an edit of the settings on to the other hosts, as texts by their paths.

    They lack the keys and variables that each host sets for itself, and the tokens, the cluster's secret and the CA.
    """
    files = _settings_files(machine, OWN_KEYS, OWN_VARIABLES)
    return {name: text for name, text in files.items() if name not in IDENTITY_FILES}


def _settings_files(
    machine: Machine, local_keys: Collection[tuple[str, str]], local_variables: Collection[str]
) -> dict[str, str]:
    """Return the files to send to another host, as texts by their paths there.

    They are config.toml without the `local_keys`, the service's variables without the `local_variables`, and each file
    that one of the remaining settings names.
    """
    files = {}

    def include_file(configured_path: str, setting: str) -> str:
        """Add the file that a setting names to `files`, and return its path on the other host.

        A file from outside the secrets folder goes into that folder there, under the name of the `setting`.
        """
        source = path_of(configured_path)
        target = source if source.startswith(f"{SECRETS}/") else f"{SECRETS}/{setting}"
        files[target] = _read(machine, source)
        return target

    # The service's environment. A variable such as X_FILE names a file, which is sent along.
    variables = service_variables(machine)
    variables = {name: value for name, value in variables.items() if name.upper() not in local_variables}
    for name, value in variables.items():
        unquoted_value = value.strip("\"' ")
        if name.endswith("_FILE") and unquoted_value:
            variables[name] = include_file(unquoted_value, setting=name.lower())
    if variables:
        files[VARIABLES] = "".join(f"{name}={value}\n" for name, value in variables.items())

    # The configuration. A key that ends in `_file` names a file to send along, and one that ends in `_env` names a
    # variable that must be among those above.
    text = config_text(machine)
    changes: dict[tuple[str, str], object] = dict.fromkeys(local_keys)  # Their value None makes `edited` remove them.
    for (heading, key), value in values_in(text).items():
        if not value or (heading, key) in local_keys:
            continue
        if key.endswith("_file"):
            changes[heading, key] = include_file(value, setting=f"{heading}.{key}")
        if key.endswith("_env") and value not in variables:
            raise SetupError(f"another host would lack the variable of [{heading}] {key}: set it in {VARIABLES}")
    files[CONFIG] = edited(text, changes)
    return files


def path_of(named: str) -> str:
    """The absolute path of a file that config.toml names."""
    return os.path.normpath(os.path.join(SETTINGS, named))  # noqa: PTH118 (these paths are texts)


def host_terms(machine: Machine, host: LocalHost, backup_target: str) -> HostTerms:
    """Describe what a new host must know about this cluster, such as its engine, destinations and backup folder."""
    # The settings with which this host last started, which may differ from those in its config.toml.
    served = host.load(host.served)
    archive = urlsplit(served.archive.url)
    folder = str(PurePath(backup_target).parent) if backup_target and machine.has(backup_target) else ""
    return HostTerms(
        engine=served.storage.engine,
        has_open_map=has_member(served) and not served.hazelcast.loopback,
        destinations={name: table.kind for name, table in host.load(CONFIG).notify.items()},
        added_rules=machine.read(ADDED_RULES).split(),
        archive_folder=unquote(archive.path) if archive.scheme == "file" else "",
        backup_folder=folder,
        # A folder on another device than the root folder is on a mounted file system.
        is_backup_mounted=machine.path(folder).stat().st_dev != machine.path("/").stat().st_dev,
    )


def has_member(settings: config.Config) -> bool:
    return settings.storage.engine == "hazelcast" and settings.hazelcast.launch


def config_text(machine: Machine) -> str:
    return _read(machine, CONFIG) if machine.has(CONFIG) else ""


def service_variables(machine: Machine) -> dict[str, str]:
    """Return the service's environment variables, from its systemd unit and from the file VARIABLES.

    Each value is spelled as in that file, with any quotes and escapes. For example, the unit's `A=x y` gives {"A": '"x
    y"'}. For the plain values, use `service_environ`.
    """
    # With an empty text, `service_environ` returns only the unit's variables. The file's own then override them.
    variables = {name: quoted(value) for name, value in service_environ(machine, "").items()}
    return variables | dict(_ASSIGNMENT.findall(machine.read(VARIABLES)))


def service_environ(machine: Machine, text: str) -> dict[str, str]:
    """Return the variables that the host's service would get if the file VARIABLES contained `text`.

    They are those of its unit, overridden by the assignments in `text`. So an empty `text` gives only the unit's.
    """
    environ = {}
    for assignment in shlex.split(machine.run("systemctl", "show", "--property=Environment", "--value", UNIT)):
        name, _, value = assignment.partition("=")
        environ[name] = value
    return environ | {name: _unquoted(value) for name, value in _ASSIGNMENT.findall(text)}


def with_shared_variables(machine: Machine, received: str) -> str:
    """Return the text of this host's VARIABLES, updated from the `received` text of another host's.

    A variable that only this host has stays, such as that of its proxy, unless it overrides a shared setting.
    Raises SetupError if the unit has such an override.
    """
    text = machine.read(VARIABLES)
    present = service_environ(machine, text)

    # Find the received variables whose values are new to this host.
    shared = {name: value for name, value in _ASSIGNMENT.findall(received) if name.upper() not in OWN_VARIABLES}
    changed = {name: value for name, value in shared.items() if present.get(name) != _unquoted(value)}

    # A variable that overrides a shared setting must be removed unless the other host has it too. This function can
    # only remove it from the file, so one in the systemd unit is an error.
    unit_variables = service_environ(machine, text="")
    overrides_in_unit = _shared_overrides(unit_variables) - shared.keys()
    if overrides_in_unit:
        name = min(overrides_in_unit)
        raise SetupError(f"{name} in {UNIT} would override the shared settings on this host: remove it there")
    overrides_in_file = _shared_overrides(present) - shared.keys()

    return with_assignments(text, changed, removed=overrides_in_file)


def with_assignments(text: str, values: Mapping[str, str], *, removed: Collection[str]) -> str:
    """Return the text of an environment file with these `values`, spelled as in such a file, and without `removed`."""
    text = _without_assignments(text, {*values, *removed})
    if values and text and not text.endswith("\n"):
        text += "\n"
    return text + "".join(f"{name}={value}\n" for name, value in values.items())


def quoted(value: str) -> str:
    """Spell the value of a variable for an environment file."""
    escaped = re.sub(r'["\\`$]', r"\\\g<0>", value)
    return f'"{escaped}"'


def _without_assignments(text: str, names: Collection[str]) -> str:
    """Remove the assignments of these variables from the text of an environment file, and keep everything else."""
    # Go from the last assignment to the first, so that the offsets of the remaining ones stay valid.
    for assignment in reversed(list(_ASSIGNMENT.finditer(text))):
        name, _value = assignment.groups()
        if name in names:
            before = text[: assignment.start()]
            after = text[assignment.end() :].lstrip(" \t").removeprefix("\n")
            text = before + after
    return text


def _shared_overrides(environ: Mapping[str, str]) -> set[str]:
    """The names of the variables that override a shared setting."""
    return {override.variable for override in config.overrides(environ) if not is_own(override.table, override.key)}


def _unquoted(value: str) -> str:
    """The value of a variable as systemd reads it from a file: `"a \\$b"` becomes `a $b`."""  # noqa: D301
    value = value.strip().replace("\\\n", "")

    # Single quotes keep everything literal. In double quotes, a backslash escapes only four characters, and without
    # quotes it escapes any.
    if value.startswith("'"):
        return value[1:-1]
    if value.startswith('"'):
        return re.sub(r'\\(["\\`$])', r"\1", value[1:-1])
    return re.sub(r"\\(.)", r"\1", value)


def _read(machine: Machine, name: str) -> str:
    """Return the text of a file to be copied. Raises SetupError if it is missing, unreadable or too large."""
    path = machine.path(name)
    try:
        if path.is_file() and path.stat().st_size <= MAX_FILE_BYTES:
            return read_text(path) + "\n"
    except (OSError, ValueError) as error:
        raise SetupError(f"cannot read {name} for another host: {error}") from error
    raise SetupError(f"the settings name {name}, which is missing or over 2 MiB: correct that before a host copies it")
