"""Turns the server's suggestion for a mistyped query into a corrected command line.

The corrected command is printed as a hint. If the query has found nothing and a person is at the terminal, the
corrected command may also be run in its place.
"""

import sys
from collections.abc import Sequence

import click
from click.core import ParameterSource

from common.runtime.process_setup import take_option
from scripts.client.suggestions import Option, Suggestion, command_line, corrected_arguments

OPTIONS = "threefold.options"  # A key in the click context's `meta`: the options of the running command.
HAS_RUN = "threefold.corrected"  # Another such key. It is set if the running command is itself a correction.
# Commands with these options are never corrected: no match is their usual result, and a guess must not move a position.
_CONTINUING = ("--position-file", "--after")


class CorrectionError(Exception):
    """Raised to end a command that has found nothing, so that its corrected form runs instead."""

    def __init__(self, suggestion: Suggestion, hint: str) -> None:
        super().__init__(hint)
        self.suggestion = suggestion


def run_instead(suggestion: Suggestion, hint: str) -> None:
    """Raise CorrectionError if the suggestion should run in place of the current command; otherwise do nothing.

    It runs only if the server allows it, stdout is a terminal, the command is not itself a correction, and it does not
    continue from a position.
    """
    if not suggestion.may_run or not sys.stdout.isatty():
        return
    meta = click.get_current_context().meta
    if HAS_RUN in meta:  # This command is itself a correction.
        return
    continues_from_position = any(name in _CONTINUING for name, *_value in meta[OPTIONS])
    if not continues_from_position:
        raise CorrectionError(suggestion, hint)


def run(suggestion: Suggestion) -> None:
    """Run the corrected command in this process."""
    context = click.get_current_context()
    command, arguments = _corrected(context, suggestion)
    context.meta[HAS_RUN] = True
    with command.make_context(command.name, arguments, context.parent or context) as corrected:
        command.invoke(corrected)


def text_of(suggestion: Suggestion) -> str:
    """Return the corrected command as a line for the shell, including the options that stood before its name."""
    context = click.get_current_context()
    command, arguments = _corrected(context, suggestion)
    config_file, _ = take_option("--config", sys.orig_argv)  # It is no longer in sys.argv.
    before = ["--config", config_file] if config_file else []

    if context.parent:
        before += _typed_options(context.parent)
    return command_line([*before, str(command.name), *arguments])


def _typed_options(context: click.Context) -> list[str]:
    """Return the options that were typed for a command, as arguments such as ["--url", "http://logs:5000"].

    This is for the program's own options, which stand before the command's name. It does not support flags.
    """
    arguments = []
    for option in context.command.params:
        name = str(option.name)
        if context.get_parameter_source(name) is not ParameterSource.COMMANDLINE:
            continue
        given = context.params[name]
        values = given if isinstance(given, tuple) else [given]  # A repeatable option has a tuple.
        for value in values:
            arguments += [option.opts[0], str(value)]
    return arguments


def _corrected(context: click.Context, suggestion: Suggestion) -> tuple[click.Command, list[str]]:
    """Return the command that runs a suggestion, and its arguments.

    If the suggestion computes a table, the command becomes `query`, and the options that it lacks are dropped.
    """
    command = context.command
    program = context.find_root().command
    if suggestion.is_table and isinstance(program, click.Group):
        command = program.commands["query"]
    known = {name for option in command.params for name in option.opts}
    options: Sequence[Option] = context.meta[OPTIONS]
    return command, corrected_arguments(suggestion, [option for option in options if option[0] in known])
