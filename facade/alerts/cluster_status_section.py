"""Adds alert rules to the cluster's status: asks their evaluator, and derives warnings and metrics from its report."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from prometheus_client.core import GaugeMetricFamily, Metric

from common import ids
from common.alerts.evaluator_protocol import AlertReport, DiagnosisShared, InspectAlerts, RuleReport, ShareDiagnosis
from common.alerts.rule_encoding import RULES
from common.errors import PeerError, ServiceError
from common.protocol.admin import Report
from common.protocol.status_diagnosis import Diagnosis
from common.rpc.client import ask
from common.telemetry.metrics import Timing, gauges
from common.text.durations import rough_duration
from facade.client import replicated_objects
from facade.client.client import Client
from facade.status.process_polling import Inquiry
from facade.status.safety_and_warnings import some_names
from facade.status.status_collection import ANSWER_S, SILENCE_S
from facade.status.warning_types import Concern, ConcernOrigin

LAG_S = 60.0  # A rule that lags this much gets a warning. After a takeover or a burst of records it catches up sooner.
MISSED_MS = 86_400_000  # The warning that a rule has missed records stays for a day.
RECOUNT_S = 10.0  # While no node evaluates the rules, they are counted in the log at most this often.
SHARE_S = 5.0  # An evaluator of status rules gets the diagnosis this often.
SEE_THE_RULES = "Run `threefold alerts list` for the reason, and correct the rule or its destination."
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
        problem: why alerts do not work, as that node reports it. If no node evaluates, any node may report it.
        wanting_diagnoses: the addresses of the nodes that evaluate a status rule.
    """

    rules: int = 0
    evaluators: int = 0
    reports: Sequence[RuleReport] = ()
    problem: str = ""
    heartbeat_error: str = ""
    store_error: str = ""
    wanting_diagnoses: Sequence[str] = ()


class AlertStatusPart:
    """The `StatusPart` of alerts. It asks nothing until a logging node reports that it stores rules.

    The arguments are those of `StatusCollector`.

    Attributes:
        last: the state of the rules at the last collection.
    """

    def __init__(
        self,
        client: Client,
        *,
        answer_s: float = ANSWER_S,
        clock: Callable[[], float] = time.perf_counter,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        inquiry = Inquiry(
            client, InspectAlerts(), AlertReport, answer_s=answer_s, silence_s=SILENCE_S, clock=clock, now_ms=now_ms
        )
        self._inquiry = AlertInquiry(client, inquiry, answer_s=answer_s, clock=clock)
        self._client = client
        self._scheduler = client.scheduler
        self._clock = clock
        self._share_at_s = float("-inf")
        self._now_ms = now_ms
        self._has_rules = False  # according to the last reports of logging nodes
        self.last = AlertStatus()

    def begin(self, messages_nodes: Collection[str], listed: Container[str]) -> Callable[[Mapping[str, Report]], None]:
        """Start asking the messages nodes about the rules, and return a callback that finishes this status collection.

        The caller asks the logging nodes meanwhile, and passes their reports to the callback, which sets `last`. Those
        reports tell whether any rule is stored. If none was the last time, the messages nodes are not asked yet.
        `listed` has the addresses that the registry lists as alive.
        """
        inquire = partial(self._inquiry.status, messages_nodes, listed)
        pending = self._scheduler.started(inquire) if self._has_rules else None

        def finish(reports: Mapping[str, Report]) -> None:
            """Set `last` from the messages nodes' answers, if the logging nodes report that there are rules."""
            if reports:
                self._has_rules = any(report.has_alerts for report in reports.values())
            if pending:
                self.last = self._scheduler.wait(pending)
            elif self._has_rules:  # This collection is the first to learn that there are rules.
                self.last = inquire()
            else:
                self.last = AlertStatus()

        return finish

    def why_not_safe(self) -> str:
        return why_unevaluated(self.last)

    def warnings(self) -> Iterator[str]:
        return alert_warnings(self.last, self._now_ms())

    def follow(self, diagnosis: Diagnosis) -> None:
        """Send the cluster's diagnosis (its list of problems) to the nodes whose alert rules watch that status.

        It is sent in the background, and at most once in SHARE_S. Calls in between do nothing.
        """
        if self._clock() < self._share_at_s:
            return
        self._share_at_s = self._clock() + SHARE_S
        for address in self.last.wanting_diagnoses:
            self._scheduler.spawn(self._share, address, ShareDiagnosis(diagnosis=diagnosis))

    def _share(self, address: str, request: ShareDiagnosis) -> None:
        with contextlib.suppress(PeerError):  # The next one follows soon.
            ask(self._client.transport, address, request, DiagnosisShared, timeout_s=SILENCE_S)

    def metrics(self) -> Iterator[Metric]:
        return alert_metrics(self.last)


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
        self._client = client
        self._scheduler = client.scheduler
        self._inquiry = inquiry
        self._answer_s = answer_s
        self._clock = clock
        self._rules: int | None = None  # the last known number
        self._counting: asyncio.Future[None] | None = None
        self._recount_at_s = float("-inf")

    def status(self, addresses: Collection[str], listed: Container[str]) -> AlertStatus:
        """Ask the messages nodes at `addresses` for the status of the rules.

        If a node that the registry lists as alive (`listed`) answers late, its previous answer is used, but only after
        the fresh ones. If no node evaluates the rules, they are counted in the log, so that the status can warn about
        them.
        """
        answers = self._inquiry.replies(addresses, listed=listed)
        fresh_first = sorted(answers.values(), key=attrgetter("is_stale"))
        reports = [answer.reply for answer in fresh_first]
        evaluating = [report for report in reports if report.is_evaluating]
        if evaluating:
            report = evaluating[0]
            # An evaluator with a problem and no rules may have failed to read them, so its count means nothing.
            if report.rules or not report.problem:
                self._rules = len(report.rules)
                return AlertStatus(
                    rules=self._rules,
                    evaluators=len(evaluating),
                    reports=report.rules,
                    problem=report.problem,
                    heartbeat_error=report.heartbeat_error,
                    store_error=report.store_error,
                    wanting_diagnoses=[address for address, answer in answers.items() if answer.reply.wants_diagnoses],
                )

        # No node can tell the number of rules. Count them in the background, and use the last known number meanwhile.
        is_counting = self._counting is not None and not self._counting.done()
        if self._clock() >= self._recount_at_s and not is_counting:
            self._recount_at_s = self._clock() + RECOUNT_S
            self._counting = self._scheduler.started(self._count)
            if self._rules is None:
                with contextlib.suppress(TimeoutError):
                    self._scheduler.wait(self._counting, self._answer_s)
        problem = next((report.problem for report in reports if report.problem), "")
        return AlertStatus(rules=self._rules or 0, evaluators=len(evaluating), problem=problem)

    def _count(self) -> None:
        with contextlib.suppress(ServiceError):  # the status already says that the log cannot be read
            entries = replicated_objects.read(self._client, RULES, Timing())
            self._rules = sum(entry.rule is not None for entry in entries.values())


def why_unevaluated(status: AlertStatus) -> str:
    """The reason why a cluster is not safe if it has rules that no node evaluates; else ""."""
    if status.evaluators or not status.rules:
        return ""
    rules = "1 alert rule" if status.rules == 1 else f"{status.rules:,} alert rules"
    return _outage_concern(f"no messages node evaluates the {rules}: notifications wait until one does", "the alerts")


def alert_warnings(status: AlertStatus, now_ms: int) -> Iterator[str]:
    """Yield the status warnings about alerts: one sentence for each type of problem, however many rules have it."""
    if not status.rules:
        return
    if reason := why_unevaluated(status):
        yield reason
    if status.problem:
        yield _outage_concern(f"alerts do not work: {status.problem}", "the alerts")
    if status.heartbeat_error:
        text = f"the heartbeat of alerts is not delivered: {status.heartbeat_error}"
        yield Concern(text, "the heartbeat", "Check its URL, and that the hosts reach it.", ConcernOrigin.CUT_OFF)
    if status.store_error:
        text = f"notifications are sent but not stored, so they may be repeated: {status.store_error}"
        yield _outage_concern(text, "the storage of notifications")
    yield from _evaluation_warnings(status.reports)
    yield from _delivery_warnings(status.reports)
    yield from _retention_warnings(status.reports, now_ms)


def _evaluation_warnings(reports: Sequence[RuleReport]) -> Iterator[str]:
    """Warn about rules that are broken, skip values, or lag behind the log."""
    for still_runs, problem in ((False, "cannot be evaluated"), (True, "can be evaluated only in part")):
        broken = [rule for rule in reports if rule.is_broken and rule.still_runs == still_runs]
        if broken:
            yield Concern(f"{_named(broken)} {problem}: {_first_error(broken)}", "broken rules", SEE_THE_RULES)

    skipping = [rule for rule in reports if rule.caveats and rule.caveats.skipped]
    if skipping:
        advice = "threefold alerts show names the columns"
        text = f"{_named(skipping)} may miss what it watches, because some values are not numbers; {advice}"
        yield Concern(text, "the values that rules skip", "Extract the numbers in the rule's query, as with `regexp`.")

    late = [rule for rule in reports if rule.lag_s >= LAG_S and not rule.is_broken]
    if late:
        lag_s = max(rule.lag_s for rule in late)
        unread = max(rule.behind for rule in late)
        verb = "is" if len(late) == 1 else "are up to"
        warning = f"{_named(late)} {verb} {rough_duration(lag_s)} behind the log"
        if unread:
            warning += f", with {unread:,} records to read"
        yield Concern(warning, "the lag of rules", "Narrow or remove the costliest rules.", ConcernOrigin.OUTAGE)


def _delivery_warnings(reports: Sequence[RuleReport]) -> Iterator[str]:
    """Warn about rules whose notifications are being retried, may not arrive, or were given up."""
    retrying = [rule for rule in reports if rule.pending]
    if retrying:
        deliveries = _deliveries(sum(rule.pending for rule in retrying))
        yield _delivery_concern(f"retrying {deliveries} of {_named(retrying)}{_reason(retrying)}")

    # These rules have an error that no other warning mentions.
    blocked = [rule for rule in reports if rule.error and not (rule.is_broken or rule.pending or rule.failed)]
    if blocked:
        yield _delivery_concern(f"{_named(blocked)} may not reach everybody{_reason(blocked)}")

    failed = [rule for rule in reports if rule.failed]
    if failed:
        deliveries = _deliveries(sum(rule.failed for rule in failed))
        yield _delivery_concern(f"gave up on {deliveries} of {_named(failed)}{_reason(failed)}")


def _retention_warnings(reports: Sequence[RuleReport], now_ms: int) -> Iterator[str]:
    """Warn about rules that lost unread records to retention within the last MISSED_MS."""
    missed = [rule for rule in reports if rule.missed_ms and now_ms - rule.missed_ms < MISSED_MS]
    if missed:
        latest_ms = max(rule.missed_ms for rule in missed)
        age = rough_duration(max(now_ms - latest_ms, 0) / 1_000)
        text = f"retention removed records before {_named(missed)} saw them, {age} ago"
        yield Concern(text, "the records that rules have missed", "Raise the limits of retention.")


def _delivery_concern(text: str) -> Concern:
    """A warning about the delivery of notifications, marked as expected on a host that is cut off from the others."""
    return Concern(text, "the deliveries", SEE_THE_RULES, ConcernOrigin.CUT_OFF)


def _outage_concern(text: str, subject: str) -> Concern:
    """A concern about alerts that a host which is down, cut off or full may cause.

    A concern is a warning in the status. Those with the same `subject` count as one problem.
    """
    return Concern(text, subject, SEE_THE_RULES, ConcernOrigin.OUTAGE)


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
    # The values of a row are in the order of _RULE_GAUGES.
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
