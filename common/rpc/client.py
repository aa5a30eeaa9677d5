"""Provides the transports with which a process sends requests to other processes and receives their replies.

Facades use `PooledTransport`, which has a pool of REQ sockets for each address. Nodes use `PipelinedTransport`, which
has one DEALER socket for each address and keeps requests in order. Tools use the blocking `SingleTransport`.
"""

import asyncio
import contextlib
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import cached_property, partial
from typing import Any, Generic, Protocol, TypeVar

from common import hostport
from common.errors import FailedError, InvalidMessageError, PeerError, RefusedError, UnlistedError, UnreachableError
from common.protocol import codec, requests_and_replies
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import Code, Failure
from common.rpc.blocking_socket_pool import BlockingPool
from common.rpc.client_socket import IN_FLIGHT, Dialer
from common.rpc.dns_resolver import SYSTEM_RESOLVER, Resolver
from common.rpc.pipelined_requests import Pipeline, Watcher
from common.rpc.socket_pool import RequestPool, lane_of
from common.rpc.sockets import new_context
from common.security.curve_keyring import Keyring
from common.telemetry import request_context, tracing

PROBE_S = 0.5  # timeout for a host to accept or refuse a connection

ReplyType = TypeVar("ReplyType", bound=requests_and_replies.WireMessage)
LinkType = TypeVar("LinkType", Pipeline, RequestPool)


class Transport(Protocol):
    """Sends a request to an address and waits for the reply."""

    def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        """Send a request and return the reply, which may be a Failure.

        Raises:
            UnreachableError: the request was not sent.
            DisconnectedError, TimedOutError, FailedError: the request was sent, and there is no valid reply.
        """


class AsyncTransport(Protocol):
    """A Transport for coroutines."""

    async def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        """See Transport.call."""


class Network(AsyncTransport, Protocol):
    """What a logging node needs of the network; the simulator in tests/simulation has one, too."""

    def watch(self, address: str, watcher: Watcher) -> None:
        """Connect to an address, and call `watcher` whenever the connection is established or lost."""

    def send(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a request without a request context, and return the frame of the reply as a future.

        Requests to one address are sent in the order of the calls.

        Raises:
            UnreachableError: there is no connection; nothing was sent.
        """

    async def refuses(self, address: str) -> bool:
        """True if the host refuses a connection to the port: the process that listened there has ended."""


def ask(
    transport: Transport, address: str, request: Request, expect: type[ReplyType], *, timeout_s: float
) -> ReplyType:
    """Send a request and return the reply, which must be of type `expect`.

    Raises:
        PeerError: the attempt failed; a reply that is a Failure becomes RefusedError or FailedError.
    """
    with tracing.client_span(type(request).__name__, address):
        reply = transport.call(address, request, timeout_s=timeout_s)
    return expected(address, reply, expect)


def decoded(address: str, frame: bytes) -> Reply:
    """Decode the reply that `address` has sent. Raises FailedError if the frame is not a valid reply."""
    try:
        return codec.decode_reply(frame)
    except InvalidMessageError as error:
        raise FailedError(address, f"answered with an invalid frame: {error}") from error


def expected(address: str, reply: Reply, expect: type[ReplyType]) -> ReplyType:
    """Return the reply if it has the expected type; else raise RefusedError or FailedError."""
    if isinstance(reply, expect):
        return reply
    if not isinstance(reply, Failure):
        raise FailedError(address, f"expected the reply {expect.__name__}, got {type(reply).__name__}")
    reason = f"{reply.code}: {reply.reason}"
    if reply.code is Code.FAILED:
        raise FailedError(address, reason)
    raise RefusedError(address, reason, reply.code, reply.cause)


class LoopTransport(ABC, Generic[LinkType]):
    """A transport that keeps one link (a pool or a pipeline) to each address. It must be used in one event loop only.

    Args:
        keyring: the keys of this process and of the servers; None: neither encryption nor authentication.
        loop: the event loop of the process; None: the running asyncio loop.
        in_flight: limit on the unanswered requests to one address.
    """

    def __init__(
        self,
        keyring: Keyring | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
        *,
        in_flight: int = IN_FLIGHT,
        resolver: Resolver = SYSTEM_RESOLVER,
    ) -> None:
        self._loop = loop or asyncio.get_running_loop()
        self._dialer = Dialer(new_context(), keyring, resolver, in_flight)
        self._links: dict[str, LinkType] = {}

    async def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        return decoded(address, await self.send_when_connected(address, request, timeout_s=timeout_s))

    @abstractmethod
    def send_when_connected(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a request with the current request context, after waiting for the first connection if necessary.

        Returns the frame of the reply as a future.

        Raises:
            UnreachableError: nothing was sent.
        """

    def abandon(self, address: str) -> None:
        """Fail the unanswered requests to an address that is no longer listed; they may have been carried out."""
        if address in self._links:
            self._links[address].fail(UnlistedError(address, "it is no longer listed"))

    def close(self) -> None:
        for link in self._links.values():
            link.close()
        self._links.clear()
        self._dialer.context.term()

    def _link_to(self, address: str) -> LinkType:
        """Return the pool or pipeline for an address, replacing one that is given up or has an outdated key."""
        key, link = self._dialer.key_of(address), self._links.get(address)
        if link and (link.given_up or link.server_key != key):
            self._links.pop(address).close()
            link = None
        if link is None:
            link = self._links[address] = self._new_link(address)
        return link

    @abstractmethod
    def _new_link(self, address: str) -> LinkType: ...


class PooledTransport(LoopTransport[RequestPool]):
    """The transport of facades, export and import: a bounded pool of REQ sockets for each address."""

    def send_when_connected(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a request on the next free socket; requests may overtake each other."""
        frame = codec.encode(request, request_context.current())
        return self._link_to(address).send(frame, timeout_s, lane_of(request))

    def _new_link(self, address: str) -> RequestPool:
        return RequestPool(self._loop, self._dialer, address)


class PipelinedTransport(LoopTransport[Pipeline]):
    """The Network of nodes: one DEALER socket for each address."""

    @cached_property
    def _watchers(self) -> dict[str, Watcher]:
        return {}

    def send_when_connected(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a request behind all earlier ones to this address."""
        return self._link_to(address).send(codec.encode(request, request_context.current()), timeout_s)

    def send(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        pipeline = self._link_to(address)
        if not pipeline.up:
            raise UnreachableError(address, "no connection")
        return pipeline.send(codec.encode(request), timeout_s)

    def watch(self, address: str, watcher: Watcher) -> None:
        """Connect to an address, and call `watcher` whenever the connection comes up or goes down.

        If an earlier request has already opened the connection, the watcher is first told its current state.
        """

        def report(pipeline: Pipeline, *, up: bool) -> None:
            if pipeline.up is up:  # else the watcher has had a later change
                watcher(address, up)

        self._watchers[address] = watcher
        with contextlib.suppress(PeerError):
            if (pipeline := self._link_to(address)).up is not None:
                self._loop.call_soon(partial(report, pipeline, up=pipeline.up))

    def _report(self, address: str, up: bool) -> None:
        if watcher := self._watchers.get(address):
            watcher(address, up)

    async def refuses(self, address: str) -> bool:
        """Check whether the host actively refuses a TCP connection, which shows that the process there has ended.

        A host that cannot be resolved or does not answer within PROBE_S proves nothing, so the result is then False.
        """
        host, port = hostport.split(address)
        resolver = self._dialer.resolver
        try:
            async with asyncio.timeout(PROBE_S):
                if hostport.is_name(host):
                    lookup = resolver.refresh(host)
                    if not resolver.known(host):
                        await asyncio.wrap_future(lookup)
                    if not (known := resolver.known(host)):
                        return False
                    host = known[0]
                _, writer = await asyncio.open_connection(host, port)
        except ConnectionRefusedError:
            return True
        except (OSError, TimeoutError):
            return False
        writer.close()
        return False

    def _new_link(self, address: str) -> Pipeline:
        return Pipeline(self._loop, self._dialer, address, watch=self._report, replace=self._replace)

    def _replace(self, address: str) -> None:
        """Reconnect to a watched address whose pipeline is given up; to others, the next request does."""
        if address in self._watchers:
            with contextlib.suppress(PeerError):
                self._link_to(address)


class WaitingTransport:
    """A blocking Transport on top of a LoopTransport, for callers such as greenlets.

    Args:
        pipelines: sends the requests.
        wait: returns the result of a future or raises its error, while the loop continues with other work.
    """

    def __init__(self, pipelines: LoopTransport[Any], wait: "Callable[[asyncio.Future[bytes]], bytes]") -> None:
        self._pipelines = pipelines
        self._wait = wait

    def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        return decoded(address, self._wait(self._pipelines.send_when_connected(address, request, timeout_s=timeout_s)))


class SingleTransport:
    """The blocking Transport of tools: a bounded pool of REQ sockets for each address. Threads may share it.

    Args:
        keyring: the keys of this process and of the servers; None: neither encryption nor authentication.
    """

    def __init__(self, keyring: Keyring | None = None, *, resolver: Resolver = SYSTEM_RESOLVER) -> None:
        self._dialer = Dialer(new_context(), keyring, resolver)
        self._pools: dict[str, BlockingPool] = {}
        self._close_pools = weakref.finalize(self, _close_all, self._pools)  # also if `close` is never called

    def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        pool = self._pools.get(address) or self._pools.setdefault(address, BlockingPool(self._dialer, address))
        return decoded(address, pool.call(codec.encode(request, request_context.current()), timeout_s))

    def close(self) -> None:
        """Close all sockets; only allowed when no thread uses the transport any more."""
        self._close_pools()
        self._dialer.context.term()


def _close_all(pools: dict[str, BlockingPool]) -> None:
    for pool in list(pools.values()):
        pool.close()
