"""The messages node as a client of the registries and the logging nodes, with a session vector."""

import asyncio
import random
import secrets
from collections.abc import Sequence
from typing import TypeVar

import structlog
from msgspec import structs

from common import ids
from common.cluster.registry_client import ANSWER_S
from common.errors import PeerError, RefusedError, UnavailableError
from common.protocol.codec import Request
from common.protocol.content import Message, VectorEntry
from common.protocol.messages import WIRE, Code, Lookup, LookupResult, Page, Read, WireMessage
from common.rpc.client import AsyncTransport, expected
from common.topics import Topics

log = structlog.get_logger()

LOGGING = "logging-service"
ATTEMPT_S = 2.5  # timeout of one attempt; a node holds a Tail for 1 s
RESUME_S = 30.0  # limit on the time for which a node may answer PENDING
RESET_S = 10.0  # when all nodes are behind the session for this long, a backup was restored or the network has split
SESSION_ORIGINS = 256  # limit on the entries of the session; each start of a node makes one

ReplyType = TypeVar("ReplyType", bound=WireMessage)


class LogClient:
    """Sends requests to one logging node for as long as it answers, and then to another one.

    Attributes:
        transport: sends the requests.
        resets: how often the session was given up. What was read before a reset may no longer be in the log.
    """

    def __init__(self, transport: AsyncTransport, registries: Sequence[str]) -> None:
        self.transport = transport
        self.resets = 0
        self._registries = list(registries)
        self._node = ""
        self._session: dict[int, int] = {}
        self._behind_since_s: float | None = None

    @property
    def registry_count(self) -> int:
        """The number of registries; with `serve`, that of the hosts."""
        return len(self._registries)

    def use_registries(self, registries: Sequence[str]) -> None:
        """Ask these registries from now on."""
        self._registries = list(registries)

    async def addresses(self, service: str) -> tuple[str, ...]:
        """The addresses that the first registry which knows any lists for a service; empty if there is none."""
        for registry in self._registries:
            try:
                reply = await self.transport.call(registry, Lookup(name=service), timeout_s=ANSWER_S)
                addresses = expected(registry, reply, LookupResult).values
            except PeerError:
                continue
            if addresses:
                self._registries = sorted(self._registries, key=lambda other: other != registry)
                return addresses
        return ()

    async def ask(self, request: Request, expect: type[ReplyType]) -> ReplyType:
        """The reply of any logging node; raises UnavailableError after one attempt at each of them."""
        errors: list[PeerError] = []
        if preferred := self._node:
            try:
                return await self._attempt(preferred, request, expect)
            except PeerError as error:
                errors.append(error)
                self._node = ""
        others = [node for node in await self.addresses(LOGGING) if node != preferred]
        for node in random.sample(others, len(others)):
            try:
                return await self._attempt(node, request, expect)
            except PeerError as error:
                errors.append(error)
        refusals = [error for error in errors if isinstance(error, RefusedError)]
        if any(error.code == Code.BEHIND for error in refusals):
            self._note_behind()
        raise UnavailableError(LOGGING, str((refusals or errors or ["no logging node is listed"])[-1]))

    async def messages(self, message_ids: Sequence[str], topics: Topics) -> list[Message]:
        """The messages with these ids, without those that were removed; raises UnavailableError."""
        messages: list[Message] = []
        for message_id in message_ids:
            request = Read(after=ids.previous(message_id), before=ids.following(message_id), limit=1, topics=topics)
            messages += (await self.ask(request, Page)).entries
        return messages

    async def _attempt(self, node: str, request: Request, expect: type[ReplyType]) -> ReplyType:
        if hasattr(request, "wire"):  # else the reply lacks its newer fields, such as the vector
            request = structs.replace(request, wire=WIRE)
        if has_session := hasattr(request, "session"):
            request = structs.replace(request, session=tuple(VectorEntry(*entry) for entry in self._session.items()))
            if hasattr(request, "ticket"):
                request = structs.replace(request, ticket=secrets.randbits(63))
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + RESUME_S
        while True:
            answer = await self.transport.call(node, request, timeout_s=ATTEMPT_S)
            if getattr(answer, "code", None) is not Code.PENDING or loop.time() > ends_s:
                break
        reply = expected(node, answer, expect)
        self._node = node
        if has_session:
            self._behind_since_s = None
        for origin, upto in getattr(reply, "vector", ()):
            if origin and upto > self._session.get(origin, 0):
                self._session.pop(origin, None)
                self._session[origin] = upto
        while len(self._session) > SESSION_ORIGINS:
            del self._session[next(iter(self._session))]
        return reply

    def _note_behind(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if self._behind_since_s is None:
            self._behind_since_s = now_s
        elif now_s - self._behind_since_s >= RESET_S:
            log.warning("session reset: no replica has what the evaluator of alerts has seen", seconds=RESET_S)
            self._session, self._behind_since_s = {}, None
            self.resets += 1
