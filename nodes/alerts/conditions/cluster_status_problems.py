"""The condition of status rules, which fires for each lasting problem of the cluster's status.

It reads no messages, so it also works while nothing can be stored. Instead, each facade sends its *diagnosis* every few
seconds. A problem counts if any facade has it, and its subject is its group. The diagnosis also lists the hosts, so the
condition announces those that join.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.notifications import PROBLEM, REMEDY, SEEN_BY, Notification, Occasion
from common.alerts.rules import Group, Retirement, Rule, RuleEntry, RuleKind
from common.protocol.roster_exchange import HostEntry
from common.protocol.status_diagnosis import Diagnosis, StatusProblem
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.notification_builder import ID_CHARACTERS
from nodes.alerts.conditions.state import ConditionState, GroupState, MatchRange, digest

GAP_MS = 30_000  # A problem that goes unseen for longer begins anew. Facades report every few seconds.
# Restarts postpone a firing to at most this multiple of the rule's duration, so that a crash loop hides nothing.
RESTART_DELAY_FACTOR = 5
JOIN_REMEDY = "If you have not added it, remove it, and replace the cluster's secrets with `threefold rotate`."


@dataclass(slots=True)
class _Streak:
    """When something was first and last seen, without a longer gap in between."""

    first_ms: int
    last_ms: int


class LastingProblems(Condition):
    """Fires when a problem has lasted for the rule's duration, and resolves when it has been gone for as long."""

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        super().__init__(entry, rule, state, start_ms)
        self.state.is_edited = False  # There is nothing to learn from the log.
        # Start from the hosts that were stored with the rule, because a script may add one before the first diagnosis.
        if not state.hosts:
            self.state.hosts = {host.address: host.since for host in entry.hosts}
        self._diagnosis_streak: _Streak | None = None
        self._problem_streaks: dict[Group, _Streak] = {}

    def watch(self, position: str) -> Watch:
        return Watch(position=position, search=self.rule.search, needs_ids=False)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """The search of such a rule matches nothing."""

    def observe_diagnosis(self, diagnosis: Diagnosis, now_ms: int, *, reports_down_hosts: bool) -> None:
        """Process one facade's list of the cluster's current problems, which it sends every few seconds.

        A problem fires once it has lasted for the rule's duration, and is resolved once it has been gone for as long.
        Hosts that have joined are announced too. `reports_down_hosts` is False if another rule reports the hosts that
        are down, so that this one leaves them out.
        """
        since_last_diagnosis_ms = self._record_diagnosis_time(now_ms)
        for problem in diagnosis.problems:
            is_reported_elsewhere = problem.is_side_effect or (problem.is_host_down and not reports_down_hosts)
            # A problem that already fires is noted in any case. Otherwise it would seem gone, and be resolved.
            if self._is_firing((problem.subject,)) or not is_reported_elsewhere:
                self._note_problem(problem, diagnosis, now_ms)
        self._expire_problems(diagnosis, now_ms, since_last_diagnosis_ms)
        self._announce_joins(diagnosis.hosts, now_ms)

    def shift_clock(self, jump_ms: int) -> None:
        """Move all remembered times along with a clock that was set forward or back, so that durations stay right."""
        for streak in filter(None, (self._diagnosis_streak, *self._problem_streaks.values())):
            streak.first_ms += jump_ms
            streak.last_ms += jump_ms

    @property
    def is_settled(self) -> bool:
        """True once diagnoses have arrived for the rule's whole duration, without a gap.

        Until then, a new evaluator knows too little to contradict the notifications that an earlier one has sent.
        """
        diagnoses = self._diagnosis_streak
        return diagnoses is not None and diagnoses.last_ms - diagnoses.first_ms >= self.rule.status_ms

    def covers(self, group: Group) -> bool:
        """True if the state of a group is known. A group without a state is quiet, unless it was retired."""
        return group in self.groups or group not in self.retirements

    def firing_since_ms(self, group: GroupState) -> int:
        return group.since_ms

    def retire(self, retirement: Retirement) -> None:
        super().retire(retirement)
        self._problem_streaks.pop(retirement.group, None)

    def _is_firing(self, group_key: Group) -> bool:
        return group_key in self.groups and self.groups[group_key].is_firing

    def _record_diagnosis_time(self, now_ms: int) -> int:
        """Record that a diagnosis has arrived, and return the milliseconds since the previous one.

        After a gap of more than GAP_MS, all timing starts over and the result is 0, because such a gap shows neither
        that a problem has lasted, nor that it is gone.
        """
        if not self._diagnosis_streak or now_ms - self._diagnosis_streak.last_ms > GAP_MS:
            self._diagnosis_streak = _Streak(now_ms, now_ms)
            self._problem_streaks = {
                key: _Streak(now_ms, now_ms) for key, group in self.groups.items() if group.is_firing
            }
        elapsed_ms = now_ms - self._diagnosis_streak.last_ms
        self._diagnosis_streak.last_ms = now_ms
        return elapsed_ms

    def _expire_problems(self, diagnosis: Diagnosis, now_ms: int, since_last_diagnosis_ms: int) -> None:
        """Resolve the firing problems that are gone, and forget the others once they have not been seen for GAP_MS."""
        for group_key, streak in list(self._problem_streaks.items()):
            if self._is_firing(group_key):
                # While its host does not answer, the problem may still exist, so that time does not count as gone.
                if _is_about_silent_host(self.groups[group_key], diagnosis):
                    streak.last_ms = min(streak.last_ms + since_last_diagnosis_ms, now_ms)
                self._resolve_if_gone(self.groups[group_key], streak, now_ms)
            elif now_ms - streak.last_ms > GAP_MS:
                del self._problem_streaks[group_key]

    def _note_problem(self, problem: StatusProblem, diagnosis: Diagnosis, now_ms: int) -> None:
        """Record that a problem is still present, and fire an alert for it once it has lasted long enough."""
        group_key = (problem.subject,)
        streak = self._problem_streaks.setdefault(group_key, _Streak(now_ms, now_ms))
        streak.last_ms = now_ms
        if not self._is_firing(group_key):
            if not self._has_lasted_long_enough(streak, diagnosis):
                return
            event_id = digest(streak.first_ms)
            self.groups[group_key] = GroupState(group_key, is_firing=True, since_ms=streak.first_ms, event_id=event_id)
            self.must_store = True
        # Notifications show the latest wording, and the time range up to and including now.
        alert = self.groups[group_key]
        alert.values = (PROBLEM, problem.text), (REMEDY, problem.remedy), (SEEN_BY, diagnosis.server)
        alert.latest = MatchRange.without_matches(min(alert.since_ms, now_ms), now_ms + 1)

    def _has_lasted_long_enough(self, streak: _Streak, diagnosis: Diagnosis) -> bool:
        """Check whether a problem has lasted long enough to fire, which is normally the rule's duration.

        If a node has started within that duration, the problem must last RESTART_DELAY_FACTOR times as long, because
        the hosts are expected to differ throughout a rolling restart.
        """
        duration_ms = self.rule.status_ms
        lasted_ms = streak.last_ms - streak.first_ms
        has_recent_restart = 1_000 * diagnosis.uptime_s < duration_ms
        if has_recent_restart:
            return lasted_ms >= RESTART_DELAY_FACTOR * duration_ms
        return lasted_ms >= duration_ms

    def _resolve_if_gone(self, alert: GroupState, streak: _Streak, now_ms: int) -> None:
        """Resolve a firing group whose problem has been gone for the rule's duration."""
        if now_ms - streak.last_ms >= self.rule.status_ms:
            alert.is_firing = False
            first_seen_ms = min(alert.since_ms, streak.last_ms)
            alert.ending = MatchRange.without_matches(from_ms=first_seen_ms, to_ms=streak.last_ms + 1)
            del self._problem_streaks[alert.group]
            self.must_store = True

    def _announce_joins(self, hosts: Sequence[HostEntry], now_ms: int) -> None:
        """Queue a notification for each of the cluster's `hosts` that is new, or has joined again.

        If the rule knows no hosts yet, the list is only remembered, because all its hosts would look new.
        """
        # A host's `since` is a number of at least 0 that rises each time the host joins again.
        since_by_address = self.state.hosts
        joined = [host for host in hosts if host.since > since_by_address.get(host.address, -1)]
        if not joined:
            return

        is_first_list = not since_by_address
        if not is_first_list:
            # The founder never joins. It only looks new when its first invitation moves it off the loopback address.
            founder = hosts[0]
            notifications = [self._join_notification(host, now_ms) for host in joined if host != founder]
            self.state.closing += notifications  # the queue of notifications that are ready to be sent
        self.state.hosts = since_by_address | {host.address: host.since for host in joined}
        self.must_store = True

    def _join_notification(self, host: HostEntry, now_ms: int) -> Notification:
        """Build the notification that a host has joined the cluster."""
        return Notification(
            id=digest(self.state.condition, host, characters=ID_CHARACTERS),
            rule=self.rule.name,
            kind=RuleKind.ANY,  # It is an event, which nothing resolves.
            occasion=Occasion.FIRING,
            made_ms=now_ms,
            group=(f"the new host {host.address}",),
            count=1,
            from_ms=now_ms,
            to_ms=now_ms + 1,
            values=((PROBLEM, f"the host {host.address} has joined the cluster"), (REMEDY, JOIN_REMEDY)),
        )


def _is_about_silent_host(alert: GroupState, diagnosis: Diagnosis) -> bool:
    """Check whether a firing problem names a host that does not answer, so that nobody can tell whether it is gone.

    For example, a full disk vanishes from the status when its host stops answering.
    """
    subject = alert.group[0]
    wording = f"{subject} {dict(alert.values).get(PROBLEM)}"
    return any(address in wording for address in diagnosis.silent)
