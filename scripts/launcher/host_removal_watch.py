"""Notices when this host of `threefold serve` has been removed from its cluster.

A removal normally shows in the host's roster file, its list of the cluster's hosts. But a full disk may keep that file
from being updated, so the other hosts are also asked from time to time.
"""

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from common.cluster.host_roster import Roster, RosterFile
from common.errors import FatalError
from common.protocol.roster_exchange import HostEntry
from scripts.launcher.host_membership import HostsClient

ASK_EVERY_S = 2.0  # The pause between two requests for the hosts' rosters, while the file may be outdated.
TRUSTED_S = 60.0  # The pause otherwise. It still asks, in case this host's registry, which updates the file, is down.


class RemovalWatch:
    """Reads the roster file of this host, and asks the hosts for theirs in a thread.

    Args:
        file: the roster file.
        client_of: makes a client for the cluster of a roster.
    """

    def __init__(self, file: RosterFile, client_of: Callable[[Roster], HostsClient]) -> None:
        self._file = file
        self._client_of = client_of
        self._thread = ThreadPoolExecutor(1)
        self._asking: Future[Roster] | None = None
        self._answered_s = float("-inf")
        self._has_doubt = False
        self._heard: tuple[HostEntry, ...] = ()  # the entries that the hosts had in the last round

    def doubt(self) -> None:
        """Note that the file may be outdated, so that the hosts are asked soon. A signal handler may call this."""
        self._has_doubt = True

    def roster(self) -> Roster:
        """Return the stored roster merged with the hosts' last answers, and ask them again if that is due.

        Call this regularly. It never waits for the network.
        """
        self._file.refresh()
        roster = self._file.roster
        with contextlib.suppress(FatalError):  # too many hosts, which the registry reports
            self._collect_answers()
            merged = roster.merged(self._heard)
            if merged.active:  # If all hosts were removed, the registries are about to keep one of them.
                roster = merged

        # Ask more often if a removal is suspected or known, and rarely while the file can be trusted.
        pause_s = ASK_EVERY_S if self._has_doubt or roster.is_removed else TRUSTED_S
        is_due = not self._asking and time.monotonic() >= self._answered_s + pause_s
        is_only_host = roster.active == (roster.own,)
        if is_due and not is_only_host:
            self._has_doubt = False
            self._asking = self._thread.submit(self._client_of(roster).current, roster)
        return roster

    def _collect_answers(self) -> None:
        """If the background request to the other hosts has finished, save their roster entries in `_heard`.

        `_asking` is the future of that request, or None if none is under way.
        """
        if self._asking and self._asking.done():
            asked = self._asking
            self._asking = None  # This comes first, because `result` may raise.
            self._answered_s = time.monotonic()
            self._heard = asked.result().entries

    def close(self) -> None:
        """Wait for the thread."""
        self._thread.shutdown()
