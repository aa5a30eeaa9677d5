"""Holds the cluster id of one process, and decides when the process adopts a different one.

A process describes itself in a *profile*: its id, its configured addresses and its settings. When it meets a process
with another id, it *reviews* its own by asking its *sources*, the processes that it trusts, for their profiles. This
module does no I/O; `cluster_id_gate` sends those requests. The *roster* is the list of a cluster's hosts.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import NamedTuple

import structlog
from msgspec import structs

from common.cluster import cluster_ids
from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import Roster, RosterFile, ports_of
from common.cluster.peer_version_check import OLDEST_PEER, UPGRADE_ADVICE
from common.protocol.cluster_identity import PROFILE_ADDRESSES, Profile
from common.protocol.requests_and_replies import Code, Failure
from common.settings import CoreConfig

log = structlog.get_logger()

REVIEW_S = 1.0  # the same mismatch causes no new review for this time
# Calls with another id are reported once they have gone on this long. Nodes agree on a new id much sooner.
LASTING_S = 3.0
# The report ends after this long without such a call. A cluster calls each of its addresses every second.
QUIET_S = 10.0
REMEMBERED = 100  # limit on the foreign ids, and on the addresses outside the configuration, that are remembered


class Mismatch(NamedTuple):
    """The cluster id and host:port of a process whose id differs from ours. The address is empty if unknown."""

    cluster_id: str
    address: str


def profile_of(settings: CoreConfig, address: str = "", roster: Roster | None = None) -> Profile:
    """Build the initial profile of the process at `address` from its configuration and, if there is one, the roster."""
    profile = Profile(
        address=address,
        name=settings.hazelcast.cluster_name,
        cluster_id=roster.cluster_id if roster else "",
        nodes=settings.service_ips.logging_service,
        registries=settings.registry.addresses,
        settings=settings.shared(),
    )
    return with_hosts(profile, roster) if roster else profile


def with_hosts(profile: Profile, roster: Roster) -> Profile:
    """Return a copy of a process's profile whose addresses are those of the roster, the list of the cluster's hosts.

    Removed and invited hosts are included, so that they are still recognized as related to this cluster. The founders
    are the hosts with which the cluster began; their entries have `since == 0`.
    """
    hosts = [*map(ports_of, dict.fromkeys([*(entry.address for entry in roster.entries), *roster.invited]))]
    return structs.replace(
        profile,
        nodes=tuple(host.node for host in hosts[:PROFILE_ADDRESSES]),
        registries=tuple(host.registry for host in hosts[:PROFILE_ADDRESSES]),
        founders=tuple(ports_of(entry.address).node for entry in roster.entries if not entry.since),
    )


class ProcessIdentity(ABC):
    """The cluster id of this process, and what it knows of processes that have another one.

    Args:
        profile: this process's profile at its start.
        clock: seconds from any start.

    Attributes:
        profile: its current profile.
        on_change: called with each new id.
        token_digest: returns the digest of this host's tokens, if this process reports it.
        setting_values: returns `Profile.values`, if this process reports them.
    """

    def __init__(self, profile: Profile, clock: Callable[[], float] = time.monotonic) -> None:
        self.profile = profile
        self.on_change: Callable[[ClusterId], object] = lambda _id: None
        self.token_digest: Callable[[], str] = lambda: ""
        self.setting_values: Callable[[], dict[str, str]] = dict
        self._clock = clock
        self._reviewed_s: dict[Mismatch, float] = {}  # when each one was last reviewed
        self._outdated_s: dict[str, float] = {}  # when each address last turned out to run an outdated release
        self._callers: dict[str, _ForeignCaller] = {}  # by their ids

    @abstractmethod
    def sources(self, other: str = "") -> Sequence[str]:
        """The addresses to ask for their profiles, after a call to or from the address `other` was refused."""

    @abstractmethod
    def learn(self, profiles: Sequence[Profile]) -> None:
        """Choose the id by the profiles of the sources that have answered."""

    def use_roster(self, roster: Roster) -> None:
        """Replace the configured addresses by those of the hosts of `threefold serve`."""
        self.profile = with_hosts(self.profile, roster)

    def use_settings(self, settings: CoreConfig) -> None:
        self.profile = structs.replace(self.profile, settings=settings.shared())

    def hold(self, cluster_id: ClusterId) -> None:
        """Adopt a cluster id and its certainty, and call `on_change` unless both are unchanged."""
        if cluster_id == (self.profile.cluster_id, self.profile.certainty):
            return
        if cluster_id.text != self.profile.cluster_id:
            log.debug("the cluster id has changed", cluster_id=cluster_id.text)
        self.profile = structs.replace(self.profile, cluster_id=cluster_id.text, certainty=cluster_id.certainty)
        self.on_change(cluster_id)

    def introduced(self, profile: Profile) -> None:  # noqa: B027 (only logging nodes act on it)
        """Handle the profile of a process that has asked for this one's."""

    def should_review(self, mismatch: Mismatch) -> bool:
        """True if the sources should be asked because another process has another id."""
        is_new = self._clock() - self._reviewed_s.get(mismatch, float("-inf")) >= REVIEW_S
        return is_new and mismatch.cluster_id != self.profile.cluster_id

    def reviewed(self, mismatch: Mismatch, profiles: Sequence[Profile]) -> None:
        """Finish a review of our cluster id, which a call with another id (`mismatch`) has started.

        `profiles` has the answers of the processes that were asked, whose id we may now adopt. The mismatch is
        remembered for REVIEW_S, so that repeated calls do not each start a review.
        """
        self.learn(profiles)
        now_s = self._clock()
        self._reviewed_s = {known: at_s for known, at_s in self._reviewed_s.items() if now_s - at_s < REVIEW_S}
        if len(self._reviewed_s) < REMEMBERED:
            self._reviewed_s[mismatch] = now_s

    # Processes of outdated releases

    def note_outdated(self, address: str) -> None:
        """Remember for the status that a peer runs an outdated release, and log a warning unless that is known."""
        self._outdated_s = {known: self._outdated_s[known] for known in self.outdated()}
        if address not in self._outdated_s:
            if len(self._outdated_s) >= REMEMBERED:
                return
            log.warning(
                "another node runs an outdated release", peer=address, oldest=OLDEST_PEER, advice=UPGRADE_ADVICE
            )
        self._outdated_s[address] = self._clock()

    def outdated(self) -> tuple[str, ...]:
        """The addresses at which such processes were met within QUIET_S."""
        return tuple(address for address, at_s in self._outdated_s.items() if self._clock() - at_s < QUIET_S)

    # Callers of other clusters

    def refusal(self, mismatch: Mismatch) -> Failure:
        """Return the Failure with which to refuse a call that has another cluster id, or none yet.

        A brief mismatch is normal while processes agree on an id. So a warning is logged only once the calls with that
        id have lasted for LASTING_S.
        """
        other_id, sender = mismatch
        own_id = self.profile.cluster_id
        now_s = self._clock()
        # A caller that has been quiet is forgotten, so its next calls count as new.
        self._callers = {text: caller for text, caller in self._callers.items() if now_s - caller.last_s < QUIET_S}

        # Warn only once, at the moment when a caller's attempts begin to count as lasting.
        if other_id and len(self._callers) < REMEMBERED:
            caller = self._callers.setdefault(other_id, _ForeignCaller(now_s))
            was_lasting = caller.is_lasting
            caller.last_s = now_s
            if sender:
                caller.address = sender
            if caller.is_lasting and not was_lasting:
                log.warning("refusing calls of another cluster", sender=caller.address, theirs=other_id, own=own_id)
        reason = f"it belongs to another cluster (id {own_id}, not {other_id})"
        if not (own_id and other_id):
            who = "the caller" if own_id else "it"
            reason = f"{who} has no cluster id yet; if that lasts, compare [service_ips] logging-service on both sides"
        return Failure(code=Code.FOREIGN, reason=reason, cluster_id=own_id)

    def foreign_calls(self) -> str:
        """Return a warning for operators if a process of another cluster keeps calling this one, and otherwise ""."""
        for other_id, caller in self._callers.items():
            if caller.is_lasting and self._clock() - caller.last_s < QUIET_S and other_id != self.profile.cluster_id:
                return (
                    f"{self.profile.address} refuses calls from {caller.address or 'a process'} of another cluster "
                    f"(id {other_id}), which still lists this address. If this host has lost its disk, keep its data "
                    "folder and restart it with --peers HOST, where HOST is in that cluster and has not lost its "
                    "disk: this keeps the messages of both. Otherwise remove the address in that cluster"
                )
        return ""

    def report(self) -> Profile:
        """The profile that this process sends to its peers."""
        return structs.replace(self.profile, foreign_calls=self.foreign_calls(), outdated=self.outdated())


class _ForeignCaller:
    """The processes that call with one foreign id: since when, when last, and the last known address of one."""

    def __init__(self, now_s: float) -> None:
        self.first_s = self.last_s = now_s
        self.address = ""

    @property
    def is_lasting(self) -> bool:
        return self.last_s - self.first_s >= LASTING_S


class IdFollower(ProcessIdentity):
    """The identity of a process without a journal. It takes the id of the processes that it depends on.

    Args:
        profile, clock: see ProcessIdentity.
        roster: the hosts, if `threefold serve` runs this process. Then it follows only its own host.
        is_registry: a registry follows the logging nodes, and other processes follow the registries.
    """

    def __init__(
        self,
        profile: Profile,
        roster: Roster | None = None,
        *,
        is_registry: bool = False,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        if is_registry and profile.address not in profile.registries:  # it was started with --host or --port
            profile = structs.replace(profile, registries=(*profile.registries, profile.address))
        # Such a process does not use the list of nodes, so a single entry may be a placeholder.
        if not (is_registry or roster) and len(profile.nodes) == 1:
            profile = structs.replace(profile, nodes=())
        super().__init__(profile, clock)
        self._is_registry = is_registry
        self._roster = roster
        self._unconfigured: set[str] = set()  # further addresses that were asked; each keeps a connection
        self._similarity = 0.0  # with the process from which the id was taken

    @classmethod
    def of(
        cls, settings: CoreConfig, hosts: RosterFile | None, address: str = "", *, is_registry: bool = False
    ) -> "IdFollower":
        """Build the identity of the process at host:port, or of a command, which has no address."""
        roster = hosts.roster if hosts else None
        return cls(profile_of(settings, address, roster), roster, is_registry=is_registry)

    def use_roster(self, roster: Roster) -> None:
        """Follow the cluster id of this host's entry in the roster, too."""
        super().use_roster(roster)
        self._roster = roster

    def sources(self, other: str = "") -> Sequence[str]:
        """Return the addresses to ask for the cluster id, after a call to or from `other` was refused.

        Under `threefold serve`, that is one process on this host. Otherwise a registry asks the logging nodes, and any
        other process asks the registries. `other` is added because those may be down or have no id yet.
        """
        profile = self.profile

        # `_authority` is that process on this host, and is empty without `threefold serve`.
        if self._authority:
            return [self._authority]
        # A registry that has just started must not wait for hung nodes: it concludes from silence that none runs.
        if self._is_registry and not profile.cluster_id and other in profile.nodes:
            return [other]

        # Include `other`, but remember only a limited number of such addresses. Never ask this process itself.
        configured = profile.nodes if self._is_registry else profile.registries
        if other and len(self._unconfigured) < REMEMBERED:
            self._unconfigured.add(other)
        addresses = dict.fromkeys([*configured, other] if other in self._unconfigured else configured)
        return [address for address in addresses if address != profile.address]

    def learn(self, profiles: Sequence[Profile]) -> None:
        """Adopt a cluster id from the profiles (ids and configured addresses) that other processes have reported.

        Under `threefold serve`, only one process on this host counts, the `_authority`. Otherwise the process whose
        configured addresses are most similar to ours wins.
        """
        own_profile = self.profile
        if self._authority:
            chosen = next(
                (source for source in profiles if source.address == self._authority and source.cluster_id), None
            )
        else:
            # `_similarity` is that of the process which gave us our id, refreshed here from those that still share it.
            # A less similar process must not change our id: it may be a stranger at a dead host's address.
            similarities_with_our_id = [
                cluster_ids.similarity(own_profile, source)
                for source in profiles
                if source.cluster_id == own_profile.cluster_id
            ]
            self._similarity = (
                max(similarities_with_our_id, default=self._similarity) if own_profile.cluster_id else 0.0
            )
            if chosen := cluster_ids.profile_to_follow(own_profile, profiles, self._similarity):
                self._similarity = cluster_ids.similarity(own_profile, chosen)
        if chosen:
            self.hold(ClusterId(chosen.cluster_id, chosen.certainty))

    @property
    def _authority(self) -> str:
        """Under `threefold serve`, the only source of the id, which is a process on this host; else empty."""
        if not self._roster:
            return ""
        host = ports_of(self._roster.own)
        return host.node if self._is_registry else host.registry
