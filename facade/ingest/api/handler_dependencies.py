"""The dependencies of the handlers that store messages."""

from dataclasses import dataclass, field

from facade.api.handler_dependencies import Services
from facade.ingest.api.abandoned_uploads import AbandonedUploads
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.sentry.logged_exceptions import LoggedExceptions
from facade.ingest.store_request_body import Sink


@dataclass(frozen=True, kw_only=True)
class IngestServices(Services):
    """The services of ingestion.

    Attributes:
        maker: builds messages from posted data, and enforces the size limits.
        sink: stores what clients post.
        logged_exceptions: remembers the latest events of Sentry's SDKs, for the logs that follow them.
        abandoned_uploads: answers the retries of batches whose clients have timed out.
    """

    maker: MessageMaker
    sink: Sink
    logged_exceptions: LoggedExceptions = field(default_factory=LoggedExceptions)
    abandoned_uploads: AbandonedUploads = field(default_factory=AbandonedUploads)
