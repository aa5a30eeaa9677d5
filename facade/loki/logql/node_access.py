"""Gives a LogQL query its access to the logging nodes, and holds the state of one request: memory and warnings."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any, TypeVar

import msgspec

from common.client.discovery import LOGGING
from common.errors import RequestError, UnavailableError
from common.protocol.requests_and_replies import Page, Read
from common.protocol.search import TOO_LONG, Search
from common.query.hints.result_warnings import Caveats
from common.query.loki.logql_syntax_tree import LogQuery
from common.query.pipelines.pipeline_plans import Plan
from common.query.protocol.tables import PLAN_CHARACTERS, Tabulate, encoded_plan
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.greenlet_scheduler import TimeSlices
from facade.loki.logql.pipeline import LogPipeline
from facade.loki.logql.query_memory import LogqlMemory
from facade.query.client.parallel_scans import DividedScan
from facade.query.client.table_queries import fetch_table

T = TypeVar("T")

_decode_rows = msgspec.json.Decoder(list[tuple[Any, ...]]).decode


class LogSource:
    """The log as one request sees it. The work ends when `must_end` returns True.

    Args:
        held: keeps the reservation of `memory` until the request is over.

    Attributes:
        labels: the fields that count as stream labels, from the setting `loki_labels`.
        memory: counts the memory that the query holds.
        caveats: the skipped values and approximate results, which become warnings.
        hints: further warnings.
    """

    def __init__(
        self,
        client: Client,
        timing: Timing,
        must_end: Callable[[], bool],
        labels: Sequence[str],
        held: ExitStack,
    ) -> None:
        self._client = client
        self._timing = timing
        self._must_end = must_end
        self.labels = labels
        self.scheduler = client.scheduler
        self.memory = LogqlMemory(client.answers, client.memory, held, must_end)
        self.caveats = Caveats()
        self.hints: list[str] = []
        self._slices = TimeSlices(client.scheduler)

    def pipeline(self, query: LogQuery) -> LogPipeline:
        """The work for a log query under the settings of this server; raises RequestError."""
        return LogPipeline(query, self.labels)

    def rows(
        self, search: Search, after: str, before: str, plan: Plan, on_caveats: Callable[[Caveats], None] | None = None
    ) -> Iterator[tuple[Any, ...]]:
        """Run a table query over the matches between two ids, and yield its rows, decoding one page at a time.

        `on_caveats` is called with the table's caveats, so that the caller can report them under LogQL's names.
        """
        request = Tabulate(after=after, before=before, search=search, plan=encoded_plan(plan))
        if len(request.plan) > PLAN_CHARACTERS:
            raise RequestError(TOO_LONG)
        answer = fetch_table(self._client, request, self._timing, self._must_end, self.memory.add)
        if on_caveats:
            on_caveats(answer.caveats)
        for page in answer.pages:
            yield from self.paced(_decode_rows(page.json_rows()))

    def pages(self, request: Read, wanted: float) -> Generator[Page, None, None]:
        """The pages of a scan, whose caller stops after about `wanted` messages."""
        with DividedScan(self._client, request, Page, self._timing, wanted=wanted) as scan:
            yield from self.paced(scan)

    def paced(self, items: Iterable[T], /) -> Iterator[T]:
        """Yield items while letting other requests run. All loops of a query share one time slice."""
        return self._slices.paced(items, self._raise_if_ended)

    def _raise_if_ended(self) -> None:
        if self._must_end():
            raise UnavailableError(LOGGING, "the request was ended before the query was complete")
