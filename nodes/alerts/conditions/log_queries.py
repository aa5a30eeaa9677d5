"""Runs the queries that alert conditions need, mostly table queries for a rule's groups in a range of time.

All rules share one `Tables` object. It limits how many queries run at once, and pauses between them while the log is
busy, so that alerts do not slow down the writers.
"""

import asyncio
import math
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from msgspec.structs import replace

from common import fair_shares, ids
from common.alerts.destinations.web_ui_links import group_query
from common.alerts.notifications import LINES
from common.alerts.rules import Group, Rule, RuleKind
from common.alerts.senders import sender_index
from common.alerts.straddling_bursts import MatchesAt, exact_times_plan
from common.analysis.changes.find_changes import ChangeQuestion, find_changes
from common.analysis.changes.log_queries import LogRequest
from common.analysis.changes.report_schema import ChangeReport
from common.client.log_client import LogClient, loop_time
from common.error_tracking.known_kinds import FormRow, forms_plan
from common.error_tracking.logged_copies import EVENTS, WINDOW_MS, Reads, follow_events
from common.error_tracking.marks.error_states import LimitedMarks, Occurrences, occurrences_from_rows, occurrences_plan
from common.error_tracking.marks.limited_lines import divided_by_limits
from common.error_tracking.marks.mark_storage import StoredMark, marks_in_force
from common.errors import CostlyQueryError, TableLimitError
from common.protocol.log_message import NAME_CHARACTERS, Message
from common.protocol.requests_and_replies import Page, Read
from common.protocol.search import Search
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.counting_entries import each_entry_once
from common.query.grouping import group_by_dimensions
from common.query.grouping.alert_group_values import normalised
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import ID, TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan, StagedQuery
from common.query.protocol.collecting_table_pages import TablePages
from common.query.protocol.search import encoded_search, stages_of
from common.query.protocol.tables import PLAN_CHARACTERS, Answer, Tabulate, Tabulated, decoded_plan, encoded_plan
from common.query.stages.base import Stage
from common.query.stages.format import ApplyFormat
from common.query.stages.limit import Limit, LimitBy
from common.query.stages.stats import Stats
from common.query.syntax.parser import parse, parse_table
from common.topics import Topics
from nodes.alerts.conditions import window_prefilter
from nodes.alerts.conditions.cooperative_yielding import SlicedWork
from nodes.alerts.conditions.state import GROUPS
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row, TracedPlan, group_of_cells
from nodes.alerts.error_tracking.followed_marks import FollowedMarks

CONCURRENT_TABLES = 2  # so that one slow table does not hold up all rules
ASSURED_GROUPS = 1_000  # In a table with over GROUPS rows, each sender can still have this many.
RELOAD_MARKS_S = 600.0  # The marks are read from their start this often, because a restore may have removed some.
HISTORY_S = 900.0  # After this time, a digest counts no further earlier day.


class WindowTable(NamedTuple):
    """The groups in a table, the number of all matches, and the caveats of the answer."""

    rows: dict[Group, Row]
    messages: int
    caveats: Caveats


class Tables:
    """Runs the queries of all rules. Its methods raise UnavailableError, CostlyQueryError and TableLimitError.

    Args:
        rest_s: returns how long to pause after queries that took a given number of seconds.
    """

    def __init__(self, client: LogClient, rest_s: Callable[[float], float]) -> None:
        self._client = client
        self._rest_s = rest_s
        self._running = asyncio.Semaphore(CONCURRENT_TABLES)
        self._resting = asyncio.Lock()  # so that concurrent queries share one pause
        self._learning = asyncio.Lock()  # so that queries of the history occupy only one of the running slots
        self._digesting = asyncio.Lock()  # so that only one daily digest is computed at a time
        self._reading_marks = asyncio.Lock()
        self._reload_marks_s = -math.inf
        self._worked_s = 0.0  # since the last rest
        self._had_rows: set[str] = set()  # the rules whose last table had rows

    async def counts(self, rule: Rule, span: Span, above: int = 0) -> dict[Group, Row]:
        """Count a rule's matches in `span` by group, and return the largest groups that have more than `above`."""
        rows, *_ = await self._rows(rule, span, _counting(rule, above))
        return {normalised(rule.by, group): row._replace(values=()) for group, row in reversed(rows.items())}

    async def exact_times(self, rule: Rule, span: Span, groups: Container[Group]) -> dict[Group, list[MatchesAt]]:
        """Return the milliseconds in `span` in which these groups have matches."""
        from_ms, to_ms = span
        try:
            answer = await self._table(rule, span, exact_times_plan(rule.by))
        except TableLimitError:  # Each half has fewer rows.
            middle_ms = (from_ms + to_ms) // 2
            if middle_ms == from_ms:
                raise
            earlier = await self.exact_times(rule, (from_ms, middle_ms), groups)
            later = await self.exact_times(rule, (middle_ms, to_ms), groups)
            return {group: earlier.get(group, []) + later.get(group, []) for group in earlier | later}

        work = SlicedWork()
        times = defaultdict[Group, list[MatchesAt]](list)

        def collect() -> None:
            for _step, *cells, time_ms, messages in work.paced(answer.rows()):
                if (group := normalised(rule.by, group_of_cells(cells))) in groups:
                    times[group].append(MatchesAt(time_ms, messages))

        await work.run(collect)
        return dict(times)

    async def computed(self, rule: Rule, span: Span) -> WindowTable:
        """Run a computed rule's own table query over `span`, and return up to GROUPS rows."""
        return await self._rows(rule, span, decoded_plan(rule.plan).stages)

    async def quiet_windows(self, rule: Rule, windows: Iterable[Span]) -> set[Span]:
        """Return windows in which certainly no group fires, found with few queries; see `window_prefilter.py`.

        The result may be incomplete, and the caller must query the other windows one by one. `windows` must be
        ascending, and the rule must not fire for an empty window.
        """
        # A threshold rule has no stages of its own, so it gets those that count its matches.
        stages = decoded_plan(rule.plan).stages if rule.kind is RuleKind.COMPUTED else _counting(rule, rule.above or 0)
        quiet = set[Span]()

        # A series is a set of windows that do not overlap, and can be the time buckets of one query. If that query is
        # not possible or not exact, stop, and return what is known so far.
        for series in window_prefilter.series_of(windows):
            plan = window_prefilter.plan_of(stages, series[0])
            if not plan or len(encoded_plan(plan)) > PLAN_CHARACTERS:
                break
            try:
                answer = await self._table(rule, (series[0][0], series[-1][1]), plan)
            except (TableLimitError, CostlyQueryError):  # Single windows may still fit.
                break
            if answer.caveats.approximate:  # Single windows may be exact.
                break

            # The answer lists the start of each window in which a group may fire. All the others are quiet.
            starts_ms = {start_ms for start_ms, _ in answer.rows()}
            quiet.update(window for window in series if window[0] not in starts_ms)
        return quiet

    async def sizes(self, rule: Rule, span: Span) -> dict[Group, Row]:
        """Return all groups of a rule in `span` with their numbers of matches, whether they fire or not."""
        if rule.kind is not RuleKind.COMPUTED:
            return await self.counts(rule, span)
        return (await self._rows(rule, span, _grouping(rule))).rows

    async def group_of(self, rule: Rule, message_id: str) -> Group | None:
        """Return the group to which a message belongs, or None if the message is gone or does not match."""
        is_computed = rule.kind is RuleKind.COMPUTED

        # Run only the grouping of the rule, without its threshold or later filters, over this one message.
        traced = TracedPlan(_grouping(rule) if is_computed else [_count_by(rule.by)], 1)
        time_ms = ids.time_ms(message_id)
        request = _request(rule, (time_ms, time_ms + 1), traced.plan)
        after, before = ids.around(message_id)
        answer = await self._ask(replace(request, after=after, before=before))

        # The answer has at most one row.
        for group in traced.groups(answer):
            return group if is_computed else normalised(rule.by, group)
        return None

    async def lines(self, rule: Rule, group: Group, span: Span) -> tuple[str, ...]:
        """Return the ids of a group's first matches in `span`, or () if no search selects exactly that group."""
        query = group_query(rule.query, dict(zip(rule.by, group, strict=True)))

        # `group_query` narrows the query to the group, as from `level=error` to `level=error host=web-1`. It cannot do
        # that exactly for a pattern, and returns the query unchanged if it cannot express the values.
        if rule.by and (group_by_dimensions.PATTERN in rule.by or query == group_query(rule.query, {})):
            return ()
        search = each_entry_once(_search_within(rule, query) if rule.by else rule.search)

        # Ids sort by time. Both bounds are exclusive, so `after` is the id just before the first one of the span.
        after, before = ids.previous(ids.first_id(span[0])), ids.first_id(span[1])
        request = Read(after=after, before=before, limit=LINES, search=search, topics=rule.topics)
        return tuple(message.id for message in (await self._client.ask(request, Page)).entries)

    async def forms(self, rule: Rule, span: Span, limit: int) -> list[FormRow]:
        """Return up to `limit` forms (texts with their variable parts masked) of the matches in `span`, by group."""
        async with self._learning:  # a long history takes many tables, so it leaves room for those of other rules
            request = _request(rule, span, Plan((*forms_plan(rule.by).stages, Limit(limit))))
            answer = await self._ask(replace(request, needs_details=True))
        return [*map(FormRow.of, answer.rows())]

    async def changes(self, question: ChangeQuestion, topics: Topics) -> ChangeReport:
        """Compute the report of what has changed in these topics, for a daily digest.

        `find_changes` is a generator that yields requests to the log and takes their replies. This method drives it,
        and runs its computations in time slices, so that they do not block the event loop.
        """
        async with self._digesting:  # Many digests may be due at once, and each holds the counts of many days.
            question = question._replace(marks=await self.marks(topics, question.now_ms))
            work = SlicedWork()
            deadline_s = loop_time() + HISTORY_S
            finder = find_changes(question, work.paced, lambda: loop_time() > deadline_s)

            def resume(reply: object) -> LogRequest | ChangeReport:
                """Give the generator the last reply, and return its next request or its final report."""
                try:
                    return finder.send(reply)
                except StopIteration as end:
                    report: ChangeReport = end.value
                    return report

            # Answer each request of the generator, within the rule's topics, until it returns its report.
            reply: object = None
            while True:
                step = await work.run(partial(resume, reply))
                if isinstance(step, ChangeReport):
                    return step
                if isinstance(step, Tabulate):
                    reply = await self.in_background(replace(step, topics=topics))
                else:
                    reply = await self._client.ask(replace(step, topics=topics), Page)

    async def in_background(self, request: Tabulate) -> Answer:
        """Run a table query that may be slow. Only one runs at a time, so that urgent ones find a slot."""
        async with self._learning:
            return await self._ask(request)

    async def marks(self, topics: Topics, now_ms: int) -> list[StoredMark]:
        """Return the marks (users' decisions to ignore or resolve a kind of error) in force in these topics.

        Every call reads only the changes that are new.
        """
        async with self._reading_marks:
            # Read all at the first call, and again now and then, because a restore may have removed marks.
            if loop_time() >= self._reload_marks_s:
                self._marks = FollowedMarks(self._client, ids.now_ms)
                self._reload_marks_s = loop_time() + RELOAD_MARKS_S
            await self._marks.read()
            return marks_in_force(self._marks.latest.values(), topics, now_ms)

    async def occurrences(self, rule: Rule, search: Search, span: Span) -> list[Occurrences]:
        """Count the matches of a search in a rule's topics, by what marks and logged copies depend on."""
        plan = occurrences_plan(by_sender=True)
        answer = await self._ask(replace(_request(rule, span, plan), search=search))
        return list(occurrences_from_rows(plan, answer.rows()))

    async def following_events(self, rule: Rule, span: Span, limited: LimitedMarks) -> list[Occurrences]:
        """Return the occurrences of a rule's matches in which copies follow their events, or [] without any event.

        They are divided as the `limited` marks need it.
        """
        events = await self.occurrences(rule, EVENTS, (span[0] - WINDOW_MS, span[1] + WINDOW_MS))
        if not events:
            return []
        errors = {(row.scope, row.key) for row in events}
        occurrences = await self.occurrences(rule, rule.search, span)
        reads = follow_events(
            occurrences, rule.search, lambda lines: (lines.scope, lines.key) in errors, other_events=events
        )
        followed = await self._answer_all(rule, reads)
        request = _request(rule, span, occurrences_plan())
        return await self._answer_all(rule, divided_by_limits(followed, request, limited))

    async def _answer_all(self, rule: Rule, reads: Reads[list[Occurrences]]) -> list[Occurrences]:
        try:
            request = next(reads)
            while True:
                request = reads.send(await self._ask(replace(request, topics=rule.topics)))
        except StopIteration as end:
            followed: list[Occurrences] = end.value
            return followed

    async def has_match(self, rule: Rule, search: Search, span: Span) -> bool:
        """Check whether a search finds anything in a rule's topics."""
        after, before = ids.previous(ids.first_id(max(span[0], 0))), ids.first_id(span[1])
        request = Read(after=after, before=before, limit=1, search=search, topics=rule.topics)
        while True:
            page = await self._client.ask(request, Page)
            if page.entries or page.next is None:
                return bool(page.entries)
            request = replace(request, after=page.next)

    async def first_message(self, rule: Rule, message_ids: Sequence[str]) -> Message | None:
        """The first of some messages that has not been removed."""
        for message_id in message_ids:
            if messages := await self._client.messages([message_id], rule.topics):
                return messages[0]
        return None

    async def has_message(self, rule: Rule, message_id: str) -> bool:
        return bool(await self._client.messages([message_id], rule.topics))

    async def _rows(self, rule: Rule, span: Span, stages: Sequence[Stage]) -> WindowTable:
        """Run a table query with these stages over `span`, and return its rows with the ids of their messages.

        If it has more than GROUPS rows, those of the largest senders give way.
        """
        table = await self._first_rows(rule, span, stages)
        index = sender_index(rule.by)
        if len(table.rows) < GROUPS or index is None:
            return table

        # One sender may have filled the table, so ask again for the first rows of each.
        sender_column = Plan(tuple(stages)).schema().dimension_names()[index]
        assured = await self._first_rows(rule, span, (*stages, LimitBy(ASSURED_GROUPS, (sender_column,))))
        kept, _ = fair_shares.within_limit([*(table.rows | assured.rows).items()], GROUPS, lambda item: item[0][index])
        return table._replace(rows=dict(kept))

    async def _first_rows(self, rule: Rule, span: Span, stages: Sequence[Stage]) -> WindowTable:
        traced = TracedPlan(stages, GROUPS)
        # Reading ids doubles the cost of a query, and most queries of alert rules find nothing. So unless the rule had
        # rows last time, first check without ids whether there is any row at all.
        if rule.name not in self._had_rows:
            answer = await self._table(rule, span, Plan((*stages, Limit(1))))
            if not any(answer.rows()):
                return WindowTable({}, answer.messages, answer.caveats)

        # `traced.plan` adds hidden columns with the ids. An aggregate such as `values`, which quotes many messages,
        # needs a further query for their ids.
        answer = await self._table(rule, span, traced.plan)
        listed = [await self._table(rule, span, plan) for plan in traced.listing_plans]
        rows = traced.rows(answer, listed)
        if rows:
            self._had_rows.add(rule.name)
        else:
            self._had_rows.discard(rule.name)
        return WindowTable(rows, answer.messages, answer.caveats.without_internal())

    async def _table(self, rule: Rule, span: Span, plan: Plan) -> Answer:
        return await self._ask(_request(rule, span, plan))

    async def _ask(self, request: Tabulate) -> Answer:
        """Run a table query when one of the concurrent slots is free, after the pause that earlier queries earned."""
        async with self._running:
            await self._rest()
            began_s = loop_time()
            try:
                return await self._answer(request)
            finally:
                self._worked_s += loop_time() - began_s

    async def _rest(self) -> None:
        """Pause in proportion to the time that queries have taken since the last pause.

        The length is computed again each second, because the writers may have slowed down.
        """
        async with self._resting:
            began_s = loop_time()
            while (remaining_s := began_s + self._rest_s(self._worked_s) - loop_time()) > 1:
                await asyncio.sleep(1)
            self._worked_s = 0.0
            await asyncio.sleep(max(remaining_s, 0))

    async def _answer(self, request: Tabulate) -> Answer:
        table = TablePages(request)
        while not table.is_complete:
            table.add(await self._client.ask(table.request, Tabulated))
        return table.answer


def tallied_dimensions(rule: Rule) -> tuple[str, ...]:
    """Return the fields by which Match can group a rule's matches, or () if only a table query can group them.

    With (), the rule estimates one lateness for all its groups.
    """
    if rule.kind is not RuleKind.COMPUTED:
        return rule.by
    # Match sees only the messages. So the rule must group once, and by plain fields, without functions or times.
    stats, *later = _grouping(rule)
    if later or not isinstance(stats, Stats) or len(stats.by) > group_by_dimensions.DIMENSIONS:
        return ()
    names = []
    for dimension in stats.by:
        name = dimension.value.source
        if dimension.value.function or isinstance(name, Builtin) or name in (TIME, ID) or len(name) > NAME_CHARACTERS:
            return ()
        names.append(name)
    return tuple(names)


def _request(rule: Rule, span: Span, plan: Plan) -> Tabulate:
    """Build the request that runs a table plan over a rule's matches in `span`."""
    return Tabulate(
        after=ids.previous(ids.first_id(max(span[0], 0))),
        before=ids.first_id(span[1]),
        search=rule.search,
        topics=rule.topics,
        plan=encoded_plan(plan),
        now_ms=span[1] if plan.reads_clock else 0,  # so that a window means the same whenever it is evaluated
    )


def _counting(rule: Rule, above: int) -> Sequence[Stage]:
    return [_count_by(rule.by), *_largest_above(above)]


@lru_cache(maxsize=256)  # A threshold needs them for each window.
def _largest_above(above: int) -> tuple[Stage, ...]:
    """The stages that keep the groups whose count `n` exceeds a number, from the largest on."""
    return parse_table(f"| stats count() as n | where n>{above} | sort n desc").plan.stages[1:]


def _count_by(by: Sequence[str]) -> Stats:
    return Stats((Aggregate("n", "count"),), tuple(Dimension(str(index), Value(name)) for index, name in enumerate(by)))


def _grouping(rule: Rule) -> Sequence[Stage]:
    """The stages of a computed rule up to the one that makes its groups."""
    stages = decoded_plan(rule.plan).stages
    last = max(index for index, stage in enumerate(stages) if isinstance(stage, Stats))
    return stages[: last + 1]


def _search_within(rule: Rule, query: str) -> Search:
    """Encode a narrower version of a rule's query as a search, with the line formats that the rule has stored."""
    parsed = parse(query, has_topics=True)
    if not isinstance(parsed, StagedQuery):
        return encoded_search(parsed)
    formats = {stage.name: stage for stage in stages_of(rule.search) if isinstance(stage, ApplyFormat)}
    stages = (formats.get(stage.name, stage) if isinstance(stage, ApplyFormat) else stage for stage in parsed.stages)
    return encoded_search(StagedQuery(parsed.condition, tuple(stages)))
