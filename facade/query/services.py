"""What the handlers of queries work with."""

from dataclasses import dataclass, field, replace
from typing import Self

from common.formats.lines.catalog import FormatCatalog
from common.topics import Topics
from facade.api.services import Services
from facade.query.client.subscriptions import Subscriptions, TopicSubscriptions


@dataclass(frozen=True, kw_only=True)
class QueryServices(Services):
    """The services of queries.

    Attributes:
        subscriptions: delivers new messages, only of the topics of the request.
        formats: the line formats that the stage `format` may name.
        seen_fields: for hints: by the topics of a client and the name of a field, the id of a message that has it.
        format_checks: see `late_formats`: by topics and query, until when it needs no check, by the monotonic clock.
    """

    subscriptions: Subscriptions | TopicSubscriptions
    formats: FormatCatalog
    seen_fields: dict[tuple[Topics, str], str] = field(default_factory=dict)
    format_checks: dict[tuple[Topics, str], float] = field(default_factory=dict)

    def within(self, topics: Topics) -> Self:
        """Narrow the subscriptions as well as the client."""
        if topics is None:
            return self
        return replace(super().within(topics), subscriptions=self.subscriptions.within(topics))
