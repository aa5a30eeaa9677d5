"""Handlers for the endpoints that describe a facade and its cluster: health, status, limits and metrics.

A *document* is a complete, non-streamed response. `Services.documents` maps each route to a function that produces its
document, and the single handler `get_document` serves all of them, including the files of the web UI.
"""

from collections.abc import Callable, Mapping
from typing import Any

import falcon
import msgspec

from common.protocol.requests_and_replies import PAGE_MESSAGES, State
from common.settings import CoreConfig
from common.telemetry.request_context import REQUEST_ID_CHARACTERS
from facade import compression_and_charsets, problem_details
from facade.api.handler_dependencies import Services
from facade.api.responses import Document, MakeDocument
from facade.api.schema import ClientLimits
from facade.client.client import Client
from facade.greenlet_scheduler import SingleFlight
from facade.status.metrics import FORMATS
from facade.status.schema import RequestRateHistory, RunningQuery
from facade.status.status_collection import StatusCollector

READINESS_MAX_AGE_S = 0.25  # Readiness probes within this time share one request to the nodes.


NO_STORE = {"Cache-Control": "no-store"}
REVALIDATE = {"Cache-Control": "no-cache"}


def get_document(services: Services, request: falcon.Request, response: falcon.Response, **path_params: str) -> None:
    """Serve the route's document, gzipped if possible, or respond with 304 if the client's ETag matches."""
    document = services.documents[str(request.uri_template)]({**request.params, **path_params})
    response.status = falcon.code_to_http_status(document.status)
    response.content_type = document.media_type
    response.set_headers(document.headers)
    if document.gzipped:
        response.append_header("Vary", "Accept-Encoding")

    # A client that already has this version gets no body.
    if document.etag:
        response.etag = f'W/"{document.etag}"'  # weak, because gzip changes the bytes
        if any(tag in ("*", document.etag) for tag in request.if_none_match or ()):
            response.status = falcon.HTTP_304
            return

    response.data = document.body
    if document.gzipped and compression_and_charsets.accepts(
        request.get_header("Accept-Encoding"), compression_and_charsets.GZIP
    ):
        response.data = document.gzipped
        response.set_header("Content-Encoding", "gzip")


def get_metrics(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    response.content_type = request.client_prefers(FORMATS) or FORMATS[0]
    response.data = services.metrics.text(response.content_type)
    response.set_headers(NO_STORE)


def facade_documents(
    client: Client,
    collector: StatusCollector,
    limits: ClientLimits,
    *,
    draining: Callable[[], bool] = lambda: False,
    long_queries: Callable[[], list[RunningQuery]] = list,
) -> dict[str, MakeDocument]:
    """Return the functions that produce the health, status and limits documents, keyed by path.

    Args:
        client: asks the logging nodes for their states.
        collector: provides the status of the cluster.
        limits: the limits that clients can read.
        draining: returns True when this server is stopping.
        long_queries: returns the long-running queries that the status lists.
    """
    readiness = _readiness(client, draining)

    def cluster(_params: Mapping[str, Any]) -> Document:
        status = msgspec.structs.replace(collector.status(), queries=long_queries() or msgspec.UNSET)
        return Document(msgspec.json.encode(status), headers=REVALIDATE)

    def history(_params: Mapping[str, Any]) -> Document:
        samples = collector.request_rate.samples()
        return Document(msgspec.json.encode(RequestRateHistory(samples=samples)), headers=NO_STORE)

    return {
        "/livez": constant(Document(msgspec.json.encode({"status": "alive"}), headers=NO_STORE)),
        "/readyz": readiness,
        "/ready": lambda _: readiness({}),  # This path ignores its parameters, and so is never verbose.
        "/v1/cluster": cluster,
        "/v1/history": history,
        "/v1/limits": constant(Document(msgspec.json.encode(limits), headers=REVALIDATE)),
    }


def constant(document: Document) -> MakeDocument:
    return lambda _: document


def failure(status: int, message: str, **more: Any) -> Document:
    """Return an error response as a problem document. `more` adds members to its JSON body."""
    return Document(
        problem_details.body(status, message, **more),
        problem_details.MEDIA_TYPE,
        status,
        headers=dict(problem_details.headers(status)),
    )


def client_limits(settings: CoreConfig) -> ClientLimits:
    """Build the body of `GET /v1/limits` from the configuration."""
    return ClientLimits(
        **msgspec.structs.asdict(settings.limits),
        page_messages=PAGE_MESSAGES,
        idempotency_key_characters=settings.limits.key_characters,
        request_id_characters=REQUEST_ID_CHARACTERS,
        deadline_s=settings.facade.deadline_s,
        streams=settings.facade.streams,
    )


def _readiness(client: Client, draining: Callable[[], bool]) -> MakeDocument:
    """Return the function that answers readiness probes: 200 if a message can be stored now, and otherwise 503.

    With the parameter `verbose`, the response also lists the state of each logging node.
    """
    # A plain probe is answered as soon as one node is ready. A verbose one waits for all nodes.
    until_ready = SingleFlight(client.scheduler, lambda: dict(client.states(until_ready=True)))
    all_states = SingleFlight(client.scheduler, lambda: dict(client.states(until_ready=False)))

    def make(params: Mapping[str, Any]) -> Document:
        is_verbose = "verbose" in params
        state_request = all_states if is_verbose else until_ready
        states = state_request.get(max_age=READINESS_MAX_AGE_S)
        stopping = draining()
        details = {"draining": stopping, "logging_nodes": states} if is_verbose else {}

        # The facade is not ready while it shuts down, while no node is ready, or while the nodes reject its clock.
        if stopping or State.READY not in states.values():
            reason = (
                "this server is stopping; use another one, or wait for its restart"
                if stopping
                else "no logging node can store a message"
            )
            return failure(503, reason, **details)
        if client.posts.clock_skew.refusal:
            return failure(
                503, f"the logging nodes refuse messages from this server: {client.posts.clock_skew.refusal}", **details
            )
        return Document(msgspec.json.encode({"status": "ready", **details}), headers=NO_STORE)

    return make
