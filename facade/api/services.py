"""What the handlers of requests work with."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from msgspec import UNSET, UnsetType

from common.alerts.rules import Rule
from common.config import TopicSettings
from common.formats.lines.catalog import FormatCatalog
from common.query.loki.origins import Origin
from common.query.loki.settings import LOKI_LABELS
from common.topics import DEFAULT, Topics
from facade.api.responses import MakeDocument, StreamSemaphore
from facade.api.running import RunningQueries
from facade.auth.access import Access
from facade.auth.cluster_tokens import ClusterTokens
from facade.client.client import Client
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.sink import Sink
from facade.query.advisor.findings import Findings
from facade.query.client.subscriptions import Subscriptions, TopicSubscriptions
from facade.status.metrics import FacadeMetrics


@dataclass(frozen=True, slots=True)
class Services:
    """The first argument of every handler. Its client and subscriptions reach only the topics of the request.

    Attributes:
        client, subscriptions, streams, documents, metrics, queries, maker, access, loki_labels, cluster_tokens:
            see `facade.app.create_app`.
        doubt, has_peers: see `facade.app.create_app`.
        loki_origin: how LogQL ranks what the collector knows against the fields of a line.
        sink: stores what clients post.
        check_interval_s: how often an idle event stream checks whether it must end.
        topics: the settings of the declared topics by their stored names, beginning with "" for `default`.
        destinations: the kinds of the configured destinations of alerts, by name.
        seen_fields: for hints: by the topics of a client and the name of a field, the id of a message that has it.
        format_checks: see `late_formats`: by topics and query, until when it needs no check, by the monotonic clock.
        rule_advice: when each alert rule was last checked for mistakes, by the monotonic clock, and the result.
    """

    client: Client
    subscriptions: Subscriptions | TopicSubscriptions
    streams: StreamSemaphore
    documents: Mapping[str, MakeDocument]
    metrics: FacadeMetrics
    maker: MessageMaker
    sink: Sink
    check_interval_s: float
    topics: Mapping[str, TopicSettings]
    seen_fields: dict[tuple[Topics, str], str] = field(default_factory=dict)
    format_checks: dict[tuple[Topics, str], float] = field(default_factory=dict)
    rule_advice: dict[Rule, tuple[float, Findings]] = field(default_factory=dict)
    destinations: Mapping[str, str] = field(default_factory=dict)
    queries: RunningQueries = field(default_factory=RunningQueries)
    access: Access = field(default_factory=Access)
    loki_labels: tuple[str, ...] = LOKI_LABELS
    loki_origin: Origin = Origin.FALLBACK
    cluster_tokens: ClusterTokens | None = None
    doubt: str = ""
    has_peers: Callable[[], bool] = field(default=lambda: False)

    @property
    def default_topic(self) -> str | UnsetType:
        """The member `topic` of a message in `default`, which it has only if topics are declared."""
        return DEFAULT if self.has_topics else UNSET

    @property
    def formats(self) -> FormatCatalog:
        return self.sink.formats

    @property
    def has_topics(self) -> bool:
        """True if topics are declared. Until then, `@topic` in a query is the name of a field."""
        return len(self.topics) > 1

    def within(self, topics: Topics) -> "Services":
        """The same services for a request that covers only some topics."""
        if topics is None:
            return self
        return replace(self, client=self.client.within(topics), subscriptions=self.subscriptions.within(topics))
