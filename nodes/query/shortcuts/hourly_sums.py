"""Answers a count without a filter from the journal's stored totals for each hour, if its steps are whole hours.

Those totals count each part of a long entry, so they answer only for hours without any. Only the indexes and the
unsealed messages can tell that. The result is remembered under the hour's checksum, which changes with its messages.
"""

import time
from collections import Counter, deque

from common import ids
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.query.grouping.time_buckets import step_at
from common.query.protocol.partial_count_encoding import SentSummary
from common.query.protocol.summary_requests import Count, Counted, ScanRequest, StepCount
from nodes.query.scan.skip_scan_hook import reply_without_scan
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS, just_above, last_id_of

CHECK_S = 0.1  # If looking for parts takes longer, a scan answers. The next request continues the check.
MOST_HOURS = 50_000  # limit on the remembered totals; six years

_Total = tuple[int, int, int]  # an hour since 1970, the number of its messages, and their checksum

_without_parts = set[_Total]()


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
    totals = snapshot.hourly_counts(first_hour, last_hour)
    if not _lack_parts(snapshot, totals):
        return None
    by_step = Counter[int]()
    cursor = None
    for hour, messages, _ in totals:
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


def _lack_parts(snapshot: Snapshot, totals: list[_Total]) -> bool:
    """Check within CHECK_S that none of these hours has a part of a long entry. `totals` must be in time order."""
    unchecked = deque(total for total in totals if total not in _without_parts)
    if not unchecked:
        return True
    from nodes.storage.search_index_exports import PartIndex, PartTests  # noqa: PLC0415 (imports pyarrow)

    if len(_without_parts) > MOST_HOURS:
        _without_parts.clear()
    ends_s = time.monotonic() + CHECK_S
    after = ids.previous(ids.first_id(unchecked[0][0] * HOUR_MS))
    before = just_above(last_id_of(unchecked[-1][0]))
    tests = PartTests(may_match=PartIndex.may_have_long_entries)
    for portion in snapshot.portions(after, before, reads_texts=False, reads_all=True, shortcuts=tests):
        if any(batch.has_parts() for batch in portion.batches):
            return False
        while unchecked and (portion.end is None or last_id_of(unchecked[0][0]) <= portion.end):
            _without_parts.add(unchecked.popleft())
        if time.monotonic() > ends_s:
            break
    return not unchecked
