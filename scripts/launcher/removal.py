"""Notices that this host of `threefold serve` was removed, even if its disk cannot store that."""

import contextlib
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from common.errors import FatalError
from common.protocol.hosts import HostEntry
from common.roster import Roster, RosterFile
from scripts.launcher.hosts import HostsClient

ASK_EVERY_S = 2.0  # pause between two rounds in which the hosts are asked for their rosters


class RemovalWatch:
    """Reads the roster file of this host, and asks the hosts for theirs in a thread.

    Args:
        file: the roster file.
        client_of: makes a client for the cluster of a roster.
    """

    def __init__(self, file: RosterFile, client_of: Callable[[Roster], HostsClient]) -> None:
        self._file, self._client_of = file, client_of
        self._thread = ThreadPoolExecutor(1)
        self._asking: Future[Roster] | None = None
        self._next_s = 0.0
        self._heard: tuple[HostEntry, ...] = ()

    def roster(self) -> Roster:
        """The roster with all changes that are known; call this regularly. It never waits for the network."""
        self._file.refresh()
        roster = self._file.roster
        with contextlib.suppress(FatalError):  # too many hosts, which the registry reports
            if self._asking and self._asking.done():
                asked, self._asking, self._next_s = self._asking, None, time.monotonic() + ASK_EVERY_S
                self._heard = asked.result().entries
            if (merged := roster.merged(self._heard)).active:  # else the registries are about to keep a host
                roster = merged
        if not self._asking and time.monotonic() >= self._next_s and roster.active != (roster.own,):
            self._asking = self._thread.submit(self._client_of(roster).current, roster)
        return roster

    def close(self) -> None:
        """Wait for the thread."""
        self._thread.shutdown()
