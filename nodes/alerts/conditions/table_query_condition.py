"""The condition of alert rules that run a table query over windows of time. Each row is a group that fires.

Time is divided into *steps*. A step is identified by its start, and has one window, which ends when the step ends. A
new match makes the steps whose windows contain it *stale*, however late it comes. Only stale steps are queried, because
the others are empty. A *burst* is a series of consecutive windows in which a group fires.

This file runs the queries. `window_timing.py` decides when a window may be evaluated, and when a burst is over. The
state machine in `burst_state_machine.py` decides what a window's rows mean for a group. Each `query` does this, in
order:

1. After an edit, it drops the groups that the new rule does not cover.
2. It evaluates the windows that have ended since the last query, and moves `state.checked_ms` past them.
3. For a threshold, it evaluates the window that is still open.
4. It evaluates earlier windows again if they have received late matches. `window_prefilter.py` rules out most of a
   backlog.
5. It counts the matches of the bursts that have ended, for the notifications that resolve them.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from common import ids
from common.alerts import minimum_duration
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.rules import Group, Rule, RuleEntry
from common.errors import CostlyQueryError, TableLimitError
from nodes.alerts.conditions import burst_state_machine, time_range_sets
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.burst_state_machine import BurstEvent, BurstPhase, FiringWindow, phase_of
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import GROUPS, TOO_MANY_GROUPS, ConditionState, GroupState, MatchRange
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row
from nodes.alerts.conditions.window_timing import WindowTiming

QUERIED_STEPS = 30  # limit on the new steps of one `query`, and on its late ones, so that neither kind starves
SCREENED_STEPS = 360  # the limit on its late steps instead, while `window_prefilter` rules most of them out
EMPTY_SPAN = (1, 2)  # a millisecond in 1970, to query a window without messages


class Windows(Condition):
    """Evaluates a rule's table query window by window. Those that end by `state.checked_ms` are done."""

    # A computed value may go either way, so a window is evaluated only when it is full. A count can only grow.
    needs_full_windows = True

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._timing = WindowTiming(rule, self.state, self.groups, needs_full_windows=self.needs_full_windows)
        self._stale_steps = self._timing.stale
        self._start_ms = start_ms
        self._empty_rows: dict[Group, Row] | None = None  # of a window without matches; None before the first query
        self._has_caught_up = False  # the last query has evaluated every window that had ended
        self._max_late_steps = QUERIED_STEPS
        # These two flags let most rounds skip a pass over all groups. It does no harm if they are true without need.
        self._has_bursts_to_end = bool(state.groups)  # some fire only because their records may be late
        self._has_bursts_to_count = bool(state.groups)  # some are ENDING, and need their count

        # `checked_ms` is the time up to which windows were evaluated. It is 0 for a new or edited rule.
        if not state.checked_ms:
            self._start_at(start_ms)

    def inherit(self, earlier: Condition) -> None:
        if isinstance(earlier, Windows) and earlier.rule.topics == self.rule.topics:
            self._timing.inherit(earlier._timing)

    def amend(self, entry: RuleEntry, rule: Rule) -> None:
        super().amend(entry, rule)
        self._timing.rule = rule

    def watch(self, position: str) -> Watch:
        rule, by = self.rule, self._timing.tallied_by
        return Watch(
            position=position, search=rule.search, topics=rule.topics, by=by, step_ms=rule.step_ms, needs_ids=False
        )

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        self._timing.observe(tallies)

    def advance(self, read_ms: int, serving_ms: int, *, is_last: bool) -> None:
        self._timing.advance(read_ms, serving_ms, is_last=is_last)
        if self._has_bursts_to_end and self._is_up_to_date:  # their wait may end between two queries
            self._end_bursts()

    def shift_clock(self, jump_ms: int) -> None:
        self._timing.shift_clock(jump_ms)

    def recheck(self) -> None:
        """Evaluate again the last window of each burst, and the rule's last window."""
        last_windows = [(group.group, group.since_ms) for group in self._firing_groups() if group.since_ms]
        self._timing.make_stale([*last_windows, ((), self.state.checked_ms)])

    @property
    def needs_query(self) -> bool:
        if not self._timing.has_advanced:
            return False
        return self.may_fire or self._has_bursts_to_count or bool(self._timing.due_late_steps())

    async def query(self, tables: Tables) -> None:
        """Evaluate a limited number of the windows that are due, and update the groups with the results.

        The windows that end by `state.checked_ms` are done, and those up to `timing.closed_ms` are ready to be
        evaluated. Each window belongs to one *step* of the evaluation. A *burst* is a series of windows in which a
        group fires.
        """
        timing = self._timing

        # After an upgrade, first rename the stored groups whose values this release writes differently.
        await self._follow_spellings(tables)

        # The first call finds out whether an empty window fires, as with `where n<5`. Such a rule holds its windows
        # back for as long as its shipper is late. An edited rule has chosen its start without knowing that, and chooses
        # again.
        if self._empty_rows is None:
            self._empty_rows = await self._rows_of_empty_window(tables)
            timing.fires_when_empty = bool(self._empty_rows)
            if self.state.is_edited and timing.hold_ms > self.rule.delay_ms:
                self._start_at(self._start_ms)
        if timing.read_ms < self.state.checked_ms:  # a clock was ahead, and has marked future windows as done
            self._start_at(timing.read_ms)

        # After an edit, drop the groups that do not fire under the new rule.
        if self.state.is_edited:
            await self._drop_uncovered(tables)

        # Evaluate the windows that have ended. Once these are all done, a threshold also checks the one that has not.
        for _ in range(QUERIED_STEPS):
            if self.state.checked_ms < timing.closed_ms:
                await self._evaluate_next_step(tables, self._empty_rows)
        self._has_caught_up = self.state.checked_ms >= timing.closed_ms
        if self._has_caught_up:
            await self._evaluate_open_window(tables)

        # Evaluate past windows again if they have got late matches, and count the matches of the bursts that have
        # ended.
        late_steps, next_late_ms = self._stale_steps.next_of(timing.due_late_steps(), self._max_late_steps)
        for step_ms in await self._skip_quiet_steps(tables, late_steps):
            await self._evaluate_step(tables, step_ms)
        self._stale_steps.forget_causes(self.state.checked_ms)
        await self._finish_bursts(tables, next_late_ms)

    @property
    def lag_ms(self) -> int:
        """For how long the next window to evaluate has been due; 0 if all that are ready have been evaluated.

        That window ends one step after `checked_ms`, and becomes due `hold_ms` later, when late records have had their
        time.
        """
        timing = self._timing
        if self.state.checked_ms >= timing.closed_ms:
            return 0
        return timing.read_ms - timing.hold_ms - (self.state.checked_ms + self.rule.step_ms)

    @property
    def is_settled(self) -> bool:
        """It stays settled when the next window ends, because with short steps one ends in every round."""
        return self._has_caught_up or self._is_up_to_date

    @property
    def may_fire(self) -> bool:
        return not self._is_up_to_date

    @property
    def steps_to_query(self) -> list[Span]:
        return self._stale_steps.all

    def covers(self, group: Group) -> bool:
        """A group without a state is known to be quiet, unless an edit, a limit or a retirement may have dropped it."""
        may_be_dropped = self.state.has_dropped or bool(self.warning) or group in self.retirements
        return group in self.groups or (len(group) == len(self.rule.by) and not may_be_dropped)

    def firing_since_ms(self, group: GroupState) -> int:
        if not group.bursts:
            return group.from_ms
        from_ms, _ = minimum_duration.episodes(group.bursts, self.rule.for_ms)[-1]
        return from_ms

    def remembers(self, group: GroupState) -> bool:
        """A recent burst is remembered, so that a late record does not report it again."""
        is_recent = bool(group.bursts) and group.bursts[-1][1] > self._timing.oldest_ms
        has_room = len(self.groups) < GROUPS
        return phase_of(group) is not BurstPhase.QUIET or (is_recent and has_room)

    def whole_state(self) -> ConditionState:
        windows = self._timing.store(self.groups.values())
        return replace(super().whole_state(), windows=windows)

    # What a threshold does differently

    async def _rows(self, tables: Tables, window: Span) -> dict[Group, Row]:
        """The groups that fire in a window."""
        table = await tables.computed(self.rule, window)
        if table.messages:  # an empty window does not show that the values have become readable
            self.caveats = table.caveats
        return table.rows

    async def _evaluate_open_window(self, tables: Tables) -> None:
        """Do nothing. `Threshold` overrides this, because only a count can fire before its window has ended."""

    async def _sizes(self, tables: Tables, span: Span) -> dict[Group, Row]:
        """The matches of the groups in the span of a burst."""
        return await tables.sizes(self.rule, span)

    # Windows

    @property
    def _is_up_to_date(self) -> bool:
        """True if every window that can be evaluated has been, by the present rule and the present clock."""
        timing = self._timing
        if not timing.has_advanced or self.state.is_edited or self._has_old_spellings:
            return False
        return timing.closed_ms <= self.state.checked_ms <= timing.read_ms

    def _start_at(self, time_ms: int) -> None:
        """Make the evaluation begin at `time_ms`, for a new or edited rule, or after the clock was corrected.

        This sets `state.checked_ms`, the time before which all steps count as evaluated.
        """
        step_ms = self.rule.step_ms
        first_step_ms = self._timing.first_open_ms(time_ms)
        self.state.checked_ms = first_step_ms

        # Go back by one more step, because the last window that has ended tells which groups still fire.
        if self.groups or self.state.is_edited:
            self.state.checked_ms -= step_ms

        # A step is queried only if it is marked as stale, which new matches normally do. But the log may already have
        # matches for the first windows, including some that are dated slightly ahead, so mark those steps now. A match
        # affects the windows that end within `reach_ms` of it.
        stale_until_ms = self._timing.step_at(time_ms + ids.AHEAD_MS) + self.rule.reach_ms
        self._stale_steps.add([(self.state.checked_ms, stale_until_ms)])

        # If a clock was ahead, a group's last firing window (ending at `since_ms`) may lie in the future. Forget it.
        if not self.state.is_edited:
            future_from_ms = first_step_ms + step_ms
            for group in self.groups.values():
                if group.since_ms > future_from_ms:
                    burst_state_machine.remove_window(group, (future_from_ms, ids.HIGHEST_MS))

    async def _evaluate_next_step(self, tables: Tables, empty_rows: Mapping[Group, Row]) -> None:
        """Evaluate the window of the step that begins at `checked_ms`, and move `checked_ms` past it.

        Only a *stale* step, one with new matches, needs a query. Any other is empty, and so are all steps up to the
        next stale one. They are handled at once with `empty_rows`, the rule's known result for a window without
        matches.
        """
        start_ms = self.state.checked_ms
        stale = self._stale_steps.all
        if time_range_sets.contains(stale, start_ms):
            await self._evaluate_step(tables, start_ms)
        else:
            later_stale_starts = [from_ms for from_ms, _ in stale if from_ms > start_ms]
            # `closed_ms` is the end of the last window that can be evaluated yet.
            end_ms = min([self._timing.closed_ms, *later_stale_starts])
            self._apply_rows((start_ms, end_ms), empty_rows)
            self.state.checked_ms = end_ms
            self._end_bursts()

    async def _skip_quiet_steps(self, tables: Tables, late_steps: list[int]) -> list[int]:
        """Return those of the `late_steps` that need a query of their own, and mark the others as done.

        `late_steps` are the starts of past steps whose windows have got late matches, often hundreds after a backlog. A
        few *screening* queries over many windows at once find the *quiet* ones, in which certainly no group fires.
        """
        # Screening cannot help if even an empty window fires, and it is not trusted while the rule has a warning.
        fires_when_empty = bool(self._empty_rows)
        if not late_steps or fires_when_empty or self.warning:
            self._max_late_steps = QUERIED_STEPS
            return late_steps

        step_ms = self.rule.step_ms
        windows = {start_ms: self._timing.deciding_time((start_ms, start_ms + step_ms)) for start_ms in late_steps}
        self._stale_steps.begin_query()  # If a step gets matches during the query, `remove` leaves it stale.
        quiet_windows = await tables.quiet_windows(self.rule, windows.values())

        # The very last step is queried even if it is quiet, to refresh the caveats and to end bursts. So is the last
        # firing step of each group, which must be removed from its burst if it no longer fires.
        always_queried = {late_steps[-1]}
        for group in self.groups.values():
            if group.bursts:
                _, burst_end_ms = group.bursts[-1]
                always_queried.add(burst_end_ms - step_ms)

        to_query = []
        for start_ms, window in windows.items():
            if window in quiet_windows and start_ms not in always_queried:
                self._stale_steps.remove((start_ms, start_ms + step_ms))
            else:
                to_query.append(start_ms)

        # While screening rules out nearly everything, the next call may get many more late steps.
        is_screening_effective = bool(quiet_windows) and len(to_query) < QUERIED_STEPS
        self._max_late_steps = SCREENED_STEPS if is_screening_effective else QUERIED_STEPS
        return to_query

    async def _evaluate_step(self, tables: Tables, start_ms: int) -> None:
        """Query the window of the step that begins at `start_ms`, update which groups fire, and mark the step done."""
        end_ms = start_ms + self.rule.step_ms
        step = start_ms, end_ms
        self._stale_steps.begin_query()  # If the step gets matches during the query, `remove` leaves it stale.
        rows = await self._query_firing_rows(tables, step)
        self._stale_steps.remove(step)
        self._apply_rows(step, rows)
        self.state.checked_ms = max(self.state.checked_ms, end_ms)
        self._end_bursts()

    async def _query_firing_rows(self, tables: Tables, steps: Span) -> dict[Group, Row]:
        """Query the window of a step, and return the groups that fire. Set `warning` if some may be missing."""
        try:
            rows = await self._rows(tables, self._timing.windows_of(steps))
        except (TableLimitError, CostlyQueryError) as error:  # a retry would fail too, and hold up all later windows
            self.warning = f"cannot evaluate a window: {error}"
            return {}
        self.warning = TOO_MANY_GROUPS if len(rows) >= GROUPS else ""
        return rows

    async def _rows_of_empty_window(self, tables: Tables) -> dict[Group, Row]:
        """Return the rows that fire in a window without matches, such as that of `stats count() as n | where n<5`.

        A rule with `by` has none, because a group without messages has no row.
        """
        if self.rule.by or not self.rule.plan:
            return {}
        with contextlib.suppress(TableLimitError, CostlyQueryError):  # the next window with matches shows the error
            return await self._rows(tables, EMPTY_SPAN)
        return {}

    def _apply_rows(self, steps: Span, firing_rows: Mapping[Group, Row]) -> None:
        """Update the groups with the result of evaluating a window, which has a row for each group that fires.

        `steps` is the time range of the evaluated step, or of several steps with the same result.
        """
        self._add_firing_windows(steps, firing_rows)
        if not self.warning:  # With a warning, the result may lack a group that fires.
            self._retract_firing_windows(steps, firing_rows)

    def _add_firing_windows(self, steps: Span, firing_rows: Mapping[Group, Row]) -> None:
        """Record that the groups in `firing_rows` fire during the time range `steps`.

        This starts or extends each group's burst. For example, if the group ("web-1",) has fired from 10:00 to 10:05,
        and `steps` is 10:05 to 10:06, its burst now lasts until 10:06.
        """
        timing = self._timing
        retirement_times_ms = self._retirement_times_ms()
        _, end_ms = steps
        is_reevaluation = end_ms <= self.state.checked_ms
        for group_key, row in firing_rows.items():
            # When a past window is evaluated again, it counts only for the groups whose late matches have caused that.
            # Another group may have fired in it before the rule existed, and must not be reported now.
            lacks_late_matches = is_reevaluation and not timing.concerns(group_key, steps)
            if lacks_late_matches:
                continue

            # A user has retired (stopped watching) some groups. Skipping one that fires would wrongly resolve it.
            is_firing = group_key in self.groups and self.groups[group_key].is_firing
            is_retired = group_key in retirement_times_ms and row.last_ms <= retirement_times_ms[group_key]
            if is_retired and not is_firing:
                continue

            is_burst_over = timing.is_over(group_key, end_ms)  # as when late records reveal a burst in the past
            event = BurstEvent.FIRED if is_burst_over else BurstEvent.FIRES
            window = FiringWindow(steps, timing.windows_of(steps), row)
            burst_state_machine.add_window(self._get_or_add_group(group_key), self.rule, window, event)
            if is_burst_over:
                self._has_bursts_to_count = True
        if firing_rows:
            self._has_bursts_to_end = True

    def _retract_firing_windows(self, steps: Span, firing_rows: Mapping[Group, Row]) -> None:
        """Remove the window of `steps` from each burst that ends with it, unless its group is in `firing_rows`.

        A window is evaluated again after late or erased records, and a group that fired in it may then no longer fire.
        """
        _, end_ms = steps
        for group_key, group in self.groups.items():
            if not group.bursts or group_key in firing_rows:
                continue
            _, burst_end_ms = group.bursts[-1]
            if burst_end_ms == end_ms:
                burst_state_machine.remove_window(group, steps)

    # The ends of bursts

    def _firing_groups(self) -> list[GroupState]:
        return [group for group in self.groups.values() if group.is_firing]

    def _end_bursts(self) -> None:
        """Stop the firing of each group whose burst of firing windows is over. `_finish_bursts` counts it later.

        While the rule has a warning, its queries are refused or incomplete, so a missing row proves nothing and no
        burst ends.
        """
        if self.warning:
            return
        self._has_bursts_to_end = False
        for group in self._firing_groups():
            if self._timing.is_over(group.group, group.since_ms):
                burst_state_machine.end_burst(group)
                self._has_bursts_to_count = True
            elif group.since_ms < self.state.checked_ms:
                # The windows after its last one (which ends at `since_ms`) were quiet, but it must wait longer.
                self._has_bursts_to_end = True

    async def _finish_bursts(self, tables: Tables, next_late_ms: int | None) -> None:
        """Count the matches of each burst (series of firing windows) that has ended, so that it can be resolved.

        `group.unfinished` has the steps of such bursts. `next_late_ms` is the start of the past step that will be
        evaluated next because of late records, or None. A burst that ends exactly there is left for later, because that
        step may extend it.
        """
        self._has_bursts_to_count = False  # first, because more may end while the tables run
        ended = []
        for group in self.groups.values():
            if phase_of(group) is not BurstPhase.ENDING:
                continue
            if any(to_ms == next_late_ms for _, to_ms in group.unfinished):
                continue
            # A burst that was found late is not announced yet. If further late records show that it goes on, or may do
            # so in a moment, it must not be announced as over, or its continuation would page a second time.
            if group.has_unreported and not self._timing.is_over(group.group, group.since_ms):
                burst_state_machine.resume_burst(group)
                self._has_bursts_to_end = True
            elif group.has_unreported and self._timing.may_recur(group.group, group.since_ms):
                self._has_bursts_to_count = True  # so the next query looks again
            else:
                ended.append(group)

        # Count the matches. If that fails or is cancelled, the next query tries again.
        try:
            sizes = await self._burst_sizes(tables, ended)
        except BaseException:
            self._has_bursts_to_count = True
            raise

        # Each end covers the windows from the start of the first unfinished burst to the end of the last.
        for group in ended:
            spans = self._burst_spans(group)
            burst_state_machine.finish_burst(group, MatchRange(sizes[group.group], (), spans[0][0], spans[-1][1]))

    def _burst_spans(self, group: GroupState) -> list[Span]:
        """Return the times that the windows of a group's ended bursts cover, joined so that no match counts twice.

        A straddling burst begins before the window of its first step. If one was reported, its span is extended by a
        step, so that the total includes the matches that made it fire.
        """
        reported_starts_ms = group.from_ms, group.latest.from_ms if group.latest else 0
        spans = []
        for steps in group.unfinished:
            from_ms, to_ms = self._timing.windows_of(steps)
            earliest_ms, _ = self._timing.deciding_time(steps)
            began_between_steps = any(earliest_ms < start_ms < from_ms for start_ms in reported_starts_ms)
            spans.append((earliest_ms if began_between_steps else from_ms, to_ms))
        return time_range_sets.joined(spans)

    async def _burst_sizes(self, tables: Tables, ended: Sequence[GroupState]) -> Counter[Group]:
        """Return the number of matches in each group's ended bursts. Groups with the same span share one query."""
        by_span = defaultdict[Span, list[Group]](list)
        for group in ended:
            for span in self._burst_spans(group):
                by_span[span].append(group.group)
        sizes = Counter[Group]()
        for span, groups in by_span.items():
            with contextlib.suppress(TableLimitError, CostlyQueryError):  # the end is then reported without a size
                rows = await self._sizes(tables, span)
                sizes.update({values: rows[values].messages for values in groups if values in rows})
        return sizes

    # Edits

    async def _drop_uncovered(self, tables: Tables) -> None:
        """After an edit, drop the firing groups that do not fire under the new rule.

        For example, after the threshold is raised from 100 to 500, a host with 200 errors is dropped, and receivers are
        told that it is no longer watched. One with 900 goes on firing without being announced again.
        """
        step_ms = self.rule.step_ms
        # `_start_at` has set `checked_ms` back to the step of the last window that has ended. The open one follows it.
        closed_step_ms = self.state.checked_ms
        open_step_ms = closed_step_ms + step_ms
        last_step_ms = closed_step_ms if self.needs_full_windows else open_step_ms  # a threshold fires in the open one

        # Collect the steps whose windows can show that a group still fires.
        deciding = {closed_step_ms, last_step_ms}
        for group in self._firing_groups():
            deciding.update(min(start_ms, last_step_ms) for start_ms in self._deciding_steps(group))

        # Query those from the newest to the oldest, until each firing group has been found in one.
        uncovered = {group.group for group in self._firing_groups()}
        for start_ms in sorted(deciding, reverse=True):
            if not uncovered:
                break
            steps = start_ms, start_ms + step_ms
            for values in uncovered.intersection(await self._query_firing_rows(tables, steps)):
                uncovered.remove(values)
                if values in self.groups:  # it may have been erased meanwhile
                    burst_state_machine.keep_firing(self.groups[values], steps)

        # Drop the firing groups that were not found.
        for values, group in [*self.groups.items()]:
            if not group.is_firing:
                # It keeps its earlier bursts, so `for` goes on counting, and a late record does not report them again.
                burst_state_machine.remove_window(group, (open_step_ms, ids.HIGHEST_MS))
            elif values in uncovered:
                del self.groups[values]

        # The closed step is done, so the regular evaluation continues with the open one.
        self._stale_steps.begin_query()
        self._stale_steps.remove((closed_step_ms, open_step_ms))
        self.state.checked_ms = open_step_ms
        self.state.is_edited = False
        self.must_store = True

    def _deciding_steps(self, group: GroupState) -> range:
        """Return the starts of the steps to query to find out whether a firing group still fires after an edit.

        The first is the latest step in which it fired, which ends at `since_ms`. Earlier steps count too, as far back
        as the rule's `for`, because a pause of that length does not end an alert. If those are many, only every nth is
        taken.
        """
        step_ms = self.rule.step_ms
        back_ms = self.rule.for_ms
        # If its records come late, its last windows may be incomplete, so go back by a further window.
        if self._timing.wait_ms(group.group, group.since_ms):
            back_ms += self.rule.window_ms
        latest_ms = self._timing.step_at(group.since_ms - 1)
        stride_ms = step_ms * (back_ms // (step_ms * QUERIED_STEPS) + 1)  # for at most QUERIED_STEPS tables
        return range(latest_ms, latest_ms - back_ms - 1, -stride_ms)
