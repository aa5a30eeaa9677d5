"""Defines `Services`, the bundle of dependencies that every request handler receives as its first argument."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any, NamedTuple, Protocol, Self, TypeVar, cast

import falcon
from msgspec import UNSET, Meta, Struct, UnsetType

from common.cluster.host_roster import RosterFile
from common.protocol.log_message import Message
from common.protocol.roster_exchange import HostEntry
from common.topics import DEFAULT, Topics, TopicSettings
from facade.api.responses import CHECK_INTERVAL_S, KEEP_ALIVE_S, MakeDocument, StreamSemaphore
from facade.api.running_queries import RunningQueries
from facade.auth import cookie
from facade.auth.access import Access, has_credentials
from facade.auth.cluster_token_sync import ClusterTokens
from facade.auth.cross_site_protection import Header
from facade.auth.sign_outs import SignOuts
from facade.client.client import Client
from facade.client.declined_item_counts import DeclinedCounts
from facade.client.write_outcomes import Dropped
from facade.greenlet_scheduler import Event
from facade.status.metrics import FacadeMetrics


class ClusterHttps(NamedTuple):
    """The certificate of the cluster's CA, and the hosts that serve HTTPS with it."""

    ca_pem: str
    hosts: RosterFile


class Intake(Protocol):
    """Turns the body of a single post into a message. Ingestion provides this, with its formats, masks and drops."""

    def message_of(self, request: falcon.Request) -> Message | Dropped:
        """The message with a new id, its topic and its key; raises RequestError if the request is not valid."""

    def masked(self, stored: Message) -> Message:
        """A stored message with today's masks applied."""


class ListedUpload(Struct, frozen=True):
    """A file that a build has uploaded for a service, without its content."""

    kind: Annotated[str, Meta(description="Such as `source map`")]
    service: Annotated[str, Meta(description="The service to whose events it applies")]
    id: Annotated[str, Meta(description="The debug id by which events name it")]
    file: Annotated[str, Meta(description="Its name in the build")]
    release: Annotated[str | None, Meta(description="The release of its last upload; null if that named none")]
    bytes: Annotated[int, Meta(description="Its size")]
    stored_bytes: Annotated[int, Meta(description="What counts towards the size limit: compressed, with its script")]
    uploaded: Annotated[str, Meta(description="When it was last uploaded")]


class AdapterState:
    """Something that an adapter keeps in each facade. A subclass overrides only what it needs."""

    revocation_hint = ""  # It is added to the error for an unknown token, whose name may be that of a key.

    @classmethod
    def create(cls, _client: Client, _settings: Any, _folder: Path | None, /) -> Self:
        """Make the object of one facade, given its whole `Config`, and its data folder if it has one."""
        return cls()

    def start(self, _stop: Event, /) -> None:
        """Start background work, which ends when the event is set."""

    def warnings(self) -> list[str]:
        """Return warnings about credentials, for the status of the cluster."""
        return []

    def warnings_after_revoking(self, _token_name: str, /) -> list[str]:
        """Return what an operator should know who has just revoked a token."""
        return []

    def uploads(self, _services: "Services", /) -> list[ListedUpload]:
        """Return the uploaded files that a request may see in the list of sources, the latest first."""
        return []


S = TypeVar("S", bound=AdapterState)


@dataclass(frozen=True, kw_only=True)
class Services:
    """The first argument of every handler. Its client reaches only the topics of the request.

    A feature adds what it needs in a subclass.

    Attributes:
        client: sends requests to the other services.
        intake: makes the messages of `POST /facade`.
        streams: limits how many streamed responses are open.
        documents: functions that make complete (not streamed) responses, by path.
        metrics: counts requests; served at `/metrics`.
        queries: tracks the read requests, for the status.
        access: decides which requests are allowed. By default, all are.
        cluster_tokens: keeps the tokens of `access` up to date; None if there are no tokens.
        sign_outs: the sign-ins that `access` refuses; None if there are no tokens.
        adapter_states: what the adapters keep in this facade, by class.
        declined: counts the items that senders offer but Threefold does not store.
        cluster_https: what clients may learn under `[facade] cluster_https`; None if that is off.
        doubt: why this host must not write to its archive; see `common.data_folder.copy_detection`.
        has_peers: returns whether the cluster has other hosts.
        host_entries: returns the cluster's hosts, including removed ones. It is empty without `threefold serve`.
        topics: the settings of the declared topics by their stored names, beginning with "" for `default`.
    """

    client: Client
    intake: Intake
    streams: StreamSemaphore
    documents: Mapping[str, MakeDocument]
    metrics: FacadeMetrics
    topics: Mapping[str, TopicSettings]
    declined: DeclinedCounts
    adapter_states: Mapping[type[AdapterState], AdapterState] = field(default_factory=dict)
    queries: RunningQueries = field(default_factory=RunningQueries)
    access: Access = field(default_factory=Access)
    cluster_tokens: ClusterTokens | None = None
    sign_outs: SignOuts | None = None
    cluster_https: ClusterHttps | None = None
    doubt: str = ""
    has_peers: Callable[[], bool] = field(default=lambda: False)
    host_entries: Callable[[], tuple[HostEntry, ...]] = tuple

    def credential_logs(self, header: Header) -> list[ClusterTokens | SignOuts]:
        """Return the logs of revocations on which the credentials of a request depend."""
        if not self.cluster_tokens or not has_credentials(header):
            return []
        if self.sign_outs and cookie.NAME in (header("Cookie") or ""):
            return [self.cluster_tokens, self.sign_outs]
        return [self.cluster_tokens]

    @property
    def check_interval_s(self) -> float:
        """How often an idle event stream wakes up. With tokens, it must notice soon that its own was revoked."""
        return CHECK_INTERVAL_S if self.access.may_be_revoked else KEEP_ALIVE_S

    @property
    def default_topic(self) -> str | UnsetType:
        """The `topic` member to show for a message in the default topic. It is omitted unless topics are declared."""
        return DEFAULT if self.has_topics else UNSET

    @property
    def has_topics(self) -> bool:
        """True if topics are declared. Until then, `@topic` in a query is the name of a field."""
        return len(self.topics) > 1

    def state(self, kind: type[S]) -> S:
        """Return this facade's object of a class that an `Adapter` has declared."""
        return cast(S, self.adapter_states[kind])

    def within(self, topics: Topics) -> Self:
        """Return a copy whose client can reach only `topics`. None means no restriction."""
        if topics is None:
            return self
        return replace(self, client=self.client.within(topics))
