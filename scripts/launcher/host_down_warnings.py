"""Logs a warning for each host of the cluster that is down, so that an alert rule can report it.

The surviving hosts do this, because they know the roster (the list of hosts): the warnings end when a host is back or
is removed. Each host also logs its own address regularly. A collector adds the machine's name to that line, so the log
can still tell which machine a dead address belonged to.
"""

import time
from collections.abc import Callable, Collection
from concurrent.futures import Future, ThreadPoolExecutor

import structlog

from common.cluster.roster import Roster

log = structlog.get_logger()

HOST_DOWN = "a host of the cluster is down"  # Stored rules search for this text, so it must not change.
PROBE_EVERY_S = 30.0
OWN_ADDRESS_EVERY_S = 3_600.0  # It is repeated, because retention removes it.
MISSED_PROBES = 3  # A host is down after this many in a row, so a restart within a minute is not reported.


class PeerWatch:
    """Calls `probe` in a thread. That returns the other hosts of a roster that do not answer."""

    def __init__(self, probe: Callable[[Roster], Collection[str]], clock: Callable[[], float] = time.monotonic) -> None:
        self._probe = probe
        self._clock = clock
        self._thread = ThreadPoolExecutor(1)
        self._probing: Future[Collection[str]] | None = None
        self._due_s = clock() + PROBE_EVERY_S
        self._own_address_due_s = clock()
        self._missed: dict[str, int] = {}  # probes in a row, by host

    def check(self, roster: Roster) -> None:
        """Evaluate a finished probe, start the next one if it is due, and log this host's address once an hour.

        Call this regularly. It never waits for the network.
        """
        if len(roster.entries) > 1 and self._clock() >= self._own_address_due_s:
            self._own_address_due_s = self._clock() + OWN_ADDRESS_EVERY_S
            log.info("this host is in a cluster", cluster_host=roster.own)

        # Report the silent hosts of a finished probe, except those that have been removed meanwhile.
        if self._probing and self._probing.done():
            error = self._probing.exception()
            if error:  # This must not stop the host.
                log.warning("cannot probe the other hosts", reason=str(error))
            else:
                self._report([host for host in self._probing.result() if host in roster.active])
            self._probing = None

        if not self._probing and len(roster.active) > 1 and self._clock() >= self._due_s:
            self._due_s = self._clock() + PROBE_EVERY_S
            self._probing = self._thread.submit(self._probe, roster)

    def close(self) -> None:
        """Wait for the thread."""
        self._thread.shutdown()

    def _report(self, silent_hosts: Collection[str]) -> None:
        self._missed = {host: self._missed.get(host, 0) + 1 for host in silent_hosts}
        for host, probes in self._missed.items():
            if probes >= MISSED_PROBES:
                log.warning(HOST_DOWN, cluster_host=host)
