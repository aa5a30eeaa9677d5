"""Finds the addresses of a service at the registries, and tracks *suspects*: addresses that have stopped answering."""

import asyncio
import logging
from collections.abc import Callable, Collection, Sequence
from typing import TypeVar

import structlog

from common.client.peer_health import FailureDetector, LookupOutcome, NodeStatistics
from common.cluster.host_roster import Roster
from common.cluster.registry_client import ANSWER_S
from common.errors import DisconnectedError, PeerError, RefusedError, TimedOutError, UnavailableError, UnreachableError
from common.protocol.codec import Request
from common.protocol.requests_and_replies import Code, Lookup, LookupResult, Ping, State, Status, WireMessage
from common.rpc.client import AsyncTransport, expected
from common.telemetry import logs, tracing

log = structlog.get_logger()

LOGGING, MESSAGES = "logging-service", "messages-service"
PROBE_INTERVAL_S = 0.3  # a recovered node gets requests again within this time and one ping
PING_TIMEOUT_S = 0.25  # many times the answer of a busy node, and less than the pause before the next probe

ReplyType = TypeVar("ReplyType", bound=WireMessage)


class Discovery:
    """What one process knows about the others. Its owner must call `probe_suspects` regularly.

    Args:
        registries: host:port of each registry, in the order in which they are asked.
        on_suspect: called when an address stops answering.
        log_level: of the lines about failed attempts. Background work retries all the time, and would flood the log.
    """

    def __init__(
        self,
        transport: AsyncTransport,
        registries: Sequence[str],
        *,
        on_suspect: Callable[[], None] = lambda: None,
        log_level: int = logging.DEBUG,
    ) -> None:
        self.transport = transport
        self.registries = tuple(registries)
        self.detector = FailureDetector()
        self.statistics = NodeStatistics()
        self.log_level = log_level
        self._on_suspect = on_suspect
        self._new_suspect = asyncio.Event()  # so that `keep_probing` sleeps while no address is suspected
        self._last_answers: dict[str, tuple[str, ...]] = {}  # by service
        self._removed: Collection[str] = ()  # the addresses of removed hosts

    def use_roster(self, roster: Roster) -> None:
        """Ask the registries of these hosts from now on, and stop probing the hosts that were removed."""
        self.registries = roster.registries
        self._removed = {address for host in roster.removed for address in host}

    def last_addresses(self, service: str) -> tuple[str, ...]:
        """What a registry has answered to the last lookup of a service."""
        return self._last_answers.get(service, ())

    def is_only_address(self, service: str, address: str) -> bool:
        """True if the last lookup of a service has found this address and no other."""
        return self._last_answers.get(service) == (address,)

    async def addresses(self, service: str) -> tuple[str, ...]:
        """Return a service's addresses from the first registry that lists any, or the last answer if none responds.

        Raises:
            UnavailableError: no registry answers, and no earlier answer is known.
        """
        answer = None
        errors: list[PeerError] = []
        for registry in self.registries:
            if registry in self.detector and service in self._last_answers:
                continue  # a hung registry must not delay every request
            try:
                answer = await self.call(registry, Lookup(name=service), LookupResult, ANSWER_S)
            except PeerError as error:
                errors.append(error)
                if not _is_starting(error) and logs.should_log_failure("registry", registry):
                    log.log(
                        self.log_level,
                        "registry does not answer",
                        service=service,
                        registry=registry,
                        reason=error.reason,
                    )
            if answer and answer.values:
                break
        lookups = self.statistics.lookups
        if answer:
            lookups[LookupOutcome.ANSWERED] += 1
            self._last_answers[service] = answer.values
            return answer.values
        if any(map(_is_starting, errors)):
            # The registry does not know the in-sync set yet, and the last answer may name a node that has left it.
            lookups[LookupOutcome.FAILED] += 1
            return ()
        if service in self._last_answers:
            lookups[LookupOutcome.STALE] += 1
            return self._last_answers[service]
        lookups[LookupOutcome.FAILED] += 1
        raise UnavailableError(service, f"no registry answers ({errors[-1] if errors else None})")

    async def call(self, address: str, request: Request, expect: type[ReplyType], timeout_s: float) -> ReplyType:
        """Send one request, and tell the failure detector whether the address answered; raises PeerError."""
        try:
            with tracing.client_span(type(request).__name__, address):
                answer = await self.transport.call(address, request, timeout_s=timeout_s)
        except (UnreachableError, TimedOutError, DisconnectedError):
            if self.detector.suspect(address):
                self._new_suspect.set()
                self._on_suspect()
                log.log(self.log_level, "address is suspected", node=address)
            raise
        reply = expected(address, answer, expect)
        self.detector.clear(address)
        return reply

    async def probe_suspects(self) -> None:
        """Ping each suspected address once, and clear those that report to be ready."""
        for address in self.detector.suspects():
            if address in self._removed:
                self.detector.clear(address)
                continue
            try:
                status = expected(address, await self.transport.call(address, Ping(), timeout_s=PING_TIMEOUT_S), Status)
            except PeerError:
                continue
            if (status.state is State.READY or status.service == "registry") and self.detector.clear(address):
                log.log(min(self.log_level, logging.INFO), "address answers again", node=address)

    async def keep_probing(self) -> None:
        """Probe the suspects until cancelled."""
        while True:
            if not self.detector.suspects():
                self._new_suspect.clear()
                await self._new_suspect.wait()
            await asyncio.sleep(PROBE_INTERVAL_S)
            await self.probe_suspects()


def _is_starting(error: PeerError) -> bool:
    return isinstance(error, RefusedError) and error.code == Code.STARTING
