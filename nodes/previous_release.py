"""What a node does only because release 0.4.0 may run beside it, or after it. Delete it with that support.

These go with it: `Agreement.disputed` and `TopicReport.disputed`, the answer to TOPIC_SETTINGS, and `NO_ROLLBACK`.
"""

from msgspec import structs

from common.config import TopicSettings
from common.protocol.admin import TOPIC_SETTINGS
from common.protocol.codec import Reply, Request
from common.protocol.messages import Code, Failure, Lookup, LookupResult
from common.protocol.replication import Bootstrap, Renew, Renewed
from common.protocol.transfer import TakeSnapshot
from common.rpc.client import AsyncTransport, Network
from nodes import known_hosts


def snapshot_request() -> TakeSnapshot:
    """Without `packed_erasures`, 0.4.0 refuses to copy a journal that has some."""
    return TakeSnapshot(packed_erasures=True)


class RegistryFallback:
    """A transport to the registries that leaves out `lineage` for those of 0.4.0, which refuse that field."""

    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport
        self._refusing: dict[str, int] = {}  # the start id of each registry that has refused the field

    async def call(self, address: str, request: Request, *, timeout_s: float) -> Reply:
        if not isinstance(request, Renew | Bootstrap) or request.lineage is None:
            return await self._transport.call(address, request, timeout_s=timeout_s)
        if address not in self._refusing:
            reply = await self._transport.call(address, request, timeout_s=timeout_s)
            if not (isinstance(reply, Failure) and reply.code is Code.INVALID):
                return reply
        reply = await self._transport.call(address, structs.replace(request, lineage=None), timeout_s=timeout_s)
        if isinstance(reply, Renewed) and self._refusing.setdefault(address, reply.registry) != reply.registry:
            del self._refusing[address]  # it has started again, perhaps upgraded
        return reply


async def topic_settings_of(network: Network, peer: str, timeout_s: float) -> dict[str, TopicSettings] | None:
    """The settings of a peer of 0.4.0, which refuses HOST_SETTINGS; None if it cannot answer now. Raises PeerError."""
    reply = await network.call(peer, Lookup(name=TOPIC_SETTINGS), timeout_s=timeout_s)
    if not isinstance(reply, LookupResult):
        return None
    return known_hosts.decoded("".join(reply.values), dict[str, TopicSettings])
