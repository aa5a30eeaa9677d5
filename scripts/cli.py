"""`threefold`, or `python -m scripts.cli`: every command of the project in one program.

Those that talk to a facade are here. The others are in modules of their own, and each is imported when it is called:
`threefold send` must not wait for the libraries of a server.
"""

import contextlib
import importlib
import itertools
import os
import re
import shlex
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource
from click.shell_completion import get_completion_class
from rich.live import Live

from common import VERSION, config, files, hostport, ids, process, times
from common.config import expanded
from scripts import bookmark, load, output
from scripts.api import LINE_BYTES, ApiError, field_options, own_errors, stored
from scripts.client import Client
from scripts.client.client import BATCH_MESSAGES, TRUNCATED

NAME = "threefold"
SHELLS = ("bash", "zsh", "fish")

DEGRADED = 3  # exit code of `status` and `top` when the cluster is not safe
FOLLOW_S = 10.0  # for which `tail -f` waits for a facade: as long as a restart may take
REFRESH_S = 1.0  # between two updates of `top`


class Terminal:
    """What the commands of the client need: a function that makes a client of the facades, and the output format.

    The function takes the seconds for which a request is sent again.
    """

    def __init__(self, new_client: Callable[[float], Client], form: output.Format) -> None:
        self.new_client = new_client
        self.form = form

    def client(self, retry_s: float = 0.0) -> Client:
        """A client. It is made when a command needs it: others run without a facade, and whatever its URL is."""
        made = self.new_client(retry_s)
        click.get_current_context().call_on_close(made.close)
        return made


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


class Duration(click.ParamType[float]):
    """A time such as `60`, `60s`, `1.5m` or `2h`, in seconds without a unit."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """The seconds of a text."""
        found = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h)?", str(value))
        if found is None:
            self.fail(f"{value!r} is not a duration such as 60s or 2m", param, ctx)
        return float(found[1]) * {"ms": 0.001, "m": 60.0, "h": 3_600.0}.get(found[2], 1.0)


def _set_form(context: click.Context, _parameter: click.Parameter, form: output.Format | None) -> None:
    """Let `-o` after a command override that before it."""
    if form and isinstance(context.obj, Terminal):
        context.obj.form = form


def query(fields: Iterable[str] = (), **given: str | None) -> dict[str, str]:
    """The query parameters that are given; `since` and `until` are named `from` and `to` in a query.

    These two are times as people type them, in the time zone of this machine.

    Args:
        fields: each NAME=VALUE that a field must have.
        given: parameters by name; those that are None are left out.

    Raises:
        ApiError: a field has no value, or a text is no time.
    """
    found = {name: value for name, value in given.items() if value is not None}
    for option, name in (("since", "from"), ("until", "to")):
        if text := found.pop(option, ""):
            try:
                typed_ns = times.ns_of_typed(text, time.time_ns(), "local")
            except (ValueError, OverflowError) as error:
                raise ApiError(f"--{name} is {text!r}: use a time such as 2026-11-24, 14:30 or 1h (ago)") from error
            found[name] = ids.text_of_ms(max(-(-typed_ns // 10**6), 0))
    return found | {f"field.{name}": value for name, value in field_options(fields).items()}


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


def searchable(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options of a search to a command."""
    contains = click.option("--contains", metavar="TEXT", help="Only messages whose text contains TEXT, in any case.")
    field = click.option(
        "--field", "fields", metavar="NAME=VALUE", multiple=True, help="Only messages with this field; may be repeated."
    )
    return contains(field(command))


form_option = click.option(
    "-o",
    "--output",
    type=click.Choice(output.FORMATS),
    callback=_set_form,
    expose_value=False,
    help="Output format; also before the command.",
)


position_option = click.option(
    "--position-file",
    "--since",
    "file",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Only what has arrived since the last run with this FILE, which keeps the position.",
)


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
        LazyCommand("cluster", "scripts.cluster", "Run a cluster on this machine."),
        LazyCommand("config", "scripts.config", "Check and show the configuration."),
        LazyCommand("demo", "scripts.demo", "Kill two nodes of a temporary cluster, and lose nothing."),
        LazyCommand("export", "scripts.export", "Write every message to stdout."),
        LazyCommand("import", "scripts.import", "Store an export."),
        LazyCommand("keys", "scripts.keys", "Make, list and remove the keys of processes."),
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


@main.command()
@click.argument("texts", nargs=-1)
@click.option(
    "--retry",
    "retry_s",
    type=Duration(),
    default=0.0,
    help="Wait so long for a facade that cannot be reached, such as 60s; no message is stored twice.",
)
@click.option("--field", "fields", metavar="NAME=VALUE", multiple=True, help="A field of each message.")
@form_option
@click.pass_obj
def send(terminal: Terminal, texts: tuple[str, ...], retry_s: float, fields: tuple[str, ...]) -> None:
    """Store each of TEXTS as a message. Without TEXTS, or with `-`, store each line of stdin as it arrives."""
    if texts and all(map(os.path.isfile, texts)):  # Path.is_file raises for a long text
        hint = f"to store the lines of the file: {NAME} send < {shlex.quote(texts[0])}"
        click.echo(f"note: the text {texts[0]!r} is stored; {hint}", err=True)
    sent, failed, of_each = 0, 0, field_options(fields)
    client = terminal.client(retry_s)

    def results() -> Iterator[dict[str, Any]]:
        nonlocal sent, failed
        lines: Iterable[list[bytes]] = [[os.fsencode(text) for text in texts]]
        if texts in ((), ("-",)):
            arriving = files.arriving_lines(files.chunks_of(sys.stdin), longest=LINE_BYTES)
            lines = ([line for line in some if line.strip()] for some in arriving)
        for batch in lines:
            for result in stored(client, batch, of_each, may_repeat=retry_s > 0):
                failed += "message" in result
                yield result | ({"index": sent} if "message" in result else {})
                sent += 1
            if sys.stderr.isatty() and not sys.stdout.isatty():
                click.echo(f"\r{sent} messages", nl=False, err=True)

    output.results(results(), terminal.form)
    if failed:
        raise ApiError(f"{failed} of {sent} messages were not stored")


@main.command()
@click.option("--limit", type=click.IntRange(1, 1_000), default=100, show_default=True, help="Maximum number.")
@click.option("--all", "everything", is_flag=True, help="Print all, without a limit.")
@click.option("--after", help="Only messages after the one with this id.")
@position_option
@searchable
@click.option("--from", "since", metavar="TIME", help="Only messages from 1h ago, 14:30 or 2026-11-24 on.")
@click.option("--to", "until", metavar="TIME", help="Only messages before this time.")
@click.option(
    "--order", type=click.Choice(["asc", "desc"]), default="asc", show_default=True, help="Sort order by time."
)
@form_option
@click.pass_obj
def read(
    terminal: Terminal, /, limit: int, everything: bool, fields: tuple[str, ...], file: Path | None, **given: str | None
) -> None:
    """Print stored messages, sorted by time; with --position-file, all new ones in the order of their arrival."""
    if file:
        _refuse_beside_position("--after", "--from", "--to", "--order")
        most = limit if _is_given("limit") and not everything else None
        search = query(fields, contains=given["contains"])
        bookmark.print_new(terminal.client(), expanded(file), search, terminal.form, limit=most)
        return
    output.messages(terminal.client().find(query(fields, **given), None if everything else limit), terminal.form)


@main.command()
@click.option(
    "-n", "count", type=click.IntRange(0, 1_000), default=10, show_default=True, help="Number of newest messages."
)
@click.option("-f", "--follow", is_flag=True, help="Print new messages as they arrive, until Ctrl-C.")
@position_option
@searchable
@form_option
@click.pass_obj
def tail(
    terminal: Terminal, *, count: int, follow: bool, contains: str | None, fields: tuple[str, ...], file: Path | None
) -> None:
    """Print the newest messages. With -f, also print new ones as they arrive."""
    search = query(fields, contains=contains)
    # A JSON array would never end.
    form: output.Format = "ndjson" if follow and terminal.form == "json" else terminal.form
    if file:
        _refuse_beside_position("-n")
        with contextlib.suppress(KeyboardInterrupt):
            bookmark.print_new(terminal.client(FOLLOW_S), expanded(file), search, form, follow=follow)
        return
    client = terminal.client()
    position = client.position() if follow else ""  # before the search, which may take long
    newest = list(client.find({"order": "desc"} | search, count if follow else max(count, 1)))[:count][::-1]
    shown = {message["id"] for message in newest}
    followed = terminal.client(FOLLOW_S).events(search=search, position=position) if follow else ()
    with contextlib.suppress(KeyboardInterrupt):
        output.messages(itertools.chain(newest, (new for new in followed if new["id"] not in shown)), form)


@main.command()
@click.argument("message_id", metavar="ID")
@form_option
@click.pass_obj
def get(terminal: Terminal, message_id: str) -> None:
    """Print the message with this ID."""
    output.messages([terminal.client().message(message_id)], terminal.form)


@main.command()
@click.argument("message_id", metavar="ID")
@click.pass_obj
def erase(terminal: Terminal, message_id: str) -> None:
    """Erase the message with this ID for good."""
    terminal.client().erase(message_id)
    click.echo(f"erased {message_id}")


@main.command()
@form_option
@click.pass_obj
def status(terminal: Terminal) -> None:
    """Show the cluster as this facade sees it. Exit with 3 when it is not safe."""
    found = terminal.client().cluster()
    with output.while_read():
        output.cluster(found, terminal.form)
    if sys.stderr.isatty():
        for line in output.catching_up(found["logging_nodes"]):
            click.echo(line, err=True)
    sys.exit(0 if found["safe"] else DEGRADED)


@main.command()
@click.option("--seconds", type=click.FloatRange(0.1), help="Stop after this time instead of at Ctrl-C.")
@form_option
@click.pass_obj
def top(terminal: Terminal, seconds: float | None) -> None:
    """Show load, errors and latency of each node, every second. Exit codes are those of `status`."""
    client = terminal.client()
    before, at_s = client.cluster(), time.monotonic()
    ends_s = at_s + (seconds or float("inf"))  # after the first answer: a table is shown at least once
    pause = threading.Event()
    with contextlib.suppress(KeyboardInterrupt), _updating() as update:
        while (left_s := ends_s - time.monotonic()) > 0:
            pause.wait(min(REFRESH_S, left_s))
            after, now_s = client.cluster(), time.monotonic()
            output.top(before, after, now_s - at_s, terminal.form, update)
            before, at_s = after, now_s
    sys.exit(0 if before["safe"] else DEGRADED)


@main.command()
@click.option("--clients", type=click.IntRange(1, 128), default=8, show_default=True, help="Concurrent connections.")
@click.option("--seconds", type=click.FloatRange(0.1, 600), default=5.0, show_default=True, help="Duration.")
@click.option(
    "--batch", type=click.IntRange(1, BATCH_MESSAGES), default=1, show_default=True, help="Messages per request."
)
@form_option
@click.pass_obj
def bench(terminal: Terminal, clients: int, seconds: float, batch: int) -> None:
    """Store messages of 60 characters as fast as one Python process can. The messages stay in the log."""
    with output.time_progress(seconds, "storing messages"):
        found = load.measure(partial(terminal.new_client, 0.0), clients=clients, seconds=seconds, batch=batch)
    output.record(found, terminal.form)
    if found["errors"]:
        raise ApiError(f"{found['errors']} errors, the first: {found['first error']}")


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


def _is_given(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is not ParameterSource.DEFAULT


def _refuse_beside_position(*names: str) -> None:
    """Raise UsageError if one of these options of the running command is given."""
    for option in click.get_current_context().command.params:
        if option.opts[0] in names and _is_given(str(option.name)):
            raise click.UsageError(
                f"--position-file (--since) continues from its position, so leave out {option.opts[0]}"
            )


@contextlib.contextmanager
def _updating() -> Iterator[Callable[[Any], None] | None]:
    """A function that replaces the table shown on the terminal; None if stdout is no terminal."""
    if not sys.stdout.isatty():
        yield None
        return
    with Live(console=output.PlainConsole(), auto_refresh=False) as live:
        yield lambda table: live.update(table, refresh=True)


def run() -> None:
    """The entry point of the console script."""
    process.entry(NAME, main)(prog_name=NAME, **process.HELP)


if __name__ == "__main__":
    run()
