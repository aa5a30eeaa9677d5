"""`threefold keys` creates the secrets with which the processes of a cluster authenticate each other.

`init` and `ca` fill the secrets folder of `threefold serve`. `make`, `list` and `remove` manage one ZeroMQ CURVE key
pair per process, for a cluster that is configured by hand.
"""

import os
from collections.abc import Iterable
from pathlib import Path

import click
from rich.table import Table

from common import config, hostport
from common.config import config_option, expanded
from common.errors import FatalError
from common.file_helpers import matching, write_private
from common.rpc import sockets
from common.runtime import process_setup
from common.security.curve_keyring import OPERATOR, PUBLIC, SECRET
from common.security.tokens import Scope
from scripts.command_line.admin import tokens
from scripts.launcher import cluster_secret as shared
from scripts.shared.click_help_group import CommandGroup
from scripts.shared.terminal import PlainConsole

FOLDER = "keys"  # beside config.toml, unless [security] keys names another folder


@click.group(cls=CommandGroup)
def main() -> None:
    """Create the secrets of `threefold serve`, or manage one key pair per process of a hand-configured cluster.

    A NAME is the host:port at which a process listens, or `operator` for commands. Running processes apply a change of
    a key pair within a second.
    """


@main.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
def init(folder: Path) -> None:
    """Create a cluster secret, a CA for HTTPS and an admin token in FOLDER, and print the token.

    Copy FOLDER to each host, and start `threefold serve` there with `--secrets FOLDER`.
    """
    from common.security.certificate_authority import ensure_authority  # noqa: PLC0415 (slow to import)

    folder = expanded(folder)
    if existing := [name for name in (shared.FILE, shared.TOKENS) if (folder / name).exists()]:
        raise FatalError(f"{folder / existing[0]} already exists, and a cluster may depend on it: use another folder")
    ensure_authority(folder)
    token = tokens.append(folder / shared.TOKENS, "admin", [Scope.ADMIN])
    shared.write_secret(folder)
    click.echo(token)
    click.echo(
        f"this admin token is shown only once; copy {folder} to each host, and add `--secrets {folder}`", err=True
    )


@main.command()
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
def ca(folder: Path) -> None:
    """Add the cluster's CA to the secrets in FOLDER, unless it is there, and print its certificate.

    The hosts issue their HTTPS certificates from it. All hosts need the same CA.
    """
    from common.security.certificate_authority import ensure_authority  # noqa: PLC0415 (slow to import)

    folder = expanded(folder)
    shared.read_secret(folder)  # A mistyped folder must not get a second CA.
    process_setup.write_as_owner_of(folder)
    click.echo(ensure_authority(folder).pem, nl=False)


@main.command()
@click.argument("names", nargs=-1)
@click.option("--replace", is_flag=True, help="Replace existing keys, too; then restart those processes.")
@config_option
def make(names: tuple[str, ...], replace: bool, path: Path) -> None:
    """Make key pairs for NAMES. Without NAMES, for the operator and all processes in the configuration.

    Copy all `.pub` files to each host, but only the `.key` files of its own processes.
    """
    settings = config.load(path, os.environ)
    folder = _folder(settings, path)
    for name in names or all_names(settings):
        _validate_name(name)
        host, _, _port = name.rpartition(":")
        # A name such as 0.0.0.0:5002 is not the address of one process. Only a facade may listen at such an address.
        if host in hostport.EVERYWHERE:
            facade_host, _facade_port = hostport.split(settings.facade.address)
            if host != facade_host:
                raise FatalError(f"{name} names no single process: use the address at which others reach it")

        is_new = write_pair(folder, name, replace=replace)
        outcome = "made" if is_new else "kept"
        # PUBLIC and SECRET are the suffixes of the two files of a pair.
        has_secret_key = (folder / f"{name}{SECRET}").exists()
        secret_note = SECRET if has_secret_key else f"no {SECRET} (it belongs only on its own host)"
        click.echo(f"{outcome} {folder / name}{PUBLIC} and {secret_note}")
    if not settings.security.keys:
        click.echo(f'these keys are not used yet; to use them, add to {path}\n\n[security]\nkeys = "{FOLDER}"')


@main.command("list")
@config_option
def list_keys(path: Path) -> None:
    """Show all names with their public keys."""
    folder = _folder(config.load(path, os.environ), path)
    table = Table("name", "public key", "secret key here")
    for file in matching(folder, f"*{PUBLIC}"):
        name = file.name.removesuffix(PUBLIC)
        table.add_row(name, file.read_text().strip(), "yes" if (folder / f"{name}{SECRET}").exists() else "no")
    PlainConsole().print(table)


@main.command()
@click.argument("names", nargs=-1, required=True)
@config_option
def remove(names: tuple[str, ...], path: Path) -> None:
    """Remove the public keys of NAMES from this host. Its processes then refuse those of NAMES."""
    folder = _folder(config.load(path, os.environ), path)

    # Check all names first, so that a mistake in one of them removes nothing.
    missing = []
    for name in names:
        _validate_name(name)
        if not (folder / f"{name}{PUBLIC}").exists():
            missing.append(name)
    if missing:
        raise FatalError(f"there is no public key of {missing[0]} in {folder}")

    for name in names:
        (folder / f"{name}{PUBLIC}").unlink()
        click.echo(f"removed {folder / name}{PUBLIC}")


def write_pair(folder: Path, name: str, *, replace: bool = False) -> bool:
    """Write a new key pair for a process. Return False, and write nothing, if one exists and `replace` is not set.

    Only the owner can read the files.

    Raises:
        FatalError: a file cannot be written.
    """
    public_file, secret_file = folder / f"{name}{PUBLIC}", folder / f"{name}{SECRET}"
    if public_file.exists() and not replace:
        return False
    public, secret = sockets.key_pair()
    write_private(secret_file, f"{secret}\n")
    write_private(public_file, f"{public}\n")
    return True


def _folder(settings: config.Config, path: Path) -> Path:
    """Return the folder of the key pairs. `path` is the configuration file, to whose folder it is relative."""
    return path.parent / (settings.security.keys or FOLDER)


def all_names(settings: config.Config) -> Iterable[str]:
    """Return every name that needs a key pair: the address of each configured process, and the operator."""
    services = settings.service_ips
    return (
        *settings.registry.addresses,
        *services.messages_service,
        *services.logging_service,
        settings.facade.address,
        OPERATOR,
    )


def _validate_name(name: str) -> None:
    """Raise FatalError unless the name of a key pair is host:port or the operator's name."""
    if name != OPERATOR and not hostport.ADDRESS.fullmatch(name):
        raise FatalError(f"{name[:80]} is not the name of a process: use host:port, or {OPERATOR}")
