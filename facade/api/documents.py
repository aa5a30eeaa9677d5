"""Complete (not streamed) responses, such as health and cluster status."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from common import config
from common.protocol.messages import PAGE_MESSAGES, State
from common.telemetry.request_context import REQUEST_ID_CHARACTERS
from facade import problem
from facade.api.schema import ClientLimits
from facade.client.client import Client
from facade.coding import JSON
from facade.scheduler import SingleFlight
from facade.status.collector import StatusCollector
from facade.status.schema import RequestRateHistory

READINESS_MAX_AGE_S = 0.25  # readiness probes within this time share one question to the nodes


@dataclass(frozen=True, slots=True)
class Document:
    """A complete response.

    Attributes:
        etag: entity tag of the body, without quotes; "" for none.
        gzipped: the same body compressed; b"" if there is none.
    """

    body: bytes
    media_type: str = JSON
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    etag: str = ""
    gzipped: bytes = b""


MakeDocument = Callable[[Mapping[str, Any]], Document]  # takes the parameters of path and query

NO_STORE = {"Cache-Control": "no-store"}
REVALIDATE = {"Cache-Control": "no-cache"}


def facade_documents(
    client: Client,
    collector: StatusCollector,
    limits: ClientLimits,
    *,
    draining: Callable[[], bool] = lambda: False,
) -> dict[str, MakeDocument]:
    """The documents of a facade by path.

    Args:
        client: asks the logging nodes for their states.
        collector: provides the status of the cluster.
        limits: the limits that clients can read.
        draining: returns True when this facade is stopping.
    """
    return {
        "/livez": lambda _: Document(msgspec.json.encode({"status": "alive"}), headers=NO_STORE),
        "/readyz": _readiness(client, draining),
        "/v1/cluster": lambda _: Document(msgspec.json.encode(collector.status()), headers=REVALIDATE),
        "/v1/history": lambda _: Document(
            msgspec.json.encode(RequestRateHistory(samples=collector.request_rate.samples())), headers=NO_STORE
        ),
        "/v1/limits": constant(Document(msgspec.json.encode(limits), headers=REVALIDATE)),
    }


def constant(document: Document) -> MakeDocument:
    """A document that is the same for all parameters."""
    return lambda _: document


def failure(status: int, message: str, **more: Any) -> Document:
    """A problem document."""
    return Document(
        problem.body(status, message, **more), problem.MEDIA_TYPE, status, headers=dict(problem.headers(status))
    )


def client_limits(settings: config.Config) -> ClientLimits:
    """The limits that clients of a facade with this configuration can read."""
    return ClientLimits(
        **msgspec.structs.asdict(settings.limits),
        page_messages=PAGE_MESSAGES,
        idempotency_key_characters=settings.limits.key_characters,
        request_id_characters=REQUEST_ID_CHARACTERS,
        deadline_s=settings.facade.deadline_s,
        streams=settings.facade.streams,
    )


def _readiness(client: Client, draining: Callable[[], bool]) -> MakeDocument:
    """The document for readiness: can a message be stored now? With `verbose`, also the state of each logging node."""
    until_ready = SingleFlight(client.scheduler, lambda: dict(client.states(until_ready=True)))
    all_states = SingleFlight(client.scheduler, lambda: dict(client.states(until_ready=False)))

    def make(params: Mapping[str, Any]) -> Document:
        states = (all_states if "verbose" in params else until_ready).get(max_age=READINESS_MAX_AGE_S)
        stopping = draining()
        details = {"draining": stopping, "logging_nodes": states} if "verbose" in params else {}
        if stopping or State.READY not in states.values():
            reason = "this facade is stopping" if stopping else "no logging node can store a message"
            return failure(503, reason, **details)
        if client.posts.refusal:
            return failure(503, f"the logging nodes refuse messages of this facade: {client.posts.refusal}", **details)
        return Document(msgspec.json.encode({"status": "ready", **details}), headers=NO_STORE)

    return make
