"""The requests to the log. They are yielded, so that a facade and a messages node can each send them in their way."""

from collections import defaultdict
from collections.abc import Callable, Generator, Iterator
from typing import Any, TypeVar, cast

import msgspec
from msgspec.structs import replace

from common import ids
from common.changes.periods import SteppedPeriod
from common.changes.series import ActiveSteps, StepsByPeriod
from common.protocol.content import Message
from common.protocol.messages import Page, Read, Survey, Surveyed
from common.protocol.search import NO_SEARCH, Search, staged_of
from common.protocol.tables import Answer, Tabulate, encoded_plan
from common.query import parser
from common.query.dimensions import RECORD_KEY, RECORD_KIND
from common.query.expressions import Dimension, Value
from common.query.plan import combined
from common.query.reducers.summaries import Summary
from common.query.reducers.templates import Paced
from common.query.stages.stats import Stats

ResultT = TypeVar("ResultT")

LogRequest = Tabulate | Read | Survey
# The caller sends back the whole `Answer` for a Tabulate, one `Page` for a Read, and one `Surveyed` for a Survey.
Asking = Generator[LogRequest, Any, ResultT]
CountsByGroup = dict[tuple[Any, ...], StepsByPeriod]

MOST_GROUPS = 20_000  # in one period
_STEP_FACTOR = 10**12  # A step and its count travel as one number: step * _STEP_FACTOR + count.


class LogReader:
    """Asks about the messages that match a search.

    Attributes:
        truncated: the periods that had over MOST_GROUPS groups.
    """

    def __init__(self, search: Search, paced: Paced) -> None:
        self.paced = paced
        self.truncated = set[SteppedPeriod]()
        self._search = search

    def oldest_ms(self) -> Asking[int | None]:
        """The time of the oldest message, whether it matches or not."""
        message = yield from _first(Read(after="", limit=1, search=NO_SEARCH))
        return ids.time_ms(message.id) if message else None

    def message_at(self, time_ms: int, query: str) -> Asking[Message | None]:
        after, before = _bounds(time_ms, time_ms + 1)
        return (yield from _first(Read(after=after, before=before, limit=1, search=self._narrowed(query))))

    def fields(self, period: SteppedPeriod, is_wanted: Callable[[str], bool]) -> Asking[dict[str, Summary]]:
        """The frequent values of some fields, by name."""
        after, before = _bounds(period.start_ms, period.end_ms)
        summaries = defaultdict[str, Summary](Summary)
        while True:
            reply: Surveyed = yield Survey(after=after, before=before, search=self._search)
            for name, summary in reply.fields:
                if is_wanted(name):
                    summary.add_to(summaries[name])
            if reply.next is None:
                return summaries
            before = reply.next

    def rows(self, period: SteppedPeriod, query: str, table: str) -> Asking[Iterator[list[Any]]]:
        """The rows of a table that begins with `stats`, about the matches of `query`. Kinds come as their keys."""
        plan = parser.parse_table(table, step_ms=period.step_ms).plan
        stats = cast("Stats", plan.stages[0])
        by = tuple(Dimension(by.name, Value(RECORD_KEY)) if by.name == RECORD_KIND else by for by in stats.by)
        plan = replace(plan, stages=(replace(stats, by=by), *plan.stages[1:]))
        after, before = _bounds(period.start_ms, period.end_ms)
        answer: Answer = yield Tabulate(
            after=after, before=before, search=self._narrowed(query), plan=encoded_plan(plan)
        )
        return iter(self.paced(answer.rows()))

    def count(self, counts: CountsByGroup, period: SteppedPeriod, by: str, query: str = "") -> Asking[None]:
        """Add the steps of a period to `counts`, for each group of some dimensions."""
        # The second `stats` leaves one row for each group. `values` sorts, so its three lists are in the same order.
        step = f"floor(oldest / {period.step_ms}) - {period.start_ms // period.step_ms}"
        table = (
            f"| stats count() as n, min(@time) as oldest, max(@time) as newest by {by}, @time"
            f" | math ({step}) * {_STEP_FACTOR} + n as packed"
            f" | stats values(oldest), values(newest), values(packed), sum(n) as lines by {by}"
            f" | sort lines desc | limit {MOST_GROUPS}"
        )
        rows = yield from self.rows(period, query, table)
        for number, (*group, firsts, lasts, packed, _) in enumerate(rows, 1):
            lines = (cell % _STEP_FACTOR for cell in msgspec.json.decode(packed))
            active = ActiveSteps.of(msgspec.json.decode(firsts), msgspec.json.decode(lasts), lines)
            counts.setdefault(tuple(group), {})[period] = active
            if number == MOST_GROUPS:
                self.truncated.add(period)

    def _narrowed(self, query: str) -> Search:
        if not query:
            return self._search
        return Search.of(combined([staged_of(self._search), parser.parse(query)]))


def _first(request: Read) -> Asking[Message | None]:
    while True:
        page: Page = yield request
        if page.entries or page.next is None:
            return next(iter(page.entries), None)
        request = replace(request, after=page.next)


def _bounds(start_ms: int, end_ms: int) -> tuple[str, str]:
    return ids.last_id(start_ms - 1) if start_ms else "", ids.first_id(end_ms)
