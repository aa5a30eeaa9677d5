"""The condition of the simplest alert rules, which report every record that matches their query."""

from collections.abc import Sequence

from common.alerts.evaluator_protocol import MatchTally, Watch
from common.alerts.rules import Retirement
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.room_for_groups import GroupRoom
from nodes.alerts.conditions.state import GROUPS, MatchRange


class AnyMatch(Condition):
    """Reports each match under its group. At the limit, the largest senders' further groups share the group ()."""

    def watch(self, position: str) -> Watch:
        rule = self.rule
        return Watch(position=position, search=rule.search, topics=rule.topics, by=rule.by, groups=GROUPS)

    def observe(self, tallies: Sequence[MatchTally]) -> None:
        room = GroupRoom(self.rule.by, self.groups, GROUPS)
        for tally in tallies:
            group = self._get_or_add_group(tally.group if room.admit(tally.group) else ())
            group.gather(MatchRange(tally.messages, tally.ids, tally.first_ms, tally.last_ms + 1))
            group.add_sources(tally.ids)

    def retire(self, retirement: Retirement) -> None:
        """End the cooldown of a group. Its matches are still reported."""
        self._get_or_add_group(retirement.group).fired_ms = 0
