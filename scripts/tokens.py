"""`python -m scripts.tokens add|list|remove`: manages the bearer tokens of clients."""

import json
import os
import re
import secrets
from collections.abc import Sequence
from pathlib import Path

import click
from rich.table import Table

from common import config, process
from common.config import config_option
from common.errors import FatalError
from common.files import write_private
from facade.auth.tokens import NAME, TOKEN_BYTES, Scope, Token, digest_of, read
from scripts import output

FILE = "tokens.toml"  # beside config.toml, unless [security] tokens names another file

_secrets = click.option(
    "--secrets",
    "folder",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Folder made by `threefold keys init`; use its tokens instead of [security] tokens.",
)


@click.group()
def main() -> None:
    """Add, list and remove tokens. Running facades apply a change within a second."""


@main.command()
@click.argument("name")
@click.option(
    "--scope",
    "scopes",
    type=click.Choice([str(one) for one in Scope]),
    multiple=True,
    required=True,
    help="Scope; may be repeated.",
)
@_secrets
@config_option
def add(name: str, scopes: Sequence[str], folder: Path | None, path: Path) -> None:
    """Make a token with the given NAME and print it. It cannot be shown again: the file has only its hash.

    Scopes: read (read messages), write (store messages), admin (both, erase, and status and metrics of the cluster).
    """
    click.echo(append(_file(path, folder), name, [Scope(scope) for scope in scopes]))
    if not folder and not config.load(path, os.environ).security.tokens:
        click.echo(
            f'facades do not check tokens yet: to do so, add to {path}\n\n[security]\ntokens = "{FILE}"', err=True
        )


@main.command("list")
@_secrets
@config_option
def list_tokens(folder: Path | None, path: Path) -> None:
    """Show the names and scopes of all tokens."""
    table = Table("name", "scopes")
    for token in _known(_file(path, folder)):
        table.add_row(token.name, ", ".join(token.scopes))
    output.PlainConsole().print(table)


@main.command()
@click.argument("name")
@_secrets
@config_option
def remove(name: str, folder: Path | None, path: Path) -> None:
    """Remove the token with the given NAME. Facades refuse it within a second."""
    file = _file(path, folder)
    known = _known(file)
    rest = [token for token in known if token.name != name]
    if len(rest) == len(known):
        raise FatalError(f"{file} has no token {name}")
    write(file, rest)
    click.echo(f"removed {name}")


def append(file: Path, name: str, scopes: Sequence[Scope]) -> str:
    """Add a new token to the file, and return its secret; raises FatalError if the name is invalid or taken."""
    known = _known(file)
    if not re.match(NAME, name):
        raise FatalError(f"{name!r} is not a valid token name: use letters, digits, dots and hyphens, as in ci-2")
    if any(token.name == name for token in known):
        raise FatalError(f"{file} has a token {name} already: use another name, and remove the old token afterwards")
    secret = secrets.token_urlsafe(TOKEN_BYTES)
    write(file, [*known, Token(name, tuple(scopes), digest_of(secret))])
    return secret


def write(file: Path, tokens: Sequence[Token]) -> None:
    """Replace the file; raises FatalError if it cannot be written."""
    tables = [
        f'[[token]]\nname = "{token.name}"\nscopes = {json.dumps(token.scopes)}\nsha256 = "{token.sha256}"\n'
        for token in tokens
    ]
    write_private(file, "\n".join(tables))


def _file(path: Path, folder: Path | None) -> Path:
    return folder / FILE if folder else path.parent / (config.load(path, os.environ).security.tokens or FILE)


def _known(file: Path) -> Sequence[Token]:
    return read(file) if file.exists() else ()


if __name__ == "__main__":
    process.entry("tokens", main)(**process.HELP)
