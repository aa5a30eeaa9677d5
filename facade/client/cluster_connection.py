"""Runs the client of the log (`common.client`) in a facade's greenlets, and watches the nodes in the background."""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Coroutine, Iterator, Sequence
from functools import partial
from typing import Any, TypeVar, cast

from common.client.discovery import LOGGING, PING_TIMEOUT_S, PROBE_INTERVAL_S, Discovery, ReplyType
from common.client.log_client import LogClient, RetryPolicy
from common.client.read_your_writes import Session
from common.errors import PeerError, UnavailableError
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import Ping, State, Status, Tail
from common.rpc.client import Transport, ask
from common.telemetry import tracing
from facade.greenlet_scheduler import Event, Scheduler, Semaphore, SingleFlight, is_abandoned

LATE_S = 0.1  # the logging nodes are looked up again when an answer takes longer, and at this interval
EARLY_S = 0.005  # an early lookup serves only a request that needs it within this time
SESSION_PROBE_S = 0.5  # without a read for this long, a ping checks that some replica still covers the session
STATE_TIMEOUT_S = 0.5  # This is the timeout of the ping for a readiness check.
ONLY_NODE_TIMEOUT_S = 3.0  # That ping gets longer if there is no other node to ask.

T = TypeVar("T")


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine of `LogClient` or `Discovery` as an ordinary blocking call.

    These classes are written with `async`, because the messages node and the simulator run them on asyncio. A facade's
    handlers are synchronous, as Falcon's WSGI requires. So a facade gives these classes a transport and a sleep that
    never suspend the coroutine: they block the calling greenlet, while the event loop serves other requests. The
    coroutine thus runs to its end in one step. `send(None)` is Python's way to take that step, and StopIteration
    carries the result. Without this, the failover would have to be written twice.
    """
    try:
        coroutine.send(None)
    except StopIteration as ended:
        return cast("T", ended.value)
    raise RuntimeError("a coroutine in a greenlet must wait through the scheduler")


class SharedDiscovery(Discovery):
    """Requests that need addresses in the same turn of the loop share one lookup.

    Attributes:
        listed: the addresses of each service, at its last lookup that found any.
        has_suspects: set while a probe may have something to do.
    """

    def __init__(
        self,
        connection: "ClusterConnection",
        registries: Sequence[str],
        abandon: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._scheduler = connection.scheduler
        self._abandon = abandon
        self._clock = clock
        self._early: asyncio.Future[tuple[str, ...]] | None = None
        self._early_ends_s = 0.0
        self.listed: dict[str, tuple[str, ...]] = {}
        self.has_suspects = self._scheduler.event()
        self._lookups: dict[str, SingleFlight[tuple[str, ...]]] = {}
        super().__init__(connection, registries, on_suspect=self.has_suspects.set, log_level=logging.WARNING)

    def look_up_early(self) -> None:
        """Start looking up the logging nodes for a post that has just arrived, while the post is still being parsed."""
        if tracing.is_recording():  # a lookup's span is a child of its request's span, which has not begun
            return
        if self._early is None or self._early.done():
            self._early = self._scheduler.started(partial(self._look_up, LOGGING))
            self._early_ends_s = self._clock() + EARLY_S

    async def addresses(self, service: str) -> tuple[str, ...]:
        """Return a service's addresses. Requests in one `turn` (iteration) of the event loop share a lookup."""
        if self._early and service == LOGGING:  # `look_up_early` began a lookup while this post was being parsed.
            early = self._early
            self._early = None
            if self._clock() <= self._early_ends_s:
                return self._scheduler.wait(early)
        if self._scheduler.turn is None:  # Outside the event loop, there is nobody to share with.
            return self._look_up(service)
        if service not in self._lookups:
            self._lookups[service] = SingleFlight(
                self._scheduler, partial(self._look_up, service), clock=lambda: self._scheduler.turn or 0
            )
        return self._lookups[service].get(max_age=0)

    def _look_up(self, service: str) -> tuple[str, ...]:
        """Ask a registry for a service's addresses, and abandon the requests to any that are no longer listed."""
        addresses = run(super().addresses(service))
        if addresses and addresses != self.listed.get(service):  # With none listed, no other node could take over.
            for address in set(self.listed.get(service, ())) - set(addresses):
                self._abandon(address)
            self.listed[service] = addresses
        return addresses


class ClusterConnection:
    """The blocking form of a LogClient; shared by all requests of a facade. `Client` explains the arguments."""

    def __init__(
        self,
        scheduler: Scheduler,
        transport: Transport,
        registries: Sequence[str],
        policy: RetryPolicy,
        *,
        session: Session,
        abandon: Callable[[str], None],
        clock: Callable[[], float],
        shuffled: Callable[[Sequence[str]], Sequence[str]],
    ) -> None:
        self.scheduler = scheduler
        self.transport = transport
        self.object_changes = Semaphore(scheduler, 1)  # See `replicated_objects.exclusively`.
        self.discovery = SharedDiscovery(self, registries, abandon, clock)
        self.log = LogClient(
            self.discovery,
            policy,
            session,
            clock=clock,
            sleep=self._sleep,
            shuffled=shuffled,
            is_abandoned=is_abandoned,
        )
        self._session = session
        self._covered: dict[int, int] = {}  # the session at the last probe, if the only node has covered it
        self._clock = clock
        self._waiting_s: dict[object, float] = {}  # since when each request waits for its reply, the oldest first
        self._is_waiting = scheduler.event()

    def ask(self, request: Request, expect: type[ReplyType], **options: Any) -> ReplyType:
        """Send a request with failover, and block until a node replies. `LogClient.ask` describes the options."""
        asking = self.log.ask(request, expect, **options)
        if not isinstance(request, Tail):  # a long poll is never late
            self._waiting_s[asking] = self._clock()
            self._is_waiting.set()
        try:
            return run(asking)
        finally:
            self._waiting_s.pop(asking, None)

    def addresses(self, service: str) -> tuple[str, ...]:
        """The addresses of a service; none if no registry has ever answered."""
        with contextlib.suppress(UnavailableError):
            return run(self.discovery.addresses(service))
        return ()

    def listed_nodes(self) -> list[str]:
        """Return the logging nodes of the last lookup in random order, except those suspected of being down."""
        listed = self.discovery.listed.get(LOGGING)
        suspects = self.discovery.detector
        if not listed:
            return []
        return [address for address in self.log.shuffled(listed) if address not in suspects]

    def states(self, *, until_ready: bool) -> Iterator[tuple[str, str]]:
        """Ping each logging node, and yield its address and its state or error. `until_ready` stops at a ready one."""
        addresses = self.addresses(LOGGING)
        timeout_s = ONLY_NODE_TIMEOUT_S if len(addresses) == 1 else STATE_TIMEOUT_S
        for address in self.discovery.detector.suspects_last(addresses):
            try:
                state = str(run(self.discovery.call(address, Ping(), Status, timeout_s)).state)
            except PeerError as error:
                state = error.reason
            yield address, state
            if state == State.READY and until_ready:
                return

    # In the background

    def watch(self, stop: Event) -> None:
        """Run the probes until `stop` is set."""
        self.scheduler.repeat(PROBE_INTERVAL_S, self.probe_suspects, stop, needed=self.discovery.has_suspects)
        self.scheduler.repeat(PROBE_INTERVAL_S, self.probe_session, stop)
        self.scheduler.repeat(LATE_S, self._look_up_if_late, stop, needed=self._is_waiting)

    def probe_suspects(self) -> None:
        if not self.discovery.detector.suspects():
            self.discovery.has_suspects.clear()
        run(self.discovery.probe_suspects())

    def probe_session(self) -> None:
        """Check that some replica covers the session, so that a restore is noticed while no client reads.

        The session is the version vector of all that this facade has written or read. A replica *covers* it if it has
        those records, and only then answers a read. After a backup was restored, none may ever do so again. The
        session then resets itself, once replicas have been behind it for some seconds.
        """
        session = self._session
        if not session.vector or self._clock() - session.covered_s < SESSION_PROBE_S:
            return
        seen = dict(session.vector)
        nodes = self.discovery.listed.get(LOGGING, ())
        if len(nodes) == 1 and seen.keys() == self._covered.keys() and seen != self._covered:
            # No ping is needed: the only node took more writes, and a restore would have added a new key to the vector.
            self._covered = seen
            session.caught_up()
            return
        self._covered = {}
        ping = Ping(session=session.vector)  # A ready node treats it as a read, and refuses it if it is behind.
        failures = list[PeerError]()
        for address in self.discovery.detector.suspects_last(nodes):
            try:
                if ask(self.transport, address, ping, Status, timeout_s=PING_TIMEOUT_S).state is State.READY:
                    session.caught_up()
                    self._covered = seen if len(nodes) == 1 else {}
                    return
            except PeerError as error:
                failures.append(error)
        session.note_failed_round(failures)  # This is where it may reset itself.
        self.addresses(LOGGING)  # other nodes may be listed by now

    def _look_up_if_late(self) -> None:
        """If a reply is overdue, look up the nodes again. That abandons the request if its node is no longer listed."""
        if not self._waiting_s:
            self._is_waiting.clear()
            return
        oldest_s = next(iter(self._waiting_s.values()))
        if self._clock() - oldest_s > LATE_S:
            self.addresses(LOGGING)

    # The transport and the sleep of `log`: both block the greenlet

    async def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        return self.transport.call(address, request, timeout_s=timeout_s)

    async def _sleep(self, seconds: float) -> None:
        self.scheduler.sleep(seconds)
