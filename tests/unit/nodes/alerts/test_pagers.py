"""The requests that Alertmanager and PagerDuty get."""

import json
from datetime import datetime

import pytest
from msgspec.structs import replace

from common.alerts.destinations.kinds import alertmanager, pagerduty
from common.alerts.destinations.notification_content import Envelope, combined
from common.alerts.notifications import LabelSet, Occasion
from tests.support.notifications import NOW_MS, content_of, silent_hosts


def post(service, *contents, url="http://pager.example"):
    return service.post(Envelope(contents, url, "token", None, "http://logs.example", NOW_MS))


def body(service, *contents):
    return json.loads(post(service, *contents).body)


def backdated_s(*contents):
    starts = (datetime.fromisoformat(alert["startsAt"]) for alert in body(alertmanager, *contents))
    return [NOW_MS / 1_000 - start.timestamp() for start in starts]


def test_no_log_line_can_change_the_labels_of_a_rule():
    by = "severity", "team", "alertname", "threefold_kind", "k8s.pod", "empty"
    group = "info", "nobody", "other", "fake", "web-1", None
    content = content_of(by=by, group=group, severity="critical", labels=(("team", "payments"),))
    (alert,) = body(alertmanager, content)

    for labels in (alert["labels"], body(pagerduty, content)["payload"]["custom_details"]["labels"]):
        assert "critical" == labels["severity"]
        assert "payments" == labels["team"]
        assert "other" == labels["by_alertname"]
        assert "fake" == labels["by_threefold_kind"]
        assert "web-1" == labels["k8s_pod"]
        assert "empty" not in labels


def test_an_open_alert_keeps_the_labels_with_which_it_began():
    (content,) = silent_hosts(1, severity="info", runbook="https://wiki.example/r")
    (alert,) = body(alertmanager, content._replace(label_sets=[LabelSet("critical", (("team", "a"),))]))

    assert "critical" == alert["labels"]["severity"]
    assert "a" == alert["labels"]["team"]
    assert "https://wiki.example/r" == alert["annotations"]["runbook_url"]


@pytest.mark.parametrize(("waited_s", "expected_s"), [(5, 0), (6, 60), (300, 300)])
def test_a_firing_that_has_waited_is_dated_back_by_at_least_a_minute(waited_s, expected_s):
    assert [expected_s] == backdated_s(silent_hosts(1)[0]._replace(waited_ms=1_000 * waited_s))


def test_one_delayed_firing_dates_back_its_whole_batch_but_a_match_is_never_dated_back():
    late, prompt = silent_hosts(2)

    assert [0, 0] == backdated_s(prompt, late)
    assert [60, 90] == backdated_s(prompt, late._replace(waited_ms=90_000))
    assert [0] == backdated_s(content_of("a")._replace(waited_ms=300_000))


@pytest.mark.parametrize("path", ["", "/", "/api/v2/alerts", "/api/v2/alerts/"])
def test_the_url_of_alertmanager_may_have_its_path_or_not(path):
    assert (
        "http://pager.example/api/v2/alerts" == post(alertmanager, content_of(), url=f"http://pager.example{path}").url
    )


def test_pagerduty_gets_the_severity_of_the_rule_or_else_error():
    assert "info" == body(pagerduty, content_of(severity="info"))["payload"]["severity"]
    assert "error" == body(pagerduty, content_of())["payload"]["severity"]


def test_a_past_burst_is_an_incident_apart_from_the_alert_of_its_group():
    (firing,) = silent_hosts(1)
    past = firing._replace(notification=replace(firing.notification, is_over=True))

    assert body(pagerduty, firing)["dedup_key"] != body(pagerduty, past)["dedup_key"]


def test_only_matches_share_an_event_of_pagerduty():
    assert 2 == pagerduty.fitting([content_of(), content_of(), *silent_hosts(1), content_of()])
    assert 1 == pagerduty.fitting(silent_hosts(2))


def test_a_summary_fires_if_any_part_does_and_covers_all_of_them():
    (end,), (_, firing) = silent_hosts(1, Occasion.RESOLVED), silent_hosts(2)
    later = replace(firing.notification, count=6, from_ms=NOW_MS, to_ms=NOW_MS + 5)
    summary = combined([end, firing._replace(notification=later)]).notification

    assert Occasion.FIRING is summary.occasion
    assert () == summary.group
    assert end.notification.count + 6 == summary.count
    assert end.notification.from_ms == summary.from_ms
    assert NOW_MS + 5 == summary.to_ms


def test_the_first_part_that_fires_gives_a_summary_its_rule():
    (firing,) = silent_hosts(1)
    of_other_rule = firing._replace(notification=replace(firing.notification, rule="other"))

    assert combined([of_other_rule, firing]).notification.rule == "other"


def test_a_test_of_a_rule_with_states_opens_no_alert_of_a_group():
    firing, test = (content_of(absent_ms=60_000, occasion=occasion) for occasion in (Occasion.FIRING, Occasion.TEST))

    assert body(pagerduty, firing)["dedup_key"] != body(pagerduty, test)["dedup_key"]
    assert "threefold_id" in body(alertmanager, test)[0]["labels"]


def test_the_end_of_an_event_shares_no_request_of_pagerduty():
    assert 1 == pagerduty.fitting([content_of(), content_of(occasion=Occasion.RESOLVED), content_of()])


def test_a_part_without_a_range_does_not_stretch_that_of_its_summary():
    first, second = silent_hosts(2, Occasion.RESOLVED)
    summary = combined([first._replace(notification=replace(first.notification, from_ms=0, to_ms=0)), second])

    assert second.notification.from_ms == summary.notification.from_ms
    assert summary.has_ended
