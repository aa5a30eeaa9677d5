"""The condition that fires for each group whose matches have stopped.

A table query tells when each group last had a match, and the new matches keep that result up to date. A successor asks
again, so a state needs only the groups that the last minutes of the log do not account for: those that have been silent
for longer, and those whose sender has a wrong clock.

A match counts when it arrives. That is between two calls of `advance`, which are far apart if nobody has evaluated the
rule. Within these bounds it is the match's own time plus the lag of its sender, so a backlog shows its gaps.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from common import ids
from common.protocol.alert_rules import Group, Retirement, Rule, RuleEntry
from common.protocol.alerts import MatchTally, Watch
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import GROUPS, TOO_MANY_GROUPS, ConditionState, GroupState, MatchRange
from nodes.alerts.conditions.tables import Tables, normalised
from nodes.alerts.conditions.tracing import Row

RECENT_MS = 300_000  # a successor finds the groups of this much of the log with one table
LOOKBACK_MS = 172_800_000  # a new or changed rule also looks back by its `absent_ms`, up to this limit
STORED_GROUPS = 100  # this many groups are always stored, so that small rules need no table after a takeover
TOLERANCE_MS = 5_000  # a sender's lag may vary by this much, or by a tenth of the rule's time if that is less


@dataclass(slots=True)
class _Arrivals:
    """The new matches of a group. `runs` has the first and last own time of each series without a gap."""

    runs: list[Span]
    messages: int = 0
    ids: tuple[str, ...] = ()

    def add(self, tally: MatchTally, gap_ms: int) -> None:
        self.messages, self.ids = self.messages + tally.messages, tally.ids
        ordered, self.runs = sorted([*self.runs, (tally.first_ms, tally.last_ms)]), []
        for first_ms, last_ms in ordered:
            if self.runs and first_ms - self.runs[-1][1] <= gap_ms:
                self.runs[-1] = self.runs[-1][0], max(self.runs[-1][1], last_ms)
            else:
                self.runs.append((first_ms, last_ms))


class Absence(Condition):
    """Watches each group that has had a match. Until any has one, the group () stands for the whole rule."""

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._arrivals: dict[Group, _Arrivals] = {}  # since the last `advance`
        self._has_advanced = False
        self._step_ms = 0  # of the clock since the last `advance`; a query before that needs the earlier times
        self.state.is_edited |= bool(rule.by) and not (state.checked_ms or state.groups)  # a new rule asks the log too
        if not (state.checked_ms or self.state.is_edited):
            self.state.checked_ms = max((group.since_ms for group in state.groups), default=start_ms)
            if rule.by and not state.is_waiting:  # release 0.3.0 has kept the groups beyond its limit as ()
                self.groups.pop((), None)
            self._wait_for_groups()

    def watch(self, position: str) -> Watch:
        rule = self.rule
        return Watch(
            position=position, search=rule.search, topics=rule.topics, by=rule.by, groups=GROUPS, step_ms=rule.absent_ms
        )

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        for tally in tallies:
            group = normalised(self.rule, tally.group)
            for matched in {group, ()} if self.state.is_waiting else (group,):
                if matched in self.groups or matched in self._arrivals or self._has_room(len(self._arrivals)):
                    self._arrivals.setdefault(matched, _Arrivals([])).add(tally, self.rule.absent_ms)

    def advance(self, read_ms: int, *, is_last: bool) -> None:
        if self.needs_query:
            return
        step_ms, self._step_ms = self._step_ms, 0
        if not is_last:
            step_ms = min(step_ms, read_ms - self.state.checked_ms)  # the state may be from a clock that was ahead
        if step_ms:
            self._move_times(step_ms)
        read_ms = max(read_ms, self.state.checked_ms)
        for values, arrivals in self._arrivals.items():
            if values in self.groups or self._has_room(len(self.groups)):
                self._arrive(self._group(values), arrivals, read_ms)
        self.state.is_waiting &= not self._arrivals
        self._arrivals, self.state.checked_ms, self._has_advanced = {}, read_ms, True
        due_ms = read_ms - self.rule.absent_ms
        for group in self.groups.values():
            if group.since_ms <= due_ms and not group.is_firing and self.remembers(group):
                self._fire(group, read_ms)

    def shift_clock(self, step_ms: int) -> None:
        self._step_ms += step_ms

    @property
    def needs_query(self) -> bool:
        return self.state.is_partial or self.state.is_edited

    async def query(self, tables: Tables) -> None:
        checked_ms, is_edited = self.state.checked_ms, self.state.is_edited
        from_ms = checked_ms - RECENT_MS
        if is_edited:
            from_ms -= min(self.rule.absent_ms, LOOKBACK_MS)
        if is_edited and self.groups:
            await self._drop_uncovered(tables)
        rows = await tables.counts(self.rule, (from_ms - self._tolerance_ms, checked_ms + self._tolerance_ms + 1))
        retired_ms = self._retired_ms()
        for values, row in rows.items():
            if values not in self.groups and row.last_ms > retired_ms.get(values, 0):
                self._take_row(self._group(values), row)
        if is_edited:
            self._wait_for_groups()
        self.state.is_partial = self.state.is_edited = False
        self.must_store |= is_edited

    @property
    def is_settled(self) -> bool:
        return self._has_advanced and not self._arrivals

    def firing_since_ms(self, group: GroupState) -> int:
        return min(group.since_ms + self.rule.absent_ms, self.state.checked_ms)

    def remembers(self, group: GroupState) -> bool:
        return len(group.group) == len(self.rule.by) or self.state.is_waiting

    def retire(self, retirement: Retirement) -> None:
        group = self.groups.get(retirement.group)
        if group and (group.is_firing or group.since_ms <= retirement.at_ms + self._tolerance_ms):
            super().retire(retirement)

    @property
    def is_storable(self) -> bool:
        return not self._arrivals

    def stored(self) -> ConditionState:
        groups = [
            group
            for index, group in enumerate(self.groups.values())
            if index < STORED_GROUPS or not self._is_in_recent_log(group)
        ]
        return replace(self.state, groups=groups, is_partial=self.state.is_partial or len(groups) < len(self.groups))

    @property
    def _tolerance_ms(self) -> int:
        return min(self.rule.absent_ms // 10, TOLERANCE_MS)

    @property
    def _made_ms(self) -> int:
        """When the rule was created, unless that clock was ahead."""
        return self.entry.made_ms if self.entry.made_ms <= self.state.checked_ms else 0

    def _is_in_recent_log(self, group: GroupState) -> bool:
        is_plain = not (group.is_firing or group.has_news or group.fired_ms or group.lag_ms)
        return is_plain and group.dated_ms >= self.state.checked_ms - RECENT_MS

    def _has_room(self, groups: int) -> bool:
        if groups >= GROUPS:
            self.warning = TOO_MANY_GROUPS
        return groups < GROUPS

    def _move_times(self, step_ms: int) -> None:
        self.state.checked_ms += step_ms
        self.must_store = True
        for group in self.groups.values():
            group.since_ms += step_ms
            group.lag_ms += step_ms

    def _wait_for_groups(self) -> None:
        if not self.groups:
            self._group(()).since_ms = self.state.checked_ms
        self.state.is_waiting = [*self.groups] == [()]

    def _arrive(self, group: GroupState, arrivals: _Arrivals, read_ms: int) -> None:
        """Take in the matches that have arrived since `checked_ms`, and find the gaps before and between them."""
        checked_ms, newest_ms, tolerance_ms = self.state.checked_ms, arrivals.runs[-1][1], self._tolerance_ms
        plausible = range(checked_ms - tolerance_ms, read_ms + tolerance_ms + 1)  # times of arrival
        earlier_lag_ms = group.lag_ms
        if newest_ms + group.lag_ms not in plausible:
            self.must_store |= not (group.lag_ms and self._has_advanced)  # or each restart would put off the absence
            group.lag_ms = 0 if newest_ms in plausible else read_ms - newest_ms
        for run in arrivals.runs:
            lag_ms = earlier_lag_ms if run[1] + earlier_lag_ms in plausible else group.lag_ms
            first_ms, last_ms = (min(max(dated_ms + lag_ms, checked_ms), read_ms) for dated_ms in run)
            if group.since_ms and not group.is_firing and first_ms - group.since_ms > self.rule.absent_ms:
                self._fire(group, first_ms)
            if group.is_firing:
                group.ending = MatchRange(arrivals.messages, arrivals.ids, arrivals.runs[0][0], newest_ms + 1)
            group.is_firing, group.since_ms, group.dated_ms = False, last_ms, run[1]
        group.add_sources(arrivals.ids)

    def _fire(self, group: GroupState, to_ms: int) -> None:
        group.is_firing, group.ending = True, None
        group.gather_event(MatchRange(0, (), group.since_ms, to_ms), group.dated_ms or group.since_ms)

    def _take_row(self, group: GroupState, row: Row) -> None:
        if row.last_ms > group.dated_ms:
            group.dated_ms = row.last_ms
            arrived_ms = max(row.last_ms + group.lag_ms, self._made_ms)
            group.since_ms = max(group.since_ms, min(arrived_ms, self.state.checked_ms))
            group.is_firing &= self.state.checked_ms - group.since_ms >= self.rule.absent_ms
        group.add_sources(row.ids)

    async def _drop_uncovered(self, tables: Tables) -> None:
        """Drop the groups that a changed query does not find, unless retention has removed their last match."""
        groups, checked_ms = [*self.groups.values()], self.state.checked_ms
        times = [checked_ms, *(group.dated_ms or group.since_ms for group in groups)]
        times += (ids.time_ms(source) for group in groups for source in group.sources)
        rows = await tables.counts(self.rule, (min(times) - self.rule.absent_ms, max(times) + 1))
        for group in groups:
            if group.group in rows:
                self._take_row(group, rows[group.group])
            elif not group.group:
                group.is_firing &= not rows
            elif not group.sources or await tables.has_message(self.rule, group.sources[-1]):
                self.groups.pop(group.group, None)
