"""Changes the membership of a cluster of `threefold serve`: adds this host, moves it, or removes a host.

A *host* is one `threefold serve`, named by its host:port. Each host stores a *roster*, the list of all hosts including
the removed ones, and rosters are merged when hosts exchange them. A *profile* is what a process says about itself, such
as its cluster id and settings. A *report* is a logging node's state, including the nodes that are in sync with it.
"""

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

import structlog

from common import hostport
from common.cluster.cluster_id_gate import in_threads
from common.cluster.cluster_ids import NO_ID, ClusterId
from common.cluster.host_roster import FILE, Roster, ports_of
from common.cluster.settings_comparison import MIN_IN_SYNC, why_not_join
from common.errors import FatalError, PeerError, RefusedError
from common.protocol.admin import Inspect, Report
from common.protocol.cluster_identity import Identified, Identify, Profile
from common.protocol.requests_and_replies import Code, State
from common.protocol.roster_exchange import HostEntry, HostsShared, ShareHosts
from common.rpc.client import Transport, ask
from scripts.launcher import new_or_unreachable_cluster
from scripts.launcher.peer_cluster_check import RunningPeer, check_may_join, check_same_cluster, has_strayed_from

log = structlog.get_logger()

ASK_S = 2.0  # timeout of a request to another host
PAUSE_S = 0.25  # between two attempts
FOUND_S = 2.0  # how long a host that can start without its peers looks for them first
JOIN_S = 60.0  # how long a new host waits for any of its peers
FOUNDER_S = 480.0  # wait of a founder for any peer; Kubernetes may pause for 300 s before it restarts one
CLUSTER_ID_S = 480.0  # wait of a new host for a starting peer's id; a new journal takes 15 flushes, each maybe seconds
SETTLE_S = 5.0  # how long a removal waits for hosts that are out of sync; a fenced one is back within seconds
LEAVE_S = 120.0  # how long it waits for the removed host to stop

T = TypeVar("T")


class HostsClient:
    """Asks the hosts of a cluster for their rosters and their state.

    Args:
        transport: has the operator's key, if there are keys.
        cluster: the name of the cluster.
        clock, sleep: seconds from any start, and a wait for some seconds.
    """

    def __init__(
        self,
        transport: Transport,
        cluster: str,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], object] = time.sleep,
    ) -> None:
        self._transport = transport
        self._cluster = cluster
        self._clock = clock
        self._sleep = sleep

    def enter(
        self,
        this_host: str,
        peers: Sequence[str],
        stored: Roster | None,
        *,
        journal_id: ClusterId = NO_ID,
        settings: Mapping[str, str] | None = None,
        founder: str = "",
    ) -> Roster:
        """The roster with which this host starts.

        A host without a `stored` roster joins the cluster of any peer that answers. If none does and `peers` names
        the host itself, it founds a cluster of these peers; if the peers were only slow, the rosters merge later.
        The roster lists as `invited` the peers that are not in the cluster yet.

        Args:
            this_host: the host:port of this host.
            peers: the hosts in `--peers`.
            stored: the roster in its data folder; None for a new host.
            journal_id: the cluster id in its journal.
            settings: its `Config.shared`; None: they are not compared.
            founder: the only one of `peers` that may found the cluster; empty if any may.

        Raises:
            FatalError: no peer tells a new host its cluster id, a peer belongs to another cluster, or the settings
                would harm it.
        """
        # Ask the peers that the stored roster does not know. How long to wait depends on whether this host needs them.
        remembered = [entry.address for entry in stored.entries] if stored else []
        new_peers = [peer for peer in peers if peer != this_host and peer not in remembered]
        can_start_alone = stored is not None or this_host in peers or not peers

        if founder and not stored:
            answers = self._find_peers_with_founder(this_host, new_peers, founder)
        else:
            answers = self._find_peers(new_peers, FOUND_S if can_start_alone else JOIN_S)
        profiles = self.profiles(answers) if stored else self._profiles_with_id(answers)
        running = [RunningPeer(host, shared, profiles.get(host)) for host, shared in answers.items()]

        if stored and any(has_strayed_from(stored, journal_id, peer) for peer in running):
            # This host lost its disk and founded a cluster of its own by mistake. It forgets that one.
            stored = None
            journal_id = NO_ID

        if stored:
            return _restarted_roster(stored, running, peers, new_peers, journal_id)

        if running:  # This host joins their cluster.
            roster = Roster(this_host)
            for peer in running:
                check_may_join(this_host, peers, journal_id, peer, running[0])
                roster = roster.merged(peer.shared.hosts)
            if settings and (reason := why_not_join(settings, [profile.settings for profile in profiles.values()])):
                raise FatalError(f"cannot join {running[0].address}: {reason}")
            invited = tuple(peer for peer in new_peers if peer not in roster.active)
            return replace(roster.joined(), cluster_id=_most_certain_id(profiles.values()), invited=invited)

        if not can_start_alone:
            raise FatalError(
                f"no answer from {', '.join(new_peers)} within {JOIN_S:.0f} s: check that `threefold serve` is running "
                "there with that --host, and with the same --secrets or --insecure. To found a new cluster, name this "
                "host in --peers, too"
            )
        # This host founds a cluster of itself and its peers.
        return Roster(this_host).merged(HostEntry(host) for host in (this_host, *peers))

    def announce(self, roster: Roster, peers: Sequence[str]) -> None:
        """Tell the peers about this new host, so that the cluster knows it even if they are removed right afterwards.

        `roster` is the list of hosts that includes this one (`roster.own`). `_rosters` sends its entries to hosts, and
        returns the answers of those that have stored them. Without entries, it only asks who is running.

        Raises:
            FatalError: none of them answers any more. A peer with a full disk answers, and stores the entry later.
        """
        others = [peer for peer in peers if peer != roster.own and peer in roster.active]
        # A peer that was silent during the join may turn out to belong to another cluster. Its profile has its cluster
        # id, and it must not get the entry then.
        profiles = self.profiles(others)
        others = [peer for peer in others if peer not in profiles or profiles[peer].cluster_id == roster.cluster_id]
        if not others:
            return
        confirmations = self._rosters(others, roster.entries)
        if confirmations:
            return
        # None has stored the entry. It is enough that one of them still runs.
        has_answered = any(peer in profiles for peer in others)
        if not has_answered and not self._rosters(others):
            raise FatalError(f"{', '.join(others)} stopped answering before this host had joined: start it again")

    def move(self, stored: Roster, this_host: str) -> Roster:
        """Return the roster with this host's old address replaced by `this_host`.

        Raises FatalError if the host still runs at the old address, because this data folder is then a copy.
        """
        # Ask whatever runs at the old address whether it is this very host.
        old_profile = self.profiles([stored.own]).get(stored.own)
        old_roster = self._rosters([stored.own]).get(stored.own)
        entry = next(entry for entry in stored.entries if entry.address == stored.own)
        is_same_cluster = old_profile is not None and stored.cluster_id in ("", old_profile.cluster_id)
        # If the entry of the old address has changed, another host has moved there.
        is_same_host = not old_roster or entry in old_roster.hosts
        if is_same_cluster and is_same_host:
            raise FatalError(
                f"{stored.own} is still running, so this data folder is a copy. To add it as a further host, "
                f"delete {FILE} in it, and start with --peers {stored.own} instead of --moved-from"
            )
        others = stored.without(stored.own).without(this_host)  # The new address may be another host's old one.
        return replace(others, own=this_host).joined()

    def remove(self, roster: Roster, name: str, *, force: bool, min_in_sync: int) -> tuple[str, Roster]:
        """Remove the host that is called `name` (host or host:port); returns its address and the new roster.

        Raises:
            FatalError: the removal was refused, or no remaining host has stored it.
        """
        roster = self.current(roster)
        host = _find_host(roster, name)
        after = roster.without(host)
        if not after.active:
            raise FatalError(f"{host} is the only host: removing it would lose the only copy")
        if host in roster.active:
            if len(after.active) < min_in_sync:
                raise FatalError(f"[storage] min_in_sync is {min_in_sync}, so without {host} all writes would fail")

            def why_not() -> str:
                reports = self._reports([host, *after.active])
                return why_needed_by(reports, host, force=force) or why_writes_stop(reports, host, min_in_sync)

            # Give the objections up to SETTLE_S to disappear. Each step returns "" if nothing speaks against the
            # removal.
            reason = self._poll(why_not, SETTLE_S, until=False)
            if not reason:
                # Store the removal at one host first. All commands choose the same one, so two concurrent removals
                # cannot both pass the checks above.
                reason = self._claim_removal(roster.active, after)
            if reason:
                raise FatalError(f"{host} was not removed: {reason}")

        # Send the new roster to the remaining hosts, of which at least one must store it, and then to the removed one.
        confirmations = self._rosters(after.active, after.entries)
        if not confirmations:
            raise FatalError(f"no remaining host has confirmed the removal of {host}: run the command again")
        self._rosters([host], after.entries)  # if it is down, it finds out when it starts again
        return host, after

    def current(self, roster: Roster) -> Roster:
        """A roster with the changes that any of its hosts knows of."""
        for shared in self._rosters(roster.active).values():
            roster = roster.merged(shared.hosts)
        return roster

    def profiles(self, hosts: Iterable[str]) -> dict[str, Profile]:
        """Fetch the profile of each host that answers, by host.

        The logging node is asked first, because it knows how certain its cluster id is. If it is down, the registry is
        asked.
        """

        def identify(host: str) -> Profile:
            with contextlib.suppress(PeerError):
                return ask(self._transport, ports_of(host).node, Identify(), Identified, timeout_s=ASK_S).profile
            return ask(self._transport, ports_of(host).registry, Identify(), Identified, timeout_s=ASK_S).profile

        return _ask_each(hosts, identify)

    def why_not_handed_over(self, roster: Roster) -> str:
        """Why a removed host must not stop yet; empty if a host that stays, and knows of that, has all its messages."""
        answers = self._rosters(roster.active, roster.entries)
        staying = [host for host, shared in answers.items() if host in roster.merged(shared.hosts).active]
        return why_needed_by(self._reports([roster.own, *staying]), roster.own)

    def wait_until_stopped(self, host: str) -> bool:
        """Wait until the logging node of a removed host no longer answers; False if it still does after LEAVE_S."""
        return not self._poll(lambda: self._reports([host]), LEAVE_S, until=False)

    def _find_peers(self, peers: Sequence[str], timeout_s: float) -> dict[str, HostsShared]:
        """The rosters of the running peers, as soon as there is one; none after the timeout."""
        if not peers:
            return {}
        log.info("looking for a running host among --peers", peers=peers, timeout_s=timeout_s)
        return self._poll(lambda: self._rosters(peers, is_strict=True), timeout_s, until=True)

    def _find_peers_with_founder(self, this_host: str, peers: Sequence[str], founder: str) -> dict[str, HostsShared]:
        """Wait for running peers when `--founder` is given, and return their rosters by address.

        The result is empty if this host is the founder and should create the cluster. That is so if all peers say that
        they wait for it, or if some do and JOIN_S has passed.

        Raises:
            FatalError: no peer answers.
        """
        # Any other host only waits for a cluster to join, and meanwhile tells the founder that it is waiting.
        if this_host != founder:
            with new_or_unreachable_cluster.waiting_for(founder, this_host):
                if answers := self._find_peers(peers, JOIN_S):
                    return answers
            raise FatalError(
                f"no answer from {', '.join(peers)} within {JOIN_S:.0f} s, and only {founder} may found the cluster: "
                "check that `threefold serve` is running there with the same --secrets, and start this host again"
            )

        log.info("asking whether --peers have a cluster, before founding one", peers=peers, timeout_s=FOUNDER_S)
        began_s = self._clock()
        while (waited_s := self._clock() - began_s) < FOUNDER_S:
            are_waiting = _ask_each(peers, partial(new_or_unreachable_cluster.is_waiting_for, founder)).values()
            if all(are_waiting):
                return {}
            if answers := self._rosters(peers, is_strict=True):
                return answers
            # Some peers are silent, but another one has no data either. Two empty hosts suggest a new cluster, and not
            # a founder that has lost its disk.
            if any(are_waiting) and waited_s >= JOIN_S:
                log.warning("founding a cluster although some peers are silent; if they have a log, it merges later")
                return {}
            self._sleep(PAUSE_S)
        raise FatalError(
            f"no answer from {', '.join(peers)} within {FOUNDER_S:.0f} s, and they may have the log: start one of "
            "them, and let this host reach its ports, also that of the metrics. To start alone with an empty log, "
            "remove --founder and THREEFOLD_FOUNDER"
        )

    def _profiles_with_id(self, hosts: Collection[str]) -> dict[str, Profile]:
        """Like `profiles`, but waits until one of them has a cluster id.

        A host's registry answers before its logging node has the id. A new host that joined without it would draw an
        id of its own, and the two would refuse each other permanently. So this also waits while the hosts are silent,
        as a registry is during a slow flush.

        Raises:
            FatalError: none of them has told an id after CLUSTER_ID_S.
        """

        def identified() -> dict[str, Profile]:
            profiles = self.profiles(hosts)
            return profiles if _most_certain_id(profiles.values()) else {}

        if not hosts:
            return {}
        if profiles := identified():
            return profiles
        log.info("waiting for the logging node of a peer to start", peers=list(hosts), timeout_s=CLUSTER_ID_S)
        if profiles := self._poll(identified, CLUSTER_ID_S, until=True):
            return profiles
        raise FatalError(
            f"no cluster id from {', '.join(hosts)} within {CLUSTER_ID_S:.0f} s: check with `threefold status` that "
            "the logging node is running there, and start this host again"
        )

    def _poll(self, check: Callable[[], T], timeout_s: float, *, until: bool) -> T:
        """Repeat a check until the truth of its result is `until`, or until the timeout; returns its last result."""
        ends_s = self._clock() + timeout_s
        while bool(result := check()) != until and self._clock() < ends_s:
            self._sleep(PAUSE_S)
        return result

    def _claim_removal(self, hosts: Sequence[str], after: Roster) -> str:
        """Store a removal at the first host that can; returns why that host refuses it, or an empty string.

        All commands ask the hosts in the same order, so of two removals at the same time only one is stored.
        """
        # With `keep`, a host refuses the change if fewer hosts would remain, as after a concurrent removal.
        request = ShareHosts(cluster=self._cluster, hosts=after.entries, keep=len(after.active))
        for host in hosts:
            try:
                ask(self._transport, ports_of(host).registry, request, HostsShared, timeout_s=ASK_S)
            except RefusedError as error:
                if error.code == Code.FORBIDDEN:
                    return f"{error.explanation}; see `threefold status`, and try again"
            except PeerError:
                continue
            else:
                break
        return ""

    def _rosters(
        self, hosts: Iterable[str], entries: tuple[HostEntry, ...] = (), *, is_strict: bool = False
    ) -> dict[str, HostsShared]:
        """Send entries to hosts, and return the rosters of those that have stored them.

        Raises:
            FatalError: `is_strict` is set, and a host refuses the request permanently.
        """
        request = ShareHosts(cluster=self._cluster, hosts=entries)

        def share(host: str) -> HostsShared:
            try:
                return ask(self._transport, ports_of(host).registry, request, HostsShared, timeout_s=ASK_S)
            except RefusedError as error:
                if is_strict and error.code == Code.INVALID:
                    raise FatalError(f"cannot join {host}: it was not started with `threefold serve`") from error
                if is_strict and error.code == Code.FORBIDDEN:
                    raise FatalError(f"cannot join {host}: {error.reason}") from error
                raise

        return _ask_each(hosts, share)

    def _reports(self, hosts: Iterable[str]) -> dict[str, Report]:
        request = Inspect()
        return _ask_each(
            hosts, lambda host: ask(self._transport, ports_of(host).node, request, Report, timeout_s=ASK_S)
        )


def _restarted_roster(
    stored: Roster,
    running: Sequence[RunningPeer],
    peers: Sequence[str],
    new_peers: Sequence[str],
    journal_id: ClusterId,
) -> Roster:
    """Return the roster of a host that restarts in its cluster: the `stored` one, merged with those of running peers.

    `peers` are the hosts in `--peers`, and `new_peers` are those of them that `stored` does not know. A new peer that
    neither answers nor is active in the merged roster is listed as *invited*, which means that it is expected to join.
    Raises FatalError if a running peer belongs to another cluster.

    `journal_id` is the cluster id in this host's journal, which is needed for that check.
    """
    roster = stored
    for peer in running:
        check_same_cluster(stored, peers, journal_id, peer)
        roster = roster.merged(peer.shared.hosts)

    answering = {peer.address for peer in running}
    silent = tuple(peer for peer in new_peers if peer not in answering and peer not in roster.active)
    if silent:
        log.warning(
            "some hosts in --peers are not in this cluster; each joins when it starts with --peers", peers=silent
        )
    return replace(roster, invited=silent)


def _most_certain_id(profiles: Iterable[Profile]) -> str:
    """The cluster id of which a host is most certain, the lowest in a tie; "" if none of them has one."""
    ranked = sorted(profiles, key=lambda profile: (-profile.certainty, profile.cluster_id))
    return next((profile.cluster_id for profile in ranked if profile.cluster_id), "")


def why_needed_by(reports: Mapping[str, Report], host: str, *, force: bool = False) -> str:
    """Return why a host cannot be removed without risking messages, or "" if another host is in sync with it.

    `reports` are those of the logging nodes that answer, by host. With `force`, it is enough that another host is
    ready.
    """
    host_report = reports.get(host)
    serving = {
        ports_of(other).node: report
        for other, report in reports.items()
        if other != host and report.state is State.READY and not report.damaged_segments
    }
    if not serving:
        return "no other host is ready with a complete copy, so it may have the only one; start another host first"
    if force or (host_report and _is_in_sync(ports_of(host).node, host_report, serving)):
        return ""
    if host_report is None:
        return (
            "it does not answer, so it may have the only copy of messages that it accepted alone. "
            "Start it and try again, or add --force if it is permanently gone; keep its data folder if there is one"
        )
    return (
        "it is not in sync with the other hosts, so it may have the only copy of some messages. "
        "Try again when `threefold status` shows it in sync, or add --force and keep its data folder"
    )


def why_writes_stop(reports: Mapping[str, Report], host: str, min_in_sync: int) -> str:
    """Return an explanation if removing a host would leave fewer than `min_in_sync` hosts in sync; otherwise ""."""
    required = min_in_sync  # The hosts may be configured differently, and the highest setting counts.
    for report in reports.values():
        if report.profile and MIN_IN_SYNC in report.profile.settings:
            required = max(required, int(report.profile.settings[MIN_IN_SYNC]))

    # The logging nodes that the leaving host counts as having a complete copy of the log.
    in_sync = reports[host].in_sync if host in reports else ()
    if len(in_sync) < required:
        return ""  # The host does not answer or writes fail already, so its removal changes nothing.
    # A host in the set may have just died, so only those that answer count.
    staying = [other for other in reports if other != host and ports_of(other).node in in_sync]
    if len(staying) >= required:
        return ""
    return (
        f"[storage] min_in_sync is {required}, and without it fewer hosts would be in sync, so all writes would fail. "
        "Start or add another host first"
    )


def _ask_each(hosts: Iterable[str], ask_one: Callable[[str], T]) -> dict[str, T]:
    """Call `ask_one` for all hosts in parallel, and return the answers by host. Hosts that fail are left out."""

    def answer_of(host: str) -> dict[str, T]:
        with contextlib.suppress(PeerError):
            return {host: ask_one(host)}
        return {}

    results = in_threads(partial(answer_of, host) for host in hosts)
    return {host: answer for result in results for host, answer in result.items()}


def _is_in_sync(node: str, report: Report, others: Mapping[str, Report]) -> bool:
    """Check whether a logging node and one of the `others` each count the other as having a complete copy.

    `report` is the state of `node`. The term numbers the versions of the set of nodes that are in sync, so with
    different terms one of the two reports is outdated.
    """
    return any(
        other.term == report.term and node in other.in_sync and address in report.in_sync
        for address, other in others.items()
    )


def _find_host(roster: Roster, name: str) -> str:
    """Return the full address of the host that the user means by `name`, such as 10.0.0.2:5000 for `10.0.0.2`.

    The active hosts are searched first, and then all in the roster, including removed ones. Raises FatalError if no
    host matches, or several.
    """

    def is_meant(address: str) -> bool:
        host, _port = hostport.split(address)
        return name in (address, host, ports_of(address).node)  # Warnings name a host by its logging node.

    matches = [address for address in roster.active if is_meant(address)]
    if not matches:
        matches = [entry.address for entry in roster.entries if is_meant(entry.address)]
    if not matches:
        raise FatalError(f"{name[:80]} is not a host of this cluster; its hosts are {', '.join(roster.active)}")
    if len(matches) > 1:
        raise FatalError(f"{name} has several hosts: name one of {', '.join(matches)}")
    return matches[0]
