"""Lists the senders (groups) that an absence rule watches, and warns about those that stopped too early to be watched.

An absence rule fires when a group, such as a host, has sent no match for some time. But the evaluator knows only the
groups that have had a match since `watched_since_ms`. One that stopped earlier pages nobody, so users must be told
about it. The lists are derived from the log for each request. Nothing is stored, so an erased group disappears by
itself.
"""

import heapq
from collections.abc import Callable, Mapping, Set
from typing import NamedTuple

from common import ids
from common.alerts.evaluator_protocol import RuleReport
from common.alerts.rules import (
    OVERDUE_LOOKBACK_MS,
    WATCH_GRACE_MS,
    Group,
    Retirement,
    Rule,
    RuleEntry,
    watched_since_ms,
)
from common.errors import CostlyQueryError, ServiceError, TableLimitError
from common.query.grouping.alert_group_values import normalised
from common.query.pipelines.column_types import TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.telemetry.metrics import Timing
from common.text import durations
from facade.alerts.preview_query_budget import BoundedTables, ExhaustedError, ranges
from facade.alerts.response_builders import group_values
from facade.alerts.schema import AlertSender, AlertSenderList, AlertSenders
from facade.client.client import Client

SEARCH_S = 3.0  # Each search for last matches takes at most this long.
MOST_ROWS = 600_000  # A search has at most this many rows: the groups that a rule can watch, in each of its ranges.
FIRST_RANGE_MS = 600_000
LISTED_GROUPS = 100
NAMED_GROUPS = 3  # A warning names at most this many groups.
ONLY_GROUP: Group = ()  # A rule without `by` has this one group.


class WatchFacts(NamedTuple):
    """What is known about the groups that a rule watches, apart from the log.

    Attributes:
        start_ms: when the rule began to watch.
        firing: the groups that fire. They are watched, however old their last match is.
        retirements: the groups that a user has asked it to stop watching until their next match.
    """

    start_ms: int
    firing: Set[Group]
    retirements: Mapping[Group, Retirement]

    @classmethod
    def of(cls, entry: RuleEntry, state: RuleReport | None, retirements: Mapping[Group, Retirement]) -> "WatchFacts":
        """Collect the facts from a stored rule and from `state`, the evaluator's report of its firing groups."""
        # The rule began to watch at its last edit that changed what it watches (`revision`), or else when it was
        # created (`origin`). Both are ids that contain their time.
        start_ms = ids.time_ms(entry.revision or entry.origin)
        if state and state.firing > len(state.groups):
            # Groups that fired before an edit are still watched. If the report lists only some of them, go back to when
            # the rule got its `by`, so that the unlisted ones are not wrongly called unwatched.
            start_ms = max(ids.time_ms(entry.origin), entry.by_changed_ms)
        return cls(start_ms, {firing.group for firing in state.groups} if state else set(), retirements)

    def is_retired(self, group: Group, last_ms: int) -> bool:
        return group in self.retirements and last_ms <= self.retirements[group].at_ms


class Stopped(NamedTuple):
    """The groups that have stopped without firing, and a warning about them; "" if there is nothing to say."""

    last_ms: Mapping[Group, int] = {}
    warning: str = ""


class _LastMatches(NamedTuple):
    """The time of the last match of each group. The log was searched back to `from_ms`."""

    last_ms: dict[Group, int]
    from_ms: int
    is_complete: bool


class Senders:
    """Searches the log for the groups of one absence rule. A search that fails or takes too long says so."""

    def __init__(
        self, client: Client, rule: Rule, watch: WatchFacts, timing: Timing, must_end: Callable[[], bool]
    ) -> None:
        self._client = client
        self._rule = rule
        self._watch = watch
        self._timing = timing
        self._must_end = must_end
        self._now_ms = ids.now_ms()
        self._allowed_ms = rule.absent_ms + rule.delay_ms
        self._due_ms = self._now_ms - self._allowed_ms  # a group without a match since then is overdue
        self._end_ms = self._now_ms + ids.AHEAD_MS

    def survey(self) -> AlertSenders:
        """List the recent groups with their last matches, divided by whether the rule would watch them.

        A new rule looks back only to `since_ms`. A host whose last match is older is unknown to it and pages nobody. It
        is listed as `stopped` if it has been silent for longer than the rule allows, and otherwise as `unwatched`.
        """
        rule = self._rule
        watch = self._watch

        # Without `by`, there is only one group, so the search can stop as soon as it has found that one.
        search = self._find_last_matches(
            self._due_ms - OVERDUE_LOOKBACK_MS, self._end_ms, None if rule.by else {ONLY_GROUP}
        )
        since_ms = watched_since_ms(rule, watch.start_ms)
        watched: dict[Group, int] = {}
        stopped: dict[Group, int] = {}  # last seen before the watch began, and overdue
        unwatched: dict[Group, int] = {}  # last seen before the watch began, but not overdue yet
        for group, last_ms in self._client.scheduler.paced(search.last_ms.items()):
            if watch.is_retired(group, last_ms):
                continue

            # A group is watched if it has matched since the watch began, is firing, or is the rule's only group.
            if last_ms >= since_ms or group in watch.firing or not rule.by:
                watched[group] = last_ms
            elif last_ms < self._due_ms:
                stopped[group] = last_ms
            else:
                unwatched[group] = last_ms
        return AlertSenders(
            since=ids.text_of_ms(search.from_ms),
            is_complete=search.is_complete,
            watched=self.listed(watched, longest_silent_first=True),
            stopped=self.listed(stopped),
            unwatched=self.listed(unwatched),
        )

    def stopped(self) -> Stopped:
        """Find the groups that are overdue although the rule does not fire for them, and word a warning."""
        return self._stopped_groups() if self._rule.by else Stopped(warning=self._overdue_warning())

    def listed(self, last_ms: Mapping[Group, int], *, longest_silent_first: bool = False) -> AlertSenderList:
        """List at most LISTED_GROUPS groups with their last matches, by default the most recently seen first."""
        select = heapq.nsmallest if longest_silent_first else heapq.nlargest
        groups = [
            AlertSender(group_values(self._rule.by, group), ids.text_of_ms(seen_ms), seen_ms < self._due_ms)
            for group, seen_ms in select(LISTED_GROUPS, last_ms.items(), key=lambda pair: pair[1])
        ]
        return AlertSenderList(len(last_ms), groups)

    def _stopped_groups(self) -> Stopped:
        """Find the groups that fell silent too early for the rule to know them, and word a warning about them.

        A new rule looks back only a limited time. A host whose last match is older than that will never make it fire.
        """
        watch = self._watch
        # First find the candidates: the groups with a match in the week or so before the rule's lookback. The range
        # ends no later than `_due_ms`, because a group with a match after that is not overdue.
        until_ms = min(watched_since_ms(self._rule, watch.start_ms), self._due_ms)
        before = self._find_last_matches(watch.start_ms - self._allowed_ms - OVERDUE_LOOKBACK_MS, until_ms, None)
        candidates = {
            group
            for group, last_ms in self._client.scheduler.paced(before.last_ms.items())
            if group not in watch.firing and not watch.is_retired(group, last_ms)
        }

        # Then rule out those that have had a match since.
        after = self._find_last_matches(until_ms, self._end_ms, candidates)

        # The search goes back in time. If it did not even cover the silence that the rule allows, no group is known to
        # be overdue.
        if not after.is_complete and after.from_ms > self._due_ms:
            return Stopped(warning=_incomplete_search_warning(after))

        # The remaining candidates have stopped. Add a caveat for each search that did not finish.
        last_ms = {group: before.last_ms[group] for group in candidates - after.last_ms.keys()}
        sentences = [self._stopped_warning(last_ms)] if last_ms else []
        if not after.is_complete:
            sentences.append(f"Only the log since {ids.text_of_ms(after.from_ms)} was searched for a return.")
        if not before.is_complete:
            sentences.append(_incomplete_search_warning(before))
        return Stopped(last_ms, " ".join(sentences))

    def _stopped_warning(self, last_ms: Mapping[Group, int]) -> str:
        """Word the warning about groups that had stopped before the rule began. It names the first few."""
        listed = self.listed(last_ms)
        names = [
            f"{_group_text(sender.group)} (last seen {sender.last_seen})" for sender in listed.groups[:NAMED_GROUPS]
        ]
        if listed.count > len(names):
            names.append(f"and {listed.count - len(names):,} more")
        return (
            f"Not watched, because they had stopped before the rule began: {', '.join(names)}. "
            "A new match starts the watch; retire those that are permanently gone."
        )

    def _overdue_warning(self) -> str:
        """Return a warning if a new rule without `by` is already overdue, but has not had time to fire; else ""."""
        start_ms = self._watch.start_ms

        # No warning is needed once the rule fires, or has existed for long enough that it would have fired.
        if self._watch.firing or start_ms < self._due_ms - WATCH_GRACE_MS:
            return ""
        search = self._find_last_matches(watched_since_ms(self._rule, start_ms), self._end_ms, {ONLY_GROUP})
        last_ms = search.last_ms.get(ONLY_GROUP)
        if last_ms is None:
            cut_short = "" if search.is_complete else ", where the search was cut short"
            return f"Nothing has matched since {ids.text_of_ms(search.from_ms)}{cut_short}."

        # The last match is older than the silence that the rule allows, and older than the rule itself.
        if last_ms < min(self._due_ms, start_ms):
            allowed = durations.text_of_ms(self._allowed_ms)
            return f"Already overdue: the last match is from {ids.text_of_ms(last_ms)}, more than {allowed} ago."
        return ""

    def _find_last_matches(self, from_ms: int, to_ms: int, wanted: Set[Group] | None) -> _LastMatches:
        """Find the time of each group's last match from `from_ms` up to `to_ms`, searching the newest part first.

        The search stops early once it has found all `wanted` groups. If it fails or runs out of time, the result is
        marked as incomplete.
        """
        tables = BoundedTables(
            self._client, self._rule, self._timing, self._must_end, limit_s=SEARCH_S, most_rows=MOST_ROWS
        )
        by = tuple(Dimension(f"by{index}", Value(name)) for index, name in enumerate(self._rule.by))
        # The table has a row for each group, with the time of its last match, which Math turns into a number.
        plan = Plan((Stats((Aggregate("last", "max", Value(TIME)),), by), Math("last", Value("last"))))

        # Go back in time, range by range. When this stops early, everything from `end_ms` on has been searched.
        last_ms: dict[Group, int] = {}
        for begin_ms, end_ms in ranges(max(from_ms, 1), to_ms, FIRST_RANGE_MS):
            if wanted is not None and wanted <= last_ms.keys():
                return _LastMatches(last_ms, end_ms, is_complete=True)
            try:
                rows = tables.rows(plan, begin_ms, end_ms)
            except (ExhaustedError, ServiceError, CostlyQueryError, TableLimitError):
                return _LastMatches(last_ms, end_ms, is_complete=False)
            for *values, seen_ms in tables.paced(rows):
                if seen_ms is not None:  # a table without dimensions has a row even without matches
                    group = normalised(self._rule.by, values)
                    last_ms[group] = max(int(seen_ms), last_ms.get(group, 0))
        return _LastMatches(last_ms, from_ms, is_complete=True)


def _incomplete_search_warning(search: _LastMatches) -> str:
    return f"The search for stopped groups was cut short at {ids.text_of_ms(search.from_ms)}."


def _group_text(group: Mapping[str, str | None]) -> str:
    return " ".join(f"{name}={'(none)' if value is None else value}" for name, value in group.items())
