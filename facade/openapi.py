"""Generates the OpenAPI 3.1 document that is served at `/openapi.json`, from the route table.

The library spectree is not used, because it allows only one media type per status, and no response headers.
"""

from collections.abc import Container, Mapping
from functools import cache
from http import HTTPStatus
from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from common import VERSION
from common.security.tokens import Scope
from facade import problem_details
from facade.api.health_and_status import REVALIDATE
from facade.api.responses import Document, MakeDocument
from facade.api.route_types import Named, Operation
from facade.compression_and_charsets import JSON
from facade.feature_wiring import ROUTES
from facade.ingest.api.schema import BatchResult, DroppedCount
from facade.query.schema import Advised

# Any path can return these: for a cross-site request, a slow request, an unknown host, oversized headers, or a bug.
OF_EVERY_PATH = (403, 408, 421, 431, 500)
_BEARER = "Needed if the server has tokens, for example after `threefold setup` or `threefold tokens add`"

OPERATIONS: Mapping[str, Mapping[str, Operation]] = {  # the documented ones, by path and method
    path: documented
    for path, route in ROUTES.items()
    if (documented := {method: operation for method, operation in route.operations.items() if operation.id})
}


class Problem(Advised, frozen=True):
    """The body of an error response (RFC 9457). Those of `/facade` have `status: "failure"` and no `detail`."""

    type: Annotated[str, Meta(description="URI of the error type; `about:blank` if the HTTP status is enough")]
    title: Annotated[str, Meta(description="Reason phrase of the HTTP status")]
    status: Annotated[int | Literal["failure"], Meta(description="The HTTP status; `failure` from `/facade`")]
    message: Annotated[str, Meta(description="The same as `detail`, which `/facade` lacks")]
    request_id: Annotated[str, Meta(description="Identifies the request in the logs")]
    traceparent: Annotated[str, Meta(description="Trace of the request (W3C Trace Context)")]
    detail: Annotated[str, Meta(description="One sentence: what is wrong, and what is allowed")] | UnsetType = UNSET
    uuid: (
        Annotated[str, Meta(description="Id of a message that was sent to a node and may still be stored")] | UnsetType
    ) = UNSET
    results: (
        Annotated[list[BatchResult], Meta(description="Results of a batch that was not stored completely")] | UnsetType
    ) = UNSET
    stored: Annotated[int, Meta(description="Number of stored records of such a batch")] | UnsetType = UNSET
    dropped: DroppedCount | UnsetType = UNSET
    position: Annotated[int, Meta(description="Number of characters in `q` before the mistake")] | UnsetType = UNSET
    etags: Annotated[list[str], Meta(description="With 412: the current entity tags")] | UnsetType = UNSET
    draining: Annotated[bool, Meta(description="From `/readyz?verbose`")] | UnsetType = UNSET
    logging_nodes: Annotated[dict[str, str], Meta(description="From `/readyz?verbose`")] | UnsetType = UNSET


@cache
def description() -> bytes:
    """Build the OpenAPI document for all documented routes, and return it as JSON."""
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
                "schemas": schemas.by_name,
                "securitySchemes": {
                    "token": {"type": "http", "scheme": "bearer", "description": _BEARER},
                    "basic": {
                        "type": "http",
                        "scheme": "basic",
                        "description": "Any user, and a token as the password",
                    },
                },
            },
        }
    )


class _Schemas:
    """JSON schemas of types. A named type is collected once in `by_name`, and referred to from there."""

    def __init__(self) -> None:
        self.by_name: dict[str, Any] = {}
        self._tags: dict[str, str] = {}  # the property with the tag of each member of a union
        self._of_classes: dict[type, dict[str, Any]] = {}  # Hundreds of responses have the same few classes.

    def of(self, value_type: Any) -> dict[str, Any]:
        """Return the JSON schema of a Python type, or a `$ref` to it if it is a named type. Classes are cached."""
        if not isinstance(value_type, type):
            return self._generate(value_type)
        if value_type not in self._of_classes:
            self._of_classes[value_type] = self._generate(value_type)
        return dict(self._of_classes[value_type])

    def _generate(self, value_type: Any) -> dict[str, Any]:
        """Return the JSON schema of a type. The named types that it refers to are added to `self.by_name`."""
        (schema,), named_schemas = msgspec.json.schema_components(
            (value_type,), ref_template="#/components/schemas/{name}"
        )
        self.by_name |= named_schemas
        # The members of a union are told apart by a *tag* property, to which msgspec cannot attach a description. So
        # remember each member's tag, and describe all tags again, because the update above may have replaced them.
        if tag := schema.get("discriminator", {}).get("propertyName"):
            for reference in schema["anyOf"]:
                name = reference["$ref"].rpartition("/")[2]
                self._tags[name] = tag
        for name, tag in self._tags.items():
            self.by_name[name]["properties"][tag]["description"] = "Tells the kinds of response apart"
        return schema

    def content(self, types_by_media_type: Mapping[str, Any]) -> dict[str, Any]:
        """The content of a body, from its types by media type."""
        return {media_type: {"schema": self.of(value_type)} for media_type, value_type in types_by_media_type.items()}


def _operation(path: str, operation: Operation, schemas: _Schemas) -> dict[str, Any]:
    """Build the OpenAPI Operation Object for one method of one path."""
    # Schemas are collected in the order in which they are first described, so the body's come first.
    content = schemas.content(operation.body) if operation.body else None

    # Of the route's path parameters, keep those that occur in this path, as `{name}`.
    in_path = {name: value_type for name, value_type in ROUTES[path].in_path.items() if f"{{{name}}}" in path}
    is_about_messages = ROUTES[path].in_history or operation.scope in (Scope.READ, Scope.WRITE)
    described: dict[str, Any] = {
        "operationId": operation.id,
        "summary": operation.summary,
        "tags": ["messages" if is_about_messages else "operation"],
        "parameters": [
            *_parameters("path", in_path, schemas, required=in_path),
            *_parameters("query", operation.query, schemas, required=operation.required),
            *_parameters("header", operation.headers, schemas),
        ],
    }

    if content:
        if operation.example:
            content[JSON]["example"] = operation.example
        described["requestBody"] = {"required": True, "content": content}
    if operation.scope:
        described["description"] = f"With tokens, it needs the scope `{operation.scope}`."
    if _may_need_token(operation):
        # The empty alternative allows a request without credentials, because a server may have no tokens.
        described["security"] = [{}, {"token": []}, {"basic": []}]
    described["responses"] = _successes(operation, schemas) | _failures(path, operation, schemas)
    return described


def _may_need_token(operation: Operation) -> bool:
    """True if the operation requires a scope, either always or only with the parameter `verbose`."""
    return bool(operation.scope or operation.verbose_scope)


def _parameters(place: str, named: Named, schemas: _Schemas, required: Container[str] = ()) -> list[dict[str, Any]]:
    return [
        {"name": name, "in": place, "required": name in required, "description": text, "schema": schemas.of(value_type)}
        for name, (value_type, text) in named.items()
    ]


def _successes(operation: Operation, schemas: _Schemas) -> dict[str, Any]:
    """Build the OpenAPI Response Objects for an operation's successful statuses, keyed by status."""
    headers = {
        name: {"description": text, "schema": schemas.of(value_type)}
        for name, (value_type, text) in operation.response_headers.items()
    }
    links = {target: {"operationId": target, "parameters": dict(needs)} for target, needs in operation.links.items()}
    responses = {}
    for status, types_by_media_type in operation.answers.items():
        response = {
            "description": HTTPStatus(status).phrase,
            "headers": headers,
            "content": schemas.content(types_by_media_type),
        }
        if links and status == HTTPStatus.CREATED:
            response["links"] = links
        responses[str(status)] = response
    return responses


def _failures(path: str, operation: Operation, schemas: _Schemas) -> dict[str, Any]:
    """Build the OpenAPI Response Objects for every error status that an operation can return, keyed by status."""
    auth_statuses = (401, 403, 429) if _may_need_token(operation) else ()
    types: dict[str, Any] = {problem_details.MEDIA_TYPE: Problem}
    if errors := ROUTES[path].errors:
        types |= errors.bodies
    return {
        str(status): {
            "description": HTTPStatus(status).phrase,
            "content": schemas.content(types),
        }
        for status in sorted({*operation.fails, *auth_statuses, *OF_EVERY_PATH})
    }


OPENAPI_DOCUMENTS: dict[str, MakeDocument] = {"/openapi.json": lambda _: Document(description(), headers=REVALIDATE)}
