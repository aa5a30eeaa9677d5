"""The alert rules in the status: what their evaluator reports, and the warnings and metrics that follow from it."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Container, Iterator, Sequence
from typing import NamedTuple

from prometheus_client.core import GaugeMetricFamily, Metric

from common.client.object_kinds import RULES
from common.errors import ServiceError
from common.protocol.alerts import AlertReport, RuleReport
from common.telemetry.metrics import Timing, gauges
from facade.client import objects
from facade.client.client import Client
from facade.status.inquiry import Inquiry
from facade.status.judgement import duration, some_names

LAG_S = 60.0  # a takeover or a burst of records is made up for sooner
MISSED_MS = 86_400_000  # for how long a gap in what a rule has read is a warning
RECOUNT_S = 10.0  # between two reads of the stored rules while no node evaluates them
_RULE_GAUGES = {
    "threefold_alert_firing_groups": "Groups of a rule that are firing",
    "threefold_alert_lag_seconds": "For how long a rule has not been at the end of the log",
    "threefold_alert_broken": "1 if a rule cannot be evaluated",
    "threefold_alert_deliveries_pending": "Deliveries of a rule that are being retried",
    "threefold_alert_deliveries_failed": "Deliveries of a rule that were given up",
    "threefold_alert_missed_time_seconds": "When retention last removed records that a rule had not seen; 0 for never",
}


class AlertStatus(NamedTuple):
    """The rules of a cluster. The default stands for a cluster without any.

    Attributes:
        rules: their number.
        evaluators: the number of messages nodes that evaluate them.
        reports, heartbeat_error, store_error: as the first such node reports them.
        problem: as that node reports it; if none evaluates, as any node does.
    """

    rules: int = 0
    evaluators: int = 0
    reports: Sequence[RuleReport] = ()
    problem: str = ""
    heartbeat_error: str = ""
    store_error: str = ""


class AlertInquiry:
    """Asks the messages nodes about the rules. Only if none evaluates them does it read the log, to count them.

    Args:
        client: reads the stored rules.
        inquiry: sends InspectAlerts.
        answer_s: how long `status` waits for the first count.
        clock: seconds from any start.
    """

    def __init__(
        self,
        client: Client,
        inquiry: Inquiry[AlertReport],
        *,
        answer_s: float,
        clock: Callable[[], float],
    ) -> None:
        self._client, self._scheduler, self._inquiry = client, client.scheduler, inquiry
        self._answer_s, self._clock = answer_s, clock
        self._rules: int | None = None  # the last known number
        self._counting: asyncio.Future[None] | None = None
        self._recount_at_s = float("-inf")

    def status(self, addresses: Collection[str], listed: Container[str]) -> AlertStatus:
        """The status according to the messages nodes at `addresses`; `listed` is as for `Inquiry.replies`."""
        answers = self._inquiry.replies(addresses, listed=listed).values()
        reports = [answer.reply for answer in sorted(answers, key=lambda answer: answer.is_stale)]
        if evaluating := [report for report in reports if report.is_evaluating]:
            report = evaluating[0]
            if report.rules or not report.problem:  # else it may have failed to read them
                self._rules = len(report.rules)
                return AlertStatus(
                    self._rules,
                    len(evaluating),
                    report.rules,
                    report.problem,
                    report.heartbeat_error,
                    report.store_error,
                )
        if self._clock() >= self._recount_at_s and (self._counting is None or self._counting.done()):
            self._recount_at_s, self._counting = self._clock() + RECOUNT_S, self._scheduler.started(self._count)
            if self._rules is None:
                with contextlib.suppress(TimeoutError):
                    self._scheduler.wait(self._counting, self._answer_s)
        problem = next((report.problem for report in reports if report.problem), "")
        return AlertStatus(self._rules or 0, len(evaluating), (), problem)

    def _count(self) -> None:
        with contextlib.suppress(ServiceError):  # the status already says that the log cannot be read
            entries = objects.read(self._client, RULES, Timing())
            self._rules = sum(entry.rule is not None for entry in entries.values())


def why_unevaluated(status: AlertStatus) -> str:
    """The reason why a cluster is not safe if it has rules that no node evaluates; else ""."""
    if status.evaluators or not status.rules:
        return ""
    rules = f"{status.rules:,} alert rule{'s' * (status.rules > 1)}"
    return f"no messages node evaluates the {rules}: notifications wait until one does"


def alert_warnings(status: AlertStatus, now_ms: int) -> Iterator[str]:
    """At most one sentence for each kind of trouble, however many rules have it."""
    if not status.rules:
        return
    if reason := why_unevaluated(status):
        yield reason
    if status.problem:
        yield f"alerts do not work: {status.problem}"
    if status.heartbeat_error:
        yield f"the heartbeat of alerts is not delivered: {status.heartbeat_error}"
    if status.store_error:
        yield f"notifications are sent but not stored, so they may be repeated: {status.store_error}"
    yield from _rule_warnings(status.reports, now_ms)


def _rule_warnings(reports: Sequence[RuleReport], now_ms: int) -> Iterator[str]:
    if broken := [rule for rule in reports if rule.is_broken]:
        yield f"{_named(broken)} cannot be evaluated: {_first_error(broken)}"
    if skipping := [rule for rule in reports if rule.caveats and rule.caveats.skipped]:
        advice = "threefold alerts show names the columns"
        yield f"{_named(skipping)} may miss what it watches, because some values are no numbers; {advice}"
    if late := [rule for rule in reports if rule.lag_s >= LAG_S and not rule.is_broken]:
        lag_s, behind = max(rule.lag_s for rule in late), max(rule.behind for rule in late)
        records = f", with {behind:,} records to read" if behind else ""
        yield f"{_named(late)} {'is' if len(late) == 1 else 'are up to'} {duration(lag_s)} behind the log{records}"
    if failing := [rule for rule in reports if rule.pending]:
        pending = _deliveries(sum(rule.pending for rule in failing))
        yield f"retrying {pending} of {_named(failing)}{_reason(failing)}"
    if blocked := [rule for rule in reports if rule.error and not (rule.is_broken or rule.pending or rule.failed)]:
        yield f"{_named(blocked)} may not reach everybody{_reason(blocked)}"
    if failed := [rule for rule in reports if rule.failed]:
        yield f"gave up on {_deliveries(sum(rule.failed for rule in failed))} of {_named(failed)}{_reason(failed)}"
    if missed := [rule for rule in reports if rule.missed_ms and now_ms - rule.missed_ms < MISSED_MS]:
        age = duration(max(now_ms - max(rule.missed_ms for rule in missed), 0) / 1_000)
        yield f"retention removed records before {_named(missed)} saw them, {age} ago"


def alert_metrics(status: AlertStatus) -> Iterator[Metric]:
    """The metrics of the rules; none for a cluster without rules."""
    if not status.rules:
        return
    yield GaugeMetricFamily("threefold_alert_rules", "Alert rules", status.rules)
    yield GaugeMetricFamily(
        "threefold_alert_evaluators",
        "Messages nodes that evaluate the rules without a problem; 1 when all is well",
        0 if status.problem else status.evaluators,
    )
    rows = {
        rule.name: (rule.firing, rule.lag_s, rule.is_broken, rule.pending, rule.failed, rule.missed_ms / 1_000)
        for rule in status.reports
    }
    yield from gauges(_RULE_GAUGES, "rule", rows)


def _named(rules: Sequence[RuleReport]) -> str:
    return some_names("alert", [rule.name for rule in rules])


def _reason(rules: Sequence[RuleReport]) -> str:
    """A colon and the error of a destination; "" if the rules report none."""
    explained = [rule for rule in rules if rule.error and not rule.is_broken]
    return f": {_first_error(explained)}" if explained else ""


def _first_error(rules: Sequence[RuleReport]) -> str:
    """The error of the first rule, with its name if the other errors differ."""
    first = rules[0]
    return first.error if all(rule.error == first.error for rule in rules) else f"{first.error} ({first.name})"


def _deliveries(count: int) -> str:
    return f"{count:,} {'delivery' if count == 1 else 'deliveries'}"
