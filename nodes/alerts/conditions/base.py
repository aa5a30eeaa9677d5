"""The base class of all alert conditions, which is the interface between the evaluator and each type of rule."""

import abc
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from common import VERSION
from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.rules import Group, Retirement, Rule, RuleEntry
from common.query.hints.result_warnings import Caveats
from nodes.alerts.conditions.group_renaming_on_upgrade import has_derived_groups, respell
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import ConditionState, GroupState
from nodes.alerts.conditions.time_range_sets import Span

RETRY_MS = 60_000  # limit on the time that shippers get to retry after an outage


def retry_time_ms(outage_ms: int) -> int:
    """How long shippers may take to send what they have buffered. Their pauses grow with the outage."""
    return min(outage_ms, RETRY_MS)


class Condition(abc.ABC):
    """Keeps the groups of one rule up to date with the log. It has no clock, and makes no notifications.

    The evaluator runs the search that `watch` returns, and passes the results to `observe`. It calls `advance` when it
    reaches the end of the log. While `needs_query` is true, it runs `query` concurrently with those calls.

    Attributes:
        state: everything that is stored, except for `groups`.
        warning: the reason why the condition does not cover all groups, or "".
        caveats: the caveats of the last table query that found messages.
        observed_ms: the evaluator's time at the last call of `observe`.
        must_store: the state has something that the next evaluator could not learn from the log.
    """

    def __init__(self, entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> None:
        self.entry = entry
        self.rule = rule

        # The stored list of groups becomes a dict by their values, which `whole_state` turns back into a list.
        self.groups = {group.group: group for group in state.groups}
        self.state = replace(state, groups=[], checked_ms=state.checked_ms or start_ms)

        # An upgrade may change how derived values such as patterns are written. The first query renames such groups if
        # `state.release` is not this release. Without any of them, the state is up to date at once.
        if not (self.groups and has_derived_groups(rule)):
            self.state.release = VERSION
        self.retirements: Mapping[Group, Retirement] = {}
        self.warning = ""
        self.caveats = Caveats()
        self.observed_ms = start_ms
        self.must_store = False

    def inherit(self, earlier: "Condition") -> None:  # noqa: B027
        """Take over what the condition from before an edit has learnt, but does not store."""

    def amend(self, entry: RuleEntry, rule: Rule) -> None:
        """Go on with an edited rule that has the same `condition_id`."""
        self.entry = entry
        self.rule = rule

    @abc.abstractmethod
    def watch(self, position: str) -> Watch:
        """The search whose tallies `observe` expects."""

    @abc.abstractmethod
    def observe(self, tallies: Sequence[MatchTally]) -> None:
        """Take in new matches. Each match must be given once."""

    def advance(self, read_ms: int, serving_ms: int, /, *, is_last: bool) -> None:  # noqa: B027
        """Note that all matches that arrived before `read_ms` have been observed.

        `is_last` means that the rule was edited at that time. The log has been able to receive matches since
        `serving_ms`; if that is after the previous call, there was an outage.
        """

    def recheck(self) -> None:  # noqa: B027
        """Note that some matches were erased, so a group may no longer have a reason to fire."""

    def shift_clock(self, jump_ms: int) -> None:  # noqa: B027
        """The evaluator's clock was set forward or back.

        An absence measures elapsed time, so its times move with the clock. Windows follow the records' own times.
        """

    @property
    def needs_query(self) -> bool:
        return False

    async def query(self, tables: Tables) -> None:  # noqa: B027
        """Ask the log, with a bounded number of tables. After an error of `tables` it may be called again."""

    @property
    def lag_ms(self) -> int:
        """How far its queries are behind the last `advance`."""
        return 0

    @property
    def is_settled(self) -> bool:
        """True if `groups` has caught up with the log. Further groups may still fire; see `may_fire`."""
        return True

    @property
    def may_fire(self) -> bool:
        """True if the next query may find further groups that fire. In a busy log that can be so all the time."""
        return False

    @property
    def steps_to_query(self) -> list[Span]:
        """The time ranges whose windows have new matches, so that it is not yet known which groups fire in them.

        Only the conditions that query windows of time have any, and override this.
        """
        return []

    def covers(self, group: Group) -> bool:
        """True if it knows the state of a group."""
        return group in self.groups

    def firing_since_ms(self, group: GroupState) -> int:
        return group.fired_ms

    def remembers(self, group: GroupState) -> bool:
        """True if a group must stay in `groups` even when it has nothing to report."""
        return group.is_firing

    def retire(self, retirement: Retirement) -> None:
        """Stop watching a group until its next match."""
        self.groups.pop(retirement.group, None)

    @property
    def is_storable(self) -> bool:
        """False while `stored` would not account for all observed matches."""
        return True

    def stored(self) -> ConditionState:
        """The state from which a successor goes on."""
        return self.whole_state()

    def whole_state(self) -> ConditionState:
        return replace(self.state, groups=[*self.groups.values()])

    @property
    def _has_old_spellings(self) -> bool:
        return self.state.release != VERSION

    async def _follow_spellings(self, tables: Tables) -> None:
        """After an upgrade, rename the stored groups whose values this release writes differently."""
        if self._has_old_spellings:
            await respell(self.groups, self.rule, tables, self.state.checked_ms)
            self.state.release = VERSION
            self.must_store = True

    def _get_or_add_group(self, values: Group) -> GroupState:
        if values not in self.groups:
            self.groups[values] = GroupState(values)
        return self.groups[values]

    def _retirement_times_ms(self) -> dict[Group, int]:
        """Return when each group was *retired*, which means that a user has stopped watching it.

        Matches up to that time do not revive the group. Once a retirement is applied, its time in the state takes
        precedence, because the evaluator has corrected that if it was dated in the future.
        """
        applied = self.state.retirements
        return {group: applied.get(entry.version, entry.at_ms) for group, entry in self.retirements.items()}
