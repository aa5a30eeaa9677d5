"""Keeps the `create_app` function of 0.8.0 and earlier working, and two functions of the HTTP parser of 0.9.0.

Threefold itself uses `facade.api.application`.
"""

from collections.abc import Callable, Mapping, Sequence

import falcon

from common.config import Config, Facade, Limits, TopicSettings
from common.query.loki.settings import LOKI_LABELS
from facade.api import application
from facade.api.handler_dependencies import AdapterState, ClusterHttps
from facade.api.responses import MakeDocument, StreamSemaphore
from facade.api.route_types import PathRuleTable
from facade.api.running_queries import RunningQueries
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from facade.auth.cross_site_protection import Origins
from facade.client.client import Client
from facade.client.declined_item_counts import DeclinedCounts
from facade.feature_wiring import ROUTES, AllServices, adapter_states
from facade.ingest.api.http_upload_adapter import SinkIntake
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.store_request_body import Sink
from facade.openapi import OPENAPI_DOCUMENTS
from facade.query.client.live_subscriptions import Subscriptions
from facade.status.metrics import FacadeMetrics


def create_app(
    client: Client,
    subscriptions: Subscriptions,
    streams: StreamSemaphore,
    documents: Mapping[str, MakeDocument],
    *,
    metrics: FacadeMetrics,
    queries: RunningQueries | None = None,
    access: Access | None = None,
    cluster_tokens: ClusterTokens | None = None,
    dsn_keys: AdapterState | None = None,
    declined: DeclinedCounts | None = None,
    origins: Origins | None = None,
    maker: MessageMaker | None = None,
    sink: Sink | None = None,
    topics: Mapping[str, TopicSettings] | None = None,
    destinations: Mapping[str, str] | None = None,
    loki_labels: Sequence[str] = LOKI_LABELS,
    loki_prefer_collector: bool = False,
    cluster_https: ClusterHttps | None = None,
    doubt: str = "",
    has_peers: Callable[[], bool] = lambda: False,
) -> "falcon.App[falcon.Request, falcon.Response]":
    """Create the WSGI application with all features, using defaults for the dependencies that are not given.

    Most arguments become attributes of `AllServices`, which describes them together with its base classes.
    """
    maker = maker or MessageMaker()
    topics = topics or Config().all_topics
    sink = sink or Sink(client, maker)
    settings = Config(facade=Facade(loki_labels=tuple(loki_labels), loki_prefer_collector=loki_prefer_collector))
    states = adapter_states(client, settings, None)
    services = AllServices(
        client=client,
        intake=SinkIntake(sink, topics),
        subscriptions=subscriptions,
        streams=streams,
        documents={**documents, **OPENAPI_DOCUMENTS},
        metrics=metrics,
        maker=maker,
        sink=sink,
        topics=topics,
        formats=sink.formats,
        destinations={} if destinations is None else destinations,
        cluster_tokens=cluster_tokens,
        adapter_states={kind: dsn_keys if isinstance(dsn_keys, kind) else state for kind, state in states.items()},
        declined=declined or DeclinedCounts(client),
        access=access or Access(),
        queries=queries or RunningQueries(),
        cluster_https=cluster_https,
        doubt=doubt,
        has_peers=has_peers,
    )
    return application.create_app(ROUTES, services, origins or Origins())


def limits_for(url: str, limits: Limits) -> Limits:
    """Return the limits for a request to this URL."""
    return PathRuleTable(ROUTES).of(url).limits(limits)


def largest_body_bytes(path: str, limits: Limits) -> int:
    """Return the size above which the server refuses a body for this path."""
    return PathRuleTable(ROUTES).of(path).body_factor * limits.batch_bytes
