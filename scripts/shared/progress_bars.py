"""Shows the progress of a command on standard error."""

import os
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Any

import click
from rich.console import Console
from rich.progress import BarColumn, Progress, ProgressColumn, SpinnerColumn, Task, TextColumn, TimeRemainingColumn
from rich.progress_bar import ProgressBar

from common.file_helpers import chunks_of
from scripts.shared.terminal import BAR_COLUMNS

LINE_MESSAGES = 100_000  # Without a terminal, a line of progress is printed after this many messages.
SHOWN_MESSAGES = 1_000  # A progress bar is updated after this many messages.


class CopyProgress:
    """Shows how many messages were copied: by a bar on a terminal, elsewhere by a line after every LINE_MESSAGES."""

    def __init__(self, bar: Progress | None, total_bytes: int | None) -> None:
        self._bar = bar
        self._every = SHOWN_MESSAGES if bar else LINE_MESSAGES
        self._task = bar.add_task("0 messages", total=total_bytes) if bar else None
        self._shown = 0

    def count(self, copied: int) -> None:
        """Record the total number of messages copied so far, and show it whenever it passes a round number."""
        if copied // self._every != self._shown // self._every:
            if self._bar and self._task is not None:
                self._bar.update(self._task, description=f"{copied} messages")
            else:
                click.echo(f"{copied} messages", err=True)
        self._shown = copied

    def chunks(self, file: IO[bytes]) -> Iterator[bytes]:
        """The content of a file as it arrives; the bar moves by its size."""
        for chunk in chunks_of(file):
            yield chunk
            if self._bar and self._task is not None:
                self._bar.advance(self._task, len(chunk))


@contextmanager
def copy_progress(file: IO[Any] | None, *, visible: bool) -> Iterator[CopyProgress]:
    """Show how many messages were copied, by a bar if it is `visible`. It has a total only for a regular input file."""
    if not visible:
        yield CopyProgress(None, None)
        return
    status = os.fstat(file.fileno()) if file else None
    total = status.st_size if status and stat.S_ISREG(status.st_mode) else None
    with _bar(SpinnerColumn(), BarColumn(BAR_COLUMNS), TimeRemainingColumn()) as bar:
        yield CopyProgress(bar, total)


@contextmanager
def time_progress(seconds: float, text: str) -> Iterator[None]:
    """Show on a terminal how much of a known duration is over."""
    if not sys.stderr.isatty():
        yield
        return
    with _bar(_ElapsedColumn()) as bar:
        bar.add_task(text, total=seconds)
        yield


class _ElapsedColumn(ProgressColumn):
    """A bar whose total is a number of seconds."""

    def render(self, task: Task) -> ProgressBar:
        total_s = task.total or 1.0
        return ProgressBar(total=total_s, completed=min(task.elapsed or 0.0, total_s), width=BAR_COLUMNS)


def _bar(*columns: ProgressColumn) -> Progress:
    text = TextColumn("{task.description}", markup=False)
    return Progress(text, *columns, console=Console(stderr=True), transient=True, redirect_stdout=False)
