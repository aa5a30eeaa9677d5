"""The condition of `absent` rules, which fires for each group (such as a host) whose matches have stopped.

A *sign of life* is a match which shows that its sender is alive now, unlike an old line that is imported late.
`sender_liveness.py` decides which matches count. Each group has the time at which its silence began, `since_ms`, and
goes through these states:

| state | event | next state |
| --- | --- | --- |
| unknown | a sign of life | watched |
| watched | a sign of life | watched, from its arrival on |
| watched | an outage of the log store | watched, and the outage does not count |
| watched | the rule's time has passed | firing, which is reported even if it ends at once |
| firing | a sign of life | watched, which resolves it |
| firing | the rule gets a time that has not passed yet | watched, which resolves it |

A sign of life counts from when it arrives. That is between two calls of `advance`, which are far apart if nobody has
evaluated the rule. Within these bounds, the arrival is taken to be the match's timestamp plus the *lag* of its sender,
which is how far the sender's timestamps are behind our clock. So gaps are found even in a backlog.

A table query tells when each group last had a match. The next evaluator runs that query again, so the stored state
needs only the groups that the last minutes of the log do not explain: those that have been silent for longer, and those
with a wrong clock.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from common import ids
from common.alerts import minimum_duration
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.rules import Group, Retirement, Rule, RuleEntry, first_absence_ms, watched_since_ms
from common.errors import CostlyQueryError, TableLimitError, UnavailableError
from common.query.grouping.alert_group_values import normalised
from nodes.alerts.conditions.base import Condition, retry_time_ms
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.room_for_groups import GroupRoom
from nodes.alerts.conditions.sender_liveness import ArrivalSpan, live_streaks, undecided_until_ms
from nodes.alerts.conditions.state import GROUPS, TOO_MANY_GROUPS, ConditionState, GroupState, MatchRange
from nodes.alerts.conditions.time_range_sets import Span
from nodes.alerts.conditions.tracing_rows_to_messages import Row

RECENT_MS = 300_000  # a successor finds the groups of this much of the log with one table
STORED_GROUPS = 100  # this many groups are always stored, so that small rules need no table after a takeover
TOLERANCE_MS = 5_000  # a sender's lag may vary by this much, or by a tenth of the rule's time if that is less
# Bounds on how often a short rule is stored. The stored time tells when an outage began.
STORE_INTERVAL_MS = (10_000, 60_000)
MAX_UNCONFIRMED_GROUPS = 10_000  # Limit on the remembered groups that have had matches, but no sign of life yet.


@dataclass(slots=True)
class _Arrivals:
    """The new matches of a group. `streaks` has the first and last own time of each series without a gap."""

    streaks: list[Span]
    messages: int = 0
    ids: tuple[str, ...] = ()

    def add(self, tally: MatchTally, gap_ms: int) -> None:
        self.messages += tally.messages
        self.ids = tally.ids
        self.streaks = minimum_duration.episodes([*self.streaks, (tally.first_ms, tally.last_ms)], gap_ms)


class Absence(Condition):
    """Watches each group that has shown a sign of life. Until any has, the group () stands for the whole rule."""

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self._arrivals: dict[Group, _Arrivals] = {}  # since the last `advance`
        # Groups that have had matches but no sign of life, so they are not watched yet. The oldest is first.
        self._unconfirmed: dict[Group, GroupState] = {}
        self._was_evaluated = False
        # How far the clock has jumped. `advance` applies it, because a query before that needs the earlier times.
        self._jump_ms = 0
        self._earliest_silence_ms = 0  # No silence counts from before it. An outage may put it in the future.
        self._stored_ms = self.state.checked_ms

        # A rule without any stored state is new. It is treated like an edited one, so that `query` finds its groups.
        self.state.is_edited |= not (state.checked_ms or state.groups)

    def watch(self, position: str) -> Watch:
        rule = self.rule
        return Watch(
            position=position, search=rule.search, topics=rule.topics, by=rule.by, groups=GROUPS, step_ms=rule.absent_ms
        )

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Collect the new matches by group. They take effect in `advance`, when their time of arrival is known."""
        room = GroupRoom(self.rule.by, self._arrivals, GROUPS)
        for tally in tallies:
            group = normalised(self.rule.by, tally.group)

            # While no group is watched yet (`is_waiting`), the group () stands for the whole rule, so every match also
            # counts for it.
            for matched in {group, ()} if self.state.is_waiting else (group,):
                if matched in self.groups or self._admit(matched, room):
                    self._arrivals.setdefault(matched, _Arrivals([])).add(tally, self._allowed_ms)

    def advance(self, read_ms: int, serving_ms: int, *, is_last: bool) -> None:
        """Apply the matches that `observe` has collected, and fire each group that has been silent for too long.

        All matches that arrived before `read_ms` have been observed, and the previous call got as far as
        `state.checked_ms`. The log store has been up since `serving_ms`; its outage does not count as silence.
        `is_last` means that the rule was edited at `read_ms`.
        """
        if self.needs_query:  # the watched groups are unknown until the query has run
            return

        # Find the span of time in which the collected matches have arrived, and apply them.
        self._follow_clock(read_ms, is_last=is_last)
        read_ms = max(read_ms, self.state.checked_ms)
        arrival_span = ArrivalSpan(self.state.checked_ms, read_ms, self._allowed_ms, self._tolerance_ms)
        if serving_ms > self.state.checked_ms:
            self._skip_outage(min(serving_ms, read_ms))
        arrived, self._arrivals = self._arrivals, {}
        room = GroupRoom(self.rule.by, self.groups, GROUPS)
        for values, arrivals in arrived.items():
            self._apply_arrivals(values, arrivals, arrival_span, room)

        # The placeholder () stood for the whole rule while no group had a match. Now a real group is watched instead.
        if self.state.is_waiting and len(self.groups) > 1:
            self.state.is_waiting = False
            self._get_or_add_group(()).is_firing = False
        self.state.checked_ms = read_ms
        self._was_evaluated = True

        # Fire the groups whose deadline has passed. A group's `since_ms` is when its silence began, so one that began
        # by `due_ms` has lasted for the rule's time.
        due_ms = read_ms - self._allowed_ms
        is_counting = False  # some group is silent for less than the rule's time, and may yet fire
        for group in filter(self.remembers, self.groups.values()):
            if group.is_firing:
                group.is_firing = group.since_ms <= due_ms  # the rule's time may have been made longer
            elif self._deadline_ms(group) <= read_ms:
                self._fire(group, read_ms)
            else:
                is_counting = True

        # After a crash, the next evaluator takes the stored time as the start of the outage, so keep that time fresh.
        if is_counting and read_ms - self._stored_ms >= self._store_interval_ms:
            self.must_store = True

    def shift_clock(self, jump_ms: int) -> None:
        self._jump_ms += jump_ms

    @property
    def needs_query(self) -> bool:
        return self.state.is_partial or self.state.is_edited or self._has_old_spellings

    async def query(self, tables: Tables) -> None:
        """Ask the log which groups to watch, and when each had its last match.

        This is needed for a new or edited rule (`is_edited`). It is also needed after a takeover if the stored state
        left out the groups with a recent match to save space (`is_partial`).
        """
        # After an upgrade, first rename the stored groups whose values this release writes differently.
        await self._follow_spellings(tables)
        checked_ms = self.state.checked_ms
        if self.state.is_edited:
            if self.groups:
                await self._drop_uncovered(tables)

            # A grouped rule looks back for its `absent` time (at most five weeks), to find every sender. An ungrouped
            # one tries the last minutes first, and `_watch_whole_rule` makes the long search only if they have no
            # match.
            from_ms = watched_since_ms(self.rule, checked_ms) if self.rule.by else checked_ms - RECENT_MS
            await self._watch_groups_since(tables, from_ms)
            if not self.groups:
                await self._watch_whole_rule(tables)
            self._wait_for_groups()
            self.must_store = True
        elif self.state.is_partial:  # those left out had a recent match and did not fire, so a short range finds them
            await self._watch_groups_since(tables, checked_ms - min(RECENT_MS, self._allowed_ms))
        self.state.is_partial = self.state.is_edited = False

    @property
    def is_settled(self) -> bool:
        return self._was_evaluated and not self._arrivals

    def firing_since_ms(self, group: GroupState) -> int:
        return min(group.since_ms + self._allowed_ms, self.state.checked_ms)

    def remembers(self, group: GroupState) -> bool:
        return len(group.group) == len(self.rule.by) or self.state.is_waiting

    def retire(self, retirement: Retirement) -> None:
        group = self.groups.get(retirement.group)
        if group and (group.is_firing or _last_arrival_ms(group) <= retirement.at_ms + self._tolerance_ms):
            super().retire(retirement)

    @property
    def is_storable(self) -> bool:
        return not self._arrivals

    def stored(self) -> ConditionState:
        """Return the state to store. A rule with many groups leaves out the healthy ones, to keep its commits small.

        Beyond the first STORED_GROUPS, a group is omitted if its last match is recent enough for the next evaluator to
        find it in the log. `is_partial` tells that evaluator to look.
        """
        self._stored_ms = self.state.checked_ms
        groups = [
            group
            for index, group in enumerate(self.groups.values())
            if index < STORED_GROUPS or not self._is_in_recent_log(group)
        ]
        return replace(self.state, groups=groups, is_partial=self.state.is_partial or len(groups) < len(self.groups))

    @property
    def _allowed_ms(self) -> int:
        return self.rule.absent_ms + self.rule.delay_ms

    @property
    def _tolerance_ms(self) -> int:
        return min(self.rule.absent_ms // 10, TOLERANCE_MS)

    @property
    def _store_interval_ms(self) -> int:
        """A crash can put off an absence by this long, because the outage counts from the last stored state."""
        least_ms, most_ms = STORE_INTERVAL_MS
        return max(min(self.rule.absent_ms, most_ms), least_ms, self.rule.absent_ms // 10)

    def _deadline_ms(self, group: GroupState) -> int:
        """When a watched group begins to fire."""
        return max(group.since_ms + self._allowed_ms, undecided_until_ms(group, self._allowed_ms))

    def _is_in_recent_log(self, group: GroupState) -> bool:
        """Check whether the next evaluator could restore a group's state from its last match in the log."""
        if group.is_firing or group.has_unreported or group.fired_ms or group.lag_ms or group.sighting or group.told_as:
            return False
        return group.dated_ms >= max(self.state.checked_ms - RECENT_MS, group.since_ms - self._tolerance_ms)

    def _admit(self, group: Group, room: GroupRoom) -> bool:
        """Return True if the rule has room for a group. Otherwise set its warning."""
        is_admitted = room.admit(group)
        if not is_admitted:
            self.warning = TOO_MANY_GROUPS
        return is_admitted

    def _wait_for_groups(self) -> None:
        """Without any group, let () stand for the whole rule, so that it fires if nothing ever matches."""
        if not self.groups:
            self._get_or_add_group(()).since_ms = self.state.checked_ms
        self.state.is_waiting = [*self.groups] == [()]

    # Time

    def _follow_clock(self, read_ms: int, *, is_last: bool) -> None:
        """If our clock was set, shift the stored times by the same amount, so that each silence keeps its length.

        For example, after a jump of an hour, a host that was silent for 1 minute must not seem silent for 61.
        """
        jump_ms, self._jump_ms = self._jump_ms, 0

        # A state that is dated after `read_ms` comes from a clock that was ahead, which counts as a jump back. But in
        # the last call before an edit (`is_last`), `read_ms` is the time of the edit, and may rightly be earlier.
        if not is_last:
            jump_ms = min(jump_ms, read_ms - self.state.checked_ms)
        if not jump_ms:
            return
        self.state.checked_ms += jump_ms
        self.must_store = True

        # The grace period after an outage and the evidence about doubtful senders (`_unconfirmed`, `sighting`) were
        # timed by the old clock, so they start over. The senders' clocks have not jumped, so their lag changes.
        self._earliest_silence_ms = 0
        self._unconfirmed.clear()
        for group in self.groups.values():
            group.since_ms += jump_ms
            group.lag_ms += jump_ms
            group.sighting = None

    def _skip_outage(self, serving_ms: int) -> None:
        """Keep an outage of the log store, from `checked_ms` to `serving_ms`, from counting as a group's silence.

        Shippers also get a grace period after it, to send what they have buffered.
        """
        outage_ms = serving_ms - self.state.checked_ms

        # A silence that begins at this time fires exactly when the shippers' time to retry is over. Each silence is
        # moved later by the length of the outage, and at least to that time.
        self._earliest_silence_ms = serving_ms + retry_time_ms(outage_ms) - self._allowed_ms
        for group in self.groups.values():
            if not group.is_firing:
                group.since_ms = max(group.since_ms + outage_ms, self._earliest_silence_ms)
        self.state.checked_ms = serving_ms
        self.must_store = True

    # Matches

    def _apply_arrivals(
        self, group_key: Group, arrivals: _Arrivals, arrival_span: ArrivalSpan, room: GroupRoom
    ) -> None:
        """Update the state of one group, such as `("web-1",)`, with the matches that have just arrived for it.

        Only matches which show that the sender is alive now restart its silence timer. Old lines that are imported late
        do not.
        """
        is_watched = group_key in self.groups
        group = self.groups[group_key] if is_watched else self._unconfirmed.pop(group_key, GroupState(group_key))

        # Keep the series of matches that show a live sender. Old timestamps count too if they advance in real time,
        # because then only the sender's clock is wrong. To detect that, `live_streaks` may note them in `group`.
        streaks = live_streaks(group, arrivals.streaks, arrival_span)
        if not streaks:
            if not is_watched:
                self._remember_unconfirmed(group)
            return

        # Start to watch a group at its first sign of life, unless the rule has too many groups.
        if not is_watched:
            if not self._admit(group_key, room):
                return
            self.groups[group_key] = group
        self._apply_signs_of_life(group, _Arrivals(streaks, arrivals.messages, arrivals.ids), arrival_span)

    def _remember_unconfirmed(self, state: GroupState) -> None:
        """Remember a group that has sent only old lines so far, which do not prove that its sender is alive."""
        self._unconfirmed[state.group] = state
        if len(self._unconfirmed) > MAX_UNCONFIRMED_GROUPS:
            least_recent = next(iter(self._unconfirmed))  # The caller removes a group before it adds it again.
            del self._unconfirmed[least_recent]

    def _apply_signs_of_life(self, group: GroupState, arrivals: _Arrivals, arrival_span: ArrivalSpan) -> None:
        """Restart a group's silence timer, because matches have arrived that show that its sender is alive.

        Each of `arrivals.streaks` is the first and last timestamp of a series of matches without a long gap. If the
        gap before a streak was longer than the rule allows, the group fires and is resolved at once, so that this
        silence is still reported.
        """
        oldest_ms, _ = arrivals.streaks[0]
        _, newest_ms = arrivals.streaks[-1]
        earlier_lag_ms = group.lag_ms
        self._update_lag(group, newest_ms, arrival_span)

        for first_timestamp_ms, last_timestamp_ms in arrivals.streaks:
            # The new lag was measured on the newest match. An earlier streak may predate that change, so it keeps the
            # old lag if that gives a plausible time of arrival.
            earlier_lag_fits = arrival_span.is_on_time(last_timestamp_ms + earlier_lag_ms)
            lag_ms = earlier_lag_ms if earlier_lag_fits else group.lag_ms
            first_arrival_ms = self._estimate_arrival_ms(first_timestamp_ms, lag_ms, arrival_span)
            last_arrival_ms = self._estimate_arrival_ms(last_timestamp_ms, lag_ms, arrival_span)

            has_missed_deadline = bool(group.since_ms) and first_arrival_ms > self._deadline_ms(group)
            if has_missed_deadline and not group.is_firing:
                self._fire(group, first_arrival_ms)

            has_earlier_match = bool(group.dated_ms)
            if group.is_firing:
                # The notification that resolves the alert will show these matches.
                group.ending = MatchRange(arrivals.messages, arrivals.ids, oldest_ms, newest_ms + 1)
            elif has_earlier_match:
                # Update the usual time between matches. It shrinks by at most a quarter, as matches come in clusters.
                gap_ms = first_arrival_ms - group.since_ms
                group.period_ms = max(gap_ms, group.period_ms * 3 // 4)

            # The next silence begins at the end of this streak, but not before the grace time after an outage is over.
            group.is_firing = False
            group.since_ms = max(last_arrival_ms, self._earliest_silence_ms)
            group.dated_ms = last_timestamp_ms
            group.sighting = None  # the evidence that `live_streaks` collects about a doubtful sender
        group.add_sources(arrivals.ids)

    def _update_lag(self, group: GroupState, newest_ms: int, arrival_span: ArrivalSpan) -> None:
        """Estimate how far a group's timestamps are behind our clock, unless its known lag still fits.

        `newest_ms` is the timestamp of its newest match, which arrived at some time within `arrival_span`. If a line
        dated 10:00 arrives at 10:05, the lag is 5 minutes.
        """
        known_lag_fits = arrival_span.is_on_time(newest_ms + group.lag_ms)
        if known_lag_fits:
            return

        # A lag cannot be recovered from the log. So store the state at once for a group's first lag, and for one
        # found in the first evaluation, or each restart would delay the alert. Other changes can wait.
        is_first_lag = not group.lag_ms
        if is_first_lag or not self._was_evaluated:
            self.must_store = True
        group.lag_ms = 0 if arrival_span.is_on_time(newest_ms) else arrival_span.to_ms - newest_ms

    def _estimate_arrival_ms(self, timestamp_ms: int, lag_ms: int, arrival_span: ArrivalSpan) -> int:
        """Estimate when a match arrived: its timestamp plus the lag, but between the last evaluation and this one."""
        return min(max(timestamp_ms + lag_ms, self.state.checked_ms), arrival_span.to_ms)

    def _fire(self, group: GroupState, to_ms: int) -> None:
        group.is_firing, group.ending = True, None
        group.gather_event(MatchRange.without_matches(_last_arrival_ms(group), to_ms), group.dated_ms or group.since_ms)

    # Queries

    async def _watch_groups_since(self, tables: Tables, from_ms: int) -> None:
        """Start to watch each group that has had a match since `from_ms`, unless it was retired after that match."""
        # Senders' clocks differ a little from ours, so widen the range at both ends.
        span = from_ms - self._tolerance_ms, self.state.checked_ms + self._tolerance_ms + 1
        rows = await tables.counts(self.rule, span)
        retirement_times_ms = self._retirement_times_ms()
        for group_key, row in rows.items():
            if group_key not in self.groups and row.last_ms > retirement_times_ms.get(group_key, 0):
                self._apply_last_match(self._get_or_add_group(group_key), row)

    async def _watch_whole_rule(self, tables: Tables) -> None:
        """Look further back for the rule's last match in any group, and count the silence from there.

        This is for a new or edited rule that has found no group to watch, such as one for a job that is already
        overdue. The group () then stands for the whole rule.
        """
        ungrouped_rule, checked_ms = replace(self.rule, by=()), self.state.checked_ms
        # If this long query fails, the silence counts from the rule's start. That is better than waiting for an
        # archive.
        with contextlib.suppress(UnavailableError, CostlyQueryError, TableLimitError):
            rows = await tables.counts(ungrouped_rule, (watched_since_ms(ungrouped_rule, checked_ms), checked_ms))

            # If a user has retired groups, the match may be from one of those, whose silence must not fire.
            if rows and not self.retirements:
                self._apply_last_match(self._get_or_add_group(()), rows[()])

    def _apply_last_match(self, group: GroupState, row: Row) -> None:
        """Restart a group's silence timer at the last match that a query has found (`row`), unless it was known."""
        known_match_ms = group.dated_ms  # 0 if there is none

        # A sender whose clock was once ahead has left matches that are dated in the future. The query returns one of
        # them as the last match, although the known one arrived after it, so it is ignored.
        arrived_ms = row.last_ms + group.lag_ms
        is_in_future = bool(known_match_ms) and arrived_ms > self.state.checked_ms + ids.AHEAD_MS
        if row.last_ms > known_match_ms and not is_in_future:
            group.dated_ms = row.last_ms
            group.since_ms = max(group.since_ms, self._silence_start_ms(group, arrived_ms))
        group.add_sources(row.ids)

    def _silence_start_ms(self, group: GroupState, arrived_ms: int) -> int:
        """Return from when to count the silence of a group whose last match in the log arrived at `arrived_ms`.

        An old timestamp may only mean that the sender's clock is wrong. So the silence starts late enough that the
        group does not fire in the first minutes of being watched, in which it can show that it is alive. It never
        starts after the last evaluation.
        """
        last_evaluation_ms = self.state.checked_ms
        is_added_by_edit = self.state.is_edited and not group.since_ms
        watch_start_ms = last_evaluation_ms if is_added_by_edit else self.entry.made_ms

        silence_start_ms = arrived_ms
        # `made_ms` is when the rule was saved. A clock that was ahead may have dated that in the future, which must not
        # postpone the alert.
        if watch_start_ms <= last_evaluation_ms:
            earliest_firing_ms = first_absence_ms(self.rule, watch_start_ms)
            silence_start_ms = max(silence_start_ms, earliest_firing_ms - self.rule.absent_ms)
        return min(silence_start_ms, last_evaluation_ms)

    async def _drop_uncovered(self, tables: Tables) -> None:
        """After an edit, stop watching the groups that the new query does not match.

        For example, when `host=web-*` is added, `db-1` goes. But a group may also be missing from the result because it
        has been silent for so long that retention has removed its last match. That one stays, and keeps firing.
        """
        # Query a range that includes the last known matches of all groups, and the rule's time before them. `dated_ms`
        # is the timestamp of a group's last match, and `sources` are the ids of its latest matches.
        groups, checked_ms = [*self.groups.values()], self.state.checked_ms
        times = [checked_ms, *(group.dated_ms or group.since_ms for group in groups)]
        times += (ids.time_ms(source) for group in groups for source in group.sources)
        rows = await tables.counts(self.rule, (min(times) - self.rule.absent_ms, max(times) + 1))
        for group in groups:
            if group.group in rows:
                self._apply_last_match(group, rows[group.group])
            elif not group.group:  # () stands for the whole rule, and stops firing if any group has matches
                group.is_firing &= not rows
            # If its last match is still in the log, the new query no longer matches it, so the group goes.
            elif not group.sources or await tables.has_message(self.rule, group.sources[-1]):
                self.groups.pop(group.group, None)


def _last_arrival_ms(group: GroupState) -> int:
    """Return when the group's last match arrived. `since_ms` can be later, after an outage or in a new rule."""
    return min(group.since_ms, group.dated_ms + group.lag_ms) if group.dated_ms else group.since_ms
