"""Peers that give prepared replies, without a socket."""

from common.errors import PeerError


class ScriptedPeers:
    """A transport, and a discovery that lists its peers. A peer whose reply is None does not answer.

    Attributes:
        replies: by address, a reply, or a function that makes one from the request.
        asked: the address of each request so far.
    """

    registries = ()

    def __init__(self, replies=()):
        self.replies = dict(replies)
        self.asked = []
        self.transport = self

    async def addresses(self, _service):
        return tuple(self.replies)

    async def call(self, address, request, **_options):
        self.asked.append(address)
        reply = self.replies.get(address)
        if reply is None:
            raise PeerError(address, "no answer")
        return reply(request) if callable(reply) else reply
