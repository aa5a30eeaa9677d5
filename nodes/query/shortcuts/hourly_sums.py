"""Answers a count without a filter from the journal's stored totals for each hour, if its steps are whole hours."""

from collections import Counter

from common import ids
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.query.grouping.time_buckets import step_at
from common.query.protocol.partial_count_encoding import SentSummary
from common.query.protocol.summary_requests import Count, Counted, ScanRequest, StepCount
from nodes.query.scan.skip_scan_hook import reply_without_scan
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS


@shortcut_for(reply_without_scan)
def _count_whole_hours(snapshot: Snapshot, request: ScanRequest) -> Counted | None:
    """Build the reply to a Count from the hourly totals, or return None if the request needs a scan."""
    if not isinstance(request, Count) or request.needs_scan:
        return None
    after = request.after
    before = request.before or ABOVE_ALL
    first_ms = ids.time_ms(after) if after else 0
    last_ms = ids.time_ms(before) if request.before else ids.HIGHEST_MS
    first_hour = first_ms // HOUR_MS
    last_hour = last_ms // HOUR_MS
    by_step = Counter[int]()
    cursor = None
    for hour, messages in snapshot.hourly_counts(first_hour, last_hour):
        begin_ms, _ = step_at(hour * HOUR_MS, request.step_ms)
        if begin_ms not in by_step and len(by_step) == PAGE_MESSAGES:
            cursor = ids.last_id(begin_ms - 1)  # The reply is full, so the next one begins with this step.
            break
        if hour in (first_hour, last_hour):
            # The range may cover only a part of this hour, so its messages are counted. All bounds are exclusive.
            id_before_hour = ids.previous(ids.first_id(hour * HOUR_MS))
            id_after_hour = ids.first_id((hour + 1) * HOUR_MS)
            by_step[begin_ms] += snapshot.count_between(max(after, id_before_hour), min(before, id_after_hour))
        else:
            by_step[begin_ms] += messages
    steps = tuple(StepCount(begin_ms, messages) for begin_ms, messages in by_step.items() if messages)
    return Counted(steps=steps, summaries=tuple(SentSummary(step.messages) for step in steps), next=cursor, node="")
