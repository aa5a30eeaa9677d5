"""The program `threefold`, which offers every command of the project.

The commands that talk to a server are in `commands`, and most others in `admin`. Each command is imported only when it
is called: `threefold send` must not wait for the libraries of a server, nor `threefold --help` for the client and the
configuration.
"""

# ruff: noqa: PLC0415
import copy
import importlib
import os
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.shell_completion import get_completion_class

from common import VERSION
from common.runtime import process_setup
from scripts.command_line.commands import lazy_command_table
from scripts.shared.click_help_group import CommandGroup

if TYPE_CHECKING:
    from scripts.client.printing import Format

NAME = "threefold"
SHELLS = ("bash", "zsh", "fish")
# The sections of `threefold --help`. Each command is in one of them.
TASKS = {
    "Store messages": ("send", "collect", "sources", "formats"),
    "Read messages": ("read", "search", "tail", "get"),
    "Analyse messages": (
        "changes",
        "errors",
        "error",
        "marks",
        "notes",
        "count",
        "query",
        "fields",
        "patterns",
        "compare",
        "alerts",
        "source-maps",
        "mcp",
    ),
    "Run and watch a cluster": ("setup", "invite", "serve", "status", "top", "config", "cluster"),
    "Control access": ("tokens", "dsn", "keys", "rotate"),
    "Back up, move and erase messages": ("backup", "restore", "repair", "export", "import", "erase"),
    "Try it out": ("demo", "bench"),
    "Get help": ("help", "completion"),
}
WITH_ENGINE = ("cluster", "demo", "serve")  # the commands that have `--engine`
# The commands that act on a host of `threefold serve` if one runs, or if `--data` names its folder.
ON_SERVED_HOST = ("backup", "cluster", "export", "import", "repair", "restore")
FIND_HOST = ("config", "tokens")  # their subcommands find that host themselves; see `data_folder_selection.data_option`


class LazyCommand(click.Command):
    """A command of another module, which is imported when the command is parsed.

    Args:
        name: of the command.
        module: the module that defines it.
        short_help: what the list of commands says about it.
        attribute: the command's name in that module.
    """

    def __init__(self, name: str, module: str, short_help: str, *, attribute: str = "main") -> None:
        super().__init__(name, short_help=short_help)
        self._module = module
        self._attribute = attribute

    def load(self) -> click.Command:
        """Import the real command."""
        command: click.Command = getattr(importlib.import_module(self._module), self._attribute)
        return command

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        """Import the real command and return its context, so that click runs it instead of this placeholder.

        Before that, it passes on the options that stood before the command's name. For commands that act on a running
        host, it also selects that host from `--data` and `--config`.
        """
        from scripts.shared import data_folder_selection as selection
        from scripts.shared import local_server_lookup as local_server

        command = self.load()
        # These options stood before the command's name, as in `threefold --data DIR serve`.
        program_options = parent.params if parent else {}
        if program_options.get("engine"):
            args = ["--engine", program_options["engine"], *args]
        if self.name == "serve" and program_options.get("data"):
            args = ["--data", str(program_options["data"]), *args]

        # Find the data folder. For commands that look for a host, `--data` after the command's name wins.
        data = program_options.get("data")
        # Those in FIND_HOST select the host themselves. For those in ON_SERVED_HOST, it is selected below.
        if self.name in (*FIND_HOST, *ON_SERVED_HOST):
            data_after_command, args = process_setup.take_option("--data", args)
            if data_after_command:
                data = Path(data_after_command)
        if self.name == "tokens" and parent:
            data = data or selection.installed_data(local_server.client_config_path())
            parent.meta[f"{NAME}.data"] = data  # It talks to a server, and `new_client` reads this.
        if self.name in FIND_HOST:
            program_options["data"] = data  # `data_folder_selection.data_option` reads it from there.

        if self.name in ON_SERVED_HOST:
            wants_help = any(name in args for name in process_setup.HELP["help_option_names"])
            if wants_help:
                command = _with_data_in_help(command)
            else:
                _select_host(self.name, command, args, data)
        return command.make_context(info_name, args, parent, **extra)


def _select_host(name: str, command: click.Command, args: list[str], data: Path | None) -> None:
    """Make the command `name` act on the host that the user means, by setting environment variables.

    `args` are the arguments after the command's name, and `data` is the value of `--data`.
    """
    from common.config import expanded
    from scripts.shared import data_folder_selection as selection
    from scripts.shared import local_server_lookup as local_server

    subcommands = [word for word in args if word in getattr(command, "commands", ())]
    full_name = f"{name} {subcommands[0]}" if subcommands else name  # such as "cluster wipe"
    config_option, _other_args = process_setup.take_option("--config", args)
    config_path = expanded(config_option) if config_option else local_server.config_path()
    if full_name == "backup" and "--verify" in args:  # This also works on a machine without a host.
        selection.select_if_served(data)
    else:
        selection.select(config_path, data, full_name)


def _with_data_in_help(command: click.Command) -> click.Command:
    """Return a command whose help lists `--data`. Most lack that option, because LazyCommand handles it for them."""
    from scripts.shared.data_folder_selection import DATA_HELP

    if any(param.name == "data" for param in command.params):
        return command
    documented = copy.copy(command)
    documented.params = [*command.params, click.Option(["--data"], expose_value=False, help=DATA_HELP)]
    return documented


COMMANDS = lazy_command_table.CommandTable(
    [
        LazyCommand("backup", "scripts.command_line.admin.backup", "Back up the log into a folder."),
        LazyCommand(
            "cluster", "scripts.command_line.admin.cluster", "Run a whole cluster on this machine, or remove a host."
        ),
        LazyCommand("config", "scripts.command_line.admin.config", "Check and show the configuration."),
        LazyCommand("demo", "scripts.demo", "Kill two nodes of a temporary cluster, and lose nothing."),
        LazyCommand(
            "export", "scripts.command_line.admin.export", "Write every message to stdout, or to an Iceberg table."
        ),
        LazyCommand("formats", "scripts.command_line.admin.formats", "List the line formats."),
        LazyCommand("import", "scripts.command_line.admin.export", "Store an export.", attribute="import_command"),
        LazyCommand(
            "invite",
            "scripts.installer.invitations.invite_command",
            "Print a code with which a host or a collector joins.",
        ),
        LazyCommand("keys", "scripts.command_line.admin.keys", "Create and manage the keys of processes."),
        LazyCommand("repair", "scripts.command_line.admin.repair", "Repair damaged files at a stopped node."),
        LazyCommand("restore", "scripts.command_line.admin.restore", "Restore a backup at a stopped node."),
        LazyCommand(
            "rotate", "scripts.installer.secret_rotation.rotate_command", "Lock out a stolen host, with new secrets."
        ),
        LazyCommand("serve", "scripts.serve", "Run this host of a cluster in the foreground."),
        LazyCommand(
            "setup",
            "scripts.installer.host.setup_command",
            "Set up this machine: services, sources, alerts and backup.",
        ),
        LazyCommand("tokens", "scripts.command_line.admin.tokens", "Add, list and remove the tokens of clients."),
    ]
)


class Program(CommandGroup):
    """The program. It lists its commands by task, and reports an error of the client as one sentence."""

    def sections(self, ctx: click.Context) -> Mapping[str, Sequence[str]]:  # noqa: ARG002
        """The names of the commands for each task."""
        return TASKS

    def listed(self, name: str) -> click.Command:
        """Return a command for the list in `--help`. It may be a placeholder, so that listing it imports nothing."""
        return COMMANDS.data[name]

    def invoke(self, ctx: click.Context) -> Any:
        """Run a command, and turn the client's errors into short messages for the user."""
        from scripts.command_line.commands import http_client_setup

        with http_client_setup.explained_errors(ctx):
            result = super().invoke(ctx)
        http_client_setup.exit_if_incomplete(ctx)
        return result


@click.group(NAME, Program, commands=COMMANDS)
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
@click.option("--token", default="", envvar="FACADE_TOKEN", help="Bearer token. Setting FACADE_TOKEN is safer.")
@click.option(
    "-o",
    "--output",
    "form",
    type=click.Choice(["table", "json", "ndjson", "csv"]),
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
    form: "Format",
    data: Path | None,
    engine: str | None,
) -> None:
    """Send, read and follow messages, and run a Threefold cluster.

    Exit codes: 0 success, 1 failure, 2 wrong usage, 3 the cluster is degraded (`status`, `top`), or the answer may be
    incomplete. Options may come before or after the command. So may `--config FILE`, which selects another config.toml.
    """
    from scripts.client.printing import FORMATS
    from scripts.command_line.commands import http_client_setup
    from scripts.command_line.commands.shared_options import Terminal

    name = context.invoked_subcommand
    if engine and name not in WITH_ENGINE:
        raise click.UsageError(f"--engine applies to {', '.join(WITH_ENGINE)}, not to {name}")
    if form not in FORMATS and name != "query":
        raise click.UsageError(f"-o {form} applies to query, not to {name}")
    if data and name not in ("serve", *ON_SERVED_HOST, *FIND_HOST, *lazy_command_table.CLIENT_COMMANDS):
        raise click.UsageError(f"--data does not apply to {name}")
    if os.environ.get("NO_COLOR"):
        context.color = False

    new_client = partial(http_client_setup.new_client, context, urls=urls, ca_file=ca_file, token=token, data=data)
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
    if completion_class := get_completion_class(shell):
        click.echo(completion_class(main, {}, NAME, f"_{NAME.upper()}_COMPLETE").source())


def run() -> None:
    """Run the command in `sys.argv`, and exit."""
    if sys.argv[1:] and sys.argv[1] in lazy_command_table.CLIENT_COMMANDS:
        # Import the command now, because `process_setup.entry` freezes all objects that exist by then. The garbage
        # collector skips these, which makes the exit faster.
        lazy_command_table.load(sys.argv[1])
        importlib.import_module("scripts.command_line.commands.http_client_setup")
    process_setup.entry(NAME, main)(prog_name=NAME, **process_setup.HELP)
