"""The conditions on windows of time: a table query gives the groups that fire in each window.

Time is cut into steps. A step is named by its start, and has one window, which ends with it. A new match makes
the steps whose windows contain it *stale*, however late it comes. Only stale steps are queried; the others are empty.

Consecutive windows in which a group fires are a *burst*. When it has ended, one more query counts its matches.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from common import ids
from common.errors import CostlyQueryError, TableLimitError
from common.protocol.alert_rules import LATE_MS, Group, Rule, RuleEntry
from common.protocol.alerts import MatchTally, Watch
from nodes.alerts.conditions import spans
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import GROUPS, TOO_MANY_GROUPS, ConditionState, GroupState, MatchRange, StoredWindows
from nodes.alerts.conditions.tables import Tables
from nodes.alerts.conditions.tracing import Row

SETTLE_MS = 2_000  # a window waits this long, or a tenth of a step, for the records that are on their way
QUERIED_STEPS = 30  # limit on the new steps of one `query`, and on its late ones, so that neither kind starves
HELD_STEPS = 3  # a sliding burst that is found late waits this long for more, because its sender may lag behind
EMPTY_SPAN = (1, 2)  # a millisecond in 1970, to query a window without messages
REMEMBERED_BURSTS = 200  # of a group; a late record in an older one reports it again


class Windows(Condition):
    """A group fires while the rule's table has a row for it in the last window that has ended, at `checked_ms`."""

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._stale = state.windows.stale
        self._touched: list[Span] = []  # stale too; kept apart, because a query under way may lack their matches
        self._late_cursor_ms = 0  # the pass over the late steps goes on here
        self._read_ms = 0
        self._newest_ms = 0  # of the observed matches
        self._end_ms = ids.HIGHEST_MS  # later records belong to the next entry of the rule
        self._empty_rows: dict[Group, Row] | None = None
        self._has_ended_bursts = bool(state.groups)
        self._has_caught_up = False  # the last query has evaluated every window that had ended
        if not state.checked_ms:
            self._begin(start_ms)
            for group in state.groups:
                if group.since_ms and not state.is_edited:  # from release 0.3.0
                    group.bursts = group.unfinished = [(group.since_ms - rule.step_ms, group.since_ms)]

    def watch(self, position: str) -> Watch:
        return Watch(position=position, search=self.rule.search, topics=self.rule.topics, step_ms=self.rule.step_ms)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        steps = {self._step_at(tally.first_ms) for tally in tallies}
        touched = spans.joined([*self._touched, *((step_ms, step_ms + self.rule.reach_ms) for step_ms in steps)])
        self._touched = spans.without(touched, (0, self._oldest_ms))
        self._newest_ms = max([self._newest_ms, *(tally.last_ms for tally in tallies)])

    def advance(self, read_ms: int, *, is_last: bool) -> None:
        self._read_ms = read_ms
        if is_last:
            self._read_ms = max(read_ms, self.state.checked_ms)
            self._end_ms = max(self._read_ms, self._newest_ms) + 1

    @property
    def needs_query(self) -> bool:
        has_work = self.may_fire or self._has_ended_bursts or self._has_late_steps
        return bool(self._read_ms) and has_work

    async def query(self, tables: Tables) -> None:
        if self._read_ms < self.state.checked_ms:  # a clock was ahead
            self._begin(self._read_ms)
        for _ in range(QUERIED_STEPS):
            if self.state.checked_ms < self._closed_ms or self.state.is_edited:
                await self._check_next(tables)
        self._has_caught_up = self.state.checked_ms >= self._closed_ms
        if self._has_caught_up:
            await self._check_open(tables)
        late = spans.without(self._stale_steps(), (self.state.checked_ms, ids.HIGHEST_MS))
        # A pass ends before the next begins. Otherwise a sender that keeps old steps stale would starve the newer ones.
        late = spans.without(late, (0, self._late_cursor_ms)) or late
        steps = [step_ms for span in late for step_ms in range(*span, self.rule.step_ms)]
        for step_ms in steps[:QUERIED_STEPS]:
            await self._check(tables, step_ms)
        self._late_cursor_ms = min(steps[QUERIED_STEPS:], default=0)
        await self._finish_bursts(tables, steps[QUERIED_STEPS : QUERIED_STEPS + 1])

    @property
    def lag_ms(self) -> int:
        is_behind = self.state.checked_ms < self._closed_ms
        return self._read_ms - self.state.checked_ms - self.rule.step_ms if is_behind else 0

    @property
    def is_settled(self) -> bool:
        """It stays settled when the next window ends, because with short steps one ends in every round."""
        return self._has_caught_up or self._is_up_to_date

    @property
    def may_fire(self) -> bool:
        return not self._is_up_to_date

    def covers(self, group: Group) -> bool:
        is_dropped = self.state.has_dropped or bool(self.warning) or group in self.retirements
        return group in self.groups or (len(group) == len(self.rule.by) and not is_dropped)

    def firing_since_ms(self, group: GroupState) -> int:
        return group.bursts[-1][0] if group.bursts else group.from_ms

    def remembers(self, group: GroupState) -> bool:
        is_recent = group.since_ms > self._oldest_ms and len(self.groups) < GROUPS
        return group.is_firing or bool(group.unfinished) or is_recent

    def stored(self) -> ConditionState:
        windows = StoredWindows(spans.joined([*self._stale, *self._touched]))
        return replace(super().stored(), windows=windows)

    async def _rows(self, tables: Tables, window: Span) -> dict[Group, Row]:
        table = await tables.computed(self.rule, window)
        if table.messages:  # an empty window does not show that the values have become readable
            self.caveats = table.caveats
        return table.rows

    async def _check_open(self, tables: Tables) -> None:
        """Evaluate the window that has not ended. Only a threshold can: computed values may still go either way."""

    def _continues(self, group: GroupState, steps: Span) -> bool:
        """True if these steps only extend a burst that is reported and has not ended."""
        return any(from_ms <= steps[1] and steps[0] <= to_ms for from_ms, to_ms in group.unfinished)

    async def _sizes(self, tables: Tables, span: Span) -> dict[Group, Row]:
        return await tables.sizes(self.rule, span)

    @property
    def _is_up_to_date(self) -> bool:
        return self._closed_ms <= self.state.checked_ms <= self._read_ms and not self.state.is_edited

    @property
    def _closed_ms(self) -> int:
        """The end of the last window that can be evaluated."""
        return self._step_at(self._read_ms - min(SETTLE_MS, self.rule.step_ms // 10))

    @property
    def _oldest_ms(self) -> int:
        """The first step that a late match makes stale."""
        return self._step_at(self.state.checked_ms - LATE_MS - 1)

    @property
    def _has_late_steps(self) -> bool:
        return any(from_ms < self.state.checked_ms for from_ms, _ in self._stale[:1] + self._touched[:1])

    def _step_at(self, time_ms: int) -> int:
        return time_ms - time_ms % self.rule.step_ms

    def _windows_of(self, steps: Span) -> Span:
        return steps[0] + self.rule.step_ms - self.rule.window_ms, min(steps[1], self._end_ms)

    def _stale_steps(self) -> list[Span]:
        self._stale, self._touched = spans.joined([*self._stale, *self._touched]), []
        return self._stale

    def _begin(self, time_ms: int) -> None:
        """Go on from a time about which nothing is known. The window before it tells which groups still fire."""
        step_ms, open_ms = self.rule.step_ms, self._step_at(time_ms)
        self.state.checked_ms = open_ms - step_ms if self.groups or self.state.is_edited else open_ms
        unknown = self.state.checked_ms, self._step_at(time_ms + ids.AHEAD_MS) + self.rule.reach_ms
        self._stale = spans.joined([*self._stale, unknown])
        for group in self.groups.values():
            group.bursts = spans.without(group.bursts, (open_ms + step_ms, ids.HIGHEST_MS))
            group.held_until_ms = 0

    async def _check_next(self, tables: Tables) -> None:
        """Evaluate the step after `checked_ms`, and with it all that follow while their windows are empty."""
        step_ms, stale = self.state.checked_ms, self._stale_steps()
        if self.state.is_edited:
            await self._drop_uncovered(tables)
        elif spans.contains(stale, step_ms):
            await self._check(tables, step_ms)
        else:
            steps = step_ms, min([self._closed_ms, *(from_ms for from_ms, _ in stale if from_ms > step_ms)])
            if self._empty_rows is None:  # such as the row of `stats count() as n | where n<5`
                self._empty_rows = await self._rows(tables, EMPTY_SPAN)
            self._fire(steps, self._empty_rows)
            self._close(steps, self._empty_rows)

    async def _check(self, tables: Tables, step_ms: int) -> None:
        """Evaluate a stale step. If its table is refused or incomplete, the groups that fire go on firing."""
        steps = step_ms, step_ms + self.rule.step_ms
        rows = await self._rows_or_warning(tables, steps)
        self._stale = spans.without(self._stale, steps)
        self._fire(steps, rows)
        self._close(steps, self.groups if self.warning else rows)

    async def _rows_or_warning(self, tables: Tables, steps: Span) -> dict[Group, Row]:
        try:
            rows = await self._rows(tables, self._windows_of(steps))
        except (TableLimitError, CostlyQueryError) as error:  # a retry would fail too, and hold up all later windows
            self.warning = f"cannot evaluate a window: {error}"
            return {}
        self.warning = TOO_MANY_GROUPS if len(rows) >= GROUPS else ""
        return rows

    async def _drop_uncovered(self, tables: Tables) -> None:
        """After a change of the rule, keep the groups that fire by the new rule too, and do not report them again."""
        closed = self.state.checked_ms, self.state.checked_ms + self.rule.step_ms
        for steps in self._deciding_steps(closed) if self.groups else ():
            for values in await self._rows_or_warning(tables, steps):
                if (group := self.groups.get(values)) and group.is_firing:
                    earlier = spans.without(group.unfinished, (steps[0], ids.HIGHEST_MS))
                    group.bursts = group.unfinished = spans.joined([*earlier, steps])
        self.groups = {values: group for values, group in self.groups.items() if group.bursts}
        self._stale = spans.without(self._stale, closed)
        self.state.checked_ms, self.state.is_edited, self.must_store = closed[1], False, True

    def _deciding_steps(self, closed: Span) -> list[Span]:
        """The steps that decide which groups fire, given the last one that has ended."""
        return [closed]

    def _fire(self, steps: Span, rows: Mapping[Group, Row]) -> None:
        retired_ms, is_latest = self._retired_ms(), steps[1] >= self.state.checked_ms
        for values, row in rows.items():
            if row.last_ms <= retired_ms.get(values, -1):
                continue
            group = self._group(values)
            matches = MatchRange(row.messages, row.ids, *self._windows_of(steps))
            is_known = spans.contains(group.bursts, steps[0])
            if is_known and not is_latest:
                continue
            if not (is_known or self._continues(group, steps)):
                group.gather_event(matches, matches.from_ms)
            if steps[1] >= group.since_ms or not group.is_firing:
                group.latest, group.values, group.text_sources = matches, row.values, row.text_sources
            if self.rule.every_ms and not is_latest and steps[1] > group.since_ms:
                group.is_firing, group.held_until_ms = True, self.state.checked_ms + HELD_STEPS * self.rule.step_ms
            group.bursts = spans.joined([*group.bursts, steps])[-REMEMBERED_BURSTS:]
            group.unfinished = spans.joined([*group.unfinished, steps])
            group.since_ms, group.ending = group.bursts[-1][1], None
            group.is_firing |= is_latest
            group.add_sources(row.ids)
            self._has_ended_bursts |= not group.is_firing

    def _close(self, steps: Span, firing: Mapping[Group, object]) -> None:
        """If these are the latest steps that have ended, the other groups no longer fire."""
        if steps[1] < self.state.checked_ms:
            return
        self.state.checked_ms = steps[1]
        for group in self.groups.values():
            may_end = group.is_firing and group.group not in firing and group.held_until_ms <= steps[1]
            if may_end and not spans.contains(group.bursts, steps[1]):
                group.is_firing, self._has_ended_bursts = False, True

    async def _finish_bursts(self, tables: Tables, next_steps: Sequence[int]) -> None:
        """Count the matches of the bursts that have ended, except those that the next late step may extend."""
        ended = [group for group in self.groups.values() if group.unfinished and not group.is_firing]
        ended = [group for group in ended if not any(to_ms in next_steps for _, to_ms in group.unfinished)]
        by_span, sizes = defaultdict[Span, list[Group]](list), Counter[Group]()
        for group in ended:
            for span in spans.joined(map(self._windows_of, group.unfinished)):
                by_span[span].append(group.group)
        for span, groups in by_span.items():
            with contextlib.suppress(TableLimitError, CostlyQueryError):  # the end is then reported without a size
                rows = await self._sizes(tables, span)
                sizes.update({values: rows[values].messages for values in groups if values in rows})
        for group in ended:
            whole = self._windows_of((group.unfinished[0][0], group.unfinished[-1][1]))
            group.ending, group.unfinished = MatchRange(sizes[group.group], (), *whole), []
        self._has_ended_bursts = False
