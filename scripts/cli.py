"""`threefold`, or `python -m scripts.cli`: every command of the project in one program.

Those that talk to a facade are in `scripts.commands`. The others are imported only when they are called:
`threefold send` must not wait for the libraries of a server.
"""

import importlib
import os
import re
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource
from click.shell_completion import get_completion_class

from common import VERSION, config, files, hostport, process
from common.config import expanded
from scripts import output
from scripts.api import own_errors
from scripts.client import Client
from scripts.client.client import TRUNCATED
from scripts.commands.count import count, fields
from scripts.commands.read import FOLLOW_S, erase, get, read, tail
from scripts.commands.search import query
from scripts.commands.send import Duration, bench, send
from scripts.commands.status import DEGRADED, REFRESH_S, status, top
from scripts.commands.terminal import NAME, Terminal, form_option

__all__ = [
    "DEGRADED",
    "FOLLOW_S",
    "REFRESH_S",
    "Duration",
    "Terminal",
    "configured_url",
    "form_option",
    "main",
    "query",
    "run",
]

SHELLS = ("bash", "zsh", "fish")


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
        return command.make_context(info_name, args, parent, **extra)


def configured_url() -> str:
    """The URL of the facade that `cluster up` starts. Another program's config.toml in this folder is ignored."""
    named = os.environ.get(config.CONFIG_FILE)
    path = Path(named or config.default_path(os.environ))
    if not named and path == Path(config.NAME) and _is_foreign(path):
        path = config.state_folder(os.environ) / config.NAME
    return hostport.local_url(config.load(path, os.environ).facade.address)


def _is_foreign(path: Path) -> bool:
    """True if a file names none of the tables that only Threefold has. A mistake in one of ours stays an error."""
    try:
        return not re.search(r"""(?m)^[\s\["']*(service_ips|hazelcast|facade)[\s"']*[\].=]""", files.read_text(path))
    except (OSError, ValueError):
        return True


class Program(click.Group):
    """The program; an error of the client is one sentence."""

    def invoke(self, ctx: click.Context) -> Any:
        """Run a command."""
        with own_errors():
            return super().invoke(ctx)


@click.group(
    NAME,
    Program,
    commands=[
        *(send, read, tail, count, fields, get, erase, status, top, bench),
        LazyCommand("backup", "scripts.backup", "Back up the log into a folder."),
        LazyCommand("cluster", "scripts.cluster", "Run a cluster on this machine."),
        LazyCommand("config", "scripts.config", "Check and show the configuration."),
        LazyCommand("demo", "scripts.demo", "Kill two nodes of a temporary cluster, and lose nothing."),
        LazyCommand("export", "scripts.export", "Write every message to stdout."),
        LazyCommand("import", "scripts.import", "Store an export."),
        LazyCommand("keys", "scripts.keys", "Make, list and remove the keys of processes."),
        LazyCommand("restore", "scripts.restore", "Restore a backup at a stopped node."),
        LazyCommand("tokens", "scripts.tokens", "Add, list and remove the tokens of clients."),
    ],
)
@click.version_option(VERSION, message=f"{NAME} %(version)s")
@click.option(
    "--url",
    "urls",
    multiple=True,
    envvar="FACADE_URL",
    help="URL of a facade; of several, the last one is asked first. Default from the environment variable FACADE_URL, "
    "else the facade of the configuration.",
)
@click.option(
    "--ca-file", type=click.Path(path_type=Path), help="Certificates (PEM) that an https URL is checked against."
)
@click.option("--token", default="", envvar="FACADE_TOKEN", help="Bearer token; better: set FACADE_TOKEN instead.")
@click.option(
    "-o",
    "--output",
    "form",
    type=click.Choice(output.FORMATS),
    default="table",
    show_default=True,
    help="Output format.",
)
@click.pass_context
def main(context: click.Context, urls: tuple[str, ...], ca_file: Path | None, token: str, form: output.Format) -> None:
    """Send, read and follow messages, and run a Threefold cluster.

    Exit codes: 0 success, 1 failure, 2 wrong usage, 3 cluster degraded (`status`, `top`). The options are those of the
    commands that talk to a facade.
    """
    # An option counts more than the same one before it, which an alias may have.
    if context.get_parameter_source("urls") is ParameterSource.COMMANDLINE:
        urls = urls[::-1]
    if os.environ.get("NO_COLOR"):
        context.color = False

    def new_client(retry_s: float) -> Client:
        return Client(
            " ".join(urls) or configured_url(),
            token,
            ca_file=str(expanded(ca_file)) if ca_file else None,
            retry_s=retry_s,
            proxy_loopback=False,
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
    """The entry point of the console script."""
    process.entry(NAME, main)(prog_name=NAME, **process.HELP)


if __name__ == "__main__":
    run()
