"""The base classes and helpers of all commands that take a query.

They parse the query and the time range from the command line, show the progress of a search, and print the server's
hints and syntax errors. An `Option` here is a tuple of an option's name and its value, if it has one: `("-n", "5")`.
"""

import os
import re
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any, TypeVar

import click
from rich.cells import cell_len

from common import ids
from common.runtime.process_setup import printable
from common.text import times
from scripts.client import RefusedError
from scripts.client.flags import filter_parameters
from scripts.client.printing import FORMATS
from scripts.client.suggestions import NO_SUGGESTION, Option, Suggestion, reasons
from scripts.command_line.commands import query_corrections
from scripts.shared import client_calls
from scripts.shared.client_calls import ApiError

EXCERPT = 35  # characters that are shown on each side of a syntax error
_SHORT_OPTIONS = re.compile(rf"-f?([A-Za-z]\d*|o(csv|{'|'.join(FORMATS)}))")  # also unknown ones, such as grep's -A5

Item = TypeVar("Item")


class QueryCommand(click.Command):
    """A command with a query among its arguments, which may begin with a minus."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the command line, in which a word such as `-cron` belongs to the query."""
        takes_value = self._options_with_value()
        # Sort the arguments into options and words, and give click the words after a `--`.
        options: list[str] = []
        words: list[str] = []
        remaining = iter(args)
        for argument in remaining:
            if argument == "--":
                words.extend(remaining)
            elif "-n" in takes_value and re.fullmatch(r"-\d+f?", argument):  # the habit of `tail -20`
                raise click.UsageError(f"use -n {argument[1:].rstrip('f')}, or the query 'NOT {argument[1:]}'", ctx)
            elif argument.startswith("--") or _SHORT_OPTIONS.fullmatch(argument):
                options.append(argument)
                last_option = re.sub("^-f", "-", argument)  # In `-fn 5`, the value belongs to -n.
                if last_option in takes_value:
                    value = next(remaining, None)
                    if value is None:
                        return super().parse_args(ctx, options)  # click reports the missing value.
                    options.append(value)
            else:
                words.append(argument)

        # Save the options in a uniform spelling, so that a corrected query can be run with them.
        named = self._normalise_options(options, takes_value)
        ctx.meta[query_corrections.OPTIONS] = named
        rest = super().parse_args(ctx, [*(word for option in named for word in option), "--", *words])
        if query_corrections.HAS_RUN not in ctx.meta:  # Otherwise the command as it was typed has said it.
            self._report_repeats(named)
        return rest

    def _options_with_value(self) -> set[str]:
        """Return all names of this command's options that need a value, such as "-n" and "--limit"."""
        names: set[str] = set()
        for option in self.params:
            if isinstance(option, click.Option) and not option.is_flag:
                names.update(option.opts)
        return names

    def _normalise_options(self, arguments: Sequence[str], takes_value: set[str]) -> list[Option]:
        """Normalise option arguments into tuples, so that `-fn5 --until=1h` gives ("-f",), ("-n", "5"), ("--to", "1h").

        `takes_value` has the names of the options that need a value. Those get their primary name.
        """
        primary_names = {name: option.opts[0] for option in self.params for name in option.opts}
        normalised: list[Option] = []
        remaining = iter(arguments)
        for argument in remaining:
            option_text = argument
            if argument.startswith("-f") and argument != "-f":  # `-fn5` is short for `-f -n5`.
                normalised.append(("-f",))
                option_text = "-" + argument.removeprefix("-f")
            name, value = _split_option(option_text)

            # A flag or an unknown option is passed on as typed, so that click can complain about it if need be.
            if name not in takes_value:
                normalised.append((name,) if value is None else (argument,))
                continue

            if value is None:
                value = next(remaining, "")
            normalised.append((primary_names[name], value))
        return normalised

    def _report_repeats(self, named: Sequence[Option]) -> None:
        """Print a note if a single-valued option was given different values, because only the last one counts.

        The output format and the connection options are exempt, because people override those on purpose.
        """
        for option in self.params:
            name = option.opts[0]

            if option.multiple or name in ("-o", "--token", "--data", "--ca-file"):
                continue
            values = _distinct_values(name, named)
            if len(values) > 1:
                advice = f"; for all of them, use --group {','.join(values)}" if name in ("--by", "--group") else ""
                notify("note", f"{name} {values[0]} is ignored, because only the last {name} counts{advice}")


def _split_option(argument: str) -> tuple[str, str | None]:
    """Split an option into its name and its attached value, which is None if there is none.

    `--until=1h` gives ("--until", "1h"), `-n5` gives ("-n", "5"), and `-n` gives ("-n", None).
    """
    if argument.startswith("--"):
        name, equals_sign, value = argument.partition("=")
        return name, (value if equals_sign else None)
    return argument[:2], (argument[2:] or None)


def _distinct_values(name: str, options: Sequence[Option]) -> list[str]:
    """Return the distinct values that were given for the option `name`, in the order of their last use.

    So the last one is the value in effect: `-n5 -n9 -n5` gives ["9", "5"].
    """
    values: list[str] = []
    for option in options:
        # An option is a tuple such as ("-n", "5"), or ("-f",) for a flag.
        option_name, value = option[0], option[-1]
        if option_name != name:
            continue
        if value in values:
            values.remove(value)
        values.append(value)
    return values


class SearchCommand(QueryCommand):
    """A command that takes a query, `--contains` and `--field`. Its function gets them as `search`, URL parameters."""

    def __init__(self, name: str, params: Sequence[click.Parameter], **settings: Any) -> None:
        search_params = [
            click.Argument(["words"], nargs=-1, metavar="[QUERY]"),
            click.Option(
                ["--contains"], metavar="TEXT", multiple=True, help="The text contains TEXT; if repeated, all of them."
            ),
            click.Option(
                ["--field", "fields"],
                metavar="NAME=VALUE",
                multiple=True,
                help="A field has this value; if a name is repeated, any of its values.",
            ),
        ]
        example = "\b\nExample of a QUERY:\n  '\"disk full\" -cron level>=warn (host=web-* OR status>=500)'"
        super().__init__(name, params=[*search_params, *params], epilog=example, **settings)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. If it raises CorrectionError, tell the user, and run the corrected command instead."""
        try:
            return self._invoke_as_typed(ctx)
        except query_corrections.CorrectionError as correction:
            suggestion = correction.suggestion
            notify("hint", reasons(str(correction), suggestion))
        notify("running", query_corrections.text_of(suggestion))
        return query_corrections.run(suggestion)

    def _invoke_as_typed(self, ctx: click.Context) -> Any:
        """Combine the query, `--contains` and `--field` into the parameter `search`, and run the command.

        If the server reports a syntax error, the raised ApiError shows that part of the query with a caret below it.
        """
        text = " ".join(ctx.params.pop("words"))
        with client_calls.own_errors():
            ctx.params["search"] = filter_parameters(text, ctx.params.pop("contains"), ctx.params.pop("fields"))
        try:
            return super().invoke(ctx)
        except RefusedError as error:
            # Only a syntax error has a position in the query.
            if error.position is None:
                raise

            # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
            query_corrections.run_instead(error.suggestion, str(error))

            lines = [reasons(str(error), error.suggestion), *_excerpt_with_caret(text, error.position)]
            if error.suggestion:
                lines.append(f"try: {query_corrections.text_of(error.suggestion)}")
            raise ApiError("\n".join(lines)) from error


def _excerpt_with_caret(query_text: str, position: int) -> list[str]:
    """Return two lines: up to EXCERPT characters of a query on each side of `position`, and a caret below that."""
    line = re.sub(r"\s", " ", query_text)
    before = line[:position][-EXCERPT:]
    after = line[position:][:EXCERPT]
    indent = " " * cell_len(before)  # `cell_len` is the width on the screen.
    return [f"  {before}{after}", f"  {indent}^"]


from_option = click.option(
    "--from", "--since", "since", metavar="TIME", help="Start time, such as 1h (ago), 14:30 or 2026-11-24."
)
to_option = click.option("--to", "--until", "until", metavar="TIME", help="Only messages before this time.")


def time_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add `--from` and `--to` to a command, which are also called `--since` and `--until`."""
    return from_option(to_option(command))


def query(fields: Iterable[str] = (), **given: str | None) -> dict[str, str]:
    """Convert a command's options to URL parameters.

    `since`, `until` and `new_since` are times as people type them, such as "1h" or "14:30" in the local zone. They are
    converted to RFC 3339. `fields` are NAME=VALUE texts.

    Raises:
        ApiError: a field has no value, or a time is invalid.
    """
    for name, flag in (("since", "--since (--from)"), ("until", "--until (--to)"), ("new_since", "--new-since")):
        if text := given.pop(name, ""):
            try:
                typed_ns = times.ns_of_typed(text, time.time_ns(), "local")
            except (ValueError, OverflowError) as error:
                advice = "use a time such as 2026-11-24, 14:30 or 1h (ago)"
                if os.path.isfile(text):  # noqa: PTH113 (Path.is_file raises for a long text)
                    advice += "; `read` and `tail` keep a position in a file with --position-file"
                raise ApiError(f"{flag} is {text!r}: {advice}") from error
            # Messages have times in whole milliseconds, so rounding up selects exactly the same ones.
            rounded_up_ms = -(-typed_ns // 10**6)
            given[name] = ids.text_of_ms(max(rounded_up_ms, 0))
    return client_calls.query(fields, **given)


class SearchProgress:
    """A line on stderr, if that is a terminal, that says how far a search is. It is erased before any output."""

    def __init__(self) -> None:
        self._width = 0  # of the line that is shown

    def __enter__(self) -> "SearchProgress":
        self._show("searching …")
        return self

    def __exit__(self, *_: object) -> None:
        self._show("")

    def update(self, matches: int, reached: datetime) -> None:
        """Show the number of matches so far, and the time that the search has reached."""
        sys.stdout.flush()  # The next page may take long, and a pipe should have the matches so far.
        self._show(f"searching … {matches:,} found, at {reached.astimezone():%Y-%m-%d %H:%M:%S %Z}")

    def before_each(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield items that will be printed, and erase the line before each."""
        for item in items:
            self._show("")
            yield item
        self._show("")

    def _show(self, text: str) -> None:
        if (text or self._width) and sys.stderr.isatty():
            click.echo(f"\r{text.ljust(self._width)}\r", nl=False, err=True)
            self._width = len(text)


def notify(kind: str, text: str) -> None:
    """Print `kind: text` in yellow on stderr, where `kind` is a word such as "note". An empty text prints nothing."""
    if text:
        click.secho(f"{kind}: {printable(text, sys.stderr)}", fg="yellow", err=True)


def notify_about_query(hint: str, unmatched: int, suggestion: Suggestion = NO_SUGGESTION) -> None:
    """Print the hint of a response, the corrected command, and how many messages did not fit a stage."""
    notify("hint", reasons(hint, suggestion))
    if suggestion:
        notify("try", query_corrections.text_of(suggestion))
    if unmatched:
        messages = "message" if unmatched == 1 else "messages"
        notify("note", f"{unmatched:,} {messages} did not fit the pattern of extract, regexp or format")
