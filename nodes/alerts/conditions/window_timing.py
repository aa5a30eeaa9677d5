"""Decides when the windows of an alert rule have had time to receive their records. It makes no queries.

A rule is evaluated at regular *steps*, each of which has one window. A *burst* is a series of windows in which a group
fires. Missing data must not be taken for good news, so the evaluation of a window may wait, and so may the end of a
burst:

| reason | the evaluation of a computed window waits | the end of a burst waits |
| --- | --- | --- |
| records are on their way | SETTLE_MS | as long, for the window after it |
| the rule has a `delay` | that long | that long |
| a shipper is late (`wait_for_late_matches.py`) | that long, if an empty window would fire | that long |
| an outage of the log store | until shippers have had time to retry | as long |
| late matches keep coming (`incomplete_windows`) | until it is full | as long, if the group is late or has a `delay` |

A count can only grow, so a threshold fires without waiting. These times are in use, from the oldest to the newest:

    ... late steps ... checked_ms ... closed_ms ... settled_ms ... read_ms

All matches that arrived before `read_ms` were observed. The windows that end by `closed_ms` can be evaluated, and those
that end by `state.checked_ms` have been. A step is *stale* if its window has new matches and must be queried, and a
stale step before `checked_ms` is *late*.
"""

from collections.abc import Iterable, Mapping, Sequence

from common import ids
from common.alerts import minimum_duration
from common.alerts.evaluator_protocol import MatchTally
from common.alerts.rules import LATE_MS, Group, Rule
from common.query.grouping.alert_group_values import normalised
from nodes.alerts.conditions import time_range_sets
from nodes.alerts.conditions.base import retry_time_ms
from nodes.alerts.conditions.incomplete_windows import FILLING_MS, FillingWindows
from nodes.alerts.conditions.log_queries import tallied_dimensions
from nodes.alerts.conditions.state import GROUPS, ConditionState, GroupState, StoredShipper, StoredWindows
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.wait_for_late_matches import Lateness
from nodes.alerts.conditions.windows_to_requery import StaleSteps

SETTLE_MS = 2_000  # a window waits this long, or a tenth of a step, for the records that are on their way
ANY_BURST_MS = ids.HIGHEST_MS  # as the end of a burst, it asks for the lateness that holds for all bursts


class WindowTiming:
    """Follows the arrivals of one condition, with which it shares `state` and `groups`.

    Attributes:
        rule: is replaced after an edit that keeps the condition, such as one of `delay` or `for`.
        stale: the steps whose windows must be queried.
        tallied_by: the dimensions by which Match tallies the rule's matches. Lateness is learnt for each such group.
        read_ms: all matches that arrived before this time were observed.
        has_advanced: this evaluator has reached the end of the log, so `read_ms` is not just the stored one.
        fires_when_empty: a window without matches fires, as with `stats count() as n | where n<5`.
    """

    def __init__(
        self, rule: Rule, state: ConditionState, groups: Mapping[Group, GroupState], *, needs_full_windows: bool
    ) -> None:
        stored = state.windows
        self.rule = rule
        self.stale = StaleSteps(stored.stale, rule.step_ms)
        self.tallied_by = tallied_dimensions(rule)
        self.read_ms = stored.read_ms or state.checked_ms
        self.has_advanced = False
        self.fires_when_empty = False
        self._state = state
        self._groups = groups
        self._needs_full_windows = needs_full_windows
        self._lateness = Lateness(rule.reach_ms, self._settle_ms)
        self._filling = FillingWindows(rule.step_ms, rule.reach_ms)
        self._arrivals: list[tuple[Group, Span]] = []  # the timestamps of the matches since the last `advance`
        self._paused_ms = stored.paused_ms  # the end of the last window before an outage of ours
        self._resumed_ms = stored.resumed_ms  # until then, shippers may still hold the records of that outage
        self._newest_ms = 0  # the timestamp of the newest observed match
        self._end_ms = ids.HIGHEST_MS  # set by an edit; later records belong to the edited rule

        # Restore what the previous evaluator knew about late shippers. `front` is the slowest one of a rule without
        # `by`. A single group has its shipper's newest timestamp in `dated_ms`, and that shipper's lateness in
        # `lag_ms`.
        if stored.front:
            self._lateness.restore((), stored.front, self.read_ms)
        for group in filter(self._keeps_lateness, groups.values()):
            if group.dated_ms:
                shipper = StoredShipper(group.dated_ms, group.lag_ms)
                self._lateness.restore(self._tallied(group.group), shipper, self.read_ms)

    def inherit(self, earlier: "WindowTiming") -> None:
        """Take over the shippers' lateness from before an edit of the rule, if the groups are still the same.

        The stored state has the lateness only of the groups that fire, but others may fire soon.
        """
        if earlier.tallied_by == self.tallied_by:
            self._lateness.inherit(earlier._lateness)

    def store(self, groups: Iterable[GroupState]) -> StoredWindows:
        """Return what the next evaluator needs to time the windows, and update the given group states for it.

        A group that fires, or may soon, gets the newest timestamp and the lateness of its slowest shipper, in
        `dated_ms` and `lag_ms`. Otherwise the next evaluator would not wait for that shipper, and resolve the alert too
        early.
        """
        for group in filter(self._keeps_lateness, groups):
            shipper = self._lateness.slowest(self._tallied(group.group), group.since_ms, self.read_ms)
            group.dated_ms, group.lag_ms = shipper
        return StoredWindows(
            stale=self.stale.all,
            read_ms=self.read_ms,
            paused_ms=self._paused_ms,
            resumed_ms=self._resumed_ms,
            front=None if self.rule.by else self._lateness.slowest((), ANY_BURST_MS, self.read_ms),
            filling=self._filling.own_times,
        )

    # What the evaluator reports; see Condition

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Note that the windows which contain new matches must be queried again, by making their steps *stale*.

        A step is the interval between two evaluations, and has one window. With windows of 5 minutes and steps of 1
        minute, each match makes 5 steps stale. Steps before `oldest_ms` are too old to be evaluated again.
        """
        oldest_ms = self.oldest_ms
        reach_ms = self.rule.reach_ms + self._head_ms
        steps = {self.step_at(tally.first_ms) for tally in tallies}
        self.stale.add(((step_ms, step_ms + reach_ms) for step_ms in steps), oldest_ms)

        # Keep each group's timestamps, from which `advance` estimates how late its shipper is. Also note which group
        # has made a step stale, so that its late match does not bring up the old bursts of other groups.
        groups = {group: self._tallied(group) for group in {tally.group for tally in tallies}}
        batches: dict[tuple[Group, int], Span] = {}
        # The default steps are shorter than a shipper's batch may be, and its parts could pass for several shippers.
        batch_ms = self.rule.window_ms if self.rule.slides_by_default else self.rule.step_ms
        for tally in tallies:
            self._newest_ms = max(self._newest_ms, tally.last_ms)
            if tally.last_ms + reach_ms > oldest_ms:  # else it is in no window that is still evaluated
                group = groups[tally.group]
                step_ms = self.step_at(tally.first_ms)
                batch = tally.group, tally.first_ms // batch_ms
                first_ms, last_ms = batches.get(batch, (tally.first_ms, tally.last_ms))
                batches[batch] = min(first_ms, tally.first_ms), max(last_ms, tally.last_ms)
                self.stale.note_cause(group, (step_ms, step_ms + reach_ms))
        self._arrivals += [(groups[group], times) for (group, _), times in batches.items()]
        if len(self._arrivals) > GROUPS:  # a long backlog gets no `advance` before its end
            self._learn_from_arrivals(self.read_ms)

    def advance(self, read_ms: int, serving_ms: int, *, is_last: bool) -> None:
        """Note that all matches that arrived before `read_ms` were observed, and detect an outage of the log store.

        The store has been up since `serving_ms`. `is_last` means that the rule was edited at `read_ms`, so this is the
        last call, and later records belong to the edited rule.
        """
        if read_ms < self.read_ms - ids.AHEAD_MS and not is_last:  # the state is from a clock that was ahead
            self.shift_clock(read_ms - self.read_ms)

        # If the store came up after our last read, it was down in between, and shippers still hold the records of that
        # time. Note how far the windows were evaluated, and when the shippers will have had time to retry.
        outage_ms = serving_ms - self.read_ms
        if outage_ms > 0:
            self._paused_ms = self._state.checked_ms
            self._resumed_ms = serving_ms + retry_time_ms(outage_ms)

        # At the first call, windows that were still receiving late matches under the previous evaluator wait again.
        if not self.has_advanced:
            self._filling.add(self._state.windows.filling, read_ms)
        self._learn_from_arrivals(read_ms)
        self.read_ms = read_ms
        self.has_advanced = True

        # Cut the remaining windows off at the edit, or after the newest observed match if that is dated later.
        if is_last:
            self.read_ms = max(read_ms, self._state.checked_ms)
            self._end_ms = max(self.read_ms, self._newest_ms) + 1

    def shift_clock(self, jump_ms: int) -> None:
        self.read_ms += jump_ms
        self._resumed_ms = 0
        self._lateness.shift(jump_ms)

    def make_stale(self, windows: Iterable[tuple[Group, int]]) -> None:
        """Have some windows evaluated again. Each is given by the group that it concerns, and by its end."""
        causes = [(group, (end_ms - self.rule.step_ms, end_ms)) for group, end_ms in windows]
        self.stale.add(steps for _, steps in causes)
        for group, steps in causes:
            self.stale.note_cause(self._tallied(group), steps)

    # Steps and windows

    def step_at(self, time_ms: int) -> int:
        return time_ms - time_ms % self.rule.step_ms

    def windows_of(self, steps: Span) -> Span:
        """The time that the windows of some steps cover."""
        return steps[0] + self.rule.step_ms - self.rule.window_ms, min(steps[1], self._end_ms)

    def deciding_time(self, steps: Span) -> Span:
        """The time whose matches decide whether some steps fire. It includes the windows that end within a step."""
        from_ms, to_ms = self.windows_of(steps)
        return from_ms - self._head_ms, to_ms

    @property
    def oldest_ms(self) -> int:
        """The first step that a late match makes stale."""
        return self.step_at(self._state.checked_ms - LATE_MS - 1)

    def concerns(self, group: Group, steps: Span) -> bool:
        """False if these steps are stale only because of other groups."""
        return self.stale.concerns(self._tallied(group), steps)

    # When a window is evaluated

    @property
    def closed_ms(self) -> int:
        """The end of the last window that can be evaluated."""
        if self._needs_full_windows and self._awaits_retries:
            return self._state.checked_ms
        return self.step_at(self._settled_ms - self.hold_ms)

    @property
    def hold_ms(self) -> int:
        """For how long after its end a window is not evaluated."""
        if self.fires_when_empty:  # such a rule would fire for as long as its shipper is late
            return max(self.rule.delay_ms, self._lateness.wait_ms((), ANY_BURST_MS, self.read_ms))
        return self.rule.delay_ms if self._needs_full_windows else 0

    def due_late_steps(self) -> list[Span]:
        """Return the past steps whose windows have got late matches, and can be evaluated again now.

        A window that is still receiving such matches is left out, because a rate or an average over half of it may be
        wrong. A threshold does not wait for that (`_needs_full_windows` is false), because its count can only grow.
        """
        if self._needs_full_windows and self._awaits_retries:  # the outage may have left any of them half filled
            return []

        # Steps with new matches are *stale*. Those from `checked_ms` on have not been evaluated at all, and are not
        # late.
        late = time_range_sets.without(self.stale.all, (self._state.checked_ms, ids.HIGHEST_MS))
        if late:
            for filling in self._filling.steps(self._settled_ms):
                late = time_range_sets.without(late, filling)
        return late

    def first_open_ms(self, start_ms: int) -> int:
        """Return the first step to evaluate for a new or edited rule that begins at `start_ms`.

        That is the first step whose window could not have been evaluated before that time. It is usually the step of
        `start_ms`, but earlier if windows are held back for late records: with a `delay` of 10 minutes (`hold_ms`), a
        computed rule that begins at 10:30 starts with the step of 10:20.
        """
        open_ms = self.step_at(start_ms - self.hold_ms)
        if not self._needs_full_windows:
            return open_ms
        if self._state.is_edited:  # the old rule also waited a moment for records on their way, so include that
            open_ms = self.step_at(start_ms - self._settle_ms - self.hold_ms)
        if start_ms < self._resumed_ms:  # it was still waiting for shippers after an outage, so start before that
            open_ms = min(open_ms, self.step_at(self._paused_ms))
        return open_ms

    # When a burst is over. `end_ms` is the end of its last window.

    def is_over(self, group: Group, end_ms: int) -> bool:
        """Check whether a group's burst (a series of firing windows) that reaches up to `end_ms` is over.

        All windows that could continue it must have been evaluated, and have had time to receive late records. After an
        outage, no burst is over until shippers have had time to retry.
        """
        decided_ms = minimum_duration.decided_ms(end_ms, self.rule)
        if decided_ms > self._state.checked_ms or self._awaits_retries:
            return False
        wait_ms = self.wait_ms(group, end_ms)
        if not wait_ms:
            return True

        # The group's records come late. So wait that long, and until the windows that they have reached are queried
        # again.
        has_waited = decided_ms + wait_ms <= self._settled_ms
        return has_waited and not time_range_sets.overlaps(self.stale.all, (end_ms, decided_ms))

    def wait_ms(self, group: Group, end_ms: int) -> int:
        """For how long after their end the windows that follow a burst may get records."""
        return max(self.rule.delay_ms, self._lateness.wait_ms(self._tallied(group), end_ms, self.read_ms))

    def may_recur(self, group: Group, end_ms: int) -> bool:
        """Check whether a burst that was found late should wait a moment, because more late matches may continue it.

        If it were reported as over at once, its continuation would page a second time.
        """
        if self._end_ms < ids.HIGHEST_MS:  # the rule was changed, so this condition sees no further matches
            return False
        return self._lateness.may_recur(self._tallied(group), end_ms, self.read_ms)

    @property
    def _head_ms(self) -> int:
        """How long before the window of its step a burst may begin."""
        return self.rule.step_ms if self.rule.fires_between_steps else 0

    @property
    def _settle_ms(self) -> int:
        return min(SETTLE_MS, self.rule.step_ms // 10)

    @property
    def _settled_ms(self) -> int:
        """The records that prompt senders have dated before this time have arrived."""
        return self.read_ms - self._settle_ms

    @property
    def _awaits_retries(self) -> bool:
        """True while shippers may still hold the records of an outage of ours."""
        return self.read_ms < self._resumed_ms

    def _keeps_lateness(self, group: GroupState) -> bool:
        """True if it fires, or may be waiting out `for`. A successor would otherwise take its burst to be over."""
        return group.is_firing or bool(self.rule.for_ms and group.bursts)

    def _tallied(self, group: Group) -> Group:
        """The group under which Match tallies the matches of one of the rule's groups."""
        return normalised(self.tallied_by, group)

    def _learn_from_arrivals(self, now_ms: int) -> None:
        """Use the matches since the last `advance` to update how late shippers are, and which windows are incomplete.

        A past window counts as incomplete (*filling*) while late matches keep arriving for it. That matters only to a
        rule with computed values, which `_needs_full_windows`.
        """
        arrivals, self._arrivals = self._arrivals, []
        self._lateness.add(arrivals, (self.read_ms, now_ms))

        # To bound the memory, forget the shippers of groups that the rule has no state for.
        if self._lateness.is_crowded(len(self._groups)):
            self._lateness.keep_only({*map(self._tallied, self._groups)})
        if not self._needs_full_windows:
            return

        # After a long time without evaluation, only the window of each group's newest match can still be filling. The
        # dict keeps the last item of each group, which the sorting has made its newest.
        if now_ms - self.read_ms >= FILLING_MS:
            newest_by_group = dict(sorted(arrivals, key=lambda pair: pair[1]))
            arrivals = [*newest_by_group.items()]
        self._filling.add([last_ms for _, (_, last_ms) in arrivals], now_ms)
