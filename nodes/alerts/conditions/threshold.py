"""The condition of threshold rules, which fires for each group that has more than `above` matches in a window."""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.notifications import LINES
from common.alerts.rules import Group, Rule, RuleEntry
from common.query.alert_group_values import normalised
from nodes.alerts.conditions import time_range_sets
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import ConditionState
from nodes.alerts.conditions.table_query_condition import Windows
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row

TALLIED_GROUPS = 10_000  # limit on the groups whose new matches are counted and sampled apart
SEARCHED_GROUPS = 10  # limit on the new bursts of a window whose further lines are searched for in the log


class Threshold(Windows):
    """Fires as soon as a group exceeds the threshold, even in the *open* window, which has not ended yet.

    That is safe because a count only grows. The open window is queried again only when the matches since its last query
    could have taken a group over the threshold. That query lists the groups with more than half of the threshold, and
    each other group is assumed to have exactly half.
    """

    needs_full_windows = False

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._above = rule.above or 0
        self._counted_step_ms = 0  # the start of the step whose open window was last queried; 0 for none
        self._counts: dict[Group, int] = {}  # what that query found, for the groups above half of the threshold
        self._added = Counter[Group]()  # matches since that query; with `by`, those of () may belong to any group
        self._samples: dict[Group, tuple[str, ...]] = {}  # ids of recent matches, as lines for a notification

    def watch(self, position: str) -> Watch:
        return replace(super().watch(position), needs_ids=True)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Also count the new matches of each group, and keep the ids of the latest as examples."""
        super().observe(tallies)
        if len(self._samples) > TALLIED_GROUPS:
            self._samples.clear()
        for tally in tallies:
            group = normalised(self.rule.by, tally.group)

            # Beyond the limit, matches are counted under (), which stands for any group.
            self._added[group if len(self._added) < TALLIED_GROUPS else ()] += tally.messages
            self._samples[group] = (*self._samples.get(group, ()), *tally.ids)[-LINES:]

    def recheck(self) -> None:
        super().recheck()
        self._counted_step_ms = 0

    @property
    def may_fire(self) -> bool:
        return super().may_fire or self._may_exceed_threshold

    @property
    def _may_exceed_threshold(self) -> bool:
        """True if new matches may have taken a further group over the threshold in the window that has not ended.

        This saves queries of that *open* window. Its last query listed only the groups above half of the threshold, so
        any other had at most half. With a threshold of 100, an unlisted group needs 51 new matches before it is worth
        another query.

        A *window* is the time range in which matches are counted, and a *step* is the interval by which it advances.
        Each step has one window, which ends when the step ends, and both are identified by the start of the step.
        """
        if self.rule.for_ms:  # with `for`, only windows that have ended count
            return False

        # The windows that end by `checked_ms` have been evaluated, so the step of the open window starts there.
        open_step_ms = self.state.checked_ms
        was_queried = self._counted_step_ms == open_step_ms
        if not was_queried:  # There are no counts yet, so any match in the open window may have been enough.
            steps_with_new_matches = self._stale.all
            return time_range_sets.contains(steps_with_new_matches, open_step_ms)

        # For each group, `_counts` has the result of the last query, and `_added` the matches since then. In a rule
        # with `by`, the key () collects matches whose group was not recorded. Otherwise () is the only group.
        unassigned_matches = self._added[()] if self.rule.by else 0
        groups_that_may_have_grown = [*self._added, *self._counts] if unassigned_matches else self._added
        half_threshold = self._above // 2
        for group in groups_that_may_have_grown:
            last_count = self._counts.get(group, half_threshold)
            has_alert_state = group in self.groups
            if last_count > self._above and has_alert_state:
                continue  # It is already known to exceed the threshold.
            highest_possible_count = last_count + self._added[group] + unassigned_matches
            if highest_possible_count > self._above:
                return True
        return False

    async def _rows(self, tables: Tables, window: Span) -> dict[Group, Row]:
        """Query a window, and return the groups that exceed the threshold, each with the ids of some matches.

        For the open window, it also remembers the counts, which tell later whether it must be queried again.
        """
        # Ask for all groups above half of the threshold, so that `_may_exceed_threshold` knows which ones are close.
        rows = await tables.counts(self.rule, window, self._above // 2)

        # Remember the counts if this is the open window.
        if window[0] == self._timing.windows_of(self._open_steps)[0]:
            self._counts = {group: row.messages for group, row in rows.items()}
        exceeding = {
            group: self._with_example_ids(group, row, window)
            for group, row in rows.items()
            if row.messages > self._above
        }
        # A group that begins to fire needs example lines for its notification. If too few ids were sampled, search the
        # log for them, but only for the largest few groups, which come last.
        lacking = [group for group, row in exceeding.items() if len(row.ids) < min(row.messages, LINES)]
        for group in [group for group in lacking if not self._is_in_burst(group)][-SEARCHED_GROUPS:]:
            self._samples[group] = await tables.lines(self.rule, group, window)
            exceeding[group] = self._with_example_ids(group, exceeding[group], window)
        return exceeding

    async def _evaluate_open_window(self, tables: Tables) -> None:
        """Query the window that has not ended yet, if new matches may have taken a group over the threshold."""
        if self._may_exceed_threshold:
            steps = self._open_steps

            # Reset the count of new matches (`_added`), and let the query refill `_counts`. Until it has succeeded,
            # `_counted_step_ms` is 0 for "not queried yet", so that a failed query is repeated.
            self._counted_step_ms, self._counts, self._added = 0, {}, Counter()
            self._apply_rows(steps, await self._rows_or_warning(tables, steps))
            self._end_bursts()
            self._counted_step_ms = steps[0]

    async def _sizes(self, tables: Tables, span: Span) -> dict[Group, Row]:
        return await tables.counts(self.rule, span, self._above)

    @property
    def _open_steps(self) -> Span:
        return self.state.checked_ms, self.state.checked_ms + self.rule.step_ms

    def _is_in_burst(self, group: Group) -> bool:
        return group in self.groups and bool(self.groups[group].unfinished)

    def _with_example_ids(self, group: Group, row: Row, window: Span) -> Row:
        sampled = (sample for sample in self._samples.get(group, ()) if window[0] <= ids.time_ms(sample) < window[1])
        return row._replace(ids=tuple(sorted({*sampled, *row.ids}))[-LINES:])
