"""Declares the routes that belong to no feature: health, status, limits, metrics, sign-in and the web UI."""

from typing import Any

from common.security.tokens import Scope
from facade.api import health_and_status
from facade.api.browser_session import SESSION_ROUTE
from facade.api.ca_and_hosts import HOST_ROUTES
from facade.api.route_types import Operation, Route
from facade.api.schema import ClientLimits, HealthStatus
from facade.api.web_ui_files import PAGES
from facade.compression_and_charsets import JSON, TEXT
from facade.status.schema import ClusterStatus, RequestRateHistory

SERVER_ROUTES = {
    "/v1/cluster": Route(
        unqueued=True,
        get=Operation(
            health_and_status.get_document,
            Scope.ADMIN,
            "getCluster",
            "Current status of the cluster",
            {200: {JSON: ClusterStatus}},
        ),
    ),
    "/v1/history": Route(
        unqueued=True,
        get=Operation(
            health_and_status.get_document,
            Scope.ADMIN,
            "getHistory",
            "Recent request rate",
            {200: {JSON: RequestRateHistory}},
        ),
    ),
    **HOST_ROUTES,
    "/v1/session": SESSION_ROUTE,
    "/v1/limits": Route(
        unqueued=True,
        get=Operation(
            health_and_status.get_document, None, "getLimits", "Limits on requests", {200: {JSON: ClientLimits}}
        ),
    ),
    "/livez": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            health_and_status.get_document,
            None,
            "live",
            "Liveness: the process is running",
            {200: {JSON: HealthStatus}},
        ),
    ),
    "/readyz": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            health_and_status.get_document,
            None,
            "ready",
            "Readiness: a logging node is ready",
            {200: {JSON: HealthStatus}},
            (503,),
            verbose_scope=Scope.ADMIN,
            query={"verbose": (str, "If given, report the state of each logging node")},
        ),
    ),
    "/metrics": Route(
        unqueued=True,
        any_host=True,
        get=Operation(
            health_and_status.get_metrics,
            Scope.ADMIN,
            "metrics",
            "Metrics for Prometheus",
            {200: {TEXT: str, "application/openmetrics-text": str}},
        ),
    ),
    "/openapi.json": Route(
        get=Operation(
            health_and_status.get_document,
            None,
            "openapi",
            "This description of the API",
            {200: {JSON: dict[str, Any]}},
        ),
    ),
    **dict.fromkeys((*PAGES, "/assets/{name:path}"), Route(get=Operation(health_and_status.get_document, None))),
}
