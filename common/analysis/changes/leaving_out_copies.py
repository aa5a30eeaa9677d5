"""Leaves out the findings that only repeat an error: its logged copies, and the access lines of its requests."""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence

from common.analysis.changes.baseline_periods import Timeline
from common.analysis.changes.log_queries import LogReader, RequestGenerator
from common.analysis.changes.ranking.message_kinds_behind_finding import is_due_to
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, Severity
from common.error_tracking.failure_counts import count_failures
from common.error_tracking.logged_copies import EVENTS_OF_REQUESTS, is_crash
from common.error_tracking.marks.error_states import MarksOnEvents, Occurrences
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import RECORD_KIND

_Kind = tuple[str | None, str | None]  # a service and a key


def is_rise_of_errors(finding: Deviation) -> bool:
    return finding.type in ("new", "rose") and finding.series.severity > Severity.HARMLESS


def without_copies(
    findings: list[Deviation],
    services: Sequence[ServiceSeries],
    sdk_services: set[str | None],
    reader: LogReader,
    timeline: Timeline,
) -> RequestGenerator[tuple[list[Deviation], Callable[[LineSeries], bool]]]:
    """Judge the rises of errors again without the kinds whose lines are all copies of events with another kind.

    Returns the remaining findings, and a function that tells whether a kind is such a copy.
    """
    names = sdk_services & {finding.series.service for finding in findings if is_rise_of_errors(finding)}
    if not names:
        return findings, lambda _kind: False
    occurrences = yield from reader.occurrences(timeline.range, names, MarksOnEvents(()))
    copies: set[_Kind] = {(lines.scope.service, lines.logged_key) for lines in occurrences if lines.logged_key}
    copies -= {(lines.scope.service, lines.key) for lines in occurrences}
    copies |= yield from _requests_of_crashes(occurrences, reader, timeline)

    def is_copy(kind: LineSeries) -> bool:
        return all((kind.service, member.key) in copies for member in kind.members or [kind])

    with_copies = {service for service, _ in copies}
    series_of = {service.total.service: service for service in services if service.total.service in with_copies}

    def repeats_error(finding: Deviation) -> bool:
        service = series_of.get(finding.series.service)
        if service is None or not is_rise_of_errors(finding):
            return False
        return is_due_to(is_copy, finding, service, timeline.since(service.total.first_ms()))

    return [finding for finding in reader.paced(findings) if not repeats_error(finding)], is_copy


def _requests_of_crashes(
    occurrences: Collection[Occurrences], reader: LogReader, timeline: Timeline
) -> RequestGenerator[set[_Kind]]:
    """Return the requests with status 500 of each service that has exactly as many crashes in requests.

    If an SDK samples or loses events, the access lines follow none. But the program has still logged every crash.
    """
    crash_keys = set(filter(is_crash, {lines.own_key for lines in occurrences}))
    requests = defaultdict[str | None, list[Occurrences]](list)
    for lines in occurrences:
        if lines.own_key in crash_keys:
            requests[lines.scope.service].append(lines)
    if all(lines.logged_key for rows in requests.values() for lines in rows):
        return set()

    span = timeline.range.start_ms, timeline.range.end_ms
    table = yield from reader.totals(*span, EVENTS_OF_REQUESTS, f"| stats count() by @service, {RECORD_KIND}")
    in_requests = {(service, classify_record.listed(key or "")) for service, key, _count in table}
    crashes = defaultdict[str | None, list[Occurrences]](list)
    for lines in occurrences:
        if (lines.scope.service, lines.key) in in_requests and lines.own_key not in crash_keys:
            crashes[lines.scope.service].append(lines)
    explained = set[_Kind]()
    for service, rows in requests.items():
        if sum(lines.messages for lines in rows) == count_failures(crashes[service]):
            explained.update((service, lines.own_key) for lines in rows)
    return explained
