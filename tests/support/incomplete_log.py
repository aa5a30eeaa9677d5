"""A system in memory whose nodes say that the log may be incomplete."""

from msgspec import UNSET
from msgspec.structs import replace

from common.errors import IsolatedHostError
from common.protocol.admin import Inspect
from facade.problem_details import type_of
from scripts.client import UnavailableError
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode

MISSING = "10.0.0.9:5002"
# What a client raises when a host that has restarted alone refuses its token.
ISOLATED_HOST = UnavailableError("503: it has restarted alone", problem_type=type_of(IsolatedHostError("a host", "")))


class IncompleteSystem(MemorySystem):
    """Its nodes name `missing_nodes` in each answer to a read. They have restarted alone if `is_isolated`."""

    def __init__(self):
        self.missing_nodes, self.is_isolated = (MISSING,), False
        super().__init__(lambda address, tables: _StaleNode(address, tables, self))

    def recover(self):
        """Let the missing host return, and some time pass."""
        self.missing_nodes = ()
        self.advance(60)


class _StaleNode(MemoryNode):
    def __init__(self, address, tables, system):
        super().__init__(address, tables, tail_s=0.01)
        self._system = system

    async def handle(self, request):
        reply = await super().handle(request)
        if self._system.missing_nodes and (hasattr(request, "session") or isinstance(request, Inspect)):
            is_isolated = self._system.is_isolated or UNSET
            return replace(reply, missing_nodes=self._system.missing_nodes, is_isolated=is_isolated)
        return reply
