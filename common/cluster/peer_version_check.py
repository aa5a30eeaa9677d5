"""Keeps a process from working with peers whose release is older than OLDEST_PEER.

Their frames may be the same as ours, while they would answer queries and apply retention differently. So a process asks
each peer for its version before it relies on it. The transports in this module answer in place of an outdated peer with
the cause OUTDATED_PEER, which the gate above them reports. A peer that does not answer counts as recent.
Nodes do not check their clients, so they still answer outdated facades and messages nodes.
"""

import asyncio
import math
import time
from collections.abc import Callable
from typing import cast

from common.errors import Cause, PeerError
from common.protocol import codec
from common.protocol.admin import Inspect, Report
from common.protocol.codec import Reply, Request
from common.protocol.replication import Heartbeat, Join, Replicate
from common.protocol.requests_and_replies import LOG, Code, failure
from common.rpc.client import Network, Transport
from common.rpc.pipelined_requests import Watcher
from common.rpc.server import DirectHandler

OLDEST_PEER = "0.11.0"  # the previous release; processes of older ones are refused
UPGRADE_ADVICE = (
    f"upgrade through {OLDEST_PEER}, or stop all processes of the cluster and start them all with the new release"
)

# What a call to a process of an outdated release returns, and what its replicas are told.
OUTDATED = failure(Code.INVALID, f"it runs a release before {OLDEST_PEER}: {UPGRADE_ADVICE}", Cause.OUTDATED_PEER)
OUTDATED_REPLICA = failure(Code.INVALID, f"nodes of releases before {OLDEST_PEER} are refused: {UPGRADE_ADVICE}")

VERSION_S = 0.3  # timeout for the version of a peer, which delays the first request to it
OUTDATED_S = 1.0  # an outdated peer is asked again after this time, because it may have been upgraded
SILENT_S = 10.0  # and a silent one after this time, so that a hung peer delays few requests


def is_outdated(version: str) -> bool:
    """True if a version such as "0.3.0" is older than OLDEST_PEER."""
    return _major_and_minor(version) < _major_and_minor(OLDEST_PEER)


def _major_and_minor(version: str) -> tuple[float, ...]:
    """A part that is not a number counts as recent."""
    return tuple(int(part) if part.isdecimal() else math.inf for part in version.split(".")[:2])


class _PeerReleases:
    """Which addresses run an outdated release, and when to ask them again. No I/O."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.outdated: set[str] = set()
        self._clock = clock
        self._due_s: dict[str, float] = {}

    def is_due(self, address: str) -> bool:
        return self._clock() >= self._due_s.get(address, -math.inf)

    def note(self, address: str, reply: Reply | None) -> None:
        """Record whether a peer is outdated, from its reply to Inspect or None, and decide when to ask it again."""
        self.outdated.discard(address)
        if not isinstance(reply, Report):
            pause_s = SILENT_S
        elif is_outdated(reply.version):
            self.outdated.add(address)
            pause_s = OUTDATED_S
        else:
            # A recent peer is never asked again. If an outdated node takes its address, the other nodes keep that from
            # being listed.
            pause_s = math.inf
        self._due_s[address] = self._clock() + pause_s


class ReleaseCheckingTransport:
    """A Transport that sends no request about the log or about alerts to an outdated node."""

    def __init__(self, transport: Transport, clock: Callable[[], float] = time.monotonic) -> None:
        self._transport = transport
        self._peers = _PeerReleases(clock)

    def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        """Send a request, or return the failure OUTDATED in its place if the peer's release is too old for it."""
        # Registries and probes are not checked: both sides need the same arbiter, and the status names outdated peers.
        if request.SUBJECT:
            if self._peers.is_due(address):
                self._peers.note(address, self._inspect(address))
            if address in self._peers.outdated:
                return OUTDATED
        return self._transport.call(address, request, timeout_s=timeout_s)

    def _inspect(self, address: str) -> Reply | None:
        try:
            return self._transport.call(address, Inspect(), timeout_s=VERSION_S)
        except PeerError:
            return None


class ReleaseCheckingNetwork:
    """A Network that neither uses the log of an outdated node, nor replicates with one.

    Requests of replicas must keep their order. So while a peer is asked for its version, all of them wait.

    Args:
        on_outdated: called with the address of each replica whose request is refused.
    """

    def __init__(
        self, network: Network, on_outdated: Callable[[str], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._network = network
        self._on_outdated = on_outdated
        self._peers = _PeerReleases(clock)
        self._checks: dict[str, asyncio.Task[None]] = {}  # those under way, by address
        self._waiting: dict[str, list[Callable[[], None]]] = {}  # the requests that wait for each check

    def watch(self, address: str, watcher: Watcher) -> None:
        """Report the connections to a peer to `watcher`, and check the peer's version after each new one."""

        def on_connection(peer: str, is_up: bool) -> None:
            if is_up:  # it may have restarted with another release
                self._check(peer)
            watcher(peer, is_up)

        self._network.watch(address, on_connection)

    async def refuses(self, address: str) -> bool:
        return await self._network.refuses(address)

    async def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        """Send a request. One about the log first waits for the peer's version, and fails if that is outdated."""
        # Requests about alerts still go to outdated peers. Otherwise an old and a new messages node would both evaluate
        # the rules.
        if request.SUBJECT == LOG:
            if self._peers.is_due(address):
                await asyncio.wait([self._check(address)])
            if address in self._peers.outdated:
                return OUTDATED
        return await self._network.call(address, request, timeout_s=timeout_s)

    def send(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a replication request, and return a future for the encoded reply.

        A Join, with which a replica asks to replicate, first triggers a check of the peer's version if one is due.
        During that check the peer has a queue in `_waiting`, and all requests to it wait there, so that they keep their
        order.
        """
        if isinstance(request, Join) and self._peers.is_due(address):
            self._check(address)
        if address not in self._waiting:
            return self._send_unless_outdated(address, request, timeout_s)
        reply: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

        def send_now() -> None:
            """Send the queued request, and pass its outcome on to the future that the caller already has."""
            try:
                sent = self._send_unless_outdated(address, request, timeout_s)
            except PeerError as error:
                sent = asyncio.get_running_loop().create_future()
                sent.set_exception(error)
            sent.add_done_callback(lambda done: _copy_outcome(done, reply))

        self._waiting[address].append(send_now)
        return reply

    def guard_direct(self, direct: DirectHandler) -> DirectHandler:
        """Wrap the handler of replication requests so that it refuses those from outdated releases.

        A "direct" handler is a plain callback that gets a request and a function for the reply. A Join, with which a
        replica asks to replicate, triggers a check of the sender's version if one is due. Meanwhile its requests wait
        in order.
        """

        def take(request: Request, reply: Callable[[Reply], None]) -> None:
            """Handle a request now, or queue it while its sender's version is being checked."""
            address = cast("Join | Heartbeat | Replicate", request).node

            def take_now() -> None:
                if address in self._peers.outdated:
                    self._on_outdated(address)
                    reply(OUTDATED_REPLICA)
                else:
                    direct.take(request, reply)

            if isinstance(request, Join) and self._peers.is_due(address):
                self._check(address)
            if address in self._waiting:
                self._waiting[address].append(take_now)
            else:
                take_now()

        return DirectHandler(direct.kinds, take)

    def _send_unless_outdated(self, address: str, request: Request, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a request, or return a future that already has the failure OUTDATED if the peer is too old."""
        if address not in self._peers.outdated:
            return self._network.send(address, request, timeout_s=timeout_s)
        refusal: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        refusal.set_result(codec.encode(OUTDATED))
        return refusal

    def _check(self, address: str) -> "asyncio.Task[None]":
        """Ask a peer for its version, unless that is under way, and then continue the requests that have waited."""

        async def check() -> None:
            """Ask for the peer's report, record its version, and resume the queued requests in order."""
            try:
                report = await self._network.call(address, Inspect(), timeout_s=VERSION_S)
            except PeerError:
                report = None
            finally:  # even after a defect, later requests must not wait for this check
                del self._checks[address]
                waiting = self._waiting.pop(address)
            self._peers.note(address, report)
            for resume in waiting:
                resume()

        if address not in self._checks:
            self._waiting[address] = []
            self._checks[address] = asyncio.get_running_loop().create_task(check())
        return self._checks[address]


def _copy_outcome(source: "asyncio.Future[bytes]", target: "asyncio.Future[bytes]") -> None:
    """Give `target` the result, the exception or the cancellation of the finished future `source`."""
    if source.cancelled():
        target.cancel()
        return
    error = source.exception()
    if target.done():  # its caller has cancelled it
        return
    if error:
        target.set_exception(error)
    else:
        target.set_result(source.result())
