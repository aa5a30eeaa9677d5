"""Draws tables on a terminal."""

import sys
from collections.abc import Iterable
from typing import Any

from rich.console import Console
from rich.table import Table
from rich.text import Text

from common.runtime.process_setup import discard_output, printable

BAR_COLUMNS = 40  # width of a bar


class PlainConsole(Console):
    """A console that prints texts as they are: a key or an error may contain what rich takes for markup, as `[/x]`."""

    def __init__(self) -> None:
        super().__init__(markup=False, emoji=False)

    def render_str(self, text: str, **options: Any) -> Text:
        """Escape control characters. Each plain string passes here, also the cells and titles of a table."""
        return super().render_str(printable(text, sys.stdout), **options)

    def on_broken_pipe(self) -> None:
        """Go on, so that the exit code is that of the command."""
        discard_output()


def table_of(columns: Iterable[str], cells: list[list[str]], title: str | None = None) -> Table:
    table = Table(*columns, title=title)
    for line in cells:
        table.add_row(*line)
    return table
