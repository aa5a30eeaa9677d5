"""The manual's rules tell a webhook of the stack's incidents, whichever way the lines came."""

import pytest

from tests.stack.machine import HOST, NEEDS
from tests.stack.scenes import ERRORS, REFUSED_ORDERS, SCENES, backup_succeeds
from tests.stack.ways import LINE_WAYS, WAYS

pytestmark = pytest.mark.needs(*NEEDS)
each_way = pytest.mark.parametrize("way", WAYS)


def matches(notifications):
    return sum(notification["count"] for notification in notifications)


def ends_with(occasion):
    return lambda notifications: notifications and notifications[-1]["occasion"] == occasion


@each_way
def test_each_error_of_a_service_is_reported(stack, way):
    expected = [incident.text for incident in ERRORS if incident.service == "billing"]
    notifications = stack.wait_for(f"payments.{way}", lambda received: matches(received) >= len(expected))

    shown = "\n".join(line["msg"] for notification in notifications for line in notification["lines"])
    assert len(expected) == matches(notifications)
    assert expected == [text for text in expected if text in shown]


@each_way
def test_many_failed_requests_name_their_host(stack, way):
    notification = stack.wait_for(f"many-5xx.{way}")[0]
    assert [HOST] == list(notification["group"].values())
    assert notification["count"] > 100


@each_way
def test_the_slow_endpoint_is_named(stack, way):
    [notification] = stack.wait_for(f"slow.{way}")
    assert {"path": "/api/report"} == notification["group"]
    assert notification["values"]["p99"] >= 600


@each_way
def test_the_customer_with_failing_requests_is_named(stack, way):
    [notification] = stack.wait_for(f"error-rate.{way}")
    assert {"customer": "acme"} == notification["group"]
    assert 100 < notification["values"]["bad"] <= REFUSED_ORDERS


@each_way
def test_new_kinds_of_errors_are_reported_for_each_service(stack, way):
    def services(notifications):
        return {notification["group"]["@service"] for notification in notifications}

    expected = {incident.service for incident in ERRORS}
    assert expected == services(stack.wait_for(f"new-errors.{way}", lambda received: services(received) >= expected))


@pytest.mark.parametrize("way", LINE_WAYS)
@pytest.mark.parametrize("scene", [scene.name for scene in SCENES if set(scene.incidents) & set(ERRORS)])
def test_a_crash_is_reported_even_if_its_lines_stay_single(stack, scene, way):
    errors = stack.texts(f"way={way} scene={scene} level>=error")
    assert errors
    stack.wait_for("scenes", lambda received: matches(received) == len(errors), way=way, scene=scene)


def test_a_job_that_stops_fires_and_its_next_run_resolves(stack):
    for way in WAYS:
        stack.wait_for(f"jobs.{way}", ends_with("firing"), job="backup")
    rules = [f"{rule}.{way}" for rule in ("backup", "jobs") for way in WAYS]
    earlier = {rule: len(stack.wait_for(rule, ends_with("firing"))) for rule in rules}

    stack.play(backup_succeeds)

    for rule, count in earlier.items():
        notifications = stack.wait_for(rule, lambda received, count=count: len(received) > count)
        assert "resolved" == notifications[count]["occasion"], rule
