"""Runs the table queries of an alert preview within one budget of time and rows, so that it is quick on a large log."""

import time
from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from common import ids
from common.alerts.rules import Rule
from common.errors import UnavailableError
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.pipeline_plans import STAGES, Plan
from common.query.protocol.tables import Tabulate, encoded_plan
from common.query.stages.limit import Limit
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.query.client.table_queries import tabulate

GROWTH = 4  # each range is this many times as long as the one before


class ExhaustedError(Exception):
    """Raised when the tables have used up their time or their rows."""


class BoundedTables:
    """Computes tables until `limit_s` have passed, or they have more than `most_rows` together."""

    def __init__(
        self,
        client: Client,
        rule: Rule,
        timing: Timing,
        must_end: Callable[[], bool],
        *,
        limit_s: float,
        most_rows: int,
    ) -> None:
        self.paced = client.scheduler.paced
        self.caveats = Caveats()
        self._client = client
        self._rule = rule
        self._timing = timing
        self._must_end = must_end
        self._deadline_s = time.monotonic() + limit_s
        self._remaining_rows = most_rows

    def rows(self, plan: Plan, from_ms: int, to_ms: int) -> list[list[Any]]:
        """Run a plan over the rule's matches from `from_ms` up to `to_ms`, and return its rows.

        Raises ExhaustedError if the budget of time or rows is used up.
        """
        if self._must_stop():
            raise ExhaustedError
        # Ask for one row more than the budget has left, which shows whether it is exceeded. If the plan already has the
        # maximum number of stages, the slice drops that limit again.
        limited_stages = (*plan.stages, Limit(self._remaining_rows + 1))[:STAGES]
        request = Tabulate(
            after=ids.last_id(from_ms - 1),
            before=ids.first_id(to_ms),
            search=self._rule.search,
            topics=self._rule.topics,
            plan=encoded_plan(replace(plan, stages=limited_stages)),
            # In a query that uses the current time, "now" is the end of the range, as it is for the evaluator.
            now_ms=to_ms if plan.reads_clock else 0,
        )
        try:
            with tabulate(self._client, request, self._timing, self._must_stop) as answer:
                rows = list(self.paced(answer.rows()))
                self.caveats.add(answer.caveats.without_internal())
        except UnavailableError as error:
            if self._must_stop():  # The table was ended on purpose, so no node has failed.
                raise ExhaustedError from error
            raise
        self._remaining_rows -= len(rows)
        if self._remaining_rows < 0:
            raise ExhaustedError
        return rows

    def _must_stop(self) -> bool:
        return time.monotonic() > self._deadline_s or self._must_end()


def ranges(from_ms: int, to_ms: int, step_ms: int) -> Iterator[tuple[int, int]]:
    """Split a time range into exponentially growing parts, the newest first, aligned to multiples of `step_ms`."""
    length_ms = step_ms
    while to_ms > from_ms:
        begin_ms = max((to_ms - length_ms) // step_ms * step_ms, from_ms)
        yield begin_ms, to_ms
        to_ms = begin_ms
        length_ms *= GROWTH
