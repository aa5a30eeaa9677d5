"""Estimates how often a rule would have fired in the last day, from the number of its matches in each step of time."""

import math
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from itertools import pairwise

from common import ids
from common.protocol.alert_rules import Rule, RuleKind
from common.protocol.messages import PAGE_MESSAGES, Count, Counted
from common.telemetry.metrics import Timing
from facade.api.alerts.schema import AlertPreview
from facade.api.alerts.validation import DAY_MS
from facade.client.client import Client
from facade.client.scans import DividedScan

PREVIEW_S = 10.0  # after this time, the range ends where the scan is
MOST_COUNTS = 300_000  # the same for the number of counts in memory, one for each group and step


def preview(client: Client, rule: Rule, timing: Timing, must_end: Callable[[], bool]) -> AlertPreview:
    """Count the matches of the last day, and apply the rule's condition to each group; raises ServiceError."""
    step_ms, to_ms, ends_s = _step_ms(rule), ids.now_ms() + 1, time.monotonic() + PREVIEW_S
    from_ms = (to_ms - DAY_MS) // step_ms * step_ms
    request = Count(
        step_ms=step_ms,
        after=ids.last_id(from_ms - rule.absent_ms - 1),
        before=ids.first_id(to_ms),
        search=rule.search,
        group=rule.by,
        top=PAGE_MESSAGES,
        topics=rule.topics,
    )
    groups: dict[str, Counter[int]] = defaultdict(Counter)  # the matches by key and by the start of their step
    matches, is_partial = 0, False
    with DividedScan(client, request, Counted, timing) as replies:
        for reply in replies:
            for index, step in enumerate(client.scheduler.paced(reply.steps)):
                matches += step.messages if step.begin_ms >= from_ms else 0
                for key, count in reply.summaries[index].values if rule.by else [("", step.messages)]:
                    groups[key][step.begin_ms] += count
            is_partial |= any(summary.has_more or summary.is_approximate for summary in reply.summaries)
            is_over = time.monotonic() > ends_s or sum(map(len, groups.values())) > MOST_COUNTS or must_end()
            if reply.next and is_over:
                to_ms, is_partial = max(from_ms, ids.time_ms(reply.next)), True
                break
    fired = sum(
        _firings(rule, counts, from_ms, to_ms) for counts in client.scheduler.paced(groups.values() or [Counter()])
    )
    is_exact = not groups or (rule.kind is RuleKind.ABOVE and not rule.cooldown_ms)
    return AlertPreview(fired, matches, ids.text_of_ms(from_ms), ids.text_of_ms(to_ms), is_partial or not is_exact)


def _step_ms(rule: Rule) -> int:
    """The window of a threshold; else a tenth of the absence or cooldown, in whole seconds and at most a minute."""
    least_s = 1 if rule.absent_ms else 5  # most rules have no cooldown, and a day has too many seconds
    return rule.window_ms or 1_000 * min(max((rule.absent_ms or rule.cooldown_ms) // 10_000, least_s), 60)


def _firings(rule: Rule, counts: Counter[int], from_ms: int, to_ms: int) -> int:
    """How often one group fires between two times."""
    times_ms = sorted(counts)
    if rule.above is not None:
        times_ms = [begin_ms for begin_ms in times_ms if counts[begin_ms] > rule.above]
    elif rule.absent_ms:  # a group is known only from its first match on
        start = [] if rule.by and counts else [from_ms - rule.absent_ms]
        gaps = pairwise([*start, *times_ms, to_ms])
        times_ms = [
            last + rule.absent_ms for last, following in gaps if following > max(last + rule.absent_ms, from_ms)
        ]
    fired, sent_ms = 0, -math.inf
    for time_ms in times_ms:
        if time_ms > sent_ms:  # else a notification that waits for the end of a cooldown includes it
            sent_ms = max(time_ms, sent_ms + rule.cooldown_ms)
            fired += sent_ms < to_ms
    return fired
