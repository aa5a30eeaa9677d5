"""A click group whose `--help` lists its commands with their whole summaries, which click would truncate."""

import sys
from collections.abc import Mapping, Sequence

import click


class CommandGroup(click.Group):
    """A group that lists each command with its `short_help`, or else with the first sentence of its docstring."""

    def sections(self, ctx: click.Context) -> Mapping[str, Sequence[str]]:
        """The names of the commands under each heading of the list."""
        return {"Commands": self.list_commands(ctx)}

    def listed(self, name: str) -> click.Command:
        """The command whose summary the list shows."""
        return self.commands[name]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of commands. The summaries of all sections start in the same column."""
        width = max(map(len, self.commands))
        for heading, names in self.sections(ctx).items():
            # `listed` may return a placeholder, so that the help need not import every command.
            shown = [name for name in names if not self.listed(name).hidden]
            rows = [(name.ljust(width), self.listed(name).get_short_help_str(limit=sys.maxsize)) for name in shown]
            with formatter.section(heading):
                formatter.write_dl(rows)
