"""What the evaluator holds in memory for one rule, and how that follows the rule's changes."""

import asyncio
import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from msgspec.structs import replace

from common import ids
from common.protocol.alert_rules import Rule, RuleEntry
from common.protocol.alerts import JOINED, Watch, Watched
from nodes.alerts import conditions

HELD_RESULTS = 50  # limit on the results that a rule holds during a recount
ERROR_MS = 10_000  # pause of a rule that cannot be evaluated
CHANGE_ATTEMPTS, CHANGE_RETRY_MS = 5, 1_000  # an entry that cannot be finished holds up the next one for this long


@dataclass(slots=True)
class ActiveRule:
    """A rule in evaluation.

    Attributes:
        entry, rule: those that apply at its position, with the mute, destinations and cooldown of the last entry.
        later: the entries that follow. The first of them changes what is watched.
        also: positions of other evaluators that its next match joins with its own.
        has_ended: it has read every record before the first of the `later` entries.
        failures: the number of consecutive attempts that did not reach that entry.
        seen_to_ms: the matches that it has observed, and that a recount must include, are dated before this time.
        read_ms: it has observed all that was stored before this time; 0 until it first reaches the end of the log.
        is_current: nothing has arrived since it reached the end of the log.
        retry_ms, quiet_ms: it is not matched, and makes no notification, before these times.
        version: that of the round in which it last advanced; see RuleProgress.
        stored_position: that of its last commit.
        has_new_matches: it has observed some since its last commit.
        must_store: the next commit must include it.
        recounted_ms: when its last recount ended.
        held: what was matched during a recount, with the time of each question. It is not observed yet.
    """

    entry: RuleEntry
    rule: Rule
    state: conditions.ConditionState
    position: str
    stored_position: str
    loaded_ms: int
    version: str = ""
    missed_ms: int = 0
    last_fired_ms: int = 0
    read_ms: int = 0
    is_current: bool = False
    behind: int = 0
    error: str = ""
    retry_ms: int = 0
    quiet_ms: int = 0
    has_new_matches: bool = False
    must_store: bool = False
    recount: asyncio.Task[None] | None = None
    recounted_ms: int = 0
    held: list[tuple[Watch, Watched, int]] = field(default_factory=list)
    later: list[RuleEntry] = field(default_factory=list)
    also: tuple[str, ...] = ()
    has_ended: bool = False
    failures: int = 0
    seen_to_ms: int = 0

    @property
    def last_rule(self) -> Rule:
        """The rule as the user has last stored it."""
        return (self.later[-1].rule if self.later else None) or self.rule

    @property
    def may_hold(self) -> bool:
        """True if it is in a recount, and can be matched meanwhile."""
        return bool(self.recount) and len(self.held) < HELD_RESULTS and not (self.is_current or self.later or self.also)

    def watch(self) -> Watch:
        """What it has to match next."""
        watch = conditions.watch_of(self.rule, self.position)
        return replace(watch, also=self.also, until=self.later[0].changed_at if self.later else None)

    def recounted_to_ms(self) -> int:
        """The end of a recount. A recount selects by time, so without it the next entry's records would count."""
        return max(ids.time_ms(self.later[0].revision) + 1, self.seen_to_ms) if self.later else ids.HIGHEST_MS

    def join(self, entry: str, position: str, state: conditions.ConditionState) -> None:
        """Skip the records that another evaluator has read for this entry, if it has reported all their matches."""
        if entry == self.entry.version and position != self.position and conditions.has_reported_all(state):
            self.also, self.is_current = (*self.also, position)[-JOINED:], False

    def follow(self, entries: Sequence[RuleEntry], now_ms: int) -> None:
        """Switch to the latest entry that watches the same records as the first one, and keep the rest in `later`."""
        entry, *later = entries
        while later and later[0].revision <= entry.revision:
            entry = later.pop(0)
        if (entry.version, later) != (self.entry.version, self.later):
            self.error, self.retry_ms, self.failures, self.has_ended, self.is_current = "", 0, 0, False, False
        if entry.version != self.entry.version:
            self.must_store, self.also = True, ()
        self.rule, self.later = entry.rule or self.rule, later
        self.rule = replace(self.rule, notify=self.last_rule.notify, cooldown_ms=self.last_rule.cooldown_ms)
        self.entry = replace(entry, rule=self.rule, muted_until_ms=entries[-1].muted_until_ms)
        if self.state.topics != self.last_rule.topics:
            self.last_fired_ms = self.missed_ms = 0  # a token that may see the rule now must not learn them
        conditions.adopt(self.state, self.entry, now_ms)

    def fail(self, error: str, now_ms: int) -> None:
        """Count a failed attempt, and pause."""
        self.error, self.failures = error, self.failures + 1
        self.retry_ms = now_ms + (CHANGE_RETRY_MS if self.later else ERROR_MS)

    def lag_ms(self, now_ms: int) -> int:
        """For how long it has not been at the end of the log."""
        return 0 if self.is_current else max(now_ms - (self.read_ms or self.loaded_ms), 0)

    def is_settled(self, now_ms: int) -> bool:
        """True if its state accounts for the whole log, and it may notify."""
        is_quiet = now_ms < max(self.quiet_ms, self.entry.muted_until_ms)
        return self.is_current and not (is_quiet or self.later or conditions.recounts(self.state))

    def due_ms(self) -> float:
        """When it may next make a notification without a new match."""
        if self.rule.by != self.last_rule.by:  # facades would show the groups under the new dimensions
            return math.inf
        due_ms = conditions.next_due_ms(self.state, self.entry)
        return math.inf if due_ms is None else max(due_ms, self.quiet_ms)
