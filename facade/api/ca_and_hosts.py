"""Handles `GET /v1/ca` and `GET /v1/hosts`, which exist for clusters with `[facade] cluster_https`.

They give a client the certificate of the cluster's CA and the URLs of all hosts, so that it can fail over between them.
"""

from typing import Annotated

import falcon
from msgspec import Meta, Struct

from common.cluster.host_roster import https_url
from common.errors import MissingError
from common.security.tokens import Scope
from facade.api import json_body, query_string
from facade.api.handler_dependencies import ClusterHttps, Services
from facade.api.health_and_status import NO_STORE
from facade.api.route_types import Operation, Route
from facade.compression_and_charsets import JSON, TEXT


class HostUrls(Struct, frozen=True):
    """The HTTPS URLs of the hosts, as far as this one knows."""

    urls: Annotated[list[str], Meta(description="The hosts of the cluster, including those that are down")]
    removed: Annotated[list[str], Meta(description="The hosts that were removed; a client should stop using them")]


def get_ca(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    query_string.refuse_unknown(request.params, ())
    response.data = _cluster_https(services).ca_pem.encode()
    response.content_type = TEXT
    response.set_headers(NO_STORE)


def get_hosts(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Respond with the HTTPS URLs of the cluster's current hosts, and of those that were removed."""
    query_string.refuse_unknown(request.params, ())
    roster = _cluster_https(services).hosts.roster
    urls = [https_url(host) for host in roster.active]
    removed = [https_url(entry.address) for entry in roster.entries if entry.removed]
    json_body.answer(response, HostUrls(urls, removed))
    response.set_headers(NO_STORE)


def _cluster_https(services: Services) -> ClusterHttps:
    if not services.cluster_https:
        raise MissingError("this server does not use a CA of the cluster: set [facade] cluster_https = true")
    return services.cluster_https


HOST_ROUTES = {
    "/v1/ca": Route(
        get=Operation(
            get_ca, None, "getCa", "The certificate of the cluster's CA, as PEM", {200: {TEXT: str}}, (400, 404)
        )
    ),
    "/v1/hosts": Route(
        unqueued=True,
        get=Operation(
            get_hosts, Scope.WRITE, "getHosts", "The HTTPS URLs of the hosts", {200: {JSON: HostUrls}}, (400, 404)
        ),
    ),
}
