"""Groups the findings that describe the same event into the rows of a report of changes.

One incident usually causes many findings. A *row* is the most important of them, with the rest in its `others`.
"""

from collections import defaultdict
from collections.abc import Iterable
from functools import lru_cache

from common.analysis.changes.baseline_periods import SECOND_MS
from common.analysis.changes.time_series import Deviation, Severity
from common.query.error_tracking import classify_record
from common.query.reducers.message_templates import Paced

MAX_ROWS = 15
COMPARED_ROWS = 200  # A finding can join only so many of the top rows, which keeps the work linear.
SIMULTANEOUS_MS = 2 * SECOND_MS

_request_of = lru_cache(4 * COMPARED_ROWS)(classify_record.request_of)


def group_in_order(findings: Iterable[Deviation], step_ms: int, paced: Paced) -> list[Deviation]:
    """Add each finding to the first row that describes the same event, or else begin a row with it."""
    rows: list[Deviation] = []
    top_rows_of_service = defaultdict[str | None, list[Deviation]](list)
    for finding in paced(findings):
        # Most findings are rises of plain lines, which can join only a row of their own service.
        may_cross_services = finding.is_fall or finding.type == "slower" or _request_of(finding.series.key or "")
        candidates = rows[:COMPARED_ROWS] if may_cross_services else top_rows_of_service[finding.series.service]
        if row := next((row for row in candidates if _belongs_to_row(row, finding, step_ms)), None):
            row.others.append(finding)
            continue
        if len(rows) < COMPARED_ROWS:
            top_rows_of_service[finding.series.service].append(finding)
        rows.append(finding)
    return rows


def _belongs_to_row(row: Deviation, finding: Deviation, step_ms: int) -> bool:
    """Check whether a finding describes the same event as a row of higher priority, and so should join it.

    A row is itself a finding, with those that have joined it in `others`. Equal keys mean the same kind of message.
    `step_ms` is the length of a time bucket, and so the precision of the times.
    """
    apart_ms = abs(row.began_ms - finding.began_ms)
    is_same_service = row.series.service == finding.series.service
    if apart_ms > step_ms and not row.overlaps(finding):
        return False
    if finding.is_fall:
        return _explains_fall(row, finding, step_ms)

    # What is left is a rise or a slowdown. It joins only a row of its own sort, and not if it began clearly earlier,
    # because then it may be the cause.
    began_earlier = finding.began_ms < row.began_ms - 2 * step_ms
    if began_earlier or row.is_fall or (row.type == "slower") != (finding.type == "slower"):
        return False
    if finding.type == "slower":
        return is_same_service or any(other.series.key == finding.series.key for other in (row, *row.others))
    return _is_same_rise(row, finding, step_ms)


def _is_same_rise(row: Deviation, finding: Deviation, step_ms: int) -> bool:
    """Check whether two rises probably have one cause, and so should share a row.

    Requests do if they have the same status, and are from one service or logged by two. Other lines do if they have the
    same service and severity, and either began together in similar numbers, or are a burst of harmless lines.
    """
    apart_ms = abs(row.began_ms - finding.began_ms)
    is_same_service = row.series.service == finding.series.service
    request, other_request = _request_of(row.series.key or ""), _request_of(finding.series.key or "")
    if request and other_request:  # A proxy logs the requests of its backend too.
        is_logged_twice = any(other.series.key == finding.series.key for other in (row, *row.others[:MAX_ROWS]))
        return request.status == other_request.status and (is_same_service or is_logged_twice)
    # One event may write several lines, which then come equally often.
    is_one_event = apart_ms <= SIMULTANEOUS_MS and abs(row.lines - finding.lines) <= row.lines / 10
    is_alike = row.series.severity is finding.series.severity and not (request or other_request)
    is_harmless_burst = row.series.severity is Severity.HARMLESS and apart_ms <= step_ms
    return is_same_service and is_alike and (is_one_event or is_harmless_burst)


def _explains_fall(row: Deviation, fall: Deviation, step_ms: int) -> bool:
    """Return True if a row of the report already accounts for `fall`, a drop in the count of some series.

    A row that is itself a fall does so if both began at about the same time, and concern the same host, service or HTTP
    request. An important rise does so if it is about requests for the same path: more "GET /cart 500" explains fewer
    "GET /cart 200".
    """
    row_request, fall_request = _request_of(row.series.key or ""), _request_of(fall.series.key or "")
    if row.is_fall:
        is_same_host = row.series.host is not None and row.series.host == fall.series.host
        is_same_request = row_request is not None and row_request == fall_request

        # A row without a host is about all hosts of its service.
        is_same_service = row.series.host is None and row.series.service == fall.series.service
        row_delay_ms = row.began_ms - fall.began_ms
        # The two must begin within two steps of each other. But a row about a whole service (it has no key) also
        # includes any fall that begins later, which makes `row_delay_ms` negative.
        distance_ms = row_delay_ms if row.series.key is None else abs(row_delay_ms)
        is_together = distance_ms <= 2 * step_ms + fall.uncertainty_ms
        return is_together and (is_same_host or is_same_request or is_same_service)

    # The row is a rise. Look for the path of the fall in it, and in the findings that are grouped under it.
    if not (row_request and fall_request and row.is_important):
        return False
    risen_requests = (_request_of(other.series.key or "") for other in (row, *row.others[:COMPARED_ROWS]))
    return any(other and other.path == fall_request.path for other in risen_requests)
