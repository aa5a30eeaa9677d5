"""Answers searches, counts and surveys. All are scans, but unfiltered counts of whole hours, which are precomputed."""

import time
from collections import Counter

from msgspec.structs import replace

from common import ids
from common.protocol.messages import (
    COUNTED_VALUES,
    PAGE_MESSAGES,
    Classified,
    Classify,
    Count,
    Counted,
    Page,
    Read,
    ScanRequest,
    StepCount,
    Survey,
    Surveyed,
)
from common.protocol.summaries import SentSummary
from nodes.query import cuts, unmatched
from nodes.query.limits import ScanLimits
from nodes.storage.log import totals
from nodes.storage.log.snapshot import Log
from nodes.storage.values import ABOVE_ALL, HOUR_MS


def search(log: Log, request: Read, limits: ScanLimits) -> Page:
    """The first messages that match a search; the service fills in `node`."""
    from nodes.query.reducers import pages  # noqa: PLC0415 (imports pyarrow)

    began_s = time.perf_counter()
    entries, cursor = pages.scan(log, request, limits)
    page = Page(entries=tuple(entries), next=cursor, node="", cuts=_cuts(log, request, limits, cursor, began_s))
    return replace(page, unmatched=unmatched.of_page(request, page, limits))


def survey(log: Log, request: Survey, limits: ScanLimits) -> Surveyed:
    """The fields of the newest messages that match a search."""
    from nodes.query.reducers import fields  # noqa: PLC0415 (imports pyarrow)

    began_s = time.perf_counter()
    reply = fields.scan(log, request, limits)
    return replace(reply, cuts=_cuts(log, request, limits, reply.next, began_s))


def classify(log: Log, request: Classify, limits: ScanLimits) -> Classified:
    """The forms of the newest messages that match a search."""
    from nodes.query.reducers import patterns  # noqa: PLC0415 (imports pyarrow)

    began_s = time.perf_counter()
    reply = patterns.scan(log, request, limits)
    return replace(reply, cuts=_cuts(log, request, limits, reply.next, began_s))


def count(log: Log, request: Count, limits: ScanLimits) -> Counted:
    """The steps that have messages, as far as they are counted in time; the service fills in `node`."""
    if request.needs_scan:
        from nodes.query.reducers import counts  # noqa: PLC0415 (imports pyarrow)

        began_s = time.perf_counter()
        summaries, histograms, cursor = counts.scan(log, request, limits)
        suggested = _cuts(log, request, limits, cursor, began_s)
    else:
        (by_step, cursor), suggested, histograms = _precomputed(log, request), (), []
        summaries = {begin_ms: SentSummary(messages) for begin_ms, messages in by_step.items() if messages}
    listed = 0 if request.group else COUNTED_VALUES
    steps = tuple(StepCount(begin_ms, step.messages, step.values[:listed]) for begin_ms, step in summaries.items())
    sent = tuple(summaries.values())
    reply = Counted(steps=steps, summaries=sent, histograms=tuple(histograms), next=cursor, node="", cuts=suggested)
    return replace(reply, unmatched=unmatched.of_steps(request, summaries, cursor, limits))


def _cuts(log: Log, request: ScanRequest, limits: ScanLimits, cursor: str | None, began_s: float) -> tuple[str, ...]:
    """The cuts for a scan that has run from `began_s` to its deadline; none if it has ended for another reason."""
    if not (request.scanners and cursor and limits.is_late()) or limits.budget.is_cancelled:
        return ()
    return cuts.suggest(log, request, cursor, limits.part_s / (time.perf_counter() - began_s))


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
