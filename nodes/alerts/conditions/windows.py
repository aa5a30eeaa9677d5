"""The conditions on windows of time: a table query gives the groups that fire in each window.

Time is cut into steps. A step is named by its start, and has one window, which ends with it. A new match makes the
steps whose windows contain it *stale*, however late it comes. Only stale steps are queried; the others are empty.

This file decides when a window is queried, and when a burst is over. What the rows of a window mean for a group is the
state machine in `bursts.py`.

Missing data is not good news. A burst is over only when the next window has had time to receive its records. That is
the rule's `delay`, or what `lateness.py` has learnt about the group, or the time to retry after an outage of ours.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from common import episodes, ids
from common.errors import CostlyQueryError, TableLimitError
from common.protocol.alert_rules import LATE_MS, Group, Rule, RuleEntry
from common.protocol.alerts import MatchTally, Watch
from common.query.groups import normalised
from nodes.alerts.conditions import bursts, spans
from nodes.alerts.conditions.base import Condition, retry_time_ms
from nodes.alerts.conditions.bursts import BurstEvent, BurstPhase, FiringWindow, phase_of
from nodes.alerts.conditions.lateness import Lateness
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.stale_steps import FILLING_MS, StaleSteps
from nodes.alerts.conditions.state import (
    GROUPS,
    TOO_MANY_GROUPS,
    ConditionState,
    GroupState,
    MatchRange,
    StoredFront,
    StoredWindows,
)
from nodes.alerts.conditions.tables import Tables, tallied_dimensions
from nodes.alerts.conditions.tracing import Row

SETTLE_MS = 2_000  # a window waits this long, or a tenth of a step, for the records that are on their way
QUERIED_STEPS = 30  # limit on the new steps of one `query`, and on its late ones, so that neither kind starves
EMPTY_SPAN = (1, 2)  # a millisecond in 1970, to query a window without messages


class Windows(Condition):
    """A rule with a table query. The windows that end at `checked_ms` or earlier have been evaluated."""

    # A computed value may go either way, so a window is evaluated only when it is full. A count can only grow.
    needs_full_windows = True

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._stale = StaleSteps(state.windows.stale, rule.step_ms, rule.reach_ms)
        self._tallied_by = tallied_dimensions(rule)
        self._lateness = Lateness(rule.reach_ms, self._settle_ms)
        self._arrivals: list[tuple[Group, Span]] = []  # the own times of the matches since the last `advance`
        self._read_ms = state.windows.read_ms or state.checked_ms or start_ms  # all earlier arrivals were observed
        self._start_ms = start_ms
        self._has_advanced = False
        self._paused_ms = state.windows.paused_ms
        self._resumed_ms = state.windows.resumed_ms  # until then, shippers may still hold the records of an outage
        self._newest_ms = 0  # of the observed matches
        self._end_ms = ids.HIGHEST_MS  # later records belong to the next entry of the rule
        self._empty_rows: dict[Group, Row] | None = None
        self._has_waiting_bursts = bool(state.groups)  # some fire only because their records may be late
        self._has_ended_bursts = bool(state.groups)
        self._has_caught_up = False  # the last query has evaluated every window that had ended
        if state.windows.front:
            self._lateness.restore((), state.windows.front, self._read_ms)
        for group in state.groups:
            if group.is_firing and group.dated_ms:
                front = StoredFront(group.dated_ms, group.lag_ms)
                self._lateness.restore(self._sender_of(group.group), front, self._read_ms)
        if not state.checked_ms:
            self._begin(start_ms)
            for group in state.groups:
                if group.since_ms and not state.is_edited:  # from release 0.3.0
                    group.bursts = group.unfinished = [(group.since_ms - rule.step_ms, group.since_ms)]

    def watch(self, position: str) -> Watch:
        rule = self.rule
        return Watch(
            position=position, search=rule.search, topics=rule.topics, by=self._tallied_by, step_ms=rule.step_ms
        )

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        oldest_ms = self._oldest_ms
        steps = {self._step_at(tally.first_ms) for tally in tallies}
        self._stale.add(((step_ms, step_ms + self.rule.reach_ms) for step_ms in steps), oldest_ms)
        for tally in tallies:
            self._newest_ms = max(self._newest_ms, tally.last_ms)
            if tally.last_ms + self.rule.reach_ms > oldest_ms:
                sender, step_ms = self._sender_of(tally.group), self._step_at(tally.first_ms)
                self._arrivals.append((sender, (tally.first_ms, tally.last_ms)))
                self._stale.note_cause(sender, (step_ms, step_ms + self.rule.reach_ms))
        if len(self._arrivals) > GROUPS:  # a long backlog gets no `advance` before its end
            self._learn_lateness(self._read_ms)

    def advance(self, read_ms: int, serving_ms: int, *, is_last: bool) -> None:
        if read_ms < self._read_ms - ids.AHEAD_MS and not is_last:  # the state is from a clock that was ahead
            self.shift_clock(read_ms - self._read_ms)
        if serving_ms > self._read_ms:
            self._paused_ms = self.state.checked_ms
            self._resumed_ms = serving_ms + retry_time_ms(serving_ms - self._read_ms)
        if not self._has_advanced:
            self._stale.note_filling(self.state.windows.filling, read_ms)
        self._learn_lateness(read_ms)
        self._read_ms, self._has_advanced = read_ms, True
        if is_last:
            self._read_ms = max(read_ms, self.state.checked_ms)
            self._end_ms = max(self._read_ms, self._newest_ms) + 1
        if self._has_waiting_bursts and self._is_up_to_date:
            self._end_bursts()

    def shift_clock(self, step_ms: int) -> None:
        self._read_ms += step_ms
        self._resumed_ms = 0
        self._lateness.shift(step_ms)

    def recheck(self) -> None:
        step_ms, checked_ms = self.rule.step_ms, self.state.checked_ms
        latest = [(self._sender_of(group.group), group.since_ms) for group in self._firing() if group.since_ms]
        latest.append(((), checked_ms))
        self._stale.add((end_ms - step_ms, end_ms) for _, end_ms in latest)
        for sender, end_ms in latest:
            self._stale.note_cause(sender, (end_ms - step_ms, end_ms))

    @property
    def needs_query(self) -> bool:
        if not self._has_advanced:
            return False
        return self.may_fire or self._has_ended_bursts or bool(self._stale.late(self._late_until_ms, self._settled_ms))

    async def query(self, tables: Tables) -> None:
        await self._follow_spellings(tables)
        if self._empty_rows is None:
            self._empty_rows = await self._rows_of_empty_window(tables)
            if self.state.is_edited and self._filling_ms > self.rule.delay_ms:  # go back to where its shipper is
                self._begin(self._start_ms)
        if self._read_ms < self.state.checked_ms:  # a clock was ahead
            self._begin(self._read_ms)
        if self.state.is_edited:
            await self._drop_uncovered(tables)
        for _ in range(QUERIED_STEPS):
            if self.state.checked_ms < self._closed_ms:
                await self._check_next(tables, self._empty_rows)
        self._has_caught_up = self.state.checked_ms >= self._closed_ms
        if self._has_caught_up:
            await self._check_open(tables)
        late_steps, following_ms = self._stale.next_late(self._late_until_ms, self._settled_ms, QUERIED_STEPS)
        for step_ms in late_steps:
            await self._check(tables, step_ms)
        self._stale.forget_causes(self.state.checked_ms)
        await self._finish_bursts(tables, following_ms)

    @property
    def lag_ms(self) -> int:
        return max(self._closed_ms - self.state.checked_ms, 0)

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
        return episodes.episodes(group.bursts, self.rule.for_ms)[-1][0] if group.bursts else group.from_ms

    def remembers(self, group: GroupState) -> bool:
        """A recent burst is remembered, so that a late record does not report it again."""
        is_recent = bool(group.bursts) and group.bursts[-1][1] > self._oldest_ms and len(self.groups) < GROUPS
        return phase_of(group) is not BurstPhase.QUIET or is_recent

    def whole_state(self) -> ConditionState:
        for group in self._firing():
            front = self._lateness.stored(self._sender_of(group.group), group.since_ms, self._read_ms)
            group.dated_ms, group.lag_ms = front
        whole = None if self.rule.by else self._lateness.stored((), ids.HIGHEST_MS, self._read_ms)
        windows = StoredWindows(
            self._stale.all, self._read_ms, self._paused_ms, self._resumed_ms, whole, self._stale.filling_times
        )
        return replace(super().whole_state(), windows=windows)

    # What a threshold does differently

    async def _rows(self, tables: Tables, window: Span) -> dict[Group, Row]:
        table = await tables.computed(self.rule, window)
        if table.messages:  # an empty window does not show that the values have become readable
            self.caveats = table.caveats
        return table.rows

    async def _check_open(self, tables: Tables) -> None:
        """Evaluate the window that has not ended."""

    async def _sizes(self, tables: Tables, span: Span) -> dict[Group, Row]:
        return await tables.sizes(self.rule, span)

    # Times

    @property
    def _is_up_to_date(self) -> bool:
        if not self._has_advanced or self.state.is_edited or self._has_old_spellings:
            return False
        return self._closed_ms <= self.state.checked_ms <= self._read_ms

    @property
    def _settle_ms(self) -> int:
        return min(SETTLE_MS, self.rule.step_ms // 10)

    @property
    def _settled_ms(self) -> int:
        return self._read_ms - self._settle_ms

    @property
    def _closed_ms(self) -> int:
        """The end of the last window that can be evaluated."""
        if self.needs_full_windows and self._read_ms < self._resumed_ms:
            return self.state.checked_ms
        return self._step_at(self._settled_ms - self._filling_ms)

    @property
    def _late_until_ms(self) -> int:
        """The stale steps before this time can be evaluated again. An outage of ours may have left any half filled."""
        is_waiting = self.needs_full_windows and self._read_ms < self._resumed_ms
        return 0 if is_waiting else self.state.checked_ms

    @property
    def _is_last(self) -> bool:
        """True if the rule was changed, so this condition only finishes its queries."""
        return self._end_ms < ids.HIGHEST_MS

    @property
    def _filling_ms(self) -> int:
        """For how long after its end a window is not evaluated."""
        if not self._empty_rows:
            return self.rule.delay_ms if self.needs_full_windows else 0
        # Such a rule would fire for as long as its shipper is late.
        return max(self.rule.delay_ms, self._lateness.wait_ms((), ids.HIGHEST_MS, self._read_ms))

    @property
    def _oldest_ms(self) -> int:
        """The first step that a late match makes stale."""
        return self._step_at(self.state.checked_ms - LATE_MS - 1)

    def _step_at(self, time_ms: int) -> int:
        return time_ms - time_ms % self.rule.step_ms

    def _windows_of(self, steps: Span) -> Span:
        return steps[0] + self.rule.step_ms - self.rule.window_ms, min(steps[1], self._end_ms)

    def _begin(self, time_ms: int) -> None:
        """Go on from a time about which nothing is known. The window before it tells which groups still fire."""
        step_ms = self.rule.step_ms
        open_ms = self._step_at(time_ms - self._filling_ms)
        if self.needs_full_windows and self.state.is_edited:  # take over the windows for which the old rule has waited
            open_ms = self._step_at(time_ms - self._settle_ms - self._filling_ms)
        if self.needs_full_windows and time_ms < self._resumed_ms:  # the rule was changed while it waited for shippers
            open_ms = min(open_ms, self._step_at(self._paused_ms))
        self.state.checked_ms = open_ms - step_ms if self.groups or self.state.is_edited else open_ms
        self._stale.add([(self.state.checked_ms, self._step_at(time_ms + ids.AHEAD_MS) + self.rule.reach_ms)])
        for group in self.groups.values():
            if group.since_ms > open_ms + step_ms and not self.state.is_edited:
                bursts.remove_window(group, (open_ms + step_ms, ids.HIGHEST_MS))

    def _sender_of(self, group: Group) -> Group:
        """The group under which Match tallies the matches of one of the rule's groups."""
        return normalised(self._tallied_by, group)

    def _learn_lateness(self, now_ms: int) -> None:
        """Take in the matches that have arrived between the last `advance` and now."""
        arrivals, self._arrivals = self._arrivals, []
        self._lateness.add(arrivals, (self._read_ms, now_ms))
        if self._lateness.is_crowded(len(self.groups)):
            self._lateness.keep_only({*map(self._sender_of, self.groups)})
        if self.needs_full_windows:
            if now_ms - self._read_ms >= FILLING_MS:  # after a long absence of ours, only the newest may be filling
                arrivals = [*dict(sorted(arrivals, key=lambda pair: pair[1])).items()]
            self._stale.note_filling([last_ms for _, (_, last_ms) in arrivals], now_ms)

    def _is_over(self, group: Group, end_ms: int) -> bool:
        """True if the windows that could continue a burst which ends at `end_ms` are full and evaluated."""
        deciding = end_ms, self._step_at(end_ms + self.rule.for_ms) + self.rule.step_ms
        if deciding[1] > self.state.checked_ms or self._read_ms < self._resumed_ms:
            return False
        wait_ms = self._wait_ms(group, end_ms)
        if not wait_ms:
            return True
        return deciding[1] + wait_ms <= self._settled_ms and not spans.overlaps(self._stale.all, deciding)

    def _wait_ms(self, group: Group, end_ms: int) -> int:
        """For how long after their end the windows that follow a burst may get records."""
        return max(self.rule.delay_ms, self._lateness.wait_ms(self._sender_of(group), end_ms, self._read_ms))

    def _may_recur(self, group: GroupState) -> bool:
        """True if a late burst should wait for a moment. As an event, it would page beside its own continuation."""
        return not self._is_last and self._lateness.may_recur(
            self._sender_of(group.group), group.since_ms, self._read_ms
        )

    # Evaluation

    async def _check_next(self, tables: Tables, empty_rows: Mapping[Group, Row]) -> None:
        """Evaluate the step after `checked_ms`, and with it all that follow while their windows are empty."""
        step_ms, stale = self.state.checked_ms, self._stale.all
        if spans.contains(stale, step_ms):
            await self._check(tables, step_ms)
        else:
            end_ms = min([self._closed_ms, *(from_ms for from_ms, _ in stale if from_ms > step_ms)])
            self._take_rows((step_ms, end_ms), empty_rows)
            self.state.checked_ms = end_ms
            self._end_bursts()

    async def _check(self, tables: Tables, step_ms: int) -> None:
        """Evaluate a stale step whose window has ended."""
        steps = step_ms, step_ms + self.rule.step_ms
        self._stale.begin_query()
        rows = await self._rows_or_warning(tables, steps)
        self._stale.remove(steps)
        self._take_rows(steps, rows)
        self.state.checked_ms = max(self.state.checked_ms, steps[1])
        self._end_bursts()

    async def _rows_or_warning(self, tables: Tables, steps: Span) -> dict[Group, Row]:
        try:
            rows = await self._rows(tables, self._windows_of(steps))
        except (TableLimitError, CostlyQueryError) as error:  # a retry would fail too, and hold up all later windows
            self.warning = f"cannot evaluate a window: {error}"
            return {}
        self.warning = TOO_MANY_GROUPS if len(rows) >= GROUPS else ""
        return rows

    async def _rows_of_empty_window(self, tables: Tables) -> dict[Group, Row]:
        """Such as the row of `stats count() as n | where n<5`. A group without messages has no row."""
        if self.rule.by or not self.rule.plan:
            return {}
        with contextlib.suppress(TableLimitError, CostlyQueryError):  # the next window with matches shows the error
            return await self._rows(tables, EMPTY_SPAN)
        return {}

    def _take_rows(self, steps: Span, rows: Mapping[Group, Row]) -> None:
        """Tell the groups whether they fire in the windows of these steps."""
        retired_ms, is_late = self._retired_ms(), steps[1] <= self.state.checked_ms
        for values, row in rows.items():
            # A late record must not bring up the bursts of other groups, such as those from before the rule was made.
            if is_late and not self._stale.concerns(self._sender_of(values), steps):
                continue
            # A group fires until its retirement is applied, because it would otherwise resolve.
            is_firing = values in self.groups and self.groups[values].is_firing
            if row.last_ms <= retired_ms.get(values, -1) and not is_firing:
                continue
            event = BurstEvent.FIRED if self._is_over(values, steps[1]) else BurstEvent.FIRES
            window = FiringWindow(steps, self._windows_of(steps), row)
            bursts.add_window(self._group(values), self.rule, window, event)
            self._has_ended_bursts |= event is BurstEvent.FIRED
        self._has_waiting_bursts |= bool(rows)
        if not self.warning:  # else the table may lack a group that fires
            for values, group in self.groups.items():
                if group.bursts and group.bursts[-1][1] == steps[1] and values not in rows:
                    bursts.remove_window(group, steps)

    def _end_bursts(self) -> None:
        """End the bursts whose time is up. While tables are refused or incomplete, they all go on."""
        if self.warning:
            return
        self._has_waiting_bursts = False
        for group in self._firing():
            if self._is_over(group.group, group.since_ms):
                bursts.end_burst(group)
                self._has_ended_bursts = True
            elif group.since_ms < self.state.checked_ms:
                self._has_waiting_bursts = True

    def _firing(self) -> list[GroupState]:
        return [group for group in self.groups.values() if group.is_firing]

    async def _finish_bursts(self, tables: Tables, next_late_ms: int | None) -> None:
        """Count the matches of the bursts that have ended, except those that late records may yet extend."""
        self._has_ended_bursts = False  # first, because more may end while the tables run
        ended = []
        for group in self.groups.values():
            if phase_of(group) is not BurstPhase.ENDING or any(to_ms == next_late_ms for _, to_ms in group.unfinished):
                continue
            if group.has_news and not self._is_over(group.group, group.since_ms):
                bursts.resume_burst(group)
                self._has_waiting_bursts = True
            elif group.has_news and self._may_recur(group):
                self._has_ended_bursts = True
            else:
                ended.append(group)
        try:
            sizes = await self._burst_sizes(tables, ended)
        except BaseException:
            self._has_ended_bursts = True
            raise
        for group in ended:
            whole = self._windows_of((group.unfinished[0][0], group.unfinished[-1][1]))
            bursts.finish_burst(group, MatchRange(sizes[group.group], (), *whole))

    async def _burst_sizes(self, tables: Tables, ended: Sequence[GroupState]) -> Counter[Group]:
        by_span = defaultdict[Span, list[Group]](list)
        for group in ended:
            for span in spans.joined(map(self._windows_of, group.unfinished)):
                by_span[span].append(group.group)
        sizes = Counter[Group]()
        for span, groups in by_span.items():
            with contextlib.suppress(TableLimitError, CostlyQueryError):  # the end is then reported without a size
                rows = await self._sizes(tables, span)
                sizes.update({values: rows[values].messages for values in groups if values in rows})
        return sizes

    async def _drop_uncovered(self, tables: Tables) -> None:
        """After a change of the rule, keep the groups that fire by the new rule too, and do not report them again."""
        step_ms = self.rule.step_ms
        closed = self.state.checked_ms, self.state.checked_ms + step_ms
        last_ms = closed[0] if self.needs_full_windows else closed[1]
        deciding = {min(start_ms, last_ms) for group in self._firing() for start_ms in self._deciding_steps(group)}
        uncovered = {group.group for group in self._firing()}
        for start_ms in sorted({*deciding, closed[0], last_ms}, reverse=True):
            if not uncovered:
                break
            steps = start_ms, start_ms + step_ms
            for values in uncovered.intersection(await self._rows_or_warning(tables, steps)):
                uncovered.remove(values)
                if group := self.groups.get(values):  # it may have been erased meanwhile
                    bursts.keep_firing(group, steps)
        for values, group in [*self.groups.items()]:
            if not group.is_firing:
                # With its earlier bursts, `for` goes on counting, and a late record does not report them again.
                bursts.remove_window(group, (closed[1], ids.HIGHEST_MS))
            elif values in uncovered:
                del self.groups[values]
        self._stale.begin_query()
        self._stale.remove(closed)
        self.state.checked_ms, self.state.is_edited, self.must_store = closed[1], False, True

    def _deciding_steps(self, group: GroupState) -> range:
        """The latest step in which a group has fired, and a sample of the earlier ones that keep it firing."""
        step_ms, back_ms = self.rule.step_ms, self.rule.for_ms
        if self._wait_ms(group.group, group.since_ms):  # its latest windows may be half filled
            back_ms += self.rule.window_ms
        latest_ms = self._step_at(group.since_ms - 1)
        stride_ms = step_ms * (back_ms // (step_ms * QUERIED_STEPS) + 1)
        return range(latest_ms, latest_ms - back_ms - 1, -stride_ms)
