"""Runs `threefold backup --verify`, which rehearses a restore and reports whether it would be complete."""

import os
import sqlite3
from pathlib import Path

import click

from common import config, ids
from common.errors import FatalError, StoreError
from common.file_helpers import explained
from common.incomplete_log import why_backup_is_incomplete
from common.text.plurals import counted
from nodes.storage import recovery
from nodes.storage.recovery import backups
from scripts.recovery.operator_advice import ARCHIVE_ADVICE, Commands, database_in, lost_messages, quoted, show_gaps


def verify(folder: Path, path: Path) -> None:
    """Rehearse a restore of the latest backup in a folder, and print the result. `path` is the configuration file.

    Raises FatalError with advice if the backup is damaged or partial, may be incomplete, or cannot be checked.
    """
    database = database_in(folder)
    settings = config.load(path, os.environ)

    # `command` formats a command line for the advice.
    command = Commands(path, settings) if settings.serve.host else quoted
    new_backup_advice = (
        f"If the host still has the log, make a new backup there with {command('backup', f'{folder.resolve()}-new')}"
    )
    try:
        label, manifest = backups.label_of(database), recovery.manifest_of(database)

        # The bucket is read only if the backup refers to objects in it.
        url = (settings.archive.url or label.archive_url) if manifest.objects else ""
        rehearsed = backups.verify(database, backups.RestoreOptions(manifest.cluster, url))
    except backups.ArchiveError as error:
        raise FatalError(
            f"cannot verify {folder}: {error}. {ARCHIVE_ADVICE}, and run {command('backup', '--verify', folder)}"
        ) from error
    except OSError as error:
        raise FatalError(
            f"cannot verify {folder}: {explained(error)}. This user must be able to read it, and $TMPDIR must have "
            f"room for {database}. Then run {command('backup', '--verify', folder)}"
        ) from error
    except (StoreError, sqlite3.Error) as error:
        raise FatalError(f"{folder} would not restore: {error}. {new_backup_advice}") from error

    # The rehearsal has run. It still fails if messages are missing, or if a newer, partial backup lies beside this one.
    partial_restore = command("restore", folder, "--replace", "--partial")
    repair_advice = f"Stop the host, run {command('repair', '--from', folder)}, and back up again"
    if rehearsed.gaps:
        show_gaps(rehearsed.gaps)
        if label.is_partial:
            state, advice = "is partial", repair_advice
        else:
            state, advice = "would not restore completely", new_backup_advice
        raise FatalError(
            f"the backup in {folder} {state}: it lacks {lost_messages(rehearsed.gaps):,} of "
            f"{counted(rehearsed.manifest.messages, 'message')}. {advice}. "
            f"If the host is lost, {partial_restore} restores the rest"
        )

    made = f" of {ids.text_of_ms(label.time_ms)}" if label.time_ms else ""
    verdict = f"the backup{made} would restore {counted(rehearsed.manifest.messages, 'message')}"
    if (folder / recovery.PARTIAL).exists():
        raise FatalError(
            f"the latest backup in {folder} is partial. Before it, {verdict}. {repair_advice}. "
            f"If the host is lost, {partial_restore} restores the latest one"
        )
    if label.missing_nodes:
        raise FatalError(
            f"{verdict}, but {why_backup_is_incomplete(label.missing_nodes)}. "
            "Start or remove each missing host, and back up again"
        )
    click.echo(f"verified {folder}: {verdict}")
    if url:
        newer = "" if rehearsed.archive_until_ms is None else "; it is newer, so a restore continues from there"
        click.echo(f"it depends on the bucket {url}, whose objects are intact{newer}")
