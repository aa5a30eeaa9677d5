"""Keeps a rule for new kinds from reporting an exception twice, because a program has both logged and sent it.

Both records have the same kind. But Sentry's SDKs always name an environment, by default `production`, and a logged
line often has none. A rule that groups by the environment would report the kind for each of these two groups.

So one report of a line without an environment stands for one report of an event at about the same time, and the other
way round. The kind is still new in each further environment. This is not stored, so a failover may repeat a report.
"""

from typing import NamedTuple

from common import ids
from common.alerts.rules import Group, Rule
from common.formats import sentry_fields
from common.formats.exceptions.sentry_events import is_event
from common.protocol.log_message import Message, fields_of
from common.query.group_by_dimensions import ENVIRONMENT
from common.query.reducers.seen_message_kinds import GroupForm

SAME_OCCURRENCE_MS = 120_000  # The time of a line may be that of its collection, which can lag behind.
REMEMBERED_REPORTS = 1_000


class _ReportedKind(NamedTuple):
    """A reported kind. `group` lacks the environment."""

    group: Group
    form: str
    signature: str
    was_sent: bool  # True for a Sentry event, and False for a logged line


def was_sent(example: Message | None) -> bool:
    """True if a Sentry SDK has sent this record, as opposed to a line that was logged.

    The SDK's own log of an exception counts as well as its event, because that log may be the earlier of the two.
    """
    fields = fields_of(example.fields) if example else {}
    return is_event(fields) or sentry_fields.SDK in fields


class UnpairedReports:
    """The recent reports whose counterpart has not come yet, each with the time of its first message."""

    def __init__(self) -> None:
        self._unpaired_times_ms: dict[_ReportedKind, int] = {}  # the oldest first

    def claim_counterpart(self, rule: Rule, key: GroupForm, example: Message) -> bool:
        """Return True if this exception was just reported from its other record, and so needs no second report.

        The two records of an exception are its Sentry event and its logged line. `example` is one of them, and `key`
        has its group and its masked text. Each report excuses only one counterpart, so it is forgotten when that comes.
        A report that finds no counterpart is remembered.
        """
        if ENVIRONMENT not in rule.by:
            return False
        environment_index = rule.by.index(ENVIRONMENT)
        environment = key.group[environment_index]
        is_from_sentry = was_sent(example)
        if not is_from_sentry and environment is not None:
            return False  # A logged line that names its environment is in the same group as its event anyway.

        group_without_environment = key.group[:environment_index] + key.group[environment_index + 1 :]
        report = _ReportedKind(group_without_environment, key.form, key.signature, was_sent=is_from_sentry)
        counterpart = report._replace(was_sent=not is_from_sentry)
        occurred_ms = ids.time_ms(example.id)
        counterpart_ms = self._unpaired_times_ms.pop(counterpart, None)
        if counterpart_ms is not None and abs(occurred_ms - counterpart_ms) <= SAME_OCCURRENCE_MS:
            return True

        self._unpaired_times_ms[report] = occurred_ms
        if len(self._unpaired_times_ms) > REMEMBERED_REPORTS:
            oldest = next(iter(self._unpaired_times_ms))
            del self._unpaired_times_ms[oldest]
        return False
