"""Holds the state of one request while `LogClient` retries it: its deadline, failed attempts and final error."""

from collections.abc import Callable, Sequence
from typing import Generic

from msgspec import Struct, field

from common import ids
from common.client.discovery import ReplyType
from common.client.progress_deadlines import Progress
from common.client.retry_policy import RetryPolicy
from common.errors import (
    Cause,
    FailedError,
    NotUpgradedError,
    PeerError,
    RefusedError,
    UnavailableError,
    UnreachableError,
)
from common.protocol.codec import Request
from common.protocol.requests_and_replies import Append, Code
from common.telemetry.metrics import Timing

AHEAD_S = ids.AHEAD_MS // 1_000  # nodes refuse a message that is further ahead of their clocks


class AheadError(UnavailableError):
    """Raised when all listed `nodes` refuse a request, because a message is too far ahead of their clocks."""

    def __init__(self, service: str, nodes: Sequence[str]) -> None:
        super().__init__(service, f"a message is over {AHEAD_S} s ahead of the clocks of {', '.join(nodes)}")
        self.nodes = nodes


class RequestExchange(Struct, Generic[ReplyType]):
    """What the attempts of one request share. `LogClient` and its `ask` explain the attributes that are not listed.

    Attributes:
        began_s, ends_s: when the request began, and its present deadline.
        timeout_s: of the next attempt.
        first: the address that is tried first.
        died: the nodes that have died while they worked on the request.
    """

    service: str
    request: Request
    expect: type[ReplyType]
    policy: RetryPolicy
    began_s: float
    ends_s: float
    timeout_s: float
    first: str
    failures: list[PeerError]
    timing: Timing
    progress: Progress | None
    must_end: Callable[[], bool]
    clock: Callable[[], float]
    is_abandoned: Callable[[], bool]
    died: list[str] = field(default_factory=list)

    def left_s(self) -> float:
        """The seconds until the deadline."""
        return self.ends_s - self.clock()

    def may_continue(self, needs_s: float = 0.0) -> bool:
        """Check whether another attempt is worthwhile: the deadline is over `needs_s` away, and somebody still waits.

        The first attempt is made even if nobody waits for the result.
        """
        if self.left_s() <= needs_s:
            return False
        is_first_attempt = not self.failures
        return is_first_attempt or not self.is_unwanted()

    def is_unwanted(self) -> bool:
        """Check whether this is a read whose caller has gone away. Once it is no longer resent, the node cancels it."""
        is_read = hasattr(self.request, "search")  # The requests that read messages are those with a search.
        return is_read and self.is_abandoned()

    def renew_deadline(self) -> None:
        """Begin the deadline again, because a node has reported progress."""
        self.ends_s = self.clock() + self.policy.deadline_s
        if self.progress:
            self.progress.note()  # The requests that queue behind this one then do not count as stalled either.

    def raise_if_all_refuse(self, failures: Sequence[PeerError]) -> None:
        """Raise if all reachable nodes have refused the request for the same reason, and no retry would change it.

        `failures` has the errors of one round, in which each node was tried once.
        """
        reached = [error for error in failures if not isinstance(error, UnreachableError)]
        codes = {getattr(error, "code", None) for error in reached}

        full = [error for error in reached if isinstance(error, RefusedError) and error.cause == Cause.DISK_FULL]
        if full and len(full) == len(reached):
            raise UnavailableError(self.service, f"{full[-1].address}: {full[-1].explanation}")

        # AHEAD means that a message's id lies in the future of the node's clock.
        if codes == {Code.AHEAD}:
            raise AheadError(self.service, [error.address for error in failures])
        # If no node understands a request that we built ourselves, the nodes run an older release. An Append is exempt,
        # because its messages may really be invalid.
        if codes == {Code.INVALID} and not isinstance(self.request, Append):
            reason = f"finish the upgrade, a process of an earlier version runs ({failures[-1]})"
            raise NotUpgradedError(self.service, reason)

    def unavailable(self) -> UnavailableError:
        """Build the error for a request that has failed at every node, from the most informative failure.

        The deadline may cut the last attempt short, so a node's own explanation is preferred to a timeout.
        """
        # The types go from the most informative to PeerError, which covers all. Of one type, the latest failure is
        # used.
        for error_type in (FailedError, RefusedError, PeerError):
            if causes := [error for error in self.failures if isinstance(error, error_type)]:
                return UnavailableError(self.service, str(causes[-1]))
        return UnavailableError(self.service, "no registry lists one")  # There are no failures, so no node was tried.
