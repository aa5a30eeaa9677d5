"""Adds the cluster id to each outgoing request, and refuses incoming requests from other clusters.

A *gate* wraps a transport and a server's handlers. A request with a different id is *foreign*. The id of this process
may be the outdated one, so a mismatch first triggers a *review*: the process asks the processes that it trusts, its
*sources*, for their *profiles*, which have their ids, and may adopt a new id from them.
"""

import asyncio
import contextlib
import copy
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Generic, TypeVar

from msgspec import UNSET, structs

from common.cluster.process_cluster_id import Mismatch, ProcessIdentity
from common.errors import Cause, ForeignError, OutdatedError, PeerError
from common.protocol.admin import Inspect, Report
from common.protocol.cluster_identity import Identified, Identify, Profile
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import Code, Failure, Lookup, LookupResult
from common.rpc.client import AsyncTransport, Network, Transport, expected
from common.rpc.pipelined_requests import Watcher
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
        """Send a request with this process's cluster id, and return the reply.

        A receiver with a different id answers FOREIGN. Our id may be the outdated one, so we *review* it: we ask the
        processes that we trust for theirs. If that changes our id, the request is sent again. Otherwise this raises
        ForeignError.
        """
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
        """Ask all addresses for their profiles at once, and return the profiles of those that answer."""
        request = Identify(profile=self.identity.profile)

        async def ask(address: str) -> Profile | None:
            with contextlib.suppress(PeerError):
                return _profile_in(await self._transport.call(address, request, timeout_s=PROFILE_S), address)
            return None

        return [profile for profile in await asyncio.gather(*map(ask, addresses)) if profile]

    async def configured_nodes(self, registries: Iterable[str]) -> tuple[str, ...]:
        """Return the logging nodes that are configured at the first registry that answers, or () if none does.

        The request has no cluster id, so a registry of any cluster answers it.
        """
        for registry in registries:
            with contextlib.suppress(PeerError):
                reply = await self._transport.call(
                    registry, Lookup(name="configured-logging-service"), timeout_s=PROFILE_S
                )
                return expected(registry, reply, LookupResult).values
        return ()

    def guard(self, handler: Handler) -> Handler:
        """Wrap a server's handler so that it refuses the requests of other clusters, and tells its own identity.

        A *profile* describes a process, including its cluster id. Identify exchanges profiles with the sender, and the
        reply to Inspect, a status report, gets ours added. Requests without a cluster id, as from health probes, are
        passed on.
        """

        async def examine(request: Request) -> Reply:
            """Handle the rare requests: Identify, Inspect, and those with a different cluster id."""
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
                profile = structs.replace(
                    self.identity.report(),
                    token_digest=self.identity.token_digest(),
                    values=self.identity.setting_values(),
                )
                return structs.replace(reply, profile=profile)
            return reply

        def guarded(request: Request) -> Awaitable[Reply]:
            """Route a request. This is not a coroutine, so that an ordinary request goes straight to the handler."""
            is_special = isinstance(request, Identify | Inspect) or self._is_foreign(request)
            return examine(request) if is_special else handler(request)

        return guarded

    def guard_direct(self, direct: DirectHandler) -> DirectHandler:
        """Wrap the handler of replication requests so that it refuses those of other clusters.

        A different id starts a *review*, which asks other processes whether our own id is outdated. These requests must
        keep their order, so the refusal does not wait for that. A replica must send an id. One that does not is refused
        with the code INVALID, which keeps it from starting to replicate on its own.
        """

        def take(request: Request, reply: Callable[[Reply], None]) -> None:
            """Refuse a request that has no cluster id or a different one, and pass any other on."""
            if request.cluster_id is UNSET:
                reply(Failure(code=Code.INVALID, reason="a replica must send the id of its cluster"))
            elif self._is_foreign(request):
                self._review(_mismatch_of(request))
                reply(self.identity.refusal(_mismatch_of(request)))
            else:
                direct.take(request, reply)

        return DirectHandler(direct.kinds, take)

    def _is_foreign(self, request: Request) -> bool:
        return request.cluster_id is not UNSET and request.cluster_id != self.identity.profile.cluster_id

    def _review(self, mismatch: Mismatch) -> "asyncio.Task[None] | None":
        """Start a review of our cluster id after meeting a different one. Return its task, or the one already running.

        A review asks the processes that we trust (`sources`) for their ids, and may adopt a new one from them. Return
        None if this mismatch was just reviewed, too many reviews are running, or there is nobody to ask.
        """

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
        """Send a request with this process's cluster id, and return the reply.

        A receiver with a different id answers FOREIGN. Our id may be the outdated one, so we *review* it: we ask the
        processes that we trust (`sources`) for theirs. If that changes our id, the request is sent again. Otherwise
        this raises ForeignError.
        """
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
        """Ask all addresses for their profiles at once, and return the profiles of those that answer."""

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
    """Return the reply, but raise if it shows that the peer belongs to another cluster or runs an outdated release."""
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
