"""`threefold tokens` adds, lists and removes the bearer tokens with which clients authenticate.

It sends requests to a running host, so that a change reaches the whole cluster. Without such a host or an admin token,
it falls back to the token file on this machine, which is the way back in.
"""

import os
import re
from collections.abc import Callable, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click
from click.core import ParameterSource

from common import config, hostport
from common.client import token_cache_file
from common.cluster import host_roster
from common.config import config_option, data_folder_lookup, expanded
from common.errors import FatalError
from common.file_helpers import explained
from common.runtime import process_setup
from common.security.tokens import (
    NAME,
    NO_TOKENS,
    Scope,
    Token,
    TokenEntry,
    TokenFile,
    digest_of,
    load,
    new_secret,
    write,
)
from common.topics import DEFAULT, MOST_TOPICS, NAME_RULE
from common.topics import NAME as TOPIC_NAME
from scripts.client import Client, RefusedError, UnavailableError
from scripts.client.connection import checked_url, redacted, split_urls
from scripts.client.incomplete_answers import IncompleteAnswers, is_from_isolated_host
from scripts.command_line.commands.query_command_base import notify
from scripts.command_line.commands.shared_options import CONFIG_OPTION, Terminal, connection_options
from scripts.command_line.commands.shared_options import NAME as PROGRAM
from scripts.shared import data_folder_selection, installed_host_lookup, output
from scripts.shared.click_help_group import CommandGroup

FILE = "tokens.toml"  # beside config.toml, unless [security] tokens names another file
# A server gives these statuses to a client without an admin token.
_NO_ACCESS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

_connection = connection_options("--url", "--ca-file", "--token")
_cluster = click.option(
    "--cluster", is_flag=True, help="Fail without a running host and an admin token, instead of using the token file."
)
_secrets = click.option(
    "--secrets",
    "folder",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Folder made by `threefold keys init`; use its token file instead of a running host.",
)


@click.group(cls=CommandGroup)
def main() -> None:
    """Add, list and remove the tokens of the whole cluster."""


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

    def add_token(client: Client) -> dict[str, Any]:
        # The token works even if the log is incomplete. After an exit code, a script would discard its only copy.
        client.on_incomplete(IncompleteAnswers().note)
        return client.add_token(name, list(dict.fromkeys(scopes)), topics=topics)

    answer = _ask_cluster(add_token, folder, path, data, cluster=cluster)
    if isinstance(answer, dict):
        click.echo(answer["secret"])
        notify("warning", answer.get("warning", ""))
        return
    token_file = _file_to_change(path, folder, data)
    secret = append(token_file, name, [Scope(scope) for scope in scopes], topics)
    click.echo(secret)
    if not folder:
        notify("note", f"{answer}, so the token was added to {token_file}, and works only on hosts that use this file")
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
    """Show all tokens: those that were added to the cluster, and those in the token files of its hosts."""
    answer = _ask_cluster(Client.tokens, folder, path, data, cluster=cluster, only_reads=True)
    if isinstance(answer, dict):
        notify("warning", answer.get("warning", ""))
        if hosts := ", ".join(answer.get("unconfirmed", ())):
            notify("warning", f"tokens that only {hosts} knows may be missing")
        _print(answer["tokens"])
        return

    token_file = _selected_file(path, folder, data)
    rows = {token.sha256: _row(token, "file") for token in _load_or_empty(token_file).token}
    for entry in sorted(_cluster_entries(token_file, path, folder, data), key=lambda entry: entry.is_revoked):
        rows[entry.token.sha256] = _row(entry.token, "revoked" if entry.is_revoked else "cluster")
    if not folder:
        notify("note", f"{answer}, so this list has only {token_file}, and what this machine knows of the cluster")
    _print(list(rows.values()))


@_connection
@main.command()
@click.argument("name")
@_cluster
@_secrets
@data_folder_selection.data_option
@config_option
def remove(name: str, folder: Path | None, path: Path, *, data: Path | None = None, cluster: bool = False) -> None:
    """Revoke the token with the given NAME on every host. Fails if a host may still accept it."""
    answer = _ask_cluster(lambda client: client.revoke_token(name), folder, path, data, cluster=cluster)
    if isinstance(answer, dict):
        notify("warning", answer.get("warning", ""))
        if hosts := ", ".join(answer.get("unconfirmed", ())):
            raise FatalError(
                f"the token {name} may still work at {hosts}, which did not confirm; the other hosts refuse it now. "
                f"Run this command again when `{PROGRAM} status` shows all hosts in sync, with valid token files"
            )
        click.echo(f"revoked {name}")
        return

    # Editing the file is enough only if nothing else has the token. Otherwise leave the file as it is, because the
    # revocation needs the token's hash.
    token_file = _file_to_change(path, folder, data)
    entries = [entry for entry in _cluster_entries(token_file, path, folder, data) if entry.token.name == name]
    is_in_cluster = {entry.token for entry in entries} != {entry.token for entry in entries if entry.is_revoked}
    other_hosts = ", ".join(_other_hosts(token_file, path, data))
    if other_hosts or is_in_cluster:
        consequence = f"it could still work at {other_hosts}" if other_hosts else "it is stored in the log"
        raise FatalError(
            f"the token {name} was not removed: {answer}, and editing {token_file} is not enough, because "
            f"{consequence}. Run `{PROGRAM} tokens remove {name}` at a running host, with an admin token in "
            f"FACADE_TOKEN. `{PROGRAM} tokens add admin-2 --scope admin` makes one there"
        )
    content = _load_or_empty(token_file)
    rest = [token for token in content.token if token.name != name]
    if len(rest) == len(content.token):
        raise FatalError(f"{token_file} has no token {name}, and the cluster was not asked: {answer}")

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
    names = _client().hand_over_searches(old, new)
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


def _ask_cluster(
    request: Callable[[Client], dict[str, Any]],
    folder: Path | None,
    path: Path,
    data: Path | None,
    *,
    cluster: bool,
    only_reads: bool = False,
) -> dict[str, Any] | str:
    """Send a request to a running host, and return its response, or else the reason to use the token file instead.

    The other arguments are `--secrets`, `--config`, `--data` and `--cluster`. With `--cluster` or `--url`, the user
    means a server, so its errors are raised. A change also fails if a running host does not answer, because that host
    may use another token file, and may yet carry the request out.
    """
    context = click.get_current_context()
    # `connection_options` stores a `--url` that follows the command's name in `meta`, not in a parameter.
    has_url = f"{PROGRAM}.url" in context.meta
    if folder and (cluster or has_url):
        raise click.UsageError("--secrets selects a token file; select a server with --url or --data instead")
    if context.get_parameter_source("path") is ParameterSource.COMMANDLINE:
        context.meta[CONFIG_OPTION] = path
    if cluster or has_url:
        return request(_client())

    if folder or not context.find_object(Terminal) or not _select_running_host(context, path, data):
        return "--secrets selects a file" if folder else "no running host was found"
    try:
        response = request(_client())
    except UnavailableError as error:
        return _why_file_after(error, context, only_reads=only_reads)
    except RefusedError as error:
        if error.status in _NO_ACCESS:
            return "the command has no admin token"
        if NO_TOKENS not in str(error):
            raise
        response = {"warning": NO_TOKENS}
    return NO_TOKENS if NO_TOKENS in response.get("warning", "") else response


def _why_file_after(error: UnavailableError, context: click.Context, *, only_reads: bool) -> str:
    """Return the reason to use the token file after a request has failed with `error`, or raise if that is not safe."""
    if is_from_isolated_host(error):
        if _has_given_urls(context):  # That host may run on another machine, and use another token file.
            raise error
        return "the host has restarted alone, and admits only the admin tokens of its token file"
    # A host that refuses the connection has not got the request, and reads its token file when it starts.
    if only_reads or isinstance(error.__cause__, ConnectionRefusedError):
        return "the cluster does not answer"
    raise FatalError(
        f"the cluster did not confirm the change, and no token file was changed: {error}. When it answers again, "
        f"see with `{PROGRAM} tokens list` whether it has made the change"
    ) from error


def _select_running_host(context: click.Context, path: Path, data: Path | None) -> bool:
    """Point the client at the host that the options mean, and return False if that host is known to be stopped.

    Another cluster may listen at the address of a stopped host, and must not get the change.
    """
    if _has_given_urls(context):
        return True
    if data:
        return data_folder_lookup.is_running(data_folder_selection.served_config(path, data).parent)
    running = list(filter(data_folder_lookup.is_running, data_folder_lookup.folders_of(path, os.environ)))
    if not running:
        return bool(config.load(path, os.environ).security.tokens)  # `threefold cluster up` may be running.
    if len(running) > 1 and running[0] / data_folder_lookup.CONFIG != data_folder_selection.served_config(path, None):
        raise FatalError(f"several hosts run on this machine: add `--data FOLDER`, such as --data {running[0]}")
    context.meta[f"{PROGRAM}.data"] = running[0]
    return data_folder_selection.has_tokens_of(running[0], path)


def _has_given_urls(context: click.Context) -> bool:
    """True if FACADE_URL, or `--url` before the command's name, selects the server."""
    return bool(context.find_root().params.get("urls"))


def _client() -> Client:
    terminal = click.get_current_context().find_object(Terminal)
    if terminal is None:
        raise click.UsageError(f"a request to a server needs the main program, as in `{PROGRAM} tokens list`")
    return terminal.client()


def _row(token: Token, state: str) -> dict[str, Any]:
    """Describe a token as `GET /v1/tokens` does."""
    known = {"name": token.name, "scopes": token.scopes, "topics": token.topics, "state": state}
    return known | {"changed": None, "changed_by": None}


def _print(tokens: list[dict[str, Any]]) -> None:
    """Print tokens in the selected output format."""
    terminal = click.get_current_context().find_object(Terminal)
    if terminal and terminal.form != "table":
        output.listing({"tokens": tokens}, "tokens", terminal.form)
        return
    columns = ("name", "scopes", "topics", "state", "changed", "changed_by")
    rows = []
    for token in tokens:
        token["scopes"] = ",".join(token["scopes"])
        token["topics"] = ",".join(token["topics"] or ["(all)"])
        rows.append([token[column] or "-" for column in columns])
    output.rows(columns, rows)


def _hosts_using(token_file: Path, path: Path, data: Path | None) -> list[Path]:
    """Return the data folders on this machine whose hosts last started with a token file."""
    installed = installed_host_lookup.find()
    folders = data_folder_lookup.all_known(path, os.environ)
    folders += [expanded(folder) for folder in (data, installed and installed.data) if folder]
    used = {folder: data_folder_lookup.table_of_last_start(folder, "security").get("tokens") for folder in folders}
    return [folder for folder, file in used.items() if file and Path(str(file)).resolve() == token_file.resolve()]


def _other_hosts(token_file: Path, path: Path, data: Path | None) -> list[str]:
    """Return the hosts of a token file's cluster that have a file of their own."""
    folders = _hosts_using(token_file, path, data)
    if folders:
        rosters = [host_roster.read_roster(folder) for folder in folders if (folder / host_roster.FILE).exists()]
        return sorted({host for roster in rosters for host in roster.active} - {roster.own for roster in rosters})
    urls = " ".join(click.get_current_context().find_root().params.get("urls", ()))
    if urls and (remote := [url for url in split_urls(urls) if not _is_local(url)]):
        return [redacted(url) for url in remote]
    settings = config.load(path, os.environ)  # A hand-configured cluster lists its nodes there.
    machines = {hostport.split(node)[0] for node in settings.service_ips.logging_service}
    return sorted(machines) if len(machines) > 1 and settings.security.tokens else []


def _is_local(url: str) -> bool:
    return hostport.is_loopback(hostport.join(urlsplit(checked_url(url)).hostname or "", 1))


def _cluster_entries(token_file: Path, path: Path, folder: Path | None, data: Path | None) -> list[TokenEntry]:
    """Return the cluster's added and revoked tokens, from the copies in the data folders that go with a token file."""
    data_folders = _hosts_using(token_file, path, data)
    if not data_folders and not folder:
        data_folders = data_folder_selection.data_folders(path, data)
    entries = list[TokenEntry]()
    for data_folder in data_folders:
        try:
            entries += token_cache_file.load(data_folder / token_cache_file.FILE).values()
        except (OSError, ValueError) as error:
            notify("warning", f"cannot read the cluster's tokens in {data_folder}: {explained(error)}")
    return entries


def _selected_file(path: Path, folder: Path | None, data: Path | None) -> Path:
    """Return the token file that the options `--config` (`path`), `--secrets` (`folder`) and `--data` select."""
    return folder / FILE if folder else data_folder_selection.token_file(path, data, path.parent / FILE)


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
