"""The client of the log: sends a request to any node of a service, and fails over to the next one.

`LogClient.ask` asks a registry for the addresses, and tries them in random order. If a node fails or does not answer
within the timeout, it tries the next one. It is a coroutine that waits only through the functions it is given, so the
same code runs in a facade's greenlets, in the messages node and in the simulator.

Beside this file, `retry_policy` has the time limits, `request_state` the state of a request, and
`waiting_for_slow_nodes` the wait for a node that is only slow.
"""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable, Sequence

import structlog
from msgspec import structs

from common import ids
from common.client.discovery import LOGGING, Discovery, ReplyType
from common.client.progress_deadlines import Progress
from common.client.query_quarantine import Quarantine
from common.client.read_your_writes import Session
from common.client.request_state import AHEAD_S, AheadError, RequestExchange
from common.client.retry_policy import RetryPolicy
from common.client.waiting_for_slow_nodes import send_while_pending
from common.errors import PeerError, RefusedError, TimedOutError, UnavailableError
from common.protocol.codec import Request
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Code, Page, Read, Tail
from common.telemetry import logs
from common.telemetry.metrics import Timing
from common.topics import Topics

__all__ = ["AHEAD_S", "AheadError", "LogClient", "RetryPolicy"]

log = structlog.get_logger()

REFUSAL_S = 10.0  # an AHEAD refusal is remembered this long, so that load balancers notice it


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
        """Send a request to the nodes of a service, one after the other, and return the first good reply.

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
        failures = [] if failures is None else failures
        # With a ticket, a node that is asked again resumes its work. A proxy leaves the ticket to the real client.
        if self._session and getattr(request, "ticket", None) == 0:
            request = structs.replace(request, ticket=self._new_ticket())
        began_s = self._clock()
        exchange = RequestExchange(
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
            clock=self._clock,
            is_abandoned=self._is_abandoned,
        )
        # Each round tries every node once. The policy says how many rounds there are, and the pause before each.
        for pause_s in policy.pauses():
            if pause_s:
                if not exchange.may_continue(pause_s):
                    break
                await self._sleep(pause_s)
            earlier_failures = len(failures)
            # A sticky client stays with the node that answered last, without a lookup, until that node fails.
            last_node = self._last_nodes.get(service) if policy.is_sticky else None
            if last_node and (reply := await self._attempt(last_node, exchange)):
                return reply
            addresses = await self._look_up(exchange)
            for address in self._in_order(addresses, exchange):
                if not exchange.may_continue():
                    raise exchange.unavailable()
                if address == last_node:  # It has just failed.
                    continue
                if reply := await self._attempt(address, exchange):
                    return reply
            self._end_round(exchange, failures[earlier_failures:])
        raise exchange.unavailable()

    async def _look_up(self, exchange: RequestExchange[ReplyType]) -> Sequence[str]:
        """Ask a registry for the addresses of the service, unless the policy allows those of a recent lookup."""
        service = exchange.service
        now_s = self._clock()
        is_recent = now_s - self._looked_up_s.get(service, -math.inf) < exchange.policy.lookup_age_s
        if is_recent and (addresses := self._discovery.last_addresses(service)):
            return addresses
        began_s = exchange.timing.clock()
        try:
            addresses = await self._discovery.addresses(service)
        finally:
            exchange.timing.add("registry", exchange.timing.clock() - began_s)
        self._looked_up_s[service] = now_s if addresses else -math.inf
        return addresses

    def _in_order(self, addresses: Sequence[str], exchange: RequestExchange[ReplyType]) -> Sequence[str]:
        """Return the addresses in the order in which to try them, which is random apart from three rules.

        An Append tries last the nodes that have recently refused a message as ahead of their clocks. `exchange.first`,
        if set, goes to the front. Nodes that are suspected to be down go to the very end. Each rule overrides those
        before it.
        """
        order = self.shuffled(addresses)
        # Each sort moves the addresses whose key is True to the end, and otherwise keeps the order.
        # `_refused_ends_s` has the time until which each node's refusal is held against it.
        if self._refused_ends_s and isinstance(exchange.request, Append):
            now_s = self._clock()
            order = sorted(order, key=lambda address: self._refused_ends_s.get(address, 0.0) > now_s)
        if exchange.first:
            order = sorted(order, key=lambda address: address != exchange.first)
        return self._discovery.detector.suspects_last(order)

    async def _attempt(self, address: str, exchange: RequestExchange[ReplyType]) -> ReplyType | None:
        """Try one node, and update the statistics and the session. Returns None if the next node should be tried."""
        request = exchange.request
        timing = exchange.timing
        session = self._session
        if refusal := self._quarantine.refusal(request):
            raise UnavailableError(exchange.service, refusal)
        if session and hasattr(request, "session"):  # set for each attempt, because it may have been reset
            request = structs.replace(request, session=session.vector)
        began_s = timing.clock()
        try:
            reply = await send_while_pending(self._send, address, request, exchange, self._quarantine)
        except PeerError as error:
            self._discovery.statistics.record(address, timing.clock() - began_s, error.kind)
            self._note_failure(address, error, exchange)
            return None
        finally:
            took_s = timing.clock() - began_s
            timing.add("node", took_s)
        self._last_nodes[exchange.service] = address
        if exchange.progress:
            exchange.progress.note()
        if not isinstance(request, Tail):  # the wait of a long poll is not latency
            self._discovery.statistics.record(address, took_s)
        timing.add("store", getattr(reply, "took_ms", 0.0) / 1_000)
        if session:  # it remembers what this reply has shown, so that no later read shows less
            if hasattr(request, "session"):
                session.caught_up()
            session.observe(getattr(reply, "vector", ()))
            if missing_nodes := getattr(reply, "missing_nodes", ()):
                session.note_missing(missing_nodes)
        return reply

    def _send(self, address: str, request: Request, exchange: RequestExchange[ReplyType]) -> Awaitable[ReplyType]:
        """Send the request once, and poll for the reply until the timeout; raises PeerError."""
        timeout_s = exchange.left_s()
        # An attempt has a shorter timeout if the request is optional, or if another node could replace a hung one.
        if exchange.policy.is_optional or not self._discovery.is_only_address(exchange.service, address):
            timeout_s = min(timeout_s, exchange.timeout_s)
        return self._discovery.call(address, request, exchange.expect, timeout_s)

    def _note_failure(self, address: str, error: PeerError, exchange: RequestExchange[ReplyType]) -> None:
        """Remember and log a failed attempt, before the next node is tried."""
        service = exchange.service
        exchange.failures.append(error)
        # Forget which node answered last, and when the service's nodes were looked up.
        self._last_nodes.pop(service, None)
        self._looked_up_s.pop(service, None)  # the node may no longer be listed
        if isinstance(error, RefusedError) and error.code == Code.AHEAD:
            # The node's clock is behind the ids, so for a while it is the last one to be asked to store messages.
            self._refused_ends_s[address] = self._clock() + REFUSAL_S
        if logs.should_log_failure("node", address, error.kind):
            level = self._discovery.log_level
            log.log(level, "trying the next node", service=service, node=address, reason=error.reason)

    def _end_round(self, exchange: RequestExchange[ReplyType], failures: Sequence[PeerError]) -> None:
        """After all addresses have failed once, give up if retries are useless, or else prepare the next round."""
        exchange.raise_if_all_refuse(failures)
        if self._session:
            self._session.note_failed_round(failures)
        if failures and all(isinstance(error, TimedOutError) for error in failures):
            exchange.timeout_s *= 2  # If all nodes time out, they are more likely slow than hung.

    def missing_nodes(self) -> tuple[str, ...]:
        """Return the nodes without which the log may have been incomplete in this client's latest reads."""
        return tuple(self._session.missing_lately()) if self._session else ()

    async def messages(self, message_ids: Sequence[str], topics: Topics) -> list[Message]:
        """Fetch the messages with these ids, skipping those that were removed. Raises UnavailableError."""
        messages: list[Message] = []
        for message_id in message_ids:
            after, before = ids.around(message_id)
            request = Read(after=after, before=before, limit=1, topics=topics)
            messages += (await self.ask(request, Page)).entries
        return messages
