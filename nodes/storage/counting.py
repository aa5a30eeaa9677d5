"""Answers counts. Unfiltered counts of whole hours come from the table `hours`; everything else is a scan."""

from collections import Counter
from collections.abc import Callable

from common import ids
from common.protocol.messages import COUNTED_VALUES, PAGE_MESSAGES, Count, Counted, StepCount
from common.protocol.summaries import SentSummary
from nodes.storage.log import Log
from nodes.storage.values import ABOVE_ALL, HOUR_MS

_HOURS = "SELECT hour, messages FROM hours WHERE hour >= ? AND hour <= ? AND messages > 0 ORDER BY hour"


def count(log: Log, request: Count, is_late: Callable[[], bool]) -> Counted:
    """The steps that have messages, as far as they are counted in time; the service fills in `node`."""
    if request.needs_scan:
        from nodes.storage.scan import counts  # noqa: PLC0415 (imports pyarrow)

        summaries, cursor = counts.scan(log, request, is_late)
    else:
        totals, cursor = _precomputed(log, request)
        summaries = {begin_ms: SentSummary(messages) for begin_ms, messages in totals.items() if messages}
    steps = (StepCount(begin_ms, step.messages, step.values[:COUNTED_VALUES]) for begin_ms, step in summaries.items())
    return Counted(steps=tuple(steps), summaries=tuple(summaries.values()), next=cursor, node="")


def _precomputed(log: Log, request: Count) -> tuple[Counter[int], str | None]:
    """The messages by the start of their step, and a cursor. Only an hour with a bound inside it has to be counted."""
    after, before, totals = request.after, request.before or ABOVE_ALL, Counter[int]()
    first_hour = ids.time_ms(after) // HOUR_MS if after else 0
    last_hour = (ids.time_ms(before) if request.before else ids.HIGHEST_MS) // HOUR_MS
    for hour, messages in log.sql.execute(_HOURS, (first_hour, last_hour)):
        begin_ms = hour * HOUR_MS // request.step_ms * request.step_ms
        if begin_ms not in totals and len(totals) == PAGE_MESSAGES:
            return totals, ids.last_id(begin_ms - 1)
        if hour in (first_hour, last_hour):
            start, end = ids.previous(ids.first_id(hour * HOUR_MS)), ids.first_id((hour + 1) * HOUR_MS)
            windows = log.windows(max(after, start), min(before, end))
            totals[begin_ms] += sum(len(batch) for window in windows for batch in window.batches)
        else:
            totals[begin_ms] += messages
    return totals, None
