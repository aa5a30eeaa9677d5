"""The routes with which Sentry's bundler plugins and command lines upload source maps.

A tool asks for the limits, and then asks to assemble its bundle. The response lists the chunks that are missing. The
tool posts those, and asks again. Releases are acknowledged but not stored, because maps are matched by debug id alone.
"""

import hashlib
import re
from collections import defaultdict
from typing import Annotated, Any

import falcon
import msgspec
import structlog
from falcon.media.multipart import MultipartFormHandler
from msgspec import Meta, Struct

from common import ids
from common.errors import MediaTypeError, RequestError, TooLargeError
from common.security.tokens import Scope
from common.topics import is_within
from facade import compression_and_charsets
from facade.api import json_body
from facade.api.handler_dependencies import Services
from facade.api.middleware import on_error
from facade.api.route_types import ErrorFormat, Operation, PathRules, Route
from facade.compression_and_charsets import JSON
from facade.ingest.api.handler_dependencies import IngestServices
from facade.sentry.dsn_keys import DsnKeys
from facade.sentry.path_rules import is_tool_path
from facade.sentry.source_maps.assembly import BundleAssembly
from facade.sentry.source_maps.bundles import MIB, NAME_CHARACTERS
from facade.sentry.source_maps.chunks import LostChunkError, missing_chunks, store_chunks
from facade.sentry.source_maps.map_reader import why_maps_cannot_be_read
from facade.sentry.source_maps.store import MapStore, upload_slot

log = structlog.get_logger()

CHUNK_BYTES = MIB
MAX_REQUEST_BYTES = 8 * MIB  # the limit on the decompressed chunks of one request
MAX_REQUEST_CHUNKS = 64
MAX_BUNDLE_CHUNKS = 1_000
# Chunks wait this long for room, and then get 503, which the tools retry. The plugins allow 120 s, and many proxies 60.
CHUNK_WAIT_S = 50.0
MAX_PROJECTS = 10
LISTED_SERVICES = 50
REASON_CHARACTERS = 1_000  # in a status line; proxies allow 4 kB for all headers

_ASSEMBLE_EXAMPLE = '{"checksum": "<SHA-1>", "chunks": ["<SHA-1>"], "projects": ["shop"]}'
_Sha1 = Annotated[str, Meta(pattern=r"^[0-9a-f]{40}\Z")]
_MULTIPART = MultipartFormHandler()
_MULTIPART.parse_options.max_body_part_count = MAX_REQUEST_CHUNKS


class _AssembleRequest(Struct):
    checksum: _Sha1
    chunks: Annotated[list[_Sha1], Meta(min_length=1, max_length=MAX_BUNDLE_CHUNKS)]
    projects: Annotated[list[str | int], Meta(min_length=1, max_length=MAX_PROJECTS)]
    version: str | None = None  # the release


class _ReleaseRequest(Struct):
    version: str | None = None


class _DeployRequest(Struct):
    environment: str
    name: str | None = None
    url: str | None = None


def describe_limits(services: IngestServices, request: falcon.Request, response: falcon.Response, org: str) -> None:
    """Tell a tool where and how to send its chunks."""
    # Half of the limit on a body leaves room for the form's headers. A tool needs a power of two.
    request_bytes = min(1 << ((services.maker.limits.batch_bytes // 2).bit_length() - 1), 4 * CHUNK_BYTES)
    chunk_bytes = min(request_bytes, CHUNK_BYTES)
    limits = {
        "url": f"{_client_url(request)}/api/0/organizations/{falcon.uri.encode_value(org)}/chunk-upload/",
        "chunkSize": chunk_bytes,
        "chunksPerRequest": request_bytes // chunk_bytes,
        "maxRequestSize": request_bytes,
        "maxFileSize": services.state(MapStore).cleanup.bundle_bytes,
        "concurrency": 2,
        "hashAlgorithm": "sha1",
        "compression": ["gzip"],
        "accept": ["release_files", "artifact_bundles", "artifact_bundles_v2"],
    }
    _answer(response, limits)


def post_chunks(services: Services, request: falcon.Request, response: falcon.Response, **_path: str) -> None:
    """Store the chunks in a multipart form. Each is named by its SHA-1."""
    store = services.state(MapStore)
    deadline_s = store.client.clock() + CHUNK_WAIT_S
    with upload_slot(store.receiving):
        store_chunks(store, request.context.client, _read_chunks(services, request), deadline_s)
    _answer(response, {})


def assemble(services: Services, request: falcon.Request, response: falcon.Response, **_path: str) -> None:
    """Store the maps of a bundle, or list the chunks that it still lacks.

    A refusal has its reason in the status line too, because that is all that the plugins print of it.
    """
    if reason := why_maps_cannot_be_read():
        raise RequestError(reason)
    body = json_body.decode(request, _AssembleRequest, _ASSEMBLE_EXAMPLE)
    try:
        missing = _store_bundle(services, request, body)
    except RequestError as error:
        on_error(request, response, error, {})
        response.status = f"{response.status_code} {re.sub(r'[^ -~]', '?', str(error))[:REASON_CHARACTERS]}"
        return
    _answer(response, {"state": "not_found" if missing else "ok", "missingChunks": missing, "detail": None})


def acknowledge_release(
    _services: Services, request: falcon.Request, response: falcon.Response, version: str = "", **_path: str
) -> None:
    """Answer the creation or the change of a release, so that a build goes on."""
    version = version or json_body.decode(request, _ReleaseRequest, '{"version": "1.4.0"}').version or ""
    now = ids.text_of_ms(ids.now_ms())
    release = {"version": version, "url": None, "dateCreated": now, "dateReleased": None, "newGroups": 0}
    _answer(response, {**release, "shortVersion": version, "projects": []})


def acknowledge_deploy(_services: Services, request: falcon.Request, response: falcon.Response, **_path: str) -> None:
    """Answer the announcement of a deployment by repeating it."""
    deploy = json_body.decode(request, _DeployRequest, '{"environment": "production"}')
    _answer(response, {"id": "1", **msgspec.structs.asdict(deploy)})


def list_repositories(_services: Services, _request: falcon.Request, response: falcon.Response, **_path: str) -> None:
    """Answer that no repository is connected. A tool then sends its local commits as a change of the release."""
    response.data = b"[]"


def refuse_release_files(*_arguments: object, **_path: str) -> None:
    """Refuse the older kind of upload, whose files belong to a release."""
    raise RequestError(
        "Threefold matches source maps only by debug id, and not by release. Use a current plugin or command line, "
        "and run `sentry-cli sourcemaps inject FOLDER` before you upload and deploy that folder"
    )


def _topics_by_service(services: Services) -> dict[str, tuple[str, ...]]:
    """Return the topics of each service that has a valid DSN key. Raises ServiceError."""
    keys = services.state(DsnKeys)
    keys.log.require_current()
    topics = defaultdict[str, tuple[str, ...]](tuple)
    for entry in keys.latest_entries():
        if not entry.is_revoked:
            topics[entry.key.service] += (entry.key.topic,)
    return dict(topics)


def _store_bundle(services: Services, request: falcon.Request, body: _AssembleRequest) -> list[str]:
    """Store the maps and return [], or return the chunks that are missing. Raises RequestError and ServiceError."""
    service_names = _permitted_services(services, request, [str(project) for project in body.projects])
    store = services.state(MapStore)
    author = request.context.client
    store.catalogue.refresh()
    if missing := missing_chunks(store, author, body.chunks):
        return missing

    chunks = [store.catalogue.chunks[author, digest] for digest in body.chunks]
    release = "" if body.version in (None, "undefined") else str(body.version)  # A plugin sends that word for none.
    assembly = BundleAssembly(store, service_names, author=author, release=release[:NAME_CHARACTERS])
    try:
        count = assembly.run(chunks, body.checksum)
    except LostChunkError:  # Others may be lost too, and a tool sends what is missing only once.
        return list(dict.fromkeys(body.chunks))
    log.info("source maps uploaded", maps=count, services=service_names, client=author)
    return []


def _permitted_services(services: Services, request: falcon.Request, projects: list[str]) -> list[str]:
    """Return the services that an upload names, each by its name or by the number at the end of its DSN.

    A map applies to all events of its service, so the token must be allowed to write to all topics of its keys.
    """
    topics = _topics_by_service(services)
    permitted = sorted(service for service in topics if is_within(topics[service], request.context.topics))
    keys = (entry.key for entry in services.state(DsnKeys).latest_entries())
    by_number = {key.project: key.service for key in keys if key.service in permitted}
    names = [project if project in permitted else by_number.get(project, project) for project in projects]
    for name in names:
        # A limited token must not learn of other topics, so their services get the same answer as unknown ones.
        if name not in permitted:
            known = ", ".join(permitted[:LISTED_SERVICES]) + (", ..." if len(permitted) > LISTED_SERVICES else "")
            raise RequestError(
                f"there is no project {name[:NAME_CHARACTERS]!r} in this token's topics; a project is a service that "
                f"has a DSN, which `threefold dsn add SERVICE` creates; known: {known or 'none'}"
            )
    return list(dict.fromkeys(names))


def _client_url(request: falcon.Request) -> str:
    """Return the URL at which the client reaches this server, as far as a proxy reports it.

    The plugins refuse a relative URL. The headers need no trust, because only their own sender gets the result.
    """
    scheme, host, prefix = (
        value.partition(",")[0].strip()  # Each proxy of a chain may append its own value.
        for value in (request.forwarded_scheme, request.forwarded_host, request.get_header("X-Forwarded-Prefix") or "")
    )
    return f"{scheme}://{host}{prefix.rstrip('/')}"


def _read_chunks(services: Services, request: falcon.Request) -> dict[str, bytes]:
    """Return the decompressed chunks of a request by their SHA-1. Raises RequestError."""
    content_type = request.content_type or ""
    if not content_type.startswith(falcon.MEDIA_MULTIPART):
        raise MediaTypeError(f"chunks must be sent as {falcon.MEDIA_MULTIPART}, in parts named file or file_gzip")
    chunks = {}
    room_bytes = MAX_REQUEST_BYTES
    try:
        form = _MULTIPART.deserialize(request.bounded_stream, content_type, request.content_length)
        for part in services.client.scheduler.paced(form):
            if part.name not in ("file", "file_gzip"):
                raise RequestError(f"the form has a part {str(part.name)[:40]!r}; known: file, file_gzip")
            data = part.stream.read(room_bytes + 1)
            if part.name == "file_gzip" and len(data) <= room_bytes:
                data = compression_and_charsets.decoded(data, "gzip", MAX_REQUEST_BYTES)
            room_bytes -= len(data)
            if room_bytes < 0:
                raise TooLargeError(f"the chunks of one request may have {MAX_REQUEST_BYTES:,} bytes; send fewer")
            digest = hashlib.sha1(data, usedforsecurity=False).hexdigest()
            if part.filename != digest:
                raise RequestError(f"the chunk {str(part.filename)[:40]!r} is damaged: its SHA-1 is {digest}")
            chunks[digest] = data
    except (falcon.HTTPBadRequest, ValueError) as error:
        reason = getattr(error, "description", None) or str(error)
        raise RequestError(f"the form with the chunks is incomplete or invalid: {reason[:200]}") from error
    if not chunks:
        raise RequestError("the form has no chunk; send each as a part named file or file_gzip")
    return chunks


def _answer(response: falcon.Response, document: dict[str, Any]) -> None:
    response.data = msgspec.json.encode(document)


def _encode_error(_content_type: str | None, _status: int, message: str) -> tuple[str, bytes]:
    return JSON, msgspec.json.encode({"detail": message})


_TOOL_ERRORS = ErrorFormat(_encode_error, {})  # The command line does not read a problem document.
_TOOL_RULES = PathRules(is_tool_path, ignores_trailing_slash=True)
_ORGANIZATION = "/api/0/organizations/{org}"  # Threefold has no organisations, so any name will do.
_PROJECT = "/api/0/projects/{org}/{project}"
_RELEASE = Operation(acknowledge_release, Scope.WRITE)
_RELEASE_FILES = Operation(refuse_release_files, Scope.WRITE)

# Sentry's documents describe these routes, so the OpenAPI document omits them.
_OPERATIONS: dict[str, dict[str, Any]] = {
    f"{_ORGANIZATION}/chunk-upload": {
        "get": Operation(describe_limits, Scope.WRITE),
        "post": Operation(post_chunks, Scope.WRITE),
    },
    f"{_ORGANIZATION}/artifactbundle/assemble": {"post": Operation(assemble, Scope.WRITE)},
    f"{_ORGANIZATION}/repos": {"get": Operation(list_repositories, Scope.WRITE)},
    f"{_ORGANIZATION}/releases": {"post": _RELEASE},
    f"{_ORGANIZATION}/releases/{{version}}": {"get": _RELEASE, "put": _RELEASE},
    f"{_ORGANIZATION}/releases/{{version}}/deploys": {"post": Operation(acknowledge_deploy, Scope.WRITE)},
    f"{_ORGANIZATION}/releases/{{version}}/assemble": {"post": _RELEASE_FILES},
    f"{_PROJECT}/releases/{{version}}/files": {"post": _RELEASE_FILES},
    f"{_PROJECT}/releases": {"post": _RELEASE},
    f"{_PROJECT}/releases/{{version}}": {"get": _RELEASE, "put": _RELEASE},
}
UPLOAD_ROUTES = {
    path: Route(rules=_TOOL_RULES, errors=_TOOL_ERRORS, **operations) for path, operations in _OPERATIONS.items()
}
