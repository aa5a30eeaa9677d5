"""Nodes that forget or fail, and the retry policy of the clients that call them."""

from common.client.log_client import RetryPolicy
from common.protocol.requests_and_replies import Forget
from tests.support.memory_node import MemoryNode

POLICY = RetryPolicy(attempt_timeout_s=1.0, deadline_s=10.0)


class ForgettingNode(MemoryNode):
    """Answers Forget with its `refusal`, or carries it out after it has stored the `concurrent` messages."""

    refusal, concurrent = None, ()

    async def handle(self, request):
        if not isinstance(request, Forget):
            return await super().handle(request)
        if self.refusal:
            return self.refusal
        await self.store(self.concurrent)
        return await self.forget(request)


class StubPeer:
    """A client whose state is known."""

    def __init__(self, *, gone=False, patient=True):
        self.has_closed = self.is_gone = self.probe = lambda *_: gone
        self.is_patient = lambda _: patient


WAITS, GONE = StubPeer(), StubPeer(gone=True)
