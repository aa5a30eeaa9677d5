"""Runs `threefold backup`: chooses the best journal on this machine, backs it up, and reports the result.

A backup is *whole* if every file could be read, and otherwise *partial*. It is *full* if it also contains the archived
messages, and so does not depend on the archive's bucket.
"""

import itertools
import os
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

import click

from common.data_folder import last_backup_record
from common.errors import DamagedError, FatalError, StoreError
from common.file_helpers import explained
from common.incomplete_log import why_incomplete
from common.runtime import memory_budget
from common.text.plurals import counted
from nodes.storage import recovery
from nodes.storage.recovery import backups
from scripts.launcher.local_cluster import Cluster
from scripts.recovery.operator_advice import (
    ARCHIVE_ADVICE,
    Commands,
    is_damage,
    lost_messages,
    note,
    quoted,
    show_gaps,
    show_unlisted,
    silence_log,
    warn,
)


def back_up(folder: Path, node: int | None, path: Path, *, full: bool) -> None:
    """Create or update the backup in `folder`, from the logging node with this number, or else from the best one.

    `path` is the configuration file. Raises FatalError unless the backup is whole.
    """
    silence_log()

    # A folder that has a full backup stays full.
    full = full or _is_full(folder)

    # Find the journals on this machine, and which of their nodes are ready or at least running.
    with closing(Cluster(path)) as cluster:
        settings = cluster.settings
        numbers = range(1, len(settings.service_ips.logging_service) + 1) if node is None else [node]
        ready = {cluster.journal(number).resolve() for number in numbers if cluster.is_ready(number)}
        running = {cluster.journal(number).resolve() for number in numbers if cluster.is_in_use(number)}
        nodes = cluster.logging_nodes()
        distinct_files = dict.fromkeys(cluster.journal(number).resolve() for number in numbers)
        journals = [file for file in distinct_files if file.is_file()]
    if not journals:
        raise FatalError(f"there is no journal in {cluster.folder}: run this on the host of a logging node")

    # A node that is ready has the most complete log. If none is, the journal with the most records lacks the fewest.
    candidates = [file for file in journals if file in ready] or sorted(journals, key=_record_count, reverse=True)
    command = Commands(path, settings)
    failures = []
    outcomes = {}
    missing_nodes = {}
    for journal in candidates:  # The first one that can be copied whole is enough.
        try:
            if journal not in running:  # A log that is being written may look damaged.
                recovery.check_log(journal)
            missing_nodes[journal] = recovery.absences_of(journal).among(nodes)
            outcomes[journal] = backups.save(
                journal,
                folder,
                settings.archive.url,
                full=full,
                memory=memory_budget.shares(settings),
                missing_nodes=missing_nodes[journal],
            )
        except FatalError as error:  # the lock of the folder
            raise FatalError(f"another backup is writing to {folder}: repeat this command when it has ended") from error
        except (StoreError, OSError, sqlite3.Error) as error:
            failures.append(f"cannot back up {journal}: {_explain_failure(error, folder, command, full=full)}")
            continue
        if not outcomes[journal].gaps:
            break
    if not outcomes:
        raise FatalError(failures[0])

    # The last outcome is the backup that counts. All earlier ones were partial, and become warnings.
    journal, saved = outcomes.popitem()
    failures += [f"cannot back up {other}: {partial.gaps[0].reason}" for other, partial in outcomes.items()]
    if journal not in ready:
        failures.append(f"the node of {journal} is not serving, so other nodes may have later messages")
    for failure in failures:
        warn(failure)
    _report(saved, journal, folder, settings.archive.url, command)
    show_unlisted(folder, journal, command)
    _fail_if_incomplete(missing_nodes[journal])
    _remember(journal.parent, folder.resolve(), saved.time_ms, full=full)


def _fail_if_incomplete(missing_nodes: tuple[str, ...]) -> None:
    """Raise FatalError if the log, and so its backup, may lack what some nodes have acknowledged."""
    if missing_nodes:
        raise FatalError(f"{why_incomplete(missing_nodes)}. Then back up again")


def _remember(data: Path, folder: Path, time_ms: int, *, full: bool) -> None:
    """Note a whole backup in the data folder, for the status and for a repair."""
    try:
        previous = None
        with suppress(DamagedError):
            previous = last_backup_record.read(data)
        full_folder = previous.full_folder if previous else ""
        last_backup_record.write(
            data, last_backup_record.LastBackup(str(folder), time_ms, str(folder) if full else full_folder)
        )
    except OSError as error:
        warn(f"the status will not show this backup: cannot write to {data}: {explained(error)}")


def _report(saved: backups.Saved, journal: Path, folder: Path, url: str, command: Commands) -> None:
    """Print the result of a backup, with its warnings. Raise FatalError if it would not restore completely."""
    manifest = saved.manifest
    if saved.archive_problem and not saved.is_archive_damaged:  # A scheduled backup often has no access to the bucket.
        warn(
            f"the backup in {folder} depends on a bucket that could not be checked: {saved.archive_problem}. "
            f"{ARCHIVE_ADVICE}, and run {quoted('backup', '--verify', folder)}"
        )
    if saved.gaps:
        show_gaps(saved.gaps)
        intact = manifest.messages - lost_messages(saved.gaps)
        raise FatalError(
            f"the backup in {folder} is partial: {intact:,} of {counted(manifest.messages, 'message')} would restore. "
            "Nothing was deleted from the previous one, not even erased messages. "
            f"Stop the host, run {command('repair', '--from', folder)}, and back up again"
        )
    full_backup = command("backup", folder, "--full")
    if saved.is_archive_damaged:
        raise FatalError(
            f"the backup in {folder} depends on a bucket that has lost data: {saved.archive_problem}. If [archive] url "
            f"is right, save what is left with {full_backup}, stop the host, and run {command('repair')}"
        )
    # Scripts read these lines, so their nouns stay plural for one message, too.
    segments = f"{min(saved.copied, len(manifest.segments)):,} of {len(manifest.segments):,} segments were new"
    click.echo(f"backed up {manifest.messages:,} messages from {journal} to {folder}; {segments}")
    if manifest.archived:
        click.echo(f"{manifest.archived:,} of them are only referred to: their texts are in the archive")
    if manifest.needs_archive:
        note(f"this backup depends on the bucket {url}; {full_backup} makes one that does not")
    if saved.has_erased_text:
        warn(f"its files may still have erased messages: run {command('backup', folder)} again in a few minutes")


def _explain_failure(error: Exception, folder: Path, command: Commands, *, full: bool) -> str:
    """Return the explanation of a failed backup into `folder`, followed by the command that the operator should run.

    `command` formats a `threefold` command line for this host, and `full` says whether it was to be a full backup.
    """
    flags = ["--full"] if full else []
    retry_command = command("backup", folder, *flags)

    # The folder has a backup that must not be replaced, for example because it has records that the log lacks.
    if isinstance(error, backups.OccupiedError):
        # The error's text advises using another folder, so append a command that does.
        text = f"{error}: {command('backup', _unused_sibling(folder), *flags)}"
        if isinstance(error, backups.BehindError):
            text += f". Or add those records to the log: stop the host, and run {command('repair', '--from', folder)}"
        return text

    # A file of the log is unreadable, so the new backup might lack messages that the old one has.
    if isinstance(error, backups.UnprovenError):
        return (
            f"the backup in {folder} is kept, because it may have the only copy of some messages: {error}. If the host "
            f"reports damage, stop it, and run {command('repair', '--from', folder)}. "
            f"{ARCHIVE_ADVICE}, and run {retry_command}"
        )
    if isinstance(error, backups.ArchiveError):
        return f"{error}. {ARCHIVE_ADVICE}, and run {retry_command}"
    if recovery.is_disk_full(error):
        reason = error.strerror if isinstance(error, OSError) else error
        return f"the backup does not fit into {folder}: {reason}. Free some space there, and run {retry_command}"
    if is_damage(error):
        sources = ["--from", str(folder)] if (folder / recovery.DATABASE).exists() else []
        return f"{error}. Nothing was saved or deleted. Stop the host, and run {command('repair', *sources)}"
    return (
        f"{explained(error)}. Check that this user can read the journal and write to {folder}, and run {retry_command}"
    )


def _unused_sibling(folder: Path) -> str:
    """Return the first of FOLDER-2, FOLDER-3 and so on that does not exist yet."""
    candidates = (f"{folder.resolve()}-{number}" for number in itertools.count(2))
    return next(itertools.filterfalse(os.path.exists, candidates))


def _is_full(folder: Path) -> bool:
    """True if a folder has a full backup. It stays one, so that a forgotten flag does not delete its history."""
    try:
        databases = filter(Path.exists, (folder / recovery.DATABASE, folder / recovery.PARTIAL))
        return any(backups.label_of(database).is_full for database in databases)
    except (StoreError, OSError, sqlite3.Error):
        return False


def _record_count(journal: Path) -> int:
    """Return how many records a journal has received, in order to rank journals. An unreadable one gives -1."""
    try:
        # The version vector counts the records by their origin.
        return sum(recovery.manifest_of(journal).vector.values())
    except (StoreError, OSError, sqlite3.Error):
        return -1
