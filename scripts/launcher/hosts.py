"""Adds this host to a cluster of `threefold serve`, and removes a host from it."""

import contextlib
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

import structlog

from common import hostport
from common.errors import FatalError, PeerError, RefusedError
from common.protocol.admin import Inspect, Report
from common.protocol.hosts import HostEntry, HostsShared, ShareHosts
from common.protocol.messages import WIRE, Code, State
from common.roster import Roster, ports_of
from common.rpc.client import Transport, ask

log = structlog.get_logger()

ASK_S = 2.0  # timeout of a request to another host
PAUSE_S = 0.25  # between two attempts
FOUND_S = 2.0  # how long a host that can start without its peers looks for them first
JOIN_S = 60.0  # how long a new host waits for any of its peers
SETTLE_S = 5.0  # how long a removal waits for hosts that are out of sync; a fenced one is back within seconds
LEAVE_S = 120.0  # how long it waits for the removed host to stop
THREADS = 16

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

    def enter(self, own: str, peers: Sequence[str], stored: Roster | None) -> Roster:
        """The roster with which this host starts.

        A host without a `stored` roster joins the cluster of any peer that answers. If none does and `peers` names
        the host itself, it founds a cluster of these peers; if the peers were only slow, the rosters merge later.

        Raises:
            FatalError: no peer answers a new host, or a peer belongs to another cluster.
        """
        known = {own, *(entry.address for entry in stored.entries)} if stored else {own}
        others = [peer for peer in peers if peer not in known]
        can_start = stored is not None or own in peers or not peers
        answers = self._first_rosters(others, FOUND_S if can_start else JOIN_S) if others else {}
        roster = stored or Roster(own)
        for peer, entries in answers.items():
            if roster.entries and not roster.overlaps(entries):
                if stored:
                    raise FatalError(
                        f"{peer} belongs to another cluster than this data folder: to join it, use a new folder"
                    )
                raise FatalError(f"{peer} belongs to another cluster than {next(iter(answers))}: check --peers")
            roster = roster.merged(entries)
        if stored:
            if silent := [peer for peer in others if peer not in answers and peer not in roster.active]:
                log.warning("some peers are not in this cluster; each joins when it starts with --peers", peers=silent)
            return roster
        if answers:
            return roster.joined()
        if not can_start:
            raise FatalError(
                f"no answer from {', '.join(others)} within {JOIN_S:.0f} s: check that `threefold serve` runs there "
                "with that --host and the same --secrets. To found a new cluster, name this host in --peers, too"
            )
        return roster.merged(HostEntry(host) for host in (own, *peers))

    def remove(self, roster: Roster, name: str, *, force: bool, min_in_sync: int) -> tuple[str, Roster]:
        """Remove the host that is called `name` (host or host:port); returns its address and the new roster.

        Raises:
            FatalError: the removal was refused, or no remaining host has stored it.
        """
        for entries in self._rosters(roster.active).values():
            roster = roster.merged(entries)
        host = _named(roster, name)
        after = roster.without(host)
        if not after.active:
            raise FatalError(f"{host} is the only host: removing it would lose the only copy")
        if host in roster.active:
            if len(after.active) < min_in_sync:
                raise FatalError(f"[storage] min_in_sync is {min_in_sync}, so without {host} all writes would fail")
            if reason := self._settled(lambda: self.why_needed(host, after.active, force=force), SETTLE_S):
                raise FatalError(f"{host} was not removed: {reason}")
        if not self._rosters(after.active, after.entries):
            raise FatalError(f"no remaining host has confirmed the removal of {host}: run the command again")
        self._rosters([host], after.entries)  # if it is down, it finds out when it starts again
        return host, after

    def wait_until_stopped(self, host: str) -> bool:
        """Wait until the logging node of a removed host no longer answers; False if it still does after LEAVE_S."""
        return not self._settled(lambda: "it runs" if self._reports([host]) else "", LEAVE_S)

    def why_needed(self, host: str, others: Sequence[str], *, force: bool = False) -> str:
        """Ask a host and the others for their state, and apply `why_needed_by`."""
        return why_needed_by(self._reports([host, *others]), host, force=force)

    def _settled(self, why_not: Callable[[], str], timeout_s: float) -> str:
        """Repeat a check until it returns no reason, or until the timeout; returns its last result."""
        ends_s = self._clock() + timeout_s
        while (reason := why_not()) and self._clock() < ends_s:
            self._sleep(PAUSE_S)
        return reason

    def _first_rosters(self, peers: Sequence[str], timeout_s: float) -> dict[str, Sequence[HostEntry]]:
        """The rosters of the peers that answer, as soon as any does; none after the timeout."""
        log.info("looking for a running peer", peers=peers, timeout_s=timeout_s)
        ends_s = self._clock() + timeout_s
        while not (answers := self._rosters(peers, is_strict=True)) and self._clock() < ends_s:
            self._sleep(PAUSE_S)
        return answers

    def _rosters(
        self, hosts: Iterable[str], entries: tuple[HostEntry, ...] = (), *, is_strict: bool = False
    ) -> dict[str, Sequence[HostEntry]]:
        """Send entries to hosts, and return the rosters of those that have stored them.

        Raises:
            FatalError: `is_strict` is set, and a host refuses the request for good.
        """
        request = ShareHosts(cluster=self._cluster, hosts=entries)

        def share(host: str) -> Sequence[HostEntry]:
            try:
                return ask(self._transport, ports_of(host).registry, request, HostsShared, timeout_s=ASK_S).hosts
            except RefusedError as error:
                if is_strict and error.code == Code.INVALID:
                    raise FatalError(f"cannot join {host}: it was not started with `threefold serve`") from error
                if is_strict and error.code == Code.FORBIDDEN:
                    raise FatalError(f"cannot join {host}: {error.reason}") from error
                raise

        return _ask_each(hosts, share)

    def _reports(self, hosts: Iterable[str]) -> dict[str, Report]:
        request = Inspect(wire=WIRE)
        return _ask_each(
            hosts, lambda host: ask(self._transport, ports_of(host).node, request, Report, timeout_s=ASK_S)
        )


def why_needed_by(reports: Mapping[str, Report], host: str, *, force: bool = False) -> str:
    """Why a host may have messages that none of the others has; empty if one of them is in sync with it.

    `reports` are those of the logging nodes that answer, by host. With `force` it is enough that another one serves.
    """
    own = reports.get(host)
    serving = {
        ports_of(other).node: report
        for other, report in reports.items()
        if other != host and report.state is State.READY and not report.damaged_segments
    }
    if not serving:
        return "no other host is ready with a complete copy, so it may have the only one; start another host first"
    if force or (own and _is_in_sync(ports_of(host).node, own, serving)):
        return ""
    if own is None:
        return (
            "it does not answer, so it may have the only copy of messages that it accepted alone. "
            "Start it and try again, or add --force if it is gone for good"
        )
    return (
        "it is not in sync with the other hosts, so it may have the only copy of some messages. "
        "Try again when `threefold status` shows it in sync, or add --force"
    )


def _ask_each(hosts: Iterable[str], ask_one: Callable[[str], T]) -> dict[str, T]:
    """The answers of the hosts that give one; all are asked at the same time."""
    answers = {}
    with ThreadPoolExecutor(THREADS) as threads:
        for host, answer in [(host, threads.submit(ask_one, host)) for host in hosts]:
            with contextlib.suppress(PeerError):
                answers[host] = answer.result()
    return answers


def _is_in_sync(node: str, report: Report, others: Mapping[str, Report]) -> bool:
    """True if a node and one of the others list each other in the same in-sync set."""
    return any(
        other.term == report.term and node in other.in_sync and address in report.in_sync
        for address, other in others.items()
    )


def _named(roster: Roster, name: str) -> str:
    """The address of the host that a name means; raises FatalError if there is none, or several."""
    for addresses in (roster.active, [entry.address for entry in roster.entries]):
        matches = [address for address in addresses if name in (address, hostport.split(address)[0])]
        if len(matches) > 1:
            raise FatalError(f"{name} has several hosts: name one of {', '.join(matches)}")
        if matches:
            return matches[0]
    raise FatalError(f"{name[:80]} is not a host of this cluster; its hosts are {', '.join(roster.active)}")
