"""The dependencies of the handlers of Loki's read API."""

from dataclasses import dataclass

from common.query.loki.host_pod_file_labels import Origin
from facade.query.handler_dependencies import QueryServices


@dataclass(frozen=True, kw_only=True)
class LokiServices(QueryServices):
    """The services of Loki's read API.

    Attributes:
        loki_labels: the fields that are shown as labels of records from other routes.
        loki_prefer_collector: what the collector knows wins over a field of the line itself.
    """

    loki_labels: tuple[str, ...]
    loki_prefer_collector: bool

    @property
    def loki_origin(self) -> Origin:
        """Whether the collector's labels win over a line's own fields, or are only a fallback for them."""
        return Origin.PREFERRED if self.loki_prefer_collector else Origin.FALLBACK
