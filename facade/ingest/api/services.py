"""What the handlers that store messages work with."""

from dataclasses import dataclass

from facade.api.services import Services
from facade.ingest.encoding.maker import MessageMaker
from facade.ingest.sink import Sink


@dataclass(frozen=True, kw_only=True)
class IngestServices(Services):
    """The services of ingestion.

    Attributes:
        maker: makes messages of what clients post, and has the limits on them.
        sink: stores what clients post.
    """

    maker: MessageMaker
    sink: Sink
