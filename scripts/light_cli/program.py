"""Parses the command line of the light client, an installation without the server, and runs one of `commands`."""

import argparse
import contextlib
import os
import re
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple, NoReturn

from ..client.errors import Error
from ..client.incomplete_answers import DEGRADED, IncompleteAnswers
from ..client.printing import escaped
from ..collector.options import HELP, OPTIONS
from . import commands


class LightCommand(NamedTuple):
    """A command. `run` returns the exit code, and raises `commands.UsageError` for wrong usage."""

    summary: str
    add_options: Callable[[argparse.ArgumentParser], None]
    run: Callable[[argparse.Namespace], int]


COMMANDS = {
    "send": LightCommand("Store texts, or the lines of stdin, as messages.", commands.add_send_options, commands.send),
    "read": LightCommand("Print the messages that match a query.", commands.add_read_options, commands.read),
    "search": LightCommand("The same as `read`.", commands.add_read_options, commands.read),
    "collect": LightCommand(HELP, commands.add_collect_options, commands.collect),
    "setup": LightCommand("Run a collector as a systemd service.", commands.add_setup_options, commands.set_up),
}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a command line, and return its exit code."""
    arguments = list(sys.argv[1:] if arguments is None else arguments)
    _replace_closed_streams()
    index = _command_index(arguments)
    if index is None:
        _exit_without_command(arguments)
    name = arguments.pop(index)
    command = COMMANDS[name]
    parser = argparse.ArgumentParser(f"threefold {name}", description=command.summary, allow_abbrev=False)
    command.add_options(parser)
    _add_connection_options(parser)
    # Only `parse_intermixed_args` allows options between the texts, and only `parse_args` understands `--`.
    parse = parser.parse_args if "--" in arguments else parser.parse_intermixed_args
    try:
        options = parse(arguments)
        options.incomplete = IncompleteAnswers()
        return command.run(options) or (DEGRADED if options.incomplete.reasons else 0)
    except commands.UsageError as error:
        parser.error(str(error))
    except UnicodeEncodeError:
        # Python decodes an argument's invalid UTF-8 to these surrogates, which fail only when they are encoded again.
        # They cannot be refused earlier, because a file's path may contain them.
        has_invalid_argument = re.search(r"[\udc80-\udcff]", "".join(arguments))
        if not has_invalid_argument:
            raise
        parser.error("an argument is not UTF-8")
    except Error as error:
        sys.stderr.write(f"threefold: {escaped(str(error), sys.stderr)}\n")
        return 1
    except KeyboardInterrupt:
        return 1


def _replace_closed_streams() -> None:
    """Open the null device for each standard stream that the caller has closed, as with `>&-`.

    Python sets such a stream to None, on which any read or write would fail.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: PTH123, SIM115 (open until the program ends)


def _command_index(arguments: list[str]) -> int | None:
    """Return the index of the command's name among the arguments, or None. For `--url X read`, it is 2."""
    options_with_value = {"--url", "--ca-file", "--token", *(option.name for option in OPTIONS if option.metavar)}
    for index, argument in enumerate(arguments):
        is_option_value = index > 0 and arguments[index - 1] in options_with_value  # as in `--topic search`
        if argument in COMMANDS and not is_option_value:
            return index
    return None


def _exit_without_command(arguments: list[str]) -> NoReturn:
    """Print the help or the version if the arguments ask for it, or else an error."""
    summaries = "\n".join(f"  {name:<9}{command.summary}" for name, command in COMMANDS.items())
    parser = argparse.ArgumentParser(
        "threefold",
        usage="threefold COMMAND [OPTIONS]",
        description=f"The light client of Threefold.\n\ncommands:\n{summaries}",
        epilog="`threefold COMMAND --help` lists the options of a command.",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"threefold {_version()} (light client)")
    _add_connection_options(parser)
    parser.parse_known_args(arguments)  # This exits for --help and --version.
    parser.error(f"the light client has the commands {', '.join(COMMANDS)}; a full installation has the others")


def _add_connection_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that say which server to connect to, and with which certificates and token."""
    add = parser.add_argument
    add("--url", action="append", default=[], help="URL of a server; the last one is tried first. Default: FACADE_URL.")
    add("--ca-file", metavar="PATH", help="Certificates (PEM) for https. Default: FACADE_CA_FILE, else the system's.")
    add("--token", help="Bearer token. Setting FACADE_TOKEN is safer.")


def _version() -> str:
    """The version of the installed package. The server's package includes the client, too."""
    from importlib import metadata  # noqa: PLC0415 (slow to import)

    for package in ("threefold-client", "threefold"):
        with contextlib.suppress(metadata.PackageNotFoundError):
            return metadata.version(package)
    return "of unknown version"
