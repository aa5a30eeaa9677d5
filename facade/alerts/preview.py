"""Previews an alert rule: finds when it would have fired in the last day, without storing it.

It runs table queries over ever longer time ranges, the newest first. So a preview that reaches its limit of time or
rows still covers the most recent part of the day. `preview_firings.py` turns the results into the times of firing.
"""

import contextlib
import heapq
import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from common import ids
from common.alerts.rules import Group, Rule, RuleKind
from common.alerts.straddling_bursts import MatchesAt, exact_times_plan, fullest_window
from common.errors import TableLimitError
from common.query.pipelines.column_types import INTERNAL, TIME, Cell
from common.query.pipelines.expressions import Aggregate, Arithmetic, Constant, Dimension, Value
from common.query.pipelines.pipeline_plans import STAGES, Plan
from common.query.protocol.tables import decoded_plan
from common.query.stages.base import RowStage, Stage, TableStage
from common.query.stages.limit import LimitBy
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.telemetry.metrics import Timing
from facade.alerts import new_message_kinds_preview, preview_firings
from facade.alerts.preview_firings import Firing, StepMatches
from facade.alerts.preview_query_budget import BoundedTables, ExhaustedError, ranges
from facade.alerts.response_builders import group_values
from facade.alerts.schema import AlertFiring, AlertPreview
from facade.alerts.validation import DAY_MS
from facade.client.client import Client

PREVIEW_S = 10.0
MOST_ROWS = 300_000  # A preview keeps at most this many rows in memory, one for each group and step.
LISTED_FIRINGS = 100

_WINDOW = f"{INTERNAL}window"  # the column that tells apart the windows of one table


class _Replay(NamedTuple):
    """The firings of each group and the number of matches, from a time on."""

    from_ms: int
    groups: dict[Group, Iterator[Firing]]
    matches: int
    warning: str = ""


def preview(client: Client, rule: Rule, timing: Timing, must_end: Callable[[], bool]) -> AlertPreview:
    """Find when a rule would have fired in the last day. Raises ServiceError and TableLimitError.

    If the preview runs out of time or rows, it covers only the most recent part of the day, from `replay.from_ms` on.
    """
    step_ms = rule.step_ms or _step_ms(rule)
    to_ms = ids.now_ms() + 1
    from_ms = (to_ms - DAY_MS) // step_ms * step_ms  # rounded down to the start of a step
    tables = _Tables(client, rule, timing, must_end, limit_s=PREVIEW_S, most_rows=MOST_ROWS)
    if rule.plan:
        replay = _replay_table(tables, rule, from_ms, to_ms)
    elif rule.new_ms:
        replay = _replay_kinds(tables, rule, from_ms, to_ms)
    else:
        replay = _replay_counts(tables, rule, from_ms, to_ms)

    # Keep the firings that would have sent a notification, and that overlap the replayed range.
    fired: list[tuple[Group, Firing]] = []
    for group, firings_of_group in client.scheduler.paced(replay.groups.items()):
        notified = firings_of_group

        # Even a cooldown of 0 merges firings of the same moment. New kinds that arrive together are each reported, so
        # they skip this unless they have a real cooldown.
        if rule.cooldown_ms or not rule.new_ms:
            notified = preview_firings.after_cooldown(firings_of_group, rule.cooldown_ms)
        fired += [(group, firing) for firing in notified if firing.from_ms < to_ms and firing.to_ms >= replay.from_ms]

    # List only the most recent firings, in chronological order.
    latest = heapq.nlargest(LISTED_FIRINGS, client.scheduler.paced(fired), key=_start_ms)
    extremes = preview_firings.extremes_of(rule)
    listed = [
        AlertFiring(
            since=ids.text_of_ms(firing.from_ms),
            until=ids.text_of_ms(firing.to_ms) if firing.to_ms < to_ms else None,  # None: it is still firing.
            group=group_values(rule.by, group),
            values=firing.values,
            worst=preview_firings.worst_values(firing, extremes),
        )
        for group, firing in client.scheduler.paced(reversed(latest))
    ]

    # The replay knows matches only by step, so firings that depend on the time of each match are estimates.
    is_estimate = bool(fired) and (rule.kind in (RuleKind.ANY, RuleKind.NEW) or rule.cooldown_ms > 0)
    is_shortened = replay.from_ms > from_ms
    is_approximate = is_estimate or is_shortened or bool(replay.warning)
    since = ids.text_of_ms(replay.from_ms)
    until = ids.text_of_ms(to_ms)
    warning = " ".join([*tables.caveats.sentences(), replay.warning]).strip()
    return AlertPreview(len(fired), replay.matches, since, until, is_approximate, listed, warning=warning or UNSET)


def _start_ms(fired: tuple[Group, Firing]) -> int:
    _group, firing = fired
    return firing.from_ms


class _Tables(BoundedTables):
    """The tables of one preview."""

    def matches(self, by: Sequence[str], from_ms: int, to_ms: int) -> Iterator[tuple[Group, StepMatches]]:
        """Count the rule's matches for each group and step, the oldest step first. Raises ExhaustedError."""
        dimensions = (Dimension(f"by{index}", Value(name)) for index, name in enumerate(by))
        columns = Aggregate("first", "min", Value(TIME)), Aggregate("last", "max", Value(TIME)), Aggregate("n", "count")
        stats = Stats(columns, (Dimension(TIME, Value(TIME)), *dimensions))
        as_numbers = Math("first", Value("first")), Math("last", Value("last"))
        rows = self.rows(Plan((stats, *as_numbers), _step_ms(self._rule)), from_ms, to_ms)
        # A row has the time of its step, then the values of the group, and last the three aggregates.
        return ((tuple(row[1:-3]), StepMatches(*row[-3:])) for row in self.paced(rows))

    def exact_times(self, from_ms: int) -> defaultdict[Group, list[MatchesAt]]:
        """Return when each group has matches in one step's time from `from_ms` on. Raises ExhaustedError."""
        rows = self.rows(exact_times_plan(self._rule.by), from_ms, from_ms + self._rule.step_ms)
        times = defaultdict[Group, list[MatchesAt]](list)
        for _step, *group, time_ms, messages in self.paced(rows):
            times[tuple(group)].append(MatchesAt(time_ms, messages))
        return times


def _step_ms(rule: Rule) -> int:
    """Return the length of the steps in which matches are counted, so that the counts are exact enough for the rule."""
    if rule.window_ms:
        return math.gcd(rule.window_ms, rule.step_ms)  # no window begins or ends within a step
    if rule.absent_ms:
        return min(rule.absent_ms, 600_000)  # no silence that would fire can hide within a step
    return 1_000 * min(max(rule.cooldown_ms // 10_000, 5), 60)  # a tenth of the cooldown, from 5 to 60 s


def _replay_counts(tables: _Tables, rule: Rule, from_ms: int, to_ms: int) -> _Replay:
    """Replay a rule that fires on any match, on a number of matches, or on their absence."""
    # To decide at `from_ms`, the rule needs the matches of this much time before it.
    lookback_ms = rule.absent_ms + rule.delay_ms if rule.absent_ms else rule.window_ms - rule.step_ms
    if rule.fires_between_steps:
        lookback_ms = rule.window_ms

    # Count the matches of each group by step, going back in time until the preview's budget is used up.
    read_ms = to_ms  # Everything from this time on has been read. It moves back until a limit is exhausted.
    groups: dict[Group, list[StepMatches]] = defaultdict(list)
    with contextlib.suppress(ExhaustedError):
        for begin_ms, end_ms in ranges(from_ms - lookback_ms, to_ms, _step_ms(rule)):
            for group, step in tables.matches(rule.by, begin_ms, end_ms):
                groups[group].append(step)
            read_ms = begin_ms

    # The replay starts at the first time for which the whole lookback has been read.
    from_ms = min(read_ms + lookback_ms, to_ms)
    straddling, warning = _straddling_bursts(tables, rule, groups, from_ms)
    fired = {}
    matches = 0
    # Without any match there is still one group, so that a rule about absence can fire.
    for group, steps in tables.paced((groups or {(): []}).items()):
        steps.sort()
        matches += sum(step.messages for step in steps if step.first_ms >= from_ms)
        match rule.kind:
            case RuleKind.ABSENT:
                fired[group] = preview_firings.of_absence(rule, steps, from_ms, to_ms)
            case RuleKind.ABOVE:
                fired[group] = preview_firings.of_threshold(rule, steps, straddling[group])
            case _:
                fired[group] = preview_firings.of_matches(steps)
    return _Replay(from_ms, fired, matches, warning)


def _straddling_bursts(
    tables: _Tables, rule: Rule, groups: dict[Group, list[StepMatches]], from_ms: int
) -> tuple[defaultdict[Group, dict[int, int]], str]:
    """Return the sizes of the bursts that no step's window shows, by group and step.

    Also return a warning if the preview's budget was used up before all steps were examined.
    """
    totals_by_step = defaultdict[int, dict[Group, int]](dict)
    for group, steps in tables.paced(groups.items()):
        for step_ms, total in preview_firings.undecided_steps(rule, steps):
            if step_ms >= from_ms:
                totals_by_step[step_ms][group] = total

    bursts = defaultdict[Group, dict[int, int]](dict)
    for step_ms in sorted(totals_by_step, reverse=True):
        try:
            heads = tables.exact_times(step_ms - rule.window_ms)
            tails = tables.exact_times(step_ms)
        except (ExhaustedError, TableLimitError):
            until = ids.text_of_ms(step_ms + rule.step_ms)
            return bursts, f"Before {until}, the preview may miss bursts that only just exceed the threshold."
        for group, total in tables.paced(totals_by_step[step_ms].items()):
            size = fullest_window(heads[group], tails[group], total, rule.window_ms).messages
            if size > (rule.above or 0):
                bursts[group][step_ms] = size
    return bursts, ""


def _replay_kinds(tables: _Tables, rule: Rule, from_ms: int, to_ms: int) -> _Replay:
    """Replay a rule that fires on a new kind of message."""
    fired, matches, warning = new_message_kinds_preview.replay(tables, rule, from_ms, to_ms)
    return _Replay(from_ms, {group: iter(group_firings) for group, group_firings in fired.items()}, matches, warning)


def _replay_table(tables: _Tables, rule: Rule, from_ms: int, to_ms: int) -> _Replay:
    """Replay a rule whose query computes a table for each window. A group fires while the table has a row for it."""
    column_names = list(decoded_plan(rule.plan).schema().shown)
    groups: dict[Group, dict[int, dict[str, Cell]]] = defaultdict(dict)  # each group's row, by the end of the window
    read_ms = to_ms  # Everything from this time on has been read. It moves back until a limit is exhausted.
    matches = 0
    with contextlib.suppress(ExhaustedError):
        for begin_ms, end_ms in ranges(from_ms, to_ms, rule.step_ms):
            # Find which steps have matches, and then compute the table of each window that ends in this range.
            steps = [step for _, step in tables.matches((), begin_ms - rule.window_ms, end_ms)]
            windows = _rows_by_window(tables, rule, range(begin_ms, end_ms, rule.step_ms), steps)
            for window_end_ms, row in tables.paced(windows):
                values = dict(zip(column_names, row, strict=True))
                # The columns of `by` are taken out of the row and become its group.
                group = tuple(None if cell is None else str(cell) for cell in map(values.pop, rule.by))
                groups[group][window_end_ms] = values
            # `steps` reaches back one window before the range. Those earlier matches are not counted here.
            matches += sum(step.messages for step in steps if step.first_ms >= begin_ms)
            read_ms = begin_ms
    fired = {group: preview_firings.of_rows(rule, rows) for group, rows in tables.paced(groups.items())}
    return _Replay(read_ms, fired, matches)


def _rows_by_window(
    tables: _Tables, rule: Rule, ends_ms: range, steps: Sequence[StepMatches]
) -> list[tuple[int, list[Cell]]]:
    """Run the rule's table query for many windows, and return (end of the window, row) for each resulting row.

    The windows end at `ends_ms`, and may overlap. To save scans, empty windows share one query, and so do windows that
    do not overlap each other. With windows of 2 minutes that end every minute, those ending at even minutes share one
    scan, and the odd ones another. `steps` are the short intervals that have matches, the oldest first, and tell which
    windows are empty.
    """
    plan = decoded_plan(rule.plan)
    window_ms = rule.window_ms
    match_times_ms = [step.first_ms for step in steps]

    # Windows whose ends are a multiple of their length apart do not overlap, so they can share one scan.
    empty_ends_ms: list[int] = []
    ends_by_offset = defaultdict[int, list[int]](list)
    for end_ms in tables.paced(ends_ms):
        # The window has matches if more of them lie before its end than before its start.
        has_matches = bisect_left(match_times_ms, end_ms - window_ms) < bisect_left(match_times_ms, end_ms)
        if has_matches:
            ends_by_offset[end_ms % window_ms].append(end_ms)
        else:
            empty_ends_ms.append(end_ms)

    # A window without matches may still have rows, such as a count of 0. They are computed once for all such windows.
    rows: list[tuple[int, list[Cell]]] = []
    if empty_ends_ms:
        rows_without_matches = tables.rows(plan, empty_ends_ms[0] - window_ms, empty_ends_ms[0])
        rows = [(end_ms, row) for end_ms in empty_ends_ms for row in rows_without_matches]

    # Compute each set of disjoint windows in one scan if the plan allows it, and otherwise window by window.
    for disjoint_ends_ms in ends_by_offset.values():
        first_end_ms = disjoint_ends_ms[0]
        start_ms = first_end_ms - window_ms
        shared_plan = _by_window(plan, start_ms, window_ms)
        if shared_plan:
            table = tables.rows(shared_plan, start_ms, disjoint_ends_ms[-1])
            window_column = list(shared_plan.schema().shown).index(_WINDOW)
            for row in tables.paced(table):
                window_number = row.pop(window_column)
                rows.append((first_end_ms + window_number * window_ms, row))
        else:
            for end_ms in disjoint_ends_ms:
                rows.extend((end_ms, row) for row in tables.rows(plan, end_ms - window_ms, end_ms))

    # A shared scan also has the windows that lie between the wanted ones.
    return [(end_ms, row) for end_ms, row in rows if end_ms in ends_ms]


def _by_window(plan: Plan, start_ms: int, window_ms: int) -> Plan | None:
    """Rewrite a plan so that it computes consecutive windows in one scan, with their numbers in the column _WINDOW.

    Return None if that would change the rows: a stage such as `limit` would span the windows, and a `stats` without
    dimensions would lack its row for a window that a filter has emptied.
    """
    if plan.reads_clock or any(stage.uses_range() for stage in plan.stages):
        return None
    # The number of a message's window is floor((its time - start_ms) / window_ms).
    elapsed = Arithmetic("-", (Value(TIME), Constant(start_ms)))
    number = Math(_WINDOW, Arithmetic("floor", (Arithmetic("/", (elapsed, Constant(window_ms))),)))
    window = Dimension(_WINDOW, Value(_WINDOW))

    # Make every `stats` and `limit … by` group by the window too, and give up on any stage that would mix the windows.
    stages: list[Stage] = []
    is_filtered = False
    for stage in plan.stages:
        if isinstance(stage, Stats):
            if is_filtered and not stage.by:
                return None
            stages.append(replace(stage, by=(window, *stage.by)))
        elif isinstance(stage, LimitBy):
            stages.append(replace(stage, by=(_WINDOW, *stage.by)))
        elif isinstance(stage, TableStage) and not stage.only_orders:
            return None
        else:
            stages.append(stage)
            if isinstance(stage, RowStage) and not stage.writes():  # A row stage that writes no column is a filter.
                is_filtered = True
    try:
        return Plan((number, *stages)) if len(stages) < STAGES else None
    except ValueError:  # there is no room for the column
        return None
