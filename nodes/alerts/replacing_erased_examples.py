"""Keeps an alert group alive after an erasure, by finding another message in the log that has the group's values.

A group's *sources* are the ids of messages that have its values, and a group whose sources are erased is normally
dropped. But erasing one user may remove the last lines of a host. The host's name is still in the log then, and its
alert must go on.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from common import ids
from common.alerts.rules import OVERDUE_LOOKBACK_MS, Rule
from common.errors import CostlyQueryError, TableLimitError, UnavailableError
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import GroupState
from nodes.alerts.forgetting_erased_values import RuleGroup
from nodes.alerts.rule_runtime_state import ActiveRule

LOOKBACKS_MS = (3_600_000, OVERDUE_LOOKBACK_MS)  # beyond a rule's duration; the short search finds most groups

_Sources = dict[RuleGroup, tuple[str, ...]]  # the id of a group's newest match, or () if it has none


class SourceSearch:
    """Runs one search at a time in the background, because it may scan a week. Callers wait `wait_s` for it."""

    def __init__(self, tables: Tables, wait_s: float) -> None:
        self._tables = tables
        self._wait_s = wait_s
        self._task: asyncio.Task[_Sources] | None = None

    async def spare(self, erased: Iterable[RuleGroup], rules: Mapping[str, ActiveRule], now_ms: int) -> set[RuleGroup]:
        """Return those of the `erased` groups that must not be dropped now, because other messages have their values.

        A group remembers the ids of only a few of its messages, its *sources*, and those of these groups were erased.
        So this searches the log for another match of each, which becomes its new source. While that search runs, they
        are all spared.
        """
        # Only groups whose state an active rule still tracks are worth a search.
        watched = {
            (name, values): rules[name].condition.groups[values]
            for name, values in erased
            if name in rules and rules[name].rule.kind.has_state and values in rules[name].condition.groups
        }
        if not watched:
            self.stop()
            return set()

        # Start a search unless one is still running, and wait briefly for it.
        if not self._task:
            by_rule = defaultdict[Rule, list[GroupState]](list)
            for (name, _values), group in watched.items():
                by_rule[rules[name].rule].append(group)
            self._task = asyncio.create_task(self._search(by_rule, now_ms))
        task = self._task
        await asyncio.wait([task], timeout=self._wait_s)

        # A group stays unless a finished search has found no message for it.
        spared = set(watched)
        if task.done():
            self._task = None
            for (name, values), sources in task.result().items():
                if not sources:
                    spared.discard((name, values))
                elif (name, values) in watched:
                    watched[name, values].add_sources(sources)
                    rules[name].must_store = True
        return spared

    def stop(self) -> None:
        if self._task:
            self._task.cancel()
            self._task = None

    async def _search(self, by_rule: Mapping[Rule, Sequence[GroupState]], now_ms: int) -> _Sources:
        """Search for the newest match of each group, rule by rule. A rule is left out if the log is unavailable."""
        sources: _Sources = {}
        for rule, groups in by_rule.items():
            with contextlib.suppress(UnavailableError):  # the next check asks again
                sources |= await self._search_rule(rule, groups, now_ms)
        return sources

    async def _search_rule(self, rule: Rule, groups: Sequence[GroupState], now_ms: int) -> _Sources:
        """Return the id of each group's newest match, or () for a group without one. It tries a short range first."""
        # The range covers now and all erased messages (`sources`), and the rule's duration before them. If a group is
        # not found there, a second query looks further back.
        times_ms = [now_ms, *(ids.time_ms(source) for group in groups for source in group.sources)]
        from_ms = min(times_ms) - max(rule.absent_ms, rule.window_ms)
        sources: _Sources = {(rule.name, group.group): () for group in groups}
        # A search that is too large would fail again, so the groups that are not found by then are dropped.
        with contextlib.suppress(CostlyQueryError, TableLimitError):
            for lookback_ms in LOOKBACKS_MS:
                rows = await self._tables.sizes(rule, (from_ms - lookback_ms, max(times_ms) + 1))
                sources |= {(name, values): rows[values].ids for name, values in sources if values in rows}
                if all(sources.values()):
                    break
        return sources
