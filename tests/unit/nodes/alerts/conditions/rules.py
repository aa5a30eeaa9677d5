"""Rules, matches and conditions for these examples."""

from common import ids
from common.alerts.evaluator_protocol import MatchTally
from common.alerts.rules import Rule, RuleEntry
from common.protocol.search import NO_SEARCH
from nodes.alerts.condition_factory import condition_of
from nodes.alerts.conditions.state import ConditionState
from nodes.alerts.conditions.tracing_rows_to_messages import Row

SECOND, MINUTE, HOUR = 1_000, 60_000, 3_600_000
START = 1_800_000_000_000  # a whole hour
DB, WEB = ("db",), ("web",)


def rule_of(**options):
    return Rule(**{"name": "r", "query": "", "search": NO_SEARCH, "notify": ("ops",), "by": ("host",), **options})


def condition(rule, state=None, start_ms=START):
    entry = RuleEntry(name=rule.name, version="1", rule=rule, origin="1")
    return condition_of(entry, rule, state or ConditionState(), start_ms)


def tally(group, first_ms, last_ms=0, messages=1):
    last_ms = last_ms or first_ms
    return MatchTally(group=group, messages=messages, ids=(ids.last_id(last_ms),), first_ms=first_ms, last_ms=last_ms)


class LastMatches:
    """Stands for the tables of a log in which each group has one match, at the given time."""

    def __init__(self, times=(), *, has_other_messages=False):
        self._times = dict(times)
        self._has_other_messages = has_other_messages

    async def counts(self, rule, span):
        return {
            group if rule.by else (): Row(1, (ids.last_id(time_ms),), ())
            for group, time_ms in self._times.items()
            if span[0] <= time_ms < span[1]
        }

    async def has_message(self, _rule, _message_id):
        """By default, retention has removed all other messages."""
        return self._has_other_messages
