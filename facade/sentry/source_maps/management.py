"""`/v1/source-maps`: lists and deletes source maps. No route returns their content, which is source code."""

from typing import Annotated

import falcon
import structlog
from msgspec import Meta, Struct

from common import ids
from common.errors import MissingError
from common.security.tokens import Scope
from common.topics import includes
from facade.api import json_body, query_string
from facade.api.handler_dependencies import AdapterState, ListedUpload, Services
from facade.api.route_types import TOPICS, Named, Operation, Route
from facade.compression_and_charsets import JSON
from facade.sentry.dsn_keys import DsnKeys
from facade.sentry.source_maps.bundles import parse_debug_id
from facade.sentry.source_maps.catalogue import BlobEntry, oldest_first
from facade.sentry.source_maps.store import PRESENT_S, MapStore

log = structlog.get_logger()


class SourceMapList(Struct, frozen=True):
    """Source maps, without their content."""

    source_maps: Annotated[list[ListedUpload], Meta(description="The most recently uploaded first")]


class MapsInSources(AdapterState):
    """Adds the source maps to the list of sources."""

    def uploads(self, services: Services, /) -> list[ListedUpload]:
        return _visible_maps(services)


def list_maps(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """List the maps of one service, or of all."""
    query_string.refuse_unknown(request.params, ("service", "topic"))
    service = _service_in(request)
    listed = [upload for upload in _visible_maps(services) if service in (None, upload.service)]
    json_body.answer(response, SourceMapList(listed))


def delete_map(services: Services, request: falcon.Request, response: falcon.Response, debug_id: str) -> None:
    """Delete a map in one service or in all, and wait until no host applies it any more."""
    query_string.refuse_unknown(request.params, ("service",))
    service = _service_in(request)
    debug_id = parse_debug_id(debug_id)
    store = services.state(MapStore)
    store.catalogue.refresh()

    # These include the uploads that a later one has replaced, which would otherwise take its place.
    stored = [entry for entry in store.catalogue.entries if entry.state == "stored" and entry.debug_id == debug_id]
    entries = [entry for entry in oldest_first(stored) if service in (None, entry.service)]
    if not entries:
        raise MissingError(f"there is no such source map {debug_id}; `threefold source-maps list` shows them")
    store.cleanup.hide(entries, overrules_renewal=True)
    log.info("source map deleted", debug_id=debug_id, client=request.context.client)
    services.client.scheduler.sleep(PRESENT_S)
    json_body.answer(response, SourceMapList(list({entry.service: _listed(entry) for entry in entries}.values())))


def _service_in(request: falcon.Request) -> str | None:
    params = {name: value for name, value in request.params.items() if name != "topic"}  # Only that may be repeated.
    return query_string.single(params).get("service")


def _visible_maps(services: Services) -> list[ListedUpload]:
    """List the maps of the services that have or had a DSN key for a topic of the request. Raises ServiceError."""
    catalogue = services.state(MapStore).catalogue
    catalogue.refresh()
    entries = oldest_first(catalogue.maps.values())
    if entries and services.client.topics is not None:
        keys = services.state(DsnKeys)
        keys.log.require_current()
        visible = {
            known.key.service for known in keys.latest_entries() if includes(services.client.topics, known.key.topic)
        }
        entries = [entry for entry in entries if entry.service in visible]
    return [_listed(entry) for entry in services.client.scheduler.paced(reversed(entries))]


def _listed(entry: BlobEntry) -> ListedUpload:
    return ListedUpload(
        kind="source map",
        service=entry.service,
        id=entry.debug_id,
        file=entry.file,
        release=entry.release or None,
        bytes=entry.sizes[0],
        stored_bytes=entry.stored_bytes,
        uploaded=ids.time_text(entry.version),
    )


_MAPS = {200: {JSON: SourceMapList}}
_SERVICE: Named = {"service": (str, "Only the maps of this service")}
_DebugId = Annotated[str, Meta(extra_json_schema={"format": "uuid"}, examples=["6f1c2a9e-3b7d-4c58-9e21-0a4b8d7f5c36"])]
MANAGEMENT_ROUTES = {
    "/v1/source-maps": Route(
        get=Operation(
            list_maps, Scope.READ, "listSourceMaps", "Uploaded source maps", _MAPS, (400, 503), query=_SERVICE | TOPICS
        ),
    ),
    "/v1/source-maps/{debug_id}": Route(
        in_path={"debug_id": (_DebugId, "Debug id of a source map")},
        delete=Operation(
            delete_map, Scope.ADMIN, "deleteSourceMap", "Delete a source map", _MAPS, (400, 404, 503), query=_SERVICE
        ),
    ),
}
