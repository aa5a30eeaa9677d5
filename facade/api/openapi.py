"""The description of the API (OpenAPI 3.1), from a table of operations."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from common import VERSION
from common.protocol.content import UUID
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.search import CONTAINS_CHARACTERS, NAME_CHARACTERS
from facade import problem
from facade.api.bodies import DEFAULT, JSON, NDJSON, TEXT
from facade.api.feed import WAIT_S
from facade.api.query import LIMIT
from facade.api.records import PROTOBUF
from facade.api.schema import (
    BatchResults,
    ClientLimits,
    Counts,
    Events,
    FieldName,
    HealthStatus,
    Id,
    Lines,
    LogsReply,
    MessageBody,
    MessagePage,
    NewMessage,
    NewRecord,
    OtlpRequest,
    OtlpResponse,
    OtlpStatus,
    Problem,
    StoredMessage,
    StoredReply,
    Text,
)
from facade.auth import access
from facade.status.metrics import MESSAGES
from facade.status.schema import ClusterStatus, RequestRateHistory

EVENTS = "text/event-stream"

Named = dict[str, tuple[Any, str]]  # type and description by name
_Key = Annotated[
    str,
    Meta(
        pattern='^("[!-~]{1,255}"|[!#-~][!-~]{0,254}|"[!-~]{0,253}[!#-~]|")$',
        description="1 to 255 visible ASCII characters; a pair of quotes around them is not part of the key",
    ),
]
_Moment = Annotated[  # other forms are taken, too: common.times
    str,
    Meta(
        extra_json_schema={
            "anyOf": [{"format": "date-time"}, {"pattern": "^1[0-9]{9}$"}, {"pattern": "^[1-9][0-9]{0,3}[smhdw]$"}]
        },
        examples=["2026-11-24T08:00:00Z", "1795507200", "1h"],
    ),
]
_Cursor = Annotated[str, Meta(pattern=f"^({UUID})?$")]
_Position = Annotated[str, Meta(pattern=r"^\s*(now|p1\.[A-Za-z0-9_-]+)?\s*$")]
_Wanted = Annotated[str, Meta(max_length=CONTAINS_CHARACTERS)]
_Name = Annotated[str, Meta(max_length=NAME_CHARACTERS)]
_Batch = Annotated[list[NewRecord], Meta(min_length=1, max_length=DEFAULT.batch_messages)]
_NewLines = Annotated[NewRecord, Meta(description="One such object in each line")]
_NODE: Named = {"X-Logging-Node": (str, "host:port of the logging node that answered")}
_KEY: Named = {"Idempotency-Key": (_Key, "Repeating a post with the same key does not store the message again")}
_REPLAYED: Named = {"Idempotent-Replayed": (Literal["true"], "The message was already stored under its key")}
_WRITE_FAILS = (400, 413, 415, 422, 503)
IN_PATHS: Named = {"message_id": (Id, "Id of a message")}
OF_EVERY_PATH = (403, 408, 421, 500)  # a page of another site, a slow request, an unknown host, a defect
_BEARER = "Needed only if `[security] tokens` is set"


@dataclass(frozen=True, slots=True)
class Operation:
    """One method of one path.

    Attributes:
        id: the name of the operation in generated clients.
        summary: one line.
        answers: types of the bodies of successful responses, by status and media type.
        fails: statuses of error responses, besides 500.
        body: types of the request body, by media type.
        query, headers: parameters of the request.
        response_headers: headers of successful responses.
        links: follow-up operations, with the pointers into the response that give their path parameters.
    """

    id: str
    summary: str
    answers: Mapping[int, Mapping[str, Any]]
    fails: tuple[int, ...] = ()
    body: Mapping[str, Any] = field(default_factory=dict)
    query: Named = field(default_factory=dict)
    headers: Named = field(default_factory=dict)
    response_headers: Named = field(default_factory=dict)
    links: Mapping[str, Mapping[str, str]] = field(default_factory=dict)


OPERATIONS: Mapping[str, Mapping[str, Operation]] = {
    "/facade": {
        "post": Operation(
            "post",
            "Store one message",
            {200: {JSON: StoredReply}},
            _WRITE_FAILS,
            {JSON: NewMessage},
            {},
            _KEY,
            _NODE | _REPLAYED,
        ),
        "get": Operation("read", "All messages", {200: {JSON: LogsReply}}, (503,), response_headers=_NODE),
    },
    "/v1/messages": {
        "post": Operation(
            "postMessages",
            "Store one message (201), or a batch (200) with a result for each message",
            {201: {JSON: StoredMessage}, 200: {JSON: BatchResults}},
            _WRITE_FAILS,
            {JSON: NewRecord | _Batch, NDJSON: _NewLines, TEXT: Text},
            query={
                "msg_field": (FieldName, "The member of each record that has its text; all others become fields"),
                "time_field": (_Name, "The member of each record that has its time; only with msg_field"),
                "key_field": (_Name, "The member of each record that has its idempotency key; only with msg_field"),
                "results": (Literal["all"], "A result for each record, however many there are"),
            },
            headers=_KEY,
            response_headers=_NODE | _REPLAYED,
            links={"getMessage": {"message_id": "$response.body#/id"}},
        ),
        "get": Operation(
            "listMessages",
            "One page; all messages for Accept: application/x-ndjson; new messages for text/event-stream",
            {200: {JSON: MessagePage, NDJSON: Lines, EVENTS: Events}},
            (400, 414, 503),
            query={
                "after": (_Cursor, "Only messages after this id; also for server-sent events"),
                "contains": (_Wanted, "Only messages whose text contains this, in any case; also for events"),
                "field.NAME": (_Wanted, "Only messages whose field NAME has this value, in any case; also for events"),
                "position": (
                    _Position,
                    "What this position lacks, in the order of arrival: empty, `now`, or an earlier `next`",
                ),
                "since": (_Position, "The earlier name of `position`"),
                "wait": (
                    Annotated[float, Meta(ge=0, le=WAIT_S)],
                    "Seconds to wait for a message; only with `position`",
                ),
                "order": (Literal["asc", "desc"], "Ascending or descending order of the ids"),
                "from": (_Moment, "Only messages whose ids were made at or after this time"),
                "to": (_Moment, "Only messages whose ids were made before this time"),
                "limit": (
                    Annotated[int, Meta(ge=1, le=PAGE_MESSAGES)],
                    f"Most messages in a page, by default {LIMIT}; only for JSON",
                ),
            },
            response_headers=_NODE,
        ),
    },
    "/v1/counts": {
        "get": Operation(
            "countMessages",
            "The number of messages in each step of time",
            {200: {JSON: Counts}},
            (400, 414, 503),
            query={
                "step": (Annotated[str, Meta(pattern="^[1-9][0-9]{0,4}[smhd]$")], "Length of a step, by default 1h"),
                "by": (str, "Count the values of this field, too; of up to 4 names, the first that a message has"),
                "after": (_Cursor, "Continue after this cursor"),
                "from": (_Moment, "Only messages whose ids were made at or after this time"),
                "to": (_Moment, "Only messages whose ids were made before this time"),
                "contains": (_Wanted, "Only messages whose text contains this, in any case"),
                "field.NAME": (_Wanted, "Only messages whose field NAME has this value, in any case"),
            },
        )
    },
    "/v1/messages/{message_id}": {
        "get": Operation(
            "getMessage", "One message", {200: {JSON: MessageBody}}, (400, 404, 503), response_headers=_NODE
        ),
        "delete": Operation(
            "eraseMessage", "Erase one message for good", {204: {}}, (400, 404, 503), response_headers=_NODE
        ),
    },
    "/v1/logs": {
        "post": Operation(
            "postLogs",
            "Store log records of OpenTelemetry (OTLP)",
            {200: {JSON: OtlpResponse, PROTOBUF: bytes}},
            _WRITE_FAILS,
            {JSON: OtlpRequest, PROTOBUF: bytes},
            response_headers=_NODE,
        )
    },
    "/v1/cluster": {"get": Operation("getCluster", "Current status of the cluster", {200: {JSON: ClusterStatus}})},
    "/v1/history": {"get": Operation("getHistory", "Recent request rate", {200: {JSON: RequestRateHistory}})},
    "/v1/limits": {"get": Operation("getLimits", "Limits on requests", {200: {JSON: ClientLimits}})},
    "/livez": {"get": Operation("live", "Liveness: the process runs", {200: {JSON: HealthStatus}})},
    "/readyz": {
        "get": Operation(
            "ready",
            "Readiness: a message can be stored now",
            {200: {JSON: HealthStatus}},
            (503,),
            query={"verbose": (str, "If given, report the state of each logging node")},
        )
    },
    "/metrics": {
        "get": Operation("metrics", "Metrics for Prometheus", {200: {TEXT: str, "application/openmetrics-text": str}})
    },
    "/openapi.json": {"get": Operation("openapi", "This description of the API", {200: {JSON: dict[str, Any]}})},
}


def description() -> bytes:
    """The OpenAPI document as JSON."""
    schemas = _Schemas()
    paths = {
        path: {method: _operation(path, operation, schemas) for method, operation in operations.items()}
        for path, operations in OPERATIONS.items()
    }
    return msgspec.json.encode(
        {
            "openapi": "3.1.0",
            "info": {
                "title": "Threefold",
                "version": VERSION,
                "summary": "A replicated message log behind plain HTTP",
                "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            },
            "paths": paths,
            "components": {
                "schemas": schemas.found,
                "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": _BEARER}},
            },
        }
    )


class _Schemas:
    """JSON schemas of types. A named type is collected once in `found`, and referred to from there."""

    def __init__(self) -> None:
        self.found: dict[str, Any] = {}

    def of(self, kind: Any) -> dict[str, Any]:
        """The schema of a type, or a reference to it."""
        (schema,), more = msgspec.json.schema_components((kind,), ref_template="#/components/schemas/{name}")
        self.found |= more
        return schema

    def content(self, kinds: Mapping[str, Any]) -> dict[str, Any]:
        """The content of a body, from its types by media type."""
        return {media_type: {"schema": self.of(kind)} for media_type, kind in kinds.items()}


def _operation(path: str, operation: Operation, schemas: _Schemas) -> dict[str, Any]:
    in_path = {name: kind for name, kind in IN_PATHS.items() if f"{{{name}}}" in path}
    body = {"requestBody": {"required": True, "content": schemas.content(operation.body)}} if operation.body else {}
    return {
        "operationId": operation.id,
        "summary": operation.summary,
        "tags": ["messages" if path.startswith(MESSAGES) else "operation"],
        "parameters": [
            *_parameters("path", in_path, schemas),
            *_parameters("query", operation.query, schemas),
            *_parameters("header", operation.headers, schemas),
        ],
        **body,
        **({"security": [{}, {"token": []}]} if _is_guarded(path, operation) else {}),
        "responses": {**_successes(operation, schemas), **_failures(path, operation, schemas)},
    }


def _is_guarded(path: str, operation: Operation) -> bool:
    """True if the operation may need a token; an open path with parameters needs one when they are given."""
    return path not in access.OPEN or bool(operation.query)


def _parameters(place: str, named: Named, schemas: _Schemas) -> list[dict[str, Any]]:
    return [
        {"name": name, "in": place, "required": place == "path", "description": text, "schema": schemas.of(kind)}
        for name, (kind, text) in named.items()
    ]


def _successes(operation: Operation, schemas: _Schemas) -> dict[str, Any]:
    headers = {
        name: {"description": text, "schema": schemas.of(kind)}
        for name, (kind, text) in operation.response_headers.items()
    }
    links = {target: {"operationId": target, "parameters": dict(needs)} for target, needs in operation.links.items()}
    return {
        str(status): {
            "description": HTTPStatus(status).phrase,
            "headers": headers,
            "content": schemas.content(kinds),
            **({"links": links} if links and status == HTTPStatus.CREATED else {}),
        }
        for status, kinds in operation.answers.items()
    }


def _failures(path: str, operation: Operation, schemas: _Schemas) -> dict[str, Any]:
    guarded = (401, 403, 429) if _is_guarded(path, operation) else ()
    types: dict[str, Any] = {problem.MEDIA_TYPE: Problem}
    if path == "/v1/logs":  # exporters read the error as a `Status` in the encoding of their request
        types |= {JSON: OtlpStatus, PROTOBUF: bytes}
    return {
        str(status): {
            "description": HTTPStatus(status).phrase,
            "content": schemas.content(types),
        }
        for status in sorted({*operation.fails, *guarded, *OF_EVERY_PATH})
    }
