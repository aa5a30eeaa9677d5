"""Finds the settings with which a host last started successfully, and the files that would start it that way again.

`threefold serve` keeps copies for this in the data folder. It has no copy of a config.toml with an admin
token, so that text is rebuilt from serve.toml.
"""

import itertools
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click
import msgspec
import tomli

from common import config, hostport
from common.config.loading import INSECURE, PLAIN_HTTP
from common.errors import ConfigError
from common.file_helpers import arriving_lines
from scripts.client.errors import RefusedError
from scripts.installer.invitations import shared_settings
from scripts.installer.invitations.config_editing import edited, values_in
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.installer.migrations import outdated_copies
from scripts.launcher.last_good_copies import GOOD_CONFIG, GOOD_SERVED
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.serve.network_exposure import Exposure
from scripts.shared.local_systemd_service import CONFIG, UNIT, LocalHost

REBUILT = (
    "# These are the settings with which the host last ran. They were rebuilt from serve.toml after an edit failed.\n"
)
# `threefold serve` sets these in its copy of the configuration from its options, or leaves them out.
DERIVED_TABLES = ("serve", "service_ips", "registry", "security")
DERIVED_KEYS = (("metrics", "logging-service"), ("hazelcast", "hazelcast-clients"), ("storage", "directory"))
# These options of `threefold serve` override a key.
KEYS_OF_OPTIONS = {
    "--engine": ("storage", "engine"),
    "--server": ("facade", "server"),
    "--tls-cert": ("facade", "tls_cert"),
    "--tls-key": ("facade", "tls_key"),
}
TOKEN_KEYS = (("security", "admin_token"), ("security", "admin_token_file"))


class LastGoodStart:
    """The last start at which the host became ready. The constructor raises ConfigError if serve.toml is unusable.

    Create it before the host is stopped, because only its process still has the variables of that start.

    Attributes:
        settings: its effective configuration.
        environ: the service's variables at that time. If the host does not run, they are taken to be the present ones.
    """

    def __init__(self, machine: Machine, host: LocalHost) -> None:
        self._machine = machine
        self._host = host
        self._command = machine.command_of(UNIT) or ""
        self._served = host.served
        self.settings = host.load(host.served)

        # A start that fails may overwrite serve.toml too, so the copy counts if the host does not answer.
        copy = f"{host.data}/{GOOD_SERVED}"
        if self._has_copy(copy) and not outdated_copies.are_outdated(machine.read(host.served)):
            with suppress(ConfigError, RefusedError):  # A refusal is an answer, too.
                if (good := host.load(copy)) != self.settings and not host.answers():
                    self._served, self.settings = copy, good
        self.environ = self._environ_of_process()

    def settings_with(self, text: str, environ: Mapping[str, str]) -> config.Config:
        """Return the settings that the host would get from the text of a config.toml and the service's variables.

        As in `threefold serve`, some keys that the text leaves out do not get their defaults. Raises SetupError if the
        settings are invalid.
        """
        last = self.settings
        try:
            tables = tomli.loads(decoded(text))
            for override in config.overrides(environ):
                tables.setdefault(override.table, {})[override.key] = override.value
            settings = config.check(tables)
        except (tomli.TOMLDecodeError, ConfigError, TypeError) as error:
            raise SetupError(f"the settings would be invalid on this host, so nothing was changed: {error}") from error

        tables.setdefault("facade", {})
        tables.setdefault("storage", {}).setdefault("engine", last.storage.engine)
        tables.setdefault("logs", {}).setdefault("writes", settings.logs.writes or settings.logs.texts)
        for option, (table, key) in KEYS_OF_OPTIONS.items():
            if option in self._command:
                tables[table][key] = getattr(getattr(last, table), key)
        exposure = Exposure(
            address=last.serve.host,
            peers=(),
            folder=self._machine.path(self._host.data),
            has_secrets="--secrets" in self._command,
            allows_plain_http="--plain-http" in self._command or _is_true(environ.get(PLAIN_HTTP, "")),
            is_insecure="--insecure" in self._command or _is_true(environ.get(INSECURE, "")),
        )
        return exposure.with_safe_defaults(config.check(tables), lambda table, key: key in tables.get(table, {}))

    def is_like(self, settings: config.Config) -> bool:
        """True if `settings` equal those of this start, apart from the destinations, which change without a restart."""
        return comparable_values(settings) == comparable_values(self.settings)

    def config_text(self) -> str:
        """Return the text of a config.toml that yields these settings: the user's own, unless that is lost.

        It never brings back an admin token that the present file no longer names, because that may be revoked by now.
        Nor does it bring back a destination that the host has stopped using, because its URL may have leaked.
        """
        machine = self._machine
        present = machine.read_exactly(CONFIG)
        # Prefer the present file if nobody has touched it since the start, and otherwise the copy.
        candidates = [self._copied_text(), present]
        if not self.is_older_than(CONFIG):
            candidates.reverse()
        tokens = _token_keys(present)

        for text in filter(None, candidates):
            with suppress(SetupError):
                if self.is_like(self.settings_with(text, self.environ)):
                    outdated = {
                        key: tokens.get(key) for key, old in _token_keys(text).items() if old != tokens.get(key)
                    }
                    return edited(decoded(text), outdated) if outdated else text

        # serve.toml leaves out the defaults. But without these keys, `threefold serve` would choose other values:
        # a map that the hosts share, for one, would move to loopback.
        values = {key: value for key, value in values_in(machine.read(self._served)).items() if not _is_derived(*key)}
        values["facade", "address"] = self.settings.facade.address
        values["storage", "engine"] = self.settings.storage.engine
        if not hostport.is_loopback(self.settings.serve.host):
            values["hazelcast", "loopback"] = self.settings.hazelcast.loopback
        if self.settings.logs.texts:
            values["logs", "writes"] = self.settings.logs.writes
        return edited(REBUILT, values | tokens)

    def variables_text(self) -> str:
        """Return the text of the file VARIABLES, without the changes of values that were made since this start."""
        text = self._machine.read_exactly(VARIABLES)
        present = shared_settings.service_environ(self._machine, text)
        names = [name for name in sorted({*present, *self.environ}) if present.get(name) != self.environ.get(name)]
        names = [name for name in names if name.upper() not in (config.variable_of(*key) for key in TOKEN_KEYS)]
        earlier = {name: shared_settings.quoted(self.environ[name]) for name in names if name in self.environ}
        return shared_settings.with_assignments(text, earlier, removed=names)

    def is_older_than(self, name: str) -> bool:
        """Check whether the file `name` exists, and was written or moved after this start."""
        machine = self._machine
        # The host writes serve.toml when it starts. Unlike the mtime, the ctime also changes with a move.
        return (
            machine.has(name) and machine.path(name).stat().st_ctime_ns > machine.path(self._served).stat().st_mtime_ns
        )

    def _copied_text(self) -> str:
        """Return the host's copy of config.toml, with the destinations that it used last; "" if that is impossible.

        The host applies an edit of [notify] at once, but does not update its copy while another edit is pending.
        """
        copy = f"{self._host.data}/{GOOD_CONFIG}"
        if not self._has_copy(copy):
            return ""
        text = self._machine.read_exactly(copy)
        with suppress(SetupError):
            copied = _destination_values(self.settings_with(text, self.environ))
            used = _destination_values(self.settings)
            served = values_in(self._machine.read(self._served))  # It lacks the defaults, so those keys are removed.
            changes = {key: served.get(key) for key in (*copied, *used) if copied.get(key) != used.get(key)}
            # A removed destination leaves an empty table. That is invalid, so `config_text` then rebuilds the file.
            return edited(decoded(text), changes) if changes else text
        return ""

    def _has_copy(self, name: str) -> bool:
        # The service's account owns the data folder, so it could make root read any file through a link.
        return self._machine.path(name).is_file() and not self._machine.path(name).is_symlink()

    def _environ_of_process(self) -> dict[str, str]:
        """Return the service's variables as the running host has them. Only root can read them, so it keeps no copy."""
        machine = self._machine
        present = shared_settings.service_environ(machine, machine.read(VARIABLES))
        if not self.is_older_than(VARIABLES):
            return present
        pid = machine.run("systemctl", "show", "--property=MainPID", "--value", UNIT)
        assignments = [entry.partition("=") for entry in machine.read_exactly(f"/proc/{pid}/environ").split("\0")]
        running = {name: value for name, _, value in assignments}
        if "INVOCATION_ID" not in running:  # systemd gives it to every service.
            return present

        # The process also has systemd's own variables. To leave those out, keep only the variables that the service
        # still has, and those that can affect the settings.
        named = {value for (_, key), value in values_in(machine.read(self._served)).items() if key.endswith("_env")}
        return {
            name: value
            for name, value in running.items()
            if name in present or name in named or name.upper().startswith(("THREEFOLD_", "AWS_"))
        }


def comparable_values(settings: config.Config) -> dict[tuple[str, str], Any]:
    """Return each setting that a user chooses and that needs a restart, by heading and key, with absolute paths."""
    return {key: value for key, value in _chosen_values(settings).items() if not key[0].startswith("notify.")}


def _destination_values(settings: config.Config) -> dict[tuple[str, str], Any]:
    return {key: value for key, value in _chosen_values(settings).items() if key[0].startswith("notify.")}


def _chosen_values(settings: config.Config) -> dict[tuple[str, str], Any]:
    values = {}
    for heading, table in config.by_heading(msgspec.to_builtins(settings)).items():
        for key, value in table.items():
            if not _is_derived(heading, key):
                is_path = key.endswith("_file") or key in ("tls_cert", "tls_key")
                values[heading, key] = shared_settings.path_of(value) if is_path and value else value
    return values


def _is_true(text: str) -> bool:
    """True if `threefold serve` takes the value of a variable as turning its option on."""
    with suppress(click.BadParameter):
        return bool(text and click.BOOL.convert(text, None, None))
    return False


def _is_derived(heading: str, key: str) -> bool:
    return heading in DERIVED_TABLES or (heading, key) in DERIVED_KEYS


def _token_keys(text: str) -> dict[tuple[str, str], object]:
    """Return those of the TOKEN_KEYS that the text of a config.toml sets; none if it is invalid."""
    with suppress(tomli.TOMLDecodeError, AttributeError):
        return {key: value for key, value in values_in(decoded(text)).items() if key in TOKEN_KEYS}
    return {}


def decoded(text: str) -> str:
    """Decode the result of `Machine.read_exactly` as the host does, which also accepts a BOM and UTF-16."""
    lines = itertools.chain.from_iterable(arriving_lines([text.encode(errors="surrogateescape")]))
    return b"\n".join(lines).decode(errors="replace").replace("\r", "\n")
