"""The state and the options that all client commands share: the client, its topics and the output format.

The program stores one `Terminal` in the click context. The options defined here change it through their callbacks.
"""

import math
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import click

from common.text import durations
from scripts.client import Client
from scripts.client.printing import FORMATS, Format

NAME = "threefold"
CONFIG_OPTION = f"{NAME}.config"  # in the context's `meta` if the command's own --config selects the server
HAS_TOKEN_OPTION = f"{NAME}.has_token"  # in the context's `meta` if --token follows the command, even an empty one


class Terminal:
    """What the commands of the client need: a function that makes a client of the servers, and the output format.

    The function takes the seconds for which a request is sent again.

    Attributes:
        topics: the names that `--topic` has given.
        is_brief: a terminal gets short rows of messages, because `--full` was not given.
    """

    def __init__(self, new_client: Callable[[float], Client], form: Format) -> None:
        self.new_client = new_client
        self.form = form
        self.topics: Sequence[str] = ()
        self.is_brief = True

    def client(self, retry_s: float = 0.0) -> Client:
        """Create a client that retries for `retry_s`, and is closed when the command ends.

        It is created only on demand, so that commands which need no server also run if the URL is invalid.
        """
        client = self.new_client(retry_s)
        click.get_current_context().call_on_close(client.close)
        return client


class Duration(click.ParamType[float]):
    """The seconds of an option's value such as `60`, `500ms` or `1h30m`. A number without a unit is in seconds."""

    name = "duration"

    def __init__(self, least_s: float = 0.0, most_s: float = math.inf) -> None:
        self._least_s, self._most_s = least_s, most_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse a duration into seconds, or fail with a usage error if it is invalid or out of range."""
        nanoseconds = durations.typed_ns(str(value), bare_seconds=True)
        if nanoseconds is None or nanoseconds > sys.float_info.max:
            self.fail(f"{value!r} is not a duration such as 60s or 2m", param, ctx)
        seconds = nanoseconds / 10**9
        if seconds < self._least_s:
            self.fail(f"{value!r} is too short; use {self._least_s:g}s or more", param, ctx)
        if seconds > self._most_s:
            self.fail(f"{value!r} is too long; use {self._most_s:g}s or less", param, ctx)
        return seconds


def connection_options(*names: str) -> Callable[[click.Command], click.Command]:
    """Return a decorator that lets a command accept options of the program, such as `--url`, after its own name.

    The values are not passed to the command. They are stored in the context's `meta`, where `new_client` reads them.
    """

    def override(context: click.Context, option: click.Parameter, value: object) -> None:
        if value and option.name:
            context.meta[f"{NAME}.{option.name}"] = value

        # Note even an empty --token, so that the command does not fall back to the local host's admin token.
        if option.name == "token" and value is not None:
            context.meta[HAS_TOKEN_OPTION] = True

    def decorate(command: click.Command) -> click.Command:
        for name in names:
            option = click.option(
                name, multiple=name == "--url", callback=override, expose_value=False, help="See `threefold --help`."
            )
            option(command)
        return command

    return decorate


def _set_form(context: click.Context, _parameter: click.Parameter, form: Format | None) -> None:
    """Let `-o` after a command override that before it."""
    if form and isinstance(context.obj, Terminal):
        context.obj.form = form


form_option = click.option(
    "-o",
    "--output",
    type=click.Choice(FORMATS),
    callback=_set_form,
    expose_value=False,
    help="Output format; may also precede the command.",
)


def _set_full(context: click.Context, _parameter: click.Parameter, is_full: object) -> None:
    if isinstance(context.obj, Terminal):
        context.obj.is_brief = not is_full


full_option = click.option(
    "--full", is_flag=True, callback=_set_full, expose_value=False, help="On a terminal, show all lines and fields."
)


def _set_topics(context: click.Context, _parameter: click.Parameter, given: str | tuple[str, ...] | None) -> None:
    """Apply `--topic` (a click callback): limit each client that the command creates to the given topics."""
    names = [given] if isinstance(given, str) else given
    terminal = context.obj
    if not names or not isinstance(terminal, Terminal):
        return
    if not all(names):  # such as a variable that is not set; a write must not go into another topic
        raise click.BadParameter("a topic needs a name, such as audit or default")
    terminal.topics = names
    new_client = terminal.new_client
    terminal.new_client = lambda retry_s: new_client(retry_s).in_topic(names)


_topic_option = partial(click.option, "--topic", metavar="NAME", callback=_set_topics, expose_value=False)
read_topics_option = _topic_option(multiple=True, help="Only messages of this topic; if repeated, of any of them.")
write_topic_option = _topic_option(help="Store in this topic; by default the token's first one, else `default`.")
