"""Talks to the registries for a process: keeps its address registered, and asks for changes of the in-sync set.

A registry lists an address for as long as its *lease* is renewed. The *in-sync set* has the logging nodes that must
store each message. There may be several registries. The first one that answers decides about a change of the set, and
the node then *publishes* the new set to the others.
"""

import asyncio
from collections.abc import Callable, Sequence

import structlog
from msgspec import structs

from common.errors import PeerError, UnreachableError
from common.protocol.replication import Identity, InSyncSet, RegistryRequest, Renew, Renewed, Standing
from common.protocol.requests_and_replies import (
    LEASE_S,
    RENEWAL_S,
    Deregister,
    Register,
)
from common.rpc.client import AsyncTransport

log = structlog.get_logger()

ANSWER_S = 0.5  # timeout of any request to one registry; then the next registry is asked
PUBLISH_PAUSE_S = 0.05  # The time between two attempts to send a new in-sync set to one registry.
PUBLISH_S = LEASE_S  # limit for all attempts; after it the leases that the registry granted have lapsed


class Registration:
    """Renews the lease of one address at each registry. Logging nodes use InSyncRegistries instead.

    Args:
        registries: host:port of each registry.
        name: the service that is offered at the address.
        address: host:port of this process.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        transport: AsyncTransport,
        registries: Sequence[str],
        *,
        name: str,
        address: str,
    ) -> None:
        self._loop = loop
        self._transport = transport
        self._registries = tuple(registries)
        self._name = name
        self._address = address
        self._timer: asyncio.TimerHandle | None = None
        self._sending: list[asyncio.Task[None]] = []

    def use_registries(self, registries: Sequence[str]) -> None:
        """Register at these registries from the next renewal on."""
        self._registries = tuple(registries)

    def renew(self) -> None:
        """Renew the lease at each registry now, and again every RENEWAL_S."""
        self._send_to_all(Register(name=self._name, address=self._address))
        self._timer = self._loop.call_later(RENEWAL_S, self.renew)

    def deregister(self) -> "list[asyncio.Task[None]]":
        """Stop renewing and give up the lease. Returns the pending requests; each is done within ANSWER_S."""
        if self._timer:
            self._timer.cancel()
        for renewal in self._sending:
            renewal.cancel()
        self._send_to_all(Deregister(name=self._name, address=self._address))
        return self._sending

    def _send_to_all(self, request: Register | Deregister) -> None:
        self._sending = [self._loop.create_task(self._send(registry, request)) for registry in self._registries]

    async def _send(self, registry: str, request: Register | Deregister) -> None:
        try:
            await self._transport.call(registry, request, timeout_s=ANSWER_S)
        except PeerError as error:  # the next renewal follows after RENEWAL_S
            log.debug("registry does not answer", registry=registry, reason=error.reason)


class InSyncRegistries:
    """Sends the requests of one replica to the registries: the first one that answers, in their order, decides.

    Args:
        addresses: host:port of each registry, in the configured order.
        renewal: makes a renewal with an in-sync set that this replica is about to adopt.
        answer_s: timeout for the answer of one registry.
    """

    def __init__(
        self,
        transport: AsyncTransport,
        addresses: Sequence[str],
        renewal: Callable[[InSyncSet], Renew],
        answer_s: float,
    ) -> None:
        self._transport = transport
        self._addresses = tuple(addresses)
        self._may_disagree = False  # the replicas may have different lists of registries
        self._renewal = renewal
        self._answer_s = answer_s
        self._renewing_s: list[float] = []  # when each renewal in flight was sent
        self._renewed_s = float("-inf")
        self._start_ids: dict[str, int] = {}  # the start id in the last answer of each registry
        self._answered_s: dict[str, float] = {}  # when each registry answered last
        self._failing: set[str] = set()  # registries that did not answer the last request

    def use_registries(self, addresses: Sequence[str]) -> None:
        """Ask these registries from the next request on.

        Other replicas may still use another list, in which another registry decides. So a registry that was dropped
        gets new sets for one more lease, and from now on the answers to a published set are passed on, too.
        """
        self._addresses = tuple(addresses)
        self._may_disagree = True

    @property
    def renewed_s(self) -> float:
        """When the last renewal that a registry may have received was sent, in event loop time."""
        return max([self._renewed_s, *self._renewing_s])

    async def ask(self, request: RegistryRequest) -> tuple[Renewed | None, list[Renewed]]:
        """Send a lease renewal to all registries, or any other request to one after the other until one decides it.

        The other requests change the in-sync set, the nodes that must store each message.

        It returns the deciding answer, or None if no registry answered, and the answers of the other registries. After
        a change of the set, the latter are returned only if the replicas may have different lists of registries.
        """
        if isinstance(request, Renew):
            return await self._renew_all(request)
        starting: Renewed | None = None
        for address in self._addresses:
            reply, _ = await self._ask(address, request)
            if reply is None:
                continue
            # A registry that has just started decides nothing, so its answer counts only if no other one comes.
            if reply.standing is Standing.STARTING:
                starting = starting or reply
                continue

            # This registry has decided. Tell the others the new set before this replica acts on it. Skip any that has
            # been silent for a whole lease: it lists none of its old members any more, and restarts if it resumes.
            lease_began_s = asyncio.get_running_loop().time() - LEASE_S
            others = [
                other
                for other in dict.fromkeys((*self._addresses, *self._answered_s))
                if other != address and self._answered_s.get(other, float("inf")) > lease_began_s
            ]
            answers = []

            # Term 0 means that no in-sync set has been formed yet, so there is nothing to publish.
            if others and reply.in_sync.term > 0:
                answers = await self._publish(others, reply.in_sync)
            return reply, (answers if self._may_disagree else [])
        return starting, []

    async def _renew_all(self, request: Renew) -> tuple[Renewed | None, list[Renewed]]:
        answers = await asyncio.gather(*(self._renew(address, request) for address in self._addresses))
        replies = [reply for reply, _ in answers if reply is not None]
        return (replies[0] if replies else None), replies[1:]

    async def _renew(self, address: str, request: Renew) -> tuple[Renewed | None, bool]:
        """Renew the lease at one registry. Return its answer or None, and whether it may have received a renewal.

        A renewal counts only if it names the registry's current start id. So if the answer has a new id, because the
        registry has restarted, the renewal is sent once more.
        """
        may_have_arrived = False
        for _ in range(2):
            start_id = self._start_ids.get(address, 0)
            began_s = asyncio.get_running_loop().time()

            # `renewed_s` reports the latest renewal that a registry may have received. That includes one still in
            # flight, and one whose answer was lost.
            self._renewing_s.append(began_s)
            try:
                reply, received = await self._ask(address, structs.replace(request, registry=start_id))
            finally:
                self._renewing_s.remove(began_s)
            if received:
                may_have_arrived, self._renewed_s = True, max(began_s, self._renewed_s)
            if reply is None or reply.registry == start_id:
                return reply, may_have_arrived
            self._start_ids[address] = reply.registry
        return None, may_have_arrived

    async def _publish(self, others: Sequence[str], in_sync: InSyncSet) -> list[Renewed]:
        """Send a new in-sync set to the other registries, as a renewal, and return the answers that arrive.

        Nothing is sent if this replica is not in the new set.
        """
        renewal = self._renewal(in_sync)
        if not in_sync.find(Identity(renewal.node, renewal.incarnation)):
            return []
        answers = await asyncio.gather(*(self._publish_to(address, renewal) for address in others))
        return [answer for answer in answers if answer]

    async def _publish_to(self, address: str, renewal: Renew) -> Renewed | None:
        """Repeat a renewal until the registry answers, is unreachable, or PUBLISH_S have passed. Return any answer."""
        ends_s = asyncio.get_running_loop().time() + PUBLISH_S
        while asyncio.get_running_loop().time() < ends_s:
            reply, may_have_arrived = await self._renew(address, renewal)
            if reply is not None or not may_have_arrived:  # it has the set, or it cannot be reached and so lists nobody
                return reply
            await asyncio.sleep(PUBLISH_PAUSE_S)
        return None

    async def _ask(self, address: str, request: RegistryRequest) -> tuple[Renewed | None, bool]:
        """Send a request to one registry. Return its answer or None, and whether it may have received the request."""
        try:
            reply = await self._transport.call(address, request, timeout_s=self._answer_s)
        except PeerError as error:
            if address not in self._failing:
                log.warning("registry does not answer", registry=address, reason=error.reason)
                self._failing.add(address)
            return None, not isinstance(error, UnreachableError)
        self._failing.discard(address)
        self._answered_s[address] = asyncio.get_running_loop().time()
        return (reply if isinstance(reply, Renewed) else None), True
