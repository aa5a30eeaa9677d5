"""`threefold read`, `tail`, `get` and `erase`: stored messages."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterable
from pathlib import Path

import click
from click.core import ParameterSource

from common import ids, times
from common.config import expanded
from scripts import bookmark, output
from scripts.api import ApiError, field_options
from scripts.commands.terminal import Terminal, form_option

FOLLOW_S = 10.0  # for which `tail -f` waits for a facade: as long as a restart may take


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


def searchable(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options of a search to a command."""
    contains = click.option("--contains", metavar="TEXT", help="Only messages whose text contains TEXT, in any case.")
    field = click.option(
        "--field", "fields", metavar="NAME=VALUE", multiple=True, help="Only messages with this field; may be repeated."
    )
    return contains(field(command))


position_option = click.option(
    "--position-file",
    "--since",
    "file",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Only what has arrived since the last run with this FILE, which keeps the position.",
)


@click.command()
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


@click.command()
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


@click.command()
@click.argument("message_id", metavar="ID")
@form_option
@click.pass_obj
def get(terminal: Terminal, message_id: str) -> None:
    """Print the message with this ID."""
    output.messages([terminal.client().message(message_id)], terminal.form)


@click.command()
@click.argument("message_id", metavar="ID")
@click.pass_obj
def erase(terminal: Terminal, message_id: str) -> None:
    """Erase the message with this ID for good."""
    terminal.client().erase(message_id)
    click.echo(f"erased {message_id}")


def _is_given(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is not ParameterSource.DEFAULT


def _refuse_beside_position(*names: str) -> None:
    """Raise UsageError if one of these options of the running command is given."""
    for option in click.get_current_context().command.params:
        if option.opts[0] in names and _is_given(str(option.name)):
            raise click.UsageError(
                f"--position-file (--since) continues from its position, so leave out {option.opts[0]}"
            )
