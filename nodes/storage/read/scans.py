"""Answers searches, counts and surveys. All are scans, but unfiltered counts of whole hours, which are precomputed."""

from collections import Counter

from common import ids
from common.protocol.messages import COUNTED_VALUES, PAGE_MESSAGES, Count, Counted, Read, StepCount, Survey, Surveyed
from common.protocol.summaries import SentSummary
from nodes.storage.log import totals
from nodes.storage.log.snapshot import Log
from nodes.storage.read.limits import ScanLimits
from nodes.storage.values import ABOVE_ALL, HOUR_MS, Matches


def search(log: Log, request: Read, limits: ScanLimits) -> Matches:
    """The first messages that match a search."""
    from nodes.storage.read import pages  # noqa: PLC0415 (imports pyarrow)

    return pages.scan(log, request, limits)


def survey(log: Log, request: Survey, limits: ScanLimits) -> Surveyed:
    """The fields of the newest messages that match a search."""
    from nodes.storage.read import fields  # noqa: PLC0415 (imports pyarrow)

    return fields.scan(log, request, limits)


def count(log: Log, request: Count, limits: ScanLimits) -> Counted:
    """The steps that have messages, as far as they are counted in time; the service fills in `node`."""
    if request.needs_scan:
        from nodes.storage.read import counts  # noqa: PLC0415 (imports pyarrow)

        summaries, cursor = counts.scan(log, request, limits)
    else:
        by_step, cursor = _precomputed(log, request)
        summaries = {begin_ms: SentSummary(messages) for begin_ms, messages in by_step.items() if messages}
    steps = (StepCount(begin_ms, step.messages, step.values[:COUNTED_VALUES]) for begin_ms, step in summaries.items())
    return Counted(steps=tuple(steps), summaries=tuple(summaries.values()), next=cursor, node="")


def _precomputed(log: Log, request: Count) -> tuple[Counter[int], str | None]:
    """The messages by the start of their step, and a cursor. Only an hour with a bound inside it has to be counted."""
    after, before, by_step = request.after, request.before or ABOVE_ALL, Counter[int]()
    first_hour = ids.time_ms(after) // HOUR_MS if after else 0
    last_hour = (ids.time_ms(before) if request.before else ids.HIGHEST_MS) // HOUR_MS
    for hour, messages, _ in totals.hours(log, first_hour, last_hour):
        begin_ms = hour * HOUR_MS // request.step_ms * request.step_ms
        if begin_ms not in by_step and len(by_step) == PAGE_MESSAGES:
            return by_step, ids.last_id(begin_ms - 1)
        if hour in (first_hour, last_hour):
            start, end = ids.previous(ids.first_id(hour * HOUR_MS)), ids.first_id((hour + 1) * HOUR_MS)
            by_step[begin_ms] += totals.count_between(log, max(after, start), min(before, end))
        else:
            by_step[begin_ms] += messages
    return by_step, None
