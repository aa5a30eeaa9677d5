"""The dependencies of the handlers of queries."""

from dataclasses import dataclass, field, replace
from typing import Self

from common.formats.lines.catalog import FormatCatalog
from common.topics import Topics
from facade.api.handler_dependencies import Services
from facade.query.client.live_subscriptions import Subscriptions, TopicSubscriptions


@dataclass(frozen=True, kw_only=True)
class QueryServices(Services):
    """The services of queries.

    Attributes:
        subscriptions: delivers new messages, only of the topics of the request.
        formats: the line formats that the stage `format` may name.
        seen_fields: a cache for hints. Maps (topics, field name) to the id of a message that has the field.
        format_checks: a cache for format hints. Maps (topics, query) to the monotonic time of its next check.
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
