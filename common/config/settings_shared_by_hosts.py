"""Lists the settings that the hosts of a cluster share, for the status and for `threefold setup --settings`.

Every setting is shared, unless it describes one machine (`is_own`). A secret counts by its content, so it makes no
difference whether a host has it in config.toml, in a file or in a variable.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from common.cluster.settings_comparison import NOT_SET, UNREADABLE, as_written, digest_of
from common.config.schema import Config, by_heading
from common.file_helpers import read_text

# What each host decides for itself: its addresses, its identity, and what depends on its hardware or its installation.
OWN_TABLES = ("service_ips", "registry", "serve", "hazelcast", "metrics", "memory", "security")
OWN_KEYS = {
    "facade": ("address", "hosts", "tls_cert", "tls_key", "cluster_https", "server", "threads", "workers", "streams"),
    "storage": ("directory", "engine"),
    "archive": ("local_gb",),
    "logs": ("writes",),
}
SECRETS = ("url", "heartbeat_url", "token", "password")  # Each may also be given as NAME_file or NAME_env.
GUESSABLE = ("password", "secret_sha256")  # People choose these, so even a digest could give them away.


class SettingKey(NamedTuple):
    """A key of config.toml, and the heading of its table, such as `notify.ops`."""

    heading: str
    name: str

    def __str__(self) -> str:
        return f"[{self.heading}] {self.name}"


def is_own(heading: str, name: str) -> bool:
    """True for a setting that each host decides for itself, so that `threefold setup --settings` leaves it alone."""
    return heading in OWN_TABLES or name in OWN_KEYS.get(heading, ())


def shared_values(settings: Config, sources: "SecretSources") -> dict[SettingKey, Any]:
    """Return the value of every shared setting, including defaults and secrets.

    For example, `url_file = "ops-url"` in `[notify.ops]` becomes the key `url` with the text of that file. `sources`
    reads such files, and the environment variables that keys such as `url_env` name.
    """
    values: dict[SettingKey, Any] = {}
    for heading, table in by_heading(msgspec.to_builtins(settings)).items():
        for name, value in table.items():
            key = SettingKey(heading, name)
            base_name, _, suffix = name.rpartition("_")
            points_to_secret = base_name in SECRETS and suffix in ("file", "env")
            if points_to_secret:
                key = SettingKey(heading, base_name)
                values.setdefault(key, "")  # An unused NAME_file or NAME_env must not erase a secret given otherwise.
                if value:
                    values[key] = sources.file(value) if suffix == "file" else sources.variable(value)
            elif not is_own(heading, name):
                values[key] = value
    # A trailing slash makes no difference, so hosts must not seem to disagree about it.
    values[SettingKey("archive", "url")] = settings.archive.url.rstrip("/")
    return values


def compared_values(settings: Config, sources: "SecretSources") -> dict[str, str]:
    """Return the shared settings as texts that hosts can compare with each other without revealing secrets.

    Numbers and booleans are shown as they are, and other values only as a hash. For example:
    {"[limits] queued": "256", "[notify.ops] url": "version 5d41402a", "[notify.ops] token": "not set"}.
    """
    compared = {}
    for key, value in shared_values(settings, sources).items():
        # A password can be guessed from its hash, and without `[security] keys` anybody can ask a node for that.
        may_leak = key.name in GUESSABLE and not settings.security.keys
        # A cluster that is configured by hand has no `[serve] host`. There, only the machines of the messages nodes
        # need the secrets, so the others may be unable to read them.
        is_secret_not_needed = value == UNREADABLE and not settings.serve.host
        is_local_path = key.name == "ca_file"
        if may_leak or is_secret_not_needed or is_local_path:
            continue
        compared[str(key)] = _comparable_text(key, value)
    return compared


def _comparable_text(key: SettingKey, value: Any) -> str:
    """Return a setting's value as a text that another host may see: a number as it is, a text or a list as a hash."""
    if isinstance(value, int | float):
        return as_written(value)
    if not value:
        return NOT_SET
    if value == UNREADABLE:
        return UNREADABLE

    # The order of a list makes no difference, except in the description of a line format.
    if isinstance(value, tuple | list) and not key.heading.startswith("formats."):
        value = sorted(value)
    return digest_of({str(key): value})


class SecretSources:
    """Reads the files and the variables that settings name. `folder` is that of config.toml."""

    def __init__(self, folder: Path, environ: Mapping[str, str]) -> None:
        self._folder = folder
        self._environ = environ

    def file(self, name: str) -> str:
        """The text of a file without outer whitespace, or UNREADABLE."""
        path = self._folder / name
        try:
            return read_text(path).strip() if path.is_file() else UNREADABLE  # A pipe could block forever.
        except (OSError, ValueError):
            return UNREADABLE

    def variable(self, name: str) -> str:
        """The value of an environment variable without outer whitespace, or UNREADABLE if it is unset or blank."""
        return self._environ.get(name, "").strip() or UNREADABLE
