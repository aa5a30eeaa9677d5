"""What the handlers of Loki's read API keep in each facade."""

from pathlib import Path
from typing import Self

from common.config import Config
from facade.api.handler_dependencies import AdapterState
from facade.client.client import Client
from facade.memory_limits import MemoryPool


class LokiState(AdapterState):
    """The settings and the limits of Loki's read API.

    Attributes:
        labels: the fields that are shown as labels of records from other routes.
        queries, label_lists: have one unit for each LogQL query, and each list of labels, that may run.
    """

    def __init__(self, client: Client, settings: Config) -> None:
        self.labels = tuple(sorted(set(settings.facade.loki_labels)))
        self.queries = MemoryPool(client.scheduler, client.memory.logql_queries)
        self.label_lists = MemoryPool(client.scheduler, client.memory.logql_queries)

    @classmethod
    def create(cls, client: Client, settings: Config, _folder: Path | None, /) -> Self:
        return cls(client, settings)
