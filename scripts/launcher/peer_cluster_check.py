"""Checks that the peers in `--peers` belong to the cluster that a starting host of `threefold serve` is meant for.

A *roster* is a host's list of the cluster's hosts. A *profile* is what a host reports about itself, including its
cluster id and how certain that id is: a provisional or copied id may still be replaced, a final one never. Clusters
that were copied from each other have ids of the same *family*.

A typo in `--peers` is not detected if it names a cluster of one host, because that is also how such a cluster grows.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from common.cluster import cluster_ids
from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import FILE, Roster
from common.cluster.process_cluster_id import with_hosts
from common.cluster.settings_comparison import ARCHIVE_URL, NO_ARCHIVE
from common.errors import FatalError
from common.protocol.cluster_identity import Certainty, Profile
from common.protocol.roster_exchange import HostsShared

MOVE_MESSAGES = (
    "keep this folder, which may have the only copy of its messages. To move them, start it without --peers and run "
    "`threefold export`; then join with another folder as --data, and run `threefold import`"
)


class RunningPeer(NamedTuple):
    """A peer that has answered: its host:port, its roster, and its profile if that has arrived."""

    address: str
    shared: HostsShared
    profile: Profile | None

    @property
    def roster(self) -> Roster:
        return Roster(self.address, self.shared.hosts)

    def shares_family_with(self, journal_id: ClusterId) -> bool:
        """True if a journal with this id comes from the peer's cluster, or from a copy of it."""
        return bool(
            self.profile and journal_id.family and journal_id.family == cluster_ids.family_of(self.profile.cluster_id)
        )


def has_strayed_from(stored: Roster, journal_id: ClusterId, peer: RunningPeer) -> bool:
    """Check whether this host has founded a separate cluster by mistake, and really belongs to the peer's cluster.

    That happens when a host loses its disk, and starts without `--peers`. Its cluster is then younger than the peer's,
    and the peer's roster lists all of its hosts and more.
    """
    return (
        peer.profile is not None
        and stored.cluster_id == journal_id.text  # else the folder or its journal comes from elsewhere
        and cluster_ids.is_younger(journal_id.text, peer.profile.cluster_id)
        and {*stored.active} < {*peer.roster.active}
    )


def check_same_cluster(stored: Roster, named: Sequence[str], journal_id: ClusterId, peer: RunningPeer) -> None:
    """Raise FatalError if a peer of a restarting host belongs to a different cluster than the host's data folder.

    `stored` is the folder's list of hosts, `journal_id` is the cluster id in its journal, and `named` is `--peers`.
    """
    # This host's processes do not run yet, so build the profile that they would report.
    own_profile = Profile(name="-", cluster_id=stored.cluster_id or journal_id.text, certainty=journal_id.certainty)

    # The host is in the peer's cluster if their lists of hosts overlap, and their cluster ids agree or can still be
    # reconciled. For the second test, the hosts in `--peers` count as invited to this host's cluster.
    if stored.overlaps(peer.shared.hosts):
        own_roster = replace(stored, invited=tuple(named))
        if not _are_in_different_clusters(with_hosts(own_profile, own_roster), peer.profile):
            return

    # Clusters that were copied from each other have ids of the same family, and their logs can be merged.
    is_copy = peer.shares_family_with(journal_id)
    advice = f"to merge this copy into it, delete {FILE} in the folder" if is_copy else MOVE_MESSAGES
    raise FatalError(f"{peer.address} belongs to a different cluster than this data folder: {advice}")


def check_may_join(
    this_host: str, named: Sequence[str], journal_id: ClusterId, peer: RunningPeer, first: RunningPeer
) -> None:
    """Raise FatalError if a new host must not join the cluster of a peer.

    Args:
        this_host: the host:port of this host.
        named: those in `--peers`.
        journal_id: the cluster id in its journal, if it has one.
        peer: a peer that has answered.
        first: the first of those.
    """
    # All peers must belong to the same cluster.
    if not first.roster.overlaps(peer.shared.hosts) or _are_in_different_clusters(first.profile, peer.profile):
        raise FatalError(f"{peer.address} belongs to a different cluster than {first.address}: check --peers")

    # A host that names itself in --peers means to found a cluster with the named hosts. If the peer's cluster expects
    # none of the others, the peer's address is probably a typo.
    expected = {*peer.roster.active, *peer.shared.invited}
    if set(peer.roster.active) <= set(named):
        expected.add(this_host)  # --peers names that whole cluster, so it grows.
    if peer.shares_family_with(journal_id):
        expected.add(this_host)  # This host was removed from that cluster, or is a copy of one of its hosts.
    if this_host in named and expected.isdisjoint(set(named) - {peer.address}):
        raise FatalError(
            f"{peer.address} belongs to a running cluster of {', '.join(peer.roster.active)}, which has none of the "
            f"other hosts in --peers: check the list for a typo. To join that cluster, use --peers {peer.address}"
        )

    # Finally, a journal that this host already has must not come from an unrelated cluster.
    if not peer.profile or not cluster_ids.are_of_different_families(journal_id.family, peer.profile.cluster_id):
        return
    # The journal is from an unrelated cluster. That is fine only if the peer is still founding a cluster together with
    # this host, so that its id is provisional: all founders then adopt the id of this restored journal.
    if peer.profile.certainty is not Certainty.PROVISIONAL or this_host not in peer.roster.active:
        raise FatalError(
            f"{peer.address} belongs to a different cluster (id {peer.profile.cluster_id}) than the journal in this "
            f"data folder (id {journal_id.text}): {MOVE_MESSAGES}"
        )


def check_own_archive(cluster_id: str, settings: Mapping[str, str], originals: Mapping[str, Profile]) -> None:
    """Raise FatalError if a copy would change the archive of the running cluster that it comes from.

    Args:
        cluster_id: the id in the copied journal.
        settings: the `Config.shared` of this host.
        originals: the profiles of the hosts that the journal knows, and that are not in the cluster of this one.
    """
    url = settings[ARCHIVE_URL]
    for host, profile in originals.items():
        if profile.cluster_id == cluster_id and profile.settings.get(ARCHIVE_URL) == url != NO_ARCHIVE:
            raise FatalError(
                f"this data folder is a copy from the running cluster of {host}, and would change its archive {url}: "
                f"set {ARCHIVE_URL} to a copy of the bucket, or join that cluster with --peers {host}"
            )


def _are_in_different_clusters(first: Profile | None, other: Profile | None) -> bool:
    """Check whether two hosts belong to different clusters: their ids differ, and neither would adopt the other's.

    If a profile or an id is unknown, the answer is False.
    """
    if not first or not other or not first.cluster_id or not other.cluster_id:
        return False
    if first.cluster_id == other.cluster_id:
        return False

    # The host whose id is less certain would have to adopt the other's, which is impossible if both ids are final.
    weaker = min(first.certainty, other.certainty)
    if weaker is Certainty.FINAL:
        return True
    # The id of a restored or copied journal can be replaced only by that of its original cluster or of another copy.
    if weaker is Certainty.COPIED and cluster_ids.are_of_different_families(first.cluster_id, other.cluster_id):
        return True
    # Otherwise the id is adopted, provided that the two hosts are configured with mostly the same addresses.
    return not cluster_ids.are_related(first, other)
