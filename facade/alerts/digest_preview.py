"""Previews a digest rule, by computing the daily report of changes that it would send now."""

from collections.abc import Callable

from msgspec import UNSET

from common import ids
from common.alerts import daily_digest_rows
from common.alerts.rules import Rule
from common.analysis.changes.baseline_periods import DAY_MS
from common.analysis.changes.find_changes import ChangeQuestion
from common.telemetry.metrics import Timing
from common.text import times
from facade.alerts.schema import AlertFiring, AlertPreview
from facade.analysis.changes_handler import changes_of
from facade.client.client import Client


def preview(client: Client, rule: Rule, timing: Timing, must_end: Callable[[], bool]) -> AlertPreview:
    """Compute the digest of the last 24 hours, and return it as a preview with one "firing" for each row.

    `client` must be limited to the rule's topics.
    """
    now_ms = ids.now_ms()
    question = ChangeQuestion(now_ms - DAY_MS, now_ms, now_ms, rule.search, times.zone_of(rule.tz))
    report = changes_of(client, question, timing, must_end)
    firings = [
        AlertFiring(
            since=row.began,
            until=row.began,
            group={},
            worst={},
            values={"finding": row.finding, "service": row.service, "title": row.title, "summary": row.summary},
        )
        for row in daily_digest_rows.chosen_rows(report)
    ]
    return AlertPreview(
        notifications=1 if daily_digest_rows.is_worth_sending(report) else 0,
        matches=report.messages,
        since=ids.text_of_ms(question.since_ms),
        until=ids.text_of_ms(now_ms),
        is_approximate=report.approximate,
        firings=firings,
        warning=" ".join(report.notes) or UNSET,
    )
