"""Builds the requests with which the detectors of changes read the log, and decodes the responses.

It does no I/O. Its methods are generators that yield each request and are sent the response. So both a facade and a
messages node can run them, each with its own transport.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from common import ids
from common.analysis import largest_services
from common.analysis.changes import time_series_query_stages
from common.analysis.changes.baseline_periods import SteppedPeriod, Timeline
from common.analysis.changes.time_series import ActiveSteps, StepsByPeriod
from common.error_tracking.failure_counts import count_failures
from common.error_tracking.logged_copies import EVENTS, follow_events
from common.error_tracking.marks.error_states import MarksOnEvents, Occurrences, occurrences_from_rows, occurrences_plan
from common.error_tracking.marks.limited_lines import ready_for_marks
from common.error_tracking.marks.search_conditions import in_services, narrowed_search, without_services
from common.error_tracking.tables_by_key import with_kind_keys
from common.fair_shares import within_limit
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Page, Read
from common.protocol.search import NO_SEARCH, Search
from common.query.conditions.counting_entries import each_entry_once
from common.query.grouping.time_buckets import trend_step_ms
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, combined
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.tables import Answer, Tabulate, encoded_plan
from common.query.reducers.message_templates import Paced
from common.query.stages.where import Where
from common.query.syntax import parser
from common.query.values.text_normalisation import folded

ResultT = TypeVar("ResultT")

LogRequest = Tabulate | Read
# The caller sends back the whole `Answer` for a Tabulate, and one `Page` for a Read.
RequestGenerator = Generator[LogRequest, Any, ResultT]
CountsByGroup = dict[tuple[Any, ...], StepsByPeriod]

MAX_GROUPS = 20_000  # in one period
MAX_ACTIVE_STEPS = 1_500_000  # of all groups and periods; each takes 24 bytes


class SharedRows(NamedTuple):
    """The rows of a table whose limit all services share.

    Attributes:
        crowded_out: the services that have given way, and may lack rows.
        is_full: even without those, the table was too long, so any service may lack rows.
    """

    rows: list[list[Any]]
    crowded_out: list[str | None]
    is_full: bool

    @property
    def is_truncated(self) -> bool:
        return self.is_full or bool(self.crowded_out)


class LogReader:
    """Builds the queries of the detectors, restricted to one search, and decodes their responses.

    Attributes:
        truncated: for each period that had over MAX_GROUPS groups, the tables that were cut, without their rows.
        skipped: the earlier days for which time or memory ran out.
        lacks_durations: a limit has left some durations unread.
    """

    def __init__(self, search: Search, paced: Paced, is_late: Callable[[], bool]) -> None:
        self.paced = paced
        self.truncated: dict[SteppedPeriod, list[SharedRows]] = {}
        self.skipped = set[SteppedPeriod]()
        self.lacks_durations = False
        self._search = search
        self._is_late = is_late
        self._active_steps = 0

    @property
    def has_search(self) -> bool:
        """True if the user has restricted the report to the lines that match a search."""
        return bool(self._search)

    def without_search(self) -> "LogReader":
        """Return a reader that ignores the user's search. It has the same deadline, but tracks its own limits."""
        return LogReader(NO_SEARCH, self.paced, self._is_late)

    @property
    def spare_stages(self) -> int:
        """How many stages, besides filters, a query may add to the search."""
        return SEARCH_STAGES - sum(not isinstance(stage, Where) for stage in staged_of(self._search).stages)

    def days_within_budget(self, days: Mapping[int, SteppedPeriod]) -> Iterator[tuple[int, SteppedPeriod]]:
        """Yield earlier days to count, as long as there is time and memory."""
        for days_ago, day in days.items():
            if self._is_late() or self._active_steps > MAX_ACTIVE_STEPS:
                self.skipped.add(day)
            else:
                yield days_ago, day

    def oldest_ms(self) -> RequestGenerator[int | None]:
        """The time of the oldest message, whether it matches or not."""
        messages = yield from _read(Read(after="", limit=1))
        return ids.time_ms(messages[0].id) if messages else None

    def may_have_several_hosts(self, start_ms: int, end_ms: int) -> RequestGenerator[bool]:
        """Return False if the lines in a span of time name at most one host.

        Indexes can tell that quickly only for the whole log, so with a search the result is always True.
        """
        if self._search:
            return True
        after, before = _id_bounds(start_ms, end_ms)
        plan = _plan_of("| stats count() by @host | limit 3", step_ms=0)  # One row may be for lines without a host.
        answer: Answer = yield Tabulate(after=after, before=before, plan=plan)
        return sum(host is not None for host, _lines in answer.rows()) > 1

    def messages(self, start_ms: int, end_ms: int, query: str, limit: int) -> RequestGenerator[list[Message]]:
        after, before = _id_bounds(start_ms, end_ms)
        search = each_entry_once(self._with_user_search(query))
        return (yield from _read(Read(after=after, before=before, limit=limit, search=search)))

    def occurrences(
        self, period: SteppedPeriod, services: Iterable[str | None], marks: MarksOnEvents
    ) -> RequestGenerator[list[Occurrences]]:
        """Count the lines of some services as the list of errors does, in which logged copies follow their events."""
        after, before = _id_bounds(period.start_ms, period.end_ms)
        search = narrowed_search(self._search, in_services(services))
        plan = occurrences_plan(by_sender=True)
        request = Tabulate(after=after, before=before, search=search, plan=encoded_plan(plan))
        answer: Answer = yield request
        occurrences = list(occurrences_from_rows(plan, self.paced(answer.rows())))
        return (yield from ready_for_marks(occurrences, request, marks))

    def services_with_events(self, period: SteppedPeriod) -> RequestGenerator[set[str | None]]:
        """Return the services from which a Sentry SDK has sent anything in a period."""
        after, before = _id_bounds(period.start_ms, period.end_ms)
        plan = _plan_of("| stats count() by @service", step_ms=0)
        answer: Answer = yield Tabulate(after=after, before=before, search=EVENTS, plan=plan)
        return {service for service, _lines in answer.rows()}

    def copies(self, start_ms: int, end_ms: int, query: str) -> RequestGenerator[int]:
        """Count the matches of `query` that only repeat a failure which another match reports."""
        after, before = _id_bounds(start_ms, end_ms)
        search = self._with_user_search(query)
        step_ms = trend_step_ms(start_ms, end_ms)
        plan = occurrences_plan(step_ms, by_sender=True, with_examples=False)
        answer: Answer = yield Tabulate(after=after, before=before, search=search, plan=encoded_plan(plan))
        rows = list(occurrences_from_rows(plan, self.paced(answer.rows())))
        rows = yield from follow_events(rows, search, lambda _: False, step_ms=step_ms)
        return sum(lines.messages for lines in rows) - count_failures(rows)

    def message_at(self, time_ms: int, query: str) -> RequestGenerator[Message | None]:
        messages = yield from self.messages(time_ms, time_ms + 1, query, 1)
        return messages[0] if messages else None

    def message_before(self, message_id: str, query: str) -> RequestGenerator[Message | None]:
        """Return the last message before the id `message_id` that matches `query`, or None if there is none."""
        search = each_entry_once(self._with_user_search(query))
        request = Read(after="", before=message_id, limit=1, newest_first=True, search=search)
        messages = yield from _read(request)
        return messages[0] if messages else None

    def totals(self, start_ms: int, end_ms: int, query: str, table: str) -> RequestGenerator[list[list[Any]]]:
        """Compute a table, such as `| stats count() by @service`, from the matches of `query` in a time range.

        Unlike `rows`, this does not divide the range into time buckets, and it returns a list, so keep the table small.
        """
        after, before = _id_bounds(start_ms, end_ms)
        plan = _plan_of(table, step_ms=0)
        answer: Answer = yield Tabulate(after=after, before=before, search=self._with_user_search(query), plan=plan)
        return list(self.paced(answer.rows()))

    def rows(self, period: SteppedPeriod, query: str, table: str) -> RequestGenerator[Iterator[list[Any]]]:
        """Run the pipeline `table`, which begins with `stats`, on a period's matches of `query`, and return its rows.

        A column RECORD_KIND holds the key of each kind, instead of its display text.
        """
        after, before = _id_bounds(period.start_ms, period.end_ms)
        plan = _plan_of(table, period.step_ms)
        answer: Answer = yield Tabulate(after=after, before=before, search=self._with_user_search(query), plan=plan)
        return iter(self.paced(answer.rows()))

    def shared_rows(
        self, read: Callable[["LogReader"], RequestGenerator[Iterable[list[Any]]]], limit: int
    ) -> RequestGenerator[SharedRows]:
        """Read a table of up to `limit` rows, so that the services with the most rows give way to the others.

        `read` runs the table with the reader that it is given. Its first column must be the service, and its best rows
        must come first. If it is full, it is run again without its largest services, whose rows are then added.
        """
        rows = list((yield from read(self)))
        crowded_out: list[str | None] = []
        set_aside: list[list[Any]] = []
        for _ in range(largest_services.MOST_READS - 1):
            if len(rows) < limit:
                break
            services = largest_services.largest(Counter(row[0] for row in rows))
            crowded_out += services
            folded_services = set(map(_folded, services))
            set_aside += [row for row in self.paced(rows) if _folded(row[0]) in folded_services]
            others = LogReader(without_services(self._search, crowded_out), self.paced, self._is_late)
            rows = list((yield from read(others)))

        is_full = len(rows) >= limit
        if set_aside:
            room = max(limit - len(rows), limit // 10)  # The largest services keep some rows in any case.
            rows += within_limit(set_aside, room, lambda row: row[0])[0]
        return SharedRows(rows, crowded_out, is_full)

    def may_lack_groups(self, period: SteppedPeriod, service: str | None) -> bool:
        """True if the limit on groups may have kept some lines of a service in a period from being counted."""
        tables = self.truncated.get(period, ())
        return any(table.is_full or _folded(service) in map(_folded, table.crowded_out) for table in tables)

    def count(self, counts: CountsByGroup, period: SteppedPeriod, by: str, query: str = "") -> RequestGenerator[None]:
        """Count a period's lines per step (time bucket) and group, and store the result in `counts`.

        With `by="@service, @host"`, `counts["shop", "web1"][period]` then holds the non-empty steps of that service on
        that host. `by` must begin with `@service`. If the limit on groups is reached, `self.truncated` records that.
        """
        stages = time_series_query_stages.stages(
            by, period.step_ms, time_series_query_stages.origin_of(period.start_ms, period.step_ms)
        )
        stages += f" | sort lines desc | limit {MAX_GROUPS}"
        table = yield from self.shared_rows(lambda reader: reader.rows(period, query, stages), MAX_GROUPS)
        if table.is_truncated:
            self.truncated.setdefault(period, []).append(table._replace(rows=[]))

        # A row has the group's values, and then three JSON lists with an item for each non-empty step: the time of its
        # first line, the time of its last line, and its packed count.
        for *group, firsts, lasts, packed, _ in self.paced(table.rows):
            # Each number packs a step and its count, as step * PACKING_BASE + count. Only the count is needed.
            lines = [cell % time_series_query_stages.PACKING_BASE for cell in msgspec.json.decode(packed)]
            active = ActiveSteps.of(msgspec.json.decode(firsts), msgspec.json.decode(lasts), lines)
            counts.setdefault(tuple(group), {})[period] = active
            self._active_steps += len(active.lines)

    def count_days(self, counts: CountsByGroup, timeline: Timeline, by: str) -> RequestGenerator[Timeline]:
        """Run `count` for each earlier day while time and memory last, and return a timeline of the counted days."""
        days = {}
        for days_ago, day in self.days_within_budget(timeline.days):
            yield from self.count(counts, day, by)
            days[days_ago] = day
        return timeline._replace(days=days)

    def _with_user_search(self, query: str) -> Search:
        """Return a search for the lines that match both a detector's `query` and the user's search."""
        if not query:
            return self._search
        return encoded_search(combined([staged_of(self._search), parser.parse(query)]))


@lru_cache(maxsize=32)
def _plan_of(table: str, step_ms: int) -> str:
    """Parse a `| stats ...` pipeline into an encoded plan that groups kinds by their keys, not their display texts."""
    return encoded_plan(with_kind_keys(parser.parse_table(table, step_ms=step_ms).plan))


def _folded(service: str | None) -> str | None:
    """Return a service as a search compares it. Leaving out `shop` also leaves out `Shop`."""
    return service and folded(service)


def _read(request: Read) -> RequestGenerator[list[Message]]:
    """Follow the cursor of a read until it has `request.limit` messages, or the range ends."""
    messages: list[Message] = []
    while True:
        page: Page = yield request
        messages += page.entries
        if len(page.entries) >= request.limit or page.next is None:
            return messages
        cursor = {"before" if request.newest_first else "after": page.next}
        request = replace(request, **cursor, limit=request.limit - len(page.entries))


def _id_bounds(start_ms: int, end_ms: int) -> tuple[str, str]:
    """The exclusive ids `after` and `before` that select the times in [start_ms, end_ms)."""
    return ids.last_id(start_ms - 1) if start_ms else "", ids.first_id(end_ms)
