"""The evaluator's in-memory state for one alert rule: its position in the log, its condition and its timers.

A rule reads the log with Match requests, and passes the results to its condition. Each edit of the rule is stored as a
new *entry*. An edit that changes which records the rule watches applies only from the log position at which it was
made, so the rule first finishes the older records with the previous entry.
"""

import asyncio
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import msgspec
import structlog
from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import JOINED, Watch, Watched
from common.alerts.rules import Group, Retirement, Rule, RuleEntry
from common.client.log_client import loop_time
from nodes.alerts.condition_factory import condition_of
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.notification_builder import close_query
from nodes.alerts.conditions.state import ConditionState, condition_id
from nodes.alerts.state_encoding import encoded_state, state_to_continue
from nodes.alerts.store import RuleProgress

log = structlog.get_logger()

ERROR_S = 10.0  # A rule that cannot be evaluated pauses for this long.
# If the records before an edit cannot be read, the edit waits for this many attempts, at this interval.
CHANGE_ATTEMPTS, CHANGE_RETRY_S = 5, 1.0
NOTIFY_S = (1.0, 5.0)  # shortest and longest pause after a rule has made notifications
ABSENCE_PAUSE_S = 3.0  # an absence reads new records at this interval, or at a twentieth of its time if that is less
CHECKPOINT_S = 60.0  # least time between two commits of positions that have led to no notification
# Large states are stored less often: the next commit waits one second for each multiple of this size.
STORED_BYTES = 25_000


@dataclass(slots=True)
class ActiveRule:
    """A rule that is being evaluated. Attributes that end in `_s` are times of the event loop.

    Attributes:
        condition: the condition of the entry that applies at the rule's position in the log.
        later: the newer entries that do not apply yet. The first of them changes which records are watched.
        also: positions of other evaluators. The next Match skips the records that those have read.
        has_ended: the rule has read every record before the first of the `later` entries.
        failures: the number of consecutive attempts that did not reach that entry.
        read_s: when the rule last reached the end of the log, or was loaded.
        is_current: no record has arrived since the rule reached the end of the log.
        retry_s, query_s: the earliest times of its next Match and its next table query.
        quiet_s, store_s: the earliest times of its next notifications and its next commit.
        query: the task that runs the table queries of its condition.
        version: the version of the round in which the rule last advanced; see RuleProgress.
        stored_position: the position that its last commit stored.
        has_new_matches: the rule has found matches since its last commit.
        must_store: a commit must include the rule as soon as possible.
    """

    condition: Condition
    position: str
    stored_position: str
    version: str = ""
    missed_ms: int = 0
    last_fired_ms: int = 0
    last_matched_ms: int = 0
    read_s: float = field(default_factory=loop_time)
    is_current: bool = False
    behind: int = 0
    match_error: str = ""
    query_error: str = ""
    retry_s: float = -math.inf
    query_s: float = -math.inf
    quiet_s: float = -math.inf
    store_s: float = -math.inf
    has_new_matches: bool = False
    must_store: bool = False
    query: asyncio.Task[None] | None = None
    later: list[RuleEntry] = field(default_factory=list)
    also: tuple[str, ...] = ()
    has_ended: bool = False
    failures: int = 0

    @classmethod
    def load(cls, entry: RuleEntry, rule: Rule, stored: RuleProgress | None, now_ms: int) -> "ActiveRule":
        """Create the rule from the position and state that an evaluator has stored for it.

        `entry` is the stored version of the rule that applies at that position. If `stored` is None, the rule was never
        evaluated, and starts at the position and the time at which the user created it.
        """
        if not stored:
            condition = condition_of(entry, rule, ConditionState(), entry.made_ms or now_ms)

            # The second position is the one last stored, which at the start is the same.
            return cls(condition, entry.position, entry.position)
        condition = condition_of(entry, rule, state_to_continue(stored.state, entry, rule), now_ms)
        return cls(
            condition,
            stored.position,
            stored.position,
            stored.version,
            stored.missed_ms,
            stored.last_fired_ms,
            stored.last_matched_ms,
        )

    @property
    def entry(self) -> RuleEntry:
        return self.condition.entry

    @property
    def rule(self) -> Rule:
        """The rule that applies at its position, with the destinations and the cooldown of the last entry."""
        return self.condition.rule

    @property
    def last_rule(self) -> Rule:
        """The rule as the user has last stored it."""
        return (self.later[-1].rule if self.later else None) or self.rule

    @property
    def error(self) -> str:
        return self.match_error or self.query_error

    @property
    def lag_s(self) -> float:
        """For how long it has not been at the end of the log, with its matches or with its queries."""
        return (0.0 if self.is_current else loop_time() - self.read_s) + self.condition.lag_ms / 1_000

    @property
    def notify_pause_s(self) -> float:
        """How long the rule pauses after it has made notifications.

        An absence rule pauses for a tenth of its time, so that hosts which fall silent one by one share commits.
        """
        return min(max(self.rule.absent_ms / 10_000, NOTIFY_S[0]), NOTIFY_S[1])

    @property
    def is_settled(self) -> bool:
        """True if its condition accounts for the whole log."""
        return self.is_current and not self.later and self.condition.is_settled

    def watch(self) -> Watch:
        """What it has to match next."""
        watch = self.condition.watch(self.position)
        return replace(watch, also=self.also, until=self.later[0].changed_at if self.later else None)

    def observe(self, result: Watched, asked_s: float, now_ms: int) -> None:
        """Apply the result of a Match request: pass its matches to the condition, and advance the position.

        `result.tallies` are the new matches, counted by group. `asked_s` is the event loop's time at which the request
        was sent. After an error, only a retry is scheduled.
        """
        self.behind = result.behind
        self.match_error = result.error
        if result.error:
            self.retry_s = self.fail()
            return
        self.condition.observed_ms = now_ms
        self.condition.observe(result.tallies)
        self.position = result.next
        self.also = ()  # the new position already covers what the other evaluators had read

        if result.tallies:
            self.has_new_matches = True
            newest_ms = max(self.last_matched_ms, *(tally.last_ms for tally in result.tallies))
            self.last_matched_ms = min(newest_ms, now_ms)  # a sender's clock may be ahead
        if result.truncated:
            log.warning("retention has removed records before an alert rule read them", rule=self.entry.name)

            # The rule's status shows `missed_ms`, the time of the last loss. Store it at once, unless another loss came
            # just before: a rule that keeps losing records must not cause a commit in every round.
            if abs(now_ms - self.missed_ms) >= 1_000 * CHECKPOINT_S:
                self.must_store = True
            self.missed_ms = now_ms

        # Decide when the rule reads next. `result.behind` counts the records that are still unread.
        if self.later:  # an edit is waiting, so this version of the rule reads only up to that edit
            self.has_ended = not (result.behind or result.missing)
            if result.behind:
                self.failures = 0
            elif result.missing:  # the logging node lacks some records from before the change
                self.retry_s = self.fail()
        elif not result.behind:  # it has reached the end of the log
            self.is_current = True
            self.read_s = asked_s
            # A rule that waits for silence need not read in every round, so it pauses for a twentieth of its `absent`
            # time (20_000 also converts to seconds). Other rules have `absent_ms == 0`, and do not pause.
            self.retry_s = asked_s + min(self.rule.absent_ms / 20_000, ABSENCE_PAUSE_S)

    def advance(self, epoch_ms: int, serving_s: float) -> None:
        """Tell the condition the time up to which it has seen all matches, unless the rule is still catching up.

        Args:
            epoch_ms: the wall-clock time that corresponds to the event loop's time 0.
            serving_s: the event loop's time since which the log has been able to receive messages.
        """
        condition = self.condition
        serving_ms = round(max(epoch_ms + 1_000 * serving_s, 0))

        # If the rule has read everything up to a waiting edit, its old condition ends at the time of that edit. The
        # edit's `revision` is an id that contains this time, from a clock that may be ahead of ours.
        if self.has_ended:
            changed_ms = min(ids.time_ms(self.later[0].revision), epoch_ms + round(1_000 * loop_time()))
            condition.advance(changed_ms, serving_ms, is_last=True)
        elif self.is_current:
            condition.advance(epoch_ms + round(1_000 * self.read_s), serving_ms, is_last=False)
        self.must_store = self.must_store or condition.must_store
        condition.must_store = False

    def retire(self, retirements: Mapping[Group, Retirement], now_ms: int) -> None:
        """Apply the retirements that are new. A retirement is a user's request to stop watching one group.

        `retirements` has all those of the rule, old and new. Each is applied once, and only when the rule has caught up
        with the log, so that no older match revives the group. `applied` maps the version of each one that is done to
        the time from which it counts, and is stored with the condition's state.
        """
        condition, applied = self.condition, self.condition.state.retirements
        condition.retirements = retirements
        # Matches from before a retirement do not revive the group. So a retirement that a fast clock has dated in the
        # future is moved back to now, or it would hide the group's new matches.
        times_by_version = {
            entry.version: min(applied.get(entry.version, entry.at_ms), now_ms) for entry in retirements.values()
        }
        if self.is_settled and times_by_version != applied:
            for retirement in retirements.values():
                if retirement.version not in applied:
                    condition.retire(retirement)
            condition.state.retirements, self.must_store = times_by_version, True

    def join(self, entry: str, position: str, state: ConditionState) -> None:
        """Skip the records that another evaluator has read for this entry, if it has reported all their matches."""
        if entry == self.entry.version and position != self.position and state.has_reported_all:
            self.also, self.is_current = (*self.also, position)[-JOINED:], False

    def follow(self, entries: Sequence[RuleEntry], now_ms: int) -> None:
        """Apply the user's edits of the rule. `entries` are its versions from the current one on, the oldest first.

        Each version has a `revision`, which rises only with an edit that changes which records are watched or how they
        are counted. A new cooldown keeps the revision, and takes effect at once. A new query raises it, and waits in
        `later` until the old query has read the log up to the place of that edit.
        """
        # Skip ahead over the entries that apply at once. `later` keeps those that must wait.
        entry, *later = entries
        while later and later[0].revision <= entry.revision:
            entry = later.pop(0)

        has_new_entry = entry.version != self.entry.version
        if has_new_entry or later != self.later:  # the change may have repaired the rule, so it tries again at once
            self.match_error = self.query_error = ""
            self.retry_s = self.query_s = -math.inf
            self.failures = 0
            self.has_ended = False
            self.is_current = False
        if has_new_entry:
            self.must_store = True
            self.also = ()
        self.later = later

        # The destinations and the cooldown come from the newest version, even while that one waits. (`.rule` is None
        # only in the entry of a removal, so the fallbacks are for the type checker.)
        last = entries[-1].rule or self.rule
        rule = replace(entry.rule or last, notify=last.notify, cooldown_ms=last.cooldown_ms)
        if self.rule.topics != last.topics:
            # These times are about the old topics, which the readers of the new ones may have no right to see.
            self.last_fired_ms = self.missed_ms = 0
        if (self.rule.query, self.rule.topics) != (rule.query, rule.topics):
            self.last_matched_ms = 0  # the new query has yet to show that it can match

        earlier_query = self.rule.query

        # `condition_id` hashes the settings that the condition's state depends on. If they differ, replace the
        # condition.
        if self.condition.state.condition != condition_id(entry, rule):
            self.stop_query()
            # The new condition starts at the time of the edit, which the entry's version contains. It must not start
            # before the time up to which the old one has evaluated (`checked_ms`), nor in the future.
            edited_ms = ids.time_ms(entry.revision or entry.version)
            start_ms = min(max(edited_ms, self.condition.state.checked_ms), now_ms)
            earlier = self.condition
            self.condition = condition_of(entry, rule, earlier.whole_state(), start_ms)
            self.condition.inherit(earlier)
        self.condition.amend(entry, rule)
        if rule.query != earlier_query:
            close_query(self.condition, earlier_query, now_ms)

    def fail(self) -> float:
        """Count a failed attempt, and return the time of the next one."""
        self.failures += 1
        return loop_time() + (CHANGE_RETRY_S if self.later else ERROR_S)

    def stop_query(self) -> None:
        if self.query:
            self.query.cancel()

    def take_progress(self) -> RuleProgress:
        """Return the rule's position and state for a commit, and note that they no longer need to be stored."""
        state = encoded_state(self.condition.stored(), self.rule)
        self.must_store = False
        self.has_new_matches = False
        self.stored_position = self.position

        # A large state is stored less often: the next commit waits one second for each STORED_BYTES of it.
        self.store_s = loop_time() + len(state) // STORED_BYTES
        return RuleProgress(
            name=self.entry.name,
            origin=self.entry.origin,
            entry=self.entry.version,
            version=self.version,
            position=self.position,
            state=msgspec.Raw(state),
            missed_ms=self.missed_ms,
            last_fired_ms=self.last_fired_ms,
            last_matched_ms=self.last_matched_ms,
        )
