"""Gives a client read-your-writes and monotonic reads, even though its requests go to different nodes.

The client remembers what it has written or read as a *version vector*: for each *origin*, which is one life of a
logging node, the highest sequence number that it has seen. It sends that vector with each read, and a node that lacks
any of those records refuses to answer.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial

import structlog

from common.errors import PeerError, RefusedError
from common.protocol.log_message import Vector, VectorEntry
from common.protocol.requests_and_replies import Code

log = structlog.get_logger()

SESSION_ORIGINS = 256  # most incarnations that a session remembers; each start of a node makes one
RESET_AFTER_S = 10.0  # the default of `[storage] assemble_s`
RESET_SHARE = 0.85  # reset after this share of `reset_after_s`, which leaves time for the next attempt of a read
CONCURRENT_READS_S = 1.0  # A reply that came this long before the latest one may still be in use.


class Session:
    """A version vector that is shared by the requests of a process: what they saw acknowledged or read.

    If every replica stays behind the vector, a backup was restored, or an origin has died with records that only it
    had. Then the vector is reset, which is counted and logged.

    Args:
        reset_after_s: seconds within which reads are served again. Use `[storage] assemble_s`, the time for
            which a starting replica waits for replicas that may have more.
        clock: seconds from any start.

    Attributes:
        resets: how often it was reset. What was read before a reset may no longer be in the log.
        covered_s: when a replica last covered it.
        on_missing: is called with the nodes that a reply names as missing.
    """

    def __init__(self, *, reset_after_s: float = RESET_AFTER_S, clock: Callable[[], float] = time.monotonic) -> None:
        self.resets = 0
        self._reset_after_s = reset_after_s
        self._clock = clock
        self._seen: dict[int, int] = {}
        self._vector: Vector | None = ()  # None after a change: posts change it often, and only reads need it
        self._behind_since_s: float | None = None
        self.covered_s = float("-inf")
        self.on_missing: Callable[[Sequence[str]], object] = lambda _nodes: None
        self._missing_s: dict[str, float] = {}  # by node, when a reply last named it as missing

    @property
    def vector(self) -> Vector:
        """What a replica must cover before it answers a read."""
        if self._vector is None:
            self._vector = tuple(VectorEntry(*entry) for entry in self._seen.items())
        return self._vector

    def observe(self, entries: Iterable[tuple[int, int]]) -> None:
        """Remember how far a reply has shown the log, so that no later read shows less.

        Each entry is (origin, sequence number), where an origin is one run of a logging node, which numbers the records
        that it accepts. The highest number of each origin is kept. Beyond SESSION_ORIGINS, the origins that have not
        advanced for the longest time are dropped.
        """
        for origin, upto in entries:
            if origin and upto > self._seen.get(origin, 0):
                self._seen.pop(origin, None)  # Move it to the end of the dict, which is dropped last.
                # `_vector` caches `_seen` in the form that is sent. None makes the next read rebuild it.
                self._seen[origin], self._vector = upto, None
        while len(self._seen) > SESSION_ORIGINS:
            del self._seen[next(iter(self._seen))]

    def note_missing(self, nodes: Sequence[str]) -> None:
        """Note that a read may have lacked the records of these nodes."""
        self._missing_s |= dict.fromkeys(nodes, self._clock())
        self.on_missing(nodes)

    def watch_missing(self) -> Callable[[], list[str]]:
        """Return a function that names the nodes whose records any read from now on may have lacked."""
        return partial(self._missing_since, self._clock())

    def missing_lately(self) -> list[str]:
        """Return the nodes whose records the latest reads may have lacked, however long ago those were."""
        return self._missing_since(self.covered_s - CONCURRENT_READS_S)

    def _missing_since(self, since_s: float) -> list[str]:
        return sorted(node for node, named_s in self._missing_s.items() if named_s >= since_s)

    def caught_up(self) -> None:
        """Note that a replica covered the vector."""
        self._behind_since_s, self.covered_s = None, self._clock()

    def note_failed_round(self, failures: Iterable[PeerError]) -> None:
        """Note that a request has failed at every node, and reset the session if nodes stay behind it for too long.

        A node answers BEHIND if it lacks records that this client has already seen. If that lasts, the records are
        probably lost, as after restoring a backup, and reads would fail forever unless the session forgets them.
        """
        behind = [error.address for error in failures if isinstance(error, RefusedError) and error.code == Code.BEHIND]
        if not behind:
            return
        now_s = self._clock()
        if self._behind_since_s is None:
            self._behind_since_s = now_s
        if now_s - self._behind_since_s < RESET_SHARE * self._reset_after_s:
            return
        self.resets += 1
        self._behind_since_s = None
        self._seen, self._vector = {}, ()
        log.warning("session reset: no logging node has what it has seen", node=behind[0], seconds=self._reset_after_s)
