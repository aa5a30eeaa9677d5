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
from common.security.tokens import KEY_BYTES, NAME, TOKEN_BYTES, Scope, Token, TokenFile, digest_of, load
from common.topics import DEFAULT, MOST_TOPICS, NAME_RULE
from common.topics import NAME as TOPIC_NAME
from scripts.shared import output, selection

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
    type=click.Choice([str(scope) for scope in Scope]),
    multiple=True,
    required=True,
    help="Scope; may be repeated.",
)
@click.option(
    "--topic",
    "topics",
    metavar="NAME",
    multiple=True,
    help="Limit the token to this topic; may be repeated. A write that names no topic goes to the first.",
)
@_secrets
@selection.data_option
@config_option
def add(
    name: str,
    scopes: Sequence[str],
    topics: Sequence[str],
    folder: Path | None,
    path: Path,
    *,
    data: Path | None = None,
) -> None:
    """Make a token with the given NAME and print it. It cannot be shown again: the file has only its hash.

    Scopes: read (read messages), write (store messages), admin (both, erase, and status and metrics of the cluster).
    """
    file = _file(path, folder, data)
    click.echo(append(file, name, [Scope(scope) for scope in scopes], topics))
    if folder:
        return
    settings = config.load(selection.served_config(path, data) if data else path, os.environ)
    for topic in sorted({*topics} - {DEFAULT, *settings.topics}):
        click.echo(f"{path} does not declare the topic {topic}: to write to it, add [topics.{topic}]", err=True)
    if not settings.security.tokens and file == path.parent / FILE:
        click.echo(
            f'facades do not check tokens yet: to do so, add to {path}\n\n[security]\ntokens = "{FILE}"', err=True
        )


@main.command("list")
@_secrets
@selection.data_option
@config_option
def list_tokens(folder: Path | None, path: Path, *, data: Path | None = None) -> None:
    """Show the names, scopes and topics of all tokens."""
    known = _content(_file(path, folder, data)).token
    any_limited = any(token.topics for token in known)
    table = Table("name", "scopes", *(["topics"] if any_limited else []))
    for token in known:
        topics = [", ".join(token.topics or ["(all)"])] if any_limited else []
        table.add_row(token.name, ", ".join(token.scopes), *topics)
    output.PlainConsole().print(table)


@main.command()
@click.argument("name")
@_secrets
@selection.data_option
@config_option
def remove(name: str, folder: Path | None, path: Path, *, data: Path | None = None) -> None:
    """Remove the token with the given NAME. Facades refuse it within a second."""
    file = _file(path, folder, data)
    content = _content(file)
    rest = [token for token in content.token if token.name != name]
    if len(rest) == len(content.token):
        raise FatalError(f"{file} has no token {name}")
    write(file, rest, content.position_key)
    click.echo(f"removed {name}")


def append(file: Path, name: str, scopes: Sequence[Scope], topics: Sequence[str] = ()) -> str:
    """Add a new token to the file, and return its secret; raises FatalError if a name is invalid or taken."""
    content, topics = _content(file), tuple(dict.fromkeys(topics))
    known = content.token
    if not re.match(NAME, name):
        raise FatalError(f"{name!r} is not a valid token name: use letters, digits, dots and hyphens, as in ci-2")
    if any(token.name == name for token in known):
        raise FatalError(f"{file} has a token {name} already: use another name, and remove the old token afterwards")
    for topic in topics:
        if not re.fullmatch(TOPIC_NAME, topic):
            raise FatalError(f"{topic!r} is not a valid topic: a name has {NAME_RULE}; repeat --topic for several")
    if len(topics) > MOST_TOPICS + 1:
        raise FatalError(f"a token has at most {MOST_TOPICS + 1} topics")
    secret = secrets.token_urlsafe(TOKEN_BYTES)
    write(file, [*known, Token(name, tuple(scopes), digest_of(secret), topics or None)], content.position_key)
    return secret


def write(file: Path, tokens: Sequence[Token], position_key: str = "") -> None:
    """Replace the file; raises FatalError if it cannot be written. Makes a key if limited tokens lack one."""
    tables = [
        f'[[token]]\nname = "{token.name}"\nscopes = {json.dumps(token.scopes)}\nsha256 = "{token.sha256}"\n'
        + (f"topics = {json.dumps(token.topics)}\n" if token.topics else "")
        for token in tokens
    ]
    if any(token.topics for token in tokens):
        tables.insert(0, f'position_key = "{position_key or secrets.token_hex(KEY_BYTES)}"\n')
    elif position_key:
        tables.insert(0, f'# position_key = "{position_key}"\n')
    write_private(file, "\n".join(tables))


def _file(path: Path, folder: Path | None, data: Path | None) -> Path:
    return folder / FILE if folder else selection.token_file(path, data, path.parent / FILE)


def _content(file: Path) -> TokenFile:
    return load(file) if file.exists() else TokenFile()


if __name__ == "__main__":
    process.entry("tokens", main)(**process.HELP)
