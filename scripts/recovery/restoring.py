"""Runs `threefold restore`: checks that it is safe, restores the journal, and reports the result.

The source is the folder of a backup, or the bucket of an archive. A backup made without `--full` only refers to the
archived messages, so it needs that bucket too. Every error ends with the command that the operator should run next.
"""

import os
import sqlite3
from pathlib import Path

import click

from common import config, ids
from common.alerts.notifications import RESTORE_MARKER
from common.client import token_cache_file
from common.cluster import host_roster
from common.cluster.cluster_ids import are_of_different_families
from common.cluster.host_roster import RosterFile
from common.config import data_folder_lookup, expanded
from common.errors import FatalError, StoreError
from common.file_helpers import explained, write_flushed
from common.incomplete_log import why_backup_is_incomplete
from common.text.plurals import counted
from common.topics import shown_name
from nodes.storage import recovery
from nodes.storage.recovery import backups
from scripts.client.incomplete_answers import DEGRADED
from scripts.launcher import cluster_secret
from scripts.launcher.local_cluster import Cluster
from scripts.recovery import last_restore_record
from scripts.recovery.operator_advice import (
    ARCHIVE_ADVICE,
    Commands,
    database_in,
    is_damage,
    lost_messages,
    note,
    show_gaps,
    show_unlisted,
    warn,
)


class RestoreCommand:
    """One run of the command. `flags` are spelled as on the command line."""

    def __init__(self, source: str, node: int, cluster: Cluster, flags: list[str]) -> None:
        self._is_bucket = "://" in source
        self._source = source if self._is_bucket else str(expanded(source))
        self._node = node
        self._flags = flags
        self._cluster = cluster
        self._settings = cluster.settings
        self._journal = cluster.journal(node)
        self._command = Commands(cluster.path, cluster.settings)
        self._hosts = RosterFile.of(cluster.settings, cluster.path.parent)
        roster = self._hosts.roster if self._hosts else None
        self._has_peers = bool(roster and len(roster.active) > 1)
        self._url = ""  # of the bucket that is read
        self._needs_bucket = True
        self._backup_ms = 0  # when the backup began, if it says so
        self._missing_nodes: tuple[str, ...] = ()  # those without which the backup may be incomplete

    def run(self) -> None:
        """Restore the journal and report the result. Each failure becomes a FatalError with advice."""
        failure = f"cannot restore {self._source} to {self._journal.resolve()}"
        try:
            outcome = self._restore()
        except backups.IncompleteError as error:
            show_gaps(error.gaps)
            lost = lost_messages(error.gaps)
            raise FatalError(
                f"{failure}: {counted(lost, 'message')} cannot be read, because {error}. Nothing was changed. "
                f"To restore all the rest, run {self._retry('--partial')}{self._no_bucket_advice()}"
            ) from error
        except backups.ArchiveError as error:
            advice = f"{ARCHIVE_ADVICE}, and run {self._retry()}{self._no_bucket_advice()}"
            if self._needs_bucket and not self._is_bucket:
                advice += f". If the bucket is lost or damaged, run {self._retry('--partial')}"
            raise FatalError(f"{failure}: {error}. {advice}") from error
        except (OSError, StoreError, sqlite3.Error) as error:
            if recovery.is_disk_full(error):
                raise FatalError(f"{failure}: {error}. Free some space, and run {self._retry()}") from error
            if isinstance(error, OSError):
                raise FatalError(f"{failure}: {explained(error)}. Correct that, and run {self._retry()}") from error

            # The backup itself is damaged. With --partial, fall back to restoring it without the checks.
            if "--partial" in self._flags and not self._is_bucket and is_damage(error):
                self._restore_unchecked(error)
            advice = f"Use another backup, or take what is intact with {self._retry('--partial')}"
            raise FatalError(f"{failure}: {error}. {advice}") from error
        self._report(outcome)

    def _report(self, outcome: backups.Restored) -> None:
        """Say what was restored, and what comes next. Raises FatalError if the restore is partial."""
        if not outcome.gaps:
            click.echo(
                f"restored {outcome.manifest.messages:,} messages to {self._journal.resolve()}; now start all nodes"
            )
        if not self._is_bucket and not Path(self._source, recovery.PARTIAL).exists():
            show_unlisted(Path(self._source), self._journal, self._command)
        self._report_archive(outcome)
        had_whole_log = self._had_whole_log(outcome)
        self._report_erasures(outcome, had_whole_log=had_whole_log)
        self._report_cluster(had_whole_log=had_whole_log)

        # No host has served this folder yet, so remember it for later commands, and say how to start one.
        if not self._settings.serve.host:
            data_folder_lookup.remember(self._cluster.path, self._command.folder, config.without_overrides(os.environ))
            self._suggest_start()

        # A refill is possible if the collector's positions were saved beside the backup.
        has_positions = os.path.lexists(os.path.realpath(self._source) + last_restore_record.POSITIONS_SUFFIX)
        if has_positions and "--merge" not in self._flags:
            note("to collect the lines since the backup again, start the host with `sudo threefold setup --refill`")
        elif "--merge" not in self._flags:
            note("after the start, `threefold status` names each collector whose lines are missing, and its command")
        if self._missing_nodes:
            warn(
                f"{why_backup_is_incomplete(self._missing_nodes)}. Start those hosts if they still have their logs. "
                "Otherwise prefer a backup of one of them, or repeat the latest erasures and revocations"
            )
        if outcome.gaps:
            show_gaps(outcome.gaps)
            raise FatalError(
                f"the restore is partial: {lost_messages(outcome.gaps):,} of {outcome.manifest.messages:,} "
                f"messages cannot be read. Before you start the host, run {self._repair_command()}"
            )
        if self._missing_nodes:
            raise click.exceptions.Exit(DEGRADED)

    def _restore(self) -> backups.Restored:
        """Check the source and the target, restore the journal, and record the restore in the data folder.

        With `--merge`, the journal's cluster id becomes provisional, so that it can join another cluster.
        """
        source = self._bucket_source() if self._is_bucket else self._backup_source()
        self._check_target()
        options = backups.RestoreOptions(
            self._settings.hazelcast.cluster_name,
            self._url,
            replace="--replace" in self._flags,
            partial="--partial" in self._flags,
        )
        try:
            outcome = backups.restore(source, self._journal, options)
        except FatalError as error:  # the lock of the journal
            raise FatalError(f"{error}. When that has ended, run {self._retry()}") from error
        journal = self._journal.resolve()
        merges = "--merge" in self._flags
        # A provisional cluster id may be replaced by that of the cluster which this host then joins. That is wanted
        # with --merge. It also applies to a restore from the configured archive, which is this cluster's own even if
        # the cluster has got a new id after losing all disks. A journal without an id (no `family`) needs nothing.
        may_take_other_id = merges or (self._is_bucket and self._is_configured_archive())
        if may_take_other_id and recovery.cluster_id_of(journal).family:
            recovery.make_cluster_id_provisional(journal)
        elif not merges and self._has_joined():
            # Otherwise the node would take itself for a newcomer, and wait for all its peers at the start.
            recovery.mark_as_former_member(journal)

        if not merges:
            self._record_restore(outcome)
        return outcome

    def _record_restore(self, outcome: backups.Restored) -> None:
        """Record the restore in the data folder, for two later commands.

        An empty marker file lets `threefold serve` find this log. A second file tells `threefold setup --refill` where
        the log came from, and up to what time it is complete.
        """
        write_flushed(self._cluster.folder / RESTORE_MARKER, b"")
        origin = self._source
        if not self._is_bucket:  # Make the path absolute, and replace any bytes that are not UTF-8.
            origin = os.fsencode(Path(self._source).resolve()).decode(errors="replace")
        # If the archive is newer than the backup, the restored log also has the archive's later messages.
        until_ms = max(self._backup_ms, outcome.archive_until_ms or 0)
        last_restore_record.write(self._cluster.folder, last_restore_record.LastRestore(origin, until_ms, ids.now_ms()))

    def _restore_unchecked(self, damage: Exception) -> None:
        """Copy a backup with a damaged database, and raise the FatalError that names its repair."""
        self._check_target()
        database = database_in(Path(self._source))
        latest = database.with_name(recovery.PARTIAL)
        try:
            backups.restore_unchecked(latest if latest.exists() else database, self._journal)
        except OSError as error:
            raise FatalError(
                f"cannot copy {self._source}: {explained(error)}. Correct that, and run {self._retry('--replace')}"
            ) from error
        warn(f"messages that were erased after {self._source} was written may return: erase them again")
        raise FatalError(
            f"the restore is partial: {damage}. The files were copied as they are, and any previous log is set aside. "
            f"Before you start the host, run {self._repair_command()}"
        )

    def _bucket_source(self) -> str:
        self._url = config.check({"archive": {"url": self._source}}).archive.url
        return self._url

    def _backup_source(self) -> Path:
        """Validate the backup, and return the path of the database to restore.

        It also records when the backup was made, whether it needs a bucket, and which bucket will be read.
        """
        database = database_in(Path(self._source))

        # A partial backup lies beside the last whole one. It is restored only with --partial.
        latest = database.with_name(recovery.PARTIAL)
        if latest.exists() and "--partial" in self._flags:
            database = latest
        elif latest.exists():
            warn(
                f"the latest backup in {self._source} is partial, so this restores the one before it. "
                f"To get the newer messages, run {self._retry('--replace', '--partial')}"
            )

        manifest = recovery.manifest_of(database)
        label = backups.label_of(database)
        name = self._settings.hazelcast.cluster_name
        if manifest.cluster != name:
            raise FatalError(
                f"{self._source} is a backup of cluster {manifest.cluster!r}, but hazelcast-cluster-name is {name!r}: "
                f"change that setting, and run {self._retry()}"
            )
        self._backup_ms = label.time_ms
        self._missing_nodes = label.missing_nodes
        if label.time_ms:
            note(f"this is the {'partial ' if label.is_partial else ''}backup of {ids.text_of_ms(label.time_ms)}")

        # A backup that refers to archived objects needs its bucket. For any other, the configured archive is read only
        # in case it is newer.
        self._needs_bucket = bool(manifest.objects)
        if self._needs_bucket and "--without-archive" in self._flags:
            # Drop the flag, so that the command which the error suggests does not repeat it.
            self._flags.remove("--without-archive")
            raise FatalError(f"{self._source} was made without --full, so it needs its bucket: run {self._retry()}")
        if self._needs_bucket:
            self._url = self._settings.archive.url or label.archive_url
        elif "--without-archive" not in self._flags and "--merge" not in self._flags:
            self._url = self._settings.archive.url
        return database

    def _check_target(self) -> None:
        """Raise FatalError if the host runs, or if its messages would be overwritten."""
        folder = self._command.folder
        if data_folder_lookup.is_running(folder):
            raise FatalError(f"the host of {folder} is running: stop it, and run {self._retry('--replace')}")
        if "--replace" in self._flags:
            note(f"this replaces the log in {self._journal.resolve().parent}")
            return
        if recovery.may_have_messages(self._journal):
            raise FatalError(
                f"{self._journal} has messages, which {self._source} may lack. To set them aside, and keep erased "
                f"messages erased, run {self._retry('--replace')}. To keep them, if the files are damaged, run "
                f"{self._repair_command()}. To undo an erasure instead, export the newer "
                f"messages, run {self._command('cluster', 'wipe')}, and repeat this command"
            )

    def _report_archive(self, outcome: backups.Restored) -> None:
        """Print how the restored log depends on the archive (the bucket), and what `[archive] url` must be set to.

        `archive_until_ms` is None if the log came from the backup alone. Otherwise it is the time up to which the
        bucket is complete, or 0 if it never was.
        """
        manifest, until_ms = outcome.manifest, outcome.archive_until_ms

        # First, what the archive has contributed, or still holds.
        if self._is_bucket and until_ms:
            click.echo(f"the archive is complete up to {ids.text_of_ms(until_ms)}; later messages may be missing")
        elif self._is_bucket:
            click.echo("the archive never had the whole log: its first upload was not finished")
        elif manifest.archived:
            click.echo(f"{manifest.archived:,} of them are in the archive, so [archive] url must stay as it was")
        elif manifest.needs_archive:
            click.echo("the cluster's own records are in the archive, so [archive] url must stay as it was")

        # Then the consequences, and the settings that the operator must change.
        if self._is_bucket:
            warn("the restored cluster will change this archive; for a drill, restore a copy of it")
        elif until_ms is not None:
            note(
                f"{self._url} is newer than the backup, so the log continues from there, with its messages and "
                f"erasures{f' up to at least {ids.text_of_ms(until_ms)}' if until_ms else ''}{self._no_bucket_advice()}"
            )
        if self._url and not self._is_configured_archive():
            warn(f'the messages stay in the archive, so set [archive] url = "{self._url}" on all hosts')
        if "--without-archive" in self._flags and self._settings.archive.url:
            warn("before the start, set [archive] url to an empty prefix on all hosts, or remove that setting")

    def _had_whole_log(self, outcome: backups.Restored) -> bool:
        """Check whether the replaced journal knew of every erasure and revocation since the backup.

        That holds only if it was the sole copy of the same log. A host with peers may have been behind them, and a host
        that started on an empty disk has another log.
        """
        if not outcome.aside or not outcome.knows_erasures or self._has_peers:
            return False
        try:
            replaced = recovery.cluster_id_of(outcome.aside / self._journal.name)
        except (OSError, StoreError, ValueError, sqlite3.Error):  # it may be damaged
            return False
        return bool(replaced.family) and replaced.family == recovery.cluster_id_of(self._journal).family

    def _report_erasures(self, outcome: backups.Restored, *, had_whole_log: bool) -> None:
        """Print whether messages erased after the backup stay erased or return, and where the old log was moved.

        Only the previous journal knows of those erasures. `had_whole_log` says that it was the sole copy of this same
        log, so that no erasure can be missing from it.
        """
        topics = ", ".join(f"{count:,} in {shown_name(topic)}" for topic, count in sorted(outcome.erased.items()))
        count = outcome.erased.total()
        erased = f"{counted(count, 'message')} erased after {self._source} was written ({topics})"
        if outcome.erased and "--replace" in self._flags:
            click.echo(f"{erased} will stay erased")
        elif outcome.erased:
            warn(f"{erased} will return. To prevent that, run {self._retry('--replace')} before the start")
        repeat = f"messages that were erased after {self._source} was written may return: erase them again"
        if not outcome.knows_erasures:
            warn(f"some erasures of the previous log cannot be read, so {repeat}")
        elif not outcome.erased and not had_whole_log:
            note(f"if the previous journal was lost, so were its erasures, and {repeat}")
        if outcome.aside:
            click.echo(f"the previous log is set aside in {outcome.aside}; delete it when you no longer need it")

    def _report_cluster(self, *, had_whole_log: bool) -> None:
        """Warn of effects on the cluster: a foreign cluster id, newer data on peers, and revoked tokens that return.

        Ids of different families belong to unrelated clusters, and not to copies of one. `had_whole_log` says that the
        replaced journal was the sole copy of this same log, so that this host has seen every revocation.
        """
        restored = recovery.cluster_id_of(self._journal)
        roster = self._hosts.roster if self._hosts else None
        if roster and self._has_peers and are_of_different_families(restored.family, roster.cluster_id):
            warn(
                f"{self._source} belongs to another cluster (id {restored.text}, not {roster.cluster_id}): "
                "hosts that still have their journals will refuse this one, "
                f"unless you run {self._retry('--replace', '--merge')} before its first start"
            )
        if self._has_peers and "--merge" not in self._flags:
            note("other hosts bring back their newer messages and erasures, unless you wipe them")
        # A host that has not started may get tokens from --secrets.
        may_have_tokens = self._settings.security.tokens or not roster
        knows_revocations = had_whole_log and (self._command.folder / token_cache_file.FILE).exists()
        if may_have_tokens and not knows_revocations:
            note(
                f"tokens that were revoked after {self._source} was last written may be valid again: "
                "after the start, look for them in `threefold tokens list`, and remove them again"
            )
        # A host without a copy of the DSN keys cannot know whether the lost log or its peers had any.
        if not had_whole_log:
            note(
                f"if you revoked a DSN key after {self._source} was last written, "
                "check `threefold dsn list` after the start, and revoke it again if it is valid"
            )

    def _suggest_start(self) -> None:
        """Name the command for the first start. A backup does not record the options of `serve`."""
        secrets = self._cluster.path.absolute().with_name("secrets")  # where the manual puts them
        if os.path.lexists(secrets / cluster_secret.FILE):
            note(f"to serve this log, start your service, or run {self._command('serve', '--secrets', secrets)}")
        else:
            note(
                f"to serve this log, start your service, or run {self._command('serve')}. "
                "If the host had --secrets, add that option, or the log will be open without a token"
            )

    def _has_joined(self) -> bool:
        try:
            return host_roster.read_roster(self._cluster.folder).has_joined
        except FatalError:  # There is no roster yet, or `serve` will report its damage.
            return False

    def _is_configured_archive(self) -> bool:
        return self._url.rstrip("/") == self._settings.archive.url.rstrip("/")

    def _retry(self, *flags: str) -> str:
        """Return this restore's command line with further flags, for use in advice."""
        node = [] if self._node == 1 else ["--node", str(self._node)]
        return self._command("restore", self._source, *dict.fromkeys([*self._flags, *flags]), *node)

    def _repair_command(self) -> str:
        return self._command("repair") if self._is_bucket else self._command("repair", "--from", self._source)

    def _no_bucket_advice(self) -> str:
        """Return advice on how to restore the backup without the archive's bucket.

        It starts with ". ", so that it can be appended to an error message. It is "" if the restore cannot do without
        the bucket, or uses none.
        """
        if self._needs_bucket or not self._url:
            return ""
        # This advice may follow a successful restore, whose journal the retry must then replace.
        return f". For the backup alone, run {self._retry('--replace', '--without-archive')}"
