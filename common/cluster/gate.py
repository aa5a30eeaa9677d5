"""Puts the cluster id into each request, and refuses requests that have another one.

Releases before 0.3.0 have no such ids, so this is also where their processes are recognized. `releases` recognizes
the other outdated ones.
"""

import asyncio
import contextlib
import copy
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Generic, TypeVar

from msgspec import UNSET, structs

from common.cluster.identity import Mismatch, ProcessIdentity
from common.errors import Cause, ForeignError, OutdatedError, PeerError
from common.protocol.admin import Inspect, Report
from common.protocol.codec import Reply, Request
from common.protocol.identity import Identified, Identify, Profile
from common.protocol.messages import OUTDATED_REPLICA, Code, Failure, Lookup, LookupResult, Register
from common.protocol.replication import Renew
from common.rpc.client import AsyncTransport, Network, Transport, expected
from common.rpc.pipeline import Watcher
from common.rpc.server import DirectHandler, Handler

PROFILE_S = 0.3  # timeout for a profile; a registry asks for some before it answers a node, which waits for 0.5 s
COMMAND_PROFILE_S = 2.0  # The timeout for a profile in a command, which does not try again.
ATTEMPTS = 3  # A call is made at most this often, because it is repeated with an id that was just learned.
REVIEWS = 8  # limit on the reviews under way
THREADS = 16

Inner = TypeVar("Inner", bound=AsyncTransport)
RunAll = Callable[[Iterable[Callable[[], Profile | None]]], Sequence[Profile | None]]


class Gate(Generic[Inner]):
    """An AsyncTransport that calls only processes of this cluster, and guards the handlers of a server.

    A call to a process of another cluster raises ForeignError, and one to an outdated release OutdatedError.
    """

    def __init__(self, identity: ProcessIdentity, transport: Inner) -> None:
        self.identity = identity
        self._transport = transport
        self._reviews: dict[Mismatch, asyncio.Task[None]] = {}  # those under way, by their causes

    async def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        for _ in range(ATTEMPTS):
            sent = _with_id(request, self.identity.profile.cluster_id)
            reply = await self._transport.call(address, sent, timeout_s=timeout_s)
            if not isinstance(reply, Failure):
                return reply
            if reply.code is Code.FOREIGN and (review := self._review(Mismatch(reply.cluster_id or "", address))):
                await asyncio.wait([review], timeout=timeout_s)
            if not _should_repeat(self.identity, sent, reply):
                break
        return _unless_foreign(self.identity, address, reply)

    async def profiles(self, addresses: Iterable[str]) -> list[Profile]:
        """The profiles of the addresses that answer."""
        request = Identify(profile=self.identity.profile)

        async def ask(address: str) -> Profile | None:
            with contextlib.suppress(PeerError):
                return _profile_in(await self._transport.call(address, request, timeout_s=PROFILE_S), address)
            return None

        return [profile for profile in await asyncio.gather(*map(ask, addresses)) if profile]

    async def configured_nodes(self, registries: Iterable[str]) -> tuple[str, ...]:
        """The logging nodes in the configuration of the first registry that answers, of any cluster; else none."""
        for registry in registries:
            with contextlib.suppress(PeerError):
                reply = await self._transport.call(
                    registry, Lookup(name="configured-logging-service"), timeout_s=PROFILE_S
                )
                return expected(registry, reply, LookupResult).values
        return ()

    def guard(self, handler: Handler) -> Handler:
        """A handler that answers Identify, and passes on the requests of this cluster and those without an id."""

        async def examine(request: Request) -> Reply:
            """The slow path: for Identify, for Inspect, and for a request with another cluster id."""
            if isinstance(request, Identify):
                if request.profile:
                    self.identity.introduced(request.profile)
                return Identified(profile=self.identity.report())
            if self._is_foreign(request):
                # The id of this process may be the outdated one. A review asks other processes, and may change it.
                review = self._review(_mismatch_of(request))
                if review:
                    await asyncio.wait([review])
            if self._is_foreign(request):
                return self.identity.refusal(_mismatch_of(request))
            reply = await handler(request)
            if isinstance(reply, Report):  # the status compares the profiles of all processes
                profile = structs.replace(self.identity.report(), token_digest=self.identity.token_digest())
                return structs.replace(reply, profile=profile)
            return reply

        def guarded(request: Request) -> Awaitable[Reply]:
            """Not a coroutine, so that an ordinary request goes straight to the handler."""
            # Only a release before 0.3.0 sends no id. A registry still grants it these leases: as the one arbiter, it
            # keeps the releases from forming two in-sync sets.
            if request.cluster_id is UNSET and isinstance(request, Register | Renew):
                self.identity.note_outdated(request.node if isinstance(request, Renew) else request.address)
            is_special = isinstance(request, Identify | Inspect) or self._is_foreign(request)
            return examine(request) if is_special else handler(request)

        return guarded

    def guard_direct(self, direct: DirectHandler) -> DirectHandler:
        """Like `guard`, for the requests of replicas. They must keep their order, so no refusal waits for a review.

        A replica without an id is outdated. The code INVALID keeps it from founding an in-sync set of its own.
        """

        def take(request: Request, reply: Callable[[Reply], None]) -> None:
            if request.cluster_id is UNSET:
                self.identity.note_outdated(_mismatch_of(request).address)
                reply(OUTDATED_REPLICA)
            elif self._is_foreign(request):
                self._review(_mismatch_of(request))
                reply(self.identity.refusal(_mismatch_of(request)))
            else:
                direct.take(request, reply)

        return DirectHandler(direct.kinds, take)

    def _is_foreign(self, request: Request) -> bool:
        return request.cluster_id is not UNSET and request.cluster_id != self.identity.profile.cluster_id

    def _review(self, mismatch: Mismatch) -> "asyncio.Task[None] | None":
        """Ask the sources whether the id of another process is the right one, unless that was just done."""

        async def review(sources: Sequence[str]) -> None:
            try:
                self.identity.reviewed(mismatch, await self.profiles(sources))
            finally:
                del self._reviews[mismatch]

        is_due = mismatch not in self._reviews and self.identity.should_review(mismatch)
        if is_due and len(self._reviews) < REVIEWS and (sources := self.identity.sources(mismatch.address)):
            self._reviews[mismatch] = asyncio.get_running_loop().create_task(review(sources))
        return self._reviews.get(mismatch)


class NetworkGate(Gate[Network]):
    """The Gate of a logging node, which is a Network. The caller of `send` gets refusals as replies."""

    def watch(self, address: str, watcher: Watcher) -> None:
        self._transport.watch(address, watcher)

    async def refuses(self, address: str) -> bool:
        return await self._transport.refuses(address)

    def send(self, address: str, request: Request, *, timeout_s: float) -> "asyncio.Future[bytes]":
        return self._transport.send(address, _with_id(request, self.identity.profile.cluster_id), timeout_s=timeout_s)


def in_threads(calls: Iterable[Callable[[], Any]]) -> list[Any]:
    """Run some calls at the same time, and return their results."""
    with ThreadPoolExecutor(THREADS) as threads:
        return [result.result() for result in [threads.submit(call) for call in calls]]


class BlockingGate:
    """A Transport that calls only processes of this cluster; a call to any other one raises ForeignError.

    Args:
        run_all: runs calls of `transport` at the same time.
        profile_s: timeout for a profile.
    """

    def __init__(
        self,
        identity: ProcessIdentity,
        transport: Transport,
        run_all: RunAll = in_threads,
        profile_s: float = COMMAND_PROFILE_S,
    ) -> None:
        self.identity = identity
        self._transport = transport
        self._run_all = run_all
        self._profile_s = profile_s

    def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        for _ in range(ATTEMPTS):
            sent = _with_id(request, self.identity.profile.cluster_id)
            reply = self._transport.call(address, sent, timeout_s=timeout_s)
            if not isinstance(reply, Failure):
                return reply
            mismatch = Mismatch(reply.cluster_id or "", address)
            if reply.code is Code.FOREIGN and self.identity.should_review(mismatch):
                self.identity.reviewed(mismatch, self.profiles(self.identity.sources(address)))
            if not _should_repeat(self.identity, sent, reply):
                break
        return _unless_foreign(self.identity, address, reply)

    def profiles(self, addresses: Iterable[str]) -> list[Profile]:
        """The profiles of the addresses that answer."""

        def ask(address: str) -> Profile | None:
            with contextlib.suppress(PeerError):
                return _profile_in(self._transport.call(address, Identify(), timeout_s=self._profile_s), address)
            return None

        return [profile for profile in self._run_all(partial(ask, address) for address in addresses) if profile]


def _with_id(request: Request, cluster_id: str) -> Request:
    """A copy of a request with an id. Unlike `replace`, this does not validate a batch again."""
    request = copy.copy(request)
    structs.force_setattr(request, "cluster_id", cluster_id)
    return request


def _should_repeat(identity: ProcessIdentity, sent: Request, refusal: Failure) -> bool:
    """True if a request was refused only for its id, and would be sent with another one now."""
    return refusal.code is Code.FOREIGN and sent.cluster_id != identity.profile.cluster_id


def _unless_foreign(identity: ProcessIdentity, address: str, reply: Reply) -> Reply:
    match reply:
        case Failure(cause=Cause.OUTDATED_PEER):
            identity.note_outdated(address)
            raise OutdatedError(address, reply.reason)
        case Failure(code=Code.FOREIGN):
            raise ForeignError(address, reply.reason)
    return reply


def _profile_in(reply: Reply, address: str) -> Profile | None:
    """The profile in a reply, under the address at which its process was reached; None for a refusal."""
    return structs.replace(reply.profile, address=address) if isinstance(reply, Identified) else None


def _mismatch_of(request: Request) -> Mismatch:
    """The id in a request, and its sender if that is a logging node."""
    return Mismatch(request.cluster_id or "", getattr(request, "node", ""))
