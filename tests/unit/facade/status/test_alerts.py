"""Tests of facade.alerts.cluster_status_section: the warnings and metrics about alert rules."""

from unittest.mock import Mock

import msgspec
import pytest

from common import ids
from common.alerts.evaluator_protocol import AlertReport, InspectAlerts, RuleReport
from common.alerts.rule_encoding import RULES
from common.alerts.rules import TOPIC, Rule, RuleEntry
from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Arrived, LookupResult, ReadSince
from common.protocol.search import NO_SEARCH
from facade.alerts.cluster_status_section import (
    LAG_S,
    MISSED_MS,
    RECOUNT_S,
    AlertInquiry,
    AlertStatus,
    alert_metrics,
    alert_warnings,
    why_unevaluated,
)
from facade.status.metrics import FacadeMetrics
from facade.status.process_polling import TimedReply
from tests.support.facades.status_cluster import MESSAGES, NODES, MemoryCluster, replica_report
from tests.support.servers import metric_values
from tests.support.waiting import eventually

NOW_MS = 10 * MISSED_MS


class AlertingCluster(MemoryCluster):
    """A cluster in memory that stores the `rules`, and whose messages node answers with `alerts`."""

    def __init__(self):
        self.alerts = AlertReport(node=MESSAGES, is_evaluating=True, rules=(RuleReport(name="a"),))
        self.rules = {"a": Rule(name="a", query="", search=NO_SEARCH, notify=("ops",)), "removed": None}
        self.asked = []
        super().__init__()
        self.reports |= dict.fromkeys(NODES, replica_report(has_alerts=True))

    def _process(self, address):
        other = super()._process(address)

        async def answer(request):
            if isinstance(request, InspectAlerts | ReadSince):
                self.asked.append(type(request))
                return self.alerts if isinstance(request, InspectAlerts) else self._page(address)
            if getattr(request, "name", "") == "logging-service":
                return LookupResult(name=request.name, values=NODES)
            return await other(request)

        return answer

    def _page(self, address):
        stored = (RuleEntry(name=name, version=ids.new_id(), rule=rule) for name, rule in self.rules.items())
        messages = tuple(Message(entry.version, RULES.encode(entry), topic=TOPIC) for entry in stored)
        return Arrived(entries=messages, positions=(), next="", more=False, node=address)

    def metrics(self):
        """The series about alerts after a collection."""
        self.collector.status(max_age_s=-1)
        values = metric_values(FacadeMetrics(self.collector).text().decode())
        return {name.removeprefix("threefold_alert_"): value for name, value in values.items() if "_alert_" in name}


@pytest.fixture
def cluster():
    """A cluster whose one rule is well."""
    return AlertingCluster()


def test_a_cluster_without_rules_is_not_asked_about_them(cluster):
    """Its status costs no further request, and it has no further metric."""
    cluster.reports |= dict.fromkeys(NODES, replica_report())
    cluster.transport.kill(MESSAGES)

    assert [] == cluster.collector.collect().warnings
    assert {} == cluster.metrics()
    assert [] == cluster.asked


def test_trouble_with_a_rule_is_a_warning_and_a_metric_in_a_safe_cluster(cluster):
    """The evaluator's report is all that is needed: the log is not read."""
    assert [] == cluster.collector.collect().warnings
    troubled = RuleReport(name="a", lag_s=300, pending=2, failed=1, missed_ms=900_000, error="ops answered 500")
    cluster.alerts = AlertReport(node=MESSAGES, is_evaluating=True, rules=(troubled,))
    status = cluster.collector.collect()

    assert status.safe is True
    assert 4 == len(status.warnings)
    assert {InspectAlerts} == set(cluster.asked)
    assert {
        "rules": 1,
        "evaluators": 1,
        'firing_groups{rule="a"}': 0,
        'lag_seconds{rule="a"}': 300,
        'broken{rule="a"}': 0,
        'deliveries_pending{rule="a"}': 2,
        'deliveries_failed{rule="a"}': 1,
        'missed_time_seconds{rule="a"}': 900,
    } == cluster.metrics()


def test_rules_without_an_evaluator_are_not_safe_until_they_are_removed(cluster):
    """Also at a facade that has never seen an evaluator. The stored rules are counted only now and then."""
    cluster.transport.kill(MESSAGES)
    status = cluster.collector.collect()

    assert status.safe is False
    assert [status.reason] == status.warnings
    assert status.reason.startswith("no messages node evaluates")
    assert {"rules": 1, "evaluators": 0} == cluster.metrics()
    assert [ReadSince, ReadSince] == cluster.asked  # The first read of a topic asks twice.
    cluster.rules["a"] = None
    cluster.now_s += RECOUNT_S
    eventually(lambda: cluster.collector.collect().safe)
    assert {} == cluster.metrics()


def test_an_evaluator_that_cannot_read_the_rules_is_a_warning(cluster):
    """Its empty list is not taken for a cluster without rules."""
    cluster.alerts = AlertReport(node=MESSAGES, is_evaluating=True, problem="the log cannot be read")

    assert ["alerts do not work: the log cannot be read"] == cluster.collector.collect().warnings
    assert {"rules": 1, "evaluators": 0} == cluster.metrics()


@pytest.mark.parametrize("error", ["heartbeat_error", "store_error"])
def test_a_failing_heartbeat_or_commit_is_a_warning(cluster, error):
    """The evaluator still counts as working."""
    cluster.alerts = AlertReport(node=MESSAGES, is_evaluating=True, rules=cluster.alerts.rules, **{error: "404"})

    assert [True] == [warning.endswith(": 404") for warning in cluster.collector.collect().warnings]
    assert 1 == cluster.metrics()["evaluators"]


@pytest.mark.parametrize(
    ("trouble", "expected"),
    [
        ({"lag_s": LAG_S - 1, "firing": 3, "missed_ms": NOW_MS - MISSED_MS}, None),
        ({"lag_s": 600, "behind": 1_200}, "10 minutes behind the log, with 1,200 records"),
        ({"error": "too costly", "is_broken": True, "lag_s": 600}, "cannot be evaluated: too costly"),
        ({"error": "too many", "is_broken": True, "still_runs": True}, "can be evaluated only in part: too many"),
        ({"error": "no [notify.ops]"}, "reach everybody: no [notify.ops]"),
        ({"pending": 1, "error": "ops answered 500"}, ": ops answered 500"),
        ({"failed": 1}, "gave up"),
        ({"failed": 1, "error": "ops: channel_not_found"}, ": ops: channel_not_found"),
        ({"missed_ms": NOW_MS - 7_200_000}, "saw them, 2 hours ago"),
    ],
)
@pytest.mark.parametrize(("count", "names"), [(1, "the alert r0"), (100, "the alerts r0, r1, r2, r3, r4 and 95 more")])
def test_each_kind_of_trouble_is_one_warning(trouble, expected, count, names):
    """It names the first rules that have it. A rule that fires, or lags briefly, is no trouble."""
    reports = [RuleReport(name="well"), *(RuleReport(name=f"r{number}", **trouble) for number in range(count))]
    warnings = [*alert_warnings(AlertStatus(len(reports), 1, reports), NOW_MS)]

    assert [True] * bool(expected) == [expected in text and names in text for text in warnings]


def warning_about(*reports):
    (warning,) = alert_warnings(AlertStatus(rules=len(reports), evaluators=1, reports=reports), NOW_MS)
    return warning


def test_a_warning_about_several_rules_has_the_worst_lag_and_the_latest_loss():
    late = warning_about(RuleReport(name="a", lag_s=LAG_S, behind=9), RuleReport(name="b", lag_s=100.0, behind=2))
    assert "a and b are up to 100 seconds behind the log, with 9 records" in late
    missed = warning_about(
        RuleReport(name="a", missed_ms=NOW_MS - 50_000), RuleReport(name="b", missed_ms=NOW_MS - 7_000)
    )
    assert "7 seconds ago" in missed


@pytest.mark.parametrize("state", ["pending", "failed"])
def test_deliveries_are_added_up_and_a_differing_error_names_its_rule(state):
    warning = warning_about(
        RuleReport(name="a", error="down", **{state: 2}), RuleReport(name="b", error="refused", **{state: 3})
    )
    assert "5 deliveries" in warning
    assert warning.endswith("down (a)")


def test_a_broken_rule_is_not_also_called_late_or_blocked():
    assert "cannot be evaluated" in warning_about(RuleReport(name="a", is_broken=True, error="why", lag_s=LAG_S))


def test_each_gauge_of_a_rule_has_its_own_figure():
    rule = RuleReport(name="a", firing=2, lag_s=3.0, pending=4, failed=5, missed_ms=6_000)
    metrics = alert_metrics(AlertStatus(rules=7, evaluators=1, reports=[rule], problem="it cannot read"))
    assert {
        "rules": 7,
        "evaluators": 0,
        "firing_groups": 2,
        "lag_seconds": 3,
        "broken": 0,
        "deliveries_pending": 4,
        "deliveries_failed": 5,
        "missed_time_seconds": 6,
    } == {metric.name.removeprefix("threefold_alert_"): metric.samples[0].value for metric in metrics}


def test_a_fresh_report_of_an_evaluator_goes_before_a_stale_one():
    def answer(rule, *, is_stale):
        return TimedReply(
            AlertReport(node=MESSAGES, is_evaluating=True, rules=(RuleReport(name=rule),)), 0.0, 0, is_stale
        )

    inquiry = Mock(**{"replies.return_value": {"a": answer("old", is_stale=True), "b": answer("new", is_stale=False)}})
    status = AlertInquiry(Mock(), inquiry, answer_s=0.0, clock=lambda: 0.0).status("ab", "ab")
    assert ["new"] == [rule.name for rule in status.reports]
    assert 2 == status.evaluators


def test_a_rule_that_skips_values_is_a_warning():
    def warnings(**caveats):
        rule = msgspec.convert({"name": "a", "caveats": caveats}, RuleReport)
        return list(alert_warnings(AlertStatus(rules=1, evaluators=1, reports=[rule]), NOW_MS))

    assert len(warnings(skipped={"took": 1})) == 1
    assert warnings() == []


def test_the_rules_are_not_forgotten_while_no_logging_node_answers(cluster):
    cluster.collector.collect()
    for node in NODES:
        cluster.transport.kill(node)
    cluster.collector.collect()

    assert cluster.metrics()["rules"] == 1


def test_a_node_that_does_not_evaluate_is_no_evaluator_but_may_tell_why(cluster):
    cluster.alerts = AlertReport(node=MESSAGES, is_evaluating=False, problem="it lost its lease")
    status = cluster.collector.collect()
    assert not status.safe
    assert "alerts do not work: it lost its lease" in status.warnings


def test_an_evaluator_without_rules_and_without_a_problem_is_believed(cluster):
    cluster.alerts = AlertReport(node=MESSAGES, is_evaluating=True)
    assert cluster.metrics() == {}
    assert ReadSince not in cluster.asked


def test_an_evaluator_with_a_problem_still_reports_its_rules(cluster):
    cluster.alerts = AlertReport(node=MESSAGES, is_evaluating=True, rules=cluster.alerts.rules, problem="it is slow")
    assert cluster.collector.collect().warnings == ["alerts do not work: it is slow"]
    assert cluster.alert_part.last.reports == cluster.alerts.rules


def test_the_warnings_about_rules_end_when_the_nodes_have_no_rules_any_more(cluster):
    cluster.transport.kill(MESSAGES)
    assert not cluster.collector.collect().safe
    cluster.reports |= dict.fromkeys(NODES, replica_report())
    cluster.collector.collect()
    assert cluster.collector.collect().safe
    assert cluster.alert_part.last == AlertStatus()


def test_one_node_that_knows_of_rules_suffices(cluster):
    cluster.reports[NODES[0]] = replica_report()
    assert cluster.metrics()["rules"] == 1


def test_a_slow_count_of_the_rules_is_waited_for_once_and_not_started_twice():
    scheduler = Mock(**{"wait.side_effect": TimeoutError, "started.return_value.done.return_value": False})
    now_s = 0.0
    inquiry = AlertInquiry(
        Mock(scheduler=scheduler), Mock(replies=lambda *_, **__: {}), answer_s=0.2, clock=lambda: now_s
    )
    assert inquiry.status((), ()) == AlertStatus()
    now_s += RECOUNT_S
    inquiry.status((), ())
    scheduler.started.assert_called_once()
    scheduler.wait.assert_called_once_with(scheduler.started.return_value, 0.2)


def test_warnings_have_the_right_numbers_at_their_edges():
    assert "1,200 alert rules" in why_unevaluated(AlertStatus(rules=1_200))
    assert ", 0 seconds ago" in warning_about(RuleReport(name="a", missed_ms=NOW_MS + 9_000))
    assert warning_about(RuleReport(name="a", lag_s=LAG_S)).endswith("is 60 seconds behind the log")
    assert "1 delivery of" in warning_about(RuleReport(name="a", pending=1))


def test_the_error_of_a_broken_rule_is_not_blamed_on_its_destination():
    rule = RuleReport(name="a", is_broken=True, error="too costly", pending=1)
    _broken, retrying = alert_warnings(AlertStatus(rules=1, evaluators=1, reports=[rule]), NOW_MS)
    assert "too costly" not in retrying


def test_a_late_evaluator_that_is_listed_still_counts(cluster):
    cluster.collector.collect()
    cluster.transport.hang(MESSAGES)
    assert cluster.collector.collect().safe


def test_known_rules_are_counted_again_in_the_background_only_now_and_then_and_a_failure_changes_nothing(monkeypatch):
    monkeypatch.setattr(
        "facade.alerts.cluster_status_section.replicated_objects.read",
        Mock(side_effect=UnavailableError("logging-service", "")),
    )
    clock, scheduler, asking = Mock(return_value=0.0), Mock(), Mock()
    inquiry = AlertInquiry(Mock(scheduler=scheduler), asking, answer_s=0.2, clock=clock)

    def status(*reports):
        asking.replies.return_value = {number: TimedReply(report, 0.0, 0) for number, report in enumerate(reports)}
        return inquiry.status((), ())

    status(AlertReport(node="a", is_evaluating=True, rules=(RuleReport(name="a"),)))
    for clock.return_value in (0.0, RECOUNT_S - 1, RECOUNT_S):
        status()
    assert scheduler.started.call_count == 2
    scheduler.wait.assert_not_called()
    (count,) = scheduler.started.call_args.args
    count()
    idle = AlertReport(node="a", is_evaluating=False)
    assert status(idle, msgspec.structs.replace(idle, problem="why")) == AlertStatus(rules=1, problem="why")


def test_a_problem_of_alerts_is_no_warning_without_rules():
    assert list(alert_warnings(AlertStatus(problem="why"), NOW_MS)) == []


def test_a_rule_without_an_error_does_not_hide_that_of_another():
    assert warning_about(RuleReport(name="a", failed=1), RuleReport(name="b", failed=1, error="down")).endswith(
        ": down"
    )
