"""Tests of common.protocol.notifications."""

from common.protocol.alert_rules import RuleKind
from common.protocol.notifications import Notification, Occasion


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
