"""The part of Elasticsearch's API that shippers use: bulk requests, single documents, and the checks before them.

Most clients read the result of each action, and send the unconfirmed ones again. Four differ, so the response to a
bulk request depends on its User-Agent:

- Fluent Bit sends everything again if the response exceeds 512,000 bytes or has no successful item, and otherwise
  nothing. It gets one item of each status, and a 503 if anything is unconfirmed.
- Vector by default sends nothing again after a 200. It gets a 503 if anything is unconfirmed.
- rsyslog, which has no User-Agent, ignores the HTTP status and retries only items. Its 503 has them, too.
- Fluentd repeats an `index` for ever after any error but 400. It gets that status for a conflict.
"""

import io
import json
import re
import time
from collections.abc import Iterable, Iterator
from http import HTTPStatus
from typing import Annotated, Any

import falcon
import msgspec
from msgspec import Meta, Struct

from common.errors import KeyConflictError, MissingError, RequestError, ServiceError
from facade.api import middleware
from facade.client.write_outcomes import Acknowledgement, Dropped, Outcome
from facade.compression_and_charsets import JSON
from facade.elasticsearch.decoding import ELASTIC_BULK, ELASTIC_DOCUMENT, BulkAction, action_of
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.http_upload_adapter import open_upload, reads_lines, set_headers
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.sending.outgoing_batch import BatchOutcome

VERSION = "8.19.0"  # clients choose their request format by it
INGESTION_ONLY = "Threefold supports only the ingestion part of Elasticsearch's API, such as POST /elastic/_bulk"

_CHECKS = {  # what shippers request before they send, by path
    "": {
        "name": "threefold",
        "cluster_name": "threefold",
        "cluster_uuid": "threefold",
        "version": {"number": VERSION, "build_flavor": "default"},
        "tagline": "You Know, for Search",  # older clients compare it
    },
    "_license": {"license": {"uid": "threefold", "type": "basic", "status": "active"}},
    "_xpack": {"features": {"ilm": {"available": False, "enabled": False}}},
    "_nodes/ingest": {"nodes": {}},  # Filebeat looks for a node that lacks a processor of its modules
}
# What shippers install before they send, and do not start without. The last is the first index of a rollover alias.
_SETUP = re.compile(
    r"(?:_ingest/pipeline|_ilm/policy|_(?:index_|component_)?template|_data_stream|_alias)/(?P<name>[^/]+)|<[^<>]+>"
)
_IGNORED = '299 threefold "Threefold ignores templates, lifecycle policies and ingest pipelines"'
_HEALTH = ("_cluster/health", "_cat/health")
_ERROR_TYPES = {
    401: "security_exception",
    403: "security_exception",
    404: "resource_not_found_exception",
    409: "version_conflict_engine_exception",
    429: "circuit_breaking_exception",  # Fluentd gives up on all items after one es_rejected_execution_exception
    503: "unavailable_shards_exception",
}
_FLUENTD = re.compile("fluent(d|-plugin)|ruby|faraday|excon|typhoeus")  # it has the User-Agent of its Ruby library
_SHARDS = {"total": 1, "successful": 1, "failed": 0}  # typed clients require it
# Before version 7 the name of a type stood in the place of `_doc`, and rsyslog still sends one.
_OTHER_API = "_(?:m?search|count|mappings?|mget|(?:delete|update)_by_query)$"  # other ids may start with an underscore
_BELOW_INDEX = re.compile(rf"(?P<type>_doc|_create|[^_/][^/]*)(?:/(?P<id>(?!{_OTHER_API})[^/]+))?")


class BulkResponse(Struct, frozen=True):
    """The response to a bulk request of Elasticsearch."""

    errors: Annotated[bool, Meta(description="True if any item has an error")]
    took: Annotated[int, Meta(description="Duration in milliseconds")]
    items: Annotated[list[Any], Meta(description="For each action, in order: its `status`, and `_id` or `error`")]


def handshake(_services: IngestServices, _request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the emulated Elasticsearch version."""
    _respond(response, _CHECKS[""])


def bulk(services: IngestServices, request: falcon.Request, response: falcon.Response, index: str = "") -> None:
    """Handle an Elasticsearch bulk request: store its documents, and respond with an *item* (a result) for each.

    A document is *unconfirmed* if the nodes did not acknowledge it, so that the client must send it again. Most clients
    retry the single items that have failed. Fluent Bit and Vector retry only whole requests, so they get a 503 if
    anything is unconfirmed. rsyslog, which sends no User-Agent, reads only the items, so its 503 includes them.
    """
    start_s = time.monotonic()
    options = FormatOptions(reads_lines=reads_lines(request), index=index)
    with open_upload(services, request, ELASTIC_BULK, options) as (upload, documents):
        batch = upload.store_indexed(documents)
        set_headers(response, batch)
        agent = (request.user_agent or "").lower()
        is_fluent_bit = agent.startswith("fluent-bit")

        # A ServiceError means that some documents are unconfirmed. The whole request then fails if nothing was stored,
        # or if the client would not retry single items.
        error = batch.error
        retries_only_requests = is_fluent_bit or agent.startswith("vector/")
        request_fails = isinstance(error, ServiceError) and (not batch.stored or retries_only_requests)
        if error and request_fails and agent:
            raise error

        # Build the items. Fluent Bit gets only one for each status, to keep the response small.
        results = (
            _first_result_per_status(documents.actions, batch)
            if is_fluent_bit
            else _results(documents.actions, batch, agent)
        )
        has_errors, items = _encode_items(results)
        body = {"errors": has_errors, "took": round(1_000 * (time.monotonic() - start_s)), "items": items}
        if error and request_fails:  # there is no User-Agent, so it may be rsyslog, which needs the items even in a 503
            middleware.set_error(request, response, error)
            body |= _failure(response.status_code, str(error))
        _respond(response, body)


def other(
    services: IngestServices, request: falcon.Request, response: falcon.Response, index: str, rest: str = ""
) -> None:
    """Store a single document, answer a shipper's check or setup, or explain that the rest of the API does not exist.

    `index` is the first segment of the path below /elastic, and `rest` is what follows it.
    """
    path = f"{index}/{rest}".rstrip("/")
    is_read = request.method in ("GET", "HEAD")

    # Classify the request. `setup` matches the paths of templates and policies, and `document` a write below an index.
    setup = _SETUP.fullmatch(path)
    may_be_document = request.method in ("POST", "PUT") and not index.startswith("_")
    document = _BELOW_INDEX.fullmatch(rest) if may_be_document else None

    # Before they send, shippers ask for the version or the licence, which have fixed answers, and for the health and
    # the nodes of the cluster.
    if is_read and path in _CHECKS:
        _respond(response, _CHECKS[path])
    elif is_read and path in _HEALTH:
        _respond_with_health(services, response)
    elif is_read and path == "_nodes/http":
        _respond(response, _nodes(request))
    elif setup and request.method != "DELETE":  # pretend that the template or policy exists, or has been installed
        response.set_header("Warning", _IGNORED)  # the official clients log it
        if is_read:
            _respond(response, {setup["name"] or path: {}})
        else:
            _respond(response, {"acknowledged": True})
    elif not document:
        raise MissingError(f"there is no {request.method} {request.path[:100]}: {INGESTION_ONLY}; read at /v1/messages")
    elif document["id"] == "_bulk":  # INDEX/TYPE/_bulk, as before version 7
        bulk(services, request, response, index)
    else:
        creates = document["type"] == "_create" or request.params.get("op_type") == "create"
        _store_one(services, request, response, action_of("create" if creates else "index", index, document["id"]))


def _respond_with_health(services: IngestServices, response: falcon.Response) -> None:
    """Report the result of `/readyz` as the health of an Elasticsearch cluster: green or red."""
    status = services.documents["/readyz"]({}).status
    response.status = status
    _respond(response, {"cluster_name": "threefold", "status": "green" if status == HTTPStatus.OK else "red"})


def failure(_content_type: str | None, status: int, reason: str) -> tuple[str, bytes]:
    """The media type and the body of an error, from which clients take the text of their exception."""
    return JSON, json.dumps(_failure(status, reason)).encode()


def _failure(status: int, reason: str) -> dict[str, Any]:
    cause = _cause(status, reason)
    return {"error": {"root_cause": [cause], **cause}, "status": status}


def _nodes(request: falcon.Request) -> dict[str, Any]:
    """The response to node discovery: one node, at the address that the client used, without `attributes`.

    Fluentd asks after every 10,000 requests. It forgets the path `/elastic` if the node differs from the one it has.
    """
    address = request.netloc
    if not re.search(r":\d+$", address):
        address += ":443" if request.forwarded_scheme == "https" else ":80"
    node = {"name": "threefold", "version": VERSION, "roles": ["data", "ingest"], "http": {"publish_address": address}}
    return {"cluster_name": "threefold", "nodes": {"threefold": node}}


def _store_one(
    services: IngestServices, request: falcon.Request, response: falcon.Response, action: BulkAction
) -> None:
    """Store the single document of a request, and respond with its result as Elasticsearch would."""
    options = FormatOptions(reads_lines=reads_lines(request), index=action.target, document_id=action.id)
    with open_upload(services, request, ELASTIC_DOCUMENT, options) as (upload, documents):
        batch = upload.store_indexed(documents)
    set_headers(response, batch)

    # A failure of the nodes fails the request. An invalid document is reported in the result instead.
    if isinstance(error := batch.error, ServiceError):
        raise error
    result = _result(action, batch.outcomes[0])
    response.status = result["status"]
    _respond(response, result)


def _encode_items(results: Iterable[tuple[str, dict[str, Any]]]) -> tuple[bool, msgspec.Raw]:
    """Encode (action name, result) pairs as the JSON array `items` of a bulk response. Return (has errors, array).

    Each result is encoded immediately, because its JSON takes less memory than its objects.
    """
    items = io.BytesIO()
    has_errors = False
    for name, result in results:
        if "error" in result:
            has_errors = True
        is_first = items.tell() == 0
        items.write((b"[" if is_first else b",") + msgspec.json.encode({name: result}))
    # The first item has opened the array. There always is one, because a request without actions is refused.
    items.write(b"]")
    return has_errors, msgspec.Raw(items.getbuffer())


def _results(actions: Iterable[BulkAction], batch: BatchOutcome, agent: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and the result of each bulk action. Fluentd gets 400 for a conflict, which ends its retries."""
    is_fluentd = _FLUENTD.search(agent)
    for action, outcome in zip(actions, batch.outcomes, strict=True):
        checkpoint()
        result = _result(action, outcome)
        if is_fluentd and action.name == "index" and isinstance(outcome, KeyConflictError):
            result["status"] = 400
        yield action.name, result


def _first_result_per_status(
    actions: Iterable[BulkAction], batch: BatchOutcome
) -> Iterable[tuple[str, dict[str, Any]]]:
    """Return (action name, result) for the first action of each HTTP status, as the items for Fluent Bit.

    Fluent Bit sends the whole request again if the response is too long, or has no successful item. So a document that
    an earlier request has stored (`replayed`) is reported as a success, even for `create`.
    """
    first_by_status: dict[int, tuple[str, dict[str, Any]]] = {}
    for action, outcome in zip(actions, batch.outcomes, strict=True):
        checkpoint()

        # For the outcome None, `_result` gives "noop" with the status 200.
        is_replayed = isinstance(outcome, Acknowledgement) and outcome.replayed
        result = _result(action, None if is_replayed else outcome)
        first_by_status.setdefault(result["status"], (action.name, result))
    return first_by_status.values()


def _result(action: BulkAction, outcome: Outcome | Dropped | None) -> dict[str, Any]:
    """Translate the outcome of storing one document into Elasticsearch's result object.

    A write that the nodes have not confirmed gets the status 429, because clients retry such items.
    """
    result = {"_index": action.target, "_id": action.id}
    match outcome:
        case Acknowledgement(replayed=False):
            created = {"_version": 1, "_shards": _SHARDS, "result": "created", "status": 201}
            return {**result, "_id": action.id or outcome.id, **created}
        # The node already had this document. Elasticsearch reports that as a conflict for `create`.
        case Acknowledgement() if action.name == "create":
            status, reason = 409, "the document already exists"
        case Acknowledgement() | Dropped() | None:  # a repetition, a dropped record, or a blank line
            return {**result, "_version": 1, "_shards": _SHARDS, "result": "noop", "status": 200}
        case KeyConflictError():
            status, reason = 409, "another document has this _id, and stored messages cannot be changed"
        case _:
            status = 400 if isinstance(outcome, RequestError) else 429
            reason = str(outcome)
    return {**result, "status": status, "error": _cause(status, reason)}


def _cause(status: int, reason: str) -> dict[str, str]:
    return {"type": _ERROR_TYPES.get(status, "illegal_argument_exception"), "reason": reason}


def _respond(response: falcon.Response, body: object) -> None:
    response.set_header("X-Elastic-Product", "Elasticsearch")  # the official clients refuse a server without it
    response.data = msgspec.json.encode(body)
