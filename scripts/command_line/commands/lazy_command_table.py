"""Lists the commands that talk to a server, and imports each one when it is first used.

Their summaries are repeated here, so that `threefold --help` can print them without importing any command.
"""

import copy
import pkgutil
from collections import UserDict
from collections.abc import Iterable
from functools import cache
from typing import NamedTuple

import click


class ClientCommand(NamedTuple):
    """Where a command is defined (`module:name` in this package), and the first sentence of its help."""

    path: str
    summary: str


CLIENT_COMMANDS = {
    "send": ClientCommand("send:send", "Store each of TEXTS as a message."),
    "collect": ClientCommand("collect:collect", "Follow files, the journal, Docker and syslog."),
    "read": ClientCommand("read:read", "Print the messages that match QUERY, sorted by time."),
    "search": ClientCommand("read:read", "The same as `read`."),
    "tail": ClientCommand("read:tail", "Print the newest messages that match QUERY."),
    "count": ClientCommand("count:count", "Count the messages that match QUERY."),
    "query": ClientCommand("table_query:table", "Compute a table from the messages that match QUERY."),
    "fields": ClientCommand(
        "count:fields", "List the fields of the messages that match QUERY, with their most frequent values."
    ),
    "changes": ClientCommand("changes:changes", "List what has changed in all services, by default in the last hour."),
    "errors": ClientCommand(
        "error_tracking.errors:errors",
        "List what is broken and since when: the kinds of errors that match QUERY, the new ones first.",
    ),
    "error": ClientCommand(
        "error_tracking.error:error",
        "Show one error: its state, its extent, a stack trace, and the lines of the same request.",
    ),
    "notes": ClientCommand("error_tracking.notes:notes", "Keep a note on an error, such as a ticket's link."),
    "marks": ClientCommand("error_tracking.marks:marks", "Ignore and resolve kinds of errors."),
    "patterns": ClientCommand(
        "error_tracking.patterns:patterns",
        "List the kinds of the messages that match QUERY, with count, level, trend and an example.",
    ),
    "compare": ClientCommand(
        "compare:compare", "Rank the field values and patterns that stand out in the matches of QUERY."
    ),
    "sources": ClientCommand(
        "sources:sources",
        "List each service with its files or containers, how their lines are read, and how to parse them better.",
    ),
    "get": ClientCommand("read:get", "Print the message with this ID."),
    "erase": ClientCommand("erase:erase", "Erase messages permanently, by their ids or by a query."),
    "alerts": ClientCommand("alerts:alerts", "Add, list, mute, test and remove alert rules."),
    "dsn": ClientCommand("dsn:dsn", "Add, list and revoke the DSNs of Sentry's SDKs."),
    "source-maps": ClientCommand(
        "source_maps:source_maps", "List and delete the source maps that builds have uploaded."
    ),
    "mcp": ClientCommand("mcp:mcp", "Let a coding agent read the log."),
    "status": ClientCommand("status:status", "Show the cluster as this server sees it."),
    "top": ClientCommand("status:top", "Show load, errors and latency of each node, and slow queries, every second."),
    "bench": ClientCommand("send:bench", "Store messages of 60 characters as fast as one Python process can."),
}


class CommandTable(UserDict[str, click.Command]):
    """Maps names to click commands, and imports one of the CLIENT_COMMANDS only when it is looked up.

    For those, the underlying dict `data` holds only placeholders with their summaries.
    """

    def __init__(self, others: Iterable[click.Command]) -> None:
        placeholders = [click.Command(name, short_help=entry.summary) for name, entry in CLIENT_COMMANDS.items()]
        super().__init__({str(command.name): command for command in (*placeholders, *others)})

    def __getitem__(self, name: str) -> click.Command:
        return load(name) if name in CLIENT_COMMANDS else self.data[name]


@cache
def load(name: str) -> click.Command:
    """Import and return one of the CLIENT_COMMANDS. An alias, such as `search` for `read`, is a renamed copy."""
    entry = CLIENT_COMMANDS[name]
    command: click.Command = pkgutil.resolve_name(f"{__package__}.{entry.path}")
    if command.name == name:
        _add_connection_options(command)
        return command
    alias = copy.copy(load(command.name))
    alias.name = name
    alias.short_help = entry.summary
    return alias


def _add_connection_options(command: click.Command) -> None:
    """Let a command accept the options that select a server after its name, too."""
    from scripts.command_line.commands.shared_options import connection_options  # noqa: PLC0415 (imports the client)

    connection_options("--url", "--ca-file", "--token", "--data")(command)
    for subcommand in getattr(command, "commands", {}).values():
        _add_connection_options(subcommand)
