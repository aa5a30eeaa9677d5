"""The condition of threshold rules, which fires for each group that has more than `above` matches in a window."""

from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.notifications import LINES
from common.alerts.rules import Group, Rule, RuleEntry
from common.alerts.straddling_bursts import fullest_window
from common.query.grouping.alert_group_values import normalised
from nodes.alerts.conditions import time_range_sets
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import ConditionState
from nodes.alerts.conditions.table_query_condition import Windows
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row

TALLIED_GROUPS = 10_000  # limit on the groups whose new matches are counted and sampled apart
SEARCHED_GROUPS = 10  # limit on the new bursts of a window whose further lines are searched for in the log
_UNKNOWN_GROUP: Group = ()  # collects the matches beyond TALLIED_GROUPS, which may belong to any group
_NOT_QUERIED = 0


class Threshold(Windows):
    """Fires as soon as a group exceeds the threshold, even in the *open* window, which has not ended yet.

    That is safe because a count only grows. The open window is queried again only when the matches since its last query
    could have taken a group over the threshold. That query lists the groups with more than half of the threshold, and
    each other group is assumed to have exactly half.

    A step also fires for a burst whose window ends within it; see `common.alerts.straddling_bursts`.
    """

    needs_full_windows = False

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._threshold = rule.above or 0
        self._last_queried_step_ms = _NOT_QUERIED  # the start of the step whose open window was last queried
        self._counts_at_last_query: dict[Group, int] = {}  # only the groups above half of the threshold
        self._matches_since_query = Counter[Group]()
        self._recent_ids: dict[Group, tuple[str, ...]] = {}  # example lines for a notification

    def watch(self, position: str) -> Watch:
        return replace(super().watch(position), needs_ids=True)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Also count the new matches of each group, and keep the ids of the latest as examples."""
        super().observe(tallies)
        if len(self._recent_ids) > TALLIED_GROUPS:
            self._recent_ids.clear()
        for tally in tallies:
            group = normalised(self.rule.by, tally.group)
            has_room = len(self._matches_since_query) < TALLIED_GROUPS
            self._matches_since_query[group if has_room else _UNKNOWN_GROUP] += tally.messages
            self._recent_ids[group] = (*self._recent_ids.get(group, ()), *tally.ids)[-LINES:]

    def recheck(self) -> None:
        super().recheck()
        self._last_queried_step_ms = _NOT_QUERIED

    @property
    def may_fire(self) -> bool:
        return super().may_fire or self._may_exceed_threshold

    @property
    def _may_exceed_threshold(self) -> bool:
        """True if the window that has not ended is worth a query, because a further group may exceed the threshold.

        A query returns only the groups above half of the threshold. So with a threshold of 100, a group that it counted
        at 90 needs 11 new matches, and a group that it did not return needs 51.
        """
        if self.rule.for_ms:  # with `for`, only windows that have ended count
            return False

        open_step_ms = self.state.checked_ms
        if self._last_queried_step_ms != open_step_ms:  # This window has no counts yet, so any match may be enough.
            steps_with_new_matches = self._stale_steps.all
            return time_range_sets.contains(steps_with_new_matches, open_step_ms)

        last_counts = self._counts_at_last_query
        new_matches = self._matches_since_query
        # Without `by`, the rule's only group has the same key as _UNKNOWN_GROUP, and must not be counted twice.
        matches_of_unknown_group = new_matches[_UNKNOWN_GROUP] if self.rule.by else 0
        groups_that_may_have_grown = [*new_matches, *last_counts] if matches_of_unknown_group else new_matches
        half_threshold = self._threshold // 2
        for group in groups_that_may_have_grown:
            last_count = last_counts.get(group, half_threshold)
            has_fired_already = last_count > self._threshold and group in self.groups
            if has_fired_already:
                continue
            highest_possible_count = last_count + new_matches[group] + matches_of_unknown_group
            if highest_possible_count > self._threshold:
                return True
        return False

    async def _rows(self, tables: Tables, window: Span) -> dict[Group, Row]:
        """Query a window, and return the groups that exceed the threshold, each with the ids of some matches.

        For the open window, it also remembers the counts, which tell later whether it must be queried again.
        """
        # Ask for all groups above half of the threshold, so that `_may_exceed_threshold` knows which ones are close.
        if self.rule.fires_between_steps:
            rows = await self._fullest_windows(tables, window)
        else:
            rows = await tables.counts(self.rule, window, self._threshold // 2)

        # Remember the counts if this is the open window.
        if window[0] == self._timing.windows_of(self._open_step)[0]:
            self._counts_at_last_query = {group: row.messages for group, row in rows.items()}
        exceeding = {
            group: self._with_example_ids(group, row, window)
            for group, row in rows.items()
            if row.messages > self._threshold
        }
        # A group that begins to fire needs example lines for its notification. If too few ids were sampled, search the
        # log for them, but only for the largest few groups, which come last.
        lacking = [group for group, row in exceeding.items() if len(row.ids) < min(row.messages, LINES)]
        for group in [group for group in lacking if not self._is_in_burst(group)][-SEARCHED_GROUPS:]:
            self._recent_ids[group] = await tables.lines(self.rule, group, exceeding[group].span or window)
            exceeding[group] = self._with_example_ids(group, exceeding[group], window)
        return exceeding

    async def _fullest_windows(self, tables: Tables, window: Span) -> dict[Group, Row]:
        """Count the matches in the window of a step, or in a fuller one that ends within that step.

        Return at least the groups above half of the threshold. A count above the threshold is exact, and a lower one
        may be too high. One query is enough unless a group exceeds the threshold in this and the previous window
        together.
        """
        rule, threshold = self.rule, self._threshold
        from_ms, to_ms = window
        head = from_ms - rule.step_ms, from_ms
        tail = head[0] + rule.window_ms, to_ms
        totals = await tables.counts(rule, (head[0], to_ms), threshold // 2)
        undecided = {group for group, row in totals.items() if row.messages > threshold}
        if not undecided:
            return totals

        # Most of those fire in this window, or have fired in the previous one.
        rows = {group: row for group, row in totals.items() if group not in undecided}
        counts = await tables.counts(rule, window, threshold // 2)
        rows |= {group: row for group, row in counts.items() if group in undecided or row.messages > threshold}
        undecided -= {group for group, row in counts.items() if row.messages > threshold}
        if undecided:
            previous = await tables.counts(rule, (head[0], tail[0]), threshold // 2)
            undecided -= {group for group, row in previous.items() if row.messages > threshold}
        if not undecided or tail[0] >= tail[1]:  # An edit may have cut the tail off.
            return rows

        heads = await tables.exact_times(rule, head, undecided)
        tails = await tables.exact_times(rule, tail, undecided)
        for group in undecided:
            total = totals[group]
            group_tail = tails.get(group, [])
            messages, end_ms = fullest_window(heads.get(group, []), group_tail, total.messages, rule.window_ms)
            # A late match may yet fill a window that ends before the first match of the tail.
            in_previous_window = min(total.messages - sum(matches.messages for matches in group_tail), threshold)
            span = end_ms - rule.window_ms, end_ms
            rows[group] = total._replace(messages=max(messages, in_previous_window), span=span)
        return rows

    async def _evaluate_open_window(self, tables: Tables) -> None:
        """Query the window that has not ended yet, if new matches may have taken a group over the threshold."""
        if self._may_exceed_threshold:
            step = self._open_step
            step_start_ms, _ = step
            self._last_queried_step_ms = _NOT_QUERIED  # so that the query is repeated if it fails
            self._counts_at_last_query = {}  # The query fills this again.
            self._matches_since_query = Counter()
            self._apply_rows(step, await self._query_firing_rows(tables, step))
            self._end_bursts()
            self._last_queried_step_ms = step_start_ms

    async def _sizes(self, tables: Tables, span: Span) -> dict[Group, Row]:
        return await tables.counts(self.rule, span, self._threshold)

    @property
    def _open_step(self) -> Span:
        """The step after the last evaluated one. Once the rule has caught up, its window has not ended yet."""
        return self.state.checked_ms, self.state.checked_ms + self.rule.step_ms

    def _is_in_burst(self, group: Group) -> bool:
        return group in self.groups and bool(self.groups[group].unfinished)

    def _with_example_ids(self, group: Group, row: Row, window: Span) -> Row:
        """Add the ids of the group's recent matches in `window` to its row, and keep the newest LINES of them."""
        from_ms, to_ms = row.span or window
        recent_ids = self._recent_ids.get(group, ())
        ids_in_window = (match_id for match_id in recent_ids if from_ms <= ids.time_ms(match_id) < to_ms)
        return row._replace(ids=tuple(sorted({*ids_in_window, *row.ids}))[-LINES:])
