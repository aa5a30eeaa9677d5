"""`threefold`, or `python -m scripts.cli`: every command of the project in one program.

Those that talk to a server are in `scripts.commands`. The others are imported only when they are called:
`threefold send` must not wait for the libraries of a server.
"""

# ruff: noqa: E402
from common import startup
from scripts import shortcut

if __name__ == "__main__":
    shortcut.serve_if_named()
startup.speed_up_imports()

import contextlib
import importlib
import os
import re
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource
from click.shell_completion import get_completion_class

from common import VERSION, config, files, process
from common.config import data_folder, expanded
from common.errors import ConfigError
from common.formats.values import number
from scripts.api import ApiError, field_options, own_errors
from scripts.client import Client
from scripts.client.client import TRUNCATED
from scripts.client.errors import HttpsRequiredError
from scripts.commands.alerts import alerts
from scripts.commands.collect import collect
from scripts.commands.compare import compare
from scripts.commands.count import count, fields
from scripts.commands.erase import erase
from scripts.commands.mcp import mcp
from scripts.commands.patterns import patterns
from scripts.commands.read import FOLLOW_S, get, read, tail
from scripts.commands.search import query
from scripts.commands.send import bench, send
from scripts.commands.status import DEGRADED, REFRESH_S, status, top
from scripts.commands.table import table
from scripts.commands.terminal import NAME, Duration, Terminal, connection_options, form_option
from scripts.shared import output, selection
from scripts.shared.trust import PinnedContext, pinned_context

__all__ = [
    "DEGRADED",
    "FOLLOW_S",
    "REFRESH_S",
    "Duration",
    "Terminal",
    "configured_url",
    "field_options",
    "form_option",
    "main",
    "query",
    "run",
]

SHELLS = ("bash", "zsh", "fish")
CLIENT_COMMANDS = (
    send,
    collect,
    read,
    tail,
    count,
    table,
    fields,
    patterns,
    compare,
    get,
    erase,
    alerts,
    mcp,
    status,
    top,
    bench,
)
WITH_ENGINE = ("cluster", "demo", "serve")  # the commands that have `--engine`
# The commands that act on a host of `threefold serve` if one runs, or if `--data` names its folder.
ON_SERVED_HOST = ("backup", "cluster", "export", "import", "restore")
FIND_HOST = ("config", "tokens")  # their subcommands find that host themselves; see `selection.data_option`
LOCAL = f"{NAME}.local"  # in the context's `meta` if no URL was given: the value of `--data`
# The causes which show that the expected server does not run, and the words of the client's error that precede advice.
SYMPTOMS: dict[type, str] = {ConnectionRefusedError: "connection refused", HttpsRequiredError: "this port serves HTTPS"}


class LazyCommand(click.Command):
    """A command of another module, which is imported when the command is parsed.

    Args:
        name: of the command.
        module: the module, which has the command as `main`.
        short_help: what the list of commands says about it.
    """

    def __init__(self, name: str, module: str, short_help: str) -> None:
        super().__init__(name, short_help=short_help)
        self.module = module

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        """The context of the imported command, which then runs instead of this one."""
        command: click.Command = importlib.import_module(self.module).main
        options = parent.params if parent else {}
        if engine := options.get("engine"):
            args = ["--engine", engine, *args]
        if self.name == "serve" and options.get("data"):
            args = ["--data", str(options["data"]), *args]
        if self.name in FIND_HOST:
            data, args = process.take_option("--data", args)
            options["data"] = Path(data) if data else options.get("data")
        if self.name == "tokens" and parent:  # with --cluster, it talks to a server
            parent.meta[f"{NAME}.data"] = options["data"]
        if self.name in ON_SERVED_HOST:
            data, args = process.take_option("--data", args)
            if not set(args) & set(process.HELP["help_option_names"]):
                subcommand = [word for word in args if word in getattr(command, "commands", ())][:1]
                given, _ = process.take_option("--config", args)
                path = expanded(given) if given else _config_path()
                selection.select(path, Path(data) if data else options.get("data"), " ".join([self.name, *subcommand]))
        return command.make_context(info_name, args, parent, **extra)


def configured_url(data: Path | str | None = None) -> str:
    """The URL of the server of `serve` or `cluster up`. Another program's config.toml in this folder is ignored."""
    return configured_facade(data)[0]


def configured_facade(data: Path | str | None = None) -> tuple[str, PinnedContext | None]:
    """The URL of `configured_url`, and for HTTPS a context that accepts the certificate of that server."""
    settings = config.load(path := selection.served_config(_client_config_path(), data), os.environ)
    return settings.facade.local_url, pinned_context(settings, path.parent)


def _client_config_path() -> Path:
    path = _config_path()
    if not os.environ.get(config.CONFIG_FILE) and path == Path(config.NAME) and _is_foreign(path):
        return config.state_folder(os.environ) / config.NAME
    return path


def _config_path() -> Path:
    return expanded(os.environ.get(config.CONFIG_FILE) or config.default_path(os.environ))


def _is_foreign(path: Path) -> bool:
    """True if a file names none of the tables that only Threefold has. A mistake in one of ours stays an error."""
    with contextlib.suppress(ConfigError):
        if data_folder.folders_of(path, os.environ):  # a host has run with it
            return False
    try:
        return not re.search(r"""(?m)^[\s\["']*(service_ips|hazelcast|facade)[\s"']*[\].=]""", files.read_text(path))
    except (OSError, ValueError):
        return True


class Program(click.Group):
    """The program; an error of the client is one sentence."""

    def invoke(self, ctx: click.Context) -> Any:
        """Run a command. If the server of this machine does not run, say where it was looked for."""
        try:
            with own_errors():
                return super().invoke(ctx)
        except ApiError as error:
            cause: BaseException = error
            while cause.__cause__:
                cause = cause.__cause__
            symptom = SYMPTOMS.get(type(cause))
            if not symptom or LOCAL not in ctx.meta:
                raise
            advice = selection.why_no_facade(_client_config_path(), ctx.meta[LOCAL])
            raise ApiError(f"{str(error).partition(symptom)[0]}{symptom}: {advice}") from error


def _with_connection_options(command: click.Command) -> click.Command:
    """Let a command that talks to a server accept the options that select one after its name, too."""
    connection_options("--url", "--ca-file", "--token", "--data")(command)
    for subcommand in getattr(command, "commands", {}).values():
        _with_connection_options(subcommand)
    return command


@click.group(
    NAME,
    Program,
    commands=[
        *map(_with_connection_options, CLIENT_COMMANDS),
        LazyCommand("backup", "scripts.backup", "Back up the log into a folder."),
        LazyCommand("cluster", "scripts.cluster", "Run a whole cluster on this machine, or remove a host."),
        LazyCommand("config", "scripts.config", "Check and show the configuration."),
        LazyCommand("demo", "scripts.demo", "Kill two nodes of a temporary cluster, and lose nothing."),
        LazyCommand("export", "scripts.export", "Write every message to stdout."),
        LazyCommand("import", "scripts.import", "Store an export."),
        LazyCommand("keys", "scripts.keys", "Create and manage the keys of processes."),
        LazyCommand("restore", "scripts.restore", "Restore a backup at a stopped node."),
        LazyCommand("serve", "scripts.serve", "Run this host of a cluster in the foreground."),
        LazyCommand("tokens", "scripts.tokens", "Add, list and remove the tokens of clients."),
    ],
)
@click.version_option(VERSION, message=f"{NAME} %(version)s")
@click.option(
    "--url",
    "urls",
    multiple=True,
    envvar="FACADE_URL",
    help="URL of a server; if repeated, the last one is tried first. Default: the environment variable FACADE_URL, "
    "else the server on this machine.",
)
@click.option(
    "--ca-file",
    type=click.Path(path_type=Path),
    help="Certificates (PEM) that an https URL is checked against. Default: FACADE_CA_FILE, else the system's.",
)
@click.option("--token", default="", envvar="FACADE_TOKEN", help="Bearer token; better: set FACADE_TOKEN instead.")
@click.option(
    "-o",
    "--output",
    "form",
    type=click.Choice([*output.FORMATS, "csv"]),
    default="table",
    show_default=True,
    help="Output format; csv only for `query`.",
)
@click.option("--data", type=click.Path(path_type=Path), help="Data folder of `threefold serve` on this machine.")
@click.option("--engine", type=click.Choice(["hazelcast", "embedded"]), help="Engine of `serve`, `cluster` and `demo`.")
@click.pass_context
def main(
    context: click.Context,
    *,
    urls: tuple[str, ...],
    ca_file: Path | None,
    token: str,
    form: output.Format,
    data: Path | None,
    engine: str | None,
) -> None:
    """Send, read and follow messages, and run a Threefold cluster.

    Exit codes: 0 success, 1 failure, 2 wrong usage, 3 cluster degraded (`status`, `top`). Options may come before or
    after the command. So may `--config FILE`, which selects another config.toml.
    """
    name = context.invoked_subcommand
    if engine and name not in WITH_ENGINE:
        raise click.UsageError(f"--engine applies to {', '.join(WITH_ENGINE)}, not to {name}")
    if form not in output.FORMATS and name != table.name:
        raise click.UsageError(f"-o {form} applies to {table.name}, not to {name}")
    if data and name not in ("serve", *ON_SERVED_HOST, *FIND_HOST, *(command.name for command in CLIENT_COMMANDS)):
        raise click.UsageError(f"--data does not apply to {name}")
    # A later option takes precedence over an earlier one, which may come from a shell alias.
    if context.get_parameter_source("urls") is ParameterSource.COMMANDLINE:
        urls = urls[::-1]
    if os.environ.get("NO_COLOR"):
        context.color = False

    def new_client(retry_s: float) -> Client:
        later_urls = context.meta.get(f"{NAME}.url", ())[::-1]
        is_option = context.get_parameter_source("urls") is ParameterSource.COMMANDLINE
        all_urls = (*later_urls, *urls) if is_option else later_urls or urls
        certificates = context.meta.get(f"{NAME}.ca_file", ca_file)
        url, pinned = " ".join(all_urls), None
        if not url:
            context.meta[LOCAL] = context.meta.get(f"{NAME}.data", data)
            selection.check_no_other_cluster(selection.served_config(_client_config_path(), context.meta[LOCAL]))
            url, pinned = configured_facade(context.meta[LOCAL])
        return Client(
            url,
            context.meta.get(f"{NAME}.token", token),
            ca_file=str(expanded(certificates)) if certificates else pinned,
            retry_s=retry_s,
            proxy_loopback=False,
            parse_float=number,
            on_truncated=lambda: click.echo(f"warning: {TRUNCATED}", err=True),
        )

    context.obj = Terminal(new_client, form)


@main.command("help")
@click.argument("names", nargs=-1, metavar="[COMMAND]...")
@click.pass_context
def show_help(context: click.Context, names: tuple[str, ...]) -> None:
    """Show the help of a command, such as `cluster up`."""
    root = context.find_root()
    root.command.main([*names, "--help"], prog_name=root.info_name)


@main.command()
@click.argument("shell", type=click.Choice(SHELLS))
def completion(shell: str) -> None:
    """Print the completion script of a shell."""
    if found := get_completion_class(shell):
        click.echo(found(main, {}, NAME, f"_{NAME.upper()}_COMPLETE").source())


def run() -> None:
    """Run the command in `sys.argv`, and exit."""
    process.entry(NAME, main)(prog_name=NAME, **process.HELP)


if __name__ == "__main__":
    run()
