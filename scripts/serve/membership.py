"""Founds a cluster, joins one, or returns to it, and stores the roster: the list of its hosts in hosts.json."""

import shlex
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import structlog

from common import config
from common.alerts.notifications import RESTORE_MARKER
from common.cluster.cluster_ids import NO_ID, ClusterId
from common.cluster.host_roster import (
    FILE,
    Roster,
    host_of_node,
    ports_of,
    read_roster,
    write_roster,
)
from common.errors import FatalError, StoreError
from common.file_helpers import matching
from common.rpc.client import SingleTransport
from common.runtime import process_setup
from common.security import curve_keyring
from nodes.storage import recovery
from scripts.launcher import cluster_secret
from scripts.launcher.host_membership import HostsClient
from scripts.launcher.local_cluster import journal_name
from scripts.launcher.peer_cluster_check import MOVE_MESSAGES, check_own_archive

log = structlog.get_logger()


def stored_roster(folder: Path, this_host: str, moved_from: str = "") -> Roster | None:
    """Return the roster that the last start has stored in the data folder, or None at the first start.

    Raises FatalError if the folder belongs to another port or host, or if this host was removed from its cluster.
    `moved_from` is an earlier address of this host, which is also accepted. A single host may move without it.
    """
    journal = journal_name(ports_of(this_host).node)
    other_journals = [file.name for file in matching(folder, "journal-*.sqlite") if file.name != journal]
    # A restore into an empty folder cannot know the port, and so names the journal after the default one.
    is_only_restored = (folder / RESTORE_MARKER).exists() and not (folder / FILE).exists()
    if len(other_journals) == 1 and is_only_restored and not (folder / journal).exists():
        raise FatalError(
            f"the log in {folder} was restored for another --port: to serve it, "
            f"replace {other_journals[0]} with {journal} in the name of each file and folder there"
        )
    if other_journals:
        raise FatalError(
            f"{folder} has {other_journals[0]}, which belongs to another --port or to `threefold cluster up`: "
            "use that port, or another folder with --data"
        )
    if not (folder / FILE).exists():
        return None

    roster = read_roster(folder).with_any_host()  # If all hosts have removed each other, this one stays.
    if roster.is_removed:
        raise FatalError(
            f"this host was removed from its cluster: to join again, delete {folder / FILE} and start with --peers"
        )
    if roster.own in (this_host, moved_from):
        return roster
    is_only_host = roster.active == (roster.own,)
    if is_only_host:  # It may change its address freely, and gets a new roster with only that address.
        return Roster(this_host).joined()
    raise FatalError(
        f"{folder} belongs to the host {roster.own} of a cluster: start with --host {roster.own}, "
        f"or add --moved-from {roster.own} if its address has changed"
    )


def enter_cluster(
    settings: config.Config,
    folder: Path,
    peers: Sequence[str],
    stored: Roster | None,
    key: bytes | None,
    *,
    founder: str = "",
) -> Roster:
    """Found, join or rejoin a cluster by asking the peers, and return the roster with which this host starts.

    `stored` is the roster of the last start, and `key` is the cluster's secret, if there is one. Raises FatalError if
    the host must not start.
    """
    this_host = settings.serve.host
    shared_settings = settings.shared()
    journal = folder / journal_name(ports_of(this_host).node)
    if stored and len(stored.active) == 1:  # It has no peer from which it could copy the log again.
        _check_journal_is_present(journal, folder)

    # The cluster id that is stored in the journal, and the hosts that it knows. Both are empty for a new one.
    journal_id, journal_hosts = _origin_of(journal)
    if key:  # The requests below need the keys of every host that they may go to.
        stored_hosts = [entry.address for entry in stored.entries] if stored else []
        cluster_secret.write_keys(folder / cluster_secret.KEYS, key, this_host, [*peers, *stored_hosts, *journal_hosts])
    with closing(SingleTransport(process_setup.keyring_of(settings, folder, curve_keyring.OPERATOR))) as transport:
        client = HostsClient(transport, settings.hazelcast.cluster_name)
        if stored and stored.own != this_host:  # --moved-from
            stored = client.move(stored, this_host)
        roster = client.enter(
            this_host, peers, stored, journal_id=journal_id, settings=shared_settings, founder=founder
        )
        if settings.archive.url and roster.cluster_id != journal_id.text:
            # The journal may be a copy from a cluster that still runs. The two must not write to the same archive.
            check_own_archive(journal_id.text, shared_settings, client.profiles(journal_hosts - set(roster.active)))
        # At the first start, tell the peers that this host has joined.
        if not stored and roster.has_joined:
            client.announce(roster, peers)

    # The host has turned out to belong to another cluster than its stored roster says, so its log must merge into that.
    if stored and stored.cluster_id != roster.cluster_id:
        _prepare_merge(journal)
        log.info("joining the cluster that lists this host; its messages are kept", cluster_id=roster.cluster_id)
    return roster


def store_roster(folder: Path, roster: Roster) -> None:
    """Write the roster to the data folder if it has changed.

    A failure raises FatalError only if the hosts have changed, so that a host can restart on a full disk.
    """
    stored = read_roster(folder) if (folder / FILE).exists() else None
    try:
        if stored != roster:
            write_roster(folder, roster)
    except FatalError:
        have_hosts_changed = not stored or (stored.own, stored.entries) != (roster.own, roster.entries)
        if have_hosts_changed:
            raise


def _check_journal_is_present(journal: Path, folder: Path) -> None:
    """Raise FatalError if the journal that a host had in its data `folder` is now missing or empty."""
    if recovery.has_vanished(journal):
        option = f"--data {shlex.quote(str(folder))}"
        raise FatalError(
            f"{journal} is missing or empty: run `threefold repair {option}`. "
            f"If you meant to delete the whole log, run `threefold cluster wipe {option}`"
        )


def _prepare_merge(journal: Path) -> None:
    """Prepare the journal of a host that has run alone for joining another cluster with its messages.

    The journal's cluster id is marked as provisional, so that the other cluster's id can replace it. Raises FatalError
    if the journal is damaged or not writable, or if some of its messages are in this host's own archive.
    """
    try:
        if recovery.manifest_of(journal).needs_archive:
            raise FatalError(
                "this host has moved messages to an archive of its own, and two archives cannot merge. "
                f"Keep that archive, use its [archive] url for the export, and {MOVE_MESSAGES}"
            )
        recovery.make_cluster_id_provisional(journal)
    except StoreError as error:
        raise FatalError(
            f"{journal} is damaged: {error}; run `threefold repair --data {shlex.quote(str(journal.parent))}`"
        ) from error
    except (OSError, sqlite3.Error) as error:
        raise FatalError(f"cannot write to {journal}: {error}; keep it, free some space, and try again") from error


def _origin_of(journal: Path) -> tuple[ClusterId, set[str]]:
    """Return the cluster id in a journal, and the hosts that it knows.

    Both are empty if the journal is unreadable. The logging node reports that when it starts.
    """
    try:
        cluster_id = recovery.cluster_id_of(journal)
        nodes = recovery.nodes_of(journal) if cluster_id.text else ()
    except sqlite3.Error:
        return NO_ID, set()
    return cluster_id, {host_of_node(node) for node in nodes}
