"""Sends the same request to many processes at once, for the cluster's status, and collects their replies.

Each *round* waits only briefly. So that a busy process is not shown as down, its previous reply stands in for a late
one for a while, flagged as *stale*.
"""

import asyncio
import contextlib
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Generic, NamedTuple, TypeVar

from common.errors import DisconnectedError, ForeignError, PeerError, UnreachableError
from common.protocol.codec import Request
from common.protocol.requests_and_replies import WireMessage
from common.rpc.client import ask
from facade.client.client import Client

ReplyType = TypeVar("ReplyType", bound=WireMessage)


class TimedReply(NamedTuple, Generic[ReplyType]):
    """The reply of a process, the milliseconds until it arrived, and the clock of this facade when it did.

    `is_stale` is True for an earlier reply that stands in for a late one.
    """

    reply: ReplyType
    round_trip_ms: float
    arrived_ms: int
    is_stale: bool = False


@dataclass(slots=True)
class _Process(Generic[ReplyType]):
    """What is known about the process at one address.

    Attributes:
        last: its last reply, possibly from an earlier round.
        request: the latest request to it, which may stay open beyond its round.
        silent_since_s: when the oldest request without a reply was sent; None if it has replied or is unreachable.
        foreign: its refusal of the last request, if it belongs to another cluster or runs an outdated release.
    """

    last: TimedReply[ReplyType] | None = None
    request: "asyncio.Future[None] | None" = None
    silent_since_s: float | None = None
    foreign: ForeignError | None = None

    @property
    def has_replied(self) -> bool:
        """True if `last` is the reply to the latest request."""
        return self.last is not None and self.silent_since_s is None


class Inquiry(Generic[ReplyType]):
    """Sends one request to a set of processes in repeated rounds, and remembers the last reply of each.

    Args:
        client: has the transport and the scheduler.
        request, expect: the request, and the type of its reply.
        answer_s: how long a round waits for the replies.
        silence_s: the timeout of a request, and how long the last reply of a process stands in for a late one.
        clock: a monotonic clock, in seconds.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        client: Client,
        request: Request,
        expect: type[ReplyType],
        *,
        answer_s: float,
        silence_s: float,
        clock: Callable[[], float],
        now_ms: Callable[[], int],
    ) -> None:
        self._client = client
        self._request = request
        self._expect = expect
        self._answer_s = answer_s
        self.silence_s = silence_s
        self._clock = clock
        self._now_ms = now_ms
        self._processes: dict[str, _Process[ReplyType]] = {}

    def replies(
        self, addresses: Iterable[str], *, listed: Container[str] = (), one_suffices: bool = False
    ) -> dict[str, TimedReply[ReplyType]]:
        """Run one round: ask each address, wait up to `answer_s`, and return the replies by address.

        A process that does not reply in time is left out, unless it is in `listed`, the processes that are expected to
        be alive. A listed process counts as merely late until it proves unreachable or has been silent for `silence_s`.
        For a late process, its previous reply is returned, flagged as stale.

        If a late process has no previous reply, the round waits beyond `answer_s` for its first one. With
        `one_suffices`, that extra wait is skipped once any process has replied in this round.
        """
        scheduler = self._client.scheduler
        # Addresses that are not asked any more are forgotten.
        processes = {address: self._processes.get(address) or _Process() for address in addresses}
        self._processes = processes
        requests = {address: self._send(address, process) for address, process in processes.items()}
        if requests:
            with contextlib.suppress(TimeoutError):
                scheduler.wait(asyncio.gather(*requests.values()), self._answer_s)

        # A listed process that has never replied has no earlier reply to stand in, so wait until its request ends.
        for address, process in processes.items():
            if one_suffices and any(other.has_replied for other in processes.values()):
                break
            if address in listed and not process.last and self._may_be_late(process):
                scheduler.wait(requests[address])

        # Collect the fresh replies, and let the previous one stand in for a listed process that is merely late.
        replies = {}
        for address, process in processes.items():
            if not process.last:
                continue
            if process.has_replied:
                replies[address] = process.last
            elif address in listed and self._may_be_late(process):
                replies[address] = process.last._replace(is_stale=True)
        return replies

    def recent_replies(self, max_age_s: float) -> dict[str, ReplyType]:
        """The last reply of each process that has replied within this time, even if that was too late for its round."""
        oldest_ms = self._now_ms() - 1_000 * max_age_s
        lasts = {address: process.last for address, process in self._processes.items() if process.last}
        return {address: last.reply for address, last in lasts.items() if last.arrived_ms >= oldest_ms}

    def foreign(self) -> dict[str, ForeignError]:
        """The addresses of other clusters and of outdated releases, each with its refusal of the last round."""
        return {address: process.foreign for address, process in self._processes.items() if process.foreign}

    def _may_be_late(self, process: _Process[ReplyType]) -> bool:
        """True if the process owes a reply, but has not been silent long enough to count as down."""
        return process.silent_since_s is not None and self._clock() - process.silent_since_s < self.silence_s

    def _send(self, address: str, process: _Process[ReplyType]) -> "asyncio.Future[None]":
        """Start a request, unless the last one is still open; return the open one."""
        if process.request is None or process.request.done():
            if process.silent_since_s is None:
                process.silent_since_s = self._clock()
            process.request = self._client.scheduler.started(partial(self._ask, address, process))
        return process.request

    def _ask(self, address: str, process: _Process[ReplyType]) -> None:
        """Send the request to one process, and record its reply or its failure in `process`."""
        began_s = self._clock()
        try:
            reply = ask(self._client.transport, address, self._request, self._expect, timeout_s=self.silence_s)
        except PeerError as error:
            # A ForeignError means that the process belongs to another cluster. The status shows that as the reason.
            process.foreign = error if isinstance(error, ForeignError) else None
            if isinstance(error, UnreachableError | DisconnectedError):
                # The next reply may come from a new process, so nothing of the old one is kept.
                process.last = None
                process.silent_since_s = None
        else:
            round_trip_ms = round(1_000 * (self._clock() - began_s), 2)
            process.last = TimedReply(reply, round_trip_ms, self._now_ms())
            process.silent_since_s = None
            process.foreign = None
