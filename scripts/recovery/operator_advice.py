"""Helpers with which `backup`, `restore` and `repair` tell an operator what is wrong, and which command to run.

A *gap* is a file of a backup that cannot be read, with the messages that are lost with it.
"""

import os
import shlex
import sqlite3
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
import structlog

from common import config, ids
from common.errors import DamagedError, FatalError
from common.file_helpers import explained
from common.text.plurals import counted
from common.topics import is_internal, shown_name
from nodes.storage import recovery
from nodes.storage.recovery.backups import Gap, unlisted_files

SHOWN_GAPS = 10
ARCHIVE_ADVICE = "Check [archive] url, and that this shell has the AWS_* variables of the service"


class Commands:
    """Formats commands for advice, with the options that select the current data folder.

    For example, `command("repair")` returns "`threefold repair --data /var/lib/threefold`".
    """

    def __init__(self, path: Path, settings: config.Config) -> None:
        self.folder = (path.parent / settings.storage.directory).resolve()
        self._options = ["--data", str(self.folder)]
        if not settings.serve.host and path.absolute() != config.default_path(os.environ).absolute():
            self._options += ["--config", str(path.absolute())]

    def __call__(self, *words: object) -> str:
        return quoted(*words, *self._options)


def quoted(*words: object) -> str:
    """A command of `threefold` in backticks."""
    return f"`{shlex.join(['threefold', *map(str, words)])}`"


def database_in(folder: Path) -> Path:
    """The database of the backup in a folder; raises FatalError if it has none."""
    database = folder / recovery.DATABASE
    try:
        if database.is_file():
            return database
    except OSError as error:
        raise FatalError(
            f"cannot read {folder}: {explained(error)}, or run this as the user who made the backup"
        ) from error

    # The user may have named the folder above or below the backup, so suggest that one.
    nearby = [*folder.glob(f"*/{recovery.DATABASE}"), *folder.parent.glob(recovery.DATABASE)]
    example = f", such as {max(nearby).parent}" if nearby else ""
    raise FatalError(
        f"{folder} has no {recovery.DATABASE}: expected a folder made by `threefold backup FOLDER`{example}"
    )


def is_damage(error: Exception) -> bool:
    """True if a file has the wrong content. SQLite reports failures of the disk or of a lock as subclasses."""
    lacks_table = getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_ERROR
    return isinstance(error, DamagedError) or type(error) is sqlite3.DatabaseError or lacks_table


def lost_messages(gaps: Sequence[Gap]) -> int:
    """The number of clients' messages in some unreadable files."""
    return sum(gap.messages for gap in gaps if not is_internal(gap.topic))


def show_gaps(gaps: Sequence[Gap]) -> None:
    """Warn of each unreadable file with its topic and time range. Those beyond SHOWN_GAPS are summed up."""
    for gap in gaps[:SHOWN_GAPS]:
        first, last = (ids.text_of_ms(ids.time_ms(bound)) for bound in (gap.first_id, gap.last_id))
        warn(f"{gap.reason}: {counted(gap.messages, 'message')} in {shown_name(gap.topic)}, from {first} to {last}")
    if others := gaps[SHOWN_GAPS:]:
        warn(f"{counted(len(others), 'more file')} with {counted(lost_messages(others), 'message')} cannot be read")


def show_unlisted(folder: Path, journal: Path, command: Commands) -> None:
    """Warn if a backup has segment files that its database does not list, and say how to recover their messages."""
    if files := unlisted_files(folder / recovery.DATABASE):
        target = f"{recovery.segment_path(journal, '')}/"
        copy = shlex.join(["install", "-D", "-m", "600", "-t", target, *map(str, files[:SHOWN_GAPS])])
        which = "them" if len(files) <= SHOWN_GAPS else f"the first {SHOWN_GAPS}"
        warn(
            f"the backup in {folder} keeps {counted(len(files), 'unlisted file')}, which may have the only copy of "
            f"some messages. Restores and erasures do not reach these. To add {which} to the log, stop the host, and "
            f"run `{copy}` and {command('repair')}. If you do not need them, delete them"
        )


def silence_log() -> None:
    """Discard structlog's output until the command ends.

    The storage code logs about its temporary copies. The command's own report says more, and names the right folder.
    """
    click.get_current_context().call_on_close(partial(structlog.configure, **structlog.get_config()))
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())


def warn(text: str) -> None:
    click.echo(f"warning: {text}", err=True)


def note(text: str) -> None:
    click.echo(f"note: {text}", err=True)
