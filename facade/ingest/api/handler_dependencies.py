"""The dependencies of the handlers that store messages."""

from collections.abc import Callable
from dataclasses import dataclass, field

from facade.api.handler_dependencies import Services
from facade.ingest.api.abandoned_uploads import AbandonedUploads
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.store_request_body import Sink


@dataclass(frozen=True, kw_only=True)
class IngestServices(Services):
    """The services of ingestion.

    Attributes:
        maker: builds messages from posted data, and enforces the size limits.
        sink: stores what clients post.
        abandoned_uploads: answers the retries of batches whose clients have timed out.
        cluster_id: returns the id of the cluster, by which a collector recognises its log.
        backup_ms: returns when the latest known backup began, or 0.
    """

    maker: MessageMaker
    sink: Sink
    abandoned_uploads: AbandonedUploads = field(default_factory=AbandonedUploads)
    cluster_id: Callable[[], str] = str
    backup_ms: Callable[[], int] = int
