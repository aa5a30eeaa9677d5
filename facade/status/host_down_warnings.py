"""Logs a warning for each host that the status shows as down, so that an alert rule can report it.

The surviving hosts do this, because they know the roster (the list of hosts): the warnings end when a host is back or
is removed. Each host also logs its own address regularly. A collector adds the machine's name to that line, so the log
can still tell which machine a dead address belonged to.

A host that is cut off logs the same about the healthy ones. So each line also lists the hosts of its own side, by which
`nodes/alerts/split_evidence.py` later tells who was right.
"""

import math
import time
from collections.abc import Callable, Collection

import structlog

from common.cluster.host_roster import Roster
from common.protocol.status_diagnosis import DOWN_HOST_FIELD, HOST_DOWN, SIDE_FIELD

log = structlog.get_logger()

DOWN_S = 75.0  # A host is reported after this time, so a restart within a minute is not.
REPEAT_S = 30.0
OWN_ADDRESS_EVERY_S = 3_600.0  # It is repeated, because retention removes it.


class PeerWatch:
    """Remembers when the next line about each host is due."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._own_address_due_s = clock()
        self._warning_due_s: dict[str, float] = {}  # by the address of each host that is down
        self._last_silent_s: dict[str, float] = {}  # by address
        self._has_logged_side = False  # since hosts began to be down

    def check(self, roster: Roster, silent: Collection[str]) -> None:
        """Log a warning for each other host that has been down for DOWN_S, and repeat it every REPEAT_S.

        `roster` lists the cluster's hosts, and `silent` has the addresses of those that do not answer. Call this
        regularly. It also writes the two informational lines: this host's own address, and the hosts that it reaches.
        """
        now_s = self._clock()
        is_clustered = len(roster.entries) > 1
        if is_clustered and now_s >= self._own_address_due_s:
            self._own_address_due_s = now_s + OWN_ADDRESS_EVERY_S
            log.info("this host is in a cluster", cluster_host=roster.own)

        # A host that has just gone down gets its first warning after DOWN_S. One that is back loses its due time.
        down = [host for host in roster.active if host in silent and host != roster.own]
        self._warning_due_s = {host: self._warning_due_s.get(host, now_s + DOWN_S) for host in down}

        reachable = self._track_reachable_hosts(roster, silent, now_s)
        side = {SIDE_FIELD: ",".join(reachable)}

        # Log the side once, shortly before the first warning. If the split ends when only the other side has warned,
        # this line is the only evidence that this host was not down.
        is_warning_near = any(due_s - now_s <= REPEAT_S for due_s in self._warning_due_s.values())
        if is_warning_near and not self._has_logged_side:
            log.info("this host serves without some of the others", **side)
        self._has_logged_side = is_warning_near

        for host in down:
            if now_s >= self._warning_due_s[host]:
                self._warning_due_s[host] = now_s + REPEAT_S
                log.warning(HOST_DOWN, **{DOWN_HOST_FIELD: host}, **side)

    def _track_reachable_hosts(self, roster: Roster, silent: Collection[str], now_s: float) -> list[str]:
        """Record which hosts are silent now, and return those that have not been silent in the last REPEAT_S.

        During a network split, these are the hosts on this host's side. The delay is needed because, at the end of a
        split, the hosts of the other side return one by one.
        """
        self._last_silent_s = {
            host: now_s if host in silent else self._last_silent_s.get(host, -math.inf) for host in roster.active
        }
        return [host for host in roster.active if now_s - self._last_silent_s[host] >= REPEAT_S]
