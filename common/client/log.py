"""The client of the log: sends a request to any node of a service, and fails over to the next one.

`LogClient.ask` is the only loop that sends a request again. In each round it asks a registry for the addresses, and
tries them in random order, each with a timeout. It is a coroutine that waits only through the functions it is given, so
the same code runs in a facade's greenlets, in the messages node and in the simulator.

Slow is no failure. The timeout of an attempt exists to leave a hung node for a healthy one, so it does not apply to the
only node. A slow node answers PENDING in time, and the deadline begins again whenever that reply reports progress.
"""

import asyncio
import itertools
import math
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Generic

import structlog
from msgspec import Struct, field, structs

from common import ids
from common.backoff import Backoff
from common.client.discovery import LOGGING, Discovery, ReplyType
from common.client.progress import Progress
from common.client.quarantine import Quarantine
from common.client.session import Session
from common.errors import (
    AttemptUnknownError,
    Cause,
    CostlyQueryError,
    DisconnectedError,
    FailedError,
    NotErasableError,
    PeerError,
    RefusedError,
    TimedOutError,
    UnavailableError,
    UnlistedError,
    UnreachableError,
)
from common.protocol.codec import Request
from common.protocol.content import Message
from common.protocol.messages import PENDING_S, Append, Code, Page, Read, Tail
from common.protocol.search import TOO_COSTLY
from common.telemetry import logs
from common.telemetry.metrics import Timing
from common.topics import Topics

log = structlog.get_logger()

BACKOFF = Backoff(0.05, 0.4)  # after each round in which every address failed
RESUME_S = 1.5 * PENDING_S  # a request is not resumed in less time: a timeout would make its node a suspect
FRESH_S = 10.0  # a third of the time for which nodes recognise the retry of a fresh id
AHEAD_S = ids.AHEAD_MS // 1_000  # nodes refuse a message that is further ahead of their clocks
REFUSAL_S = 10.0  # an AHEAD refusal is remembered this long, so that load balancers notice it


class RetryPolicy(Struct, frozen=True):
    """How one request is retried.

    Attributes:
        attempt_timeout_s: seconds for one attempt at one address.
        deadline_s: seconds for all attempts together, from the start or from the last progress of a node.
        rounds: how often each address is tried at most.
        is_sticky: the node that answered last is tried first, before any lookup.
        stalled_s: a node that has answered PENDING without progress for this long has failed, and the next is tried.
        is_optional: the caller can do without the answer, so even the only node gets just `attempt_timeout_s`.
        lookup_age_s: until an attempt fails, the addresses may come from a lookup that began up to this long ago.
    """

    attempt_timeout_s: float
    deadline_s: float
    rounds: int = 1_000  # practically no limit: the pauses allow about 30 in 10 s
    is_sticky: bool = False
    stalled_s: float = math.inf
    is_optional: bool = False
    lookup_age_s: float = 0.0

    def pauses(self) -> Iterator[float]:
        """The seconds to wait before each round."""
        return itertools.islice(itertools.chain([0.0], BACKOFF.pauses()), self.rounds)


class AheadError(UnavailableError):
    """Raised when all listed `nodes` refuse a request, because a message is too far ahead of their clocks."""

    def __init__(self, service: str, nodes: Sequence[str]) -> None:
        super().__init__(service, f"a message is over {AHEAD_S} s ahead of the clocks of {', '.join(nodes)}")
        self.nodes = nodes


class _Exchange(Struct, Generic[ReplyType]):
    """What the attempts of one request share.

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
    died: list[str] = field(default_factory=list)


def in_random_order(addresses: Sequence[str]) -> Sequence[str]:
    return sorted(addresses, key=lambda _: random.random())  # faster than random.sample


def loop_time() -> float:
    return asyncio.get_running_loop().time()


class LogClient:
    """Sends requests to services by name; shared by all requests of a process.

    Args:
        discovery: finds the addresses, and sends to them.
        policy: for requests that bring none.
        session: what this client has seen. Without one it is a proxy, which sends each request as it is.
        clock, sleep: seconds from any start, and a wait for some seconds.
        shuffled: returns addresses in random order.
        new_ticket: returns a random number that names a request, so that it can be resumed.
        is_abandoned: True if nobody waits for the current request any more. A search is then not sent again.
    """

    def __init__(
        self,
        discovery: Discovery,
        policy: RetryPolicy,
        session: Session | None,
        *,
        clock: Callable[[], float] = loop_time,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        shuffled: Callable[[Sequence[str]], Sequence[str]] = in_random_order,
        new_ticket: Callable[[], int] = lambda: random.getrandbits(63),
        is_abandoned: Callable[[], bool] = lambda: False,
    ) -> None:
        self.shuffled = shuffled
        self._discovery = discovery
        self._policy = policy
        self._session = session
        self._clock, self._sleep = clock, sleep
        self._new_ticket = new_ticket
        self._is_abandoned = is_abandoned
        self._quarantine = Quarantine(clock)
        self._last_nodes: dict[str, str] = {}  # by service: the node that answered the last attempt
        self._looked_up_s: dict[str, float] = {}  # by service: when the last lookup began, if it found addresses
        self._refused_ends_s: dict[str, float] = {}  # by node: until when it is the last to be asked to store messages

    async def ask(
        self,
        request: Request,
        expect: type[ReplyType],
        *,
        service: str = LOGGING,
        policy: RetryPolicy | None = None,
        first: str = "",
        failures: list[PeerError] | None = None,
        timing: Timing | None = None,
        progress: Progress | None = None,
        waited_s: float = 0.0,
        must_end: Callable[[], bool] = lambda: False,
    ) -> ReplyType:
        """The first good reply from any node of a service.

        Args:
            request: gets the session and a ticket, if it has these fields.
            expect: the type of the reply.
            service: the name of the service at the registries.
            policy: instead of this client's.
            first: an address that is tried before the others, if it is listed.
            failures: a list to which failed attempts are appended, about 10 per second.
            timing: records the durations of this request.
            progress: is told when a node reports progress, and when the request succeeds.
            waited_s: the part of the deadline that the request has already spent in a queue.
            must_end: returns True if the caller no longer wants to wait for a slow node.

        Raises:
            AheadError: all nodes refused the request in one round, because a message is ahead of their clocks.
            CostlyQueryError, NotErasableError: a node has refused the request, as any other would.
            UnavailableError: no node gave a good reply or made progress before the deadline, or see `Quarantine`.
        """
        policy = policy or self._policy
        if failures is None:
            failures = []
        # With a ticket, a node that is asked again resumes its work. A proxy leaves the ticket to the real client.
        if self._session and getattr(request, "ticket", None) == 0:
            request = structs.replace(request, ticket=self._new_ticket())
        began_s = self._clock()
        exchange = _Exchange(
            service,
            request,
            expect,
            policy,
            began_s=began_s,
            ends_s=began_s + policy.deadline_s - waited_s,
            timeout_s=policy.attempt_timeout_s,
            first=first,
            failures=failures,
            timing=timing or Timing(),
            progress=progress,
            must_end=must_end,
        )
        # Each round tries every node once. The policy says how many rounds there are, and the pause before each.
        for pause_s in policy.pauses():
            if pause_s:
                if not self._may_continue(exchange, pause_s):
                    break
                await self._sleep(pause_s)
            earlier_failures = len(failures)
            # A sticky client stays with the node that answered last, without a lookup, until that node fails.
            last_node = self._last_nodes.get(service) if policy.is_sticky else None
            if last_node and (reply := await self._attempt(last_node, exchange)):
                return reply
            for address in await self._candidates(exchange):
                if not self._may_continue(exchange):
                    raise _unavailable(exchange)
                if address != last_node and (reply := await self._attempt(address, exchange)):
                    return reply
            self._end_round(exchange, failures[earlier_failures:])
        raise _unavailable(exchange)

    async def messages(self, message_ids: Sequence[str], topics: Topics) -> list[Message]:
        """The messages with these ids, without those that were removed; raises UnavailableError."""
        messages: list[Message] = []
        for message_id in message_ids:
            after, before = ids.around(message_id)
            request = Read(after=after, before=before, limit=1, topics=topics)
            messages += (await self.ask(request, Page)).entries
        return messages

    def _end_round(self, exchange: _Exchange[ReplyType], failures: Sequence[PeerError]) -> None:
        """Draw the conclusions from a round in which every address has failed. Raises as `ask`."""
        _raise_if_all_refuse(exchange, failures)
        if self._session:
            self._session.note_failed_round(failures)
        if failures and all(isinstance(error, TimedOutError) for error in failures):
            exchange.timeout_s *= 2  # there is no healthy node to leave for, so they are rather slow than hung

    def _may_continue(self, exchange: _Exchange[ReplyType], needs_s: float = 0.0) -> bool:
        has_time = exchange.ends_s - self._clock() > needs_s
        return has_time and not (exchange.failures and self._is_unwanted(exchange.request))

    def _is_unwanted(self, request: Request) -> bool:
        """True for a read whose result nobody waits for any more. A node cancels what nobody resumes."""
        return hasattr(request, "search") and self._is_abandoned()

    async def _candidates(self, exchange: _Exchange[ReplyType]) -> Sequence[str]:
        """The addresses in the order in which they are tried: `first`, and last those that are likely to fail."""
        order = self.shuffled(self._recent_addresses(exchange) or await self._look_up(exchange))
        if self._refused_ends_s and isinstance(exchange.request, Append):
            now_s = self._clock()
            order = sorted(order, key=lambda address: self._refused_ends_s.get(address, 0.0) > now_s)
        if exchange.first:
            order = sorted(order, key=lambda address: address != exchange.first)
        return self._discovery.detector.suspects_last(order)

    def _recent_addresses(self, exchange: _Exchange[ReplyType]) -> Sequence[str]:
        """The addresses of an earlier lookup, if the policy allows them; else none."""
        age_s = self._clock() - self._looked_up_s.get(exchange.service, -math.inf)
        if age_s >= exchange.policy.lookup_age_s:
            return ()
        return self._discovery.last_addresses(exchange.service)

    async def _look_up(self, exchange: _Exchange[ReplyType]) -> Sequence[str]:
        now_s = self._clock()
        began_s = exchange.timing.clock()
        try:
            addresses = await self._discovery.addresses(exchange.service)
        finally:
            exchange.timing.add("registry", exchange.timing.clock() - began_s)
        self._looked_up_s[exchange.service] = now_s if addresses else -math.inf
        return addresses

    async def _attempt(self, address: str, exchange: _Exchange[ReplyType]) -> ReplyType | None:
        """Try one node, and update the statistics and the session. Returns None if the next node should be tried."""
        request = exchange.request
        timing = exchange.timing
        session = self._session
        discovery = self._discovery
        if refusal := self._quarantine.refusal(request):
            raise UnavailableError(exchange.service, refusal)
        if session and hasattr(request, "session"):  # set for each attempt, because it may have been reset
            request = structs.replace(request, session=session.vector)
        began_s = timing.clock()
        try:
            reply = await self._call_while_pending(address, request, exchange)
        except PeerError as error:
            exchange.failures.append(error)
            self._last_nodes.pop(exchange.service, None)
            self._looked_up_s.pop(exchange.service, None)  # the node may no longer be listed
            discovery.statistics.record(address, timing.clock() - began_s, error.kind)
            if isinstance(error, RefusedError) and error.code == Code.AHEAD:
                # The node's clock is behind the ids, so for a while it is the last one to be asked to store messages.
                self._refused_ends_s[address] = self._clock() + REFUSAL_S
            if logs.shows_failure("node", address, error.kind):
                log.log(
                    discovery.log_level,
                    "trying the next node",
                    service=exchange.service,
                    node=address,
                    reason=error.reason,
                )
            return None
        finally:
            took_s = timing.clock() - began_s
            timing.add("node", took_s)
        self._last_nodes[exchange.service] = address
        if exchange.progress:
            exchange.progress.note()
        if not isinstance(request, Tail):  # the wait of a long poll is not latency
            discovery.statistics.record(address, took_s)
        timing.add("store", getattr(reply, "took_ms", 0.0) / 1_000)
        if session:  # it remembers what this reply has shown, so that no later read shows less
            if hasattr(request, "session"):
                session.caught_up()
            session.observe(getattr(reply, "vector", ()))
        return reply

    async def _call_while_pending(self, address: str, request: Request, exchange: _Exchange[ReplyType]) -> ReplyType:
        """Ask one node, and again at once while it answers PENDING. Raises PeerError, or as `ask`."""
        has_begun = False
        progress_s = self._clock()
        while True:
            request = self._fresh_unless_late(request, exchange)
            try:
                return await self._discovery.call(address, request, exchange.expect, self._timeout_s(address, exchange))
            except PeerError as error:
                failure = error
            _raise_if_final(failure)
            if not (isinstance(failure, RefusedError) and failure.code == Code.PENDING):
                raise self._interrupted(failure, exchange) if has_begun else failure
            has_begun = True
            exchange.first = address  # it keeps its work for a while, even if this attempt fails
            if failure.cause == Cause.PROGRESS:
                progress_s = self._clock()
                self._renew_deadline(exchange)
            elif self._clock() - progress_s > exchange.policy.stalled_s:
                raise self._interrupted(failure, exchange)
            is_over = exchange.ends_s - self._clock() < RESUME_S and failure.cause != Cause.PROGRESS
            if is_over or exchange.must_end() or self._is_unwanted(request):
                exchange.failures.append(self._interrupted(failure, exchange))
                raise UnavailableError(exchange.service, failure.reason) from failure  # others would take as long

    def _timeout_s(self, address: str, exchange: _Exchange[ReplyType]) -> float:
        left_s = exchange.ends_s - self._clock()
        if self._discovery.is_only_address(exchange.service, address) and not exchange.policy.is_optional:
            return left_s
        return min(exchange.timeout_s, left_s)

    def _fresh_unless_late(self, request: Request, exchange: _Exchange[ReplyType]) -> Request:
        """Stop calling the ids of an Append fresh after FRESH_S.

        Nodes look for a fresh id only among recent arrivals, and an earlier attempt may be older than those by now.
        """
        is_late = self._clock() - exchange.began_s > FRESH_S
        if is_late and isinstance(request, Append) and request.fresh:
            return structs.replace(request, fresh=False)
        return request

    def _renew_deadline(self, exchange: _Exchange[ReplyType]) -> None:
        exchange.ends_s = self._clock() + exchange.policy.deadline_s
        if exchange.progress:
            exchange.progress.note()

    def _interrupted(self, error: PeerError, exchange: _Exchange[ReplyType]) -> PeerError:
        """The failure of an attempt whose node has begun the work."""
        if isinstance(error, DisconnectedError | UnreachableError) and not isinstance(error, UnlistedError):
            exchange.died.append(error.address)
            self._quarantine.note_deaths(exchange.request, exchange.died)
        if isinstance(exchange.request, Append) and not isinstance(error, AttemptUnknownError):
            return FailedError(error.address, error.reason)  # the messages may be stored
        return error


def _raise_if_final(error: PeerError) -> None:
    """End a request that one node has refused as any other would."""
    if not isinstance(error, RefusedError):
        return
    if error.cause == Cause.COSTLY_SEARCH:
        raise CostlyQueryError(TOO_COSTLY) from error
    if error.cause == Cause.NOT_ERASABLE:
        raise NotErasableError(error.explanation) from error


def _raise_if_all_refuse(exchange: _Exchange[ReplyType], failures: Sequence[PeerError]) -> None:
    """End a request that each reachable node has refused in one round, for a reason that a retry cannot change."""
    codes = {getattr(error, "code", None) for error in failures if not isinstance(error, UnreachableError)}
    if codes == {Code.AHEAD}:
        raise AheadError(exchange.service, [error.address for error in failures])
    if codes == {Code.INVALID} and not isinstance(exchange.request, Append):  # so the nodes are older than we are
        reason = f"finish the upgrade, a process of an earlier version runs ({failures[-1]})"
        raise UnavailableError(exchange.service, reason)


def _unavailable(exchange: _Exchange[ReplyType]) -> UnavailableError:
    """The deadline may cut the last attempt short, so a node's own explanation says more than a timeout."""
    for kind in (FailedError, RefusedError, PeerError):
        if causes := [error for error in exchange.failures if isinstance(error, kind)]:
            return UnavailableError(exchange.service, str(causes[-1]))
    return UnavailableError(exchange.service, "no registry lists one")
