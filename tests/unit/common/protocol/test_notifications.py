"""Tests of common.alerts.notifications."""

from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import RuleKind


def test_a_notification_forgets_both_the_text_and_the_id_of_an_erased_message():
    notification = Notification(
        id="n",
        rule="errors",
        kind=RuleKind.COMPUTED,
        occasion=Occasion.FIRING,
        made_ms=1,
        values=(("count", 2), ("first", "secret"), ("last", "public")),
        text_sources=(("first", "erased"), ("last", "kept")),
    ).without_texts({"erased"})

    assert {"count": 2, "last": "public"} == dict(notification.values)
    assert {"last": "kept"} == dict(notification.text_sources)
