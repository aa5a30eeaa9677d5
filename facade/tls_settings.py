"""Validates the files for HTTPS that a configuration or a command line names, before any process starts."""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from common import config, hostport
from common.errors import ConfigError
from facade.server.certificate import load
from facade.server.host_certificate import HostCertificate


def check(settings: config.Config, folder: Path) -> None:
    """Raise ConfigError if a configuration names an invalid certificate or key; `folder` is that of its file."""
    if settings.facade.has_tls:
        load(folder / settings.facade.tls_cert, folder / settings.facade.tls_key)


def host_certificate(settings: config.Config) -> HostCertificate:
    """Create this host's certificate for `[facade] cluster_https`. Raises ConfigError if the host has no valid CA."""
    from common.security.certificate_authority import read_authority  # noqa: PLC0415 (takes 8 MB, which other hosts can save)

    if not settings.serve.secrets:
        raise ConfigError(
            "[facade] cluster_https needs `threefold serve --secrets FOLDER`: "
            "make that folder with `threefold keys init FOLDER`"
        )
    host, _port = hostport.split(settings.serve.host)
    # A certificate has no brackets around an IPv6 address, and no dot after a name.
    names = [name.strip("[].").lower() for name in (host, *settings.facade.hosts) if name != "*"]
    return HostCertificate(read_authority(Path(settings.serve.secrets)), list(dict.fromkeys(filter(None, names))))


def with_files(settings: config.Config, folder: Path, options: Mapping[str, str | None]) -> config.Config:
    """Apply the command line's TLS options to the configuration, make their paths absolute, and validate the files.

    Symbolic links are not resolved, because a renewal may replace them.

    Args:
        settings: the configuration.
        folder: the folder of the configuration file.
        options: `tls_cert` and `tls_key` of a command line, relative to the current folder; they take precedence.

    Raises:
        ConfigError: there is only one file, or the pair is invalid.
    """
    tables = msgspec.to_builtins(settings)
    for name, option in options.items():
        if option == "":  # as from an unset shell variable, which must not turn encryption off
            raise ConfigError(
                f"--{name.replace('_', '-')} is empty: give a PEM file such as {name.removeprefix('tls_')}.pem"
            )
        if option or tables["facade"][name]:
            file = config.expanded(option) if option else folder / tables["facade"][name]
            tables["facade"][name] = str(file.absolute())
    settings = config.check(tables)
    check(settings, folder)
    return settings
