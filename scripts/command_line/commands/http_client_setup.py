"""Creates the HTTP client of a command, and explains why a connection has failed.

The server's URL and the token come from the command's options, else from the environment, else from the host that runs
on this machine.
"""

import contextlib
import os
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import click
from click.core import ParameterSource

from common.config import expanded
from common.formats.lossless_values import number
from scripts.client import Client
from scripts.client.client import TRUNCATED
from scripts.client.connection import split_urls
from scripts.client.errors import HttpsRequiredError
from scripts.client.incomplete_answers import DEGRADED, IncompleteAnswers
from scripts.command_line.commands.shared_options import CONFIG_OPTION, HAS_TOKEN_OPTION, NAME
from scripts.shared import data_folder_selection, installed_host_lookup
from scripts.shared.client_calls import ApiError, own_errors
from scripts.shared.local_server_lookup import client_config_path, configured_facade

# These commands never default to the address or the admin token of the host that `threefold setup` has installed.
UNATTENDED = ("collect", "mcp")
# A key in the click context's `meta`. It is set if no URL was given, and holds the value of `--data`.
LOCAL = f"{NAME}.local"
INCOMPLETE = f"{NAME}.incomplete"  # the key of the command's IncompleteAnswers
# The exceptions that mean that the expected server is not running, each with its phrase in the client's error.
SYMPTOMS: dict[type, str] = {ConnectionRefusedError: "connection refused", HttpsRequiredError: "this port serves HTTPS"}


def new_client(
    context: click.Context,
    retry_s: float,
    *,
    urls: tuple[str, ...],
    ca_file: Path | None,
    token: str,
    data: Path | None,
) -> Client:
    """Create the client for the running command. Without a URL, it addresses the server on this machine.

    `context` is the program's click context, and `retry_s` is how long requests are retried. The keywords are the
    options that stood before the command's name.
    """
    # `connection_options` puts the options after the command's name into `meta`, and they take precedence.
    certificates = context.meta.get(f"{NAME}.ca_file", ca_file)
    url = " ".join(_urls_in_order(context, urls))

    # `pinned` becomes the certificate file by which the local server is verified, unless --ca-file is given.
    pinned = None
    if not url:  # Use the server on this machine.
        data_option = context.meta.get(f"{NAME}.data", data)
        path = context.meta.get(CONFIG_OPTION) or client_config_path()

        # A person's command defaults to the host that `threefold setup` has installed, but `collect` and `mcp` do not.
        if not data_option and context.invoked_subcommand not in UNATTENDED:
            data_option = data_folder_selection.installed_data(path)

        # This lets `explained_errors` say where the command has looked, if no server runs there.
        context.meta[LOCAL] = data_option
        data_folder_selection.check_no_other_cluster(data_folder_selection.served_config(path, data_option))
        url, pinned = configured_facade(data_option, path)
    client = Client(
        url,
        context.meta.get(f"{NAME}.token", token) or _token_of_host(context, url),
        ca_file=str(expanded(certificates)) if certificates else pinned,
        retry_s=retry_s,
        proxy_loopback=False,
        parse_float=number,
        on_truncated=lambda: click.echo(f"warning: {TRUNCATED}", err=True),
    )
    client.on_incomplete(incomplete_answers(context).note)
    return client


def incomplete_answers(context: click.Context) -> IncompleteAnswers:
    """Return the object to which all clients of the running command report that an answer may be incomplete."""
    answers: IncompleteAnswers = context.meta.setdefault(INCOMPLETE, IncompleteAnswers())
    return answers


def exit_if_incomplete(context: click.Context) -> None:
    """End a command that has otherwise succeeded with the exit code DEGRADED, if an answer may be incomplete."""
    if incomplete_answers(context).reasons:
        context.exit(DEGRADED)


@contextlib.contextmanager
def explained_errors(context: click.Context) -> Iterator[None]:
    """Convert the client's errors to ApiError, with better advice if the server on this machine is not running.

    In that case, the client's general advice is replaced by where the command has looked for the server.
    """
    try:
        with own_errors():
            yield
    except ApiError as error:
        # Find the root cause. SYMPTOMS has those that mean that the server is not running, each with its phrase in the
        # error's text. LOCAL is set only if no URL was given.
        cause: BaseException = error
        while cause.__cause__:
            cause = cause.__cause__
        symptom = SYMPTOMS.get(type(cause))
        if not symptom or LOCAL not in context.meta:
            raise

        # Keep the text up to that phrase, and replace the general advice after it.
        advice = data_folder_selection.why_no_facade(client_config_path(), context.meta[LOCAL])
        raise ApiError(f"{str(error).partition(symptom)[0]}{symptom}: {advice}") from error


def _token_of_host(context: click.Context, urls: str) -> str:
    """Return the admin token of the host that `threefold setup` has installed, or "" if it must not be used.

    It is used only if a person at a terminal addresses that host, and has given no token.
    """
    # An empty token counts as given: a mistyped variable must not turn a limited token into the admin's.
    is_given = (
        "FACADE_TOKEN" in os.environ
        or HAS_TOKEN_OPTION in context.meta
        or context.get_parameter_source("token") is ParameterSource.COMMANDLINE
    )
    if is_given or context.invoked_subcommand in UNATTENDED or not sys.stdout.isatty():
        return ""
    host = installed_host_lookup.find()
    return host.token_for(split_urls(urls)) if host else ""


def _urls_in_order(context: click.Context, urls: tuple[str, ...]) -> Sequence[str]:
    """Return the servers' URLs in the order in which they are tried.

    `urls` come from `--url` before the command's name, or from FACADE_URL. Any option overrides that variable.
    """
    options = list(context.meta.get(f"{NAME}.url", ()))  # those after the command's name
    if context.get_parameter_source("urls") is ParameterSource.COMMANDLINE:
        options = [*urls, *options]
    if options:
        return options[::-1]  # The last one is tried first, because an earlier one may come from a shell alias.
    return urls
