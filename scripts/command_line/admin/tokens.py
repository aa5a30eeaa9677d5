"""`threefold tokens` adds, lists and removes the bearer tokens with which clients authenticate.

By default it edits a token file on this machine. With `--cluster` it sends requests to a running server instead, and
the change reaches all hosts.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path

import click
from rich.table import Table

from common import config
from common.client import token_cache_file
from common.config import config_option
from common.errors import FatalError
from common.file_helpers import explained
from common.runtime import process_setup
from common.security.tokens import NAME, Scope, Token, TokenFile, digest_of, load, new_secret, write
from common.topics import DEFAULT, MOST_TOPICS, NAME_RULE
from common.topics import NAME as TOPIC_NAME
from scripts.client import Client
from scripts.command_line.commands.query_command_base import notify
from scripts.command_line.commands.shared_options import NAME as PROGRAM
from scripts.command_line.commands.shared_options import Terminal, connection_options
from scripts.shared import data_folder_selection, output
from scripts.shared.click_help_group import CommandGroup

FILE = "tokens.toml"  # beside config.toml, unless [security] tokens names another file

_connection = connection_options("--url", "--ca-file", "--token")
_cluster = click.option(
    "--cluster",
    is_flag=True,
    help="Act on the whole running cluster instead of a token file. Needs an admin token.",
)
_secrets = click.option(
    "--secrets",
    "folder",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Folder made by `threefold keys init`; use its tokens instead of [security] tokens.",
)


@click.group(cls=CommandGroup)
def main() -> None:
    """Add, list and remove tokens: in the token file of this host, or with --cluster on all hosts."""


@_connection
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
@_cluster
@_secrets
@data_folder_selection.data_option
@config_option
def add(
    name: str,
    scopes: Sequence[str],
    topics: Sequence[str],
    folder: Path | None,
    path: Path,
    *,
    data: Path | None = None,
    cluster: bool = False,
) -> None:
    """Make a token with the given NAME and print it. It cannot be shown again: only its hash is stored.

    Scopes: read (read messages), write (store messages), edit (read, and change alert rules), admin (all of these,
    erase, tokens, and status and metrics of the cluster).
    """
    # Three options can select the token file: `folder` is --secrets, `data` is --data (a server's data folder), and
    # `path` is --config (the configuration file). With --cluster, a server makes the token instead.
    if cluster:
        added = _client(folder).add_token(name, list(dict.fromkeys(scopes)), topics=topics)
        click.echo(added["secret"])
        notify("warning", added.get("warning", ""))
        return
    token_file = _file_to_change(path, folder, data)
    secret = append(token_file, name, [Scope(scope) for scope in scopes], topics)
    click.echo(secret)
    if not folder:
        _warn_if_not_configured(token_file, topics, path, data)


def _warn_if_not_configured(token_file: Path, topics: Sequence[str], path: Path, data: Path | None) -> None:
    """Warn if the configuration does not declare the topics of a new token, or names no token file at all.

    `path` and `data` are the values of `--config` and `--data`.
    """
    config_file = data_folder_selection.served_config(path, data) if data else path
    settings = config.load(config_file, os.environ)
    undeclared_topics = set(topics) - {DEFAULT, *settings.topics}
    for topic in sorted(undeclared_topics):
        click.echo(f"{path} does not declare the topic {topic}: to write to it, add [topics.{topic}]", err=True)
    if not settings.security.tokens and token_file == path.parent / FILE:
        click.echo(
            f'servers do not check tokens yet: to do so, add to {path}\n\n[security]\ntokens = "{FILE}"', err=True
        )


@_connection
@main.command("list")
@_cluster
@_secrets
@data_folder_selection.data_option
@config_option
def list_tokens(folder: Path | None, path: Path, *, data: Path | None = None, cluster: bool = False) -> None:
    """Show the names, scopes and topics of all tokens."""
    if cluster:
        _list_cluster(_client(folder))
        return
    # The token file is selected by --config (`path`), --secrets (`folder`) or --data.
    token_file = _selected_file(path, folder, data)
    tokens = _load_or_empty(token_file).token

    # A token that was revoked with --cluster is still in this file, but no longer works.
    revoked = _revoked_hashes(data_folder_selection.data_folders(path, data))

    shows_topics = any(token.topics for token in tokens)
    table = Table("name", "scopes", "topics") if shows_topics else Table("name", "scopes")
    for token in tokens:
        scopes = "(revoked)" if token.sha256 in revoked else ", ".join(token.scopes)
        row = [token.name, scopes]
        if shows_topics:
            row.append(", ".join(token.topics) if token.topics else "(all)")
        table.add_row(*row)
    output.PlainConsole().print(table)


@_connection
@main.command()
@click.argument("name")
@_cluster
@_secrets
@data_folder_selection.data_option
@config_option
def remove(name: str, folder: Path | None, path: Path, *, data: Path | None = None, cluster: bool = False) -> None:
    """Remove the token with the given NAME. With --cluster, every host refuses it, even if its file has it."""
    if cluster:
        notify("warning", _client(folder).revoke_token(name).get("warning", ""))
        click.echo(f"revoked {name}")
        return
    # The token file is selected by --config (`path`), --secrets (`folder`) or --data.
    token_file = _file_to_change(path, folder, data)
    content = _load_or_empty(token_file)
    rest = [token for token in content.token if token.name != name]
    if len(rest) == len(content.token):
        raise FatalError(f"{token_file} has no token {name}; for a token of the cluster, add --cluster")

    # The file also has the key with which read positions are sealed. Keep it, so that these stay valid.
    write(token_file, rest, content.position_key)
    click.echo(f"removed {name}")


@_connection
@main.command("hand-over")
@click.argument("old")
@click.argument("new")
def hand_over(old: str, new: str) -> None:
    """Make the token NEW the owner of the saved searches of the token OLD, and print their names.

    Needs a running server, and an admin token.
    """
    names = _client(None).hand_over_searches(old, new)
    for name in names:
        click.echo(name)
    if not names:
        notify("warning", f"the token {old} owns no saved search")


def append(file: Path, name: str, scopes: Sequence[Scope], topics: Sequence[str] = ()) -> str:
    """Add a new token to a token file, and return its secret. The file stores only the secret's hash.

    Raises:
        FatalError: the name is invalid or taken, or the topics are invalid or too many.
    """
    content = _load_or_empty(file)
    topics = tuple(dict.fromkeys(topics))
    existing_tokens = content.token
    if not re.match(NAME, name):
        raise FatalError(f"{name!r} is not a valid token name: use letters, digits, dots and hyphens, as in ci-2")
    if any(token.name == name for token in existing_tokens):
        raise FatalError(f"{file} has a token {name} already: use another name, and remove the old token afterwards")
    for topic in topics:
        if not re.fullmatch(TOPIC_NAME, topic):
            raise FatalError(f"{topic!r} is not a valid topic: a name has {NAME_RULE}; repeat --topic for several")

    # The limit is the number of topics that may be declared, plus the default topic.
    if len(topics) > MOST_TOPICS + 1:
        raise FatalError(f"a token has at most {MOST_TOPICS + 1} topics")

    secret = new_secret()
    new_token = Token(name, tuple(scopes), digest_of(secret), topics=topics or None)  # None allows all topics.
    # The file also holds the key that protects clients' read positions. Keep it, so that these stay valid.
    write(file, [*existing_tokens, new_token], content.position_key)
    return secret


def _client(folder: Path | None) -> Client:
    """Return an HTTP client for the cluster. `folder` is the value of `--secrets`, which is refused here."""
    terminal = click.get_current_context().find_object(Terminal)
    if terminal is None:
        raise click.UsageError(f"a request to a server needs the main program, as in `{PROGRAM} tokens list --cluster`")
    if folder:
        raise click.UsageError("--secrets selects a token file; with --cluster, select a server with --url or --data")
    return terminal.client()


def _list_cluster(client: Client) -> None:
    """Fetch the tokens of the whole cluster from a server, and print them in the selected output format."""
    response = client.tokens()
    form = click.get_current_context().obj.form
    tokens = response["tokens"]
    notify("warning", response.get("warning", ""))
    if form != "table":
        output.listing({"tokens": tokens}, "tokens", form)
        return
    columns = ("name", "scopes", "topics", "state", "changed", "changed_by")
    rows = []
    for token in tokens:
        token["scopes"] = ",".join(token["scopes"])
        token["topics"] = ",".join(token["topics"] or ["(all)"])
        rows.append([token[column] or "-" for column in columns])
    output.rows(columns, rows)


def _revoked_hashes(folders: Sequence[Path]) -> set[str]:
    """Return the hashes of all revoked tokens, from the copies of the cluster's tokens in these data folders."""
    revoked = set[str]()
    for folder in folders:
        try:
            entries = token_cache_file.load(folder / token_cache_file.FILE).values()
            revoked.update(entry.token.sha256 for entry in entries if entry.is_revoked)
        except (OSError, ValueError) as error:
            notify(
                "warning", f"cannot read the revoked tokens in {folder} ({explained(error)}); add --cluster to see them"
            )
    return revoked


def _selected_file(path: Path, folder: Path | None, data: Path | None) -> Path:
    """Return the token file that the options `--config` (`path`), `--secrets` (`folder`) and `--data` select."""
    context = click.get_current_context(silent=True)
    # `connection_options` stores a `--url` that follows the command's name in `meta`, not in a parameter.
    has_url_option = context and f"{PROGRAM}.url" in context.meta
    if has_url_option:
        raise click.UsageError("--url needs --cluster; without it, the command uses a token file on this machine")
    if folder:
        return folder / FILE
    return data_folder_selection.token_file(path, data, path.parent / FILE)


def _file_to_change(path: Path, folder: Path | None, data: Path | None) -> Path:
    """Return the token file that `--config` (`path`), `--secrets` (`folder`) and `--data` select, for a change.

    If `--data` selects it, this checks that the file belongs to that host, and makes this process write as the owner of
    the file's folder.
    """
    file = _selected_file(path, folder, data)
    if data and not folder:
        data_folder_selection.check_token_file_is_own(path, data, file)
        process_setup.write_as_owner_of(file.parent)
    return file


def _load_or_empty(file: Path) -> TokenFile:
    return load(file) if file.exists() else TokenFile()
