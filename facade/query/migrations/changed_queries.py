"""Names in the status the rules and saved searches whose queries meant something else up to 0.10.0."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Container, Iterator, Mapping

from prometheus_client.core import Metric

from common.alerts.rule_encoding import RULES
from common.errors import RequestError, ServiceError
from common.protocol.admin import Report
from common.protocol.status_diagnosis import Diagnosis
from common.query.migrations.earlier_grammar import has_new_meaning
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from facade.client.client import Client
from facade.query.saved_searches.storage import SEARCHES
from facade.status.status_collection import ANSWER_S
from facade.status.warning_types import Concern

RECHECK_S = 2.0  # While the status names a query, or the log cannot be read, it is read again this often.
IDLE_S = 600.0  # Otherwise only an import can add such a query.
REMEDY = "Check that each finds what you want, and save it again."


class ChangedQueries:
    """The `StatusPart` that names them until they are saved again. `clock` gives seconds from any start."""

    def __init__(self, client: Client, clock: Callable[[], float] = time.perf_counter) -> None:
        self._client = client
        self._clock = clock
        self._names: dict[str, list[str]] = {}  # by the noun for them
        self._reading: asyncio.Future[None] | None = None
        self._read_at_s = float("-inf")

    def begin(
        self, _messages_nodes: Collection[str], _listed: Container[str]
    ) -> Callable[[Mapping[str, Report]], None]:
        return self._read_if_due

    def why_not_safe(self) -> str:
        return ""

    def warnings(self) -> Iterator[str]:
        for noun, names in self._names.items():
            if names:
                listed = ", ".join(f"the {noun} {name}" for name in names)
                text = f"the upgrade has changed the meaning of {listed}: check each query, and save it again"
                yield Concern(text, f"the meaning of a {noun}", REMEDY)

    def follow(self, diagnosis: Diagnosis) -> None:
        """The diagnosis does not matter here."""

    def metrics(self) -> Iterator[Metric]:
        return iter(())

    def _read_if_due(self, reports: Mapping[str, Report]) -> None:
        """Read the log in the background. Only the first status waits for that, and only briefly."""
        is_first = self._reading is None
        if not reports or self._clock() < self._read_at_s or (self._reading and not self._reading.done()):
            return
        self._read_at_s = self._clock() + RECHECK_S
        self._reading = self._client.scheduler.started(self._read)
        if is_first:
            with contextlib.suppress(TimeoutError):
                self._client.scheduler.wait(self._reading, ANSWER_S)

    def _read(self) -> None:
        try:
            rules = replicated_objects.read(self._client, RULES, Timing())
            searches = replicated_objects.read(self._client, SEARCHES, Timing())
        except (ServiceError, RequestError):  # The status already says that the log cannot be read.
            return
        earlier_queries = {
            name: entry.search.query
            for name, entry in searches.items()
            if entry.search and not entry.search.has_current_grammar
        }
        paced_names = self._client.scheduler.paced(sorted(earlier_queries))
        self._names = {
            "rule": sorted(name for name, entry in rules.items() if entry.has_new_meaning),
            "saved search": [name for name in paced_names if has_new_meaning(earlier_queries[name])],
        }
        if not any(self._names.values()):
            self._read_at_s = self._clock() + IDLE_S
