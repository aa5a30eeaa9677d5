"""Assembles the features of a facade: their routes, their handlers' dependencies, and their parts of the status.

Routing, permissions, load exemptions, metrics and the OpenAPI document are derived from `ROUTES`. A new route belongs
in the `routes.py` of its feature, and needs no change here. A new protocol needs one `_adapter` line.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

from common.config import Config
from facade.adapter import Adapter
from facade.alerts.cluster_status_section import AlertStatusPart
from facade.alerts.handler_dependencies import AlertServices
from facade.alerts.routes import ALERT_ROUTES
from facade.analysis.routes import ANALYSIS_ROUTES
from facade.api.core_routes import SERVER_ROUTES
from facade.api.handler_dependencies import AdapterState
from facade.api.placement import PLACEMENT_ROUTES
from facade.api.route_types import Route, Routes
from facade.api.tokens import TOKEN_ROUTES
from facade.api.topics import TOPIC_ROUTES
from facade.client.client import Client
from facade.error_tracking.marks.routes import MARK_ROUTES
from facade.error_tracking.migrations.corrected_kinds import CorrectedKinds
from facade.error_tracking.notes.routes import NOTE_ROUTES
from facade.error_tracking.notes.storage import keep_erasing_earlier_versions
from facade.error_tracking.routes import ERROR_ROUTES
from facade.greenlet_scheduler import Event
from facade.ingest.api.collector_gaps import CollectorGaps
from facade.ingest.api.handler_dependencies import IngestServices
from facade.ingest.api.routes import INGEST_ROUTES, POST_MESSAGES
from facade.invitations.handler_dependencies import InvitationServices
from facade.invitations.routes import INVITATION_ROUTES
from facade.plain_text_endpoint import PLAIN_ROUTES
from facade.query.erasure.routes import ERASURE_ROUTES
from facade.query.handler_dependencies import QueryServices
from facade.query.migrations.changed_queries import ChangedQueries
from facade.query.routes import LIST_MESSAGES, QUERY_ROUTES
from facade.query.saved_searches.routes import HAND_OVER_ROUTES, SAVED_SEARCH_ROUTES
from facade.status.feature_interface import StatusPart


def _adapter(folder: str) -> Adapter:
    """Import the adapter in a folder of `facade`. No other module imports anything from such a folder."""
    adapter: Adapter = import_module(f"facade.{folder}.routes").ADAPTER
    return adapter


# The OpenAPI document and the page /api list the routes in this order.
_PARTS: tuple[Routes | Adapter, ...] = (
    PLAIN_ROUTES,
    {
        "/v1/messages": Route(
            in_history=True, for_shippers="msg_field", takes_batches=True, post=POST_MESSAGES, get=LIST_MESSAGES
        )
    },
    QUERY_ROUTES,
    ERROR_ROUTES,
    ANALYSIS_ROUTES,
    MARK_ROUTES,
    NOTE_ROUTES,
    TOPIC_ROUTES,
    ERASURE_ROUTES,
    SAVED_SEARCH_ROUTES,
    ALERT_ROUTES,
    _adapter("otlp"),
    INGEST_ROUTES,
    _adapter("loki"),
    TOKEN_ROUTES,
    HAND_OVER_ROUTES,
    _adapter("sentry"),
    INVITATION_ROUTES,
    _adapter("elasticsearch"),
    PLACEMENT_ROUTES,
    SERVER_ROUTES,
)
ADAPTERS = [part for part in _PARTS if isinstance(part, Adapter)]
ROUTES: Routes = {
    path: route for part in _PARTS for path, route in (part.routes if isinstance(part, Adapter) else part).items()
}


@dataclass(frozen=True, kw_only=True)
class AllServices(InvitationServices, IngestServices, AlertServices, QueryServices):
    """What every handler is called with. A handler declares only the class of its own feature."""


def adapter_states(client: Client, settings: Config, folder: Path | None) -> dict[type[AdapterState], AdapterState]:
    """Create what the adapters keep in one facade."""
    return {kind: kind.create(client, settings, folder) for adapter in ADAPTERS for kind in adapter.state}


def start_background_work(client: Client, states: Iterable[AdapterState], stop: Event) -> None:
    """Start what the features and the adapters do without a request, until `stop` is set."""
    for state in states:
        state.start(stop)
    keep_erasing_earlier_versions(client, stop)


def status_parts(client: Client) -> list[StatusPart]:
    """What the features add to the status of the cluster."""
    return [AlertStatusPart(client), ChangedQueries(client), CorrectedKinds(client), CollectorGaps(client)]
