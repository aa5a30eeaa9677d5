"""Runs `threefold repair`: selects the stopped nodes, plans the repair of each, and applies it after asking.

The storage layer makes the plan, from the damaged files, the archive's bucket, backups and peers. This module finds
those sources, prints the plan, and refuses any repair that would give up messages which may still exist elsewhere.
"""

import asyncio
import os
import shlex
import sqlite3
import sys
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

import click

from common import hostport, ids
from common.cluster import host_roster
from common.cluster.cluster_id_gate import BlockingGate
from common.cluster.process_cluster_id import IdFollower
from common.config import data_folder_lookup, expanded
from common.data_folder import copy_detection, last_backup_record
from common.errors import DamagedError, FatalError, PeerError, RefusedError, StoreError
from common.file_helpers import explained, matching
from common.protocol.requests_and_replies import Code, Ping, State, Status
from common.protocol.snapshot_transfer import FetchedRecords, FetchRecords
from common.rpc.client import ask
from common.runtime import file_ownership, memory_budget, process_setup
from common.text.plurals import counted
from common.topics import is_internal, shown_name
from nodes.storage import recovery
from nodes.storage.archive import Bucket
from nodes.storage.recovery.repair import RepairReport, RepairSources, planned
from scripts.launcher import free_ports
from scripts.launcher.local_cluster import Cluster, journal_name
from scripts.recovery.operator_advice import silence_log, warn

PEER_S = 10.0  # timeout for one answer of a peer
ROOM_ADVICE = "Free space for two copies of the SQLite file and of the damaged files, and repeat this command"
SHOWN_LINES = 10  # of each kind; an emptied bucket has thousands of missing objects


def run(
    path: Path, folders: Sequence[str], node: int | None, *, dry_run: bool, quick: bool, without_peers: bool, yes: bool
) -> None:
    """Repair each stopped node, or the one with this number. Exits with 1 if a dry run has found damage."""
    silence_log()

    async def repair(cluster: Cluster, number: int) -> bool:
        """Repair one node; False if a dry run has found damage."""
        settings, journal = cluster.settings, cluster.journal(number)
        address = settings.service_ips.logging_service[number - 1]
        peers = [] if without_peers else _peers(cluster, address)

        command = _command_line(cluster.folder, folders, node, quick=quick, without_peers=without_peers)

        # Gather the places from which lost data may come back, and plan the repair.
        backups, denied = _backups(cluster.folder, folders)
        sources = RepairSources(
            backups=backups,
            bucket=Bucket(settings.archive.url) if settings.archive.url else None,
            downloads=not quick,
            find_peer=partial(_find_peer, cluster, peers, command) if peers else None,
            named=[expanded(folder).resolve() for folder in folders],
        )
        also = f", also in the archive {settings.archive.url}" if sources.bucket else ""
        click.echo(f"checking {journal} and its segments{also}", err=True)
        async with planned(
            journal, settings.hazelcast.cluster_name, address, sources, memory_budget.shares(settings)
        ) as plan:
            omissions = _omissions(plan.report, command)
            if not plan.report.damage:
                _show_undamaged(journal, omissions)
                return True

            # Show the plan, and refuse it if it would give up messages that may still exist elsewhere.
            _print_plan(plan.report, omissions)
            _check_archive_is_own(cluster, command, changes_it=plan.changes_bucket and not dry_run)
            _require_all_backups(plan.report, denied, command)
            _check_peers_are_known(cluster, command, needs_them=not (without_peers or dry_run or plan.report.is_whole))

            # Another host may still have what this repair would give up, so refuse it. If objects are missing from the
            # archive's bucket and this host has copies of them, first offer to upload these again.
            if peers and (plan.drops_objects or plan.report.losses):
                may_upload = plan.drops_objects and not dry_run
                if may_upload and (yes or click.confirm("Upload this host's copies?", err=True)):
                    click.echo(f"uploaded {counted(plan.put_back_objects(), 'object')} again")
                raise FatalError(_peers_advice(command, is_archived=plan.drops_objects))
            if dry_run:
                click.echo(f"nothing was changed; to repair, run `{command}`")
                return False
            if not yes:
                _confirm(command)

            # `aside` is the folder to which the damaged files are moved.
            aside = plan.apply()
        click.echo(f"repaired {journal}; now start the host")
        click.echo(f"the old files are in {aside}, which no erasure reaches: delete it when you no longer need them")
        if without_peers:
            click.echo("when all hosts run, `threefold cluster verify` copies whatever another one still has")
        return True

    with closing(Cluster(path)) as cluster:
        process_setup.write_as_owner_of(cluster.folder)
        try:
            results = [asyncio.run(repair(cluster, number)) for number in _stopped_nodes(cluster, node)]
        except (StoreError, PeerError, OSError, sqlite3.Error) as error:
            advice = ROOM_ADVICE if recovery.is_disk_full(error) else "The repair is safe to repeat"
            raise FatalError(f"cannot repair {cluster.folder}: {explained(error)}. {advice}") from error
    if not all(results):
        sys.exit(1)


def _command_line(data: Path, folders: Sequence[str], node: int | None, *, quick: bool, without_peers: bool) -> str:
    """Rebuild the command line of this repair, so that the advice can tell the operator what to run next."""
    words = ["threefold", "repair", "--data", str(data)]
    for folder in folders:
        words += ["--from", folder]
    if node:
        words += ["--node", str(node)]
    if quick:
        words.append("--quick")
    if without_peers:
        words.append("--without-peers")
    return shlex.join(words)


def _stopped_nodes(cluster: Cluster, node: int | None) -> list[int]:
    """The numbers of the nodes to repair; raises FatalError if there is none."""
    folder, addresses = cluster.folder, cluster.settings.service_ips.logging_service
    numbers = range(1, len(addresses) + 1) if node is None else [node]
    present = [number for number in numbers if matching(folder, f"{cluster.journal(number).name}*")]
    if not present:
        raise FatalError(f"there is no journal in {folder}: check --data, or use `threefold restore BACKUP`")

    # Root must be able to write as the folder's owner, unless that is root (user id 0) too.
    if os.geteuid() == 0 and (owner := folder.stat().st_uid) and not file_ownership.is_supported():
        raise FatalError(f"the host could not read files owned by root: repeat this command after `sudo -u '#{owner}'`")
    if data_folder_lookup.is_running(folder):
        raise FatalError(f"`threefold serve` is running in {folder}: stop it, and repeat this command")

    # For a host of `threefold serve`, the check above has shown that it is stopped. The nodes of `cluster up` run
    # separately, and each is stopped if its port is free.
    stopped = [number for number in present if cluster.settings.serve.host or free_ports.is_free(addresses[number - 1])]
    if not stopped:
        raise FatalError("the logging nodes are running: stop the damaged one, as with `threefold cluster kill 1`")
    return stopped


def _check_archive_is_own(cluster: Cluster, command: str, *, changes_it: bool) -> None:
    """Raise FatalError if the repair of a copy would change the archive of its original."""
    if not changes_it:
        return
    for original in cluster.originals():
        if original.has_archive(cluster.settings.archive.url):
            raise FatalError(
                f"nothing was changed, because {cluster.folder} is a copy of {original.path}, and the repair would "
                f"change the archive of that host. Repair the original; or copy {original.archive_url}, set "
                f"[archive] url to that copy, and run `{command}`"
            )
    doubt = copy_detection.why_archive_is_read_only(cluster.folder, cluster.settings)
    if doubt:
        raise FatalError(
            f"nothing was changed, because the repair would change the archive: {doubt}. "
            f"That counts even if the start fails. Then stop the host, and run `{command}`"
        )


def _check_peers_are_known(cluster: Cluster, command: str, *, needs_them: bool) -> None:
    """Raise FatalError if the repair needs the peers, but the host has lost its list of them.

    The repair would otherwise give up messages that other hosts have, and the host would then count as complete.
    """
    # The lock file shows that `threefold serve` has run here. If its address is unknown nevertheless, both its
    # configuration and its list of hosts are gone.
    was_served = (cluster.folder / data_folder_lookup.LOCK).exists()
    if needs_them and was_served and not cluster.settings.serve.host:
        raise FatalError(
            f"nothing was changed, because {cluster.folder / host_roster.FILE} is lost, and other hosts may have the "
            f"messages. For a single host, run `{command} --without-peers`. In a cluster, delete that file, and start "
            "the host with --peers"
        )


def _peers(cluster: Cluster, address: str) -> list[str]:
    """Return the addresses of the other logging nodes that may have messages.

    If all nodes are configured on this machine, only those that have a journal or are running count. A folder that was
    just restored has no such nodes.
    """
    others = [node for node in cluster.logging_nodes() if node != address]
    is_one_machine = all(hostport.split(node)[0] == hostport.split(address)[0] for node in others)
    if cluster.settings.serve.host or not is_one_machine:
        return others
    return [node for node in others if (cluster.folder / journal_name(node)).exists() or not free_ports.is_free(node)]


def _backups(data: Path, named: Sequence[str]) -> tuple[list[Path], list[str]]:
    """Return the databases of the backups that a repair can use, and the reasons why others may not be read.

    The backups are those `named` in `--from`, the last one, and the last full one. Each database is followed by its
    partial update, if it has one. The reasons are about missing permissions, for which no message may be given up.
    """
    folders = [expanded(folder).resolve() for folder in named]
    for folder in folders:
        if not any((folder / name).is_file() for name in (recovery.DATABASE, recovery.PARTIAL)):
            raise FatalError(
                f"{folder} has no {recovery.DATABASE}: expected a folder made by `threefold backup FOLDER`"
            )

    recorded, denied = _recorded_backups(data)
    folders += recorded
    for reason in denied:
        warn(f"a backup is not used, because {reason}")

    databases = (folder / name for folder in folders for name in (recovery.DATABASE, recovery.PARTIAL))
    return [database for database in dict.fromkeys(databases) if database.is_file()], denied


def _recorded_backups(data: Path) -> tuple[list[Path], list[str]]:
    """Find the last backup and the last full backup, whose locations are recorded in the data folder `data`.

    Returns two lists: the backup folders that can be opened, and an error text for each file that this user is not
    permitted to read. Damage to the record or an otherwise unreadable backup only causes a warning.
    """
    try:
        last = last_backup_record.read(data)
    except PermissionError as error:
        return [], [explained(error)]
    except DamagedError as error:
        warn(f"{error}: name the last backup with --from")
        return [], []
    if not last:
        return [], []

    readable = []
    denied = []
    names = [last.folder]
    if last.full_folder and last.full_folder != last.folder:
        names.append(last.full_folder)
    for name in names:
        folder = Path(name)
        try:
            (folder / recovery.DATABASE).open("rb").close()
            readable.append(folder)
        except PermissionError as error:
            denied.append(explained(error))
        except OSError:
            warn(f"cannot read the backup in {folder}: mount it, or use --from")
    return readable, denied


def _require_all_backups(report: RepairReport, denied: Sequence[str], command: str) -> None:
    """Raise FatalError if a repair would give up messages only because this user may not read a backup."""
    if denied and (report.losses or report.doubts):
        raise FatalError(f"nothing was changed, because a backup may have more, but {denied[0]}. Then run `{command}`")


def _find_peer(cluster: Cluster, peers: Sequence[str], command: str) -> Callable[[int, int], bool]:
    """Find a peer that is ready, and return a function that asks it whether it has a record, by origin and sequence.

    Raises FatalError if no peer is ready. `command` is this repair's command line, for the advice.
    """
    # The gate refuses to call a process with another cluster id, whose answers would be about another log.
    hosts = host_roster.RosterFile.of(cluster.settings, cluster.path.parent)
    gate = BlockingGate(IdFollower.of(cluster.settings, hosts), cluster.transport)

    def has_record(peer: str, origin: int, sequence: int) -> bool:
        # Each run of a node (an origin) numbers its records. A peer that lacks this number refuses with BEHIND. The
        # range of ids is empty, so that it need not read any file.
        request = FetchRecords(origin=origin, after=sequence - 1, upto=sequence, last_id=ids.first_id(0))
        try:
            ask(gate, peer, request, FetchedRecords, timeout_s=PEER_S)
        except RefusedError as error:
            if error.code != Code.BEHIND:
                raise
            return False
        return True

    for peer in peers:
        with suppress(PeerError):
            if ask(gate, peer, Ping(), Status, timeout_s=PEER_S).state is State.READY:
                return partial(has_record, peer)
    raise FatalError(
        f"the journal is damaged, and no other node serves ({', '.join(peers)}): start one, and run `{command}` again. "
        f"If they are lost too, run `{command} --without-peers`"
    )


def _peers_advice(command: str, *, is_archived: bool) -> str:
    """Return the error text for damage that is not repaired because other hosts may still have the messages.

    `command` is this repair's command line. `is_archived` says that objects in the archive's bucket are affected.
    """
    if is_archived:
        first_step = "Stop all hosts, and repair each, which uploads its copies of the objects"
    else:
        first_step = "Start this host, which fetches them from its peers"
    return (
        f"this damage is left as it is, because other hosts may have the messages. {first_step}. "
        f"If the damage remains, run `{command} --without-peers`"
    )


def _omissions(report: RepairReport, command: str) -> list[str]:
    """Return a warning for each backup that has records which the log will still lack after the repair."""
    return report.omissions + [
        f"the backup in {folder} has newer records that the log lacks. Unless you went back on purpose, take them "
        f"with `{command} --from {shlex.quote(str(folder))}`"
        for folder in sorted(report.newer_backups)
    ]


def _show_undamaged(journal: Path, omissions: Sequence[str]) -> None:
    click.echo(f"{journal} has no damage" if omissions else f"{journal} needs no repair")
    for omission in omissions:
        click.echo(f"warning: {omission}")


def _print_plan(report: RepairReport, omissions: Sequence[str]) -> None:
    """Print the plan of a repair: the damage, the remedies, the messages that would be lost, and any warnings.

    `omissions` are warnings about backups with records that the log will still lack after the repair.
    """
    _print_first_lines("found", report.damage)
    _print_first_lines("plan", report.remedies)
    for loss in report.losses:
        count = counted(loss.messages, "message")
        if not loss.is_exact:
            count = f"up to {count}"
        times = f"from {ids.text_of_ms(loss.first_ms)} to {ids.text_of_ms(loss.last_ms)}"
        click.echo(f"lost: {count} of the topic {shown_name(loss.topic)}, {times}")
    for warning in dict.fromkeys([*report.doubts, *omissions, *report.cautions]):
        click.echo(f"warning: {warning}")

    # Close with what the operator should check or try, or with the assurance that nothing is lost.
    # Doubts are things that the damage makes impossible to know. Internal topics hold the alert rules and tokens.
    if report.doubts or any(is_internal(loss.topic) for loss in report.losses):
        click.echo(
            "note: the cluster's own records may be affected: after the start, check `threefold alerts list` and "
            "`threefold tokens list`"
        )
    if not report.is_whole:  # The repair loses messages, or may do so.
        click.echo("note: if another backup may have more, add `--from BACKUP` before you agree")
    elif not (omissions or report.cautions):
        click.echo("no message is lost")


def _print_first_lines(label: str, lines: Sequence[str]) -> None:
    """Print up to SHOWN_LINES lines, each as "LABEL: LINE", and then how many more there are."""
    for line in lines[:SHOWN_LINES]:
        click.echo(f"{label}: {line}")
    if len(lines) > SHOWN_LINES:
        click.echo(f"{label}: and {len(lines) - SHOWN_LINES:,} more")


def _confirm(command: str) -> None:
    with suppress(click.Abort):
        if click.confirm("Repair, and set the damaged files aside?", err=True):
            return
    raise FatalError(f"nothing was changed; to repair without this question, run `{command} --yes`")
