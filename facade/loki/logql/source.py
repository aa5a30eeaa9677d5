"""Where a query gets its tables and messages."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any, TypeVar

import msgspec

from common.client.discovery import LOGGING
from common.errors import RequestError, UnavailableError
from common.protocol.messages import Page, Read
from common.protocol.search import TOO_LONG, Search
from common.query.caveats import Caveats
from common.query.loki.origins import Origin
from common.query.loki.stages import LogQuery
from common.query.plan import Plan
from common.query.protocol.tables import PLAN_CHARACTERS, Tabulate, encoded_plan
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.loki.logql.pipeline import LogPipeline
from facade.memory import LogqlMemory
from facade.query.client.scans import DividedScan
from facade.query.client.tables import fetch_table
from facade.scheduler import TimeSlices

T = TypeVar("T")

_decode_rows = msgspec.json.Decoder(list[tuple[Any, ...]]).decode


class LogSource:
    """The log as one request sees it. The work ends when `must_end` returns True.

    Args:
        held: gets the reservation of `memory`.

    Attributes:
        labels: the setting `loki_labels`.
        origin: what the setting `loki_prefer_collector` means.
        memory: counts what the query keeps.
        caveats: of the answer, under the names that its user knows.
        hints: further warnings.
    """

    def __init__(
        self,
        client: Client,
        timing: Timing,
        must_end: Callable[[], bool],
        labels: Sequence[str],
        held: ExitStack,
        *,
        origin: Origin = Origin.FALLBACK,
    ) -> None:
        self._client = client
        self._timing = timing
        self._must_end = must_end
        self.labels = labels
        self.origin = origin
        self.scheduler = client.scheduler
        self.memory = LogqlMemory(client.answers, client.memory, held, must_end)
        self.caveats = Caveats()
        self.hints: list[str] = []
        self._slices = TimeSlices(client.scheduler)

    def pipeline(self, query: LogQuery) -> LogPipeline:
        """The work for a log query under the settings of this server; raises RequestError."""
        return LogPipeline(query, self.labels, self.origin)

    def rows(
        self, search: Search, after: str, before: str, plan: Plan, on_caveats: Callable[[Caveats], None] | None = None
    ) -> Iterator[tuple[Any, ...]]:
        """The rows of a table about the matches between two ids. Its pages are decoded one by one.

        `on_caveats` gets those of a table that reads numbers, in order to name them for `caveats`.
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
